//! The settings of a cluster that concern services: what `docker swarm init` and `docker swarm update` have stored.

use serde_json::Value;

use super::document::Spec;
use super::json::path;

/// The name of their document.
pub(crate) const DOCUMENT: &str = "settings";

pub(crate) const HISTORY_LIMIT: &str = "Orchestration.TaskHistoryRetentionLimit";
pub(crate) const HEARTBEAT: &str = "Dispatcher.HeartbeatPeriod";
const HISTORY_DEFAULT: i64 = 5;
const HEARTBEAT_DEFAULT_NS: i64 = 5_000_000_000;
/// The fields of Docker's spec that the document has, with their defaults. There is no log to which those of `Raft` could apply.
pub(crate) const FIELDS: [(&str, i64); 4] = [
    (HISTORY_LIMIT, HISTORY_DEFAULT),
    (HEARTBEAT, HEARTBEAT_DEFAULT_NS),
    ("Raft.SnapshotInterval", 10_000),
    ("Raft.KeepOldSnapshots", 0),
];
/// Tasks of a slot that a node keeps, whatever the limit is. Each of them is an endpoint on all nodes.
const HISTORY_MAX: usize = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Settings {
    /// Tasks that a slot keeps, with the task that runs.
    pub(crate) history: usize,
    /// How long tasks stay with a silent node: three heartbeats. None: the period is the default, and they move as soon as they can.
    pub(crate) silence_ms: Option<u64>,
}

impl Spec for Settings {
    fn parse(content: &Value) -> Self {
        let history = path(content, HISTORY_LIMIT).as_i64().unwrap_or(HISTORY_DEFAULT);
        let period_ns =
            path(content, HEARTBEAT).as_i64().filter(|period| *period > 0 && *period != HEARTBEAT_DEFAULT_NS);
        Self {
            // To Docker, a negative limit means none.
            history: usize::try_from(history).unwrap_or(HISTORY_MAX).min(HISTORY_MAX),
            silence_ms: period_ns.map(|period| period.unsigned_abs() / 1_000_000 * 3),
        }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self::parse(&Value::Null)
    }
}
