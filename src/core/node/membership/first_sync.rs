//! The first sync of a node, whose link may be slow.
//!
//! A node that starts asks several members at once, as some may be gone. One of them sends the whole list, and then spec entries and
//! endpoints. On a slow link that takes seconds, and each further request delays it. The times of the first replies and of acks
//! show how slow the link is. So the node is patient in proportion to these times, and asks for little else.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use super::list_merge::TIMEOUT;
use crate::node::context::{Context, RpcPurpose};
use crate::node::members::member_list::MemberList;
use crate::node::time::{Instant, Now};

/// The next step gets so many times as long as the measured step has taken.
const PATIENCE: u32 = 4;
/// A list that takes longer has come over a slow link: three round trips around the world take less.
const SLOW_LIST: Duration = Duration::from_secs(1);
/// An ack that takes longer has waited in a queue: the way around the world takes less.
const QUEUED: Duration = Duration::from_millis(350);

/// See the module.
#[derive(Debug, Default)]
pub(super) struct FirstSync {
    asked: Option<Instant>,
    /// The time of the first short reply that has come before the list.
    short_reply: Option<Duration>,
    /// When the reply to the first request has come.
    answered: Option<Instant>,
    /// When addresses that were asked beside the first request may be asked again. That request ends after [`TIMEOUT`], so they are few.
    repeats: BTreeMap<SocketAddr, Instant>,
}

impl FirstSync {
    /// Returns whether this is the first request for a list, and counts it as made.
    pub(super) fn begins(&mut self, now: Now) -> bool {
        let is_first = self.asked.is_none();
        self.asked.get_or_insert(now.mono);
        is_first
    }

    pub(super) const fn has_begun(&self) -> bool {
        self.asked.is_some()
    }

    /// Whether this node has not synced, and its first request has not ended.
    pub(super) fn is_under_way(core: &Context) -> bool {
        !core.phase.has_synced() && core.rpcs().any(|purpose| *purpose == RpcPurpose::FirstSync)
    }

    /// Returns whether a further sync with this address may start, and counts it as started. While the first request is under way, the
    /// pauses double: the reply to the last sync may wait behind the list, and each new connection delays both by 4 KB.
    pub(super) fn takes_sync(&mut self, core: &Context, now: Now, to: SocketAddr) -> bool {
        let Some(asked) = self.asked.filter(|_| Self::is_under_way(core)) else { return true };
        let due = self.repeats.entry(to).or_default();
        let is_due = now.mono >= *due;
        if is_due {
            *due = now.mono + (now.mono - asked);
        }
        is_due
    }

    /// Another member has replied with its buckets.
    pub(super) fn short_reply_received(&mut self, core: &Context, now: Now) {
        if let Some(asked) = self.asked.filter(|_| Self::is_under_way(core)) {
            self.short_reply.get_or_insert(now.mono - asked);
        }
    }

    /// The reply to the first request has come.
    pub(super) const fn answered(&mut self, now: Now) {
        self.answered = Some(now.mono);
    }

    fn time_of_list(&self) -> Option<Duration> {
        Some(self.answered? - self.asked?)
    }

    /// Whether the first list has shown that this node's link is slow.
    pub(super) fn was_slow(&self) -> bool {
        self.time_of_list().is_some_and(|took| took > SLOW_LIST)
    }

    /// How long the next step may take on this link, if that is longer than usual.
    pub(super) fn patience(&self, core: &Context) -> Duration {
        let measured = self.time_of_list().or(self.short_reply).filter(|_| !core.phase.has_synced());
        measured.map_or(Duration::ZERO, |took| (took * PATIENCE).min(TIMEOUT))
    }

    /// Until then, other syncs wait for the list.
    pub(super) fn awaited_until(&self, core: &Context) -> Instant {
        match self.asked {
            Some(asked) if Self::is_under_way(core) => asked + self.patience(core),
            _ => Instant::ZERO,
        }
    }

    /// Whether spec entries or endpoints are on their way over a slow link. A further sync would fetch them once more.
    pub(super) fn awaits_rest(&self, core: &Context, members: &MemberList, now: Now) -> bool {
        let is_rest =
            |purpose: &RpcPurpose| matches!(purpose, RpcPurpose::CompareSpecs(_) | RpcPurpose::CompareEndpoints(_));
        let is_slow =
            members.farthest() > QUEUED || self.answered.is_some_and(|at| now.mono < at + self.patience(core));
        !core.phase.has_synced() && is_slow && core.rpcs().any(is_rest)
    }
}
