//! The HTTP server of all fake daemons and engines, and a sample member.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tempfile::TempDir;

/// A request that a [`FakeDaemon`] has received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceivedRequest {
    /// Request line without the version: `METHOD TARGET`.
    pub line: String,
    /// The header lines.
    pub head: String,
    /// Body of the request.
    pub body: String,
}

impl ReceivedRequest {
    pub fn method(&self) -> &str {
        self.line.split_once(' ').unwrap().0
    }

    /// Path and query.
    pub fn target(&self) -> &str {
        self.line.split_once(' ').unwrap().1
    }
}

/// A listening fake daemon. Each connection has a thread, and one request.
pub struct FakeDaemon {
    dir: TempDir,
}

impl FakeDaemon {
    /// Gives each request to `handle`, which writes the answer. The connection is closed when `handle` returns.
    pub fn handle(handle: impl Fn(&ReceivedRequest, &UnixStream) + Send + Sync + 'static) -> Self {
        let fake = Self { dir: tempfile::tempdir().unwrap() };
        let (listener, handle) = (UnixListener::bind(fake.path()).unwrap(), Arc::new(handle));
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let handle = Arc::clone(&handle);
                thread::spawn(move || read_request(&stream).map(|request| handle(&request, &stream)));
            }
        });
        fake
    }

    /// Answers each request with the bytes that `respond` returns, and closes the connection.
    pub fn serve(respond: impl Fn(&ReceivedRequest) -> Vec<u8> + Send + Sync + 'static) -> Self {
        Self::handle(move |request, stream| send(stream, &respond(request)))
    }

    /// Answers each request with the bytes that `respond` returns, and keeps the connection open.
    pub fn serve_and_keep_open(respond: impl Fn(&ReceivedRequest) -> Vec<u8> + Send + Sync + 'static) -> Self {
        Self::handle(move |request, stream| {
            send(stream, &respond(request));
            wait_for_close(stream);
        })
    }

    /// Answers all requests with one JSON document.
    pub fn json(status: &'static str, body: impl Into<String>) -> Self {
        let body = body.into();
        Self::serve(move |_| http(status, "application/json", &body))
    }

    /// Path of the socket.
    pub fn path(&self) -> PathBuf {
        self.dir.path().join("d.sock")
    }
}

/// Writes an answer. The client may have closed the connection, for example at a size limit.
pub fn send(mut stream: &UnixStream, bytes: &[u8]) {
    let _ = stream.write_all(bytes);
}

/// Returns when the client has closed the connection.
pub fn wait_for_close(mut stream: &UnixStream) {
    let _ = io::copy(&mut stream, &mut io::sink());
}

/// A complete HTTP response with JSON.
pub fn json(status: u16, body: &Value) -> Vec<u8> {
    http(&format!("{status} -"), "application/json", &body.to_string())
}

/// A complete HTTP response.
pub fn http(status: &str, content_type: &str, body: &str) -> Vec<u8> {
    let length = body.len();
    format!("HTTP/1.1 {status}\r\ncontent-type: {content_type}\r\ncontent-length: {length}\r\n\r\n{body}").into_bytes()
}

/// The response of a daemon that refuses a request. `problem`: the `Problem` of gossipd's API.
pub fn refusal(problem: &impl Serialize) -> Vec<u8> {
    let fields = serde_json::to_value(problem).unwrap();
    let status = format!("{} {}", fields["status"], fields["title"].as_str().unwrap());
    http(&status, "application/problem+json", &serde_json::to_string(problem).unwrap())
}

/// Answers the requests with `answers`, in order. The log has the query of each request.
pub fn fake_with_answers(answers: Vec<Vec<u8>>) -> (FakeDaemon, Arc<Mutex<Vec<String>>>) {
    let log: Arc<Mutex<Vec<String>>> = Arc::default();
    let (requests, answers) = (Arc::clone(&log), Mutex::new(answers.into_iter()));
    let fake = FakeDaemon::serve(move |request| {
        let line = request.line.trim_start_matches("GET /v1/watch?").trim_end_matches("heartbeat=15000ms");
        requests.lock().unwrap().push(line.trim_end_matches('&').to_owned());
        answers.lock().unwrap().next().unwrap_or_default()
    });
    (fake, log)
}

/// An HTTP response with a stream of lines, which ends with the connection.
pub fn stream(lines: &str) -> Vec<u8> {
    format!("HTTP/1.1 200 OK\r\ncontent-type: application/x-ndjson\r\n\r\n{lines}").into_bytes()
}

/// `None`: a connection without a request, such as that of `Client::connect`.
fn read_request(stream: &UnixStream) -> Option<ReceivedRequest> {
    let mut reader = BufReader::new(stream);
    let (mut first, mut line, mut length) = (String::new(), String::new(), 0);
    let mut head = String::new();
    reader.read_line(&mut first).ok()?;
    while reader.read_line(&mut line).ok()? > 2 {
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        }
        head += &std::mem::take(&mut line);
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    let line = first.rsplit_once(" HTTP/")?.0.to_owned();
    Some(ReceivedRequest { line, head, body: String::from_utf8_lossy(&body).into_owned() })
}

/// An endpoint of [`member`] without address: the `Endpoint` of gossipd's API.
pub fn endpoint<Endpoint: DeserializeOwned>() -> Endpoint {
    let fields = json!({
        "id": "bj8muio9ov1wkkxg7ts1lqozc",
        "network": "bj8muio9ov1wkkxg7ts1lqozc",
        "node": "bj8muio9ov1wkkxg7ts1lqozc",
        "state": "enabled",
        "addresses": [],
        "ports": [],
        "aliases": [],
        "task_aliases": [],
        "labels": {},
    });
    serde_json::from_value(fields).unwrap()
}

/// A member without metadata: the `Member` of gossipd's API.
pub fn member<Member: DeserializeOwned>() -> Member {
    let fields = json!({
        "id": "bj8muio9ov1wkkxg7ts1lqozc",
        "hostname": "swarm1",
        "address": "10.130.27.207:7946",
        "status": "ready",
        "since": "2026-03-12T14:11:27.000Z",
        "generation": 1,
        "incarnation": 0,
        "self": false,
    });
    serde_json::from_value(fields).unwrap()
}
