//! What the failure detector remembers of each member: suspicions that were wrong, and members that reached it when
//! this node did not.

use std::collections::BTreeMap;
use std::time::Duration;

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

#[derive(Debug, Clone, Copy, Default)]
struct Record {
    false_alarms: u32,
    last: Instant,
    /// The member was silent for long at its last false alarm.
    was_silent: bool,
    relay: Option<NodeId>,
    /// When that relay reached it last.
    relayed: Instant,
    /// When a refusal in its name turned out to be false.
    refused: Option<Instant>,
}

/// False alarms and relays by member. Only members that have any are in it.
#[derive(Debug, Default)]
pub(super) struct History {
    records: BTreeMap<NodeId, Record>,
}

impl History {
    fn get(&self, id: NodeId) -> Record {
        self.records.get(&id).copied().unwrap_or_default()
    }

    fn count(&mut self, id: NodeId, now: Instant, false_alarms: u32) {
        let record = self.records.entry(id).or_default();
        (record.false_alarms, record.last) = (false_alarms, now);
    }

    /// A suspicion of the member was wrong. The count doubles, because a path that misleads once does so again. It grows by
    /// one only if the member was silent for long: it may have been down, and come back.
    pub(super) fn false_suspicion(&mut self, id: NodeId, now: Instant, was_silent: bool) {
        let count = self.false_alarms(id, now);
        self.count(id, now, if was_silent { count + 1 } else { 2 * count }.clamp(1, FALSE_ALARMS_MAX));
        self.records.entry(id).or_default().was_silent = was_silent;
    }

    /// The member was declared down while its process was running.
    pub(super) fn false_down(&mut self, id: NodeId, now: Instant) {
        let count = self.false_alarms(id, now).max(FALSE_DOWN_ALARMS);
        self.count(id, now, count);
    }

    /// Recent false alarms about a member.
    pub(super) fn false_alarms(&self, id: NodeId, now: Instant) -> u32 {
        let Record { false_alarms, last, .. } = self.get(id);
        let halvings = (now - last).as_secs() / HALF_LIFE.as_secs();
        false_alarms.checked_shr(u32::try_from(halvings).unwrap_or(u32::MAX)).unwrap_or(0)
    }

    /// Recent false alarms about a member that has refuted its last suspicion late, and so needs time rather than other paths. Else zero.
    pub(super) fn late_alarms(&self, id: NodeId, now: Instant) -> u32 {
        if self.get(id).was_silent { self.false_alarms(id, now) } else { 0 }
    }

    /// The member answered although an ICMP message said that its port is closed.
    pub(super) fn false_refusal(&mut self, id: NodeId, now: Instant) {
        self.records.entry(id).or_default().refused = Some(now);
    }

    /// Whether ICMP refusals in the member's name are ignored now.
    pub(super) fn ignores_refusals(&self, id: NodeId, now: Instant) -> bool {
        self.get(id).refused.is_some_and(|refused| now < refused + REFUSALS_IGNORED)
    }

    /// `relay` reached the member when this node did not.
    pub(super) fn reached_by(&mut self, id: NodeId, relay: NodeId, now: Instant) {
        let record = self.records.entry(id).or_default();
        (record.relay, record.relayed) = (Some(relay), now);
    }

    /// Whether another member has reached it since `heard`, when this node heard it last.
    pub(super) fn is_relayed(&self, id: NodeId, heard: Instant) -> bool {
        self.get(id).relayed > heard
    }

    /// The member that last reached it when this node did not.
    pub(super) fn relay(&self, id: NodeId) -> Option<NodeId> {
        self.get(id).relay
    }

    /// The member was removed.
    pub(super) fn remove(&mut self, id: NodeId) {
        self.records.remove(&id);
    }
}
