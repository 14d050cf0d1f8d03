//! The planner's rules 1 and 5: which node claims a slot that no node has, or that should move.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;

use super::setbacks::Setbacks;
use super::update::Place;
use super::{Action, Planner, STABLE_MS, Task, of_slot};
use crate::model::ids::fnv1a;
use crate::model::mutants::Mutant;
use crate::model::resources::Resources;
use crate::model::service::{Mode, Restart};
use crate::model::task::State;
use crate::planner::homes::Home;

/// The delay of restarts doubles up to so many times.
const BACKOFF_DOUBLINGS_MAX: u32 = 5;
/// The delay that doubles, at least, in milliseconds: a service may want its first restart at once.
const BACKOFF_MS_MIN: u64 = 1_000;
/// The delay until a task moves again to a node where one has failed doubles up to so many times. The service lacks nothing
/// meanwhile.
const MOVE_DOUBLINGS_MAX: u32 = 9;

/// The containers in the subnet of a node.
const CONTAINERS_MAX: usize = 253;

/// How many slots the plans of earlier services have given to each node in this pass. All nodes plan the services in the order of their ids.
pub(crate) type Assigned = BTreeMap<NodeId, usize>;

/// What a node has when a service looks for a place.
struct Load {
    /// Failed and deferred tasks of the service's present version.
    failures: u32,
    /// Live tasks of the service.
    of_service: u32,
    /// Live tasks of all services, and the slots that it is about to claim.
    all: usize,
    /// Resources that no task has reserved.
    left: Resources,
}

impl Planner<'_> {
    /// Whether an empty slot gets a task now. `ended`: the tasks that have ended there.
    pub(super) fn is_due<'b>(&self, ended: impl Iterator<Item = &'b Task>) -> bool {
        let Restart { delay_ms, attempts_max, .. } = self.service.restart;
        let ended: Vec<_> = ended.filter(|task| task.version == self.service.version && !task.is_move).collect();
        let Some(last) = ended.iter().max_by_key(|task| (task.since_ms, task.created_ms)) else { return true };
        // After a restart of this node, old records arrive in any order.
        let youngest = ended.iter().max_by_key(|task| task.created_ms);
        if youngest.zip(attempts_max).is_some_and(|(task, max)| task.failures > max) {
            return false;
        }

        let doublings = last.failures.saturating_sub(1).min(BACKOFF_DOUBLINGS_MAX);
        let delay_ms = if doublings > 0 { delay_ms.max(BACKOFF_MS_MIN) } else { delay_ms };
        // A program may fail as long as its database is away. Growing pauses let counted attempts last.
        let is_steady = last.has_container && attempts_max.is_none();
        let delay_ms = if is_steady { delay_ms } else { delay_ms << doublings };
        self.service.restart.follows(last.state, last.failures) && self.has_lasted(last, delay_ms)
    }

    /// The slots that should have a task. Those of a job that may not be tried again make room for others, and tasks of an earlier version
    /// take it until they have ended.
    pub(super) fn slots(&self) -> Vec<u32> {
        let Mode::Replicated(replicas) = self.service.mode else { return Vec::new() };
        // The search for the homes of a slot is costly, and no further task could run.
        let room = self.service.volumes.as_ref().and_then(|_| self.view.nodes.len().checked_mul(CONTAINERS_MAX));
        let room = room.unwrap_or(usize::MAX);
        let Some(job) = &self.service.job else { return (1..=replicas).take(room).collect() };
        let restart = self.service.restart;
        let is_last =
            |task: &&&Task| task.version == self.service.version && !restart.follows(task.state, task.failures);
        let finished = self.ended.iter().filter(is_last).map(|task| task.slot);
        let is_over = |slot: &u32| self.is_done(*slot) || self.has_run(*slot) && self.in_slot(*slot).next().is_none();
        let closed = self.past.runs.0.keys().copied().filter(is_over).chain(finished).collect();
        let earlier = self.live.iter().filter(|task| task.version < self.service.version).count();
        job.open_slots(replicas, &closed)
            .take((job.concurrent_max as usize).saturating_sub(earlier).min(room))
            .collect()
    }

    /// Whether a task may move to a node: none of the service has failed there, or that was long ago.
    fn may_move_to(&self, node: NodeId) -> bool {
        let is_failure =
            |task: &&&Task| task.node == node && task.state == State::Failed && task.version == self.service.version;
        let Some(last) = self.ended.iter().filter(is_failure).max_by_key(|task| task.since_ms) else { return true };
        // While the database of a service is away, its tasks fail on all nodes. A move begins only while the other tasks run.
        let is_of_node = last.is_move || self.witnesses(last).next().is_some();
        let doublings = if is_of_node { last.failures.saturating_sub(1).min(MOVE_DOUBLINGS_MAX) } else { 0 };
        self.has_lasted(last, self.service.restart.delay_ms.max(STABLE_MS) << doublings)
    }

    /// What a node has beside the reservations of its tasks. `but`: a task that ends.
    pub(super) fn left(&self, node: NodeId, but: Option<&Task>) -> Resources {
        let capacity = self.view.nodes.get(&node).map(|node| node.capacity.clone()).unwrap_or_default();
        let own = self.view.tasks.reserving_on(node).filter(|task| but.is_none_or(|but| but.id != task.id));
        capacity.without(own.map(|task| &task.reserved))
    }

    /// Whether a node has what another task of the service reserves, and its ports.
    pub(super) fn has_room(&self, node: NodeId) -> bool {
        (self.service.reserved.is_none() || self.left(node, None).have(&self.service.reserved))
            && self.has_free_ports(node)
    }

    /// Whether this node may begin a task in a slot. A task that stays with its volume needs no more than half of the nodes.
    pub(super) fn may_fill(&self, slot: u32) -> bool {
        let Self { view, service, .. } = self;
        let is_first = || service.volumes.is_some() && !matches!(self.home(slot), Home::Own(_));
        (view.may_fill(service) || view.is_still() && self.may_start_alone(slot))
            && view.has_majority_for(service)
            && (!service.has_data() && !service.runs_once
                || view.is_informed(is_first() || service.folders.first.is_some()))
            && (service.restart.after_success || view.has_listened())
            && !(service.is_stack_growing && (is_first() || service.folders.may_follow))
            && !self.may_have_unknown_writer()
    }

    /// The slots that get a task now. Those that have no choice of nodes come first.
    pub(super) fn open_slots(&self) -> Vec<u32> {
        let holds = |task: &Task| !self.view.is_up(task.node) || self.stays(task) && !self.is_overdue(task);
        let mut slots = self.slots();
        slots.retain(|slot| {
            let is_due = || self.is_due(self.ended_in(*slot));
            !self.in_slot(*slot).any(holds)
                && !self.has_run(*slot)
                && is_due()
                && self.may_fill(*slot)
                && self.fills(Place { slot: *slot, node: None })
        });
        slots.sort_by_key(|slot| self.home(*slot).node().is_none());
        slots
    }

    /// The nodes that may get a task of the service.
    fn loads(&self, assigned: &Assigned) -> BTreeMap<NodeId, Load> {
        let Self { view, service, .. } = *self;
        let load = |node: NodeId| {
            let left = if service.reserved.is_none() { Resources::default() } else { self.left(node, None) };
            let all = view.tasks.count_live_on(node) + assigned.get(&node).copied().unwrap_or(0);
            (node, Load { failures: 0, of_service: 0, all, left })
        };
        let takes_task = |node: &NodeId| view.may_start(service, *node) && self.has_free_ports(*node);
        let mut loads: BTreeMap<_, _> = view.nodes.keys().copied().filter(takes_task).map(load).collect();
        for task in view.tasks.of_service(&service.id).filter(|task| self.is_setback(task)) {
            loads.entry(task.node).and_modify(|load| load.failures += 1);
        }
        for task in &self.live {
            loads.entry(task.node).and_modify(|load| load.of_service += 1);
        }
        loads
    }

    /// Rule 1.
    pub(super) fn fill(&mut self, assigned: &mut Assigned) {
        let Self { view, service, .. } = *self;
        let open = self.open_slots();
        if open.is_empty() {
            return;
        }
        let spreads = !Mutant::FailuresOutrankSpread.is_active();
        let (mut loads, mut groups) = (self.loads(assigned), self.groups());
        let mut earlier: Vec<_> = view
            .tasks
            .of_service(&service.id)
            .filter(|task| !task.state.is_live() && service.cuts.spare(task.slot, task.cut))
            .collect();
        earlier.sort_by_key(|task| task.slot);
        let has_lost_nodes = view.nodes.values().any(|node| node.down_since_ms.is_some())
            || view.tasks.nodes_with_live_tasks().any(|node| view.is_unmanaged(node));
        let unfit = if spreads { self.unfit_nodes() } else { BTreeSet::new() };
        let mut turns = BTreeSet::new();
        for slot in open {
            let home = self.home(slot);
            let overdue: Vec<_> =
                self.in_slot(slot).filter(|task| self.is_overdue(task)).map(|task| task.node).collect();
            let setbacks =
                if spreads { self.setbacks(&Vec::from_iter(of_slot(&earlier, slot))) } else { Setbacks::default() };
            let count = loads.len();
            let free = loads.iter_mut().enumerate().filter(|(_, (node, load))| {
                service.refusal(load.of_service, &load.left).is_none() && home.allows(**node) && !overdue.contains(node)
            });
            let chosen = free.min_by_key(|(place, (node, load))| {
                let is_preferred =
                    load.of_service == 0 && matches!(home, Home::Anywhere(nodes) if nodes.preferred.contains(node));
                let failures = if spreads { 0 } else { load.failures };
                (
                    (view.is_passed_over(**node), failures, setbacks.against(**node), unfit.contains(node)),
                    (!is_preferred, groups.loads(**node), load.of_service),
                    (load.failures, setbacks.turn(*place, count), load.all),
                    tie_breaker(&service.id, slot, **node),
                )
            });
            let Some((_, (node, load))) = chosen else { continue };
            *assigned.entry(*node).or_default() += usize::from(spreads);
            load.of_service += 1;
            load.all += 1;
            load.left = std::mem::take(&mut load.left).without(std::iter::once(&service.reserved));
            groups.add(*node);
            turns.insert(*node);
            if *node == view.me {
                self.actions.push(Action::Claim { slot, rank: self.rank(slot, has_lost_nodes), is_move: false });
            }
        }
        self.turns = turns;
    }

    /// The task of a global service on this node.
    pub(super) fn run_here(&mut self) {
        let Self { view, service, .. } = *self;
        let is_missing = !self.live.iter().any(|task| task.node == view.me);
        let ended = self.ended.iter().copied().filter(|task| task.node == view.me);
        let may_start = view.may_start(service, view.me) && self.has_room(view.me);
        let is_informed = view.is_complete || view.is_still() && self.may_start_alone(0);
        let fills = || self.fills(Place { slot: 0, node: Some(view.me) });
        if is_informed && is_missing && may_start && fills() && !self.has_run_on(view.me) && self.is_due(ended) {
            self.actions.push(Action::Claim { slot: 0, rank: 0, is_move: false });
        }
    }

    /// Rule 5.
    pub(super) fn rebalance(&mut self, replicas: u32) {
        let Self { view, service, .. } = *self;
        let is_stable = (1..=replicas).all(|slot| {
            let mut tasks = self.in_slot(slot);
            let is_settled = |task: &Task| {
                self.serves(task) && task.version == service.version && view.clock.is_over(task.since_ms, STABLE_MS)
            };
            tasks.next().is_some_and(is_settled) && tasks.next().is_none()
        });
        let is_pinned = service.is_pinned || service.folders.home.is_some();
        if is_pinned || service.is_exclusive || !service.may_move || !view.may_fill(service) || !is_stable {
            return;
        }
        let groups = self.groups();
        let nodes: Vec<_> = view.nodes.keys().copied().filter(|node| view.may_start(service, *node)).collect();
        let is_free = |node: NodeId| {
            service.per_node_max.is_none_or(|max| groups.of_node(node) < max)
                && !view.is_passed_over(node)
                && self.may_move_to(node)
                && self.has_room(node)
        };
        let unequal = groups.unequal(&nodes, &is_free, 0);
        let Some((most, _)) = unequal.filter(|(_, least)| *least == view.me) else { return };
        if let Some(task) = self.live.iter().filter(|task| task.node == most).max_by_key(|task| task.slot) {
            self.actions.push(Action::Claim { slot: task.slot, rank: task.rank - 1, is_move: true });
        }
    }
}

/// Chooses between nodes with the same load. All nodes compute the same value.
fn tie_breaker(service: &str, slot: u32, node: NodeId) -> u64 {
    fnv1a(service.bytes().chain(slot.to_be_bytes()).chain(*node.as_bytes()))
}
