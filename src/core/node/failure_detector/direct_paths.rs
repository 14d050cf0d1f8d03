//! Direct paths: which far members this node does not reach itself, although they are ready.
//!
//! If the link between two regions fails while a third region reaches both, no member is down. But requests over that link fail.
//! So a node that misses a far member checks its path to each far member. Its neighbours do the same when they are asked to probe
//! that member: they share the path.
//!
//! A check ends with the first ack, or with any answer of the member's kernel over TCP. A member that answers none of
//! [`PINGS`] pings and no connection is *unreached*. With 20 % loss, that happens to one check in 10⁹. An unreached member is
//! pinged slowly, until it acks [`ACKS`] pings in a row. The same holds for a near member that `near_paths` has found unreached.
//!
//! The result stays on this node. It changes no status.

use std::collections::BTreeMap;
use std::time::Duration;

use super::decision::Tcp;
use super::near_paths::has_enabled_endpoint;
use super::{Detector, ping, tcp_result, timeouts};
use crate::node::context::{Context, RpcPurpose};
use crate::node::endpoints::store::EndpointStore;
use crate::node::events::RpcError;
use crate::node::members::member::SwimState;
use crate::node::members::member_list::MemberList;
use crate::node::time::{Instant, Now, times};
use crate::node::timer_table::Alarm;
use crate::record::NodeId;
use crate::wire::rpc::{Liveness, Request};

/// Unanswered pings after which a member is unreached.
const PINGS: u32 = 20;
/// Unanswered pings after which no probe waits for the member's report.
const SILENT_PINGS: u32 = 3;
/// Acks in a row after which an unreached member is reached again.
const ACKS: u32 = 3;
/// Time between two pings, once the first ack is overdue.
const PAUSE: Duration = Duration::from_millis(30);
/// The shortest time between two pings of an unreached member.
const SLOW_PAUSE: Duration = Duration::from_millis(500);
/// Each member adds this time to the slow pause, and to the pause between two checks of all paths. So either sends a hundred pings
/// a second at most.
const SHARE: Duration = Duration::from_millis(10);
/// Pings in one step, at most.
const STEP_PINGS_MAX: usize = 64;
/// TCP probes under way at once, at most.
const CONNECTIONS_MAX: usize = 12;

/// The check of the path to one member.
#[derive(Debug)]
struct Check {
    began: Instant,
    next_ping: Instant,
    /// Pings since the last ack.
    unanswered: u32,
    /// Acks in a row.
    acks: u32,
    /// When the answers to [`SILENT_PINGS`] pings are overdue, and those to all [`PINGS`].
    silent_from: Option<Instant>,
    lost_from: Option<Instant>,
    tcp: Tcp,
    /// The member is near, so it is watched only while it has an enabled endpoint.
    is_near: bool,
}

impl Check {
    const fn new(now: Now) -> Self {
        let (began, next_ping, tcp) = (now.mono, now.mono, Tcp::NotTried);
        Self { began, next_ping, unanswered: 0, acks: 0, silent_from: None, lost_from: None, tcp, is_near: false }
    }

    /// Notes a ping, whose ack takes `wait` at most.
    fn pinged(&mut self, now: Now, wait: Duration, slow_pause: Duration) {
        if self.unanswered > 0 {
            self.acks = 0;
        }
        self.unanswered = self.unanswered.saturating_add(1);
        let overdue = now.mono + wait;
        if self.unanswered == SILENT_PINGS {
            self.silent_from.get_or_insert(overdue);
        }
        if self.unanswered == PINGS {
            self.lost_from.get_or_insert(overdue);
        }
        self.next_ping = match self.unanswered {
            1 | PINGS => overdue,
            _ if self.lost_from.is_some() => now.mono + slow_pause.max(wait),
            _ => now.mono + PAUSE,
        };
    }

    fn has_failed(&self, now: Now) -> bool {
        self.tcp == Tcp::Timeout && self.lost_from.is_some_and(|from| now.mono >= from)
    }
}

/// Whether a broken path to this member counts. Without `avoid_broken_links`, it has to be far for certain: a neighbour behind a closed port
/// is never measured, and so seems far as soon as any member is.
fn may_be_avoided(core: &Context, members: &MemberList, id: NodeId) -> bool {
    core.config.avoid_broken_links || members.is_remote(id) && members.measured_rtt(id).is_some()
}

/// The checks under way, and those of unreached members.
#[derive(Debug, Default)]
pub(super) struct DirectPaths {
    checks: BTreeMap<NodeId, Check>,
    /// All paths are not checked again before this time.
    rests_until: Instant,
}

impl DirectPaths {
    /// Checks the path to a far member, unless that is under way.
    pub(super) fn check(&mut self, core: &mut Context, now: Now, id: NodeId) {
        self.checks.entry(id).or_insert_with(|| {
            core.timers.set_by(now.mono, Alarm::DirectPaths);
            Check::new(now)
        });
    }

    /// Pings a near member that is unreached from now on, until it answers.
    pub(super) fn watch_near(&mut self, core: &mut Context, now: Now, id: NodeId) {
        let since = Some(now.mono);
        let lost =
            Check { unanswered: PINGS, silent_from: since, lost_from: since, tcp: Tcp::Timeout, ..Check::new(now) };
        self.checks.insert(id, Check { is_near: true, ..lost });
        core.timers.set_by(now.mono + PAUSE, Alarm::DirectPaths);
    }

    /// This node or a neighbour has missed the far member `missed`: checks the paths to all far members.
    pub(super) fn check_all(&mut self, core: &mut Context, members: &MemberList, now: Now, missed: NodeId) {
        self.check(core, now, missed);
        if now.mono < self.rests_until {
            return;
        }
        let ids = members.iter_active().map(|member| member.swim.identity.id);
        let far: Vec<_> = ids.filter(|id| members.is_remote(*id)).collect();
        self.rests_until = now.mono + core.config.probe_period + times(SHARE, far.len());
        far.into_iter().for_each(|id| self.check(core, now, id));
    }

    /// Whether the member has missed a ping of the present check.
    pub(super) fn is_overdue(&self, id: NodeId) -> bool {
        self.checks.get(&id).is_some_and(|check| check.unanswered > 1 || check.silent_from.is_some())
    }

    /// Whether the member has missed several.
    pub(super) fn is_silent(&self, now: Now, id: NodeId) -> bool {
        self.checks.get(&id).and_then(|check| check.silent_from).is_some_and(|from| now.mono >= from)
    }

    /// This process was stopped, and has missed the acks meanwhile.
    pub(super) fn restart(&mut self, members: &MemberList) {
        self.checks.retain(|id, _| members.is_unreached(*id));
    }
}

impl Detector {
    /// A member has acked a ping.
    pub(in crate::node) fn path_acked(&mut self, core: &mut Context, members: &MemberList, now: Now, id: NodeId) {
        self.near_paths.answered(id);
        if !members.is_unreached(id) {
            self.paths.checks.remove(&id);
        } else if let Some(check) = self.paths.checks.get_mut(&id) {
            (check.unanswered, check.acks, check.next_ping) = (0, check.acks + 1, now.mono);
            core.timers.set_by(now.mono, Alarm::DirectPaths);
        }
    }

    /// The result of a TCP probe of a member.
    pub(in crate::node) fn path_connected<T>(
        &mut self,
        core: &mut Context,
        now: Now,
        id: NodeId,
        outcome: &Result<T, RpcError>,
    ) {
        let Some(check) = self.paths.checks.get_mut(&id) else { return };
        match tcp_result(outcome) {
            Tcp::Timeout => check.tcp = Tcp::Timeout,
            Tcp::NotSent | Tcp::Pending => return check.tcp = Tcp::NotTried,
            // The kernel has answered. Only the process, or UDP, has a problem.
            Tcp::NotTried | Tcp::Refused | Tcp::Unresponsive => check.acks = ACKS,
        }
        core.timers.set_by(now.mono, Alarm::DirectPaths);
    }

    /// The next step of all checks. Returns the members that are unreached from now on (`true`), or no longer.
    pub(in crate::node) fn check_paths(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        tables: &EndpointStore,
        now: Now,
    ) -> Vec<(NodeId, bool)> {
        let mut changes = Vec::new();
        let (checks, health) = (&mut self.paths.checks, &self.health);
        checks.retain(|id, check| {
            let Some(swim) = members.swim(*id).filter(SwimState::is_active) else { return false };
            let is_needless = check.is_near && check.next_ping <= now.mono && !has_enabled_endpoint(tables, *id);
            let is_over = check.acks >= ACKS || is_needless || !core.phase.is_member();
            // A suspect may have failed, and a node that hears no member knows nothing about single paths.
            let is_certain = swim.liveness == Liveness::Alive && health.is_reliable(now);
            let is_lost = check.has_failed(now) && is_certain && health.last_heard() > check.began;
            let was_unreached = members.is_unreached(*id);
            let is_unreached = !is_over && (was_unreached || is_lost && may_be_avoided(core, members, *id));
            changes.extend((is_unreached != was_unreached).then_some((*id, is_unreached)));
            !is_over
        });
        if !self.spares_link(core, now) {
            self.paths.send_probes(core, members, now);
        } else if !self.paths.checks.is_empty() {
            core.timers.set(now.mono + SLOW_PAUSE, Alarm::DirectPaths);
        }
        changes
    }
}

impl DirectPaths {
    /// Sends the pings that are due, the most overdue first, and sets the alarm for the next step.
    fn send_probes(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        let slow_pause = SLOW_PAUSE + times(SHARE, self.checks.len());
        let mut connections = core.rpcs().filter(|purpose| matches!(purpose, RpcPurpose::DirectPath(_))).count();
        let mut due: Vec<_> = self.checks.iter_mut().filter(|(_, check)| check.next_ping <= now.mono).collect();
        due.sort_by_key(|(_, check)| check.next_ping);
        for (id, check) in due.into_iter().take(STEP_PINGS_MAX) {
            let (Some(to), trip) = (members.identity(*id), members.trip(*id)) else { continue };
            ping(core, members, to);
            check.pinged(now, core.config.probe_rtt_min + trip, slow_pause);
            if check.unanswered >= SILENT_PINGS && check.tcp == Tcp::NotTried && connections < CONNECTIONS_MAX {
                let timeout = timeouts::connection(&core.config, trip, Duration::ZERO, false);
                let request = Request::Alive { suspicion: None, challenge: None };
                if core.rpc(to.addr, Some(*id), RpcPurpose::DirectPath(*id), &request, timeout) {
                    (check.tcp, connections) = (Tcp::Pending, connections + 1);
                }
            }
            // A member that waits for its TCP probe, or for the end of a suspicion, is judged soon after.
            let may_be_marked = may_be_avoided(core, members, *id) && !members.is_unreached(*id);
            if may_be_marked && check.lost_from.is_some_and(|from| from <= now.mono) {
                check.next_ping = check.next_ping.min(now.mono + core.config.probe_period);
            }
        }
        if let Some(next) = self.checks.values().map(|check| check.next_ping).min() {
            core.timers.set(if next > now.mono { next } else { now.mono + PAUSE }, Alarm::DirectPaths);
        }
    }
}
