//! Decides what this node does for a service. There is no leader: every node computes the same function of what gossipd has told
//! it, and acts on its own tasks only.
//!
//! Inputs: the service, the nodes, and the tasks of all nodes ([`View`]); what only this node knows ([`OwnNode`]). Output: [`Action`]s of this
//! node, which the runner carries out. Pure.
//!
//! # Rules
//! 1. **A slot that no node has** goes to the node with the fewest tasks of the service, then with the fewest failures, then with the fewest tasks
//!    and slots that it is about to claim. Placement preferences first choose the group with the fewest. A slot that fails avoids nodes ([`setbacks`]).
//!    A node has to have what the task reserves, beside the reservations
//!    of its other tasks. All nodes choose the same one. It publishes a claim, waits a moment, and withdraws it if another claim wins.
//! 2. **Two tasks of one slot**: the one with the lower `order` stays. The order never changes, so never do both give way.
//!    A substitute gives way to the original when its node is back, and the original has taken traffic for [`STABLE_MS`] since.
//! 3. **Drain**: a task stops when another node serves its slot. So does one whose node no longer meets the constraints. If no node
//!    meets them, it stops at once, but not because of an update: a mistake in a new spec costs no running task.
//! 4. **Rolling update**: slot *k* may begin when fewer than `parallelism` slots before it are unfinished. Only the first batch is
//!    watched before the next one begins ([`Service::later_pause_ms`]). A slot whose node dies
//!    starts elsewhere with the new version, and a slot that waits for its volumes or for a node holds up no other slot. Too many failures pause it. [`Service::fails_attempt`]
//!    says which ends are failures. The update ends once; later failures are none of the update.
//! 5. **Rebalancing**, one task at a time, when two nodes, or two groups, differ by more than one. A node where tasks of the service have failed is
//!    tried again after a delay that doubles. Such a failure does not count for the slot, which another task serves.
//! 6. **Exclusive services** ([`Service::is_exclusive`]): two tasks of a slot never run on nodes that see each other. A claim first gets all
//!    that its task needs ([`Action::Prepare`]). Then the old task stops, and the new one starts when the old one has ended: a task that stops
//!    counts as running until then. They are never rebalanced. The task of a vanished node, which may write on, gets a substitute later than
//!    others ([`EXCLUSIVE_GRACE_MS`]). When the node is back, the substitute stays, and the original stops at once.
//! 7. **Jobs** ([`Service::job`]) are exclusive, too. Their slots begin in order, so many at once as the job allows. A slot whose task has ended
//!    without an error is done: it gets no other task, and one that still runs there stops. An update stops all tasks of the earlier version.
//! 8. **Volumes** ([`Service::volumes`]): a task starts where its data is, or waits ([`homes`](crate::planner::homes)). Tasks that write to them are
//!    exclusive, and keep their slots while their nodes are down. A running task stays on a drained node, and is replaced only where the next
//!    one may start; until then, the former spec also starts again after a crash.
//!    A task stops when its slot has its data in another copy, and a reader moves to the copy of its writer.
//! 9. **A task with data starts** when this node has heard the others for a while, and no task of a removed service or node
//!    may still write there ([`storage`]).
//! 10. **A node without its agent** keeps its tasks with data. Its claims and its other tasks get substitutes after some seconds. So do those of a node
//!     that cannot store.
//! 11. **A node that is [passed over](crate::planner::turns)** gets a slot only if no other node takes it. The update of the service whose turn it
//!     has missed does not wait for the node: another node takes its slot, unless the task has to run alone or has data.
//! 12. **The [`survivor`] of two nodes** starts some tasks after its reboot, although its tables are not complete.
//! 13. **A slot that has run** ([`runs`]) gets no further task of that version, until a scale removes it: after a success, unless its service wants it to
//!     run on; and after the start of its container, if its service wants no restart. Such a one-shot task is exclusive, and stays on a drained node.
//! 14. **An action waits** while this node cannot carry it out safely ([`own_node`]), for example before it has announced its volumes.
//! 15. **A move of a volume** begins with claims on its target. Then the tasks on its source stop, but keep their slots. If the volume stays,
//!     new tasks take their places, also on a drained node.
//! 16. **The [history](mod@history) of a slot** has a limit in the whole cluster. The ended tasks on which another rule depends stay.
//! 17. **A host port** that a task of another service has keeps a task from that node ([`ports`]). An update that brings such a port moves
//!     the task, or waits.
//! 18. **A singleton** ([`Service::runs_alone`]) stops first, and gets a substitute late, as in rule 6. But unless it has data, it needs no
//!     larger majority than other services. A node without its agent loses it after five minutes, and the substitute of a side without a
//!     majority gives way to the original ([`substitutes`]).
//! 19. **An explicit `stop-first`** ([`Service::drain_stops_first`]) changes rule 3 only: the task stops when its successor is ready to start.
//! 20. **The only writer of shared data** is exclusive, whatever its order is. Its node stops it after a loss of contact, and the other nodes
//!     wait for that ([`Data::fenced_within_ms`](crate::model::data::Data::fenced_within_ms)).
//! 21. **Local folders** ([`Service::folders`]): once a singleton has written to a folder on the disk of its machine, slot 1 starts there, or
//!     waits. Its running task stays on a drained node. It follows the constraints to a node whose folder has current files. Its first task,
//!     and a job with one slot, go where the files are.
//! 22. **While an update is paused or stuck**, a slot whose old task it has not stopped gets tasks of the former spec ([`fallback`]). A slot
//!     whose old task it has stopped does so only if no new container has started there, which may have migrated the data.
//!
//! # Versions
//! Nodes that disagree over a rule leave slots empty, or fill them twice. So a changed rule needs a new agent number, and applies when all
//! nodes have it ([`Node::agent`]). The planner knows no rules from before the neighbouring version.
//!
//! # Partitions
//! A node fills slots only if it sees at least half of the members, and membership has been still for a moment
//! ([`View::may_fill`]). Without that, a node that is alone starts everything, and a healing partition causes needless starts.
//! A suspect keeps its tasks until it is down. But it is not among the members that a node sees, and no task stops in favour of its tasks.
//! Members that have [failed alone](crate::planner::failures) do not count, except for jobs and tasks with data.
//! While a cluster is split in half, both sides run all tasks. After that, one task of each slot stays.
//!
//! # Clocks
//! Waits count from when this node learned of something, on its own [clock](crate::planner::clock). A restart of the agent delays decisions only.
//! The restart delay of its own tasks goes on, as their records have the time of their end by the clock of this node.
//! The order of tasks, as in the history of a slot, comes from `created_ms` in their records, which all nodes read alike.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;

use super::homes::Home;
use crate::model::past::Past;
use crate::model::service::{Mode, OnFailure};
use crate::model::task::State;

mod actions;
mod fallback;
mod fill;
mod groups;
mod history;
mod inputs;
mod own_node;
mod own_tasks;
mod ports;
mod refusals;
mod runs;
mod setbacks;
mod side;
mod storage;
mod substitutes;
mod survivor;
mod tasks;
#[cfg(test)]
mod tests;
mod update;
mod view;

pub(crate) use self::actions::{Action, Reason};
pub(crate) use self::fallback::{Former, fallbacks};
pub(crate) use self::fill::Assigned;
pub(crate) use self::history::{History, history};
pub(crate) use self::inputs::{Job, Node, Service, Task};
pub(crate) use self::own_node::{Delay, EngineState, MoveStep, OwnNode, TaskFacts, VolumeAccess};
pub(crate) use self::refusals::{Refusal, Unplaced, refusal_of, unplaced};
pub(crate) use self::runs::past;
pub(crate) use self::side::Side;
pub(crate) use self::storage::{Obstacle, hold_ms, homes, kept_apart, obstacles, remarks};
pub(crate) use self::tasks::{OfService, Tasks};
use self::update::{Place, Progress};
pub(crate) use self::view::{EXCLUSIVE_GRACE_MS, View, reaches_half};

/// How long nothing else has to change until a substitute gives way to the original, or until tasks are rebalanced, in milliseconds.
const STABLE_MS: u64 = 5_000;

/// The tasks of one service, and the rules.
struct Planner<'a> {
    view: View<'a>,
    service: &'a Service,
    /// Tasks that occupy slots, by slot.
    live: Vec<&'a Task>,
    /// Tasks that have ended by themselves, by slot.
    ended: Vec<&'a Task>,
    /// See [`past`].
    past: Past,
    /// See [`Planner::home`].
    homes: OnceCell<BTreeMap<u32, Home>>,
    /// See [`Planner::progress`].
    progress: OnceCell<Progress>,
    /// Whether each node refuses a further task.
    is_refused: OnceCell<bool>,
    /// See [`Planner::fallbacks`].
    fallbacks: OnceCell<BTreeSet<Place>>,
    /// The places that this planner fills, if it is that of a former spec.
    only: Option<BTreeSet<Place>>,
    actions: Vec<Action>,
    /// The nodes that should claim a slot.
    turns: BTreeSet<NodeId>,
}

/// What follows for a service.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// What this node does.
    pub(crate) actions: Vec<Action>,
    /// What it does with the [former spec](Service::former).
    pub(crate) fallbacks: Vec<Action>,
    /// The tasks of this node whose actions wait.
    pub(crate) delays: Vec<(String, Delay)>,
    /// The other nodes that should begin a task now.
    pub(crate) turns: BTreeSet<NodeId>,
    /// A node has something to do. Only then does the plan depend on the loads of the nodes, and on [`OwnNode`].
    pub(crate) is_busy: bool,
}

/// Applies all rules to a service.
pub(crate) fn decide(view: View<'_>, own: &OwnNode, service: &Service, assigned: &mut Assigned) -> Plan {
    let Plan { actions, fallbacks, turns, .. } = propose(view, service, assigned);
    let is_busy = !actions.is_empty() || !fallbacks.is_empty() || !turns.is_empty();
    let mut plan = own.admit(actions);
    let former = own.admit(fallbacks);
    plan.delays.extend(former.delays);
    Plan { fallbacks: former.actions, turns, is_busy, ..plan }
}

/// The actions and the turns that follow from what all nodes know.
fn propose(view: View<'_>, service: &Service, assigned: &mut Assigned) -> Plan {
    let mut planner = Planner::new(view, service);
    match service.mode {
        Mode::Replicated(replicas) => {
            planner.fill(assigned);
            planner.restart_former_spec();
            planner.rebalance(replicas);
        }
        Mode::Global => planner.run_here(),
    }
    planner.keep_own();
    let fallbacks = planner.fall_back(assigned);
    let mut turns = &planner.turns | &planner.updating_nodes();
    turns.remove(&view.me);
    Plan { actions: planner.actions, fallbacks, turns, ..Plan::default() }
}

/// What this node does for a service if nothing delays it.
#[cfg(test)]
pub(crate) fn plan(view: View<'_>, service: &Service) -> Vec<Action> {
    propose(view, service, &mut Assigned::new()).actions
}

/// Whether the update of a service is under way: tasks of the earlier version run, or it has begun (`has_begun`), and
/// not each slot has had a task of the present version for long enough. The last task of the earlier version may have
/// been stopped.
pub(crate) fn is_updating(view: View<'_>, service: &Service, has_begun: bool) -> bool {
    let planner = Planner::new(view, service);
    let runs_earlier = planner.live.iter().any(|task| task.version < service.version);
    runs_earlier
        || has_begun && !planner.places().into_iter().all(|place| planner.is_updated(place, service.update_pause_ms))
}

/// Whether the update to the present version of a service ends now. It ends once: [`Past::updated_ms`].
pub(crate) fn ends_update(view: View<'_>, service: &Service) -> bool {
    service.past.updated_ms.is_none() && Planner::new(view, service).ends_update()
}

/// Whether more slots have failed with the present version than its update tolerates. A node that has just come back may not have heard yet
/// that the update has ended.
pub(crate) fn has_failed(view: View<'_>, service: &Service) -> bool {
    Planner::new(view, service).has_failed_update() && view.is_informed(false)
}

/// Whether failures have stopped the update to the present version, by the records alone.
pub(crate) fn is_halted(view: View<'_>, service: &Service) -> bool {
    service.on_failure != OnFailure::Continue && Planner::new(view, service).has_failed_update()
}

/// What this node does with tasks of services that no longer exist.
pub(crate) fn orphans(view: View<'_>, gone: &BTreeSet<String>) -> Vec<Action> {
    let all = gone.iter().flat_map(|service| view.tasks.of_service(service));
    let orphans = all.filter(|task| task.node == view.me && task.state.is_live());
    orphans.map(|task| Action::Stop { task: task.id.clone(), reason: Reason::Scaled }).collect()
}

/// The tasks of one slot, among tasks that are sorted by slot.
fn of_slot<'a>(tasks: &[&'a Task], slot: u32) -> impl Iterator<Item = &'a Task> {
    let first = tasks.partition_point(|task| task.slot < slot);
    tasks.iter().skip(first).copied().take_while(move |task| task.slot == slot)
}

impl<'a> Planner<'a> {
    fn new(view: View<'a>, service: &'a Service) -> Self {
        let own = || view.tasks.of_service(&service.id);
        let mut live: Vec<_> = own().filter(|task| task.state.is_live() && view.counts(task, service)).collect();
        // The target of a move may pull for minutes. If the task crashes meanwhile, its slot needs a new task on the source.
        live.retain(|task| task.node == view.me || service.volumes.is_none() || !task.is_claim_of_move());
        let mut ended: Vec<_> = own().filter(|task| matches!(task.state, State::Complete | State::Failed)).collect();
        ended.retain(|task| service.cuts.spare(task.slot, task.cut));
        [&mut live, &mut ended].into_iter().for_each(|tasks| tasks.sort_by_key(|task| task.slot));
        Self {
            view,
            service,
            live,
            ended,
            past: past(view, service),
            homes: OnceCell::new(),
            progress: OnceCell::new(),
            is_refused: OnceCell::new(),
            fallbacks: OnceCell::new(),
            only: None,
            actions: Vec::new(),
            turns: BTreeSet::new(),
        }
    }

    fn in_slot(&self, slot: u32) -> impl Iterator<Item = &'a Task> {
        of_slot(&self.live, slot)
    }

    fn ended_in(&self, slot: u32) -> impl Iterator<Item = &'a Task> {
        of_slot(&self.ended, slot)
    }

    /// Whether this node knows that a task has had its state for so long.
    fn has_lasted(&self, task: &Task, time_ms: u64) -> bool {
        self.view.clock.has_lasted(task.since_ms, time_ms.saturating_sub(task.earlier_ms))
    }

    /// Whether other tasks may give way to a task, and an update may go on after it.
    fn serves(&self, task: &Task) -> bool {
        task.state == State::Running && self.view.is_reached(task.node)
    }

    /// Whether a running task has served for so long. One that this node knows since a change of membership has to serve for [`STABLE_MS`]:
    /// a node is listed as up before its news arrives, and the task may have ended with its machine.
    fn has_served(&self, task: &Task, time_ms: u64) -> bool {
        let time_ms = if task.since_ms <= self.view.membership_changed_ms { STABLE_MS } else { time_ms };
        self.view.clock.is_over(task.since_ms, time_ms)
    }

    /// Whether a task runs something else than the service wants.
    fn is_outdated(&self, task: &Task) -> bool {
        task.version < self.service.version && (task.runs.is_none() || task.runs != self.service.runs)
    }

    /// Whether a task, and the next one of its slot, may stay on their node.
    fn stays(&self, task: &Task) -> bool {
        let Self { view, service, .. } = self;
        if let Some(folder) = service.folder_home(task.slot).filter(|_| !service.has_homes()) {
            let is_at_home = match self.home(task.slot) {
                Home::Waits(_) => task.node == folder.node,
                home => home.allows(task.node),
            };
            return is_at_home || self.runs_to_its_end(task);
        }
        let must_move = || match self.home(task.slot) {
            Home::Waits(_) => false,
            home @ Home::Anywhere(_) => !view.is_welcome(service, task.node) || !home.allows(task.node),
            home => !home.allows(task.node),
        };
        let is_astray = if service.has_homes() {
            self.is_outdated(task) && must_move() || self.is_displaced(task)
        } else {
            match self.home(task.slot) {
                Home::Reading(nodes) => !nodes.contains(&task.node),
                // The update adds a folder, which has files on another node.
                Home::Found(node) => service.folders.first.is_some() && self.is_outdated(task) && *node != task.node,
                _ => false,
            }
        };
        self.runs_to_its_end(task) || view.may_keep(service, task.node) && !is_astray && !self.leaves_for_port(task)
    }
}
