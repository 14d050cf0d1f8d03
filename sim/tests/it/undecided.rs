//! A dead machine leaves traffic also when no round of probes can decide, and no healthy node pays for that.

use gossip_sim::{HostId, Setup, World};
use gossipd::node::{Config, Degraded};
use gossipd::record::Status;

use crate::cluster;

const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;
/// Each profile with its bound in `docs/failure-detection.md`.
const PROFILES: [(Config, u64); 3] =
    [(Config::lan(), 10 * SECOND), (Config::patient(), 10 * SECOND), (Config::wan(), 20 * SECOND)];
/// The time until a probe has begun, and until its next alarm.
const SLACK: u64 = 2 * SECOND;

/// A cluster in which the firewalls of the hosts at `blocked` drop incoming datagrams. Also returns the id of that fault.
fn behind_firewalls(config: &Config, nodes: usize, blocked: &[usize], seed: u64) -> (World, Vec<HostId>, u64) {
    let (mut world, hosts) = cluster(Setup { node: config.clone(), ..Setup::new(seed) }, nodes);
    world.run_for(3 * SECOND + seed * 37 * MS);
    let blocked: Vec<_> = blocked.iter().map(|at| hosts[*at]).collect();
    let firewall = world.cut_udp(&hosts, &blocked);
    world.run_for(12 * SECOND);
    assert!(world.has_converged());
    (world, hosts, firewall)
}

fn all_list(world: &World, subject: HostId, status: Status) -> bool {
    world.running().filter(|host| *host != subject).all(|host| world.status(host, subject) == Some(status))
}

fn any_lists(world: &World, subject: HostId, status: Status) -> bool {
    world.running().any(|host| world.status(host, subject) == Some(status))
}

#[test]
#[ignore = "slow"]
fn dead_node_is_suspect_within_the_bound_and_down_only_when_udp_is_back() {
    let cases: [(usize, &[usize]); 3] = [(3, &[1]), (3, &[0, 1, 2]), (5, &[0, 1, 2, 3, 4])];
    for (seed, (config, bound_us)) in (1..).zip(PROFILES) {
        for ((nodes, blocked), end) in cases.into_iter().zip([World::crash, World::crash, World::kill]) {
            let case = format!("seed {seed}, {nodes} nodes, blocked: {blocked:?}");
            let (mut world, hosts, firewall) = behind_firewalls(&config, nodes, blocked, seed);
            let (dead, began_us) = (hosts[2], world.now_us());
            end(&mut world, dead);
            let is_avoided = |world: &World| all_list(world, dead, Status::Suspect);
            assert!(world.run_until(began_us + bound_us + SLACK, is_avoided).is_some(), "{case}");

            let has_changed = |world: &World| !is_avoided(world);
            assert_eq!(world.run_until(world.now_us() + 15 * SECOND, has_changed), None, "no proof: {case}");
            for host in world.running() {
                let named = world.node(host).unwrap().unconfirmed_suspects(world.now_of(host));
                assert_eq!(named, [world.node_id(dead)], "{case}");
            }

            world.heal(firewall);
            let is_down = |world: &World| all_list(world, dead, Status::Down);
            assert!(world.run_until(world.now_us() + 10 * SECOND, is_down).is_some(), "{case}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn node_that_loses_its_link_beside_an_unconfirmed_suspect_is_isolated_and_declares_no_node_down() {
    for (seed, (config, bound_us)) in (1..).zip(PROFILES) {
        // The link fails before the suspicion, and after it.
        for after_us in [bound_us - SECOND, bound_us + SLACK] {
            let (mut world, hosts, _) = behind_firewalls(&config, 3, &[1], seed);
            world.crash(hosts[2]);
            world.run_for(after_us);
            // The second time, the node has dropped its probes before.
            for _ in 0..2 {
                let cut = world.split(&hosts[..1], &hosts[1..]);
                let is_any_down = |world: &World| hosts.iter().any(|host| any_lists(world, *host, Status::Down));
                assert_eq!(world.run_until(world.now_us() + 2 * bound_us, is_any_down), None, "seed {seed}");
                assert!(world.node(hosts[0]).unwrap().health().reasons.contains(&Degraded::Isolated), "seed {seed}");
                world.heal(cut);
                world.run_for(4 * SECOND);
            }
        }
    }
}

#[test]
fn node_that_is_late_again_and_again_still_suspects_a_dead_machine() {
    let (mut world, hosts, _) = behind_firewalls(&Config::patient(), 3, &[0, 1, 2], 1);
    world.crash(hosts[2]);
    // Both nodes, as one of them would tell the other.
    for _ in 0..8 {
        world.run_for(7 * SECOND);
        hosts[..2].iter().for_each(|host| world.pause(*host));
        world.run_for(300 * MS);
        hosts[..2].iter().for_each(|host| world.resume(*host));
    }
    assert!(all_list(&world, hosts[2], Status::Suspect));
}

#[test]
fn node_that_was_paused_for_a_minute_suspects_no_member_of_a_cluster_over_tcp() {
    let config = Config { unresponsive_timeout: std::time::Duration::from_secs(90), ..Config::patient() };
    let (mut world, hosts, _) = behind_firewalls(&config, 3, &[0, 1, 2], 1);
    let is_any_suspect = |world: &World| hosts.iter().any(|host| any_lists(world, *host, Status::Suspect));
    world.pause(hosts[0]);
    assert_eq!(world.run_until(world.now_us() + 60 * SECOND, is_any_suspect), None, "its machine accepts connections");
    world.resume(hosts[0]);
    assert_eq!(world.run_until(world.now_us() + 30 * SECOND, is_any_suspect), None);
}

#[test]
fn machine_that_vanishes_in_an_announced_restart_is_suspect_only_after_its_window() {
    let (mut world, hosts, _) = behind_firewalls(&Config::patient(), 3, &[1], 1);
    world.announce_maintenance(hosts[2], 30);
    let window_end_us = world.now_us() + 30 * SECOND;
    world.run_for(2 * SECOND);
    world.crash(hosts[2]);
    let is_suspect = |world: &World| world.status(hosts[0], hosts[2]) == Some(Status::Suspect);
    let suspect_us = world.run_until(window_end_us + 10 * SECOND + SLACK, is_suspect).unwrap();
    assert!(suspect_us >= window_end_us);
}

#[test]
#[ignore = "slow"]
fn node_that_one_member_reaches_loses_its_traffic_for_a_moment_only() {
    let cases: [&[usize]; 3] = [&[0], &[2], &[0, 1, 2]];
    for (seed, blocked) in (1..).zip(cases) {
        let (mut world, hosts, _) = behind_firewalls(&Config::patient(), 3, blocked, seed);
        world.split(&hosts[..1], &hosts[1..2]);
        let (mut suspect_ms, mut longest_ms) = ([0; 3], [0; 3]);
        for _ in 0..6_000 {
            world.run_for(10 * MS);
            assert!(!hosts.iter().any(|host| any_lists(&world, *host, Status::Down)), "blocked: {blocked:?}");
            for (at, observer) in hosts.iter().enumerate() {
                let is_suspect = |subject: &HostId| world.status(*observer, *subject) == Some(Status::Suspect);
                suspect_ms[at] = if hosts.iter().any(is_suspect) { suspect_ms[at] + 10 } else { 0 };
                longest_ms[at] = longest_ms[at].max(suspect_ms[at]);
            }
        }
        // The two nodes that are cut off from each other get the refutation with their next syncs.
        let is_short = longest_ms.iter().zip([3_000, 3_000, 100]).all(|(ms, most)| *ms <= most);
        assert!(is_short, "blocked: {blocked:?}: {longest_ms:?} ms");
    }
}
