//! Failure detector: heartbeats, and what happens when one of them or an ack is missing. `docs/failure-detection.md` has the same for users.
//!
//! | word | meaning |
//! |---|---|
//! | probe | all that this node does about a member, the *target*, from an overdue answer until the target answers or is down |
//! | prober | a member that probes the target for this node |
//! | round | one attempt of this node and of some probers to reach the target |
//!
//! * The target answers this node or a prober: the probe ends, and no other member hears of it. Through a prober it has to
//!   sign this node's challenge, or the refutation of the suspicion. So no prober can hide a failure.
//! * Two probers fail in the same round: the target is `Suspect` for all members. Members that exchange heartbeats with the suspect
//!   ping it, and send its signed refutation back. So a member is not lost while one other member reaches it.
//! * The suspect stays silent, and two probers fail again: it is `Down`. Two signed reports, this node's and a prober's, prove that to all.
//!
//! * No round can decide, and the target gives no sign for 10 s: it is `Suspect` all the same. That is no proof for `Down`.
//!
//! So a node needs answers of other members to declare a member down. A node that is deaf, cut off, overloaded or paused does no
//! harm. Profiles differ in numbers only.
//!
//! # Who decides
//! `decision::decide` chooses each step of a probe, and has the reasons. These functions decide beside it:
//!
//! | function | decides |
//! |---|---|
//! | [`Detector::start`], `make_room`, [`Detector::watch_machine`] | whether a probe begins, and whether it watches only the machine |
//! | `answered`, [`Detector::handle_result`], [`Detector::handle_connection`] | whether an answer counts, and ends the probe |
//! | [`Detector::check_isolation`] | whether this node is isolated, which ends all probes |
//! | [`Detector::quorum`], `Probe::failed` | how many reports a round needs, and which reports count |
//! | [`Detector::awaits_far_prober`] | whether a verdict waits for another region |
//! | `Probe::follow_signs`, [`Detector::take_step`] | what is a sign of the target, and which suspicions are unconfirmed |
//! | `follow_standing` | whether the target is ready, restarting or suspect |
//! | [`Detector::handle_request`], `report_failure` | what this node reports as a prober |
//!
//! # A failed machine, step by step
//! Times count from the due heartbeat, with the default profile. The target has failed up to 210 ms earlier. An overdue ack of
//! a heartbeat or of foca's ping leads to the same steps. (foca is told that the ack arrived.)
//!
//! | ms | step | function |
//! |---|---|---|
//! | 0 | The target's next heartbeat is due. It may be 20 to 150 ms late, depending on the usual round trip. | [`Detector::expect_heartbeat`] |
//! | 20 | The heartbeat is overdue. This node pings the target. | [`Detector::start`] |
//! | 37 | A round begins: this node asks probers, and connects. A ping follows every 17 ms. | [`Detector::handle_timer`] |
//! | 112 | Three quarters of the round are over, and two probers have failed. The target is `Suspect`, and up to 32 members are told at once. | [`Detector::handle_result`], `Members::apply_verdict` |
//! | 113 | A second round begins. Members that exchange heartbeats with the target ping it. | [`Detector::probe_suspect`], [`Detector::tell_suspect`] |
//! | 3,310 | The last round begins. | |
//! | 3,520 | Two probers have failed again: the target is `Down`. With `lan`, the second round decides, at 232 ms. | `Members::declare_down` |
//!
//! Inputs: time-outs, acks, results of probers, RPC results, ICMP refusals, alarms. Outputs: datagrams, RPCs, and
//! a [`Verdict`] that membership applies to the member list.
//!
//! After Lifeguard (Dadgar, Phillips, Currey: *Lifeguard: Local Health Awareness for More Accurate Failure Detection*,
//! 2018), which shortens suspicions when independent members confirm them, and makes a node distrust itself.
//!
//! | module | part |
//! |---|---|
//! | `heartbeat` | sends and expects heartbeats |
//! | `probe` | the state of a probe |
//! | `decision` | the next step of a probe (pure) |
//! | `signs` | the time without a sign of the target, and suspicions that no prober has confirmed |
//! | `timeouts` | how long rounds last, and how often a target is pinged (pure) |
//! | `probing`, `answers` | start a probe and carry out its steps; take what it hears |
//! | `probers`, `far_probers` | choose the probers of a round, and probers in other regions |
//! | `indirect_probe` | this node as a prober |
//! | `history` | recent false alarms about each member |
//! | `local_health`, `full_link` | whether this node works well enough to judge, and what it sends while its link is full |
//! | `direct_paths` | far members that are ready, but that this node does not reach itself |
//! | `near_paths` | the same for near members |
//! | `restarts` | watches the machine of a member that has announced a restart |

mod answers;
mod decision;
mod direct_paths;
mod far_probers;
mod full_link;
mod heartbeat;
mod history;
pub(in crate::node) mod indirect_probe;
pub(in crate::node) mod local_health;
mod near_paths;
mod probe;
mod probers;
mod probing;
mod restarts;
mod signs;
mod timeouts;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::decision::{Standing, Tcp};
use self::direct_paths::DirectPaths;
use self::heartbeat::Heartbeats;
use self::history::History;
use self::indirect_probe::IndirectProbe;
use self::local_health::LocalHealth;
use self::near_paths::NearPaths;
use self::probe::Probe;
use super::context::{Context, RpcPurpose};
use super::counters::PacketKind;
use super::events::{Degraded, Event, RpcError};
use super::members::member::{Identity, Member, SwimState};
use super::members::member_list::MemberList;
use super::mutants::Mutant;
use super::time::{Instant, Now, micros};
use super::timer_table::Alarm;
use crate::record::NodeId;
use crate::wire::evidence::{FailureReport, Signature};
use crate::wire::packet::{ProbeMessage, Suspicion};
use crate::wire::rpc::{Liveness, Request};

/// Probes under way at once, at most. More would not end sooner.
const PROBES_MAX: usize = 64;
/// A node with more probes under way, own and indirect ones together, sends a third of the pings and repeated requests of their rounds. If all queues fill at once, each
/// node misses each member, and its pings would keep the queues full.
const MANY_PROBES: usize = 12;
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
    /// Mark the target as suspect, then call [`Detector::probe_suspect`].
    Suspect(Identity),
    /// Declare the target down. With the report of a prober, other members believe it.
    Down(Identity, Option<FailureReport>),
    /// The target has told its state.
    Alive(SwimState),
    /// The target runs in a generation that this node does not know. The named member has it.
    UnknownGeneration(Identity),
}

/// Failure detector machine.
#[derive(Debug, Default)]
pub(super) struct Detector {
    probes: BTreeMap<NodeId, Probe>,
    /// Probes for other members, by target and requester.
    indirect: BTreeMap<(NodeId, NodeId), IndirectProbe>,
    /// Members that were suspected without the reports of probers, until they are alive again or removed.
    unconfirmed: BTreeSet<NodeId>,
    heartbeats: Heartbeats,
    paths: DirectPaths,
    near_paths: NearPaths,
    history: History,
    health: LocalHealth,
    /// When members got their last ack, while this node [spares its link](Detector::spares_link).
    acked: BTreeMap<NodeId, Instant>,
    /// The reasons that listeners know.
    reported: Vec<Degraded>,
}

/// Whether no datagram of the member has ever arrived. It may not know this node yet, and then it cannot open its pings.
fn is_unheard(members: &MemberList, id: NodeId) -> bool {
    members.get(id).is_some_and(|member| member.heard == Instant::ZERO)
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

    /// Whether the ping with this number in its round is sent.
    fn takes_ping(&self, number: u64) -> bool {
        number.is_multiple_of(3) || self.probes.len() + self.indirect.len() <= MANY_PROBES
    }

    /// The target that probers were asked about with this nonce.
    pub(super) fn target_of(&self, request_nonce: u32) -> Option<NodeId> {
        self.probes.values().find(|probe| probe.has_asked(request_nonce)).map(|probe| probe.target.id)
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
        self.unconfirmed.remove(&id);
    }

    /// A member that was suspect or down is alive. `old`: how it was listed. `is_starting`: its process has begun a moment ago, and is the
    /// same as before.
    pub(super) fn false_suspicion(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        old: &Member,
        is_starting: bool,
    ) {
        let id = old.swim.identity.id;
        self.unconfirmed.remove(&id);
        let is_late = old.swim.liveness == Liveness::Down
            || now.since(old.since_ms) > timeouts::refutation(&core.config, members.trip(id));
        if is_late && is_starting {
            self.history.slow_start(id, now.mono);
        }
        self.history.false_suspicion(id, now.mono, is_late);
        // A refutation is an answer, also for a probe that began before the suspicion of another member.
        if let Some(probe) = self.probes.get_mut(&id) {
            probe.silent_since = now.mono;
        }
        if heartbeat::is_partner(core, members, now, id) || self.heartbeats.contains(id) {
            self.test_answers(core, members, now, id);
        }
    }

    /// A member has acked a ping after `excess` more than its trip.
    pub(super) fn note_round_trip(&mut self, core: &Context, id: NodeId, excess: Duration) {
        if excess <= self.health.probe_timeout(&core.config) {
            self.history.answered_in_time(id);
        }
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

    /// The same for the answer to a datagram with this nonce. An overloaded member may answer what this node has sent a minute ago.
    pub(super) fn nonce_answered(&mut self, core: &mut Context, members: &MemberList, now: Now, nonce: u32) {
        if self.health.first_recent_nonce().is_none_or(|first| is_answer(core, nonce, first)) {
            self.reached(core, members, now);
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
        self.health.note_nonce(now, core.last_nonce());
        let silent = now.mono - self.health.last_heard();
        let is_missed = |probe: &&Probe| {
            probe.standing != Standing::Restarting && !self.is_confirmed_suspect(members, probe.target.id)
        };
        if !core.config.has(Mutant::NeverIsolated)
            && !self.health.is_isolated()
            && members.active_count() > 1
            && self.probes.values().filter(is_missed).count() > 1
            && (silent > core.config.isolated_after || self.health.is_unanswered(now))
            && !self.probes.values().any(|probe| probe.machine.proves_network())
        {
            self.health.isolate(now);
            core.stats.isolations += 1;
            core.timers.set(now.mono, Alarm::Rejoin);
            self.report_health(core, members, now);
        }
    }

    /// Ends an isolation when no member is left that could answer, as after the removal of all others.
    pub(super) fn end_lone_isolation(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        if self.health.is_isolated() && members.active_count() == 0 {
            self.reached(core, members, now);
        }
    }

    // ---- messages ------------------------------------------------------------------------------------------------

    /// Another member suspects one that this node has heard within the last cycle of heartbeats. This node tells it at once: gossip
    /// may be too slow, and the members that suspect it may not reach it. If it answers, this node spreads the refutation.
    pub(super) fn tell_suspect(&mut self, core: &mut Context, members: &MemberList, now: Now, suspect: Identity) {
        // A probe under way tells it, too.
        if !core.phase.is_member() || self.is_probing(suspect.id) {
            return;
        }
        if members.get(suspect.id).is_some_and(|member| member.tcp_only) {
            // Only the connection of a probe reaches it.
            self.start(core, members, now, suspect.id, Trigger::Doubt);
        } else if heartbeat::is_partner(core, members, now, suspect.id) {
            ping(core, members, suspect);
        }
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
        let own = self.probes.values().filter(|probe| probe.machine.tcp == Tcp::Pending).count();
        let indirect = self.indirect.values().filter(|probe| probe.tcp == Tcp::Pending).count();
        own + indirect < CONNECTIONS_MAX
            && core.rpc(to.addr, Some(to.id), purpose, &Request::Alive { suspicion, challenge }, timeout)
    }

    // ---- ICMP ----------------------------------------------------------------------------------------------------

    /// Whether ICMP refusals in a member's name are ignored, because one was false a moment ago.
    pub(super) fn ignores_refusals(&self, now: Now, id: NodeId) -> bool {
        self.history.ignores_refusals(id, now.mono)
    }
}

/// Whether an ack belongs to a ping that was sent with the nonce `first`, or later.
fn is_answer(core: &Context, nonce: u32, first: u32) -> bool {
    nonce.wrapping_sub(first) <= core.last_nonce().wrapping_sub(first)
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
