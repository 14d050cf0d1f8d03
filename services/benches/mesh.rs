//! Requests to published ports while tasks, agents, daemons and hosts end: how many fail, and how long the slowest takes.
//!
//! Three hosts in network namespaces, and a client outside that opens 200 connections a second and sends as many UDP requests,
//! to all hosts in turn. Prints the table of `docs/benchmarks.md`:
//!
//! ```console
//! # cargo build --release --bins && cargo bench -p gossipd-services
//! ```
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "benchmark")]

mod common;

use std::thread;
use std::time::{Duration, Instant};

use common::present_programs;
use testkit::hosts;
use testkit::services::cluster::{Cluster, unmet_requirement};
use testkit::services::load::{self, Answers, Load};

/// Requests a second over each protocol.
const RATE: u32 = 200;
/// Duration of the requests for each event.
const SECONDS: u32 = 6;
/// Changes for the time until all tables have them.
const CHANGES: usize = 40;
/// Time over which the CPU time of an idle agent is measured.
const IDLE: Duration = Duration::from_secs(60);

fn print_row(event: &str, answers: &[Answers; 2]) {
    let cells = answers.each_ref().map(|answers| {
        let failed: u32 = answers.failed.values().sum();
        format!("{failed} of {} | {:.2} s", answers.count(), answers.slowest.as_secs_f64())
    });
    println!("| {event} | {} |", cells.join(" | "));
    for (error, count) in answers.iter().flat_map(|answers| &answers.failed) {
        eprintln!("{event}: {count} {error}");
    }
}

fn main() {
    if load::play_role() {
        return;
    }
    if let Some(reason) = unmet_requirement(present_programs(), &[]) {
        return println!("skipped: {reason}");
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::with_tasks(dir.path(), present_programs());
    let Cluster { hosts, client, .. } = &mut cluster;
    let load = Load { client, dir: dir.path(), rate: RATE, seconds: SECONDS };
    let all = [1, 2, 3];

    println!("| event | TCP: failed | slowest | UDP: failed | slowest |\n|---|---|---|---|---|");
    print_row("none", &load.run(&all, || {}));
    let planned = load.run(&all, || {
        for host in hosts.iter_mut() {
            host.stop_task();
            host.start_task();
        }
    });
    print_row("each task is stopped as planned, and started again", &planned);
    let agent = load.run(&all, || {
        hosts[0].agent = None;
        thread::sleep(Duration::from_secs(1));
        hosts[0].start_agent();
    });
    print_row("the agent of a node is killed, and restarted after 1 s", &agent);
    let daemon = load.run(&all, || {
        hosts[2].daemon = None;
        thread::sleep(Duration::from_secs(2));
        hosts[2].start_daemon();
    });
    print_row("gossipd on a node is killed, and restarted after 2 s", &daemon);
    let cut_off = load.run(&all, || {
        let others = [hosts::v4(1), hosts::v4(2)];
        let script = others.map(|other| format!("ip route add blackhole {other}")).join("\n");
        hosts[2].namespace.sh(&script).unwrap();
    });
    print_row("a node no longer reaches the others, but clients reach it", &cut_off);
    hosts[2].namespace.sh("ip route flush type blackhole").unwrap();
    cluster.wait_for_targets(3);

    let Cluster { hosts, client, .. } = &mut cluster;
    let load = Load { client, dir: dir.path(), rate: RATE, seconds: SECONDS };
    // Not the one that was cut off: the failure detector gives more time to a member that was declared down by mistake.
    let silent = load.run(&[1, 3], || drop(hosts[1].namespace.sh("ip link set eth1 down").unwrap()));
    print_row("a host goes silent (requests to the other two)", &silent);
    hosts.remove(1);

    let task = hosts[0].task_name();
    let change = |word: &str| {
        let begun = Instant::now();
        hosts[0].ctl(&format!("endpoint {word} --wait {task}"));
        begun.elapsed()
    };
    let mut times: Vec<_> = ["disable", "enable"].into_iter().cycle().take(CHANGES).map(change).collect();
    times.sort();
    let [median, slowest] = [times[CHANGES / 2], times[CHANGES - 1]].map(|time| time.as_millis());
    println!("\nuntil all nodes have applied a change: {median} ms (median of {CHANGES}), {slowest} ms (slowest)");

    thread::sleep(Duration::from_secs(2));
    let pid = hosts[0].agent.as_ref().unwrap().0.id();
    let (before, _) = common::usage(pid);
    thread::sleep(IDLE);
    let (after, resident) = common::usage(pid);
    println!("idle agent: {} ms of CPU a minute, {resident} MB of memory", (after - before) * 60 / IDLE.as_secs());
}
