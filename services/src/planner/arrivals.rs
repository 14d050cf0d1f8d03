//! When this node has learned of the states of nodes and tasks. The planner's times are those of this node's clock.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;

use super::plan::{Node, Task};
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
}

impl Nodes {
    /// Applies the present members. Those that are down, or awaited, are so since now, unless this node knew before.
    pub(crate) fn update(&mut self, now_ms: u64, members: impl IntoIterator<Item = (NodeId, Node)>) {
        let node = |(id, node): (NodeId, Node)| {
            let since =
                |of: fn(&Node) -> Option<u64>| of(&node).map(|now| self.all.get(&id).and_then(of).unwrap_or(now));
            let (down_since_ms, awaited_since_ms) = (since(|one| one.down_since_ms), since(|one| one.awaited_since_ms));
            (id, Node { down_since_ms, awaited_since_ms, ..node })
        };
        let all: BTreeMap<_, _> = members.into_iter().map(node).collect();
        let states = |nodes: &BTreeMap<NodeId, Node>| -> Vec<_> {
            nodes.iter().map(|(id, node)| (*id, node.down_since_ms.is_some())).collect()
        };
        if states(&all) != states(&self.all) {
            self.changed_ms = now_ms;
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

/// When this node learned of the states of tasks.
#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    seen: BTreeMap<(NodeId, String), (State, u64)>,
    /// The nodes and services of the tasks that the last update has added.
    pub(crate) begun: BTreeSet<Turn>,
}

impl Arrivals {
    /// The tasks of all nodes, from their records: owner, id, service and record.
    pub(crate) fn update(
        &mut self,
        now_ms: u64,
        records: impl IntoIterator<Item = (NodeId, String, String, TaskRecord)>,
    ) -> Vec<Task> {
        let mut seen = BTreeMap::new();
        let mut tasks = Vec::new();
        self.begun.clear();
        for (node, id, service, record) in records {
            let has_container = record.container.is_some();
            let TaskRecord { slot, version, state, rank, failures, is_move, is_ready, runs, reserved, data, .. } =
                record;
            let (key, created_ms) = ((node, id.clone()), record.created_ms);
            self.begun.extend((!self.seen.contains_key(&key)).then(|| (node, service.clone())));
            let known = self.seen.get(&key).filter(|(known, _)| *known == state);
            let since_ms = known.map_or(now_ms, |(_, since)| *since);
            seen.insert(key, (state, since_ms));
            tasks.push(Task {
                id,
                service,
                node,
                slot,
                version,
                state,
                since_ms,
                created_ms,
                rank,
                failures,
                is_move,
                is_ready,
                cut: record.cut,
                is_deferred: record.is_deferred,
                has_container,
                runs,
                reserved,
                data,
            });
        }
        self.seen = seen;
        tasks
    }
}
