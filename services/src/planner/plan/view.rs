//! What this node knows, and what follows from that for all services: which nodes count, and which of them take tasks.

use std::collections::BTreeMap;

use gossipd::record::{Availability, NodeId};

use super::{Node, Refusal, Service, Side, Task, Tasks, hold_ms};
use crate::model::data::Data;
use crate::model::mutants::Mutant;
use crate::model::task::State;
use crate::planner::clock::Clock;
use crate::planner::homes::Storage;

/// How long membership has to be still before a node fills slots of others, in milliseconds.
/// With half of it, a side of a partition that is too small sometimes starts tasks before it knows that.
const SETTLE_MS: u64 = 600;
/// How long a node is down before its tasks no longer count, in milliseconds.
const DOWN_GRACE_MS: u64 = 500;
/// The wait for a silent node with exclusive services or singletons, whose tasks may run on where they are: as long as Docker Swarm waits. A short fault of the network
/// starts no second task.
pub(crate) const EXCLUSIVE_GRACE_MS: u64 = 15_000;
/// How long a node lacks its agent before its claims, and its tasks without data, no longer count, in milliseconds. gossipd takes about 5 s
/// to tell that.
const AGENT_GRACE_MS: u64 = 10_000;

/// What this node knows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) me: NodeId,
    pub(crate) clock: &'a Clock,
    pub(crate) nodes: &'a BTreeMap<NodeId, Node>,
    /// When a node went down or came back last.
    pub(crate) membership_changed_ms: u64,
    /// When a suspicion began or ended last.
    pub(crate) suspects_changed_ms: u64,
    /// The tables of the other nodes are complete, and this node hears others.
    pub(crate) is_complete: bool,
    /// gossipd has synced with no other node since its start.
    pub(crate) has_never_synced: bool,
    /// The tasks of all services.
    pub(crate) tasks: &'a Tasks,
    /// See [`Settings::silence_ms`](crate::model::settings::Settings::silence_ms).
    pub(crate) silence_ms: Option<u64>,
    pub(crate) storage: &'a Storage,
}

impl View<'_> {
    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.down_since_ms.is_none())
    }

    /// See [`Node::is_reached`].
    pub(crate) fn is_reached(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(Node::is_reached)
    }

    /// Whether a node is up, or has not been down for longer than this.
    pub(super) fn was_up(&self, node: NodeId, within_ms: u64) -> bool {
        let is_recent = |since: u64| !self.clock.is_over(since, within_ms);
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
    pub(super) fn counts(&self, task: &Task, service: &Service) -> bool {
        let has_written = task.state != State::Claimed && !task.data.volumes.is_empty();
        let is_bound = service.has_homes() && has_written && !self.storage.is_given_up(task);
        let grace_ms = if service.has_one_task_per_slot() {
            self.hold_ms(task.node, &task.data)
        } else {
            self.grace_ms(DOWN_GRACE_MS)
        };
        let may_write =
            task.state != State::Claimed && (service.has_data() || service.is_pinned || !task.data.is_none());
        self.was_up(task.node, if is_bound { u64::MAX } else { grace_ms })
            && (may_write || !self.is_unmanaged(task.node) || self.outlasts_agent(task, service))
    }

    /// Whether a node is up, but its agent has been dead or hanging for a while. Nothing starts its claims, or sees its containers end.
    pub(super) fn is_unmanaged(&self, node: NodeId) -> bool {
        let since_ms = self.nodes.get(&node).filter(|node| !node.is_worker).and_then(|node| node.awaited_since_ms);

        since_ms.is_some_and(|since_ms| self.clock.is_over(since_ms, self.grace_ms(AGENT_GRACE_MS)))
    }

    pub(super) fn is_passed_over(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| !node.missed_turns.is_empty()) && !Mutant::WaitsForItsTurn.is_active()
    }

    /// Whether a node is passed over because of this service.
    pub(super) fn has_missed_turn(&self, service: &Service, node: NodeId) -> bool {
        self.is_passed_over(node) && self.nodes.get(&node).is_some_and(|node| node.missed_turns.contains(&service.id))
    }

    /// Whether membership has not changed for a moment. A partition begins with one suspect, and further suspects follow.
    pub(super) fn is_still(&self) -> bool {
        self.clock.is_over(self.membership_changed_ms.max(self.suspects_changed_ms), SETTLE_MS)
    }

    /// Whether this node may fill slots of others.
    pub(super) fn may_fill(&self, service: &Service) -> bool {
        (self.is_complete && self.sees_half(service) || Mutant::FillsInMinority.is_active()) && self.is_still()
    }

    /// Whether this node may fill them with tasks that share data. If a cluster is split in half, only one half may: that with most
    /// managers.
    fn may_fill_shared(&self) -> bool {
        let side = Side::of(self.nodes.values().map(|node| (is_witness(node), node.is_manager)));
        side.has_majority() || Mutant::BothHalvesWrite.is_active()
    }

    pub(super) fn has_majority_for(&self, service: &Service) -> bool {
        let stays_with_folder = service.folders.home.is_some() && !service.shares_data;
        !service.is_exclusive || service.has_homes() || stays_with_folder || self.may_fill_shared()
    }

    /// Whether a node may keep tasks of a service.
    pub(super) fn may_keep(&self, service: &Service, node: NodeId) -> bool {
        service.is_pinned || self.is_welcome(service, node)
    }

    pub(super) fn is_drained(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_none_or(|node| node.availability == Availability::Drain)
    }

    /// Whether a node is not drained, and meets the constraints of a service.
    pub(super) fn is_welcome(&self, service: &Service, node: NodeId) -> bool {
        !self.is_drained(node) && service.eligible.contains(&node)
    }

    /// Why a node gets no new tasks of a service, whatever tasks it has.
    pub(super) fn refusal(&self, service: &Service, id: NodeId) -> Option<Refusal> {
        let takes_tasks = |node: &&Node| node.availability == Availability::Active && node.is_worker;
        match self.nodes.get(&id).filter(takes_tasks).filter(|_| self.is_up(id) && service.eligible.contains(&id)) {
            None => Some(Refusal::Excluded),
            Some(node) if node.agent < service.agent_min => Some(Refusal::EarlierAgent),
            Some(_) => (!service.reaches_volumes(id)).then_some(Refusal::Unreached),
        }
    }

    /// Whether a node may get new tasks of a service.
    pub(crate) fn may_start(&self, service: &Service, node: NodeId) -> bool {
        self.refusal(service, node).is_none()
    }

    /// Tasks that must not run twice count all members.
    pub(super) fn sees_half(&self, service: &Service) -> bool {
        let counts_all = service.is_exclusive || service.has_data() || service.job.is_some();
        reaches_half(self.nodes, counts_all)
    }
}

/// Whether this node is in no minority. `counts_all`: members that have failed alone count, too.
pub(crate) fn reaches_half(nodes: &BTreeMap<NodeId, Node>, counts_all: bool) -> bool {
    let members = nodes.values().filter(|node| counts_all || !node.has_failed_alone);
    2 * members.clone().filter(|node| is_witness(node)).count() >= members.count()
}

/// Whether a node counts for the side of this node in a partition.
fn is_witness(node: &Node) -> bool {
    node.is_reached() || node.is_suspect && Mutant::CountsSuspects.is_active()
}
