//! API types of `POST /v1/cluster/force`: recovery of a cluster that has lost all managers.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

#[cfg(feature = "schema")]
use super::schema;
use crate::record::{ClusterId, NodeId};

/// Body of `POST /v1/cluster/force`: makes this member the only manager of its cluster, with a new CA. All other
/// managers are removed. Members, spec entries, attachments and endpoints stay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ForceClusterRequest {
    /// Validity of the node certificates that this manager issues. Default: that of this node's certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Period>))]
    pub cert_expiry: Option<String>,
    /// Do it even if a manager is reachable.
    pub force: bool,
}

/// Response of `POST /v1/cluster/force`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ForceClusterResponse {
    /// Id of this node.
    pub node_id: NodeId,
    /// Id of the cluster. It stays the same.
    pub cluster_id: ClusterId,
    /// Address of this node, for nodes that join.
    #[cfg_attr(feature = "schema", schema(value_type = schema::SocketAddress))]
    pub advertise_addr: SocketAddr,
    /// Join token for workers, and for the members in `to_join`.
    #[cfg_attr(feature = "schema", schema(value_type = schema::JoinTokenText))]
    pub worker_token: String,
    /// Removed managers.
    pub removed: Vec<NamedNode>,
    /// Members that do not know the new CA. Each must join again with `worker_token`. It keeps its id, labels and
    /// endpoints.
    pub to_join: Vec<NamedNode>,
}

/// Id and host name of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct NamedNode {
    /// Id of the node.
    pub id: NodeId,
    /// Host name, if known.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Hostname>))]
    pub hostname: Option<String>,
}
