//! Spec entries: availability, role, labels, removal and join tokens, who may set them, and how they reach all nodes.
//! Also node metadata and the leader status.

use gossipd::api::{ManagerStatus, Member, Specs};
use gossipd::record::{Availability, Role, Status};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::harness::{
    Node, start_cluster, start_cluster_on_fixed_ports, wait_all_ready, wait_for, wait_for_token, wait_not_listed,
};

/// The entry of `node` in the member list of `observer`.
fn listed(observer: &Node, node: &Node) -> Result<Member, String> {
    observer.member(&node.id())
}

/// Waits until each of `nodes` lists node `id` with the expected values.
#[track_caller]
fn wait_listed(nodes: &[&Node], id: &str, what: &str, is_expected: impl Fn(&Member) -> bool) {
    for node in nodes {
        wait_for(&format!("{} to list {id} as {what}", node.name), || {
            let member = node.member(id)?;
            if is_expected(&member) { Ok(()) } else { Err(format!("{member:?}")) }
        });
    }
}

/// Runs `gossipctl node update` on `node`.
fn update(node: &Node, arguments: &[&str]) -> String {
    node.ctl(&[&["node", "update"], arguments].concat()).ok()
}

/// The steps of the Docker Swarm tutorial (promote, drain, activate), with restarts in between.
#[test]
#[ignore = "slow"]
fn role_and_availability_survive_crashes_of_all_nodes() {
    // With fixed ports, because all of them are restarted.
    let mut nodes = start_cluster_on_fixed_ports(&["swarm1", "swarm2", "swarm3"]);
    assert_eq!(
        nodes[0].ctl(&["node", "promote", "swarm2", "swarm3"]).ok(),
        "Node swarm2 promoted to a manager in the cluster.\nNode swarm3 promoted to a manager in the cluster.\n"
    );
    let all: Vec<&Node> = nodes.iter().collect();
    for manager in &all {
        wait_listed(&all, &manager.id(), "reachable", |member| {
            member.manager_status == Some(ManagerStatus::Reachable) && member.role == Some(Role::Manager)
        });
    }
    // A promoted manager may change other nodes.
    let output = update(
        &nodes[2],
        &["--availability", "drain", "--reason", "kernel update", "--deadline", "10m", "--wait", "swarm2"],
    );
    assert_eq!(output, "swarm2\n");
    for node in &nodes {
        // All nodes have confirmed it, so the value is the new one at once.
        assert_eq!(listed(node, &nodes[1]).unwrap().availability, Some(Availability::Drain), "{}", node.name);
    }
    let pretty = nodes[0].ctl(&["node", "inspect", "--pretty", "swarm2"]).ok();
    assert!(pretty.contains(" Availability:          Drain\n"), "{pretty}");
    assert!(pretty.contains("reason: kernel update") && pretty.contains(&nodes[2].id()), "{pretty}");
    // Kill all nodes one after another: the drained one, the manager that drained it, and the third.
    for n in [1, 2, 0] {
        nodes[n].kill_and_restart();
    }
    let all: Vec<&Node> = nodes.iter().collect();
    wait_all_ready(&all);
    wait_listed(&all, &nodes[1].id(), "drained", |member| member.availability == Some(Availability::Drain));
    assert_eq!(nodes[0].ctl(&["node", "activate", "--wait", "swarm2"]).ok(), "swarm2\n");
    wait_listed(&all, &nodes[1].id(), "active", |member| member.availability == Some(Availability::Active));
}

#[test]
fn restarted_node_has_all_spec_entries_before_it_reports_joined() {
    let mut nodes = start_cluster(&["one", "two", "three"]);
    let id = nodes[2].id();
    nodes[2].kill();
    wait_listed(&[&nodes[0]], &id, "down", |member| member.status == Status::Down);
    update(&nodes[0], &["--availability", "drain", "--label-add", "zone=fra1", "three"]);
    nodes[2].start();
    wait_for("three to have joined", || {
        let cluster = nodes[2].self_info().cluster.ok_or("in no cluster")?;
        if cluster.joined { Ok(()) } else { Err("not joined yet".to_owned()) }
    });
    let own = listed(&nodes[2], &nodes[2]).unwrap();
    assert_eq!(own.availability, Some(Availability::Drain));
    assert_eq!(own.labels.get("zone").map(String::as_str), Some("fra1"));
}

#[test]
fn labels_are_added_removed_and_limited_to_64() {
    let nodes = start_cluster(&["one", "two"]);
    update(&nodes[0], &["--label-add", "zone=fra1", "--label-add", "com.example/rack=7", "--wait", "two"]);
    update(&nodes[0], &["--label-rm", "zone", "--label-add", "disk=ssd", "--wait", "two"]);
    let labels = listed(&nodes[1], &nodes[1]).unwrap().labels;
    let expected = [("com.example/rack", "7"), ("disk", "ssd")].map(|(key, value)| (key.to_owned(), value.to_owned()));
    assert_eq!(labels, expected.into());
    let filtered = |filters: &[&str]| nodes[0].ctl(&[&["members", "-q"], filters].concat()).ok();
    assert_eq!(
        filtered(&["--filter", "label=disk=ssd", "-f", "label=com.example/rack"]),
        format!("{}\n", nodes[1].id())
    );
    assert_eq!(filtered(&["--filter", "label=disk=hdd"]), "");
    nodes[0]
        .ctl(&["node", "update", "--label-add", "no spaces=x", "two"])
        .fails(2, &["label key \"no spaces\" is refused"]);
    let many: Vec<String> = (0..65).map(|n| format!("k{n}=v")).collect();
    let flags = many.iter().flat_map(|label| ["--label-add", label]);
    let line: Vec<&str> = ["node", "update"].into_iter().chain(flags).chain(["two"]).collect();
    nodes[0].ctl(&line).fails(1, &["would have more than 64 labels"]);
    assert_eq!(listed(&nodes[0], &nodes[1]).unwrap().labels.len(), 2, "the refused update changed labels");
}

#[test]
fn workers_may_only_pause_or_drain_themselves() {
    let nodes = start_cluster(&["one", "two", "three"]);
    for line in [
        &["node", "update", "--availability", "drain", "three"][..],
        &["node", "update", "--label-add", "a=b", "self"],
        &["node", "promote", "self"],
        &["node", "rm", "--force", "three"],
    ] {
        nodes[1].ctl(line).fails(1, &["this node is a worker: only managers decide about nodes"]);
    }
    update(&nodes[1], &["--availability", "pause", "self"]);
    let all: Vec<&Node> = nodes.iter().collect();
    wait_listed(&all, &nodes[1].id(), "paused", |member| member.availability == Some(Availability::Pause));
    let refused = nodes[1].ctl(&["node", "update", "--availability", "active", "self"]);
    refused.fails(1, &["only a manager makes it active again"]);
    update(&nodes[0], &["--availability", "active", "two"]);
    wait_listed(&all, &nodes[1].id(), "active", |member| member.availability == Some(Availability::Active));
}

#[test]
#[ignore = "slow"]
fn last_manager_cannot_be_demoted_and_a_demoted_one_deletes_the_ca_key() {
    let nodes = start_cluster(&["one", "two", "three"]);
    for line in [&["node", "demote", "one"][..], &["node", "update", "--role", "worker", "self"]] {
        nodes[0].ctl(line).fails(1, &["is the last manager", "promote another node first"]);
    }
    nodes[0].ctl(&["node", "promote", "two"]).ok();
    let stored = |node: &Node| std::fs::read_to_string(node.state_dir().join("cluster.json")).unwrap();
    let has_key = |node: &Node| stored(node).contains("\"cas\"");
    wait_for("two to have the key", || if has_key(&nodes[1]) { Ok(()) } else { Err(String::new()) });
    let demoted = nodes[1].ctl(&["node", "demote", "one"]);
    assert_eq!((demoted.code, demoted.stdout.as_str()), (0, "Manager one demoted in the cluster.\n"));
    assert!(demoted.stderr.contains("has held the key of the cluster's CA"), "{demoted:?}");
    wait_for("one to have deleted the key", || if has_key(&nodes[0]) { Err(String::new()) } else { Ok(()) });
    nodes[0].ctl(&["node", "update", "--availability", "drain", "three"]).fails(1, &["this node is a worker"]);
    // The new manager admits nodes with a token of the new CA.
    assert_eq!(nodes[1].ctl(&["ca", "--wait", "60s"]).code, 0);
    let newcomer = Node::started("four");
    newcomer.join(&nodes[1], "worker");
    wait_all_ready(&nodes.iter().chain([&newcomer]).collect::<Vec<_>>());
}

#[test]
fn removed_node_learns_it_and_can_only_join_with_a_new_id() {
    let mut nodes = start_cluster(&["one", "two", "three"]);
    let id = nodes[2].id();
    let output =
        nodes[0].ctl(&["node", "rm", "three"]).fails(1, &["is not down and cannot be removed", "expelled for ever"]);
    assert!(output.contains(&id), "{output}");
    nodes[0].ctl(&["node", "rm", "--force", "self"]).fails(1, &["is this node"]);
    nodes[0].ctl(&["node", "rm", "absent"]).fails(4, &["there is no node \"absent\""]);
    let output = nodes[0].ctl(&["node", "rm", "--force", "--reason", "bad disk", "three"]).ok();
    assert_eq!(output, format!("Node {id} (three) removed from the cluster.\n"));
    wait_for("three to report its removal", || {
        let output = nodes[2].ctl(&["members"]);
        if output.stderr.contains("was removed from its cluster by") && output.stderr.contains("bad disk") {
            Ok(())
        } else {
            Err(format!("{output:?}"))
        }
    });
    for node in &nodes[..2] {
        wait_not_listed(node, &id);
    }
    // The report does not wait for the disk, which may hang.
    wait_for("three to delete its membership", || {
        if nodes[2].is_member_on_disk() { Err("cluster.json is still there".to_owned()) } else { Ok(()) }
    });
    // It joins again with a new id.
    nodes[2].join(&nodes[0], "worker");
    assert_ne!(nodes[2].id(), id);
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    // It keeps the new id after a restart.
    let new_id = nodes[2].id();
    nodes[2].kill_and_restart();
    assert_eq!(nodes[2].id(), new_id);
}

/// After the restart, the node still has its old certificate.
#[test]
fn node_removed_while_down_learns_it_after_restart() {
    let mut nodes = start_cluster(&["one", "two", "three"]);
    let id = nodes[2].id();
    nodes[2].kill();
    wait_listed(&[&nodes[0]], &id, "down", |member| member.status == Status::Down);
    nodes[0].ctl(&["node", "rm", "--wait", "three"]).ok();
    nodes[2].start();
    wait_for("three to report its removal", || {
        let output = nodes[2].ctl(&["members"]);
        if output.stderr.contains("was removed from its cluster by") { Ok(()) } else { Err(format!("{output:?}")) }
    });
    assert!(nodes[0].member(&id).is_err());
}

#[test]
fn ambiguous_hostname_is_refused_with_the_matching_nodes() {
    let nodes = start_cluster(&["web", "web", "db"]);
    let err = nodes[0].ctl(&["node", "update", "--availability", "drain", "web"]).fails(4, &["fits 2 nodes"]);
    assert!(err.contains(&nodes[0].id()) && err.contains(&nodes[1].id()), "{err}");
    let id = nodes[1].id();
    update(&nodes[0], &["--availability", "drain", &id[..12]]);
    assert_eq!(listed(&nodes[0], &nodes[1]).unwrap().availability, Some(Availability::Drain));
}

/// If a host has left and joined again, two nodes have its host name until the old one is removed.
#[test]
fn node_rm_by_hostname_removes_the_left_node_and_keeps_the_live_one() {
    let nodes = start_cluster(&["one", "two"]);
    let old = nodes[1].id();
    nodes[1].ctl(&["leave"]).ok();
    wait_listed(&[&nodes[0]], &old, "left", |member| member.status == Status::Left);
    nodes[1].join(&nodes[0], "worker");
    let new = nodes[1].id();
    wait_listed(&[&nodes[0]], &new, "ready", |member| member.hostname.as_deref() == Some("two"));
    // Even with --force, the live node is not removed.
    let output = nodes[0].ctl(&["node", "rm", "--force", "two"]);
    assert_eq!((output.code, output.stdout), (0, format!("Node {old} (two) removed from the cluster.\n")));
    assert_eq!(
        output.stderr,
        format!("Warning: other nodes with this host name are still listed: two ({new}, ready)\n")
    );
    nodes[0].ctl(&["node", "rm", "two"]).fails(1, &["is not down and cannot be removed", &new]);
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
}

#[test]
fn promoted_node_is_a_manager_when_the_command_returns() {
    let nodes = start_cluster(&["one", "two", "three"]);
    nodes[0].ctl(&["node", "promote", "two"]).ok();
    nodes[1].ctl(&["join-token", "-q", "worker"]).ok();
    nodes[1].ctl(&["node", "update", "--role", "manager", "three"]).ok();
    nodes[2].ctl(&["node", "update", "--label-add", "a=b", "one"]).ok();
}

#[test]
fn node_promoted_while_down_becomes_a_manager_after_restart() {
    let mut nodes = start_cluster(&["one", "two", "three"]);
    nodes[2].kill();
    let id =
        nodes[0].members().unwrap().into_iter().find(|member| member.hostname.as_deref() == Some("three")).unwrap().id;
    wait_listed(&[&nodes[0]], &id.to_string(), "down", |member| member.status == Status::Down);
    let output = nodes[0].ctl(&["node", "promote", "three"]);
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(output.stderr, "Warning: node three is down: it becomes a manager when it returns\n");
    nodes[2].start();
    wait_for_token(&nodes[2]);
}

/// The usual steps to reinstall a host: `leave` on the host, `node rm` on a manager, `join` on the host.
#[test]
fn node_that_left_and_was_removed_can_join_again() {
    let nodes = start_cluster(&["one", "two"]);
    let id = nodes[1].id();
    nodes[1].ctl(&["leave"]).ok();
    wait_listed(&[&nodes[0]], &id, "left", |member| member.status == Status::Left);
    nodes[0].ctl(&["node", "rm", &id]).ok();
    nodes[1].join(&nodes[0], "worker");
    assert_ne!(nodes[1].id(), id);
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
}

#[test]
fn promoted_node_that_left_rejoins_with_the_role_of_the_token() {
    let nodes = start_cluster(&["one", "two"]);
    nodes[0].ctl(&["node", "update", "--role", "manager", "--availability", "drain", "two"]).ok();
    let is_manager = |member: &Member| member.role == Some(Role::Manager);
    wait_listed(&[&nodes[1]], &nodes[1].id(), "a manager", is_manager);
    wait_for_token(&nodes[1]);
    assert_eq!(nodes[1].ctl(&["leave"]).code, 0);
    nodes[1].join(&nodes[0], "worker");
    let both: Vec<&Node> = nodes.iter().collect();
    wait_all_ready(&both);
    wait_listed(&both, &nodes[1].id(), "a worker as the token says, and active", |member| {
        member.role == Some(Role::Worker) && member.availability == Some(Availability::Active)
    });
    nodes[1].ctl(&["join-token", "worker"]).fails(1, &["this node is a worker"]);
}

/// The promotion comes before the node has the certificate of a worker.
#[test]
fn node_demoted_and_promoted_at_once_is_a_manager() {
    let nodes = start_cluster(&["one", "two"]);
    nodes[0].ctl(&["node", "promote", "two"]).ok();
    wait_for("two to be a manager", || {
        let output = nodes[1].ctl(&["node", "update", "--label-add", "a=1", "one"]);
        if output.code == 0 { Ok(()) } else { Err(output.stderr) }
    });
    for change in ["demote", "promote"] {
        assert_eq!(nodes[0].ctl(&["node", change, "two"]).code, 0);
    }
    wait_for("two to be a manager again", || {
        let output = nodes[1].ctl(&["node", "update", "--label-add", "a=2", "one"]);
        if output.code == 0 { Ok(()) } else { Err(output.stderr) }
    });
}

/// If two rotations conflict, the later one wins on all managers.
#[test]
#[ignore = "slow"]
fn concurrent_token_rotations_converge_to_one_valid_token() {
    let nodes = start_cluster(&["one", "two"]);
    nodes[0].ctl(&["node", "promote", "two"]).ok();
    wait_for_token(&nodes[1]);
    for _ in 0..4 {
        std::thread::scope(|scope| {
            for node in &nodes {
                scope.spawn(|| node.post("/v1/join-tokens/worker/rotate", "{}"));
            }
        });
        let token = wait_for("the same token on both managers", || {
            let tokens: Vec<_> = nodes.iter().map(|node| node.ctl(&["join-token", "-q", "worker"])).collect();
            let is_same = tokens.iter().all(|token| token.code == 0 && token.stdout == tokens[0].stdout);
            if is_same { Ok(tokens[0].stdout.trim_end().to_owned()) } else { Err(format!("{tokens:?}")) }
        });
        let newcomer = Node::started("newcomer");
        newcomer.try_join(&token, &[&nodes[0].addr().to_string()]).ok();
    }
}

/// The other manager learns the rotation by gossip and refuses the old token.
#[test]
fn token_rotation_reaches_all_managers_as_a_spec_entry() {
    let nodes = start_cluster(&["one", "two", "three"]);
    nodes[0].ctl(&["node", "promote", "two"]).ok();
    let old = wait_for_token(&nodes[1]);
    nodes[0].ctl(&["join-token", "--rotate", "worker"]).ok();
    // Workers have the spec entry too, without the secret.
    wait_for("three to list the join-token entry", || {
        let listed: Specs = serde_json::from_str(&nodes[2].get("/v1/specs").body).unwrap();
        let token = listed.specs.into_iter().find(|spec| spec.field == "join-token");
        token
            .map(|token| assert_eq!((token.node, token.key.as_deref()), (None, Some("worker"))))
            .ok_or_else(String::new)
    });
    let newcomer = Node::started("four");
    let refused = newcomer.try_join(&old, &[&nodes[1].addr().to_string()]);
    refused.fails(1, &["join token is not valid"]);
    newcomer.join(&nodes[1], "worker");
}

#[test]
fn wait_timeout_names_the_unconfirmed_nodes() {
    let nodes = start_cluster(&["one", "two", "three"]);
    nodes[2].signal(Signal::SIGSTOP);
    let output = nodes[0].ctl(&["node", "update", "--availability", "drain", "--wait=300ms", "two"]);
    nodes[2].signal(Signal::SIGCONT);
    assert_eq!((output.code, output.stdout.as_str()), (1, "two\n"), "{output:?}");
    assert!(
        output.stderr.contains("have not confirmed it yet") && output.stderr.contains(&nodes[2].id()),
        "{output:?}"
    );
    update(&nodes[0], &["--availability", "active", "--wait", "two"]);
}

/// 4 KB of metadata do not fit into one datagram.
#[test]
fn four_kilobytes_of_metadata_reach_every_node() {
    let mut nodes = start_cluster(&["one", "two", "three"]);
    let large = "x".repeat(3_900);
    assert_eq!(nodes[1].ctl(&["metadata", "slots=7", &format!("large={large}")]).ok().lines().count(), 2);
    let id = nodes[1].id();
    let all: Vec<&Node> = nodes.iter().collect();
    wait_listed(&all, &id, "with metadata", |member| {
        member.metadata.get("large") == Some(&large) && member.metadata.get("slots").is_some_and(|slots| slots == "7")
    });
    let too_much = format!("more={}", "y".repeat(400));
    nodes[1].ctl(&["metadata", &too_much]).fails(1, &["are refused: up to 4096 bytes are allowed"]);
    assert_eq!(nodes[1].ctl(&["metadata", "--rm", "large"]).ok(), "slots=7\n");
    wait_listed(&all, &id, "without", |member| !member.metadata.contains_key("large"));
    nodes[1].kill_and_restart();
    assert_eq!(nodes[1].ctl(&["metadata"]).ok(), "slots=7\n");
}

/// A scheduler is the leader only while its connection is open.
#[test]
fn connected_scheduler_with_the_latest_term_is_listed_as_leader() {
    use gossipd::client::{Client, ClientError};
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut nodes = start_cluster(&["one", "two", "three"]);
    nodes[0].ctl(&["node", "promote", "two"]).ok();
    let (first, second) = (nodes[0].id(), nodes[1].id());
    let is = |status| move |member: &Member| member.manager_status == Some(status);
    let all: Vec<&Node> = nodes.iter().collect();
    wait_listed(&all, &second, "reachable", is(ManagerStatus::Reachable));
    let client = |node: &Node| runtime.block_on(Client::connect(node.socket())).unwrap();
    let refused = |outcome: Result<gossipd::client::Leadership, ClientError>| outcome.err().unwrap().to_string();
    assert!(refused(runtime.block_on(client(&nodes[2]).lead(1))).contains("only a manager's scheduler leads"));

    let leads = runtime.block_on(client(&nodes[0]).lead(4)).unwrap();
    wait_listed(&all, &first, "leader", is(ManagerStatus::Leader));
    assert!(nodes[2].ctl(&["members"]).ok().contains(" Leader "));
    assert!(refused(runtime.block_on(client(&nodes[0]).lead(4))).contains("is published from this node already"));
    assert!(refused(runtime.block_on(client(&nodes[1]).lead(3))).contains("is not later than term 4"));
    // A later term wins, though the first scheduler is still connected.
    let takes_over = runtime.block_on(client(&nodes[1]).lead(5)).unwrap();
    wait_listed(&all, &second, "leader", is(ManagerStatus::Leader));
    wait_listed(&all, &first, "reachable", is(ManagerStatus::Reachable));
    // When its connection closes, the first scheduler is the leader again.
    drop(takes_over);
    wait_listed(&all, &second, "reachable", is(ManagerStatus::Reachable));
    wait_listed(&all, &first, "leader", is(ManagerStatus::Leader));
    // Its node is killed.
    nodes[0].kill();
    let rest: Vec<&Node> = nodes[1..].iter().collect();
    wait_listed(&rest, &first, "unreachable", is(ManagerStatus::Unreachable));
    drop(leads);
    // A later term from the same node ends the earlier one.
    let mut third = runtime.block_on(client(&nodes[1]).lead(6)).unwrap();
    let fourth = runtime.block_on(client(&nodes[1]).lead(7)).unwrap();
    runtime.block_on(third.lost()).unwrap();
    assert_eq!(fourth.term(), 7);
    wait_listed(&rest, &second, "leader", is(ManagerStatus::Leader));
}

#[test]
fn spec_entries_are_set_and_listed_over_the_api() {
    let nodes = start_cluster(&["one", "two"]);
    for (body, detail) in [
        ("{}", "nothing to change"),
        (r#"{"availability":"sleep"}"#, "unknown variant `sleep`"),
        (r#"{"labels_add":{"a":"b"},"labels_rm":["a"]}"#, "both set and removed"),
        (r#"{"availability":"drain","deadline":"soon"}"#, "deadline \"soon\""),
        (r#"{"availability":"drain","wait":"1h"}"#, "wait \"1h\""),
        (r#"{"availability":"drain","force":true}"#, "unknown field `force`"),
    ] {
        let response = nodes[0].post("/v1/members/two/update", body);
        assert_eq!(response.status, 400, "{body}: {response:?}");
        assert!(response.json()["detail"].as_str().unwrap().contains(detail), "{body}: {response:?}");
    }
    let response = nodes[0].post("/v1/members/two/update", r#"{"availability":"pause","reason":"r","wait":"10s"}"#);
    assert_eq!((response.status, &response.json()["unconfirmed"]), (200, &serde_json::json!([])), "{response:?}");
    let listed: Specs = serde_json::from_str(&nodes[1].get("/v1/specs").body).unwrap();
    let only = &listed.specs[..];
    assert_eq!(only.len(), 1, "{only:?}");
    assert_eq!((only[0].field.as_str(), only[0].value.as_deref()), ("availability", Some("pause")));
    assert_eq!((only[0].by.to_string(), only[0].reason.as_deref()), (nodes[0].id(), Some("r")));
}

#[test]
fn register_is_set_by_managers_only_and_survives_restarts() {
    let mut nodes = start_cluster_on_fixed_ports(&["manager", "worker"]);
    let put = |node: &Node, body: &str| node.put("/v1/registers/scheduler", body);
    let first = put(&nodes[0], r#"{"value":"web=3","if_version":0,"wait":"10s"}"#);
    assert_eq!(first.status, 200, "{first:?}");
    let version = first.json()["register"]["version"].as_u64().unwrap();
    let value = |node: &Node| node.get("/v1/registers/scheduler").json()["value"].clone();
    assert_eq!(value(&nodes[1]), "web=3", "it has confirmed the change");

    let refused = put(&nodes[1], r#"{"value":"web=0"}"#);
    assert!(refused.status == 409 && refused.body.contains("not-manager"), "{refused:?}");
    let late = put(&nodes[0], r#"{"value":"web=4","if_version":0}"#);
    assert!(late.status == 409 && late.body.contains(&format!("version {version}")), "{late:?}");
    let long = format!(r#"{{"value":"{}"}}"#, "x".repeat(513));
    assert!(put(&nodes[0], &long).body.contains("up to 512 bytes"));

    for node in &mut nodes {
        node.kill_and_restart();
    }
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    assert_eq!(value(&nodes[1]), "web=3");
    let deleted = put(&nodes[0], &format!(r#"{{"value":null,"if_version":{version},"wait":"10s"}}"#));
    assert_eq!((deleted.status, nodes[1].get("/v1/registers/scheduler").status), (200, 404), "{deleted:?}");
}

#[test]
#[ignore = "slow"]
fn several_registers_are_set_together_or_not_at_all() {
    let nodes = start_cluster(&["manager", "worker"]);
    let post = |node: &Node, registers: Value| {
        node.post("/v1/registers", &json!({ "registers": registers, "wait": "10s" }).to_string())
    };
    let value = |node: &Node, name: &str| node.get(&format!("/v1/registers/{name}")).json()["value"].clone();
    let first =
        post(&nodes[0], json!([{ "name": "b", "value": "1", "if_version": 0 }, { "name": "a", "value": "1" }])).json();
    let [b, a] = [0, 1].map(|n| &first["registers"][n]);
    assert!(b["key"] == "b" && a["version"] == b["version"] && first["unconfirmed"] == json!([]), "{first}");
    assert_eq!([value(&nodes[1], "a"), value(&nodes[1], "b")], ["1", "1"]);

    let full =
        |count| Value::from_iter((0..count).map(|n| json!({ "name": format!("r{n}"), "value": "\"".repeat(512) })));
    let beside_a = |other: Value| json!([{ "name": "a", "value": "2" }, other]);
    for (node, registers, status, text) in [
        (0, beside_a(json!({ "name": "b", "value": "2", "if_version": 0 })), 409, "register b does not have version 0"),
        (0, beside_a(json!({ "name": "b", "value": "x".repeat(513) })), 400, "up to 512 bytes"),
        (0, beside_a(json!({ "name": "a", "value": "3" })), 400, "twice"),
        (0, beside_a(json!({ "name": "b", "if_version": b["version_string"] })), 400, "has if_version but no value"),
        (0, beside_a(json!({ "name": "b", "vaule": "2" })), 400, "unknown field `vaule`"),
        (0, json!([]), 400, "expected 1 to 128"),
        (0, full(129), 400, "expected 1 to 128"),
        (1, beside_a(json!({ "name": "b", "value": "2" })), 409, "not-manager"),
    ] {
        let refused = post(&nodes[node], registers);
        assert!(refused.status == status && refused.body.contains(text), "{refused:?}");
        assert_eq!([value(&nodes[node], "a"), value(&nodes[node], "b")], ["1", "1"]);
    }

    // A guard.
    let guarded =
        post(&nodes[0], beside_a(json!({ "name": "b", "value": "1", "if_version": b["version_string"] }))).json();
    let b = &guarded["registers"][1];
    assert_eq!([value(&nodes[1], "a"), value(&nodes[1], "b")], ["2", "1"]);

    let changed = post(&nodes[0], beside_a(json!({ "name": "b", "value": null, "if_version": b["version_string"] })));
    assert_eq!(changed.status, 200, "{changed:?}");
    assert_eq!([value(&nodes[1], "a"), value(&nodes[1], "b")], [json!("2"), Value::Null]);
    let largest = post(&nodes[0], full(128));
    assert!(largest.status == 200 && largest.json()["unconfirmed"] == json!([]), "{}", largest.status);
    assert!((0..128).all(|n| value(&nodes[1], &format!("r{n}")).is_string()));
}

#[test]
fn one_of_several_writes_with_the_same_conditions_in_any_order_succeeds() {
    let node = Node::started("a");
    node.init();
    let post = |first: usize| {
        let change =
            |n| json!({ "name": format!("r{}", (first + n) % 8), "value": first.to_string(), "if_version": 0 });
        node.post("/v1/registers", &json!({ "registers": Value::from_iter((0..8).map(change)) }).to_string()).status
    };
    let mut statuses = std::thread::scope(|scope| {
        [0, 1, 2, 3, 4, 5, 6, 7].map(|first| scope.spawn(move || post(first))).map(|thread| thread.join().unwrap())
    });
    statuses.sort_unstable();
    assert_eq!(statuses, [200, 409, 409, 409, 409, 409, 409, 409]);
}
