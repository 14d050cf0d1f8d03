//! What the tables say about a service now: its slots, the tasks that serve them, and its update. Without memory.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use gossipd::api::{FindingCode, ServiceCause};
use gossipd::record::{Availability, NodeId};

use super::cause::Cause;
use crate::cluster::ListedTask;
use crate::model::document::{Document, Spec as _};
use crate::model::mutants::Mutant;
use crate::model::net::PublishedPort;
use crate::model::past::Run;
use crate::model::service::{Mode, OnFailure, ServiceSpec};
use crate::model::task::State;
use crate::status::update::fails_attempt;
use crate::status::waiting::RESTS;
use crate::status::{Listing, TaskStatus};

/// How long a pull, a start period or an update may show no progress, beyond the times in the spec.
const PROGRESS_MS: u64 = 600_000;
/// The same for the move of a volume. The agents end a move whose connection is silent.
const MOVE_MS: u64 = 86_400_000;

/// The number of a slot, or the node of a global service.
pub(super) type Place = (u32, Option<NodeId>);

/// What an unserved slot may take longer for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// The last task has its grace period.
    Stop,
    /// The node gets the image and the files.
    Pull,
    /// The container runs, and is not healthy yet.
    Start,
    /// A move copies the volume.
    Move,
    /// The program of a loop has ended with 0, and waits for its restart.
    Rest,
}

/// Why a task has failed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct TaskError {
    pub(super) text: String,
    /// The exit code of its program, if that is the cause.
    pub(super) exit_code: Option<i64>,
}

impl TaskError {
    fn of(task: &ListedTask) -> Self {
        Self { text: error_of(task), exit_code: if task.record.has_crashed { task.record.exit_code } else { None } }
    }
}

/// A task that has ended without being told to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum End {
    Failure(TaskError),
    /// One round of a loop.
    Success,
    /// Its start was put off or interrupted.
    Unstarted,
}

#[derive(Debug, Default)]
pub(super) struct SlotFacts<'a> {
    pub(super) live: Vec<&'a ListedTask>,
    /// The live tasks that can take traffic.
    pub(super) serving: Vec<&'a ListedTask>,
    /// A task gets traffic, but its node could not tell of its end.
    pub(super) may_serve: bool,
    pub(super) ends: Vec<(&'a ListedTask, End)>,
    /// What goes on, and how many milliseconds it may take.
    pub(super) step: Option<(Step, u64)>,
    /// Why no task serves, in the words of `service ps`, and the finding that would say more.
    pub(super) reason: String,
    pub(super) finding: Option<FindingCode>,
    /// The reason is only that its last task has ended, in this state.
    pub(super) restarts_after: Option<State>,
    pub(super) cause: Cause,
    /// See [`Listing::awaited_nodes`]. With their host names.
    pub(super) awaited: BTreeMap<NodeId, String>,
}

#[derive(Debug)]
pub(super) enum UpdateFacts {
    /// There is no update, or it has ended.
    None,
    /// So many slots have the present version. The next slot may take so many milliseconds.
    Going {
        updated: usize,
        limit_ms: u64,
        reason: String,
        cause: Cause,
    },
    Paused(String),
}

#[derive(Debug)]
pub(super) struct Facts<'a> {
    pub(super) document: &'a Document,
    /// The slots that should be served.
    pub(super) slots: BTreeMap<Place, SlotFacts<'a>>,
    /// The service wants no task, and its only slot stands for its published ports: see [`Listing::without_node`].
    pub(super) has_no_node: bool,
    /// The number of slots that have done their work.
    pub(super) done: usize,
    /// When the last task has ended, if the service is complete. 0: no record tells.
    pub(super) complete_unix_ms: Option<u64>,
    pub(super) update: UpdateFacts,
    /// The published ports that the update removes, and that still lead to old tasks.
    pub(super) ports_left_open: BTreeSet<PublishedPort>,
    /// The failure that has brought the earlier spec back.
    pub(super) rollback: Option<String>,
}

fn place_of(spec: &ServiceSpec, task: &ListedTask) -> Place {
    (task.record.slot, (spec.mode == Mode::Global).then_some(task.node))
}

/// Whether clients would miss a program that has ended with 0.
fn is_server(spec: &ServiceSpec) -> bool {
    !spec.ports.is_empty() || spec.health_start_ms.is_some()
}

fn is_loop(spec: &ServiceSpec) -> bool {
    spec.restart.after_success && !is_server(spec)
}

fn error_of(task: &ListedTask) -> String {
    let plain = || if task.record.state == State::Complete { "the program has ended" } else { "" }.to_owned();
    task.record.error.clone().unwrap_or_else(plain)
}

fn end_of(spec: &ServiceSpec, task: &ListedTask) -> Option<End> {
    match task.record.state {
        // Another task has served the slot meanwhile.
        _ if task.record.is_move => None,
        State::Complete if is_loop(spec) => Some(End::Success),
        State::Complete if !spec.restart.after_success => None,
        State::Complete | State::Failed => Some(End::Failure(TaskError::of(task))),
        State::Shutdown if task.record.error.is_some() => Some(End::Unstarted),
        _ => None,
    }
}

fn latest<'a>(tasks: impl Iterator<Item = &'a ListedTask>) -> Option<&'a ListedTask> {
    tasks.max_by_key(|task| task.record.at_ms)
}

impl Listing {
    pub(super) fn facts<'a>(&'a self, document: &'a Document) -> Facts<'a> {
        let spec = &document.spec;
        let mut tasks = BTreeMap::<_, Vec<_>>::new();
        self.recorded(document).for_each(|task| tasks.entry(place_of(spec, task)).or_default().push(task));
        let (mut open, done) = self.places(document);
        let restarts = spec.restart.after_failure && !spec.is_job();
        let is_complete = restarts && open.is_empty() && !done.is_empty();
        if restarts && !is_complete && is_server(spec) {
            open.extend(&done);
        }
        // The planner is asked for its reasons only if a slot needs a reason.
        let pending = LazyCell::new(|| {
            BTreeMap::from_iter(self.unrecorded(document).into_iter().map(|row| ((row.slot, row.node), row)))
        });
        let placement = LazyCell::new(|| self.placement_cause(document));
        if Mutant::HidesUnplacedSlots.is_active() && *placement == Some(ServiceCause::NoSuitableNode) {
            open.retain(|place| !pending.contains_key(place));
        }
        let slot = |place| {
            let tasks = tasks.remove(&place).unwrap_or_default();
            let mut slot = self.slot(spec, &tasks);
            if slot.serving.is_empty() {
                (slot.reason, slot.finding, slot.restarts_after) =
                    self.reason(document, place, &tasks, pending.get(&place));
                let (live, last) = (latest(slot.live.iter().copied()), latest(tasks.iter().copied()));
                slot.cause = self.slot_cause(document, place, live, last, || *placement);
                slot.step = self.step(document, &tasks, slot.restarts_after);
                let awaited = self.awaited_nodes(document, place, &slot.live).into_iter();
                slot.awaited = awaited.map(|node| (node, self.tables.host_name(node))).collect();
            }
            (place, slot)
        };
        let mut slots: BTreeMap<_, _> = open.into_iter().map(slot).collect();
        let update = self.update(document, &slots, done.len());
        let nowhere = self.without_node(document);
        let has_no_node = nowhere.is_some();
        slots.extend(nowhere.map(|reason| {
            ((0, None), SlotFacts { reason, cause: Cause::new(ServiceCause::NoSuitableNode), ..SlotFacts::default() })
        }));
        Facts {
            document,
            done: done.len(),
            complete_unix_ms: is_complete.then(|| latest(self.recorded(document)).map_or(0, |task| task.record.at_ms)),
            update,
            ports_left_open: self.tables.ports_left_open(document),
            has_no_node,
            rollback: self.rollback(document),
            slots,
        }
    }

    /// The slots that should be served, and the slots that have done their work.
    fn places(&self, document: &Document) -> (Vec<Place>, BTreeSet<Place>) {
        let spec = &document.spec;
        let all = || match spec.mode {
            Mode::Replicated(replicas) => (1..=replicas).map(|slot| (slot, None)).collect(),
            Mode::Global => self.global_slots(document),
        };
        if spec.restart.after_success {
            return (all(), BTreeSet::new());
        }
        let service = self.planned(document);
        // Whether each slot that gets no further task has succeeded.
        let finished = self.finished(document).into_iter();
        let mut closed =
            BTreeMap::from_iter(finished.map(|task| (place_of(spec, task), task.record.state == State::Complete)));
        for (slot, run) in service.past.runs.0.iter().filter(|(_, run)| **run != Run::Begun) {
            *closed.entry((*slot, None)).or_default() |= *run == Run::Complete;
        }
        let all = match (&service.job, spec.mode) {
            // The later slots of a job wait for their turn.
            (Some(job), Mode::Replicated(total)) => {
                let closed: BTreeSet<_> = closed.keys().map(|(slot, _)| *slot).collect();
                job.open_slots(total, &closed).chain(closed.iter().copied()).map(|slot| (slot, None)).collect()
            }
            _ => all(),
        };
        let (done, open): (Vec<_>, _) = all.into_iter().partition(|place| closed.get(place) == Some(&true));
        (open, done.into_iter().collect())
    }

    /// A node that is down, or has lost its agent, keeps its slot. Otherwise a service on that node alone would have all of its 0 tasks.
    fn global_slots(&self, document: &Document) -> Vec<Place> {
        let recorded: BTreeSet<_> = self.recorded(document).map(|task| task.node).collect();
        let has_slot = |node: &NodeId| {
            // Work that ends may be done, and its record gone with its node.
            let had_engine = document.spec.restart.after_success && self.planner.storage.machines.get(*node).is_some();
            !self.has_availability(*node, Availability::Drain)
                && (self.can_tell(*node) || recorded.contains(node) || had_engine)
        };
        self.placed(document).eligible.into_iter().filter(has_slot).map(|node| (0, Some(node))).collect()
    }

    /// Why nothing answers on the published ports of a global service: no node meets its constraints.
    fn without_node(&self, document: &Document) -> Option<String> {
        let spec = &document.spec;
        if spec.mode != Mode::Global || spec.ports.is_empty() || !spec.restart.after_success {
            return None;
        }
        // A task with a volume runs on.
        if self.recorded(document).any(|task| task.is_enabled && self.is_up(task.node)) {
            return None;
        }
        let service = self.placed(document);
        if service.eligible.is_empty() { self.why_unplaced(document, &service) } else { None }
    }

    pub(super) fn has_availability(&self, node: NodeId, availability: Availability) -> bool {
        self.tables.members.get(node).is_some_and(|member| member.availability == Some(availability))
    }

    /// Whether the records of a node follow its containers.
    pub(super) fn can_tell(&self, node: NodeId) -> bool {
        self.is_up(node) && self.workers.contains(&node)
    }

    fn slot<'a>(&self, spec: &ServiceSpec, tasks: &[&'a ListedTask]) -> SlotFacts<'a> {
        let live: Vec<_> = tasks.iter().copied().filter(|task| task.record.state.is_live()).collect();
        let enabled =
            live.iter().copied().filter(|task| task.is_enabled && !task.record.is_closed && self.is_up(task.node));
        let (serving, doubtful): (Vec<_>, Vec<_>) = enabled.partition(|task| self.can_tell(task.node));
        let ends = tasks.iter().filter_map(|task| Some((*task, end_of(spec, task)?))).collect();
        SlotFacts { live, serving, may_serve: !doubtful.is_empty(), ends, ..SlotFacts::default() }
    }

    fn awaits_decision(&self, node: NodeId) -> bool {
        let machines = &self.planner.storage.machines;
        machines.get(node).is_some_and(|machine| machine.volumes.keys().any(|name| machines.seal(node, name).is_some()))
    }

    /// `pending`: what `service ps` says of the slot, if it has no task. Returns these three fields of [`SlotFacts`]: `reason`, `finding` and
    /// `restarts_after`.
    fn reason(
        &self,
        document: &Document,
        (slot, node): Place,
        tasks: &[&ListedTask],
        pending: Option<&TaskStatus<'_>>,
    ) -> (String, Option<FindingCode>, Option<State>) {
        let live = latest(tasks.iter().copied().filter(|task| task.record.state.is_live()));
        let last = latest(tasks.iter().copied());
        let node = live.map(|task| task.node).or(node);
        let of_task = |task: &ListedTask| match self.task(task, document) {
            row if !row.reason.is_empty() => row.reason,
            _ if task.record.is_held => "a move of its volume has stopped the task".to_owned(),
            row => format!("the task is {}, and takes no traffic", row.state),
        };
        let of_node = |node| match () {
            () if !self.is_up(node) => Some("the node is down"),
            () if !self.can_tell(node) => Some("the services agent of the node does not answer"),
            () => self.has_availability(node, Availability::Pause).then_some("the node is paused"),
        };
        let on_node = |node| {
            Some(format!(
                "on {}, {}",
                self.tables.host_name(node),
                live.map(of_task).or(of_node(node).map(str::to_owned))?
            ))
        };
        let of_end = |task: &ListedTask| match end_of(&document.spec, task) {
            Some(End::Success) => (RESTS.to_owned(), Some(task.record.state)),
            Some(End::Failure(error)) => (error.text, Some(task.record.state)),
            Some(End::Unstarted) | None => (error_of(task), None),
        };
        let reasons = [
            pending.map(|row| (row.reason.clone(), row.restarts_after)),
            node.and_then(on_node).map(|reason| (reason, None)),
            last.map(of_end),
        ];
        let (reason, restarts_after) = reasons.into_iter().flatten().find(|(reason, _)| !reason.is_empty()).unzip();
        let is_unstarted_here = |task: &ListedTask| {
            task.node == self.planner.view().me && task.record.error.is_some() && task.record.container.is_none()
        };
        let finding = match node {
            _ if document.spec.problem.is_some() || reason.is_none() => Some(FindingCode::ServiceTrouble),
            _ if self.obstacle(document, slot).is_some() => Some(FindingCode::VolumeTrouble),
            Some(node) if !self.is_up(node) => Some(FindingCode::MembersDown),
            Some(node) if !self.can_tell(node) => Some(FindingCode::ServiceTrouble),
            Some(node) if self.awaits_decision(node) => Some(FindingCode::VolumeTrouble),
            _ => last.is_some_and(is_unstarted_here).then_some(FindingCode::TasksFailing),
        };
        (reason.unwrap_or_else(|| "no node starts a task".to_owned()), finding, restarts_after.flatten())
    }

    fn step(&self, document: &Document, tasks: &[&ListedTask], restarts_after: Option<State>) -> Option<(Step, u64)> {
        let spec = &document.spec;
        if restarts_after == Some(State::Complete) && is_loop(spec) {
            // The delay begins again for the agent of another node that restarts.
            return Some((Step::Rest, spec.restart.delay_ms.saturating_mul(2)));
        }
        let step = |task: &&ListedTask| {
            let record = &task.record;
            let has_image = |other: &&ListedTask| {
                other.node == task.node && other.record.version == record.version && other.record.container.is_some()
            };
            match record.state {
                _ if !record.state.is_live() || !self.can_tell(task.node) => None,
                _ if record.is_held => (!self.awaits_decision(task.node)).then_some((Step::Move, MOVE_MS)),
                _ if record.is_stopping => {
                    Some((Step::Stop, spec.stop_grace_s.max(record.data.grace_s).saturating_mul(1_000)))
                }
                State::Starting if record.container.is_some() => {
                    Some((Step::Start, PROGRESS_MS.saturating_add(spec.health_start_ms.unwrap_or(0))))
                }
                State::Running => None,
                _ if record.is_ready
                    || record.error.is_some()
                    || tasks.iter().any(has_image)
                    || self.obstacle(document, record.slot).is_some() =>
                {
                    None
                }
                _ => Some((Step::Pull, PROGRESS_MS)),
            }
        };
        tasks.iter().filter_map(step).max_by_key(|(_, limit_ms)| *limit_ms)
    }

    fn update(&self, document: &Document, slots: &BTreeMap<Place, SlotFacts<'_>>, done: usize) -> UpdateFacts {
        let spec = &document.spec;
        if document.version <= document.created_ms
            || slots.is_empty()
            || self.tables.past(document).updated_ms.is_some()
        {
            return UpdateFacts::None;
        }
        let Some(status) = self.service(document).update.filter(|status| status.completed_ms.is_none()) else {
            return UpdateFacts::None;
        };
        let is_new = |task: &&ListedTask| task.record.version == document.version;
        let new = || self.recorded(document).filter(is_new);
        let failed = latest(new().filter(|task| matches!(end_of(spec, task), Some(End::Failure(_)))));
        let live = || slots.values().flat_map(|slot| slot.live.iter().copied());
        // To Docker's clients, each round of a loop is an early end. Its next round has the present spec all the same.
        if is_loop(spec) && failed.is_none() && live().all(|task| is_new(&task)) {
            return UpdateFacts::None;
        }
        if status.is_paused {
            let service = self.planned(document);
            let cause = latest(new().filter(|task| fails_attempt(&service, task)));
            return UpdateFacts::Paused(cause.map_or(status.message, error_of));
        }
        let config = spec.update_config(document.is_rollback);
        let delays = [
            config.delay_ms,
            config.monitor_ms,
            spec.stop_grace_s.saturating_mul(1_000),
            spec.health_start_ms.unwrap_or(0),
        ];
        let reason = live()
            .find_map(|task| self.remark(task, document).or_else(|| task.record.error.clone()))
            .or_else(|| failed.map(error_of));
        let has_error = failed.is_some() || live().any(|task| task.record.error.is_some());
        let of_node = |task: &ListedTask| {
            let kind = if self.is_up(task.node) { ServiceCause::AgentSilent } else { ServiceCause::NodeDown };
            (!self.can_tell(task.node)).then(|| Cause { kind, nodes: vec![task.node] })
        };
        let cause = live()
            .find_map(|task| self.obstacle_cause(document, task.record.slot).or_else(|| of_node(task)))
            .or_else(|| {
                has_error.then_some(ServiceCause::TaskFailed).or_else(|| self.placement_cause(document)).map(Cause::new)
            });
        UpdateFacts::Going {
            cause: cause.unwrap_or_default(),
            updated: done + slots.values().filter(|slot| slot.serving.iter().any(is_new)).count(),
            limit_ms: delays.into_iter().fold(PROGRESS_MS, u64::saturating_add),
            reason: reason.or_else(|| self.why_unplaced(document, &self.planned(document))).unwrap_or_default(),
        }
    }

    /// Why a manager has rolled the update back by itself.
    fn rollback(&self, document: &Document) -> Option<String> {
        let Some(version) = document.failed_version else { return self.unmarked_rollback(document) };
        let has_ended = |task: &&ListedTask| matches!(task.record.state, State::Failed | State::Complete);
        let cause = latest(self.recorded(document).filter(|task| task.record.version == version).filter(has_ended));
        Some(cause.map_or_else(|| "a task has failed".to_owned(), error_of))
    }

    /// gossipd 0.6.0 does not store who has asked for a rollback. It counts as automatic if the replaced spec asks for that, and a task has
    /// failed shortly before.
    fn unmarked_rollback(&self, document: &Document) -> Option<String> {
        let replaced = ServiceSpec::parse(document.previous.as_ref().filter(|_| document.is_rollback)?);
        let earlier = || self.recorded(document).filter(|task| task.record.version < document.version);
        let version = earlier().map(|task| task.record.version).max()?;
        let is_cause = |task: &&ListedTask| {
            let has_ended = matches!(end_of(&replaced, task), Some(End::Failure(_) | End::Success));
            has_ended && task.record.version == version && task.record.at_ms.abs_diff(document.version) < PROGRESS_MS
        };
        let is_automatic = replaced.update_config(false).on_failure == OnFailure::Rollback;
        latest(earlier().filter(is_cause)).filter(|_| is_automatic).map(error_of)
    }
}
