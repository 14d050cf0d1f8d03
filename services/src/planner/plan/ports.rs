//! The planner's rule 17: a host port of a node belongs to one service at a time.

use gossipd::record::NodeId;

use super::{Planner, Service, Task, View};
use crate::model::net::PublishedPort;
use crate::model::service::Mode;

impl<'a> View<'a> {
    /// A host port of a service that is in use on a node, and the task of another service that has it.
    pub(crate) fn taken_port(&self, service: &Service, node: NodeId) -> Option<(PublishedPort, &'a Task)> {
        if service.host_ports.is_empty() {
            return None;
        }
        let mut others = self.tasks.reserving_on(node).filter(|task| task.service != service.id);
        others.find_map(|task| Some((*task.host_ports.intersection(&service.host_ports).next()?, task)))
    }
}

impl Planner<'_> {
    pub(super) fn has_free_ports(&self, node: NodeId) -> bool {
        self.view.taken_port(self.service, node).is_none()
    }

    /// Whether the update of a task is due, and its node lacks a port of the new spec.
    fn lacks_port(&self, task: &Task) -> bool {
        task.version < self.service.version && !self.has_free_ports(task.node) && self.is_turn_of(task)
    }

    /// Whether the next task of its slot has to start on another node. The task runs until then.
    pub(super) fn leaves_for_port(&self, task: &Task) -> bool {
        self.service.mode != Mode::Global && !self.service.is_pinned && self.lacks_port(task)
    }

    /// Whether a task has to end before its successor can start, as another service wants a port that it gives up. Two services that
    /// exchange their ports would otherwise wait for each other.
    pub(super) fn yields_port(&self, task: &Task) -> bool {
        let mut given_up = task.host_ports.difference(&self.service.host_ports);
        given_up.any(|port| self.service.rival_ports.contains(port)) && self.lacks_port(task) && !self.waits(task.slot)
    }
}
