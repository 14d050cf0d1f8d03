//! The part of the planner's rule 1 about failures: what the earlier tasks of a slot say against a node.
//!
//! A crash is mostly a fault of the program, or of its database, so it only breaks ties. Otherwise one crash would keep a node free of the
//! service for good. But a slot has to get away from nodes on which it cannot run, also if several of them have the fewest tasks.

use std::collections::BTreeSet;

use gossipd::record::NodeId;

use super::{Planner, Task};
use crate::model::task::State;

/// From so many failures in a row, a slot leaves the node of its last task.
const LEAVES_AFTER: usize = 2;
/// From so many, it has failed on two nodes.
const SEARCHES_AFTER: usize = 3;

/// What follows from the failures of one slot.
#[derive(Debug, Default)]
pub(super) struct Setbacks {
    /// The node of the last task, if the slot avoids it.
    last: Option<NodeId>,
    /// All nodes that the slot avoids.
    avoided: BTreeSet<NodeId>,
    /// The [witnesses](Planner::witnesses) of the last failure, if the slot searches.
    proven: BTreeSet<NodeId>,
    /// The failures in a row, if the slot searches.
    search: Option<usize>,
}

impl Setbacks {
    /// What speaks against a node, whatever tasks it has. The lowest value is the best.
    pub(super) fn against(&self, node: NodeId) -> [bool; 3] {
        let is_unproven = !self.proven.is_empty() && !self.proven.contains(&node);
        [self.last == Some(node), self.avoided.contains(&node), is_unproven]
    }

    /// Lets a slot that searches try each of so many equal nodes in turn. `place`: that of a node among them.
    pub(super) fn turn(&self, place: usize, nodes: usize) -> usize {
        self.search.and_then(|failures| (place + failures).checked_rem(nodes)).unwrap_or(0)
    }
}

impl Planner<'_> {
    /// Whether a task of the present version has failed, or the platform has kept it from starting.
    pub(super) fn is_setback(&self, task: &Task) -> bool {
        (task.state == State::Failed || task.is_deferred) && task.version == self.service.version
    }

    /// The nodes whose tasks have outlived a failed task. They show that the fault is not that of the whole service.
    pub(super) fn witnesses(&self, failed: &Task) -> impl Iterator<Item = NodeId> {
        let has_outlived =
            |task: &&&Task| self.serves(task) && task.version == failed.version && task.created_ms < failed.created_ms;
        self.live.iter().filter(has_outlived).map(|task| task.node)
    }

    /// The nodes whose last task was a move that could not start. The other tasks ran meanwhile, so the fault is that of the node.
    pub(super) fn unfit_nodes(&self) -> BTreeSet<NodeId> {
        let all = self.view.tasks.of_service(&self.service.id);
        let is_disproved = |failed: &Task| {
            all.clone().any(|later| later.node == failed.node && later.created_ms > failed.created_ms && !later.is_move)
        };
        let failed = all.clone().filter(|task| task.is_move && self.is_setback(task));
        failed.filter(|task| !is_disproved(task)).map(|task| task.node).collect()
    }

    /// `earlier`: the tasks of a slot that are not live.
    pub(super) fn setbacks(&self, earlier: &[&Task]) -> Setbacks {
        let own = || earlier.iter().filter(|task| !task.is_move);
        let last = own().max_by_key(|task| (task.created_ms, &task.id)).filter(|last| self.is_setback(last));
        let Some(last) = last else { return Setbacks::default() };
        let in_a_row =
            if last.is_deferred { own().filter(|task| task.is_deferred).count() } else { last.failures as usize };
        let is_costly = self.service.restart.attempts_max.is_some() || !last.has_container;
        let searches = in_a_row >= SEARCHES_AFTER;
        Setbacks {
            last: (is_costly || in_a_row >= LEAVES_AFTER).then_some(last.node),
            avoided: own().filter(|task| is_costly && self.is_setback(task)).map(|task| task.node).collect(),
            proven: self.witnesses(last).filter(|_| searches).collect(),
            search: searches.then_some(in_a_row),
        }
    }
}
