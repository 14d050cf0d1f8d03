//! Lists endpoints, and decides which of them are usable: those that can take traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use gossipd_client::api::{Problem, ProblemKind, nearness};
use gossipd_core::node::{Instant, Member, Node};
use gossipd_core::record::network::{Endpoint, EndpointName, EndpointState, Protocol, PublishedPort};
use gossipd_core::record::{NodeId, RecordError};

use super::references::{find_network, not_attached};
use crate::agent::convert::streamed_member;
use crate::agent::membership::{Membership, isolated_ms};
use crate::session::DownNodes;

/// Which endpoints to list. An empty field selects all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Selection {
    /// Networks by id or name.
    pub networks: Vec<String>,
    /// Services by id or name.
    pub services: Vec<String>,
    /// Nodes by host name, by the first characters of their id, or as `self`.
    pub nodes: Vec<String>,
    /// States.
    pub states: Vec<EndpointState>,
    /// Published ports.
    pub ports: Vec<PortFilter>,
    /// Only usable endpoints.
    pub usable: bool,
    /// Of these, only those that take the traffic of this node.
    pub near: bool,
}

/// A published port to filter by: `8080` or `53/udp`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PortFilter {
    port: u16,
    protocol: Option<Protocol>,
}

impl PortFilter {
    fn matches(&self, published: &PublishedPort) -> bool {
        self.port == published.published && self.protocol.is_none_or(|protocol| protocol == published.protocol)
    }
}

impl FromStr for PortFilter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (port, protocol) = text.split_once('/').map_or((text, None), |(port, protocol)| (port, Some(protocol)));
        let port = port.parse().map_err(|_| format!("{text:?} is not a port; expected 8080 or 53/udp"))?;
        let protocol = protocol.map(str::parse).transpose().map_err(|error: RecordError| error.to_string())?;
        Ok(Self { port, protocol })
    }
}

/// An endpoint of any node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListedEndpoint {
    /// Its node, network and id.
    pub name: EndpointName,
    /// The endpoint.
    pub endpoint: Endpoint,
    /// Since when its node is down, in milliseconds since the Unix epoch.
    pub owner_down_since_ms: Option<u64>,
}

/// Endpoints at one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Listing {
    /// The revision.
    pub revision: u64,
    /// See [`isolated_ms`].
    pub isolated_ms: Option<u64>,
    /// The endpoints, by network, service and task.
    pub endpoints: Vec<ListedEndpoint>,
}

/// The nodes that a value of the `node` filter names: all with this host name, and all whose id begins with it.
fn owners(me: NodeId, members: &[Member], reference: &str) -> Result<Vec<NodeId>, Problem> {
    let matches = |member: &Member| {
        let id = member.swim.identity.id;
        (reference == "self" && id == me)
            || member.meta.as_ref().is_some_and(|record| record.hostname == reference)
            || id.to_string().starts_with(reference)
    };
    let found: Vec<_> = members.iter().filter(|member| matches(member)).map(|m| m.swim.identity.id).collect();
    if found.is_empty() {
        let what = format!("there is no node {reference:?}; 'gossipctl members' lists the nodes");
        return Err(ProblemKind::NotFound.problem(what));
    }
    Ok(found)
}

/// The usable endpoints of these services, or of all services if none is named.
///
/// # Errors
/// `internal` if the protocol task has stopped.
pub(crate) async fn usable(membership: &Membership, services: Vec<String>) -> Result<Vec<ListedEndpoint>, Problem> {
    let selection = Selection { services, usable: true, ..Selection::default() };
    Ok(list(membership, selection).await?.endpoints)
}

/// The endpoints that match, in the networks that this node is attached to.
///
/// # Errors
/// `not-found` for an unknown node or network, `ambiguous` for a network, `conflict` if this node is not attached to it.
pub(crate) async fn list(membership: &Membership, selection: Selection) -> Result<Listing, Problem> {
    let now = membership.core.clock.now().mono;
    membership.core.query(move |node| select(node, &selection, now)).await?
}

/// Those of the usable endpoints that take the traffic of this node.
fn near(node: &Node, now: Instant) -> Result<BTreeSet<EndpointName>, Problem> {
    let usable = select(node, &Selection { usable: true, ..Selection::default() }, now)?.endpoints;
    let me = node.identity().id;
    let members: Vec<_> = node.members().into_iter().map(|member| streamed_member(member, me)).collect();
    let nearness = nearness(members.iter());
    let mut by_service: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for ListedEndpoint { name, endpoint, .. } in &usable {
        let service = endpoint.service.as_ref().map(|service| &service.name);
        by_service.entry(service).or_default().push((*name, &endpoint.labels));
    }
    let first = |endpoints: Vec<(EndpointName, _)>| {
        let priorities = nearness.priorities(endpoints.iter().map(|(name, labels)| (name.owner, *labels)));
        endpoints.into_iter().zip(priorities).filter(|(_, priority)| *priority == 0).map(|((name, _), _)| name)
    };
    Ok(by_service.into_values().flat_map(first).collect())
}

fn select(node: &Node, selection: &Selection, now: Instant) -> Result<Listing, Problem> {
    let near = selection.near.then(|| near(node, now)).transpose()?;
    let Selection { networks, services, nodes, states, ports, usable, near: _ } = selection;
    let (me, members, tables) = (node.identity().id, node.members(), node.endpoints());
    let owners = nodes.iter().map(|reference| owners(me, &members, reference)).collect::<Result<Vec<_>, _>>()?;
    let owners: BTreeSet<NodeId> = owners.into_iter().flatten().collect();
    let wanted: Result<BTreeSet<_>, _> = networks.iter().map(|name| find_network(node, name)).collect();
    let (wanted, downs) = (wanted?, DownNodes::of(&members));
    if let Some(other) = wanted.iter().find(|network| !tables.is_attached(**network, me)) {
        return Err(ProblemKind::Conflict.problem(not_attached(node, *other)));
    }
    let serving = members.iter().filter(|member| *usable && member.status.takes_traffic(member.availability()));
    let serving: BTreeSet<NodeId> = serving.map(|member| member.swim.identity.id).collect();
    let matches = |endpoint: &Endpoint| {
        let service = endpoint.service.as_ref();
        (!usable || endpoint.state == EndpointState::Enabled && !endpoint.addresses.is_empty())
            && (states.is_empty() || states.contains(&endpoint.state))
            && (services.is_empty() || service.is_some_and(|s| services.contains(&s.id) || services.contains(&s.name)))
            && (ports.is_empty() || endpoint.ports.iter().any(|has| ports.iter().any(|port| port.matches(has))))
    };
    let networks = tables.networks().filter(|network| wanted.is_empty() || wanted.contains(network));
    let all = networks.flat_map(|network| tables.endpoints(network));
    let mut endpoints: Vec<_> = all
        .filter(|(name, _)| nodes.is_empty() || owners.contains(&name.owner))
        .filter(|(name, _)| !usable || serving.contains(&name.owner))
        .filter(|(name, _)| near.as_ref().is_none_or(|near| near.contains(name)))
        .filter_map(|(name, body)| Some((name, body.endpoint().ok().filter(|endpoint| matches(endpoint))?)))
        .map(|(name, endpoint)| ListedEndpoint { name, endpoint, owner_down_since_ms: downs.since(name.owner) })
        .collect();
    endpoints.sort_by_cached_key(|ListedEndpoint { name, endpoint, .. }| {
        let service = endpoint.service.as_ref().map(|service| service.name.clone());
        (name.network, service, endpoint.task.clone(), name.owner, name.id)
    });
    let isolated_ms = isolated_ms(&node.health(), &members, now);
    Ok(Listing { revision: node.revision(), isolated_ms, endpoints })
}
