//! The state of one probe: all that this node does about a member, from an overdue answer until the member answers or is down.

use std::time::Duration;

use super::decision::{Machine, Phase, Standing, Tcp};
use super::signs::Unseen;
use super::timeouts::Pace;
use crate::node::context::Context;
use crate::node::members::member::{Identity, SwimState};
use crate::node::time::{Instant, Now};
use crate::record::NodeId;
use crate::wire::evidence::FailureReport;
use crate::wire::packet::ProbeResult;
use crate::wire::rpc::Liveness;

/// See the module.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) target: Identity,
    pub(super) standing: Standing,
    pub(super) phase: Phase<Round>,
    pub(super) machine: Machine,
    /// Its request lasts for the whole probe, as its answers take longer than a round.
    pub(super) far_probers: Request,
    /// The number of foca's ping that timed out.
    pub(super) foca_ping: Option<u8>,
    /// Acks of earlier pings do not count.
    pub(super) first_nonce: u32,
    pub(super) started: Instant,
    /// When the target has answered last, or else when the probe began.
    pub(super) silent_since: Instant,
    pub(super) unseen: Unseen,
    /// Alarms in this phase.
    pub(super) steps: u32,
    /// Rounds in which enough probers failed.
    pub(super) failed_rounds: u32,
    /// Rounds in a row without enough answers.
    pub(super) rounds_without_quorum: u32,
    pub(super) deferrals: u32,
}

/// One attempt of this node and of some probers to reach the target.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) request: Request,
    pub(super) began: Instant,
    /// Additional time for the answers of the target and of the nearest probers, if they are far.
    pub(super) trips: Duration,
}

/// A request for indirect probes, and the members that have got it.
#[derive(Debug, Default)]
pub(super) struct Request {
    /// Names the request; 0: none was sent.
    pub(super) nonce: u32,
    /// The target signs it for this node when it answers a prober.
    pub(super) challenge: u64,
    pub(super) probers: Vec<Prober>,
}

/// A member that probes the target for this node.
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
}

impl Request {
    pub(super) fn has(&self, id: NodeId) -> bool {
        self.probers.iter().any(|prober| prober.id == id)
    }
}

impl Probe {
    pub(super) fn new(core: &Context, now: Now, target: Identity, standing: Standing) -> Self {
        Self {
            target,
            standing,
            phase: Phase::Pinging,
            machine: Machine::default(),
            far_probers: Request::default(),
            foca_ping: None,
            first_nonce: core.last_nonce().wrapping_add(1),
            started: now.mono,
            silent_since: now.mono,
            unseen: Unseen::new(now),
            steps: 0,
            failed_rounds: 0,
            rounds_without_quorum: 0,
            deferrals: 0,
        }
    }

    pub(super) fn enter(&mut self, phase: Phase<Round>) {
        (self.phase, self.steps) = (phase, 0);
    }

    pub(super) const fn round(&self) -> Option<&Round> {
        if let Phase::Round(round) = &self.phase { Some(round) } else { None }
    }

    /// The probers of the present round.
    pub(super) fn probers(&self) -> &[Prober] {
        self.round().map_or(&[], |round| &round.request.probers)
    }

    pub(super) fn is_in_round(&self, id: NodeId) -> bool {
        self.round().is_some_and(|round| round.request.has(id))
    }

    pub(super) fn has_asked(&self, nonce: u32) -> bool {
        nonce == self.far_probers.nonce || self.round().is_some_and(|round| round.request.nonce == nonce)
    }

    /// The prober that got the request with this nonce, and the challenge in the request.
    pub(super) fn prober_mut(&mut self, nonce: u32, id: NodeId) -> Option<(&mut Prober, u64)> {
        let request = match &mut self.phase {
            Phase::Round(round) if round.request.nonce == nonce => &mut round.request,
            _ => &mut self.far_probers,
        };
        Some((request.probers.iter_mut().find(|prober| prober.id == id)?, request.challenge))
    }

    /// Probers of the round with such a result.
    pub(super) fn count(&self, is_counted: impl Fn(&ProbeResult) -> bool) -> usize {
        self.probers().iter().filter(|prober| prober.result.as_ref().is_some_and(&is_counted)).count()
    }

    /// Probers whose result counts against the target.
    pub(super) fn failed(&self) -> usize {
        match (self.standing, self.machine.tcp) {
            (Standing::Restarting, Tcp::Timeout) => self.count(|result| *result == ProbeResult::Timeout),
            (Standing::Restarting, _) => 0,
            _ => self.count(|result| !matches!(result, ProbeResult::Ack { .. } | ProbeResult::Inconclusive)),
        }
    }

    /// Whether the probe still has an object: the target is not down, has no new generation, and has not refuted the suspicion.
    pub(super) fn is_about(&self, known: SwimState) -> bool {
        known.identity == self.target
            && match self.standing {
                Standing::Ready | Standing::Restarting => known.is_active(),
                // The target can refute a later suspicion for as long as this suspicion.
                Standing::Suspect(incarnation) => {
                    known.liveness == Liveness::Suspect && known.incarnation == incarnation
                }
            }
    }

    pub(super) fn pace(&self) -> Pace {
        Pace {
            is_suspect: self.standing.is_suspect(),
            failed_rounds: self.failed_rounds,
            rounds_without_quorum: self.rounds_without_quorum,
            trips: self.round().map_or(Duration::ZERO, |round| round.trips),
        }
    }
}
