//! The life cycle of a cluster: `init`, `join`, member lists, failed nodes, `leave`.

use std::fs;
use std::process::Stdio;

use gossipd::record::{Availability, Role, Status};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::harness::{
    Node, format_members, is_closed, start_cluster, wait_all_ready, wait_contacts_stored, wait_for_probes,
    wait_for_status,
};
use crate::skip::skip;

/// The rows of a table without its header.
fn rows(table: &str) -> Vec<&str> {
    table.lines().skip(1).collect()
}

// ---- forming --------------------------------------------------------------------------------------------------------

#[test]
fn three_nodes_form_a_cluster_with_the_command_printed_by_init() {
    let nodes: Vec<Node> = ["one", "two", "three"].map(Node::started).into();
    let output = nodes[0].ctl(&["init"]).ok();
    assert!(output.contains(&format!("current node ({}) is now a manager.", nodes[0].id())), "{output}");
    let printed = output.lines().find_map(|line| line.trim().strip_prefix("gossipctl ")).expect("a command to run");
    let command: Vec<&str> = printed.split(' ').collect();
    for node in &nodes[1..] {
        assert_eq!(node.ctl(&command).ok(), "This node joined a cluster as a worker.\n");
    }
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    for node in &nodes {
        let table = node.ctl(&["members"]).ok();
        let title: Vec<_> = table.lines().next().unwrap().split_whitespace().collect();
        assert_eq!(title, ["ID", "HOSTNAME", "ADDRESS", "STATUS", "AVAILABILITY", "MANAGER", "STATUS", "VERSION"]);
        assert_eq!(rows(&table).len(), 3, "{table}");
        for (row, (name, manager)) in rows(&table).iter().zip([("one", "Reachable"), ("three", ""), ("two", "")]) {
            let other = nodes.iter().find(|node| node.name == name).unwrap();
            let mut expected = vec![other.id()];
            expected.extend((other.name == node.name).then(|| "*".to_owned()));
            expected.extend([name, &other.addr().to_string(), "Ready", "Active", manager].map(str::to_owned));
            expected.retain(|cell| !cell.is_empty());
            expected.push(env!("CARGO_PKG_VERSION").to_owned());
            assert_eq!(row.split_whitespace().collect::<Vec<_>>(), expected, "{table}");
        }
    }
    // Only the daemon's user may read the state directory.
    for entry in fs::read_dir(nodes[0].state_dir()).unwrap() {
        use std::os::unix::fs::PermissionsExt as _;
        let entry = entry.unwrap();
        let mode = if entry.path().is_dir() { 0o700 } else { 0o600 };
        assert_eq!(entry.metadata().unwrap().permissions().mode() & 0o777, mode, "{:?}", entry.path());
    }
}

#[test]
fn five_nodes_each_list_five_ready_members() {
    let nodes = start_cluster(&["n1", "n2", "n3", "n4", "n5"]);
    for node in &nodes {
        let ready = node.ctl(&["members", "--filter", "status=ready", "-q"]).ok();
        assert_eq!(ready.lines().count(), 5, "{ready}");
    }
}

#[test]
fn cluster_forms_over_ipv6_loopback() {
    // There is one IPv6 loopback address. The nodes use different ports.
    let nodes: Vec<Node> = ["six1", "six2"].map(Node::started).into();
    nodes[0].ctl(&["init", "--listen-addr", "::1"]).ok();
    let manager = nodes[0].addr();
    assert!(manager.is_ipv6());
    let token = nodes[0].token("worker");
    nodes[1].ctl(&["join", "--token", &token, "--listen-addr", "[::1]:0", &manager.to_string()]).ok();
    wait_all_ready(&[&nodes[0], &nodes[1]]);
}

#[test]
fn init_accepts_interface_names_for_addresses() {
    let node = Node::started("named");
    let output =
        node.ctl(&["init", "--advertise-addr", "lo", "--listen-addr", "lo:0", "--data-path-addr", "127.0.0.2"]);
    if output.stderr.contains("has several addresses") {
        return skip("needs one address on lo");
    }
    output.ok();
    let cluster = node.self_info().cluster.unwrap();
    assert!(cluster.listen_addr.ip().is_loopback() && cluster.listen_addr == cluster.advertise_addr, "{cluster:?}");
    assert_eq!(cluster.data_path_addr.to_string(), "127.0.0.2");
}

#[test]
fn availability_set_at_join_is_listed_by_all_members_and_survives_a_restart() {
    let manager = Node::started("manager");
    manager.ctl(&["init", "--availability", "pause"]).ok();
    let mut worker = Node::started("worker");
    let (token, remote) = (manager.token("worker"), manager.addr().to_string());
    worker.ctl(&["join", "--availability", "drain", "--token", &token, &remote]).ok();
    wait_all_ready(&[&manager, &worker]);
    let as_decided = |worker: &Node| {
        for observer in [&manager, worker] {
            let of = |node: &Node| wait_for_status(observer, &node.id(), Status::Ready).availability;
            assert_eq!((of(&manager), of(worker)), (Some(Availability::Pause), Some(Availability::Drain)));
        }
    };
    as_decided(&worker);
    wait_contacts_stored(&worker, &[&manager]);
    worker.kill_and_restart();
    wait_all_ready(&[&manager, &worker]);
    as_decided(&worker);
}

// ---- listing --------------------------------------------------------------------------------------------------------

#[test]
fn member_list_supports_all_formats_and_filters() {
    let nodes = start_cluster(&["alpha", "twin", "twin"]);
    let [alpha, _, killed] = nodes.as_slice() else { panic!("three nodes") };
    let ids: Vec<String> = nodes.iter().map(Node::id).collect();

    assert_eq!(alpha.ctl(&["members"]).ok(), alpha.ctl(&["node", "ls"]).ok());
    let quiet = alpha.ctl(&["members", "-q"]).ok();
    let mut expected = ids.clone();
    // Sorted by host name, then by id.
    expected[1..].sort();
    assert_eq!(quiet.lines().collect::<Vec<_>>(), expected);

    let json: Value = serde_json::from_str(&alpha.ctl(&["members", "--format", "json"]).ok()).unwrap();
    let lines = alpha.ctl(&["members", "--format", "ndjson"]).ok();
    let lines: Vec<Value> = lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let listed = |members: &[Value]| members.iter().map(|member| member["id"].clone()).collect::<Vec<_>>();
    assert_eq!(listed(json.as_array().unwrap()), listed(&lines));
    assert_eq!(listed(&lines), expected);
    assert_eq!(lines.iter().filter(|member| member["self"] == true).count(), 1);
    let own = lines.iter().find(|member| member["self"] == true).unwrap();
    assert_eq!((&own["hostname"], &own["status"], &own["role"]), (&"alpha".into(), &"ready".into(), &"manager".into()));

    let filtered = |filters: &[&str]| {
        let flags = filters.iter().flat_map(|filter| ["--filter", filter]);
        let args: Vec<&str> = ["members", "-q"].into_iter().chain(flags).collect();
        alpha.ctl(&args).ok().lines().count()
    };
    let rows: [(&[&str], usize); 12] = [
        (&["status=ready"], 3),
        (&["status=down"], 0),
        (&["status=ready", "status=down"], 3),
        (&["status=ready,left"], 3),
        (&["role=manager"], 1),
        (&["role=worker"], 2),
        (&["name=twin"], 2),
        (&["name=tw"], 2),
        (&["name=alpha", "role=worker"], 0),
        (&["availability=active"], 3),
        (&["label=zone"], 0),
        (&[&format!("id={}", ids[1])], 1),
    ];
    for (filters, count) in rows {
        assert_eq!(filtered(filters), count, "{filters:?}");
    }
    let unknown = alpha.ctl(&["members", "--filter", "zone=web"]);
    unknown.fails(2, &["unknown key \"zone\"", "expected one of status, role, availability, name, id, label"]);
    let unknown = alpha.ctl(&["members", "--filter", "status=dead"]);
    unknown.fails(2, &["\"dead\" is not a status", "ready, suspect, down, left"]);

    // The same filters find a node that is down.
    let id = killed.id();
    killed.signal(Signal::SIGKILL);
    wait_for_status(alpha, &id, Status::Down);
    assert_eq!(alpha.ctl(&["members", "-q", "--filter", "status=down"]).ok(), format!("{id}\n"));
}

#[test]
fn node_inspect_accepts_id_prefix_hostname_and_self() {
    let nodes = start_cluster(&["alpha", "twin", "twin"]);
    let ids: Vec<String> = nodes.iter().map(Node::id).collect();
    let inspect = |reference: &str| {
        let found: Value = serde_json::from_str(&nodes[0].ctl(&["node", "inspect", reference]).ok()).unwrap();
        let found = found.as_array().unwrap().clone();
        assert_eq!(found.len(), 1);
        found[0]["id"].as_str().unwrap().to_owned()
    };
    let unique = (1..=25)
        .map(|length| &ids[1][..length])
        .find(|beginning| ids.iter().filter(|id| id.starts_with(beginning)).count() == 1)
        .unwrap();
    for (reference, id) in [(ids[2].as_str(), &ids[2]), (unique, &ids[1]), ("alpha", &ids[0]), ("self", &ids[0])] {
        assert_eq!(inspect(reference), *id, "{reference}");
    }
    let pretty = nodes[0].ctl(&["node", "inspect", "--pretty", "self"]).ok();
    for line in
        ["ID:", "Hostname:               alpha", " State:                 Ready", "Role:                   Manager"]
    {
        assert!(pretty.contains(line), "{line:?} in {pretty}");
    }
    nodes[0].ctl(&["node", "inspect", "absent"]).fails(4, &["there is no node \"absent\"", "gossipctl members"]);
    let candidates = [format!("{} twin ready", ids[1]), format!("{} twin ready", ids[2])];
    nodes[0]
        .ctl(&["node", "inspect", "twin"])
        .fails(4, &["\"twin\" fits 2 nodes; use an id", &candidates[0], &candidates[1]]);
    // If one of two references is unknown, the other node is still printed.
    let some = nodes[0].ctl(&["node", "inspect", "alpha", "absent"]);
    assert_eq!(some.code, 4);
    assert!(some.stdout.contains(&ids[0]) && some.stderr.contains("\"absent\""), "{some:#?}");
}

#[test]
fn commands_without_cluster_or_daemon_fail_with_a_hint() {
    let mut node = Node::started("gone");
    node.ctl(&["members"]).fails(1, &["this node is in no cluster", "gossipctl init", "gossipctl join"]);
    node.ctl(&["leave"]).fails(1, &["this node is in no cluster"]);
    node.ctl(&["join-token", "worker"]).fails(1, &["this node is in no cluster"]);
    let version = node.ctl(&["version"]).ok();
    let own = env!("CARGO_PKG_VERSION");
    assert_eq!(version, format!("gossipctl  {own}\ngossipd    {own}\n"));
    assert_eq!(node.terminate(), 0);
    node.ctl(&["members"]).fails(3, &["cannot connect to the daemon at", "sock", "is gossipd running?"]);
    assert_eq!(node.ctl(&["version"]).code, 0);
    // For scripts that wait for the daemon.
    node.ctl(&["version", "--wait", "200ms"]).fails(3, &["cannot connect to the daemon at"]);
    let waiting = node.ctl_command(&["version", "--wait", "30s"]).stdout(Stdio::piped()).spawn().unwrap();
    node.start();
    assert!(waiting.wait_with_output().unwrap().status.success());
}

// ---- failing and leaving --------------------------------------------------------------------------------------------

#[test]
fn killed_node_is_listed_as_down() {
    let mut nodes = start_cluster(&["a", "b", "c"]);
    let id = nodes[2].id();
    nodes[2].kill();
    for observer in &nodes[..2] {
        let member = wait_for_status(observer, &id, Status::Down);
        assert_eq!(member.hostname.as_deref(), Some("c"), "its metadata is kept");
        let others = observer.members().unwrap();
        assert_eq!(others.len(), 3, "{}", format_members(&others));
    }
    wait_all_ready(&[&nodes[0], &nodes[1]]);
}

/// Fails if an observer has ever listed `id` as down.
fn never_down(observers: &[&Node], id: &str) {
    for observer in observers {
        let log = observer.log();
        let bad = log.lines().find(|line| line.contains(id) && line.contains("after=\"down\""));
        assert_eq!(bad, None, "{} listed it as down", observer.name);
    }
}

#[test]
fn node_that_left_is_listed_as_left_and_can_join_again() {
    let nodes = start_cluster(&["a", "b", "c"]);
    let [a, b, c] = nodes.as_slice() else { panic!("three nodes") };
    let (id, generation, addr) = (c.id(), c.generation(), c.addr());
    assert_eq!(c.ctl(&["leave"]).ok(), "Node left the cluster.\n");
    assert!(!c.is_member_on_disk() && !c.state_dir().join("contacts.json").exists());
    assert!(is_closed(addr));
    assert_eq!(c.self_info().cluster, None);
    for observer in [a, b] {
        wait_for_status(observer, &id, Status::Left);
    }
    for observer in [a, b] {
        wait_for_probes(observer);
        assert_eq!(observer.member(&id).unwrap().status, Status::Left);
    }
    never_down(&[a, b], &id);
    c.ctl(&["leave"]).fails(1, &["this node is in no cluster"]);

    // It joins as a new node, without the spec entries of the old one.
    c.join(a, "worker");
    assert_ne!(c.id(), id);
    assert!(c.generation() > generation);
    wait_all_ready(&[a, b, c]);
    for observer in [a, b] {
        assert_eq!(observer.member(&id).unwrap().status, Status::Left);
        // The host name refers to the new node.
        observer.ctl(&["node", "inspect", "c"]).ok();
    }
}

#[test]
fn on_terminate_leave_leaves_and_the_next_start_rejoins() {
    let mut nodes: Vec<Node> = ["a", "b"].map(Node::started).into();
    nodes.push(Node::new("c").with_flags(&["--on-terminate", "leave"]));
    nodes[2].start();
    crate::harness::form_cluster(&nodes);
    let (id, generation) = (nodes[2].id(), nodes[2].generation());
    assert_eq!(nodes[2].terminate(), 0);
    for observer in &nodes[..2] {
        wait_for_status(observer, &id, Status::Left);
    }
    never_down(&[&nodes[0], &nodes[1]], &id);
    assert!(nodes[2].is_member_on_disk());
    nodes[2].start();
    assert!(nodes[2].id() == id && nodes[2].generation() > generation);
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
}

#[test]
fn last_manager_leaves_only_with_force() {
    let nodes = start_cluster(&["first", "worker"]);
    let [first, worker] = nodes.as_slice() else { panic!("two nodes") };
    let second = Node::started("second");
    second.join(first, "manager");
    wait_all_ready(&[first, worker, &second]);
    for observer in [first, &second] {
        assert_eq!(wait_for_status(observer, &second.id(), Status::Ready).role, Some(Role::Manager));
    }
    let (id, second_id) = (first.id(), second.id());
    let left = first.ctl(&["leave"]);
    assert_eq!((left.code, left.stdout.as_str()), (0, "Node left the cluster.\n"));
    assert!(left.stderr.contains("this machine has held the key of the cluster's CA, and has deleted it"), "{left:?}");
    for observer in [worker, &second] {
        wait_for_status(observer, &id, Status::Left);
    }
    second.ctl(&["leave"]).fails(1, &["this is the last manager", "no node can join", "--force"]);
    assert!(second.self_info().cluster.is_some() && second.is_member_on_disk());
    wait_for_status(worker, &second_id, Status::Ready);
    assert_eq!(second.ctl(&["leave", "--force"]).ok(), "Node left the cluster.\n");
    wait_for_status(worker, &second_id, Status::Left);
}

#[test]
fn only_node_leaves_with_force_and_can_init_again() {
    let node = Node::started("alone");
    node.init();
    node.ctl(&["leave"]).fails(1, &["this is the last manager"]);
    let left = node.ctl(&["leave", "--force"]);
    assert_eq!((left.code, left.stdout.as_str()), (0, "Node left the cluster.\n"), "{left:#?}");
    assert!(!node.is_member_on_disk());
    // The node can create another cluster.
    node.init();
}
