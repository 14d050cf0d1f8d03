//! A broken link between two regions, while a third region reaches both. Scenario S2e has the requests of clients.

use gossip_sim::scenario::plan::{Disk, Network};
use gossip_sim::{HostId, Setup, World};
use gossipd::node::Config;
#[cfg(feature = "mutants")]
use gossipd::node::Mutant;
use gossipd::record::Status;

const SECOND: u64 = 1_000_000;

/// Regions with so many hosts each, which know their distances.
fn regions(seed: u64, sizes: [usize; 3]) -> (World, [Vec<HostId>; 3]) {
    regions_with(Setup::new(seed), sizes)
}

fn regions_with(setup: Setup, sizes: [usize; 3]) -> (World, [Vec<HostId>; 3]) {
    let latency_us = vec![vec![250, 40_000, 80_000], vec![40_000, 250, 110_000], vec![80_000, 110_000, 250]];
    let mut world = World::new(Setup { network: Network { latency_us, ..Network::lan() }, ..setup });
    let hosts = [0, 1, 2].map(|region| (0..sizes[region]).map(|_| world.add(region)).collect::<Vec<_>>());
    world.start_preformed(&hosts.concat());
    world.run_for(6 * SECOND);
    (world, hosts)
}

/// The hosts that the node on `observer` does not reach itself.
pub(crate) fn unreached(world: &World, observer: HostId) -> Vec<HostId> {
    world.hosts().filter(|host| world.row(observer, *host).is_some_and(|row| row.is_unreached)).collect()
}

#[test]
fn node_that_ignores_broken_links_within_its_region_marks_a_far_member() {
    let node = Config { avoid_broken_links: false, ..Config::patient() };
    let (mut world, [west, east, _]) = regions_with(Setup { node, ..Setup::new(1) }, [2, 1, 1]);
    world.split(&west[..1], &east);
    world.run_for(10 * SECOND);
    assert_eq!(unreached(&world, west[0]), east);
}

#[test]
#[ignore = "long"]
fn each_side_of_a_broken_link_marks_the_other_one_until_the_link_heals() {
    let (mut world, [west, east, south]) = regions(1, [4, 4, 2]);
    let cut = world.split(&west, &east);
    world.run_for(2 * SECOND);
    for _ in 0..2 {
        for (observers, expected) in [(&west, &east), (&east, &west), (&south, &Vec::new())] {
            observers.iter().for_each(|observer| assert_eq!(unreached(&world, *observer), *expected, "{observer}"));
        }
        world.run_for(20 * SECOND);
    }
    assert!(world.has_converged());
    assert_eq!(world.observations().counts().unreached, 32, "no mark has come twice");
    world.heal(cut);
    world.run_for(2 * SECOND);
    assert!(world.hosts().all(|observer| unreached(&world, observer).is_empty()));
    assert_eq!(world.observations().counts().false_downs, 0);
}

#[test]
#[ignore = "long"]
fn member_that_fails_behind_a_broken_link_is_down_on_both_sides_and_is_marked_again_after_its_return() {
    let (mut world, [west, east, _]) = regions(1, [4, 4, 2]);
    world.split(&west, &east);
    world.run_for(3 * SECOND);
    world.crash(east[0]);
    world.run_for(13 * SECOND / 2);
    assert!(world.running().all(|observer| world.status(observer, east[0]) == Some(Status::Down)));
    assert_eq!(unreached(&world, west[0]), east[1..]);
    world.set_contacts(east[0], &east[1..]);
    world.restart(east[0]);
    world.run_for(6 * SECOND);
    assert_eq!(unreached(&world, west[0]), east);
}

#[test]
#[ignore = "long"]
fn far_machine_that_was_replaced_during_a_cut_is_not_taken_for_a_paused_process() {
    for seed in 1..=8 {
        let (mut world, [west, east, south]) = regions(seed, [2, 2, 1]);
        let (observer, replaced) = (south[0].index(), east[0].index());
        let cut = world.split(&south, &[&west[..], &east].concat());
        world.run_for(3 * SECOND);
        world.set_contacts(east[0], &west);
        world.restart_with(east[0], Disk::Wiped, false);
        // The other members forget the former node meanwhile.
        world.run_for(30 * SECOND);
        let healed_us = world.now_us();
        world.heal(cut);
        world.run_for(15 * SECOND);
        let first_us = |status| {
            let mut changes = world.observations().changes().iter().filter(|change| change.at_us >= healed_us);
            let found = changes
                .find(|change| (change.observer, change.subject, change.new) == (observer, replaced, Some(status)));
            found.unwrap().at_us
        };
        // Two rounds of probes take up to 2.1 s here. The wait for a paused process would add two more rounds.
        let both_us = first_us(Status::Down).saturating_sub(first_us(Status::Ready));
        assert!(both_us < 5 * SECOND / 2, "seed {seed}: {both_us} µs");
    }
}

#[test]
fn paused_far_process_is_not_marked_as_its_machine_is_reached() {
    let (mut world, [_, east, _]) = regions(1, [4, 4, 2]);
    world.pause(east[0]);
    world.run_for(5 * SECOND);
    assert_eq!(world.observations().counts().unreached, 0);
}

/// For the others, its reports are the same as those of a liar.
#[test]
#[ignore = "long"]
fn one_member_of_the_third_region_that_reports_failures_causes_no_down() {
    for seed in 1..=4 {
        let (mut world, [west, east, south]) = regions(seed, [4, 4, 3]);
        world.split(&[&west[..], &south[..1]].concat(), &east);
        world.run_for(10 * SECOND);
        assert_eq!(world.observations().counts().false_downs, 0, "seed {seed}");
    }
}

/// The time from the failure of the eastern region until the first western node lists it as down, the mean of 8 seeds.
#[cfg(feature = "mutants")]
fn region_down_after_us(sizes: [usize; 3], mutate: impl Fn(&mut World, &[Vec<HostId>; 3])) -> u64 {
    let after_us = |seed| {
        let (mut world, hosts) = regions(seed, sizes);
        mutate(&mut world, &hosts);
        let ([west, east, _], start) = (hosts, world.now_us());
        east.iter().for_each(|host| world.crash(*host));
        let is_down = |world: &World| east.iter().all(|host| world.status(west[0], *host) == Some(Status::Down));
        world.run_until(start + 20 * SECOND, is_down).expect("the region is down") - start
    };
    (1..=8).map(after_us).sum::<u64>() / 8
}

#[cfg(feature = "mutants")]
#[test]
fn only_member_of_the_third_region_cannot_prevent_a_down() {
    let usual = region_down_after_us([4, 1, 1], |_, _| ());
    for liar in [Mutant::NoSuspicion, Mutant::FalsePause] {
        let delayed = region_down_after_us([4, 1, 1], |world, [.., south]| world.set_mutant(south[0], liar));
        assert!(delayed <= usual + SECOND, "{liar:?}: {delayed} µs instead of {usual}");
    }
}

#[cfg(feature = "mutants")]
#[test]
fn with_two_regions_no_node_waits_for_detours() {
    let without = |world: &mut World, [west, ..]: &[Vec<HostId>; 3]| {
        west.iter().for_each(|host| world.set_mutant(*host, Mutant::NoDetours));
    };
    let (with_us, without_us) = (region_down_after_us([4, 4, 0], |_, _| ()), region_down_after_us([4, 4, 0], without));
    assert!(with_us <= without_us + without_us / 20, "{with_us} µs instead of {without_us}");
}
