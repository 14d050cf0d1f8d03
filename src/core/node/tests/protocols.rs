//! Members that speak other protocols.

use super::*;

/// Metadata that node `n` has signed as its `seq`th, and that names its protocols.
fn speaking(n: u8, seq: u64, oldest: u8, latest: u8, left: bool) -> SignedMeta {
    signed_meta(n, seq, &NodeMeta { protocols: Since(Protocols { oldest, latest }), left, ..node_meta(n) })
}

#[test]
fn lowest_protocol_is_that_of_the_oldest_member_that_has_not_left() {
    let mut harness = Harness::new();
    assert_eq!(harness.node.lowest_protocol(), Protocol(1), "node 2 names no protocol");
    harness.receive(&meta_payload(&speaking(2, 2, 1, Protocol::LATEST.0, false)));
    assert_eq!(harness.node.lowest_protocol(), Protocol::LATEST);
    harness.receive(&meta_payload(&speaking(2, 3, 2, 9, false)));
    assert_eq!(harness.node.lowest_protocol(), Protocol::LATEST, "what this node does not know either");

    harness.receive_update(identity(3), 0, Liveness::Alive);
    harness.receive_update(identity(3), 0, Liveness::Down);
    assert_eq!((harness.status(3), harness.node.lowest_protocol()), (Some(Status::Down), Protocol(1)));
    harness.receive(&meta_payload(&speaking(3, 2, 1, 1, true)));
    assert_eq!((harness.status(3), harness.node.lowest_protocol()), (Some(Status::Left), Protocol::LATEST));
}

#[test]
fn nodes_of_the_last_process_count_until_this_one_has_heard_of_them() {
    let lowest = |contacts, known_members| Node::new(start(contacts, known_members), NOW).lowest_protocol();
    assert_eq!(lowest(Vec::new(), Vec::new()), Protocol::LATEST, "the first node of a cluster");
    assert_eq!(lowest(vec![addr(2)], Vec::new()), Protocol(1), "a node that joins");
    let known =
        |latest| vec![KnownMember { meta: speaking(2, 1, 1, latest, false), down_since_ms: None, alive_ms: None }];
    assert_eq!([1, 2].map(|latest| lowest(Vec::new(), known(latest))), [Protocol(1), Protocol(2)]);
}

#[test]
fn request_of_a_later_protocol_is_refused_with_the_version_that_is_needed() {
    let mut harness = Harness::new();
    let request = [&[9], &Request::FetchMeta { owners: Vec::new() }.to_bytes()[1..]].concat();
    let reply = harness.node.handle_request(NOW, worker(2), &request).unwrap();
    let text = DecodeError::Protocol(Protocol(9)).to_string();
    assert_eq!(reply, Reply::Refused(text).answer_to(&request));
    assert_eq!(reply[0], 9, "the protocol of the request");
}

#[test]
fn refusal_is_kept_until_the_member_answers() {
    let mut harness = Harness::new();
    let mut answer = |reply: Reply| {
        harness.node.start_sync(addr(2), Some(id(2)));
        let rpc = first_rpc(&drain(&mut harness.node)).unwrap();
        harness.node.handle_reply(NOW, rpc, Ok((worker(2), &reply.to_bytes())));
        drain(&mut harness.node);
        harness.node.refusal().map(str::to_owned)
    };
    let why = "use gossipd 0.9.0 or later".to_owned();
    assert_eq!(answer(Reply::Refused(why.clone())), Some(why));
    assert_eq!(answer(Reply::Refused("x".repeat(10_000))), Some("x".repeat(REFUSAL_CHARS_MAX)));
    assert_eq!(answer(Reply::State { members: None, specs: [0; 16], endpoints: [0; 16] }), None);
}

#[test]
fn member_that_refuses_a_probe_over_tcp_is_not_suspected() {
    let mut harness = Harness::new();
    harness.node.handle_icmp_refusal(NOW, addr(2));
    let mut probes = 0;
    for ms in (0..5_000).step_by(5) {
        harness.node.handle_timeout(after(ms));
        for effect in drain(&mut harness.node) {
            if let Effect::Rpc { id, .. } = effect {
                probes += 1;
                let refused = Reply::Refused("another protocol".to_owned()).to_bytes();
                harness.node.handle_reply(after(ms), id, Ok((worker(2), &refused)));
            }
        }
        assert_eq!(harness.status(2), Some(Status::Ready), "after {ms} ms");
    }
    assert!(probes > 0);
}
