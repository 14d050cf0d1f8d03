//! A tag such as `primary` loses its endpoint, while its service keeps others.

use gossipd::api::{RegisteredState, ServiceCause};

use crate::harness::{Node, disable, start_cluster_on_fixed_ports, wait_for};
use crate::lost_services::report;
use crate::web::WebServer;

/// Three nodes. The last two have the entries `primary` and `replica` of `pg`, and only `b` passes the check of the first.
fn database() -> (Vec<Node>, Vec<WebServer>) {
    let nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    let mut servers = Vec::new();
    for (node, status) in nodes[1..].iter().zip([200, 503]) {
        let server = WebServer::start((node.ip, 0), status, "");
        let url = format!("http://{}/", server.addr);
        let add = ["endpoint", "add", "pg", "--port", "80", "--task"];
        node.ctl(&[&add[..], &["primary", "--tag", "Primary", "--check", &url]].concat()).ok();
        node.ctl(&[&add[..], &["replica", "--tag", "replica"]].concat()).ok();
        servers.push(server);
    }
    wait_for_primary(&nodes[0], Some(RegisteredState::Ready));
    (nodes, servers)
}

/// Waits for the state of the tag. Only a tag that is down has a row, a metric, and the exit code of a problem.
#[track_caller]
fn wait_for_primary(node: &Node, expected: Option<RegisteredState>) {
    let is_down = expected == Some(RegisteredState::Down);
    wait_for(&format!("the primary to be {expected:?}"), || {
        let report = report(node);
        let tags = report.registered.iter().flatten().flat_map(|service| &service.tags);
        let state = tags.into_iter().find(|tag| tag.name == "primary").map(|tag| tag.state);
        let has_metric = node.metric("gossipd_tag_down{service=\"pg\",tag=\"primary\"}").is_some();
        let is_right = state == expected && report.rows.len() == usize::from(is_down) && has_metric == is_down;
        if is_right && report.registered.is_some() { Ok(()) } else { Err(format!("{report:?}")) }
    });
}

#[test]
#[ignore = "slow"]
fn tag_is_down_when_its_endpoint_fails_and_no_other_takes_over() {
    let (nodes, servers) = database();
    servers[0].set_status(503);
    wait_for_primary(&nodes[0], Some(RegisteredState::Suspect));
    wait_for_primary(&nodes[0], Some(RegisteredState::Down));
    let row = report(&nodes[0]).rows.remove(0);
    assert_eq!((row.full_name().as_str(), row.cause, row.nodes.len()), ("primary.pg", ServiceCause::CheckFailing, 1));
    let status = nodes[0].ctl(&["status", "--services"]);
    assert!(status.code == 11 && status.stdout.contains("down      primary.pg   0 of 1 "), "{}", status.stdout);

    servers[1].set_status(200);
    wait_for_primary(&nodes[0], Some(RegisteredState::Ready));
}

#[test]
fn tag_on_a_node_that_is_down_stays_down_across_a_restart_of_the_observer() {
    let (mut nodes, _servers) = database();
    nodes[1].kill();
    wait_for_primary(&nodes[0], Some(RegisteredState::Down));
    nodes[0].terminate_and_restart();
    wait_for_primary(&nodes[0], Some(RegisteredState::Down));
    nodes[0].ctl(&["node", "rm", "--force", "b"]).ok();
    wait_for_primary(&nodes[0], None);
}

#[test]
fn failed_tag_is_not_judged_yet_after_a_restart_of_the_observer() {
    let (mut nodes, servers) = database();
    servers[0].set_status(503);
    wait_for_primary(&nodes[0], Some(RegisteredState::Suspect));
    nodes[0].terminate_and_restart();
    wait_for_primary(&nodes[0], Some(RegisteredState::Starting));
    let status = nodes[0].ctl(&["status", "--services"]);
    assert!(status.code == 10 && status.stdout.contains("1 not judged yet"), "{}", status.stdout);
}

#[test]
fn tag_that_is_drained_disabled_or_removed_is_not_down_beside_a_failing_standby() {
    let (nodes, _servers) = database();
    assert_eq!(nodes[0].ctl(&["node", "drain", "--force", "b"]).code, 0);
    wait_for_primary(&nodes[0], Some(RegisteredState::Drained));
    assert_eq!(nodes[0].ctl(&["node", "activate", "b"]).code, 0);
    disable(&nodes[1], &["primary"]);
    wait_for_primary(&nodes[0], Some(RegisteredState::Disabled));
    assert_eq!(nodes[1].ctl(&["endpoint", "rm", "primary"]).code, 0);
    wait_for_primary(&nodes[0], None);
}
