//! API types of `GET /v1/history`: what this node has seen, also before its restarts.

use serde::{Deserialize, Serialize};

/// One change: an object has got a state. The history has one entry on each line, in its files too.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct HistoryEntry {
    /// Format of the entry: 1.
    pub format: u32,
    /// Later entries have higher numbers, whatever the clock does.
    pub seq: u64,
    /// Time of the change, by this node's clock.
    pub time: String,
    /// `node`, `setting`, `register`, `endpoint`, `service`, `finding`, `gap` or `note`. A newer daemon may have others.
    pub kind: String,
    /// Equal for all entries about one object.
    pub id: String,
    /// The object, for people: `node swarm2`.
    pub what: String,
    /// The name of an endpoint: its task, or else its service, or else its id. Entries that gossipd 0.10.0 or earlier has stored lack
    /// `name`, `endpoint_counts`, `cause` and `announced`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Its new state. `gone`: it has ceased to exist, or a finding or gap has ended.
    pub state: String,
    /// The state is a disturbance, which lasts until the next entry about the object.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub trouble: bool,
    /// Host name of the node that the object belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The services that the change concerns.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<String>,
    /// The tags of an endpoint.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// For each of `services`, the number of its endpoints that are unusable while their node is suspect or down.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoint_counts: Vec<usize>,
    /// Version of a setting or a register.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// The version as a string, for languages that round large numbers. Entries that gossipd 0.5.0 or earlier has stored lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version_string: Option<String>,
    /// Host name of the node that has signed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The user who has asked for it, if that was on this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<u32>,
    /// Of a node: the `cause` of its change in the event stream, such as `probe-timeout`. Of a note: `begin`, `settings-deleted`,
    /// `nodes-deleted`, `endpoints-deleted` or `clock-jump`. A newer daemon may have others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
    /// What a suspect node has announced: `shutdown` or `restart`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub announced: Option<String>,
    /// Cause or reason, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// The change has happened in a gap: between this time and `time`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// The entry is the last of so many changes within a minute. The others are not recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
}

impl HistoryEntry {
    /// The state of an object that has ceased to exist.
    pub const GONE: &'static str = "gone";
}

/// Query of `GET /v1/history`. Gaps and notes match each node and service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[non_exhaustive]
pub struct HistoryQuery {
    /// Only changes from then on: a duration before now ("12h"), or a time, in UTC unless it has an offset. Also the begin of each trouble that lasted then.
    pub since: Option<String>,
    /// Only changes up to then.
    pub until: Option<String>,
    /// Only changes of this node, of its settings and of its endpoints: a host name, an id, a unique prefix of an id, or `self`.
    pub node: Option<String>,
    /// Only changes that concern this service.
    pub service: Option<String>,
    /// Only the last so many changes.
    pub limit: Option<usize>,
    /// With `since`: also the state that each object had before its first change in the answer. The `time` of a state from before the history is empty.
    pub initial: bool,
}
