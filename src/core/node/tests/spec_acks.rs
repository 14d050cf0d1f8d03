//! A node acknowledges a spec entry only while it, or a later one, is on its disk.

use super::*;
use crate::wire::packet::SpecAck;
use crate::wire::signed_spec::SpecVersion;

/// An entry of manager 2 that drains node 3.
fn drain_entry(at_ms: u64) -> SignedSpec {
    let value = SpecValue::Availability(Availability::Drain);
    sign_spec(&manager_credential(2), Hlc::from_ms(NOW.unix_ms + at_ms), Subject::Node(id(3)), value)
}

impl Harness {
    /// Whether node 1 acknowledges an entry when node 2 asks for that.
    fn acknowledges(&mut self, signed: &SignedSpec) -> bool {
        let (slot, timestamp) = (signed.slot().unwrap(), signed.entry().unwrap().timestamp);
        let mut writer = Writer::new(1_000);
        writer.spec_ack(&SpecAck::Request { nonce: 7, versions: vec![SpecVersion { slot, timestamp, ca: 0 }] });
        datagram_count(&self.receive(&writer.finish())) > 0
    }

    /// Node 1 receives an entry. Returns the command that reports it as stored.
    fn receive_spec(&mut self, signed: &SignedSpec) -> Command {
        assert!(self.node.handle_spec(NOW, signed.clone(), News::Old));
        self.spec_stored()
    }

    /// The command that reports the entry as stored which node 1 wants to store.
    fn spec_stored(&mut self) -> Command {
        let stored = drain(&mut self.node).into_iter().find_map(|effect| match effect {
            Effect::StoreSpec { slot, spec } => Some(Command::SpecStored { slot, spec }),
            _ => None,
        });
        stored.unwrap()
    }
}

#[test]
fn spec_entry_is_acknowledged_once_it_is_on_the_disk() {
    let mut harness = Harness::new();
    let (first, second) = (drain_entry(1), drain_entry(2));
    assert!(!harness.acknowledges(&first), "unknown entry");
    let first_stored = harness.receive_spec(&first);
    assert!(!harness.acknowledges(&first), "entry in memory only");
    let second_stored = harness.receive_spec(&second);
    harness.node.handle_command(NOW, first_stored);
    assert!(!harness.acknowledges(&second), "only the earlier entry is on the disk");
    harness.node.handle_command(NOW, second_stored);
    assert!(harness.acknowledges(&second) && harness.acknowledges(&first));
}

#[test]
fn overwritten_spec_entry_is_acknowledged_once_it_is_stored_again() {
    let mut harness = Harness::new();
    harness.receive_update(identity(3), 0, Liveness::Alive);
    let value = SpecValue::Availability(Availability::Pause);
    let change = SpecChange { subject: Subject::Node(id(3)), value, reason: None, deadline_ms: None };
    let earlier = harness.node.handle_spec_changes(NOW, vec![change]).unwrap();
    let later = drain_entry(1);
    let later_stored = harness.receive_spec(&later);
    harness.node.handle_command(NOW, later_stored);
    assert!(harness.acknowledges(&later));
    // The caller has stored the earlier entry over the later one.
    harness.node.handle_command(NOW, Command::OwnSpecsStored(earlier));
    let stored_again = harness.spec_stored();
    assert!(!harness.acknowledges(&later), "the earlier entry is on the disk");
    harness.node.handle_command(NOW, stored_again);
    assert!(harness.acknowledges(&later));
}

#[test]
fn early_question_is_answered_when_the_disk_has_the_entry() {
    let mut harness = Harness::new();
    let (entry, later) = (drain_entry(1), drain_entry(2));
    assert!(!harness.acknowledges(&later));
    for (signed, answers) in [(entry, 0), (later, 1), (drain_entry(3), 0)] {
        let stored = harness.receive_spec(&signed);
        harness.node.handle_command(NOW, stored);
        assert_eq!(datagram_count(&drain(&mut harness.node)), answers);
    }
}

#[test]
fn awaited_deletion_is_sent_again_only_when_the_first_copy_has_had_its_time() {
    let mut harness = Harness::new();
    let value = SpecValue::Label("zone".into(), None);
    let deletion = sign_spec(&manager_credential(2), Hlc::from_ms(NOW.unix_ms), Subject::Node(id(1)), value);
    harness.receive_spec(&deletion);
    let (slot, timestamp) = (deletion.slot().unwrap(), deletion.entry().unwrap().timestamp);
    let nonce = harness.node.handle_await_spec_acks(NOW, vec![SpecVersion { slot, timestamp, ca: 0 }]).unwrap();

    let mut copies_until = |ms| {
        while let Some(mono) = harness.node.core.timers.due(Alarm::Acks(nonce)).filter(|due| *due < after(ms).mono) {
            harness.node.core.timers.stop(Alarm::Acks(nonce));
            harness.node.handle_alarm(Now { mono, ..NOW }, Alarm::Acks(nonce));
        }
        harness.node.stats().sent().find(|(kind, _)| *kind == PacketKind::Specs).unwrap().1.datagrams
    };
    assert_eq!(copies_until(300), 0);
    assert!(copies_until(400) > 0);
}

#[test]
fn relay_cannot_forge_the_acknowledgement_of_another_member() {
    use crate::wire::relayed_ack::{Question, RelayedAck, Subject as Asked, Ticket};

    let mut harness = Harness::new();
    harness.receive_update(identity(3), 0, Liveness::Alive);
    let entry = drain_entry(1);
    harness.receive_spec(&entry);
    let versions =
        vec![SpecVersion { slot: entry.slot().unwrap(), timestamp: entry.entry().unwrap().timestamp, ca: 0 }];
    let nonce = harness.node.handle_await_spec_acks(NOW, versions.clone()).unwrap();
    let challenge = 7;
    harness.node.acks.begin_relay(nonce, challenge);

    let ticket = Ticket { nonce, part: 0 };
    let question = Question { ticket, challenge, subject: Asked::Specs(versions) };
    let stale = Question { challenge: challenge + 1, ..question.clone() };
    for (signer, signed, is_valid) in [(2, &question, false), (3, &stale, false), (3, &question, true)] {
        let signature = fixture::credential(cluster(), id(signer), Role::Worker, NOW.unix_ms)
            .sign(&signed.signed_text(cluster(), id(3)));
        let mut writer = Writer::new(1_000);
        writer.relayed_ack(&RelayedAck::Confirmed { target: id(3), ticket, signature });
        harness.receive(&writer.finish());
        assert_eq!(harness.node.acked_by(nonce).unwrap() == [id(3)], is_valid, "signed by {signer}");
    }
}

#[test]
fn early_relayed_question_fetches_the_entry_at_once_and_is_answered_when_the_disk_has_it() {
    use crate::record::Protocols;
    use crate::wire::relayed_ack::{PROTOCOL, Question, RelayedAck, Subject as Asked, Ticket};

    let mut harness = Harness::new();
    let meta = NodeMeta { protocols: Since(Protocols { oldest: 1, latest: PROTOCOL.0 }), ..node_meta(2) };
    harness.receive(&meta_payload(&signed_meta(2, 9, &meta)));
    let entry = drain_entry(1);
    let version = SpecVersion { slot: entry.slot().unwrap(), timestamp: entry.entry().unwrap().timestamp, ca: 0 };
    let question =
        Question { ticket: Ticket { nonce: 7, part: 0 }, challenge: 7, subject: Asked::Specs(vec![version]) };
    let mut writer = Writer::new(1_000);
    writer.relayed_ack(&RelayedAck::Question { asker: id(3), question });

    assert_eq!(datagram_count(&harness.receive(&writer.finish())), 0);
    assert_eq!(harness.node.core.timers.due(Alarm::SpecWant), Some(NOW.mono));
    assert!(harness.node.owes_acks(NOW));
    let stored = harness.receive_spec(&entry);
    harness.node.handle_command(NOW, stored);
    assert_eq!(datagram_count(&drain(&mut harness.node)), 1);
}
