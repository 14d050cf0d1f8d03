//! The planner's rule 22: while an update is held up, a slot that it has not replaced goes on with the former spec.
//!
//! A second planner plans these slots as the former service, so the constraints, ports and volumes of that spec apply.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;

use super::update::Place;
use super::{Action, Assigned, Planner, Reason, STABLE_MS, Service, Task, View};
use crate::model::service::{Mode, OnFailure};
use crate::model::task::State;

/// How long a new task may take to serve until its update counts as stuck, in milliseconds. An update that is only slow loses nothing by
/// that: it replaces a restarted task in its turn.
const STUCK_MS: u64 = 10_000;

/// The previous spec of a service whose update has not ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Former {
    /// With the version of its latest task, and the present number of replicas.
    pub(crate) service: Service,
    /// See [`Task::runs`].
    pub(crate) runs: u64,
    /// A secret, a config or a network of that spec is gone, so its slots wait.
    pub(crate) is_incomplete: bool,
}

/// The slots that stay with the former spec. Those of a global service come with their nodes.
pub(crate) fn fallbacks(view: View<'_>, service: &Service) -> Vec<(u32, Option<NodeId>)> {
    Planner::new(view, service).fallbacks().iter().map(|place| (place.slot, place.node)).collect()
}

impl Former {
    /// Whether a task of the service has started with this spec.
    pub(super) fn has(&self, task: &Task) -> bool {
        let has_started = task.has_container || task.is_fallback;
        task.runs == Some(self.runs) && task.version <= self.service.version && has_started && !task.is_move
    }

    /// Whether the program of a later spec may have run. It may have migrated the data.
    pub(super) fn is_followed_by(&self, task: &Task) -> bool {
        task.version > self.service.version && task.runs != Some(self.runs) && task.may_have_run
    }

    /// Whether the last task of a slot is worth a restart. The update may be the fix for a spec that keeps failing.
    fn is_good(&self, last: &Task) -> bool {
        let has_ended = matches!(last.state, State::Complete | State::Failed);
        let keeps_failing =
            last.served_ms.is_some_and(|served_ms| served_ms == 0 || served_ms < STABLE_MS && last.failures > 1);
        !has_ended || self.service.restart.follows(last.state, last.failures) && (last.is_fallback || !keeps_failing)
    }
}

impl<'a> Planner<'a> {
    /// The places that the former spec fills. Those with just one running task that stays are left out.
    pub(super) fn fallbacks(&self) -> &BTreeSet<Place> {
        self.fallbacks.get_or_init(|| {
            let Some(former) = self.service.former.as_deref() else { return BTreeSet::new() };
            let mut places: BTreeMap<_, Vec<_>> = self
                .places()
                .into_iter()
                .filter(|place| !self.is_served(*place))
                .map(|place| (place, Vec::new()))
                .collect();
            for task in self.view.tasks.of_service(&self.service.id) {
                places.entry(self.place_of(task)).and_modify(|tasks| tasks.push(task));
            }

            let is_paused = self.service.on_failure != OnFailure::Continue && self.has_failed_update();
            let is_held_up = is_paused || self.live.iter().any(|task| self.is_stuck(task));
            let falls_back = |place: Place, tasks: &[&Task]| {
                self.may_fall_back(former, place, tasks, is_paused)
                    && (is_held_up || self.has_no_node(place))
                    // That wait has a restart of its own.
                    && !self.waits(place.slot)
            };
            places.into_iter().filter(|(place, tasks)| falls_back(*place, tasks)).map(|(place, _)| place).collect()
        })
    }

    fn is_served(&self, place: Place) -> bool {
        let mut tasks = self.live_at(place);
        let stays = |task: &Task| task.state == State::Running && !self.view.is_drained(task.node);
        tasks.next().is_some_and(stays) && tasks.next().is_none()
    }

    fn is_stuck(&self, task: &Task) -> bool {
        task.version == self.service.version && task.state != State::Running && self.has_lasted(task, STUCK_MS)
    }

    /// `tasks`: all that the place has had.
    fn may_fall_back(&self, former: &Former, place: Place, tasks: &[&Task], is_paused: bool) -> bool {
        let service = self.service;
        let is_live = |task: &Task| self.live_at(place).any(|live| live.id == task.id);
        let old = tasks.iter().filter(|task| former.has(task));
        let Some(last) = old.max_by_key(|task| (is_live(task), task.at_ms, Reverse(task.may_return), &task.id)) else {
            return false;
        };

        let has_data = service.has_data() || service.is_pinned || !last.data.is_none();
        let is_followed = tasks.iter().any(|task| former.is_followed_by(task));
        let may_return = if last.may_return { !(is_followed && has_data) } else { is_paused && !is_followed };

        let may_overlap =
            service.starts_first && !service.has_one_task_per_slot() && !former.service.has_one_task_per_slot();
        let mut newer = self.live_at(place).filter(|task| task.version > former.service.version);
        may_return && former.is_good(last) && newer.all(|task| may_overlap && self.is_stuck(task))
    }

    /// Whether the planner of the former spec starts a task.
    pub(super) fn is_starting_fallback(&self, task: &Task) -> bool {
        task.is_fallback && task.state != State::Running && self.fallbacks().contains(&self.place_of(task))
    }

    /// Whether this planner may give a place a task.
    pub(super) fn fills(&self, place: Place) -> bool {
        self.only.as_ref().map_or_else(|| !self.fallbacks().contains(&place), |only| only.contains(&place))
    }

    /// What this node does with the former spec.
    pub(super) fn fall_back(&mut self, assigned: &mut Assigned) -> Vec<Action> {
        let Some(former) = self.service.former.as_deref().filter(|_| !self.fallbacks().is_empty()) else {
            return Vec::new();
        };
        let places = self.fallbacks().clone();
        let mut planner = Planner::new(self.view, &former.service);
        // The new tasks in these places are stuck.
        planner.live.retain(|task| task.version <= former.service.version || !places.contains(&self.place_of(task)));
        planner.only = Some(places);

        if !former.is_incomplete {
            match former.service.mode {
                Mode::Replicated(_) => planner.fill(assigned),
                Mode::Global => planner.run_here(),
            }
        }
        let claim = |action| match action {
            Action::Claim { slot, rank, .. } => Action::ClaimFallback { slot, rank },
            other => other,
        };
        let mut actions: Vec<_> = std::mem::take(&mut planner.actions).into_iter().map(claim).collect();

        let own = planner.live.iter().filter(|task| task.node == self.view.me && planner.fills(self.place_of(task)));
        for task in own {
            let has_step = self.actions.iter().any(|action| action.task() == Some(task.id.as_str()));
            let is_taken = |action: &Action| {
                self.is_starting_fallback(task)
                    || !has_step && matches!(action, Action::Stop { reason: Reason::Moved | Reason::Duplicate, .. })
            };
            actions.extend(planner.next_step(task).filter(is_taken));
        }
        self.turns.append(&mut planner.turns);
        actions
    }
}
