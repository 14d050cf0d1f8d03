//! What the planner reads: services, tasks and nodes.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::{Availability, NodeId};

use super::Former;
use crate::model::cuts::Cuts;
use crate::model::data::Data;
use crate::model::mutants::Mutant;
use crate::model::net::PublishedPort;
use crate::model::past::Past;
use crate::model::record::TaskRecord;
use crate::model::resources::Resources;
use crate::model::service::{Mode, OnFailure, Restart};
use crate::model::task::State;
use crate::model::volumes::folders::SLOT;
use crate::planner::homes::Volumes;
use crate::planner::homes::folders::{FolderHome, Folders};

/// What is different for a service whose tasks end when their work is done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Job {
    /// Slots with a task at the same time, at most.
    pub(crate) concurrent_max: u32,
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
    pub(crate) cuts: Cuts,
    /// What is stored about this version. Records of tasks may tell more.
    pub(crate) past: Past,
    pub(crate) mode: Mode,
    /// Nodes that meet the constraints.
    pub(crate) eligible: BTreeSet<NodeId>,
    /// The groups of each node among which tasks spread, the outermost first. Empty: there are none.
    pub(crate) groups: BTreeMap<NodeId, Vec<String>>,
    /// What each task reserves.
    pub(crate) reserved: Resources,
    /// The ports of its node that each task has.
    pub(crate) host_ports: BTreeSet<PublishedPort>,
    /// The host ports in the specs of other services, if this service has any.
    pub(crate) rival_ports: BTreeSet<PublishedPort>,
    /// Tasks on one node, at most.
    pub(crate) per_node_max: Option<u32>,
    /// Slots that are updated at once. 0: all.
    pub(crate) parallelism: u32,
    /// How long a task of a new version has to run until the next slot follows, in milliseconds.
    pub(crate) update_pause_ms: u64,
    /// The pause after the first batch, once a task has shown that the version works.
    pub(crate) later_pause_ms: u64,
    /// How long the last task of an update has to run until the update has ended.
    pub(crate) monitor_ms: u64,
    pub(crate) on_failure: OnFailure,
    /// Failed slots that an update tolerates, in percent.
    pub(crate) failures_percent_max: u32,
    pub(crate) restart: Restart,
    /// Each slot starts one container, whatever becomes of it.
    pub(crate) runs_once: bool,
    /// Its tasks have volumes of their nodes, so running ones stay there.
    pub(crate) is_pinned: bool,
    /// The volumes that decide where its tasks start.
    pub(crate) volumes: Option<Volumes>,
    /// The folders of the host that decide where its first slot starts.
    pub(crate) folders: Folders,
    /// The nodes that reach its [shared volumes](crate::planner::sharing); none: it has no such volume.
    pub(crate) reaching: Option<BTreeSet<NodeId>>,
    /// Its stack has got a service a moment ago, so further services with its volumes may follow.
    pub(crate) is_stack_growing: bool,
    /// The service is replicated, and its tasks write to what other nodes may reach.
    pub(crate) shares_data: bool,
    /// No two tasks of one slot may run.
    pub(crate) is_exclusive: bool,
    /// The service is a [singleton](crate::model::singleton), and its user has not asked for `start-first`.
    pub(crate) runs_alone: bool,
    /// The new task of an update starts beside the old task.
    pub(crate) starts_first: bool,
    /// What its slots go on with while its update is held up.
    pub(crate) former: Option<Box<Former>>,
    /// Its user has asked for `stop-first`.
    pub(crate) drain_stops_first: bool,
    /// Each slot is the only writer of shared data. The value is [`Data::fenced_within_ms`] for a node with default settings.
    pub(crate) fenced_within_ms: Option<u64>,
    /// What its tasks run ([`Task::runs`]), if a task of this node has an earlier version.
    pub(crate) runs: Option<u64>,
    /// The number that the agent of a node needs to start its tasks.
    pub(crate) agent_min: u16,
    /// Its tasks move when nodes differ by more than one.
    pub(crate) may_move: bool,
    /// The service is a job. Its slots begin with 0, as in a Swarm.
    pub(crate) job: Option<Job>,
}

impl Service {
    /// A service without data whose tasks start again at once.
    #[cfg(test)]
    pub(in crate::planner) fn sample(id: &str, version: u64, mode: Mode, eligible: BTreeSet<NodeId>) -> Self {
        Self {
            id: id.to_owned(),
            version,
            cuts: Cuts::default(),
            past: Past { version, ..Past::default() },
            mode,
            eligible,
            groups: BTreeMap::new(),
            reserved: Resources::default(),
            host_ports: BTreeSet::new(),
            rival_ports: BTreeSet::new(),
            per_node_max: None,
            parallelism: 1,
            update_pause_ms: 0,
            later_pause_ms: 0,
            monitor_ms: 0,
            on_failure: OnFailure::Pause,
            failures_percent_max: 0,
            restart: Restart { after_failure: true, after_success: true, delay_ms: 0, attempts_max: None },
            runs_once: false,
            is_pinned: false,
            volumes: None,
            folders: Folders::default(),
            reaching: None,
            is_stack_growing: false,
            shares_data: false,
            is_exclusive: false,
            runs_alone: false,
            starts_first: false,
            former: None,
            drain_stops_first: false,
            fenced_within_ms: None,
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

    /// The machine with the local folders of a slot.
    pub(crate) fn folder_home(&self, slot: u32) -> Option<&FolderHome> {
        self.folders.home.as_ref().filter(|_| slot == SLOT)
    }

    /// Whether a task has failed the attempt to bring in its version: it has ended against the wish of its service, before it served or
    /// while the update watched it. The arguments are those of its record. As on a Swarm, a delay above the monitor time is watched, too.
    pub(crate) fn fails_attempt(&self, state: State, failures: u32, served_ms: Option<u64>) -> bool {
        let served_ms = served_ms.filter(|_| !Mutant::ForgetsThePast.is_active());
        let is_late = served_ms.is_some_and(|served_ms| served_ms > self.update_pause_ms);
        // If no task follows, the slot stays without a result, however late the end was.
        self.is_unwanted_end(state) && !(is_late && self.restart.follows(state, failures))
    }

    pub(super) fn is_unwanted_end(&self, state: State) -> bool {
        state == State::Failed || self.restart.after_success && state == State::Complete
    }

    pub(crate) fn reaches_volumes(&self, node: NodeId) -> bool {
        self.reaching.as_ref().is_none_or(|nodes| nodes.contains(&node))
    }

    /// Whether a task starts only when the last task of its slot has ended, or its node has been silent for long.
    pub(crate) const fn has_one_task_per_slot(&self) -> bool {
        self.is_exclusive || self.runs_alone
    }

    pub(super) const fn has_data(&self) -> bool {
        self.volumes.is_some() || self.shares_data || self.folders.home.is_some() || self.folders.first.is_some()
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
    /// See [`TaskRecord::cut`](crate::model::record::TaskRecord::cut).
    pub(crate) cut: u64,
    pub(crate) state: State,
    /// When this node learned of the state.
    pub(crate) since_ms: u64,
    /// How long it had been in that state by then. Only its own node can tell, and does so for an ended task.
    pub(crate) earlier_ms: u64,
    /// When its node has created it, by that node's clock.
    pub(crate) created_ms: u64,
    /// When its state has begun, by that clock.
    pub(crate) at_ms: u64,
    /// 0 for an original, 1 for a substitute, less for a task that moved there to balance the nodes, or is provisional.
    pub(crate) rank: i32,
    /// Failures in a row in its slot, with its own. For a move: on its node.
    pub(crate) failures: u32,
    /// See [`TaskRecord::served_ms`](crate::model::record::TaskRecord::served_ms).
    pub(crate) served_ms: Option<u64>,
    /// The task was to replace a task that serves its slot on another node, and has not run.
    pub(crate) is_move: bool,
    /// Its node has all that the claimed task needs to start.
    pub(crate) is_ready: bool,
    /// Its container has started, or may have.
    pub(crate) has_container: bool,
    /// See [`TaskRecord::may_have_run`].
    pub(crate) may_have_run: bool,
    /// No update has stopped it, so its slot may start its spec again.
    pub(crate) may_return: bool,
    /// It has the [former spec](Former), and was created while the update was held up.
    pub(crate) is_fallback: bool,
    /// The platform has kept it from starting: no manager could send its secrets, or a disk is full. That is no failure, but another node may do better.
    pub(crate) is_deferred: bool,
    /// The [`fingerprint`](crate::model::equality::fingerprint) of the spec that it runs.
    pub(crate) runs: Option<u64>,
    pub(crate) reserved: Resources,
    pub(crate) host_ports: BTreeSet<PublishedPort>,
    pub(crate) data: Data,
}

impl Task {
    /// A task whose state this node has always known. `service`: its id.
    pub(crate) fn of(node: NodeId, id: &str, service: &str, record: &TaskRecord) -> Self {
        Self {
            id: id.to_owned(),
            service: service.to_owned(),
            node,
            slot: record.slot,
            version: record.version,
            state: record.state,
            since_ms: 0,
            earlier_ms: 0,
            created_ms: record.created_ms,
            at_ms: record.at_ms,
            rank: record.rank,
            failures: record.failures,
            served_ms: record.served_ms,
            is_move: record.is_move,
            is_ready: record.is_ready,
            cut: record.cut,
            is_deferred: record.is_deferred,
            has_container: record.container.is_some(),
            may_have_run: record.may_have_run(),
            may_return: record.may_return,
            is_fallback: record.is_fallback,
            runs: record.runs,
            reserved: record.reserved.clone(),
            host_ports: record.host_ports.clone(),
            data: record.data.clone(),
        }
    }

    pub(crate) fn is_claim_of_move(&self) -> bool {
        self.is_move && self.state == State::Claimed
    }
}

/// A member of the cluster that has not left.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    /// Since when it is down; none: it is up.
    pub(crate) down_since_ms: Option<u64>,
    /// The node is up, but silent. It may be late, dead, or on the other side of a partition.
    pub(crate) is_suspect: bool,
    /// The node has [failed alone](crate::planner::failures), so it is in no other part of a partition.
    pub(crate) has_failed_alone: bool,
    /// The node has announced that its machine shuts down. Its engine gives each task its grace period then.
    pub(crate) is_shutting_down: bool,
    pub(crate) availability: Availability,
    pub(crate) is_manager: bool,
    /// Its agent runs, and has an engine for containers. Otherwise it keeps its tasks, and gets no new ones.
    pub(crate) is_worker: bool,
    /// Its gossipd can store the records of tasks.
    pub(crate) can_store: bool,
    /// The ids of the services for which the node has [not acted](crate::planner::turns) when it was its turn.
    pub(crate) missed_turns: BTreeSet<String>,
    /// Its agent has told its volumes.
    pub(crate) has_announced: bool,
    /// Since when it is up, but lacks one of these two.
    pub(crate) awaited_since_ms: Option<u64>,
    /// Since when its gossipd has announced a restart. Its agent has had no contact since.
    pub(crate) restarting_since_ms: Option<u64>,
    /// What its machine has.
    pub(crate) capacity: Resources,
    /// The number of its agent's rules.
    pub(crate) agent: u16,
}

impl Node {
    /// Whether the node answers. A suspect keeps its tasks, but no decision relies on it.
    pub(crate) const fn is_reached(&self) -> bool {
        self.down_since_ms.is_none() && !self.is_suspect
    }
}
