//! Writes the endpoints of this node.
//!
//! A task without an endpoint id gets an id that is derived from its name. So a program that repeats a write after a
//! restart replaces its endpoints.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use gossipd_client::api::{EndpointSpec, Problem, ProblemKind, check_traffic_labels};
use gossipd_core::ca::random;
use gossipd_core::driver::{OwnEndpoint, Terms};
use gossipd_core::health::{Event, Health, Source};
use gossipd_core::node::{Node, Write};
use gossipd_core::record::NodeId;
use gossipd_core::record::network::{Cidr, Endpoint, EndpointId, EndpointName, EndpointState, NetworkError, NetworkId};
use gossipd_core::reserved::{Failure, is_bookkeeping};
use gossipd_core::wire::endpoint_delta::VersionRef;

use super::references::{Prefer, derive_id, find_endpoint, find_network, hostname, network_title, not_attached};
use crate::agent::checker::Doubts;
use crate::agent::convert::parse_endpoint;
use crate::agent::health_checks::Check;
use crate::agent::membership::Membership;
use crate::agent::protocol_task::messages::AckTarget;

/// Requests with this many endpoints are parsed on another thread: the protocol task runs on this one.
const SPECS_MANY: usize = 256;

/// What was written.
#[derive(Debug)]
pub(crate) struct Written {
    /// The network.
    pub network: NetworkId,
    /// The endpoints that were set or changed. One that [`change`] removed is among them.
    pub ids: Vec<EndpointId>,
    /// The version that the write produced; `None` if it changed nothing.
    pub version: Option<VersionRef>,
    /// Those that stay usable until their new checks have a result.
    pub doubts: Doubts,
}

/// The endpoints of a request, before they have their health.
pub(crate) struct Parsed {
    network: NetworkId,
    pub endpoints: BTreeMap<EndpointId, Endpoint>,
    /// For those that are to take traffic when they are healthy: what a look at their ports has found.
    looks: Vec<(EndpointId, Event)>,
}

impl Parsed {
    /// The endpoints whose checks the daemon runs. The checker has to hear of their write: see [`Event::Repeated`].
    pub(crate) fn checked(&self) -> Vec<OwnEndpoint> {
        let checked = self.endpoints.iter().filter(|(_, endpoint)| Source::of(&endpoint.labels) == Source::Url);
        checked.map(|(id, _)| (self.network, *id)).collect()
    }

    /// The endpoints, each with the health that this write gives it.
    pub(crate) fn with_health(mut self, node: &Node) -> BTreeMap<EndpointId, Endpoint> {
        for (id, look) in self.looks {
            let Some(new) = self.endpoints.get_mut(&id) else { continue };
            let old = drafted(node, self.network, id);
            let event = Event::of_write(old.as_ref(), new);
            Health::of(old.as_ref().unwrap_or(new)).after(Source::of(&new.labels), [event, look]).store_in(new);
        }
        self.endpoints
    }
}

/// An endpoint of this node, after all writes so far.
pub(crate) fn drafted(node: &Node, network: NetworkId, id: EndpointId) -> Option<Endpoint> {
    node.drafted().endpoint(EndpointName { network, owner: node.identity().id, id })
}

/// Parses the endpoints of a request, and gives ids to those without one.
pub(crate) async fn parse_endpoints(
    membership: &Membership,
    network: NetworkId,
    specs: Vec<EndpointSpec>,
) -> Result<Parsed, Problem> {
    let (me, data_path) = (membership.trust.me, membership.addresses().data_path);
    let is_small = specs.len() < SPECS_MANY;
    let parse = move || -> Result<_, Problem> {
        let mut endpoints = with_ids(me, network, specs)?;
        endpoints.values_mut().try_for_each(|endpoint| complete_addresses(network, data_path, endpoint))?;
        for endpoint in endpoints.values() {
            check_traffic_labels(&endpoint.labels).map_err(|error| ProblemKind::BadRequest.problem(error))?;
            Check::of_labels(&endpoint.labels)?;
        }
        Ok(endpoints)
    };
    let endpoints =
        if is_small { parse() } else { tokio::task::spawn_blocking(parse).await.map_err(Problem::internal)? }?;

    let keys: Vec<_> = endpoints.keys().map(|id| (network, *id)).collect();
    let sockets = membership.ports.look(&keys).await;
    let is_wanted = |new: &Endpoint| match Source::of(&new.labels) {
        Source::None => false,
        Source::Port | Source::Url => new.state == EndpointState::Enabled,
        // `gossipctl` writes it as unhealthy.
        Source::Command => new.state != EndpointState::Disabled,
    };
    let wanted = endpoints.iter().filter(|(_, new)| is_wanted(new));
    let looks = wanted.map(|(id, new)| (*id, membership.ports.looked((network, *id), new, sockets.as_ref()))).collect();
    Ok(Parsed { network, endpoints, looks })
}

/// Gives an endpoint that is only written again the state that an operator or a program has given to its stored form.
pub(crate) fn keep_state(stored: &Endpoint, new: &mut Endpoint) {
    // `Parsed::with_health` keeps the result of a check of the daemon.
    if stored.state == EndpointState::Disabled || Source::of(&new.labels) != Source::Url {
        Health::of(stored).store_in(new);
    }
}

/// In the network `host`, an endpoint without address has the node's data-path address. In other networks, a loopback
/// address is a mistake.
fn complete_addresses(network: NetworkId, data_path: IpAddr, endpoint: &mut Endpoint) -> Result<(), Problem> {
    if network == NetworkId::HOST {
        if endpoint.addresses.is_empty() {
            endpoint.addresses.push(Cidr::host(data_path));
        }
        return Ok(());
    }
    match endpoint.addresses.iter().find(|cidr| cidr.addr.is_loopback()) {
        Some(cidr) => {
            let error = NetworkError::Address { what: "endpoint address", value: cidr.addr };
            Err(ProblemKind::BadRequest.problem(error.to_string()))
        }
        None => Ok(()),
    }
}

pub(crate) fn id_of_task(me: NodeId, network: NetworkId, task: &str) -> EndpointId {
    EndpointId::from_bytes(derive_id([b"gossipd endpoint 1", me.as_bytes(), network.as_bytes(), task.as_bytes()]))
}

fn with_ids(
    me: NodeId,
    network: NetworkId,
    specs: Vec<EndpointSpec>,
) -> Result<BTreeMap<EndpointId, Endpoint>, Problem> {
    let mut out = BTreeMap::new();
    for spec in specs {
        let (id, endpoint) = parse_endpoint(spec)?;
        if is_bookkeeping(&endpoint) {
            return Err(ProblemKind::BadRequest.problem(
                "only the daemon writes marks and notes; use POST /v1/maintenance, or the gossipctl of this daemon's version",
            ));
        }
        let id = match (id, &endpoint.task) {
            (Some(id), _) => id,
            (None, Some(task)) => id_of_task(me, network, task),
            (None, None) => EndpointId::from_bytes(random().map_err(Problem::internal)?),
        };
        if let Some(other) = out.insert(id, endpoint) {
            let task = other.task.map_or_else(String::new, |task| format!(" (task {task})"));
            return Err(ProblemKind::BadRequest.problem(format!("endpoint {id}{task} is given twice")));
        }
    }
    Ok(out)
}

/// Sets and removes endpoints of this node in the network that `reference` names. All changes or none.
///
/// # Errors
/// A problem; nothing was changed.
pub(crate) async fn set(
    membership: &Membership,
    reference: String,
    set: Vec<EndpointSpec>,
    remove: Vec<EndpointId>,
) -> Result<Written, Problem> {
    set_with(membership, reference, set, remove, |_, _, _| {}).await
}

/// The same. `adjust` sees the endpoints to be set last, and nothing gets between it and the write.
///
/// # Errors
/// A problem; nothing was changed.
pub(crate) async fn set_with(
    membership: &Membership,
    reference: String,
    set: Vec<EndpointSpec>,
    remove: Vec<EndpointId>,
    adjust: impl FnOnce(&Node, NetworkId, &mut BTreeMap<EndpointId, Endpoint>) + Send + 'static,
) -> Result<Written, Problem> {
    let network = membership.core.query(move |node| find_network(node, &reference)).await??;
    let set = parse_endpoints(membership, network, set).await?;
    if let Some(id) = remove.iter().find(|id| set.endpoints.contains_key(id)) {
        return Err(ProblemKind::BadRequest.problem(format!("endpoint {id} is to be both set and removed")));
    }
    let removed = remove.clone();
    membership.core.query(move |node| check_own(node, network, &removed)).await??;

    let ids = set.endpoints.keys().copied().collect();
    let checked = set.checked();
    let write = move |node: &Node| {
        let mut set = set.with_health(node);
        adjust(node, network, &mut set);
        let endpoints = set.into_iter().map(|(id, endpoint)| (id, Some(endpoint)));
        Write::Set { network, endpoints: endpoints.chain(remove.into_iter().map(|id| (id, None))).collect() }
    };
    let version = membership.core.write_with(Terms::Plain, write).await?;
    let doubts = membership.checker.tell(checked, Event::Repeated).await;
    Ok(Written { network, ids, version, doubts })
}

/// Gives the other nodes up to `deadline` to get a write.
pub(crate) async fn wait_until_seen(membership: &Membership, version: VersionRef, deadline: Duration) {
    let _ = membership.core.wait_for_acks(AckTarget::Table(version), deadline).await;
}

/// Replaces all endpoints of this node in the network that `reference` names.
///
/// # Errors
/// A problem; nothing was changed.
pub(crate) async fn replace(
    membership: &Membership,
    reference: String,
    endpoints: Vec<EndpointSpec>,
) -> Result<Written, Problem> {
    let network = membership.core.query(move |node| find_network(node, &reference)).await??;
    membership.core.query(move |node| check_own(node, network, &[])).await??;
    let parsed = parse_endpoints(membership, network, endpoints).await?;
    let ids = parsed.endpoints.keys().copied().collect();
    let checked = parsed.checked();
    let write = move |node: &Node| Write::Replace { network, endpoints: parsed.with_health(node) };
    let version = membership.core.write_with(Terms::Plain, write).await?;
    let doubts = membership.checker.tell(checked, Event::Repeated).await;
    Ok(Written { network, ids, version, doubts })
}

/// Checks that this node is attached to the network, and that the endpoints to remove are not those of another node or
/// network. An endpoint that does not exist is fine: it is removed already.
fn check_own(node: &Node, network: NetworkId, remove: &[EndpointId]) -> Result<(), Problem> {
    let (me, tables) = (node.identity().id, node.endpoints());
    // Every node is attached to `host`. Right after its start, the attachment may not be on the disk yet.
    if network != NetworkId::HOST && !tables.is_attached(network, me) {
        return Err(ProblemKind::NotFound.problem(not_attached(node, network)));
    }
    let is_own = |id: EndpointId| tables.endpoint(EndpointName { network, owner: me, id }).is_some();
    for id in remove.iter().filter(|id| !is_own(**id)) {
        if let Some(other) = tables.networks().find_map(|network| tables.find(network, *id).next()) {
            return Err(ProblemKind::Conflict.problem(format!(
                "endpoint {id} is no endpoint of this node in network {}: it is one of {} in network {}",
                network_title(node, network),
                hostname(node, other.owner),
                network_title(node, other.network)
            )));
        }
    }
    Ok(())
}

/// A change of one endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum EndpointChange {
    /// Enables or disables it.
    State(EndpointState),
    /// Records the result of a health check: why it fails, or `None`.
    Health(Option<String>),
    /// Removes it.
    Remove,
}

/// The endpoint of this node that `reference` names.
///
/// # Errors
/// `not-found`, `ambiguous`, and `conflict` for the endpoint of another node.
pub(crate) fn find_own(node: &Node, reference: &str, network: Option<&str>) -> Result<EndpointName, Problem> {
    let (name, _) = find_endpoint(node, reference, network, Prefer::Own)?;
    if name.owner == node.identity().id {
        return Ok(name);
    }
    let (id, host) = (name.id, hostname(node, name.owner));
    Err(ProblemKind::Conflict.problem(format!("endpoint {id} is on {host}: only that node changes it; ask there")))
}

/// Changes the endpoint of this node that `reference` names, in `network` if that is given.
///
/// # Errors
/// A problem; nothing was changed.
pub(crate) async fn change(
    membership: &Membership,
    reference: String,
    network: Option<String>,
    change: EndpointChange,
) -> Result<Written, Problem> {
    let find = move |node: &Node| find_own(node, &reference, network.as_deref());
    let EndpointName { network, id, .. } = membership.core.query(find).await??;
    let ports = Arc::clone(&membership.ports);
    let is_enabling = change == EndpointChange::State(EndpointState::Enabled);
    let sockets = if is_enabling { ports.look(&[(network, id)]).await } else { None };
    let write = move |node: &Node| {
        let Some(mut present) = drafted(node, network, id) else { return of_missing(network, id, change) };
        let (source, stored) = (Source::of(&present.labels), Health::of(&present));
        match change {
            EndpointChange::State(EndpointState::Enabled) => {
                let look = ports.looked((network, id), &present, sockets.as_ref());
                let health = stored.clone().after(source, [Event::Enabled, look]);
                if health.failure == stored.failure {
                    return Write::SetState { network, id, state: health.state };
                }
                health.store_in(&mut present);
                Write::Set { network, endpoints: vec![(id, Some(present))] }
            }
            EndpointChange::State(state) => Write::SetState { network, id, state },
            EndpointChange::Health(reason) => {
                // The endpoint may be disabled only in a write that waits for the disk. The node leaves a disabled one alone.
                let in_use = if stored.state == EndpointState::Disabled { Health::ENABLED } else { stored };
                let Health { failure, .. } = in_use.after(source, [Event::Reported(reason.map_or(Ok(()), Err))]);
                Write::SetHealth { network, id, failure }
            }
            EndpointChange::Remove => Write::Set { network, endpoints: vec![(id, None)] },
        }
    };
    // An endpoint that is enabled keeps its lease.
    let terms = if is_enabling { Terms::Unchanged } else { Terms::Plain };
    let version = membership.core.write_with(terms, write).await?;
    let doubts = membership.checker.tell(Vec::from_iter(is_enabling.then_some((network, id))), Event::Enabled).await;
    Ok(Written { network, ids: vec![id], version, doubts })
}

/// The write for an endpoint whose removal waits for the disk. It does not bring the endpoint back.
fn of_missing(network: NetworkId, id: EndpointId, change: EndpointChange) -> Write {
    match change {
        EndpointChange::State(state) => Write::SetState { network, id, state },
        EndpointChange::Health(failure) => Write::SetHealth { network, id, failure: failure.map(Failure::reported) },
        EndpointChange::Remove => Write::Set { network, endpoints: vec![(id, None)] },
    }
}
