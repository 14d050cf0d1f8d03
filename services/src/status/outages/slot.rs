//! Since when a slot is unserved, and whether that is too long. Pure. Times are milliseconds on the clock of the judge.

use std::collections::BTreeMap;

use gossipd::api::FindingCode;
use gossipd::record::NodeId;

use super::Moment;
use super::cause::Cause;
use super::crash_loop::{STABLE_MS, Streak};
use super::facts::{End, SlotFacts, Step, TaskError};
use crate::cluster::ListedTask;

/// How long a task has to run until it serves its slot.
const PROOF_MS: u64 = 10_000;
/// How long a slot may be unserved.
pub(super) const GAP_MS: u64 = 60_000;
/// How long the next [`Step`] may take to begin, or a started task to prove itself.
const BETWEEN_STEPS_MS: u64 = 20_000;
/// So many failures within so long make a slot short.
const FAILURES_MIN: usize = 3;
const FAILURES_MS: u64 = 600_000;
/// Failures that a slot remembers, at most.
const FAILURES_MAX: usize = 128;

/// A time in which no task serves a slot.
#[derive(Debug)]
struct Gap {
    since_ms: u64,
    /// From then on the slot is listed, until a task serves it.
    due_ms: u64,
    step: Option<Step>,
    /// When each step was first seen. A step that comes again gets no more time.
    steps: BTreeMap<Step, u64>,
    /// A new task has ended, so further steps are no progress.
    has_setback: bool,
    /// The tasks that served before. Their end is no setback.
    former: Vec<String>,
    /// It has begun before the judge could see it.
    is_older: bool,
}

impl Gap {
    const fn new(since_ms: u64, former: Vec<String>, is_older: bool) -> Self {
        Self {
            since_ms,
            due_ms: since_ms + GAP_MS,
            step: None,
            steps: BTreeMap::new(),
            has_setback: false,
            former,
            is_older,
        }
    }

    fn follow(&mut self, step: Option<(Step, u64)>, now_ms: u64) {
        let step = step.filter(|_| !self.has_setback);
        let due_ms = match step {
            Some((step, limit_ms)) => {
                self.steps.entry(step).or_insert(now_ms).saturating_add(limit_ms).saturating_add(BETWEEN_STEPS_MS)
            }
            None if self.has_setback => now_ms,
            None if self.step.is_some() => now_ms + BETWEEN_STEPS_MS,
            None => self.due_ms,
        };
        (self.due_ms, self.step) = (due_ms.max(self.since_ms + GAP_MS), step.map(|(step, _)| step));
    }
}

#[derive(Debug)]
struct Failure {
    /// When it no longer counts.
    until_ms: u64,
    version: u64,
    error: TaskError,
}

/// A task that can take traffic.
#[derive(Debug, Clone, Copy)]
struct Serving {
    /// From when it serves its slot.
    proven_ms: u64,
    /// From when it has been up for [`STABLE_MS`].
    stable_ms: u64,
}

/// What the judge remembers of a slot.
#[derive(Debug, Default)]
pub(super) struct Slot {
    /// By the names of the tasks.
    serving: BTreeMap<String, Serving>,
    /// The known tasks, each with whether its end is counted.
    tasks: BTreeMap<String, bool>,
    /// The last gap. It has no meaning while the slot is served.
    gap: Option<Gap>,
    failures: Vec<Failure>,
    /// The version whose failures count: a corrected spec begins without failures.
    version: u64,
    pub(super) may_serve: bool,
    pub(super) reason: String,
    /// See [`SlotFacts::restarts_after`].
    awaits_restart: bool,
    pub(super) finding: Option<FindingCode>,
    pub(super) cause: Cause,
    /// See [`SlotFacts::awaited`].
    pub(super) awaited: BTreeMap<NodeId, String>,
    pub(super) streak: Streak,
    /// Between the last two looks, a task was stable or finished its run.
    pub(super) has_recovered: bool,
    /// The last run of its loop exited with status 0.
    has_succeeded: bool,
}

impl Slot {
    /// Takes the present facts. `version`: that of the service. Returns the number of tasks that have failed since the last call.
    pub(super) fn take(&mut self, facts: SlotFacts<'_>, version: u64, moment: Moment) -> u64 {
        let Moment { now_ms, before_ms, unix_ms, is_first } = moment;
        let age_ms = |task: &ListedTask| unix_ms.saturating_sub(task.record.at_ms);
        // While an old task serves, the failures of new tasks are a matter of the update.
        let version = facts.serving.iter().map(|task| task.record.version).min().unwrap_or(version);
        let is_new = |task: &ListedTask| self.tasks.get(&task.name) != Some(&true);
        let mut ends: Vec<_> = facts.ends.iter().filter(|(task, _)| is_new(task)).collect();
        ends.sort_by_key(|(task, _)| task.record.at_ms);
        let has_rested = self.rests(before_ms) && facts.step.is_none_or(|(step, _)| step != Step::Rest);
        let was_well = self.is_served(before_ms) || has_rested || ends.iter().any(|(_, end)| *end == End::Success);
        let gap = self.gap.take().filter(|_| !was_well && !is_first);
        let mut gap = gap.unwrap_or_else(|| Gap::new(now_ms, self.serving.keys().cloned().collect(), is_first));
        gap.has_setback &= version == self.version;
        self.has_recovered = self.is_stable(before_ms);
        if self.has_recovered || is_first || version != self.version {
            self.streak = Streak::default();
        }

        let mut failed = 0;
        for (task, end) in ends {
            // A node that returns brings old records. Its clock is trusted only for a task that the judge has not seen alive.
            let age_ms = if self.tasks.contains_key(&task.name) && !is_first { 0 } else { age_ms(task) };
            let is_attempt = task.record.version == version && !gap.former.contains(&task.name);
            gap.has_setback |= *end != End::Success && is_attempt && age_ms < GAP_MS;
            if task.record.version == version && age_ms < GAP_MS && !is_first {
                self.count_in_streak(task, end, now_ms);
            }
            if let (End::Failure(error), Some(left_ms)) = (end, FAILURES_MS.checked_sub(age_ms)) {
                self.failures.push(Failure {
                    until_ms: now_ms + left_ms,
                    version: task.record.version,
                    error: error.clone(),
                });
                failed += u64::from(!is_first);
            }
        }
        if before_ms < gap.due_ms {
            gap.follow(facts.step, now_ms);
        }
        self.failures.retain(|failure| failure.until_ms > now_ms);
        self.failures.sort_by_key(|failure| std::cmp::Reverse(failure.until_ms));
        self.failures.truncate(FAILURES_MAX);
        let proven = |task: &&ListedTask| {
            let up_ms = if is_first { age_ms(task) } else { 0 };
            let after = |delay_ms: u64| now_ms + delay_ms.saturating_sub(up_ms);
            let new = Serving { proven_ms: after(PROOF_MS), stable_ms: after(STABLE_MS) };
            (task.name.clone(), self.serving.get(&task.name).copied().unwrap_or(new))
        };
        self.serving = facts.serving.iter().map(proven).collect();
        // The records of a node vanish for a moment when gossipd restarts. Their failures must not count twice.
        let keeps_ends = !self.failures.is_empty() && self.tasks.len() < FAILURES_MAX;
        self.tasks.retain(|_, has_ended| *has_ended && keeps_ends);
        self.tasks.extend(facts.live.iter().map(|task| (task.name.clone(), false)));
        self.tasks.extend(facts.ends.iter().map(|(task, _)| (task.name.clone(), true)));
        (self.gap, self.version, self.may_serve) = (Some(gap), version, facts.may_serve);
        (self.reason, self.finding) = (facts.reason, facts.finding);
        self.awaits_restart = facts.restarts_after.is_some();
        self.cause = facts.cause;
        self.awaited = facts.awaited;
        failed
    }

    /// Takes an end that has just happened. Comes before [`Self::serving`] forgets the task.
    fn count_in_streak(&mut self, task: &ListedTask, end: &End, now_ms: u64) {
        let seen = self.serving.get(&task.name);
        let served_ms = task.record.served_ms.unwrap_or(0);
        match end {
            End::Unstarted => return,
            End::Failure(error) if served_ms < STABLE_MS => {
                self.streak.add(now_ms, error, seen.is_some_and(|seen| seen.proven_ms <= now_ms));
            }
            End::Failure(_) | End::Success => {
                self.streak = Streak::default();
                self.has_recovered = true;
            }
        }
        self.has_succeeded = *end == End::Success;
    }

    pub(super) fn is_served(&self, now_ms: u64) -> bool {
        self.serving.values().any(|task| task.proven_ms <= now_ms)
    }

    pub(super) fn is_stable(&self, now_ms: u64) -> bool {
        self.has_succeeded || self.serving.values().any(|task| task.stable_ms <= now_ms)
    }

    /// Whether a task gets traffic, however briefly it has run.
    pub(super) fn takes_traffic(&self) -> bool {
        self.may_serve || !self.serving.is_empty()
    }

    pub(super) fn unserved_ms(&self, now_ms: u64) -> u64 {
        self.gap(now_ms).map_or(0, |gap| now_ms.saturating_sub(gap.since_ms))
    }

    fn gap(&self, now_ms: u64) -> Option<&Gap> {
        self.gap.as_ref().filter(|_| !self.is_served(now_ms))
    }

    /// Whether its loop is between two rounds.
    pub(super) fn rests(&self, now_ms: u64) -> bool {
        self.gap(now_ms).is_some_and(|gap| gap.step == Some(Step::Rest) && now_ms < gap.due_ms)
    }

    /// How long the slot has been unserved, if that is too long.
    pub(super) fn overdue_ms(&self, now_ms: u64) -> Option<u64> {
        self.gap(now_ms).filter(|gap| gap.due_ms <= now_ms).map(|gap| now_ms - gap.since_ms)
    }

    /// Whether the slot may have been unserved for too long before the judge began to watch.
    pub(super) fn is_unknown(&self, now_ms: u64) -> bool {
        self.gap(now_ms).is_some_and(|gap| gap.is_older) && !self.rests(now_ms)
    }

    /// The age and the error of each recent failure, the latest first.
    pub(super) fn failures(&self, now_ms: u64) -> impl Iterator<Item = (u64, &TaskError)> {
        let recent =
            self.failures.iter().filter(move |failure| failure.until_ms > now_ms && failure.version == self.version);
        recent.map(move |failure| ((now_ms + FAILURES_MS).saturating_sub(failure.until_ms), &failure.error))
    }

    pub(super) fn keeps_failing(&self, now_ms: u64) -> bool {
        self.failures(now_ms).count() >= FAILURES_MIN
    }

    /// Whether the slot is between two attempts, or in a further attempt.
    pub(super) fn is_retried(&self) -> bool {
        self.reason.is_empty()
            || self.awaits_restart
            || self.finding.is_none() && self.tasks.values().any(|has_ended| !has_ended)
    }
}
