//! Which rules for [singletons](crate::model::singleton) are in effect.

use gossipd::record::Status;

use super::Tables;
use crate::model::singleton::SINGLETON_AGENT;

impl Tables {
    /// Whether all agents know the rules for singletons. A node that is down counts, as it plans by its own rules when it returns.
    pub(crate) fn knows_singletons(&self) -> bool {
        let mut present = self.members.iter().filter(|member| member.status != Status::Left);
        present.all(|member| member.services_agent.is_none_or(|agent| agent >= SINGLETON_AGENT))
    }
}
