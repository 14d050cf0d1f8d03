//! Whether this node is *cut off*: it is isolated, and has heard no other node for [`SILENCE`].
//!
//! An isolated node cannot tell a fault of its own link from the death of all other nodes, so it changes no status. In both cases it
//! reaches only its own endpoints, so its answers [prefer them](crate::traffic::own_first). The mark stays on this node.

use std::time::Duration;

use super::Members;
use crate::node::cause::Cause;
use crate::node::mutants::Mutant;
use crate::node::parts::Parts;
use crate::node::time::Now;

/// Each change of the mark may reload a proxy, so a short loss of the link must not cause one.
const SILENCE: Duration = Duration::from_secs(10);
/// A process that was paused has heard nothing meanwhile. It gets this time to find a member again.
const ISOLATION_MIN: Duration = Duration::from_secs(2);

impl Members {
    /// Sets or clears the mark, and tells listeners. Call it once in each period of heartbeats.
    pub(in crate::node) fn follow_cut_off(&mut self, parts: &mut Parts<'_>, now: Now) {
        let health = parts.detector.health();
        let is_due =
            now.mono >= health.last_heard() + SILENCE && now.mono >= health.isolation_changed() + ISOLATION_MIN;
        // Only an answer clears the mark: a node that cannot send still hears the members that search for it.
        let is_cut_off = health.is_isolated() && (self.is_cut_off || is_due);
        if is_cut_off == self.is_cut_off || parts.core.config.has(Mutant::NeverCutOff) {
            return;
        }

        let old = self.own_member(parts.core);
        self.is_cut_off = is_cut_off;
        let new = self.own_member(parts.core);
        parts.core.member_event(Cause::Metadata, Some(Box::new(old)), Some(Box::new(new)));
    }
}
