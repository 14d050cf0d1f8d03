//! The tasks on which Docker's client waits after a write: those of the present spec.
//!
//! For a global service, the client counts the nodes of these tasks, and returns when each of them has had a running task for the monitor
//! time. So the list has each node that will get such a task, and no other node without a running task.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;

use super::{Listing, TaskStatus};
use crate::cluster::ListedTask;
use crate::model::document::Document;
use crate::model::service::Mode;
use crate::model::task::State;
use crate::planner::plan::{Refusal, refusal_of};

impl Listing {
    /// The answer to the filter `_up-to-date`.
    pub(crate) fn up_to_date(&self, document: &Document) -> Vec<TaskStatus<'_>> {
        let is_present = |task: &ListedTask| task.record.version == document.version;
        let mut tasks = self.tasks(document);
        tasks.retain(|status| status.task.is_none_or(is_present));
        if document.spec.mode != Mode::Global || document.spec.is_job() {
            return tasks;
        }

        let service = self.planned(document);
        let places: BTreeSet<_> = self.global_places(&service).collect();
        let runs = |status: &TaskStatus<'_>| [status.state, status.desired] == [State::Running.word(); 2];
        tasks.retain(|status| runs(status) || status.node.is_some_and(|node| places.contains(&node)));

        // Each with the reason for its wait.
        let mut coming: BTreeMap<NodeId, String> =
            self.idle_nodes(document).into_iter().map(|node| (node, String::new())).collect();
        // An update that has ended has passed over the nodes that still have an old task.
        if service.past.updated_ms.is_none() {
            for task in self.recorded(document).filter(|task| task.record.state.is_live() && !is_present(task)) {
                let knows_spec = refusal_of(self.planner.view(), &service, task.node) != Some(Refusal::EarlierAgent);
                if knows_spec && places.contains(&task.node) {
                    coming.insert(task.node, self.task(task, document).reason);
                }
            }
        }
        for node in tasks.iter().filter_map(|status| status.node) {
            coming.remove(&node);
        }

        for (node, reason) in coming {
            tasks.push(self.without_record(document, (0, Some(node)), "pending", reason));
        }
        tasks
    }
}
