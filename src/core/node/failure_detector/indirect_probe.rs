//! Indirect probes (SWIM `ping-req`): this node probes a target for another member, and reports the result.
//!
//! At most [`INDIRECT_MAX`] are under way at once, [`INDIRECT_OF_ONE_MAX`] of them for one requester. Requests beyond
//! that get no answer, and the requester asks other members.

use std::net::SocketAddr;
use std::time::Duration;

use super::decision::{Phase, Tcp};
use super::probe::Probe;
use super::timeouts::{PINGS_PER_ROUND, STRETCH_MAX};
use super::{Answer, Detector, send, tcp_result};
use crate::node::context::{Context, RpcPurpose};
use crate::node::events::RpcError;
use crate::node::members::member::{Identity, SwimState};
use crate::node::members::member_list::MemberList;
use crate::node::mutants::Mutant;
use crate::node::time::{Instant, Now};
use crate::node::timer_table::Alarm;
use crate::record::NodeId;
use crate::wire::evidence::{Evidence, Incarnation, Signature};
use crate::wire::packet::{ProbeMessage, ProbeResult, Suspicion};

/// Indirect probes under way at once, at most.
const INDIRECT_MAX: usize = 256;
/// Of those for one requester, at most.
const INDIRECT_OF_ONE_MAX: usize = 32;

/// A probe for another member.
#[derive(Debug)]
pub(super) struct IndirectProbe {
    requester: Identity,
    request_nonce: u32,
    pub(super) target: Identity,
    /// What the requester's cluster holds against the target.
    suspicion: Option<Suspicion>,
    /// The requester's challenge to the target.
    challenge: u64,
    /// The pings of this probe.
    pings: Vec<u32>,
    until: Instant,
    /// Time between two pings.
    pause: Duration,
    tick: u64,
    pub(super) tcp: Tcp,
    /// Its time is over, and it has no timer: it goes on with the result of its connection.
    awaits_connection: bool,
    icmp_refused: bool,
    /// The target is in its maintenance window. The requester may not know that, so only a silent machine is reported.
    is_restarting: bool,
}

/// What another member asks for.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct IndirectRequest {
    pub(in crate::node) nonce: u32,
    pub(in crate::node) target: NodeId,
    pub(in crate::node) generation: u64,
    pub(in crate::node) suspicion: Option<Suspicion>,
    pub(in crate::node) window: Duration,
    pub(in crate::node) challenge: u64,
}

/// What a prober reports.
#[derive(Debug, Clone, Copy)]
pub(in crate::node) struct IndirectResult {
    pub(in crate::node) nonce: u32,
    pub(in crate::node) result: ProbeResult,
    /// Of the target if it has answered, else of the prober.
    pub(in crate::node) signature: Option<Signature>,
}

/// The target's refutation of the suspicion, if this node has it already. It may be slower on its way to the requester than
/// the end of the round.
fn refutation(members: &MemberList, known: &SwimState, suspicion: Option<Suspicion>) -> Option<Signature> {
    let suspicion = suspicion.filter(|suspicion| suspicion.generation == known.identity.generation)?;
    match members.evidence(known) {
        Some(Evidence::Refutation(signature)) if known.incarnation > suspicion.incarnation => Some(signature),
        _ => None,
    }
}

/// Passes on what the target has signed.
fn answer_ack(core: &mut Context, requester: Identity, nonce: u32, answer: Answer) {
    let Answer { generation, incarnation, signature } = answer;
    let result = ProbeResult::Ack { generation, incarnation };
    send(core, requester, &ProbeMessage::IndirectResult { nonce, result, signature });
}

/// Reports that the target was not reached. The report is signed if the target is suspect, so that it can prove a failure.
fn answer_failure(
    core: &mut Context,
    requester: Identity,
    nonce: u32,
    result: ProbeResult,
    node: NodeId,
    suspicion: Option<Suspicion>,
) {
    let suspicion = suspicion.filter(|_| result != ProbeResult::Inconclusive);
    let signature = suspicion.map(|Suspicion { generation, incarnation: number }| {
        core.signer.report_failure(Incarnation { node, generation, number }).signature
    });
    send(core, requester, &ProbeMessage::IndirectResult { nonce, result, signature });
}

/// Answers a request for a node that this one has listed as down, and forgotten.
pub(in crate::node) fn answer_gone(core: &mut Context, requester: Identity, request: IndirectRequest) {
    let IndirectRequest { nonce, target, suspicion, .. } = request;
    answer_failure(core, requester, nonce, ProbeResult::Timeout, target, suspicion);
}

impl Detector {
    /// Serves a request: answers at once with what this node knows, or starts a probe.
    pub(in crate::node) fn handle_request(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        requester: Identity,
        request: IndirectRequest,
    ) {
        let IndirectRequest { nonce, target, generation, suspicion, .. } = request;
        // Only members are probed, at the addresses that they have announced, so no request can direct traffic to
        // others.
        let Some(known) = members.swim(target) else { return };
        // This node knows nothing about a later generation than its own information.
        if known.identity.generation < generation {
            return;
        }
        if core.config.has(Mutant::NoSuspicion) {
            return;
        }
        if core.config.has(Mutant::FalsePause) {
            return answer_failure(core, requester, nonce, ProbeResult::Unresponsive, target, suspicion);
        }
        let refutation = refutation(members, &known, suspicion);
        if refutation.is_some() {
            let answer = Answer { generation, incarnation: known.incarnation, signature: refutation };
            return answer_ack(core, requester, nonce, answer);
        }
        // After its own time-out, a node waits only on the word of others. Two such nodes would keep each other waiting.
        let finds_hung =
            |probe: &Probe| matches!(probe.phase, Phase::Unresponsive) && probe.machine.last_tcp != Tcp::Timeout;
        let result = if !known.is_active() {
            ProbeResult::Timeout
        } else if self.probes.get(&target).is_some_and(finds_hung) {
            ProbeResult::Unresponsive
        } else {
            return self.start_indirect(core, members, now, requester, request, known.identity);
        };
        answer_failure(core, requester, nonce, result, target, suspicion);
    }

    /// Starts an indirect probe, or continues the one of an earlier round.
    fn start_indirect(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        requester: Identity,
        IndirectRequest { nonce, target, suspicion, window, challenge, .. }: IndirectRequest,
        identity: Identity,
    ) {
        let key = (target, requester.id);
        let window_max = core.config.suspect_timeout.saturating_mul(STRETCH_MAX);
        let (trip, is_far) = (members.trip(target), !members.trip(requester.id).is_zero());
        // The way from this node may be longer than a far requester assumes.
        let needed = if is_far { trip + core.config.probe_rtt_min } else { Duration::ZERO };
        let window = window.max(needed).clamp(Duration::from_millis(1), window_max);
        if let Some(probe) = self.indirect.get_mut(&key) {
            if probe.request_nonce != nonce {
                probe.request_nonce = nonce;
                probe.suspicion = suspicion;
                probe.until = now.mono + window;
                probe.challenge = challenge;
                probe.pings.clear();
            }
            return;
        }
        let of_requester = self.indirect.keys().filter(|(_, by)| *by == requester.id).count();
        if self.indirect.len() >= INDIRECT_MAX || of_requester >= INDIRECT_OF_ONE_MAX {
            return;
        }
        core.stats.indirect_probes += 1;
        let shares_path =
            !is_far && members.is_remote(target) && members.measured_rtt(target).is_some() && !members.has_slowed();
        if shares_path && members.maintenance_until(target) <= now.mono {
            self.paths.check_all(core, members, now, target);
        }
        let probe = IndirectProbe {
            requester,
            request_nonce: nonce,
            target: identity,
            suspicion,
            challenge,
            pings: Vec::new(),
            until: now.mono + window,
            pause: window / PINGS_PER_ROUND,
            tick: 0,
            tcp: Tcp::NotTried,
            awaits_connection: false,
            icmp_refused: false,
            is_restarting: members.maintenance_until(target) > now.mono,
        };
        self.indirect.insert(key, probe);
        self.handle_indirect_timer(core, members, now, key);
    }

    /// The next step of an indirect probe.
    pub(in crate::node) fn handle_indirect_timer(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        key: (NodeId, NodeId),
    ) {
        let takes_ping = self.indirect.get(&key).is_some_and(|probe| self.takes_ping(probe.tick));
        let Some(probe) = self.indirect.get_mut(&key) else { return };
        let refuted =
            members.swim(key.0).and_then(|known| Some((known, refutation(members, &known, probe.suspicion)?)));
        if let Some((SwimState { identity, incarnation, .. }, signature)) = refuted {
            let answer = Answer { generation: identity.generation, incarnation, signature: Some(signature) };
            return self.finish_with_ack(core, key, answer);
        }

        // Only TCP tells a stalled target from a failed one. So it gets its whole time, however late this node is.
        let connects = probe.tick == 1 && probe.tcp == Tcp::NotTried;
        if connects {
            probe.until = probe.until.max(now.mono + probe.pause * (PINGS_PER_ROUND - 1));
        }
        if now.mono >= probe.until {
            return self.report_failure(core, key);
        }

        let IndirectProbe { target, suspicion, challenge, until, pause, tick, .. } = *probe;
        probe.tick += 1;
        // Later pings of a far target would be answered too late.
        if tick == 0 || takes_ping && now.mono + members.trip(target.id) < until {
            let nonce = core.next_nonce();
            probe.pings.push(nonce);
            send(core, target, &ProbeMessage::Ping { nonce, suspicion, challenge: Some(challenge) });
        }
        if connects {
            self.connect_for(core, now, key, target, until);
        }
        let next = (now.mono + pause.max(Duration::from_millis(1))).min(until);
        core.timers.set(next, Alarm::IndirectProbe(key.0, key.1));
    }

    fn connect_for(&mut self, core: &mut Context, now: Now, key: (NodeId, NodeId), target: Identity, until: Instant) {
        // The result has to be here before the window ends.
        let left = until - now.mono;
        let timeout = left - left / 5;
        let Some(IndirectProbe { suspicion, challenge, .. }) = self.indirect.get(&key) else { return };
        let (suspicion, challenge) = (*suspicion, Some(*challenge));
        let purpose = RpcPurpose::IndirectProbe(key.0, key.1);
        let is_sent = self.call(core, target, purpose, suspicion, challenge, timeout);
        if let Some(probe) = self.indirect.get_mut(&key).filter(|_| is_sent) {
            probe.tcp = Tcp::Pending;
        }
    }

    /// The time is over. A connection under way has timed out, too, and its result is on its way: the report waits for it.
    fn report_failure(&mut self, core: &mut Context, key: (NodeId, NodeId)) {
        let Some(probe) = self.indirect.get_mut(&key) else { return };
        let result = match probe.tcp {
            Tcp::Pending => {
                probe.awaits_connection = true;
                return;
            }
            Tcp::Unresponsive => ProbeResult::Unresponsive,
            Tcp::Refused => ProbeResult::Refused,
            Tcp::NotSent => ProbeResult::Inconclusive,
            Tcp::NotTried | Tcp::Timeout => ProbeResult::Timeout,
        };
        self.finish_indirect(core, key, result);
    }

    fn finish_indirect(&mut self, core: &mut Context, key: (NodeId, NodeId), result: ProbeResult) {
        let is_reported =
            |probe: &IndirectProbe| !probe.is_restarting || probe.tcp == Tcp::Timeout && !probe.icmp_refused;
        if let Some(probe) = self.indirect.remove(&key).filter(is_reported) {
            answer_failure(core, probe.requester, probe.request_nonce, result, key.0, probe.suspicion);
        }
    }

    /// Passes on the answer of the target, with its signature.
    fn finish_with_ack(&mut self, core: &mut Context, key: (NodeId, NodeId), answer: Answer) {
        if let Some(probe) = self.indirect.remove(&key) {
            answer_ack(core, probe.requester, probe.request_nonce, answer);
        }
    }

    /// A target has acked a UDP probe: reports that to the member for which this node has made it.
    pub(in crate::node) fn answer_requester(&mut self, core: &mut Context, target: NodeId, nonce: u32, answer: Answer) {
        let mut probes = self.indirect.iter().filter(|((about, _), _)| *about == target);
        let key = probes.find(|(_, probe)| probe.pings.contains(&nonce)).map(|(key, _)| *key);
        if let Some(key) = key.filter(|_| answer.signature.is_some()) {
            self.finish_with_ack(core, key, answer);
        }
    }

    /// Result of a TCP probe for another member.
    pub(in crate::node) fn handle_indirect_connection(
        &mut self,
        core: &mut Context,
        now: Now,
        key: (NodeId, NodeId),
        outcome: Result<Option<Answer>, RpcError>,
    ) {
        let Some(probe) = self.indirect.get_mut(&key) else { return };
        probe.tcp = tcp_result(&outcome);
        if let Ok(Some(answer @ Answer { signature: Some(_), .. })) = outcome {
            self.finish_with_ack(core, key, answer);
        } else if probe.tcp == Tcp::Refused && probe.icmp_refused {
            self.finish_indirect(core, key, ProbeResult::Refused);
        } else if probe.awaits_connection {
            core.timers.set(now.mono, Alarm::IndirectProbe(key.0, key.1));
        }
    }

    /// An ICMP message says that `to` is closed. Returns whether this node probes that address for another member.
    pub(in crate::node) fn handle_refusal(&mut self, to: SocketAddr) -> bool {
        let mut is_indirect = false;
        for probe in self.indirect.values_mut().filter(|probe| probe.target.addr == to) {
            probe.icmp_refused = true;
            is_indirect = true;
        }
        is_indirect
    }
}
