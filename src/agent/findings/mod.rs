//! Local findings: what is wrong with this node and its cluster, from the daemon's own knowledge.
//!
//! [`gather`] collects the facts. [`Facts::findings`] is a pure function of them, and reports each code at most once.
//! `GET /v1/status`, `POST /v1/doctor`, `GET /v1/health` and the metric `gossipd_findings` use the same findings.
//!
//! A new finding needs: a line in the list of [`FindingCode`], its class in [`class`], its fact in [`facts`], its text in
//! [`texts`], its nodes in [`subjects`] unless it concerns this node, and a row in the test. The other modules have facts and texts of one subject.

mod address_conflicts;
mod autolock;
mod autoscaling;
mod broken_links;
mod facts;
mod former_address;
mod members;
mod missing_tables;
mod named;
mod neighbours;
mod programs;
pub(super) mod refusals;
pub(super) mod services;
mod subjects;
#[cfg(test)]
mod tests;
mod texts;
mod unconfirmed;
mod versions;

use gossipd_client::api::{
    ClusterState, ClusterStatus, Finding, FindingCode, FindingPart, ManagerCounts, Severity, StatusReport,
};
use gossipd_core::record::Role;

pub(super) use self::facts::{Facts, gather};
use super::daemon::Daemon;
use super::protocol_task::errors::Stopped;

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
        | Code::DataLost
        | Code::TablesBehind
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
        | Code::NeighbourTable
        | Code::FounderAlone
        | Code::ManagerForgotten
        | Code::NotAdmitted
        | Code::TokenLost
        | Code::GroupsMerged
        | Code::DataAtRisk
        | Code::ServiceTrouble
        | Code::TasksFailing
        | Code::VolumeTrouble
        | Code::NetworkTrouble
        | Code::AddressConflict
        | Code::FormerAddress
        | Code::WatchOff
        | Code::MembersStorage
        | Code::MembersFlapping
        | Code::MembersSuspect
        | Code::ConfigInvalid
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

/// Sorts by severity, highest first, then by code.
pub(super) fn sort(findings: &mut [Finding]) {
    findings.sort_by(|a, b| b.severity.cmp(&a.severity).then(a.code.cmp(&b.code)));
}

impl Facts {
    /// The findings, problems first.
    pub(super) fn findings(&self) -> Vec<Finding> {
        let found = FindingCode::ALL.into_iter().filter_map(|code| {
            let Class { severity, .. } = class(code)?;
            self.finding(code, severity)
        });
        let mut findings: Vec<_> = found.collect();
        sort(&mut findings);
        findings
    }

    fn finding(&self, code: FindingCode, severity: Severity) -> Option<Finding> {
        let Self::Inside(known) = self else {
            return self.check(code).map(|(what, remedy)| Finding::new(code, severity, what, remedy));
        };
        let reports = programs::parts(&known.program_reports, code);
        if !reports.is_empty() {
            return Some(Finding::of_parts(code, severity, reports));
        }

        let (what, remedy) = self.check(code)?;
        let nodes = known.nodes_of(code);
        if let Some(remark) = known.remark(code) {
            let first = FindingPart { nodes, ..FindingPart::new(code, what, remedy) };
            let remark = FindingPart::new(code, remark.to_owned(), String::new());
            return Some(Finding::of_parts(code, severity, vec![first, remark]));
        }
        Some(Finding { nodes, services: known.services_of(code), ..Finding::new(code, severity, what, remedy) })
    }

    /// All local codes with their severity, and whether the finding exists.
    pub(super) fn table(&self) -> impl Iterator<Item = (FindingCode, Severity, bool)> {
        let found: Vec<_> = self.findings().into_iter().map(|finding| finding.code).collect();
        let classed = FindingCode::ALL.into_iter().filter_map(|code| Some((code, class(code)?.severity)));
        classed.map(move |(code, severity)| (code, severity, found.contains(&code)))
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
