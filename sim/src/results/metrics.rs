//! Makes the outcome of a run: its figures, and whether they are within the bounds of the scenario.
//!
//! | figure | meaning |
//! |---|---|
//! | `detect_first_us`, `_median_us`, `_p99_us`, `_max_us` | from a crash to status `down`, over all pairs of a crash and a healthy observer |
//! | `detect_full_max_us` | as `detect_max_us`; not measured while an observer has not detected a crash |
//! | `detect_missed` | pairs without detection |
//! | `leave_max_us`, `leave_missed` | the same for a leave and status `left` |
//! | `formed_us` | from the last start until all nodes agree |
//! | `heal_us` | from the end of the faults until all nodes (or the healthy core) agree |
//! | `wire_bytes_per_node_s`, `datagrams_per_node_s` | traffic since `measure_from_s`: datagrams with 28 bytes of headers, and RPCs |
//! | `tail_bytes_per_node_s` | the same over the last ten seconds |
//! | `max_host_bytes` | bytes that the busiest host sent |
//! | `sent_median_bytes_per_s`, `sent_max_…`, `received_median_…`, `received_max_…` | of the hosts, since `measure_from_s`; with `[costs]` only |
//! | `busy_median_ppm`, `busy_max_ppm`, `step_median_us`, `step_max_us` | the same for the share of a core, and for the longest step |
//! | `suspicions` … `downs_per_pair_max` | [`Counts`], since `measure_from_s` |
//! | `specs`, `specs_refused` | specs set, and spec changes that the signer's own node refused |
//! | `spec_median_us`, `_p99_us` | from a spec change until a connected node has it, over all such nodes |
//! | `spec_all_median_us`, `_max_us` | until all of them have it, over the spec changes |
//! | `spec_missed` | pairs of a spec change and a node that never received it |
//! | `ack_median_us`, `_max_us`, `ack_missed` | until the signer knows that all members have it; requests without an answer |
//! | `writes`, `writes_refused` | deltas that owners wrote, and writes that their own nodes refused |
//! | `write_median_us`, `_p99_us`, `_max_us` | from a write until a connected, attached node has it, over all such nodes |
//! | `write_all_max_us`, `write_missed` | until the last of them has it; pairs of a write and a node that never received it |
//! | `write_datagrams_per_1000`, `write_duplicates_per_1000` | datagrams about endpoints, and duplicate deltas, per 1,000 applied deltas, since `measure_from_s` |
//! | `write_copy_bytes` | payload of these datagrams per applied delta |
//! | `lost_tables_max_us`, `lost_tables_shown` | until no node shows the tables of a lost disk without a mark; lost tables still shown |
//! | `watcher_changes`, `_snapshots`, `_resumed`, `_gone`, `_lagged` | changes that watchers received; sessions with a snapshot, resumed, not resumable, and ended by a lag |
//! | `requests_disturbed_us`, `requests_lowest_ppm` | how long less than 99 % of the requests reached a healthy endpoint, and the lowest share; with `[[region]]` only |
//! | `service.NAME.down_ms`, `.disturbed_ms`, `.lowest_ppm` | [`services::Outage`] of each named service and tag |
//! | `conflicts`, `yielded` | hosts that reported a duplicate node id, and that yielded it |
//! | `buffer_drops`, `rpc_failures`, `rpcs`, `queue_max`, `events` | totals of the run |

use std::collections::{BTreeMap, BTreeSet};

use super::outcome::{
    CheckResult, Detection, Expectation, FaultLane, Matrix, Outcome, Requests, Second, ServiceRequests, StatusChange,
    Verdict,
};
use super::percentile::percentile;
use super::requests::Summary;
use super::services;
use crate::report::units;
use crate::scenario::plan::{Bound, Plan, Recovery};
use crate::world::host::{HostId, Spent, Totals};
use crate::world::oracle::observations::{Counts, Observations, StatusWatch};
use crate::world::oracle::specs::{AcceptedSpec, AckRequest};
use crate::world::{HEADER_BYTES, Sent, WatcherCounts, World};

type Figures = BTreeMap<String, u64>;

/// The names of all figures.
pub const FIGURES: [&str; 76] = [
    "detect_first_us",
    "detect_median_us",
    "detect_p99_us",
    "detect_max_us",
    "detect_full_max_us",
    "detect_missed",
    "leave_max_us",
    "leave_missed",
    "formed_us",
    "heal_us",
    "wire_bytes_per_node_s",
    "datagrams_per_node_s",
    "tail_bytes_per_node_s",
    "max_host_bytes",
    "payload_bytes",
    "sent_median_bytes_per_s",
    "sent_max_bytes_per_s",
    "received_median_bytes_per_s",
    "received_max_bytes_per_s",
    "busy_median_ppm",
    "busy_max_ppm",
    "step_median_us",
    "step_max_us",
    "suspicions",
    "healthy_suspected",
    "collateral_suspicions",
    "false_downs",
    "healthy_downs",
    "collateral_downs",
    "suspicions_by_faulty",
    "flaps",
    "new_generations",
    "collateral_new_generations",
    "changes",
    "suspected_while_leaving",
    "unreached",
    "isolated_reports",
    "slow_reports",
    "udp_blocked_reports",
    "downs_per_pair_max",
    "specs",
    "specs_refused",
    "spec_median_us",
    "spec_p99_us",
    "spec_all_median_us",
    "spec_all_max_us",
    "spec_missed",
    "ack_median_us",
    "ack_max_us",
    "ack_missed",
    "writes",
    "writes_refused",
    "write_median_us",
    "write_p99_us",
    "write_max_us",
    "write_all_max_us",
    "write_missed",
    "write_datagrams_per_1000",
    "write_duplicates_per_1000",
    "write_copy_bytes",
    "lost_tables_max_us",
    "lost_tables_shown",
    "watcher_changes",
    "watcher_snapshots",
    "watcher_resumed",
    "watcher_gone",
    "watcher_lagged",
    "requests_disturbed_us",
    "requests_lowest_ppm",
    "conflicts",
    "yielded",
    "buffer_drops",
    "rpc_failures",
    "queue_max",
    "rpcs",
    "events",
];

/// What is measured during a run.
#[derive(Debug, Clone, Default)]
pub(crate) struct Measurements {
    /// When each fault ended.
    pub(crate) ended_us: Vec<Option<u64>>,
    /// Specs set by each operator action.
    pub(crate) specs_set: Vec<u64>,
    /// Traffic up to the time from which figures count.
    pub(crate) measured_from: Sent,
    /// Traffic up to ten seconds before the end.
    pub(crate) tail_from: Sent,
    /// Counters of all hosts at the time from which figures count.
    pub(crate) totals_from: Totals,
    pub(crate) seconds: Vec<Second>,
    pub(crate) convergence: Vec<(u64, u32)>,
    pub(crate) matrices: Vec<Matrix>,
    pub(crate) requests: Vec<Requests>,
    pub(crate) services: Vec<ServiceRequests>,
    /// Time from the last start until all nodes agreed, before the first fault.
    pub(crate) formed_us: Option<u64>,
    /// Time from the end of the faults until all nodes agreed.
    pub(crate) recovered_us: Option<u64>,
    pub(crate) agrees_at_end: bool,
}

/// The outcome of a run.
pub(crate) fn conclude(plan: &Plan, world: &World, measured: Measurements) -> Outcome {
    let mut figures = figures(plan, world, &measured);
    figures.extend(Summary::figures(&plan.named_regions(), &measured.requests));
    figures.extend(services::figures(&plan.named_regions(), &measured.services));
    let expectations = expectations(&plan.bounds, &figures);
    let faults = lanes(plan, world, &measured);
    let mut checks = world.checks().results();
    for example in checks.iter_mut().flat_map(|check| &mut check.examples) {
        *example = world.with_names(example);
    }
    checks.push(effective_faults(&faults, plan.idle_faults));
    let converged = measured.agrees_at_end && measured.recovered_us.is_some_and(|us| us <= plan.recovery.within_us);
    checks.extend(plan.hunt.is_none().then(|| agreement(plan, world, (measured.recovered_us, converged))));
    let verdict = verdict(&checks, converged, &expectations);
    let Measurements { seconds, convergence, matrices, requests, services, .. } = measured;
    Outcome {
        scenario: plan.scenario.clone(),
        about: plan.about.clone(),
        seed: plan.seed,
        protocol: plan.protocol,
        profile: plan.profile.word().to_owned(),
        is_profile_assumed: plan.is_profile_assumed,
        is_real: false,
        nodes: plan.hosts.len(),
        span_us: plan.span_us,
        trace: world.trace().to_string(),
        verdict,
        expectations,
        not_judged: Vec::new(),
        figures,
        checks,
        faults,
        changes: world.observations().changes().to_vec(),
        detections: detections(world),
        convergence,
        seconds,
        bytes_by_host: world.hosts().map(|host| world.sent_by(host)).collect(),
        matrices,
        regions: plan.named_regions(),
        requests,
        services,
    }
}

/// The worst result: a violated check, then missing agreement, then a figure out of its bounds.
fn verdict(checks: &[CheckResult], converged: bool, expectations: &[Expectation]) -> Verdict {
    if checks.iter().any(|check| check.failed > 0 && !check.is_measure()) {
        Verdict::Violated
    } else if !converged {
        Verdict::NotConverged
    } else if expectations.iter().any(|expectation| !expectation.holds) || checks.iter().any(|check| check.failed > 0) {
        Verdict::OutOfBounds
    } else {
        Verdict::Passed
    }
}

fn effective_faults(faults: &[FaultLane], may_be_idle: bool) -> CheckResult {
    let idle: Vec<_> = faults.iter().filter(|lane| lane.hits == 0).collect();
    let words = |lane: &&FaultLane| format!("no effect: {} at {}", units::fault(lane), units::round_span(lane.from_us));
    CheckResult {
        name: "Faults".to_owned(),
        what: "every fault had an effect".to_owned(),
        checked: faults.len() as u64,
        failed: if may_be_idle { 0 } else { idle.len() as u64 },
        examples: idle.iter().take(8).map(words).collect(),
        examples_us: Vec::new(),
    }
}

fn agreement(plan: &Plan, world: &World, (recovered_us, converged): (Option<u64>, bool)) -> CheckResult {
    let mut examples = Vec::new();
    let mut examples_us = Vec::new();
    if !converged {
        let Recovery { at_us, within_us, .. } = plan.recovery;
        let limit = format!("{} (set by [recovery] within_ms)", units::round_span(within_us));
        let limit_us = (at_us + within_us).min(world.now_us());
        let (when_us, what) = match recovered_us {
            Some(us) if us > within_us => (limit_us, format!("agreed after {}, limit {limit}", units::span(us))),
            Some(us) => (world.now_us(), format!("agreed after {}, but not at the end", units::span(us))),
            None => (limit_us, format!("no agreement within the run, limit {limit}")),
        };
        examples.push(what);
        examples_us.push(when_us);

        let at_end = [world.disagreements(6), world.wrong_tables(6)].concat();
        examples.extend(at_end.iter().map(|example| world.with_names(example)));
        examples_us.resize(examples.len(), world.now_us());
    }
    CheckResult {
        name: "Recovery".to_owned(),
        what: "after the faults all nodes agree in time, and until the end".to_owned(),
        checked: 1,
        failed: u64::from(!converged),
        examples,
        examples_us,
    }
}

/// Compares figures with their bounds.
pub fn expectations(bounds: &[Bound], figures: &BTreeMap<String, u64>) -> Vec<Expectation> {
    bounds.iter().map(|bound| expectation(bound, figures)).collect()
}

fn expectation(bound: &Bound, figures: &Figures) -> Expectation {
    let Bound { name, at_least, at_most } = bound.clone();
    let actual = figures.get(&name).copied();
    let holds = actual.is_some_and(|actual| {
        at_least.is_none_or(|least| actual >= least) && at_most.is_none_or(|most| actual <= most)
    });
    Expectation { unit: units::unit_of(&name).to_owned(), name, at_least, at_most, actual, holds }
}

fn lanes(plan: &Plan, world: &World, measured: &Measurements) -> Vec<FaultLane> {
    let hits = |id| world.hits(id);
    let faults = plan.faults.iter().zip(&measured.ended_us);
    let faults =
        faults.map(|(fault, to_us)| (world.begun_us(fault.id).unwrap_or(fault.at_us), *to_us, hits(fault.id), 0));
    let actions = plan.operator_actions.iter().zip(&measured.specs_set);
    let actions = actions.map(|(action, specs)| (action.at_us, Some(action.at_us), *specs, 0));
    let writes = plan.write_loads.iter().map(|load| {
        (load.at_us, Some(load.until_us.unwrap_or(load.at_us)), hits(load.id), world.counters().refusals(load.id))
    });
    let calls = plan.calls().map(|call| (call.at_us, Some(call.at_us), 1, 0));
    let lanes = plan.lanes().into_iter().zip(faults.chain(actions).chain(writes).chain(calls));
    plan.shown(lanes.map(|(lane, (from_us, to_us, hits, refused))| FaultLane { from_us, to_us, hits, refused, ..lane }))
}

fn latencies(watches: &[&StatusWatch]) -> Vec<u64> {
    let mut all: Vec<_> = watches.iter().flat_map(|watch| watch.seen().iter().map(|(_, us)| *us)).collect();
    all.sort_unstable();
    all
}

fn detections(world: &World) -> Vec<Detection> {
    let crashes = world.observations().watches().iter().filter(|watch| watch.is_crash());
    crashes
        .map(|watch| Detection {
            subject: watch.subject().index(),
            at_us: watch.at_us(),
            latencies_us: latencies(&[watch]),
            missed: world.missed(watch),
        })
        .collect()
}

// ---- figures -------------------------------------------------------------------------------------------------------

fn figures(plan: &Plan, world: &World, measured: &Measurements) -> Figures {
    let mut figures = Figures::new();
    let mut put = |name: &str, value: u64| {
        figures.insert(name.to_owned(), value);
    };
    detection_figures(world, &mut put);
    // A run without faults only waits for the cluster to form.
    let formed_us = measured.formed_us.or(measured.recovered_us.filter(|_| plan.faults.is_empty()));
    formed_us.into_iter().for_each(|us| put("formed_us", us));
    measured.recovered_us.into_iter().filter(|_| plan.hunt.is_none()).for_each(|us| put("heal_us", us));
    traffic_figures(world, measured, &mut put);
    if plan.costs.is_some() {
        cost_figures(world, plan.span_us.saturating_sub(plan.measure_from_us).max(1), &mut put);
    }
    count_figures(world.observations().counts(), &mut put);
    spec_figures(world, &mut put);
    endpoint_figures(world, measured.totals_from, &mut put);
    if !plan.watchers.is_empty() {
        let WatcherCounts { changes, snapshots, resumed, gone, lagged } = world.watcher_counts();
        let all =
            [("changes", changes), ("snapshots", snapshots), ("resumed", resumed), ("gone", gone), ("lagged", lagged)];
        all.into_iter().for_each(|(name, count)| put(&format!("watcher_{name}"), count));
    }
    let conflicts = world.observations().id_conflicts();
    let reporters: BTreeSet<_> = conflicts.iter().map(|(host, _)| host.index()).collect();
    let yielded: BTreeSet<_> = conflicts.iter().filter(|(_, yields)| *yields).map(|(host, _)| host.index()).collect();
    put("conflicts", reporters.len() as u64);
    put("yielded", yielded.len() as u64);
    if plan.hunt.is_some() {
        world.reached_states().chain(world.checks().excuse_counts()).for_each(|(name, count)| put(&name, count));
    }
    let counters = world.counters();
    put("buffer_drops", counters.buffer_drops());
    put("rpc_failures", counters.rpc_failures());
    put("queue_max", counters.queue_max() as u64);
    put("rpcs", counters.sent().rpcs);
    put("events", counters.inputs());
    figures
}

/// The figures that follow from changes of status and from detections alone. Real daemons have them, too.
pub fn figures_of_members(plan: &Plan, changes: &[StatusChange], detections: &[Detection]) -> BTreeMap<String, u64> {
    const COUNTS: [&str; 9] = [
        "suspicions",
        "healthy_suspected",
        "collateral_suspicions",
        "suspicions_by_faulty",
        "false_downs",
        "healthy_downs",
        "collateral_downs",
        "downs_per_pair_max",
        "flaps",
    ];
    let mut observations = Observations::default();
    for change in changes.iter().filter(|change| change.at_us >= plan.measure_from_us) {
        observations.note_change(HostId::new(change.observer), change.subject, *change, false, false);
    }

    let mut figures = Figures::new();
    count_figures(observations.counts(), &mut |name, count| {
        figures.extend(COUNTS.contains(&name).then(|| (name.to_owned(), count)));
    });
    crash_figures(detections, &mut |name, value| figures.extend([(name.to_owned(), value)]));
    figures
}

fn crash_figures(detections: &[Detection], put: &mut impl FnMut(&str, u64)) {
    if detections.is_empty() {
        return;
    }
    let mut all: Vec<_> = detections.iter().flat_map(|detection| &detection.latencies_us).copied().collect();
    all.sort_unstable();
    for (name, permille) in [("first", 0), ("median", 500), ("p99", 990), ("max", 1_000)] {
        percentile(&all, permille).into_iter().for_each(|us| put(&format!("detect_{name}_us"), us));
    }

    let missed: usize = detections.iter().map(|detection| detection.missed).sum();
    put("detect_missed", missed as u64);
    if let Some(us) = all.last().filter(|_| missed == 0) {
        put("detect_full_max_us", *us);
    }
}

fn detection_figures(world: &World, put: &mut impl FnMut(&str, u64)) {
    crash_figures(&detections(world), put);
    let leaves: Vec<_> = world.observations().watches().iter().filter(|watch| !watch.is_crash()).collect();
    let missed = |watches: &[&StatusWatch]| watches.iter().map(|watch| world.missed(watch) as u64).sum::<u64>();
    if !leaves.is_empty() {
        latencies(&leaves).last().into_iter().for_each(|us| put("leave_max_us", *us));
        put("leave_missed", missed(&leaves));
    }
}

fn spec_figures(world: &World, put: &mut impl FnMut(&str, u64)) {
    let oracle = world.spec_oracle();
    if oracle.all().is_empty() && oracle.refused() == 0 {
        return;
    }
    let mut put_times = |name: &str, mut all: Vec<u64>, (high, permille): (&str, usize)| {
        all.sort_unstable();
        percentile(&all, 500).into_iter().for_each(|us| put(&format!("{name}_median_us"), us));
        percentile(&all, permille).into_iter().for_each(|us| put(&format!("{name}_{high}_us"), us));
    };
    let seen = oracle.all().iter().flat_map(|spec| spec.seen().iter().map(|(_, us)| *us));
    put_times("spec", seen.collect(), ("p99", 990));
    put_times("spec_all", oracle.all().iter().filter_map(AcceptedSpec::all_us).collect(), ("max", 1_000));
    let requests = oracle.ack_requests();
    put_times("ack", requests.iter().filter_map(AckRequest::acked_us).collect(), ("max", 1_000));
    put("specs", oracle.all().len() as u64);
    put("specs_refused", oracle.refused());
    put("spec_missed", oracle.all().iter().map(AcceptedSpec::missed).sum::<usize>() as u64);
    if !requests.is_empty() {
        put("ack_missed", requests.iter().filter(|request| request.acked_us().is_none()).count() as u64);
    }
}

fn endpoint_figures(world: &World, from: Totals, put: &mut impl FnMut(&str, u64)) {
    let oracle = world.endpoint_oracle();
    if oracle.writes() == 0 && oracle.refused() == 0 {
        return;
    }
    let mut all = oracle.spread_us().to_vec();
    all.sort_unstable();
    for (name, permille) in [("median", 500), ("p99", 990), ("max", 1_000)] {
        percentile(&all, permille).into_iter().for_each(|us| put(&format!("write_{name}_us"), us.into()));
    }
    oracle.spread_all_us().iter().max().into_iter().for_each(|us| put("write_all_max_us", (*us).into()));
    put("writes", oracle.writes());
    put("writes_refused", oracle.refused());
    put("write_missed", oracle.missed() as u64);
    let now = world.all_totals();
    let applied = (now.deltas_applied - from.deltas_applied).max(1);
    put("write_datagrams_per_1000", (now.table_datagrams - from.table_datagrams) * 1_000 / applied);
    put("write_duplicates_per_1000", (now.deltas_duplicate - from.deltas_duplicate) * 1_000 / applied);
    put("write_copy_bytes", (now.table_bytes - from.table_bytes) / applied);
    oracle.lost_us().iter().max().into_iter().for_each(|us| put("lost_tables_max_us", *us));
    put("lost_tables_shown", oracle.lost_shown() as u64);
}

fn traffic_figures(world: &World, measured: &Measurements, put: &mut impl FnMut(&str, u64)) {
    let now = world.sent();
    let per_node_s = |count: u64, from: Sent| {
        let node_us = now.node_us - from.node_us;
        u64::try_from(u128::from(count) * 1_000_000 / u128::from(node_us.max(1))).unwrap_or(u64::MAX)
    };
    let bytes = |sent: Sent| sent.datagram_bytes + sent.rpc_bytes;
    let from = measured.measured_from;
    put("wire_bytes_per_node_s", per_node_s(bytes(now) - bytes(from), from));
    put("datagrams_per_node_s", per_node_s(now.datagrams - from.datagrams, from));
    let tail = measured.tail_from;
    put("tail_bytes_per_node_s", per_node_s(bytes(now) - bytes(tail), tail));
    put("max_host_bytes", world.hosts().map(|host| world.sent_by(host)).max().unwrap_or_default());
    let headers = now.datagrams * HEADER_BYTES;
    put("payload_bytes", now.datagram_bytes - headers);
}

fn cost_figures(world: &World, span_us: u64, put: &mut impl FnMut(&str, u64)) {
    let mut of_hosts = |name: &str, unit: &str, value: &dyn Fn(Spent) -> u64| {
        let mut all: Vec<_> = world.hosts().map(|host| value(world.spent(host))).collect();
        all.sort_unstable();
        for (which, permille) in [("median", 500), ("max", 1_000)] {
            percentile(&all, permille).into_iter().for_each(|value| put(&format!("{name}_{which}_{unit}"), value));
        }
    };
    of_hosts("sent", "bytes_per_s", &|spent| spent.sent_bytes.saturating_mul(1_000_000) / span_us);
    of_hosts("received", "bytes_per_s", &|spent| spent.received_bytes.saturating_mul(1_000_000) / span_us);
    of_hosts("busy", "ppm", &|spent| spent.busy_ns.saturating_mul(1_000) / span_us);
    of_hosts("step", "us", &|spent| spent.step_max_ns / 1_000);
}

fn count_figures(counts: &Counts, put: &mut impl FnMut(&str, u64)) {
    let Counts {
        suspicions,
        healthy_suspected,
        collateral_suspicions,
        false_downs,
        healthy_downs,
        collateral_downs,
        suspicions_by_faulty,
        flaps,
        new_generations,
        collateral_new_generations,
        changes,
        suspected_while_leaving,
        unreached,
        isolated_reports,
        slow_reports,
        udp_blocked_reports,
        downs_per_pair_max,
    } = counts;
    let named = [
        ("suspicions", suspicions),
        ("healthy_suspected", healthy_suspected),
        ("collateral_suspicions", collateral_suspicions),
        ("false_downs", false_downs),
        ("healthy_downs", healthy_downs),
        ("collateral_downs", collateral_downs),
        ("suspicions_by_faulty", suspicions_by_faulty),
        ("flaps", flaps),
        ("new_generations", new_generations),
        ("collateral_new_generations", collateral_new_generations),
        ("changes", changes),
        ("suspected_while_leaving", suspected_while_leaving),
        ("unreached", unreached),
        ("isolated_reports", isolated_reports),
        ("slow_reports", slow_reports),
        ("udp_blocked_reports", udp_blocked_reports),
        ("downs_per_pair_max", downs_per_pair_max),
    ];
    named.into_iter().for_each(|(name, count)| put(name, *count));
}
