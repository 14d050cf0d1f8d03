//! Stories about one machine and the container of one task: records and specs of other versions, and an engine that answers in part.

use std::time::Duration;

use gossipd::api::{EndpointSpec, RegisterRequest};
use gossipd::record::network::EndpointState;
use gossipd_core::reserved::TASK_LABEL;
use serde_json::{Value, json};

use super::Shared;
use super::engine::Call;
use super::life::Fault;
use super::story::{tell, wait};
use crate::model::ids::fnv1a;
use crate::model::record::TaskRecord;
use crate::model::task::State;

/// What 0.1.0 writes for a task that runs.
const RUNNING: &str = r#"{"slot":1,"version":5,"state":"running","rank":0,"at_ms":7,"created_ms":6,"failures":0,"may_return":true,"networks":{},"image":"nginx"}"#;

/// The service `web`, with one further field of its container.
fn web_with(field: &str, value: Value) -> Value {
    let mut spec = web();
    spec["TaskTemplate"]["ContainerSpec"][field] = value;
    spec
}

fn web() -> Value {
    json!({ "Name": "web", "TaskTemplate": { "ContainerSpec": { "Image": "nginx" } }, "UpdateConfig": { "Order": "stop-first" } })
}

/// The head of a service, as 0.1.0 writes it.
fn head(revision: u64, spec: &Value) -> String {
    let text = json!({ "at": format!("web/me/{revision}"), "pieces": 1, "sum": fnv1a(spec.to_string().bytes()) });
    json!({ "id": "s1", "revision": revision, "created_ms": 5, "text": text, "previous": null }).to_string()
}

impl Shared {
    fn set_service_register(&self, name: &str, value: Option<String>) {
        let request = RegisterRequest { value, ..RegisterRequest::default() };
        self.lock().machines[0].gossipd.write_register(&format!("services/{name}"), request).unwrap();
    }

    /// Stores a spec without the checks of the Docker API, and gives the runner time to act.
    async fn store(&self, revision: u64, spec: &Value) {
        self.set_service_register(&format!("web/me/{revision}/0"), Some(spec.to_string()));
        self.set_service_register("web", Some(head(revision, spec)));
        wait(4).await;
    }

    /// The names of the containers that run.
    fn container_names(&self) -> Vec<String> {
        self.lock().programs("web").map(|(_, program)| program.name.clone()).collect()
    }

    fn task_state(&self, task: &str) -> Option<State> {
        self.lock().tables(0).tasks().iter().find(|listed| listed.name == task).map(|listed| listed.record.state)
    }

    /// The endpoints of tasks that the agent has written since the last call.
    fn take_writes(&self) -> Vec<EndpointSpec> {
        let written = self.lock().machines[0].gossipd.written.replace(Vec::new());
        written.into_iter().flatten().filter(|endpoint| endpoint.labels.contains_key(TASK_LABEL)).collect()
    }

    /// The agent starts again, and finds this record of its task.
    async fn restart_with_record(&self, task: &str, record: Option<&str>) {
        self.begin(0, Fault::Agent);
        self.lock().machines[0].gossipd.replace_record(task, record);
        self.take_writes();
        self.end(0, Fault::Agent);
        wait(10).await;
    }

    #[track_caller]
    fn assert_untouched(&self, task: &str) {
        assert_eq!((self.container_names(), self.take_writes()), (vec![task.to_owned()], Vec::new()));
    }

    #[track_caller]
    fn assert_replaced(&self, task: &str) {
        let names = self.container_names();
        assert!(names.len() == 1 && names[0] != task, "{names:?}");
    }
}

/// The story gets the name of the task, which runs.
fn with_task(spec: &Value, story: impl AsyncFnOnce(&Shared, &str)) {
    tell([1, 1], async |world, _| {
        world.store(5, spec).await;
        world.take_writes();
        story(world, &world.container_names()[0]).await;
    });
}

#[test]
#[ignore = "slow"]
fn record_that_this_version_cannot_read_keeps_its_container_and_its_slot() {
    with_task(&web(), async |world, task| {
        for record in [
            RUNNING,
            &RUNNING.replace("running", "paused"),
            &RUNNING.replace("\"slot\":1", "\"slots\":[1,2]"),
            r#"{"format":2,"task":"AAEC"}"#,
            &RUNNING[..40],
            "",
        ] {
            world.restart_with_record(task, Some(record)).await;
            world.assert_untouched(task);
        }
        // Without a record, the container belongs to no task, and the slot is free.
        world.restart_with_record(task, None).await;
        world.assert_replaced(task);
    });
}

#[test]
fn task_whose_record_cannot_be_read_frees_its_slot_when_its_container_ends() {
    for is_removed in [false, true] {
        with_task(&web(), async |world, task| {
            world.restart_with_record(task, Some(&RUNNING.replace("running", "paused"))).await;
            world.crash(0, "web");
            world.lock().machines[0].dockerd.programs.retain(|_| !is_removed);
            wait(10).await;
            world.assert_replaced(task);
            assert_eq!(world.task_state(task), Some(State::Shutdown));
        });
    }
}

#[test]
fn service_that_this_version_cannot_read_keeps_its_tasks() {
    with_task(&web(), async |world, task| {
        // The last head lacks its text.
        for unreadable in [r#"{"format":2}"#.to_owned(), String::new(), head(6, &web())] {
            world.set_service_register("web", Some(unreadable));
            world.restart_with_record(task, Some(RUNNING)).await;
            world.assert_untouched(task);
        }
        // It hides no other service that is gone.
        world.set_service_register("shop", Some(String::new()));
        world.set_service_register("web", None);
        wait(10).await;
        assert_eq!(world.container_names(), [""; 0]);
    });
}

#[test]
fn task_runs_on_if_the_new_task_needs_a_config_that_this_version_cannot_read() {
    with_task(&web(), async |world, task| {
        world.store(6, &web_with("Configs", json!([{ "ConfigID": "c1" }]))).await;
        wait(10).await;
        assert!(world.lock().tables(0).tasks().iter().any(|listed| listed.record.state == State::Failed));
        assert_eq!((world.container_names(), world.task_state(task)), (vec![task.to_owned()], Some(State::Running)));
    });
}

#[test]
fn task_that_ends_without_an_error_is_complete_and_runs_again_only_if_the_service_wants_it() {
    for (condition, starts) in [("on-failure", 1), ("none", 1), ("any", 2)] {
        let mut spec = web();
        spec["TaskTemplate"]["RestartPolicy"] = json!({ "Condition": condition });
        with_task(&spec, async |world, task| {
            world.lock().machines[0].dockerd.end(0, |_| true);
            wait(10).await;
            assert_eq!((world.task_state(task), world.starts()), (Some(State::Complete), starts), "{condition}");
        });
    }
}

#[test]
fn container_that_cannot_be_removed_delays_no_task() {
    with_task(&web(), async |world, task| {
        world.lock().machines[0].dockerd.ignored = Some(Call::Remove);
        world.restart_with_record(task, None).await;
        world.assert_replaced(task);
        assert_eq!(world.lock().machines[0].dockerd.programs.len(), 2);
    });
}

#[test]
fn engine_that_does_not_list_its_containers_delays_no_stop() {
    with_task(&web(), async |world, _| {
        world.lock().machines[0].dockerd.ignored = Some(Call::List);
        wait(2).await;
        world.set_service_register("web", None);
        wait(2).await;
        assert_eq!(world.container_names(), [""; 0]);
    });
}

#[test]
fn start_writes_the_endpoint_only_when_other_nodes_need_it() {
    tell([1, 1], async |world, _| {
        world.take_writes();
        let mut spec = web();
        spec["UpdateConfig"]["Order"] = "start-first".into();
        world.store(5, &spec).await;
        let written = world.take_writes().into_iter().map(|endpoint| {
            let record: TaskRecord = serde_json::from_str(&endpoint.labels[TASK_LABEL]).unwrap();
            (record.state.word(), endpoint.state == EndpointState::Enabled)
        });
        let expected = [("claimed", false), ("starting", false), ("starting", true), ("running", true)];
        assert_eq!(Vec::from_iter(written), expected);
    });
}

#[test]
#[ignore = "long"]
fn paused_task_runs_on_and_an_ended_task_is_replaced() {
    // All states that the engine has.
    for state in ["running", "paused", "restarting", "created", "removing", "exited", "dead"] {
        with_task(&web(), async |world, task| {
            world.lock().machines[0].dockerd.programs[0].phase = serde_json::from_value(state.into()).unwrap();
            wait(10).await;
            match state {
                "running" | "paused" | "restarting" => world.assert_untouched(task),
                _ => world.assert_replaced(task),
            }
        });
    }
}

#[test]
fn singleton_or_task_that_shares_a_folder_keeps_its_slot_until_its_container_has_ended() {
    let folder = json!([{ "Type": "bind", "Source": "/srv", "Target": "/srv" }]);
    for (mounts, order, state) in [
        (folder, "start-first", State::Running),
        (Value::Null, "", State::Running),
        (Value::Null, "start-first", State::Shutdown),
    ] {
        let mut spec = web_with("Mounts", mounts);
        spec["UpdateConfig"]["Order"] = order.into();
        with_task(&spec.clone(), async |world, task| {
            world.lock().machines[0].dockerd.ignored = Some(Call::Stop);
            spec["Mode"] = json!({ "Replicated": { "Replicas": 0 } });
            world.store(6, &spec).await;
            assert_eq!(world.task_state(task), Some(state));
        });
    }
}

#[test]
fn task_that_is_not_healthy_yet_ends_when_its_service_changes_or_goes() {
    for event in ["update", "removal", "nothing"] {
        tell([1, 1], async |world, _| {
            world.lock().machines[0].dockerd.warm_up = Duration::from_secs(3_600);
            world.store(5, &web()).await;
            let task = world.container_names().remove(0);
            assert_eq!(world.task_state(&task), Some(State::Starting));
            match event {
                "update" => world.store(6, &web_with("Image", "nginx:2".into())).await,
                "removal" => world.set_service_register("web", None),
                _ => {}
            }
            wait(5).await;
            assert_eq!(world.container_names().contains(&task), event == "nothing", "{event}");
        });
    }
}
