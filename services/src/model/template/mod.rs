//! Templates in the spec of a service, such as `{{.Node.Hostname}}` ([`syntax`]), and in configs and secrets.
//!
//! In specs, they stand in the values of environment variables, in the host name, and in mounts. The node that runs a task expands them, once: a
//! `{{` in a value stays as it is. Each object has one [`budget`].

mod budget;
mod bytes;
mod expansion;
mod functions;
mod preview;
mod syntax;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use gossipd::api::Member;
use gossipd::record::NodeId;
use serde_json::{Map, Value, json};

#[cfg(test)]
pub(crate) use self::budget::SPENT;
use self::budget::{Budget, NAME_STEPS, NAME_TEXT_BYTES};
use self::expansion::expand;
use self::functions::OF_FILES;
use super::document::Spec as _;
use super::json::{field, field_mut, path, path_mut};
use super::service::ServiceSpec;
use super::task::TaskName;

/// Parts of a `ContainerSpec` that may have templates.
const PARTS: [&str; 3] = ["Env", "Hostname", "Mounts"];

/// The [weights](weight) of the named volumes of all slots of a service, at most.
const VOLUMES_WEIGHT_MAX: usize = 200_000;

/// Texts by name.
type Labels = BTreeMap<String, String>;

/// What the templates of one task can name.
#[derive(Debug)]
pub(crate) struct Names(Value);

impl Names {
    /// `task`: the name of the task, `SERVICE.SLOT.ID`.
    pub(crate) fn new(spec: &ServiceSpec, service_id: &str, member: &Member, task: &str) -> Self {
        let platform =
            member.platform.as_ref().map_or(("", ""), |platform| (platform.os.as_str(), platform.arch.as_str()));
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

    /// Expands the texts of the configs and secrets of a task, each with what people call it. They can also name variables and the task's
    /// other `files`: its configs and its secrets, by their targets.
    ///
    /// # Errors
    /// A template is invalid, or all of them compute too much.
    pub(crate) fn expand_files<'a>(
        &self,
        spec: &ServiceSpec,
        files: &[BTreeMap<String, Vec<u8>>; 2],
        texts: impl Iterator<Item = (&'a str, &'a [u8])>,
    ) -> Result<Vec<Vec<u8>>, String> {
        let as_text = |(target, data): (&String, &Vec<u8>)| (target.clone(), bytes::to_text(data));
        let [configs, secrets] = files.each_ref().map(|files| files.iter().map(as_text).collect::<Labels>());
        let variables = spec.env.iter().filter_map(|text| text.split_once('='));
        let variables: Map<_, _> = variables.map(|(name, value)| (name.to_owned(), value.into())).collect();
        let (mut names, mut budget) = (self.0.clone(), Budget::of_object());
        if let Some(names) = names.as_object_mut() {
            names.insert(OF_FILES.to_owned(), json!({ "env": variables, "config": configs, "secret": secrets }));
        }
        let mut expand = |text| expand(&bytes::to_text(text), &names, &mut budget).map(|text| bytes::from_text(&text));
        texts.map(|(what, text)| expand(text).map_err(|error| format!("{what}: {error}"))).collect()
    }

    /// Expands a host name, or the source of a mount.
    ///
    /// # Errors
    /// A template is invalid, or computes too much.
    pub(crate) fn expand(&self, name: &str) -> Result<String, String> {
        let mut budget = Budget::of_name();
        if name.len() > NAME_TEXT_BYTES && name.contains("{{") {
            return Err(budget.refusal());
        }
        expand(name, &self.0, &mut budget)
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

/// A text without the error of [`Names::expand_files`], `secret NAME: ...`, which quotes that secret, or a value that a config has read.
///
/// The form of that error must stay: in the record of a task of gossipd 0.10.0, nothing else tells that it has to be hidden.
pub(crate) fn without_template(what: &str) -> String {
    let mut kept = Vec::new();
    for part in what.split(": ") {
        let names_file =
            |last: &&str| matches!(last.split_once(' '), Some(("secret" | "config", name)) if !name.contains(' '));
        if kept.last().is_some_and(names_file) {
            return format!("{} cannot be prepared", kept.join(": "));
        }
        kept.push(part);
    }
    what.to_owned()
}

/// Checks the templates of a spec.
///
/// # Errors
/// The first invalid one, and why.
pub(super) fn check(spec: &Value, labels: &Labels) -> Result<(), String> {
    if is_used(spec) { expand_spec(spec, &Names::samples(labels)).map(drop) } else { Ok(()) }
}

/// Whether a text may be another one on each node.
pub(crate) fn reads_node(text: &str) -> bool {
    text.contains("{{") && syntax::parse(text).is_ok_and(|template| template.reads_node)
}

/// Whether a text may depend on the labels of the service.
pub(crate) fn reads_labels(text: &str) -> bool {
    syntax::parse(text).is_ok_and(|template| template.reads_labels)
}

/// What the planner spends on the name of a volume for one slot. Without a loop, a template has fewer steps than bytes.
fn weight(source: &str) -> usize {
    if !source.contains("{{") {
        5
    } else if syntax::parse(source).is_ok_and(|template| template.has_loop) {
        10 * NAME_STEPS
    } else {
        source.len()
    }
}

/// Checks that the planner can look at these named volumes for so many slots.
///
/// # Errors
/// They are too many.
pub(super) fn check_volumes<'a>(sources: impl Iterator<Item = &'a str>, slots: u32) -> Result<(), String> {
    match VOLUMES_WEIGHT_MAX.checked_div(sources.map(weight).sum()) {
        Some(slots_max) if slots as usize > slots_max => {
            Err(format!("with these named volumes, up to {slots_max} replicas are possible"))
        }
        _ => Ok(()),
    }
}

/// Checks the text of a config or a secret, whose values are known only when a task starts.
///
/// # Errors
/// The first template with which no task could start, and why; or the text computes too much.
pub(crate) fn check_text(text: &str) -> Result<(), String> {
    let (names, mut budget) = (Names::samples(&Labels::new()).0, Budget::of_object());
    preview::check(&syntax::parse(text)?.nodes, &names, &mut budget)?;
    let (mut names, mut budget) = (names, Budget::of_object());
    if let Some(names) = names.as_object_mut() {
        names.insert(OF_FILES.to_owned(), json!({ "env": {} }));
    }
    expand(text, &names, &mut budget).map(drop).or_else(|error| if budget.is_spent { Err(error) } else { Ok(()) })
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
    let mut budget = Budget::of_object();
    replace_texts(spec, &mut |text, is_name| {
        let expanded = expand(text, &names.0, &mut budget)?;
        if is_name { names.expand(text) } else { Ok(expanded) }
    })
}

/// Gives a text its replacement. The flag says whether the text is a host name, or the source of a mount.
type Replace<'a> = dyn FnMut(&str, bool) -> Result<String, String> + 'a;

/// Replaces each text that may have templates.
fn replace_texts(spec: &Value, expand: &mut Replace<'_>) -> Result<Value, String> {
    let mut spec = spec.clone();
    let Some(container) = path_mut(&mut spec, "TaskTemplate.ContainerSpec") else { return Ok(spec) };
    for variable in elements(field_mut(container, "Env")) {
        if let Some((name, value)) = variable.as_str().and_then(|text| text.split_once('=')) {
            *variable = format!("{name}={}", expand(value, false)?).into();
        }
    }
    let mut replace = |value: Option<&mut Value>, is_name| {
        if let Some(Value::String(text)) = value {
            *text = expand(text, is_name)?;
        }
        Ok::<_, String>(())
    };
    replace(field_mut(container, "Hostname"), true)?;
    for mount in elements(field_mut(container, "Mounts")) {
        replace(field_mut(mount, "Source"), true)?;
        replace(field_mut(mount, "Target"), false)?;
        for name in ["VolumeOptions.Labels", "VolumeOptions.DriverConfig.Options"] {
            let options = path_mut(mount, name).and_then(Value::as_object_mut);
            options
                .into_iter()
                .flat_map(|options| options.values_mut())
                .try_for_each(|option| replace(Some(option), false))?;
        }
    }
    Ok(spec)
}

fn elements(list: Option<&mut Value>) -> impl Iterator<Item = &mut Value> {
    list.and_then(Value::as_array_mut).into_iter().flatten()
}
