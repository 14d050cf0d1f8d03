//! Where the next task of a slot has to start, as its data is there. Pure.
//!
//! A *copy* is a volume of the wanted name on some machine. Each slot of a service takes its copies, so that others find them taken:
//!
//! 1. **Its own copy**: that of its present task, or else the one that it has used last.
//! 2. Without one, **a free copy**: that which any task has used last. The task of another service that is about to create a volume counts
//!    as a copy, too.
//! 3. If no copy is free, the slot is a first start or a further replica, and starts **anywhere**.
//!
//! The task waits if the machine of that copy is away, or lacks another one of its volumes that has a free copy elsewhere. If an operator has
//! excluded the machine, the task takes another free copy, or waits. A task that only reads never waits.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::{Availability, NodeId};

use super::plan::{Task, View, is_broken};
use crate::model::task::{ServiceRef, State, TaskName};
use crate::model::template::Names;
use crate::model::volumes::announcement::Ending;
use crate::model::volumes::known::Machines;
use crate::model::volumes::machine::Machine;

/// What this node knows about data, beside the records of tasks.
#[derive(Debug, Clone, Default)]
pub(crate) struct Storage {
    pub(crate) machines: Machines,
    /// See [`departures`](crate::planner::departures).
    pub(crate) ending: Vec<Ending>,
    /// The ids of services that are gone, and whose tasks may still write.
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

/// The named volumes that decide where the tasks of a replicated service start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Volumes {
    pub(crate) service: ServiceRef,
    /// Its labels, for templates.
    pub(crate) labels: BTreeMap<String, String>,
    /// Their names, with templates.
    pub(crate) sources: Vec<String>,
    /// Otherwise the tasks only read.
    pub(crate) is_written: bool,
}

impl Volumes {
    /// The names of the volumes of a slot on a machine.
    pub(crate) fn names(&self, slot: u32, node: NodeId, machine: &Machine) -> Vec<String> {
        let expand = |source: &String| {
            if !source.contains("{{") {
                return source.clone();
            }
            let ServiceRef { id, name } = &self.service;
            let on = (node, machine.hostname.as_str(), (machine.os.as_str(), machine.arch.as_str()));
            Names::of(
                (id, name, &self.labels),
                on,
                &TaskName { service: name, slot: &slot.to_string(), id: "" }.to_string(),
            )
            .expand(source)
            .unwrap_or_default()
        };
        self.sources.iter().map(expand).collect()
    }
}

/// Why the machine with the data of a slot takes no task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Cause {
    Down,
    /// It is no member.
    Gone,
    /// Its agent or its Docker Engine does not answer.
    Silent,
    Drained,
    Paused,
    /// It does not meet the constraints.
    Excluded,
    /// It lacks this volume of the task, which that node has.
    Lacks(String, NodeId),
}

/// A slot whose task cannot start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Wait {
    pub(crate) node: NodeId,
    /// The volumes of the slot that the machine has.
    pub(crate) volumes: Vec<String>,
    pub(crate) cause: Cause,
}

/// Where the next task of a slot starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Home {
    /// On any node. These ones have blank volumes of its names, which other services read.
    Anywhere(BTreeSet<NodeId>),
    /// Where it has run.
    Own(NodeId),
    /// Where a free copy is.
    Found(NodeId),
    Waits(Wait),
}

impl Home {
    /// The only node that may start the task now.
    pub(crate) const fn node(&self) -> Option<NodeId> {
        if let Self::Own(node) | Self::Found(node) = self { Some(*node) } else { None }
    }

    pub(crate) fn allows(&self, node: NodeId) -> bool {
        matches!(self, Self::Anywhere(_)) || self.node() == Some(node)
    }
}

/// What a machine has for one slot.
#[derive(Debug)]
struct Offer {
    node: NodeId,
    /// The name of each volume of the slot, and whether the machine has a copy.
    volumes: Vec<(String, bool)>,
    has_blank: bool,
    /// The stamp of the last use by this slot, and by any; 0: there was none.
    own_use: u64,
    any_use: u64,
    /// A live task of the slot is there.
    has_task: bool,
}

impl Offer {
    fn copies(&self) -> impl Iterator<Item = (usize, &String)> {
        self.volumes.iter().enumerate().filter(|(_, (_, is_there))| *is_there).map(|(n, (name, _))| (n, name))
    }
}

/// Finds the homes of one service.
pub(crate) struct Search<'a> {
    pub(crate) view: View<'a>,
    pub(crate) volumes: &'a Volumes,
    /// Whether a node takes a new task of the service.
    pub(crate) takes_task: &'a dyn Fn(NodeId) -> bool,
    /// A claim of this node that is checked. Claims for its volumes on other nodes count only if they have a lower id, so that one of them
    /// stays.
    pub(crate) claim: Option<&'a Task>,
}

impl Search<'_> {
    /// The homes of these slots, which are all that the service wants.
    pub(crate) fn homes(&self, slots: &[u32]) -> BTreeMap<u32, Home> {
        let tasks = self.tasks();
        let offers: BTreeMap<_, _> = slots.iter().map(|slot| (*slot, self.offers(*slot, &tasks))).collect();
        // The slots that have each copy.
        let mut taken = BTreeMap::<(NodeId, &str), BTreeSet<u32>>::new();
        for (slot, offers) in &offers {
            let own = offers.iter().filter(|offer| offer.own_use > 0).max_by_key(|offer| offer.own_use);
            for offer in offers.iter().filter(|offer| offer.has_task).chain(own) {
                offer
                    .volumes
                    .iter()
                    .for_each(|(name, _)| _ = taken.entry((offer.node, name)).or_default().insert(*slot));
            }
        }
        let mut homes = BTreeMap::new();
        for (slot, offers) in &offers {
            let is_free = |node: NodeId, name: &str| taken.get(&(node, name)).is_none_or(|slots| slots.contains(slot));
            let home = self.choose(offers, is_free);
            let node = if let Home::Waits(wait) = &home { Some(wait.node) } else { home.node() };
            for offer in offers.iter().filter(|offer| Some(offer.node) == node) {
                offer
                    .volumes
                    .iter()
                    .for_each(|(name, _)| _ = taken.entry((offer.node, name)).or_default().insert(*slot));
            }
            homes.insert(*slot, home);
        }
        homes
    }

    /// The live tasks that matter, by node: those of the service, and others that write to volumes.
    fn tasks(&self) -> BTreeMap<NodeId, Vec<&Task>> {
        let Self { view, volumes, claim, .. } = self;
        let gives_way = |task: &Task| claim.is_some_and(|own| own.node != task.node && own.id < task.id);
        let matters = |task: &&Task| {
            let is_own = task.service == volumes.service.id;
            let is_certain = view.is_up(task.node) && (is_own || !gives_way(task));
            match task.state {
                State::Claimed => is_certain && (is_own || !task.data.volumes.is_empty()),
                State::Starting | State::Running if task.data.volumes.is_empty() => is_own && view.is_up(task.node),
                State::Starting | State::Running => !view.storage.is_given_up(task),
                State::Shutdown | State::Complete | State::Failed => false,
            }
        };
        let mut tasks = BTreeMap::<_, Vec<_>>::new();
        view.tasks.iter().filter(matters).for_each(|task| tasks.entry(task.node).or_default().push(task));
        tasks
    }

    /// The machines that have a copy or a task of a slot.
    fn offers(&self, slot: u32, tasks: &BTreeMap<NodeId, Vec<&Task>>) -> Vec<Offer> {
        let (machines, ServiceRef { id, name: service }) = (&self.view.storage.machines, &self.volumes.service);
        let unknown = Machine::default();
        let nodes: BTreeSet<_> = machines.iter().map(|(node, _)| node).chain(tasks.keys().copied()).collect();
        let offer = |node: NodeId| {
            let (machine, tasks) =
                (machines.get(node).unwrap_or(&unknown), tasks.get(&node).map_or(&[][..], Vec::as_slice));
            let is_of_slot = |task: &Task| task.service == *id && task.slot == slot;
            let has_task = tasks.iter().any(|task| is_of_slot(task));
            let mut offer = Offer { node, volumes: Vec::new(), has_blank: false, own_use: 0, any_use: 0, has_task };
            for name in self.volumes.names(slot, node, machine) {
                let volume = machines.home(node, &name);
                let writes = |task: &&&Task| {
                    task.data.volumes.contains(&name) && (task.state != State::Claimed || task.service != *id)
                };
                let writers: Vec<_> = tasks.iter().filter(writes).collect();
                let used = volume.filter(|_| !is_broken("slots")).map_or(0, |volume| volume.used_by(service, slot));
                offer.own_use =
                    offer.own_use.max(if writers.iter().any(|task| is_of_slot(task)) { u64::MAX } else { used });
                offer.any_use = offer.any_use.max(volume.map_or(0, |volume| volume.used()));
                offer.has_blank |= machine.volumes.get(&name).is_some_and(|volume| volume.is_blank);
                offer.volumes.push((name, volume.is_some() || !writers.is_empty()));
            }
            (offer.has_task || offer.has_blank || offer.copies().next().is_some()).then_some(offer)
        };
        nodes.into_iter().filter_map(offer).collect()
    }

    /// The home of one slot. `is_free`: whether no other slot has a copy.
    fn choose(&self, offers: &[Offer], is_free: impl Fn(NodeId, &str) -> bool) -> Home {
        let has_free = |offer: &&Offer| offer.copies().any(|(_, name)| is_free(offer.node, name));
        let candidates: Vec<_> = offers.iter().filter(has_free).collect();
        // The first volume that a machine would have to create, although it has a free copy on another machine.
        let lacks = |offer: &Offer| {
            let mut copies = candidates.iter().flat_map(|other| other.copies().map(|(n, name)| (n, name, other.node)));
            let is_missing = |n: usize| offer.volumes.get(n).is_some_and(|(_, is_there)| !is_there);
            let found = copies.find(|(n, name, node)| is_missing(*n) && is_free(*node, name));
            found.map(|(_, name, node)| Cause::Lacks(name.clone(), node))
        };
        let takes_task = |offer: &Offer| (self.takes_task)(offer.node);
        let order = |offer: &&Offer| {
            (offer.own_use, lacks(offer).is_none(), offer.any_use, takes_task(offer), offer.has_task, offer.node)
        };
        let eligible = candidates.iter().copied().filter(|offer| takes_task(offer));
        let anywhere =
            || Home::Anywhere(offers.iter().filter(|offer| offer.has_blank).map(|offer| offer.node).collect());
        if !self.volumes.is_written {
            let best = eligible.max_by_key(|offer| (offer.has_task, order(offer)));
            return best.map_or_else(anywhere, |offer| Home::Found(offer.node));
        }
        let Some(best) = candidates.iter().copied().max_by_key(order) else { return anywhere() };
        let cause = if takes_task(best) { lacks(best) } else { Some(self.obstacle(best.node)) };
        let Some(cause) = cause else {
            return if best.own_use > 0 { Home::Own(best.node) } else { Home::Found(best.node) };
        };
        if is_broken("waits") {
            return anywhere();
        }
        let is_wanted = matches!(cause, Cause::Drained | Cause::Paused | Cause::Excluded);
        match eligible.filter(|offer| is_wanted && lacks(offer).is_none()).max_by_key(order) {
            Some(other) => Home::Found(other.node),
            None => Home::Waits(Wait {
                node: best.node,
                volumes: best.copies().map(|(_, name)| name.clone()).collect(),
                cause,
            }),
        }
    }

    /// Why a node takes no task.
    fn obstacle(&self, node: NodeId) -> Cause {
        match self.view.nodes.get(&node) {
            None => Cause::Gone,
            Some(node) if node.down_since_ms.is_some() => Cause::Down,
            Some(node) if node.availability == Availability::Drain => Cause::Drained,
            Some(node) if node.availability == Availability::Pause => Cause::Paused,
            Some(node) if !node.is_worker => Cause::Silent,
            Some(_) => Cause::Excluded,
        }
    }

    /// Copies that none of these slots has, although one of them has a volume of that name elsewhere: each with the node, the name, and the
    /// node of that slot. Copies of other services, and of slots that the service had once, are no such ones.
    pub(crate) fn left_behind(&self, slots: &[u32]) -> BTreeMap<(NodeId, String), NodeId> {
        let (tasks, machines) = (self.tasks(), &self.view.storage.machines);
        let offers: Vec<_> = slots.iter().map(|slot| self.offers(*slot, &tasks)).collect();
        let own = offers.iter().map(|offers| offers.iter().filter(|one| one.own_use > 0).max_by_key(|one| one.own_use));
        // A slot that has not started yet may take such a copy.
        let Some(own) = own.collect::<Option<Vec<_>>>() else { return BTreeMap::new() };
        let is_used = |node: NodeId, name: &String| {
            let mut uses = machines.home(node, name).into_iter().flat_map(|volume| &volume.uses);
            uses.any(|one| one.service != self.volumes.service.name || !slots.contains(&one.slot))
                || own.iter().any(|offer| offer.node == node && offer.copies().any(|(_, other)| other == name))
                || tasks.get(&node).into_iter().flatten().any(|task| task.data.volumes.contains(name))
        };
        let mut left = BTreeMap::new();
        for (offers, own) in offers.iter().zip(&own) {
            let copies = offers.iter().flat_map(|offer| offer.copies().map(|(_, name)| (offer.node, name)));
            left.extend(
                copies
                    .filter(|(node, name)| !is_used(*node, name))
                    .map(|(node, name)| ((node, name.clone()), own.node)),
            );
        }
        left
    }
}
