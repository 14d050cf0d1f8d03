//! Makes the outcome of a real run from the recorded event streams.
//!
//! Each stream is folded into what its node listed. Requests follow the model of the simulator (`world::requests`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use gossip_sim::Plan;
use gossip_sim::results::metrics::expectations;
use gossip_sim::results::outcome::{
    CheckResult, Detection, FaultLane, Outcome, Protocol, Requests, StatusChange, Verdict,
};
use gossip_sim::results::requests::{REQUESTS_FROM_US, Summary, are_used, successful_ppm};
use gossip_sim::scenario::plan::{Effect, What};
use gossip_sim::world::host::RECOVERY_US;
use gossipd::api::watch::{Change, Item, Line, Object, Values};
use gossipd::api::{Endpoint, Member};
use gossipd::record::network::{EndpointId, EndpointState};
use gossipd::record::{NodeId, Status};
use gossipd_core::traffic::{Announced, Observed, Offer};

use super::daemons::{Record, host_name, micros};

/// What one node lists.
#[derive(Default)]
struct StreamState {
    members: BTreeMap<NodeId, Observed>,
    unreached: BTreeSet<NodeId>,
    endpoints: BTreeMap<(NodeId, EndpointId), EndpointState>,
}

impl StreamState {
    fn put_member(&mut self, id: NodeId, member: Option<&Member>) {
        self.unreached.remove(&id);
        self.unreached.extend(member.is_some_and(Member::is_unreached).then_some(id));
        match member {
            Some(member) => {
                let announced =
                    Announced::of(member.is_shutting_down(), member.maintenance_s.is_some(), member.cannot_store());
                self.members.insert(id, Observed { announced, ..Observed::new(member.status, member.availability) });
            }
            None => drop(self.members.remove(&id)),
        }
    }

    fn put_endpoint(&mut self, name: (NodeId, EndpointId), endpoint: Option<&Endpoint>) {
        match endpoint {
            Some(endpoint) => drop(self.endpoints.insert(name, endpoint.state)),
            None => drop(self.endpoints.remove(&name)),
        }
    }
}

struct Replay<'a> {
    plan: &'a Plan,
    lanes: &'a [FaultLane],
    hosts: BTreeMap<NodeId, usize>,
    views: Vec<StreamState>,
    changes: Vec<StatusChange>,
    requests: Vec<Requests>,
    healed_us: Option<u64>,
}

/// The outcome of a run that began at `began`. `lanes` are in the order of the plan: faults, operator actions, writes.
pub(super) fn outcome(
    plan: &Plan,
    lanes: Vec<FaultLane>,
    ids: &[Option<NodeId>],
    records: &[Record],
    began: Instant,
) -> Outcome {
    let mut replay = Replay::new(plan, &lanes, ids);
    let recovery_us = lanes.iter().filter_map(|lane| lane.to_us).max().unwrap_or_default();
    for record in records {
        let at_us = micros(began, record.at);
        replay.measure_until(at_us);
        replay.apply(at_us, record);
        if at_us >= recovery_us && replay.healed_us.is_none() && replay.agrees(at_us) {
            replay.healed_us = Some(at_us - recovery_us);
        }
    }
    replay.measure_until(plan.span_us);
    let agrees = replay.agrees(plan.span_us);
    let checks = vec![replay.false_downs(), agreement(agrees)];
    let mut figures = Summary::figures(&plan.named_regions(), &replay.requests);
    figures.extend(replay.leave_max_us().map(|us| ("leave_max_us".to_owned(), us)));
    figures.extend(replay.healed_us.map(|us| ("heal_us".to_owned(), us)));
    let detections = replay.detections();
    // Most figures exist in the simulator only.
    let mut expectations = expectations(&plan.bounds, &figures);
    expectations.retain(|expectation| expectation.actual.is_some());
    let verdict = if !agrees {
        Verdict::NotConverged
    } else if checks.iter().any(|check| check.failed > 0) || expectations.iter().any(|expectation| !expectation.holds) {
        Verdict::OutOfBounds
    } else {
        Verdict::Passed
    };
    let Replay { changes, requests, .. } = replay;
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
        figures,
        checks,
        faults: plan.shown(lanes.into_iter()),
        changes,
        detections,
        convergence: Vec::new(),
        seconds: Vec::new(),
        bytes_by_host: Vec::new(),
        matrices: Vec::new(),
        regions: plan.named_regions(),
        requests,
    }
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
    fn new(plan: &'a Plan, lanes: &'a [FaultLane], ids: &[Option<NodeId>]) -> Self {
        Self {
            plan,
            lanes,
            hosts: ids.iter().enumerate().filter_map(|(host, id)| Some(((*id)?, host))).collect(),
            views: ids.iter().map(|_| StreamState::default()).collect(),
            changes: Vec::new(),
            requests: Vec::new(),
            healed_us: None,
        }
    }

    // ---- event streams -------------------------------------------------------------------------------------------

    fn apply(&mut self, at_us: u64, record: &Record) {
        let observer = record.observer;
        let Some(view) = self.views.get_mut(observer) else { return };
        match &record.line {
            // The daemon has stopped, or a new stream begins.
            None | Some(Line::Hello(_)) => *view = StreamState::default(),
            Some(Line::Item(Item { object })) => match object {
                Object::Members { value } => view.put_member(value.id, Some(value)),
                Object::Endpoints { value } => view.put_endpoint((value.node, value.id), Some(value)),
                _ => {}
            },
            Some(Line::Change(change)) => {
                let Change { values, .. } = &**change;
                match values {
                    Values::Members { old, new } => {
                        let Some(member) = new.as_ref().or(old.as_ref()) else { return };
                        view.put_member(member.id, new.as_deref());
                        let statuses = (old.as_ref().map(|old| old.status), new.as_ref().map(|new| new.status));
                        self.note_change((at_us, observer), (member.id, member.generation), statuses);
                    }
                    Values::Endpoints { old, new } => {
                        let Some(endpoint) = new.as_ref().or(old.as_ref()) else { return };
                        view.put_endpoint((endpoint.node, endpoint.id), new.as_deref());
                    }
                    _ => {}
                }
            }
            _ => {}
        }
    }

    fn note_change(
        &mut self,
        (at_us, observer): (u64, usize),
        (subject, generation): (NodeId, u64),
        (old, new): (Option<Status>, Option<Status>),
    ) {
        let Some(subject) = self.hosts.get(&subject).copied().filter(|subject| *subject != observer && old != new)
        else {
            return;
        };
        self.changes.push(StatusChange {
            at_us,
            observer,
            subject,
            old,
            new,
            generation,
            subject_runs: !self.has_stopped(subject, at_us),
            subject_is_healthy: self.is_healthy(subject, at_us),
            observer_is_healthy: self.is_healthy(observer, at_us),
        });
    }

    // ---- true state ----------------------------------------------------------------------------------------------

    /// The faults that are on at a time, with their lanes.
    fn faults_at(&self, at_us: u64, after_us: u64) -> impl Iterator<Item = (&What, &FaultLane)> {
        let faults = self.plan.faults.iter().map(|fault| &fault.what).zip(self.lanes);
        let is_on = move |lane: &FaultLane| {
            lane.from_us > 0 && lane.from_us <= at_us && lane.to_us.is_none_or(|to_us| at_us < to_us + after_us)
        };
        faults.filter(move |(_, lane)| is_on(lane))
    }

    fn is_healthy(&self, host: usize, at_us: u64) -> bool {
        !self.faults_at(at_us, RECOVERY_US).any(|(_, lane)| lane.hosts.contains(&host))
    }

    fn has_stopped(&self, host: usize, at_us: u64) -> bool {
        self.faults_at(at_us, 0).any(|(what, lane)| what.ends_process() && lane.hosts.contains(&host))
    }

    fn answers(&self, host: usize, at_us: u64) -> bool {
        let is_paused = |(what, lane): (&What, &FaultLane)| {
            matches!(what, What::Pause | What::Freeze) && lane.hosts.contains(&host)
        };
        !self.has_stopped(host, at_us) && !self.faults_at(at_us, 0).any(is_paused)
    }

    fn is_open(&self, one: usize, other: usize, at_us: u64) -> bool {
        !self.faults_at(at_us, 0).any(|(what, _)| match what {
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
                let is_ready = view.members.get(id).is_some_and(|member| member.status == Status::Ready);
                is_ready == running(host)
            })
        })
    }

    fn measure_until(&mut self, until_us: u64) {
        let every_us = self.plan.sample_us;
        if self.views.iter().all(|view| view.endpoints.is_empty()) {
            return;
        }
        let mut at_us = self.requests.last().map_or(REQUESTS_FROM_US, |last| last.at_us + every_us);
        while every_us > 0 && at_us < until_us {
            let clients = 0..self.views.len();
            let shares = clients.filter_map(|client| Some((client, self.share(client, at_us)?)));
            self.requests.push(Requests::of_clients(self.plan, at_us, shares));
            at_us += every_us;
        }
    }

    /// The share of successful requests by the client on a host.
    fn share(&self, client: usize, at_us: u64) -> Option<u32> {
        let view = self.views.get(client).filter(|_| self.answers(client, at_us))?;
        let enabled = view.endpoints.iter().filter(|(_, state)| **state == EndpointState::Enabled);
        let offered = enabled.filter_map(|(name, _)| Some((name, view.members.get(&name.0)?.offer()?)));
        let usable = Offer::best(offered.collect(), |(_, offer)| *offer).into_iter();
        let host = |id: &NodeId| self.hosts.get(id).copied();
        let (names, owners): (Vec<_>, Vec<_>) = usable.filter_map(|(name, _)| Some((name, host(&name.0)?))).unzip();
        let unreached: Vec<_> = view.unreached.iter().filter_map(host).collect();
        let used = names.into_iter().zip(&owners).zip(are_used(self.plan, client, &owners, &unreached));
        Some(successful_ppm(used.filter(|(_, is_used)| *is_used).map(|((name, &owner), _)| {
            let exists = self.views.get(owner).is_some_and(|own| own.endpoints.contains_key(name));
            exists && self.answers(owner, at_us) && (owner == client || self.is_open(client, owner, at_us))
        })))
    }

    /// When each node without a fault listed `subject` with `status` for the first time since `from_us`. None: it did not.
    fn seen(&self, subject: usize, status: Status, from_us: u64) -> Vec<Option<u64>> {
        let observers = self.hosts.values().filter(|host| **host != subject && self.is_healthy(**host, from_us));
        let first = |observer: &usize| {
            let is_meant = |change: &&StatusChange| {
                (change.observer, change.subject, change.new) == (*observer, subject, Some(status))
                    && change.at_us >= from_us
            };
            self.changes.iter().find(is_meant).map(|change| change.at_us - from_us)
        };
        observers.map(first).collect()
    }

    /// The times from each crash until other nodes listed the host as down.
    fn detections(&self) -> Vec<Detection> {
        let detection = |subject: usize, at_us: u64| {
            let seen = self.seen(subject, Status::Down, at_us);
            let mut latencies_us: Vec<_> = seen.iter().copied().flatten().collect();
            latencies_us.sort_unstable();
            Detection { subject, at_us, missed: seen.len() - latencies_us.len(), latencies_us }
        };
        let crashes = self.plan.faults.iter().zip(self.lanes);
        let crashes = crashes.filter(|(fault, _)| matches!(fault.what, What::Kill { .. } | What::Crash { .. }));
        crashes.flat_map(|(_, lane)| lane.hosts.iter().map(|host| detection(*host, lane.from_us))).collect()
    }

    /// The longest time from a leave until another node listed the host as left.
    fn leave_max_us(&self) -> Option<u64> {
        let leaves = self.plan.faults.iter().zip(self.lanes).filter(|(fault, _)| matches!(fault.what, What::Leave));
        let seen = |(_, lane): (_, &FaultLane)| {
            let from_us = lane.from_us;
            lane.hosts.iter().flat_map(|host| self.seen(*host, Status::Left, from_us)).flatten().collect::<Vec<_>>()
        };
        leaves.flat_map(seen).max()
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
    use gossip_sim::scenario::Scenario;

    use super::*;

    #[test]
    fn false_down_names_both_hosts_with_and_without_regions() {
        for (file, expected) in
            [("nodes = 2", "n0 about n1"), ("region = [{ name = 'a', nodes = 2 }]", "a-1 about a-2")]
        {
            let plan = Scenario::of_user("mine.toml", file).unwrap().plan("", 1).unwrap();
            let subject = NodeId::from_bytes([1; 16]);
            let mut replay = Replay::new(&plan, &[], &[None, Some(subject)]);
            replay.note_change((1, 0), (subject, 1), (Some(Status::Ready), Some(Status::Down)));
            assert_eq!(replay.false_downs().examples, [expected]);
        }
    }
}
