//! Probes: how foca's pings, the failure detector and the member list work together.
//!
//! When the ack of foca's ping is late, foca is told that it arrived, and the failure detector takes over. So foca itself
//! never suspects a member. When the failure detector decides `Down`, foca gets the end of a suspicion time-out, if the
//! suspicion still stands. (foca 2.0 sends `TurnUndead` even to a member that has refuted in time, which forces it to take
//! a new generation.)
//!
//! Inputs: acks and time-outs of foca's pings, messages of other failure detectors, results of TCP probes, ICMP refusals.
//! Output: changes of the member list, as the failure detector decides ([`Verdict`]).

use std::net::SocketAddr;
use std::time::Duration;

use foca::{Header, Message};

use super::Members;
use super::foca_adapter::FocaProbe;
use crate::node::cause::Cause;
use crate::node::context::Context;
use crate::node::events::RpcError;
use crate::node::failure_detector::indirect_probe::{IndirectRequest, IndirectResult, answer_gone};
use crate::node::failure_detector::{self, Answer, Trigger, Verdict};
use crate::node::members::foca_codec::Packet;
use crate::node::members::member::{FocaIdentity, Identity, SwimState};
use crate::node::members::member_list::Change;
use crate::node::mutants::Mutant;
use crate::node::parts::Parts;
use crate::node::time::{Now, micros};
use crate::record::{NodeId, Status};
use crate::wire::evidence::{Evidence, FailureReport, Incarnation};
use crate::wire::packet::{ProbeMessage, ProbeResult, Suspicion};
use crate::wire::rpc::Liveness;

impl Members {
    // ---- foca's probes -------------------------------------------------------------------------------------------

    pub(super) fn foca_probe_acked(&mut self, parts: &mut Parts<'_>, now: Now, number: u8, from: NodeId) {
        let probe = self.foca.take_probe(|probe| (probe.number, probe.target) == (number, from));
        if let Some(FocaProbe { sent, timeout, .. }) = probe {
            parts.detector.reached(parts.core, &self.list, now);
            parts.detector.note_round_trip(parts.core, from, (now.mono - sent).saturating_sub(self.list.trip(from)));
            parts.core.timers.cancel(timeout);
            self.note_round_trip(parts, from, now.mono - sent);
        }
        self.list.answered_over_udp(from);
        parts.detector.acked_late(parts.core, &self.list, now, from, number);
    }

    /// A member has acked a probe in time.
    fn note_round_trip(&mut self, parts: &mut Parts<'_>, from: NodeId, rtt: Duration) {
        parts.core.stats.probes_answered += 1;
        parts.core.stats.probe_rtt_us_sum += micros(rtt);
        self.list.set_rtt(from, rtt);
        // What is left of a far member's round trip says how busy this node is.
        parts.detector.health_mut().acked(rtt.saturating_sub(self.list.trip(from)));
    }

    /// The ack of foca's probe is late: the failure detector takes over.
    pub(in crate::node) fn probe_timed_out(&mut self, parts: &mut Parts<'_>, now: Now, number: u8, target: NodeId) {
        if self.foca.take_probe(|probe| (probe.number, probe.target) == (number, target)).is_some() {
            self.fake_ack(parts, now, number, target);
            parts.detector.start(parts.core, &self.list, now, target, Trigger::LateAck(number));
        }
    }

    /// Ends foca's probe, if its target is an expected one. Returns whether there was one.
    fn end_foca_probe(&mut self, parts: &mut Parts<'_>, now: Now, is_expected: impl FnOnce(NodeId) -> bool) -> bool {
        let probe = self.foca.take_probe(|probe| is_expected(probe.target));
        if let Some(FocaProbe { number, target, .. }) = probe {
            self.fake_ack(parts, now, number, target);
        }
        probe.is_some()
    }

    /// Tells foca that its probe was acked, so it does not suspect the target.
    fn fake_ack(&mut self, parts: &mut Parts<'_>, now: Now, number: u8, target: NodeId) {
        let Some(known) = self.list.swim(target).filter(SwimState::is_active) else { return };
        let header = Header {
            src: known.identity,
            src_incarnation: known.incarnation,
            dst: parts.core.me,
            message: Message::Ack(number),
        };
        if let Ok(packet) = Packet::local_header(&header) {
            self.drive_foca(parts, now, |foca, out| foca.handle_data(&packet, out));
        }
    }

    /// This process was stopped, so its probes were judged by a clock that did not run.
    pub(in crate::node) fn restart_probes(&mut self, parts: &mut Parts<'_>, now: Now) {
        self.end_foca_probe(parts, now, |_| true);
        parts.detector.restart(parts.core, &self.list, now);
    }

    /// Passes a timer to foca. `ChangeSuspectToDown` comes from [`Members::declare_down`]; if foca agrees, the member list
    /// follows.
    pub(in crate::node) fn handle_foca_timer(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        timer: foca::Timer<FocaIdentity>,
    ) {
        let mut suspect = None;
        match &timer {
            foca::Timer::ChangeSuspectToDown { member_id, incarnation, .. } => {
                let identity = member_id.identity();
                let known = self.list.swim(identity.id);
                let expected = SwimState { identity, incarnation: *incarnation, liveness: Liveness::Suspect };
                if known != Some(expected) {
                    parts.core.stats.undead_suppressed += u64::from(known.is_some_and(|known| known.is_active()));
                    return;
                }
                suspect = Some(expected);
            }
            foca::Timer::ProbeRandomMember(_) => {
                // A probe may be left from before a change of identity.
                self.end_foca_probe(parts, now, |_| true);
                parts.detector.check_isolation(parts.core, &self.list, now);
                parts.detector.report_health(parts.core, &self.list, now);
            }
            // foca would start indirect probes of its own now.
            foca::Timer::SendIndirectProbe { .. } => {
                if let Some(FocaProbe { number, target, .. }) = self.foca.probe() {
                    self.probe_timed_out(parts, now, number, target);
                }
            }
            foca::Timer::PeriodicGossip(_) => {
                self.foca.gossips(now);
                if parts.core.config.has(Mutant::NeedlessGossip) {
                    self.drive_foca(parts, now, |foca, out| foca.gossip(out));
                }
            }
            _ => {}
        }
        let downs = self.drive_foca(parts, now, |foca, out| foca.handle_timer(timer, out));
        if let Some(suspect) = suspect.filter(|suspect| downs.contains(&suspect.identity)) {
            parts.core.stats.suspicions_confirmed += 1;
            let down = SwimState { liveness: Liveness::Down, ..suspect };
            self.apply_to_list(parts, now, down, Cause::ProbeTimeout);
            self.tell_members(parts.core, down);
        }
    }

    // ---- verdicts ------------------------------------------------------------------------------------------------

    /// Applies what the failure detector has found out.
    pub(in crate::node) fn apply_verdict(&mut self, parts: &mut Parts<'_>, now: Now, verdict: Option<Verdict>) {
        match verdict {
            None => {}
            Some(Verdict::Suspect(target)) => {
                let known = self.list.swim(target.id).filter(|known| known.identity == target);
                if let Some(known) = known.filter(|known| known.liveness == Liveness::Alive) {
                    let suspect = SwimState { liveness: Liveness::Suspect, ..known };
                    let report = parts.core.signer.report_failure(suspect.incarnation());
                    let refutation = self.list.refutation(&known);
                    self.list.set_evidence(suspect, Evidence::Suspicion(report, refutation));
                    self.apply(parts, now, suspect, true, Cause::ProbeTimeout);
                    self.tell_members(parts.core, suspect);
                }
                parts.detector.probe_suspect(parts.core, &self.list, now, target.id);
            }
            Some(Verdict::Down(target, report)) => self.declare_down(parts, now, target, report),
            Some(Verdict::Alive(state)) => _ = self.apply(parts, now, state, true, Cause::Contact),
            Some(Verdict::UnknownGeneration(teller)) => self.start_sync(parts, now, teller.addr, Some(teller.id)),
        }
    }

    /// Declares a suspect down, through the time-out that foca expects. If foca has not started a probe yet, the suspicion
    /// stands, and [`Members::check_gossiped_suspicion`] probes the suspect again.
    ///
    /// With the failure report of a prober, other members believe it. Else each of them has to find out for itself.
    fn declare_down(&mut self, parts: &mut Parts<'_>, now: Now, target: Identity, report: Option<FailureReport>) {
        let Some(known) = self.list.swim(target.id) else { return };
        let Some(timer) = self.foca.end_of_suspicion(target, known.incarnation) else { return };
        if let Some(report) = report {
            let reports = [parts.core.signer.report_failure(known.incarnation()), report];
            let evidence = Evidence::Failure(reports, self.list.refutation(&known));
            self.list.set_evidence(SwimState { liveness: Liveness::Down, ..known }, evidence);
        }
        self.handle_foca_timer(parts, now, timer);
    }

    // ---- messages of other failure detectors ---------------------------------------------------------------------

    /// A message of the failure detector of another member.
    pub(in crate::node) fn handle_probe_message(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        sender: NodeId,
        message: ProbeMessage,
    ) {
        match message {
            ProbeMessage::Ping { nonce, suspicion, challenge } => {
                self.handle_ping(parts, now, sender, nonce, suspicion, challenge);
            }
            ProbeMessage::Heartbeat { nonce, next_ms } => {
                self.handle_heartbeat(parts, now, sender, nonce, next_ms, None)
            }
            ProbeMessage::MeasuredHeartbeat { nonce, next_ms, rtt_ms } => {
                self.handle_heartbeat(parts, now, sender, nonce, next_ms, Some(rtt_ms));
            }
            ProbeMessage::Ack { nonce, generation, incarnation, signature } => {
                self.handle_ack(parts, now, sender, nonce, Answer { generation, incarnation, signature });
            }
            ProbeMessage::IndirectRequest { nonce, target, generation, suspicion, window_ms, challenge } => {
                let window = Duration::from_millis(window_ms.into());
                let request = IndirectRequest { nonce, target, generation, suspicion, window, challenge };
                self.handle_indirect_request(parts, now, sender, request);
            }
            ProbeMessage::IndirectResult { nonce, result, signature } => {
                self.handle_indirect_result(parts, now, sender, IndirectResult { nonce, result, signature });
            }
            ProbeMessage::DeclaredDown { generation, incarnation, evidence } => {
                self.handle_declared_down(parts, now, generation, incarnation, &evidence);
            }
        }
    }

    /// Answers a probe. Refutes the suspicion of this node's present generation that comes with it, else signs the challenge.
    /// The signature proves to others that this node is alive.
    pub(in crate::node) fn answer_probe(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        suspicion: Option<Suspicion>,
        challenge: Option<u64>,
    ) -> Answer {
        let me = parts.core.me;
        let suspicion = suspicion.filter(|suspicion| suspicion.generation == me.generation);
        if let Some(Suspicion { incarnation, .. }) = suspicion {
            self.heard_of_self(parts, now, SwimState { identity: me, incarnation, liveness: Liveness::Suspect });
        }
        let challenge = challenge.filter(|_| suspicion.is_none());
        let is_asked = suspicion.is_some() || challenge.is_some();
        let core: &Context = parts.core;
        let signature = is_asked.then(|| core.signer.sign_alive(core.incarnation(), challenge));
        Answer { generation: core.me.generation, incarnation: core.incarnation, signature }
    }

    fn handle_heartbeat(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        sender: NodeId,
        nonce: u32,
        next_ms: u32,
        rtt_ms: Option<u16>,
    ) {
        if self.answer_if_down(parts, now, sender) {
            return;
        }
        if let Some(rtt_ms) = rtt_ms {
            self.list.told_rtt(sender, Duration::from_millis(rtt_ms.into()));
        }
        let next = Duration::from_millis(next_ms.into());
        parts.detector.expect_heartbeat(parts.core, &self.list, now, sender, next);
        self.handle_ping(parts, now, sender, nonce, None, None);
    }

    fn handle_ping(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        sender: NodeId,
        nonce: u32,
        suspicion: Option<Suspicion>,
        challenge: Option<u64>,
    ) {
        let before = parts.core.incarnation();
        let Answer { generation, incarnation, signature } = self.answer_probe(parts, now, suspicion, challenge);
        let has_refuted = parts.core.incarnation() != before;
        if let Some(to) = self.list.identity(sender)
            && parts.detector.takes_ack(parts.core, now, sender, has_refuted)
        {
            let ack = ProbeMessage::Ack { nonce, generation, incarnation, signature };
            failure_detector::send(parts.core, to, &ack);
        }
    }

    fn handle_ack(&mut self, parts: &mut Parts<'_>, now: Now, sender: NodeId, nonce: u32, answer: Answer) {
        parts.detector.nonce_answered(parts.core, &self.list, now, nonce);
        self.list.answered_over_udp(sender);
        parts.detector.path_acked(parts.core, &self.list, now, sender);
        if let Some((rtt, is_in_time)) = parts.detector.heartbeat_acked(parts.core, now, sender, nonce) {
            let is_new = self.list.measured_rtt(sender).is_none();
            parts.detector.note_round_trip(parts.core, sender, rtt.saturating_sub(self.list.patience(sender)));
            parts.detector.health_mut().heartbeat_acked(now, sender, rtt, self.list.patience(sender));
            if is_in_time {
                self.note_round_trip(parts, sender, rtt);
            } else {
                self.list.measured(sender, rtt);
            }
            // A far member has to know that before it expects the next heartbeat.
            if is_new && self.list.trip(sender) > Duration::ZERO {
                parts.detector.announce(parts.core, &self.list, now, sender);
            }
        }
        let accuser = self.list.accuser(sender);
        let refuted = self.note_answer(parts.core, sender, answer);
        let verdict = parts.detector.handle_ack(parts.core, &self.list, now, sender, nonce, answer);
        self.apply_verdict(parts, now, verdict);
        // Without a probe of its own, this node has only told the member of the suspicion.
        if let Some(alive) = refuted {
            self.apply(parts, now, alive, true, Cause::Contact);
            self.tell(parts.core, alive, accuser);
        }
        parts.detector.answer_requester(parts.core, sender, nonce, answer);
    }

    /// Stores the refutation in an answer, if there is one. Returns the state that it proves.
    fn note_answer(&mut self, core: &Context, node: NodeId, answer: Answer) -> Option<SwimState> {
        let Answer { generation, incarnation: number, signature } = answer;
        self.store_refutation(core, Incarnation { node, generation, number }, signature?)
    }

    /// A prober reports its result.
    fn handle_indirect_result(&mut self, parts: &mut Parts<'_>, now: Now, sender: NodeId, report: IndirectResult) {
        parts.detector.nonce_answered(parts.core, &self.list, now, report.nonce);
        if let (Some(target), ProbeResult::Ack { generation, incarnation }) =
            (parts.detector.target_of(report.nonce), report.result)
        {
            self.note_answer(parts.core, target, Answer { generation, incarnation, signature: report.signature });
        }
        let verdict = parts.detector.handle_result(parts.core, &self.list, now, sender, report);
        self.apply_verdict(parts, now, verdict);
    }

    fn handle_indirect_request(&mut self, parts: &mut Parts<'_>, now: Now, sender: NodeId, request: IndirectRequest) {
        let IndirectRequest { target, generation, .. } = request;
        // An unreliable node makes no probes for others.
        if !parts.core.phase.is_member() || !parts.detector.health().is_reliable(now) {
            return;
        }
        let list = &self.list;
        let Some(requester) = list.identity(sender) else { return };
        // The requester has missed metadata of the target: it has announced its absence, or runs in a later generation.
        let has_left = list.get(target).is_some_and(|member| member.status == Status::Left);
        let is_later =
            list.swim(target).is_some_and(|known| known.is_active() && known.identity.generation > generation);
        let is_away = list.maintenance_until(target) > now.mono;
        if has_left || is_later || is_away {
            self.send_metas(parts.core, now, requester, &[target]);
        }
        // The machine of a member that is away is probed, but no failure report is signed before its window ends.
        if has_left || is_later || is_away && request.suspicion.is_some() {
            return;
        }
        if self.forgotten.contains(target, generation) {
            return answer_gone(parts.core, requester, request);
        }
        parts.detector.handle_request(parts.core, list, now, requester, request);
    }

    // ---- direct paths --------------------------------------------------------------------------------------------

    /// The next step of the checks of direct paths. Listeners learn which members this node does not reach itself.
    pub(in crate::node) fn check_paths(&mut self, parts: &mut Parts<'_>, now: Now) {
        for (id, is_unreached) in parts.detector.check_paths(parts.core, &self.list, parts.endpoints.store(), now) {
            self.set_unreached(parts.core, id, is_unreached);
        }
    }

    /// The same for near members.
    pub(in crate::node) fn check_near_paths(&mut self, parts: &mut Parts<'_>, now: Now) {
        for id in parts.detector.check_near_paths(parts.core, &self.list, parts.endpoints.store(), now) {
            self.set_unreached(parts.core, id, true);
        }
    }

    fn set_unreached(&mut self, core: &mut Context, id: NodeId, is_unreached: bool) {
        if let Some(Change { old, new }) = self.list.set_unreached(id, is_unreached) {
            core.member_event(Cause::Metadata, old.map(Box::new), Some(Box::new(new)));
        }
    }

    // ---- TCP and ICMP --------------------------------------------------------------------------------------------

    /// Result of a probe over TCP. `Ok`: the target has answered, and perhaps told its state.
    pub(in crate::node) fn handle_connection(
        &mut self,
        parts: &mut Parts<'_>,
        now: Now,
        target: NodeId,
        outcome: Result<Option<Answer>, RpcError>,
    ) {
        parts.detector.path_connected(parts.core, now, target, &outcome);
        parts.detector.probe_connected(parts.core, &self.list, parts.endpoints.store(), now, target, &outcome);
        if !parts.detector.is_probing(target) {
            return;
        }
        // A process that has just started cannot open this node's datagrams yet.
        let is_away = self.list.maintenance_until(target) > now.mono;
        if let (Ok(answer), false) = (outcome, is_away) {
            self.list.answered_over_tcp(target);
            answer.and_then(|answer| self.note_answer(parts.core, target, answer));
        }
        let verdict = parts.detector.handle_connection(parts.core, &self.list, now, target, outcome);
        self.apply_verdict(parts, now, verdict);
        if outcome.is_ok() && !is_away {
            self.sync_session_keys(parts, now, target);
            // The connection may have begun before the suspicion.
            if let Some(suspect) = self.list.swim(target).filter(|known| known.liveness == Liveness::Suspect) {
                parts.detector.tell_suspect(parts.core, &self.list, now, suspect.identity);
            }
        }
    }

    /// The kernel reports that `to` refuses datagrams.
    pub(in crate::node) fn handle_icmp_refusal(&mut self, parts: &mut Parts<'_>, now: Now, to: SocketAddr) {
        // A member that only probes the address for others leaves the next steps to them. Else every prober would ask
        // more probers, and all members would connect to one machine within milliseconds.
        let is_indirect = parts.detector.handle_refusal(to);
        let target = self.list.iter_active().find(|member| member.swim.identity.addr == to);
        // This node has only told a suspect that another member checks.
        let is_only_told = |id| !parts.detector.is_probing(id) && self.list.accuser(id).is_some();
        let target = target.map(|member| member.swim.identity.id).filter(|id| !is_only_told(*id));
        if let Some(id) = target.filter(|id| !parts.detector.ignores_refusals(now, *id)) {
            let is_probed = self.end_foca_probe(parts, now, |target| target == id);
            if !is_indirect || is_probed || parts.detector.is_probing(id) {
                parts.detector.start(parts.core, &self.list, now, id, Trigger::Refusal);
            }
        }
    }
}
