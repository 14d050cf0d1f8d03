//! Members that have departed while this node was off or cut off, and that the other members have forgotten since.
//!
//! No message tells of such a member any more, so this node asks a peer whether it still knows the member. A peer can also lack a member
//! because it has never heard of it. So its ignorance counts only if all of this holds:
//!
//! * This node last knew the member to be alive longer ago than its [shortest retention](crate::node::Config::shortest_retention).
//! * The peer has settled: its lists are complete, or it has run for long enough to list what it remembers.
//! * The peer cannot have its list from this node: this node sends its peers no member that it knows only from its disk.
//!
//! The list of a sync is no answer to that question: it leaves out the members that the peer knows only from its own disk.

use std::time::Duration;

use rand::seq::{IndexedRandom as _, SliceRandom as _};

use super::Members;
use super::known_members::is_known_only;
use super::meta_exchange::FETCHES_MAX;
use crate::node::cause::Cause;
use crate::node::context::{Context, RpcPurpose};
use crate::node::members::member_list::MemberRef;
use crate::node::parts::Parts;
use crate::node::time::{Instant, Now};
use crate::record::{NodeId, Status};
use crate::wire::rpc::Request;
use crate::wire::signed_meta::SignedMeta;

/// Timeout of the question.
const ASK_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two questions, unless the answer may give this node its majority back.
const ASK_INTERVAL: Duration = Duration::from_secs(600);
/// How long a start waits for the answer. Without it, the members are listed as down.
const START_WAIT: Duration = Duration::from_secs(2);

/// The question which members that are down here are still known elsewhere.
#[derive(Debug, Default)]
pub(super) struct Question {
    /// The members that were asked for, until the answer arrives.
    open: Vec<NodeId>,
    /// When the last question was sent.
    asked: Option<Instant>,
}

fn is_asking(core: &Context) -> bool {
    core.rpcs().any(|purpose| *purpose == RpcPurpose::FindForgotten)
}

impl Members {
    /// Asks a random member that has settled, if it is time for that.
    pub(super) fn ask_for_departed_in_turn(&mut self, parts: &mut Parts<'_>, now: Now) {
        let config = &parts.core.config;
        let down = self.list.iter().filter(|member| member.status == Status::Down).count();
        let interval = ASK_INTERVAL.min(config.shortest_retention());
        let is_due = down > self.list.active_count() || self.question.asked.is_none_or(|at| now.mono >= at + interval);
        if !parts.core.phase.has_synced() || !is_due || self.doubtful_members(parts, now).is_empty() {
            return;
        }

        let has_settled = |member: &MemberRef<'_>| now.since(member.since_ms) > config.alone_timeout.saturating_mul(2);
        let settled: Vec<_> = self.list.iter_active().filter(has_settled).map(|member| member.swim.identity).collect();
        if let Some(peer) = settled.choose(&mut parts.core.rng) {
            self.ask_for_departed(parts, now, peer.id);
        }
    }

    /// Asks a peer that has settled for the members about which its ignorance counts, if there are any.
    pub(super) fn ask_for_departed(&mut self, parts: &mut Parts<'_>, now: Now, peer: NodeId) {
        let Some(member) = self.list.get(peer).filter(|_| !is_asking(parts.core)) else { return };
        let Some(joined_ms) = member.meta.map(|meta| meta.joined_at_ms) else { return };
        let addr = member.swim.identity.addr;

        // A member may have joined once more since this node stored it.
        let remembered = self.remembered(peer).and_then(|known| known.meta.meta().ok());
        let joined_ms = remembered.as_ref().map_or(joined_ms, |meta| meta.joined_at_ms.min(joined_ms));
        let has_joined_while_off = remembered.is_none() && joined_ms < self.started_ms;
        let mut doubtful = self.doubtful_members(parts, now);
        doubtful.retain(|(_, alive_ms)| has_joined_while_off || joined_ms <= *alive_ms);
        if doubtful.is_empty() {
            return;
        }

        let (chosen, _) = doubtful.partial_shuffle(&mut parts.core.rng, FETCHES_MAX);
        let owners: Vec<_> = chosen.iter().map(|(id, _)| *id).collect();
        let request = Request::FetchMeta { owners: owners.clone() };
        parts.core.rpc(addr, Some(peer), RpcPurpose::FindForgotten, &request, ASK_TIMEOUT);
        self.question = Question { open: owners, asked: Some(now.mono) };
    }

    /// The members that others may have forgotten, each with the time until which this node knew it to be alive.
    fn doubtful_members(&self, parts: &Parts<'_>, now: Now) -> Vec<(NodeId, u64)> {
        // This node's own retention is enough for a member that it has seen fail, unless that retention is paused.
        let is_paused = self.is_in_minority(&parts.core.config, parts.detector.health().is_isolated());
        let down = self.list.iter().filter(|member| member.status == Status::Down).filter_map(|member| {
            let id = member.swim.identity.id;
            let absence = self.retention.of(id).filter(|_| is_paused || self.remembered(id).is_some())?;
            Some((self.list.signed_meta(id)?, absence.alive_ms))
        });
        let unheard = self.not_heard_of(parts.core, parts.spec);
        let unheard = unheard.map(|known| (&known.meta, known.alive_ms.unwrap_or(self.started_ms)));

        let is_old = |(meta, alive_ms): &(&SignedMeta, u64)| {
            let signed_ms = meta.head.signed_at_s.saturating_mul(1_000);
            now.since(signed_ms.max(*alive_ms)) > parts.core.config.shortest_retention()
        };
        down.chain(unheard).filter(is_old).map(|(meta, alive_ms)| (meta.head.owner, alive_ms)).collect()
    }

    /// Whether a start has to wait for the answer. Departed members must not count against the majority of a node that has joined.
    pub(super) fn awaits_departed(&self, core: &Context, now: Now) -> bool {
        is_asking(core) && self.question.asked.is_some_and(|at| now.mono < at + START_WAIT)
    }

    /// The answer to [`Self::ask_for_departed`]: the metadata of the members that `peer` still knows.
    pub(in crate::node) fn forget_departed(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        peer: NodeId,
        still_known: &[SignedMeta],
    ) {
        let asked = std::mem::take(&mut self.question.open);
        let was_full = asked.len() >= FETCHES_MAX;
        let mut departed = self.doubtful_members(parts, now);
        departed.retain(|(id, _)| asked.contains(id) && still_known.iter().all(|meta| meta.head.owner != *id));

        for &(id, _) in &departed {
            if self.list.identity(id).is_some_and(|identity| !is_known_only(&identity))
                && let Some(meta) = self.list.signed_meta(id)
            {
                self.forgotten.add(meta);
            }
            self.forget_member(parts, now, id, Cause::Reaped);
        }

        if was_full && !departed.is_empty() {
            self.ask_for_departed(parts, now, peer);
        }
        self.follow_completeness(parts, now);
    }

    /// Serves [`Request::FetchMeta`]. A node that has just started also knows the members on its disk, which it does not list yet.
    pub(in crate::node) fn fetch_known_metas(&self, parts: &Parts<'_>, owners: &[NodeId]) -> Vec<SignedMeta> {
        let unlisted = self.not_heard_of(parts.core, parts.spec).filter(|known| owners.contains(&known.id()));
        let mut metas = self.metas_of(parts.core, owners);
        metas.extend(unlisted.map(|known| known.meta.clone()));
        metas.truncate(FETCHES_MAX);
        metas
    }
}
