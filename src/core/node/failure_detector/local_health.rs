//! Local health (Lifeguard): does this node itself work well enough to judge others?
//!
//! Inputs: round trips and missed acks of probes, late timers, authentic datagrams, wall clocks of other members.
//! Outputs: the probe time-out, whether this node's reports are reliable, whether its link is full, and [`Health`] for the operator.
//!
//! The health score (0 to [`Health::SCORE_MAX`]) rises when this node misses acks that others get, and falls
//! with each ack. It is for operators: time-outs follow the round trips. Clock differences only cause a warning ([`Degraded::ClockSkew`]):
//! a compromised member can lie about its own.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use crate::node::config::Config;
use crate::node::events::{Degraded, Health};
use crate::node::members::distances::NEAR;
use crate::node::time::{Instant, Now, micros};
use crate::record::NodeId;

/// How long a node that hears members may get no answer. Most of its members may have died, and then its probes fail for a while.
const UNANSWERED_MAX: Duration = Duration::from_secs(10);
/// A timer that is later than this shows that the process was stopped.
pub(in crate::node) const LATE: Duration = Duration::from_millis(200);
/// How long a node is unreliable after a late timer.
const SLOW: Duration = Duration::from_secs(2);
/// Consecutive probes that were answered over TCP only. Then UDP is blocked here.
const TCP_ONLY_MAX: u32 = 6;
/// If the acks of so many members are late in a row, the cause is this node's link.
pub(super) const LATE_MEMBERS: usize = 3;
/// Members whose clocks are remembered.
const CLOCKS_MAX: usize = 9;
/// Difference between two wall clocks that matters, in seconds.
const CLOCK_SKEW_S: u64 = 10;

/// Local health, and the round trips that time-outs are made from.
#[derive(Debug, Default)]
pub(in crate::node) struct LocalHealth {
    score: u32,
    /// Smoothed round trip and its deviation, in microseconds (RFC 6298, in integers).
    rtt_us: Option<(u64, u64)>,
    /// The members whose acks were late, since the last ack that was not.
    late_members: BTreeSet<NodeId>,
    congested_until: Instant,
    /// When an ack has last come as fast as within a region.
    near_ack: Option<Instant>,
    heard: Instant,
    /// When a member last answered a message of this node.
    answered: Instant,
    /// Two nonces of this node, the earlier nonce first, and when it has sent the later nonce.
    nonces: ([Option<u32>; 2], Instant),
    isolated: bool,
    /// When that has last changed.
    isolation_changed: Instant,
    slow_until: Instant,
    tcp_only_acks: u32,
    clocks: VecDeque<(NodeId, i64)>,
    /// Time of the last check, for [`LocalHealth::report`].
    checked: Instant,
}

impl LocalHealth {
    fn worsen(&mut self, by: u32) {
        self.score = (self.score + by).min(Health::SCORE_MAX);
    }

    /// A probe was acked.
    pub(in crate::node) fn acked(&mut self, rtt: Duration) {
        let rtt_us = micros(rtt);
        self.score = self.score.saturating_sub(1);
        self.tcp_only_acks = 0;
        self.rtt_us = Some(match self.rtt_us {
            None => (rtt_us, rtt_us / 2),
            Some((mean, deviation)) => ((7 * mean + rtt_us) / 8, (3 * deviation + mean.abs_diff(rtt_us)) / 4),
        });
    }

    /// Time-out of a direct probe.
    pub(in crate::node) fn probe_timeout(&self, config: &Config) -> Duration {
        let (floor, ceiling) = (config.probe_rtt_min, config.probe_rtt);
        let measured = self.rtt_us.map(|(mean, deviation)| Duration::from_micros(mean + 4 * deviation));
        measured.unwrap_or(ceiling).clamp(floor.min(ceiling), ceiling)
    }

    /// Too few indirect probers answered this node.
    pub(super) fn lacked_quorum(&mut self) {
        self.worsen(1);
    }

    /// Another member reached a target that this node did not reach.
    pub(super) fn missed_ack(&mut self) {
        self.worsen(1);
    }

    /// This node was suspected by others.
    pub(super) fn suspected(&mut self) {
        self.worsen(1);
    }

    /// A target answered over TCP only.
    pub(super) fn acked_over_tcp(&mut self) {
        self.tcp_only_acks = self.tcp_only_acks.saturating_add(1);
    }

    /// A timer fired `late` after its deadline. Returns whether the process was stopped.
    pub(in crate::node) fn woken(&mut self, now: Now, late: Duration) -> bool {
        let is_late = late > LATE;
        if is_late {
            self.worsen(2);
            self.slow_until = now.mono + SLOW;
            self.checked = now.mono;
        }
        is_late
    }

    /// The ack of a heartbeat has taken `rtt`. The way to its member takes up to `usual`.
    pub(in crate::node) fn heartbeat_acked(&mut self, now: Now, from: NodeId, rtt: Duration, usual: Duration) {
        if rtt <= NEAR {
            self.near_ack = Some(now.mono);
        }
        if rtt <= usual + LATE {
            return self.late_members.clear();
        }
        self.late_members.insert(from);
        if self.late_members.len() >= LATE_MEMBERS {
            self.congested(now);
        }
    }

    /// Whether a packet has passed this node's link without a wait a moment ago.
    pub(super) fn has_near_ack(&self, now: Now) -> bool {
        self.near_ack.is_some_and(|at| now.mono < at + SLOW)
    }

    /// Packets wait in the queues of this node's link.
    pub(super) fn congested(&mut self, now: Now) {
        self.late_members.clear();
        self.congested_until = now.mono + SLOW;
    }

    /// Whether this node's link was full a moment ago.
    pub(super) fn is_congested(&self, now: Now) -> bool {
        now.mono < self.congested_until
    }

    /// An authentic message has arrived. That ends no isolation: a node that cannot send still hears members that search for it.
    pub(in crate::node) const fn heard(&mut self, now: Now) {
        self.heard = now.mono;
    }

    /// A member has answered a message of this node. Returns whether this node was isolated until now.
    pub(super) fn answered(&mut self, now: Now) -> bool {
        (self.heard, self.answered) = (now.mono, now.mono);
        let was_isolated = std::mem::take(&mut self.isolated);
        if was_isolated {
            self.isolation_changed = now.mono;
        }
        was_isolated
    }

    /// This node has got to this nonce.
    pub(super) fn note_nonce(&mut self, now: Now, nonce: u32) {
        let ([_, later], at) = self.nonces;
        if now.mono >= at + UNANSWERED_MAX / 2 {
            self.nonces = ([later, Some(nonce)], now.mono);
        }
    }

    /// Answers to earlier nonces are over five seconds late, and do not show that this node can send.
    pub(super) const fn first_recent_nonce(&self) -> Option<u32> {
        self.nonces.0[0]
    }

    /// When the last authentic message arrived.
    pub(in crate::node) const fn last_heard(&self) -> Instant {
        self.heard
    }

    /// Whether no member has answered for long, although this process has run. Then it does not help that this node hears some.
    pub(super) fn is_unanswered(&self, now: Now) -> bool {
        now.mono > self.answered + UNANSWERED_MAX && self.is_reliable(now)
    }

    /// When an isolation of this node has last begun or ended.
    pub(in crate::node) const fn isolation_changed(&self) -> Instant {
        self.isolation_changed
    }

    /// No member answers this node.
    pub(super) const fn isolate(&mut self, now: Now) {
        if !self.isolated {
            (self.isolated, self.isolation_changed) = (true, now.mono);
        }
    }

    /// The wall clock of `member` is so many seconds ahead of this node's (negative: behind).
    pub(in crate::node) fn note_clock(&mut self, member: NodeId, difference_s: i64) {
        self.clocks.retain(|(id, _)| *id != member);
        if self.clocks.len() >= CLOCKS_MAX {
            self.clocks.pop_front();
        }
        self.clocks.push_back((member, difference_s));
    }

    /// Checks the time, and drops clocks of nodes that are no longer members.
    pub(super) fn refresh(&mut self, now: Now, is_member: impl Fn(NodeId) -> bool) {
        self.checked = now.mono;
        self.clocks.retain(|(id, _)| is_member(*id));
    }

    /// Whether this node's wall clock differs from the median of the known ones: more than half are ahead of it, or more than
    /// half are behind. So clocks that drift apart do not make an exact one between them look wrong. Of two clocks that
    /// differ, each may be wrong.
    fn is_clock_skewed(&self) -> bool {
        let skewed = || self.clocks.iter().filter(|(_, difference_s)| difference_s.unsigned_abs() >= CLOCK_SKEW_S);
        let ahead = skewed().filter(|(_, difference_s)| *difference_s > 0).count();
        let behind = skewed().count() - ahead;
        2 * ahead.max(behind) > self.clocks.len()
    }

    pub(in crate::node) const fn is_isolated(&self) -> bool {
        self.isolated
    }

    pub(in crate::node) const fn is_udp_blocked(&self) -> bool {
        self.tcp_only_acks >= TCP_ONLY_MAX
    }

    /// Whether other members may rely on this node's report that a target does not answer.
    pub(in crate::node) fn is_reliable(&self, now: Now) -> bool {
        !self.isolated && now.mono >= self.slow_until
    }

    /// When this node is reliable again, if it was late.
    pub(super) const fn reliable_from(&self) -> Instant {
        self.slow_until
    }

    /// Health as of the last check.
    pub(in crate::node) fn report(&self) -> Health {
        let reasons = Degraded::ALL
            .into_iter()
            .filter(|reason| match reason {
                Degraded::Isolated => self.isolated,
                Degraded::UdpBlocked => self.is_udp_blocked(),
                Degraded::Slow => self.checked < self.slow_until,
                Degraded::ClockSkew => self.is_clock_skewed(),
            })
            .collect();
        Health { score: self.score, reasons }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Now = Now { mono: Instant::from_micros(10_000_000), unix_ms: 0 };

    #[test]
    fn probe_timeout_follows_round_trips_within_the_profile() {
        let config = Config::patient();
        let (floor, ceiling) = (config.probe_rtt_min, config.probe_rtt);
        let mut health = LocalHealth::default();
        assert_eq!(health.probe_timeout(&config), ceiling, "no round trip is known");
        (0..20).for_each(|_| health.acked(Duration::from_micros(500)));
        assert_eq!(health.probe_timeout(&config), floor);
        health.worsen(1);
        assert_eq!(health.probe_timeout(&config), floor, "the score has no effect");
        (0..20).for_each(|_| health.acked(Duration::from_millis(60)));
        let timeout = health.probe_timeout(&config);
        assert!((Duration::from_millis(60)..ceiling).contains(&timeout), "{timeout:?}");
        health.acked(Duration::from_secs(10));
        assert_eq!(health.probe_timeout(&config), ceiling);
    }

    #[test]
    fn score_stays_within_its_bounds() {
        let mut health = LocalHealth::default();
        (0..100).for_each(|_| health.lacked_quorum());
        assert_eq!(health.report().score, Health::SCORE_MAX);
        (0..100).for_each(|_| health.acked(Duration::from_micros(1)));
        assert_eq!(health.report().score, 0);
    }

    #[test]
    fn late_node_is_unreliable_for_a_while() {
        let mut health = LocalHealth::default();
        assert!(!health.woken(NOW, LATE));
        assert!(health.woken(NOW, LATE + Duration::from_micros(1)));
        assert!(!health.is_reliable(NOW));
        assert_eq!(health.report().reasons, [Degraded::Slow]);
        let later = Now { mono: NOW.mono + SLOW, ..NOW };
        assert!(health.is_reliable(later));
        health.refresh(later, |_| true);
        assert_eq!(health.report().reasons, []);
    }

    #[test]
    fn link_is_congested_after_late_acks_of_three_members_in_a_row() {
        let is_congested = |acks: &[(u8, u64)]| {
            let mut health = LocalHealth::default();
            for (member, excess_ms) in acks {
                health.heartbeat_acked(
                    NOW,
                    NodeId::from_bytes([*member; 16]),
                    Duration::from_millis(*excess_ms),
                    Duration::ZERO,
                );
            }
            assert!(health.is_reliable(NOW) && !health.is_congested(Now { mono: NOW.mono + SLOW, ..NOW }));
            health.is_congested(NOW)
        };
        assert!(is_congested(&[(1, 300), (2, 300), (3, 300)]));
        assert!(!is_congested(&[(1, 300), (2, 300), (1, 300)]), "these two may be slow themselves");
        assert!(!is_congested(&[(1, 300), (2, 300), (4, 0), (3, 300)]));
    }

    #[test]
    fn clock_skew_is_reported_when_most_clocks_differ() {
        let mut health = LocalHealth::default();
        let id = |n| NodeId::from_bytes([n; 16]);
        health.note_clock(id(1), 0);
        (0..9).for_each(|_| health.note_clock(id(2), 300));
        assert_eq!(health.report().reasons, []);
        health.note_clock(id(3), 300);
        assert_eq!(health.report().reasons, [Degraded::ClockSkew]);
    }

    #[test]
    fn clock_between_others_that_drift_apart_is_right() {
        let reasons = |differences: &[i64]| {
            let mut health = LocalHealth::default();
            for (n, difference_s) in (1..).zip(differences) {
                health.note_clock(NodeId::from_bytes([n; 16]), *difference_s);
            }
            health.report().reasons
        };
        assert_eq!(reasons(&[30, -30, 0]), []);
        assert_eq!(reasons(&[30, -30]), []);
        assert_eq!(reasons(&[-30, -60, -30]), [Degraded::ClockSkew]);
    }
}
