//! A node whose own link is full sends less, so that the queue can drain. Each late ack starts a probe, whose packets keep all acks late.
//!
//! Such a node keeps its probes quiet (`decision`), searches no region, checks no direct path, and answers only the first of several
//! pings in a row.

use super::decision::Standing;
use super::local_health::LATE_MEMBERS;
use super::probe::Probe;
use super::{Detector, PROBES_MAX};
use crate::node::context::Context;
use crate::node::members::member_list::MemberList;
use crate::node::time::Now;
use crate::record::NodeId;

impl Detector {
    /// Whether this node's link is full, or may be so because of the first sync.
    pub(in crate::node) fn spares_link(&self, core: &Context, now: Now) -> bool {
        !core.phase.has_synced() || self.health.is_congested(now)
    }

    /// Others have suspected this node. If it misses several members itself, its own probes may be what fills its link. But while its
    /// neighbours answer at once, far members are missed because of a broken link.
    pub(in crate::node) fn suspected(&mut self, members: &MemberList, now: Now) {
        self.health.suspected();
        self.heartbeats.announce_again();
        let is_explained = |id| members.is_remote(id) && self.health.has_near_ack(now);
        let is_missed = |probe: &&Probe| {
            probe.standing == Standing::Ready
                && members.suspicion(probe.target).is_none()
                && !is_explained(probe.target.id)
        };
        if self.probes.values().filter(is_missed).count() >= LATE_MEMBERS {
            self.health.congested(now);
        }
    }

    /// Returns whether a ping of this member gets an ack, and counts the ack as sent. `is_news`: the ack refutes a suspicion.
    pub(in crate::node) fn takes_ack(&mut self, core: &Context, now: Now, to: NodeId, is_news: bool) -> bool {
        if is_news || !self.spares_link(core, now) {
            self.acked.clear();
            return true;
        }

        self.acked.retain(|_, at| now.mono < *at + core.config.probe_period);
        let is_first = !self.acked.contains_key(&to);
        if is_first && self.acked.len() < PROBES_MAX {
            self.acked.insert(to, now.mono);
        }
        is_first
    }
}
