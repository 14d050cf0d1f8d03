//! Compares the number of tasks over time with the bounds of a service. Pure.

use std::collections::BTreeMap;
use std::ops::Range;

use gossip_sim::report::round_span;
use gossip_sim::results::outcome::FaultLane;
use gossip_sim::scenario::plan::Profile;
use gossip_sim::scenario::program::ServiceBounds;
use gossipd::record::Availability;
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

/// The first appearance of an endpoint on a node that is not active.
pub(super) struct Start {
    pub(super) at_us: u64,
    pub(super) host: usize,
    pub(super) task: String,
    pub(super) availability: Availability,
    /// Since when the daemon of that node has told so.
    pub(super) since_us: u64,
}

/// The time in which a program learns that its node is paused or drained.
const LEARN_US: u64 = 1_000_000;

/// The clock starts when the number of tasks is right for the first time. Some of them may be copies, which end within this time.
const SETTLE_US: u64 = 2_000_000;

/// A reason why a run has not passed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Failure {
    pub(super) what: String,
    /// False: late daemons can explain it.
    pub(super) is_certain: bool,
    /// When the rule was broken; none: that has shown at the end of the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) at_us: Option<u64>,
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
    /// The changes of specs.
    pub(super) actions: &'a [FaultLane],
    pub(super) hosts: &'a [String],
    /// When a daemon reported itself as slow, in order.
    pub(super) late_us: &'a [u64],
}

/// A time with a wrong number of tasks.
struct Episode {
    time: Range<u64>,
    /// How long each difference has lasted.
    differences: BTreeMap<usize, u64>,
}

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
                (by, Some(Episode { time, differences })) if time.end == from_us => {
                    time.end = to_us;
                    *differences.entry(by).or_default() += to_us - from_us;
                }
                (by, _) => episodes.push(Episode { time: from_us..to_us, differences: [(by, to_us - from_us)].into() }),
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

    fn host(&self, host: usize) -> &str {
        self.hosts.get(host).map_or("", String::as_str)
    }

    /// Whether the daemons were on time shortly before a moment.
    fn was_on_time(&self, at_us: u64) -> bool {
        self.late_within(&(at_us.saturating_sub(LATE_US)..at_us)) == 0
    }

    /// Whether a fault, a drain or a removal has begun within `bound_us` before a moment. The end of a fault excuses nothing.
    fn is_excused(&self, at_us: u64, bound_us: u64) -> bool {
        let actions = self.actions.iter().filter(|action| matches!(action.kind.as_str(), "drain" | "remove"));
        self.faults.iter().chain(actions).any(|event| {
            // These faults can hit another packet at any time.
            let strikes_on = matches!(event.kind.as_str(), "loss" | "link");
            let last_us = if strikes_on { event.to_us.unwrap_or(u64::MAX) } else { event.from_us };
            (event.from_us..=last_us.saturating_add(bound_us)).contains(&at_us)
        })
    }

    /// The moments at which a task has gone missing without a reason.
    pub(super) fn needless_losses(&self, name: &str, bounds: &ServiceBounds, counts: &[Count]) -> Vec<Failure> {
        if bounds.allow_missing_without_fault {
            return Vec::new();
        }
        let bound_us = u64::from(bounds.missing_ms(self.profile)) * 1_000;
        let judged = self.time.start + SETTLE_US..self.time.end;
        let mut failures = Vec::new();
        for (before, &Count { at_us, usable, host, .. }) in counts.iter().zip(counts.iter().skip(1)) {
            let is_loss = usable < before.usable.min(bounds.replicas);
            if is_loss && judged.contains(&at_us) && !self.is_excused(at_us, bound_us) {
                let what = format!(
                    "{name} fell to {usable} of {} tasks at {}: a task on {} ended, although no fault or drain had begun in the {} before (`allow_missing_without_fault` permits that)",
                    bounds.replicas,
                    round_span(at_us),
                    self.host(host),
                    round_span(bound_us)
                );
                failures.push(Failure { what, is_certain: self.was_on_time(at_us), at_us: Some(at_us) });
            }
        }
        failures
    }

    /// Whether a fault lasts that hides tasks, or whether a fault, a change of availability or a removal has begun or ended within
    /// `bound_us` before a moment. A host that returns may bring its tasks along.
    fn explains_surplus(&self, at_us: u64, bound_us: u64) -> bool {
        let moves_tasks = |action: &&FaultLane| matches!(action.kind.as_str(), "drain" | "pause" | "active" | "remove");
        let events = self.faults.iter().chain(self.actions.iter().filter(moves_tasks));
        let mut times = events.flat_map(|event| [Some(event.from_us), event.to_us]).flatten();
        self.hides_tasks(at_us) || times.any(|event_us| (event_us..=event_us.saturating_add(bound_us)).contains(&at_us))
    }

    /// The moments at which a surplus has arisen or grown without a reason.
    pub(super) fn needless_surplus(&self, name: &str, bounds: &ServiceBounds, counts: &[Count]) -> Vec<Failure> {
        if bounds.allow_surplus_without_fault == Some(true) {
            return Vec::new();
        }
        // Two hosts may replace the same task, as late as `missing_ms` allows.
        let bound_us = u64::from(bounds.missing_ms(self.profile).max(bounds.surplus_after_heal_ms)) * 1_000;
        let judged = self.time.start + SETTLE_US..self.time.end;
        let mut failures = Vec::new();
        for (before, &Count { at_us, all, host, .. }) in counts.iter().zip(counts.iter().skip(1)) {
            let is_rise = all > before.all.max(bounds.replicas);
            if is_rise && judged.contains(&at_us) && !self.explains_surplus(at_us, bound_us) {
                let what = format!(
                    "{name} rose to {all} of {} tasks at {}: a task on {} started, although no fault or drain had begun or ended in the {} before",
                    bounds.replicas,
                    round_span(at_us),
                    self.host(host),
                    round_span(bound_us)
                );
                failures.push(Failure { what, is_certain: self.was_on_time(at_us), at_us: Some(at_us) });
            }
        }
        failures
    }

    /// The tasks that have started although their program could know that its node takes none.
    pub(super) fn wrong_starts(&self, bounds: &ServiceBounds, starts: &[Start]) -> Vec<Failure> {
        if bounds.allow_start_on_paused {
            return Vec::new();
        }
        let failure = |Start { at_us, host, task, availability, since_us }: &Start| {
            let known = *since_us..*at_us;
            let state = if *availability == Availability::Drain { "drained" } else { "paused" };
            let what = format!(
                "{task} started at {} on {}, which had been {state} for {} (`allow_start_on_paused` permits that)",
                round_span(*at_us),
                self.host(*host),
                round_span(length(&known))
            );
            let is_certain = length(&known) - self.late_within(&known) > LEARN_US;
            (length(&known) > LEARN_US).then_some(Failure { what, is_certain, at_us: Some(*at_us) })
        };
        starts.iter().filter_map(failure).collect()
    }

    /// An episode in words. `tasks` gives the number of tasks for a difference.
    fn describe(&self, name: &str, replicas: usize, episode: &Episode, tasks: &dyn Fn(usize) -> usize) -> String {
        let Episode { time, differences } = episode;
        let when = match self.faults.iter().find(|fault| fault.to_us == Some(time.start)) {
            Some(fault) => format!(" after the {} had ended", fault.kind),
            None => format!(", from {}", round_span(time.start)),
        };
        let whole = format!("of {replicas} tasks for {}{when}", round_span(length(time)));

        let least = tasks(differences.keys().next().copied().unwrap_or_default());
        match differences.last_key_value() {
            Some((by, for_us)) if differences.len() > 1 => {
                let worst = tasks(*by);
                let (low, high) = (least.min(worst), least.max(worst));
                format!("{name} had {low} to {high} {whole}, and {worst} for {} of that", round_span(*for_us))
            }
            _ => format!("{name} had {least} {whole}"),
        }
    }

    pub(super) fn judge(&self, name: &str, bounds: &ServiceBounds, counts: &[Count]) -> (Worst, Vec<Failure>) {
        let ServiceBounds { replicas, surplus_after_heal_ms, surplus_max, .. } = *bounds;
        let missing_ms = bounds.missing_ms(self.profile);
        let surplus = |count: &Count| count.all.saturating_sub(replicas);
        let missing = self.episodes(counts, |count, _| replicas.saturating_sub(count.usable));
        let healed = self.episodes(counts, |count, at_us| if self.hides_tasks(at_us) { 0 } else { surplus(count) });
        let had = |episode: &Episode, tasks: &dyn Fn(usize) -> usize| self.describe(name, replicas, episode, tasks);
        let too_long = |what: String, time: &Range<u64>, bound_ms: u32| {
            let bound_us = u64::from(bound_ms) * 1_000;
            (length(time) > bound_us).then(|| Failure {
                what: format!("{what} (bound: {})", round_span(bound_us)),
                is_certain: length(time) - self.late_within(time) > bound_us,
                at_us: Some(time.start + bound_us),
            })
        };

        let mut failures = Vec::new();
        for episode in &missing {
            failures.extend(too_long(had(episode, &|by| replicas - by), &episode.time, missing_ms));
        }
        for episode in &healed {
            failures.extend(too_long(had(episode, &|by| replicas + by), &episode.time, surplus_after_heal_ms));
        }
        let most = replicas.saturating_add(surplus_max.unwrap_or(usize::MAX));
        for episode in self.episodes(counts, |count, _| count.all.saturating_sub(most)) {
            let what = format!("{} (bound: {most} tasks)", had(&episode, &|by| most + by));
            failures.push(Failure {
                what,
                is_certain: self.was_on_time(episode.time.start),
                at_us: Some(episode.time.start),
            });
        }

        let longest = |episodes: &[Episode]| episodes.iter().map(|episode| length(&episode.time)).max().unwrap_or(0);
        let surplus = self
            .episodes(counts, |count, _| surplus(count))
            .into_iter()
            .flat_map(|episode| episode.differences.into_keys())
            .max()
            .unwrap_or(0);
        (Worst { missing_us: longest(&missing), surplus_after_heal_us: longest(&healed), surplus }, failures)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: u64 = 1_000_000;

    const BOUNDS: ServiceBounds = ServiceBounds {
        replicas: 3,
        missing_ms: Some(3_000),
        surplus_after_heal_ms: 5_000,
        surplus_max: Some(2),
        allow_missing_without_fault: false,
        allow_surplus_without_fault: None,
        allow_start_on_paused: false,
        allow_idle: false,
    };

    /// What `judge` finds in a minute with a fault from 10 s to 19 s, a drain at 30 s and a paused node at 40 s.
    fn found(kind: &str, late_s: &[u64], judge: impl Fn(&Course<'_>) -> Vec<Failure>) -> Vec<String> {
        let lane = |kind: &str, from_s: u64, to_s: u64| FaultLane {
            kind: kind.to_owned(),
            hosts: vec![0],
            target: String::new(),
            from_us: from_s * S,
            to_us: Some(to_s * S),
            hits: 1,
            refused: 0,
        };
        let late_us: Vec<_> = late_s.iter().map(|s| s * S).collect();
        let failures = judge(&Course {
            time: 3 * S..60 * S,
            profile: Profile::Lan,
            faults: &[lane(kind, 10, 19)],
            actions: &[lane("drain", 30, 30), lane("pause", 40, 40)],
            hosts: &["a-1".to_owned()],
            late_us: &late_us,
        });
        failures
            .into_iter()
            .map(|failure| if failure.is_certain { failure.what } else { "not judged".to_owned() })
            .collect()
    }

    /// A count has its second, all tasks, and the usable tasks.
    fn counted(counts: &[(u64, usize, usize)]) -> Vec<Count> {
        counts.iter().map(|&(s, all, usable)| Count { at_us: s * S, all, usable, ..Count::default() }).collect()
    }

    fn failures(kind: &str, counts: &[(u64, usize, usize)], late_s: &[u64]) -> Vec<String> {
        found(kind, late_s, |course| course.judge("shop", &BOUNDS, &counted(counts)).1)
    }

    #[test]
    fn task_may_go_missing_only_within_the_bound_after_a_fault_or_a_drain() {
        let losses = |kind: &str, s: u64, before: usize, bounds: ServiceBounds| {
            let counts = counted(&[(0, before, before), (s, before - 1, before - 1)]);
            found(kind, &[50], |course| course.needless_losses("shop", &bounds, &counts))
        };
        let excused = |kind: &str| (3..60).filter(|s| losses(kind, *s, 3, BOUNDS).is_empty()).collect::<Vec<_>>();
        for kind in ["crash", "kill", "cut", "pause", "leave"] {
            assert_eq!(excused(kind), [3, 4, 10, 11, 12, 13, 30, 31, 32, 33], "{kind}");
        }
        assert_eq!(excused("loss"), (3..=4).chain(10..=22).chain(30..=33).collect::<Vec<_>>());

        let at_return = &losses("crash", 19, 3, BOUNDS)[0];
        assert!(at_return.starts_with("shop fell to 2 of 3 tasks at 19 s: a task on a-1 ended"), "{at_return}");
        assert_eq!(losses("crash", 50, 3, BOUNDS), ["not judged"]);
        assert!(losses("crash", 19, 4, BOUNDS).is_empty(), "a surplus may end");
        assert!(losses("crash", 19, 3, ServiceBounds { allow_missing_without_fault: true, ..BOUNDS }).is_empty());
    }

    #[test]
    fn surplus_may_arise_only_during_a_cut_or_within_the_bound_after_an_event() {
        let rises = |kind: &str, s: u64, before: usize, bounds: ServiceBounds| {
            let counts = counted(&[(0, before, before), (s, before + 1, before + 1)]);
            found(kind, &[50], |course| course.needless_surplus("shop", &bounds, &counts))
        };
        let needless = |kind: &str| (3..50).filter(|s| !rises(kind, *s, 3, BOUNDS).is_empty()).collect::<Vec<_>>();
        assert_eq!(needless("cut"), Vec::from_iter([5..10, 25..30, 36..40, 46..50].into_iter().flatten()));
        assert_eq!(needless("crash"), Vec::from_iter([5..10, 16..19, 25..30, 36..40, 46..50].into_iter().flatten()));

        assert!(rises("cut", 7, 3, BOUNDS)[0].starts_with("shop rose to 4 of 3 tasks at 7 s: a task on a-1 started"));
        assert_eq!(rises("cut", 50, 3, BOUNDS), ["not judged"]);
        assert!(rises("cut", 7, 2, BOUNDS).is_empty(), "a missing task may start");
        assert!(rises("cut", 7, 3, ServiceBounds { allow_surplus_without_fault: Some(true), ..BOUNDS }).is_empty());
    }

    #[test]
    fn program_has_a_second_to_learn_that_its_node_takes_no_tasks() {
        let starts = |after_us: u64, late_s: &[u64], bounds: ServiceBounds| {
            let (task, availability) = ("shop.1".to_owned(), Availability::Drain);
            let starts = [Start { at_us: 30 * S + after_us, host: 0, task, availability, since_us: 30 * S }];
            found("cut", late_s, |course| course.wrong_starts(&bounds, &starts))
        };
        assert!(starts(S, &[], BOUNDS).is_empty());
        assert!(
            starts(2 * S, &[], BOUNDS)[0].starts_with("shop.1 started at 32 s on a-1, which had been drained for 2 s")
        );
        assert_eq!(starts(2 * S, &[32], BOUNDS), ["not judged"]);
        assert!(starts(2 * S, &[], ServiceBounds { allow_start_on_paused: true, ..BOUNDS }).is_empty());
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
        assert_eq!(
            failures("cut", &counts, &[]),
            ["shop had 1 to 2 of 3 tasks for 4 s, from 9 s, and 1 for 2 s of that (bound: 3 s)"]
        );
        assert_eq!(failures("cut", &[], &[]), ["shop had 0 of 3 tasks for 57 s, from 3 s (bound: 3 s)"]);
    }

    #[test]
    fn late_daemon_excuses_only_the_time_that_it_was_late() {
        let counts = [(0, 3, 3), (10, 2, 2), (17, 3, 3)];
        assert_eq!(failures("crash", &counts, &[12, 13, 14]), ["not judged"]);
        assert!(failures("crash", &counts, &[5, 12, 12, 13, 40])[0].starts_with("shop had 2"));
    }
}
