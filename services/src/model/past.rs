//! What has happened to the present version of a service. Records of tasks come and go with their nodes, so "no record" does not mean "it never
//! happened". Facts are only added, so any two accounts can be merged in any order.
//!
//! The planner uses these facts in `runs` and `update` of `planner/plan`. A change needs a story in `simulation/once` or
//! `simulation/updates`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::cuts::Cuts;
use super::service::REPLICAS_MAX;

/// What is known of the run of a slot. A later value tells more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Run {
    /// Its container has started, or was about to.
    Begun,
    Failed,
    Complete,
}

/// The runs by slot. As text, each slot has a letter: `b`, `f`, `c`, or `-` if it has not run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub(crate) struct Runs(pub(crate) BTreeMap<u32, Run>);

impl Runs {
    /// `first`: the slot of the first letter. An unknown letter is a run of which a later version knows more.
    pub(crate) fn parse(letters: &str, first: u32) -> Self {
        let run = |letter| match letter {
            b'-' => None,
            b'c' => Some(Run::Complete),
            b'f' => Some(Run::Failed),
            _ => Some(Run::Begun),
        };
        Self(
            (first..=REPLICAS_MAX)
                .zip(letters.bytes())
                .filter_map(|(slot, letter)| Some((slot, run(letter)?)))
                .collect(),
        )
    }

    /// The letters of these slots, up to the last one that has run.
    pub(crate) fn letters(&self, slots: std::ops::Range<u32>) -> String {
        let end = self.0.range(slots.clone()).next_back().map_or(0, |(slot, _)| slot + 1);
        let letter = |slot| match self.0.get(&slot) {
            None => '-',
            Some(Run::Begun) => 'b',
            Some(Run::Failed) => 'f',
            Some(Run::Complete) => 'c',
        };
        (slots.start..end).map(letter).collect()
    }

    pub(crate) fn add(&mut self, slot: u32, run: Run) {
        if slot <= REPLICAS_MAX {
            let known = self.0.entry(slot).or_insert(run);
            *known = run.max(*known);
        }
    }
}

impl From<String> for Runs {
    fn from(letters: String) -> Self {
        Self::parse(&letters, 0)
    }
}

impl From<Runs> for String {
    fn from(runs: Runs) -> Self {
        runs.letters(0..REPLICAS_MAX + 1)
    }
}

/// Agents store and announce this. A new field needs a default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Past {
    /// Of the service.
    pub(crate) version: u64,
    /// The [last cut](Cuts::last) that the runs have outlasted.
    pub(crate) cut: u64,
    /// When the update to this version has ended, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) updated_ms: Option<u64>,
    /// Those of jobs, and of replicated services whose tasks can complete.
    pub(crate) runs: Runs,
}

impl Past {
    /// Nothing is known of this version.
    pub(crate) fn of(version: u64, cuts: &Cuts) -> Self {
        Self { version, cut: cuts.last(), ..Self::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.updated_ms.is_none() && self.runs.0.is_empty()
    }

    pub(crate) fn run(&self, slot: u32) -> Option<Run> {
        self.runs.0.get(&slot).copied()
    }

    /// Adds what another account says about the same version. `cuts`: those of that version.
    pub(crate) fn merge(&mut self, other: &Self, cuts: &Cuts) {
        if other.version == self.version {
            self.updated_ms = self.updated_ms.into_iter().chain(other.updated_ms).min();
            let spared = other.runs.0.iter().filter(|(slot, _)| cuts.spare(**slot, other.cut));
            spared.for_each(|(slot, run)| self.runs.add(*slot, *run));
        }
    }

    /// What another account of the same version lacks.
    pub(crate) fn beyond(&self, other: &Self) -> Self {
        let runs = self.runs.0.iter().filter(|(slot, run)| other.run(**slot) < Some(**run));
        let runs = Runs(runs.map(|(slot, run)| (*slot, *run)).collect());
        Self { updated_ms: self.updated_ms.filter(|_| other.updated_ms.is_none()), runs, ..*self }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use super::*;
    use crate::random::numbers;

    #[test]
    fn accounts_merge_in_any_order_and_come_back_from_their_text() {
        let (mut random, cuts) = (numbers(1), Cuts::default());
        for _ in 0..300 {
            let mut any = || {
                let letters: String = (0..random(9)).map(|_| ['-', 'b', 'f', 'c', 'ä'][random(5) as usize]).collect();
                let updated_ms = (random(2) == 0).then(|| u64::from(random(9)));
                Past { version: 7, cut: 0, updated_ms, runs: Runs::parse(&letters, [0, 9_995][random(2) as usize]) }
            };
            let (one, other) = (any(), any());
            let (mut first, mut second) = (one.clone(), other.clone());
            first.merge(&other, &cuts);
            second.merge(&one, &cuts);
            assert_eq!(first, second);
            assert!(one.beyond(&first).is_empty() && other.beyond(&first).is_empty());
            assert_eq!(serde_json::from_str::<Past>(&serde_json::to_string(&first).unwrap()).unwrap(), first);
        }
    }

    /// Agents of later versions read this text.
    #[test]
    fn run_counts_only_for_its_version_and_until_a_scale_removes_its_slot() {
        let text = r#"{"version":7,"cut":0,"updated_ms":9,"runs":"-cbf"}"#;
        let (earlier, mut cuts) = (serde_json::from_str::<Past>(text).unwrap(), Cuts::default());
        assert_eq!(serde_json::to_string(&earlier).unwrap(), text);
        cuts.add(1, 0);
        for (version, runs) in [(7, "-c"), (8, "")] {
            let mut past = Past::of(version, &cuts);
            past.merge(&earlier, &cuts);
            assert_eq!((past.updated_ms.is_some(), String::from(past.runs)), (version == 7, runs.to_owned()));
        }
    }
}
