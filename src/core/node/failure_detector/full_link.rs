//! Quiet probes: while a probe could decide nothing, it sends only a few pings.
//!
//! A round costs some 3 KB in 75 ms, and each late ack starts a probe. On a slow link these packets keep the queue full, so all acks stay
//! late. With a [`late_answer`](crate::node::Config::late_answer), a probe therefore asks no prober and opens no connection:
//!
//! | if | for |
//! |---|---|
//! | the target is suspect already | the target's time to answer, without the last round |
//! | the target has refuted its last suspicion late | the additional rounds that it gets for its false alarms |
//! | this node's own link is full, or busy with the first sync | `alone_timeout` at most |
//!
//! The first two rows delay no decision. In the third row, the reports of probers would come too late for their round, and other members
//! miss a failed target meanwhile. An ICMP refusal ends the quiet.
//!
//! A node in the third row also answers only the first of several pings in a row.

use super::decision::Stage;
use super::history::History;
use super::local_health::LATE_MEMBERS;
use super::{Detector, PROBES_MAX, Probe, timeouts};
use crate::node::context::Context;
use crate::node::members::member_list::MemberList;
use crate::node::time::{Instant, Now};
use crate::node::timer_table::Alarm;
use crate::record::NodeId;

impl Probe {
    /// Whether its rounds have begun.
    const fn has_begun(&self) -> bool {
        self.request_nonce != 0 || self.failed_rounds > 0
    }

    /// Whether pings tell too little. For example, only a handshake shows which of two members has an address.
    fn needs_tcp(&self, members: &MemberList) -> bool {
        let has_no_udp = members.get(self.target.id).is_some_and(|member| member.tcp_only);
        self.icmp_refused || self.is_away || has_no_udp || members.active_with(self.target.addr).count() > 1
    }

    /// The rounds whose place the quiet takes. A target that only other members reach needs real rounds, with other probers.
    fn quiet_rounds(&self, history: &History, now: Now) -> u32 {
        if self.is_relayed { 0 } else { history.late_alarms(self.target.id, now.mono) }
    }
}

impl Detector {
    /// Whether this node's link is full, or may be so because of the first sync.
    pub(in crate::node) fn spares_link(&self, core: &Context, now: Now) -> bool {
        !core.config.late_answer.is_zero() && (!core.phase.is_joined() || self.health.is_congested(now))
    }

    /// Others have suspected this node. If it misses several members itself, its own probes may be what fills its link.
    pub(in crate::node) fn suspected(&mut self, members: &MemberList, now: Now) {
        self.health.suspected();
        let is_missed = |probe: &&Probe| !probe.is_away && members.suspicion(probe.target).is_none();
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

    /// Keeps a probe quiet if it has a reason. Returns whether it does so; then its alarm is set.
    pub(super) fn stays_quiet(&mut self, core: &mut Context, members: &MemberList, now: Now, target: NodeId) -> bool {
        let until = self.quiet_until(core, members, now, target);
        let Some(probe) = self.probes.get_mut(&target) else { return false };

        if let Some(until) = until.filter(|until| now.mono < *until && !probe.needs_tcp(members)) {
            if let Some(suspicion) = members.suspicion(probe.target).filter(|_| !probe.has_begun()) {
                (probe.stage, probe.suspected) = (Stage::Suspected, suspicion.incarnation);
            }
            probe.is_quiet = true;
            let pause = timeouts::quiet_pause(&core.config, probe.stage, probe.tick);
            core.timers.set(until.min(now.mono + pause), Alarm::Probe(target));
        } else if std::mem::take(&mut probe.is_quiet) && !probe.has_begun() {
            probe.tick = 1;
            if probe.stage == Stage::Probing {
                probe.failed_rounds = probe.quiet_rounds(&self.history, now);
            }
        }
        probe.is_quiet
    }

    /// The end of the latest reason in the table above.
    fn quiet_until(&self, core: &Context, members: &MemberList, now: Now, target: NodeId) -> Option<Instant> {
        let probe = self.probes.get(&target).filter(|_| !core.config.late_answer.is_zero())?;
        let for_link = self.spares_link(core, now).then_some(probe.started + core.config.alone_timeout);
        if probe.has_begun() {
            return for_link;
        }
        if members.suspicion(probe.target).is_some() {
            return Some(probe.last_period(core, members));
        }
        let rounds = probe.pace().rounds(&core.config, probe.quiet_rounds(&self.history, now));
        for_link.max(Some(probe.started + rounds))
    }
}
