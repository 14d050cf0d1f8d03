//! `GET /v1/discovery/prometheus`: targets for Prometheus' `http_sd_config`.
//!
//! Failed nodes and endpoints are targets, so that `up == 0` fires: see [`scrape_targets`]. With `usable`, the endpoints are those that
//! DNS answers with. A node that is cut off then lists [no other targets](own_first) for a service that it has itself.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue};
use gossipd_client::api::{Member, Port, Problem, PrometheusQuery, PrometheusTargets};
use gossipd_core::node::Node;
use gossipd_core::record::network::{Endpoint, Protocol};
use gossipd_core::record::wanted::Wanted;
use gossipd_core::record::{NodeId, Status};
use gossipd_core::reserved::{SERVICES, TASK_LABEL, exported_labels};
use gossipd_core::traffic::{Scraped, own_first, scrape_targets};

use super::extract::{App, Json, Params, parse_list};
use super::members::is_gone;
#[cfg(test)]
use super::openapi;
use super::routes::{Routes, routes};
use crate::agent::endpoints::listing::{self, ListedEndpoint, Selection};
use crate::agent::hiding::hide_hashes;
use crate::agent::membership::Membership;

/// Port of `node_exporter`.
const NODE_EXPORTER_PORT: u16 = 9100;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!("/v1/discovery/prometheus", get(prometheus)))
}

/// Targets for Prometheus (`http_sd_config`): the nodes, or the endpoints of a service that are neither disabled nor drained. Failed
/// ones are included. If no endpoint has the service, the answer is an empty list with the header `gossipd-notice`, which says so.
#[cfg_attr(test, utoipa::path(get, path = "/v1/discovery/prometheus", params(PrometheusQuery),
    responses((status = 200, description = "One group per node or endpoint.", body = Vec<PrometheusTargets>), openapi::OfList)))]
pub(super) async fn prometheus(
    State(daemon): App,
    Params(PrometheusQuery { service, port, usable }): Params<PrometheusQuery>,
) -> Result<(HeaderMap, Json<Vec<PrometheusTargets>>), Problem> {
    let port = port.map(std::num::NonZeroU16::get);
    let membership = daemon.member()?;
    let members = membership.members().await?.members;
    if service.is_none() {
        let live = members.iter().filter(|member| member.status != Status::Left && !(usable && is_gone(member)));
        let groups = live.map(|member| of_node(member, port.unwrap_or(NODE_EXPORTER_PORT))).collect();
        return Ok((HeaderMap::new(), Json(groups)));
    }
    let services: Vec<String> = parse_list("service", service.as_ref())?;
    let mut notice = HeaderMap::new();
    let all = Selection { services: services.clone(), ..Selection::default() };
    let owners: BTreeMap<_, _> = members.iter().map(|member| (member.id, member)).collect();
    let listed = listing::list(&membership, all.clone()).await?.endpoints;
    if listed.is_empty() {
        notice.insert("gossipd-notice", HeaderValue::from_static("no endpoint has this service"));
    }
    if usable {
        let offered = listing::list(&membership, Selection { usable: true, last_resort: true, ..all }).await?.endpoints;
        return Ok((notice, Json(of_endpoints(&offered, &services, &owners, port))));
    }

    let listed = without_removed_services(&membership, listed).await?;
    let described = listed.iter().filter_map(|ListedEndpoint { name, endpoint, .. }| {
        let owner = *owners.get(&name.owner)?;
        let docker_task = endpoint.task.as_deref().filter(|_| endpoint.labels.contains_key(TASK_LABEL));
        let scraped =
            Scraped { state: endpoint.state, docker_task, status: owner.status, availability: owner.availability };
        Some((of_endpoint(endpoint, owner, port), scraped))
    });
    let mut groups = scrape_targets(described.collect());
    groups.retain(|group| !group.targets.is_empty());
    Ok((notice, Json(groups)))
}

/// A node that is down cannot withdraw the tasks of a Docker service that was removed since.
async fn without_removed_services(
    membership: &Membership,
    mut listed: Vec<ListedEndpoint>,
) -> Result<Vec<ListedEndpoint>, Problem> {
    let is_stranded =
        |one: &ListedEndpoint| one.owner_down_since_ms.is_some() && one.endpoint.labels.contains_key(TASK_LABEL);
    if !listed.iter().any(is_stranded) {
        return Ok(listed);
    }
    let stored = |node: &Node| -> BTreeSet<String> {
        node.register_names(SERVICES).filter_map(|name| name.strip_prefix(SERVICES)).map(str::to_owned).collect()
    };
    let stored = membership.core.query(stored).await?;
    listed.retain(|one| !is_stranded(one) || one.endpoint.service.as_ref().is_some_and(|of| stored.contains(&of.name)));
    Ok(listed)
}

/// The targets of the endpoints, in their order. `asked`: the names of the query.
fn of_endpoints(
    offered: &[ListedEndpoint],
    asked: &[String],
    owners: &BTreeMap<NodeId, &Member>,
    port: Option<u16>,
) -> Vec<PrometheusTargets> {
    let mut by_service: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (position, ListedEndpoint { name, endpoint, .. }) in offered.iter().enumerate() {
        let Some(owner) = owners.get(&name.owner) else { continue };
        let group = of_endpoint(endpoint, owner, port);
        if !group.targets.is_empty() {
            let service = endpoint.service.as_ref().map(|service| &service.name);
            // An own replica is no substitute for the primary.
            let is_meant = |wanted: &Wanted<'_>| service.is_some_and(|name| wanted.includes(name, &endpoint.labels));
            let tags = asked.iter().filter_map(|name| Wanted::as_tag(name)).filter(is_meant).map(|wanted| wanted.tag);
            by_service.entry((service, Vec::from_iter(tags))).or_default().push((position, owner, group));
        }
    }

    let kept = by_service.into_values().flat_map(|groups| own_first(groups, |(_, owner, _)| owner.is_cut_off()));
    let in_order: BTreeMap<_, _> = kept.map(|(position, _, group)| (position, group)).collect();
    in_order.into_values().collect()
}

/// The targets of one node.
fn of_node(member: &Member, port: u16) -> PrometheusTargets {
    let target = SocketAddr::new(member.address.ip(), port).to_string();
    PrometheusTargets { targets: vec![target], labels: node_labels(member) }
}

/// The targets of one endpoint, at its first address.
fn of_endpoint(endpoint: &Endpoint, owner: &Member, port: Option<u16>) -> PrometheusTargets {
    let mut labels = node_labels(owner);
    let service = endpoint.service.as_ref().map(|service| service.name.clone());
    labels.extend(service.map(|name| (meta("service"), name)));
    labels.insert(meta("endpoint_state"), endpoint.state.word().to_owned());
    labels.extend(endpoint.task.clone().map(|task| (meta("task"), task)));
    // The targets are also served on TCP, to any client.
    let mut own = exported_labels(&endpoint.labels);
    hide_hashes(&mut own);
    labels.extend(own.into_iter().map(|(key, value)| (meta_label("endpoint_label", &key), value)));
    let addr = endpoint.addresses.first().map(|cidr| cidr.addr);
    let tcp = endpoint.ports.iter().filter(|port| port.protocol == Protocol::Tcp);
    let published = tcp.filter_map(|port| Some(Port::from(*port).at(addr?, Some(owner))));
    let ports = port.map_or_else(|| published.collect(), |port| vec![port]);
    let targets = addr.iter().flat_map(|addr| ports.iter().map(|port| SocketAddr::new(*addr, *port).to_string()));
    PrometheusTargets { targets: targets.collect(), labels }
}

fn node_labels(member: &Member) -> BTreeMap<String, String> {
    let Member { id, hostname, status, role, availability, labels, daemon_labels, .. } = member;
    let fixed = [
        ("node_id", Some(id.to_string())),
        ("node", hostname.clone()),
        ("node_status", Some(status.word().to_owned())),
        ("node_role", role.map(|role| role.word().to_owned())),
        ("node_availability", availability.map(|availability| availability.word().to_owned())),
    ];
    let fixed = fixed.into_iter().filter_map(|(name, value)| Some((meta(name), value?)));
    let of_spec = labels.iter().map(|(key, value)| (meta_label("node_label", key), value.clone()));
    let of_daemon = daemon_labels.iter().map(|(key, value)| (meta_label("node_daemon_label", key), value.clone()));
    fixed.chain(of_spec).chain(of_daemon).collect()
}

fn meta(name: &str) -> String {
    format!("__meta_gossipd_{name}")
}

/// The name of a label of a node or endpoint. Characters that Prometheus does not allow become `_`.
fn meta_label(kind: &str, key: &str) -> String {
    let key: String = key.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    meta(&format!("{kind}_{key}"))
}

#[cfg(test)]
mod tests {
    use gossipd_core::record::Availability;

    use super::*;

    #[test]
    fn node_has_one_target_with_labels_that_prometheus_accepts() {
        let labels = [("zone.fra/1".to_owned(), "a b".to_owned())].into();
        let member = Member { availability: Some(Availability::Drain), labels, ..testkit::fake::member() };
        let group = of_node(&member, 9100);
        assert_eq!(group.targets, ["10.130.27.207:9100"]);
        let labels: Vec<_> = group.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        assert_eq!(
            labels,
            [
                "__meta_gossipd_node=swarm1",
                "__meta_gossipd_node_availability=drain",
                "__meta_gossipd_node_id=bj8muio9ov1wkkxg7ts1lqozc",
                "__meta_gossipd_node_label_zone_fra_1=a b",
                "__meta_gossipd_node_status=ready",
            ]
        );
    }
}
