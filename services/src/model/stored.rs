//! Requests in the form in which Docker's server stores and answers them (`daemon/cluster/convert` of Docker): fields have the names of its
//! types, old ones have moved, and what programs read without a look is there. Clients send other forms, and compare the answer with what
//! they know.
//!
//! [`service`] runs at each write, and when a service is shown, as earlier versions have stored specs as they came. The defaults are those of the
//! [`schema`](crate::model::schema).

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::{Map, Value, json};

use super::json::{entry, field, is_blank, list, object, path, path_mut, text, without_nulls};
use super::schema::{CHOSEN_PORTS, DROPPED, Field, Fill, Form, RESTART_POLICY, SERVICE, Shape, UPDATE};

/// What a request says beyond its type.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    /// Fields that the type does not have.
    pub(crate) unknown: BTreeSet<String>,
    wrong: Vec<Wrong>,
}

/// A value that its field cannot have.
#[derive(Debug, PartialEq, Eq)]
struct Wrong {
    /// What is expected.
    message: String,
    /// The path of the field, if the value was left out.
    dropped: Option<String>,
}

impl Findings {
    /// Refuses values of a wrong kind.
    ///
    /// # Errors
    /// The first one, and what is expected.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.wrong.first().map_or(Ok(()), |wrong| Err(wrong.message.clone()))
    }

    /// Accepts the wrong values that the `replaced` spec has or had: an earlier version has accepted them. `spec` remembers those that are
    /// left out.
    pub(crate) fn accept_stored(&mut self, spec: &mut Value, replaced: &Value) {
        let known = typed(replaced, &SERVICE).1.wrong;
        let earlier: BTreeSet<_> = list(field(replaced, DROPPED)).iter().map(text).collect();
        let was_dropped = |wrong: &Wrong| wrong.dropped.as_deref().is_some_and(|path| earlier.contains(path));
        self.wrong.retain(|wrong| !known.contains(wrong) && !was_dropped(wrong));
        let dropped: BTreeSet<_> = known.iter().filter_map(|wrong| wrong.dropped.as_deref()).chain(earlier).collect();
        if !dropped.is_empty()
            && let Some(note) = entry(spec, DROPPED)
        {
            *note = dropped.into_iter().collect();
        }
    }

    /// Notes a value that is left out.
    fn leave_out(&mut self, name: &str, message: String) -> Value {
        self.wrong.push(Wrong { message, dropped: Some(name.to_owned()) });
        Value::Null
    }

    /// Names the fields without effect: they may be those of a later version of Docker. Some clients send the parameters of a request in its
    /// body, too.
    pub(crate) fn warnings(&self, is_parameter: impl Fn(&str) -> bool) -> impl Iterator<Item = String> {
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

impl Form {
    /// What is expected instead of a text or whole number.
    fn expected(self, value: &Value) -> Option<String> {
        let address = |text: &str| text.parse::<IpAddr>().ok();
        let is_subnet = |(start, bits): (&str, &str)| {
            let bits_max = address(start).map(|start| if start.is_ipv4() { 32 } else { 128 });
            bits_max.is_some_and(|max| (0..=max).any(|valid| valid.to_string() == bits))
        };
        match (self, value.as_str()) {
            (_, Some("")) | (Self::Any, Some(_)) => None,
            (Self::Any, None) => (!value.is_i64()).then(|| format!("a number up to {}", i64::MAX)),
            (Self::UpTo(max), _) => value.as_u64().is_none_or(|number| number > max).then(|| format!("0 to {max}")),
            (Self::Address, text) => {
                let without_zone =
                    text.map(|text| text.split_once('%').filter(|_| text.contains(':')).map_or(text, |parts| parts.0));
                without_zone.and_then(address).is_none().then(|| "an IP address".to_owned())
            }
            (Self::Subnet, text) => {
                let is_valid = text.and_then(|text| text.split_once('/')).is_some_and(is_subnet);
                (!is_valid).then(|| "a subnet such as 10.9.0.0/24".to_owned())
            }
        }
    }
}

/// The value with the names that its type has. What a client could not read becomes null. An unknown word stays.
fn convert(value: &Value, (shape, form): (&Shape, Form), name: &str, findings: &mut Findings) -> Value {
    let expected = match (shape, value) {
        (_, Value::Null) | (Shape::Flag, Value::Bool(_)) | (Shape::Ratio, Value::Number(_)) => return value.clone(),
        (Shape::Text, Value::String(_)) | (Shape::Number, Value::Number(_)) if !value.is_f64() => {
            let Some(expected) = form.expected(value) else { return value.clone() };
            return findings.leave_out(name, format!("invalid {name} {value}: expected {expected}"));
        }
        (Shape::Word(words), Value::String(word)) => {
            let lower = word.to_ascii_lowercase();
            if word.is_empty() || words.contains(&lower.as_str()) {
                return lower.into();
            }
            let message = format!("invalid {name} {word:?}: expected {}", words.join(", "));
            findings.wrong.push(Wrong { message, dropped: None });
            return value.clone();
        }
        (Shape::Map, Value::Object(fields)) => {
            let texts = fields.iter().filter(|(_, value)| value.is_string() || value.is_null());
            if texts.clone().count() < fields.len() {
                findings.leave_out(name, format!("invalid {name}: expected an object of texts, not other values"));
            }
            let texts = texts
                .map(|(key, value)| (key.clone(), convert(&text(value).into(), (&Shape::Text, form), name, findings)));
            return texts.filter(|(_, value)| !value.is_null()).collect::<Map<_, _>>().into();
        }
        (Shape::List(of), Value::Array(values)) => {
            let values = values.iter().map(|value| convert(value, (of, form), name, findings));
            return values.filter(|value| !value.is_null()).collect();
        }
        (Shape::Object(_), Value::Object(fields)) => return convert_fields(fields, shape, name, findings),
        (Shape::Text | Shape::Word(_), _) => "a text",
        (Shape::Number, _) => "a whole number",
        (Shape::Ratio, _) => "a number",
        (Shape::Flag, _) => "true or false",
        (Shape::Map, _) => "an object of texts",
        (Shape::List(_), _) => "a list",
        (Shape::Object(_), _) => "an object",
    };
    let name = if name.is_empty() { "the request" } else { name };
    findings.leave_out(name, format!("invalid {name}: expected {expected}, not {}", kind(value)))
}

fn convert_fields(fields: &Map<String, Value>, shape: &Shape, at: &str, findings: &mut Findings) -> Value {
    let mut converted = Map::new();
    for (key, value) in fields {
        let found = shape.field(key);
        let name = found.map_or(key.as_str(), |known| known.name);
        let full = if at.is_empty() { name.to_owned() } else { format!("{at}.{name}") };
        match found {
            // A name in its own case counts more than one in another.
            Some(Field { name, shape, form, .. }) if key == name || !fields.contains_key(*name) => {
                converted.insert((*name).to_owned(), convert(value, (shape, *form), &full, findings));
            }
            None if !is_blank(value) => _ = findings.unknown.insert(full),
            _ => {}
        }
    }
    converted.into()
}

/// A request with the names that its type has, and what it says beyond that.
pub(crate) fn typed(body: &Value, shape: &Shape) -> (Value, Findings) {
    let mut findings = Findings::default();
    let body = if body.is_null() { json!({}) } else { without_nulls(body) };
    (convert(&body, (shape, Form::Any), "", &mut findings), findings)
}

pub(crate) fn set_default(value: &mut Value, name: &str, default: Value) {
    if let Some(found) = entry(value, name)
        && found.is_null()
    {
        *found = default;
    }
}

/// Calls a function with each field that has a default, and the object that has the field or lacks it.
fn each_default(value: &mut Value, shape: &Shape, call: &impl Fn(&mut Value, &str, Value, Fill)) {
    match value {
        Value::Array(values) => values.iter_mut().for_each(|value| each_default(value, shape.element(), call)),
        Value::Object(_) => {
            for known in shape.fields() {
                known.default.into_iter().for_each(|(default, fill)| call(value, known.name, default.into(), fill));
                value.get_mut(known.name).into_iter().for_each(|below| each_default(below, &known.shape, call));
            }
        }
        _ => {}
    }
}

/// Sets these kinds of defaults.
fn fill(value: &mut Value, shape: &Shape, fills: &[Fill]) {
    each_default(value, shape, &|object, name, default, fill| {
        if fills.contains(&fill) {
            set_default(object, name, default);
        }
    });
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
    if let Some(template) = entry(&mut spec, "TaskTemplate").map(object)
        && let Some(old) = old_networks.filter(|_| list(field(template, "Networks")).is_empty())
        && let Some(networks) = entry(template, "Networks")
    {
        *networks = old;
    }
    let mode = field(&spec, "Mode");
    if mode.as_object().is_none_or(Map::is_empty) || !field(mode, "Replicated").is_null() {
        entry(&mut spec, "Mode").and_then(|mode| entry(mode, "Replicated")).map(object);
    }
    fill(&mut spec, &SERVICE, &[Fill::Stored]);
    if let Some(job) = path_mut(&mut spec, "Mode.ReplicatedJob").filter(|job| job.is_object()) {
        let concurrent = field(job, "MaxConcurrent").clone();
        set_default(job, "TotalCompletions", concurrent);
    }
    each_default(&mut spec, &SERVICE, &|object, name, default, fill| {
        if fill == Fill::Shown && object.get(name) == Some(&default) {
            object.as_object_mut().map(|fields| fields.remove(name));
        }
    });
    spec
}

/// Adds the values that clients show for what is not set, to a spec that is [`shown`].
///
/// An unset order stays unset. It depends on the number of replicas, and clients would store it with their next update.
pub(crate) fn insert_defaults(spec: &mut Value) {
    for name in ["UpdateConfig", "RollbackConfig"] {
        let Some(config) = entry(spec, name).map(object) else { continue };
        fill(config, &UPDATE, &[Fill::Stored, Fill::Asked]);
    }
    if let Some(template) = entry(spec, "TaskTemplate") {
        let mut policy = json!({});
        fill(&mut policy, &RESTART_POLICY, &[Fill::Asked]);
        set_default(template, "RestartPolicy", policy);
    }
}

/// The networks of a spec, as they are named there.
pub(crate) fn networks(spec: &mut Value) -> impl Iterator<Item = &mut Value> {
    let networks = path_mut(spec, "TaskTemplate.Networks").and_then(Value::as_array_mut).into_iter().flatten();
    networks.filter_map(|network| network.get_mut("Target"))
}

/// A stored spec in the present form. Earlier versions have stored what came, `null` included.
pub(crate) fn stored(spec: &Value) -> Value {
    complete(convert(spec, (&SERVICE, Form::Any), "", &mut Findings::default()))
}

fn port_name(port: &Value) -> Value {
    format!("{}/{}", text(field(port, "Protocol")), field(port, "PublishedPort")).into()
}

/// Notes which published ports the user has not named. `asked`: the spec without them.
pub(crate) fn note_chosen_ports(spec: &mut Value, asked: &Value) {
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
    fill(&mut spec, &SERVICE, &[Fill::Shown]);
    spec
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "tests")]

    use super::*;
    use crate::model::equality::replaces_tasks;
    use crate::random::numbers;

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
