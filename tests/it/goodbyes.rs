//! Machines that shut down, and daemons that restart: whether other nodes use their endpoints.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::thread::sleep;
use std::time::Duration;

use gossipd::record::Status;

use crate::fleet::{Family, Fleet, can_run_fleet};
use crate::harness::{Node, Output, command, in_parallel, start_cluster_on_fixed_ports, wait_all_ready, wait_for};

/// Others probe the machine many times in this time.
const OBSERVED: Duration = Duration::from_secs(2);

/// Waits until a node lists so many usable endpoints.
#[track_caller]
fn wait_for_usable(node: &Node, count: usize) {
    wait_for(&format!("{count} usable endpoints on {}", node.name), || {
        let listed = node.get("/v1/endpoints?usable=true").json();
        if listed["endpoints"].as_array().unwrap().len() == count { Ok(()) } else { Err(listed.to_string()) }
    });
}

#[test]
#[ignore = "needs root and tools"]
fn endpoints_stay_while_a_daemon_restarts_and_go_when_its_machine_is_silent_long_before_it_is_down() {
    if !can_run_fleet() {
        return;
    }
    let mut fleet = Fleet::with(4, Family::V4, |node| node.with_flags(&["--restart-grace", "10m"]));
    fleet.hosts[0].node.init();
    in_parallel(&fleet.hosts[1..], |host| host.node.join(&fleet.hosts[0].node, "worker"));
    wait_all_ready(&fleet.nodes());
    fleet.hosts[3].node.ctl(&["endpoint", "add", "--wait", "web", "--port", "80"]).ok();
    let (streams, name) = (fleet.watch_members(), fleet.hosts[3].node.name.clone());
    let statuses = |at: usize| {
        let own = streams[at].all().into_iter().filter(|seen| seen.host == name);
        let mut statuses: Vec<_> = own.filter_map(|seen| seen.new).collect();
        statuses.dedup();
        statuses
    };

    assert_eq!(fleet.hosts[3].node.terminate(), 0);
    sleep(OBSERVED);
    fleet.hosts[3].node.start();
    assert_eq!(fleet.hosts[3].node.terminate(), 0);
    sleep(OBSERVED);
    (0..3).for_each(|at| assert_eq!(statuses(at), ["ready"]));
    wait_for_usable(&fleet.hosts[0].node, 1);

    fleet.set_link(3, "down");
    fleet.hosts[..3].iter().for_each(|host| wait_for_usable(&host.node, 0));
    sleep(OBSERVED);
    (0..3).for_each(|at| assert_eq!(statuses(at), ["ready", "suspect"]));

    fleet.set_link(3, "up");
    fleet.hosts[3].node.start();
    fleet.hosts.iter().for_each(|host| wait_for_usable(&host.node, 1));
}

/// Runs the stop command of `gossipd-shutdown.service` with a `systemctl` that prints this state, and signals the daemon.
fn stop_shutdown_unit(node: &Node, state: &str) {
    let unit = include_str!("../../deploy/systemd/gossipd-shutdown.service");
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStop=-")).unwrap();
    let systemctl = node.dir().join("systemctl");
    let signal = format!("kill -s PWR {}", node.pid());
    let cases = format!("is-system-running) echo {state} ;; 'kill --signal=SIGPWR gossipd.service') {signal} ;;");
    fs::write(&systemctl, format!("#!/bin/sh\ncase \"$*\" in {cases} esac\n")).unwrap();
    fs::set_permissions(&systemctl, fs::Permissions::from_mode(0o755)).unwrap();
    let path = format!("{}:{}", node.dir().display(), std::env::var("PATH").unwrap());
    let output = Output::of(command("sh").args(["-c", &line.replace("$$", "$")]).env("PATH", path));
    assert_eq!(output.stderr, "");
}

#[test]
#[ignore = "slow"]
fn shutdown_unit_takes_the_endpoints_away_while_the_daemon_runs_but_only_if_the_machine_stops() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    nodes[2].ctl(&["endpoint", "add", "--wait", "web", "--port", "80"]).ok();
    let id = nodes[2].id();
    stop_shutdown_unit(&nodes[2], "running");
    nodes[2].ctl(&["endpoint", "add", "--wait", "db", "--port", "5432"]).ok();
    nodes.iter().for_each(|node| wait_for_usable(node, 2));

    stop_shutdown_unit(&nodes[2], "stopping");
    for node in &nodes {
        wait_for_usable(node, 0);
        let member = node.member(&id).unwrap();
        assert_eq!((member.status, member.is_shutting_down()), (Status::Suspect, true), "{}", node.name);
    }
    // Its programs can still write.
    nodes[2].ctl(&["endpoint", "rm", "--wait", "db"]).ok();

    nodes[2].terminate_and_restart();
    nodes.iter().for_each(|node| wait_for_usable(node, 1));
    assert!(!nodes[0].member(&id).unwrap().is_shutting_down());
}
