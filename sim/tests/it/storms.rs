//! No message may cause an immediate chain of replies: under all faults the traffic per second stays bounded by the
//! number of nodes.

use gossip_sim::results::outcome::Verdict;
use gossip_sim::scenario::Scenario;
use gossip_sim::{Setup, World, run_plan};
use gossipd::node::PacketKind;
use gossipd::record::Status;

use crate::cluster;

const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;
/// Datagrams and RPCs per node in any tenth of a second, on average over all nodes.
const PER_NODE_MAX: u64 = 100;

/// Runs, and returns the traffic of the busiest tenth of a second.
fn busiest(world: &mut World, span_us: u64) -> u64 {
    let until_us = world.now_us() + span_us;
    let mut most = 0;
    while world.now_us() < until_us {
        let before = world.sent();
        world.run_for(SECOND / 10);
        let after = world.sent();
        most = most.max(after.datagrams - before.datagrams + after.rpcs - before.rpcs);
    }
    most
}

#[test]
#[ignore = "long"]
fn node_at_its_generation_limit_causes_no_message_storm() {
    for seed in 1..=4 {
        let (mut world, hosts) = cluster(Setup::new(seed), 8);
        let (few, many) = hosts.split_at(2);
        // A flapping link forces one new generation after the other, until the limit per minute is reached. Beyond that, a node
        // may return once in 4.5 s, so the last cut is shorter.
        let mut most = 0;
        for cut_s in [5, 5, 5, 5, 5, 5, 5, 5, 3] {
            let cut = world.split(few, many);
            most = most.max(busiest(&mut world, cut_s * SECOND));
            world.heal(cut);
            most = most.max(busiest(&mut world, SECOND / 2));
        }
        let new_generations = few.iter().map(|host| world.totals(*host).new_generations).max().unwrap();
        assert_eq!(new_generations, 8, "seed {seed}: the limit of new generations was not reached");
        assert!(most <= 8 * PER_NODE_MAX, "seed {seed}: {most} datagrams and RPCs");
        // A new generation that was not allowed then is taken as soon as possible.
        world.run_for(61 * SECOND);
        assert!(world.has_converged(), "seed {seed}");
        world.check_all();
        assert_eq!(world.checks().failures(), [""; 0], "seed {seed}");
    }
}

#[test]
fn forged_icmp_refusals_cost_few_connections_and_cause_no_suspicion() {
    for nodes in [2, 3, 8] {
        let (mut world, hosts) = cluster(Setup::new(1), nodes);
        let before = world.sent().rpcs;
        for _ in 0..300 {
            world.forge_refusal(hosts[0], hosts[1]);
            world.run_for(10 * MS);
        }
        let rpcs = world.sent().rpcs - before;
        assert!((1..=30).contains(&rpcs), "{nodes} nodes: {rpcs} RPCs for 300 messages");
        assert_eq!(world.observations().counts().suspicions, 0, "{nodes} nodes");
    }
}

#[test]
#[ignore = "slow"]
fn process_killed_while_paused_causes_no_message_storm() {
    for seed in 1..=8 {
        let (mut world, hosts) = cluster(Setup::new(seed), 8);
        world.pause(hosts[3]);
        let mut most = busiest(&mut world, 3 * SECOND);
        world.kill(hosts[3]);
        let killed_us = world.now_us();
        let is_down = |world: &World| {
            world.running().filter(|h| *h != hosts[3]).all(|h| world.status(h, hosts[3]) == Some(Status::Down))
        };
        while !is_down(&world) {
            assert!(world.now_us() < killed_us + 2 * SECOND, "seed {seed}: still not down");
            most = most.max(busiest(&mut world, SECOND / 10));
        }
        assert!(most <= 8 * PER_NODE_MAX, "seed {seed}: {most} datagrams and RPCs");
    }
}

/// Indirect probers whose datagrams are refused too start no suspicion checks of their own. Otherwise all nodes would
/// ask all others within milliseconds.
#[test]
#[ignore = "long"]
fn few_nodes_check_a_killed_process() {
    for seed in 1..=4 {
        let (mut world, hosts) = cluster(Setup::new(seed), 64);
        let checks = |world: &World| -> u64 {
            let others = world.running().filter(|host| *host != hosts[3]);
            others.map(|host| world.node(host).unwrap().stats().probe_timeouts).sum()
        };
        let before = checks(&world);
        world.kill(hosts[3]);
        world.run_for(2 * SECOND);
        assert!(world.running().all(|host| world.status(host, hosts[3]) == Some(Status::Down)), "seed {seed}");
        let count = checks(&world) - before;
        assert!(count <= 32, "seed {seed}: {count} of 63 checked it");
    }
}

#[test]
#[ignore = "long"]
fn former_message_storms_do_not_occur() {
    for path in crate::hunt::plan_files("storms") {
        assert_eq!(crate::hunt::run_file(&path).verdict, Verdict::Passed, "{}", path.display());
    }
}

/// 60 daemons run on one slow machine. A node that is late reports no failures, so it must postpone its suspicion
/// checks: they would keep all nodes late, and no failure would be detected.
#[test]
#[ignore = "long"]
fn a_mass_failure_among_slow_nodes_is_detected_with_few_checks() {
    let (mut world, hosts) = cluster(Setup::new(1), 60);
    hosts.iter().for_each(|host| world.slow(*host, 5 * MS));
    world.run_for(5 * SECOND);
    let checks = |world: &World| -> u64 {
        let sent = |host| world.node(host).unwrap().stats().sent().find(|(kind, _)| *kind == PacketKind::IndirectProbe);
        world.running().filter_map(sent).map(|(_, traffic)| traffic.datagrams).sum()
    };
    let (left, lost) = hosts.split_at(42);
    lost.iter().for_each(|host| world.kill(*host));
    let before = checks(&world);
    let all_know = |world: &World| {
        world.running().all(|observer| lost.iter().all(|host| world.status(observer, *host) == Some(Status::Down)))
    };
    world.run_until(world.now_us() + 20 * SECOND, all_know).expect("all survivors list all lost nodes as down");
    let each = (checks(&world) - before) / left.len() as u64;
    assert!(each <= 1_000, "{each} checks by each survivor");
}

#[test]
#[ignore = "long"]
fn searches_come_in_no_waves_so_a_large_cluster_heals_soon_whenever_a_partition_ends() {
    for cut_s in [121, 123, 125] {
        let text = include_str!("../../scenarios/S04-split-50-50.toml").replace("120_000", &format!("{cut_s}_000"));
        let outcome = run_plan(&Scenario::parse(&text).unwrap().plan("64", 1).unwrap());
        assert!(outcome.verdict == Verdict::Passed && outcome.figures["heal_us"] < 2 * SECOND, "{cut_s} s");
    }
}
