//! Services and tasks in Docker's JSON.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use gossipd::api::Port;
use gossipd::record::network::{Cidr, PublishMode};
use serde_json::{Value, json};

use super::{Listing, TaskStatus, time};
use crate::cluster::{ListedTask, Tables};
use crate::model::document::{Document, Spec as _, version_index};
use crate::model::json::{entry, field, list, path, text};
use crate::model::network::{DOCKER_NETWORK as NETWORK, HOST_NETWORK};
use crate::model::service::ServiceSpec;
use crate::model::stored;
use crate::model::task::State;

/// The exit code that containerd gives if a program has never started, or if containerd does not know how it ended.
const UNKNOWN_EXIT_CODE: i64 = 255;

/// The state of the cluster, for one answer.
pub(crate) struct Shown {
    pub(crate) listing: Listing,
    /// By the ids of their services.
    virtual_addresses: BTreeMap<String, Ipv4Addr>,
    /// The id of the network `host`, where a service uses it.
    host_network: Option<String>,
}

/// Adds the fields of an object to another.
fn with(mut object: Value, more: Value) -> Value {
    if let (Some(fields), Value::Object(more)) = (object.as_object_mut(), more) {
        fields.extend(more);
    }
    object
}

impl Shown {
    /// `host_network`: the id that the local engine has for the network `host`. None: specs show its name.
    pub(crate) fn new(tables: Arc<Tables>, host_network: Option<String>) -> Self {
        let virtual_addresses =
            tables.virtual_services().map(|(address, service)| (service.id.clone(), address)).collect();
        Self { listing: Listing::new(tables), virtual_addresses, host_network }
    }

    /// A service with the defaults of all fields that its spec leaves out.
    pub(crate) fn service_with_defaults(&self, document: &Document) -> Value {
        let mut service = self.service(document);
        service.get_mut("Spec").into_iter().for_each(stored::insert_defaults);
        service
    }

    /// A stored spec as clients see it.
    fn spec(&self, stored: &Value) -> Value {
        stored::shown(stored, |network| match &self.host_network {
            Some(host) if network == HOST_NETWORK => Some(host.clone()),
            _ => self.listing.tables.network_id(network),
        })
    }

    pub(crate) fn service(&self, document: &Document) -> Value {
        let address = self.virtual_addresses.get(&document.id);
        let shown = |stored: &Value| {
            let mut spec = self.spec(stored);
            // One from before there were virtual addresses. It gets one when a client asks for that.
            if !self.listing.tables.is_separated(document)
                && ServiceSpec::parse(stored).wants_virtual_address()
                && let Some(mode) = entry(&mut spec, "EndpointSpec").and_then(|endpoint| entry(endpoint, "Mode"))
            {
                *mode = "dnsrr".into();
            }
            spec
        };
        let spec = shown(&document.content);
        let endpoint = field(&spec, "EndpointSpec");
        let asked = list(field(endpoint, "Ports"));
        let stored = stored::stored(&document.content);
        let ports = list(path(&stored, "EndpointSpec.Ports"));
        let mode = text(field(endpoint, "Mode"));
        let addresses = address.map(|address| self.virtual_addresses_of(document, *address)).unwrap_or_default();
        let status = self.listing.service(document);
        let service = json!({
            "ID": document.id, "Version": { "Index": version_index(document.index) }, "CreatedAt": time(document.created_ms),
            "UpdatedAt": document.updated_at, "Spec": spec, "PreviousSpec": document.previous_spec().map(shown),
            "Endpoint": { "Spec": { "Mode": if mode.is_empty() { "vip" } else { mode }, "Ports": asked }, "Ports": ports, "VirtualIPs": addresses },
            "ServiceStatus": { "RunningTasks": status.running, "DesiredTasks": status.desired, "CompletedTasks": status.completed },
        });
        let started = time(document.version);
        let more = match status.update {
            Some(update) => json!({ "UpdateStatus": { "State": update.state, "StartedAt": started,
                "CompletedAt": update.completed_ms.map(time), "Message": update.message } }),
            None if document.spec.is_job() => {
                json!({ "JobStatus": { "JobIteration": { "Index": document.version }, "LastExecution": started } })
            }
            None => Value::Null,
        };
        with(service, more)
    }

    /// The networks of a service, each with its one address.
    fn virtual_addresses_of(&self, document: &Document, address: Ipv4Addr) -> Vec<Value> {
        let is_published = document.spec.ports.iter().any(|port| port.mode == PublishMode::Ingress);
        let overlays =
            document.spec.membership.networks().filter_map(|network| self.listing.tables.overlays.find(network));
        let networks = is_published.then_some(NETWORK).into_iter().chain(overlays.map(|network| network.id.as_str()));
        networks.map(|id| json!({ "NetworkID": id, "Addr": format!("{address}/16") })).collect()
    }

    /// The networks of a task, each with its one address: first that of the agents, which all tasks share, as `ingress` in a Swarm. Proxies
    /// look for an overlay network that they share with it. A task that has only ports of its node has none, as in a Swarm: Prometheus would find
    /// it at two addresses.
    fn attachments(&self, task: &ListedTask, service: &Document) -> Vec<Value> {
        let addresses: Vec<_> = task.addresses.iter().map(Cidr::to_string).collect();
        let attachment = |(id, name): (&str, &str)| json!({ "Network": { "ID": id, "Spec": { "Name": name } }, "Addresses": addresses });
        let membership = self.listing.tables.membership_of(task, service);
        let overlays = membership.networks().filter_map(|network| self.listing.tables.overlays.find(network));
        let overlays: Vec<_> = overlays.map(|network| (network.id.as_str(), network.name.as_str())).collect();
        let ports = &service.spec.ports;
        let is_of_node = !ports.is_empty() && ports.iter().all(|port| port.mode == PublishMode::Host);
        let own = (!overlays.is_empty() || !is_of_node).then_some((NETWORK, NETWORK));
        own.into_iter().chain(overlays).map(attachment).collect()
    }

    pub(crate) fn task(&self, status: &TaskStatus<'_>, document: &Document) -> Value {
        let TaskStatus { id, slot, node, state, desired, since, reason, task, .. } = status;
        let mut template = field(&self.spec(&document.content), "TaskTemplate").clone();
        // In Docker, a task that is starting has a container.
        let is_preparing = *state == State::Starting.word() && task.is_some_and(|task| task.record.container.is_none());
        let state = if is_preparing { "preparing" } else { state };
        let mut status =
            json!({ "Timestamp": since, "State": state, "Message": state, "Err": reason, "PortStatus": {} });
        let mut more = json!({ "Version": { "Index": 1 }, "CreatedAt": since });
        if let Some(task @ ListedTask { record, .. }) = task {
            // A task of an earlier version has another image.
            if let Some(image) = entry(&mut template, "ContainerSpec").and_then(|container| entry(container, "Image")) {
                *image = record.image.clone().into();
            }
            let ports = host_ports(task, document);
            // Clients read a missing code as 0, and some need the object.
            let container = json!({ "ContainerID": record.container.clone().unwrap_or_default(), "PID": 0,
                "ExitCode": record.exit_code().unwrap_or(UNKNOWN_EXIT_CODE) });
            let ports = if ports.is_empty() { json!({}) } else { json!({ "Ports": ports }) };
            status = with(status, json!({ "PortStatus": ports }));
            // Programs wait for the object, and then use its container.
            if record.container.is_some() || !record.state.is_live() {
                status = with(status, json!({ "ContainerStatus": container }));
            }
            more = json!({ "Version": { "Index": record.at_ms }, "CreatedAt": time(record.created_ms),
                "NetworksAttachments": self.attachments(task, document) });
        }
        if document.spec.is_job() {
            more = with(
                more,
                json!({ "JobIteration": { "Index": task.map_or(document.version, |task| task.record.version) } }),
            );
        }
        let node = node.map(|node| node.to_string()).unwrap_or_default();
        let shown = json!({ "ID": id, "UpdatedAt": since, "Labels": {}, "Spec": template, "ServiceID": document.id, "Slot": slot,
            "NodeID": node, "Status": status, "DesiredState": desired });
        with(shown, more)
    }
}

/// The ports of its node that a running task has. Those of an earlier spec are only in its endpoint.
fn host_ports(task: &ListedTask, document: &Document) -> Vec<Value> {
    let shown = |port: &Port| json!({ "Protocol": port.protocol, "TargetPort": port.target, "PublishedPort": port.published, "PublishMode": port.mode });
    let mut ports = match task.record.state {
        State::Running if task.record.version == document.version => {
            list(path(&document.content, "EndpointSpec.Ports")).to_vec()
        }
        State::Running => task.ports.iter().map(shown).collect(),
        _ => Vec::new(),
    };
    ports.retain(|port| text(field(port, "PublishMode")) == "host");
    ports
}
