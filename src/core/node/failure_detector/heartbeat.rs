//! Heartbeats: each member is missed within one period, whatever the size of the cluster.
//!
//! Once in `probe_period`, this node pings the next member of its *rotation*, and says when that member gets the next
//! heartbeat. If it does not come, that member starts a probe of this node. The next one in the rotation expects a
//! heartbeat one period later than the last one did. So a vanished node is missed after one period at most, or one more
//! for each member of its rotation that has vanished with it.
//!
//! A member that is new in the rotation is told one period later when its turn comes: by then it lists this node. So a node
//! that vanishes soon after it has joined is missed as early as any other.
//!
//! A node that was suspected or stopped has lost heartbeats, and the announcements in them. So for one rotation, it also tells each member
//! one period before its turn.
//!
//! Each node has a random rotation of its own, and announces spans of time. So clocks and member lists may differ.
//!
//! Heartbeats are acked. An overdue ack starts a probe of the receiver, as with foca's pings. The first ping announces the next
//! heartbeat again, as the lost one did.
//!
//! # Regions
//! Most heartbeats go to near members, one in [`FAR_TURN`] to a far one. So near members find out that a node has vanished, in
//! the time of a data centre, and far ones notice that a region is out of reach. Who is near follows from the measured round trips
//! ([`Heartbeats::sort_by_distance`]): a node that is alone in its region has the members of the nearest regions.
//!
//! If several far members are silent, a whole region may be out of reach. Then this node pings all silent far
//! members at once. So this node probes them together, and knows whom it still reaches. This node does not search near members in
//! that way: heartbeats find the silent ones soon enough, and so many probes would clog the network.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use foca::{Header, Message};
use rand::RngExt as _;
use rand::seq::SliceRandom;

use super::decision::QUORUM;
use super::history::Answers;
use super::{Detector, PROBES_MAX, Trigger};
use crate::node::context::Context;
use crate::node::counters::PacketKind;
use crate::node::members::distances::NEAR;
use crate::node::members::foca_codec::Packet;
use crate::node::members::member_list::MemberList;
use crate::node::suspects::{self, is_suspect};
use crate::node::time::{Instant, Now, times};
use crate::node::timer_table::Alarm;
use crate::record::NodeId;
use crate::wire::packet::ProbeMessage;

/// Members in a rotation, at most. Each of them keeps a timer for this node.
const ROTATION_MAX: usize = 32;
/// Members that are pinged at once when a region may be out of reach. As many can be probed.
const SEARCHED_MAX: usize = PROBES_MAX;
/// One heartbeat in so many is for a far member.
const FAR_TURN: usize = 4;
/// The same for a node that is alone in its region, as its near members are far away themselves.
const FAR_TURN_ALONE: usize = 16;
/// Members are sorted by distance once in so many heartbeats.
const SORT_TURNS: usize = 8;
/// Other members in a small cluster, at most.
const SMALL: usize = 8;
/// Time between two searches, in periods.
const SEARCH_PERIODS: u32 = 4;

/// A heartbeat without an ack so far.
#[derive(Debug, Clone, Copy)]
struct Sent {
    nonce: u32,
    at: Instant,
    /// Its ack is not overdue yet. If it was, or none was expected, the ack only tells the round trip.
    is_expected: bool,
    /// The nonce and time of an earlier heartbeat without an ack, while the member is not measured. In a small cluster, the next
    /// heartbeat leaves before the ack of a far member is back.
    earlier: Option<(u32, Instant)>,
}

/// The heartbeats that this node sends.
#[derive(Debug, Default)]
pub(super) struct Heartbeats {
    /// Near members, and those that were not measured yet. The next one is first.
    near: VecDeque<NodeId>,
    far: VecDeque<NodeId>,
    /// The longest round trip of members in `near`.
    near_max: Option<Duration>,
    turn: usize,
    /// Added to `turn`, so that members that started together do not ask far ones at the same time.
    offset: Option<usize>,
    /// The members that the last heartbeat has added.
    new: Vec<NodeId>,
    /// For so many turns, the next near member may not expect its heartbeat.
    unannounced: usize,
    /// When the next heartbeat is due.
    due: Instant,
    /// When many members were pinged at once.
    searched: Option<Instant>,
    sent: BTreeMap<NodeId, Sent>,
}

impl Heartbeats {
    /// Adds members at the end, until there are enough. Returns those that the last call has added.
    fn fill(&mut self, core: &mut Context, members: &MemberList) -> Vec<NodeId> {
        let added = std::mem::take(&mut self.new);
        if members.has_far() && self.turn.is_multiple_of(SORT_TURNS) {
            self.sort_by_distance(core, members);
            return added;
        }
        let missing = members.active_count().min(ROTATION_MAX).saturating_sub(self.near.len() + self.far.len());
        if missing == 0 {
            return added;
        }
        let mut chosen = suspects::choose(core, members, ROTATION_MAX);
        chosen.retain(|member| !is_suspect(members, member.id));
        chosen.shuffle(&mut core.rng);
        let new = chosen.into_iter().map(|identity| identity.id).filter(|id| !self.contains(*id));
        let new: Vec<_> = new.take(missing).collect();
        self.near.extend(&new);
        self.new = new;
        added
    }

    /// Whether a member is in the rotation.
    pub(super) fn contains(&self, id: NodeId) -> bool {
        self.near.contains(&id) || self.far.contains(&id)
    }

    /// Adds members to both queues. Near are those in the region of the third nearest, or about as far: if a near member
    /// vanishes, one near member misses it and two can confirm that.
    fn sort_by_distance(&mut self, core: &mut Context, members: &MemberList) {
        let mut rtts: Vec<_> =
            members.iter_active().filter_map(|member| members.measured_rtt(member.swim.identity.id)).collect();
        rtts.sort_unstable();
        self.offset.get_or_insert_with(|| core.rng.random_range(0..ROTATION_MAX * FAR_TURN));
        self.near_max = rtts.get(QUORUM).map(|third| (*third * 3 / 2).max(NEAR));
        let others = members.iter_active().filter(|member| !self.contains(member.swim.identity.id));
        let mut others: Vec<_> =
            others.map(|member| (member.swim.identity.id, self.is_far(members, member.swim.identity.id))).collect();
        others.retain(|(id, _)| !is_suspect(members, *id));
        others.shuffle(&mut core.rng);
        for (id, is_far) in others {
            let queue = if is_far { &mut self.far } else { &mut self.near };
            if queue.len() < ROTATION_MAX {
                queue.push_back(id);
                self.new.push(id);
            }
        }
    }

    fn is_far(&self, members: &MemberList, id: NodeId) -> bool {
        members.measured_rtt(id).zip(self.near_max).is_some_and(|(rtt, near_max)| rtt > near_max)
    }

    /// Heartbeats of this node may have been lost, or were not sent.
    pub(super) fn announce_again(&mut self) {
        self.unannounced = self.near.len() + self.far.len();
    }

    /// This node has no other one in its region.
    fn is_alone(&self) -> bool {
        self.near_max.is_some_and(|near_max| near_max > NEAR)
    }

    /// Whether a turn is for a far member. Each of these gets no more heartbeats than a near one.
    fn is_far_turn(&self, turn: usize) -> bool {
        let turn = turn + self.offset.unwrap_or_default();
        let all = self.near.len() + self.far.len();
        let least = if self.is_alone() { FAR_TURN_ALONE } else { FAR_TURN };
        self.near.is_empty()
            || all.checked_div(self.far.len()).is_some_and(|share| turn.is_multiple_of(share.max(least)))
    }

    /// Whether a member of this queue gets a heartbeat in that turn. Only a node that is alone sends two in one turn: its near
    /// members miss it sooner than all others.
    fn is_served(&self, is_far: bool, turn: usize) -> bool {
        self.is_far_turn(turn) == is_far || !is_far && self.is_alone()
    }

    /// Periods until a listed member gets its next heartbeat.
    fn periods_until(&self, id: NodeId) -> Option<usize> {
        let at = |queue: &VecDeque<NodeId>| queue.iter().position(|other| *other == id);
        let (is_far, at) = at(&self.near).map(|at| (false, at)).or_else(|| Some((true, at(&self.far)?)))?;
        if self.far.is_empty() || self.near.is_empty() {
            return Some(at + 1);
        }
        (1..).filter(|ahead| self.is_served(is_far, self.turn + ahead)).nth(at)
    }

    /// Notes a ping whose ack only tells how far away the member is.
    fn measure(&mut self, now: Now, to: NodeId, nonce: u32) {
        if self.sent.get(&to).is_none_or(|sent| !sent.is_expected) {
            self.sent.insert(to, Sent { nonce, at: now.mono, is_expected: false, earlier: None });
        }
    }

    /// A member has been pinged. Without an ack in time, a probe of it starts.
    fn await_ack(&mut self, core: &mut Context, now: Now, from: NodeId, nonce: u32, timeout: Duration) {
        self.sent.insert(from, Sent { nonce, at: now.mono, is_expected: true, earlier: None });
        core.timers.set(now.mono + timeout, Alarm::HeartbeatAck(from));
    }
}

/// Time between two heartbeats. With far members it is 6 % longer, as each lost packet costs more there: so a cluster over
/// regions needs no more traffic than one in a data centre. In a small cluster, each heartbeat counts.
fn period(core: &Context, members: &MemberList) -> Duration {
    let period = core.config.probe_period;
    let is_longer = members.has_far() && members.active_count() > SMALL;
    if is_longer { period + period / 16 } else { period }
}

/// Whether this node has heard a member within the time in which a node sends a heartbeat to each member of its rotation.
pub(super) fn is_partner(core: &Context, members: &MemberList, now: Now, id: NodeId) -> bool {
    let since = now.mono - times(core.config.probe_period, ROTATION_MAX);
    members.get(id).is_some_and(|member| member.heard > since)
}

impl Detector {
    /// Sends the next heartbeat.
    pub(in crate::node) fn send_heartbeat(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        let period = period(core, members);
        let heartbeats = &mut self.heartbeats;
        // A late timer does not delay the announced times, unless the process was stopped.
        let slot = if now.mono < heartbeats.due + period { heartbeats.due } else { now.mono };
        heartbeats.due = slot + period;
        core.timers.set(heartbeats.due, Alarm::Heartbeat);
        if !core.phase.is_member() {
            return;
        }
        heartbeats.turn += 1;
        let mut added = heartbeats.fill(core, members);
        let turn = heartbeats.turn;
        let mut served = vec![false, true];
        served.retain(|is_far| heartbeats.is_served(*is_far, turn));
        let told: Vec<_> = served.into_iter().filter_map(|is_far| self.send_next(core, members, now, is_far)).collect();
        if self.heartbeats.unannounced > 0 && !self.spares_link(core, now) {
            added.extend(self.heartbeats.near.front());
        }
        self.heartbeats.unannounced = self.heartbeats.unannounced.saturating_sub(1);
        let rotation = self.heartbeats.near.iter().chain(&self.heartbeats.far).copied();
        for id in rotation.filter(|id| !told.contains(id) && added.contains(id)).collect::<Vec<_>>() {
            if let Some(nonce) = self.announce(core, members, now, id) {
                self.heartbeats.measure(now, id, nonce);
            }
        }
    }

    /// Sends a heartbeat to the next member of a queue. Returns the member.
    fn send_next(&mut self, core: &mut Context, members: &MemberList, now: Now, is_far: bool) -> Option<NodeId> {
        let heartbeats = &mut self.heartbeats;
        let queue = if is_far { &mut heartbeats.far } else { &mut heartbeats.near };
        let next = std::iter::from_fn(|| queue.pop_front()).filter(|id| !is_suspect(members, *id));
        let member = next.filter_map(|id| members.get(id)).find(|member| member.swim.is_active())?;
        let to = member.swim.identity;
        let queue = if heartbeats.is_far(members, to.id) { &mut heartbeats.far } else { &mut heartbeats.near };
        queue.push_back(to.id);
        let nonce = self.announce(core, members, now, to.id).unwrap_or_else(|| {
            let nonce = core.next_nonce();
            let mut writer = core.writer();
            // A member that holds this node to be down says so only in answer to a SWIM packet.
            let header = Header { src: core.me, src_incarnation: core.incarnation, dst: to, message: Message::Gossip };
            writer.swim(&Packet { header, updates: Vec::new() }.encode_next(core.config.swim_bytes_max()));
            writer.probe(&ProbeMessage::Ping { nonce, suspicion: None, challenge: None });
            core.send(to, PacketKind::IndirectProbe, writer);
            nonce
        });
        let timeout = self.health.probe_timeout(&core.config) + members.trip(to.id);
        let unanswered = self.heartbeats.sent.get(&to.id).filter(|_| members.measured_rtt(to.id).is_none()).copied();
        self.heartbeats.await_ack(core, now, to.id, nonce, timeout);
        if let Some(sent) = self.heartbeats.sent.get_mut(&to.id) {
            sent.earlier = unanswered.map(|earlier| (earlier.nonce, earlier.at));
        }
        Some(to.id)
    }

    /// Sends a heartbeat that says when the next one comes, and to a far member how far away it is. Returns the number that the ack
    /// repeats; none: the member does not know heartbeats, or gets none.
    pub(in crate::node) fn announce(
        &self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        id: NodeId,
    ) -> Option<u32> {
        let member = members.get(id)?;
        let periods = self.heartbeats.periods_until(id)?;
        let next = self.heartbeats.due + times(period(core, members), periods - 1) - now.mono;
        let next_ms = u32::try_from(next.as_millis()).unwrap_or(u32::MAX);
        let rtt = members.measured_rtt(id).filter(|_| members.has_far());
        let nonce = core.next_nonce();
        let message = match rtt.map(|rtt| u16::try_from(rtt.as_millis()).unwrap_or(u16::MAX)) {
            Some(rtt_ms) => ProbeMessage::MeasuredHeartbeat { nonce, next_ms, rtt_ms },
            None => ProbeMessage::Heartbeat { nonce, next_ms },
        };
        super::send(core, member.swim.identity, &message);
        Some(nonce)
    }

    /// Pings all far members at once: a region may be out of reach.
    pub(super) fn search_far_members(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        let period = core.config.probe_period;
        let pause = period.saturating_mul(SEARCH_PERIODS);
        let has_searched = self.heartbeats.searched.is_some_and(|at| now.mono < at + pause);
        if !members.has_far() || has_searched || self.spares_link(core, now) {
            return;
        }
        self.heartbeats.searched = Some(now.mono);
        let is_far = |id| members.trip(id) > Duration::ZERO;
        let mut far: Vec<_> = members.iter_active().map(|member| member.swim.identity).collect();
        far.retain(|identity| is_far(identity.id) && !self.is_probing(identity.id));
        far.retain(|identity| !is_suspect(members, identity.id));
        let (chosen, _) = far.partial_shuffle(&mut core.rng, SEARCHED_MAX);
        for to in chosen.iter().copied() {
            let nonce = core.next_nonce();
            super::send(core, to, &ProbeMessage::Ping { nonce, suspicion: None, challenge: None });
            // Not longer because of what was missed so far: a wrong guess only costs a probe.
            self.heartbeats.await_ack(core, now, to.id, nonce, core.config.probe_rtt_min + members.trip(to.id));
        }
    }

    /// Pings a member that has not answered in time since its last false alarm. This node may be the next node to miss it.
    pub(super) fn test_answers(&mut self, core: &mut Context, members: &MemberList, now: Now, id: NodeId) {
        let is_open = self.history.answers(members, id) != Answers::InTime
            && core.phase.is_member()
            && !self.spares_link(core, now);
        if let Some(to) = members.identity(id).filter(|_| is_open) {
            super::ping(core, members, to);
            self.history.tested(id, core.last_nonce(), now.mono);
        }
    }

    /// When a region was found to be out of reach, if that was lately.
    pub(super) fn searched_lately(&self, core: &Context, now: Now) -> Option<Instant> {
        let since = super::lately(core, now);
        self.heartbeats.searched.filter(|at| *at > since)
    }

    /// A member has acked. Returns the round trip if that was a heartbeat, and whether the ack was expected and in time.
    pub(in crate::node) fn heartbeat_acked(
        &mut self,
        core: &mut Context,
        now: Now,
        from: NodeId,
        nonce: u32,
    ) -> Option<(Duration, bool)> {
        let earlier = self.heartbeats.sent.get_mut(&from)?.earlier.take_if(|(earlier, _)| *earlier == nonce);
        if let Some((_, at)) = earlier {
            return Some((now.mono - at, false));
        }
        let sent = self.heartbeats.sent.get(&from).copied().filter(|sent| sent.nonce == nonce)?;
        self.heartbeats.sent.remove(&from);
        core.timers.stop(Alarm::HeartbeatAck(from));
        Some((now.mono - sent.at, sent.is_expected))
    }

    /// The ack of a heartbeat is overdue: starts a probe. A late ack still ends it.
    pub(in crate::node) fn heartbeat_timed_out(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        target: NodeId,
    ) {
        let Some(sent) = self.heartbeats.sent.get_mut(&target).filter(|sent| sent.is_expected) else { return };
        sent.is_expected = false;
        let nonce = sent.nonce;
        if self.is_probing(target) {
            return;
        }
        self.start(core, members, now, target, Trigger::LateHeartbeatAck);
        if let Some(probe) = self.probes.get_mut(&target) {
            probe.first_nonce = nonce;
        }
    }

    /// A member has announced its next heartbeat.
    pub(in crate::node) fn expect_heartbeat(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        from: NodeId,
        next: Duration,
    ) {
        // The way is as long as that of the last one. Only its jitter matters.
        let late = self.health.probe_timeout(&core.config) + members.trip(from) / 8;
        core.timers.set(now.mono + next + late, Alarm::HeartbeatMissing(from));
        self.test_answers(core, members, now, from);
    }

    /// The announced heartbeat of a member has not come.
    pub(in crate::node) fn heartbeat_missing(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        from: NodeId,
    ) {
        // A node that was stopped has missed all heartbeats meanwhile.
        if self.health.is_reliable(now) {
            self.start(core, members, now, from, Trigger::Doubt);
        }
    }

    /// This process was stopped: acks may have come meanwhile.
    pub(super) fn forget_heartbeats(&mut self) {
        self.heartbeats.sent.clear();
        self.heartbeats.announce_again();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_that_is_alone_in_its_region_leaves_out_no_near_member_in_the_turns_of_far_ones() {
        let ids = |numbers: std::ops::Range<u8>| numbers.map(|number| NodeId::from_bytes([number; 16])).collect();
        // Turns for near and for far members, out of 64.
        for (near_max, expected) in [(NEAR, [48, 16]), (NEAR * 10, [64, 4])] {
            let heartbeats =
                Heartbeats { near: ids(0..10), far: ids(10..30), near_max: Some(near_max), ..Heartbeats::default() };
            let turns = [false, true].map(|is_far| (0..64).filter(|turn| heartbeats.is_served(is_far, *turn)).count());
            assert_eq!(turns, expected, "{near_max:?}");
        }
    }
}
