//! Compares the results of the user's probe with the faults. Pure.

use std::ops::Range;
use std::time::{Duration, Instant};

use super::bounds::Failure;

/// A daemon that was late within this time of a failed probe can explain the failure.
const NEAR_US: u64 = 3_000_000;

/// One run of the probe.
#[derive(Debug, Clone)]
pub(crate) struct Probe {
    pub(super) host: usize,
    pub(super) ended: Instant,
    pub(super) took: Duration,
    /// The words complete "the probe …".
    pub(super) result: Result<(), String>,
}

/// A run of the probe that has failed, on the clock of the events.
pub(super) struct Failed<'a> {
    pub(super) host: &'a str,
    pub(super) time: Range<u64>,
    pub(super) how: &'a str,
}

/// The begin or the end of a fault, or an action of an operator.
pub(super) struct Edge {
    /// Such as "the end of the cut".
    pub(super) what: String,
    /// The time that the run has needed for it.
    pub(super) time: Range<u64>,
    pub(super) bound_us: u64,
}

impl Edge {
    /// Until when the probe may fail.
    pub(super) const fn end_us(&self) -> u64 {
        self.time.end + self.bound_us
    }

    const fn excuses(&self, probe: &Range<u64>) -> bool {
        self.bound_us > 0 && probe.end >= self.time.start && probe.start <= self.end_us()
    }
}

/// The first failure on each host that no edge excuses.
pub(super) fn judge(failed: &[Failed<'_>], edges: &[Edge], late_us: &[u64]) -> Vec<Failure> {
    let mut hosts = Vec::new();
    let mut failures = Vec::new();
    for Failed { host, time, how } in failed {
        if hosts.contains(host) || edges.iter().any(|edge| edge.excuses(time)) {
            continue;
        }
        hosts.push(*host);

        let last = edges.iter().filter(|edge| edge.time.start <= time.end).max_by_key(|edge| edge.time.start);
        let when = last.map_or_else(
            || "before any fault".to_owned(),
            |edge| format!("{:.1} s after {}", time.start.saturating_sub(edge.time.end) as f64 / 1e6, edge.what),
        );
        let near = time.start.saturating_sub(NEAR_US)..time.end + NEAR_US;
        failures.push(Failure {
            what: format!("the probe on {host} {how} at {:.1} s, {when} (`probe_ms`)", time.start as f64 / 1e6),
            is_certain: !late_us.iter().any(|at_us| near.contains(at_us)),
            at_us: Some(time.start),
        });
    }
    failures
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000;

    fn failures(probe_s: Range<u64>, bound_s: u64) -> Vec<String> {
        let edge = Edge { what: "the cut".to_owned(), time: 10 * S..10 * S, bound_us: bound_s * S };
        let failed = Failed { host: "a-1", time: probe_s.start * S..probe_s.end * S, how: "failed" };
        judge(&[failed], &[edge], &[]).into_iter().map(|failure| failure.what).collect()
    }

    #[test]
    fn probe_may_fail_only_if_it_overlaps_the_bound_of_a_fault() {
        assert!(failures(9..11, 3).is_empty() && failures(13..15, 3).is_empty());
        assert_eq!(failures(8..9, 3), ["the probe on a-1 failed at 8.0 s, before any fault (`probe_ms`)"]);
        assert_eq!(failures(14..15, 3), ["the probe on a-1 failed at 14.0 s, 4.0 s after the cut (`probe_ms`)"]);
    }

    #[test]
    fn bound_of_zero_excuses_no_failure() {
        assert_eq!(failures(9..11, 0).len(), 1);
    }
}
