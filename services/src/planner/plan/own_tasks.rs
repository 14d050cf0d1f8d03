//! The next step of each task of this node: the planner's rules 2, 3, 6, 18 and 19.

use super::substitutes::PROVISIONAL;
use super::{Action, Planner, Reason, STABLE_MS, Task};
use crate::model::mutants::Mutant;
use crate::model::service::Mode;
use crate::model::task::State;
use crate::planner::homes::Home;

/// Time from a claim to the start of its task, in milliseconds. Other nodes see the claim meanwhile. A task without data does not wait
/// if no other node can claim its place.
const CLAIM_MS: u64 = 100;
/// [`CLAIM_MS`] for a task that may create a volume: the services of a stack claim theirs one after the other, and may share it.
const VOLUME_CLAIM_MS: u64 = 500;
/// How long a task has to serve before another one gives way to it, in milliseconds.
const SERVING_MS: u64 = 100;

impl<'a> Planner<'a> {
    pub(super) fn keep_own(&mut self) {
        let me = self.view.me;
        for task in self.live.clone().into_iter().filter(|task| task.node == me) {
            let action = match task.state {
                _ if self.is_starting_fallback(task) => None,
                // The update goes on.
                State::Claimed if task.is_fallback => stop(task, Reason::ClaimLost),
                _ => self.next_step(task),
            };
            self.actions.extend(action);
        }
    }

    /// The other tasks in the place of this one.
    fn others<'b>(&'b self, task: &'b Task) -> impl Iterator<Item = &'b Task> + use<'a, 'b> {
        let is_global = self.service.mode == Mode::Global;
        self.in_slot(task.slot).filter(move |other| other.id != task.id && (!is_global || other.node == task.node))
    }

    /// Whether another node is ready to take the place of a task.
    fn has_successor(&self, task: &Task) -> bool {
        self.others(task)
            .any(|other| other.state == State::Claimed && other.is_ready && self.view.is_reached(other.node))
    }

    /// Whether a task has to end before the next task of its slot starts on another node.
    fn ends_first(&self, task: &Task) -> bool {
        let Self { view, service, .. } = self;
        // New constraints move all tasks at once. If these stopped first, the service would have none.
        let is_drain = || !self.stays(task) && (view.is_drained(task.node) || task.version == service.version);
        service.has_one_task_per_slot() || service.drain_stops_first && is_drain()
    }

    /// Whether another node has taken over while the node of a task was away.
    fn is_replaced(&self, task: &Task) -> bool {
        self.others(task).any(|other| self.gives_way(task, other) && self.stays(other))
    }

    pub(super) fn next_step(&self, task: &Task) -> Option<Action> {
        if self.service.job.is_some() && task.version < self.service.version {
            return stop(task, Reason::Outdated);
        }
        if self.is_done(task.slot) || self.view.is_complete && self.is_displaced(task) {
            return stop(task, Reason::Duplicate);
        }
        if let Mode::Replicated(replicas) = self.service.mode
            // Slot 0 is left from a stored service whose mode has changed from global to replicated.
            && (task.slot > replicas || task.slot == 0 && self.service.job.is_none())
        {
            return stop(task, Reason::Scaled);
        }
        if task.state.has_begun() && self.yields_port(task) {
            return stop(task, Reason::Outdated);
        }
        match task.state {
            State::Claimed => self.next_of_claimed(task),
            State::Running => self.next_of_running(task),
            State::Starting => self.next_of_starting(task),
            State::Shutdown | State::Complete | State::Failed => None,
        }
    }

    fn next_of_claimed(&self, task: &Task) -> Option<Action> {
        let Self { view, service, .. } = self;
        let wins = |other: &Task| match other.state {
            State::Claimed => view.is_up(other.node) && self.order(other) < self.order(task),
            _ => {
                let is_before = other.version >= task.version && other.rank <= task.rank;
                let stays = view.is_up(other.node) && self.stays(other);
                // Nothing may run beside the other one.
                stays && (is_before || service.has_one_task_per_slot())
            }
        };
        // A task that moves here to balance the nodes leaves the other one running until it serves.
        if self.others(task).any(wins) || !view.may_keep(service, task.node) || self.has_run(task.slot) {
            return stop(task, Reason::ClaimLost);
        }
        let home = self.find_homes(Some(task)).remove(&task.slot);
        // Its record names the data and the ports of its version, and the run that it would be.
        if (service.has_data() || service.runs_once || !self.has_free_ports(task.node))
            && task.version < service.version
            || !service.cuts.spare(task.slot, task.cut)
            || home.as_ref().is_some_and(|home| !home.allows(task.node))
        {
            return stop(task, Reason::ClaimLost);
        }
        let may_create = home.is_some_and(|home| !matches!(home, Home::Own(_)));
        let has_no_rival = service.mode == Mode::Global || service.eligible.len() == 1;
        let must_wait = !has_no_rival || service.has_data() || service.is_pinned || service.is_exclusive;
        if must_wait && !self.has_lasted(task, if may_create { VOLUME_CLAIM_MS } else { CLAIM_MS }) {
            return None;
        }
        let id = task.id.clone();
        let must_wait = self.others(task).any(|other| other.state != State::Claimed && self.ends_first(other));
        // While a substitute is only claimed, the original may return and stay.
        let is_substitute = service.runs_alone && (task.rank > 0 || task.rank == PROVISIONAL);
        if (service.is_exclusive || must_wait || is_substitute) && !task.is_ready {
            return Some(Action::Prepare { task: id });
        }
        let is_free = self.earlier_writer(task).is_none() && (!service.has_data() || self.may_fill(task.slot));
        (is_free && (!must_wait || Mutant::StartsBesideWriter.is_active())).then_some(Action::Start { task: id })
    }

    /// A task that does not serve yet holds up no update, which may be what cures it.
    fn next_of_starting(&self, task: &Task) -> Option<Action> {
        // The successor may never serve: its engine may hang.
        if self.ends_first(task) && !self.stays(task) && self.has_successor(task) {
            return stop(task, Reason::Moved);
        }
        if self.service.runs_alone && self.is_replaced(task) {
            return stop(task, Reason::Duplicate);
        }
        let is_due = self.is_outdated(task) && self.may_update(task) && !self.waits(task.slot);
        if is_due { stop(task, Reason::Outdated) } else { None }
    }

    fn next_of_running(&self, task: &Task) -> Option<Action> {
        let service = self.service;
        let others = || self.others(task);
        let serving = |other: &&Task| self.serves(other) && self.stays(other);
        if !self.stays(task) {
            let is_replaced = others().filter(serving).any(|other| self.has_served(other, SERVING_MS));
            let is_excluded = service.eligible.is_empty() && task.version == service.version;
            // Nothing else may run beside it, so it makes room for one that is ready to take its place.
            let has_substitute = service.runs_alone && self.is_replaced(task);
            let makes_room = self.ends_first(task) && self.has_successor(task) || has_substitute;
            let is_global = service.mode == Mode::Global;
            let may_stop = is_replaced || is_global || is_excluded || makes_room || Mutant::DrainsAtOnce.is_active();
            return if may_stop { stop(task, Reason::Moved) } else { None };
        }
        let is_beaten = |other: &Task| {
            let is_return = task.rank > other.rank && task.version == other.version;
            let after = if is_return && other.rank == 0 { STABLE_MS } else { SERVING_MS };
            (self.order(other) < self.order(task) || Mutant::BothGiveWay.is_active()) && self.has_served(other, after)
        };
        let must_end = service.has_one_task_per_slot() && self.is_replaced(task);
        let is_provisional = service.runs_alone && task.rank == PROVISIONAL;
        if must_end
            || !is_provisional && others().filter(serving).any(is_beaten) && !Mutant::NeitherGivesWay.is_active()
        {
            return stop(task, Reason::Duplicate);
        }
        let is_outdated = task.version < service.version;
        if is_outdated && task.runs.is_some() && task.runs == service.runs {
            return Some(Action::Keep { task: task.id.clone() });
        }
        // The new version has run elsewhere, while this node was away.
        if is_outdated && self.has_run(task.slot) {
            return stop(task, Reason::Outdated);
        }
        let is_updated = others().any(|other| other.version > task.version);
        (is_outdated && !is_updated && self.may_update(task) && self.may_restart(task))
            .then(|| Action::Update { task: task.id.clone() })
    }
}

fn stop(task: &Task, reason: Reason) -> Option<Action> {
    Some(Action::Stop { task: task.id.clone(), reason })
}
