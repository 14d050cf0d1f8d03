//! Refuses the *twin* of a singleton: a new singleton that would run the same program on the same files. That happens when a user renames a
//! service in a stack file, and deploys without `--prune`. Two servers on the same files destroy them. Pure.
//!
//! Other services may share files, so the rule is narrow: a backup job has other arguments, and a sidecar has another image.

use std::collections::BTreeSet;

use gossipd::api::Member;
use gossipd::record::Status;
use gossipd_core::reserved::ALLOW_TWIN_LABEL;

use super::checks::Checked;
use super::{Cause, Refused};
use crate::cluster::{ListedTask, Tables};
use crate::model::document::Document;
use crate::model::json::{list, path};
use crate::model::protocol::Rules;
use crate::model::service::{Mount, MountKind, ServiceSpec};
use crate::model::task::TaskName;
use crate::model::template::Names;
use crate::model::volumes::folders::{Kind, normal_path};

/// The name of an image without its tag, its digest and the default registry.
fn repository(image: &str) -> &str {
    let name = image.split_once('@').map_or(image, |(name, _)| name);
    let name = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name);
    let name = name.strip_prefix("docker.io/").unwrap_or(name);
    name.strip_prefix("library/").unwrap_or(name)
}

fn runs_same_program(new: &Checked, other: &Document) -> bool {
    let is_same = |name: &str| {
        let words = |content| list(path(content, &format!("TaskTemplate.ContainerSpec.{name}")));
        words(&new.content) == words(&other.content)
    };
    repository(&new.spec.image) == repository(&other.spec.image) && is_same("Command") && is_same("Args")
}

fn allows_twin(spec: &ServiceSpec) -> bool {
    spec.labels.get(ALLOW_TWIN_LABEL).is_some_and(|value| value == "true")
}

/// The mounts with data that matters.
fn written(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    spec.mounts.iter().filter(|mount| mount.may_keep_data() && !spec.is_cache(&mount.source))
}

/// The source of a mount for one task.
fn source(mount: &Mount, names: &Names) -> Option<String> {
    let source = names.expand(&mount.source).ok()?;
    Some(if mount.kind == MountKind::Bind { normal_path(&source) } else { source })
}

/// The volume or folder of a running task that the new service with this id would write, too.
fn common_source(
    tables: &Tables,
    (id, new): (&str, &ServiceSpec),
    other: &Document,
    task: &ListedTask,
) -> Option<String> {
    let running = tables.resolved(other);
    let names = Names::new(&running, &other.id, tables.members.get(task.node)?, &task.name);
    let new_task = TaskName { service: &new.name, slot: "1", id }.to_string();
    let is_eligible = |member: &&Member| member.status != Status::Left && new.placement.allows(member, Rules::LATEST);

    written(&running).find_map(|mount| {
        let name = source(mount, &names)?;
        let is_shared = match (mount.kind, tables.volumes.machines.folder(task.node, &name).map(|folder| folder.kind)) {
            (MountKind::Volume, _) => false,
            (MountKind::RemoteVolume, _) | (MountKind::Bind, Some(Kind::Network | Kind::Foreign)) => true,
            // Many services mount `/etc/localtime` without `:ro`.
            (MountKind::Bind, Some(Kind::NoFolder)) => return None,
            (MountKind::Bind, _) => running.has_shared_volumes() || new.has_shared_volumes(),
        };
        let mut nodes = tables.members.iter().filter(is_eligible).filter(|member| is_shared || member.id == task.node);
        let would_write = |member: &Member| {
            let names = Names::new(new, id, member, &new_task);
            let mut at_same_path = written(new).filter(|own| normal_path(&own.target) == normal_path(&mount.target));
            at_same_path.any(|own| source(own, &names).as_ref() == Some(&name))
        };
        nodes.any(would_write).then_some(name)
    })
}

/// `listed`: see [`Submitted::listed`](super::checks::Submitted::listed).
pub(super) fn check(
    tables: &Tables,
    id: &str,
    new: &Checked,
    listed: Option<&BTreeSet<String>>,
) -> Result<(), Refused> {
    if !new.spec.is_singleton() || allows_twin(&new.spec) || written(&new.spec).next().is_none() {
        return Ok(());
    }
    // Both are in one stack file, so the user wants both.
    let is_of_same_deploy = |other: &Document| {
        other.spec.membership.stack == new.spec.membership.stack && listed.is_some_and(|ids| !ids.contains(&other.id))
    };

    for other in tables.services.all() {
        if !other.spec.is_singleton()
            || allows_twin(&other.spec)
            || is_of_same_deploy(other)
            || !runs_same_program(new, other)
        {
            continue;
        }
        for task in tables.tasks().of_service(&other.id).filter(|task| task.record.state.has_begun()) {
            let Some(source) = common_source(tables, (id, &new.spec), other, task) else { continue };
            let (name, former, node) = (&new.spec.name, &other.name, tables.host_name(task.node));
            return Err(Cause::Invalid.refuse(format!(
                "service {name} would be a second writer of {source}, on which service {former} runs the same program on {node}; if you have renamed the service, use 'docker stack deploy --prune', or run 'docker service rm {former}' first; if both can share the files, give {name} the label {ALLOW_TWIN_LABEL}=true"
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_is_the_same_with_any_tag_or_digest() {
        for image in ["postgres", "postgres:16", "docker.io/library/postgres:15@sha256:ab", "postgres@sha256:ab"] {
            assert_eq!(repository(image), "postgres");
        }
        assert_eq!(["host:5000/pg", "host:5000/pg:1"].map(repository), ["host:5000/pg"; 2]);
    }
}
