//! Stories about old tasks that end while their update is paused or stuck.

use gossipd::record::Availability;
use serde_json::{Value, json};

use super::Shared;
use super::engine::{BROKEN_IMAGE, LOCAL_IMAGE, NEVER_HEALTHY, NO_CONTAINER};
use super::life::Fault;
use super::operator::{Operator, spec};
use super::story::{tell, wait};

/// A service whose update pauses, as by default.
fn release(name: &str, image: &str, count: usize) -> Value {
    let mut spec = spec(name, 1, count);
    spec["UpdateConfig"] = json!({ "Monitor": 1_000_000_000 });
    spec["TaskTemplate"]["ContainerSpec"]["Image"] = image.into();
    spec
}

fn running(world: &Shared, service: &str, image: &str) -> usize {
    world.lock().programs(service).filter(|(_, program)| program.spec.image == image).count()
}

fn crash_all(world: &Shared, service: &str) {
    let machines = world.lock().all();
    machines.for_each(|machine| world.crash(machine, service));
}

/// The state of the update, and the image of the previous spec.
async fn update(operator: &Operator, service: &str) -> [String; 2] {
    let service = operator.inspect(service).await;
    [&service["UpdateStatus"]["State"], &service["PreviousSpec"]["TaskTemplate"]["ContainerSpec"]["Image"]]
        .map(|text| text.as_str().unwrap_or_default().to_owned())
}

/// Deploys a good release, and then the next one.
async fn deploy_both(first: &Operator, good: &Value, next: &Value) {
    first.deploy(good).await.unwrap();
    wait(15).await;
    first.deploy(next).await.unwrap();
    wait(15).await;
}

#[test]
#[ignore = "long"]
fn old_tasks_of_a_paused_update_come_back_after_each_kind_of_end_until_a_fix_replaces_them() {
    let faults = [Fault::EngineRestarts, Fault::PowerCut, Fault::Availability(Availability::Drain)];
    for fault in faults {
        tell([3, 1], async |world, first| {
            first.set_history_limit(1).await;
            deploy_both(&first, &release("web", "life:1", 3), &release("web", LOCAL_IMAGE, 3)).await;
            for _ in 0..3 {
                crash_all(world, "web");
                wait(12).await;
                assert_eq!(running(world, "web", "life:1"), 3);
            }

            world.begin(1, fault);
            if matches!(fault, Fault::EngineRestarts) {
                world.end(1, fault);
            }
            wait(30).await;
            assert_eq!(running(world, "web", "life:1"), 3, "{fault:?}");
            assert!(matches!(fault, Fault::EngineRestarts) || !world.places("web").contains(&1), "{fault:?}");
            assert_eq!(update(&first, "web").await, ["paused", "life:1"]);

            // The same spec is a further attempt.
            world.lock().machines.iter_mut().for_each(|machine| machine.dockerd.has_local_images = true);
            first.deploy(&release("web", LOCAL_IMAGE, 3)).await.unwrap();
            wait(20).await;
            assert_eq!([running(world, "web", LOCAL_IMAGE), running(world, "web", "life:1")], [3, 0], "{fault:?}");
        });
    }
}

#[test]
#[ignore = "slow"]
fn second_failed_deploy_keeps_the_last_good_spec_for_restarts_and_for_a_rollback() {
    tell([2, 1], async |world, first| {
        world
            .lock()
            .machines
            .iter_mut()
            .for_each(|machine| machine.dockerd.warm_up = std::time::Duration::from_secs(1));
        deploy_both(&first, &release("web", "life:1", 2), &release("web", BROKEN_IMAGE, 2)).await;
        first.deploy(&release("web", LOCAL_IMAGE, 2)).await.unwrap();
        wait(5).await;
        world.have(1, Fault::Agent, 1).await;
        wait(3).await;
        crash_all(world, "web");
        wait(10).await;
        assert_eq!(running(world, "web", "life:1"), 2);
        assert_eq!(update(&first, "web").await, ["paused", "life:1"]);

        let starts = world.starts();
        first.roll_back("web").await.unwrap();
        wait(10).await;
        assert_eq!(update(&first, "web").await[0], "rollback_completed");
        assert_eq!((running(world, "web", "life:1"), world.starts()), (2, starts));
    });
}

#[test]
#[ignore = "slow"]
fn old_tasks_come_back_while_an_update_is_stuck_and_a_scale_keeps_their_spec() {
    for is_unplaced in [true, false] {
        tell([2, 1], async |world, first| {
            let mut next = release("web", "life:2", 2);
            if is_unplaced {
                next["TaskTemplate"]["Placement"] = json!({ "Constraints": ["node.hostname==typo"] });
            } else {
                next["TaskTemplate"]["ContainerSpec"]["Env"] = json!([NEVER_HEALTHY]);
            }
            deploy_both(&first, &release("web", "life:1", 2), &next).await;
            first.scale("web", 3).await.unwrap();
            for machine in &mut world.lock().machines {
                machine.dockerd.end(137, |program| program.spec.image == "life:1");
            }
            wait(20).await;
            assert_eq!(running(world, "web", "life:1"), 2, "{is_unplaced}");
            assert_eq!(update(&first, "web").await, ["updating", "life:1"]);
        });
    }
}

#[test]
#[ignore = "slow"]
fn global_service_keeps_its_old_release_on_the_nodes_that_a_paused_update_has_not_reached() {
    tell([3, 1], async |world, first| {
        deploy_both(&first, &release("global", "life:1", 0), &release("global", BROKEN_IMAGE, 0)).await;
        crash_all(world, "global");
        wait(10).await;
        assert_eq!(running(world, "global", "life:1"), 2);
    });
}

#[test]
#[ignore = "long"]
fn slot_does_not_go_back_after_a_new_container_has_run_in_the_place_of_its_old_task() {
    for name in ["canary", "volume"] {
        tell([2, 1], async |world, first| {
            first.set_history_limit(1).await;
            deploy_both(&first, &release(name, "life:1", 1), &release(name, BROKEN_IMAGE, 1)).await;
            first.deploy(&release(name, LOCAL_IMAGE, 1)).await.unwrap();
            assert!(!world.within(60, |world| running(world, name, "life:1") > 0).await, "{name}");
            assert_eq!(update(&first, name).await, ["paused", "life:1"]);
        });
    }
}

#[test]
#[ignore = "slow"]
fn stopped_task_comes_back_if_no_new_container_has_started_in_its_slot() {
    for name in ["canary", "volume"] {
        tell([2, 1], async |world, first| {
            let mut next = release(name, "life:2", 1);
            next["TaskTemplate"]["ContainerSpec"]["Env"] = json!([NO_CONTAINER]);
            deploy_both(&first, &release(name, "life:1", 1), &next).await;
            assert_eq!((running(world, name, "life:1"), world.starts()), (1, 2), "{name}");
            assert_eq!(update(&first, name).await, ["paused", "life:1"]);
        });
    }
}

#[test]
fn fix_for_a_release_that_keeps_failing_is_tried_again_after_its_own_failure() {
    tell([1, 1], async |world, first| {
        deploy_both(&first, &release("canary", BROKEN_IMAGE, 1), &release("canary", LOCAL_IMAGE, 1)).await;
        world.lock().machines[0].dockerd.has_local_images = true;
        assert!(world.within(60, |world| running(world, "canary", LOCAL_IMAGE) == 1).await);
    });
}
