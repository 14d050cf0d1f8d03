//! What this node does next. The planner ([`plan`](crate::scheduler::plan)) is pure: this module keeps what it needs from one pass to the
//! next, such as when this node learned of something.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use gossipd::api::Member;
use gossipd::client::Client;
use gossipd::record::{NodeId, Role, Status};
use tokio::time::Instant;

use super::notes::Notes;
use super::own_tasks::{OwnTask, OwnTasks};
use crate::ids::now_unix_ms;
use crate::json_fields::field;
use crate::protocol::Rules;
use crate::scheduler::departures::Departures;
use crate::scheduler::documents::{Change, Document, Documents};
use crate::scheduler::plan::{
    Action, Obstacle, OnFailure, Resources, Service, View, has_failed, is_updating, left_behind, obstacles, orphans,
    plan,
};
use crate::scheduler::record::{Arrivals, Nodes};
use crate::scheduler::report::Problem;
use crate::scheduler::service::{Version, check_spec, planned_service};
use crate::scheduler::{placement, service, view};
use crate::tables::{ListedTask, Tables};
use crate::volumes::advice;
use crate::volumes::announcement::Ending;

#[derive(Debug)]
pub(super) struct Decisions {
    /// The planner's clock counts from here.
    pub(super) begun: Instant,
    arrivals: Arrivals,
    nodes: Nodes,
    /// The tables of the other nodes are complete, and this node hears others.
    pub(super) is_complete: bool,
    /// Since when that is so, without a pause.
    informed_since_ms: u64,
    departures: Departures,
    /// What is wrong with volumes. None: the next pass finds out.
    pub(super) problems: Option<Vec<Problem>>,
    /// Services whose update is under way, if this node may have to roll it back.
    updating: BTreeSet<String>,
    /// Services whose earlier spec this node brings back, with the version that has failed.
    rolled_back: BTreeMap<String, u64>,
    notes: Notes,
}

impl Decisions {
    pub(super) fn new() -> Self {
        Self {
            begun: Instant::now(),
            arrivals: Arrivals::default(),
            nodes: Nodes::default(),
            is_complete: false,
            informed_since_ms: 0,
            departures: Departures::default(),
            problems: None,
            updating: BTreeSet::new(),
            rolled_back: BTreeMap::new(),
            notes: Notes::default(),
        }
    }

    /// What the machine of a node has.
    pub(super) fn capacity(&self, node: Option<NodeId>) -> Resources {
        node.and_then(|node| self.nodes.all.get(&node)).map(|node| node.capacity).unwrap_or_default()
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// This node may have missed something until now.
    pub(super) fn interrupt(&mut self) {
        self.informed_since_ms = self.now_ms();
    }

    /// See [`Departures::ending`].
    pub(super) fn ending(&self) -> Vec<Ending> {
        self.departures.ending().cloned().collect()
    }

    /// The next actions of this node, each with its service; none: the service is gone.
    pub(super) fn next(&mut self, me: NodeId, own: &OwnTasks) -> Vec<(Option<Document>, Action)> {
        let now_ms = self.now_ms();
        if !self.is_complete {
            self.interrupt();
        }
        let tables = own.access.tables.lock();
        let members: Vec<&Member> = tables.members.iter().filter(|member| member.status != Status::Left).collect();
        let secret_workers = tables.secret_workers();
        let mut workers = tables.workers();
        workers.insert(me);
        self.nodes.update(now_ms, view::nodes(&tables, &workers, now_ms));
        let is_other = |task: &&ListedTask| task.node != me || own.is_unreadable(task);
        let others = tables.tasks().iter().filter(is_other).cloned();
        let others = others.map(|task| (task.node, task.name, task.service_id, task.record));
        let of_node = own.iter().map(|(id, own)| (me, id.clone(), own.service.0.clone(), own.record.clone()));
        let tasks = self.arrivals.update(now_ms, others.chain(of_node));
        self.departures.update(now_ms, &self.nodes.all, &tasks);
        let mut storage = view::storage(&tables, &self.nodes.all, self.ending());
        storage.informed_since_ms = self.informed_since_ms;
        let view = View {
            me,
            now_ms,
            nodes: &self.nodes.all,
            membership_changed_ms: self.nodes.changed_ms,
            is_complete: self.is_complete,
            tasks: &tasks,
            rules: tables.common_rules(),
            storage: &storage,
        };
        let mut problems = self.problems.is_none().then(|| Vec::from_iter(unprotected(&tables)));
        let mut actions: Vec<(Option<Document>, Action)> = Vec::new();
        let decides = decides(&members, &workers, me);
        let mut updating = BTreeSet::new();
        for (id, document) in valid_services(&tables) {
            let version = Version::of(document, view.rules);
            let able = placement::able(&tables.overlays, &secret_workers, &document.content, members.iter().copied());
            let service = planned_service(id, version, &document.content, able);
            let mut service = self.notes.follow(&own.access.client, &tables, view, service, decides);
            let is_outdated = |own: &OwnTask| own.service.0 == *id && own.record.version < document.revision;
            if own.iter().any(|(_, own)| own.record.state.is_live() && is_outdated(own)) {
                service.runs = Some(tables.fingerprint(&document.content));
            }
            let may_roll_back = decides && !document.is_rollback && service.on_failure == OnFailure::Rollback;
            if may_roll_back && is_updating(view, &service, self.updating.contains(id)) {
                updating.insert(id.clone());
                if has_failed(view, &service) {
                    let (client, documents) = (&own.access.client, tables.services.clone());
                    roll_back(client, documents, document.clone(), me, &mut self.rolled_back);
                }
            }
            problems.iter_mut().for_each(|problems| problems.extend(problems_of(view, &service, &document.name)));
            actions.extend(plan(view, &service).into_iter().map(|action| (Some(document.clone()), action)));
        }
        self.updating = updating;
        self.problems = self.problems.take().or(problems);
        if self.is_complete {
            self.notes.clean_up(&own.access.client, &tables, decides);
            let services = own.present_services(&tables);
            actions.extend(orphans(view, &services).into_iter().map(|action| (None, action)));
        }
        actions.retain(|(_, action)| action.task().is_none_or(|task| own.get(task).is_some()));
        actions
    }
}

/// That volumes have no homes, as some node has an earlier agent.
fn unprotected(tables: &Tables) -> Option<Problem> {
    let earlier = tables.nodes_before(Rules::Fourth);
    let has_homes = |one: &Document| {
        let version = Version::of(one, Rules::Fourth);
        service::volumes(&one.id, &one.content, version).is_some_and(|volumes| volumes.is_written)
    };
    (!earlier.is_empty() && tables.services.all().any(has_homes)).then(|| advice::of_earlier_agents(&earlier))
}

/// The slots of a service that wait for their volumes, and the volumes that it has left behind.
fn problems_of(view: View<'_>, service: &Service, name: &str) -> Vec<Problem> {
    let machines = &view.storage.machines;
    let waiting = obstacles(view, service).into_iter().filter_map(|(slot, obstacle)| {
        let Obstacle::Home(wait) = obstacle else { return None };
        let (what, remedy) = advice::of_wait(machines, &wait);
        Some((format!("task {name}.{slot} {what}"), remedy))
    });
    let left = left_behind(view, service);
    waiting.chain(left.iter().map(|(copy, home)| advice::of_left_behind(machines, name, copy, *home))).collect()
}

/// The services by id, without those of another program that this one cannot run.
fn valid_services(tables: &Tables) -> BTreeMap<&String, &Document> {
    let is_valid = |document: &&Document| {
        check_spec(&document.content).is_ok() && field(&document.content, "Name") == document.name.as_str()
    };
    tables.services.all().filter(is_valid).map(|document| (&document.id, document)).collect()
}

/// Whether this node brings back earlier specs. One manager is enough: one of the latest agents, which know all specs.
fn decides(members: &[&Member], workers: &BTreeSet<NodeId>, me: NodeId) -> bool {
    let is_manager = |member: &&&Member| member.role == Some(Role::Manager) && member.status == Status::Ready;
    let managers = members.iter().filter(is_manager).filter(|member| workers.contains(&member.id));
    managers.min_by_key(|member| (Reverse(placement::agent(member)), member.id)).is_some_and(|one| one.id == me)
}

/// Brings the earlier spec of a service back, once for each version.
fn roll_back(client: &Client, documents: Documents, document: Document, me: NodeId, begun: &mut BTreeMap<String, u64>) {
    if begun.insert(document.id.clone(), document.version) == Some(document.version) {
        return;
    }
    let client = client.clone();
    tokio::spawn(async move {
        let Some(previous) = &document.previous else { return };
        let (names, change) = ((document.name.as_str(), document.id.as_str()), Change::new(now_unix_ms()));
        let change = Change { is_rollback: true, ..change };
        println!("service {}: the update has failed; the earlier spec comes back", document.name);
        if let Err(error) = documents.write(&client, me, names, (previous, document.version), change).await {
            eprintln!("service {}: {error:#}", document.name);
        }
    });
}
