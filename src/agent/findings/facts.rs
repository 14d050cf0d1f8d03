//! Collects the facts from which findings follow.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::SystemTime;

use gossipd_client::api::{ManagerStatus, NodeCounts};
use gossipd_core::node::{Authorities, CaChange, Health, Member, Node, Now};
use gossipd_core::record::network::{CHECK_FAILURE_LABEL, EndpointState};
use gossipd_core::record::spec::Timestamp;
use gossipd_core::record::{Availability, ClusterId, NodeId, Role, Status};
use gossipd_core::traffic::Server;

use super::address_conflicts::AddressConflicts;
use super::autolock::Autolock;
use super::autoscaling::{self, Autoscaling};
use super::former_address::FormerAddress;
use super::members::Troubled;
use super::named::{Described, Named};
use super::neighbours::Neighbours;
use super::refusals::{Refusals, name};
use super::unconfirmed::Unconfirmed;
use super::versions::Versions;
use super::{broken_links, missing_tables};
use crate::agent::convert::manager_status;
use crate::agent::daemon::token_source::ca_key_on_disk;
use crate::agent::daemon::unattended::SeedState;
use crate::agent::daemon::{Daemon, ServiceError, meetings};
use crate::agent::member_tasks::address_watch::ignored_addresses;
use crate::agent::membership::Membership;
use crate::agent::mutex::lock;
use crate::agent::programs::reports::Reported;
use crate::agent::programs::services_data;
use crate::agent::protocol_task::errors::Stopped;
use crate::agent::protocol_task::messages::IdentityConflict;
use crate::agent::security::lost_managers;
use crate::agent::security::restored::Restore;
use crate::agent::security::settings::Registers;
use crate::agent::time::unix_ms;

/// Wrong failure reports of one member in some ten minutes that are a finding.
const WRONG_REPORTS_MIN: u32 = 30;

/// The facts from which findings follow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::agent) enum Facts {
    /// This node is in no cluster.
    Outside {
        /// How it was removed from its last cluster; `None` if it was not.
        removed: Option<String>,
        /// How its unattended join goes.
        seeds: SeedState,
        /// The mistake that the last reload has found in the configuration.
        config_error: Option<String>,
    },
    /// This node is a member.
    Inside(Box<MemberFacts>),
}

/// The facts about a member and its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::agent) struct MemberFacts {
    pub(super) now_ms: u64,
    pub(super) me: NodeId,
    pub(super) cluster: ClusterId,
    pub(super) role: Role,
    pub(super) availability: Availability,
    pub(super) advertise: SocketAddr,
    /// What is wrong with this node's addresses on this machine.
    pub(super) address_problems: Vec<String>,
    /// Addresses of the configuration that have no effect, with the remedy.
    pub(super) ignored_addresses: Vec<(String, String)>,
    pub(super) former_address: Option<FormerAddress>,
    /// Why registered ports are not watched.
    pub(super) watch_error: Option<String>,
    /// Why the state directory cannot be written; `None` if it can.
    pub(super) write_error: Option<String>,
    /// The database file, if it was missing or empty when the daemon started as a member.
    pub(super) lost_database: Option<PathBuf>,
    /// The mistake that the last reload has found in the configuration.
    pub(super) config_error: Option<String>,
    /// Mistakes in the services directory.
    pub(super) service_errors: Vec<ServiceError>,
    pub(super) failing_checks: FailingChecks,
    /// Addresses of the configuration that cannot be bound.
    pub(super) listen_errors: Vec<String>,
    /// Problems that programs on this machine report, with the remedies.
    pub(super) program_reports: Vec<Reported>,
    /// Local health.
    pub health: Health,
    /// Members list this node as down, and it cannot return yet.
    pub(super) is_held_down: bool,
    /// Members whose clocks are so many milliseconds ahead of this machine's (negative: behind).
    pub(super) clocks: Vec<(String, i64)>,
    /// The lists are complete.
    pub is_complete: bool,
    /// A full-state sync has succeeded.
    pub(super) has_synced: bool,
    /// This node is in a new group that waits for its seeds.
    pub(super) is_forming: bool,
    /// A known address of another member.
    pub(super) contact: Option<SocketAddr>,
    pub(super) versions: Versions,
    pub(super) certificate_expires_at_ms: u64,
    /// The error of the last certificate renewal, if a renewal is due.
    pub(super) renewal_error: Option<String>,
    pub(super) nodes: NodeCounts,
    /// Members that are down.
    pub down: Vec<(NodeId, String)>,
    pub(super) troubled: Troubled,
    pub(super) unconfirmed: Unconfirmed,
    /// Other managers that are reachable. Managers that have left are not counted.
    pub(super) managers_up: Vec<Named>,
    /// Other managers that are down.
    pub(super) managers_down: Vec<Named>,
    pub(super) ca_change: Option<CaRotation>,
    /// Members for which no remaining manager has signed.
    pub(super) not_admitted: Vec<Named>,
    /// Members that run, while their certificates and this node's are refused.
    pub(super) refusals: Refusals,
    /// The last backup of this manager is older than the CA.
    pub(super) is_backup_outdated: bool,
    /// This manager was restored from an old backup.
    pub(super) restore: Option<Restore>,
    /// Members that keep reporting healthy nodes as failed.
    pub(super) false_reporters: Vec<Named>,
    /// Links to members that only other members reach.
    pub(super) broken_links: Described,
    /// Endpoint tables that do not arrive.
    pub(super) missing_tables: Described,
    pub address_conflicts: AddressConflicts,
    pub(super) neighbours: Option<Neighbours>,
    pub(super) autolock: Autolock,
    pub(super) autoscaling: Autoscaling,
    /// Another machine has this node's identity.
    pub(super) conflict: Option<IdentityConflict>,
    /// How full the store for spec entries is.
    pub(super) spec_store_percent: usize,
}

/// A CA rotation in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct CaRotation {
    /// The reason for the rotation.
    pub(super) reason: Option<String>,
    /// Members that have not followed the current phase.
    pub(super) waiting: Vec<Named>,
    /// At least one of them is down.
    pub(super) is_down: bool,
}

impl CaRotation {
    fn of(change: &CaChange, members: &[Member]) -> Self {
        let waiting = || members.iter().filter(|member| change.waiting.contains(&member.swim.identity.id));
        Self {
            reason: change.spec.reason.clone(),
            waiting: waiting().map(Named::of).collect(),
            is_down: waiting().any(|member| member.status == Status::Down),
        }
    }
}

/// Collects the facts.
///
/// # Errors
/// [`Stopped`].
pub(in crate::agent) async fn gather(daemon: &Daemon) -> Result<Facts, Stopped> {
    let Some(membership) = daemon.membership() else { return Ok(outside(daemon)) };
    let known = match known(daemon, &membership).await {
        Ok(known) => known,
        Err(Stopped) => {
            // The node is leaving its cluster, or is being removed. Wait for the end of that.
            let _held = daemon.membership_lock.lock().await;
            match daemon.membership() {
                Some(membership) => known(daemon, &membership).await?,
                None => return Ok(outside(daemon)),
            }
        }
    };
    Ok(Facts::Inside(Box::new(known)))
}

fn outside(daemon: &Daemon) -> Facts {
    Facts::Outside { removed: daemon.removed_by(), seeds: daemon.seed_state(), config_error: daemon.config_error() }
}

/// The protocol core's part of [`MemberFacts`].
struct CoreFacts {
    members: Vec<Member>,
    versions: Versions,
    me: NodeId,
    health: Health,
    clocks: Vec<(String, i64)>,
    cas: Authorities,
    registers: Registers,
    autoscaling: Autoscaling,
    orphaned_rotations: Vec<(Role, Timestamp)>,
    contact: Option<SocketAddr>,
    false_reporters: Vec<NodeId>,
    unconfirmed: Vec<NodeId>,
    spec_store_percent: usize,
    failing_checks: FailingChecks,
    missing_tables: Described,
    address_conflicts: AddressConflicts,
}

impl CoreFacts {
    fn of(node: &Node, now: Now) -> Self {
        let (members, cas) = (node.members(), node.authorities());
        Self {
            autoscaling: Autoscaling {
                forgotten: lost_managers::forgotten(node, &cas.trusted, &members),
                merged: meetings::recent(node, unix_ms(SystemTime::now())),
                keeps_lost_members: node.keeps_lost_members(),
                ..Autoscaling::default()
            },
            orphaned_rotations: autoscaling::orphaned_rotations(node, &members),
            versions: Versions::of(node, &members),
            clocks: differing_clocks(node, &members),
            missing_tables: missing_tables::describe(&node.missing_tables(now), &members),
            address_conflicts: AddressConflicts::of(node, now),
            members,
            me: node.identity().id,
            health: node.health(),
            cas,
            registers: Registers::of(node),
            contact: node.contacts().first().copied(),
            false_reporters: false_reporters(node),
            unconfirmed: node.unconfirmed_suspects(now),
            spec_store_percent: node.spec_store_percent(),
            failing_checks: failing_checks(node),
        }
    }
}

/// This node's endpoints whose health check fails, and that have no enabled [alternative](Server).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FailingChecks {
    /// Each with its reason.
    pub texts: Vec<String>,
    pub services: BTreeSet<String>,
}

fn failing_checks(node: &Node) -> FailingChecks {
    let mut enabled = BTreeSet::new();
    let mut unhealthy = Vec::new();
    for (name, body) in node.endpoints().endpoints_of(node.identity().id) {
        let Ok(endpoint) = body.endpoint() else { continue };
        let server = Server::of((name.owner, name.network), &endpoint);
        match endpoint.state {
            EndpointState::Enabled => enabled.extend(server),
            EndpointState::Unhealthy => unhealthy.push((server, endpoint)),
            EndpointState::Disabled => {}
        }
    }

    let mut failing = FailingChecks::default();
    for (_, endpoint) in unhealthy.into_iter().filter(|(server, _)| server.is_none_or(|it| !enabled.contains(&it))) {
        let Some(failure) = endpoint.labels.get(CHECK_FAILURE_LABEL) else { continue };
        let service = endpoint.service.map(|service| service.name);
        let name = endpoint.task.or_else(|| service.clone()).unwrap_or_default();
        failing.texts.push(format!("{name} ({failure})"));
        failing.services.extend(service);
    }
    failing
}

/// Members whose clocks are so many milliseconds ahead of this machine's (negative: behind).
fn differing_clocks(node: &Node, members: &[Member]) -> Vec<(String, i64)> {
    let ahead_s: BTreeMap<_, _> = node.differing_clocks().into_iter().collect();
    let named = members.iter().filter_map(|member| {
        let ahead_s = ahead_s.get(&member.swim.identity.id)?;
        Some((name(member), ahead_s.saturating_mul(1_000)))
    });
    named.collect()
}

/// Members that have made many wrong failure reports lately.
fn false_reporters(node: &Node) -> Vec<NodeId> {
    let reporters = node.wrong_reporters().into_iter();
    reporters.filter(|(_, count)| *count >= WRONG_REPORTS_MIN).map(|(reporter, _)| reporter).collect()
}

async fn known(daemon: &Daemon, membership: &Membership) -> Result<MemberFacts, Stopped> {
    let asked = membership.core.clock.now();
    let facts = membership.core.query(move |node| CoreFacts::of(node, asked)).await?;
    let CoreFacts { members, versions, me, health, clocks, cas, contact, false_reporters, .. } = facts;
    let Authorities { trusted, change: ca_change } = cas;
    let (trust, now) = (&membership.trust, SystemTime::now());
    let (stored, advertise) = (trust.stored(), membership.addresses().advertise);
    let others = || members.iter().filter(|member| member.swim.identity.id != me);
    let others_listed: Vec<_> = others().collect();
    let (seeds, is_lone_founder) = (daemon.seed_state(), daemon.is_lone_founder());
    let refusals =
        Refusals::among(&others_listed, &trusted, trust, &membership.core.untrusted, seeds.has_newer_manager);
    let token_file = open_token_file(daemon, &facts.registers, trusted).await;
    let is_down = |member: &&&Member| member.status == Status::Down && !refusals.is_explained(member);
    let down = others_listed.iter().filter(is_down).map(|member| (member.swim.identity.id, name(member))).collect();
    let outages = lock(&membership.core.symptoms).flapping.members(asked.mono);
    let is_false_reporter = |member: &&Member| false_reporters.contains(&member.swim.identity.id);
    let lacks = |role, made| trust.tokens().is_ok_and(|own| own.get(role).is_none_or(|token| token.decided < made));
    let lost_token = facts.orphaned_rotations.into_iter().find_map(|(role, made)| lacks(role, made).then_some(role));
    Ok(MemberFacts {
        now_ms: unix_ms(now),
        me,
        cluster: stored.cluster_id,
        role: stored.role,
        availability: availability_of(&members, me),
        advertise,
        address_problems: membership.address_problems(),
        ignored_addresses: ignored_addresses(&stored.options.known(), &daemon.settings),
        former_address: FormerAddress::of(daemon, membership),
        watch_error: membership.ports.why_off(),
        write_error: daemon.state.write_error().await,
        lost_database: daemon.state.read().lost_database(),
        config_error: daemon.config_error(),
        service_errors: daemon.service_errors(),
        failing_checks: facts.failing_checks,
        listen_errors: daemon.listen_errors(),
        program_reports: program_reports(daemon),
        health,
        is_held_down: membership.core.progress().is_held_down,
        clocks,
        is_complete: membership.is_complete(),
        has_synced: membership.core.progress().has_synced,
        is_forming: membership.core.progress().is_forming,
        contact,
        certificate_expires_at_ms: stored.certificate_expires_at_ms,
        renewal_error: trust.renewal_error().filter(|_| trust.is_renewal_due(now)),
        versions,
        nodes: counts(&members),
        down,
        troubled: Troubled::among(&others_listed, &outages),
        unconfirmed: Unconfirmed::among(&others_listed, &facts.unconfirmed),
        refusals,
        is_backup_outdated: trust.is_backup_outdated(),
        restore: Restore::of(trust, &membership.core).await?,
        false_reporters: others().filter(is_false_reporter).map(Named::of).collect(),
        conflict: membership.core.progress().conflict,
        broken_links: broken_links::links(&members, me),
        missing_tables: facts.missing_tables,
        address_conflicts: facts.address_conflicts,
        neighbours: Neighbours::of(advertise.ip(), &members),
        autolock: Autolock::of(trust, &facts.registers, &members, token_file),
        autoscaling: Autoscaling { seeds, lost_token, is_lone_founder, ..facts.autoscaling },
        spec_store_percent: facts.spec_store_percent,
        managers_up: managers(&others_listed, true),
        managers_down: managers(&others_listed, false),
        not_admitted: not_admitted(&members),
        ca_change: ca_change.map(|change| CaRotation::of(&change, &members)),
    })
}

fn not_admitted(members: &[Member]) -> Vec<Named> {
    members.iter().filter(|member| !member.is_admitted && member.status != Status::Left).map(Named::of).collect()
}

/// The managers that are reachable, or of those that are not.
fn managers(members: &[&Member], is_up: bool) -> Vec<Named> {
    let present = members.iter().copied().filter(|member| member.status != Status::Left);
    let fits = |status| (status != ManagerStatus::Unreachable) == is_up;
    present.filter(|member| manager_status(member).is_some_and(fits)).map(Named::of).collect()
}

fn availability_of(members: &[Member], id: NodeId) -> Availability {
    let member = members.iter().find(|member| member.swim.identity.id == id);
    member.and_then(Member::availability).unwrap_or(Availability::Active)
}

fn program_reports(daemon: &Daemon) -> Vec<Reported> {
    services_data::waiting(&daemon.state).into_iter().chain(daemon.program_reports.current()).collect()
}

/// With autolock, the token file that has the key of a trusted CA.
async fn open_token_file(daemon: &Daemon, registers: &Registers, trusted: Vec<Vec<u8>>) -> Option<PathBuf> {
    registers.key_id()?;
    let source = daemon.settings.join_token.clone()?;
    daemon.state.look(move || ca_key_on_disk(&source, &trusted)).await.flatten()
}

fn counts(members: &[Member]) -> NodeCounts {
    let count = |status| members.iter().filter(|member| member.status == status).count();
    NodeCounts {
        ready: count(Status::Ready),
        suspect: count(Status::Suspect),
        down: count(Status::Down),
        left: count(Status::Left),
    }
}
