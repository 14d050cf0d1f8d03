//! The latest changes of a node, in the order of their revisions. Number and size are limited; the oldest changes are
//! dropped first.

use std::collections::VecDeque;

use gossipd_client::api::watch::CloseReason;
use gossipd_core::node::Mutant;

/// Changes that one call of [`History::read`] examines, at most, so that other readers can continue.
const SCAN_MAX: usize = 1_024;

/// The limits of a [`History`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The number of changes.
    pub changes: usize,
    /// The sum of [`Entry::bytes`].
    pub bytes: usize,
}

/// A change in the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry<C> {
    /// The revision of the change. It is higher than that of all earlier changes.
    pub revision: u64,
    /// The memory that it needs, in bytes.
    pub bytes: usize,
    /// The change.
    pub change: C,
}

/// The result of [`History::read`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadResult<T> {
    /// Changes, and the new cursor. There may be none, if all were filtered out.
    Changes(Vec<T>, u64),
    /// There are no changes after the cursor.
    UpToDate,
    /// Changes after the cursor, up to this revision, were dropped.
    Lagged(u64),
    /// There are no changes after the cursor, and there will be none.
    Closed(CloseReason),
}

/// The latest changes, for all readers.
#[derive(Debug, Clone)]
pub struct History<C> {
    entries: VecDeque<Entry<C>>,
    bytes: usize,
    /// The changes after this revision are stored.
    compacted_revision: u64,
    closed: Option<CloseReason>,
    limits: Limits,
    mutant: Option<Mutant>,
}

impl<C> History<C> {
    /// Makes an empty history. Its first change will be the one after `revision`.
    pub const fn new(revision: u64, limits: Limits) -> Self {
        Self { entries: VecDeque::new(), bytes: 0, compacted_revision: revision, closed: None, limits, mutant: None }
    }

    /// The history of a mutant, for tests of the simulator.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn of_mutant(self, mutant: Option<Mutant>) -> Self {
        Self { mutant, ..self }
    }

    /// Appends a change, and drops the oldest ones if a limit is exceeded. After [`History::close`], it does nothing.
    pub fn append(&mut self, entry: Entry<C>) {
        if self.closed.is_some() {
            return;
        }
        self.bytes += entry.bytes;
        self.entries.push_back(entry);
        let keeps_all = self.is_mutant(Mutant::KeepAllChanges);
        while !keeps_all && (self.entries.len() > self.limits.changes || self.bytes > self.limits.bytes) {
            let Some(oldest) = self.entries.pop_front() else { break };
            self.bytes -= oldest.bytes;
            self.compacted_revision = oldest.revision;
        }
    }

    /// Ends the history. Readers get the stored changes, then the reason. Only the first call has an effect.
    pub const fn close(&mut self, reason: CloseReason) {
        if self.closed.is_none() {
            self.closed = Some(reason);
        }
    }

    /// The lowest revision that a reader can resume from.
    pub const fn oldest(&self) -> u64 {
        if self.is_mutant(Mutant::ResumeTooOld) { 0 } else { self.compacted_revision }
    }

    /// The revision of the last change.
    pub fn latest(&self) -> u64 {
        self.entries.back().map_or(self.compacted_revision, |entry| entry.revision)
    }

    /// Whether this is the history of the mutant.
    pub(super) const fn is_mutant(&self, mutant: Mutant) -> bool {
        mutant.is_chosen(self.mutant)
    }

    /// The number of stored changes, and their size in bytes.
    pub fn size(&self) -> (usize, usize) {
        (self.entries.len(), self.bytes)
    }

    /// Reads the changes after `cursor`, up to about `bytes_max` bytes. `pick` converts each change and returns its
    /// size, or `None` to filter it out.
    pub fn read<T>(
        &self,
        cursor: u64,
        bytes_max: usize,
        mut pick: impl FnMut(&C) -> Option<(T, usize)>,
    ) -> ReadResult<T> {
        if cursor < self.compacted_revision && !self.is_mutant(Mutant::SilentLag) {
            return ReadResult::Lagged(self.compacted_revision);
        }
        let from = self.entries.partition_point(|entry| entry.revision <= cursor);
        let (mut picked, mut bytes, mut cursor) = (Vec::new(), 0, cursor);
        for entry in self.entries.range(from..).take(SCAN_MAX) {
            cursor = entry.revision;
            if let Some((one, size)) = pick(&entry.change) {
                bytes += size;
                picked.push(one);
                if bytes >= bytes_max {
                    break;
                }
            }
        }
        match self.closed {
            _ if from < self.entries.len() => ReadResult::Changes(picked, cursor),
            Some(reason) => ReadResult::Closed(reason),
            None => ReadResult::UpToDate,
        }
    }
}
