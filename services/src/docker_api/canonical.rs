//! Requests in the form in which Docker's server stores and answers them (`daemon/cluster/convert` of Docker): fields have the names of its
//! types, old ones have moved, and what programs read without a look is there. Clients send other forms, and compare the answer with what
//! they know.
//!
//! [`service`] runs at each write, and when a service is shown, as earlier versions have stored specs as they came. What Docker adds and
//! nothing depends on ([`IMPLIED`]) is only shown: so a spec is the same whether a program sends that back or leaves it out, to a manager
//! of an earlier version, too.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::shapes::{SERVICE, Shape};
use crate::json_fields::{entry, field, is_blank, list, path, path_mut, text};

/// Values in Docker's answers for fields that say nothing else, below objects that are there.
const IMPLIED: [(&str, &str, &str); 5] = [
    ("TaskTemplate", "Runtime", "container"),
    ("TaskTemplate.ContainerSpec", "Isolation", "default"),
    ("TaskTemplate.ContainerSpec.Privileges.Seccomp", "Mode", "default"),
    ("TaskTemplate.ContainerSpec.Privileges.AppArmor", "Mode", "default"),
    ("EndpointSpec", "Mode", "vip"),
];

/// Field of a stored spec, with the published ports that the agent has chosen, as `tcp/30000`. Clients see them beside the spec only.
const CHOSEN_PORTS: &str = "ChosenPorts";

/// What a request says beyond its type.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Fields that the type does not have.
    pub(crate) unknown: BTreeSet<String>,
    /// Values of another kind, each with what is expected.
    wrong: Vec<String>,
}

impl Findings {
    /// Refuses values of a wrong kind.
    ///
    /// # Errors
    /// The first one, and what is expected.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.wrong.first().map_or(Ok(()), |wrong| Err(wrong.clone()))
    }

    /// Names the fields without effect: they may be those of a later version of Docker. Some clients send the parameters of a request in its
    /// body, too.
    pub(super) fn warnings(&self, is_parameter: impl Fn(&str) -> bool) -> impl Iterator<Item = String> {
        let unknown = self.unknown.iter().filter(move |name| !is_parameter(name));
        unknown.map(|name| format!("{name} has no effect: this version does not know it"))
    }
}

const fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "nothing",
        Value::Bool(_) => "true or false",
        Value::Number(_) => "a number",
        Value::String(_) => "a text",
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
    }
}

/// The value with the names that its type has. A value of another kind stays as it is.
fn convert(value: &Value, shape: &Shape, name: &str, findings: &mut Findings) -> Value {
    let expected = match (shape, value) {
        (_, Value::Null) | (Shape::Text, Value::String(_)) | (Shape::Ratio, Value::Number(_)) => return value.clone(),
        (Shape::Flag, Value::Bool(_)) => return value.clone(),
        (Shape::Number, Value::Number(number)) if !number.is_f64() => return value.clone(),
        (Shape::Word(words), Value::String(word)) => {
            let lower = word.to_ascii_lowercase();
            if word.is_empty() || words.contains(&lower.as_str()) {
                return lower.into();
            }
            findings.wrong.push(format!("invalid {name} {word:?}: expected {}", words.join(", ")));
            return value.clone();
        }
        (Shape::Map, Value::Object(fields)) if fields.values().all(|value| value.is_string() || value.is_null()) => {
            return fields.iter().map(|(key, value)| (key.clone(), text(value).into())).collect::<Map<_, _>>().into();
        }
        (Shape::List(of), Value::Array(values)) => {
            let values = values.iter().filter(|value| !value.is_null());
            return values.map(|value| convert(value, of, name, findings)).collect();
        }
        (Shape::Object(known), Value::Object(fields)) => return convert_fields(fields, known, name, findings),
        (Shape::Text | Shape::Word(_), _) => "a text",
        (Shape::Number, _) => "a whole number",
        (Shape::Ratio, _) => "a number",
        (Shape::Flag, _) => "true or false",
        (Shape::Map, _) => "an object of texts",
        (Shape::List(_), _) => "a list",
        (Shape::Object(_), _) => "an object",
    };
    let name = if name.is_empty() { "the request" } else { name };
    let found = if matches!(shape, Shape::Map) && value.is_object() { "other values" } else { kind(value) };
    findings.wrong.push(format!("invalid {name}: expected {expected}, not {found}"));
    value.clone()
}

fn convert_fields(
    fields: &Map<String, Value>,
    known: &[(&'static str, Shape)],
    at: &str,
    findings: &mut Findings,
) -> Value {
    let mut converted = Map::new();
    for (key, value) in fields {
        let found = known.iter().find(|(name, _)| name.eq_ignore_ascii_case(key));
        let name = found.map_or(key.as_str(), |(name, _)| name);
        let full = if at.is_empty() { name.to_owned() } else { format!("{at}.{name}") };
        match found {
            // A name in its own case counts more than one in another.
            Some((name, shape)) if key == name || !fields.contains_key(*name) => {
                converted.insert((*name).to_owned(), convert(value, shape, &full, findings));
            }
            None if !is_blank(value) => _ = findings.unknown.insert(full),
            _ => {}
        }
    }
    converted.into()
}

/// Clients send `null` for what Docker's answers leave out.
fn without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let said = fields.iter().filter(|(_, value)| !value.is_null());
            said.map(|(key, value)| (key.clone(), without_nulls(value))).collect()
        }
        Value::Array(values) => values.iter().filter(|value| !value.is_null()).map(without_nulls).collect(),
        other => other.clone(),
    }
}

/// A request with the names that its type has, and what it says beyond that.
pub(super) fn typed(body: &Value, shape: &Shape) -> (Value, Findings) {
    let mut findings = Findings::default();
    let body = if body.is_null() { json!({}) } else { without_nulls(body) };
    (convert(&body, shape, "", &mut findings), findings)
}

pub(super) fn set_default(value: &mut Value, name: &str, default: Value) {
    if let Some(found) = entry(value, name)
        && found.is_null()
    {
        *found = default;
    }
}

/// An object that is there.
fn present<'a>(spec: &'a mut Value, at: &str) -> Option<&'a mut Value> {
    path_mut(spec, at).filter(|value| value.is_object())
}

/// A `ServiceSpec` from a client as Docker stores it.
pub(crate) fn service(body: &Value) -> (Value, Findings) {
    let (spec, findings) = typed(body, &SERVICE);
    (complete(spec), findings)
}

/// Moves old fields, and fills in what Docker does. The same again for its own result.
fn complete(mut spec: Value) -> Value {
    set_default(&mut spec, "Labels", json!({}));
    let old_networks = spec.as_object_mut().and_then(|fields| fields.remove("Networks"));
    if let Some(template) = entry(&mut spec, "TaskTemplate") {
        if let Some(old) = old_networks.filter(|_| list(field(template, "Networks")).is_empty())
            && let Some(networks) = entry(template, "Networks")
        {
            *networks = old;
        }
        set_default(template, "ForceUpdate", 0.into());
    }
    let mode = field(&spec, "Mode");
    if mode.as_object().is_none_or(Map::is_empty) || !field(mode, "Replicated").is_null() {
        let replicas = path(mode, "Replicated.Replicas");
        let replicas = if replicas.is_null() { json!(1) } else { replicas.clone() };
        if let Some(replicated) = entry(&mut spec, "Mode").and_then(|mode| entry(mode, "Replicated")) {
            *replicated = json!({ "Replicas": replicas });
        }
    }
    if let Some(job) = present(&mut spec, "Mode.ReplicatedJob") {
        set_default(job, "MaxConcurrent", json!(1));
        let concurrent = field(job, "MaxConcurrent").clone();
        set_default(job, "TotalCompletions", concurrent);
    }
    for config in ["UpdateConfig", "RollbackConfig"] {
        let Some(config) = present(&mut spec, config) else { continue };
        // Without an order, the agents choose one.
        for (name, value) in [
            ("Parallelism", json!(1)),
            ("FailureAction", json!("pause")),
            ("MaxFailureRatio", json!(0)),
            ("Order", json!("")),
        ] {
            set_default(config, name, value);
        }
    }
    for port in path_mut(&mut spec, "EndpointSpec.Ports").and_then(Value::as_array_mut).into_iter().flatten() {
        set_default(port, "Protocol", "tcp".into());
        set_default(port, "PublishMode", "ingress".into());
    }
    for (at, name, implied) in IMPLIED {
        if let Some(fields) = present(&mut spec, at).and_then(Value::as_object_mut)
            && fields.get(name).is_some_and(|value| value == implied)
        {
            fields.remove(name);
        }
    }
    spec
}

/// The networks of a spec, as they are named there.
pub(super) fn networks(spec: &mut Value) -> impl Iterator<Item = &mut Value> {
    let networks = path_mut(spec, "TaskTemplate.Networks").and_then(Value::as_array_mut).into_iter().flatten();
    networks.filter_map(|network| network.get_mut("Target"))
}

/// A stored spec in the present form. Earlier versions have stored what came, `null` included.
pub(crate) fn stored(spec: &Value) -> Value {
    complete(convert(spec, &SERVICE, "", &mut Findings::default()))
}

fn port_name(port: &Value) -> Value {
    format!("{}/{}", text(field(port, "Protocol")), field(port, "PublishedPort")).into()
}

/// Notes which published ports the user has not named. `asked`: the spec without them.
pub(super) fn note_chosen_ports(spec: &mut Value, asked: &Value) {
    let ports = list(path(spec, "EndpointSpec.Ports")).iter().zip(list(path(asked, "EndpointSpec.Ports")));
    let chosen = ports.filter(|(_, asked)| is_blank(field(asked, "PublishedPort")));
    let chosen: Vec<_> = chosen.map(|(port, _)| port_name(port)).collect();
    if !chosen.is_empty()
        && let Some(note) = entry(spec, CHOSEN_PORTS)
    {
        *note = chosen.into();
    }
}

/// A stored spec as clients see it. `network_id`: the id of a network, by the name or id in the spec.
pub(crate) fn shown(spec: &Value, network_id: impl Fn(&str) -> Option<String>) -> Value {
    let chosen = list(field(spec, CHOSEN_PORTS));
    let mut spec = stored(spec);
    for port in path_mut(&mut spec, "EndpointSpec.Ports").and_then(Value::as_array_mut).into_iter().flatten() {
        if chosen.contains(&port_name(port)) {
            port.as_object_mut().map(|fields| fields.remove("PublishedPort"));
        }
    }
    for target in networks(&mut spec) {
        if let Some(id) = network_id(text(target)) {
            *target = id.into();
        }
    }
    for (at, name, implied) in IMPLIED {
        if let Some(fields) = present(&mut spec, at) {
            set_default(fields, name, implied.into());
        }
    }
    spec
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "tests")]

    use super::*;
    use crate::random::numbers;
    use crate::scheduler::sameness::replaces_tasks;

    /// Specs as earlier versions have stored them, each with the form that this version gives it.
    #[test]
    fn stored_spec_and_its_present_form_run_the_same_tasks() {
        let container = json!({ "Image": "nginx", "Env": ["A=b"] });
        let task = |more: Value| {
            let mut template = json!({ "ContainerSpec": container });
            template.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            template
        };
        let ports = json!([{ "Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress" }]);
        for spec in [
            json!({ "Name": "a", "TaskTemplate": task(json!({})) }),
            // docker-py
            json!({ "Name": "a", "TaskTemplate": task(json!({})), "Mode": { "global": {} } }),
            // The Docker client, with what Docker's server would have added.
            json!({ "Name": "a", "Labels": null, "TaskTemplate": task(json!({ "ForceUpdate": 0, "Runtime": "container", "Networks": null })),
                "Mode": { "Replicated": { "Replicas": 2 } }, "EndpointSpec": { "Mode": "vip", "Ports": ports }, "Networks": null }),
            json!({ "Name": "a", "TaskTemplate": task(json!({ "Networks": [{ "Target": "n1" }] })), "EndpointSpec": { "Ports": ports } }),
        ] {
            let present = stored(&spec);
            assert_eq!(stored(&present), present, "the form of the form");
            assert!(!replaces_tasks(&present, &stored(&service(&spec).0), &|_| None), "{spec}");
            // What clients read, they send back.
            let shown = shown(&spec, |_| None);
            assert!(!replaces_tasks(&present, &service(&shown).0, &|_| None), "{shown}");
        }
    }

    fn any(random: &mut impl FnMut(usize) -> usize, words: &[&str], depth: u32) -> Value {
        match random(if depth == 0 { 4 } else { 7 }) {
            0 => Value::Null,
            1 => random(3).into(),
            2 => words[random(words.len())].into(),
            3 => true.into(),
            4 => (0..random(3)).map(|_| any(random, words, depth - 1)).collect(),
            _ => {
                let fields =
                    (0..random(5)).map(|_| (words[random(words.len())].to_owned(), any(random, words, depth - 1)));
                Value::Object(fields.collect())
            }
        }
    }

    #[test]
    fn spec_of_any_client_becomes_one_of_docker_without_a_panic() {
        let words = [
            "Mode",
            "mode",
            "Global",
            "Replicated",
            "TaskTemplate",
            "ContainerSpec",
            "Networks",
            "Target",
            "EndpointSpec",
            "Ports",
            "x",
        ];
        let mut below = numbers(7);
        let mut random = |below_max: usize| below(u32::try_from(below_max).unwrap()) as usize;
        for _ in 0..2_000 {
            let spec = any(&mut random, &words, 5);
            let (present, findings) = service(&spec);
            if findings.check().is_ok() {
                assert_eq!(stored(&present), present, "{spec}");
            }
        }
    }
}
