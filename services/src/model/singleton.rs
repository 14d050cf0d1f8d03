//! A *singleton* is a service with one replica. It is often a database, a queue or a scheduler, so a second task would not be harmless.
//!
//! The rules for singletons apply once [all agents know them](crate::cluster::Tables::knows_singletons).

use super::service::{Mode, ServiceSpec};

/// The number of the first agent with the rules for singletons.
pub(crate) const SINGLETON_AGENT: u16 = 11;

impl ServiceSpec {
    /// Whether the service has one replica, and is no job.
    pub(crate) const fn is_singleton(&self) -> bool {
        matches!(self.mode, Mode::Replicated(1)) && !self.is_job()
    }
}
