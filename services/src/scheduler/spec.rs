//! Docker's `ServiceSpec`, as the client sends it: what the planner and the containers need of it.
//!
//! The JSON is stored unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use gossipd::api::{PREFER_LABEL, PREFER_MIN_LABEL, Port, TAGS_LABEL, WEIGHT_LABEL};
use gossipd::record::Role;
use gossipd::record::network::{Protocol, PublishMode};
use serde_json::{Value, json};

use super::data::Data;
use super::plan::{Job, Mode};
use super::template::Names;
use crate::json_fields::{field, field_mut, is_blank, list, path, path_mut, text};
use crate::protocol::Rules;
use crate::tar::{File, PATH_BYTES_MAX};

/// A duration in nanoseconds as milliseconds.
pub(super) fn milliseconds(value: &Value) -> Option<u64> {
    Some(value.as_u64()? / 1_000_000)
}

/// Labels of a service that begin so are also those of its endpoints.
const PUBLISH_LABELS: &str = "gossipd.publish.";
/// Label of a service: `engine` if its tasks get the socket of the Docker Engine, when they mount that.
const SOCKET_LABEL: &str = "gossipd.docker-socket";
/// Label of a service: [`CACHE`] if its tasks can start with empty volumes on any node.
pub(crate) const VOLUMES_LABEL: &str = "gossipd.volumes";
pub(crate) const CACHE: &str = "cache";
/// Where programs find the Docker Engine.
const ENGINE_SOCKETS: [&str; 2] = ["/var/run/docker.sock", "/run/docker.sock"];
/// Checks the name of a service, network or config. `what` is its description for the error, `max` the number of characters.
///
/// # Errors
/// What is expected.
pub(crate) fn check_name(what: &str, name: &str, max: usize) -> Result<(), String> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_end = |letter: char| letter.is_ascii_alphanumeric();
    if name.len() <= max && name.starts_with(is_end) && name.ends_with(is_end) && name.bytes().all(is_valid) {
        return Ok(());
    }
    Err(format!("{what} {name:?} is refused: expected up to {max} characters of a-z, A-Z, 0-9, '-', '_' and '.'"))
}

/// The attachments to networks. Older clients have them in another place.
fn attachments(spec: &Value) -> impl Iterator<Item = &Value> {
    list(path(spec, "TaskTemplate.Networks")).iter().chain(list(field(spec, "Networks")))
}

/// The network of the machine itself.
pub(crate) const HOST_NETWORK: &str = "host";

/// The overlay networks of a service, by name or id.
pub(crate) fn networks(spec: &Value) -> impl Iterator<Item = &str> {
    attachments(spec).map(|one| text(field(one, "Target"))).filter(|name| *name != HOST_NETWORK)
}

/// Whether the tasks have the addresses of their nodes.
pub(crate) fn uses_host_network(spec: &Value) -> bool {
    attachments(spec).any(|one| text(field(one, "Target")) == HOST_NETWORK)
}

/// Whether the service has an address that stays while its tasks change.
pub(crate) fn wants_virtual_address(spec: &Value) -> bool {
    text(path(spec, "EndpointSpec.Mode")) != "dnsrr" && !is_job(spec) && !uses_host_network(spec)
}

/// More names of a service, each with the network in which it counts.
pub(crate) fn aliases(spec: &Value) -> impl Iterator<Item = (&str, &str)> {
    let of = |one| list(field(one, "Aliases")).iter().map(move |alias| (text(field(one, "Target")), text(alias)));
    attachments(spec).flat_map(of)
}

/// The stack of a service: its services find each other first.
pub(crate) fn stack(spec: &Value) -> Option<&str> {
    field(spec, "Labels").get("com.docker.stack.namespace")?.as_str()
}

/// Labels of a service that say how traffic reaches its tasks. Its endpoints have them, too.
pub(crate) fn traffic_labels(spec: &Value) -> BTreeMap<String, String> {
    let labels = field(spec, "Labels").as_object().into_iter().flatten();
    let of_traffic = [PREFER_LABEL, PREFER_MIN_LABEL, WEIGHT_LABEL, TAGS_LABEL];
    let is_one = |key: &str| key.starts_with(PUBLISH_LABELS) || of_traffic.contains(&key);
    let found = labels.filter(|(key, _)| is_one(key)).map(|(key, value)| (key.clone(), text(value).to_owned()));
    found.collect()
}

/// The name servers that a service wants instead of those of the host (`--dns`).
pub(crate) fn name_servers(spec: &Value) -> impl Iterator<Item = IpAddr> {
    list(path(spec, "TaskTemplate.ContainerSpec.DNSConfig.Nameservers")).iter().filter_map(|one| text(one).parse().ok())
}

/// The configs of a service: what they are, and where their files belong.
pub(crate) fn configs(spec: &Value) -> impl Iterator<Item = &Value> {
    list(path(spec, "TaskTemplate.ContainerSpec.Configs")).iter()
}

/// The secrets of a service.
pub(crate) fn secrets(spec: &Value) -> impl Iterator<Item = &Value> {
    list(path(spec, "TaskTemplate.ContainerSpec.Secrets")).iter()
}

/// What the names of secrets begin with that are logins at registries.
const LOGIN: &str = "registry-login.";

/// The name of the secret with the login that the tasks of a service use.
pub(crate) fn login_name(service_id: &str) -> String {
    format!("{LOGIN}{service_id}")
}

pub(crate) fn is_login_name(name: &str) -> bool {
    name.starts_with(LOGIN)
}

/// The file of a config or secret in the containers of a service, without its data. `dir`: where it is, unless its path is absolute.
///
/// # Errors
/// Its path is too long.
pub(crate) fn file(reference: &Value, dir: &str) -> Result<File, String> {
    let file = field(reference, "File");
    let name = text(field(file, "Name"));
    let name = if name.starts_with('/') || name.is_empty() { name.to_owned() } else { format!("{dir}/{name}") };
    let name = name.trim_start_matches('/');
    if name.is_empty() || name.len() > PATH_BYTES_MAX {
        return Err(format!("the path of a config or secret has 1 to {PATH_BYTES_MAX} bytes, not {}", name.len()));
    }
    let number = |key: &str| text(field(file, key)).parse().unwrap_or(0);
    let mode = field(file, "Mode").as_u64().and_then(|mode| u32::try_from(mode).ok()).unwrap_or(0o444) & 0o7777;
    Ok(File { path: name.to_owned(), mode, owner: (number("UID"), number("GID")), data: Vec::new() })
}

/// The named volumes of a service.
fn volumes(spec: &Value) -> impl Iterator<Item = &Value> {
    let mounts = list(path(spec, "TaskTemplate.ContainerSpec.Mounts")).iter();
    mounts.filter(|mount| text(field(mount, "Type")) == "volume" && !text(field(mount, "Source")).is_empty())
}

/// Whether a service has a named volume.
pub(super) fn has_volume(spec: &Value) -> bool {
    volumes(spec).next().is_some()
}

/// Whether any node reaches the data of a volume: that of another driver, or of a file server.
fn is_remote(volume: &Value) -> bool {
    let driver = path(volume, "VolumeOptions.DriverConfig");
    let kind = text(path(driver, "Options.type"));
    !matches!(text(field(driver, "Name")), "" | "local") || ["nfs", "nfs4", "cifs"].contains(&kind)
}

/// Whether a volume is one of the task's node. By the first rules, each volume is.
fn is_of_node(volume: &Value, rules: Rules) -> bool {
    rules.pin_remote_volumes() || !is_remote(volume)
}

/// Whether a task has a named volume of its node.
pub(super) fn has_volume_of_node(spec: &Value, rules: Rules) -> bool {
    volumes(spec).any(|volume| is_of_node(volume, rules))
}

/// Whether it has one that other nodes reach.
pub(super) fn has_remote_volume(spec: &Value, rules: Rules) -> bool {
    volumes(spec).any(|volume| !is_of_node(volume, rules))
}

/// The names of the volumes that later tasks of a slot mount again, with templates. Only those that are (`is_written`) or are not writable.
fn volume_names(spec: &Value, is_meant: impl Fn(&Value) -> bool, is_written: bool) -> impl Iterator<Item = &str> {
    let meant = volumes(spec).filter(move |one| is_meant(one) && (*field(one, "ReadOnly") != true) == is_written);
    meant.map(|volume| text(field(volume, "Source"))).filter(|source| !is_unique(source))
}

/// The same for volumes of the node.
pub(crate) fn volumes_of_node(spec: &Value, rules: Rules, is_written: bool) -> impl Iterator<Item = &str> {
    volume_names(spec, move |volume| is_of_node(volume, rules), is_written)
}

/// Whether the user says that the volumes of a service are caches.
pub(crate) fn has_caches(spec: &Value) -> bool {
    field(spec, "Labels").get(VOLUMES_LABEL).is_some_and(|value| value == CACHE)
}

/// Where a task writes. `names`: its values for templates.
pub(crate) fn data(spec: &Value, rules: Rules, names: &Names) -> Data {
    let expand = |source: &str| names.expand(source).ok();
    let remote = volume_names(spec, |volume| !is_of_node(volume, rules), true).filter_map(expand);
    let paths = shared_files(spec).filter(|_| !asks_for_two(spec, false)).filter_map(expand);
    Data {
        volumes: volumes_of_node(spec, rules, true).filter_map(expand).collect(),
        folders: paths.chain(remote.map(|name| format!("volume:{name}"))).collect(),
        grace_s: stop_grace_s(spec),
        signal: path(spec, "TaskTemplate.ContainerSpec.StopSignal")
            .as_str()
            .filter(|name| !name.is_empty())
            .map(str::to_owned),
    }
}

/// Whether tasks that mount the engine's socket get it, and not the agent's.
pub(crate) fn wants_engine_socket(spec: &Value) -> bool {
    field(spec, "Labels").get(SOCKET_LABEL).is_some_and(|value| value == "engine")
}

fn is_engine_socket(mount: &Value) -> bool {
    text(field(mount, "Type")) == "bind" && ENGINE_SOCKETS.contains(&text(field(mount, "Source")))
}

/// Whether tasks mount the engine's socket.
pub(crate) fn mounts_engine_socket(spec: &Value) -> bool {
    list(path(spec, "TaskTemplate.ContainerSpec.Mounts")).iter().any(is_engine_socket)
}

/// Mounts another socket in the place of the engine's. `container`: see [`container`].
pub(crate) fn replace_engine_socket(container: &mut Value, socket: &Path) {
    let mounts = path_mut(container, "HostConfig.Mounts").and_then(Value::as_array_mut).into_iter().flatten();
    for mount in mounts.filter(|mount| is_engine_socket(mount)) {
        if let Some(source) = field_mut(mount, "Source") {
            *source = socket.display().to_string().into();
        }
    }
}

/// The ports that a service publishes.
pub(crate) fn ports(spec: &Value) -> Vec<Port> {
    let number = |port: &Value, name: &str| field(port, name).as_u64().and_then(|number| u16::try_from(number).ok());
    let port = |port: &Value| {
        Some(Port {
            protocol: if text(field(port, "Protocol")) == "udp" { Protocol::Udp } else { Protocol::Tcp },
            published: number(port, "PublishedPort")?,
            target: number(port, "TargetPort")?,
            mode: if text(field(port, "PublishMode")) == "host" { PublishMode::Host } else { PublishMode::Ingress },
        })
    };
    list(path(spec, "EndpointSpec.Ports")).iter().filter_map(port).collect()
}

/// The published ports with the mode `host`.
pub(crate) fn host_ports(spec: &Value) -> impl Iterator<Item = (Protocol, u16)> {
    ports(spec).into_iter().filter(|port| port.mode == PublishMode::Host).map(|port| (port.protocol, port.published))
}

/// Whether a task publishes a port of its own node only. That allows one task of the service on each node.
pub(super) fn has_host_port(spec: &Value) -> bool {
    host_ports(spec).next().is_some()
}

/// Whether a text with templates is another one for each task.
fn is_unique(text: &str) -> bool {
    text.contains(".Task.ID") || text.contains(".Task.Name")
}

/// The folders and files of the host that a task can write, if another task of its slot can write them, too.
fn shared_files(spec: &Value) -> impl Iterator<Item = &str> {
    let is_writable_file = |mount: &&Value| {
        let (source, is_read_only) = (text(field(mount, "Source")), *field(mount, "ReadOnly") == true);
        text(field(mount, "Type")) == "bind" && !is_read_only && !is_socket(source)
    };
    let mounts = list(path(spec, "TaskTemplate.ContainerSpec.Mounts")).iter().filter(is_writable_file);
    mounts.map(|mount| text(field(mount, "Source"))).filter(|source| !is_unique(source))
}

/// Whether a path of the host is that of a socket. Programs share it, and keep no data there.
fn is_socket(path: &str) -> bool {
    [".sock", ".socket", "_socket"].iter().any(|end| path.ends_with(end)) || path == "/dev/log"
}

/// Whether the user wants two tasks of a slot for a moment.
fn asks_for_two(spec: &Value, is_rollback: bool) -> bool {
    text(field(update_config(spec, is_rollback), "Order")) == "start-first"
}

/// Whether a second task of a slot may run on the node of the first one. Otherwise both could write the same files, take the same port, or
/// have the same name.
pub(crate) fn allows_two_on_node(spec: &Value, is_rollback: bool) -> bool {
    let has_fixed_name = || {
        let name = text(path(spec, "TaskTemplate.ContainerSpec.Hostname"));
        !name.is_empty() && !is_unique(name)
    };
    let is_one_for_each_node =
        || mode(spec) == Mode::Global || !is_blank(path(spec, "TaskTemplate.Placement.MaxReplicas"));
    let may_meet = || is_one_for_each_node() || has_fixed_name() || shared_files(spec).next().is_some();
    !has_volume(spec)
        && !is_job(spec)
        && !has_host_port(spec)
        && !uses_host_network(spec)
        && (asks_for_two(spec, is_rollback) || !may_meet())
}

/// Whether tasks of a slot on two nodes could write the same files: folders of hosts are often network drives.
pub(super) fn shares_files_across_nodes(spec: &Value) -> bool {
    mode(spec) != Mode::Global
        && !asks_for_two(spec, false)
        && shared_files(spec).any(|source| !source.contains(".Node."))
}

/// Whether the new task of an update starts before the old one stops. Docker's default is the other way round, but only this way nothing is
/// ever missing.
pub(crate) fn starts_first(spec: &Value, is_rollback: bool) -> bool {
    text(field(update_config(spec, is_rollback), "Order")) != "stop-first" && allows_two_on_node(spec, is_rollback)
}

/// How tasks are replaced. A rollback has settings of its own.
pub(crate) fn update_config(spec: &Value, is_rollback: bool) -> &Value {
    field(spec, if is_rollback { "RollbackConfig" } else { "UpdateConfig" })
}

/// How long a task has to run until its earlier failures are forgotten, in milliseconds (`--restart-window`).
pub(crate) fn stable_run_ms(spec: &Value) -> Option<u64> {
    milliseconds(path(spec, "TaskTemplate.RestartPolicy.Window")).filter(|window| *window > 0)
}

/// The modes of a service in its spec, and as clients filter by them.
const MODES: [(&str, &str); 4] = [
    ("Global", "global"),
    ("GlobalJob", "global-job"),
    ("ReplicatedJob", "replicated-job"),
    ("Replicated", "replicated"),
];

/// The mode of a service in the words of Docker's client.
pub(crate) fn mode_name(spec: &Value) -> &'static str {
    let modes = field(spec, "Mode");
    MODES.iter().find(|(key, _)| !field(modes, key).is_null()).map_or("replicated", |(_, name)| name)
}

/// Whether the tasks end when their work is done.
pub(crate) fn is_job(spec: &Value) -> bool {
    mode_name(spec).ends_with("-job")
}

/// How many tasks the spec wants.
pub(crate) fn mode(spec: &Value) -> Mode {
    let replicas = match mode_name(spec) {
        "global" | "global-job" => return Mode::Global,
        "replicated-job" => path(spec, "Mode.ReplicatedJob.TotalCompletions"),
        _ => path(spec, "Mode.Replicated.Replicas"),
    };
    Mode::Replicated(replicas.as_u64().map_or(1, |count| u32::try_from(count).unwrap_or(u32::MAX)))
}

/// What the planner needs of a job.
pub(super) fn job(spec: &Value) -> Option<Job> {
    let concurrent = path(spec, "Mode.ReplicatedJob.MaxConcurrent").as_u64().unwrap_or(1);
    let concurrent_max = u32::try_from(concurrent).unwrap_or(u32::MAX);
    is_job(spec).then(|| Job { concurrent_max, done: BTreeSet::new() })
}

/// The body of `POST /containers/create` for a task. `name_servers`: Docker's own name server asks
/// them, in this order.
pub(crate) fn container(
    spec: &Value,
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
        "Image": image(spec), "Entrypoint": of("Command"), "Cmd": of("Args"), "Env": of("Env"), "Labels": all_labels,
        "Hostname": of("Hostname"), "WorkingDir": of("Dir"), "User": of("User"), "Tty": of("TTY"), "OpenStdin": of("OpenStdin"),
        "StopSignal": of("StopSignal"), "StopTimeout": stop_grace_s(spec), "Healthcheck": of("Healthcheck"),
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

/// The image of the tasks, as the container needs it: by digest, if the client has found one.
pub(crate) fn image(spec: &Value) -> &str {
    text(path(spec, "TaskTemplate.ContainerSpec.Image"))
}

/// How long a task may take to stop, in seconds.
pub(crate) fn stop_grace_s(spec: &Value) -> u64 {
    milliseconds(path(spec, "TaskTemplate.ContainerSpec.StopGracePeriod")).map_or(10, |ms| ms.div_ceil(1_000))
}

/// The role of a node in Docker's words, which are gossipd's.
pub(crate) fn role(role: Option<Role>) -> &'static str {
    role.unwrap_or(Role::Worker).word()
}
