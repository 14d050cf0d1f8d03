//! Services and tasks as people see them: how many run, and why the others wait. The Docker API and the command line show the same.
//!
//! [`waiting`] has the slots without a task, [`pending_ids`] their ids, [`update`] the progress of an update, [`conflicts`] the findings about writes that have met,
//! and [`slots`] those about slots that get no task. [`outages`] judges which services are down, whatever the cause.
//! [`docker_json`] has services and tasks in the words of Docker, and [`up_to_date`] the tasks on which its client waits.
//! [`scale_down`] keeps that client waiting while surplus tasks stop.

pub(crate) mod conflicts;
pub(crate) mod docker_json;
pub(crate) mod outages;
mod pending_ids;
pub(crate) mod scale_down;
pub(crate) mod slots;
mod up_to_date;
pub(crate) mod update;
mod waiting;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use gossipd::record::{Availability, NodeId};

use self::update::{Progress, UpdateStatus};
use crate::cluster::view::ViewData;
use crate::cluster::{ListedTask, Tables};
use crate::host::clock::now_unix_ms;
use crate::model::document::Document;
use crate::model::equality::replaces_tasks;
use crate::model::past::Run;
use crate::model::problem::Problem;
use crate::model::record::TaskRecord;
use crate::model::service::Mode;
use crate::model::task::{State, TaskName};
use crate::planner::advice::{self, Advice};
use crate::planner::homes::{Unread, Wait};
use crate::planner::plan::{Obstacle, Service, Task, kept_apart, obstacles, past};
use crate::planner::service::{Version, is_pinned, runs_once};

/// A time as Docker's clients parse it.
pub(crate) fn time(unix_ms: u64) -> String {
    humantime::format_rfc3339_nanos(UNIX_EPOCH + Duration::from_millis(unix_ms)).to_string()
}

#[derive(Debug)]
pub(crate) struct ServiceStatus {
    pub(crate) running: usize,
    /// Of a replicated job: at once.
    pub(crate) desired: usize,
    /// Of the present iteration of a job, which begins with each update.
    pub(crate) completed: usize,
    pub(crate) update: Option<UpdateStatus>,
}

/// A task, or a slot that has none. States are in Docker's words.
#[derive(Debug)]
pub(crate) struct TaskStatus<'a> {
    pub(crate) id: String,
    pub(crate) slot: u32,
    pub(crate) node: Option<NodeId>,
    pub(crate) state: &'static str,
    pub(crate) desired: &'static str,
    /// When the state began.
    pub(crate) since: String,
    /// Why it waits or has ended.
    pub(crate) reason: String,
    /// It only waits for the restart after a task that has ended in this state.
    pub(crate) restarts_after: Option<State>,
    pub(crate) task: Option<&'a ListedTask>,
}

/// The state that a task should reach.
const fn desired(document: &Document, is_wanted: bool) -> &'static str {
    match (is_wanted, document.spec.is_job()) {
        (false, _) => "shutdown",
        (true, false) => "running",
        (true, true) => "complete",
    }
}

/// The tables at one time, for one answer.
pub(crate) struct Listing {
    pub(crate) tables: Arc<Tables>,
    workers: BTreeSet<NodeId>,
    planner: ViewData,
    /// See [`Listing::obstacle`]: by service and slot.
    obstacles: RefCell<BTreeMap<String, BTreeMap<u32, Obstacle>>>,
}

impl Listing {
    pub(crate) fn new(tables: Arc<Tables>) -> Self {
        Self { workers: tables.workers(), planner: ViewData::of(&tables), obstacles: RefCell::default(), tables }
    }

    fn planned(&self, document: &Document) -> Service {
        let present = self.tables.members.iter().filter(|member| self.planner.view().nodes.contains_key(&member.id));
        let service = self.tables.planned(document, present.filter(|member| self.workers.contains(&member.id)));
        Service { past: past(self.planner.view(), &service), ..service }
    }

    /// A service as the agents plan it: nodes without an agent can meet its constraints, and have its data.
    fn placed(&self, document: &Document) -> Service {
        self.planner.planned(&self.tables, document)
    }

    /// The tasks of a service that have records.
    pub(crate) fn recorded<'a>(&'a self, document: &Document) -> impl Iterator<Item = &'a ListedTask> {
        self.tables.tasks().of_service(&document.id)
    }

    /// Why the next task of a slot waits because of its data, or of its spec.
    fn obstacle(&self, document: &Document, slot: u32) -> Option<String> {
        if let Some(problem) = &document.spec.problem {
            return Some(format!("waits for a valid spec: {problem}"));
        }
        if let Some(Problem { what, remedy, .. }) = conflicts::of_twin(document) {
            return Some(format!("{}: {remedy}", what.trim_start_matches(&format!("service {} ", document.name))));
        }
        let advice = Advice { machines: &self.planner.storage.machines, service: &document.name, slot };
        Some(advice.of_obstacle(&self.data_obstacle(document, slot)?))
    }

    fn data_obstacle(&self, document: &Document, slot: u32) -> Option<Obstacle> {
        let mut known = self.obstacles.borrow_mut();
        let of_service =
            known.entry(document.id.clone()).or_insert_with(|| obstacles(self.planner.view(), &self.placed(document)));
        of_service.get(&slot).cloned()
    }

    /// What the user who creates a service has to know about its volumes.
    pub(crate) fn volume_warnings(&self, document: &Document) -> Vec<String> {
        let apart = kept_apart(self.planner.view(), &self.placed(document)).into_iter();
        let apart = apart.map(|(copy, other)| advice::of_own_volume(&self.planner.storage.machines, &copy, &other));
        apart.chain(self.wait_warning(document)).collect()
    }

    /// The warning for a new spec with which a slot waits for an operator. The writer that a reader waits for may start in a moment.
    pub(crate) fn wait_warning(&self, document: &Document) -> Option<String> {
        if document.spec.awaited_twin().is_some() {
            let wait = self.obstacle(document, 1)?;
            return Some(format!("unless this deploy also writes the other service, {} {wait}", document.name));
        }
        let lasts = |obstacle: &Obstacle| matches!(obstacle, Obstacle::Home(wait) if !matches!(wait, Wait::Reader { why: Unread::Unplaced, .. } | Wait::Unsurveyed(_)));
        let (slot, _) =
            obstacles(self.planner.view(), &self.placed(document)).into_iter().find(|(_, obstacle)| lasts(obstacle))?;
        Some(format!("the next task of {}.{slot} {}", document.name, self.obstacle(document, slot)?))
    }

    /// What people have to know of a live task.
    fn remark(&self, task: &ListedTask, document: &Document) -> Option<String> {
        let (record, is_pinned) = (&task.record, is_pinned(&self.tables.resolved(document), Version::of(document)));
        let has_folder = self.tables.stays_with_folder(document, record.slot, task.node);
        let (is_pinned, data) = (is_pinned || has_folder, if is_pinned { "volume" } else { "folder" });
        if !self.is_up(task.node) {
            let is_bound = self.planned(document).has_homes()
                && !record.data.volumes.iter().any(|name| self.planner.storage.machines.is_given_up(task.node, name));
            return Some(if is_bound || has_folder {
                format!("the node is down; the task stays there, as its {data} does")
            } else {
                "the node is down".to_owned()
            });
        }
        if self.tables.is_mute(task.node) {
            return Some("state unknown: the disk of the node is full or read-only".to_owned());
        }
        if record.state != State::Claimed && !record.data.is_none() && !self.workers.contains(&task.node) {
            return Some("state unknown: the Docker Engine does not answer, or the services agent does not; the task is not replaced, as it may still write".to_owned());
        }
        if !self.workers.contains(&task.node) {
            let next = if self.outlasts_agent(task) { "; the task is replaced after five minutes" } else { "" };
            return Some(format!("state unknown: the services agent of the node does not answer{next}"));
        }
        if record.is_closed && record.state == State::Running {
            return Some(
                "no published port accepts connections; the program has to listen on the target port, on all addresses"
                    .to_owned(),
            );
        }
        if let Some(obstacle) = self.obstacle(document, record.slot) {
            return Some(if record.state == State::Claimed { obstacle } else { format!("its update {obstacle}") });
        }
        if record.version < document.version
            && document.spec.has_host_port()
            && let Some(taken) = self.taken_port(&self.planned(document), task.node)
        {
            return Some(format!("its update waits: {taken}"));
        }
        let is_drained =
            self.tables.members.get(task.node).is_some_and(|member| member.availability == Some(Availability::Drain));
        if is_drained && runs_once(&document.spec) {
            return Some("not moved off the drained node, as it runs only once".to_owned());
        }
        if is_pinned && is_drained {
            return Some(format!("not moved off the drained node, as its {data} is there"));
        }
        let is_excluded = || self.workers.contains(&task.node) && !self.planned(document).eligible.contains(&task.node);
        let next = if has_folder {
            "; it moves when a node that meets them has files in that folder that are not from before a move"
        } else {
            ""
        };
        (is_pinned && is_excluded())
            .then(|| format!("stays although its node does not meet the constraints, as its {data} is there{next}"))
    }

    /// Whether the container of a task whose service is gone may still run.
    pub(crate) fn is_ending(&self, task: &ListedTask) -> bool {
        task.record.state.has_begun() && self.is_up(task.node)
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.tables.members.get(node).is_some_and(|member| member.status.is_up())
    }

    fn running<'a>(&'a self, document: &'a Document) -> impl Iterator<Item = &'a ListedTask> {
        self.recorded(document).filter(|task| task.record.state == State::Running && self.counts(task))
    }

    /// Whether the record of a task counts. Without the agent of its node, only a task that may write data does, or a singleton.
    fn counts(&self, task: &ListedTask) -> bool {
        self.is_up(task.node)
            && (!task.record.data.is_none() || self.workers.contains(&task.node) || self.outlasts_agent(task))
    }

    /// Whether a singleton keeps its slot without its agent. This view has no times, so the wait is over when another task has come.
    fn outlasts_agent(&self, task: &ListedTask) -> bool {
        let Some(document) = self.tables.services.with_id(&task.service_id) else { return false };
        let planned = Task::of(task.node, &task.name, &task.service_id, &task.record);
        task.is_enabled
            && self.recorded(document).all(|other| other.name == task.name || !other.record.state.is_live())
            && self.planner.view().outlasts_agent(&planned, &self.placed(document))
    }

    /// The last tasks of slots that get no other one: they have done their work, or may not be tried again.
    fn finished<'a>(&'a self, document: &'a Document) -> Vec<&'a ListedTask> {
        let restart = document.spec.restart;
        let is_global = document.spec.mode == Mode::Global;
        let mut last = BTreeMap::<_, &ListedTask>::new();
        let own = self.recorded(document).filter(|task| !task.record.is_move);
        for task in own.filter(|task| !task.record.state.is_live() || self.is_up(task.node)) {
            let known = last.entry((task.record.slot, is_global.then_some(task.node))).or_insert(task);
            let order = |task: &ListedTask| (task.record.state.is_live(), task.record.at_ms);
            if order(task) > order(known) {
                *known = task;
            }
        }
        let is_finished = |task: &&ListedTask| {
            let TaskRecord { state, version, failures, slot, cut, .. } = task.record;
            let has_ended = matches!(state, State::Complete | State::Failed);
            has_ended
                && version == document.version
                && document.cuts.spare(slot, cut)
                && !restart.follows(state, failures)
        };
        last.into_values().filter(is_finished).collect()
    }

    /// The slots that a service wants. A global one has a slot for each node.
    fn wanted(&self, document: &Document) -> usize {
        match document.spec.mode {
            Mode::Replicated(replicas) => replicas as usize,
            Mode::Global => self.global_places(&self.planned(document)).count(),
        }
    }

    /// The nodes that should have a task of a global service.
    fn global_places(&self, service: &Service) -> impl Iterator<Item = NodeId> {
        let runs = |id: &NodeId| {
            let member = self.tables.members.get(*id);
            self.is_up(*id) && member.is_some_and(|member| member.availability != Some(Availability::Drain))
        };
        service.eligible.iter().copied().filter(runs)
    }

    pub(crate) fn service(&self, document: &Document) -> ServiceStatus {
        let (service, running) = (self.planned(document), self.running(document).collect::<Vec<_>>());
        let is_new = |task: &&ListedTask| task.record.version == document.version;
        let Some(job) = &service.job else {
            let progress = Progress {
                service: &service,
                wanted: self.wanted(document),
                all: self.recorded(document).collect(),
                running,
                finished: self.finished(document),
                // Earlier, the client would not watch the tasks for a while.
                monitor_ms: document.spec.update_config(document.is_rollback).monitor_ms,
                now_ms: now_unix_ms(),
                is_last_write: service.past.updated_ms.is_some()
                    && document.previous.as_ref().is_some_and(|previous| {
                        replaces_tasks(previous, &document.content, &|name| self.tables.network_id(name))
                    }),
            };
            let (running, desired) = (progress.running.len(), progress.wanted);
            return ServiceStatus { running, desired, completed: 0, update: self.update_status(document, progress) };
        };
        let complete = self.recorded(document).filter(is_new).filter(|task| task.record.state == State::Complete);
        let (desired, completed) = if service.mode == Mode::Global {
            let nodes: BTreeSet<_> = complete.map(|task| task.node).collect();
            let finished: BTreeSet<_> = self.finished(document).into_iter().map(|task| task.node).collect();
            (self.global_places(&service).filter(|node| !finished.contains(node)).count(), nodes.len())
        } else {
            let done = service.past.runs.0.iter().filter(|(_, run)| **run == Run::Complete);
            let slots: BTreeSet<_> = complete.map(|task| task.record.slot).chain(done.map(|(slot, _)| *slot)).collect();
            (job.concurrent_max as usize, slots.len())
        };
        ServiceStatus { running: running.into_iter().filter(is_new).count(), desired, completed, update: None }
    }

    pub(crate) fn task<'a>(&self, task: &'a ListedTask, document: &Document) -> TaskStatus<'a> {
        let record = &task.record;
        let is_orphaned = record.state.is_live() && !self.is_up(task.node);
        let remark = record.state.is_live().then(|| self.remark(task, document)).flatten();
        // The task has left the mesh, and its container has not ended yet.
        let is_stopping = record.state == State::Running && task.addresses.is_empty();
        let is_done = document.spec.is_job() && record.state == State::Complete;
        TaskStatus {
            restarts_after: None,
            id: TaskName::parse(&task.name).id.to_owned(),
            slot: record.slot,
            node: Some(task.node),
            state: match record.state {
                _ if is_orphaned => "orphaned",
                State::Claimed => "assigned",
                state => state.word(),
            },
            desired: desired(document, record.state.is_live() && !is_orphaned && !is_stopping || is_done),
            since: time(record.at_ms),
            reason: remark.or_else(|| record.error.clone()).unwrap_or_default(),
            task: Some(task),
        }
    }

    /// The tasks of a service, and its slots that have none.
    pub(crate) fn tasks(&self, document: &Document) -> Vec<TaskStatus<'_>> {
        self.recorded(document).map(|task| self.task(task, document)).chain(self.unrecorded(document)).collect()
    }
}
