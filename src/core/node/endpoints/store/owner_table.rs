//! The versioned table of one owner in one scope: its records, its version, and the delta from any earlier version.
//!
//! # Versions
//! The owner numbers its writes with (generation, seq). `seq` starts at 1 in each generation, and skips the versions of writes that were overtaken (`draft`). After a
//! restart the owner continues the table that it finds on its disk: the first write of the new generation is
//! (generation, 1). The *version history* holds the last stored version of each generation. Its last item is the
//! version of the table.
//!
//! # Merging
//! The later version wins. An honest owner signs one content for each version; of two contents, the one with the greater
//! hash wins. [`OwnerTable::fit`] decides how a delta applies:
//! * a delta that starts at the present version or before it leads to its own version;
//! * a snapshot applies to every earlier version;
//! * any other delta has to wait for its predecessor.
//!
//! If an owner restarts with an older copy of its disk, its new history leaves out versions that other nodes have.
//! These nodes need a snapshot.
//!
//! # Deletions
//! Tombstones are needed for deltas only. A table keeps as many as it has records, but at least [`TOMBSTONES_MIN`]. A
//! node with a version older than the dropped tombstones gets a snapshot, which replaces its copy. So no deleted record
//! comes back, however old that node's version is.
//!
//! # Content hash
//! The owner signs the hash of all records at each version ([`TableProof`]). A node computes the hash that a delta leads to
//! before it applies the delta. It is a Merkle tree of fixed depth: the table's hash covers the hashes of its buckets, and a
//! bucket's hash those of its records. The first bits of a record's key select its bucket. So a delta with one record
//! needs the hashes of one bucket and of [`BUCKETS`], not those of all records.
//!
//! `endpoint_store` decides who may write, and `quotas` limits the records.

use std::collections::BTreeMap;

use ring::digest::{Context, SHA256};

use crate::record::{NodeId, Version};
use crate::wire::endpoint_delta::{
    Body, Change, Delta, GENERATIONS_MAX, Key, Scope, TableProof, TableVersion, VersionRef,
};
use crate::wire::evidence::Signature;

/// Tombstones that even a nearly empty table keeps. A delta with more deletions would be larger than a snapshot.
const TOMBSTONES_MIN: usize = 64;

/// Buckets of the content hash. This many keep the work for one change small in tables of any size, up to 16,384 records.
const BUCKETS: usize = 128;
/// The bits of a key's first byte that do not select its bucket.
const BUCKET_SHIFT: u32 = u8::BITS - BUCKETS.ilog2();

/// Names one table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::node) struct TableId {
    pub(in crate::node) scope: Scope,
    pub(in crate::node) owner: NodeId,
}

impl TableId {
    /// The table that a delta changes.
    pub(in crate::node) const fn of(delta: &Delta) -> Self {
        Self { scope: delta.scope, owner: delta.owner }
    }

    /// One version of the table.
    pub(in crate::node) const fn at(self, version: Version) -> VersionRef {
        VersionRef { scope: self.scope, owner: self.owner, version }
    }
}

impl From<VersionRef> for TableId {
    fn from(version: VersionRef) -> Self {
        Self { scope: version.scope, owner: version.owner }
    }
}

/// Number and size of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Usage {
    /// Number of records.
    pub records: usize,
    /// Bytes of their bodies.
    pub bytes: usize,
}

impl Usage {
    fn of(body: &Body) -> Self {
        Self { records: 1, bytes: body.as_bytes().len() }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self { records: self.records + other.records, bytes: self.bytes + other.bytes }
    }

    pub(super) fn minus(self, other: Self) -> Self {
        Self { records: self.records.saturating_sub(other.records), bytes: self.bytes.saturating_sub(other.bytes) }
    }
}

/// The old and the new value of a record that changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BodyChange {
    pub(super) key: Key,
    pub(super) old: Option<Body>,
    pub(super) new: Option<Body>,
}

/// How a delta applies to a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fit {
    /// It leads to the present version or to an earlier one.
    Old,
    /// It starts at the present version or before it, and leads to a later one.
    Extends,
    /// It is a snapshot of a later version, or of the present version with a greater content hash.
    Replaces,
    /// Its predecessor is missing, or the owner's history leaves out the present version.
    OutOfOrder,
}

/// A record or a tombstone.
#[derive(Debug)]
struct Entry {
    key: Key,
    /// The version at which it was written. After a snapshot: the version of the snapshot.
    version: Version,
    /// None: a tombstone.
    body: Option<Body>,
    /// The hash of key and body.
    hash: [u8; 32],
}

/// One owner's table in one scope. A node holds two small tables or more of each member, so the lists are vectors without spare room.
#[derive(Debug, Default)]
pub(super) struct OwnerTable {
    /// The last version of each generation, oldest first.
    history: Vec<Version>,
    /// Tombstones up to this version may have been dropped.
    gc_version: Version,
    /// Sorted by key.
    entries: Vec<Entry>,
    /// The hashes of the buckets that are not empty, sorted by bucket.
    buckets: Vec<(u8, [u8; 32])>,
    usage: Usage,
    /// The owner's signature for the present content.
    proof: TableProof,
    /// What this table adds to the digest of its scope; 0: it is not compared.
    pub(super) digest_share: u128,
    /// The last version that exceeded a quota. It is not requested again.
    pub(super) refused_version: Version,
}

impl OwnerTable {
    // ---- getters ---------------------------------------------------------------------------------------------

    pub(super) fn version(&self) -> Version {
        self.history.last().copied().unwrap_or_default()
    }

    /// The last version of each generation, oldest first.
    pub(super) fn history(&self) -> &[Version] {
        &self.history
    }

    pub(super) const fn usage(&self) -> Usage {
        self.usage
    }

    /// The first bytes of the content hash, for comparisons.
    pub(super) fn hash(&self) -> u64 {
        self.proof.content_hash.first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
    }

    pub(super) fn get(&self, key: Key) -> Option<&Body> {
        self.entries.get(position(&self.entries, key)?)?.body.as_ref()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Key, &Body)> {
        self.entries.iter().filter_map(|entry| Some((entry.key, entry.body.as_ref()?)))
    }

    pub(super) fn table_version(&self, owner: NodeId) -> TableVersion {
        TableVersion { owner, version: self.version(), hash: self.hash() }
    }

    /// Whether the version is part of this table's history.
    pub(super) fn includes(&self, version: Version) -> bool {
        is_in(&self.history, version)
    }

    /// A hash of scope, owner, version and content.
    pub(super) fn digest(&self, TableId { scope, owner }: TableId) -> u128 {
        let Version { generation, seq } = self.version();
        let network = match &scope {
            Scope::Attachments => [0; 16],
            Scope::Network(network) => *network.as_bytes(),
        };
        let numbers = [generation, seq].map(u64::to_be_bytes);
        let hash = sha256([&network[..], owner.as_bytes(), numbers.as_flattened(), &self.proof.content_hash]);
        hash.first_chunk().map_or(0, |first| u128::from_be_bytes(*first))
    }

    /// The delta from `since` to the present version, or a snapshot if there is no such delta. None: `since` is not
    /// older.
    pub(super) fn delta(&self, TableId { scope, owner }: TableId, since: Version) -> Option<Delta> {
        if since >= self.version() {
            return None;
        }
        if since < self.gc_version || !self.includes(since) {
            return Some(Delta {
                owner,
                scope,
                since: Version::NONE,
                history: self.history.clone(),
                proof: self.proof,
                changes: self.all(),
            });
        }
        let history = self.history.iter().copied().filter(|last| last.generation >= since.generation).collect();
        let changed = self.entries.iter().filter(|entry| entry.version > since);
        let changes = changed.map(|entry| Change { key: entry.key, body: entry.body.clone() }).collect();
        Some(Delta { owner, scope, since, history, proof: self.proof, changes })
    }

    /// All records, for a snapshot.
    fn all(&self) -> Vec<Change> {
        self.iter().map(|(key, body)| Change { key, body: Some(body.clone()) }).collect()
    }

    /// The content hash after a delta that [`Fit::Extends`] or [`Fit::Replaces`] this table.
    pub(super) fn content_hash_after(&self, delta: &Delta) -> [u8; 32] {
        sha256(self.buckets_after(delta).iter().map(|(_, hash)| hash))
    }

    /// The hashes of the buckets that are not empty, after the same delta.
    fn buckets_after(&self, delta: &Delta) -> Vec<(u8, [u8; 32])> {
        let mut buckets = if delta.is_snapshot() { Vec::new() } else { self.buckets.clone() };
        for changes in delta.changes.chunk_by(|a, b| bucket(a.key) == bucket(b.key)) {
            let Some(bucket) = changes.first().map(|change| bucket(change.key)) else { continue };
            let mut records = BTreeMap::new();
            if !delta.is_snapshot() {
                let first = self.entries.partition_point(|entry| self::bucket(entry.key) < bucket);
                let inside = self.entries.iter().skip(first).take_while(|entry| self::bucket(entry.key) == bucket);
                records.extend(inside.filter(|entry| entry.body.is_some()).map(|entry| (entry.key, entry.hash)));
            }
            for Change { key, body } in changes {
                match body {
                    Some(body) => records.insert(*key, hash(*key, body)),
                    None => records.remove(key),
                };
            }
            let place = buckets.binary_search_by_key(&bucket, |(bucket, _)| *bucket);
            let old = place.map_or_else(|at| at..at, |at| at..at + 1);
            buckets.splice(old, (!records.is_empty()).then(|| (bucket, sha256(records.values()))));
        }
        buckets.shrink_to_fit();
        buckets
    }

    /// How the delta applies to this table.
    pub(super) fn fit(&self, delta: &Delta) -> Fit {
        let version = self.version();
        if delta.is_snapshot() && (delta.version(), delta.proof.content_hash) > (version, self.proof.content_hash) {
            Fit::Replaces
        } else if delta.version() <= version {
            Fit::Old
        } else if delta.since <= version && is_in(&delta.history, version) {
            Fit::Extends
        } else {
            Fit::OutOfOrder
        }
    }

    /// The usage after a delta that [`Fit::Extends`] or [`Fit::Replaces`] this table.
    pub(super) fn usage_after(&self, delta: &Delta) -> Usage {
        let mut usage = if delta.is_snapshot() { Usage::default() } else { self.usage };
        for change in &delta.changes {
            let old = if delta.is_snapshot() { None } else { self.get(change.key) };
            usage = old.map_or(usage, |old| usage.minus(Usage::of(old)));
            usage = change.body.as_ref().map_or(usage, |new| usage.plus(Usage::of(new)));
        }
        usage
    }

    // ---- deltas of the owner's writes ------------------------------------------------------------------------

    /// The delta of a write by the owner. Its version is in `generation` and later than `after`. None: it changes
    /// nothing.
    pub(super) fn write(
        &self,
        table: TableId,
        generation: u64,
        after: Version,
        mut changes: Vec<Change>,
    ) -> Option<Delta> {
        changes.sort_by_key(|change| change.key);
        changes.dedup_by(|later, earlier| {
            // The last change of a key counts.
            let same = later.key == earlier.key;
            if same {
                std::mem::swap(later, earlier);
            }
            same
        });
        changes.retain(|change| self.get(change.key) != change.body.as_ref());
        (!changes.is_empty()).then(|| self.next(table, generation, after, changes))
    }

    /// The delta to the next version with the same content, which the owner signs with its new key. None: the table was
    /// never written.
    pub(super) fn renew(&self, table: TableId, generation: u64) -> Option<Delta> {
        (self.version() != Version::NONE).then(|| self.next(table, generation, Version::NONE, Vec::new()))
    }

    /// The delta with these sorted changes. Its version is in `generation` and later than `after`.
    pub(super) fn next(
        &self,
        TableId { scope, owner }: TableId,
        generation: u64,
        after: Version,
        changes: Vec<Change>,
    ) -> Delta {
        let since = self.version();
        let to = next_version(since.max(after), generation);
        let before = (since != Version::NONE && since.generation != to.generation).then_some(since);
        let history = before.into_iter().chain([to]).collect();
        self.with_content_hash(Delta { owner, scope, since, history, proof: TableProof::default(), changes })
    }

    /// The first snapshot of a new generation, for an owner that has heard of a version which it never wrote.
    pub(super) fn reassert(&self, TableId { scope, owner }: TableId, generation: u64) -> Delta {
        let history = vec![Version { generation, seq: 1 }];
        let proof = TableProof::default();
        self.with_content_hash(Delta { owner, scope, since: Version::NONE, history, proof, changes: self.all() })
    }

    /// An own delta with the content hash that it leads to, not signed yet.
    pub(super) fn with_content_hash(&self, delta: Delta) -> Delta {
        Delta { proof: TableProof::unsigned(self.content_hash_after(&delta)), ..delta }
    }

    // ---- changes ---------------------------------------------------------------------------------------------

    /// Signs the present version of this table, which is an own one.
    pub(super) fn sign(&mut self, table: TableId, sign: impl FnOnce(VersionRef, &[u8; 32]) -> Signature) {
        self.proof.signature = sign(table.at(self.version()), &self.proof.content_hash);
    }

    /// Applies a delta that [`Fit::Extends`] or [`Fit::Replaces`] this table. Returns the records that changed.
    pub(super) fn apply(&mut self, delta: &Delta) -> Vec<BodyChange> {
        let version = delta.version();
        self.buckets = self.buckets_after(delta);
        self.usage = self.usage_after(delta);
        let mut changed = Vec::new();
        if delta.is_snapshot() {
            let is_kept = |key: Key| delta.changes.binary_search_by_key(&key, |change| change.key).is_ok();
            let gone = self.entries.extract_if(.., |entry| !is_kept(entry.key)).filter(|entry| entry.body.is_some());
            changed.extend(gone.map(|entry| BodyChange { key: entry.key, old: entry.body, new: None }));
            // A snapshot has no tombstones, so this table cannot tell earlier deletions to others.
            self.gc_version = version;
            self.history.clear();
        }
        changed.extend(self.set(&delta.changes, version));
        let first = delta.history.first().map_or(0, |last| last.generation);
        self.history.retain(|last| last.generation < first);
        self.history.extend_from_slice(&delta.history);
        let surplus = self.history.len().saturating_sub(GENERATIONS_MAX);
        self.history.drain(..surplus);
        self.drop_tombstones(self.usage.records.max(TOMBSTONES_MIN));
        self.entries.shrink_to_fit();
        self.proof = delta.proof;
        changed
    }

    /// Sets or deletes records. Returns those that changed.
    fn set(&mut self, changes: &[Change], version: Version) -> Vec<BodyChange> {
        let (mut changed, mut added) = (Vec::new(), Vec::new());
        for Change { key, body } in changes.iter().cloned() {
            let hash = body.as_ref().map(|body| hash(key, body)).unwrap_or_default();
            let entry = Entry { key, version, body: body.clone(), hash };
            let old = match position(&self.entries, key).and_then(|at| self.entries.get_mut(at)) {
                Some(place) => std::mem::replace(place, entry).body,
                None => {
                    added.push(entry);
                    None
                }
            };
            changed.extend((old != body).then_some(BodyChange { key, old, new: body }));
        }
        if !added.is_empty() {
            self.entries.reserve_exact(added.len());
            self.entries.append(&mut added);
            // This sort merges the two sorted parts in linear time.
            self.entries.sort_by_key(|entry| entry.key);
        }
        changed
    }

    /// Drops the oldest tombstones until `max` are left.
    fn drop_tombstones(&mut self, max: usize) {
        let Some(last) = self.entries.len().checked_sub(self.usage.records + max + 1) else { return };
        let age = |entry: &Entry| entry.body.is_none().then_some((entry.version, entry.key));
        let mut tombstones: Vec<_> = self.entries.iter().filter_map(age).collect();
        if last < tombstones.len() {
            let (_, &mut last, _) = tombstones.select_nth_unstable(last);
            self.entries.retain(|entry| age(entry).is_none_or(|age| age > last));
            self.gc_version = self.gc_version.max(last.0);
        }
    }
}

/// Whether a version is part of a history. [`Version::NONE`] never is, because there is no delta from it.
fn is_in(history: &[Version], version: Version) -> bool {
    history.iter().any(|last| last.generation == version.generation && version.seq <= last.seq)
}

/// The first version after `last` for an owner in this generation.
fn next_version(last: Version, generation: u64) -> Version {
    if generation > last.generation {
        Version { generation, seq: 1 }
    } else {
        Version { generation: last.generation, seq: last.seq.saturating_add(1) }
    }
}

fn position(entries: &[Entry], key: Key) -> Option<usize> {
    entries.binary_search_by_key(&key, |entry| entry.key).ok()
}

/// The bucket of a record.
const fn bucket(key: Key) -> u8 {
    let [first, ..] = *key.as_bytes();
    first >> BUCKET_SHIFT
}

/// The hash of a record.
fn hash(key: Key, body: &Body) -> [u8; 32] {
    sha256([&key.as_bytes()[..], body.as_bytes()])
}

fn sha256<T: AsRef<[u8]>>(parts: impl IntoIterator<Item = T>) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    parts.into_iter().for_each(|part| context.update(part.as_ref()));
    context.finish().as_ref().first_chunk().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::network::NetworkId;

    const TABLE: TableId = TableId { scope: Scope::Attachments, owner: NodeId::from_bytes([1; 16]) };

    fn key(n: u8) -> Key {
        NetworkId::from_bytes([n; 16]).into()
    }

    fn body(n: u8) -> Option<Body> {
        Some(Body::from_bytes(&[1, n]))
    }

    fn write(table: &mut OwnerTable, generation: u64, changes: &[(u8, Option<Body>)]) -> Delta {
        let changes = changes.iter().map(|(n, body)| Change { key: key(*n), body: body.clone() }).collect();
        let delta = table.write(TABLE, generation, Version::NONE, changes).unwrap();
        delta.check().unwrap();
        assert!(matches!(table.fit(&delta), Fit::Extends | Fit::Replaces));
        table.apply(&delta);
        delta
    }

    fn content(table: &OwnerTable) -> Vec<(Key, Body)> {
        table.iter().map(|(key, body)| (key, body.clone())).collect()
    }

    #[test]
    fn first_delta_of_a_generation_names_the_last_version_of_the_previous_one() {
        let mut own = OwnerTable::default();
        let v = |generation, seq| Version { generation, seq };
        assert_eq!(write(&mut own, 7, &[(1, body(1))]).history, [v(7, 1)]);
        assert_eq!(write(&mut own, 7, &[(1, body(2)), (2, body(1))]).history, [v(7, 2)]);
        let linked = write(&mut own, 9, &[(1, None)]);
        assert_eq!((linked.since, linked.history), (v(7, 2), vec![v(7, 2), v(9, 1)]));
        assert_eq!(own.history(), [v(7, 2), v(9, 1)]);
        let same = vec![Change { key: key(2), body: body(1) }, Change { key: key(5), body: None }];
        assert_eq!(own.write(TABLE, 9, Version::NONE, same), None);
    }

    #[test]
    fn last_change_of_a_key_in_one_write_counts() {
        let mut own = OwnerTable::default();
        write(&mut own, 7, &[(1, body(1)), (1, body(2)), (1, body(3)), (2, body(9)), (2, None)]);
        assert_eq!(content(&own), [(key(1), body(3).unwrap())]);
    }

    #[test]
    fn version_missing_from_the_owners_history_is_replaced_by_a_snapshot() {
        // The owner restarts with a disk that lacks its last two writes.
        let mut replica = OwnerTable::default();
        let mut own = OwnerTable::default();
        for n in 1..=3 {
            let delta = write(&mut own, 7, &[(n, body(n))]);
            replica.apply(&delta);
        }
        let mut older = OwnerTable::default();
        write(&mut older, 7, &[(1, body(1))]);
        let delta = write(&mut older, 8, &[(5, body(5))]);
        assert_eq!(replica.fit(&delta), Fit::OutOfOrder);
        let snapshot = older.delta(TABLE, replica.version()).unwrap();
        assert!(snapshot.is_snapshot());
        assert_eq!(replica.fit(&snapshot), Fit::Replaces);
        replica.apply(&snapshot);
        assert_eq!(content(&replica), content(&older));
        assert_eq!((replica.version(), replica.hash()), (older.version(), older.hash()));
    }

    #[test]
    fn version_older_than_the_dropped_tombstones_gets_a_snapshot() {
        let mut own = OwnerTable::default();
        for n in 0..=200 {
            write(&mut own, 7, &[(n, body(n))]);
        }
        let before = own.version();
        for n in 0..=199 {
            write(&mut own, 7, &[(n, None)]);
        }
        assert_eq!(own.entries.len(), TOMBSTONES_MIN + 1);
        let old = own.delta(TABLE, before).unwrap();
        assert!(old.is_snapshot() && old.changes.len() == 1);
        let recent = Version { seq: own.version().seq - 3, ..own.version() };
        let recent = own.delta(TABLE, recent).unwrap();
        assert!(!recent.is_snapshot() && recent.changes.len() == 3);
        assert_eq!(own.delta(TABLE, own.version()), None);
    }

    #[test]
    fn version_older_than_the_history_gets_a_snapshot() {
        let mut own = OwnerTable::default();
        for generation in 1..=20 {
            write(&mut own, generation, &[(1, body(u8::try_from(generation).unwrap()))]);
        }
        assert_eq!(own.history().len(), GENERATIONS_MAX);
        let at = |generation| own.delta(TABLE, Version { generation, seq: 1 }).unwrap().is_snapshot();
        assert_eq!((at(12), at(13)), (true, false));
    }
}
