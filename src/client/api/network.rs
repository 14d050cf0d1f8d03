//! API types for overlay networks and their endpoints.
//!
//! A node writes only its own attachments and endpoints, which form its *table* in each network. A write is on the disk
//! before it is acknowledged. It gives the table a new *version*, `GENERATION.SEQ`. A request can wait until other
//! nodes have that version.

use std::collections::BTreeMap;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

use gossipd_core::record::network::NODE_RECORDS_MAX;
use gossipd_core::reserved::{MARK_LABEL, NOTE_LABEL};
use gossipd_core::traffic::{Announced, Observed, Offer};
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

#[cfg(feature = "schema")]
use super::schema;
use crate::record::NodeId;
use crate::record::network::{Cidr, EndpointId, EndpointState, NetworkId, Protocol, PublishMode, PublishedPort};

pub use gossipd_core::reserved::{
    ANSWER_TASK_PREFIX, BOOT_LABEL, FILE_LABEL, LEAVE_LABEL, PING_LABEL, REMOVAL_LABEL_PREFIX, SOCKET_LABEL,
    STAYS_LABEL,
};

/// The id that Linux has given to the present boot of this machine.
#[must_use]
pub fn boot_id() -> Option<&'static str> {
    static ID: LazyLock<Option<String>> = LazyLock::new(|| fs::read_to_string("/proc/sys/kernel/random/boot_id").ok());
    ID.as_deref().map(str::trim)
}

/// A request to a program.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct CallRequest {
    /// The task of the endpoint that names the program's socket.
    pub task: String,
    /// What the program gets. Its answer ends with its connection.
    pub request: String,
}

/// Attachment of a node to a network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Attachment {
    /// Id of the network.
    pub network: NetworkId,
    /// Name of the network on that node.
    #[cfg_attr(feature = "schema", schema(value_type = schema::Name))]
    pub name: String,
    /// Id of the node.
    pub node: NodeId,
    /// Address of the node's tunnel endpoint.
    #[cfg_attr(feature = "schema", schema(value_type = schema::IpAddress))]
    pub data_path_addr: IpAddr,
    /// Hardware address of the tunnel device.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::HardwareAddress>))]
    pub mac: Option<String>,
    /// Time since which the node is down. `null` if it is not.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Time>))]
    pub owner_down_since: Option<String>,
    /// Only in an attachment of this node, and not in the network `host`: whether the network's endpoints have come.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(nullable = false))]
    pub complete: Option<bool>,
}

/// A network with at least one attached node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Network {
    /// Id of the network. Never changes.
    pub id: NetworkId,
    /// Name of the network on this node. If this node is not attached, the name on the attached node with the smallest
    /// id.
    #[cfg_attr(feature = "schema", schema(value_type = schema::Name))]
    pub name: String,
    /// Whether this node is attached. Only attached nodes know the network's endpoints.
    pub attached: bool,
    /// Attachments, sorted by node id.
    pub nodes: Vec<Attachment>,
    /// Number of endpoints. `null` if this node is not attached.
    pub endpoints: Option<usize>,
    /// Duplicate addresses in the network.
    pub conflicts: Vec<Conflict>,
}

/// A duplicate address: several endpoints or services use it. All nodes choose the same owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Conflict {
    /// Id of the network.
    pub network: NetworkId,
    /// The duplicate address.
    #[cfg_attr(feature = "schema", schema(value_type = schema::IpAddress))]
    pub address: IpAddr,
    /// Endpoints with this address. The first one owns it, unless `services` has an entry.
    pub endpoints: Vec<EndpointRef>,
    /// Services with this virtual address, sorted by id. The first one owns it. Services take precedence over
    /// endpoints.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<schema::Name>))]
    pub services: Vec<String>,
}

/// Reference to an endpoint in a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct EndpointRef {
    /// Id of the endpoint's node.
    pub node: NodeId,
    /// Id of the endpoint.
    pub id: EndpointId,
}

/// Response of `GET /v1/networks`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Networks {
    /// Revision of the list.
    pub revision: u64,
    /// The networks, sorted by name.
    pub networks: Vec<Network>,
}

/// Body of `POST /v1/networks/{reference}/attach`: attaches this node to a network, or changes its attachment. An
/// unknown name creates a network. Its id is derived from the name, so all nodes get the same id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct AttachRequest {
    /// Name of the network. Default: the reference.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Name>))]
    pub name: Option<String>,
    /// Address or interface of this node's tunnel endpoint. Default: the node's data-path address.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::HostSpec>))]
    pub data_path_addr: Option<String>,
    /// Hardware address of the tunnel device.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::HardwareAddress>))]
    pub mac: Option<String>,
    /// Wait until all nodes have the attachment, at most this long ("30s").
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Period>))]
    pub wait: Option<String>,
}

/// Which nodes have a version of a node's table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct EndpointAcks {
    /// Version of the table. `null` if the request changed nothing.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::TableVersion>))]
    pub version: Option<String>,
    /// Nodes that have confirmed the version. Empty without `wait`.
    pub confirmed: Vec<NodeId>,
    /// Nodes that have not confirmed the version in time.
    pub unconfirmed: Vec<NodeId>,
}

/// Response of `POST /v1/networks/{reference}/attach`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct AttachResponse {
    /// The network.
    pub network: Network,
    /// Which nodes have the attachment.
    pub seen: EndpointAcks,
    /// Whether the network's endpoints have come.
    #[serde(default)]
    pub complete: bool,
}

/// Service of an endpoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Service {
    /// Id of the service, from the scheduler. Default: the name.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Name>))]
    pub id: Option<String>,
    /// Name of the service.
    #[cfg_attr(feature = "schema", schema(value_type = schema::Name))]
    pub name: String,
    /// Virtual IPv4 address of the service.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Ipv4Address>))]
    pub vip_v4: Option<Ipv4Addr>,
    /// Virtual IPv6 address of the service.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Ipv6Address>))]
    pub vip_v6: Option<Ipv6Addr>,
}

/// A published port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct Port {
    /// Transport protocol. Default: `tcp`.
    #[serde(default = "tcp")]
    pub protocol: Protocol,
    /// Port on the nodes.
    pub published: u16,
    /// Port of the endpoint.
    pub target: u16,
    /// `ingress`: published on every node. `host`: published on the endpoint's node only. Default: `ingress`.
    #[serde(default = "ingress")]
    pub mode: PublishMode,
}

impl Port {
    /// A port that a service of a machine listens on.
    pub const fn of_machine(protocol: Protocol, port: u16) -> Self {
        Self { protocol, published: port, target: port, mode: PublishMode::Host }
    }

    /// The port to which clients connect at an address of the endpoint, which runs on `owner`. With the mode `host`, the node's
    /// own address has the published port. Each other address has the target.
    pub fn at(&self, address: IpAddr, owner: Option<&super::Member>) -> u16 {
        let is_of_node = owner.is_some_and(|node| node.address.ip() == address || node.data_path_addr == Some(address));
        let Self { protocol, published, target, mode } = *self;
        PublishedPort { protocol, published, target, mode }.at(is_of_node)
    }
}

impl From<PublishedPort> for Port {
    fn from(PublishedPort { protocol, published, target, mode }: PublishedPort) -> Self {
        Self { protocol, published, target, mode }
    }
}

const fn tcp() -> Protocol {
    Protocol::Tcp
}

const fn ingress() -> PublishMode {
    PublishMode::Ingress
}

/// An endpoint to write.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct EndpointSpec {
    /// Id of the endpoint. Default: derived from the task, so that a second write of a task updates its endpoint.
    /// Without a task, a new id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<EndpointId>,
    /// Service of the endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<Service>,
    /// Name of the task.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Name>))]
    pub task: Option<String>,
    /// Whether the endpoint takes traffic. Default: `enabled`.
    pub state: EndpointState,
    /// Addresses in the network, with prefix length (`10.0.9.5/24`). At least one.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<schema::Cidr>))]
    pub addresses: Vec<String>,
    /// Hardware address in the network.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::HardwareAddress>))]
    pub mac: Option<String>,
    /// Published ports.
    pub ports: Vec<Port>,
    /// Network aliases of the service.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<schema::Alias>))]
    pub aliases: Vec<String>,
    /// Network aliases of this endpoint only.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<schema::Alias>))]
    pub task_aliases: Vec<String>,
    /// Labels.
    #[cfg_attr(feature = "schema", schema(value_type = BTreeMap<schema::EndpointLabelKey, String>))]
    pub labels: BTreeMap<String, String>,
}

impl EndpointSpec {
    /// A service of this machine. An endpoint without a task of its own has the name of the service.
    pub fn of_service(name: String, task: Option<String>, ports: Vec<Port>) -> Self {
        let task = Some(task.unwrap_or_else(|| name.clone()));
        let service = Some(Service { id: None, name, vip_v4: None, vip_v6: None });
        Self { service, task, ports, ..Self::default() }
    }
}

/// An endpoint: a task's addresses and ports in one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Endpoint {
    /// Id of the endpoint.
    pub id: EndpointId,
    /// Id of the network.
    pub network: NetworkId,
    /// Id of the endpoint's node.
    pub node: NodeId,
    /// Service of the endpoint.
    pub service: Option<Service>,
    /// Name of the task.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Name>))]
    pub task: Option<String>,
    /// Whether the endpoint takes traffic.
    pub state: EndpointState,
    /// Addresses in the network, with prefix length.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<schema::Cidr>))]
    pub addresses: Vec<String>,
    /// Hardware address in the network.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::HardwareAddress>))]
    pub mac: Option<String>,
    /// Published ports.
    pub ports: Vec<Port>,
    /// Network aliases of the service.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<schema::Alias>))]
    pub aliases: Vec<String>,
    /// Network aliases of this endpoint only.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<schema::Alias>))]
    pub task_aliases: Vec<String>,
    /// Labels.
    #[cfg_attr(feature = "schema", schema(value_type = BTreeMap<schema::EndpointLabelKey, String>))]
    pub labels: BTreeMap<String, String>,
    /// Time since which the endpoint's node is down. `null` if it is not. The endpoint stays, and is not usable.
    /// After a new start of the node, the time stays until the node's new table has arrived.
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Time>))]
    pub owner_down_since: Option<String>,
}

impl Endpoint {
    /// The addresses, parsed.
    pub fn cidrs(&self) -> impl Iterator<Item = Cidr> {
        self.addresses.iter().filter_map(|text| text.parse().ok())
    }

    /// Whether gossipd only keeps a record of maintenance in this endpoint. It is disabled, and has no service.
    pub fn is_bookkeeping(&self) -> bool {
        self.labels.contains_key(NOTE_LABEL) || self.labels.contains_key(MARK_LABEL)
    }

    /// Whether the endpoint is usable, or the last resort of its service. `None`: it is neither. `owner` is its node.
    pub fn offer(&self, owner: &super::Member) -> Option<Offer> {
        let best = Offer::of_endpoint(self.state, &self.labels)?;
        if self.addresses.is_empty() || self.owner_down_since.is_some() {
            return None;
        }
        let announced = Announced::of(owner.is_shutting_down(), owner.maintenance_s.is_some(), owner.cannot_store());
        Observed { announced, ..Observed::new(owner.status, owner.availability) }.offer().map(|offer| offer.max(best))
    }
}

/// Response of `GET /v1/endpoints`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Endpoints {
    /// Revision of the list.
    pub revision: u64,
    /// Set while this node is isolated, as in [`super::Members`]. The list may be that old.
    #[serde(default)]
    pub isolated_ms: Option<u64>,
    /// The endpoints, sorted by network, service, node and id.
    pub endpoints: Vec<Endpoint>,
}

/// Query of `GET /v1/endpoints`. Each filter except `usable` takes comma-separated values, of which one must match.
/// All filters must match.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct EndpointFilter {
    /// Networks, by id or name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    /// Services, by id or name, or as `TAG.SERVICE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// Nodes, by id, prefix of an id, host name, or `self`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// States.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<String>,
    /// Published ports, `8080` or `53/udp`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<String>,
    /// Only endpoints that can take traffic: the endpoint is enabled, and its node is ready and not drained.
    pub usable: bool,
    /// Of these, only those that take the traffic of this node: the nearest ones, if the service prefers them.
    pub near: bool,
    /// As `usable`, but a service without a usable endpoint has its last resort, as in DNS.
    pub last_resort: bool,
    /// Also the endpoints in which gossipd only keeps its records of maintenance.
    pub bookkeeping: bool,
}

/// Stops at the first endpoint beyond the limit of a node. An endpoint takes a hundred times the memory of its shortest JSON.
fn limited<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<EndpointSpec>, D::Error> {
    struct Limited;

    impl<'de> Visitor<'de> for Limited {
        type Value = Vec<EndpointSpec>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a sequence")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
            let mut endpoints = Vec::new();
            while let Some(endpoint) = items.next_element()? {
                if endpoints.len() == NODE_RECORDS_MAX {
                    return Err(serde::de::Error::custom(format!(
                        "too many endpoints: at most {NODE_RECORDS_MAX} are allowed on a node"
                    )));
                }
                endpoints.push(endpoint);
            }
            Ok(endpoints)
        }
    }

    deserializer.deserialize_seq(Limited)
}

/// Body of `POST /v1/networks/{reference}/endpoints`: writes and removes endpoints of this node, atomically.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct EndpointsRequest {
    /// Endpoints to create or replace.
    #[serde(deserialize_with = "limited")]
    pub set: Vec<EndpointSpec>,
    /// Ids of endpoints to remove.
    pub remove: Vec<EndpointId>,
    /// Wait until all nodes attached to the network have the change, at most this long ("30s").
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Period>))]
    pub wait: Option<String>,
}

/// Body of `PUT /v1/networks/{reference}/endpoints`: replaces all endpoints of this node in the network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ReplaceRequest {
    /// The new endpoints. All others of this node in the network are removed.
    #[serde(deserialize_with = "limited")]
    pub endpoints: Vec<EndpointSpec>,
    /// Wait until all nodes attached to the network have the change, at most this long ("30s").
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Period>))]
    pub wait: Option<String>,
}

/// Response of a request that writes endpoints.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct EndpointsResponse {
    /// The written endpoints. Removed ones are not listed.
    pub endpoints: Vec<Endpoint>,
    /// Which nodes have the change.
    pub seen: EndpointAcks,
}

/// Query of writes without a body.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct WaitQuery {
    /// Wait until all nodes concerned have confirmed the change, at most this long ("30s").
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<String>,
}

/// Query of `GET /v1/endpoints/{reference}`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct EndpointQuery {
    /// Network of the endpoint, by id or name. Default: any network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
}

/// Query of requests that change one endpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct SetStateQuery {
    /// Network of the endpoint, by id or name. Default: any network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    /// Wait until all nodes concerned have confirmed the change, at most this long ("30s").
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<String>,
}

/// Query of `POST /v1/endpoints/{reference}/fail`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct FailQuery {
    /// Network of the endpoint, by id or name. Default: any network.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<String>,
    /// Wait until all nodes concerned have confirmed the change, at most this long ("30s").
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<String>,
    /// Why the check fails. While the endpoint stays unhealthy, the first reason stays, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Query of `GET /v1/networks/{reference}/seen`: which nodes have a version of a node's table.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub struct EndpointAcksQuery {
    /// Owner of the table, by id, unique prefix of an id, or host name. Default: this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// Version to ask for, `GENERATION.SEQ`. Default: the version that this node has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Wait for confirmations, at most this long. Default: "2s".
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<String>,
}

/// Body of `POST /v1/lease`: writes endpoints of this node that are removed when the connection ends, after a grace
/// period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct LeaseRequest {
    /// Network, by id or name.
    pub network: String,
    /// The endpoints.
    #[serde(deserialize_with = "limited")]
    pub endpoints: Vec<EndpointSpec>,
    /// Grace period between the end of the connection and the removal, so that a restarted program can renew the lease.
    /// Default: "10s".
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<schema::Period>))]
    pub grace: Option<String>,
}

/// A line of the response stream of `POST /v1/lease`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case")]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum LeaseLine {
    /// First line: the endpoints are written.
    Leased {
        /// The endpoints.
        endpoints: Vec<Endpoint>,
    },
    /// The lease still holds.
    Heartbeat,
    /// Last line: another lease, or a write without a lease, has replaced the endpoints.
    Superseded,
    /// A line that this version does not know, from a newer daemon.
    #[serde(other)]
    Other,
}
