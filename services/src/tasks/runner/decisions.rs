//! What this node does next. The planner ([`plan`](crate::planner::plan)) is pure: this module keeps what it needs from one pass to the
//! next, such as when this node learned of something.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use gossipd::client::Standing;
use gossipd::record::{NodeId, Status};
use tokio::time::Instant;

use super::agenda::{Agenda, Circumstances};
use super::known_tasks::{Changed, KnownTasks};
use super::memory::Memory;
use super::own_tasks::{OwnTask, OwnTasks};
use super::registers::Registers;
use super::rollbacks::Rollbacks;
use super::volume_problems::VolumeProblems;
use crate::cluster::stamps::Stamp;
use crate::cluster::{Tables, view};
use crate::host::clock::now_unix_ms;
use crate::model::document::Document;
use crate::model::problem::Problem;
use crate::model::resources::Resources;
use crate::model::service::Mode;
use crate::model::volumes::announcement::{Ending, Hearsay};
use crate::planner::arrivals::{Nodes, Stacks};
use crate::planner::clock::Clock;
use crate::planner::departures::Departures;
use crate::planner::homes::Storage;
use crate::planner::homes::folders::Folders;
use crate::planner::plan::{
    Action, Assigned, Delay, History, OwnNode, Plan, Service, View, decide, ends_update, history, orphans, past,
};
use crate::planner::turns::{Turn, Turns};

/// What the runner does after one pass.
#[derive(Debug, Default)]
pub(super) struct Decided {
    /// Each with its service; none: the service is gone.
    pub(super) actions: Vec<(Option<Arc<Document>>, Action)>,
    /// The tasks whose actions wait.
    pub(super) delays: BTreeMap<String, Delay>,
    /// Services whose update has failed: their earlier spec comes back.
    pub(super) rollbacks: Vec<Arc<Document>>,
    /// Registers, with their new values.
    pub(super) registers: Vec<(String, Option<String>)>,
    /// The other nodes that should begin a task now.
    pub(super) turns: Vec<Turn>,
    /// When the next pass is due if nothing changes.
    pub(super) deadline: Option<Instant>,
}

/// What the last pass has found that the other nodes should know.
#[derive(Debug)]
pub(super) struct News {
    /// See [`Departures::ending`].
    pub(super) ending: Vec<Ending>,
    pub(super) hearsay: Hearsay,
}

#[derive(Debug)]
pub(super) struct Decisions {
    /// The planner's clock counts from here.
    pub(super) begun: Instant,
    known: KnownTasks,
    nodes: Nodes,
    /// This node and the tables, when the nodes were read.
    nodes_read: Option<(NodeId, Stamp)>,
    /// The last answer of gossipd was that of the node whose tables these are.
    pub(super) has_answer: bool,
    /// Whether the tables can be trusted.
    standing: Standing,
    /// Since when that is so, without a pause.
    informed_since_ms: u64,
    departures: Departures,
    agenda: Agenda,
    /// By the ids of the services with ended tasks on this node.
    pub(super) histories: BTreeMap<String, History>,
    storage: Storage,
    problems: VolumeProblems,
    pub(super) rollbacks: Rollbacks,
    pub(super) memory: Memory,
    registers: Registers,
    stacks: Stacks,
    turns: Turns,
    /// See [`Hearsay::failed`].
    failed: BTreeMap<NodeId, u64>,
}

impl Decisions {
    pub(super) fn new(state_dir: &Path) -> Self {
        Self {
            begun: Instant::now(),
            known: KnownTasks::default(),
            nodes: Nodes::default(),
            nodes_read: None,
            has_answer: false,
            standing: Standing::Disconnected,
            informed_since_ms: 0,
            departures: Departures::default(),
            agenda: Agenda::default(),
            histories: BTreeMap::new(),
            storage: Storage::default(),
            problems: VolumeProblems::default(),
            rollbacks: Rollbacks::default(),
            memory: Memory::new(state_dir),
            registers: Registers::default(),
            stacks: Stacks::default(),
            turns: Turns::default(),
            failed: BTreeMap::new(),
        }
    }

    /// What the machine of a node has.
    pub(super) fn capacity(&self, node: Option<NodeId>) -> Resources {
        node.and_then(|node| self.nodes.all.get(&node)).map(|node| node.capacity.clone()).unwrap_or_default()
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// This node may have missed something until now.
    pub(super) fn interrupt(&mut self) {
        self.informed_since_ms = self.now_ms();
    }

    /// What is wrong with volumes, as an earlier pass has found.
    pub(super) fn problems(&mut self) -> Vec<Problem> {
        self.problems.read(&self.storage, now_unix_ms())
    }

    pub(super) fn news(&self) -> News {
        News {
            ending: self.ending(),
            hearsay: Hearsay { failed: self.failed.clone(), pasts: self.memory.announced.clone() },
        }
    }

    fn ending(&self) -> Vec<Ending> {
        self.departures.ending().cloned().collect()
    }

    /// Takes what the tables say about nodes, if that can be news.
    fn read_nodes(&mut self, clock: &Clock, me: NodeId, tables: &Tables) {
        let is_known = self.nodes_read.replace((me, tables.stamps.all_services)) == self.nodes_read;
        // Whether a node has failed alone also depends on the time.
        if is_known && self.nodes.all.values().all(|node| node.down_since_ms.is_none()) {
            return;
        }

        let mut workers = tables.workers();
        workers.insert(me);
        let mut nodes = view::nodes(tables, &workers, clock);
        if let Some(own) = nodes.get_mut(&me) {
            // Its own tasks still count for it: it can stop them.
            own.is_worker = !tables.is_mute(me);
        }
        self.nodes.update(clock.now_ms(), nodes);
    }

    /// Takes what the tables say about nodes, tasks and data.
    fn observe(&mut self, clock: &Clock, me: NodeId, own: &OwnTasks, tables: &Tables) -> Changed {
        let standing = if self.has_answer { tables.standing() } else { Standing::Disconnected };
        let is_changed = std::mem::replace(&mut self.standing, standing) != standing;
        if is_changed || !matches!(standing, Standing::Current | Standing::NotSynced) {
            self.interrupt();
        }

        self.read_nodes(clock, me, tables);
        self.failed = view::failed(tables, &self.nodes.all, standing == Standing::Current);

        let mut changed = self.known.update(clock.now_ms(), me, own, tables, &self.nodes);
        let passed_over = self.turns.passed_over(clock, &std::mem::take(&mut self.known.arrivals.begun));
        for (id, node) in &mut self.nodes.all {
            let missed = passed_over.iter().filter(|(other, _)| other == id);
            node.missed_turns = missed.map(|(_, service)| service.clone()).collect();
        }
        self.departures.update(clock, &self.nodes.all, &self.known.arrivals.tasks, tables.settings().silence_ms);
        let mut services = changed.services.clone();
        if changed.is_general {
            services.extend(tables.services.by_id().map(|service| &service.id).chain(self.stacks.services()).cloned());
        }
        self.stacks.update(clock, services, |id| tables.services.with_id(id)?.spec.membership.stack.as_ref());

        changed.is_general |= self.agenda.set_circumstances(Circumstances {
            standing,
            informed_since_ms: self.informed_since_ms,
            nodes: self.nodes.all.clone(),
            growing_stacks: self.stacks.growing.clone(),
            ending: self.ending(),
        });
        if changed.is_general {
            let known = std::mem::take(&mut self.storage.written_ms);
            let written = |document: &Arc<Document>| {
                let same = known.get(&document.id).filter(|(index, _)| *index == document.index);
                (document.id.clone(), same.copied().unwrap_or((document.index, clock.now_ms())))
            };
            self.storage = view::storage(tables, &self.nodes.all, self.ending());
            self.storage.written_ms =
                tables.services.all().filter(|document| !document.spec.mounts.is_empty()).map(written).collect();
            self.storage.informed_since_ms = self.informed_since_ms;
            self.problems.set_old();
        }
        changed
    }

    /// What this node does next.
    pub(super) fn next(&mut self, me: NodeId, own: &OwnTasks, tables: &Tables, node: &OwnNode) -> Decided {
        let clock = &Clock::at(self.now_ms());
        let changed = self.observe(clock, me, own, tables);
        let due = self.agenda.take_due(clock.now_ms(), &changed, tables);
        self.histories.retain(|id, _| !changed.is_general && !due.contains(id));
        let mut decided = self.plan(clock, (me, own, node), tables, &due);
        self.turns.wait_for(clock, decided.turns.iter().cloned());

        if self.standing == Standing::Current {
            let may_have_gone = changed.is_general || changed.has_registers;
            if may_have_gone {
                let exists =
                    |id: &str| tables.services.with_id(id).is_some() || tables.services.unreadable().next().is_some();
                self.memory.retain(exists);
                self.rollbacks.retain(exists);
            }
            self.registers.clean_up(tables, me, may_have_gone);
        }
        self.memory.store();
        decided.registers.append(&mut self.registers.due);

        let of_rules =
            self.begun.checked_add(Duration::from_millis(clock.deadline_ms().min(self.agenda.deadline_ms())));
        decided.deadline = of_rules.into_iter().chain(self.memory.deadline()).min();
        decided
    }

    /// Plans the services with these ids, and the tasks without a service.
    fn plan(
        &mut self,
        clock: &Clock,
        (me, own, node): (NodeId, &OwnTasks, &OwnNode),
        tables: &Tables,
        due: &BTreeSet<String>,
    ) -> Decided {
        let view = View {
            me,
            clock,
            nodes: &self.nodes.all,
            membership_changed_ms: self.nodes.changed_ms,
            suspects_changed_ms: self.nodes.suspects_changed_ms,
            is_complete: self.standing == Standing::Current,
            has_never_synced: self.standing == Standing::NotSynced,
            tasks: &self.known.arrivals.tasks,
            silence_ms: tables.settings().silence_ms,
            storage: &self.storage,
        };
        let sources = Sources { view, tables, own, stacks: &self.stacks };
        let turn = tables.turn(me);
        let writer = (turn == Some(0) && view.is_complete).then_some(me);
        let mut decided = Decided::default();
        let mut assigned = Assigned::new();

        for document in due.iter().filter_map(|id| tables.services.with_id(id)) {
            let Some(mut service) = sources.service(document, &self.memory) else { continue };
            let id = &document.id;
            let view = View { clock: &Clock::at(clock.now_ms()), ..view };
            let former = sources.add_former(document, &mut service);
            if document.version > document.created_ms && service.job.is_none() && ends_update(view, &service) {
                service.past.updated_ms = Some(now_unix_ms().max(1));
                service.former = None;
            }
            let noted = self.memory.keep(tables, document, &service.past, writer);
            decided.registers.extend(noted.into_iter().map(|(name, value)| (name, Some(value))));
            if self.rollbacks.is_due(view, &service, document, turn) {
                decided.rollbacks.push(Arc::clone(document));
            }
            let history = history(view, &service, tables.settings().history, document.failed_version);
            if history != History::default() {
                self.histories.insert(id.clone(), history);
            }
            if service.volumes.is_some() || service.folders != Folders::default() {
                self.problems.set_old();
            }

            let Plan { actions, fallbacks, delays, turns, is_busy } = decide(view, node, &service, &mut assigned);
            decided.delays.extend(delays);
            decided.actions.extend(actions.into_iter().map(|action| (Some(Arc::clone(document)), action)));
            decided.actions.extend(fallbacks.into_iter().map(|action| (former.clone(), action)));
            if view.is_complete {
                decided.turns.extend(turns.into_iter().map(|node| (node, id.clone())));
            }
            let is_busy = is_busy || self.memory.is_unnoted(id) || self.rollbacks.is_open(id);
            self.agenda.note(id, is_busy, view.clock.deadline_ms());
            #[cfg(test)]
            super::audit::count_plan(id);
        }

        if view.is_complete {
            let stops = node.admit(orphans(view, &own.removed_services(tables))).actions;
            decided.actions.extend(stops.into_iter().map(|action| (None, action)));
        }
        let with_mounts = tables.services.by_id().filter(|document| !document.spec.mounts.is_empty());
        let named =
            with_mounts.filter_map(|document| Some((document.name.as_str(), sources.service(document, &self.memory)?)));
        self.problems.refresh(view, named);
        decided
    }

    /// Makes the next pass read all tasks, and plan all services.
    #[cfg(test)]
    pub(super) fn forget_plans(&mut self) {
        self.known.forget();
        self.nodes_read = None;
    }
}

/// Where the planner's form of a service comes from.
struct Sources<'a> {
    view: View<'a>,
    tables: &'a Tables,
    own: &'a OwnTasks,
    stacks: &'a Stacks,
}

impl Sources<'_> {
    /// None: the service needs no plan.
    fn service(&self, document: &Document, memory: &Memory) -> Option<Service> {
        let Self { view, tables, own, stacks } = *self;
        let is_empty =
            document.spec.mode == Mode::Replicated(0) && view.tasks.of_service(&document.id).next().is_none();
        if is_empty || !is_valid(document) {
            return None;
        }

        let mut service =
            tables.planned(document, tables.members.iter().filter(|member| member.status != Status::Left));
        if document.spec.awaited_twin().is_some() {
            service.mode = Mode::Replicated(0);
        }
        service.is_stack_growing =
            document.spec.membership.stack.as_ref().is_some_and(|stack| stacks.growing.contains(stack));
        let is_outdated = |own: &OwnTask| own.record.version < document.version && own.service.id == document.id;
        if own.iter().any(|(_, own)| own.record.state.is_live() && is_outdated(own)) {
            service.runs = Some(tables.fingerprint(document));
        }
        memory.recall(document, &mut service.past);
        service.past = past(view, &service);
        Some(service)
    }

    /// Adds the former spec to a service whose update has not ended, and returns it.
    fn add_former(&self, document: &Document, service: &mut Service) -> Option<Arc<Document>> {
        let tables = self.tables;
        let (former, runs) = tables.former(document).filter(|_| service.past.updated_ms.is_none())?;
        let members = tables.members.iter().filter(|member| member.status != Status::Left);
        service.former = Some(tables.planned_former(&former, runs, members));
        Some(Arc::new(former))
    }
}

/// Another program may have written a service that this one cannot run.
fn is_valid(document: &Document) -> bool {
    document.spec.problem.is_none() && document.spec.name == document.name
}
