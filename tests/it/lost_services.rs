//! A service leaves DNS without a failing check: its node is down or drained, or its endpoint ends. Or its server refuses clients.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::process::Stdio;

use gossipd::api::{FindingCode, ProgramReport, RegisteredState, ReportKind, ServicesStatus};
use gossipd::client::Client;
use gossipd::record::Status;
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::harness::{
    Node, Running, disable, drain_last_endpoint, present_programs, start_cluster, start_cluster_on_fixed_ports,
    wait_for, wait_for_output, wait_for_status,
};
use crate::released_programs::released_programs;

pub(crate) fn report(node: &Node) -> ServicesStatus {
    serde_json::from_str(&node.get("/v1/status/services").body).unwrap()
}

/// Waits until the node lists exactly these services, such as `web Ready, queue gone`.
#[track_caller]
pub(crate) fn wait_for_services(node: &Node, expected: &str) -> ServicesStatus {
    wait_for(&format!("{expected:?} on {}", node.name), || {
        let report = report(node);
        let registered = report.registered.as_ref().ok_or("it cannot judge")?.iter();
        let registered = registered.map(|service| format!("{} {:?}", service.name, service.state));
        let not_back = report.not_back.iter().map(|service| format!("{} not back", service.name));
        let gone = report.gone.iter().map(|gone| format!("{} gone", gone.name));
        let listed = Vec::from_iter(registered.chain(not_back).chain(gone));
        if listed.join(", ") == expected { Ok(report) } else { Err(listed.join(", ")) }
    })
}

pub(crate) fn add(node: &Node, service: &str, options: &[&str]) {
    node.ctl(&[&["endpoint", "add", service, "--port", "80", "--wait"], options].concat()).ok();
}

fn remove_by_api(node: &Node, service: &str) {
    assert_eq!(node.post(&format!("/v1/endpoints/{service}/remove?wait=10s"), "").status, 200);
}

fn restart_in_turn(nodes: &mut [Node]) {
    for node in nodes {
        node.terminate_and_restart();
        wait_for("the node to sync", || report(node).registered.ok_or_else(String::new));
    }
}

/// Three nodes. The last one is down, and it had the only endpoint of `ledger`. The others have been off together since, so no
/// table has that endpoint.
fn cluster_that_recalls_ledger(options: &[&str]) -> Vec<Node> {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    let mut lease = nodes[2].ctl_command(&[&["endpoint", "add", "ledger", "--port", "80"], options].concat());
    let lease = Running::start(lease.stdout(Stdio::null()));
    for node in &nodes {
        wait_for_services(node, "ledger Ready");
        wait_for_output(node, &["history"], "ledger");
    }
    nodes[2].kill();
    drop(lease);
    for node in &nodes[..2] {
        wait_for_services(node, "ledger Down");
    }
    for node in &mut nodes[..2] {
        node.terminate();
    }
    for node in &mut nodes[..2] {
        node.start();
    }
    for node in &nodes[..2] {
        wait_for_services(node, "ledger Down");
        assert!(!node.ctl(&["endpoint", "ls"]).stdout.contains("ledger"));
    }
    nodes
}

fn ends_in_history(node: &Node) -> usize {
    let history = node.ctl(&["history", "--format", "ndjson"]).ok();
    let entries = history.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    entries.filter(|entry| entry["kind"] == "endpoint" && entry["state"] == "gone").count()
}

#[track_caller]
fn wait_for_end_in_history(node: &Node) {
    wait_for("the end of the endpoint in the history", || {
        (ends_in_history(node) == 1).then_some(()).ok_or_else(String::new)
    });
}

#[test]
#[ignore = "slow"]
fn service_on_a_node_that_is_down_stays_down_across_restarts_until_the_node_returns() {
    let mut nodes = cluster_that_recalls_ledger(&[]);
    for node in &nodes[..2] {
        let row = wait_for_services(node, "ledger Down").rows.remove(0);
        assert!(row.what.starts_with("0 of 1 endpoints are usable; node c has been down for "), "{row:?}");
        assert_eq!(row.finding, Some(FindingCode::MembersDown));
        assert_eq!(node.ctl(&["status", "--services"]).code, 11);
        let series =
            ["usable", "failed"].map(|kind| node.metric(&format!("gossipd_{kind}_endpoints{{service=\"ledger\"}}")));
        assert_eq!((series, ends_in_history(node)), ([Some(0.0), Some(1.0)], 0));
    }

    nodes[2].start();
    for node in &nodes {
        assert_eq!(wait_for_services(node, "ledger Ready").rows, []);
    }
}

#[test]
fn time_of_an_outage_goes_on_across_a_restart() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    add(&nodes[2], "ledger", &[]);
    nodes[2].kill();
    let lasted_s = |node: &Node| wait_for_services(node, "ledger Down").rows[0].for_s;
    wait_for("3 s of the outage", || (lasted_s(&nodes[0]) >= 3).then_some(()).ok_or_else(String::new));
    restart_in_turn(&mut nodes[..1]);
    assert!(lasted_s(&nodes[0]) >= 3);
}

#[test]
#[ignore = "slow"]
fn service_on_a_node_that_is_down_ends_with_the_removal_of_that_node() {
    let nodes = cluster_that_recalls_ledger(&[]);
    wait_for_services(&nodes[0], "ledger Down");
    nodes[0].ctl(&["node", "rm", "c"]).ok();
    for node in &nodes[..2] {
        wait_for_services(node, "");
        wait_for_end_in_history(node);
    }
}

#[test]
#[ignore = "slow"]
fn service_on_a_node_that_is_down_ends_when_that_node_is_forgotten() {
    let mut nodes = cluster_that_recalls_ledger(&[]);
    for node in &mut nodes[..2] {
        node.set_config("[protocol]\ndown_retention_s = 3");
    }
    restart_in_turn(&mut nodes[..2]);
    for node in &nodes[..2] {
        wait_for_services(node, "");
        wait_for_end_in_history(node);
    }
}

#[test]
#[ignore = "slow"]
fn service_is_gone_if_its_node_returns_without_it() {
    let mut nodes = cluster_that_recalls_ledger(&["--check-command", "true"]);
    wait_for_services(&nodes[0], "ledger Down");
    fs::remove_file(nodes[2].state_dir().join("store.redb")).unwrap();
    nodes[2].start();
    wait_for_services(&nodes[0], "ledger gone");
    wait_for_end_in_history(&nodes[0]);
}

#[test]
fn crashed_service_is_gone_on_each_node_also_after_a_restart_until_it_has_an_endpoint_again() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b"]);
    let flag = nodes[1].dir().join("crash");
    let server = format!("until [ -e {} ] || ! kill -0 $PPID; do sleep 0.1; done; kill -9 $$", flag.display());
    let _add = Running::start(
        &mut nodes[1].ctl_command(&["endpoint", "add", "queue", "--port", "80", "--", "sh", "-c", &server]),
    );
    wait_for_services(&nodes[0], "queue Ready");
    fs::write(flag, "").unwrap();
    wait_for_services(&nodes[0], "queue gone");

    restart_in_turn(&mut nodes);
    for node in &nodes {
        let report = wait_for_services(node, "queue gone");
        assert!(report.rows.is_empty() && report.gone[0].what.contains("has ended on b"), "{report:?}");
        assert_eq!(node.metric("gossipd_service_gone{service=\"queue\"}"), Some(1.0));
        // A busy host can have findings of its own.
        let text = wait_for("the exit code 0", || {
            let output = node.ctl(&["status", "--services"]);
            if output.code == 0 { Ok(output.stdout) } else { Err(output.stdout) }
        });
        assert!(text.contains("Services:   1 gone\n\ngone      queue   its last endpoint has ended on b"), "{text}");
    }

    add(&nodes[0], "queue", &[]);
    wait_for_services(&nodes[1], "queue Ready");
    assert_eq!(nodes[1].metric("gossipd_service_gone{service=\"queue\"}"), None);
}

#[test]
fn service_whose_lease_ends_is_gone() {
    let nodes = start_cluster(&["a", "b"]);
    let mut add = nodes[1].ctl_command(&["endpoint", "add", "queue", "--port", "80", "--check-command", "true"]);
    let mut add = Running::start(&mut add);
    wait_for_services(&nodes[0], "queue Ready");
    add.0.kill().unwrap();
    for node in &nodes {
        wait_for_services(node, "queue gone");
    }
}

#[test]
fn endpoint_that_is_disabled_drained_exempt_a_task_or_not_the_last_leaves_no_trace() {
    let nodes = start_cluster(&["a", "b"]);
    add(&nodes[0], "other", &[]);
    for (service, options) in [
        ("disabled", &[][..]),
        ("drained", &[]),
        ("other", &[]),
        ("exempt", &["--label", "gossipd.monitor=false"]),
        ("task", &["--label", "gossipd.task={}"]),
        ("removed", &[]),
    ] {
        add(&nodes[1], service, options);
    }
    disable(&nodes[1], &["--wait", "disabled"]);
    for service in ["disabled", "other", "exempt", "task", "removed"] {
        remove_by_api(&nodes[1], service);
    }
    drain_last_endpoint(&nodes[0], &["node", "drain", "--wait", "b"], "drained");
    remove_by_api(&nodes[1], "drained");
    for node in &nodes {
        wait_for_services(node, "other Ready, removed gone");
    }

    // The manual's way to end the entry.
    let set =
        "endpoint set --network host --service removed --task removed --address 192.0.2.1/32 --state disabled --wait";
    nodes[0].ctl(&Vec::from_iter(set.split(' '))).ok();
    nodes[0].ctl(&["endpoint", "rm", "removed"]).ok();
    for node in &nodes {
        wait_for_services(node, "other Ready");
    }
}

#[test]
fn orderly_stop_of_endpoint_add_leaves_no_trace() {
    let nodes = start_cluster(&["a", "b"]);
    for (rest, to_group) in
        [(&["--check-command", "true"][..], false), (&["--", "sleep", "600"], false), (&["--", "sleep", "600"], true)]
    {
        let mut command = nodes[1].ctl_command(&[&["endpoint", "add", "web", "--port", "80"], rest].concat());
        let mut running = Running::start(std::os::unix::process::CommandExt::process_group(&mut command, 0));
        wait_for_services(&nodes[0], "web Ready");
        let pid = Pid::from_raw(i32::try_from(running.0.id()).unwrap());
        if to_group { killpg(pid, Signal::SIGTERM) } else { kill(pid, Signal::SIGTERM) }.unwrap();
        running.0.wait().unwrap();
        wait_for_services(&nodes[0], "");
    }
}

#[test]
fn endpoints_of_a_network_that_this_node_leaves_are_not_gone() {
    let nodes = start_cluster(&["a", "b"]);
    for node in &nodes {
        node.ctl(&["network", "attach", "--wait", "back"]).ok();
    }
    add(&nodes[1], "db", &["--network", "back", "--address", "10.0.9.5/24"]);
    wait_for_services(&nodes[0], "db Ready");
    nodes[0].ctl(&["network", "detach", "back"]).ok();
    wait_for_services(&nodes[0], "");
}

#[test]
#[ignore = "slow"]
fn thousands_of_short_lived_services_keep_the_status_short_and_the_file_small() {
    let mut node = Node::started("a");
    node.init();
    for round in 0..3 {
        let names = (0..900).map(|n| format!("job-{round}-{n}"));
        let set = Vec::from_iter(names.map(|name| json!({ "service": { "name": name }, "task": name })));
        let written = node.post("/v1/networks/host/endpoints", &json!({ "set": set }).to_string()).json();
        let ids = Vec::from_iter(written["endpoints"].as_array().unwrap().iter().map(|endpoint| &endpoint["id"]));
        assert_eq!(node.post("/v1/networks/host/endpoints", &json!({ "remove": ids }).to_string()).status, 200);
    }
    node.terminate_and_restart();

    let text = wait_for_output(&node, &["status"], "Services: 1000 gone");
    assert!(text.lines().count() < 50 && text.contains("and 990 more"), "{text}");
    assert!(fs::metadata(node.state_dir().join("outages.json")).unwrap().len() < 200_000);
}

#[test]
fn damaged_files_that_a_start_does_not_need_advise_no_restore_and_are_replaced() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b"]);
    let node = &mut nodes[0];
    node.terminate();
    let files = [
        ("outages.json", "has forgotten which services were down or gone", "no action is needed"),
        ("contacts.json", "using the addresses of other members", "no action is needed"),
        ("metadata.json", "metadata is lost", "'gossipctl metadata KEY=VALUE' replaces"),
    ];
    for (file, ..) in files {
        fs::write(node.state_dir().join(file), "{\"format\": 1, \"gone\": 7").unwrap();
    }
    node.start();
    wait_for_services(node, "");

    add(node, "queue", &[]);
    remove_by_api(node, "queue");
    node.ctl(&["metadata", "rack=7"]).ok();
    for (file, effect, remedy) in files {
        node.wait_for_log(&[file, effect, remedy]);
        wait_for(file, || {
            let text = fs::read_to_string(node.state_dir().join(file)).unwrap();
            serde_json::from_str::<Value>(&text).map_err(|_| text)
        });
    }
}

#[test]
#[ignore = "needs the released programs"]
fn released_version_starts_beside_the_file_of_outages_and_leaves_it() {
    let Some(released) = released_programs() else { return };
    let mut nodes = cluster_that_recalls_ledger(&[]);
    add(&nodes[1], "queue", &[]);
    remove_by_api(&nodes[1], "queue");
    wait_for_services(&nodes[0], "ledger Down, queue gone");

    nodes[0].set_programs(&released);
    nodes[0].terminate_and_restart();
    let stored = fs::read_to_string(nodes[0].state_dir().join("outages.json")).unwrap();
    assert!(stored.contains("ledger") && stored.contains("queue"), "{stored}");
    add(&nodes[0], "web", &[]);
    wait_for_services(&nodes[1], "ledger Down, web Ready, queue gone");

    nodes[0].set_programs(present_programs());
    nodes[0].terminate_and_restart();
    wait_for_services(&nodes[0], "ledger Down, web Ready, queue gone");
}

#[tokio::test]
#[ignore = "needs the released programs"]
async fn released_version_lists_the_subjects_of_a_report_too() {
    let Some(released) = released_programs() else { return };
    for programs in [present_programs().to_owned(), released.to_path_buf()] {
        let mut node = Node::new("a");
        node.set_programs(&programs);
        node.start();
        node.init();
        let mut report = ProgramReport::new(Some("no room".to_owned()), String::new(), 60).of_kind(ReportKind::Tasks);
        report.services.push("web".to_owned());
        let client = Client::connect(node.socket()).await.unwrap();
        client.report_problem("services", &report).await.unwrap();

        let findings = client.status().await.unwrap().findings;
        let finding = findings.iter().find(|finding| finding.code == FindingCode::TasksFailing).unwrap();
        assert_eq!(finding.what, "no room");
        assert_eq!(finding.services, ["web"]);
    }
}

#[test]
fn drain_names_the_services_that_it_takes_out_of_dns_and_status_and_ls_show_it() {
    let mut nodes = start_cluster(&["a", "b", "c"]);
    for (place, service) in [(1, "ledger"), (1, "web"), (2, "web")] {
        add(&nodes[place], service, &[]);
    }
    add(&nodes[1], "trial", &["--label", "gossipd.monitor=false"]);
    let drain = nodes[0].ctl(&["node", "drain", "--wait", "b"]);
    assert_eq!((drain.code, drain.stdout.as_str()), (0, "b\n"));
    assert!(drain.stderr.contains("no usable endpoint during the drain: ledger; "), "{drain:?}");

    let text = wait_for_output(&nodes[2], &["status"], "Drained: 1 node: b ");
    assert!(text.contains("Services: 1 drained\n"), "{text}");
    let status: Value = serde_json::from_str(&nodes[2].ctl(&["status", "--format", "json"]).stdout).unwrap();
    assert_eq!(status["drained_nodes"], json!(["b"]));
    wait_for_output(&nodes[2], &["endpoint", "ls", "--service", "ledger"], "its node is drained");

    // A drained node may go down.
    let id = nodes[1].id();
    nodes[1].kill();
    wait_for_status(&nodes[0], &id, Status::Down);
    let report = wait_for_services(&nodes[0], "ledger Drained, trial Exempt, web Ready");
    assert_eq!(report.rows, []);
    nodes[0].ctl(&["node", "activate", "--detach", "b"]).ok();
    let report = wait_for_services(&nodes[0], "ledger Down, trial Exempt, web Degraded");
    assert_eq!(report.registered.unwrap()[0].state, RegisteredState::Down);
}

#[test]
fn add_and_doctor_warn_of_a_server_on_loopback_until_it_listens_on_the_registered_address() {
    let node = Node::started("a");
    node.init();
    let server = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = server.local_addr().unwrap().port();
    let (number, check) = (port.to_string(), format!("tcp://127.0.0.1:{port}"));
    let warning = format!("accepts connections at 127.0.0.1:{port}, and refuses them at {}:{port}", node.ip);

    let log = node.dir().join("add.log");
    let mut leased = node.ctl_command(&["endpoint", "add", "db", "--port", &number, "--check-command", "true"]);
    let _leased = Running(leased.stderr(fs::File::create(&log).unwrap()).spawn().unwrap());
    wait_for("a warning", || {
        let text = fs::read_to_string(&log).unwrap();
        if text.contains(&warning) { Ok(()) } else { Err(text) }
    });
    let add = ["endpoint", "add", "cache", "--port", &number, "--check", &check];
    let added = node.ctl(&add);
    assert!(added.code == 0 && added.stderr.contains(&warning), "{added:?}");
    wait_for_output(&node, &["doctor"], &format!("warning loopback-only the service cache {warning}"));

    let exempt = ["endpoint", "add", "local", "--port", &number, "--label", "gossipd.monitor=false"];
    assert_eq!(node.ctl(&exempt).stderr, "");
    assert!(!node.ctl(&["doctor"]).stdout.contains("the service local"));

    let _also = TcpListener::bind((node.ip, port)).unwrap();
    assert_eq!(node.ctl(&add).stderr, "cache: unchanged\n");
    assert!(!node.ctl(&["doctor"]).stdout.contains("loopback-only"));
}

#[test]
fn add_and_doctor_open_no_connection_to_a_server() {
    let node = Node::started("a");
    node.init();
    for (name, ip) in [("own", node.ip), ("local", Ipv4Addr::LOCALHOST)] {
        let server = TcpListener::bind((ip, 0)).unwrap();
        let port = server.local_addr().unwrap().port().to_string();
        assert_eq!(node.ctl(&["endpoint", "add", name, "--port", &port]).code, 0);
        node.ctl(&["doctor"]);
        server.set_nonblocking(true).unwrap();
        assert_eq!(server.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock, "{name}");
    }
}
