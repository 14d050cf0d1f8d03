//! Signs of a target, and what follows if there are none.
//!
//! A round decides only with the reports of probers. These may never come: a firewall drops them, or the prober is a muted copy of a disk.
//! So each probe also counts the time without a sign of its target, and `decide` makes the target suspect after [`unseen_max`].
//!
//! | event | is a sign |
//! |---|---|
//! | a datagram of the target, whatever it says | yes |
//! | its machine accepts a connection of this node or of a prober | until `unresponsive_timeout`, as the process may only stand still |
//! | its machine refuses a connection | no |
//!
//! Such a suspicion is *unconfirmed*, and proves nothing. The suspect still counts as a member that could probe, and as a member that this
//! node misses. Else a node whose own link fails would take itself for one of two nodes, and declare the other node down.

use std::time::Duration;

use super::Detector;
use super::decision::{Phase, Tcp};
use super::probe::Probe;
use crate::node::config::Config;
use crate::node::context::Context;
use crate::node::members::member_list::{MemberList, MemberRef};
use crate::node::suspects::is_suspect;
use crate::node::time::{Instant, Now};
use crate::record::{NodeId, Status};
use crate::wire::packet::ProbeResult;

/// Longer than each wait for probers, and than the time after which a node that cannot send is isolated.
const UNSEEN_MAX: Duration = Duration::from_secs(10);
/// Time for the last rounds of a suspect, after the longest time of the profile.
const LAST_ROUNDS: Duration = Duration::from_secs(4);

/// How long a ready target may give no sign.
pub(super) fn unseen_max(config: &Config) -> Duration {
    UNSEEN_MAX.max(config.alone_timeout.saturating_mul(2))
}

/// The time without a sign of a target, as far as this node could have noticed a sign.
#[derive(Debug, Clone, Copy)]
pub(super) struct Unseen {
    pub(super) time: Duration,
    counted_until: Instant,
}

impl Unseen {
    pub(super) const fn new(now: Now) -> Self {
        Self { time: Duration::ZERO, counted_until: now.mono }
    }

    /// Adds the time since the last call if this node `has_watched`. Other times interrupt the count, and do not end it: a node that is
    /// late every few seconds has to find a dead machine, too.
    fn count(&mut self, now: Instant, has_watched: bool, last_sign: Instant) {
        let added = if has_watched { now - self.counted_until } else { Duration::ZERO };
        (self.time, self.counted_until) = (self.time.saturating_add(added).min(now - last_sign), now);
    }
}

impl Probe {
    /// Brings the time without a sign up to date. `is_reliable`: the timers of this node have been on time lately.
    pub(super) fn follow_signs(&mut self, config: &Config, members: &MemberList, now: Now, is_reliable: bool) {
        let is_accepted =
            self.machine.last_tcp == Tcp::Unresponsive || self.count(|result| *result == ProbeResult::Unresponsive) > 0;
        let last_sign = if is_accepted && now.mono < self.started + config.unresponsive_timeout {
            now.mono
        } else {
            members.get(self.target.id).map_or(Instant::ZERO, |member| member.heard)
        };
        let could_connect = self.machine.last_tcp != Tcp::NotSent;
        let has_watched = is_reliable && could_connect && !matches!(self.phase, Phase::Deferred);
        self.unseen.count(now.mono, has_watched, last_sign);
    }
}

impl Detector {
    /// Whether a member is suspect on the reports of probers, as far as this node knows.
    pub(super) fn is_confirmed_suspect(&self, members: &MemberList, id: NodeId) -> bool {
        is_suspect(members, id) && !self.unconfirmed.contains(&id)
    }

    /// Whether this node lists a member as suspect without the reports of probers.
    pub(in crate::node) fn has_unconfirmed_suspect(&self, members: &MemberList) -> bool {
        self.unconfirmed.iter().any(|id| is_suspect(members, *id))
    }

    /// The suspects whose failure no prober confirms, and those that should be down by now for whatever reason.
    pub(in crate::node) fn unconfirmed_suspects(&self, core: &Context, members: &MemberList, now: Now) -> Vec<NodeId> {
        let Config { late_answer, unresponsive_timeout, alone_timeout, .. } = core.config;
        let usual = late_answer.max(unresponsive_timeout).max(alone_timeout).saturating_add(LAST_ROUNDS);
        let is_unconfirmed = |member: &MemberRef<'_>| {
            let id = member.swim.identity.id;
            let is_overdue = now.since(member.since_ms) > usual && now.mono > members.maintenance_until(id) + usual;
            member.status == Status::Suspect && (is_overdue || self.unconfirmed.contains(&id))
        };
        members.iter_active().filter(is_unconfirmed).map(|member| member.swim.identity.id).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_without_a_sign_pauses_while_this_node_cannot_watch_and_begins_again_with_a_sign() {
        let at = |s| Instant::ZERO + Duration::from_secs(s);
        let mut unseen = Unseen::new(Now { mono: at(100), unix_ms: 0 });
        for (case, now_s, has_watched, sign_s, expected_s) in [
            ("a sign before the probe", 104, true, 90, 4),
            ("this node was late", 160, false, 90, 4),
            ("it watches again", 162, true, 90, 6),
            ("a datagram has arrived meanwhile", 165, true, 164, 1),
            ("a sign counts also while this node is late", 170, false, 170, 0),
        ] {
            unseen.count(at(now_s), has_watched, at(sign_s));
            assert_eq!(unseen.time.as_secs(), expected_s, "{case}");
        }
    }
}
