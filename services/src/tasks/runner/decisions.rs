//! What this node does next. The planner ([`plan`](crate::planner::plan)) is pure: this module keeps what it needs from one pass to the
//! next, such as when this node learned of something.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use gossipd::client::Standing;
use gossipd::record::{NodeId, Status};
use tokio::time::Instant;

use super::known_tasks::{Changed, KnownTasks};
use super::memory::Memory;
use super::own_tasks::{OwnTask, OwnTasks};
use super::registers::Registers;
use super::rollbacks::Rollbacks;
use crate::cluster::{Tables, view};
use crate::host::clock::now_unix_ms;
use crate::model::document::Document;
use crate::model::problem::Problem;
use crate::model::resources::Resources;
use crate::model::service::Mode;
use crate::model::volumes::announcement::{Ending, Hearsay};
use crate::planner::advice::{self, Advice};
use crate::planner::arrivals::{Nodes, Stacks};
use crate::planner::departures::Departures;
use crate::planner::homes::Place;
use crate::planner::homes::remarks::Remark;
use crate::planner::plan::{
    Action, Assigned, Delay, Obstacle, OwnNode, Plan, Service, View, decide, ends_update, obstacles, orphans, past,
    remarks,
};
use crate::planner::turns::Turns;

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
    /// The last answer of gossipd was that of the node whose tables these are.
    pub(super) has_answer: bool,
    /// Whether the tables can be trusted.
    standing: Standing,
    /// Since when that is so, without a pause.
    informed_since_ms: u64,
    departures: Departures,
    /// What is wrong with volumes.
    problems: Vec<Problem>,
    /// The next pass looks for problems again.
    are_problems_old: bool,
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
            has_answer: false,
            standing: Standing::Disconnected,
            informed_since_ms: 0,
            departures: Departures::default(),
            problems: Vec::new(),
            are_problems_old: true,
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

    /// What an earlier pass has found. The next pass looks again.
    pub(super) fn problems(&mut self) -> &[Problem] {
        self.are_problems_old = true;
        &self.problems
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

    /// The stacks whose first tasks with volumes wait for further services.
    fn growing_stacks(&mut self, now_ms: u64, tables: &Tables) -> BTreeSet<String> {
        let services =
            tables.services.all().filter_map(|document| Some((&document.id, document.spec.membership.stack.as_ref()?)));
        self.stacks.update(now_ms, services)
    }

    /// Takes what the tables say about nodes and tasks.
    fn observe(&mut self, now_ms: u64, me: NodeId, own: &OwnTasks, tables: &Tables) -> Changed {
        let standing = if self.has_answer { tables.standing() } else { Standing::Disconnected };
        let is_changed = std::mem::replace(&mut self.standing, standing) != standing;
        if is_changed || !matches!(standing, Standing::Current | Standing::NotSynced) {
            self.interrupt();
        }
        let mut workers = tables.workers();
        workers.insert(me);
        let mut nodes = view::nodes(tables, &workers, now_ms);
        // Its own tasks still count for it: it can stop them.
        nodes.get_mut(&me).into_iter().for_each(|own| own.is_worker = !tables.is_mute(me));
        self.nodes.update(now_ms, nodes);
        self.failed = view::failed(tables, &self.nodes.all, standing == Standing::Current);
        let changed = self.known.update(now_ms, me, own, tables, &self.nodes);
        let passed_over = self.turns.passed_over(now_ms, &std::mem::take(&mut self.known.arrivals.begun));
        self.nodes.all.iter_mut().for_each(|(id, node)| node.is_passed_over = passed_over.contains(id));
        self.departures.update(now_ms, &self.nodes.all, &self.known.arrivals.tasks, tables.settings().silence_ms);
        changed
    }

    /// What this node does next.
    pub(super) fn next(&mut self, me: NodeId, own: &OwnTasks, tables: &Tables, node: &OwnNode) -> Decided {
        let now_ms = self.now_ms();
        self.observe(now_ms, me, own, tables);
        let growing = self.growing_stacks(now_ms, tables);
        let mut storage = view::storage(tables, &self.nodes.all, self.ending());
        storage.informed_since_ms = self.informed_since_ms;
        let tasks = &self.known.arrivals.tasks;
        let view = View {
            me,
            now_ms,
            nodes: &self.nodes.all,
            membership_changed_ms: self.nodes.changed_ms,
            suspects_changed_ms: self.nodes.suspects_changed_ms,
            is_complete: self.standing == Standing::Current,
            has_never_synced: self.standing == Standing::NotSynced,
            tasks,
            silence_ms: tables.settings().silence_ms,
            storage: &storage,
        };
        let mut problems = std::mem::take(&mut self.are_problems_old).then(Problems::default);
        let (mut decided, mut turns, turn) = (Decided::default(), Vec::new(), tables.turn(me));
        let (decides, mut assigned) = (turn == Some(0), Assigned::new());
        let members = || tables.members.iter().filter(|member| member.status != Status::Left);
        let needs_plan = |document: &&Arc<Document>| {
            document.spec.mode != Mode::Replicated(0) || tasks.of_service(&document.id).next().is_some()
        };
        for document in tables.services.by_id().filter(needs_plan).filter(|document| is_valid(document)) {
            let (id, mut service) = (&document.id, tables.planned(document, members()));
            service.is_stack_growing =
                document.spec.membership.stack.as_ref().is_some_and(|stack| growing.contains(stack));
            let is_outdated = |own: &OwnTask| own.service.id == *id && own.record.version < document.version;
            if own.iter().any(|(_, own)| own.record.state.is_live() && is_outdated(own)) {
                service.runs = Some(tables.fingerprint(document));
            }
            self.memory.recall(document, &mut service.past);
            service.past = past(view, &service);
            if document.version > document.created_ms && service.job.is_none() && ends_update(view, &service) {
                service.past.updated_ms = Some(now_unix_ms().max(1));
            }
            let noted = self.memory.keep(tables, document, &service.past, (decides && view.is_complete).then_some(me));
            decided.registers.extend(noted.into_iter().map(|(name, value)| (name, Some(value))));
            decided
                .rollbacks
                .extend(self.rollbacks.is_due(view, &service, document, turn).then(|| Arc::clone(document)));
            problems.iter_mut().for_each(|problems| problems.add(view, &service, &document.name));
            let Plan { actions, delays, turns: nodes } = decide(view, node, &service, &mut assigned);
            decided.delays.extend(delays);
            decided.actions.extend(actions.into_iter().map(|action| (Some(Arc::clone(document)), action)));
            turns.extend(nodes.into_iter().filter(|_| view.is_complete).map(|node| (node, id.clone())));
        }
        self.turns.wait_for(now_ms, turns);
        if let Some(Problems { waiting, remarks, .. }) = problems {
            let sealed = advice::of_seals(&storage.machines, now_unix_ms());
            let outdated = advice::of_outdated_agents(&storage.outdated_agents);
            self.problems = outdated.into_iter().chain(sealed).chain(waiting).chain(remarks).collect();
        }
        if view.is_complete {
            let exists =
                |id: &str| tables.services.with_id(id).is_some() || tables.services.unreadable().next().is_some();
            self.memory.retain(exists);
            self.rollbacks.retain(exists);
            self.registers.clean_up(tables, decides);
            let services = own.removed_services(tables);
            decided
                .actions
                .extend(node.admit(orphans(view, &services)).actions.into_iter().map(|action| (None, action)));
        }
        self.memory.store();
        decided.registers.append(&mut self.registers.due);
        decided
    }
}

/// What is wrong with the volumes of all services.
#[derive(Debug, Default)]
struct Problems {
    /// `status` has room for a few findings, and these come first.
    waiting: Vec<Problem>,
    remarks: Vec<Problem>,
    /// The other copies that a remark has named.
    copies: BTreeSet<Place>,
}

impl Problems {
    fn add(&mut self, view: View<'_>, service: &Service, name: &str) {
        let machines = &view.storage.machines;
        for (slot, obstacle) in obstacles(view, service).into_iter().filter(|_| !service.is_stack_growing) {
            let Obstacle::Home(wait) = obstacle else { continue };
            let problem = Advice { machines, service: name, slot }.of_wait(&wait);
            self.waiting.push(Problem { what: format!("task {name}.{slot} {}", problem.what), ..problem });
        }
        for found @ (_, copy, remark) in &remarks(view, service) {
            if !matches!(remark, Remark::OtherCopy { .. }) || self.copies.insert(copy.clone()) {
                self.remarks.push(advice::of_remark(machines, name, found));
            }
        }
    }
}

/// Another program may have written a service that this one cannot run.
fn is_valid(document: &Document) -> bool {
    document.spec.problem.is_none() && document.spec.name == document.name
}
