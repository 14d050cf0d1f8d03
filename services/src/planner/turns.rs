//! All agents compute the node whose turn it is, and wait for it. A node that does not act is passed over, whatever the cause. Pure.
//!
//! The node may only disagree about one service. So it loses its place only in the update of that service, where a further task would stop.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;

use super::clock::Clock;

/// How long a node may take to begin a task, in milliseconds.
const PATIENCE_MS: u64 = 4_000;
/// How long a node is passed over if it begins no task, in milliseconds.
const PASSED_OVER_MS: u64 = 60_000;

/// A node, and the id of a service.
pub(crate) type Turn = (NodeId, String);

#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// Since when a node should begin a task of a service.
    open: BTreeMap<Turn, u64>,
    /// When a node was passed over for a service.
    passed_over: BTreeMap<Turn, u64>,
}

impl Turns {
    /// Takes the tasks that have appeared since the last pass. Returns the missed turns of the nodes that are passed over now.
    pub(crate) fn passed_over(&mut self, clock: &Clock, begun: &BTreeSet<Turn>) -> BTreeSet<Turn> {
        self.open.retain(|turn, _| !begun.contains(turn));
        self.passed_over.retain(|(node, _), _| begun.iter().all(|(other, _)| other != node));
        self.passed_over.retain(|_, since_ms| !clock.has_lasted(*since_ms, PASSED_OVER_MS));
        for (turn, _) in self.open.iter().filter(|(_, since_ms)| clock.has_lasted(**since_ms, PATIENCE_MS)) {
            self.passed_over.entry(turn.clone()).or_insert(clock.now_ms());
        }
        self.passed_over.keys().cloned().collect()
    }

    /// Takes the turns of other nodes that a pass has found.
    pub(crate) fn wait_for(&mut self, clock: &Clock, turns: impl IntoIterator<Item = Turn>) {
        let since = |turn: Turn| {
            let since_ms = self.open.get(&turn).copied().unwrap_or(clock.now_ms());
            (turn, since_ms)
        };
        self.open = turns.into_iter().map(since).collect();

        let open = self.open.values().map(|since_ms| since_ms + PATIENCE_MS);
        let ends = open.chain(self.passed_over.values().map(|since_ms| since_ms + PASSED_OVER_MS));
        if let Some(next_ms) = ends.filter(|end_ms| *end_ms > clock.now_ms()).min() {
            clock.wake_at(next_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_is_passed_over_after_some_seconds_until_it_begins_a_task_or_for_a_minute() {
        let turn = |service: &str| (NodeId::from_bytes([1; 16]), service.to_owned());
        for (begun, at_ms, is_passed_over) in
            [(None, 63_000, true), (None, 64_000, false), (Some(turn("db")), 5_000, false)]
        {
            let mut turns = Turns::default();
            turns.wait_for(&Clock::at(0), [turn("web")]);
            turns.wait_for(&Clock::at(3_000), [turn("web")]);
            assert_eq!(
                [3_999, 4_000].map(|now_ms| turns.passed_over(&Clock::at(now_ms), &BTreeSet::new()).len()),
                [0, 1]
            );
            turns.wait_for(&Clock::at(4_000), []);
            assert_eq!(!turns.passed_over(&Clock::at(at_ms), &begun.into_iter().collect()).is_empty(), is_passed_over);
        }
    }
}
