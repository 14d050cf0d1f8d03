//! A login in the URL of a check reaches no other node.

use std::fs;

use serde_json::json;

use crate::harness::{GOSSIPD, Node, Output, command, start_cluster, wait_for};

const URL: &str = "http://monitor:pass@word@127.0.0.1:9/health?mail=a@b";
const STRIPPED: &str = "http://127.0.0.1:9/health?mail=a@b";

fn write_file(node: &Node) {
    fs::create_dir_all(node.dir().join("services.d")).unwrap();
    let text = format!("[[service]]\nname = 'file'\nport = 9\ncheck = '{URL}'");
    fs::write(node.dir().join("services.d/file.toml"), text).unwrap();
}

#[track_caller]
fn wait_for_check(node: &Node, task: &str, expected: &str) {
    wait_for(expected, || {
        let answer = node.get(&format!("/v1/endpoints/{task}"));
        if answer.json()["labels"]["gossipd.check"] == expected { Ok(()) } else { Err(answer.body) }
    });
}

#[test]
fn commands_refuse_a_login_and_the_daemon_strips_it() {
    let nodes = start_cluster(&["a", "b"]);
    let added = nodes[0].ctl(&["endpoint", "add", "web", "--port", "9", "--check", URL]);
    assert!(!added.stderr.contains("pass@word"));
    added.fails(2, &["contains a login", "--check-command"]);

    write_file(&nodes[0]);
    let validated = Output::of(command(GOSSIPD).args(["validate", "--config"]).arg(nodes[0].config_path()));
    assert!(validated.code != 0 && validated.stderr.contains("--check-command"), "{validated:?}");

    let endpoint = json!({ "task": "api", "labels": { "gossipd.check": URL } });
    assert_eq!(nodes[0].post("/v1/networks/host/endpoints", &json!({ "set": [endpoint] }).to_string()).status, 200);
    nodes[0].signal(nix::sys::signal::Signal::SIGHUP);
    for task in ["api", "file"] {
        wait_for_check(&nodes[1], task, STRIPPED);
    }
}
