//! Simulated events on real daemons (`--real`).

mod figures;
mod pressure;
mod programs;
mod rehearsal;

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use gossip_sim::results::outcome::Outcome;
use gossipd::record::Status;
use testkit::turn::Turn;

use crate::files::{File, sim};
use crate::skip::skip;

/// Skips the test if the output says that this machine cannot run real daemons.
fn is_skipped(output: &str) -> bool {
    let reasons = ["not installed", "cannot create namespaces", "needs the program gossipd"];
    output
        .lines()
        .find_map(|line| line.get(reasons.iter().find_map(|why| line.find(why))?..))
        .inspect(|why| skip(why))
        .is_some()
}

/// What the text says about the run of the real daemons. No daemon without a fault may have been listed as down by another
/// one. None: this machine cannot run them.
fn real(dir: &Path, arguments: &[&str]) -> Option<String> {
    let _turn = Turn::take();
    let (code, text, stderr) = sim(dir, &[&["run", "--real"], arguments].concat());
    if is_skipped(&stderr) {
        return None;
    }
    // 1: a time is out of its bounds, as on a busy machine.
    assert!(code <= 1, "{text}\n{stderr}");
    let (_, real) = text.split_once("on real daemons: ").unwrap();
    assert!(!real.contains("✗ D1"), "{text}");
    Some(real.to_owned())
}

/// The same for 25 daemons or more. Such fleets run one at a time: a debug build that gets 2 % of a processor cannot answer its probes.
fn large(arguments: &[&str]) -> Option<String> {
    static RUNNING: Mutex<()> = Mutex::new(());
    let _running = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
    real(Path::new("."), arguments)
}

#[test]
#[ignore = "needs root and tools"]
fn file_of_a_user_runs_on_real_daemons() {
    let file = File::new(
        "real",
        "[[region]]\nname = 'east'\nnodes = 3\n[[region]]\nname = 'west'\nnodes = 2\n\
         [[event]]\nkind = 'cut'\nhosts = 'west'\nat_ms = 5_000\nfor_ms = 5_000\n\
         [[event]]\nkind = 'set-spec'\nhosts = 'east-2'\navailability = 'drain'\nat_ms = 6_000\n\
         [[event]]\nkind = 'crash'\nhosts = 'east-3'\nat_ms = 13_000\n\
         [recovery]\nwithin_ms = 10_000\n",
    );
    let Some(real) = real(file.dir(), &["mine.toml"]) else { return };
    let (events, reports) = real.split_once("listed as down").unwrap();
    for part in ["cut west", "drain east-2", "crash east-3", "clients in west:"] {
        assert!(events.contains(part), "{part} in:\n{real}");
    }
    assert!(reports.contains("west") && reports.contains("east-3"), "{real}");
}

#[test]
#[ignore = "needs root and tools"]
fn one_of_25_real_processes_is_killed() {
    let Some(real) = large(&["S2@25"]) else { return };
    assert!(real.contains("24 detections") && real.contains("missed 0"), "{real}");
}

#[test]
#[ignore = "needs root and tools"]
fn one_of_25_real_hosts_crashes() {
    let Some(real) = large(&["S2@machine-25"]) else { return };
    assert!(real.contains("24 detections") && real.contains("missed 0"), "{real}");
}

#[test]
#[ignore = "needs root and tools"]
fn one_of_25_real_nodes_leaves() {
    let Some(real) = large(&["S3@25"]) else { return };
    assert!(real.contains("leave max"), "{real}");
}

#[test]
#[ignore = "needs root and tools"]
fn one_of_32_real_processes_is_stopped_for_five_seconds() {
    let folder = File::new("stopped", "");
    let results = folder.dir().join("results.json");
    let Some(real) = large(&["S20@5s", "--json", results.to_str().unwrap()]) else { return };

    let outcomes: Vec<Outcome> = serde_json::from_slice(&std::fs::read(results).unwrap()).unwrap();
    let outcome = outcomes.iter().find(|outcome| outcome.is_real).unwrap();
    assert_eq!(outcome.faults[0].hosts.len(), 1, "{real}");
    let downs = Vec::from_iter(outcome.changes.iter().filter(|change| change.new == Some(Status::Down)));
    assert!(downs.is_empty(), "{downs:?}\n{real}");
}
