//! Reports for a terminal: one run in full, and the summary of a sweep.

use std::collections::BTreeMap;

use super::figures::{self, Alarms, Latencies};
use super::grid::grid;
use super::outage::{self, DownReport};
use super::{history, services, summary, units};
use crate::results::outcome::{FaultLane, Outcome, Protocol, Region, Verdict};
use crate::results::percentile::percentile;
use crate::results::services::split_figure;

/// The number of faults printed.
const LANES_MAX: usize = 12;
/// The same for a run that has failed.
const FAILED_LANES_MAX: usize = 60;

/// One run in full.
pub fn text(outcome: &Outcome) -> String {
    // Files with regions are about a user's cluster. Figures about the protocol are in their HTML report.
    if !outcome.regions.is_empty() {
        return brief_text(outcome);
    }

    let of_protocol = [
        ("detection", detection(outcome)),
        ("healthy nodes", false_alarms(outcome)),
        ("traffic", traffic(outcome)),
        ("figures", other_figures(outcome)),
    ];
    text_with(outcome, &of_protocol)
}

/// One run, without the figures about the protocol.
pub fn brief_text(outcome: &Outcome) -> String {
    text_with(outcome, &[])
}

/// `further`: the titles and bodies of the last parts.
fn text_with(outcome: &Outcome, further: &[(&str, String)]) -> String {
    let mut out = headline(outcome);
    let parts = [
        ("events", faults(outcome)),
        if outcome.services.is_empty() {
            ("requests", grid(&request_rows(outcome), &[], 2))
        } else {
            ("services", grid(&services::service_rows(outcome), &[], 2))
        },
        ("listed as down", downs(outcome)),
        ("expected", expected(outcome)),
        ("checks", checks(outcome)),
        ("before the first violation", grid(&history::rows(outcome), &[0], 2)),
    ];
    for (title, body) in parts.iter().chain(further).filter(|(_, body)| !body.is_empty()) {
        out.push_str(&format!("\n{title}\n{body}"));
    }
    if !outcome.is_real {
        out.push_str(&format!("\ntrace     {}\nreproduce {}\n", outcome.trace, figures::command(outcome)));
    }
    out
}

fn headline(outcome: &Outcome) -> String {
    let (mark, word) = figures::verdict(outcome);
    let Outcome { scenario, about, seed, protocol, nodes, span_us, .. } = outcome;
    let (protocol, span) = (units::protocol(*protocol), units::round_span(*span_us));
    let nodes = units::thousands(*nodes as u64);
    let summary = summary::sentences(outcome).join("\n  ");
    if outcome.is_real {
        return format!("{mark} {scenario}, on real daemons: {word}\n  {summary}\n\n  {nodes} nodes, {span}\n");
    }
    let about = if about.is_empty() { String::new() } else { format!("  {about}\n") };
    let profile = figures::profile(outcome).map(|profile| format!("  {profile}\n")).unwrap_or_default();
    format!(
        "{mark} {scenario}: {word}\n  {summary}\n\n{about}  {protocol}, {nodes} nodes, seed {seed}, {span} of virtual time\n{profile}"
    )
}

fn faults(outcome: &Outcome) -> String {
    let mut lanes = Vec::from_iter(&outcome.faults);
    lanes.sort_by_key(|lane| lane.from_us);
    let row = |lane: &FaultLane| {
        let FaultLane { kind, hosts: _, target, from_us, to_us, hits, refused } = lane;
        let to = match to_us {
            Some(to_us) if to_us == from_us => String::new(),
            Some(to_us) => format!("– {}", units::round_span(*to_us)),
            None => "– end".to_owned(),
        };
        let hits = match hits {
            _ if *refused > 0 => format!("{} refused", units::counted(*refused, "write")),
            0 => "no effect".to_owned(),
            _ if !target.is_empty() => String::new(),
            // Real runs count no packets.
            _ if outcome.is_real || outage::stops(kind) => String::new(),
            _ => units::effect(kind, *hits),
        };
        vec![units::fault(lane), units::round_span(*from_us), to, hits]
    };
    let most = if outcome.verdict == Verdict::Passed { LANES_MAX } else { FAILED_LANES_MAX };
    let rows: Vec<_> = lanes.iter().copied().take(most).map(row).collect();
    grid(&rows, &[1, 3], 2) + &not_shown(lanes.len() - rows.len())
}

/// The line for so many rows that are not shown.
fn not_shown(count: usize) -> String {
    match count {
        0 => String::new(),
        more => format!("  and {} more\n", units::thousands(more as u64)),
    }
}

/// The rows under "requests": the clients of a region, and what they saw.
pub fn request_rows(outcome: &Outcome) -> Vec<Vec<String>> {
    let row = |(n, region): (usize, &Region)| {
        vec![format!("clients in {}:", region.name), outage::requests_in_words(outcome, Some(n))]
    };
    outcome.regions.iter().enumerate().filter(|_| !outcome.requests.is_empty()).map(row).collect()
}

/// The rows under "listed as down", and the number of rows that are left out. A row names the listed nodes and their
/// observers, the begin and the end of the report, and the time from the fault until the last observer knew.
pub fn down_rows(outcome: &Outcome) -> (Vec<Vec<String>>, usize) {
    let row = |report: &DownReport| {
        let to = report.to_us.map_or_else(|| "end".to_owned(), units::span);
        let known = report.time_to_know(&outcome.faults).unwrap_or_default();
        vec![report.words(&outcome.regions), units::span(report.from_us), format!("– {to}"), known]
    };
    let reports = if outcome.regions.is_empty() { Vec::new() } else { outage::down_reports(outcome) };
    (reports.iter().take(LANES_MAX).map(row).collect(), reports.len().saturating_sub(LANES_MAX))
}

fn downs(outcome: &Outcome) -> String {
    let (rows, more) = down_rows(outcome);
    grid(&rows, &[1], 2) + &not_shown(more)
}

fn expected(outcome: &Outcome) -> String {
    let figure = |name: &String| match (split_figure(name), units::meaning(name)) {
        (Some((_, key)), _) => format!("{} ({key})", units::name(name)),
        (None, Some(meaning)) => format!("{meaning} ({name})"),
        (None, None) => name.clone(),
    };
    let judged = outcome.expectations.iter().map(|expectation| {
        let mark = if expectation.holds { "✓" } else { "✗" };
        let actual =
            expectation.actual.map_or("not measured".to_owned(), |actual| units::value(&expectation.unit, actual));
        vec![mark.to_owned(), figure(&expectation.name), actual, format!("wanted {}", units::bound(expectation))]
    });
    let open = outcome.not_judged.iter().map(|name| vec!["?".to_owned(), figure(name), "not judged".to_owned()]);
    grid(&Vec::from_iter(judged.chain(open)), &[2], 2)
}

fn checks(outcome: &Outcome) -> String {
    if outcome.checks.is_empty() {
        return String::new();
    }
    let (checked, failed) = figures::checked(outcome);
    let checked = units::thousands(checked);
    let mut out = format!("  {} rules, {checked} checks, {failed} violations\n", outcome.checks.len());
    for check in outcome.checks.iter().filter(|check| check.failed > 0) {
        let (failed, checked) = (units::thousands(check.failed), units::thousands(check.checked));
        out.push_str(&format!("  ✗ {}: {} ({failed} of {checked})\n", check.name, check.what));
        for example in history::examples(check) {
            out.push_str(&format!("      {example}\n"));
        }
    }
    out
}

fn detection(outcome: &Outcome) -> String {
    if outcome.detections.is_empty() {
        return String::new();
    }
    let Latencies { all_us, missed } = figures::latencies(outcome);
    let at = |permille| units::maybe("us", percentile(&all_us, permille));
    let first = units::maybe("us", all_us.first().copied());
    let (crashes, seen) = (outcome.detections.len(), units::thousands(all_us.len() as u64));
    format!(
        "  {crashes} crashed or killed, {seen} detections: first {first}, p50 {}, p90 {}, p99 {}, max {}; missed {}\n",
        at(500),
        at(900),
        at(990),
        at(1_000),
        units::thousands(missed as u64)
    )
}

fn false_alarms(outcome: &Outcome) -> String {
    let Alarms { suspect, down, by_faulty } = figures::alarms(outcome);
    let (suspect, down) = (units::thousands(suspect), units::thousands(down));
    format!(
        "  suspected {suspect} times, listed as down {down} times (of these {by_faulty} times by nodes with a fault)\n"
    )
}

fn traffic(outcome: &Outcome) -> String {
    let mut rates: Vec<_> = outcome.seconds.iter().map(figures::node_rate).collect();
    rates.sort_unstable();
    let mut hosts = outcome.bytes_by_host.clone();
    hosts.sort_unstable();
    let line = |what: &str, unit: &str, ascending: &[u64]| {
        let at = |permille| units::maybe(unit, percentile(ascending, permille));
        vec![what.to_owned(), format!("min {}", at(0)), format!("median {}", at(500)), format!("max {}", at(1_000))]
    };
    let mut rows = Vec::new();
    if !rates.is_empty() {
        rows.push(line("per node, over all seconds", "bytes/s", &rates));
    }
    if !hosts.is_empty() {
        rows.push(line("whole run, over all hosts", "bytes", &hosts));
    }
    grid(&rows, &[], 2)
}

fn other_figures(outcome: &Outcome) -> String {
    let row = |(name, value): (&String, &u64)| vec![units::name(name), units::value(units::unit_of(name), *value)];
    let rows: Vec<_> = outcome.figures.iter().map(row).collect();
    grid(&rows, &[1], 2)
}

/// The summary of a sweep: the number of runs, passed and failed, for each scenario and protocol.
pub fn table(outcomes: &[Outcome]) -> String {
    let of = |protocol| figures::by_scenario(outcomes.iter().filter(move |outcome| outcome.protocol == protocol));
    let ours = of(Protocol::Gossipd).into_iter().map(|(name, runs)| (name.to_owned(), runs));
    let foca = of(Protocol::Foca).into_iter();
    let foca = foca.map(|(name, runs)| (format!("{name} ({})", units::protocol(Protocol::Foca)), runs));
    let scenarios: Vec<_> = ours.chain(foca).collect();
    let head = ["", "scenario", "runs", "passed", "failed", "failing seeds"].map(str::to_owned).to_vec();
    let mut rows = vec![head];
    for (name, runs) in &scenarios {
        let passed = figures::passed(runs.iter().copied());
        let failing = runs.iter().filter(|run| run.verdict != Verdict::Passed);
        let seeds: Vec<_> = failing.take(5).map(|run| run.seed.to_string()).collect();
        let failed = runs.len() - passed;
        let mark = if failed == 0 { "✓" } else { "✗" };
        let more = if failed > seeds.len() { ", …" } else { "" };
        rows.push(vec![
            mark.to_owned(),
            name.clone(),
            units::thousands(runs.len() as u64),
            units::thousands(passed as u64),
            units::thousands(failed as u64),
            format!("{}{more}", seeds.join(", ")),
        ]);
    }
    let mut out = grid(&rows, &[2, 3, 4], 0);
    let passed = figures::passed(outcomes);
    out.push_str(&format!("\n{passed} passed, {} failed\n", outcomes.len() - passed));
    out
}

/// The names of checks that were not made in any of these runs.
pub fn idle_checks<'a>(outcomes: impl IntoIterator<Item = &'a Outcome>) -> Vec<String> {
    let mut checked: BTreeMap<&str, u64> = BTreeMap::new();
    for check in outcomes.into_iter().flat_map(|outcome| &outcome.checks) {
        *checked.entry(&check.name).or_default() += check.checked;
    }
    checked.into_iter().filter(|(_, checked)| *checked == 0).map(|(name, _)| name.to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::sample;
    use crate::results::outcome::CheckResult;

    #[test]
    fn text_report_contains_all_parts() {
        let (ours, foca) = sample::deaf();
        let shown = text(&ours);
        assert!(shown.starts_with("✓ one-way-deaf: passed\n"), "{shown}");
        for part in ["64 nodes, seed 7", "deaf n7", "≤ 0", "max ", "B/s", "trace     ", "--seed 7\n"] {
            assert!(shown.contains(part), "{part} in:\n{shown}");
        }
        assert!(text(&foca).contains("--baseline foca"));
        assert!(shown.lines().all(|line| line == line.trim_end()));
    }

    #[test]
    fn failed_checks_are_shown_with_their_examples() {
        let (mut ours, _) = sample::deaf();
        ours.verdict = Verdict::Violated;
        ours.checks.push(CheckResult {
            name: "M2".to_owned(),
            what: "generations never fall".to_owned(),
            checked: 1_000,
            failed: 2,
            examples: vec!["n3 about n4".to_owned()],
            examples_us: vec![1_500_000],
        });
        let shown = text(&ours);
        assert!(shown.contains("✗ M2: generations never fall (2 of 1,000)\n      1.500 s  n3 about n4\n"), "{shown}");
    }

    #[test]
    fn summary_counts_runs_and_lists_failing_seeds() {
        let (ours, _) = sample::deaf();
        let mut bad = ours.clone();
        bad.verdict = Verdict::OutOfBounds;
        bad.seed = 8;
        let shown = table(&[ours, bad]);
        assert!(shown.contains("✗  one-way-deaf     2       1       1  8\n"), "{shown}");
        assert!(shown.ends_with("1 passed, 1 failed\n"));
        let (ours, foca) = sample::split();
        let shown = table(&[foca, ours]);
        assert!(
            shown.contains("✗  split-50-50                  1 ") && shown.contains("split-50-50 (plain foca)     1 ")
        );
    }
}
