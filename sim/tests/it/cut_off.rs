//! When a node marks itself as cut off, so that its answers prefer its own endpoints.

use gossip_sim::{HostId, Setup, World};
use gossipd::record::Status;

use crate::cluster;

const SECOND: u64 = 1_000_000;

fn is_cut_off(world: &World, host: HostId) -> bool {
    world.node(host).unwrap().member(world.node_id(host)).unwrap().is_cut_off
}

fn three_nodes() -> (World, HostId, Vec<HostId>) {
    let (mut world, mut others) = cluster(Setup::new(1), 3);
    world.run_for(2 * SECOND);
    let observer = others.remove(0);
    (world, observer, others)
}

/// The time until `host` is cut off, if that happens within `most_us`.
fn cut_off_after(world: &mut World, host: HostId, most_us: u64) -> Option<u64> {
    let from_us = world.now_us();
    world.run_until(from_us + most_us, |world| is_cut_off(world, host)).map(|at_us| at_us - from_us)
}

#[test]
fn node_is_cut_off_after_ten_seconds_of_silence_and_changes_no_status() {
    let (mut world, survivor, others) = three_nodes();
    others.iter().for_each(|host| world.crash(*host));
    let after_us = cut_off_after(&mut world, survivor, 11 * SECOND).unwrap();
    assert!(after_us > 19 * SECOND / 2, "{after_us} µs");
    world.run_for(30 * SECOND);
    assert!(is_cut_off(&world, survivor));
    assert!(others.iter().all(|host| world.status(survivor, *host) == Some(Status::Ready)));

    world.restart(others[0]);
    world.run_for(2 * SECOND);
    assert!(!is_cut_off(&world, survivor));
}

#[test]
fn short_losses_of_the_link_and_a_long_freeze_cut_no_node_off() {
    let (mut world, observer, others) = three_nodes();
    for _ in 0..2 {
        let cut = world.split(&[observer], &others);
        assert_eq!(cut_off_after(&mut world, observer, 8 * SECOND), None);
        world.heal(cut);
        assert_eq!(cut_off_after(&mut world, observer, 6 * SECOND), None);
    }

    world.freeze(&[observer], 100);
    world.run_for(20 * SECOND);
    // Its link returns a moment after the machine.
    let cut = world.split(&[observer], &others);
    world.thaw(&[observer], 100);
    assert_eq!(cut_off_after(&mut world, observer, SECOND), None);
    world.heal(cut);
    assert_eq!(cut_off_after(&mut world, observer, 5 * SECOND), None);
}

#[test]
fn node_without_udp_is_not_cut_off() {
    let (mut world, observer, others) = three_nodes();
    world.cut_udp(&others, &[observer]);
    world.cut_udp(&[observer], &others);
    assert_eq!(cut_off_after(&mut world, observer, 20 * SECOND), None);
}

#[test]
fn node_that_cannot_send_stays_cut_off_when_it_hears_a_member() {
    let (mut world, observer, others) = three_nodes();
    world.cut(&[observer], &others);
    let inwards = world.cut(&others, &[observer]);
    cut_off_after(&mut world, observer, 11 * SECOND).unwrap();
    world.heal(inwards);
    let until_us = world.now_us() + 70 * SECOND;
    assert_eq!(world.run_until(until_us, |world| !is_cut_off(world, observer)), None);
}
