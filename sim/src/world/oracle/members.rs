//! The true state of all members: which nodes exist, which identities they had, and which of them runs.
//!
//! A member is a node id; it is named by its index here. The oracle also counts how many running nodes list each member
//! correctly, so that convergence can be asked for at any time.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use gossipd::node::Identity;
use gossipd::record::{NodeId, Status};

use super::observed_members::{Row, SharedRows};
use crate::world::host::{HostId, address_number};

/// The true state of one member.
#[derive(Debug)]
struct Node {
    id: NodeId,
    host: HostId,
    /// All its identities, in order.
    identities: Vec<Identity>,
    /// The identity that runs.
    running: Option<Identity>,
    /// The latest generation, and the highest incarnation known of it.
    incarnation: (u64, u16),
    /// The generation that left.
    left: Option<u64>,
    /// The generation that announced maintenance.
    maintenance: Option<u64>,
    rows: SharedRows,
    /// Running nodes that list it correctly.
    correct: usize,
}

/// All members that ever existed.
#[derive(Debug, Default)]
pub(in crate::world) struct MemberOracle {
    by_id: BTreeMap<NodeId, usize>,
    nodes: Vec<Node>,
    /// The members that ever had an address, by the address's number.
    by_address: Vec<Vec<usize>>,
    /// Pairs of members that an observer lists as active at one address, and since when.
    shared_addresses: BTreeMap<(HostId, usize, usize), u64>,
}

impl MemberOracle {
    /// The index of a node id; a new one for a new id.
    pub(in crate::world) fn add(&mut self, id: NodeId, host: HostId) -> usize {
        let next = self.nodes.len();
        let member = *self.by_id.entry(id).or_insert(next);
        if member == next {
            self.nodes.push(Node {
                id,
                host,
                identities: Vec::new(),
                running: None,
                incarnation: (0, 0),
                left: None,
                maintenance: None,
                rows: SharedRows::default(),
                correct: 0,
            });
        }
        member
    }

    pub(in crate::world) const fn count(&self) -> usize {
        self.nodes.len()
    }

    pub(in crate::world) fn find(&self, id: NodeId) -> Option<usize> {
        self.by_id.get(&id).copied()
    }

    pub(in crate::world) fn node_id(&self, member: usize) -> Option<NodeId> {
        self.nodes.get(member).map(|node| node.id)
    }

    pub(in crate::world) fn host(&self, member: usize) -> Option<HostId> {
        self.nodes.get(member).map(|node| node.host)
    }

    // ---- the true state ------------------------------------------------------------------------------------------

    /// A node runs with this identity from now on.
    pub(in crate::world) fn start(&mut self, member: usize, identity: Identity) {
        if let Some(node) = self.nodes.get_mut(member) {
            node.identities.push(identity);
            node.running = Some(identity);
            // A disk that has lost its generation may repeat it.
            if node.incarnation.0 != identity.generation {
                node.incarnation = (identity.generation, 0);
            }
        }
        if let Some(address) = address_number(identity.addr) {
            if self.by_address.len() <= address {
                self.by_address.resize_with(address + 1, Vec::new);
            }
            if let Some(members) = self.by_address.get_mut(address).filter(|members| !members.contains(&member)) {
                members.push(member);
            }
        }
    }

    /// The node with identity `ended` has stopped. `clone`: another node with the same id that still runs.
    pub(in crate::world) fn stop(&mut self, member: usize, ended: Option<Identity>, clone: Option<Identity>) {
        if let Some(node) = self.nodes.get_mut(member).filter(|node| node.running == ended) {
            node.running = clone;
        }
    }

    pub(in crate::world) fn leave(&mut self, member: usize, generation: u64) {
        if let Some(node) = self.nodes.get_mut(member) {
            node.left = Some(generation);
        }
    }

    pub(in crate::world) fn announce_maintenance(&mut self, member: usize, generation: u64) {
        if let Some(node) = self.nodes.get_mut(member) {
            node.maintenance = Some(generation);
        }
    }

    pub(in crate::world) fn running(&self, member: usize) -> Option<Identity> {
        self.nodes.get(member)?.running
    }

    pub(in crate::world) fn last_identity(&self, member: usize) -> Option<Identity> {
        self.nodes.get(member)?.identities.last().copied()
    }

    pub(in crate::world) fn had_identity(&self, member: usize, identity: Identity) -> bool {
        self.nodes.get(member).is_some_and(|node| node.identities.contains(&identity))
    }

    pub(in crate::world) fn had_address(&self, member: usize, addr: SocketAddr) -> bool {
        self.nodes.get(member).is_some_and(|node| node.identities.iter().any(|identity| identity.addr == addr))
    }

    /// Whether this generation, or a later one, has left.
    pub(in crate::world) fn has_left(&self, member: usize, generation: u64) -> bool {
        self.nodes.get(member).is_some_and(|node| Some(generation) <= node.left)
    }

    /// Whether this generation, or a later one, has left or announced maintenance.
    pub(in crate::world) fn is_away(&self, member: usize, generation: u64) -> bool {
        self.nodes.get(member).is_some_and(|node| Some(generation) <= node.left.max(node.maintenance))
    }

    /// Whether a member has had a generation that was not above all of its earlier ones, as after the loss of its disk.
    pub(in crate::world) fn has_gone_back(&self, member: usize) -> bool {
        let identities = self.nodes.get(member).map(|node| node.identities.as_slice()).unwrap_or_default();
        !identities.is_sorted_by(|earlier, later| earlier.generation < later.generation)
    }

    /// Whether a member has had one generation twice. The process between both may have ended before any node heard of it.
    pub(in crate::world) fn has_repeated(&self, member: usize) -> bool {
        let identities = self.nodes.get(member).map(|node| node.identities.as_slice()).unwrap_or_default();
        identities.iter().map(|identity| identity.generation).collect::<BTreeSet<_>>().len() < identities.len()
    }

    /// The highest known incarnation of a generation; none: it is not the latest generation.
    pub(in crate::world) fn incarnation(&self, member: usize, generation: u64) -> Option<u16> {
        let (latest, incarnation) = self.nodes.get(member)?.incarnation;
        (latest == generation).then_some(incarnation)
    }

    pub(in crate::world) fn raise_incarnation(&mut self, member: usize, incarnation: u16) {
        if let Some(node) = self.nodes.get_mut(member) {
            node.incarnation.1 = node.incarnation.1.max(incarnation);
        }
    }

    // ---- what nodes list -----------------------------------------------------------------------------------------

    /// Whether a row is correct: the member is listed as ready with the identity that runs.
    pub(in crate::world) fn is_correct(&self, member: usize, row: Option<&Row>) -> bool {
        row.zip(self.running(member)).is_some_and(|(row, running)| row.seen() == (running, Status::Ready))
    }

    /// A running node lists `member` differently.
    pub(in crate::world) fn count_correct(&mut self, member: usize, was_correct: bool, is_correct: bool) {
        if let Some(node) = self.nodes.get_mut(member) {
            node.correct = node.correct + usize::from(is_correct) - usize::from(was_correct);
        }
    }

    pub(in crate::world) fn set_correct(&mut self, member: usize, correct: usize) {
        if let Some(node) = self.nodes.get_mut(member) {
            node.correct = correct;
        }
    }

    /// How many running nodes list `member` correctly.
    pub(in crate::world) fn correct(&self, member: usize) -> usize {
        self.nodes.get(member).map_or(0, |node| node.correct)
    }

    /// The number of correct rows of all running nodes.
    pub(in crate::world) fn all_correct(&self) -> usize {
        self.nodes.iter().map(|node| node.correct).sum()
    }

    /// The row, or an equal one that other observers hold.
    pub(in crate::world) fn share_row(&mut self, member: usize, row: Row) -> Option<Arc<Row>> {
        self.nodes.get_mut(member).map(|node| node.rows.share(row))
    }

    // ---- shared addresses ----------------------------------------------------------------------------------------

    /// The other members that ever had the address of a row.
    pub(in crate::world) fn others_at(&self, member: usize, row: &Row) -> impl Iterator<Item = usize> {
        let members = address_number(row.identity.addr).and_then(|address| self.by_address.get(address));
        members.into_iter().flatten().copied().filter(move |other| *other != member)
    }

    /// `observer` lists `member` as active at the address of the active member `other`, or at an address of its own.
    pub(in crate::world) fn note_shared_address(
        &mut self,
        observer: HostId,
        member: usize,
        other: Option<usize>,
        now_us: u64,
    ) {
        let pair = other.map(|other| (observer, member.min(other), member.max(other)));
        if !self.shared_addresses.is_empty() {
            self.shared_addresses.retain(|key, _| {
                let (by, one, two) = *key;
                by != observer || (one != member && two != member) || Some(*key) == pair
            });
        }
        if let Some(pair) = pair {
            self.shared_addresses.entry(pair).or_insert(now_us);
        }
    }

    /// Removes and returns the pairs that have been listed at one address since before `since_us`.
    pub(in crate::world) fn take_shared_addresses(&mut self, since_us: u64) -> Vec<((HostId, usize, usize), u64)> {
        let all = std::mem::take(&mut self.shared_addresses);
        let (old, recent) = all.into_iter().partition::<Vec<_>, _>(|(_, from_us)| *from_us < since_us);
        self.shared_addresses = recent.into_iter().collect();
        old
    }
}
