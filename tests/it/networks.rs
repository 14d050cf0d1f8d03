//! Overlay networks and endpoints: a node writes its own endpoints, all attached nodes list them, and they are removed
//! with their task, lease or node.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use gossipd::api::watch::Topic;
use gossipd::api::{
    AttachRequest, CallRequest, Endpoint, EndpointFilter, EndpointSpec, Endpoints, EndpointsRequest, LeaseRequest,
    LeaveRequest, ReplaceRequest, SOCKET_LABEL, Service,
};
use gossipd::client::{Client, ClientError, EndpointAction, NetworkTable, Subscription, Update, WatchOptions};
use gossipd::record::Status;
use gossipd::record::network::EndpointState;

use tokio::io::AsyncReadExt as _;

use crate::harness::{
    Node, disable, form_cluster, start_cluster, start_cluster_on_fixed_ports, wait_all_ready, wait_for, wait_not_listed,
};

fn endpoints(node: &Node) -> Result<Vec<Endpoint>, String> {
    let response = node.get("/v1/endpoints");
    let listed: Endpoints = serde_json::from_str(&response.body).map_err(|error| format!("{error}: {response:?}"))?;
    Ok(listed.endpoints)
}

/// Waits until the endpoints that each of `nodes` lists have exactly these tasks.
#[track_caller]
fn wait_for_tasks(nodes: &[&Node], tasks: &[&str]) {
    for node in nodes {
        wait_for(&format!("{} to list {tasks:?}", node.name), || {
            let mut listed: Vec<_> = endpoints(node)?.into_iter().filter_map(|endpoint| endpoint.task).collect();
            listed.sort();
            if listed == tasks { Ok(()) } else { Err(format!("{listed:?}")) }
        });
    }
}

fn set(node: &Node, task: &str, address: &str) -> String {
    let arguments = ["endpoint", "set", "--network", "web", "--service", "shop", "--vip", "10.0.9.2", "--task", task];
    let more = ["--address", address, "--publish", "8080:80"];
    node.ctl(&[&arguments[..], &more].concat()).ok().trim_end().to_owned()
}

pub(crate) fn attach(nodes: &[&Node]) {
    for node in nodes {
        node.ctl(&["network", "attach", "web"]).ok();
    }
}

fn spec(task: &str, address: &str) -> EndpointSpec {
    EndpointSpec { task: Some(task.to_owned()), addresses: vec![address.to_owned()], ..EndpointSpec::default() }
}

#[test]
fn endpoints_are_listed_only_by_nodes_attached_to_their_network() {
    let nodes = start_cluster(&["one", "two", "three"]);
    let [one, two, three] = nodes.as_slice() else { panic!("three nodes") };
    attach(&[one, two]);
    let id = set(one, "shop.1", "10.0.9.5/24");
    assert_eq!(set(one, "shop.1", "10.0.9.5/24"), id, "the same task is the same endpoint");
    set(two, "shop.2", "10.0.9.6/24");
    wait_for_tasks(&[one, two], &["shop.1", "shop.2"]);
    // All nodes list the attached nodes of a network. Only attached nodes list its endpoints.
    wait_for("three to list the network", || {
        let output = three.ctl(&["network", "ls"]);
        if output.stdout.contains("web    no         2       -") { Ok(()) } else { Err(output.stdout) }
    });
    assert!(endpoints(three).unwrap().is_empty());
    let output = three.ctl(&["endpoint", "ls"]);
    let texts = ["attached to network host only", "'gossipctl network attach NETWORK' (networks: web)"];
    assert!(output.code == 0 && texts.iter().all(|text| output.stderr.contains(text)), "{output:?}");
    three.ctl(&["endpoint", "ls", "--network", "web"]).fails(1, &["is not attached to network"]);
    three.ctl(&["endpoint", "ls", "--network", "nets"]).fails(4, &["no node is attached to network \"nets\""]);
    // Filters.
    let listed = |filter: &[&str]| two.ctl(&[&["endpoint", "ls", "-q"], filter].concat()).ok();
    assert_eq!(
        listed(&["--node", "one", "--service", "shop", "--port", "8080/tcp", "--state", "enabled"]),
        format!("{id}\n")
    );
    assert_eq!(listed(&["--node", "three"]), "");
    assert_eq!(listed(&["--port", "8081"]), "");
    // A newly attached node gets all endpoints. Endpoints of a detached node are removed.
    attach(&[three]);
    wait_for_tasks(&[three], &["shop.1", "shop.2"]);
    one.ctl(&["network", "detach", "--wait", "web"]).ok();
    wait_for_tasks(&[two, three], &["shop.2"]);
    assert!(endpoints(one).unwrap().is_empty());
    two.ctl(&["leave"]).ok();
    wait_for_tasks(&[three], &[]);
}

#[test]
#[ignore = "slow"]
fn disable_with_wait_names_the_nodes_that_have_not_confirmed() {
    // No node waits for a member that is down. On a busy machine, the waits below take longer than the usual time-out.
    let config = "[protocol]\nunresponsive_timeout_ms = 60000";
    let mut nodes = ["one", "two", "three"].map(|name| Node::new(name).with_config(config));
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    attach(&nodes.iter().collect::<Vec<_>>());
    let id = set(&nodes[0], "shop.1", "10.0.9.5/24");
    wait_for_tasks(&nodes.iter().collect::<Vec<_>>(), &["shop.1"]);
    assert_eq!(disable(&nodes[0], &["--wait", "shop.1"]), "shop.1\n");
    for node in &nodes {
        // All nodes have confirmed it, so the state is the new one at once.
        assert_eq!(endpoints(node).unwrap()[0].state, EndpointState::Disabled, "{}", node.name);
    }
    nodes[1].ctl(&["endpoint", "enable", &id]).fails(1, &["is on one", "only that node changes it"]);
    // A stopped node cannot confirm, so its id is printed.
    let (second, third) = (nodes[1].id(), nodes[2].id());
    nodes[2].signal(nix::sys::signal::Signal::SIGSTOP);
    // The second request writes nothing and has the same result.
    for _ in 0..2 {
        let output = nodes[0].ctl(&["endpoint", "enable", "--wait=1s", "shop.1"]);
        assert_eq!(output.code, 0, "a late node is a warning: {output:?}");
        assert!(output.stderr.contains(&third) && output.stderr.contains("have not confirmed it yet"), "{output:?}");
        assert!(!output.stderr.contains(&second), "two has confirmed it: {output:?}");
        let flags = ["--network", "web", "--task", "shop.9", "--address", "10.0.9.9/24", "--wait=1s"];
        let output = nodes[0].ctl(&[&["endpoint", "set"], &flags[..]].concat());
        assert!(output.code == 1 && output.stderr.contains(&third) && !output.stderr.contains(&second), "{output:?}");
    }
    let seen = nodes[0].get("/v1/networks/web/seen?wait=500ms").json();
    assert_eq!((&seen["confirmed"], &seen["unconfirmed"]), (&serde_json::json!([second]), &serde_json::json!([third])));
    nodes[0].ctl(&["endpoint", "rm", "shop.9"]).ok();
    nodes[2].signal(nix::sys::signal::Signal::SIGCONT);
    wait_for("three to list the endpoint as enabled", || match endpoints(&nodes[2])?.as_slice() {
        [one] if one.state == EndpointState::Enabled => Ok(()),
        other => Err(format!("{other:?}")),
    });
    let seen = nodes[2].get("/v1/networks/web/seen?node=one").json();
    assert_eq!((seen["confirmed"].as_array().unwrap().len(), seen["unconfirmed"].as_array().unwrap().len()), (3, 0));
    nodes[0].ctl(&["endpoint", "rm", "--wait", "shop.1"]).ok();
    wait_for_tasks(&nodes.iter().collect::<Vec<_>>(), &[]);
    nodes[2].kill();
}

#[test]
fn endpoints_survive_a_restart_and_are_marked_while_their_node_is_down() {
    let mut nodes = start_cluster_on_fixed_ports(&["one", "two"]);
    attach(&nodes.iter().collect::<Vec<_>>());
    set(&nodes[0], "shop.1", "10.0.9.5/24");
    wait_for_tasks(&nodes.iter().collect::<Vec<_>>(), &["shop.1"]);
    let before = endpoints(&nodes[1]).unwrap();
    nodes[0].kill();
    wait_for("owner_down_since", || match endpoints(&nodes[1])?.as_slice() {
        [one] if one.owner_down_since.is_some() => Ok(()),
        other => Err(format!("{other:?}")),
    });
    nodes[0].start();
    wait_for("the endpoint without owner_down_since", || {
        let listed = endpoints(&nodes[1])?;
        if listed == before { Ok(()) } else { Err(format!("{listed:?}")) }
    });
    assert_eq!(endpoints(&nodes[0]).unwrap(), before);
    // Endpoints also survive when all nodes are killed at the same time.
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::start);
    wait_for_tasks(&nodes.iter().collect::<Vec<_>>(), &["shop.1"]);
}

#[test]
fn restart_disables_only_the_endpoints_of_another_boot() {
    let mut nodes = start_cluster_on_fixed_ports(&["one", "two"]);
    let present = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    let labels =
        [("earlier", "gossipd.boot=0"), ("present", &format!("gossipd.boot={}", present.trim())), ("any", "a=b")];
    attach(&[&nodes[0], &nodes[1]]);
    for (n, (task, label)) in (2..).zip(labels) {
        let address = format!("10.0.9.{n}/24");
        nodes[0]
            .ctl(&["endpoint", "set", "--network", "web", "--task", task, "--address", &address, "--label", label])
            .ok();
    }
    wait_for_tasks(&[&nodes[1]], &["any", "earlier", "present"]);
    nodes[0].kill();
    nodes[0].start();
    wait_for("one disabled endpoint", || {
        let disabled = endpoints(&nodes[1])?.into_iter().filter(|endpoint| endpoint.state == EndpointState::Disabled);
        let disabled: Vec<_> = disabled.filter_map(|endpoint| endpoint.task).collect();
        if disabled == ["earlier"] { Ok(()) } else { Err(format!("{disabled:?}")) }
    });
}

/// A host that lost its disk joins as a new node at the same address.
#[test]
#[ignore = "slow"]
fn endpoints_of_a_wiped_node_are_removed_when_it_rejoins_at_the_same_address() {
    let mut nodes = start_cluster_on_fixed_ports(&["one", "two", "three"]);
    attach(&nodes.iter().collect::<Vec<_>>());
    let set = ["endpoint", "set", "--network", "web", "--task", "shop.1", "--address", "10.0.9.5/24"];
    nodes[2].ctl(&set).ok();
    wait_for_tasks(&[&nodes[0], &nodes[1]], &["shop.1"]);
    let old = nodes[2].id();
    nodes[2].kill();
    std::fs::remove_dir_all(nodes[2].state_dir()).unwrap();
    nodes[2].start();
    nodes[2].join(&nodes[0], "worker");
    for node in &nodes[..2] {
        wait_not_listed(node, &old);
        wait_for_tasks(&[node], &[]);
    }
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
}

#[test]
fn invalid_endpoint_writes_are_refused_and_change_nothing() {
    let nodes = start_cluster(&["one"]);
    let one = &nodes[0];
    let refused = |body: &str, text: &str| {
        let response = one.post("/v1/networks/web/endpoints", body);
        assert!(response.status >= 400 && response.body.contains(text), "{body}: {response:?}");
    };
    refused(r#"{"set":[]}"#, "no node is attached to network");
    attach(&[one]);
    refused(r#"{"set":[{"task":"a","addresses":["10.0.9.5"]}]}"#, "is not an address with its prefix length");
    refused(r#"{"set":[{"task":"a","ports":[{"published":80,"target":80}]}]}"#, "needs an address");
    refused(r#"{"set":[{"task":"a b","addresses":["10.0.9.5/24"]}]}"#, "task \\\"a b\\\" is refused");
    refused(r#"{"set":[{"task":"a","colour":1,"addresses":["10.0.9.5/24"]}]}"#, "unknown field `colour`");
    let twice = r#"{"set":[{"task":"a","addresses":["10.0.9.5/24"]},{"task":"a","addresses":["10.0.9.6/24"]}]}"#;
    refused(twice, "is given twice");
    let good_and_bad = r#"{"set":[{"task":"a","addresses":["10.0.9.5/24"]},{"task":"b","addresses":["127.0.0.1/8"]}]}"#;
    refused(good_and_bad, "not loopback");
    assert!(endpoints(one).unwrap().is_empty());
    let large = "x".repeat(32_000);
    let labels = format!(r#"{{"a":"{large}","b":"{large}"}}"#);
    refused(&format!(r#"{{"set":[{{"task":"a","addresses":["10.0.9.5/24"],"labels":{labels}}}]}}"#), "at most 61440");
    assert!(endpoints(one).unwrap().is_empty());
    one.ctl(&["network", "attach", "we b"]).fails(1, &["\"we b\" is refused"]);
    one.ctl(&["endpoint", "set", "--network", "web", "--address", "10.0.9.5/24", "--publish", "0:80"])
        .fails(2, &["is not a port"]);
    one.ctl(&["endpoint", "disable", "nothing"]).fails(4, &["there is no endpoint \"nothing\""]);
}

async fn client(node: &Node) -> Client {
    Client::connect(node.socket()).await.unwrap()
}

/// Applies updates to `table` until `is_done`.
async fn follow(
    updates: &mut Subscription,
    table: &mut NetworkTable,
    what: &str,
    is_done: impl Fn(&NetworkTable) -> bool,
) {
    let until = tokio::time::Instant::now() + Duration::from_secs(30);
    while !is_done(table) {
        let update = tokio::time::timeout_at(until, updates.next()).await;
        let update =
            update.unwrap_or_else(|_| panic!("timeout while waiting for {what}: {table:#?}")).unwrap().unwrap();
        check_old(table, &update);
        table.apply(&update);
    }
}

/// The old value in a change must equal the last value that the stream reported.
fn check_old(table: &NetworkTable, update: &Update) {
    use gossipd::api::watch::Values;
    let Update::Change(change) = update else { return };
    if let Values::Endpoints { old, new } = &change.values {
        let one = new.as_ref().or(old.as_ref()).unwrap();
        let last = table.endpoints().find(|last| (last.network, last.node, last.id) == (one.network, one.node, one.id));
        assert_eq!(last, old.as_deref(), "{change:?}");
    }
    if let Values::Networks { old, new } = &change.values {
        let one = new.as_ref().or(old.as_ref()).unwrap();
        assert_eq!(table.attachment(one.network, one.node), old.as_deref(), "{change:?}");
    }
}

fn options() -> WatchOptions {
    let topics = vec![Topic::Networks, Topic::Endpoints, Topic::Conflicts];
    WatchOptions { topics, networks: vec!["web".to_owned()], ..WatchOptions::default() }
}

#[tokio::test]
async fn attach_answers_with_the_endpoints_of_the_network_and_the_own_row_says_so() {
    let nodes = start_cluster(&["one", "two"]);
    let (one, two) = (client(&nodes[0]).await, client(&nodes[1]).await);
    let first = one.attach("web", &AttachRequest::default(), Some(Duration::from_secs(20))).await.unwrap();
    assert!(first.complete);
    let set = (1..=250).map(|n| spec(&format!("box.{n}"), &format!("10.0.9.{n}/24"))).collect();
    one.set_endpoints("web", &EndpointsRequest { set, ..Default::default() }, None).await.unwrap();

    // On a busy machine, the answer may come before the endpoints.
    let mut outcome = two.attach("web", &AttachRequest::default(), None).await.unwrap();
    while !outcome.complete {
        outcome = two.attach("web", &AttachRequest::default(), None).await.unwrap();
    }
    assert_eq!(outcome.network.endpoints, Some(250));

    let network = nodes[1].get("/v1/networks/web").json();
    let mut marks: Vec<_> = network["nodes"].as_array().unwrap().iter().map(|row| row["complete"].as_bool()).collect();
    marks.sort_unstable();
    assert_eq!(marks, [None, Some(true)], "{network}");
}

#[tokio::test]
async fn lasting_address_conflict_has_a_finding_a_row_of_history_and_a_metric() {
    let nodes = start_cluster(&["one", "two"]);
    for (node, task) in nodes.iter().zip(["db", "new"]) {
        let (client, wait) = (client(node).await, Some(Duration::from_secs(20)));
        client.attach("web", &AttachRequest::default(), wait).await.unwrap();
        // The container has a second service, which is no further claimant.
        for task in [task, &format!("{task}-metrics")] {
            let set = vec![spec(task, "10.0.9.5/24")];
            client.set_endpoints("web", &EndpointsRequest { set, ..Default::default() }, wait).await.unwrap();
        }
    }

    let named = "10.0.9.5 in network web (db on one, new on two)";
    for (path, expected) in [("/v1/status", named), ("/v1/history", named), ("/metrics", "gossipd_address_conflicts 1")]
    {
        wait_for(path, || {
            let text = nodes[1].get(path).body;
            if text.contains(expected) { Ok(()) } else { Err(text) }
        });
    }
}

#[tokio::test]
async fn watch_reports_each_network_change_once_and_matches_the_listing() {
    let mut nodes = start_cluster(&["one", "two"]);
    let two = client(&nodes[1]).await;
    // The subscription starts before the network exists.
    let (mut updates, mut table) = (two.watch(options()), NetworkTable::default());
    let one = client(&nodes[0]).await;
    one.attach("web", &AttachRequest::default(), None).await.unwrap();
    one.attach("other", &AttachRequest::default(), None).await.unwrap();
    follow(&mut updates, &mut table, "the attachment", |table| table.attachments().count() == 1).await;
    two.attach("web", &AttachRequest::default(), None).await.unwrap();
    let set = vec![spec("a", "10.0.9.5/24"), spec("b", "10.0.9.6/24")];
    let written = one.set_endpoints("web", &EndpointsRequest { set, ..Default::default() }, None).await.unwrap();
    assert!(written.seen.version.is_some());
    follow(&mut updates, &mut table, "both endpoints", |table| table.endpoints().count() == 2).await;
    // Writing the same endpoint again changes nothing. Replacing all endpoints is one version.
    let again = vec![spec("a", "10.0.9.5/24")];
    let same = one.set_endpoints("web", &EndpointsRequest { set: again, ..Default::default() }, None).await.unwrap();
    assert_eq!(same.seen.version, None);
    let endpoints = vec![spec("b", "10.0.9.7/24"), spec("c", "10.0.9.8/24")];
    let all = ReplaceRequest { endpoints, wait: None };
    let replaced = one.replace_endpoints("web", &all, Some(Duration::from_secs(20))).await.unwrap();
    assert_eq!(replaced.seen.unconfirmed, []);
    let seq = |version: &Option<String>| version.as_ref().unwrap().split_once('.').unwrap().1.parse::<u64>().unwrap();
    assert_eq!(seq(&replaced.seen.version), seq(&written.seen.version) + 1);
    follow(&mut updates, &mut table, "the replacement", |table| {
        let tasks: Vec<_> = table.endpoints().filter_map(|endpoint| endpoint.task.as_deref()).collect();
        tasks.len() == 2
            && tasks.contains(&"c")
            && table.endpoints().any(|endpoint| endpoint.addresses == ["10.0.9.7/24"])
    })
    .await;
    // Both nodes write an endpoint with the same address.
    let set = vec![spec("d", "10.0.9.8/24")];
    two.set_endpoints("web", &EndpointsRequest { set, ..Default::default() }, None).await.unwrap();
    follow(&mut updates, &mut table, "the conflict", |table| table.conflicts().count() == 1).await;
    let holder = table.conflicts().next().unwrap().endpoints[0];
    wait_for("both nodes to list the same owner of the address", || {
        let network = nodes[0].get("/v1/networks/web").json();
        let first = &network["conflicts"][0]["endpoints"][0]["node"];
        if first == &serde_json::json!(holder.node.to_string()) { Ok(()) } else { Err(network.to_string()) }
    });
    two.change_endpoint("d", None, EndpointAction::Remove, None).await.unwrap();
    follow(&mut updates, &mut table, "the end of the conflict", |table| table.conflicts().count() == 0).await;
    // When the owner is down, its endpoints stay and are marked.
    nodes[0].kill();
    follow(&mut updates, &mut table, "owner_down_since", |table| {
        table.endpoints().all(|endpoint| endpoint.owner_down_since.is_some())
    })
    .await;
    let listed =
        two.endpoints(&EndpointFilter { network: Some("web".to_owned()), ..Default::default() }).await.unwrap();
    let by_id =
        |all: Vec<Endpoint>| all.into_iter().map(|endpoint| (endpoint.id, endpoint)).collect::<BTreeMap<_, _>>();
    assert_eq!(by_id(listed.endpoints), by_id(table.endpoints().cloned().collect()));
}

#[tokio::test]
async fn leased_endpoints_are_removed_when_the_connection_closes() {
    let mut nodes = start_cluster_on_fixed_ports(&["one", "two"]);
    attach(&nodes.iter().collect::<Vec<_>>());
    let request = |task: &str, grace: &str| LeaseRequest {
        network: "web".to_owned(),
        endpoints: vec![spec(task, "10.0.9.5/24")],
        grace: Some(grace.to_owned()),
    };
    let one = client(&nodes[0]).await;
    let lease = one.lease(&request("a", "200ms")).await.unwrap();
    assert_eq!(lease.endpoints().len(), 1);
    wait_for_tasks(&[&nodes[1]], &["a"]);
    drop(lease);
    wait_for_tasks(&[&nodes[0], &nodes[1]], &[]);
    // If the program reconnects within the grace period, the endpoint stays when the old connection closes.
    let first = one.lease(&request("a", "1s")).await.unwrap();
    let mut again = one.lease(&request("a", "1s")).await.unwrap();
    drop(first);
    tokio::time::sleep(Duration::from_secs(2)).await;
    wait_for_tasks(&[&nodes[1]], &["a"]);
    // Writing the endpoint without a lease makes it permanent.
    set(&nodes[0], "a", "10.0.9.5/24");
    again.lost().await.unwrap();
    drop(again);
    // After a restart, the daemon removes endpoints whose lease ended while it was down.
    let lease = one.lease(&request("b", "500ms")).await.unwrap();
    wait_for_tasks(&[&nodes[1]], &["a", "b"]);
    nodes[0].kill();
    drop(lease);
    nodes[0].start();
    wait_for_tasks(&[&nodes[0], &nodes[1]], &["a"]);
}

#[tokio::test]
async fn lease_and_leadership_end_when_the_node_leaves() {
    let nodes = start_cluster(&["one", "two"]);
    attach(&nodes.iter().collect::<Vec<_>>());
    let one = client(&nodes[0]).await;
    let request = LeaseRequest {
        network: "web".to_owned(),
        endpoints: vec![spec("a", "10.0.9.5/24")],
        grace: Some("1h".to_owned()),
    };
    let mut lease = one.lease(&request).await.unwrap();
    let mut leadership = one.lead(1).await.unwrap();
    one.leave(&LeaveRequest { force: true, stay_out: false }).await.unwrap();
    // Their connections would go on with heartbeats.
    let lost = async { (lease.lost().await, leadership.lost().await) };
    let lost = tokio::time::timeout(Duration::from_secs(30), lost).await.expect("they go on");
    assert!(lost.0.is_err() && lost.1.is_err(), "{lost:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn one_thousand_endpoints_in_one_write_reach_five_nodes() {
    let nodes = start_cluster(&["a", "b", "c", "d", "e"]);
    let all: Vec<&Node> = nodes.iter().collect();
    wait_all_ready(&all);
    attach(&all);
    let service = Service { id: None, name: "shop".to_owned(), vip_v4: Some([10, 0, 0, 2].into()), vip_v6: None };
    let endpoint = |n: usize| EndpointSpec {
        service: Some(service.clone()),
        ..spec(&format!("shop.{n}"), &format!("10.0.{}.{}/16", 1 + n / 250, 1 + n % 250))
    };
    let request = EndpointsRequest { set: (0..1_000).map(endpoint).collect(), ..Default::default() };
    let began = Instant::now();
    let first = client(&nodes[0]).await;
    let written = first.set_endpoints("web", &request, Some(Duration::from_secs(30))).await.unwrap();
    println!("1,000 endpoints on five nodes, confirmed: {:?}", began.elapsed());
    assert_eq!((written.endpoints.len(), written.seen.confirmed.len()), (1_000, 4));
    for node in &nodes {
        assert_eq!(endpoints(node).unwrap().len(), 1_000, "{}", node.name);
        assert!(node.members().unwrap().iter().all(|member| member.status == Status::Ready));
    }
}

#[tokio::test]
async fn refused_writes_change_neither_endpoints_nor_leases() {
    let nodes = start_cluster(&["one"]);
    attach(&[&nodes[0]]);
    set(&nodes[0], "durable", "10.0.9.5/24");
    let client = client(&nodes[0]).await;
    let request = |task: &str, address: &str| LeaseRequest {
        network: "web".to_owned(),
        endpoints: vec![spec(task, address)],
        grace: Some("0s".to_owned()),
    };
    // A refused lease neither takes over existing endpoints nor removes them.
    assert!(client.lease(&request("durable", "127.0.0.1/8")).await.is_err());
    let lease = client.lease(&request("leased", "10.0.9.6/24")).await.unwrap();
    assert!(client.lease(&request("leased", "127.0.0.1/8")).await.is_err());
    // A refused write does not release a leased endpoint.
    for body in [
        r#"{"set":[{"task":"leased","addresses":["127.0.0.1/8"]}]}"#,
        r#"{"set":[{"task":"leased","ports":[{"published":8080,"target":0}]}]}"#,
    ] {
        assert_eq!(nodes[0].post("/v1/networks/web/endpoints", body).status, 400);
    }
    wait_for_tasks(&[&nodes[0]], &["durable", "leased"]);
    drop(lease);
    wait_for_tasks(&[&nodes[0]], &["durable"]);
}

#[tokio::test]
#[ignore = "slow"]
async fn lease_taken_over_while_the_previous_one_ends_is_kept() {
    let nodes = start_cluster(&["one"]);
    attach(&[&nodes[0]]);
    let client = client(&nodes[0]).await;
    let request = LeaseRequest {
        network: "web".to_owned(),
        endpoints: vec![spec("shop.1", "10.0.9.5/24")],
        grace: Some("0s".to_owned()),
    };
    for pause_us in (0..6_000).step_by(300) {
        drop(client.lease(&request).await.unwrap());
        tokio::time::sleep(Duration::from_micros(pause_us)).await;
        let lease = client.lease(&request).await.unwrap();
        // This write is handled after the end of the first lease.
        nodes[0].ctl(&["endpoint", "set", "--network", "web", "--task", "other", "--address", "10.0.9.6/24"]).ok();
        wait_for_tasks(&[&nodes[0]], &["other", "shop.1"]);
        drop(lease);
        wait_for_tasks(&[&nodes[0]], &["other"]);
        nodes[0].ctl(&["endpoint", "rm", "other"]).ok();
    }
}

#[test]
#[ignore = "slow"]
fn concurrent_disable_and_write_do_not_undo_each_other() {
    let nodes = start_cluster(&["one"]);
    attach(&[&nodes[0]]);
    let one = &nodes[0];
    let write = |label: usize| {
        let body = format!(r#"{{"set":[{{"task":"shop.1","addresses":["10.0.9.5/24"],"labels":{{"v":"{label}"}}}}]}}"#);
        assert_eq!(one.post("/v1/networks/web/endpoints", &body).status, 200);
    };
    let id = {
        write(0);
        endpoints(one).unwrap()[0].id.to_string()
    };
    for round in 1..=30 {
        thread::scope(|scope| {
            scope.spawn(|| write(round));
            scope.spawn(|| one.post(&format!("/v1/endpoints/{id}/disable"), "").status);
        });
        assert_eq!(endpoints(one).unwrap()[0].labels["v"], round.to_string(), "the write was lost");
        thread::scope(|scope| {
            scope.spawn(|| assert_eq!(one.post(&format!("/v1/endpoints/{id}/remove"), "").status, 200));
            scope.spawn(|| one.post(&format!("/v1/endpoints/{id}/enable"), "").status);
        });
        assert!(endpoints(one).unwrap().is_empty(), "a removed endpoint is listed again");
        write(round);
    }
}

#[test]
fn ambiguous_task_name_is_refused_and_network_flag_selects_one() {
    let nodes = start_cluster(&["one", "two"]);
    let [one, two] = nodes.as_slice() else { panic!("two nodes") };
    for network in ["web", "back"] {
        one.ctl(&["network", "attach", network]).ok();
        let flags = ["--network", network, "--task", "shop.1", "--address", "10.0.9.5/24"];
        one.ctl(&[&["endpoint", "set"], &flags[..]].concat()).ok();
    }
    attach(&[two]);
    two.ctl(&["endpoint", "set", "--network", "web", "--task", "shop.1", "--address", "10.0.9.6/24"]).ok();
    wait_for("two's endpoint", || match endpoints(one)?.len() {
        3 => Ok(()),
        other => Err(other.to_string()),
    });
    // The error lists all matches with network and node. For changes, only this node's endpoints match.
    let output = one.ctl(&["endpoint", "disable", "shop.1"]).fails(4, &["fits 2 endpoints", "name the network"]);
    assert!(["in web (", "in back (", " on one, enabled"].iter().all(|part| output.contains(part)), "{output}");
    let output = one.ctl(&["endpoint", "inspect", "--network", "web", "shop.1"]).ok();
    assert_eq!([one, two].map(|node| output.matches(&node.id()).count()), [1, 1], "{output}");
    disable(one, &["--network", "web", "shop.1"]);
    let states: BTreeMap<_, _> = endpoints(one).unwrap().into_iter().map(|e| ((e.network, e.node), e.state)).collect();
    assert_eq!(states.values().filter(|state| **state == EndpointState::Disabled).count(), 1, "{states:?}");
    two.ctl(&["endpoint", "rm", "--network", "back", "shop.1"])
        .fails(4, &["not attached to network back", "network attach back"]);
    one.ctl(&["endpoint", "rm", "--network", "nosuch", "shop.1"]).fails(4, &["\"nosuch\""]);
    // An endpoint of another network is not removed.
    let back = endpoints(one)
        .unwrap()
        .into_iter()
        .find(|e| {
            e.state == EndpointState::Enabled
                && e.node == states.keys().find(|(_, node)| node.to_string() == one.id()).unwrap().1
        })
        .unwrap();
    let response = one.post("/v1/networks/web/endpoints", &format!(r#"{{"remove":["{}"]}}"#, back.id));
    assert!(response.status == 409 && response.body.contains("it is one of one in network back"), "{response:?}");
    let invalid = one.post("/v1/networks/web/endpoints", r#"{"remove":["zzzz"]}"#);
    assert_eq!(invalid.status, 400, "{invalid:?}");
}

#[test]
fn queries_about_unattached_or_unknown_nodes_are_refused() {
    let nodes = start_cluster(&["one", "two"]);
    let [one, two] = nodes.as_slice() else { panic!("two nodes") };
    attach(&[one]);
    wait_for("the network", || match two.get("/v1/networks/web").status {
        200 => Ok(()),
        other => Err(other.to_string()),
    });
    let response = one.get("/v1/networks/web/seen?node=two");
    assert!(response.status == 404 && response.body.contains("two is not attached to network web"), "{response:?}");
    assert_eq!(one.get("/v1/networks/web/seen").status, 200, "attached, and nothing written");
    let response = two.get("/v1/networks/web/seen?node=one");
    assert!(
        response.status == 404 && response.body.contains("this node is not attached to network web"),
        "{response:?}"
    );
    one.ctl(&["endpoint", "ls", "--node", "nosuch"]).fails(4, &["\"nosuch\"", "gossipctl members"]);
    one.ctl(&["endpoint", "ls", "--node", "two,self"]).ok();
    two.ctl(&["endpoint", "set", "--network", "web", "--task", "a", "--address", "10.0.9.5/24"])
        .fails(4, &["not attached to network web (", "gossipctl network attach web"]);
    // Invalid values are usage errors (exit code 2).
    for arguments in [
        &["endpoint", "ls", "--state", "asleep"][..],
        &["endpoint", "ls", "--port", "80/icmp"],
        &["endpoint", "set", "--network", "web", "--address", "10.0.9.5/33"],
    ] {
        one.ctl(arguments).fails(2, &[arguments.last().unwrap()]);
    }
    one.ctl(&["endpoint", "disable", "--wait=20m", "a"]).fails(2, &["20m is too long", "10m"]);
    // An interface name is accepted for the address, as for `init`.
    one.ctl(&["network", "attach", "--data-path-addr", "nosuch0", "web"]).fails(1, &["nosuch0"]);
    one.ctl(&["network", "attach", "--data-path-addr", "127.0.0.1:80", "web"]).fails(1, &["has a port"]);
    one.ctl(&["network", "attach", "--data-path-addr", "lo", "web"]).ok();
    assert_eq!(one.get("/v1/networks/web").json()["nodes"][0]["data_path_addr"], "127.0.0.1");
}

#[test]
fn writes_over_the_wait_limit_take_effect_and_return_503() {
    const WAITS_MAX: usize = 64;
    let nodes = start_cluster(&["one", "two"]);
    let [one, two] = nodes.as_slice() else { panic!("two nodes") };
    attach(&[one, two]);
    set(one, "shop.1", "10.0.9.5/24");
    two.signal(nix::sys::signal::Signal::SIGSTOP);
    let wait_full = |expected: bool| {
        wait_for(if expected { "the limit to be reached" } else { "a free place" }, || {
            let response = one.get("/v1/networks/web/seen?wait=0s");
            if (response.status == 503) == expected { Ok(response) } else { Err(format!("{response:?}")) }
        })
    };
    // A closed connection ends its waiting request.
    let target = "/v1/networks/web/seen?wait=10m";
    let waiting: Vec<_> = (0..2 * WAITS_MAX)
        .map(|_| {
            let mut stream = UnixStream::connect(one.socket()).unwrap();
            write!(stream, "GET {target} HTTP/1.1\r\nHost: gossipd\r\n\r\n").unwrap();
            stream
        })
        .collect();
    wait_full(true);
    drop(waiting);
    wait_full(false);
    // A stopped node is down after some seconds, and requests do not wait for nodes that are down. So let it run in
    // between.
    two.signal(nix::sys::signal::Signal::SIGCONT);
    wait_all_ready(&[one, two]);
    two.signal(nix::sys::signal::Signal::SIGSTOP);
    thread::scope(|scope| {
        let mut waiting = Vec::new();
        let problem = wait_for("the limit to be reached again", || {
            // The places of the closed connections become free one after the other.
            waiting.extend((0..WAITS_MAX).map(|_| scope.spawn(|| one.get("/v1/networks/web/seen?wait=30s"))));
            let response = one.get("/v1/networks/web/seen?wait=0s");
            if response.status == 503 { Ok(response.json()) } else { Err(format!("{response:?}")) }
        });
        assert_eq!(problem["type"], "urn:gossipd:problem:busy");
        assert!(problem["detail"].as_str().unwrap().contains("64 requests wait"), "{problem}");
        let response = one.post("/v1/endpoints/shop.1/disable?wait=1s", "");
        assert_eq!(response.status, 503, "{response:?}");
        assert!(
            response.body.contains("the change is in force, but it is unknown which nodes have it"),
            "{response:?}"
        );
        assert_eq!(endpoints(one).unwrap()[0].state, EndpointState::Disabled);
        let output = one.ctl(&["endpoint", "disable", "--force", "--timeout", "10s", "shop.1"]);
        let texts = ["the change is in force", "64 requests wait"];
        assert!(output.code == 1 && texts.iter().all(|text| output.stderr.contains(text)), "{output:?}");
        let output = one.ctl(&["endpoint", "enable", "shop.1"]);
        assert!(output.code == 0 && texts.iter().all(|text| output.stderr.contains(text)), "{output:?}");
        assert_eq!(endpoints(one).unwrap()[0].state, EndpointState::Enabled);
        two.signal(nix::sys::signal::Signal::SIGCONT);
        let served =
            waiting.into_iter().map(|thread| thread.join().unwrap()).filter(|response| response.status == 200).count();
        assert!(served >= WAITS_MAX / 2, "{served}");
    });
    disable(one, &["--wait", "shop.1"]);
}

#[test]
fn change_is_confirmed_when_programs_that_report_have_applied_it_also_after_a_restart() {
    let mut nodes = start_cluster_on_fixed_ports(&["one", "two"]);
    nodes[0].ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    let report = |node: &Node| {
        let revision = node.self_info().cluster.unwrap().revision;
        let response = node.put("/v1/self/applied", &format!(r#"{{"revision":{revision}}}"#));
        assert_eq!(response.status, 200, "{response:?}");
    };
    let seen = |nodes: &[Node]| {
        let path = format!("/v1/networks/host/seen?node={}&wait=300ms", nodes[0].id());
        nodes[0].get(&path).json()["unconfirmed"].as_array().unwrap().len()
    };
    assert_eq!(nodes[1].put("/v1/self/applied", r#"{"revision":9000000000000000000}"#).status, 400);
    report(&nodes[1]);
    disable(&nodes[0], &["--detach", "web"]);
    assert_eq!(seen(&nodes), 1, "the program has not applied it");
    nodes[1].kill_and_restart();
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    assert_eq!(seen(&nodes), 1, "nor after a restart of gossipd");
    report(&nodes[1]);
    wait_for("the confirmation", || if seen(&nodes) == 0 { Ok(()) } else { Err("none".to_owned()) });
}

#[test]
fn number_of_the_services_agent_is_listed_until_another_agent_reports() {
    let mut nodes = start_cluster_on_fixed_ports(&["one", "two"]);
    let report = |node: &Node, query: &str| {
        let response = node.put(&format!("/v1/self/applied{query}"), r#"{"revision":1}"#);
        assert_eq!(response.status, 200, "{response:?}");
    };
    let wait_for_number = |nodes: &[Node], expected: Option<u16>| {
        wait_for("the number of the agent", || match nodes[0].member(&nodes[1].id())?.services_agent {
            number if number == expected => Ok(()),
            number => Err(format!("{number:?}")),
        });
    };
    report(&nodes[1], "?services_agent=7");
    wait_for_number(&nodes, Some(7));
    nodes[1].kill_and_restart();
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    assert_eq!(nodes[0].member(&nodes[1].id()).unwrap().services_agent, Some(7), "after a restart of gossipd");
    report(&nodes[1], "");
    nodes[1].put("/v1/self/applied", r#"{"revision":null}"#);
    assert_eq!(nodes[1].member(&nodes[1].id()).unwrap().services_agent, Some(7), "after reports of another program");
    nodes[1].put("/v1/self/applied?services_agent=7", r#"{"revision":null}"#);
    wait_for_number(&nodes, None);
}

/// A program that answers each request with the request itself.
fn start_echo(path: &Path) {
    let listener = UnixListener::bind(path).unwrap();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let mut request = [0; 64];
            let length = stream.read(&mut request).unwrap();
            stream.write_all(&request[..length]).unwrap();
        }
    });
}

#[tokio::test]
async fn managers_call_programs_on_all_nodes_and_workers_only_their_own() {
    let nodes = start_cluster(&["one", "two"]);
    attach(&[&nodes[0], &nodes[1]]);
    for node in &nodes {
        let path = node.dir().join("echo");
        start_echo(&path);
        let labels = [(SOCKET_LABEL.to_owned(), path.display().to_string())].into();
        let set = vec![EndpointSpec { labels, ..spec("echo", "10.0.9.8/24") }, spec("plain", "10.0.9.9/24")];
        let request = EndpointsRequest { set, ..Default::default() };
        client(node).await.set_endpoints("web", &request, None).await.unwrap();
    }
    let call = async |from: usize, to: &str, task: &str| {
        let request = CallRequest { task: task.to_owned(), request: "hello".to_owned() };
        let mut answer = client(&nodes[from]).await.call(to, &request).await?;
        let mut text = String::new();
        answer.read_to_string(&mut text).await.unwrap();
        Ok::<_, ClientError>(text)
    };
    assert_eq!(call(0, "self", "echo").await.unwrap(), "hello");
    assert_eq!(call(0, "two", "echo").await.unwrap(), "hello");
    assert_eq!(call(1, "two", "echo").await.unwrap(), "hello");
    let refusal = async |from, to, task| call(from, to, task).await.unwrap_err().to_string();
    assert!(refusal(1, "one", "echo").await.contains("only managers can call programs on other nodes"));
    assert!(
        refusal(0, "two", "plain").await.contains("no endpoint \"plain\" of this node has the label gossipd.socket")
    );
}

#[test]
fn request_with_too_many_endpoints_is_refused_before_its_end_is_read() {
    let node = Node::started("one");
    node.init();
    // The mistake at the end would be the error if the whole list were read first.
    let list = format!("[{}7]", "{},".repeat(16_385));
    for response in [
        node.post("/v1/networks/host/endpoints", &format!(r#"{{"set":{list}}}"#)),
        node.put("/v1/networks/host/endpoints", &format!(r#"{{"endpoints":{list}}}"#)),
        node.post("/v1/lease", &format!(r#"{{"network":"host","endpoints":{list}}}"#)),
    ] {
        assert!(response.status == 400 && response.body.contains("at most 16384 are allowed"), "{response:?}");
    }
}
