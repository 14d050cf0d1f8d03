//! The file `swarm.txt`: a line `## NAME` for each scenario, and below it the result on a real Swarm.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Mutex;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/beside_swarm/swarm.txt");

/// Whether the scenarios run on a real Swarm.
pub(super) fn is_renewed() -> bool {
    std::env::var_os("GOSSIPD_TEST_RECORD_SWARM").is_some()
}

/// The first line, and the results by name.
fn all() -> (String, BTreeMap<String, String>) {
    let text = fs::read_to_string(FILE).unwrap();
    let mut parts = text.split("\n## ");
    let head = parts.next().unwrap().trim_end().to_owned();
    let results = parts.map(|part| part.split_once('\n').unwrap());
    (head, results.map(|(name, result)| (name.to_owned(), result.trim_end().to_owned())).collect())
}

pub(super) fn read(name: &str) -> String {
    all().1.remove(name).unwrap_or_else(|| panic!("no result of a Swarm is recorded: .ci/record-swarm {name}"))
}

pub(super) fn write(name: &str, result: &str) {
    static WRITER: Mutex<()> = Mutex::new(());
    let _only = WRITER.lock().unwrap();
    let (head, mut results) = all();
    results.insert(name.to_owned(), result.trim_end().to_owned());
    let parts = results.iter().map(|(name, result)| format!("\n## {name}\n{result}\n"));
    fs::write(FILE, format!("{head}\n{}", parts.collect::<String>())).unwrap();
}
