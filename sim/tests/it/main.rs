//! Tests with small simulated clusters, in one program to save link time. Larger and longer runs belong to `gossip-sim
//! sweep`, which `.ci/run` starts.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test that cannot go on fails where it stands"
)]

mod cut_off;
mod detection;
mod determinism;
mod export;
mod failures;
mod files;
mod fuzzing;
mod goodbyes;
mod hostile;
mod hunt;
mod late;
mod links;
mod lying_member;
mod machines;
mod named_services;
mod near_links;
mod overlaps;
mod real;
mod reference;
mod requests;
mod restarts;
mod retention;
mod scenarios;
mod specs;
mod spread;
mod stepped;
mod storms;
mod tables;
mod undecided;
mod what_if;

use gossip_sim::{HostId, Setup, World};
use testkit::skip;

/// A cluster of `count` nodes that know each other. Each node joins through the first one, a millisecond after the node
/// before it.
fn cluster(setup: Setup, count: usize) -> (World, Vec<HostId>) {
    let mut world = World::new(setup);
    let first = world.spawn(&[]);
    for _ in 1..count {
        world.run_for(1_000);
        world.spawn(&[first]);
    }
    world.run_until(60_000_000, World::has_converged).expect("all nodes know all nodes");
    let hosts = world.hosts().collect();
    (world, hosts)
}
