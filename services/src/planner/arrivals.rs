//! When this node has learned of the states of nodes and tasks. The planner's times are those of this node's clock.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gossipd::record::NodeId;

use super::clock::Clock;
use super::plan::{Node, Task, Tasks};
use super::turns::Turn;

/// How long a stack has to be without a new or removed service until it counts as complete, in milliseconds.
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
    /// Applies the present members. Those that are down, awaited or restarting are so since now, unless this node knew before.
    pub(crate) fn update(&mut self, now_ms: u64, members: impl IntoIterator<Item = (NodeId, Node)>) {
        let node = |(id, node): (NodeId, Node)| {
            let since =
                |of: fn(&Node) -> Option<u64>| of(&node).map(|now| self.all.get(&id).and_then(of).unwrap_or(now));
            let (down_since_ms, awaited_since_ms) =
                (since(|node| node.down_since_ms), since(|node| node.awaited_since_ms));
            let restarting_since_ms = since(|node| node.restarting_since_ms);
            (id, Node { down_since_ms, awaited_since_ms, restarting_since_ms, ..node })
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

/// When this node learned that a service of a stack has come or gone.
#[derive(Debug)]
struct Change {
    stack: String,
    is_removal: bool,
    since_ms: u64,
}

/// `docker stack deploy` removes and creates the services of a stack one by one.
#[derive(Debug, Default)]
pub(crate) struct Stacks {
    /// By the ids of the services.
    changes: BTreeMap<String, Change>,
    /// The services that make their stacks grow.
    new: BTreeSet<String>,
    /// The stacks that have got or lost a service within [`STACK_QUIET_MS`]. Their first tasks with volumes wait for further services.
    pub(crate) growing: BTreeSet<String>,
}

impl Stacks {
    /// The ids of the services of stacks.
    pub(crate) fn services(&self) -> impl Iterator<Item = &String> {
        self.changes.keys()
    }

    /// Takes the ids of the services that may have changed. `stack_of` returns the stack of a service that exists and has one.
    pub(crate) fn update<'a>(
        &mut self,
        clock: &Clock,
        mut changed: BTreeSet<String>,
        stack_of: impl Fn(&str) -> Option<&'a String>,
    ) {
        changed.append(&mut self.new);
        self.growing.clear();
        for id in changed {
            let (present, last) = (stack_of(&id), self.changes.remove(&id));
            let Some(stack) = present.or(last.as_ref().map(|last| &last.stack)).cloned() else { continue };
            let is_removal = present.is_none();
            let since_ms = last.filter(|last| last.is_removal == is_removal).map_or(clock.now_ms(), |it| it.since_ms);
            if !clock.has_lasted(since_ms, STACK_QUIET_MS) {
                self.growing.insert(stack.clone());
                self.new.insert(id.clone());
            } else if is_removal {
                continue;
            }
            self.changes.insert(id, Change { stack, is_removal, since_ms });
        }
    }
}

/// The tasks of all nodes, each with the time at which this node learned of its state.
#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    pub(crate) tasks: Tasks,
    /// The nodes and services of the new tasks, until a reader takes them.
    pub(crate) begun: BTreeSet<Turn>,
}

impl Arrivals {
    /// Takes the present tasks of a service.
    pub(crate) fn update(&mut self, now_ms: u64, service: &str, present: impl Iterator<Item = Task>) {
        let known: BTreeMap<_, _> =
            self.tasks.of_service(service).map(|task| ((task.node, task.id.as_str()), task)).collect();
        let with_time = |task: Task| {
            let before = known.get(&(task.node, task.id.as_str()));
            if before.is_none() {
                self.begun.insert((task.node, service.to_owned()));
            }
            match before.filter(|before| before.state == task.state) {
                Some(before) => Task { since_ms: before.since_ms, earlier_ms: before.earlier_ms, ..task },
                None => Task { since_ms: now_ms, ..task },
            }
        };
        let tasks = Arc::new(present.map(with_time).collect());
        self.tasks.set(service, tasks);
    }
}
