//! Whether the fields of a request have an effect, by the [`schema`](crate::model::schema). Each other one is refused with a sentence that says what
//! to do instead: operators would believe that an ignored setting is in force.
//!
//! An earlier version ignored some fields. A service that has one keeps it: only what a request adds is refused.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::api::{
    PREFER_LABEL, PREFER_MIN_LABEL, PUBLISH_ADDRESS_LABEL, TAGS_LABEL, WEIGHT_LABEL, check_traffic_labels,
};
use gossipd_core::reserved::{
    ALLOW_TWIN_LABEL, CONFIGS_LABEL, DOCKER_SOCKET_LABEL, LABEL_PREFIX, LOCAL_LABEL, MONITOR_LABEL,
    PUBLISH_LABEL_PREFIX, REBALANCE_LABEL, STICKY_LABEL, VOLUMES_LABEL,
};
use serde_json::Value;

use super::json::{field, is_blank, list, path, text};
use super::schema::{CHOSEN_PORTS, CLUSTER, DROPPED, EMPTY, Field, Fill, INIT, SERVICE, Shape};

/// Values of [`VOLUMES_LABEL`]: tasks can start with empty volumes on any node; all machines reach the volumes.
pub(crate) const CACHE: &str = "cache";
pub(crate) const SHARED: &str = "shared";
/// The value of [`CONFIGS_LABEL`] for a service.
pub(crate) const COPY: &str = "copy";
/// The labels of a service that have an effect.
const LABELS: [&str; 13] = [
    PUBLISH_ADDRESS_LABEL,
    LOCAL_LABEL,
    STICKY_LABEL,
    PREFER_LABEL,
    PREFER_MIN_LABEL,
    WEIGHT_LABEL,
    TAGS_LABEL,
    VOLUMES_LABEL,
    DOCKER_SOCKET_LABEL,
    REBALANCE_LABEL,
    MONITOR_LABEL,
    CONFIGS_LABEL,
    ALLOW_TWIN_LABEL,
];
/// What stands for a field that is no field: the value `sctp` of a port.
const SCTP: &str = "protocol sctp";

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

/// Calls a function with each field that a value has, outside of lists.
fn each_field(value: &Value, shape: &Shape, call: &mut impl FnMut(&Field, &Value)) {
    for known in shape.fields() {
        let value = field(value, known.name);
        if !value.is_null() {
            call(known, value);
            each_field(value, &known.shape, call);
        }
    }
}

/// Checks that a spec has no field that this version cannot carry out.
///
/// # Errors
/// What is not supported.
pub(super) fn check_supported(spec: &Value) -> Result<(), String> {
    let mut first = None;
    each_field(spec, &SERVICE, &mut |known, value| first = first.or(known.unsupported.filter(|_| !is_blank(value))));
    first.map_or(Ok(()), |message| Err(message.to_owned()))
}

/// The number of the first agent that runs such a spec.
pub(super) fn agent_min(spec: &Value) -> u16 {
    let mut latest = 0;
    each_field(spec, &SERVICE, &mut |known, _| latest = latest.max(known.since));
    latest
}

/// Whether a value asks for what is so anyway.
fn is_default(known: &Field, value: &Value) -> bool {
    // A default that `inspect` shows is no reason to accept its field.
    let default = known.default.filter(|(_, fill)| known.way_out.is_some() || matches!(fill, Fill::Nowhere));
    default.is_some_and(|(default, _)| match (Value::from(default), value) {
        (Value::String(default), Value::String(word)) => default.eq_ignore_ascii_case(word),
        (default, value) => default == *value,
    })
}

/// Adds the paths of the fields that say something, and have no effect.
fn find_unused(value: &Value, shape: &Shape, name: &str, found: &mut BTreeSet<String>) {
    match value {
        _ if is_blank(value) => {}
        Value::Object(fields) => {
            let shape = if let Shape::List(element) = shape { element } else { shape };
            for (key, value) in fields {
                let known = shape.field(key);
                if !known.is_some_and(|known| known.is_used || is_default(known, value)) {
                    let name = if name.is_empty() { key.clone() } else { format!("{name}.{key}") };
                    find_unused(value, known.map_or(&EMPTY, |known| &known.shape), &name, found);
                }
            }
        }
        Value::Array(values) => values.iter().for_each(|value| find_unused(value, shape, name, found)),
        _ => _ = found.insert(name.to_owned()),
    }
}

/// What to do instead of the field with this path: the innermost advice on the way to it.
fn way_out(mut shape: &Shape, name: &str) -> &'static str {
    let mut way_out = "leave it out";
    for part in name.split('.') {
        let Some(known) = shape.field(part).or_else(|| shape.element().field(part)) else { break };
        (shape, way_out) = (&known.shape, known.way_out.unwrap_or(way_out));
    }
    way_out
}

fn refuse(shape: &Shape, name: &str) -> String {
    format!(
        "{name} is not supported: {}",
        if name == SCTP { "publish a TCP or UDP port" } else { way_out(shape, name) }
    )
}

/// Why this field of the cluster's spec cannot get another value.
pub(crate) fn refuse_change(name: &str) -> String {
    format!("{name} cannot be changed: {}", way_out(&CLUSTER, name))
}

fn unused_of_service(spec: &Value) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    find_unused(spec, &SERVICE, "", &mut found);
    found.retain(|name| name != CHOSEN_PORTS && name != DROPPED);
    // It has no fields, so it seems to say nothing.
    let configs = list(path(spec, "TaskTemplate.ContainerSpec.Configs")).iter();
    let runtime = configs.filter(|config| !field(config, "Runtime").is_null());
    found.extend(runtime.map(|_| "TaskTemplate.ContainerSpec.Configs.Runtime".to_owned()));
    let ports = list(path(spec, "EndpointSpec.Ports")).iter();
    found.extend(ports.filter(|port| text(field(port, "Protocol")) == "sctp").map(|_| SCTP.to_owned()));
    found
}

/// The volumes in the label `gossipd.volumes=cache:NAME,NAME`.
pub(crate) fn named_caches(labels: &BTreeMap<String, String>) -> impl Iterator<Item = &str> {
    let names = labels.get(VOLUMES_LABEL).and_then(|value| value.strip_prefix("cache:"));
    names.into_iter().flat_map(|names| names.split(','))
}

/// Checks that every field of a service's new spec has an effect. `before`: the spec that it replaces.
///
/// # Errors
/// The first field without one, and the way out.
pub(crate) fn check_service(spec: &Value, before: &Value) -> Result<(), String> {
    let [labels, known] = [spec, before].map(super::json::labels);
    if traffic_labels(&labels) != traffic_labels(&known) {
        check_traffic_labels(&traffic_labels(&labels))?;
    }
    let volumes = labels.get(VOLUMES_LABEL);
    if let Some(value) =
        volumes.filter(|value| ![CACHE, SHARED].contains(&value.as_str()) && volumes != known.get(VOLUMES_LABEL))
    {
        let mounts = list(path(spec, "TaskTemplate.ContainerSpec.Mounts")).iter();
        let sources = Vec::from_iter(mounts.map(|mount| text(field(mount, "Source"))));
        if named_caches(&labels).next().is_none() || named_caches(&labels).any(|name| !sources.contains(&name)) {
            return Err(format!(
                "label {VOLUMES_LABEL}={value}: expected {CACHE} or {SHARED}, or {CACHE}:VOLUME,VOLUME with some of {sources:?}"
            ));
        }
    }
    let monitor = labels.get(MONITOR_LABEL);
    if let Some(value) = monitor.filter(|value| value.parse::<bool>().is_err() && monitor != known.get(MONITOR_LABEL)) {
        return Err(format!("label {MONITOR_LABEL}={value}: expected false or true, or leave the label out"));
    }
    let configs = labels.get(CONFIGS_LABEL);
    if let Some(value) = configs.filter(|value| *value != COPY && configs != known.get(CONFIGS_LABEL)) {
        return Err(format!("label {CONFIGS_LABEL}={value}: expected {COPY}, or leave the label out"));
    }
    let is_unknown = |key: &&String| key.starts_with(LABEL_PREFIX) && !LABELS.contains(&key.as_str());
    if let Some(key) = labels.keys().filter(is_unknown).find(|key| !known.contains_key(*key)) {
        return Err(format!(
            "label {key} is not known; did you mean {}? Other labels need another prefix",
            nearest_label(key)
        ));
    }
    let known = unused_of_service(before);
    let new = unused_of_service(spec).into_iter().find(|name| !known.contains(name));
    new.map_or(Ok(()), |name| Err(refuse(&SERVICE, &name)))
}

/// The known label with the most similar name.
fn nearest_label(key: &str) -> &'static str {
    // The work grows with the length.
    let key: String = key.chars().take(64).collect();
    LABELS.into_iter().min_by_key(|known| strsim::damerau_levenshtein(&key, known)).unwrap_or_default()
}

/// The labels of a service that say how traffic reaches its tasks.
pub(super) fn traffic_labels(labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let of_traffic = [PREFER_LABEL, PREFER_MIN_LABEL, WEIGHT_LABEL, TAGS_LABEL];
    let found =
        labels.iter().filter(|(key, _)| key.starts_with(PUBLISH_LABEL_PREFIX) || of_traffic.contains(&key.as_str()));
    found.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Checks that every field of a `SwarmInitRequest` has an effect, or asks for what is so anyway.
///
/// # Errors
/// As [`check_service`].
pub(crate) fn check_init(request: &Value) -> Result<(), String> {
    let mut found = BTreeSet::new();
    find_unused(request, &INIT, "", &mut found);
    found.first().map_or(Ok(()), |name| Err(refuse(&INIT, name)))
}

#[cfg(test)]
#[path = "fields_tests.rs"]
mod tests;
