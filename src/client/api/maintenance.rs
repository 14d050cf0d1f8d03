//! `POST /v1/maintenance`: takes endpoints or nodes out of use or brings them back, and ends when it is safe to go on.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Problem;
#[cfg(feature = "schema")]
use super::schema;

/// Longest [`MaintenanceRequest::timeout`]. A fleet can take this long to take turns.
pub const MAINTENANCE_TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3_600);

/// What to do: the command of `gossipctl` with this name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum MaintenanceAction {
    /// Wait for a turn, disable endpoints of this node, and wait until no node or proxy uses them.
    Disable,
    /// Enable endpoints of this node, and wait until they take traffic.
    Enable,
    /// Wait for a turn, drain nodes, and wait until their traffic and their tasks have gone.
    Drain,
    /// Activate nodes, and wait until they and their registered services are back.
    Activate,
}

/// Body of `POST /v1/maintenance`. `disable` and `enable` need one of `endpoints`, `services` and `all`; the other actions need `nodes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct MaintenanceRequest {
    /// What to do.
    pub action: MaintenanceAction,
    /// Endpoints of this node, by id, unique prefix of an id, or task.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<String>,
    /// All endpoints of these services on this node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<String>,
    /// The network of these endpoints, by id or name. Default: any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    /// All registered services of this node. For `enable`: those that `disable` with `all` has disabled.
    #[serde(default)]
    pub all: bool,
    /// Nodes, by id, unique prefix of an id, host name, or `self`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// Reason, shown with the availability of the nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Reason>))]
    pub reason: Option<String>,
    /// Time by which the scheduler should have moved their tasks: a duration from now ("10m"), or RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<String>,
    /// Take no turn.
    #[serde(default)]
    pub force: bool,
    /// End as soon as this node has the change.
    #[serde(default)]
    pub detach: bool,
    /// For `disable` and `drain`: change nothing. `waiting` tells what the request would wait for, and `done` has its warnings.
    #[serde(default)]
    pub dry_run: bool,
    /// For `drain`: also wait for the tasks of other schedulers, and fail if a task stays on the nodes.
    #[serde(default)]
    pub wait_empty: bool,
    /// For `enable` and `activate`: a proxy that is late is a problem, and not only a warning.
    #[serde(default)]
    pub wait_applied: bool,
    /// Limit of the whole request, at most "24h". Default: 10 minutes for the turn, and then 10 minutes for nodes and 2 for endpoints.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Period>))]
    pub timeout: Option<String>,
}

impl MaintenanceRequest {
    /// A request that names nothing yet, and has no options.
    pub const fn new(action: MaintenanceAction) -> Self {
        Self {
            action,
            endpoints: Vec::new(),
            services: Vec::new(),
            network: None,
            all: false,
            nodes: Vec::new(),
            reason: None,
            deadline: None,
            force: false,
            detach: false,
            dry_run: false,
            wait_empty: false,
            wait_applied: false,
            timeout: None,
        }
    }
}

/// A line of the response stream of `POST /v1/maintenance`. If it ends without `done`, the daemon has stopped: send the request again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum MaintenanceLine {
    /// The request waits.
    Waiting {
        /// For what, as words that follow "Waiting for".
        what: String,
    },
    /// The change is in force on this node. Until this line, closing the connection cancels the request.
    Changed {
        /// The endpoints or nodes.
        names: Vec<String>,
        /// What has stopped resolving, and the like.
        warnings: Vec<String>,
    },
    /// There was no other line for 5 s.
    Heartbeat,
    /// Last line. Without problems, it is safe to go on.
    Done {
        /// Those that `changed` did not have.
        warnings: Vec<String>,
        /// What has failed. If a name fails, the others are still changed.
        problems: Vec<Problem>,
    },
    /// A line that this version does not know, from a newer daemon.
    #[serde(other)]
    Other,
}
