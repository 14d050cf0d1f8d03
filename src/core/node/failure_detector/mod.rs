//! Failure detector: heartbeats, and what happens when one of them or an ack is missing.
//!
//! Each member sends a heartbeat per probe period, each to another member, and announces the next one. foca pings a random
//! member once a second. When a heartbeat or an ack is overdue, this module probes the target over UDP and TCP, and asks
//! [`Config::indirect_checks`](crate::node::Config::indirect_checks) other members (*probers*) for indirect probes.
//! The target goes through two stages, *probing* and *suspected*. Each stage lasts one *round* or more:
//! * The target answers this node or a prober: the probe ends, and no other member hears of it. Through a prober it has to
//!   sign this node's challenge, or the refutation of the suspicion. So no prober can hide a failure.
//! * At least two probers fail in the same round: the next stage begins. After *probing*, the target becomes `Suspect`
//!   for all members, and is told so. After *suspected*, it becomes `Down`.
//!
//! This node sends its suspicion to up to 32 members at once. Members that exchange heartbeats with the suspect ping it, and
//! send its signed refutation back. So a member is not lost because this node cannot reach it, even if only one other one does.
//!
//! A prober signs its failure report. Two reports, this node's and a prober's, prove a failure to all members.
//!
//! So a node needs answers of other members to suspect one. A node that is deaf, cut off, overloaded or paused does no
//! harm. Exceptions: a cluster of two, a machine that refuses connections, and a process that stays unresponsive.
//!
//! One lying member cannot hide a failure. In a cluster of four, one prober is enough, as the other may keep silent. One
//! prober's word that the target is only paused changes nothing.
//!
//! A target whose kernel accepts connections gets more time, because its process may only be paused. One whose kernel
//! refuses connections, to several members, gets less. A node that was woken late does not trust itself: its probes wait
//! until it is reliable again.
//!
//! The way to a member can become longer at once. So a far suspect, and with the profiles `patient` and `wan` any one, is down only
//! after it was silent for [`late_answer`]. Any answer starts that time again. It begins with the first ping of a probe. If it lasts
//! seconds, probers have to fail again at its end, and the suspect [comes last](super::suspects) meanwhile. A far suspect is also
//! not down while a member of another region may still reach it (`detours`).
//!
//! # A failed machine, step by step
//! Times after the due heartbeat are those of the `lan` profile. The target has failed up to 210 ms earlier. An overdue ack of
//! a heartbeat or of foca's ping leads to the same steps. (foca is told that the ack arrived.)
//!
//! | ms | step | function |
//! |---|---|---|
//! | 0 | The target's next heartbeat is due. It may be 20 to 150 ms late, depending on the usual round trip. | [`Detector::expect_heartbeat`] |
//! | 20 | The heartbeat is overdue. This module pings the target. | [`Detector::heartbeat_missing`], [`Detector::start`] |
//! | 37 | This node asks probers, and probes over TCP. A ping follows every 17 ms. | [`Detector::handle_timer`] |
//! | 112 | Three quarters of the round are over, and two probers have reported a failure. | [`Detector::handle_result`], `decision::decide` |
//! | 112 | The target is `Suspect`, and up to 32 members are told at once. The next stage begins. | `Members::apply_verdict`, [`Detector::start_suspected_stage`] |
//! | 113 | Members that exchange heartbeats with the target ping it. | [`Detector::tell_suspect`] |
//! | 232 | Two probers have failed again: the target is `Down`. With `patient`, they fail a third time, at 3,520 ms. | `Members::declare_down` |
//! | 232 | All parts of this node, its listeners and the other members learn of it. | `Members::member_changed` |
//!
//! Inputs: probe time-outs, acks, results of probers, RPC results, ICMP refusals, alarms. Outputs: datagrams, RPCs, and
//! a [`Verdict`] that membership applies to the member list.
//!
//! After Lifeguard (Dadgar, Phillips, Currey: *Lifeguard: Local Health Awareness for More Accurate Failure Detection*,
//! 2018), which shortens suspicions when independent members confirm them, and makes a node distrust itself.
//!
//! | module | part |
//! |---|---|
//! | `heartbeat` | sends and expects heartbeats |
//! | `probers` | chooses the members that make indirect probes for this node |
//! | `quiet` | probes that send only a few pings, so that the queue of a slow link can drain |
//! | `detours` | far members that probe a far target: the neighbours of this node are one witness |
//! | `direct_paths` | far members that are ready, but that this node does not reach itself |
//! | `restarts` | watches the machine of a member that has announced a restart |
//! | `decision` | the decision after a round (pure) |
//! | `timeouts` | how long rounds last, and when the next step is due (pure) |
//! | `indirect_probe` | probes that this node makes for others |
//! | `local_health` | whether this node works well enough to judge |
//! | `history` | recent false alarms about each member |
//! | `preferred_relay` | the member that reached others when this node could not. It is asked first. |

mod decision;
mod direct_paths;
mod far_probers;
mod full_link;
mod heartbeat;
mod history;
pub(in crate::node) mod indirect_probe;
pub(in crate::node) mod local_health;
mod preferred_relay;
mod probers;
mod restarts;
mod timeouts;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use self::decision::{Decision, QUORUM, Round, Stage, Tcp, decide};
use self::direct_paths::DirectPaths;
use self::far_probers::Detours;
use self::heartbeat::Heartbeats;
use self::history::History;
use self::indirect_probe::{IndirectProbe, IndirectResult};
use self::local_health::LocalHealth;
use self::preferred_relay::PreferredRelay;
use self::probers::Prober;
use self::timeouts::{PINGS_PER_ROUND, Pace, Progress, STRETCH_MAX};
use super::context::{Context, RpcPurpose};
use super::counters::PacketKind;
use super::events::{Degraded, Event, RpcError};
use super::members::member::{Identity, Member, SwimState};
use super::members::member_list::MemberList;
use super::mutants::Mutant;
use super::suspects::{comes_last, witnesses};
use super::time::{Instant, Now, micros};
use super::timer_table::Alarm;
use crate::record::NodeId;
use crate::wire::evidence::{FailureReport, Incarnation, Signature};
use crate::wire::packet::{ProbeMessage, ProbeResult, Suspicion};
use crate::wire::rpc::{Liveness, Request};

/// Probes under way at once, at most. More would not end sooner.
const PROBES_MAX: usize = 64;
/// An unresponsive process is probed over TCP once in so many UDP probes.
const UNRESPONSIVE_PINGS_PER_CONNECTION: u64 = 2;
/// TCP probes under way at once, own and indirect ones together, at most. The other RPCs are for state.
const CONNECTIONS_MAX: usize = 24;

/// Why this node probes a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trigger {
    /// The ack of foca's probe with this number is late.
    LateAck(u8),
    /// An ICMP message says that the member's port is closed.
    Refusal,
    /// The ack of a heartbeat is late. If the heartbeat is lost, the member does not know when to expect the next one.
    LateHeartbeatAck,
    /// A heartbeat is overdue, or other members disagree about the member.
    Doubt,
}

/// What a member says of itself when it answers a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) generation: u64,
    pub(super) incarnation: u16,
    /// Proves to others that the member is alive: its refutation of a suspicion, or the signed challenge.
    pub(super) signature: Option<Signature>,
}

/// What the member list has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Mark the target as suspect, then call [`Detector::start_suspected_stage`].
    Suspect(Identity),
    /// Declare the target down. With the report of a prober, other members believe it.
    Down(Identity, Option<FailureReport>),
    /// The target has told its state.
    Alive(SwimState),
    /// The target runs in a generation that this node does not know. The named member has it.
    UnknownGeneration(Identity),
}

/// All probes of one member since its ack was overdue: pings, TCP and indirect probes.
#[derive(Debug)]
struct Probe {
    target: Identity,
    stage: Stage,
    /// The incarnation that the stage `Suspected` is about. The target can refute a later suspicion for as long as this one.
    suspected: u16,
    /// The number of foca's probe that timed out.
    foca_probe: Option<u8>,
    /// Acks of earlier probes do not count.
    nonce_from: u32,
    started: Instant,
    round_started: Instant,
    /// When the target answered last, or several pings were sent to it.
    silent_since: Instant,
    /// Consecutive rounds without enough answers.
    rounds_without_quorum: u32,
    /// Rounds in which enough probers failed.
    failed_rounds: u32,
    tick: u64,
    /// Names the request to the probers; 0: none was sent in this round.
    request_nonce: u32,
    /// The target signs it for this node when it answers a prober.
    challenge: u64,
    probers: Vec<Prober>,
    detours: Detours,
    /// This node is not merely slow: its near members are near, or a connection to the target has timed out.
    doubts_link: bool,
    /// Additional time for answers of the target and of the nearest probers, if they are far.
    trips: Duration,
    tcp: Tcp,
    /// The last finished TCP probe was refused. `tcp` forgets it when the next one begins.
    was_refused: bool,
    icmp_refused: bool,
    /// Since this node heard the target last, only other members have reached it.
    is_relayed: bool,
    /// The target is in its maintenance window: only the silence of its machine counts.
    is_away: bool,
    /// The preferred relay has failed in this probe.
    has_relay_failed: bool,
    /// The probe only pings for now: see [`full_link`].
    is_quiet: bool,
    /// This node waits until it is reliable again. Until then it probes nothing.
    is_deferred: bool,
    deferrals: u32,
}

impl Probe {
    fn new(target: Identity, now: Now, nonce_from: u32) -> Self {
        Self {
            target,
            stage: Stage::Probing,
            suspected: 0,
            foca_probe: None,
            nonce_from,
            started: now.mono,
            round_started: now.mono,
            silent_since: now.mono,
            rounds_without_quorum: 0,
            failed_rounds: 0,
            tick: 0,
            request_nonce: 0,
            challenge: 0,
            probers: Vec::new(),
            detours: Detours::default(),
            doubts_link: false,
            trips: Duration::ZERO,
            tcp: Tcp::NotTried,
            was_refused: false,
            icmp_refused: false,
            is_relayed: false,
            is_away: false,
            has_relay_failed: false,
            is_quiet: false,
            is_deferred: false,
            deferrals: 0,
        }
    }

    fn count(&self, is_counted: impl Fn(&ProbeResult) -> bool) -> usize {
        self.probers.iter().filter(|prober| prober.result.as_ref().is_some_and(&is_counted)).count()
    }

    /// Probers whose result counts against the target.
    fn failed(&self) -> usize {
        match (self.is_away, self.tcp) {
            (false, _) => self.count(|result| !matches!(result, ProbeResult::Ack { .. } | ProbeResult::Inconclusive)),
            (true, Tcp::Timeout) => self.count(|result| *result == ProbeResult::Timeout),
            (true, _) => 0,
        }
    }

    /// The prober that got the request with this nonce, and the challenge in the request.
    fn prober_mut(&mut self, nonce: u32, id: NodeId) -> Option<(&mut Prober, u64)> {
        let (probers, challenge) = if nonce == self.request_nonce {
            (&mut self.probers, self.challenge)
        } else {
            (&mut self.detours.probers, self.detours.challenge)
        };
        Some((probers.iter_mut().find(|prober| prober.id == id)?, challenge))
    }

    /// When the last period of a suspect's time to answer begins.
    fn last_period(&self, core: &Context, members: &MemberList) -> Instant {
        self.silent_since + late_answer(core, members, self.target.id) - core.config.probe_period
    }

    const fn pace(&self) -> Pace {
        let Self { stage, rounds_without_quorum, is_relayed, trips, .. } = *self;
        // The second round of a machine is no sign of a partial path.
        let failed_rounds = if self.is_away { 0 } else { self.failed_rounds };
        Pace { stage, failed_rounds, rounds_without_quorum, is_relayed, trips }
    }
}

/// Failure detector machine.
#[derive(Debug, Default)]
pub(super) struct Detector {
    probes: BTreeMap<NodeId, Probe>,
    /// Probes for other members, by target and requester.
    indirect: BTreeMap<(NodeId, NodeId), IndirectProbe>,
    heartbeats: Heartbeats,
    paths: DirectPaths,
    relay: PreferredRelay,
    history: History,
    health: LocalHealth,
    /// When members got their last ack, while this node [spares its link](Detector::spares_link).
    acked: BTreeMap<NodeId, Instant>,
    /// The reasons that listeners know.
    reported: Vec<Degraded>,
}

fn is_active(members: &MemberList, id: NodeId) -> bool {
    members.swim(id).is_some_and(|swim| swim.is_active())
}

/// The suspicion that stands against a target, for the target to refute.
fn suspicion(members: &MemberList, target: Identity) -> Option<Suspicion> {
    let SwimState { identity, incarnation, .. } = members.suspicion(target)?;
    Some(Suspicion { generation: identity.generation, incarnation })
}

/// A member that was heard after this time was heard lately.
fn lately(core: &Context, now: Now) -> Instant {
    now.mono - core.config.isolated_after
}

/// Members that this node has heard lately, without the target.
fn heard_lately(core: &Context, members: &MemberList, now: Now, target: NodeId) -> Vec<NodeId> {
    heard_since(members, lately(core, now), target)
}

/// Members that this node has heard after that time, without the target.
fn heard_since(members: &MemberList, since: Instant, target: NodeId) -> Vec<NodeId> {
    let members = members.iter_active().filter(|member| member.heard > since);
    members.map(|member| member.swim.identity.id).filter(|id| *id != target).collect()
}

/// How long a suspect has to be silent before it is declared down.
pub(super) fn late_answer(core: &Context, members: &MemberList, target: NodeId) -> Duration {
    timeouts::late_answer(&core.config, members.trip(target))
}

pub(super) fn send(core: &mut Context, to: Identity, message: &ProbeMessage) {
    let mut writer = core.writer();
    writer.probe(message);
    core.send(to, PacketKind::IndirectProbe, writer);
}

/// Pings a member, and tells it of the suspicion that stands against it.
fn ping(core: &mut Context, members: &MemberList, to: Identity) {
    let (nonce, suspicion) = (core.next_nonce(), suspicion(members, to));
    send(core, to, &ProbeMessage::Ping { nonce, suspicion, challenge: None });
}

impl Detector {
    // ---- state for other parts -----------------------------------------------------------------------------------

    pub(super) const fn health(&self) -> &LocalHealth {
        &self.health
    }

    pub(super) const fn health_mut(&mut self) -> &mut LocalHealth {
        &mut self.health
    }

    /// Probes under way, own and indirect ones.
    pub(super) fn queue_lengths(&self) -> [usize; 2] {
        [self.probes.len(), self.indirect.len()]
    }

    /// The target that probers were asked about with this nonce.
    pub(super) fn target_of(&self, request_nonce: u32) -> Option<NodeId> {
        let has_asked = |probe: &Probe| [probe.request_nonce, probe.detours.nonce].contains(&request_nonce);
        self.probes.iter().find(|(_, probe)| has_asked(probe)).map(|(target, _)| *target)
    }

    pub(super) fn is_probing(&self, target: NodeId) -> bool {
        self.probes.contains_key(&target)
    }

    /// Ends all probes: this node leaves, or was muted.
    pub(super) fn clear(&mut self) {
        self.probes.clear();
        self.indirect.clear();
    }

    /// Ends the probe of a member that has announced its absence or was removed.
    pub(super) fn stop(&mut self, target: NodeId) {
        self.probes.remove(&target);
    }

    /// A member was removed from the list.
    pub(super) fn forget(&mut self, id: NodeId) {
        self.history.remove(id);
    }

    /// A member that was suspect or down is alive. `old`: how it was listed. `is_starting`: its process has begun a moment ago, and is the
    /// same as before.
    pub(super) fn false_suspicion(
        &mut self,
        core: &Context,
        members: &MemberList,
        now: Now,
        old: &Member,
        is_starting: bool,
    ) {
        let id = old.swim.identity.id;
        // A suspect that needs so long was silent indeed. A few pauses must not delay its next suspicion by seconds.
        let is_late = now.since(old.since_ms) > timeouts::refutation(&core.config, members.trip(id));
        let was_silent = old.swim.liveness == Liveness::Down || is_late && !core.config.late_answer.is_zero();
        if was_silent && is_starting {
            // Its first sync probably fills its link. It gets the rounds that its false `down` would give it with `lan`.
            self.history.false_down(id, now.mono);
        }
        self.history.false_suspicion(id, now.mono, was_silent);
    }

    #[cfg(test)]
    pub(super) fn false_alarms(&self, now: Now, id: NodeId) -> u32 {
        self.history.false_alarms(id, now.mono)
    }

    /// A member took a new generation without a restart, so it was declared down while its process was running. What
    /// misled one observer, for example a bridge that it did not ask, will mislead the others.
    pub(super) fn false_down(&mut self, now: Now, id: NodeId) {
        self.history.false_down(id, now.mono);
    }

    // ---- local health --------------------------------------------------------------------------------------------

    /// A member has answered a message of this node, so both directions work.
    pub(super) fn reached(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        if self.health.answered(now) {
            self.report_health(core, members, now);
        }
    }

    /// Reports local health to listeners if its reasons have changed.
    pub(super) fn report_health(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        self.health.refresh(now, |id| is_active(members, id));
        let health = self.health.report();
        if health.reasons != self.reported {
            self.reported.clone_from(&health.reasons);
            core.effect(Event::Health(health));
        }
    }

    /// Checks whether this node is isolated. One silent member may have failed itself, so at least two must be silent.
    pub(super) fn check_isolation(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        let silent = now.mono - self.health.last_heard();
        let is_missed = |probe: &&Probe| !probe.is_away && !comes_last(&core.config, members, probe.target.id);
        if !core.config.has(Mutant::NeverIsolated)
            && !self.health.is_isolated()
            && members.active_count() > 1
            && self.probes.values().filter(is_missed).count() > 1
            && (silent > core.config.isolated_after || self.health.is_unanswered(now))
            // A refusal proves that the network works.
            && !self.probes.values().any(|probe| probe.was_refused && probe.icmp_refused)
        {
            self.health.isolate(now);
            core.stats.isolations += 1;
            core.timers.set(now.mono, Alarm::Rejoin);
            self.report_health(core, members, now);
        }
    }

    // ---- probes --------------------------------------------------------------------------------------------------

    /// Starts a probe of a member. If one is under way, an ICMP refusal makes it faster.
    pub(super) fn start(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        target: NodeId,
        trigger: Trigger,
    ) {
        let icmp_refused = trigger == Trigger::Refusal;
        let foca_probe = match trigger {
            Trigger::LateAck(number) => Some(number),
            Trigger::Refusal | Trigger::LateHeartbeatAck | Trigger::Doubt => None,
        };
        let is_idle = core.config.has(Mutant::NoSuspicion) || core.config.has(Mutant::FalsePause);
        if !core.phase.is_member() || self.health.is_isolated() || is_idle {
            return;
        }
        let Some(member) = members.get(target).filter(|member| member.swim.is_active()) else { return };
        if members.maintenance_until(target) > now.mono {
            return self.watch_machine(core, members, now, member, trigger);
        }
        let (identity, tcp_only) = (member.swim.identity, member.tcp_only);
        let is_relayed = self.history.is_relayed(target, member.heard);
        if let Some(probe) = self.probes.get_mut(&target) {
            probe.foca_probe = foca_probe.or(probe.foca_probe);
            let hurries = icmp_refused && !probe.icmp_refused && probe.request_nonce == 0 && !probe.is_deferred;
            probe.icmp_refused |= icmp_refused;
            if hurries {
                let was_quiet = std::mem::take(&mut probe.is_quiet);
                self.choose_probers(core, members, now, target);
                self.connect(core, members, target);
                if was_quiet {
                    self.set_alarm(core, members, now, target);
                }
            }
            return;
        }
        if !self.make_room(core, members, target) {
            return;
        }
        core.stats.probe_timeouts += 1;
        let probe = Probe::new(identity, now, core.last_nonce().wrapping_add(1));
        let trips = members.trip(target);
        // Two far members that are silent together may be the first ones of a region. One of them has missed two pings.
        let is_silent = |other: &Probe| other.trips > Duration::ZERO && now.mono >= other.started + other.trips;
        let is_second = trips > Duration::ZERO && self.probes.values().any(is_silent);
        self.probes.insert(target, Probe { foca_probe, icmp_refused, is_relayed, trips, ..probe });
        let is_quiet = self.stays_quiet(core, members, now, target);
        if is_second && !is_quiet {
            self.search_far_members(core, members, now);
        }
        if !self.health.is_reliable(now) {
            return self.defer(core, members, now, target);
        }
        let is_lost = trigger == Trigger::LateHeartbeatAck;
        if !is_lost || self.announce(core, members, now, target).is_none() {
            self.ping(core, members, target);
        }
        if is_quiet {
            return;
        }
        let is_searched = self.searched_lately(core, now).is_some();
        if icmp_refused || is_searched {
            self.choose_probers(core, members, now, target);
        }
        // A lost region has too many members for a connection each. Stalls make near members look far, and start a search, too.
        if icmp_refused || tcp_only || is_searched && !members.is_remote(target) {
            self.connect(core, members, target);
        }
        self.set_alarm(core, members, now, target);
    }

    /// Returns whether a probe of `target` may start. A member that still gets traffic takes the place of a suspect, whose
    /// suspicion is checked again later.
    fn make_room(&mut self, core: &Context, members: &MemberList, target: NodeId) -> bool {
        if self.probes.len() < PROBES_MAX {
            return true;
        }
        if comes_last(&core.config, members, target) {
            return false;
        }

        let of_suspects = self.probes.values().filter(|probe| comes_last(&core.config, members, probe.target.id));
        let latest = of_suspects.max_by_key(|probe| probe.started).map(|probe| probe.target.id);
        latest.is_some_and(|suspect| self.probes.remove(&suspect).is_some())
    }

    fn set_alarm(&self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        let Some(probe) = self.probes.get(&target).filter(|probe| !probe.is_deferred) else { return };
        let progress = Progress {
            tick: probe.tick,
            has_probers: probe.request_nonce != 0,
            age: now.mono - probe.started,
            elapsed: now.mono - probe.round_started,
            silent: now.mono - probe.silent_since,
        };
        let step = probe.pace().next_step(&core.config, &progress, late_answer(core, members, target));
        core.timers.set(now.mono + step, Alarm::Probe(target));
    }

    /// Sends the next probes, and decides. Runs several times per round.
    pub(super) fn handle_timer(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        target: NodeId,
    ) -> Option<Verdict> {
        if self.ended(members, target) {
            return None;
        }
        self.check_isolation(core, members, now);
        if !core.phase.is_member() || self.health.is_isolated() {
            self.probes.clear();
            return None;
        }
        if !self.health.is_reliable(now) {
            self.defer(core, members, now, target);
            return None;
        }
        let probe = self.probes.get_mut(&target)?;
        if std::mem::take(&mut probe.is_deferred) {
            (probe.started, probe.silent_since, probe.trips) = (now.mono, now.mono, members.trip(target));
        }
        probe.tick += 1;
        probe.is_away &= members.maintenance_until(target) > now.mono;
        if self.stays_quiet(core, members, now, target) {
            self.ping(core, members, target);
            return None;
        }

        let probe = self.probes.get(&target)?;
        let (tick, stage, has_probers) = (probe.tick, probe.stage, probe.request_nonce != 0);
        let is_early =
            probe.trips > Duration::ZERO && now.mono < probe.started + probe.pace().probers_due(&core.config);
        let is_alone = witnesses(&core.config, members, target, 1) == 0;
        self.ping(core, members, target);
        match stage {
            Stage::Unresponsive if tick.is_multiple_of(UNRESPONSIVE_PINGS_PER_CONNECTION) => {
                self.connect(core, members, target);
            }
            Stage::Unresponsive => {}
            Stage::Probing if !has_probers && is_early => {}
            Stage::Probing | Stage::Suspected if !has_probers => {
                self.choose_probers(core, members, now, target);
                self.connect(core, members, target);
            }
            Stage::Probing | Stage::Suspected if is_alone && tick.is_multiple_of(PINGS_PER_ROUND.into()) => {
                self.connect(core, members, target);
            }
            // The request may have been lost.
            Stage::Probing | Stage::Suspected if tick.is_multiple_of(2) => self.ask_probers(core, members, now, target),
            Stage::Probing | Stage::Suspected => {}
        }
        let verdict = self.decide(core, members, now, target);
        self.check_probers(core, members, now, target);
        self.set_alarm(core, members, now, target);
        verdict
    }

    /// Removes a probe that has no object any more: the target is down, has a new generation, or has refuted the
    /// suspicion.
    fn ended(&mut self, members: &MemberList, target: NodeId) -> bool {
        let Some(probe) = self.probes.get(&target) else { return true };
        let is_open = members.swim(target).is_some_and(|known| {
            known.identity == probe.target
                && match probe.stage {
                    Stage::Probing | Stage::Unresponsive => known.is_active(),
                    Stage::Suspected => known.liveness == Liveness::Suspect && known.incarnation == probe.suspected,
                }
        });
        if !is_open {
            self.probes.remove(&target);
        }
        !is_open
    }

    fn ping(&self, core: &mut Context, members: &MemberList, target: NodeId) {
        if let Some(probe) = self.probes.get(&target) {
            ping(core, members, probe.target);
        }
    }

    /// Another member suspects one that this node has heard within the last cycle of heartbeats. This node tells it at once: gossip
    /// may be too slow, and the members that suspect it may not reach it. If it answers, this node spreads the refutation.
    pub(super) fn tell_suspect(&self, core: &mut Context, members: &MemberList, now: Now, suspect: Identity) {
        let since = now.mono - heartbeat::cycle(core);
        let is_heard = members.get(suspect.id).is_some_and(|member| member.heard > since);
        // A probe under way tells it, too.
        if is_heard && core.phase.is_member() && !self.is_probing(suspect.id) {
            ping(core, members, suspect);
        }
    }

    /// Probes the target over TCP.
    fn connect(&mut self, core: &mut Context, members: &MemberList, target: NodeId) {
        let probe = self.probes.get(&target).filter(|probe| probe.tcp != Tcp::Pending);
        let Some(to) = probe.map(|probe| probe.target) else { return };
        let timeout = self.connection_timeout(core, members, target);
        let is_sent = self.call(core, to, RpcPurpose::Probe(target), suspicion(members, to), None, timeout);
        if let Some(probe) = self.probes.get_mut(&target).filter(|_| is_sent) {
            probe.tcp = Tcp::Pending;
        }
    }

    /// Time for a TCP probe. Its answer is needed if datagrams do not arrive, if the process is slow, or if another member has the
    /// address: only the handshake shows which node runs there.
    fn connection_timeout(&self, core: &Context, members: &MemberList, target: NodeId) -> Duration {
        let member = members.get(target);
        let (rtt, trip) = (member.and_then(|member| member.rtt).unwrap_or_default(), members.trip(target));
        let needs_answer = member.is_some_and(|member| member.tcp_only)
            || self.probes.get(&target).is_some_and(|probe| probe.stage == Stage::Unresponsive)
            || trip > Duration::ZERO
                && member.is_some_and(|member| members.active_with(member.swim.identity.addr).count() > 1);
        timeouts::connection(&core.config, trip, rtt, needs_answer)
    }

    /// Asks a member over TCP whether it is alive. The time-out is cut to whole milliseconds, one at least.
    fn call(
        &self,
        core: &mut Context,
        to: Identity,
        purpose: RpcPurpose,
        suspicion: Option<Suspicion>,
        challenge: Option<u64>,
        timeout: Duration,
    ) -> bool {
        let timeout = Duration::from_millis((micros(timeout) / 1_000).max(1));
        let own = self.probes.values().filter(|probe| probe.tcp == Tcp::Pending).count();
        let indirect = self.indirect.values().filter(|probe| probe.tcp == Tcp::Pending).count();
        own + indirect < CONNECTIONS_MAX
            && core.rpc(to.addr, Some(to.id), purpose, &Request::Alive { suspicion, challenge }, timeout)
    }

    // ---- decision ------------------------------------------------------------------------------------------------

    /// Failed probers that a decision needs now.
    fn quorum(core: &Context, members: &MemberList, now: Now, probe: &Probe) -> usize {
        if core.config.has(Mutant::NoIndirectProbes) {
            return 0;
        }
        let unable = probe.count(|result| *result == ProbeResult::Inconclusive);
        let witnesses = witnesses(&core.config, members, probe.target.id, unable + QUORUM + 1);
        // After a long time without a quorum, the members that this node hears have to be enough.
        let has_waited = now.mono >= probe.started + core.config.alone_timeout;
        if has_waited && probe.rounds_without_quorum > 0 && witnesses > 0 {
            return heard_lately(core, members, now, probe.target.id).len().clamp(1, QUORUM);
        }
        // A prober that cannot probe does not count. In a small cluster the others have to be enough, without one of them:
        // it may hide the failure.
        let able = witnesses.saturating_sub(unable);
        if able > 1 { QUORUM.min(able - 1) } else { able }
    }

    /// Whether an answer of the target may be on its way, although it is late: the way has become longer, or the target is new and
    /// far away.
    fn may_answer(core: &Context, members: &MemberList, now: Now, probe: &Probe) -> bool {
        let target = probe.target.id;
        // A refusal has made the way there and back.
        if probe.tcp == Tcp::Refused {
            return false;
        }
        if probe.stage != Stage::Suspected {
            return now.mono < probe.started + members.patience(target);
        }
        now.mono < probe.silent_since + late_answer(core, members, target)
    }

    /// Whether the suspect's time is nearly over, and the reports of the probers are from its beginning. This node may have lost
    /// its own network since, and missed the refutation.
    fn needs_last_round(core: &Context, members: &MemberList, now: Now, probe: &Probe) -> bool {
        if core.config.late_answer.is_zero() || probe.stage != Stage::Suspected || probe.tcp == Tcp::Refused {
            return false;
        }
        let last_period = probe.last_period(core, members);
        probe.round_started < last_period && now.mono >= last_period
    }

    /// Decides what follows from the results so far, and does it.
    fn decide(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) -> Option<Verdict> {
        let probe = self.probes.get(&target)?;
        let quorum = Self::quorum(core, members, now, probe);
        let probe_age = now.mono - probe.started;
        let round = Round {
            stage: probe.stage,
            has_probers: probe.request_nonce != 0,
            tcp: probe.tcp,
            icmp_refused: probe.icmp_refused,
            failed: probe.failed(),
            refused: probe.count(|result| *result == ProbeResult::Refused),
            unresponsive: probe.count(|result| *result == ProbeResult::Unresponsive),
            quorum,
            has_no_helper: quorum == 0 && !core.config.has(Mutant::NoIndirectProbes),
            failed_rounds: probe.failed_rounds,
            false_alarms: if probe.is_away { 1 } else { self.history.false_alarms(target, now.mono) },
            is_patient: !core.config.has(Mutant::NoPatience) && probe_age < core.config.unresponsive_timeout,
            probe_age,
            elapsed: now.mono - probe.round_started,
            length: probe.pace().round(&core.config),
        };
        let without_quorum = probe.rounds_without_quorum;
        let may_answer = Self::may_answer(core, members, now, probe);
        let needs_last_round = Self::needs_last_round(core, members, now, probe);
        // A first suspicion does not wait for detours: if the target's region is lost, its traffic has to stop.
        let is_known_behind = probe.is_relayed || members.is_unreached(target);
        let hears_detours = probe.tcp != Tcp::Refused && (probe.stage == Stage::Suspected || is_known_behind);
        match decide(&round, &core.config) {
            Decision::Wait => {}
            Decision::Advance if needs_last_round => self.restart_round(core, members, now, target, 0),
            Decision::Advance if may_answer || hears_detours && self.awaits_detours(core, members, now, target) => {}
            Decision::Advance => return self.advance(core, members, now, target),
            Decision::ConfirmAgain => {
                if let Some(probe) = self.probes.get_mut(&target) {
                    probe.failed_rounds += 1;
                }
                self.restart_round(core, members, now, target, 0);
            }
            Decision::Restart => self.restart_round(core, members, now, target, 0),
            Decision::AwaitProcess => self.await_process(core, members, now, target),
            Decision::NoQuorum => {
                core.stats.rounds_without_quorum += 1;
                self.health.lacked_quorum();
                self.restart_round(core, members, now, target, without_quorum + 1);
            }
        }
        None
    }

    fn restart_round(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        target: NodeId,
        without_quorum: u32,
    ) {
        if let Some(probe) = self.probes.get_mut(&target) {
            if probe.stage == Stage::Unresponsive {
                probe.stage = Stage::Probing;
            }
            probe.rounds_without_quorum = without_quorum.min(STRETCH_MAX.ilog2());
            probe.tick = 0;
        }
        self.choose_probers(core, members, now, target);
        self.connect(core, members, target);
    }

    fn await_process(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        if let Some(probe) = self.probes.get_mut(&target) {
            if probe.stage != Stage::Suspected {
                probe.stage = Stage::Unresponsive;
            }
            probe.tcp = Tcp::NotTried;
            probe.probers.iter_mut().for_each(|prober| prober.result = None);
        }
        self.set_alarm(core, members, now, target);
    }

    /// Ends a stage: after `Probing` or `Unresponsive` the target becomes suspect, after `Suspected` down.
    fn advance(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) -> Option<Verdict> {
        if !self.health.is_reliable(now) {
            self.defer(core, members, now, target);
            return None;
        }
        let probe = self.probes.get_mut(&target)?;
        let identity = probe.target;
        if probe.stage == Stage::Suspected {
            let report = probe.probers.iter().find_map(|prober| prober.report);
            self.probes.remove(&target);
            return Some(Verdict::Down(identity, report));
        }
        probe.stage = Stage::Suspected;
        probe.tick = 0;
        probe.rounds_without_quorum = 0;
        core.stats.probes_failed += 1;
        if members.trip(target) > Duration::ZERO {
            self.search_far_members(core, members, now);
        }
        Some(Verdict::Suspect(identity))
    }

    /// The target is suspect for all members now: tells it so, and probes it again in every way.
    pub(super) fn start_suspected_stage(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        if let Some(probe) = self.probes.get_mut(&target) {
            if probe.is_away {
                return self.stop(target);
            }
            probe.tcp = Tcp::NotTried;
            probe.detours.probers.iter_mut().for_each(|detour| detour.asked = now.mono);
            probe.suspected = members.swim(target).map_or(0, |known| known.incarnation);
        }
        self.ping(core, members, target);
        self.choose_probers(core, members, now, target);
        self.connect(core, members, target);
        self.set_alarm(core, members, now, target);
    }

    // ---- answers -------------------------------------------------------------------------------------------------

    /// foca's own probe was acked after its time-out.
    pub(super) fn acked_late(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        from: NodeId,
        foca_probe: u8,
    ) {
        if self.probes.get(&from).is_some_and(|probe| probe.foca_probe == Some(foca_probe)) {
            self.answered(core, members, now, from, None, None);
        }
    }

    /// A target has acked a UDP probe. [`Detector::answer_requester`] has to follow.
    pub(super) fn handle_ack(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        sender: NodeId,
        nonce: u32,
        answer: Answer,
    ) -> Option<Verdict> {
        let probe = self.probes.get_mut(&sender)?;
        if !is_answer(core, nonce, probe.nonce_from) || answer.generation < probe.target.generation {
            return None;
        }
        // A suspect that answers gets the time to refute.
        probe.silent_since = now.mono;
        self.answered(core, members, now, sender, Some(answer), None)
    }

    /// A prober reports its result. An answer of the target counts only with its signature.
    pub(super) fn handle_result(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        sender: NodeId,
        IndirectResult { nonce, result, signature }: IndirectResult,
    ) -> Option<Verdict> {
        let target = self.target_of(nonce)?;
        let probe = self.probes.get_mut(&target)?;
        let (identity, is_detour) = (probe.target, nonce != probe.request_nonce);
        let (prober, challenge) = probe.prober_mut(nonce, sender)?;
        match (result, signature) {
            (ProbeResult::Ack { generation, incarnation }, signature) => {
                // Refutations are known to all members, so only a new one proves that the target is alive.
                let known = members.swim(target).map_or((0, 0), |known| (known.identity.generation, known.incarnation));
                let refutation = ((generation, incarnation) > known).then_some(None);
                let of = Incarnation { node: target, generation, number: incarnation };
                let is_proven = |signature: Signature| {
                    let mut texts = refutation.into_iter().chain([Some(challenge)]);
                    texts.any(|challenge| core.signer.is_alive(members, of, challenge, &signature))
                };
                if !signature.is_some_and(is_proven) {
                    prober.result = Some(ProbeResult::Inconclusive);
                    return None;
                }
            }
            (_, Some(signature)) => {
                let report = FailureReport { reporter: sender, signature };
                let of = members.suspicion(identity).map(|suspect| suspect.incarnation());
                prober.report = of.filter(|of| core.signer.is_valid_report(members, *of, &report)).map(|_| report);
            }
            (_, None) => {}
        }
        prober.result = Some(result);
        if let ProbeResult::Ack { generation, incarnation } = result {
            if is_detour {
                // A suspect gets the time to refute. The new challenge makes the same signature useless.
                (probe.silent_since, probe.detours) = (now.mono, Detours::default());
            }
            self.history.reached_by(target, sender, now.mono);
            self.relay.reached(sender, |id| is_active(members, id));
            self.answered(core, members, now, target, Some(Answer { generation, incarnation, signature }), Some(sender))
        } else if self.ended(members, target) {
            None
        } else {
            self.decide(core, members, now, target)
        }
    }

    /// Result of a TCP probe. `Ok`: the target has answered, and perhaps told its state.
    pub(super) fn handle_connection(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        target: NodeId,
        outcome: Result<Option<Answer>, RpcError>,
    ) -> Option<Verdict> {
        let probe = self.probes.get_mut(&target)?;
        probe.tcp = tcp_result(&outcome);
        probe.was_refused = probe.tcp == Tcp::Refused;
        probe.doubts_link |= probe.tcp == Tcp::Timeout;
        if probe.tcp == Tcp::Timeout && probe.needs_detours(core, members) {
            self.paths.check_all(core, members, now, target);
        }
        if let Ok(answer) = outcome {
            if !probe.is_away {
                self.health.acked_over_tcp();
            }
            self.answered(core, members, now, target, answer, None)
        } else if probe.is_away && matches!(probe.tcp, Tcp::Refused | Tcp::Unresponsive) {
            self.stop(target);
            None
        } else if self.ended(members, target) {
            None
        } else {
            self.decide(core, members, now, target)
        }
    }

    /// The target has answered this node, or the prober `through`. It may not have told its state.
    fn answered(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        target: NodeId,
        answer: Option<Answer>,
        through: Option<NodeId>,
    ) -> Option<Verdict> {
        let probe = self.probes.get(&target)?;
        let (identity, is_suspected) = (probe.target, probe.stage == Stage::Suspected);
        if probe.icmp_refused {
            self.history.false_refusal(target, now.mono);
        }
        if answer.is_some_and(|answer| answer.generation > identity.generation) {
            self.probes.remove(&target);
            let teller = through.and_then(|id| members.swim(id)).map_or(identity, |swim| swim.identity);
            return Some(Verdict::UnknownGeneration(teller));
        }
        let told = answer.filter(|answer| answer.generation == identity.generation);
        let alive =
            told.map(|Answer { incarnation, .. }| SwimState { identity, incarnation, liveness: Liveness::Alive });
        let is_refuted = members.swim(target).is_none_or(|known| {
            known.liveness != Liveness::Suspect || alive.is_some_and(|alive| known.is_superseded_by(&alive))
        });
        // The suspicion stands until the target refutes it with a higher incarnation.
        if !is_suspected || is_refuted {
            self.probes.remove(&target);
            core.stats.suspicions_refuted += u64::from(is_suspected);
            if through.is_some() {
                self.health.missed_ack();
            }
        }
        alive.map(Verdict::Alive)
    }

    // ---- a node that was stopped ---------------------------------------------------------------------------------

    /// This process was stopped, so its probes were judged by a clock that did not run.
    pub(super) fn restart(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        self.indirect.clear();
        self.forget_heartbeats();
        self.paths.restart(members);
        let running = self.probes.iter().filter(|(_, probe)| !probe.is_deferred);
        for target in running.map(|(target, _)| *target).collect::<Vec<_>>() {
            self.defer(core, members, now, target);
        }
    }

    /// Postpones a probe until this node is reliable again, then starts it over. An unreliable node suspects no member,
    /// so its probes would only add to the load that makes it late. A random time, doubled with each deferral, keeps
    /// probes from starting over together.
    fn defer(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) {
        let Some(probe) = self.probes.get_mut(&target) else { return };
        if probe.stage == Stage::Unresponsive {
            probe.stage = Stage::Probing;
        }
        probe.tick = 0;
        probe.icmp_refused = false;
        probe.tcp = if probe.tcp == Tcp::Pending { Tcp::Pending } else { Tcp::NotTried };
        probe.probers.clear();
        probe.detours = Detours::default();
        probe.request_nonce = 0;
        probe.is_deferred = true;
        let spread = timeouts::deferral(&core.config, probe.deferrals);
        probe.deferrals += 1;
        let at = self.health.reliable_from().max(now.mono) + core.random_up_to(spread);
        // The target may answer meanwhile.
        self.ping(core, members, target);
        core.timers.set(at, Alarm::Probe(target));
    }

    // ---- ICMP ----------------------------------------------------------------------------------------------------

    /// Whether ICMP refusals in a member's name are ignored, because one was false a moment ago.
    pub(super) fn ignores_refusals(&self, now: Now, id: NodeId) -> bool {
        self.history.ignores_refusals(id, now.mono)
    }

    /// An ICMP message says that `to` is closed. Returns whether this node probes that address for another member.
    pub(super) fn handle_refusal(&mut self, core: &mut Context, now: Now, to: SocketAddr) -> bool {
        let is_indirect = self.indirect.values().any(|probe| probe.target.addr == to);
        self.hurry_indirect(core, now, to);
        is_indirect
    }
}

/// Whether an ack belongs to a ping that was sent after `nonce_from` was current.
fn is_answer(core: &Context, nonce: u32, nonce_from: u32) -> bool {
    nonce.wrapping_sub(nonce_from) <= core.last_nonce().wrapping_sub(nonce_from)
}

const fn tcp_result<T>(outcome: &Result<T, RpcError>) -> Tcp {
    match outcome {
        // The target has answered. If the suspicion still stands, the next round tries again.
        Ok(_) => Tcp::NotTried,
        // Another process is at that address, so the target is not.
        Err(RpcError::Refused | RpcError::WrongPeer | RpcError::Untrusted) => Tcp::Refused,
        Err(RpcError::Unresponsive | RpcError::Broken) => Tcp::Unresponsive,
        Err(RpcError::Unreachable) => Tcp::Timeout,
        Err(RpcError::NotSent) => Tcp::NotSent,
    }
}
