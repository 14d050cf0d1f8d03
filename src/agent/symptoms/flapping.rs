//! Counts the outages of members. Pure.
//!
//! An *outage* lasts from the moment when a ready member is suspect or down until it is ready again. It counts if the member was down,
//! or suspect for [`SUSPICION_MIN`], and has announced neither a restart nor a shutdown. Outages with less than [`CALM`] between them
//! are a *series*. A member flaps from the third outage of a series until the series ends, so the finding does not flap with its member.

use std::collections::BTreeMap;
use std::time::Duration;

use gossipd_core::node::{Instant, Member};
use gossipd_core::record::{NodeId, Status};

/// The time without a change that ends a series.
pub(in crate::agent) const CALM: Duration = Duration::from_secs(300);
/// A busy machine causes shorter suspicions. They have no row in the history either.
const SUSPICION_MIN: Duration = Duration::from_secs(2);
const OUTAGES_MIN: u32 = 3;

/// What matters of a member.
#[derive(Debug, Clone, Copy)]
pub(in crate::agent) struct Seen {
    status: Status,
    has_announced_absence: bool,
}

impl Seen {
    pub(in crate::agent) fn of(member: &Member) -> Self {
        let has_announced_absence = member.meta.as_ref().is_some_and(|meta| *meta.shuts_down || meta.maintenance_s > 0);
        Self { status: member.status, has_announced_absence }
    }
}

#[derive(Debug, Clone, Copy)]
enum Outage {
    SuspectSince(Instant),
    Counted,
    Announced,
}

#[derive(Debug, Default)]
struct Record {
    present: Option<Outage>,
    /// The outages of the last series.
    count: u32,
    /// When the last of them was counted, or has ended.
    changed: Instant,
}

impl Record {
    fn count_outage(&mut self, began: Instant, now: Instant, calm: Duration) {
        let earlier = if began - self.changed < calm { self.count } else { 0 };
        self.count = earlier.saturating_add(1);
        self.changed = now;
    }
}

/// Has a record for each listed member that has been suspect or down.
#[derive(Debug)]
pub(in crate::agent) struct Flapping {
    records: BTreeMap<NodeId, Record>,
    calm: Duration,
}

impl Flapping {
    pub(super) const fn new(calm: Duration) -> Self {
        Self { records: BTreeMap::new(), calm }
    }

    pub(in crate::agent) fn member_changed(&mut self, now: Instant, id: NodeId, old: Option<Seen>, new: Option<Seen>) {
        let Some(new) = new.filter(|new| new.status != Status::Left) else {
            self.records.remove(&id);
            return;
        };
        if old.is_some_and(|old| old.status == Status::Ready) && new.status != Status::Ready {
            self.records.entry(id).or_default().present = Some(Outage::SuspectSince(now));
        }
        let Some(record) = self.records.get_mut(&id) else { return };

        match (record.present, new.status) {
            (Some(Outage::SuspectSince(_)), _) if new.has_announced_absence => record.present = Some(Outage::Announced),
            (Some(Outage::SuspectSince(began)), Status::Down) => {
                record.count_outage(began, now, self.calm);
                record.present = Some(Outage::Counted);
            }
            (Some(Outage::SuspectSince(began)), Status::Ready) if now - began >= SUSPICION_MIN => {
                record.count_outage(began, now, self.calm);
            }
            (Some(Outage::Counted), Status::Ready) => {
                // A member that was down for so long has not flapped meanwhile.
                if now - record.changed >= self.calm {
                    record.count = 1;
                }
                record.changed = now;
            }
            _ => {}
        }
        if new.status == Status::Ready {
            record.present = None;
        }
    }

    /// The members that flap, each with the number of its outages.
    pub(in crate::agent) fn members(&self, now: Instant) -> BTreeMap<NodeId, u32> {
        let flaps = |record: &Record| record.count >= OUTAGES_MIN && now - record.changed < self.calm;
        self.records.iter().filter(|(_, record)| flaps(record)).map(|(id, record)| (*id, record.count)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each change is `SECOND STATUS`, and `!` marks an announced absence. Returns the outages of the finding at the second `asked`.
    fn outages(changes: &str, asked: u64) -> Option<u32> {
        let at = |second: u64| Instant::ZERO + Duration::from_secs(second);
        let id = NodeId::from_bytes([1; 16]);
        let mut flapping = Flapping::new(CALM);
        let mut old = None;
        for change in changes.split(", ") {
            let (second, word) = change.split_once(' ').unwrap();
            let status = word.trim_end_matches('!').parse().ok();
            let new = status.map(|status| Seen { status, has_announced_absence: word.ends_with('!') });
            flapping.member_changed(at(second.parse().unwrap()), id, old, new);
            old = new;
        }
        flapping.members(at(asked)).get(&id).copied()
    }

    #[test]
    fn member_flaps_from_its_third_unannounced_outage_until_it_is_calm() {
        let twice = "0 ready, 10 suspect, 13 down, 14 ready, 20 down, 21 ready";
        for (then, asked, expected) in [
            ("22 ready", 30, None),
            ("30 suspect, 33 down", 34, Some(3)),
            ("30 suspect, 32 ready", 34, Some(3)),
            ("30 suspect, 31 ready, 32 suspect, 33 ready", 34, None),
            ("30 down, 31 down, 32 ready, 33 ready", 34, Some(3)),
            ("30 ready!, 31 suspect!, 40 down!, 50 ready", 51, None),
            ("30 suspect, 31 suspect!, 40 down!, 50 ready", 51, None),
            ("30 down, 40 ready", 339, Some(3)),
            ("30 down, 40 ready", 340, None),
            ("30 down, 40 ready, 200 suspect, 201 ready", 340, None),
            ("300 down, 301 ready, 600 down, 601 ready", 700, Some(4)),
            ("321 down, 322 ready", 323, None),
            ("30 down", 330, None),
            ("30 down, 400 ready", 401, None),
            ("30 down, 31 ready, 32 left", 33, None),
            ("30 down, 31 unlisted", 33, None),
        ] {
            assert_eq!(outages(&format!("{twice}, {then}"), asked), expected, "{then}, asked at {asked}");
        }
    }

    #[test]
    fn member_that_is_down_when_this_node_starts_has_had_no_outage() {
        assert_eq!(outages("0 down, 1 ready, 2 down, 3 ready, 4 down, 5 ready", 6), None);
    }
}
