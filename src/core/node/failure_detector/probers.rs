//! Probers: the members that this node asks to probe a target. Each round has its own.
//!
//! | first | why |
//! |---|---|
//! | the prober that has reached this target last, and the prober that has reached any target last | few members may have a path |
//! | in a cluster over regions, the nearest members | their reports decide the round soonest. `far_probers` have other paths |
//! | after a round without enough answers, members that this node has heard lately | on the small side of a partition, most members are out of reach |
//! | random members | |

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::SliceRandom;

use super::decision::QUORUM;
use super::probe::{Probe, Prober, Request};
use super::{Detector, heard_since, is_active, lately, send, suspicion, timeouts};
use crate::node::context::Context;
use crate::node::members::distances::NEAR;
use crate::node::members::member::Identity;
use crate::node::members::member_list::MemberList;
use crate::node::mutants::Mutant;
use crate::node::suspects::{self, is_suspect};
use crate::node::time::{Instant, Now};
use crate::record::NodeId;
use crate::wire::packet::{ProbeMessage, ProbeResult};

/// Members among which probers are chosen by their distances, at most. Each step of each probe chooses again, so a look at
/// thousands of members would make this node late, and start more probes.
pub(super) const CANDIDATES_MAX: usize = 256;

impl Request {
    /// A request that no member has got yet.
    pub(super) fn new(core: &mut Context) -> Self {
        Self { nonce: core.next_nonce(), challenge: core.rng.random(), probers: Vec::new() }
    }

    /// Sends the request to a prober, which tries for most of `near_round`.
    pub(super) fn send(
        &self,
        core: &mut Context,
        members: &MemberList,
        target: Identity,
        to: NodeId,
        near_round: Duration,
    ) {
        let window = timeouts::window(near_round, members.trip(target.id), members.trip(to));
        let request = ProbeMessage::IndirectRequest {
            nonce: self.nonce,
            target: target.id,
            generation: target.generation,
            suspicion: suspicion(members, target),
            window_ms: u16::try_from(window.as_millis()).unwrap_or(u16::MAX),
            challenge: self.challenge,
        };
        if let Some(to) = members.identity(to) {
            send(core, to, &request);
        }
    }
}

/// The trip of the prober whose answer completes a quorum.
pub(super) fn quorum_trip(members: &MemberList, probers: &[Prober]) -> Duration {
    let mut trips: Vec<_> = probers.iter().map(|prober| members.trip(prober.id)).collect();
    trips.sort_unstable();
    trips.get(QUORUM - 1).or(trips.last()).copied().unwrap_or_default()
}

impl Detector {
    /// Failed probers that a decision needs now; none: no other member can probe the target.
    pub(super) fn quorum(&self, core: &Context, members: &MemberList, now: Now, probe: &Probe) -> Option<usize> {
        if core.config.has(Mutant::NoIndirectProbes) {
            return Some(0);
        }
        let unable = probe.count(|result| *result == ProbeResult::Inconclusive);
        let possible = self.possible_probers(members, probe.target.id, unable + QUORUM + 1);
        // After a long time without a quorum, the members that this node hears have to be enough.
        let has_waited = now.mono >= probe.started + core.config.alone_timeout;
        if has_waited && probe.rounds_without_quorum > 0 && possible > 0 {
            return Some(heard_since(members, lately(core, now), probe.target.id).len().clamp(1, QUORUM));
        }
        // A prober that cannot probe does not count. In a small cluster the others have to be enough, without one of them:
        // it may hide the failure.
        match possible.saturating_sub(unable) {
            0 => None,
            able => Some((able - 1).clamp(1, QUORUM)),
        }
    }

    /// The number of members that could probe `target` for this node, up to `enough`.
    pub(super) fn possible_probers(&self, members: &MemberList, target: NodeId, enough: usize) -> usize {
        let active = (0..members.active_count()).filter_map(|at| members.active_at(at));
        let others = active.map(|member| member.swim.identity.id).filter(|id| *id != target);
        others.filter(|id| !self.is_confirmed_suspect(members, *id)).take(enough).count()
    }

    /// The probers of the next round.
    pub(super) fn choose_probers(
        &self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        probe: &Probe,
    ) -> Vec<NodeId> {
        let (target, lacks_quorum) = (probe.target.id, probe.rounds_without_quorum > 0);
        let count = core.config.indirect_checks.max(1) * if lacks_quorum { 2 } else { 1 };
        let searched = self.searched_lately(core, now);

        let mut chosen = if members.has_far() {
            let since = if lacks_quorum { lately(core, now) } else { Instant::ZERO };
            self.nearest(core, members, heard_since(members, since, target), searched)
        } else if lacks_quorum {
            heard_since(members, lately(core, now), target).partial_shuffle(&mut core.rng, count).0.to_vec()
        } else {
            Vec::new()
        };
        // Some more than needed: the target is left out, and members that are being probed come last.
        let random = suspects::choose(core, members, count + self.probes.len().min(2 * count) + 1);
        chosen.truncate(count);
        chosen.extend(random.into_iter().map(|identity| identity.id));
        chosen.sort_by_key(|id| !self.is_fit(members, *id));

        let of_any = self.history.last_prober(probe.failed_rounds == 0);
        let likely = self
            .history
            .prober_of(target)
            .into_iter()
            .chain(of_any)
            .filter(|id| is_active(members, *id) && !is_suspect(members, *id));
        let mut seen = BTreeSet::from([target]);
        likely.chain(chosen).filter(|id| seen.insert(*id)).take(count).collect()
    }

    /// Whether a member is likely to answer.
    fn is_fit(&self, members: &MemberList, id: NodeId) -> bool {
        let is_missed = self.is_probing(id) || is_suspect(members, id) || members.is_unreached(id);
        !is_missed && members.maintenance_until(id) == Instant::ZERO
    }

    /// The fit members among `candidates`, the nearest first. After a search, far members count only if they have answered since.
    fn nearest(
        &self,
        core: &mut Context,
        members: &MemberList,
        mut candidates: Vec<NodeId>,
        searched: Option<Instant>,
    ) -> Vec<NodeId> {
        if candidates.len() > CANDIDATES_MAX {
            candidates = candidates.partial_shuffle(&mut core.rng, CANDIDATES_MAX).0.to_vec();
        }
        let has_answered = |id| members.get(id).is_some_and(|member| searched.is_none_or(|at| member.heard > at));
        candidates.retain(|id| self.is_fit(members, *id) && (members.trip(*id).is_zero() || has_answered(*id)));
        candidates.shuffle(&mut core.rng);
        candidates.sort_by_key(|id| members.trip(*id).as_millis() / NEAR.as_millis());
        candidates
    }

    /// Asks the probers that have not answered. A request may have been lost.
    pub(super) fn ask_probers(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        let Some((probe, round)) = self.probes.get(&target).and_then(|probe| Some((probe, probe.round()?))) else {
            return;
        };
        let near_round = probe.pace().near_round(&core.config);
        for prober in round.request.probers.iter().filter(|prober| prober.result.is_none()) {
            round.request.send(core, members, probe.target, prober.id, near_round);
        }
        self.ask_far_probers(core, members, now, probe);
        self.add_far_probers(core, members, now, target);
    }
}
