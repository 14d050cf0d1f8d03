//! A login in the URL of a check reaches no other node.

use std::fs;
use std::net::TcpListener;

use serde_json::json;

use crate::harness::{
    GOSSIPD, Node, Output, Running, command, present_programs, start_cluster, wait_for, wait_for_output,
};
use crate::released_programs::released_programs;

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

#[test]
#[ignore = "needs the released programs"]
fn upgrade_strips_stored_logins_and_keeps_states_and_wrapped_servers() {
    let Some(released) = released_programs() else { return };
    let mut node = Node::new("a");
    node.set_programs(&released);
    write_file(&node);
    node.start();
    node.init();
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = server.local_addr().unwrap();
    node.ctl(&["endpoint", "add", "stored", "--port", "9", "--check", URL]).ok();
    let check = format!("tcp://user:password@{address}");
    let wrap = ["endpoint", "add", "wrapped", "--port", "9", "--check", &check, "--", "sleep", "600"];
    let mut wrapper = Running::start(&mut node.ctl_command(&wrap));
    wait_for_check(&node, "wrapped", &check);
    wait_for_check(&node, "file", URL);
    node.ctl(&["endpoint", "disable", "file"]).ok();

    node.set_programs(present_programs());
    node.terminate_and_restart();
    for task in ["stored", "file"] {
        wait_for_check(&node, task, STRIPPED);
    }
    wait_for_check(&node, "wrapped", &format!("tcp://{address}"));
    wait_for_output(&node, &["endpoint", "ls", "--usable"], "wrapped");
    assert_eq!(node.get("/v1/endpoints/file").json()["state"], "disabled");
    assert!(wrapper.0.try_wait().unwrap().is_none());
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(wrapper.0.id().cast_signed()), nix::sys::signal::SIGTERM)
        .unwrap();
    wrapper.0.wait().unwrap();
}
