//! Golden bytes and limits of sections.

use proptest::prelude::*;

use super::*;
use crate::ca::fixture;
use crate::record::format::Since;
use crate::record::{Availability, ClusterId, Details, NodeMeta, Protocols, Role};
use crate::wire::signed_meta::Head;

pub(crate) fn sample() -> NodeMeta {
    NodeMeta {
        hostname: "swarm1".to_owned(),
        role: Role::Manager,
        availability: Availability::Drain,
        data_path_addr: [10, 130, 27, 207].into(),
        agent_version: "0.1.0".to_owned(),
        os: "linux".to_owned(),
        arch: "x86_64".to_owned(),
        joined_at_ms: 1_520_863_886_000,
        started_generation: 7,
        left: false,
        maintenance_s: 0,
        details: Details::default(),
        protocols: Since(Protocols { oldest: 1, latest: 2 }),
        services_agent: Since(Some(2)),
        shuts_down: Since(false),
        cannot_store: Since(false),
    }
}

/// Signed metadata of node `n`.
pub(crate) fn signed(n: u8) -> SignedMeta {
    let owner = NodeId::from_bytes([n; 16]);
    let version = Version { generation: 7, seq: 1 };
    let head =
        Head { owner, version, addr: ([10, 0, 0, n], 7946).into(), session_key: [n; 32], signed_at_s: 1_700_000_000 };
    let cluster = ClusterId::from_bytes([9; 16]);
    SignedMeta::sign(cluster, &fixture::credential(cluster, owner, Role::Manager, 0), head, &sample())
}

#[test]
fn sections_round_trip_and_unknown_kinds_are_skipped() {
    let mut writer = Writer::new(2_000);
    assert!(writer.swim(b"packet"));
    let metas = [signed(1), signed(2)];
    assert_eq!(writer.meta(metas.iter()), 2);
    writer.meta_wanted([NodeId::from_bytes([9; 16])].into_iter());
    let mut payload = writer.finish();
    payload.extend_from_slice(&[200, 0, 1, 42]);
    assert_eq!(
        sections(&payload).unwrap(),
        vec![
            Section::Swim(b"packet"),
            Section::Meta(metas.to_vec()),
            Section::MetaWanted(vec![NodeId::from_bytes([9; 16])]),
            Section::Unknown(200),
        ]
    );
}

#[test]
fn golden_endpoint_sections() {
    use crate::record::network::NetworkId;
    use crate::wire::endpoint_delta::{Delta, RingRange, Scope, TableProof, VersionRef};
    let (owner, scope) = (NodeId::from_bytes([4; 16]), Scope::Network(NetworkId::from_bytes([9; 16])));
    let version = Version { generation: 7, seq: 2 };
    let range = Some(RingRange(2));
    let proof = TableProof { content_hash: [3; 32], signature: [4; 64] };
    let history = vec![version];
    let delta = Delta { owner, scope: Scope::Attachments, since: Version::NONE, history, proof, changes: vec![] };
    let mut broadcasts = Vec::new();
    Broadcast::append(range, &codec::encode(&delta), &mut broadcasts);
    let ihave = IHave { scope, owner, version, is_large: true, range: None };
    let iwant = IWant { scope, owner, since: version };
    let ack = EndpointAck::Request { nonce: 5, version: VersionRef { scope, owner, version } };
    let mut writer = Writer::new(1_000);
    assert!(writer.deltas(&broadcasts));
    assert_eq!((writer.ihave(&[ihave]), writer.iwant(&[iwant])), (1, 1));
    assert!(writer.endpoint_ack(&ack) && writer.endpoints_digest([0xd1; 8]));
    let payload = writer.finish();
    let hex: String = payload.iter().map(|byte| format!("{byte:02x}")).collect();
    let (owner, net) = ("04".repeat(16), "09".repeat(16));
    let expected = [
        format!("0900790102{owner}000000010702{}{}00", "03".repeat(32), "04".repeat(64)),
        format!("0a002501{net}{owner}07020100"),
        format!("0b002301{net}{owner}0702"),
        format!("0c0025000501{net}{owner}0702"),
        format!("0d0008{}", "d1".repeat(8)),
    ];
    assert_eq!(hex, expected.concat());
    let decoded = [
        Section::Deltas(vec![Broadcast { range, delta }]),
        Section::IHave(vec![ihave]),
        Section::IWant(vec![iwant]),
        Section::EndpointAck(ack),
        Section::EndpointsDigest([0xd1; 8]),
    ];
    assert_eq!(sections(&payload).unwrap(), decoded);
}

#[test]
fn empty_section_needs_room_for_its_header() {
    assert_eq!([0, 2, 3].map(|cap| Writer::new(cap).swim(&[])), [false, false, true]);
}

proptest! {
    #[test]
    fn decoding_any_payload_does_not_panic(payload in proptest::collection::vec(any::<u8>(), 0..1300)) {
        if let Ok(found) = sections(&payload) {
            for section in found {
                if let Section::Meta(metas) = section {
                    for meta in metas {
                        let _ = meta.meta();
                    }
                }
            }
        }
    }

    #[test]
    fn payload_never_exceeds_the_cap(cap in 0_usize..1200, swim in 0_usize..1300, count in 0_u8..70) {
        let mut writer = Writer::new(cap);
        writer.swim(&vec![0; swim]);
        let metas = vec![signed(1); count.into()];
        let written = writer.meta(metas.iter());
        writer.meta_wanted((0..count).map(|n| NodeId::from_bytes([n; 16])));
        let payload = writer.finish();
        prop_assert!(payload.len() <= cap);
        let read: usize = sections(&payload).unwrap().iter().map(|section| match section {
            Section::Meta(metas) => metas.len(),
            _ => 0,
        }).sum();
        prop_assert_eq!(read, written);
    }
}
