//! Single decisions of the planner. `simulation` has whole clusters.
#![allow(clippy::unwrap_used, reason = "tests")]

use gossipd::record::{Availability, NodeId};

use super::*;
use crate::model::data::Data;
use crate::model::resources::Resources;
use crate::planner::clock::Clock;
use crate::planner::homes::Storage;

const ME: NodeId = NodeId::from_bytes([2; 16]);

fn node(availability: Availability, is_worker: bool) -> Node {
    Node {
        down_since_ms: None,
        is_suspect: false,
        availability,
        is_manager: true,
        is_worker,
        has_announced: true,
        has_failed_alone: false,
        can_store: true,
        missed_turns: [].into(),
        is_shutting_down: false,
        awaited_since_ms: None,
        restarting_since_ms: None,
        capacity: Resources::default(),
        agent: 2,
    }
}

/// What this node does with its task of this version, while the present one is 5.
fn planned(version: u64, mode: Mode, eligible: &[NodeId], others: &[(NodeId, Node)]) -> Vec<Action> {
    with_task(version, State::Running, mode, eligible, others, plan)
}

/// Calls a function with a service of version 5, and its only task.
fn with_task<T>(
    version: u64,
    state: State,
    mode: Mode,
    eligible: &[NodeId],
    others: &[(NodeId, Node)],
    call: impl FnOnce(View<'_>, &Service) -> T,
) -> T {
    let task = Task {
        id: "t1".to_owned(),
        service: "s1".to_owned(),
        node: ME,
        slot: u32::from(mode != Mode::Global),
        version,
        state,
        at_ms: 0,
        may_have_run: false,
        may_return: false,
        is_fallback: false,
        since_ms: 0,
        earlier_ms: 0,
        created_ms: 0,
        rank: 0,
        failures: 0,
        served_ms: None,
        is_move: false,
        is_ready: false,
        cut: 0,
        is_deferred: false,
        has_container: false,
        runs: None,
        reserved: Resources::default(),
        host_ports: [].into(),
        data: Data::default(),
    };
    let service = Service::sample("s1", 5, mode, eligible.iter().copied().collect());
    let nodes = others.iter().cloned().chain([(ME, node(Availability::Active, true))]).collect();
    let (now_ms, membership_changed_ms, is_complete) = (60_000, 0, true);
    let (tasks, storage) = (&Tasks::from_iter([task]), &Storage::default());
    let view = View {
        me: ME,
        clock: &Clock::at(now_ms),
        nodes: &nodes,
        membership_changed_ms,
        suspects_changed_ms: 0,
        is_complete,
        has_never_synced: false,
        tasks,
        silence_ms: None,
        storage,
    };
    call(view, &service)
}

#[test]
fn update_is_under_way_until_each_slot_has_run_the_new_version() {
    for (version, state, has_begun, is_under_way) in [
        (4, State::Running, false, true),
        // The task was the only task.
        (4, State::Shutdown, true, true),
        (5, State::Failed, true, true),
        (5, State::Running, true, false),
        // The task has failed long after the update.
        (5, State::Failed, false, false),
    ] {
        let updates = |view: View<'_>, service: &Service| is_updating(view, service, has_begun);
        let found = with_task(version, state, Mode::Replicated(1), &[ME], &[], updates);
        assert_eq!(found, is_under_way, "{version} {state:?} {has_begun}");
    }
}

/// Whether this node updates slot 3. `earlier`: the state of the new task in slots 1 and 2, and for how long it has had that state.
fn updates_third_slot(earlier: [(State, u64); 2]) -> bool {
    with_task(4, State::Running, Mode::Replicated(10), &[ME], &[], |view, service| {
        let old = view.tasks.of_service("s1").map(|task| Task { slot: 3, ..task.clone() });
        let new =
            earlier.iter().zip(1..).zip(view.tasks.of_service("s1").cycle()).map(|(((state, age_ms), slot), task)| {
                Task {
                    id: format!("new{slot}"),
                    slot,
                    version: 5,
                    state: *state,
                    since_ms: view.clock.now_ms() - age_ms,
                    ..task.clone()
                }
            });
        let tasks: Tasks = old.chain(new).collect();
        let service = Service { update_pause_ms: 5_000, failures_percent_max: 20, ..service.clone() };
        plan(View { tasks: &tasks, ..view }, &service).contains(&Action::Update { task: "t1".to_owned() })
    })
}

#[test]
fn update_watches_each_batch_until_a_new_task_has_run_for_the_monitor_time() {
    for (earlier, expected) in [
        ([(State::Running, 4_000), (State::Running, 0)], false),
        ([(State::Running, 5_000), (State::Running, 0)], true),
        ([(State::Failed, 100), (State::Running, 100)], false),
        ([(State::Failed, 5_000), (State::Running, 5_000)], true),
    ] {
        assert_eq!(updates_third_slot(earlier), expected, "{earlier:?}");
    }
}

#[test]
fn end_fails_an_attempt_until_its_task_has_served_for_the_watched_time() {
    let always = Service { update_pause_ms: 5_000, ..Service::sample("s1", 5, Mode::Replicated(1), [ME].into()) };
    let mut never = always.clone();
    (never.restart.after_failure, never.restart.after_success) = (false, false);
    for (state, served_ms, expected) in [
        (State::Failed, Some(0), [true, true]),
        (State::Failed, Some(5_000), [true, true]),
        (State::Failed, Some(5_001), [false, true]),
        (State::Complete, Some(5_000), [true, false]),
        (State::Complete, Some(5_001), [false, false]),
        (State::Shutdown, None, [false, false]),
        // Records of gossipd 0.6.0.
        (State::Failed, None, [true, true]),
        (State::Complete, None, [true, false]),
    ] {
        let found = [&always, &never].map(|service| service.fails_attempt(state, 1, served_ms));
        assert_eq!(found, expected, "{state:?} {served_ms:?}");
    }
}

#[test]
fn writer_of_a_removed_service_counts_as_long_as_tasks_stay_with_its_silent_node() {
    let silent = NodeId::from_bytes([1; 16]);
    for (silence_ms, down_ms, waits) in [
        (None, 14_000, true),
        (None, 16_000, false),
        (Some(3_000), 14_000, true),
        (Some(45_000), 44_000, true),
        (Some(45_000), 46_000, false),
    ] {
        let down = Node { down_since_ms: Some(60_000 - down_ms), ..node(Availability::Active, true) };
        let found = with_task(5, State::Claimed, Mode::Replicated(1), &[ME], &[(silent, down)], |view, service| {
            let data = Data { folders: vec!["/srv".to_owned()], ..Data::default() };
            let claim = Task { data, ..view.tasks.of_service("s1").next().unwrap().clone() };
            let (id, of) = ("t0".to_owned(), "gone".to_owned());
            let writer = Task { id, service: of.clone(), node: silent, state: State::Running, ..claim.clone() };
            let (tasks, storage) =
                (&Tasks::from_iter([claim, writer]), &Storage { removed: [of].into(), ..Storage::default() });
            obstacles(View { tasks, storage, silence_ms, ..view }, &Service { shares_data: true, ..service.clone() })
        });
        assert_eq!(found.get(&1) == Some(&Obstacle::Writer(silent)), waits, "{silence_ms:?}, {down_ms}");
    }
}

#[test]
fn slot_of_a_machine_that_shuts_down_is_held_for_the_grace_period_of_its_task_too() {
    let other = NodeId::from_bytes([1; 16]);
    for (is_shutting_down, down_ms, starts) in [(false, 16_000, true), (true, 44_000, false), (true, 46_000, true)] {
        let down = Node { down_since_ms: Some(60_000 - down_ms), is_shutting_down, ..node(Availability::Active, true) };
        let others = [(other, down), (NodeId::from_bytes([3; 16]), node(Availability::Active, true))];
        let actions = with_task(5, State::Running, Mode::Replicated(1), &[ME], &others, |view, service| {
            let data = Data { folders: vec!["/srv".to_owned()], grace_s: 30, ..Data::default() };
            let tasks =
                &Tasks::from_iter([Task { node: other, data, ..view.tasks.of_service("s1").next().unwrap().clone() }]);
            plan(View { tasks, ..view }, &Service { shares_data: true, is_exclusive: true, ..service.clone() })
        });
        assert_eq!(actions.len(), usize::from(starts), "{is_shutting_down}, {down_ms}");
    }
}

#[test]
fn three_of_seven_nodes_fill_slots_if_the_others_have_failed_one_by_one_but_not_for_data_or_jobs() {
    for has_failed_alone in [false, true] {
        let up = node(Availability::Active, true);
        let down = Node { down_since_ms: Some(0), has_failed_alone, ..up.clone() };
        let others = (3..9).map(|n| (NodeId::from_bytes([n; 16]), if n < 5 { &up } else { &down }.clone()));
        let others: Vec<_> = others.collect();
        let claims = with_task(5, State::Running, Mode::Replicated(2), &[ME], &others, |view, plain| {
            let with_data = Service { shares_data: true, ..plain.clone() };
            let job = Service { job: Some(Job { concurrent_max: 2 }), ..plain.clone() };
            [plain, &with_data, &job]
                .map(|service| plan(view, service).iter().any(|action| matches!(action, Action::Claim { .. })))
        });
        assert_eq!(claims, [has_failed_alone, false, false]);
    }
}

#[test]
fn suspects_are_no_part_of_the_half_that_fills_slots() {
    // Whether one of four nodes claims a slot without data, and a slot of a job.
    for (suspects, expected) in [(1, [true, true]), (2, [true, false]), (3, [false, false])] {
        let other = |n| Node { is_suspect: n < suspects, ..node(Availability::Active, true) };
        let others = Vec::from_iter((0..3).map(|n| (NodeId::from_bytes([3 + n; 16]), other(n))));
        let claims = with_task(5, State::Running, Mode::Replicated(2), &[ME], &others, |view, plain| {
            let job = Service { job: Some(Job { concurrent_max: 2 }), is_exclusive: true, ..plain.clone() };
            let early = View { suspects_changed_ms: view.clock.now_ms() - 500, ..view };
            assert_eq!(plan(early, plain), [], "further suspects may follow");
            [plain, &job].map(|service| plan(view, service).iter().any(|action| matches!(action, Action::Claim { .. })))
        });
        assert_eq!(claims, expected, "{suspects} suspects");
    }
}

#[test]
fn task_gives_way_to_no_task_of_a_suspect() {
    let other = NodeId::from_bytes([1; 16]);
    for (state, is_suspect) in
        [State::Running, State::Claimed].into_iter().flat_map(|state| [(state, false), (state, true)])
    {
        let others = [(other, Node { is_suspect, ..node(Availability::Active, true) })];
        let actions = with_task(5, State::Running, Mode::Replicated(1), &[other], &others, |view, service| {
            let own = view.tasks.of_service("s1").next().unwrap().clone();
            let next = Task { id: "t2".to_owned(), node: other, state, is_ready: true, ..own.clone() };
            let service = Service { is_exclusive: state == State::Claimed, ..service.clone() };
            plan(View { tasks: &Tasks::from_iter([own, next]), ..view }, &service)
        });
        assert_eq!(actions.is_empty(), is_suspect, "{state:?}: {actions:?}");
    }
}

#[test]
fn task_ends_when_no_node_meets_the_constraints_any_more() {
    let planned = |version, eligible: &[NodeId]| planned(version, Mode::Replicated(1), eligible, &[]);
    assert_eq!(planned(5, &[ME]), []);
    assert_eq!(planned(5, &[]), [Action::Stop { task: "t1".to_owned(), reason: Reason::Moved }]);
    assert_eq!(planned(4, &[]), [], "the new spec has another constraint");
}

#[test]
fn update_of_a_global_service_does_not_wait_for_nodes_that_get_no_task() {
    let first = NodeId::from_bytes([1; 16]);
    let with = |other| planned(4, Mode::Global, &[first, ME], &[(first, other)]);
    let update = [Action::Update { task: "t1".to_owned() }];
    assert_eq!(with(node(Availability::Active, false)), update, "it has no engine");
    assert_eq!(with(node(Availability::Pause, true)), update, "it is paused");
    assert_eq!(with(node(Availability::Active, true)), [], "its task is next");
}

#[test]
fn wait_for_a_fenced_writer_counts_from_the_announcement_of_a_restart() {
    for (grace_s, restarting_since_ms, expected_ms) in
        [(10, None, 25_000), (60, None, 75_000), (60, Some(20_000), 65_000), (1, Some(20_000), 15_000)]
    {
        let node = Node { down_since_ms: Some(30_000), restarting_since_ms, ..node(Availability::Active, true) };
        let data = Data { folders: vec!["/srv".to_owned()], grace_s, fence_s: Some(12), ..Data::default() };
        assert_eq!(hold_ms(Some(&node), &data, None), expected_ms);
    }
}
