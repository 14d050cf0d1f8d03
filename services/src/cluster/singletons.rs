//! Which rules for [singletons](crate::model::singleton) are in effect.

use gossipd::record::Status;

use super::Tables;
use crate::model::document::Document;
use crate::model::singleton::SINGLETON_AGENT;

impl Tables {
    /// Whether all agents know the rules for singletons. A node that is down counts, as it plans by its own rules when it returns.
    pub(crate) fn knows_singletons(&self) -> bool {
        let mut present = self.members.iter().filter(|member| member.status != Status::Left);
        present.all(|member| member.services_agent.is_none_or(|agent| agent >= SINGLETON_AGENT))
    }

    /// See [`Service::runs_alone`](crate::planner::plan::Service::runs_alone).
    pub(crate) fn runs_alone(&self, document: &Document) -> bool {
        document.spec.runs_alone() && self.knows_singletons()
    }

    /// Whether the new task of an update starts before the old task on its node stops.
    pub(crate) fn starts_first(&self, document: &Document) -> bool {
        document.spec.starts_first(document.is_rollback) && !self.is_updated_alone(document)
    }

    /// Whether a second task of a slot may run on the node of the first task.
    pub(crate) fn allows_two_on_node(&self, document: &Document) -> bool {
        document.spec.allows_two_on_node(document.is_rollback) && !self.is_updated_alone(document)
    }

    /// See [`Service::fenced_within_ms`](crate::planner::plan::Service::fenced_within_ms).
    pub(crate) fn is_fenced(&self, document: &Document) -> bool {
        !document.spec.mounts.is_empty() && self.planned(document, std::iter::empty()).fenced_within_ms.is_some()
    }

    fn is_updated_alone(&self, document: &Document) -> bool {
        document.spec.is_updated_alone(document.is_rollback) && self.knows_singletons()
    }
}
