//! A node that has heard none of its seeds does not speak for its cluster.

use std::fs;
use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::thread::sleep;
use std::time::Duration;

use super::{Group, joined, wait_for_text};
use crate::fleet::{Family, Fleet, can_run_fleet};
use crate::harness::{Node, start_cluster_on_fixed_ports, unique_ip, wait_all_ready, wait_for, with_fixed_port};
use crate::released_programs::released_programs;

fn is_joined(node: &Node) -> bool {
    node.self_info().cluster.unwrap().joined
}

#[track_caller]
fn wait_until_joined(node: &Node) {
    wait_for("joined", || is_joined(node).then_some(()).ok_or(node.name.clone()));
}

fn register(node: &Node, name: &str) -> String {
    node.ctl(&["register", "get", name]).stdout.trim().to_owned()
}

impl Group {
    /// Seeds at which no node runs follow these nodes.
    fn set_seeds_with_silent(&self, nodes: &[&Node], silent: usize) {
        let silent = (0..silent).map(|_| format!("{}:7946\n", unique_ip()));
        self.write_seeds(&nodes.iter().map(|node| format!("{}\n", node.addr())).chain(silent).collect::<String>());
    }

    /// A manager with the register `release`, whose only seed is the manager itself.
    fn with_release(&self) -> Node {
        let manager = self.form(&["m1"], &[]).remove(0);
        wait_for_text(&manager, "Findings: none", true);
        manager.ctl(&["register", "set", "release", "v7"]).ok();
        manager
    }
}

#[test]
#[ignore = "slow"]
fn new_group_with_silent_seeds_joins_only_with_the_state_of_its_cluster() {
    let group = Group::prepare();
    let (manager, zone) = (group.with_release(), group.with_other_seeds());
    let founder = zone.member("m2");
    zone.set_seeds_with_silent(&[&founder], 3);
    let [second, worker] = ["m3", "w1"].map(|name| zone.member(name));
    wait_all_ready(&[&founder, &second, &worker]);
    for node in [&founder, &second, &worker] {
        assert!(!is_joined(node), "{}", node.name);
        assert_eq!(node.get("/v1/health?strict=true").status, 503);
    }
    wait_for_text(&worker, "most of its seeds (join.remotes) have not answered", true);
    let refused = second.put("/v1/registers/release", r#"{"value":"v1","if_version":0,"wait":"100ms"}"#);
    assert!(refused.status == 503 && refused.body.contains("waits for its seeds"), "{refused:?}");

    let waiting = std::thread::scope(|scope| {
        let write = || founder.put("/v1/registers/release", r#"{"value":"v1","if_version":0,"wait":"2m"}"#);
        let waiting = scope.spawn(write);
        zone.set_seeds_with_silent(&[&manager], 3);
        for node in [&worker, &second, &founder] {
            wait_until_joined(node);
            assert_eq!(register(node, "release"), "v7", "{}", node.name);
        }
        waiting.join().unwrap()
    });
    assert_eq!(waiting.status, 409);
}

#[test]
#[ignore = "slow"]
fn registers_of_a_lone_founder_lose_against_those_of_an_older_cluster() {
    let group = Group::prepare();
    let (manager, zone) = (group.with_release(), group.with_other_seeds());
    // A cluster counts as older after 10 s.
    sleep(Duration::from_secs(11));
    zone.set_seeds_with_silent(&[], 2);
    let founder = with_fixed_port(Node::new("m2")).with_config(&zone.config("m2"));
    let mut founder = founder.wrapped_in(&["env", "GOSSIPD_TEST_SPEEDUP=10"]);
    founder.start();
    wait_for_text(&founder, "Managers:", true);
    wait_until_joined(&founder);
    founder.wait_for_log(&["most seeds have not answered in time"]);
    founder.terminate_and_restart();
    wait_for_text(&founder, "founder-alone", true);
    assert_eq!(founder.put("/v1/registers/release", r#"{"value":"v1","if_version":0}"#).status, 200);
    for (name, value) in [("release", "v2"), ("own", "1")] {
        founder.ctl(&["register", "set", name, value]).ok();
        assert_eq!(register(&founder, name), value);
    }
    let together = r#"{"registers":[{"name":"release","value":"v3"},{"name":"other","value":"1"}]}"#;
    assert_eq!(founder.post("/v1/registers", together).status, 200);
    assert_eq!(register(&founder, "release"), "v3");

    zone.set_seeds_with_silent(&[&manager], 2);
    wait_for("the merge", || {
        let found = [register(&founder, "release"), register(&manager, "own")];
        if found == ["v7", "1"] { Ok(()) } else { Err(found.join(" ")) }
    });
    wait_for_text(&founder, "Findings: none", true);
    founder.ctl(&["register", "set", "release", "v8", "--wait"]).ok();
    assert_eq!(register(&manager, "release"), "v8");
}

#[test]
#[ignore = "slow"]
fn managers_are_alone_until_most_seeds_have_answered_once() {
    let group = Group::prepare();
    let founder = group.member("m1");
    group.set_seeds_with_silent(&[&founder], 2);
    let mut second = group.member("m2");
    group.set_seeds_with_silent(&[&founder, &second], 2);
    wait_all_ready(&[&founder, &second]);
    for manager in [&founder, &second] {
        wait_for_text(manager, "founder-alone", true);
    }
    group.set_seeds_with_silent(&[&founder, &second], 1);
    for manager in [&founder, &second] {
        wait_for_text(manager, "Findings: none", true);
    }
    founder.wait_for_log(&["most seeds are in the group of this node"]);
    drop(founder);
    second.terminate_and_restart();
    assert!(!wait_for_text(&second, "members-down", true).contains("founder-alone"));
}

#[test]
fn founder_with_an_unreadable_file_of_seeds_waits_until_it_is_corrected() {
    let group = Group::prepare();
    let (manager, zone) = (group.member("m1"), group.with_other_seeds());
    let founders = [&b"\"10.0.0.1\"\n"[..], b"10.0.0.1 \xfc\n"].map(|text| {
        fs::write(zone.file("seeds"), text).unwrap();
        let founder = zone.start("m2");
        wait_for_text(&founder, "cannot read its seeds", true);
        assert!(!founder.is_member_on_disk());
        founder.signal(nix::sys::signal::Signal::SIGSTOP);
        founder
    });
    zone.set_seeds([&manager]);
    founders.iter().for_each(|founder| founder.signal(nix::sys::signal::Signal::SIGCONT));
    let [first, second] = founders.map(joined);
    wait_all_ready(&[&manager, &first, &second]);
}

#[test]
#[ignore = "slow"]
fn node_has_synced_when_all_other_members_are_removed_and_after_its_restart() {
    let mut nodes = start_cluster_on_fixed_ports(&["m", "w1", "w2"]);
    nodes[0].terminate();
    nodes.truncate(1);
    let manager = &mut nodes[0];
    manager.start();
    wait_for_text(manager, "2 members are down", true);
    manager.ctl(&["node", "rm", "w1"]).ok();
    assert!(!is_joined(manager));
    manager.ctl(&["node", "rm", "w2"]).ok();
    wait_for_text(manager, "Findings: none", true);
    for _ in 0..2 {
        manager.terminate_and_restart();
        wait_for_text(manager, "Findings: none", true);
    }
}

#[test]
#[ignore = "needs the released programs"]
fn new_founder_has_joined_when_it_has_the_state_of_a_released_node() {
    let Some(released) = released_programs() else { return };
    let group = Group::prepare();
    let mut manager = with_fixed_port(Node::new("m1")).with_programs(&released).with_config(&group.config("m1"));
    manager.start();
    let (manager, zone) = (joined(manager), group.with_other_seeds());
    group.set_seeds_with_silent(&[&manager], 0);
    wait_until_joined(&manager);
    manager.ctl(&["register", "set", "release", "v7"]).ok();
    let founder = zone.member("m2");
    for name in ["release", "own"] {
        founder.ctl(&["register", "set", name, "v1"]).ok();
    }
    zone.set_seeds_with_silent(&[&manager], 2);
    founder.wait_for_log(&["the state of a member that has joined"]);
    assert_eq!(
        [register(&founder, "release"), register(&manager, "release"), register(&manager, "own")],
        ["v7", "v7", "v1"]
    );
    wait_until_joined(&zone.member("w1"));
}

#[test]
#[ignore = "needs root and tools"]
fn seed_at_the_loopback_address_of_its_own_name_counts_as_the_founder() {
    if !can_run_fleet() {
        return;
    }
    let group = Group::prepare();
    group.write_seeds("127.0.1.1");
    let fleet = Fleet::with(1, Family::V4, |node| node.with_config(&group.config("m1")));
    fleet.hosts[0].node.wait_for_log(&["most seeds are in the group of this node"]);
    wait_for_text(&fleet.hosts[0].node, "Findings: none", true);
}

#[test]
fn conditional_write_without_wait_waits_with_its_founder_unless_its_client_hangs_up() {
    let group = Group::prepare();
    let founder = group.member("m1");
    let body = r#"{"value":"v1","if_version":0}"#;
    let mut impatient = UnixStream::connect(founder.socket()).unwrap();
    write!(
        impatient,
        "PUT /v1/registers/dropped HTTP/1.1\r\nHost: gossipd\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
    .unwrap();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| founder.put("/v1/registers/release", body));
        // Longer than a write waits on any other node.
        sleep(Duration::from_secs(6));
        drop(impatient);
        assert!(!is_joined(&founder));
        group.set_seeds([&founder]);
        assert_eq!(waiting.join().unwrap().status, 200);
    });
    assert_eq!(founder.ctl(&["register", "ls", "-q"]).ok(), "release\n");
}
