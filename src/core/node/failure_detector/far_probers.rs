//! Far probers: members of other regions that probe a target for this node.
//!
//! The neighbours of this node share its path to a target, so their reports cannot tell a broken link from a failed machine. A far
//! suspect is therefore down only when each far prober that this node reaches has failed, too. A far prober that is silent itself is behind
//! the same link, and is replaced. So with two regions, nothing is left to wait for.
//!
//! | the target | they are asked | a suspicion waits for them | a `down` waits for them |
//! |---|---|---|---|
//! | is far | from the first round on | no: if its region is lost, its traffic has to stop | yes |
//! | is near | once it is suspect | no | after a false alarm: each failure would take two round trips longer |
//! | has not answered this node since a false alarm, or is unreached | from the first round on | yes | yes |
//!
//! Members at different distances have different paths. So [`PER_DISTANCE`] members are asked at each distance.
//!
//! To an overloaded node all members seem far, and more packets would make it worse. So while members that were near seem far, this
//! node asks far probers only after a connection to the target has timed out. The same holds for a target that was not measured: in a large
//! cluster, one late ack makes all such members seem far.
//!
//! A far prober that lies cannot cause a `down`, as its report replaces no other report. It cannot prevent a `down`: it has to pass on the
//! target's signature, and the wait for its report is limited.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::seq::SliceRandom as _;

use super::decision::{Standing, Tcp};
use super::history::Answers;
use super::probe::{Probe, Prober, Request};
use super::probers::CANDIDATES_MAX;
use super::{Detector, is_active, timeouts};
use crate::node::context::Context;
use crate::node::members::member_list::MemberList;
use crate::node::mutants::Mutant;
use crate::node::time::Now;
use crate::record::NodeId;
use crate::wire::packet::ProbeResult;

/// Far probers at about the same distance from this node. The second prober makes up for lost packets, and for a liar.
const PER_DISTANCE: usize = 2;
/// Far probers of one probe, at most, silent members included.
const FAR_PROBERS_MAX: usize = 20;

/// Whether two members may be in one region, by their round trips. Those that were not measured form a group of their own.
fn is_alike(one: Option<Duration>, other: Option<Duration>) -> bool {
    one.zip(other).map_or(one == other, |(left, right)| left.abs_diff(right) <= left.max(right) / 5)
}

/// Those of the candidates, in their order, at whose distance there are too few probers. `present`: the distances of the probers.
fn missing(candidates: &[(NodeId, Option<Duration>)], mut present: Vec<Option<Duration>>) -> Vec<NodeId> {
    let is_missing = |(_, rtt): &&(NodeId, Option<Duration>)| {
        let is_missing = present.iter().filter(|other| is_alike(*rtt, **other)).count() < PER_DISTANCE;
        present.extend(is_missing.then_some(*rtt));
        is_missing
    };
    candidates.iter().filter(is_missing).map(|(id, _)| *id).collect()
}

/// All active members. Of a large cluster, some whose distance is known, and some random members.
fn candidates(core: &mut Context, members: &MemberList) -> Vec<NodeId> {
    if members.active_count() <= CANDIDATES_MAX {
        return members.iter_active().map(|member| member.swim.identity.id).collect();
    }
    let random = members.choose(&mut core.rng, FAR_PROBERS_MAX).into_iter().map(|identity| identity.id);
    members.with_distance().take(CANDIDATES_MAX).chain(random).collect::<BTreeSet<_>>().into_iter().collect()
}

/// Whether a prober may still reach the target. A prober whose connection was accepted has a path, and has only lost its pings. A prober
/// that has passed on a refutation that this node knew already has to bring the signed challenge.
const fn is_open(prober: &Prober) -> bool {
    !matches!(prober.result, Some(ProbeResult::Timeout | ProbeResult::Refused))
}

impl Detector {
    /// Whether a broken link may hide the target. A machine that refuses probes is behind no broken link.
    pub(super) fn needs_far_probers(&self, core: &Context, members: &MemberList, probe: &Probe) -> bool {
        let (target, machine) = (probe.target.id, probe.machine);
        let is_doubted = match probe.standing {
            Standing::Restarting => false,
            Standing::Ready => members.is_remote(target) || self.history.answers(members, target) != Answers::InTime,
            Standing::Suspect(_) => true,
        };
        members.has_far()
            && is_doubted
            && !machine.icmp_refused
            && machine.last_tcp != Tcp::Refused
            && (machine.last_tcp == Tcp::Timeout || members.measured_rtt(target).is_some() && !members.has_slowed())
            && !core.config.has(Mutant::NoDetours)
    }

    /// If a broken link may hide a target in another region, checks the direct paths to all far members.
    pub(super) fn check_links(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        let is_hidden = |probe| self.needs_far_probers(core, members, probe);
        if members.is_remote(target) && self.probes.get(&target).is_some_and(is_hidden) {
            self.paths.check_all(core, members, now, target);
        }
    }

    /// Sends the request again to the far probers that may still reach the target.
    pub(super) fn ask_far_probers(&self, core: &mut Context, members: &MemberList, now: Now, probe: &Probe) {
        let is_in_round = |id| probe.round().is_some_and(|round| round.request.has(id));
        let open = probe.far_probers.probers.iter().filter(|prober| is_open(prober));
        for prober in open.filter(|prober| !is_in_round(prober.id) && !self.paths.is_silent(now, prober.id)) {
            probe.far_probers.send(core, members, probe.target, prober.id, core.config.indirect_probe_timeout);
        }
    }

    /// Adds the far probers that are missing in a round, and asks them.
    pub(super) fn add_far_probers(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        let is_needed = |probe: &&Probe| probe.round().is_some() && self.needs_far_probers(core, members, probe);
        let Some(probe) = self.probes.get(&target).filter(is_needed) else { return };
        // A prober has one probe of a target for this node.
        let in_round: Vec<_> = probe.probers().iter().map(|prober| prober.id).collect();
        let Some(Probe { far_probers, target, .. }) = self.probes.get_mut(&target) else { return };
        far_probers.probers.retain(|prober| !in_round.contains(&prober.id));

        let is_usable = |id: &NodeId| is_active(members, *id) && !self.paths.is_overdue(*id);
        let is_new = |id: &NodeId| *id != target.id && !in_round.contains(id) && !far_probers.has(*id);
        let far = candidates(core, members)
            .into_iter()
            .filter(|id| !members.trip(*id).is_zero())
            .filter(is_new)
            .filter(is_usable);
        let mut candidates: Vec<_> = far.map(|id| (id, members.measured_rtt(id))).collect();
        candidates.shuffle(&mut core.rng);
        let present = far_probers.probers.iter().map(|prober| prober.id).filter(is_usable);
        let mut added = missing(&candidates, present.map(|id| members.measured_rtt(id)).collect());
        added.truncate(FAR_PROBERS_MAX.saturating_sub(far_probers.probers.len()));

        if far_probers.nonce == 0 && !added.is_empty() {
            *far_probers = Request::new(core);
        }
        for id in added {
            self.paths.check(core, now, id);
            far_probers.send(core, members, *target, id, core.config.indirect_probe_timeout);
            far_probers.probers.push(Prober::new(id, now));
        }
    }

    /// Whether a far member that this node reaches may still prove that the target lives, and the next verdict waits for that.
    pub(super) fn awaits_far_prober(&self, core: &Context, members: &MemberList, now: Now, probe: &Probe) -> bool {
        let target = probe.target.id;
        let is_awaited = self.history.answers(members, target) != Answers::InTime
            || members.is_unreached(target)
            || probe.standing.is_suspect()
                && (members.is_remote(target) || self.history.false_alarms(target, now.mono) > 0);
        let may_reach = |prober: &Prober| {
            let trip = members.trip(prober.id);
            let until = prober.asked + timeouts::far_report(&core.config, members.trip(target), trip);
            let is_reached = is_active(members, prober.id) && !self.paths.is_silent(now, prober.id);
            !trip.is_zero() && is_reached && is_open(prober) && now.mono < until
        };
        is_awaited
            && self.needs_far_probers(core, members, probe)
            && probe.probers().iter().chain(&probe.far_probers.probers).any(may_reach)
    }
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
        assert_eq!(chosen(&[85, 90, 160], &[80, 88]), [2], "only the distance without probers");
        assert_eq!(chosen(&[0, 0, 0, 240], &[]), [0, 1, 3], "members without a measurement take no place of others");
    }
}
