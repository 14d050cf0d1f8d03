//! Detours: far members that probe a far target for this node.
//!
//! The neighbours of this node share its path to a far target, so their reports count as one witness. A far suspect is therefore
//! down only when each detour that this node reaches has failed, too. A detour that is silent itself is behind the same link, and
//! is replaced. So with two regions, nothing is left to wait for.
//!
//! Members at different distances have different paths. So [`PER_DISTANCE`] members are asked at each distance. A request takes
//! longer than a round, so it lasts for the whole probe, with a nonce and a challenge of its own.
//!
//! To an overloaded node all members seem far, and more packets would make it worse. So while members that were near seem far, this
//! node uses detours only after a connection to the target has timed out.
//!
//! A lying detour cannot cause a `down`, as its report replaces no other report. It cannot prevent a `down`: it has to pass on the
//! target's signature, and the wait for its report is limited.

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;

use super::probers::Prober;
use super::{Detector, Probe, is_active, timeouts};
use crate::node::context::Context;
use crate::node::members::member_list::MemberList;
use crate::node::mutants::Mutant;
use crate::node::time::Now;
use crate::record::NodeId;
use crate::wire::packet::ProbeResult;

/// Detours at about the same distance from this node. The second one makes up for lost packets, and for a liar.
const PER_DISTANCE: usize = 2;
/// Detours of one probe, at most, silent ones included.
const DETOURS_MAX: usize = 20;

/// The detours of one probe.
#[derive(Debug, Default)]
pub(super) struct Detours {
    /// Names the request; 0: none was sent.
    pub(super) nonce: u32,
    pub(super) challenge: u64,
    pub(super) probers: Vec<Prober>,
}

/// Whether two members may be in one region, by their round trips. Those that were not measured form a group of their own.
fn is_alike(one: Option<Duration>, other: Option<Duration>) -> bool {
    one.zip(other).map_or(one == other, |(left, right)| left.abs_diff(right) <= left.max(right) / 5)
}

/// Those of the candidates, in their order, at whose distance there are too few detours. `present`: the distances of the detours.
fn missing(candidates: &[(NodeId, Option<Duration>)], mut present: Vec<Option<Duration>>) -> Vec<NodeId> {
    let is_missing = |(_, rtt): &&(NodeId, Option<Duration>)| {
        let is_missing = present.iter().filter(|other| is_alike(*rtt, **other)).count() < PER_DISTANCE;
        present.extend(is_missing.then_some(*rtt));
        is_missing
    };
    candidates.iter().filter(is_missing).map(|(id, _)| *id).collect()
}

impl Probe {
    /// Whether the target is in another region, and a broken link may hide it. A machine that refuses probes is behind no broken link.
    pub(super) fn needs_detours(&self, core: &Context, members: &MemberList) -> bool {
        let is_silent = self.doubts_link && !self.is_away && !self.was_refused && !self.icmp_refused;
        members.is_remote(self.target.id) && is_silent && !core.config.has(Mutant::NoDetours)
    }
}

impl Detector {
    /// Adds the detours that are missing, and asks them.
    pub(super) fn add_detours(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        let Some(probe) = self.probes.get_mut(&target).filter(|probe| probe.needs_detours(core, members)) else {
            return;
        };
        // A prober has one probe of a target for this node.
        let is_in_round = |id| probe.probers.iter().any(|prober| prober.id == id);
        let (detours, paths) = (&mut probe.detours, &mut self.paths);
        detours.probers.retain(|detour| !is_in_round(detour.id));
        let asked = || detours.probers.iter().map(|detour| detour.id);
        let is_usable = |id: &NodeId| is_active(members, *id) && !paths.is_overdue(*id);
        let is_new = |id: &NodeId| *id != target && !is_in_round(*id) && asked().all(|other| other != *id);
        let ids = members.iter_active().map(|member| member.swim.identity.id);
        let far = ids.filter(|id| !members.trip(*id).is_zero()).filter(is_new).filter(is_usable);
        let mut candidates: Vec<_> = far.map(|id| (id, members.measured_rtt(id))).collect();
        candidates.shuffle(&mut core.rng);
        let mut added = missing(&candidates, asked().filter(is_usable).map(|id| members.measured_rtt(id)).collect());
        added.truncate(DETOURS_MAX.saturating_sub(detours.probers.len()));
        if detours.nonce == 0 && !added.is_empty() {
            (detours.nonce, detours.challenge) = (core.next_nonce(), core.rng.random());
        }
        for id in added {
            paths.check(core, now, id);
            let detour = Prober::new(id, now);
            detour.ask(core, members, probe.target, (detours.nonce, detours.challenge), None);
            detours.probers.push(detour);
        }
    }

    /// Whether a far member that this node reaches may still prove that the target lives.
    pub(super) fn awaits_detours(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        target: NodeId,
    ) -> bool {
        self.add_detours(core, members, now, target);
        let Some(probe) = self.probes.get(&target).filter(|probe| probe.needs_detours(core, members)) else {
            return false;
        };
        probe.probers.iter().chain(&probe.detours.probers).any(|prober| {
            let trip = members.trip(prober.id);
            let until = prober.asked + timeouts::detour(&core.config, members.trip(target), trip);
            let is_reached = is_active(members, prober.id) && !self.paths.is_silent(now, prober.id);
            !trip.is_zero() && is_reached && is_open(prober) && now.mono < until
        })
    }
}

/// Whether a detour may still reach the target. One whose connection was accepted has a path, and has only lost its pings. One that has
/// passed on a refutation that this node knew already has to bring the signed challenge.
pub(super) const fn is_open(detour: &Prober) -> bool {
    !matches!(detour.result, Some(ProbeResult::Timeout | ProbeResult::Refused))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_members_are_chosen_at_each_distance() {
        let rtt = |ms: u64| (ms > 0).then(|| Duration::from_millis(ms));
        let chosen = |candidates: &[u64], present: &[u64]| {
            let numbered = (0..).zip(candidates).map(|(n, ms)| (NodeId::from_bytes([n; 16]), rtt(*ms)));
            let ids = missing(&numbered.collect::<Vec<_>>(), present.iter().copied().map(rtt).collect());
            ids.iter().map(|id| id.as_bytes()[0]).collect::<Vec<_>>()
        };
        assert_eq!(chosen(&[85, 90, 80, 88, 160, 170, 150], &[]), [0, 1, 4, 5], "a large near region, a small far one");
        assert_eq!(chosen(&[85, 90, 160], &[80, 88]), [2], "only the distance without detours");
        assert_eq!(chosen(&[0, 0, 0, 240], &[]), [0, 1, 3], "members without a measurement take no place of others");
    }
}
