//! Members that have announced a restart. Their process is away, so this node watches their machine.
//!
//! A machine that shuts down sends the same announcement as a daemon that restarts. A machine that runs refuses connections, and
//! that ends a probe. A machine that is silent, for this node and two probers in two rounds, is suspect: its endpoints get no
//! traffic. It is not down before its maintenance window ends.
//!
//! Its heartbeats have ended, so a node that has probed it mostly does so again soon. So a few nodes watch the
//! machine, whatever the size of the cluster.

use rand::RngExt as _;

use super::decision::Standing;
use super::probe::Probe;
use super::{Detector, PROBES_MAX, Trigger, ping};
use crate::node::context::Context;
use crate::node::members::member_list::{MemberList, MemberRef};
use crate::node::time::Now;
use crate::node::timer_table::Alarm;
use crate::record::Status;

/// One probe in so many has no successor.
const PROBES_IN_A_ROW: u32 = 12;
/// Probes of one node in a period of heartbeats. So the second round costs no time, compared with a missing heartbeat.
const PROBES_PER_PERIOD: u32 = 3;

impl Detector {
    /// Starts a probe of the machine of a member in its maintenance window.
    pub(super) fn watch_machine(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        member: MemberRef<'_>,
        trigger: Trigger,
    ) {
        let target = member.swim.identity.id;
        // A forged refusal keeps the member ready until its window ends, and no longer.
        if trigger == Trigger::Refusal {
            return self.stop(target);
        }
        // Without its process, the member could not refute a suspicion that only a broken link has caused.
        let is_needless = member.status == Status::Suspect || members.is_unreached(target) || self.is_probing(target);
        if is_needless || self.probes.len() >= PROBES_MAX || !self.health.is_reliable(now) {
            return;
        }
        let trips = members.trip(target);
        if !core.rng.random_ratio(1, PROBES_IN_A_ROW) {
            let next = now.mono + core.config.probe_period / PROBES_PER_PERIOD + trips;
            core.timers.set(next, Alarm::HeartbeatMissing(target));
        }
        self.probes.insert(target, Probe::new(core, now, member.swim.identity, Standing::Restarting));
        ping(core, members, member.swim.identity);
        self.connect(core, members, target);
        self.take_step(core, members, now, target);
    }
}
