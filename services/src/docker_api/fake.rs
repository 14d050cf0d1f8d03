//! Stand-ins for tests: a gossipd of one node that keeps registers, and an engine that has the network `host`.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex};

use gossipd::client::Client;
use gossipd::record::{NodeId, Role};
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::fake::{self, FakeDaemon};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::api::Api;
use super::{events, sockets};
use crate::blobs::Blobs;
use crate::cluster::SharedTables;
use crate::engine::Docker;

/// The id of the engine's network `host`.
pub(super) const HOST_ID: &str = "dc1a9586c9216d2981828bc735eb69f19746b8711642a69aba7e510dc6d01324";

/// What the daemon knows. Leaving a cluster deletes its registers.
#[derive(Debug, Default)]
struct State {
    is_member: bool,
    revision: u64,
    registers: BTreeMap<String, Value>,
    /// The changes of this membership: revision, old and new register.
    changes: Vec<(u64, Value, Value)>,
    /// The number of memberships so far.
    memberships: u64,
}

type Shared = Arc<(Mutex<State>, Condvar)>;

fn me() -> NodeId {
    NodeId::from_bytes([1; 16])
}

fn member() -> Value {
    json!({ "id": me(), "hostname": "swarm1", "address": "10.130.0.1:7946", "status": "ready", "since": "2026-03-12T15:00:00.000Z",
        "availability": "active", "role": Role::Manager, "manager_status": "reachable", "labels": {}, "spec": [],
        "incarnation": 0, "self": true, "generation": 1, "degraded": [], "services_agent": 3 })
}

fn problem(kind: &str, status: u16, detail: &str) -> (u16, Value) {
    (
        status,
        json!({ "type": format!("urn:gossipd:problem:{kind}"), "status": status, "title": kind, "detail": detail }),
    )
}

/// The event stream, until this node leaves.
fn watch(mut stream: &UnixStream, shared: &Shared) {
    let (state, changed) = &**shared;
    let mut state = state.lock().unwrap();
    let (membership, mut revision) = (state.memberships, state.revision);
    let hello =
        json!({ "type": "hello", "node": me(), "version": "0.3.0", "joined": true, "oldest": 1, "revision": revision });
    let registers = state.registers.values().map(|value| json!({ "type": "item", "topic": "specs", "value": value }));
    let own = json!({ "type": "item", "topic": "members", "value": member() });
    let synced = json!({ "type": "synced", "revision": revision });
    let mut lines: Vec<Value> = [hello, own].into_iter().chain(registers).chain([synced]).collect();
    loop {
        let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
        if stream.write_all(text.as_bytes()).is_err() || lines.last().is_some_and(|line| line["type"] == "closed") {
            return;
        }
        state = changed.wait(state).unwrap();
        let later = state.changes.iter().filter(|(at, ..)| *at > revision);
        let change = |(revision, old, new): &(u64, Value, Value)| {
            json!({ "type": "change", "revision": revision, "time": "2026-03-12T15:00:00.000Z", "cause": "spec", "topic": "specs",
                "old": old, "new": new })
        };
        lines = later.map(change).collect();
        revision = state.revision;
        if !state.is_member || state.memberships != membership {
            lines = vec![json!({ "type": "closed", "reason": "left" })];
        }
    }
}

fn answer(path: &str, method: &str, body: &Value, state: &mut State) -> (u16, Value) {
    let not_member = || problem("not-in-cluster", 409, "this node is in no cluster");
    let cluster = json!({ "id": me(), "ca_digest": "x", "role": Role::Manager, "generation": 1, "listen_addr": "10.130.0.1:7946",
        "advertise_addr": "10.130.0.1:7946", "data_path_addr": "10.130.0.1", "certificate_expires_at": "2046-12-15T18:01:36.524Z",
        "joined": true, "managers": 1, "nodes": 1, "revision": state.revision });
    match (method, path) {
        ("GET", "/v1/self") => {
            let (word, cluster) = if state.is_member { ("active", cluster) } else { ("inactive", Value::Null) };
            (200, json!({ "id": me(), "hostname": "swarm1", "version": "0.3.0", "state": word, "cluster": cluster }))
        }
        ("POST", "/v1/cluster/init") if !state.is_member => {
            state.memberships += 1;
            let (memberships, revision) = (state.memberships, state.memberships << 20);
            *state = State { is_member: true, memberships, revision, ..State::default() };
            let answer = json!({ "node_id": me(), "cluster_id": me(), "advertise_addr": "10.130.0.1:7946",
                "worker_token": "GDTKN-1-a-b", "manager_token": "GDTKN-1-a-c" });
            (200, answer)
        }
        _ if !state.is_member => not_member(),
        ("POST", "/v1/cluster/leave") if *body == json!({ "force": true }) => {
            state.is_member = false;
            (200, json!({ "acknowledged": true, "has_held_ca_key": false }))
        }
        ("POST", "/v1/cluster/leave") => problem("conflict", 409, "this is the last manager"),
        ("GET", "/v1/ca") => (200, json!({ "digest": "x", "certificate": "PEM", "change": null })),
        ("GET", "/v1/members") => {
            (200, json!({ "revision": state.revision, "isolated_ms": null, "members": [member()] }))
        }
        ("GET", "/v1/members/swarm1") => (200, member()),
        _ => match path.strip_prefix("/v1/registers/") {
            Some(name) => register(&name.replace("%2F", "/"), method, body, state),
            None => problem("not-found", 404, "there is no such node"),
        },
    }
}

fn register(name: &str, method: &str, body: &Value, state: &mut State) -> (u16, Value) {
    let old = state.registers.get(name).cloned().unwrap_or(Value::Null);
    let version = old["version"].as_u64().unwrap_or(0);
    if method == "GET" {
        return if old.is_null() { problem("not-found", 404, "there is no such register") } else { (200, old) };
    }
    if body["if_version"].as_u64().is_some_and(|wanted| wanted != version) {
        return problem("conflict", 409, "another version");
    }
    state.revision += 1;
    let new = json!({ "node": null, "field": "register", "key": name, "value": body["value"], "by": me(),
        "at": "2026-03-12T15:00:00.000Z", "version": state.revision, "reason": body["reason"], "deadline": null });
    state.registers.insert(name.to_owned(), new.clone());
    state.changes.push((state.revision, old, new.clone()));
    (200, json!({ "register": new, "unconfirmed": [] }))
}

fn send(stream: &UnixStream, status: u16, body: &Value) {
    fake::send(stream, &fake::json(status, body));
}

fn gossipd() -> FakeDaemon {
    let shared = Shared::default();
    FakeDaemon::handle(move |request, stream| {
        let (path, body) = (request.target(), serde_json::from_str(&request.body).unwrap_or_default());
        let (state, changed) = &*shared;
        if path.contains("since=") && state.lock().unwrap().is_member {
            let (status, body) = problem("gone", 410, "it is from an earlier run of this daemon");
            return send(stream, status, &body);
        }
        if path.starts_with("/v1/watch") && state.lock().unwrap().is_member {
            fake::send(stream, &fake::stream(""));
            return watch(stream, &shared);
        }
        let path = path.split('?').next().unwrap();
        let (status, body) = answer(path, request.method(), &body, &mut state.lock().unwrap());
        changed.notify_all();
        send(stream, status, &body);
    })
}

fn engine() -> FakeDaemon {
    FakeDaemon::handle(|request, stream| {
        let body = serde_json::from_str(&request.body).unwrap_or_default();
        let host = json!({ "Name": "host", "Id": HOST_ID, "Scope": "local", "Driver": "host" });
        match request.target() {
            // The engine tells what it was asked for.
            "/containers/create?name=shell" => send(stream, 201, &body),
            "/info" => send(stream, 200, &json!({ "Swarm": { "LocalNodeState": "inactive" } })),
            path if path.starts_with("/events?") => send(stream, 200, &json!({ "Type": "container", "timeNano": 1 })),
            path if path.starts_with("/networks?") => send(stream, 200, &json!([host])),
            path if path.ends_with("/networks/host") || path.ends_with(HOST_ID) => send(stream, 200, &host),
            _ => send(stream, 404, &json!({ "message": "not found by the engine" })),
        }
    })
}

/// An agent with these stand-ins, in no cluster yet.
pub(super) struct Agent {
    socket: PathBuf,
    pub(super) api: Api,
    _dir: TempDir,
    _daemons: [FakeDaemon; 2],
}

impl Agent {
    pub(super) async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let (gossipd, engine) = (gossipd(), engine());
        let client = Client::connect(&gossipd.path()).await.unwrap();
        let docker = Docker::new(engine.path());
        let api = Api::new(client.clone(), docker, SharedTables::new(), Blobs::new(&path("blobs")));
        let (tables, group) = (api.tables.clone(), dir.path().metadata().unwrap().gid().to_string());
        tokio::spawn(async move { tables.follow(&client).await });
        tokio::spawn(events::record(api.clone()));
        let (socket, served) = (path("docker"), api.clone());
        let listening = socket.clone();
        tokio::spawn(async move { sockets::serve(&listening, Some(&group), served).await });
        while !socket.exists() {
            tokio::task::yield_now().await;
        }
        Self { socket, api, _dir: dir, _daemons: [gossipd, engine] }
    }

    /// An agent whose node is the manager of a cluster.
    pub(super) async fn start_manager() -> Self {
        let agent = Self::start().await;
        assert_eq!(agent.ask("POST /swarm/init", &json!({})).await.0, 200);
        agent
    }

    /// Sends a request, with more headers. Returns head and body of the answer.
    pub(super) async fn exchange(&self, line: &str, headers: &str, body: &Value) -> (String, String) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let line = line.replace('"', "%22");
        let head = format!("{line} HTTP/1.1\r\nHost: docker\r\n{headers}Content-Length: {}\r\n\r\n", body.len());
        let mut stream = tokio::net::UnixStream::connect(&self.socket).await.unwrap();
        stream.write_all((head + &body).as_bytes()).await.unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).await.unwrap();
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        (head.to_owned(), body.to_owned())
    }

    /// As [`Agent::exchange`]. Returns status and body.
    pub(super) async fn ask_with(&self, line: &str, headers: &str, body: &Value) -> (u16, Value) {
        let (head, body) = self.exchange(line, headers, body).await;
        (head.split(' ').nth(1).unwrap().parse().unwrap(), serde_json::from_str(&body).unwrap_or_default())
    }

    pub(super) async fn ask(&self, line: &str, body: &Value) -> (u16, Value) {
        self.ask_with(line, "", body).await
    }

    /// The answer to a request that succeeds.
    pub(super) async fn get(&self, path: &str) -> Value {
        let (status, answer) = self.ask(&format!("GET {path}"), &Value::Null).await;
        assert_eq!(status, 200, "{path}: {answer}");
        answer
    }

    /// Creates something, and returns its id.
    pub(super) async fn create(&self, kind: &str, body: &Value) -> String {
        let (status, answer) = self.ask(&format!("POST /{kind}/create"), body).await;
        assert_eq!(status, 201, "{body}: {answer}");
        let id = answer.get("ID").or_else(|| answer.get("Id"));
        id.unwrap().as_str().unwrap().to_owned()
    }
}
