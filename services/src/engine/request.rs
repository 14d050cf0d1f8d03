//! The request for the container of a task. The fields of the spec that only the engine needs are passed on from its text.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::name_servers::{find_services_with_any_option, name_servers};
use crate::model::json::{field, field_mut, list, path, path_mut, text};
use crate::model::net::Subnet;
use crate::model::network::{DOCKER_NETWORK, HOST_NETWORK};
use crate::model::service::ENGINE_SOCKETS;
use crate::model::template::Expanded;

/// The container of a task.
#[derive(Debug)]
pub(crate) struct NewContainer<'a> {
    pub(crate) name: &'a str,
    pub(crate) task: &'a Expanded,
    /// Beside those of the spec.
    pub(crate) labels: BTreeMap<String, String>,
    /// Its address, in the subnet of this node. None: it has the network of the host.
    pub(crate) address: Option<(IpAddr, Subnet)>,
    /// Where it mounts the engine's socket, it gets the agent's.
    pub(crate) has_agent_socket: bool,
    /// Files of this machine that it can read, each with its path in the container.
    pub(crate) files: Vec<(PathBuf, String)>,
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
                let endpoint = json!({ "IPAMConfig": { "IPv4Address": address } });
                let networks = json!({ "EndpointsConfig": { DOCKER_NETWORK: endpoint } });
                request.as_object_mut().map(|fields| fields.insert("NetworkingConfig".to_owned(), networks));
                find_services_with_any_option(&mut request);
                request
            }
        };
        let Some(mounts) = path_mut(&mut request, "HostConfig.Mounts") else { return request };
        match agent_socket {
            _ if !self.has_agent_socket => {}
            Some(socket) => replace_engine_socket(mounts, socket),
            None => tracing::warn!("task {}: it gets the engine's socket, as this agent has none for tasks", self.name),
        }
        if !self.files.is_empty() {
            let file = |(source, target): &(PathBuf, String)| json!({ "Type": "bind", "Source": source, "Target": target, "ReadOnly": true });
            *mounts = list(mounts).iter().cloned().chain(self.files.iter().map(file)).collect();
        }
        request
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
