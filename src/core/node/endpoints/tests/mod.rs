//! Endpoint replication between a few whole nodes, on a simulated network with delay and loss.

mod anti_entropy;
mod arrivals;
mod broadcast_latency;
mod churn;
mod claims;
mod returns;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use rand::rngs::ChaCha12Rng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::ca::fixture;
use crate::node::tests::{cluster, node_meta};
use crate::node::{
    APPLIED_REPORT_TTL, Command, Config, Effect, Event, Instant, Node, PacketKind, Peer, PersistedTables, RpcError,
    RpcId, SharedCache, Start, micros,
};
use crate::record::network::tests::web;
use crate::record::network::{Endpoint, EndpointId, EndpointName};
use crate::record::{NodeMeta, Role};
use crate::wire::KeyAgreement;
use crate::wire::endpoint_delta::{Body, Change};
use crate::wire::rpc::Request;

pub(super) const EPOCH_MS: u64 = 1_700_000_000_000;
pub(super) const MS: u64 = 1_000;

pub(super) fn net() -> NetworkId {
    NetworkId::from_bytes([9; 16])
}

pub(super) fn id(n: usize) -> NodeId {
    let place = (n as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes();
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&place);
    bytes[8..].copy_from_slice(&place);
    NodeId::from_bytes(bytes)
}

pub(super) fn addr(n: usize) -> SocketAddr {
    ([10, 0, u8::try_from(n >> 8).unwrap(), u8::try_from(n & 255).unwrap()], 7946).into()
}

fn endpoint_id(n: u8) -> EndpointId {
    EndpointId::from_bytes([n; 16])
}

pub(super) fn meta(n: usize, generation: u64) -> NodeMeta {
    let (hostname, data_path_addr) = (format!("n{n}"), addr(n).ip());
    NodeMeta { hostname, data_path_addr, started_generation: generation, ..node_meta(0) }
}

/// An endpoint that does not fit into a datagram.
fn large() -> Endpoint {
    let labels = [("a".to_owned(), "v".repeat(30_000)), ("b".to_owned(), "v".repeat(29_000))];
    Endpoint { labels: labels.into_iter().collect(), ..web(5) }
}

/// Something that happens at a certain time.
enum Item {
    Datagram(usize, Vec<u8>),
    Request { from: usize, to: usize, id: RpcId, request: Vec<u8> },
    Reply { to: usize, id: RpcId, outcome: Result<(usize, Vec<u8>), RpcError> },
    Wake(usize),
}

/// The nodes, their disks, and the network between them.
pub(super) struct World {
    pub(super) now_us: u64,
    pub(super) nodes: Vec<Option<Node>>,
    /// How often each node was started.
    starts: Vec<u64>,
    pub(super) disks: Vec<PersistedTables>,
    queue: BTreeMap<(u64, u64), Item>,
    count: u64,
    wakes: Vec<u64>,
    rng: ChaCha12Rng,
    pub(super) loss_percent: u32,
    /// Nodes that datagrams do not reach.
    pub(super) deaf: BTreeSet<usize>,
    /// A node that reaches no other node, and that no other node reaches.
    cut_off: Option<usize>,
    /// A node whose datagrams pass, and whose connections fail.
    unconnectable: Option<usize>,
    pub(super) events: Vec<(u64, usize, Event)>,
    /// A start makes this endpoint unhealthy.
    withdrawn: Option<EndpointId>,
    is_disk_full: bool,
    /// Saves the time for signatures and key agreements.
    cache: SharedCache,
}

impl World {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            now_us: 1_000_000,
            nodes: (0..nodes).map(|_| None).collect(),
            starts: vec![0; nodes],
            disks: vec![PersistedTables::default(); nodes],
            queue: BTreeMap::new(),
            count: 0,
            wakes: vec![u64::MAX; nodes],
            rng: ChaCha12Rng::from_seed([3; 32]),
            loss_percent: 0,
            deaf: BTreeSet::new(),
            cut_off: None,
            unconnectable: None,
            events: Vec::new(),
            withdrawn: None,
            is_disk_full: false,
            cache: SharedCache::new(KeyAgreement::Simulated(|left, right| left ^ right)),
        }
    }

    /// All nodes have joined, and are attached to the network.
    pub(super) fn attached(nodes: usize) -> Self {
        let mut world = Self::new(nodes);
        for n in 0..nodes {
            world.start(n);
        }
        world.run_for(3_000 * MS);
        for n in 0..nodes {
            world.attach(n);
        }
        world.run_for(3_000 * MS);
        for n in 0..nodes {
            assert_eq!(world.node(n).endpoints().attached(net()).count(), nodes, "{n}");
        }
        world
    }

    pub(super) fn now(&self) -> Now {
        Now { mono: Instant::from_micros(self.now_us), unix_ms: EPOCH_MS + self.now_us / 1_000 }
    }

    pub(super) fn start(&mut self, n: usize) {
        self.starts[n] += 1;
        let generation = EPOCH_MS / 1_000 + self.starts[n];
        let contacts = (0..self.nodes.len().min(2)).filter(|other| *other != n).map(addr).collect();
        let mut seed = [u8::try_from(n & 255).unwrap(); 32];
        (seed[0], seed[1]) = (u8::try_from(n >> 8).unwrap(), u8::try_from(self.starts[n]).unwrap());
        let start = Start {
            cluster: cluster(),
            id: id(n),
            generation,
            addr: addr(n),
            meta: meta(n, generation),
            anchors: fixture::anchor(cluster(), EPOCH_MS).into(),
            credential: fixture::credential(cluster(), id(n), Role::Worker, EPOCH_MS),
            specs: Vec::new(),
            collected: Vec::new(),
            proofs: Vec::new(),
            tables: self.disks[n].tables(),
            seed,
            contacts,
            known_members: Vec::new(),
            config: Config::patient(),
        };
        let new_state =
            |name: EndpointName, _: &Endpoint| (Some(name.id) == self.withdrawn).then_some(EndpointState::Unhealthy);
        let mut node = Node::withdrawing(start, self.now(), new_state);
        node.use_cache(&self.cache);
        self.nodes[n] = Some(node);
        self.wakes[n] = u64::MAX;
        self.flush(n);
    }

    pub(super) fn stop(&mut self, n: usize) {
        self.nodes[n] = None;
    }

    pub(super) fn node(&self, n: usize) -> &Node {
        self.nodes[n].as_ref().unwrap()
    }

    pub(super) fn node_mut(&mut self, n: usize) -> &mut Node {
        self.nodes[n].as_mut().unwrap()
    }

    fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cut_off.is_some_and(|n| n == from || n == to)
    }

    fn submit(&mut self, after_us: u64, item: Item) {
        self.count += 1;
        self.queue.insert((self.now_us + after_us, self.count), item);
    }

    fn command(&mut self, n: usize, command: Command) {
        let now = self.now();
        self.node_mut(n).handle_command(now, command);
        self.flush(n);
    }

    pub(super) fn write(&mut self, n: usize, write: Write) -> Option<VersionRef> {
        let now = self.now();
        let version = self.node_mut(n).handle_write(now, write).unwrap();
        self.flush(n);
        version
    }

    pub(super) fn attach(&mut self, n: usize) -> Option<VersionRef> {
        let vtep = addr(n).ip();
        self.write(n, Write::Attach { network: net(), name: "front".to_owned(), vtep, mac: None })
    }

    pub(super) fn set(&mut self, n: usize, key: u8, value: Option<Endpoint>) -> Option<VersionRef> {
        self.write(n, Write::Set { network: net(), endpoints: vec![(endpoint_id(key), value)] })
    }

    pub(super) fn get(&self, n: usize, owner: usize, key: u8) -> Option<Endpoint> {
        self.node(n).endpoints().endpoint(EndpointName { network: net(), owner: id(owner), id: endpoint_id(key) })
    }

    /// How many running nodes have this endpoint.
    pub(super) fn holders(&self, owner: usize, key: u8) -> usize {
        (0..self.nodes.len()).filter(|n| self.nodes[*n].is_some() && self.get(*n, owner, key).is_some()).count()
    }

    pub(super) fn flush(&mut self, n: usize) {
        while let Some(effect) = self.nodes[n].as_mut().and_then(Node::poll_effect) {
            match effect {
                Effect::Send { to, bytes } => {
                    let [_, _, high, low] = match to.ip() {
                        IpAddr::V4(ip) => ip.octets(),
                        IpAddr::V6(_) => unreachable!(),
                    };
                    let to = usize::from(high) << 8 | usize::from(low);
                    let delay_us = self.rng.random_range(250..=350);
                    let is_lost = self.rng.random_range(0..100) < self.loss_percent || self.deaf.contains(&to);
                    if !is_lost && !self.is_cut(n, to) {
                        self.submit(delay_us, Item::Datagram(to, bytes));
                    }
                }
                Effect::Rpc { id, to, request, .. } => {
                    let to = (0..self.nodes.len()).find(|n| addr(*n) == to).unwrap();
                    self.submit(1_000, Item::Request { from: n, to, id, request });
                }
                Effect::StoreDelta { .. } if self.is_disk_full => {
                    let now = self.now();
                    self.node_mut(n).handle_command(now, Command::DeltaStoreFailed);
                }
                Effect::StoreDelta { delta, history } => {
                    self.disks[n].store(&delta, &history);
                    let now = self.now();
                    self.node_mut(n).handle_command(now, Command::DeltaStored(delta));
                }
                Effect::Event(event) => self.events.push((self.now_us, n, event)),
                Effect::PersistGeneration(_) | Effect::StoreSpec { .. } | Effect::DeleteSpec { .. } => {}
            }
        }
        let due = self.nodes[n].as_ref().and_then(Node::next_timeout);
        let due_us = due.map_or(u64::MAX, Instant::as_micros).max(self.now_us);
        if due_us < self.wakes[n] {
            self.wakes[n] = due_us;
            self.submit(due_us - self.now_us, Item::Wake(n));
        }
    }

    pub(super) fn run_for(&mut self, span_us: u64) {
        let end_us = self.now_us + span_us;
        while self.queue.first_key_value().is_some_and(|((at_us, _), _)| *at_us <= end_us) {
            self.step();
        }
        self.now_us = end_us;
    }

    /// Handles the next item.
    fn step(&mut self) {
        let ((at_us, _), item) = self.queue.pop_first().unwrap();
        self.now_us = self.now_us.max(at_us);
        self.handle(item);
    }

    fn handle(&mut self, item: Item) {
        let now = self.now();
        match item {
            Item::Datagram(to, mut bytes) => {
                let Some(node) = &mut self.nodes[to] else { return };
                node.handle_datagram(now, &mut bytes);
                self.flush(to);
            }
            Item::Request { from, to, id: rpc, request } => {
                let peer = Peer { id: id(from), role: Role::Worker };
                let is_cut = self.is_cut(from, to) || self.unconnectable.is_some_and(|n| n == from || n == to);
                let outcome = match &mut self.nodes[to] {
                    _ if is_cut => Err(RpcError::Unreachable),
                    None => Err(RpcError::Refused),
                    Some(node) => {
                        node.handle_request(now, peer, &request).map(|reply| (to, reply)).map_err(|_| RpcError::Broken)
                    }
                };
                self.flush(to);
                self.submit(1_000, Item::Reply { to: from, id: rpc, outcome });
            }
            Item::Reply { to, id: rpc, outcome } => {
                let Some(node) = &mut self.nodes[to] else { return };
                let outcome = outcome
                    .as_ref()
                    .map(|(from, bytes)| (Peer { id: id(*from), role: Role::Worker }, bytes.as_slice()))
                    .map_err(|error| *error);
                node.handle_reply(now, rpc, outcome);
                self.flush(to);
            }
            Item::Wake(n) => {
                if self.wakes[n] <= self.now_us {
                    self.wakes[n] = u64::MAX;
                }
                let Some(node) = &mut self.nodes[n] else { return };
                node.handle_timeout(now);
                self.flush(n);
            }
        }
    }

    /// Deltas that arrived more than once.
    pub(super) fn duplicates(&self) -> u64 {
        self.nodes.iter().flatten().map(|node| node.stats().deltas_duplicate).sum()
    }
}

#[test]
fn write_reaches_each_node_once() {
    let mut world = World::attached(24);
    let before = world.duplicates();
    world.set(3, 1, Some(web(5)));
    world.run_for(5 * MS);
    assert_eq!(world.holders(3, 1), 24);
    world.run_for(500 * MS);
    assert_eq!(world.duplicates(), before);
    world.set(3, 1, None);
    world.run_for(5 * MS);
    assert_eq!(world.holders(3, 1), 0);
}

#[test]
fn lost_delta_is_requested_after_an_announcement() {
    let mut world = World::attached(8);
    world.deaf.insert(2);
    world.set(3, 1, Some(web(5)));
    world.run_for(10 * MS);
    world.deaf.clear();
    assert_eq!(world.get(2, 3, 1), None);
    world.run_for(190 * MS);
    assert_eq!(world.get(2, 3, 1), Some(web(5)));
}

#[test]
fn only_a_node_that_has_lost_a_delta_still_announces_it_after_300_ms() {
    let mut world = World::attached(8);
    world.deaf.insert(2);
    world.set(3, 1, Some(web(5)));
    world.run_for(10 * MS);
    world.deaf.clear();
    world.run_for(290 * MS);
    let sent = |world: &World| {
        let of = |n| world.node(n).stats().sent().find(|(kind, _)| *kind == PacketKind::Endpoints).unwrap().1.datagrams;
        [of(2), of(3)]
    };
    let [lost, other] = sent(&world);
    world.run_for(1_200 * MS);
    assert_eq!(sent(&world), [lost + 9, other]);
}

#[test]
fn delta_without_predecessor_makes_the_node_request_it() {
    let mut world = World::attached(8);
    world.deaf.insert(2);
    world.set(3, 1, Some(web(5)));
    world.run_for(3 * MS);
    world.deaf.clear();
    world.set(3, 2, Some(web(6)));
    world.run_for(3 * MS);
    assert_eq!((world.get(2, 3, 1), world.node(2).endpoints().pending()), (None, 1));
    world.run_for(6 * MS);
    assert_eq!((world.get(2, 3, 1), world.get(2, 3, 2)), (Some(web(5)), Some(web(6))));
}

#[test]
fn many_simultaneous_writes_reach_all_nodes() {
    let mut world = World::attached(8);
    for round in 0..20 {
        for n in 0..8 {
            world.set(n, round, Some(web(round)));
        }
        world.run_for(MS / 2);
    }
    world.run_for(20 * MS);
    for round in 0..20 {
        assert!((0..8).all(|owner| world.holders(owner, round) == 8), "{round}");
    }
}

#[test]
fn large_record_arrives_over_tls() {
    let mut world = World::attached(12);
    world.set(0, 1, Some(large()));
    world.run_for(60 * MS);
    assert_eq!(world.holders(0, 1), 12);
    assert_eq!(world.get(7, 0, 1), Some(large()));
}

/// Node 1 is stopped for a while, with this item waiting for it. Meanwhile node 0 deletes its record 1 and writes record 2.
fn stop_with_waiting(world: &mut World, is_waiting: impl Fn(&Item) -> bool) -> Item {
    let waiting = loop {
        world.run_for(MS / 10);
        assert_eq!(world.get(1, 0, 1), None, "no such item has come");
        if let Some(key) = world.queue.iter().find(|(_, item)| is_waiting(item)).map(|(key, _)| *key) {
            break world.queue.remove(&key).unwrap();
        }
    };
    let stopped = world.nodes[1].take();
    world.set(0, 1, None);
    world.set(0, 2, Some(web(6)));
    world.run_for(4_000 * MS);
    world.nodes[1] = stopped;
    world.wakes[1] = u64::MAX;
    waiting
}

#[test]
fn stopped_process_shows_no_deleted_record_from_a_reply_that_has_waited_for_it() {
    for are_timers_first in [false, true] {
        let mut world = World::attached(2);
        world.set(0, 1, Some(large()));
        let reply = stop_with_waiting(&mut world, |item| matches!(item, Item::Reply { to: 1, .. }));
        if are_timers_first {
            world.handle(Item::Wake(1));
        }
        world.handle(reply);
        assert_eq!(world.get(1, 0, 1), None, "{are_timers_first}");
        world.run_for(3_000 * MS);
        assert_eq!((world.get(1, 0, 1), world.get(1, 0, 2)), (None, Some(web(6))));
    }
}

#[test]
fn stopped_process_shows_no_deleted_record_from_a_request_that_has_waited_for_it() {
    let mut world = World::attached(2);
    let since = world.node(1).endpoints().version(Scope::Network(net()), id(0));
    world.deaf.insert(1);
    world.set(0, 1, Some(web(5)));
    let (deltas, _) =
        world.node(0).endpoints().requested_deltas(&[IWant { scope: Scope::Network(net()), owner: id(0), since }]);
    let request = Request::Endpoints(EndpointRequest::Fetch { wants: Vec::new(), deltas }).to_bytes();
    world.submit(1_000, Item::Request { from: 0, to: 1, id: RpcId(u64::MAX), request });
    let request = stop_with_waiting(&mut world, |item| matches!(item, Item::Request { to: 1, .. }));
    world.deaf.clear();
    world.handle(request);
    assert_eq!(world.get(1, 0, 1), None);
    world.run_for(3_000 * MS);
    assert_eq!((world.get(1, 0, 1), world.get(1, 0, 2)), (None, Some(web(6))));
}

#[test]
fn writes_during_the_transfer_of_a_large_record_arrive_after_it() {
    let mut world = World::attached(5);
    for n in 0..40 {
        let mut later = large();
        later.task = Some(format!("web.{n}"));
        world.set(0, 1, Some(later));
        world.run_for(MS / 4);
    }
    world.run_for(100 * MS);
    assert_eq!(world.holders(0, 1), 5);
    let task = |n| world.get(n, 0, 1).and_then(|endpoint| endpoint.task);
    for n in 1..5 {
        assert_eq!(task(n), task(0), "node {n}");
    }
}

#[test]
fn node_has_all_tables_when_it_has_joined_or_attached() {
    let mut world = World::attached(6);
    world.set(0, 1, Some(web(5)));
    world.set(1, 1, Some(large()));
    world.run_for(100 * MS);
    // A new node has all attachments when it has joined, and all endpoints soon after it has attached.
    world.stop(5);
    world.disks[5] = PersistedTables::default();
    world.run_for(100 * MS);
    world.events.clear();
    world.start(5);
    while !world.node(5).has_synced() {
        world.run_for(MS);
    }
    assert_eq!(world.node(5).endpoints().attached(net()).filter(|owner| *owner != id(5)).count(), 5);
    world.attach(5);
    world.run_for(8 * MS);
    assert_eq!((world.get(5, 0, 1), world.get(5, 1, 1)), (Some(web(5)), Some(large())));
    // A node that was attached before has all endpoints when it has joined.
    world.stop(4);
    world.set(0, 2, Some(web(6)));
    world.run_for(100 * MS);
    world.start(4);
    while !world.node(4).has_synced() {
        world.run_for(MS / 4);
    }
    assert_eq!((world.get(4, 0, 2), world.get(4, 1, 1)), (Some(web(6)), Some(large())));
    // A write right after the join reaches all nodes.
    world.set(4, 9, Some(web(9)));
    world.run_for(300 * MS);
    assert_eq!(world.holders(4, 9), 6);
}

#[test]
fn detached_node_drops_the_endpoints_of_the_network() {
    let mut world = World::attached(5);
    for n in 0..5 {
        world.set(n, 1, Some(web(5)));
    }
    world.run_for(20 * MS);
    world.write(2, Write::Detach(net()));
    assert_eq!(world.node(2).endpoints().endpoints(net()).count(), 0);
    world.run_for(20 * MS);
    assert_eq!((world.holders(2, 1), world.holders(1, 1)), (0, 4));
    world.attach(2);
    world.run_for(20 * MS);
    assert_eq!((world.holders(2, 1), world.holders(1, 1)), (0, 5));
}

#[test]
fn tables_of_a_node_are_dropped_when_it_leaves_but_not_when_it_is_down() {
    let mut world = World::attached(5);
    world.set(2, 1, Some(web(5)));
    world.set(3, 1, Some(web(6)));
    world.run_for(20 * MS);
    world.stop(3);
    world.run_for(5_000 * MS);
    assert_eq!(world.holders(3, 1), 4);
    world.events.clear();
    world.command(2, Command::Leave);
    world.run_for(100 * MS);
    world.stop(2);
    assert_eq!(world.holders(2, 1), 0);
    let at_first_node: Vec<_> = world.events.iter().filter(|(_, n, _)| *n == 0).map(|(.., event)| event).collect();
    let at = at_first_node.iter().position(|event| matches!(event, Event::Member { cause: Cause::Left, .. })).unwrap();
    let [
        Event::Member { revision, .. },
        Event::Endpoints { revision: next, cause: Cause::Left, .. },
        Event::Endpoints { .. },
    ] = at_first_node[at..at + 3]
    else {
        panic!("{at}")
    };
    assert_eq!(revision + 1, *next);
}

#[test]
fn tables_survive_a_restart_but_not_the_loss_of_the_disk() {
    let mut world = World::attached(5);
    let before = world.set(3, 1, Some(web(5))).unwrap();
    world.run_for(20 * MS);
    world.stop(3);
    world.run_for(50 * MS);
    world.start(3);
    world.run_for(1_000 * MS);
    assert_eq!(world.holders(3, 1), 5);
    let after = world.set(3, 2, Some(web(6))).unwrap();
    assert!(after.version > before.version);
    world.run_for(20 * MS);
    assert_eq!((world.holders(3, 1), world.holders(3, 2)), (5, 5));
    world.stop(3);
    world.disks[3] = PersistedTables::default();
    world.run_for(50 * MS);
    world.start(3);
    world.run_for(5_000 * MS);
    assert_eq!((world.holders(3, 1), world.holders(3, 2)), (0, 0));
    assert!((0..5).all(|n| !world.node(n).endpoints().is_attached(net(), id(3))));
}

#[test]
fn endpoint_of_a_later_format_is_stored_and_forwarded_unchanged() {
    let mut world = World::attached(3);
    let written = world.set(1, 1, Some(web(5))).unwrap();
    world.run_for(20 * MS);
    // A later version of gossipd has run on this node, and has written the endpoint.
    let known_fields = Body::of_endpoint(&web(6)).unwrap();
    let no_claims = [0];
    let later = Body::from_bytes(&[&[9], &known_fields.as_bytes()[1..], &no_claims, b"later fields"].concat());
    let mut table = world.node(1).endpoints().delta_since(written.scope, id(1), Version::NONE).unwrap();
    table.history = vec![Version { seq: written.version.seq + 1, ..written.version }];
    table.changes[0].body = Some(later.clone());
    world.stop(1);
    world.disks[1].store(&table, &table.history);
    world.start(1);
    world.run_for(1_000 * MS);
    for n in 0..3 {
        let bodies: Vec<_> = world.node(n).endpoints().endpoints(net()).map(|(_, body)| body.clone()).collect();
        assert_eq!(bodies, std::slice::from_ref(&later), "node {n}");
        assert_eq!(world.get(n, 1, 1), Some(web(6)));
    }
}

fn apply(node: &mut Node, now: Now, from: NodeId, delta: Delta) -> Result<bool, DeltaRefused> {
    let Node { core, endpoints, members, .. } = node;
    endpoints.apply(core, members.list(), now, from, Cause::Gossip, delta)
}

#[test]
fn delta_that_its_owner_has_not_signed_is_refused() {
    let mut world = World::attached(4);
    let own = world.set(1, 1, Some(web(5))).unwrap();
    world.run_for(20 * MS);
    let mut delta = world.node(1).endpoints().delta_since(own.scope, id(1), Version::NONE).unwrap();
    delta.history = vec![Version { seq: own.version.seq + 5, ..own.version }];
    delta.changes.clear();
    let now = world.now();
    let applied = apply(world.node_mut(1), now, id(2), delta.clone());
    assert_eq!(applied, Err(DeltaRefused::Foreign));
    world.flush(1);
    assert_eq!(world.get(1, 1, 1), Some(web(5)));
    assert_eq!(apply(world.node_mut(0), now, id(2), delta.clone()), Err(DeltaRefused::Forged));
    world.run_for(300 * MS);
    assert_eq!(world.holders(1, 1), 4);
    // The owner knows that only it writes in its generation, and does not write its table again.
    assert_eq!(world.node(1).endpoints().version(own.scope, id(1)), own.version);
    let far_future = Version { generation: u64::MAX, seq: 1 };
    delta.history = vec![far_future];
    assert_eq!(apply(world.node_mut(0), now, id(1), delta), Err(DeltaRefused::Malformed));
    let refused: Vec<_> = world.node(1).stats().deltas_refused().filter(|(_, count)| *count > 0).collect();
    assert_eq!(refused, [(DeltaRefused::Foreign, 1)]);
}

#[test]
fn delta_with_altered_records_is_refused() {
    let mut world = World::attached(3);
    world.deaf.insert(0);
    let written = world.set(1, 1, Some(web(5))).unwrap();
    world.run_for(MS);
    let original = world.node(1).endpoints().delta_since(written.scope, id(1), Version::NONE).unwrap();
    let body = Body::of_endpoint(&web(6)).unwrap();
    let altered = Delta { changes: vec![Change { key: endpoint_id(1).into(), body: Some(body) }], ..original.clone() };
    let now = world.now();
    assert_eq!(apply(world.node_mut(0), now, id(2), altered), Err(DeltaRefused::Forged));
    let short = Delta { changes: Vec::new(), ..original.clone() };
    assert_eq!(apply(world.node_mut(0), now, id(2), short), Err(DeltaRefused::Forged));
    assert_eq!(apply(world.node_mut(0), now, id(2), original), Ok(true));
    assert_eq!(world.get(0, 1, 1), Some(web(5)));
}

#[test]
fn tables_are_signed_again_with_a_new_key() {
    let mut world = World::attached(3);
    let written = world.set(1, 1, Some(web(5))).unwrap();
    world.run_for(20 * MS);
    let renewed = fixture::credential(cluster(), id(1), Role::Worker, EPOCH_MS + 1);
    world.command(1, Command::Credential(renewed));
    world.run_for(5_000 * MS);
    for n in 0..3 {
        let version = world.node(n).endpoints().version(written.scope, id(1));
        assert_eq!(version, Version { seq: written.version.seq + 1, ..written.version }, "node {n}");
    }
    // A node that joins now verifies the table with the new certificate.
    world.stop(2);
    world.run_for(100 * MS);
    world.start(2);
    world.run_for(2_000 * MS);
    assert_eq!(world.get(2, 1, 1), Some(web(5)));
}

#[test]
fn write_is_acked_when_all_attached_nodes_have_it() {
    let mut world = World::attached(6);
    world.write(5, Write::Detach(net()));
    world.run_for(20 * MS);
    world.deaf.insert(4);
    let version = world.set(0, 1, Some(web(5))).unwrap();
    let now = world.now();
    let nonce = world.node_mut(0).handle_await_endpoint_acks(now, version).unwrap();
    world.flush(0);
    world.run_for(15 * MS);
    assert_eq!(world.node(0).awaited_acks(nonce), Some(vec![id(4)]));
    assert_eq!(world.node(0).acked_by(nonce).unwrap().len(), 3);
    world.deaf.clear();
    world.run_for(200 * MS);
    let is_acked = |(_, n, event): &(u64, usize, Event)| (*n, event) == (0, &Event::Acked { nonce });
    assert!(world.events.iter().any(is_acked));
}

#[test]
fn address_moves_to_the_other_endpoint_when_its_owner_is_down() {
    let mut world = World::attached(5);
    let first = usize::from(id(1) > id(2)) + 1;
    // Both claims have the same time.
    world.set(1, 1, Some(web(5)));
    world.set(2, 1, Some(web(5)));
    world.run_for(20 * MS);
    let addr = web(5).addresses[0].addr;
    let winners = |world: &World| -> Vec<NodeId> {
        let reported = world.events.iter().filter(|(_, n, _)| *n == 0).filter_map(|(.., event)| match event {
            Event::AddressConflict { addr: at, new: Some(conflict), .. } if *at == addr => {
                conflict.endpoints.first().map(|(owner, _)| *owner)
            }
            _ => None,
        });
        reported.collect()
    };
    assert_eq!(winners(&world), [id(first)]);
    world.stop(first);
    world.run_for(5_000 * MS);
    assert_eq!(winners(&world), [id(first), id(3 - first)]);
}

#[test]
fn write_that_could_not_be_stored_is_discarded() {
    let mut world = World::attached(3);
    let now = world.now();
    let write = |value| Write::Set { network: net(), endpoints: vec![(endpoint_id(1), value)] };
    let lost = world.node_mut(0).handle_write(now, write(Some(web(5)))).unwrap().unwrap();
    while world.node_mut(0).poll_effect().is_some() {}
    world.command(0, Command::DeltaStoreFailed);
    assert_eq!(world.get(0, 0, 1), None);
    let again = world.write(0, write(Some(web(6)))).unwrap();
    assert_eq!(again, lost);
    world.run_for(20 * MS);
    assert_eq!(world.get(2, 0, 1), Some(web(6)));
}

#[test]
fn write_is_acked_when_the_programs_that_report_have_applied_it() {
    let mut world = World::attached(3);
    let revisions = |world: &World| [0, 1].map(|n| world.node(n).revision());
    for (n, revision) in revisions(&world).into_iter().enumerate() {
        world.command(n, Command::Applied(Some(revision)));
    }
    let version = world.set(0, 1, Some(web(5))).unwrap();
    let now = world.now();
    let nonce = world.node_mut(0).handle_await_endpoint_acks(now, version).unwrap();
    world.flush(0);
    world.run_for(500 * MS);
    let awaited = |world: &World| world.node(0).awaited_acks(nonce).unwrap();
    assert_eq!(awaited(&world), [id(1), id(0)], "node 2 has no such program");

    let [own, other] = revisions(&world);
    world.command(0, Command::Applied(Some(own)));
    assert_eq!(awaited(&world), [id(1)]);
    // A later change does not delay the confirmation of this one.
    world.set(2, 1, Some(web(6)));
    world.run_for(100 * MS);
    world.command(1, Command::Applied(Some(other)));
    world.run_for(2 * MS);
    assert_eq!(awaited(&world), [], "the answer waits for no further question");
}

#[test]
fn program_that_no_longer_reports_is_not_waited_for() {
    let mut world = World::attached(2);
    let revision = world.node(1).revision();
    world.command(1, Command::Applied(Some(revision)));
    let version = world.set(0, 1, Some(web(5))).unwrap();
    let now = world.now();
    let nonce = world.node_mut(0).handle_await_endpoint_acks(now, version).unwrap();
    world.flush(0);
    world.run_for(micros(APPLIED_REPORT_TTL) - 1_000 * MS);
    assert_eq!(world.node(0).awaited_acks(nonce), Some(vec![id(1)]));
    world.run_for(2_000 * MS);
    assert_eq!(world.node(0).awaited_acks(nonce), Some(vec![]));
}
