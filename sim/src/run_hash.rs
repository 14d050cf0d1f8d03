//! The hash of a run: equal hashes mean equal runs.
//!
//! FNV-1a with 128-bit constants, over eight bytes at a time: fast, and equal on all machines. It is not a
//! cryptographic hash.
//!
//! The input consists of bytes on the wire, and of the fields of events as numbers and encoded records. Names in the
//! code are no input, so a refactoring that keeps the behaviour keeps all hashes (`tests/it/reference.rs`).

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use gossipd::node::endpoints::store::{Conflict, RecordChange};
use gossipd::node::{Cause, Event, Member, micros};
use gossipd::record::NodeId;
use gossipd::wire::endpoint_delta::Body;

const OFFSET: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;

/// The hash so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunHash(u128);

impl Default for RunHash {
    fn default() -> Self {
        Self(OFFSET)
    }
}

impl fmt::Display for RunHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl RunHash {
    /// The value of the hash.
    pub(crate) const fn value(&self) -> u128 {
        self.0
    }

    /// Adds a number.
    pub fn number(&mut self, number: u64) {
        self.0 = (self.0 ^ u128::from(number)).wrapping_mul(PRIME);
    }

    /// Adds bytes and their length.
    pub fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        let (words, rest) = bytes.as_chunks::<8>();
        words.iter().for_each(|word| self.number(u64::from_le_bytes(*word)));
        rest.iter().for_each(|byte| self.number(u64::from(*byte)));
    }

    /// Adds the length, the first and the last eight bytes. The end of a sealed datagram depends on all bytes before
    /// it.
    pub fn digest(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        let ends = [bytes.first_chunk::<8>(), bytes.last_chunk::<8>()];
        ends.into_iter().flatten().for_each(|word| self.number(u64::from_le_bytes(*word)));
    }

    /// Adds an event.
    pub fn event(&mut self, event: &Event) {
        match event {
            Event::Member { revision, cause, old, new } => {
                self.number(*revision);
                self.cause(*cause);
                self.member(old.as_deref());
                self.member(new.as_deref());
            }
            Event::Health(health) => {
                self.number(u64::from(health.score));
                health.reasons.iter().for_each(|reason| self.number(*reason as u64));
            }
            Event::Spec { revision, cause: _, old, new } => {
                self.number(*revision);
                for spec in [old, new] {
                    let stamp = spec.as_ref().map(|spec| spec.timestamp);
                    self.number(stamp.map_or(0, |stamp| stamp.at.bits()));
                }
            }
            Event::Endpoints { revision, cause, change, down_since_ms, has_tables: _ } => {
                self.number(*revision);
                self.cause(*cause);
                self.change(change);
                [down_since_ms.0, down_since_ms.1].into_iter().for_each(|since_ms| self.number(since_ms.unwrap_or(0)));
            }
            Event::AddressConflict { revision, network, addr, old, new } => {
                self.number(*revision);
                self.bytes(network.as_bytes());
                self.ip(*addr);
                [old, new].into_iter().for_each(|conflict| self.conflict(conflict.as_ref()));
            }
            Event::Bookkeeping { change, .. } => self.change(change),
            Event::Removed(spec) => self.number(spec.timestamp.at.bits()),
            Event::Acked { nonce } | Event::ReachabilityTested { nonce } => self.number(u64::from(*nonce)),
            Event::Joined { with } => self.bytes(with.as_bytes()),
            Event::LeaveDone { acknowledged } => self.number(u64::from(*acknowledged)),
            Event::IdentityConflict { addr, generation, yields: gives_way } => {
                self.number(u64::from(*gives_way));
                addr.iter().for_each(|addr| self.addr(*addr));
                self.number(*generation);
            }
        }
    }

    /// Adds an address.
    pub fn addr(&mut self, addr: SocketAddr) {
        self.ip(addr.ip());
        self.number(u64::from(addr.port()));
    }

    fn ip(&mut self, addr: IpAddr) {
        match addr {
            IpAddr::V4(ip) => self.bytes(&ip.octets()),
            IpAddr::V6(ip) => self.bytes(&ip.octets()),
        }
    }

    fn cause(&mut self, cause: Cause) {
        let (number, node) = match cause {
            Cause::Gossip => (1, None),
            Cause::Contact => (2, None),
            Cause::Sync => (3, None),
            Cause::ProbeTimeout => (4, None),
            Cause::Left => (5, None),
            Cause::Metadata => (6, None),
            Cause::Refuted => (7, None),
            Cause::Returned => (8, None),
            Cause::Reaped => (9, None),
            Cause::Replaced(node) => (10, Some(node)),
            Cause::Local => (11, None),
            Cause::Spec(node) => (12, Some(node)),
        };
        self.number(number);
        node.iter().for_each(|node: &NodeId| self.bytes(node.as_bytes()));
    }

    fn change(&mut self, change: &RecordChange) {
        match change {
            RecordChange::Attachment { owner, network, old, new } => {
                self.bytes(owner.as_bytes());
                self.bytes(network.as_bytes());
                for attachment in [old, new] {
                    self.body(attachment.as_deref().and_then(|attachment| Body::of_attachment(attachment).ok()));
                }
            }
            RecordChange::Endpoint { name, old, new } => {
                self.bytes(name.owner.as_bytes());
                self.bytes(name.network.as_bytes());
                self.bytes(name.id.as_bytes());
                for endpoint in [old, new] {
                    self.body(endpoint.as_deref().and_then(|endpoint| Body::of_endpoint(endpoint).ok()));
                }
            }
        }
    }

    fn body(&mut self, body: Option<Body>) {
        self.bytes(body.as_ref().map_or(&[], Body::as_bytes));
    }

    fn conflict(&mut self, conflict: Option<&Conflict>) {
        let Some(Conflict { network: _, addr: _, services, endpoints }) = conflict else { return self.number(0) };
        self.number(1 + services.len() as u64);
        services.iter().for_each(|service| self.bytes(service.as_bytes()));
        for (owner, id) in endpoints {
            self.bytes(owner.as_bytes());
            self.bytes(id.as_bytes());
        }
    }

    fn member(&mut self, member: Option<&Member>) {
        let Some(member) = member else { return self.number(0) };
        let Member {
            swim,
            status,
            since_ms,
            meta: record,
            heard,
            rtt,
            distance: _,
            tcp_only,
            is_unreached,
            is_cut_off,
            // It follows from the spec entries.
            is_admitted: _,
            spec: decided,
        } = member;
        self.bytes(swim.identity.id.as_bytes());
        self.number(swim.identity.generation);
        self.addr(swim.identity.addr);
        self.number(u64::from(swim.incarnation));
        self.number(*status as u64);
        self.number(*since_ms);
        self.number(heard.as_micros());
        self.number(rtt.map_or(0, |rtt| micros(rtt) + 1));
        self.number(u64::from(*tcp_only) + 2 * u64::from(*is_unreached) + 4 * u64::from(*is_cut_off));
        let stamps = [&decided.availability, &decided.role]
            .map(|setting| setting.as_ref().map_or(0, |entry| entry.timestamp.at.bits()));
        stamps.into_iter().for_each(|stamp| self.number(stamp));
        self.number(decided.labels.len() as u64);
        if let Some(record) = record {
            self.bytes(record.hostname.as_bytes());
            self.number(u64::from(record.left));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_depends_on_order_length_and_every_byte() {
        let hash = |parts: &[&[u8]]| {
            let mut trace = RunHash::default();
            parts.iter().for_each(|part| trace.bytes(part));
            trace
        };
        let different = [
            hash(&[]),
            hash(&[b""]),
            hash(&[b"a", b"b"]),
            hash(&[b"b", b"a"]),
            hash(&[b"ab"]),
            hash(&[b"12345678"]),
            hash(&[b"12345679"]),
            hash(&[b"123456789"]),
        ];
        for (n, a) in different.iter().enumerate() {
            assert!(different[n + 1..].iter().all(|b| a != b), "{n}");
        }
        assert_eq!(hash(&[b"ab"]).to_string().len(), 32);
    }
}
