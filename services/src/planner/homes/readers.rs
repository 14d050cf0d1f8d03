//! What a slot needs for a volume that it only reads: the section "3. A reader reads what the writer wrote" of `docs/volume-rules.md`.

use std::collections::BTreeSet;

use gossipd::record::NodeId;

use super::{Place, Search, Slots, Unread, User, Wait};
use crate::model::mutants::Mutant;
use crate::model::task::State;
use crate::model::volumes::state::CopyState;

/// Slots of a writer whose names are compared, at most. A job can have thousands.
const SLOTS_MAX: usize = 256;

/// A volume that another service writes.
#[derive(Debug)]
pub(super) struct Reading {
    pub(super) writer: String,
    pub(super) volume: String,
    pub(super) label: String,
    /// The copies of its writers. None: a writer is being placed.
    pub(super) copies: Vec<Place>,
}

impl Reading {
    pub(super) fn has(&self, node: NodeId) -> bool {
        self.copies.iter().any(|(other, _)| *other == node)
    }

    pub(super) fn wait(&self, why: Unread) -> Wait {
        Wait::Reader { writer: self.writer.clone(), volume: self.volume.clone(), label: self.label.clone(), why }
    }
}

impl User {
    /// The source and the slot with which it writes a volume.
    pub(super) fn writes(&self, name: &str) -> Option<(&str, u32)> {
        self.volumes.written.iter().find_map(|source| {
            let mut slots = self.slots.all().take(if source.contains("{{") { SLOTS_MAX } else { 1 });
            Some((source.as_str(), slots.find(|slot| self.volumes.plain_name(source, *slot) == name)?))
        })
    }
}

impl<'a> Search<'a> {
    /// Whether the rule holds for any of these slots.
    pub(super) fn has_writer(&self, slots: &[u32]) -> bool {
        slots.iter().any(|slot| !self.readings(*slot).is_empty())
    }

    /// The volumes that a slot reads, and whose writers have a copy or are being placed.
    pub(super) fn readings(&self, slot: u32) -> Vec<Reading> {
        let reading = |source: &String| {
            let (all, volume) = (self.copies(source, slot), self.volumes.plain_name(source, slot));
            let copies: Vec<_> = all.iter().filter(|copy| copy.writer().is_some()).map(|copy| copy.place()).collect();
            let placed = || self.others().find(|user| self.is_being_placed(user, &volume));
            let writer = all.iter().find_map(|copy| copy.writer()).or_else(|| Some(&placed()?.volumes.service.name))?;
            Some(Reading { writer: writer.to_owned(), volume, label: self.volumes.label_without(source), copies })
        };
        self.volumes.read.iter().filter(|_| !Mutant::ReadsAnywhere.is_active()).filter_map(reading).collect()
    }

    /// Whether a service that has no copy of a volume is about to write it. Services that wait for each other begin together instead
    /// ([`partners`](super::partners)).
    fn is_being_placed(&self, user: &'a User, name: &str) -> bool {
        let Some((source, slot)) = user.writes(name) else { return false };
        let will_run = match user.slots {
            Slots::Global => !user.eligible.is_empty(),
            Slots::Replicas(0) | Slots::Job(0) => false,
            _ => user.runs_on || user.volumes.last(self.machines(), source, slot).is_none(),
        };
        will_run && !self.waits_for_this_service(user)
    }

    /// Whether a service reads what this service writes, directly or through other services.
    fn waits_for_this_service(&self, user: &'a User) -> bool {
        let (mut seen, mut next) = (BTreeSet::from([&user.volumes.service.id]), vec![user]);
        while let Some(User { volumes, slots, .. }) = next.pop() {
            let names = volumes.plain_names(&volumes.read, slots.all().start);
            let writers =
                self.view.storage.users.iter().filter(|other| names.iter().any(|name| other.writes(name).is_some()));
            next.extend(writers.filter(|other| *slots != Slots::Global && seen.insert(&other.volumes.service.id)));
        }
        seen.contains(&self.service.id)
    }

    /// Whether a slot that has run on a node goes on reading the copy there, apart from the writer.
    pub(super) fn keeps_reading(&self, reading: &Reading, node: NodeId) -> bool {
        match self.machines().state(node, &reading.volume) {
            // The copy is given up or moved: the slot would serve old files for good.
            Some(CopyState::GivenUp { .. }) => false,
            // A backup job would save a copy that no task writes.
            _ if self.service.job.is_some() => false,
            // An upgrade moves no reader whose spec is from before rule 3.
            _ if self.volumes.may_read_apart => true,
            // A filled copy: rsync may keep a copy on each node, and all readers would gather on one.
            _ => self.machines().is_filled_by_hand(node, &reading.volume),
        }
    }

    /// The node of the last task of a slot.
    pub(super) fn former_node(&self, slot: u32) -> Option<NodeId> {
        let tasks = self.view.tasks.of_service(&self.service.id).filter(|task| task.slot == slot);
        let started = tasks.filter(|task| task.state != State::Claimed);
        started.max_by_key(|task| (task.created_ms, &task.id)).map(|task| task.node)
    }

    /// Whether a slot has a task on a node that has started.
    pub(super) fn runs_on(&self, slot: u32, node: NodeId) -> bool {
        self.tasks_on(node).any(|task| task.service == self.service.id && task.slot == slot && task.state.has_begun())
    }
}
