//! Spec entries without their certificates.

use super::*;
use crate::wire::signed_spec::Batch;
use crate::wire::spec_broadcast::SpecBroadcast;

/// An entry of manager 9, which is no member any more.
fn entry_of_a_stranger(value: &str) -> SignedSpec {
    let at = Hlc::from_ms(NOW.unix_ms);
    sign_spec(
        &manager_credential(9),
        at,
        Subject::Cluster,
        SpecValue::Register(value.to_owned(), Some(value.to_owned())),
    )
}

impl Harness {
    fn receive_broadcast(&mut self, signed: &SignedSpec) {
        let mut writer = Writer::new(1_000);
        assert_eq!(writer.spec_broadcasts(&[SpecBroadcast::new(signed, None)]), 1);
        self.receive(&writer.finish());
    }

    fn has(&self, signed: &SignedSpec) -> bool {
        self.node.spec(&signed.entry().unwrap().key()).is_some()
    }

    /// How often node 2 gets spec entries with a certificate, and without a certificate, within 100 ms after a write of node 1.
    fn copies_of_a_write(&mut self, from_ms: u64) -> (usize, usize) {
        let value = SpecValue::Register(format!("r{from_ms}"), Some("v".to_owned()));
        let change = SpecChange { subject: Subject::Cluster, value, reason: None, deadline_ms: None };
        let signed = self.node.handle_spec_changes(after(from_ms), vec![change]).unwrap();
        self.node.handle_command(after(from_ms), Command::OwnSpecsStored(signed));
        let mut copies = (0, 0);
        for ms in from_ms..from_ms + 100 {
            self.node.handle_timeout(after(ms));
            for effect in drain(&mut self.node) {
                let Effect::Send { mut bytes, .. } = effect else { continue };
                let opened = self.peer.open(&mut bytes).unwrap();
                for section in sections(opened.payload).unwrap() {
                    copies.0 += usize::from(matches!(section, Section::Specs(_)));
                    copies.1 += usize::from(matches!(section, Section::SpecBroadcasts(_)));
                }
            }
        }
        copies
    }
}

#[test]
fn entry_with_an_unknown_certificate_is_fetched_and_the_next_one_is_not() {
    let mut harness = Harness::new();
    let [first, second] = ["a", "b"].map(entry_of_a_stranger);
    harness.receive_broadcast(&first);
    assert!(!harness.has(&first));
    harness.node.handle_alarm(NOW, Alarm::SpecWant);
    let Some(Effect::Rpc { id, request, .. }) = drain(&mut harness.node).pop() else { panic!("no request") };
    assert_eq!(Request::from_bytes(&request), Ok(Request::FetchSpecs { slots: vec![first.slot().unwrap()] }));
    let reply = Reply::Specs(Batch::by_signer([&first].into_iter())).answer_to(&request);
    harness.node.handle_reply(NOW, id, Ok((worker(2), &reply)));
    harness.receive_broadcast(&second);
    assert!(harness.has(&first) && harness.has(&second));
}

#[test]
fn entry_is_sent_once_without_its_certificate() {
    let mut harness = Harness::new();
    assert_eq!(harness.copies_of_a_write(0), (0, 1));
}

#[test]
fn connections_are_reused_but_never_for_probes() {
    let mut harness = Harness::new();
    harness.node.start_sync(addr(2), Some(id(2)));
    let sync = first_rpc(&drain(&mut harness.node)).unwrap();
    harness.node.handle_icmp_refusal(NOW, addr(2));
    let probe = first_rpc(&drain(&mut harness.node)).unwrap();
    assert_eq!([sync, probe].map(|rpc| harness.node.may_reuse_connection(rpc, id(2))), [true, false]);
}
