//! Figures computed from an [`Outcome`]: rates, false alarms, and one list of all figures.

use std::collections::BTreeMap;

use gossipd::record::Status;

use super::{services, units};
use crate::results::outcome::{CheckResult, Detection, Outcome, Protocol, Second, StatusChange, Verdict};
use crate::results::percentile::percentile;
use crate::results::requests::{Incident, Summary};
use crate::scenario::plan::PPM;

/// A named value with its unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Figure {
    pub(crate) name: String,
    pub(crate) unit: String,
    pub(crate) value: Option<u64>,
}

/// The detection of all crashes of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Latencies {
    /// Times from a crash to status `down` at each observer, in ascending order.
    pub(crate) all_us: Vec<u64>,
    /// The number of observers without detection.
    pub(crate) missed: usize,
}

pub(crate) fn latencies(outcome: &Outcome) -> Latencies {
    let mut latencies = Latencies::default();
    for Detection { subject: _, at_us: _, latencies_us, missed } in &outcome.detections {
        latencies.all_us.extend_from_slice(latencies_us);
        latencies.missed += missed;
    }
    latencies.all_us.sort_unstable();
    latencies
}

/// Wire bytes per second for each running node.
pub(crate) const fn node_rate(second: &Second) -> u64 {
    let Second { datagrams: _, datagram_bytes, rpcs: _, rpc_bytes, events: _, running } = second;
    let running = if *running == 0 { 1 } else { *running };
    (*datagram_bytes + *rpc_bytes) / running
}

/// Changes of running healthy nodes to `suspect` or `down`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Alarms {
    pub(crate) suspect: u64,
    pub(crate) down: u64,
    /// Those of either kind at observers with a fault.
    pub(crate) by_faulty: u64,
}

/// The new status, if a change is a false alarm.
pub(crate) fn alarm(change: &StatusChange) -> Option<Status> {
    let StatusChange { old, new, subject_runs, subject_is_healthy, .. } = change;
    let is_suspected = matches!(new, Some(Status::Suspect | Status::Down)) && old != new;
    new.filter(|_| is_suspected && *subject_runs && *subject_is_healthy)
}

pub(crate) fn alarms(outcome: &Outcome) -> Alarms {
    let mut alarms = Alarms::default();
    for change in &outcome.changes {
        match alarm(change) {
            Some(Status::Suspect) => alarms.suspect += 1,
            Some(_) => alarms.down += 1,
            None => continue,
        }
        alarms.by_faulty += u64::from(!change.observer_is_healthy);
    }
    alarms
}

/// How often checks were made, and how often they failed.
pub(crate) fn checked(outcome: &Outcome) -> (u64, u64) {
    let checked = |(checked, failed), check: &CheckResult| (checked + check.checked, failed + check.failed);
    outcome.checks.iter().fold((0, 0), checked)
}

/// The number of bounds that hold, and of all bounds.
pub(crate) fn kept(outcome: &Outcome) -> (usize, usize) {
    let kept = outcome.expectations.iter().filter(|expectation| expectation.holds).count();
    (kept, outcome.expectations.len())
}

/// All figures of an outcome, each name once: bounded figures, derived ones, and all others.
pub(crate) fn all(outcome: &Outcome) -> Vec<Figure> {
    let mut figures = Vec::new();
    let mut put = |name: &str, unit: &str, value: Option<u64>| {
        if figures.iter().all(|figure: &Figure| figure.name != name) {
            figures.push(Figure { name: name.to_owned(), unit: unit.to_owned(), value });
        }
    };
    for expectation in &outcome.expectations {
        put(&expectation.name, &expectation.unit, expectation.actual);
    }
    let Latencies { all_us, missed } = latencies(outcome);
    if !outcome.detections.is_empty() {
        put("detection, first", "us", all_us.first().copied());
        put("detection, p50", "us", percentile(&all_us, 500));
        put("detection, p99", "us", percentile(&all_us, 990));
        put("detection, max", "us", all_us.last().copied());
        put("detections missed", "count", Some(missed as u64));
    }
    let Alarms { suspect, down, by_faulty } = alarms(outcome);
    put("healthy nodes suspected", "count", Some(suspect));
    put("healthy nodes listed as down", "count", Some(down));
    put("… of both, by nodes with a fault", "count", Some(by_faulty));
    let mut rates: Vec<_> = outcome.seconds.iter().map(node_rate).collect();
    rates.sort_unstable();
    put("bytes per node and second, median", "bytes/s", percentile(&rates, 500));
    put("bytes per node and second, max", "bytes/s", rates.last().copied());
    let mut hosts = outcome.bytes_by_host.clone();
    hosts.sort_unstable();
    put("bytes of the busiest host", "bytes", hosts.last().copied());
    put("datagrams", "count", Some(outcome.seconds.iter().map(|second| second.datagrams).sum()));
    put("rpcs", "count", Some(outcome.seconds.iter().map(|second| second.rpcs).sum()));
    for (name, value) in &outcome.figures {
        put(name, units::unit_of(name), Some(*value));
    }
    figures
}

/// Outcomes by scenario, in the order of their first appearance.
pub(crate) fn by_scenario<'a>(outcomes: impl IntoIterator<Item = &'a Outcome>) -> Vec<(&'a str, Vec<&'a Outcome>)> {
    let mut order: Vec<(&str, Vec<&Outcome>)> = Vec::new();
    let mut places: BTreeMap<&str, usize> = BTreeMap::new();
    for outcome in outcomes {
        let name = outcome.scenario.as_str();
        let place = *places.entry(name).or_insert(order.len());
        match order.get_mut(place) {
            Some((_, runs)) => runs.push(outcome),
            None => order.push((name, vec![outcome])),
        }
    }
    order
}

/// The outcome to compare with: of the same scenario, and of the same seed if there is one.
pub(crate) fn counterpart<'a>(outcome: &Outcome, others: &'a [Outcome]) -> Option<&'a Outcome> {
    let same = |other: &&Outcome| other.scenario == outcome.scenario;
    others.iter().filter(same).find(|other| other.seed == outcome.seed).or_else(|| others.iter().find(same))
}

/// The number of passed runs.
pub(crate) fn passed<'a>(outcomes: impl IntoIterator<Item = &'a Outcome>) -> usize {
    outcomes.into_iter().filter(|outcome| outcome.verdict == Verdict::Passed).count()
}

/// A mark and words for the result. For a user's file, they say what its clients saw. Failed requests get no tick, unless the file has
/// a bound for them.
pub(crate) fn verdict(outcome: &Outcome) -> (&'static str, String) {
    let (mark, words) = verdict_of_judged(outcome);
    match outcome.not_judged.len() {
        0 => (mark, words),
        count => (mark, format!("{words}; {} not judged", units::counted(count as u64, "bound"))),
    }
}

fn verdict_of_judged(outcome: &Outcome) -> (&'static str, String) {
    let (mark, word) = units::verdict(outcome.verdict);
    let worst_service = services::worst(outcome);
    if outcome.verdict != Verdict::Passed || outcome.regions.is_empty() {
        return (mark, worst_service.map_or_else(|| word.to_owned(), |worst| format!("{word}; {worst}")));
    }
    let bounds =
        || outcome.expectations.iter().filter(|expectation| expectation.at_least.or(expectation.at_most).is_some());
    let word = if bounds().next().is_some() { word } else { "all nodes agree in the end" };
    let Some(failures) = worst_service.or_else(|| failed_requests(outcome)) else {
        let requests = if outcome.requests.is_empty() { "" } else { ", and all requests succeeded" };
        return (mark, format!("{word}{requests}"));
    };
    if bounds().any(|expectation| expectation.name.starts_with("requests_")) || services::is_worst_bounded(outcome) {
        (mark, format!("{word}; {failures}"))
    } else {
        (WARNING, format!("{failures}; {word}"))
    }
}

/// The mark of a run that has passed, although requests have failed.
pub(crate) const WARNING: &str = "!";

/// The incident that has cost the clients of a region the most requests; none: no request failed.
fn failed_requests(outcome: &Outcome) -> Option<String> {
    let summary = |region| Summary::of(&outcome.regions, &outcome.requests, Some(region)).incidents;
    let regions: Vec<_> = (0..outcome.regions.len()).map(summary).collect();
    let failed_ppm = |incident: &Incident| u64::from(PPM) - incident.lowest_ppm;
    let incidents = regions.iter().flat_map(|all| all.iter().map(|incident| (incident, all.len())));
    let (worst, count) = incidents.max_by_key(|(incident, _)| failed_ppm(incident) * incident.disturbed_us)?;

    let share = units::percent(failed_ppm(worst));
    let span = units::round_span(worst.disturbed_us);
    let others = if count > 1 { format!(", in the worst of {count} disturbances") } else { String::new() };
    Some(format!("up to {share} of a region's requests failed, for {span}{others}"))
}

/// The profile of a run, in words; none: gossipd has not run, or the result does not tell.
pub(super) fn profile(outcome: &Outcome) -> Option<String> {
    if outcome.protocol != Protocol::Gossipd || outcome.profile.is_empty() {
        return None;
    }
    let why = ", as the file names none; for the daemon's default, write profile = \"patient\"";
    Some(format!("profile {}{}", outcome.profile, if outcome.is_profile_assumed { why } else { "" }))
}

/// The command that repeats this run.
pub(crate) fn command(outcome: &Outcome) -> String {
    let protocol = match outcome.protocol {
        Protocol::Gossipd => "",
        Protocol::Foca => " --baseline foca",
    };
    let name = argument(&outcome.scenario);
    let quote = if name.contains(' ') { "'" } else { "" };
    format!("gossip-sim run {quote}{name}{quote} --seed {}{protocol}", outcome.seed)
}

/// The argument that stands for the scenario of a plan or outcome: the number in the catalogue with the variant, or the
/// path of a file.
pub fn argument(scenario: &str) -> &str {
    let is_number =
        |word: &str| word.strip_prefix('S').is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()));
    scenario.split_once(' ').filter(|(first, _)| is_number(first)).map_or(scenario, |(first, _)| first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::sample;

    #[test]
    fn only_suspicions_of_healthy_nodes_are_false_alarms() {
        let (ours, foca) = sample::deaf();
        assert_eq!(alarms(&ours).down, 0);
        assert!(alarms(&foca).down > 0);
        let mut change = foca.changes.iter().copied().find(|change| alarm(change).is_some()).unwrap();
        change.subject_is_healthy = false;
        assert_eq!(alarm(&change), None);
    }

    #[test]
    fn command_names_the_scenario_or_the_file() {
        let (mut ours, _) = sample::deaf();
        for (scenario, name) in
            [("S10@64 one-way-deaf", "S10@64"), ("mine.toml", "mine.toml"), ("S 1.toml", "'S 1.toml'")]
        {
            ours.scenario = scenario.to_owned();
            assert_eq!(command(&ours), format!("gossip-sim run {name} --seed 7"));
        }
    }

    #[test]
    fn each_figure_is_listed_once() {
        let (ours, _) = sample::deaf();
        let mut names: Vec<_> = all(&ours).into_iter().map(|figure| figure.name).collect();
        let before = names.len();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), before);
    }
}
