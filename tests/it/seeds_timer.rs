//! The scripts behind `gossipd-seeds.timer`: when a node asks for its seeds, and which words count as seeds.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use crate::harness::{
    Node, Output, command, present_programs, start_cluster_on_fixed_ports, wait_for, wait_for_output,
};
use crate::sandbox::has_programs;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/systemd");

/// The timer of a node, with a clock of its own.
struct Timer {
    dir: tempfile::TempDir,
    minute: u32,
}

impl Timer {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("date"), "#!/bin/sh\necho $((1800000000 + MINUTE * 60))\n").unwrap();
        fs::set_permissions(dir.path().join("date"), fs::Permissions::from_mode(0o755)).unwrap();
        Self { dir, minute: 1_000 }
    }

    /// Whether the node asks, so many minutes after the last check.
    fn asks_after(&mut self, node: &Node, minutes: u32) -> bool {
        self.minute += minutes;
        let (dir, programs) = (self.dir.path(), present_programs());
        let path = format!("{}:{}:{}", dir.display(), programs.display(), std::env::var("PATH").unwrap());
        let mut script = command(format!("{SCRIPTS}/seeds-due"));
        script.arg(dir).env("PATH", path).env("MINUTE", self.minute.to_string()).env("GOSSIPD_SOCKET", node.socket());
        let output = Output::of(&mut script);
        assert!(output.code <= 1 && output.stderr.is_empty(), "{output:#?}");
        output.code == 0
    }

    #[track_caller]
    fn assert_each_minute(&mut self, node: &Node) {
        assert_eq!([1, 1, 30, 1].map(|minutes| self.asks_after(node, minutes)), [true; 4], "{}", node.name);
    }
}

#[test]
#[ignore = "needs bash and shellcheck"]
fn seeds_are_due_each_minute_only_while_a_node_looks_for_its_cluster() {
    if !has_programs(&["bash", "shellcheck", "timeout"]) {
        return;
    }
    Output::of(command("shellcheck").arg(format!("{SCRIPTS}/seeds-due"))).ok();
    Timer::new().assert_each_minute(&Node::new("stopped"));
    Timer::new().assert_each_minute(&Node::started("outside"));
    let mut nodes = start_cluster_on_fixed_ports(&["m1", "m2", "w1", "w2"]);
    Timer::new().assert_each_minute(&nodes[0]);

    nodes[0].ctl(&["node", "promote", "--wait", "m2"]).ok();
    let mut timer = Timer::new();
    for node in [&nodes[0], &nodes[2]] {
        wait_for("a pause", || {
            timer = Timer::new();
            let asked = [0, 1, 8, 10, 9, 10].map(|minutes| timer.asks_after(node, minutes));
            if asked == [true, false, false, true, false, true] { Ok(()) } else { Err(format!("{asked:?}")) }
        });
    }
    timer.minute -= 100;
    assert!(timer.asks_after(&nodes[2], 0), "the clock was set back");

    for (killed, count) in [(1, "1 of 2 reachable"), (0, "0 of 2 reachable")] {
        nodes[killed].kill();
        wait_for_output(&nodes[2], &["status"], count);
        if killed == 1 {
            wait_for_output(&nodes[0], &["status"], count);
            Timer::new().assert_each_minute(&nodes[0]);
        }
    }
    let asked = [1, 1, 8, 1, 8, 10].map(|minutes| timer.asks_after(&nodes[2], minutes));
    assert_eq!(asked, [true, true, true, false, false, true], "a worker without a manager");
}

#[test]
#[ignore = "needs bash and sed"]
fn words_for_a_machine_without_an_address_are_no_seeds() {
    if !has_programs(&["bash", "sed"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (file, printed) = (dir.path().join("seeds"), "echo null 10.0.0.1 None null.example.org");
    Output::of(command(format!("{SCRIPTS}/write-seeds")).arg(&file).arg(printed)).ok();
    assert_eq!(fs::read_to_string(file).unwrap(), "10.0.0.1\nnull.example.org\n");
}
