//! The verdict on a service and on its update, and its rows in `gossipctl status`. Pure. Times are milliseconds on the clock of the judge.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::api::{ContainerService, ContainerState, CrashLoop, ServiceCause, ServiceRow, ServiceState, WaitingSlots};

use super::Moment;
use super::cause::Cause;
use super::crash_loop::Streak;
use super::facts::{Facts, Place, UpdateFacts};
use super::slot::{GAP_MS, Slot};
use crate::cluster::report::TEXT_CHARS_MAX;
use crate::model::net::PublishedPort;
use crate::model::problem::printable;
use crate::model::template::without_template;

/// Ports that one row names, at most.
const PORTS_NAMED_MAX: usize = 3;
/// How long an automatic rollback is listed.
const ROLLBACK_MS: u64 = 86_400_000;

/// The state of the tasks of a service. The worst comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Listed(ServiceState),
    Unknown,
    AsWanted,
    Exempt,
}

/// An update that has not ended.
#[derive(Debug, Default)]
struct Update {
    /// When it has paused, or has last made progress.
    since_ms: u64,
    is_paused: bool,
    /// See [`UpdateFacts::Going`]. The highest number counts, as a task that fails and starts again is no progress.
    updated: usize,
    limit_ms: u64,
    reason: String,
    cause: Cause,
}

/// What the judge remembers of a service.
#[derive(Debug, Default)]
pub(super) struct Watched {
    pub(super) name: String,
    /// The wall-clock time of the spec that the tasks should run.
    version: u64,
    is_exempt: bool,
    is_rollback: bool,
    slots: BTreeMap<Place, Slot>,
    /// See [`Facts::has_no_node`].
    has_no_node: bool,
    done: usize,
    /// When a slot was last served, or has done its work.
    served_ms: u64,
    /// Since the judge knows the service.
    pub(super) failed_tasks: u64,
    complete_unix_ms: Option<u64>,
    update: Option<Update>,
    /// See [`Facts::ports_left_open`].
    ports_left_open: BTreeSet<PublishedPort>,
    /// See [`Facts::rollback`]. It outlasts the record of the failed task.
    rollback: Option<String>,
    /// The failures of a crash loop. It lasts until the service is stable, also across deploys.
    crash_loop: Option<Streak>,
}

/// A duration for people.
fn span(ms: u64) -> String {
    match ms / 1_000 {
        seconds @ ..60 => format!("{seconds} s"),
        seconds @ 60..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// What the row of an update adds for the ports that its old tasks keep open. It precedes the reason, whose end may be cut off.
fn still_open(ports: &BTreeSet<PublishedPort>) -> String {
    let named: Vec<_> =
        ports.iter().take(PORTS_NAMED_MAX).map(|(protocol, port)| format!("{port}/{protocol}")).collect();
    let named = named.join(", ");
    match ports.len() {
        0 => String::new(),
        1 => format!(", and the removed port {named} is still open on its old tasks"),
        2..=PORTS_NAMED_MAX => format!(", and the removed ports {named} are still open on its old tasks"),
        count => format!(", and {count} removed ports are still open on its old tasks ({named}, ...)"),
    }
}

impl Watched {
    pub(super) fn take(&mut self, facts: Facts<'_>, moment: Moment) {
        let Facts { document, slots, has_no_node, done, complete_unix_ms, update, ports_left_open, rollback } = facts;
        if self.slots.is_empty() || moment.is_first || done > self.done || self.may_serve(moment.before_ms) {
            self.served_ms = moment.now_ms;
        }
        if self.version != document.version {
            (self.update, self.rollback, self.complete_unix_ms) = (None, None, None);
        }
        let has_progressed = done > self.done;
        self.name.clone_from(&document.name);
        self.has_no_node = has_no_node;
        self.ports_left_open = ports_left_open;
        (self.version, self.done) = (document.version, done);
        (self.is_exempt, self.is_rollback) = (!document.spec.is_monitored(), document.is_rollback);
        self.slots.retain(|place, _| slots.contains_key(place));
        for (place, facts) in slots {
            self.failed_tasks += self.slots.entry(place).or_default().take(facts, document.version, moment);
        }
        self.follow_crash_loop(has_progressed, moment.now_ms);
        let seen_unix_ms = self.complete_unix_ms.unwrap_or(moment.unix_ms);
        self.complete_unix_ms = complete_unix_ms.map(|unix_ms| if unix_ms > 0 { unix_ms } else { seen_unix_ms });
        // A deploy of the spec that is back takes no new version.
        self.rollback = self.rollback.take().or(rollback).filter(|_| document.is_rollback);
        let since_ms = moment.now_ms;
        self.update = match (self.update.take(), update) {
            (_, UpdateFacts::None) => None,
            // To Docker's clients, the update goes on for a moment whenever a failing task starts again.
            (Some(known), _) if known.is_paused => Some(known),
            (_, UpdateFacts::Paused(reason)) => Some(Update { since_ms, is_paused: true, reason, ..Update::default() }),
            (Some(known), UpdateFacts::Going { updated, limit_ms, reason, cause })
                if updated <= known.updated && !moment.is_first =>
            {
                Some(Update { limit_ms, reason, cause, ..known })
            }
            (_, UpdateFacts::Going { updated, limit_ms, reason, cause }) => {
                Some(Update { since_ms, is_paused: false, updated, limit_ms, reason, cause })
            }
        };
    }

    /// `has_progressed`: a further slot has done its work.
    fn follow_crash_loop(&mut self, has_progressed: bool, now_ms: u64) {
        let slots = || self.slots.values();
        if has_progressed || self.is_exempt || self.is_stable(now_ms) || slots().any(|slot| slot.has_recovered) {
            self.crash_loop = None;
            return;
        }

        // A replica that has had no task for a minute must not hide the crashes of the others.
        let is_out = |slot: &Slot| slot.streak.is_loop() || slot.overdue_ms(now_ms).is_some() && !slot.takes_traffic();
        let loops = || slots().map(|slot| &slot.streak).filter(|streak| streak.is_loop());
        if let Some(latest) = loops().max_by_key(|streak| streak.last_ms)
            && slots().all(is_out)
        {
            // The outage began when the last replica began to fail.
            let first_ms = loops().map(|streak| streak.first_ms).max().unwrap_or(now_ms);
            let mut streak = latest.clone();
            streak.first_ms = self.crash_loop.as_ref().map_or(first_ms, |known| known.first_ms);
            self.crash_loop = Some(streak);
        }
    }

    fn is_stable(&self, now_ms: u64) -> bool {
        self.slots.is_empty() || self.slots.values().any(|slot| slot.is_stable(now_ms))
    }

    pub(super) fn is_in_crash_loop(&self, now_ms: u64) -> bool {
        self.crash_loop.is_some() && !self.is_stable(now_ms)
    }

    fn may_serve(&self, now_ms: u64) -> bool {
        self.slots.values().any(|slot| slot.is_served(now_ms) || slot.may_serve || slot.rests(now_ms))
    }

    pub(super) fn is_updating(&self) -> bool {
        self.update.is_some()
    }

    /// The numbers of served slots, and of all slots that should be served.
    pub(super) fn replicas(&self, now_ms: u64) -> (usize, usize) {
        let complete = self.complete_unix_ms.map_or(0, |_| self.done);
        let wanted = if self.has_no_node { 0 } else { self.slots.len() + complete };
        (self.slots.values().filter(|slot| slot.is_served(now_ms)).count(), wanted)
    }

    pub(super) fn verdict(&self, now_ms: u64) -> Verdict {
        let is_overdue = self.slots.values().any(|slot| slot.overdue_ms(now_ms).is_some());
        if self.is_exempt {
            Verdict::Exempt
        } else if self.complete_unix_ms.is_some() {
            Verdict::Listed(ServiceState::Complete)
        // A short service is not down each time that its last task is replaced.
        } else if is_overdue && !self.may_serve(now_ms) && now_ms >= self.served_ms + GAP_MS {
            Verdict::Listed(ServiceState::Down)
        } else if is_overdue || self.slots.values().any(|slot| slot.keeps_failing(now_ms)) {
            Verdict::Listed(ServiceState::Short)
        } else if self.slots.values().any(|slot| slot.is_unknown(now_ms)) {
            Verdict::Unknown
        } else {
            Verdict::AsWanted
        }
    }

    /// Why the update is listed, for how long that has been so, and the reason.
    pub(super) fn update_verdict(&self, now_ms: u64, unix_ms: u64) -> Option<(ServiceState, u64, &str)> {
        let halted = self.update.as_ref().and_then(|Update { since_ms, is_paused, limit_ms, reason, .. }| {
            let (for_ms, state) =
                (now_ms.saturating_sub(*since_ms), if *is_paused { ServiceState::Paused } else { ServiceState::Stuck });
            (*is_paused || for_ms >= *limit_ms).then_some((state, for_ms, reason.as_str()))
        });
        let age_ms = unix_ms.saturating_sub(self.version);
        let rollback = self.rollback.as_deref().filter(|_| age_ms < ROLLBACK_MS);
        halted.or(rollback.map(|reason| (ServiceState::RolledBack, age_ms, reason)))
    }

    pub(super) fn rows(&self, now_ms: u64, unix_ms: u64) -> Vec<ServiceRow> {
        let (name, (serving, wanted)) = (&self.name, self.replicas(now_ms));
        let row = |state, for_ms: u64, what: &str, remedy, cause: Cause| {
            let what = printable(&without_template(what.trim_end_matches(": ")), TEXT_CHARS_MAX);
            ServiceRow {
                name: name.clone(),
                state,
                serving,
                wanted,
                for_s: for_ms / 1_000,
                what,
                remedy,
                finding: None,
                cause: cause.kind,
                nodes: cause.nodes,
                tag: None,
            }
        };
        let of_tasks = match self.verdict(now_ms) {
            Verdict::Exempt => return Vec::new(),
            Verdict::AsWanted | Verdict::Unknown => None,
            Verdict::Listed(state @ ServiceState::Complete) => {
                let for_ms = unix_ms.saturating_sub(self.complete_unix_ms.unwrap_or(unix_ms));
                let what = format!(
                    "0 of {wanted} tasks for {}: all have ended with 0, and restart only after a failure",
                    span(for_ms)
                );
                Some(row(
                    state,
                    for_ms,
                    &what,
                    format!("if it should keep running: docker service update --restart-condition any {name}"),
                    Cause::new(ServiceCause::TaskComplete),
                ))
            }
            Verdict::Listed(state) => self.worst_slot(now_ms).map(|slot| {
                let (reason, remedy, cause) = self.explain(slot, now_ms);
                let (for_ms, how) = match slot.overdue_ms(now_ms) {
                    Some(for_ms) if state == ServiceState::Down => (for_ms.min(now_ms - self.served_ms), ""),
                    Some(for_ms) => (for_ms, ""),
                    None => (slot.failures(now_ms).last().map_or(0, |(age_ms, _)| age_ms), ", with failures"),
                };
                let what = format!("{serving} of {wanted} tasks{how} for {}: {reason}", span(for_ms));
                ServiceRow { finding: slot.finding, ..row(state, for_ms, &what, remedy, cause) }
            }),
        };
        let of_update = self.update_verdict(now_ms, unix_ms).map(|(state, for_ms, reason)| {
            let (time, change) = (span(for_ms), if self.is_rollback { "rollback" } else { "update" });
            let open = still_open(&self.ports_left_open);
            let what = match state {
                ServiceState::Paused => format!("its {change} has been paused for {time}{open}: {reason}"),
                ServiceState::Stuck => format!("its {change} has made no progress for {time}{open}: {reason}"),
                _ => format!("its update was rolled back {time} ago: {reason}"),
            };
            // A second rollback would bring the failed spec back.
            let is_back = self.is_rollback || self.rollback.is_some();
            let back = if is_back { String::new() } else { format!("; or run 'docker service rollback {name}'") };
            let stuck = self.update.as_ref().filter(|_| state == ServiceState::Stuck);
            let cause = stuck.map_or(Cause::new(ServiceCause::TaskFailed), |update| update.cause.clone());
            row(state, for_ms, &what, format!("deploy a corrected spec{back}"), cause)
        });
        of_tasks.into_iter().chain(of_update).collect()
    }

    /// Its entry in the list of all services.
    pub(super) fn summary(&self, now_ms: u64) -> ContainerService {
        let state = match self.verdict(now_ms) {
            Verdict::Listed(ServiceState::Down) => ContainerState::Down,
            Verdict::Listed(ServiceState::Complete) => ContainerState::Complete,
            Verdict::Listed(_) => ContainerState::Short,
            Verdict::Unknown => ContainerState::Unknown,
            Verdict::AsWanted => ContainerState::AsWanted,
            Verdict::Exempt => ContainerState::Exempt,
        };
        let (serving, wanted) = self.replicas(now_ms);
        let mut summary = ContainerService::new(self.name.clone(), state, serving, wanted, self.is_stable(now_ms));
        if !self.is_exempt {
            summary.crash_loop = self.describe_crash_loop(now_ms);
            summary.waiting = self.describe_waiting(now_ms);
        }
        summary
    }

    fn describe_crash_loop(&self, now_ms: u64) -> Option<CrashLoop> {
        if !self.is_in_crash_loop(now_ms) {
            return None;
        }
        let Streak { first_ms, last_error, .. } = self.crash_loop.as_ref()?;
        let (reason, remedy) = match last_error.exit_code {
            Some(code) => (format!("exit code {code}"), self.remedy_of_logs()),
            None => (without_template(&last_error.text), self.remedy_of_tasks()),
        };
        let for_ms = now_ms.saturating_sub(*first_ms);
        let what =
            format!("its tasks have kept failing for {}, each within a minute of its start: {reason}", span(for_ms));
        Some(CrashLoop::new(for_ms / 1_000, printable(&what, TEXT_CHARS_MAX), remedy))
    }

    fn describe_waiting(&self, now_ms: u64) -> Option<WaitingSlots> {
        let waiting: Vec<_> = self.slots.values().filter(|slot| !slot.awaited.is_empty()).collect();
        let for_ms = waiting.iter().map(|slot| slot.unserved_ms(now_ms)).min()?;
        let nodes: BTreeMap<_, _> = waiting.iter().flat_map(|slot| &slot.awaited).collect();
        let mut hosts: Vec<_> = nodes.values().map(|host| host.as_str()).collect();
        hosts.sort_unstable();

        let (serving, wanted) = self.replicas(now_ms);
        let tasks =
            if waiting.len() == 1 { "1 task waits".to_owned() } else { format!("{} tasks wait", waiting.len()) };
        let (verb, which) = if hosts.len() == 1 { ("is", "that node") } else { ("are", "these nodes") };
        let what = format!(
            "{serving} of {wanted} tasks for {}: {tasks} for {}, which {verb} down",
            span(for_ms),
            hosts.join(", ")
        );
        let remedy = format!("bring {which} back; {}", self.remedy_of_tasks());

        let is_outage = !self.slots.values().any(|slot| slot.takes_traffic() || slot.rests(now_ms));
        let nodes = nodes.into_keys().copied().collect();
        Some(WaitingSlots::new(nodes, is_outage, for_ms / 1_000, printable(&what, TEXT_CHARS_MAX), remedy))
    }

    fn remedy_of_tasks(&self) -> String {
        format!("'docker service ps --no-trunc {}' lists its tasks", self.name)
    }

    fn remedy_of_logs(&self) -> String {
        format!("'docker service logs --tail 20 {}' shows their output", self.name)
    }

    fn worst_slot(&self, now_ms: u64) -> Option<&Slot> {
        self.slots.values().rev().max_by_key(|slot| (slot.overdue_ms(now_ms), slot.failures(now_ms).count()))
    }

    /// The reason, the remedy and the cause. They stay the same while failing tasks come and go.
    fn explain(&self, slot: &Slot, now_ms: u64) -> (String, String, Cause) {
        let name = &self.name;
        if self.has_no_node {
            let remedy = format!("let a node meet its constraints; or run 'docker service rm {name}'");
            return (slot.reason.clone(), remedy, slot.cause.clone());
        }
        let tasks = self.remedy_of_tasks();
        let Some((_, error)) = slot.failures(now_ms).next().filter(|_| slot.is_retried()) else {
            return (
                if slot.reason.is_empty() { "a task has just started" } else { &slot.reason }.to_owned(),
                tasks,
                slot.cause.clone(),
            );
        };
        let count =
            self.slots.values().flat_map(|slot| slot.failures(now_ms)).filter(|(_, other)| *other == error).count();
        let failed = if count == 1 { "1 task has".to_owned() } else { format!("{count} tasks have") };
        let cause = Cause::new(ServiceCause::TaskFailed);
        match error.exit_code {
            Some(code) => (format!("{failed} ended with exit code {code}"), self.remedy_of_logs(), cause),
            None => (format!("{failed} failed: {}", error.text), tasks, cause),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::document::Spec as _;
    use crate::model::service::ServiceSpec;
    use crate::model::template::Names;
    use crate::status::outages::facts::TaskError;

    fn rolled_back(reason: &str) -> Watched {
        Watched { version: 1_000, rollback: Some(reason.to_owned()), ..Watched::default() }
    }

    #[test]
    fn automatic_rollback_is_listed_for_a_day() {
        assert_eq!(
            [0, 86_399, 86_400].map(|seconds| rolled_back("").rows(0, 1_000 + seconds * 1_000).len()),
            [1, 1, 0]
        );
    }

    #[test]
    fn exit_code_of_a_crash_loop_does_not_depend_on_the_text_of_the_error() {
        let of_0_10 = "task: non-zero exit (3)";
        for (text, exit_code, end) in [("any words", Some(3), "exit code 3"), (of_0_10, None, of_0_10)] {
            let mut streak = Streak::default();
            streak.add(0, &TaskError { text: text.to_owned(), exit_code }, true);
            let slots = [((1, None), Slot::default())].into();
            let watched = Watched { slots, crash_loop: Some(streak), ..Watched::default() };
            let what = watched.describe_crash_loop(0).unwrap().what;
            assert!(what.ends_with(end), "{what}");
        }
    }

    #[test]
    fn row_quotes_no_template_of_a_secret() {
        let (spec, texts) = (ServiceSpec::parse(&serde_json::json!({})), [("secret db", &b"{{hunter2"[..])]);
        let written = Names::samples(&BTreeMap::new()).expand_files(&spec, &Default::default(), texts.into_iter());
        for (error, shown) in [
            (written.unwrap_err().as_str(), "secret db cannot be prepared"),
            ("secret db: template {{hunter2: not closed", "secret db cannot be prepared"),
            ("secret db has not arrived: no manager", "secret db has not arrived: no manager"),
        ] {
            let texts = Vec::from_iter(rolled_back(error).rows(0, 0).into_iter().map(|row| row.what));
            assert_eq!(texts, [format!("its update was rolled back 0 s ago: {shown}")]);
        }
    }
}
