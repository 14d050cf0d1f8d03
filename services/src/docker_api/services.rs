//! `/services` and `/tasks`. Specs are stored in the form that [`canonical`] gives them.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use gossipd::api::{PUBLISH_ADDRESS_LABEL, check_publish_agents};
use gossipd::record::NodeId;
use gossipd::record::network::{Protocol, PublishMode};
use serde_json::{Value, json};

use super::api::{Api, check_version, find, labels};
use super::canonical::{self, set_default};
use super::http::Request;
use super::listing::task_id;
use super::refusal::{Refusal, Reply, refuse};
use crate::dns::shared_names;
use crate::ids::{fnv1a, new_id, now_unix_ms};
use crate::json_fields::{entry, field, is_blank, path, path_mut, text};
use crate::mesh::wanted::RESERVED;
use crate::protocol::Rules;
use crate::scheduler::documents::{Change, Document};
use crate::scheduler::fields::check_service;
use crate::scheduler::service::check_spec;
use crate::scheduler::{placement, spec, virtual_addresses};
use crate::tables::ListedTask;

/// Published ports for services that name none, as in Docker Swarm.
const RANDOM_PORTS: RangeInclusive<u16> = 30_000..=32_767;
/// Virtual addresses that a manager tries for one service. Others may choose the same one at the same time.
const ADDRESSES_TRIED_MAX: usize = 10;

/// Gives each port without a published one that of the service before, or a free one. `taken`: the published ports of all services.
/// `start`: where the search begins.
fn assign_ports(
    spec: &mut Value,
    before: &Value,
    taken: &BTreeSet<(Protocol, u16)>,
    start: u16,
) -> Result<(), Refusal> {
    let mut taken = taken.clone();
    taken.extend(spec::ports(spec).iter().map(|port| (port.protocol, port.published)));
    let known = spec::ports(before);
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
fn check_published(spec: &Value, before: &Value) -> Result<(), Refusal> {
    let published = |spec| BTreeSet::from_iter(spec::ports(spec).iter().map(|port| (port.protocol, port.published)));
    let (wanted, before) = (published(spec), published(before));
    let Some((_, port)) = wanted.difference(&before).find(|port| RESERVED.contains(port)) else { return Ok(()) };
    Err(refuse(400, format!("port {port} is the machine's own way in, or gossipd's: publish another one")))
}

/// Refuses to restrict the published ports of tasks that listen on the addresses of their nodes themselves. `before`: the spec that this
/// one replaces.
fn check_publish_address(spec: &Value, before: &Value) -> Result<(), Refusal> {
    let is_ignored = |spec| spec::uses_host_network(spec) && publish_address(spec).is_some();
    if is_ignored(spec) && !is_ignored(before) {
        let message = format!(
            "label {PUBLISH_ADDRESS_LABEL:?} has no effect with --network host: let the program listen on one address only"
        );
        return Err(refuse(400, message));
    }
    Ok(())
}

/// The addresses that have the published ports of a service; none: all.
fn publish_address(spec: &Value) -> Option<String> {
    spec::traffic_labels(spec).remove(PUBLISH_ADDRESS_LABEL)
}

/// The values that clients show for what is not set.
pub(crate) fn insert_defaults(spec: &mut Value) {
    for (name, is_rollback) in [("UpdateConfig", false), ("RollbackConfig", true)] {
        let order = if spec::starts_first(spec, is_rollback) { "start-first" } else { "stop-first" };
        let Some(config) = entry(spec, name) else { continue };
        if is_blank(field(config, "Order")) {
            config.as_object_mut().map(|fields| fields.remove("Order"));
        }
        for (key, value) in [
            ("Parallelism", json!(1)),
            ("FailureAction", json!("pause")),
            ("Monitor", json!(5_000_000_000_u64)),
            ("MaxFailureRatio", json!(0)),
            ("Order", json!(order)),
        ] {
            set_default(config, key, value);
        }
    }
    if let Some(template) = entry(spec, "TaskTemplate") {
        set_default(
            template,
            "RestartPolicy",
            json!({ "Condition": "any", "Delay": 5_000_000_000_u64, "MaxAttempts": 0 }),
        );
    }
}

impl Api {
    fn document(&self, reference: &str) -> Result<Document, Refusal> {
        find(&self.tables.lock().services, "service", reference)
    }

    pub(crate) async fn services(&self, request: &Request) -> Reply {
        self.manager().await?;
        let filters = request.filters();
        filters.check(&["id", "name", "label", "mode", "runtime"])?;
        let listing = self.listing().await;
        let documents: Vec<Document> = self.tables.lock().services.all().cloned().collect();
        let matches = |document: &&Document| {
            filters.match_start("id", &document.id)
                && filters.match_start("name", &document.name)
                && filters.matches("mode", |mode| mode == spec::mode_name(&document.content))
                && filters.match_start("runtime", "container")
                && filters.match_labels("label", &labels(&document.content))
        };
        let mut services: Vec<_> = documents.iter().filter(matches).map(|one| listing.service(one)).collect();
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
        let mut service = self.listing().await.service(&document);
        if request.is_set("insertDefaults")
            && let Some(spec) = service.get_mut("Spec")
        {
            insert_defaults(spec);
        }
        Ok(service)
    }

    /// Writes a spec. It is in the tables when this returns.
    async fn write(
        &self,
        me: NodeId,
        id: &str,
        content: &Value,
        (version, change): (u64, Change),
    ) -> Result<(), Refusal> {
        let name = text(field(content, "Name")).to_owned();
        let documents = self.tables.lock().services.clone();
        documents.write(&self.client, me, (&name, id), (content, version), change).await?;
        self.manager().await.map(drop)
    }

    /// `before`: the spec that this one replaces. What it has is not refused later.
    fn check_references(&self, spec: &Value, before: &Value) -> Result<(), Refusal> {
        let tables = self.tables.lock();
        let missing = spec::configs(spec).map(|one| text(field(one, "ConfigID")));
        if let Some(id) = missing.into_iter().find(|id| tables.configs.find(id).is_none()) {
            return Err(refuse(404, format!("config {id} not found")));
        }
        let secrets = spec::secrets(spec).map(|one| text(field(one, "SecretID")));
        if let Some(id) = secrets.into_iter().find(|id| tables.secrets.find(id).is_none()) {
            return Err(refuse(404, format!("secret {id} not found")));
        }
        if spec::uses_host_network(spec) && spec::networks(spec).next().is_some() {
            return Err(refuse(400, "--network host cannot be combined with other networks: leave one of them out"));
        }
        check_published(spec, before)?;
        check_publish_address(spec, before)?;
        let ingress = |spec| spec::ports(spec).into_iter().filter(|port| port.mode == PublishMode::Ingress);
        let ports: BTreeSet<_> = ingress(spec).map(|port| (port.protocol, port.published)).collect();
        let others = tables.services.all().filter(|other| other.name != text(field(spec, "Name")));
        for other in others {
            let taken = ingress(&other.content).find(|port| ports.contains(&(port.protocol, port.published)));
            if let Some(port) = taken {
                let (port, name, id) = (port.published, &other.name, &other.id);
                let message = format!("port '{port}' is already in use by service '{name}' ({id}) as an ingress port");
                return Err(refuse(400, format!("rpc error: code = InvalidArgument desc = {message}")));
            }
        }
        Ok(())
    }

    /// The ids of the networks that a spec names. That of the machine stays its name: its id is another one on each node.
    async fn resolve_networks(&self, spec: &mut Value) -> Result<(), Refusal> {
        for target in canonical::networks(spec).filter(|target| *target != spec::HOST_NETWORK) {
            let name = text(target).to_owned();
            let overlay = self.tables.lock().overlays.find(&name).map(|network| network.id.clone());
            let id = match overlay {
                Some(id) => id,
                None if self.local_network(&name).await.as_deref() == Some(spec::HOST_NETWORK) => {
                    spec::HOST_NETWORK.to_owned()
                }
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

    /// The spec of a request as it is stored, and warnings. `before`: the one that it replaces.
    async fn complete(&self, request: &Request, before: &Value) -> Result<(Value, Vec<String>), Refusal> {
        let (mut spec, findings) = canonical::service(&request.body);
        findings.check().map_err(|message| refuse(400, message))?;
        if text(field(&spec, "Name")).is_empty()
            && let Some(name) = entry(&mut spec, "Name")
        {
            *name = format!("service-{}", new_id().chars().take(8).collect::<String>()).into();
        }
        self.resolve_networks(&mut spec).await?;
        let others: Vec<_> = {
            let tables = self.tables.lock();
            let others = tables.services.all().filter(|other| other.name != text(field(&spec, "Name")));
            others.flat_map(|other| spec::ports(&other.content)).collect()
        };
        let taken = others.iter().map(|port| (port.protocol, port.published)).collect();
        let start = u16::try_from(fnv1a(text(field(&spec, "Name")).bytes()) % 10_000).unwrap_or(0);
        let asked = spec.clone();
        assign_ports(&mut spec, before, &taken, start)?;
        canonical::note_chosen_ports(&mut spec, &asked);
        if let Some(constraint) = placement::later_constraint(&spec)
            && self.tables.lock().common_rules() < Rules::Third
        {
            let message = format!(
                "constraint {constraint:?} needs gossipd-services 0.3.0 on all nodes: 'gossipctl status' shows the upgrade"
            );
            return Err(refuse(501, message));
        }
        let idle = placement::idle_preferences(&spec).map(|key| {
            format!("placement preference {key:?} has no effect: expected node.labels.NAME or engine.labels.NAME")
        });
        let subnets = publish_address(&spec);
        if subnets.is_some() && subnets != publish_address(before) {
            check_publish_agents(self.tables.lock().members.iter()).map_err(|message| refuse(501, message))?;
        }
        let warnings = findings.warnings(|name| request.parameter(name).is_some()).chain(idle).collect();
        Ok((spec, warnings))
    }

    /// Clients create the services of a stack one after the other. If one is refused, the others run.
    fn name_started_services(&self, spec: &Value, refusal: Refusal) -> Refusal {
        let Some(stack) = spec::stack(spec) else { return refusal };
        let tables = self.tables.lock();
        let started = tables.services.all().filter(|one| spec::stack(&one.content) == Some(stack));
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
    async fn share_login(&self, service: &str, request: &Request) -> Result<Option<String>, Refusal> {
        let Some(login) = &request.login else { return Ok(None) };
        self.write_login(service, login).await.map(|()| None)
    }

    /// Gives a service its virtual address, unless it has one. Also if it does not use any: to the agents, it means that the networks of the
    /// service are separated.
    async fn assign_address(&self, id: &str, spec: &Value) -> Result<(), Refusal> {
        let free = {
            let tables = self.tables.lock();
            if spec::uses_host_network(spec) || tables.virtual_addresses.of(id).is_some() {
                return Ok(());
            }
            let free = tables.virtual_addresses.free(self.vip_pool, id).filter(|address| !tables.is_of_tasks(*address));
            free.take(ADDRESSES_TRIED_MAX).collect()
        };
        Ok(virtual_addresses::assign(&self.client, id, free).await?)
    }

    pub(super) async fn create_service(&self, request: &Request) -> Reply {
        self.create(request).await.map_err(|refusal| self.name_started_services(&request.body, refusal))
    }

    async fn create(&self, request: &Request) -> Reply {
        let daemon = self.manager().await?;
        let (spec, unknown) = self.complete(request, &Value::Null).await?;
        check_spec(&spec).and_then(|()| check_service(&spec, &Value::Null)).map_err(|message| refuse(400, message))?;
        self.check_references(&spec, &Value::Null)?;
        let name = text(field(&spec, "Name"));
        if self.tables.lock().services.has_name(name) {
            let message = format!(
                "rpc error: code = AlreadyExists desc = name conflicts with an existing object: service {name} already exists"
            );
            return Err(refuse(409, message));
        }
        let id = new_id();
        let login = self.share_login(&id, request).await?;
        self.assign_address(&id, &spec).await?;
        self.write(daemon.id, &id, &spec, (0, Change::new(now_unix_ms()))).await?;
        let tables = self.tables.lock();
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
        let warnings = shared.into_iter().map(warning).chain(container).chain(login).chain(unknown);
        Ok(json!({ "ID": id, "Warnings": Vec::from_iter(warnings) }))
    }

    pub(crate) async fn update_service(&self, reference: &str, request: &Request) -> Reply {
        let daemon = self.manager().await?;
        let document = self.document(reference)?;
        check_version(request, document.version)?;
        let is_rollback = request.parameter("rollback") == Some("previous");
        // Earlier versions have stored specs as they came.
        let mut before = canonical::stored(&document.content);
        for target in canonical::networks(&mut before) {
            if let Some(network) = self.tables.lock().overlays.find(text(target)) {
                *target = network.id.clone().into();
            }
        }
        let (spec, unknown) = if is_rollback {
            let previous = document.previous.clone();
            let spec = previous.ok_or_else(|| {
                let message = format!("service {} does not have a previous spec", document.name);
                refuse(400, format!("rpc error: code = FailedPrecondition desc = {message}"))
            })?;
            // It was accepted before.
            (spec, Vec::new())
        } else {
            let (spec, unknown) = self.complete(request, &document.content).await?;
            check_spec(&spec).and_then(|()| check_service(&spec, &before)).map_err(|message| refuse(400, message))?;
            (spec, unknown)
        };
        self.check_references(&spec, if is_rollback { &spec } else { &document.content })?;
        if field(&spec, "Name").as_str() != Some(&document.name) {
            return Err(refuse(501, "rpc error: code = Unimplemented desc = renaming services is not supported"));
        }
        let is_job = [&before, &spec].map(spec::is_job);
        if is_job != [false, false] && spec::mode_name(&before) != spec::mode_name(&spec) {
            return Err(refuse(501, "rpc error: code = Unimplemented desc = service mode change is not allowed"));
        }
        // "docker service update --force" counts this field up. Each update runs a job again.
        let replaces_tasks =
            is_job == [true, true] || self.tables.lock().replaces_tasks(&before, &canonical::stored(&spec));
        let change = Change { now_ms: now_unix_ms(), replaces_tasks, is_rollback };
        let login = self.share_login(&document.id, request).await?;
        // Programs may rely on the addresses of the tasks, so a service from before there were others keeps them until a client asks.
        let is_internal = {
            let tables = self.tables.lock();
            tables.are_internal(tables.networks(&spec))
        };
        if is_internal || text(path(&request.body, "EndpointSpec.Mode")) == "vip" {
            self.assign_address(&document.id, &spec).await?;
        }
        self.write(daemon.id, &document.id, &spec, (document.version, change)).await?;
        Ok(json!({ "Warnings": Vec::from_iter(login.into_iter().chain(unknown)) }))
    }

    pub(crate) async fn remove_service(&self, reference: &str) -> Reply {
        self.manager().await?;
        let documents = self.tables.lock().services.clone();
        let name = documents.name(reference).ok_or_else(|| refuse(404, format!("service {reference} not found")))?;
        let id = documents.find(&name).map(|document| document.id.clone());
        documents.remove(&self.client, &name).await?;
        if let Some(id) = id {
            self.remove_login(&id).await?;
        }
        Ok(Value::Null)
    }

    pub(crate) async fn tasks(&self, request: &Request) -> Reply {
        self.manager().await?;
        let filters = request.filters();
        filters.check(&["id", "name", "service", "node", "desired-state", "label", "runtime", "_up-to-date"])?;
        let listing = self.listing().await;
        let documents: Vec<Document> = self.tables.lock().services.all().cloned().collect();
        let has = |key: &str, values: &[&str]| filters.matches(key, |wanted| values.contains(&wanted));
        let mut tasks = Vec::new();
        let meant = self.tables.lock().services.clone();
        let services = filters.resolve("service", |service| Some(find(&meant, "service", service).ok()?.id));
        let services = services.map_err(|service| refuse(404, format!("service {service} not found")))?;
        let node_id = |node: &str| {
            let mut members = listing.members.values().map(|member| (member.id.to_string(), &member.hostname));
            let named = members.clone().find(|(id, hostname)| id == node || hostname.as_deref() == Some(node));
            named.or_else(|| members.find(|(id, _)| id.starts_with(node))).map(|(id, _)| id)
        };
        let nodes = filters.resolve("node", node_id);
        let nodes = nodes.map_err(|node| refuse(404, format!("node {node} not found")))?;
        let is_meant = |document: &&Document| {
            services.as_ref().is_none_or(|services| services.contains(&document.id))
                // 'docker stack ps' names its stack so.
                && filters.match_labels("label", &labels(&document.content))
                && filters.match_start("runtime", "container")
        };
        let all = documents.iter().map(|one| (one, false)).chain(listing.removed.iter().map(|one| (one, true)));
        for (document, is_removed) in all.filter(|(document, _)| is_meant(document)) {
            let is_new =
                |task: &&ListedTask| !filters.is_set("_up-to-date") || task.record.version == document.revision;
            let own = listing.tasks.iter().filter(|task| task.service_id == document.id).filter(is_new);
            // 'docker stack rm' waits for the tasks that are still ending.
            let own = own.filter(|task| !is_removed || listing.is_ending(task));
            let unrecorded = if is_removed { Vec::new() } else { listing.unrecorded(document) };
            let own = own.map(|task| listing.task(task, document)).chain(unrecorded);
            tasks.extend(own.filter(|task| {
                let text = |name: &str| text(field(task, name));
                let name = format!("{}.{}.{}", document.name, field(task, "Slot"), text("ID"));
                has("desired-state", &[text("DesiredState")])
                    && nodes.as_ref().is_none_or(|nodes| nodes.iter().any(|node| node == text("NodeID")))
                    && filters.match_start("name", &name)
                    && filters.match_start("id", text("ID"))
            }));
        }
        Ok(Value::Array(tasks))
    }

    pub(super) async fn task(&self, reference: &str) -> Reply {
        self.manager().await?;
        let listing = self.listing().await;
        let found = listing.tasks.iter().find(|task| task_id(&task.name).starts_with(reference));
        let task = found.ok_or_else(|| refuse(404, format!("task {reference} not found")))?;
        let removed = listing.removed.iter().find(|one| one.id == task.service_id && listing.is_ending(task));
        Ok(listing.task(task, &removed.cloned().map_or_else(|| self.document(&task.service_id), Ok)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_of_a_process_with_the_address_of_its_node_cannot_be_restricted() {
        let spec = |network: &str, labels: Value| json!({ "Name": "web", "Labels": labels, "TaskTemplate": { "Networks": [{ "Target": network }] } });
        let restricted = json!({ PUBLISH_ADDRESS_LABEL: "10.130.0.0/16" });
        let is_refused = |spec: Value| check_publish_address(&spec, &Value::Null).is_err();
        assert!(is_refused(spec("host", restricted.clone())));
        assert!(!is_refused(spec("office", restricted)) && !is_refused(spec("host", json!({}))));
    }

    #[test]
    fn reserved_port_is_refused_unless_the_service_has_it() {
        let spec = |ports: &[u16]| {
            let ports = ports.iter().map(|port| json!({ "Protocol": "tcp", "TargetPort": 80, "PublishedPort": port }));
            json!({ "Name": "web", "EndpointSpec": { "Ports": Vec::from_iter(ports) } })
        };
        let refusal = |spec: Value, before: Value| check_published(&spec, &before).err().map(|refusal| refusal.message);
        assert_eq!(refusal(spec(&[22, 8080]), spec(&[22])), None);
        assert_eq!(refusal(spec(&[80]), Value::Null), None);
        for (wanted, before) in [(spec(&[22]), Value::Null), (spec(&[22, 7946]), spec(&[7946]))] {
            assert!(refusal(wanted, before).unwrap().starts_with("port 22 is the machine's own way in"));
        }
    }
}
