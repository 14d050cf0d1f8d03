//! Reduces a plan that fails: fewer faults, fewer nodes, shorter times, as long as the run fails in the same way.

use std::collections::BTreeSet;

use crate::results::outcome::{Outcome, Verdict};
use crate::run::run_plan;
use crate::scenario::hunt::parts::{Call, Constants};
use crate::scenario::plan::{Fault, Network, Plan, Recovery, What};
use crate::scenario::service_workload::{NewCheck, Outage};

/// Most runs for one reduction.
const RUNS_MAX: usize = 400;
const SECOND_US: u64 = 1_000_000;

/// How a run failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    verdict: Verdict,
    what: BTreeSet<String>,
}

impl Failure {
    /// The failure of a run; none: it passed.
    pub fn of(outcome: &Outcome) -> Option<Self> {
        let Outcome { verdict, checks, expectations, .. } = outcome;
        let broken = checks.iter().filter(|check| check.failed > 0 && check.name != "Faults").map(|check| &check.name);
        let missed = expectations
            .iter()
            .filter(|expectation| !expectation.holds && expectation.actual.is_some())
            .map(|expectation| &expectation.name);
        let what: BTreeSet<_> = broken.chain(missed).cloned().collect();
        (*verdict != Verdict::Passed && !what.is_empty()).then_some(Self { verdict: *verdict, what })
    }

    /// Whether `outcome` has the same verdict, and at least one violation in common.
    fn is_in(&self, outcome: &Outcome) -> bool {
        Self::of(outcome)
            .is_some_and(|other| other.verdict == self.verdict && other.what.intersection(&self.what).next().is_some())
    }
}

struct Shrink<'a> {
    failure: Failure,
    runs: usize,
    progress: &'a mut dyn FnMut(&Plan, usize),
}

impl Shrink<'_> {
    fn fails(&mut self, plan: &Plan) -> bool {
        if self.runs >= RUNS_MAX || plan.check().is_err() {
            return false;
        }
        self.runs += 1;
        let fails = self.failure.is_in(&run_plan(plan));
        if fails {
            (self.progress)(plan, self.runs);
        }
        fails
    }

    /// Removes parts of a list while the plan still fails, first half of it, then smaller portions (delta debugging).
    fn drop_parts(
        &mut self,
        plan: &mut Plan,
        count: impl Fn(&Plan) -> usize,
        without: impl Fn(&Plan, usize, usize) -> Plan,
    ) {
        let mut portion = count(plan).div_ceil(2);
        while portion > 0 {
            let mut at = 0;
            while at < count(plan) {
                let fewer = without(plan, at, portion);
                if self.fails(&fewer) {
                    *plan = fewer;
                } else {
                    at += portion;
                }
            }
            portion /= 2;
        }
    }

    /// The same for a list of the plan that nothing else refers to.
    fn drop_from<T>(&mut self, plan: &mut Plan, list: impl Fn(&mut Plan) -> Option<&mut Vec<T>>) {
        let count = |plan: &Plan| list(&mut plan.clone()).map_or(0, |list| list.len());
        self.drop_parts(plan, count, |plan, at, count| {
            let mut fewer = plan.clone();
            if let Some(list) = list(&mut fewer) {
                list.drain(at..(at + count).min(list.len()));
            }
            fewer
        });
    }

    /// Ends a hunt with the second of its first violation. A hunt is judged all the time, so it needs no recovery.
    fn cut_hunt(&mut self, plan: &mut Plan) {
        let mut passes_s = 0;
        while plan.hunt.is_some() && passes_s + 1 < plan.span_us / SECOND_US {
            let middle_s = u64::midpoint(passes_s, plan.span_us / SECOND_US);
            let span_us = middle_s * SECOND_US;
            let recovery = Recovery { at_us: span_us, ..plan.recovery.clone() };
            let shorter = Plan { span_us, recovery, matrices_us: vec![span_us], ..plan.clone() };
            if self.fails(&shorter) { *plan = shorter } else { passes_s = middle_s }
        }
    }

    /// Takes back each choice of a hunt that the failure does not need.
    fn simplify_hunt(&mut self, plan: &mut Plan) {
        let changes: [fn(&mut Plan); 7] = [
            |plan| plan.services = None,
            |plan| plan.costs = None,
            |plan| plan.network = Network { latency_us: plan.network.latency_us.clone(), ..Network::lan() },
            |plan| plan.down_after_ms = None,
            |plan| plan.forget_after_us = None,
            |plan| plan.hunt.iter_mut().for_each(|hunt| hunt.constants = Constants::default()),
            |plan| plan.hunt.iter_mut().for_each(|hunt| hunt.disk_us = 0),
        ];
        for change in changes.into_iter().filter(|_| plan.hunt.is_some()).collect::<Vec<_>>() {
            let mut simpler = plan.clone();
            change(&mut simpler);
            if simpler != *plan && self.fails(&simpler) {
                *plan = simpler;
            }
        }
        let Plan { hunt, faults, .. } = plan;
        hunt.iter_mut().for_each(|hunt| hunt.aims.retain(|aim| faults.iter().any(|fault| fault.id == aim.fault)));
    }

    fn shorten(&mut self, plan: &mut Plan) {
        for at in 0..plan.faults.len() {
            while let Some(shorter) = half_as_long(plan, at) {
                if !self.fails(&shorter) {
                    break;
                }
                *plan = shorter;
            }
        }
        while let Some(earlier) = end_earlier(plan).filter(|_| plan.hunt.is_none()) {
            if !self.fails(&earlier) {
                break;
            }
            *plan = earlier;
        }
    }
}

fn half_as_long(plan: &Plan, at: usize) -> Option<Plan> {
    let mut plan = plan.clone();
    let fault = plan.faults.get_mut(at)?;
    let half_us = (fault.until_us? - fault.at_us) / 2;
    fault.until_us = Some(fault.at_us + half_us);
    (half_us >= 100_000).then_some(plan)
}

fn end_earlier(plan: &Plan) -> Option<Plan> {
    let mut plan = plan.clone();
    let faults = plan.faults.iter().map(|fault| fault.until_us.unwrap_or(fault.at_us));
    let writes = plan.write_loads.iter().map(|load| load.until_us.unwrap_or(load.at_us));
    let outages = plan.services.iter().flat_map(|services| &services.outages).map(|outage| outage.until_us);
    let over_us = faults
        .chain(outages)
        .chain(plan.operator_actions.iter().map(|action| action.at_us))
        .chain(writes)
        .max()
        .unwrap_or_default();
    let gain_us = plan.recovery.at_us.checked_sub(over_us + 1_000_000)?;
    plan.recovery.at_us -= gain_us;
    plan.span_us -= gain_us;
    (gain_us > 0).then_some(plan)
}

fn without_hosts(plan: &Plan, at: usize, count: usize) -> Plan {
    let gone = at..at + count;
    let new_number = |host: usize| {
        if gone.contains(&host) {
            None
        } else if host < at {
            Some(host)
        } else {
            Some(host - gone.len())
        }
    };
    let keep = |hosts: &[usize]| hosts.iter().copied().filter_map(new_number).collect::<Vec<_>>();
    let mut plan = plan.clone();
    let total = plan.hosts.len();
    let gone = at..(at + count).min(total);
    plan.hosts = plan.hosts.into_iter().enumerate().filter(|(n, _)| !gone.contains(n)).map(|(_, host)| host).collect();
    for (number, host) in plan.hosts.iter_mut().enumerate() {
        let had_contacts = !host.contacts.is_empty();
        host.contacts = keep(&host.contacts);
        // A node without contacts would be a cluster of its own, which fails for another reason.
        host.contacts.extend((had_contacts && host.contacts.is_empty() && number > 0).then_some(0));
        host.clone_of = host.clone_of.and_then(new_number);
        host.address_of = host.address_of.and_then(new_number);
    }
    if let Some(services) = &mut plan.services {
        let renumbered = |outage: &Outage| Some(Outage { host: new_number(outage.host)?, ..*outage });
        services.outages = services.outages.iter().filter_map(renumbered).collect();
        services.watched = keep(&services.watched);
        let renumbered = |new: &NewCheck| Some(NewCheck { host: new_number(new.host)?, ..*new });
        services.new_checks = services.new_checks.iter().filter_map(renumbered).collect();
    }
    plan.instances.retain_mut(|instance| {
        let host = new_number(instance.host);
        instance.host = host.unwrap_or_default();
        host.is_some()
    });
    if let Some(hunt) = &mut plan.hunt {
        hunt.calls =
            hunt.calls.iter().filter_map(|call| Some(Call { host: new_number(call.host)?, ..*call })).collect();
    }
    for fault in &mut plan.faults {
        fault.hosts = keep(&fault.hosts);
        if let What::Net { path, .. } = &mut fault.what {
            (path.from, path.to) = (keep(&path.from), keep(&path.to));
            path.pairs = path.pairs.iter().filter_map(|(from, to)| new_number(*from).zip(new_number(*to))).collect();
        }
    }
    let hits = |fault: &Fault| {
        let path_is_there = match &fault.what {
            What::Net { path, .. } => !path.pairs.is_empty() || !path.from.is_empty() && !path.to.is_empty(),
            _ => true,
        };
        (!fault.hosts.is_empty() || matches!(fault.what, What::Net { .. })) && path_is_there
    };
    plan.faults.retain(hits);
    plan.operator_actions.retain_mut(|action| {
        let has_operators = !action.by.is_empty();
        (action.by, action.subjects) = (keep(&action.by), keep(&action.subjects));
        action.by.is_empty() != has_operators && !action.subjects.is_empty()
    });
    plan.write_loads.iter_mut().for_each(|load| load.by = keep(&load.by));
    plan.write_loads.retain(|load| !load.by.is_empty());
    plan.watchers.iter_mut().for_each(|watcher| watcher.on = keep(&watcher.on));
    plan.watchers.retain(|watcher| !watcher.on.is_empty());
    plan.recovery.core = keep(&plan.recovery.core);
    plan
}

/// A smaller plan that fails in the same way, and the number of runs it took; none: `plan` does not fail.
pub fn shrink(plan: &Plan, progress: &mut dyn FnMut(&Plan, usize)) -> Option<(Plan, usize)> {
    let failure = Failure::of(&run_plan(plan))?;
    let mut shrink = Shrink { failure, runs: 1, progress };
    let mut plan = plan.clone();
    // Fewer hosts make further events needless.
    for _ in 0..2 {
        shrink.cut_hunt(&mut plan);
        shrink.drop_from(&mut plan, |plan| Some(&mut plan.faults));
        shrink.drop_from(&mut plan, |plan| Some(&mut plan.operator_actions));
        shrink.drop_from(&mut plan, |plan| Some(&mut plan.write_loads));
        shrink.drop_from(&mut plan, |plan| Some(&mut plan.hunt.as_mut()?.calls));
        shrink.drop_from(&mut plan, |plan| Some(&mut plan.services.as_mut()?.outages));
        shrink.drop_from(&mut plan, |plan| Some(&mut plan.services.as_mut()?.new_checks));
        shrink.drop_from(&mut plan, |plan| Some(&mut plan.services.as_mut()?.watched));
        shrink.drop_from(&mut plan, |plan| Some(&mut plan.watchers));
        shrink.drop_parts(&mut plan, |plan| plan.hosts.len(), without_hosts);
        shrink.simplify_hunt(&mut plan);
    }
    shrink.shorten(&mut plan);
    Some((plan, shrink.runs))
}
