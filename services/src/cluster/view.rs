//! The tables in the words of the planner. The runner adds when it has learned of each thing; answers to clients need no times.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use gossipd::api::Member;
use gossipd::client::Standing;
use gossipd::record::{Availability, NodeId, Role, Status};

use super::Tables;
use crate::host::clock::now_unix_ms;
use crate::model::document::Document;
use crate::model::placement;
use crate::model::resources::Resources;
use crate::model::volumes::announcement::{Announcement, Ending};
use crate::planner::clock::Clock;
use crate::planner::failures;
use crate::planner::homes::Storage;
use crate::planner::plan::{Node, Service, Tasks, View};
use crate::planner::service::{self, Version};

/// See [`failures`]. The times are those of gossipd, so they outlast a restart of the agent. They do not outlast a restart of gossipd, so the
/// agents also [announce](crate::model::volumes::announcement::Hearsay::failed) what they have found.
fn failed_alone(tables: &Tables, clock: &Clock) -> BTreeSet<NodeId> {
    if tables.members.iter().all(|member| member.status != Status::Down) {
        return BTreeSet::new();
    }
    let unix_ms = |text: &str| {
        let time = humantime::parse_rfc3339_weak(text).ok()?.duration_since(UNIX_EPOCH).ok()?;
        u64::try_from(time.as_millis()).ok()
    };
    let now_ms = now_unix_ms();
    let member = |member: &Member| failures::Member {
        id: member.id,
        joined_ms: member.joined_at.as_deref().and_then(unix_ms).unwrap_or(0),
        down_since_ms: (member.status == Status::Down).then(|| unix_ms(&member.since).unwrap_or(now_ms)),
    };
    let members: Vec<_> = tables.members.iter().filter(|member| member.status != Status::Left).map(member).collect();
    let told = tables.volumes.announcements.values().flat_map(|told| &told.hearsay.failed);
    let is_still_down = |(id, generation): &(&NodeId, &u64)| {
        tables
            .members
            .get(**id)
            .is_some_and(|member| member.status == Status::Down && member.generation <= **generation)
    };
    let wall = Clock::at(now_ms);
    let alone = failures::failed_alone(&members, &wall, told.filter(is_still_down).map(|(id, _)| *id).collect());
    clock.wake_at(clock.now_ms().saturating_add(wall.deadline_ms().saturating_sub(now_ms)));
    alone
}

/// What this node announces of the members that no longer count. Only a node with complete tables adds a member.
pub(crate) fn failed(tables: &Tables, nodes: &BTreeMap<NodeId, Node>, is_complete: bool) -> BTreeMap<NodeId, u64> {
    let own = tables.own().and_then(|own| tables.volumes.announcements.get(&own.id)).map(|told| &told.hearsay.failed);
    if !is_complete {
        return own.cloned().unwrap_or_default();
    }
    let generation = |id: &NodeId| {
        let told = own.and_then(|failed| failed.get(id)).copied();
        Some((*id, tables.members.get(*id)?.generation.max(told.unwrap_or(0))))
    };
    nodes.iter().filter(|(_, node)| node.has_failed_alone).filter_map(|(id, _)| generation(id)).collect()
}

/// The members that have not left. `workers`: those that can run tasks. What is so, is so since now.
pub(crate) fn nodes(tables: &Tables, workers: &BTreeSet<NodeId>, clock: &Clock) -> BTreeMap<NodeId, Node> {
    let now_ms = clock.now_ms();
    let (alone, generic) = (failed_alone(tables, clock), tables.generic_resources());
    let node = |member: &Member| {
        let (is_down, is_worker) = (member.status == Status::Down, workers.contains(&member.id));
        let (has_announced, agent) = (tables.volumes.announcements.contains_key(&member.id), placement::agent(member));
        let is_ready = is_worker && has_announced;
        let node = Node {
            down_since_ms: is_down.then_some(now_ms),
            is_suspect: member.status == Status::Suspect,
            has_failed_alone: alone.contains(&member.id),
            is_shutting_down: member.is_shutting_down(),
            availability: member.availability.unwrap_or(Availability::Active),
            is_manager: member.role == Some(Role::Manager),
            is_worker,
            can_store: !member.cannot_store(),
            missed_turns: BTreeSet::new(),
            has_announced,
            awaited_since_ms: (!is_down && !is_ready).then_some(now_ms),
            restarting_since_ms: member.maintenance_s.map(|_| now_ms),
            capacity: Resources {
                generic: generic.get(&member.id).cloned().unwrap_or_default(),
                ..placement::capacity(member)
            },
            agent,
        };
        (member.id, node)
    };
    tables.members.iter().filter(|member| member.status != Status::Left).map(node).collect()
}

/// What the tables say about data. `ending`: what this node has seen itself.
pub(crate) fn storage(tables: &Tables, nodes: &BTreeMap<NodeId, Node>, mut ending: Vec<Ending>) -> Storage {
    // Only an agent that runs ends what it has announced.
    let is_heard = |node: &NodeId| nodes.get(node).is_some_and(|node| node.is_worker && node.down_since_ms.is_none());
    let heard = tables.volumes.announcements.iter().filter(|(node, _)| is_heard(node));
    let late = heard.clone().filter(|(_, announcement)| !announcement.unlisted.is_empty());
    let unlisted = late.map(|(node, announcement)| (*node, announcement.unlisted.clone())).collect();
    let surveyed = |of: fn(&Announcement) -> &BTreeMap<String, u64>| {
        let is_present =
            |(id, index): &(&String, &u64)| tables.services.with_id(id).is_some_and(|service| service.index == **index);
        let present = |told| of(told).iter().filter(is_present).map(|(id, _)| id.clone()).collect();
        heard.clone().map(|(node, told)| (*node, present(told))).collect()
    };
    let (surveyed, surveyed_folders) = (surveyed(|told| &told.surveyed), surveyed(|told| &told.surveyed_folders));
    ending.extend(heard.flat_map(|(_, announcement)| announcement.ending.iter().cloned()));
    let writers = tables.tasks().writers();
    // A service that this version cannot read exists all the same.
    let rests = |id: &str| tables.services.with_id(id).is_some_and(|service| !service.spec.wants_tasks());
    let orphans =
        writers.filter(|task| !tables.services.exists(&task.service_id, &task.service_name) || rests(&task.service_id));
    let departed = ending.iter().map(|writer| &writer.service.0);
    let departed = departed.filter(|id| tables.services.with_id(id).is_none() || rests(id));
    let removed = orphans.map(|task| &task.service_id).chain(departed).cloned().collect();
    let user = |document: &Arc<Document>| {
        let (version, members) =
            (Version::of(document), tables.members.iter().filter(|member| nodes.contains_key(&member.id)));
        service::user(&document.id, version, &tables.resolved(document), members)
    };
    let users =
        tables.services.all().filter(|document| !document.spec.mounts.is_empty() && document.spec.problem.is_none());
    Storage {
        machines: tables.volumes.machines.clone(),
        users: users.filter_map(user).collect(),
        ending,
        unlisted,
        surveyed,
        surveyed_folders,
        written_ms: BTreeMap::new(),
        removed,
        informed_since_ms: 0,
    }
}

/// What a [`View`] without times refers to.
#[derive(Debug)]
pub(crate) struct ViewData {
    me: NodeId,
    clock: Clock,
    has_never_synced: bool,
    nodes: BTreeMap<NodeId, Node>,
    tasks: Arc<Tasks>,
    silence_ms: Option<u64>,
    pub(crate) storage: Storage,
}

impl ViewData {
    pub(crate) fn of(tables: &Tables) -> Self {
        let clock = Clock::default();
        let nodes = nodes(tables, &tables.workers(), &clock);
        let storage = storage(tables, &nodes, Vec::new());
        let tasks = tables.tasks().planned(tables.stamps.latest);
        let me = tables.own().map_or(NodeId::from_bytes([0; 16]), |own| own.id);
        let has_never_synced = tables.standing() == Standing::NotSynced;
        Self { me, clock, has_never_synced, nodes, tasks, silence_ms: tables.settings().silence_ms, storage }
    }

    /// A service whose tasks can run on all nodes of the view.
    pub(crate) fn planned(&self, tables: &Tables, document: &Document) -> Service {
        tables.planned(document, tables.members.iter().filter(|member| self.nodes.contains_key(&member.id)))
    }

    pub(crate) fn view(&self) -> View<'_> {
        let Self { me, clock, has_never_synced, nodes, tasks, silence_ms, storage } = self;
        View {
            me: *me,
            has_never_synced: *has_never_synced,
            clock,
            nodes,
            membership_changed_ms: 0,
            suspects_changed_ms: 0,
            is_complete: true,
            tasks,
            silence_ms: *silence_ms,
            storage,
        }
    }
}
