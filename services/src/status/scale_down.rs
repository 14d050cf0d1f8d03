//! What clients see of the last update while a service loses replicas.
//!
//! Docker's client returns at once if it reads `completed` after a write. A script that scales a database to 0 would then copy open files.
//! So no update is shown as completed until the surplus tasks have stopped, and the client waits as it does on a Swarm.
//! With no replica left, it waits for no task, so the answer to its question waits for those with data.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::timeout;

use super::Listing;
use super::update::{Progress, UpdateStatus};
use crate::cluster::{ListedTask, SharedTables, Tables};
use crate::model::document::{Document, Spec as _};
use crate::model::equality::replaces_tasks;
use crate::model::service::{Mode, ServiceSpec};

/// The time from a write to the stop signal, and from the kill to the record of the end.
const STOP_LAG: Duration = Duration::from_secs(5);

/// The longest grace period, in seconds, of the tasks with data that a service no longer wants. None: they have ended, or their nodes are down.
fn surplus_grace_s(tables: &Tables, reference: &str) -> Option<u64> {
    let service = tables.services.find(reference).filter(|service| !service.spec.is_job())?;
    let Mode::Replicated(replicas) = service.spec.mode else { return None };
    let writes = |task: &&ListedTask| {
        let is_up = tables.members.get(task.node).is_some_and(|member| member.status.is_up());
        task.record.slot > replicas && task.record.state.has_begun() && !task.record.data.is_none() && is_up
    };
    tables.tasks().of_service(&service.id).filter(writes).map(|task| task.record.data.grace_s).max()
}

/// Returns when these tasks have ended, or should have.
pub(crate) async fn await_surplus_writers(tables: &SharedTables, reference: &str) {
    let Some(grace_s) = surplus_grace_s(&tables.snapshot(), reference) else { return };
    let (limit, mut changes) = (Duration::from_secs(grace_s).saturating_add(STOP_LAG), tables.changes());
    let ended = async { drop(changes.wait_for(|tables| surplus_grace_s(tables, reference).is_none()).await) };
    let _ = timeout(limit, ended).await;
}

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
