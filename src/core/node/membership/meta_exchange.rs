//! Node metadata on its way: what this node broadcasts, and what it lacks and asks others for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt as _;

use crate::node::context::{Context, RpcPurpose};
use crate::node::counters::PacketKind;
use crate::node::members::broadcast_queue::BroadcastQueue;
use crate::node::members::member::Identity;
use crate::node::members::member_list::MemberList;
use crate::node::time::{Instant, Now};
use crate::node::timer_table::Alarm;
use crate::record::{NodeId, Version};
use crate::wire::rpc::Request;

/// Time before missing metadata is asked for, and between two requests. A broadcast may bring it.
const WANT_INTERVAL: Duration = Duration::from_millis(500);
/// Up to so many queued broadcasts are sent in rounds four times as frequent. More are a backlog.
const FAST_ROUNDS_MAX: usize = 32;
/// A node sends metadata so often. Its further sends are reminders: all but one in twenty members have the metadata by then.
const WHOLE_SENDS: u32 = 3;
/// Large metadata fetched at once, at most.
pub(super) const FETCHES_MAX: usize = 64;
/// Time-out of a fetch. After it, another node may be asked.
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);
/// Nodes whose metadata is asked for at once, at most.
const WANTED_AT_ONCE: usize = 16;
/// Nodes whose metadata is missing, at most. More are ignored until others mention them again.
const MISSING_MAX: usize = 4_096;
/// How often the metadata of a node is asked for, until another member mentions the node again.
const WANT_TRIES: u8 = 3;

/// Metadata to be sent, and metadata that is missing.
#[derive(Debug, Default)]
pub(super) struct MetaExchange {
    /// Nodes whose certificate was new here when their metadata was broadcast.
    new_certificates: BTreeSet<NodeId>,
    /// Node metadata to be sent, and when the last round was.
    broadcasts: BroadcastQueue<NodeId>,
    last_round: Instant,
    /// Nodes of which this one lacks the metadata of their present identity: who has mentioned it, and how often to ask.
    missing: BTreeMap<NodeId, (NodeId, u8)>,
    /// Large metadata that is being fetched: the version, and until when no other node is asked for it.
    fetching: BTreeMap<NodeId, (Version, Instant)>,
}

impl MetaExchange {
    /// Lengths of the queues: metadata to send, missing metadata.
    pub(super) fn queue_lengths(&self) -> [usize; 2] {
        [self.broadcasts.len(), self.missing.len()]
    }

    // ---- broadcasts ----------------------------------------------------------------------------------------------

    /// The certificate of a node is new: its next broadcast contains it.
    pub(super) fn announce_certificate(&mut self, id: NodeId) {
        self.new_certificates.insert(id);
    }

    pub(super) fn is_certificate_new(&self, id: NodeId) -> bool {
        self.new_certificates.contains(&id)
    }

    /// Starts to broadcast the metadata of a node.
    pub(super) fn broadcast(&mut self, core: &mut Context, now: Now, id: NodeId, cluster_size: usize, is_urgent: bool) {
        self.broadcasts.add(id, cluster_size, is_urgent);
        self.schedule_round(core, now);
    }

    /// Schedules a round of broadcasts. A new broadcast does not wait for the next round of older ones; rounds keep a
    /// distance.
    pub(super) fn schedule_round(&self, core: &mut Context, now: Now) {
        let coalesce = core.config.coalesce;
        let due = (now.mono + coalesce).max(self.last_round + coalesce + coalesce);
        core.timers.set_by(due, Alarm::Broadcast);
    }

    /// A round of broadcasts begins.
    pub(super) const fn begin_round(&mut self, now: Now) {
        self.last_round = now.mono;
    }

    /// A round of broadcasts is over. `others` is the number of broadcasts that share the rounds with metadata.
    pub(super) fn end_round(&self, core: &mut Context, now: Now, others: usize) {
        let queued = self.broadcasts.len() + others;
        if queued > 0 {
            let rounds = if queued <= FAST_ROUNDS_MAX { 4 } else { 1 };
            let due = now.mono + core.config.gossip_interval / rounds;
            core.timers.set_by(due, Alarm::Broadcast);
        }
    }

    /// Whether there is metadata to be sent.
    pub(super) fn has_broadcasts(&self) -> bool {
        !self.broadcasts.is_empty()
    }

    /// Owners of the metadata to be sent, in order.
    pub(super) fn next(&self) -> impl Iterator<Item = NodeId> {
        self.broadcasts.next().copied()
    }

    /// Whether a reminder is enough for the next send of a node's metadata.
    pub(super) fn has_spread(&self, id: NodeId) -> bool {
        self.broadcasts.sends(&id) >= WHOLE_SENDS
    }

    /// The metadata of the first `count` owners was sent.
    pub(super) fn sent(&mut self, count: usize) {
        let sent: Vec<_> = self.next().take(count).collect();
        self.count_as_sent(&sent);
    }

    /// A member's digest equals this node's, so it has the metadata of all active members. For a backlog, that counts as one send
    /// of each. Otherwise nodes that have started together would send each other what all of them have, for minutes.
    pub(super) fn digest_is_equal(&mut self, members: &MemberList) {
        if self.broadcasts.len() > FAST_ROUNDS_MAX {
            let is_in_digest = |id: &NodeId| members.swim(*id).is_none_or(|swim| swim.is_active());
            let known: Vec<_> = self.next().filter(is_in_digest).collect();
            self.count_as_sent(&known);
        }
    }

    /// Once its broadcast is over, a certificate is not new any more.
    fn count_as_sent(&mut self, sent: &[NodeId]) {
        self.broadcasts.sent_of(sent);
        for id in sent.iter().filter(|id| !self.broadcasts.contains(id)) {
            self.new_certificates.remove(id);
        }
    }

    /// Ends the broadcast of a node's metadata.
    pub(super) fn stop_broadcast(&mut self, id: NodeId) {
        self.broadcasts.remove(&id);
        self.new_certificates.remove(&id);
    }

    // ---- missing metadata ----------------------------------------------------------------------------------------

    /// `teller` has mentioned an identity of this node that no metadata proves.
    pub(super) fn want(&mut self, owner: NodeId, teller: NodeId) {
        if self.missing.len() < MISSING_MAX {
            self.missing.insert(owner, (teller, WANT_TRIES));
        }
    }

    /// The metadata of a node has arrived.
    pub(super) fn found(&mut self, owner: NodeId) {
        self.missing.remove(&owner);
    }

    pub(super) fn schedule_request(&self, core: &mut Context, now: Now) {
        if !self.missing.is_empty() && core.timers.due(Alarm::MissingMeta).is_none() {
            let after = core.jittered(WANT_INTERVAL);
            core.timers.set(now.mono + after, Alarm::MissingMeta);
        }
    }

    /// Asks for missing metadata, a few nodes at a time: the members that have mentioned them.
    pub(super) fn request_missing(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        // This node begins at a random place in the list. So entries whose metadata no member has do not block the others.
        let from = core.rng.random_range(0..self.missing.len().max(1));
        let count = WANTED_AT_ONCE.min(self.missing.len());
        for id in self.missing.keys().cycle().skip(from).copied().take(count).collect::<Vec<_>>() {
            let Some((teller, tries)) = self.missing.get_mut(&id) else { continue };
            let teller = *teller;
            *tries -= 1;
            if *tries == 0 {
                self.missing.remove(&id);
            }
            if let Some(to) = members.identity(teller) {
                ask_for_metas(core, to, std::iter::once(id));
            }
        }
        self.schedule_request(core, now);
    }

    /// A member announces metadata that is too large for a datagram: fetches what is new.
    pub(super) fn fetch(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        from: NodeId,
        notices: &[(NodeId, Version)],
    ) {
        let Some(to) = members.identity(from).map(|identity| identity.addr) else { return };
        self.fetching.retain(|_, (_, until)| *until > now.mono);
        let mut owners = Vec::new();
        for (owner, version) in notices {
            let is_new = members.signed_meta(*owner).is_none_or(|known| known.head.version < *version);
            let is_under_way = self.fetching.get(owner).is_some_and(|(asked, _)| asked >= version);
            if is_new && !is_under_way && *owner != core.me.id && self.fetching.len() < FETCHES_MAX {
                self.fetching.insert(*owner, (*version, now.mono + FETCH_TIMEOUT));
                owners.push(*owner);
            }
        }
        if !owners.is_empty() {
            core.rpc(to, Some(from), RpcPurpose::FetchMeta, &Request::FetchMeta { owners }, FETCH_TIMEOUT);
        }
    }
}

/// Asks a member for the metadata of these nodes.
pub(super) fn ask_for_metas(core: &mut Context, to: Identity, ids: impl Iterator<Item = NodeId>) {
    let mut writer = core.writer();
    writer.meta_wanted(ids);
    core.send(to, PacketKind::Metadata, writer);
}
