//! A broken link between two regions or two nodes while others reach both ends, with real daemons.

use std::time::Instant;

use gossipd::api::FindingCode;
use serde_json::Value;

use crate::far_apart::spread;
use crate::fleet::{Family, Fleet, Host, can_run_fleet};
use crate::harness::{Node, in_parallel, wait_all_ready, wait_for};
use crate::sandbox::has_programs;

const NAMES: [&str; 3] = ["fra", "nyc", "sgp"];
/// The region of each host. Both large regions have a quorum of their own.
const REGION_OF: [usize; 8] = [0, 0, 0, 1, 1, 1, 2, 2];
const FRA: [usize; 3] = [0, 1, 2];
const NYC: [usize; 3] = [3, 4, 5];
/// Time from one region to another, in milliseconds.
const DELAYS_MS: [[u64; 3]; 3] = [[0, 42, 80], [42, 0, 115], [80, 115, 0]];

/// Waits until DNS on a host answers with the addresses of these hosts.
#[track_caller]
fn wait_for_addresses(fleet: &Fleet, at: usize, service: &str, hosts: &[usize]) {
    let expected: Vec<_> = hosts.iter().map(|host| fleet.hosts[*host].v4()).collect();
    wait_for(&format!("{service} to be {expected:?} on host {at}"), || {
        let question = format!("dig +short @127.0.0.1 -p 8600 {service}.service.gossip.internal");
        let answer = fleet.hosts[at].namespace.run(&question);
        let mut addresses: Vec<_> = answer.lines().collect();
        addresses.sort_unstable();
        if addresses == expected { Ok(()) } else { Err(answer) }
    });
}

/// The text of the finding `link-broken`, if the host has it.
fn finding(host: &Host) -> Option<String> {
    let status = host.node.get("/v1/status").json();
    let is_meant = |finding: &&Value| finding["code"] == FindingCode::LinkBroken.word();
    status["findings"].as_array().unwrap().iter().find(is_meant).map(|finding| finding["what"].to_string())
}

fn wait_for_distances(node: &Node) {
    wait_for(&format!("{} to measure all members", node.name), || {
        let members = node.members()?;
        let is_known = members.iter().all(|member| member.is_self || member.rtt_us.is_some());
        if is_known { Ok(()) } else { Err(format!("{members:?}")) }
    });
}

#[test]
#[ignore = "needs root and tools"]
fn no_node_is_down_and_both_sides_avoid_the_endpoints_behind_the_link_until_it_heals() {
    if !can_run_fleet() || !has_programs(&["dig"]) {
        return;
    }
    let fleet = Fleet::with(REGION_OF.len(), Family::V4, |node| node.with_flags(&["--dns-listen", "127.0.0.1:8600"]));
    spread(&fleet, &REGION_OF, DELAYS_MS);
    let manager = &fleet.hosts[0].node;
    manager.init();
    in_parallel(&fleet.hosts[1..], |host| host.node.join(manager, "worker"));
    wait_all_ready(&fleet.nodes());
    in_parallel(fleet.hosts.iter().zip(REGION_OF), |(host, region)| {
        manager.ctl(&["node", "update", "--label-add", &format!("region={}", NAMES[region]), &host.node.name]).ok();
        wait_for_distances(&host.node);
    });
    for (at, service) in [(0, "web"), (3, "web"), (6, "web"), (4, "db")] {
        fleet.hosts[at].node.ctl(&["endpoint", "add", "--wait", service, "--port", "80"]).ok();
    }
    let streams = fleet.watch_members();

    in_parallel([(FRA, NYC), (NYC, FRA)], |(from, to)| fleet.cut(&from, &to));
    let cut = Instant::now();
    for at in FRA.into_iter().chain(NYC) {
        wait_for(&format!("host {at} to name the link"), || {
            let expected = if at < 3 { "region fra to region nyc (swarm" } else { "region nyc to region fra (swarm" };
            let text = finding(&fleet.hosts[at]).unwrap_or_default();
            if text.contains(expected) && text.matches("swarm").count() == 3 { Ok(()) } else { Err(text) }
        });
    }
    let marked = streams.iter().flat_map(|stream| {
        let is_mark = |line: &Value| line["new"]["metadata"] != line["old"]["metadata"];
        stream.all().into_iter().filter(move |seen| is_mark(&seen.line)).map(|seen| seen.at)
    });
    println!("all nodes avoid the broken link after {:?}", marked.max().unwrap() - cut);
    wait_for_addresses(&fleet, 1, "web", &[0, 6]);
    wait_for_addresses(&fleet, 4, "web", &[3, 6]);
    wait_for_addresses(&fleet, 7, "web", &[0, 3, 6]);
    wait_for_addresses(&fleet, 1, "db", &[4]);
    let node = &fleet.hosts[1].node;
    wait_for("a backup server, and all endpoints to be usable", || {
        let text = node.ctl(&["render", "--template", "nginx", "--service", "web", "--output", "-", "--once"]).ok();
        let backups: Vec<_> = text.lines().filter(|line| line.contains("backup")).collect();
        let usable = node.get("/v1/endpoints?usable=true").json()["endpoints"].as_array().unwrap().len();
        let is_right = backups.len() == 1 && backups[0].contains(&fleet.hosts[3].v4()) && usable == 4;
        if is_right { Ok(()) } else { Err(format!("{usable} usable: {text}")) }
    });
    wait_for("the column REACH", || {
        let table = node.ctl(&["members", "--wide"]).ok();
        let indirect: Vec<_> = table.lines().filter(|line| line.ends_with(" indirect")).collect();
        if indirect.len() == 3 && indirect.iter().all(|line| line.contains(" nyc ")) { Ok(()) } else { Err(table) }
    });
    let degraded = node.get("/v1/health").json()["degraded"].to_string();
    assert!(!degraded.contains(FindingCode::LinkBroken.word()), "{degraded}");

    FRA.into_iter().chain(NYC).for_each(|at| fleet.hosts[at].heals());
    wait_for_addresses(&fleet, 1, "web", &[0, 3, 6]);
    for (host, stream) in fleet.hosts.iter().zip(&streams) {
        wait_for("the finding to end", || finding(host).map_or(Ok(()), Err));
        stream.assert_affected_only(&[]);
    }
}

#[test]
#[ignore = "needs root and tools"]
fn near_member_behind_a_broken_link_comes_last_until_the_setting_of_the_finding_turns_that_off() {
    if !can_run_fleet() || !has_programs(&["dig"]) {
        return;
    }
    let mut fleet = Fleet::with(4, Family::V4, |node| node.with_flags(&["--dns-listen", "127.0.0.1:8600"]));
    let manager = &fleet.hosts[3].node;
    manager.init();
    in_parallel(&fleet.hosts[..3], |host| host.node.join(manager, "worker"));
    wait_all_ready(&fleet.nodes());
    for at in [0, 1, 2] {
        fleet.hosts[at].node.ctl(&["endpoint", "add", "--wait", "web", "--port", "80"]).ok();
    }

    fleet.cut(&[0], &[1]);
    fleet.cut(&[1], &[0]);
    wait_for_addresses(&fleet, 0, "web", &[0, 2]);
    wait_for_addresses(&fleet, 1, "web", &[1, 2]);
    wait_for_addresses(&fleet, 3, "web", &[0, 1, 2]);
    assert!(finding(&fleet.hosts[0]).unwrap().contains(&fleet.hosts[1].node.name));

    // The confirmations of the member behind the link come through a third one.
    let (node, behind) = (&fleet.hosts[0].node, fleet.hosts[1].node.id());
    node.ctl(&["endpoint", "add", "--wait=2m", "api", "--port", "81"]).ok();
    assert_eq!(fleet.hosts[1].node.ctl(&["endpoint", "ls", "-q", "--service", "api"]).ok().lines().count(), 1);
    for availability in ["pause", "active"] {
        let manager = &fleet.hosts[3].node;
        let asker = if availability == "pause" { node } else { manager };
        asker.ctl(&["node", "update", "--availability", availability, "--wait=2m", &node.name]).ok();
        let seen = fleet.hosts[1].node.member(&node.id()).unwrap().availability;
        assert_eq!(seen.map(|seen| seen.word()), Some(availability));
    }

    let status = fleet.hosts[0].node.get("/v1/status").json();
    let found = status["findings"].as_array().unwrap().iter().find(|found| found["code"] == "link-broken").unwrap();
    assert_eq!(found["nodes"], serde_json::json!([behind]));
    let setting = found["remedy"].as_str().unwrap().split('\'').nth(1).unwrap();
    fleet.hosts[0].node.set_config(setting);
    fleet.hosts[0].node.terminate_and_restart();
    wait_for_addresses(&fleet, 0, "web", &[0, 1, 2]);

    // The second of two later checks ends after the check that the restarted node would have made.
    for at in [2, 3] {
        fleet.cut(&[1], &[at]);
        wait_for_addresses(&fleet, at, "web", &[0, 2]);
        fleet.hosts[at].heals();
        wait_for_addresses(&fleet, at, "web", &[0, 1, 2]);
    }
    assert_eq!(finding(&fleet.hosts[0]), None);
    wait_for_addresses(&fleet, 0, "web", &[0, 1, 2]);
}
