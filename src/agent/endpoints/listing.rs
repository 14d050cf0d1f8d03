//! Lists endpoints, and decides which of them are usable: those that can take traffic.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::str::FromStr;
use std::sync::Arc;

use gossipd_client::api::{Problem, ProblemKind, nearness};
use gossipd_core::node::{Instant, Member, Node};
use gossipd_core::record::network::{Endpoint, EndpointName, EndpointState, Protocol, PublishedPort};
use gossipd_core::record::wanted::{Wanted, has_tag};
use gossipd_core::record::{NodeId, RecordError};
use gossipd_core::reserved::is_bookkeeping;
use gossipd_core::traffic::Offer;

use super::references::{find_network, not_attached};
use crate::agent::convert::streamed_member;
use crate::agent::directory::{Directory, Watched};
use crate::agent::membership::{Membership, isolated_ms};
use crate::agent::mutex::lock;

/// Which endpoints to list. An empty field selects all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Selection {
    /// Networks by id or name.
    pub networks: Vec<String>,
    /// Services by id or name, or as `TAG.SERVICE`.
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
    /// Of a service without a usable endpoint that matches, the [last resort](Offer::LastResort) counts as usable.
    pub last_resort: bool,
    /// Also the endpoints that only carry notes and marks.
    pub bookkeeping: bool,
}

impl Selection {
    fn accepts(&self, offer: Offer) -> bool {
        offer == Offer::Usable || self.last_resort
    }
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
    /// For a selection of services: the endpoints stay the same while this is the [stamp](Directory::stamp) of these names.
    pub stamp: Option<(u64, Watched)>,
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

/// The endpoints that match, in the networks that this node is attached to.
///
/// # Errors
/// `not-found` for an unknown node or network, `ambiguous` for a network, `conflict` if this node is not attached to it.
pub(crate) async fn list(membership: &Membership, selection: Selection) -> Result<Listing, Problem> {
    let now = membership.core.clock.now().mono;
    let directory = Arc::clone(&membership.core.directory);
    membership.core.query(move |node| select(node, &lock(&directory), &selection, now)).await?
}

/// An endpoint that may get traffic.
struct Offered {
    name: EndpointName,
    endpoint: Endpoint,
    offer: Offer,
}

/// For each service, those of these endpoints that get its traffic.
fn offered(
    node: &Node,
    selection: &Selection,
    endpoints: impl Iterator<Item = (EndpointName, Endpoint)>,
) -> Vec<Vec<Offered>> {
    let mut by_service: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (name, endpoint) in endpoints {
        if let Some(offer) = node.offer(name.owner, &endpoint).filter(|offer| selection.accepts(*offer)) {
            let service = endpoint.service.as_ref().map(|service| service.name.clone());
            by_service.entry(service).or_default().push(Offered { name, endpoint, offer });
        }
    }
    by_service.into_values().map(|matching| Offer::best(matching, |offered| offered.offer)).collect()
}

/// The endpoints of these services, or of all services if none is named. With a tag, only the endpoints that have it.
fn of_services<'a>(
    node: &'a Node,
    directory: &Directory,
    services: &'a [String],
    tag: Option<&'a str>,
) -> impl Iterator<Item = (EndpointName, Endpoint)> + use<'a> {
    let tables = node.endpoints();
    let all = tables.networks().filter(|_| services.is_empty()).flat_map(|network| tables.endpoints(network));
    let all = all.filter_map(|(name, body)| Some((name, body.endpoint().ok()?)));
    let named: BTreeSet<_> = services.iter().flat_map(|service| directory.endpoints.at(service)).collect();
    let named = named.into_iter().filter_map(|name| Some((name, tables.endpoint(name)?)));
    let named = named.filter(move |(_, endpoint)| tag.is_none_or(|tag| has_tag(&endpoint.labels, tag)));
    all.chain(named.filter(|(_, endpoint)| {
        endpoint
            .service
            .as_ref()
            .is_some_and(|service| services.contains(&service.id) || services.contains(&service.name))
    }))
}

/// Those of the usable endpoints of these services that take the traffic of this node.
fn near(
    node: &Node,
    directory: &Directory,
    selection: &Selection,
    services: &[String],
    tag: Option<&str>,
) -> BTreeSet<EndpointName> {
    let me = node.identity().id;
    let by_service = offered(node, selection, of_services(node, directory, services, tag));
    let owners: BTreeSet<_> = by_service.iter().flatten().map(|offered| offered.name.owner).chain([me]).collect();
    let members: Vec<_> = owners.into_iter().filter_map(|id| Some(streamed_member(node.member(id)?, me))).collect();
    let nearness = nearness(members.iter());
    let first = |endpoints: Vec<Offered>| {
        let priorities =
            nearness.priorities(endpoints.iter().map(|offered| (offered.name.owner, &offered.endpoint.labels)));
        endpoints.into_iter().zip(priorities).filter(|(_, priority)| *priority == 0).map(|(offered, _)| offered.name)
    };
    by_service.into_iter().flat_map(first).collect()
}

/// These services, and the names of those that are given by id. Endpoints with one name compete for the traffic, whatever their ids.
fn with_names(node: &Node, directory: &Directory, services: &[String]) -> Vec<String> {
    let found = of_services(node, directory, services, None).take_while(|_| !services.is_empty());
    let names: BTreeSet<_> = found.filter_map(|(_, endpoint)| Some(endpoint.service?.name)).collect();
    services.iter().cloned().chain(names).collect()
}

/// The services that these names mean, by the tag that is wanted of them.
fn by_tag<'a>(node: &Node, directory: &Directory, names: &'a [String]) -> BTreeMap<Option<&'a str>, Vec<String>> {
    let mut by_tag: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for name in names {
        let exists = |_: &str| of_services(node, directory, slice::from_ref(name), None).next().is_some();
        let Wanted { service, tag } = Wanted::of(name, exists);
        by_tag.entry(tag).or_default().push(service.to_owned());
    }
    if names.is_empty() {
        by_tag.insert(None, Vec::new());
    }
    by_tag
}

fn select(node: &Node, directory: &Directory, selection: &Selection, now: Instant) -> Result<Listing, Problem> {
    let mut endpoints = Vec::new();
    let mut read = selection.services.clone();
    // Each tag has its own nearest endpoints, and its own last resort.
    for (tag, services) in by_tag(node, directory, &selection.services) {
        let rivals = if selection.near { with_names(node, directory, &services) } else { services.clone() };
        let near = selection.near.then(|| near(node, directory, selection, &rivals, tag));
        endpoints.extend(matching(node, directory, selection, (&services, tag), near.as_ref())?);
        read.extend(rivals);
    }

    endpoints.sort_by_cached_key(|ListedEndpoint { name, endpoint, .. }| {
        let service = endpoint.service.as_ref().map(|service| service.name.clone());
        (name.network, service, endpoint.task.clone(), name.owner, name.id)
    });
    endpoints.dedup_by_key(|listed| listed.name);
    let watched = (!read.is_empty()).then(|| read.iter().map(String::as_str).collect::<Watched>());
    let stamp = watched.map(|watched| (directory.stamp(&watched), watched));
    Ok(Listing { revision: node.revision(), isolated_ms: isolated_ms(node, now), endpoints, stamp })
}

/// The endpoints of these services and this tag that pass the other filters of the selection.
fn matching(
    node: &Node,
    directory: &Directory,
    selection: &Selection,
    (services, tag): (&[String], Option<&str>),
    near: Option<&BTreeSet<EndpointName>>,
) -> Result<Vec<ListedEndpoint>, Problem> {
    let Selection { networks, services: _, nodes, states, ports, usable, near: _, last_resort: _, bookkeeping } =
        selection;
    let (me, tables) = (node.identity().id, node.endpoints());
    let members = if nodes.is_empty() { Vec::new() } else { node.members() };
    let owners = nodes.iter().map(|reference| owners(me, &members, reference)).collect::<Result<Vec<_>, _>>()?;
    let owners: BTreeSet<NodeId> = owners.into_iter().flatten().collect();
    let wanted = networks.iter().map(|name| find_network(node, name)).collect::<Result<BTreeSet<_>, _>>()?;
    if let Some(other) = wanted.iter().find(|network| !tables.is_attached(**network, me)) {
        return Err(ProblemKind::Conflict.problem(not_attached(node, *other)));
    }
    let listed = |(name, endpoint): (EndpointName, Endpoint)| ListedEndpoint {
        name,
        endpoint,
        owner_down_since_ms: node.owner_down_since_ms(name.owner),
    };
    let has_port = |endpoint: &Endpoint| endpoint.ports.iter().any(|has| ports.iter().any(|port| port.matches(has)));
    let found: Box<dyn Iterator<Item = _>> = if services.is_empty() && !nodes.is_empty() {
        let own = owners.iter().flat_map(|owner| tables.endpoints_of(*owner));
        Box::new(own.filter_map(|(name, body)| Some((name, body.endpoint().ok()?))))
    } else {
        Box::new(of_services(node, directory, services, tag))
    };
    let matching = found
        .filter(|(_, endpoint)| *bookkeeping || !is_bookkeeping(endpoint))
        .filter(|(name, _)| wanted.is_empty() || wanted.contains(&name.network))
        .filter(|(name, _)| nodes.is_empty() || owners.contains(&name.owner))
        .filter(|(name, _)| near.is_none_or(|near| near.contains(name)))
        .filter(|(_, endpoint)| states.is_empty() || states.contains(&endpoint.state))
        .filter(|(_, endpoint)| ports.is_empty() || has_port(endpoint));
    if !*usable {
        return Ok(matching.map(listed).collect());
    }
    let offered = offered(node, selection, matching).into_iter().flatten();
    Ok(offered.map(|offered| listed((offered.name, offered.endpoint))).collect())
}
