//! The copies of a volume on all machines, and which slots of other services have them.

use std::collections::BTreeSet;

use gossipd::record::NodeId;

use super::{Place, Search, Slots, User};
use crate::model::task::State;
use crate::model::volumes::lines::Fate;
use crate::model::volumes::machine::{Machine, Volume};
use crate::planner::plan::Task;

/// A slot that keeps its data in a copy, or is about to.
#[derive(Debug, Clone)]
pub(super) struct Holder<'a> {
    pub(super) service: &'a str,
    pub(super) slot: u32,
    /// It has only claimed the node, with a task of this id.
    pub(super) claim: Option<&'a str>,
}

#[derive(Debug, Clone)]
pub(super) struct Copy<'a> {
    pub(super) node: NodeId,
    pub(super) name: String,
    /// None: a task is about to create it.
    pub(super) volume: Option<&'a Volume>,
    pub(super) is_given_up: bool,
    /// Its agent runs, and sees no file in it.
    pub(super) is_empty: bool,
    /// The slots of other services that have it. For a job, also its own slots: they share their copies one after the other.
    pub(super) holders: Vec<Holder<'a>>,
}

impl Copy<'_> {
    pub(super) fn place(&self) -> Place {
        (self.node, self.name.clone())
    }

    pub(super) fn is_blank(&self) -> bool {
        self.volume.is_some_and(|volume| volume.is_blank)
    }

    pub(super) const fn is_held(&self) -> bool {
        !self.holders.is_empty()
    }

    /// The writer that has it for certain.
    pub(super) fn writer(&self) -> Option<&str> {
        self.holders.iter().find(|holder| holder.claim.is_none()).map(|holder| holder.service)
    }

    /// Whether a task must not create its volume on this node: it would find data that was given up, or hide a copy that is missing.
    pub(super) fn is_in_the_way(&self) -> bool {
        let is_missing = self.volume.is_some_and(|volume| volume.missing.is_some() && !volume.is_blank);
        if self.is_given_up { self.has_files() } else { is_missing }
    }

    /// Whether a task that starts on its node would find files there.
    pub(super) fn has_files(&self) -> bool {
        !self.is_empty && self.volume.is_none_or(Volume::is_listed)
    }
}

impl<'a> Search<'a> {
    /// The other services with volumes.
    pub(super) fn others(&self) -> impl Iterator<Item = &'a User> + use<'a> {
        let own = &self.service.id;
        self.view.storage.users.iter().filter(move |user| user.volumes.service.id != *own)
    }

    /// Whether a node meets the constraints. The labels of a machine that is no member are unknown.
    pub(super) fn meets(&self, node: NodeId) -> bool {
        self.service.eligible.contains(&node) || !self.view.nodes.contains_key(&node)
    }

    /// The copies of a volume of a slot.
    pub(super) fn copies(&self, source: &str, slot: u32) -> Vec<Copy<'a>> {
        let nodes: BTreeSet<_> =
            self.machines().iter().map(|(node, _)| node).chain(self.tasks.keys().copied()).collect();
        let (name_on, unknown) = (self.volumes.names(source, slot), Machine::default());
        let copy = |node: NodeId| {
            let name = name_on(node, self.machines().get(node).unwrap_or(&unknown));
            let (volume, is_given_up) = (self.machines().volume(node, &name), self.machines().is_given_up(node, &name));
            let is_watched = self.view.is_up(node) && self.view.nodes.get(&node).is_some_and(|node| node.is_worker);
            let is_empty = is_watched && volume.is_some_and(|volume| volume.is_empty);
            let holders = if is_given_up { Vec::new() } else { self.holders(node, &name) };
            (volume.is_some() || !holders.is_empty()).then_some(Copy {
                node,
                name,
                volume,
                is_given_up,
                is_empty,
                holders,
            })
        };
        nodes.into_iter().filter_map(copy).collect()
    }

    fn holders(&self, node: NodeId, name: &str) -> Vec<Holder<'a>> {
        let (machines, unknown) = (self.machines(), Machine::default());
        let machine = machines.get(node).unwrap_or(&unknown);
        let source = |user: &'a User, slot| {
            user.volumes.written.iter().find(|source| user.volumes.name(source, slot, node, machine) == name)
        };
        // The node of the copy that a slot has, by its records.
        let own = |user: &'a User, slot| {
            let last = user.volumes.last(machines, source(user, slot)?, slot)?;
            (last.fate == Fate::Kept).then_some(last.node)
        };
        let is_job = self.service.job.is_some();
        let users =
            || self.view.storage.users.iter().filter(|user| is_job || user.volumes.service.id != self.service.id);
        let recorded = machines.uses(node, name).filter_map(|used| {
            let user = users().find(|user| user.volumes.service.name == used.service)?;
            let holds = user.slots.all().contains(&used.slot) && own(user, used.slot) == Some(node);
            holds.then_some(Holder { service: &used.service, slot: used.slot, claim: None })
        });
        let is_written = machines.volume(node, name).is_some_and(|volume| !volume.is_blank);
        let global = self.others().filter(|user| user.slots == Slots::Global && user.eligible.contains(&node));
        let global = global.filter(|user| is_written && source(user, 0).is_some());
        let global = global.map(|user| Holder { service: &user.volumes.service.name, slot: 0, claim: None });
        let of_task = |task: &'a Task| {
            let user = self.others().find(|user| user.volumes.service.id == task.service)?;
            let is_new = task.data.volumes.iter().any(|one| one == name) && own(user, task.slot).is_none();
            let claim = (task.state == State::Claimed).then_some(task.id.as_str());
            is_new.then_some(Holder { service: &user.volumes.service.name, slot: task.slot, claim })
        };
        recorded.chain(global).chain(self.tasks_on(node).filter_map(of_task)).collect()
    }
}
