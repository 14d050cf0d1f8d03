//! The planner's rules 2 and 18: when a task gets a substitute although it may still run, and which of the two stays.
//!
//! A singleton without data on disk may have its only state in memory, as a queue does. So it is replaced late, and only a majority
//! replaces it for good.

use std::cmp::Reverse;

use super::{Node, Planner, Service, Task, View};
use crate::model::mutants::Mutant;
use crate::model::protocol::are_current;
use crate::model::task::State;
use crate::planner::failures::TOGETHER_MS;

/// The rank of a singleton without data on disk that was claimed without a majority. It gives way to each other task of its slot, except
/// one with this rank that has run for a shorter time.
pub(super) const PROVISIONAL: i32 = -1_000;
/// How long a running singleton keeps its slot on a node whose agent is missing, in milliseconds: enough for a slow upgrade.
const AGENT_LIMIT_MS: u64 = 300_000;

impl View<'_> {
    pub(crate) fn has_current_agents(&self) -> bool {
        are_current(self.nodes.values().map(|node| node.agent))
    }

    /// Whether a task keeps its slot although its node lacks an agent.
    pub(crate) fn outlasts_agent(&self, task: &Task, service: &Service) -> bool {
        let is_awaited = |node: &Node| {
            node.can_store
                && node.awaited_since_ms.is_some_and(|since_ms| !self.clock.is_over(since_ms, AGENT_LIMIT_MS))
        };
        service.runs_alone
            && task.state == State::Running
            && self.has_current_agents()
            && !self.is_drained(task.node)
            && self.nodes.get(&task.node).is_some_and(is_awaited)
            && !Mutant::ReplacesWithoutAgent.is_active()
    }

    /// Whether this node reaches more than half of the members, without those that had failed alone before this time. In an even split that
    /// lasts, each half takes the other half for such members.
    fn has_majority_since(&self, since_ms: u64) -> bool {
        let has_failed_before = |node: &&Node| {
            node.has_failed_alone && node.down_since_ms.is_some_and(|down_ms| down_ms + TOGETHER_MS < since_ms)
        };
        let members = self.nodes.values().filter(|node| !has_failed_before(node));
        2 * members.clone().filter(|node| node.is_reached()).count() > members.count()
    }
}

impl Planner<'_> {
    /// The rank of a new claim. `has_lost_nodes`: a node is down, or has tasks and no agent.
    pub(super) fn rank(&self, slot: u32, has_lost_nodes: bool) -> i32 {
        let Self { view, service, .. } = *self;
        if !service.runs_alone && service.fenced_within_ms.is_none() {
            return i32::from(has_lost_nodes);
        }
        let live = view.tasks.of_service(&service.id).filter(|task| task.slot == slot && task.state.is_live());
        let lost = live.filter(|task| !view.counts(task, service));
        let down_ms = |task: &Task| view.nodes.get(&task.node).and_then(|node| node.down_since_ms).unwrap_or(u64::MAX);
        let has_files = service.has_homes() || service.shares_data || service.folders.home.is_some();
        let is_in_memory = service.runs_alone && !has_files && !service.runs_once;
        if is_in_memory
            && view.has_current_agents()
            && !view.has_majority_since(lost.clone().map(down_ms).min().unwrap_or(0))
            && !Mutant::AnySubstituteStays.is_active()
        {
            return PROVISIONAL;
        }
        // The lost task may be a substitute itself.
        lost.map(|task| task.rank.max(0).saturating_add(1)).max().unwrap_or(i32::from(has_lost_nodes))
    }

    /// Of two tasks of one slot, the lower one stays. If only one may run, the substitute does: the original's node was away.
    pub(super) fn order<'b>(&self, task: &'b Task) -> (bool, Reverse<u64>, i32, u64, &'b str) {
        let rank = if self.service.has_one_task_per_slot() { task.rank.saturating_neg() } else { task.rank };
        let is_astray = self.service.has_homes() && self.view.storage.is_given_up(task) || self.is_displaced(task);
        let since_ms = match task.state {
            _ if task.rank != PROVISIONAL => 0,
            // The older claim may have waited for a task that it could not reach, while the other one has served.
            State::Running => task.at_ms,
            _ => task.created_ms,
        };
        (is_astray, Reverse(task.version), rank, since_ms, &task.id)
    }

    /// Whether a task that has to run alone gives way to one on another node.
    pub(super) fn gives_way(&self, task: &Task, other: &Task) -> bool {
        let view = self.view;
        let is_provisional = |one: &Task| one.rank == PROVISIONAL && task.version == other.version;
        let wins = self.order(other) < self.order(task);
        match task.state {
            _ if other.node == task.node || !other.state.has_begun() || !view.is_up(other.node) => false,
            // The other task may have ended with its machine, or may never serve.
            State::Running if is_provisional(task) => {
                let is_managed = view.nodes.get(&other.node).is_some_and(|node| node.is_worker);
                wins && self.serves(other) && is_managed && view.is_informed(false)
            }
            State::Starting if is_provisional(other) && self.serves(other) => true,
            _ => wins,
        }
    }
}
