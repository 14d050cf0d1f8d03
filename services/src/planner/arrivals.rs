//! When this node has learned of the states of nodes and tasks. The planner's times are those of this node's clock.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;

use super::plan::{Node, Task, Tasks};
use super::turns::Turn;
use crate::model::record::TaskRecord;
use crate::model::task::State;

/// How long a stack has to be without a new service until it counts as complete, in milliseconds.
const STACK_QUIET_MS: u64 = 2_000;

/// Members that have not left, and when this node learned that they went down.
#[derive(Debug, Default)]
pub(crate) struct Nodes {
    pub(crate) all: BTreeMap<NodeId, Node>,
    /// When a node went down or came back last.
    pub(crate) changed_ms: u64,
    /// When a suspicion began or ended last.
    pub(crate) suspects_changed_ms: u64,
}

impl Nodes {
    /// Applies the present members. Those that are down, or awaited, are so since now, unless this node knew before.
    pub(crate) fn update(&mut self, now_ms: u64, members: impl IntoIterator<Item = (NodeId, Node)>) {
        let node = |(id, node): (NodeId, Node)| {
            let since =
                |of: fn(&Node) -> Option<u64>| of(&node).map(|now| self.all.get(&id).and_then(of).unwrap_or(now));
            let (down_since_ms, awaited_since_ms) =
                (since(|node| node.down_since_ms), since(|node| node.awaited_since_ms));
            (id, Node { down_since_ms, awaited_since_ms, ..node })
        };
        let all: BTreeMap<_, _> = members.into_iter().map(node).collect();
        let states = |nodes: &BTreeMap<NodeId, Node>| -> Vec<_> {
            nodes.iter().map(|(id, node)| (*id, node.down_since_ms.is_some())).collect()
        };
        if states(&all) != states(&self.all) {
            self.changed_ms = now_ms;
        }
        let suspects = |nodes: &BTreeMap<NodeId, Node>| -> Vec<_> {
            nodes.iter().filter(|(_, node)| node.is_suspect).map(|(id, _)| *id).collect()
        };
        if suspects(&all) != suspects(&self.all) {
            self.suspects_changed_ms = now_ms;
        }
        self.all = all;
    }
}

/// When this node learned of the services of stacks. `docker stack deploy` creates them one by one.
#[derive(Debug, Default)]
pub(crate) struct Stacks {
    /// By the ids of the services.
    seen_ms: BTreeMap<String, u64>,
}

impl Stacks {
    /// Takes the id and the stack of each service. Returns the stacks that have got a service within [`STACK_QUIET_MS`].
    pub(crate) fn update<'a>(
        &mut self,
        now_ms: u64,
        services: impl Iterator<Item = (&'a String, &'a String)>,
    ) -> BTreeSet<String> {
        let (mut known, mut growing) = (std::mem::take(&mut self.seen_ms), BTreeSet::new());
        for (id, stack) in services {
            let (id, since_ms) = known.remove_entry(id).unwrap_or_else(|| (id.clone(), now_ms));
            self.seen_ms.insert(id, since_ms);
            growing.extend((now_ms.saturating_sub(since_ms) < STACK_QUIET_MS).then(|| stack.clone()));
        }
        growing
    }
}

/// The state of a task, since when this node knows it, and the last update that had the task.
#[derive(Debug)]
struct Seen {
    state: State,
    since_ms: u64,
    round: u64,
}

/// When this node learned of the states of tasks.
#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    seen: BTreeMap<NodeId, BTreeMap<String, Seen>>,
    /// Counts the updates.
    round: u64,
    /// The nodes and services of the tasks that the last update has added.
    pub(crate) begun: BTreeSet<Turn>,
}

impl Arrivals {
    /// The tasks of all nodes, from their records: owner, id, service and record.
    pub(crate) fn update(
        &mut self,
        now_ms: u64,
        records: impl IntoIterator<Item = (NodeId, String, String, impl Borrow<TaskRecord>)>,
    ) -> Tasks {
        self.round += 1;
        self.begun.clear();
        let tasks = records.into_iter().map(|(node, id, service, record)| {
            let record: &TaskRecord = record.borrow();
            let since_ms = self.note(now_ms, (node, &id, &service), record.state);
            Task {
                id,
                service,
                node,
                slot: record.slot,
                version: record.version,
                state: record.state,
                since_ms,
                created_ms: record.created_ms,
                rank: record.rank,
                failures: record.failures,
                served_ms: record.served_ms,
                is_move: record.is_move,
                is_ready: record.is_ready,
                cut: record.cut,
                is_deferred: record.is_deferred,
                has_container: record.container.is_some(),
                runs: record.runs,
                reserved: record.reserved.clone(),
                data: record.data.clone(),
            }
        });
        let tasks = tasks.collect();
        self.seen.retain(|_, seen| {
            seen.retain(|_, task| task.round == self.round);
            !seen.is_empty()
        });
        tasks
    }

    /// Since when a task has this state.
    fn note(&mut self, now_ms: u64, (node, id, service): (NodeId, &str, &str), state: State) -> u64 {
        let (seen, new) = (self.seen.entry(node).or_default(), Seen { state, since_ms: now_ms, round: self.round });
        let Some(known) = seen.get_mut(id) else {
            seen.insert(id.to_owned(), new);
            self.begun.insert((node, service.to_owned()));
            return now_ms;
        };
        *known = Seen { since_ms: if known.state == state { known.since_ms } else { now_ms }, ..new };
        known.since_ms
    }
}
