//! The spec entries that a node stores, and which of them are in force. Pure: no clock, no I/O.
//!
//! Availability, labels and tokens are last-writer-wins registers: of two entries for the same key, the later one wins
//! (by time, then by signer). Only that one is stored.
//!
//! Roles, removals and CA steps decide who may make changes. They are *authority entries*, and all of them are stored
//! (CA steps only until the new CA is the only one). [`Permissions`] goes through them in order of time and skips each
//! entry whose signer was not permitted to make it at that time. So nodes with the same set of entries agree, in
//! whatever order the entries arrived.
//!
//! # Permissions
//! * A manager may make all changes. A worker may only pause or drain its own node.
//! * After a demotion, the node's earlier certificates count as those of a worker. A certificate of a later promotion
//!   counts as that of a manager again. After a removal, no certificate of the node permits anything.
//! * A removed node has no registers.
//! * While the rotation after the removal of a manager waits, only the nodes on its roll may make changes (`admissions`).
//! * When a demotion or removal arrives late, registers that its subject has signed after it are deleted. The entries
//!   that they had replaced come back from this node's memory (`replaced`), or from nodes that still have them.
//!
//! # Clocks
//! A new entry is later than all entries that its signer knows ([`SpecStore::next_time`]). The signer's clock only
//! keeps timestamps close to the real time, for operators. No entry is refused, deleted or reordered because of a
//! clock:
//! * Timestamps are compared with each other, never with a clock.
//! * A certificate contains the time of the entry that assigned its holder's role. This is compared with the time of a
//!   demotion.
//! * A certificate's period of validity matters for TLS only, not for signatures (`wire::certificate`).
//! * A join token expires at the time in its spec entry, by the clock of the manager that checks it. A wrong clock
//!   there does not affect other managers.
//! * Spec entries do not expire. Members that are down or have left do, by each node's own clock (`leave_reap`). That
//!   removes them from the member list, but not their spec.
//!
//! There is a largest timestamp, which a modified program may use. It gains little:
//! * A worker may only make changes up to [`CLOCK_MS_MAX`], and only for itself. So a manager can always make a later
//!   one.
//! * A new entry has to be later than the entry that it replaces, and than other managers' entries up to
//!   [`CLOCK_MS_MAX`]. So a timestamp beyond it blocks only its own register, and only until its signer is removed: the
//!   removal has an earlier time, so it makes the entry void.
//!
//! # Deletions
//! The deletion of a label or register is an entry without a value. When all members have it, it is *collected*: only the
//! slot and the time remain ([`SpecStore::collect`]). Earlier entries are refused as before. `deletions` decides when.
//!
//! # A full store
//! Labels and registers have ever new names. At [`SPECS_MAX`] entries, deletions included, no further name is stored. Entries about availability, roles, removals, tokens and the CA have room beyond that
//! ([`RESERVED`]), so operators can always act. [`SpecStore::has_room_for`] lets a node stop a little earlier than it
//! refuses entries of others. So entries that are on their way when the store gets full fit on all nodes.
//!
//! Not here: signatures (`wire::signed_spec`), broadcasts and anti-entropy (`spec`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::admissions::{Rolls, is_of_roll};
use crate::node::spec_refused::SpecRefused;
use crate::record::spec::{
    CLOCK_MS_MAX, CaPhase, CaStep, Hlc, NodeSpec, Slot, SpecEntry, SpecField, SpecKey, SpecValue, Subject, Timestamp,
};
use crate::record::{NodeId, Role};
use crate::reserved::ADMITTED;
use crate::wire::certificate::Certified;
use crate::wire::signed_spec::{SignedSpec, SpecVersion, buckets, slot_hash, version_hash};

/// Stored entries beyond which no further label or register is stored: enough for 10,000 nodes with some labels each.
pub(in crate::node) const SPECS_MAX: usize = 262_144;
/// Room beyond that for all other entries.
const RESERVED: usize = 65_536;
/// Room that a node leaves when it makes a new label or register.
const IN_FLIGHT: usize = 1_024;
/// Collected deletions that are remembered. Beyond that, the earliest ones are forgotten.
const COLLECTED_MAX: usize = 65_536;

/// A stored spec entry with its verified signature.
#[derive(Debug, Clone)]
pub(in crate::node) struct StoredSpec {
    pub(in crate::node) signed: Arc<SignedSpec>,
    pub(in crate::node) spec: Arc<SpecEntry>,
    /// What the signer's certificate contains.
    pub(in crate::node) certified: Certified,
    /// The tag of the CA under which the signature was verified.
    pub(in crate::node) ca: u32,
    /// The hash of the slot.
    hash: u64,
}

impl StoredSpec {
    /// `certified` and `ca` are the result of the verification.
    pub(in crate::node) fn new(signed: SignedSpec, spec: SpecEntry, (certified, ca): (Certified, u32)) -> Self {
        let hash = slot_hash(&spec.slot());
        Self { signed: Arc::new(signed), spec: Arc::new(spec), certified, ca, hash }
    }

    /// Whether both have the same slot and timestamp. Their signatures may differ.
    pub(in crate::node) fn is_same_entry(&self, other: &Self) -> bool {
        self.hash == other.hash && self.spec.timestamp == other.spec.timestamp
    }

    pub(in crate::node) fn version(&self) -> SpecVersion {
        SpecVersion { slot: self.hash, timestamp: self.spec.timestamp, ca: self.ca }
    }

    /// Whether the entry has deleted a label or register.
    pub(in crate::node) fn is_deletion(&self) -> bool {
        self.spec.is_deletion()
    }
}

/// The entry in force for a key, before and after a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) struct EntryChange {
    pub(in crate::node) key: SpecKey,
    pub(in crate::node) old: Option<Arc<SpecEntry>>,
    pub(in crate::node) new: Option<Arc<SpecEntry>>,
}

/// What has changed because of a new entry.
#[derive(Debug, Default)]
pub(in crate::node) struct Outcome {
    /// Slots whose entries are gone. With the time of a deletion that was collected.
    pub(in crate::node) removed: Vec<(Slot, Option<Hlc>)>,
    /// Keys that have another entry in force.
    pub(in crate::node) changes: Vec<EntryChange>,
    /// Other CAs are trusted. A step of a rotation does that also if it arrives after a later step, and never comes into force.
    pub(in crate::node) are_cas_changed: bool,
    /// Other nodes count.
    pub(in crate::node) are_rolls_changed: bool,
}

/// The CAs that spec entries have made trusted, as DER certificates.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(in crate::node) struct TrustedCas {
    /// The result of the last finished rotation; `None`: there was none, and the CA is the one that the node started
    /// with.
    pub(in crate::node) base: Option<Vec<u8>>,
    /// CAs that were introduced since then, oldest first.
    pub(in crate::node) introduced: Vec<Vec<u8>>,
    /// Members use certificates of the last introduced CA.
    pub(in crate::node) is_used: bool,
    /// When `base` became the only CA.
    base_since: Option<Timestamp>,
}

impl TrustedCas {
    fn apply(&mut self, timestamp: Timestamp, CaStep { certificate, phase }: &CaStep) {
        let is_latest = self.introduced.last() == Some(certificate);
        match phase {
            CaPhase::Trust => {
                self.introduced.retain(|ca| ca != certificate);
                self.introduced.push(certificate.clone());
                self.is_used = false;
            }
            CaPhase::Use => self.is_used |= is_latest,
            CaPhase::Only => {
                *self = Self { base: Some(certificate.clone()), base_since: Some(timestamp), ..Self::default() };
            }
        }
    }
}

/// A demotion or removal of a node.
#[derive(Debug, Clone, Copy)]
struct Revocation {
    at: Hlc,
    is_removal: bool,
}

/// What the holder of a certificate was at some time.
#[derive(Debug, Clone, Copy)]
struct Rights {
    is_member: bool,
    is_manager: bool,
}

/// Who may make changes, computed from all authority entries.
#[derive(Debug, Default, Clone)]
struct Permissions {
    revocations: BTreeMap<NodeId, Vec<Revocation>>,
    /// The authority entries in force: the last role, the first removal, and the last CA step.
    in_force: BTreeMap<SpecKey, StoredSpec>,
    cas: TrustedCas,
    /// The first steps of the rotations that have not ended.
    first_steps: Vec<StoredSpec>,
    /// The last step of a rotation is stored, in force or not. The demotion that puts it in force may be a re-signed entry itself.
    has_rotated: bool,
}

impl Permissions {
    /// The rights that a certificate gave its holder at some time.
    fn rights_at(&self, certified: Certified, at: Hlc) -> Rights {
        let mut rights = Rights { is_member: true, is_manager: certified.role == Role::Manager };
        let revocations = self.revocations.get(&certified.id).into_iter().flatten();
        for revocation in revocations.filter(|revocation| revocation.at < at) {
            rights.is_member &= !revocation.is_removal;
            rights.is_manager &= !revocation.is_removal && certified.role_assigned_at >= revocation.at;
        }
        rights
    }

    /// Whether the signer was permitted to make this entry at the time of the entry.
    fn permits(&self, certified: Certified, spec: &SpecEntry) -> bool {
        let at = spec.timestamp.at;
        let Rights { is_member, is_manager } = self.rights_at(certified, at);
        is_manager || (is_member && spec.is_own_pause() && at.ms() <= CLOCK_MS_MAX)
    }

    /// Applies the next authority entry, in order of time.
    fn apply(&mut self, stored: &StoredSpec) {
        let StoredSpec { spec, certified, .. } = stored;
        self.has_rotated |= matches!(spec.value, SpecValue::Ca(CaStep { phase: CaPhase::Only, .. }));
        if !self.permits(*certified, spec) {
            return;
        }
        if let SpecValue::Ca(step) = &spec.value {
            self.cas.apply(spec.timestamp, step);
            match step.phase {
                CaPhase::Trust => self.first_steps.push(stored.clone()),
                CaPhase::Use => {}
                CaPhase::Only => self.first_steps.clear(),
            }
            self.in_force.insert(spec.key(), stored.clone());
        }
        let Subject::Node(node) = spec.subject else { return };
        let is_removal = spec.value == SpecValue::Removed;
        if is_removal || spec.value == SpecValue::Role(Role::Worker) {
            self.revocations.entry(node).or_default().push(Revocation { at: spec.timestamp.at, is_removal });
        }
        let key = spec.key();
        if !is_removal || !self.in_force.contains_key(&key) {
            self.in_force.insert(key, stored.clone());
        }
    }
}

/// Whether the slot is that of an authority entry. These have a slot per entry; registers have one per key.
const fn is_authority_slot(slot: &Slot) -> bool {
    slot.1.is_some()
}

/// The number of stored entries at which a field gets no new slot.
const fn entries_max(field: &SpecField) -> usize {
    match field {
        SpecField::Label(_) | SpecField::Register(_) | SpecField::Other(..) => SPECS_MAX,
        SpecField::Availability | SpecField::Role | SpecField::Removed | SpecField::Token(_) | SpecField::Ca => {
            SPECS_MAX + RESERVED
        }
    }
}

/// A digest for each bucket of slots.
#[derive(Debug)]
struct Buckets([u64; buckets::COUNT]);

impl Default for Buckets {
    fn default() -> Self {
        Self([0; buckets::COUNT])
    }
}

impl Buckets {
    fn change(&mut self, slot: u64, change: impl Fn(u64) -> u64) {
        if let Some(digest) = self.0.get_mut(buckets::of(slot) as usize) {
            *digest = change(*digest);
        }
    }
}

/// The part of a version's hash that the digest of its bucket has.
fn low_bits(hash: u128) -> u64 {
    u64::try_from(hash & u128::from(u64::MAX)).unwrap_or_default()
}

/// All stored spec entries.
#[derive(Debug, Default)]
pub(in crate::node) struct SpecStore {
    /// The entries by the hashes of their slots: the order of anti-entropy.
    entries: BTreeMap<u64, StoredSpec>,
    /// The same hashes by slot: the order of subjects and fields.
    slots: BTreeMap<Slot, u64>,
    /// The times of the entries, with the hashes of their slots.
    by_time: BTreeSet<(Hlc, u64)>,
    permissions: Permissions,
    rolls: Rolls,
    /// This node. It keeps its own entries while it is on no roll: a manager may be about to sign for it, and no other node has them.
    me: Option<NodeId>,
    digest: u128,
    /// The hashes of slots with deletions.
    deletions: BTreeSet<u64>,
    /// Their part of the digest.
    deletions_digest: u128,
    /// Digests of the other entries, by bucket.
    buckets: Buckets,
    /// The times of collected deletions, by the hashes of their slots. These slots are empty.
    collected: BTreeMap<u64, Hlc>,
}

impl SpecStore {
    pub(in crate::node) fn of(me: NodeId) -> Self {
        Self { me: Some(me), ..Self::default() }
    }

    // ---- getters -------------------------------------------------------------------------------------------------

    /// The entry in force for a key.
    pub(in crate::node) fn get(&self, key: &SpecKey) -> Option<&StoredSpec> {
        self.permissions.in_force.get(key).or_else(|| self.in_slot(&(key.clone(), None)))
    }

    /// The entry in the slot with this hash.
    pub(in crate::node) fn by_hash(&self, hash: u64) -> Option<&StoredSpec> {
        self.entries.get(&hash)
    }

    /// The entry in a slot.
    pub(in crate::node) fn in_slot(&self, slot: &Slot) -> Option<&StoredSpec> {
        self.by_hash(*self.slots.get(slot)?)
    }

    /// All entries in force.
    pub(in crate::node) fn in_force(&self) -> impl Iterator<Item = &Arc<SpecEntry>> {
        let registers = self.by_slot().filter(|(slot, _)| !is_authority_slot(slot)).map(|(_, stored)| stored);
        self.permissions.in_force.values().chain(registers).map(|stored| &stored.spec)
    }

    /// The registers whose names begin with `prefix`, by name, with those that are deleted.
    pub(in crate::node) fn registers<'a>(&'a self, prefix: &str) -> impl Iterator<Item = &'a Arc<SpecEntry>> {
        let first = SpecKey { subject: Subject::Cluster, field: SpecField::Register(prefix.to_owned()) };
        let has_prefix = move |SpecKey { subject, field }: &SpecKey| {
            *subject == Subject::Cluster && matches!(field, SpecField::Register(name) if name.starts_with(prefix))
        };
        let slots = self.slots.range((first, None)..).take_while(move |((key, _), _)| has_prefix(key));
        slots.filter_map(|(_, hash)| Some(&self.by_hash(*hash)?.spec))
    }

    /// All stored entries, in force or not.
    pub(in crate::node) fn all(&self) -> impl Iterator<Item = &StoredSpec> {
        self.by_slot().map(|(_, stored)| stored)
    }

    /// All stored entries, in order of their slots.
    fn by_slot(&self) -> impl Iterator<Item = (&Slot, &StoredSpec)> {
        self.slots.iter().filter_map(|(slot, hash)| Some((slot, self.by_hash(*hash)?)))
    }

    /// Number of stored entries.
    pub(in crate::node) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether this node may make an entry in this slot.
    pub(in crate::node) fn has_room_for(&self, slot: &Slot) -> bool {
        self.slots.contains_key(slot) || self.entries.len() + IN_FLIGHT < entries_max(&slot.0.field)
    }

    /// Equal digests mean equal stored entries.
    #[cfg(test)]
    pub(in crate::node) const fn digest(&self) -> u128 {
        self.digest
    }

    /// Equal digests mean equal stored entries, apart from deletions. So the other node has no value that was deleted here.
    pub(in crate::node) const fn digest_of_values(&self) -> u128 {
        self.digest.wrapping_sub(self.deletions_digest)
    }

    /// Digests without deletions, by bucket.
    pub(in crate::node) const fn buckets(&self) -> &[u64] {
        &self.buckets.0
    }

    /// The versions of the stored deletions.
    pub(in crate::node) fn deletions(&self) -> impl Iterator<Item = SpecVersion> {
        self.deletions.iter().filter_map(|hash| self.by_hash(*hash)).map(StoredSpec::version)
    }

    /// The stored deletions in slots with hashes from `from` on, in order of the hashes.
    pub(in crate::node) fn deletions_from(&self, from: u64) -> impl Iterator<Item = &StoredSpec> {
        self.deletions.range(from..).filter_map(|hash| self.by_hash(*hash))
    }

    /// The same for collected deletions: hashes and times.
    pub(in crate::node) fn collected_from(&self, from: u64) -> impl Iterator<Item = (u64, Hlc)> {
        self.collected.range(from..).map(|(hash, at)| (*hash, *at))
    }

    /// When the label or register in the slot with this hash was deleted, if the deletion was collected.
    pub(in crate::node) fn collected(&self, hash: u64) -> Option<Hlc> {
        self.collected.get(&hash).copied()
    }

    /// Whether the slot with this hash has an entry with this timestamp or a later one, or had it until a deletion was collected.
    pub(in crate::node) fn knows(&self, hash: u64, timestamp: Timestamp) -> bool {
        self.by_hash(hash).is_some_and(|held| held.spec.timestamp >= timestamp)
            || self.collected(hash).is_some_and(|deleted_at| deleted_at >= timestamp.at)
    }

    /// The entries in slots with hashes from `from` to `to` inclusive, in order of the hashes ([`slot_hash`]).
    pub(in crate::node) fn in_slots(&self, from: u64, to: u64) -> impl Iterator<Item = &StoredSpec> {
        self.entries.range(from..).take_while(move |(hash, _)| **hash <= to).map(|(_, stored)| stored)
    }

    /// The CAs that spec entries have made trusted.
    pub(in crate::node) const fn cas(&self) -> &TrustedCas {
        &self.permissions.cas
    }

    pub(in crate::node) const fn rolls(&self) -> &Rolls {
        &self.rolls
    }

    /// Whether an entry with a signature under this CA is of another node that does not count.
    pub(in crate::node) fn is_of_stranger(&self, spec: &SpecEntry, ca: u32) -> bool {
        self.rolls.refuses(spec, ca) && Some(spec.timestamp.signer) != self.me
    }

    /// The stored entries about a node, in force or not.
    fn entries_of(&self, node: NodeId) -> impl Iterator<Item = (&Slot, &StoredSpec)> {
        let subject = Subject::Node(node);
        let from = (SpecKey { subject, field: SpecField::Availability }, None);
        let slots = self.slots.range(from..).take_while(move |((key, _), _)| key.subject == subject);
        slots.filter_map(|(slot, hash)| Some((slot, self.by_hash(*hash)?)))
    }

    /// The spec of a node. It is empty for removed nodes.
    pub(in crate::node) fn node_spec(&self, node: NodeId) -> NodeSpec {
        if self.removal(node).is_some() {
            return NodeSpec::default();
        }
        let registers = self.entries_of(node).filter(|(slot, _)| !is_authority_slot(slot));
        let role = self.get(&SpecKey { subject: Subject::Node(node), field: SpecField::Role });
        NodeSpec::collect(registers.map(|(_, stored)| &stored.spec).chain(role.map(|stored| &stored.spec)))
    }

    /// The entry that removed a node from the cluster.
    pub(in crate::node) fn removal(&self, node: NodeId) -> Option<&StoredSpec> {
        self.permissions.in_force.get(&SpecKey { subject: Subject::Node(node), field: SpecField::Removed })
    }

    // ---- checks --------------------------------------------------------------------------------------------------

    /// The time for a new entry with this key. It is not before `earliest`, and later than the entry that it replaces
    /// and than managers' entries up to [`CLOCK_MS_MAX`].
    ///
    /// # Errors
    /// The entry to be replaced has the largest timestamp, which is returned.
    pub(in crate::node) fn next_time(&self, key: &SpecKey, earliest: Hlc) -> Result<Hlc, Timestamp> {
        let after_followed = self.last_followed(earliest).and_then(Hlc::next);
        let after_replaced = match self.get(key).map(|stored| stored.spec.timestamp) {
            Some(timestamp) => Some(timestamp.at.next().ok_or(timestamp)?),
            None => self.collected(slot_hash(&(key.clone(), None))).and_then(Hlc::next),
        };
        Ok(earliest.max(after_followed.max(after_replaced).unwrap_or_default()))
    }

    /// The latest time that new entries have to follow: that of a manager's entry up to [`CLOCK_MS_MAX`]. `None`: it is
    /// before `from`.
    fn last_followed(&self, from: Hlc) -> Option<Hlc> {
        let is_followed = |stored: &&StoredSpec| {
            let at = stored.spec.timestamp.at;
            at.ms() <= CLOCK_MS_MAX && self.permissions.rights_at(stored.certified, at).is_manager
        };
        // The latest first. Only signers whose clocks are ahead have made later entries than this node can, so there are few.
        let late = self.by_time.range((from, 0)..).rev().filter_map(|(_, hash)| self.by_hash(*hash));
        late.filter(is_followed).map(|stored| stored.spec.timestamp.at).next()
    }

    /// Whether the entry would be stored if its signature was valid. This is cheap, so it comes before the
    /// verification.
    ///
    /// # Errors
    /// [`SpecRefused::Stale`] or [`SpecRefused::Full`].
    pub(in crate::node) fn check_new(&self, spec: &SpecEntry) -> Result<(), SpecRefused> {
        let timestamp = spec.timestamp;
        let slot = spec.slot();
        if let Subject::Node(node) = spec.subject
            && !is_authority_slot(&slot)
            && self.removal(node).is_some()
        {
            return Err(SpecRefused::Stale);
        }
        if slot.0.field == SpecField::Ca && self.permissions.cas.base_since.is_some_and(|since| timestamp < since) {
            return Err(SpecRefused::Stale);
        }
        // The collected deletion itself may be stored again: a manager repeats it for a node that has the value.
        let is_earlier = |deleted_at| timestamp.at < deleted_at || timestamp.at == deleted_at && !spec.is_deletion();
        if !self.collected.is_empty() && self.collected(slot_hash(&slot)).is_some_and(is_earlier) {
            return Err(SpecRefused::Stale);
        }
        match self.in_slot(&slot) {
            Some(stored) if stored.spec.timestamp >= timestamp => Err(SpecRefused::Stale),
            None if self.entries.len() >= entries_max(&slot.0.field) => Err(SpecRefused::Full),
            _ => Ok(()),
        }
    }

    /// Whether an entry of this signer may be stored. Managers' authority entries always may: [`Permissions`] decides
    /// later whether they are in force.
    pub(in crate::node) fn may_store(&self, certified: Certified, spec: &SpecEntry) -> bool {
        if is_authority_slot(&spec.slot()) {
            certified.role == Role::Manager
        } else {
            self.permissions.permits(certified, spec)
        }
    }

    /// Whether a node has ever been demoted or removed.
    pub(in crate::node) fn was_revoked(&self, node: NodeId) -> bool {
        self.permissions.revocations.contains_key(&node)
    }

    /// Whether the signer is permitted to make this entry.
    pub(in crate::node) fn permits(&self, certified: Certified, spec: &SpecEntry) -> bool {
        self.permissions.permits(certified, spec)
    }

    /// Whether `by` may re-sign an entry with this timestamp. `by` must have been a manager at that time, or the
    /// signer. It is possible during a CA rotation with a certificate of the new CA (`is_new_ca`), and after a
    /// rotation.
    pub(in crate::node) fn accepts_new_signer(&self, by: Certified, is_new_ca: bool, timestamp: Timestamp) -> bool {
        let Rights { is_member, is_manager } = self.permissions.rights_at(by, timestamp.at);
        let has_right = is_manager || (is_member && by.id == timestamp.signer);
        has_right && (is_new_ca || self.permissions.has_rotated)
    }

    // ---- changes -------------------------------------------------------------------------------------------------

    /// Stores an entry that has passed all checks.
    pub(in crate::node) fn insert(&mut self, new: StoredSpec) -> Outcome {
        let slot = new.spec.slot();
        let spec = Arc::clone(&new.spec);
        let old = self.put(slot.clone(), new);
        let mut outcome = Outcome::default();
        if is_authority_slot(&slot) {
            self.recompute_permissions(&mut outcome);
        } else {
            let changes_roll = is_of_roll(&spec) && !self.rolls.all().is_empty();
            outcome.changes.push(EntryChange { key: slot.0, old, new: Some(spec) });
            if changes_roll {
                self.recompute_permissions(&mut outcome);
            }
        }
        outcome
    }

    /// Stores entries from the disk. The permissions are computed only once for all of them. Returns the slots of void entries.
    pub(in crate::node) fn load(&mut self, entries: Vec<StoredSpec>) -> Vec<Slot> {
        for new in entries {
            self.put(new.spec.slot(), new);
        }
        let mut outcome = Outcome::default();
        self.recompute_permissions(&mut outcome);
        outcome.removed.into_iter().map(|(slot, _)| slot).collect()
    }

    /// Replaces a stored entry by the same one with another signature.
    pub(in crate::node) fn replace_signature(&mut self, new: StoredSpec) {
        if let Some(in_force) = self.permissions.in_force.get_mut(&new.spec.key())
            && in_force.spec.timestamp == new.spec.timestamp
        {
            *in_force = new.clone();
        }
        self.put(new.spec.slot(), new);
    }

    fn put(&mut self, slot: Slot, new: StoredSpec) -> Option<Arc<SpecEntry>> {
        let hash = new.hash;
        let old = self.take(hash);
        let version = version_hash(new.version());
        self.digest = self.digest.wrapping_add(version);
        if new.is_deletion() {
            self.deletions.insert(hash);
            self.deletions_digest = self.deletions_digest.wrapping_add(version);
        } else {
            self.buckets.change(hash, |digest| digest.wrapping_add(low_bits(version)));
        }
        self.collected.remove(&hash);
        self.by_time.insert((new.spec.timestamp.at, hash));
        self.slots.insert(slot, hash);
        self.entries.insert(hash, new);
        old.map(|old| old.spec)
    }

    fn take(&mut self, hash: u64) -> Option<StoredSpec> {
        let removed = self.entries.remove(&hash)?;
        self.slots.remove(&removed.spec.slot());
        let version = version_hash(removed.version());
        self.digest = self.digest.wrapping_sub(version);
        if self.deletions.remove(&removed.hash) {
            self.deletions_digest = self.deletions_digest.wrapping_sub(version);
        } else {
            self.buckets.change(removed.hash, |digest| digest.wrapping_sub(low_bits(version)));
        }
        self.by_time.remove(&(removed.spec.timestamp.at, removed.hash));
        Some(removed)
    }

    fn remove(&mut self, slot: Slot, deleted_at: Option<Hlc>, outcome: &mut Outcome) {
        let Some(removed) = self.slots.get(&slot).copied().and_then(|hash| self.take(hash)) else { return };
        if !is_authority_slot(&slot) {
            outcome.changes.push(EntryChange { key: slot.0.clone(), old: Some(removed.spec), new: None });
        }
        outcome.removed.push((slot, deleted_at));
    }

    /// Drops entries, and all that is known of collected deletions. Returns the slots of these, too.
    pub(in crate::node) fn drop_entries(&mut self, is_dropped: impl Fn(&StoredSpec) -> bool) -> (Outcome, Vec<u64>) {
        let mut outcome = Outcome::default();
        let dropped: Vec<_> =
            self.by_slot().filter(|(_, held)| is_dropped(held)).map(|(slot, _)| slot.clone()).collect();
        dropped.into_iter().for_each(|slot| self.remove(slot, None, &mut outcome));
        self.recompute_permissions(&mut outcome);
        (outcome, std::mem::take(&mut self.collected).into_keys().collect())
    }

    /// Collects deletions, given by their versions. One is left out if a later entry has replaced it, or if no manager has
    /// made an entry since: new entries are later than all others, and so later than collected deletions.
    ///
    /// Also returns the slots of the deletions that are forgotten, because there are too many.
    pub(in crate::node) fn collect(&mut self, deletions: &[SpecVersion]) -> (Outcome, Vec<u64>) {
        let mut outcome = Outcome::default();
        let last = self.last_followed(Hlc::default());
        for SpecVersion { slot: hash, timestamp, .. } in deletions {
            let held = self.by_hash(*hash).filter(|held| held.is_deletion() && held.spec.timestamp == *timestamp);
            if let Some(slot) = held.map(|held| held.spec.slot()).filter(|_| last > Some(timestamp.at)) {
                self.remove(slot, Some(timestamp.at), &mut outcome);
                self.collected.insert(*hash, timestamp.at);
            }
        }
        (outcome, self.forget_earliest())
    }

    /// Takes a deletion that another node has collected. It replaces only an earlier deletion. Returns whether it was taken.
    pub(in crate::node) fn remember(&mut self, hash: u64, at: Hlc, outcome: &mut Outcome) -> bool {
        match self.by_hash(hash) {
            Some(held) if held.is_deletion() && held.spec.timestamp.at < at => {
                self.remove(held.spec.slot(), Some(at), outcome);
            }
            None if self.collected(hash) < Some(at) => {}
            _ => return false,
        }
        self.collected.insert(hash, at);
        true
    }

    /// Deletions that were collected before the last start.
    pub(in crate::node) fn load_collected(&mut self, collected: Vec<(u64, Hlc)>) {
        self.collected = collected.into_iter().filter(|(hash, _)| !self.entries.contains_key(hash)).collect();
    }

    /// Forgets some of the earliest collected deletions if there are too many.
    pub(in crate::node) fn forget_earliest(&mut self) -> Vec<u64> {
        if self.collected.len() <= COLLECTED_MAX {
            return Vec::new();
        }
        let mut by_time: Vec<_> = self.collected.iter().map(|(hash, at)| (*at, *hash)).collect();
        by_time.sort_unstable();
        // Some more than necessary, so that this is rare.
        by_time.truncate(by_time.len() - COLLECTED_MAX + COLLECTED_MAX / 16);
        let forgotten: Vec<_> = by_time.into_iter().map(|(_, hash)| hash).collect();
        forgotten.iter().for_each(|hash| _ = self.collected.remove(hash));
        forgotten
    }

    /// The permissions that follow from all authority entries.
    fn replay(&self) -> Permissions {
        let entries = self.by_slot().filter(|(slot, _)| is_authority_slot(slot));
        let mut entries: Vec<_> = entries.map(|(_, stored)| stored).collect();
        entries.sort_by_key(|stored| stored.spec.timestamp);
        let mut permissions = Permissions::default();
        entries.into_iter().for_each(|stored| permissions.apply(stored));
        permissions
    }

    fn read_rolls(&self) -> Rolls {
        let from = (SpecKey { subject: Subject::Cluster, field: SpecField::Register(ADMITTED.to_owned()) }, None);
        let registers = self.slots.range(from..).filter_map(|(_, hash)| self.by_hash(*hash));
        let is_valid = |stored: &&StoredSpec| self.permissions.permits(stored.certified, &stored.spec);
        let registers: Vec<_> = registers.take_while(|stored| is_of_roll(&stored.spec)).filter(is_valid).collect();
        Rolls::read(&self.permissions.first_steps, &registers)
    }

    /// Computes the permissions and the rolls again. Deletes entries that are void because of it.
    fn recompute_permissions(&mut self, outcome: &mut Outcome) {
        let before = std::mem::take(&mut self.permissions);
        let rolls_before = std::mem::take(&mut self.rolls);
        // An entry of a stranger may have made other entries void. It is deleted, or a manager would sign it again under the new CA.
        loop {
            self.permissions = self.replay();
            self.rolls = self.read_rolls();
            let of_strangers = self.by_slot().filter(|(_, stored)| self.is_of_stranger(&stored.spec, stored.ca));
            let of_strangers: Vec<_> = of_strangers.map(|(slot, _)| slot.clone()).collect();
            if of_strangers.is_empty() {
                break;
            }
            for slot in of_strangers {
                self.remove(slot, None, outcome);
            }
        }
        outcome.are_rolls_changed |= rolls_before != self.rolls;
        outcome.are_cas_changed |= before.cas != self.permissions.cas;

        let spec_of = |from: &Permissions, key: &SpecKey| from.in_force.get(key).map(|stored| Arc::clone(&stored.spec));
        let keys: BTreeSet<_> = before.in_force.keys().chain(self.permissions.in_force.keys()).cloned().collect();
        for key in keys {
            let (old, new) = (spec_of(&before, &key), spec_of(&self.permissions, &key));
            if old != new {
                outcome.changes.push(EntryChange { key, old, new });
            }
        }

        let is_void = |(slot, stored): &(&Slot, &StoredSpec)| {
            let key = &slot.0;
            if key.field == SpecField::Ca {
                return self.permissions.cas.base_since.is_some_and(|since| stored.spec.timestamp < since);
            }
            let is_removed = matches!(key.subject, Subject::Node(node) if self.removal(node).is_some());
            !is_authority_slot(slot) && (is_removed || !self.permissions.permits(stored.certified, &stored.spec))
        };
        let void: Vec<_> = self.by_slot().filter(is_void).map(|(slot, _)| slot.clone()).collect();
        void.into_iter().for_each(|slot| self.remove(slot, None, outcome));
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ca::fixture;
    use crate::record::{Availability, ClusterId};

    const NOW_MS: u64 = 1_780_000_000_000;

    fn id(n: u8) -> NodeId {
        NodeId::from_bytes([n; 16])
    }

    fn spec(subject: u8, value: SpecValue, at: u64, signer: u8) -> SpecEntry {
        let timestamp = Timestamp { at: Hlc::from_ms(NOW_MS + at), signer: id(signer) };
        SpecEntry { subject: Subject::Node(id(subject)), value, reason: None, deadline_ms: None, timestamp }
    }

    fn certificate(signer: u8, role: Role, assigned: u64) -> Certified {
        Certified { id: id(signer), role, role_assigned_at: Hlc::from_ms(NOW_MS + assigned) }
    }

    /// The entry, and the certificate of a manager for its signer.
    fn by_manager(spec: SpecEntry) -> (SpecEntry, Certified) {
        let certified = Certified { id: spec.timestamp.signer, role: Role::Manager, role_assigned_at: Hlc::default() };
        (spec, certified)
    }

    /// A signature for all entries. The store does not verify it.
    fn signed() -> SignedSpec {
        let cluster = ClusterId::from_bytes([1; 16]);
        let credential = fixture::credential(cluster, id(1), Role::Manager, NOW_MS);
        SignedSpec::sign(&spec(1, SpecValue::Removed, 0, 1), cluster, &credential)
    }

    /// Inserts the entries again and again, as anti-entropy does, until nothing changes any more.
    fn synced(specs: &[(SpecEntry, Certified)], signed: &SignedSpec) -> SpecStore {
        let mut store = SpecStore::default();
        for _ in 0..specs.len() + 2 {
            for (spec, certified) in specs {
                if store.check_new(spec).is_ok() && store.may_store(*certified, spec) {
                    store.insert(StoredSpec::new(signed.clone(), spec.clone(), (*certified, 0)));
                }
            }
        }
        store
    }

    fn in_force(store: &SpecStore) -> Vec<SpecEntry> {
        store.in_force().map(|spec| (**spec).clone()).collect()
    }

    #[test]
    fn permissions_follow_role_demotion_and_removal() {
        use SpecValue::{Availability as A, Label, Role as R};
        let none = SpecStore::default();
        let cases = [
            (Role::Manager, spec(2, A(Availability::Drain), 1, 1), true),
            (Role::Manager, spec(2, R(Role::Manager), 1, 1), true),
            (Role::Worker, spec(2, A(Availability::Drain), 1, 1), false),
            (Role::Worker, spec(1, A(Availability::Drain), 1, 1), true),
            (Role::Worker, spec(1, A(Availability::Pause), 1, 1), true),
            (Role::Worker, spec(1, A(Availability::Active), 1, 1), false),
            (Role::Worker, spec(1, R(Role::Manager), 1, 1), false),
            (Role::Worker, spec(1, Label("k".to_owned(), None), 1, 1), false),
            (Role::Worker, spec(1, SpecValue::Removed, 1, 1), false),
        ];
        for (role, spec, permitted) in cases {
            assert_eq!(none.permits(certificate(1, role, 0), &spec), permitted, "{role} {spec:?}");
        }
        let signed = signed();
        let demoted = synced(&[by_manager(spec(1, R(Role::Worker), 5, 9))], &signed);
        let drain = |at| spec(2, A(Availability::Drain), at, 1);
        assert!(demoted.permits(certificate(1, Role::Manager, 0), &drain(5)), "at the time of the demotion");
        assert!(!demoted.permits(certificate(1, Role::Manager, 0), &drain(6)));
        assert!(!demoted.permits(certificate(1, Role::Manager, 4), &drain(9)));
        assert!(demoted.permits(certificate(1, Role::Manager, 6), &drain(9)), "promoted again");
        let removed = synced(&[by_manager(spec(1, SpecValue::Removed, 5, 9))], &signed);
        assert!(!removed.permits(certificate(1, Role::Worker, 7), &spec(1, A(Availability::Drain), 8, 1)));
        assert_eq!(removed.check_new(&spec(1, A(Availability::Pause), 7, 9)), Err(SpecRefused::Stale));
    }

    #[test]
    fn earlier_demotion_wins_if_two_managers_demote_each_other() {
        let signed = signed();
        let first = by_manager(spec(2, SpecValue::Role(Role::Worker), 10, 1));
        let second = by_manager(spec(1, SpecValue::Role(Role::Worker), 11, 2));
        for order in [[first.clone(), second.clone()], [second, first.clone()]] {
            assert_eq!(in_force(&synced(&order, &signed)), std::slice::from_ref(&first.0));
        }
    }

    #[test]
    fn removal_deletes_registers_of_the_node_and_entries_that_it_signed_later() {
        let signed = signed();
        let mut store = SpecStore::default();
        for (spec, certified) in [
            by_manager(spec(3, SpecValue::Availability(Availability::Drain), 1, 1)),
            by_manager(spec(2, SpecValue::Label("zone".to_owned(), Some("a".to_owned())), 4, 3)),
            by_manager(spec(2, SpecValue::Availability(Availability::Pause), 8, 3)),
        ] {
            store.insert(StoredSpec::new(signed.clone(), spec, (certified, 0)));
        }
        let (removal, certified) = by_manager(spec(3, SpecValue::Removed, 5, 1));
        let outcome = store.insert(StoredSpec::new(signed, removal.clone(), (certified, 0)));
        assert_eq!(outcome.removed.len(), 2, "its own availability, and what it signed afterwards");
        assert_eq!(outcome.changes.len(), 3);
        assert!(store.removal(id(3)).is_some());
        assert!(store.node_spec(id(2)).labels.contains_key("zone"), "signed before");
        assert_eq!(store.node_spec(id(2)).availability(), None);
    }

    fn at(time: Hlc, mut spec: SpecEntry) -> SpecEntry {
        spec.timestamp.at = time;
        spec
    }

    #[test]
    fn new_entry_is_later_than_entries_of_managers_and_the_replaced_one() {
        let signed = signed();
        let (now, ahead) = (Hlc::from_ms(NOW_MS), Hlc::from_ms(NOW_MS + 31_557_600_000));
        let drain = |subject, signer| spec(subject, SpecValue::Availability(Availability::Drain), 0, signer);
        let store = synced(&[by_manager(at(ahead, drain(2, 1)))], &signed);
        assert_eq!(store.next_time(&drain(3, 1).key(), now), Ok(ahead.next().unwrap()));
        let own = (at(ahead, drain(2, 2)), certificate(2, Role::Worker, 0));
        let store = synced(&[own], &signed);
        assert_eq!(store.next_time(&drain(3, 1).key(), now), Ok(now), "a worker's entry affects only its own register");
        assert_eq!(store.next_time(&drain(2, 1).key(), now), Ok(ahead.next().unwrap()));
    }

    #[test]
    fn largest_timestamp_blocks_one_register_until_its_signer_is_removed() {
        let signed = signed();
        let (now, last) = (Hlc::from_ms(NOW_MS), Hlc::from_bits(u64::MAX));
        let drain = |subject, signer| spec(subject, SpecValue::Availability(Availability::Drain), 0, signer);
        let worker = (at(last, drain(2, 2)), certificate(2, Role::Worker, 0));
        assert_eq!(synced(&[worker], &signed).len(), 0, "a worker may not use it");

        let blocking = at(last, drain(2, 1));
        let role = at(last, spec(4, SpecValue::Role(Role::Worker), 0, 1));
        let mut store = synced(&[by_manager(blocking.clone()), by_manager(role)], &signed);
        assert_eq!(store.next_time(&drain(2, 3).key(), now), Err(blocking.timestamp));
        assert_eq!(store.next_time(&drain(5, 3).key(), now), Ok(now));
        let removal = spec(1, SpecValue::Removed, 0, 3);
        let removal = at(store.next_time(&removal.key(), now).unwrap(), removal);
        store.insert(StoredSpec::new(signed, removal.clone(), (by_manager(removal.clone()).1, 0)));
        assert_eq!(in_force(&store), [removal]);
        assert_eq!(store.next_time(&drain(2, 3).key(), now), Ok(now.next().unwrap()));
    }

    #[test]
    fn full_store_takes_removals_roles_drains_and_known_registers() {
        let register = |name: String| SpecValue::Register(name, Some("x".to_owned()));
        let of_cluster = |value| SpecEntry { subject: Subject::Cluster, ..spec(1, value, 1, 1) };
        let mut store = SpecStore::default();
        let (first, certified) = by_manager(of_cluster(register("0".to_owned())));
        let stored = StoredSpec::new(signed(), first, (certified, 0));
        let fill = |store: &mut SpecStore, count: usize| {
            for n in store.len()..count {
                let field = SpecField::Register(n.to_string());
                store.slots.insert((SpecKey { subject: Subject::Cluster, field }, None), n as u64);
                store.entries.insert(n as u64, stored.clone());
            }
        };
        let judged = |store: &SpecStore, entry: &SpecEntry| (store.has_room_for(&entry.slot()), store.check_new(entry));
        let new = of_cluster(register("new".to_owned()));
        fill(&mut store, SPECS_MAX - IN_FLIGHT);
        assert_eq!(judged(&store, &new), (false, Ok(())), "an entry of another node that was on its way");
        fill(&mut store, SPECS_MAX);
        let label = spec(2, SpecValue::Label("zone".to_owned(), Some("a".to_owned())), 2, 1);
        for refused in [new, label] {
            assert_eq!(judged(&store, &refused), (false, Err(SpecRefused::Full)), "{refused:?}");
        }
        let deleted =
            SpecEntry { value: SpecValue::Register("7".to_owned(), None), ..of_cluster(register(String::new())) };
        let deleted = at(Hlc::from_ms(NOW_MS + 9), deleted);
        let decisions =
            [SpecValue::Removed, SpecValue::Role(Role::Manager), SpecValue::Availability(Availability::Drain)];
        for taken in decisions.map(|value| spec(2, value, 2, 1)).into_iter().chain([deleted]) {
            assert_eq!(judged(&store, &taken), (true, Ok(())), "{taken:?}");
        }
    }

    /// A cluster replaces a machine every 18 days. It is listed as down for three days, and nothing is collected meanwhile.
    #[test]
    fn store_is_as_small_as_before_after_documents_have_come_and_gone_each_day() {
        const DOCUMENTS: u64 = 50;
        let signed = signed();
        let mut store = SpecStore::default();
        let mut number = 0;
        let mut set = |store: &mut SpecStore, name: String, value: Option<&str>| {
            number += 1;
            let value = SpecValue::Register(name, value.map(str::to_owned));
            let (entry, certified) = by_manager(SpecEntry { subject: Subject::Cluster, ..spec(1, value, number, 1) });
            assert_eq!(store.check_new(&entry), Ok(()));
            store.insert(StoredSpec::new(signed.clone(), entry, (certified, 0)));
        };
        let mut largest = 0;
        for day in 0..36 {
            for n in 0..DOCUMENTS {
                set(&mut store, format!("{day}/{n}"), Some("x"));
                set(&mut store, format!("{day}/{n}"), None);
            }
            largest = largest.max(store.len());
            if day % 18 >= 3 {
                let deletions: Vec<_> = store.deletions().collect();
                let (_, forgotten) = store.collect(&deletions);
                assert_eq!((store.len(), forgotten.len()), (1, 0), "the latest entry stays");
                assert_eq!(store.digest_of_values(), 0);
            }
        }
        assert_eq!(largest, 4 * usize::try_from(DOCUMENTS).unwrap() + 1);
        for n in 0..70_000 {
            store.collected.insert(n, Hlc::from_ms(n));
        }
        let earliest = store.collected.values().min().copied();
        let (_, forgotten) = store.collect(&[]);
        assert!(!forgotten.is_empty() && store.collected.len() <= COLLECTED_MAX);
        assert!(store.collected.values().min().copied() > earliest);
    }

    fn any_spec() -> impl Strategy<Value = (SpecEntry, Certified)> {
        let value = prop_oneof![
            Just(SpecValue::Availability(Availability::Drain)),
            Just(SpecValue::Availability(Availability::Active)),
            Just(SpecValue::Role(Role::Worker)),
            Just(SpecValue::Role(Role::Worker)),
            Just(SpecValue::Role(Role::Manager)),
            Just(SpecValue::Label("zone".to_owned(), Some("a".to_owned()))),
            Just(SpecValue::Removed),
        ];
        // A signer uses each timestamp once.
        (0_u8..4, value, 0_u64..100_000, 0_u8..4, 0_u64..3).prop_map(|(subject, value, at, signer, kind)| {
            let role = if kind == 0 { Role::Worker } else { Role::Manager };
            (spec(subject, value, at, signer), certificate(signer, role, kind * 30_000))
        })
    }

    proptest! {
        #[test]
        fn entries_in_force_do_not_depend_on_the_order_of_arrival(
            (specs, shuffled) in proptest::collection::vec(any_spec(), 1..14)
                .prop_map(|mut all| {
                    all.sort_by_key(|(spec, _)| spec.timestamp);
                    all.dedup_by_key(|(spec, _)| spec.timestamp);
                    all
                })
                .prop_flat_map(|all| (Just(all.clone()), Just(all).prop_shuffle()))
        ) {
            let signed = signed();
            let (a, b) = (synced(&specs, &signed), synced(&shuffled, &signed));
            prop_assert_eq!(in_force(&a), in_force(&b));
            prop_assert_eq!(a.digest(), b.digest());
            prop_assert_eq!(a.slots.len(), a.entries.len());
            prop_assert_eq!(a.by_time.len(), a.entries.len());
            // After a restart, the store is the same.
            let (roles, registers): (Vec<_>, Vec<_>) =
                b.entries.values().cloned().partition(|stored| is_authority_slot(&stored.spec.slot()));
            let mut loaded = SpecStore::default();
            loaded.load(roles);
            loaded.load(registers);
            prop_assert_eq!(in_force(&loaded), in_force(&b));
            prop_assert_eq!((loaded.digest(), &loaded.by_time), (b.digest(), &b.by_time));
        }
    }
}
