//! The request for the container of a task. The fields of the spec that only the engine needs are passed on from its text.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv6Addr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};

use gossipd::api::{PUBLISH_ADDRESS_LABEL, Port};
use gossipd::record::network::{Protocol, PublishMode};
use serde_json::{Value, json};

use super::name_servers::{find_services_with_any_option, name_servers};
use crate::model::json::{entry, field, field_mut, list, path, path_mut, text};
use crate::model::net::Subnet;
use crate::model::network::{DOCKER_NETWORK, HOST_NETWORK};
use crate::model::service::{ENGINE_SOCKETS, ServiceSpec};
use crate::model::template::Expanded;

/// The container of a task.
#[derive(Debug)]
pub(crate) struct NewContainer<'a> {
    pub(crate) name: &'a str,
    pub(crate) task: &'a Expanded,
    /// Beside those of the spec.
    pub(crate) labels: BTreeMap<String, String>,
    /// The same for its variables.
    pub(crate) variables: Vec<String>,
    /// Host names of other containers that the engine must not answer for it.
    pub(crate) hidden_names: BTreeSet<String>,
    /// Its address, in the subnet of this node. None: it has the network of the host.
    pub(crate) address: Option<(IpAddr, Subnet)>,
    /// Where it mounts the engine's socket, it gets the agent's.
    pub(crate) has_agent_socket: bool,
    /// Files of this machine that it can read, each with its path in the container.
    pub(crate) files: Vec<(PathBuf, String)>,
    /// The same for files that it may change.
    pub(crate) own_files: Vec<(PathBuf, String)>,
}

impl NewContainer<'_> {
    /// The body of `POST /containers/create`. `agent_socket`: see [`NewContainer::has_agent_socket`].
    pub(super) fn request(&self, agent_socket: Option<&Path>) -> Value {
        let mut request = match self.address {
            // The network of the host has the host's name servers.
            None => body(self.task, HOST_NETWORK, &[], &self.labels),
            Some((address, subnet)) => {
                let servers = name_servers(subnet, &self.task.spec.membership);
                let mut request = body(self.task, DOCKER_NETWORK, &servers, &self.labels);
                let links: Vec<_> = self.hidden_names.iter().map(|name| hiding_link(name)).collect();
                let endpoint = json!({ "IPAMConfig": { "IPv4Address": address }, "Links": links });
                let networks = json!({ "EndpointsConfig": { DOCKER_NETWORK: endpoint } });
                request.as_object_mut().map(|fields| fields.insert("NetworkingConfig".to_owned(), networks));
                find_services_with_any_option(&mut request);
                relay_ipv6(&mut request, &self.task.spec);
                request
            }
        };
        if let Some(all) = field_mut(&mut request, "Env").filter(|_| !self.variables.is_empty()) {
            *all = list(all)
                .iter()
                .cloned()
                .chain(self.variables.iter().map(|variable| variable.as_str().into()))
                .collect();
        }
        let Some(mounts) = path_mut(&mut request, "HostConfig.Mounts") else { return request };
        match agent_socket {
            _ if !self.has_agent_socket => {}
            Some(socket) => replace_engine_socket(mounts, socket),
            None => tracing::warn!("task {}: it gets the engine's socket, as this agent has none for tasks", self.name),
        }
        for (files, is_read_only) in [(&self.files, true), (&self.own_files, false)] {
            let file = |(source, target): &(PathBuf, String)| json!({ "Type": "bind", "Source": source, "Target": target, "ReadOnly": is_read_only });
            if !files.is_empty() {
                *mounts = list(mounts).iter().cloned().chain(files.iter().map(file)).collect();
            }
        }
        request
    }
}

/// A link to a container that does not exist. The engine then passes queries for the name on to the next server.
pub(crate) fn hiding_link(name: &str) -> String {
    format!("gossipd-hidden-name:{name}")
}

/// Lets the engine's proxy take IPv6 connections for the ports with the mode `host`, as in a Swarm. The mesh has those of IPv4. A port
/// stays with a process that has it, and has no IPv6 if it is restricted to some addresses.
fn relay_ipv6(request: &mut Value, spec: &ServiceSpec) {
    let is_free = |port: &&Port| match port.protocol {
        Protocol::Udp => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, port.published)).is_ok(),
        _ => TcpListener::bind((Ipv6Addr::UNSPECIFIED, port.published)).is_ok(),
    };
    let has_ipv6 = || UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
    let is_open = !spec.labels.contains_key(PUBLISH_ADDRESS_LABEL);
    let mut bindings = BTreeMap::<_, Vec<_>>::new();
    for port in spec.ports.iter().filter(|port| port.mode == PublishMode::Host && is_open && has_ipv6()).filter(is_free)
    {
        let binding = json!({ "HostIp": "::", "HostPort": port.published.to_string() });
        bindings.entry(format!("{}/{}", port.target, port.protocol)).or_default().push(binding);
    }
    if bindings.is_empty() {
        return;
    }
    if let Some(exposed) = entry(request, "ExposedPorts") {
        *exposed = bindings.keys().map(|port| (port.clone(), json!({}))).collect();
    }
    if let Some(bound) = field_mut(request, "HostConfig").and_then(|config| entry(config, "PortBindings")) {
        *bound = json!(bindings);
    }
}

fn replace_engine_socket(mounts: &mut Value, socket: &Path) {
    let binds = mounts.as_array_mut().into_iter().flatten().filter(|mount| text(field(mount, "Type")) == "bind");
    for source in binds.filter_map(|mount| field_mut(mount, "Source")) {
        if ENGINE_SOCKETS.contains(&text(source)) {
            *source = socket.display().to_string().into();
        }
    }
}

/// The body of `POST /containers/create` for a task. `name_servers`: Docker's own name server asks
/// them, in this order.
pub(crate) fn body(
    Expanded { content: spec, spec: typed }: &Expanded,
    network: &str,
    name_servers: &[String],
    labels: &BTreeMap<String, String>,
) -> Value {
    let of = |name: &str| path(spec, &format!("TaskTemplate.ContainerSpec.{name}")).clone();
    let limits = path(spec, "TaskTemplate.Resources.Limits");
    let mut all_labels = of("Labels").as_object().cloned().unwrap_or_default();
    all_labels.extend(labels.iter().map(|(key, value)| (key.clone(), Value::from(value.as_str()))));
    // Docker has the hosts of a service as "IP NAME", and those of a container as "NAME:IP".
    let hosts = of("Hosts");
    let hosts = list(&hosts).iter().filter_map(|host| text(host).split_once(' '));
    let hosts: Vec<_> = hosts.map(|(address, name)| format!("{name}:{address}")).collect();
    json!({
        "Image": typed.image, "Entrypoint": of("Command"), "Cmd": of("Args"), "Env": of("Env"), "Labels": all_labels,
        "Hostname": of("Hostname"), "WorkingDir": of("Dir"), "User": of("User"), "Tty": of("TTY"), "OpenStdin": of("OpenStdin"),
        "StopSignal": of("StopSignal"), "StopTimeout": typed.stop_grace_s, "Healthcheck": of("Healthcheck"),
        "HostConfig": {
            "NetworkMode": network, "Mounts": of("Mounts"), "ReadonlyRootfs": of("ReadOnly"), "Init": of("Init"), "ExtraHosts": hosts,
            "CapAdd": of("CapabilityAdd"), "CapDrop": of("CapabilityDrop"), "Sysctls": of("Sysctls"), "GroupAdd": of("Groups"), "Ulimits": of("Ulimits"),
            "SecurityOpt": security_options(path(spec, "TaskTemplate.ContainerSpec.Privileges")),
            "Dns": name_servers, "DnsSearch": of("DNSConfig.Search"), "DnsOptions": of("DNSConfig.Options"),
            "NanoCpus": field(limits, "NanoCPUs"), "Memory": field(limits, "MemoryBytes"), "PidsLimit": field(limits, "Pids"),
            "OomScoreAdj": of("OomScoreAdj"), "Isolation": of("Isolation"),
            "LogConfig": log_config(path(spec, "TaskTemplate.LogDriver")),
        },
    })
}

/// What a container may do, in the words of `docker run --security-opt`.
fn security_options(privileges: &Value) -> Vec<String> {
    let selinux = field(privileges, "SELinuxContext");
    let labels = ["User", "Role", "Level", "Type"].map(|name| (name, text(field(selinux, name))));
    let labels = labels.into_iter().filter(|(_, value)| !value.is_empty());
    let labels = labels.map(|(name, value)| format!("label={}:{value}", name.to_ascii_lowercase()));
    let disabled = (*field(selinux, "Disable") == true).then(|| "label=disable".to_owned());
    let no_new = (*field(privileges, "NoNewPrivileges") == true).then(|| "no-new-privileges".to_owned());
    no_new.into_iter().chain(disabled).chain(labels).collect()
}

fn log_config(driver: &Value) -> Value {
    if driver.is_null() {
        Value::Null
    } else {
        json!({ "Type": field(driver, "Name"), "Config": field(driver, "Options") })
    }
}
