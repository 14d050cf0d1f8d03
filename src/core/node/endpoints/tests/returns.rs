//! A member returns with a new start, or after a cut: the order of the events at another node.

use super::*;
use crate::record::network::EndpointState;

/// What node 0 has told of node 2 since the last call, without the events that a subscriber would not act on.
fn told(world: &mut World) -> Vec<String> {
    let line = |event: Event| match event {
        Event::Member { old: Some(old), new: Some(new), .. } if new.swim.identity.id == id(2) => {
            (old.status != new.status).then(|| new.status.word().to_owned())
        }
        Event::Endpoints { change: RecordChange::Endpoint { name, new, .. }, down_since_ms, .. } => {
            let state = new.map_or("gone", |new| new.state.word());
            let mark = if down_since_ms.1.is_some() { ", owner down" } else { "" };
            Some(format!("{} {state}{mark}", name.id.as_bytes()[0]))
        }
        _ => None,
    };
    let events = std::mem::take(&mut world.events).into_iter();
    events.filter(|(_, observer, _)| *observer == 0).filter_map(|(_, _, event)| line(event)).collect()
}

fn status(world: &World) -> Status {
    world.node(0).member(id(2)).unwrap().status
}

/// Node 2 has the endpoints 1 and 2. Its boots withdraw endpoint 1.
fn world_with_endpoints() -> World {
    let mut world = World::attached(4);
    for key in [1, 2] {
        world.set(2, key, Some(Endpoint { state: EndpointState::Enabled, ..web(key) }));
    }
    world.withdrawn = Some(endpoint_id(1));
    world.run_for(1_000 * MS);
    world
}

fn fail(world: &mut World, expected: Status) {
    if expected == Status::Suspect {
        world.command(2, Command::Shutdown);
    } else {
        world.stop(2);
    }
    world.run_for(2_000 * MS);
    assert_eq!(status(world), expected);
    told(world);
}

#[test]
fn new_table_comes_before_the_member_is_ready() {
    let after_down = ["1 unhealthy, owner down", "ready", "1 unhealthy", "2 enabled"];
    for (before, expected) in [(Status::Down, &after_down[..]), (Status::Suspect, &["1 unhealthy", "ready"])] {
        let mut world = world_with_endpoints();
        fail(&mut world, before);
        world.start(2);
        world.run_for(500 * MS);
        assert_eq!(told(&mut world), expected);
    }
}

#[test]
fn member_whose_table_is_late_is_ready_after_a_second_and_its_endpoints_stay_marked_until_the_table_comes() {
    let after_suspect = ["1 enabled, owner down", "2 enabled, owner down", "ready"];
    for (before, expected) in [(Status::Down, &["ready"][..]), (Status::Suspect, &after_suspect)] {
        let mut world = world_with_endpoints();
        fail(&mut world, before);
        world.start(2);
        // Node 0 gets the news of the start, and nothing else.
        let swim = world.node(2).own_entry();
        let request = Request::PushMembers { members: vec![swim] }.to_bytes();
        let now = world.now();
        world.node_mut(0).handle_request(now, Peer { id: id(2), role: Role::Worker }, &request).unwrap();
        let alone = |world: &mut World, span_us: u64| {
            for _ in 0..span_us / MS {
                world.now_us += MS;
                let (at_us, now) = (world.now_us, world.now());
                world.node_mut(0).handle_timeout(now);
                while let Some(effect) = world.node_mut(0).poll_effect() {
                    if let Effect::Event(event) = effect {
                        world.events.push((at_us, 0, event));
                    }
                }
            }
        };
        alone(&mut world, 990 * MS);
        assert_eq!((told(&mut world), status(&world)), (Vec::new(), before));
        alone(&mut world, 20 * MS);
        assert_eq!(told(&mut world), expected);
        assert!(world.node(0).owner_down_since_ms(id(2)).is_some());
        let marked_after = |world: &World, seconds| {
            let later = Now { mono: world.now().mono + Duration::from_secs(seconds), ..world.now() };
            world.node(0).missing_tables(later).returned.contains(&id(2))
        };
        assert!(!marked_after(&world, 8) && marked_after(&world, 9));

        world.run_for(10_000 * MS);
        assert!(!marked_after(&world, 9));
        let lines = told(&mut world);
        assert!(!lines.contains(&"1 enabled".to_owned()) && lines.ends_with(&["2 enabled".to_owned()]), "{lines:?}");
        assert_eq!((status(&world), world.node(0).owner_down_since_ms(id(2))), (Status::Ready, None));
    }
}

#[test]
fn late_delta_from_before_a_quick_reboot_enables_no_endpoint() {
    let mut world = world_with_endpoints();
    let scope = Scope::Network(net());
    world.set(2, 1, Some(Endpoint { state: EndpointState::Unhealthy, ..web(1) }));
    world.run_for(1_000 * MS);
    let since = world.node(0).endpoints().version(scope, id(2));
    world.set(2, 1, Some(Endpoint { state: EndpointState::Enabled, ..web(1) }));
    let late = world.node(2).endpoints().delta_since(scope, id(2), since).unwrap();
    world.start(2);
    let (now, request) = (world.now(), Request::PushMembers { members: vec![world.node(2).own_entry()] }.to_bytes());
    world.node_mut(0).handle_request(now, Peer { id: id(2), role: Role::Worker }, &request).unwrap();
    told(&mut world);

    assert_eq!(apply(world.node_mut(0), now, id(1), late), Ok(true));
    world.flush(0);
    world.run_for(3_000 * MS);
    let marked = ["1 unhealthy, owner down", "2 enabled, owner down", "1 enabled, owner down"];
    assert_eq!(told(&mut world), [&marked[..], &["1 unhealthy, owner down", "1 unhealthy", "2 enabled"]].concat());
}

#[test]
fn announced_restart_takes_no_endpoint_away() {
    let mut world = world_with_endpoints();
    world.withdrawn = None;
    world.command(2, Command::Maintenance(60));
    world.run_for(100 * MS);
    told(&mut world);
    world.start(2);
    world.run_for(3_000 * MS);
    assert_eq!(told(&mut world), [""; 0]);
}

#[test]
fn withdrawals_apply_on_a_full_disk_and_are_stored_before_the_next_write() {
    let mut world = world_with_endpoints();
    fail(&mut world, Status::Down);
    world.is_disk_full = true;
    world.start(2);
    world.run_for(2_500 * MS);
    assert_eq!(told(&mut world), ["1 unhealthy, owner down", "ready", "1 unhealthy", "2 enabled"]);
    assert_eq!(world.node(2).unstored_deltas().count(), 1);

    world.is_disk_full = false;
    world.set(2, 3, Some(web(3)));
    let (history, records) = world.node(2).endpoints().own(Scope::Network(net()));
    let records: Vec<_> = records.map(|(key, body)| (key, body.clone())).collect();
    let stored = world.disks[2].tables().pop().unwrap();
    assert_eq!((stored.history.as_slice(), stored.records), (history, records));
    assert_eq!(world.node(2).unstored_deltas().count(), 0);
}

#[test]
fn start_after_a_start_whose_withdrawals_were_never_stored_replaces_their_version() {
    let mut world = world_with_endpoints();
    for is_disk_full in [true, false] {
        fail(&mut world, Status::Down);
        world.is_disk_full = is_disk_full;
        world.start(2);
        world.run_for(900 * MS);
        assert_eq!((status(&world), world.node(0).owner_down_since_ms(id(2))), (Status::Ready, None));
        assert!(!told(&mut world).contains(&"1 enabled".to_owned()));
    }
}

/// Node 2 is down behind a cut, and may remove its endpoint 1 there.
fn world_with_cut(removes: bool) -> World {
    let mut world = world_with_endpoints();
    world.cut_off = Some(2);
    world.run_for(8_000 * MS);
    assert_eq!(status(&world), Status::Down);
    if removes {
        world.set(2, 1, None);
        world.run_for(2_000 * MS);
    }
    told(&mut world);
    world
}

/// Node 2 returns, while node 0 is stopped. Node 0 then gets that news, and nothing else.
fn tell_only_the_return(world: &mut World) {
    let stopped = world.nodes[0].take();
    let generation = world.node(2).identity().generation;
    world.cut_off = None;
    while world.node(2).identity().generation == generation {
        world.run_for(MS);
    }
    world.nodes[0] = stopped;
    let request = Request::PushMembers { members: vec![world.node(2).own_entry()] }.to_bytes();
    let now = world.now();
    world.node_mut(0).handle_request(now, Peer { id: id(2), role: Role::Worker }, &request).unwrap();
    world.cut_off = Some(0);
    world.wakes[0] = u64::MAX;
    world.flush(0);
}

#[test]
fn endpoint_that_was_removed_behind_a_cut_is_gone_before_its_member_is_ready() {
    let mut world = world_with_cut(true);
    tell_only_the_return(&mut world);
    world.cut_off = None;
    world.run_for(500 * MS);
    assert_eq!(told(&mut world), ["1 gone, owner down", "ready", "2 enabled"]);
}

#[test]
fn member_that_is_back_from_a_cut_with_the_same_tables_is_ready_at_once() {
    let mut world = world_with_cut(false);
    tell_only_the_return(&mut world);
    assert_eq!(told(&mut world), ["ready", "1 enabled", "2 enabled"]);
    assert_eq!(world.node(0).queue_depths().iter().find(|(name, _)| *name == "deltas-missing").unwrap().1, 0);
}

#[test]
fn member_whose_table_is_late_after_a_cut_is_shown_without_marks_after_a_second() {
    let mut world = world_with_cut(true);
    tell_only_the_return(&mut world);
    world.run_for(990 * MS);
    assert_eq!(told(&mut world), [""; 0]);
    world.run_for(20 * MS);
    assert_eq!(told(&mut world), ["ready", "1 enabled", "2 enabled"]);
}
