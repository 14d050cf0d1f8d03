//! How long the tasks of a vanished machine are missing, and what an idle agent costs.
//!
//! Hosts in network namespaces, each with a Docker Engine. A service has two tasks on each of three hosts. The network of one host
//! goes down, and the benchmark waits until all tasks run on the others. Prints the figures of `docs/benchmarks.md`:
//!
//! ```console
//! # cargo build --release --bins && cargo bench -p gossipd-services --bench failover
//! ```
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "benchmark")]

mod common;

use std::thread;
use std::time::{Duration, Instant};

use common::present_programs;
use testkit::daemons::wait_closely_for;
use testkit::services::cluster::{Cluster, Running, unmet_requirement, wait_for};
use testkit::services::engine::{Engine, Swarm, pack};
use testkit::services::load;

/// Tasks of the service.
const TASKS: usize = 6;
/// Machines that vanish, one after the other.
const RUNS: usize = 5;
/// Time over which the CPU time of an idle agent is measured.
const IDLE: Duration = Duration::from_secs(60);

fn running(engines: &[&Engine<'_>]) -> Vec<usize> {
    engines.iter().map(|engine| engine.run("ps -q").lines().count()).collect()
}

#[track_caller]
fn wait_until(engines: &[&Engine<'_>], wanted: &[usize]) {
    wait_for(&format!("{wanted:?} tasks"), || {
        let running = running(engines);
        if running == wanted { Ok(()) } else { Err(format!("{running:?}")) }
    });
}

/// Takes a host off the network, and ends its gossipd. Returns the time until the others run all tasks. Then the host is back.
fn vanish(lost: &Engine<'_>, daemon: &mut Running, others: &[&Engine<'_>]) -> Duration {
    let begun = Instant::now();
    lost.host.namespace.sh("ip link set eth1 down").unwrap();
    daemon.0.kill().unwrap();
    daemon.0.wait().unwrap();
    wait_closely_for("the tasks", || {
        let running = running(others);
        if running.iter().sum::<usize>() == TASKS { Ok(()) } else { Err(format!("{running:?}")) }
    });
    let time = begun.elapsed();
    lost.host.namespace.sh("ip link set eth1 up").unwrap();
    *daemon = lost.host.new_daemon();
    time
}

fn print(nodes: usize, mut times: Vec<Duration>) {
    times.sort();
    let [fastest, median, slowest] = [0, times.len() / 2, times.len() - 1].map(|n| times[n].as_secs_f32());
    println!("{nodes} nodes: {median:.1} s (median of {}; {fastest:.1} to {slowest:.1} s)", times.len());
}

fn main() {
    if load::play_role() {
        return;
    }
    if let Some(reason) = unmet_requirement(present_programs(), &["dockerd --version", "busybox true"]) {
        return println!("skipped: {reason}");
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), present_programs());
    let mut daemons: Vec<_> = cluster.hosts.iter_mut().map(|host| host.daemon.take().unwrap()).collect();
    let engines: Vec<_> = cluster.hosts.iter().map(Engine::start).collect();
    let archive = pack("/bin/busybox".as_ref(), &dir.path().join("image"));
    for engine in &engines {
        engine.run(&format!("import {archive} busybox"));
    }
    let swarm: Vec<_> = engines.iter().map(Swarm::start).collect();
    let command = "busybox /bin/busybox httpd -f -p 80";
    swarm[0].docker(&format!("service create --detach --name web --publish 8080:80 --replicas {TASKS} {command}"));
    let [first, second, third] = [&engines[0], &engines[1], &engines[2]];
    wait_until(&[first, second, third], &[2, 2, 2]);

    thread::sleep(Duration::from_secs(5));
    let pid = swarm[0].agent.as_ref().unwrap().0.id();
    let (before, _) = common::usage(pid);
    thread::sleep(IDLE);
    let (after, resident) = common::usage(pid);
    println!("idle agent with 2 of {TASKS} tasks: {} ms of CPU a minute, {resident} MB", after - before);

    println!("until all tasks of a vanished machine run elsewhere:");
    let lose_third = |_| {
        let time = vanish(third, &mut daemons[2], &[first, second]);
        wait_until(&[first, second, third], &[2, 2, 2]);
        time
    };
    print(3, (0..RUNS).map(lose_third).collect());
    third.host.ctl("leave --force");
    wait_until(&[first, second, third], &[3, 3, 0]);
    let lose_second = |_| {
        let time = vanish(second, &mut daemons[1], &[first]);
        wait_until(&[first, second], &[3, 3]);
        time
    };
    print(2, (0..RUNS).map(lose_second).collect());
}
