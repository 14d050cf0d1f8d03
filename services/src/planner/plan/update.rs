//! The planner's rule 4: rolling updates.

use std::collections::BTreeSet;

use gossipd::record::NodeId;

use super::{Planner, Task};
use crate::model::mutants::Mutant;
use crate::model::service::{Mode, OnFailure};
use crate::model::task::State;

/// A slot, or a node of a global service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) slot: u32,
    pub(super) node: Option<NodeId>,
}

impl Place {
    fn has(self, task: &Task) -> bool {
        task.slot == self.slot && self.node.is_none_or(|node| task.node == node)
    }
}

/// How far an update is.
#[derive(Debug)]
pub(super) struct Progress {
    /// More slots have failed than the update tolerates.
    has_failed: bool,
    /// The places whose turn has come. None: all may begin.
    due: Option<BTreeSet<Place>>,
}

impl<'a> Planner<'a> {
    pub(super) fn live_at(&self, place: Place) -> impl Iterator<Item = &'a Task> {
        self.in_slot(place.slot).filter(move |task| place.has(task))
    }

    fn ended_at(&self, place: Place) -> impl Iterator<Item = &'a Task> {
        self.ended_in(place.slot).filter(move |task| place.has(task))
    }

    /// The slots, or the nodes of a global service, in the order of the update.
    pub(super) fn places(&self) -> Vec<Place> {
        let Self { view, service, .. } = self;
        match service.mode {
            Mode::Replicated(replicas) => (1..=replicas).map(|slot| Place { slot, node: None }).collect(),
            Mode::Global => {
                // A node without an engine, or a paused one, may never have a task.
                let has_task = |node| self.live.iter().any(|task| task.node == node);
                let is_place = |node| view.may_start(service, node) || has_task(node);
                let nodes =
                    view.nodes.keys().copied().filter(|node| view.is_up(*node) && view.may_keep(service, *node));
                let acts = |node| !view.has_missed_turn(service, node) && !view.is_unmanaged(node);
                nodes
                    .filter(|node| is_place(*node) && acts(*node))
                    .map(|node| Place { slot: 0, node: Some(node) })
                    .collect()
            }
        }
    }

    /// Whether a task of the present version has failed there.
    fn has_failed(&self, place: Place) -> bool {
        self.has_ended(place, |task| self.fails_attempt(task))
    }

    fn fails_attempt(&self, task: &Task) -> bool {
        self.service.fails_attempt(task.state, task.failures, task.served_ms)
    }

    /// Whether a task of the present version has served there for long enough, and has ended since.
    fn has_passed(&self, place: Place) -> bool {
        self.has_ended(place, |task| self.service.is_unwanted_end(task.state) && !self.fails_attempt(task))
    }

    /// Whether a task of the present version has done there what the service wants.
    fn is_complete(&self, place: Place) -> bool {
        // A run that was lost has not failed, and no other run follows.
        let has_run = place.node.map_or_else(|| self.has_run(place.slot), |node| self.has_run_on(node));
        has_run && self.live_at(place).next().is_none() && !self.has_failed(place)
            || !self.service.restart.after_success && self.has_ended(place, |task| task.state == State::Complete)
    }

    fn has_ended(&self, place: Place, is_meant: impl Fn(&Task) -> bool) -> bool {
        self.ended_at(place).any(|task| task.version == self.service.version && !task.is_move && is_meant(task))
    }

    /// Whether more slots have failed than an update tolerates.
    pub(super) fn has_failed_update(&self) -> bool {
        self.progress().has_failed
    }

    fn progress(&self) -> &Progress {
        self.progress.get_or_init(|| {
            let (service, mut places) = (self.service, self.places());
            let failures = places.iter().filter(|place| self.has_failed(**place)).count();
            let is_too_many = failures * 100 > places.len() * service.failures_percent_max as usize;
            let has_failed = is_too_many && self.past.updated_ms.is_none();
            // A first batch that has failed within the tolerated ratio has not shown that the version works.
            let is_watched =
                |new: &&Task| new.version == service.version && self.has_lasted(new, service.update_pause_ms);
            let works = self.live.iter().filter(|new| self.serves(new)).any(is_watched);
            let (mut due, mut unfinished) = (BTreeSet::new(), 0);
            let has_old_tasks = self.live.iter().any(|task| task.version < service.version);
            places.retain(|place| !has_old_tasks || !self.stands_aside(*place));
            // A slot whose wait has ended must not stop its task while a later slot is still under way.
            let is_new = |task: &Task| task.version == service.version && task.state.has_begun();
            places.sort_by_key(|place| service.volumes.is_some() && !self.live_at(*place).any(is_new));
            for (place, n) in places.into_iter().zip(0..) {
                due.insert(place);
                let pause_ms =
                    if works && n >= service.parallelism { service.later_pause_ms } else { service.update_pause_ms };
                unfinished += u32::from(!self.is_through(place, pause_ms, has_failed));
                if unfinished == service.parallelism && unfinished > 0 {
                    return Progress { has_failed, due: Some(due) };
                }
            }
            Progress { has_failed, due: None }
        })
    }

    /// Whether a slot takes no place in the batch: it waits for its volumes or for a node, and this update has not stopped its task.
    fn stands_aside(&self, place: Place) -> bool {
        let is_begun =
            |task: &Task| place.has(task) && task.version == self.service.version && !task.is_claim_of_move();
        (self.waits(place.slot) || self.live_at(place).next().is_none() && self.has_no_node(place))
            && !self.view.tasks.of_service(&self.service.id).any(is_begun)
    }

    /// Whether no node would take a task for an empty place.
    pub(super) fn has_no_node(&self, place: Place) -> bool {
        let all_refuse = || self.view.nodes.keys().all(|node| self.refusal(*node).is_some());
        place.node.map_or_else(|| *self.is_refused.get_or_init(all_refuse), |node| self.refusal(node).is_some())
    }

    /// Whether the update of a slot has ended. `pause_ms`: how long its new task has to run.
    pub(super) fn is_updated(&self, place: Place, pause_ms: u64) -> bool {
        self.is_through(place, pause_ms, self.has_failed_update())
    }

    /// The same. `has_failed_update`: see [`Progress::has_failed`].
    fn is_through(&self, place: Place, pause_ms: u64, has_failed_update: bool) -> bool {
        let service = self.service;
        // The agent of an earlier version keeps its tasks as they are.
        let knows_service = |node| self.view.nodes.get(&node).is_none_or(|node| node.agent >= service.agent_min);
        // "Updated" only becomes true. So old news delays an update, and never lets two slots go where one may.
        let is_new =
            |task: &Task| task.version == service.version && self.serves(task) && self.has_lasted(task, pause_ms);
        self.live_at(place).any(|task| is_new(task) || !knows_service(task.node))
            || self.is_complete(place)
            || self.has_passed(place)
            || self.has_failed(place) && (service.on_failure == OnFailure::Continue || !has_failed_update)
    }

    /// Whether the update to the present version ends now: each place has a new task that has run for the monitor time, or cannot get one. A
    /// node that is down does not keep the update open.
    pub(super) fn ends_update(&self) -> bool {
        let Self { view, service, .. } = *self;
        if !view.is_complete || !view.sees_half(service) || !view.is_informed(false) {
            return false;
        }
        let is_through = |place: &Place| self.is_updated(*place, service.monitor_ms);
        let is_settled = |place: &Place| {
            let mut tasks = self.live_at(*place).filter(|task| view.is_up(task.node)).peekable();
            match tasks.peek() {
                Some(_) => {
                    let (new, old): (Vec<_>, Vec<_>) = tasks.partition(|task| task.version == service.version);
                    is_through(place) && (old.is_empty() || new.into_iter().any(|task| self.serves(task)))
                }
                None => is_through(place) || self.waits(place.slot) || self.has_no_node(*place) && self.fills(*place),
            }
        };
        let places = self.places();
        places.iter().all(is_settled) && (places.iter().any(is_through) || service.mode == Mode::Replicated(0))
    }

    /// Whether the node of a task should replace it now.
    fn awaits_update(&self, task: &Task) -> bool {
        let is_replaced = || self.live_at(self.place_of(task)).any(|other| other.version > task.version);
        task.version < self.service.version
            && self.service.job.is_none()
            && self.view.is_up(task.node)
            && !is_replaced()
            && self.stays(task)
            && self.may_update(task)
            && self.may_restart(task)
    }

    /// The nodes for which an update waits.
    pub(super) fn updating_nodes(&self) -> BTreeSet<NodeId> {
        let mut nodes: BTreeSet<_> =
            self.live.iter().filter(|task| self.awaits_update(task)).map(|task| task.node).collect();
        // The last node may have no task to replace.
        let is_under_way = |task: &Task| {
            task.version < self.service.version && (task.state.is_live() || self.past.updated_ms.is_none())
        };
        if self.service.mode == Mode::Global && self.view.tasks.of_service(&self.service.id).any(is_under_way) {
            let is_empty =
                |place: &&Place| self.live_at(**place).next().is_none() && self.is_due(self.ended_at(**place));
            nodes.extend(self.progress().due.iter().flatten().filter(is_empty).filter_map(|place| place.node));
        }
        nodes
    }

    /// Whether another node should update the slot of a task, as its own node does not.
    pub(super) fn is_overdue(&self, task: &Task) -> bool {
        let Self { view, service, .. } = self;
        let may_overlap =
            !service.has_one_task_per_slot() && !service.is_pinned && !service.has_data() && task.data.is_none();
        view.has_missed_turn(service, task.node) && may_overlap && self.awaits_update(task)
    }

    pub(super) fn place_of(&self, task: &Task) -> Place {
        Place { slot: task.slot, node: (self.service.mode == Mode::Global).then_some(task.node) }
    }

    /// Whether an update goes on, and has reached the place of a task.
    pub(super) fn is_turn_of(&self, task: &Task) -> bool {
        let progress = self.progress();
        if progress.has_failed && self.service.on_failure != OnFailure::Continue {
            return false;
        }
        let place = self.place_of(task);
        // Its own slot may wait for a restart of the new version.
        Mutant::UpdatesAllAtOnce.is_active()
            || progress.due.as_ref().is_none_or(|due| due.contains(&place)) && self.is_due(self.ended_at(place))
    }

    /// Rule 4.
    pub(super) fn may_update(&self, task: &Task) -> bool {
        let reserved = &self.service.reserved;
        self.is_turn_of(task)
            && (reserved.is_none() || self.left(task.node, Some(task)).have(reserved))
            && self.has_free_ports(task.node)
    }
}
