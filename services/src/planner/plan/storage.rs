//! The planner's rules 8 and 9: where and when a task with data starts, and why it waits.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;

use super::{Action, EXCLUSIVE_GRACE_MS, Node, Planner, Service, Task, View};
use crate::model::data::Data;
use crate::model::mutants::Mutant;
use crate::model::placement::NO_AGENT;
use crate::model::task::State;
use crate::model::volumes::lines::Fate;
use crate::planner::homes::remarks::SlotRemark;
use crate::planner::homes::{Home, Nodes, Place, Search, Wait};

/// How long this node has to hear the others before it starts a task with data. A node that was away has the tasks and volumes of the others by then.
const INFORMED_MS: u64 = 2_000;
/// How long such tasks wait for the agent of a node that has just joined or come back, in milliseconds.
const AGENT_WAIT_MS: u64 = 10_000;

/// The least delay of a restart with the former spec, in milliseconds.
const RESTART_MS_MIN: u64 = 1_000;

/// What keeps a slot from its next task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The machine with its volumes takes no task.
    Home(Wait),
    /// An earlier task may still write to its data, on this node.
    Writer(NodeId),
}

/// The slots whose next tasks wait because of their data.
pub(crate) fn obstacles(view: View<'_>, service: &Service) -> BTreeMap<u32, Obstacle> {
    let planner = Planner::new(view, service);
    let slots = planner.slots().into_iter().filter(|_| service.has_data());
    slots.filter_map(|slot| Some((slot, planner.obstacle(slot)?))).collect()
}

/// Where the next tasks of these slots start.
pub(crate) fn homes(view: View<'_>, service: &Service, slots: &[u32]) -> BTreeMap<u32, Home> {
    Planner::new(view, service).homes_of(None, slots)
}

/// See [`Search::remarks`].
pub(crate) fn remarks(view: View<'_>, service: &Service) -> Vec<SlotRemark> {
    let planner = Planner::new(view, service);
    planner.search(None, |search| search.remarks(&planner.slots()))
}

/// See [`Search::kept_apart`].
pub(crate) fn kept_apart(view: View<'_>, service: &Service) -> Vec<(Place, String)> {
    Planner::new(view, service).search(None, |search| search.kept_apart(u32::from(service.job.is_none())))
}

/// See [`View::hold_ms`].
pub(crate) fn hold_ms(node: Option<&Node>, data: &Data, silence_ms: Option<u64>) -> u64 {
    let is_stopping = node.is_some_and(|node| node.is_shutting_down);
    let stop_ms = if is_stopping && !data.is_none() { data.grace_s.saturating_mul(1_000) } else { 0 };
    // A node that has announced a restart is down only after its `restart_grace`, so that time has passed for its fence, too.
    let announced_ms = node.and_then(|node| node.down_since_ms?.checked_sub(node.restarting_since_ms?));
    let fence_ms = data.fenced_within_ms().saturating_sub(announced_ms.unwrap_or(0));
    EXCLUSIVE_GRACE_MS.saturating_add(stop_ms).max(silence_ms.unwrap_or(0)).max(fence_ms)
}

impl View<'_> {
    /// Whether this node has heard the others for long enough to know which slots have run.
    pub(super) fn has_listened(&self) -> bool {
        self.clock.is_over(self.storage.informed_since_ms, INFORMED_MS)
    }

    /// Whether this node knows enough to start a task with data. `is_first`: the task stays for good where it starts now, so each node
    /// should have its chance.
    pub(super) fn is_informed(&self, is_first: bool) -> bool {
        let since = self.membership_changed_ms.max(self.storage.informed_since_ms);
        let is_awaited = |node: &Node| {
            let is_new = node.awaited_since_ms.is_some_and(|since| !self.clock.is_over(since, AGENT_WAIT_MS));
            is_new && (is_first || !node.has_announced)
        };
        self.clock.is_over(since, INFORMED_MS)
            && (!self.nodes.values().any(is_awaited) || Mutant::IgnoresAwaitedAgents.is_active())
    }
}

impl Planner<'_> {
    /// Asks about the volumes of the service. `claim`: see [`Search::new`].
    fn search<T: Default>(&self, claim: Option<&Task>, ask: impl FnOnce(&Search<'_>) -> T) -> T {
        let Self { view, service, .. } = *self;
        if service.volumes.is_none() || Mutant::NoHomes.is_active() {
            return T::default();
        }
        let has_room = |node: NodeId, slot: u32| {
            let tasks: Vec<_> = self.live.iter().filter(|task| task.node == node).collect();
            let is_full = service.per_node_max.is_some_and(|max| tasks.len() >= max as usize);
            tasks.iter().any(|task| task.slot == slot) || !is_full && self.has_room(node)
        };
        let takes_task = |node| view.may_start(service, node);
        Search::new((view, service), &takes_task, &has_room, claim).map(|search| ask(&search)).unwrap_or_default()
    }

    /// The homes of all slots.
    pub(super) fn find_homes(&self, claim: Option<&Task>) -> BTreeMap<u32, Home> {
        self.homes_of(claim, &self.slots())
    }

    fn homes_of(&self, claim: Option<&Task>, slots: &[u32]) -> BTreeMap<u32, Home> {
        let mut homes = self.search(claim, |search| search.homes(slots));
        let slot = self.service.folders.slot();
        if slots.contains(&slot) {
            let home = self.service.folders.narrow(self.view, self.service, homes.remove(&slot));
            homes.extend(home.map(|home| (slot, home)));
        }
        homes
    }

    /// Where the next task of a slot starts.
    pub(super) fn home(&self, slot: u32) -> &Home {
        static ANYWHERE: Home = Home::Anywhere(Nodes { preferred: BTreeSet::new(), excluded: BTreeSet::new() });
        self.homes.get_or_init(|| self.find_homes(None)).get(&slot).unwrap_or(&ANYWHERE)
    }

    /// Whether the volumes of a slot keep it from a task with the present spec.
    pub(super) fn waits(&self, slot: u32) -> bool {
        matches!(self.home(slot), Home::Waits(_))
    }

    /// Whether a task writes to a volume whose data its slot has on another node: an operator has said so, or the task is of another group
    /// of nodes that has run the slot later.
    pub(super) fn is_displaced(&self, task: &Task) -> bool {
        let machines = &self.view.storage.machines;
        let (true, Some(volumes), Some(machine)) =
            (task.state.has_begun(), &self.service.volumes, machines.get(task.node))
        else {
            return false;
        };
        volumes.written.iter().any(|source| {
            let name = volumes.name(source, task.slot, task.node, machine);
            // The agent of a task that an earlier version has started may not have recorded its use yet.
            let is_recorded = machines
                .volume(task.node, &name)
                .is_some_and(|volume| volume.used_by(&volumes.service.name, task.slot).is_some());
            let last = || volumes.last(machines, source, task.slot);
            task.data.volumes.contains(&name)
                && is_recorded
                && last().is_some_and(|last| last.fate == Fate::Kept && last.node != task.node)
        })
    }

    /// Whether the next task of a slot may start in the place of this task.
    pub(super) fn may_restart(&self, task: &Task) -> bool {
        let home = self.home(task.slot);
        let is_bound = self.service.has_homes() || matches!(home, Home::Reading(_) | Home::Waits(_));
        self.service.reaches_volumes(task.node) && (!is_bound || home.allows(task.node) && self.may_fill(task.slot))
    }

    /// A slot whose update waits for a further volume goes on with its former spec. Otherwise its next crash would be an outage.
    pub(super) fn restart_former_spec(&mut self) {
        let (Self { view, service, .. }, machines) = (&*self, &self.view.storage.machines);
        let (Some(volumes), None, false) = (&service.volumes, &service.job, service.runs_once) else { return };
        let restart = |slot: u32| {
            let own = view.tasks.of_service(&service.id).filter(|task| task.slot == slot && task.runs.is_some());
            let last = own.max_by_key(|task| task.created_ms).filter(|task| task.node == view.me)?;
            let is_home =
                |name: &String| machines.slots_at_home(view.me, name).contains(&(volumes.service.name.clone(), slot));
            // The former spec may read these volumes, too.
            let machine = machines.get(view.me)?;
            let read = volumes.read.iter().map(|source| volumes.name(source, slot, view.me, machine));
            let is_lost = |name: String| machines.is_missing(view.me, &name) || machines.is_left(view.me, &name);
            let has_data = last.data.volumes.iter().all(is_home) && !read.chain(last.data.volumes.clone()).any(is_lost);
            let is_wanted = last.state == State::Shutdown || service.restart.follows(last.state, last.failures);
            let is_due = is_wanted && self.has_lasted(last, service.restart.delay_ms.max(RESTART_MS_MIN));
            let may_start = has_data && self.refusal(view.me).is_none() && self.may_fill(slot);
            (is_due && may_start && last.version < service.version).then(|| Action::Restart { task: last.id.clone() })
        };
        let waiting = self.slots().into_iter().filter(|slot| self.in_slot(*slot).next().is_none() && self.waits(*slot));
        let mut actions = waiting.filter_map(restart).collect();
        self.actions.append(&mut actions);
    }

    /// Whether a node that is down may have a writer that is not fenced yet. After its restart, gossipd knows no tasks of such a node.
    pub(super) fn may_have_unknown_writer(&self) -> bool {
        let Self { view, service, .. } = self;
        let Some(within_ms) = service.fenced_within_ms else { return false };
        view.nodes.iter().any(|(id, node)| {
            let is_unknown = node.down_since_ms.is_some() && !node.has_announced && node.agent > NO_AGENT;
            is_unknown && service.eligible.contains(id) && view.was_up(*id, within_ms)
        })
    }

    /// The node of a task that may still write where a claimed one will: its service rests or was removed, or its node was.
    pub(super) fn earlier_writer(&self, claim: &Task) -> Option<NodeId> {
        let Self { view, service, .. } = self;
        if claim.data.is_none() {
            return None;
        }
        let is_removed = |id: &String| view.storage.removed.contains(id) && !Mutant::IgnoresRemovedWriters.is_active();
        let writes = |task: &&Task| {
            let may_run = task.state.has_begun() && view.was_up(task.node, view.hold_ms(task.node, &task.data));
            let is_here = task.node == claim.node;
            let meets = is_here && claim.data.shares_volume(&task.data)
                || (is_here || service.shares_data) && claim.data.shares_folder(&task.data.folders);
            may_run && meets && is_removed(&task.service)
        };
        let mut ending = view.storage.ending.iter().filter(|writer| {
            let is_before =
                writer.service.0 == service.id && writer.slot == claim.slot || is_removed(&writer.service.0);
            service.shares_data
                && is_before
                && claim.data.shares_folder(&writer.folders)
                && !Mutant::IgnoresDepartedWriters.is_active()
        });
        view.tasks.with_data().find(writes).map(|task| task.node).or_else(|| ending.next().map(|writer| writer.node))
    }

    fn obstacle(&self, slot: u32) -> Option<Obstacle> {
        let mut claims = self.in_slot(slot).filter(|task| task.state == State::Claimed);
        if let Some(node) = claims.find_map(|claim| self.earlier_writer(claim)) {
            return Some(Obstacle::Writer(node));
        }
        let is_served =
            self.in_slot(slot).any(|task| self.view.is_up(task.node) && task.version == self.service.version);
        let last = self.ended_in(slot).filter(|task| task.version == self.service.version);
        let is_finished = last
            .max_by_key(|task| task.failures)
            .is_some_and(|last| !self.service.restart.follows(last.state, last.failures));
        if is_served || is_finished || self.has_run(slot) {
            return None;
        }
        if let Home::Waits(wait) = self.home(slot) { Some(Obstacle::Home(wait.clone())) } else { None }
    }
}
