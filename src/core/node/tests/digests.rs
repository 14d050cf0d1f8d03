//! Digest messages: when a node answers them, and when a difference leads to anti-entropy.

use super::*;
use crate::wire::packet::StateDigest;

const PING: Message<Identity> = Message::Ping(1);

/// Which digests of a message differ from those of node 1.
#[derive(Clone, Copy)]
struct Differs {
    members: bool,
    endpoints: bool,
}

const NONE: Differs = Differs { members: false, endpoints: false };
const MEMBERS: Differs = Differs { members: true, endpoints: false };
const ENDPOINTS: Differs = Differs { members: false, endpoints: true };
const BOTH: Differs = Differs { members: true, endpoints: true };

fn digest_payload(node: &Node, message: Option<Message<Identity>>, differs: Differs) -> Vec<u8> {
    let mut writer = Writer::new(1_152);
    if let Some(message) = message {
        assert!(writer.swim(&swim_packet(identity(1), message, &[])));
    }
    let mut digest: [u8; 8] = node.state_digest()[..8].try_into().unwrap();
    if differs.members {
        digest[0] ^= 1;
    }
    assert!(writer.digest(&StateDigest { digest, unix_s: NOW.unix_ms / 1_000 }));
    if differs.endpoints {
        assert!(writer.endpoints_digest([7; 8]));
    }
    writer.finish()
}

impl Harness {
    /// Node 1 receives a digest message, beside a SWIM message if there is one. Returns how many digests it sends back.
    fn digest_replies(&mut self, message: Option<Message<Identity>>, differs: Differs) -> usize {
        let payload = digest_payload(&self.node, message, differs);
        let mut count = 0;
        for effect in self.receive(&payload) {
            let Effect::Send { mut bytes, .. } = effect else { continue };
            let opened = self.peer.open(&mut bytes).unwrap();
            let sections = sections(opened.payload).unwrap();
            count += sections.iter().filter(|section| matches!(section, Section::Digest(_))).count();
        }
        count
    }
}

#[test]
fn different_digest_is_answered_only_beside_a_swim_message() {
    let mut harness = Harness::new();
    assert_eq!(harness.digest_replies(Some(PING), NONE), 0);
    assert_eq!(harness.digest_replies(Some(PING), MEMBERS), 1);
    assert_eq!(harness.digest_replies(Some(PING), ENDPOINTS), 1);
    assert_eq!(harness.digest_replies(None, BOTH), 0);
    let stats = harness.node.stats();
    let received = |kind| stats.received().find(|(found, _)| *found == kind).map(|(_, traffic)| traffic.datagrams);
    assert_eq!(
        [PacketKind::Probe, PacketKind::Endpoints, PacketKind::Metadata].map(received),
        [Some(3), Some(1), Some(0)]
    );
}

/// When node 1 starts anti-entropy of endpoint tables, in milliseconds.
fn anti_entropy_after_ms(harness: &mut Harness) -> Option<u64> {
    let is_anti_entropy = |effect: &Effect| match effect {
        Effect::Rpc { request, .. } => matches!(Request::from_bytes(request), Ok(Request::Endpoints(_))),
        _ => false,
    };
    (0..2_000).step_by(100).find(|ms| {
        harness.node.handle_timeout(after(*ms));
        drain(&mut harness.node).iter().any(is_anti_entropy)
    })
}

#[test]
fn one_different_endpoint_digest_leads_to_anti_entropy() {
    let mut harness = Harness::new();
    harness.digest_replies(None, ENDPOINTS);
    assert_eq!(anti_entropy_after_ms(&mut harness), Some(800));
}

#[test]
fn equal_endpoint_digest_cancels_anti_entropy() {
    let mut harness = Harness::new();
    harness.digest_replies(None, ENDPOINTS);
    harness.digest_replies(None, NONE);
    assert_eq!(anti_entropy_after_ms(&mut harness), None);
}

/// Node 1 broadcasts the metadata of so many new members, of which the first one has gone down since. Returns how many
/// broadcasts are left after some digests.
fn broadcasts_after_digests(members: u8, differs: Differs) -> usize {
    let mut harness = Harness::new();
    harness.receive_push(NOW, (3..3 + members).map(|n| member_entry(n, Liveness::Alive)).collect());
    harness.node.apply(NOW, update(identity(3), 0, Liveness::Down), false, Cause::Gossip);
    for _ in 0..20 {
        assert_eq!(harness.digest_replies(None, differs), 0);
    }
    let [_, broadcasts, _] = harness.node.members.queue_lengths();
    broadcasts
}

#[test]
fn equal_digests_end_a_backlog_of_broadcasts_about_active_members() {
    assert_eq!(broadcasts_after_digests(120, NONE), 1, "a digest tells nothing about a member that is down");
    assert!(broadcasts_after_digests(120, MEMBERS) >= 120);
    assert!(broadcasts_after_digests(10, NONE) >= 10, "a few broadcasts keep all their sends");
}
