//! gossipd drops the records of a node at once when it leaves or is removed, but its containers still have to end. So each agent keeps the
//! tasks that wrote to shared folders for a while, and tells the others: their agents may start meanwhile. Pure.

use std::collections::BTreeMap;

use gossipd::record::NodeId;

use super::clock::Clock;
use super::plan::{EXCLUSIVE_GRACE_MS, Node, Tasks, hold_ms};
use crate::model::ids::ServiceId;
use crate::model::volumes::announcement::Ending;

/// How long the rest of a node's endpoints may stay after the first one has gone, in milliseconds.
const DROP_MS: u64 = 1_000;

#[derive(Debug)]
struct Writer {
    ending: Ending,
    /// How long it may write on after its record has gone.
    ends_within_ms: u64,
    /// Since when its record is gone.
    gone_ms: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Departures {
    /// By the ids of their tasks.
    writers: BTreeMap<String, Writer>,
}

impl Departures {
    /// Compares the present tasks with those of the last call. `silence_ms`: see [`View::silence_ms`](super::plan::View::silence_ms).
    pub(crate) fn update(
        &mut self,
        clock: &Clock,
        nodes: &BTreeMap<NodeId, Node>,
        tasks: &Tasks,
        silence_ms: Option<u64>,
    ) {
        for writer in self.writers.values_mut() {
            writer.gone_ms.get_or_insert(clock.now_ms());
        }
        for task in tasks.with_data().filter(|task| !task.data.folders.is_empty()) {
            let node = nodes.get(&task.node);
            let is_recent = |since: u64| !clock.is_over(since, hold_ms(node, &task.data, silence_ms));
            let may_write = task.state.has_begun();
            if !may_write || node.is_some_and(|node| !node.down_since_ms.is_none_or(is_recent)) {
                self.writers.remove(&task.id);
            } else if node.is_some() {
                let (service, folders) = (ServiceId(task.service.clone()), task.data.folders.clone());
                let ending = Ending { node: task.node, service, slot: task.slot, folders };
                let grace_ms = task.data.grace_s.saturating_mul(1_000);
                let ends_within_ms = EXCLUSIVE_GRACE_MS.saturating_add(grace_ms).max(task.data.fenced_within_ms());
                self.writers.insert(task.id.clone(), Writer { ending, ends_within_ms, gone_ms: None });
            }
        }
        self.writers.retain(|_, writer| {
            let Some(gone_ms) = writer.gone_ms else { return true };
            // Then the node itself has removed the record, after its task had ended.
            let is_there =
                nodes.get(&writer.ending.node).is_some_and(|node| node.down_since_ms.is_none() && node.has_announced);
            !clock.is_over(gone_ms, if is_there { DROP_MS } else { writer.ends_within_ms })
        });
    }

    /// The tasks that may still write without a record.
    pub(crate) fn ending(&self) -> impl Iterator<Item = &Ending> {
        self.writers.values().filter(|writer| writer.gone_ms.is_some()).map(|writer| &writer.ending)
    }
}
