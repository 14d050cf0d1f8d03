//! What a user reads to understand a run: the log, and the report of a failure.

use gossip_sim::scenario::kinds::{EventClass, KINDS};

use crate::files::{File, sim};

const REGION: &str = "region = [{ name = 'fra', nodes = 3 }]\n";

/// Panics unless the text has the parts in this order.
fn assert_in_order(text: &str, parts: &[&str]) {
    let mut rest = text;
    for part in parts {
        rest = rest.split_once(part).unwrap_or_else(|| panic!("{part:?} in:\n{text}")).1;
    }
}

fn assert_no_numbered_host(text: &str) {
    let mut words = text.split(|letter: char| !letter.is_alphanumeric());
    assert_eq!(words.find(|word| ["n0", "n1", "n2", "HostId"].contains(word)), None, "{text}");
}

#[test]
fn log_has_begin_and_end_of_each_kind_of_event_with_the_names_of_the_file() {
    let fields = |kind| match kind {
        "link" => "kilobits_per_s = 500",
        "loss" | "burst" | "reorder" | "duplicate" | "corrupt" | "truncate" | "replay" => "ppm = 1_000",
        "starve" | "throttle" | "mtu" => "bytes = 2_000",
        "hostile-packets" | "forged-specs" | "lies" | "endpoints" | "attach" | "detach" => "every_us = 50_000",
        "set-spec" => "availability = 'drain'",
        "scale" => "count = 2",
        _ => "",
    };
    let mut file = REGION.to_owned();
    let mut lines = Vec::new();
    // A file with named services cannot have all other kinds, so the next test has these.
    let kinds = KINDS.into_iter().filter(|(_, class, _)| !matches!(class, EventClass::Stop));
    for (at_ms, (kind, class, _)) in (5_000..).step_by(20).zip(kinds) {
        let is_fault = matches!(class, EventClass::HostFault | EventClass::NetworkFault);
        let length = if is_fault { "for_ms = 10" } else { "" };
        file += &format!("[[event]]\nkind = '{kind}'\nhosts = 'fra-2'\nat_ms = {at_ms}\n{length}\n{}\n", fields(kind));

        let word = if kind == "set-spec" { "drain" } else { kind };
        lines.push(format!("5.{:03}000 event  {word} fra-2", at_ms - 5_000));
        lines.extend(is_fault.then(|| format!("5.{:03}000 event  end of {word} fra-2", at_ms - 4_990)));
    }

    let (_, _, log) = sim(File::new("log", &file).dir(), &["run", "mine.toml", "--logs"]);
    assert_in_order(&log, &Vec::from_iter(lines.iter().map(String::as_str)));
    assert_in_order(&log, &["fra-2  loses power", "kilobits_per_s = 500", "fra-1  has spec Node(fra-2)"]);
    assert_no_numbered_host(&log);
}

#[test]
fn log_has_begin_and_end_of_a_reboot_and_of_the_crash_of_a_service() {
    let events = "service = [{ name = 'web', hosts = 'fra' }]\n\
                  event = [{ kind = 'crash-service', service = 'web', hosts = 'fra-2', at_ms = 5_000, for_ms = 10 },\n\
                  { kind = 'reboot', hosts = 'fra-2', at_ms = 6_000, for_ms = 4_000 }]";
    let file = File::new("stops", &format!("{REGION}{events}"));
    let (_, _, log) = sim(file.dir(), &["run", "mine.toml", "--logs"]);
    let lines = [
        "5.000000 event  crash-service fra-2",
        "5.010000 event  end of crash-service fra-2",
        "6.000000 event  reboot fra-2",
        "10.000000 event  end of reboot fra-2",
    ];
    assert_in_order(&log, &lines);
    assert_no_numbered_host(&log);
}

#[test]
fn violation_is_reported_with_its_time_the_names_of_the_file_and_the_events_before_it() {
    // The crash ends before any node notices it.
    let events = "checks = ['D1']\nevent = [{ kind = 'crash', hosts = 'fra-3', at_ms = 8_000, for_ms = 10 },\n\
                  { kind = 'cut', hosts = 'fra-2', at_ms = 5_000, for_ms = 2_000 }]";
    let file = File::new("violation", &format!("{REGION}{events}"));
    let (code, text, _) = sim(file.dir(), &["run", "mine.toml"]);
    assert_eq!(code, 1, "{text}");
    let parts = [
        "✗ D1",
        "14.000 s  1 nodes have not detected the crash of fra-3",
        "before the first violation",
        "5.000 s  cut fra-2",
        "7.000 s  end of cut fra-2",
        "8.000 s  crash fra-3",
        "14.000 s  ✗ D1",
    ];
    assert_in_order(&text, &parts);
    assert_no_numbered_host(&text);

    sim(file.dir(), &["report", "mine.toml", "--html", "page.html"]);
    let page = std::fs::read_to_string(file.dir().join("page.html")).unwrap();
    assert_in_order(&page, &["Before the first violation", "end of cut fra-2", "crash fra-3"]);
}

#[test]
fn missing_agreement_is_reported_with_the_names_of_the_file() {
    let events = "event = [{ kind = 'cut', hosts = 'fra-2', at_ms = 5_000, for_ms = 2_000 }]\nrecovery.within_ms = 0";
    let (code, text, _) = sim(File::new("late", &format!("{REGION}{events}")).dir(), &["run", "mine.toml"]);
    assert!(code > 1, "{text}");
    assert_in_order(&text, &["fra-1 lists fra-2 as down", "before the first violation", "cut fra-2", " fra-2 as down"]);
    assert_no_numbered_host(&text);
}

#[test]
fn show_lists_faults_and_changes_in_the_order_of_their_times() {
    let events = "event = [{ kind = 'crash', hosts = 'fra-3', at_ms = 8_000 },\n\
                  { kind = 'scale', hosts = 'fra-1', count = 0, at_ms = 7_000 },\n\
                  { kind = 'set-spec', hosts = 'fra-2', availability = 'drain', at_ms = 6_000 }]";
    let (_, text, _) = sim(File::new("show", &format!("{REGION}{events}")).dir(), &["show", "mine.toml"]);
    assert_in_order(&text, &["drain fra-2 at 6.000 s", "scale fra-1 at 7.000 s", "crash fra-3 from 8.000 s"]);
}
