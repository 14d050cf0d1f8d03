//! A node that calls its lists up to date has the services that run, and no others.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::net::UnixStream;

use gossipd::api::FindingCode;

use crate::harness::{Node, free_port, wait_for};
use crate::refusals::{fill, on_small_disk, state_dir_of};
use crate::returns::{finding, wait_ended};

/// The tasks of the usable endpoints.
fn usable(node: &Node) -> Vec<String> {
    let listed = node.get("/v1/endpoints?usable=true").json();
    let task = |endpoint: &serde_json::Value| endpoint["task"].as_str().unwrap().to_owned();
    let mut tasks: Vec<_> = listed["endpoints"].as_array().unwrap().iter().map(task).collect();
    tasks.sort();
    tasks
}

#[track_caller]
fn wait_for_usable(node: &Node, expected: &[&str]) {
    wait_for(&format!("{expected:?} on {}", node.name), || match usable(node) {
        found if found == expected => Ok(()),
        found => Err(format!("{found:?}")),
    });
}

#[test]
#[ignore = "needs root"]
fn checks_and_leases_reach_other_nodes_while_the_disk_is_full_and_a_refused_write_does_not() {
    let Some(full) = on_small_disk("full", 4_096) else { return };
    let other = Node::started("other");
    other.init();
    full.join(&other, "worker");
    let port = free_port(full.ip);
    let (listener, url) = (TcpListener::bind((full.ip, port)).unwrap(), format!("tcp://{}:{port}", full.ip));
    full.ctl(&["endpoint", "add", "checked", "--port", "80", "--check", &url, "--check-interval", "100ms"]).ok();
    full.ctl(&["endpoint", "add", "told", "--port", "81"]).ok();
    let body = r#"{"network":"host","endpoints":[{"task":"leased"}],"grace":"0s"}"#;
    let mut lease = UnixStream::connect(full.socket()).unwrap();
    write!(lease, "POST /v1/lease HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    assert!(BufReader::new(&lease).lines().any(|line| line.unwrap().contains("leased")));
    wait_for_usable(&other, &["checked", "leased", "told"]);

    // The database has free pages, which large writes use up.
    fill(&state_dir_of(&full), 0);
    let mut round = 0;
    wait_for("a refused write", || {
        round += 1;
        let labels = serde_json::json!({ "ballast": "x".repeat(30_000) });
        let ballast =
            |n| serde_json::json!({ "task": format!("ballast{round}-{n}"), "state": "disabled", "labels": labels });
        let set: Vec<_> = (0..4).map(ballast).collect();
        let answer = full.post("/v1/networks/host/endpoints", &serde_json::json!({ "set": set }).to_string());
        if answer.body.contains("not stored") { Ok(()) } else { Err(answer.body) }
    });
    wait_for("the finding", || finding(&full, FindingCode::Storage));

    drop((listener, lease));
    assert_eq!(full.post("/v1/endpoints/told/fail", "").status, 200);
    wait_for_usable(&other, &[]);
    let _listener = TcpListener::bind((full.ip, port)).unwrap();
    assert_eq!(full.post("/v1/endpoints/told/pass", "").status, 200);
    wait_for_usable(&other, &["checked", "told"]);
    assert!(!other.get("/v1/endpoints").body.contains(&format!("ballast{round}-")));

    fs::remove_file(state_dir_of(&full).join("fill")).unwrap();
    wait_ended(&full, FindingCode::Storage);
    full.ctl(&["endpoint", "add", "--wait", "new", "--port", "82"]).ok();
    wait_for_usable(&other, &["checked", "new", "told"]);
}
