//! What monitoring gets from a daemon: the services in `gossipctl status`, metrics, and priorities for the journal.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::UdpSocket;
use std::os::unix::net::UnixListener;
use std::thread;

use gossipd::api::SOCKET_LABEL;
use gossipd_core::reserved::TASK_LABEL;
use serde_json::{Value, json};
use testkit::contract;

use crate::dns::with_dns;
use crate::harness::{Node, Output, command, disable, form_cluster, wait_for};
use crate::networks::attach;
use crate::sandbox::has_programs;

/// A manager with a service, whose stand-in for the services agent gives this answer.
pub(crate) fn manager_whose_agent_says(answer: &'static str) -> Node {
    let node = Node::started("manager");
    node.init();
    assert!(!node.ctl(&["status", "--services"]).stdout.contains("Services:"));
    let path = node.dir().join("agent");
    let listener = UnixListener::bind(&path).unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let request = BufReader::new(&stream).lines().next().unwrap().unwrap();
            assert_eq!(request, contract::line("request services"));
            let _ = stream.write_all(answer.as_bytes());
        }
    });
    attach(&[&node]);
    let worker = json!({ "set": [{ "task": "worker", "labels": { SOCKET_LABEL: path } }] });
    assert_eq!(node.post("/v1/networks/web/endpoints", &worker.to_string()).status, 200);
    assert_eq!(node.put("/v1/registers/services%2Fshop", r#"{"value":"{}"}"#).status, 200);
    node
}

#[test]
fn service_that_is_down_is_listed_and_counts_only_in_the_exit_code_with_the_option() {
    let node = manager_whose_agent_says(contract::line("answer services"));
    // A busy host can have findings of its own.
    let text = wait_for("a status without findings", || {
        let (output, health) = (node.ctl(&["status"]), node.get("/v1/health?strict=true"));
        if (output.code, health.status) == (0, 200) { Ok(output.stdout) } else { Err(output.stdout) }
    });
    let section = "Findings:   none
Services:   7 as wanted, 1 down, 1 exempt

down      shop   0 of 2 tasks for 2 min: the node is down
                 'docker service ps --no-trunc shop' lists its tasks
";
    assert!(text.ends_with(section), "{text}");
    assert_eq!(node.ctl(&["status", "--services"]).code, 11);

    // The row refers to its finding while there is that finding.
    let mut other = Node::started("other");
    other.join(&node, "worker");
    other.kill();
    wait_for("the reference", || {
        let text = node.ctl(&["status"]).stdout;
        if text.ends_with(" see the finding members-down\n") { Ok(()) } else { Err(text) }
    });
    let report: Value = serde_json::from_str(&node.ctl(&["status", "--format", "json"]).stdout).unwrap();
    let mut expected: Value = serde_json::from_str(contract::line("answer services")).unwrap();
    for field in ["gone", "not_back", "registered"] {
        expected[field] = Value::Array(Vec::new());
    }
    // This answer is that of an agent which does not list them.
    expected["containers"] = Value::Null;
    let row = &mut expected["rows"][0];
    (row["cause"], row["nodes"], row["tag"]) = (json!("other"), json!([]), Value::Null);
    expected["serving_nodes"] = json!([]);
    assert_eq!(report["services"], expected);
}

#[test]
fn services_of_endpoints_join_the_rows_of_the_agent_and_a_task_gets_no_second_row() {
    let node = manager_whose_agent_says(contract::line("answer services"));
    let endpoint = |name: &str| json!({ "service": { "name": name }, "task": name });
    let task = json!({ "service": { "name": "blog" }, "task": "blog", "labels": { TASK_LABEL: "{}" } });
    let set = json!({ "set": [endpoint("shop"), endpoint("web"), task] });
    assert_eq!(node.post("/v1/networks/host/endpoints", &set.to_string()).status, 200);
    for name in ["shop", "web", "blog"] {
        assert_eq!(node.post(&format!("/v1/endpoints/{name}/fail?reason=refused"), "").status, 200);
    }
    let text = node.ctl(&["status"]).stdout;
    assert!(text.contains("Services:   7 as wanted, 2 down, 1 exempt\n\ndown      shop   0 of 2 tasks "), "{text}");
    assert!(text.contains("\ndown      web    0 of 1 endpoints "), "{text}");
}

#[test]
fn agent_without_an_answer_leaves_the_services_unknown() {
    let output = manager_whose_agent_says("").ctl(&["status", "--services"]);
    assert!(
        output.code == 10 && output.stdout.contains("Services:   unknown: the services agent of this node"),
        "{output:?}"
    );
}

#[test]
fn metrics_follow_availabilities_endpoints_queries_and_durations() {
    let (node, dns) = with_dns("a");
    let nodes = [node, Node::started("b")];
    form_cluster(&nodes);
    for line in ["endpoint add web --port 80", "endpoint add db --port 81", "node pause b"] {
        nodes[0].ctl(&Vec::from_iter(line.split(' '))).ok();
    }
    disable(&nodes[0], &["db"]);
    let client = UdpSocket::bind((nodes[0].ip, 0)).unwrap();
    for name in [b"\x01a", b"\x01x"] {
        client
            .send_to(
                &[b"\0\x01\0\0\0\x01\0\0\0\0\0\0", &name[..], b"\x04node\x06gossip\x08internal\0\0\x01\0\x01"].concat(),
                dns,
            )
            .unwrap();
    }
    client.send_to(b"?", dns).unwrap();
    let expect = |series: &str, holds: fn(f64) -> bool| {
        wait_for(series, || {
            nodes[0].metric(&format!("gossipd_{series}")).filter(|value| holds(*value)).ok_or_else(String::new)
        });
    };
    for series in [
        concat!("build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"}"),
        r#"members_by_availability{availability="active"}"#,
        r#"members_by_availability{availability="pause"}"#,
        r#"endpoints{state="enabled"}"#,
        r#"endpoints{state="disabled"}"#,
        r#"dns_queries_total{result="noerror"}"#,
        r#"dns_queries_total{result="nxdomain"}"#,
        r#"dns_queries_total{result="dropped"}"#,
    ] {
        expect(series, |value| value == 1.0);
    }
    for histogram in ["probe_round_trip", "protocol_step", "disk_sync"] {
        expect(&format!("{histogram}_seconds_sum"), |value| value > 0.0);
    }
}

#[test]
fn log_lines_have_priorities_only_if_standard_error_is_the_journal() {
    for (stream, has_priorities) in [("$(stat -L -c %d:%i /proc/self/fd/2)", true), ("1:1", false)] {
        let script = format!("export JOURNAL_STREAM={stream}; exec \"$@\"");
        let mut node = Node::new("a").wrapped_in(&["sh", "-c", &script, "sh"]);
        node.start();
        node.init();
        node.terminate();
        node.set_config("unknown = 1");
        node.run_to_exit();
        let log = node.log();
        for (word, priority) in [(" INFO ", "<6>"), ("Error: ", "<3>")] {
            assert_eq!(
                log.lines().find(|line| line.contains(word)).map(|line| line.starts_with(priority)),
                Some(has_priorities),
                "{log}"
            );
        }
    }
}

#[test]
#[ignore = "needs promtool"]
fn alerts_fire_once_for_all_managers_and_only_for_their_own_cluster() {
    if has_programs(&["promtool"]) {
        let tests = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/alerts_test.yml");
        assert!(Output::of(command("promtool").args(["test", "rules", tests])).ok().contains("SUCCESS"));
    }
}

#[test]
fn metric_has_the_id_of_the_present_cluster_only() {
    let node = Node::started("a");
    let series = || {
        let text = node.get("/metrics").body;
        Vec::from_iter(text.lines().filter(|line| line.starts_with("gossipd_cluster_info")).map(str::to_owned))
    };
    for _ in 0..2 {
        assert!(series().is_empty());
        node.init();
        let id = node.self_info().cluster.unwrap().id;
        assert_eq!(series(), [format!("gossipd_cluster_info{{cluster_id=\"{id}\"}} 1")]);
        assert_eq!(node.ctl(&["leave", "--force"]).code, 0);
    }
}
