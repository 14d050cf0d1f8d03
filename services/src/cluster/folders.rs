//! What the tables say about the [local folders](crate::planner::homes::folders) of a service.

use gossipd::api::Member;
use gossipd::record::{Availability, NodeId, Status};

use super::{ListedTask, Tables};
use crate::model::document::Document;
use crate::model::protocol::Rules;
use crate::model::service::{Mode, ServiceSpec};
use crate::model::volumes::folders::{SLOT, normal_path};
use crate::model::volumes::known::Presence;
use crate::planner::homes::folders::{Folders, Paths, Surroundings};

/// A service among the others.
struct Around<'a>(&'a Tables, &'a Document);

/// Whether the tasks of a spec write to a path. One with a template may be any.
fn writes(spec: &ServiceSpec, path: &str) -> bool {
    let is_meant = |source: &str| source.contains("{{") || normal_path(source) == normal_path(path);
    !spec.is_job() && spec.paths_of_first_slot().any(is_meant)
}

impl Surroundings for Around<'_> {
    fn excludes(&self, node: NodeId) -> bool {
        self.0.excludes(self.1, node)
    }

    fn is_listed(&self, node: NodeId) -> bool {
        Presence::of(&self.0.members, node) != Presence::Gone
    }

    fn is_ready(&self, node: NodeId) -> bool {
        let is_active = |member: &Member| member.availability.is_none_or(|it| it == Availability::Active);
        self.0.members.get(node).is_some_and(|member| member.status.is_up() && is_active(member))
    }

    fn wants(&self, service: &str, path: &str) -> bool {
        service != self.1.name
            && self.0.services.named(service).is_some_and(|other| other.spec.wants_tasks() && writes(&other.spec, path))
    }

    fn is_written(&self, node: NodeId, path: &str) -> bool {
        self.0.tasks_on(node).any(|task| {
            let other = self.0.services.with_id(&task.service_id).filter(|other| other.id != self.1.id);
            task.record.state.has_begun()
                && task.record.data.folders.iter().any(|folder| normal_path(folder) == path)
                && other.is_some_and(|other| other.spec.wants_tasks() && !other.spec.is_job())
        })
    }

    fn earlier_singletons(&self, path: &str, nodes: &[NodeId]) -> usize {
        let Self(tables, own) = self;
        let is_earlier = |other: &Document| {
            other.spec.wants_tasks()
                && (other.created_ms, &other.id) < (own.created_ms, &own.id)
                && nodes.iter().any(|node| !tables.excludes(other, *node))
                && tables.paths(&other.id, &other.spec).is_some_and(|paths| !paths.has_run())
        };
        let singletons = tables
            .services
            .all()
            .filter(|other| matches!(other.spec.mode, Mode::Replicated(..=1)) && writes(&other.spec, path));
        singletons.filter(|other| own.spec.is_job() || is_earlier(other)).count()
    }
}

impl Tables {
    /// None: the service has no paths that decide where it starts.
    pub(crate) fn paths<'a>(&'a self, id: &str, spec: &'a ServiceSpec) -> Option<Paths<'a>> {
        spec.paths_of_first_slot().next()?;
        Paths::new(&self.volumes.machines, id, spec, self.has_current_agents())
    }

    pub(crate) fn folders(&self, document: &Document) -> Folders {
        let Some(paths) = self.paths(&document.id, &document.spec) else { return Folders::default() };
        // After an upgrade, an agent needs a moment to record its running tasks. An older record must not move them meanwhile.
        let is_unrecorded = |task: &ListedTask| {
            let record = &task.record;
            let has_paths = record.version == document.version || !record.data.folders.is_empty();
            let is_up = Presence::of(&self.members, task.node) == Presence::Up;
            record.slot == SLOT && record.state.has_begun() && has_paths && is_up && !paths.are_recorded_on(task.node)
        };
        if self.tasks().of_service(&document.id).any(is_unrecorded) {
            return Folders::default();
        }
        self.recorded_folders(document, &paths)
    }

    /// The same by the records of the machines alone.
    pub(crate) fn recorded_folders(&self, document: &Document, paths: &Paths<'_>) -> Folders {
        paths.folders(&Around(self, document))
    }

    /// Whether the constraints of a service rule a node out.
    pub(crate) fn excludes(&self, document: &Document, node: NodeId) -> bool {
        let placement = &document.spec.placement;
        let allows = |member: &&Member| placement.allows(member, Rules::of(document.rules));
        let present = || self.members.iter().filter(|member| member.status != Status::Left);
        match present().find(|member| member.id == node) {
            Some(member) => !allows(&member),
            // The labels of a removed node are unknown. Constraints that leave one node say where the task belongs.
            None => placement.has_constraints() && present().filter(allows).count() == 1,
        }
    }

    /// Whether a running task stays on its node, as its folder is there.
    pub(crate) fn stays_with_folder(&self, document: &Document, slot: u32, node: NodeId) -> bool {
        slot == SLOT && self.folders(document).home.is_some_and(|home| home.node == node)
    }
}
