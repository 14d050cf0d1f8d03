//! `/v1/networks`: the networks that nodes are attached to, and this node's attachments.

use std::net::IpAddr;
use std::time::Duration;

use axum::extract::State;
use gossipd_client::api::{
    AttachRequest, AttachResponse, EndpointAcks, Network, Networks, Problem, ProblemKind, WaitQuery,
};
use gossipd_core::node::{Node, Write};
use gossipd_core::record::network::NetworkId;
use gossipd_core::wire::endpoint_delta::Scope;
use tokio::time::{Instant, timeout};

use super::extract::{Answer, App, Body, Json, MayWrite, Params, Reference, parse_wait, uncancelled};
use super::routes::{Routes, routes};
use super::seen::wait_for_acks;
use crate::agent::convert::{api_attachment, api_conflict, parse_mac};
use crate::agent::endpoints::references::{find_network, network_id, network_name, network_names};
use crate::agent::membership::Membership;
use crate::agent::net::addresses::{AddrSpec, interface_addrs, ip_of};
use crate::session::DownNodes;

#[cfg(test)]
use super::openapi;

/// How long an attach waits for the tables of its network.
const TABLES_WAIT: Duration = Duration::from_secs(5);
/// Time between two looks whether the tables are still worth waiting for.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!("/v1/networks", get(list_networks)))
        .routes(routes!("/v1/networks/{reference}", get(get_network)))
        .routes(routes!("/v1/networks/{reference}/attach", post(attach)))
        .routes(routes!("/v1/networks/{reference}/detach", post(detach)))
}

/// All networks with at least one attached node, at one revision.
#[cfg_attr(test, utoipa::path(get, path = "/v1/networks",
    responses((status = 200, description = "The networks.", body = Networks), openapi::OfTables)))]
async fn list_networks(State(daemon): App) -> Answer<Networks> {
    let read = |node: &Node| {
        let downs = DownNodes::at(node);
        let mut networks: Vec<_> = network_names(node).into_keys().map(|id| api_network(node, &downs, id)).collect();
        networks.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
        Networks { revision: node.revision(), networks }
    };
    Ok(Json(daemon.member()?.core.query(read).await?))
}

/// One network: an id or a unique name.
#[cfg_attr(test, utoipa::path(get, path = "/v1/networks/{reference}", params(("reference" = String, Path)),
    responses((status = 200, description = "The network.", body = Network), openapi::OfNetwork)))]
async fn get_network(State(daemon): App, Reference(reference): Reference) -> Answer<Network> {
    let read = move |node: &Node| -> Result<_, Problem> {
        Ok(api_network(node, &DownNodes::at(node), find_network(node, &reference)?))
    };
    daemon.member()?.core.query(read).await?.map(Json)
}

/// Attach this node to a network, or change its attachment. An attached node has the network's endpoints.
///
/// The answer waits up to 5 s for these endpoints, but not for members that are suspect or down. `complete` tells whether they have come.
#[cfg_attr(test, utoipa::path(post, path = "/v1/networks/{reference}/attach", params(("reference" = String, Path)),
    request_body = AttachRequest, responses((status = 200, description = "Attached.", body = AttachResponse), openapi::OfAttach)))]
async fn attach(
    State(daemon): App,
    _: MayWrite,
    Reference(reference): Reference,
    Body(request): Body<AttachRequest>,
) -> Answer<AttachResponse> {
    uncancelled(async move { write_attachment(&*daemon.member()?, reference, request).await }).await
}

/// Detach this node from a network. Its endpoints there are removed, and it does not get those of other nodes any more.
#[cfg_attr(test, utoipa::path(post, path = "/v1/networks/{reference}/detach", params(("reference" = String, Path), WaitQuery),
    responses((status = 200, description = "Detached.", body = EndpointAcks), openapi::OfChange)))]
async fn detach(
    State(daemon): App,
    _: MayWrite,
    Reference(reference): Reference,
    Params(WaitQuery { wait }): Params<WaitQuery>,
) -> Answer<EndpointAcks> {
    uncancelled(async move {
        let membership = &*daemon.member()?;
        let wait = parse_wait(wait.as_deref())?;
        let network = membership.core.query(move |node| find_network(node, &reference)).await??;
        refuse_built_in(network)?;
        let version = membership.core.write(Write::Detach(network)).await?;
        wait_for_acks(membership, Scope::Attachments, version, wait).await
    })
    .await
}

fn api_network(node: &Node, downs: &DownNodes, id: NetworkId) -> Network {
    let tables = node.endpoints();
    let me = node.identity().id;
    let nodes: Vec<_> = tables
        .attached(id)
        .filter_map(|owner| {
            Some(api_attachment(
                owner,
                id,
                &tables.attachment(id, owner)?,
                downs.since(owner),
                node.has_tables(owner, id),
            ))
        })
        .collect();
    let own = nodes.iter().find(|attachment| attachment.node == me).or(nodes.first());
    let name = own.map(|attachment| attachment.name.clone()).unwrap_or_default();
    let attached = tables.is_attached(id, me);
    let endpoints = attached.then(|| tables.endpoints(id).filter(|(_, body)| !body.is_bookkeeping()).count());
    let is_down = |owner| downs.since(owner).is_some();
    let conflicts = tables.conflicts(id, is_down).iter().map(api_conflict).collect();
    Network { id, name, attached, nodes, endpoints, conflicts }
}

async fn write_attachment(
    membership: &Membership,
    reference: String,
    request: AttachRequest,
) -> Result<AttachResponse, Problem> {
    let AttachRequest { name, data_path_addr, mac, wait } = request;
    let wait = parse_wait(wait.as_deref())?;
    let mac = mac.as_deref().map(parse_mac).transpose()?;
    let data_path_addr = data_path_addr.as_deref().map(parse_data_path).transpose()?;
    let cluster = membership.trust.stored().cluster_id;
    let read = move |node: &Node| -> Result<_, Problem> {
        let id = network_id(node, cluster, &reference)?;
        // Fields that the request leaves out stay as they are.
        let own = node.endpoints().attachment(id, node.identity().id);
        let (own, own_mac) = own.map_or((None, None), |own| (Some(own.name), own.mac));
        let others = || network_name(node, id);
        Ok((id, name.or(own).or_else(others).unwrap_or(reference), mac.or(own_mac)))
    };
    let (id, name, mac) = membership.core.query(read).await??;
    refuse_built_in(id)?;
    let vtep = data_path_addr.unwrap_or(membership.addresses().data_path);
    let version = membership.core.write(Write::Attach { network: id, name, vtep, mac }).await?;
    let acks = wait_for_acks(membership, Scope::Attachments, version, wait);
    let (seen, ()) = tokio::try_join!(acks, wait_for_tables(membership, id))?;

    let answer = move |node: &Node| -> Result<_, Problem> {
        let network = api_network(node, &DownNodes::at(node), find_network(node, &id.to_string())?);
        let complete = node.has_tables(node.identity().id, id) == Some(true);
        Ok(AttachResponse { network, seen, complete })
    };
    membership.core.query(answer).await?
}

async fn wait_for_tables(membership: &Membership, network: NetworkId) -> Result<(), Problem> {
    let end = Instant::now() + TABLES_WAIT;
    loop {
        let before = membership.core.progress().confirmations;
        if Instant::now() >= end || !membership.core.query(move |node| node.are_tables_coming(network)).await? {
            return Ok(());
        }
        let arrival = membership.core.wait(|progress| progress.confirmations != before);
        if let Ok(progress) = timeout(LOOK_INTERVAL.min(end - Instant::now()), arrival).await {
            progress?;
        }
    }
}

/// Refuses changes of this node's attachment to the network `host`.
fn refuse_built_in(network: NetworkId) -> Result<(), Problem> {
    if network == NetworkId::HOST {
        let what = "network host is built in: every node is attached to it, at its data-path address";
        return Err(ProblemKind::Conflict.problem(what));
    }
    Ok(())
}

/// Parses an IP address, or the name of an interface with one.
fn parse_data_path(text: &str) -> Result<IpAddr, Problem> {
    let spec = AddrSpec::without_port(text);
    let addr = spec.and_then(|spec| ip_of(&spec, &interface_addrs()));
    addr.map_err(|error| ProblemKind::BadRequest.problem(format!("data_path_addr: {error}")))
}
