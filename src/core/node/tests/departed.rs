//! Which members from its disk a node keeps after a start, and when the ignorance of a peer makes it forget one.

use super::*;

const HOUR_MS: u64 = 3_600_000;

/// Node `n` as the last process knew it: alive until so many hours ago. It has signed its metadata long before that.
fn known_member(n: u8, alive_hours_ago: u64) -> KnownMember {
    let alive_ms = NOW.unix_ms - alive_hours_ago * HOUR_MS;
    let head = Head { signed_at_s: (alive_ms - 30 * HOUR_MS) / 1_000, ..signed_meta(n, 1, &node_meta(n)).head };
    let credential = fixture::credential(cluster(), id(n), Role::Worker, NOW.unix_ms);
    let meta = SignedMeta::sign(cluster(), &credential, head, &node_meta(n));
    KnownMember { meta, down_since_ms: None, alive_ms: Some(alive_ms) }
}

/// Node 2, which has run for a year unless it has joined later.
fn peer(joined_at_ms: u64) -> MemberEntry {
    let started_generation = NOW.unix_ms / 1_000 - 365 * 24 * 3_600;
    let meta = signed_meta(2, 1, &NodeMeta { joined_at_ms, started_generation, ..node_meta(2) });
    MemberEntry { meta, ..member_entry(2, Liveness::Alive) }
}

/// Runs node 1 for a minute beside node 2, which lists `listed` and has the metadata `still_known`. Returns the members that were down at
/// node 1 when its lists became complete, and those that it remembers in the end.
fn start_beside(known: Vec<KnownMember>, listed: &[MemberEntry], still_known: &[SignedMeta]) -> (Vec<u8>, Vec<u8>) {
    let mut node = Node::new(start(vec![addr(2)], known), NOW);
    let mut down_when_complete = None;
    for now in (0..60_000).step_by(100).map(after) {
        node.handle_timeout(now);
        while let Some(effect) = node.poll_effect() {
            let Effect::Rpc { id: rpc, request, .. } = effect else { continue };
            let reply = match Request::from_bytes(&request).unwrap() {
                Request::Sync { .. } => {
                    Reply::State { members: Some(listed.to_vec()), specs: [0; 16], endpoints: [0; 16] }
                }
                Request::Alive { .. } => {
                    Reply::Alive { generation: identity(2).generation, incarnation: 0, signature: None }
                }
                Request::FetchMeta { .. } => Reply::Meta(still_known.to_vec()),
                _ => Reply::Done,
            };
            node.handle_reply(now, rpc, Ok((worker(2), &reply.to_bytes())));
        }
        if node.is_complete() && down_when_complete.is_none() {
            assert_eq!(now.mono, NOW.mono, "the start waits for no timer");
            let down = node.members().into_iter().filter(|member| member.status == Status::Down);
            down_when_complete = Some(down.map(|member| member.swim.identity.id.as_bytes()[0]).collect());
        }
    }
    let remembered = node.known_members().iter().map(|member| member.id().as_bytes()[0]).collect();
    (down_when_complete.unwrap(), remembered)
}

/// Node 2 as a member from the disk of node 1.
fn remembered(peer: &MemberEntry) -> KnownMember {
    KnownMember { meta: peer.meta.clone(), down_since_ms: None, alive_ms: Some(NOW.unix_ms) }
}

#[test]
fn ignorance_of_a_peer_counts_only_for_a_member_that_was_last_alive_before_the_shortest_retention() {
    let peer = peer(0);
    let known = vec![remembered(&peer), known_member(3, 0), known_member(4, 23), known_member(5, 25)];
    assert_eq!(start_beside(known, &[peer], &[]), (vec![3, 4], vec![2, 3, 4]));
}

#[test]
fn old_member_stays_listed_if_the_peer_knows_it_only_from_its_own_disk() {
    let peer = peer(0);
    let known = vec![remembered(&peer), known_member(3, 48)];
    assert_eq!(start_beside(known, &[peer], &[known_member(3, 48).meta]), (vec![3], vec![2, 3]));
}

#[test]
fn all_of_many_departed_members_are_forgotten_before_the_lists_are_complete() {
    let peer = peer(0);
    let known = (3..150).map(|n| known_member(n, 48)).chain([remembered(&peer)]).collect();
    assert_eq!(start_beside(known, &[peer], &[]), (vec![], vec![2]));
}

#[test]
fn ignorance_of_a_peer_does_not_count_if_it_may_have_its_list_from_this_node() {
    let peer = peer(NOW.unix_ms - 30 * HOUR_MS);
    let old = known_member(3, 48);
    let has_seen_it_join = start_beside(vec![remembered(&peer), old.clone()], std::slice::from_ref(&peer), &[]);
    assert_eq!(has_seen_it_join, (vec![3], vec![2, 3]));
    let was_off_when_it_joined = start_beside(vec![old], &[peer], &[]);
    assert_eq!(was_off_when_it_joined, (vec![], vec![2]));
}

#[test]
fn member_from_the_disk_is_dropped_at_once_only_for_a_later_node_at_its_address() {
    for (started_later_s, expected) in [(5, vec![]), (-5, vec![3])] {
        let started_generation = identity(3).generation.saturating_add_signed(started_later_s);
        let other = Identity { id: id(4), generation: started_generation, addr: addr(3) };
        let meta = signed_meta_of(other, 1, &NodeMeta { started_generation, ..node_meta(4) });
        let listed = [peer(0), MemberEntry { meta, ..entry_of(other, Liveness::Alive) }];
        let (down, _) = start_beside(vec![remembered(&peer(0)), known_member(3, 0)], &listed, &[]);
        assert_eq!(down, expected, "{started_later_s}");
    }
}

#[test]
fn member_is_listed_after_an_outage_of_weeks_although_its_metadata_looks_outdated() {
    let old = known_member(3, 30 * 24);
    let listed = [peer(0), member_entry(4, Liveness::Alive)];
    let (down, _) = start_beside(vec![remembered(&peer(0)), old.clone()], &listed, &[old.meta]);
    assert_eq!(down, [3]);
}

#[test]
fn node_that_has_just_started_tells_a_peer_that_it_knows_the_members_on_its_disk() {
    let old = known_member(3, 48);
    let mut node = Node::new(start(vec![addr(2)], vec![old.clone()]), NOW);
    let reply = node.serve(NOW, worker(2), Request::FetchMeta { owners: vec![id(3), id(4)] });
    assert_eq!(reply.unwrap(), Reply::Meta(vec![old.meta]));
}

#[test]
fn start_without_any_peer_does_not_renew_the_time_at_which_a_member_was_last_alive() {
    let old = known_member(3, 48);
    let mut node = Node::new(start(vec![addr(3)], vec![old.clone()]), NOW);
    node.handle_timeout(after(5_000));
    assert_eq!(node.known_members(), [KnownMember { down_since_ms: Some(NOW.unix_ms), ..old }]);
}
