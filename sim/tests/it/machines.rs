//! Faults of hosts and paths in small clusters: stopped processes, refused connections, full buffers.

use gossip_sim::results::outcome::Verdict;
use gossip_sim::scenario::catalogue;
use gossip_sim::scenario::plan::What;
use gossip_sim::shrink::shrink;
use gossip_sim::{Plan, Setup, World, run_plan};
use gossipd::record::Status;

use crate::cluster;

const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;

fn plan(name: &str) -> Plan {
    catalogue::plan(name, 1).unwrap()
}

#[test]
fn paused_process_handles_waiting_inputs_after_it_continues() {
    let (mut world, hosts) = cluster(Setup::new(1), 4);
    let answered =
        |world: &World| world.node(hosts[2]).unwrap().stats().received().map(|(_, t)| t.datagrams).sum::<u64>();
    world.pause(hosts[2]);
    let before = answered(&world);
    world.run_for(SECOND);
    assert_eq!(answered(&world), before);
    world.resume(hosts[2]);
    world.run_for(MS);
    assert!(answered(&world) > before);
    world.run_for(10 * SECOND);
    assert!(world.has_converged());
}

#[test]
fn crashed_hosts_and_killed_processes_are_detected() {
    for silent in [false, true] {
        let (mut world, hosts) = cluster(Setup::new(1), 6);
        if silent {
            world.crash(hosts[3]);
        } else {
            world.kill(hosts[3]);
        }
        world.run_for(20 * SECOND);
        assert!(world.running().all(|observer| world.status(observer, hosts[3]) == Some(Status::Down)), "{silent}");
    }
}

/// The result is the same as after single starts: no events, no traffic, no missing data.
#[test]
fn preformed_cluster_has_converged_at_its_start() {
    let mut world = World::new(Setup::new(1));
    let hosts: Vec<_> = (0..12).map(|_| world.add(0)).collect();
    world.set_old_state(hosts[4], 0, 90_000);
    world.start_preformed(&hosts);
    assert!(world.has_converged());
    world.check_all();
    let late = world.spawn(&hosts[..1]);
    world.run_until(5 * SECOND, World::has_converged).expect("a newcomer is known, and knows all");
    world.kill(hosts[7]);
    world.run_for(10 * SECOND);
    assert!(world.running().all(|observer| world.status(observer, hosts[7]) == Some(Status::Down)));
    assert_eq!(world.status(late, hosts[4]), Some(Status::Ready));
    assert!(
        world.observations().changes().iter().all(|change| change.subject != 4 || change.new == Some(Status::Ready))
    );
    world.check_all();
    assert!(world.checks().failures().is_empty(), "{:?}", world.checks().failures());
}

#[test]
fn node_joins_over_lossy_paths() {
    let mut setup = Setup::new(3);
    setup.network.loss_ppm = 200_000;
    let mut world = World::new(setup);
    let first = world.spawn(&[]);
    (1..5).for_each(|_| {
        world.spawn(&[first]);
    });
    world.run_until(60 * SECOND, |world| world.convergence_ppm() == 1_000_000).expect("all know all");
}

#[test]
#[ignore = "long"]
fn run_with_a_fault_without_effect_fails() {
    let mut plan = plan("S20@3s");
    for fault in &mut plan.faults {
        // A pause without duration.
        fault.until_us = Some(fault.at_us);
    }
    assert_eq!(run_plan(&plan).verdict, Verdict::Violated);
}

#[test]
#[ignore = "long"]
fn shrunk_plan_fails_in_the_same_way() {
    let mut plan = plan("S9");
    plan.bounds =
        vec![gossip_sim::scenario::plan::Bound { name: "events".to_owned(), at_least: None, at_most: Some(10) }];
    plan.hosts.truncate(10);
    plan.faults[0].hosts = vec![3, 7];
    let (small, _) = shrink(&plan, &mut |_, _| {}).expect("it fails");
    assert!(small.faults.is_empty() && small.hosts.len() <= 2, "{} {}", small.faults.len(), small.hosts.len());
    assert!(run_plan(&small).expectations.iter().any(|expectation| !expectation.holds));
}

#[test]
#[ignore = "long"]
fn hostile_and_altered_packets_change_nothing() {
    let outcome = run_plan(&Plan { span_us: 60 * SECOND, ..plan("S39") });
    for name in ["M8", "M9"] {
        let check = outcome.checks.iter().find(|check| check.name == name).unwrap();
        assert!(check.checked > 100 && check.failed == 0, "{check:?}");
    }
}

#[test]
#[ignore = "long"]
fn removing_a_fault_keeps_the_random_choices_of_others() {
    let both = plan("S39");
    let one = Plan {
        faults: both.faults.iter().filter(|fault| fault.what.word() == "truncate").cloned().collect(),
        ..both.clone()
    };
    let first = |plan: &Plan| plan.faults.iter().find(|fault| matches!(fault.what, What::Net { .. })).unwrap().id;
    assert_ne!(first(&both), first(&one));
    // Before the first fault both runs are equal.
    let early = |plan: &Plan| run_plan(&Plan { span_us: 19 * SECOND, faults: Vec::new(), ..plan.clone() }).trace;
    assert_eq!(early(&both), early(&one));
}

#[test]
#[ignore = "long"]
fn all_partitions_of_three_nodes_pass_all_checks() {
    let (scenario, _) = catalogue::find("S47").unwrap();
    for name in scenario.variants().iter().filter(|name| name.starts_with("3-")) {
        let outcome = run_plan(&scenario.plan(name, 1).unwrap());
        assert_ne!(outcome.verdict, Verdict::Violated, "{name}: {:?}", outcome.checks);
    }
}

#[test]
#[ignore = "long"]
fn far_node_that_has_missed_a_replacement_lists_both_nodes_no_longer_than_a_detection_takes() {
    let text = r#"
        profile = "patient"
        seconds = 55
        region = [{ name = "home", nodes = 2, managers = 2, rtt_ms = { far = 230 } }, { name = "far", nodes = 1 }, { name = "near", nodes = 1 }]
        event = [
            { kind = "crash", hosts = "near-1", at_ms = 6_000 },
            { kind = "cut", from = "home", to = "far", both = true, at_ms = 16_000, for_ms = 24_000 },
            { kind = "crash", hosts = "home-1", disk = "wiped", at_ms = 16_000, for_ms = 7_000 },
        ]
    "#;
    let scenario = gossip_sim::scenario::Scenario::of_user("replaced.toml", text).unwrap();
    for seed in 1..9 {
        let outcome = run_plan(&scenario.plan("", seed).unwrap());
        let rule = outcome.checks.iter().find(|check| check.name == "M5").unwrap();
        assert_eq!(rule.examples, [""; 0], "seed {seed}");
    }
}
