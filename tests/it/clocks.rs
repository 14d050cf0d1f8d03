//! Machines whose clocks are wrong. libfaketime sets the clock of each daemon, also while it runs.

use std::fs;

use gossipd::api::FindingCode;

use crate::harness::{
    Node, Output, command, form_cluster, wait_all_ready, wait_contacts_stored, wait_for, wait_for_output,
    wait_for_probes, with_fixed_port,
};
use crate::returns::{finding, remedy, wait_ended};
use crate::skip::skip;

/// The loader puts the folder of the machine's architecture in place of `$LIB`.
const PRELOAD: &str = "LD_PRELOAD=/usr/$LIB/faketime/libfaketime.so.1";

/// Whether this machine lacks libfaketime.
fn has_one_clock_only() -> bool {
    let printed = Output::of(command("env").args([PRELOAD, "FAKETIME=@2001-01-01 12:00:00", "date", "+%Y"]));
    let is_missing = printed.stdout != "2001\n";
    if is_missing {
        skip("libfaketime (Debian: faketime) sets no clock here");
    }
    is_missing
}

/// Sets the clock of a node, as an offset from the true time.
fn set_clock(node: &Node, offset: &str) {
    fs::write(node.dir().join("clock"), offset).unwrap();
}

/// A running daemon with a clock of its own.
fn start(name: &str, offset: &str) -> Node {
    let node = with_fixed_port(Node::new(name));
    set_clock(&node, offset);
    let file = format!("FAKETIME_TIMESTAMP_FILE={}", node.dir().join("clock").display());
    let options = ["FAKETIME_NO_CACHE=1", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1"];
    let mut node = node.wrapped_in(&[&["env", PRELOAD, &file], &options[..]].concat());
    node.start();
    node
}

#[test]
#[ignore = "needs libfaketime"]
fn machine_whose_clock_is_a_year_ahead_is_told_so_and_is_back_once_its_clock_is_right() {
    if has_one_clock_only() {
        return;
    }
    let mut nodes = ["a", "b", "c"].map(|name| start(name, "+0"));
    form_cluster(&nodes);
    wait_contacts_stored(&nodes[2], &[&nodes[0], &nodes[1]]);
    nodes[2].terminate();
    set_clock(&nodes[2], "+400d");
    nodes[2].start();
    let (what, advice) = wait_for("the finding", || finding(&nodes[2], FindingCode::ClockSkew));
    assert!(
        what.contains(" days ahead of that of ") && advice.contains("timedatectl set-ntp true"),
        "{what}: {advice}"
    );
    assert!(remedy(&nodes[2], FindingCode::CertExpired).is_err());
    let advice = wait_for("the manager to see the clock", || {
        let advice = remedy(&nodes[0], FindingCode::MembersDown)?;
        if advice.contains("clock") { Ok(advice) } else { Err(advice) }
    });
    assert!(advice.contains(" days behind that of c") && !advice.contains("join-token"), "{advice}");

    set_clock(&nodes[2], "+0");
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    wait_ended(&nodes[2], FindingCode::ClockSkew);
    wait_ended(&nodes[0], FindingCode::MembersDown);
}

#[test]
#[ignore = "needs libfaketime"]
fn of_three_clocks_that_drift_apart_only_the_outer_ones_are_reported() {
    if has_one_clock_only() {
        return;
    }
    let nodes = [("exact", "+0"), ("fast", "+20"), ("slow", "-20")].map(|(name, offset)| start(name, offset));
    form_cluster(&nodes);
    for node in &nodes[1..] {
        let advice = wait_for("the finding", || remedy(node, FindingCode::ClockSkew));
        assert!(advice.contains("timedatectl set-ntp true"), "{advice}");
    }
    // By then it has the clocks of both.
    wait_for_probes(&nodes[0]);
    wait_ended(&nodes[0], FindingCode::ClockSkew);
    for node in &nodes[1..] {
        set_clock(node, "+0");
        wait_ended(node, FindingCode::ClockSkew);
    }
}

#[test]
#[ignore = "needs libfaketime"]
fn jump_of_the_clock_is_in_the_history() {
    if has_one_clock_only() {
        return;
    }
    let node = start("a", "+0");
    node.init();
    wait_for_output(&node, &["history"], "history begins");
    set_clock(&node, "-330m");
    wait_for_output(&node, &["history"], "the clock jumps 5 h back");
}
