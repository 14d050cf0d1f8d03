//! Makes the outcome of a real run from the recorded event streams.
//!
//! Each stream is folded into what its node listed. `service_clients` measures the requests.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Instant;

use gossip_sim::Plan;
use gossip_sim::results::metrics::{expectations, figures_of_members};
use gossip_sim::results::outcome::{CheckResult, Detection, FaultLane, Outcome, Protocol, StatusChange, Verdict};
use gossip_sim::results::requests::Summary;
use gossip_sim::results::services;
use gossip_sim::scenario::periods::Period;
use gossip_sim::scenario::plan::{Effect, Fault, What};
use gossip_sim::world::host::RECOVERY_US;
use gossipd::api::Member;
use gossipd::api::watch::{Change, Item, Line, Object, Values};
use gossipd::record::{NodeId, Status};

use super::daemons::{Record, host_name, micros};
use super::service_clients::{self, Streams};

/// What has happened in a run.
pub(super) struct Recording<'a> {
    /// Time 0 of the plan.
    pub(super) began: Instant,
    /// The time of the plan at which the run has begun.
    pub(super) from_us: u64,
    /// The node of each host.
    pub(super) ids: &'a [Option<NodeId>],
    /// In the order of the plan: faults, operator actions, writes.
    pub(super) lanes: &'a [FaultLane],
    pub(super) periods: &'a [Period<'a>],
    pub(super) records: &'a [Record],
}

/// What one node lists.
#[derive(Default)]
struct StreamState {
    /// The status and the generation of each member.
    members: BTreeMap<NodeId, (Status, u64)>,
}

impl StreamState {
    fn put_member(&mut self, id: NodeId, member: Option<&Member>) {
        match member {
            Some(member) => drop(self.members.insert(id, (member.status, member.generation))),
            None => drop(self.members.remove(&id)),
        }
    }
}

struct Replay<'a> {
    plan: &'a Plan,
    began: Instant,
    lanes: &'a [FaultLane],
    periods: &'a [Period<'a>],
    hosts: BTreeMap<NodeId, usize>,
    views: Vec<StreamState>,
    changes: Vec<StatusChange>,
    healed_us: Option<u64>,
}

/// The outcome of a run.
pub(super) fn outcome(plan: &Plan, recording: &Recording<'_>) -> Outcome {
    let mut replay = Replay::new(plan, recording);
    replay.play(recording.records);
    let agrees = replay.agrees(plan.span_us);
    let checks = vec![replay.false_downs(), agreement(agrees)];
    let detections = replay.detections(Status::Down, |what| matches!(what, What::Kill { .. } | What::Crash { .. }));
    let Recording { began, from_us, records, periods, lanes, .. } = *recording;
    let write_lanes = lanes.get(plan.faults.len() + plan.operator_actions.len()..).unwrap_or_default();
    let streams = Streams { began, from_us, hosts: &replay.hosts, records, periods, write_lanes };
    let (services, requests) =
        service_clients::measure(plan, &streams, |one, other, us| replay.is_open(one, other, us));
    let mut figures = replay.figures(&detections);
    figures.extend(Summary::figures(&plan.named_regions(), &requests));
    figures.extend(services::figures(&plan.named_regions(), &services));
    let mut expectations = expectations(&plan.bounds, &figures);
    expectations.retain(|expectation| expectation.actual.is_some());
    let not_judged = not_judged(plan, &figures);
    let verdict = if !agrees {
        Verdict::NotConverged
    } else if checks.iter().any(|check| check.failed > 0) || expectations.iter().any(|expectation| !expectation.holds) {
        Verdict::OutOfBounds
    } else {
        Verdict::Passed
    };
    let Replay { changes, .. } = replay;
    Outcome {
        scenario: plan.scenario.clone(),
        about: plan.about.clone(),
        seed: plan.seed,
        protocol: Protocol::Gossipd,
        profile: plan.profile.word().to_owned(),
        is_profile_assumed: plan.is_profile_assumed,
        is_real: true,
        nodes: plan.hosts.len(),
        span_us: plan.span_us,
        trace: String::new(),
        verdict,
        expectations,
        not_judged,
        figures,
        checks,
        faults: plan.shown(recording.lanes.iter().cloned()),
        changes,
        detections,
        convergence: Vec::new(),
        seconds: Vec::new(),
        bytes_by_host: Vec::new(),
        matrices: Vec::new(),
        regions: plan.named_regions(),
        requests,
        services,
    }
}

/// The keys of the bounds that the run cannot judge. Most figures exist in the simulator only.
fn not_judged(plan: &Plan, figures: &BTreeMap<String, u64>) -> Vec<String> {
    let unmeasured = plan.bounds.iter().filter(|bound| bound.has_limit() && !figures.contains_key(&bound.name));
    unmeasured
        .map(|bound| bound.name.clone())
        .chain(is_longer_than_recovery(plan).then(|| "within_ms".to_owned()))
        .collect()
}

/// Whether the run goes on after the time limit for agreement. Real daemons have to agree at its end only. Its length is whole seconds.
const fn is_longer_than_recovery(plan: &Plan) -> bool {
    plan.span_us >= plan.recovery.at_us + plan.recovery.within_us + 1_000_000
}

fn agreement(agrees: bool) -> CheckResult {
    CheckResult {
        name: "Recovery".to_owned(),
        what: "at the end all nodes agree".to_owned(),
        checked: 1,
        failed: u64::from(!agrees),
        examples: Vec::new(),
        examples_us: Vec::new(),
    }
}

impl<'a> Replay<'a> {
    fn new(plan: &'a Plan, recording: &Recording<'a>) -> Self {
        let Recording { began, ids, lanes, periods, .. } = *recording;
        Self {
            plan,
            began,
            lanes,
            periods,
            hosts: ids.iter().enumerate().filter_map(|(host, id)| Some(((*id)?, host))).collect(),
            views: ids.iter().map(|_| StreamState::default()).collect(),
            changes: Vec::new(),
            healed_us: None,
        }
    }

    // ---- event streams -------------------------------------------------------------------------------------------

    fn play(&mut self, records: &[Record]) {
        // A fault without an end, such as the loss of a machine, is over when it has begun.
        let recovery_us = self.lanes.iter().map(|lane| lane.to_us.unwrap_or(lane.from_us)).max().unwrap_or_default();
        let began = self.began;
        let (before, after) =
            records.split_at(records.partition_point(|record| micros(began, record.at) < recovery_us));
        for record in before {
            self.apply(micros(began, record.at), record);
        }

        self.healed_us = self.agrees(recovery_us).then_some(0);
        for record in after {
            let at_us = micros(began, record.at);
            self.apply(at_us, record);
            if self.healed_us.is_none() && self.agrees(at_us) {
                self.healed_us = Some(at_us - recovery_us);
            }
        }
    }

    fn apply(&mut self, at_us: u64, record: &Record) {
        let observer = record.observer;
        let Some(view) = self.views.get_mut(observer) else { return };
        match &record.line {
            // The daemon has stopped, or a new stream begins.
            None | Some(Line::Hello(_)) => *view = StreamState::default(),
            Some(Line::Item(Item { object: Object::Members { value }, .. })) => view.put_member(value.id, Some(value)),
            Some(Line::Change(change)) => {
                let Change { values: Values::Members { old, new }, .. } = &**change else { return };
                let Some(member) = new.as_ref().or(old.as_ref()) else { return };
                view.put_member(member.id, new.as_deref());
                let statuses = (old.as_ref().map(|old| old.status), new.as_ref().map(|new| new.status));
                self.note_change((at_us, observer), (member.id, member.generation), statuses);
            }
            _ => {}
        }
    }

    fn note_change(
        &mut self,
        (at_us, observer): (u64, usize),
        (id, generation): (NodeId, u64),
        (old, new): (Option<Status>, Option<Status>),
    ) {
        let Some(subject) = self.hosts.get(&id).copied().filter(|subject| *subject != observer && old != new) else {
            return;
        };
        let own = self.views.get(subject).and_then(|view| view.members.get(&id));
        let is_present_generation = own.is_some_and(|(_, own)| *own == generation);
        self.changes.push(StatusChange {
            at_us,
            observer,
            subject,
            old,
            new,
            generation,
            subject_runs: is_present_generation && !self.has_stopped(subject, at_us),
            subject_is_healthy: self.is_healthy(subject, at_us),
            observer_is_healthy: self.is_healthy(observer, at_us),
        });
    }

    // ---- true state ----------------------------------------------------------------------------------------------

    /// The faults that are on at a time.
    fn faults_at(&self, at_us: u64) -> impl Iterator<Item = &Fault> {
        self.periods.iter().filter(move |period| period.time.contains(&at_us)).map(|period| period.fault)
    }

    /// A fault that flaps leaves its hosts unhealthy while it is off, too.
    fn is_healthy(&self, host: usize, at_us: u64) -> bool {
        let mut lanes = self.lanes.iter().take(self.plan.faults.len()).filter(|lane| lane.hosts.contains(&host));
        !lanes.any(|lane| {
            lane.from_us > 0 && lane.from_us <= at_us && lane.to_us.is_none_or(|to_us| at_us < to_us + RECOVERY_US)
        })
    }

    fn has_stopped(&self, host: usize, at_us: u64) -> bool {
        self.faults_at(at_us).any(|fault| fault.what.ends_process() && fault.hosts.contains(&host))
    }

    fn is_open(&self, one: usize, other: usize, at_us: u64) -> bool {
        !self.faults_at(at_us).any(|fault| match &fault.what {
            What::Net { path, effect: Effect::Cut } => {
                !path.udp_only && (path.affects(one, other) || path.affects(other, one))
            }
            _ => false,
        })
    }

    // ---- results -------------------------------------------------------------------------------------------------

    /// Whether all running nodes list exactly each other as ready.
    fn agrees(&self, at_us: u64) -> bool {
        let running = |host: &usize| !self.has_stopped(*host, at_us);
        self.views.iter().enumerate().filter(|(host, _)| running(host)).all(|(_, view)| {
            self.hosts.iter().all(|(id, host)| {
                let is_ready = view.members.get(id).is_some_and(|(status, _)| *status == Status::Ready);
                is_ready == running(host)
            })
        })
    }

    /// The times from each fault of a kind until the nodes without a fault listed its host with `status`.
    fn detections(&self, status: Status, is_meant: fn(&What) -> bool) -> Vec<Detection> {
        let periods = self.periods.iter().filter(|period| is_meant(&period.fault.what));
        let stops = periods.flat_map(|period| period.fault.hosts.iter().map(|host| (*host, &period.time)));
        let of_running = stops.filter(|(host, time)| !self.has_stopped(*host, time.start.saturating_sub(1)));
        of_running.map(|(host, time)| self.detection(host, status, time)).collect()
    }

    fn detection(&self, subject: usize, status: Status, time: &Range<u64>) -> Detection {
        let mut detection = Detection { subject, at_us: time.start, latencies_us: Vec::new(), missed: 0 };
        for &observer in self.hosts.values().filter(|host| self.is_healthy(**host, time.start)) {
            let is_meant = |change: &&StatusChange| {
                (change.observer, change.subject, change.new) == (observer, subject, Some(status))
                    && time.contains(&change.at_us)
            };
            match self.changes.iter().find(is_meant) {
                Some(change) => detection.latencies_us.push(change.at_us - time.start),
                None => detection.missed += usize::from(!self.has_stopped(observer, self.plan.span_us)),
            }
        }
        detection.latencies_us.sort_unstable();
        detection
    }

    fn figures(&self, crashes: &[Detection]) -> BTreeMap<String, u64> {
        let leaves = self.detections(Status::Left, |what| matches!(what, What::Leave));
        let further = [
            ("heal_us", self.healed_us),
            ("leave_max_us", leaves.iter().flat_map(|leave| &leave.latencies_us).copied().max()),
            ("leave_missed", leaves.iter().map(|leave| leave.missed as u64).reduce(|sum, missed| sum + missed)),
        ];

        let mut figures = figures_of_members(self.plan, &self.changes, crashes);
        figures.extend(further.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))));
        figures
    }

    /// Nodes without a fault must not list each other as down.
    fn false_downs(&self) -> CheckResult {
        let is_false = |change: &&StatusChange| {
            change.new == Some(Status::Down) && change.subject_is_healthy && change.observer_is_healthy
        };
        let wrong: Vec<_> = self.changes.iter().filter(is_false).collect();
        let name = |host| host_name(self.plan, host);
        let example = |change: &&StatusChange| format!("{} about {}", name(change.observer), name(change.subject));
        CheckResult {
            name: "D1".to_owned(),
            what: "no node without a fault lists another one as down".to_owned(),
            checked: self.changes.len() as u64,
            failed: wrong.len() as u64,
            examples: wrong.iter().take(8).map(example).collect(),
            examples_us: wrong.iter().take(8).map(|change| change.at_us).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use gossip_sim::results::metrics::FIGURES;
    use gossip_sim::scenario::Scenario;

    use super::*;

    fn recording(ids: &[Option<NodeId>]) -> Recording<'_> {
        Recording { began: Instant::now(), from_us: 0, ids, lanes: &[], periods: &[], records: &[] }
    }

    #[test]
    fn each_bound_of_a_file_is_judged_or_named() {
        let bounds: String = FIGURES.iter().map(|figure| format!("{figure} = 0\n")).collect();
        let file = format!("nodes = 1\nseconds = 60\n[expect]\n{bounds}");
        let plan = Scenario::of_user("mine.toml", &file).unwrap().plan("", 1).unwrap();

        let Outcome { expectations, not_judged, .. } = outcome(&plan, &recording(&[None]));
        assert!(expectations.iter().any(|bound| bound.name == "false_downs"));
        let named: BTreeSet<_> =
            expectations.iter().map(|bound| &bound.name).chain(&not_judged).map(String::as_str).collect();
        assert_eq!(named, FIGURES.into_iter().chain(["within_ms"]).collect());
    }

    #[test]
    fn false_down_names_both_hosts_with_and_without_regions() {
        for (file, expected) in
            [("nodes = 2", "n0 about n1"), ("region = [{ name = 'a', nodes = 2 }]", "a-1 about a-2")]
        {
            let plan = Scenario::of_user("mine.toml", file).unwrap().plan("", 1).unwrap();
            let subject = NodeId::from_bytes([1; 16]);
            let ids = [None, Some(subject)];
            let mut replay = Replay::new(&plan, &recording(&ids));
            replay.note_change((1, 0), (subject, 1), (Some(Status::Ready), Some(Status::Down)));
            assert_eq!(replay.false_downs().examples, [expected]);
        }
    }
}
