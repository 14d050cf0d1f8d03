//! Property tests: a few stores exchange deltas over a faulty network, and have to converge.
//!
//! Faults: loss, duplicates, reordering, partitions, restarts with the same disk, with an older one or without one.
//! [`World`] checks its invariants after each operation.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use proptest::prelude::*;

use super::owner_table::{Fit, OwnerTable};
use super::*;
use crate::record::network::tests::web;
use crate::record::network::{Attachment, Endpoint, EndpointId, EndpointName, NetworkId};
use crate::record::{NodeId, Version};
use crate::wire::codec;
use crate::wire::endpoint_delta::{
    Body, Broadcast, Change, Delta, EndpointReply, EndpointRequest, Key, Scope, TableVersion, decode_broadcasts,
};

pub(super) fn node(n: usize) -> NodeId {
    NodeId::from_bytes([u8::try_from(n).unwrap() + 1; 16])
}

pub(super) fn net(n: u8) -> NetworkId {
    NetworkId::from_bytes([n; 16])
}

pub(super) fn id(n: u8) -> EndpointId {
    EndpointId::from_bytes([n; 16])
}

/// An endpoint with unique content.
fn unique(n: u32) -> Endpoint {
    Endpoint { task: Some(format!("t{n}")), ..web(5) }
}

fn vtep() -> IpAddr {
    [10, 130, 0, 1].into()
}

#[derive(Debug, Clone, Copy)]
enum Disk {
    Same,
    Older,
    Lost,
}

#[derive(Debug, Clone)]
enum Op {
    Attach(usize, u8),
    Detach(usize, u8),
    Set(usize, u8, Vec<(u8, bool)>),
    Replace(usize, u8, Vec<u8>),
    /// Delivers a delta in flight; `true`: it stays in flight, as a duplicate.
    Deliver(usize, bool),
    /// Drops a delta in flight.
    Drop(usize),
    Sync(usize, usize),
    /// Bit n is the partition of node n.
    Partition(u8),
    Backup(usize),
    Restart(usize, Disk),
    Forget(usize, usize),
    Tidy(usize),
}

fn op(nodes: usize, with_older_disks: bool) -> impl Strategy<Value = Op> {
    let node = move || 0..nodes;
    let net = || 1_u8..=2;
    let disk = prop_oneof![
        3 => Just(Disk::Same),
        1 => Just(Disk::Lost),
        u32::from(with_older_disks) => Just(Disk::Older),
    ];
    prop_oneof![
        3 => (node(), net()).prop_map(|(n, net)| Op::Attach(n, net)),
        1 => (node(), net()).prop_map(|(n, net)| Op::Detach(n, net)),
        12 => (node(), net(), proptest::collection::vec((0_u8..5, any::<bool>()), 1..4))
            .prop_map(|(n, net, changes)| Op::Set(n, net, changes)),
        1 => (node(), net(), proptest::collection::vec(0_u8..5, 0..4))
            .prop_map(|(n, net, keys)| Op::Replace(n, net, keys)),
        20 => (any::<usize>(), any::<bool>()).prop_map(|(at, again)| Op::Deliver(at, again)),
        4 => any::<usize>().prop_map(Op::Drop),
        5 => (node(), node()).prop_map(|(a, b)| Op::Sync(a, b)),
        2 => any::<u8>().prop_map(Op::Partition),
        1 => node().prop_map(Op::Backup),
        2 => (node(), disk).prop_map(|(n, disk)| Op::Restart(n, disk)),
        1 => (node(), node()).prop_map(|(a, b)| Op::Forget(a, b)),
        1 => node().prop_map(Op::Tidy),
    ]
}

/// Own tables as a disk holds them.
type Saved = Vec<(Scope, Vec<Version>, Vec<(Key, Body)>)>;

fn save(store: &EndpointStore) -> Saved {
    let own = |scope| {
        let (history, records) = store.own(scope);
        (scope, history.to_vec(), records.map(|(key, body)| (key, body.clone())).collect())
    };
    store.scopes().map(own).filter(|(_, history, _)| !history.is_empty()).collect()
}

/// A node, and what its readers know from its changes.
struct Replica {
    store: EndpointStore,
    generation: u64,
    backup: Saved,
    endpoints: BTreeMap<EndpointName, Arc<Endpoint>>,
    attachments: BTreeMap<(NodeId, NetworkId), Arc<Attachment>>,
    /// Contents that their owner has replaced or deleted. They must not appear again.
    deleted: BTreeSet<String>,
    /// Off if owners may restart with an older disk.
    tracks_deleted: bool,
    versions: BTreeMap<(Scope, NodeId), Version>,
}

impl Replica {
    fn new(me: usize, generation: u64, nodes: usize) -> Self {
        let mut store = EndpointStore::new(node(me));
        (0..nodes).for_each(|n| store.add_owner(node(n)));
        Self {
            store,
            generation,
            backup: Vec::new(),
            endpoints: BTreeMap::new(),
            attachments: BTreeMap::new(),
            deleted: BTreeSet::new(),
            tracks_deleted: true,
            versions: BTreeMap::new(),
        }
    }

    /// Applies the changes as a reader does. The old value in a change has to be the value that the reader has.
    fn read(&mut self, outcome: &Outcome, is_by_owner: bool) {
        for change in &outcome.changes {
            match change {
                RecordChange::Attachment { owner, network, old, new } => {
                    let place = (*owner, *network);
                    let had = match new {
                        Some(new) => self.attachments.insert(place, Arc::clone(new)),
                        None => self.attachments.remove(&place),
                    };
                    assert_eq!(had, *old);
                }
                RecordChange::Endpoint { name, old, new } => {
                    let had = match new {
                        Some(new) => self.endpoints.insert(*name, Arc::clone(new)),
                        None => self.endpoints.remove(name),
                    };
                    assert_eq!(had, *old);
                    let content = |endpoint: &Arc<Endpoint>| endpoint.task.clone().unwrap();
                    if let Some(new) = new {
                        assert!(!self.deleted.contains(&content(new)), "{new:?} was deleted before");
                    }
                    if is_by_owner && self.tracks_deleted {
                        self.deleted.extend(old.as_ref().map(content));
                    }
                }
            }
        }
    }
}

struct World {
    replicas: Vec<Replica>,
    partition: u8,
    /// Sender, receiver, delta.
    in_flight: Vec<(usize, usize, Arc<Delta>)>,
    /// The content hash of each version of each table.
    contents: BTreeMap<(Scope, NodeId, Version), u64>,
    count: u32,
}

impl World {
    fn new(nodes: usize) -> Self {
        let replicas = (0..nodes).map(|n| Replica::new(n, 100, nodes)).collect();
        Self { replicas, partition: 0, in_flight: Vec::new(), contents: BTreeMap::new(), count: 0 }
    }

    fn is_connected(&self, a: usize, b: usize) -> bool {
        a != b && (self.partition >> a) & 1 == (self.partition >> b) & 1
    }

    fn wrote(&mut self, n: usize, outcome: Outcome) {
        self.replicas[n].read(&outcome, true);
        self.broadcast(n, &outcome);
    }

    fn broadcast(&mut self, from: usize, outcome: &Outcome) {
        for delta in &outcome.deltas {
            let others = (0..self.replicas.len()).filter(|to| *to != from);
            self.in_flight.extend(others.map(|to| (from, to, Arc::clone(delta))));
        }
        // The oldest ones are lost.
        let surplus = self.in_flight.len().saturating_sub(60);
        self.in_flight.drain(..surplus);
    }

    fn deliver(&mut self, to: usize, delta: &Delta) {
        // Encoded and decoded, as on the wire.
        let mut bytes = Vec::new();
        Broadcast::append(None, &codec::encode(delta), &mut bytes);
        let Broadcast { delta, .. } = decode_broadcasts(&bytes).unwrap().remove(0);
        let (scope, version, owner) = (delta.scope, delta.version(), delta.owner);
        match self.replicas[to].store.apply(delta) {
            Ok(outcome) => {
                self.replicas[to].read(&outcome, true);
                // A late attachment hides endpoints that their owner still has.
                let of_owner = self.replicas.iter().find(|replica| replica.store.me == owner).unwrap();
                let present = of_owner.endpoints.iter().filter(|(name, _)| name.owner == owner);
                let present: BTreeSet<_> = present.filter_map(|(_, endpoint)| endpoint.task.clone()).collect();
                self.replicas[to].deleted.retain(|content| !present.contains(content));
                self.broadcast(to, &outcome);
            }
            Err(DeltaRefused::Foreign) => self.reassert(to, scope, version),
            Err(refused) => {
                assert!(matches!(refused, DeltaRefused::NotAttached | DeltaRefused::UnknownOwner), "{refused:?}")
            }
        }
    }

    fn reassert(&mut self, n: usize, scope: Scope, heard: Version) {
        let generation = self.replicas[n].generation;
        let outcome = self.replicas[n].store.reassert(generation, scope, heard);
        self.wrote(n, outcome);
    }

    /// One round of anti-entropy, encoded as on the wire. Returns whether it found a difference.
    fn sync(&mut self, a: usize, b: usize) -> bool {
        let ask = EndpointRequest::Compare(self.replicas[a].store.bucket_digests(node(b)));
        let Ok(EndpointRequest::Compare(summaries)) = EndpointRequest::from_bytes(&codec::encode(&ask)) else {
            panic!()
        };
        let answer = EndpointReply::Differences(self.replicas[b].store.differing_buckets(node(a), &summaries));
        let Ok(EndpointReply::Differences(listings)) = EndpointReply::from_bytes(&codec::encode(&answer)) else {
            panic!()
        };
        let resolved = self.replicas[a].store.differences(&listings);
        let (deltas, more) = self.replicas[b].store.requested_deltas(&resolved.wants);
        assert!(!more);
        let found = !resolved.foreign.is_empty() || !deltas.is_empty() || !resolved.deltas.is_empty();
        for delta in resolved.deltas {
            self.deliver(b, &delta);
        }
        for delta in deltas {
            self.deliver(a, &delta);
        }
        for (scope, version) in resolved.foreign {
            self.reassert(a, scope, version);
        }
        found
    }

    fn restart(&mut self, n: usize, disk: Disk) {
        let nodes = self.replicas.len();
        let Replica { store, generation, backup, .. } = &self.replicas[n];
        let saved = match disk {
            Disk::Same => save(store),
            Disk::Older => backup.clone(),
            Disk::Lost => Vec::new(),
        };
        let mut fresh = Replica::new(n, generation + 1, nodes);
        for (scope, history, records) in saved.clone() {
            fresh.store.restore(scope, history, records).unwrap();
        }
        // New readers start with the present state.
        fresh.endpoints =
            fresh.store.endpoints_of(node(n)).map(|(name, body)| (name, body.endpoint().unwrap().into())).collect();
        fresh.attachments =
            fresh.store.attachments().map(|(owner, net, attachment)| ((owner, net), attachment.into())).collect();
        fresh.backup = saved;
        self.replicas[n] = fresh;
    }

    fn run(&mut self, op: Op) {
        match op {
            Op::Attach(n, network) => {
                let Replica { store, generation, .. } = &mut self.replicas[n];
                let outcome = store.attach(*generation, net(network), "net".to_owned(), vtep(), None).unwrap();
                self.wrote(n, outcome);
            }
            Op::Detach(n, network) => {
                let Replica { store, generation, .. } = &mut self.replicas[n];
                if let Ok(outcome) = store.detach(*generation, net(network)) {
                    // The endpoints of other owners are dropped here, but not deleted.
                    self.replicas[n].read(&outcome, false);
                    self.broadcast(n, &outcome);
                }
            }
            Op::Set(n, network, changes) => {
                let count = &mut self.count;
                let mut next = || {
                    *count += 1;
                    unique(*count)
                };
                let changes: Vec<_> = changes.into_iter().map(|(key, set)| (id(key), set.then(&mut next))).collect();
                let Replica { store, generation, .. } = &mut self.replicas[n];
                if let Ok(outcome) = store.set_endpoints(*generation, net(network), changes) {
                    self.wrote(n, outcome);
                }
            }
            Op::Replace(n, network, keys) => {
                self.count += 1;
                let endpoints =
                    keys.into_iter().map(|key| (id(key), unique(self.count * 1_000 + u32::from(key)))).collect();
                let Replica { store, generation, .. } = &mut self.replicas[n];
                if let Ok(outcome) = store.claim_instead(*generation, net(network), endpoints, None) {
                    self.wrote(n, outcome);
                }
            }
            Op::Deliver(at, again) if !self.in_flight.is_empty() => {
                let at = at % self.in_flight.len();
                let (from, to, delta) = self.in_flight[at].clone();
                if !again {
                    self.in_flight.swap_remove(at);
                }
                if self.is_connected(from, to) {
                    self.deliver(to, &delta);
                }
            }
            Op::Drop(at) if !self.in_flight.is_empty() => {
                let at = at % self.in_flight.len();
                self.in_flight.swap_remove(at);
            }
            Op::Sync(a, b) if self.is_connected(a, b) => drop(self.sync(a, b)),
            Op::Partition(partition) => self.partition = partition,
            Op::Backup(n) => self.replicas[n].backup = save(&self.replicas[n].store),
            Op::Restart(n, disk) => self.restart(n, disk),
            Op::Forget(a, b) if a != b => {
                let outcome = self.replicas[a].store.remove_owner(node(b));
                self.replicas[a].read(&outcome, false);
                self.replicas[a].store.add_owner(node(b));
            }
            Op::Tidy(n) => self.replicas[n].store.tidy(),
            Op::Deliver(..) | Op::Drop(_) | Op::Sync(..) | Op::Forget(..) => {}
        }
    }

    /// Checks the invariants that hold after each operation.
    fn check(&mut self) {
        for replica in &mut self.replicas {
            let store = &replica.store;
            let me = store.me;
            for scope in store.scopes() {
                for (owner, table) in &store.scope_tables(scope).unwrap().by_owner {
                    let version = table.version();
                    if version != Version::NONE {
                        let content = *self.contents.entry((scope, *owner, version)).or_insert(table.hash());
                        assert_eq!(content, table.hash(), "two contents of {scope:?} of {owner} at {version:?}");
                        let before = replica.versions.insert((scope, *owner), version);
                        assert!(
                            before <= Some(version),
                            "{scope:?} of {owner} went back from {before:?} to {version:?}"
                        );
                    }
                }
                let shares = store.scope_tables(scope).unwrap().by_owner.values().map(|table| table.digest_share);
                assert_eq!(store.digest(scope), shares.fold(0, u128::wrapping_add));
            }
            // A store holds only networks that its node is attached to.
            let own: Vec<_> = store.attachments().filter(|(owner, ..)| *owner == me).map(|(_, net, _)| net).collect();
            assert_eq!(store.networks().collect::<Vec<_>>(), own);
            // Readers know the present state.
            let present: BTreeMap<_, _> = store
                .networks()
                .flat_map(|network| store.endpoints(network))
                .map(|(name, body)| (name, Arc::new(body.endpoint().unwrap())))
                .collect();
            assert_eq!(present, replica.endpoints);
            let present: BTreeMap<_, _> = store
                .attachments()
                .map(|(owner, network, attachment)| ((owner, network), Arc::new(attachment)))
                .collect();
            assert_eq!(present, replica.attachments);
        }
        for (a, b) in (0..self.replicas.len()).flat_map(|a| (0..a).map(move |b| (a, b))) {
            let (a, b) = (&self.replicas[a].store, &self.replicas[b].store);
            for scope in
                a.scopes().filter(|scope| b.scope_tables(*scope).is_some() && a.digest(*scope) == b.digest(*scope))
            {
                assert_eq!(compared(a, scope), compared(b, scope), "equal digests of {scope:?}");
            }
        }
    }

    /// Heals the partition, and runs anti-entropy between all pairs until it finds nothing. Then all stores have the
    /// tables of their owners.
    fn converge(&mut self) {
        self.partition = 0;
        self.in_flight.clear();
        let nodes = self.replicas.len();
        for round in 0.. {
            assert!(round < 6, "still different");
            let mut found = false;
            for (a, b) in (0..nodes).flat_map(|a| (0..nodes).map(move |b| (a, b))).filter(|(a, b)| a != b) {
                found |= self.sync(a, b);
                self.check();
            }
            if !found {
                break;
            }
        }
        for (a, b) in (0..nodes).flat_map(|a| (0..nodes).map(move |b| (a, b))).filter(|(a, b)| a != b) {
            let (reader, owner) = (&self.replicas[a].store, &self.replicas[b].store);
            assert_eq!(reader.digest_with(node(b)), owner.digest_with(node(a)));
            for scope in owner.scopes().filter(|scope| reader.scope_tables(*scope).is_some()) {
                let of = |store: &EndpointStore| {
                    let all = store.owner_table(scope, node(b)).into_iter().flat_map(OwnerTable::iter);
                    all.map(|(key, body)| (key, body.clone())).collect::<Vec<_>>()
                };
                assert_eq!(of(reader), of(owner), "{scope:?} of {b} at {a}");
            }
            // No endpoint is visible in a network that its owner is not attached to.
            let elsewhere = self.replicas[a].endpoints.keys().filter(|name| name.owner == node(b));
            assert_eq!(elsewhere.filter(|name| owner.scope_tables(Scope::Network(name.network)).is_none()).count(), 0);
        }
    }
}

/// The version and the content of each table that the digest of the scope covers.
fn compared(store: &EndpointStore, scope: Scope) -> Vec<(TableVersion, Vec<(Key, Body)>)> {
    let all = store.scope_tables(scope).unwrap().by_owner.iter().filter(|(_, table)| table.digest_share != 0);
    let content = |table: &OwnerTable| table.iter().map(|(key, body)| (key, body.clone())).collect();
    all.map(|(owner, table)| (table.table_version(*owner), content(table))).collect()
}

fn run(nodes: usize, ops: Vec<Op>, with_older_disks: bool) {
    let mut world = World::new(nodes);
    for op in ops {
        world.replicas.iter_mut().for_each(|replica| replica.tracks_deleted = !with_older_disks);
        world.run(op);
        world.check();
    }
    world.converge();
}

#[test]
fn endpoint_that_overtakes_the_attachments_of_an_owner_with_a_lost_disk_returns_with_them() {
    let mut ops = vec![Op::Attach(0, 1), Op::Attach(1, 1), Op::Sync(0, 1)];
    ops.extend(vec![Op::Drop(0); 8]);
    ops.extend([Op::Restart(0, Disk::Lost), Op::Attach(0, 2), Op::Attach(0, 1), Op::Set(0, 1, vec![(0, true)])]);
    ops.extend([2, 0, 1, 2].map(|at| Op::Deliver(at, true)));
    run(2, ops, false);
}

fn cases() -> ProptestConfig {
    let cases = option_env!("TABLE_CASES").and_then(|cases| cases.parse().ok()).unwrap_or(150);
    ProptestConfig { cases, ..ProptestConfig::default() }
}

proptest! {
    #![proptest_config(cases())]

    /// A version has one content, versions only grow, deleted records stay deleted, readers know the present state, and
    /// all stores converge.
    #[test]
    #[ignore = "long"]
    fn stores_converge_and_deleted_records_stay_deleted(
        nodes in 3_usize..=5,
        ops in proptest::collection::vec(op(5, false), 1..150),
    ) {
        let ops = ops.into_iter().map(|op| within(op, nodes)).collect();
        run(nodes, ops, false);
    }

    #[test]
    #[ignore = "long"]
    fn stores_converge_after_restart_with_older_disk(
        nodes in 3_usize..=4,
        ops in proptest::collection::vec(op(5, true), 1..100),
    ) {
        let ops = ops.into_iter().map(|op| within(op, nodes)).collect();
        run(nodes, ops, true);
    }

    #[test]
    fn reordered_and_repeated_deltas_lead_to_the_same_table(
        writes in proptest::collection::vec((0_u8..6, any::<bool>()), 1..30),
        order in proptest::collection::vec(any::<prop::sample::Index>(), 0..120),
    ) {
        let (mut owner, mut reader) = (Replica::new(0, 100, 2), Replica::new(1, 100, 2));
        let mut deltas = Vec::new();
        for store in [&mut owner.store, &mut reader.store] {
            deltas.extend(store.attach(100, net(1), "net".to_owned(), vtep(), None).unwrap().deltas);
        }
        for (n, (key, set)) in writes.into_iter().enumerate() {
            let endpoint = set.then(|| unique(u32::try_from(n).unwrap()));
            deltas.extend(owner.store.set_endpoints(100, net(1), [(id(key), endpoint)]).unwrap().deltas);
        }
        let deltas: Vec<_> = deltas.into_iter().filter(|delta| delta.owner == node(0)).collect();
        for at in order {
            reader.store.apply((**at.get(&deltas)).clone()).unwrap();
        }
        for delta in deltas.iter().rev() {
            let _ = reader.store.apply((**delta).clone()).unwrap();
        }
        let scope = Scope::Network(net(1));
        // Deltas that did not fit into the pending buffer come as one delta.
        if let Some(rest) = owner.store.delta_since(scope, node(0), reader.store.version(scope, node(0))) {
            reader.store.apply(rest).unwrap();
        }
        prop_assert_eq!(reader.store.version(scope, node(0)), owner.store.version(scope, node(0)));
        prop_assert_eq!(compared(&reader.store, scope), compared(&owner.store, scope));
        prop_assert_eq!(reader.store.pending(), 0);
    }

    /// The delta may also start before the version that the copy has.
    #[test]
    fn delta_over_many_versions_equals_the_deltas_of_all_writes(
        writes in proptest::collection::vec((0_u8..6, any::<bool>(), 0_u64..2), 2..40),
        from: prop::sample::Index,
        base: prop::sample::Index,
    ) {
        let who = TableId { scope: Scope::Attachments, owner: node(0) };
        let (mut own, mut copies, mut generation) = (OwnerTable::default(), Vec::new(), 100);
        for (n, (key, set, restarts)) in writes.into_iter().enumerate() {
            generation += restarts;
            let body = set.then(|| Body::of_endpoint(&unique(u32::try_from(n).unwrap())).unwrap());
            let change = Change { key: id(key).into(), body };
            let Some(delta) = own.write(who, generation, Version::NONE, vec![change]) else { continue };
            own.apply(&delta);
            let mut copy = OwnerTable::default();
            copy.apply(&own.delta(who, Version::NONE).unwrap());
            copies.push(copy);
        }
        if !copies.is_empty() {
            let (from, base) = (from.index(copies.len()), base.index(copies.len()));
            let (held, since) = (from.max(base), copies[from.min(base)].version());
            if let Some(delta) = own.delta(who, since) {
                delta.check().unwrap();
                let copy = &mut copies[held];
                if copy.fit(&delta) != Fit::Old {
                    copy.apply(&delta);
                }
                prop_assert_eq!((copy.version(), copy.hash()), (own.version(), own.hash()));
                prop_assert_eq!(copy.usage(), own.usage());
            }
        }
    }
}

fn within(op: Op, nodes: usize) -> Op {
    match op {
        Op::Attach(n, net) => Op::Attach(n % nodes, net),
        Op::Detach(n, net) => Op::Detach(n % nodes, net),
        Op::Set(n, net, changes) => Op::Set(n % nodes, net, changes),
        Op::Replace(n, net, keys) => Op::Replace(n % nodes, net, keys),
        Op::Sync(a, b) => Op::Sync(a % nodes, b % nodes),
        Op::Backup(n) => Op::Backup(n % nodes),
        Op::Restart(n, disk) => Op::Restart(n % nodes, disk),
        Op::Forget(a, b) => Op::Forget(a % nodes, b % nodes),
        Op::Tidy(n) => Op::Tidy(n % nodes),
        Op::Deliver(..) | Op::Drop(_) | Op::Partition(_) => op,
    }
}
