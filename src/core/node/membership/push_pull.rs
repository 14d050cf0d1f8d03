//! Push-pull: full-state sync over TLS, for joining, for periodic comparison, and after a partition.
//!
//! The requester sends its own entry and a digest of what it knows. If the digests differ, the responder sends all
//! members if they are few. Otherwise it sends the digests of its `buckets`. The requester merges
//! what it lacks, and pushes back what the responder lacks (`list_merge`). So both nodes know the same afterwards, and nodes that already agree
//! exchange a few bytes.
//!
//! Between syncs, digest messages beside probes show differences without a connection. `sync_schedule` says when to sync.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use rand::rngs::ChaCha12Rng;
use rand::seq::SliceRandom;
use rand::{Rng as _, SeedableRng as _};

use super::Members;
use super::buckets::state_of;
use super::first_sync::FirstSync;
use super::known_members::KNOWN_ONLY;
use super::list_merge::{Responder, TIMEOUT};
use super::sync_schedule::CONTACTS_MAX;
use crate::node::cause::Cause;
use crate::node::context::{Context, RpcPurpose};
use crate::node::counters::PacketKind;
use crate::node::events::Peer;
use crate::node::failure_detector::{self, Trigger};
use crate::node::members::member::{Identity, SwimState};
use crate::node::members::member_list::draw;
use crate::node::members::stored_meta::digest_part;
use crate::node::mutants::Mutant;
use crate::node::parts::Parts;
use crate::node::spec::Spec;
use crate::node::suspects;
use crate::node::time::Now;
use crate::node::timer_table::Alarm;
use crate::record::{NodeId, Status};
use crate::wire::DecodeError;
use crate::wire::evidence::Evidence;
use crate::wire::packet::{ProbeMessage, StateDigest, Writer};
use crate::wire::rpc::{Digest, Liveness, MemberEntry, Reply, Request};
use crate::wire::signed_meta::Head;

/// A list of up to so many members costs less than the connection for a comparison.
const WHOLE_LIST_MAX: usize = 16;
/// The same for a node that starts, and lacks all members.
const FIRST_LIST_MAX: usize = 128;
/// Time-out of a sync with a node that is probably down.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(3);
/// Addresses that a new node gets, at most.
const JOIN_CONTACTS_MAX: usize = 64;
/// A member that has been listed for so long has synced, most likely.
const SYNCED_AFTER: Duration = Duration::from_secs(1);
/// Addresses tried at once while no member is reached.
const REJOIN_FANOUT: usize = 8;
/// Addresses in the first try of a node whose link may be slow. Each connection sends 4 KB.
const FIRST_FANOUT: usize = 3;

/// The digests in one datagram.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct Digests {
    /// Of members and spec entries, with the sender's time.
    pub(in crate::node) state: StateDigest,
    /// Of endpoint tables; `None`: the sender has none.
    pub(in crate::node) endpoints: Option<[u8; 8]>,
    /// The sender wants an answer if anything differs.
    pub(in crate::node) is_question: bool,
}

impl Members {
    /// Addresses to be stored for the next start: of all members that have not left, and configured ones.
    ///
    /// In a larger cluster, a node keeps the addresses that follow its own. So nodes that start ask all members equally often.
    pub(in crate::node) fn contacts(&self, me: SocketAddr) -> Vec<SocketAddr> {
        let known = self.list.iter().filter(|member| member.status != Status::Left);
        let addresses: BTreeSet<_> = known.map(|member| member.swim.identity.addr).collect();
        let mut addresses = Vec::from_iter(addresses);
        if addresses.len() > CONTACTS_MAX {
            let lower = addresses.partition_point(|addr| *addr < me);
            addresses.rotate_left(lower);
        }
        addresses.into_iter().chain(self.sync.contacts().iter().copied()).take(CONTACTS_MAX).collect()
    }

    /// The addresses for a new node: all of a small cluster. Otherwise random ones, so that new nodes spread over the members. Members that have
    /// run for a while come first: they have synced.
    pub(in crate::node) fn join_contacts(&self, core: &Context, now: Now, random: u64) -> Vec<SocketAddr> {
        if self.list.len() < JOIN_CONTACTS_MAX {
            return self.list.iter_signed().map(|(swim, _)| swim.identity.addr).chain([core.me.addr]).collect();
        }
        let drawn = draw(&mut ChaCha12Rng::seed_from_u64(random), self.list.active_count(), 4 * JOIN_CONTACTS_MAX);
        let drawn = drawn.into_iter().filter_map(|at| self.list.active_at(at));
        let (settled, new): (Vec<_>, Vec<_>) = drawn.partition(|member| now.since(member.since_ms) > SYNCED_AFTER);
        let lacking = REJOIN_FANOUT.saturating_sub(settled.len());
        let chosen = settled.iter().chain(new.iter().take(lacking)).map(|member| member.swim.identity.addr);
        chosen.take(JOIN_CONTACTS_MAX - 1).chain([core.me.addr]).collect()
    }

    /// Adds addresses to find members at.
    pub(in crate::node) fn add_contacts(&mut self, me: SocketAddr, addresses: Vec<SocketAddr>) {
        self.sync.add_contacts(me, addresses);
    }

    /// Replaces the configured addresses. New addresses are tried at once.
    pub(in crate::node) fn set_seeds(&mut self, core: &mut Context, now: Now, addresses: Vec<SocketAddr>) {
        if self.sync.set_seeds(addresses) {
            core.timers.set(now.mono, Alarm::Rejoin);
        }
    }

    // ---- when to sync --------------------------------------------------------------------------------------------

    /// Syncs with a random member, unless digests have shown that others know the same.
    pub(in crate::node) fn sync_timer(&mut self, parts: &mut Parts<'_>, now: Now) {
        let is_udp_blocked = parts.detector.health().is_udp_blocked();
        if self.sync.schedule_sync(parts.core, now, is_udp_blocked, self.first_sync.was_slow())
            && now.mono >= self.first_sync.awaited_until(parts.core)
            && !self.first_sync.awaits_rest(parts.core, &self.list, now)
            && let Some(Identity { id, addr, .. }) = suspects::choose(parts.core, &self.list, 1).first().copied()
        {
            self.start_sync(parts, now, addr, Some(id));
        }
    }

    /// This node trusts another CA: it fetches soon what it could not verify before.
    pub(in crate::node) fn sync_again(&mut self, core: &mut Context, now: Now) {
        self.sync.repaired();
        self.sync.first_member(core, now);
    }

    /// Tries to reach members that this node does not hear. A node that reaches no member tries several at once. Other nodes
    /// try one lost member at a time.
    pub(in crate::node) fn rejoin_timer(&mut self, parts: &mut Parts<'_>, now: Now) {
        if parts.core.phase.is_leaving()
            || (parts.core.phase.has_synced() && parts.core.config.has(Mutant::NoLostMemberSearch))
        {
            return;
        }
        let is_alone = self.list.active_count() == 0 || parts.detector.health().is_isolated();
        let mut candidates = self.sync.unreached(&self.list, parts.core.me.addr, is_alone);
        self.sync.schedule_search(parts.core, &self.list, now, is_alone, candidates.is_empty());
        if is_alone && self.list.active_count() > 0 {
            // Other members may not know this node's new identity yet.
            self.drive_foca(parts, now, |foca, out| foca.gossip(out));
        }
        if !is_alone && self.sync.takes_leave_question() {
            self.ask_for_missed_leaves(parts.core);
        }
        let count = if now.mono < self.first_sync.awaited_until(parts.core) {
            0
        } else if let Some(likely) = self.first_contacts(parts, now, &candidates).filter(|_| is_alone) {
            candidates = likely;
            FIRST_FANOUT
        } else if is_alone && !FirstSync::is_under_way(parts.core) {
            REJOIN_FANOUT
        } else {
            1
        };
        let (chosen, _) = candidates.partial_shuffle(&mut parts.core.rng, count);
        for addr in chosen {
            self.start_sync_within(parts, now, *addr, None, REJOIN_TIMEOUT);
        }
    }

    /// The addresses of which a node that starts asks only [`FIRST_FANOUT`]: those that were not down when its last process ended. None: it
    /// has asked before, too few are left, or the list is so long that many members share the work.
    fn first_contacts(&self, parts: &Parts<'_>, now: Now, candidates: &[SocketAddr]) -> Option<Vec<SocketAddr>> {
        let is_first = !self.first_sync.has_begun() && !parts.core.phase.has_synced();
        if !is_first || !parts.detector.spares_link(parts.core, now) {
            return None;
        }

        let down = self.known.iter().filter(|member| member.down_since_ms.is_some());
        let down: BTreeSet<_> = down.map(|member| member.meta.head.addr).collect();
        let likely: Vec<_> = candidates.iter().copied().filter(|addr| !down.contains(addr)).collect();
        (FIRST_FANOUT..JOIN_CONTACTS_MAX).contains(&likely.len()).then_some(likely)
    }

    /// The reply to the first request for a list has come.
    pub(in crate::node) const fn first_sync_answered(&mut self, now: Now) {
        self.first_sync.answered(now);
    }

    /// `peer` has answered over TCP, but not over UDP. Either UDP is blocked, or one of the two nodes does not know the
    /// other's session key. A sync exchanges the keys.
    pub(super) fn sync_session_keys(&mut self, parts: &mut Parts<'_>, now: Now, peer: NodeId) {
        let Some(Identity { addr, .. }) = self.list.identity(peer) else { return };
        if self.sync.takes_key_sync(now) {
            self.start_sync(parts, now, addr, Some(peer));
        }
    }

    // ---- digest messages -----------------------------------------------------------------------------------------

    /// Another node sends digests of its state. A question is answered if anything differs.
    pub(in crate::node) fn handle_digests(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        sender: NodeId,
        digests: Digests,
    ) {
        let Digests { state: StateDigest { digest, unix_s }, endpoints, is_question } = digests;
        let swim = self.list.swim(sender);
        if swim.is_some_and(|swim| swim.is_active()) {
            let difference_s = unix_s.cast_signed().saturating_sub_unsigned(now.unix_ms / 1_000);
            parts.detector.health_mut().note_clock(sender, difference_s);
            self.note_clock(sender, difference_s);
        }
        if !parts.core.phase.has_synced() {
            return;
        }
        let is_equal = self.state_digest(parts.core, parts.spec).starts_with(&digest);
        if is_equal {
            parts.spec.digest_is_equal(sender);
            self.metas.digest_is_equal(&self.list);
        }
        if self.sync.compared(now, is_equal)
            && let Some(swim) = swim
        {
            self.start_sync(parts, now, swim.identity.addr, Some(sender));
        }
        let endpoints = endpoints.unwrap_or_default();
        let are_equal = parts.endpoints.handle_digest(parts.core, &self.list, now, sender, endpoints);
        if !(are_equal && is_equal) && is_question {
            self.send_digest(parts, now, sender);
        }
    }

    /// Sends this node's digests in a datagram of their own.
    pub(in crate::node) fn send_digest(&self, parts: &mut Parts<'_>, now: Now, to: NodeId) {
        let Some(to) = self.list.identity(to) else { return };
        let mut writer = parts.core.writer();
        self.write_digest(parts, now, to, &mut writer);
        parts.core.send(to, PacketKind::Endpoints, writer);
    }

    pub(super) fn write_digest(&self, parts: &Parts<'_>, now: Now, to: Identity, writer: &mut Writer) {
        let digest = self.state_digest(parts.core, parts.spec).first_chunk().copied().unwrap_or_default();
        writer.digest(&StateDigest { digest, unix_s: now.unix_ms / 1_000 });
        if let Some(digest) = parts.endpoints.digest(to.id).first_chunk().filter(|digest| **digest != [0; 8]) {
            writer.endpoints_digest(*digest);
        }
    }

    /// Digest of members and spec entries.
    pub(in crate::node) fn state_digest(&self, core: &Context, spec: &Spec) -> Digest {
        self.digest(core).wrapping_add(spec.digest()).to_be_bytes()
    }

    /// Digest of all active members, this node included: generations and metadata versions.
    fn digest(&self, core: &Context) -> u128 {
        let Identity { id, generation, .. } = core.me;
        self.list.digest().wrapping_add(digest_part(id, generation, self.signed_meta.head.version))
    }

    // ---- requester -----------------------------------------------------------------------------------------------

    pub(in crate::node) fn start_sync(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        to: SocketAddr,
        peer: Option<NodeId>,
    ) {
        self.start_sync_within(parts, now, to, peer, TIMEOUT);
    }

    /// Another member says that a node runs which this node has forgotten. If it answers a sync, it is listed again.
    pub(super) fn ask_forgotten_node(&mut self, parts: &mut Parts<'_>, now: Now, id: NodeId) {
        if let Some(addr) = self.forgotten.take_question(now, id) {
            self.start_sync_within(parts, now, addr, Some(id), REJOIN_TIMEOUT);
        }
    }

    fn start_sync_within(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        to: SocketAddr,
        peer: Option<NodeId>,
        timeout: Duration,
    ) {
        if !self.first_sync.takes_sync(parts.core, now, to) {
            return;
        }
        let members = if parts.detector.has_unconfirmed_suspect(&self.list) {
            // No list has that digest. Digests leave out suspicions, and without datagrams only a list brings the refutation.
            Some(Digest::default())
        } else if parts.core.phase.has_synced() {
            Some(self.digest(parts.core).to_be_bytes())
        } else if !FirstSync::is_under_way(parts.core) && !self.has_whole_list() && self.lists.takes_whole_list(now) {
            None
        } else {
            // No list has that digest. Members that are down are in no digest, and this node needs them, too.
            Some(Digest::default())
        };
        let request = self.sync_request(parts.core, parts.spec, members);

        if members.is_none() && self.first_sync.begins(now) {
            parts.core.rpc(to, peer, RpcPurpose::FirstSync, &request, TIMEOUT);
        } else {
            parts.core.rpc(to, peer, RpcPurpose::Sync, &request, timeout);
        }
    }

    /// Whether a node that has not synced has got a list already. Then a comparison costs less than another list.
    fn has_whole_list(&self) -> bool {
        self.list.active_count() >= WHOLE_LIST_MAX
    }

    fn sync_request(&self, core: &Context, spec: &Spec, members: Option<Digest>) -> Request {
        // Responders do not look at it: the requester compares the digests.
        let specs = spec.digest().to_be_bytes();
        Request::Sync { sender: Box::new(self.own_entry(core)), members, specs }
    }

    /// The request of a sync that draws no member list from a node with the same members.
    pub(in crate::node) fn comparison(&self, core: &Context, spec: &Spec) -> Request {
        self.sync_request(core, spec, Some(self.digest(core).to_be_bytes()))
    }

    /// Sends this node's own entry to `targets` over TLS: it leaves.
    pub(super) fn push_own_entry(&mut self, core: &mut Context, targets: &[Identity]) {
        let request = Request::PushMembers { members: vec![self.own_entry(core)] };
        self.leave_pushes.extend(targets.iter().map(|target| target.id));
        for target in targets {
            core.rpc(target.addr, Some(target.id), RpcPurpose::Leave, &request, TIMEOUT);
        }
    }

    /// This node has the members of a responder at `addr`. Spec entries are compared next, then endpoints.
    pub(super) fn compare_rest(
        &self,
        parts: &mut Parts<'_>,
        now: Now,
        responder: &Responder,
        addr: Option<SocketAddr>,
    ) {
        let Responder { peer, specs, endpoints } = *responder;
        let differs = specs != parts.spec.digest().to_be_bytes();
        match addr.filter(|_| differs) {
            Some(_) if parts.core.config.has(Mutant::NoSpecSync) => parts.core.joined_with(peer),
            Some(to) => {
                if parts.core.config.has(Mutant::EarlyJoin) {
                    parts.core.joined_with(peer);
                }
                parts.spec.start_comparison(parts.core, now, peer, to, endpoints);
            }
            None => parts.endpoints.state_synced(parts.core, &self.list, now, peer, endpoints),
        }
    }

    // ---- responder -----------------------------------------------------------------------------------------------

    /// Serves [`Request::Sync`]: merges the requester, and tells its own members if the digests differ.
    pub(in crate::node) fn serve_sync(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        peer: Peer,
        requester: MemberEntry,
        digest: Option<Digest>,
    ) -> Result<Reply, DecodeError> {
        if requester.id() != peer.id || requester.liveness != Liveness::Alive {
            return Err(DecodeError::Invalid("requester"));
        }
        self.forgotten.heard(peer.id);
        let signature = requester.meta.signature;
        self.merge(parts, now, peer.id, requester, true);
        if self.lists.is_partial() {
            // The requester would take this part for the whole list.
            return Ok(Reply::Leaving);
        }
        if !parts.core.phase.has_synced() {
            // This node was alone. It need not wait for its next search: now a member is there.
            self.sync.first_member(parts.core, now);
        }
        // Another process may have had the requester's id and version. Digests do not show that.
        let has_other = self.list.signed_meta(peer.id).is_some_and(|known| known.signature != signature);
        let differs = has_other || digest != Some(self.digest(parts.core).to_be_bytes());
        let endpoints = self.readiness(parts, peer.id).mark(parts.endpoints.digest(peer.id));
        let specs = parts.spec.digest().to_be_bytes();
        let is_long = self.list.len() >= if digest.is_some() { WHOLE_LIST_MAX } else { FIRST_LIST_MAX };
        if differs && is_long {
            let other = self.member_entry(parts.core, now, peer.id).filter(|_| has_other);
            let members = [self.own_entry(parts.core)].into_iter().chain(other).collect();
            let salt = parts.core.rng.next_u64();
            return Ok(Reply::MemberBuckets { members, buckets: self.buckets(parts.core, salt), specs, endpoints });
        }
        Ok(Reply::State { members: differs.then(|| self.member_entries(parts.core, now)), specs, endpoints })
    }

    // ---- entries -------------------------------------------------------------------------------------------------

    /// Merges what the node `from` knows about a member.
    pub(in crate::node) fn merge(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        from: NodeId,
        entry: MemberEntry,
        broadcast: bool,
    ) {
        let theirs = state_of(&(&entry).into());
        let MemberEntry { meta, evidence, maintenance_ms, .. } = entry;
        let Head { owner: id, version, .. } = meta.head;
        if !self.is_acceptable(parts, now, &theirs.identity) {
            parts.core.stats.updates_refused += 1;
            return;
        }
        if id == parts.core.me.id {
            self.handle_meta(parts, now, &meta, false, Cause::Sync);
            if theirs.identity == parts.core.me && parts.core.signer.proves(&self.list, &theirs, &evidence) {
                self.heard_of_self(parts, now, theirs);
            } else if theirs.identity == parts.core.me && theirs.liveness == Liveness::Down {
                self.listed_as_down(parts, now, from);
            }
            return;
        }
        if !self.is_relevant(parts.core, &theirs) {
            if theirs.is_active() {
                self.ask_forgotten_node(parts, now, id);
            }
            return;
        }
        self.handle_meta(parts, now, &meta, broadcast, Cause::Sync);
        if !self.list.is_signed(&theirs.identity) {
            return;
        }
        if theirs.is_active() && self.is_predecessor(parts.core, &theirs.identity) {
            return self.list_alive(parts, now, theirs, Cause::Sync);
        }
        let disputed = self.list.swim(id).filter(|known| {
            known.identity == theirs.identity && known.is_active() && theirs.liveness == Liveness::Down
        });
        if let Some(known) = disputed {
            // The other node holds a member to be down that is active here: two views meet after a partition or a
            // mistake. No node takes over a failure from a list, so the member is probed. If it is alive it has to
            // know, because the other side accepts only a new generation of it.
            let (generation, incarnation) = (known.identity.generation, theirs.incarnation);
            let message = ProbeMessage::DeclaredDown { generation, incarnation, evidence };
            failure_detector::send(parts.core, known.identity, &message);
            parts.detector.start(parts.core, &self.list, now, id, Trigger::Doubt);
        } else {
            self.apply_entry(parts, now, theirs, evidence, broadcast);
        }
        self.shorten_maintenance(now, [(id, version, maintenance_ms)]);
        self.apply_leave(parts, now, id);
        self.schedule_missing_meta(parts.core, now);
    }

    /// Applies the state of a member in another node's list, as far as it is proven.
    fn apply_entry(&mut self, parts: &mut Parts<'_>, now: Now, theirs: SwimState, evidence: Evidence, broadcast: bool) {
        let is_unknown = self.list.swim(theirs.identity.id).is_none();
        let is_left = theirs.liveness == Liveness::Down && self.list.has_signed_leave(theirs.identity.id);
        let proven = if is_left || self.is_proven_news(parts.core, now, theirs, evidence) {
            theirs
        } else if theirs.is_active() {
            // The metadata proves this much.
            SwimState { incarnation: 0, liveness: Liveness::Alive, ..theirs }
        } else if is_unknown {
            // Any news about the member replaces such an entry.
            let identity = Identity { generation: KNOWN_ONLY, ..theirs.identity };
            SwimState { identity, ..theirs }
        } else {
            return;
        };
        self.apply(parts, now, proven, broadcast, Cause::Sync);
    }

    /// Everything that this node tells a joining node about members.
    pub(in crate::node) fn member_entries(&self, core: &Context, now: Now) -> Vec<MemberEntry> {
        let ids = self.list.iter_signed().map(|(swim, _)| swim.identity.id).chain([core.me.id]);
        ids.filter_map(|id| self.member_entry(core, now, id)).collect()
    }

    /// What this node tells others about a member.
    pub(in crate::node) fn member_entry(&self, core: &Context, now: Now, id: NodeId) -> Option<MemberEntry> {
        if id == core.me.id {
            return Some(self.own_entry(core));
        }
        // Without proof of its present identity, a member is only known from this node's disk.
        let swim = self.list.swim(id).filter(|swim| self.list.is_signed(&swim.identity))?;
        Some(MemberEntry {
            meta: self.list.signed_meta(id)?.clone(),
            incarnation: swim.incarnation,
            liveness: swim.liveness,
            evidence: self.list.evidence(&swim).unwrap_or_default(),
            maintenance_ms: self.maintenance_ms(now, id),
        })
    }

    /// What this node tells others about itself.
    pub(in crate::node) fn own_entry(&self, core: &Context) -> MemberEntry {
        let (identity, incarnation) = (core.me, core.incarnation);
        let own = SwimState { identity, incarnation, liveness: Liveness::Alive };
        MemberEntry {
            meta: self.signed_meta.clone(),
            incarnation,
            liveness: Liveness::Alive,
            evidence: self.evidence(core, &own).unwrap_or_default(),
            maintenance_ms: u32::from(self.meta.maintenance_s) * 1_000,
        }
    }
}
