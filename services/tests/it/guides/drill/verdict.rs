//! What the clients and the operator may notice in an event, and the table of what they have noticed.

use std::time::{Duration, Instant};

use crate::guides::providers::Alert;
use crate::guides::visitors::Request;

/// The time that the cluster gets to route around a lost machine.
const REACTION: Duration = Duration::from_secs(3);
/// A request that takes longer has waited for a timeout: the shortest one in the mesh is 10 s. Load alone does not explain it.
const STALL: Duration = Duration::from_secs(8);
/// How many requests the report of a fault lists.
const REQUESTS_SHOWN: usize = 20;

/// Which requests may fail or stall.
pub(super) enum Excused {
    None,
    /// Those on connections to this machine.
    Through(usize),
    /// Those on connections to these machines, and those that start before the cluster has had the time to react.
    Lost {
        machines: Vec<usize>,
        at: Instant,
    },
}

impl Excused {
    fn is_through_affected(&self, request: &Request) -> bool {
        match self {
            Self::None => false,
            Self::Through(machine) => request.through == Some(*machine),
            Self::Lost { machines, .. } => request.through.is_some_and(|through| machines.contains(&through)),
        }
    }

    fn covers(&self, request: &Request) -> bool {
        self.is_through_affected(request) || matches!(self, Self::Lost { at, .. } if request.start < *at + REACTION)
    }
}

/// Which alerts have to arrive.
pub(super) enum Expected {
    None,
    /// One warning that names this service, and one message that it is over.
    Warning(&'static str),
    /// One message that the machine is down, and one that it is back. If `may_report_isolation`, its own notifier may send more.
    DownAndBack {
        machine: usize,
        has_database: bool,
        may_report_isolation: bool,
    },
    AtLeastOne,
}

impl Expected {
    fn is_met_by(&self, alerts: &[Alert]) -> bool {
        match *self {
            Self::None => alerts.is_empty(),
            Self::Warning(service) => {
                let [warning, resolved] = alerts else { return false };
                warning.subject.contains("warning: ")
                    && warning.subject.contains(service)
                    && resolved.subject.contains(service)
            }
            Self::DownAndBack { machine, has_database, may_report_isolation } => {
                let node = format!("node swarm{machine} is");
                let is_of_isolation =
                    |alert: &Alert| may_report_isolation && alert.sender == machine && !alert.subject.contains(&node);
                let alerts: Vec<_> = alerts.iter().filter(|alert| !is_of_isolation(alert)).collect();
                let [down, back] = alerts[..] else { return false };
                down.sender != machine
                    && down.subject.contains(&format!("{node} down"))
                    && down.subject.contains("shop_db") == has_database
                    && back.subject.contains(&format!("{node} back"))
            }
            Self::AtLeastOne => !alerts.is_empty(),
        }
    }
}

/// One event on one machine, or on the cluster.
pub(super) struct Outcome {
    pub title: String,
    pub start: Instant,
    pub excused: Excused,
    pub expected: Expected,
    pub requests: Vec<Request>,
    pub alerts: Vec<Alert>,
}

impl Outcome {
    pub(super) const HEADER: &str = "| event | requests | failed: through the affected machines | through others | longest stall through others | first alert |\n|---|---|---|---|---|---|";

    fn seconds_until(&self, time: Instant) -> f32 {
        time.saturating_duration_since(self.start).as_secs_f32()
    }

    pub(super) fn row(&self) -> String {
        let (affected, others): (Vec<_>, Vec<_>) =
            self.requests.iter().partition(|request| self.excused.is_through_affected(request));
        let failed = |requests: &[&Request]| requests.iter().filter(|request| request.error.is_some()).count();
        let stall = others.iter().map(|request| request.took).max().unwrap_or_default().as_secs_f32();
        let alert = self.alerts.first().map(|alert| format!("{:.0} s", self.seconds_until(alert.received)));
        let alert = alert.as_deref().unwrap_or("none");
        let counts = format!("{} | {} | {}", self.requests.len(), failed(&affected), failed(&others));
        format!("| {} | {counts} | {stall:.1} s | {alert} |", self.title)
    }

    pub(super) fn alert_lines(&self) -> Vec<String> {
        let line = |alert: &Alert| {
            format!("  at {:.1} s from swarm{}: {}", self.seconds_until(alert.received), alert.sender, alert.subject)
        };
        self.alerts.iter().map(line).collect()
    }

    /// What should not have happened.
    pub(super) fn faults(&self) -> Vec<String> {
        let judged: Vec<_> = self.requests.iter().filter(|request| !self.excused.covers(request)).collect();
        let bad: Vec<_> = judged.iter().filter(|request| request.error.is_some() || request.took > STALL).collect();

        let mut faults = Vec::new();
        if judged.is_empty() || !bad.is_empty() {
            faults.push(format!("{}: {} of {} requests have failed or stalled", self.title, bad.len(), judged.len()));
        }
        for Request { method, start, took, through, is_connection_reused, error } in
            bad.into_iter().take(REQUESTS_SHOWN)
        {
            let connection = if *is_connection_reused { "an open" } else { "a new" };
            let at = self.seconds_until(*start);
            faults.push(format!(
                "  at {at:.2} s, {method} on {connection} connection to {through:?}: {error:?} after {took:.1?}"
            ));
        }
        if !self.expected.is_met_by(&self.alerts) {
            faults.push(format!("{}: wrong alerts, {} in all", self.title, self.alerts.len()));
            faults.extend(
                self.alerts.iter().map(|alert| format!("  swarm{}: {}\n{}", alert.sender, alert.subject, alert.text)),
            );
        }
        faults
    }
}
