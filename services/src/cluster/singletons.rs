//! Which rules for [singletons](crate::model::singleton) are in effect.

use gossipd::record::Status;

use super::Tables;
use crate::model::document::Document;
use crate::model::placement;
use crate::model::protocol::are_current;

impl Tables {
    /// See [`are_current`].
    pub(crate) fn has_current_agents(&self) -> bool {
        are_current(self.members.iter().filter(|member| member.status != Status::Left).map(placement::agent))
    }

    /// Whether the new task of an update starts before the old task on its node stops.
    pub(crate) fn starts_first(&self, document: &Document) -> bool {
        document.spec.starts_first(document.is_rollback) && !document.spec.is_updated_alone(document.is_rollback)
    }

    /// Whether a second task of a slot may run on the node of the first task.
    pub(crate) fn allows_two_on_node(&self, document: &Document) -> bool {
        document.spec.allows_two_on_node(document.is_rollback) && !document.spec.is_updated_alone(document.is_rollback)
    }

    /// See [`Service::fenced_within_ms`](crate::planner::plan::Service::fenced_within_ms).
    pub(crate) fn is_fenced(&self, document: &Document) -> bool {
        !document.spec.mounts.is_empty() && self.planned(document, std::iter::empty()).fenced_within_ms.is_some()
    }
}
