//! `gossipctl history` on real daemons.

use std::fs;
use std::net::TcpListener;
use std::thread::sleep;
use std::time::{Duration, SystemTime};

use gossipd::record::Status;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::harness::{
    Node, drain_last_endpoint, squeezed, start_cluster_on_fixed_ports, wait_for, wait_for_output, wait_for_status,
};
use crate::sandbox::{Sandbox, can_use_namespaces};

#[track_caller]
fn history(node: &Node, text: &str) -> String {
    wait_for_output(node, &["history", "--since", "12h"], text)
}

/// A cluster of one node whose history has begun.
fn alone() -> Node {
    let node = Node::started("a");
    node.init();
    history(&node, "history begins");
    node
}

fn entries(node: &Node) -> Vec<Value> {
    let lines = node.ctl(&["history", "--format", "ndjson"]).ok();
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn stored(node: &Node) -> String {
    let files = fs::read_dir(node.state_dir().join("history")).unwrap();
    files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect()
}

#[test]
#[ignore = "slow"]
fn worker_tells_failures_and_drains_in_order_after_its_restart_and_its_leave() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    history(&nodes[2], "history begins");
    nodes[1].ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    history(&nodes[2], "endpoint web, b enabled");
    history(&nodes[1], "history begins");
    history(&nodes[0], "history begins");
    let id = nodes[1].id();
    nodes[1].kill();
    history(&nodes[2], "node b down still");
    nodes[1].start();
    wait_for_status(&nodes[2], &id, Status::Ready);
    nodes[0].ctl(&["node", "update", "--availability", "drain", "--reason", "kernel update", "--wait", "a"]).ok();
    history(&nodes[0], &format!("node a drain a, uid {} kernel update", nix::unistd::geteuid()));
    history(&nodes[1], "a crash or a power cut");
    nodes[2].terminate();
    nodes[0].ctl(&["node", "update", "--label-add", "rack=7", "b"]).ok();
    nodes[2].start();
    history(&nodes[2], "node b, label rack set to 7 a between ");
    nodes[2].ctl(&["leave"]).ok();

    let told = history(&nodes[2], "this node in no cluster still");
    let events = [
        "endpoint web, b enabled",
        "service web no usable endpoint",
        "node a drain a kernel update",
        "gossipd did not run",
    ];
    let places = events.map(|event| told.find(event).unwrap_or_else(|| panic!("{event}:\n{told}")));
    assert!(places.is_sorted() && told.contains("unusable meanwhile: 1 of web"), "{told}");
    assert!(
        !told.contains("down still") && !told.contains("node a ready") && told.matches("drain").count() == 1,
        "{told}"
    );
    let down = entries(&nodes[2]).into_iter().find(|entry| entry["node"] == "b" && entry["state"] == "down").unwrap();
    assert_eq!([&down["services"], &down["endpoint_counts"]], [&json!(["web"]), &json!([1])]);
    assert!(down["cause"].is_string(), "{down}");
    for filter in [["--service", "web"], ["--node", "b"]] {
        let told = wait_for_output(&nodes[2], &[&["history"], &filter[..]].concat(), "node b down");
        assert!(!told.contains("drain") && told.contains("gossipd did not run"), "{told}");
    }
}

#[test]
fn history_has_each_change_of_state_and_no_value_of_a_register_or_a_label() {
    let (node, secret) = (alone(), "correct-horse");
    let server = TcpListener::bind((node.ip, 0)).unwrap();
    let check = format!("tcp://{}", server.local_addr().unwrap());
    node.ctl(&["register", "set", "password", secret]).ok();
    node.ctl(&["endpoint", "add", "web", "--port", "80", "--label", &format!("key={secret}"), "--check", &check]).ok();
    wait_for_output(&node, &["history", "--all"], "endpoint web, a enabled");
    drop(server);
    wait_for_output(&node, &["history", "--all"], "refused");
    ["disable", "rm"].iter().for_each(|verb| drop(node.ctl(&["endpoint", verb, "web"]).ok()));
    history(&node, "endpoint web, a gone");
    let states: Vec<_> =
        entries(&node).into_iter().filter(|entry| entry["name"] == "web").map(|entry| entry["state"].clone()).collect();
    assert_eq!(states, ["unhealthy", "enabled", "unhealthy", "disabled", "gone"]);
    assert!(stored(&node).contains("register password") && !stored(&node).contains(secret));
}

#[test]
#[ignore = "slow"]
fn drain_after_a_burst_of_changes_is_in_the_next_answer() {
    let node = alone();
    for batch in 0..12 {
        let one = |n| json!({ "service": { "name": "web" }, "task": format!("t{batch}-{n}") });
        let body = json!({ "set": Vec::from_iter((0..500).map(one)) });
        assert_eq!(node.post("/v1/networks/host/endpoints", &body.to_string()).status, 200);
    }
    drain_last_endpoint(&node, &["node", "update", "--availability", "drain", "a"], "web");
    // A request waits two seconds for the writer, which a busy machine may need for the burst.
    assert!((0..3).any(|_| node.get("/v1/history?limit=5").body.contains("drain")));
}

#[test]
#[ignore = "slow"]
fn idle_node_writes_nothing_and_a_stop_of_its_process_is_a_gap() {
    let mut node = alone();
    // A busy machine can cause a finding.
    wait_for("six seconds without a write", || {
        let before = stored(&node);
        sleep(Duration::from_secs(6));
        if stored(&node) == before { Ok(()) } else { Err(stored(&node)) }
    });
    // The history notices a stop only while its writer sleeps. A request is answered when such a sleep begins.
    node.get("/v1/history");
    node.signal(Signal::SIGSTOP);
    sleep(Duration::from_secs(4));
    node.signal(Signal::SIGCONT);
    history(&node, "this node gossipd stood still");
    node.ctl(&["history", "--since", "yesterday"]).fails(1, &["\"yesterday\"", "such as 12h"]);
    node.set_config("history.size = '0'");
    node.terminate_and_restart();
    node.ctl(&["history"]).fails(1, &["history.size"]);
}

#[test]
#[ignore = "needs root and tools"]
fn history_stops_before_the_disk_is_full_and_makes_up_for_the_gap() {
    if !can_use_namespaces(&["ip", "nsenter", "fallocate"]) {
        return;
    }
    let sandbox = Sandbox::new(&[], "ip link set lo up; mkdir /run/disk; mount -t tmpfs -o size=120m none /run/disk");
    let entry = sandbox.entry();
    let mut node =
        Node::new("a").with_state_dir("/run/disk/state").wrapped_in(&Vec::from_iter(entry.iter().map(String::as_str)));
    node.start();
    node.init();
    history(&node, "history begins");
    sandbox.sh("fallocate -l 40m /run/disk/other").ok();
    node.ctl(&["node", "update", "--availability", "drain", "a"]).ok();
    history(&node, "history not written still less than 100 MB");
    assert!(!node.ctl(&["status"]).stdout.contains("storage"));
    sandbox.sh("rm /run/disk/other").ok();
    assert!(history(&node, "node a drain a between").contains("history not written"));
}

#[test]
fn times_with_a_fraction_keep_their_offset_in_deadlines_and_queries() {
    let node = alone();
    node.ctl(&["node", "drain", "--reason", "kernel", "--deadline", "2100-01-01T05:30:00.5+05:30", "a"]).ok();
    assert!(node.get("/v1/specs").body.contains("2100-01-01T00:00:00.500Z"));
    history(&node, "kernel");
    // An hour ago, five hours east of UTC.
    let local = humantime::format_rfc3339_micros(SystemTime::now() + Duration::from_secs(4 * 3_600));
    let time = local.to_string().replace('Z', "+05:00");
    assert!(node.ctl(&["history", "--since", &time]).ok().contains("kernel"));
    assert!(!node.ctl(&["history", "--until", &time]).ok().contains("kernel"));
}

#[test]
fn node_is_named_as_in_other_commands_even_after_its_removal() {
    let nodes = start_cluster_on_fixed_ports(&["one", "two"]);
    let (manager, id) = (&nodes[0], nodes[1].id());
    history(manager, "history begins");
    nodes[1].ctl(&["endpoint", "add", "web", "--port", "80", "--wait"]).ok();
    for name in ["one", "two"] {
        assert_eq!(manager.ctl(&["node", "drain", name]).code, 0);
    }
    let assert_rows = |node: &str, rows: &[&str], other: &str| {
        let output = manager.ctl(&["history", "--node", node]);
        let told = squeezed(&output.stdout);
        assert!(
            rows.iter().all(|row| told.contains(row)) && !told.contains(other) && output.stderr.is_empty(),
            "{output:?}"
        );
    };
    history(manager, "node two drain");
    assert_rows("self", &["node one drain"], "node two");
    let assert_two = || {
        for node in ["two", &id, &id[..8]] {
            assert_rows(node, &["node two drain", "endpoint web, two"], "node one");
        }
    };
    assert_two();
    manager.ctl(&["node", "rm", "--force", "two"]).ok();
    history(manager, "node two gone");
    assert_two();
    assert_eq!(manager.ctl(&["history", "--node", "two", "--until", "2020-01-01"]).stderr, "");
    let unknown = manager.ctl(&["history", "--node", "t-wo"]);
    assert!(unknown.code == 0 && unknown.stderr.contains("no node in the history is \"t-wo\""), "{unknown:?}");
}

#[test]
fn announced_reboot_has_a_row_though_the_node_was_not_down() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b"]);
    let id = nodes[1].id();
    history(&nodes[0], "history begins");
    nodes[1].signal(Signal::SIGPWR);
    history(&nodes[0], "node b suspect still announced shutdown");
    nodes[1].terminate_and_restart();
    wait_for_status(&nodes[0], &id, Status::Ready);
    wait_for("the end of the row", || {
        let told = history(&nodes[0], "announced shutdown");
        if told.contains("suspect still") { Err(told) } else { Ok(()) }
    });
}
