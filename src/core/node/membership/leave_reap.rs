//! Leaving the cluster, and removing old members from the list (reaping).
//!
//! A member that is down or has left stays listed for its [`retention`](super::retention), or until another node has its address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use super::Members;
use super::gossip::TOLD_AT_ONCE_MAX;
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
        if self.meta.left {
            // If many members leave at once, gossip and the requests to probers may reach only those that are gone.
            for to in suspects::choose(core, &self.list, TOLD_AT_ONCE_MAX) {
                self.send_metas(core, now, to, &[core.me.id]);
            }
        }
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
        self.count_retention(&parts.core.config, now, parts.detector.health().is_isolated());
        for (id, cause) in self.expired(parts.core, self.down_retention(parts), now) {
            if let Some(meta) = self.list.signed_meta(id) {
                self.forgotten.add(meta);
                if parts.core.config.forget_after.is_some() {
                    self.sync.remove_contact(meta.head.addr);
                }
            }
            self.forget_member(parts, now, id, cause);
        }
        self.ask_for_departed_in_turn(parts, now);
        self.list.remove_pending();
        self.list.refresh_distances();
        if now.mono >= self.reports_halved + WRONG_REPORTS_HALF_LIFE {
            self.reports_halved = now.mono;
            self.list.halve_wrong_reports();
        }
    }

    /// How long members that are down stay listed. `forget_after` is too short if this node may be on one of two equal sides of a partition:
    /// it has to find the other side again.
    fn down_retention(&self, parts: &Parts<'_>) -> Duration {
        let Config { down_retention, forget_after, .. } = parts.core.config;
        let forget_after = forget_after.filter(|_| !self.may_be_cut_off(parts.detector.health().is_isolated()));
        forget_after.map_or(down_retention, |forget_after| forget_after.min(down_retention))
    }

    /// Members to be removed now, and why.
    fn expired(&self, core: &Context, down_retention: Duration, now: Now) -> Vec<(NodeId, Cause)> {
        let (config, successors) = (&core.config, self.successors(core.me));
        // Only a running manager can note that the disk of a lost manager has the key of the CA.
        let keeps_managers = config.forget_after.is_some()
            && self.own_member(core).role() != Some(Role::Manager)
            && self.list.iter_active().all(|member| member.role() != Some(Role::Manager));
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
            let is_past = self.retention.of(former.id).is_some_and(|absence| absence.counted > timeout);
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
