//! Decides what this node does for a service. There is no leader: every node computes the same function of what gossipd has told
//! it, and acts on its own tasks only.
//!
//! Inputs: the service, the nodes, and the tasks of all nodes ([`View`]). Output: [`Action`]s of this node. Pure.
//!
//! # Rules
//! 1. **A slot that no node has** goes to the node with the fewest failures and tasks of the service, then with the fewest tasks.
//!    Placement preferences first choose the group with the fewest. A node has to have what the task reserves, beside the reservations
//!    of its other tasks. All nodes choose the same one. It publishes a claim, waits [`CLAIM_MS`], and withdraws it if another claim wins.
//! 2. **Two tasks of one slot**: the one with the lower `order` stays. The order never changes, so never do both give way.
//!    A substitute gives way to the original when its node is back, and the original has taken traffic for [`STABLE_MS`] since.
//! 3. **Drain**: a task stops when another node serves its slot. So does one whose node no longer meets the constraints. If no node
//!    meets them, it stops at once, but not because of an update: a mistake in a new spec costs no running task.
//! 4. **Rolling update**: slot *k* may begin when fewer than `parallelism` slots before it are unfinished. Only the first batch is
//!    watched before the next one begins ([`Service::later_pause_ms`]). A slot whose node dies
//!    starts elsewhere with the new version, so an update never waits for a dead node. Too many failures pause it. A task that ends
//!    without an error is a failure only if the service wants it to run on.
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
//!    one may start. A task stops when its slot has its data in another copy, and a reader moves to the copy of its writer.
//! 9. **A task with data starts** when this node has heard the others for a while, and no task of a removed service or node
//!    may still write there ([`storage`]).
//! 10. **A node without its agent** keeps its tasks with data. Its claims and its other tasks get substitutes ([`AGENT_GRACE_MS`]).
//!
//! # Versions
//! A changed rule applies when the agents of all nodes know it ([`View::rules`]).
//!
//! # Partitions
//! A node fills slots only if it sees at least half of the members, and membership has been still for a moment ([`SETTLE_MS`])
//! ([`View::may_fill`]). Without that, a node that is alone starts everything, and a healing partition causes needless starts.
//! Members that have [failed alone](crate::planner::failures) do not count, except for jobs and tasks with data.
//! While a cluster is split in half, both sides run all tasks. After that, one task of each slot stays.
//!
//! # Clocks
//! All times are those at which this node learned of something, on its own clock. A restart of the agent delays decisions only.

mod refusals;
mod storage;

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::{Availability, NodeId};

use super::homes::{Home, Storage, Volumes};
use crate::model::data::Data;
use crate::model::ids::fnv1a;
use crate::model::mutants::Mutant;
use crate::model::protocol::Rules;
use crate::model::resources::Resources;
use crate::model::service::{Mode, OnFailure, Restart};
use crate::model::task::State;

pub(crate) use self::refusals::{Refusal, Unplaced, refusal_of, unplaced};
pub(crate) use self::storage::{Obstacle, hold_ms, homes, kept_apart, obstacles, remarks};

/// Time from a claim to the start of its task, in milliseconds. Other nodes see the claim meanwhile. A task without data does not wait
/// if no other node can claim its place.
const CLAIM_MS: u64 = 100;
/// How long membership has to be still before a node fills slots of others, in milliseconds.
/// With half of it, a side of a partition that is too small sometimes starts tasks before it knows that.
const SETTLE_MS: u64 = 600;
/// How long a node is down before its tasks no longer count, in milliseconds.
const DOWN_GRACE_MS: u64 = 500;
/// The same for exclusive services, whose tasks may write on where they are: as long as Docker Swarm waits. A short fault of the network
/// starts no second task.
pub(crate) const EXCLUSIVE_GRACE_MS: u64 = 15_000;
/// How long a node lacks its agent before its claims, and its tasks without data, no longer count, in milliseconds. gossipd takes about 5 s
/// to tell that.
const AGENT_GRACE_MS: u64 = 10_000;
/// [`CLAIM_MS`] for a task that may create a volume: the services of a stack claim theirs one after the other, and may share it.
const VOLUME_CLAIM_MS: u64 = 500;
/// How long a task has to serve before another one gives way to it, in milliseconds.
const SERVING_MS: u64 = 100;
/// The same for a substitute that gives way to the original, and for rebalancing: nothing else has changed for so long.
const STABLE_MS: u64 = 5_000;
/// The delay of restarts doubles up to so many times.
const BACKOFF_DOUBLINGS_MAX: u32 = 5;
/// The delay that doubles, at least, in milliseconds: a service may want its first restart at once.
const BACKOFF_MS_MIN: u64 = 1_000;
/// The delay until a task moves again to a node where one has failed doubles up to so many times. The service lacks nothing
/// meanwhile.
const MOVE_DOUBLINGS_MAX: u32 = 9;

/// What is different for a service whose tasks end when their work is done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Job {
    /// Slots with a task at the same time, at most.
    pub(crate) concurrent_max: u32,
    /// Slots that are done, as managers have noted ([`completions`](crate::cluster::completions)). Records of tasks name later ones.
    pub(crate) done: BTreeSet<u32>,
}

impl Job {
    /// The slots, of so many, that should have a task. `closed`: those that get no other one.
    pub(crate) fn open_slots(&self, total: u32, closed: &BTreeSet<u32>) -> impl Iterator<Item = u32> {
        (0..total).filter(|slot| !closed.contains(slot)).take(self.concurrent_max as usize)
    }
}

/// What managers want.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Service {
    pub(crate) id: String,
    /// A later version is higher.
    pub(crate) version: u64,
    pub(crate) mode: Mode,
    /// Nodes that meet the constraints.
    pub(crate) eligible: BTreeSet<NodeId>,
    /// The groups of each node among which tasks spread, the outermost first. Empty: there are none.
    pub(crate) groups: BTreeMap<NodeId, Vec<String>>,
    /// What each task reserves.
    pub(crate) reserved: Resources,
    /// Tasks on one node, at most.
    pub(crate) per_node_max: Option<u32>,
    /// Slots that are updated at once. 0: all.
    pub(crate) parallelism: u32,
    /// How long a task of a new version has to run until the next slot follows, in milliseconds.
    pub(crate) update_pause_ms: u64,
    /// The same after the first batch, once a task has shown that the version works.
    pub(crate) later_pause_ms: u64,
    pub(crate) on_failure: OnFailure,
    /// Failed slots that an update tolerates, in percent.
    pub(crate) failures_percent_max: u32,
    pub(crate) restart: Restart,
    /// Its tasks have volumes of their nodes, so running ones stay there.
    pub(crate) is_pinned: bool,
    /// The volumes that decide where its tasks start.
    pub(crate) volumes: Option<Volumes>,
    /// The nodes that reach its [shared volumes](crate::planner::sharing); none: it has no such volume.
    pub(crate) reaching: Option<BTreeSet<NodeId>>,
    /// Its stack has got a service a moment ago, so further services with its volumes may follow.
    pub(crate) is_stack_growing: bool,
    /// It is replicated, and its tasks write to what other nodes may reach.
    pub(crate) shares_data: bool,
    /// No two tasks of one slot may run.
    pub(crate) is_exclusive: bool,
    /// What its tasks run ([`Task::runs`]), if a task of this node has an earlier version.
    pub(crate) runs: Option<u64>,
    /// The number that the agent of a node needs to start its tasks.
    pub(crate) agent_min: u16,
    /// Its tasks move when nodes differ by more than one.
    pub(crate) may_move: bool,
    /// It is a job. Its slots begin with 0, as in a Swarm.
    pub(crate) job: Option<Job>,
}

impl Service {
    /// A service without data whose tasks start again at once.
    #[cfg(test)]
    pub(super) fn sample(id: &str, version: u64, mode: Mode, eligible: BTreeSet<NodeId>) -> Self {
        Self {
            id: id.to_owned(),
            version,
            mode,
            eligible,
            groups: BTreeMap::new(),
            reserved: Resources::default(),
            per_node_max: None,
            parallelism: 1,
            update_pause_ms: 0,
            later_pause_ms: 0,
            on_failure: OnFailure::Pause,
            failures_percent_max: 0,
            restart: Restart { after_failure: true, after_success: true, delay_ms: 0, attempts_max: None },
            is_pinned: false,
            volumes: None,
            reaching: None,
            is_stack_growing: false,
            shares_data: false,
            is_exclusive: false,
            runs: None,
            agent_min: 0,
            may_move: true,
            job: None,
        }
    }

    /// Whether its tasks wait for the machines with their volumes.
    pub(crate) fn has_homes(&self) -> bool {
        self.volumes.as_ref().is_some_and(|volumes| !volumes.written.is_empty())
    }

    pub(crate) fn reaches_volumes(&self, node: NodeId) -> bool {
        self.reaching.as_ref().is_none_or(|nodes| nodes.contains(&node))
    }

    const fn has_data(&self) -> bool {
        self.volumes.is_some() || self.shares_data
    }
}

/// A task of any node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Task {
    pub(crate) id: String,
    pub(crate) service: String,
    pub(crate) node: NodeId,
    /// 0: the service is global.
    pub(crate) slot: u32,
    /// The service's version that it runs.
    pub(crate) version: u64,
    pub(crate) state: State,
    /// When this node learned of the state.
    pub(crate) since_ms: u64,
    /// When its node has created it, by that node's clock.
    pub(crate) created_ms: u64,
    /// 0 for an original, 1 for a substitute, less for a task that moved there to balance the nodes.
    pub(crate) rank: i32,
    /// Failures in a row in its slot, with its own. For a move: on its node.
    pub(crate) failures: u32,
    /// It was to replace a task that serves its slot on another node, and has not run.
    pub(crate) is_move: bool,
    /// Its node has all that the claimed task needs to start.
    pub(crate) is_ready: bool,
    /// The [`fingerprint`](crate::model::equality::fingerprint) of the spec that it runs.
    pub(crate) runs: Option<u64>,
    pub(crate) reserved: Resources,
    pub(crate) data: Data,
}

/// A member of the cluster that has not left.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    /// Since when it is down; none: it is up.
    pub(crate) down_since_ms: Option<u64>,
    /// It has [failed alone](crate::planner::failures), so it is in no other part of a partition.
    pub(crate) has_failed_alone: bool,
    /// It has announced that its machine shuts down. Its engine gives each task its grace period then.
    pub(crate) is_shutting_down: bool,
    pub(crate) availability: Availability,
    pub(crate) is_manager: bool,
    /// Its agent runs, and has an engine for containers. Otherwise it keeps its tasks, and gets no new ones.
    pub(crate) is_worker: bool,
    /// Its agent has told its volumes.
    pub(crate) has_announced: bool,
    /// Since when it is up, but lacks one of these two.
    pub(crate) awaited_since_ms: Option<u64>,
    /// What its machine has.
    pub(crate) capacity: Resources,
    /// The number of its agent's rules.
    pub(crate) agent: u16,
}

/// What this node knows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) me: NodeId,
    pub(crate) now_ms: u64,
    pub(crate) nodes: &'a BTreeMap<NodeId, Node>,
    /// When a node went down or came back last.
    pub(crate) membership_changed_ms: u64,
    /// The tables of the other nodes are complete, and this node hears others.
    pub(crate) is_complete: bool,
    /// The tasks of all services.
    pub(crate) tasks: &'a [Task],
    /// The rules that the agents of all nodes know.
    pub(crate) rules: Rules,
    /// See [`Settings::silence_ms`](crate::model::settings::Settings::silence_ms).
    pub(crate) silence_ms: Option<u64>,
    pub(crate) storage: &'a Storage,
}

/// Why a task is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    /// The service has fewer replicas, or is gone.
    Scaled,
    /// Another claim has won.
    ClaimLost,
    /// The node is drained, or no longer meets the constraints. Another one serves the slot.
    Moved,
    /// Another task serves the slot.
    Duplicate,
    /// It has not served yet, and the service has another version.
    Outdated,
}

/// What this node does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Action {
    /// Publish a claim for a slot. `is_move`: a task on another node serves it.
    Claim { slot: u32, rank: i32, is_move: bool },
    /// Get the image and the files of a claimed task.
    Prepare { task: String },
    /// Start the container of a claimed task.
    Start { task: String },
    /// Count the task as one of the present version, which runs the same.
    Keep { task: String },
    /// Start a task of the present version in the place of this one.
    Update { task: String },
    /// Take a task out of the mesh, then stop it.
    Stop { task: String, reason: Reason },
}

impl Action {
    /// The task of this node that it changes.
    pub(crate) fn task(&self) -> Option<&str> {
        match self {
            Self::Claim { .. } => None,
            Self::Prepare { task }
            | Self::Start { task }
            | Self::Keep { task }
            | Self::Update { task }
            | Self::Stop { task, .. } => Some(task),
        }
    }
}

impl View<'_> {
    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.down_since_ms.is_none())
    }

    /// Whether a node is up, or has not been down for longer than this.
    fn was_up(&self, node: NodeId, within_ms: u64) -> bool {
        let is_recent = |since: u64| self.now_ms.saturating_sub(since) <= within_ms;
        self.nodes.get(&node).is_some_and(|node| node.down_since_ms.is_none_or(is_recent))
    }

    /// How long tasks stay with a silent node, if they need so long at least.
    pub(crate) fn grace_ms(&self, least_ms: u64) -> u64 {
        self.silence_ms.unwrap_or(0).max(least_ms)
    }

    /// How long a task that has to run alone may go on writing after its node went down.
    pub(crate) fn hold_ms(&self, node: NodeId, data: &Data) -> u64 {
        hold_ms(self.nodes.get(&node), data, self.silence_ms)
    }

    /// Whether a live task occupies its slot. No other one can take the place of a task with data on its node.
    fn counts(&self, task: &Task, service: &Service) -> bool {
        let is_bound = if self.rules.keep_homes() {
            let has_written = task.state != State::Claimed && !task.data.volumes.is_empty();
            service.has_homes() && has_written && !self.storage.is_given_up(task)
        } else {
            service.is_pinned
        };
        let grace_ms =
            if service.is_exclusive { self.hold_ms(task.node, &task.data) } else { self.grace_ms(DOWN_GRACE_MS) };
        let may_write =
            task.state != State::Claimed && (service.has_data() || service.is_pinned || !task.data.is_none());
        self.was_up(task.node, if is_bound { u64::MAX } else { grace_ms })
            && (may_write || !self.is_unmanaged(task.node))
    }

    /// Whether a node is up, but its agent has been dead or hanging for a while. Nothing starts its claims, or sees its containers end.
    fn is_unmanaged(&self, node: NodeId) -> bool {
        let since_ms = self.nodes.get(&node).filter(|node| !node.is_worker).and_then(|node| node.awaited_since_ms);
        let is_over =
            since_ms.is_some_and(|since_ms| self.now_ms.saturating_sub(since_ms) > self.grace_ms(AGENT_GRACE_MS));
        is_over && self.rules.replace_unmanaged_tasks()
    }

    /// Whether this node may fill slots of others.
    fn may_fill(&self, service: &Service) -> bool {
        let is_still = self.now_ms.saturating_sub(self.membership_changed_ms) > SETTLE_MS;
        (self.is_complete && self.sees_half(service) || Mutant::FillsInMinority.is_active()) && is_still
    }

    /// Whether this node may fill them with tasks that share data. If a cluster is split in half, only one half may: that with most
    /// managers.
    fn may_fill_shared(&self) -> bool {
        let has_most = |counts: fn(&Node) -> bool| {
            let all = self.nodes.values().filter(|node| counts(node));
            let up = all.clone().filter(|node| node.down_since_ms.is_none()).count();
            2 * up > all.count()
        };
        has_most(|_| true) || has_most(|node| node.is_manager)
    }

    fn has_majority_for(&self, service: &Service) -> bool {
        !service.is_exclusive || service.has_homes() || self.may_fill_shared()
    }

    /// Whether a node may keep tasks of a service.
    fn may_keep(&self, service: &Service, node: NodeId) -> bool {
        service.is_pinned || self.is_welcome(service, node)
    }

    /// Whether a node is not drained, and meets the constraints of a service.
    fn is_welcome(&self, service: &Service, node: NodeId) -> bool {
        let is_drained = self.nodes.get(&node).is_none_or(|node| node.availability == Availability::Drain);
        !is_drained && service.eligible.contains(&node)
    }

    /// Why a node gets no new tasks of a service, whatever tasks it has.
    fn refusal(&self, service: &Service, id: NodeId) -> Option<Refusal> {
        let takes_tasks = |node: &&Node| node.availability == Availability::Active && node.is_worker;
        match self.nodes.get(&id).filter(takes_tasks).filter(|_| self.is_up(id) && service.eligible.contains(&id)) {
            None => Some(Refusal::Excluded),
            Some(node) if node.agent < service.agent_min => Some(Refusal::EarlierAgent),
            Some(_) => (!service.reaches_volumes(id)).then_some(Refusal::Unreached),
        }
    }

    /// Whether a node may get new tasks of a service.
    fn may_start(&self, service: &Service, node: NodeId) -> bool {
        self.refusal(service, node).is_none()
    }

    /// Tasks that must not run twice count all members.
    fn sees_half(&self, service: &Service) -> bool {
        let counts_all = service.is_exclusive || service.has_data() || service.job.is_some();
        let members = self.nodes.values().filter(|node| counts_all || !node.has_failed_alone);
        2 * members.clone().filter(|node| node.down_since_ms.is_none()).count() >= members.count()
    }
}

/// A slot, or a node of a global service.
#[derive(Debug, Clone, Copy)]
struct Place {
    slot: u32,
    node: Option<NodeId>,
}

impl Place {
    fn has(self, task: &Task) -> bool {
        task.slot == self.slot && self.node.is_none_or(|node| task.node == node)
    }
}

/// The tasks of one service, and the rules.
struct Planner<'a> {
    view: View<'a>,
    service: &'a Service,
    /// Tasks that occupy slots.
    live: Vec<&'a Task>,
    /// Tasks that have ended by themselves.
    ended: Vec<&'a Task>,
    /// Slots of a job that are done.
    done: BTreeSet<u32>,
    /// See [`Planner::home`].
    homes: OnceCell<BTreeMap<u32, Home>>,
    actions: Vec<Action>,
}

/// What this node does for a service.
pub(crate) fn plan(view: View<'_>, service: &Service) -> Vec<Action> {
    let mut planner = Planner::new(view, service);
    match service.mode {
        Mode::Replicated(replicas) => {
            planner.fill();
            planner.rebalance(replicas);
        }
        Mode::Global => planner.run_here(),
    }
    planner.keep_own();
    planner.actions
}

/// The slots of a job that are done, as far as this node knows.
pub(crate) fn done(view: View<'_>, service: &Service) -> BTreeSet<u32> {
    Planner::new(view, service).done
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

/// Whether more slots have failed with the present version than its update tolerates.
pub(crate) fn has_failed(view: View<'_>, service: &Service) -> bool {
    Planner::new(view, service).has_failed_update()
}

/// What this node does with tasks of services that no longer exist.
pub(crate) fn orphans(view: View<'_>, services: &BTreeSet<String>) -> Vec<Action> {
    let own = view.tasks.iter().filter(|task| task.node == view.me && task.state.is_live());
    let orphans = own.filter(|task| !services.contains(&task.service));
    orphans.map(|task| Action::Stop { task: task.id.clone(), reason: Reason::Scaled }).collect()
}

impl<'a> Planner<'a> {
    fn new(view: View<'a>, service: &'a Service) -> Self {
        let own = || view.tasks.iter().filter(|task| task.service == service.id);
        let live = own().filter(|task| task.state.is_live() && view.counts(task, service));
        let ended: Vec<_> = own().filter(|task| matches!(task.state, State::Complete | State::Failed)).collect();
        let done = match (&service.job, service.mode) {
            (Some(job), Mode::Replicated(total)) => {
                let is_new = |task: &&&Task| task.state == State::Complete && task.version == service.version;
                let noted = job.done.iter().copied().filter(|_| !Mutant::IgnoresCompletions.is_active());
                let complete = ended.iter().filter(is_new).map(|task| task.slot);
                noted.chain(complete).filter(|slot| *slot < total).collect()
            }
            _ => BTreeSet::new(),
        };
        Self { view, service, live: live.collect(), ended, done, homes: OnceCell::new(), actions: Vec::new() }
    }

    fn in_slot(&self, slot: u32) -> impl Iterator<Item = &'a Task> {
        self.live.iter().copied().filter(move |task| task.slot == slot)
    }

    /// Of two tasks of one slot, the lower one stays. If only one may run, the substitute does: the original's node was away.
    fn order<'b>(&self, task: &'b Task) -> (bool, Reverse<u64>, i32, &'b str) {
        let rank = if self.service.is_exclusive { -task.rank } else { task.rank };
        let is_astray = self.service.has_homes() && self.view.storage.is_given_up(task) || self.is_displaced(task);
        (is_astray, Reverse(task.version), rank, &task.id)
    }

    /// Time since this node learned of the task's state.
    fn age_ms(&self, task: &Task) -> u64 {
        self.view.now_ms.saturating_sub(task.since_ms)
    }

    fn serves(&self, task: &Task) -> bool {
        task.state == State::Running && self.view.is_up(task.node)
    }

    /// Whether a running task has served for so long. One that this node knows since a change of membership has to serve for [`STABLE_MS`]:
    /// a node is listed as up before its news arrives, and the task may have ended with its machine.
    fn has_served(&self, task: &Task, time_ms: u64) -> bool {
        self.age_ms(task) > if task.since_ms <= self.view.membership_changed_ms { STABLE_MS } else { time_ms }
    }

    /// Whether a task runs something else than the service wants.
    fn is_outdated(&self, task: &Task) -> bool {
        task.version < self.service.version && (task.runs.is_none() || task.runs != self.service.runs)
    }

    /// Whether a task, and the next one of its slot, may stay on their node.
    fn stays(&self, task: &Task) -> bool {
        let Self { view, service, .. } = self;
        let must_move = || match self.home(task.slot) {
            Home::Waits(_) => false,
            home @ Home::Anywhere(_) => !view.is_welcome(service, task.node) || !home.allows(task.node),
            home => !home.allows(task.node),
        };
        let is_astray = if service.has_homes() {
            self.is_outdated(task) && must_move() || self.is_displaced(task)
        } else {
            matches!(self.home(task.slot), Home::Reading(nodes) if !nodes.contains(&task.node))
        };
        view.may_keep(service, task.node) && !is_astray
    }

    // ---- slots that no node has --------------------------------------------------------------------------------------

    /// Whether an empty slot gets a task now. `ended`: the tasks that have ended there.
    fn is_due<'b>(&self, ended: impl Iterator<Item = &'b &'b Task>) -> bool {
        let Restart { delay_ms, .. } = self.service.restart;
        let ended = ended.filter(|task| task.version == self.service.version && !task.is_move);
        let Some(last) = ended.max_by_key(|task| task.since_ms) else { return true };
        let doublings = last.failures.saturating_sub(1).min(BACKOFF_DOUBLINGS_MAX);
        let delay_ms = if doublings > 0 { delay_ms.max(BACKOFF_MS_MIN) } else { delay_ms };
        self.service.restart.follows(last.state, last.failures) && self.age_ms(last) >= delay_ms << doublings
    }

    /// The slots that should have a task. Those of a job that may not be tried again make room for others, and tasks of an earlier version
    /// take it until they have ended.
    fn slots(&self) -> Vec<u32> {
        let Mode::Replicated(replicas) = self.service.mode else { return Vec::new() };
        let Some(job) = &self.service.job else { return (1..=replicas).collect() };
        let restart = self.service.restart;
        let is_last =
            |task: &&&Task| task.version == self.service.version && !restart.follows(task.state, task.failures);
        let finished = self.ended.iter().filter(is_last).map(|task| task.slot);
        let closed = self.done.iter().copied().chain(finished).collect();
        let earlier = self.live.iter().filter(|task| task.version < self.service.version).count();
        job.open_slots(replicas, &closed).take((job.concurrent_max as usize).saturating_sub(earlier)).collect()
    }

    /// Whether a task may move to a node: none of the service has failed there, or that was long ago.
    fn may_move_to(&self, node: NodeId) -> bool {
        let is_failure =
            |task: &&&Task| task.node == node && task.state == State::Failed && task.version == self.service.version;
        let Some(last) = self.ended.iter().filter(is_failure).max_by_key(|task| task.since_ms) else { return true };
        let doublings = last.failures.saturating_sub(1).min(MOVE_DOUBLINGS_MAX);
        self.age_ms(last) >= self.service.restart.delay_ms.max(STABLE_MS) << doublings
    }

    /// What a node has beside the reservations of its tasks. `but`: a task that ends.
    fn left(&self, node: NodeId, but: Option<&Task>) -> Resources {
        let capacity = self.view.nodes.get(&node).map(|node| node.capacity.clone()).unwrap_or_default();
        let own = self.view.tasks.iter().filter(|task| task.node == node && task.state.is_live());
        let own = own.filter(|task| but.is_none_or(|but| but.id != task.id));
        capacity.without(own.map(|task| &task.reserved))
    }

    /// Whether a node has what another task of the service reserves.
    fn has_room(&self, node: NodeId) -> bool {
        self.service.reserved.is_none() || self.left(node, None).have(&self.service.reserved)
    }

    /// Whether this node may begin a task in a slot. A task that stays with its volume needs no more than half of the nodes.
    fn may_fill(&self, slot: u32) -> bool {
        let Self { view, service, .. } = self;
        let is_first = || service.volumes.is_some() && !matches!(self.home(slot), Home::Own(_));
        view.may_fill(service)
            && view.has_majority_for(service)
            && (!service.has_data() || view.is_informed(is_first()))
            && !(service.is_stack_growing && is_first())
    }

    /// The slots that get a task now. Those that have no choice of nodes come first.
    fn open_slots(&self) -> Vec<u32> {
        let holds = |task: &Task| !self.view.is_up(task.node) || self.stays(task);
        let mut slots = self.slots();
        slots.retain(|slot| {
            let is_due = || self.is_due(self.ended.iter().filter(|task| task.slot == *slot));
            !self.in_slot(*slot).any(holds) && is_due() && self.may_fill(*slot)
        });
        slots.sort_by_key(|slot| self.home(*slot).node().is_none());
        slots
    }

    /// Rule 1.
    fn fill(&mut self) {
        let Self { view, service, .. } = *self;
        let open = self.open_slots();
        if open.is_empty() {
            return;
        }
        let mut loads = BTreeMap::<NodeId, ([u32; 3], Resources)>::new();
        for node in view.nodes.keys().filter(|node| view.may_start(service, **node)) {
            let count = |tasks: &mut dyn Iterator<Item = &Task>| {
                u32::try_from(tasks.filter(|task| task.node == *node).count()).unwrap_or(u32::MAX)
            };
            let failed = |task: &&Task| task.state == State::Failed && task.version == service.version;
            let failures = count(&mut self.ended.iter().copied().filter(failed));
            let all = count(&mut view.tasks.iter().filter(|task| task.state.is_live()));
            let left = if service.reserved.is_none() { Resources::default() } else { self.left(*node, None) };
            loads.insert(*node, ([failures, count(&mut self.live.iter().copied()), all], left));
        }
        let mut groups = self.groups();
        let has_lost_nodes = view.nodes.values().any(|node| node.down_since_ms.is_some())
            || view.tasks.iter().any(|task| task.state.is_live() && view.is_unmanaged(task.node));
        for slot in open {
            let home = self.home(slot);
            let free = loads.iter_mut().filter(|(node, ([_, of_service, _], left))| {
                service.refusal(*of_service, left).is_none() && home.allows(**node)
            });
            let chosen = free.min_by_key(|(node, ([failures, of_service, all], _))| {
                let is_preferred =
                    *of_service == 0 && matches!(home, Home::Anywhere(nodes) if nodes.preferred.contains(node));
                let tie = tie_breaker(&service.id, slot, **node);
                (*failures, !is_preferred, groups.loads(**node), *of_service, *all, tie)
            });
            let Some((node, ([_, of_service, all], left))) = chosen else { continue };
            (*of_service, *all) = (*of_service + 1, *all + 1);
            *left = std::mem::take(left).without(std::iter::once(&service.reserved));
            groups.add(*node);
            if *node == view.me {
                self.actions.push(Action::Claim { slot, rank: i32::from(has_lost_nodes), is_move: false });
            }
        }
    }

    /// The task of a global service on this node.
    fn run_here(&mut self) {
        let Self { view, service, .. } = *self;
        let is_missing = !self.live.iter().any(|task| task.node == view.me);
        let ended = self.ended.iter().filter(|task| task.node == view.me);
        let may_start = view.may_start(service, view.me) && self.has_room(view.me);
        if view.is_complete && is_missing && may_start && self.is_due(ended) {
            self.actions.push(Action::Claim { slot: 0, rank: 0, is_move: false });
        }
    }

    /// Rule 5.
    fn rebalance(&mut self, replicas: u32) {
        let Self { view, service, .. } = *self;
        let is_stable = (1..=replicas).all(|slot| {
            let mut tasks = self.in_slot(slot);
            let is_settled =
                |task: &Task| self.serves(task) && task.version == service.version && self.age_ms(task) > STABLE_MS;
            tasks.next().is_some_and(is_settled) && tasks.next().is_none()
        });
        if service.is_pinned || service.is_exclusive || !service.may_move || !view.may_fill(service) || !is_stable {
            return;
        }
        let groups = self.groups();
        let nodes: Vec<_> = view.nodes.keys().copied().filter(|node| view.may_start(service, *node)).collect();
        let is_free = |node: NodeId| {
            service.per_node_max.is_none_or(|max| groups.of_node(node) < max)
                && self.may_move_to(node)
                && self.has_room(node)
        };
        let unequal = groups.unequal(&nodes, &is_free, 0);
        let Some((most, _)) = unequal.filter(|(_, least)| *least == view.me) else { return };
        if let Some(task) = self.live.iter().filter(|task| task.node == most).max_by_key(|task| task.slot) {
            self.actions.push(Action::Claim { slot: task.slot, rank: task.rank - 1, is_move: true });
        }
    }

    // ---- this node's tasks -------------------------------------------------------------------------------------------

    fn keep_own(&mut self) {
        let me = self.view.me;
        for task in self.live.clone().into_iter().filter(|task| task.node == me) {
            if let Some(action) = self.next_step(task) {
                self.actions.push(action);
            }
        }
    }

    /// The other tasks in the place of this one.
    fn others<'b>(&'b self, task: &'b Task) -> impl Iterator<Item = &'b Task> + use<'a, 'b> {
        let is_global = self.service.mode == Mode::Global;
        self.in_slot(task.slot).filter(move |other| other.id != task.id && (!is_global || other.node == task.node))
    }

    /// Whether another node is ready to take the place of a task.
    fn has_successor(&self, task: &Task) -> bool {
        self.others(task).any(|other| other.state == State::Claimed && other.is_ready && self.view.is_up(other.node))
    }

    fn next_step(&self, task: &Task) -> Option<Action> {
        if self.service.job.is_some() && task.version < self.service.version {
            return stop(task, Reason::Outdated);
        }
        if self.done.contains(&task.slot) || self.view.is_complete && self.is_displaced(task) {
            return stop(task, Reason::Duplicate);
        }
        if let Mode::Replicated(replicas) = self.service.mode
            // gossipd 0.3.0 lets a global service become a replicated service.
            && (task.slot > replicas || task.slot == 0 && self.service.job.is_none())
        {
            return stop(task, Reason::Scaled);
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
                stays && (is_before || service.is_exclusive)
            }
        };
        // A task that moves here to balance the nodes leaves the other one running until it serves.
        if self.others(task).any(wins) || !view.may_keep(service, task.node) {
            return stop(task, Reason::ClaimLost);
        }
        let home = self.find_homes(Some(task)).remove(&task.slot);
        // Its record names the data of its version.
        if service.has_data() && task.version < service.version
            || home.as_ref().is_some_and(|home| !home.allows(task.node))
        {
            return stop(task, Reason::ClaimLost);
        }
        let may_create = home.is_some_and(|home| !matches!(home, Home::Own(_)));
        let has_no_rival = service.mode == Mode::Global || service.eligible.len() == 1;
        let must_wait = !has_no_rival || service.has_data() || service.is_pinned || service.is_exclusive;
        if must_wait && self.age_ms(task) < if may_create { VOLUME_CLAIM_MS } else { CLAIM_MS } {
            return None;
        }
        let id = task.id.clone();
        if service.is_exclusive && !task.is_ready {
            return Some(Action::Prepare { task: id });
        }
        let must_wait = service.is_exclusive && self.others(task).any(|other| other.state != State::Claimed);
        let is_free = self.earlier_writer(task).is_none() && (!service.has_data() || self.may_fill(task.slot));
        (is_free && (!must_wait || Mutant::StartsBesideWriter.is_active())).then_some(Action::Start { task: id })
    }

    /// A task that does not serve yet holds up no update, which may be what cures it.
    fn next_of_starting(&self, task: &Task) -> Option<Action> {
        // It may never serve: its engine may hang.
        if self.service.is_exclusive && !self.stays(task) && self.has_successor(task) {
            return stop(task, Reason::Moved);
        }
        if self.is_outdated(task) && self.may_update(task) { stop(task, Reason::Outdated) } else { None }
    }

    fn next_of_running(&self, task: &Task) -> Option<Action> {
        let Self { view, service, .. } = self;
        let others = || self.others(task);
        let serving = |other: &&Task| self.serves(other) && self.stays(other);
        if !self.stays(task) {
            let is_replaced = others().filter(serving).any(|other| self.has_served(other, SERVING_MS));
            let is_excluded = service.eligible.is_empty() && task.version == service.version;
            // Nothing else may run beside it, so it makes room for one that is ready to take its place.
            let makes_room = service.is_exclusive && self.has_successor(task);
            let is_global = service.mode == Mode::Global;
            let may_stop = is_replaced || is_global || is_excluded || makes_room || Mutant::DrainsAtOnce.is_active();
            return if may_stop { stop(task, Reason::Moved) } else { None };
        }
        let is_beaten = |other: &Task| {
            let is_return = task.rank > other.rank && task.version == other.version;
            let after = if is_return && other.rank == 0 { STABLE_MS } else { SERVING_MS };
            (self.order(other) < self.order(task) || Mutant::BothGiveWay.is_active()) && self.has_served(other, after)
        };
        // Its node was away, and another one has taken over.
        let is_replaced = |other: &Task| {
            let has_begun = other.state.has_begun() && view.is_up(other.node);
            other.node != task.node && has_begun && self.stays(other) && self.order(other) < self.order(task)
        };
        let must_end = service.is_exclusive && others().any(is_replaced);
        if must_end || others().filter(serving).any(is_beaten) {
            return stop(task, Reason::Duplicate);
        }
        let is_outdated = task.version < service.version;
        if is_outdated && task.runs.is_some() && task.runs == service.runs {
            return Some(Action::Keep { task: task.id.clone() });
        }
        let is_updated = others().any(|other| other.version > task.version);
        (is_outdated && !is_updated && self.may_update(task) && self.may_restart(task))
            .then(|| Action::Update { task: task.id.clone() })
    }

    // ---- rolling update ----------------------------------------------------------------------------------------------

    /// The tasks that stay where they are, by node and group.
    fn groups(&self) -> Groups<'a> {
        let Self { view, service, .. } = self;
        let mut groups = Groups { service, tasks: BTreeMap::new(), nodes: BTreeMap::new() };
        let stays = |task: &&&Task| view.may_keep(service, task.node);
        self.live.iter().filter(stays).for_each(|task| groups.add(task.node));
        groups
    }

    /// The slots, or the nodes of a global service, in the order of the update.
    fn places(&self) -> Vec<Place> {
        let Self { view, service, .. } = self;
        match service.mode {
            Mode::Replicated(replicas) => (1..=replicas).map(|slot| Place { slot, node: None }).collect(),
            Mode::Global => {
                // A node without an engine, or a paused one, may never have a task.
                let has_task = |node| self.live.iter().any(|task| task.node == node);
                let is_place = |node| view.may_start(service, node) || has_task(node);
                let nodes =
                    view.nodes.keys().copied().filter(|node| view.is_up(*node) && view.may_keep(service, *node));
                nodes.filter(|node| is_place(*node)).map(|node| Place { slot: 0, node: Some(node) }).collect()
            }
        }
    }

    /// Whether a task of the present version has failed there.
    fn has_failed(&self, place: Place) -> bool {
        let ends_early = self.service.restart.after_success;
        let is_failure = |state| state == State::Failed || ends_early && state == State::Complete;
        self.has_ended(place, is_failure)
    }

    /// Whether a task of the present version has done there what the service wants.
    fn is_complete(&self, place: Place) -> bool {
        !self.service.restart.after_success && self.has_ended(place, |state| state == State::Complete)
    }

    fn has_ended(&self, place: Place, is_meant: impl Fn(State) -> bool) -> bool {
        let new = self.ended.iter().filter(|task| task.version == self.service.version && !task.is_move);
        new.filter(|task| is_meant(task.state)).any(|task| place.has(task))
    }

    /// Whether more slots have failed than an update tolerates.
    fn has_failed_update(&self) -> bool {
        let places = self.places();
        let failures = places.iter().filter(|place| self.has_failed(**place)).count();
        failures * 100 > places.len() * self.service.failures_percent_max as usize
    }

    /// Whether the update of a slot has ended. `pause_ms`: how long its new task has to run.
    fn is_updated(&self, place: Place, pause_ms: u64) -> bool {
        let service = self.service;
        // The agent of an earlier version keeps its tasks as they are.
        let knows_service = |node| self.view.nodes.get(&node).is_none_or(|node| node.agent >= service.agent_min);
        // "Updated" only becomes true. So old news delays an update, and never lets two slots go where one may.
        let is_new = |task: &&&Task| task.version == service.version && place.has(task) && self.serves(task);
        let mut new = self.live.iter().filter(is_new);
        new.any(|task| self.age_ms(task) >= pause_ms)
            || self.is_complete(place)
            || self.live.iter().any(|task| place.has(task) && !knows_service(task.node))
            || self.has_failed(place) && (service.on_failure == OnFailure::Continue || !self.has_failed_update())
    }

    /// Rule 4.
    fn may_update(&self, task: &Task) -> bool {
        let service = self.service;
        let places = self.places();
        if self.has_failed_update() && service.on_failure != OnFailure::Continue {
            return false;
        }
        let before = places.iter().take_while(|place| !place.has(task));
        // A first batch that has failed within the tolerated ratio has not shown that the version works.
        let is_watched = |new: &&Task| new.version == service.version && self.age_ms(new) >= service.update_pause_ms;
        let works = self.live.iter().filter(|new| self.serves(new)).any(is_watched);
        let pause_ms =
            |n| if works && n >= service.parallelism { service.later_pause_ms } else { service.update_pause_ms };
        let unfinished = before.zip(0..).filter(|(place, n)| !self.is_updated(**place, pause_ms(*n))).count();
        // Its own slot may wait for a restart of the new version.
        let place = Place { slot: task.slot, node: (service.mode == Mode::Global).then_some(task.node) };
        let is_due = self.is_due(self.ended.iter().filter(|task| place.has(task)));
        let has_room = service.reserved.is_none() || self.left(task.node, Some(task)).have(&service.reserved);
        Mutant::UpdatesAllAtOnce.is_active()
            || is_due && has_room && (service.parallelism == 0 || unfinished < service.parallelism as usize)
    }
}

fn stop(task: &Task, reason: Reason) -> Option<Action> {
    Some(Action::Stop { task: task.id.clone(), reason })
}

/// How many tasks of a service its nodes have, and the groups of nodes among which they spread.
struct Groups<'a> {
    service: &'a Service,
    /// By the beginning of the groups of a node.
    tasks: BTreeMap<&'a [String], u32>,
    nodes: BTreeMap<NodeId, u32>,
}

impl<'a> Groups<'a> {
    fn add(&mut self, node: NodeId) {
        *self.nodes.entry(node).or_default() += 1;
        for group in self.of(node) {
            *self.tasks.entry(group).or_default() += 1;
        }
    }

    /// The groups of a node, the outermost first.
    fn of(&self, node: NodeId) -> impl Iterator<Item = &'a [String]> + use<'a> {
        let groups = self.service.groups.get(&node).map_or(&[][..], Vec::as_slice);
        (1..=groups.len()).filter_map(|length| groups.get(..length))
    }

    /// The tasks in each group of a node.
    fn loads(&self, node: NodeId) -> Vec<u32> {
        self.of(node).map(|group| self.tasks.get(group).copied().unwrap_or(0)).collect()
    }

    fn of_node(&self, node: NodeId) -> u32 {
        self.nodes.get(&node).copied().unwrap_or(0)
    }

    /// A node with too many tasks, and one that takes another. `depth`: groups that all these nodes share.
    fn unequal(&self, nodes: &[NodeId], is_free: &dyn Fn(NodeId) -> bool, depth: usize) -> Option<(NodeId, NodeId)> {
        let load = |node: &NodeId| (self.loads(*node), self.of_node(*node), *node);
        let least = nodes.iter().copied().filter(|node| is_free(*node)).min_by_key(load)?;
        let most = nodes.iter().copied().filter(|node| self.of_node(*node) > 0).max_by_key(load)?;
        let own = |node: NodeId| self.loads(node).get(depth).copied().unwrap_or_else(|| self.of_node(node));
        if own(most) > own(least) + 1 {
            return Some((most, least));
        }
        let mut inner = BTreeMap::<_, Vec<NodeId>>::new();
        for node in nodes {
            if let Some(group) = self.service.groups.get(node).and_then(|groups| groups.get(depth)) {
                inner.entry(group).or_default().push(*node);
            }
        }
        inner.values().find_map(|nodes| self.unequal(nodes, is_free, depth + 1))
    }
}

/// Chooses between nodes with the same load. All nodes compute the same value.
fn tie_breaker(service: &str, slot: u32, node: NodeId) -> u64 {
    fnv1a(service.bytes().chain(slot.to_be_bytes()).chain(*node.as_bytes()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    const ME: NodeId = NodeId::from_bytes([2; 16]);

    fn node(availability: Availability, is_worker: bool) -> Node {
        Node {
            down_since_ms: None,
            availability,
            is_manager: true,
            is_worker,
            has_announced: true,
            has_failed_alone: false,
            is_shutting_down: false,
            awaited_since_ms: None,
            capacity: Resources::default(),
            agent: 2,
        }
    }

    /// What this node does with its task of this version, while the present one is 5.
    fn planned(version: u64, mode: Mode, eligible: &[NodeId], others: &[(NodeId, Node)]) -> Vec<Action> {
        with_task(version, State::Running, mode, eligible, others, plan)
    }

    /// Calls a function with a service of version 5, and its only task.
    fn with_task<T>(
        version: u64,
        state: State,
        mode: Mode,
        eligible: &[NodeId],
        others: &[(NodeId, Node)],
        call: impl FnOnce(View<'_>, &Service) -> T,
    ) -> T {
        let task = Task {
            id: "t1".to_owned(),
            service: "s1".to_owned(),
            node: ME,
            slot: u32::from(mode != Mode::Global),
            version,
            state,
            since_ms: 0,
            created_ms: 0,
            rank: 0,
            failures: 0,
            is_move: false,
            is_ready: false,
            runs: None,
            reserved: Resources::default(),
            data: Data::default(),
        };
        let service = Service::sample("s1", 5, mode, eligible.iter().copied().collect());
        let nodes = others.iter().cloned().chain([(ME, node(Availability::Active, true))]).collect();
        let (now_ms, membership_changed_ms, is_complete, rules) = (60_000, 0, true, Rules::V3);
        let (tasks, storage) = (&[task], &Storage::default());
        let view = View {
            me: ME,
            now_ms,
            nodes: &nodes,
            membership_changed_ms,
            is_complete,
            tasks,
            rules,
            silence_ms: None,
            storage,
        };
        call(view, &service)
    }

    #[test]
    fn update_is_under_way_until_each_slot_has_run_the_new_version() {
        for (version, state, has_begun, is_under_way) in [
            (4, State::Running, false, true),
            // It was the only one.
            (4, State::Shutdown, true, true),
            (5, State::Failed, true, true),
            (5, State::Running, true, false),
            // It has failed long after the update.
            (5, State::Failed, false, false),
        ] {
            let updates = |view: View<'_>, service: &Service| is_updating(view, service, has_begun);
            let found = with_task(version, state, Mode::Replicated(1), &[ME], &[], updates);
            assert_eq!(found, is_under_way, "{version} {state:?} {has_begun}");
        }
    }

    /// Whether this node updates slot 3. `earlier`: the state of the new task in slots 1 and 2, and for how long it has had that state.
    fn updates_third_slot(earlier: [(State, u64); 2]) -> bool {
        with_task(4, State::Running, Mode::Replicated(10), &[ME], &[], |view, service| {
            let old = view.tasks.iter().map(|task| Task { slot: 3, ..task.clone() });
            let new =
                earlier.iter().zip(1..).zip(view.tasks.iter().cycle()).map(|(((state, age_ms), slot), task)| Task {
                    id: format!("new{slot}"),
                    slot,
                    version: 5,
                    state: *state,
                    since_ms: view.now_ms - age_ms,
                    ..task.clone()
                });
            let tasks: Vec<_> = old.chain(new).collect();
            let service = Service { update_pause_ms: 5_000, failures_percent_max: 20, ..service.clone() };
            plan(View { tasks: &tasks, ..view }, &service).contains(&Action::Update { task: "t1".to_owned() })
        })
    }

    #[test]
    fn update_watches_each_batch_until_a_new_task_has_run_for_the_monitor_time() {
        for (earlier, expected) in [
            ([(State::Running, 4_000), (State::Running, 0)], false),
            ([(State::Running, 5_000), (State::Running, 0)], true),
            ([(State::Failed, 100), (State::Running, 100)], false),
            ([(State::Failed, 5_000), (State::Running, 5_000)], true),
        ] {
            assert_eq!(updates_third_slot(earlier), expected, "{earlier:?}");
        }
    }

    #[test]
    fn writer_of_a_removed_service_counts_as_long_as_tasks_stay_with_its_silent_node() {
        let silent = NodeId::from_bytes([1; 16]);
        for (silence_ms, down_ms, waits) in [
            (None, 14_000, true),
            (None, 16_000, false),
            (Some(3_000), 14_000, true),
            (Some(45_000), 44_000, true),
            (Some(45_000), 46_000, false),
        ] {
            let down = Node { down_since_ms: Some(60_000 - down_ms), ..node(Availability::Active, true) };
            let found = with_task(5, State::Claimed, Mode::Replicated(1), &[ME], &[(silent, down)], |view, service| {
                let data = Data { folders: vec!["/srv".to_owned()], ..Data::default() };
                let claim = Task { data, ..view.tasks.first().unwrap().clone() };
                let (id, of) = ("t0".to_owned(), "gone".to_owned());
                let writer = Task { id, service: of.clone(), node: silent, state: State::Running, ..claim.clone() };
                let (tasks, storage) = (&[claim, writer], &Storage { removed: [of].into(), ..Storage::default() });
                obstacles(
                    View { tasks, storage, silence_ms, ..view },
                    &Service { shares_data: true, ..service.clone() },
                )
            });
            assert_eq!(found.get(&1) == Some(&Obstacle::Writer(silent)), waits, "{silence_ms:?}, {down_ms}");
        }
    }

    #[test]
    fn slot_of_a_machine_that_shuts_down_is_held_for_the_grace_period_of_its_task_too() {
        let other = NodeId::from_bytes([1; 16]);
        for (is_shutting_down, down_ms, starts) in [(false, 16_000, true), (true, 44_000, false), (true, 46_000, true)]
        {
            let down =
                Node { down_since_ms: Some(60_000 - down_ms), is_shutting_down, ..node(Availability::Active, true) };
            let others = [(other, down), (NodeId::from_bytes([3; 16]), node(Availability::Active, true))];
            let actions = with_task(5, State::Running, Mode::Replicated(1), &[ME], &others, |view, service| {
                let data = Data { folders: vec!["/srv".to_owned()], grace_s: 30, ..Data::default() };
                let tasks = &[Task { node: other, data, ..view.tasks.first().unwrap().clone() }];
                plan(View { tasks, ..view }, &Service { shares_data: true, is_exclusive: true, ..service.clone() })
            });
            assert_eq!(actions.len(), usize::from(starts), "{is_shutting_down}, {down_ms}");
        }
    }

    #[test]
    fn three_of_seven_nodes_fill_slots_if_the_others_have_failed_one_by_one_but_not_for_data_or_jobs() {
        for has_failed_alone in [false, true] {
            let up = node(Availability::Active, true);
            let down = Node { down_since_ms: Some(0), has_failed_alone, ..up.clone() };
            let others = (3..9).map(|n| (NodeId::from_bytes([n; 16]), if n < 5 { &up } else { &down }.clone()));
            let others: Vec<_> = others.collect();
            let claims = with_task(5, State::Running, Mode::Replicated(2), &[ME], &others, |view, plain| {
                let with_data = Service { shares_data: true, ..plain.clone() };
                let job = Service { job: Some(Job { concurrent_max: 2, done: BTreeSet::new() }), ..plain.clone() };
                [plain, &with_data, &job]
                    .map(|service| plan(view, service).iter().any(|action| matches!(action, Action::Claim { .. })))
            });
            assert_eq!(claims, [has_failed_alone, false, false]);
        }
    }

    #[test]
    fn task_ends_when_no_node_meets_the_constraints_any_more() {
        let planned = |version, eligible: &[NodeId]| planned(version, Mode::Replicated(1), eligible, &[]);
        assert_eq!(planned(5, &[ME]), []);
        assert_eq!(planned(5, &[]), [Action::Stop { task: "t1".to_owned(), reason: Reason::Moved }]);
        assert_eq!(planned(4, &[]), [], "the new spec has another constraint");
    }

    #[test]
    fn update_of_a_global_service_does_not_wait_for_nodes_that_get_no_task() {
        let first = NodeId::from_bytes([1; 16]);
        let with = |other| planned(4, Mode::Global, &[first, ME], &[(first, other)]);
        let update = [Action::Update { task: "t1".to_owned() }];
        assert_eq!(with(node(Availability::Active, false)), update, "it has no engine");
        assert_eq!(with(node(Availability::Pause, true)), update, "it is paused");
        assert_eq!(with(node(Availability::Active, true)), [], "its task is next");
    }
}
