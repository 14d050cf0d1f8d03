//! Which of several endpoints gets an address. Each story runs with both orders of the node ids.

use super::*;
use crate::record::network::EndpointState::{Disabled, Enabled};
use crate::record::network::Mac;

const PAIRS: [(usize, usize); 2] = [(1, 2), (2, 1)];

fn claim(world: &mut World, n: usize) {
    world.set(n, 1, Some(web(5)));
    world.run_for(50 * MS);
}

fn set_state(world: &mut World, n: usize, state: EndpointState) {
    world.write(n, Write::SetState { network: net(), id: endpoint_id(1), state });
    world.run_for(50 * MS);
}

/// The node whose endpoint owns the address, as node 0 has told its listeners.
fn owner(world: &World) -> usize {
    let told = world.events.iter().rev().find_map(|(_, n, event)| match event {
        Event::AddressConflict { new, .. } if *n == 0 => Some(new.clone().unwrap()),
        _ => None,
    });
    let node = world.node(0);
    let listed = node.endpoints().conflicts(net(), |owner| node.owner_down_since_ms(owner).is_some());
    assert_eq!(listed, Vec::from_iter(told));
    (0..world.nodes.len()).find(|n| id(*n) == listed[0].endpoints[0].0).unwrap()
}

fn restart(world: &mut World, n: usize) {
    world.start(n);
    world.run_for(2_000 * MS);
}

#[test]
fn first_endpoint_keeps_its_address_through_later_writes_checks_and_boots() {
    for (first, later) in PAIRS {
        let mut world = World::attached(3);
        claim(&mut world, first);
        claim(&mut world, later);
        assert_eq!(owner(&world), first);

        let mut changed = Endpoint { task: Some("renamed".to_owned()), ..web(5) };
        changed.addresses.insert(0, "10.0.9.77/24".parse().unwrap());
        world.set(first, 1, Some(changed));
        world.withdrawn = Some(endpoint_id(1));
        restart(&mut world, first);
        assert_eq!(owner(&world), later, "an unhealthy endpoint is in a later class");

        world.write(first, Write::SetHealth { network: net(), id: endpoint_id(1), failure: None });
        world.run_for(50 * MS);
        assert_eq!(owner(&world), first);
    }
}

#[test]
fn same_write_again_makes_no_new_version() {
    let mut world = World::attached(2);
    claim(&mut world, 1);
    assert_eq!(world.set(1, 1, Some(web(5))), None);
}

#[test]
fn endpoint_that_took_the_address_of_a_disabled_one_keeps_it() {
    for ((first, later), is_announced_before) in PAIRS.into_iter().flat_map(|pair| [(pair, false), (pair, true)]) {
        let mut world = World::attached(3);
        claim(&mut world, first);
        if is_announced_before {
            claim(&mut world, later);
        }
        set_state(&mut world, first, Disabled);
        claim(&mut world, later);
        set_state(&mut world, first, Enabled);
        assert_eq!(owner(&world), later);
    }
}

#[test]
fn endpoint_that_took_the_address_of_a_node_that_was_down_keeps_it() {
    for (first, later) in PAIRS {
        let mut world = World::attached(4);
        claim(&mut world, first);
        world.stop(first);
        world.run_for(3_000 * MS);
        claim(&mut world, later);
        restart(&mut world, first);
        assert_eq!((world.node(0).owner_down_since_ms(id(first)), owner(&world)), (None, later));
    }
}

#[test]
fn clock_that_is_behind_does_not_favour_a_node_that_saw_the_address_in_use() {
    for (first, later) in PAIRS {
        let mut world = World::attached(3);
        claim(&mut world, first);
        let behind = Now { unix_ms: EPOCH_MS - 3_600_000, ..world.now() };
        let write = Write::Set { network: net(), endpoints: vec![(endpoint_id(1), Some(web(5)))] };
        world.node_mut(later).handle_write(behind, write).unwrap();
        world.flush(later);
        world.run_for(50 * MS);
        assert_eq!(owner(&world), first);
    }
}

#[test]
fn endpoint_that_is_removed_and_written_again_loses_its_place_also_within_one_delta() {
    let mut world = World::attached(3);
    claim(&mut world, 1);
    claim(&mut world, 2);
    world.deaf.insert(0);
    world.set(1, 1, None);
    claim(&mut world, 1);
    world.deaf.clear();
    world.run_for(3_000 * MS);
    assert_eq!(owner(&world), 2);
}

#[test]
fn conflict_is_lasting_after_10_s_in_which_two_endpoints_are_in_use() {
    let mut world = World::attached(3);
    let lasting_after = |world: &World, seconds| {
        let later = Now { mono: world.now().mono + Duration::from_secs(seconds), ..world.now() };
        world.node(0).lasting_conflicts(later).len()
    };
    claim(&mut world, 1);
    claim(&mut world, 2);
    assert_eq!([9, 10].map(|seconds| lasting_after(&world, seconds)), [0, 1]);

    set_state(&mut world, 2, Disabled);
    world.run_for(2_000 * MS);
    assert_eq!(lasting_after(&world, 60), 0);
    set_state(&mut world, 2, Enabled);
    assert_eq!([9, 10].map(|seconds| lasting_after(&world, seconds)), [0, 1]);

    world.stop(1);
    world.run_for(3_000 * MS);
    assert_eq!(lasting_after(&world, 60), 0);
}

#[test]
fn endpoints_of_one_node_are_a_lasting_conflict_only_if_their_macs_differ() {
    let [a, b] = [1, 2].map(|last| Some(Mac([2, 0x42, 0, 0, 0, last])));
    for (endpoints, lasting) in [
        (vec![(1, None), (1, None)], 0),
        (vec![(1, a), (1, a)], 0),
        (vec![(1, None), (1, a), (1, None)], 0),
        (vec![(1, a), (1, b)], 1),
        (vec![(1, None), (1, a), (1, b)], 1),
        (vec![(1, a), (1, a), (2, a)], 1),
    ] {
        let mut world = World::attached(3);
        for (number, (n, mac)) in (1..).zip(&endpoints) {
            world.set(*n, number, Some(Endpoint { mac: *mac, ..web(5) }));
            world.run_for(50 * MS);
        }
        let later = Now { mono: world.now().mono + Duration::from_secs(10), ..world.now() };
        assert_eq!(world.node(0).lasting_conflicts(later).len(), lasting, "{endpoints:?}");
        assert_eq!(owner(&world), 1, "the stream has the conflict in each case");
    }
}
