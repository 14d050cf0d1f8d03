//! Generates the replacement of all machines for a run with random faults, and old disks that return afterwards.
//!
//! 1. Some machines get labels, and lose power.
//! 2. An operator deletes the labels.
//! 3. Each other machine is replaced by a machine with a new disk, one after the other.
//! 4. The first machines start again, with the deleted labels on their disks.
//!
//! A third of the seeds have this, and fewer of the other faults. Half of these seeds, and a sixth of the others, have
//! `forget_after`.

use rand::RngExt;
use rand::seq::SliceRandom;

use super::plan::{Disk, Fault, OperatorAction, Plan, SpecSetting, What};
use super::random_faults::{CONTACTS, FROM_US, TO_US};
use crate::world::rng::{Purpose, RngStreams};

const SECOND_US: u64 = 1_000_000;
/// The id of the first fault, above all ids of other faults and write loads.
const FIRST_ID: u64 = 1 << 35;
/// Number of other faults that stay.
const OTHER_FAULTS: std::ops::RangeInclusive<usize> = 0..=8;
/// Values of `forget_after`, in microseconds.
const FORGET_AFTER_US: std::ops::Range<u64> = 20 * SECOND_US..90 * SECOND_US;
/// Time from the deletion to the first replacement, in microseconds. It may be enough to forget a machine and to collect the
/// deletion.
const QUIET_US: std::ops::Range<u64> = 5 * SECOND_US..150 * SECOND_US;
/// Time in which all workers are replaced, in microseconds, and the same for all managers.
const REPLACEMENT_US: u64 = 150 * SECOND_US;

/// Adds all of this to a plan whose first `managers` hosts are managers.
pub(super) fn add(plan: &mut Plan, rng: RngStreams, managers: usize) {
    let mut rng = rng.named(Purpose::RandomFaults, "turnover");
    let nodes = plan.hosts.len();
    let is_replaced = managers >= 2 && nodes > managers && rng.random_range(0..3_u32) == 0;
    if rng.random_range(0..if is_replaced { 2_u32 } else { 6 }) == 0 {
        plan.forget_after_us = Some(rng.random_range(FORGET_AFTER_US));
    }
    if !is_replaced {
        return;
    }
    plan.faults.shuffle(&mut rng);
    plan.faults.truncate(rng.random_range(OTHER_FAULTS));

    let by = rng.random_range(0..managers);
    let mut replaced: Vec<_> = (0..nodes).filter(|host| *host != by).collect();
    replaced.shuffle(&mut rng);
    let away: Vec<_> = replaced.drain(..rng.random_range(1..=(nodes / 4).max(1))).collect();
    replaced.insert(rng.random_range(0..=replaced.len()), by);

    let set_us = rng.random_range(FROM_US..FROM_US + 60 * SECOND_US);
    let away_us = set_us + rng.random_range(SECOND_US..10 * SECOND_US);
    let deleted_us = away_us + rng.random_range(0..10 * SECOND_US);
    for (at_us, value) in [(set_us, Some("yes".to_owned())), (deleted_us, None)] {
        plan.operator_actions.push(OperatorAction {
            at_us,
            by: vec![by],
            subjects: away.clone(),
            reason: None,
            wait_for_acks: false,
            setting: SpecSetting::Label { key: "old".to_owned(), value },
        });
    }

    let mut faults = Vec::new();
    let mut at_us = deleted_us + rng.random_range(QUIET_US);
    let workers = replaced.iter().filter(|host| **host >= managers).count();
    for host in replaced {
        let turn_us = REPLACEMENT_US / if host < managers { managers } else { workers } as u64;
        // Nodes whose addresses all others know keep them.
        let what = What::Crash { disk: Disk::Wiped, new_address: host >= CONTACTS && rng.random() };
        faults.push((at_us, at_us + rng.random_range(0..=turn_us / 5), host, what));
        at_us += turn_us;
    }
    for host in away {
        let what = What::Crash { disk: Disk::Intact, new_address: false };
        faults.push((away_us, rng.random_range(at_us..TO_US), host, what));
    }
    plan.faults.extend((FIRST_ID..).zip(faults).map(|(id, (at_us, until_us, host, what))| Fault {
        id,
        at_us,
        until_us: Some(until_us),
        hosts: vec![host],
        flap: None,
        what,
    }));
}
