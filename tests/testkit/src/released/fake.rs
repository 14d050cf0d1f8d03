//! A daemon that says what a released one said: recorded answers, and the event stream that they make.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::recorded::lines;

pub struct FakeDaemon {
    pub socket: PathBuf,
    _dir: TempDir,
}

/// The last answer to each request.
type Answers = BTreeMap<String, Value>;

/// The lines of the event stream, up to the end of the snapshot.
fn snapshot(answers: &Answers) -> String {
    let list = |path: &str, name: &str| answers[path][name].as_array().unwrap().clone();
    let networks = list("/v1/networks", "networks");
    let of_networks = |name: &str| networks.iter().flat_map(|one| one[name].as_array().unwrap().clone()).collect();
    let topics: [(&str, Vec<Value>); 5] = [
        ("members", list("/v1/members", "members")),
        ("specs", list("/v1/specs", "specs")),
        ("networks", of_networks("nodes")),
        ("endpoints", list("/v1/endpoints", "endpoints")),
        ("conflicts", of_networks("conflicts")),
    ];
    let items = topics.iter().flat_map(|(topic, values)| {
        values.iter().map(move |value| json!({ "type": "item", "topic": topic, "value": value }))
    });
    let own = &answers["/v1/self"];
    let (node, version, revision) = (&own["id"], &own["version"], &own["cluster"]["revision"]);
    let hello =
        json!({ "type": "hello", "node": node, "version": version, "joined": true, "oldest": 1, "revision": revision });
    let all = std::iter::once(hello).chain(items).chain([json!({ "type": "synced", "revision": revision })]);
    all.map(|line| format!("{line}\n")).collect()
}

fn answer(stream: &UnixStream, answers: &Answers) {
    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    // A connection without a request is a test of the socket.
    while reader.read_line(&mut line).is_ok_and(|bytes| bytes > 2) {}
    let Some(path) = line.split(' ').nth(1) else { return };
    let members = answers["/v1/members"]["members"].as_array().unwrap();
    let member = members.iter().find(|member| path.strip_prefix("/v1/members/") == member["id"].as_str());
    let body = match answers.get(path).or(member) {
        Some(answer) => answer.to_string(),
        None if path.starts_with("/v1/watch") => snapshot(answers),
        // A route and the registers of a later version.
        None if path == "/v1/cluster/settings" || path.starts_with("/v1/registers/gossipd.cluster") => {
            let problem =
                json!({ "type": "urn:gossipd:problem:not-found", "title": "Not found", "status": 404, "detail": path });
            let _ = (&*stream).write_all(format!("HTTP/1.1 404 Not Found\r\n\r\n{problem}").as_bytes());
            return;
        }
        None => panic!("no answer to {path} is recorded"),
    };
    let _ = (&*stream).write_all(format!("HTTP/1.1 200 OK\r\ncontent-type: application/json\r\n\r\n{body}").as_bytes());
}

impl FakeDaemon {
    pub fn start(version: &Path) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("gossipd");
        let listener = UnixListener::bind(&socket).unwrap();
        let line =
            |line: Value| Some((line["request"].as_str()?.strip_prefix("GET ")?.to_owned(), line["answer"].clone()));
        let answers: Arc<Answers> = Arc::new(lines(version, "api.ndjson").into_iter().filter_map(line).collect());
        thread::spawn(move || {
            for stream in listener.incoming() {
                let answers = Arc::clone(&answers);
                thread::spawn(move || answer(&stream.unwrap(), &answers));
            }
        });
        Self { socket, _dir: dir }
    }
}
