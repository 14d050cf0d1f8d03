//! A cluster with services of containers is upgraded from the released programs to the present ones and back, node by node, as
//! `docs/upgrading.md` says. Meanwhile there are requests to published ports, and writes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use super::cluster::{Cluster, Host, Running, wait_for};
use super::engine::{Engine, Swarm, pack};
use super::load::{Answers, Load, ROLE_ARGUMENTS};
use crate::http::http;

/// Published port of the first service. The others have the next ones.
const FIRST_PORT: u16 = 8080;
/// Tasks of each service. One node has none, and still has to forward requests.
const REPLICAS: usize = 2;
/// Commands that have to work on this machine.
pub const TOOLS: [&str; 2] = ["dockerd --version", "ldd --version"];

/// How much the cluster has to do.
pub struct Size {
    pub services: u16,
    /// Endpoints besides those of the services.
    pub endpoints: usize,
    /// Requests a second over TCP, and as many over UDP.
    pub requests: u32,
    /// Writes of registers a second.
    pub writes: u32,
}

/// What has happened during the upgrade and the way back.
#[derive(Debug)]
pub struct Outcome {
    pub answers: [Answers; 2],
    /// Acknowledged writes.
    pub writes: usize,
    /// Time for one node, until it is ready again on all nodes.
    pub restarts: Vec<Duration>,
}

/// Ends a process as systemd does.
fn terminate(process: &mut Running) {
    let sent = Command::new("kill").arg(process.0.id().to_string()).status().unwrap();
    assert!(sent.success());
    process.0.wait().unwrap();
}

/// Registers so many endpoints of this host in the network `host`.
fn add_endpoints(host: &Host, count: usize) {
    let endpoint = |n| {
        let (task, port) = (format!("plain{}.{n}", host.number), 20_000 + n);
        format!(r#"{{"task":"{task}","ports":[{{"published":{port},"target":{port},"mode":"host"}}]}}"#)
    };
    let file = host.dir.join("endpoints.json");
    fs::write(&file, format!("[{}]", (0..count).map(endpoint).collect::<Vec<_>>().join(","))).unwrap();
    host.ctl(&format!("endpoint set --wait --network host --file {}", file.display()));
}

/// The node to write to. `None` ends the writes.
struct Target(Mutex<Option<usize>>);

impl Target {
    fn set(&self, node: Option<usize>) {
        *self.0.lock().unwrap() = node;
    }
}

/// Ends the writes, also after a panic.
struct EndOfWrites<'a>(&'a Target);

impl Drop for EndOfWrites<'_> {
    fn drop(&mut self) {
        self.0.set(None);
    }
}

/// Writes registers at a fixed rate. Returns their names. All of them were acknowledged.
fn write(hosts: &[Host], target: &Target, rate: u32) -> BTreeSet<String> {
    let begun = Instant::now();
    let mut written = BTreeSet::new();
    for n in 0.. {
        thread::sleep((begun + Duration::from_secs(1) / rate * n).saturating_duration_since(Instant::now()));
        // The node does not restart during the write.
        let node = target.0.lock().unwrap();
        let Some(node) = *node else { break };
        let (name, socket) = (format!("write{n}"), hosts[node].socket());
        let response = http(socket.as_ref(), "PUT", &format!("/v1/registers/{name}"), r#"{"value":"x"}"#);
        assert!(response.as_ref().is_ok_and(|response| response.status == 200), "{response:?}");
        written.insert(name);
    }
    written
}

/// Waits until every node lists all three as ready, and has what the others have.
fn wait_until_ready(hosts: &[Host]) {
    for host in hosts {
        wait_for("the first comparison with another node", || {
            let own = http(host.socket().as_ref(), "GET", "/v1/self", "")?.body;
            if own.contains(r#""joined":true"#) { Ok(()) } else { Err(own) }
        });
        wait_for("three nodes that are ready", || {
            let members = host.ctl("members --filter status=ready -q");
            if members.lines().count() == hosts.len() { Ok(()) } else { Err(host.ctl("members")) }
        });
    }
}

/// The containers of each node.
fn containers(engines: &[Engine<'_>]) -> Vec<BTreeSet<String>> {
    engines.iter().map(|engine| engine.run("ps -q --no-trunc").lines().map(str::to_owned).collect()).collect()
}

/// Creates services that publish these ports, and waits until all their tasks run where they stay.
fn create_services(cluster: &Cluster, engines: &[Engine<'_>], manager: &Swarm<'_>, (dir, ports): (&Path, &[u16])) {
    let program = std::env::current_exe().unwrap().display().to_string();
    let archive = pack(program.as_ref(), &dir.join("image"));
    for engine in engines {
        engine.run(&format!("import {archive} server"));
    }
    for port in ports {
        let role = format!("--env ROLE=serve --env NAME=service{port} --env ADDRESS=0.0.0.0:80");
        let publish = format!("--publish {port}:80 --publish {port}:80/udp");
        let command = format!("server {program} {}", ROLE_ARGUMENTS.join(" "));
        manager.docker(&format!(
            "service create --detach --name service{port} --replicas {REPLICAS} {role} {publish} {command}"
        ));
    }
    // A node that has not heard of the other agents yet takes all tasks of a service. One of them moves some seconds later.
    for port in ports {
        let list = format!("ps -q --filter label=com.docker.swarm.service.name=service{port}");
        wait_for("tasks on different nodes", || {
            let counts: Vec<_> = engines.iter().map(|engine| engine.run(&list).lines().count()).collect();
            let is_spread = counts.iter().sum::<usize>() == REPLICAS && counts.iter().all(|count| *count <= 1);
            if is_spread { Ok(()) } else { Err(format!("{counts:?}")) }
        });
    }
    cluster.wait_for_targets(REPLICAS);
}

/// What the nodes report of each other, from now on.
struct Watch<'a> {
    hosts: &'a [Host],
    _watches: Vec<Running>,
}

impl<'a> Watch<'a> {
    fn start(hosts: &'a [Host]) -> Self {
        let watch = |host: &Host| {
            let words = [&host.program("gossipctl"), "--socket", &host.socket(), "watch", "--topics", "members"];
            Running::start(&host.namespace, &host.log("watch.log"), &words, &[])
        };
        let this = Self { hosts, _watches: hosts.iter().map(watch).collect() };
        for host in hosts {
            wait_for("the first lines of 'gossipctl watch'", || {
                let lines = Self::lines(host);
                if lines.matches("ready (").count() == hosts.len() { Ok(()) } else { Err(lines) }
            });
        }
        this
    }

    fn lines(host: &Host) -> String {
        fs::read_to_string(host.log("watch.log")).unwrap()
    }

    #[track_caller]
    fn assert_none_was_down(&self) {
        for host in self.hosts {
            // Such as "ready -> down (…)", or "down, new generation (…)".
            let is_down = |line: &str| line.split([' ', ',']).any(|word| word == "down");
            let lines = Self::lines(host);
            assert!(!lines.lines().any(is_down), "swarm{}: {lines}", host.number);
        }
    }
}

/// Upgrades a cluster from the programs in the folder `released` to those in `present`, and back.
pub fn upgrade_and_downgrade(dir: &Path, (released, present): (&Path, &Path), size: &Size) -> Outcome {
    let mut cluster = Cluster::new(dir, released);
    cluster.hosts[0].ctl("node promote --wait swarm2 swarm3");
    let mut daemons: Vec<_> = cluster.hosts.iter_mut().map(|host| host.daemon.take().unwrap()).collect();
    let hosts = &cluster.hosts;
    let engines: Vec<_> = hosts.iter().map(Engine::start).collect();
    let mut swarm: Vec<_> = engines.iter().map(Swarm::start).collect();
    let ports: Vec<_> = (FIRST_PORT..FIRST_PORT + size.services).collect();
    create_services(&cluster, &engines, &swarm[0], (dir, &ports));
    hosts.iter().for_each(|host| add_endpoints(host, size.endpoints / hosts.len()));

    let (before, watch) = (containers(&engines), Watch::start(hosts));
    let target = Target(Mutex::new(Some(1)));
    let (mut written, mut restarts) = (BTreeSet::new(), Vec::new());
    let load = Load { client: &cluster.client, dir, rate: size.requests, seconds: 0 };
    let answers = load.run_during(&[1, 2, 3], &ports, || {
        thread::scope(|scope| {
            let writer = scope.spawn(|| write(hosts, &target, size.writes));
            let end = EndOfWrites(&target);
            for programs in [present, released] {
                for (n, host) in hosts.iter().enumerate() {
                    target.set(Some((n + 1) % hosts.len()));
                    let begun = Instant::now();
                    host.install(programs);
                    terminate(&mut daemons[n]);
                    daemons[n] = host.new_daemon();
                    wait_until_ready(hosts);
                    terminate(swarm[n].agent.as_mut().unwrap());
                    swarm[n].restart();
                    cluster.wait_for_targets(REPLICAS);
                    restarts.push(begun.elapsed());
                }
            }
            drop(end);
            written = writer.join().unwrap();
        });
    });

    assert_eq!(containers(&engines), before, "the containers run on");
    for host in hosts {
        let specs = http(host.socket().as_ref(), "GET", "/v1/specs", "").unwrap().body;
        let lost: Vec<_> = written.iter().filter(|name| !specs.contains(&format!("{name:?}"))).collect();
        assert!(lost.is_empty(), "swarm{}: {lost:?}", host.number);
    }
    watch.assert_none_was_down();
    Outcome { answers, writes: written.len(), restarts }
}
