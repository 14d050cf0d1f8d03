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
    match (one, other) {
        (Some(one), Some(other)) => one.abs_diff(other) <= one.max(other) / 5,
        (None, None) => true,
        (Some(_), None) | (None, Some(_)) => false,
    }
}

/// Those of the candidates, in their order, at whose distance there are too few probers. `present`: the distances of the probers.
fn missing(candidates: &[(NodeId, Option<Duration>)], mut present: Vec<Option<Duration>>) -> Vec<NodeId> {
    let mut chosen = Vec::new();
    for &(id, rtt) in candidates {
        let at_this_distance = present.iter().filter(|other| is_alike(rtt, **other)).count();
        if at_this_distance < PER_DISTANCE {
            present.push(rtt);
            chosen.push(id);
        }
    }
    chosen
}

/// All active members. Of a large cluster, some whose distance is known, and some random members.
fn candidates(core: &mut Context, members: &MemberList) -> Vec<NodeId> {
    if members.active_count() <= CANDIDATES_MAX {
        return members.iter_active().map(|member| member.swim.identity.id).collect();
    }

    let mut sample: BTreeSet<_> = members.with_distance().take(CANDIDATES_MAX).collect();
    // A random member may be in a region that this node has not measured yet.
    sample.extend(members.choose(&mut core.rng, FAR_PROBERS_MAX).into_iter().map(|identity| identity.id));
    sample.into_iter().collect()
}

/// Whether a prober may still reach the target. A prober whose connection was accepted has a path, and has only lost its pings. A prober
/// that has passed on a refutation that this node knew already has to bring the signed challenge.
const fn is_open(prober: &Prober) -> bool {
    !matches!(prober.result, Some(ProbeResult::Timeout | ProbeResult::Refused))
}

impl Detector {
    // ---- whether they are asked ----------------------------------------------------------------------------------

    /// Whether a broken link may hide the target.
    pub(super) fn needs_far_probers(&self, core: &Context, members: &MemberList, probe: &Probe) -> bool {
        let target = probe.target.id;
        if !members.has_far() || core.config.has(Mutant::NoDetours) {
            return false;
        }
        // A machine that refuses probes is behind no broken link.
        if probe.machine.icmp_refused || probe.machine.last_tcp == Tcp::Refused {
            return false;
        }

        // The column "they are asked" of the module's table.
        let is_doubted = match probe.standing {
            Standing::Restarting => false,
            Standing::Ready => members.is_remote(target) || self.history.answers(members, target) != Answers::InTime,
            Standing::Suspect(_) => true,
        };
        if !is_doubted {
            return false;
        }

        // Members may only seem far because this node is overloaded. Then further packets need a better reason than a late ack.
        let trusts_distances = members.measured_rtt(target).is_some() && !members.has_slowed();
        trusts_distances || probe.machine.last_tcp == Tcp::Timeout
    }

    /// If a broken link may hide a target in another region, checks the direct paths to all far members.
    pub(super) fn check_links(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        let Some(probe) = self.probes.get(&target) else { return };
        if members.is_remote(target) && self.needs_far_probers(core, members, probe) {
            self.paths.check_all(core, members, now, target);
        }
    }

    // ---- who is asked --------------------------------------------------------------------------------------------

    /// Adds the far probers that are missing in a round, and asks them.
    pub(super) fn add_far_probers(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        let Some(probe) = self.probes.get(&target) else { return };
        if probe.round().is_none() || !self.needs_far_probers(core, members, probe) {
            return;
        }

        self.drop_far_probers_of_round(target);
        let chosen = self.choose_far_probers(core, members, target);
        let Some(probe) = self.probes.get_mut(&target) else { return };
        // One request serves all rounds, so it is made for the first far prober.
        if probe.far_probers.nonce == 0 && !chosen.is_empty() {
            probe.far_probers = Request::new(core);
        }

        for id in chosen {
            // A prober behind the same broken link is thus found silent, and replaced.
            self.paths.check(core, now, id);
            probe.far_probers.send(core, members, probe.target, id, core.config.indirect_probe_timeout);
            probe.far_probers.probers.push(Prober::new(id, now));
        }
    }

    /// A prober has one probe of a target for this node. So a member that the round has chosen is no far prober any more.
    fn drop_far_probers_of_round(&mut self, target: NodeId) {
        let Some(probe) = self.probes.get_mut(&target) else { return };
        let in_round: Vec<_> = probe.probers().iter().map(|prober| prober.id).collect();
        probe.far_probers.probers.retain(|prober| !in_round.contains(&prober.id));
    }

    /// Random far members that were not asked yet, from the distances that have too few probers.
    fn choose_far_probers(&self, core: &mut Context, members: &MemberList, target: NodeId) -> Vec<NodeId> {
        let Some(probe) = self.probes.get(&target) else { return Vec::new() };
        let is_usable = |id| is_active(members, id) && !self.paths.is_overdue(id);
        let is_asked = |id| probe.is_in_round(id) || probe.far_probers.has(id);

        let mut far = Vec::new();
        for id in candidates(core, members) {
            if members.is_far(id) && id != target && !is_asked(id) && is_usable(id) {
                far.push((id, members.measured_rtt(id)));
            }
        }
        far.shuffle(&mut core.rng);

        // A prober that has fallen silent leaves its distance to another member, but still counts for the limit.
        let asked = &probe.far_probers.probers;
        let usable = asked.iter().filter(|prober| is_usable(prober.id));
        let mut chosen = missing(&far, usable.map(|prober| members.measured_rtt(prober.id)).collect());
        chosen.truncate(FAR_PROBERS_MAX.saturating_sub(asked.len()));
        chosen
    }

    /// Sends the request again to the far probers that may still reach the target.
    pub(super) fn ask_far_probers(&self, core: &mut Context, members: &MemberList, now: Now, probe: &Probe) {
        for prober in &probe.far_probers.probers {
            // The probers of the round get the request of the round.
            if is_open(prober) && !probe.is_in_round(prober.id) && !self.paths.is_silent(now, prober.id) {
                probe.far_probers.send(core, members, probe.target, prober.id, core.config.indirect_probe_timeout);
            }
        }
    }

    // ---- whether a verdict waits for them ------------------------------------------------------------------------

    /// Whether a far member that this node reaches may still prove that the target lives, and the next verdict waits for that.
    pub(super) fn awaits_far_prober(&self, core: &Context, members: &MemberList, now: Now, probe: &Probe) -> bool {
        if !self.verdict_waits(members, now, probe) || !self.needs_far_probers(core, members, probe) {
            return false;
        }

        // The round may have chosen far members, too.
        let mut probers = probe.probers().iter().chain(&probe.far_probers.probers);
        probers.any(|prober| members.is_far(prober.id) && self.may_report(core, members, now, probe, prober))
    }

    /// The last two columns of the module's table.
    fn verdict_waits(&self, members: &MemberList, now: Now, probe: &Probe) -> bool {
        let target = probe.target.id;
        // The direct path has misled this node before.
        if self.history.answers(members, target) != Answers::InTime || members.is_unreached(target) {
            return true;
        }

        // Otherwise only a `down` waits, as the target can refute a suspicion.
        probe.standing.is_suspect() && (members.is_remote(target) || self.history.false_alarms(target, now.mono) > 0)
    }

    /// Whether a prober may still bring an answer of the target. The wait is limited, so that a silent liar prevents no `down`.
    fn may_report(&self, core: &Context, members: &MemberList, now: Now, probe: &Probe, prober: &Prober) -> bool {
        let is_reached = is_active(members, prober.id) && !self.paths.is_silent(now, prober.id);
        let wait = timeouts::far_report(&core.config, members.trip(probe.target.id), members.trip(prober.id));
        is_reached && is_open(prober) && now.mono < prober.asked + wait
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
