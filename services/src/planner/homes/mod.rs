//! Where the next task of a slot has to start, as its data is there. Pure.
//!
//! A *copy* is a volume of the wanted name on some machine. The same name is not the same data:
//!
//! 1. A slot that has a copy starts on that copy, or waits.
//! 2. Where the data is ambiguous, the task waits until an operator has chosen a copy.
//! 3. A reader starts on the copy of the writer, or waits.
//!
//! `cases.txt` has a row for each rule. A change begins there.
//!
//! | module | part |
//! |---|---|
//! | [`copies`] | the copies of a name, and which slots have them |
//! | [`writers`] | what a slot needs for each volume that it writes |
//! | [`readers`] | the same for each volume that it reads |
//! | [`partners`] | services that share volumes begin on one node |
//! | [`choice`] | the node that meets all needs of a slot |
//! | [`folders`] | the local folders of the host, which narrow that choice for a singleton |
//! | [`remarks`] | other copies, and tasks that run on the wrong copy |
//! | [`unwritten`] | the readers of volumes that no service writes |
//!
//! After its row, a new rule gets an arm in `writers`, its words in `planner/advice`, and a story in `simulation/copies`. `model/volumes`
//! has what machines tell, and `state` there what a copy counts as.

mod choice;
mod copies;
pub(crate) mod folders;
mod partners;
mod readers;
pub(crate) mod remarks;
#[cfg(test)]
mod tests;
mod unwritten;
mod writers;

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::{Availability, NodeId};

use self::folders::FolderHome;
use super::plan::{Service, Task, View};
use crate::model::fields::{CACHE, named_caches};
use crate::model::task::{ServiceRef, State, TaskName};
use crate::model::template::{Names, reads_labels, reads_node};
use crate::model::volumes::announcement::Ending;
use crate::model::volumes::known::Machines;
use crate::model::volumes::lines::Record;
use crate::model::volumes::machine::Machine;

/// What this node knows about data, beside the records of tasks.
#[derive(Debug, Clone, Default)]
pub(crate) struct Storage {
    pub(crate) machines: Machines,
    /// The services that have volumes of their nodes, but for caches.
    pub(crate) users: Vec<User>,
    /// See [`departures`](crate::planner::departures).
    pub(crate) ending: Vec<Ending>,
    /// The [unlisted volumes](crate::model::volumes::announcement::Announcement::unlisted) of the nodes that have any.
    pub(crate) unlisted: BTreeMap<NodeId, BTreeSet<String>>,
    /// The ids of the services for whose present specs each node has [looked](crate::model::volumes::announcement::Announcement::surveyed)
    /// into its empty volumes. No slot waits for a node without an entry.
    pub(crate) surveyed: BTreeMap<NodeId, BTreeSet<String>>,
    /// The same for the [folders](crate::model::volumes::announcement::Announcement::surveyed_folders) of slots without a home.
    pub(crate) surveyed_folders: BTreeMap<NodeId, BTreeSet<String>>,
    /// The index of each service with mounts, and when this node has learned of it. By the ids of the services.
    pub(crate) written_ms: BTreeMap<String, (u64, u64)>,
    /// The ids of services that are gone or want no task, and whose tasks may still write.
    pub(crate) removed: BTreeSet<String>,
    /// Since when this node has heard the others without a pause.
    pub(crate) informed_since_ms: u64,
}

impl Storage {
    /// Whether an operator has given up the data of a task.
    pub(crate) fn is_given_up(&self, task: &Task) -> bool {
        let volumes = &task.data.volumes;
        !volumes.is_empty() && volumes.iter().all(|name| self.machines.is_given_up(task.node, name))
    }
}

/// The named volumes of a service, with templates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Volumes {
    pub(crate) service: ServiceRef,
    /// Its labels, for templates.
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) written: Vec<String>,
    /// The volumes that the service's tasks only read.
    pub(crate) read: Vec<String>,
    /// Its spec is from before the rule about readers, so a slot may stay where it has run.
    pub(crate) may_read_apart: bool,
}

impl Volumes {
    /// The name of a volume of a slot on a machine.
    pub(crate) fn name(&self, source: &str, slot: u32, node: NodeId, machine: &Machine) -> String {
        if !source.contains("{{") {
            return source.to_owned();
        }
        let ServiceRef { id, name } = &self.service;
        let on = (node, machine.hostname.as_str(), (machine.os.as_str(), machine.arch.as_str()));
        let task = TaskName { service: name, slot: &slot.to_string(), id: "" }.to_string();
        // A service may have thousands of labels, and each name would copy them.
        let labels = if self.labels.is_empty() || reads_labels(source) { &self.labels } else { &BTreeMap::new() };
        Names::of((id, name, labels), on, &task).expand(source).unwrap_or_default()
    }

    /// The value of the label `gossipd.volumes` with which tasks do without one volume that they read, and keep their homes.
    fn label_without(&self, source: &str) -> String {
        let caches = Vec::from_iter(named_caches(&self.labels).chain([source])).join(",");
        if self.written.is_empty() && self.read.len() == 1 { CACHE.to_owned() } else { format!("{CACHE}:{caches}") }
    }

    /// The name of a volume of a slot on no machine in particular.
    fn plain_name(&self, source: &str, slot: u32) -> String {
        self.name(source, slot, NodeId::from_bytes([0; 16]), &Machine::default())
    }

    fn plain_names(&self, sources: &[String], slot: u32) -> BTreeSet<String> {
        sources.iter().map(|source| self.plain_name(source, slot)).collect()
    }

    /// The copy that a slot has used last.
    pub(crate) fn last<'a>(&self, machines: &'a Machines, source: &str, slot: u32) -> Option<Record<'a>> {
        machines.last((&self.service.name, slot), self.names(source, slot))
    }

    /// [`Self::name`] for many machines. Few names depend on the machine.
    fn names<'a>(&'a self, source: &'a str, slot: u32) -> impl Fn(NodeId, &Machine) -> String + 'a {
        let common = (!reads_node(source)).then(|| self.plain_name(source, slot));
        move |node, machine| common.clone().unwrap_or_else(|| self.name(source, slot, node, machine))
    }
}

/// The slots of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Slots {
    Global,
    /// From 1 to this number. A service that is scaled to 0 keeps the data of its first slot.
    Replicas(u32),
    /// From 0 to below this number.
    Job(u32),
}

impl Slots {
    pub(crate) fn all(self) -> std::ops::Range<u32> {
        match self {
            Self::Global => 0..1,
            Self::Replicas(last) => 1..last.max(1).saturating_add(1),
            Self::Job(total) => 0..total.max(1),
        }
    }
}

/// A service with volumes, as other services see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct User {
    pub(crate) volumes: Volumes,
    pub(crate) slots: Slots,
    /// Nodes that meet its constraints.
    pub(crate) eligible: BTreeSet<NodeId>,
    /// Each task that ends gets a successor.
    pub(crate) runs_on: bool,
}

/// Why a machine with data takes no task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Down,
    /// The node is no member.
    Gone,
    /// Its agent or its Docker Engine does not answer.
    Silent,
    /// The copy is [missing](crate::model::volumes::state::OnDisk::Missing).
    Missing,
    Drained,
    Paused,
    /// The node does not meet the constraints.
    Excluded,
    /// The node does not reach a shared volume of the task.
    Unreached,
    /// The node has no room for a further task.
    Full,
    /// A task of another service has a host port of the task there.
    PortTaken,
}

/// A copy: its node and its name.
pub(crate) type Place = (NodeId, String);

/// Why the next task of a slot cannot start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Wait {
    /// The machine with these volumes of the slot takes no task.
    Home { node: NodeId, volumes: Vec<String>, cause: Cause },
    /// This machine has these volumes of the slot, and another machine has a further volume.
    Apart { node: NodeId, volumes: Vec<String>, other: Place },
    /// The data has moved away from this copy, and no machine tells that it has the data.
    Moved(Place),
    /// Any of these copies may have the data.
    Unclear(Vec<Place>),
    /// The slot has lost its copy. Each node that would take it has one of these copies, which have other data.
    Occupied(Vec<Place>),
    /// The task reads a volume that this service writes. `label`: see [`Volumes::label_without`].
    Reader { writer: String, volume: String, label: String, why: Unread },
    /// The machine with the local folders of the slot takes no task. No cause: the volumes of the slot are on another machine.
    Folder { home: FolderHome, cause: Option<Cause> },
    /// The slot has no home, and this [unlisted](Storage::unlisted) volume may have its data.
    Unlisted(Place),
    /// The slot has no home, and this copy or folder may have got files before the last write of its service. Its agent is looking again.
    Unsurveyed(Place),
}

impl Wait {
    /// The machines that the task waits for, or that have the copies in question.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        match self {
            Self::Home { node, .. }
            | Self::Moved((node, _))
            | Self::Unlisted((node, _))
            | Self::Unsurveyed((node, _))
            | Self::Reader { why: Unread::At(node, _), .. } => vec![*node],
            Self::Apart { node, other: (other, _), .. } | Self::Reader { why: Unread::Apart(node, other), .. } => {
                vec![*node, *other]
            }
            Self::Unclear(copies) | Self::Occupied(copies) => copies.iter().map(|(node, _)| *node).collect(),
            Self::Folder { home, .. } => vec![home.node],
            Self::Reader { why: Unread::Unplaced, .. } => Vec::new(),
        }
    }
}

/// Why a reader does not get to the copy of its writer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unread {
    /// The writer has no copy yet.
    Unplaced,
    /// The machine with the copy takes no task.
    At(NodeId, Cause),
    /// The copy is on the first machine, and the other volumes of the reader are on the second machine.
    Apart(NodeId, NodeId),
}

/// The nodes for a task that has no data yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Nodes {
    /// They have empty volumes of its names, or volumes that other services read.
    pub(crate) preferred: BTreeSet<NodeId>,
    pub(crate) excluded: BTreeSet<NodeId>,
}

/// Where the next task of a slot starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Home {
    Anywhere(Nodes),
    /// Where it has run.
    Own(NodeId),
    /// Where a copy is that becomes its own.
    Found(NodeId),
    /// On one of these nodes, which have what it reads, or copies of its folders.
    Reading(BTreeSet<NodeId>),
    Waits(Wait),
}

impl Home {
    /// The only node that may start the task now.
    pub(crate) const fn node(&self) -> Option<NodeId> {
        if let Self::Own(node) | Self::Found(node) = self { Some(*node) } else { None }
    }

    pub(crate) fn allows(&self, node: NodeId) -> bool {
        match self {
            Self::Anywhere(nodes) => !nodes.excluded.contains(&node),
            Self::Reading(nodes) => nodes.contains(&node),
            _ => self.node() == Some(node),
        }
    }
}

/// Finds the homes of one service.
pub(crate) struct Search<'a> {
    view: View<'a>,
    service: &'a Service,
    volumes: &'a Volumes,
    /// Whether a node takes a new task of the service.
    takes_task: &'a dyn Fn(NodeId) -> bool,
    /// Whether a node has room for the task of a slot.
    has_room: &'a dyn Fn(NodeId, u32) -> bool,
    /// The live tasks that matter, by node: those of the service, and others that write to volumes.
    tasks: BTreeMap<NodeId, Vec<&'a Task>>,
}

impl<'a> Search<'a> {
    /// None: the service has no volumes that decide where its tasks start. `claim`: a claim of this node that is checked. Claims of other
    /// services on other nodes count only if they have a lower id, so that one of the claims stays.
    pub(crate) fn new(
        (view, service): (View<'a>, &'a Service),
        takes_task: &'a dyn Fn(NodeId) -> bool,
        has_room: &'a dyn Fn(NodeId, u32) -> bool,
        claim: Option<&Task>,
    ) -> Option<Self> {
        let volumes = service.volumes.as_ref()?;
        let gives_way = |task: &Task| claim.is_some_and(|own| own.node != task.node && own.id < task.id);
        let matters = |task: &&Task| {
            let is_own = task.service == service.id;
            let is_certain = view.is_up(task.node) && (is_own || !gives_way(task));
            match task.state {
                State::Claimed => is_certain && (is_own || !task.data.volumes.is_empty()),
                State::Starting | State::Running if task.data.volumes.is_empty() => is_own && view.is_up(task.node),
                State::Starting | State::Running => !view.storage.is_given_up(task),
                State::Shutdown | State::Complete | State::Failed => false,
            }
        };
        let mut tasks = BTreeMap::<_, Vec<_>>::new();
        let without_data = view.tasks.of_service(&service.id).filter(|task| task.data.is_none());
        for task in view.tasks.with_data().chain(without_data).filter(matters) {
            tasks.entry(task.node).or_default().push(task);
        }
        Some(Self { view, service, volumes, takes_task, has_room, tasks })
    }

    /// The homes of these slots, which are all that the service wants.
    pub(crate) fn homes(&self, slots: &[u32]) -> BTreeMap<u32, Home> {
        // A volume that no service writes attracts its readers, and no reader waits for it.
        let is_free = self.volumes.written.is_empty() && !self.has_writer(slots);
        if is_free { self.homes_without_writer(slots) } else { self.choose_all(slots) }
    }

    const fn machines(&self) -> &'a Machines {
        &self.view.storage.machines
    }

    fn tasks_on(&self, node: NodeId) -> impl Iterator<Item = &'a Task> {
        self.tasks.get(&node).into_iter().flatten().copied()
    }

    /// The name of a volume of a slot on a node.
    fn name(&self, source: &str, slot: u32, node: NodeId) -> String {
        self.volumes.name(source, slot, node, self.machines().get(node).unwrap_or(&Machine::default()))
    }

    /// Why the node of these copies takes no task.
    fn obstacle(&self, node: NodeId, names: &[String]) -> Option<Cause> {
        let is_missing =
            |name: &String| self.machines().home(node, name).is_some_and(|volume| volume.on_disk().is_missing());
        obstacle(self.view, self.service, node, names.iter().any(is_missing))
    }
}

/// Why a node with data takes no task of a service. `is_missing`: the node does not find that data.
fn obstacle(view: View<'_>, service: &Service, id: NodeId, is_missing: bool) -> Option<Cause> {
    Some(match view.nodes.get(&id) {
        None => Cause::Gone,
        Some(node) if node.down_since_ms.is_some() => Cause::Down,
        Some(node) if node.is_worker && is_missing => Cause::Missing,
        Some(_) if view.may_start(service, id) => return None,
        Some(node) if node.availability == Availability::Drain => Cause::Drained,
        Some(node) if node.availability == Availability::Pause => Cause::Paused,
        Some(node) if !node.is_worker => Cause::Silent,
        Some(_) if !service.reaches_volumes(id) => Cause::Unreached,
        Some(_) => Cause::Excluded,
    })
}
