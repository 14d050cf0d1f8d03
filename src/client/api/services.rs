//! API types of `GET /v1/status/services` and `/v1/status/volumes`: which services do not run as wanted.

use serde::{Deserialize, Serialize};

use super::{FindingCode, Severity};
use crate::record::NodeId;

/// Response of `GET /v1/status/services`: the services of containers, as the services agent of this manager judges them, and on each
/// node the services that endpoints register.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ServicesStatus {
    /// Why this node cannot judge all services. The other fields have no services of containers then. `null`: it can.
    pub unknown: Option<String>,
    /// Number of services of containers that run as wanted.
    pub as_wanted: usize,
    /// Number of services of containers that a label exempts.
    pub exempt: usize,
    /// Number of services that this node has not watched for long enough, or whose specs its agent cannot read.
    pub not_judged: usize,
    /// The other services, the worst first. A service can have a row about its tasks, and a row about its update.
    pub rows: Vec<ServiceRow>,
    /// Registered services whose last endpoint has ended unexpectedly, within the last day. The latest comes first.
    #[serde(default)]
    pub gone: Vec<GoneService>,
    /// Registered services that a reboot stopped, and that are still missing a minute after their node returned. Five minutes after the
    /// shutdown, they move to `gone`.
    #[serde(default)]
    pub not_back: Vec<GoneService>,
    /// All other registered services, by name. `null`: this node is isolated, has not synced, or is in no cluster.
    #[serde(default)]
    pub registered: Option<Vec<RegisteredService>>,
    /// All services of containers, by name. `null`: this node cannot judge them.
    #[serde(default)]
    pub containers: Option<Vec<ContainerService>>,
    /// The nodes that have a task or an endpoint of a service that is not disabled. `null`: this node cannot judge.
    #[serde(default)]
    pub serving_nodes: Option<Vec<NodeId>>,
}

/// A registered service whose last endpoint has ended unexpectedly, or has not come back after a reboot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct GoneService {
    /// Name of the service.
    pub name: String,
    /// The node of that endpoint.
    pub node: NodeId,
    /// Time since the end, in seconds.
    pub for_s: u64,
    /// What has happened.
    pub what: String,
    /// What to do next.
    pub remedy: String,
}

impl GoneService {
    /// A service with these fields.
    pub const fn new(name: String, node: NodeId, for_s: u64, what: String, remedy: String) -> Self {
        Self { name, node, for_s, what, remedy }
    }
}

/// A service with endpoints that are no tasks of the services agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct RegisteredService {
    /// Name of the service.
    pub name: String,
    /// What its endpoints can do together.
    pub state: RegisteredState,
    /// Number of endpoints whose check fails.
    pub failing: usize,
    /// The nodes of its failed endpoints.
    pub failed: Vec<NodeId>,
    /// The drained nodes that have endpoints of it.
    pub drained: Vec<NodeId>,
    /// Its tags that have had a usable endpoint, by name.
    #[serde(default)]
    pub tags: Vec<RegisteredTag>,
}

/// A tag of a registered service, such as `primary`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct RegisteredTag {
    /// The tag, in lower case.
    pub name: String,
    /// The state of the endpoints that serve it, or that served it last. It is `suspect` for 10 s after a check has failed, so that
    /// another endpoint can take over.
    pub state: RegisteredState,
}

impl RegisteredTag {
    /// A tag with these fields.
    pub const fn new(name: String, state: RegisteredState) -> Self {
        Self { name, state }
    }
}

impl RegisteredService {
    /// A service with these fields.
    pub const fn new(
        name: String,
        state: RegisteredState,
        failing: usize,
        failed: Vec<NodeId>,
        drained: Vec<NodeId>,
    ) -> Self {
        Self { name, state, failing, failed, drained, tags: Vec::new() }
    }
}

/// The state of a registered service. An endpoint has *failed* if its check fails, or if its node is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub enum RegisteredState {
    /// It has usable endpoints, and no failed endpoint.
    Ready,
    /// It has usable endpoints, and failed endpoints.
    Degraded,
    /// Its best endpoints are on nodes that are suspect, or are going or returning right now.
    Suspect,
    /// It has failed endpoints, and no usable endpoint. It has a row, too.
    Down,
    /// Its endpoints wait for their first check, or this node has not watched them for long enough.
    Starting,
    /// Its endpoints are on drained nodes.
    Drained,
    /// It has no usable endpoint, and a label exempts it.
    Exempt,
    /// Its endpoints are disabled, or have no address.
    Disabled,
    /// A state that this version does not know, from a newer daemon.
    #[serde(other)]
    Other,
}

/// A service of containers, as the services agent of this manager judges it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ContainerService {
    /// Name of the service.
    pub name: String,
    /// The state of its tasks, as in the metric `gossipd_services_state`.
    pub state: ContainerState,
    /// Number of slots whose task has run for 10 s, and can take traffic.
    pub serving: usize,
    /// Number of slots that should have such a task.
    pub wanted: usize,
    /// A task has been up for a minute, the last run exited with status 0 as it should, or the service needs no task.
    pub is_stable: bool,
    /// Set from the third early failure of every replica until the service is stable or exempt.
    pub crash_loop: Option<CrashLoop>,
    /// Set while a slot waits for a node that is down.
    pub waiting: Option<WaitingSlots>,
}

impl ContainerService {
    /// A service with these fields that neither crashes nor waits.
    pub const fn new(name: String, state: ContainerState, serving: usize, wanted: usize, is_stable: bool) -> Self {
        Self { name, state, serving, wanted, is_stable, crash_loop: None, waiting: None }
    }
}

/// The state of the tasks of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub enum ContainerState {
    /// No slot has been unserved for a minute, and no task keeps failing.
    AsWanted,
    /// It has a row with the state `short`.
    Short,
    /// It has a row with the state `down`.
    Down,
    /// It has a row with the state `complete`.
    Complete,
    /// A label exempts it.
    Exempt,
    /// This manager has not watched it for long enough, or cannot read its spec.
    Unknown,
    /// A state that this version does not know, from a newer agent.
    #[serde(other)]
    Other,
}

/// Every replica of a service has failed three times in a row, each time within a minute of its start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct CrashLoop {
    /// Time since the first of these failures, in seconds.
    pub for_s: u64,
    /// What has happened, with the last error.
    pub what: String,
    /// What to do next.
    pub remedy: String,
}

impl CrashLoop {
    /// A crash loop with these fields.
    pub const fn new(for_s: u64, what: String, remedy: String) -> Self {
        Self { for_s, what, remedy }
    }
}

/// Slots that no live node can take, for example because of a volume or a constraint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct WaitingSlots {
    /// The nodes that they wait for. All are down.
    pub nodes: Vec<NodeId>,
    /// No other replica takes traffic, so the service becomes `down` unless a node returns.
    pub is_outage: bool,
    /// How long they have been unserved, in seconds, as far as this node knows.
    pub for_s: u64,
    /// What has happened.
    pub what: String,
    /// What to do next.
    pub remedy: String,
}

impl WaitingSlots {
    /// Slots with these fields.
    pub const fn new(nodes: Vec<NodeId>, is_outage: bool, for_s: u64, what: String, remedy: String) -> Self {
        Self { nodes, is_outage, for_s, what, remedy }
    }
}

/// Response of `GET /v1/status/volumes`: all that the finding `volume-trouble` is about. The finding has room for the first four.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct VolumesStatus {
    /// Tasks that wait come first. `null`: this node has no services agent that answers.
    pub volume_troubles: Option<Vec<VolumeTrouble>>,
}

/// A task that waits for a volume, or another problem with volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct VolumeTrouble {
    /// What is wrong.
    pub what: String,
    /// How to fix it.
    pub remedy: String,
}

impl ServicesStatus {
    /// The status of a node that cannot judge, for this reason.
    pub fn unknown(reason: impl Into<String>) -> Self {
        Self { unknown: Some(reason.into()), ..Self::default() }
    }

    /// The worst severity of the rows. What is not known is a warning.
    pub fn severity(&self) -> Option<Severity> {
        let doubt = (self.unknown.is_some() || self.not_judged > 0).then_some(Severity::Warning);
        // A service that wants no task may be listed, but lacks nothing that was asked for.
        let counted = self.rows.iter().filter(|row| row.state != ServiceState::Down || row.wanted > 0);
        counted.filter_map(|row| row.state.severity()).chain(doubt).max()
    }
}

/// A service that an operator should know of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ServiceRow {
    /// Name of the service.
    pub name: String,
    /// Why it is listed.
    pub state: ServiceState,
    /// Number of slots whose task has run for 10 s, and can take traffic.
    pub serving: usize,
    /// Number of slots that should have such a task; without containers, of endpoints that are neither disabled nor drained.
    pub wanted: usize,
    /// How long the state has lasted, in seconds, as far as this node knows.
    pub for_s: u64,
    /// What has happened, with the reason that `docker service ps` or the failed check gives.
    pub what: String,
    /// What to do next.
    pub remedy: String,
    /// The finding of this node that explains it, if there is such a finding.
    pub finding: Option<FindingCode>,
    /// What has caused it. Programs read this instead of `what`, whose wording may change in any version.
    #[serde(default)]
    pub cause: ServiceCause,
    /// The nodes that the cause concerns: where the task or endpoint is, or which the task waits for.
    #[serde(default)]
    pub nodes: Vec<NodeId>,
    /// Only the endpoints with this tag are down, and the service has others. `null`: the row is about the whole service.
    #[serde(default)]
    pub tag: Option<String>,
}

impl ServiceRow {
    /// The name as clients ask for it: `SERVICE`, or `TAG.SERVICE`.
    pub fn full_name(&self) -> String {
        self.tag.as_ref().map_or_else(|| self.name.clone(), |tag| format!("{tag}.{}", self.name))
    }
}

/// What has caused the state of a service. If its replicas have several causes, that of the replica which has lacked longest.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub enum ServiceCause {
    /// The health check of an endpoint fails, or no server listens on its port.
    CheckFailing,
    /// Its node is down.
    NodeDown,
    /// Its node is paused.
    NodePaused,
    /// The services agent or the Docker Engine of its node does not answer.
    AgentSilent,
    /// No node meets the constraints, or has room for the task.
    NoSuitableNode,
    /// Too few nodes are reachable to start a task safely.
    Minority,
    /// The task waits for its volume or folder, or for an earlier task that may still write there.
    WaitsForData,
    /// The stored spec is not valid.
    InvalidSpec,
    /// Tasks exit, or do not start.
    TaskFailed,
    /// A task exists, and takes no traffic yet.
    TaskNotReady,
    /// Its tasks have exited with status 0.
    TaskComplete,
    /// No cause is known, or it is one of a newer agent.
    #[default]
    #[serde(other)]
    Other,
}

/// Why a service is listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub enum ServiceState {
    /// No slot has been served for a minute. Or no endpoint is usable, as checks fail or nodes are down.
    Down,
    /// A slot has not been served for a minute, or its tasks keep failing.
    Short,
    /// Failed tasks have stopped its update.
    Paused,
    /// Its update has made no progress for ten minutes beyond its own delays.
    Stuck,
    /// Its update has failed within the last day, and the earlier spec is back.
    RolledBack,
    /// All its tasks have ended with 0, and restart only after a failure.
    Complete,
    /// A state that this version does not know, from a newer agent.
    #[serde(other)]
    Other,
}

impl ServiceState {
    /// The word in JSON, tables and metrics.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Short => "short",
            Self::Paused => "paused",
            Self::Stuck => "stuck",
            Self::RolledBack => "rolled-back",
            Self::Complete => "complete",
            Self::Other => "other",
        }
    }

    /// How it counts in the exit code of `gossipctl status --services`. None: it does not.
    pub const fn severity(self) -> Option<Severity> {
        match self {
            Self::Down => Some(Severity::Problem),
            Self::Short | Self::Paused | Self::Stuck | Self::Other => Some(Severity::Warning),
            Self::RolledBack | Self::Complete => None,
        }
    }
}
