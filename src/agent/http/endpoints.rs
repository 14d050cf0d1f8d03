//! `GET /v1/endpoints`: lists endpoints, and shows one.

use axum::extract::State;
use gossipd_client::api::{Endpoint, EndpointFilter, EndpointQuery, Endpoints, Problem};
use gossipd_core::node::Node;
use gossipd_core::record::network::{EndpointId, EndpointName, NetworkId};

use super::extract::{Answer, App, Json, Params, Reference, parse_list};
use super::routes::{Routes, routes};
use crate::agent::convert::api_endpoint;
use crate::agent::endpoints::listing::{ListedEndpoint, Listing, Selection, list};
use crate::agent::endpoints::references::{Prefer, find_endpoint};
use crate::agent::hiding::Sight;

#[cfg(test)]
use super::openapi;

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!("/v1/endpoints", get(list_endpoints)))
        .routes(routes!("/v1/endpoints/{reference}", get(get_endpoint)))
}

/// The endpoints of the networks that this node is attached to, at one revision.
#[cfg_attr(test, utoipa::path(get, path = "/v1/endpoints", params(EndpointFilter),
    responses((status = 200, description = "The endpoints that match.", body = Endpoints), openapi::OfEndpoints)))]
async fn list_endpoints(State(daemon): App, sight: Sight, Params(filter): Params<EndpointFilter>) -> Answer<Endpoints> {
    let membership = daemon.member()?;
    let Listing { revision, isolated_ms, endpoints, .. } = list(&membership, selection(&filter)?).await?;
    let view = |ListedEndpoint { name, endpoint, owner_down_since_ms }: &ListedEndpoint| {
        sight.endpoint(api_endpoint(*name, endpoint, *owner_down_since_ms))
    };
    Ok(Json(Endpoints { revision, isolated_ms, endpoints: endpoints.iter().map(view).collect() }))
}

fn selection(filter: &EndpointFilter) -> Result<Selection, Problem> {
    let EndpointFilter { network, service, node, state, port, usable, near, last_resort, bookkeeping } = filter;
    Ok(Selection {
        networks: parse_list("network", network.as_ref())?,
        services: parse_list("service", service.as_ref())?,
        states: parse_list("state", state.as_ref())?,
        ports: parse_list("port", port.as_ref())?,
        nodes: parse_list("node", node.as_ref())?,
        usable: *usable || *near || *last_resort,
        near: *near,
        last_resort: *last_resort,
        bookkeeping: *bookkeeping,
    })
}

/// One endpoint: an id, a unique prefix of one, or a unique task.
#[cfg_attr(test, utoipa::path(get, path = "/v1/endpoints/{reference}", params(("reference" = String, Path), EndpointQuery),
    responses((status = 200, description = "The endpoint.", body = Endpoint), openapi::OfNetwork)))]
async fn get_endpoint(
    State(daemon): App,
    sight: Sight,
    Reference(reference): Reference,
    Params(EndpointQuery { network }): Params<EndpointQuery>,
) -> Answer<Endpoint> {
    let read = move |node: &Node| {
        let (name, endpoint) = find_endpoint(node, &reference, network.as_deref(), Prefer::None)?;
        Ok(Json(sight.endpoint(api_endpoint(name, &endpoint, node.owner_down_since_ms(name.owner)))))
    };
    daemon.member()?.core.query(read).await?
}

/// This node's endpoints with these ids, without those that do not exist.
pub(super) fn api_endpoints(node: &Node, network: NetworkId, ids: &[EndpointId]) -> Vec<Endpoint> {
    let owner = node.identity().id;
    let names = ids.iter().map(|id| EndpointName { network, owner, id: *id });
    names.filter_map(|name| Some(api_endpoint(name, &node.endpoints().endpoint(name)?, None))).collect()
}
