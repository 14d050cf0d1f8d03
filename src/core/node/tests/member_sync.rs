//! Members and their metadata: what a node stores, removes and sends to others.

use super::*;

#[test]
fn down_update_about_unknown_member_is_ignored() {
    let mut harness = Harness::new();
    harness.receive_update(identity(3), 0, Liveness::Down);
    harness.receive_push(NOW, vec![member_entry(3, Liveness::Down)]);
    assert_eq!(harness.status(3), None);
    harness.receive_update(identity(3), 0, Liveness::Alive);
    harness.receive_update(identity(3), 0, Liveness::Down);
    assert_eq!(harness.status(3), Some(Status::Down));
}

#[test]
fn reaped_member_is_removed_from_foca() {
    let mut harness = Harness::new();
    harness.receive_update(identity(3), 0, Liveness::Alive);
    harness.receive_update(identity(3), 0, Liveness::Down);
    harness.node.core.config.down_retention = Duration::from_secs(5);
    harness.node.reap(after(10_000));
    assert_eq!(harness.status(3), None);
    assert_eq!(harness.node.member_list_errors(), [""; 0]);
}

/// The payload with metadata that node `n` signed at that time.
fn signed_at(n: u8, date: Now) -> Vec<u8> {
    let head = Head { signed_at_s: date.unix_ms / 1_000, ..signed_meta(n, 2, &node_meta(n)).head };
    let credential = fixture::credential(cluster(), id(n), Role::Worker, NOW.unix_ms);
    meta_payload(&SignedMeta::sign(cluster(), &credential, head, &node_meta(n)))
}

#[test]
fn metadata_signed_long_ago_does_not_list_its_owner_again() {
    let day = |days: u64| after(days * 24 * 3_600_000);
    let mut harness = Harness::with_members(vec![member_entry(3, Liveness::Alive)]);
    for n in [2, 3] {
        harness.receive_at(day(7), &signed_at(n, day(7)));
    }
    harness.receive_at(day(7), &signed_at(9, day(1)));
    assert_eq!((harness.status(9), harness.node.stats().meta_refused), (None, 1));
    harness.receive_at(day(7), &signed_at(9, day(5)));
    assert_eq!(harness.status(9), Some(Status::Ready));
}

#[test]
fn node_whose_clock_is_ahead_lists_other_nodes() {
    let mut harness = Harness::with_members(vec![member_entry(3, Liveness::Alive)]);
    harness.receive_at(after(7 * 24 * 3_600_000), &signed_at(9, NOW));
    assert_eq!(harness.status(9), Some(Status::Ready));
}

#[test]
fn node_whose_clock_is_behind_dates_its_metadata_like_the_others() {
    let mut harness = Harness::with_members(vec![member_entry(3, Liveness::Alive)]);
    let date_s = |harness: &Harness| {
        let entries = harness.node.member_entries(NOW);
        entries.into_iter().find(|entry| entry.id() == id(1)).unwrap().meta.head.signed_at_s
    };
    let week_later = after(7 * 24 * 3_600_000);
    harness.receive(&signed_at(2, week_later));
    harness.node.handle_timeout(after(20_000));
    assert_eq!(date_s(&harness), NOW.unix_ms / 1_000, "one member alone may lie");
    harness.receive(&signed_at(3, week_later));
    harness.node.handle_timeout(after(40_000));
    assert_eq!(date_s(&harness), week_later.unix_ms / 1_000);
}

#[test]
fn impossible_date_of_two_members_causes_no_overflow() {
    let mut harness = Harness::with_members(vec![member_entry(3, Liveness::Alive)]);
    for n in [2, 3] {
        let SignedMeta { mut head, .. } = signed_meta(n, 2, &node_meta(n));
        head.signed_at_s = u64::MAX;
        let credential = fixture::credential(cluster(), id(n), Role::Worker, NOW.unix_ms);
        harness.receive(&meta_payload(&SignedMeta::sign(cluster(), &credential, head, &node_meta(n))));
    }
    for s in [20, 40, 60] {
        harness.node.handle_timeout(after(s * 1_000));
    }
    assert_eq!(harness.status(2), Some(Status::Ready));
}

#[test]
fn metadata_of_a_later_format_is_stored_and_passed_on() {
    let mut harness = Harness::new();
    let head = signed_meta(2, 5, &node_meta(2)).head;
    let credential = fixture::credential(cluster(), id(2), Role::Worker, NOW.unix_ms);
    let later = SignedMeta::sign_body(cluster(), &credential, head, vec![200, 0xff, 0xff, 0xff]);
    harness.receive(&meta_payload(&later));
    assert_eq!(harness.node.stats().meta_refused, 0);
    let stored = harness.node.member_entries(NOW).into_iter().find(|entry| entry.id() == id(2)).unwrap();
    assert_eq!(stored.meta, later);
}

#[test]
fn command_for_one_detail_leaves_the_others_unchanged() {
    let mut harness = Harness::new();
    let metadata: BTreeMap<_, _> = [("rack".to_owned(), "7".to_owned())].into();
    // Only the reserve of a trusted CA is announced.
    let reserve_ca = harness.node.spec.anchors().certificates().map(crate::wire::certificate::ca_tag).next().unwrap();
    let commands = [
        Command::LeaderTerm(Some(5)),
        Command::Metadata(metadata.clone()),
        Command::Certificates { expires_at_ms: 9, ca: 1, reserve_ca },
    ];
    // The result does not depend on the order.
    for first in 0..commands.len() {
        for command in commands.iter().cycle().skip(first).take(commands.len()) {
            harness.node.handle_command(NOW, command.clone());
        }
        let expected = Details {
            leader_term: Some(5),
            metadata: metadata.clone(),
            certificate_expires_at_ms: 9,
            certificate_ca: 1,
            reserve_ca,
            ..Details::default()
        };
        assert_eq!(harness.node.members.meta().details, expected);
        for reset in [Command::LeaderTerm(None), Command::Metadata(BTreeMap::new())] {
            harness.node.handle_command(NOW, reset);
        }
    }
}

#[test]
fn metadata_over_the_size_limit_is_ignored() {
    let mut harness = Harness::new();
    let too_long = [("key".to_owned(), "x".repeat(100_000))].into();
    harness.node.handle_command(NOW, Command::Metadata(too_long));
    assert_eq!(harness.node.members.meta().details.metadata, BTreeMap::new());
}

#[test]
fn maintenance_window_ends_at_the_same_time_for_a_node_that_learns_of_it_late() {
    let end = after(10_000).mono;
    let mut early = Harness::with_members(vec![member_entry(3, Liveness::Alive)]);
    let meta = NodeMeta { maintenance_s: 10, ..node_meta(3) };
    early.receive(&meta_payload(&signed_meta(3, 2, &meta)));
    let entry = early.node.member_entries(after(6_000)).into_iter().find(|entry| entry.id() == id(3)).unwrap();
    assert_eq!(entry.maintenance_ms, 4_000);
    // From a full-state sync.
    let mut late = Harness::with_members(vec![member_entry(3, Liveness::Alive)]);
    late.receive_push(after(6_000), vec![entry]);
    assert_eq!(late.node.members.list().maintenance_until(id(3)), end);
    // From a datagram.
    let mut effects = early.receive_at(after(7_000), &meta_request(3));
    let [Effect::Send { bytes, .. }] = &mut effects[..] else { panic!("{effects:?}") };
    let answer = early.peer.open(bytes).unwrap().payload.to_vec();
    let mut late = Harness::with_members(vec![member_entry(3, Liveness::Alive)]);
    late.receive_at(after(7_000), &answer);
    assert_eq!(late.node.members.list().maintenance_until(id(3)), end);
}

#[test]
#[ignore = "long"]
fn push_of_many_members_is_split_at_the_size_limit_of_a_request() {
    let metadata = (0..4).map(|n| (format!("key{n}"), "x".repeat(1_000))).collect();
    let large = NodeMeta { details: Details { metadata, ..Details::default() }, ..node_meta(3) };
    let entry = member_entry(3, Liveness::Alive);
    let others = (0..1_200_u32).map(|n| {
        let mut bytes = [3; 16];
        bytes[..4].copy_from_slice(&n.to_be_bytes());
        let (id, addr) = (NodeId::from_bytes(bytes), (std::net::Ipv4Addr::from_bits(n + 0x0a01_0000), 7946).into());
        let meta = signed_meta_of(Identity { id, addr, ..identity(3) }, 1, &large);
        MemberEntry { meta, ..entry.clone() }
    });
    let mut harness = Harness::with_members(others.collect());
    // In the next sync, node 2 lists only itself.
    let sync = (0..3_000).step_by(10).find_map(|ms| {
        harness.node.handle_timeout(after(ms));
        drain(&mut harness.node).into_iter().find_map(|effect| match effect {
            Effect::Rpc { id, request, .. } => {
                matches!(Request::from_bytes(&request), Ok(Request::Sync { .. })).then_some(id)
            }
            _ => None,
        })
    });
    let members = Some(vec![member_entry(2, Liveness::Alive)]);
    let reply = Reply::State { members, specs: [0; 16], endpoints: [0; 16] }.to_bytes();
    harness.node.handle_reply(after(3_000), sync.unwrap(), Ok((worker(2), &reply)));
    let mut pushed = 0;
    for effect in drain(&mut harness.node) {
        let Effect::Rpc { request, .. } = effect else { continue };
        if let Ok(Request::PushMembers { members }) = Request::from_bytes(&request) {
            assert!(request.len() <= 1024 * 1024, "{} bytes", request.len());
            pushed += members.len();
        }
    }
    assert!(pushed >= 1_200, "{pushed}");
}

/// Node `n` as the last process knew it.
fn known_member(n: u8, signed_hours_ago: u64) -> KnownMember {
    let signed_at_s = NOW.unix_ms / 1_000 - signed_hours_ago * 3_600;
    let head = Head { signed_at_s, ..signed_meta(n, 1, &node_meta(n)).head };
    let credential = fixture::credential(cluster(), id(n), Role::Worker, NOW.unix_ms);
    let meta = SignedMeta::sign(cluster(), &credential, head, &node_meta(n));
    KnownMember { meta, down_since_ms: Some(signed_at_s * 1_000), alive_ms: Some(signed_at_s * 1_000) }
}

/// Lets time pass in steps, up to `until_ms` after [`NOW`]. Node 2 answers probes. Returns the first
/// request that fits, with its time. All others fail.
fn next_request(node: &mut Node, until_ms: u64, fits: impl Fn(&Request) -> bool) -> Option<(Now, RpcId)> {
    (0..until_ms).step_by(100).map(after).find_map(|now| {
        node.handle_timeout(now);
        let mut found = None;
        while let Some(effect) = node.poll_effect() {
            let Effect::Rpc { id, request, .. } = effect else { continue };
            match Request::from_bytes(&request).unwrap() {
                request if found.is_none() && fits(&request) => found = Some((now, id)),
                Request::Alive { .. } => {
                    let generation = identity(2).generation;
                    let alive = Reply::Alive { generation, incarnation: 0, signature: None }.to_bytes();
                    node.handle_reply(now, id, Ok((worker(2), &alive)));
                }
                _ => node.handle_reply(now, id, Err(RpcError::Unreachable)),
            }
        }
        found
    })
}

#[test]
fn time_alone_removes_no_member_that_is_known_from_the_disk() {
    let known = [2, 3].map(|n| known_member(n, 100 * 24)).to_vec();
    let mut node = Node::new(start(vec![addr(2)], known), NOW);
    next_request(&mut node, 40_000, |_| false);
    let status: Vec<_> = node.members().iter().map(|member| member.status).collect();
    assert_eq!(status, [Status::Ready, Status::Down, Status::Down]);
    assert_eq!(node.known_members().len(), 2);
}

#[test]
fn member_that_a_running_member_has_forgotten_is_removed() {
    for is_still_known in [false, true] {
        let mut node = Node::new(start(vec![addr(2)], vec![known_member(3, 48)]), NOW);
        let (now, sync) = next_request(&mut node, 100, |request| matches!(request, Request::Sync { .. })).unwrap();
        let members = Some(vec![member_entry(2, Liveness::Alive)]);
        let reply = Reply::State { members, specs: [0; 16], endpoints: [0; 16] }.to_bytes();
        node.handle_reply(now, sync, Ok((worker(2), &reply)));
        let asks = |request: &Request| *request == Request::FetchMeta { owners: vec![id(3)] };
        let (now, question) = next_request(&mut node, 60_000, asks).unwrap();
        let is_listed = |node: &Node| node.members().iter().any(|member| member.swim.identity.id == id(3));
        assert!(is_listed(&node));
        let known = if is_still_known { vec![known_member(3, 48).meta] } else { Vec::new() };
        node.handle_reply(now, question, Ok((worker(2), &Reply::Meta(known).to_bytes())));
        assert_eq!(is_listed(&node), is_still_known);
    }
}

#[test]
fn node_that_was_alone_syncs_as_soon_as_the_first_member_is_there() {
    let mut node = Node::new(start(vec![addr(2)], Vec::new()), NOW);
    next_request(&mut node, 40_000, |_| false);
    let alone_until = after(40_000);
    let sender = Box::new(member_entry(2, Liveness::Alive));
    let request = Request::Sync { sender, members: None, specs: [0; 16] }.to_bytes();
    node.handle_request(alone_until, worker(2), &request).unwrap();
    assert!(!node.has_synced());
    drain(&mut node);
    node.handle_timeout(after(41_000));
    let to_first = |effect: Effect| matches!(effect, Effect::Rpc { peer, .. } if peer == Some(id(2)));
    assert!(drain(&mut node).into_iter().any(to_first));
}

#[test]
fn contact_is_asked_ever_more_rarely_while_its_first_list_is_under_way() {
    let mut node = Node::new(start(vec![addr(2)], Vec::new()), NOW);
    let mut connections = 0;
    for now in (0..9_000).step_by(50).map(after) {
        node.handle_timeout(now);
        connections += rpc_count(&drain(&mut node));
    }
    assert!((3..=6).contains(&connections), "{connections}");
}

#[test]
fn node_that_has_not_joined_broadcasts_no_pushed_list() {
    for count in [10, 40] {
        let mut node = Node::new(start(vec![addr(2)], Vec::new()), NOW);
        let members = (2..2 + count).map(|n| member_entry(n, Liveness::Alive)).collect();
        node.handle_request(NOW, worker(2), &Request::PushMembers { members }.to_bytes()).unwrap();
        merge_rest(&mut node, NOW);
        assert_eq!(node.members().len(), 1 + usize::from(count));
        assert!(node.queue_depths().contains(&("metadata-broadcasts", 0)), "{count} members");
    }
}

#[test]
fn member_that_another_one_does_not_list_is_probed_at_once() {
    let mut harness = Harness::with_members(vec![member_entry(3, Liveness::Alive), member_entry(4, Liveness::Alive)]);
    harness.node.start_sync(addr(2), Some(id(2)));
    let sync = first_rpc(&drain(&mut harness.node)).unwrap();
    let members = Some(vec![member_entry(2, Liveness::Alive), member_entry(4, Liveness::Alive)]);
    let reply = Reply::State { members, specs: [0; 16], endpoints: [0; 16] }.to_bytes();
    harness.node.handle_reply(after(60_000), sync, Ok((worker(2), &reply)));
    let effects = drain(&mut harness.node);
    let reached = |n| effects.iter().any(|effect| matches!(effect, Effect::Send { to, .. } if *to == addr(n)));
    assert!(reached(3) && !reached(4), "{effects:?}");
}

/// Node 1 syncs at that time, and gets these members; `None` if the digests are equal. Returns whether it syncs again within a third
/// of a second.
fn syncs_again_soon(harness: &mut Harness, at_ms: u64, members: Option<std::ops::Range<u8>>) -> bool {
    harness.node.core.timers.stop(Alarm::Sync);
    harness.node.start_sync(addr(2), Some(id(2)));
    let sync = first_rpc(&drain(&mut harness.node)).unwrap();
    let members = members.map(|members| members.map(|n| member_entry(n, Liveness::Alive)).collect());
    let reply = Reply::State { members, specs: [0; 16], endpoints: [0; 16] }.to_bytes();
    harness.node.handle_reply(after(at_ms), sync, Ok((worker(2), &reply)));
    merge_rest(&mut harness.node, after(at_ms));
    drain(&mut harness.node);
    harness.node.core.timers.due(Alarm::Sync).is_some_and(|due| due < after(at_ms + 333).mono)
}

#[test]
fn sync_with_many_new_members_is_repeated_soon_while_digests_differ() {
    let mut harness = Harness::new();
    assert!(!syncs_again_soon(&mut harness, 0, Some(2..10)), "a few new members");
    assert!(syncs_again_soon(&mut harness, 0, Some(2..60)));
    assert!(syncs_again_soon(&mut harness, 300, Some(2..61)));
    assert!(!syncs_again_soon(&mut harness, 600, None), "equal digests");
    assert!(!syncs_again_soon(&mut harness, 2_100, Some(2..62)), "the many changes are long ago");
}
