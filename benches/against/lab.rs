//! Machines that each run a node of every contender, so that all contenders meet the same faults at the same time.
//!
//! Each machine has its own namespaces, on a bridge. This process is behind a router: like a real server, it does not see the queues
//! of the machines' links.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tempfile::TempDir;
use testkit::hosts::{self, Namespace};
use testkit::launch::Launch;

use crate::cluster::{Place, Report, follow};
use crate::{gossipd, serf};

/// The address of this process.
pub(crate) const SERVER: &str = "10.99.0.2";
const ROUTER: &str = "10.130.0.254";
/// The link of each machine, in each direction.
const LINK: &str = "root tbf rate 20mbit latency 300ms burst 32k";

/// A system under test.
pub(crate) struct Contender {
    pub(crate) name: &'static str,
    /// The folder of `gossipd` and `gossipctl`; none: it is Serf.
    pub(crate) programs: Option<PathBuf>,
    port: u16,
    sender: Sender<Report>,
    pub(crate) reports: Receiver<Report>,
}

impl Contender {
    /// `number` gives it ports of its own.
    pub(crate) fn new(name: &'static str, programs: Option<PathBuf>, number: u16) -> Self {
        let (sender, reports) = channel();
        Self { name, programs, port: 7946 + number, sender, reports }
    }

    /// The address of the first machine's DNS server.
    pub(crate) fn dns(&self) -> Option<String> {
        self.programs.as_ref().map(|_| format!("{}:{}", hosts::v4(1), self.port + 1_000))
    }
}

/// A machine. Its nodes, and its one service, have its name. Dropping it kills its processes.
pub(crate) struct Machine {
    pub(crate) number: usize,
    namespace: Namespace,
    processes: Vec<Child>,
}

impl Machine {
    pub(crate) fn name(&self) -> String {
        format!("m{}", self.number)
    }

    /// A command that runs on the machine.
    pub(crate) fn command(&self, program: &Path) -> Command {
        let [nsenter, arguments @ ..] = self.namespace.entry();
        let mut command = Command::new(nsenter);
        command.args(arguments).arg(program);
        command
    }

    pub(crate) fn signal(&self, signal: Signal) {
        for process in &self.processes {
            kill(Pid::from_raw(i32::try_from(process.id()).unwrap()), signal).unwrap();
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// The network, and the contenders.
pub(crate) struct Lab {
    pub(crate) contenders: Vec<Contender>,
    /// Machines that there will ever be.
    size: usize,
    switch: Namespace,
    /// `ip -batch` in the switch: a link changes without the time to start a program.
    ip: Child,
    dir: TempDir,
}

impl Lab {
    /// This process has to be in a network namespace of its own.
    pub(crate) fn new(contenders: Vec<Contender>, size: usize) -> Self {
        let switch = hosts::switch().unwrap();
        let own = std::process::id();
        // Without an address of its own, the bridge changes it when a port goes, and packets to the router are lost.
        let script = format!(
            "ip addr add {ROUTER}/16 dev br1
             ip link set br1 address 02:00:0a:82:00:fe
             echo 1 >/proc/sys/net/ipv4/ip_forward
             ip link add r0 type veth peer name lab netns {own}
             ip addr add 10.99.0.1/24 dev r0
             ip link set dev r0 up
             here() {{ nsenter --target {own} --net ip \"$@\"; }}
             here addr add {SERVER}/24 dev lab
             here link set lab up
             here route add 10.130.0.0/16 via 10.99.0.1 congctl cubic"
        );
        switch.sh(&script).unwrap();

        let [nsenter, arguments @ ..] = switch.entry();
        let ip =
            Command::new(nsenter).args(arguments).args(["ip", "-batch", "-"]).stdin(Stdio::piped()).spawn().unwrap();
        Self { contenders, size, switch, ip, dir: tempfile::tempdir().unwrap() }
    }

    /// Starts the machine with this number, from 1. Its nodes join those of the first machine.
    pub(crate) fn start(&self, number: usize) -> Machine {
        let address = format!("ip addr add {}/16 dev eth1", hosts::v4(number));
        let namespace = hosts::connected(&self.switch, number, &format!("m{number}"), &address).unwrap();
        hosts::add_neighbours(&namespace, number, self.size).unwrap();
        namespace.sh(&format!("ip route add {SERVER} via {ROUTER}; tc qdisc add dev eth1 {LINK}")).unwrap();
        self.switch.sh(&format!("tc qdisc add dev p1n{number} {LINK}")).unwrap();

        let mut machine = Machine { number, namespace, processes: Vec::new() };
        for contender in &self.contenders {
            let process = match &contender.programs {
                Some(programs) => self.start_gossipd(contender, programs, &machine),
                None => start_serf(contender, &machine),
            };
            machine.processes.push(process);
        }
        machine
    }

    fn place(&self, contender: &Contender, number: usize) -> Place {
        Place { ip: hosts::v4(number), dir: self.dir.path().join(format!("{}-{number}", contender.port)) }
    }

    fn start_gossipd(&self, contender: &Contender, programs: &Path, machine: &Machine) -> Child {
        let place = self.place(contender, machine.number);
        let config = place.dir.join("gossipd.toml");
        let dns = contender.dns().filter(|_| machine.number == 1).unwrap_or_default();
        std::fs::create_dir(&place.dir).unwrap();
        std::fs::write(&config, format!("dns.listen = {dns:?}")).unwrap();

        let program = programs.join("gossipd");
        let launch = Launch {
            hostname: &machine.name(),
            profile: "",
            config: &config,
            state_dir: &place.dir.join("state"),
            socket: &gossipd::socket(&place),
            listen_addr: &place.ip,
            port: contender.port,
        };
        let mut process = launch.command(machine.command(&program)).stderr(Stdio::null()).spawn().unwrap();
        gossipd::ready(&mut process, &place);
        if machine.number == 1 {
            gossipd::init(&place);
        } else {
            gossipd::join(&self.place(contender, 1), &place);
        }

        let mut add = Command::new(programs.join("gossipctl"));
        add.arg("--socket").arg(gossipd::socket(&place)).args(["endpoint", "add", &machine.name(), "--port", "80"]);
        let added = add.output().unwrap();
        assert!(added.status.success(), "{}", String::from_utf8_lossy(&added.stderr));
        follow(gossipd::watch(&place), machine.number, contender.sender.clone(), gossipd::parse_event);
        process
    }

    /// Takes the machine from the bridge, or puts it back. It does not see that.
    pub(crate) fn connect(&self, machine: &Machine, is_connected: bool) {
        let master = if is_connected { "master br1" } else { "nomaster" };
        let line = format!("link set p1n{} {master}\n", machine.number);
        self.ip.stdin.as_ref().unwrap().write_all(line.as_bytes()).unwrap();
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let _ = self.ip.wait();
        // The next lab needs the name, and the kernel removes the switch only later.
        let _ = self.switch.sh("ip link del dev r0");
    }
}

fn start_serf(contender: &Contender, machine: &Machine) -> Child {
    let mut command = machine.command("setpriv".as_ref());
    serf::add_arguments(&mut command, &machine.name());
    command.arg(format!("-bind={}:{}", hosts::v4(machine.number), contender.port));
    if machine.number > 1 {
        command.args([format!("-retry-join={}:{}", hosts::v4(1), contender.port), "-retry-interval=1s".to_owned()]);
    }

    let mut process = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    follow(process.stdout.take().unwrap(), machine.number, contender.sender.clone(), serf::parse_event);
    process
}
