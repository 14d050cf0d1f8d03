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
//! * A member that was alive lately is dropped only on positive evidence: it has left, it was removed, or another node has its address.
//! * Time alone removes no such entry: after an outage of months, the machine that starts first still knows the others. It goes
//!   when its [`retention`](super::retention) has passed, or when the other members have [forgotten](super::departed) it.

use super::Members;
use super::first_sync::FirstSync;
use super::sync_schedule::is_usable;
use crate::node::cause::Cause;
use crate::node::context::Context;
use crate::node::members::member::{Identity, KnownMember, SwimState};
use crate::node::members::protocols::known_to;
use crate::node::parts::Parts;
use crate::node::spec::Spec;
use crate::node::time::Now;
use crate::node::timer_table::Alarm;
use crate::record::{NodeId, Status};
use crate::wire::protocol::Protocol;
use crate::wire::rpc::Liveness;
use crate::wire::signed_meta::Head;

/// Members that are stored, at most.
const KNOWN_MAX: usize = 1_024;
/// The generation of an entry that comes from this node's disk.
pub(super) const KNOWN_ONLY: u64 = 0;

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
            let absence = self.retention.of(member.swim.identity.id);
            let down_since_ms = absence.map(|absence| absence.lost_ms);
            Some(KnownMember { meta, down_since_ms, alive_ms: absence.map(|absence| absence.alive_ms) })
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

    /// A member as the last process knew it.
    pub(super) fn remembered(&self, id: NodeId) -> Option<&KnownMember> {
        self.known.iter().find(|member| member.id() == id)
    }

    /// Known members that are not listed.
    pub(super) fn not_heard_of(&self, core: &Context, spec: &Spec) -> impl Iterator<Item = &KnownMember> {
        let is_listed = |id| self.list.swim(id).is_some();
        self.known.iter().filter(move |member| !is_listed(member.id()) && !spec.is_removed(core, member.id()))
    }

    /// Ids of all other nodes that may be members: listed ones, and known ones that this node has not heard of.
    pub(in crate::node) fn possible_members(&self, core: &Context, spec: &Spec) -> Vec<NodeId> {
        let listed = self.list.iter().map(|member| member.swim.identity.id);
        listed.chain(self.not_heard_of(core, spec).map(KnownMember::id)).collect()
    }

    /// Whether this node knows of other members, and has not synced with any.
    pub(in crate::node) fn awaits_first_sync(&self, core: &Context) -> bool {
        !core.phase.has_synced() && !self.sync.contacts().is_empty()
    }

    /// The latest protocol that all members know which have not left, also those that are down: data that all nodes store may
    /// have it. Before this node has synced with the others, it is the oldest one.
    pub(in crate::node) fn lowest_protocol(&self, core: &Context, spec: &Spec) -> Protocol {
        if self.awaits_first_sync(core) {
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
        for KnownMember { meta, down_since_ms, .. } in missing {
            let Head { owner: id, addr, .. } = meta.head;
            if self.is_replaced(parts.core, Identity::from(&meta.head)) {
                self.known.retain(|member| member.id() != id);
                continue;
            }

            self.completeness.has_given_up = true;
            self.handle_meta(parts, now, &meta, false, Cause::Metadata);
            if !self.list.contains(id) {
                continue;
            }
            let identity = Identity { id, generation: KNOWN_ONLY, addr };
            let down = SwimState { identity, incarnation: 0, liveness: Liveness::Down };
            // Operators see since when it is down. Its retention begins again.
            let since = Now { unix_ms: down_since_ms.unwrap_or(self.started_ms), ..now };
            self.apply(parts, since, down, false, Cause::ProbeTimeout);
        }
    }

    /// Whether a node that has started after `former` has taken its address. It may have left or failed since.
    fn is_replaced(&self, core: &Context, former: Identity) -> bool {
        let mut successors =
            self.list.iter().filter(|member| member.swim.identity.addr == former.addr).filter_map(|member| member.meta);
        self.is_predecessor(core, &former) || successors.any(|meta| meta.started_generation > former.generation)
    }
}
