//! API types of operator settings: spec entries, and the requests that write them.

use std::collections::BTreeMap;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use super::Member;
#[cfg(feature = "schema")]
use super::schema;
use crate::record::{Availability, NodeId, Role};

/// An operator setting, signed by the node that set it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct SpecEntry {
    /// Node that the setting applies to. `null` for the whole cluster.
    pub node: Option<NodeId>,
    /// Name of the setting: `availability`, `role`, `label`, `removed`, `join-token`, `ca` or `register`. A newer
    /// daemon may have others.
    #[cfg_attr(feature = "schema", schema(value_type = schema::SpecField))]
    pub field: String,
    /// Key of the label, name of the register, role of the join token, or phase of the CA rotation.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::LabelKey>))]
    pub key: Option<String>,
    /// Value of the setting. `null` for a removed label, a deleted register, and for settings without a visible value.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::RegisterValue>))]
    pub value: Option<String>,
    /// Node that set and signed the entry.
    pub by: NodeId,
    /// Time at which it was set, by that node's clock.
    #[cfg_attr(feature = "schema", schema(value_type = schema::Time))]
    pub at: String,
    /// Version: a later entry of the same setting has a higher one.
    pub version: u64,
    /// Reason, if the operator gave one.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Reason>))]
    pub reason: Option<String>,
    /// Time by which the scheduler should have carried it out.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Time>))]
    pub deadline: Option<String>,
    /// The version as a string, for languages that round large numbers.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(pattern = "^[0-9]{1,19}$"))]
    pub version_string: String,
}

/// Reads a version from a number, or from a string of digits.
fn version<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Version {
        Number(Option<u64>),
        Text(String),
    }
    match Version::deserialize(deserializer) {
        Ok(Version::Number(number)) => Ok(number),
        Ok(Version::Text(text)) if (1..=19).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit()) => {
            text.parse().map(Some).map_err(D::Error::custom)
        }
        _ => Err(D::Error::custom("if_version: expected 0, or the version_string of the register")),
    }
}

/// Body of `PUT /v1/registers/{name}`: sets a register of the cluster. Only on managers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RegisterRequest {
    /// New value. `null` deletes the register.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::RegisterValue>))]
    pub value: Option<String>,
    /// Only if this manager knows the register at this version. 0: only if there is no such register.
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "version")]
    #[cfg_attr(feature = "schema", schema(schema_with = schema::if_version))]
    pub if_version: Option<u64>,
    /// Reason, shown with the spec entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Reason>))]
    pub reason: Option<String>,
    /// Respond when all live nodes have the change, at latest after this time ("30s", at most 10 minutes).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Period>))]
    pub wait: Option<String>,
}

/// Response of `PUT /v1/registers/{name}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RegisterResponse {
    /// The new entry.
    pub register: SpecEntry,
    /// With `wait`: nodes that have not confirmed the change in time.
    #[serde(default)]
    pub unconfirmed: Vec<NodeId>,
}

/// Registers in one [`RegistersRequest`], at most.
pub const REGISTERS_AT_ONCE_MAX: usize = 128;

/// Sets or deletes one register, as a part of a [`RegistersRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RegisterChange {
    /// Name of the register.
    #[cfg_attr(feature = "schema", schema(example = "scheduler"))]
    pub name: String,
    /// New value. `null` deletes the register.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::RegisterValue>))]
    pub value: Option<String>,
    /// Only if this manager knows the register at this version. 0: only if there is no such register.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "version")]
    #[cfg_attr(feature = "schema", schema(schema_with = schema::if_version))]
    pub if_version: Option<u64>,
    /// Reason, shown with the spec entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Reason>))]
    pub reason: Option<String>,
}

/// Body of `POST /v1/registers`: sets all of these registers, or none of them. Only on managers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RegistersRequest {
    /// Each name may occur once.
    #[cfg_attr(feature = "schema", schema(min_items = 1, max_items = 128))]
    pub registers: Vec<RegisterChange>,
    /// Respond when all live nodes have all changes, at latest after this time ("30s", at most 10 minutes).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Period>))]
    pub wait: Option<String>,
}

/// Response of `POST /v1/registers`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RegistersResponse {
    /// The new entries, in the order of the request.
    pub registers: Vec<SpecEntry>,
    /// With `wait`: nodes that have not confirmed all changes in time.
    #[serde(default)]
    pub unconfirmed: Vec<NodeId>,
}

/// Body of `POST /v1/leader`: registers the scheduler on this node as the leader, until the connection ends. Only on
/// managers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct LeaderRequest {
    /// Term of the leader. Must be higher than all earlier terms.
    pub term: u64,
}

/// A line of the response stream of `POST /v1/leader`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum LeaderLine {
    /// First line: the term is registered.
    Leading {
        /// The registered term.
        term: u64,
    },
    /// The term is still registered.
    Heartbeat {
        /// The registered term.
        term: u64,
    },
    /// Last line: a later term was registered on this node.
    Superseded {
        /// The term that has ended.
        term: u64,
    },
    /// A line that this version does not know, from a newer daemon.
    #[serde(other)]
    Other,
}

/// Response of `GET /v1/specs`: all spec entries in force, at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Specs {
    /// Revision of the list.
    pub revision: u64,
    /// The spec entries, sorted by node and field.
    pub specs: Vec<SpecEntry>,
}

/// Body of `POST /v1/members/{reference}/update`: changes the spec of a node, atomically. Only on managers. Exception:
/// a worker may pause or drain itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct UpdateRequest {
    /// New availability.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub availability: Option<Availability>,
    /// New role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<Role>,
    /// Labels to add or change.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schema(value_type = BTreeMap<schema::LabelKey, schema::LabelValue>))]
    pub labels_add: BTreeMap<String, String>,
    /// Keys of labels to remove.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schema(value_type = Vec<schema::LabelKey>))]
    pub labels_rm: Vec<String>,
    /// Reason, shown with the spec entry.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Reason>))]
    pub reason: Option<String>,
    /// Time by which the scheduler should have carried it out: a duration from now ("10m"), or RFC 3339.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<String>,
    /// Respond when all live nodes have the change, at latest after this time ("30s", at most 10 minutes).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Period>))]
    pub wait: Option<String>,
}

/// Response of `POST /v1/members/{reference}/update`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct UpdateResponse {
    /// The updated node.
    pub member: Member,
    /// Whether a CA rotation has started. It does if the node was a manager, as its machine has held the CA's key.
    #[serde(default)]
    pub changes_ca: bool,
    /// With `wait`: nodes that have not confirmed the change in time.
    #[serde(default)]
    pub unconfirmed: Vec<NodeId>,
}

/// Body of `POST /v1/members/{reference}/remove`: removes a node from the cluster permanently. Its certificate is
/// revoked, and its id cannot join again. If several nodes have the name, the one that has left or is down is removed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RemoveRequest {
    /// Remove the node even if it is not down.
    pub force: bool,
    /// Reason, shown on the removed node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Reason>))]
    pub reason: Option<String>,
    /// Respond when all live nodes have the change, at latest after this time ("30s", at most 10 minutes).
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Period>))]
    pub wait: Option<String>,
}

/// Response of `POST /v1/members/{reference}/remove`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct RemoveResponse {
    /// Id of the removed node.
    pub node_id: NodeId,
    /// Host name of the removed node, if known.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Hostname>))]
    pub hostname: Option<String>,
    /// Other listed nodes with the same host name.
    #[serde(default)]
    pub same_name: Vec<NodeId>,
    /// Whether a CA rotation has started. It does if the node was a manager, as its machine has held the CA's key.
    #[serde(default)]
    pub changes_ca: bool,
    /// With `wait`: nodes that have not confirmed the change in time.
    #[serde(default)]
    pub unconfirmed: Vec<NodeId>,
}
