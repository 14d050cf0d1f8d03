//! The member list: what SWIM knows of each node, and the node metadata.
//!
//! [`MemberList::apply`] follows the same rules as foca, and gets the same updates. So the list always equals foca's
//! own one ([`Node::member_list_errors`](crate::node::Node::member_list_errors) checks it). It is needed all the same: foca's
//! list has no index by id, does not say whether an update would change anything, and does not return the state before
//! a change.
//!
//! # Compact storage
//! A daemon has one [`Entry`] per member; a simulated cluster has one per pair of members. So an entry has only 32
//! bytes:
//! * Identities and metadata are behind an `Arc`. In a simulation, all nodes share them ([`SharedCache`]).
//! * Data that only few entries have is outside: [`Link`] for members that this node was in touch with, maintenance
//!   windows and specs in maps.
//! * Indexes have 3 bytes ([`Index24`]), since an [`IdMap`] holds fewer than 2^24 items. Times have 6 ([`Millis48`]).
//!
//! There are three vectors, `entries`, `active` and `links`. They refer to each other by index:
//!
//! | reference | back-reference |
//! |---|---|
//! | `entries[i].active_index == a` | `active[a] == i` |
//! | `entries[i].link_index == l` | `links[l].entry_index == i` |
//!
//! A `swap_remove` moves the last item into the gap. References to the moved item have to follow:
//! * in `entries`: [`MemberList::repair_references`] corrects `active` and `links`;
//! * in `active`: [`MemberList::set_active`] corrects `active_index`;
//! * in `links`: [`MemberList::remove`] corrects `link_index`.
//!
//! [`MemberList::remove_pending`] moves many entries at once, so it corrects the references to all of them.
//!
//! # Invariants
//! * Each reference above has its back-reference.
//! * `active` refers to exactly those entries that are alive or suspect. They cannot be removed.
//! * Each entry has an identity, metadata or both. Its id never changes.
//! * An entry without identity is *pending*: its metadata was stored a moment ago, and the caller lists it next. It has no
//!   link. `pending_metas` counts these entries.
//! * `digest` is the sum of [`Entry::digest_part`] over all entries.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::ChaCha12Rng;

use super::distances::{Distances, NEAR};
use super::member::{FocaIdentity, Identity, Member, SwimState};
use super::protocols::known_to;
use super::shared_cache::SharedCache;
use super::stored_meta::{StoredMeta, digest_part};
use crate::node::time::Instant;
use crate::record::id_map::{HasId, IdMap};
use crate::record::spec::NodeSpec;
use crate::record::{NodeId, NodeMeta, Role, Status, Version};
use crate::wire::DecodeError;
use crate::wire::evidence::{Evidence, FailureReport, Signature};
use crate::wire::protocol::Protocol;
use crate::wire::rpc::Liveness;
use crate::wire::signed_meta::{Head, SignedMeta};

/// Pending entries, at most. More metadata of unknown nodes is dropped.
const PENDING_METAS_MAX: usize = 4_096;

/// `count` different random numbers below `end`, or all if there are fewer.
pub(in crate::node) fn draw(rng: &mut ChaCha12Rng, end: usize, count: usize) -> Vec<usize> {
    let mut chosen: Vec<usize> = Vec::with_capacity(count.min(end));
    if end <= count {
        chosen.extend(0..end);
    }
    while chosen.len() < count.min(end) {
        let at = rng.random_range(0..end);
        if !chosen.contains(&at) {
            chosen.push(at);
        }
    }
    chosen
}

/// A listed member, borrowed from the list. [`Member`] is the owned form.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct MemberRef<'a> {
    pub(in crate::node) swim: SwimState,
    pub(in crate::node) status: Status,
    pub(in crate::node) since_ms: u64,
    pub(in crate::node) meta: Option<&'a Arc<NodeMeta>>,
    pub(in crate::node) heard: Instant,
    pub(in crate::node) rtt: Option<Duration>,
    pub(in crate::node) tcp_only: bool,
    list: &'a MemberList,
}

impl MemberRef<'_> {
    /// Same as [`Member::role`].
    pub(in crate::node) fn role(&self) -> Option<Role> {
        if !self.list.is_admitted(self.swim.identity.id) {
            return Some(Role::Worker);
        }
        let spec = self.list.specs.get(&self.swim.identity.id);
        spec.and_then(|spec| spec.role()).or(self.meta.map(|meta| meta.role))
    }

    /// The latest protocol that messages to this member may have.
    pub(in crate::node) fn protocol(&self) -> Protocol {
        known_to(self.meta.map(AsRef::as_ref))
    }
}

impl From<MemberRef<'_>> for Member {
    fn from(member: MemberRef<'_>) -> Self {
        let MemberRef { swim, status, since_ms, meta, heard, rtt, tcp_only, list } = member;
        let (distance, decided) = (list.distances.get(swim.identity.id, rtt), list.spec(swim.identity.id));
        let (meta, is_unreached) = (meta.cloned(), list.is_unreached(swim.identity.id));
        Self {
            swim,
            status,
            since_ms,
            meta,
            heard,
            rtt,
            distance,
            tcp_only,
            is_unreached,
            is_cut_off: false,
            is_admitted: list.is_admitted(swim.identity.id),
            spec: decided,
        }
    }
}

/// A listed member before and after an update; `old` is `None` if it was not listed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::node) struct Change {
    pub(in crate::node) old: Option<Member>,
    pub(in crate::node) new: Member,
}

/// All nodes that this node knows, without itself.
#[derive(Debug, Default)]
pub(in crate::node) struct MemberList {
    entries: IdMap<Entry>,
    /// Indexes of the entries that are alive or suspect, in no particular order. Random members are drawn from it.
    active: Vec<u32>,
    /// Their ids in order, once a change has needed them.
    ring: OnceLock<Vec<NodeId>>,
    links: Vec<Link>,
    /// Ends of maintenance windows.
    maintenance: BTreeMap<NodeId, Instant>,
    /// Active members that this node does not reach itself.
    unreached: BTreeSet<NodeId>,
    /// What proves the state of members that are not alive in incarnation 0, and the state that it proves.
    evidence: BTreeMap<NodeId, (SwimState, Evidence)>,
    /// How often members have reported others that then refuted it, since the last [`MemberList::halve_wrong_reports`].
    pub(in crate::node) wrong_reports: BTreeMap<NodeId, u32>,
    /// Specs that are not empty, of listed and unlisted nodes.
    specs: BTreeMap<NodeId, Arc<NodeSpec>>,
    /// The spec of all other nodes.
    empty_spec: Arc<NodeSpec>,
    /// The nodes that count; `None`: all nodes.
    admitted: Option<Arc<BTreeSet<NodeId>>>,
    pending_metas: usize,
    digest: u128,
    distances: Distances,
    cache: Option<SharedCache>,
}

impl MemberList {
    /// Shares identities and metadata with other simulated nodes.
    pub(in crate::node) fn set_cache(&mut self, cache: SharedCache) {
        self.cache = Some(cache);
    }

    // ---- getters -------------------------------------------------------------------------------------------------

    fn entry(&self, id: NodeId) -> Option<&Entry> {
        self.entries.at(self.entries.place(id)?)
    }

    /// `None` if the entry is pending.
    fn member_ref<'a>(&'a self, entry: &'a Entry) -> Option<MemberRef<'a>> {
        let link = entry.link_index.get().and_then(|at| self.links.get(at));
        Some(MemberRef {
            swim: entry.swim()?,
            status: entry.status,
            since_ms: entry.since_ms.get(),
            meta: entry.meta.as_ref().and_then(|meta| meta.decoded.as_ref()),
            heard: link.map_or(Instant::ZERO, |link| link.heard),
            rtt: link.and_then(|link| link.rtt_us.checked_sub(1)).map(|us| Duration::from_micros(us.into())),
            tcp_only: link.is_some_and(|link| link.tcp_only),
            list: self,
        })
    }

    /// All listed members, in no particular order.
    pub(in crate::node) fn iter(&self) -> impl Iterator<Item = MemberRef<'_>> {
        self.entries.iter().filter_map(|entry| self.member_ref(entry))
    }

    /// Members that are alive or suspect, in no particular order.
    pub(in crate::node) fn iter_active(&self) -> impl Iterator<Item = MemberRef<'_>> {
        self.entries.iter().filter(|entry| entry.is_active()).filter_map(|entry| self.member_ref(entry))
    }

    /// The members that have signed their listed identities, with that metadata. This node can tell others of them.
    pub(in crate::node) fn iter_signed(&self) -> impl Iterator<Item = (SwimState, &StoredMeta)> {
        let listed = self.entries.iter().filter_map(|entry| entry.swim().zip(entry.meta.as_deref()));
        listed.filter(|(swim, meta)| Identity::from(&meta.signed.head) == swim.identity)
    }

    pub(in crate::node) fn get(&self, id: NodeId) -> Option<MemberRef<'_>> {
        self.member_ref(self.entry(id)?)
    }

    /// SWIM's state of a member.
    pub(in crate::node) fn swim(&self, id: NodeId) -> Option<SwimState> {
        self.entry(id)?.swim()
    }

    /// The identity of a member, whatever its status.
    pub(in crate::node) fn identity(&self, id: NodeId) -> Option<Identity> {
        Some(self.swim(id)?.identity)
    }

    /// The identity in the form that foca stores. It shares memory with this list if the identity is listed.
    pub(in crate::node) fn foca_identity(&self, identity: Identity) -> FocaIdentity {
        let known = self.entry(identity.id).and_then(|entry| entry.identity.as_ref());
        let same = known.filter(|known| ***known == identity);
        same.map_or_else(|| identity.into(), |same| FocaIdentity::new(Arc::clone(same)))
    }

    /// The present suspicion of exactly this identity; `None` if it is not suspect.
    pub(in crate::node) fn suspicion(&self, identity: Identity) -> Option<SwimState> {
        let swim = self.swim(identity.id)?;
        (swim.identity == identity && swim.liveness == Liveness::Suspect).then_some(swim)
    }

    /// The signed metadata of a listed or pending node.
    pub(in crate::node) fn signed_meta(&self, id: NodeId) -> Option<&SignedMeta> {
        self.entry(id)?.meta.as_ref().map(|meta| &*meta.signed)
    }

    /// The second latest date of the active members' metadata. One member alone cannot make it later than the present.
    pub(in crate::node) fn second_latest_date_s(&self) -> u64 {
        let dates = self.entries.iter().filter(|entry| entry.is_active()).filter_map(|entry| entry.meta.as_ref());
        let latest = dates.map(|meta| meta.signed.head.signed_at_s);
        latest.fold([0, 0], |[first, second], date| [first.max(date), second.max(first.min(date))])[1]
    }

    /// What proves this state of a member; `None` if this node has no proof for others, only its own findings.
    pub(in crate::node) fn evidence(&self, swim: &SwimState) -> Option<Evidence> {
        if (swim.liveness, swim.incarnation) == (Liveness::Alive, 0) {
            return Some(Evidence::Metadata);
        }
        self.evidence.get(&swim.identity.id).filter(|(proven, _)| proven == swim).map(|(_, evidence)| *evidence)
    }

    /// The signature with which a member has refuted the suspicion before this incarnation.
    pub(in crate::node) fn refutation(&self, swim: &SwimState) -> Option<Signature> {
        self.evidence(swim)?.refutation()
    }

    /// The member whose report has made this one suspect.
    pub(in crate::node) fn accuser(&self, suspect: NodeId) -> Option<Identity> {
        let suspicion = self.suspicion(self.identity(suspect)?)?;
        match self.evidence(&suspicion)? {
            Evidence::Suspicion(FailureReport { reporter, .. }, _) => self.identity(reporter),
            _ => None,
        }
    }

    /// Stores what proves a state. The caller has verified it, and applies the state next.
    pub(in crate::node) fn set_evidence(&mut self, swim: SwimState, evidence: Evidence) {
        if evidence == Evidence::Metadata || !self.contains(swim.identity.id) {
            return;
        }
        let before = self.evidence.insert(swim.identity.id, (swim, evidence));
        if let (Some((_, Evidence::Suspicion(report, _))), Evidence::Refutation(_)) = (before, evidence) {
            *self.wrong_reports.entry(report.reporter).or_default() += 1;
        }
    }

    /// Halves the counts of wrong reports, so that old ones are forgotten.
    pub(in crate::node) fn halve_wrong_reports(&mut self) {
        self.wrong_reports.retain(|_, count| {
            *count /= 2;
            *count > 0
        });
    }

    /// Whether the newest metadata of a node says that it has left.
    pub(in crate::node) fn has_signed_leave(&self, id: NodeId) -> bool {
        let meta = self.entry(id).and_then(|entry| entry.meta.as_ref()?.decoded.as_ref());
        meta.is_some_and(|meta| meta.left)
    }

    /// Whether the node itself has signed that it has this identity.
    pub(in crate::node) fn is_signed(&self, identity: &Identity) -> bool {
        self.signed_meta(identity.id).is_some_and(|meta| Identity::from(&meta.head) == *identity)
    }

    /// Number of members that are alive or suspect.
    pub(in crate::node) fn active_count(&self) -> usize {
        self.active.len()
    }

    /// The active member at an index below [`MemberList::active_count`].
    pub(in crate::node) fn active_at(&self, at: usize) -> Option<MemberRef<'_>> {
        let index = *self.active.get(at)?;
        self.member_ref(self.entries.at(index as usize)?)
    }

    /// The ids of the active members, in order.
    pub(in crate::node) fn ring(&self) -> &[NodeId] {
        self.ring.get_or_init(|| {
            let mut ids: Vec<_> = self.iter_active().map(|member| member.swim.identity.id).collect();
            ids.sort_unstable();
            ids
        })
    }

    /// `count` random active members, or all if there are fewer.
    pub(in crate::node) fn choose(&self, rng: &mut ChaCha12Rng, count: usize) -> Vec<Identity> {
        let chosen = draw(rng, self.active_count(), count);
        chosen.into_iter().filter_map(|at| self.active_at(at)).map(|member| member.swim.identity).collect()
    }

    /// Whether there is an entry for a node, listed or pending.
    pub(in crate::node) fn contains(&self, id: NodeId) -> bool {
        self.entries.place(id).is_some()
    }

    /// Number of entries, listed and pending ones.
    pub(in crate::node) fn len(&self) -> usize {
        self.entries.len()
    }

    /// A digest of the active members: their identities and the versions of their metadata. Members that are down or
    /// have left are not in it, because each node removes them at another time.
    pub(in crate::node) const fn digest(&self) -> u128 {
        self.digest
    }

    // ---- SWIM updates --------------------------------------------------------------------------------------------

    /// Whether [`MemberList::apply`] would change anything.
    pub(in crate::node) fn is_newer(&self, update: &SwimState) -> bool {
        self.swim(update.identity.id).is_none_or(|known| known.is_superseded_by(update))
    }

    /// Applies an update that foca gets, too. Returns `None` if the update is not newer than the known state.
    pub(in crate::node) fn apply(&mut self, now_ms: u64, update: SwimState) -> Option<Change> {
        let known = self.entries.place(update.identity.id);
        let old_swim = known.and_then(|index| self.entries.at(index)?.swim());
        if old_swim.is_some_and(|old| !old.is_superseded_by(&update)) {
            return None;
        }
        let old = known.and_then(|index| self.member_ref(self.entries.at(index)?)).map(Member::from);
        if old.is_none() && known.is_some() {
            self.pending_metas = self.pending_metas.saturating_sub(1);
        }
        let index = match known {
            Some(index) => {
                let before = self.entries.at(index).map_or(0, Entry::digest_part);
                let is_new_identity = old_swim.is_none_or(|old| old.identity != update.identity);
                let identity = is_new_identity.then(|| self.shared_identity(update.identity));
                let entry = self.entries.at_mut(index)?;
                let status = status_of(&update, entry.meta.as_deref());
                if is_new_identity || entry.status != status {
                    entry.since_ms = Millis48::new(now_ms);
                }
                entry.identity = identity.or(entry.identity.take());
                (entry.incarnation, entry.liveness, entry.status) = (update.incarnation, update.liveness, status);
                self.update_digest(index, before);
                index
            }
            None => {
                let identity = Some(self.shared_identity(update.identity));
                let SwimState { incarnation, liveness, .. } = update;
                let status = status_of(&update, None);
                let entry = Entry { identity, incarnation, liveness, status, ..Entry::new(now_ms) };
                let index = self.entries.push(entry)?;
                self.update_digest(index, 0);
                index
            }
        };
        self.set_active(index, update.is_active());
        if !update.is_active() {
            self.unreached.remove(&update.identity.id);
        }
        let new = self.member_ref(self.entries.at(index)?)?.into();
        Some(Change { old, new })
    }

    /// For mutants that accept old updates: lowers the known state, so that `update` is newer.
    pub(in crate::node) fn roll_back(&mut self, update: SwimState, is_resurrection: bool) {
        let Some(entry) = self.entries.get_mut(update.identity.id) else { return };
        if entry.identity.as_deref() != Some(&update.identity) {
            return;
        }
        let older = match (update.liveness, entry.liveness) {
            (Liveness::Alive, _) => update.incarnation.saturating_sub(1),
            (Liveness::Suspect, Liveness::Alive) if !is_resurrection => update.incarnation,
            _ => return,
        };
        if is_resurrection && entry.liveness == Liveness::Down {
            entry.liveness = Liveness::Suspect;
        }
        entry.incarnation = entry.incarnation.min(older);
    }

    /// Allocates space for exactly `more` members.
    pub(in crate::node) fn reserve_exact(&mut self, more: usize) {
        self.entries.reserve_exact(more);
        self.active.reserve_exact(more);
    }

    /// Adds an unknown member as alive, with its metadata.
    pub(in crate::node) fn insert_alive(&mut self, now_ms: u64, identity: Arc<Identity>, meta: Arc<StoredMeta>) {
        let (status, liveness) = (Status::Ready, Liveness::Alive);
        let entry = Entry { identity: Some(identity), meta: Some(meta), liveness, status, ..Entry::new(now_ms) };
        if let Some(index) = self.entries.push(entry) {
            self.update_digest(index, 0);
            self.set_active(index, true);
        }
    }

    fn shared_identity(&self, identity: Identity) -> Arc<Identity> {
        self.cache.as_ref().map_or_else(|| Arc::new(identity), |cache| cache.identity(identity))
    }

    /// Adds an entry to `active`, or removes it from there.
    fn set_active(&mut self, index: usize, is_active: bool) {
        let Some(entry) = self.entries.at_mut(index) else { return };
        if let Some(ring) = self.ring.get_mut() {
            match (ring.binary_search(&entry.id()), is_active) {
                (Err(at), true) => ring.insert(at, entry.id()),
                (Ok(at), false) => _ = ring.remove(at),
                _ => {}
            }
        }
        match (entry.active_index.get(), is_active) {
            (None, true) => {
                entry.active_index = Index24::new(self.active.len());
                self.active.extend(u32::try_from(index));
            }
            (Some(at), false) => {
                entry.active_index = Index24::NONE;
                self.active.swap_remove(at);
                if let Some(moved) = self.active.get(at)
                    && let Some(entry) = self.entries.at_mut(*moved as usize)
                {
                    entry.active_index = Index24::new(at);
                }
            }
            (None, false) | (Some(_), true) => {}
        }
    }

    /// Updates the digest after a change of an entry. `before` is what the entry added to the digest until then.
    fn update_digest(&mut self, index: usize, before: u128) {
        let after = self.entries.at(index).map_or(0, Entry::digest_part);
        self.digest = self.digest.wrapping_sub(before).wrapping_add(after);
    }

    // ---- metadata and specs --------------------------------------------------------------------------------------

    /// Whether this metadata has a higher version than the stored one.
    pub(in crate::node) fn is_newer_meta(&self, head: &Head) -> bool {
        self.signed_meta(head.owner).is_none_or(|known| head.version > known.head.version)
    }

    /// Returns verified metadata in the form that is stored. `verify` is called if no other simulated node has done so.
    ///
    /// # Errors
    /// The metadata exceeds a limit, or `verify` refuses it.
    pub(in crate::node) fn verified_meta(
        &self,
        meta: &SignedMeta,
        verify: impl FnOnce(&StoredMeta) -> bool,
    ) -> Result<Arc<StoredMeta>, DecodeError> {
        if let Some(known) = self.cache.as_ref().and_then(|cache| cache.meta(meta)) {
            return Ok(known);
        }
        let stored = Arc::new(StoredMeta::new(meta.clone())?);
        if !verify(&stored) {
            return Err(DecodeError::Invalid("signature of node metadata"));
        }
        if let Some(cache) = &self.cache {
            cache.add_meta(&stored);
        }
        Ok(stored)
    }

    /// Stores newer metadata. Returns `None` if its owner is not listed.
    pub(in crate::node) fn apply_meta(&mut self, now_ms: u64, meta: Arc<StoredMeta>) -> Option<Change> {
        let owner = meta.signed.head.owner;
        let Some(index) = self.entries.place(owner) else {
            self.insert_pending(meta);
            return None;
        };
        self.maintenance.remove(&owner);
        let entry = self.entries.at(index)?;
        let before = entry.digest_part();
        let old: Option<Member> = self.member_ref(entry).map(Member::from);
        let entry = self.entries.at_mut(index)?;
        entry.meta = Some(meta);
        let (old, swim) = old.zip(entry.swim())?;
        // Metadata of a later generation does not change the status of the listed one.
        let is_of_later_generation = entry.version().generation > swim.identity.generation;
        let status = status_of(&swim, entry.meta.as_deref());
        if status != entry.status && !is_of_later_generation {
            entry.status = status;
            entry.since_ms = Millis48::new(now_ms);
        }
        self.update_digest(index, before);
        let new = self.member_ref(self.entries.at(index)?)?.into();
        Some(Change { old: Some(old), new })
    }

    /// Stores metadata of a node that is not listed yet.
    fn insert_pending(&mut self, meta: Arc<StoredMeta>) {
        if self.pending_metas >= PENDING_METAS_MAX {
            return;
        }
        let inserted = self.entries.push(Entry { meta: Some(meta), ..Entry::new(0) });
        self.pending_metas += usize::from(inserted.is_some());
    }

    /// The spec of a node, listed or not.
    pub(in crate::node) fn spec(&self, id: NodeId) -> Arc<NodeSpec> {
        Arc::clone(self.specs.get(&id).unwrap_or(&self.empty_spec))
    }

    /// Sets the spec of a node. Returns `None` if the node is not listed.
    pub(in crate::node) fn set_spec(&mut self, id: NodeId, spec: NodeSpec) -> Option<Change> {
        let old: Option<Member> = self.get(id).map(Member::from);
        if spec == NodeSpec::default() {
            self.specs.remove(&id);
        } else {
            self.specs.insert(id, Arc::new(spec));
        }
        let old = old?;
        let new = Member { spec: self.spec(id), ..old.clone() };
        Some(Change { old: Some(old), new })
    }

    /// See [`Member::is_admitted`].
    pub(in crate::node) fn is_admitted(&self, id: NodeId) -> bool {
        self.admitted.as_ref().is_none_or(|admitted| admitted.contains(&id))
    }

    pub(in crate::node) fn set_admitted(&mut self, admitted: Option<Arc<BTreeSet<NodeId>>>) {
        self.admitted = admitted;
    }

    // ---- links and maintenance windows ---------------------------------------------------------------------------

    /// Updates the link to a listed member, and creates it if there is none.
    fn update_link(&mut self, id: NodeId, update: impl FnOnce(&mut Link)) {
        let Some(index) = self.entries.place(id) else { return };
        let Some(entry) = self.entries.at_mut(index).filter(|entry| entry.identity.is_some()) else { return };
        let at = entry.link_index.get().unwrap_or_else(|| {
            entry.link_index = Index24::new(self.links.len());
            let entry_index = Index24::new(index);
            self.links.push(Link { heard: Instant::ZERO, rtt_us: 0, tcp_only: false, entry_index });
            self.links.len() - 1
        });
        if let Some(link) = self.links.get_mut(at) {
            update(link);
        }
    }

    /// A datagram of a member has arrived.
    pub(in crate::node) fn heard(&mut self, id: NodeId, now: Instant) {
        self.update_link(id, |link| link.heard = now);
    }

    /// A member has acked a probe in time, after this round trip.
    pub(in crate::node) fn set_rtt(&mut self, id: NodeId, rtt: Duration) {
        self.distances.add(id, self.acked_rtt(id), rtt, true);
        self.update_link(id, |link| link.rtt_us = u32::try_from(rtt.as_micros()).unwrap_or(u32::MAX).saturating_add(1));
    }

    // ---- distances -----------------------------------------------------------------------------------------------

    fn acked_rtt(&self, id: NodeId) -> Option<Duration> {
        self.get(id)?.rtt
    }

    /// A member has acked a ping late, or one that only measures the round trip.
    pub(in crate::node) fn measured(&mut self, id: NodeId, rtt: Duration) {
        if self.contains(id) {
            self.distances.add(id, self.acked_rtt(id), rtt, false);
        }
    }

    /// A member says how far away it is. That counts until this node has measured it.
    pub(in crate::node) fn told_rtt(&mut self, id: NodeId, rtt: Duration) {
        if self.contains(id) && self.measured_rtt(id).is_none() {
            self.distances.told(id, rtt);
        }
    }

    /// The round trip to a member, if this node has measured it. That of a near member may be shorter.
    pub(in crate::node) fn measured_rtt(&self, id: NodeId) -> Option<Duration> {
        self.distances.measured(id, self.acked_rtt(id))
    }

    /// The active members that have this address. Of several, one runs at most.
    pub(in crate::node) fn active_with(&self, addr: SocketAddr) -> impl Iterator<Item = NodeId> {
        let identities = self.iter_active().map(|member| member.swim.identity);
        identities.filter(move |identity| identity.addr == addr).map(|identity| identity.id)
    }

    /// Looks for the farthest member again.
    pub(in crate::node) fn refresh_distances(&mut self) {
        let mut distances = std::mem::take(&mut self.distances);
        distances.refresh(|id| self.swim(id).is_some_and(|swim| swim.is_active()));
        self.distances = distances;
    }

    /// The longest round trip to a member.
    pub(in crate::node) const fn farthest(&self) -> Duration {
        self.distances.farthest()
    }

    /// Whether there are far members. Without any, all time-outs are those of the configuration.
    pub(in crate::node) fn has_far(&self) -> bool {
        self.farthest() > NEAR
    }

    /// Time for an answer of a member, in addition to what a near one needs.
    pub(in crate::node) fn trip(&self, id: NodeId) -> Duration {
        self.distances.trip(id, self.acked_rtt(id))
    }

    /// The members whose distance is stored: above all, the members that are known to be far.
    pub(in crate::node) fn with_distance(&self) -> impl Iterator<Item = NodeId> {
        self.distances.ids()
    }

    /// Whether the answers of a member need more time than those of a near member.
    pub(in crate::node) fn is_far(&self, id: NodeId) -> bool {
        !self.trip(id).is_zero()
    }

    /// Whether a member is far, and never was near: it may be in another region.
    pub(in crate::node) fn is_remote(&self, id: NodeId) -> bool {
        self.is_far(id) && !self.distances.was_near(id)
    }

    /// See [`Distances::has_slowed`].
    pub(in crate::node) fn has_slowed(&self) -> bool {
        self.distances.has_slowed(|id| self.swim(id).is_some_and(|known| known.is_active()))
    }

    /// How long a member may be silent before it is suspected.
    pub(in crate::node) fn patience(&self, id: NodeId) -> Duration {
        self.distances.patience(id, self.acked_rtt(id))
    }

    // ---- contact -------------------------------------------------------------------------------------------------

    /// A member has answered a datagram.
    pub(in crate::node) fn answered_over_udp(&mut self, id: NodeId) {
        self.update_link(id, |link| link.tcp_only = false);
    }

    /// A member has answered over TCP, while datagrams went unanswered.
    pub(in crate::node) fn answered_over_tcp(&mut self, id: NodeId) {
        self.update_link(id, |link| link.tcp_only = true);
    }

    /// Same as [`Member::is_unreached`].
    pub(in crate::node) fn is_unreached(&self, id: NodeId) -> bool {
        self.unreached.contains(&id)
    }

    /// Notes whether this node reaches an active member itself.
    pub(in crate::node) fn set_unreached(&mut self, id: NodeId, is_unreached: bool) -> Option<Change> {
        let old = Member::from(self.get(id)?);
        if is_unreached {
            self.unreached.insert(id);
        } else {
            self.unreached.remove(&id);
        }
        Some(Change { new: Member { is_unreached, ..old.clone() }, old: Some(old) })
    }

    /// The end of a member's maintenance window; zero: there is none.
    pub(in crate::node) fn maintenance_until(&self, id: NodeId) -> Instant {
        self.maintenance.get(&id).copied().unwrap_or_default()
    }

    /// Members in a maintenance window that were last at this address.
    pub(in crate::node) fn in_maintenance_at(&self, addr: SocketAddr) -> Vec<Identity> {
        let identities = self.maintenance.keys().filter_map(|id| self.identity(*id));
        identities.filter(|identity| identity.addr == addr).collect()
    }

    /// Sets the end of a member's maintenance window; zero removes the window.
    pub(in crate::node) fn set_maintenance(&mut self, id: NodeId, until: Instant) {
        if until == Instant::ZERO {
            self.maintenance.remove(&id);
        } else if self.contains(id) {
            self.maintenance.insert(id, until);
        }
    }

    // ---- removal -------------------------------------------------------------------------------------------------

    /// Removes a listed member, unless it is active.
    pub(in crate::node) fn remove(&mut self, id: NodeId) -> Option<Member> {
        let index = self.entries.place(id)?;
        let old = self.member_ref(self.entries.at(index)?).filter(|member| !member.swim.is_active())?.into();
        let entry = self.entries.swap_remove(index)?;
        self.maintenance.remove(&id);
        self.evidence.remove(&id);
        self.distances.remove(id);
        // First, so that all links have the right `entry_index` when one of them moves.
        self.repair_references(index);
        if let Some(at) = entry.link_index.get() {
            self.links.swap_remove(at);
            let owner = self.links.get(at).and_then(|moved| moved.entry_index.get());
            if let Some(owner) = owner.and_then(|owner| self.entries.at_mut(owner)) {
                owner.link_index = Index24::new(at);
            }
        }
        Some(old)
    }

    /// Removes all pending entries.
    pub(in crate::node) fn remove_pending(&mut self) {
        if self.pending_metas == 0 {
            return;
        }
        let (entries, maintenance) = (&mut self.entries, &mut self.maintenance);
        entries.retain(|entry| {
            if entry.identity.is_none() {
                maintenance.remove(&entry.id());
            }
            entry.identity.is_some()
        });
        self.pending_metas = 0;
        (0..self.entries.len()).for_each(|index| self.repair_references(index));
    }

    /// Corrects the references to an entry that has moved to this index.
    fn repair_references(&mut self, index: usize) {
        let Some(entry) = self.entries.at(index) else { return };
        if let Some(active) = entry.active_index.get().and_then(|at| self.active.get_mut(at)) {
            *active = u32::try_from(index).unwrap_or(u32::MAX);
        }
        if let Some(link) = entry.link_index.get().and_then(|at| self.links.get_mut(at)) {
            link.entry_index = Index24::new(index);
        }
    }
}

// ---- storage of one member ---------------------------------------------------------------------------------------

/// The list's data of one node. See "Compact storage" in the module's description.
#[derive(Debug)]
struct Entry {
    /// `None`: the entry is pending, and `meta` is set.
    identity: Option<Arc<Identity>>,
    meta: Option<Arc<StoredMeta>>,
    /// The time of the last change of `status` or `identity`.
    since_ms: Millis48,
    incarnation: u16,
    /// The index of this entry's item in [`MemberList::active`].
    active_index: Index24,
    /// The index of this entry's item in [`MemberList::links`].
    link_index: Index24,
    liveness: Liveness,
    status: Status,
}

impl HasId for Entry {
    fn id(&self) -> NodeId {
        let owner = || self.meta.as_ref().map(|meta| meta.signed.head.owner);
        self.identity.as_ref().map(|identity| identity.id).or_else(owner).unwrap_or(NodeId::from_bytes([0; 16]))
    }
}

impl Entry {
    /// Default values. The caller sets the identity or the metadata.
    const fn new(now_ms: u64) -> Self {
        Self {
            identity: None,
            meta: None,
            since_ms: Millis48::new(now_ms),
            incarnation: 0,
            active_index: Index24::NONE,
            link_index: Index24::NONE,
            liveness: Liveness::Down,
            status: Status::Down,
        }
    }

    fn swim(&self) -> Option<SwimState> {
        let identity = **self.identity.as_ref()?;
        Some(SwimState { identity, incarnation: self.incarnation, liveness: self.liveness })
    }

    fn is_active(&self) -> bool {
        self.identity.is_some() && self.liveness != Liveness::Down
    }

    /// The version of the metadata.
    fn version(&self) -> Version {
        self.meta.as_ref().map(|meta| meta.signed.head.version).unwrap_or_default()
    }

    /// What this entry adds to [`MemberList::digest`].
    fn digest_part(&self) -> u128 {
        match (&self.identity, &self.meta) {
            (Some(identity), Some(meta))
                if self.is_active() && meta.signed.head.version.generation == identity.generation =>
            {
                meta.digest_part
            }
            (Some(identity), _) if self.is_active() => digest_part(identity.id, identity.generation, self.version()),
            _ => 0,
        }
    }
}

/// Observations of direct contact with a member.
#[derive(Debug, Clone, Copy)]
struct Link {
    /// The time of the last datagram; zero: there was none.
    heard: Instant,
    /// The last round-trip time plus one, in microseconds; 0: unknown.
    rtt_us: u32,
    tcp_only: bool,
    /// The index of the entry that this link belongs to.
    entry_index: Index24,
}

/// An optional index below 2^24 - 1, in three bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Index24([u8; 3]);

impl Index24 {
    const NONE: Self = Self([u8::MAX; 3]);

    fn new(index: usize) -> Self {
        let [.., high, mid, low] = index.to_be_bytes();
        Self([high, mid, low])
    }

    fn get(self) -> Option<usize> {
        let Self([high, mid, low]) = self;
        (self != Self::NONE).then(|| usize::from(high) << 16 | usize::from(mid) << 8 | usize::from(low))
    }
}

/// Milliseconds since the Unix epoch in six bytes, enough until the year 10889.
#[derive(Debug, Clone, Copy)]
struct Millis48([u8; 6]);

impl Millis48 {
    const fn new(ms: u64) -> Self {
        let [_, _, rest @ ..] = ms.to_be_bytes();
        Self(rest)
    }

    const fn get(self) -> u64 {
        let Self([a, b, c, d, e, f]) = self;
        u64::from_be_bytes([0, 0, a, b, c, d, e, f])
    }
}

/// The status of a member. One that is down has left if the metadata of that generation, or of a later one, says so. One that is
/// alive is suspect while its machine shuts down.
fn status_of(swim: &SwimState, meta: Option<&StoredMeta>) -> Status {
    match swim.liveness {
        Liveness::Alive => {
            let own = meta.filter(|meta| meta.signed.head.version.generation == swim.identity.generation);
            let shuts_down = own.and_then(|meta| meta.decoded.as_ref()).is_some_and(|decoded| *decoded.shuts_down);
            if shuts_down { Status::Suspect } else { Status::Ready }
        }
        Liveness::Suspect => Status::Suspect,
        Liveness::Down => {
            let has_left = meta.is_some_and(|meta| {
                meta.decoded.as_ref().is_some_and(|decoded| decoded.left)
                    && meta.signed.head.version.generation >= swim.identity.generation
            });
            if has_left { Status::Left } else { Status::Down }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::record::META_FORMAT;
    use crate::wire::codec;
    use crate::wire::packet::tests::{sample, signed};

    fn swim(generation: u64, incarnation: u16, liveness: Liveness) -> SwimState {
        let id = NodeId::from_bytes([1; 16]);
        SwimState { identity: Identity { id, generation, addr: ([127, 0, 0, 1], 1).into() }, incarnation, liveness }
    }

    /// Metadata of node 1 or another one, in the form that is stored. The list does not verify it.
    fn stored_meta(
        template: &SignedMeta,
        owner: NodeId,
        (generation, seq): (u64, u64),
        meta: &NodeMeta,
    ) -> Arc<StoredMeta> {
        let head = Head { owner, version: Version { generation, seq }, ..template.head };
        let body = [vec![META_FORMAT], codec::encode(meta)].concat();
        Arc::new(StoredMeta::new(SignedMeta { head, body, ..template.clone() }).unwrap())
    }

    #[test]
    fn updates_are_applied_by_the_rules_of_swim() {
        use Liveness::{Alive, Down, Suspect};
        // known (generation, incarnation, liveness), update, applied
        let rows = [
            ((1, 0, Alive), (1, 0, Alive), false),
            ((1, 0, Alive), (1, 1, Alive), true),
            ((1, 0, Alive), (1, 0, Suspect), true),
            ((1, 1, Alive), (1, 0, Suspect), false),
            ((1, 1, Alive), (1, 0, Down), false),
            ((1, 1, Alive), (1, 1, Down), true),
            ((1, 0, Suspect), (1, 0, Alive), false),
            ((1, 0, Suspect), (1, 1, Alive), true),
            ((1, 0, Suspect), (1, 0, Suspect), false),
            ((1, 0, Suspect), (1, 1, Suspect), true),
            ((1, 0, Suspect), (1, 0, Down), true),
            ((1, 0, Down), (1, 9, Alive), false),
            ((1, 0, Down), (1, 9, Down), false),
            ((1, 0, Down), (2, 0, Alive), true),
            ((2, 0, Alive), (1, 9, Down), false),
            ((1, 5, Alive), (2, 0, Down), true),
        ];
        for (known, update, applied) in rows {
            let mut list = MemberList::default();
            list.apply(0, swim(known.0, known.1, known.2));
            let change = list.apply(1, swim(update.0, update.1, update.2));
            assert_eq!(change.is_some(), applied, "{known:?} <- {update:?}");
            assert_eq!(list.active_count(), list.iter_active().count());
        }
    }

    #[test]
    fn member_that_left_is_down_when_its_next_generation_fails() {
        let mut list = MemberList::default();
        let left = NodeMeta { left: true, ..sample() };
        let id = NodeId::from_bytes([1; 16]);
        list.apply(0, swim(1, 0, Liveness::Alive));
        list.apply_meta(1, stored_meta(&signed(1), id, (1, 2), &left));
        let change = list.apply(2, swim(1, 0, Liveness::Down)).unwrap();
        assert_eq!(change.new.status, Status::Left);
        list.apply(3, swim(2, 0, Liveness::Alive));
        let change = list.apply(4, swim(2, 0, Liveness::Down)).unwrap();
        assert_eq!(change.new.status, Status::Down, "the new generation has not left");
        assert_eq!(change.new.since_ms, 4);
    }

    #[test]
    fn metadata_of_a_later_generation_does_not_undo_a_leave() {
        let mut list = MemberList::default();
        let id = NodeId::from_bytes([1; 16]);
        let left = NodeMeta { left: true, ..sample() };
        list.apply(0, swim(1, 0, Liveness::Alive));
        list.apply_meta(1, stored_meta(&signed(1), id, (1, 2), &left));
        list.apply(2, swim(1, 0, Liveness::Down));
        let change = list.apply_meta(3, stored_meta(&signed(1), id, (2, 1), &sample())).unwrap();
        assert_eq!(change.new.status, Status::Left);
        assert_eq!(list.apply(4, swim(2, 0, Liveness::Alive)).unwrap().new.status, Status::Ready);
    }

    #[test]
    #[cfg(target_pointer_width = "64")]
    fn entry_has_32_bytes() {
        assert_eq!(size_of::<Entry>(), 32);
        assert_eq!(size_of::<Link>(), 16);
    }

    /// Checks the invariants in the module's description.
    fn assert_invariants(list: &MemberList) {
        for (index, entry) in list.entries.iter().enumerate() {
            assert_eq!(list.entries.place(entry.id()), Some(index));
            assert!(entry.identity.is_some() || entry.meta.is_some());
            assert_eq!(entry.active_index.get().is_some(), entry.is_active());
            if let Some(at) = entry.active_index.get() {
                assert_eq!(list.active[at] as usize, index);
            }
            if let Some(at) = entry.link_index.get() {
                assert!(entry.identity.is_some());
                assert_eq!(list.links[at].entry_index.get(), Some(index));
            }
        }
        let count = |is_counted: fn(&Entry) -> bool| list.entries.iter().filter(|entry| is_counted(entry)).count();
        assert_eq!(list.active.len(), count(Entry::is_active));
        assert_eq!(list.links.len(), count(|entry| entry.link_index.get().is_some()));
        assert_eq!(list.pending_metas, count(|entry| entry.identity.is_none()));
        let digest = list.entries.iter().fold(0_u128, |sum, entry| sum.wrapping_add(entry.digest_part()));
        assert_eq!(list.digest(), digest);
    }

    proptest! {
        #[test]
        fn invariants_hold_after_any_operations(
            operations in proptest::collection::vec((0_u8..9, 1_u8..8, 1_u64..4), 0..80)
        ) {
            let (mut list, template) = (MemberList::default(), signed(1));
            for (operation, node, generation) in operations {
                let id = NodeId::from_bytes([node; 16]);
                let identity = Identity { id, generation, addr: ([127, 0, 0, node], 1).into() };
                let state = |liveness| SwimState { identity, incarnation: 0, liveness };
                match operation {
                    0 | 1 => _ = list.apply(1, state(Liveness::Alive)),
                    2 | 3 => _ = list.apply(1, state(Liveness::Down)),
                    4 => {
                        list.apply_meta(1, stored_meta(&template, id, (generation, 1), &sample()));
                    }
                    5 => list.heard(id, Instant::from_micros(1)),
                    6 | 7 => _ = list.remove(id),
                    _ => list.remove_pending(),
                }
                assert_invariants(&list);
            }
        }
    }
}
