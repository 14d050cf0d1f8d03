//! A *singleton* is a service with one replica. It is often a database, a queue or a scheduler, so a second task would not be harmless.

use super::service::{Mode, Order, ServiceSpec};

impl ServiceSpec {
    /// Whether the service has one replica, and is no job.
    pub(crate) const fn is_singleton(&self) -> bool {
        matches!(self.mode, Mode::Replicated(1)) && !self.is_job()
    }

    /// The service that keeps this one from starting, as both would be twins.
    pub(crate) fn awaited_twin(&self) -> Option<&str> {
        self.placement.awaited_twin()
    }

    /// Whether the service is neither scaled to 0, nor waits for a twin.
    pub(crate) fn wants_tasks(&self) -> bool {
        self.mode != Mode::Replicated(0) && self.awaited_twin().is_none()
    }

    /// Whether the service is a singleton whose user has not asked for `start-first`.
    pub(crate) fn runs_alone(&self) -> bool {
        self.is_singleton() && !self.asks_for_two(false)
    }

    /// Whether the service has no replica, and would run alone with one.
    pub(crate) fn may_run_alone_again(&self) -> bool {
        self.mode == Mode::Replicated(0) && !self.asks_for_two(false)
    }

    /// The same for an update on the node of the task. A rollback without an order of its own follows that of updates.
    pub(crate) fn is_updated_alone(&self, is_rollback: bool) -> bool {
        let order = self.update_config(is_rollback).order.or(self.update_config(false).order);
        self.is_singleton() && order != Some(Order::StartFirst)
    }

    /// Whether the user has asked for `stop-first`. Docker's client also sends it with any other option of updates.
    pub(crate) fn asks_to_stop_first(&self) -> bool {
        self.update_config(false).order == Some(Order::StopFirst)
    }
}
