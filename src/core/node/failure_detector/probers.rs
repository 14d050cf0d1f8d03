//! Probers: the members that this node asks to probe a target, chosen anew for each round.
//!
//! In one data centre they are random. In a cluster over regions, the nearest members are asked, as their reports decide the round
//! soonest. But they share this node's path to the target. So far members are asked, too, as *detours*. Those to a far target
//! are in `detours`. Those to a near target are probers of the round, which does not wait for their failure reports.
//!
//! A detour to a near target takes two round trips between regions, often longer than all rounds together. To wait for it would
//! delay each failure by as much. So a node that only other regions reach can be declared down once. After that, a round waits
//! ([`Pace::awaits_detour`](super::timeouts::Pace::awaits_detour)).

use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::SliceRandom;

use super::decision::{QUORUM, answers_due};
use super::{Detector, Probe, far_probers, heard_since, is_active, lately, send, suspicion, timeouts};
use crate::node::context::Context;
use crate::node::members::distances::NEAR;
use crate::node::members::member::Identity;
use crate::node::members::member_list::MemberList;
use crate::node::suspects;
use crate::node::time::{Instant, Now};
use crate::record::NodeId;
use crate::wire::evidence::FailureReport;
use crate::wire::packet::{ProbeMessage, ProbeResult};
use crate::wire::rpc::Liveness;

/// Far members that are asked in a round that waits for them, or about a far target without detours of its own. Else one is asked.
const DETOURS: usize = 3;

/// A member that probes a target for this node.
#[derive(Debug)]
pub(super) struct Prober {
    pub(super) id: NodeId,
    pub(super) asked: Instant,
    pub(super) result: Option<ProbeResult>,
    /// Its signed failure report about the suspect.
    pub(super) report: Option<FailureReport>,
}

impl Prober {
    pub(super) const fn new(id: NodeId, now: Now) -> Self {
        Self { id, asked: now.mono, result: None, report: None }
    }

    /// Sends the request with this nonce and challenge. `near_round`: the length of the round; none: the request belongs to no round.
    pub(super) fn ask(
        &self,
        core: &mut Context,
        members: &MemberList,
        target: Identity,
        (nonce, challenge): (u32, u64),
        near_round: Option<Duration>,
    ) {
        let near_round = near_round.unwrap_or(core.config.indirect_probe_timeout);
        let window = timeouts::window(near_round, members.trip(target.id), members.trip(self.id));
        let request = ProbeMessage::IndirectRequest {
            nonce,
            target: target.id,
            generation: target.generation,
            suspicion: suspicion(members, target),
            window_ms: u16::try_from(window.as_millis()).unwrap_or(u16::MAX),
            challenge,
        };
        if let Some(to) = members.identity(self.id) {
            send(core, to, &request);
        }
    }
}

impl Probe {
    /// No prober has answered in time.
    fn are_probers_silent(&self, core: &Context, now: Now) -> bool {
        let due = self.round_started + answers_due(self.pace().round(&core.config));
        let is_silent = self.probers.len() >= QUORUM && self.probers.iter().all(|prober| prober.result.is_none());
        is_silent && now.mono >= due
    }

    /// The way to the prober whose answer the round waits for.
    fn prober_trip(&self, members: &MemberList) -> Duration {
        let mut trips: Vec<_> = self.probers.iter().map(|prober| members.trip(prober.id)).collect();
        let detour = trips.iter().copied().find(|trip| self.pace().awaits_detour() && !trip.is_zero());
        trips.sort_unstable();
        trips.get(QUORUM - 1).or(trips.last()).copied().max(detour).unwrap_or_default()
    }
}

impl Detector {
    /// Starts a round: chooses probers and asks them.
    pub(super) fn choose_probers(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        self.check_relay(target);
        if let Some(probe) = self.probes.get_mut(&target) {
            probe.doubts_link |= !members.has_slowed();
        }
        let Some(probe) = self.probes.get(&target) else { return };
        let lacks_quorum = probe.rounds_without_quorum > 0;
        let mut count = core.config.indirect_checks.max(1) * if lacks_quorum { 2 } else { 1 };
        // Some more than needed: the target is left out, and members that are being probed come last.
        let random = suspects::choose(core, members, count + self.probes.len().min(2 * count) + 1);
        let searched = self.searched_lately(core, now);
        let mut chosen = Vec::new();
        if members.has_far() {
            let is_far = !members.trip(target).is_zero();
            let in_round = if is_far || probe.pace().awaits_detour() { DETOURS } else { 1 };
            let detours = if probe.needs_detours(core, members) || is_far && probe.is_away { 0 } else { in_round };
            chosen = self.nearest_and_detours(core, members, now, probe, count, detours);
            count += detours;
        } else if lacks_quorum || searched.is_some() {
            // On the small side of a partition most members are out of reach. Those that were heard lately are asked
            // first.
            let mut heard = heard_since(members, searched.unwrap_or_else(|| lately(core, now)), target);
            chosen = heard.partial_shuffle(&mut core.rng, count).0.to_vec();
        }
        chosen.extend(random.into_iter().map(|identity| identity.id));
        let mut seen = BTreeSet::from([target]);
        chosen.retain(|id| seen.insert(*id));
        chosen.sort_by_key(|id| !self.is_fit(core, members, *id));
        // First the member that reached this target before when this node could not, then the one that reached another.
        let preferred = self.relay.get().filter(|id| self.is_fit(core, members, *id));
        let former = self.history.relay(target).filter(|id| !suspects::comes_last(&core.config, members, *id));
        for relay in preferred.into_iter().chain(former).filter(|id| is_active(members, *id)) {
            chosen.retain(|id| *id != relay);
            chosen.insert(0, relay);
        }
        chosen.truncate(count);
        let (request_nonce, challenge) = (core.next_nonce(), core.rng.random());
        if let Some(probe) = self.probes.get_mut(&target) {
            probe.round_started = now.mono;
            probe.request_nonce = request_nonce;
            probe.challenge = challenge;
            probe.probers = chosen.into_iter().map(|id| Prober::new(id, now)).collect();
            probe.trips = members.trip(target) + probe.prober_trip(members);
            if probe.needs_detours(core, members) {
                self.paths.check_all(core, members, now, target);
            }
        }
        self.ask_probers(core, members, now, target);
    }

    /// Whether a member is likely to answer. A suspect may be out of reach with the target, and stays one for longer if it is far.
    fn is_fit(&self, core: &Context, members: &MemberList, id: NodeId) -> bool {
        let is_suspect = members.swim(id).is_some_and(|known| known.liveness == Liveness::Suspect);
        let is_lost = is_suspect && members.has_far() || suspects::comes_last(&core.config, members, id);
        !self.is_probing(id) && !is_lost && !members.is_unreached(id) && members.maintenance_until(id) == Instant::ZERO
    }

    /// The `count` nearest members, then up to `detours` far ones: the nearest, whose answers come in time, and one of the others,
    /// which may have another path. After a search, far members count only if they have answered since.
    fn nearest_and_detours(
        &self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        probe: &Probe,
        count: usize,
        detours: usize,
    ) -> Vec<NodeId> {
        let since = if probe.rounds_without_quorum > 0 { lately(core, now) } else { Instant::ZERO };
        let searched = self.searched_lately(core, now);
        let has_answered = |id| members.get(id).is_some_and(|member| searched.is_none_or(|at| member.heard > at));
        let mut nearest = heard_since(members, since, probe.target.id);
        nearest.retain(|id| self.is_fit(core, members, *id) && (members.trip(*id).is_zero() || has_answered(*id)));
        nearest.shuffle(&mut core.rng);
        nearest.sort_by_key(|id| members.trip(*id).as_millis() / NEAR.as_millis());
        let mut far = nearest.split_off(count.min(nearest.len()));
        far.retain(|id| !members.trip(*id).is_zero());
        if let Some(others) = far.get_mut(DETOURS - 1..) {
            others.shuffle(&mut core.rng);
        }
        nearest.extend(far.into_iter().take(detours));
        nearest
    }

    /// If the probers of a target are silent, too, a region may be out of reach. Then this node pings the far members, and
    /// asks the members that answer in the next round.
    pub(super) fn check_probers(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        let Some(probe) = self.probes.get(&target).filter(|probe| probe.are_probers_silent(core, now)) else { return };
        let without_quorum = probe.rounds_without_quorum;
        // Refusals let this node decide alone, but only in a round that comes to its end.
        let decides_alone =
            probe.was_refused && probe.icmp_refused && now.mono >= probe.started + core.config.alone_timeout;
        match self.searched_lately(core, now).filter(|searched| *searched >= probe.round_started) {
            None => self.search_far_members(core, members, now),
            Some(searched) if !decides_alone && now.mono >= searched + Self::search_timeout(core, members) => {
                self.restart_round(core, members, now, target, without_quorum);
            }
            Some(_) => {}
        }
    }

    /// A round ends: did the preferred relay fail in it?
    fn check_relay(&mut self, target: NodeId) {
        let Some(relay) = self.relay.get() else { return };
        let Some(probe) = self.probes.get_mut(&target).filter(|probe| !probe.has_relay_failed) else { return };
        let has_failed = |result: Option<ProbeResult>| matches!(result, None | Some(ProbeResult::Timeout));
        if probe.probers.iter().any(|prober| prober.id == relay && has_failed(prober.result)) {
            probe.has_relay_failed = true;
            self.relay.failed();
        }
    }

    /// Asks the probers and detours that have not answered.
    pub(super) fn ask_probers(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        let Some(probe) = self.probes.get(&target) else { return };
        let near_round = Some(probe.pace().near_round(&core.config));
        for prober in probe.probers.iter().filter(|prober| prober.result.is_none()) {
            prober.ask(core, members, probe.target, (probe.request_nonce, probe.challenge), near_round);
        }
        let is_in_round = |id| probe.probers.iter().any(|prober| prober.id == id);
        for detour in probe.detours.probers.iter().filter(|detour| far_probers::is_open(detour)) {
            if !is_in_round(detour.id) && !self.paths.is_silent(now, detour.id) {
                detour.ask(core, members, probe.target, (probe.detours.nonce, probe.detours.challenge), None);
            }
        }
        self.add_detours(core, members, now, target);
    }
}
