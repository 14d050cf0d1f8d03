//! Failure detector: pings, indirect probes for other members, and what counts towards a suspicion.

use std::collections::{BTreeSet, VecDeque};

use super::*;
use crate::node::failure_detector::Trigger;
use crate::wire::packet::{ProbeResult, Suspicion};

/// Node 2's challenge to a target.
const CHALLENGE: u64 = 77;

/// A request to probe `target` for node 2.
fn indirect_request(nonce: u32, target: Identity, suspicion: Option<Suspicion>) -> Vec<u8> {
    let Identity { id: target, generation, .. } = target;
    probe_payload(ProbeMessage::IndirectRequest {
        nonce,
        target,
        generation,
        suspicion,
        window_ms: 100,
        challenge: CHALLENGE,
    })
}

impl Harness {
    /// Gives node 1 the answers of node 2 that are due, and the time. Returns what it does then.
    fn answer(&mut self, acks: &mut VecDeque<(u64, u32)>, ms: u64) -> Vec<Effect> {
        while let Some((due, nonce)) = acks.front().copied()
            && due <= ms
        {
            acks.pop_front();
            let ack = ProbeMessage::Ack { nonce, generation: identity(2).generation, incarnation: 0, signature: None };
            self.receive_at(after(ms), &probe_payload(ack));
        }
        self.node.handle_timeout(after(ms));
        drain(&mut self.node)
    }

    /// The probe messages to node 2 among the effects.
    fn probe_messages(&mut self, effects: Vec<Effect>) -> Vec<ProbeMessage> {
        let mut messages = Vec::new();
        for effect in effects {
            let Effect::Send { to, mut bytes } = effect else { continue };
            if to != addr(2) {
                continue;
            }
            let opened = self.peer.open(&mut bytes).unwrap();
            for section in sections(opened.payload).unwrap() {
                if let Section::Probe(message) = section {
                    messages.push(message);
                }
            }
        }
        messages
    }

    /// The nodes whose metadata node 2 gets among the effects.
    fn metadata_owners(&mut self, effects: Vec<Effect>) -> Vec<NodeId> {
        let mut owners = Vec::new();
        for effect in effects {
            let Effect::Send { mut bytes, .. } = effect else { continue };
            for section in sections(self.peer.open(&mut bytes).unwrap().payload).unwrap() {
                if let Section::Meta(metas) = section {
                    owners.extend(metas.into_iter().map(|meta| meta.head.owner));
                }
            }
        }
        owners
    }

    /// Node 1 receives a payload from node 2. Returns the probe messages that it sends back at once.
    fn probe_replies(&mut self, payload: &[u8]) -> Vec<ProbeMessage> {
        let effects = self.receive(payload);
        self.probe_messages(effects)
    }
}

#[test]
fn ack_carries_the_generation_and_refutes_a_suspicion_of_it() {
    let mut harness = Harness::new();
    let Identity { generation, .. } = identity(1);
    let ping = |nonce, suspicion, challenge| probe_payload(ProbeMessage::Ping { nonce, suspicion, challenge });
    let ack = |nonce, incarnation, signature| [ProbeMessage::Ack { nonce, generation, incarnation, signature }];
    let signed =
        |number, challenge| Some(signer(1).sign_alive(Incarnation { node: id(1), generation, number }, challenge));
    assert_eq!(harness.probe_replies(&ping(7, None, None)), ack(7, 0, None));
    assert_eq!(harness.probe_replies(&ping(7, None, Some(5))), ack(7, 0, signed(0, Some(5))));
    let suspicion = Suspicion { generation, incarnation: 0 };
    assert_eq!(harness.probe_replies(&ping(8, Some(suspicion), Some(5))), ack(8, 1, signed(1, None)));
    let earlier = Suspicion { generation: generation - 1, incarnation: 1 };
    let replies = harness.probe_replies(&ping(9, Some(earlier), None));
    assert_eq!(replies, ack(9, 1, None), "suspicion of an earlier generation");
}

#[test]
fn indirect_probe_goes_to_the_address_in_the_member_list() {
    let mut harness = Harness::new();
    let request = indirect_request(1, identity(3), None);
    assert_eq!(harness.receive(&request), [], "unknown target");
    harness.receive_update(identity(3), 0, Liveness::Alive);
    let effects = harness.receive(&request);
    assert!(matches!(&effects[..], [Effect::Send { to, .. }] if *to == addr(3)), "{effects:?}");
    assert_eq!(harness.receive(&request), [], "repeated request");
}

#[test]
fn indirect_prober_answers_at_once_if_it_knows_the_result() {
    let mut harness = Harness::new();
    harness.receive_update(identity(3), 0, Liveness::Alive);
    let earlier = Identity { generation: identity(3).generation - 1, ..identity(3) };
    let effects = harness.receive(&indirect_request(2, earlier, None));
    assert_eq!(harness.metadata_owners(effects), [id(3)], "the target has a later generation");
    harness.receive_update(identity(3), 0, Liveness::Down);
    let replies = harness.probe_replies(&indirect_request(3, identity(3), None));
    let timeout = |signature| [ProbeMessage::IndirectResult { nonce: 3, result: ProbeResult::Timeout, signature }];
    assert_eq!(replies, timeout(None), "the target is down");
    let generation = identity(3).generation;
    let suspicion = Some(Suspicion { generation, incarnation: 0 });
    let report = signer(1).report_failure(Incarnation { node: id(3), generation, number: 0 });
    let replies = harness.probe_replies(&indirect_request(3, identity(3), suspicion));
    assert_eq!(replies, timeout(Some(report.signature)), "a report about a suspect is signed");
}

#[test]
fn indirect_prober_answers_for_a_member_that_a_new_node_has_replaced() {
    let mut harness = Harness::with_members(vec![member_entry(3, Liveness::Down)]);
    let new = Identity { id: id(5), generation: identity(3).generation + 60, addr: addr(3) };
    harness.receive_push(NOW, vec![entry_of(new, Liveness::Alive)]);
    harness.node.reap(NOW);
    assert_eq!(harness.status(3), None);
    let replies = harness.probe_replies(&indirect_request(1, identity(3), None));
    assert_eq!(replies, [ProbeMessage::IndirectResult { nonce: 1, result: ProbeResult::Timeout, signature: None }]);
}

#[test]
fn indirect_prober_reports_a_refutation_that_the_requester_has_missed() {
    let mut harness = Harness::new();
    let generation = identity(3).generation;
    harness.receive_update(identity(3), 0, Liveness::Alive);
    let request = |nonce| indirect_request(nonce, identity(3), Some(Suspicion { generation, incarnation: 0 }));
    let signature = Some(signer(3).sign_alive(Incarnation { node: id(3), generation, number: 1 }, None));
    let result = ProbeResult::Ack { generation, incarnation: 1 };
    let refuted = |nonce| [ProbeMessage::IndirectResult { nonce, result, signature }];
    assert_eq!(harness.probe_replies(&request(1)), [], "no refutation is known yet");
    harness.receive_update(identity(3), 1, Liveness::Alive);
    assert_eq!(harness.probe_replies(&request(2)), refuted(2), "new request");
    harness.node.handle_timeout(after(20));
    let effects = drain(&mut harness.node);
    assert!(harness.probe_messages(effects).ends_with(&refuted(1)), "request under way");
}

#[test]
fn slow_node_makes_no_indirect_probes() {
    let mut harness = Harness::new();
    harness.receive_update(identity(3), 0, Liveness::Alive);
    let due = harness.node.next_timeout().unwrap();
    harness.node.handle_timeout(Now { mono: due + Duration::from_secs(3), ..NOW });
    drain(&mut harness.node);
    assert_eq!(harness.node.health().reasons, [Degraded::Slow]);
    assert_eq!(harness.receive(&indirect_request(1, identity(3), None)), []);
}

#[test]
fn member_is_not_probed_during_its_maintenance_window() {
    let mut harness = Harness::new();
    let meta = NodeMeta { maintenance_s: 10, ..node_meta(2) };
    harness.receive(&meta_payload(&signed_meta(2, 2, &meta)));
    harness.node.handle_icmp_refusal(NOW, addr(2));
    assert_eq!(harness.node.stats().probe_timeouts, 0);
    harness.node.handle_icmp_refusal(after(10_001), addr(2));
    assert_eq!(harness.node.stats().probe_timeouts, 1);
}

#[test]
fn new_generation_without_a_restart_counts_as_false_alarms() {
    let mut harness = Harness::new();
    let first = identity(2).generation;
    let mut false_alarms_after = |generation: u64, started_generation: u64| {
        let meta = NodeMeta { started_generation, ..node_meta(2) };
        harness.receive(&meta_payload(&signed_meta_of(Identity { generation, ..identity(2) }, 1, &meta)));
        harness.node.detector.false_alarms(NOW, id(2))
    };
    assert_eq!(false_alarms_after(first + 1, first + 1), 0, "restart");
    assert_eq!(false_alarms_after(first + 2, first + 1), 3);
    assert_eq!(false_alarms_after(first + 3, first + 1), 3);
}

/// TCP probes among the effects.
fn tcp_probes(effects: &[Effect]) -> Vec<RpcId> {
    let tcp_probe = |effect: &Effect| match effect {
        Effect::Rpc { id, request, .. } if matches!(Request::from_bytes(request), Ok(Request::Alive { .. })) => {
            Some(*id)
        }
        _ => None,
    };
    effects.iter().filter_map(tcp_probe).collect()
}

#[test]
fn tcp_probe_ends_in_time_after_this_node_has_read_an_answer_late() {
    let mut harness = Harness::new();
    let heartbeat = (0..1_000).step_by(10).find_map(|ms| {
        harness.node.handle_timeout(after(ms));
        let effects = drain(&mut harness.node);
        match harness.probe_messages(effects).first()? {
            ProbeMessage::Heartbeat { nonce, .. } => Some((ms, *nonce)),
            _ => None,
        }
    });
    let (sent_ms, nonce) = heartbeat.unwrap();
    // The process is paused. Then it reads the ack.
    let late_ms = sent_ms + 8_000;
    let ack = ProbeMessage::Ack { nonce, generation: identity(2).generation, incarnation: 0, signature: None };
    harness.receive_at(after(late_ms), &probe_payload(ack));
    let listed = harness.node.members().into_iter().find(|member| member.swim.identity.id == id(2)).unwrap();
    assert!(listed.rtt.unwrap() >= Duration::from_millis(7_900), "{:?}", listed.rtt);
    harness.node.handle_icmp_refusal(after(late_ms), addr(2));
    // The probe waits until this node is reliable again.
    let timeouts: Vec<_> = (late_ms..late_ms + 20_000)
        .flat_map(|ms| {
            harness.node.handle_timeout(after(ms));
            drain(&mut harness.node)
        })
        .filter_map(|effect| match effect {
            Effect::Rpc { request, timeout, .. } => {
                matches!(Request::from_bytes(&request), Ok(Request::Alive { .. })).then_some(timeout)
            }
            _ => None,
        })
        .take(1)
        .collect();
    assert_eq!(timeouts.len(), 1);
    assert!(timeouts[0] < Config::patient().alone_timeout, "{timeouts:?}");
}

/// What node 1 reports about node 3, which does not answer over UDP, when the TCP probe ends with `error`.
fn indirect_results(error: RpcError) -> Vec<ProbeResult> {
    let mut harness = Harness::new();
    harness.receive_update(identity(3), 0, Liveness::Alive);
    let mut effects = harness.receive(&indirect_request(7, identity(3), None));
    let mut messages = Vec::new();
    for ms in (0..150).step_by(5) {
        for rpc in tcp_probes(&effects) {
            harness.node.handle_reply(after(ms), rpc, Err(error));
        }
        harness.node.handle_timeout(after(ms));
        effects = drain(&mut harness.node);
        messages.extend(harness.probe_messages(effects.clone()));
    }
    let result = |message| match message {
        ProbeMessage::IndirectResult { nonce: 7, result, .. } => Some(result),
        _ => None,
    };
    messages.into_iter().filter_map(result).collect()
}

#[test]
fn indirect_prober_reports_how_the_tcp_probe_failed() {
    assert_eq!(indirect_results(RpcError::Unreachable), [ProbeResult::Timeout]);
    assert_eq!(indirect_results(RpcError::Unresponsive), [ProbeResult::Unresponsive]);
    assert_eq!(indirect_results(RpcError::NotSent), [ProbeResult::Inconclusive]);
}

impl Harness {
    /// Runs node 1 from one time to another, while node 3 does not answer. The only other member reports `result`. Returns when node 1
    /// lists node 3 with this status.
    fn becomes(&mut self, status: Status, from_ms: u64, to_ms: u64, result: ProbeResult) -> Option<u64> {
        let generation = identity(2).generation;
        (from_ms..to_ms).step_by(5).find(|ms| {
            self.node.handle_timeout(after(*ms));
            let effects = drain(&mut self.node);
            for rpc in tcp_probes(&effects) {
                self.node.handle_reply(after(*ms), rpc, Err(RpcError::Unreachable));
            }
            for message in self.probe_messages(effects) {
                let reply = match message {
                    ProbeMessage::Ping { nonce, .. } => {
                        ProbeMessage::Ack { nonce, generation, incarnation: 0, signature: None }
                    }
                    ProbeMessage::IndirectRequest { nonce, .. } => {
                        ProbeMessage::IndirectResult { nonce, result, signature: None }
                    }
                    _ => continue,
                };
                self.receive_at(after(*ms), &probe_payload(reply));
            }
            self.status(3) == Some(status)
        })
    }
}

/// Whether node 1 suspects node 3 within two seconds.
fn is_suspected(result: ProbeResult) -> bool {
    let mut harness = Harness::new();
    harness.receive_update(identity(3), 0, Liveness::Alive);
    harness.becomes(Status::Suspect, 0, 2_000, result).is_some()
}

#[test]
fn suspicion_that_follows_a_refutation_at_once_can_be_refuted_as_long_as_the_first_one() {
    let mut harness = Harness::new();
    harness.receive_update(identity(3), 0, Liveness::Alive);
    let suspected_ms = harness.becomes(Status::Suspect, 0, 2_000, ProbeResult::Timeout).unwrap();
    let first = {
        let mut harness = Harness::new();
        harness.receive_update(identity(3), 0, Liveness::Alive);
        harness.becomes(Status::Down, 0, 4_000, ProbeResult::Timeout).unwrap() - suspected_ms
    };
    // The first suspicion is nearly over.
    let again_ms = suspected_ms + first - 5;
    assert_eq!(harness.becomes(Status::Down, suspected_ms, again_ms, ProbeResult::Timeout), None);
    for (incarnation, liveness) in [(1, Liveness::Alive), (1, Liveness::Suspect)] {
        let payload = swim_payload(Message::Gossip, &[update(identity(3), incarnation, liveness)]);
        harness.receive_at(after(again_ms), &payload);
    }
    assert_eq!(harness.status(3), Some(Status::Suspect));
    assert_eq!(harness.becomes(Status::Down, again_ms, again_ms + first, ProbeResult::Timeout), None);
}

#[test]
fn suspect_is_down_only_after_a_late_answer_could_have_arrived() {
    let silence_ms = |late_answer| {
        let mut harness = Harness::new();
        harness.node.core.config = Config { late_answer, ..Config::patient() };
        harness.receive_update(identity(3), 0, Liveness::Alive);
        let suspected_ms = harness.becomes(Status::Suspect, 0, 2_000, ProbeResult::Timeout).unwrap();
        harness.becomes(Status::Down, suspected_ms, 6_000, ProbeResult::Timeout).unwrap() - suspected_ms
    };
    let (early, late) = (silence_ms(Duration::ZERO), silence_ms(Duration::from_secs(2)));
    assert!(early < 200 && (1_500..2_000).contains(&late), "{early} ms, {late} ms");
}

/// Pings to node 2 from its silence until it is probed over TCP, too. It has answered after `rtt_ms`.
fn first_pings(rtt_ms: u64) -> usize {
    let mut harness = Harness::new();
    let (mut acks, mut pings) = (VecDeque::new(), 0);
    for ms in 0..4_000 {
        let effects = harness.answer(&mut acks, ms);
        let is_silent = ms >= 2_000;
        let is_over = is_silent && !tcp_probes(&effects).is_empty();
        for message in harness.probe_messages(effects) {
            match message {
                ProbeMessage::Ping { .. } if is_silent => pings += 1,
                ProbeMessage::Ping { nonce, .. }
                | ProbeMessage::Heartbeat { nonce, .. }
                | ProbeMessage::MeasuredHeartbeat { nonce, .. }
                    if !is_silent =>
                {
                    acks.push_back((ms + rtt_ms, nonce));
                }
                _ => {}
            }
        }
        if is_over {
            return pings;
        }
    }
    panic!("node 2 was not probed over TCP")
}

#[test]
fn far_member_gets_several_pings_at_once_as_late_answers_may_be_lost() {
    let (near, far) = (first_pings(1), first_pings(80));
    assert!(near == 2 && far >= 4, "{near}, {far}");
}

#[test]
fn prober_that_could_not_probe_does_not_count_towards_a_suspicion() {
    assert!(is_suspected(ProbeResult::Timeout));
    assert!(!is_suspected(ProbeResult::Inconclusive));
}

#[test]
fn prober_cannot_say_that_a_target_is_alive_without_its_signature() {
    let of = |number| Incarnation { node: id(3), generation: identity(3).generation, number };
    // The signed challenge differs from the requested one in these bits; `None`: no challenge is signed.
    let answers = [
        ("the target has signed the challenge", Some(0), true),
        ("a signature for another challenge", Some(1), false),
        ("a refutation that is known", None, false),
    ];
    for (what, difference, is_believed) in answers {
        let mut harness = Harness::new();
        harness.receive_update(identity(3), 0, Liveness::Alive);
        harness.node.handle_icmp_refusal(NOW, addr(3));
        let effects = drain(&mut harness.node);
        let request = harness.probe_messages(effects).into_iter().find_map(|message| match message {
            ProbeMessage::IndirectRequest { nonce, challenge, .. } => Some((nonce, challenge)),
            _ => None,
        });
        let (nonce, challenge) = request.unwrap();
        let signature = Some(signer(3).sign_alive(of(0), difference.map(|bits| challenge ^ bits)));
        let result = ProbeResult::Ack { generation: identity(3).generation, incarnation: 0 };
        harness.receive(&probe_payload(ProbeMessage::IndirectResult { nonce, result, signature }));
        assert_eq!(!harness.node.detector.is_probing(id(3)), is_believed, "{what}");
    }
}

#[test]
fn suspect_that_was_heard_lately_is_told_at_once_and_only_its_signature_refutes() {
    let Identity { generation, .. } = identity(2);
    let is_refuted = |signed: Incarnation| {
        let mut harness = Harness::new();
        harness.receive(&meta_request(1));
        harness.receive_push(NOW, vec![member_entry(2, Liveness::Suspect)]);
        let effects = drain(&mut harness.node);
        let nonce = harness.probe_messages(effects).into_iter().find_map(|message| match message {
            ProbeMessage::Ping { nonce, suspicion: Some(Suspicion { incarnation: 0, .. }), .. } => Some(nonce),
            _ => None,
        });
        let signature = Some(signer(2).sign_alive(signed, None));
        let ack = ProbeMessage::Ack { nonce: nonce.unwrap(), generation, incarnation: 1, signature };
        harness.receive(&probe_payload(ack));
        harness.node.members.list().swim(id(2)) == Some(update(identity(2), 1, Liveness::Alive))
    };
    assert!(is_refuted(Incarnation { node: id(2), generation, number: 1 }));
    assert!(
        !is_refuted(Incarnation { node: id(2), generation, number: 2 }),
        "the signature is for another incarnation"
    );
}

/// Node 1 hears node 3. Returns the channel of node 3.
fn hear_node_3(harness: &mut Harness) -> Channel {
    harness.receive_update(identity(3), 0, Liveness::Alive);
    let mut channel = channel(3);
    channel.set_peer(harness.node.metas_of(&[id(1)]).remove(0).into());
    harness.node.handle_datagram(NOW, &mut channel.seal(id(1), &meta_request(1)).unwrap());
    drain(&mut harness.node);
    channel
}

#[test]
fn accuser_gets_the_refutation_at_once() {
    let mut harness = Harness::new();
    let mut suspect = hear_node_3(&mut harness);
    let suspicion = update(identity(3), 0, Liveness::Suspect);
    let evidence = Evidence::Suspicion(signer(2).report_failure(suspicion.incarnation()), None);
    let header = Header { src: identity(2), src_incarnation: 0, dst: identity(1), message: Message::Gossip };
    let mut writer = Writer::new(1_000);
    writer.swim(&Packet { header, updates: vec![(suspicion, evidence)] }.encode_next(usize::MAX));
    harness.receive(&writer.finish());
    assert_eq!(harness.node.members.list().swim(id(3)), Some(suspicion));
    let of = Incarnation { node: id(3), generation: identity(3).generation, number: 1 };
    let signature = Some(signer(3).sign_alive(of, None));
    let ack = ProbeMessage::Ack { nonce: 1, generation: of.generation, incarnation: 1, signature };
    harness.node.handle_datagram(NOW, &mut suspect.seal(id(1), &probe_payload(ack)).unwrap());
    let effects = drain(&mut harness.node);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Send { to, .. } if *to == addr(2))), "{effects:?}");
}

#[test]
fn suspect_that_was_heard_within_the_last_cycle_of_heartbeats_is_told() {
    let is_told_after = |ms| {
        let mut harness = Harness::new();
        hear_node_3(&mut harness);
        let suspicion = swim_payload(Message::Gossip, &[update(identity(3), 0, Liveness::Suspect)]);
        let effects = harness.receive_at(after(ms), &suspicion);
        effects.iter().any(|effect| matches!(effect, Effect::Send { to, .. } if *to == addr(3)))
    };
    assert!(is_told_after(6_000) && !is_told_after(7_000));
}

#[test]
fn suspect_that_was_not_heard_lately_is_not_pinged_because_of_gossip() {
    let mut harness = Harness::new();
    harness.receive_update(identity(3), 0, Liveness::Alive);
    let effects = harness.receive_update(identity(3), 0, Liveness::Suspect);
    assert!(effects.iter().all(|effect| !matches!(effect, Effect::Send { to, .. } if *to == addr(3))), "{effects:?}");
}

/// Node 2 answers node 1 for 0.4 s, before foca's first probe. Returns what node 1 has sent to it.
fn pings_of_node_1(harness: &mut Harness) -> Vec<ProbeMessage> {
    pings_until(harness, 400)
}

fn pings_until(harness: &mut Harness, end_ms: u64) -> Vec<ProbeMessage> {
    let generation = identity(2).generation;
    let mut all = Vec::new();
    for ms in (0..end_ms).step_by(5) {
        harness.node.handle_timeout(after(ms));
        let effects = drain(&mut harness.node);
        for message in harness.probe_messages(effects) {
            all.push(message);
            if let ProbeMessage::Ping { nonce, .. } | ProbeMessage::Heartbeat { nonce, .. } = message {
                let ack = ProbeMessage::Ack { nonce, generation, incarnation: 0, signature: None };
                harness.receive_at(after(ms), &probe_payload(ack));
            }
        }
    }
    all
}

#[test]
fn heartbeat_announces_the_next_one() {
    let (period, late) = (Config::patient().probe_period, Duration::from_millis(5));
    let announces = |message: &ProbeMessage| match message {
        ProbeMessage::Heartbeat { next_ms, .. } => {
            (period - late..=period).contains(&Duration::from_millis((*next_ms).into()))
        }
        _ => false,
    };
    let pings = pings_of_node_1(&mut Harness::new());
    assert!(!pings.is_empty() && pings.iter().all(announces), "{pings:?}");
}

#[test]
fn heartbeat_without_an_ack_is_announced_again_for_the_same_time() {
    let mut harness = Harness::new();
    let mut due = Vec::new();
    for ms in 0..400 {
        harness.node.handle_timeout(after(ms));
        let effects = drain(&mut harness.node);
        due.extend(harness.probe_messages(effects).into_iter().filter_map(|message| match message {
            ProbeMessage::Heartbeat { next_ms, .. } => Some(ms + u64::from(next_ms)),
            _ => None,
        }));
    }
    assert!(due.len() > 1 && due[0].abs_diff(due[1]) <= 1, "{due:?}");
}

/// Round trips, in milliseconds, that node 1 tells node 2 in the heartbeats of two seconds. Node 2 answers after `rtt_ms`.
fn distances_told_by(harness: &mut Harness, rtt_ms: u64) -> Vec<Option<u16>> {
    let (mut told, mut acks) = (Vec::new(), VecDeque::new());
    for ms in 0..2_000 {
        let effects = harness.answer(&mut acks, ms);
        for message in harness.probe_messages(effects) {
            let (nonce, rtt_ms_told) = match message {
                ProbeMessage::Ping { nonce, .. } => (nonce, None),
                ProbeMessage::Heartbeat { nonce, .. } => (nonce, Some(None)),
                ProbeMessage::MeasuredHeartbeat { nonce, rtt_ms, .. } => (nonce, Some(Some(rtt_ms))),
                _ => continue,
            };
            acks.push_back((ms + rtt_ms, nonce));
            told.extend(rtt_ms_told);
        }
    }
    told
}

#[test]
fn heartbeats_tell_a_far_member_its_distance() {
    let far = distances_told_by(&mut Harness::new(), 80);
    assert_eq!((far.first(), far.last()), (Some(&None), Some(&Some(80))), "{far:?}");
    let near = distances_told_by(&mut Harness::new(), 1);
    assert!(near.len() > 5 && near.iter().all(Option::is_none), "{near:?}");
}

#[test]
fn late_member_that_was_never_measured_causes_no_ping_of_all_members_beside_one_far_member() {
    let mut harness = Harness::new();
    distances_told_by(&mut harness, 80);
    harness.receive_push(after(2_000), (3..=250).map(|n| member_entry(n, Liveness::Alive)).collect());
    merge_rest(&mut harness.node, after(2_000));
    assert_eq!(harness.node.members.list().active_count(), 249);

    // Until 200 ms after the first connection, which has no result by then.
    let (mut acks, mut pinged, mut until_ms) = (VecDeque::new(), BTreeSet::new(), None);
    for ms in 2_000..4_000 {
        let effects = harness.answer(&mut acks, ms);
        until_ms = until_ms.or((!tcp_probes(&effects).is_empty()).then_some(ms + 200));
        pinged.extend(effects.iter().filter_map(|effect| match effect {
            Effect::Send { to, .. } => Some(*to),
            _ => None,
        }));
        for message in harness.probe_messages(effects) {
            if let ProbeMessage::Ping { nonce, .. } | ProbeMessage::Heartbeat { nonce, .. } = message {
                acks.push_back((ms + 80, nonce));
            }
        }
        if until_ms == Some(ms) {
            break;
        }
    }
    // Those whose turn comes soon get a heartbeat.
    assert!(until_ms.is_some() && pinged.len() < 100, "{until_ms:?}: {} members", pinged.len());
}

#[test]
fn node_with_many_probes_repeats_fewer_requests_to_its_probers() {
    let datagrams_per_probe = |targets: u8| {
        let mut harness = Harness::with_members((3..=40).map(|n| member_entry(n, Liveness::Alive)).collect());
        merge_rest(&mut harness.node, NOW);
        drain(&mut harness.node);
        let (members, parts) = harness.node.split();
        (3..3 + targets).for_each(|n| parts.detector.start(parts.core, members.list(), NOW, id(n), Trigger::Doubt));
        let effects = (0..110).flat_map(|ms| harness.answer(&mut VecDeque::new(), ms));
        effects.filter(|effect| matches!(effect, Effect::Send { .. })).count() / usize::from(targets)
    };
    let (few, many) = (datagrams_per_probe(10), datagrams_per_probe(30));
    assert!(many * 3 <= few * 2, "{many} beside {few}");
}

#[test]
fn member_is_told_when_its_turn_comes_before_that_turn() {
    let mut harness = Harness::with_members((3..=20).map(|n| member_entry(n, Liveness::Alive)).collect());
    let cycle = Config::patient().probe_period * 19;
    // The time of two or three turns.
    let next = pings_until(&mut harness, 500).into_iter().find_map(|message| match message {
        ProbeMessage::Heartbeat { next_ms, .. } => Some(Duration::from_millis(next_ms.into())),
        _ => None,
    });
    assert!(next.is_some_and(|next| next <= cycle), "{next:?}");
}

/// Node 2 has announced its next heartbeat to node 1.
fn expecting_heartbeat(next_ms: u32) -> Harness {
    let mut harness = Harness::new();
    let replies = harness.probe_replies(&probe_payload(ProbeMessage::Heartbeat { nonce: 7, next_ms }));
    assert!(matches!(replies[..], [ProbeMessage::Ack { nonce: 7, .. }]), "{replies:?}");
    harness
}

#[test]
fn member_is_probed_if_its_announced_heartbeat_does_not_come() {
    for (next_ms, probes) in [(100, 1), (5_000, 0)] {
        let mut harness = expecting_heartbeat(next_ms);
        pings_of_node_1(&mut harness);
        assert_eq!(harness.node.stats().probe_timeouts, probes, "announced after {next_ms} ms");
    }
}

#[test]
fn node_that_was_stopped_does_not_miss_heartbeats() {
    let mut harness = expecting_heartbeat(100);
    harness.node.handle_timeout(after(900));
    assert_eq!(harness.node.stats().probe_timeouts, 0);
}

#[test]
fn heartbeat_of_a_member_that_is_down_tells_it_so() {
    let mut harness = Harness::new();
    let down = update(identity(2), 0, Liveness::Down);
    harness.node.members.set_evidence(down, evidence(&down));
    harness.node.apply(NOW, down, false, Cause::Gossip);
    drain(&mut harness.node);
    let effects = harness.receive(&probe_payload(ProbeMessage::Heartbeat { nonce: 7, next_ms: 210 }));
    let answers = harness.probe_messages(effects);
    assert!(matches!(answers[..], [ProbeMessage::DeclaredDown { .. }]), "{answers:?}");
}

#[test]
fn forged_icmp_refusals_in_the_name_of_a_member_that_answers_start_one_probe_a_second() {
    let mut harness = Harness::new();
    for ms in 0..10 {
        harness.node.handle_icmp_refusal(after(ms), addr(2));
        let effects = drain(&mut harness.node);
        for message in harness.probe_messages(effects) {
            let ProbeMessage::Ping { nonce, .. } = message else { continue };
            let ack = ProbeMessage::Ack { nonce, generation: identity(2).generation, incarnation: 0, signature: None };
            harness.receive_at(after(ms), &probe_payload(ack));
        }
        assert!(!harness.node.detector.is_probing(id(2)));
    }
    assert_eq!(harness.node.stats().probe_timeouts, 1);
}
