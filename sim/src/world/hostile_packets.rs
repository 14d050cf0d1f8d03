//! Datagrams that no member sends: random bytes, datagrams sealed with foreign keys, replayed and misdirected ones. Nodes
//! must drop them.

use std::sync::Arc;

use gossipd::record::ClusterId;
use gossipd::wire::Channel;
use gossipd::wire::packet::{ProbeMessage, Writer};
use gossipd::wire::sealed_packet::PACKET_VERSION;
use rand::rngs::ChaCha12Rng;
use rand::{Rng, RngExt};

use super::World;
use super::host::{HostId, Input};

/// Kinds of hostile packets.
const KINDS: u32 = 6;
/// Largest sealed payload, in bytes.
pub(super) const PAYLOAD_BYTES_MAX: usize = 1_100;
/// Longest random datagram, in bytes.
const RANDOM_BYTES_MAX: usize = 1_400;

impl World {
    /// Delivers a datagram to the node on `host` at this moment.
    pub fn inject(&mut self, host: HostId, mut bytes: Vec<u8>) {
        self.trace.bytes(&bytes);
        self.with_node(host, |node, now| node.handle_datagram(now, &mut bytes));
    }

    /// Tells the node on `host` at this moment that the port of `other` is closed, as a forged ICMP message does.
    pub fn forge_refusal(&mut self, host: HostId, other: HostId) {
        let to = self.addr(other);
        self.arrive(host, Input::Refused { to });
    }

    /// Sends a hostile packet to `host`, and checks that it changes nothing.
    pub(crate) fn send_hostile_packet(&mut self, fault: u64, host: HostId, rng: &mut ChaCha12Rng) {
        let bytes = match rng.next_u32() % KINDS {
            0 => Some(random_bytes(rng)),
            1 => {
                let mut bytes = random_bytes(rng);
                bytes.iter_mut().take(1).for_each(|byte| *byte = PACKET_VERSION);
                Some(bytes)
            }
            2 => self.sealed_by_stranger(host, true, rng),
            3 => self.sealed_by_stranger(host, false, rng),
            // A node and its clone take turns in the lists of others, which forget the window of each key (`docs/security.md`).
            4 if self.hosts().any(|other| self.is_cloned(other)) => None,
            4 => self.earlier_datagram(host, rng),
            _ => {
                let other = HostId::new(rng.random_range(0..self.hosts.count().max(1)));
                if other == host { None } else { self.earlier_datagram(other, rng) }
            }
        };
        if let Some(bytes) = bytes.filter(|_| self.host(host).reads_datagrams()) {
            self.trace.bytes(&bytes);
            self.count_hit(fault);
            self.handle_hostile_datagram(host, bytes);
        }
    }

    /// From now on, keeps copies of the datagrams delivered to `host`.
    pub fn tap(&mut self, host: HostId) {
        self.host_mut(host).tap();
    }

    /// The datagrams that `host` has read since the last call.
    pub fn tapped(&mut self, host: HostId) -> Vec<Vec<u8>> {
        self.host_mut(host).take_tapped()
    }

    /// A genuine datagram that was delivered to `host` before.
    fn earlier_datagram(&self, host: HostId, rng: &mut ChaCha12Rng) -> Option<Vec<u8>> {
        let tapped = self.host(host).tapped();
        if tapped.is_empty() {
            return None;
        }
        tapped.get(rng.random_range(0..tapped.len())).cloned()
    }

    /// A message in the name of a member, sealed by a node of another cluster, or by one that does not have the member's
    /// session key.
    fn sealed_by_stranger(&self, host: HostId, other_cluster: bool, rng: &mut ChaCha12Rng) -> Option<Vec<u8>> {
        let victim = self.host(HostId::new(rng.random_range(0..self.hosts.count().max(1)))).node_id();
        let (mut name, mut seed) = ([0; 16], [0; 32]);
        rng.fill_bytes(&mut name);
        rng.fill_bytes(&mut seed);
        let cluster = if other_cluster { ClusterId::from_bytes(name) } else { self.cluster.id() };
        let mut channel = Channel::new(cluster, victim, seed);
        channel.set_peer(Arc::new(self.node(host)?.own_entry().meta));
        let mut payload = Writer::new(PAYLOAD_BYTES_MAX);
        payload.probe(&ProbeMessage::Ping { nonce: 1, suspicion: None, challenge: None });
        channel.seal(self.node_id(host), &payload.finish()).ok()
    }
}

fn random_bytes(rng: &mut ChaCha12Rng) -> Vec<u8> {
    let mut bytes = vec![0; rng.random_range(0..RANDOM_BYTES_MAX)];
    rng.fill_bytes(&mut bytes);
    bytes
}
