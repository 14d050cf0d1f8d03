//! Compares the number of tasks over time with the bounds of a service. Pure.

use std::ops::Range;

use gossip_sim::report::round_span;
use gossip_sim::results::outcome::FaultLane;
use gossip_sim::scenario::plan::Profile;
use gossip_sim::scenario::program::ServiceBounds;
use serde::Serialize;

/// The tasks of a service from a time on.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Count {
    pub(super) at_us: u64,
    pub(super) all: usize,
    /// Without the tasks on drained nodes, which get no traffic.
    pub(super) usable: usize,
    /// The host whose tasks have changed,
    pub(super) host: usize,
    /// and its tasks.
    pub(super) tasks: Vec<String>,
}

/// A reason why a run has not passed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Failure {
    pub(super) what: String,
    /// False: late daemons can explain it.
    pub(super) is_certain: bool,
}

/// What a service has had at worst.
#[derive(Debug, Default, Serialize)]
pub(super) struct Worst {
    pub(super) missing_us: u64,
    pub(super) surplus_after_heal_us: u64,
    pub(super) surplus: usize,
}

/// A daemon that reports itself as slow was late within this time before.
pub(super) const LATE_US: u64 = 2_000_000;

/// The circumstances of a run.
pub(super) struct Course<'a> {
    /// The time that is judged.
    pub(super) time: Range<u64>,
    pub(super) profile: Profile,
    /// A lane for each time that a fault was on.
    pub(super) faults: &'a [FaultLane],
    /// When a daemon reported itself as slow, in order.
    pub(super) late_us: &'a [u64],
}

/// A time with a wrong number of tasks, and the largest difference in it.
type Episode = (Range<u64>, usize);

const fn length(time: &Range<u64>) -> u64 {
    time.end.saturating_sub(time.start)
}

impl Course<'_> {
    /// How much of a time a daemon may have been late.
    pub(super) fn late_within(&self, time: &Range<u64>) -> u64 {
        let (mut from_us, mut sum) = (time.start, 0);
        for at_us in self.late_us {
            sum += length(&(at_us.saturating_sub(LATE_US).max(from_us)..time.end.min(*at_us)));
            from_us = from_us.max(*at_us);
        }
        sum
    }

    /// The times in which `difference` is above 0. It gets the count and the time.
    fn episodes(&self, counts: &[Count], difference: impl Fn(&Count, u64) -> usize) -> Vec<Episode> {
        let of_faults = self.faults.iter().flat_map(|fault| [Some(fault.from_us), fault.to_us]).flatten();
        let times = counts.iter().map(|count| count.at_us).chain(of_faults).filter(|at_us| self.time.contains(at_us));
        let mut times: Vec<_> = times.chain([self.time.start, self.time.end]).collect();
        times.sort_unstable();
        times.dedup();
        let (mut episodes, none) = (Vec::<Episode>::new(), Count::default());
        for (&from_us, &to_us) in times.iter().zip(times.iter().skip(1)) {
            let count = counts.iter().rfind(|count| count.at_us <= from_us).unwrap_or(&none);
            match (difference(count, from_us), episodes.last_mut()) {
                (0, _) => {}
                (by, Some((time, most))) if time.end == from_us => (time.end, *most) = (to_us, by.max(*most)),
                (by, _) => episodes.push((from_us..to_us, by)),
            }
        }
        episodes
    }

    /// Whether a fault hides running tasks from other nodes, so that no scheduler can avoid a surplus.
    fn hides_tasks(&self, at_us: u64) -> bool {
        let mut hiding = self
            .faults
            .iter()
            .filter(|fault| matches!(fault.kind.as_str(), "cut" | "loss" | "pause" | "freeze" | "link"));
        hiding.any(|fault| (fault.from_us..fault.to_us.unwrap_or(u64::MAX)).contains(&at_us))
    }

    pub(super) fn judge(&self, name: &str, bounds: &ServiceBounds, counts: &[Count]) -> (Worst, Vec<Failure>) {
        let ServiceBounds { replicas, surplus_after_heal_ms, surplus_max, .. } = *bounds;
        let missing_ms = bounds.missing_ms(self.profile);
        let surplus = |count: &Count| count.all.saturating_sub(replicas);
        let missing = self.episodes(counts, |count, _| replicas.saturating_sub(count.usable));
        let healed = self.episodes(counts, |count, at_us| if self.hides_tasks(at_us) { 0 } else { surplus(count) });
        let had = |tasks: usize, time: &Range<u64>| {
            let when = match self.faults.iter().find(|fault| fault.to_us == Some(time.start)) {
                Some(fault) => format!(" after the {} had ended", fault.kind),
                None => format!(", from {}", round_span(time.start)),
            };
            format!("{name} had {tasks} of {replicas} tasks for {}{when}", round_span(length(time)))
        };
        let too_long = |tasks: usize, time: &Range<u64>, bound_ms: u32| {
            let bound_us = u64::from(bound_ms) * 1_000;
            (length(time) > bound_us).then(|| Failure {
                what: format!("{} (bound: {})", had(tasks, time), round_span(bound_us)),
                is_certain: length(time) - self.late_within(time) > bound_us,
            })
        };
        let mut failures: Vec<_> =
            missing.iter().filter_map(|(time, by)| too_long(replicas - by, time, missing_ms)).collect();
        failures.extend(healed.iter().filter_map(|(time, by)| too_long(replicas + by, time, surplus_after_heal_ms)));
        let most = replicas.saturating_add(surplus_max.unwrap_or(usize::MAX));
        for (time, by) in self.episodes(counts, |count, _| count.all.saturating_sub(most)) {
            let is_certain = self.late_within(&(time.start.saturating_sub(LATE_US)..time.start)) == 0;
            failures.push(Failure { what: format!("{} (bound: {most} tasks)", had(most + by, &time)), is_certain });
        }
        let longest = |episodes: &[Episode]| episodes.iter().map(|(time, _)| length(time)).max().unwrap_or(0);
        let surplus = self.episodes(counts, |count, _| surplus(count)).iter().map(|(_, by)| *by).max().unwrap_or(0);
        (Worst { missing_us: longest(&missing), surplus_after_heal_us: longest(&healed), surplus }, failures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000;

    /// The failures of a minute with a fault from 10 s to 19 s. A count has its second, all tasks, and the usable tasks.
    fn failures(kind: &str, counts: &[(u64, usize, usize)], late_s: &[u64]) -> Vec<String> {
        let (kind, target) = (kind.to_owned(), String::new());
        let faults = [FaultLane { kind, hosts: vec![0], target, from_us: 10 * S, to_us: Some(19 * S), hits: 1 }];
        let count = |&(s, all, usable): &(u64, usize, usize)| Count { at_us: s * S, all, usable, ..Count::default() };
        let late_us: Vec<_> = late_s.iter().map(|s| s * S).collect();
        let bounds =
            ServiceBounds { replicas: 3, missing_ms: Some(3_000), surplus_after_heal_ms: 5_000, surplus_max: Some(2) };
        let course = Course { time: 3 * S..60 * S, profile: Profile::Lan, faults: &faults, late_us: &late_us };
        let (_, failures) = course.judge("shop", &bounds, &counts.iter().map(count).collect::<Vec<_>>());
        failures
            .into_iter()
            .map(|failure| if failure.is_certain { failure.what } else { "not judged".to_owned() })
            .collect()
    }

    #[test]
    fn surplus_counts_from_the_end_of_a_cut_but_during_a_crash() {
        let brief = [(0, 3, 3), (11, 5, 5), (24, 3, 3)];
        assert!(failures("cut", &brief, &[]).is_empty());
        assert_eq!(failures("crash", &brief, &[]), ["shop had 5 of 3 tasks for 13 s, from 11 s (bound: 5 s)"]);
        assert_eq!(
            failures("cut", &brief[..2], &[]),
            ["shop had 5 of 3 tasks for 41 s after the cut had ended (bound: 5 s)"]
        );
    }

    #[test]
    fn surplus_above_its_limit_fails_during_a_cut() {
        let counts = [(0, 3, 3), (11, 6, 6), (12, 3, 3)];
        assert_eq!(failures("cut", &counts, &[]), ["shop had 6 of 3 tasks for 1 s, from 11 s (bound: 5 tasks)"]);
    }

    #[test]
    fn tasks_are_missing_on_drained_nodes_and_without_any_count() {
        let counts = [(0, 3, 3), (9, 3, 2), (11, 3, 1), (13, 3, 3)];
        assert_eq!(failures("cut", &counts, &[]), ["shop had 1 of 3 tasks for 4 s, from 9 s (bound: 3 s)"]);
        assert_eq!(failures("cut", &[], &[]), ["shop had 0 of 3 tasks for 57 s, from 3 s (bound: 3 s)"]);
    }

    #[test]
    fn late_daemon_excuses_only_the_time_that_it_was_late() {
        let counts = [(0, 3, 3), (10, 2, 2), (17, 3, 3)];
        assert_eq!(failures("crash", &counts, &[12, 13, 14]), ["not judged"]);
        assert!(failures("crash", &counts, &[5, 12, 12, 13, 40])[0].starts_with("shop had 2"));
    }
}
