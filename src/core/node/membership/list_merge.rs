//! How the requester of a sync gets the members of the responder: as a whole list, or as the differences in its `buckets`.
//!
//! * Differences come in pages. One comparison runs at a time, and the other responders wait: their buckets are mostly equal afterwards. So a node
//!   that starts gets the list once. If a page fails or takes long, the next responder is asked for what is still missing.
//! * Responders with lists of the same length share the work for a node that starts: they send its pages in turn.
//! * A comparison ends without a result if its responder restarts: the pages of the new process lack members that the digests have promised.
//! * Received members are merged some at a time. Each costs the verification of a signature, and datagrams wait meanwhile.
//! * A node that has heard of a long list has not synced until it has that list, whatever other syncs it has finished.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use super::Members;
use super::buckets::is_news;
use super::updates::should_be_known;
use crate::node::context::{Context, RpcPurpose};
use crate::node::events::Peer;
use crate::node::failure_detector::Trigger;
use crate::node::parts::Parts;
use crate::node::time::{Instant, Now};
use crate::node::timer_table::Alarm;
use crate::record::NodeId;
use crate::wire::rpc::{
    Digest, Liveness, MEMBER_BUCKETS_MAX, MemberBuckets, MemberDifferences, MemberEntry, MemberVersion, Request,
};
use crate::wire::signed_meta::SignedMeta;

/// Time-out of each request of a sync.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
/// Largest push, in bytes: some 5,000 members with usual metadata. Receivers accept four times as much.
const PUSH_BYTES_MAX: usize = 1024 * 1024;
/// Buckets in one page: some 500 members.
const PAGE_BUCKETS: usize = 64;
/// Members with new metadata that are merged at once.
const MERGED_AT_ONCE: usize = 32;
/// Messages whose members may wait. Those of further messages are merged at once.
const MESSAGES_MAX: usize = 64;
/// Responders that wait for their comparison, at most.
const OFFERS_MAX: usize = 8;
/// After so long without its page, a comparison gives way to the next responder.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// How long comparisons wait for a whole list that this node has asked for.
const WHOLE_LIST_WAIT: Duration = Duration::from_millis(50);
/// With more members, a node that starts fetches spec entries and endpoints from one responder in [`STALLED_AFTER`].
const MANY_MEMBERS: usize = 16;

/// A responder, and what this node has to do when it has its members.
#[derive(Debug)]
pub(in crate::node) struct Responder {
    pub(in crate::node) peer: Peer,
    pub(in crate::node) specs: Digest,
    pub(in crate::node) endpoints: Digest,
}

/// A sync whose members are not all merged yet.
#[derive(Debug)]
struct Sync {
    responder: Responder,
    /// The responder's own.
    meta: SignedMeta,
    incarnation: u16,
    /// The members that it lists.
    count: usize,
    /// What its members have changed here.
    changes: u64,
}

impl Sync {
    const fn addr(&self) -> SocketAddr {
        self.meta.head.addr
    }
}

#[derive(Debug)]
struct Comparison {
    sync: Sync,
    /// Names its requests.
    number: u32,
    theirs: MemberBuckets,
    /// The buckets that may differ, and that this node has not asked for yet.
    left: Vec<u16>,
    asked: Instant,
}

/// What the responder lacks.
#[derive(Debug, Default)]
struct Lacking {
    members: Vec<MemberEntry>,
    /// Those of them that it does not list, although all nodes should. They may be gone, and this node was cut off.
    doubted: Vec<NodeId>,
}

/// What follows when the members of a message are merged.
#[derive(Debug)]
enum Then {
    /// They were pushed.
    Nothing,
    NextPage(u32, Lacking),
    Finish(Box<Sync>, Lacking),
}

#[derive(Debug)]
struct Message {
    from: NodeId,
    members: VecDeque<MemberEntry>,
    changes: u64,
    then: Then,
}

impl Message {
    fn new(from: NodeId, members: Vec<MemberEntry>, then: Then) -> Self {
        Self { from, members: members.into(), changes: 0, then }
    }

    const fn is_push(&self) -> bool {
        matches!(self.then, Then::Nothing)
    }
}

#[derive(Debug, Default)]
pub(super) struct ListMerge {
    received: VecDeque<Message>,
    running: Option<Comparison>,
    offers: VecDeque<Comparison>,
    comparisons: u32,
    /// Until then, a whole list is on its way.
    whole_until: Instant,
    /// The length of the longest list that this node has heard of and needs to join; 0: there is none.
    awaited: usize,
    /// Until then, another responder gives this node what else it needs to join.
    joining_until: Instant,
}

impl ListMerge {
    fn is_busy(&self) -> bool {
        self.running.is_some() || !self.offers.is_empty() || self.received.iter().any(|list| !list.is_push())
    }

    /// Whether this node has begun to take its first list, and has only a part of it.
    pub(super) fn is_partial(&self) -> bool {
        self.awaited > 0 && self.is_busy()
    }

    /// Whether the next responder lists at least so many members.
    fn is_next_as_long(&self, count: usize) -> bool {
        self.offers.front().is_some_and(|next| next.sync.count >= count)
    }

    /// Returns whether a node that has not synced asks for a whole list now, and counts it as asked for.
    pub(super) fn takes_whole_list(&mut self, now: Now) -> bool {
        let is_due = !self.is_busy() && now.mono >= self.whole_until;
        if is_due {
            self.whole_until = now.mono + WHOLE_LIST_WAIT;
        }
        is_due
    }
}

impl Members {
    // ---- what arrives --------------------------------------------------------------------------------------------

    /// Another node has pushed members. A few are in force when this returns: a node that leaves relies on that.
    pub(in crate::node) fn members_pushed(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        from: NodeId,
        members: Vec<MemberEntry>,
    ) {
        if members.len() <= MERGED_AT_ONCE {
            // A single member is news also for a node that joins: it may leave.
            let is_news = members.len() == 1 || parts.core.phase.has_synced();
            return members.into_iter().for_each(|entry| self.merge(parts, now, from, entry, is_news));
        }
        self.lists.received.push_back(Message::new(from, members, Then::Nothing));
        self.merge_lists(parts, now);
    }

    /// The responder has sent all of its members, or none if they are the same.
    pub(in crate::node) fn list_received(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        responder: Responder,
        theirs: Option<Vec<MemberEntry>>,
    ) {
        let Some(theirs) = theirs else {
            let addr = self.list.identity(responder.peer.id).map(|identity| identity.addr);
            return self.compare_rest(parts, now, &responder, addr);
        };
        let Some(sync) = self.begin_sync(parts.core, responder, &theirs, theirs.len()) else { return };
        let listed: BTreeMap<_, _> = theirs.iter().map(|entry| (entry.id(), MemberVersion::from(entry))).collect();
        let own = self.versions_in(parts.core, 1, &[0]).into_iter();
        let is_outdated = |own: &MemberVersion| listed.get(&own.id).is_some_and(|known| is_news(known, own));
        let lacking = own.filter(|own| !listed.contains_key(&own.id) || is_outdated(own));
        let lacking = self.lacking(parts.core, now, lacking.map(|own| (own.id, listed.contains_key(&own.id))));
        let from = sync.responder.peer.id;
        let then = Then::Finish(Box::new(sync), lacking);
        self.lists.whole_until = Instant::ZERO;
        self.lists.received.push_back(Message::new(from, theirs, then));
        self.merge_lists(parts, now);
    }

    /// The responder has sent the digests of its buckets.
    pub(in crate::node) fn buckets_received(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        responder: Responder,
        (members, buckets): (Vec<MemberEntry>, MemberBuckets),
    ) {
        if !(1..=MEMBER_BUCKETS_MAX).contains(&buckets.digests.len()) {
            return;
        }
        let Some(mut sync) = self.begin_sync(parts.core, responder, &members, buckets.count as usize) else { return };
        self.first_sync.short_reply_received(parts.core, now);
        let (revision, peer) = (parts.core.revision, sync.responder.peer.id);
        for entry in members.into_iter().take(2) {
            self.merge(parts, now, peer, entry, parts.core.phase.has_synced());
        }
        sync.changes = parts.core.revision - revision;
        let offers = &mut self.lists.offers;
        offers.retain(|waiting| waiting.sync.responder.peer.id != peer);
        if offers.len() >= OFFERS_MAX {
            offers.pop_front();
        }
        let left = (0..).take(buckets.digests.len()).collect();
        offers.push_back(Comparison { sync, number: 0, theirs: buckets, left, asked: now.mono });
        self.merge_lists(parts, now);
    }

    /// The request for a page has ended, with the responder and its page; `None`: it has failed.
    pub(in crate::node) fn page_received(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        number: u32,
        page: Option<(NodeId, MemberDifferences)>,
    ) {
        if let Some((from, MemberDifferences { members, outdated, unlisted })) = page {
            let ids = outdated.into_iter().map(|id| (id, true)).chain(unlisted.into_iter().map(|id| (id, false)));
            let then = Then::NextPage(number, self.lacking(parts.core, now, ids.collect::<BTreeMap<_, _>>()));
            self.lists.received.push_back(Message::new(from, members, then));
        } else if self.lists.running.take_if(|running| running.number == number).is_some() {
            self.comparison_failed(parts.core, now);
        }
        self.merge_lists(parts, now);
    }

    /// `count`: the members that the responder lists. `None`: it is not among those that it has sent.
    fn begin_sync(
        &mut self,
        core: &mut Context,
        responder: Responder,
        sent: &[MemberEntry],
        count: usize,
    ) -> Option<Sync> {
        let own = sent.iter().find(|entry| entry.id() == responder.peer.id)?;
        self.forgotten.heard(responder.peer.id);
        if !core.phase.has_synced() && count > 2 * (self.list.len() + 1) {
            self.lists.awaited = self.lists.awaited.max(count);
            core.lacks_members = true;
        }
        Some(Sync { responder, meta: own.meta.clone(), incarnation: own.incarnation, count, changes: 0 })
    }

    /// `ids`: the members that the responder lacks or has in an earlier state, each with whether it lists them.
    fn lacking(&self, core: &Context, now: Now, ids: impl IntoIterator<Item = (NodeId, bool)>) -> Lacking {
        let mut lacking = Lacking::default();
        for (id, is_listed) in ids {
            let entry = self.member_entry(core, now, id);
            let Some(entry) = entry.filter(|entry| is_listed || entry.liveness != Liveness::Down) else { continue };
            lacking
                .doubted
                .extend((!is_listed && should_be_known(now, entry.meta.head.version.generation)).then_some(id));
            lacking.members.push(entry);
        }
        lacking
    }

    // ---- merging -------------------------------------------------------------------------------------------------

    /// Merges some of the members that wait. When none waits, the next comparison may begin.
    pub(in crate::node) fn merge_lists(&mut self, parts: &mut Parts<'_>, now: Now) {
        // Not within this call: what has arrived meanwhile comes first.
        let soon = now.mono + Duration::from_micros(1);
        let mut left = MERGED_AT_ONCE;
        while let Some(mut message) = self.lists.received.pop_front() {
            let (revision, may_wait) = (parts.core.revision, self.lists.received.len() < MESSAGES_MAX);
            while (left > 0 || !may_wait)
                && let Some(entry) = message.members.pop_front()
            {
                left = left.saturating_sub(self.list.is_newer_meta(&entry.meta.head).into());
                // What a joining node learns is not new to the cluster, so it broadcasts none of it.
                self.merge(parts, now, message.from, entry, parts.core.phase.has_synced());
            }
            message.changes += parts.core.revision - revision;
            if !message.members.is_empty() {
                self.lists.received.push_front(message);
                return parts.core.timers.set_by(soon, Alarm::MergeLists);
            }
            self.message_merged(parts, now, message);
        }
        let patience = STALLED_AFTER.max(self.first_sync.patience(parts.core));
        let stalls = self.lists.running.as_ref().map(|running| running.asked + patience);
        let due = stalls.unwrap_or_else(|| self.lists.whole_until.max(self.first_sync.awaited_until(parts.core)));
        if now.mono >= due
            && let Some(next) = self.lists.offers.pop_front()
        {
            self.compare(parts, now, next);
        }
        if !self.lists.offers.is_empty() {
            parts.core.timers.set_by(due.max(soon), Alarm::MergeLists);
        }
    }

    fn message_merged(&mut self, parts: &mut Parts<'_>, now: Now, Message { changes, then, .. }: Message) {
        match then {
            Then::Nothing => {}
            Then::NextPage(number, lacking) => {
                if let Some(mut running) = self.lists.running.take_if(|running| running.number == number) {
                    running.sync.changes += changes;
                    self.push_back(parts, now, &running.sync, lacking);
                    let is_first_list = parts.core.lacks_members && !running.left.is_empty();
                    if is_first_list && self.lists.is_next_as_long(running.sync.count) {
                        self.lists.offers.push_back(running);
                    } else {
                        self.ask_for_page(parts, now, running);
                    }
                }
            }
            Then::Finish(sync, lacking) => {
                self.push_back(parts, now, &sync, lacking);
                self.finish(parts, now, &Sync { changes, ..*sync });
            }
        }
    }

    fn push_back(&self, parts: &mut Parts<'_>, now: Now, sync: &Sync, Lacking { members, doubted }: Lacking) {
        for id in doubted {
            parts.detector.start(parts.core, &self.list, now, id, Trigger::Doubt);
        }
        for members in in_pushes(members) {
            let request = Request::PushMembers { members };
            parts.core.rpc(sync.addr(), Some(sync.responder.peer.id), RpcPurpose::PushState, &request, TIMEOUT);
        }
    }

    // ---- comparing -----------------------------------------------------------------------------------------------

    /// Begins a comparison, or goes on with it after those of other responders.
    fn compare(&mut self, parts: &mut Parts<'_>, now: Now, mut comparison: Comparison) {
        self.lists.running = None;
        self.lists.comparisons = self.lists.comparisons.wrapping_add(1);
        let differing = self.differing(parts.core, &comparison.theirs);
        comparison.left.retain(|bucket| differing.binary_search(bucket).is_ok());
        self.ask_for_page(parts, now, Comparison { number: self.lists.comparisons, ..comparison });
    }

    fn ask_for_page(&mut self, parts: &mut Parts<'_>, now: Now, mut comparison: Comparison) {
        let Comparison { sync, number, theirs, left, .. } = &mut comparison;
        if self.has_restarted_since(&sync.meta) {
            return self.comparison_failed(parts.core, now);
        }
        if left.is_empty() {
            return self.finish(parts, now, sync);
        }
        let buckets = left.split_off(left.len().saturating_sub(PAGE_BUCKETS));
        let versions = self.versions_in(parts.core, theirs.digests.len(), &buckets);
        let bucket_count = u16::try_from(theirs.digests.len()).unwrap_or(u16::MAX);
        let request = Request::CompareMembers { bucket_count, buckets, versions };
        let (peer, purpose) = (sync.responder.peer.id, RpcPurpose::CompareMembers(*number));
        if parts.core.rpc(sync.addr(), Some(peer), purpose, &request, TIMEOUT) {
            self.lists.running = Some(Comparison { asked: now.mono, ..comparison });
        }
    }

    fn comparison_failed(&mut self, core: &mut Context, now: Now) {
        if !core.phase.has_synced() {
            self.sync.first_member(core, now);
        }
    }

    /// Tells a responder that it is down here, although it has refuted the suspicion since. The comparison has not found that to be news for it,
    /// and datagrams may be blocked.
    fn tell_if_down(&self, parts: &mut Parts<'_>, now: Now, sync: &Sync) {
        let entry = self.member_entry(parts.core, now, sync.responder.peer.id);
        if let Some(entry) =
            entry.filter(|entry| entry.liveness == Liveness::Down && entry.incarnation < sync.incarnation)
        {
            self.push_back(parts, now, sync, Lacking { members: vec![entry], doubted: Vec::new() });
        }
    }

    /// This node has all members of the responder.
    fn finish(&mut self, parts: &mut Parts<'_>, now: Now, sync: &Sync) {
        self.sync.synced(parts.core, now, sync.changes);
        self.completeness.first_sync.get_or_insert(now.mono);
        // foca's announcement makes the peer gossip about this node. A peer that holds this node to be down says so. That must not
        // depend on the peer's state here: two nodes that hold each other to be down would stay apart.
        if let Some(swim) = self.list.swim(sync.responder.peer.id) {
            self.drive_foca(parts, now, |foca, out| foca.announce(swim.identity.into(), out));
        }
        self.tell_if_down(parts, now, sync);
        let lists = &mut self.lists;
        if 2 * sync.count >= lists.awaited || !lists.is_busy() {
            (lists.awaited, parts.core.lacks_members) = (0, false);
        }
        if !parts.core.phase.has_synced() && self.list.len() > MANY_MEMBERS {
            let is_served = now.mono < lists.joining_until || self.first_sync.awaits_rest(parts.core, &self.list, now);
            if parts.core.lacks_members || is_served {
                return;
            }
            lists.joining_until = now.mono + STALLED_AFTER;
        }
        self.compare_rest(parts, now, &sync.responder, Some(sync.addr()));
    }
}

/// Splits members into pushes that every receiver accepts.
fn in_pushes(members: Vec<MemberEntry>) -> Vec<Vec<MemberEntry>> {
    let mut pushes: Vec<Vec<MemberEntry>> = Vec::new();
    let mut room = 0;
    for member in members {
        let bytes = member.encoded_len_max();
        match pushes.last_mut().filter(|_| bytes <= room) {
            Some(push) => push.push(member),
            None => {
                pushes.push(vec![member]);
                room = PUSH_BYTES_MAX;
            }
        }
        room = room.saturating_sub(bytes);
    }
    pushes
}
