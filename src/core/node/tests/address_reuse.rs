//! A node has an address that another node had before, for example because its machine was installed again.

use super::*;

/// Node 3, which was at node 1's address.
fn previous_owner(generation: u64) -> Identity {
    Identity { id: id(3), generation, addr: addr(1) }
}

#[test]
fn previous_owner_of_the_address_is_declared_down() {
    let previous = previous_owner(identity(1).generation - 1);
    let mut harness = Harness::new();
    harness.receive_update(previous, 0, Liveness::Alive);
    assert_eq!(harness.status(3), Some(Status::Down));
    // The same in a full-state sync.
    let mut harness = Harness::new();
    harness.receive_push(NOW, vec![entry_of(previous, Liveness::Alive)]);
    assert_eq!(harness.status(3), Some(Status::Down));
}

#[test]
fn node_with_the_same_address_stays_alive_unless_it_was_there_first() {
    let mut harness = Harness::new();
    harness.receive_update(previous_owner(identity(1).generation), 0, Liveness::Alive);
    assert_eq!(harness.status(3), Some(Status::Ready));
    // If node 1 moves while it runs, the node that was there may have moved, too, and the news of that may come later.
    let mut harness = Harness::new();
    harness.node.handle_command(NOW, Command::ChangeAddress(addr(9)));
    drain(&mut harness.node);
    let other = Identity { id: id(3), generation: identity(1).generation - 1, addr: addr(9) };
    harness.receive(&meta_payload(&entry_of(other, Liveness::Alive).meta));
    assert_eq!(harness.status(3), Some(Status::Ready));
}

#[test]
fn member_that_missed_the_leave_of_the_previous_owner_gets_its_metadata() {
    let previous = previous_owner(identity(1).generation - 1);
    let leave = NodeMeta { left: true, started_generation: previous.generation, ..node_meta(3) };
    let entry = MemberEntry { meta: signed_meta_of(previous, 2, &leave), ..member_entry(3, Liveness::Down) };
    let mut harness = Harness::with_members(vec![entry]);
    assert_eq!(harness.status(3), Some(Status::Left));
    let mut owners = Vec::new();
    for effect in harness.receive_update(previous, 0, Liveness::Alive) {
        let Effect::Send { mut bytes, .. } = effect else { continue };
        let opened = harness.peer.open(&mut bytes).unwrap();
        for section in sections(opened.payload).unwrap() {
            if let Section::Meta(metas) = section {
                owners.extend(metas.into_iter().map(|meta| meta.head.owner));
            }
        }
    }
    assert_eq!(owners, [previous.id]);
    assert_eq!(harness.status(3), Some(Status::Left));
}

#[test]
fn new_node_at_the_address_ends_the_announced_restart_of_the_previous_owner() {
    let mut harness = Harness::with_members(vec![member_entry(3, Liveness::Alive)]);
    let restarts = NodeMeta { maintenance_s: 600, ..node_meta(3) };
    harness.receive(&meta_payload(&signed_meta(3, 2, &restarts)));
    let is_awaited = |harness: &Harness| harness.node.members.list().maintenance_until(id(3)) > NOW.mono;
    // A node elsewhere does not matter.
    harness.receive_update(identity(4), 0, Liveness::Alive);
    assert!(is_awaited(&harness));
    // One that had the address long before does not, either.
    let generation = identity(3).generation;
    harness.receive_update(Identity { id: id(6), generation: generation - 3_600, addr: addr(3) }, 0, Liveness::Alive);
    assert!(is_awaited(&harness));
    // The former node has restarted several times within a second.
    let new = Identity { id: id(5), generation: generation - 3, addr: addr(3) };
    let effects = harness.receive_update(new, 0, Liveness::Alive);
    assert!(!is_awaited(&harness));
    let is_probe = |effect: &Effect| matches!(effect, Effect::Send { to, .. } if *to == addr(3));
    assert!(effects.iter().any(is_probe), "{effects:?}");
}

#[test]
fn member_that_is_down_is_removed_when_a_new_node_has_its_address_and_stays_listed_otherwise() {
    let down = || Harness::with_members(vec![member_entry(3, Liveness::Down)]);
    let reaped = |mut harness: Harness, generation, addr| {
        harness.receive_push(NOW, vec![entry_of(Identity { id: id(5), generation, addr }, Liveness::Alive)]);
        harness.node.reap(NOW);
        harness.status(3).is_none()
    };
    let generation = identity(3).generation;
    // The former node has restarted several times within a second, so its generation is the higher one.
    assert!(reaped(down(), generation - 3, addr(3)));
    assert!(!reaped(down(), generation - 3_600, addr(3)));
    assert!(!reaped(down(), generation, addr(5)));
}

#[test]
fn member_that_is_down_is_removed_for_a_node_that_stays_at_its_address_also_if_its_clock_was_hours_ahead() {
    let new = Identity { id: id(5), generation: identity(3).generation - 18_000, addr: addr(3) };
    let mut harness = Harness::with_members(vec![member_entry(3, Liveness::Down)]);
    harness.receive_push(NOW, vec![entry_of(new, Liveness::Alive)]);
    harness.node.reap(after(5_000));
    assert_eq!(harness.status(3), Some(Status::Down));
    harness.node.reap(after(20_000));
    assert_eq!(harness.status(3), None);
    // While node 5 restarts, the other nodes cannot know whether it comes back.
    let mut harness = Harness::with_members(vec![member_entry(3, Liveness::Down)]);
    harness.receive_push(NOW, vec![entry_of(new, Liveness::Alive)]);
    let restarts = NodeMeta { maintenance_s: 600, started_generation: new.generation, ..node_meta(5) };
    harness.receive(&meta_payload(&signed_meta_of(new, 2, &restarts)));
    harness.node.reap(after(20_000));
    assert_eq!(harness.status(3), Some(Status::Down));
}

#[test]
fn member_that_was_replaced_comes_back_only_if_it_speaks_itself_or_has_a_later_generation() {
    let new = Identity { id: id(5), generation: identity(3).generation + 60, addr: addr(3) };
    let replaced = || {
        let mut harness = Harness::with_members(vec![member_entry(3, Liveness::Down)]);
        harness.receive_push(NOW, vec![entry_of(new, Liveness::Alive)]);
        harness.node.reap(NOW);
        // Node 2 was cut off, and still lists node 3 as alive.
        harness.receive_push(NOW, vec![member_entry(3, Liveness::Alive)]);
        harness.receive_update(identity(3), 0, Liveness::Alive);
        assert_eq!(harness.status(3), None);
        harness
    };
    let later = Identity { generation: identity(3).generation + 1, addr: addr(7), ..identity(3) };
    let mut harness = replaced();
    harness.receive_push(NOW, vec![entry_of(later, Liveness::Alive)]);
    assert_eq!(harness.status(3), Some(Status::Ready));
    let mut harness = replaced();
    let sync = Request::Sync { sender: Box::new(member_entry(3, Liveness::Alive)), members: None, specs: [0; 16] };
    harness.node.serve(NOW, worker(3), sync).unwrap();
    assert_eq!(harness.status(3), Some(Status::Ready));
}

#[test]
fn member_that_was_reaped_is_asked_itself_when_another_member_says_that_it_runs() {
    let mut harness = Harness::with_members(vec![member_entry(3, Liveness::Down)]);
    harness.node.core.config.down_retention = Duration::from_secs(10);
    let later = after(11_000);
    harness.node.reap(later);
    drain(&mut harness.node);
    // Node 2 was cut off, and still lists node 3 as alive.
    (0..2).for_each(|_| harness.receive_push(later, vec![member_entry(3, Liveness::Alive)]));
    assert_eq!(harness.status(3), None);
    let effects = drain(&mut harness.node);
    let is_question = |effect: &&Effect| matches!(effect, Effect::Rpc { to, .. } if *to == addr(3));
    assert_eq!(effects.iter().filter(is_question).count(), 1, "{effects:?}");
    // Node 3 was cut off, too.
    let members = Some(vec![member_entry(3, Liveness::Alive)]);
    let reply = Reply::State { members, specs: [0; 16], endpoints: [0; 16] }.to_bytes();
    harness.node.handle_reply(later, first_rpc(&effects).unwrap(), Ok((worker(3), &reply)));
    assert_eq!(harness.status(3), Some(Status::Ready));
}

#[test]
fn seed_is_tried_while_it_is_configured_and_is_not_stored() {
    let mut harness = Harness::with_members(Vec::new());
    for (at_ms, seed, former) in [(1, 8, 9), (2, 9, 8), (3, 8, 9), (4, 9, 8)] {
        harness.node.handle_command(after(at_ms), Command::Seeds(vec![addr(seed)]));
        harness.node.handle_timeout(after(at_ms));
        let effects = drain(&mut harness.node);
        let is_tried = |n| effects.iter().any(|effect| matches!(effect, Effect::Rpc { to, .. } if *to == addr(n)));
        assert!(is_tried(seed) && !is_tried(former), "{effects:?}");
        assert!(!harness.node.contacts().contains(&addr(seed)));
    }
}
