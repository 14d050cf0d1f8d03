//! After ten changes of one object in a minute, only their number and the last state are written. Pure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use gossipd_client::api::HistoryEntry;

pub(super) const WINDOW: Duration = Duration::from_secs(60);
const WRITTEN_MAX: u64 = 10;
/// Objects whose changes are counted, at most. Changes of further objects are all written.
const OBJECTS_MAX: usize = 4_096;

#[derive(Debug)]
struct Window {
    end: Instant,
    changes: u64,
    held: Option<Box<HistoryEntry>>,
}

#[derive(Debug, Default)]
pub(super) struct Noise(BTreeMap<String, Window>);

impl Noise {
    /// Returns the entry, if it is to be written now.
    pub(super) fn admit(&mut self, mut entry: HistoryEntry, now: Instant) -> Option<HistoryEntry> {
        if entry.kind == "gap" || self.0.len() >= OBJECTS_MAX && !self.0.contains_key(&entry.id) {
            return Some(entry);
        }
        let window = self.0.entry(entry.id.clone()).or_insert(Window { end: now + WINDOW, changes: 0, held: None });
        window.changes += 1;
        if window.changes <= WRITTEN_MAX {
            return Some(entry);
        }
        entry.count = Some(window.changes - WRITTEN_MAX);
        window.held = Some(Box::new(entry));
        None
    }

    /// The last entries of the minutes that are over.
    pub(super) fn due(&mut self, now: Instant) -> Vec<HistoryEntry> {
        let mut due = Vec::new();
        self.0.retain(|_, window| {
            due.extend(window.held.take_if(|_| window.end <= now).map(|entry| *entry));
            window.end > now
        });
        due
    }

    pub(super) fn has_due(&self, now: Instant) -> bool {
        self.0.values().any(|window| window.end <= now)
    }
}
