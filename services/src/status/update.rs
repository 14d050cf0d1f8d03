//! How far the update of a service is, in Docker's words.

use std::collections::BTreeMap;

use gossipd::record::NodeId;

use crate::cluster::ListedTask;
use crate::model::document::Document;
use crate::model::service::{Mode, OnFailure};
use crate::model::task::{State, TaskName};
use crate::planner::plan::Service;

/// How long a manager has to begin a rollback, in milliseconds. Clients do not wait for it any more when they read that the update is
/// paused.
const ROLLBACK_GRACE_MS: u64 = 60_000;

/// How long a new task may take until it runs, in milliseconds. One that ends later has crashed after its update.
const START_MS: u64 = 600_000;

#[derive(Debug)]
pub(crate) struct UpdateStatus {
    pub(crate) state: String,
    pub(crate) is_paused: bool,
    pub(crate) message: String,
    pub(crate) completed_ms: Option<u64>,
}

impl UpdateStatus {
    pub(super) fn in_progress() -> Self {
        Self {
            state: "updating".to_owned(),
            is_paused: false,
            message: "update in progress".to_owned(),
            completed_ms: None,
        }
    }
}

/// See [`Service::fails_attempt`].
pub(super) fn fails_attempt(service: &Service, ListedTask { record, .. }: &ListedTask) -> bool {
    service.fails_attempt(record.state, record.failures, record.served_ms)
}

/// The tasks of a service.
pub(super) struct Progress<'a> {
    pub(super) service: &'a Service,
    /// The slots that it wants.
    pub(super) wanted: usize,
    pub(super) all: Vec<&'a ListedTask>,
    pub(super) running: Vec<&'a ListedTask>,
    /// The last ones of slots that get no other task.
    pub(super) finished: Vec<&'a ListedTask>,
    /// How long clients watch new tasks.
    pub(super) monitor_ms: u64,
    pub(super) now_ms: u64,
    /// The update has ended, and the service was not written since.
    pub(super) is_last_write: bool,
}

impl<'a> Progress<'a> {
    /// The slot of a task, or the node of one of a global service.
    fn place(&self, task: &ListedTask) -> (u32, Option<NodeId>) {
        (task.record.slot, (self.service.mode == Mode::Global).then_some(task.node))
    }

    /// Its tasks of the present version that run, have run, or could not start, by place. The oldest is the first.
    fn tried(&self) -> BTreeMap<(u32, Option<NodeId>), Vec<&'a ListedTask>> {
        let has_begun = |state| matches!(state, State::Running | State::Complete | State::Failed);
        let is_new = |task: &ListedTask| task.record.version == self.service.version && !task.record.is_move;
        let mut tried = BTreeMap::<_, Vec<_>>::new();
        for task in self.all.iter().copied().filter(|task| is_new(task) && has_begun(task.record.state)) {
            tried.entry(self.place(task)).or_default().push(task);
        }
        tried.values_mut().for_each(|tasks| tasks.sort_by_key(|task| task.record.at_ms));
        tried
    }

    /// The last failure in each slot where the present version has failed. A record of gossipd 0.6.0 does not say how long its task
    /// has served: only a crash long after its creation is no failure of the update.
    fn failures(&self) -> Vec<&'a ListedTask> {
        let has_failed = |task: &&&ListedTask| fails_attempt(self.service, task);
        let has_served = |task: &&ListedTask| {
            let lasted_ms = task.record.at_ms.saturating_sub(task.record.created_ms);
            !task.record.state.is_live()
                && task.record.served_ms.is_none()
                && task.record.created_ms > 0
                && lasted_ms > START_MS + self.monitor_ms
        };
        let tried = self.tried();
        let unproven = tried.values().filter(|tasks| !tasks.iter().any(&has_served));
        unproven.filter_map(|tasks| tasks.iter().rfind(has_failed).copied()).collect()
    }

    /// Whether all slots want no other task, or run the present version.
    fn has_ended(&self) -> bool {
        !self.finished.is_empty() && self.finished.len() + self.running.len() >= self.wanted
    }

    /// When the last slot got what it has, if the update is complete. `tolerates`: failures do not stop it.
    fn completed_ms(&self, tolerates: bool) -> Option<u64> {
        let latest = |tasks: &[&ListedTask]| tasks.iter().map(|task| task.record.at_ms).max().unwrap_or(0);
        let is_steady = |since_ms| self.now_ms.saturating_sub(since_ms) >= self.monitor_ms;
        let is_new = |task: &&&ListedTask| task.record.version == self.service.version;
        let mut last: Vec<_> = self.running.iter().filter(is_new).copied().collect();
        let (runs_new, runs_old) = (!last.is_empty(), last.len() < self.running.len());
        last.extend(&self.finished);
        let has_given_up = self.finished.iter().any(|task| task.record.state == State::Failed);
        let is_done = is_steady(latest(&last)) || self.has_ended() && !runs_new;
        if last.len() >= self.wanted && !has_given_up && is_done {
            return Some(latest(&last));
        }
        // Some have failed. The update ends when each slot has had a task of the present version: later attempts are no
        // part of it.
        let tried = self.tried();
        let is_first = |task: &&ListedTask| task.record.failures <= u32::from(task.record.state == State::Failed);
        let first: Vec<_> = tried.values().filter_map(|tasks| tasks.first().copied()).filter(is_first).collect();
        let is_replaced = !runs_old && tried.len() >= self.wanted;
        (tolerates && is_replaced && is_steady(latest(&first))).then(|| latest(&first))
    }

    /// None: nothing has been updated.
    pub(super) fn status(&self, document: &Document) -> Option<UpdateStatus> {
        // The first version is no update. But clients wait until all tasks run, or an update has ended: one-shot tasks
        // may never run at the same time.
        if document.version <= document.created_ms && !self.has_ended() {
            return None;
        }
        let failed = self.failures();
        let tolerates = self.service.on_failure == OnFailure::Continue
            || failed.len() * 100 <= self.wanted * self.service.failures_percent_max as usize;
        let ended_ms = self.service.past.updated_ms;
        let completed = ended_ms.filter(|_| self.is_last_write).or_else(|| self.completed_ms(tolerates));
        // As on a Swarm, a later write has no update. A client that has scaled the service would not wait for its tasks otherwise.
        if ended_ms.is_some() && completed.is_none() && self.finished.is_empty() {
            return None;
        }
        let rolls_back = self.service.on_failure == OnFailure::Rollback && !document.is_rollback;
        let grace_ms = if rolls_back { ROLLBACK_GRACE_MS } else { 0 };
        let is_new = |task: &&&ListedTask| task.record.version == self.service.version;
        let new: Vec<_> = self.running.iter().filter(is_new).map(|task| self.place(task)).collect();
        let stops = |task: &&ListedTask| {
            // Without the time that it has served, a task that was replaced may have crashed after the update.
            let is_under_way =
                task.record.served_ms.is_some() || new.len() < self.running.len() || !new.contains(&self.place(task));
            is_under_way && !tolerates && self.now_ms.saturating_sub(task.record.at_ms) >= grace_ms
        };
        let failed = failed.into_iter().filter(stops).max_by_key(|task| task.record.at_ms);
        let is_paused = completed.is_none() && failed.is_some();
        let change = if document.is_rollback { "rollback" } else { "update" };
        let (state, message) = match failed {
            _ if completed.is_some() => ("completed", format!("{change} completed")),
            Some(task) => {
                let id = TaskName::parse(&task.name).id;
                ("paused", format!("{change} paused due to failure or early termination of task {id}"))
            }
            None => ("updating", format!("{change} in progress")),
        };
        let state = match (document.is_rollback, state) {
            (false, _) => state.to_owned(),
            (true, "updating") => "rollback_started".to_owned(),
            (true, state) => format!("rollback_{state}"),
        };
        // A task that already ran this has begun earlier.
        Some(UpdateStatus { state, is_paused, message, completed_ms: completed.map(|last| last.max(document.version)) })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::model::document::Spec as _;
    use crate::model::record::TaskRecord;
    use crate::model::service::ServiceSpec;
    use crate::planner::service::{Version, planned_service};

    /// The service was created at 1,000 ms, and updated at 10,000 ms.
    const UPDATED_MS: u64 = 10_000;

    fn document(update: &Value) -> Document {
        let spec = json!({ "Name": "web", "UpdateConfig": update, "Mode": { "Replicated": { "Replicas": 2 } } });
        Document {
            name: "web".to_owned(),
            id: "s1".to_owned(),
            index: 2,
            version: UPDATED_MS,
            created_ms: 1_000,
            updated_at: String::new(),
            spec: ServiceSpec::parse(&spec),
            content: spec,
            previous: None,
            is_rollback: false,
            failed_version: None,
            rules: 3,
            is_separated: true,
            cuts: Default::default(),
            rivals: Vec::new(),
            undone: None,
        }
    }

    /// What clients see of an update at this time. A task: slot, version, state, since when, failures.
    fn state(update: &Value, now_ms: u64, tasks: &[(u32, u64, State, u64, u32)]) -> String {
        let document = document(update);
        let version = Version::of(&document);
        let service = planned_service("s1", version, &document.spec, std::iter::empty());
        let listed = |(slot, version, state, at_ms, failures): &(u32, u64, State, u64, u32)| ListedTask {
            node: NodeId::from_bytes([1; 16]),
            name: format!("web.{slot}.{at_ms}"),
            service_id: "s1".to_owned(),
            service_name: "web".to_owned(),
            addresses: Vec::new(),
            ports: Vec::new(),
            is_enabled: true,
            record: TaskRecord {
                at_ms: *at_ms,
                created_ms: *version,
                failures: *failures,
                ..TaskRecord::new(*slot, (*version, 0), *state)
            },
        };
        let tasks: Vec<_> = tasks.iter().map(listed).collect();
        let progress = Progress {
            service: &service,
            wanted: 2,
            all: tasks.iter().collect(),
            running: tasks.iter().filter(|task| task.record.state == State::Running).collect(),
            finished: Vec::new(),
            monitor_ms: 5_000,
            now_ms,
            is_last_write: true,
        };
        progress.status(&document).unwrap().state
    }

    #[test]
    fn update_that_goes_on_after_failures_is_complete_when_each_slot_had_a_new_task() {
        const NEW: u64 = UPDATED_MS;
        let begun = [(1, NEW, State::Failed, 11_000, 1), (2, 1_000, State::Running, 2_000, 0)];
        let tried = [(1, NEW, State::Failed, 11_000, 1), (2, NEW, State::Failed, 12_000, 1)];
        let runs_again = [(1, NEW, State::Running, 17_900, 1), (1, NEW, State::Failed, 11_000, 1), tried[1]];
        let last = [(1, NEW, State::Running, 11_000, 0), (2, NEW, State::Failed, 20_000, 1)];
        let crashed = [last[0], (2, NEW, State::Failed, 5_000_000, 1)];
        let half = json!({ "MaxFailureRatio": 0.5 });
        for (update, now_ms, tasks, state_word) in [
            (json!({}), 11_500, &begun[..], "paused"),
            (json!({}), 30_000, &last, "paused"),
            (json!({}), 5_010_000, &crashed, "completed"),
            (json!({ "FailureAction": "continue" }), 11_500, &begun, "updating"),
            (json!({ "FailureAction": "continue" }), 12_500, &tried, "updating"),
            (json!({ "FailureAction": "continue" }), 18_000, &tried, "completed"),
            (json!({ "FailureAction": "continue" }), 18_000, &runs_again, "completed"),
            (half.clone(), 11_500, &begun, "updating"),
            (half, 18_000, &tried, "paused"),
            (json!({ "FailureAction": "rollback" }), 70_000, &begun, "updating"),
            (json!({ "FailureAction": "rollback" }), 72_000, &begun, "paused"),
        ] {
            assert_eq!(state(&update, now_ms, tasks), state_word, "{update} {now_ms} {tasks:?}");
        }
    }
}
