//! One snapshot at the daemon: its answers, and simple questions about them.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::api::{ContainerService, Finding, FindingCode, Member, RegisteredService, RegisteredState, ServicesStatus};
use crate::record::{Availability, NodeId, Role, Status};

/// After its start, a daemon lists the members that only its disk knows within this time.
const SETTLED: Duration = Duration::from_secs(15);

/// How far the daemon knows its cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Standing {
    #[default]
    Well,
    Isolated,
    NotSynced,
    Removed,
    NoCluster,
    /// The same, and this notifier has seen it in a cluster. That holds if the daemon is stopped afterwards.
    Left,
    /// With the error.
    Away(String),
}

#[derive(Debug, Default)]
pub(super) struct Snapshot {
    /// The time of the snapshot by the notifier's clock, which does not jump.
    pub at: Duration,
    /// The same as a Unix time, by the clock of the daemon's timestamps.
    pub wall: Duration,
    /// The name of the notifier.
    pub notifier: String,
    pub host: String,
    /// Also while the daemon is away, if it has ever answered.
    pub me: Option<NodeId>,
    pub standing: Standing,
    /// For how long the standing has been [`Standing::Well`].
    pub well_for: Duration,
    pub findings: Vec<Finding>,
    pub members: BTreeMap<NodeId, Member>,
    pub services: ServicesStatus,
    /// The names of all services of containers, also while the agent does not answer. Only a notifier that has just restarted asks for them.
    pub stored_services: Vec<String>,
}

impl Standing {
    pub(super) fn of(findings: &[Finding], is_in_cluster: bool) -> Self {
        let has = |code| findings.iter().any(|finding| finding.code == code);
        match (is_in_cluster, has(FindingCode::NotSynced), has(FindingCode::Isolated)) {
            (false, _, _) if has(FindingCode::Removed) => Self::Removed,
            (false, _, _) => Self::NoCluster,
            (_, true, _) => Self::NotSynced,
            (_, _, true) => Self::Isolated,
            _ => Self::Well,
        }
    }

    pub(super) const fn is_in_cluster(&self) -> bool {
        matches!(self, Self::Well | Self::Isolated | Self::NotSynced)
    }
}

pub(super) fn is_drained(member: &Member) -> bool {
    member.availability == Some(Availability::Drain)
}

/// Whether it is down or rebooting.
pub(super) fn is_off(member: &Member) -> bool {
    member.status == Status::Down || (member.status != Status::Left && member.is_shutting_down())
}

/// Whether it is down, drained or rebooting.
pub(super) fn is_absent(member: &Member) -> bool {
    is_off(member) || (member.status != Status::Left && is_drained(member))
}

pub(super) fn host_of(member: &Member) -> String {
    member.hostname.clone().unwrap_or_else(|| member.id.to_string())
}

impl Snapshot {
    /// Whether the daemon lists all members.
    pub(super) fn is_settled(&self) -> bool {
        self.well_for >= SETTLED
    }

    pub(super) fn finding(&self, code: FindingCode) -> Option<&Finding> {
        self.findings.iter().find(|finding| finding.code == code)
    }

    /// Whether one of these nodes is a member with a property.
    pub(super) fn any_of(&self, nodes: &[NodeId], property: fn(&Member) -> bool) -> bool {
        nodes.iter().filter_map(|id| self.members.get(id)).any(property)
    }

    pub(super) fn managers(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| member.role == Some(Role::Manager) && member.status != Status::Left)
    }

    pub(super) fn is_manager(&self) -> bool {
        self.me.and_then(|me| self.members.get(&me)).is_some_and(|own| own.manager_status.is_some())
    }

    /// Whether the agent of this node would report a service of containers that fails.
    pub(super) fn sees_services(&self) -> bool {
        self.standing == Standing::Well && self.is_manager() && self.services.unknown.is_none()
    }

    /// Whether the agent of this node has judged a service.
    pub(super) fn has_containers(&self) -> bool {
        let services = &self.services;
        match &services.containers {
            Some(containers) => !containers.is_empty(),
            None => services.as_wanted > 0 || services.rows.iter().any(|row| self.registered(&row.name).is_none()),
        }
    }

    pub(super) fn registered(&self, name: &str) -> Option<&RegisteredService> {
        let all = self.services.registered.as_ref()?;
        all.get(all.binary_search_by(|service| service.name.as_str().cmp(name)).ok()?)
    }

    /// Each registered service, and each of its tags as `TAG.SERVICE`, with its state.
    pub(super) fn registered_names(&self) -> impl Iterator<Item = (String, RegisteredState)> {
        self.services.registered.iter().flatten().flat_map(|service| {
            let tags = service.tags.iter().map(|tag| (format!("{}.{}", tag.name, service.name), tag.state));
            [(service.name.clone(), service.state)].into_iter().chain(tags)
        })
    }

    /// The state of a registered service, or of `TAG.SERVICE`.
    pub(super) fn registered_state(&self, name: &str) -> Option<RegisteredState> {
        let of_tag = |(dot, _): (usize, &str)| {
            let service = self.registered(name.get(dot + 1..)?)?;
            service.tags.iter().find(|tag| name.get(..dot) == Some(&tag.name)).map(|tag| tag.state)
        };
        self.registered(name).map(|service| service.state).or_else(|| name.match_indices('.').find_map(of_tag))
    }

    pub(super) fn container(&self, name: &str) -> Option<&ContainerService> {
        let all = self.services.containers.as_ref()?;
        all.get(all.binary_search_by(|service| service.name.as_str().cmp(name)).ok()?)
    }

    /// The time so many seconds before this snapshot, by the notifier's clock.
    pub(super) const fn seconds_ago(&self, seconds: u64) -> Duration {
        self.at.saturating_sub(Duration::from_secs(seconds))
    }

    /// A timestamp of the daemon by the notifier's clock.
    pub(super) fn time_of(&self, timestamp: &str) -> Option<Duration> {
        let unix = humantime::parse_rfc3339(timestamp).ok()?.duration_since(std::time::UNIX_EPOCH).ok()?;
        Some(self.at.saturating_sub(self.wall.saturating_sub(unix)))
    }
}
