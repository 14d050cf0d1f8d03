//! Which updates about members this node accepts, and what follows from them.
//!
//! foca gets only updates that change something, about identities that their nodes have signed. Updates about this node go
//! to `refutation`. The member list gets each update first, then foca: events come before the packets that foca sends
//! because of the update.

use std::collections::BTreeSet;
use std::sync::Arc;

use foca::{Header, Member as Update, Message};

use super::Members;
use super::foca_adapter::{kind_of, update_of};
use super::known_members::is_known_only;
use super::sync_schedule::is_usable;
use crate::node::cause::Cause;
use crate::node::context::Context;
use crate::node::counters::PacketKind;
use crate::node::generation::is_plausible;
use crate::node::members::foca_codec::Packet;
use crate::node::members::member::{FocaIdentity, Identity, Member, StatusChange, SwimState};
use crate::node::members::member_list::Change;
use crate::node::mutants::Mutant;
use crate::node::parts::Parts;
use crate::node::time::{Instant, Now};
use crate::record::spec::{NodeSpec, SpecEntry};
use crate::record::{NodeId, Status};
use crate::wire::DropCause;
use crate::wire::evidence::{Evidence, FailureReport, Incarnation, Signature};
use crate::wire::rpc::{Liveness, MEMBERS_MAX};

/// A member that runs for so many seconds is known to all others, unless they were cut off.
const KNOWN_AFTER_S: u64 = 10;

/// The updates of one packet, sorted.
#[derive(Default)]
struct Updates {
    /// For foca.
    news: Vec<Update<FocaIdentity>>,
    about_this_node: Vec<SwimState>,
    /// Members that have left, which the sender does not know yet.
    missed_leaves: Vec<NodeId>,
}

/// Whether all nodes should know of a member that has taken its generation then.
pub(super) const fn should_be_known(now: Now, generation: u64) -> bool {
    now.unix_ms / 1_000 > generation.saturating_add(KNOWN_AFTER_S)
}

impl Members {
    // ---- what follows from a change ------------------------------------------------------------------------------

    /// A member has changed in the list. All parts that depend on members learn of it here, in this order.
    pub(super) fn member_changed(&mut self, parts: &mut Parts<'_>, now: Now, cause: Cause, change: Change) {
        let Change { old, new } = change;
        let id = new.swim.identity.id;
        let has_gone_down = new.status == Status::Down && old.as_ref().is_none_or(|old| old.status != Status::Down);
        let is_back = new.status.is_up() && old.as_ref().is_some_and(|old| old.status == Status::Down);
        let was_marked = parts.core.shown_down_since_ms(id, old.as_ref().and_then(Member::down_since_ms));
        let status_change =
            StatusChange { id, cause, old: old.as_ref().map(Member::state), new: Some(new.state()), was_marked };
        if old.as_ref().is_none_or(|old| old.swim.identity != new.swim.identity) {
            // The member's maintenance window ends with its former identity.
            self.list.set_maintenance(id, Instant::ZERO);
            self.note_maintenance(parts.detector, now, id);
            self.end_maintenance_of_predecessor(parts, now, new.swim);
        }
        self.note_absence(now, old.as_ref(), &new);
        self.spread_update(parts, now, old.as_ref(), new.swim);
        let old = old.map(|old| parts.endpoints.follow_return(parts.core, &self.list, now, old, &new));
        // Listeners do not see a change of the incarnation alone.
        let visible = |member: &Member| (member.status, member.swim.identity, member.meta.clone(), member.spec.clone());
        if old.as_ref().map(visible) != Some(visible(&new)) {
            let cause = cause.of_change(old.as_ref(), &new);
            parts.core.member_event(cause, old.map(Box::new), Some(Box::new(new)));
        }
        parts.endpoints.member_changed(parts.core, &self.list, now, &status_change);
        if has_gone_down {
            self.generations.lost_contact(id);
            // The start may have waited for the tables of that member only.
            if !parts.core.phase.has_synced() {
                self.sync_again(parts.core, now);
            }
        }
        if has_gone_down || is_back {
            self.sync.search_soon(parts.core, &self.list, now);
        }
        self.foca.adapt_to_size(parts.core, self.list.active_count() + 1);
    }

    /// Removes a member that is not active, here and in foca.
    pub(in crate::node) fn forget_member(&mut self, parts: &mut Parts<'_>, now: Now, id: NodeId, cause: Cause) {
        self.known.retain(|member| member.id() != id);
        self.retention.remove(id);
        let Some(old) = self.list.remove(id) else { return };
        parts.detector.forget(id);
        parts.core.channel.remove_peer(id);
        let forget = foca::Timer::RemoveDown(old.swim.identity.into());
        self.drive_foca(parts, now, |foca, out| foca.handle_timer(forget, out));
        self.metas.stop_broadcast(id);
        let was_marked = parts.core.shown_down_since_ms(id, old.down_since_ms());
        let change = StatusChange { id, cause, old: Some(old.state()), new: None, was_marked };
        let old = parts.core.shown(old);
        parts.core.returns.remove(&id);
        parts.core.member_event(cause, Some(Box::new(old)), None);
        parts.endpoints.member_changed(parts.core, &self.list, now, &change);
    }

    /// Removes a member that operators have removed from the cluster with this entry.
    pub(in crate::node) fn expel(&mut self, parts: &mut Parts<'_>, now: Now, id: NodeId, entry: &SpecEntry) {
        let cause = Cause::Spec(entry.timestamp.signer);
        let Some(swim) = self.list.swim(id) else { return };
        if swim.is_active() {
            // The removed node gets the entry now, because no member will talk to it any more.
            parts.spec.send_entry(parts.core, swim.identity, &entry.slot());
            self.apply_to_list(parts, now, SwimState { liveness: Liveness::Down, ..swim }, cause);
            // foca does not gossip it: the other members have the spec entry.
            let gone = update_of(swim.identity.into(), &SwimState { liveness: Liveness::Down, ..swim });
            self.drive_foca(parts, now, |foca, out| foca.apply_many(std::iter::once(gone), false, out));
        }
        parts.detector.stop(id);
        self.forget_member(parts, now, id, cause);
    }

    /// Operators have changed the spec of a node.
    pub(in crate::node) fn spec_changed(&mut self, core: &mut Context, cause: Cause, node: NodeId, spec: NodeSpec) {
        if core.config.has(Mutant::StaleMemberSpec) {
            return;
        }
        let before = (node == core.me.id).then(|| self.own_member(core));
        let change = self.list.set_spec(node, spec);
        let (old, new) = match (before, change) {
            (Some(before), _) => (before, self.own_member(core)),
            (None, Some(change)) => (change.old.unwrap_or_else(|| change.new.clone()), change.new),
            (None, None) => return,
        };
        if old != new {
            core.member_event(cause, Some(Box::new(old)), Some(Box::new(new)));
        }
    }

    /// Other nodes count.
    pub(in crate::node) fn admitted_changed(&mut self, core: &mut Context, admitted: Option<Arc<BTreeSet<NodeId>>>) {
        let changes = |member: &Member| {
            member.is_admitted != admitted.as_ref().is_none_or(|ids| ids.contains(&member.swim.identity.id))
        };
        let changed: Vec<_> =
            self.list.iter().map(Member::from).chain([self.own_member(core)]).filter(changes).collect();
        self.list.set_admitted(admitted);
        for old in changed {
            let new = Member { is_admitted: !old.is_admitted, ..old.clone() };
            core.member_event(Cause::Local, Some(Box::new(old)), Some(Box::new(new)));
        }
    }

    // ---- applying ------------------------------------------------------------------------------------------------

    /// Applies an update to the member list only: foca has it already, or gets it from the caller.
    pub(super) fn apply_to_list(&mut self, parts: &mut Parts<'_>, now: Now, swim: SwimState, cause: Cause) -> bool {
        self.accept_older(parts.core, swim);
        let change = self.list.apply(now.unix_ms, swim);
        let has_changed = change.is_some();
        if let Some(change) = change {
            self.member_changed(parts, now, cause, change);
        }
        has_changed
    }

    /// Mutants: the member list takes `update`, though it is old.
    fn accept_older(&mut self, core: &Context, update: SwimState) {
        if core.config.has(Mutant::Resurrect) || core.config.has(Mutant::OlderIncarnation) {
            self.list.roll_back(update, core.config.has(Mutant::Resurrect));
        }
    }

    /// Implements [`Mutant::TrustForged`]: declares a member down.
    pub(in crate::node) fn trust_forged(&mut self, parts: &mut Parts<'_>, now: Now) {
        let victim = self.list.iter_active().map(|member| member.swim).next();
        if let Some(swim) = victim {
            self.apply(parts, now, SwimState { liveness: Liveness::Down, ..swim }, true, Cause::Gossip);
        }
    }

    /// Applies an update to the member list, then to foca. Returns whether it was new.
    pub(in crate::node) fn apply(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        swim: SwimState,
        broadcast: bool,
        cause: Cause,
    ) -> bool {
        if !self.list.is_newer(&swim) {
            return false;
        }
        self.apply_to_list(parts, now, swim, cause);
        let update = update_of(self.list.foca_identity(swim.identity), &swim);
        self.drive_foca(parts, now, |foca, out| foca.apply_many(std::iter::once(update), broadcast, out));
        true
    }

    /// Lists a node as alive, unless it was at this node's address before.
    pub(super) fn list_alive(&mut self, parts: &mut Parts<'_>, now: Now, alive: SwimState, cause: Cause) {
        let (swim, cause) = self.unless_replaced(parts.core, alive, cause);
        self.apply(parts, now, swim, true, cause);
    }

    /// The state in an update, and its cause. A node that was at this node's address before is down, whatever others say.
    fn unless_replaced(&self, core: &Context, swim: SwimState, cause: Cause) -> (SwimState, Cause) {
        if swim.is_active() && self.is_predecessor(core, &swim.identity) {
            (SwimState { liveness: Liveness::Down, ..swim }, Cause::Replaced(core.me.id))
        } else {
            (swim, cause)
        }
    }

    // ---- packets -------------------------------------------------------------------------------------------------

    /// Handles a packet of another member's foca. Returns what it is counted as.
    pub(in crate::node) fn handle_swim_packet(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        sender: NodeId,
        bytes: &[u8],
    ) -> Result<PacketKind, DropCause> {
        let me = parts.core.me;
        let packet = Packet::from_wire(bytes, sender, me).map_err(|_| DropCause::Malformed)?;
        let Header { src, src_incarnation, dst, message } = &packet.header;
        let kind = kind_of(message);
        if src.id == me.id || !self.is_acceptable(parts, now, src) {
            return Err(DropCause::Malformed);
        }
        // The packet is for an earlier generation of this node. Only an announcement is useful all the same. To
        // anything else this node answers with its new generation, as it may know no member after its restart.
        if *dst != me && *message != Message::Announce {
            if dst.generation < me.generation && *message != Message::TurnUndead && !parts.core.phase.is_leaving() {
                let src = *src;
                self.drive_foca(parts, now, |foca, out| foca.announce(src.into(), out));
            }
            return Ok(kind);
        }
        match message {
            Message::TurnUndead => {
                self.told_down(parts, now, *src);
                return Ok(kind);
            }
            Message::Ack(number) => self.foca_probe_acked(parts, now, *number, src.id),
            _ => {}
        }
        let source = SwimState { identity: *src, incarnation: *src_incarnation, liveness: Liveness::Alive };
        if !self.is_proven(parts.core, &source, src.id) {
            return Ok(kind);
        }
        let mut updates = Updates::default();
        for (swim, evidence) in packet.updates.iter().filter(|(swim, _)| *swim == source) {
            self.complete_evidence(parts.core, *swim, *evidence);
        }
        if self.apply_to_list(parts, now, source, Cause::Contact) {
            updates.news.push(update_of(self.list.foca_identity(source.identity), &source));
        }
        let is_active = self.list.swim(src.id).is_some_and(|known| known.identity == *src && known.is_active());
        if is_active {
            for (swim, evidence) in &packet.updates {
                self.filter_update(parts, now, src.id, *swim, *evidence, &mut updates);
            }
        }
        let Updates { news, about_this_node, missed_leaves } = updates;
        if !news.is_empty() {
            self.drive_foca(parts, now, |foca, out| foca.apply_many(news.into_iter(), true, out));
        }
        // foca has nothing to do for gossip but its updates. It answers the other messages, and members that it holds
        // to be down.
        if (!is_active || *message != Message::Gossip)
            && let Ok(header) = Packet::local_header(&packet.header)
        {
            self.drive_foca(parts, now, |foca, out| foca.handle_data(&header, out));
        }
        for swim in about_this_node {
            self.heard_of_self(parts, now, swim);
        }
        if !missed_leaves.is_empty() {
            self.send_metas(parts.core, now, *src, &missed_leaves);
        }
        Ok(kind)
    }

    /// Answers a member that this node holds to be down as foca does, so that it takes a new generation. Returns whether it is
    /// one.
    pub(super) fn answer_if_down(&mut self, parts: &mut Parts<'_>, now: Now, sender: NodeId) -> bool {
        let Some(known) = self.list.swim(sender).filter(|known| !known.is_active()) else { return false };
        let SwimState { identity: src, incarnation: src_incarnation, .. } = known;
        let header = Header { src, src_incarnation, dst: parts.core.me, message: Message::Gossip };
        if let Ok(header) = Packet::local_header(&header) {
            self.drive_foca(parts, now, |foca, out| foca.handle_data(&header, out));
        }
        true
    }

    /// Decides what to do with one update of a packet.
    fn filter_update(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        sender: NodeId,
        swim: SwimState,
        evidence: Evidence,
        updates: &mut Updates,
    ) {
        let id = swim.identity.id;
        if !self.is_acceptable(parts, now, &swim.identity) {
            parts.core.stats.updates_refused += 1;
            return;
        }
        if !self.is_proven(parts.core, &swim, sender) {
            parts.core.stats.updates_filtered += 1;
            return;
        }
        if id == parts.core.me.id {
            if parts.core.signer.proves(&self.list, &swim, &evidence) {
                updates.about_this_node.push(swim);
            }
            return;
        }
        let (update, cause) = self.unless_replaced(parts.core, swim, Cause::Gossip);
        if self.is_relevant(parts.core, &swim)
            && self.is_proven_news(parts.core, now, swim, evidence)
            && self.apply_to_list(parts, now, update, cause)
        {
            updates.news.push(update_of(self.list.foca_identity(swim.identity), &update));
            return;
        }
        parts.core.stats.updates_filtered += 1;
        let known = self.list.get(id);
        if swim.is_active() && known.is_some_and(|m| m.status == Status::Left && m.swim.identity == swim.identity) {
            updates.missed_leaves.push(id);
        }
    }

    // ---- checks --------------------------------------------------------------------------------------------------

    /// Whether an update about such an identity can be true.
    pub(super) fn is_acceptable(&self, parts: &Parts<'_>, now: Now, identity: &Identity) -> bool {
        !is_known_only(identity)
            && is_usable(identity.addr)
            && !parts.spec.is_removed(parts.core, identity.id)
            && is_plausible(now, identity.generation)
            && (self.list.contains(identity.id) || self.list.len() < MEMBERS_MAX)
    }

    /// Whether the identity in an update is the listed one, an earlier one, or one that its node has signed. Otherwise this
    /// node asks `sender` for the node's metadata.
    fn is_proven(&mut self, core: &Context, swim: &SwimState, sender: NodeId) -> bool {
        let identity = &swim.identity;
        let known = if identity.id == core.me.id { Some(core.me) } else { self.list.identity(identity.id) };
        let is_old = known.is_some_and(|known| !identity.supersedes(&known));
        let is_proven = is_old || self.list.is_signed(identity);
        if !is_proven && self.is_relevant(core, swim) {
            self.metas.want(identity.id, sender);
        }
        is_proven
    }

    /// Ignores `Down` updates about unknown members, and all about those that were forgotten. Otherwise nodes that have not reaped a
    /// member yet would add it again here. Exception: before its first full-state sync a node accepts all updates.
    pub(super) fn is_relevant(&self, core: &Context, swim: &SwimState) -> bool {
        let is_news = swim.is_active() || !core.phase.has_synced() || self.list.contains(swim.identity.id);
        is_news && !self.forgotten.contains(swim.identity.id, swim.identity.generation)
    }

    /// Whether an update is new, and its evidence proves it. Stores the evidence, so that this node can pass the update on.
    pub(super) fn is_proven_news(&mut self, core: &mut Context, now: Now, swim: SwimState, evidence: Evidence) -> bool {
        self.accept_older(core, swim);
        if !self.list.is_newer(&swim) {
            if self.list.swim(swim.identity.id) == Some(swim) {
                self.complete_evidence(core, swim, evidence);
            }
            return false;
        }
        if !core.signer.proves(&self.list, &swim, &evidence) {
            core.stats.updates_refused += 1;
            return false;
        }
        if let Evidence::Suspicion(FailureReport { reporter, .. }, _) = evidence
            && !self.suspicion_limit.allows(now, reporter, swim.identity.id)
        {
            return false;
        }
        self.list.set_evidence(swim, evidence);
        true
    }

    /// Stores the evidence for a state that this node knows already, or hears of from the member itself, so that it can tell
    /// others.
    fn complete_evidence(&mut self, core: &Context, swim: SwimState, evidence: Evidence) {
        if self.list.evidence(&swim).is_none() && core.signer.proves(&self.list, &swim, &evidence) {
            self.list.set_evidence(swim, evidence);
        }
    }

    /// A member has signed that it is alive in a higher incarnation than the listed one. With the signature, this node can
    /// tell others. Returns the state that the signature proves; `None` if it is not new, or not signed by the member.
    pub(super) fn store_refutation(
        &mut self,
        core: &Context,
        of: Incarnation,
        signature: Signature,
    ) -> Option<SwimState> {
        let known = self.list.swim(of.node).filter(|known| known.identity.generation == of.generation)?;
        let alive = SwimState { incarnation: of.number, liveness: Liveness::Alive, ..known };
        let is_proven = known.is_superseded_by(&alive) && core.signer.is_alive(&self.list, of, None, &signature);
        is_proven.then(|| {
            self.list.set_evidence(alive, Evidence::Refutation(signature));
            alive
        })
    }
}
