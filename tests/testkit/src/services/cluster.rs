//! Hosts in network namespaces, each with gossipd and the network agent. A task is a process in a namespace of its own,
//! connected to the agent's bridge as a container is.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use super::load::{self, PORT};
use crate::daemons::show_log;
pub use crate::daemons::wait_for;
use crate::hosts::{self, Namespace};
use crate::turn::Turn;

/// Lines of each agent's log in the output of a failed test.
const LOG_LINES_SHOWN: usize = 15;

/// A process that is killed when this value is dropped.
pub struct Running(pub Child);

impl Running {
    /// Starts a program inside a namespace. Its output goes to `log`.
    pub fn start(namespace: &Namespace, log: &Path, words: &[&str], variables: &[(&str, String)]) -> Self {
        Self::start_with(namespace, log, words, (variables, Stdio::null()))
    }

    /// The same, with this standard input.
    pub fn start_with(
        namespace: &Namespace,
        log: &Path,
        words: &[&str],
        (variables, input): (&[(&str, String)], Stdio),
    ) -> Self {
        let [program, arguments @ ..] = namespace.entry();
        let file = File::options().create(true).append(true).open(log).unwrap();
        let mut command = Command::new(program);
        let variables = variables.iter().map(|(name, value)| (name, value));
        command.args(arguments).args(words).envs(variables).stdin(input);
        Self(command.stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap())
    }

    /// Starts this program in one of its roles ([`load::play_role`]).
    pub fn this_program(namespace: &Namespace, log: &Path, variables: &[(&str, String)]) -> Self {
        let program = std::env::current_exe().unwrap().display().to_string();
        let words: Vec<_> = std::iter::once(program.as_str()).chain(load::ROLE_ARGUMENTS).collect();
        Self::start(namespace, log, &words, variables)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub struct Host {
    pub number: usize,
    pub dir: PathBuf,
    pub namespace: Namespace,
    pub daemon: Option<Running>,
    pub agent: Option<Running>,
    pub agent_flags: &'static [&'static str],
    /// Variables for the next start of gossipd.
    pub daemon_variables: Vec<(&'static str, String)>,
    /// The task's own namespace, and its server.
    pub task: Option<(Namespace, Running)>,
}

impl Host {
    /// A host without gossipd.
    fn bare(switch: &Namespace, dir: &Path, number: usize) -> Self {
        let address = format!("ip addr add {}/24 dev eth1", hosts::v4(number));
        let namespace = hosts::connected(switch, number, &format!("swarm{number}"), &address).unwrap();
        let dir = dir.join(number.to_string());
        fs::create_dir(&dir).unwrap();
        Self {
            number,
            dir,
            namespace,
            daemon: None,
            agent: None,
            agent_flags: &[],
            daemon_variables: Vec::new(),
            task: None,
        }
    }

    fn new(switch: &Namespace, dir: &Path, number: usize, programs: &Path) -> Self {
        let mut host = Self::bare(switch, dir, number);
        host.install(programs);
        host.start_daemon();
        host
    }

    /// Replaces the host's programs by those in `folder`, as a package does. Running processes keep theirs.
    pub fn install(&self, folder: &Path) {
        let _ = fs::remove_file(self.dir.join("bin"));
        symlink(folder, self.dir.join("bin")).unwrap();
    }

    /// The path of an installed program.
    pub fn program(&self, name: &str) -> String {
        self.dir.join("bin").join(name).display().to_string()
    }

    pub fn socket(&self) -> String {
        self.dir.join("sock").display().to_string()
    }

    pub fn log(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// The directory in which `docker login` stores passwords.
    pub fn logins(&self) -> String {
        self.dir.join("logins").display().to_string()
    }

    pub fn start_daemon(&mut self) {
        self.daemon = Some(self.new_daemon());
    }

    /// Starts gossipd. Its last process has ended.
    pub fn new_daemon(&self) -> Running {
        let (program, state) = (self.program("gossipd"), self.dir.join("state").display().to_string());
        let words = [&program, "run", "--state-dir", &state, "--socket", &self.socket()];
        let daemon = Running::start(&self.namespace, &self.log("gossipd.log"), &words, &self.daemon_variables);
        wait_for("the daemon", || {
            self.try_ctl("status").map(drop).or_else(|error| {
                // In no cluster yet.
                if error.contains("cannot connect") { Err(error) } else { Ok(()) }
            })
        });
        daemon
    }

    pub fn start_agent(&mut self) {
        let (program, socket) = (self.program("gossipctl-service"), self.socket());
        let state = self.dir.join("services-state").display().to_string();
        let words = [&[&program, "--socket", &socket, "agent", "--state-dir", &state], self.agent_flags].concat();
        self.agent = Some(Running::start(&self.namespace, &self.log("agent.log"), &words, &[]));
    }

    /// Ends the agent and removes what it has set up.
    pub fn clean_up(&mut self) {
        self.agent = None;
        let program = self.program("gossipctl-service");
        self.namespace
            .sh(&format!(
                "{program} --socket {} agent --cleanup --state-dir {}",
                self.socket(),
                self.dir.join("services-state").display()
            ))
            .unwrap();
    }

    fn try_ctl(&self, words: &str) -> Result<String, String> {
        let mut command = Command::new(self.program("gossipctl"));
        let output = command.args(["--socket", &self.socket()]).args(words.split(' ')).output().unwrap();
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    #[track_caller]
    pub fn ctl(&self, words: &str) -> String {
        self.try_ctl(words).unwrap_or_else(|error| panic!("{words}: {error}"))
    }

    /// Runs `gossipctl service ...`.
    #[track_caller]
    pub fn ctl_service(&self, words: &str) -> String {
        let mut command = Command::new(self.program("gossipctl-service"));
        let output = command.args(["--socket", &self.socket()]).args(words.split(' ')).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// The first three numbers of this node's overlay subnet: `10.210.N`.
    pub fn subnet(&self) -> String {
        let show = "ip -4 -br addr show dev gossipd0 | awk '{print $3}'";
        wait_for("the bridge", || {
            let shown = self.namespace.sh(show)?;
            shown.trim().strip_suffix(".1/24").map(str::to_owned).ok_or(shown)
        })
    }

    /// The name of this host's task.
    pub fn task_name(&self) -> String {
        format!("task{}", self.number)
    }

    /// Registers a task, and waits until new connections reach it through every node.
    pub fn register(&self, address: &str) {
        let ports = format!("--publish {PORT}:80 --publish {PORT}:80/udp");
        let task = self.task_name();
        self.ctl(&format!(
            "endpoint set --wait --network ingress --service web --task {task} --address {address}/24 {ports}"
        ));
    }

    /// Starts a task in this host's subnet, as a container would, and registers it.
    pub fn start_task(&mut self) {
        let (subnet, task) = (self.subnet(), Namespace::new().unwrap());
        let add = format!("ip link add task0 type veth peer name eth0 netns {}", task.pid());
        self.namespace.sh(&format!("{add}\nip link set task0 master gossipd0 up")).unwrap();
        let routes = format!("ip link set eth0 up\nip route add default via {subnet}.1");
        task.sh(&format!("ip addr add {subnet}.2/24 dev eth0\n{routes}")).unwrap();
        let role = load::server(&self.task_name(), &format!("{subnet}.2:80"));
        let server = Running::this_program(&task, &self.log("task.log"), &role);
        wait_for("the task", || task.sh("ss -Hltn | grep -q :80").map(drop));
        self.task = Some((task, server));
        self.register(&format!("{subnet}.2"));
    }

    /// Takes the task out of the mesh, and stops it as soon as that command returns.
    pub fn stop_task(&mut self) {
        self.ctl(&format!("endpoint disable --wait {}", self.task_name()));
        self.task = None;
        // The kernel removes its interface only after a while, and that of the next task has the same name.
        let _ = self.namespace.sh("ip link del task0");
    }

    /// The tasks that this host's published port leads to.
    pub fn targets(&self) -> usize {
        let rules = self.namespace.sh("nft list table inet gossipd_services").unwrap_or_default();
        let of_port = rules.lines().filter(|line| line.contains("tcp dnat"));
        of_port.map(|line| line.matches(" . 80").count()).max().unwrap_or(0)
    }
}

impl Drop for Host {
    /// wireguard-go ends with its device.
    fn drop(&mut self) {
        self.agent = None;
        let _ = self.namespace.sh("ip link del gossipdwg0 || true; ip link del gossipdtun0");
        if std::thread::panicking()
            && let Ok(log) = fs::read_to_string(self.log("agent.log"))
        {
            show_log(&format!("the agent of swarm{}", self.number), &log, LOG_LINES_SHOWN);
        }
    }
}

/// Hosts with gossipd in one cluster, and a client outside.
pub struct Cluster {
    pub hosts: Vec<Host>,
    pub client: Namespace,
    pub switch: Namespace,
    _turn: Turn,
}

impl Cluster {
    /// Three hosts with the programs of this folder, each in no cluster yet.
    pub fn apart(dir: &Path, programs: &Path) -> Self {
        Self::hosts_apart(dir, programs, 3)
    }

    fn hosts_apart(dir: &Path, programs: &Path, count: usize) -> Self {
        let turn = Turn::take();
        let switch = hosts::switch().unwrap();
        let client = hosts::connected(&switch, 9, "client", "ip addr add 10.130.0.9/24 dev eth1").unwrap();
        let hosts: Vec<_> = (1..=count).map(|number| Host::new(&switch, dir, number, programs)).collect();
        Self { hosts, client, switch, _turn: turn }
    }

    /// A cluster of three that runs the programs of this folder.
    pub fn new(dir: &Path, programs: &Path) -> Self {
        Self::of(dir, programs, 3)
    }

    /// The same with so many hosts.
    pub fn of(dir: &Path, programs: &Path, count: usize) -> Self {
        let cluster = Self::hosts_apart(dir, programs, count);
        cluster.hosts[0].ctl("init --advertise-addr eth1");
        let token = cluster.hosts[0].ctl("join-token -q worker");
        for host in &cluster.hosts[1..] {
            host.ctl(&format!("join --token {} 10.130.0.1", token.trim()));
        }
        cluster
    }

    /// A host in the same network, without gossipd. `number`: one that no other host has.
    pub fn add_bare_host(&self, dir: &Path, number: usize) -> Host {
        Host::bare(&self.switch, dir, number)
    }

    /// A cluster with an agent and a task on each host.
    pub fn with_tasks(dir: &Path, programs: &Path) -> Self {
        let mut cluster = Self::new(dir, programs);
        cluster.hosts.iter_mut().for_each(Host::start_agent);
        cluster.hosts.iter_mut().for_each(Host::start_task);
        cluster.wait_for_targets(3);
        cluster
    }

    /// Waits until each agent knows the versions of the others: until then, it takes them for earlier ones.
    #[track_caller]
    pub fn wait_for_agents(&self) {
        wait_for("the versions of all agents", || {
            let known = |host: &Host| host.namespace.sh("nft list set inet gossipd_services keeping");
            let known: Vec<_> = self.hosts.iter().map(known).collect::<Result<_, _>>()?;
            let is_complete = |set: &String| set.matches("/24").count() + 1 == self.hosts.len();
            if known.iter().all(is_complete) { Ok(()) } else { Err(known.concat()) }
        });
    }

    /// Waits until the published port leads to so many tasks on each host.
    #[track_caller]
    pub fn wait_for_targets(&self, count: usize) {
        wait_for("the rules of all nodes", || {
            let targets: Vec<_> = self.hosts.iter().map(Host::targets).collect();
            if targets.iter().all(|found| *found == count) { Ok(()) } else { Err(format!("{targets:?}")) }
        });
    }
}

/// Why tests with these programs cannot run here; none: they can. `more`: further commands that have to work.
pub fn unmet_requirement(programs: &Path, more: &[&str]) -> Option<String> {
    let fails = |words: &&str| {
        let mut words = words.split(' ');
        let mut command = Command::new(words.next().unwrap());
        let works = command.args(words).stdout(Stdio::null()).stderr(Stdio::null()).status();
        !works.is_ok_and(|status| status.success())
    };
    let tools =
        ["unshare --net --mount true", "nsenter -V", "ip -V", "bridge -V", "nft -v", "conntrack -V", "iptables -V"];
    let missing: Vec<_> =
        tools.iter().chain(more).filter(|words| fails(words)).filter_map(|words| words.split(' ').next()).collect();
    if !missing.is_empty() {
        return Some(format!("not installed, or not allowed: {}", missing.join(", ")));
    }
    (!programs.join("gossipd").exists()).then(|| "needs gossipd: cargo build".to_owned())
}
