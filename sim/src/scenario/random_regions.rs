//! Generates regions of unequal size for a run with random faults, and cuts of the links between pairs of them.
//!
//! Half of the seeds have regions. The others stay in one data centre, and have the same faults as without this module.

use rand::RngExt;
use rand::rngs::ChaCha12Rng;
use rand::seq::SliceRandom;

use super::plan::{Disk, Effect, Fault, Path, Plan, What};
use super::random_faults::{FROM_US, TO_US};
use super::regions::WITHIN_US;
use crate::world::rng::{Purpose, RngStreams};

const SECOND_US: u64 = 1_000_000;
/// The id of the first fault, above all ids of other faults and write loads.
const FIRST_ID: u64 = 1 << 34;
/// Number of cuts.
const CUTS: std::ops::RangeInclusive<u64> = 4..=12;
/// Number of announced restarts.
const RESTARTS: std::ops::RangeInclusive<u64> = 0..=3;
/// One-way delay between two regions, in microseconds.
const BETWEEN_US: std::ops::Range<u64> = 10_000..125_000;

/// Spreads the hosts of a plan over three or four regions, and adds the faults.
pub(super) fn add(plan: &mut Plan, rng: RngStreams) {
    let mut rng = rng.named(Purpose::RandomFaults, "regions");
    let nodes = plan.hosts.len();
    if nodes < 5 || rng.random_range(0..2_u32) == 0 {
        return;
    }
    let count = if nodes < 12 { 3 } else { rng.random_range(3..=4) };
    // Each region has a host. The first one has three, which are a quorum by themselves. The last one stays small.
    let mut of: Vec<usize> = (0..count).chain([0, 0]).collect();
    while of.len() < nodes {
        of.push(rng.random_range(0..count).min(rng.random_range(0..count)));
    }
    of.shuffle(&mut rng);
    plan.hosts.iter_mut().zip(&of).for_each(|(host, region)| host.region = *region);
    let delays_us: Vec<_> = (0..count * count).map(|_| rng.random_range(BETWEEN_US)).collect();
    let delay_us = |from: usize, to: usize| {
        let between = delays_us.get(from.min(to) * count + from.max(to)).copied();
        between.filter(|_| from != to).unwrap_or(WITHIN_US)
    };
    plan.network.latency_us = (0..count).map(|from| (0..count).map(|to| delay_us(from, to)).collect()).collect();
    let (cuts, restarts) = (rng.random_range(CUTS), rng.random_range(RESTARTS));
    plan.faults.extend((0..cuts).map(|n| cut(FIRST_ID + n, &mut rng, &of, count)));
    plan.faults.extend((cuts..cuts + restarts).map(|n| restart(FIRST_ID + n, &mut rng, nodes)));
}

/// The link between two regions fails, mostly in both directions. No host has a fault.
fn cut(id: u64, rng: &mut ChaCha12Rng, of: &[usize], count: usize) -> Fault {
    let one = rng.random_range(0..count);
    let other = (one + rng.random_range(1..count)) % count;
    let hosts = |region| (0..).zip(of).filter(|(_, of)| **of == region).map(|(host, _)| host).collect();
    let path = Path { from: hosts(one), to: hosts(other), both: rng.random_range(0..4_u32) > 0, ..Path::default() };
    timed(id, rng, 30, Vec::new(), What::Net { path, effect: Effect::Cut })
}

/// A daemon announces a restart. It may come back after its window.
fn restart(id: u64, rng: &mut ChaCha12Rng, nodes: usize) -> Fault {
    let hosts = vec![rng.random_range(0..nodes)];
    timed(id, rng, 15, hosts, What::Kill { disk: Disk::Intact, new_address: false, announce_s: Some(10) })
}

fn timed(id: u64, rng: &mut ChaCha12Rng, longest_s: u64, hosts: Vec<usize>, what: What) -> Fault {
    let at_us = rng.random_range(FROM_US..TO_US - longest_s * SECOND_US);
    let until_us = Some(at_us + rng.random_range(SECOND_US..=longest_s * SECOND_US));
    Fault { id, at_us, until_us, hosts, flap: None, what }
}
