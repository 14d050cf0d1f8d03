//! Deletions on their way to nodes that have joined later: who is asked, when, and what is taken.

use super::*;
use crate::record::spec::CLOCK_MS_MAX;
use crate::wire::rpc::Deletions;
use crate::wire::signed_spec::Batch;

fn manager(n: u8) -> Peer {
    Peer { id: id(n), role: Role::Manager }
}

fn at(ms: u64) -> Hlc {
    Hlc::from_ms(NOW.unix_ms + ms)
}

fn register(name: &str, ms: u64, value: Option<&str>) -> SignedSpec {
    let value = SpecValue::Register(name.to_owned(), value.map(str::to_owned));
    sign_spec(&manager_credential(2), at(ms), Subject::Cluster, value)
}

fn member(identity: Identity, role: Role) -> MemberEntry {
    let meta = NodeMeta { role, ..node_meta(identity.id.as_bytes()[15]) };
    MemberEntry { meta: signed_meta_of(identity, 1, &meta), ..entry_of(identity, Liveness::Alive) }
}

/// Node 1 with that role, and with these managers as further members.
fn with_managers(role: Role, managers: &[u8]) -> Node {
    let members = managers.iter().map(|n| member(identity(*n), Role::Manager));
    let mut node = Harness::with_members(members.collect()).node;
    node.spec.set_credential(fixture::credential(cluster(), id(1), role, NOW.unix_ms));
    node
}

/// The next request for deletions, and its receiver.
fn next_request(node: &mut Node) -> Option<(RpcId, NodeId, Vec<u8>)> {
    drain(node);
    node.handle_alarm(NOW, Alarm::FetchDeletions);
    drain(node).into_iter().find_map(|effect| match effect {
        Effect::Rpc { id, peer, request, .. } => Some((id, peer?, request)),
        _ => None,
    })
}

/// Answers the next request as `peer`, with collected deletions. Returns the effects.
fn answer(node: &mut Node, peer: Peer, collected: &[(&str, Hlc)]) -> Vec<Effect> {
    let collected = collected.iter().map(|(name, at)| (register(name, 0, None).slot().unwrap(), *at)).collect();
    let reply = Reply::Deletions(Deletions { signed: Vec::new(), collected, next: None });
    let (rpc, ..) = next_request(node).unwrap();
    node.handle_reply(NOW, rpc, Ok((peer, &reply.to_bytes())));
    drain(node)
}

/// Lets `source` answer all requests. Returns who was asked.
fn fetch_all(node: &mut Node, source: &mut Node) -> Vec<NodeId> {
    let mut asked = Vec::new();
    while let Some((rpc, id, request)) = next_request(node) {
        let reply = source.handle_request(NOW, worker(2), &request).unwrap();
        assert!(reply.len() < 128 * 1_024 && asked.len() < 100);
        node.handle_reply(NOW, rpc, Ok((Peer { id, role: Role::Manager }, &reply)));
        (0..16).for_each(|_| node.handle_received_specs(NOW));
        asked.push(id);
    }
    asked.sort_unstable();
    asked
}

fn changed_at(node: &Node, name: &str) -> Option<Hlc> {
    node.spec_changed_at(&register(name, 0, None).entry().unwrap().key())
}

#[test]
fn all_deletions_arrive_in_pieces_and_are_not_broadcast() {
    let mut source = Harness::new().node;
    let collected: Vec<_> = (0..5_000).map(|n| (n << 45, at(n))).collect();
    source.spec.store_mut().load_collected(collected.clone());
    (0..300).for_each(|n| assert!(source.handle_spec(NOW, register(&n.to_string(), n, None), News::Old)));
    let mut node = with_managers(Role::Worker, &[3]);
    assert!(fetch_all(&mut node, &mut source).len() > 3);
    assert_eq!(Vec::from_iter(node.spec.store().collected_from(0)), collected);
    assert_eq!((node.spec.store().digest(), node.spec.broadcasts()), (source.spec.store().digest(), 0));
}

#[test]
fn worker_asks_one_manager_and_a_manager_asks_each_one_once_in_a_generation() {
    let mut source = Harness::new().node;
    assert_eq!(fetch_all(&mut with_managers(Role::Worker, &[3, 4]), &mut source).len(), 1);
    let mut node = with_managers(Role::Manager, &[3, 4]);
    assert_eq!(fetch_all(&mut node, &mut source), [id(3), id(4)]);
    let restarted = member(Identity { generation: identity(4).generation + 1, ..identity(4) }, Role::Manager);
    node.handle_request(NOW, worker(2), &Request::PushMembers { members: vec![restarted] }.to_bytes()).unwrap();
    assert_eq!(fetch_all(&mut node, &mut source), [id(4)]);
}

#[test]
fn manager_asks_one_worker_and_takes_only_what_a_manager_has_signed() {
    let members = [3, 4].map(|n| member(identity(n), Role::Worker));
    let mut node = Harness::with_members(members.to_vec()).node;
    assert_eq!(next_request(&mut node), None, "the cluster has no entries");
    assert!(node.handle_spec(NOW, register("later", 2, Some("1")), News::Old));
    let by_worker = fixture::credential(cluster(), id(2), Role::Worker, NOW.unix_ms);
    let forged = SignedSpec::sign(&register("forged", 1, None).entry().unwrap(), cluster(), &by_worker);
    let signed = Batch::by_signer([register("signed", 1, None), forged].iter());
    let collected = vec![(register("unsigned", 1, None).slot().unwrap(), at(1))];
    let reply = Reply::Deletions(Deletions { signed, collected, next: None });
    let (rpc, id, _) = next_request(&mut node).unwrap();
    node.handle_reply(NOW, rpc, Ok((Peer { id, role: Role::Worker }, &reply.to_bytes())));
    assert_eq!(["signed", "forged", "unsigned"].map(|name| changed_at(&node, name)), [Some(at(1)), None, None]);
    assert_eq!(next_request(&mut node), None);
}

#[test]
fn new_node_gets_the_proofs_of_collected_deletions() {
    let proofs: Vec<_> = (0..300).map(|n| register(&n.to_string(), n, None)).collect();
    let collected = proofs.iter().zip(0..).map(|(proof, n)| (proof.slot().unwrap(), at(n))).collect();
    let mut source = Harness::new().node;
    source.load_specs(Vec::new(), collected, proofs);
    let mut new = with_managers(Role::Worker, &[3]);
    fetch_all(&mut new, &mut source);
    assert_eq!(new.spec_count(), 0, "listeners see none of them");
    assert_eq!(new.spec.store().collected_from(0).count(), 300);
    assert_eq!(new.spec.deletions_from(0), source.spec.deletions_from(0));
}

#[test]
fn request_is_repeated_after_a_failure_or_a_refusal() {
    let mut node = with_managers(Role::Worker, &[3]);
    let refusal = Reply::Refused("busy".to_owned()).to_bytes();
    for outcome in [Err(RpcError::WrongPeer), Ok((manager(3), &refusal[..]))] {
        let (rpc, ..) = next_request(&mut node).unwrap();
        assert_eq!(next_request(&mut node), None, "one request at a time");
        node.handle_reply(NOW, rpc, outcome);
    }
    assert!(next_request(&mut node).is_some());
}

#[test]
fn collected_deletions_count_only_from_a_manager_and_are_stored() {
    let mut node = with_managers(Role::Worker, &[3]);
    answer(&mut node, worker(3), &[("x", at(2))]);
    assert_eq!(changed_at(&node, "x"), None);
    let effects = answer(&mut node, manager(3), &[("x", at(2))]);
    assert!(matches!(effects[..], [Effect::DeleteSpec { deleted_at, .. }] if deleted_at == Some(at(2))), "{effects:?}");
    assert!(!node.handle_spec(NOW, register("x", 1, Some("old")), News::Old));
    assert!(node.handle_spec(NOW, register("x", 3, Some("new")), News::Old));
}

#[test]
fn collected_deletion_of_a_manager_replaces_only_earlier_deletions() {
    let mut node = with_managers(Role::Worker, &[3]);
    for spec in [register("value", 1, Some("1")), register("earlier", 1, None), register("later", 9, None)] {
        assert!(node.handle_spec(NOW, spec, News::Old));
    }
    let (names, beyond) = (["value", "earlier", "later", "false-date"], Hlc::from_ms(CLOCK_MS_MAX + 1));
    answer(&mut node, manager(3), &Vec::from_iter(names.into_iter().zip([at(5), at(5), at(5), beyond])));
    assert_eq!(names.map(|name| changed_at(&node, name)), [Some(at(1)), Some(at(5)), Some(at(9)), None]);
}

#[test]
fn earlier_deletion_does_not_replace_a_collected_one() {
    let mut node = with_managers(Role::Worker, &[3]);
    answer(&mut node, manager(3), &[("x", at(5))]);
    for spec in [register("x", 1, None), register("x", 3, Some("old"))] {
        assert!(!node.handle_spec(NOW, spec, News::Old));
    }
}

#[test]
fn worker_shows_a_manager_the_deleted_value_that_has_come_back() {
    let mut node = with_managers(Role::Worker, &[3]);
    answer(&mut node, manager(3), &[("x", at(2))]);
    let old = register("x", 1, Some("old"));
    node.handle_spec(NOW, old.clone(), News::Heard);
    assert!(node.core.timers.due(Alarm::ReturnedValues).is_some());
    node.handle_alarm(NOW, Alarm::ReturnedValues);
    let push = Request::PushSpecs { specs: Batch::by_signer([&old].into_iter()) }.to_bytes();
    let effects = drain(&mut node);
    assert!(
        matches!(&effects[..], [Effect::Rpc { to, request, .. }] if (*to, request) == (addr(3), &push)),
        "{effects:?}"
    );
}
