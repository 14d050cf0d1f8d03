//! The planner's rule 12: what the survivor of two nodes starts after its reboot. It has not heard the other node since, and cannot tell a
//! machine that is off from a network that is cut.

use super::{Planner, View};
use crate::model::service::Mode;
use crate::planner::homes::Home;

/// How long a survivor waits for the other node if it may have missed a spec, in milliseconds.
const PATIENCE_MS: u64 = 30_000;

impl View<'_> {
    /// Since when the other one of two nodes is down, and whether this node is the only manager. None: this node is no survivor.
    fn survival(&self) -> Option<(u64, bool)> {
        let own = self.nodes.get(&self.me).filter(|_| self.has_never_synced && self.nodes.len() == 2)?;
        let (_, other) = self.nodes.iter().find(|(id, _)| **id != self.me)?;
        Some((other.down_since_ms?, own.is_manager && !other.is_manager))
    }

    pub(crate) fn is_survivor(&self) -> bool {
        self.survival().is_some()
    }
}

impl Planner<'_> {
    /// Whether this node is a survivor that may begin a task in a slot. The only manager has missed no spec, and no choice of a copy.
    pub(super) fn may_start_alone(&self, slot: u32) -> bool {
        let Self { view, service, .. } = self;
        let Some((down_since_ms, is_only_manager)) = view.survival() else { return false };
        let has_own_copy = || match self.home(slot) {
            _ if service.mode == Mode::Global => true,
            Home::Own(node) => *node == view.me,
            home => !service.has_homes() && !service.shares_data && home.allows(view.me),
        };
        if service.job.is_some() || !service.restart.after_failure || service.shares_data {
            false
        } else if service.has_data() || service.is_pinned || service.is_exclusive {
            is_only_manager && has_own_copy()
        } else {
            is_only_manager || view.clock.has_lasted(down_since_ms, PATIENCE_MS)
        }
    }
}
