//! Generates pressure on machines that have not failed, for a run with random faults: frozen machines, slow or full links,
//! and full or stalled disks.

use std::num::NonZeroU64;

use rand::RngExt;
use rand::rngs::ChaCha12Rng;

use super::plan::{DiskTrouble, Fault, Link, What};
use super::random_faults::{FROM_US, TO_US};
use crate::world::rng::{Purpose, RngStreams};

const SECOND_US: u64 = 1_000_000;
/// The id of the first fault, above all ids of other faults and write loads.
const FIRST_ID: u64 = 1 << 36;
/// Number of faults.
const FAULTS: std::ops::RangeInclusive<u64> = 1..=6;
/// The longest fault.
const LONGEST_US: u64 = 60 * SECOND_US;
/// So long a freeze has a node declared down with each profile.
const FREEZE_US: u64 = 6 * SECOND_US;

/// The faults. Each of them hits one host.
pub(super) fn faults(rng: RngStreams, nodes: usize) -> Vec<Fault> {
    let mut rng = rng.named(Purpose::RandomFaults, "pressure");
    let count = rng.random_range(FAULTS);
    let mut faults: Vec<_> = (0..count).map(|n| fault(FIRST_ID + n, &mut rng, nodes)).collect();

    // A disk matters most when its node has to return.
    let of_disks = faults.iter().filter(|fault| matches!(fault.what, What::Disk { .. }));
    let freeze = |(id, disk): (u64, &Fault)| Fault {
        id,
        until_us: Some(disk.at_us + FREEZE_US),
        what: What::Freeze,
        ..disk.clone()
    };
    let freezes: Vec<_> = (FIRST_ID + count..).zip(of_disks).map(freeze).collect();
    faults.extend(freezes);
    faults
}

fn fault(id: u64, rng: &mut ChaCha12Rng, nodes: usize) -> Fault {
    let (what, longest_us) = match rng.random_range(0..6_u32) {
        // Around the time after which the profile `patient` gives up.
        0 => (What::Freeze, 5 * SECOND_US),
        1 => (What::Freeze, LONGEST_US),
        2 => (What::Disk { trouble: DiskTrouble::Full }, LONGEST_US),
        3 => (What::Disk { trouble: DiskTrouble::Stalled }, LONGEST_US),
        _ => (What::Link(link(rng)), LONGEST_US),
    };

    let at_us = rng.random_range(FROM_US..TO_US - LONGEST_US);
    let until_us = Some(at_us + rng.random_range(SECOND_US / 10..=longest_us));
    Fault { id, at_us, until_us, hosts: vec![rng.random_range(0..nodes)], flap: None, what }
}

/// From 128 kbit/s to 32 Mbit/s.
fn link(rng: &mut ChaCha12Rng) -> Link {
    Link {
        kilobits_per_s: NonZeroU64::new(128 << rng.random_range(0..=8_u32)).unwrap_or(NonZeroU64::MIN),
        queue_us: rng.random_range(SECOND_US / 20..SECOND_US),
        download: rng.random(),
    }
}
