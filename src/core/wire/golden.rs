//! Golden bytes of all messages and stored values: encoded and decoded. `golden.txt` has them.
//!
//! A line of `golden.txt` never changes: nodes of other versions send and store these bytes. A new message or format is a
//! new line. [`golden`] checks what this version writes; [`recorded`] only returns the bytes, for formats that it no longer
//! writes. Messages contain recorded records, so a new format of a record adds its line only: see [`check_formats`].

use std::fmt::{Debug, Write as _};

use super::certificate::{Anchors, Certified, Credential, ca_digest, ca_tag, certified_member};
use super::claim::Claim;
use super::codec::{self, DATAGRAM_LIMIT, STREAM_LIMIT};
use super::endpoint_delta::{
    Body, Broadcast, BucketDigests, Change, Delta, DifferingBuckets, EndpointAck, EndpointReply, EndpointRequest,
    IHave, IWant, RingRange, Scope, TableProof, TableVersion, VersionRef,
};
use super::endpoint_delta::{ClaimedEndpoint, PLAIN_FORMAT};
use super::evidence::{Evidence, FailureReport, Incarnation};
use super::packet::tests::sample;
use super::packet::{ProbeMessage, ProbeResult, Section, SpecAck, StateDigest, Suspicion, Writer, sections};
use super::program_call::ProgramCall;
use super::reachability::{Callback, PeerView, ReachabilityMessage};
use super::relayed_ack::RelayedAck;
use super::rpc::{Deletions, Liveness, MemberBuckets, MemberDifferences, MemberEntry, Reply, Request};
use super::signed_meta::{Head, SignedMeta};
use super::signed_spec::{Batch, SignedSpec, SpecVersion, slot_hash, version_hash};
use super::spec_broadcast::{SpecBroadcast, SpecHave};
use super::{join_rpc, sealed_packet};
use crate::record::format::Since;
use crate::record::network::tests::{attachment, web};
use crate::record::network::{ENDPOINT_FORMAT, EndpointId, NetworkId};
use crate::record::spec::{CaPhase, CaStep, Hlc, SpecEntry, SpecValue, Subject, Timestamp, TokenLimits};
use crate::record::{Availability, ClusterId, Details, META_FORMAT, NodeId, NodeMeta, Protocols, Role, Version};

const CLUSTER: ClusterId = ClusterId::from_bytes([9; 16]);
const VERSION: Version = Version { generation: 7, seq: 300 };
const AT: Hlc = Hlc::from_ms(1_780_000_000_000);

fn id(n: u8) -> NodeId {
    NodeId::from_bytes([n; 16])
}

/// Hexadecimal. `04*16` is a byte that is there sixteen times, `CERTIFICATE` the one of [`credential`].
fn text_of(bytes: &[u8]) -> String {
    let certificate = recorded("certificate");
    if let Some(at) = bytes.windows(certificate.len()).position(|part| part == certificate) {
        return format!("{} CERTIFICATE {}", text_of(&bytes[..at]), text_of(&bytes[at + certificate.len()..]))
            .trim()
            .to_owned();
    }
    let mut text = String::new();
    for run in bytes.chunk_by(|previous, next| previous == next) {
        let _ = match run {
            [byte, _, _, _, ..] => write!(text, " {byte:02x}*{} ", run.len()),
            few => few.iter().try_for_each(|byte| write!(text, "{byte:02x}")),
        };
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn line(name: &str) -> Option<&'static str> {
    include_str!("golden.txt").lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

/// The bytes of a line.
#[track_caller]
pub(crate) fn recorded(name: &str) -> Vec<u8> {
    let item = |word: &str| {
        if word == "CERTIFICATE" {
            return recorded("certificate");
        }
        let (digits, times) = word.split_once('*').unwrap_or((word, "1"));
        let pairs = digits.as_bytes().chunks(2).map(|pair| std::str::from_utf8(pair).unwrap());
        let bytes: Vec<_> = pairs.map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect();
        bytes.repeat(times.parse().unwrap())
    };
    line(name).unwrap_or_else(|| panic!("golden.txt has no line {name:?}")).split(' ').flat_map(item).collect()
}

/// The bytes of a line. This version has to write the same.
#[track_caller]
pub(crate) fn golden(name: &str, written: &[u8]) -> Vec<u8> {
    assert_eq!(text_of(written), line(name).unwrap_or_default(), "{name}");
    recorded(name)
}

/// The name of the line with a record in one of its formats.
fn line_of(name: &str, format: u8) -> String {
    if format == 1 { name.to_owned() } else { format!("{name}, format {format}") }
}

/// Checks the body of a record in each of its formats. A format only appends fields, so the fields of the one before are
/// its beginning.
#[track_caller]
fn check_formats<T: PartialEq + Debug, E: Debug>(
    name: &str,
    format: u8,
    (written, value): (&[u8], &T),
    decode: impl Fn(Vec<u8>) -> Result<T, E>,
) {
    assert_eq!(&decode(golden(&line_of(name, format), written)).unwrap(), value);
    for earlier in 1..format {
        let body = recorded(&line_of(name, earlier));
        assert_eq!(body[0], earlier, "{name}");
        assert!(written[1..].starts_with(&body[1..]), "{name}: format {format} changes a field of format {earlier}");
        decode(body).unwrap();
    }
}

/// A manager with a certificate of 0.1.0.
fn credential() -> Credential {
    Credential::new(&recorded("certificate"), &recorded("private key")).unwrap()
}

fn anchors() -> Anchors {
    Anchors::new(&[recorded("CA certificate")]).unwrap()
}

fn signed_meta() -> SignedMeta {
    let head = Head {
        owner: id(1),
        version: VERSION,
        addr: ([10, 0, 0, 1], 7946).into(),
        session_key: [5; 32],
        signed_at_s: 1_700_000_000,
    };
    SignedMeta::sign_body(CLUSTER, &credential(), head, recorded("metadata body"))
}

fn entry(subject: Subject, value: SpecValue) -> SpecEntry {
    let timestamp = Timestamp { at: AT, signer: id(1) };
    SpecEntry { subject, value, reason: Some("why".to_owned()), deadline_ms: Some(300), timestamp }
}

fn drain() -> SignedSpec {
    SignedSpec::from_bytes(&recorded("spec: availability")).unwrap()
}

fn delta() -> Delta {
    let key = EndpointId::from_bytes([1; 16]).into();
    Delta {
        owner: id(4),
        scope: Scope::Network(NetworkId::from_bytes([8; 16])),
        since: Version { generation: 7, seq: 1 },
        history: vec![VERSION],
        proof: TableProof { content_hash: [0xc0; 32], signature: [0x51; 64] },
        changes: vec![
            Change { key, body: Some(Body::from_bytes(&recorded("endpoint"))) },
            Change { key: EndpointId::from_bytes([2; 16]).into(), body: None },
        ],
    }
}

#[test]
fn certificate_identifies_its_member() {
    let (certificate, ca) = (recorded("certificate"), recorded("CA certificate"));
    let expected = Certified { id: id(1), role: Role::Manager, role_assigned_at: AT };
    assert_eq!(certified_member(&certificate), Some(expected));
    assert_eq!(anchors().issuer(&certificate), Some(ca_tag(&ca)));
    golden("CA digest", &ca_digest(&ca));
}

#[track_caller]
fn check_section(name: &str, write: &dyn Fn(&mut Writer) -> bool, section: Section<'_>) {
    let mut writer = Writer::new(1_200);
    assert!(write(&mut writer), "{name}");
    assert_eq!(sections(&golden(name, &writer.finish())).as_deref(), Ok([section].as_slice()), "{name}");
}

#[test]
fn probes_in_datagrams() {
    let suspicion = Suspicion { generation: 7, incarnation: 300 };
    let (nonce, generation, incarnation) = (5, 7, 2);
    let report = |n| FailureReport { reporter: id(n), signature: [n; 64] };
    let result = |result, signature| ProbeMessage::IndirectResult { nonce, result, signature };
    let declared_down = |evidence| ProbeMessage::DeclaredDown { generation, incarnation, evidence };
    let probes = [
        ("ping", ProbeMessage::Ping { nonce, suspicion: None, challenge: None }),
        ("ping of a suspect", ProbeMessage::Ping { nonce, suspicion: Some(suspicion), challenge: Some(9) }),
        ("ack", ProbeMessage::Ack { nonce, generation, incarnation, signature: None }),
        ("signed ack", ProbeMessage::Ack { nonce, generation, incarnation, signature: Some([6; 64]) }),
        (
            "indirect request",
            ProbeMessage::IndirectRequest {
                nonce,
                target: id(3),
                generation,
                suspicion: Some(suspicion),
                window_ms: 120,
                challenge: 9,
            },
        ),
        ("indirect ack", result(ProbeResult::Ack { generation, incarnation }, Some([6; 64]))),
        ("indirect time-out", result(ProbeResult::Timeout, None)),
        ("indirect refusal", result(ProbeResult::Refused, None)),
        ("indirect silence", result(ProbeResult::Unresponsive, None)),
        ("indirect nothing", result(ProbeResult::Inconclusive, None)),
        ("heartbeat", ProbeMessage::Heartbeat { nonce, next_ms: 5_040 }),
        ("measured heartbeat", ProbeMessage::MeasuredHeartbeat { nonce, next_ms: 5_040, rtt_ms: 80 }),
        ("declared down by metadata", declared_down(Evidence::Metadata)),
        ("declared down by refutation", declared_down(Evidence::Refutation([6; 64]))),
        ("declared down by suspicion", declared_down(Evidence::Suspicion(report(2), None))),
        ("declared down by failure", declared_down(Evidence::Failure([report(2), report(3)], Some([6; 64])))),
    ];
    for (name, message) in probes {
        check_section(name, &|writer| writer.probe(&message), Section::Probe(message));
    }
}

#[test]
fn digests_metadata_and_specs_in_datagrams() {
    let nonce = 5;
    let digest = StateDigest { digest: [0xd1; 8], unix_s: 1_700_000_000 };
    check_section("state digest", &|writer| writer.digest(&digest), Section::Digest(digest));
    check_section(
        "endpoints digest",
        &|writer| writer.endpoints_digest([0xd2; 8]),
        Section::EndpointsDigest([0xd2; 8]),
    );
    let versions = vec![SpecVersion { slot: 300, timestamp: Timestamp { at: AT, signer: id(1) }, ca: 77 }];
    for (name, ack) in [("spec request", SpecAck::Request { nonce, versions }), ("spec ack", SpecAck::Ack { nonce })] {
        check_section(name, &|writer| writer.spec_ack(&ack), Section::SpecAck(ack.clone()));
    }
    let (ticket, signature) = (super::relayed_ack::Ticket { nonce, part: 1 }, [0x51; 64]);
    let versions = vec![SpecVersion { slot: 300, timestamp: Timestamp { at: AT, signer: id(1) }, ca: 0 }];
    let question =
        super::relayed_ack::Question { ticket, challenge: 9, subject: super::relayed_ack::Subject::Specs(versions) };
    golden("text: relayed ack", &question.signed_text(CLUSTER, id(2)));
    for (name, message) in [
        ("relayed ack: ask", RelayedAck::Ask { target: id(2), question: question.clone() }),
        ("relayed ack: question", RelayedAck::Question { asker: id(1), question }),
        ("relayed ack: answer", RelayedAck::Answer { asker: id(1), ticket, signature }),
        ("relayed ack: confirmed", RelayedAck::Confirmed { target: id(2), ticket, signature }),
    ] {
        check_section(name, &|writer| writer.relayed_ack(&message), Section::RelayedAck(message.clone()));
    }
    let specs = [drain()];
    check_section(
        "spec entries",
        &|writer| writer.specs(specs.iter()) == 1,
        Section::Specs(Batch::by_signer(specs.iter()).remove(0)),
    );
    let broadcasts = vec![SpecBroadcast::new(&drain(), Some(RingRange(300)))];
    let written = |writer: &mut Writer| writer.spec_broadcasts(&broadcasts) == 1;
    check_section("spec broadcast", &written, Section::SpecBroadcasts(broadcasts.clone()));
    let timestamp = Timestamp { at: AT, signer: id(1) };
    let have = vec![SpecHave { slot: 300, timestamp, is_large: true, range: Some(RingRange(300)) }];
    check_section("spec announcement", &|writer| writer.spec_have(&have) == 1, Section::SpecHave(have.clone()));
    check_section("wanted specs", &|writer| writer.spec_want(&[300]) == 1, Section::SpecWant(vec![300]));
    let meta = signed_meta();
    check_section("metadata", &|writer| writer.meta(std::iter::once(&meta)) == 1, Section::Meta(vec![meta.clone()]));
    let wanted = |writer: &mut Writer| {
        writer.meta_wanted([id(3), id(4)].into_iter());
        true
    };
    check_section("metadata request", &wanted, Section::MetaWanted(vec![id(3), id(4)]));
    let notices = vec![(id(3), VERSION)];
    check_section(
        "metadata notice",
        &|writer| writer.meta_notices(&notices) == 1,
        Section::MetaNotices(notices.clone()),
    );
    check_section(
        "metadata reminder",
        &|writer| writer.meta_reminders(&notices) == 1,
        Section::MetaReminders(notices.clone()),
    );
    let windows = vec![(id(3), VERSION, 9_000)];
    check_section(
        "maintenance window",
        &|writer| writer.maintenance(&windows) == 1,
        Section::Maintenance(windows.clone()),
    );
    check_section("swim packet", &|writer| writer.swim(b"packet"), Section::Swim(b"packet"));
}

#[test]
fn endpoint_tables_in_datagrams() {
    let (nonce, scope, owner) = (5, Scope::Attachments, id(4));
    let reference = VersionRef { scope, owner, version: VERSION };
    let range = Some(RingRange(300));
    let mut broadcasts = Vec::new();
    Broadcast::append(range, &codec::encode(&delta()), &mut broadcasts);
    check_section(
        "deltas",
        &|writer| writer.deltas(&broadcasts),
        Section::Deltas(vec![Broadcast { range, delta: delta() }]),
    );
    let have = vec![IHave { scope, owner, version: VERSION, is_large: true, range }];
    check_section("ihave", &|writer| writer.ihave(&have) == 1, Section::IHave(have.clone()));
    let want = vec![IWant { scope, owner, since: VERSION }];
    check_section("iwant", &|writer| writer.iwant(&want) == 1, Section::IWant(want.clone()));
    let acks = [
        ("endpoint request", EndpointAck::Request { nonce, version: reference }),
        ("endpoint ack", EndpointAck::Ack { nonce }),
        ("endpoint refusal", EndpointAck::NotAttached { nonce }),
    ];
    for (name, ack) in acks {
        check_section(name, &|writer| writer.endpoint_ack(&ack), Section::EndpointAck(ack));
    }
}

#[test]
fn reachability_test_in_datagrams() {
    let nonce = 5;
    let view = PeerView {
        received_bytes_max: 1_200,
        callback: Callback::Untrusted,
        unix_ms: 300,
        packet_version: 1,
        rpc_version: 1,
    };
    let messages = [
        ("reachability probe", ReachabilityMessage::Probe { nonce, round: 2, timeout_ms: 300 }),
        ("reachability echo", ReachabilityMessage::Echo { nonce, round: 2, view }),
    ];
    for (name, message) in messages {
        check_section(name, &|writer| writer.reachability(&message, 40), Section::Reachability(message.clone()));
    }
}

#[test]
fn sealed_datagram() {
    let channel = |me: u8, peer: u8| {
        let mut channel = sealed_packet::Channel::new(CLUSTER, id(me), [me; 32]);
        let session_key = sealed_packet::Channel::new(CLUSTER, id(peer), [peer; 32]).session_key();
        let meta = signed_meta();
        let head = Head { owner: id(peer), session_key, ..meta.head };
        channel.set_peer(SignedMeta { head, ..meta }.into());
        channel
    };
    let sealed = channel(1, 2).seal(id(2), b"hello").unwrap();
    let mut datagram = golden("sealed datagram", &sealed);
    let mut receiver = channel(2, 1);
    let opened = receiver.open(&mut datagram).unwrap();
    assert_eq!((opened.sender, opened.payload), (id(1), b"hello".as_slice()));
}

fn suspect() -> MemberEntry {
    MemberEntry {
        meta: signed_meta(),
        incarnation: 2,
        liveness: Liveness::Suspect,
        evidence: Evidence::Refutation([6; 64]),
        maintenance_ms: 9_000,
    }
}

#[test]
fn requests_to_members() {
    let member = suspect();
    let versions = vec![SpecVersion { slot: 300, timestamp: Timestamp { at: AT, signer: id(1) }, ca: 77 }];
    let specs = Batch::by_signer([drain()].iter());
    let (scope, owner) = (Scope::Attachments, id(4));
    let requests = [
        ("RPC sync", Request::Sync { sender: Box::new(member.clone()), members: Some([1; 16]), specs: [2; 16] }),
        ("RPC members", Request::PushMembers { members: vec![member.clone()] }),
        (
            "RPC probe",
            Request::Alive { suspicion: Some(Suspicion { generation: 7, incarnation: 2 }), challenge: Some(9) },
        ),
        ("RPC comparison of specs", Request::CompareSpecs { from: 1, to: u64::MAX, versions: versions.clone() }),
        ("RPC specs", Request::PushSpecs { specs: specs.clone() }),
        ("RPC request of metadata", Request::FetchMeta { owners: vec![id(3)] }),
        ("RPC question for specs", Request::HasSpecs { have: versions }),
        (
            "RPC comparison of endpoints",
            Request::Endpoints(EndpointRequest::Compare(vec![BucketDigests {
                scope,
                digest: [3; 16],
                buckets: vec![300, 5],
            }])),
        ),
        (
            "RPC request of deltas",
            Request::Endpoints(EndpointRequest::Fetch {
                wants: vec![IWant { scope, owner, since: VERSION }],
                deltas: vec![delta()],
            }),
        ),
        (
            "RPC question for endpoints",
            Request::Endpoints(EndpointRequest::HasVersion(VersionRef { scope, owner, version: VERSION })),
        ),
        ("RPC reachability", Request::TestReachability { nonce: 7, timeout_ms: 300 }),
        ("RPC comparison of buckets", Request::CompareSpecBuckets { digests: vec![300, 5] }),
        ("RPC request for specs", Request::FetchSpecs { slots: vec![300] }),
        ("RPC request for deletions", Request::FetchDeletions { from: 300 }),
        (
            "RPC comparison of members",
            Request::CompareMembers { bucket_count: 512, buckets: vec![300], versions: vec![(&suspect()).into()] },
        ),
    ];
    for (name, request) in requests {
        assert_eq!(Request::from_bytes(&golden(name, &request.to_bytes())), Ok(request), "{name}");
    }
    let call = ProgramCall { task: "web.1".to_owned(), request: "logs".to_owned() };
    assert_eq!(ProgramCall::from_bytes(&golden("program call", &call.to_bytes())), Ok(call));
}

#[test]
fn replies_of_members() {
    let specs = Batch::by_signer([drain()].iter());
    let owner = id(4);
    let bucket = DifferingBuckets {
        scope: Scope::Attachments,
        bucket_count: 2,
        buckets: vec![1],
        versions: vec![TableVersion { owner, version: VERSION, hash: 300 }],
    };
    let view = PeerView {
        received_bytes_max: 1_200,
        callback: Callback::Pending,
        unix_ms: 300,
        packet_version: 1,
        rpc_version: 1,
    };
    let replies = [
        ("RPC state", Reply::State { members: Some(vec![suspect()]), specs: [2; 16], endpoints: [3; 16] }),
        ("RPC done", Reply::Done),
        ("RPC leaving", Reply::Leaving),
        ("RPC alive", Reply::Alive { generation: 7, incarnation: 2, signature: Some([6; 64]) }),
        ("RPC different specs", Reply::SpecDifferences { specs: specs.clone(), wanted: vec![300], until: u64::MAX }),
        ("RPC metadata", Reply::Meta(vec![signed_meta()])),
        ("RPC fetched specs", Reply::Specs(specs.clone())),
        ("RPC has specs", Reply::HasSpecs(true)),
        ("RPC removed", Reply::Removed(specs[0].clone())),
        ("RPC different endpoints", Reply::Endpoints(EndpointReply::Differences(vec![bucket]))),
        (
            "RPC deltas",
            Reply::Endpoints(EndpointReply::Deltas {
                deltas: vec![delta()],
                more: true,
                was_new: false,
                excluded_owners: vec![owner],
            }),
        ),
        ("RPC has endpoints", Reply::Endpoints(EndpointReply::HasVersion(true))),
        ("RPC view", Reply::Reachability(view)),
        ("RPC refused", Reply::Refused("no".to_owned())),
        ("RPC different buckets", Reply::SpecBuckets { differing: 5 }),
        (
            "RPC deletions",
            Reply::Deletions(Deletions { signed: Vec::new(), collected: vec![(300, AT)], next: Some(301) }),
        ),
        (
            "RPC buckets of members",
            Reply::MemberBuckets {
                members: Vec::new(),
                buckets: MemberBuckets { count: 300, salt: 7, digests: vec![[5; 4]] },
                specs: [2; 16],
                endpoints: [3; 16],
            },
        ),
        (
            "RPC different members",
            Reply::MemberDifferences(MemberDifferences {
                members: Vec::new(),
                outdated: vec![id(3)],
                unlisted: vec![owner],
            }),
        ),
    ];
    for (name, reply) in replies {
        assert_eq!(Reply::from_bytes(&golden(name, &reply.to_bytes())), Ok(reply), "{name}");
    }
}

fn standing() -> join_rpc::Standing {
    let addr = ([10, 0, 0, 5], 7946).into();
    let (alone_since_ms, newer_ca, trusted, seeds) = (Some(300), Some(addr), vec![7], vec![addr]);
    join_rpc::Standing { process: [0xaa; 16], is_joined: true, alone_since_ms, newer_ca, trusted, seeds }
}

#[test]
fn joins_renewals_and_sync_of_managers() {
    use join_rpc::{Admission, CaSecret, FormerMember, Joiner, ManagerSecrets, Reply, Request, TokenRecord};
    let token = TokenRecord {
        role: Role::Worker,
        decided: Timestamp { at: AT, signer: id(1) },
        secret: Some([0xaa; 16]),
        expires_at_ms: Some(300),
        max_uses: Some(5),
        uses: vec![(id(1), 2)],
    };
    let revoked = TokenRecord { secret: None, expires_at_ms: None, max_uses: None, uses: Vec::new(), ..token.clone() };
    let ca = CaSecret { certificate: vec![0xca; 5], key: vec![0xcb; 5].into() };
    let secrets = ManagerSecrets { cas: vec![ca.clone()], tokens: vec![token.clone()], cert_expiry_s: 7_776_000 };
    let former = FormerMember { certificate: vec![0xcc; 5], signature: [6; 64] };
    let joiner = |former_member| {
        let (node_id, secret, public_key, proof) = (id(3), [0xaa; 16], [0xbb; 32], vec![0xdd; 64]);
        Request::Join(Joiner { node_id, secret, public_key, proof, former_member })
    };
    let requests = [
        ("join: managers?", Request::Managers),
        ("join: request", joiner(None)),
        ("join: former member", joiner(Some(former))),
        ("join: renewal", Request::Renew { public_key: [0xbb; 32], proof: vec![0xdd; 64], ca: [0xee; 32] }),
        ("join: manager sync", Request::ManagerSync { tokens: vec![token.clone(), revoked] }),
        ("join: reach an address", Request::Reach { secret: [0xaa; 16], addr: ([10, 0, 0, 5], 7946).into() }),
        ("join: diagnose", Request::Diagnose(id(3))),
        ("join: settings?", Request::Settings { ca: vec![0xca; 5], specs: Vec::new() }),
        ("join: standing?", Request::Standing),
    ];
    for (name, request) in requests {
        assert!(Request::from_bytes(&golden(name, &request.to_bytes())) == Ok(request), "{name}");
    }
    let admission = |role, manager| Admission {
        cluster: CLUSTER,
        role,
        certificate: vec![0xcc; 5],
        expires_at_ms: 300,
        trusted: vec![vec![0xca; 5]],
        contacts: vec![([10, 0, 0, 1], 7946).into(), (std::net::Ipv6Addr::LOCALHOST, 7946).into()],
        manager,
    };
    let renewed = |manager| Reply::Renewed { certificate: vec![0xcc; 5], expires_at_ms: 300, manager };
    let replies = [
        ("join: managers", Reply::Managers(vec![(id(1), ([10, 0, 0, 1], 7946).into())])),
        ("join: worker admitted", Reply::Admitted(Box::new(admission(Role::Worker, None)))),
        ("join: manager admitted", Reply::Admitted(Box::new(admission(Role::Manager, Some(secrets.clone()))))),
        ("join: worker renewed", renewed(None)),
        ("join: manager renewed", renewed(Some(secrets))),
        ("join: secrets", Reply::Secrets { tokens: vec![token], cas: vec![ca] }),
        ("join: refused", Reply::Refused("no".to_owned())),
    ];
    for (name, reply) in replies {
        assert!(Reply::from_bytes(&golden(name, &reply.to_bytes())) == Ok(reply), "{name}");
    }
    let reached = Reply::Reached(Some("no".to_owned()));
    let answer = golden("join: reached", &reached.answer_to(&recorded("join: reach an address")));
    assert!(Reply::from_bytes(&answer) == Ok(reached));
    let answers = [
        ("join: diagnosed", "join: diagnose", Reply::Diagnosed { now_ms: 300, is_removed: true }),
        ("join: settings", "join: settings?", Reply::Settings(Vec::new())),
        ("join: standing", "join: standing?", Reply::Standing(standing())),
    ];
    for (name, request, reply) in answers {
        assert!(Reply::from_bytes(&golden(name, &reply.answer_to(&recorded(request)))) == Ok(reply), "{name}");
    }
}

#[test]
fn spec_entries_are_decoded_and_verified() {
    let step = CaStep { certificate: recorded("CA certificate"), phase: CaPhase::Use };
    let limits = TokenLimits { secret_digest: Some([0xdd; 32]), expires_at_ms: Some(300), max_uses: Some(5) };
    let (node, cluster) = (Subject::Node(id(2)), Subject::Cluster);
    let label = |value: Option<&str>| SpecValue::Label("disk".to_owned(), value.map(str::to_owned));
    let register = |value: Option<&str>| SpecValue::Register("web".to_owned(), value.map(str::to_owned));
    let entries = [
        ("spec: availability", entry(node, SpecValue::Availability(Availability::Drain))),
        ("spec: role", entry(node, SpecValue::Role(Role::Manager))),
        ("spec: label", entry(node, label(Some("ssd")))),
        ("spec: no label", entry(node, label(None))),
        ("spec: removed", entry(node, SpecValue::Removed)),
        ("spec: token", entry(cluster, SpecValue::Token(Role::Worker, limits))),
        ("spec: CA", entry(cluster, SpecValue::Ca(step))),
        ("spec: register", entry(cluster, register(Some("x")))),
        ("spec: no register", SpecEntry { reason: None, deadline_ms: None, ..entry(cluster, register(None)) }),
    ];
    let proof = |signed: &SignedSpec| signed.verify(CLUSTER, &anchors(), id(1)).unwrap();
    for (name, spec) in entries {
        let written = SignedSpec::sign(&spec, CLUSTER, &credential()).to_bytes();
        let signed = SignedSpec::from_bytes(&golden(name, &written)).unwrap();
        assert_eq!(
            (signed.entry().as_ref(), proof(&signed).certified),
            (Ok(&spec), credential().certified()),
            "{name}"
        );
        golden(&format!("{name}, slot"), &slot_hash(&spec.slot()).to_be_bytes());
    }
    let signer = Certified { id: id(1), role: Role::Manager, role_assigned_at: Hlc::from_bits(300) };
    let written = drain().re_sign(signer, CLUSTER, &credential()).to_bytes();
    let signed = SignedSpec::from_bytes(&golden("spec: signed again", &written)).unwrap();
    assert_eq!((proof(&signed).certified, proof(&signed).re_signed_by), (signer, Some(credential().certified())));
    let version = SpecVersion { slot: 300, timestamp: Timestamp { at: AT, signer: id(1) }, ca: 77 };
    golden("hash of a spec version", &version_hash(version).to_be_bytes());
}

#[test]
fn node_metadata_is_decoded_and_verified() {
    let written = SignedMeta::sign(CLUSTER, &credential(), signed_meta().head, &sample());
    check_formats("metadata body", META_FORMAT, (&written.body, &sample()), |body| {
        SignedMeta { body, ..written.clone() }.meta()
    });
    // Format 1 does not have the last four fields.
    let of_format_1 = |meta| {
        let protocols = Since(Protocols { oldest: 1, latest: 1 });
        NodeMeta {
            protocols,
            services_agent: Since(None),
            shuts_down: Since(false),
            cannot_store: Since(false),
            ..meta
        }
    };
    assert_eq!(signed_meta().meta(), Ok(of_format_1(sample())));
    let labels = [("rack".to_owned(), "7".to_owned())];
    let details = Details {
        certificate_expires_at_ms: 300,
        certificate_ca: 77,
        reserve_ca: 78,
        leader_term: Some(8),
        cpus: 4,
        memory_bytes: 1 << 34,
        labels: labels.clone().into(),
        metadata: labels.into(),
    };
    let meta = NodeMeta {
        left: true,
        maintenance_s: 10,
        details,
        shuts_down: Since(true),
        cannot_store: Since(true),
        ..sample()
    };
    let signed = SignedMeta::sign(CLUSTER, &credential(), signed_meta().head, &meta);
    let bytes = golden(&line_of("metadata with details", META_FORMAT), &codec::encode(&signed));
    for (bytes, expected) in [(bytes, meta.clone()), (recorded("metadata with details"), of_format_1(meta))] {
        let decoded: SignedMeta = codec::decode::<_, STREAM_LIMIT>("", &bytes).unwrap();
        assert_eq!((decoded.meta(), decoded.verify(CLUSTER, &anchors())), (Ok(expected), Ok(credential().certified())));
    }
}

#[test]
fn node_metadata_with_tables_is_read_with_and_without_them() {
    let tables = vec![(Scope::Attachments, VERSION)];
    let written = SignedMeta::sign_with_tables(CLUSTER, &credential(), signed_meta().head, &sample(), &tables);
    let format = super::signed_meta::TABLES_FORMAT;
    check_formats("metadata body", format, (&written.body, &(sample(), tables)), |body| {
        let signed = SignedMeta { body, ..written.clone() };
        signed.meta().map(|meta| (meta, signed.tables()))
    });
}

#[test]
fn endpoints_and_attachments() {
    let written = Body::of_endpoint(&web(5)).unwrap();
    check_formats("endpoint", PLAIN_FORMAT, (written.as_bytes(), &web(5)), |body| Body::from_bytes(&body).endpoint());
    let claimed = ClaimedEndpoint { endpoint: web(5), claims: vec![Claim { takeovers: 2, since_ms: 300 }] };
    check_formats("endpoint", ENDPOINT_FORMAT, (claimed.body().unwrap().as_bytes(), &claimed), |body| {
        Body::from_bytes(&body).claimed()
    });
    let written = Body::of_attachment(&attachment(3)).unwrap();
    check_formats("attachment", PLAIN_FORMAT, (written.as_bytes(), &attachment(3)), |body| {
        Body::from_bytes(&body).attachment()
    });
    let bytes = golden("delta", &codec::encode(&delta()));
    assert_eq!(codec::decode::<Delta, DATAGRAM_LIMIT>("", &bytes), Ok(delta()));
}

#[test]
fn texts_that_nodes_sign() {
    let incarnation = Incarnation { node: id(3), generation: 7, number: 2 };
    golden("text: alive", &incarnation.alive_text(CLUSTER, None));
    golden("text: alive, challenged", &incarnation.alive_text(CLUSTER, Some(9)));
    golden("text: failure", &incarnation.failure_text(CLUSTER));
    golden("text: table", &delta().version_ref().signed_text(CLUSTER, &[0xc0; 32]));
    golden("text: key", &join_rpc::key_proof_text(&[0xca; 32], id(3)));
    golden("text: rejoin", &join_rpc::rejoin_text(&[0xca; 32], &[0xbb; 32]));
}
