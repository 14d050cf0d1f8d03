//! Services whose checks fail, as any node tells of them: `status`, `endpoint ls`, `endpoint inspect` and the metrics.
//! `lost_services` has the other ways in which a service leaves DNS.

use gossipd::api::{ServiceRow, ServicesStatus};
use serde_json::{Value, json};

use crate::harness::{Node, disable, drain_last_endpoint, start_cluster, wait_for, wait_for_output};
use crate::web::WebServer;

fn status(node: &Node) -> ServicesStatus {
    let whole = serde_json::from_str(&node.get("/v1/status/services").body).unwrap();
    ServicesStatus {
        gone: Vec::new(),
        not_back: Vec::new(),
        registered: None,
        containers: None,
        serving_nodes: None,
        ..whole
    }
}

#[track_caller]
fn wait_for_rows(node: &Node, count: usize) -> Vec<ServiceRow> {
    wait_for(&format!("{count} rows on {}", node.name), || {
        let rows = status(node).rows;
        if rows.len() == count { Ok(rows) } else { Err(format!("{:?}", rows.first())) }
    })
}

/// Waits for the usable and the failed endpoints of `web` in the metrics.
#[track_caller]
fn wait_for_metrics(node: &Node, usable: u8, failed: Option<u8>) {
    wait_for(&format!("{usable} usable and {failed:?} failed endpoints"), || {
        let found =
            ["usable", "failed"].map(|kind| node.metric(&format!("gossipd_{kind}_endpoints{{service=\"web\"}}")));
        if found == [Some(usable.into()), failed.map(f64::from)] { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

/// Three nodes. The last two have `web`, and its checks pass.
fn cluster_with_web() -> (Vec<Node>, Vec<WebServer>) {
    let nodes = start_cluster(&["a", "b", "c"]);
    let serve = |node: &Node| {
        let server = WebServer::start((node.ip, 0), 200, "");
        let url = format!("http://{}/", server.addr);
        let check = ["--check", &url, "--check-interval", "100ms", "--check-timeout", "1m"];
        node.ctl(&[&["endpoint", "add", "web", "--port", "80"], &check[..]].concat()).ok();
        server
    };
    let servers = nodes[1..].iter().map(serve).collect();
    for node in &nodes {
        wait_for_metrics(node, 2, None);
    }
    (nodes, servers)
}

/// A node of its own, whose services have 6 s for their start.
fn impatient_node() -> Node {
    let mut node = Node::new("a").wrapped_in(&["env", "GOSSIPD_TEST_SPEEDUP=10"]);
    node.start();
    node.init();
    node
}

#[test]
fn service_without_a_usable_endpoint_has_a_row_on_each_node_until_it_is_repaired() {
    let (nodes, servers) = cluster_with_web();
    servers[0].set_status(503);
    wait_for_metrics(&nodes[0], 1, Some(1));
    assert_eq!(status(&nodes[0]), ServicesStatus::default());

    servers[1].set_status(500);
    wait_for_metrics(&nodes[0], 0, Some(2));
    for node in &nodes {
        let row = wait_for_rows(node, 1).remove(0);
        assert!(row.what.starts_with("0 of 2 endpoints are usable; unhealthy on c for "), "{row:?}");
        assert!(row.what.contains("HTTP status 500"), "{row:?}");
        assert_eq!(node.ctl(&["status", "--services"]).code, 11);
    }
    // A busy host can have findings of its own.
    let text = wait_for("a status without findings", || {
        let output = nodes[0].ctl(&["status"]);
        if output.code == 0 { Ok(output.stdout) } else { Err(output.stdout) }
    });
    assert!(text.contains("Findings:   none\nServices:   1 down\n\ndown      web   0 of 2 "), "{text}");

    servers[0].set_status(200);
    wait_for_rows(&nodes[0], 0);
}

#[test]
#[ignore = "slow"]
fn service_that_is_disabled_or_drained_has_no_row_and_no_failed_endpoint() {
    let (nodes, servers) = cluster_with_web();
    for server in &servers {
        server.set_status(503);
    }
    wait_for_metrics(&nodes[0], 0, Some(2));
    let remedy = wait_for_rows(&nodes[0], 1).remove(0).remedy;
    let commands = remedy.split('\'').filter_map(|part| part.strip_prefix("gossipctl "));
    let [list, disable] = &commands.map(|line| Vec::from_iter(line.split(' '))).collect::<Vec<_>>()[..] else {
        panic!("{remedy}")
    };
    assert_eq!(nodes[0].ctl(list).ok().matches("HTTP status 503").count(), 2);

    nodes[1].ctl(disable).ok();
    wait_for_metrics(&nodes[0], 0, Some(1));
    drain_last_endpoint(&nodes[0], &["node", "drain", "c"], "web");
    wait_for_metrics(&nodes[0], 0, None);
    assert_eq!(status(&nodes[0]), ServicesStatus::default());

    nodes[0].ctl(&["node", "activate", "c"]).ok();
    assert_eq!(wait_for_rows(&nodes[0], 1)[0].wanted, 1);
    nodes[2].ctl(disable).ok();
    wait_for_rows(&nodes[0], 0);
}

#[test]
#[ignore = "slow"]
fn endpoints_of_a_node_that_is_down_have_failed_and_a_retired_service_has_no_series() {
    let (mut nodes, _servers) = cluster_with_web();
    nodes[1].kill();
    wait_for_metrics(&nodes[0], 1, Some(1));
    nodes[0].ctl(&["node", "rm", "--force", "b"]).ok();
    wait_for_metrics(&nodes[0], 1, None);
    disable(&nodes[2], &["--wait", "web"]);
    nodes[2].ctl(&["endpoint", "rm", "--wait", "web"]).ok();
    assert!(!nodes[0].get("/metrics").body.contains("service=\"web\""));
}

#[test]
fn new_service_has_no_row_before_its_start_is_over() {
    let node = impatient_node();
    let server = WebServer::start((node.ip, 0), 503, "");
    let url = format!("http://{}/", server.addr);
    node.ctl(&["endpoint", "add", "web", "--port", "80", "--check", &url, "--check-interval", "100ms"]).ok();
    let first = wait_for_rows(&node, 1).remove(0);
    assert!(first.for_s >= 6, "{first:?}");
}

#[test]
#[ignore = "slow"]
fn with_over_a_thousand_services_down_the_status_is_short_and_the_metrics_have_their_limit() {
    let node = impatient_node();
    let endpoint = |name: String, state| json!({ "service": { "name": name }, "task": name, "state": state });
    let healthy = (0..100).map(|n| endpoint(format!("a{n}"), "enabled"));
    let set: Vec<_> = healthy.chain((0..1_000).map(|n| endpoint(format!("b{n}"), "unhealthy"))).collect();
    assert_eq!(node.post("/v1/networks/host/endpoints", &json!({ "set": set }).to_string()).status, 200);
    wait_for_rows(&node, 1_000);

    let text = node.ctl(&["status"]).stdout;
    let section = &text[text.find("Services:   1000 down").unwrap()..];
    assert!(section.lines().count() < 40 && section.contains("and 990 more"), "{text}");
    let report: Value = serde_json::from_str(&node.ctl(&["status", "--format", "json"]).stdout).unwrap();
    assert_eq!(report["services"]["rows"].as_array().unwrap().len(), 1_000);

    let metrics = node.get("/metrics").body;
    let series = |start: &str| metrics.matches(&format!("gossipd_usable_endpoints{{service=\"{start}")).count();
    assert_eq!((series("a"), series("b"), node.metric("gossipd_omitted_services")), (0, 1_000, Some(100.0)));
}

#[test]
fn inspect_shows_all_instances_of_a_service_and_ls_says_why_a_check_fails() {
    let (nodes, servers) = cluster_with_web();
    assert!(nodes[0].ctl(&["endpoint", "ls"]).ok().lines().next().unwrap().ends_with("PORTS"));
    servers[1].set_status(503);
    let table = wait_for_output(&nodes[0], &["endpoint", "ls"], "HTTP status 503");
    let with_reason: Vec<_> = table.lines().filter(|line| line.contains("HTTP status")).collect();
    assert!(table.contains(" PORTS WHY\n") && with_reason.len() == 1, "{table}");
    assert!(with_reason[0].contains(" c Unhealthy "), "{table}");

    let inspect =
        |name: &str| serde_json::from_str::<Vec<Value>>(&nodes[0].ctl(&["endpoint", "inspect", name]).ok()).unwrap();
    let instances = inspect("web");
    assert_eq!(instances.len(), 2);
    assert_eq!(instances.iter().filter(|instance| instance.to_string().contains("HTTP status 503")).count(), 1);

    // No task has the name of this service.
    for task in ["db-1", "db-2"] {
        nodes[0].ctl(&["endpoint", "add", "db", "--port", "5432", "--task", task]).ok();
    }
    assert_eq!([inspect("db").len(), inspect("db-1").len()], [2, 1]);
    let prefix = &instances[0]["id"].as_str().unwrap()[..8];
    nodes[0].ctl(&["endpoint", "add", prefix, "--port", "81", "--task", "like-an-id"]).ok();
    assert_eq!(inspect(prefix)[0]["task"], "like-an-id");
    nodes[0].ctl(&["endpoint", "inspect", "d-b"]).fails(4, &["there is no endpoint \"d-b\""]);
}
