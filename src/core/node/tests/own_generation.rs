//! When this node takes a new generation: to refute what it cannot refute otherwise, and to announce a new address.

use super::*;

/// Nodes 2 and 3 cannot reach node 1.
fn declared_down(generation: u64) -> Vec<u8> {
    let evidence = evidence(&update(Identity { generation, ..identity(1) }, 0, Liveness::Down));
    probe_payload(ProbeMessage::DeclaredDown { generation, incarnation: 0, evidence })
}

fn three_nodes() -> Harness {
    Harness::with_members(vec![member_entry(3, Liveness::Alive)])
}

#[test]
fn suspicion_of_the_last_incarnation_is_refuted_by_a_new_generation_that_is_stored_first() {
    let mut harness = Harness::new();
    let before = harness.node.identity().generation;
    assert_eq!(harness.receive_update(identity(1), u16::MAX, Liveness::Suspect), [], "not reached yet");
    harness.node.core.incarnation = u16::MAX;
    let effects = harness.receive_update(identity(1), u16::MAX, Liveness::Suspect);
    let stored = effects.iter().position(|effect| *effect == Effect::PersistGeneration(before + 1));
    let sent = effects.iter().position(|effect| matches!(effect, Effect::Send { .. }));
    assert_eq!(harness.node.identity().generation, before + 1);
    assert!(stored.is_some() && stored < sent, "{stored:?} {sent:?}");
    assert_eq!(harness.node.stats().new_generations, 1);
}

#[test]
fn repeated_declared_down_message_starts_one_new_generation() {
    let mut harness = three_nodes();
    let generation = identity(1).generation;
    harness.receive(&declared_down(generation - 1));
    assert_eq!(harness.node.identity().generation, generation, "the message is about an earlier generation");
    harness.receive(&declared_down(generation));
    let renewed = harness.node.identity();
    assert!(renewed.generation > generation);
    harness.receive(&declared_down(generation));
    assert_eq!(harness.node.identity(), renewed);
}

#[test]
fn failure_that_was_declared_before_the_refutation_arrived_leads_to_one_new_generation_a_minute() {
    let mut harness = three_nodes();
    // A member that lists this node as down does not accept the refutation any more.
    let mut is_renewed_at = |ms: u64| {
        let me = harness.node.identity();
        // It has refuted a suspicion.
        harness.node.core.incarnation = 1;
        harness.receive_at(after(ms), &declared_down(me.generation));
        harness.node.identity() != me
    };
    assert!(is_renewed_at(0));
    assert!(!is_renewed_at(59_000));
}

#[test]
fn node_that_no_member_reaches_returns_ever_more_rarely_until_one_does() {
    let mut harness = three_nodes();
    // Node 2 answers this node's requests, and lists it as down.
    let sync = |harness: &mut Harness, at: Now| {
        let generation = harness.node.identity().generation;
        harness.node.start_sync(addr(2), Some(id(2)));
        let rpc = first_rpc(&drain(&mut harness.node)).unwrap();
        let meta = harness.node.metas_of(&[id(1)]).remove(0);
        let this = MemberEntry { meta, ..entry_of(harness.node.identity(), Liveness::Down) };
        let members = Some(vec![this, member_entry(2, Liveness::Alive)]);
        let reply = Reply::State { members, specs: [0; 16], endpoints: [0; 16] }.to_bytes();
        harness.node.handle_reply(at, rpc, Ok((worker(2), &reply)));
        for effect in drain(&mut harness.node) {
            let Effect::Rpc { id, .. } = effect else { continue };
            harness.node.handle_reply(at, id, Err(RpcError::Unreachable));
        }
        harness.node.identity().generation > generation
    };
    let minute = |minute: u64| after(minute * 60_000);
    let returns: Vec<_> = (0..130).filter(|at| sync(&mut harness, minute(*at))).collect();
    assert_eq!(returns, [0, 2, 6, 14, 30, 62, 126]);
    let payload = swim_payload_to(harness.node.identity(), Message::Gossip, &[]);
    harness.receive_at(minute(131), &payload);
    assert!(sync(&mut harness, minute(131)));
}

#[test]
fn after_eight_returns_in_a_minute_a_node_returns_once_in_4500_ms() {
    let mut harness = three_nodes();
    let mut returns_at = |ms: u64| {
        let generation = harness.node.identity().generation;
        harness.receive_at(after(ms), &declared_down(generation));
        harness.node.identity().generation > generation
    };
    assert!((0..8).all(|_| returns_at(0)));

    let later: Vec<_> = (0..20_000).step_by(500).filter(|ms| returns_at(*ms)).collect();
    assert_eq!(later, [4_500, 9_000, 13_500, 18_000]);
}

#[test]
fn node_that_may_take_no_new_generation_is_held_down_until_it_takes_one() {
    let mut harness = three_nodes();
    let mut declare_down = |ms: u64| {
        let generation = harness.node.identity().generation;
        harness.receive_at(after(ms), &declared_down(generation));
        (harness.node.identity().generation > generation, harness.node.is_held_down(after(ms)))
    };
    for _ in 0..8 {
        assert_eq!(declare_down(0), (true, false));
    }
    assert_eq!(declare_down(0), (false, true));
    assert_eq!(declare_down(61_000), (true, false));
}

#[test]
fn member_without_proof_is_believed_once_in_a_while_that_this_node_is_down() {
    let mut harness = three_nodes();
    let mut new_generations_after = |ms| {
        for _ in 0..100 {
            let before = harness.node.stats().new_generations;
            let turn_undead = swim_payload_to(harness.node.identity(), Message::TurnUndead, &[]);
            let effects = harness.receive_at(after(ms), &turn_undead);
            let is_new = harness.node.stats().new_generations > before;
            // The sync ends with an `Announce`, which other nodes answer with `TurnUndead` again.
            assert_eq!(rpc_count(&effects), usize::from(is_new));
            assert!(is_new || effects.is_empty(), "{effects:?}");
        }
        harness.node.stats().new_generations
    };
    assert_eq!([0, 7_999, 8_000].map(&mut new_generations_after), [1, 1, 2]);
}

#[test]
fn member_of_a_large_cluster_is_believed_again_after_eight_seconds() {
    let mut harness = three_nodes();
    (4..=12).for_each(|n| _ = harness.receive_update(identity(n), 0, Liveness::Alive));
    assert!(harness.status(12).is_some_and(Status::is_up));
    let told = |ms| {
        harness.receive_at(after(ms), &swim_payload_to(harness.node.identity(), Message::TurnUndead, &[]));
        harness.node.stats().new_generations
    };
    assert_eq!([0, 7_999, 8_000].map(told), [1, 1, 2]);
}

#[test]
fn member_that_was_down_here_is_believed_again_at_once() {
    let mut harness = three_nodes();
    let told = |harness: &mut Harness| {
        harness.receive(&swim_payload_to(harness.node.identity(), Message::TurnUndead, &[]));
        harness.node.stats().new_generations
    };
    assert_eq!([told(&mut harness), told(&mut harness)], [1, 1]);
    // A partition: both sides list each other as down.
    harness.node.apply(NOW, update(identity(2), 0, Liveness::Down), false, Cause::ProbeTimeout);
    assert_eq!(told(&mut harness), 2);
}

#[test]
fn member_that_was_the_last_other_one_is_believed_again_when_the_others_are_back() {
    let mut harness = three_nodes();
    harness.node.apply(NOW, update(identity(3), 0, Liveness::Down), false, Cause::ProbeTimeout);
    let told = |harness: &mut Harness| {
        harness.receive(&swim_payload_to(harness.node.identity(), Message::TurnUndead, &[]));
        harness.node.stats().new_generations
    };
    assert_eq!(told(&mut harness), 1);
    let back = Identity { generation: identity(3).generation + 1, ..identity(3) };
    harness.receive_update(back, 0, Liveness::Alive);
    assert_eq!([told(&mut harness), told(&mut harness)], [2, 2]);
}

#[test]
fn member_is_believed_again_after_this_node_was_isolated() {
    let mut harness = three_nodes();
    let told = |harness: &mut Harness, ms| {
        harness.receive_at(after(ms), &swim_payload_to(harness.node.identity(), Message::TurnUndead, &[]));
        harness.node.stats().new_generations
    };
    assert_eq!([told(&mut harness, 0), told(&mut harness, 100)], [1, 1]);
    for ms in (100..6_000).step_by(10) {
        harness.node.handle_timeout(after(ms));
        drain(&mut harness.node);
    }
    assert!(harness.node.stats().isolations > 0 && harness.status(2).is_some_and(Status::is_up));
    assert_eq!([told(&mut harness, 6_000), told(&mut harness, 6_100)], [2, 2]);
}

#[test]
fn declared_down_message_with_one_report_is_ignored() {
    let mut harness = three_nodes();
    let me = identity(1);
    let report = signer(2).report_failure(update(me, 0, Liveness::Down).incarnation());
    let evidence = Evidence::Failure([report, report], None);
    let message = ProbeMessage::DeclaredDown { generation: me.generation, incarnation: 0, evidence };
    harness.receive(&probe_payload(message));
    assert_eq!(harness.node.identity(), me);
}

#[test]
fn member_is_believed_as_soon_as_a_new_generation_is_allowed_that_this_node_is_down() {
    let mut harness = three_nodes();
    for ms in 0..8 {
        let generation = harness.node.identity().generation;
        harness.receive_at(after(ms), &declared_down(generation));
    }
    let mut new_generations_after = |ms| {
        let turn_undead = swim_payload_to(harness.node.identity(), Message::TurnUndead, &[]);
        harness.receive_at(after(ms), &turn_undead);
        harness.node.stats().new_generations
    };
    assert_eq!([4_400, 4_600].map(&mut new_generations_after), [8, 9]);
}

#[test]
fn new_address_is_announced_as_soon_as_a_new_generation_is_allowed() {
    let mut harness = three_nodes();
    for _ in 0..8 {
        let Identity { generation, .. } = harness.node.identity();
        harness.receive(&declared_down(generation));
    }
    assert_eq!(harness.node.stats().new_generations, 8);
    harness.node.handle_command(after(1_000), Command::ChangeAddress(addr(8)));
    harness.node.handle_command(after(2_000), Command::ChangeAddress(addr(9)));
    harness.node.handle_timeout(after(4_400));
    assert_eq!((harness.node.identity().addr, harness.node.stats().new_generations), (addr(1), 8));
    harness.node.handle_timeout(after(4_500));
    assert_eq!((harness.node.identity().addr, harness.node.stats().new_generations), (addr(9), 9));
}

/// The status of node 2, which has told this one that it is down, then died. Until then this node listed it as `listed`.
fn status_after_the_last_member_died(listed: Liveness) -> Option<Status> {
    let mut harness = Harness::new();
    harness.node.apply(NOW, update(identity(2), 0, listed), false, Cause::ProbeTimeout);
    harness.receive(&swim_payload_to(harness.node.identity(), Message::TurnUndead, &[]));
    assert_eq!(harness.node.stats().new_generations, 1);
    for ms in (0..60_000).step_by(20) {
        harness.node.handle_timeout(after(ms));
        for effect in drain(&mut harness.node) {
            if let Effect::Rpc { id, .. } = effect {
                harness.node.handle_reply(after(ms), id, Err(RpcError::Unreachable));
            }
        }
    }
    harness.status(2)
}

#[test]
fn last_other_member_that_dies_during_a_new_generation_is_found_to_be_down() {
    assert_eq!(status_after_the_last_member_died(Liveness::Alive), Some(Status::Down));
    assert_eq!(status_after_the_last_member_died(Liveness::Suspect), Some(Status::Down));
}

/// The generation of this node after others have told it of metadata with its id and generation that it has not written.
fn generation_after(addr: SocketAddr, started: u64, seq: u64) -> u64 {
    let mut harness = three_nodes();
    let other = Identity { addr, ..identity(1) };
    let meta = NodeMeta { started_generation: started, ..node_meta(1) };
    let entry = MemberEntry { meta: signed_meta_of(other, seq, &meta), ..entry_of(other, Liveness::Down) };
    harness.receive_push(NOW, vec![entry.clone()]);
    let generation = harness.node.identity().generation;
    harness.receive_push(NOW, vec![entry]);
    assert_eq!(harness.node.identity().generation, generation, "told again");
    generation
}

#[test]
fn node_on_an_older_disk_takes_a_generation_above_that_of_the_process_before() {
    let start = identity(1).generation;
    assert_eq!(generation_after(addr(9), start - 5, 1), start + 1, "the process before had another address");
    assert_eq!(generation_after(addr(9), start, 1), start + 1, "and was started in the same second");
    assert_eq!(generation_after(addr(1), start - 5, 1), start + 1, "it wrote the same version of its metadata");
    assert_eq!(generation_after(addr(1), start - 5, 4), start + 1, "it wrote a later version");
}

#[test]
fn node_that_hears_of_its_own_metadata_keeps_its_generation() {
    let mut harness = three_nodes();
    let own = harness.node.metas_of(&[id(1)]).remove(0);
    harness.receive_push(NOW, vec![MemberEntry { meta: own, ..member_entry(1, Liveness::Alive) }]);
    assert_eq!(harness.node.identity(), identity(1));
}

/// This node as a member lists it that has found it to be down without a second report.
fn down_without_proof(node: &Node) -> MemberEntry {
    let meta = node.metas_of(&[id(1)]).remove(0);
    MemberEntry { meta, evidence: Evidence::default(), ..member_entry(1, Liveness::Down) }
}

#[test]
fn pushed_list_without_proof_is_believed_once_in_a_while_that_this_node_is_down() {
    let mut harness = three_nodes();
    let new_generations_after = |ms| {
        for _ in 0..20 {
            harness.receive_push(after(ms), vec![down_without_proof(&harness.node)]);
        }
        harness.node.stats().new_generations
    };
    assert_eq!([0, 7_999, 8_000].map(new_generations_after), [1, 1, 2]);
}

#[test]
fn node_that_no_member_reaches_returns_ever_more_rarely_for_a_list_without_proof() {
    let mut harness = Harness::new();
    let returns_at = |minute: &u64| {
        let (now, generation) = (after(minute * 60_000), harness.node.identity().generation);
        harness.node.start_sync(addr(2), Some(id(2)));
        let rpc = first_rpc(&drain(&mut harness.node)).unwrap();
        let members = Some(vec![down_without_proof(&harness.node), member_entry(2, Liveness::Alive)]);
        let reply = Reply::State { members, specs: [0; 16], endpoints: [0; 16] }.to_bytes();
        harness.node.handle_reply(now, rpc, Ok((worker(2), &reply)));
        for effect in drain(&mut harness.node) {
            let Effect::Rpc { id, .. } = effect else { continue };
            harness.node.handle_reply(now, id, Err(RpcError::Unreachable));
        }
        harness.node.identity().generation > generation
    };
    assert_eq!((0..20).filter(returns_at).collect::<Vec<_>>(), [0, 2, 6, 14]);
}

#[test]
fn responder_that_is_down_here_is_told_so_once_whether_or_not_it_has_refuted_since() {
    for incarnation in [0, 1] {
        let mut harness = three_nodes();
        harness.node.apply(NOW, update(identity(2), 0, Liveness::Down), false, Cause::ProbeTimeout);
        harness.node.start_sync(addr(2), Some(id(2)));
        let rpc = first_rpc(&drain(&mut harness.node)).unwrap();
        let members = Some(vec![MemberEntry { incarnation, ..member_entry(2, Liveness::Alive) }]);
        let reply = Reply::State { members, specs: [0; 16], endpoints: [0; 16] }.to_bytes();
        harness.node.handle_reply(NOW, rpc, Ok((worker(2), &reply)));

        let pushed = drain(&mut harness.node).into_iter().flat_map(|effect| match effect {
            Effect::Rpc { request, .. } => match Request::from_bytes(&request) {
                Ok(Request::PushMembers { members }) => members,
                _ => Vec::new(),
            },
            _ => Vec::new(),
        });
        let told = pushed.filter(|entry| entry.id() == id(2) && entry.liveness == Liveness::Down);
        assert_eq!(told.count(), 1, "{incarnation}");
    }
}
