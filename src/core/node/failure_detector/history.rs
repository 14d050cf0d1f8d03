//! What the failure detector remembers of each member: its false alarms, and how it has answered since.
//!
//! False alarms delay a suspicion only while the member has given this node no timely answer. A machine that pauses often answers in time
//! between its pauses, so traffic leaves it as soon as the first time.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::node::members::member_list::MemberList;
use crate::node::time::Instant;
use crate::record::NodeId;

/// False alarms counted for one member, at most.
const FALSE_ALARMS_MAX: u32 = 16;
/// False alarms that one false `down` counts for, at least.
const FALSE_DOWN_ALARMS: u32 = 3;
/// After this time the count of false alarms is halved.
const HALF_LIFE: Duration = Duration::from_secs(60);
/// How long ICMP refusals in a member's name are ignored after a false one.
const REFUSALS_IGNORED: Duration = Duration::from_secs(1);
/// How long a late ack says something about the next ack.
const LATE_ACK_COUNTS: Duration = Duration::from_secs(3);

/// How a member answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Answers {
    /// To this node, and in time.
    InTime,
    /// Its last refutation was late: it needs time.
    Late,
    /// To other members: a probe needs the right prober.
    ToOthers,
}

#[derive(Debug, Clone, Copy, Default)]
struct Record {
    false_alarms: u32,
    last_alarm: Instant,
    /// Its last refutation was late.
    was_late: bool,
    /// The present false alarms began while it started.
    has_started_slowly: bool,
    /// It has not answered this node in time since its last false alarm, or since a prober has reached it.
    is_doubted: bool,
    /// The nonce and the time of the last ping that tests that.
    test: Option<(u32, Instant)>,
    /// The prober that has reached it last, and when.
    prober: Option<(NodeId, Instant)>,
    /// When its last ack has come, if that was late.
    late_ack: Option<Instant>,
    /// When a refusal in its name turned out to be false.
    refused: Option<Instant>,
}

/// See the module. Only members with something to remember are in it.
#[derive(Debug, Default)]
pub(super) struct History {
    records: BTreeMap<NodeId, Record>,
    /// The prober that has reached any target last. If two sides do not see each other, few members see both.
    last_prober: Option<NodeId>,
    /// The prober before was another member, so many members have a path.
    has_prober_changed: bool,
}

impl History {
    fn get(&self, id: NodeId) -> Record {
        self.records.get(&id).copied().unwrap_or_default()
    }

    fn count(&mut self, id: NodeId, now: Instant, false_alarms: u32) -> &mut Record {
        let has_alarms = self.false_alarms(id, now) > 0;
        let record = self.records.entry(id).or_default();
        record.has_started_slowly &= has_alarms;
        (record.false_alarms, record.last_alarm) = (false_alarms, now);
        record
    }

    /// A suspicion of the member was wrong. The count doubles, because a path that misleads once does so again. It grows by
    /// one only if the refutation was late: the member may have been silent for all.
    pub(super) fn false_suspicion(&mut self, id: NodeId, now: Instant, is_late: bool) {
        let count = self.false_alarms(id, now);
        let record = self.count(id, now, if is_late { count + 1 } else { 2 * count }.clamp(1, FALSE_ALARMS_MAX));
        (record.was_late, record.is_doubted) = (is_late, true);
    }

    /// The member was declared down while its process was running.
    pub(super) fn false_down(&mut self, id: NodeId, now: Instant) {
        let count = self.false_alarms(id, now).max(FALSE_DOWN_ALARMS);
        self.count(id, now, count);
    }

    /// The member has refuted a suspicion late, soon after its start. Its first sync probably fills its link.
    pub(super) fn slow_start(&mut self, id: NodeId, now: Instant) {
        self.false_down(id, now);
        self.records.entry(id).and_modify(|record| record.has_started_slowly = true);
    }

    /// Whether the member may still be waiting for its first member list.
    pub(super) fn starts_slowly(&self, id: NodeId, now: Instant) -> bool {
        self.get(id).has_started_slowly && self.false_alarms(id, now) > 0
    }

    /// Recent false alarms about a member.
    pub(super) fn false_alarms(&self, id: NodeId, now: Instant) -> u32 {
        let Record { false_alarms, last_alarm, .. } = self.get(id);
        let halvings = (now - last_alarm).as_secs() / HALF_LIFE.as_secs();
        false_alarms.checked_shr(u32::try_from(halvings).unwrap_or(u32::MAX)).unwrap_or(0)
    }

    pub(super) fn answers(&self, members: &MemberList, id: NodeId) -> Answers {
        let Record { is_doubted, was_late, prober, .. } = self.get(id);
        let is_heard = || prober.zip(members.get(id)).is_none_or(|((_, reached), member)| member.heard > reached);
        match is_doubted {
            false => Answers::InTime,
            true if was_late && is_heard() => Answers::Late,
            true => Answers::ToOthers,
        }
    }

    /// The false alarms of a member that needs time. Else zero.
    pub(super) fn late_alarms(&self, members: &MemberList, id: NodeId, now: Instant) -> u32 {
        if self.answers(members, id) == Answers::Late { self.false_alarms(id, now) } else { 0 }
    }

    /// A ping with this nonce tests whether the member answers in time.
    pub(super) fn tested(&mut self, id: NodeId, nonce: u32, now: Instant) {
        self.records.entry(id).and_modify(|record| record.test = Some((nonce, now)));
    }

    /// When the test with this nonce was sent.
    pub(super) fn test_sent(&self, id: NodeId, nonce: u32) -> Option<Instant> {
        self.get(id).test.filter(|(sent, _)| *sent == nonce).map(|(_, at)| at)
    }

    /// The member has acked a ping of this node in time.
    pub(super) fn answered_in_time(&mut self, id: NodeId) {
        self.records.entry(id).and_modify(|record| (record.is_doubted, record.late_ack) = (false, None));
    }

    /// The member has answered a probe so late that the next answer may miss its round.
    pub(super) fn answered_late(&mut self, id: NodeId, now: Instant) {
        self.records.entry(id).or_default().late_ack = Some(now);
    }

    /// Whether the last ack of the member was late, and has come a moment ago.
    pub(super) fn has_late_ack(&self, id: NodeId, now: Instant) -> bool {
        self.get(id).late_ack.is_some_and(|at| now < at + LATE_ACK_COUNTS)
    }

    /// `prober` has reached the member when this node did not.
    pub(super) fn reached_by(&mut self, id: NodeId, prober: NodeId, now: Instant) {
        self.has_prober_changed = self.last_prober.is_some_and(|last| last != prober);
        let record = self.records.entry(id).or_default();
        (record.prober, record.is_doubted, self.last_prober) = (Some((prober, now)), true, Some(prober));
    }

    /// The prober that has reached the member last.
    pub(super) fn prober_of(&self, id: NodeId) -> Option<NodeId> {
        self.get(id).prober.map(|(prober, _)| prober)
    }

    /// The prober that has reached any target last. If it is one of many, it deserves a place in the first round only.
    pub(super) fn last_prober(&self, is_first_round: bool) -> Option<NodeId> {
        self.last_prober.filter(|_| is_first_round || !self.has_prober_changed)
    }

    /// The member answered although an ICMP message said that its port is closed.
    pub(super) fn false_refusal(&mut self, id: NodeId, now: Instant) {
        self.records.entry(id).or_default().refused = Some(now);
    }

    /// Whether ICMP refusals in the member's name are ignored now.
    pub(super) fn ignores_refusals(&self, id: NodeId, now: Instant) -> bool {
        self.get(id).refused.is_some_and(|refused| now < refused + REFUSALS_IGNORED)
    }

    /// The member was removed.
    pub(super) fn remove(&mut self, id: NodeId) {
        self.records.remove(&id);
    }
}
