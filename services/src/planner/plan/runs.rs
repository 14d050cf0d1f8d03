//! The planner's rules 7 and 13: which slots have run, and get no further task.

use gossipd::record::NodeId;

use super::{Planner, Service, Task, View};
use crate::model::mutants::Mutant;
use crate::model::past::{Past, Run};
use crate::model::service::Mode;
use crate::model::task::State;

/// What is stored about a service, with what the records of its tasks add.
pub(crate) fn past(view: View<'_>, service: &Service) -> Past {
    let is_ignored = Mutant::IgnoresCompletions.is_active();
    let mut past = if is_ignored { Past::of(service.version, &service.cuts) } else { service.past.clone() };
    if service.mode != Mode::Global && !service.restart.after_success {
        let own = view.tasks.of_service(&service.id);
        own.filter_map(|task| Some((task.slot, service.run_of(task)?)))
            .for_each(|(slot, run)| past.runs.add(slot, run));
    }
    past
}

impl Service {
    /// What the record of a task says about the run of its slot, if that ends further tasks.
    pub(super) fn run_of(&self, task: &Task) -> Option<Run> {
        let is_present = task.version == self.version && self.cuts.spare(task.slot, task.cut) && !task.is_move;
        match task.state {
            _ if !is_present => None,
            State::Complete => Some(Run::Complete),
            _ if !self.runs_once => None,
            State::Failed => Some(Run::Failed),
            _ => task.has_container.then_some(Run::Begun),
        }
    }
}

impl Planner<'_> {
    /// Whether a slot of a replicated service gets no further task, whatever records it has.
    pub(super) fn has_run(&self, slot: u32) -> bool {
        match self.past.run(slot) {
            Some(Run::Complete) => true,
            Some(Run::Begun | Run::Failed) => self.service.runs_once,
            None => false,
        }
    }

    /// Whether the work of a slot of a job is done.
    pub(super) fn is_done(&self, slot: u32) -> bool {
        self.service.job.is_some() && self.past.run(slot) == Some(Run::Complete)
    }

    /// The same as [`Self::has_run`] for a node of a global service. That node stores its own records.
    pub(super) fn has_run_on(&self, node: NodeId) -> bool {
        let Self { view, service, .. } = self;
        let is_run = |task: &Task| task.node == node && service.run_of(task).is_some();
        service.runs_once && view.tasks.of_service(&service.id).any(is_run)
    }

    /// Whether a task is the only run of its slot. No other task could take its place.
    pub(super) fn runs_to_its_end(&self, task: &Task) -> bool {
        let service = self.service;
        service.runs_once
            && task.state.has_begun()
            && task.version == service.version
            && service.eligible.contains(&task.node)
    }
}
