//! How much the runs of a hunt have judged, and what they have excused.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::checks::{EXCUSE_PREFIX, EXCUSES};
use crate::results::outcome::Outcome;

/// In how many runs something has happened, and how often in all.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Tally {
    runs: u64,
    times: u64,
}

impl Tally {
    fn add(self, times: u64) -> Self {
        Self { runs: self.runs + u64::from(times > 0), times: self.times + times }
    }
}

/// A table of the rules, and a table of the excuses with the most used excuse first. Without a hunt among the runs, the text is empty.
pub fn judged(outcomes: &[Outcome]) -> String {
    let is_hunt = |outcome: &&Outcome| outcome.figures.keys().any(|name| name.starts_with(EXCUSE_PREFIX));
    let hunts: Vec<_> = outcomes.iter().filter(is_hunt).collect();
    if hunts.is_empty() {
        return String::new();
    }

    let mut rules: BTreeMap<&str, (Tally, Tally)> = BTreeMap::new();
    for check in hunts.iter().flat_map(|outcome| &outcome.checks) {
        let (checked, failed) = rules.entry(&check.name).or_default();
        (*checked, *failed) = (checked.add(check.checked), failed.add(check.failed));
    }
    let mut text = format!("{:<26}{:>7}{:>13}{:>13}\n", "rules", "runs", "checks", "failed runs");
    for (name, (Tally { runs, times }, failed)) in rules {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "  {name:<24}{runs:>7}{times:>13}{:>13}", failed.runs);
    }

    let tally = |name: &str| {
        let figure = format!("{EXCUSE_PREFIX}{name}");
        hunts.iter().filter_map(|outcome| outcome.figures.get(&figure).copied()).fold(Tally::default(), Tally::add)
    };
    let mut excuses: Vec<_> = EXCUSES.iter().map(|(name, what)| (tally(name), name, what)).collect();
    excuses.sort_by_key(|(tally, ..)| Reverse(*tally));
    let _ = writeln!(text, "\n{:<26}{:>7}{:>13}", "excuses", "runs", "checks");
    for (Tally { runs, times }, name, what) in excuses {
        let _ = writeln!(text, "  {name:<24}{runs:>7}{times:>13}  {what}");
    }
    text + "\n"
}
