//! How far away members are: the round trips that the time-outs of the failure detector follow.
//!
//! The constants of the configuration are made for *near* members, with round trips up to [`NEAR`]. A *far* member gets more
//! time. Only far members are stored, and those that have not acked a ping in time yet. So a cluster in one data centre
//! stores nothing here, and its nodes behave as if this module did not exist, except that they are patient with new members
//! ([`Distances::patience`]).

use std::collections::BTreeMap;
use std::time::Duration;

use crate::record::NodeId;

/// Members within this round-trip time are near.
pub(in crate::node) const NEAR: Duration = Duration::from_millis(10);
/// The round trip of a member that was not measured yet: it may be far.
const UNKNOWN: Duration = Duration::from_millis(240);
/// The longest round trip that time-outs follow.
const MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy)]
struct Distance {
    rtt: Duration,
    /// This node has measured it. Else the member has told it.
    is_measured: bool,
    /// The member was near before, so it is in no other region.
    was_near: bool,
}

/// Round trips to members, by id. Members that are not in it are near, or unknown.
#[derive(Debug, Default)]
pub(super) struct Distances {
    known: BTreeMap<NodeId, Distance>,
    /// The longest measured round trip.
    farthest: Duration,
}

/// The longest round trip that is believed of a near member after one of this length. One sample may come from a process that
/// was stopped.
fn limit(rtt: Duration) -> Duration {
    2 * rtt + NEAR / 2
}

impl Distances {
    /// The round trip to a member. `acked`: that of its last ack in time.
    pub(super) fn get(&self, id: NodeId, acked: Option<Duration>) -> Option<Duration> {
        self.known.get(&id).map(|distance| distance.rtt).or(acked.map(|rtt| rtt.min(NEAR)))
    }

    /// The same, if this node has measured it.
    pub(super) fn measured(&self, id: NodeId, acked: Option<Duration>) -> Option<Duration> {
        let is_told = self.known.get(&id).is_some_and(|distance| !distance.is_measured);
        self.get(id, acked).filter(|_| !is_told)
    }

    /// Adds a sample. The distance follows a longer one at once, and shorter ones slowly, because of jitter.
    pub(super) fn add(&mut self, id: NodeId, acked: Option<Duration>, sample: Duration, is_in_time: bool) {
        let before = self.measured(id, acked);
        let was_near = before.is_some_and(|rtt| rtt <= NEAR) || self.was_near(id);
        let rtt = before.map_or(sample, |known| {
            // The way to a far member can become much longer at once, and too little time would list a healthy member as down.
            let believed = if known > NEAR { sample } else { sample.min(limit(known)) };
            believed.max((3 * known + believed) / 4).min(limit(sample))
        });
        let rtt = rtt.min(MAX);
        self.farthest = self.farthest.max(rtt);
        if rtt.max(sample) > NEAR || acked.is_none() && !is_in_time {
            self.known.insert(id, Distance { rtt, is_measured: true, was_near });
        } else {
            self.known.remove(&id);
        }
    }

    /// A member that this node has not measured says how far away it is.
    pub(super) fn told(&mut self, id: NodeId, rtt: Duration) {
        self.known.insert(id, Distance { rtt: rtt.min(MAX), is_measured: false, was_near: false });
    }

    /// The members that have a record here, by id.
    pub(super) fn ids(&self) -> impl Iterator<Item = NodeId> {
        self.known.keys().copied()
    }

    pub(super) fn remove(&mut self, id: NodeId) {
        self.known.remove(&id);
    }

    /// Looks for the farthest member again: it may be gone.
    pub(super) fn refresh(&mut self, is_active: impl Fn(NodeId) -> bool) {
        let measured = self.known.iter().filter(|(id, distance)| distance.is_measured && is_active(**id));
        self.farthest = measured.map(|(_, distance)| distance.rtt).max().unwrap_or_default();
    }

    pub(super) fn was_near(&self, id: NodeId) -> bool {
        self.known.get(&id).is_some_and(|distance| distance.was_near)
    }

    /// Whether an active member that was near seems far now: this node, that member or their network is overloaded.
    pub(super) fn has_slowed(&self, is_active: impl Fn(NodeId) -> bool) -> bool {
        self.known.iter().any(|(id, distance)| distance.was_near && distance.rtt > NEAR && is_active(*id))
    }

    /// The longest round trip to a member.
    pub(super) const fn farthest(&self) -> Duration {
        self.farthest
    }

    /// Time for an answer of a member, in addition to what a near one needs: a round trip with some jitter. A member that was
    /// not measured yet counts as near if all others are.
    pub(super) fn trip(&self, id: NodeId, acked: Option<Duration>) -> Duration {
        let unknown = if self.farthest > NEAR { self.farthest.max(UNKNOWN) } else { Duration::ZERO };
        let rtt = self.get(id, acked).unwrap_or(unknown);
        if rtt <= NEAR { Duration::ZERO } else { rtt + rtt / 4 }
    }

    /// How long a member may be silent before it is suspected. A member that was not measured yet may be the first of a new region.
    /// A told distance does not shorten the time: it may arrive during a round that was timed for a near member.
    pub(super) fn patience(&self, id: NodeId, acked: Option<Duration>) -> Duration {
        if self.measured(id, acked).is_some() {
            return self.trip(id, acked);
        }
        self.trip(id, acked).max(UNKNOWN + UNKNOWN / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: NodeId = NodeId::from_bytes([1; 16]);
    const OTHER: NodeId = NodeId::from_bytes([2; 16]);
    const ACKED: Option<Duration> = Some(Duration::from_micros(300));

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Distances after acks of one member with these round trips.
    fn after(samples: &[u64]) -> Distances {
        let mut distances = Distances::default();
        let mut acked = None;
        for sample in samples {
            distances.add(ID, acked, ms(*sample), true);
            acked = ACKED;
        }
        distances
    }

    #[test]
    fn near_member_stays_near_after_one_ack_that_was_read_late() {
        let distances = after(&[0, 0, 5_000]);
        assert_eq!((distances.trip(ID, ACKED), distances.farthest() > NEAR), (Duration::ZERO, false));
        let mut distances = after(&[0, 5_000, 0]);
        assert!(distances.known.is_empty(), "near members are not stored");
        distances.add(ID, ACKED, ms(5_000), false);
        assert_eq!(distances.trip(ID, ACKED), Duration::ZERO);
    }

    #[test]
    fn member_whose_first_ack_was_read_late_is_near_after_the_next_one() {
        assert!(after(&[5_000]).trip(ID, ACKED) > MAX);
        assert_eq!(after(&[5_000, 0]).trip(ID, ACKED), Duration::ZERO);
    }

    #[test]
    fn time_for_answers_follows_a_longer_way_at_once_and_a_shorter_one_slowly() {
        assert_eq!(after(&[100]).trip(ID, ACKED), ms(125));
        assert_eq!(after(&[100, 180]).trip(ID, ACKED), ms(225));
        assert_eq!(after(&[100, 60]).trip(ID, ACKED), ms(90) + ms(90) / 4);
        assert_eq!(after(&[100, 5_000]).trip(ID, ACKED), MAX + MAX / 4);
    }

    #[test]
    fn told_distance_counts_until_it_is_measured() {
        let mut distances = Distances::default();
        distances.told(ID, ms(80));
        assert_eq!((distances.trip(ID, None), distances.measured(ID, None)), (ms(100), None));
        assert_eq!(distances.patience(ID, None), ms(300));
        distances.add(ID, None, ms(0), false);
        assert_eq!((distances.trip(ID, None), distances.measured(ID, None)), (Duration::ZERO, Some(ms(0))));
    }

    #[test]
    fn unknown_member_is_as_far_as_others_are_and_gets_time_before_it_is_suspected() {
        let near = after(&[0]);
        assert_eq!((near.trip(OTHER, None), near.patience(OTHER, None)), (Duration::ZERO, ms(300)));
        assert_eq!(near.patience(ID, ACKED), Duration::ZERO);
        let mut far = after(&[400]);
        assert_eq!(far.trip(OTHER, None), ms(500));
        far.refresh(|_| false);
        assert_eq!(far.trip(OTHER, None), Duration::ZERO, "the far member is gone");
    }
}
