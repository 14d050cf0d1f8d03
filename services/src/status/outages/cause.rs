//! Why a slot is unserved or an update waits, as data for programs. [`facts`](super::facts) has the same in words.

use gossipd::api::ServiceCause;
use gossipd::record::{Availability, NodeId};

use super::facts::Place;
use crate::cluster::ListedTask;
use crate::model::document::Document;
use crate::model::task::State;
use crate::planner::plan::{Obstacle, Unplaced, unplaced};
use crate::status::Listing;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Cause {
    pub(super) kind: ServiceCause,
    pub(super) nodes: Vec<NodeId>,
}

impl Cause {
    pub(super) const fn new(kind: ServiceCause) -> Self {
        Self { kind, nodes: Vec::new() }
    }

    fn on(kind: ServiceCause, node: NodeId) -> Self {
        Self { kind, nodes: vec![node] }
    }
}

impl Listing {
    /// Why no node starts a further task of a service. None: a node will.
    pub(super) fn placement_cause(&self, document: &Document) -> Option<ServiceCause> {
        Some(match unplaced(self.planner.view(), &self.planned(document))? {
            Unplaced::Minority => ServiceCause::Minority,
            Unplaced::Refused(..) => ServiceCause::NoSuitableNode,
        })
    }

    /// What keeps the next task of a slot from starting on any node.
    pub(super) fn obstacle_cause(&self, document: &Document, slot: u32) -> Option<Cause> {
        if document.spec.problem.is_some() {
            return Some(Cause::new(ServiceCause::InvalidSpec));
        }
        let nodes = match self.data_obstacle(document, slot)? {
            Obstacle::Home(wait) => wait.nodes(),
            Obstacle::Writer(node) => vec![node],
        };
        Some(Cause { kind: ServiceCause::WaitsForData, nodes })
    }

    /// `live` and `last`: the latest live task of the slot, and its latest task. `placement`: see [`Self::placement_cause`].
    pub(super) fn slot_cause(
        &self,
        document: &Document,
        (slot, own_node): Place,
        live: Option<&ListedTask>,
        last: Option<&ListedTask>,
        placement: impl FnOnce() -> Option<ServiceCause>,
    ) -> Cause {
        if let Some(cause) = self.obstacle_cause(document, slot) {
            return cause;
        }
        if let Some(node) = live.map(|task| task.node).or(own_node) {
            let of_node = [
                (!self.is_up(node), ServiceCause::NodeDown),
                (!self.can_tell(node), ServiceCause::AgentSilent),
                (live.is_some(), ServiceCause::TaskNotReady),
                (self.has_availability(node, Availability::Pause), ServiceCause::NodePaused),
            ];
            if let Some((_, kind)) = of_node.into_iter().find(|(holds, _)| *holds) {
                return Cause::on(kind, node);
            }
        } else if let Some(kind) = placement() {
            return Cause::new(kind);
        }

        match last.map(|task| &task.record) {
            Some(record) if record.error.is_some() => Cause::new(ServiceCause::TaskFailed),
            Some(record) if record.state == State::Complete => Cause::new(ServiceCause::TaskComplete),
            _ => Cause::default(),
        }
    }
}
