//! `/services` and `/tasks`. Specs are stored in the form that [`stored`] gives them.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use gossipd::api::{PUBLISH_ADDRESS_LABEL, check_publish_agents};
use gossipd::record::Status;
use gossipd::record::network::{Protocol, PublishMode};
use serde_json::{Value, json};

use super::api::{Api, check_version, find};
use super::http::Request;
use super::refusal::{Refusal, Reply, refuse};
use crate::cluster::documents::Change;
use crate::cluster::virtual_addresses;
use crate::cluster::writer::Writer;
use crate::dns::shared_names;
use crate::host::clock::{new_id, now_unix_ms};
use crate::model::document::{Document, Spec as _};
use crate::model::fields::{check_service, unknown_labels};
use crate::model::ids::fnv1a;
use crate::model::json::{entry, field, path, path_mut, text};
use crate::model::net::RESERVED;
use crate::model::network::{HOST_NETWORK, Membership};
use crate::model::protections::Protections;
use crate::model::protocol::Rules;
use crate::model::service::ServiceSpec;
use crate::model::task::TaskName;
use crate::model::{equality, stored};
use crate::status::docker_json::Shown;
use crate::status::{Listing, TaskStatus};

/// Published ports for services that name none, as in Docker Swarm.
const RANDOM_PORTS: RangeInclusive<u16> = 30_000..=32_767;
/// Virtual addresses that a manager tries for one service. Others may choose the same one at the same time.
const ADDRESSES_TRIED_MAX: usize = 10;

/// Gives each port without a published one that of the service before, or a free one. `taken`: the published ports of all services.
/// `start`: where the search begins.
fn assign_ports(
    spec: &mut Value,
    before: &ServiceSpec,
    taken: &BTreeSet<(Protocol, u16)>,
    start: u16,
) -> Result<(), Refusal> {
    let mut taken = taken.clone();
    taken.extend(ServiceSpec::parse(spec).ports.iter().map(|port| (port.protocol, port.published)));
    let known = &before.ports;
    let ports = path_mut(spec, "EndpointSpec.Ports").and_then(Value::as_array_mut);
    for port in ports.into_iter().flatten().filter(|port| field(port, "PublishedPort").as_u64().unwrap_or(0) == 0) {
        let protocol = text(field(port, "Protocol")).parse().unwrap_or(Protocol::Tcp);
        let target = field(port, "TargetPort").as_u64().unwrap_or(0);
        let is_free = |port: u16| !taken.contains(&(protocol, port));
        let known = known
            .iter()
            .find(|one| one.protocol == protocol && u64::from(one.target) == target && is_free(one.published));
        let count = RANDOM_PORTS.end() - RANDOM_PORTS.start() + 1;
        let free = (0..count).map(|n| RANDOM_PORTS.start() + (start % count + n) % count);
        let free = known.map(|one| one.published).or_else(|| free.into_iter().find(|one| is_free(*one)));
        let free =
            free.ok_or_else(|| refuse(400, "all ports from 30000 to 32767 are in use: name a published port"))?;
        taken.insert((protocol, free));
        if let Some(published) = entry(port, "PublishedPort") {
            *published = free.into();
        }
    }
    Ok(())
}

/// Refuses published ports that would lock the machine out. `before`: the spec that this one replaces; it may keep its ports.
fn check_published(spec: &ServiceSpec, before: &ServiceSpec) -> Result<(), Refusal> {
    let published =
        |spec: &ServiceSpec| BTreeSet::from_iter(spec.ports.iter().map(|port| (port.protocol, port.published)));
    let (wanted, before) = (published(spec), published(before));
    let Some((_, port)) = wanted.difference(&before).find(|port| RESERVED.contains(port)) else { return Ok(()) };
    Err(refuse(400, format!("port {port} is the machine's own way in, or gossipd's: publish another one")))
}

/// Refuses to restrict the published ports of tasks that listen on the addresses of their nodes themselves. `before`: the spec that this
/// one replaces.
fn check_publish_address(spec: &ServiceSpec, before: &ServiceSpec) -> Result<(), Refusal> {
    let is_ignored = |spec: &ServiceSpec| spec.membership.uses_host_network() && publish_address(spec).is_some();
    if is_ignored(spec) && !is_ignored(before) {
        let message = format!(
            "label {PUBLISH_ADDRESS_LABEL:?} has no effect with --network host: let the program listen on one address only"
        );
        return Err(refuse(400, message));
    }
    Ok(())
}

/// The addresses that have the published ports of a service; none: all.
fn publish_address(spec: &ServiceSpec) -> Option<&String> {
    spec.labels.get(PUBLISH_ADDRESS_LABEL)
}

/// Checks a new spec. `before`: the one that it replaces.
fn check(content: &Value, before: &Value) -> Result<ServiceSpec, Refusal> {
    let spec = ServiceSpec::parse(content);
    let problem =
        spec.problem.clone().filter(|_| before.is_null() || spec.problem != ServiceSpec::parse(before).problem);
    problem.map_or_else(|| check_service(content, before), Err).map_err(|message| refuse(400, message))?;
    Ok(spec)
}

impl Api {
    /// The present state, for an answer.
    async fn shown_state(&self) -> Shown {
        let tables = self.tables.snapshot();
        let uses_host = tables.services.all().any(|one| one.spec.membership.uses_host_network());
        Shown::new(tables, if uses_host { self.host_network().await } else { None })
    }

    fn document(&self, reference: &str) -> Result<Arc<Document>, Refusal> {
        find(&self.tables.snapshot().services, "service", reference)
    }

    pub(crate) async fn services(&self, request: &Request) -> Reply {
        self.manager().await?;
        let filters = request.filters();
        filters.check(&["id", "name", "label", "mode", "runtime"])?;
        let shown = self.shown_state().await;
        let matches = |document: &&Arc<Document>| {
            filters.match_start("id", &document.id)
                && filters.match_start("name", &document.name)
                && filters.matches("mode", |mode| mode == document.spec.mode_name())
                && filters.match_start("runtime", "container")
                && filters.match_labels("label", &document.spec.labels)
        };
        let mut services: Vec<_> =
            shown.listing.tables.services.all().filter(matches).map(|one| shown.service(one)).collect();
        if request.parameter("status").is_some() && !request.is_set("status") {
            for service in services.iter_mut().filter_map(Value::as_object_mut) {
                service.remove("ServiceStatus");
            }
        }
        Ok(Value::Array(services))
    }

    pub(crate) async fn service(&self, reference: &str, request: &Request) -> Reply {
        self.manager().await?;
        let document = self.document(reference)?;
        let shown = self.shown_state().await;
        Ok(if request.is_set("insertDefaults") {
            shown.service_with_defaults(&document)
        } else {
            shown.service(&document)
        })
    }

    /// Writes a spec. It is in the tables when this returns.
    async fn write(
        &self,
        writer: &Writer<'_>,
        id: &str,
        content: &Value,
        (index, change): (u64, Change),
    ) -> Result<(), Refusal> {
        let name = text(field(content, "Name")).to_owned();
        let documents = self.tables.snapshot().services.only(&name);
        documents.write(writer, (&name, id), (content, index), change).await?;
        self.manager().await.map(drop)
    }

    /// `before`: the spec that this one replaces. What it has is not refused later.
    fn check_references(&self, spec: &ServiceSpec, before: &ServiceSpec) -> Result<(), Refusal> {
        let tables = self.tables.snapshot();
        let is_new = |id: &&String| before.configs.iter().chain(&before.secrets).all(|known| known.id != **id);
        if let Some(id) =
            spec.configs.iter().map(|one| &one.id).filter(is_new).find(|id| tables.configs.find(id).is_none())
        {
            return Err(refuse(404, format!("config {id} not found")));
        }
        if let Some(id) =
            spec.secrets.iter().map(|one| &one.id).filter(is_new).find(|id| tables.secrets.find(id).is_none())
        {
            return Err(refuse(404, format!("secret {id} not found")));
        }
        let is_mixed =
            |one: &ServiceSpec| one.membership.uses_host_network() && one.membership.networks().next().is_some();
        if is_mixed(spec) && !is_mixed(before) {
            return Err(refuse(400, "--network host cannot be combined with other networks: leave one of them out"));
        }
        let [ports, known] = [spec, before].map(|one| BTreeSet::from_iter(one.published(PublishMode::Ingress)));
        let ports = &ports - &known;
        let others = tables.services.all().filter(|other| other.name != spec.name);
        for other in others {
            if let Some((_, port)) = other.spec.published(PublishMode::Ingress).find(|port| ports.contains(port)) {
                let (name, id) = (&other.name, &other.id);
                let message = format!("port '{port}' is already in use by service '{name}' ({id}) as an ingress port");
                return Err(refuse(400, format!("rpc error: code = InvalidArgument desc = {message}")));
            }
        }
        Ok(())
    }

    /// The ids of the networks that a spec names. That of the machine stays its name: its id is another one on each node.
    /// `before`: the spec that this one replaces. Its networks may be gone.
    async fn resolve_networks(&self, spec: &mut Value, before: &ServiceSpec) -> Result<(), Refusal> {
        for target in stored::networks(spec).filter(|target| *target != HOST_NETWORK) {
            let name = text(target).to_owned();
            let overlay = self.tables.snapshot().overlays.find(&name).map(|network| network.id.clone());
            let id = match overlay {
                Some(id) => id,
                None if before.membership.networks().any(|known| known == name) => name,
                None if self.local_network(&name).await.as_deref() == Some(HOST_NETWORK) => HOST_NETWORK.to_owned(),
                None => {
                    let message =
                        format!("network {name} is no overlay network: docker network create --driver overlay {name}");
                    return Err(refuse(404, message));
                }
            };
            *target = id.into();
        }
        Ok(())
    }

    /// The spec of a request as it is stored, and warnings. `replaced`: the stored spec, or null. Only what the request changes is checked.
    async fn complete(&self, request: &Request, replaced: &Value) -> Result<(Value, Vec<String>), Refusal> {
        let (mut spec, mut findings) = stored::service(&request.body);
        let before = &ServiceSpec::parse(replaced);
        findings.accept_stored(&mut spec, replaced);
        findings.check().map_err(|message| refuse(400, message))?;
        if text(field(&spec, "Name")).is_empty()
            && let Some(name) = entry(&mut spec, "Name")
        {
            *name = format!("service-{}", new_id()?.chars().take(8).collect::<String>()).into();
        }
        self.resolve_networks(&mut spec, before).await?;
        let others: Vec<_> = {
            let tables = self.tables.snapshot();
            let others = tables.services.all().filter(|other| other.name != text(field(&spec, "Name")));
            others.flat_map(|other| other.spec.ports.clone()).collect()
        };
        let taken = others.iter().map(|port| (port.protocol, port.published)).collect();
        let start = u16::try_from(fnv1a(text(field(&spec, "Name")).bytes()) % 10_000).unwrap_or(0);
        let asked = spec.clone();
        assign_ports(&mut spec, before, &taken, start)?;
        stored::note_chosen_ports(&mut spec, &asked);
        let typed = ServiceSpec::parse(&spec);
        if let Some(constraint) = typed.placement.later_constraint()
            && before.placement.later_constraint() != Some(constraint)
            && self.tables.snapshot().common_rules() < Rules::V3
        {
            let message = format!(
                "constraint {constraint:?} needs gossipd-services 0.3.0 on all nodes: 'gossipctl status' shows the upgrade"
            );
            return Err(refuse(501, message));
        }
        let earlier = self.tables.snapshot().nodes_before(Rules::V4).join(", ");
        if !earlier.is_empty() && !typed.reserved.generic.is_empty() && before.reserved.generic.is_empty() {
            return Err(refuse(
                501,
                format!("--generic-resource needs gossipd-services 0.4.0 on all nodes: upgrade {earlier}"),
            ));
        }
        let idle = typed.placement.idle_preferences().map(|key| {
            format!("placement preference {key:?} has no effect: expected node.labels.NAME or engine.labels.NAME")
        });
        let subnets = publish_address(&typed);
        if subnets.is_some() && subnets != publish_address(before) {
            check_publish_agents(self.tables.snapshot().members.iter()).map_err(|message| refuse(501, message))?;
        }
        let labels = unknown_labels(&spec, replaced)
            .map(|key| format!("label {key} has no effect: this version does not know it"));
        let warnings = findings.warnings(|name| request.parameter(name).is_some()).chain(idle).chain(labels).collect();
        Ok((spec, warnings))
    }

    /// Clients create the services of a stack one after the other. If one is refused, the others run.
    fn name_started_services(&self, spec: &Value, refusal: Refusal) -> Refusal {
        let Some(stack) = Membership::parse(spec).stack else { return refusal };
        let tables = self.tables.snapshot();
        let started = tables.services.all().filter(|one| one.spec.membership.stack.as_ref() == Some(&stack));
        let started: Vec<_> = started.map(|one| one.name.as_str()).collect();
        if started.is_empty() {
            return refusal;
        }
        let (Refusal { status, message }, started) = (refusal, started.join(", "));
        refuse(
            status,
            format!("{message} (these services of the stack run: {started}; to remove them: docker stack rm {stack})"),
        )
    }

    /// Stores the login that came with a request, for the nodes of the tasks. Returns a warning if they cannot have it.
    async fn share_login(
        &self,
        writer: &Writer<'_>,
        service: &str,
        request: &Request,
    ) -> Result<Option<String>, Refusal> {
        let Some(login) = &request.login else { return Ok(None) };
        self.write_login(writer, service, login).await.map(|()| None)
    }

    /// Gives a service its virtual address, unless it has one. Also if it does not use any: to agents of 0.3.0, it means that the
    /// networks of the service are separated.
    pub(super) async fn assign_address(
        &self,
        writer: &Writer<'_>,
        id: &str,
        spec: &ServiceSpec,
    ) -> Result<(), Refusal> {
        let free: Vec<_> = {
            let tables = self.tables.snapshot();
            if spec.membership.uses_host_network() || tables.virtual_addresses.of(id).is_some() {
                return Ok(());
            }
            let free = tables.virtual_addresses.free(self.vip_pool, id).filter(|address| !tables.is_of_tasks(*address));
            free.take(ADDRESSES_TRIED_MAX).collect()
        };
        if free.is_empty() {
            let pool = self.vip_pool;
            let message = format!(
                "all virtual addresses of {pool} are in use: remove services, or start the agents of the managers with a larger --vip-pool"
            );
            return Err(refuse(503, message));
        }
        Ok(virtual_addresses::assign(writer.daemon, id, free).await?)
    }

    fn change(&self) -> Change {
        Change::of_service(now_unix_ms(), self.tables.snapshot().common_rules())
    }

    pub(crate) async fn create_service(&self, request: &Request) -> Reply {
        self.create(request).await.map_err(|refusal| self.name_started_services(&request.body, refusal))
    }

    async fn create(&self, request: &Request) -> Reply {
        let writer = self.writer().await?;
        let none = ServiceSpec::parse(&Value::Null);
        let (content, unknown) = self.complete(request, &Value::Null).await?;
        let spec = check(&content, &Value::Null)?;
        self.check_references(&spec, &none)?;
        check_published(&spec, &none)?;
        check_publish_address(&spec, &none)?;
        let name = &spec.name;
        if self.tables.snapshot().services.has_name(name) {
            let message = format!(
                "rpc error: code = AlreadyExists desc = name conflicts with an existing object: service {name} already exists"
            );
            return Err(refuse(409, message));
        }
        let id = Protections::default().mark(&new_id()?);
        let login = self.share_login(&writer, &id, request).await?;
        if let Err(refusal) = self.assign_address(&writer, &id, &spec).await {
            self.manager().await?;
            self.remove_login(&writer, &id).await?;
            return Err(refusal);
        }
        self.write(&writer, &id, &content, (0, self.change())).await?;
        let tables = self.tables.snapshot();
        let shared = tables.services.find(&id).map(|service| shared_names(&tables, service)).unwrap_or_default();
        let warning = |(name, other): (String, String)| {
            format!(
                "the name {name} belongs to service {other} in a network of both; only containers of the same stack reach the new service by it"
            )
        };
        // The engine leads to it, in whatever networks it is.
        let container = tables.attached().iter().find(|one| one.name.eq_ignore_ascii_case(name));
        let container = container.map(|one| {
            let node = tables.host_name(one.node);
            format!(
                "the name {name} is that of a container on node {node}: until it ends, tasks there reach it by the name"
            )
        });
        let with_volumes = tables.services.find(&id).filter(|service| !service.spec.mounts.is_empty());
        let volumes = with_volumes.map(|service| Listing::new(Arc::clone(&tables)).volume_warnings(service));
        let warnings = shared
            .into_iter()
            .map(warning)
            .chain(container)
            .chain(volumes.unwrap_or_default())
            .chain(login)
            .chain(unknown);
        Ok(json!({ "ID": id, "Warnings": Vec::from_iter(warnings) }))
    }

    pub(crate) async fn update_service(&self, reference: &str, request: &Request) -> Reply {
        let writer = self.writer().await?;
        let document = self.document(reference)?;
        check_version(request, document.index)?;
        let is_rollback = request.parameter("rollback") == Some("previous");
        // Earlier versions have stored specs as they came.
        let mut before = stored::stored(&document.content);
        for target in stored::networks(&mut before) {
            if let Some(network) = self.tables.snapshot().overlays.find(text(target)) {
                *target = network.id.clone().into();
            }
        }
        let (content, spec, unknown) = if is_rollback {
            let previous = document.previous.clone();
            let content = previous.ok_or_else(|| {
                let message = format!("service {} does not have a previous spec", document.name);
                refuse(400, format!("rpc error: code = FailedPrecondition desc = {message}"))
            })?;
            // It was accepted before.
            let spec = ServiceSpec::parse(&content);
            (content, spec, Vec::new())
        } else {
            let (content, unknown) = self.complete(request, &document.content).await?;
            let spec = check(&content, &before)?;
            (content, spec, unknown)
        };
        self.check_references(&spec, &document.spec)?;
        if !is_rollback {
            check_published(&spec, &document.spec)?;
            check_publish_address(&spec, &document.spec)?;
        }
        if spec.name != document.name {
            return Err(refuse(501, "rpc error: code = Unimplemented desc = renaming services is not supported"));
        }
        if document.spec.mode_name() != spec.mode_name() {
            return Err(refuse(501, "rpc error: code = Unimplemented desc = service mode change is not allowed"));
        }
        // "docker service update --force" counts this field up. Each update runs a job again.
        let replaces_tasks = spec.is_job()
            || equality::replaces_tasks(&before, &stored::stored(&content), &|name| {
                self.tables.snapshot().network_id(name)
            });
        let login = self.share_login(&writer, &document.id, request).await?;
        // Programs may rely on the addresses of the tasks, so a service from before there were others keeps them until a client asks.
        let was_separated = self.tables.snapshot().is_separated(&document);
        let is_asked = self.tables.snapshot().are_internal(spec.membership.networks(), false)
            || text(path(&request.body, "EndpointSpec.Mode")) == "vip";
        if !was_separated && (is_asked || document.is_separated) {
            self.assign_address(&writer, &document.id, &spec).await?;
        }
        let is_separated = was_separated || is_asked || document.is_separated;
        let change = Change { replaces_tasks, is_rollback, is_separated, ..self.change() };
        self.write(&writer, &document.id, &content, (document.index, change)).await?;
        Ok(json!({ "Warnings": Vec::from_iter(login.into_iter().chain(unknown)) }))
    }

    pub(crate) async fn remove_service(&self, reference: &str) -> Reply {
        let writer = self.writer().await?;
        let (documents, id, name) = {
            let all = &self.tables.snapshot().services;
            let name = all.name(reference).ok_or_else(|| refuse(404, format!("service {reference} not found")))?;
            (all.only(&name), all.find(&name).map(|document| document.id.clone()), name)
        };
        documents.remove(&writer, &name).await?;
        if let Some(id) = id {
            self.remove_login(&writer, &id).await?;
        }
        Ok(Value::Null)
    }

    pub(super) async fn tasks(&self, request: &Request) -> Reply {
        self.manager().await?;
        let filters = request.filters();
        filters.check(&["id", "name", "service", "node", "desired-state", "label", "runtime", "_up-to-date"])?;
        let shown = self.shown_state().await;
        let (listing, tables) = (&shown.listing, &shown.listing.tables);
        let services = filters.resolve("service", |service| Some(tables.services.find(service)?.id.clone()));
        let services = services.map_err(|service| refuse(404, format!("service {service} not found")))?;
        let node_id = |node: &str| {
            let present = || tables.members.iter().filter(|member| member.status != Status::Left);
            let named = present().find(|one| one.id.to_string() == node || one.hostname.as_deref() == Some(node));
            named.or_else(|| present().find(|one| one.id.to_string().starts_with(node))).map(|one| one.id.to_string())
        };
        let nodes = filters.resolve("node", node_id);
        let nodes = nodes.map_err(|node| refuse(404, format!("node {node} not found")))?;
        let is_meant = |document: &Document| {
            services.as_ref().is_none_or(|services| services.contains(&document.id))
                // 'docker stack ps' names its stack so.
                && filters.match_labels("label", &document.spec.labels)
                && filters.match_start("runtime", "container")
        };
        let all = tables.services.all().map(|one| (one, false));
        let all = all.chain(tables.removed_services.iter().map(|one| (one, true)));
        let mut tasks = Vec::new();
        for (document, is_removed) in all.filter(|(document, _)| is_meant(document)) {
            let is_wanted = |status: &&TaskStatus<'_>| {
                let TaskStatus { id, slot, node, desired, task, .. } = status;
                // 'docker stack rm' waits for the tasks that are still ending.
                (!is_removed || task.is_some_and(|task| listing.is_ending(task)))
                    && (!filters.is_set("_up-to-date")
                        || task.is_none_or(|task| task.record.version == document.version))
                    && filters.matches("desired-state", |wanted| wanted == *desired)
                    && nodes.as_ref().is_none_or(|nodes| node.is_some_and(|node| nodes.contains(&node.to_string())))
                    && filters.match_start("name", &format!("{}.{slot}.{id}", document.name))
                    && filters.match_start("id", id)
            };
            tasks.extend(listing.tasks(document).iter().filter(is_wanted).map(|status| shown.task(status, document)));
        }
        Ok(Value::Array(tasks))
    }

    pub(super) async fn task(&self, reference: &str) -> Reply {
        self.manager().await?;
        let shown = self.shown_state().await;
        let (listing, tables) = (&shown.listing, &shown.listing.tables);
        let found = tables.tasks().iter().find(|task| TaskName::parse(&task.name).id.starts_with(reference));
        let task = found.ok_or_else(|| refuse(404, format!("task {reference} not found")))?;
        let removed = tables.removed_services.iter().find(|one| one.id == task.service_id && listing.is_ending(task));
        let document = removed.cloned().map_or_else(|| self.document(&task.service_id), Ok)?;
        Ok(shown.task(&listing.task(task, &document), &document))
    }

    /// What `docker service inspect` prints of a service.
    pub(crate) async fn inspect_service(&self, reference: &str) -> Result<String, Refusal> {
        Ok(format!("{:#}", self.service(reference, &Request::with_parameters(&[("insertDefaults", "true")])).await?))
    }

    /// Changes the number of tasks, as `docker service scale` does.
    pub(crate) async fn scale_service(&self, reference: &str, count: u32) -> Result<(), Refusal> {
        let found = self.service(reference, &Request::default()).await?;
        let mut request = Request::with_parameters(&[("version", &path(&found, "Version.Index").to_string())]);
        request.body = field(&found, "Spec").clone();
        let places = ["/Mode/Replicated/Replicas", "/Mode/ReplicatedJob/TotalCompletions"];
        let place = places.into_iter().find(|place| request.body.pointer(place).is_some());
        let Some(replicas) = place.and_then(|place| request.body.pointer_mut(place)) else {
            return Err(refuse(400, format!("service {reference} is global: it has one task on each node")));
        };
        *replicas = count.into();
        self.update_service(reference, &request).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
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
            assert!(refusal(wanted, before).unwrap().starts_with("port 22 is the machine's own way in"));
        }
    }
}
