//! The true content of all endpoint tables: what each owner wrote, by version, and how soon other nodes had it.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::Version;
use gossipd::wire::endpoint_delta::{Delta, Scope};

use super::observed_endpoints::{RecordKey, TableId, hash_of, record_hash};
use crate::scenario::write_workload::{ATTACHMENTS, scope_number};
use crate::world::host::HostId;

/// One table of an owner.
#[derive(Debug, Default)]
struct Table {
    records: BTreeMap<RecordKey, u64>,
    /// The hash of all records, and their number.
    content: (u64, u32),
    /// The highest version written.
    version: Version,
    /// The content at each version.
    contents: BTreeMap<Version, (u64, u32)>,
    /// The history of each record: versions and hashes; none: deleted.
    history: BTreeMap<RecordKey, Vec<(Version, Option<u64>)>>,
    /// The highest version that any node has or had.
    seen: Version,
    /// When a running node had a version last, in virtual microseconds.
    left_us: BTreeMap<Version, u64>,
}

impl Table {
    fn put(&mut self, key: RecordKey, hash: Option<u64>, version: Version) {
        let old = match hash {
            Some(hash) => self.records.insert(key, hash),
            None => self.records.remove(&key),
        };
        let (sum, count) = &mut self.content;
        *sum = sum.wrapping_add(hash.map_or(0, |hash| record_hash(&key, hash)));
        *sum = sum.wrapping_sub(old.map_or(0, |old| record_hash(&key, old)));
        *count = *count + u32::from(hash.is_some()) - u32::from(old.is_some());
        if old != hash {
            self.history.entry(key).or_default().push((version, hash));
        }
    }
}

/// The life of a deleted record: from the version that wrote it to the version that deleted it.
pub(in crate::world) type Lifetime = std::ops::Range<Version>;

/// A write that has not reached all nodes yet.
#[derive(Debug)]
struct PendingWrite {
    version: Version,
    at_us: u64,
    waiting: BTreeSet<HostId>,
}

/// The tables of a generation that lost its disk. Other nodes have to delete them, or to mark them as down.
#[derive(Debug)]
pub(in crate::world) struct LostTables {
    pub(in crate::world) owner: u32,
    /// The first generation after the loss.
    pub(in crate::world) generation: u64,
    /// The owner does not return, so marked records are sufficient.
    pub(in crate::world) stays_down: bool,
    pub(in crate::world) at_us: u64,
    /// Nodes that still show them.
    pub(in crate::world) shown_by: BTreeSet<HostId>,
}

/// All endpoint tables.
#[derive(Debug, Default)]
pub struct EndpointOracle {
    /// The run follows and checks no table.
    pub(in crate::world) is_off: bool,
    tables: BTreeMap<TableId, Table>,
    /// Owners whose versions do not tell the content, as when several nodes use one id: their tables are not checked.
    ambiguous: BTreeSet<u32>,
    pending: BTreeMap<TableId, Vec<PendingWrite>>,
    lost: Vec<LostTables>,
    /// The generation of each owner's last start.
    starts: BTreeMap<u32, u64>,
    /// The owners and generations of the starts after a boot.
    boots: BTreeSet<(u32, u64)>,
    /// Counts all changes that affect agreement.
    changes: u64,
    /// Whether all nodes agreed, and after which change that was found.
    agreement: Option<(u64, bool)>,
    writes: u64,
    refused: u64,
    spread_us: Vec<u32>,
    spread_all_us: Vec<u32>,
    lost_us: Vec<u64>,
}

impl EndpointOracle {
    // ---- figures -------------------------------------------------------------------------------------------------

    /// Deltas that owners wrote.
    pub const fn writes(&self) -> u64 {
        self.writes
    }

    /// Writes that the owner's node refused.
    pub const fn refused(&self) -> u64 {
        self.refused
    }

    /// Pairs of a write and a node that should have it and has not.
    pub fn missed(&self) -> usize {
        self.pending.values().flatten().map(|write| write.waiting.len()).sum()
    }

    /// Times from a write until another node had it, in microseconds.
    pub(crate) fn spread_us(&self) -> &[u32] {
        &self.spread_us
    }

    /// Times from a write until all nodes had it, in microseconds.
    pub(crate) fn spread_all_us(&self) -> &[u32] {
        &self.spread_all_us
    }

    /// Lost tables that some node still shows.
    pub fn lost_shown(&self) -> usize {
        self.lost.len()
    }

    /// Times from the loss of tables until no node showed them, in microseconds.
    pub(crate) fn lost_us(&self) -> &[u64] {
        &self.lost_us
    }

    // ---- content -------------------------------------------------------------------------------------------------

    /// Whether there is no table to check.
    pub(in crate::world) fn is_empty(&self) -> bool {
        self.is_off || self.tables.is_empty()
    }

    pub(in crate::world) fn tables(&self) -> impl Iterator<Item = TableId> {
        self.tables.keys().copied()
    }

    /// The hash of a table's records, and their number.
    pub(in crate::world) fn content(&self, table: TableId) -> (u64, u32) {
        self.tables.get(&table).map(|table| table.content).unwrap_or_default()
    }

    /// The same at a version; none: that version was never in force.
    pub(in crate::world) fn content_at(&self, table: TableId, version: Version) -> Option<(u64, u32)> {
        self.tables.get(&table)?.contents.get(&version).copied()
    }

    pub(in crate::world) fn version(&self, table: TableId) -> Version {
        self.tables.get(&table).map(|table| table.version).unwrap_or_default()
    }

    /// The networks that an owner is attached to, by number.
    pub(in crate::world) fn networks(&self, owner: u32) -> impl Iterator<Item = u8> {
        let table = self.tables.get(&(owner, ATTACHMENTS));
        table.into_iter().flat_map(|table| table.records.keys()).filter_map(|key| key.first().copied())
    }

    pub(in crate::world) fn is_attached(&self, owner: u32, network: u8) -> bool {
        network == ATTACHMENTS || self.networks(owner).any(|number| number == network)
    }

    /// Whether the record ever had this content.
    pub(in crate::world) fn was_written(&self, table: TableId, key: &RecordKey, hash: u64) -> bool {
        let history = self.tables.get(&table).and_then(|table| table.history.get(key));
        history.is_some_and(|all| all.iter().any(|(_, written)| *written == Some(hash)))
    }

    /// The last version at which the record got this content.
    pub(in crate::world) fn last_written(&self, table: TableId, key: &RecordKey, hash: u64) -> Option<Version> {
        let history = self.tables.get(&table)?.history.get(key)?;
        history.iter().rfind(|(_, written)| *written == Some(hash)).map(|(version, _)| *version)
    }

    /// The lifetime of a record at version `held`, if it was deleted later and any node has seen that.
    pub(in crate::world) fn deleted(&self, table: TableId, key: &RecordKey, held: Version) -> Option<Lifetime> {
        let table = self.tables.get(&table)?;
        let history = table.history.get(key)?;
        // In order of time: an owner that has lost its tables and its generation may begin with lower versions.
        let mut history = history.iter().skip(history.iter().rposition(|(version, _)| *version <= held)?);
        let (from, _) = history.next()?;
        let (until, _) = history.find(|(version, hash)| *version > held && hash.is_none())?;
        (*until <= table.seen).then_some(*from..*until)
    }

    /// Whether a node had one of these versions of a table at or after `since_us`, and has a later one or none.
    pub(in crate::world) fn was_held_since(&self, table: TableId, versions: Lifetime, since_us: u64) -> bool {
        let table = self.tables.get(&table);
        table.is_some_and(|table| table.left_us.range(versions).any(|(_, left_us)| *left_us >= since_us))
    }

    pub(in crate::world) fn is_ambiguous(&self, owner: u32) -> bool {
        self.ambiguous.contains(&owner)
    }

    pub(in crate::world) fn has_ambiguous(&self) -> bool {
        !self.ambiguous.is_empty()
    }

    pub(in crate::world) fn set_ambiguous(&mut self, owner: u32) {
        self.ambiguous.insert(owner);
    }

    // ---- starts --------------------------------------------------------------------------------------------------

    pub(in crate::world) fn note_start(&mut self, owner: u32, generation: u64, has_booted: bool) {
        self.starts.insert(owner, generation);
        if has_booted {
            self.boots.insert((owner, generation));
        }
    }

    pub(in crate::world) fn last_start(&self, owner: u32) -> Option<u64> {
        self.starts.get(&owner).copied()
    }

    /// The generation of the owner's last start after a boot, up to the start with the generation `started`.
    pub(in crate::world) fn last_boot(&self, owner: u32, started: u64) -> Option<u64> {
        self.boots.range((owner, 0)..=(owner, started)).next_back().map(|(_, generation)| *generation)
    }

    // ---- agreement -----------------------------------------------------------------------------------------------

    /// Something changed that affects agreement.
    pub(in crate::world) const fn note_change(&mut self) {
        self.changes += 1;
    }

    /// Whether all nodes agree, if that was determined after the latest change.
    pub(in crate::world) fn known_agreement(&self) -> Option<bool> {
        self.agreement.filter(|(change, _)| *change == self.changes).map(|(_, agreed)| agreed)
    }

    pub(in crate::world) const fn set_agreement(&mut self, agreed: bool) {
        self.agreement = Some((self.changes, agreed));
    }

    // ---- writes --------------------------------------------------------------------------------------------------

    pub(in crate::world) const fn count_write(&mut self) {
        self.writes += 1;
    }

    pub(in crate::world) const fn count_refused(&mut self) {
        self.refused += 1;
    }

    /// The owner has put a delta in force. Returns whether it follows what was there.
    pub(in crate::world) fn apply(&mut self, owner: u32, delta: &Delta) -> bool {
        let id = (owner, scope_number(delta.scope));
        let table = self.tables.entry(id).or_default();
        let (version, before) = (delta.version(), table.version);
        let is_next =
            delta.since == before || delta.is_snapshot() || table.records.is_empty() && delta.since == Version::NONE;
        if delta.is_snapshot() {
            let gone: Vec<_> = table.records.keys().copied().collect();
            gone.into_iter().for_each(|key| table.put(key, None, version));
        }
        let mut detached = Vec::new();
        for change in &delta.changes {
            let key = *change.key.as_bytes();
            table.put(key, change.body.as_ref().map(|body| hash_of(delta.scope, body)), version);
            if id.1 == ATTACHMENTS && change.body.is_none() {
                detached.extend(key.first().copied());
            }
        }
        table.version = before.max(version);
        table.contents.insert(version, table.content);
        for network in detached {
            self.clear((owner, network));
        }
        self.changes += 1;
        // Numbers may be left out, also the first of a generation: a pending write may have them.
        version > before && is_next
    }

    /// The owner has started with this snapshot. Only the records that differ count as written.
    pub(in crate::world) fn start_with(&mut self, owner: u32, snapshot: &Delta) {
        let table = self.tables.entry((owner, scope_number(snapshot.scope))).or_default();
        let version = snapshot.version();
        let mut records: BTreeMap<_, _> = table.records.keys().map(|key| (*key, None)).collect();
        for change in &snapshot.changes {
            records.insert(*change.key.as_bytes(), change.body.as_ref().map(|body| hash_of(snapshot.scope, body)));
        }
        // The last process may have stored a detach, and ended before that was in force.
        let detached = records.iter().filter(|(_, hash)| snapshot.scope == Scope::Attachments && hash.is_none());
        let detached: Vec<_> = detached.filter_map(|(key, _)| key.first().copied()).collect();
        for (key, hash) in records {
            table.put(key, hash, version);
        }
        table.version = table.version.max(version);
        table.contents.insert(version, table.content);
        for network in detached {
            self.clear((owner, network));
        }
        self.changes += 1;
    }

    /// A table is gone from its owner's disk.
    fn clear(&mut self, table: TableId) {
        if let Some(table) = self.tables.get_mut(&table) {
            table.records.clear();
            table.content = (0, 0);
            let gone = Version { seq: table.version.seq.saturating_add(1), ..table.version };
            for all in table.history.values_mut().filter(|all| all.last().is_some_and(|(_, hash)| hash.is_some())) {
                all.push((gone, None));
            }
        }
    }

    // ---- spread --------------------------------------------------------------------------------------------------

    /// These nodes should receive a write.
    pub(in crate::world) fn expect(&mut self, table: TableId, version: Version, at_us: u64, waiting: BTreeSet<HostId>) {
        if !waiting.is_empty() {
            self.pending.entry(table).or_default().push(PendingWrite { version, at_us, waiting });
        }
    }

    /// The tables with writes that `host` should receive.
    pub(in crate::world) fn pending_for(&self, host: HostId) -> impl Iterator<Item = TableId> {
        let waits = move |writes: &[PendingWrite]| writes.iter().any(|write| write.waiting.contains(&host));
        self.pending.iter().filter(move |(_, writes)| waits(writes)).map(|(table, _)| *table)
    }

    /// `observer` went from version `before` of a table to `held`. Returns the true content at that version; none: it
    /// was never written.
    pub(in crate::world) fn observe(
        &mut self,
        id: TableId,
        observer: HostId,
        (before, held): (Version, Version),
        now_us: u64,
    ) -> Option<(u64, u32)> {
        let table = self.tables.entry(id).or_default();
        let content = if held == Version::NONE { Some((0, 0)) } else { table.contents.get(&held).copied() };
        table.seen = table.seen.max(held);
        if held != before {
            // Also if the node has no version any more, as the owner was removed: an answer with the old one may be on its way.
            table.left_us.insert(before, now_us);
        }
        if held > before {
            self.changes += 1;
        }
        self.note_arrival(id, observer, held, now_us);
        content
    }

    fn note_arrival(&mut self, table: TableId, observer: HostId, version: Version, now_us: u64) {
        let Some(writes) = self.pending.get_mut(&table) else { return };
        for write in writes.iter_mut().filter(|write| write.version <= version) {
            if write.waiting.remove(&observer) {
                let us = u32::try_from(now_us - write.at_us).unwrap_or(u32::MAX);
                self.spread_us.push(us);
                if write.waiting.is_empty() {
                    self.spread_all_us.push(us);
                }
            }
        }
        writes.retain(|write| !write.waiting.is_empty());
        if writes.is_empty() {
            self.pending.remove(&table);
        }
    }

    /// `host` does not have to receive writes any more, in all tables or in those of one network.
    pub(in crate::world) fn excuse(&mut self, host: HostId, network: Option<u8>) {
        let is_meant = |table: &TableId| network.is_none_or(|network| network == table.1);
        for (_, writes) in self.pending.iter_mut().filter(|(table, _)| is_meant(table)) {
            writes.retain_mut(|write| {
                write.waiting.remove(&host);
                !write.waiting.is_empty()
            });
        }
        self.pending.retain(|_, writes| !writes.is_empty());
        self.changes += 1;
    }

    /// The node on `host` has stopped; it had these versions.
    pub(in crate::world) fn stop(&mut self, host: HostId, versions: &[(TableId, Version)], now_us: u64) {
        for (table, version) in versions {
            if let Some(table) = self.tables.get_mut(table) {
                table.left_us.insert(*version, now_us);
            }
        }
        self.excuse(host, None);
        self.lost.iter_mut().for_each(|lost| {
            lost.shown_by.remove(&host);
        });
        self.end_lost(now_us);
    }

    // ---- lost tables ---------------------------------------------------------------------------------------------

    /// All tables of an owner are gone from its disk.
    fn clear_tables_of(&mut self, owner: u32) {
        let tables: Vec<_> = self.tables.range((owner, 0)..=(owner, u8::MAX)).map(|(table, _)| *table).collect();
        tables.into_iter().for_each(|table| self.clear(table));
        self.changes += 1;
    }

    /// The same, and its next start brings the tables of a backup, which may be tables that were lost.
    pub(in crate::world) fn await_backup(&mut self, owner: u32) {
        self.clear_tables_of(owner);
        self.lost.retain(|lost| lost.owner != owner);
    }

    /// The same, and no backup brings them back.
    pub(in crate::world) fn lose(&mut self, lost: LostTables) {
        self.clear_tables_of(lost.owner);
        let now_us = lost.at_us;
        self.lost.push(lost);
        self.end_lost(now_us);
    }

    /// The owners whose lost tables `observer` still shows.
    pub(in crate::world) fn lost_owners_at(&self, observer: HostId) -> impl Iterator<Item = u32> {
        self.lost.iter().filter(move |lost| lost.shown_by.contains(&observer)).map(|lost| lost.owner)
    }

    /// Notes which lost tables of an owner `observer` no longer shows.
    pub(in crate::world) fn update_lost(
        &mut self,
        observer: HostId,
        owner: u32,
        shows: impl Fn(&LostTables) -> bool,
        now_us: u64,
    ) {
        for lost in self.lost.iter_mut().filter(|lost| lost.owner == owner) {
            if !shows(lost) {
                lost.shown_by.remove(&observer);
            }
        }
        self.end_lost(now_us);
    }

    fn end_lost(&mut self, now_us: u64) {
        let over = self.lost.iter().filter(|lost| lost.shown_by.is_empty());
        self.lost_us.extend(over.map(|lost| now_us - lost.at_us));
        self.lost.retain(|lost| !lost.shown_by.is_empty());
    }

    /// The lost tables that one of these hosts still shows.
    pub(in crate::world) fn lost_shown_by(&self, hosts: &[HostId]) -> impl Iterator<Item = &LostTables> {
        self.lost.iter().filter(|lost| lost.shown_by.iter().any(|host| hosts.contains(host)))
    }
}
