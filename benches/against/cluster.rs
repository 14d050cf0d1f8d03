//! A cluster of one of the two systems, and the reports of its nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;
use testkit::web::Program;

use crate::{gossipd, serf};

/// Timeout of all waits.
const DEADLINE: Duration = Duration::from_secs(60);

/// The compared systems.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum System {
    Gossipd,
    Serf,
}

impl System {
    pub(crate) fn named(name: &str) -> Option<Self> {
        [Self::Gossipd, Self::Serf].into_iter().find(|system| system.name() == name)
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Gossipd => "gossipd",
            Self::Serf => "serf",
        }
    }

    /// Version of the system. `None` if it is not installed.
    pub(crate) fn version(self) -> Option<String> {
        let text = |mut command: Command| {
            let output = command.output().ok().filter(|output| output.status.success())?;
            Some(String::from_utf8_lossy(&output.stdout).lines().next()?.trim().to_owned())
        };
        match self {
            Self::Gossipd => text(gossipd::version()),
            Self::Serf => {
                let own = text(serf::version())?;
                let mut package = Command::new("dpkg-query");
                package.args(["-W", "-f", "package ${Version}", "serf"]);
                Some(text(package).map_or(own.clone(), |package| format!("{package} ({own})")))
            }
        }
    }
}

/// A change that a node has reported.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Event {
    Joined(String),
    Suspected(String),
    /// A node that was suspect or down is ready.
    Returned(String),
    Failed(String),
    Left(String),
    Changed(String),
    Published(String),
}

/// Time, node and content of a report.
pub(crate) type Report = (Instant, usize, Event);

/// A node. Dropping it kills its process.
pub(crate) struct Node {
    pub(crate) system: System,
    pub(crate) name: String,
    pub(crate) place: Place,
    child: Option<Child>,
}

/// Address and directory of a node.
#[derive(Debug, Clone)]
pub(crate) struct Place {
    /// IP address.
    pub(crate) ip: String,
    /// Directory for its files.
    pub(crate) dir: std::path::PathBuf,
}

impl Node {
    /// Sends SIGKILL. Returns the node's name.
    pub(crate) fn kill(&self) -> String {
        self.signal(Signal::SIGKILL);
        self.name.clone()
    }

    fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(i32::try_from(self.pid()).unwrap()), signal).unwrap();
    }

    /// Leaves the cluster. Returns the node's name.
    pub(crate) fn leave(&self) -> String {
        match self.system {
            System::Gossipd => gossipd::leave(&self.place),
            System::Serf => serf::leave(&self.place),
        }
        self.name.clone()
    }

    fn pid(&self) -> u32 {
        self.child.as_ref().unwrap().id()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// A running cluster of one system.
pub(crate) struct Cluster {
    pub(crate) system: System,
    nodes: Vec<Node>,
    sender: Sender<Report>,
    reports: Receiver<Report>,
    started: usize,
    dir: TempDir,
}

impl Cluster {
    /// Starts `count` nodes, joins them, and waits until each lists all others.
    pub(crate) fn form(system: System, count: usize) -> Self {
        let (sender, reports) = channel();
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = Self { system, nodes: Vec::new(), sender, reports, started: 0, dir };
        for at in 0..count {
            let node = cluster.start(Some(at));
            match (system, at) {
                (System::Gossipd, 0) => gossipd::init(&node.place),
                (System::Gossipd, _) => gossipd::join(&cluster.nodes[0].place, &node.place),
                (System::Serf, 0) => {}
                (System::Serf, _) => serf::join(&cluster.nodes[0].place, &node.place),
            }
            if system == System::Gossipd {
                follow(gossipd::watch(&node.place), at, cluster.sender.clone(), gossipd::parse_event);
            }
            cluster.nodes.push(node);
        }
        let end = Instant::now() + DEADLINE;
        while cluster.nodes.iter().any(|node| known(node) < count) {
            assert!(Instant::now() < end, "{}: the cluster does not form", system.name());
            thread::sleep(Duration::from_millis(50));
        }
        cluster
    }

    /// Attaches all gossipd nodes to a network, so that they receive its endpoints.
    pub(crate) fn attach(&self) {
        if self.system == System::Gossipd {
            self.nodes.iter().for_each(|node| gossipd::attach(&node.place));
        }
    }

    /// Lets all gossipd nodes answer a question. Serf's agents have a handler for it.
    pub(crate) fn offer(&self) -> Vec<Program> {
        let nodes = self.nodes.iter().filter(|node| node.system == System::Gossipd);
        nodes.map(|node| gossipd::answer(&node.place)).collect()
    }

    /// The time until the command has printed the answers of all nodes. `None` if some are missing.
    pub(crate) fn ask(&self) -> Option<Duration> {
        let place = &self.nodes[0].place;
        let mut command = if self.system == System::Gossipd { gossipd::ask(place) } else { serf::query(place) };
        let began = Instant::now();
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
        let took = lines.filter(|line| line.contains("pong")).nth(self.len() - 1).map(|_| began.elapsed());
        let _ = child.kill();
        child.wait().unwrap();
        took
    }

    fn start(&mut self, follows: Option<usize>) -> Node {
        self.started += 1;
        let net = if self.system == System::Gossipd { 1 } else { 2 };
        let ip = format!("127.{net}.{}.{}", self.started / 200, 1 + self.started % 200);
        let name = format!("{}{}", self.system.name(), self.started);
        let place = Place { ip, dir: self.dir.path().join(&name) };
        std::fs::create_dir(&place.dir).unwrap();
        let mut command = match self.system {
            System::Gossipd => gossipd::daemon(&name, &place),
            System::Serf => serf::agent(&name, &place),
        };
        // The daemon stops when this process ends and the pipe closes.
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let out = child.stdout.take().unwrap();
        match self.system {
            System::Gossipd => gossipd::ready(&mut child, &place),
            System::Serf => {
                follow(out, follows.unwrap_or(usize::MAX), self.sender.clone(), serf::parse_event);
                serf::ready(&place);
            }
        }
        Node { system: self.system, name, place, child: Some(child) }
    }

    /// Starts one more node, which has not joined yet. Its reports are not read.
    pub(crate) fn start_another(&mut self) -> Node {
        self.start(None)
    }

    /// Stops a gossipd in order, and starts it again. Its reports are not read any more.
    pub(crate) fn restart(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.signal(Signal::SIGTERM);
        let child = node.child.as_mut().unwrap();
        // `wait` would close the pipe.
        let _input = child.stdin.take();
        child.wait().unwrap();
        *child = gossipd::daemon(&node.name, &node.place).spawn().unwrap();
        gossipd::ready(child, &node.place);
    }

    /// Takes the reports, and counts those of failed nodes.
    pub(crate) fn failures(&self) -> usize {
        self.reports.try_iter().filter(|(.., event)| matches!(event, Event::Failed(_))).count()
    }

    /// Joins a node. Returns its name.
    pub(crate) fn join(&self, node: &Node) -> String {
        match self.system {
            System::Gossipd => gossipd::join(&self.nodes[0].place, &node.place),
            System::Serf => serf::join(&self.nodes[0].place, &node.place),
        }
        node.name.clone()
    }

    /// Changes a label or tag of a node. Returns the text that identifies the change in reports.
    pub(crate) fn change(&self, node: usize, value: &str) -> String {
        let node = &self.nodes[node];
        match self.system {
            System::Gossipd => {
                gossipd::label(&self.nodes[0].place, &node.name, value);
                value.to_owned()
            }
            System::Serf => {
                serf::tag(&node.place, value);
                node.name.clone()
            }
        }
    }

    /// Publishes endpoints or user events, all at once.
    pub(crate) fn publish(&self, from: usize, names: &[String]) {
        let place = &self.nodes[from].place;
        match self.system {
            System::Gossipd => gossipd::endpoints(place, names),
            System::Serf => serf::events(place, names),
        }
    }

    /// Runs `act`, and waits until all nodes but `origin` have reported it. `None` if some have not.
    pub(crate) fn timed(&mut self, origin: Option<usize>, act: impl FnOnce(&Self) -> Event) -> Option<Duration> {
        self.discard_reports();
        let began = Instant::now();
        let wanted = BTreeSet::from([act(self)]);
        let (last, lost) = self.await_all(&wanted, origin, DEADLINE);
        (lost == 0).then(|| last.saturating_duration_since(began))
    }

    /// Waits until all nodes but `origin` have reported all of `wanted`, or until `silence` passes without a report.
    /// Returns the time of the last report, and the number of missing ones.
    pub(crate) fn await_all(
        &self,
        wanted: &BTreeSet<Event>,
        origin: Option<usize>,
        silence: Duration,
    ) -> (Instant, usize) {
        let observers = (0..self.nodes.len()).filter(|node| Some(*node) != origin);
        let mut missing: BTreeMap<usize, BTreeSet<&Event>> =
            observers.map(|node| (node, wanted.iter().collect())).collect();
        let mut last = Instant::now();
        while !missing.is_empty() {
            match self.reports.recv_timeout(silence) {
                Ok((at, node, event)) => {
                    let Some(of_node) = missing.get_mut(&node) else { continue };
                    if of_node.remove(&event) {
                        last = at;
                    }
                    if of_node.is_empty() {
                        missing.remove(&node);
                    }
                }
                Err(RecvTimeoutError::Timeout) => break,
                Err(RecvTimeoutError::Disconnected) => unreachable!("this value holds a sender"),
            }
        }
        (last, missing.values().map(BTreeSet::len).sum())
    }

    /// Discards earlier reports.
    pub(crate) fn discard_reports(&self) {
        while self.reports.try_recv().is_ok() {}
    }

    /// Runs the system's `members` command. Returns the number of members.
    pub(crate) fn list(&self) -> usize {
        known(&self.nodes[0])
    }

    pub(crate) fn len(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(Node::pid).collect()
    }

    pub(crate) fn next_number(&mut self) -> usize {
        self.started += 1;
        self.started
    }
}

/// Number of members that a node lists with its `members` command.
fn known(node: &Node) -> usize {
    let mut command = match node.system {
        System::Gossipd => gossipd::members(&node.place),
        System::Serf => serf::members(&node.place),
    };
    let listed = command.output().unwrap();
    String::from_utf8_lossy(&listed.stdout).lines().filter(|line| line.contains(node.system.name())).count()
}

/// Sends the reports of a node to the channel, with their time.
pub(crate) fn follow(
    lines: impl Read + Send + 'static,
    node: usize,
    sender: Sender<Report>,
    parse: fn(&str) -> Option<Event>,
) {
    thread::spawn(move || {
        for line in BufReader::new(lines).lines().map_while(Result::ok) {
            let at = Instant::now();
            if let Some(event) = parse(&line)
                && sender.send((at, node, event)).is_err()
            {
                return;
            }
        }
    });
}
