//! Requests that write endpoints of this node.

use std::time::Duration;

use axum::extract::State;
use gossipd_client::api::{
    EndpointsRequest, EndpointsResponse, FailQuery, Problem, ReplaceRequest, SetStateQuery, shorten,
};
use gossipd_core::record::network::EndpointState;
use gossipd_core::wire::endpoint_delta::Scope;

use super::endpoints::api_endpoints;
use super::extract::{Answer, App, Body, MayWrite, Params, Reference, parse_wait, uncancelled};
#[cfg(test)]
use super::openapi;
use super::routes::{Routes, routes};
use super::seen::wait_for_acks;
use crate::agent::endpoints::writes::{self, EndpointChange, Written};
use crate::agent::membership::Membership;

/// Largest request: all endpoints that one node may have, as JSON.
pub(super) const BODY_BYTES_MAX: usize = 32 * 1024 * 1024;

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!("/v1/networks/{reference}/endpoints", post(set_endpoints), put(replace_endpoints)))
        .routes(routes!("/v1/endpoints/{reference}/disable", post(disable)))
        .routes(routes!("/v1/endpoints/{reference}/enable", post(enable)))
        .routes(routes!("/v1/endpoints/{reference}/pass", post(pass)))
        .routes(routes!("/v1/endpoints/{reference}/fail", post(fail)))
        .routes(routes!("/v1/endpoints/{reference}/remove", post(remove)))
        .with_bodies_up_to(BODY_BYTES_MAX)
}

/// Set and remove endpoints of this node in a network. All changes or none.
#[cfg_attr(test, utoipa::path(post, path = "/v1/networks/{reference}/endpoints", params(("reference" = String, Path)),
    request_body = EndpointsRequest,
    responses((status = 200, description = "Written.", body = EndpointsResponse), openapi::OfNetworkWrite)))]
async fn set_endpoints(
    State(daemon): App,
    _: MayWrite,
    Reference(reference): Reference,
    Body(request): Body<EndpointsRequest>,
) -> Answer<EndpointsResponse> {
    uncancelled(async move {
        let membership = &*daemon.member()?;
        let EndpointsRequest { set, remove, wait } = request;
        let wait = parse_wait(wait.as_deref())?;
        response(membership, writes::set(membership, reference, set, remove).await?, wait).await
    })
    .await
}

/// Replace all endpoints of this node in a network.
#[cfg_attr(test, utoipa::path(put, path = "/v1/networks/{reference}/endpoints", params(("reference" = String, Path)),
    request_body = ReplaceRequest,
    responses((status = 200, description = "Written.", body = EndpointsResponse), openapi::OfNetworkWrite)))]
async fn replace_endpoints(
    State(daemon): App,
    _: MayWrite,
    Reference(reference): Reference,
    Body(request): Body<ReplaceRequest>,
) -> Answer<EndpointsResponse> {
    uncancelled(async move {
        let membership = &*daemon.member()?;
        let ReplaceRequest { endpoints, wait } = request;
        let wait = parse_wait(wait.as_deref())?;
        response(membership, writes::replace(membership, reference, endpoints).await?, wait).await
    })
    .await
}

/// Disable an endpoint of this node: it takes no more traffic. With `wait`, the answer comes when all attached nodes
/// know it, or names those that do not.
#[cfg_attr(test, utoipa::path(post, path = "/v1/endpoints/{reference}/disable", params(("reference" = String, Path), SetStateQuery),
    responses((status = 200, description = "Disabled.", body = EndpointsResponse), openapi::OfChange)))]
async fn disable(
    app: App,
    _: MayWrite,
    reference: Reference,
    query: Params<SetStateQuery>,
) -> Answer<EndpointsResponse> {
    change(app, reference, query, EndpointChange::State(EndpointState::Disabled)).await
}

/// Enable an endpoint of this node: it takes traffic.
#[cfg_attr(test, utoipa::path(post, path = "/v1/endpoints/{reference}/enable", params(("reference" = String, Path), SetStateQuery),
    responses((status = 200, description = "Enabled.", body = EndpointsResponse), openapi::OfChange)))]
async fn enable(
    app: App,
    _: MayWrite,
    reference: Reference,
    query: Params<SetStateQuery>,
) -> Answer<EndpointsResponse> {
    change(app, reference, query, EndpointChange::State(EndpointState::Enabled)).await
}

/// Report that an endpoint of this node is healthy. An unhealthy endpoint is enabled, a disabled one stays disabled.
#[cfg_attr(test, utoipa::path(post, path = "/v1/endpoints/{reference}/pass", params(("reference" = String, Path), SetStateQuery),
    responses((status = 200, description = "Noted.", body = EndpointsResponse), openapi::OfChange)))]
async fn pass(app: App, _: MayWrite, reference: Reference, query: Params<SetStateQuery>) -> Answer<EndpointsResponse> {
    change(app, reference, query, EndpointChange::Health(None)).await
}

/// Report that an endpoint of this node is unhealthy. It takes no more traffic.
#[cfg_attr(test, utoipa::path(post, path = "/v1/endpoints/{reference}/fail", params(("reference" = String, Path), FailQuery),
    responses((status = 200, description = "Noted.", body = EndpointsResponse), openapi::OfChange)))]
async fn fail(app: App, _: MayWrite, reference: Reference, query: Params<FailQuery>) -> Answer<EndpointsResponse> {
    let Params(FailQuery { network, wait, reason }) = query;
    let reason = reason.map(|reason| shorten(reason.replace(char::is_control, " ")));
    let reason = reason.filter(|reason| !reason.is_empty()).unwrap_or_else(|| REPORTED.to_owned());
    change(app, reference, Params(SetStateQuery { network, wait }), EndpointChange::Health(Some(reason))).await
}

/// Remove an endpoint of this node.
#[cfg_attr(test, utoipa::path(post, path = "/v1/endpoints/{reference}/remove", params(("reference" = String, Path), SetStateQuery),
    responses((status = 200, description = "Removed.", body = EndpointsResponse), openapi::OfChange)))]
async fn remove(
    app: App,
    _: MayWrite,
    reference: Reference,
    query: Params<SetStateQuery>,
) -> Answer<EndpointsResponse> {
    change(app, reference, query, EndpointChange::Remove).await
}

/// Why an endpoint is unhealthy that its own program reports.
const REPORTED: &str = "reported by the program that registered the endpoint";

async fn change(
    State(daemon): App,
    Reference(reference): Reference,
    Params(SetStateQuery { network, wait }): Params<SetStateQuery>,
    change: EndpointChange,
) -> Answer<EndpointsResponse> {
    uncancelled(async move {
        let membership = &*daemon.member()?;
        let wait = parse_wait(wait.as_deref())?;
        response(membership, writes::change(membership, reference, network, change).await?, wait).await
    })
    .await
}

async fn response(
    membership: &Membership,
    Written { network, ids, mut version, doubts }: Written,
    wait: Option<Duration>,
) -> Result<EndpointsResponse, Problem> {
    if let Some(wait) = wait.filter(|_| !doubts.is_empty()) {
        let _ = tokio::time::timeout(wait, doubts.settled()).await;
        // The result of a check is a later version.
        version = None;
    }
    let seen = wait_for_acks(membership, Scope::Network(network), version, wait).await?;
    let endpoints = membership.core.query(move |node| api_endpoints(node, network, &ids)).await?;
    Ok(EndpointsResponse { endpoints, seen })
}
