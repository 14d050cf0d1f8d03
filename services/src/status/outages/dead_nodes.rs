//! Which nodes that are down a slot waits for. No other node will start its task, so `status` need not wait a minute to say so.

use std::collections::BTreeSet;

use gossipd::record::{Availability, NodeId, Status};

use super::facts::Place;
use crate::cluster::ListedTask;
use crate::model::document::Document;
use crate::planner::homes::{Unread, Wait};
use crate::planner::plan::{Obstacle, Refusal, Unplaced, unplaced};
use crate::status::Listing;

impl Listing {
    fn is_down(&self, node: NodeId) -> bool {
        self.tables.members.get(node).is_some_and(|member| member.status == Status::Down)
    }

    /// Empty if a live node has or will take the task of the slot, or if the return of no node would help. `live`: its live tasks.
    pub(super) fn awaited_nodes(&self, document: &Document, place: Place, live: &[&ListedTask]) -> BTreeSet<NodeId> {
        let has_down_node = self.planner.view().nodes.values().any(|node| node.down_since_ms.is_some());
        if !has_down_node || live.iter().any(|task| self.is_up(task.node)) {
            return BTreeSet::new();
        }

        let mut nodes = self.possible_nodes(document, place, live);
        nodes.retain(|node| self.is_down(*node));
        nodes
    }

    /// The only nodes that could run a slot, if it is bound to some.
    fn possible_nodes(&self, document: &Document, (slot, node): Place, live: &[&ListedTask]) -> BTreeSet<NodeId> {
        if let Some(node) = node {
            return [node].into();
        }
        match self.data_obstacle(document, slot) {
            Some(Obstacle::Home(Wait::Home { node, .. } | Wait::Reader { why: Unread::At(node, _), .. })) => {
                return [node].into();
            }
            Some(Obstacle::Home(Wait::Folder { home, .. })) => return [home.node].into(),
            _ => {}
        }

        let service = self.placed(document);
        match unplaced(self.planner.view(), &service) {
            Some(Unplaced::Refused(Refusal::Excluded, _)) => {
                service.eligible.into_iter().filter(|node| !self.has_availability(*node, Availability::Drain)).collect()
            }
            // The live nodes are full. A slot that had no task before did not lose it with a node.
            Some(Unplaced::Refused(..)) => live.iter().map(|task| task.node).collect(),
            Some(Unplaced::Minority) | None => BTreeSet::new(),
        }
    }
}
