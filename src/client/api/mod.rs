//! Types of the local HTTP API: requests, responses and errors. Shared by the daemon, the client and `gossipctl`.
//!
//! HTTP/1.1 with JSON over a Unix socket; all paths are below `/v1`. Times are RFC 3339 in UTC, durations are
//! `humantime` texts ("2160h"), addresses are `IP:PORT` (`[IP]:PORT` for IPv6). Errors are problem details (RFC 9457),
//! see [`Problem`].
//!
//! Unknown fields in a request are an error, so that a misspelt option is not ignored. Clients ignore unknown fields in
//! a response, so that an older client can read a newer daemon.
//!
//! Responses are `#[non_exhaustive]`, as they can gain fields. The programs of gossipd that build them use the feature `exhaustive`.

mod ca;
mod discovery;
mod doctor;
mod force;
mod health_check;
mod history;
mod maintenance;
mod near;
mod network;
mod problem;
#[cfg(feature = "schema")]
pub mod schema;
mod services;
mod settings;
mod spec;
mod status;
mod time;
pub mod watch;

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::net::{IpAddr, SocketAddr};

use serde::de::{Deserializer, MapAccess, Visitor, value::MapAccessDeserializer};
use serde::{Deserialize, Serialize};

pub use self::ca::{CaChange, CaPhase, CaResponse, RotateCaRequest};
pub use self::discovery::{PrometheusQuery, PrometheusTargets};
pub use self::doctor::{Diagnosis, DoctorRequest, HostCheck, PathStatus, PeerCheck, TestingNode};
pub use self::force::{ForceClusterRequest, ForceClusterResponse, NamedNode};
pub use self::health_check::{
    CHECK_FAILURE_LABEL, CHECK_FALL_DEFAULT, CHECK_FALL_LABEL, CHECK_HOST_LABEL, CHECK_INTERVAL_DEFAULT,
    CHECK_INTERVAL_LABEL, CHECK_LABEL, CHECK_LOGIN_REFUSAL, CHECK_RISE_DEFAULT, CHECK_RISE_LABEL,
    CHECK_TIMEOUT_DEFAULT, CHECK_TIMEOUT_LABEL, CheckSettings, check_without_login,
};
pub use self::history::{HistoryEntry, HistoryQuery};
pub use self::maintenance::{MAINTENANCE_TIMEOUT_MAX, MaintenanceAction, MaintenanceLine, MaintenanceRequest};
pub use self::near::{CUT_OFF_KEY, REACH_KEY, SHUTDOWN_KEY, STORAGE_KEY, nearness};
pub use self::network::{
    ANSWER_TASK_PREFIX, AttachRequest, AttachResponse, Attachment, BOOT_LABEL, CallRequest, Conflict, Endpoint,
    EndpointAcks, EndpointAcksQuery, EndpointFilter, EndpointQuery, EndpointRef, EndpointSpec, Endpoints,
    EndpointsRequest, EndpointsResponse, FILE_LABEL, FailQuery, LEAVE_LABEL, LeaseLine, LeaseRequest, Network,
    Networks, PING_LABEL, Port, REMOVAL_LABEL_PREFIX, ReplaceRequest, SOCKET_LABEL, STAYS_LABEL, Service,
    SetStateQuery, WaitQuery, boot_id,
};
pub use self::problem::{PROBLEM_JSON, Problem, ProblemCause, ProblemKind, shorten};
pub use self::services::{
    ContainerService, ContainerState, CrashLoop, GoneService, RegisteredService, RegisteredState, RegisteredTag,
    ServiceCause, ServiceRow, ServiceState, ServicesStatus, VolumeTrouble, VolumesStatus, WaitingSlots,
};
pub use self::settings::{ClusterSettings, DataKey, FounderToken, SettingsRequest, UnlockKey, UnlockRequest};
pub use self::spec::{
    LeaderLine, LeaderRequest, REGISTERS_AT_ONCE_MAX, RegisterChange, RegisterRequest, RegisterResponse,
    RegistersRequest, RegistersResponse, RemoveRequest, RemoveResponse, SpecEntry, Specs, UpdateRequest,
    UpdateResponse,
};
pub use self::status::{
    ClusterStatus, Finding, FindingCode, FindingPart, GossipSource, GossipSources, ManagerCounts, NodeCounts,
    ProfileStatus, ProgramReport, Severity, StatusReport, Upgrade,
};
pub use self::time::parse_time;
pub use crate::record::near::{
    Nearness, PREFER_LABEL, PREFER_MIN_LABEL, PREFER_MIN_MAX, Preference, REGION_LABEL, TAGS_LABEL, TrafficSettings,
    WEIGHT_LABEL, WEIGHT_MAX, ZONE_LABEL, check_traffic_labels, tags, weight,
};
pub use crate::record::publish::{PUBLISH_ADDRESS_LABEL, PUBLISH_SUBNETS_MAX, publish_subnets};
use crate::record::{Availability, ClusterId, NodeId, Protocols, Role, Status};
pub use gossipd_core::reserved::ReportKind;
pub use gossipd_core::traffic::Offer;

/// Maximum of the `wait` option of a request.
pub const WAIT_MAX: std::time::Duration = std::time::Duration::from_secs(600);

/// Default path of the daemon's socket.
pub const DEFAULT_SOCKET: &str = "/run/gossipd/gossipd.sock";
/// The header with which a program that serves other users names the one it acts for, as `UID:GID`. The request then has the rights
/// of that user. Only callers that may write can use it.
pub const CALLER_HEADER: &str = "gossipd-caller";
/// The value of the header `Upgrade` in a two-way call.
pub const TWO_WAY_UPGRADE: &str = "gossipd-call";
/// The byte that a program gets before the request of a two-way call. No text has it, so it proves that a manager calls.
pub const TWO_WAY_MARK: u8 = 0xFF;

/// The header with which the response to `GET /v1/backup` says what the backup lacks, and what to do. A complete backup has none.
pub const BACKUP_LACKS_HEADER: &str = "gossipd-backup-lacks";
/// Default gossip port, UDP and TCP.
pub const DEFAULT_PORT: u16 = 7946;

/// Deserializes a JSON object only. By default, serde also accepts an array for a struct, field by field.
///
/// # Errors
/// The value is not an object, or not a valid `T`.
pub(crate) fn object<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<T, D::Error> {
    struct Fields<T>(PhantomData<T>);

    impl<'de, T: Deserialize<'de>> Visitor<'de> for Fields<T> {
        type Value = T;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a JSON object")
        }

        fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<T, A::Error> {
            T::deserialize(MapAccessDeserializer::new(fields))
        }
    }

    deserializer.deserialize_map(Fields(PhantomData))
}

/// Whether the node is in a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum ClusterState {
    /// Not in a cluster. The daemon waits for `init` or `join`.
    Inactive,
    /// In a cluster.
    Active,
}

/// Why a node is degraded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum Degraded {
    /// The node hears no other node. It keeps its member list as it is and suspects no node.
    Isolated,
    /// UDP between the node and others fails, TCP works.
    UdpBlocked,
    /// The node or its datagrams are delayed. It suspects no node until it has caught up.
    Slow,
    /// The node's wall clock differs from that of most others.
    ClockSkew,
    /// A reason that this version does not know, from a newer daemon.
    #[serde(other)]
    Other,
}

impl Degraded {
    /// The word in JSON and tables.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Isolated => "isolated",
            Self::UdpBlocked => "udp-blocked",
            Self::Slow => "slow",
            Self::ClockSkew => "clock-skew",
            Self::Other => "other",
        }
    }
}

/// Response of `GET /v1/self`: this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct SelfInfo {
    /// Id of the node.
    pub id: NodeId,
    /// Host name of the node.
    #[cfg_attr(feature = "schema", schema(value_type = schema::Hostname))]
    pub hostname: String,
    /// Version of the daemon.
    #[cfg_attr(feature = "schema", schema(value_type = schema::ShortText))]
    pub version: String,
    /// Whether the node is in a cluster.
    pub state: ClusterState,
    /// The cluster. `null` while inactive.
    pub cluster: Option<ClusterInfo>,
    /// Domain of the names that this daemon answers for with DNS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_domain: Option<String>,
    /// The configured `restart_grace`, in seconds. Missing from daemons of 0.10.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart_grace_s: Option<u16>,
}

/// The cluster, and this node's place in it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ClusterInfo {
    /// Id of the cluster.
    pub id: ClusterId,
    /// SHA-256 of the cluster CA's certificate, as in join tokens (base 36).
    #[cfg_attr(feature = "schema", schema(value_type = schema::CaDigest))]
    pub ca_digest: String,
    /// Role of this node.
    pub role: Role,
    /// Generation of this node. Increases when the node restarts, or returns after it was down.
    pub generation: u64,
    /// Address that gossip listens on.
    #[cfg_attr(feature = "schema", schema(value_type = schema::SocketAddress))]
    pub listen_addr: SocketAddr,
    /// Address that the other nodes use to reach this node.
    #[cfg_attr(feature = "schema", schema(value_type = schema::SocketAddress))]
    pub advertise_addr: SocketAddr,
    /// Address for overlay traffic.
    #[cfg_attr(feature = "schema", schema(value_type = schema::IpAddress))]
    pub data_path_addr: IpAddr,
    /// Expiry of this node's certificate.
    #[cfg_attr(feature = "schema", schema(value_type = schema::Time))]
    pub certificate_expires_at: String,
    /// Whether a full-state sync with another member has succeeded since the start. Also true if there is no other
    /// member.
    pub joined: bool,
    /// Number of known managers, this node included.
    pub managers: usize,
    /// Number of known members that have not left, this node included.
    pub nodes: usize,
    /// Revision of the daemon's last change (see [`watch`]).
    pub revision: u64,
    /// Local health score, as in [`Health`].
    #[serde(default)]
    pub health_score: u32,
    /// Why this node is degraded. Empty if it is not.
    #[serde(default)]
    pub degraded: Vec<Degraded>,
}

/// A node, as this daemon knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Member {
    /// Id of the node.
    pub id: NodeId,
    /// Host name. `null` until the node's metadata has arrived, as are role, availability, data-path address, version
    /// and platform.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Hostname>))]
    pub hostname: Option<String>,
    /// Gossip address of the node.
    #[cfg_attr(feature = "schema", schema(value_type = schema::SocketAddress))]
    pub address: SocketAddr,
    /// Status, as reported by gossip.
    pub status: Status,
    /// Time of the last status change, by this daemon's clock.
    #[cfg_attr(feature = "schema", schema(value_type = schema::Time))]
    pub since: String,
    /// Whether the scheduler may place tasks on the node. Set by an operator.
    pub availability: Option<Availability>,
    /// Role of the node.
    pub role: Option<Role>,
    /// Reachability of a manager that holds the key of the cluster's CA. `null` for other nodes.
    #[serde(default)]
    pub manager_status: Option<ManagerStatus>,
    /// Term of the scheduler on this node, if it has registered as the leader. If two nodes have one, the later term
    /// wins.
    #[serde(default)]
    pub leader_term: Option<u64>,
    /// Labels, set by operators.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(value_type = BTreeMap<schema::LabelKey, schema::LabelValue>))]
    pub labels: BTreeMap<String, String>,
    /// Spec entries of the node: which operator setting was set by which node, and when.
    #[serde(default)]
    pub spec: Vec<SpecEntry>,
    /// Address for overlay traffic to the node.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::IpAddress>))]
    pub data_path_addr: Option<IpAddr>,
    /// Version of the node's daemon.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::ShortText>))]
    pub version: Option<String>,
    /// Protocols that the node's daemon speaks. Nodes understand each other if they have one in common.
    #[serde(default)]
    pub protocol: Option<Protocols>,
    /// Number of the rules by which the node's services agent plans. `null` if none has reported one.
    #[serde(default)]
    pub services_agent: Option<u16>,
    /// Operating system and architecture.
    pub platform: Option<Platform>,
    /// Time at which the node joined the cluster.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Time>))]
    pub joined_at: Option<String>,
    /// Expiry of the node's certificate.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Time>))]
    pub certificate_expires_at: Option<String>,
    /// Resources of the machine.
    #[serde(default)]
    pub capacity: Option<Capacity>,
    /// Labels from the node's configuration file.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(value_type = BTreeMap<schema::LabelKey, schema::MetadataValue>))]
    pub daemon_labels: BTreeMap<String, String>,
    /// Metadata that programs on the node have set. The daemon that responds adds two keys: `gossipd.reach` is `indirect` while it
    /// does not reach the node itself, and `gossipd.shutdown` is `announced` while the node's machine shuts down.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(value_type = BTreeMap<schema::LabelKey, schema::MetadataValue>))]
    pub metadata: BTreeMap<String, String>,
    /// Generation of the node. Increases when the node restarts, or returns after it was down.
    pub generation: u64,
    /// SWIM incarnation number within the generation.
    pub incarnation: u16,
    /// Milliseconds since the last datagram from the node. `null` for this node, and before the first datagram.
    pub last_heard_ms: Option<u64>,
    /// Round-trip time of the last acknowledged probe, in microseconds.
    pub rtt_us: Option<u64>,
    /// Estimated round-trip time, in microseconds, also to a node that this node rarely probes: from the measurements of both,
    /// else the median of the nodes in the same region. `null` for this node, and if no such node was measured yet.
    #[serde(default)]
    pub distance_us: Option<u64>,
    /// Why the node is degraded. For this node all reasons; for other nodes only `udp-blocked`, if this node reaches
    /// them over TCP only.
    #[serde(default)]
    pub degraded: Vec<Degraded>,
    /// Maintenance window that the node has announced for a restart, in seconds. `null` if there is none.
    #[serde(default)]
    pub maintenance_s: Option<u16>,
    /// Whether this is the node that sends the response.
    #[serde(rename = "self")]
    pub is_self: bool,
}

/// Resources of a machine.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Capacity {
    /// Number of processors.
    pub cpus: u32,
    /// Memory, in bytes.
    pub memory_bytes: u64,
}

/// Body of `PUT /v1/self/metadata`: replaces the metadata that programs have set on this node. At most 4,096 bytes,
/// daemon labels included.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Metadata {
    /// Values by key.
    #[cfg_attr(feature = "schema", schema(value_type = BTreeMap<schema::LabelKey, schema::MetadataValue>))]
    pub metadata: BTreeMap<String, String>,
}

/// Body of `PUT /v1/self/applied`: a program on this node has applied all changes of the event stream up to a revision.
/// The lowest revision of all names counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct AppliedReport {
    /// The revision. `null`: the program does not report any more.
    pub revision: Option<u64>,
    /// The name of the program, the same at each start. Reports without a name share one name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::ShortText>))]
    pub name: Option<String>,
}

/// Query of `PUT /v1/self/applied`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct AppliedQuery {
    /// Number of the rules by which the program plans, if it is a services agent. All nodes list it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub services_agent: Option<u16>,
}

/// Reachability of a manager, as Docker shows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum ManagerStatus {
    /// The scheduler on this manager has registered as the leader.
    Leader,
    /// The manager answers.
    Reachable,
    /// The manager does not answer.
    Unreachable,
}

impl ManagerStatus {
    /// The word in tables, capitalised.
    pub const fn title(self) -> &'static str {
        match self {
            Self::Leader => "Leader",
            Self::Reachable => "Reachable",
            Self::Unreachable => "Unreachable",
        }
    }
}

/// Platform of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Platform {
    /// Operating system.
    #[cfg_attr(feature = "schema", schema(value_type = schema::ShortText))]
    pub os: String,
    /// Architecture.
    #[cfg_attr(feature = "schema", schema(value_type = schema::ShortText))]
    pub arch: String,
}

/// Response of `GET /v1/members`: all nodes at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Members {
    /// Revision of the list. Later changes can be watched from here (see [`watch`]).
    pub revision: u64,
    /// Set while this node is isolated: milliseconds since it last heard another node. The list may be that old. `null`
    /// if it hears others, or if there is only one other node: its failure cannot be told from isolation.
    #[serde(default)]
    pub isolated_ms: Option<u64>,
    /// The nodes, sorted by host name, then id.
    pub members: Vec<Member>,
}

/// Query of `GET /v1/members`. A node matches a filter if it has one of its values, or for `label` all of them. It
/// must match all filters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct MemberFilter {
    /// Comma-separated statuses.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", param(value_type = Vec<Status>, style = Form, explode = false, min_items = 1, required = false))]
    pub status: Option<String>,
    /// Comma-separated roles.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", param(value_type = Vec<Role>, style = Form, explode = false, min_items = 1, required = false))]
    pub role: Option<String>,
    /// Comma-separated availabilities.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", param(value_type = Vec<Availability>, style = Form, explode = false, min_items = 1, required = false))]
    pub availability: Option<String>,
    /// Comma-separated prefixes of host names.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", param(value_type = Vec<schema::Word>, style = Form, explode = false, min_items = 1, required = false))]
    pub name: Option<String>,
    /// Comma-separated prefixes of ids.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", param(value_type = Vec<schema::Word>, style = Form, explode = false, min_items = 1, required = false))]
    pub id: Option<String>,
    /// Comma-separated labels, `KEY` or `KEY=VALUE`. A node must have all of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", param(value_type = Vec<schema::Word>, style = Form, explode = false, min_items = 1, required = false))]
    pub label: Option<String>,
}

/// Addresses and availability of a node. The default of each option is the daemon's configuration.
///
/// Addresses are `IP`, `IP:PORT`, `INTERFACE` or `INTERFACE:PORT` (IPv6 in brackets when a port follows).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct NodeOptions {
    /// Address that gossip listens on.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::AddressSpec>))]
    pub listen_addr: Option<String>,
    /// Address that the other nodes use to reach this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::AddressSpec>))]
    pub advertise_addr: Option<String>,
    /// Address for overlay traffic, without a port.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::HostSpec>))]
    pub data_path_addr: Option<String>,
    /// Initial availability.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub availability: Option<Availability>,
}

/// Body of `POST /v1/cluster/init`: creates a cluster with this node as its first manager.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct InitRequest {
    /// Addresses and availability of this node.
    #[serde(deserialize_with = "object")]
    pub node: NodeOptions,
    /// Validity of the node certificates that the cluster issues. Default: "2160h".
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Period>))]
    pub cert_expiry: Option<String>,
}

/// Response of `POST /v1/cluster/init`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct InitResponse {
    /// Id of this node.
    pub node_id: NodeId,
    /// Id of the new cluster.
    pub cluster_id: ClusterId,
    /// Address of this node, for nodes that join.
    #[cfg_attr(feature = "schema", schema(value_type = schema::SocketAddress))]
    pub advertise_addr: SocketAddr,
    /// Join token for workers.
    #[cfg_attr(feature = "schema", schema(value_type = schema::JoinTokenText))]
    pub worker_token: String,
    /// Join token for managers.
    #[cfg_attr(feature = "schema", schema(value_type = schema::JoinTokenText))]
    pub manager_token: String,
}

/// Body of `POST /v1/cluster/join`: joins a cluster through one of its members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct JoinRequest {
    /// A join token of the cluster. A member can leave it out, and comes back with its certificate.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[cfg_attr(feature = "schema", schema(value_type = schema::JoinTokenText))]
    pub token: String,
    /// Members to join through, as `HOST` or `HOST:PORT` (IPv6 as `[IP]:PORT`). Tried in order.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<schema::RemoteSpec>, min_items = 1))]
    pub remotes: Vec<String>,
    /// Addresses and availability of this node.
    #[serde(default, deserialize_with = "object")]
    pub node: NodeOptions,
}

/// Response of `POST /v1/cluster/join`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct JoinResponse {
    /// Id of this node.
    pub node_id: NodeId,
    /// Id of the cluster.
    pub cluster_id: ClusterId,
    /// Role of this node, from the token.
    pub role: Role,
    /// The role that this node had before, if it was a member already.
    #[serde(default)]
    pub former_role: Option<Role>,
    /// Address of the manager that issued the certificate.
    #[cfg_attr(feature = "schema", schema(value_type = schema::SocketAddress))]
    pub admitted_by: SocketAddr,
    /// Number of known members after the join, this node included.
    pub nodes: usize,
}

/// Body of `POST /v1/cluster/leave`: leaves the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct LeaveRequest {
    /// Leave even if this node is the last manager. Without a manager, no node can join and no certificate is renewed.
    pub force: bool,
    /// Do not join again with the configured token. Also accepted if this node has left already.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stay_out: bool,
}

/// Response of `POST /v1/cluster/leave`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct LeaveResponse {
    /// Whether another member has acknowledged the leave. If not, the other members will list this node as down.
    pub acknowledged: bool,
    /// True if this node was a manager and others remain. Its machine has held the key of the cluster's CA.
    #[serde(default)]
    pub has_held_ca_key: bool,
    /// True if a token is configured with which this machine joins again at the next start of gossipd.
    #[serde(default)]
    pub joins_again: bool,
    /// Why secrets or large configs of services stay on this machine, in words. `null` if none do.
    #[serde(default)]
    pub data_kept: Option<String>,
}

/// Response of `GET /v1/join-tokens/{role}`: a join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct JoinToken {
    /// Role of nodes that join with this token.
    pub role: Role,
    /// The token, `GDTKN-1-…`. `null` if it was revoked.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::JoinTokenText>))]
    pub token: Option<String>,
    /// Expiry of the token. `null` if it does not expire.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Time>))]
    pub expires_at: Option<String>,
    /// Number of joins left. `null` if there is no limit.
    pub uses_left: Option<u32>,
    /// Address of this manager, for nodes that join.
    #[cfg_attr(feature = "schema", schema(value_type = schema::SocketAddress))]
    pub remote: SocketAddr,
    /// After a rotation: managers that have not confirmed it yet. They may still accept the old token.
    #[serde(default)]
    pub unconfirmed: Vec<NodeId>,
}

/// Body of `POST /v1/join-tokens/{role}/rotate`: replaces or revokes a join token.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RotateRequest {
    /// Validity of the new token ("24h"), at most 20 years. Default: no expiry.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Period>))]
    pub expires: Option<String>,
    /// Maximum number of joins with the new token. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(minimum = 1, maximum = 4294967295_u32))]
    pub max_uses: Option<u32>,
    /// Revoke the token without a new one. No node can join with this role until the next rotation.
    pub revoke: bool,
}

/// Response of `GET /v1/health`. The status is 200 if the daemon works, else 503. A daemon that waits for `init` or
/// `join` is healthy. So is a degraded one, as a restart would not help; with `strict=true` it answers 503.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Health {
    /// Whether the node is in a cluster.
    pub state: ClusterState,
    /// Whether the protocol task responds.
    pub alive: bool,
    /// Whether the first full-state sync is done, as in [`ClusterInfo`].
    pub joined: bool,
    /// Local health score (Lifeguard): 0 is healthy, 8 is the worst.
    #[serde(default)]
    pub score: u32,
    /// Codes of the findings that degrade this node. `GET /v1/status` explains them.
    #[serde(default)]
    pub degraded: Vec<FindingCode>,
    /// Codes of all findings, also those about other nodes and the cluster.
    #[serde(default)]
    pub findings: Vec<FindingCode>,
}

/// Query of `GET /v1/health`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct HealthQuery {
    /// Answer 503 also while the daemon is degraded. For load balancers, not for supervisors that restart the daemon.
    pub strict: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn degraded_reason_round_trips_and_unknown_one_is_other() {
        let all = [Degraded::Isolated, Degraded::UdpBlocked, Degraded::Slow, Degraded::ClockSkew, Degraded::Other];
        for reason in all {
            let text = format!("\"{}\"", reason.word());
            assert_eq!(serde_json::to_string(&reason).unwrap(), text);
            assert_eq!(serde_json::from_str::<Degraded>(&text).unwrap(), reason);
        }
        assert_eq!(serde_json::from_str::<Degraded>("\"on-fire\"").unwrap(), Degraded::Other);
    }
}
