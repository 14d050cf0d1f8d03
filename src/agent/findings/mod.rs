//! Local findings: what is wrong with this node and its cluster, from the daemon's own knowledge.
//!
//! [`gather`] collects the facts. [`Facts::findings`] is a pure function of them, and reports each code at most once.
//! `GET /v1/status`, `POST /v1/doctor`, `GET /v1/health` and the metric `gossipd_findings` use the same findings.
//!
//! A new finding needs: a line in the list of [`FindingCode`], its class in [`class`], the fact in [`MemberFacts`], its text in
//! [`MemberFacts::check`], and a row in the test.

mod autolock;
mod autoscaling;
mod broken_links;
pub(super) mod refusals;
mod versions;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::SystemTime;

use gossipd_client::api::{
    ClusterState, ClusterStatus, Finding, FindingCode, ManagerCounts, ManagerStatus, NodeCounts, Severity, StatusReport,
};
use gossipd_core::node::{Authorities, CaChange, Degraded, Health, Member, Node};
use gossipd_core::record::network::{CHECK_FAILURE_LABEL, EndpointState};
use gossipd_core::record::spec::Timestamp;
use gossipd_core::record::{Availability, ClusterId, NodeId, Role, Status};
use gossipd_core::wire::protocol::Protocol;

use self::autolock::Autolock;
use self::autoscaling::Autoscaling;
use self::refusals::{Refusals, list, name, shortened};
use self::versions::Versions;
use super::address_watch::ignored_addresses;
use super::convert::manager_status;
use super::daemon::token_source::ca_key_on_disk;
use super::daemon::unattended::SeedState;
use super::daemon::{Daemon, meetings};
use super::membership::Membership;
use super::mutex::lock;
use super::net::refused::{WRONG_CLOCK, differs_from, rejoin_here};
use super::protocol_task::errors::Stopped;
use super::protocol_task::messages::IdentityConflict;
use super::security::lost_managers;
use super::security::restored::Restore;
use super::security::settings::Registers;
use super::services_data;
use super::time::{rfc3339, unix_ms};

/// Lost settings listed in a finding.
const SETTINGS_MAX: usize = 20;

/// Wrong failure reports of one member in some ten minutes that are a finding.
const WRONG_REPORTS_MIN: u32 = 30;

/// How long a conflict of identities is reported after its last event. While it goes on, there is one every five minutes.
const CONFLICT_MS: u64 = 660_000;
/// How full the store for spec entries has to be for a finding.
const SPEC_STORE_PERCENT_MIN: usize = 80;

/// The remedy if no manager is reachable and the managers run at other addresses, or are lost.
const MOVED_OR_LOST: &str = "if a manager runs at a new address, run 'gossipctl join ADDRESS' here; if all are gone for good, run 'gossipctl init --force-new-cluster' on one node that is left: it becomes the manager, and only the secrets of services are lost";

/// The remedy if the other members run at other addresses.
const MOVED: &str = "if the other machines have new addresses, run 'gossipctl join ADDRESS' with one of them";

/// The remedy if this node has lost the addresses of the other members.
const LOST_CONTACTS: &str = "this node knows the address of no other member: write one into contacts.json in its state directory, with quotation marks (\"10.130.27.207:7946\"), and restart gossipd; or wait until another member finds this node";

/// The severity of a local finding, and its effect on health checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Class {
    severity: Severity,
    /// This node cannot do its work. `GET /v1/health` lists the finding as `degraded`, and with `strict` answers 503.
    degrades: bool,
}

/// The class of a local finding; `None` for codes that only diagnostics report.
const fn class(code: FindingCode) -> Option<Class> {
    use FindingCode as Code;
    let (severity, degrades) = match code {
        Code::Removed
        | Code::NotSynced
        | Code::Isolated
        | Code::Storage
        | Code::AddressMissing
        | Code::CertExpired
        | Code::TokenOutdated
        | Code::CaUnknown => (Severity::Problem, true),
        Code::UdpBlocked | Code::Slow | Code::ClockSkew => (Severity::Warning, true),
        Code::NoManager
        | Code::ManagersDown
        | Code::VersionSkew
        | Code::IdentityConflict
        | Code::ManagerLocked
        | Code::AutolockTokenFile
        | Code::ManagerUnsealed => (Severity::Problem, false),
        Code::NotInCluster
        | Code::StoreLost
        | Code::CertExpiring
        | Code::MembersDown
        | Code::CaChanging
        | Code::ServicesInvalid
        | Code::ChecksFailing
        | Code::FalseReports
        | Code::SpecsFull
        | Code::ProgramReport
        | Code::BackupOutdated
        | Code::SettingsLost
        | Code::LinkBroken
        | Code::FounderAlone
        | Code::ManagerForgotten
        | Code::TokenLost
        | Code::GroupsMerged
        | Code::ListenFailed => (Severity::Warning, false),
        // Those of `doctor`, as a test says.
        _ => return None,
    };
    Some(Class { severity, degrades })
}

/// Whether a node with this finding is degraded.
pub(super) fn degrades(code: FindingCode) -> bool {
    class(code).is_some_and(|class| class.degrades)
}

/// The facts from which findings follow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Facts {
    /// This node is in no cluster.
    Outside {
        /// How it was removed from its last cluster; `None` if it was not.
        removed: Option<String>,
        /// How its unattended join goes.
        seeds: SeedState,
    },
    /// This node is a member.
    Inside(Box<MemberFacts>),
}

/// The facts about a member and its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MemberFacts {
    now_ms: u64,
    cluster: ClusterId,
    role: Role,
    availability: Availability,
    advertise: SocketAddr,
    /// What is wrong with this node's addresses on this machine.
    address_problems: Vec<String>,
    /// Addresses of the configuration that have no effect, with the remedy.
    ignored_addresses: Vec<(String, String)>,
    /// Why the state directory cannot be written; `None` if it can.
    write_error: Option<String>,
    /// The database file, if it was missing or empty when the daemon started as a member.
    lost_database: Option<PathBuf>,
    /// Mistakes in the services directory.
    service_errors: Vec<String>,
    /// This node's endpoints whose health check fails, with the reason.
    failing_checks: Vec<String>,
    /// Addresses of the configuration that cannot be bound.
    listen_errors: Vec<String>,
    /// Problems that programs on this machine report, with the remedies.
    program_reports: Vec<(String, String)>,
    /// Local health.
    pub health: Health,
    /// Members whose clocks are so many milliseconds ahead of this machine's (negative: behind).
    clocks: Vec<(String, i64)>,
    /// A full-state sync has succeeded, or there was no member to sync with.
    pub is_joined: bool,
    /// This node is in a new group that waits for its seeds.
    is_forming: bool,
    /// A known address of another member.
    contact: Option<SocketAddr>,
    versions: Versions,
    certificate_expires_at_ms: u64,
    /// The error of the last certificate renewal, if a renewal is due.
    renewal_error: Option<String>,
    nodes: NodeCounts,
    /// Members that are down.
    pub down: Vec<(NodeId, String)>,
    /// Names of other managers that are reachable. Managers that have left are not counted.
    managers_up: Vec<String>,
    /// Names of other managers that are down.
    managers_down: Vec<String>,
    ca_change: Option<CaRotation>,
    /// Members that run, while their certificates and this node's are refused.
    refusals: Refusals,
    /// The last backup of this manager is older than the CA.
    is_backup_outdated: bool,
    /// This manager was restored from an old backup.
    restore: Option<Restore>,
    /// Members that keep reporting healthy nodes as failed.
    false_reporters: Vec<String>,
    /// Links to members that only other members reach.
    broken_links: Vec<String>,
    autolock: Autolock,
    autoscaling: Autoscaling,
    /// Another machine has this node's identity.
    conflict: Option<IdentityConflict>,
    /// How full the store for spec entries is.
    spec_store_percent: usize,
}

/// A CA rotation in progress.
#[derive(Debug, Clone, PartialEq, Eq)]
struct CaRotation {
    /// The reason for the rotation.
    reason: Option<String>,
    /// Members that have not followed the current phase.
    waiting: Vec<String>,
    /// At least one of them is down.
    is_down: bool,
}

impl CaRotation {
    fn of(change: &CaChange, members: &[Member]) -> Self {
        let waiting = || members.iter().filter(|member| change.waiting.contains(&member.swim.identity.id));
        Self {
            reason: change.spec.reason.clone(),
            waiting: waiting().map(name).collect(),
            is_down: waiting().any(|member| member.status == Status::Down),
        }
    }

    /// What and remedy. Until the rotation is complete, certificates of the old CA are still accepted.
    fn report(&self) -> (String, String) {
        let reason = self.reason.as_ref().map_or_else(String::new, |reason| format!(" ({reason})"));
        let waits =
            if self.waiting.is_empty() { String::new() } else { format!(", and waits for {}", list(&self.waiting)) };
        let what = format!(
            "the cluster's CA is being changed{reason}{waits}: until that is over, a machine that has held the old key can still issue certificates"
        );
        let remedy = if self.is_down {
            "start gossipd on the nodes that are down, or run 'gossipctl node rm NODE' on a manager"
        } else {
            "wait: it takes seconds, and 'gossipctl ca' shows how far it is; a node that reports ca-unknown needs 'gossipctl join' with a present token"
        };
        (what, remedy.to_owned())
    }
}

/// Collects the facts.
///
/// # Errors
/// [`Stopped`].
pub(super) async fn gather(daemon: &Daemon) -> Result<Facts, Stopped> {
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
    Facts::Outside { removed: daemon.removed_by(), seeds: daemon.seed_state() }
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
    spec_store_percent: usize,
    failing_checks: Vec<String>,
}

impl CoreFacts {
    fn of(node: &Node) -> Self {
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
            members,
            me: node.identity().id,
            health: node.health(),
            cas,
            registers: Registers::of(node),
            contact: node.contacts().first().copied(),
            false_reporters: false_reporters(node),
            spec_store_percent: node.spec_store_percent(),
            failing_checks: failing_checks(node),
        }
    }
}

/// This node's endpoints whose health check fails, with the reason.
fn failing_checks(node: &Node) -> Vec<String> {
    let own = node.endpoints().endpoints_of(node.identity().id).filter_map(|(_, body)| body.endpoint().ok());
    let failing = own.filter(|endpoint| endpoint.state == EndpointState::Unhealthy).filter_map(|endpoint| {
        let failure = endpoint.labels.get(CHECK_FAILURE_LABEL)?;
        let name = endpoint.task.or(endpoint.service.map(|service| service.name)).unwrap_or_default();
        Some(format!("{name} ({failure})"))
    });
    failing.collect()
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
    let facts = membership.core.query(CoreFacts::of).await?;
    let CoreFacts { members, versions, me, health, clocks, cas, contact, false_reporters, .. } = facts;
    let Authorities { trusted, change: ca_change } = cas;
    let (trust, now) = (&membership.trust, SystemTime::now());
    let (stored, advertise) = (trust.stored(), membership.addresses().advertise);
    let others = || members.iter().filter(|member| member.swim.identity.id != me);
    let managers = |is_up: bool| {
        let others = others().filter(|member| member.status != Status::Left);
        let fits = |status| (status != ManagerStatus::Unreachable) == is_up;
        others.filter(|member| manager_status(member).is_some_and(fits)).map(name).collect()
    };
    let own = members.iter().find(|member| member.swim.identity.id == me);
    let (write_error, lost_database) = {
        let state = lock(&daemon.state);
        (state.write_error(), state.lost_database())
    };
    let others_listed: Vec<_> = others().collect();
    let (seeds, is_lone_founder) = (daemon.seed_state(), daemon.is_lone_founder());
    let refusals =
        Refusals::among(&others_listed, &trusted, trust, &membership.core.untrusted, seeds.has_newer_manager);
    let token_file = || ca_key_on_disk(daemon.settings.join_token.as_ref()?, &trusted);
    let is_down = |member: &&&Member| member.status == Status::Down && !refusals.is_explained(member);
    let down = others_listed.iter().filter(is_down);
    let down = down.map(|member| (member.swim.identity.id, name(member))).collect();
    let is_false_reporter = |member: &&Member| false_reporters.contains(&member.swim.identity.id);
    let lacks = |role, made| trust.tokens().is_ok_and(|own| own.get(role).is_none_or(|token| token.decided < made));
    let lost_token = facts.orphaned_rotations.into_iter().find_map(|(role, made)| lacks(role, made).then_some(role));
    Ok(MemberFacts {
        now_ms: unix_ms(now),
        cluster: stored.cluster_id,
        role: stored.role,
        availability: own.and_then(Member::availability).unwrap_or(Availability::Active),
        advertise,
        address_problems: membership.address_problems(),
        ignored_addresses: ignored_addresses(&stored.options.known(), &daemon.settings),
        write_error,
        lost_database,
        service_errors: daemon.service_errors(),
        failing_checks: facts.failing_checks,
        listen_errors: daemon.listen_errors(),
        program_reports: services_data::waiting(&daemon.state)
            .into_iter()
            .chain(daemon.program_reports.current())
            .collect(),
        health,
        clocks,
        is_joined: membership.is_joined(),
        is_forming: membership.core.progress().is_forming,
        contact,
        certificate_expires_at_ms: stored.certificate_expires_at_ms,
        renewal_error: trust.renewal_error().filter(|_| trust.is_renewal_due(now)),
        versions,
        nodes: counts(&members),
        down,
        refusals,
        is_backup_outdated: trust.is_backup_outdated(),
        restore: Restore::of(trust, &membership.core).await?,
        false_reporters: others().filter(is_false_reporter).map(name).collect(),
        conflict: membership.core.progress().conflict,
        broken_links: broken_links::links(&members, me),
        autolock: Autolock::of(trust, &facts.registers, &members, token_file),
        autoscaling: Autoscaling { seeds, lost_token, is_lone_founder, ..facts.autoscaling },
        spec_store_percent: facts.spec_store_percent,
        managers_up: managers(true),
        managers_down: managers(false),
        ca_change: ca_change.map(|change| CaRotation::of(&change, &members)),
    })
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

/// Sorts by severity, highest first, then by code.
pub(super) fn sort(findings: &mut [Finding]) {
    findings.sort_by(|a, b| b.severity.cmp(&a.severity).then(a.code.cmp(&b.code)));
}

impl Facts {
    /// The findings, problems first.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let found = FindingCode::ALL.into_iter().filter_map(|code| {
            let Class { severity, .. } = class(code)?;
            let (what, remedy) = self.check(code)?;
            Some(Finding { code, severity, node: None, what, remedy })
        });
        let mut findings: Vec<_> = found.collect();
        sort(&mut findings);
        findings
    }

    /// All local codes with their severity, and whether the finding exists.
    pub(super) fn table(&self) -> impl Iterator<Item = (FindingCode, Severity, bool)> {
        let found: Vec<_> = self.findings().into_iter().map(|finding| finding.code).collect();
        let classed = FindingCode::ALL.into_iter().filter_map(|code| Some((code, class(code)?.severity)));
        classed.map(move |(code, severity)| (code, severity, found.contains(&code)))
    }

    /// What is wrong, and the remedy; `None` if the finding does not exist.
    fn check(&self, code: FindingCode) -> Option<(String, String)> {
        match (self, code) {
            (Self::Inside(known), _) => known.check(code),
            (Self::Outside { removed: Some(how), .. }, FindingCode::Removed) => {
                report(how.clone(), "run 'gossipctl join' to join a cluster as a new node")
            }
            (Self::Outside { removed: None, seeds }, _) => autoscaling::report_outside(seeds, code),
            (Self::Outside { .. }, _) => None,
        }
    }
}

#[expect(clippy::unnecessary_wraps, reason = "for the arms of `check`")]
fn report(what: impl Into<String>, remedy: impl Into<String>) -> Option<(String, String)> {
    Some((what.into(), remedy.into()))
}

/// What is left to do after a restore from an old backup.
fn report_restore(Restore { has_old_ca, lost }: &Restore) -> Option<(String, String)> {
    const ROTATE: &str = "run 'gossipctl ca --rotate --wait 2m'";
    const KEY: &str = "a manager that was removed after the backup has the key of this CA";
    if lost.is_empty() {
        let what =
            format!("this manager was restored from a backup that is older than the last change of the CA: {KEY}");
        return if *has_old_ca { report(what, ROTATE) } else { None };
    }
    let what = format!(
        "this manager was restored from a backup, and nothing proves the settings that were made after it, so they are lost: {}",
        shortened(lost, SETTINGS_MAX)
    );
    let end = if *has_old_ca {
        format!("then {ROTATE}, because {KEY}")
    } else {
        "if you need no other one, 'systemctl restart gossipd' ends it".to_owned()
    };
    report(
        what,
        format!(
            "set them again as far as you need them, and remove again nodes that were removed: this list gets shorter each time; {end}"
        ),
    )
}

impl MemberFacts {
    fn check(&self, code: FindingCode) -> Option<(String, String)> {
        use FindingCode as Code;
        match code {
            Code::Isolated | Code::UdpBlocked | Code::Slow | Code::ClockSkew => self.check_health(code),
            Code::CertExpired | Code::CertExpiring => self.check_certificate(code),
            Code::NoManager | Code::ManagersDown => self.check_managers(code),
            Code::NotSynced if self.is_forming => report(
                "this node is in a new group that has not heard most of its seeds: its lists may lack a running cluster",
                "wait: this ends when the seeds answer, or 60 s after this node has joined",
            ),
            Code::NotSynced if !self.is_joined => report(
                "no sync with another member has succeeded since gossipd started: the list of nodes may be incomplete",
                match (self.cause_of_refusal(), self.contact) {
                    (Some(cause), _) => format!("do what '{cause}' says: that ends this, too"),
                    (None, Some(contact)) => {
                        format!("run 'gossipctl doctor {contact}' to test the connection to a member; {MOVED}")
                    }
                    (None, None) => LOST_CONTACTS.to_owned(),
                },
            ),
            Code::ChecksFailing if !self.failing_checks.is_empty() => report(
                format!(
                    "services of this node take no traffic, because their health check fails: {}",
                    list(&self.failing_checks)
                ),
                "repair the service, or correct its check; it takes traffic again as soon as the check passes",
            ),
            Code::Storage | Code::StoreLost | Code::ServicesInvalid | Code::ListenFailed | Code::AddressMissing => {
                self.check_machine(code)
            }
            Code::CaUnknown => self.refusals.unknown_ca(self.role),
            Code::BackupOutdated if self.is_backup_outdated => report(
                "the last backup of this manager is older than the cluster's CA: after a restore, all other nodes would have to join again",
                "run 'gossipctl backup FILE' here",
            ),
            Code::SettingsLost => self.restore.as_ref().and_then(report_restore),
            Code::MembersDown if !self.down.is_empty() => self.report_down(),
            Code::FalseReports if !self.false_reporters.is_empty() => report(
                format!("healthy nodes are reported as failed again and again by {}", list(&self.false_reporters)),
                "run 'gossipctl doctor' there: its network may be bad; if its program was replaced, remove it with 'gossipctl node rm --force NODE' on a manager",
            ),
            Code::SpecsFull if self.spec_store_percent >= SPEC_STORE_PERCENT_MIN => report(
                format!(
                    "the cluster has used {} % of its room for labels, configs and services, and deleted ones stay: at 100 % it takes no new names",
                    self.spec_store_percent
                ),
                "use the same names again, for example for the configs of a new version; drain, roles and removals work at 100 %, too",
            ),
            Code::IdentityConflict => self
                .conflict
                .filter(|conflict| self.now_ms < conflict.at_ms + CONFLICT_MS)
                .and_then(|conflict| self.report_conflict(conflict))
                .or_else(|| self.autoscaling.report_copy()),
            Code::ProgramReport if !self.program_reports.is_empty() => {
                let (what, remedies): (Vec<_>, Vec<_>) = self.program_reports.iter().cloned().unzip();
                report(what.join("; "), remedies.join("; "))
            }
            Code::LinkBroken if !self.health.reasons.contains(&Degraded::Isolated) => {
                broken_links::report(&self.broken_links)
            }
            Code::VersionSkew => self.check_versions(),
            _ => self.check_keys(code),
        }
    }

    /// The CA, join tokens and autolock.
    fn check_keys(&self, code: FindingCode) -> Option<(String, String)> {
        use FindingCode as Code;
        match code {
            Code::ManagerLocked => self.autolock.report_locked(),
            Code::ManagerUnsealed => self.autolock.report_unsealed(),
            Code::CaChanging => self.ca_change.as_ref().map(CaRotation::report),
            Code::AutolockTokenFile => self.autolock.report_token_file(),
            Code::TokenOutdated => {
                self.autoscaling.report_outdated(self.managers_up.is_empty() || self.check(Code::CaUnknown).is_some())
            }
            Code::FounderAlone if self.role == Role::Manager => self.autoscaling.report_alone(),
            Code::GroupsMerged => self.autoscaling.report_merged(),
            Code::ManagerForgotten if self.role == Role::Manager && self.ca_change.is_none() => {
                self.autoscaling.report_forgotten()
            }
            Code::TokenLost => self.autoscaling.report_lost_token(),
            // Findings of a node in no cluster, or of diagnostics.
            _ => None,
        }
    }

    /// This machine's disk, files and addresses.
    fn check_machine(&self, code: FindingCode) -> Option<(String, String)> {
        use FindingCode as Code;
        match code {
            Code::Storage => {
                let error = self.write_error.as_ref()?;
                report(
                    format!("this node cannot store changes, and acknowledges no spec changes: {error}"),
                    "make room on its disk, or make it writable again; gossipd detects that by itself",
                )
            }
            Code::StoreLost => {
                let file = self.lost_database.as_ref()?.display();
                report(
                    format!(
                        "{file} was missing or empty when gossipd started: this node's networks and endpoints are gone"
                    ),
                    "attach it to its networks again, and register its endpoints again; spec entries come back from the other nodes",
                )
            }
            Code::ServicesInvalid => report(
                self.service_errors.first()?.clone(),
                "correct the file, then run 'systemctl reload gossipd'; until then, its services stay as they were",
            ),
            Code::ListenFailed if self.listen_errors.is_empty() => self.ignored_addresses.first().cloned(),
            Code::ListenFailed => report(
                self.listen_errors.join("; "),
                "stop the other program there, or change the address in the configuration; gossipd tries again by itself",
            ),
            Code::AddressMissing if !self.address_problems.is_empty() => report(
                format!("{}: other nodes cannot reach it", self.address_problems.join("; ")),
                "check the link and the address ('ip address'): this node goes on by itself as soon as both are there",
            ),
            _ => None,
        }
    }

    fn report_conflict(&self, IdentityConflict { addr, yields, .. }: IdentityConflict) -> Option<(String, String)> {
        let own = self.advertise;
        let other = addr.map_or_else(|| "another machine".to_owned(), |addr| format!("the machine at {addr}"));
        let (later, place) = if yields { ("this one", "here") } else { ("the other one", "there") };
        report(
            format!(
                "this machine ({own}) and {other} have the same identity, because one has a copy of the other's disk: {later} started later, and takes no part in the cluster"
            ),
            format!(
                "run 'gossipctl leave --force' {place}, and then 'gossipctl join' with a join token: that gives the machine an identity of its own"
            ),
        )
    }

    fn report_down(&self) -> Option<(String, String)> {
        let names: Vec<_> = self.down.iter().map(|(_, name)| name.clone()).collect();
        let are = if names.len() == 1 { "member is" } else { "members are" };
        let start = "start gossipd there, or run 'gossipctl node rm NODE' on a manager if a node is gone for good";
        let (needs, count) = self.refusals.needs_there();
        let remedy = match count {
            0 => start.to_owned(),
            count if count >= names.len() => needs,
            _ => format!("{needs}; for the others, {start}"),
        };
        report(format!("{} {are} down: {}{}", names.len(), list(&names), self.autoscaling.why_not_forgotten()), remedy)
    }

    /// The finding that says why members refuse this node's certificate, or this node theirs.
    fn cause_of_refusal(&self) -> Option<&'static str> {
        use FindingCode as Code;
        let others_expired = self.refusals.needs_there().1 > 0;
        let here = [Code::CaUnknown, Code::CertExpired].into_iter().find(|code| self.check(*code).is_some());
        let clock = || self.refusals.clock_here().map(|_| Code::ClockSkew);
        here.or_else(clock).or(others_expired.then_some(Code::MembersDown)).map(Code::word)
    }

    fn check_health(&self, code: FindingCode) -> Option<(String, String)> {
        let (reason, what, remedy) = match code {
            FindingCode::Isolated => (
                Degraded::Isolated,
                "no other member answers this node: its list of nodes may be out of date",
                "check the network of this machine, and that its firewall lets in 7946/udp and 7946/tcp",
            ),
            FindingCode::UdpBlocked => (
                Degraded::UdpBlocked,
                "this node reaches other members over TCP only",
                "check that the firewall of this machine lets in gossip over UDP (7946/udp); in a container, publish that port too, and run 'conntrack -D -p udp --dport 7946' on its host",
            ),
            FindingCode::Slow => (
                Degraded::Slow,
                "this node, or its datagrams, are delayed",
                "give the machine more CPU time, or find out what stops it",
            ),
            FindingCode::ClockSkew => (
                Degraded::ClockSkew,
                "the clock of this machine differs by 10 s or more from that of most other members",
                WRONG_CLOCK,
            ),
            _ => return None,
        };
        if code == FindingCode::ClockSkew {
            if let Some((what, remedy)) = self.refusals.clock_here() {
                return report(what, remedy);
            }
            if self.health.reasons.contains(&reason) && !self.clocks.is_empty() {
                let differences: Vec<_> = self.clocks.iter().map(|(name, ms)| differs_from(name, *ms)).collect();
                return report(format!("{what}: it is {}", list(&differences)), remedy);
            }
        }
        if self.health.reasons.contains(&reason) { report(what, remedy) } else { None }
    }

    fn check_certificate(&self, code: FindingCode) -> Option<(String, String)> {
        // With a wrong clock, the date means nothing.
        let is_expired = self.now_ms >= self.certificate_expires_at_ms && self.refusals.clock_here().is_none();
        let at = rfc3339(self.certificate_expires_at_ms);
        match (code, &self.renewal_error) {
            (FindingCode::CertExpired, error) if is_expired => report(
                format!("the certificate of this node expired at {at}: other nodes refuse its connections"),
                match (self.role, error) {
                    (Role::Manager, None) => "wait: a manager renews its own certificate within seconds".to_owned(),
                    (role, _) => rejoin_here(role, None, false),
                },
            ),
            (FindingCode::CertExpiring, Some(error)) if self.now_ms < self.certificate_expires_at_ms => report(
                format!("the certificate of this node expires at {at} and cannot be renewed: {error}"),
                "make sure that this node reaches a manager; it tries again by itself",
            ),
            _ => None,
        }
    }

    /// Nodes of neighbouring versions understand each other. This is about versions that are further apart.
    fn check_versions(&self) -> Option<(String, String)> {
        let Versions { too_old, too_new, refusal, .. } = &self.versions;
        if !too_old.is_empty() {
            return report(
                format!("this node exchanges nothing with {}: the versions are too far apart", list(too_old)),
                format!("upgrade them to gossipd {} or later", Protocol::OLDEST.release().unwrap_or_default()),
            );
        }
        if !too_new.is_empty() {
            return report(
                format!("this node exchanges nothing with {}: the versions are too far apart", list(too_new)),
                "upgrade this node, one version after the other",
            );
        }
        report(
            format!("a member refuses the requests of this node: {}", refusal.as_ref()?),
            "install that version here",
        )
    }

    fn check_managers(&self, code: FindingCode) -> Option<(String, String)> {
        // With an unknown CA or an expired certificate, managers may run and only refuse this node.
        let is_refused = self.refusals.explain_missing_managers() || self.now_ms >= self.certificate_expires_at_ms;
        if self.role == Role::Manager
            || !self.managers_up.is_empty()
            || is_refused
            || self.autolock.has_locked_manager()
        {
            return None;
        }
        let effect = "no node can join, and certificates are not renewed";
        match (code, self.managers_down.first()) {
            (FindingCode::ManagersDown, Some(_)) => {
                let names = list(&self.managers_down);
                let what = format!("no manager is reachable ({names}): {effect}");
                report(what, format!("start gossipd on one of them; {MOVED_OR_LOST}"))
            }
            // Before the first sync the member list is incomplete.
            (FindingCode::NoManager, None) if self.is_joined => report(
                format!("this node knows no manager: {effect}"),
                format!("start gossipd on a machine that was a manager; {MOVED_OR_LOST}"),
            ),
            _ => None,
        }
    }
}

/// The answer of `GET /v1/status`.
///
/// # Errors
/// [`Stopped`].
pub(super) async fn status(daemon: &Daemon) -> Result<StatusReport, Stopped> {
    let facts = gather(daemon).await?;
    let findings = facts.findings();
    let cluster = match facts {
        Facts::Outside { .. } => None,
        Facts::Inside(known) => {
            let own = usize::from(known.role == Role::Manager);
            let reachable = known.managers_up.len() + own;
            Some(ClusterStatus {
                id: known.cluster,
                advertise_addr: known.advertise,
                role: known.role,
                availability: known.availability,
                nodes: known.nodes,
                managers: ManagerCounts { total: reachable + known.managers_down.len(), reachable },
                upgrade: known.versions.upgrade,
                protocol: Some(known.versions.protocol.0),
            })
        }
    };
    Ok(StatusReport {
        id: daemon.me(),
        hostname: daemon.settings.hostname.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        state: if cluster.is_some() { ClusterState::Active } else { ClusterState::Inactive },
        cluster,
        findings,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn well() -> MemberFacts {
        MemberFacts {
            now_ms: NOW_MS,
            cluster: ClusterId::from_bytes([1; 16]),
            role: Role::Worker,
            availability: Availability::Active,
            advertise: ([10, 0, 0, 5], 7946).into(),
            address_problems: Vec::new(),
            ignored_addresses: Vec::new(),
            write_error: None,
            lost_database: None,
            service_errors: Vec::new(),
            listen_errors: Vec::new(),
            program_reports: Vec::new(),
            health: Health::default(),
            clocks: Vec::new(),
            is_joined: true,
            is_forming: false,
            contact: Some(([10, 0, 0, 1], 7946).into()),
            versions: Versions::EQUAL,
            certificate_expires_at_ms: NOW_MS + 1,
            renewal_error: None,
            nodes: NodeCounts::default(),
            down: Vec::new(),
            managers_up: vec!["m1".to_owned()],
            managers_down: vec!["m2".to_owned()],
            ca_change: None,
            refusals: Refusals::default(),
            is_backup_outdated: false,
            restore: None,
            false_reporters: Vec::new(),
            broken_links: Vec::new(),
            autolock: Autolock::default(),
            autoscaling: Autoscaling::default(),
            conflict: None,
            spec_store_percent: 79,
            failing_checks: Vec::new(),
        }
    }

    fn facts(change: impl FnOnce(&mut MemberFacts)) -> Facts {
        let mut known = well();
        change(&mut known);
        Facts::Inside(Box::new(known))
    }

    fn sick(reason: Degraded) -> Facts {
        facts(|known| known.health.reasons = vec![reason])
    }

    fn changing(waiting: &[&str], is_down: bool) -> Facts {
        let waiting = waiting.iter().map(|name| (*name).to_owned()).collect();
        let reason = Some("manager m3 was removed".to_owned());
        facts(|known| known.ca_change = Some(CaRotation { reason, waiting, is_down }))
    }

    fn without_managers(down: &[&str], role: Role) -> Facts {
        facts(|known| {
            known.role = role;
            known.managers_up.clear();
            known.managers_down = down.iter().map(|name| (*name).to_owned()).collect();
        })
    }

    fn only_manager(change: impl FnOnce(&mut Autoscaling)) -> Facts {
        facts(|known| {
            (known.role, known.managers_up) = (Role::Manager, Vec::new());
            change(&mut known.autoscaling);
        })
    }

    /// Each local finding with facts that cause it. The test below fails for a missing code.
    fn cases() -> Vec<(FindingCode, Facts)> {
        use FindingCode as Code;
        vec![
            (
                Code::Removed,
                Facts::Outside { removed: Some("this node was removed".to_owned()), seeds: SeedState::default() },
            ),
            (Code::NotInCluster, Facts::Outside { removed: None, seeds: SeedState::default() }),
            (Code::NotSynced, facts(|known| known.is_joined = false)),
            (Code::Isolated, sick(Degraded::Isolated)),
            (Code::UdpBlocked, sick(Degraded::UdpBlocked)),
            (Code::Slow, sick(Degraded::Slow)),
            (Code::ClockSkew, sick(Degraded::ClockSkew)),
            (Code::Storage, facts(|known| known.write_error = Some("the disk of /x is full".to_owned()))),
            (Code::StoreLost, facts(|known| known.lost_database = Some("/x/store.redb".into()))),
            (Code::AddressMissing, facts(|known| known.address_problems = vec!["no interface has it".to_owned()])),
            (Code::CertExpired, facts(|known| known.certificate_expires_at_ms = NOW_MS)),
            (Code::CertExpiring, facts(|known| known.renewal_error = Some("no manager is known".to_owned()))),
            (Code::NoManager, without_managers(&[], Role::Worker)),
            (Code::ManagersDown, without_managers(&["m1", "m2"], Role::Worker)),
            (Code::CaUnknown, facts(|known| known.refusals = Refusals::unknown_to("w2"))),
            (Code::MembersDown, facts(|known| known.down = vec![(NodeId::from_bytes([2; 16]), "w2".to_owned())])),
            (Code::CaChanging, changing(&[], false)),
            (Code::ServicesInvalid, facts(|known| known.service_errors = vec!["web.toml:3: unknown field".to_owned()])),
            (Code::ChecksFailing, facts(|known| known.failing_checks = vec!["web (HTTP status 503)".to_owned()])),
            (Code::FalseReports, facts(|known| known.false_reporters = vec!["w2".to_owned()])),
            (Code::VersionSkew, facts(|known| known.versions.too_old = vec!["w2 (gossipd 0.1.0)".to_owned()])),
            (Code::SpecsFull, facts(|known| known.spec_store_percent = 80)),
            (Code::ListenFailed, facts(|known| known.listen_errors = vec!["dns.listen: cannot listen".to_owned()])),
            (
                Code::IdentityConflict,
                facts(|known| known.conflict = Some(IdentityConflict { addr: None, yields: true, at_ms: NOW_MS })),
            ),
            (
                Code::ProgramReport,
                facts(|known| known.program_reports = vec![("the command failed".to_owned(), "repair it".to_owned())]),
            ),
            (Code::BackupOutdated, facts(|known| known.is_backup_outdated = true)),
            (Code::SettingsLost, facts(|known| known.restore = Some(Restore { has_old_ca: true, lost: Vec::new() }))),
            (Code::LinkBroken, facts(|known| known.broken_links = vec!["from this node to w2".to_owned()])),
            (Code::ManagerLocked, facts(|known| known.autolock.is_locked_here = true)),
            (Code::ManagerUnsealed, facts(|known| known.autolock.earlier = vec!["m2".to_owned()])),
            (
                Code::TokenOutdated,
                only_manager(|known| (known.is_lone_founder, known.seeds.newer_ca) = (true, well().contact)),
            ),
            (Code::FounderAlone, only_manager(|known| known.seeds.unmet = vec!["m2".to_owned()])),
            (Code::ManagerForgotten, only_manager(|known| known.forgotten = vec!["m3".to_owned()])),
            (Code::TokenLost, only_manager(|known| known.lost_token = Some(Role::Worker))),
            (Code::AutolockTokenFile, facts(|known| known.autolock.token_file = Some("/x/token".into()))),
            (Code::GroupsMerged, facts(|known| known.autoscaling.merged = Some("10.0.0.1:1 10.0.0.2:1".to_owned()))),
        ]
    }

    #[test]
    fn each_fact_causes_its_finding() {
        for (code, facts) in cases() {
            let findings = facts.findings();
            assert_eq!(findings.iter().map(|finding| finding.code).collect::<Vec<_>>(), [code], "{facts:?}");
            let there: Vec<_> = facts.table().filter(|(_, _, is_there)| *is_there).map(|(code, ..)| code).collect();
            assert_eq!(there, [code]);
            assert!(!findings[0].what.is_empty() && !findings[0].remedy.is_empty());
        }
        let local: Vec<_> = FindingCode::ALL.into_iter().filter(|code| class(*code).is_some()).collect();
        assert_eq!(cases().into_iter().map(|(code, _)| code).collect::<Vec<_>>(), local);
    }

    #[test]
    fn healthy_cluster_has_no_findings() {
        let cases = [
            facts(|_| ()),
            // Managers issue their own certificates, and admit nodes.
            without_managers(&[], Role::Manager),
            without_managers(&["m2"], Role::Manager),
            // Any machine at a seed can claim a newer CA.
            facts(|known| {
                let seeds = &mut known.autoscaling.seeds;
                (seeds.newer_ca, seeds.join_error) = (known.contact, Some("its token is outdated".to_owned()));
            }),
        ];
        for facts in cases {
            assert_eq!(facts.findings(), [], "{facts:?}");
            assert_eq!(facts.table().filter(|(_, _, is_there)| *is_there).count(), 0);
        }
    }

    #[test]
    fn ca_rotation_is_reported_until_it_is_complete() {
        let said = |facts: &Facts| {
            facts.findings().into_iter().map(|f| format!("{}: {}", f.what, f.remedy)).collect::<String>()
        };
        insta::assert_snapshot!(said(&changing(&[], false)), @"the cluster's CA is being changed (manager m3 was removed): until that is over, a machine that has held the old key can still issue certificates: wait: it takes seconds, and 'gossipctl ca' shows how far it is; a node that reports ca-unknown needs 'gossipctl join' with a present token");
        insta::assert_snapshot!(said(&changing(&["w3"], true)), @"the cluster's CA is being changed (manager m3 was removed), and waits for w3: until that is over, a machine that has held the old key can still issue certificates: start gossipd on the nodes that are down, or run 'gossipctl node rm NODE' on a manager");
    }

    #[test]
    fn finding_about_clocks_says_how_they_differ_as_no_node_knows_which_one_is_right() {
        const HOUR_MS: i64 = 3_600_000;
        let said = |clocks: &[(&str, i64)]| {
            let facts = facts(|known| {
                known.health.reasons = vec![Degraded::ClockSkew];
                known.clocks = clocks.iter().map(|(name, hours)| ((*name).to_owned(), hours * HOUR_MS)).collect();
            });
            facts.findings().into_iter().map(|f| f.what).collect::<String>()
        };
        // Three machines: an exact one, and two that are 5 h ahead.
        insta::assert_snapshot!(said(&[("b", 5), ("c", 5)]), @"the clock of this machine differs by 10 s or more from that of most other members: it is 5 h behind that of b, 5 h behind that of c");
        // One is 5 h ahead, and one 3 h behind: what these two say. The exact one is between them, and says nothing.
        insta::assert_snapshot!(said(&[("a", -5), ("c", -8)]), @"the clock of this machine differs by 10 s or more from that of most other members: it is 5 h ahead of that of a, 8 h ahead of that of c");
        insta::assert_snapshot!(said(&[("a", 3), ("b", 8)]), @"the clock of this machine differs by 10 s or more from that of most other members: it is 3 h behind that of a, 8 h behind that of b");
        // One is 2 h ahead, and one 5 h: what the exact one says, and the last one. The other is between them.
        insta::assert_snapshot!(said(&[("b", 2), ("c", 5)]), @"the clock of this machine differs by 10 s or more from that of most other members: it is 2 h behind that of b, 5 h behind that of c");
        insta::assert_snapshot!(said(&[("a", -5), ("b", -3)]), @"the clock of this machine differs by 10 s or more from that of most other members: it is 5 h ahead of that of a, 3 h ahead of that of b");
        let remedy = sick(Degraded::ClockSkew).findings().remove(0).remedy;
        insta::assert_snapshot!(remedy, @"run 'timedatectl' on these machines: where it says 'System clock synchronized: no', run 'timedatectl set-ntp true'");
    }

    #[test]
    fn missing_sync_refers_to_the_finding_that_says_why() {
        let advice = |change: fn(&mut MemberFacts)| {
            let facts = facts(|known| {
                known.is_joined = false;
                change(known);
            });
            let found = facts.findings().into_iter().find(|finding| finding.code == FindingCode::NotSynced);
            found.unwrap().remedy
        };
        let certificate = advice(|known| known.certificate_expires_at_ms = NOW_MS);
        assert_eq!(certificate, "do what 'cert-expired' says: that ends this, too");
        let ca = advice(|known| known.refusals = Refusals::unknown_to("w2"));
        assert_eq!(ca, "do what 'ca-unknown' says: that ends this, too");
        assert!(advice(|_| ()).starts_with("run 'gossipctl doctor"));
    }

    #[test]
    fn finding_about_versions_names_the_nodes_and_the_version_that_is_needed() {
        let said = |change: fn(&mut Versions)| {
            let findings = facts(|known| change(&mut known.versions)).findings();
            findings.into_iter().map(|f| format!("{}: {}", f.what, f.remedy)).collect::<String>()
        };
        insta::assert_snapshot!(said(|versions| versions.too_old = vec!["w2 (gossipd 0.1.0)".to_owned()]), @"this node exchanges nothing with w2 (gossipd 0.1.0): the versions are too far apart: upgrade them to gossipd 0.1.0 or later");
        insta::assert_snapshot!(said(|versions| versions.too_new = vec!["w2 (gossipd 0.9.0)".to_owned()]), @"this node exchanges nothing with w2 (gossipd 0.9.0): the versions are too far apart: upgrade this node, one version after the other");
        insta::assert_snapshot!(said(|versions| versions.refusal = Some("use gossipd 0.9.0".to_owned())), @"a member refuses the requests of this node: use gossipd 0.9.0: install that version here");
    }

    #[test]
    fn only_findings_about_this_node_degrade_it() {
        let found = cases().into_iter().flat_map(|(_, facts)| facts.findings()).map(|finding| finding.code);
        let degraded: Vec<_> = found.filter(|code| degrades(*code)).map(FindingCode::word).collect();
        let expected = [
            "removed",
            "not-synced",
            "isolated",
            "udp-blocked",
            "slow",
            "clock-skew",
            "storage",
            "address-missing",
            "cert-expired",
            "ca-unknown",
            "token-outdated",
        ];
        assert_eq!(degraded, expected);
    }

    #[test]
    fn problems_come_first_and_long_lists_are_shortened() {
        let facts = facts(|known| {
            known.health.reasons = vec![Degraded::Slow];
            known.managers_up.clear();
            known.down = (1..=7).map(|n| (NodeId::from_bytes([n; 16]), format!("w{n}"))).collect();
        });
        let said: Vec<_> = facts.findings().into_iter().map(|f| format!("{}: {}", f.severity.word(), f.what)).collect();
        insta::assert_snapshot!(said.join("\n"), @"
        problem: no manager is reachable (m2): no node can join, and certificates are not renewed
        warning: this node, or its datagrams, are delayed
        warning: 7 members are down: w1, w2, w3, w4, w5 and 2 more
        ");
    }

    #[test]
    fn codes_without_a_class_are_those_that_only_doctor_reports() {
        for code in FindingCode::ALL {
            assert_eq!(class(code).is_none(), code.command() == "doctor", "{code:?}");
        }
    }
}
