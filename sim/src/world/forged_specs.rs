//! Specs that nodes must refuse: forged, altered, outdated, or signed by a node without the right to do so.

use gossipd::node::{Node, Peer};
use gossipd::record::spec::{CLOCK_MS_MAX, Hlc, SpecEntry, SpecField, SpecValue, Subject, Timestamp};
use gossipd::record::{Availability, ClusterId, NodeId, Role};
use gossipd::wire::certificate::Credential;
use gossipd::wire::rpc::Request;
use gossipd::wire::signed_spec::{Batch, SignedSpec};
use rand::rngs::ChaCha12Rng;
use rand::{Rng, RngExt};

use super::World;
use super::host::{EPOCH_UNIX_MS, HostId};
use super::test_ca::TestCa;

/// Kinds of forged specs.
const KINDS: u32 = 9;
/// Replayed specs are chosen from the latest ones.
const REPLAYED_MAX: usize = 32;

impl World {
    /// A member sends `host` a spec that it must refuse. Checks that nothing changes.
    pub(crate) fn send_forged_spec(&mut self, fault: u64, host: HostId, rng: &mut ChaCha12Rng) {
        // Genuine entries that wait would change the node, too.
        if !self.is_running(host)
            || self.host(host).is_paused()
            || self.node(host).is_some_and(Node::has_received_specs)
        {
            return;
        }
        let Some((what, signed)) = self.forged_spec(host, rng) else { return };
        let request = Request::PushSpecs { specs: Batch::by_signer(std::iter::once(&signed)) }.to_bytes();
        self.trace.bytes(&request);
        // The sender has a certificate, but not the keys of the CA.
        let sender = self.running().find(|other| *other != host).unwrap_or(host);
        let peer: Peer = self.host(sender).peer();
        // Deletions are not compared: a manager signs a deletion again when any member, also the forger, offers the deleted value.
        let values = |node: &Node| node.specs().into_iter().filter(|spec| !spec.is_deletion()).collect::<Vec<_>>();
        let state = |world: &Self| world.node(host).map(|node| (values(node), node.members()));
        let before = state(self);
        self.with_node(host, |node, now| node.handle_request(now, peer, &request, None));
        let is_unchanged = state(self) == before;
        self.count_hit(fault);
        self.checks.forged(host, is_unchanged, what);
    }

    fn forged_spec(&self, host: HostId, rng: &mut ChaCha12Rng) -> Option<(&'static str, SignedSpec)> {
        // A node and its clone have one id, and may have two roles.
        let with_role =
            |role| self.running().filter(move |other| self.host(*other).role() == role && !self.is_cloned(*other));
        let managers: Vec<_> = with_role(Role::Manager).collect();
        let manager = self.node_id(*managers.get(rng.random_range(0..managers.len().max(1)))?);
        let workers: Vec<_> = with_role(Role::Worker).collect();
        let worker = self.node_id(*workers.get(rng.random_range(0..workers.len().max(1)))?);
        let victim = self.node_id(HostId::new(rng.random_range(0..self.hosts.count())));
        let now_ms = EPOCH_UNIX_MS + self.now_us() / 1_000;
        let drain = SpecValue::Availability(Availability::Drain);
        let (ca, own_cluster, token) = (self.cluster.ca(), self.cluster.id(), Hlc::default());
        let other_cluster = ClusterId::from_bytes([rng.random(); 16]);
        let of_manager = || ca.credential(manager, Role::Manager, token);
        let of_worker = || ca.credential(worker, Role::Worker, token);
        let sign = |(subject, value), at_ms, signer, cluster, credential: &Credential| {
            SignedSpec::sign(&entry(subject, value, at_ms, signer), cluster, credential)
        };
        let other = if victim == worker { manager } else { victim };
        Some(match rng.next_u32() % KINDS {
            0 => {
                let foreign = TestCa::new(other_cluster).credential(manager, Role::Manager, token);
                ("a spec signed under another CA", sign((victim, drain), now_ms, manager, own_cluster, &foreign))
            }
            1 => {
                let signed = sign((other, drain), now_ms, worker, own_cluster, &of_worker());
                ("a spec of another node signed by a worker", signed)
            }
            2 => {
                let promotion = (worker, SpecValue::Role(Role::Manager));
                ("a worker's promotion of itself", sign(promotion, now_ms, worker, own_cluster, &of_worker()))
            }
            3 => {
                let removal = (other, SpecValue::Removed);
                ("a removal signed by a worker", sign(removal, now_ms, worker, own_cluster, &of_worker()))
            }
            4 => {
                let signed = sign((victim, drain), now_ms, manager, own_cluster, &of_worker());
                ("a spec signed by a worker in a manager's name", signed)
            }
            5 => {
                let signed = sign((victim, drain), now_ms, manager, other_cluster, &of_manager());
                ("a spec of another cluster", signed)
            }
            6 => {
                let stolen = ca.credential_with_key_of(manager, Role::Manager, token, worker);
                ("a spec signed with another key", sign((victim, drain), now_ms, manager, own_cluster, &stolen))
            }
            7 => {
                let late_ms = CLOCK_MS_MAX + 1;
                let signed = sign((worker, drain), late_ms, worker, own_cluster, &of_worker());
                ("a spec with a timestamp beyond the range", signed)
            }
            _ => self.altered_spec(host, rng)?,
        })
    }

    /// A genuine spec with one flipped bit, or one that was replaced by a later one.
    fn altered_spec(&self, host: HostId, rng: &mut ChaCha12Rng) -> Option<(&'static str, SignedSpec)> {
        let count = self.oracle.specs.all().len().min(REPLAYED_MAX);
        let accepted = self.oracle.specs.recent(rng.random_range(0..count.max(1)))?;
        let key = accepted.spec().key();
        let held = self.node(host)?.spec(&key);
        let is_outdated = held.is_some_and(|held| held.timestamp >= accepted.spec().timestamp);
        if is_outdated && !matches!(key.field, SpecField::Role | SpecField::Removed) && rng.random_range(0..2_u32) == 0
        {
            return Some(("an outdated spec", accepted.signed().clone()));
        }
        let mut bytes = accepted.signed().to_bytes();
        let bit = rng.random_range(0..bytes.len() * 8);
        bytes.get_mut(bit / 8).into_iter().for_each(|byte| *byte ^= 1 << (bit % 8));
        SignedSpec::from_bytes(&bytes).ok().map(|signed| ("a spec with one flipped bit", signed))
    }
}

fn entry(subject: NodeId, value: SpecValue, at_ms: u64, signer: NodeId) -> SpecEntry {
    let timestamp = Timestamp { at: Hlc::from_ms(at_ms), signer };
    SpecEntry { subject: Subject::Node(subject), value, reason: None, deadline_ms: None, timestamp }
}
