//! One run with a program: its start, the events, the check, and the failures.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::PoisonError;
use std::thread;
use std::time::{Duration, Instant};

use gossip_sim::Plan;
use gossip_sim::report::round_span;
use gossip_sim::results::outcome::{Expectation, FaultLane, Outcome};
use gossip_sim::scenario::program::{ProgramPlan, ServiceBounds};
use gossip_sim::scenario::write_workload::FORMED_US;

use super::bounds::{Course, Failure, LATE_US};
use super::host::Setup;
use super::probes::{self, Edge, Failed, Probe};
use super::supervisor::{Order, PROBE_TIMEOUT, Report};
use super::tasks::Tasks;
use super::timeline::Timeline;
use super::verdict::{LastOutput, Service, Trial, Verdict};
use crate::commands::real::daemons::{Fleet, micros};
use crate::commands::real::{Run, Step, gossipd, steps};

const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct Judge<'a> {
    run: Run<'a>,
    program: &'a ProgramPlan,
    setup: &'a Setup,
    /// For each of the program's `task_hosts`: the plan after its choice.
    chosen: &'a [OnceCell<Plan>],
    /// When the run began to end each period of a fault. That takes a while, and the first effects come meanwhile.
    ends_us: BTreeMap<usize, u64>,
}

/// Runs a plan. All its processes have ended when this returns.
pub(super) fn trial(plan: &Plan, program: &ProgramPlan, setup: &Setup) -> anyhow::Result<Trial> {
    let fleet = Fleet::start(plan, &gossipd()?, Some(setup))?;
    let chosen = vec![OnceCell::new(); program.task_hosts.len()];
    let mut judge = Judge { run: Run::new(plan, fleet, 0), program, setup, chosen: &chosen, ends_us: BTreeMap::new() };
    let mut failures = judge.start()?;
    let is_complete = failures.is_empty() && judge.play()? && judge.await_last_probes();

    let (end_us, late_us) = (judge.run.now_us(), judge.late_us());
    let hosts: Vec<_> = plan.hosts.iter().map(|host| host.name.clone()).collect();
    let actions = judge.run.lanes.iter().skip(plan.faults.len()).filter(|lane| lane.from_us > 0);
    let actions: Vec<_> = actions.cloned().collect();
    let course = Course {
        time: FORMED_US.min(end_us)..end_us,
        profile: plan.profile,
        faults: &judge.run.periods,
        actions: &actions,
        hosts: &hosts,
        late_us: &late_us,
    };
    let mut services = BTreeMap::new();
    for (name, bounds) in &program.services {
        let (service, broken) = judge.service(&course, name, bounds);
        if is_complete {
            failures.extend(broken);
        }
        services.insert(name.clone(), service);
    }

    for FaultLane { kind, target, from_us, .. } in actions.iter().filter(|lane| lane.hits == 0) {
        failures.push(
            judge.failure(format!("no manager took the event {kind} ({target}): add `managers` to a region"), *from_us),
        );
    }
    let Outcome { expectations, mut not_judged, .. } = judge.run.outcome();
    // The bounds of the services take the place of the time limit for agreement.
    not_judged.retain(|key| plan.bounds.iter().any(|bound| bound.name == *key));
    if is_complete {
        failures.extend(judge.figures(&expectations));
        failures.extend(judge.failed_probes());
        failures.extend(judge.check()?);
    }
    let mut failures = [judge.ended(), failures].concat();
    failures.sort_by_key(|failure| !failure.is_certain);

    let timeline = Timeline::new(&judge.run.fleet, &hosts, judge.run.began);
    // The output of a program is complete when its host has ended.
    judge.run.fleet.daemons.clear();
    let trial = Trial {
        scenario: plan.scenario.clone(),
        seed: plan.seed,
        verdict: Verdict::of(&failures),
        failures,
        not_judged,
        hosts: hosts.clone(),
        faults: [judge.shown_periods(), actions].concat(),
        services,
        late_us,
        last_output: judge.last_output(),
        out: setup.out.clone(),
    };
    timeline.write(&setup.out, &setup.output, trial.rows())?;
    Ok(trial)
}

impl Judge<'_> {
    fn name(&self, host: usize) -> &str {
        self.run.plan.hosts.get(host).map_or("", |host| &host.name)
    }

    fn tasks(&self, service: &str) -> Tasks {
        Tasks::of(&self.run.fleet.records(), service, self.run.began)
    }

    /// What a service has had, and the rules that it has broken.
    fn service(&self, course: &Course<'_>, name: &str, bounds: &ServiceBounds) -> (Service, Vec<Failure>) {
        let Tasks { counts, starts, last_change_us } = self.tasks(name);
        let (worst, mut failures) = course.judge(name, bounds, &counts);
        failures.extend(course.needless_losses(name, bounds, &counts));
        failures.extend(course.wrong_starts(bounds, &starts));

        let mut warnings = Vec::new();
        for surplus in course.needless_surplus(name, bounds, &counts) {
            if bounds.allow_surplus_without_fault.is_some() {
                failures.push(surplus);
            } else {
                warnings.push(surplus.what);
            }
        }
        let is_idle = !bounds.allow_idle && last_change_us.is_none_or(|at_us| at_us < FORMED_US);
        (Service { worst, is_idle, warnings, counts }, failures)
    }

    /// What `pick` finds in the reports of the supervisors, by host.
    fn reports<T>(&self, pick: impl Fn(&Report) -> Option<T>) -> BTreeMap<usize, T> {
        let reports = self.setup.reports.lock().unwrap_or_else(PoisonError::into_inner);
        reports.iter().filter_map(|(host, report)| Some((*host, pick(report)?))).collect()
    }

    fn ended(&self) -> Vec<Failure> {
        let ended = self.reports(|report| if let Report::Failed(how) = report { Some(how.clone()) } else { None });
        let failure = |(host, how)| Failure {
            what: format!("the program on {} {how}", self.name(host)),
            is_certain: true,
            at_us: None,
        };
        ended.into_iter().map(failure).collect()
    }

    fn last_output(&self) -> Option<LastOutput> {
        let failed = self.reports(|report| matches!(report, Report::Failed(_) | Report::Checked(Err(_))).then_some(()));
        let output = |host| LastOutput { host: self.name(host).to_owned(), lines: self.setup.output.last_lines(host) };
        failed.into_keys().map(output).find(|output| !output.lines.is_empty())
    }

    /// The periods of the faults, each with an end that comes before its effects.
    fn shown_periods(&self) -> Vec<FaultLane> {
        let periods = self.run.periods.iter().enumerate();
        periods.map(|(n, period)| FaultLane { to_us: self.ends_us.get(&n).copied(), ..period.clone() }).collect()
    }

    /// Waits until `is_done`, or until `end`. False: a program has ended, so the run has failed.
    fn wait(&self, end: Instant, is_done: impl Fn() -> bool) -> bool {
        while self.ended().is_empty() {
            if is_done() || Instant::now() >= end {
                return true;
            }
            thread::sleep(POLL_INTERVAL.min(end.saturating_duration_since(Instant::now())));
        }
        false
    }

    /// When a daemon reported itself as slow, unless an event had paused it.
    fn late_us(&self) -> Vec<u64> {
        let was_paused = |at_us: u64, host: &usize| {
            let time = |lane: &FaultLane| lane.from_us..lane.to_us.map_or(u64::MAX, |to_us| to_us + 2 * LATE_US);
            let mut pauses = self.run.periods.iter().filter(|lane| matches!(lane.kind.as_str(), "pause" | "freeze"));
            pauses.any(|lane| lane.hosts.contains(host) && time(lane).contains(&at_us))
        };
        let slow = self.run.fleet.slow.lock().unwrap_or_else(PoisonError::into_inner);
        let slow = slow.iter().map(|(at, host)| (micros(self.run.began, *at), host));
        slow.filter(|(at_us, host)| !was_paused(*at_us, host)).map(|(at_us, _)| at_us).collect()
    }

    /// A failure that is certain if the daemons were on time for most of the time since `from_us`.
    fn failure(&self, what: String, from_us: u64) -> Failure {
        let (time, late_us) = (from_us..self.run.now_us(), self.late_us());
        let late = Course {
            time: time.clone(),
            profile: self.run.plan.profile,
            faults: &[],
            actions: &[],
            hosts: &[],
            late_us: &late_us,
        }
        .late_within(&time);
        Failure { what, is_certain: 2 * late <= time.end.saturating_sub(time.start), at_us: None }
    }

    /// Starts the programs, and waits for their tasks and probes. Returns what is missing.
    fn start(&mut self) -> anyhow::Result<Vec<Failure>> {
        let hosts: Vec<_> = (0..self.run.plan.hosts.len()).collect();
        self.run.settle(&hosts)?;
        let lacks = || -> Vec<String> {
            let started = self.reports(|report| (*report == Report::Started).then_some(()));
            let idle = hosts.iter().filter(|host| !started.contains_key(host));
            let wrong = self.program.services.iter().filter_map(|(name, bounds)| {
                let tasks = self.tasks(name).counts.last().map_or(0, |count| count.all);
                (tasks != bounds.replicas).then(|| format!("{name} had {tasks} of {} tasks", bounds.replicas))
            });
            let probes = self.probes();
            let has_passed = |host: usize| probes.iter().any(|probe| probe.host == host && probe.result.is_ok());
            let failing = hosts.iter().filter(|host| !self.program.run.probe.is_empty() && !has_passed(**host));
            let failing = failing.map(|host| format!("the probe on {} had not passed", self.name(*host)));
            idle.map(|host| format!("the program on {} did not run", self.name(*host)))
                .chain(wrong)
                .chain(failing)
                .collect()
        };
        let limit_us = u64::from(self.program.run.start_ms) * 1_000;
        let end = Instant::now() + Duration::from_micros(limit_us);
        if !self.wait(end, || lacks().is_empty()) || Instant::now() < end {
            return Ok(Vec::new());
        }
        let failure = |what| self.failure(format!("{what} {} after the start (`start_ms`)", round_span(limit_us)), 0);
        Ok(lacks().into_iter().map(failure).collect())
    }

    /// Carries out the events. False: a program has ended.
    fn play(&mut self) -> anyhow::Result<bool> {
        self.run.began = Instant::now() - Duration::from_micros(FORMED_US);
        let mut behind_us = 0;
        for (at_us, step) in steps(self.run.plan) {
            if !self.wait(self.run.began + Duration::from_micros(at_us), || false) {
                return Ok(false);
            }
            self.choose_host(step);
            if let Step::FaultOff(n) = step
                && let Some(period) = self.run.active.get(&n)
            {
                self.ends_us.insert(*period, self.run.now_us());
            }
            self.run.step(step)?;
            behind_us = self.run.now_us().saturating_sub(at_us);
        }
        Ok(self.wait(self.run.began + Duration::from_micros(self.run.plan.span_us + behind_us), || false))
    }

    /// Lets a step hit a host with a task, if its event asks for that.
    fn choose_host(&mut self, step: Step) {
        let lane = match step {
            Step::FaultOn(n) => n,
            Step::Operator(n) => self.run.plan.faults.len() + n,
            _ => return,
        };
        for (task_host, chosen) in self.program.task_hosts.iter().zip(self.chosen) {
            // A fault that flaps keeps its host.
            if task_host.lane != lane || chosen.get().is_some() {
                continue;
            }
            let plan = chosen.get_or_init(|| task_host.choose(self.run.plan, &self.tasks(&task_host.service).hosts()));
            self.run.plan = plan;
            if let Some(new) = plan.lanes().into_iter().nth(lane) {
                self.run.note(lane, |old| *old = new);
            }
        }
    }

    fn probes(&self) -> Vec<Probe> {
        self.setup.probes.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The moments after which the probe may fail.
    fn edges(&self) -> Vec<Edge> {
        let default_us = u64::from(self.program.run.probe_ms()) * 1_000;
        let mut edges = Vec::new();
        for (n, (period, fault)) in self.run.periods.iter().zip(&self.run.period_faults).enumerate() {
            let id = self.run.plan.faults.get(*fault).map(|fault| fault.id);
            let own = self.program.probes_ms.iter().find(|(of, _)| Some(*of) == id);
            let bound_us = own.map_or(default_us, |(_, ms)| u64::from(*ms) * 1_000);
            edges.push(Edge { what: format!("the {}", period.kind), time: period.from_us..period.from_us, bound_us });
            if let Some((from_us, to_us)) = self.ends_us.get(&n).zip(period.to_us) {
                edges.push(Edge { what: format!("the end of the {}", period.kind), time: *from_us..to_us, bound_us });
            }
        }
        for FaultLane { kind, from_us, .. } in self.run.lanes.iter().skip(self.run.plan.faults.len()) {
            edges.push(Edge { what: format!("the {kind}"), time: *from_us..*from_us, bound_us: default_us });
        }
        edges
    }

    /// Waits until a probe that no fault excuses has ended on each host that answers. False: a program has ended.
    fn await_last_probes(&self) -> bool {
        if self.program.run.probe.is_empty() {
            return true;
        }
        let free = self.run.began + Duration::from_micros(self.edges().iter().map(Edge::end_us).max().unwrap_or(0));
        self.wait(free.max(Instant::now()) + 2 * PROBE_TIMEOUT, || {
            let probes = self.probes();
            let has_probed = |host| probes.iter().any(|probe| probe.host == host && probe.ended > free + probe.took);
            self.run.fleet.daemons.iter().all(|daemon| !daemon.answers() || has_probed(daemon.host))
        })
    }

    /// The probes that have failed since the clock has started, and that no fault excuses.
    fn failed_probes(&self) -> Vec<Failure> {
        let (probes, began) = (self.probes(), self.run.began);
        let failed = probes.iter().filter_map(|Probe { host, ended, took, result }| {
            let time = micros(began, ended.checked_sub(*took)?)..micros(began, *ended);
            Some(Failed { host: self.name(*host), time, how: result.as_ref().err()? })
        });
        let failed: Vec<_> = failed.filter(|failed| failed.time.start >= FORMED_US).collect();
        probes::judge(&failed, &self.edges(), &self.late_us())
    }

    /// The bounds of `[expect]` that the daemons have broken.
    fn figures(&self, expectations: &[Expectation]) -> Vec<Failure> {
        let broken = expectations.iter().filter(|bound| !bound.holds);
        let words = broken
            .map(|bound| format!("{} was {} {}, out of its bounds", bound.name, bound.actual.unwrap_or(0), bound.unit));
        words.map(|what| Failure { what, is_certain: self.late_us().is_empty(), at_us: None }).collect()
    }

    /// Runs the check on each host whose daemon answers.
    fn check(&mut self) -> anyhow::Result<Vec<Failure>> {
        if self.program.run.check.is_empty() {
            return Ok(Vec::new());
        }
        let hosts: Vec<_> =
            self.run.fleet.daemons.iter().filter(|daemon| daemon.answers()).map(|daemon| daemon.host).collect();
        if hosts.is_empty() {
            return Ok(vec![Failure {
                what: "no host was left to run the check".to_owned(),
                is_certain: true,
                at_us: None,
            }]);
        }
        self.run.on(&hosts, |daemon| daemon.order(Order::Check).map(|()| 0))?;
        let results =
            || self.reports(|report| if let Report::Checked(result) = report { Some(result.clone()) } else { None });
        if !self.wait(Instant::now() + CHECK_TIMEOUT, || results().len() == hosts.len()) {
            return Ok(Vec::new());
        }
        let failure = |host: &usize| {
            let endless = || Err(format!("did not end within {} s", CHECK_TIMEOUT.as_secs()));
            let how = results().remove(host).unwrap_or_else(endless).err()?;
            Some(self.failure(format!("the check on {} {how}", self.name(*host)), self.run.plan.recovery.at_us))
        };
        Ok(hosts.iter().filter_map(failure).collect())
    }
}
