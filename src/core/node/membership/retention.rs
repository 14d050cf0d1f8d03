//! How long members that are down or have left stay listed.
//!
//! The retention of a member that is down runs only while this node runs in contact with others. A node that is off, alone or in a
//! minority cannot tell a machine that is gone from a partition. If it forgot the other side, it would count its own side as the majority.
//! A leave needs no such care, as the member has signed it.
//!
//! The time is counted on the monotonic clock, so a step of the wall clock ends no retention.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Members;
use crate::node::members::member::{KnownMember, Member};
use crate::node::members::member_list::MemberRef;
use crate::node::time::{Instant, Now};
use crate::node::{Config, REAP_INTERVAL};
use crate::record::{NodeId, Status};

/// Members that fail within so many milliseconds have failed at once.
const AT_ONCE_MS: u64 = 30_000;
/// If two counts are further apart, this process was stopped in between.
const STEP_MAX: Duration = REAP_INTERVAL.saturating_add(Duration::from_secs(1));

/// A listed member that is down or has left.
#[derive(Debug, Clone, Copy)]
pub(super) struct Absence {
    /// When this node first listed it so, perhaps in an earlier process. In milliseconds since the Unix epoch.
    pub(super) lost_ms: u64,
    /// Until when this node knew it to be alive. That is earlier if this node was off in between.
    pub(super) alive_ms: u64,
    /// The part of its retention that has passed.
    pub(super) counted: Duration,
    counted_until: Instant,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Retention {
    absent: BTreeMap<NodeId, Absence>,
    /// This node was in a minority at the last count.
    was_in_minority: bool,
}

impl Retention {
    pub(super) fn of(&self, id: NodeId) -> Option<Absence> {
        self.absent.get(&id).copied()
    }

    pub(super) fn remove(&mut self, id: NodeId) {
        self.absent.remove(&id);
    }
}

/// The largest loss of members at once, compared with the members that were left afterwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Loss {
    LessThanHalf,
    Half,
    MoreThanHalf,
}

/// `lost_ms`: when each member failed. Members that fail one by one are no partition, however many they are: an autoscaling group loses them so.
fn largest_loss(ready: usize, mut lost_ms: Vec<u64>) -> Loss {
    lost_ms.sort_unstable();
    let losses = lost_ms.iter().enumerate().map(|(first, at_ms)| {
        let end = lost_ms.partition_point(|other_ms| *other_ms <= at_ms.saturating_add(AT_ONCE_MS));
        let survivors = ready + lost_ms.len() - end;
        match (end - first).cmp(&survivors) {
            std::cmp::Ordering::Less => Loss::LessThanHalf,
            std::cmp::Ordering::Equal => Loss::Half,
            std::cmp::Ordering::Greater => Loss::MoreThanHalf,
        }
    });
    losses.max().unwrap_or(Loss::LessThanHalf)
}

impl Members {
    /// A listed member has changed. Its retention begins when it goes down or leaves.
    pub(super) fn note_absence(&mut self, now: Now, old: Option<&Member>, new: &Member) {
        let id = new.swim.identity.id;
        if new.status.is_up() {
            return self.retention.remove(id);
        }
        if old.is_some_and(|old| (old.status, old.swim.identity) == (new.status, new.swim.identity)) {
            return;
        }

        // The dates on the disk hold unless the member has run since. Otherwise each restart would make all old failures look like one.
        let was_up = old.is_some_and(|old| old.status.is_up());
        let generation = self.list.signed_meta(id).map(|meta| meta.head.version.generation);
        let is_unchanged = |known: &&KnownMember| !was_up && Some(known.meta.head.version.generation) == generation;
        let stored = self.remembered(id).filter(is_unchanged);
        let absence = Absence {
            lost_ms: stored.and_then(|known| known.down_since_ms).unwrap_or(new.since_ms),
            alive_ms: stored.and_then(|known| known.alive_ms).unwrap_or(new.since_ms),
            counted: Duration::ZERO,
            counted_until: now.mono,
        };
        self.retention.absent.insert(id, absence);
    }

    /// Adds the time since the last call to the retention of each member.
    pub(super) fn count_retention(&mut self, config: &Config, now: Now, is_isolated: bool) {
        let is_in_minority = self.is_in_minority(config, is_isolated);
        let was_in_minority = std::mem::replace(&mut self.retention.was_in_minority, is_in_minority);
        let had_contact = !is_in_minority && !was_in_minority;
        for (id, absence) in &mut self.retention.absent {
            let step = (now.mono - absence.counted_until).min(STEP_MAX);
            absence.counted_until = now.mono;
            if had_contact || self.list.get(*id).is_some_and(|member| member.status == Status::Left) {
                absence.counted += step;
            }
        }
    }

    /// Whether this node is alone, or has lost more than half of the members. With `forget_after`, they must have failed at once: such a
    /// group loses machines one by one, and would otherwise keep them forever.
    pub(super) fn is_in_minority(&self, config: &Config, is_isolated: bool) -> bool {
        let is_alone = self.list.active_count() == 0 && self.list.iter().any(|member| member.status == Status::Down);
        let has_lost_most = if config.forget_after.is_some() {
            self.largest_loss() == Loss::MoreThanHalf
        } else {
            let count = |wanted: &[Status]| self.list.iter().filter(|member| wanted.contains(&member.status)).count();
            count(&[Status::Down, Status::Suspect]) > 1 + count(&[Status::Ready])
        };
        is_isolated || is_alone || has_lost_most
    }

    /// Whether this node may be on the smaller side of a partition, or on one of two equal sides.
    pub(in crate::node) fn may_be_cut_off(&self, is_isolated: bool) -> bool {
        is_isolated || self.largest_loss() >= Loss::Half
    }

    fn largest_loss(&self) -> Loss {
        let ready = 1 + self.list.iter().filter(|member| member.status == Status::Ready).count();
        let lost = self.list.iter().filter(|member| matches!(member.status, Status::Down | Status::Suspect));
        let lost_ms = |member: MemberRef<'_>| {
            self.retention.of(member.swim.identity.id).map_or(member.since_ms, |absence| absence.lost_ms)
        };
        largest_loss(ready, lost.map(lost_ms).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_that_fail_together_count_against_all_that_outlive_them() {
        let rows: [(usize, &[u64], Loss); 9] = [
            (1, &[], Loss::LessThanHalf),
            (1, &[0], Loss::Half),
            (3, &[0, 1], Loss::LessThanHalf),
            (2, &[0, 1], Loss::Half),
            (2, &[0, 1, 2], Loss::MoreThanHalf),
            (3, &[0, 100, 200, 300], Loss::LessThanHalf),
            (3, &[300, 0, 301, 302], Loss::Half),
            (2, &[300, 0, 301, 302], Loss::MoreThanHalf),
            (2, &[0, 1, 100], Loss::LessThanHalf),
        ];
        for (ready, lost_s, expected) in rows {
            let lost_ms = lost_s.iter().map(|at| at * 1_000).collect();
            assert_eq!(largest_loss(ready, lost_ms), expected, "{ready} {lost_s:?}");
        }
    }
}
