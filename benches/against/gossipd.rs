//! Starts and controls gossipd daemons, and parses their event streams.

use std::io::{Read as _, Write as _};
use std::net::Ipv4Addr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use serde_json::{Value, json};
use testkit::launch::{Launch, wait_for_api};
use testkit::web::Program;

use crate::cluster::{Event, Place};

/// Paths of `gossipd` and `gossipctl`.
static PROGRAMS: OnceLock<[PathBuf; 2]> = OnceLock::new();
const PORT: u16 = 7946;
const NETWORK: &str = "bench";

/// Uses the programs in `dir`, or those that cargo has built.
pub(crate) fn use_programs(dir: Option<&Path>) {
    let built = [env!("CARGO_BIN_EXE_gossipd"), env!("CARGO_BIN_EXE_gossipctl")].map(PathBuf::from);
    let chosen = dir.map_or(built, |dir| ["gossipd", "gossipctl"].map(|name| dir.join(name)));
    let _ = PROGRAMS.set(chosen);
}

fn program(at: usize) -> Command {
    Command::new(&PROGRAMS.get().expect("programs are chosen first")[at])
}

/// The folder of the programs.
pub(crate) fn programs() -> PathBuf {
    Path::new(program(0).get_program()).parent().unwrap().to_owned()
}

pub(crate) fn version() -> Command {
    let mut command = program(0);
    command.arg("--version");
    command
}

pub(crate) fn socket(place: &Place) -> PathBuf {
    place.dir.join("sock")
}

pub(crate) fn daemon(name: &str, place: &Place) -> Command {
    let config = place.dir.join("gossipd.toml");
    std::fs::write(&config, "").unwrap();
    let (state_dir, socket) = (&place.dir.join("state"), &socket(place));
    Launch { hostname: name, profile: "", config: &config, state_dir, socket, listen_addr: &place.ip, port: PORT }
        .command(program(0))
}

/// Waits until the daemon answers.
pub(crate) fn ready(daemon: &mut Child, place: &Place) {
    wait_for_api(daemon, &socket(place)).unwrap();
}

/// Sends a request, which must succeed.
fn request(place: &Place, method: &str, path: &str, body: &Value) -> Value {
    let body = body.to_string();
    let mut stream = UnixStream::connect(socket(place)).unwrap();
    let length = body.len();
    let head = format!("{method} {path} HTTP/1.0\r\nHost: gossipd\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(head.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    assert!(head.contains(" 200 "), "{method} {path}: {answer}");
    serde_json::from_str(body).unwrap()
}

pub(crate) fn init(place: &Place) {
    request(place, "POST", "/v1/cluster/init", &json!({}));
}

pub(crate) fn join(seed: &Place, place: &Place) {
    let token = request(seed, "GET", "/v1/join-tokens/worker", &json!({}));
    request(place, "POST", "/v1/cluster/join", &json!({ "token": token["token"], "remotes": [token["remote"]] }));
}

pub(crate) fn leave(place: &Place) {
    request(place, "POST", "/v1/cluster/leave", &json!({}));
}

pub(crate) fn attach(place: &Place) {
    request(place, "POST", &format!("/v1/networks/{NETWORK}/attach"), &json!({}));
}

pub(crate) fn label(manager: &Place, node: &str, value: &str) {
    request(manager, "POST", &format!("/v1/members/{node}/update"), &json!({ "labels_add": { "bench": value } }));
}

/// Writes endpoints with simultaneous requests, one per endpoint. Each has its own address.
pub(crate) fn endpoints(place: &Place, names: &[String]) {
    static WRITTEN: AtomicU32 = AtomicU32::new(1);
    thread::scope(|scope| {
        for name in names {
            let address = Ipv4Addr::from_bits(0x0a00_0000 + WRITTEN.fetch_add(1, Ordering::Relaxed));
            scope.spawn(move || {
                let one = json!({ "task": name, "addresses": [format!("{address}/8")] });
                request(place, "POST", &format!("/v1/networks/{NETWORK}/endpoints"), &json!({ "set": [one] }))
            });
        }
    });
}

/// Opens the event stream of a node.
pub(crate) fn watch(place: &Place) -> UnixStream {
    let mut stream = UnixStream::connect(socket(place)).unwrap();
    stream.write_all(b"GET /v1/watch?topics=members,specs,endpoints HTTP/1.0\r\nHost: gossipd\r\n\r\n").unwrap();
    stream
}

/// Parses a line of the event stream.
pub(crate) fn parse_event(line: &str) -> Option<Event> {
    // A burst has 200 lines for each node. Unoptimised, a parser of JSON takes more time for them than all daemons.
    if line.contains(r#""topic":"endpoints""#) {
        let (_, task) = line.split_once(r#""old":null"#)?.1.split_once(r#""task":""#)?;
        return Some(Event::Published(task.split_once('"')?.0.to_owned()));
    }
    let line: Value = serde_json::from_str(line).ok()?;
    if line["type"] != "change" {
        return None;
    }
    let (old, new) = (&line["old"], &line["new"]);
    let text = |key: &str| new[key].as_str().map(str::to_owned);
    match line["topic"].as_str()? {
        "specs" if new["field"] == "label" => Some(Event::Changed(text("value")?)),
        "members" => match new["status"].as_str()? {
            "suspect" => Some(Event::Suspected(text("hostname")?)),
            "down" => Some(Event::Failed(text("hostname")?)),
            "left" => Some(Event::Left(text("hostname")?)),
            "ready" if old.is_null() || old["hostname"].is_null() => Some(Event::Joined(text("hostname")?)),
            "ready" if old["status"] != "ready" => Some(Event::Returned(text("hostname")?)),
            _ => None,
        },
        _ => None,
    }
}

pub(crate) fn members(place: &Place) -> Command {
    let mut command = program(1);
    command.arg("--socket").arg(socket(place)).arg("members");
    command
}

pub(crate) fn answer(place: &Place) -> Program {
    let gossipctl = program(1).get_program().display().to_string();
    Program::start(&format!("{gossipctl} --socket {} answer ping -- sh -c 'echo pong'", socket(place).display()))
}

pub(crate) fn ask(place: &Place) -> Command {
    let mut command = program(1);
    command.arg("--socket").arg(socket(place)).args(["ask", "ping"]);
    command
}
