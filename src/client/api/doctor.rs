//! API types of `POST /v1/doctor`: tests the network between this node and other nodes.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use super::Finding;
#[cfg(feature = "schema")]
use super::schema;
use crate::record::{NodeId, Role, Status};

/// Body of `POST /v1/doctor`: tests the network between this node and other nodes, in both directions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct DoctorRequest {
    /// Nodes to test: members by id, unique prefix of an id, or unique host name; other hosts as `HOST` or `HOST:PORT`,
    /// at most 32 of these. Default: all members that have not left.
    pub nodes: Vec<String>,
    /// Timeout for each node, from 1s to 60s. Default: "5s".
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Period>))]
    pub timeout: Option<String>,
}

/// Response of `POST /v1/doctor`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Diagnosis {
    /// The node that ran the tests.
    pub node: TestingNode,
    /// Results for members, sorted by host name.
    pub peers: Vec<PeerCheck>,
    /// Results for hosts that are not members, in the order of the request.
    pub hosts: Vec<HostCheck>,
    /// Findings of these tests and of `GET /v1/status`. Empty if all is well.
    pub findings: Vec<Finding>,
}

/// The node that ran the tests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct TestingNode {
    /// Id of the node.
    pub id: NodeId,
    /// Host name of the node.
    #[cfg_attr(feature = "schema", schema(value_type = schema::Hostname))]
    pub hostname: String,
    /// Version of the daemon.
    #[cfg_attr(feature = "schema", schema(value_type = schema::ShortText))]
    pub version: String,
    /// Address that the other nodes use to reach this node. `null` if it is not in a cluster.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::SocketAddress>))]
    pub advertise_addr: Option<SocketAddr>,
    /// Address that gossip listens on. `null` if the node is not in a cluster.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::SocketAddress>))]
    pub listen_addr: Option<SocketAddr>,
    /// Interface of this machine with the advertised address. `null` if there is none.
    pub interface: Option<String>,
    /// Size of the largest datagram that the node sends, in bytes of UDP payload.
    pub datagram_bytes: u32,
}

/// Test result for one protocol and direction between two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum PathStatus {
    /// Packets arrive.
    Open,
    /// The other machine, or a firewall, rejects packets or connections.
    Refused,
    /// No answer before the timeout.
    Silent,
    /// The other machine accepts the connection, but its daemon does not answer.
    Stalled,
    /// Another program or node answered, or the connection broke.
    Broken,
    /// One of the two nodes rejected the other's certificate.
    Untrusted,
    /// The test could not determine it.
    Unknown,
    /// A result that this version does not know, from a newer daemon.
    #[serde(other)]
    Other,
}

/// Test results for a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct PeerCheck {
    /// Id of the member.
    pub id: NodeId,
    /// Host name, if known.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Hostname>))]
    pub hostname: Option<String>,
    /// Gossip address of the member.
    #[cfg_attr(feature = "schema", schema(value_type = schema::SocketAddress))]
    pub address: SocketAddr,
    /// Status in the member list.
    pub status: Status,
    /// Version of the member's daemon, if known.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::ShortText>))]
    pub version: Option<String>,
    /// UDP from this node to the member.
    pub udp_out: PathStatus,
    /// UDP from the member to this node.
    pub udp_in: PathStatus,
    /// TCP with TLS from this node to the member.
    pub tcp_out: PathStatus,
    /// TCP with TLS from the member to this node.
    pub tcp_in: PathStatus,
    /// Size of the largest unfragmented datagram that the member received, in bytes of UDP payload. 0 if none arrived.
    pub datagram_out_bytes: u32,
    /// Size of the largest datagram that this node received from the member. 0 if none arrived.
    pub datagram_in_bytes: u32,
    /// Shortest UDP round-trip time, in microseconds.
    pub rtt_us: Option<u64>,
    /// Offset of the member's clock, in milliseconds. Positive if it is ahead of this node's clock.
    pub clock_ahead_ms: Option<i64>,
    /// Maximum error of `clock_ahead_ms`, in milliseconds.
    pub clock_within_ms: Option<u64>,
}

/// Test results for a host that is not a member. The test sends no secret to the host: no token and no certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct HostCheck {
    /// Host, as in the request.
    #[cfg_attr(feature = "schema", schema(value_type = schema::RemoteSpec))]
    pub host: String,
    /// Tested address. `null` if the name does not resolve. If the name has several addresses, the one with the best
    /// result.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::SocketAddress>))]
    pub address: Option<SocketAddr>,
    /// TCP to the host. `open` if a gossipd answers, `broken` if another program does.
    pub tcp: PathStatus,
    /// UDP to the host: `refused` or `unknown`. gossipd does not answer datagrams from machines that are not members.
    pub udp: PathStatus,
    /// Id of the node that answered.
    pub node: Option<NodeId>,
    /// Role of that node.
    pub role: Option<Role>,
    /// SHA-256 of that node's CA certificate, as in join tokens (base 36).
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::CaDigest>))]
    pub ca_digest: Option<String>,
}
