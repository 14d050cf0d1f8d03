//! Real daemons whose probes cannot decide at first: routes that end the way, and firewalls that let in only TCP.

use gossipd::api::FindingCode;
use serde_json::Value;

use crate::fleet::{Fleet, can_run_fleet};
use crate::harness::{Node, wait_all_ready, wait_for};

/// The text of a finding, or else all findings.
fn finding(node: &Node, code: FindingCode) -> Result<String, String> {
    let findings = node.get("/v1/status").json()["findings"].clone();
    let found = findings.as_array().unwrap().iter().find(|finding: &&Value| finding["code"] == code.word());
    found.map(|finding| finding["what"].to_string()).ok_or_else(|| findings.to_string())
}

#[test]
#[ignore = "needs root and tools"]
fn dead_node_beside_blocked_udp_is_suspect_with_a_finding_that_each_remedy_ends() {
    if !can_run_fleet() {
        return;
    }
    let fleet = Fleet::formed(4);
    let streams = fleet.watch_members();
    let [manager, blocked, removed, dead] = [0, 1, 2, 3].map(|at| &fleet.hosts[at].node);
    fleet.hosts[1].drops("in", "meta l4proto udp");
    let cost = wait_for("the finding udp-blocked", || finding(blocked, FindingCode::UdpBlocked));
    assert!(cost.contains("its tasks do not move"), "{cost}");

    [2, 3].into_iter().for_each(|at| fleet.set_link(at, "down"));
    for stream in &streams[..2] {
        [removed, dead].into_iter().for_each(|node| _ = stream.sees(&node.name, "suspect"));
    }
    let names = |node: &Node, expected: &[&Node]| {
        let what = finding(node, FindingCode::MembersSuspect)?;
        let is_right = [blocked, removed, dead]
            .iter()
            .all(|other| what.contains(&other.name) == expected.iter().any(|expected| expected.name == other.name));
        if is_right { Ok(()) } else { Err(what) }
    };
    wait_for("both suspects, and the cause", || names(manager, &[removed, dead, blocked]));

    manager.ctl(&["node", "rm", "--force", &removed.name]).ok();
    wait_for("one suspect to be left", || names(manager, &[dead, blocked]));
    fleet.hosts[1].heals();
    for (stream, node) in streams.iter().zip([manager, blocked]) {
        stream.sees(&dead.name, "down");
        wait_for("the finding to end", || finding(node, FindingCode::MembersSuspect).map_or(Ok(()), Err));
        stream.assert_affected_only(&[&removed.name, &dead.name]);
    }
}

#[test]
#[ignore = "needs root and tools"]
fn site_behind_a_blackhole_or_prohibit_route_is_down_until_the_route_goes() {
    if !can_run_fleet() {
        return;
    }
    let fleet = Fleet::formed(4);
    let pairs = || [0, 1].into_iter().flat_map(|one| [2, 3].map(|other| [(one, other), (other, one)])).flatten();
    for kind in ["blackhole", "prohibit"] {
        let streams = fleet.watch_members();
        let routes = |verb| {
            for (from, to) in pairs() {
                fleet.hosts[from].namespace.run(&format!("ip route {verb} {kind} {}", fleet.hosts[to].v4()));
            }
        };
        routes("add");
        pairs().for_each(|(from, to)| _ = streams[from].sees(&fleet.hosts[to].node.name, "down"));
        routes("del");
        wait_all_ready(&fleet.nodes());
    }
}
