//! Single cases of stores that exchange deltas, and the cost of anti-entropy between large stores.
#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use super::owner_table::OwnerTable;
use super::pending::PENDING_PER_TABLE_MAX;
use super::tests::{id, net, node};
use super::*;
use crate::record::network::tests::web;
use crate::record::network::{ATTACHMENTS_MAX, Endpoint, EndpointId, EndpointState, NetworkId};
use crate::record::{NodeId, Version};
use crate::wire::codec;
use crate::wire::endpoint_delta::{
    Body, Change, Delta, DifferingBuckets, EndpointReply, EndpointRequest, IWant, Key, Scope, TableVersion,
};

const GENERATION: u64 = 100;

/// The store of a node that knows `count` nodes and is attached to network 1.
fn store(me: usize, count: usize) -> EndpointStore {
    let mut store = EndpointStore::new(node(me));
    (0..count).for_each(|n| store.add_owner(node(n)));
    attach(&mut store, GENERATION);
    store
}

fn attach(store: &mut EndpointStore, generation: u64) -> Arc<Delta> {
    store.attach(generation, net(1), "front".to_owned(), [10, 130, 0, 1].into(), None).unwrap().deltas.remove(0)
}

fn set(store: &mut EndpointStore, key: u8, endpoint: Endpoint) -> Arc<Delta> {
    store.set_endpoints(GENERATION, net(1), [(id(key), Some(endpoint))]).unwrap().deltas.remove(0)
}

fn apply(store: &mut EndpointStore, delta: &Delta) -> Outcome {
    store.apply(delta.clone()).unwrap()
}

/// A snapshot of an own table.
fn snapshot(store: &EndpointStore, scope: Scope) -> Delta {
    store.delta_since(scope, store.me, Version::NONE).unwrap()
}

fn visible(store: &EndpointStore) -> Vec<(NodeId, EndpointId)> {
    store.endpoints(net(1)).map(|(name, _)| (name.owner, name.id)).collect()
}

const NET: fn() -> Scope = || Scope::Network(net(1));

#[test]
fn endpoints_before_the_attachment_become_visible_with_it() {
    let (mut owner, mut reader) = (store(0, 2), store(1, 2));
    let digest = reader.digest(NET());
    let delta = set(&mut owner, 1, web(5));
    assert_eq!(apply(&mut reader, &delta).changes, []);
    assert_eq!((visible(&reader), reader.digest(NET())), (vec![], digest));
    let outcome = apply(&mut reader, &snapshot(&owner, Scope::Attachments));
    assert!(matches!(outcome.changes.as_slice(), [RecordChange::Attachment { .. }, RecordChange::Endpoint { .. }]));
    assert_eq!(visible(&reader), [(node(0), id(1))]);
    assert_eq!(reader.digest(NET()), owner.digest(NET()));
}

#[test]
fn dropped_endpoints_without_attachment_are_accepted_again_after_it() {
    let (mut owner, mut reader) = (store(0, 2), store(1, 2));
    let delta = set(&mut owner, 1, web(5));
    apply(&mut reader, &delta);
    reader.tidy();
    assert_eq!(reader.usage().records, 1, "its own attachment");
    apply(&mut reader, &snapshot(&owner, Scope::Attachments));
    assert_ne!(reader.digest(NET()), owner.digest(NET()));
    apply(&mut reader, &snapshot(&owner, NET()));
    assert_eq!(visible(&reader), [(node(0), id(1))]);
}

#[test]
fn restart_without_disk_drops_the_endpoints_of_the_last_generation() {
    let (mut owner, mut reader) = (store(0, 2), store(1, 2));
    set(&mut owner, 1, web(5));
    apply(&mut reader, &snapshot(&owner, Scope::Attachments));
    apply(&mut reader, &snapshot(&owner, NET()));
    let old = snapshot(&owner, NET());
    // The owner attaches again. The epoch of the new attachment ends the old endpoints.
    let mut wiped = EndpointStore::new(node(0));
    let outcome = apply(&mut reader, &attach(&mut wiped, GENERATION + 1));
    assert!(matches!(
        outcome.changes.as_slice(),
        [RecordChange::Endpoint { new: None, .. }, RecordChange::Attachment { .. }]
    ));
    assert_eq!(apply(&mut reader, &old).changes, []);
    assert_eq!(visible(&reader), []);
    // After another restart without disk it does not attach. It hears of its old attachment and deletes it.
    apply(&mut reader, &snapshot(&wiped, Scope::Attachments));
    let mut unattached = EndpointStore::new(node(0));
    unattached.add_owner(node(1));
    let differences = reader.differing_buckets(node(0), &unattached.bucket_digests(node(1)));
    let [(scope, heard)] = unattached.differences(&differences).foreign[..] else { panic!("{differences:?}") };
    let outcome = apply(&mut reader, &unattached.reassert(GENERATION + 2, scope, heard).deltas[0]);
    assert!(matches!(outcome.changes.as_slice(), [RecordChange::Attachment { new: None, .. }]));
}

#[test]
fn delta_of_an_own_table_from_another_node_is_refused() {
    let mut owner = store(0, 2);
    let delta = set(&mut owner, 1, web(5));
    let before = snapshot(&owner, NET());
    assert!(owner.apply((*delta).clone()).unwrap().changes.is_empty(), "an own delta comes back");
    let forged =
        Delta { history: vec![Version { generation: GENERATION, seq: 9 }], since: Version::NONE, ..(*delta).clone() };
    assert_eq!(owner.apply(forged.clone()).unwrap_err(), DeltaRefused::Foreign);
    assert_eq!(snapshot(&owner, NET()), before);
    // Only this process writes in its generation, so the claim is false.
    assert!(owner.reassert(GENERATION, NET(), forged.version()).deltas.is_empty());
    // In a later generation, the owner cannot know whether it wrote that version. It writes its table again, but only once.
    let again = owner.reassert(GENERATION + 1, NET(), forged.version());
    assert_eq!(again.deltas[0].version(), Version { generation: GENERATION + 1, seq: 1 });
    assert_eq!(again.deltas[0].changes, before.changes);
    let later = Version { generation: GENERATION, seq: u64::MAX };
    assert!(owner.reassert(GENERATION + 1, NET(), later).deltas.is_empty());
}

#[test]
fn two_signed_contents_of_one_version_converge_to_the_greater_hash() {
    let (mut owner, mut one, mut two) = (store(0, 3), store(1, 3), store(2, 3));
    set(&mut owner, 1, web(5));
    let original = snapshot(&owner, NET());
    let changes = vec![Change { key: id(7).into(), ..original.changes[0].clone() }];
    let other = OwnerTable::default().with_content_hash(Delta { changes, ..original.clone() });
    for (reader, content) in [(&mut one, &original), (&mut two, &other)] {
        apply(reader, &snapshot(&owner, Scope::Attachments));
        apply(reader, content);
    }
    let attachments = [&one, &two].map(|store| snapshot(store, Scope::Attachments));
    apply(&mut one, &attachments[1]);
    apply(&mut two, &attachments[0]);
    let ask = |from: &EndpointStore, to: &EndpointStore| {
        from.differences(&to.differing_buckets(from.me, &from.bucket_digests(to.me))).wants
    };
    let wants = [ask(&one, &two), ask(&two, &one)].concat();
    assert_eq!(wants, [IWant { scope: NET(), owner: node(0), since: Version::NONE }]);
    apply(&mut one, &other);
    apply(&mut two, &original);
    let greater = if original.proof.content_hash > other.proof.content_hash { id(1) } else { id(7) };
    assert_eq!((visible(&one), visible(&two)), (vec![(node(0), greater)], vec![(node(0), greater)]));
    assert_eq!(one.digest(NET()), two.digest(NET()));
}

#[test]
fn table_over_the_quota_is_refused_by_owner_and_reader() {
    let (mut owner, mut reader) = (store(0, 2), store(1, 2));
    let large = |n: u8| {
        let labels = [("a".to_owned(), "v".repeat(30_000)), ("b".to_owned(), "v".repeat(30_000))].into();
        Endpoint { labels, ..web(n) }
    };
    let body = Body::of_endpoint(&large(1)).unwrap();
    let most = OWNER_BYTES_MAX / body.as_bytes().len();
    let many = (0..most).map(|n| (id(u8::try_from(n).unwrap()), Some(large(1))));
    owner.set_endpoints(GENERATION, net(1), many).unwrap();
    let error = owner.set_endpoints(GENERATION, net(1), [(id(255), Some(large(2)))]).unwrap_err();
    assert!(error.to_string().ends_with(" bytes: at most 8388608 are allowed"), "{error}");
    // A reader refuses a table over the quota, and does not request that version again.
    let delta = snapshot(&owner, NET());
    let oversized = |seq| {
        let more = Change { key: Key::MAX, body: Some(body.clone()) };
        let changes = delta.changes.iter().cloned().chain([more]).collect();
        let history = vec![Version { generation: GENERATION, seq }];
        OwnerTable::default().with_content_hash(Delta { history, changes, ..delta.clone() })
    };
    apply(&mut reader, &snapshot(&owner, Scope::Attachments));
    assert_eq!(reader.apply(oversized(9)).unwrap_err(), DeltaRefused::Quota);
    assert_eq!(visible(&reader), []);
    let differences = |seq| {
        let version = TableVersion { owner: node(0), version: Version { generation: GENERATION, seq }, hash: 1 };
        vec![DifferingBuckets { scope: NET(), bucket_count: 1, buckets: vec![0], versions: vec![version] }]
    };
    assert_eq!(reader.differences(&differences(9)).wants, []);
    assert_eq!(reader.differences(&differences(10)).wants.len(), 1);
    assert_eq!(reader.apply(delta).unwrap().changes.len(), most);
    let mut attach_to = |n: usize| {
        let network =
            NetworkId::from_bytes([u16::try_from(n).unwrap().to_be_bytes(); 8].as_flattened().try_into().unwrap());
        reader.attach(GENERATION, network, "n".to_owned(), [10, 130, 0, 1].into(), None)
    };
    // The reader has one attachment already.
    (1..ATTACHMENTS_MAX).for_each(|n| drop(attach_to(1_000 + n).unwrap()));
    let one_more = attach_to(0);
    assert_eq!(one_more.unwrap_err(), WriteError::TooManyNetworks);
}

#[test]
fn pending_deltas_of_a_table_are_limited() {
    let (mut owner, mut reader) = (store(0, 2), store(1, 2));
    set(&mut owner, 0, web(5));
    let deltas: Vec<_> = (1..=100).map(|n| set(&mut owner, n, web(n))).collect();
    for delta in &deltas {
        assert!(apply(&mut reader, delta).is_behind);
    }
    assert_eq!(reader.pending(), PENDING_PER_TABLE_MAX);
    apply(&mut reader, &snapshot(&owner, NET()));
    assert_eq!(reader.pending(), 0);
}

#[test]
fn all_nodes_resolve_an_address_conflict_alike() {
    let (mut one, mut two) = (store(0, 2), store(1, 2));
    let (first, second) = (set(&mut one, 1, web(5)), set(&mut two, 2, web(5)));
    let attached = [snapshot(&one, Scope::Attachments), snapshot(&two, Scope::Attachments)];
    let contested = |store: &mut EndpointStore, delta: &Delta, attached: &Delta| {
        apply(store, attached);
        apply(store, delta).contested
    };
    let addr: IpAddr = [10, 0, 9, 5].into();
    assert_eq!(contested(&mut one, &second, &attached[1]), BTreeSet::from([(net(1), addr)]));
    assert_eq!(contested(&mut two, &first, &attached[0]), BTreeSet::from([(net(1), addr)]));
    let both = vec![(node(0), id(1)), (node(1), id(2))];
    for store in [&one, &two] {
        assert_eq!(store.endpoints_at(net(1), addr, |_| false), both);
        let other_order: Vec<_> = both.iter().rev().copied().collect();
        assert_eq!(store.endpoints_at(net(1), addr, |owner| owner == node(0)), other_order);
        let [Conflict { endpoints, .. }] = &store.conflicts(net(1), |_| false)[..] else { panic!("no conflict") };
        assert_eq!(*endpoints, both);
    }
    let disabled = Endpoint { state: EndpointState::Disabled, ..web(5) };
    set(&mut one, 1, disabled);
    assert_eq!(one.endpoints_at(net(1), addr, |_| false)[0], (node(1), id(2)));
}

#[test]
fn digest_ignores_owners_that_are_not_compared() {
    let (mut owner, mut reader) = (store(0, 3), store(1, 3));
    set(&mut owner, 1, web(5));
    let before = reader.digest_with(node(2));
    apply(&mut reader, &snapshot(&owner, Scope::Attachments));
    apply(&mut reader, &snapshot(&owner, NET()));
    assert_ne!(reader.digest_with(node(2)), before);
    reader.set_compared(node(0), false);
    assert_eq!(reader.digest_with(node(2)), before);
    assert_eq!(visible(&reader).len(), 1);
    assert!(reader.bucket_digests(node(2)).iter().all(|summary| summary.buckets.len() == 1));
}

/// Two nodes have the tables of 1,000 owners, and 31 tables differ.
#[test]
fn anti_entropy_of_1000_tables_transfers_the_differences() {
    const OWNERS: usize = 1_000;
    let owner_id = |n: usize| {
        let bytes = [0x9e37_79b9_7f4a_7c15_u64.wrapping_mul(n as u64 + 1).to_be_bytes(), [7; 8]];
        NodeId::from_bytes(*bytes.as_flattened().first_chunk().unwrap())
    };
    let (mut one, mut two) = (store(0, 2), store(1, 2));
    for n in 0..OWNERS {
        let mut owner = EndpointStore::new(owner_id(n));
        attach(&mut owner, GENERATION);
        for store in [&mut one, &mut two] {
            store.add_owner(owner_id(n));
            apply(store, &snapshot(&owner, Scope::Attachments));
        }
        let first = set(&mut owner, 1, web(5));
        apply(&mut one, &first);
        apply(&mut two, &first);
        if n % 33 == 0 {
            let newer = set(&mut owner, 2, web(6));
            apply(if n % 2 == 0 { &mut one } else { &mut two }, &newer);
        }
    }
    for (store, other) in [(&mut one, 1), (&mut two, 0)] {
        let attachment = snapshot(&self::store(other, 2), Scope::Attachments);
        apply(store, &attachment);
    }
    assert_ne!(one.digest_with(node(1)), two.digest_with(node(0)));
    let summaries = one.bucket_digests(node(1));
    let differences = two.differing_buckets(node(0), &summaries);
    let resolved = one.differences(&differences);
    assert_eq!((resolved.wants.len(), resolved.deltas.len()), (15, 16));
    let (deltas, more) = two.requested_deltas(&resolved.wants);
    assert!(!more && resolved.foreign.is_empty());
    let ask = codec::encode(&EndpointRequest::Compare(summaries)).len();
    let list = codec::encode(&EndpointReply::Differences(differences)).len();
    let fetch = codec::encode(&EndpointRequest::Fetch { wants: resolved.wants, deltas: resolved.deltas.clone() }).len();
    let rest = codec::encode(&EndpointReply::Deltas {
        deltas: deltas.clone(),
        more,
        was_new: false,
        excluded_owners: Vec::new(),
    })
    .len();
    // Two scopes with 256 buckets each, some 120 table versions, 31 deltas.
    assert!(ask < 5_000 && list < 8_000 && fetch < 5_000 && rest < 4_500, "{ask} {list} {fetch} {rest}");
    resolved.deltas.iter().for_each(|delta| drop(apply(&mut two, delta)));
    deltas.iter().for_each(|delta| drop(apply(&mut one, delta)));
    assert_eq!(one.digest_with(node(1)), two.digest_with(node(0)));
}

#[test]
#[ignore = "long"]
fn anti_entropy_of_100000_records_transfers_the_differences() {
    const OWNERS: u8 = 100;
    const RECORDS_EACH: u32 = 1_000;
    let owner = |n: u8| NodeId::from_bytes([n; 16]);
    let network = NetworkId::from_bytes([9; 16]);
    let endpoint_id = |n: u32| {
        let mut bytes = [0; 16];
        bytes[..4].copy_from_slice(&n.to_be_bytes());
        EndpointId::from_bytes(bytes)
    };
    let write = |store: &mut EndpointStore, range: std::ops::Range<u32>, with: u8| {
        let endpoints = range.map(|n| (endpoint_id(n), Some(web(with))));
        store.set_endpoints(7, network, endpoints).unwrap().deltas
    };
    let mut nodes = [EndpointStore::new(owner(200)), EndpointStore::new(owner(201))];
    let mut latest = Vec::new();
    let mut attached: Vec<_> = Vec::new();
    for store in &mut nodes {
        let outcome = store.attach(7, network, "front".to_owned(), [10, 0, 0, 1].into(), None).unwrap();
        attached.extend(outcome.deltas.into_iter().map(|delta| (*delta).clone()));
    }
    for n in 0..OWNERS {
        let mut own = EndpointStore::new(owner(n));
        let mut deltas = own.attach(7, network, "front".to_owned(), [10, 0, 0, 1].into(), None).unwrap().deltas;
        deltas.extend(write(&mut own, 0..RECORDS_EACH, 5));
        attached.extend(deltas.iter().map(|delta| (**delta).clone()));
        if n % 10 == 3 {
            latest.extend(write(&mut own, 0..3, 6));
        }
    }
    for store in &mut nodes {
        (0..OWNERS).chain([200, 201]).for_each(|n| store.add_owner(owner(n)));
        for delta in &attached {
            let _ = store.apply(delta.clone());
        }
    }
    let [ahead, behind] = &mut nodes;
    for delta in &latest {
        ahead.apply((**delta).clone()).unwrap();
    }
    assert_eq!(ahead.usage().records, usize::from(OWNERS) * RECORDS_EACH as usize + usize::from(OWNERS) + 2);
    let (mut bytes, mut round_trips) = (0, 0);
    while ahead.digest_with(owner(201)) != behind.digest_with(owner(200)) {
        let asked = behind.bucket_digests(owner(200));
        let differences = ahead.differing_buckets(owner(201), &asked);
        bytes += codec::encode(&EndpointRequest::Compare(asked)).len();
        bytes += codec::encode(&EndpointReply::Differences(differences.clone())).len();
        let resolved = behind.differences(&differences);
        let (deltas, more) = ahead.requested_deltas(&resolved.wants);
        bytes += codec::encode(&EndpointRequest::Fetch { wants: resolved.wants, deltas: Vec::new() }).len();
        bytes += codec::encode(&EndpointReply::Deltas {
            deltas: deltas.clone(),
            more,
            was_new: false,
            excluded_owners: Vec::new(),
        })
        .len();
        deltas.into_iter().for_each(|delta| drop(behind.apply(delta).unwrap()));
        round_trips += 2;
    }
    println!("30 of 100,000 records differ: {bytes} bytes in {round_trips} round trips");
    assert!(round_trips <= 3 && bytes < 16 * 1024, "{bytes} bytes in {round_trips} round trips");
}
