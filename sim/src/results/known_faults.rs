//! Tells the failed runs that look like a known fault from those that show something new.
//!
//! Runs are compared by their messages, without times, hosts and counts. Another bug can give the same message, so a sweep bears only a few
//! such runs.

use std::collections::BTreeMap;

use super::outcome::{Outcome, Verdict};

/// One run in so many may look like a known fault. Known faults need several coincidences, so more runs show a new cause.
const RUNS_FOR_EACH: usize = 100;

/// The names of known faults, by the kinds of their violations.
#[derive(Debug, Default)]
pub struct KnownFaults(BTreeMap<String, String>);

/// The rule and the words of each recorded violation. A check that holds may have remarks among its examples.
fn kinds(outcome: &Outcome) -> impl Iterator<Item = String> {
    outcome.checks.iter().filter(|check| check.failed > 0).flat_map(|check| {
        check.examples.iter().map(|example| {
            let words =
                example.split_whitespace().filter(|word| !word.contains(|letter: char| letter.is_ascii_digit()));
            std::iter::once(check.name.as_str()).chain(words).collect::<Vec<_>>().join(" ")
        })
    })
}

impl KnownFaults {
    /// Adds the run of a plan that shows a known fault.
    pub fn add(&mut self, name: &str, outcome: &Outcome) {
        for kind in kinds(outcome) {
            self.0.entry(kind).or_insert_with(|| name.to_owned());
        }
    }

    /// A known fault that this run looks like; none: the run has passed, or has also failed in another way.
    pub fn like(&self, outcome: &Outcome) -> Option<&str> {
        let names: Option<Vec<_>> = kinds(outcome).map(|kind| self.0.get(&kind)).collect();
        let is_in_bounds = outcome.expectations.iter().all(|expectation| expectation.holds);
        names?.first().filter(|_| outcome.verdict == Verdict::Violated && is_in_bounds).map(|name| name.as_str())
    }

    /// How many of `runs` may look like known faults.
    pub const fn most_of(runs: usize) -> usize {
        runs.div_ceil(RUNS_FOR_EACH)
    }
}
