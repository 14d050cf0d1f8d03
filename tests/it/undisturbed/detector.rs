//! The failure detector with stopped processes: short stops cause no suspicion, long ones make the node `down`.

use std::thread::sleep;
use std::time::Duration;

use gossipd::record::Status;
use nix::sys::signal::Signal;

use crate::harness::{Node, form_cluster, start_cluster, wait_all_ready, wait_for, wait_for_probes, wait_for_status};

fn node_with_debug_log(name: &str) -> Node {
    let mut node = Node::new(name);
    node.set_log_filter("gossipd=debug");
    node
}

#[test]
#[ignore = "slow"]
fn process_stopped_for_three_seconds_is_not_suspected() {
    let mut nodes = ["a", "b", "c", "d"].map(node_with_debug_log);
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    let (stopped, id) = (&nodes[3], nodes[3].id());
    let generation = stopped.generation();
    nodes.iter().for_each(wait_for_probes);
    let marks: Vec<_> = nodes.iter().map(|node| node.log().len()).collect();
    stopped.signal(Signal::SIGSTOP);
    // The duration is part of the test.
    sleep(Duration::from_secs(3));
    stopped.signal(Signal::SIGCONT);
    nodes.iter().for_each(wait_for_probes);
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    assert_eq!(stopped.generation(), generation, "the generation must not change");
    for (node, mark) in nodes.iter().zip(marks) {
        let log = node.log();
        let since = &log[mark..];
        assert!(!since.contains("member suspected") && !since.contains("member status"), "{since}");
    }
    let asked: f64 = nodes[..3].iter().filter_map(|node| node.metric("gossipd_probe_timeouts_total")).sum();
    assert!(asked >= 1.0, "no probe timed out, so the test shows nothing");
    assert!(nodes[..3].iter().all(|node| node.member(&id).is_ok_and(|member| member.status == Status::Ready)));
}

#[test]
#[ignore = "slow"]
fn stopped_process_is_down_and_rejoins_when_continued() {
    let mut nodes = ["a", "b", "c"].map(node_with_debug_log);
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    let (stopped, id) = (&nodes[2], nodes[2].id());
    stopped.signal(Signal::SIGSTOP);
    nodes[..2].iter().for_each(|node| drop(wait_for_status(node, &id, Status::Down)));
    stopped.signal(Signal::SIGCONT);
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    wait_for("the stopped node to have no upheld suspicions", || {
        match nodes[2].metric("gossipd_suspicions_total{result=\"confirmed\"}") {
            Some(0.0) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

#[test]
fn member_list_of_an_isolated_node_warns_that_it_may_be_stale() {
    let nodes = start_cluster(&["a", "b", "c"]);
    nodes[1..].iter().for_each(|node| node.signal(Signal::SIGSTOP));
    let text = "Warning: this node has heard no other node for ";
    wait_for("a warning", || {
        let output = nodes[0].ctl(&["members"]);
        if output.stderr.starts_with(text) { Ok(()) } else { Err(format!("{output:?}")) }
    });
    // The warning also appears with filters, and the API has it as `isolated_ms`.
    let output = nodes[0].ctl(&["members", "-q", "--filter", "name=b"]);
    assert!(output.code == 0 && output.stdout.lines().count() == 1 && output.stderr.starts_with(text), "{output:?}");
    let listed = nodes[0].get("/v1/members?name=b").json();
    assert!(listed["isolated_ms"].is_u64(), "{listed}");
    nodes[1..].iter().for_each(|node| node.signal(Signal::SIGCONT));
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    assert!(nodes[0].get("/v1/members").json()["isolated_ms"].is_null());
    nodes[0].ctl(&["members"]).ok();
}
