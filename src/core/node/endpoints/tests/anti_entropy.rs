//! Anti-entropy between whole nodes: what it repairs, and when it stops.

use super::{MS, World, endpoint_id, id, net};
use crate::node::endpoints::*;
use crate::node::{Node, Peer, PersistedTables};
use crate::record::Role;
use crate::record::network::Endpoint;
use crate::record::network::tests::web;
use crate::wire::endpoint_delta::{EndpointReply, EndpointRequest, IWant};
use crate::wire::rpc::{Reply, Request};

#[test]
fn digests_agree_after_some_nodes_have_reaped_a_member() {
    let mut world = World::attached(4);
    world.set(3, 1, Some(web(5)));
    world.run_for(10 * MS);
    world.stop(3);
    world.run_for(10_000 * MS);
    assert_eq!(world.holders(3, 1), 3);
    let now = world.now();
    for n in [1, 2] {
        world.node_mut(n).forget_member(now, id(3), Cause::Reaped);
        world.flush(n);
    }
    world.run_for(8_000 * MS);
    let digest = |n: usize, peer: usize| world.node(n).endpoints().digest_with(id(peer));
    for peer in [1, 2] {
        assert_eq!(digest(0, peer), digest(peer, 0));
    }
    // The node that still knows the owner still has its endpoint.
    assert_eq!(world.holders(3, 1), 1);
}

#[test]
fn digests_agree_when_a_new_node_learns_late_of_a_failure() {
    let mut world = World::attached(5);
    world.set(3, 1, Some(web(5)));
    world.run_for(10 * MS);
    world.stop(4);
    world.stop(3);
    world.run_for(55_000 * MS);
    world.disks[4] = PersistedTables::default();
    world.start(4);
    world.attach(4);
    world.run_for(2_000 * MS);
    assert_eq!(world.holders(3, 1), 4);
    // By then the other nodes no longer compare the tables of the failed node.
    world.run_for(28_000 * MS);
    let digest = |n: usize, peer: usize| world.node(n).endpoints().digest_with(id(peer));
    for peer in 0..3 {
        assert_eq!(digest(4, peer), digest(peer, 4), "{peer}");
    }
    assert_eq!(world.holders(3, 1), 4);
}

#[test]
fn reply_to_sent_deltas_states_whether_they_were_new() {
    let mut world = World::attached(2);
    world.deaf.insert(1);
    let VersionRef { scope, owner, .. } = world.set(0, 1, Some(web(5))).unwrap();
    let want = IWant { scope, owner, since: Version::NONE };
    let (deltas, _) = world.node(0).endpoints().requested_deltas(&[want]);
    let fetch = Request::Endpoints(EndpointRequest::Fetch { wants: Vec::new(), deltas }).to_bytes();
    let send = |world: &mut World| {
        let now = world.now();
        let peer = Peer { id: id(0), role: Role::Worker };
        let reply = world.node_mut(1).handle_request(now, peer, &fetch).unwrap();
        Reply::from_bytes(&reply).unwrap()
    };
    let reply =
        |was_new: bool| EndpointReply::Deltas { deltas: Vec::new(), more: false, was_new, excluded_owners: Vec::new() };
    assert_eq!(send(&mut world), Reply::Endpoints(reply(true)));
    assert_eq!(send(&mut world), Reply::Endpoints(reply(false)));
}

#[test]
fn node_that_missed_delta_and_announcements_gets_the_table_by_anti_entropy() {
    let mut world = World::attached(6);
    world.deaf.insert(2);
    world.set(3, 1, Some(web(5)));
    world.run_for(400 * MS);
    world.deaf.clear();
    world.run_for(6_000 * MS);
    assert_eq!(world.get(2, 3, 1), Some(web(5)));
}

/// Each of the nodes 1 to 5 has 200 endpoints. Node 0 was attached, has missed them, and starts.
fn starting_behind() -> World {
    let mut world = World::attached(6);
    world.stop(0);
    for n in 1..6 {
        let endpoints = (0..200).map(|key| (endpoint_id(key), Some(Endpoint::default())));
        world.write(n, Write::Set { network: net(), endpoints: endpoints.collect() });
    }
    world.run_for(3_000 * MS);
    world.start(0);
    world
}

fn endpoints_at_0(world: &World) -> usize {
    world.node(0).endpoints().endpoints(net()).count()
}

/// Runs until node 0 has its first endpoints.
fn begin_sync(world: &mut World) {
    while endpoints_at_0(world) == 0 {
        world.step();
    }
}

#[test]
fn first_sync_takes_many_steps_and_the_node_has_joined_only_after_the_last() {
    let mut world = starting_behind();
    while !world.node(0).has_synced() {
        let before = endpoints_at_0(&world);
        world.step();
        assert!(endpoints_at_0(&world) - before <= 400, "{before} to {}", endpoints_at_0(&world));
    }
    assert_eq!(endpoints_at_0(&world), 1_000);
}

#[test]
fn stopped_process_shows_no_deleted_record_from_deltas_that_it_had_begun_to_apply() {
    let mut world = starting_behind();
    begin_sync(&mut world);
    assert!(world.get(0, 5, 1).is_none());
    let stopped = world.nodes[0].take();
    world.set(5, 1, None);
    world.run_for(4_000 * MS);
    (world.nodes[0], world.wakes[0]) = (stopped, u64::MAX);
    world.flush(0);
    while endpoints_at_0(&world) < 999 {
        world.step();
        assert_eq!(world.get(0, 5, 1), None);
    }
}

#[test]
fn joining_node_that_has_the_first_deltas_of_a_reply_from_another_node_asks_for_the_rest() {
    let mut world = starting_behind();
    begin_sync(&mut world);
    let (now, peer) = (world.now(), Peer { id: id(1), role: Role::Worker });
    let want = IWant { scope: Scope::Network(net()), owner: id(1), since: Version::NONE };
    let (deltas, _) = world.node(0).endpoints().requested_deltas(&[want]);
    assert_eq!(deltas.len(), 1);
    let reply = EndpointReply::Deltas { deltas, more: true, was_new: false, excluded_owners: Vec::new() };
    let Node { core, members, endpoints, .. } = world.node_mut(0);
    endpoints.handle_reply(core, members.list(), now, peer, 2, reply);
    assert!(!world.node(0).has_synced());
}
