//! Leaving the cluster, and removing old members from the list (reaping).
//!
//! A member that is down or has left stays listed for its tombstone timeout, by this node's own wall clock. If the
//! clock jumps ahead, such a member leaves this node's list early. Nothing else depends on it: a member that is alive
//! is not reaped, and spec entries do not expire.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use super::Members;
use super::known_members::is_known_only;
use super::meta_exchange::ask_for_metas;
use crate::node::cause::Cause;
use crate::node::config::Config;
use crate::node::context::{Context, Phase, RpcPurpose};
use crate::node::events::Event;
use crate::node::members::member::Identity;
use crate::node::parts::Parts;
use crate::node::suspects;
use crate::node::time::Now;
use crate::node::timer_table::Alarm;
use crate::record::{NodeId, NodeMeta, Role, Status};

/// How long a leave waits for a member to acknowledge it.
const LEAVE_DEADLINE: Duration = Duration::from_secs(2);
/// Members that a leaving node tells before it stops waiting for an acknowledgement.
const LEAVE_PUSHES_MAX: usize = 12;
/// Members in one question for missed leaves. The answer is one datagram.
const LEAVES_ASKED_AT_ONCE: usize = 4;
/// After this time, half of the wrong failure reports are forgotten.
const WRONG_REPORTS_HALF_LIFE: Duration = Duration::from_secs(600);
/// Members that fail within so many milliseconds have failed at once.
const AT_ONCE_MS: u64 = 30_000;

/// Whether as many members have failed at once as were left afterwards. `lost_ms`: when each member failed.
fn has_lost_half_at_once(ready: usize, mut lost_ms: Vec<u64>) -> bool {
    lost_ms.sort_unstable();
    lost_ms.iter().enumerate().any(|(first, at_ms)| {
        let end = lost_ms.partition_point(|other_ms| *other_ms <= at_ms.saturating_add(AT_ONCE_MS));
        end - first >= ready + lost_ms.len() - end
    })
}

impl Members {
    // ---- leaving -------------------------------------------------------------------------------------------------

    /// Changes this node's metadata for the last time in this generation, and waits until a member has it.
    pub(in crate::node) fn leave(&mut self, parts: &mut Parts<'_>, now: Now, change: impl FnOnce(&mut NodeMeta)) {
        let core = &mut *parts.core;
        if core.phase.is_leaving() {
            return;
        }
        if core.phase.is_muted() {
            // This node may not speak under its id, so it goes without telling.
            return core.effect(Event::LeaveDone { acknowledged: false });
        }
        core.phase = Phase::Leaving;
        parts.detector.clear();
        self.update_own_meta(core, now, change);
        let targets = suspects::choose(core, &self.list, core.config.fanout.max(1));
        if targets.is_empty() {
            return self.leave_ended(core, true);
        }
        core.timers.set(now.mono + LEAVE_DEADLINE, Alarm::LeaveDeadline);
        self.push_own_entry(core, &targets);
    }

    /// A member has acknowledged the leave, or the deadline is over.
    pub(in crate::node) fn leave_ended(&self, core: &mut Context, acknowledged: bool) {
        if core.phase != Phase::Leaving {
            return;
        }
        let before = self.own_member(core);
        core.phase = Phase::Left;
        let after = self.own_member(core);
        if before.status != after.status {
            core.member_event(Cause::Left, Some(Box::new(before)), Some(Box::new(after)));
        }
        core.effect(Event::LeaveDone { acknowledged });
    }

    /// A member could not be told of the leave: tries another one.
    pub(in crate::node) fn push_leave_again(&mut self, core: &mut Context) {
        if core.phase != Phase::Leaving {
            return;
        }
        let is_under_way = core.rpcs().any(|purpose| *purpose == RpcPurpose::Leave);
        if self.leave_pushes.len() < LEAVE_PUSHES_MAX {
            // If many daemons restart at once, only a few can take the news.
            let drawn = suspects::choose(core, &self.list, self.leave_pushes.len() + 1);
            let target = drawn.iter().find(|member| !self.leave_pushes.contains(&member.id)).or(drawn.first());
            self.push_own_entry(core, target.copied().as_slice());
        } else if !is_under_way {
            self.leave_ended(core, false);
        }
    }

    /// Asks a member for the metadata of some members that are down here. They may have left while this node was cut off, and no digest
    /// shows that: digests cover only active members.
    pub(super) fn ask_for_missed_leaves(&self, core: &mut Context) {
        let down = self.list.iter().filter(|member| member.status == Status::Down);
        // Metadata would list a member as ready that is known only from the disk. Its first sync tells of a leave.
        let down = down.map(|member| member.swim.identity).filter(|identity| !is_known_only(identity));
        let down = core.choose_of(down.collect(), LEAVES_ASKED_AT_ONCE);
        if !down.is_empty()
            && let Some(to) = suspects::choose(core, &self.list, 1).first().copied()
        {
            ask_for_metas(core, to, down.iter().map(|member| member.id));
        }
    }

    // ---- reaping -------------------------------------------------------------------------------------------------

    /// Removes members that are past their tombstone timeout, and everything else about members that is too old.
    pub(in crate::node) fn reap(&mut self, parts: &mut Parts<'_>, now: Now) {
        if parts.core.phase.is_member() && self.is_own_meta_old(&parts.core.config, now) {
            self.update_own_meta(parts.core, now, |_| {});
        }
        self.return_if_held_down(parts, now);
        for (id, cause) in self.expired(parts.core, self.down_retention(parts), now) {
            if let Some(meta) = self.list.signed_meta(id) {
                self.forgotten.add(meta);
                if parts.core.config.forget_after.is_some() {
                    self.sync.remove_contact(meta.head.addr);
                }
            }
            self.forget_member(parts, now, id, cause);
        }
        self.ask_for_forgotten(parts, now);
        self.list.remove_pending();
        self.list.refresh_distances();
        if now.mono >= self.reports_halved + WRONG_REPORTS_HALF_LIFE {
            self.reports_halved = now.mono;
            self.list.halve_wrong_reports();
        }
    }

    /// How long members that are down stay listed. The smaller side of a partition keeps them: it has to find the other side again,
    /// and must not take itself for the whole cluster.
    fn down_retention(&self, parts: &Parts<'_>) -> Duration {
        let Config { down_retention, forget_after, .. } = parts.core.config;
        let forget_after = forget_after.filter(|_| !self.may_be_cut_off(parts.detector.health().is_isolated()));
        forget_after.map_or(down_retention, |forget_after| forget_after.min(down_retention))
    }

    /// Whether this node may be on the smaller side of a partition.
    pub(in crate::node) fn may_be_cut_off(&self, is_isolated: bool) -> bool {
        let ready = 1 + self.list.iter().filter(|member| member.status == Status::Ready).count();
        let lost = self.list.iter().filter(|member| matches!(member.status, Status::Down | Status::Suspect));
        is_isolated || has_lost_half_at_once(ready, lost.map(|member| member.since_ms).collect())
    }

    /// Members to be removed now, and why.
    fn expired(&self, core: &Context, down_retention: Duration, now: Now) -> Vec<(NodeId, Cause)> {
        let (config, successors) = (&core.config, self.successors(core.me));
        // Only a running manager can note that the disk of a lost manager has the key of the CA.
        let keeps_managers = config.forget_after.is_some()
            && self.own_member(core).role() != Some(Role::Manager)
            && self.list.iter_active().all(|member| member.role() != Some(Role::Manager));
        // The time that this node was off, or alone, does not count for members that it knows from its disk only.
        let has_run = |timeout| now.mono - self.started > timeout && self.list.active_count() > 0;
        let expired = self.list.iter().filter_map(|member| {
            let former = member.swim.identity;
            let timeout = match member.status {
                Status::Left => config.left_retention,
                Status::Down if keeps_managers && member.role() == Some(Role::Manager) => config.down_retention,
                Status::Down => down_retention,
                Status::Ready | Status::Suspect => return None,
            };
            let successor = successors.get(&former.addr).filter(|new| {
                member.status == Status::Down
                    && (new.took_over_from(&former) || self.has_stayed(config, now, new.id, member.since_ms))
            });
            let is_past = now.since(member.since_ms) > timeout && (!is_known_only(&former) || has_run(timeout));
            let replaced = successor.map(|new| (former.id, Cause::Replaced(new.id)));
            replaced.or(is_past.then_some((former.id, Cause::Reaped)))
        });
        expired.collect()
    }

    /// Whether `new` has been at its address all the while since another node went down there. Generations do not always tell
    /// which of them came last, as clocks may have been wrong. But if `new` were not there, it would be down by now.
    fn has_stayed(&self, config: &Config, now: Now, new: NodeId, down_since_ms: u64) -> bool {
        let down_for = Duration::from_millis(now.unix_ms.abs_diff(down_since_ms));
        down_for > config.unresponsive_timeout.saturating_mul(2) && self.list.maintenance_until(new) <= now.mono
    }

    /// Members that are alive at an address where another member is down; this node included.
    fn successors(&self, me: Identity) -> BTreeMap<SocketAddr, Identity> {
        let identities = |status: Status| {
            self.list.iter().filter(move |member| member.status == status).map(|member| member.swim.identity)
        };
        let contested: BTreeSet<_> = identities(Status::Down).map(|down| down.addr).collect();
        if contested.is_empty() {
            return BTreeMap::new();
        }
        let alive = identities(Status::Ready).chain([me]);
        alive.filter(|alive| contested.contains(&alive.addr)).map(|alive| (alive.addr, alive)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_that_fail_together_count_against_all_that_outlive_them() {
        let rows: [(usize, &[u64], bool); 7] = [
            (1, &[], false),
            (1, &[0], true),
            (3, &[0, 1], false),
            (2, &[0, 1], true),
            (3, &[0, 100, 200, 300], false),
            (3, &[300, 0, 301, 302], true),
            (2, &[0, 1, 100], false),
        ];
        for (ready, lost_s, expected) in rows {
            let lost_ms = lost_s.iter().map(|at| at * 1_000).collect();
            assert_eq!(has_lost_half_at_once(ready, lost_ms), expected, "{ready} {lost_s:?}");
        }
    }
}
