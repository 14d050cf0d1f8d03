//! A registered service ends on purpose, which triggers no alert. Or a reboot stops it, and it has to come back.

use std::fs;

use gossipd::record::Status;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::harness::{
    Node, Output, Running, disable, drain_last_endpoint, form_cluster, present_programs, start_cluster, wait_for,
    wait_for_output, wait_for_status, with_fixed_port,
};
use crate::lost_services::{add, report, wait_for_services};
use crate::released_programs::released_programs;

/// Two nodes that keep their addresses, and divide their long waits by `speedup`.
fn pair(speedup: u32) -> [Node; 2] {
    let variable = format!("GOSSIPD_TEST_SPEEDUP={speedup}");
    let mut nodes = ["a", "b"].map(|name| with_fixed_port(Node::new(name)).wrapped_in(&["env", &variable]));
    for node in &mut nodes {
        node.start();
    }
    form_cluster(&nodes);
    nodes
}

fn wrap(node: &Node, service: &str, options: &[&str]) -> Running {
    let arguments = [&["endpoint", "add", service, "--port", "80"], options, &["--", "sleep", "600"]].concat();
    Running::start(&mut node.ctl_command(&arguments))
}

fn stop(mut wrapper: Running) {
    kill(Pid::from_raw(i32::try_from(wrapper.0.id()).unwrap()), Signal::SIGTERM).unwrap();
    wrapper.0.wait().unwrap();
}

/// Reboots the second node as systemd does. The wrapped commands do not start again.
fn reboot(nodes: &mut [Node; 2], wrappers: Vec<Running>) {
    let id = nodes[1].id();
    nodes[1].signal(Signal::SIGPWR);
    wait_for("the announcement", || nodes[0].member(&id)?.is_shutting_down().then_some(()).ok_or_else(String::new));
    for wrapper in wrappers {
        stop(wrapper);
    }
    nodes[1].terminate_and_restart();
    wait_for_status(&nodes[0], &id, Status::Ready);
}

fn gone_metric(node: &Node, service: &str) -> Option<f64> {
    node.metric(&format!("gossipd_service_gone{{service=\"{service}\"}}"))
}

#[test]
fn wrapped_command_is_gone_only_if_it_fails() {
    let nodes = start_cluster(&["a", "b"]);
    for (service, code) in [("export", 0), ("queue", 3)] {
        let script = format!("sleep 0.5; exit {code}");
        assert_eq!(nodes[1].ctl(&["endpoint", "add", service, "--port", "80", "--", "sh", "-c", &script]).code, code);
    }
    for node in &nodes {
        wait_for_services(node, "queue gone");
        assert_eq!([gone_metric(node, "export"), gone_metric(node, "queue")], [None, Some(1.0)]);
    }
}

#[test]
fn endpoint_rm_leaves_no_trace_and_disables_no_other_endpoint() {
    let nodes = start_cluster(&["a", "b"]);
    for (service, task) in [("db", "db"), ("web", "one"), ("web", "two"), ("stays", "db2")] {
        add(&nodes[1], service, &["--task", task]);
    }
    let id = nodes[1].ctl(&["endpoint", "add", "cache", "--port", "80", "--wait"]).ok();
    nodes[1].ctl(&["endpoint", "rm", "db", &id[..12]]).ok();
    nodes[1].ctl(&["endpoint", "rm", "--service", "web"]).ok();
    for node in &nodes {
        wait_for_services(node, "stays Ready");
    }
}

#[test]
fn endpoint_rm_after_the_stop_of_a_unit_leaves_a_trace_only_if_the_unit_has_failed() {
    let nodes = start_cluster(&["a", "b"]);
    for (service, result, status) in [
        ("stopped", "success", "0"),
        ("java", "exit-code", "143"),
        ("failed", "exit-code", "1"),
        ("killed", "signal", "KILL"),
    ] {
        add(&nodes[1], service, &[]);
        let mut remove = nodes[1].ctl_command(&["endpoint", "rm", service]);
        Output::of(remove.env("SERVICE_RESULT", result).env("EXIT_STATUS", status)).ok();
    }
    for node in &nodes {
        wait_for("both services to be gone", || {
            let mut gone = Vec::from_iter(report(node).gone.into_iter().map(|gone| gone.name));
            gone.sort();
            if gone == ["failed", "killed"] { Ok(()) } else { Err(gone.join(", ")) }
        });
    }
}

#[test]
fn removed_file_leaves_no_trace_after_a_reload_or_a_restart_but_a_vanished_directory_does() {
    let mut nodes = pair(1);
    let dir = nodes[1].dir().join("services.d");
    fs::create_dir_all(&dir).unwrap();
    for name in ["cache", "db", "web"] {
        fs::write(dir.join(format!("{name}.toml")), format!("[[service]]\nname = \"{name}\"\nport = 80\n")).unwrap();
    }
    let expect = |nodes: &[Node], expected| {
        for node in nodes {
            wait_for_services(node, expected);
        }
    };
    nodes[1].signal(Signal::SIGHUP);
    expect(&nodes, "cache Ready, db Ready, web Ready");

    fs::remove_file(dir.join("cache.toml")).unwrap();
    nodes[1].signal(Signal::SIGHUP);
    expect(&nodes, "db Ready, web Ready");

    fs::remove_file(dir.join("db.toml")).unwrap();
    nodes[1].terminate_and_restart();
    expect(&nodes, "web Ready");

    fs::remove_dir_all(dir).unwrap();
    nodes[1].signal(Signal::SIGHUP);
    expect(&nodes, "web gone");
}

#[test]
fn endpoint_that_replaces_a_removed_file_stays_also_if_the_removal_waits_for_a_silent_node() {
    let nodes = pair(1);
    let file = nodes[1].dir().join("services.d/all.toml");
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    fs::write(&file, "[[service]]\nname = \"old\"\nport = 80\n[[service]]\nname = \"web\"\nport = 80\n").unwrap();
    nodes[1].signal(Signal::SIGHUP);
    wait_for_services(&nodes[0], "old Ready, web Ready");

    let wait_for_old = |is_meant: fn(&str) -> bool| {
        wait_for("the removal", || {
            let listed = nodes[1].ctl(&["endpoint", "ls", "--format", "json"]).ok();
            if is_meant(&listed) { Ok(()) } else { Err(listed) }
        });
    };
    nodes[0].signal(Signal::SIGSTOP);
    fs::remove_file(file).unwrap();
    nodes[1].signal(Signal::SIGHUP);
    wait_for_old(|listed| listed.contains("\"disabled\"") || !listed.contains("\"old\""));
    nodes[1].ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    nodes[0].signal(Signal::SIGCONT);
    wait_for_old(|listed| !listed.contains("\"old\""));
    let listed = nodes[1].ctl(&["endpoint", "ls", "--format", "json"]).ok();
    assert!(listed.contains("\"web\"") && !listed.contains("\"disabled\""), "{listed}");
}

#[test]
fn node_that_leaves_takes_its_services_along_and_stores_no_disabled_state() {
    let mut nodes = pair(1);
    nodes[1].set_config("on_terminate = \"leave\"");
    nodes[1].terminate_and_restart();
    add(&nodes[1], "web", &[]);
    wait_for_services(&nodes[0], "web Ready");
    nodes[1].terminate();
    wait_for_services(&nodes[0], "");

    nodes[1].start();
    for node in &nodes {
        wait_for_services(node, "web Ready");
    }
    nodes[1].ctl(&["leave"]).ok();
    wait_for_services(&nodes[0], "");
}

#[test]
#[ignore = "slow"]
fn service_that_a_reboot_stopped_is_listed_until_it_runs_again_unless_it_was_stopped_disabled_or_exempt() {
    let mut nodes = pair(20);
    let stopped = wrap(&nodes[1], "stopped", &[]);
    let mut wrappers = Vec::from(["api", "disabled", "twin"].map(|service| wrap(&nodes[1], service, &[])));
    wrappers.push(wrap(&nodes[1], "exempt", &["--label", "gossipd.monitor=false"]));
    wait_for_services(&nodes[0], "api Ready, disabled Ready, exempt Ready, stopped Ready, twin Ready");
    add(&nodes[0], "twin", &[]);
    stop(stopped);
    disable(&nodes[1], &["--wait", "disabled"]);

    reboot(&mut nodes, wrappers);
    for node in &nodes {
        // On a slow machine, it may be gone already.
        let text = wait_for_output(node, &["status"], "api it has not come back after the reboot of b, ");
        assert!(text.contains("Services: 1 not back\n") || text.contains("Services: 1 gone\n"), "{text}");
    }
    let api = wrap(&nodes[1], "api", &[]);
    for node in &nodes {
        wait_for_services(node, "api Ready, twin Ready");
    }
    stop(api);
}

#[test]
#[ignore = "waits for half a minute"]
fn service_that_is_not_back_gets_its_metric_only_when_the_time_for_a_reboot_is_over() {
    let mut nodes = pair(10);
    let api = wrap(&nodes[1], "api", &[]);
    wait_for_services(&nodes[0], "api Ready");
    reboot(&mut nodes, vec![api]);
    wait_for_services(&nodes[0], "api not back");
    assert_eq!(gone_metric(&nodes[0], "api"), None);

    nodes[0].terminate_and_restart();
    wait_for_services(&nodes[0], "api not back");
    wait_for("20 s of the outage", || {
        report(&nodes[0]).not_back.iter().all(|api| api.for_s >= 20).then_some(()).ok_or_else(String::new)
    });
    for node in &nodes {
        let gone = wait_for_services(node, "api gone").gone.remove(0);
        assert!(gone.for_s >= 30 && gone.what.contains("after the reboot of b"), "{gone:?}");
        assert_eq!(gone_metric(node, "api"), Some(1.0));
    }
}

#[test]
fn service_that_a_reboot_stopped_during_a_drain_is_listed_when_its_node_is_active() {
    let mut nodes = pair(100);
    let api = wrap(&nodes[1], "api", &[]);
    wait_for_services(&nodes[0], "api Ready");
    drain_last_endpoint(&nodes[0], &["node", "drain", "--wait", "b"], "api");
    reboot(&mut nodes, vec![api]);
    wait_for_services(&nodes[0], "");
    nodes[0].ctl(&["node", "activate", "--detach", "b"]).ok();
    wait_for_services(&nodes[0], "api gone");
}

#[test]
#[ignore = "needs the released programs"]
fn released_version_reads_the_file_of_outages_after_a_reboot_and_sees_clean_ends() {
    let Some(released) = released_programs() else { return };
    let mut nodes = pair(100);
    let api = wrap(&nodes[1], "api", &[]);
    wait_for_services(&nodes[0], "api Ready");
    reboot(&mut nodes, vec![api]);
    wait_for_services(&nodes[0], "api gone");

    // This service is still awaited at the downgrade, as its node has not finished its shutdown.
    let late = wrap(&nodes[1], "late", &[]);
    wait_for_services(&nodes[0], "late Ready, api gone");
    nodes[1].signal(Signal::SIGPWR);
    wait_for_services(&nodes[0], "late Suspect, api gone");
    stop(late);
    wait_for_services(&nodes[0], "api gone");
    nodes[0].terminate();
    let stored = fs::read_to_string(nodes[0].state_dir().join("outages.json")).unwrap();
    assert!(stored.contains("awaited") && stored.contains("rebooted_ms"), "{stored}");

    nodes[0].set_programs(&released);
    nodes[0].start();
    nodes[1].terminate_and_restart();
    wait_for_services(&nodes[0], "late gone, api gone");
    add(&nodes[1], "web", &[]);
    wait_for_services(&nodes[0], "web Ready, late gone, api gone");
    nodes[1].ctl(&["endpoint", "rm", "web"]).ok();
    wait_for_services(&nodes[0], "late gone, api gone");

    // In an upgrade, the new gossipctl meets the released daemon.
    add(&nodes[0], "own", &[]);
    wait_for_services(&nodes[0], "own Ready, late gone, api gone");
    nodes[0].set_programs(present_programs());
    nodes[0].ctl(&["endpoint", "rm", "own"]).ok();
    wait_for_services(&nodes[0], "late gone, api gone");

    nodes[0].terminate_and_restart();
    wait_for("the service that is gone", || {
        report(&nodes[0]).gone.iter().any(|gone| gone.name == "api").then_some(()).ok_or_else(String::new)
    });
}
