//! `GET /v1/networks/{reference}/seen`: which nodes have a version of a node's endpoints. Writes with `wait` wait here.

use std::time::Duration;

use axum::extract::State;
use gossipd_client::api::{EndpointAcks, EndpointAcksQuery, Problem, ProblemKind};
use gossipd_core::node::Node;
use gossipd_core::record::{NodeId, Version};
use gossipd_core::wire::endpoint_delta::{Scope, VersionRef};

use super::extract::{Answer, App, Json, Params, Reference, parse_wait};
use super::members::find;
use super::nodes::acks_unknown;
use super::routes::{Routes, routes};
use crate::agent::endpoints::references::{CANDIDATES_MAX, find_network, hostname, network_title, not_attached};
use crate::agent::membership::Membership;
use crate::agent::protocol_task::acks::Acks;
use crate::agent::protocol_task::messages::AckTarget;

#[cfg(test)]
use super::openapi;

/// Default time that a `GET` waits for acknowledgements.
pub(super) const ACKS_WAIT: Duration = Duration::from_secs(2);

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!("/v1/networks/{reference}/seen", get(get_endpoint_acks)))
}

/// Which attached nodes have a version of a node's endpoints in a network, and which do not.
#[cfg_attr(test, utoipa::path(get, path = "/v1/networks/{reference}/seen", params(("reference" = String, Path), EndpointAcksQuery),
    responses((status = 200, description = "The attached nodes, by whether they have it.", body = EndpointAcks), openapi::OfSeen)))]
async fn get_endpoint_acks(
    State(daemon): App,
    Reference(reference): Reference,
    Params(EndpointAcksQuery { node, version, wait }): Params<EndpointAcksQuery>,
) -> Answer<EndpointAcks> {
    let membership = &*daemon.member()?;
    let wait = parse_wait(wait.as_deref())?.unwrap_or(ACKS_WAIT);
    let node = node.as_deref().unwrap_or("self");
    let owner = find(membership.candidates(node).await?, node)?.id;
    let version = version.as_deref().map(parse_version).transpose()?;
    let read = move |node: &Node| wanted_version(node, &reference, owner, version);
    let (wanted, own) = membership.core.query(read).await??;
    if wanted.version == Version::NONE {
        return Ok(Json(EndpointAcks::default()));
    }
    let acks = membership.core.wait_for_acks(AckTarget::Table(wanted), wait).await?;
    let Acks { mut confirmed, unconfirmed } = acks;
    if own >= wanted.version && owner != membership.trust.me {
        confirmed.push(membership.trust.me);
    }
    Ok(Json(EndpointAcks { version: Some(version_text(wanted)), confirmed, unconfirmed }))
}

/// The version to ask for (by default the one that this node has), and the one that this node has.
fn wanted_version(
    node: &Node,
    reference: &str,
    owner: NodeId,
    version: Option<Version>,
) -> Result<(VersionRef, Version), Problem> {
    let network = find_network(node, reference)?;
    let (scope, tables) = (Scope::Network(network), node.endpoints());
    if !tables.is_attached(network, owner) {
        let attached: Vec<_> = tables.attached(network).map(|id| hostname(node, id)).take(CANDIDATES_MAX).collect();
        let (host, network) = (hostname(node, owner), network_title(node, network));
        let what = format!("{host} is not attached to network {network}, so it has no endpoints there");
        return Err(ProblemKind::NotFound.problem(what).with_candidates(attached));
    }
    if version.is_none() && !tables.holds(scope) {
        return Err(ProblemKind::NotFound.problem(not_attached(node, network)));
    }
    let own = tables.version(scope, owner);
    Ok((VersionRef { scope, owner, version: version.unwrap_or(own) }, own))
}

/// Waits until all nodes concerned have `version` of this node's table. If a write changed nothing (`None`), it waits
/// for the latest version.
pub(super) async fn wait_for_acks(
    membership: &Membership,
    scope: Scope,
    version: Option<VersionRef>,
    wait: Option<Duration>,
) -> Result<EndpointAcks, Problem> {
    let owner = membership.trust.me;
    let latest = move |node: &Node| VersionRef { scope, owner, version: node.endpoints().version(scope, owner) };
    let version = match version {
        None if wait.is_some() => {
            Some(membership.core.query(latest).await?).filter(|latest| latest.version != Version::NONE)
        }
        version => version,
    };
    let text = version.map(version_text);
    let (Some(version), Some(wait)) = (version, wait) else {
        return Ok(EndpointAcks { version: text, ..EndpointAcks::default() });
    };
    let acks = membership.core.wait_for_acks(AckTarget::Table(version), wait).await.map_err(acks_unknown)?;
    Ok(EndpointAcks { version: text, confirmed: acks.confirmed, unconfirmed: acks.unconfirmed })
}

fn version_text(VersionRef { version, .. }: VersionRef) -> String {
    format!("{}.{}", version.generation, version.seq)
}

fn parse_version(text: &str) -> Result<Version, Problem> {
    let parts = text.split_once('.').and_then(|(generation, seq)| Some((generation.parse().ok()?, seq.parse().ok()?)));
    let version = parts.map(|(generation, seq)| Version { generation, seq });
    version.ok_or_else(|| {
        ProblemKind::BadRequest.problem(format!("version {text:?}: expected GENERATION.SEQ as a write has returned it"))
    })
}
