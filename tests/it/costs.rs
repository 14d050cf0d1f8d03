//! What changes cost real daemons, counted in connections and in writes to the disk.

use std::collections::BTreeSet;

use serde_json::json;

use crate::harness::{Node, wait_all_ready, wait_for};

/// On a busy machine, late answers start probes, which open connections of their own.
const SLOW_PROBES: &str =
    "[protocol]\nprobe_period_ms = 20000\nprobe_rtt_min_ms = 10000\nprobe_rtt_ms = 15000\nisolated_after_ms = 60000\n";

/// A manager, and a node of that role.
fn pair(role: &str) -> [Node; 2] {
    let mut nodes = ["a", "b"].map(|name| Node::new(name).with_config(SLOW_PROBES));
    nodes.iter_mut().for_each(Node::start);
    nodes[0].init();
    nodes[1].join(&nodes[0], role);
    wait_all_ready(&[&nodes[0], &nodes[1]]);
    nodes
}

/// The clients of the open connections to a node.
fn clients_of(node: &Node) -> BTreeSet<String> {
    let std::net::SocketAddr::V4(addr) = node.addr() else { panic!("no IPv4 address") };
    let local = format!("{:08X}:{:04X}", u32::from_ne_bytes(addr.ip().octets()), addr.port());
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| row[1] == local && row[3] == "01").map(|row| row[2].to_owned()).collect()
}

/// Writes an endpoint that does not fit into a datagram, and waits until the other node has fetched it.
fn write_large(node: &Node, n: u8) {
    let labels = json!({ "a": "x".repeat(700), "b": "x".repeat(700) });
    let set = json!([{ "task": format!("web.{n}"), "addresses": [format!("10.9.0.{n}/16")], "labels": labels }]);
    let answer = node.post("/v1/networks/host/endpoints", &json!({ "set": set, "wait": "30s" }).to_string());
    assert_eq!(answer.status, 200, "{}", answer.body);
}

#[test]
#[ignore = "slow"]
fn forty_large_writes_need_few_connections() {
    let [a, _b] = pair("worker");
    let served = || a.metric("gossipd_connections_total{result=\"served\"}").unwrap_or_default();
    let before = served();
    (1..=40).for_each(|n| write_large(&a, n));
    // A request beside a slow request opens its own connection.
    assert!(served() - before <= 10.0, "{} connections", served() - before);
}

#[test]
fn kept_connection_ends_with_a_demotion_or_a_removal() {
    for (role, change) in [("manager", &["node", "demote", "b"][..]), ("worker", &["node", "rm", "--force", "b"])] {
        let [a, b] = pair(role);
        // A connection that is still in its handshake is not kept, and belongs to no node yet.
        let mut writes = 1..;
        let kept = wait_for("a kept connection", || {
            let before = clients_of(&a);
            write_large(&a, writes.next().unwrap());
            Some(&before & &clients_of(&a)).filter(|open| !open.is_empty()).ok_or_else(String::new)
        });
        // A stopped client closes nothing itself. The connection would stay for a minute.
        b.signal(nix::sys::signal::Signal::SIGSTOP);
        assert_eq!(a.ctl(change).code, 0);
        // The daemon has one thread, so it has closed the connection before it answers a later request.
        a.self_info();
        assert!(clients_of(&a).is_disjoint(&kept), "{change:?}");
    }
}

#[test]
fn own_register_is_stored_with_one_sync() {
    let node = Node::started("a");
    node.init();
    let syncs = || node.metric("gossipd_disk_sync_seconds_count").unwrap();
    let before = syncs();
    for n in 0..40 {
        assert_eq!(node.put(&format!("/v1/registers/r{n}"), r#"{"value": "v"}"#).status, 200);
    }
    // The files of the state directory and the history count, too.
    assert!(syncs() - before < 60.0, "{} syncs", syncs() - before);
}
