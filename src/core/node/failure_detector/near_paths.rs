//! Near paths: which members of its own region this node does not reach itself, although they are ready.
//!
//! Heartbeats and foca's pings use each path anyway, so a cluster without a fault sends nothing here. A check begins when the connection
//! of a probe has timed out. Only members with enabled endpoints are checked, as no traffic goes to the others.
//!
//! A check ends with the first ack, or with any answer of the member's kernel over TCP. A member that answers none of [`PINGS`] pings and
//! none of [`CONNECTIONS`] connections is unreached, and `direct_paths` watches it from then on. That takes 4 s, much longer than between
//! regions: a near member is mostly silent because it is paused, or because a download fills its link.
//!
//! One fault often breaks several paths, as between two racks. So a node that has found a broken path checks all its near paths.

use std::collections::BTreeMap;
use std::time::Duration;

use super::decision::Tcp;
use super::{Detector, is_active, lately, ping, tcp_result};
use crate::node::context::{Context, RpcPurpose};
use crate::node::endpoints::store::EndpointStore;
use crate::node::events::RpcError;
use crate::node::members::member_list::MemberList;
use crate::node::mutants::Mutant;
use crate::node::time::{Instant, Now};
use crate::node::timer_table::Alarm;
use crate::record::network::EndpointState;
use crate::record::{NodeId, Status};
use crate::wire::rpc::Request;

/// Time between two pings.
const PAUSE: Duration = Duration::from_millis(100);
/// Unanswered pings after which a member is unreached. With 30 % loss, one check in 10¹¹ loses them all.
const PINGS: u32 = 40;
/// So many of them have to follow the last time at which the silence had another explanation.
const LAST_PINGS: u32 = 15;
/// Unanswered pings before the first connection.
const PINGS_BEFORE_CONNECTION: u32 = 3;
/// Connections that have to time out. They decide alone if UDP is blocked.
const CONNECTIONS: u32 = 2;
/// The kernel repeats a lost SYN after a second.
const CONNECTION_TIMEOUT: Duration = Duration::from_millis(1_200);
/// Members that are pinged in one step, at most. The other checks wait.
const STEP_PINGS_MAX: usize = 32;
/// Connections under way at once, at most.
const CONNECTIONS_MAX: usize = 12;
/// The shortest time between two checks of all paths.
const REST: Duration = Duration::from_secs(30);

/// What a member has left unanswered.
#[derive(Debug, Default)]
struct Check {
    pings: u32,
    connections: u32,
}

impl Check {
    /// The silence has another explanation at the moment. The check does not start over, or it would never end for a member that is
    /// often suspect because of its broken paths.
    fn hold(&mut self) {
        self.pings = self.pings.min(PINGS - LAST_PINGS);
        self.connections = self.connections.min(CONNECTIONS - 1);
    }

    const fn has_failed(&self) -> bool {
        self.pings >= PINGS && self.connections >= CONNECTIONS
    }
}

/// The checks under way.
#[derive(Debug, Default)]
pub(super) struct NearPaths {
    checks: BTreeMap<NodeId, Check>,
    /// All paths are not checked again before this time.
    rests_until: Instant,
}

pub(super) fn has_enabled_endpoint(tables: &EndpointStore, id: NodeId) -> bool {
    tables
        .endpoints_of(id)
        .any(|(_, body)| body.endpoint().is_ok_and(|endpoint| endpoint.state == EndpointState::Enabled))
}

impl NearPaths {
    /// Checks the path to a member if it needs that.
    fn check(&mut self, core: &mut Context, members: &MemberList, tables: &EndpointStore, now: Now, id: NodeId) {
        let is_wanted =
            core.config.avoid_broken_links && !members.is_remote(id) && !core.config.has(Mutant::NoNearChecks);
        let is_known = members.is_unreached(id) || self.checks.contains_key(&id);
        if is_wanted && !is_known && has_enabled_endpoint(tables, id) {
            self.checks.insert(id, Check::default());
            // A late ack of the probe ends most checks before their first ping.
            core.timers.set_by(now.mono + PAUSE, Alarm::NearPaths);
        }
    }

    /// A member has answered this node itself.
    pub(super) fn answered(&mut self, id: NodeId) {
        self.checks.remove(&id);
    }

    fn send_probes(&mut self, core: &mut Context, members: &MemberList, due: &[NodeId]) {
        for id in due.iter().take(STEP_PINGS_MAX) {
            let (Some(check), Some(to)) = (self.checks.get_mut(id), members.identity(*id)) else { continue };
            ping(core, members, to);
            check.pings = check.pings.saturating_add(1);

            let purpose = RpcPurpose::NearPath(*id);
            let needs_connection = check.pings >= PINGS_BEFORE_CONNECTION
                && check.connections < CONNECTIONS
                && core.rpcs_to(*id).all(|open| *open != purpose);
            let open = core.rpcs().filter(|open| matches!(open, RpcPurpose::NearPath(_))).count();
            if needs_connection && open < CONNECTIONS_MAX {
                let request = Request::Alive { suspicion: None, challenge: None };
                core.rpc(to.addr, Some(*id), purpose, &request, CONNECTION_TIMEOUT + members.trip(*id));
            }
        }
    }
}

impl Detector {
    /// The result of the connection of a probe. Its timeout is too short to count for a check.
    pub(in crate::node) fn probe_connected<T>(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        tables: &EndpointStore,
        now: Now,
        id: NodeId,
        outcome: &Result<T, RpcError>,
    ) {
        match tcp_result(outcome) {
            Tcp::Timeout => self.near_paths.check(core, members, tables, now, id),
            Tcp::NotSent | Tcp::Pending => {}
            Tcp::NotTried | Tcp::Refused | Tcp::Unresponsive => self.near_paths.answered(id),
        }
    }

    /// The result of the connection of a check.
    pub(in crate::node) fn near_path_connected<T>(&mut self, id: NodeId, outcome: &Result<T, RpcError>) {
        let Some(check) = self.near_paths.checks.get_mut(&id) else { return };
        match tcp_result(outcome) {
            Tcp::Timeout => check.connections += 1,
            Tcp::NotSent | Tcp::Pending => {}
            Tcp::NotTried | Tcp::Refused | Tcp::Unresponsive => self.near_paths.answered(id),
        }
    }

    /// The next step of all checks. Returns the members that are unreached from now on.
    pub(in crate::node) fn check_near_paths(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        tables: &EndpointStore,
        now: Now,
    ) -> Vec<NodeId> {
        // A node that is late, hears no member or has a full link knows nothing about single paths.
        let can_judge = self.health.is_reliable(now)
            && self.health.last_heard() > lately(core, now)
            && !self.spares_link(core, now);
        let near = &mut self.near_paths;
        near.checks.retain(|id, _| core.phase.is_member() && is_active(members, *id) && !members.is_unreached(*id));

        let mut failed = Vec::new();
        let mut due = Vec::new();
        for (id, check) in &mut near.checks {
            // A suspect may have failed, and so may a machine whose daemon is away.
            let is_ready = members.get(*id).is_some_and(|member| member.status == Status::Ready)
                && members.maintenance_until(*id) <= now.mono;
            if !can_judge || !is_ready {
                check.hold();
            } else if check.has_failed() {
                failed.push(*id);
            } else {
                due.push(*id);
            }
        }
        near.send_probes(core, members, &due);

        if !failed.is_empty() && now.mono >= near.rests_until {
            near.rests_until = now.mono + REST;
            for member in members.iter_active() {
                near.check(core, members, tables, now, member.swim.identity.id);
            }
        }
        for id in &failed {
            near.checks.remove(id);
        }
        if !near.checks.is_empty() {
            core.timers.set(now.mono + PAUSE, Alarm::NearPaths);
        }

        failed.retain(|id| has_enabled_endpoint(tables, *id));
        for id in &failed {
            self.paths.watch_near(core, now, *id);
        }
        failed
    }
}
