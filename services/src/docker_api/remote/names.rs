//! Which task a client means by the name of a container, and what it has to use for a command that reaches no task.

use crate::cluster::{ListedTask, Tables};
use crate::docker_api::refusal::{Refusal, refuse};
use crate::model::attached::SHORT_ID_CHARS;
use crate::model::task::TaskName;
use crate::model::volumes::known::Presence;

/// Commands that work only on the node of a container.
const LOCAL_COMMANDS: [&str; 4] = ["logs", "restart", "kill", "stop"];
/// Tasks in one message, at most.
const NAMES_MAX: usize = 5;

/// The reference and the verb of a request for one of the [`LOCAL_COMMANDS`].
pub(super) fn local_command(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix("/containers/")?.split_once('/').filter(|(_, verb)| LOCAL_COMMANDS.contains(verb))
}

/// `SERVICE.SLOT`, or `SERVICE.HOSTNAME` for the task of a global service.
fn short_name(tables: &Tables, task: &ListedTask) -> String {
    let TaskName { service, slot, .. } = TaskName::parse(&task.name);
    if task.record.slot == 0 {
        format!("{service}.{}", tables.host_name(task.node))
    } else {
        format!("{service}.{slot}")
    }
}

/// The running tasks that a client may mean.
fn matching<'a>(tables: &'a Tables, reference: &str) -> Vec<&'a ListedTask> {
    let running =
        || tables.tasks().iter().filter(|task| task.record.state.has_begun() && task.record.container.is_some());
    let is_id = |id: &str| reference.len() >= SHORT_ID_CHARS && id.starts_with(reference);
    let is_meant = |task: &&ListedTask| {
        let TaskName { service, slot, id } = TaskName::parse(&task.name);
        task.name == reference
            || reference.rsplit_once('.') == Some((service, slot))
            || reference.starts_with(service) && short_name(tables, task) == reference
            || is_id(id)
            || task.record.container.as_deref().is_some_and(is_id)
    };
    let mut found = Vec::from_iter(running().filter(is_meant));
    if found.is_empty() {
        found.extend(running().filter(|task| task.service_name == reference));
    }
    // The record of a node that is down is old news if the slot has another task.
    let is_up = |task: &&ListedTask| Presence::of(&tables.members, task.node) == Presence::Up;
    let served = Vec::from_iter(found.iter().copied().filter(is_up).map(|task| TaskName::parse(&task.name)));
    found.retain(|task| is_up(task) || !served.iter().any(|other| other.shares_slot(TaskName::parse(&task.name))));
    found
}

/// Whether `docker inspect` finds a service or a task by this reference. It asks for a container first, with the same request as
/// `docker exec`.
fn names_object(tables: &Tables, reference: &str) -> bool {
    tables.services.find(reference).is_some()
        || tables.tasks().iter().any(|task| TaskName::parse(&task.name).id.starts_with(reference))
}

/// The task for a request whose path ends with `verb`. None: the reference means no task.
pub(super) fn find<'a>(tables: &'a Tables, reference: &str, verb: &str) -> Option<Result<&'a ListedTask, Refusal>> {
    let found = matching(tables, reference);
    let task @ ListedTask { name, service_name, .. } = *found.first()?;
    let (node, short) = (tables.host_name(task.node), short_name(tables, task));
    let missing = |status, advice: String| Err(refuse(status, format!("No such container: {reference}: {advice}")));
    Some(match verb {
        "json" if names_object(tables, reference) => {
            missing(404, format!("this names a service or a task; name its container, such as {short}"))
        }
        // The client has just inspected the container. Version 20.10 would replace the text of a 404.
        "logs" => missing(
            409,
            format!("task {short} runs on {node}; for its output: docker service logs {}", TaskName::parse(name).id),
        ),
        _ if LOCAL_COMMANDS.contains(&verb) => {
            let all = format!("to replace all tasks: docker service update --force {service_name}");
            missing(404, format!("task {short} runs on {node}; there: docker {verb} {name}; {all}"))
        }
        _ if found.len() == 1 => Ok(task),
        _ => {
            let names = found.iter().map(|task| format!("{} on {}", task.name, tables.host_name(task.node)));
            let (names, more) =
                (Vec::from_iter(names.take(NAMES_MAX)).join(", "), if found.len() > NAMES_MAX { ", ..." } else { "" });
            Err(refuse(409, format!("{reference} has several tasks at present: name one of {names}{more}")))
        }
    })
}
