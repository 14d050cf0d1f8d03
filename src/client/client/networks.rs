//! Client methods for overlay networks and endpoints, and [`NetworkTable`], which keeps an up-to-date list of them.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use gossipd_core::record::wanted::{Wanted, has_tag};
use hyper::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::timeout;

use super::transport::LineStream;
use super::watch::{MemberTable, Notice, Update};
use super::{Client, ClientError, Standing, milliseconds, percent_encode, query_of};
use crate::api::watch::Values;
use crate::api::{
    AttachRequest, AttachResponse, Attachment, CallRequest, Conflict, Endpoint, EndpointAcks, EndpointAcksQuery,
    EndpointFilter, Endpoints, EndpointsRequest, EndpointsResponse, LeaseLine, LeaseRequest, Network, Networks, Offer,
    ReplaceRequest,
};
use crate::record::NodeId;
use crate::record::network::{EndpointId, NetworkId};

/// A lease is lost after this time without a line from the daemon: three heartbeats.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(15);

/// Change of one endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndpointAction {
    /// Set the state to enabled: the endpoint takes traffic.
    Enable,
    /// Set the state to disabled: the endpoint takes no traffic.
    Disable,
    /// Report that the endpoint is healthy: an unhealthy one is enabled, a disabled one stays disabled.
    Pass,
    /// Report that the endpoint is unhealthy.
    Fail,
    /// Remove the endpoint.
    Remove,
}

impl EndpointAction {
    const fn word(self) -> &'static str {
        match self {
            Self::Enable => "enable",
            Self::Disable => "disable",
            Self::Pass => "pass",
            Self::Fail => "fail",
            Self::Remove => "remove",
        }
    }
}

impl Client {
    /// Lists all networks with at least one attached node, at one revision.
    ///
    /// # Errors
    /// A problem `not-in-cluster`.
    pub async fn networks(&self) -> Result<Networks, ClientError> {
        self.get("/v1/networks").await
    }

    /// Returns a network, by id or unique name.
    ///
    /// # Errors
    /// A problem `not-found`, `ambiguous`, `not-in-cluster`.
    pub async fn network(&self, reference: &str) -> Result<Network, ClientError> {
        self.get(&format!("/v1/networks/{}", percent_encode(reference))).await
    }

    /// Attaches this node to a network. Returns when this node has the network's endpoints, at latest after 5 s. With `wait`, it also
    /// waits until all nodes have the attachment, at most that long.
    ///
    /// # Errors
    /// A problem `bad-request`, `ambiguous`, `conflict` (too many attachments), `forbidden`, `not-in-cluster`.
    pub async fn attach(
        &self,
        reference: &str,
        request: &AttachRequest,
        wait: Option<Duration>,
    ) -> Result<AttachResponse, ClientError> {
        let request = AttachRequest { wait: wait.map(milliseconds), ..request.clone() };
        self.write(Method::POST, &format!("/v1/networks/{}/attach", percent_encode(reference)), &request, wait).await
    }

    /// Detaches this node from a network, and removes its endpoints there. `wait` is as in [`Client::attach`].
    ///
    /// # Errors
    /// A problem `not-found`, `ambiguous`, `forbidden`, `not-in-cluster`.
    pub async fn detach(&self, reference: &str, wait: Option<Duration>) -> Result<EndpointAcks, ClientError> {
        let query = query_of([("wait", &wait.map(milliseconds))]);
        let target = format!("/v1/networks/{}/detach{query}", percent_encode(reference));
        self.write(Method::POST, &target, &serde_json::Map::new(), wait).await
    }

    /// Lists the endpoints of the networks that this node is attached to, at one revision.
    ///
    /// # Errors
    /// A problem `bad-request`, `not-found` (no such network), `not-in-cluster`.
    pub async fn endpoints(&self, filter: &EndpointFilter) -> Result<Endpoints, ClientError> {
        // Destructured without `..`, so that a new filter is not forgotten here.
        let EndpointFilter { network, service, node, state, port, usable, near, last_resort, bookkeeping } = filter;
        let [usable, near, last_resort, bookkeeping] =
            &[*usable, *near, *last_resort, *bookkeeping].map(|is_set| is_set.then(|| "true".to_owned()));
        let query = query_of([
            ("network", network),
            ("service", service),
            ("node", node),
            ("state", state),
            ("port", port),
            ("usable", usable),
            ("near", near),
            ("last_resort", last_resort),
            ("bookkeeping", bookkeeping),
        ]);
        self.get(&format!("/v1/endpoints{query}")).await
    }

    /// Returns an endpoint, by id, unique prefix of an id, or task. Without `network`, searches all networks that this
    /// node is attached to.
    ///
    /// # Errors
    /// A problem `not-found`, `ambiguous`, `not-in-cluster`.
    pub async fn endpoint(&self, reference: &str, network: Option<&str>) -> Result<Endpoint, ClientError> {
        let query = query_of([("network", &network.map(str::to_owned))]);
        self.get(&format!("/v1/endpoints/{}{query}", percent_encode(reference))).await
    }

    /// Writes and removes endpoints of this node, atomically. With `wait`, returns when all attached nodes have the
    /// change, at latest after that time.
    ///
    /// # Errors
    /// A problem `bad-request`, `not-found` (no such network), `conflict` (too many endpoints), `forbidden`,
    /// `not-in-cluster`.
    pub async fn set_endpoints(
        &self,
        network: &str,
        request: &EndpointsRequest,
        wait: Option<Duration>,
    ) -> Result<EndpointsResponse, ClientError> {
        let request = EndpointsRequest { wait: wait.map(milliseconds), ..request.clone() };
        self.write(Method::POST, &format!("/v1/networks/{}/endpoints", percent_encode(network)), &request, wait).await
    }

    /// Replaces all endpoints of this node in a network. `wait` is as in [`Client::set_endpoints`].
    ///
    /// # Errors
    /// As [`Client::set_endpoints`].
    pub async fn replace_endpoints(
        &self,
        network: &str,
        request: &ReplaceRequest,
        wait: Option<Duration>,
    ) -> Result<EndpointsResponse, ClientError> {
        let request = ReplaceRequest { wait: wait.map(milliseconds), ..request.clone() };
        self.write(Method::PUT, &format!("/v1/networks/{}/endpoints", percent_encode(network)), &request, wait).await
    }

    /// Enables, disables or removes one endpoint of this node. Without `network`, searches all networks. `wait` is as
    /// in [`Client::set_endpoints`].
    ///
    /// # Errors
    /// A problem `not-found`, `ambiguous`, `conflict` (the endpoint belongs to another node), `forbidden`,
    /// `not-in-cluster`.
    pub async fn change_endpoint(
        &self,
        reference: &str,
        network: Option<&str>,
        action: EndpointAction,
        wait: Option<Duration>,
    ) -> Result<EndpointsResponse, ClientError> {
        let query = query_of([("network", &network.map(str::to_owned)), ("wait", &wait.map(milliseconds))]);
        let target = format!("/v1/endpoints/{}/{}{query}", percent_encode(reference), action.word());
        self.write(Method::POST, &target, &serde_json::Map::new(), wait).await
    }

    /// Reports that a health check of one endpoint of this node fails, with the reason for all nodes. Otherwise as
    /// [`EndpointAction::Fail`].
    ///
    /// # Errors
    /// As [`Client::change_endpoint`].
    pub async fn fail_endpoint(&self, reference: &str, reason: &str) -> Result<EndpointsResponse, ClientError> {
        let query = query_of([("reason", &Some(reason.to_owned()))]);
        let target = format!("/v1/endpoints/{}/fail{query}", percent_encode(reference));
        self.write(Method::POST, &target, &serde_json::Map::new(), None).await
    }

    /// Returns which attached nodes have a version of a node's table in a network. Waits up to `wait` for their
    /// answers.
    ///
    /// # Errors
    /// A problem `bad-request`, `not-found`, `ambiguous`, `not-in-cluster`.
    pub async fn endpoint_acks(
        &self,
        network: &str,
        node: Option<&str>,
        version: Option<&str>,
        wait: Duration,
    ) -> Result<EndpointAcks, ClientError> {
        let owned = |text: Option<&str>| text.map(str::to_owned);
        let EndpointAcksQuery { node, version, wait: wait_text } =
            EndpointAcksQuery { node: owned(node), version: owned(version), wait: Some(milliseconds(wait)) };
        let query = query_of([("node", &node), ("version", &version), ("wait", &wait_text)]);
        let target = format!("/v1/networks/{}/seen{query}", percent_encode(network));
        self.send(Method::GET, &target, None, self.limits.request + wait).await?.json(&target)
    }

    /// Writes endpoints that are removed when the result is dropped, after the grace period of the request.
    ///
    /// # Errors
    /// As [`Client::set_endpoints`].
    pub async fn lease(&self, request: &LeaseRequest) -> Result<EndpointLease, ClientError> {
        self.open_lease("/v1/lease", request).await
    }

    /// Takes a lease again after its connection was lost. Endpoints that still exist keep their states, so an endpoint that an
    /// operator has disabled stays disabled.
    ///
    /// # Errors
    /// As [`Client::set_endpoints`].
    pub async fn renew_lease(&self, request: &LeaseRequest) -> Result<EndpointLease, ClientError> {
        self.open_lease("/v1/lease/renew", request).await
    }

    async fn open_lease(&self, target: &str, request: &LeaseRequest) -> Result<EndpointLease, ClientError> {
        let lines = self.open_stream(target, request, self.limits.request).await?;
        let mut lease = EndpointLease { lines, endpoints: Vec::new() };
        match lease.line().await? {
            Some(LeaseLine::Leased { endpoints }) => Ok(EndpointLease { endpoints, ..lease }),
            _ => Err(ClientError::InvalidResponse(format!("unexpected response to {target}"))),
        }
    }

    /// Sends a request to a program on a node: the one whose socket the node's endpoint `task` names in the label
    /// [`SOCKET_LABEL`](crate::api::SOCKET_LABEL). Only managers can call programs of other nodes.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn call(&self, node: &str, request: &CallRequest) -> Result<ProgramAnswer, ClientError> {
        let target = format!("/v1/members/{}/call", percent_encode(node));
        self.open_stream(&target, request, self.limits.cluster).await.map(ProgramAnswer)
    }

    async fn write<T: DeserializeOwned>(
        &self,
        method: Method,
        target: &str,
        body: &impl Serialize,
        wait: Option<Duration>,
    ) -> Result<T, ClientError> {
        self.send_json(method, target, body, self.limits.request + wait.unwrap_or_default()).await
    }
}

/// The answer of a program to [`Client::call`]. Dropping it closes the program's connection.
pub struct ProgramAnswer(pub(super) LineStream);

impl AsyncRead for ProgramAnswer {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().0.poll_read(context, out)
    }
}

impl std::fmt::Debug for ProgramAnswer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ProgramAnswer").finish_non_exhaustive()
    }
}

/// Leased endpoints. They are removed after this value is dropped or the program ends, and the grace period has passed.
pub struct EndpointLease {
    lines: LineStream,
    endpoints: Vec<Endpoint>,
}

impl EndpointLease {
    /// The leased endpoints, with their ids.
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// Waits until the lease is lost. Returns `Ok` if another lease or write has replaced the endpoints.
    ///
    /// # Errors
    /// [`ClientError`] if the connection to the daemon is lost. The endpoints are removed after the grace period,
    /// unless they are leased again.
    pub async fn lost(&mut self) -> Result<(), ClientError> {
        loop {
            match timeout(HEARTBEAT_TIMEOUT, self.line()).await {
                Ok(line) => match line? {
                    Some(LeaseLine::Superseded) => return Ok(()),
                    Some(_) => {}
                    None => return Err(ClientError::Disconnected("the daemon has ended the lease".to_owned())),
                },
                Err(_) => return Err(ClientError::Disconnected("no heartbeat from the daemon".to_owned())),
            }
        }
    }

    async fn line(&mut self) -> Result<Option<LeaseLine>, ClientError> {
        let Some(line) = self.lines.next().await? else { return Ok(None) };
        serde_json::from_slice(&line)
            .map(Some)
            .map_err(|error| ClientError::InvalidResponse(format!("invalid line from the daemon: {error}")))
    }
}

impl std::fmt::Debug for EndpointLease {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EndpointLease").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

/// Up-to-date list of attachments, endpoints and conflicts, built from the updates of a
/// [`Subscription`](super::Subscription). For network agents.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NetworkTable {
    attachments: BTreeMap<(NetworkId, NodeId), Attachment>,
    /// Copies of the table share the endpoints.
    endpoints: BTreeMap<(NetworkId, NodeId, EndpointId), Arc<Endpoint>>,
    conflicts: BTreeMap<(NetworkId, IpAddr), Conflict>,
    revision: u64,
    standing: Standing,
}

fn update_entry<K: Ord, V: Clone>(
    map: &mut BTreeMap<K, impl From<V>>,
    key: impl Fn(&V) -> K,
    old: Option<&V>,
    new: Option<&V>,
) {
    old.and_then(|old| map.remove(&key(old)));
    if let Some(new) = new {
        map.insert(key(new), new.clone().into());
    }
}

fn attachment_key(one: &Attachment) -> (NetworkId, NodeId) {
    (one.network, one.node)
}

fn endpoint_key(one: &Endpoint) -> (NetworkId, NodeId, EndpointId) {
    (one.network, one.node, one.id)
}

fn conflict_key(one: &Conflict) -> (NetworkId, IpAddr) {
    (one.network, one.address)
}

impl NetworkTable {
    /// Applies a notice.
    pub fn follow(&mut self, notice: &Notice) {
        match notice {
            Notice::Update(update) => self.apply(update),
            Notice::Standing(standing) => self.standing = *standing,
        }
    }

    /// Whether the list can be trusted. Only [`follow`](Self::follow) changes it.
    pub const fn standing(&self) -> Standing {
        self.standing
    }

    /// Applies an update.
    pub fn apply(&mut self, update: &Update) {
        match update {
            Update::Snapshot { revision, networks, endpoints, conflicts, .. } => {
                self.attachments =
                    networks.iter().map(|attachment| (attachment_key(attachment), attachment.clone())).collect();
                self.endpoints =
                    endpoints.iter().map(|endpoint| (endpoint_key(endpoint), Arc::new(endpoint.clone()))).collect();
                self.conflicts = conflicts.iter().map(|conflict| (conflict_key(conflict), conflict.clone())).collect();
                self.revision = *revision;
            }
            Update::Change(change) => {
                self.revision = change.revision;
                match &change.values {
                    Values::Networks { old, new } => {
                        update_entry(&mut self.attachments, attachment_key, old.as_deref(), new.as_deref());
                    }
                    Values::Endpoints { old, new } => {
                        update_entry(&mut self.endpoints, endpoint_key, old.as_deref(), new.as_deref());
                    }
                    Values::Conflicts { old, new } => {
                        update_entry(&mut self.conflicts, conflict_key, old.as_deref(), new.as_deref());
                    }
                    Values::Members { .. } | Values::Specs { .. } | Values::Other => {}
                }
            }
            Update::Resumed { revision } => self.revision = *revision,
            // Keeps the old list until the snapshot arrives.
            Update::Resync { .. } => {}
        }
    }

    /// All attachments, sorted by network and node.
    pub fn attachments(&self) -> impl Iterator<Item = &Attachment> {
        self.attachments.values()
    }

    /// Attachment of a node to a network.
    pub fn attachment(&self, network: NetworkId, node: NodeId) -> Option<&Attachment> {
        self.attachments.get(&(network, node))
    }

    /// All endpoints, sorted by network, node and id.
    pub fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.endpoints.values().map(Arc::as_ref)
    }

    /// An endpoint of a node in a network.
    pub fn endpoint(&self, network: NetworkId, node: NodeId, id: EndpointId) -> Option<&Endpoint> {
        self.endpoints.get(&(network, node, id)).map(Arc::as_ref)
    }

    /// The endpoints of a service, by name, by id or as `TAG.SERVICE`, that can take traffic: the same as the daemon lists with
    /// `usable`. `members` follows the same subscription.
    pub fn usable<'a>(&'a self, members: &'a MemberTable, service: &'a str) -> impl Iterator<Item = &'a Endpoint> {
        let is_of = |endpoint: &Endpoint, name: &str| {
            endpoint.service.as_ref().is_some_and(|of| of.name == name || of.id.as_deref() == Some(name))
        };
        let Wanted { service, tag } = Wanted::of(service, |name| self.endpoints().any(|one| is_of(one, name)));
        self.endpoints().filter(move |endpoint| {
            is_of(endpoint, service)
                && tag.is_none_or(|tag| has_tag(&endpoint.labels, tag))
                && members.get(endpoint.node).is_some_and(|node| endpoint.offer(node) == Some(Offer::Usable))
        })
    }

    /// Duplicate addresses, sorted by network and address.
    pub fn conflicts(&self) -> impl Iterator<Item = &Conflict> {
        self.conflicts.values()
    }

    /// The addresses of an endpoint, without those that another node owns. Several endpoints of one node may share an address.
    pub fn addresses<'a>(&'a self, endpoint: &'a Endpoint) -> impl Iterator<Item = IpAddr> + 'a {
        endpoint.cidrs().map(|cidr| cidr.addr).filter(|address| {
            let conflict = self.conflicts.get(&(endpoint.network, *address));
            let owner = conflict.and_then(|conflict| conflict.endpoints.first());
            owner.is_none_or(|owner| owner.node == endpoint.node)
        })
    }

    /// Revision of the list. 0: there was no snapshot yet.
    pub const fn revision(&self) -> u64 {
        self.revision
    }
}
