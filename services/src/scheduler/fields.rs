//! Which fields of a request have an effect. Each other one is refused with a sentence that says what to do instead: operators
//! would believe that an ignored setting is in force.
//!
//! Specs are stored as they came, and an earlier version ignored some fields. A service that has one keeps it: only what a request adds
//! is refused.

use std::collections::BTreeSet;

use gossipd::api::check_traffic_labels;
use serde_json::Value;

use super::spec::{CACHE, VOLUMES_LABEL, traffic_labels};
use crate::json_fields::{field, is_blank, list, path, text};

/// The fields of a `ServiceSpec` that have an effect, with all below them. Names of fields count in any case.
const SERVICE: [&str; 69] = [
    "Name",
    "Labels",
    "TaskTemplate.ContainerSpec.Image",
    "TaskTemplate.ContainerSpec.Labels",
    "TaskTemplate.ContainerSpec.Command",
    "TaskTemplate.ContainerSpec.Args",
    "TaskTemplate.ContainerSpec.Hostname",
    "TaskTemplate.ContainerSpec.Env",
    "TaskTemplate.ContainerSpec.Dir",
    "TaskTemplate.ContainerSpec.User",
    "TaskTemplate.ContainerSpec.Groups",
    "TaskTemplate.ContainerSpec.Privileges.NoNewPrivileges",
    "TaskTemplate.ContainerSpec.Privileges.SELinuxContext",
    "TaskTemplate.ContainerSpec.TTY",
    "TaskTemplate.ContainerSpec.OpenStdin",
    "TaskTemplate.ContainerSpec.ReadOnly",
    "TaskTemplate.ContainerSpec.Mounts",
    "TaskTemplate.ContainerSpec.StopSignal",
    "TaskTemplate.ContainerSpec.StopGracePeriod",
    "TaskTemplate.ContainerSpec.Healthcheck",
    "TaskTemplate.ContainerSpec.Hosts",
    "TaskTemplate.ContainerSpec.DNSConfig",
    "TaskTemplate.ContainerSpec.OomScoreAdj",
    "TaskTemplate.ContainerSpec.Secrets.File",
    "TaskTemplate.ContainerSpec.Secrets.SecretID",
    "TaskTemplate.ContainerSpec.Secrets.SecretName",
    "TaskTemplate.ContainerSpec.Configs.File",
    "TaskTemplate.ContainerSpec.Configs.ConfigID",
    "TaskTemplate.ContainerSpec.Configs.ConfigName",
    "TaskTemplate.ContainerSpec.Isolation",
    "TaskTemplate.ContainerSpec.Init",
    "TaskTemplate.ContainerSpec.Sysctls",
    "TaskTemplate.ContainerSpec.CapabilityAdd",
    "TaskTemplate.ContainerSpec.CapabilityDrop",
    "TaskTemplate.ContainerSpec.Ulimits",
    "TaskTemplate.Resources.Limits.NanoCPUs",
    "TaskTemplate.Resources.Limits.MemoryBytes",
    "TaskTemplate.Resources.Limits.Pids",
    "TaskTemplate.Resources.Reservations.NanoCPUs",
    "TaskTemplate.Resources.Reservations.MemoryBytes",
    "TaskTemplate.RestartPolicy.Condition",
    "TaskTemplate.RestartPolicy.Delay",
    "TaskTemplate.RestartPolicy.MaxAttempts",
    "TaskTemplate.RestartPolicy.Window",
    "TaskTemplate.Placement.Constraints",
    "TaskTemplate.Placement.Preferences.Spread.SpreadDescriptor",
    "TaskTemplate.Placement.MaxReplicas",
    "TaskTemplate.Placement.Platforms",
    "TaskTemplate.ForceUpdate",
    "TaskTemplate.Networks.Target",
    "TaskTemplate.Networks.Aliases",
    "TaskTemplate.LogDriver",
    "Mode.Replicated.Replicas",
    "Mode.Global",
    "Mode.GlobalJob",
    "Mode.ReplicatedJob.MaxConcurrent",
    "Mode.ReplicatedJob.TotalCompletions",
    "UpdateConfig.Parallelism",
    "UpdateConfig.Delay",
    "UpdateConfig.FailureAction",
    "UpdateConfig.Monitor",
    "UpdateConfig.MaxFailureRatio",
    "UpdateConfig.Order",
    "RollbackConfig",
    "Networks.Target",
    "Networks.Aliases",
    "EndpointSpec.Mode",
    "EndpointSpec.Ports",
    // The agent's own note beside them.
    "ChosenPorts",
];

/// What to do instead of other fields of a `ServiceSpec`. The first one counts that contains the field.
const SERVICE_WAYS_OUT: [(&str, &str); 12] = [
    ("TaskTemplate.PluginSpec", "install plugins on each node with 'docker plugin install'"),
    ("TaskTemplate.Runtime", "only containers can be services; install plugins with 'docker plugin install'"),
    ("TaskTemplate.NetworkAttachmentSpec", "create the service with an image"),
    ("TaskTemplate.ContainerSpec.Privileges.AppArmor", "the profile of the Docker Engine is in force; leave it out"),
    ("TaskTemplate.ContainerSpec.Configs.Runtime", "credential specs are for Windows only; leave it out"),
    ("TaskTemplate.Resources.SwapBytes", "the swap of tasks is that of the Docker Engine's containers; leave it out"),
    ("TaskTemplate.Resources.MemorySwappiness", "set vm.swappiness on the nodes"),
    (
        "TaskTemplate.Resources.Reservations.GenericResources",
        "give the nodes that have them a label, and use --constraint and --replicas-max-per-node",
    ),
    ("TaskTemplate.Resources", "use --limit-cpu, --limit-memory and --limit-pids"),
    (
        "TaskTemplate.Networks.DriverOpts",
        "all tasks share one network, whose options are those of the agents; leave it out",
    ),
    ("Networks.DriverOpts", "all tasks share one network, whose options are those of the agents; leave it out"),
    ("", "leave it out"),
];

/// Fields that have no effect here, with what to do instead.
const UNSUPPORTED: [(&str, &str); 2] = [
    (
        "TaskTemplate.ContainerSpec.Privileges.CredentialSpec",
        "credential specs are not supported: they are for Windows only",
    ),
    (
        "TaskTemplate.ContainerSpec.Privileges.Seccomp",
        "seccomp profiles are not supported: that of the Docker Engine is in force",
    ),
];

/// Checks that a spec has no field that this version cannot carry out.
///
/// # Errors
/// What is not supported.
pub(crate) fn check_fields(spec: &Value) -> Result<(), String> {
    let found = UNSUPPORTED.iter().find(|(name, _)| !is_blank(path(spec, name)));
    found.map_or(Ok(()), |(_, message)| Err((*message).to_owned()))
}

/// Fields that earlier agents do not know, with the number of the first one that does. Earlier agents leave the tasks of such a service
/// as they are.
const SINCE: [(&str, u16); 2] = [("Mode.GlobalJob", 3), ("Mode.ReplicatedJob", 3)];

/// The number of the first agent that runs such a spec.
pub(crate) fn agent_min(spec: &Value) -> u16 {
    let later = SINCE.iter().filter(|(name, _)| !path(spec, name).is_null());
    later.map(|(_, agent)| *agent).max().unwrap_or_default()
}

/// The fields of a `SwarmInitRequest` that have an effect.
const INIT: [&str; 7] = [
    "ListenAddr",
    "AdvertiseAddr",
    "DataPathAddr",
    "Availability",
    "Spec.Labels",
    "Spec.CAConfig.NodeCertExpiry",
    "Spec.CAConfig.ForceRotate",
];

const INIT_WAYS_OUT: [(&str, &str); 13] = [
    ("AutoLockManagers", "gossipd's keys are protected by the state directory; leave --autolock out"),
    ("Spec.EncryptionConfig", "gossipd's keys are protected by the state directory; leave --autolock out"),
    ("ForceNewCluster", "use 'gossipctl init --force-new-cluster'"),
    ("DataPathPort", "start the agents of all nodes with --data-path-port"),
    ("DefaultAddrPool", "start the agents of all nodes with --default-addr-pool"),
    ("SubnetSize", "each node gets a /24; leave --default-addr-pool-mask-length out"),
    ("Spec.Orchestration", "five ended tasks are kept in each slot; leave --task-history-limit out"),
    ("Spec.Raft", "there is no Raft log; leave --snapshot-interval and --max-snapshots out"),
    ("Spec.Dispatcher", "there is no dispatcher; leave --dispatcher-heartbeat out"),
    ("Spec.CAConfig.NodeCertExpiry", "certificates keep the lifetime that 'docker swarm init --cert-expiry' got"),
    ("Spec.CAConfig", "the cluster has a CA of its own, see 'gossipctl ca'; leave --external-ca out"),
    ("Spec.TaskDefaults", "use --log-driver with each service"),
    ("", "leave it out"),
];

fn is_within(name: &str, part: &str) -> bool {
    let is_start = name.get(..part.len()).is_some_and(|start| start.eq_ignore_ascii_case(part));
    is_start && matches!(name.as_bytes().get(part.len()), None | Some(b'.')) || part.is_empty()
}

/// Adds the fields that say something, and are not among the used ones.
fn find_unused(value: &Value, name: &str, used: &[&str], found: &mut BTreeSet<String>) {
    if is_blank(value) || used.iter().any(|used| is_within(name, used)) {
        return;
    }
    match value {
        Value::Object(fields) => {
            for (key, value) in fields {
                let name = if name.is_empty() { key.clone() } else { format!("{name}.{key}") };
                find_unused(value, &name, used, found);
            }
        }
        Value::Array(values) => values.iter().for_each(|value| find_unused(value, name, used, found)),
        _ => _ = found.insert(name.to_owned()),
    }
}

fn way_out<'a>(name: &str, ways_out: &[(&str, &'a str)]) -> &'a str {
    ways_out.iter().find(|(part, _)| is_within(name, part)).map_or("leave it out", |(_, way_out)| way_out)
}

fn refuse(name: &str, ways_out: &[(&str, &str)]) -> String {
    format!("{name} is not supported: {}", way_out(name, ways_out))
}

/// Why this field of the cluster's spec cannot get another value.
pub(crate) fn refuse_change(name: &str) -> String {
    format!("{name} cannot be changed: {}", way_out(&format!("Spec.{name}"), &INIT_WAYS_OUT))
}

fn unused_of_service(spec: &Value) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    find_unused(spec, "", &SERVICE, &mut found);
    // Clients name the default.
    if text(path(spec, "TaskTemplate.Runtime")).eq_ignore_ascii_case("container") {
        found.retain(|name| !name.eq_ignore_ascii_case("TaskTemplate.Runtime"));
    }
    // It has no fields, so it seems to say nothing.
    let configs = list(path(spec, "TaskTemplate.ContainerSpec.Configs")).iter();
    let runtime = configs.filter(|config| !field(config, "Runtime").is_null());
    found.extend(runtime.map(|_| "TaskTemplate.ContainerSpec.Configs.Runtime".to_owned()));
    let ports = list(path(spec, "EndpointSpec.Ports")).iter();
    found.extend(ports.filter(|port| text(field(port, "Protocol")) == "sctp").map(|_| "protocol sctp".to_owned()));
    found
}

/// Checks that every field of a service's new spec has an effect. `before`: the spec that it replaces.
///
/// # Errors
/// The first field without one, and the way out.
pub(crate) fn check_service(spec: &Value, before: &Value) -> Result<(), String> {
    let labels = traffic_labels(spec);
    if labels != traffic_labels(before) {
        check_traffic_labels(&labels)?;
    }
    let [volumes, known] = [spec, before].map(|spec| field(spec, "Labels").get(VOLUMES_LABEL));
    if let Some(value) = volumes.filter(|value| *value != CACHE && volumes != known) {
        return Err(format!("label {VOLUMES_LABEL}={}: expected {CACHE}, or leave the label out", text(value)));
    }
    let known = unused_of_service(before);
    let new = unused_of_service(spec).into_iter().find(|name| !known.contains(name));
    new.map_or(Ok(()), |name| {
        let sctp = [("protocol sctp", "publish a TCP or UDP port")];
        Err(refuse(&name, &[&sctp[..], &SERVICE_WAYS_OUT].concat()))
    })
}

/// Checks that every field of a `SwarmInitRequest` has an effect, or asks for what is so anyway.
///
/// # Errors
/// As [`check_service`].
pub(crate) fn check_init(request: &Value) -> Result<(), String> {
    let mut found = BTreeSet::new();
    find_unused(request, "", &INIT, &mut found);
    let is_default = |name: &str| match name {
        "SubnetSize" => *field(request, name) == 24,
        "Spec.Name" => text(path(request, name)) == "default",
        "Spec.Orchestration.TaskHistoryRetentionLimit" => *path(request, name) == 5,
        _ => false,
    };
    found.into_iter().find(|name| !is_default(name)).map_or(Ok(()), |name| Err(refuse(&name, &INIT_WAYS_OUT)))
}

#[cfg(test)]
#[path = "fields_tests.rs"]
mod tests;
