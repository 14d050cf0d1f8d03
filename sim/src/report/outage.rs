//! What an outage meant for the users of a cluster: which share of requests reached a healthy endpoint, the state of each
//! node, and which nodes listed others as down. The input is the outcome of a run whose regions have names.

use std::collections::BTreeMap;

use gossipd::record::Status;
use serde::Serialize;

use super::charts::{FOOT, LANE, LEFT, Timeline, WIDTH};
use super::svg::{Anchor, Svg};
use super::{Pair, services, units};
use crate::results::outcome::{FaultLane, Outcome, Region, Requests, StatusChange, names};
use crate::results::requests::{Incident, Summary, with_lengths};
use crate::results::services::Outage;

/// Reports about one region that end within this time of each other are shown as one.
const SAME_US: u64 = 4_000_000;
/// Reports that are listed. The rest is only counted.
const REPORTS_MAX: usize = 24;

// ---- requests --------------------------------------------------------------------------------------------------------

/// Incidents that are named. The rest is only counted.
const INCIDENTS_MAX: usize = 3;

/// What happened to the requests of the clients in all regions, or in one.
pub(super) fn requests_in_words(outcome: &Outcome, region: Option<usize>) -> String {
    let Summary { incidents, absent_us } = Summary::of(&outcome.regions, &outcome.requests, region);
    let incident = |Incident { from_us, disturbed_us, lowest_ppm }: &Incident| {
        let [lowest, from] = [units::percent(*lowest_ppm), units::span(*from_us)];
        format!("{lowest} successful at worst, from {from} for {}", units::round_span(*disturbed_us))
    };
    let mut words: Vec<_> = incidents.iter().take(INCIDENTS_MAX).map(incident).collect();
    if let Some(more) = incidents.len().checked_sub(INCIDENTS_MAX).filter(|more| *more > 0) {
        words.push(format!("{more} more disturbances"));
    }
    if words.is_empty() {
        words.push("all successful".to_owned());
    }
    if absent_us > 0 {
        words.push(format!("no client ran for {}", units::round_span(absent_us)));
    }
    words.join("; ")
}

/// A bar for the clients of each region, and series. Its red part is the share of requests that failed.
pub(super) fn requests(timeline: &Timeline, pair: &Pair<'_>) -> String {
    let mut rows = Vec::new();
    for (n, region) in pair.ours.regions.iter().enumerate() {
        for (_, series, outcome) in pair.each().filter(|(_, _, outcome)| !outcome.requests.is_empty()) {
            let label = format!(
                "clients in {}{}: {}",
                region.name,
                series_of(pair, series),
                requests_in_words(outcome, Some(n))
            );
            rows.push(Bar { label, samples: &outcome.requests, region: Some(n) });
        }
    }
    bars(timeline, &rows)
}

/// The same for each named service and tag, the worst first. A bar shows the region in which the most requests failed.
pub(super) fn service_requests(timeline: &Timeline, pair: &Pair<'_>) -> String {
    let mut rows = Vec::new();
    for (ours, _) in services::worst_first(pair.ours) {
        for (_, series, outcome) in pair.each() {
            let Some(service) = outcome.services.iter().find(|service| service.name == ours.name) else { continue };
            let words = services::words(&outcome.regions, service, &Outage::of(&outcome.regions, &service.requests));
            let label = format!("{}{}: {words}", service.name, series_of(pair, series));
            rows.push(Bar { label, samples: &service.requests, region: None });
        }
    }
    bars(timeline, &rows)
}

fn series_of(pair: &Pair<'_>, series: &str) -> String {
    if pair.before.is_some() { format!(" ({series})") } else { String::new() }
}

/// The requests of some clients over time.
struct Bar<'a> {
    label: String,
    samples: &'a [Requests],
    /// None: the worst region at each time.
    region: Option<usize>,
}

fn bars(timeline: &Timeline, rows: &[Bar<'_>]) -> String {
    const ROW: f64 = 40.0;
    const GAP: f64 = 26.0;
    let bottom = (ROW + GAP) * rows.len() as f64 + 6.0;
    let mut svg = Svg::new(WIDTH, bottom + FOOT, "Requests that reach a healthy endpoint, over time");
    timeline.frame(&mut svg, 0.0, bottom);
    for (n, bar) in rows.iter().enumerate() {
        let top = (ROW + GAP) * n as f64 + GAP - 6.0;
        svg.text((LEFT, top - 6.0), Anchor::Start, "row-label", &bar.label);
        svg.text((LEFT - 8.0, top + 9.0), Anchor::End, "tick", "100 %");
        svg.text((LEFT - 8.0, top + ROW), Anchor::End, "tick", "0");
        draw_shares(timeline, &mut svg, bar, (top, ROW));
    }
    svg.finish()
}

fn draw_shares(timeline: &Timeline, svg: &mut Svg, bar: &Bar<'_>, (top, height): (f64, f64)) {
    let samples: Vec<_> = with_lengths(bar.samples).collect();
    let share = |sample: &Requests| match bar.region {
        Some(region) => sample.ppm.get(region).copied().flatten(),
        None => sample.ppm.iter().flatten().copied().min(),
    };
    for equal in samples.chunk_by(|(earlier, _), (next, _)| share(earlier) == share(next)) {
        let (Some((first, _)), Some((last, length_us))) = (equal.first(), equal.last()) else { continue };
        let (from, to) = (timeline.x(first.at_us), timeline.x(last.at_us + length_us));
        let size = |part: f64| (to - from, height * part);
        match share(first) {
            None => svg.rect((from, top), size(1.0), "off share", "no node runs"),
            Some(ppm) => {
                let reached = f64::from(ppm) / 1_000_000.0;
                let tip = format!("{}: {} succeed", units::span(first.at_us), units::percent(u64::from(ppm)));
                svg.rect((from, top), size(1.0 - reached), "down share", &tip);
                svg.rect((from, top + height * (1.0 - reached)), size(reached), "ready share", &tip);
            }
        }
    }
}

// ---- nodes -----------------------------------------------------------------------------------------------------------

/// The state of a node, as its row shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodeState {
    Stopped,
    /// All other running nodes list it as down.
    Down,
    /// Some do.
    Disputed,
    Drained,
    Ready,
}

impl NodeState {
    const ALL: [Self; 5] = [Self::Ready, Self::Disputed, Self::Down, Self::Stopped, Self::Drained];

    const fn class(self) -> &'static str {
        match self {
            Self::Stopped => "off",
            Self::Down => "down",
            Self::Disputed => "suspect",
            Self::Drained => "left",
            Self::Ready => "ready",
        }
    }

    const fn word(self) -> &'static str {
        match self {
            Self::Stopped => "stopped, not yet down for all",
            Self::Down => "down for all others",
            Self::Disputed => "down for some others",
            Self::Drained => "drained",
            Self::Ready => "ready",
        }
    }
}

/// The class and the meaning of each colour in [`nodes`].
pub(super) fn node_states() -> [(&'static str, &'static str); 5] {
    NodeState::ALL.map(|state| (state.class(), state.word()))
}

pub(super) fn stops(kind: &str) -> bool {
    matches!(kind, "crash" | "kill" | "leave" | "reboot" | "restart-announced")
}

/// When something is true for each host: intervals, by host.
type Intervals = BTreeMap<usize, Vec<(u64, u64)>>;

/// The number of intervals of `host` that contain `at_us`.
fn count_at(intervals: &Intervals, host: usize, at_us: u64) -> usize {
    intervals.get(&host).into_iter().flatten().filter(|(from_us, to_us)| (*from_us..*to_us).contains(&at_us)).count()
}

/// What happened to each node.
struct History {
    nodes: Vec<usize>,
    stopped: Intervals,
    drained: Intervals,
    /// One interval for each other node that lists it as down.
    down: Intervals,
    span_us: u64,
}

impl History {
    fn of(outcome: &Outcome) -> Self {
        let (mut stopped, mut drained, mut down) = (Intervals::new(), Intervals::new(), Intervals::new());
        for FaultLane { kind, hosts, from_us, to_us, .. } in &outcome.faults {
            // `pause` is a fault, too. An operator action has no duration.
            let sets_availability = *to_us == Some(*from_us) && matches!(kind.as_str(), "active" | "pause" | "drain");
            for host in hosts {
                if stops(kind) {
                    stopped.entry(*host).or_default().push((*from_us, to_us.unwrap_or(u64::MAX)));
                }
                if sets_availability {
                    let all = drained.entry(*host).or_default();
                    all.last_mut().filter(|last| last.1 == u64::MAX).into_iter().for_each(|last| last.1 = *from_us);
                    all.extend((kind == "drain").then_some((*from_us, u64::MAX)));
                }
            }
        }
        for DownReport { subjects, from_us, to_us, .. } in single_reports(outcome) {
            for subject in subjects {
                down.entry(subject).or_default().push((from_us, to_us.unwrap_or(u64::MAX)));
            }
        }
        let nodes = outcome.regions.iter().flat_map(|region| &region.hosts).map(|(host, _)| *host).collect();
        Self { nodes, stopped, drained, down, span_us: outcome.span_us }
    }

    fn state(&self, host: usize, at_us: u64) -> NodeState {
        let runs = |other: &&usize| count_at(&self.stopped, **other, at_us) == 0;
        let others = || self.nodes.iter().filter(|other| **other != host).filter(runs).count();
        match count_at(&self.down, host, at_us) {
            observers if observers > 0 && observers >= others() => NodeState::Down,
            _ if count_at(&self.stopped, host, at_us) > 0 => NodeState::Stopped,
            0 if count_at(&self.drained, host, at_us) > 0 => NodeState::Drained,
            0 => NodeState::Ready,
            _ => NodeState::Disputed,
        }
    }

    /// The states of a node, from the start to the end of the run, each with its begin and end.
    fn states(&self, host: usize) -> Vec<(NodeState, u64, u64)> {
        let intervals =
            [&self.stopped, &self.drained, &self.down].into_iter().filter_map(|all| all.get(&host)).flatten();
        let mut times: Vec<u64> = intervals.flat_map(|(from_us, to_us)| [*from_us, *to_us]).chain([0]).collect();
        times.retain(|at_us| *at_us < self.span_us);
        times.push(self.span_us);
        times.sort_unstable();
        times.dedup();
        let mut states: Vec<(NodeState, u64, u64)> = Vec::new();
        for (from_us, to_us) in times.iter().zip(times.iter().skip(1)) {
            let state = self.state(host, *from_us);
            match states.last_mut() {
                Some((last, _, end_us)) if *last == state => *end_us = *to_us,
                _ => states.push((state, *from_us, *to_us)),
            }
        }
        states
    }
}

/// A row for each node, grouped by region. Its colour is the state of the node.
pub(super) fn nodes(timeline: &Timeline, outcome: &Outcome) -> String {
    const GAP: f64 = 24.0;
    let history = History::of(outcome);
    let row = if history.nodes.len() > 60 { 5.0 } else { 9.0 };
    let bottom = GAP * outcome.regions.len() as f64 + row * history.nodes.len() as f64 + 6.0;
    let mut svg = Svg::new(WIDTH, bottom + FOOT, "The state of each node over time");
    timeline.frame(&mut svg, 0.0, bottom);
    let mut top = 0.0;
    for region in &outcome.regions {
        top += GAP;
        svg.text((LEFT, top - 6.0), Anchor::Start, "row-label", &region.name);
        for (host, name) in &region.hosts {
            for (state, from_us, to_us) in history.states(*host) {
                let (from, to) = (timeline.x(from_us), timeline.x(to_us));
                let tip = format!("{name}: {}, {} to {}", state.word(), units::span(from_us), units::span(to_us));
                svg.rect((from, top), (to - from, row - 1.0), &format!("{} share", state.class()), &tip);
            }
            top += row;
        }
    }
    svg.finish()
}

// ---- nodes that others list as down ----------------------------------------------------------------------------------

/// Some nodes listed others as down for about the same time, because of the same fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DownReport {
    pub(super) observers: Vec<usize>,
    pub(super) subjects: Vec<usize>,
    cause: Option<Cause>,
    /// When the first observer listed the first of them as down.
    pub(super) from_us: u64,
    /// When the last observer listed the last of them as down.
    all_us: u64,
    /// When the last observer no longer did; none: it lasted until the end of the run.
    pub(super) to_us: Option<u64>,
}

/// Why a node was listed as down. Numbers are indices into the faults of the outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
struct Cause {
    fault: usize,
    /// Another fault, which kept the news from the observer until it ended.
    delayed_by: Option<usize>,
}

impl Cause {
    /// Of the faults that concern both nodes at that time: the end of the subject, else the latest fault that silences it, else the latest.
    fn of(faults: &[FaultLane], (observer, subject): (usize, usize), at_us: u64) -> Option<Self> {
        let halts = |fault: &FaultLane| stops(&fault.kind) || matches!(fault.kind.as_str(), "pause" | "freeze");
        let silences = |fault: &FaultLane| halts(fault) || fault.kind == "cut";
        let concerns = |(_, fault): &(usize, &FaultLane)| {
            let is_on_path = fault.hosts.is_empty() || fault.hosts.contains(&observer) && !halts(fault);
            (fault.from_us..fault.to_us.unwrap_or(u64::MAX)).contains(&at_us)
                && (fault.hosts.contains(&subject) || is_on_path)
        };
        let rank = |(_, fault): &(usize, &FaultLane)| {
            (stops(&fault.kind), silences(fault), !fault.hosts.is_empty(), fault.from_us)
        };
        let (fault, cause) = faults.iter().enumerate().filter(concerns).max_by_key(rank)?;
        let delays = |(_, other): &(usize, &FaultLane)| {
            let has_ended_since = |to_us| to_us > cause.from_us.max(other.from_us) && to_us <= at_us;
            silences(other) && other.hosts.contains(&observer) && other.to_us.is_some_and(has_ended_since)
        };
        let delayed_by = faults.iter().enumerate().filter(delays).max_by_key(|(_, other)| other.to_us);
        Some(Self { fault, delayed_by: delayed_by.map(|(n, _)| n) })
    }
}

impl DownReport {
    /// Whether both overlap, and end at about the same time.
    fn is_at_the_same_time(&self, other: &Self) -> bool {
        let end = |report: &Self| report.to_us.unwrap_or(u64::MAX);
        self.from_us < end(other) && other.from_us < end(self) && end(self).abs_diff(end(other)) <= SAME_US
    }

    fn merge(&mut self, other: &Self) {
        self.from_us = self.from_us.min(other.from_us);
        self.all_us = self.all_us.max(other.all_us);
        self.to_us = self.to_us.zip(other.to_us).map(|(own, other)| own.max(other));
        for (all, more) in [(&mut self.observers, &other.observers), (&mut self.subjects, &other.subjects)] {
            all.extend(more);
            all.sort_unstable();
            all.dedup();
        }
    }

    /// "all of them 410 ms after the crash".
    pub(super) fn time_to_know(&self, faults: &[FaultLane]) -> Option<String> {
        let Cause { fault, delayed_by } = self.cause?;
        let fault = faults.get(delayed_by.unwrap_or(fault))?;
        let (since_us, part) = if delayed_by.is_some() { (fault.to_us?, "end of the ") } else { (fault.from_us, "") };
        Some(format!("all of them {} after the {part}{}", units::span(self.all_us - since_us), fault.kind))
    }

    /// "dublin, by all others".
    pub(super) fn words(&self, regions: &[Region]) -> String {
        let others = regions.iter().map(|region| region.hosts.len()).sum::<usize>() - self.subjects.len();
        let is_all = self.observers.len() == others && self.observers.iter().all(|host| !self.subjects.contains(host));
        // Of a complete region, its own nodes are no observers either.
        let is_region =
            regions.iter().any(|region| region.hosts.len() > 1 && region.name == names(regions, &self.subjects));
        let observers = match (is_all, is_region) {
            (true, true) => "all other regions".to_owned(),
            (true, false) => "all others".to_owned(),
            (false, _) => names(regions, &self.observers),
        };
        format!("{}, by {observers}", names(regions, &self.subjects))
    }
}

/// Merges reports that `belong` together, have the same cause, and were made at the same time.
fn merged(reports: Vec<DownReport>, belong: impl Fn(&DownReport, &DownReport) -> bool) -> Vec<DownReport> {
    let mut all: Vec<DownReport> = Vec::new();
    for report in reports {
        match all.iter_mut().find(|earlier| {
            earlier.cause == report.cause && belong(earlier, &report) && earlier.is_at_the_same_time(&report)
        }) {
            Some(earlier) => earlier.merge(&report),
            None => all.push(report),
        }
    }
    all
}

/// All reports of nodes as down, in order. Reports about one region by one region are merged, then those by several
/// regions about the same nodes.
pub fn down_reports(outcome: &Outcome) -> Vec<DownReport> {
    let region =
        |host: &usize| outcome.regions.iter().position(|region| region.hosts.iter().any(|(number, _)| number == host));
    let regions =
        |report: &DownReport| (report.observers.first().and_then(region), report.subjects.first().and_then(region));
    let by_region = merged(single_reports(outcome), |report, other| regions(report) == regions(other));
    let begins_with = |report: &DownReport, other: &DownReport| report.from_us.abs_diff(other.from_us) <= SAME_US;
    let mut all = merged(by_region, |report, other| report.subjects == other.subjects && begins_with(report, other));
    all.sort_by_key(|report| report.from_us);
    all
}

/// One report for each pair of nodes and each time.
fn single_reports(outcome: &Outcome) -> Vec<DownReport> {
    // For each pair: since when, and whether the observer has stopped since then.
    let mut open: BTreeMap<(usize, usize), (u64, bool)> = BTreeMap::new();
    let mut reports = Vec::new();
    let report = |(observer, subject), from_us, to_us| DownReport {
        observers: vec![observer],
        subjects: vec![subject],
        cause: Cause::of(&outcome.faults, (observer, subject), from_us),
        from_us,
        all_us: from_us,
        to_us,
    };
    let stopping = outcome.faults.iter().filter(|fault| stops(&fault.kind));
    let mut stops: Vec<_> = stopping.flat_map(|fault| fault.hosts.iter().map(|host| (fault.from_us, *host))).collect();
    stops.sort_unstable();
    let mut stops = stops.into_iter().peekable();
    for StatusChange { at_us, observer, subject, new, .. } in &outcome.changes {
        while let Some((_, host)) = stops.next_if(|(stop_us, _)| stop_us < at_us) {
            let of_host = open.iter_mut().filter(|((observer, _), _)| *observer == host);
            of_host.for_each(|(_, (_, has_stopped))| *has_stopped = true);
        }
        match new {
            Some(Status::Down) => open.entry((*observer, *subject)).or_insert((*at_us, false)).1 = false,
            _ => {
                let ended = open.remove(&(*observer, *subject));
                reports.extend(ended.map(|(from_us, _)| report((*observer, *subject), from_us, Some(*at_us))));
            }
        }
    }
    // What a stopped node listed last is unknown.
    let open = open.into_iter().filter(|(_, (_, has_stopped))| !has_stopped);
    reports.extend(open.map(|(pair, (from_us, _))| report(pair, from_us, None)));
    reports.sort_by_key(|report| report.from_us);
    reports
}

/// A bar for each report.
pub(super) fn downs(timeline: &Timeline, outcome: &Outcome, reports: &[DownReport]) -> String {
    let shown = reports.iter().take(REPORTS_MAX);
    let bottom = 6.0 + LANE * shown.len() as f64;
    let mut svg = Svg::new(WIDTH, bottom + FOOT, "Nodes that others listed as down, over time");
    timeline.frame(&mut svg, 0.0, bottom);
    for (n, report) in shown.enumerate() {
        let top = 6.0 + LANE * n as f64;
        let lasted = report.to_us.map_or_else(|| "to the end".to_owned(), |to_us| units::span(to_us - report.from_us));
        let label = format!("{} · {lasted}", report.words(&outcome.regions));
        timeline.lane_label(&mut svg, report.from_us, top, &label);
        timeline.lane_bar(&mut svg, (report.from_us, report.to_us), top, ("down", &label));
    }
    if let Some(more) = reports.len().checked_sub(REPORTS_MAX).filter(|more| *more > 0) {
        svg.text((LEFT, bottom + 33.0), Anchor::Start, "axis-title", &format!("and {more} more"));
    }
    svg.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::sample;

    const S: u64 = 1_000_000;

    /// Regions `a` with the nodes 0 to 2, and `b` with 3 and 4.
    fn outcome(faults: &[(&str, &[usize], u64, Option<u64>)], changes: &[(u64, usize, usize, Status)]) -> Outcome {
        let region = |name: &str, hosts: std::ops::Range<usize>| Region {
            name: name.to_owned(),
            hosts: hosts.map(|host| (host, format!("n{host}"))).collect(),
        };
        let change = |(at_s, observer, subject, new): &(u64, usize, usize, Status)| StatusChange {
            at_us: at_s * S,
            observer: *observer,
            subject: *subject,
            old: None,
            new: Some(*new),
            generation: 1,
            subject_runs: true,
            subject_is_healthy: true,
            observer_is_healthy: true,
        };
        let fault = |(kind, hosts, from_s, to_s): &(&str, &[usize], u64, Option<u64>)| FaultLane {
            kind: (*kind).to_owned(),
            hosts: hosts.to_vec(),
            target: String::new(),
            from_us: from_s * S,
            to_us: to_s.map(|s| s * S),
            hits: 1,
            refused: 0,
        };
        Outcome {
            span_us: 100 * S,
            regions: vec![region("a", 0..3), region("b", 3..5)],
            faults: faults.iter().map(fault).collect(),
            changes: changes.iter().map(change).collect(),
            ..sample::grid()
        }
    }

    fn words(outcome: &Outcome) -> Vec<String> {
        let word = |report: &DownReport| {
            let to = report.to_us.map_or("end".to_owned(), |us| (us / S).to_string());
            format!("{} {}-{to}", report.words(&outcome.regions), report.from_us / S)
        };
        down_reports(outcome).iter().map(word).collect()
    }

    #[test]
    fn both_sides_of_a_partition_are_one_report_each() {
        let pairs = (0..3).flat_map(|host| (3..5).flat_map(move |other| [(host, other), (other, host)]));
        let pairs: Vec<_> = pairs.collect();
        let down = pairs.iter().zip(20..).map(|((host, other), at)| (at, *host, *other, Status::Down));
        let ready = pairs.iter().map(|(host, other)| (40, *host, *other, Status::Ready));
        let cut = outcome(&[("cut", &[3, 4], 19, Some(39))], &down.chain(ready).collect::<Vec<_>>());
        assert_eq!(words(&cut), ["b, by all other regions 20-40", "a, by all other regions 21-40"]);
        assert_eq!(down_reports(&cut)[0].time_to_know(&cut.faults).unwrap(), "all of them 11.0 s after the cut");
        let states = History::of(&cut).states(3);
        assert_eq!(
            states,
            [(NodeState::Ready, 0, 20 * S), (NodeState::Disputed, 20 * S, 40 * S), (NodeState::Ready, 40 * S, 100 * S)]
        );
    }

    #[test]
    fn crashed_node_is_listed_by_all_others_although_one_of_them_restarts() {
        let mut changes: Vec<_> = [0, 1, 2, 3].map(|observer| (11, observer, 4, Status::Down)).to_vec();
        // The restarted node 1 lists it again.
        changes.push((33, 1, 4, Status::Down));
        let faults: [(&str, &[usize], u64, Option<u64>); 2] = [("crash", &[4], 10, None), ("kill", &[1], 30, Some(32))];
        let crash = outcome(&faults, &changes);
        assert_eq!(words(&crash), ["n4, by all others 11-end"]);
        assert_eq!(down_reports(&crash)[0].time_to_know(&crash.faults).unwrap(), "all of them 1.00 s after the crash");
        let states: Vec<_> = History::of(&crash).states(4).into_iter().map(|(state, ..)| state).collect();
        assert_eq!(states, [NodeState::Ready, NodeState::Stopped, NodeState::Down]);
    }

    #[test]
    fn second_fault_has_its_own_row_and_leaves_the_time_of_the_first() {
        for kind in ["pause", "kill", "crash", "cut"] {
            // Node 1 learns of the crash only after its own fault.
            let changes = [(11, 0, 2, Status::Down), (19, 0, 1, Status::Down), (32, 1, 2, Status::Down)];
            let both = outcome(&[("crash", &[2], 10, None), (kind, &[1], 12, Some(30))], &changes);
            let times: Vec<_> = down_reports(&both).iter().filter_map(|row| row.time_to_know(&both.faults)).collect();
            let wanted = [
                "all of them 1.00 s after the crash".to_owned(),
                format!("all of them 7.00 s after the {kind}"),
                format!("all of them 2.00 s after the end of the {kind}"),
            ];
            assert_eq!(times, wanted);
        }
    }

    #[test]
    fn crash_of_a_third_node_is_no_cause() {
        let late = outcome(&[("crash", &[2], 10, None), ("kill", &[1], 20, Some(21))], &[(22, 0, 1, Status::Down)]);
        assert_eq!(down_reports(&late)[0].time_to_know(&late.faults), None);
    }

    #[test]
    fn stopped_process_of_a_drained_node_stays_drained() {
        let faults: [(&str, &[usize], u64, Option<u64>); 3] =
            [("drain", &[2], 10, Some(10)), ("pause", &[2], 20, Some(25)), ("active", &[2], 50, Some(50))];
        let states = History::of(&outcome(&faults, &[])).states(2);
        assert_eq!(
            states,
            [(NodeState::Ready, 0, 10 * S), (NodeState::Drained, 10 * S, 50 * S), (NodeState::Ready, 50 * S, 100 * S)]
        );
    }
}
