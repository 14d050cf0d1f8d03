//! The first sync of a node, whose link may be slow.
//!
//! A node that starts asks several members at once, as some may be gone. One of them sends the whole list. On a slow link that takes
//! seconds, and each further request delays it. The time of the other members' short replies shows how slow the link is. So while the
//! list is on its way, the node is patient in proportion to that time, and asks for little else.

use std::time::Duration;

use super::list_merge::TIMEOUT;
use crate::node::context::{Context, RpcPurpose};
use crate::node::time::{Instant, Now};

/// A list gets so many times as long as the first short reply has taken.
const PATIENCE: u32 = 4;
/// A reply that takes longer has waited in a queue: three round trips around the world take less.
const CONGESTED: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Debug, Default)]
pub(super) struct FirstSync {
    asked: Option<Instant>,
    /// The time of the first short reply that has come before the list.
    short_reply: Option<Duration>,
}

impl FirstSync {
    /// Returns whether this is the first request for a list, and counts it as made.
    pub(super) fn begins(&mut self, now: Now) -> bool {
        let is_first = self.asked.is_none();
        self.asked.get_or_insert(now.mono);
        is_first
    }

    /// Whether this node has not joined, and its first request has not ended.
    pub(super) fn is_under_way(core: &Context) -> bool {
        !core.phase.is_joined() && core.rpcs().any(|purpose| *purpose == RpcPurpose::FirstSync)
    }

    /// Another member has replied with its buckets. Returns whether the link is congested.
    pub(super) fn short_reply_received(&mut self, core: &Context, now: Now) -> bool {
        let Some(asked) = self.asked.filter(|_| Self::is_under_way(core)) else { return false };
        *self.short_reply.get_or_insert(now.mono - asked) > CONGESTED
    }

    /// How long a list may take on this link, if that is longer than usual.
    pub(super) fn patience(&self, core: &Context) -> Duration {
        let measured = self.short_reply.filter(|_| !core.phase.is_joined());
        measured.map_or(Duration::ZERO, |took| (took * PATIENCE).min(TIMEOUT))
    }

    /// Until then, other syncs wait for the list.
    pub(super) fn awaited_until(&self, core: &Context) -> Instant {
        match self.asked {
            Some(asked) if Self::is_under_way(core) => asked + self.patience(core),
            _ => Instant::ZERO,
        }
    }
}
