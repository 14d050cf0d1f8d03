//! What a node pays for the tasks of other nodes, in programs and requests. The benchmark `agents` has the hosts and the counters.

use std::process::Command;

use crate::cluster::{present_programs, unmet_requirement};
use crate::skip::skip;

#[test]
fn restart_on_another_node_takes_no_program_and_a_health_check_no_list() {
    if let Some(reason) = unmet_requirement(&["python3 --version"]) {
        return skip(&reason);
    }
    let mut command = Command::new("python3");
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/benches/agents/run.py")).env("PYTHONDONTWRITEBYTECODE", "1");
    // An agent looks at the sockets of its young tasks often, so only the later restarts are sure to miss a look.
    let done = command.arg("--programs").arg(present_programs()).args(["check", "--restarts", "20"]).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&[done.stdout, done.stderr].concat()));
}
