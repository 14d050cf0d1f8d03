//! What a request makes of a spec, and why it is refused. A pure function of the request and a snapshot of the tables.
//!
//! Only what a request changes is checked: a service keeps what an earlier version has accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::Path;

use gossipd::api::PUBLISH_ADDRESS_LABEL;
use gossipd::record::network::{PORTS_MAX, Protocol, PublishMode};
use serde_json::Value;

use super::{Cause, Refused};
use crate::cluster::Tables;
use crate::cluster::locks::Scope;
use crate::model::document::{Document, Spec as _};
use crate::model::fields::check_service;
use crate::model::ids::fnv1a;
use crate::model::json::{entry, field, list, path, path_mut, text};
use crate::model::net::{PublishedPort, RESERVED};
use crate::model::network::HOST_NETWORK;
use crate::model::service::ServiceSpec;
use crate::model::stored::{self, Findings};

/// Published ports for services that name none, as in Docker Swarm.
const RANDOM_PORTS: RangeInclusive<u16> = 30_000..=32_767;

/// The spec of a request, in the form in which it is stored.
pub(crate) struct Submitted {
    pub(crate) content: Value,
    findings: Findings,
    /// The client asks for a virtual address. A service from before there were such addresses gets none otherwise.
    pub(super) asks_for_address: bool,
    /// Fields that the client has put into the spec by mistake, and that get no warning.
    pub(crate) parameters: BTreeSet<String>,
    /// See [`Deploy`](super::twins::Deploy).
    pub(crate) deploy: Option<BTreeSet<String>>,
}

impl Submitted {
    pub(crate) fn new(body: &Value) -> Self {
        let (content, findings) = stored::service(body);
        Self {
            content,
            findings,
            asks_for_address: text(path(body, "EndpointSpec.Mode")) == "vip",
            parameters: BTreeSet::new(),
            deploy: None,
        }
    }

    /// What its [`creation`] may conflict with. Only ports and mounts are checked against other services.
    pub(super) fn scope(&self) -> Scope<'_> {
        let is_empty = |place: &&str| list(path(&self.content, place)).is_empty();
        Scope {
            service: Some(text(field(&self.content, "Name"))),
            is_independent: ["EndpointSpec.Ports", "TaskTemplate.ContainerSpec.Mounts"].iter().all(is_empty),
        }
    }
}

/// A spec that may be written.
#[derive(Debug)]
pub(super) struct Checked {
    pub(super) content: Value,
    pub(super) spec: ServiceSpec,
    pub(super) warnings: Vec<String>,
}

/// The spec of a new service with this id.
pub(super) fn creation(tables: &Tables, mut submitted: Submitted, id: &str) -> Result<Checked, Refused> {
    if text(field(&submitted.content, "Name")).is_empty()
        && let Some(name) = entry(&mut submitted.content, "Name")
    {
        *name = format!("service-{}", id.chars().take(8).collect::<String>()).into();
    }
    let checked = complete(tables, submitted, None)?;
    let name = &checked.spec.name;
    if tables.services.has_name(name) {
        let message = format!(
            "rpc error: code = AlreadyExists desc = name conflicts with an existing object: service {name} already exists"
        );
        return Err(Cause::Exists.refuse(message));
    }
    Ok(checked)
}

/// The next spec of a service.
pub(super) fn update(tables: &Tables, submitted: Submitted, document: &Document) -> Result<Checked, Refused> {
    keeps_identity(complete(tables, submitted, Some(document))?, document)
}

/// The previous spec of a service. It was accepted before.
pub(super) fn rollback(tables: &Tables, document: &Document) -> Result<Checked, Refused> {
    let content = document.previous_spec().cloned().ok_or_else(|| {
        let reason = document.failed_version.map_or("", |_| ": its failed update was already rolled back");
        let message = format!("service {} does not have a previous spec{reason}", document.name);
        Cause::Invalid.refuse(format!("rpc error: code = FailedPrecondition desc = {message}"))
    })?;
    let spec = ServiceSpec::parse(&content);
    check_references(tables, &spec, &document.spec)?;
    // The way back from a failed update opens no port that its old tasks still publish.
    let is_open = |port, mode| tables.publishers(port, mode).any(|task| task.service_id == document.id);
    check_port_conflicts(tables, &spec, &document.spec, is_open)?;
    keeps_identity(Checked { content, spec, warnings: Vec::new() }, document)
}

/// The spec of a service as this version would store it. Earlier versions have stored specs as they came.
pub(super) fn present_form(tables: &Tables, document: &Document) -> Value {
    let mut content = stored::stored(&document.content);
    for target in stored::networks(&mut content) {
        if let Some(network) = tables.overlays.find(text(target)) {
            *target = network.id.clone().into();
        }
    }
    content
}

fn keeps_identity(checked: Checked, document: &Document) -> Result<Checked, Refused> {
    if checked.spec.name != document.name {
        return Err(
            Cause::Unsupported.refuse("rpc error: code = Unimplemented desc = renaming services is not supported")
        );
    }
    if checked.spec.mode_name() != document.spec.mode_name() {
        return Err(
            Cause::Unsupported.refuse("rpc error: code = Unimplemented desc = service mode change is not allowed")
        );
    }
    Ok(checked)
}

/// Gives a spec the ids of its networks and its published ports, and checks it.
fn complete(tables: &Tables, submitted: Submitted, replaced: Option<&Document>) -> Result<Checked, Refused> {
    let Submitted { mut content, mut findings, parameters, .. } = submitted;
    let none = ServiceSpec::parse(&Value::Null);
    let (stored, before) = replaced.map_or((&Value::Null, &none), |document| (&document.content, &document.spec));
    findings.accept_stored(&mut content, stored);
    findings.check().map_err(|message| Cause::Invalid.refuse(message))?;
    resolve_networks(tables, &mut content, before)?;
    keep_platforms(&mut content, stored);
    let name = text(field(&content, "Name"));
    let (start, asked) = (u16::try_from(fnv1a(name.bytes()) % 10_000).unwrap_or(0), content.clone());
    if !list(path(&content, "EndpointSpec.Ports")).is_empty() {
        let others = tables.services.all().filter(|other| other.name != name).flat_map(|other| &other.spec.ports);
        let taken = others.map(|port| (port.protocol, port.published)).collect();
        assign_ports(&mut content, before, (&taken, &tables.index.ports().collect()), start)?;
    }
    stored::note_chosen_ports(&mut content, &asked);

    let spec = ServiceSpec::parse(&content);
    let present = replaced.map_or(Value::Null, |document| present_form(tables, document));
    let problem =
        spec.problem.clone().filter(|_| replaced.is_none() || spec.problem != ServiceSpec::parse(&present).problem);
    problem.map_or_else(|| check_service(&content, &present), Err).map_err(|message| Cause::Invalid.refuse(message))?;
    check_references(tables, &spec, before)?;
    check_port_conflicts(tables, &spec, before, |_, _| false)?;
    check_published(&spec, before)?;
    check_port_count(&spec, before)?;
    check_targets(&spec, before)?;
    check_publish_address(&spec, before)?;

    let idle = spec.placement.idle_preferences().map(|key| {
        format!("placement preference {key:?} has no effect: expected node.labels.NAME or engine.labels.NAME")
    });
    let warnings = findings.warnings(|name| parameters.contains(name)).chain(idle).chain(own_resolver(&spec)).collect();
    Ok(Checked { content, spec, warnings })
}

/// A config at `/etc/resolv.conf` hides the engine's file, as on a Swarm, and with it the way to the names of services.
fn own_resolver(spec: &ServiceSpec) -> Option<String> {
    let is_resolver = |target: &str| Path::new("/").join(target) == Path::new("/etc/resolv.conf");
    let config = spec.configs.iter().find(|config| is_resolver(&config.target))?;
    // In the network of the host, a task has no names of services anyway.
    (!spec.membership.uses_host_network()).then(|| {
        format!(
            "config {} replaces /etc/resolv.conf; tasks find the names of services only if it has the line 'nameserver 127.0.0.11'",
            config.name
        )
    })
}

/// Clients send the platforms of an image only when they have asked its registry. Without them, the same image would replace all tasks.
fn keep_platforms(content: &mut Value, stored: &Value) {
    const IMAGE: &str = "TaskTemplate.ContainerSpec.Image";
    const PLATFORMS: &str = "TaskTemplate.Placement.Platforms";

    let known = path(stored, PLATFORMS);
    if path(content, IMAGE) != path(stored, IMAGE)
        || list(known).is_empty()
        || !list(path(content, PLATFORMS)).is_empty()
    {
        return;
    }
    let placement = entry(content, "TaskTemplate").and_then(|template| entry(template, "Placement"));
    if let Some(platforms) = placement.and_then(|placement| entry(placement, "Platforms")) {
        *platforms = known.clone();
    }
}

/// Replaces the names of networks by their ids. The network of the machine keeps its name: each node has another id for it.
/// `before`: the spec that this one replaces. Its networks may be gone.
fn resolve_networks(tables: &Tables, content: &mut Value, before: &ServiceSpec) -> Result<(), Refused> {
    for target in stored::networks(content).filter(|target| *target != HOST_NETWORK) {
        let name = text(target);
        if let Some(id) = tables.network_id(name) {
            *target = id.into();
        } else if before.membership.networks().all(|known| known != name) {
            let message =
                format!("network {name} is no overlay network: docker network create --driver overlay {name}");
            return Err(Cause::Missing.refuse(message));
        }
    }
    Ok(())
}

/// `before`: the spec that this one replaces. What it has is not refused later.
fn check_references(tables: &Tables, spec: &ServiceSpec, before: &ServiceSpec) -> Result<(), Refused> {
    let is_new = |id: &&String| before.configs.iter().chain(&before.secrets).all(|known| known.id != **id);
    if let Some(id) =
        spec.configs.iter().map(|config| &config.id).filter(is_new).find(|id| tables.configs.find(id).is_none())
    {
        return Err(Cause::Missing.refuse(format!("config {id} not found")));
    }
    if let Some(id) =
        spec.secrets.iter().map(|secret| &secret.id).filter(is_new).find(|id| tables.secrets.find(id).is_none())
    {
        return Err(Cause::Missing.refuse(format!("secret {id} not found")));
    }
    let is_mixed =
        |spec: &ServiceSpec| spec.membership.uses_host_network() && spec.membership.networks().next().is_some();
    if is_mixed(spec) && !is_mixed(before) {
        return Err(
            Cause::Invalid.refuse("--network host cannot be combined with other networks: leave one of them out")
        );
    }
    Ok(())
}

/// Refuses a port that the present spec of another service has, unless both have the mode `host`: their tasks can run on different nodes.
/// `before`: the spec that this one replaces. It may keep its ports, as a stored spec may have a host port beside a port of the mesh.
/// `may_return`: whether the spec may get a port back that another service has in the other mode.
fn check_port_conflicts(
    tables: &Tables,
    spec: &ServiceSpec,
    before: &ServiceSpec,
    may_return: impl Fn(PublishedPort, PublishMode) -> bool,
) -> Result<(), Refused> {
    use PublishMode::{Host, Ingress};

    for (own_mode, other_mode) in [(Ingress, Ingress), (Ingress, Host), (Host, Ingress)] {
        let is_kept = |port| before.publishes(port, own_mode) || own_mode != other_mode && may_return(port, own_mode);
        let new: BTreeSet<_> = spec.published(own_mode).filter(|port| !is_kept(*port)).collect();
        if new.is_empty() {
            continue;
        }
        for other in tables.services.all().filter(|other| other.name != spec.name) {
            let Some(port) = other.spec.published(other_mode).find(|port| new.contains(port)) else { continue };
            let kind = if other_mode == Host { "a host-published port" } else { "an ingress port" };
            // Up to the semicolon, these are the words of a Swarm.
            let message = format!(
                "port '{}' is already in use by service '{}' ({}) as {kind}; remove the port from that service first: '{}'",
                port.1,
                other.name,
                other.id,
                other.spec.unpublish_command(port, other_mode)
            );
            return Err(Cause::Invalid.refuse(format!("rpc error: code = InvalidArgument desc = {message}")));
        }
    }
    Ok(())
}

/// Gives each port without a published one that of the service before, or a free one. `taken`: the published ports of all services.
/// `in_use`: those of all endpoints, also of old tasks. `start`: where the search begins.
fn assign_ports(
    spec: &mut Value,
    before: &ServiceSpec,
    (taken, in_use): (&BTreeSet<PublishedPort>, &BTreeSet<PublishedPort>),
    start: u16,
) -> Result<(), Refused> {
    let mut taken = taken.clone();
    let protocol_of = |port: &Value| text(field(port, "Protocol")).parse().unwrap_or(Protocol::Tcp);
    let named = |port: &Value| Some((protocol_of(port), u16::try_from(field(port, "PublishedPort").as_u64()?).ok()?));
    taken.extend(list(path(spec, "EndpointSpec.Ports")).iter().filter_map(named));
    let known = &before.ports;
    let ports = path_mut(spec, "EndpointSpec.Ports").and_then(Value::as_array_mut);
    for port in ports.into_iter().flatten().filter(|port| field(port, "PublishedPort").as_u64().unwrap_or(0) == 0) {
        let protocol = protocol_of(port);
        let target = field(port, "TargetPort").as_u64().unwrap_or(0);
        let is_free = |port: u16| !taken.contains(&(protocol, port));
        let known = known
            .iter()
            .find(|port| port.protocol == protocol && u64::from(port.target) == target && is_free(port.published));
        let count = RANDOM_PORTS.end() - RANDOM_PORTS.start() + 1;
        let free = (0..count).map(|n| RANDOM_PORTS.start() + (start % count + n) % count);
        let mut free = free.filter(|port| is_free(*port) && !in_use.contains(&(protocol, *port)));
        let free = known.map(|port| port.published).or_else(|| free.next());
        let free = free
            .ok_or_else(|| Cause::Invalid.refuse("all ports from 30000 to 32767 are in use: name a published port"))?;
        taken.insert((protocol, free));
        if let Some(published) = entry(port, "PublishedPort") {
            *published = free.into();
        }
    }
    Ok(())
}

/// Refuses published ports that would lock the machine out. `before`: the spec that this one replaces; it may keep its ports.
fn check_published(spec: &ServiceSpec, before: &ServiceSpec) -> Result<(), Refused> {
    let published =
        |spec: &ServiceSpec| BTreeSet::from_iter(spec.ports.iter().map(|port| (port.protocol, port.published)));
    let (wanted, before) = (published(spec), published(before));
    let Some((_, port)) = wanted.difference(&before).find(|port| RESERVED.contains(port)) else { return Ok(()) };
    Err(Cause::Invalid.refuse(format!("port {port} is reserved for SSH or gossipd: publish another port")))
}

/// Refuses more ports than an endpoint has. `before`: the spec that this one replaces; if it has too many, it still takes updates.
fn check_port_count(spec: &ServiceSpec, before: &ServiceSpec) -> Result<(), Refused> {
    let count = spec.ports.len();
    if count > PORTS_MAX && before.ports.len() <= PORTS_MAX {
        return Err(Cause::Invalid.refuse(format!(
            "the service publishes {count} ports, and the limit is {PORTS_MAX}: publish fewer, or use --network host without --publish"
        )));
    }
    Ok(())
}

/// Refuses a published port that leads to two ports of a task. `before`: the spec that this one replaces; it may keep such a port.
fn check_targets(spec: &ServiceSpec, before: &ServiceSpec) -> Result<(), Refused> {
    let ambiguous = |spec: &ServiceSpec| -> BTreeSet<_> {
        let mut targets = BTreeMap::new();
        let ports = spec.ports.iter().map(|port| ((port.published, port.protocol), port.target));
        ports.filter(|(port, target)| targets.entry(*port).or_insert(*target) != target).map(|(port, _)| port).collect()
    };
    let Some((port, protocol)) = (&ambiguous(spec) - &ambiguous(before)).pop_first() else { return Ok(()) };
    let phrase = "rpc error: code = InvalidArgument desc = EndpointSpec: duplicate published ports provided";
    Err(Cause::Invalid
        .refuse(format!("{phrase}: {port}/{protocol} has two targets; publish one of them on another port")))
}

/// Refuses to restrict the published ports of tasks that listen on the addresses of their nodes themselves. `before`: the spec that this
/// one replaces.
fn check_publish_address(spec: &ServiceSpec, before: &ServiceSpec) -> Result<(), Refused> {
    let is_ignored = |spec: &ServiceSpec| spec.membership.uses_host_network() && publish_address(spec).is_some();
    if is_ignored(spec) && !is_ignored(before) {
        let message = format!(
            "label {PUBLISH_ADDRESS_LABEL:?} has no effect with --network host: let the program listen on one address only"
        );
        return Err(Cause::Invalid.refuse(message));
    }
    Ok(())
}

/// The addresses that have the published ports of a service; none: all.
fn publish_address(spec: &ServiceSpec) -> Option<&String> {
    spec.labels.get(PUBLISH_ADDRESS_LABEL)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn port_of_a_process_with_the_address_of_its_node_cannot_be_restricted() {
        let spec = |network: &str, labels: Value| json!({ "Name": "web", "Labels": labels, "TaskTemplate": { "Networks": [{ "Target": network }] } });
        let restricted = json!({ PUBLISH_ADDRESS_LABEL: "10.130.0.0/16" });
        let is_refused =
            |spec: Value| check_publish_address(&ServiceSpec::parse(&spec), &ServiceSpec::parse(&Value::Null)).is_err();
        assert!(is_refused(spec("host", restricted.clone())));
        assert!(!is_refused(spec("office", restricted)) && !is_refused(spec("host", json!({}))));
    }

    #[test]
    fn reserved_port_is_refused_unless_the_service_has_it() {
        let spec = |ports: &[u16]| {
            let ports = ports.iter().map(|port| json!({ "Protocol": "tcp", "TargetPort": 80, "PublishedPort": port }));
            json!({ "Name": "web", "EndpointSpec": { "Ports": Vec::from_iter(ports) } })
        };
        let refusal = |spec: Value, before: Value| {
            check_published(&ServiceSpec::parse(&spec), &ServiceSpec::parse(&before))
                .err()
                .map(|refusal| refusal.message)
        };
        assert_eq!(refusal(spec(&[22, 8080]), spec(&[22])), None);
        assert_eq!(refusal(spec(&[80]), Value::Null), None);
        for (wanted, before) in [(spec(&[22]), Value::Null), (spec(&[22, 7946]), spec(&[7946]))] {
            assert!(refusal(wanted, before).unwrap().starts_with("port 22 is reserved for SSH"));
        }
    }
}
