//! The runner beside a fake gossipd and a fake Docker Engine: what a later version has written costs no running container.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::sync::{Arc, Mutex};

use gossipd::client::{Client, Update};
use gossipd::record::network::{EndpointId, NetworkId};
use gossipd_core::reserved::TASK_LABEL;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::fake::{self, FakeDaemon};
use tokio::time::{sleep, timeout};

use super::*;
use crate::blobs::Blobs;
use crate::cluster::SharedTables;
use crate::engine::Docker;
use crate::host::local::Local;
use crate::model::ids::fnv1a;

const TASK: &str = "web.1.k94opoyzv13r";
/// The state of a container that goes on running after its start.
const SERVING: &str = "serving";
/// The state of a container that is not healthy yet.
const WARMING_UP: &str = "warming up";
/// What 0.1.0 writes for a task that runs.
const RUNNING: &str =
    r#"{"slot":1,"version":5,"state":"running","rank":0,"at_ms":7,"created_ms":6,"failures":0,"image":"nginx"}"#;

fn parse<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// A node with one container, and both of its daemons.
struct Machine {
    runner: Runner,
    /// The requests that change something.
    changes: Arc<Mutex<Vec<String>>>,
    /// The state of the container of [`TASK`]; none: there is no such container.
    container: Arc<Mutex<Option<&'static str>>>,
    /// The engine does not answer requests that contain this.
    stuck: Arc<Mutex<&'static str>>,
    done: mpsc::Receiver<Done>,
    _dir: TempDir,
    _daemons: FakeDaemon,
}

impl Machine {
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (changes, container) = (Arc::new(Mutex::new(Vec::new())), Arc::new(Mutex::new(Some("running"))));
        let (log, state) = (Arc::clone(&changes), Arc::clone(&container));
        let stuck = Arc::new(Mutex::new("nothing"));
        let is_stuck = Arc::clone(&stuck);
        let daemons = FakeDaemon::handle(move |request, stream| {
            let request = format!("{} {}", request.line, request.body);
            if request.contains(*is_stuck.lock().unwrap()) {
                return fake::wait_for_close(stream);
            }
            let body = answer(&request, *state.lock().unwrap());
            if !request.starts_with("GET") && !request.contains("/v1/self/reports/") {
                log.lock().unwrap().push(request);
            }
            fake::send(stream, &fake::json(200, &body));
        });
        let path = daemons.path();
        let client = Client::connect(&path).await.unwrap();
        let (steps, done) = mpsc::channel(RESULTS_MAX);
        let (engine, blobs) = (Arc::new(Docker::new(path)), Blobs::new(dir.path()));
        let access = Access::new(Arc::new(client), engine, SharedTables::new(), Local::default(), blobs);
        let runner = Runner::new(access, dir.path(), steps);
        Self { runner, changes, container, stuck, done, _dir: dir, _daemons: daemons }
    }

    /// gossipd tells the present state: the registers of services, and the endpoints of this node.
    fn tell(&self, services: &[(&str, String)], tasks: &[Value]) {
        let register = |(key, value): &(&str, String)| {
            parse(
                json!({ "node": null, "field": "register", "key": format!("services/{key}"), "value": value, "by": me(),
                "at": "2026-03-12T15:00:00.000Z", "version": 1, "reason": null, "deadline": null }),
            )
        };
        let member = json!({ "id": me(), "address": "10.130.0.1:7946", "status": "ready", "since": "", "incarnation": 0, "self": true,
            "generation": 0, "availability": "active", "labels": {}, "degraded": [] });
        let gateway = endpoint("gateway", "10.210.1.1/24", &json!({}));
        self.runner.own.access.tables.apply(&Update::Snapshot {
            revision: 1,
            members: vec![parse(member)],
            specs: services.iter().map(register).collect(),
            networks: Vec::new(),
            endpoints: tasks.iter().chain([&gateway]).cloned().map(parse).collect(),
            conflicts: Vec::new(),
        });
        self.runner.own.access.tables.set_standing(Standing::Current);
    }

    /// Waits for the next result of a step.
    async fn finish_step(&mut self) {
        let done = self.done.recv().await.unwrap();
        self.runner.finished(done).await;
    }

    /// What the engine changes in ten seconds.
    async fn run(&mut self) -> Vec<String> {
        self.changes.lock().unwrap().clear();
        for _ in 0..3 {
            self.runner.poll().await.unwrap();
            self.runner.pass().await.unwrap();
            while self.runner.containers.is_listing {
                self.finish_step().await;
            }
            self.runner.pass().await.unwrap();
            self.runner.decisions.begun -= Duration::from_secs(5);
        }
        let changes = self.changes.lock().unwrap().clone();
        let is_of_node =
            |change: &String| change.starts_with("POST /v1/lease") || change.contains(r#""task":"volumes."#);
        changes.into_iter().filter(|change| !is_of_node(change)).collect()
    }

    /// Takes the results of steps until none is left.
    async fn finish_steps(&mut self) {
        while self.runner.own.iter().any(|(_, own)| own.is_busy) {
            self.finish_step().await;
        }
    }

    fn state(&self) -> Option<State> {
        self.runner.own.get(TASK).map(|own| own.record.state)
    }
}

/// The registers of the service `web` with one container. `more`: fields of the container.
fn web(more: &Value) -> [(&'static str, String); 2] {
    let mut container = json!({ "Image": "nginx" });
    container.as_object_mut().unwrap().extend(more.as_object().cloned().unwrap_or_default());
    service(&json!({ "TaskTemplate": { "ContainerSpec": container }, "UpdateConfig": { "Order": "stop-first" } }))
}

/// The registers of the service `web` with this spec, as 0.1.0 writes them.
fn service(spec: &Value) -> [(&'static str, String); 2] {
    let mut spec = spec.clone();
    spec.as_object_mut().unwrap().insert("Name".to_owned(), "web".into());
    let text = spec.to_string();
    let location = json!({ "at": "web/me/a", "pieces": 1, "sum": fnv1a(text.bytes()) });
    let head = json!({ "id": "s1", "revision": 5, "created_ms": 5, "text": location, "previous": null });
    [("web", head.to_string()), ("web/me/a/0", text)]
}

fn me() -> NodeId {
    NodeId::from_bytes([1; 16])
}

fn answer(request: &str, container: Option<&str>) -> Value {
    if request.starts_with("GET /v1/self") {
        let cluster = json!({ "id": NodeId::from_bytes([9; 16]), "ca_digest": "", "role": "worker", "generation": 1,
            "listen_addr": "10.130.0.1:7946", "advertise_addr": "10.130.0.1:7946", "data_path_addr": "10.130.0.1",
            "certificate_expires_at": "", "joined": true, "managers": 1, "nodes": 1, "revision": 1 });
        json!({ "id": me(), "hostname": "swarm1", "version": "0.1.0", "state": "active", "cluster": cluster })
    } else if request.starts_with("GET /version") {
        json!({ "Version": "28.0.0" })
    } else if request.starts_with("GET /containers/json") {
        let listed = container.map(|state| json!({ "Names": [format!("/{TASK}")], "State": state, "Status": "Up" }));
        json!(Vec::from_iter(listed))
    } else if request.starts_with("GET /networks/gossipd") {
        json!({ "IPAM": { "Config": [{ "Subnet": "10.210.1.0/24" }] } })
    } else if request.starts_with("POST /containers/create") {
        json!({ "Id": "c1" })
    } else if request.starts_with("GET /containers/") {
        let networks = json!({ "gossipd": { "IPAddress": "10.210.1.2" } });
        let health = if container == Some(WARMING_UP) { "starting" } else { "none" };
        let is_running = [Some(SERVING), Some(WARMING_UP)].contains(&container);
        json!({ "State": { "Running": is_running, "ExitCode": 0, "Error": "", "Health": { "Status": health } },
            "NetworkSettings": { "Networks": networks } })
    } else {
        json!({ "endpoints": [], "seen": { "version": null, "confirmed": [], "unconfirmed": [] } })
    }
}

fn endpoint(task: &str, address: &str, labels: &Value) -> Value {
    let id = EndpointId::from_bytes([u8::try_from(task.len()).unwrap(); 16]);
    json!({ "id": id, "network": NetworkId::from_bytes([8; 16]), "node": me(), "task": task, "state": "enabled",
        "service": { "id": "s1", "name": "web" }, "addresses": [address], "ports": [], "aliases": [], "task_aliases": [],
        "labels": labels })
}

fn task(record: &str) -> Value {
    endpoint(TASK, "10.210.1.2/24", &json!({ TASK_LABEL: record }))
}

/// Whether the container of [`TASK`] is stopped or removed.
fn ends(changes: &[String]) -> bool {
    let is_end = |change: &String| change.contains(&format!(" /containers/{TASK}"));
    changes.iter().any(is_end)
}

#[tokio::test]
async fn record_that_this_version_cannot_read_keeps_its_container_and_its_slot() {
    let records = [
        RUNNING.to_owned(),
        RUNNING.replace("running", "paused"),
        RUNNING.replace("\"slot\":1", "\"slots\":[1,2]"),
        r#"{"format":2,"task":"AAEC"}"#.to_owned(),
        RUNNING[..40].to_owned(),
        String::new(),
    ];
    for record in records {
        let mut machine = Machine::new().await;
        machine.tell(&web(&Value::Null), &[task(&record)]);
        assert_eq!(machine.run().await, [""; 0], "{record}");
    }
    // Without a record, the container belongs to no task, and the slot is free.
    let mut machine = Machine::new().await;
    machine.tell(&web(&Value::Null), &[]);
    let changes = machine.run().await;
    assert!(ends(&changes) && changes.iter().any(|change| change.contains("\"task\":\"web.1.")), "{changes:?}");
}

#[tokio::test]
async fn task_whose_record_cannot_be_read_frees_its_slot_when_its_container_ends() {
    for state in [Some("exited"), None] {
        let mut machine = Machine::new().await;
        machine.tell(&web(&Value::Null), &[task(&RUNNING.replace("running", "paused"))]);
        *machine.container.lock().unwrap() = state;
        let changes = machine.run().await;
        let is_ended = |change: &String| change.contains(TASK) && change.contains(r#"\"state\":\"shutdown\""#);
        let is_new = |change: &String| change.contains(r#"\"state\":\"claimed\""#);
        assert!(changes.iter().any(is_ended) && changes.iter().any(is_new) && !ends(&changes), "{changes:?}");
    }
}

#[tokio::test]
async fn service_that_this_version_cannot_read_keeps_its_tasks() {
    let [(_, head), _] = web(&Value::Null);
    for unreadable in [r#"{"format":2}"#, "", &head] {
        let mut machine = Machine::new().await;
        machine.tell(&[("web", unreadable.to_owned())], &[task(RUNNING)]);
        assert_eq!(machine.run().await, [""; 0], "{unreadable}");
    }
    // It hides no other service that is gone.
    let mut machine = Machine::new().await;
    machine.tell(&[("shop", String::new())], &[task(RUNNING)]);
    machine.run().await;
    machine.finish_steps().await;
    assert!(machine.changes.lock().unwrap().iter().any(|change| change.contains(&format!("/containers/{TASK}/stop"))));
    assert_ne!(machine.state(), Some(State::Running));
}

#[tokio::test]
async fn task_runs_on_if_the_new_one_needs_a_config_that_this_version_cannot_read() {
    let mut machine = Machine::new().await;
    machine.tell(&web(&json!({ "Configs": [{ "ConfigID": "c1" }] })), &[task(&RUNNING.replace(":5", ":4"))]);
    machine.run().await;
    machine.finish_steps().await;
    let states: Vec<_> = machine.runner.own.iter().map(|(_, own)| own.record.state).collect();
    assert!(states.contains(&State::Running) && states.contains(&State::Failed), "{states:?}");
    assert!(!ends(&machine.changes.lock().unwrap()));
}

#[tokio::test]
async fn task_that_ends_without_an_error_is_complete_and_runs_again_only_if_the_service_wants_it() {
    for (condition, runs_again) in [("on-failure", false), ("none", false), ("any", true)] {
        let mut machine = Machine::new().await;
        *machine.container.lock().unwrap() = None;
        machine.tell(
            &service(&json!({ "TaskTemplate": {
            "ContainerSpec": { "Image": "migrate" }, "RestartPolicy": { "Condition": condition } } })),
            &[],
        );
        let mut changes = machine.run().await;
        machine.finish_steps().await;
        // A one-shot task first gets all that it needs.
        while machine.runner.own.iter().any(|(_, own)| own.record.state == State::Claimed) {
            changes.extend(machine.run().await);
            machine.finish_steps().await;
        }
        let states: Vec<_> = machine.runner.own.iter().map(|(_, own)| own.record.state).collect();
        assert_eq!(states, [State::Complete], "{condition}");
        changes.extend(machine.run().await);
        let is_claim = |change: &&String| change.contains(r#"\"state\":\"claimed\""#) && !change.contains("is_ready");
        let claimed = changes.iter().filter(is_claim).count();
        assert_eq!(claimed > 1, runs_again, "{condition}: {changes:?}");
    }
}

#[tokio::test]
async fn container_that_cannot_be_removed_delays_no_task() {
    let mut machine = Machine::new().await;
    *machine.stuck.lock().unwrap() = "DELETE /containers/";
    // The container belongs to no task, and the service has none.
    machine.tell(&web(&Value::Null), &[]);
    machine.run().await;
    let started = timeout(Duration::from_secs(10), async {
        while machine.runner.own.iter().all(|(_, own)| own.record.state != State::Complete) {
            machine.finish_step().await;
        }
    });
    assert!(started.await.is_ok(), "{:?}", machine.runner.own);
}

#[tokio::test]
async fn engine_that_does_not_list_its_containers_delays_nothing_else() {
    let mut machine = Machine::new().await;
    machine.tell(&web(&Value::Null), &[task(RUNNING)]);
    machine.run().await;
    *machine.stuck.lock().unwrap() = "GET /containers/";
    machine.tell(&[], &[task(RUNNING)]);
    let passes = timeout(Duration::from_secs(5), async {
        machine.runner.poll().await.unwrap();
        machine.runner.pass().await.unwrap();
    });
    assert!(passes.await.is_ok() && machine.runner.containers.is_listing);
    assert!(machine.runner.own.get(TASK).is_some_and(|own| own.is_busy), "the service is gone, so its task stops");
}

#[tokio::test]
async fn start_writes_the_endpoint_only_when_other_nodes_need_it() {
    let mut machine = Machine::new().await;
    *machine.container.lock().unwrap() = Some(SERVING);
    machine.tell(&web(&Value::Null), &[]);
    machine.runner.poll().await.unwrap();
    machine.runner.pass().await.unwrap();
    while machine.runner.containers.is_listing {
        machine.finish_step().await;
    }
    // This node learns of the members, claims the slot, sees the claim, and starts the task.
    for _ in 0..4 {
        machine.runner.pass().await.unwrap();
        machine.runner.decisions.begun -= Duration::from_secs(5);
    }
    machine.finish_steps().await;
    let changes = machine.changes.lock().unwrap().clone();
    let state = |change: &String| {
        let mut states = ["claimed", "starting", "running"].into_iter();
        let state = states.find(|state| change.contains(&format!(r#"\"state\":\"{state}\""#)));
        Some((state?, !change.contains(r#""state":"disabled""#)))
    };
    let written: Vec<_> = changes.iter().filter_map(state).collect();
    let expected = [("claimed", false), ("starting", false), ("starting", true), ("running", true)];
    assert_eq!(written, expected, "{changes:?}");
}

#[tokio::test]
async fn paused_task_runs_on_and_an_ended_one_is_replaced() {
    // All states that the engine has.
    for (state, lives) in [
        ("running", true),
        ("paused", true),
        ("restarting", true),
        ("created", false),
        ("removing", false),
        ("exited", false),
        ("dead", false),
    ] {
        let mut machine = Machine::new().await;
        *machine.container.lock().unwrap() = Some(state);
        machine.tell(&web(&Value::Null), &[task(RUNNING)]);
        let changes = machine.run().await;
        machine.finish_steps().await;
        let task = machine.runner.own.get(TASK).map(|own| own.record.state);
        assert_eq!(task == Some(State::Running), lives, "{state}: {changes:?}");
        assert!(!lives || changes.is_empty(), "{state}: {changes:?}");
    }
}

#[tokio::test]
async fn task_that_shares_a_folder_keeps_its_slot_until_its_container_has_ended() {
    let mounts = json!([{ "Type": "bind", "Source": "/srv", "Target": "/srv" }]);
    for (mounts, keeps) in [(mounts, true), (Value::Null, false)] {
        let mut machine = Machine::new().await;
        let template = json!({ "ContainerSpec": { "Image": "nginx", "Mounts": mounts } });
        let spec = json!({ "TaskTemplate": template, "Mode": { "Replicated": { "Replicas": 0 } } });
        machine.tell(&service(&spec), &[task(RUNNING)]);
        *machine.stuck.lock().unwrap() = "/stop";
        machine.run().await;
        let state = |machine: &Machine| machine.runner.own.get(TASK).unwrap().record.state;
        assert_eq!(state(&machine), if keeps { State::Running } else { State::Shutdown }, "{spec}");
    }
}

#[test]
fn exit_code_of_a_task_is_read_from_the_record_of_each_version() {
    let record = |more: &str| serde_json::from_str::<TaskRecord>(&RUNNING.replace(r#""running""#, more)).unwrap();
    for (more, code) in [
        (r#""running""#, Some(0)),
        (r#""complete""#, Some(0)),
        (r#""failed","exit_code":3"#, Some(3)),
        (r#""failed","error":"task: non-zero exit (3)""#, Some(3)),
        (r#""failed","error":"No such image: nginx:1.99""#, None),
        (r#""shutdown""#, None),
        (r#""shutdown","exit_code":0"#, Some(0)),
    ] {
        assert_eq!(record(more).exit_code(), code, "{more}");
    }
}

#[tokio::test]
async fn task_that_is_not_healthy_yet_ends_when_its_service_changes_or_goes() {
    let [(name, head), text] = web(&json!({ "Image": "nginx:2" }));
    let changed = [(name, head.replace(r#""revision":5"#, r#""revision":6"#)), text];
    for (services, ends) in [(&changed[..], true), (&[], true), (&web(&Value::Null)[..], false)] {
        let mut machine = Machine::new().await;
        *machine.container.lock().unwrap() = Some(WARMING_UP);
        machine.tell(&web(&Value::Null), &[]);
        machine.run().await;
        machine.runner.pass().await.unwrap();
        let first = machine.runner.own.iter().find(|(_, own)| own.record.state == State::Starting);
        let first = first.map(|(id, _)| id.clone()).unwrap();
        let has =
            |machine: &Machine, request: &str| machine.changes.lock().unwrap().iter().any(|one| one.contains(request));
        while !has(&machine, "/containers/c1/start") {
            sleep(Duration::from_millis(10)).await;
        }
        machine.tell(services, &[]);
        let ended = timeout(Duration::from_secs(if ends { 10 } else { 1 }), async {
            while machine.runner.own.get(&first).is_some_and(|own| own.record.state == State::Starting) {
                machine.runner.pass().await.unwrap();
                if let Ok(done) = timeout(Duration::from_millis(100), machine.done.recv()).await {
                    machine.runner.finished(done.unwrap()).await;
                }
            }
        });
        assert_eq!(ended.await.is_ok(), ends, "{services:?}");
        assert_eq!(has(&machine, &format!("/containers/{first}/stop")), ends, "{services:?}");
    }
}
