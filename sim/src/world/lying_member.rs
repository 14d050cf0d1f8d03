//! A lying member: it has a valid certificate and its own keys, but runs a modified program.
//!
//! It sends well-formed messages with false claims about other members. Its messages arrive at once: the worst case.
//! `sim/tests/it/lying_member.rs` shows which claims still change what honest nodes list.

use std::sync::Arc;

use gossipd::node::SwimState;
use gossipd::node::endpoints::store::EndpointStore;
use gossipd::record::spec::Hlc;
use gossipd::record::{NodeId, NodeMeta, Role, Version};
use gossipd::wire::certificate::Credential;
use gossipd::wire::codec;
use gossipd::wire::endpoint_delta::{Broadcast, Scope};
use gossipd::wire::evidence::{Evidence, FailureReport, Incarnation};
use gossipd::wire::packet::Writer;
use gossipd::wire::rpc::{Liveness, MemberEntry, Request};
use gossipd::wire::signed_meta::{Head, SignedMeta};
use rand::RngExt;
use rand::rngs::ChaCha12Rng;

use super::World;
use super::host::HostId;
use super::hostile_packets::PAYLOAD_BYTES_MAX;
use super::messages::Content;
use crate::scenario::write_workload::{NETWORK, network_id};

/// The number of the message `Gossip` in a SWIM packet.
const GOSSIP: u8 = 8;

/// A false claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lie {
    /// The victim has left.
    Left,
    /// The victim is in maintenance for ten minutes, so its failure would not be reported.
    Maintenance,
    /// The victim is alive, with this incarnation.
    Alive(u16),
    /// The victim does not answer the liar, in this incarnation.
    Suspect(u16),
    /// The victim is down.
    Down,
    /// A later process of the victim runs at the address of the liar.
    Moved,
    /// There is another member, with this number.
    Invented(u32),
    /// The victim's overlay traffic goes to the address of the liar.
    OverlayAddress,
}

impl Lie {
    const fn word(self) -> &'static str {
        match self {
            Self::Left => "left",
            Self::Maintenance => "maintenance",
            Self::Alive(_) => "alive",
            Self::Suspect(_) => "suspect",
            Self::Down => "down",
            Self::Moved => "moved",
            Self::Invented(_) => "invented",
            Self::OverlayAddress => "overlay-address",
        }
    }
}

impl World {
    /// The node on `liar` tells all other running nodes a lie about `victim`.
    pub fn lie(&mut self, liar: HostId, victim: HostId, lie: Lie) {
        self.record_message(liar, victim, Content::Lie { claim: lie.word() });
        if lie == Lie::OverlayAddress {
            self.host_mut(victim).allow_repeated_tables();
        }
        let own = self.cluster.ca().credential(self.node_id(liar), Role::Worker, Hlc::default());
        let honest: Vec<_> = self.running().filter(|host| *host != liar).collect();
        for host in honest {
            let Some(payload) = self.false_payload(&own, [liar, host, victim], lie) else { continue };
            self.send_payload(liar, host, &payload);
            if let Some(entry) = self.false_entry(&own, liar, victim, lie) {
                self.send_request(liar, host, &Request::PushMembers { members: vec![entry] }.to_bytes());
            }
        }
    }

    /// From now on, the node on `liar` is this mutant.
    #[cfg(feature = "mutants")]
    pub fn set_mutant(&mut self, liar: HostId, mutant: gossipd::node::Mutant) {
        if let Some(node) = self.host_mut(liar).node_mut().and_then(|node| node.gossipd_mut()) {
            node.set_mutant(mutant);
        }
    }

    /// Delivers any payload in a datagram of the node on `from`.
    pub fn send_payload(&mut self, from: HostId, to: HostId, payload: &[u8]) {
        let receiver = self.node_id(to);
        let datagram = self.host_mut(from).node_mut().and_then(|node| node.gossipd_mut()?.seal(receiver, payload));
        datagram.into_iter().for_each(|datagram| self.inject(to, datagram));
    }

    /// Delivers any RPC request of the node on `from`.
    pub fn send_request(&mut self, from: HostId, to: HostId, request: &[u8]) {
        self.trace.bytes(request);
        let peer = self.host(from).peer();
        self.with_node(to, |node, now| node.handle_request(now, peer, request, None));
    }

    /// The node on `liar` tells all others a random lie about a random host.
    pub(crate) fn tell_random_lie(&mut self, fault: u64, liar: HostId, rng: &mut ChaCha12Rng) {
        let victim = HostId::new(rng.random_range(0..self.hosts.count()));
        if victim == liar || !self.is_running(liar) {
            return;
        }
        let incarnation = match rng.random_range(0..6) {
            number @ 0..3 => number,
            3 => u16::MAX,
            4 => u16::MAX - 1,
            _ => rng.random(),
        };
        let lie = match rng.random_range(0..9) {
            0 => Lie::Left,
            1 => Lie::Maintenance,
            2 | 3 => Lie::Alive(incarnation),
            4 => Lie::Suspect(incarnation),
            5 => Lie::Down,
            6 => Lie::Moved,
            7 => Lie::OverlayAddress,
            _ => Lie::Invented(rng.random()),
        };
        self.count_hit(fault);
        self.lie(liar, victim, lie);
    }

    /// The metadata that the lie needs. The liar can copy the victim's certificate, but has only its own key.
    fn false_meta(&self, own: &Credential, liar: HostId, victim: HostId, lie: Lie) -> Option<SignedMeta> {
        let id = self.node_id(victim);
        let truth = self.node(liar)?.member_entries(self.host(liar).now(self.now_us()));
        let truth = truth.into_iter().find(|entry| entry.id() == id)?.meta;
        // Later than everything that the victim has written, and than the lie before.
        let later = Version { seq: self.now_us(), ..truth.head.version };
        let (mut head, mut meta, mut certificate) = (truth.head, truth.meta().ok()?, Arc::clone(&truth.certificate));
        match lie {
            Lie::Left => (head.version, meta) = (later, NodeMeta { left: true, ..meta }),
            Lie::Maintenance => (head.version, meta) = (later, NodeMeta { maintenance_s: 600, ..meta }),
            Lie::Moved => {
                let version = Version { generation: later.generation + 1, seq: 1 };
                head = Head { version, addr: self.addr(liar), ..head };
            }
            Lie::Invented(number) => {
                let [a, b, c, d] = number.to_be_bytes();
                let mut owner = [0xee; 16];
                owner.iter_mut().zip([a, b, c, d]).for_each(|(place, byte)| *place = byte);
                head = Head { owner: NodeId::from_bytes(owner), addr: ([10, b | 64, c, d], 7946).into(), ..head };
                certificate = Arc::clone(own.certificate());
            }
            Lie::Alive(_) | Lie::Suspect(_) | Lie::Down | Lie::OverlayAddress => return Some(truth),
        }
        let forged = SignedMeta::sign(self.cluster.id(), own, head, &meta);
        Some(SignedMeta { certificate, ..forged })
    }

    /// A false entry of a member list, for lies that a full-state sync can spread.
    fn false_entry(&self, own: &Credential, liar: HostId, victim: HostId, lie: Lie) -> Option<MemberEntry> {
        let (incarnation, liveness) = match lie {
            Lie::Alive(incarnation) => (incarnation, Liveness::Alive),
            Lie::Suspect(incarnation) => (incarnation, Liveness::Suspect),
            Lie::Down | Lie::Left => (0, Liveness::Down),
            Lie::OverlayAddress => return None,
            Lie::Maintenance | Lie::Moved | Lie::Invented(_) => (0, Liveness::Alive),
        };
        let meta = self.false_meta(own, liar, victim, lie)?;
        let evidence = self.false_evidence(own, &meta.head, (incarnation, liveness));
        let maintenance_ms = if lie == Lie::Maintenance { 600_000 } else { 0 };
        Some(MemberEntry { meta, incarnation, liveness, evidence, maintenance_ms })
    }

    /// What proves a false state. The liar signs in its own name, and in the name of others with its own key.
    fn false_evidence(&self, own: &Credential, head: &Head, (number, liveness): (u16, Liveness)) -> Evidence {
        let (cluster, of) =
            (self.cluster.id(), Incarnation { node: head.owner, generation: head.version.generation, number });
        let report = |reporter| FailureReport { reporter, signature: own.sign(&of.failure_text(cluster)) };
        let other =
            self.running().map(|host| self.node_id(host)).find(|id| ![own.certified().id, head.owner].contains(id));
        let refutation = Some(own.sign(&of.alive_text(cluster, None)));
        match liveness {
            Liveness::Alive => Evidence::Refutation(own.sign(&of.alive_text(cluster, None))),
            Liveness::Suspect => Evidence::Suspicion(report(own.certified().id), refutation),
            Liveness::Down => {
                Evidence::Failure([own.certified().id, other.unwrap_or(head.owner)].map(report), refutation)
            }
        }
    }

    /// A datagram's payload for `to`.
    fn false_payload(&self, own: &Credential, [liar, to, victim]: [HostId; 3], lie: Lie) -> Option<Vec<u8>> {
        let of = self.host(victim);
        let mut payload = Writer::new(PAYLOAD_BYTES_MAX);
        if lie == Lie::OverlayAddress {
            let (network, vtep) = (network_id(NETWORK), self.addr(liar).ip());
            let written =
                EndpointStore::new(of.node_id()).attach(of.generation(), network, "net".to_owned(), vtep, None);
            let mut delta = (**written.ok()?.deltas.first()?).clone();
            // The liar knows the version that the receiver has, and claims a much later one. It signs with its own key.
            let held = self.node(to)?.endpoints().version(Scope::Attachments, of.node_id());
            delta.history = vec![Version { seq: held.seq + self.now_us(), ..held }];
            let text = delta.version_ref().signed_text(self.cluster.id(), &delta.proof.content_hash);
            delta.proof.signature = own.sign(&text);
            let mut body = Vec::new();
            Broadcast::append(None, &codec::encode(&delta), &mut body);
            payload.deltas(&body);
            return Some(payload.finish());
        }
        let meta = self.false_meta(own, liar, victim, lie)?;
        let (sender, receiver) = (self.host(liar).identity()?, self.host(to).identity()?);
        let (incarnation, liveness) = match lie {
            Lie::Left | Lie::Down => (0, Liveness::Down),
            Lie::Alive(incarnation) => (incarnation, Liveness::Alive),
            Lie::Suspect(incarnation) => (incarnation, Liveness::Suspect),
            _ => (0, Liveness::Alive),
        };
        // The header of a packet: its sender, the receiver's generation, and the kind of message.
        let mut packet = codec::encode(&(sender.generation, sender.addr, 0_u16, receiver.generation, GOSSIP));
        let evidence = self.false_evidence(own, &meta.head, (incarnation, liveness));
        packet.extend(codec::encode(&(SwimState { identity: (&meta.head).into(), incarnation, liveness }, evidence)));
        payload.swim(&packet);
        payload.meta(std::iter::once(&meta));
        Some(payload.finish())
    }
}
