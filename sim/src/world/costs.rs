//! What work and bytes cost, in a world with [`Costs`]. The times are constants, so runs stay deterministic. They are rounded from
//! the benchmarks of `gossipd-core`.
//!
//! A process does one thing at a time: its inputs, its timers and what it sends wait until its earlier work is done. All of its datagrams and
//! connections share one uplink.

use gossipd::node::{Event, Node};
use rand::Rng as _;

use super::World;
use super::connections::Segment;
use super::host::{HostId, Spent};
use super::rng::Purpose;
use crate::scenario::plan::Costs;

/// To wake up, and to receive or send a datagram, in nanoseconds.
pub(super) const INPUT_NS: u64 = 10_000;
pub(super) const SEND_NS: u64 = 8_000;
/// Each side of a TLS handshake.
pub(super) const HANDSHAKE_NS: u64 = 300_000;
const SIGNATURE_NS: u64 = 45_000;
/// To tell listeners of a change.
const EVENT_NS: u64 = 10_000;
/// foca scans its list for each change of a member.
const SCAN_NS_PER_MEMBER: u64 = 4;
/// Most requests and replies of a sync go through the member list once.
const RPC_NS_PER_MEMBER: u64 = 30;
/// To encode or decode, and to encrypt or decrypt.
const RPC_NS_PER_BYTE: u64 = 2;

/// The headers of IP and TCP, and the payload of a full packet.
const PACKET_HEADER_BYTES: u64 = 52;
const PACKET_BYTES: u64 = 1_448;
pub(super) const FULL_PACKET_BYTES: u64 = PACKET_HEADER_BYTES + PACKET_BYTES;

/// The wire bytes of a segment with this payload, with its acknowledgements. A handshake has the certificates of both sides.
pub(super) const fn segment_bytes(segment: Segment, payload: usize) -> u64 {
    let (bytes, packets) = match segment {
        Segment::Syn | Segment::SynAck | Segment::Reset => (8, 0),
        Segment::ClientHello => (220, 1),
        Segment::ServerHello => (1_250, 1),
        Segment::Request => (1_000 + payload as u64, 1),
        // The end of the connection follows.
        Segment::Reply => (80 + payload as u64, 4),
    };
    bytes + (packets + bytes.div_ceil(PACKET_BYTES)) * PACKET_HEADER_BYTES
}

impl World {
    /// From now on, work and bytes take time.
    pub const fn charge(&mut self, costs: Option<Costs>) {
        self.costs = costs;
    }

    /// What a host has spent since [`World::reset_spent`].
    pub fn spent(&self, host: HostId) -> Spent {
        self.host(host).spent
    }

    pub(crate) fn reset_spent(&mut self) {
        self.hosts().for_each(|host| self.host_mut(host).spent = Spent::default());
    }

    pub(super) fn work(&mut self, host: HostId, time_ns: u64) {
        if self.costs.is_some() {
            let now_us = self.now_us();
            self.host_mut(host).work(now_us, time_ns);
        }
    }

    pub(super) fn work_on_message(&mut self, host: HostId, bytes: usize) {
        self.work(host, bytes as u64 * RPC_NS_PER_BYTE + self.running_count() * RPC_NS_PER_MEMBER);
    }

    pub(super) fn work_on_event(&mut self, host: HostId, event: &Event) {
        let time_ns = match event {
            // New metadata, and its certificate.
            Event::Member { .. } => 2 * SIGNATURE_NS + EVENT_NS + self.running_count() * SCAN_NS_PER_MEMBER,
            Event::Spec { .. } => SIGNATURE_NS + EVENT_NS,
            _ => EVENT_NS,
        };
        self.work(host, time_ns);
    }

    /// `before`: what [`Self::deltas_applied`] was.
    pub(super) fn work_on_deltas(&mut self, host: HostId, before: u64) {
        self.work(host, self.deltas_applied(host).saturating_sub(before) * SIGNATURE_NS);
    }

    pub(super) fn deltas_applied(&self, host: HostId) -> u64 {
        self.node(host).map_or(0, |node| node.stats().deltas_applied)
    }

    /// Passes bytes to the uplink of a host. Returns when they have left, if there are costs.
    pub(super) fn transmit(&mut self, host: HostId, bytes: u64) -> Option<u64> {
        let (Costs { megabits_per_s }, now_us) = (self.costs?, self.now_us());
        Some(self.host_mut(host).transmit(now_us, bytes, bytes * 8_000 / megabits_per_s))
    }

    /// Returns when a segment has left its sender.
    pub(super) fn transmit_segment(&mut self, [from, to]: [HostId; 2], segment: Segment, payload: usize) -> u64 {
        let bytes = segment_bytes(segment, payload);
        let Some(left_us) = self.transmit(from, bytes) else { return self.now_us() };
        self.host_mut(to).spent.received_bytes += bytes;
        // The payload is counted in a world without costs, too.
        self.count_rpc_bytes(from, usize::try_from(bytes).unwrap_or(usize::MAX).saturating_sub(payload));
        left_us
    }

    /// A new node first asks a manager among its contacts, which issues a certificate and names further contacts.
    pub(super) fn admit(&mut self, joiner: HostId) {
        let (now_us, host) = (self.now_us(), self.host(joiner));
        let is_manager = |other: &HostId| self.node(*other).is_some() && self.host(*other).is_manager();
        let manager = host.contacts().iter().filter_map(|addr| self.hosts.at(*addr)).find(is_manager);
        let Some(manager) = manager.filter(|_| self.costs.is_some() && host.process() == 0) else { return };
        let random = self.cluster.rng().named(Purpose::Names, &format!("{joiner}-contacts")).next_u64();
        let contacts = |node: &Node| node.join_contacts(self.host(manager).now(now_us), random);
        let contacts = self.node(manager).map(contacts).unwrap_or_default();
        self.host_mut(manager).begin_step();
        self.work(manager, HANDSHAKE_NS + 2 * SIGNATURE_NS);
        let bytes = segment_bytes(Segment::ServerHello, 0) + segment_bytes(Segment::Reply, 1_000 + 7 * contacts.len());
        let answered_us = self.transmit(manager, bytes).unwrap_or(now_us);
        self.work(joiner, (answered_us - now_us) * 1_000 + HANDSHAKE_NS);
        self.host_mut(joiner).add_contacts(contacts);
    }
}
