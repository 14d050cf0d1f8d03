//! "What if": each single failure of a cluster, and what it does to the services.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use gossipd::node::micros;
use serde::Serialize;

use crate::results::outcome::{Region, Requests, ServiceRequests};
use crate::results::requests::MEASURE_US;
use crate::results::services::{Outage, Question};
use crate::run::run_without_audits;
use crate::scenario::instances::{Check, Instance, START_MS, UNNAMED};
use crate::scenario::plan::{Disk, Effect, Fault, HostPlan, PPM, Path, Plan, REBOOT_OFF_US, Recovery, What};
use crate::scenario::write_workload::WriteKind;

/// When the first failure of a run begins. All nodes have all endpoints by then.
const FAILURE_US: u64 = 5_000_000;
/// The run goes on for this long after the last service could be back.
const AFTERMATH_US: u64 = 3_000_000;
/// A run has one failure for so many hosts, and so many failures at most.
const HOSTS_PER_FAILURE: usize = 5;
const SERIES_MAX: usize = 20;
/// In a cluster that has series, all nodes have reacted to a machine's failure or return this long after it could show.
const REACTION_US: u64 = 2_000_000;
/// A service on fewer nodes can keep no quorum anyway.
const QUORUM_NODES_MIN: usize = 3;

/// The kind of a single failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureKind {
    /// All machines of a region lose power.
    RegionLost,
    /// All machines of a zone lose power.
    ZoneLost,
    /// Two regions do not reach each other.
    LinkBroken,
    /// One machine loses power.
    PowerLoss,
    /// One machine reboots in order.
    Reboot,
}

/// One single failure.
#[derive(Debug, Clone)]
pub struct Failure {
    kind: FailureKind,
    /// The target that fails in the run, and then those that would fail alike.
    targets: Vec<String>,
    hosts: Vec<usize>,
    what: What,
}

impl Failure {
    /// The number of single failures that it stands for.
    pub const fn count(&self) -> usize {
        self.targets.len()
    }

    const fn is_of_machine(&self) -> bool {
        matches!(self.kind, FailureKind::PowerLoss | FailureKind::Reboot)
    }

    /// Whether `client` still reaches `host`.
    fn spares(&self, client: usize, host: usize) -> bool {
        match &self.what {
            What::Net { path, .. } => !path.affects(client, host),
            _ => !self.hosts.contains(&host),
        }
    }
}

/// What a failure does to a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// All requests fail, at least in one region.
    Down,
    /// The same for a container service. How long that lasts depends on its rescheduling, which no run shows.
    EndpointsLost,
    /// Some requests fail, or all of them for a moment.
    Disturbed,
}

/// A service whose requests fail.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Impact {
    /// The service, or `TAG.SERVICE`.
    pub name: String,
    /// How bad it is.
    pub state: State,
    /// The services agent runs it.
    pub container: bool,
    /// How long it is down; none: it is not down, or it is a container service.
    pub down_ms: Option<u64>,
    /// It had not come back when the run ended.
    pub still_down: bool,
    /// The regions whose clients lose it; empty: all, or none.
    pub only_for: Vec<String>,
    /// How long any request fails; none: its endpoints are lost.
    pub disturbed_ms: Option<u64>,
    /// The highest share of a region's requests that fail, in parts per million.
    pub failed_ppm: u64,
}

/// A service that is left with half or fewer of its nodes, and whose file does not say how many it needs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Minority {
    /// The service.
    pub name: String,
    /// The nodes that are left.
    pub left: usize,
    /// Its nodes before the failure.
    pub nodes: usize,
    /// The regions whose clients reach so few; empty: all.
    pub only_for: Vec<String>,
}

/// The result of one failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The kind of failure.
    pub kind: FailureKind,
    /// The node, the zone, the region, or both regions.
    pub target: String,
    /// The services whose requests fail, by state and name.
    pub services: Vec<Impact>,
    /// The services that are down if they need a quorum.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub minorities: Vec<Minority>,
    /// The failure takes all managers.
    pub no_manager_left: bool,
    /// The invariants of the protocol that the run has violated.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub violated: Vec<String>,
}

impl Finding {
    /// The services that are down, or have lost their endpoints.
    pub fn down(&self) -> impl Iterator<Item = &Impact> {
        self.services.iter().filter(|impact| impact.state != State::Disturbed)
    }

    /// Sorts findings: the worst one is the greatest.
    pub fn severity(&self) -> impl Ord + use<> {
        let everywhere = self.down().filter(|impact| impact.only_for.is_empty()).count();
        let down_s: u64 = self.down().filter_map(|impact| impact.down_ms).map(|ms| ms / 1_000).sum();
        let failed = self.services.iter().map(|impact| impact.failed_ppm * impact.disturbed_ms.unwrap_or_default());
        let (down, minorities) = (self.down().count(), self.minorities.len());
        (everywhere, down, down == 0 && minorities > 0, self.no_manager_left, down_s, minorities, failed.sum::<u64>())
    }
}

/// The cluster of a file, without its events.
#[derive(Debug, Clone)]
pub struct WhatIf {
    plan: Plan,
    /// How long each failure lasts.
    for_us: u64,
}

impl WhatIf {
    /// Takes the nodes, the network and the services of a plan.
    ///
    /// # Errors
    /// The plan does not describe the cluster of a user.
    pub fn new(plan: Plan, for_us: u64) -> Result<Self, String> {
        let mut plan = plan.simulated()?;
        if plan.regions.is_empty() {
            return Err(format!(
                "{} has no [[node]] or [[region]]; `gossip-sim export` writes such a file from your cluster",
                plan.scenario
            ));
        }
        // Extra hosts come last, and have no names.
        plan.hosts.retain(|host| !host.name.is_empty());
        // The nodes know each other from the start, which saves time in each run.
        plan.hosts = plan.hosts.into_iter().map(|host| HostPlan { warm: true, start_us: 0, ..host }).collect();
        if plan.instances.is_empty() {
            plan.instances = unnamed_instances(&plan);
        }
        let plan = Plan {
            faults: Vec::new(),
            operator_actions: Vec::new(),
            write_loads: Vec::new(),
            watchers: Vec::new(),
            bounds: Vec::new(),
            checks: Vec::new(),
            matrices_us: Vec::new(),
            services: None,
            hunt: None,
            ..plan
        };
        Ok(Self { plan, for_us })
    }

    /// The cluster.
    pub const fn plan(&self) -> &Plan {
        &self.plan
    }

    /// All single failures. A zone that is a whole region is tried as that region, and the whole cluster is not tried.
    fn failures(&self) -> Vec<Failure> {
        let plan = &self.plan;
        let lose = |kind, target, hosts| Failure {
            kind,
            targets: vec![target],
            hosts,
            what: What::Crash { disk: Disk::Intact, new_address: false },
        };
        let of_region = |region: usize| Vec::from_iter(self.hosts(|host| host.region == region));
        let mut all = Vec::new();

        for alike in self.kinds_of_machines() {
            let targets = alike.iter().filter_map(|host| Some(plan.hosts.get(*host)?.name.clone())).collect();
            let first = alike.into_iter().take(1).collect();
            let power_loss = Failure { targets, ..lose(FailureKind::PowerLoss, String::new(), first) };
            all.extend([power_loss.clone(), Failure { kind: FailureKind::Reboot, what: What::Reboot, ..power_loss }]);
        }

        let mut zones: BTreeMap<(usize, String), Vec<usize>> = BTreeMap::new();
        for (n, host) in plan.hosts.iter().enumerate() {
            if let Some(zone) = plan.location(n).zone {
                zones.entry((host.region, zone)).or_default().push(n);
            }
        }

        // Nodes without the label `region` may be anywhere, so they do not fail together.
        let is_labelled = |region: usize| of_region(region).iter().all(|host| plan.location(*host).region.is_some());
        let regions: Vec<_> = plan.regions.iter().enumerate().filter(|(region, _)| is_labelled(*region)).collect();
        for (n, (region, name)) in regions.iter().enumerate() {
            all.push(lose(FailureKind::RegionLost, (*name).clone(), of_region(*region)));
            for (other, other_name) in regions.iter().skip(n + 1) {
                let path = Path { from: of_region(*region), to: of_region(*other), both: true, ..Path::default() };
                let (target, what) = (format!("{name} – {other_name}"), What::Net { path, effect: Effect::Cut });
                all.push(Failure { kind: FailureKind::LinkBroken, targets: vec![target], hosts: Vec::new(), what });
            }
        }
        for ((region, zone), hosts) in &zones {
            let is_shared = zones.keys().any(|(other, name)| other != region && name == zone);
            let target = plan
                .regions
                .get(*region)
                .filter(|_| is_shared)
                .map_or_else(|| zone.clone(), |region| format!("{region}/{zone}"));
            if *hosts != of_region(*region) || !is_labelled(*region) {
                all.push(lose(FailureKind::ZoneLost, target, hosts.clone()));
            }
        }
        all.retain(|failure| {
            !matches!(failure.kind, FailureKind::RegionLost | FailureKind::ZoneLost)
                || failure.hosts.len() < plan.hosts.len()
        });
        all
    }

    /// The machines that fail alike: they have the same place, role and services.
    fn kinds_of_machines(&self) -> Vec<Vec<usize>> {
        let mut services = vec![Vec::new(); self.plan.hosts.len()];
        for instance in &self.plan.instances {
            services
                .get_mut(instance.host)
                .into_iter()
                .for_each(|all| all.push(Instance { host: 0, ..instance.clone() }));
        }
        let (managers, mut kinds) = (self.managers(), BTreeMap::<_, Vec<_>>::new());
        for (n, (host, mut services)) in self.plan.hosts.iter().zip(services).enumerate() {
            services.sort();
            let place = (host.region, self.plan.location(n).zone);
            kinds.entry((place, managers.contains(&n), services)).or_default().push(n);
        }
        let mut kinds = Vec::from_iter(kinds.into_values());
        kinds.sort();
        kinds
    }

    fn managers(&self) -> BTreeSet<usize> {
        // The first host of a region that only counts its nodes is a manager without saying so.
        let founder = self.plan.hosts.first().filter(|host| host.location.is_none()).map(|_| 0);
        self.hosts(|host| host.manager).chain(founder).collect()
    }

    /// The services of three or more nodes of which the clients of some region reach half or fewer. Those that reach none see an outage.
    fn minorities(&self, failure: &Failure) -> Vec<Minority> {
        let plan = &self.plan;
        let survivors = self.hosts(|_| true).filter(|host| !failure.hosts.contains(host));
        let clients: BTreeMap<_, _> = survivors.filter_map(|n| Some((plan.hosts.get(n)?.region, n))).collect();
        let minority = |question: Question| {
            let nodes = question.hosts(&plan.instances);
            let left = |client: &usize| nodes.iter().filter(|host| failure.spares(*client, **host)).count();
            let mut hit = BTreeMap::from_iter(clients.iter().map(|(region, client)| (*region, left(client))));
            hit.retain(|_, left| (1..=nodes.len() / 2).contains(left));
            let left = *hit.values().min().filter(|_| nodes.len() >= QUORUM_NODES_MIN)?;
            let regions = hit.keys().filter(|_| hit.len() < clients.len());
            let only_for = regions.filter_map(|region| plan.regions.get(*region).cloned()).collect();
            Some(Minority { name: question.name, left, nodes: nodes.len(), only_for })
        };
        let is_open = |it: &Question| !it.is_tag() && it.min_usable.is_none() && it.service != UNNAMED;
        Question::all(&plan.instances).into_iter().filter(is_open).filter_map(minority).collect()
    }

    fn hosts(&self, matches: impl Fn(&HostPlan) -> bool) -> impl Iterator<Item = usize> {
        self.plan.hosts.iter().enumerate().filter(move |(_, host)| matches(host)).map(|(n, _)| n)
    }

    /// Divides the failures into series, each of which is one run. A large cluster takes longer to form than to bear a failure, so
    /// several of its machines fail in one run, one after another.
    pub fn series(&self) -> Vec<Vec<Failure>> {
        let (mut of_machines, others): (Vec<_>, Vec<_>) = self.failures().into_iter().partition(Failure::is_of_machine);
        of_machines.sort_by_key(|failure| failure.kind);
        let length = (self.plan.hosts.len() / HOSTS_PER_FAILURE).clamp(1, SERIES_MAX);
        of_machines.chunks(length).chain(others.chunks(1)).map(<[Failure]>::to_vec).collect()
    }

    /// Whether one machine of a cluster with series fails.
    const fn is_small_part(&self, failure: &Failure) -> bool {
        self.plan.hosts.len() >= 2 * HOSTS_PER_FAILURE && failure.is_of_machine()
    }

    /// How long a failure lasts in its run. Nothing changes while a large cluster waits for one machine, so that time is only counted.
    fn simulated_us(&self, failure: &Failure) -> u64 {
        let reacted_us = micros(self.plan.config().late_answer).max(REBOOT_OFF_US) + REACTION_US;
        if self.is_small_part(failure) { self.for_us.min(reacted_us) } else { self.for_us }
    }

    /// Runs a series of failures. Each begins when all services are back from the one before.
    pub fn try_series(&self, failures: &[Failure]) -> Vec<Finding> {
        let (plan, times) = self.plan_of(failures);
        let outcome = run_without_audits(&plan);
        let broken = outcome.checks.iter().filter(|check| check.failed > 0 && !check.is_measure());
        let violated: Vec<_> = broken.map(|check| format!("{}: {}", check.name, check.what)).collect();
        if !violated.is_empty() && failures.len() > 1 {
            return failures.chunks(1).flat_map(|failure| self.try_series(failure)).collect();
        }

        let (managers, mut findings) = (self.managers(), Vec::new());
        for (n, (failure, time)) in failures.iter().zip(times).enumerate() {
            let mut services: Vec<_> = outcome.services.iter().map(|service| during(service, &time)).collect();
            let simulated_us = self.simulated_us(failure);
            let samples = services.iter_mut().flat_map(|service| &mut service.requests);
            let later = samples.filter(|sample| sample.at_us >= time.start + simulated_us);
            later.for_each(|sample| sample.at_us += self.for_us - simulated_us);
            let finding = Finding {
                kind: failure.kind,
                target: String::new(),
                services: impacts(&outcome.regions, &services),
                minorities: self.minorities(failure),
                no_manager_left: managers.iter().all(|manager| failure.hosts.contains(manager)),
                violated: violated.clone(),
            };
            findings.extend(failure.targets.iter().map(|target| Finding { target: target.clone(), ..finding.clone() }));

            // Requests that still fail must not count for the next failure.
            let mut last = services.iter().filter_map(|service| service.requests.last());
            let rest = failures.get(n + 1..).unwrap_or_default();
            if !rest.is_empty() && last.any(|sample| sample.ppm.iter().flatten().any(|ppm| *ppm < PPM)) {
                findings.extend(self.try_series(rest));
                break;
            }
        }
        findings
    }

    /// The plan of a series, and the time that belongs to each of its failures.
    fn plan_of(&self, failures: &[Failure]) -> (Plan, Vec<Range<u64>>) {
        let mut plan = self.plan.clone();
        let mut times = Vec::new();
        let mut at_us = FAILURE_US;
        for (id, failure) in (0..).zip(failures) {
            let (until_us, Failure { hosts, what, .. }) = (at_us + self.simulated_us(failure), failure.clone());
            let fault = Fault { id, at_us, until_us: Some(until_us), hosts, flap: None, what };
            let settle_us =
                plan.instances.iter().map(|instance| instance.settle_us(std::slice::from_ref(&fault))).max();
            let aftermath_us = if self.is_small_part(failure) { REACTION_US } else { AFTERMATH_US };
            let within_us = settle_us.unwrap_or_default() + aftermath_us;
            plan.faults.push(fault);
            plan.recovery = Recovery { at_us: until_us, within_us, ..Recovery::default() };
            plan.span_us = until_us + within_us;
            times.push(at_us..plan.span_us);
            at_us = plan.span_us;
        }
        (plan, times)
    }
}

/// The requests for a service within a time.
fn during(service: &ServiceRequests, time: &Range<u64>) -> ServiceRequests {
    let at = |at_us: u64| {
        let sample = service.requests.iter().rfind(|sample| sample.at_us <= at_us)?;
        Some(Requests { at_us, ppm: sample.ppm.clone() })
    };
    let last_us = time.end - MEASURE_US;
    let between = service.requests.iter().filter(|sample| time.start < sample.at_us && sample.at_us < last_us).cloned();
    let requests = at(time.start).into_iter().chain(between).chain(at(last_us)).collect();
    ServiceRequests { name: service.name.clone(), is_container: service.is_container, requests }
}

/// The endpoints that the regions of a file give their nodes, as one service.
fn unnamed_instances(plan: &Plan) -> Vec<Instance> {
    let mut instances = Vec::new();
    for load in plan.write_loads.iter().filter(|load| load.is_initial()) {
        let WriteKind::Scale { count } = load.what else { continue };
        let (start_us, check) = (u64::from(START_MS) * 1_000, Some(Check::default()));
        let instance =
            |host: &usize| Instance { start_us, check, ..Instance::unnamed(*host, plan.preference_labels()) };
        instances.extend((0..count).flat_map(|_| load.by.iter().map(instance)));
    }
    instances
}

fn impacts(regions: &[Region], services: &[ServiceRequests]) -> Vec<Impact> {
    let mut impacts = Vec::new();
    for service in services {
        let Outage { down_us, down_only_for, lasts, disturbed_us, failed_ppm } = Outage::of(regions, &service.requests);
        let state = match down_us {
            _ if disturbed_us == 0 => continue,
            0 => State::Disturbed,
            _ if service.is_container => State::EndpointsLost,
            _ => State::Down,
        };
        let only_for = down_only_for.iter().filter_map(|region| Some(regions.get(*region)?.name.clone()));
        impacts.push(Impact {
            name: service.name.clone(),
            state,
            container: service.is_container,
            down_ms: (state == State::Down).then_some(down_us / 1_000),
            still_down: lasts && state == State::Down,
            only_for: only_for.collect(),
            disturbed_ms: (state != State::EndpointsLost).then_some(disturbed_us / 1_000),
            failed_ppm,
        });
    }
    impacts.sort_by(|one, other| (one.state, &one.name).cmp(&(other.state, &other.name)));
    impacts
}
