//! The copies of a volume on all machines, and which slots of other services have them.

use std::collections::BTreeSet;

use gossipd::record::NodeId;

use super::{Place, Search, Slots, User};
use crate::model::task::State;
use crate::model::volumes::lines::Fate;
use crate::model::volumes::machine::{Machine, Volume};
use crate::model::volumes::state::{CopyState, OnDisk};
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
    /// A copy is empty only while its agent runs.
    pub(super) state: CopyState<'a>,
    /// The slots of other services that have it. For a job, also its own slots: they share their copies one after the other.
    pub(super) holders: Vec<Holder<'a>>,
}

impl Copy<'_> {
    pub(super) fn place(&self) -> Place {
        (self.node, self.name.clone())
    }

    /// Whether it may have the data of a slot.
    pub(super) fn may_have_data(&self) -> bool {
        matches!(self.state, CopyState::Kept { disk, .. } if disk != OnDisk::Empty)
    }

    pub(super) const fn is_held(&self) -> bool {
        !self.holders.is_empty()
    }

    /// The writer that has it for certain.
    pub(super) fn writer(&self) -> Option<&str> {
        self.holders.iter().find(|holder| holder.claim.is_none()).map(|holder| holder.service)
    }

    /// Whether a task that starts empty must avoid its node.
    pub(super) const fn is_in_the_way(&self) -> bool {
        match self.state {
            // Rule 2: the task would serve the data that an operator has given up.
            CopyState::GivenUp { disk, .. } => disk.shows_files(),
            // The same rule: the new volume would vanish, with its rows, when the disk of the missing copy is mounted.
            CopyState::Kept { disk, .. } => disk.is_missing(),
            CopyState::Blank { .. } => false,
        }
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
            let volume = self.machines().volume(node, &name);
            let mut state = match volume {
                Some(volume) => self.machines().classify(node, &name, volume),
                None if !self.tasks.contains_key(&node) || self.machines().is_given_up(node, &name) => return None,
                // The record of a task can arrive before the announcement of its volume.
                None => CopyState::Kept { disk: OnDisk::Planned, seal: None },
            };
            // Rule 2: an operator may have filled the volume since its agent has last looked.
            let is_watched = self.view.is_up(node) && self.view.nodes.get(&node).is_some_and(|node| node.is_worker);
            let (CopyState::Kept { disk, .. } | CopyState::Blank { disk } | CopyState::GivenUp { disk, .. }) =
                &mut state;
            if *disk == OnDisk::Empty && !is_watched {
                *disk = OnDisk::Data;
            }
            let holders =
                if matches!(state, CopyState::GivenUp { .. }) { Vec::new() } else { self.holders(node, &name) };
            (volume.is_some() || !holders.is_empty()).then_some(Copy { node, name, volume, state, holders })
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
        // Global services record no uses.
        let is_written = machines.home(node, name).is_some();
        let global = self.others().filter(|user| user.slots == Slots::Global && user.eligible.contains(&node));
        let global = global.filter(|user| is_written && source(user, 0).is_some());
        let global = global.map(|user| Holder { service: &user.volumes.service.name, slot: 0, claim: None });
        let of_task = |task: &'a Task| {
            let user = self.others().find(|user| user.volumes.service.id == task.service)?;
            let is_new = task.data.volumes.iter().any(|volume| volume == name) && own(user, task.slot).is_none();
            let claim = (task.state == State::Claimed).then_some(task.id.as_str());
            is_new.then_some(Holder { service: &user.volumes.service.name, slot: task.slot, claim })
        };
        recorded.chain(global).chain(self.tasks_on(node).filter_map(of_task)).collect()
    }
}
