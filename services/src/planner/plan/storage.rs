//! The planner's rules 8 and 9: where and when a task with data starts, and why it waits.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;

use super::{EXCLUSIVE_GRACE_MS, Node, Planner, Service, Task, View, is_broken};
use crate::model::protocol::Rules;
use crate::model::task::State;
use crate::planner::homes::{Home, Search, Wait};

/// [`SETTLE_MS`](crate::planner::plan::SETTLE_MS) for tasks with data. A node that was away has the tasks and volumes of the others by then.
const INFORMED_MS: u64 = 2_000;
/// How long such tasks wait for the agent of a node that has just joined or come back, in milliseconds.
const AGENT_WAIT_MS: u64 = 10_000;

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

/// See [`Search::left_behind`].
pub(crate) fn left_behind(view: View<'_>, service: &Service) -> BTreeMap<(NodeId, String), NodeId> {
    let Some(volumes) = service.volumes.as_ref().filter(|one| one.is_written && service.job.is_none()) else {
        return BTreeMap::new();
    };
    Search { view, volumes, takes_task: &|_| true, claim: None }.left_behind(&Planner::new(view, service).slots())
}

impl View<'_> {
    /// Whether this node knows enough to start a task with data. `is_first`: the task stays for good where it starts now, so each node
    /// should have its chance.
    pub(super) fn is_informed(&self, is_first: bool) -> bool {
        let since = self.membership_changed_ms.max(self.storage.informed_since_ms);
        let is_awaited = |node: &Node| {
            let is_new = node.awaited_since_ms.is_some_and(|since| self.now_ms.saturating_sub(since) <= AGENT_WAIT_MS);
            is_new && (is_first || !node.has_announced && Rules::of(node.agent).keep_homes())
        };
        self.now_ms.saturating_sub(since) > INFORMED_MS && (!self.nodes.values().any(is_awaited) || is_broken("agents"))
    }
}

impl Planner<'_> {
    /// The homes of all slots. `claim`: see [`Search::claim`].
    pub(super) fn find_homes(&self, claim: Option<&Task>) -> BTreeMap<u32, Home> {
        let Self { view, service, .. } = *self;
        let Some(volumes) = service.volumes.as_ref().filter(|_| !is_broken("homes")) else { return BTreeMap::new() };
        let has_room = |node| volumes.is_written || self.has_room(node) || self.live.iter().any(|one| one.node == node);
        Search { view, volumes, takes_task: &|node| view.may_start(service, node) && has_room(node), claim }
            .homes(&self.slots())
    }

    /// Where the next task of a slot starts.
    pub(super) fn home(&self, slot: u32) -> &Home {
        static ANYWHERE: Home = Home::Anywhere(BTreeSet::new());
        self.homes.get_or_init(|| self.find_homes(None)).get(&slot).unwrap_or(&ANYWHERE)
    }

    /// The node of a task that may still write where a claimed one will: its service or its node was removed.
    pub(super) fn earlier_writer(&self, claim: &Task) -> Option<NodeId> {
        let Self { view, service, .. } = self;
        if claim.data.is_none() {
            return None;
        }
        let is_removed = |id: &String| view.storage.removed.contains(id) && !is_broken("removed");
        let writes = |task: &&Task| {
            let may_run = task.state.has_begun() && view.was_up(task.node, view.grace_ms(EXCLUSIVE_GRACE_MS));
            let is_here = task.node == claim.node;
            let meets = is_here && claim.data.shares_volume(&task.data)
                || (is_here || service.shares_data) && claim.data.shares_folder(&task.data.folders);
            may_run && meets && is_removed(&task.service)
        };
        let mut ending = view.storage.ending.iter().filter(|one| {
            let is_before = one.service == service.id && one.slot == claim.slot || is_removed(&one.service);
            service.shares_data && is_before && claim.data.shares_folder(&one.folders) && !is_broken("departed")
        });
        view.tasks.iter().find(writes).map(|task| task.node).or_else(|| ending.next().map(|one| one.node))
    }

    fn obstacle(&self, slot: u32) -> Option<Obstacle> {
        let mut claims = self.in_slot(slot).filter(|task| task.state == State::Claimed);
        if let Some(node) = claims.find_map(|claim| self.earlier_writer(claim)) {
            return Some(Obstacle::Writer(node));
        }
        let is_served =
            self.in_slot(slot).any(|task| self.view.is_up(task.node) && task.version == self.service.version);
        let last = self.ended.iter().filter(|task| task.slot == slot && task.version == self.service.version);
        let is_finished = last
            .max_by_key(|task| task.failures)
            .is_some_and(|last| !self.service.restart.follows(last.state, last.failures));
        if is_served || is_finished {
            return None;
        }
        if let Home::Waits(wait) = self.home(slot) { Some(Obstacle::Home(wait.clone())) } else { None }
    }
}
