//! What clients see of the last update while a service loses replicas.
//!
//! Docker's client returns at once if it reads `completed` after a write. A script that scales a database to 0 would then copy open files.
//! So no update is shown as completed until the surplus tasks have stopped, and the client waits as it does on a Swarm.

use std::collections::BTreeSet;

use super::Listing;
use super::update::{Progress, UpdateStatus};
use crate::cluster::ListedTask;
use crate::model::document::{Document, Spec as _};
use crate::model::equality::replaces_tasks;
use crate::model::service::{Mode, ServiceSpec};

impl Listing {
    /// The `UpdateStatus` of a service that is no job.
    pub(super) fn update_status(&self, document: &Document, mut progress: Progress<'_>) -> Option<UpdateStatus> {
        let (Mode::Replicated(replicas), Some(previous)) = (document.spec.mode, &document.previous) else {
            return progress.status(document);
        };
        // After a rollback, the client waits for the tasks in any case.
        if document.is_rollback {
            return progress.status(document);
        }

        // Comparing specs is slow, and most services have neither surplus tasks nor tasks on down nodes.
        let starts_update = || replaces_tasks(previous, &document.content, &|name| self.tables.network_id(name));
        let has_lowered = || matches!(ServiceSpec::parse(previous).mode, Mode::Replicated(before) if before > replicas);

        // The client would wait for these slots until their nodes are back, although they are no part of a scale-down.
        let stranded = self.stranded_slots(&progress, replicas);
        if stranded > 0 && progress.service.past.updated_ms.is_some() && has_lowered() && !starts_update() {
            progress.wanted = progress.wanted.saturating_sub(stranded);
        }

        let status = progress.status(document)?;
        let is_surplus = |task: &&ListedTask| task.record.slot > replicas && may_run(task) && self.counts(task);
        if status.completed_ms.is_none() || !progress.all.iter().any(is_surplus) {
            Some(status)
        } else if starts_update() {
            // This includes a scale-down of a paused update, which is a further attempt at that update.
            Some(UpdateStatus::in_progress())
        } else if has_lowered() {
            None
        } else {
            Some(status)
        }
    }

    /// The number of wanted slots whose only live tasks are on nodes that are down.
    fn stranded_slots(&self, progress: &Progress<'_>, replicas: u32) -> usize {
        let live = || progress.all.iter().filter(|task| task.record.state.is_live() && task.record.slot <= replicas);
        let mut slots: BTreeSet<_> =
            live().filter(|task| !self.is_up(task.node)).map(|task| task.record.slot).collect();
        for task in live().filter(|task| self.is_up(task.node)) {
            slots.remove(&task.record.slot);
        }
        slots.len()
    }
}

/// Whether the container of a task may still run. A task without data frees its slot when it begins to stop, so its state does not tell.
fn may_run(ListedTask { record, .. }: &ListedTask) -> bool {
    record.state.has_begun() || record.is_stopping && record.leaving.is_some()
}
