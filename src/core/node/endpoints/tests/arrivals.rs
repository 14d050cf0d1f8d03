//! When a node says that it has the tables of a network.

use super::*;

/// Only the first nodes are attached. Each of them has one endpoint.
fn world(nodes: usize, attached: usize) -> World {
    let mut world = World::new(nodes);
    for n in 0..nodes {
        world.start(n);
    }
    world.run_for(3_000 * MS);
    for n in 0..attached {
        world.attach(n);
        world.set(n, 1, Some(large()));
        world.run_for(500 * MS);
    }
    world.events.clear();
    world
}

fn has_tables(world: &World, n: usize) -> bool {
    world.node(n).has_tables(id(n), net()).unwrap()
}

/// How many endpoints a node had reported when it first said that it has the tables.
fn endpoints_at_arrival(world: &World, observer: usize) -> Option<usize> {
    let mut endpoints = 0;
    for (.., event) in world.events.iter().filter(|(_, n, _)| *n == observer) {
        match event {
            Event::Endpoints { has_tables: (_, Some(true)), .. } => return Some(endpoints),
            Event::Endpoints { change: RecordChange::Endpoint { old: None, .. }, .. } => endpoints += 1,
            _ => {}
        }
    }
    None
}

#[test]
fn first_node_of_a_network_has_its_tables_at_once() {
    let mut world = world(3, 0);
    world.attach(2);
    assert!(has_tables(&world, 2) && !world.node(2).are_tables_coming(net()));
}

#[test]
fn later_node_has_the_tables_after_one_comparison_and_one_fetch() {
    let mut world = world(4, 3);
    let rpcs = world.node(3).stats().rpcs_started;
    world.attach(3);
    assert!(!has_tables(&world, 3) && world.node(3).are_tables_coming(net()));
    world.run_for(5 * MS);
    assert_eq!((endpoints_at_arrival(&world, 3), world.node(3).stats().rpcs_started - rpcs), (Some(3), 2));
}

#[test]
fn nodes_that_attach_together_do_not_vouch_for_each_other() {
    let mut world = world(8, 1);
    let holder = world.nodes[0].take();
    for n in 1..8 {
        world.attach(n);
    }
    world.run_for(20 * MS);
    assert!((1..8).all(|n| !has_tables(&world, n)));

    world.nodes[0] = holder;
    world.wakes[0] = u64::MAX;
    world.flush(0);
    world.run_for(5_000 * MS);
    assert!((1..8).all(|n| endpoints_at_arrival(&world, n) == Some(1)));
}

#[test]
fn dead_members_keep_no_node_from_the_tables_that_another_member_has() {
    let mut world = world(5, 4);
    for n in 1..4 {
        world.stop(n);
    }
    world.attach(4);
    world.run_for(1_000 * MS);
    assert_eq!(endpoints_at_arrival(&world, 4), Some(4));
}

#[test]
fn node_does_not_wait_for_a_suspect_and_has_the_tables_when_the_suspect_is_back() {
    let mut world = world(3, 1);
    world.command(0, Command::Shutdown);
    world.command(0, Command::Maintenance(60));
    world.run_for(100 * MS);
    world.stop(0);
    world.attach(2);
    world.run_for(1_000 * MS);
    assert!(!has_tables(&world, 2) && !world.node(2).are_tables_coming(net()));

    world.start(0);
    world.run_for(3_000 * MS);
    assert_eq!(endpoints_at_arrival(&world, 2), Some(1));
}

#[test]
fn network_whose_other_members_are_down_has_no_tables_to_wait_for() {
    let mut world = world(4, 1);
    world.stop(0);
    world.run_for(3_000 * MS);
    world.attach(2);
    assert!(has_tables(&world, 2));
}

#[test]
fn answer_for_an_earlier_attachment_does_not_count() {
    let mut world = world(2, 1);
    world.attach(1);
    world.run_for(MS + MS / 2);
    world.write(1, Write::Detach(net()));
    world.attach(1);
    world.run_for(20 * MS);
    assert_eq!(endpoints_at_arrival(&world, 1), Some(1));
}

#[test]
fn restarted_node_that_cannot_ask_the_other_member_of_a_network_joins_and_awaits_that_network() {
    let mut world = world(3, 1);
    world.attach(2);
    world.run_for(1_000 * MS);
    world.unconnectable = Some(0);
    world.events.clear();
    world.start(2);
    world.run_for(9_000 * MS);
    assert!(!world.node(2).is_complete());

    world.run_for(2_000 * MS);
    assert!(world.node(2).is_complete() && !has_tables(&world, 2));

    world.unconnectable = None;
    world.run_for(5_000 * MS);
    assert_eq!(endpoints_at_arrival(&world, 2), Some(1));
}

#[test]
fn restarted_node_has_the_tables_when_its_lists_are_complete() {
    let mut world = world(3, 3);
    world.start(2);
    assert!(!has_tables(&world, 2));
    world.run_for(1_000 * MS);
    assert_eq!(endpoints_at_arrival(&world, 2), Some(2));
}
