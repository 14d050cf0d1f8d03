//! Keeps *twins* apart: two singletons that would run the same program on the same files. That happens when a user renames a service in a
//! stack file, and deploys without `--prune`. Two servers on the same files destroy them. Pure.
//!
//! A new service notes as its [rivals](Document::rivals) the services that are like it, and that its deploy has not written. Each write
//! that would let two rivals meet is refused. Within a deploy, the service waits instead: the client may write the other one next.
//!
//! Other services may share files, so the rule is narrow: a backup job has other arguments, and a sidecar has another image.

use std::collections::BTreeSet;

use gossipd::api::Member;
use gossipd::record::{NodeId, Status};
use gossipd_core::reserved::ALLOW_TWIN_LABEL;
use serde_json::Value;

use super::checks::Checked;
use super::{Cause, Refused};
use crate::cluster::Tables;
use crate::model::document::{Document, Spec as _, rival_name};
use crate::model::json::{entry, list, path, path_mut, text};
use crate::model::mutants::Mutant;
use crate::model::placement::TWIN_CONSTRAINT;
use crate::model::protocol::Rules;
use crate::model::service::{Mode, Mount, MountKind, ServiceSpec};
use crate::model::task::TaskName;
use crate::model::template::Names;
use crate::model::volumes::folders::{Kind, SLOT, normal_path};
use crate::model::volumes::lines::Fate;
use crate::planner::service::{Version, volumes};

/// The rivals that have room in the head of a service, the newest first.
const RIVALS_MAX: usize = 3;

/// The ids of the services that a run of `docker stack deploy` has written so far. None: the write is no part of such a run.
pub(crate) type Deploy<'a> = Option<&'a BTreeSet<String>>;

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

fn can_be_twin(spec: &ServiceSpec) -> bool {
    matches!(spec.mode, Mode::Replicated(..=1))
        && !spec.is_job()
        && spec.labels.get(ALLOW_TWIN_LABEL).is_none_or(|value| value != "true")
        && written(spec).next().is_some()
}

/// The mounts with data that matters.
fn written(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    spec.mounts.iter().filter(|mount| mount.may_keep_data() && !spec.is_cache(&mount.source))
}

/// A service with one of its specs.
#[derive(Clone, Copy)]
struct Writer<'a> {
    tables: &'a Tables,
    id: &'a str,
    spec: &'a ServiceSpec,
}

impl<'a> Writer<'a> {
    fn members(self) -> impl Iterator<Item = &'a Member> {
        self.tables.members.iter().filter(|member| member.status != Status::Left)
    }

    /// The source of a mount on a node.
    fn source(self, mount: &Mount, member: &Member) -> Option<String> {
        let task = TaskName { service: &self.spec.name, slot: "1", id: self.id }.to_string();
        let source = Names::new(self.spec, self.id, member, &task).expand(&mount.source).ok()?;
        Some(if mount.kind == MountKind::Bind { normal_path(&source) } else { source })
    }

    /// The mounts of both services at the same path in their containers.
    fn common_mounts(self, other: Self) -> impl Iterator<Item = (&'a Mount, &'a Mount)> {
        let pairs = written(self.spec).flat_map(move |own| written(other.spec).map(move |mount| (own, mount)));
        pairs.filter(|(own, mount)| normal_path(&own.target) == normal_path(&mount.target))
    }

    fn runs_on(self, node: NodeId) -> bool {
        self.tables.tasks().of_service(self.id).any(|task| task.node == node && task.record.state.has_begun())
    }

    /// The nodes on which it runs, has its data, or may get it.
    fn places(self) -> Vec<&'a Member> {
        let Self { tables, id, spec } = self;
        let volumes = volumes(id, spec, Version { number: 0, is_rollback: false, rules: Rules::LATEST });
        let last = volumes.as_ref().and_then(|it| it.last(&tables.volumes.machines, it.written.first()?, SLOT));
        let of_folders = || tables.paths(id, spec).filter(|_| !spec.has_shared_volumes())?.home();
        let home = last.filter(|last| last.fate == Fate::Kept).map(|last| last.node).or_else(of_folders);
        let allows = |member: &Member| spec.placement.allows(member, Rules::LATEST);
        let stays = self.members().any(|member| Some(member.id) == home && allows(member));
        let is_place =
            |member: &&Member| Some(member.id) == home || !stays && allows(member) || self.runs_on(member.id);
        self.members().filter(is_place).collect()
    }

    /// The volume or folder that both would write, and a node of the other service. `may_guess`: a path counts at which no agent has found
    /// anything yet. Many services mount `/etc/localtime` without `:ro`.
    fn meeting(self, other: Self, may_guess: bool) -> Option<(String, NodeId)> {
        let (machines, own_places) = (&self.tables.volumes.machines, self.places());
        let meets = |(own, mount): (&Mount, &Mount), there: &Member| {
            let name = other.source(mount, there)?;
            let kind_on = |node| machines.folder(node, &name).map(|folder| folder.kind);
            let is_shared = match (mount.kind, kind_on(there.id)) {
                (MountKind::Volume, _) => false,
                (MountKind::RemoteVolume, _) | (MountKind::Bind, Some(Kind::Network | Kind::Foreign)) => true,
                (MountKind::Bind, Some(Kind::NoFolder)) => return None,
                (MountKind::Bind, None) if machines.iter().any(|(node, _)| kind_on(node) == Some(Kind::Network)) => {
                    true
                }
                (MountKind::Bind, None) if !may_guess && !other.runs_on(there.id) => return None,
                (MountKind::Bind, _) => self.spec.has_shared_volumes() || other.spec.has_shared_volumes(),
            };
            let mut places = own_places.iter().filter(|member| is_shared || member.id == there.id);
            places.any(|member| self.source(own, member).as_ref() == Some(&name)).then_some((name, there.id))
        };
        let mut places = other.places();
        places.retain(|member| !Mutant::TwinsOnlyWhileRunning.is_active() || other.runs_on(member.id));
        places.sort_by_key(|member| !other.runs_on(member.id));
        self.common_mounts(other).find_map(|mounts| places.iter().find_map(|there| meets(mounts, there)))
    }
}

/// Lets a spec wait for another service, or for none.
fn set_wait(next: &mut Checked, other: Option<&str>) {
    if next.spec.awaited_twin() == other {
        return;
    }
    if let Some(all) = path_mut(&mut next.content, "TaskTemplate.Placement.Constraints").and_then(Value::as_array_mut) {
        all.retain(|constraint| !text(constraint).starts_with(TWIN_CONSTRAINT));
    }
    if let Some(other) = other
        && let Some(placement) = entry(&mut next.content, "TaskTemplate").and_then(|it| entry(it, "Placement"))
        && let Some(all) = entry(placement, "Constraints")
    {
        *all = list(all).iter().cloned().chain([format!("{TWIN_CONSTRAINT}{other}").into()]).collect();
    }
    next.spec = ServiceSpec::parse(&next.content);
}

/// Whether a service waits for one that has gone or rests. The planner lets its task wait for the end of that service's task.
pub(super) fn waits_in_vain(tables: &Tables, service: &Document) -> bool {
    service.spec.awaited_twin().is_some_and(|name| match tables.services.named(name) {
        Some(other) => !other.spec.wants_tasks(),
        None => !tables.services.has_name(name),
    })
}

/// Judges the next spec of the service with this id, and lets it wait if it has to. Returns the rivals of the service.
pub(super) fn judge(tables: &Tables, id: &str, next: &mut Checked, deploy: Deploy<'_>) -> Result<Vec<String>, Refused> {
    set_wait(next, None);
    let before = tables.services.with_id(id);
    let is_apart = |other: &Document| other.id != id && deploy.is_none_or(|written| !written.contains(&other.id));
    let mut rivals = before.map(|before| before.rivals.clone()).unwrap_or_default();
    rivals.retain(|rival| tables.services.all().any(|other| is_apart(other) && rival_name(&other.id) == rival));
    if !can_be_twin(&next.spec) {
        return Ok(rivals);
    }

    let own = Writer { tables, id, spec: &next.spec };
    let mut alike = Vec::from_iter(
        tables
            .services
            .all()
            .filter(|other| is_apart(other) && can_be_twin(&other.spec) && runs_same_program(next, other)),
    );
    alike.retain(|other| {
        let other = Writer { tables, id: &other.id, spec: &other.spec };
        let is_same = |(one, two), member| own.source(one, member) == other.source(two, member);
        own.common_mounts(other).any(|mounts| own.members().any(|member| is_same(mounts, member)))
    });
    alike.sort_by_key(|other| std::cmp::Reverse(other.created_ms));
    if before.is_none() {
        rivals = alike.iter().take(RIVALS_MAX).map(|other| rival_name(&other.id).to_owned()).collect();
    }

    let running = before.filter(|before| before.spec.wants_tasks());
    let was_waiting = before.is_some_and(|before| before.spec.awaited_twin().is_some());
    // A manager of 0.11.0 would end the wait with the next deploy.
    let is_open = running.is_none() && deploy.is_some() && tables.has_current_agents();
    let may_wait =
        |other: &Document| was_waiting || is_open && other.spec.membership.stack == next.spec.membership.stack;
    let is_rival = |other: &Document| match before {
        None => true,
        Some(_) if Mutant::TwinsOnlyWhileRunning.is_active() && !was_waiting => false,
        Some(_) => {
            rivals.iter().any(|it| it == rival_name(&other.id)) || other.rivals.iter().any(|it| it == rival_name(id))
        }
    };
    let meeting = |other: &Document| {
        let (spec, may_guess) = (tables.resolved(other), may_wait(other));
        let other = Writer { tables, id: &other.id, spec: &spec };
        // Two that meet already have to take the update that parts them.
        let has_met = running.is_some_and(|it| Writer { spec: &it.spec, ..own }.meeting(other, true).is_some());
        own.meeting(other, may_guess).filter(|_| !has_met)
    };
    let active = alike.iter().filter(|other| next.spec.wants_tasks() && other.spec.wants_tasks() && is_rival(other));
    let twin = active.filter_map(|other| Some((other, meeting(other)?))).min_by_key(|(other, _)| may_wait(other));
    match twin {
        None => {}
        Some((other, _)) if may_wait(other) => set_wait(next, Some(&other.name)),
        Some((other, (source, node))) => {
            let (name, former, node) = (&next.spec.name, &other.name, tables.host_name(node));
            return Err(Cause::Invalid.refuse(format!(
                "service {name} would be a second writer of {source}, on which service {former} runs the same program on {node}; if you have renamed the service, use 'docker stack deploy --prune', or run 'docker service rm {former}' first; if both can share the files, give {name} the label {ALLOW_TWIN_LABEL}=true"
            )));
        }
    }
    Ok(rivals)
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
