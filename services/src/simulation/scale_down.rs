//! Stories about when Docker's client returns from a write that lowers the replicas.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::timeout;

use super::Shared;
use super::engine::BROKEN_IMAGE;
use super::life::Fault;
use super::operator::{Operator, VOLUME, spec};
use super::story::{tell, wait};

/// A service whose tasks need 2 s to stop. Clients watch its tasks for 5 s.
fn database(stamp: u32, replicas: usize) -> Value {
    let mut spec = spec(VOLUME, stamp, 1);
    spec["Mode"]["Replicated"]["Replicas"] = replicas.into();
    spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Source"] = "data-{{.Task.Slot}}".into();
    spec["UpdateConfig"] = json!({ "Monitor": 5_000_000_000_u64, "FailureAction": "pause" });
    spec
}

async fn update_state(operator: &Operator, name: &str) -> Value {
    operator.inspect(name).await["UpdateStatus"]["State"].take()
}

/// Creates a service with the first spec, and updates it to the second one.
async fn create_and_update(operator: &Operator, [created, updated]: [Value; 2]) {
    operator.deploy(&created).await.unwrap();
    wait(8).await;
    operator.deploy(&updated).await.unwrap();
    wait(20).await;
}

/// Waits as the client does. Returns the number of containers that run when it exits with status 0.
async fn running_at_return(world: &Shared, operator: &Operator, name: &str) -> usize {
    assert_eq!(timeout(Duration::from_secs(60), operator.wait_as_client(name)).await, Ok(0));
    world.places(name).len()
}

#[test]
fn scale_down_after_an_update_returns_when_the_surplus_tasks_have_stopped() {
    tell([1, 1], async |world, first| {
        create_and_update(&first, [database(1, 2), database(2, 2)]).await;
        for replicas in [1, 0] {
            assert_eq!(update_state(&first, VOLUME).await, "completed");
            first.scale(VOLUME, replicas).await.unwrap();
            assert_eq!(update_state(&first, VOLUME).await, Value::Null);
            assert_eq!(running_at_return(world, &first, VOLUME).await, replicas as usize);
        }
    });
}

#[test]
#[ignore = "slow"]
fn scale_down_of_a_service_without_data_also_returns_when_the_surplus_tasks_have_stopped() {
    tell([2, 1], async |world, first| {
        let without_data = |mut spec: Value| {
            spec["TaskTemplate"]["ContainerSpec"]["Mounts"] =
                json!([{ "Type": "bind", "Source": "/srv/settings", "Target": "/settings", "ReadOnly": true }]);
            spec["UpdateConfig"]["Order"] = "start-first".into();
            spec
        };
        create_and_update(&first, [database(1, 2), database(2, 2)].map(without_data)).await;
        let id = first.api.writes.service(VOLUME).unwrap().id.clone();
        for replicas in [1, 0] {
            assert_eq!(update_state(&first, VOLUME).await, "completed");
            first.scale(VOLUME, replicas).await.unwrap();
            wait(1).await;

            // The surplus task has freed its slot, and its container still runs.
            let tables = first.api.tables.snapshot();
            let live = tables.tasks().of_service(&id).filter(|task| task.record.state.is_live()).count();
            assert_eq!((live, world.places(VOLUME).len()), (replicas as usize, replicas as usize + 1));
            assert_eq!(running_at_return(world, &first, VOLUME).await, replicas as usize);
        }
    });
}

#[test]
#[ignore = "slow"]
fn unchanged_deploy_returns_at_once_even_while_a_surplus_task_stops() {
    tell([1, 1], async |world, first| {
        create_and_update(&first, [database(1, 2), database(2, 2)]).await;
        first.deploy(&database(2, 1)).await.unwrap();
        first.deploy(&database(2, 1)).await.unwrap();
        assert_eq!(running_at_return(world, &first, VOLUME).await, 2);
    });
}

#[test]
fn deploy_that_changes_the_tasks_and_lowers_the_replicas_is_in_progress_until_they_have_stopped() {
    tell([1, 1], async |world, first| {
        create_and_update(&first, [database(1, 1), database(2, 1)]).await;
        first.deploy(&database(3, 0)).await.unwrap();
        assert_eq!(update_state(&first, VOLUME).await, "updating");
        assert_eq!(running_at_return(world, &first, VOLUME).await, 0);
        assert_eq!(update_state(&first, VOLUME).await, "completed");
    });
}

#[test]
#[ignore = "slow"]
fn scale_down_of_a_paused_update_keeps_its_status_and_waits_for_the_old_tasks() {
    tell([1, 1], async |world, first| {
        let mut broken = database(2, 3);
        broken["TaskTemplate"]["ContainerSpec"]["Image"] = BROKEN_IMAGE.into();
        create_and_update(&first, [database(1, 3), broken]).await;
        assert_eq!(update_state(&first, VOLUME).await, "paused");

        first.scale(VOLUME, 2).await.unwrap();
        assert_eq!(update_state(&first, VOLUME).await, "updating");
        assert_eq!(timeout(Duration::from_secs(60), first.wait_as_client(VOLUME)).await, Ok(1));

        first.scale(VOLUME, 0).await.unwrap();
        assert_eq!(update_state(&first, VOLUME).await, "updating");
        assert_eq!(running_at_return(world, &first, VOLUME).await, 0);
    });
}

#[test]
#[ignore = "slow"]
fn scale_down_returns_although_a_kept_or_a_surplus_task_is_on_a_down_node() {
    for lost_slot in [1, 3] {
        tell([4, 1], async |world, first| {
            let elsewhere = |mut spec: Value| {
                spec["TaskTemplate"]["Placement"] = json!({ "Constraints": ["node.hostname!=node0"] });
                spec
            };
            create_and_update(&first, [database(1, 3), database(2, 3)].map(elsewhere)).await;
            let lost = world.lock().programs(VOLUME).find(|(_, task)| task.work().1 == lost_slot).unwrap().0;
            world.begin(lost, Fault::PowerCut);
            wait(10).await;

            first.scale(VOLUME, 2).await.unwrap();
            assert_eq!(running_at_return(world, &first, VOLUME).await, if lost_slot == 1 { 1 } else { 2 });
        });
    }
}

#[test]
fn scale_down_returns_although_the_kept_tasks_have_finished() {
    tell([1, 1], async |world, first| {
        create_and_update(&first, [spec("once", 1, 2), spec("once", 2, 2)]).await;
        first.scale("once", 3).await.unwrap();
        assert!(world.within(10, |world| world.places("once").len() == 1).await);

        first.scale("once", 2).await.unwrap();
        assert_eq!(running_at_return(world, &first, "once").await, 0);
    });
}

#[test]
fn scale_to_zero_returns_when_the_task_with_data_has_ended_however_short_the_client_watches() {
    tell([1, 1], async |world, first| {
        let mut service = database(1, 1);
        service["UpdateConfig"]["Monitor"] = 1_000_000.into();
        first.deploy(&service).await.unwrap();
        wait(8).await;
        first.scale(VOLUME, 0).await.unwrap();
        assert_eq!((first.ps(VOLUME).await.len(), world.places(VOLUME).len()), (1, 1), "other questions do not wait");
        assert_eq!(running_at_return(world, &first, VOLUME).await, 0);
    });
}
