//! A broken link between nodes of one region, while the other nodes reach both ends.

use std::num::NonZeroU64;

use gossip_sim::scenario::plan::{Link, Network};
use gossip_sim::scenario::write_workload::{NETWORK, endpoint_id, network_id};
use gossip_sim::{HostId, Setup, World};
use gossipd::node::{Config, Write};
use gossipd::record::network::{Endpoint, EndpointState};

use crate::links::unreached;

const SECOND: u64 = 1_000_000;
const DOWNLOAD: Link = Link { kilobits_per_s: NonZeroU64::new(20_000).unwrap(), queue_us: SECOND, download: true };

fn set_endpoint(world: &mut World, host: HostId, state: EndpointState) {
    let endpoints = vec![(endpoint_id(0), Some(Endpoint { state, ..Endpoint::default() }))];
    world.write(host, 0, Write::Set { network: network_id(NETWORK), endpoints });
}

/// So many nodes, each with an enabled endpoint.
fn serving(setup: Setup, count: usize) -> (World, Vec<HostId>) {
    let mut world = World::new(setup);
    let hosts: Vec<_> = (0..count).map(|_| world.add(0)).collect();
    for host in &hosts {
        world.set_contacts(*host, &hosts);
        world.attach_before_start(*host);
        world.start(*host);
        world.run_for(1_000);
    }
    world.run_until(60 * SECOND, World::has_converged).expect("all nodes know all nodes");
    hosts.iter().for_each(|host| set_endpoint(&mut world, *host, EndpointState::Enabled));
    world.run_for(3 * SECOND);
    (world, hosts)
}

fn marks(world: &World) -> u64 {
    world.observations().counts().unreached
}

#[test]
#[ignore = "long"]
fn both_ends_of_a_broken_near_link_mark_each_other_within_fifteen_seconds() {
    for (seed, count, is_one_way) in [(1, 3, false), (2, 4, false), (3, 4, true), (4, 16, false), (5, 33, false)] {
        let (mut world, hosts) = serving(Setup::new(seed), count);
        let [one, other] = [hosts[1], hosts[2]];
        let cut = if is_one_way { world.cut(&[one], &[other]) } else { world.split(&[one], &[other]) };
        for _ in 0..2 {
            world.run_for(15 * SECOND);
            assert_eq!([unreached(&world, one), unreached(&world, other)], [[other], [one]], "seed {seed}");
        }

        world.heal(cut);
        world.run_for(2 * SECOND);
        assert!(hosts.iter().all(|host| unreached(&world, *host).is_empty()), "seed {seed}");
        assert_eq!((marks(&world), world.observations().counts().false_downs), (2, 0), "seed {seed}");
    }
}

#[test]
#[ignore = "long"]
fn two_racks_of_a_large_region_find_all_their_broken_paths_after_the_first_one() {
    let (mut world, hosts) = serving(Setup::new(1), 64);
    let [one, other] = [&hosts[..8], &hosts[8..16]];
    world.split(one, other);
    world.run_for(20 * SECOND);
    for (observers, expected) in [(one, other), (other, one)] {
        observers.iter().for_each(|observer| assert_eq!(unreached(&world, *observer), expected, "{observer}"));
    }
}

#[test]
fn near_member_is_marked_only_while_it_has_an_enabled_endpoint() {
    let (mut world, hosts) = serving(Setup::new(1), 4);
    world.split(&hosts[..1], &hosts[1..2]);
    for (state, marked) in [(EndpointState::Disabled, 0), (EndpointState::Enabled, 1), (EndpointState::Unhealthy, 0)] {
        set_endpoint(&mut world, hosts[1], state);
        world.run_for(10 * SECOND);
        assert_eq!(unreached(&world, hosts[0]).len(), marked, "{state:?}");
    }
}

#[test]
fn node_that_avoids_no_broken_link_marks_no_member() {
    let node = Config { avoid_broken_links: false, ..Config::patient() };
    let (mut world, hosts) = serving(Setup { node, ..Setup::new(1) }, 4);
    world.split(&hosts[..1], &hosts[1..2]);
    world.run_for(20 * SECOND);
    assert_eq!(marks(&world), 0);
}

#[test]
#[ignore = "long"]
fn loss_downloads_pauses_restarts_and_blocked_udp_mark_no_near_member() {
    type Fault = fn(&mut World, &[HostId]);
    let faults: [(&str, u32, Fault); 7] = [
        ("loss", 300_000, |world, _| world.run_for(120 * SECOND)),
        ("download", 0, |world, hosts| {
            world.shape(hosts[1], 100, DOWNLOAD);
            world.run_for(60 * SECOND);
        }),
        ("paused process", 0, |world, hosts| {
            world.pause(hosts[1]);
            world.run_for(10 * SECOND);
            world.resume(hosts[1]);
        }),
        ("frozen machine", 0, |world, hosts| {
            for seconds in [1, 3, 5, 9] {
                world.freeze(&hosts[1..2], seconds);
                world.run_for(seconds * SECOND);
                world.thaw(&hosts[1..2], seconds);
                world.run_for(SECOND);
            }
        }),
        ("restart and reboot", 0, |world, hosts| {
            for end in [World::kill, World::crash] {
                world.announce_maintenance(hosts[1], 10);
                world.run_for(SECOND / 10);
                end(world, hosts[1]);
                world.run_for(8 * SECOND);
                world.restart(hosts[1]);
                world.run_for(5 * SECOND);
            }
        }),
        ("no UDP between two nodes", 10_000, |world, hosts| {
            world.cut_udp(&hosts[..1], &hosts[1..2]);
            world.run_for(60 * SECOND);
        }),
        ("no UDP at all", 10_000, |world, hosts| {
            world.cut_udp(hosts, hosts);
            world.run_for(60 * SECOND);
        }),
    ];
    for (name, loss_ppm, fault) in faults {
        for seed in 1..=3 {
            // With this time, a silent machine stays a member for longer than a check takes.
            let node = Config { late_answer: std::time::Duration::from_millis(10_500), ..Config::patient() };
            let network = Network { loss_ppm, ..Network::lan() };
            let (mut world, hosts) = serving(Setup { network, node, ..Setup::new(seed) }, 5);
            fault(&mut world, &hosts);
            world.run_for(6 * SECOND);
            assert_eq!(marks(&world), 0, "{name}, seed {seed}");
        }
    }
}
