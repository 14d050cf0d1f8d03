//! The default profile with machines that are silent: alone, and beside a node of the released version.

use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::fleet::{Family, Fleet, can_run_fleet};
use crate::harness::{Node, wait_all_ready};
use crate::released_programs::released_programs;

/// Four hosts in one cluster.
fn formed(configure: impl Fn(Node) -> Node + Sync) -> Fleet {
    let fleet = Fleet::with(4, Family::V4, configure);
    let manager = &fleet.hosts[0].node;
    manager.init();
    for host in &fleet.hosts[1..] {
        host.node.join(manager, "worker");
    }
    wait_all_ready(&fleet.nodes());
    fleet
}

/// The whole machine stands still while `meanwhile` runs.
fn freeze(fleet: &Fleet, at: usize, meanwhile: impl FnOnce()) {
    fleet.set_link(at, "nomaster");
    fleet.hosts[at].node.signal(Signal::SIGSTOP);
    meanwhile();
    fleet.set_link(at, "master br1");
    fleet.hosts[at].node.signal(Signal::SIGCONT);
}

#[test]
#[ignore = "needs root and tools"]
fn frozen_machine_is_suspect_and_a_change_waits_until_it_answers_or_is_down() {
    if !can_run_fleet() {
        return;
    }
    let fleet = formed(|node| node.with_profile("patient"));
    let manager = &fleet.hosts[0].node;
    let stream = fleet.hosts[0].watch("members");
    let drain = |name: &str| manager.ctl(&["node", "drain", "--wait", name]).ok();

    std::thread::scope(|scope| {
        freeze(&fleet, 3, || {
            stream.sees("swarm4", "suspect");
            let draining = scope.spawn(|| drain("swarm2"));
            // The duration is part of the test.
            sleep(Duration::from_secs(1));
            assert!(!draining.is_finished(), "the suspect has not confirmed");
        });
    });
    wait_all_ready(&fleet.nodes());
    stream.assert_affected_only(&[]);

    freeze(&fleet, 3, || {
        drain("swarm3");
        stream.sees("swarm4", "down");
    });
    wait_all_ready(&fleet.nodes());
    stream.assert_affected_only(&["swarm4"]);
}

/// The patient nodes would wait for ten minutes, so only the released node can have decided.
#[test]
#[ignore = "needs the released programs"]
fn node_of_the_released_version_decides_and_all_return() {
    let Some(released) = released_programs() else { return };
    if !can_run_fleet() {
        return;
    }
    let fleet = formed(|node| match node.name.as_str() {
        "swarm2" => node.with_programs(&released),
        _ => node.with_profile("patient").with_config("[protocol]\nsuspect_timeout_ms = 600000\n"),
    });
    let streams = fleet.watch_members();

    freeze(&fleet, 3, || {
        for stream in &streams[..3] {
            stream.sees("swarm4", "down");
        }
    });
    wait_all_ready(&fleet.nodes());
    for stream in &streams {
        stream.assert_affected_only(&["swarm4"]);
    }
}

#[test]
#[ignore = "slow"]
fn timeout_in_the_configuration_keeps_the_default_profile() {
    let timeout = "protocol.suspect_timeout_ms = 500";
    for (config, name) in [(timeout.to_owned(), "patient"), (format!("profile = 'lan'\n{timeout}"), "lan")] {
        let mut node = Node::new("one").with_profile("").with_config(&config);
        node.start();
        node.init();
        assert_eq!(node.get("/v1/status/profile").json()["name"], name);
    }
}
