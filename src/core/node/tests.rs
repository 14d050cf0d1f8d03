//! Tests of the whole [`Node`]. Node 1 is under test. The test plays node 2: a member with valid keys, which may send
//! anything.

mod address_reuse;
mod admissions;
mod ca_rotation;
mod departed;
mod digests;
mod member_buckets;
mod member_sync;
mod own_generation;
mod probes;
mod protocols;
mod reachability_tests;
mod spec_acks;
mod spec_anti_entropy;
mod spec_broadcast;
mod spec_clocks;
mod spec_deletions;
mod spec_handover;
mod untrusted_input;

use std::collections::BTreeMap;

use foca::{Header, Message};

use super::members::foca_codec::Packet;
use super::*;
use crate::ca::fixture;
use crate::record::spec::{Hlc, SpecEntry, SpecValue, Subject, Timestamp};
use crate::record::{Availability, ClusterId, Details, Protocols, Role, Status};
use crate::wire::evidence::{Evidence, Incarnation};
use crate::wire::packet::{ProbeMessage, Writer, sections};
use crate::wire::rpc::{Digest, Liveness, MemberEntry};
use crate::wire::signed_meta::{Head, SignedMeta};

const NOW: Now = Now { mono: Instant::from_micros(1_000_000), unix_ms: 1_700_000_000_000 };

/// The time `ms` milliseconds after [`NOW`].
fn after(ms: u64) -> Now {
    Now { mono: NOW.mono + Duration::from_millis(ms), unix_ms: NOW.unix_ms + ms }
}

fn id(n: u8) -> NodeId {
    NodeId::from_bytes([n; 16])
}

fn addr(n: u8) -> SocketAddr {
    ([10, 0, 0, n], 7946).into()
}

fn identity(n: u8) -> Identity {
    Identity { id: id(n), generation: 1_700_000_000, addr: addr(n) }
}

fn update(identity: Identity, incarnation: u16, liveness: Liveness) -> SwimState {
    SwimState { identity, incarnation, liveness }
}

/// Node `n` as the peer of an RPC.
fn worker(n: u8) -> Peer {
    Peer { id: id(n), role: Role::Worker }
}

pub(crate) fn cluster() -> ClusterId {
    ClusterId::from_bytes([9; 16])
}

/// Node `n`'s end of the datagram channel. It is the same at each call.
fn channel(n: u8) -> Channel {
    Channel::new(cluster(), id(n), [n; 32])
}

pub(crate) fn node_meta(n: u8) -> NodeMeta {
    NodeMeta {
        hostname: format!("n{n}"),
        role: Role::Worker,
        availability: Availability::Active,
        data_path_addr: addr(n).ip(),
        agent_version: "1".to_owned(),
        os: "linux".to_owned(),
        arch: "x86_64".to_owned(),
        joined_at_ms: 0,
        started_generation: 1_700_000_000,
        left: false,
        maintenance_s: 0,
        details: Details::default(),
        protocols: Since::default(),
        services_agent: Since::default(),
        shuts_down: Since::default(),
        cannot_store: Since::default(),
    }
}

/// Metadata that node `n` has signed, for an identity of it.
fn signed_meta_of(identity: Identity, seq: u64, meta: &NodeMeta) -> SignedMeta {
    let Identity { id: owner, generation, addr } = identity;
    let session_key = channel(owner.as_bytes()[15]).session_key();
    let head =
        Head { owner, version: Version { generation, seq }, addr, session_key, signed_at_s: NOW.unix_ms / 1_000 };
    SignedMeta::sign(cluster(), &fixture::credential(cluster(), owner, meta.role, NOW.unix_ms), head, meta)
}

/// Metadata that node `n` has signed.
fn signed_meta(n: u8, seq: u64, meta: &NodeMeta) -> SignedMeta {
    signed_meta_of(identity(n), seq, meta)
}

/// An identity as an entry of a full-state sync.
fn entry_of(identity: Identity, liveness: Liveness) -> MemberEntry {
    let meta = signed_meta_of(identity, 1, &node_meta(identity.id.as_bytes()[15]));
    let evidence = evidence(&update(identity, 0, liveness));
    MemberEntry { meta, incarnation: 0, liveness, evidence, maintenance_ms: 0 }
}

/// Node `n` as an entry of a full-state sync.
fn member_entry(n: u8, liveness: Liveness) -> MemberEntry {
    entry_of(identity(n), liveness)
}

/// What node 1 starts with.
fn start(contacts: Vec<SocketAddr>, known_members: Vec<KnownMember>) -> Start {
    Start {
        cluster: cluster(),
        id: id(1),
        generation: identity(1).generation,
        addr: addr(1),
        meta: node_meta(1),
        anchors: fixture::anchor(cluster(), NOW.unix_ms).into(),
        credential: manager_credential(1),
        specs: Vec::new(),
        collected: Vec::new(),
        proofs: Vec::new(),
        tables: Vec::new(),
        seed: [1; 32],
        contacts,
        known_members,
        config: Config::patient(),
    }
}

/// What tests call of the parts of a node.
impl Node {
    fn metas_of(&self, owners: &[NodeId]) -> Vec<SignedMeta> {
        self.members.metas_of(&self.core, owners)
    }

    fn state_digest(&self) -> Digest {
        self.members.state_digest(&self.core, &self.spec)
    }

    fn start_sync(&mut self, to: SocketAddr, peer: Option<NodeId>) {
        let (members, mut parts) = self.split();
        members.start_sync(&mut parts, NOW, to, peer);
    }

    fn apply(&mut self, now: Now, swim: SwimState, broadcast: bool, cause: Cause) {
        let (members, mut parts) = self.split();
        members.apply(&mut parts, now, swim, broadcast, cause);
    }

    pub(super) fn forget_member(&mut self, now: Now, id: NodeId, cause: Cause) {
        let (members, mut parts) = self.split();
        members.forget_member(&mut parts, now, id, cause);
    }

    fn start_comparison(&mut self, now: Now, peer: Peer, to: SocketAddr) {
        self.spec.start_comparison(&mut self.core, now, peer, to, [0; 16]);
    }

    fn compare_specs(&self, (from, to): (u64, u64), theirs: &[SpecVersion]) -> Reply {
        self.spec.compare(from, to, theirs)
    }

    fn has_specs(&self, versions: &[SpecVersion]) -> bool {
        self.spec.has_stored(&self.core, versions)
    }
}

/// Node 1, and node 2's end of the datagram channel.
struct Harness {
    node: Node,
    peer: Channel,
}

impl Harness {
    /// Node 1 has joined through node 2.
    fn new() -> Self {
        Self::with_members(Vec::new())
    }

    /// Node 1 has joined through node 2, which listed other members, too.
    fn with_members(others: Vec<MemberEntry>) -> Self {
        let mut node = Node::new(start(vec![addr(2)], Vec::new()), NOW);
        node.handle_timeout(NOW);
        let sync = first_rpc(&drain(&mut node)).unwrap();
        let members = Some([vec![member_entry(2, Liveness::Alive)], others].concat());
        let reply = Reply::State { members, specs: [0; 16], endpoints: [0; 16] }.to_bytes();
        node.handle_reply(NOW, sync, Ok((worker(2), &reply)));
        merge_rest(&mut node, NOW);
        drain(&mut node);
        assert!(node.has_synced());
        let mut peer = channel(2);
        peer.set_peer(node.metas_of(&[id(1)]).remove(0).into());
        Self { node, peer }
    }

    /// Node 1 receives a payload from node 2. Returns the effects.
    fn receive(&mut self, payload: &[u8]) -> Vec<Effect> {
        self.receive_at(NOW, payload)
    }

    fn receive_at(&mut self, now: Now, payload: &[u8]) -> Vec<Effect> {
        let mut datagram = self.peer.seal(id(1), payload).unwrap();
        self.node.handle_datagram(now, &mut datagram);
        assert_eq!(self.node.member_list_errors(), [""; 0]);
        drain(&mut self.node)
    }

    /// Node 1 receives one SWIM update by gossip. The metadata of another node that is alive comes with it.
    fn receive_update(&mut self, about: Identity, incarnation: u16, liveness: Liveness) -> Vec<Effect> {
        let mut writer = Writer::new(4_000);
        if about.id != id(1) && liveness == Liveness::Alive {
            writer.meta(std::iter::once(&entry_of(about, liveness).meta));
        }
        assert!(writer.swim(&swim_packet(identity(1), Message::Gossip, &[update(about, incarnation, liveness)])));
        self.receive(&writer.finish())
    }

    /// Node 1 receives members over TLS.
    fn receive_push(&mut self, now: Now, members: Vec<MemberEntry>) {
        let push = Request::PushMembers { members }.to_bytes();
        self.node.handle_request(now, worker(2), &push).unwrap();
        merge_rest(&mut self.node, now);
    }

    fn drop_count(&self, cause: DropCause) -> u64 {
        self.node.stats().drops().find(|(found, _)| *found == cause).unwrap().1
    }

    fn status(&self, n: u8) -> Option<Status> {
        self.node.members().iter().find(|member| member.swim.identity.id == id(n)).map(|member| member.status)
    }
}

/// Lets a node merge all members that wait, without other timers.
pub(super) fn merge_rest(node: &mut Node, now: Now) {
    while node.core.timers.due(Alarm::MergeLists).is_some_and(|due| due <= now.mono + Duration::from_micros(1)) {
        node.core.timers.stop(Alarm::MergeLists);
        node.handle_alarm(now, Alarm::MergeLists);
    }
}

pub(super) fn drain(node: &mut Node) -> Vec<Effect> {
    std::iter::from_fn(|| node.poll_effect()).collect()
}

pub(super) fn first_rpc(effects: &[Effect]) -> Option<RpcId> {
    effects.iter().find_map(|effect| match effect {
        Effect::Rpc { id, .. } => Some(*id),
        _ => None,
    })
}

fn rpc_count(effects: &[Effect]) -> usize {
    effects.iter().filter(|effect| matches!(effect, Effect::Rpc { .. })).count()
}

fn datagram_count(effects: &[Effect]) -> usize {
    effects.iter().filter(|effect| matches!(effect, Effect::Send { .. })).count()
}

/// A SWIM packet from node 2 to `to`.
fn swim_packet(to: Identity, message: Message<Identity>, updates: &[SwimState]) -> Vec<u8> {
    let header = Header { src: identity(2), src_incarnation: 0, dst: to, message };
    let updates = updates.iter().map(|swim| (*swim, evidence(swim))).collect();
    Packet { header, updates }.encode_next(usize::MAX)
}

/// What node `n` signs with.
fn signer(n: u8) -> Signer {
    Signer::new(cluster(), fixture::credential(cluster(), id(n), Role::Worker, NOW.unix_ms))
}

/// What proves a state: signatures of the node itself, or of two others among nodes 1 to 3.
fn evidence(swim: &SwimState) -> Evidence {
    let of = swim.incarnation();
    let refutation = (of.number > 0).then(|| signer(of.node.as_bytes()[15]).sign_alive(of, None));
    let mut reporters = (1..=3).rev().filter(|n| id(*n) != of.node).map(|n| signer(n).report_failure(of));
    let reports = [reporters.next().unwrap(), reporters.next().unwrap()];
    match swim.liveness {
        Liveness::Alive if swim.incarnation == 0 => Evidence::Metadata,
        Liveness::Alive => Evidence::Refutation(signer(of.node.as_bytes()[15]).sign_alive(of, None)),
        Liveness::Suspect => Evidence::Suspicion(reports[1], refutation),
        Liveness::Down => Evidence::Failure(reports, refutation),
    }
}

fn swim_payload_to(to: Identity, message: Message<Identity>, updates: &[SwimState]) -> Vec<u8> {
    let mut writer = Writer::new(4_000);
    assert!(writer.swim(&swim_packet(to, message, updates)));
    writer.finish()
}

fn swim_payload(message: Message<Identity>, updates: &[SwimState]) -> Vec<u8> {
    swim_payload_to(identity(1), message, updates)
}

fn meta_payload(meta: &SignedMeta) -> Vec<u8> {
    let mut writer = Writer::new(1_100);
    assert_eq!(writer.meta(std::iter::once(meta)), 1);
    writer.finish()
}

/// A request for the metadata of node `n`.
fn meta_request(n: u8) -> Vec<u8> {
    let mut writer = Writer::new(1_100);
    writer.meta_wanted([id(n)].into_iter());
    writer.finish()
}

fn probe_payload(message: ProbeMessage) -> Vec<u8> {
    let mut writer = Writer::new(1_000);
    assert!(writer.probe(&message));
    writer.finish()
}

/// A spec entry, signed by the owner of the certificate.
fn sign_spec(credential: &Credential, at: Hlc, subject: Subject, value: SpecValue) -> SignedSpec {
    let timestamp = Timestamp { at, signer: credential.certified().id };
    let entry = SpecEntry { subject, value, reason: None, deadline_ms: None, timestamp };
    SignedSpec::sign(&entry, cluster(), credential)
}

fn manager_credential(n: u8) -> Credential {
    fixture::credential(cluster(), id(n), Role::Manager, NOW.unix_ms)
}
