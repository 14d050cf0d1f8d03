//! What a probe hears: acks of the target, results of probers, and results of connections.

use super::decision::{Phase, Standing, Tcp};
use super::indirect_probe::IndirectResult;
use super::probe::Request;
use super::{Answer, Detector, Verdict, is_answer, tcp_result};
use crate::node::context::Context;
use crate::node::events::RpcError;
use crate::node::members::member::SwimState;
use crate::node::members::member_list::MemberList;
use crate::node::time::Now;
use crate::record::NodeId;
use crate::wire::evidence::{FailureReport, Incarnation, Signature};
use crate::wire::packet::ProbeResult;
use crate::wire::rpc::Liveness;

impl Detector {
    /// foca's own ping was acked after its time-out.
    pub(in crate::node) fn acked_late(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        from: NodeId,
        foca_ping: u8,
    ) {
        if self.probes.get(&from).is_some_and(|probe| probe.foca_ping == Some(foca_ping)) {
            self.answered(core, members, now, from, None, None);
        }
    }

    /// A target has acked a UDP probe. [`Detector::answer_requester`] has to follow.
    pub(in crate::node) fn handle_ack(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        sender: NodeId,
        nonce: u32,
        answer: Answer,
    ) -> Option<Verdict> {
        if let Some(sent) = self.history.test_sent(sender, nonce) {
            self.note_round_trip(core, sender, (now.mono - sent).saturating_sub(members.trip(sender)));
        }
        let probe = self.probes.get_mut(&sender)?;
        if !is_answer(core, nonce, probe.first_nonce) || answer.generation < probe.target.generation {
            return None;
        }
        // A suspect that answers gets the time to refute.
        probe.silent_since = now.mono;
        self.answered(core, members, now, sender, Some(answer), None)
    }

    /// A prober reports its result. An answer of the target counts only with its signature.
    pub(in crate::node) fn handle_result(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        sender: NodeId,
        IndirectResult { nonce, result, signature }: IndirectResult,
    ) -> Option<Verdict> {
        let target = self.target_of(nonce)?;
        let probe = self.probes.get_mut(&target)?;
        let (identity, is_far) = (probe.target, nonce == probe.far_probers.nonce);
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
            if is_far {
                // A suspect gets the time to refute. The new challenge makes the same signature useless.
                (probe.silent_since, probe.far_probers) = (now.mono, Request::default());
            }
            self.history.reached_by(target, sender, now.mono);
            self.answered(core, members, now, target, Some(Answer { generation, incarnation, signature }), Some(sender))
        } else {
            self.failure_known(core, members, now, target)
        }
    }

    /// Result of a TCP probe. `Ok`: the target has answered, and perhaps told its state.
    pub(in crate::node) fn handle_connection(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        target: NodeId,
        outcome: Result<Option<Answer>, RpcError>,
    ) -> Option<Verdict> {
        let probe = self.probes.get_mut(&target)?;
        let (tcp, is_restarting) = (tcp_result(&outcome), probe.standing == Standing::Restarting);
        (probe.machine.tcp, probe.machine.last_tcp) = (tcp, tcp);
        if tcp == Tcp::Timeout {
            self.check_links(core, members, now, target);
        }
        if let Ok(answer) = outcome {
            if !is_restarting {
                self.health.acked_over_tcp();
            }
            self.answered(core, members, now, target, answer, None)
        } else if is_restarting && matches!(tcp, Tcp::Refused | Tcp::Unresponsive) {
            self.stop(target);
            None
        } else {
            self.failure_known(core, members, now, target)
        }
    }

    /// A prober or a connection has failed. A deferred probe goes on with its alarm.
    fn failure_known(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) -> Option<Verdict> {
        if self.ended(members, target) || matches!(self.probes.get(&target)?.phase, Phase::Deferred) {
            return None;
        }
        self.take_step(core, members, now, target)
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
        let (identity, is_suspected) = (probe.target, probe.standing.is_suspect());
        if !is_suspected && now.mono - probe.started > core.config.indirect_probe_timeout / 2 {
            self.history.answered_late(target, now.mono);
        }
        if probe.machine.icmp_refused {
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
}
