//! How the tasks of a service are spread over nodes, and over the groups of placement preferences.

use std::collections::BTreeMap;

use gossipd::record::NodeId;

use super::{Planner, Service, Task};

/// How many tasks of a service its nodes have, and the groups of nodes among which they spread.
pub(super) struct Groups<'a> {
    service: &'a Service,
    /// By the beginning of the groups of a node.
    tasks: BTreeMap<&'a [String], u32>,
    nodes: BTreeMap<NodeId, u32>,
}

impl<'a> Groups<'a> {
    pub(super) fn add(&mut self, node: NodeId) {
        *self.nodes.entry(node).or_default() += 1;
        for group in self.of(node) {
            *self.tasks.entry(group).or_default() += 1;
        }
    }

    /// The groups of a node, the outermost first.
    fn of(&self, node: NodeId) -> impl Iterator<Item = &'a [String]> + use<'a> {
        let groups = self.service.groups.get(&node).map_or(&[][..], Vec::as_slice);
        (1..=groups.len()).filter_map(|length| groups.get(..length))
    }

    /// The tasks in each group of a node.
    pub(super) fn loads(&self, node: NodeId) -> Vec<u32> {
        self.of(node).map(|group| self.tasks.get(group).copied().unwrap_or(0)).collect()
    }

    pub(super) fn of_node(&self, node: NodeId) -> u32 {
        self.nodes.get(&node).copied().unwrap_or(0)
    }

    /// A node with too many tasks, and one that takes another. `depth`: groups that all these nodes share.
    pub(super) fn unequal(
        &self,
        nodes: &[NodeId],
        is_free: &dyn Fn(NodeId) -> bool,
        depth: usize,
    ) -> Option<(NodeId, NodeId)> {
        let load = |node: &NodeId| (self.loads(*node), self.of_node(*node), *node);
        let least = nodes.iter().copied().filter(|node| is_free(*node)).min_by_key(load)?;
        let most = nodes.iter().copied().filter(|node| self.of_node(*node) > 0).max_by_key(load)?;
        let own = |node: NodeId| self.loads(node).get(depth).copied().unwrap_or_else(|| self.of_node(node));
        if own(most) > own(least) + 1 {
            return Some((most, least));
        }
        let mut inner = BTreeMap::<_, Vec<NodeId>>::new();
        for node in nodes {
            if let Some(group) = self.service.groups.get(node).and_then(|groups| groups.get(depth)) {
                inner.entry(group).or_default().push(*node);
            }
        }
        inner.values().find_map(|nodes| self.unequal(nodes, is_free, depth + 1))
    }
}

impl<'a> Planner<'a> {
    /// The tasks that stay where they are, by node and group.
    pub(super) fn groups(&self) -> Groups<'a> {
        let Self { view, service, .. } = self;
        let mut groups = Groups { service, tasks: BTreeMap::new(), nodes: BTreeMap::new() };
        let stays = |task: &&&Task| view.may_keep(service, task.node);
        self.live.iter().filter(stays).for_each(|task| groups.add(task.node));
        groups
    }
}
