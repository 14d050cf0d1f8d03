//! Templates in the spec of a service, such as `{{.Node.Hostname}}` ([`language`]).
//!
//! In specs, they stand in the values of environment variables, in the host name, and in mounts. The node that runs a task expands them, once: a
//! `{{` in a value stays as it is.

mod language;

use std::collections::BTreeMap;

use gossipd::api::Member;
use gossipd::record::NodeId;
use serde_json::{Map, Value, json};

use self::language::{FUNCTIONS, expand};
use super::document::Spec as _;
use super::json::{field, field_mut, path, path_mut};
use super::service::ServiceSpec;
use super::task::TaskName;

/// Parts of a `ContainerSpec` that may have templates.
const PARTS: [&str; 3] = ["Env", "Hostname", "Mounts"];

/// Texts by name.
type Labels = BTreeMap<String, String>;

/// What the templates of one task can name.
#[derive(Debug)]
pub(crate) struct Names(Value);

impl Names {
    /// `task`: the name of the task, `SERVICE.SLOT.ID`.
    pub(crate) fn new(spec: &ServiceSpec, service_id: &str, member: &Member, task: &str) -> Self {
        let platform = member.platform.as_ref().map_or(("", ""), |one| (one.os.as_str(), one.arch.as_str()));
        let node = (member.id, member.hostname.as_deref().unwrap_or_default(), platform);
        Self::of((service_id, &spec.name, &spec.labels), node, task)
    }

    /// The same, from the id, name and labels of the service, and the id, host name and platform of the node.
    pub(crate) fn of(
        (service_id, name, labels): (&str, &str, &Labels),
        (node, hostname, (os, arch)): (NodeId, &str, (&str, &str)),
        task: &str,
    ) -> Self {
        let TaskName { slot, id, .. } = TaskName::parse(task);
        Self(json!({
            "Service": { "ID": service_id, "Name": name, "Labels": labels },
            "Node": { "ID": node, "Hostname": hostname, "Platform": { "OS": os, "Architecture": arch } },
            "Task": { "ID": id, "Name": task, "Slot": slot },
        }))
    }

    /// The same, for the text of a config or secret: it can also name variables and the task's other files.
    pub(crate) fn with_files(&self, spec: &ServiceSpec, configs: &Labels, secrets: &Labels) -> Self {
        let variables = spec.env.iter().filter_map(|text| text.split_once('='));
        let variables: Map<_, _> = variables.map(|(name, value)| (name.to_owned(), value.into())).collect();
        let mut names = self.0.clone();
        if let Some(names) = names.as_object_mut() {
            let functions = json!({ "env": variables, "config": configs, "secret": secrets });
            names.insert(FUNCTIONS.to_owned(), functions);
        }
        Self(names)
    }

    /// Expands the text of a config or secret.
    ///
    /// # Errors
    /// A template is invalid.
    pub(crate) fn expand(&self, text: &str) -> Result<String, String> {
        expand(text, &self.0)
    }

    /// Names with some values, to find out whether templates are valid.
    pub(crate) fn samples(labels: &Labels) -> Self {
        Self(json!({
            "Service": { "ID": "x", "Name": "x", "Labels": labels },
            "Node": { "ID": "x", "Hostname": "x", "Platform": { "OS": "x", "Architecture": "x" } },
            "Task": { "ID": "x", "Name": "x", "Slot": "1" },
        }))
    }
}

/// Whether a spec may have templates.
fn is_used(spec: &Value) -> bool {
    let container = path(spec, "TaskTemplate.ContainerSpec");
    PARTS.iter().any(|name| field(container, name).to_string().contains("{{"))
}

/// Checks the templates of a spec.
///
/// # Errors
/// The first invalid one, and why.
pub(super) fn check(spec: &Value, labels: &Labels) -> Result<(), String> {
    if is_used(spec) { expand_spec(spec, &Names::samples(labels)).map(drop) } else { Ok(()) }
}

/// The spec of one task: with its values in the place of templates.
#[derive(Debug)]
pub(crate) struct Expanded {
    pub(crate) content: Value,
    pub(crate) spec: ServiceSpec,
}

impl Expanded {
    /// # Errors
    /// A template is invalid.
    pub(crate) fn of(content: &Value, names: &Names) -> Result<Self, String> {
        let content = expand_spec(content, names)?;
        Ok(Self { spec: ServiceSpec::parse(&content), content })
    }
}

fn expand_spec(spec: &Value, names: &Names) -> Result<Value, String> {
    let mut spec = spec.clone();
    let Some(container) = path_mut(&mut spec, "TaskTemplate.ContainerSpec") else { return Ok(spec) };
    let replace = |value: &mut Value| {
        if let Value::String(text) = value {
            *text = expand(text, &names.0)?;
        }
        Ok::<_, String>(())
    };
    field_mut(container, "Hostname").map_or(Ok(()), replace)?;
    for variable in elements(field_mut(container, "Env")) {
        if let Some((name, value)) = variable.as_str().and_then(|text| text.split_once('=')) {
            *variable = format!("{name}={}", expand(value, &names.0)?).into();
        }
    }
    for mount in elements(field_mut(container, "Mounts")) {
        for name in ["Source", "Target"] {
            field_mut(mount, name).map_or(Ok(()), replace)?;
        }
        for name in ["VolumeOptions.Labels", "VolumeOptions.DriverConfig.Options"] {
            let options = path_mut(mount, name).and_then(Value::as_object_mut);
            options.into_iter().flat_map(|options| options.values_mut()).try_for_each(replace)?;
        }
    }
    Ok(spec)
}

fn elements(list: Option<&mut Value>) -> impl Iterator<Item = &mut Value> {
    list.and_then(Value::as_array_mut).into_iter().flatten()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn only_texts_of_the_container_are_expanded() {
        let member = serde_json::from_value(
            json!({ "id": NodeId::from_bytes([1; 16]), "address": "10.130.0.1:7946", "status": "ready", "since": "",
            "incarnation": 0, "self": false, "generation": 0, "labels": {}, "degraded": [], "hostname": "swarm1",
            "platform": { "os": "linux", "arch": "x86_64" } }),
        );
        let container = json!({
            "Env": ["NODE={{.Node.Hostname}}/{{.Node.Platform.OS}}", "{{.Node.ID}}", "A=b=c"], "hostname": "h{{.Task.Slot}}",
            "Args": ["{{.Task.Slot}}"],
            "Mounts": [{ "Source": "{{.Service.Name}}-{{.Task.Slot}}", "Target": "/data",
                "VolumeOptions": { "Labels": { "l": "{{.Task.ID}}" }, "DriverConfig": { "Options": { "o": "{{.Node.Hostname}}" } } } }],
        });
        let spec = json!({ "Name": "my.web", "TaskTemplate": { "ContainerSpec": container } });
        assert!(is_used(&spec) && check(&spec, &Labels::new()).is_ok());
        let names = Names::new(&ServiceSpec::parse(&spec), "s1", &member.unwrap(), "my.web.2.k94o");
        let expanded = expand_spec(&spec, &names).unwrap();
        let expected = json!({
            "Env": ["NODE=swarm1/linux", "{{.Node.ID}}", "A=b=c"], "hostname": "h2", "Args": ["{{.Task.Slot}}"],
            "Mounts": [{ "Source": "my.web-2", "Target": "/data",
                "VolumeOptions": { "Labels": { "l": "k94o" }, "DriverConfig": { "Options": { "o": "swarm1" } } } }],
        });
        assert_eq!(path(&expanded, "TaskTemplate.ContainerSpec"), &expected);
    }
}
