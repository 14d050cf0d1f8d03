//! What the turn of `endpoint disable` and `node drain` keeps, and how these commands wait. `driver::turn` has the table of the rule.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use gossipd::api::{MaintenanceAction, MaintenanceLine, MaintenanceRequest};
use gossipd::client::{Client, Update, WatchOptions};
use gossipd::record::Status;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use crate::consul::{serve, wait_for_instances};
use crate::deploys::{DISABLE, ENABLE, Waiting, fails, proxy, web_cluster, with};
use crate::harness::{
    Node, Running, form_cluster, free_port, present_programs, problem, start_cluster, start_cluster_on_fixed_ports,
    wait_for, wait_for_output, wait_for_status,
};
use crate::port_watch::{Server, state, wait_for_state};
use crate::released_programs::released_programs;

const SOON: [&str; 2] = ["--timeout", "1s"];

/// Reports the health of an endpoint, and waits until all nodes know it.
#[track_caller]
fn report(node: &Node, task: &str, result: &str) {
    assert_eq!(node.post(&format!("/v1/endpoints/{task}/{result}?wait=2m"), "").status, 200);
}

fn add(node: &Node, args: &[&str]) {
    node.ctl(&with(&["endpoint", "add", "--port", "80", "--check", "none", "--wait"], args)).ok();
}

fn bookkeeping(node: &Node) -> String {
    node.get("/v1/endpoints?bookkeeping=true").body
}

#[track_caller]
fn wait_for_record(node: &Node, text: &str) {
    wait_for(text, || Some(bookkeeping(node)).filter(|all| !all.contains(text)).map_or(Ok(()), Err));
}

#[test]
fn member_of_a_quorum_keeps_waiting_when_its_check_fails_and_min_usable_replaces_the_half() {
    let nodes = start_cluster(&["one", "two", "three"]);
    nodes.iter().for_each(|node| add(node, &["web"]));
    nodes[0].ctl(&DISABLE).ok();
    let what = "web has to stay on 2 of 3 nodes, and first needs a usable endpoint on one (disabled)";
    let mut waiting = Waiting::start(&nodes[1], &DISABLE, what);
    report(&nodes[1], "web", "fail");
    // This node was broken before its command.
    report(&nodes[2], "web", "fail");
    nodes[2].ctl(&DISABLE).ok();
    assert!(waiting.process.0.try_wait().unwrap().is_none());
    assert_eq!(state(&nodes[1], "web"), "unhealthy");
    nodes[0].ctl(&ENABLE).ok();
    nodes[2].ctl(&ENABLE).ok();
    waiting.succeeds();

    add(&nodes[0], &["web", "--min-usable", "1"]);
    nodes[2].ctl(&DISABLE).ok();
    add(&nodes[1], &["web", "--min-usable", "3"]);
    fails(&nodes[0], &DISABLE, &["nothing was changed: web has to stay on 3 nodes (--min-usable)"]);
}

#[test]
#[ignore = "slow"]
fn primary_waits_for_a_switchover_and_returns_as_a_replica() {
    let nodes = start_cluster(&["one", "two", "three"]);
    let switch = |node: &Node, from, to| {
        report(node, from, "fail");
        report(node, to, "pass");
    };
    for node in &nodes {
        for role in ["primary", "replica"] {
            add(node, &["pg", "--task", role, "--tag", role]);
        }
        switch(node, "primary", "replica");
    }
    switch(&nodes[1], "replica", "primary");
    fails(&nodes[0], &["node", "drain", "--timeout", "1s", "two"], &["primary.pg", "switch over to one"]);

    assert_eq!(nodes[0].ctl(&["node", "drain", "--force", "two"]).code, 0);
    wait_for_record(&nodes[0], "maintenance");
    switch(&nodes[1], "primary", "replica");
    switch(&nodes[2], "replica", "primary");
    nodes[0].ctl(&["node", "activate", "two"]).ok();

    let drain = Waiting::start(&nodes[2], &["endpoint", "disable", "--all"], "primary.pg first needs");
    switch(&nodes[0], "replica", "primary");
    drain.succeeds();
}

#[test]
fn enable_all_waits_for_the_ports_that_were_usable() {
    let node = start_cluster(&["one"]).remove(0);
    let [primary, replica] = [(); 2].map(|()| (node.ip, free_port(node.ip)).into());
    let listen = |address: std::net::SocketAddr| TcpListener::bind(address).unwrap();
    let server = listen(primary);
    for (task, address) in [("primary", primary), ("replica", replica)] {
        node.ctl(&["endpoint", "add", "pg", "--task", task, "--port", "80", "--check", &format!("tcp://{address}")])
            .ok();
    }
    wait_for_state(&node, "primary", "enabled");
    assert_eq!(node.ctl(&["endpoint", "disable", "--all"]).stdout, "primary\nreplica\n");

    drop(server);
    // The repeated deploy of a broken release fails again.
    fails(&node, &with(&["endpoint", "enable", "--all"], &SOON), &["primary is not usable"]);
    assert_eq!(node.ctl(&["endpoint", "disable", "--all"]).code, 0);
    let enable = Waiting::start(&node, &["endpoint", "enable", "--all"], "primary to become usable");
    let _server = listen(replica);
    enable.succeeds();
    wait_for("the end of the notes", || {
        Some(bookkeeping(&node)).filter(|all| all.contains("maintenance")).map_or(Ok(()), Err)
    });
}

#[test]
fn server_that_has_never_listened_is_no_substitute_and_lists_leave_that_record_out() {
    let nodes = start_cluster(&["one", "two"]);
    let _server = Server::registered(&nodes[0], "web");
    let address = (nodes[1].ip, free_port(nodes[1].ip));
    nodes[1].ctl(&["endpoint", "add", "web", "--port", &address.1.to_string(), "--wait"]).ok();
    wait_for_record(&nodes[0], "gossipd-turn.idle");
    assert_eq!(nodes[0].get("/v1/endpoints").json()["endpoints"].as_array().unwrap().len(), 2);
    assert_eq!(nodes[0].get("/v1/networks/host").json()["endpoints"], 2);
    assert_eq!(nodes[0].metric("gossipd_endpoints{state=\"disabled\"}"), Some(0.0));

    let waiting = Waiting::start(&nodes[0], &DISABLE, "two (never listened)");
    let _second = TcpListener::bind(address).unwrap();
    waiting.succeeds();
}

#[test]
#[ignore = "slow"]
fn machine_that_has_not_returned_stops_the_others_also_after_their_restart() {
    let mut nodes = start_cluster_on_fixed_ports(&["one", "two", "three"]);
    nodes.iter().for_each(|node| add(node, &["web"]));
    nodes[2].ctl(&["endpoint", "disable", "--all"]).ok();
    let id = nodes[2].id();
    nodes[2].kill();
    wait_for_status(&nodes[1], &id, Status::Down);
    let waiting = Waiting::start(&nodes[1], &DISABLE, "on three (down)");

    // No node has the tables of the third one any more.
    wait_for_status(&nodes[0], &id, Status::Down);
    nodes[0].terminate();
    nodes[1].terminate();
    nodes[0].start();
    nodes[1].start();
    wait_for_status(&nodes[1], &id, Status::Down);
    fails(&nodes[1], &with(&DISABLE, &["--timeout", "3s"]), &["three (down)"]);
    assert_eq!(state(&nodes[1], "web"), "enabled");

    nodes[0].ctl(&["node", "rm", "three"]).ok();
    waiting.succeeds();
}

#[test]
#[ignore = "slow"]
fn forced_disable_warns_of_a_stuck_proxy_and_a_suspended_command_blocks_no_other() {
    let (nodes, _servers) = web_cluster(&["one", "two"]);
    let _proxy = proxy(&nodes[0], &[]);
    let broken = nodes[0].dir().join("broken");
    fs::write(&broken, "").unwrap();
    let forced = nodes[1].ctl(&with(&DISABLE, &["--force"]));
    assert!(forced.code == 0 && forced.stderr.contains("Warning: the change is in force"), "{forced:?}");
    fs::remove_file(&broken).unwrap();
    nodes[1].ctl(&ENABLE).ok();

    fs::write(&broken, "").unwrap();
    let suspended = Waiting::start(&nodes[1], &DISABLE, "their proxies");
    kill(Pid::from_raw(suspended.process.0.id().cast_signed()), Signal::SIGSTOP).unwrap();
    fs::remove_file(&broken).unwrap();
    nodes[1].ctl(&ENABLE).ok();
    nodes[0].ctl(&DISABLE).ok();
}

#[tokio::test]
async fn route_says_what_it_waits_for_and_ends_with_its_connection() {
    let (nodes, _servers) = web_cluster(&["one", "two"]);
    let client = Client::connect(nodes[0].socket()).await.unwrap();
    let request = MaintenanceRequest { all: true, ..MaintenanceRequest::new(MaintenanceAction::Disable) };
    nodes[1].ctl(&["endpoint", "disable", "--all"]).ok();
    let Some(Ok(Update::Snapshot { endpoints, .. })) = client.watch(WatchOptions::default()).next().await else {
        panic!()
    };
    assert_eq!(endpoints.len(), 2, "the stream has no note");
    let what = "a turn: web first needs a usable endpoint on two (disabled)".to_owned();
    for dry_run in [true, false] {
        let mut lines = client.maintain(&MaintenanceRequest { dry_run, ..request.clone() }).await.unwrap();
        assert_eq!(lines.next().await.unwrap(), MaintenanceLine::Waiting { what: what.clone() });
    }
    // The runtime closes the connection.
    client.self_info().await.unwrap();
    nodes[1].ctl(&ENABLE).ok();
    nodes[1].ctl(&DISABLE).ok();
    assert_eq!(state(&nodes[0], "web"), "enabled");

    nodes[1].ctl(&ENABLE).ok();
    let mut lines = client.maintain(&request).await.unwrap();
    let mut told = Vec::new();
    while !matches!(told.last(), Some(MaintenanceLine::Done { .. })) {
        told.push(lines.next().await.unwrap());
        told.retain(|line| !matches!(line, MaintenanceLine::Waiting { .. } | MaintenanceLine::Heartbeat));
    }
    let changed = MaintenanceLine::Changed { names: vec!["web".to_owned()], warnings: Vec::new() };
    assert_eq!(told, [changed, MaintenanceLine::Done { warnings: Vec::new(), problems: Vec::new() }]);

    for body in [json!({"action": "drain"}), json!({"action": "disable", "all": true, "timeout": "25h"})] {
        problem(&nodes[0].post("/v1/maintenance", &body.to_string()), 400, "bad-request");
    }
}

#[test]
#[ignore = "slow"]
fn disable_waits_until_a_client_of_consuls_api_has_read_the_change_and_never_fails_for_it() {
    let (nodes, _servers) = web_cluster(&["one", "two"]);
    let (api, _server) = serve(&nodes[0]);
    let web = "health/service/web?passing";
    wait_for_instances(api, web, 2);
    let waiting = Waiting::start(&nodes[1], &DISABLE, "the clients of Consul's API");
    wait_for_instances(api, web, 1);
    waiting.succeeds();

    nodes[1].ctl(&ENABLE).ok();
    wait_for_instances(api, web, 2);
    let unread = nodes[1].ctl(&with(&DISABLE, &["--timeout", "5s"]));
    assert!(unread.code == 0 && unread.stderr.contains("may not have read the change"), "{unread:?}");
}

#[test]
#[ignore = "slow"]
fn drain_does_not_wait_for_another_replica_that_keeps_failing() {
    let nodes = start_cluster(&["one", "two"]);
    for (node, task, state) in [(&nodes[0], "shop.2.b", "unhealthy"), (&nodes[1], "shop.1.a", "enabled")] {
        let set =
            json!([{"service": {"name": "shop"}, "task": task, "state": state, "labels": {"gossipd.task": "{}"}}]);
        assert_eq!(
            node.post("/v1/networks/host/endpoints", &json!({"set": set, "wait": "30s"}).to_string()).status,
            200
        );
    }
    let drain = nodes[0].ctl(&["node", "drain", "--timeout", "2m", "two"]);
    assert!(drain.code == 0 && drain.stderr.contains("no other node has taken them: shop.1.a"), "{drain:?}");
}

#[test]
#[ignore = "needs the released programs"]
fn released_version_takes_turns_with_this_one() {
    let Some(released) = released_programs() else { return };
    let mut nodes = [Node::new("new"), Node::new("old").with_programs(&released)];
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    let _servers = nodes.each_ref().map(|node| Server::registered(node, "web"));
    for _ in 0..5 {
        let mut commands = nodes.each_ref().map(|node| Running::start(&mut node.ctl_command(&DISABLE)));
        let first = wait_for("the first turn", || {
            commands.iter_mut().position(|command| command.0.try_wait().unwrap().is_some()).ok_or_else(String::new)
        });
        fails(&nodes[1 - first], &with(&DISABLE, &SOON), &["nothing was changed"]);
        nodes[first].ctl(&ENABLE).ok();
        assert!(commands.iter_mut().all(|command| command.0.wait().unwrap().success()));
        nodes[1 - first].ctl(&ENABLE).ok();
    }
    wait_for_output(&nodes[1], &["status"], "Findings: none");

    // Neither gossipctl can take a turn through the other version's daemon.
    let mixed = [(&*released, "only the daemon writes marks"), (present_programs(), "older than this gossipctl")];
    for (node, (programs, text)) in nodes.iter().zip(mixed) {
        let output =
            Command::new(programs.join("gossipctl")).arg("--socket").arg(node.socket()).args(DISABLE).output().unwrap();
        assert!(
            output.status.code() == Some(1) && String::from_utf8_lossy(&output.stderr).contains(text),
            "{output:?}"
        );
        assert_eq!(state(node, "web"), "enabled");
    }
}

#[test]
#[ignore = "needs the released programs"]
fn server_that_starts_after_a_downgrade_is_a_substitute() {
    let Some(released) = released_programs() else { return };
    let mut nodes = start_cluster_on_fixed_ports(&["one", "two"]);
    let _server = Server::registered(&nodes[0], "web");
    let address = (nodes[1].ip, free_port(nodes[1].ip));
    nodes[1].ctl(&["endpoint", "add", "web", "--port", &address.1.to_string(), "--wait"]).ok();
    wait_for_record(&nodes[0], "gossipd-turn.idle");
    nodes[1].terminate();
    let _second = TcpListener::bind(address).unwrap();
    nodes[1].set_programs(&released);
    nodes[1].start();
    nodes[0].ctl(&with(&DISABLE, &["--timeout", "2m"])).ok();
}
