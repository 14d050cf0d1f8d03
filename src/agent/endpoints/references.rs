//! Finds the network, endpoint or node that a reference in a request names, and derives ids from names.

use std::collections::{BTreeMap, BTreeSet};

use gossipd_client::api::{Problem, ProblemKind};
use gossipd_core::node::Node;
use gossipd_core::record::network::{Endpoint, EndpointId, EndpointName, HOST_NETWORK, NetworkId};
use gossipd_core::record::{ClusterId, NodeId};
use gossipd_core::wire::endpoint_delta::Body;
use ring::digest::{SHA256, digest};

/// Candidates in one problem, at most.
pub(in crate::agent) const CANDIDATES_MAX: usize = 10;

/// What a reference can name, for the text of a problem.
#[derive(Debug, Clone, Copy)]
pub(in crate::agent) struct Kind {
    /// Its name in the plural.
    pub plural: &'static str,
    /// What to use instead of a reference that fits several.
    pub remedy: &'static str,
}

/// Returns the only match of a reference; `None` without a match.
///
/// # Errors
/// `ambiguous` if there are several. `row` describes a candidate.
pub(in crate::agent) fn only<T>(
    mut matches: Vec<T>,
    reference: &str,
    Kind { plural, remedy }: Kind,
    row: impl Fn(&T) -> String,
) -> Result<Option<T>, Problem> {
    if matches.len() <= 1 {
        return Ok(matches.pop());
    }
    Err(ProblemKind::Ambiguous
        .problem(format!("{reference:?} fits {} {plural}; {remedy}", matches.len()))
        .with_candidates(matches.iter().take(CANDIDATES_MAX).map(row).collect()))
}

/// Derives an id from names. All nodes derive the same id.
pub(in crate::agent) fn derive_id<const N: usize>(parts: [&[u8]; N]) -> [u8; 16] {
    let mut text = Vec::new();
    for part in parts {
        // With the lengths, "ab", "c" differs from "a", "bc".
        text.extend_from_slice(&part.len().to_be_bytes());
        text.extend_from_slice(part);
    }
    let mut id = [0; 16];
    id.iter_mut().zip(digest(&SHA256, &text).as_ref()).for_each(|(slot, byte)| *slot = *byte);
    id
}

/// All networks with the names that attached nodes use for them.
pub(in crate::agent) fn network_names(node: &Node) -> BTreeMap<NetworkId, BTreeSet<String>> {
    let mut names: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for (_, network, attachment) in node.endpoints().attachments() {
        names.entry(network).or_default().insert(attachment.name);
    }
    names
}

fn known_network(node: &Node, reference: &str) -> Result<Option<NetworkId>, Problem> {
    if reference == HOST_NETWORK {
        return Ok(Some(NetworkId::HOST));
    }
    if let Ok(id) = reference.parse::<NetworkId>() {
        return Ok(node.endpoints().attached(id).next().map(|_| id));
    }
    let named = Vec::from_iter(node.endpoints().networks_named(reference));
    only(named, reference, Kind { plural: "networks", remedy: "use an id" }, ToString::to_string)
}

/// The existing network that a reference names.
///
/// # Errors
/// `not-found`, `ambiguous`.
pub(in crate::agent) fn find_network(node: &Node, reference: &str) -> Result<NetworkId, Problem> {
    known_network(node, reference)?.ok_or_else(|| {
        ProblemKind::NotFound
            .problem(format!("no node is attached to network {reference:?}; 'gossipctl network ls' lists the networks"))
    })
}

/// The network that a reference names. A new name has a derived id, so nodes that use the same name mean the same
/// network.
///
/// # Errors
/// `ambiguous`.
pub(in crate::agent) fn network_id(node: &Node, cluster: ClusterId, reference: &str) -> Result<NetworkId, Problem> {
    Ok(match (known_network(node, reference)?, reference.parse()) {
        (Some(id), _) | (None, Ok(id)) => id,
        (None, Err(_)) => {
            NetworkId::from_bytes(derive_id([b"gossipd network 1", cluster.as_bytes(), reference.as_bytes()]))
        }
    })
}

/// The host name of a node, or its id if the name is unknown.
pub(in crate::agent) fn hostname(node: &Node, id: NodeId) -> String {
    let member = node.member(id);
    member.and_then(|member| member.meta).map_or_else(|| id.to_string(), |record| record.hostname.clone())
}

/// The first of the names that attached nodes use for a network.
pub(in crate::agent) fn network_name(node: &Node, id: NetworkId) -> Option<String> {
    let tables = node.endpoints();
    tables.attached(id).filter_map(|owner| Some(tables.attachment(id, owner)?.name)).min()
}

/// A network as `NAME (ID)`.
pub(in crate::agent) fn network_title(node: &Node, id: NetworkId) -> String {
    network_name(node, id).map_or_else(|| id.to_string(), |name| format!("{name} ({id})"))
}

/// The text of a problem: this node is not attached to the network, so it does not have its endpoints.
pub(in crate::agent) fn not_attached(node: &Node, network: NetworkId) -> String {
    let name = network_name(node, network).unwrap_or_else(|| network.to_string());
    format!(
        "this node is not attached to network {}; attach it ('gossipctl network attach {name}'), or ask an attached node ('gossipctl network inspect {name}' names them)",
        network_title(node, network)
    )
}

/// Which endpoints a reference can name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::agent) enum Prefer {
    /// All endpoints alike.
    None,
    /// This node's endpoints, if any of them matches.
    Own,
}

fn decoded<'a>(all: impl Iterator<Item = (EndpointName, &'a Body)>) -> impl Iterator<Item = (EndpointName, Endpoint)> {
    all.filter_map(|(name, body)| Some((name, body.endpoint().ok()?)))
}

fn of_task<'a>(all: impl Iterator<Item = (EndpointName, &'a Body)>, task: &str) -> Vec<(EndpointName, Endpoint)> {
    let candidates = decoded(all.filter(|(_, body)| body.may_have(task)));
    candidates.filter(|(_, endpoint)| endpoint.task.as_deref() == Some(task)).collect()
}

/// The endpoint that a reference names: its id, a unique prefix of the id, or its task.
///
/// # Errors
/// `not-found`, `ambiguous`.
pub(in crate::agent) fn find_endpoint(
    node: &Node,
    reference: &str,
    network: Option<&str>,
    prefer: Prefer,
) -> Result<(EndpointName, Endpoint), Problem> {
    let tables = node.endpoints();
    let wanted = network.map(|network| find_network(node, network)).transpose()?;
    let me = node.identity().id;
    if let Some(other) = wanted.filter(|network| !tables.is_attached(*network, me)) {
        return Err(ProblemKind::NotFound.problem(not_attached(node, other)));
    }
    let is_wanted = move |network: NetworkId| wanted.is_none_or(|wanted| wanted == network);
    let own = || tables.endpoints_of(me).filter(|(name, _)| prefer == Prefer::Own && is_wanted(name.network));
    let all = || tables.networks().filter(|network| is_wanted(*network)).flat_map(|network| tables.endpoints(network));
    // Programs report on their own endpoints all the time, and the protocol waits meanwhile. So these need no look at other nodes.
    let id = reference.parse::<EndpointId>().ok();
    let searches: [&dyn Fn() -> Vec<_>; 4] = [
        &|| of_task(own(), reference),
        &|| decoded(own().filter(|(name, _)| Some(name.id) == id)).collect(),
        &|| of_task(all(), reference),
        &|| {
            decoded(all().filter(|(name, _)| !reference.is_empty() && name.id.to_string().starts_with(reference)))
                .collect()
        },
    ];
    let mut matches = searches.iter().map(|search| search()).find(|found| !found.is_empty()).unwrap_or_default();
    if prefer == Prefer::Own && matches.iter().any(|(name, _)| name.owner == me) {
        matches.retain(|(name, _)| name.owner == me);
    }
    let row = |(name, endpoint): &(EndpointName, Endpoint)| {
        let task = endpoint.task.as_deref().unwrap_or("-");
        let (network, host) = (network_title(node, name.network), hostname(node, name.owner));
        format!("{} {task} in {network} on {host}, {}", name.id, endpoint.state)
    };
    let kind = Kind { plural: "endpoints", remedy: "use an id, or name the network" };
    only(matches, reference, kind, row)?.ok_or_else(|| {
        let place = wanted.map_or_else(
            || "the networks that this node is attached to".to_owned(),
            |network| format!("network {}", network_title(node, network)),
        );
        ProblemKind::NotFound
            .problem(format!("there is no endpoint {reference:?} in {place}; 'gossipctl endpoint ls' lists them"))
    })
}
