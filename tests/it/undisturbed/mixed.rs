//! Clusters of released and present daemons: joins, specs, endpoints and a new CA in both directions, and an upgrade with the way
//! back, node by node, while all nodes are written to.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

use gossipd::api::{Endpoint, Endpoints, SpecEntry, Specs};
use gossipd::record::{Availability, Status};
use serde_json::json;

use crate::ca::{ca, wait_has_ca_key, wait_rotated};
use crate::harness::{
    Node, form_cluster, http, present_programs, wait_all_ready, wait_for, wait_for_status, wait_not_listed,
    with_fixed_port,
};
use crate::released_programs::released_programs;
use crate::watch::{Replica, Stream, values};

/// Pause between two writes to a node.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

fn specs(node: &Node) -> Vec<SpecEntry> {
    serde_json::from_str::<Specs>(&node.get("/v1/specs").body).unwrap().specs
}

/// Without notes and marks, which only the released version lists unasked.
fn endpoints(node: &Node) -> Vec<Endpoint> {
    let mut listed = serde_json::from_str::<Endpoints>(&node.get("/v1/endpoints").body).unwrap().endpoints;
    listed.retain(|endpoint| !endpoint.is_bookkeeping());
    listed
}

/// What nodes tell of each other, apart from what each of them measures.
fn described(node: &Node) -> Result<Vec<String>, String> {
    let describe = |member: gossipd::api::Member| {
        let own = (member.id, member.hostname, member.address, member.generation, member.version, member.platform);
        let set = (member.availability, member.role, member.labels, member.spec, member.leader_term);
        let told = (member.data_path_addr, member.joined_at, member.capacity, member.daemon_labels, member.metadata);
        format!("{own:?} {set:?} {told:?}")
    };
    Ok(node.members()?.into_iter().map(describe).collect())
}

/// Waits until all nodes have the same specs, endpoints and metadata.
#[track_caller]
fn wait_until_equal(nodes: &[&Node]) {
    wait_for("equal lists on all nodes", || {
        let all = |node| Ok::<_, String>((specs(node), endpoints(node), described(node)?));
        let first = all(nodes[0])?;
        for node in &nodes[1..] {
            let other = all(node)?;
            if other != first {
                return Err(format!("{}: {first:#?}\n{}: {other:#?}", nodes[0].name, node.name));
            }
        }
        Ok(())
    });
}

/// Changes the cluster through `manager`. Each change is on all nodes when its command returns.
#[track_caller]
fn change_from(manager: &Node, nodes: &[&Node], worker: &Node) {
    let (id, name) = (worker.id(), manager.name.as_str());
    let availability = |observer: &Node| observer.member(&id).unwrap().availability;
    manager.ctl(&["node", "drain", "--wait", "--reason", "kernel update", &worker.name]).ok();
    assert!(nodes.iter().all(|node| availability(node) == Some(Availability::Drain)), "drained by {name}");
    manager.ctl(&["node", "activate", "--wait", &worker.name]).ok();
    assert!(nodes.iter().all(|node| availability(node) == Some(Availability::Active)), "activated by {name}");

    let label = format!("by-{name}=yes");
    manager.ctl(&["node", "update", "--wait", "--label-add", &label, &worker.name]).ok();
    let path = format!("/v1/registers/{name}");
    let set = manager.put(&path, &json!({"value": "web=3", "wait": "30s"}).to_string());
    assert!(set.status == 200 && set.json()["unconfirmed"] == json!([]), "{set:?}");
    for node in nodes {
        assert!(node.member(&id).unwrap().labels.contains_key(&format!("by-{name}")), "{}", node.name);
        assert_eq!(node.get(&path).json()["value"], "web=3", "{}", node.name);
    }

    let before = ca(manager).digest;
    let rotated = manager.ctl(&["ca", "--rotate", "--wait", "60s"]);
    assert_eq!(rotated.code, 0, "{rotated:?}");
    wait_rotated(nodes, &before);
}

/// Both versions join through each other, and change the cluster in turn.
#[track_caller]
fn check_cluster(founders: &Path, others: &Path) {
    let new = |name: &str, programs: &Path| {
        let mut node = with_fixed_port(Node::new(name)).with_programs(programs);
        node.start();
        node
    };
    let (founder, second) = (new("founder", founders), new("second", others));
    let (third, mut fourth) = (new("third", founders), new("fourth", others));
    founder.init();
    second.join(&founder, "manager");
    wait_has_ca_key(&second);
    third.join(&second, "worker");
    fourth.join(&founder, "worker");
    let nodes = [&founder, &second, &third, &fourth];
    wait_all_ready(&nodes);

    for (n, node) in nodes.into_iter().enumerate() {
        node.ctl(&["metadata", &format!("rack={n}")]).ok();
        let labels = ["--label", "tier=front", "--publish", "8080:80"];
        node.ctl(&[&["endpoint", "add", "--wait", "web", "--task", &node.name], &labels[..]].concat()).ok();
        let disabled = node.post(&format!("/v1/endpoints/{}/disable?wait=30s", node.name), "{}");
        assert_eq!(disabled.json()["seen"]["unconfirmed"], serde_json::json!([]));
        assert!(nodes.iter().all(|observer| endpoints(observer).len() == n + 1), "added on {}", node.name);
    }
    change_from(&founder, &nodes, &fourth);
    change_from(&second, &nodes, &third);
    wait_until_equal(&nodes);

    let (id, rest) = (fourth.id(), [&founder, &second, &third]);
    fourth.kill();
    rest.iter().for_each(|node| drop(wait_for_status(node, &id, Status::Down)));
    fourth.start();
    wait_all_ready(&[&founder, &second, &third, &fourth]);
    fourth.ctl(&["leave"]).ok();
    rest.iter().for_each(|node| drop(wait_for_status(node, &id, Status::Left)));
    let id = third.id();
    third.ctl(&["leave"]).ok();
    [&founder, &second].iter().for_each(|node| drop(wait_for_status(node, &id, Status::Left)));
    founder.ctl(&["node", "rm", "third"]).ok();
    [&founder, &second].iter().for_each(|node| wait_not_listed(node, &id));
}

#[test]
#[ignore = "needs the released programs"]
fn present_nodes_join_a_released_cluster_and_all_agree() {
    let Some(released) = released_programs() else { return };
    check_cluster(&released, present_programs());
}

#[test]
#[ignore = "needs the released programs"]
fn released_nodes_join_a_present_cluster_and_all_agree() {
    let Some(released) = released_programs() else { return };
    check_cluster(present_programs(), &released);
}

/// A node that a thread writes to.
struct Target {
    name: String,
    socket: PathBuf,
    is_manager: bool,
    restarts: AtomicBool,
}

impl Target {
    /// Writes endpoints, and registers if it is a manager, until `is_over`. Returns the names that the node has acknowledged.
    /// No write may fail, except while the node restarts.
    fn write(&self, is_over: &Weak<()>) -> Vec<String> {
        let Self { name, socket, is_manager, restarts } = self;
        let mut written = Vec::new();
        for n in 0.. {
            if is_over.strong_count() == 0 {
                break;
            }
            thread::sleep(WRITE_INTERVAL);
            let task = format!("{name}.{n}");
            let restarted = restarts.load(Ordering::SeqCst);
            let response = if *is_manager && n % 2 == 0 {
                http(socket, "PUT", &format!("/v1/registers/{task}"), &json!({"value": task}).to_string())
            } else {
                let endpoint = json!({"task": task, "addresses": ["127.0.0.1/32"]});
                http(socket, "POST", "/v1/networks/host/endpoints", &json!({"set": [endpoint]}).to_string())
            };
            match response {
                Ok(response) if response.status == 200 => written.push(task),
                other => assert!(restarted || restarts.load(Ordering::SeqCst), "{name}: {other:?}"),
            }
        }
        written
    }
}

/// Restarts a node with other programs. The others do not list any node as down meanwhile.
#[track_caller]
fn restart_with(nodes: &mut [Node], n: usize, programs: &Path, step: usize) {
    let open = |node: &Node| {
        let mut stream = Stream::open(node, "topics=members");
        Replica::from_snapshot(&mut stream);
        stream
    };
    let mut streams: Vec<_> = nodes[..n].iter().chain(&nodes[n + 1..]).map(open).collect();
    assert_eq!(nodes[n].terminate(), 0);
    nodes[n].set_programs(programs);
    nodes[n].start();
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    // The last change that is read.
    let step = step.to_string();
    nodes[n].ctl(&["metadata", &format!("step={step}")]).ok();
    for stream in &mut streams {
        let changes =
            stream.until(|change| values(change).1.is_some_and(|member| member.metadata.get("step") == Some(&step)));
        let down = changes.iter().find(|change| values(change).1.is_some_and(|member| member.status == Status::Down));
        assert!(down.is_none(), "{down:?}");
    }
}

#[test]
#[ignore = "needs the released programs"]
fn upgrade_and_downgrade_node_by_node_lose_no_write_and_show_no_node_as_down() {
    let Some(released) = released_programs() else { return };
    // A busy machine may take long to start a process.
    let flags = ["--restart-grace", "60s"];
    let new = |name: &&str| with_fixed_port(Node::new(name)).with_programs(&released).with_flags(&flags);
    let mut nodes: Vec<_> = ["one", "two", "three"].iter().map(new).collect();
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    nodes[0].ctl(&["node", "promote", "--wait", "two"]).ok();
    wait_has_ca_key(&nodes[1]);

    let target = |(n, node): (usize, &Node)| {
        let (name, socket) = (node.name.clone(), node.socket());
        Target { name, socket, is_manager: n < 2, restarts: AtomicBool::new(false) }
    };
    let targets: Vec<_> = nodes.iter().enumerate().map(target).collect();
    let written = thread::scope(|scope| {
        // Dropped at the end, and by a panic.
        let running = Arc::new(());
        let start = |target| {
            let is_over = Arc::downgrade(&running);
            scope.spawn(move || Target::write(target, &is_over))
        };
        let writers: Vec<_> = targets.iter().map(start).collect();
        for (round, programs) in [present_programs(), &released].into_iter().enumerate() {
            for (n, target) in targets.iter().enumerate() {
                target.restarts.store(true, Ordering::SeqCst);
                restart_with(&mut nodes, n, programs, round * 10 + n);
                target.restarts.store(false, Ordering::SeqCst);
                if n == 0 {
                    // By a node of the one version, in a cluster that is mostly of the other.
                    let before = ca(&nodes[0]).digest;
                    assert_eq!(nodes[0].ctl(&["ca", "--rotate", "--wait", "60s"]).code, 0);
                    wait_rotated(&nodes.iter().collect::<Vec<_>>(), &before);
                }
            }
        }
        drop(running);
        writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect::<Vec<_>>()
    });

    assert!(written.len() > 100, "{}", written.len());
    let nodes: Vec<_> = nodes.iter().collect();
    wait_until_equal(&nodes);
    let (specs, endpoints) = (specs(nodes[0]), endpoints(nodes[0]));
    let registers = specs.iter().filter(|spec| spec.field == "register").filter_map(|spec| spec.value.clone());
    let found: std::collections::BTreeSet<_> =
        registers.chain(endpoints.into_iter().filter_map(|endpoint| endpoint.task)).collect();
    let lost: Vec<_> = written.iter().filter(|name| !found.contains(*name)).collect();
    assert!(lost.is_empty(), "{} of {} writes are lost: {lost:?}", lost.len(), written.len());
}

/// The network `host` has no claims, so the endpoints are in another network.
#[test]
#[ignore = "needs the released programs"]
fn endpoints_with_claims_survive_the_way_back_and_both_versions_name_the_same_owner() {
    let Some(released) = released_programs() else { return };
    let new = |name: &&str| with_fixed_port(Node::new(name)).with_flags(&["--restart-grace", "60s"]);
    let mut nodes: Vec<_> = ["one", "two"].iter().map(new).collect();
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);

    // The node with the higher id takes the address first, so only its claim makes it the owner.
    let mut ids: Vec<_> = nodes.iter().map(|node| (node.id(), node)).collect();
    ids.sort_by(|one, other| other.0.cmp(&one.0));
    let first = ids[0].1.name.clone();
    for (_, node) in ids {
        node.ctl(&["network", "attach", "--wait", "web"]).ok();
        node.ctl(&[
            "endpoint",
            "add",
            "--wait",
            "--network",
            "web",
            "db",
            "--task",
            &node.name,
            "--address",
            "10.0.9.5/24",
            "--port",
            "80",
        ])
        .ok();
    }
    let wait_for_owner = |nodes: &[Node], task: &str| {
        wait_for("both endpoints, and the same owner on all nodes", || {
            let owner = |node: &Node| {
                let (all, network) = (endpoints(node), node.get("/v1/networks/web").json());
                let id = &network["conflicts"][0]["endpoints"][0]["id"];
                let owner = all.iter().find(|endpoint| json!(endpoint.id) == *id).filter(|_| all.len() == 2);
                owner.and_then(|endpoint| endpoint.task.clone())
            };
            let owners: Vec<_> = nodes.iter().map(owner).collect();
            if owners.iter().all(|owner| owner.as_deref() == Some(task)) { Ok(()) } else { Err(format!("{owners:?}")) }
        });
    };
    wait_for_owner(&nodes, &first);

    for n in 0..nodes.len() {
        restart_with(&mut nodes, n, &released, n);
        wait_for_owner(&nodes, &first);
    }
}
