//! The Docker API on a socket, for tests. It has the simulation's gossipd, and an engine with fixed answers to the requests that it passes on.

use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;

use gossipd::client::Client;
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::fake::{self, FakeDaemon};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::api::Api;
use super::{events, sockets};
use crate::blobs::Blobs;
use crate::cluster::SharedTables;
use crate::engine::Docker;
use crate::simulation::serve_gossipd;

/// The id of the engine's network `host`.
pub(super) const HOST_ID: &str = "dc1a9586c9216d2981828bc735eb69f19746b8711642a69aba7e510dc6d01324";

fn send(stream: &UnixStream, status: u16, body: &Value) {
    fake::send(stream, &fake::json(status, body));
}

fn engine() -> FakeDaemon {
    FakeDaemon::handle(|request, stream| {
        let body = serde_json::from_str(&request.body).unwrap_or_default();
        let host = json!({ "Name": "host", "Id": HOST_ID, "Scope": "local", "Driver": "host" });
        match request.target() {
            // The engine tells what it was asked for.
            "/containers/create?name=shell" => send(stream, 201, &body),
            "/networks/local" => send(stream, 200, &json!({ "Name": "local" })),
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
        let (gossipd, engine) = (serve_gossipd(), engine());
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
        let head = format!("{line} HTTP/1.1\r\nConnection: close\r\n{headers}Content-Length: {}\r\n\r\n", body.len());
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
