//! When a node trusts its lists: after a restart of one daemon or of all, and while it cannot send.

use std::time::Duration;

use gossip_sim::scenario::plan::Disk;
use gossip_sim::scenario::write_workload::{NETWORK, network_id};
use gossip_sim::{HostId, Setup, World};
use gossipd::node::{Config, Degraded, Node};
use gossipd::record::Status;

use crate::tables::set;

const MS: u64 = 1_000;
const SECOND: u64 = 1_000 * MS;
const PROFILES: [Config; 3] = [Config::lan(), Config::patient(), Config::wan()];

/// Five attached nodes. All but the first have an endpoint.
fn cluster(seed: u64, node: Config) -> (World, Vec<HostId>) {
    let mut world = World::new(Setup { node, ..Setup::new(seed) });
    let hosts: Vec<_> = (0..5).map(|_| world.add(0)).collect();
    for host in &hosts {
        world.set_contacts(*host, &hosts);
        world.attach_before_start(*host);
        world.start(*host);
        world.run_for(MS);
    }
    world.run_until(60 * SECOND, World::has_converged).expect("all know all");
    hosts[1..].iter().for_each(|host| set(&mut world, *host, &[0], true));
    world.run_for(12 * SECOND);
    (world, hosts)
}

fn is_complete(world: &World, host: HostId) -> bool {
    world.node(host).is_some_and(Node::is_complete)
}

fn endpoints(world: &World, host: HostId) -> usize {
    world.node(host).unwrap().endpoints().endpoints(network_id(NETWORK)).count()
}

#[test]
#[ignore = "slow"]
fn one_restart_is_complete_with_its_first_sync_also_beside_a_dead_member() {
    for (seed, profile) in (1..).zip(PROFILES) {
        let (mut world, hosts) = cluster(seed, profile);
        // The other nodes have not noticed the death at the second restart, and have at the third.
        for (dies, pause_us) in [(false, 0), (true, 0), (false, 20 * SECOND)] {
            if dies {
                world.crash(hosts[4]);
            }
            world.run_for(pause_us);
            world.kill(hosts[1]);
            world.restart_with(hosts[1], Disk::Intact, false);
            let has_synced = |world: &World| world.node(hosts[1]).is_some_and(Node::has_synced);
            world.run_until(world.now_us() + 9 * SECOND, has_synced).expect("a sync");
            assert!(is_complete(&world, hosts[1]), "seed {seed}, {dies}, {pause_us}");
            world.run_for(2 * SECOND);
        }
    }
}

#[test]
fn nodes_that_restart_together_are_complete_only_with_the_table_of_a_late_node() {
    for (seed, profile) in (1..).zip(PROFILES) {
        let (mut world, hosts) = cluster(seed, profile);
        hosts.iter().for_each(|host| world.kill(*host));
        hosts[..4].iter().for_each(|host| world.restart_with(*host, Disk::Intact, false));
        let start_us = world.now_us();
        let is_any_complete = |world: &World| hosts.iter().any(|host| is_complete(world, *host));
        assert_eq!(world.run_until(start_us + 4 * SECOND, is_any_complete), None, "seed {seed}");
        assert!(hosts[..4].iter().all(|host| endpoints(&world, *host) == 3), "seed {seed}");

        world.restart_with(hosts[4], Disk::Intact, false);
        let are_all_complete = |world: &World| {
            assert!(hosts.iter().all(|host| !is_complete(world, *host) || endpoints(world, *host) == 4), "seed {seed}");
            hosts.iter().all(|host| is_complete(world, *host))
        };
        world.run_until(start_us + 8 * SECOND, are_all_complete).expect("complete before the deadline");
    }
}

#[test]
#[ignore = "slow"]
fn nodes_go_on_without_a_member_that_stays_off_ten_seconds_after_their_first_sync() {
    for (seed, profile) in (1..).zip(PROFILES) {
        let (mut world, hosts) = cluster(seed, profile);
        hosts.iter().for_each(|host| world.crash(*host));
        hosts[..4].iter().for_each(|host| world.restart_with(*host, Disk::Intact, false));
        world.run_for(9_900 * MS);
        assert!(!hosts.iter().any(|host| is_complete(&world, *host)), "seed {seed}");
        world.run_for(1_200 * MS);
        let has_gone_on =
            |host: &HostId| is_complete(&world, *host) && world.status(*host, hosts[4]) == Some(Status::Down);
        assert!(hosts[..4].iter().all(has_gone_on), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn nodes_that_start_long_before_their_network_wait_for_a_late_member() {
    for (seed, profile) in (1..).zip(PROFILES) {
        let (mut world, hosts) = cluster(seed, profile);
        hosts.iter().for_each(|host| world.crash(*host));
        let switch = world.split(&hosts, &hosts);
        world.split(&hosts[..4], &hosts[4..]);
        hosts.iter().for_each(|host| world.restart_with(*host, Disk::Intact, false));
        world.run_for(12 * SECOND);
        world.heal(switch);

        let is_any_complete = |world: &World| hosts.iter().any(|host| is_complete(world, *host));
        assert_eq!(world.run_until(world.now_us() + 9_900 * MS, is_any_complete), None, "seed {seed}");
        world.run_for(60 * SECOND);
        let complete: Vec<_> = hosts.iter().map(|host| is_complete(&world, *host)).collect();
        assert_eq!(complete, [true, true, true, true, false], "the last node reaches no member; seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn nodes_that_restart_together_wait_for_their_restart_grace_within_ten_to_sixty_seconds() {
    for (grace_s, waited_s) in [(0, 10), (25, 25), (3_600, 60)] {
        let (mut world, hosts) =
            cluster(1, Config { restart_grace: Duration::from_secs(grace_s), ..Config::patient() });
        hosts.iter().for_each(|host| world.kill(*host));
        hosts[..4].iter().for_each(|host| world.restart_with(*host, Disk::Intact, false));
        let start_us = world.now_us();
        let complete_us = world.run_until(start_us + 90 * SECOND, |world| is_complete(world, hosts[0])).unwrap();
        assert_eq!((complete_us - start_us) / SECOND, waited_s);
    }
}

#[test]
#[ignore = "slow"]
fn minority_that_restarts_in_a_partition_lists_all_members_when_it_is_complete() {
    for ((seed, profile), restarting) in (1..).zip(PROFILES).zip([2, 2, 1]) {
        let (mut world, hosts) = cluster(seed, profile);
        world.split(&hosts[..2], &hosts[2..]);
        world.run_for(30 * SECOND);
        hosts[..restarting].iter().for_each(|host| world.kill(*host));
        hosts[..restarting].iter().for_each(|host| world.restart_with(*host, Disk::Intact, false));
        let are_complete = |world: &World| {
            for host in hosts[..2].iter().filter(|host| is_complete(world, **host)) {
                assert!(hosts[2..].iter().all(|lost| world.status(*host, *lost) == Some(Status::Down)), "seed {seed}");
            }
            hosts[..2].iter().all(|host| is_complete(world, *host))
        };
        world.run_until(world.now_us() + 2 * SECOND, are_complete).expect("no restart waits for that");
    }
}

#[test]
#[ignore = "slow"]
fn node_that_cannot_send_is_isolated_although_it_keeps_hearing_a_member() {
    let (mut world, hosts) = cluster(1, Config::patient());
    world.cut(&hosts[..1], &hosts[1..]);
    // No packet reaches node 1. So node 1 keeps node 0 in its list, and goes on sending its changes to node 0.
    world.cut(&hosts[2..], &hosts[1..2]);
    for slot in 1..=30 {
        set(&mut world, hosts[1], &[slot], true);
        world.run_for(500 * MS);
    }
    assert!(endpoints(&world, hosts[0]) > 25);
    assert!(world.node(hosts[0]).unwrap().health().reasons.contains(&Degraded::Isolated));
}

#[test]
#[ignore = "slow"]
fn goodbye_reaches_the_only_member_that_does_not_restart_at_the_same_time() {
    for seed in 1..=8 {
        let (mut world, hosts) = crate::cluster(Setup::new(seed), 12);
        hosts[2..].iter().for_each(|host| world.kill(*host));
        world.announce_maintenance(hosts[1], 10);
        world.run_for(8 * SECOND);
        assert_eq!(world.status(hosts[0], hosts[1]), Some(Status::Ready), "seed {seed}");
    }
}

#[test]
#[ignore = "slow"]
fn nodes_without_datagrams_that_list_each_other_as_down_recover_through_the_sync() {
    for (seed, profile) in (1..).zip(PROFILES) {
        for blocked_ways in [1, 2] {
            let (mut world, hosts) = crate::cluster(Setup { node: profile.clone(), ..Setup::new(seed) }, 2);
            world.cut_udp(&hosts[..1], &hosts[1..]);
            if blocked_ways == 2 {
                world.cut_udp(&hosts[1..], &hosts[..1]);
            }
            world.run_for(10 * SECOND);
            let cut = world.split(&hosts[..1], &hosts[1..]);
            let are_down = |world: &World| {
                [world.status(hosts[0], hosts[1]), world.status(hosts[1], hosts[0])] == [Some(Status::Down); 2]
            };
            world.run_until(world.now_us() + 60 * SECOND, are_down).expect("both are down");

            world.heal(cut);
            world.run_until(world.now_us() + 5 * SECOND, World::has_converged).expect("both are ready");
            world.run_for(60 * SECOND);
            let generations = hosts.iter().map(|host| world.node(*host).unwrap().stats().new_generations);
            assert_eq!(generations.collect::<Vec<_>>(), [1, 1], "seed {seed}, {blocked_ways}");
        }
    }
}
