//! When an alert, its resolution or a reminder is due, and which changes share a message.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Settings;
use super::dedup::wait_for_turn;
use super::flapping::Flapping;
use super::record::{Record, Records};
use crate::commands::notify::absence::Absence;
use crate::commands::notify::alerts::Key;
use crate::commands::notify::post::{Peer, digest};
use crate::commands::notify::snapshot::{Snapshot, Standing};

/// A message waits for further changes that are due so soon after its first change.
const GATHER: Duration = Duration::from_secs(5);
/// The resolution of an alert waits so long for services of its nodes that are still starting.
const START: Duration = Duration::from_secs(60);

/// Whether a change is due, and waits for another one that is due soon.
pub(super) fn is_gathering(changes: &BTreeMap<Key, Duration>, now: Duration) -> bool {
    let Some(first) = changes.values().min().filter(|first| **first <= now) else { return false };
    changes.values().any(|due| now < *due && *due <= *first + GATHER)
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Schedule<'a> {
    pub records: &'a Records,
    pub flapping: &'a Flapping,
    pub settings: Settings,
}

impl Schedule<'_> {
    /// When an alert that is over has been so for long enough.
    pub(super) fn over_at(&self, key: &Key, record: &Record) -> Duration {
        record.ended + self.flapping.quiet_time(key).max(self.settings.patience)
    }

    /// The begins and ends that have not been sent, each with the time at which it is due.
    pub(super) fn changes(&self, peers: &[Peer]) -> BTreeMap<Key, Duration> {
        // A node and its services return in one message.
        let mut back_at = BTreeMap::new();
        for (_, record) in self.records.iter().filter(|(key, record)| record.is_out() && !key.kind.is_warning()) {
            let at = match record.absence {
                Some(Absence::Starting) => Duration::MAX,
                // A service of containers stays down until its task has started.
                None if record.alert.tasks.is_some() => Duration::MAX,
                Some(Absence::Over(_)) => record.ended + self.settings.patience,
                Some(Absence::Unknown) | None => continue,
            };
            for node in &record.alert.nodes {
                let latest = back_at.entry(node).or_insert(at);
                *latest = at.max(*latest);
            }
        }

        let mut changes = BTreeMap::new();
        for (key, record) in self.records {
            let due = match record.absence {
                None if record.sent.is_none() && !record.is_silenced => {
                    record.counted_from + self.settings.delay(key.kind) + wait_for_turn(&record.alert, peers, |_| true)
                }
                Some(Absence::Over(Some(_))) if record.is_out() => {
                    let own = self.over_at(key, record);
                    let others = record.alert.nodes.iter().filter_map(|node| back_at.get(node)).max();
                    let together = others.map_or(own, |at| (*at).clamp(own, own + START));
                    together + wait_for_turn(&record.alert, peers, |post| post.lists(digest(key)))
                }
                _ => continue,
            };
            changes.insert(key.clone(), due);
        }
        changes
    }

    pub(super) fn is_reminder_due(&self, now: Duration, snapshot: &Snapshot, peers: &[Peer]) -> bool {
        self.records.iter().any(|(key, record)| {
            let Some(sent) = record.sent else { return false };
            let is_mine = record.alert.is_own || snapshot.standing == Standing::Well;
            let wait = wait_for_turn(&record.alert, peers, |post| post.lists(digest(key)));
            is_mine && key.is_repeated() && !record.is_over() && sent + self.settings.repeat + wait <= now
        })
    }
}
