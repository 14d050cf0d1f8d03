//! The planner's rule 16: which ended tasks a slot keeps in the whole cluster.
//!
//! Each node removes only its own tasks, and only in favour of tasks that it sees on running nodes. So old news keeps more tasks, never fewer.
//!
//! A decision that depends on an ended task needs a `Fact` here. Otherwise the limit removes that task.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;

use super::{Service, Task, View};
use crate::model::mutants::Mutant;
use crate::model::service::Mode;
use crate::model::task::State;

/// The ids of ended tasks of this node.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct History {
    /// Their slots have enough later tasks.
    pub(crate) surplus: BTreeSet<String>,
    /// A decision depends on them, so they stay whatever the limit is.
    pub(crate) needed: BTreeSet<String>,
}

/// What an ended task tells. The last task that tells it stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fact {
    /// Why the slot is empty.
    End,
    /// The spec with which the slot goes on while its update waits.
    FormerSpec,
    /// The slot may [go on](super::fallback) with the former spec, or the update has stopped its task.
    Fallback { may_return: bool },
    /// A later spec has run in the slot.
    Successor,
    /// The failures in a row, and the begin of the restart delay.
    Failure,
    /// The slot has done its work, or has had its only run.
    Run,
    /// A task has failed the open update, or has served for long enough.
    Attempt { has_failed: bool },
    /// Why the update was rolled back.
    Rollback,
    /// The node is tried again later, or last.
    Setback(NodeId),
    /// Its container keeps `docker volume prune` from the volumes of its node.
    Volumes(NodeId),
}

/// `limit`: the tasks of a slot, with its running task. `failed_version`: the version that was rolled back.
pub(crate) fn history(view: View<'_>, service: &Service, limit: usize, failed_version: Option<u64>) -> History {
    let mut history = History::default();
    let tasks = view.tasks.of_service(&service.id);
    let own = tasks.clone().filter(|task| task.node == view.me && !task.state.is_live());
    let mut slots: BTreeMap<_, _> = own.map(|task| (task.slot, Vec::new())).collect();
    if slots.is_empty() {
        return history;
    }
    for task in tasks.filter(|task| task.node == view.me || service.mode != Mode::Global && view.is_up(task.node)) {
        slots.entry(task.slot).and_modify(|tasks| tasks.push(task));
    }

    for mut tasks in slots.into_values() {
        let is_taken = tasks.iter().any(|task| task.state.has_begun());
        let server = tasks.iter().find(|task| task.state == State::Running).map(|task| task.node);
        tasks.retain(|task| !task.state.is_live());
        let needed = needed(&tasks, |task| facts(service, task, server, failed_version));
        tasks.sort_by_key(|task| Reverse((needed.contains(&task.id), task.created_ms, &task.id)));
        for (place, task) in tasks.iter().enumerate().filter(|(_, task)| task.node == view.me) {
            if needed.contains(&task.id) {
                history.needed.insert(task.id.clone());
            } else if place + usize::from(is_taken) >= limit {
                history.surplus.insert(task.id.clone());
            }
        }
    }
    history
}

/// The ids of the last tasks with each fact. The clock of a node may be wrong, so this also has the last failure that this node has heard of.
fn needed<'a>(ended: &[&'a Task], facts: impl Fn(&Task) -> Vec<Fact>) -> BTreeSet<&'a String> {
    let mut last = BTreeMap::new();
    let mut heard = None;
    for task in ended {
        let order = (task.created_ms, &task.id);
        for fact in facts(task) {
            let known = last.entry(fact).or_insert(order);
            *known = order.max(*known);
            if fact == Fact::Failure {
                heard = heard.max(Some((task.since_ms, order)));
            }
        }
    }
    last.into_values().chain(heard.map(|(_, order)| order)).map(|(_, id)| id).collect()
}

/// `server`: the node on which a task of the slot runs.
fn facts(service: &Service, task: &Task, server: Option<NodeId>, failed_version: Option<u64>) -> Vec<Fact> {
    let is_served = server.is_some();
    let is_present = task.version == service.version && !Mutant::HistoryDropsFacts.is_active();
    let is_attempt = is_present && !task.is_move;
    let is_unwanted = service.is_unwanted_end(task.state);
    let has_failed = service.fails_attempt(task.state, task.failures, task.served_ms);
    let is_setback = task.is_move && is_unwanted || task.is_deferred && !is_served;
    let has_volumes = service.has_homes() && task.has_container && !task.data.volumes.is_empty();
    let former = service.former.as_deref();
    let all = [
        (Fact::Fallback { may_return: task.may_return }, !is_served && former.is_some_and(|former| former.has(task))),
        (Fact::Successor, former.is_some_and(|former| former.is_followed_by(task))),
        (Fact::End, !is_served && !task.is_move),
        (Fact::FormerSpec, !is_served && task.runs.is_some() && service.volumes.is_some()),
        (Fact::Failure, is_attempt && is_unwanted),
        (Fact::Run, is_attempt && !service.restart.after_success && service.run_of(task).is_some()),
        (Fact::Attempt { has_failed }, is_attempt && is_unwanted && service.past.updated_ms.is_none()),
        (Fact::Rollback, is_unwanted && Some(task.version) == failed_version),
        (Fact::Setback(task.node), is_present && is_setback),
        (Fact::Volumes(task.node), has_volumes && server != Some(task.node)),
    ];
    all.into_iter().filter_map(|(fact, is_told)| is_told.then_some(fact)).collect()
}
