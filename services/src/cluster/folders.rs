//! What the tables say about the [local folders](crate::planner::homes::folders) of a service.

use gossipd::api::Member;
use gossipd::record::{NodeId, Status};

use super::{ListedTask, Tables};
use crate::model::document::Document;
use crate::model::protocol::Rules;
use crate::model::service::Mode;
use crate::model::volumes::folders::SLOT;
use crate::model::volumes::known::Presence;
use crate::planner::homes::folders::{Folders, Paths};

impl Tables {
    pub(crate) fn folders(&self, document: &Document) -> Folders {
        let Some(paths) = Paths::new(&self.volumes.machines, &document.id, &document.spec) else {
            return Folders::default();
        };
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
        let has_ended = |name: &str| {
            let service = self.services.find(name).filter(|service| service.name == name);
            service.is_none_or(|service| service.spec.mode == Mode::Replicated(0))
        };
        paths.folders(|node| self.excludes(document, node), has_ended)
    }

    /// Whether the constraints of a service rule a node out.
    fn excludes(&self, document: &Document, node: NodeId) -> bool {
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
