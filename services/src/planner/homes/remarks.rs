//! What an operator has to know about the volumes of a service whose tasks do not wait.

use std::collections::BTreeSet;

use gossipd::record::NodeId;

use super::readers::Reading;
use super::writers::SlotData;
use super::{Place, Search};
use crate::model::volumes::lines::Fate;
use crate::model::volumes::machine::Volume;
use crate::model::volumes::root::Disk;
use crate::model::volumes::root_stamp::Doubt;
use crate::model::volumes::state::{CopyState, OnDisk};
use crate::planner::plan::Task;

/// A remark about a slot and a copy.
pub(crate) type SlotRemark = (u32, Place, Remark);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Remark {
    /// The slot has its data on `home`. The copy has data of that name, too, and no slot uses it.
    OtherCopy { home: NodeId },
    /// The task runs on the copy, but the next task will not start there.
    NotOwn,
    /// The task has started on its home, although that lacks what the last task has written.
    Doubtful(Doubt),
    /// The task has started on its home, which is on another disk than before.
    OtherDisk { now: Disk, before: Disk },
    /// The task runs on one of two disks with this file system.
    Twin(Disk),
    /// The task runs on `node`, and does not read the copy, which `writer` writes.
    ReadsApart { node: NodeId, writer: String, label: String },
}

/// What was unusual about the folder of a home when its last task started.
fn of_last_start(Volume { doubt, disks, .. }: &Volume) -> Option<Remark> {
    let changed = disks.folder.as_ref().zip(disks.replaced.as_ref());
    let changed =
        changed.map(|(folder, before)| Remark::OtherDisk { now: folder.disk.clone(), before: before.clone() });
    changed.or(doubt.map(Remark::Doubtful))
}

fn of_twin(volume: &Volume) -> Option<Remark> {
    let folder = volume.disks.folder.as_ref()?;
    volume.has_twin().then(|| Remark::Twin(folder.disk.clone()))
}

impl Search<'_> {
    /// The remarks about these slots, which are all that the service wants.
    pub(crate) fn remarks(&self, slots: &[u32]) -> Vec<SlotRemark> {
        let mut remarks = Vec::new();
        for source in self.volumes.written.iter().filter(|_| self.service.job.is_none()) {
            remarks.extend(self.other_copies(source, slots));
        }
        let own = self.view.tasks.of_service(&self.service.id).filter(|task| slots.contains(&task.slot));
        for task in own.filter(|task| task.state.has_begun() && self.view.is_up(task.node)) {
            remarks.extend(self.lost_copy(task).map(|copy| (task.slot, copy, Remark::NotOwn)));
            for name in &task.data.volumes {
                let Some(volume) = self.machines().volume(task.node, name) else { continue };
                for remark in of_last_start(volume).into_iter().chain(of_twin(volume)) {
                    remarks.push((task.slot, (task.node, name.clone()), remark));
                }
            }
            // A task whose update waits for the volume does not read it yet.
            let is_apart = |reading: &Reading| {
                !reading.has(task.node) && self.machines().volume(task.node, &reading.volume).is_some()
            };
            for Reading { writer, label, copies, .. } in self.readings(task.slot).into_iter().filter(is_apart) {
                let remark = Remark::ReadsApart { node: task.node, writer, label };
                remarks.extend(copies.into_iter().next().map(|copy| (task.slot, copy, remark)));
            }
        }
        remarks
    }

    fn other_copies(&self, source: &str, slots: &[u32]) -> Vec<SlotRemark> {
        let own = |slot: &u32| {
            if let SlotData::Own(place) = self.slot_data(source, *slot) { Some((*slot, place)) } else { None }
        };
        // A slot that has no copy yet may take such a copy, or waits and names it.
        let Some(own) = slots.iter().map(own).collect::<Option<Vec<_>>>() else { return Vec::new() };
        let mut named: BTreeSet<_> = own.iter().map(|(_, place)| place.clone()).collect();
        let (mut names, mut remarks) = (BTreeSet::new(), Vec::new());
        for (slot, (home, _)) in own.iter().filter(|(_, (_, name))| names.insert(name)) {
            for copy in self.copies(source, *slot).into_iter().filter(|copy| !copy.is_held()) {
                // The announced state counts here: a node that goes down with an empty volume deserves no finding.
                let has_data = match self.machines().state(copy.node, &copy.name) {
                    Some(CopyState::Kept { disk, .. }) => {
                        matches!(disk, OnDisk::Data | OnDisk::Unmounted | OnDisk::Missing { was_planned: false, .. })
                    }
                    _ => false,
                };
                // `forget` refuses a volume that a cache or an ending task writes.
                let is_written = self.tasks_on(copy.node).any(|task| task.data.volumes.contains(&copy.name));
                if has_data && !is_written && named.insert(copy.place()) {
                    remarks.push((*slot, copy.place(), Remark::OtherCopy { home: *home }));
                }
            }
        }
        remarks
    }

    /// The volume of a task that is not the copy of its slot, although the slot has no other copy.
    fn lost_copy(&self, task: &Task) -> Option<Place> {
        self.volumes.written.iter().find_map(|source| {
            let (name, last) =
                (self.name(source, task.slot, task.node), self.volumes.last(self.machines(), source, task.slot)?);
            let is_known = self
                .machines()
                .volume(task.node, &name)
                .is_some_and(|volume| volume.used_by(&last.used.service, task.slot).is_some());
            (last.fate != Fate::Kept && is_known && task.data.volumes.contains(&name)).then_some((task.node, name))
        })
    }

    /// The volumes that the service does not get, as other services have them on nodes that its constraints exclude: each with such a service.
    pub(crate) fn kept_apart(&self, slot: u32) -> Vec<(Place, String)> {
        let apart = |source: &String| {
            let copies = self.copies(source, slot);
            let mut with_data = copies.iter().filter(|copy| {
                copy.is_held() || matches!(copy.state, CopyState::Kept { disk, .. } if disk.shows_files())
            });
            let is_apart = with_data.all(|copy| copy.is_held() && !self.meets(copy.node));
            copies
                .iter()
                .find_map(|copy| Some((copy.place(), copy.holders.first()?.service.to_owned())))
                .filter(|_| is_apart)
        };
        self.volumes.written.iter().filter_map(apart).collect()
    }
}
