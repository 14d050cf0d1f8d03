//! Broken links between regions: whether a node had a way to learn that a member behind such a link lives.

use gossipd::node::Member;

use crate::world::World;
use crate::world::host::{HostId, RECOVERY_US};

/// With more loss on all paths, in parts per million, a third region may fail to reach a node.
const LOSS_PPM_MAX: u32 = 20_000;
/// The one-way delay from which a host is far, in microseconds. Jitter does not make it near.
const FAR_US: u64 = 7_500;

impl World {
    /// The probes of `observer` have given a member its status.
    pub(super) fn check_verdict(&mut self, observer: HostId, member: &Member) {
        let (members, identity) = (&self.oracle.members, member.swim.identity);
        let running = members.find(identity.id).filter(|member| members.running(*member) == Some(identity));
        let Some(subject) = running.and_then(|member| members.host(member)) else { return };
        if let Some(bridge) = self.bridge(observer, subject) {
            self.checks.bridged([observer, subject, bridge], member.status);
        }
    }

    /// A host in a third region that has reached both ends of a broken link for a while. All three hosts are healthy members.
    fn bridge(&self, one: HostId, other: HostId) -> Option<HostId> {
        let is_sound =
            |host| self.is_healthy(host) && !self.is_cloned(host) && !self.oracle.specs.is_removed(self.node_id(host));
        let is_far = |from, to| self.net.base_us(from, to) >= FAR_US;
        let is_broken = is_far(one, other) && !self.net.is_open(one, other, false);
        if !is_broken || !is_sound(one) || !is_sound(other) || self.net.loss_ppm() > LOSS_PPM_MAX {
            return None;
        }
        let since_us = self.now_us().saturating_sub(RECOVERY_US);
        let reaches = |bridge, end| {
            is_far(bridge, end)
                && self.net.is_sound_since(bridge, end, since_us)
                && self.can_meet_since(bridge, end, since_us)
        };
        self.running().find(|bridge| is_sound(*bridge) && reaches(*bridge, one) && reaches(*bridge, other))
    }
}
