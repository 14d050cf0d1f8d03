//! The endpoint tables that one node reports: its event stream folded into tables, as a network agent does it.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::Version;
use gossipd::wire::endpoint_delta::{Body, Scope};

use super::lives::Lives;
use crate::run_hash::RunHash;

/// A table: the index of its owner in the member oracle, and the number of its scope (`write_workload::scope_number`).
pub(crate) type TableId = (u32, u8);
/// Identifies a record in its table.
pub(crate) type RecordKey = [u8; 16];

/// A record, as reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) hash: u64,
    /// Since when its owner is down; none: it is not marked as down.
    pub(crate) down_since_ms: Option<u64>,
}

/// The records of one table together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Table {
    hash: u64,
    records: u32,
    /// The highest version that the observer ever had.
    version: Version,
}

/// Marks that have to change together with the status of their owner.
#[derive(Debug)]
struct PendingMarks {
    owner: u32,
    records: BTreeSet<(u8, RecordKey)>,
}

/// Tables that changed within one input, and records that appeared.
pub(crate) type Changes = (BTreeSet<TableId>, Vec<(TableId, RecordKey)>);

/// All tables of one observer.
#[derive(Debug, Default)]
pub(crate) struct ObservedEndpoints {
    records: BTreeMap<(u32, u8, RecordKey), Record>,
    tables: BTreeMap<TableId, Table>,
    pending_marks: Option<PendingMarks>,
    changes: Changes,
    /// Deltas that the node had applied after the previous input.
    deltas_applied: u64,
    /// Whether deltas waited for their predecessors after the previous input.
    has_pending: bool,
    lives: Lives,
}

impl ObservedEndpoints {
    /// Replaces a record. Returns the previous one.
    pub(crate) fn put(&mut self, (owner, scope): TableId, key: RecordKey, record: Option<Record>) -> Option<Record> {
        let place = (owner, scope, key);
        let old = match record {
            Some(record) => self.records.insert(place, record),
            None => self.records.remove(&place),
        };
        let table = self.tables.entry((owner, scope)).or_default();
        if let Some(record) = record {
            table.hash = table.hash.wrapping_add(record_hash(&key, record.hash));
            table.records += 1;
        }
        if let Some(old) = old {
            table.hash = table.hash.wrapping_sub(record_hash(&key, old.hash));
            table.records -= 1;
        }
        let (tables, appeared) = &mut self.changes;
        tables.insert((owner, scope));
        if old.is_none() && record.is_some() {
            appeared.push(((owner, scope), key));
        }
        old
    }

    pub(crate) fn get(&self, (owner, scope): TableId, key: &RecordKey) -> Option<Record> {
        self.records.get(&(owner, scope, *key)).copied()
    }

    /// All records of one owner.
    pub(crate) fn of_owner(&self, owner: u32) -> impl Iterator<Item = (u8, RecordKey, Record)> {
        let all = self.records.range((owner, 0, [0; 16])..=(owner, u8::MAX, [u8::MAX; 16]));
        all.map(|((_, scope, key), record)| (*scope, *key, *record))
    }

    /// All records.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (TableId, RecordKey, Record)> {
        self.records.iter().map(|((owner, scope, key), record)| ((*owner, *scope), *key, *record))
    }

    /// The hash of a table's records, and their number.
    pub(crate) fn content(&self, table: TableId) -> (u64, u32) {
        self.tables.get(&table).map(|table| (table.hash, table.records)).unwrap_or_default()
    }

    /// The highest version of a table that the observer ever had.
    pub(crate) fn version(&self, table: TableId) -> Version {
        self.tables.get(&table).map(|table| table.version).unwrap_or_default()
    }

    /// The versions of all tables.
    pub(crate) fn versions(&self) -> impl Iterator<Item = (TableId, Version)> {
        self.tables.iter().map(|(id, table)| (*id, table.version))
    }

    /// The versions of the tables of one owner.
    pub(crate) fn versions_of(&self, owner: u32) -> impl Iterator<Item = (TableId, Version)> {
        self.tables.range((owner, 0)..=(owner, u8::MAX)).map(|(id, table)| (*id, table.version))
    }

    pub(crate) const fn lives_mut(&mut self) -> &mut Lives {
        &mut self.lives
    }

    /// The observer has this version of a table. Returns the highest that it had before.
    pub(crate) fn set_version(&mut self, table: TableId, version: Version) -> Version {
        let table = self.tables.entry(table).or_default();
        let before = table.version;
        table.version = before.max(version);
        before
    }

    /// Ends the snapshot that a node starts with: its records are no changes.
    pub(crate) fn end_snapshot(&mut self, version: impl Fn(TableId) -> Version) {
        let (tables, _) = std::mem::take(&mut self.changes);
        for table in tables {
            self.set_version(table, version(table));
        }
    }

    /// Notes whether deltas wait for their predecessors. Returns the same of the last call.
    pub(crate) const fn replace_pending(&mut self, has_pending: bool) -> bool {
        std::mem::replace(&mut self.has_pending, has_pending)
    }

    /// What changed since the last call; none: nothing, and no delta was applied.
    pub(crate) fn take_changes(&mut self, deltas_applied: u64) -> Option<Changes> {
        let is_unchanged = self.changes.0.is_empty() && self.pending_marks.is_none();
        if is_unchanged && self.deltas_applied == deltas_applied {
            return None;
        }
        self.deltas_applied = deltas_applied;
        Some(std::mem::take(&mut self.changes))
    }

    // ---- marks ---------------------------------------------------------------------------------------------------

    /// The owner went down or came back: the marks of all its records have to change next.
    pub(crate) fn expect_marks(&mut self, owner: u32) {
        let records: BTreeSet<_> = self.of_owner(owner).map(|(scope, key, _)| (scope, key)).collect();
        self.pending_marks = (!records.is_empty()).then_some(PendingMarks { owner, records });
    }

    /// A record was reported. Returns whether its mark was pending; none: no marks are pending.
    pub(crate) fn note_mark(&mut self, (owner, scope): TableId, key: RecordKey) -> Option<bool> {
        // When all marks have changed, the same message may bring further tables.
        let pending = self.pending_marks.as_mut().filter(|pending| !pending.records.is_empty())?;
        Some(pending.owner == owner && pending.records.remove(&(scope, key)))
    }

    /// Ends the expectation. Returns the table of a record whose mark did not change.
    pub(crate) fn end_pending_marks(&mut self) -> Option<TableId> {
        let PendingMarks { owner, records } = self.pending_marks.take()?;
        records.first().map(|(scope, _)| (owner, *scope))
    }
}

/// A record's part of the hash of its table.
pub(crate) fn record_hash(key: &RecordKey, hash: u64) -> u64 {
    let mut trace = RunHash::default();
    trace.bytes(key);
    trace.number(hash);
    fold(trace)
}

/// The hash of a record's fields, as far as this version knows them.
pub(crate) fn hash_of(scope: Scope, body: &Body) -> u64 {
    let known = match scope {
        Scope::Attachments => body.attachment().ok().and_then(|read| Body::of_attachment(&read).ok()),
        Scope::Network(_) => body.endpoint().ok().and_then(|read| Body::of_endpoint(&read).ok()),
    };
    let mut trace = RunHash::default();
    trace.bytes(known.as_ref().unwrap_or(body).as_bytes());
    fold(trace)
}

fn fold(hash: RunHash) -> u64 {
    let value = hash.value() ^ (hash.value() >> 64);
    u64::try_from(value & u128::from(u64::MAX)).unwrap_or_default()
}
