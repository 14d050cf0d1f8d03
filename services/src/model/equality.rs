//! Whether two specs have the same tasks.
//!
//! Clients write one spec in many ways, and versions of gossipd store it in several. So these count as equal:
//!
//! * a field that is missing, blank, or has its default value;
//! * names of fields in any case;
//! * lists in any order, if Docker gives it no meaning ([`Sorting`]);
//! * the name and the id of a network, and both places of the list of networks.
//!
//! Arguments, commands, name servers and placement preferences keep their order, and labels count as they are.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::ids::fnv1a;
use super::json::{entry, field, field_mut, is_blank, list, path, path_mut, text};
use super::schema::{EMPTY, NETWORKS, SERVICE, Shape, Sorting};

/// Objects whose keys are the user's.
const MAPS: [&str; 3] = ["labels", "sysctls", "options"];

/// The value in one form. `name`: that of its field, in lower case.
fn normal(value: &Value, shape: &Shape, name: &str, sorting: Sorting) -> Value {
    match value {
        Value::Object(_) if MAPS.contains(&name) => value.clone(),
        Value::Object(fields) => {
            let mut said = BTreeMap::new();
            for (key, value) in fields {
                let (known, key) = (shape.field(key), key.to_ascii_lowercase());
                let (shape, sorting) = known.map_or((&EMPTY, Sorting::Kept), |known| (&known.shape, known.sorting));
                let value = normal(value, shape, &key, sorting);
                let is_default =
                    known.and_then(|known| known.default).is_some_and(|(default, _)| value == Value::from(default));
                // What says nothing is left out below already. A label without a value is a label.
                let is_said = value.as_object().map_or_else(|| !is_blank(&value), |fields| !fields.is_empty());
                if is_said && !is_default {
                    said.insert(key, value);
                }
            }
            said.into_iter().collect()
        }
        Value::Array(values) => {
            let mut values: Vec<_> =
                values.iter().map(|value| normal(value, shape.element(), "", Sorting::Kept)).collect();
            match sorting {
                Sorting::Kept => {}
                Sorting::Sorted => values.sort_by_key(Value::to_string),
                Sorting::ByName => values.sort_by(|left, right| variable(left).cmp(variable(right))),
            }
            values.into()
        }
        other => other.clone(),
    }
}

fn normal_spec(spec: &Value) -> Value {
    normal(spec, &SERVICE, "", Sorting::Kept)
}

/// The name of an environment variable.
fn variable(value: &Value) -> &str {
    text(value).split('=').next().unwrap_or_default()
}

/// What a spec says of its tasks. `network_id`: the id of a network, by its name or id.
fn tasks(spec: &Value, network_id: &dyn Fn(&str) -> Option<String>) -> Value {
    let template = field(spec, "TaskTemplate");
    let present = list(field(template, "Networks"));
    let mut networks = if present.is_empty() { list(field(spec, "Networks")) } else { present }.to_vec();
    for target in networks.iter_mut().filter_map(|network| field_mut(network, "Target")) {
        if let Some(id) = network_id(text(target)) {
            *target = id.into();
        }
    }
    let mut said = normal_spec(
        &json!({ "TaskTemplate": template, "EndpointSpec": { "Ports": path(spec, "EndpointSpec.Ports") } }),
    );
    let networks = normal(&networks.into(), &NETWORKS.shape, "", NETWORKS.sorting);
    if !is_blank(&networks)
        && let Some(own) = entry(&mut said, "tasktemplate").and_then(|template| entry(template, "networks"))
    {
        *own = networks;
    }
    said
}

/// Whether tasks have to be replaced because of a change. `network_id`: the id of a network, by its name or id.
pub(crate) fn replaces_tasks(before: &Value, after: &Value, network_id: &dyn Fn(&str) -> Option<String>) -> bool {
    tasks(before, network_id) != tasks(after, network_id)
}

/// A number for what the tasks of a spec run. Where they may run makes no difference.
pub(crate) fn fingerprint(spec: &Value, network_id: &dyn Fn(&str) -> Option<String>) -> u64 {
    let mut said = tasks(spec, network_id);
    if let Some(constraints) = path_mut(&mut said, "tasktemplate.placement.constraints") {
        *constraints = Value::Null;
    }
    // An empty placement says as much as none.
    fnv1a(normal_spec(&said).to_string().bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The spec of a service with these fields of its container.
    fn spec(container: &Value) -> Value {
        json!({ "Name": "db", "TaskTemplate": { "ContainerSpec": container } })
    }

    /// One network has the name `shop_default` and the id `n1`.
    fn is_same(one: &Value, other: &Value) -> bool {
        let network_id = |name: &str| ["shop_default", "n1"].contains(&name).then(|| "n1".to_owned());
        let replaces = replaces_tasks(one, other, &network_id);
        assert_eq!(fingerprint(one, &network_id) == fingerprint(other, &network_id), !replaces, "{one}, {other}");
        !replaces
    }

    #[test]
    fn another_way_to_write_a_spec_replaces_no_task() {
        let mounts = json!([{ "Type": "bind", "Source": "/a", "Target": "/a" }, { "Type": "bind", "Source": "/b", "Target": "/b" }]);
        let turned = json!([mounts.pointer("/1"), mounts.pointer("/0")]);
        for (one, other) in [
            (spec(&json!({ "Mounts": mounts })), spec(&json!({ "Mounts": turned }))),
            (spec(&json!({ "Env": ["A=1", "B=2"] })), spec(&json!({ "Env": ["B=2", "A=1"] }))),
            (spec(&json!({ "StopGracePeriod": 10_000_000_000_u64, "Isolation": "default" })), spec(&json!({}))),
            (spec(&json!({ "Image": "x", "DNSConfig": {}, "Args": null })), spec(&json!({ "image": "x" }))),
            (
                spec(&json!({})),
                json!({ "TaskTemplate": { "RestartPolicy": { "Condition": "any", "Delay": 5_000_000_000_u64, "MaxAttempts": 0 } } }),
            ),
            (
                json!({ "TaskTemplate": { "Networks": [{ "Target": "shop_default" }, { "Target": "b" }] } }),
                json!({ "TaskTemplate": {}, "Networks": [{ "Target": "b" }, { "Target": "n1" }] }),
            ),
            (
                json!({ "EndpointSpec": { "Ports": [{ "TargetPort": 80, "PublishedPort": 80 }, { "TargetPort": 81, "PublishedPort": 81 }] } }),
                json!({ "EndpointSpec": { "Mode": "vip", "Ports": [{ "Protocol": "tcp", "TargetPort": 81, "PublishedPort": 81 },
                    { "TargetPort": 80, "PublishedPort": 80, "PublishMode": "ingress" }] } }),
            ),
        ] {
            assert!(is_same(&one, &other), "{one}, {other}");
        }
    }

    #[test]
    fn change_of_what_a_task_runs_replaces_it() {
        for (one, other) in [
            (json!({ "Args": ["a", "b"] }), json!({ "Args": ["b", "a"] })),
            (json!({ "Command": ["a", ""] }), json!({ "Command": ["a"] })),
            (
                json!({ "DNSConfig": { "Nameservers": ["10.0.0.1", "10.0.0.2"] } }),
                json!({ "DNSConfig": { "Nameservers": ["10.0.0.2", "10.0.0.1"] } }),
            ),
            (json!({ "Env": ["A=1", "A=2"] }), json!({ "Env": ["A=2", "A=1"] })),
            (json!({ "Labels": { "on": "" } }), json!({})),
            (json!({ "Labels": { "A": "1" } }), json!({ "Labels": { "a": "1" } })),
            (json!({ "Mounts": [{ "Source": "/a" }] }), json!({ "Mounts": [{ "Source": "/a", "ReadOnly": true }] })),
        ] {
            assert!(!is_same(&spec(&one), &spec(&other)), "{one}, {other}");
        }
    }

    #[test]
    fn task_runs_the_same_where_ever_it_may_run() {
        let placed = |constraints: Value| json!({ "TaskTemplate": { "Placement": { "Constraints": constraints } } });
        let (one, other) = (placed(json!(["node.hostname==swarm1"])), json!({ "TaskTemplate": {} }));
        assert!(replaces_tasks(&one, &other, &|_| None), "the planner compares the nodes");
        assert_eq!(fingerprint(&one, &|_| None), fingerprint(&other, &|_| None));
    }
}
