//! The same requests to a Docker Swarm of one node and to three nodes of gossipd, in alternating rounds. All tasks run on one engine on
//! each side, and the times are read from that engine. Then: what a request and an idle agent cost with many services. Last, one node of
//! gossipd gets the requests without tasks.
//!
//! ```console
//! # cargo build --release --bins && cargo bench -p gossipd-services --bench swarm [-- times | requests | costs]
//! ```
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "benchmark")]

mod common;

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use common::present_programs;
use serde_json::{Value, json};
use testkit::hosts;
use testkit::services::cluster::{Cluster, unmet_requirement, wait_for};
use testkit::services::engine::{Engine, Swarm, pack};

const ROUNDS: usize = 3;
/// The start of a container varies by half of its time, so the first task needs more rounds.
const FIRST_TASK_ROUNDS: usize = 15;
/// Services that are created for one figure.
const BATCH: usize = 100;
/// Clients that send their requests at the same time.
const CLIENTS: usize = 8;
/// Before each measurement, so that the work of the last one has ended.
const PAUSE: Duration = Duration::from_secs(1);
/// A row that only gossipd has.
const COMMITS: &str = "of that, in commits to the disk";
const POLL: Duration = Duration::from_millis(20);
/// Time over which the CPU time of an idle agent is measured.
const IDLE: Duration = Duration::from_secs(30);

/// A request of Docker's API. With HTTP/1.0, the answer has no chunks.
fn call(socket: &Path, method: &str, path: &str, body: &Value) -> Value {
    let (mut stream, mut answer) = (UnixStream::connect(socket).unwrap(), String::new());
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let head = format!("{method} /v1.41{path} HTTP/1.0\r\nContent-Type: application/json\r\nConnection: close");
    stream.write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes()).unwrap();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    assert!(head[9..].starts_with('2'), "{method} {path}: {answer}");
    serde_json::from_str(body).unwrap_or_default()
}

/// A manager, and the engine of the node that runs the tasks.
struct Side {
    api: PathBuf,
    engine: PathBuf,
    node: &'static str,
    /// The sockets of the daemons, the manager's first. A Swarm has none.
    daemons: Vec<PathBuf>,
}

/// The seconds that a daemon has spent in commits to its disk.
fn commit_seconds(daemon: &Path) -> f64 {
    let mut stream = UnixStream::connect(daemon).unwrap();
    let mut metrics = String::new();
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
    stream.read_to_string(&mut metrics).unwrap();
    metrics.lines().find_map(|line| line.strip_prefix("gossipd_disk_sync_seconds_sum ")?.parse().ok()).unwrap()
}

impl Side {
    fn create(&self, name: &str, replicas: u32) {
        self.create_in(None, name, replicas);
    }

    fn create_in(&self, network: Option<&str>, name: &str, replicas: u32) {
        let command = ["/bin/busybox", "sh", "-c", "trap exit TERM; /bin/busybox sleep 9999 & wait"];
        let task = json!({
            "ContainerSpec": { "Image": "small:latest", "Command": command },
            "Networks": Vec::from_iter(network.map(|network| json!({ "Target": network }))),
            "Placement": { "Constraints": [format!("node.hostname=={}", self.node)] },
            "RestartPolicy": { "Condition": "on-failure", "Delay": 0 },
        });
        let (mode, update) =
            (json!({ "Replicated": { "Replicas": replicas } }), json!({ "Parallelism": 1, "Order": "stop-first" }));
        let spec = json!({ "Name": name, "Mode": mode, "TaskTemplate": task, "UpdateConfig": update });
        call(&self.api, "POST", "/services/create", &spec);
    }

    fn update(&self, name: &str, change: impl FnOnce(&mut Value)) {
        let mut service = call(&self.api, "GET", &format!("/services/{name}"), &Value::Null);
        change(&mut service["Spec"]);
        let path = format!("/services/{name}/update?version={}", service["Version"]["Index"]);
        call(&self.api, "POST", &path, &service["Spec"]);
    }

    fn remove(&self, name: &str) {
        call(&self.api, "DELETE", &format!("/services/{name}"), &Value::Null);
    }

    fn running(&self) -> BTreeSet<String> {
        let listed = call(&self.engine, "GET", "/containers/json", &Value::Null);
        listed.as_array().unwrap().iter().map(|container| container["Id"].as_str().unwrap().to_owned()).collect()
    }

    /// The seconds from an action until so many containers run that did not run before.
    fn measure(&self, new: usize, act: impl FnOnce(&BTreeSet<String>)) -> f64 {
        thread::sleep(PAUSE);
        let (before, begun) = (self.running(), Instant::now());
        act(&before);
        while new > 0 && self.running().difference(&before).count() < new {
            assert!(begun.elapsed() < Duration::from_secs(180), "{}: the tasks do not run", self.node);
            thread::sleep(POLL);
        }
        begun.elapsed().as_secs_f64()
    }

    fn remove_with_tasks(&self, name: &str) {
        self.remove(name);
        wait_for("the end of the tasks", || {
            let all = call(&self.engine, "GET", "/containers/json?all=1", &Value::Null);
            if all == json!([]) { Ok(()) } else { Err(all.to_string()) }
        });
    }

    fn first_tasks(&self, round: usize) -> Vec<(&'static str, f64)> {
        let name = &format!("first{round}");
        let measure = |network| {
            let seconds = self.measure(1, |_| self.create_in(network, name, 1));
            self.remove_with_tasks(name);
            seconds
        };
        let alone = measure(None);
        call(&self.api, "POST", "/networks/create", &json!({ "Name": name, "Driver": "overlay" }));
        let in_network = measure(Some(name));
        vec![("create, until the first task runs", alone), ("the same in a new overlay network", in_network)]
    }

    fn changes(&self, network: Option<&str>, name: &str) -> Vec<(&'static str, f64)> {
        let kill = |running: &BTreeSet<String>| {
            call(&self.engine, "POST", &format!("/containers/{}/kill", running.first().unwrap()), &Value::Null);
        };
        self.measure(1, |_| self.create_in(network, name, 1));
        let restart = self.measure(1, kill);
        let scale = self.measure(9, |_| self.update(name, |spec| spec["Mode"]["Replicated"]["Replicas"] = 10.into()));
        let update = self.measure(10, |_| self.update(name, |spec| spec["TaskTemplate"]["ForceUpdate"] = 1.into()));
        self.remove_with_tasks(name);
        vec![
            ("a task is killed, until the next task runs", restart),
            ("scale from 1 to 10", scale),
            ("rolling update of 10 tasks", update),
        ]
    }

    /// As the services of a stack are. Only then do the tasks of both sides get a name server.
    fn round_in_overlay(&self, round: usize) -> Vec<(&'static str, f64)> {
        let name = &format!("stack{round}");
        call(&self.api, "POST", "/networks/create", &json!({ "Name": name, "Driver": "overlay" }));
        self.changes(Some(name), name)
    }

    fn requests(&self, round: usize) -> Vec<(&'static str, f64)> {
        let time = |clients: usize, request: &(dyn Fn(&str) + Sync)| {
            let send = |first| (first..BATCH).step_by(clients).for_each(|n| request(&format!("empty{round}-{n}")));
            // A write waits for the manager's disk, and then for the disks of the others.
            let commits = || self.daemons.iter().take(2).map(|daemon| commit_seconds(daemon)).sum::<f64>();
            thread::sleep(PAUSE);
            let commits_before = commits();
            let begun = Instant::now();
            thread::scope(|scope| (0..clients).for_each(|first| drop(scope.spawn(move || send(first)))));
            (begun.elapsed().as_secs_f64(), commits() - commits_before)
        };
        let (create, remove) = (|name: &str| self.create(name, 0), |name: &str| self.remove(name));
        let read = |name: &str| drop(call(&self.api, "GET", &format!("/services/{name}"), &Value::Null));

        let mut rows = Vec::new();
        let mut add = |name, (seconds, commits)| rows.extend([(name, seconds), (COMMITS, commits)]);
        add("create 100 services without tasks", time(1, &create));
        let (read, _) = time(1, &read);
        add("remove them", time(1, &remove));
        add("create them with eight clients", time(CLIENTS, &create));
        add("remove them with eight clients", time(CLIENTS, &remove));
        rows.push(("read them", read));
        rows
    }
}

fn compare(title: &str, sides: [&Side; 2], count: usize, measure: fn(&Side, usize) -> Vec<(&'static str, f64)>) {
    let rounds: Vec<_> = (0..count).map(|round| sides.map(|side| measure(side, round))).collect();
    println!("| {title}: seconds, medians of {count} | Swarm | gossipd | ratio |\n|---|---|---|---|");
    for (row, (name, _)) in rounds[0][0].iter().enumerate() {
        let [swarm, ours] = [0, 1].map(|side| {
            let mut times: Vec<_> = rounds.iter().map(|round| round[side][row].1).collect();
            times.sort_by(f64::total_cmp);
            times[count / 2]
        });
        if *name == COMMITS {
            println!("| {name} | | {ours:.3} | |");
        } else {
            println!("| {name} | {swarm:.3} | {ours:.3} | {:.2} |", ours / swarm);
        }
    }
}

/// What the manager's agent needs, with the programs that it starts.
fn print_costs(side: &Side, agent: u32) {
    println!("| services | CPU time of a create, ms | idle agent, % of a core | memory, MB |\n|---|---|---|---|");
    let mut created = 0;
    for count in [100, 1_000] {
        let mut grow_to = |count| {
            (created..count).for_each(|n| side.create(&format!("many{n}"), 0));
            created = count;
            // Until all that follows from the requests is done.
            thread::sleep(Duration::from_secs(6));
            common::usage(agent).0
        };
        let (before, after) = (grow_to(count - BATCH / 2), grow_to(count + BATCH / 2));
        thread::sleep(IDLE);
        let (idle, resident) = common::usage(agent);
        let (create_ms, idle_percent) =
            ((after - before) as f64 / BATCH as f64, (idle - after) as f64 / IDLE.as_secs_f64() / 10.0);
        println!("| {count} | {create_ms:.1} | {idle_percent:.1} | {resident} |");
    }
}

fn main() {
    if let Some(reason) = unmet_requirement(present_programs(), &["dockerd --version", "busybox true"]) {
        return println!("skipped: {reason}");
    }
    let is_asked = |name: &str| std::env::args().any(|argument| argument == name);
    let is_part = |name| is_asked(name) || !["times", "requests", "costs"].into_iter().any(is_asked);
    beside_swarm(3, |sides, agent| {
        if is_part("times") {
            compare("a new service", sides, FIRST_TASK_ROUNDS, Side::first_tasks);
            compare("in an overlay network", sides, ROUNDS, Side::round_in_overlay);
            compare("without a network", sides, ROUNDS, |side, round| side.changes(None, &format!("web{round}")));
        }
        if is_part("requests") {
            compare("three nodes", sides, 3 * ROUNDS, Side::requests);
        }
        if is_part("costs") {
            print_costs(sides[1], agent);
        }
    });
    if is_part("requests") {
        beside_swarm(1, |sides, _| compare("one node", sides, 3 * ROUNDS, Side::requests));
    }
}

/// Starts a Swarm of one node, and so many nodes of gossipd. `measure` gets both, and the pid of the manager's agent.
fn beside_swarm(nodes: usize, measure: impl FnOnce([&Side; 2], u32)) {
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::of(dir.path(), present_programs(), nodes);
    let of_swarm = cluster.add_bare_host(dir.path(), 4);
    let engines: Vec<_> = cluster.hosts.iter().chain([&of_swarm]).map(Engine::start).collect();
    let archive = pack("/bin/busybox".as_ref(), &dir.path().join("image"));
    engines.iter().for_each(|engine| drop(engine.run(&format!("import {archive} small"))));
    let agents: Vec<_> = engines[..nodes].iter().map(Swarm::start).collect();
    // The engines have their data in memory. The Swarm's state belongs on the disk, where gossipd has its state.
    let to_disk = "mkdir -p raft docker/root/swarm && mount --bind raft docker/root/swarm";
    of_swarm.namespace.sh(&format!("cd {} && {to_disk}", of_swarm.dir.display())).unwrap();
    engines[nodes].run(&format!("swarm init --advertise-addr {0} --listen-addr {0}", hosts::v4(4)));
    wait_for("the nodes with their engines", || {
        let engines = agents[0].docker("node ls --format {{.EngineVersion}}");
        if engines.split_whitespace().count() == nodes { Ok(()) } else { Err(engines) }
    });
    thread::sleep(Duration::from_secs(3));
    let (first, engine) = (&cluster.hosts[0].dir, of_swarm.dir.join("docker/sock"));
    let swarm = Side { api: engine.clone(), engine, node: "swarm4", daemons: Vec::new() };
    let daemons = cluster.hosts.iter().map(|host| host.socket().into()).collect();
    let ours = Side { api: first.join("api"), engine: first.join("docker/sock"), node: "swarm1", daemons };
    measure([&swarm, &ours], agents[0].agent.as_ref().unwrap().0.id());
}
