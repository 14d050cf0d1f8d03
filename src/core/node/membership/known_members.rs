//! Members that the last process of this node knew.
//!
//! Input: what the caller has stored ([`Node::known_members`](crate::node::Node::known_members)) and passes to
//! [`Start::known_members`](crate::node::Start::known_members). A member that this node does not hear of for a while is
//! listed as down. So a node that is back alone after an outage shows which members are missing, and an operator can
//! act on it.
//!
//! Invariants:
//! * Such an entry of the member list has generation 0, which no process has. Any news about the member replaces it.
//! * No other node learns of it: an entry of generation 0 is refused by every receiver.
//! * Time alone removes no such entry: after an outage of months, the machine that starts first still knows the others. It goes
//!   when a running member does not know the node any more, or when this node has run for the tombstone timeout with others.

use std::time::Duration;

use rand::seq::IndexedRandom as _;

use super::Members;
use super::first_sync::FirstSync;
use super::meta_exchange::FETCHES_MAX;
use super::sync_schedule::is_usable;
use crate::node::cause::Cause;
use crate::node::context::{Context, RpcPurpose};
use crate::node::members::member::{Identity, KnownMember, SwimState};
use crate::node::members::member_list::MemberRef;
use crate::node::members::protocols::known_to;
use crate::node::parts::Parts;
use crate::node::spec::Spec;
use crate::node::time::{Instant, Now};
use crate::node::timer_table::Alarm;
use crate::record::{NodeId, Status};
use crate::wire::protocol::Protocol;
use crate::wire::readiness::Readiness;
use crate::wire::rpc::{Liveness, Request};
use crate::wire::signed_meta::{Head, SignedMeta};

/// Members that are stored, at most.
const KNOWN_MAX: usize = 1_024;
/// The generation of an entry that comes from this node's disk.
pub(super) const KNOWN_ONLY: u64 = 0;

/// Time-out of the question.
const ASK_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two questions whether others still know the members that are down.
const ASK_INTERVAL: Duration = Duration::from_secs(600);

/// The question which members that are down here are still known elsewhere.
#[derive(Debug, Default)]
pub(super) struct Question {
    /// The members that were asked for, until the answer arrives.
    open: Vec<NodeId>,
    /// No question before that time.
    next: Instant,
}

/// Whether an identity is known from a disk only.
pub(super) const fn is_known_only(identity: &Identity) -> bool {
    identity.generation == KNOWN_ONLY
}

impl Members {
    /// Members to be stored for the next start, by id: those that have not left, 1,024 at most.
    pub(in crate::node) fn known_members(&self, core: &Context, spec: &Spec) -> Vec<KnownMember> {
        let list = &self.list;
        let mut listed: Vec<_> = list.iter().filter(|member| member.status != Status::Left).collect();
        if listed.len() > KNOWN_MAX {
            listed.select_nth_unstable_by_key(KNOWN_MAX, |member| member.swim.identity.id);
        }
        let listed = listed.into_iter().take(KNOWN_MAX).filter_map(|member| {
            let meta = list.signed_meta(member.swim.identity.id)?.clone();
            let down_since_ms = (member.status == Status::Down).then_some(member.since_ms);
            Some(KnownMember { meta, down_since_ms })
        });
        // The next start must not conclude that they were up beside the present processes of the listed members.
        let missed_ms = core.is_complete.then_some(self.started_ms);
        let unheard = self
            .not_heard_of(core, spec)
            .map(|member| KnownMember { down_since_ms: member.down_since_ms.or(missed_ms), ..member.clone() });
        let mut known: Vec<_> = listed.chain(unheard).collect();
        known.sort_by_key(KnownMember::id);
        known.truncate(KNOWN_MAX);
        known
    }

    pub(in crate::node) fn knows_other_members(&self, core: &Context, spec: &Spec) -> bool {
        self.list.iter().any(|member| member.status != Status::Left) || self.not_heard_of(core, spec).next().is_some()
    }

    /// Whether known members are still to be listed. Lists are complete without those that were down before the start.
    pub(in crate::node) fn will_list_known(&self, core: &Context, spec: &Spec) -> bool {
        core.timers.due(Alarm::KnownMembers).is_some() && self.not_heard_of(core, spec).next().is_some()
    }

    /// Known members that are not listed.
    fn not_heard_of(&self, core: &Context, spec: &Spec) -> impl Iterator<Item = &KnownMember> {
        let is_listed = |id| self.list.swim(id).is_some();
        self.known.iter().filter(move |member| !is_listed(member.id()) && !spec.is_removed(core, member.id()))
    }

    /// Ids of all other nodes that may be members: listed ones, and known ones that this node has not heard of.
    pub(in crate::node) fn possible_members(&self, core: &Context, spec: &Spec) -> Vec<NodeId> {
        let listed = self.list.iter().map(|member| member.swim.identity.id);
        listed.chain(self.not_heard_of(core, spec).map(KnownMember::id)).collect()
    }

    /// The latest protocol that all members know which have not left, also those that are down: data that all nodes store may
    /// have it. Before this node has synced with the others, it is the oldest one.
    pub(in crate::node) fn lowest_protocol(&self, core: &Context, spec: &Spec) -> Protocol {
        if !core.phase.has_synced() && !self.sync.contacts().is_empty() {
            return Protocol::OLDEST;
        }
        let listed = self.list.iter().filter(|member| member.status != Status::Left);
        let listed = listed.map(|member| member.protocol());
        let not_listed_yet = self.not_heard_of(core, spec).map(|member| known_to(member.meta.meta().ok().as_ref()));
        listed.chain(not_listed_yet).fold(Protocol::LATEST, Protocol::min)
    }

    /// Loads the members that the last process has stored. They are not listed yet: this node will hear of most of them
    /// at once.
    pub(in crate::node) fn load_known_members(&mut self, core: &mut Context, now: Now, members: Vec<KnownMember>) {
        let me = core.me.id;
        let others = members.into_iter().filter(|member| member.id() != me && is_usable(member.meta.head.addr));
        self.known = others.take(KNOWN_MAX).collect();
        if !self.known.is_empty() {
            core.timers.set(now.mono + core.config.alone_timeout, Alarm::KnownMembers);
        }
    }

    /// Lists as down the known members that this node has not heard of since its start.
    pub(in crate::node) fn list_known_members(&mut self, parts: &mut Parts<'_>, now: Now) {
        // A member has answered, and its list is on the way.
        if self.list.active_count() > 0 && (FirstSync::is_under_way(parts.core) || self.lists.is_partial()) {
            return parts.core.timers.set(now.mono + parts.core.config.rejoin_interval, Alarm::KnownMembers);
        }

        let missing: Vec<_> = self.not_heard_of(parts.core, parts.spec).cloned().collect();
        self.completeness.has_given_up |= !missing.is_empty();
        for KnownMember { meta, down_since_ms } in missing {
            let Head { owner: id, addr, .. } = meta.head;
            self.handle_meta(parts, now, &meta, false, Cause::Metadata);
            if !self.list.contains(id) {
                continue;
            }
            let identity = Identity { id, generation: KNOWN_ONLY, addr };
            let down = SwimState { identity, incarnation: 0, liveness: Liveness::Down };
            // Operators see since when it is down. Its tombstone timeout begins again, see `leave_reap`.
            let since = Now { unix_ms: down_since_ms.unwrap_or(self.started_ms), ..now };
            self.apply(parts, since, down, false, Cause::ProbeTimeout);
        }
    }

    /// Members that this node knows from its disk may have been forgotten by all others while it was off. Asks one that has run
    /// for a while: by then, it lists all that it knew before its own start.
    pub(super) fn ask_for_forgotten(&mut self, parts: &mut Parts<'_>, now: Now) {
        if !parts.core.phase.has_synced() || now.mono < self.question.next {
            return;
        }
        let (list, config) = (&self.list, &parts.core.config);
        let was_forgotten = |member: &&KnownMember| {
            let signed = list.signed_meta(member.id()).unwrap_or(&member.meta);
            let is_down = list.get(member.id()).is_some_and(|listed| listed.status == Status::Down);
            is_down && now.since(signed.head.signed_at_s.saturating_mul(1_000)) > config.left_retention
        };
        let down = self.known.iter().filter(was_forgotten).map(KnownMember::id);
        let owners: Vec<_> = down.take(FETCHES_MAX).collect();
        if owners.is_empty() {
            return;
        }
        let has_settled = |member: &MemberRef<'_>| now.since(member.since_ms) > config.alone_timeout.saturating_mul(2);
        let settled: Vec<_> = list.iter_active().filter(has_settled).map(|member| member.swim.identity).collect();
        let Some(to) = settled.choose(&mut parts.core.rng) else { return };
        let request = Request::FetchMeta { owners: owners.clone() };
        parts.core.rpc(to.addr, Some(to.id), RpcPurpose::FindForgotten, &request, ASK_TIMEOUT);
        self.question = Question { open: owners, next: now.mono + ASK_INTERVAL };
    }

    /// The answer to [`Self::ask_for_forgotten`]: the metadata of those that the other member still knows.
    pub(in crate::node) fn forget_forgotten(&mut self, parts: &mut Parts<'_>, now: Now, still_known: &[SignedMeta]) {
        for id in std::mem::take(&mut self.question.open) {
            let is_known = still_known.iter().any(|meta| meta.head.owner == id);
            if !is_known && self.list.get(id).is_some_and(|listed| listed.status == Status::Down) {
                self.forget_member(parts, now, id, Cause::Reaped);
            }
        }
    }

    /// Compares the known members with all members that a peer with this metadata lists. A known member that the peer does not list has left
    /// or was reaped, provided that the peer was running while that member was up: its process has to be the one that
    /// this node's last process knew. A later process may have an entry of generation 0, which it does not tell. A peer whose own list may be incomplete proves nothing.
    pub(super) fn compare_known_members(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        (peer, readiness): (&SignedMeta, Readiness),
        is_listed: impl Fn(&Self, NodeId) -> bool,
    ) {
        if readiness != Readiness::Complete {
            return;
        }
        let started = |meta: &SignedMeta| meta.meta().map(|meta| meta.started_generation).ok();
        let known = &self.known;
        let before =
            known.iter().find(|member| member.id() == peer.head.owner).and_then(|member| started(&member.meta));
        let present = started(peer);
        let Some(started_s) = present.filter(|_| before == present) else { return };
        // `down_since_ms` is when this node has listed the member as down, which may be long after its end. Its signature shows that it was up.
        let was_running =
            |member: &KnownMember| member.down_since_ms.is_none() || started_s < member.meta.head.signed_at_s;
        let unlisted = known.iter().filter(|member| !is_listed(self, member.id()) && was_running(member));
        for id in unlisted.map(KnownMember::id).collect::<Vec<_>>() {
            self.known.retain(|member| member.id() != id);
            if self.list.swim(id).is_some_and(|swim| is_known_only(&swim.identity)) {
                self.forget_member(parts, now, id, Cause::Reaped);
            }
        }
    }
}
