//! The history on real files.

use std::fs;
use std::path::Path;
use std::time::{Instant, SystemTime};

use gossipd_client::api::{HistoryEntry, HistoryQuery};

use super::entries::{ended, gap, note};
use super::files::Folder;
use super::reading::{read, select};
use super::recorder::{NOT_RUNNING, Recorder};
use crate::agent::time::{rfc3339, unix_ms};

const BYTES_MAX: u64 = 64 * 1024;

fn now() -> String {
    rfc3339(unix_ms(SystemTime::now()))
}

fn started(folder: &Path) -> Recorder {
    let mut recorder = Recorder::new(folder.to_owned(), BYTES_MAX);
    recorder.resume((std::iter::empty(), true), None, &now()).unwrap();
    recorder
}

fn entry(kind: &str, id: &str, state: &str) -> HistoryEntry {
    let mut entry = note("", state, &now());
    (entry.kind, entry.id) = (kind.to_owned(), id.to_owned());
    entry.cause = None;
    entry
}

fn selected(folder: &Path, query: &HistoryQuery) -> Vec<HistoryEntry> {
    select(&read(folder, query.initial).unwrap(), query)
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

#[test]
fn drain_stays_and_the_size_holds_while_endpoints_flap_and_churn() {
    let dir = tempfile::tempdir().unwrap();
    let mut recorder = started(dir.path());
    recorder.add(entry("setting", "a", "drain"));
    recorder.add(entry("endpoint", "old", "enabled"));
    for id in (0..1_000).map(|n| n.to_string()) {
        ["enabled", HistoryEntry::GONE].iter().for_each(|state| recorder.add(entry("endpoint", &id, state)));
    }
    (0..100_000).for_each(|n| recorder.add(entry("endpoint", "flaps", ["enabled", "unhealthy"][n % 2])));
    recorder.close(gap(NOT_RUNNING, None, &now())).unwrap();

    let all = selected(dir.path(), &HistoryQuery::default());
    let flaps: Vec<_> =
        all.iter().filter(|entry| entry.id == "flaps").map(|entry| (&*entry.state, entry.count)).collect();
    assert_eq!((flaps.len(), flaps[10]), (11, ("unhealthy", Some(99_990))));
    for state in ["drain", "earlier changes of endpoints are deleted"] {
        assert!(all.iter().any(|entry| entry.state == state), "{state}");
    }
    let causes = Vec::from_iter(all.iter().filter_map(|entry| entry.cause.as_deref()));
    assert_eq!(causes, ["begin", "endpoints-deleted"]);
    let bytes: u64 = fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum();
    assert!(bytes < BYTES_MAX, "{bytes}");
    // The only entry of this endpoint is deleted, and its end is still noticed.
    started(dir.path()).write(Instant::now()).unwrap();
    let old = selected(dir.path(), &HistoryQuery::default()).into_iter().find(|entry| entry.id == "old").unwrap();
    assert!(old.state == HistoryEntry::GONE && old.after.is_some(), "{old:?}");
}

#[test]
fn file_that_is_cut_at_any_byte_keeps_its_whole_lines_and_takes_new_ones() {
    let dir = tempfile::tempdir().unwrap();
    let (mut recorder, file) = (started(dir.path()), dir.path().join("nodes.new"));
    ["é", "b"].iter().for_each(|id| recorder.add(entry("node", id, "down")));
    recorder.write(Instant::now()).unwrap();
    let whole = fs::read(&file).unwrap();
    for length in 0..=whole.len() {
        fs::write(&file, &whole[..length]).unwrap();
        started(dir.path()).write(Instant::now()).unwrap();
        let all = selected(dir.path(), &HistoryQuery::default());
        let count = |state: &str| all.iter().filter(|entry| entry.state == state).count();
        let lines = whole[..length].iter().filter(|byte| **byte == b'}').count();
        assert_eq!((count("down"), count(NOT_RUNNING)), (lines, 1), "{length}: {all:?}");
    }
}

#[test]
fn time_inside_a_gap_has_the_gap_and_a_time_after_it_has_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (mut recorder, begin) = (started(dir.path()), gap("isolated", None, "3000"));
    [begin.clone(), ended(begin, "3003")].into_iter().for_each(|entry| recorder.add(entry));
    recorder.write(Instant::now()).unwrap();
    for (since, until, expected) in [("3001", "3002", 1), ("3001", "3004", 2), ("3004", "3005", 0)] {
        let mut query = HistoryQuery::default();
        (query.since, query.until, query.node) = (Some(since.to_owned()), Some(until.to_owned()), Some("a".to_owned()));
        assert_eq!(selected(dir.path(), &query).len(), expected, "{since} to {until}");
    }
}

#[test]
fn initial_states_are_those_of_the_objects_that_change_later() {
    let dir = tempfile::tempdir().unwrap();
    let folder = Folder { path: dir.path().to_owned(), bytes_max: BYTES_MAX };
    let at = |time: &str, seq, id, state| {
        let mut entry = entry("setting", id, state);
        (entry.time, entry.seq) = (time.to_owned(), seq);
        entry
    };
    folder.begin([at("", 0, "a", "drain"), at("", 0, "calm", "drain")].into_iter(), "3000").unwrap();
    let changes = [at("3001", 1, "b", "pause"), at("3002", 2, "b", "drain"), at("3002", 3, "earlier", "pause")];
    folder.append(&changes).unwrap();
    folder.append(&[at("3005", 4, "a", "active"), at("3006", 5, "b", "active")]).unwrap();

    let told = |since: &str, initial| {
        let mut query = HistoryQuery::default();
        (query.since, query.initial) = (Some(since.to_owned()), initial);
        Vec::from_iter(selected(dir.path(), &query).iter().map(|entry| format!("{} {}", entry.id, entry.state)))
    };
    assert_eq!(told("3004", false), ["a active", "b active"]);
    assert_eq!(told("3004", true), ["a drain", "b drain", "a active", "b active"]);
    assert_eq!(told("2000", true)[..3], ["note begins", "a drain", "b pause"]);
}
