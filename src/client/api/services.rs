//! API types of `GET /v1/status/services` and `/v1/status/volumes`: which services do not run as wanted.

use serde::{Deserialize, Serialize};

use super::{FindingCode, Severity};

/// Response of `GET /v1/status/services`: the services of containers, as the services agent of this manager judges them, and on each
/// node the other services that have failing checks and no usable endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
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
}

/// Response of `GET /v1/status/volumes`: all that the finding `volume-trouble` is about. The finding has room for the first four.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct VolumesStatus {
    /// Tasks that wait come first. `null`: this node has no services agent that answers, or one of an earlier version.
    pub volume_troubles: Option<Vec<VolumeTrouble>>,
}

/// A task that waits for a volume, or another problem with volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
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
}

/// Why a service is listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub enum ServiceState {
    /// No slot has been served for a minute. Or checks of its endpoints fail, and no endpoint is usable.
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
