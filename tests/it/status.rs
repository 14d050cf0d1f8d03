//! `gossipctl status`, and the same findings in `GET /v1/health` and in the metrics.

use gossipd::api::{FindingCode, StatusReport};
use gossipd::record::Status;
use nix::sys::signal::Signal;

use crate::fleet::Fleet;
use crate::harness::{
    Node, Output, form_cluster, start_cluster, start_cluster_on_fixed_ports, wait_contacts_stored, wait_for,
    wait_for_output, wait_for_status, with_fixed_port,
};
use crate::sandbox::can_use_namespaces;

#[track_caller]
fn read(output: &Output) -> StatusReport {
    serde_json::from_str(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:#?}"))
}

/// Waits until `node` reports exactly these findings. `slow` is ignored, because a busy host causes it.
#[track_caller]
fn wait_findings(node: &Node, codes: &[&str]) -> StatusReport {
    wait_for(&format!("{} to report {codes:?}", node.name), || {
        let output = node.ctl(&["status", "--format", "json"]);
        let report = read(&output);
        let found = report.findings.iter().map(|finding| finding.code).filter(|code| *code != FindingCode::Slow);
        if found.map(FindingCode::word).eq(codes.iter().copied()) { Ok(report) } else { Err(output.stdout) }
    })
}

/// The value of a finding's metric.
fn metric(node: &Node, code: &str, severity: &str) -> Option<f64> {
    node.metric(&format!("gossipd_findings{{code=\"{code}\",severity=\"{severity}\"}}"))
}

#[test]
fn status_outside_a_cluster_suggests_init_and_join() {
    let mut node = Node::started("alone");
    let output = node.ctl(&["status"]);
    assert_eq!(output.code, 10, "{output:#?}");
    for text in ["Cluster:    none", "in no cluster", "gossipctl init", "gossipctl join"] {
        assert!(output.stdout.contains(text), "{text}: {output:#?}");
    }
    assert_eq!(metric(&node, "not-in-cluster", "warning"), Some(1.0));
    node.init();
    wait_findings(&node, &[]);
    assert_eq!(metric(&node, "not-in-cluster", "warning"), Some(0.0));
    node.terminate();
    node.ctl(&["status"]).fails(3, &["gossipd"]);
}

#[test]
fn status_has_no_findings_in_a_healthy_cluster_and_names_failed_members() {
    let mut nodes = start_cluster(&["a", "b", "c"]);
    let report = wait_findings(&nodes[1], &[]);
    let of = report.cluster.unwrap();
    assert_eq!((of.nodes.ready, of.managers.total, of.managers.reachable), (3, 1, 1));
    let id = nodes[2].id();
    nodes[2].kill();
    wait_for_status(&nodes[1], &id, Status::Down);
    let report = wait_findings(&nodes[1], &["members-down"]);
    assert!(report.findings[0].what.ends_with("1 member is down: c"), "{report:#?}");
    // Without a manager, workers cannot renew their certificates.
    let id = nodes[0].id();
    nodes[0].kill();
    wait_for_status(&nodes[1], &id, Status::Down);
    wait_findings(&nodes[1], &["managers-down", "members-down"]);
    assert_eq!(metric(&nodes[1], "managers-down", "problem"), Some(1.0));
    // Findings about other nodes do not make this node degraded.
    let health = nodes[1].get("/v1/health").json();
    assert!(!health["degraded"].to_string().contains("down"), "{health}");
}

#[test]
fn node_restarted_alone_names_the_missing_members_and_can_remove_one() {
    // With fixed ports, the nodes find each other after the restart.
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    let ids: Vec<_> = nodes.iter().map(Node::id).collect();
    wait_contacts_stored(&nodes[0], &[&nodes[1], &nodes[2]]);
    nodes.iter_mut().for_each(Node::kill);
    nodes[0].start();
    for id in &ids[1..] {
        let member = wait_for_status(&nodes[0], id, Status::Down);
        assert!(member.hostname.is_some() && member.role.is_some(), "{member:?}");
    }
    let report = wait_findings(&nodes[0], &["not-synced", "members-down"]);
    assert!(report.findings[1].what.starts_with("2 members are down: "), "{report:#?}");
    assert!(nodes[0].ctl(&["node", "inspect", "b"]).ok().contains(&ids[1]));
    nodes[0].ctl(&["node", "rm", "--force", "b"]).ok();
    let report = wait_findings(&nodes[0], &["not-synced", "members-down"]);
    assert!(report.findings[1].what.ends_with("1 member is down: c"), "{report:#?}");
    nodes[2].start();
    wait_for_status(&nodes[0], &ids[2], Status::Ready);
    wait_findings(&nodes[0], &[]);
}

/// A manager whose finding `members-flapping` ends after 30 s, and two workers.
fn cluster_for_outages() -> Vec<Node> {
    let manager = Node::new("a").wrapped_in(&["env", "GOSSIPD_TEST_SPEEDUP=10"]);
    let mut nodes = Vec::from([manager, Node::new("b"), Node::new("c")].map(with_fixed_port));
    for node in &mut nodes {
        node.start();
    }
    form_cluster(&nodes);
    nodes
}

fn flapping(node: &Node) -> Result<String, String> {
    let findings = read(&node.ctl(&["status", "--format", "json"])).findings;
    let found = findings.iter().find(|finding| finding.code == FindingCode::MembersFlapping);
    found.map(|finding| finding.what.clone()).ok_or_else(|| format!("{findings:?}"))
}

/// Kills and starts the last node until the first node reports that it flaps.
fn crash_until_reported(nodes: &mut [Node]) {
    let id = nodes[2].id();
    let mut crashes = 0;
    let what = wait_for("the finding", || {
        nodes[2].kill();
        wait_for_status(&nodes[0], &id, Status::Down);
        nodes[2].start();
        wait_for_status(&nodes[0], &id, Status::Ready);
        crashes += 1;
        flapping(&nodes[0])
    });
    assert!(crashes >= 3 && what.contains(": c ("), "{crashes}: {what}");
}

#[test]
#[ignore = "slow"]
fn member_that_crashes_again_and_again_is_a_warning_until_it_keeps_running() {
    let mut nodes = cluster_for_outages();
    crash_until_reported(&mut nodes);
    // This node needs five minutes to forget.
    wait_findings(&nodes[1], &["members-flapping"]);
    assert_eq!(nodes[1].ctl(&["status"]).code, 10);
    assert_eq!(metric(&nodes[1], "members-flapping", "warning"), Some(1.0));
    wait_for_output(&nodes[1], &["history", "--node", "c"], "node c down, ");
    wait_findings(&nodes[0], &[]);
}

#[test]
fn removal_of_a_flapping_member_ends_its_warning() {
    let mut nodes = cluster_for_outages();
    crash_until_reported(&mut nodes);
    wait_findings(&nodes[1], &["members-flapping"]);
    nodes[0].ctl(&["node", "rm", "--force", "c"]).ok();
    wait_findings(&nodes[1], &[]);
}

#[test]
fn member_that_announces_its_reboots_does_not_flap() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    let id = nodes[2].id();
    for _ in 0..4 {
        nodes[2].signal(Signal::SIGPWR);
        wait_for("the announcement", || {
            let member = nodes[0].member(&id)?;
            if member.is_shutting_down() { Ok(()) } else { Err(format!("{member:?}")) }
        });
        nodes[2].kill();
        wait_for_status(&nodes[0], &id, Status::Down);
        nodes[2].start();
        wait_for_status(&nodes[0], &id, Status::Ready);
    }
    assert_eq!(flapping(&nodes[0]).ok(), None);
}

#[test]
fn reload_with_a_mistake_that_would_stop_the_next_start_is_a_warning_until_the_file_is_corrected() {
    let mut node = Node::started("a");
    node.set_config("profil = \"lan\"");
    node.signal(Signal::SIGHUP);
    wait_findings(&node, &["not-in-cluster", "config-invalid"]);
    node.init();
    for (slip, named) in [
        ("profil = \"lan\"", "gossipd.toml"),
        ("api.group = \"no-such-group\"", "no-such-group"),
        ("data_path_addr = \"eht1\"", "eht1"),
    ] {
        node.set_config(slip);
        node.signal(Signal::SIGHUP);
        let report = wait_findings(&node, &["config-invalid"]);
        assert!(report.findings.iter().any(|finding| finding.what.contains(named)), "{report:#?}");
        assert_eq!(node.ctl(&["status"]).code, 10);
        // What 'systemctl reload gossipd' does.
        node.set_config("");
        node.signal(Signal::SIGHUP);
        wait_findings(&node, &[]);
    }
    node.terminate_and_restart();
}

#[test]
fn removed_node_reports_who_removed_it_and_why() {
    let nodes = start_cluster(&["a", "b"]);
    nodes[0].ctl(&["node", "rm", "--force", "--reason", "sold", "b"]).ok();
    let report = wait_findings(&nodes[1], &["removed"]);
    assert!(report.cluster.is_none() && report.findings[0].what.contains("(sold)"), "{report:#?}");
    assert_eq!(nodes[1].ctl(&["status"]).code, 11);
    assert_eq!(nodes[1].get("/v1/health").status, 200);
    let health = nodes[1].get("/v1/health?strict=true");
    assert_eq!((health.status, &health.json()["degraded"]), (503, &serde_json::json!(["removed"])));
}

#[test]
#[ignore = "needs root and tools"]
fn isolation_and_a_missing_address_are_reported() {
    if !can_use_namespaces(&["ip", "nft", "unshare", "nsenter"]) {
        return;
    }
    let fleet = Fleet::formed(3);
    let host = &fleet.hosts[1];
    host.node.ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    let usable = || host.node.metric("gossipd_usable_endpoints{service=\"web\"}");
    assert_eq!(usable(), Some(1.0));
    host.drops("in", "iifname eth1");
    let isolated = wait_findings(&host.node, &["isolated"]);
    assert!(isolated.findings[0].remedy.contains("7946/udp"), "{isolated:#?}");
    assert_eq!(host.node.get("/v1/health?strict=true").status, 503);
    // Its lists may be out of date.
    wait_for_output(&host.node, &["status"], "Services: unknown: this node is isolated");
    assert_eq!(usable(), None);
    host.heals();
    wait_findings(&host.node, &[]);
    host.namespace.sh("ip addr flush dev eth1");
    wait_for("the lost address to be reported", || {
        let report = read(&host.node.ctl(&["status", "--format", "json"]));
        let is_there = report.findings.iter().any(|finding| finding.code == FindingCode::AddressMissing);
        if is_there { Ok(()) } else { Err(format!("{report:#?}")) }
    });
}
