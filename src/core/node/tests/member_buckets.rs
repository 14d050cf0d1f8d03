//! Syncs of long member lists between real nodes.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

/// A member beside the nodes of the test, in one of its states.
fn other(n: u16, state: u8) -> MemberEntry {
    let mut id = [200; 16];
    id[..2].copy_from_slice(&n.wrapping_mul(40_503).to_be_bytes());
    let (generation, addr) = (identity(1).generation + u64::from(state == 3), ([10, 1, 0, 9], n + 1).into());
    let identity = Identity { id: NodeId::from_bytes(id), generation, addr };
    let meta = signed_meta_of(identity, 1 + u64::from(state == 2), &NodeMeta { left: state == 4, ..node_meta(9) });
    let liveness = if state == 4 { Liveness::Down } else { Liveness::Alive };
    MemberEntry { meta, incarnation: 0, liveness, evidence: Evidence::Metadata, maintenance_ms: 0 }
}

fn start_of(n: u8, contacts: &[u8]) -> Start {
    let (credential, contacts) = (manager_credential(n), contacts.iter().copied().map(addr).collect());
    Start { id: id(n), addr: addr(n), meta: node_meta(n), credential, seed: [n; 32], ..start(contacts, Vec::new()) }
}

/// Node `n`, which has these members. Without any, it has not joined.
fn node(n: u8, contacts: &[u8], members: Vec<MemberEntry>) -> Node {
    let mut node = Node::new(start_of(n, contacts), NOW);
    let has_joined = !members.is_empty();
    let (list, mut parts) = node.split();
    members.into_iter().for_each(|entry| list.merge(&mut parts, NOW, id(2), entry, false));
    if has_joined {
        node.core.joined_with(worker(9));
    }
    drain(&mut node);
    node
}

/// What a test has seen of the RPCs of node 1.
#[derive(Debug, Default)]
struct Traffic {
    bytes: usize,
    pages: usize,
    /// The bytes of the replies of each responder.
    replied: BTreeMap<SocketAddr, usize>,
    /// The members that node 1 listed when it joined.
    joined_with: Option<usize>,
    /// The most members that it has added in one step.
    step_max: usize,
}

/// Delivers the RPCs of node 1 to nodes 2, 3 and so on, for 100 ms. `alter` may change a request; `false`: it fails.
fn exchange(one: &mut Node, others: &mut [Node], mut alter: impl FnMut(&mut Request) -> bool) -> Traffic {
    let (mut traffic, mut rpcs, mut listed) =
        (Traffic::default(), std::collections::VecDeque::new(), one.members().len());
    let mut now = NOW;
    while now.mono < after(100).mono {
        let before = std::mem::replace(&mut listed, one.members.list().len() + 1);
        traffic.step_max = traffic.step_max.max(listed - before);
        traffic.joined_with = traffic.joined_with.or(one.has_synced().then_some(listed));
        rpcs.extend(drain(one).into_iter().filter(|effect| matches!(effect, Effect::Rpc { .. })));
        let Some(Effect::Rpc { id, to, request, .. }) = rpcs.pop_front() else {
            now.mono = one.next_timeout().unwrap().max(now.mono);
            one.handle_timeout(now);
            continue;
        };
        let mut request = Request::from_bytes(&request).unwrap();
        let Some(other) = others.iter_mut().find(|other| other.identity().addr == to) else { continue };
        if !alter(&mut request) {
            one.handle_reply(now, id, Err(RpcError::Broken));
            continue;
        }
        let reply = other.handle_request(now, worker(1), &request.to_bytes()).unwrap();
        merge_rest(other, now);
        traffic.bytes += request.to_bytes().len() + reply.len();
        *traffic.replied.entry(to).or_default() += reply.len();
        traffic.pages += usize::from(matches!(request, Request::CompareMembers { .. }));
        one.handle_reply(now, id, Ok((Peer { id: other.identity().id, role: Role::Manager }, &reply)));
    }
    traffic
}

fn list(node: &Node) -> Vec<(SwimState, Status, Option<Version>)> {
    let version = |id| node.metas_of(&[id]).first().map(|meta| meta.head.version);
    node.members().iter().map(|member| (member.swim, member.status, version(member.swim.identity.id))).collect()
}

#[test]
fn sync_of_lists_with_one_difference_costs_a_small_part_of_a_list() {
    let members = |state| Vec::from_iter((0..400).map(|n| other(n, if n == 7 { state } else { 1 })));
    let (mut one, mut others) = (node(1, &[], members(1)), [node(2, &[], members(2))]);
    one.start_sync(addr(2), None);
    let traffic = exchange(&mut one, &mut others, |_| true);
    assert_eq!(list(&one), list(&others[0]));
    assert!(traffic.bytes < 10 * other(0, 1).encoded_len_max(), "{traffic:?}");
}

#[test]
fn node_keeps_its_known_members_if_the_responder_restarts_between_its_digests_and_its_page() {
    let members = Vec::from_iter((0..100).map(|n| other(n, 1)));
    let mut two = node(2, &[], members.clone());
    two.set_complete(NOW);
    let metas = members.into_iter().map(|member| member.meta).chain(two.metas_of(&[id(2)]));
    let known = metas.map(|meta| KnownMember { meta, down_since_ms: None, alive_ms: None }).collect();
    // Node 1 asks its silent contact for the whole list, so it asks node 2 for digests.
    let mut one = Node::new(start(vec![addr(3)], known), NOW);
    one.handle_timeout(NOW);
    drain(&mut one);
    one.start_sync(addr(2), None);
    for effect in drain(&mut one) {
        let Effect::Rpc { id: rpc, request, .. } = effect else { continue };
        let reply = two.handle_request(NOW, worker(1), &request).unwrap();
        one.handle_reply(NOW, rpc, Ok((Peer { id: id(2), role: Role::Manager }, &reply)));
    }

    let restarted = Start { generation: two.identity().generation + 1, ..start_of(2, &[]) };
    let traffic = exchange(&mut one, &mut [Node::new(restarted, NOW)], |_| true);
    assert!(traffic.pages > 0, "{traffic:?}");
    assert_eq!((one.known_members().len(), one.core.is_complete), (101, false));
}

#[test]
#[ignore = "long"]
fn node_that_starts_gets_the_list_once_in_short_steps_and_joins_with_all_of_it() {
    let members = Vec::from_iter((0..600).map(|n| other(n, 1)));
    let bytes: usize = members.iter().map(|member| crate::wire::codec::encode(member).len()).sum();
    for failing_page in [0, 1, 2] {
        // Node 2 has just started, too, and knows no member.
        let mut others = [node(2, &[], Vec::new()), node(3, &[], members.clone()), node(4, &[], members.clone())];
        let (mut one, mut pages) = (node(1, &[], Vec::new()), 0);
        [3, 4, 2].into_iter().for_each(|n| one.start_sync(addr(n), None));
        let traffic = exchange(&mut one, &mut others, |request| match request {
            Request::CompareMembers { .. } => {
                pages += 1;
                pages != failing_page
            }
            // What node 2 lacks is not the subject here.
            Request::PushMembers { .. } => false,
            _ => true,
        });
        assert!(traffic.joined_with > Some(600) && traffic.step_max <= 34, "{failing_page}: {traffic:?}");
        assert!(traffic.pages >= 2 && traffic.bytes < bytes * 5 / 4, "{failing_page}: {traffic:?} of {bytes}");
    }
}

#[test]
#[ignore = "long"]
fn responders_with_the_whole_list_share_its_pages_and_a_shorter_list_does_not_end_the_join() {
    let members = Vec::from_iter((0..1_100).map(|n| other(n, 1)));
    for second in [1_100, 600] {
        let mut others = [node(2, &[], members.clone()), node(3, &[], members[..second].to_vec())];
        let mut one = node(1, &[], Vec::new());
        [2, 3].into_iter().for_each(|n| one.start_sync(addr(n), None));
        let traffic = exchange(&mut one, &mut others, |request| !matches!(request, Request::PushMembers { .. }));
        assert!(traffic.joined_with > Some(1_100), "{second}: {traffic:?}");
        let is_shared = traffic.replied.values().all(|bytes| *bytes > traffic.bytes / 5);
        assert_eq!(is_shared, second == 1_100, "{traffic:?}");
    }
}

#[test]
fn node_of_a_large_cluster_stores_the_addresses_that_follow_its_own() {
    let members = Vec::from_iter((0..1_100).map(|n| other(n, 1)));
    let one = node(1, &[], members);
    let at = |port| SocketAddr::from(([10, 1, 0, 9], port));
    let contacts = one.members.contacts(at(1_000));
    assert!(contacts.contains(&at(1_100)) && contacts.contains(&at(1)) && !contacts.contains(&at(999)));
}

#[test]
fn node_with_a_part_of_its_first_list_gives_that_part_to_no_other_node() {
    let (mut one, mut two) = (node(1, &[], Vec::new()), node(2, &[], (0..200).map(|n| other(n, 1)).collect()));
    one.start_sync(addr(2), None);
    let Some(Effect::Rpc { id, request, .. }) = drain(&mut one).pop() else { panic!("no sync") };
    one.handle_reply(NOW, id, Ok((worker(2), &two.handle_request(NOW, worker(1), &request).unwrap())));
    let sync = Request::Sync { sender: Box::new(member_entry(3, Liveness::Alive)), members: None, specs: [0; 16] };
    let ask = |node: &mut Node| Reply::from_bytes(&node.handle_request(NOW, worker(3), &sync.to_bytes()).unwrap());
    assert_eq!(ask(&mut one), Ok(Reply::Leaving));
    exchange(&mut one, &mut [two], |_| true);
    assert!(matches!(ask(&mut one), Ok(Reply::MemberBuckets { .. })));
    assert_eq!(one.members().len(), 203);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]
    #[test]
    #[ignore = "long"]
    fn sync_by_buckets_ends_in_the_same_lists_as_a_sync_of_whole_lists(
        states in prop::collection::vec(prop_oneof![3 => Just([1_u8, 1]), 1 => [0_u8..5, 0_u8..5]], 40..60),
    ) {
        let members = |side: usize| {
            let known = (0..).zip(&states).filter(|(_, states)| states[side] > 0);
            Vec::from_iter(known.map(|(n, states)| other(n, states[side])))
        };
        let members = [0, 1].map(members);
        let [by_buckets, whole] = [false, true].map(|is_whole| {
            let (mut one, mut others) = (node(1, &[], members[0].clone()), [node(2, &[], members[1].clone())]);
            one.start_sync(addr(2), None);
            let traffic = exchange(&mut one, &mut others, |request| {
                if let (Request::Sync { members, .. }, true) = (request, is_whole) {
                    *members = None;
                }
                true
            });
            assert_eq!(traffic.pages == 0, is_whole);
            [list(&one), list(&others[0])]
        });
        prop_assert_eq!(by_buckets, whole);
    }
}
