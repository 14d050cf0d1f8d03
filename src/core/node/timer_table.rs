//! All deadlines of a node in one ordered table.
//!
//! An [`Alarm`] exists once: setting it again replaces its deadline, and it can be stopped. foca's timers and the few
//! others that may exist several times are only added; their handlers check whether they still matter.

use std::collections::BTreeMap;
use std::time::Duration;

use super::members::member::{FocaIdentity, Identity};
use super::time::Instant;
use crate::record::NodeId;
use crate::record::network::NetworkId;

/// A deadline that exists once.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Alarm {
    /// Full-state sync with a random member.
    Sync,
    /// Look for members that are not reached.
    Rejoin,
    /// Next round of gossip with node metadata and spec entries.
    Broadcast,
    /// Next step of a change of this node's session key.
    SessionKey,
    /// Merge more of the received members, or compare with the next list.
    MergeLists,
    /// Send new spec entries.
    SpecBroadcasts,
    /// Announce spec entries.
    SpecHave,
    /// Ask for missing spec entries.
    SpecWant,
    /// Handle more of the received spec entries.
    ReceivedSpecs,
    /// Ask a manager for deletions.
    FetchDeletions,
    /// Show a manager the deleted values that have come back.
    ReturnedValues,
    /// Sign stored spec entries again under another CA, and announce when none is left.
    Resign,
    /// Sign the own endpoint tables with a new key.
    SignTables,
    /// Ask for missing node metadata.
    MissingMeta,
    /// List the members of the last process that are not heard of.
    KnownMembers,
    /// Look whether the lists are complete.
    Completeness,
    /// Remove members that are past their tombstone timeout.
    Reap,
    /// No member has acknowledged the leave.
    LeaveDeadline,
    /// The pause after a conflict over this node's id is over.
    Unmute,
    /// This node may announce its new address.
    ChangeAddress,
    /// There are SWIM updates: gossip before foca's next round.
    Gossip,
    /// Send the next heartbeat.
    Heartbeat,
    /// The ack of the heartbeat to that member is overdue.
    HeartbeatAck(NodeId),
    /// The announced heartbeat of that member is overdue.
    HeartbeatMissing(NodeId),
    /// Next step of the probe of that member.
    Probe(NodeId),
    /// Next step of an indirect probe: target and requester.
    IndirectProbe(NodeId, NodeId),
    /// Next step of the checks of direct paths.
    DirectPaths,
    /// Next step of the checks of paths to near members.
    NearPaths,
    /// Ask for outstanding acknowledgements of that question.
    Acks(u32),
    /// The program that applies endpoint tables on this node has not reported for too long.
    AppliedReport,
    /// Next round of that reachability test.
    Reachability(u32),
    /// Send queued endpoint deltas.
    Deltas,
    /// Apply more of the received deltas.
    ReceivedDeltas,
    /// Announce endpoint versions.
    IHave,
    /// Ask for missing deltas.
    IWant,
    /// Compare endpoint tables with a member that is attached to that network.
    CompareNetwork(NetworkId),
    /// Ask a further member for the tables of an awaited network.
    Arrivals,
    /// A joining node has waited long enough for the tables of a network whose members it cannot ask.
    JoinWithoutTables,
    /// A difference of endpoint digests may have lasted too long.
    DigestDifference,
    /// Listeners have to learn that this member is back, with or without its new tables.
    Return(NodeId),
    /// Try again to store what the disk has missed of the own tables.
    RepairDisk,
}

/// What is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Timer {
    Alarm(Alarm),
    /// foca wants this back.
    Foca(foca::Timer<FocaIdentity>),
    /// The ack of foca's probe of that number is late.
    ProbeTimeout(u8, NodeId),
    /// A suspicion that another member raised should have ended.
    GossipedSuspicion(Identity),
}

/// Deadlines in order of time, then of submission.
#[derive(Debug, Default)]
pub(super) struct TimerTable {
    queue: BTreeMap<(Instant, u64), Timer>,
    alarms: BTreeMap<Alarm, (Instant, u64)>,
    submitted: u64,
}

impl TimerTable {
    fn push(&mut self, at: Instant, timer: Timer) -> (Instant, u64) {
        self.submitted += 1;
        self.queue.insert((at, self.submitted), timer);
        (at, self.submitted)
    }

    /// Adds a deadline that may exist several times. Returns its place, for [`TimerTable::cancel`].
    pub(super) fn add(&mut self, at: Instant, timer: Timer) -> (Instant, u64) {
        self.push(at, timer)
    }

    /// Removes a deadline that was added: it would wake the process for nothing.
    pub(super) fn cancel(&mut self, place: (Instant, u64)) {
        self.queue.remove(&place);
    }

    /// Sets an alarm, in place of its earlier deadline if it has one.
    pub(super) fn set(&mut self, at: Instant, alarm: Alarm) {
        self.stop(alarm);
        let place = self.push(at, Timer::Alarm(alarm));
        self.alarms.insert(alarm, place);
    }

    /// Sets an alarm, unless it is due earlier already.
    pub(super) fn set_by(&mut self, at: Instant, alarm: Alarm) {
        if self.due(alarm).is_none_or(|due| at < due) {
            self.set(at, alarm);
        }
    }

    /// Removes an alarm.
    pub(super) fn stop(&mut self, alarm: Alarm) {
        if let Some(place) = self.alarms.remove(&alarm) {
            self.queue.remove(&place);
        }
    }

    /// When an alarm is due; none: it is not set.
    pub(super) fn due(&self, alarm: Alarm) -> Option<Instant> {
        self.alarms.get(&alarm).map(|(at, _)| *at)
    }

    /// The earliest deadline.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.queue.first_key_value().map(|((at, _), _)| *at)
    }

    /// How long ago the earliest deadline was; zero if none has passed. Much more than zero shows that the process stood still.
    pub(super) fn overdue(&self, now: Instant) -> Duration {
        self.next_due().map_or(Duration::ZERO, |due| now - due)
    }

    /// Takes the earliest timer that is due.
    pub(super) fn pop_due(&mut self, now: Instant) -> Option<Timer> {
        let entry = self.queue.first_entry()?;
        let timer = (entry.key().0 <= now).then(|| entry.remove())?;
        if let Timer::Alarm(alarm) = &timer {
            self.alarms.remove(alarm);
        }
        Some(timer)
    }

    /// How many deadlines there are.
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(us: u64) -> Instant {
        Instant::from_micros(us)
    }

    #[test]
    fn due_timers_come_by_time_then_by_submission() {
        let mut timers = TimerTable::default();
        timers.set(at(20), Alarm::Sync);
        timers.set(at(10), Alarm::IWant);
        timers.set(at(10), Alarm::Reap);
        assert_eq!(timers.next_due(), Some(at(10)));
        assert_eq!(timers.pop_due(at(9)), None);
        assert_eq!(timers.pop_due(at(30)), Some(Timer::Alarm(Alarm::IWant)));
        assert_eq!(timers.pop_due(at(30)), Some(Timer::Alarm(Alarm::Reap)));
        assert_eq!(timers.pop_due(at(19)), None);
        assert_eq!(timers.pop_due(at(20)), Some(Timer::Alarm(Alarm::Sync)));
        assert_eq!(timers.len(), 0);
    }

    #[test]
    fn an_alarm_is_replaced_brought_forward_and_stopped() {
        let mut timers = TimerTable::default();
        timers.set(at(10), Alarm::Sync);
        timers.set(at(30), Alarm::Sync);
        assert_eq!((timers.next_due(), timers.len()), (Some(at(30)), 1));
        timers.set_by(at(40), Alarm::Sync);
        assert_eq!(timers.due(Alarm::Sync), Some(at(30)));
        timers.set_by(at(20), Alarm::Sync);
        assert_eq!(timers.due(Alarm::Sync), Some(at(20)));
        timers.stop(Alarm::Sync);
        assert_eq!((timers.pop_due(at(100)), timers.due(Alarm::Sync)), (None, None));
    }
}
