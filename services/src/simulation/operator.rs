//! Requests to the Docker API of a machine.

use std::path::Path;
use std::sync::Arc;

use serde_json::{Value, json};

use super::engine::version_of;
use super::{Shared, gossip};
use crate::blobs::Blobs;
use crate::cluster::SharedTables;
use crate::cluster::documents::Change;
use crate::docker_api::api::Api;
use crate::docker_api::http::Request;
use crate::engine::Docker;
use crate::model::settings;
use crate::writes::Writes;

/// The one overlay network.
pub(super) const NETWORK: &str = "back";
/// The volume of the services `volume`, `sharer` and `reader`.
pub(super) const VOLUME: &str = "volume";

/// The message of a refusal.
type Done = Result<(), String>;

/// The spec of a service. Its name tells its kind: `web` and `web2` publish one port, and `inner` is in [`NETWORK`]. A failed update
/// of `careful` is rolled back; with the count 0, it is global. The tasks of `once` and `retry` end by themselves.
pub(super) fn spec(name: &str, stamp: u32, count: usize) -> Value {
    let mut spec = json!({ "Name": name, "UpdateConfig": { "Monitor": 1_000_000_000, "FailureAction": "continue" },
        "TaskTemplate": { "ContainerSpec": { "Image": format!("life:{stamp}") } } });
    let mount = |kind, source| json!([{ "Type": kind, "Source": source, "Target": "/data" }]);
    match name.trim_end_matches(char::is_numeric) {
        "web" => {
            spec["Mode"] = json!({ "Replicated": { "Replicas": count } });
            spec["EndpointSpec"] = json!({ "Ports": [{ "PublishedPort": 8080, "TargetPort": 80 }] });
        }
        "inner" => spec["TaskTemplate"]["Networks"] = json!([{ "Target": NETWORK }]),
        "canary" => spec["Mode"] = json!({ "Replicated": { "Replicas": count } }),
        "careful" => {
            spec["Mode"] =
                if count == 0 { json!({ "Global": {} }) } else { json!({ "Replicated": { "Replicas": count } }) };
            spec["RollbackConfig"] = spec["UpdateConfig"].clone();
            spec["UpdateConfig"]["FailureAction"] = "rollback".into();
        }
        kind @ ("once" | "retry") => {
            spec["Mode"] = json!({ "Replicated": { "Replicas": count } });
            spec["TaskTemplate"]["RestartPolicy"] =
                json!({ "Condition": if kind == "once" { "none" } else { "on-failure" } });
        }
        "global" => spec["Mode"] = json!({ "Global": {} }),
        "job" => {
            spec["Mode"] = json!({ "ReplicatedJob": { "TotalCompletions": count + 1, "MaxConcurrent": 2 } });
            spec["UpdateConfig"] = Value::Null;
        }
        "volume" | "sharer" | "reader" => {
            let mut mounts =
                vec![json!({ "Type": "volume", "Source": VOLUME, "Target": "/data", "ReadOnly": name == "reader" })];
            mounts.extend((name == "sharer").then(|| json!({ "Type": "volume", "Source": "own", "Target": "/own" })));
            spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = mounts.into();
            spec["Mode"] = json!({ "Replicated": { "Replicas": if name == "sharer" { 1 } else { count.max(1) } } });
        }
        _ => spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = mount("bind", format!("/srv/{name}")),
    }
    spec
}

pub(super) struct Operator {
    pub(super) api: Api,
    world: Shared,
    machine: usize,
}

impl Shared {
    pub(super) fn api(&self, machine: usize, tables: SharedTables) -> Api {
        let client = self.lock().client.clone();
        let api = Api::new(client, Docker::new("/nowhere".into()), tables, Blobs::new(Path::new("")));
        Api {
            writes: Writes { daemon: Arc::new(gossip::Socket { world: self.clone(), machine }), ..api.writes.clone() },
            ..api
        }
    }

    /// None: the agent of the machine does not run.
    pub(super) fn operator(&self, machine: usize) -> Option<Operator> {
        let tables = self.lock().machines[machine].agent.as_ref()?.1.clone();
        Some(Operator { api: self.api(machine, tables), world: self.clone(), machine })
    }
}

impl Operator {
    /// Runs a request. It ends with the agent, at whatever it awaits.
    async fn ask<T, E: ToString>(&self, what: String, request: impl Future<Output = Result<T, E>>) -> Done {
        let agent = self.world.lock().machines[self.machine].agent.as_ref().map(|(agent, _)| agent.clone());
        let mut request = std::pin::pin!(request);
        let done = std::future::poll_fn(|context| {
            if agent.as_ref().is_none_or(|agent| agent.is_finished()) {
                return Err("the agent has ended".to_owned()).into();
            }
            request.as_mut().poll(context).map(|done| done.map(drop).map_err(|error| error.to_string()))
        });
        self.world.lock().note(&format!("node{}: {what}", self.machine));
        let done = done.await;
        self.world.lock().note(&format!("node{}: {what}: {done:?}", self.machine));
        done
    }

    /// Creates or updates a service, as `docker stack deploy` does.
    pub(super) async fn deploy(&self, spec: &Value) -> Done {
        let (name, tables) = (spec["Name"].as_str().unwrap(), self.api.tables.snapshot());
        if spec["TaskTemplate"]["Networks"].is_array() && tables.overlays.find(NETWORK).is_none() {
            // The agent would ask its engine for the network.
            return Err("no network".to_owned());
        }
        let present = tables.services.find(name).filter(|document| document.name == name);
        self.world.lock().note_deployment(
            name,
            present.map(|document| version_of(&document.content)),
            version_of(spec),
        );
        let present = present.map(|document| document.index);
        let mut request = Request::with_parameters(&[("version", &present.unwrap_or(0).to_string())]);
        request.body = spec.clone();
        match present {
            None => self.ask(format!("create {name}"), self.api.create_service(&request)).await,
            Some(_) => self.ask(format!("update {name}"), self.api.update_service(name, &request)).await,
        }
    }

    /// Changes the present spec of a service.
    pub(super) async fn update(&self, name: &str, change: impl FnOnce(&mut Value)) -> Done {
        let mut spec = self.api.tables.snapshot().services.find(name).ok_or("no such service")?.content.clone();
        change(&mut spec);
        self.deploy(&spec).await
    }

    /// `docker service update --force`
    pub(super) async fn force(&self, name: &str) -> Done {
        let count = |forced: &mut Value| *forced = (forced.as_u64().unwrap_or(0) + 1).into();
        self.update(name, |spec| count(&mut spec["TaskTemplate"]["ForceUpdate"])).await
    }

    /// `docker service rollback`
    pub(super) async fn roll_back(&self, name: &str) -> Done {
        let index = self.api.tables.snapshot().services.find(name).ok_or("no such service")?.index;
        let request = Request::with_parameters(&[("version", &index.to_string()), ("rollback", "previous")]);
        self.ask(format!("rollback {name}"), self.api.update_service(name, &request)).await
    }

    pub(super) async fn scale(&self, name: &str, count: u32) -> Done {
        self.ask(format!("scale {name}={count}"), self.api.writes.scale(name, count)).await
    }

    pub(super) async fn remove(&self, name: &str) -> Done {
        self.ask(format!("rm {name}"), self.api.writes.remove(name)).await
    }

    /// `docker swarm update --task-history-limit`
    pub(super) async fn set_history_limit(&self, limit: usize) {
        let (writes, content) = (&self.api.writes, json!({ "Orchestration": { "TaskHistoryRetentionLimit": limit } }));
        let (writer, cluster) = (writes.writer().await.unwrap(), writes.tables.snapshot().cluster.clone());
        cluster.write(&writer, (settings::DOCUMENT, "settings1"), (&content, 0), Change::new(1)).await.unwrap();
    }

    pub(super) async fn create_network(&self, is_internal: bool) -> Done {
        let body = json!({ "Name": NETWORK, "Driver": "overlay", "Internal": is_internal });
        self.ask("network create".to_owned(), self.api.create_network(&body)).await
    }

    pub(super) async fn remove_network(&self) -> Done {
        let removed = async { self.api.remove_network(NETWORK).await.unwrap_or(Ok(Value::Null)) };
        self.ask("network rm".to_owned(), removed).await
    }
}
