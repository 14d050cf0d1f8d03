//! Why no node takes a task. The answers come from the conditions by which the planner chooses a node.

use gossipd::record::NodeId;

use super::{Planner, Service, View};
use crate::model::resources::Resources;

/// Why a node takes no further task of a service. A node with a later reason has passed the earlier conditions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Refusal {
    /// The node is down, not active, has no agent, or does not meet the constraints.
    Excluded,
    /// Its agent does not know all that the spec asks for.
    EarlierAgent,
    /// The node does not reach a shared volume of the service.
    Unreached,
    /// The node has [`Service::per_node_max`] tasks, or a task of another service has a host port there.
    Full,
    /// What the task reserves is not free there.
    NoRoom,
}

/// Why the empty slots of a replicated service stay empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unplaced {
    /// Each node refuses. The reason of the nodes that come nearest, and their number.
    Refused(Refusal, usize),
    /// Too few nodes are up: the others may run the tasks.
    Minority,
}

impl Service {
    /// Why a node that has so many tasks of this service, and so much left, takes no further one.
    pub(super) fn refusal(&self, tasks: u32, left: &Resources) -> Option<Refusal> {
        let is_full = self.per_node_max.is_some_and(|max| tasks >= max);
        if is_full { Some(Refusal::Full) } else { (!left.have(&self.reserved)).then_some(Refusal::NoRoom) }
    }
}

impl Planner<'_> {
    pub(super) fn refusal(&self, node: NodeId) -> Option<Refusal> {
        let tasks = u32::try_from(self.live.iter().filter(|task| task.node == node).count()).unwrap_or(u32::MAX);
        let of_ports = || (!self.has_free_ports(node)).then_some(Refusal::Full);
        self.view
            .refusal(self.service, node)
            .or_else(of_ports)
            .or_else(|| self.service.refusal(tasks, &self.left(node, None)))
    }
}

/// Why a node takes no further task of a service.
pub(crate) fn refusal_of(view: View<'_>, service: &Service, node: NodeId) -> Option<Refusal> {
    Planner::new(view, service).refusal(node)
}

/// Why no node starts a further task of a service. None: a node will.
pub(crate) fn unplaced(view: View<'_>, service: &Service) -> Option<Unplaced> {
    let planner = Planner::new(view, service);
    let Some(refusals) = view.nodes.keys().map(|node| planner.refusal(*node)).collect::<Option<Vec<_>>>() else {
        return (!view.sees_half(service) || !view.has_majority_for(service)).then_some(Unplaced::Minority);
    };
    let nearest = refusals.iter().copied().max().unwrap_or(Refusal::Excluded);
    Some(Unplaced::Refused(nearest, refusals.iter().filter(|refusal| **refusal == nearest).count()))
}
