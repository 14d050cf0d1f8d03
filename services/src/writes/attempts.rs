//! What a write that replaces no task means for an update that has not ended. Pure.
//!
//! Each attempt at an update is a version of its service, and failures count for their version only. So a retry is a new version with the
//! same spec. The agents keep the tasks that already run it.

use serde_json::Value;

use crate::cluster::view::ViewData;
use crate::cluster::{ListedTask, Tables};
use crate::model::document::Document;
use crate::model::past::Run;
use crate::model::service::{Mode, OnFailure};
use crate::model::task::State;
use crate::planner::plan::{Service, is_halted};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    /// The write is an ordinary change.
    Unrelated,
    /// The write repeats an update that may still be rolled back.
    Repeated,
    /// The update has failed, and gets a further attempt.
    Retried,
    /// The update has failed, but a further attempt would run a finished task again.
    StaysPaused,
}

impl Attempt {
    /// `content`: the new spec, which has the same tasks as the present spec.
    pub(super) fn of(tables: &Tables, document: &Document, content: &Value) -> Self {
        if document.version <= document.created_ms || tables.past(document).updated_ms.is_some() {
            return Self::Unrelated;
        }
        let planner = ViewData::of(tables);
        let service = planner.planned(tables, document);
        if is_halted(planner.view(), &service) {
            if has_finished_task(tables, &service) { Self::StaysPaused } else { Self::Retried }
        } else if service.on_failure == OnFailure::Rollback && *content == document.content {
            Self::Repeated
        } else {
            Self::Unrelated
        }
    }

    /// What the user has to know.
    pub(super) fn warning(self, name: &str) -> Option<String> {
        (self == Self::StaysPaused).then(|| {
            format!(
                "the update of {name} stays paused, as a further attempt would run finished tasks again; to run all tasks again, use 'docker service update --force {name}'"
            )
        })
    }
}

/// Whether the present spec has not shown that it works: its update is paused, or has not replaced all old tasks. The previous spec is
/// then the last good one.
pub(super) fn is_unproven(tables: &Tables, document: &Document) -> bool {
    let is_open = document.version > document.created_ms && tables.past(document).updated_ms.is_none();
    if !is_open || document.previous.is_none() || document.spec.is_job() || document.spec.mode == Mode::Replicated(0) {
        return false;
    }

    let is_up = |task: &&ListedTask| tables.members.get(task.node).is_some_and(|member| member.status.is_up());
    let records = || tables.tasks().of_service(&document.id).filter(is_up).map(|task| &task.record);
    let has_old = records().any(|record| record.version < document.version && record.state.is_live());
    let works = records()
        .any(|record| record.version == document.version && matches!(record.state, State::Running | State::Complete));
    let planner = ViewData::of(tables);
    has_old || !works || is_halted(planner.view(), &planner.planned(tables, document))
}

/// Whether a task of the present version has done its work, or has been the only run of its slot. A new version knows of no runs.
fn has_finished_task(tables: &Tables, service: &Service) -> bool {
    if service.restart.after_success {
        return false;
    }
    let own = || tables.tasks().of_service(&service.id).filter(|task| task.record.version == service.version);
    let has_run = |ListedTask { record, .. }: &ListedTask| {
        record.state == State::Complete || service.runs_once && (record.state.has_begun() || record.container.is_some())
    };
    // Only its record tells that a failed task has had no container, for example for lack of its image.
    let may_have_run = |(slot, run): (&u32, &Run)| {
        *run != Run::Failed || !own().any(|task| task.record.slot == *slot && task.record.state == State::Failed)
    };
    own().any(has_run) || service.past.runs.0.iter().any(may_have_run)
}
