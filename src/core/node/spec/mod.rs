//! Spec: what operators want of nodes and of the cluster (availability, role, labels, join tokens, CA, removal).
//!
//! A spec entry is signed by the node that makes it ([`Spec::sign_changes`]), stored by the caller, then applied like an
//! entry of another node ([`Command::OwnSpecsStored`](super::Command::OwnSpecsStored)). So no other node learns of an entry
//! that a crash could undo. Entries are stored ([`Effect::StoreSpec`]), reported to listeners and broadcast. Anti-entropy
//! finds what broadcasts have missed.
//!
//! [`Spec::accept`] takes each entry and returns what has changed. `Node::specs_changed` passes that on: a spec entry can
//! change the member list, remove a member, or lead to another certificate of this node.
//!
//! | module | part |
//! |---|---|
//! | `store` | which entries are in force, and what clocks have to do with it (pure) |
//! | `broadcast` | sends new entries over the tree, and repairs losses |
//! | `gossip` | takes its place until this node has synced |
//! | `anti_entropy` | comparison with another node |
//! | `deletions` | when deletions are collected |
//! | `proofs` | the signatures of the latest collected deletions |
//! | `handover` | how new nodes get the deletions |
//! | `replaced` | earlier values, for entries that turn out to be void |
//! | `ca_rotation` | trusted CAs, and signatures under a new one |
//! | `admissions` | which nodes count until the CA of a removed manager is replaced (pure) |

pub(in crate::node) mod admissions;
mod anti_entropy;
mod broadcast;
pub(in crate::node) mod ca_rotation;
mod deletions;
mod gossip;
mod handover;
pub(in crate::node) mod proofs;
mod replaced;
pub(in crate::node) mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use self::admissions::Rolls;
pub(super) use self::anti_entropy::Received;
use self::anti_entropy::ReceivedSpecs;
use self::broadcast::Broadcasts;
pub(super) use self::broadcast::News;
use self::deletions::Collection;
use self::handover::Handover;
use self::proofs::Proofs;
use self::replaced::Replaced;
use self::store::{EntryChange, Outcome, SPECS_MAX, SpecStore, StoredSpec};
use super::cause::Cause;
use super::config::Config;
use super::context::{Context, Phase, RpcPurpose};
use super::events::{Effect, Event, LoadedSpec, Peer};
use super::members::broadcast_queue::BroadcastQueue;
use super::members::member_list::MemberList;
use super::members::stored_meta::StoredMeta;
use super::mutants::Mutant;
use super::spec_refused::SpecRefused;
use super::time::{Instant, Now};
use crate::record::spec::{
    CLOCK_MS_MAX, Hlc, LABELS_MAX, NodeSpec, Slot, SpecEntry, SpecField, SpecKey, SpecText, SpecValue, Subject,
    Timestamp,
};
use crate::record::{ClusterId, NodeId, RecordError, Role};
use crate::wire::certificate::{Anchors, Certified, Credential};
use crate::wire::rpc::{Reply, Request};
use crate::wire::signed_spec::{Batch, SignedSpec, SpecVersion, slot_hash};

/// Spec entries in one message, at most: each costs the receiver a signature verification, some 60 µs.
const SPECS_AT_ONCE: usize = 128;
/// Entries that one start stores again, at most.
const STORED_AGAIN_MAX: usize = 65_536;
/// Time-out of an RPC.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A change that an operator asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpecChange {
    /// The node or the cluster.
    pub subject: Subject,
    /// The new value.
    pub value: SpecValue,
    /// The operator's reason.
    pub reason: Option<String>,
    /// Until when the change is to be carried out, in milliseconds since the Unix epoch.
    pub deadline_ms: Option<u64>,
}

/// A change was refused. Nothing was changed, not even by the other changes of the same call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SpecChangeError {
    /// A value exceeds a limit.
    #[error(transparent)]
    Invalid(#[from] RecordError),
    /// Only managers may make this change.
    #[error("this node is a worker: only managers decide about nodes; ask on a manager (see 'gossipctl members')")]
    NotManager,
    /// No remaining manager has signed for this node.
    #[error(
        "this node has no rights of a manager, as no remaining manager has admitted it; run 'gossipctl join-token manager' on a manager, and here the command that it prints"
    )]
    NotAdmitted,
    /// This node has yielded its id, and sends nothing.
    #[error(
        "another machine runs with this node's identity, so no member would get this change; make it on another manager, and see 'gossipctl status'"
    )]
    Muted,
    /// A worker may only pause or drain itself.
    #[error("this node is a worker: it may pause or drain itself, and only a manager makes it active again")]
    WorkerMayOnlyPause,
    /// There is no such node.
    #[error("there is no node {0}")]
    Unknown(NodeId),
    /// The node was removed.
    #[error("node {0} was removed from the cluster")]
    Removed(NodeId),
    /// The node is the last manager.
    #[error(
        "node {0} is the last manager: without a manager, no node can join and no spec can change; promote another node first"
    )]
    LastManager(NodeId),
    /// The node would have too many labels.
    #[error("node {0} would have more than {LABELS_MAX} labels")]
    Labels(NodeId),
    /// The entry in force has a timestamp that only a modified program makes, and no entry of this node can be later.
    #[error(
        "node {0} has signed the entry in force with a false date, which no later one can follow: remove that node on a manager ('gossipctl node rm --force {0}'), and its entry is void"
    )]
    Blocked(NodeId),
    /// The cluster has the largest number of entries.
    #[error(
        "the cluster stores {SPECS_MAX} settings, deleted ones included, and takes no new label, config or service name: use a name that exists or existed; drain, roles and removals still work"
    )]
    Full,
}

/// An entry that was made here is not in force.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the change of this node ({}) is not in force: {}", SpecText(.spec), reason(.by.as_deref()))]
pub struct Superseded {
    /// The entry that was made here.
    pub spec: Box<SpecEntry>,
    /// The entry that is in force instead.
    pub by: Option<Arc<SpecEntry>>,
}

fn reason(by: Option<&SpecEntry>) -> String {
    by.map_or_else(
        || "this node may not make it any more".to_owned(),
        |by| format!("another change came later ({})", SpecText(by)),
    )
}

/// What has become of an entry that has arrived.
#[derive(Debug)]
pub(super) enum Arrival {
    /// It is known, or was refused.
    Ignored,
    /// It is a value whose deletion was collected. This manager deletes it again, with this entry.
    Deleted(SignedSpec),
    /// The entry is known, and now has a signature under a later CA.
    Resigned,
    /// It is stored, in the slot with this hash.
    New(u64, Outcome),
}

/// An entry that was refused.
struct Refused {
    signed: SignedSpec,
    entry: SpecEntry,
}

/// State of the spec: the entries, what has to be stored and sent, and this node's credential.
pub(super) struct Spec {
    cluster: ClusterId,
    anchors: Anchors,
    /// CAs that this node has got with its certificate, and whose first step it has not seen.
    given_cas: Vec<Vec<u8>>,
    credential: Credential,
    store: SpecStore,
    replaced: Replaced,
    /// Entries that are not on the disk yet, by slot.
    unstored: BTreeMap<u64, Arc<SignedSpec>>,
    /// The first slot whose entry turned out to be void during the present step of anti-entropy.
    emptied: Option<u64>,
    received: ReceivedSpecs,
    /// When the last reply to a comparison arrived that goes on.
    compared_at: Option<Instant>,
    collection: Collection,
    proofs: Proofs,
    handover: Handover,
    /// Deleted values that have come back to this worker, by slot. A manager has to see them.
    returned: BTreeMap<u64, SignedSpec>,
    broadcasts: Broadcasts,
    gossip: BroadcastQueue<Slot>,
    /// The time of the last entry that this node has made.
    last_made: Hlc,
}

impl Spec {
    pub(super) fn new(cluster: ClusterId, anchors: Anchors, credential: Credential) -> Self {
        Self {
            cluster,
            given_cas: anchors.certificates().map(<[u8]>::to_vec).collect(),
            anchors,
            store: SpecStore::of(credential.certified().id),
            credential,
            replaced: Replaced::default(),
            unstored: BTreeMap::new(),
            emptied: None,
            received: ReceivedSpecs::default(),
            compared_at: None,
            collection: Collection::default(),
            proofs: Proofs::default(),
            handover: Handover::default(),
            returned: BTreeMap::new(),
            broadcasts: Broadcasts::new(),
            gossip: BroadcastQueue::default(),
            last_made: Hlc::default(),
        }
    }

    pub(super) fn set_anchors(&mut self, anchors: Anchors) {
        self.given_cas = anchors.certificates().map(<[u8]>::to_vec).collect();
        self.anchors = anchors;
    }

    /// Returns the former credential.
    pub(super) const fn set_credential(&mut self, credential: Credential) -> Credential {
        std::mem::replace(&mut self.credential, credential)
    }

    /// Whether the owner of the metadata has signed it, and has the role that the metadata names.
    pub(super) fn is_valid_meta(&self, meta: &StoredMeta) -> bool {
        let certified = meta.signed.verify(self.cluster, &self.anchors);
        certified.is_ok_and(|certified| meta.decoded.as_ref().is_none_or(|meta| meta.role == certified.role))
    }

    /// The digest to compare with a member. Equal digests mean equal spec entries, apart from deletions.
    pub(super) const fn digest(&self) -> u128 {
        self.store.digest_of_values()
    }

    /// A member has sent the same digest as this node's.
    pub(super) fn digest_is_equal(&mut self, member: NodeId) {
        self.collection.confirm(member);
    }

    /// Number of entries.
    pub(super) fn len(&self) -> usize {
        self.store.len()
    }

    /// All entries in force.
    pub(super) fn in_force(&self) -> impl Iterator<Item = &Arc<SpecEntry>> {
        self.store.in_force()
    }

    /// See [`Node::registers`](super::Node::registers).
    pub(super) fn registers<'a>(&'a self, prefix: &str) -> impl Iterator<Item = &'a Arc<SpecEntry>> {
        self.store.registers(prefix)
    }

    /// The entry in force under a key.
    pub(super) fn get(&self, key: &SpecKey) -> Option<Arc<SpecEntry>> {
        self.store.get(key).map(|held| Arc::clone(&held.spec))
    }

    /// When the setting with this key was made, changed or deleted last.
    pub(super) fn changed_at(&self, key: &SpecKey) -> Option<Hlc> {
        let collected = || self.store.collected(slot_hash(&(key.clone(), None)));
        self.get(key).map(|entry| entry.timestamp.at).or_else(collected)
    }

    /// The entry in a slot, in force or not.
    pub(super) fn held(&self, slot: &Slot) -> Option<&StoredSpec> {
        self.store.in_slot(slot)
    }

    /// The spec of a node.
    pub(super) fn node_spec(&self, node: NodeId) -> NodeSpec {
        self.store.node_spec(node)
    }

    // ---- removed nodes -------------------------------------------------------------------------------------------

    /// The entry that removed a node from the cluster.
    pub(super) fn removal(&self, node: NodeId) -> Option<&StoredSpec> {
        self.store.removal(node)
    }

    /// Whether a node was removed from the cluster.
    pub(super) fn is_removed(&self, core: &Context, node: NodeId) -> bool {
        self.store.removal(node).is_some() && !core.config.has(Mutant::AcceptRemoved)
    }

    pub(super) const fn rolls(&self) -> &Rolls {
        self.store.rolls()
    }

    /// Answers a removed node with the entry that removed it, and nothing else.
    pub(super) fn answer_removed(&self, core: &Context, peer: Peer) -> Option<Reply> {
        let held = self.store.removal(peer.id).filter(|_| self.is_removed(core, peer.id))?;
        Batch::by_signer(std::iter::once(&*held.signed)).pop().map(Reply::Removed)
    }

    // ---- disk ----------------------------------------------------------------------------------------------------

    /// Has an entry stored.
    fn store_entry(&mut self, core: &mut Context, slot: u64, spec: Arc<SignedSpec>) {
        self.unstored.insert(slot, Arc::clone(&spec));
        core.effect(Effect::StoreSpec { slot, spec });
    }

    /// An entry that was made here is on the disk, and is not in force: what the disk has to hold instead.
    pub(super) fn correct_disk(&mut self, core: &mut Context, slot: u64) {
        // A later entry has arrived meanwhile, and was overwritten on the disk.
        match self.store.by_hash(slot).map(|held| Arc::clone(&held.signed)) {
            Some(later) => self.store_entry(core, slot, later),
            None => self.store_empty_slot(core, slot),
        }
    }

    /// An entry that was made here was replaced on its way to the disk. It comes into force if the later entry turns out to be void.
    pub(super) fn keep_overtaken(&mut self, slot: u64, signed: SignedSpec) {
        self.replaced.keep(slot, Arc::new(signed));
    }

    /// An entry is on the disk. A later one in its slot may not be yet.
    pub(super) fn stored(&mut self, slot: u64, spec: &Arc<SignedSpec>) {
        if self.unstored.get(&slot) == Some(spec) {
            self.unstored.remove(&slot);
        }
    }

    /// Whether this node has all of these versions, or later ones, on its disk.
    pub(super) fn has_stored(&self, core: &Context, versions: &[SpecVersion]) -> bool {
        let has_all = versions.iter().all(|SpecVersion { slot, timestamp, .. }| {
            self.store.knows(*slot, *timestamp) && !self.unstored.contains_key(slot)
        });
        has_all || core.config.has(Mutant::FalseAcks)
    }

    // ---- changes by operators ------------------------------------------------------------------------------------

    /// Signs spec entries. They are not in force yet: the caller stores them, then passes them to
    /// [`Command::OwnSpecsStored`](super::Command::OwnSpecsStored). `managers` are all that have not left.
    ///
    /// # Errors
    /// [`SpecChangeError`] for the first change that is refused; then no entry is signed.
    pub(super) fn sign_changes(
        &mut self,
        core: &Context,
        members: &MemberList,
        now: Now,
        mut managers: Vec<NodeId>,
        changes: Vec<SpecChange>,
    ) -> Result<Vec<SignedSpec>, SpecChangeError> {
        if matches!(core.phase, Phase::Muted { .. }) {
            return Err(SpecChangeError::Muted);
        }
        let mut entries = Vec::with_capacity(changes.len());
        for SpecChange { subject, value, reason, deadline_ms } in changes {
            let at = self.next_time(core, now, &SpecKey { subject, field: value.field() })?;
            let timestamp = Timestamp { at, signer: core.me.id };
            let entry = SpecEntry { subject, value, reason, deadline_ms, timestamp };
            self.check_change(core, members, &entry, &mut managers)?;
            // A later time follows a false one, and has to stay the only one.
            if at.ms() <= CLOCK_MS_MAX {
                self.last_made = at;
            }
            entries.push(entry);
        }
        check_labels(members, &entries)?;
        share_time(&mut entries);
        Ok(entries.iter().map(|entry| SignedSpec::sign(entry, self.cluster, &self.credential)).collect())
    }

    /// The time for a new entry under `key`.
    fn next_time(&self, core: &Context, now: Now, key: &SpecKey) -> Result<Hlc, SpecChangeError> {
        let clock = Hlc::from_clock(now.unix_ms);
        if core.config.has(Mutant::WallClock) {
            return Ok(clock);
        }
        let Self { store, credential, last_made, .. } = self;
        // The last entry of this node may still be on its way to the disk.
        let earliest = last_made.next().map_or(clock, |next| next.max(clock));
        let at = store.next_time(key, earliest).map_err(|replaced| SpecChangeError::Blocked(replaced.signer))?;
        match store.get(key) {
            Some(held) if at.ms() > CLOCK_MS_MAX && credential.certified().role == Role::Worker => {
                Err(SpecChangeError::Blocked(held.spec.timestamp.signer))
            }
            _ => Ok(at),
        }
    }

    fn check_change(
        &self,
        core: &Context,
        members: &MemberList,
        entry: &SpecEntry,
        managers: &mut Vec<NodeId>,
    ) -> Result<(), SpecChangeError> {
        entry.validate()?;
        let (me, store) = (core.me.id, &self.store);
        if !store.permits(self.credential.certified(), entry) {
            let is_own = matches!(entry.value, SpecValue::Availability(_)) && entry.subject == Subject::Node(me);
            return Err(if is_own { SpecChangeError::WorkerMayOnlyPause } else { SpecChangeError::NotManager });
        }
        // The CA of `init --force-new-cluster` is not trusted yet.
        if self.anchors.issuer(self.credential.certificate()).is_some_and(|ca| store.rolls().refuses(entry, ca)) {
            return Err(SpecChangeError::NotAdmitted);
        }
        if let Subject::Node(node) = entry.subject {
            if store.removal(node).is_some() {
                return Err(SpecChangeError::Removed(node));
            }
            // A manager that was off so long that all have forgotten it still has its role, and may come back.
            let is_known = node == me || members.get(node).is_some() || store.node_spec(node).role().is_some();
            // A forgotten member may come back, too. The caller makes sure that it was one.
            if !is_known && entry.value != SpecValue::Removed {
                return Err(SpecChangeError::Unknown(node));
            }
            if entry.value == SpecValue::Role(Role::Manager) && !managers.contains(&node) {
                managers.push(node);
            }
            if matches!(entry.value, SpecValue::Removed | SpecValue::Role(Role::Worker)) && managers.contains(&node) {
                managers.retain(|manager| *manager != node);
                if managers.is_empty() {
                    return Err(SpecChangeError::LastManager(node));
                }
            }
        }
        // The entry is later than all that it could conflict with.
        if store.has_room_for(&entry.slot()) { Ok(()) } else { Err(SpecChangeError::Full) }
    }

    /// Whether a demotion or removal has made an entry void since this node has signed it.
    pub(super) fn is_void(&self, signed: &SignedSpec) -> bool {
        let is_refused = |entry: SpecEntry| {
            self.verify_own(signed, &entry).is_ok_and(|(certified, _)| !self.store.may_store(certified, &entry))
        };
        self.store.was_revoked(self.credential.certified().id) && signed.entry().is_ok_and(is_refused)
    }

    /// The first of these entries, all made here, that is not in force. An entry counts as in force if another manager
    /// has set the same value, or if it is a step of a CA rotation that later steps have followed.
    pub(super) fn first_superseded(&self, made: &[SignedSpec]) -> Option<Superseded> {
        made.iter().filter_map(|signed| signed.entry().ok()).find_map(|entry| {
            let key = entry.key();
            let current = self.get(&key);
            let removal = || self.get(&SpecKey { field: SpecField::Removed, ..key.clone() });
            let is_in_force = match &current {
                Some(current) => {
                    current.value == entry.value || (key.field == SpecField::Ca && current.timestamp >= entry.timestamp)
                }
                // The deletion was collected.
                None => entry.is_deletion() && removal().is_none(),
            };
            (!is_in_force).then(|| Superseded { by: current.or_else(removal), spec: Box::new(entry) })
        })
    }

    // ---- entries of all nodes ------------------------------------------------------------------------------------

    /// Loads the entries of the last process from the disk. Returns the nodes that they are about.
    pub(super) fn load(
        &mut self,
        core: &mut Context,
        stored: Vec<LoadedSpec>,
        collected: Vec<(u64, Hlc)>,
        proofs: Vec<SignedSpec>,
    ) -> BTreeSet<NodeId> {
        // Which signatures count depends on the CAs, and which registers are valid on roles and removals.
        let (mut cas, mut roles, mut registers) = (Vec::new(), Vec::new(), Vec::new());
        for loaded in stored {
            match loaded.signed.entry() {
                Ok(entry) if entry.key().field == SpecField::Ca => cas.push((loaded, entry)),
                Ok(entry) if entry.slot().1.is_some() => roles.push((loaded, entry)),
                Ok(entry) => registers.push((loaded, entry)),
                Err(_) => core.stats.count_spec_refused(SpecRefused::Malformed),
            }
        }
        let (mut left, mut steps, mut void) = (STORED_AGAIN_MAX, Vec::new(), BTreeSet::new());
        let given = self.anchors.clone();
        for (group, are_registers) in [(cas, false), (roles, false), (registers, true)] {
            if are_registers {
                self.add_introduced_cas();
            }
            // The steps are loaded again with the roles. Without the roles, the void step of a demoted manager has replaced earlier steps.
            let mut held = std::mem::take(&mut steps);
            held.reserve(group.len());
            for (LoadedSpec { signed, is_verified }, entry) in group {
                let slot = entry.slot();
                let stored = match self.check_loaded(signed, is_verified, entry) {
                    Ok(stored) => stored,
                    Err(refused) => {
                        void.extend((refused == SpecRefused::Stale).then_some(slot));
                        core.stats.count_spec_refused(refused);
                        continue;
                    }
                };
                if !is_verified && left > 0 {
                    // The next start need not verify it.
                    left -= 1;
                    core.effect(Effect::StoreSpec { slot: stored.version().slot, spec: Arc::clone(&stored.signed) });
                }
                steps.extend((stored.spec.key().field == SpecField::Ca).then(|| stored.clone()));
                held.push(stored);
            }
            if !held.is_empty() {
                void.extend(self.store.load(held));
            }
        }
        // The last process has ended before it could delete them. Entries that this version cannot read or verify stay.
        for slot in void.iter().filter(|slot| self.store.in_slot(slot).is_none()) {
            core.effect(Effect::DeleteSpec { slot: slot_hash(slot), deleted_at: None, proof: None });
        }
        self.store.load_collected(collected);
        self.anchors = given;
        self.follow_cas();
        self.load_proofs(core, proofs);
        self.store.in_force().filter_map(|entry| node_of(entry.subject)).collect()
    }

    fn check_loaded(&self, signed: SignedSpec, is_verified: bool, entry: SpecEntry) -> Result<StoredSpec, SpecRefused> {
        let verified = match is_verified {
            true => self.verify_stored(&signed, &entry),
            false => self.verify(&signed, &entry),
        }?;
        self.store.check_new(&entry)?;
        Ok(StoredSpec::new(signed, entry, verified))
    }

    /// Takes an entry from any source. The caller passes on what has changed.
    pub(super) fn accept(&mut self, core: &mut Context, now: Now, signed: SignedSpec, news: News) -> Arrival {
        let held = match self.check(&core.config, signed, news) {
            Ok(Some(held)) => held,
            Ok(None) => return Arrival::Ignored,
            Err((refused, entry)) => {
                core.stats.count_spec_refused(refused);
                let stale = entry.filter(|_| refused == SpecRefused::Stale);
                let deletion = stale.and_then(|stale| self.delete_again(core, now, *stale));
                return deletion.map_or(Arrival::Ignored, Arrival::Deleted);
            }
        };
        if self.store.in_slot(&held.spec.slot()).is_some_and(|kept| kept.is_same_entry(&held)) {
            self.replace_proof(core, held);
            return Arrival::Resigned;
        }
        let held = self.resign_if_older(held);
        let (slot, signed) = (held.spec.slot(), Arc::clone(&held.signed));
        let hash = held.version().slot;
        self.broadcasts.note_certificate(signed.certificate());
        self.replaced.note(hash, self.store.in_slot(&slot));
        let mut outcome = self.store.insert(held);
        self.undo_void_entries(core, now, &mut outcome);
        if outcome.are_rolls_changed || outcome.changes.iter().any(lifts_refusals) {
            self.compare_again(0);
        }
        if !core.config.has(Mutant::SkipStore) {
            self.store_entry(core, hash, signed);
        }
        Arrival::New(hash, outcome)
    }

    /// Checks an entry: cheap checks first, signatures last. `None`: it is known. A refused entry is returned if it can be
    /// decoded.
    fn check(
        &self,
        config: &Config,
        signed: SignedSpec,
        news: News,
    ) -> Result<Option<StoredSpec>, (SpecRefused, Option<Box<Refused>>)> {
        let entry = signed.entry().map_err(|_| (SpecRefused::Malformed, None))?;
        let known = self.store.in_slot(&entry.slot());
        if let Some(known) = known.filter(|held| held.spec.timestamp == entry.timestamp) {
            return Ok(self.newer_proof(known, signed));
        }
        match self.check_new(config, &signed, &entry, news) {
            Ok(verified) => Ok(Some(StoredSpec::new(signed, entry, verified))),
            Err(refused) => Err((refused, Some(Box::new(Refused { signed, entry })))),
        }
    }

    fn check_new(
        &self,
        config: &Config,
        signed: &SignedSpec,
        entry: &SpecEntry,
        news: News,
    ) -> Result<(Certified, u32), SpecRefused> {
        match self.store.check_new(entry) {
            Err(SpecRefused::Stale) if config.has(Mutant::OlderSpec) => {}
            judged => judged?,
        }
        let verified = if config.has(Mutant::TrustUnsigned) {
            (self.credential.certified(), 0)
        } else if news == News::Own {
            self.verify_own(signed, entry)?
        } else {
            self.verify(signed, entry)?
        };
        if !self.store.may_store(verified.0, entry) && !config.has(Mutant::TrustDemoted) {
            return Err(SpecRefused::NotEntitled);
        }
        if self.store.is_of_stranger(entry, verified.1) {
            return Err(SpecRefused::NotEntitled);
        }
        Ok(verified)
    }

    /// Slots are empty now: deletes their entries from the disk. With the time of a deletion that was collected.
    pub(super) fn forget(&mut self, core: &mut Context, removed: Vec<(Slot, Option<Hlc>)>) {
        for (slot, deleted_at) in removed {
            let hash = slot_hash(&slot);
            self.gossip.remove(&slot);
            self.unstored.remove(&hash);
            if deleted_at.is_none() {
                self.compare_again(hash);
            }
            core.effect(Effect::DeleteSpec { slot: hash, deleted_at, proof: self.proof(hash).cloned() });
        }
    }

    /// The entry in this slot was void: the present comparison goes back to it.
    fn compare_again(&mut self, slot: u64) {
        self.emptied = Some(self.emptied.map_or(slot, |first| first.min(slot)));
    }
}

/// Whether a removal or a step of a rotation has turned out to be void. While it was in force, entries in any slot may have been refused as stale.
fn lifts_refusals(EntryChange { key, old, new }: &EntryChange) -> bool {
    let timestamp = |entry: &Option<Arc<SpecEntry>>| entry.as_ref().map(|entry| entry.timestamp);
    matches!(key.field, SpecField::Removed | SpecField::Ca) && timestamp(new) < timestamp(old)
}

/// Tells listeners that another entry is in force for a key. Returns the cause.
pub(super) fn publish(core: &mut Context, change: &EntryChange) -> Cause {
    let by = change.new.as_ref().or(change.old.as_ref()).map(|entry| entry.timestamp.signer);
    let cause = by.map_or(Cause::Local, Cause::Spec);
    core.revision += 1;
    if !core.config.has(Mutant::HideSpecEvents) {
        let (old, new) = (change.old.clone(), change.new.clone());
        core.effect(Event::Spec { revision: core.revision, cause, old, new });
    }
    cause
}

/// Gives registers that are written together the same time, so that a write of another manager is earlier or later than all of them.
/// A register that follows a false date keeps its later time.
fn share_time(entries: &mut [SpecEntry]) {
    let times = entries.iter().map(|entry| entry.timestamp.at);
    let latest = times.filter(|at| at.ms() <= CLOCK_MS_MAX).max().unwrap_or_default();
    let slots: BTreeSet<_> = entries.iter().map(SpecEntry::slot).collect();
    if slots.len() == entries.len() && entries.iter().all(|entry| matches!(entry.value, SpecValue::Register(..))) {
        entries.iter_mut().for_each(|entry| entry.timestamp.at = entry.timestamp.at.max(latest));
    }
}

/// Checks that no node gets too many labels.
fn check_labels(members: &MemberList, entries: &[SpecEntry]) -> Result<(), SpecChangeError> {
    for entry in entries {
        let Subject::Node(node) = entry.subject else { continue };
        let mut keys: BTreeSet<_> = members.spec(node).labels.keys().cloned().collect();
        for other in entries.iter().filter(|other| other.subject == entry.subject) {
            match &other.value {
                SpecValue::Label(key, Some(_)) => keys.insert(key.clone()),
                SpecValue::Label(key, None) => keys.remove(key),
                _ => continue,
            };
        }
        if keys.len() > LABELS_MAX {
            return Err(SpecChangeError::Labels(node));
        }
    }
    Ok(())
}

/// Sends entries over TLS, if there are any.
fn push(core: &mut Context, addr: SocketAddr, id: NodeId, specs: Vec<Batch>) {
    if !specs.is_empty() {
        core.rpc(addr, Some(id), RpcPurpose::PushState, &Request::PushSpecs { specs }, TIMEOUT);
    }
}

/// The node that an entry is about.
pub(super) const fn node_of(subject: Subject) -> Option<NodeId> {
    match subject {
        Subject::Node(node) => Some(node),
        Subject::Cluster => None,
    }
}

#[cfg(test)]
impl Spec {
    pub(super) const fn store(&self) -> &SpecStore {
        &self.store
    }

    pub(super) const fn store_mut(&mut self) -> &mut SpecStore {
        &mut self.store
    }

    pub(super) const fn anchors(&self) -> &Anchors {
        &self.anchors
    }
}
