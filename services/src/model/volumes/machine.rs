//! The named volumes of one machine, and which slots have used them. Pure.
//!
//! Stamps order the events of one volume name across machines. A stamp is the wall clock in milliseconds, or else higher than all known
//! stamps of that name: a wrong clock changes no order.

use std::collections::BTreeMap;
use std::ops::Not;

use gossipd::record::NodeId;
use serde::{Deserialize, Serialize};

use super::disks::{Absence, Disks};
use super::folders::HostFolder;
use super::inventory::Mark;
use super::line::Line;
use super::move_seal::MoveSeal;
use super::root_stamp::{Doubt, RootStamp};
use crate::model::json::{is_default, is_zero};

/// Slots that a volume remembers, at most. A job can have thousands.
const USES_MAX: usize = 64;
/// Earlier node ids that a machine remembers, at most.
const FORMER_MAX: usize = 16;
/// Removed volumes that a machine remembers, at most.
const REMOVED_MAX: usize = 64;

/// The last start of a slot's task on a volume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Use {
    /// By name: the home outlives the service.
    pub(crate) service: String,
    pub(crate) slot: u32,
    pub(crate) stamp: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) line: Line,
    /// When the agent saw the end of the task, by its clock; 0: it has not.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) ended: u64,
    /// The slot is new on this volume, and the other nodes have not confirmed that yet. No task has written.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) is_pending: bool,
}

impl Use {
    /// When the agent saw the end of the task, by its clock.
    pub(crate) fn ended_ms(&self) -> Option<u64> {
        (self.ended > 0).then_some(self.ended)
    }

    pub(crate) fn is_of(&self, service: &str, slot: u32) -> bool {
        self.slot == slot && self.service == service
    }
}

/// A volume that the engine no longer has, without evidence of its removal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Missing {
    /// The folder that has it.
    pub(crate) folder: Mark,
    /// The engine lists another volume of that name.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) has_namesake: bool,
    /// These three are the stored form of its [absence](Self::absence). gossipd 0.6.0 reads only the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    doubt: Option<Doubt>,
    #[serde(skip_serializing_if = "Not::not")]
    is_unmounted: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    left_ms: Option<u64>,
}

impl Missing {
    pub(super) fn new(folder: Mark, has_namesake: bool, absence: Option<Absence>) -> Self {
        let plain = Self { folder, has_namesake, ..Self::default() };
        match absence {
            None => plain,
            Some(Absence::Doubtful(doubt)) => Self { doubt: Some(doubt), ..plain },
            Some(Absence::NotMounted) => Self { doubt: Some(Doubt::Empty), is_unmounted: true, ..plain },
            Some(Absence::Left { since_ms }) => Self { doubt: Some(Doubt::Older), left_ms: Some(since_ms), ..plain },
        }
    }

    /// What tells the namesake from the volume, if its folder has the same mark.
    pub(super) const fn absence(self) -> Option<Absence> {
        match self {
            Self { is_unmounted: true, .. } => Some(Absence::NotMounted),
            Self { left_ms: Some(since_ms), .. } => Some(Absence::Left { since_ms }),
            Self { doubt: Some(doubt), .. } => Some(Absence::Doubtful(doubt)),
            _ => None,
        }
    }
}

/// The stored form of a copy. [`state`](super::state) says what it means.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Volume {
    /// When it appeared, or a task last began to write to it.
    pub(crate) stamp: u64,
    /// The oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) uses: Vec<Use>,
    /// The engine has created it for a task that only reads it, or keeps a cache there. It is no home.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) is_blank: bool,
    /// A task is about to create it.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) is_planned: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) missing: Option<Missing>,
    /// Its agent has seen no file in it. Otherwise it may have data.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) is_empty: bool,
    /// See [`Listed::changed`](super::inventory::Listed::changed); 0: it is unknown.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) changed: u64,
    /// See [`Listed::setup`](super::inventory::Listed::setup).
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) setup: u64,
    /// See [`Listed::export`](super::inventory::Listed::export). It stays while the export is not mounted.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) export: u64,
    /// Its `device` leads to a folder of the machine at present, and not to its export.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) is_unmounted: bool,
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) is_of_plugin: bool,
    /// See [`Machines::seal`](super::known::Machines::seal).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) seal: Option<MoveSeal>,
    /// The value of the register that has given it up. A new cluster has no registers.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) given_up: u64,
    /// The stamp of the choice with which its last slot has gone to another machine.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) left: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) root_stamp: Option<RootStamp>,
    /// The last task has started in spite of this doubt about the stamp.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) doubt: Option<Doubt>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) disks: Disks,
}

impl Volume {
    /// The stamp of the last use by a slot.
    pub(crate) fn used_by(&self, service: &str, slot: u32) -> Option<u64> {
        self.uses.iter().find(|used| used.is_of(service, slot)).map(|used| used.stamp)
    }

    /// The stamp of the last use by any slot.
    pub(crate) fn used(&self) -> Option<u64> {
        self.uses.iter().map(|used| used.stamp).max()
    }

    /// The last change of a file, if its agent has looked.
    pub(crate) fn changed_ms(&self) -> Option<u64> {
        (self.changed > 0).then_some(self.changed)
    }

    /// Whether it remembers no further slot without forgetting another slot.
    pub(crate) const fn is_full(&self) -> bool {
        self.uses.len() >= USES_MAX
    }

    /// Whether the engine has a volume of this name, which a task would get.
    pub(crate) fn is_listed(&self) -> bool {
        self.missing.is_none_or(|missing| missing.has_namesake)
    }
}

/// What a task does with a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Usage<'a> {
    /// The task reads, or keeps a cache there.
    Blank,
    /// The task writes, and belongs to a global service.
    Global,
    /// The task writes.
    Slot(Writing<'a>),
}

/// A slot that writes to a volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Writing<'a> {
    pub(crate) service: &'a str,
    pub(crate) slot: u32,
    pub(crate) line: Line,
    /// See [`Use::is_pending`].
    pub(crate) is_pending: bool,
    /// The slot is new on the volume, and takes it over from the slots above this number, which its service no longer has.
    pub(crate) replaces_above: Option<u32>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Machine {
    /// A later description of the machine has a higher version.
    pub(crate) version: u64,
    /// With `os` and `arch`: what templates in the names of volumes can name.
    pub(crate) hostname: String,
    pub(crate) os: String,
    pub(crate) arch: String,
    /// The ids that its node had before it left and joined again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) former: Vec<NodeId>,
    pub(crate) volumes: BTreeMap<String, Volume>,
    /// The folder in which the engine has its volumes at present.
    #[serde(skip_serializing_if = "is_zero")]
    pub(crate) folder: Mark,
    /// The uses of volumes that were removed. Without them, an older copy would be the last copy of a slot.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) removed: BTreeMap<String, Vec<Use>>,
    /// See [`Inventory::devices`](super::inventory::Inventory::devices).
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) devices: BTreeMap<String, u64>,
    /// By their paths.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) folders: BTreeMap<String, HostFolder>,
}

impl Machine {
    /// Whether other nodes have to remember this machine while it is away.
    pub(crate) fn has_records(&self) -> bool {
        !self.volumes.is_empty()
            || !self.removed.is_empty()
            || self.folders.values().any(|folder| !folder.uses.is_empty() || folder.has_files)
    }

    /// Drops what no agent keeps of its machine, the oldest first. The planner's work grows with it.
    pub(super) fn limit(&mut self) {
        let present = self.volumes.values_mut().map(|volume| &mut volume.uses);
        present.chain(self.removed.values_mut()).for_each(|uses| _ = uses.drain(..uses.len().saturating_sub(USES_MAX)));
        self.former.drain(..self.former.len().saturating_sub(FORMER_MAX));
        self.volumes.values_mut().for_each(|volume| volume.disks.limit());
        self.folders.values_mut().for_each(HostFolder::limit);
        self.volumes
            .values_mut()
            .flat_map(|volume| &mut volume.seal)
            .for_each(|seal| seal.slots.truncate(2 * USES_MAX));
    }

    /// The engine has told of the removal of a volume.
    pub(crate) fn remove(&mut self, name: &str) {
        if self.volumes.get(name).is_some_and(|volume| volume.missing.is_none()) {
            self.drop_volume(name);
        }
    }

    fn drop_volume(&mut self, name: &str) {
        if let Some((name, volume)) = self.volumes.remove_entry(name) {
            self.remember_removed(name, volume.uses);
        }
    }

    pub(super) fn remember_removed(&mut self, name: String, mut uses: Vec<Use>) {
        uses.retain(|used| !used.is_pending);
        if uses.is_empty() {
            return;
        }
        let known = self.removed.entry(name).or_default();
        known.retain(|old| !uses.iter().any(|new| new.is_of(&old.service, old.slot)));
        known.append(&mut uses);
        known.drain(..known.len().saturating_sub(USES_MAX));
        let oldest = self.removed.iter().min_by_key(|(_, uses)| uses.iter().map(|used| used.stamp).max());
        if let Some(name) = oldest.filter(|_| self.removed.len() > REMOVED_MAX).map(|(name, _)| name.clone()) {
            self.removed.remove(&name);
        }
    }

    /// A task mounts a volume, which the engine creates if it has none. A slot gets here with a missing volume only if an operator has given
    /// that volume up, or has chosen its namesake.
    pub(crate) fn mount(&mut self, name: &str, usage: Usage<'_>, stamp: u64) {
        let (mut is_planned, mut disks) = (true, Disks::default());
        if let (Usage::Slot(_), Some(former @ Volume { missing: Some(missing), .. })) = (usage, self.volumes.get(name))
        {
            (is_planned, disks) = (!missing.has_namesake, former.disks.leave(stamp));
            self.drop_volume(name);
        }
        let blank = || Volume { stamp, is_blank: true, is_planned, disks, ..Volume::default() };
        let volume = self.volumes.entry(name.to_owned()).or_insert_with(blank);
        if usage == Usage::Blank || volume.missing.is_some() {
            return;
        }
        (volume.stamp, volume.is_blank) = (volume.stamp.max(stamp), false);
        (volume.is_empty, volume.changed) = (false, 0);
        (volume.doubt, volume.disks.replaced) = (None, None);
        if let Usage::Slot(Writing { service, slot, line, is_pending, replaces_above }) = usage {
            let stays = |other: u32| other != slot && replaces_above.is_none_or(|last| other <= last);
            volume.uses.retain(|used| used.service != service || stays(used.slot));
            volume.uses.push(Use { service: service.to_owned(), slot, stamp, line, ended: 0, is_pending });
            volume.uses.drain(..volume.uses.len().saturating_sub(USES_MAX));
        }
    }

    /// The other nodes know that a slot is new on these volumes. Its task may write now.
    pub(crate) fn confirm(&mut self, names: &[String], service: &str, slot: u32) {
        for name in names {
            let uses = self.volumes.get_mut(name).into_iter().flat_map(|volume| &mut volume.uses);
            uses.filter(|used| used.is_of(service, slot)).for_each(|used| used.is_pending = false);
        }
    }

    /// Notes the end of tasks. `runs`: whether a slot has a task on a volume. Returns whether a task has ended.
    pub(crate) fn note_ends(&mut self, runs: impl Fn(&str, &Use) -> bool, now_ms: u64) -> bool {
        let present = self.volumes.iter_mut().map(|(name, volume)| (name, &mut volume.uses));
        let mut has_ended = false;
        for (name, uses) in present.chain(&mut self.removed) {
            for one in uses.iter_mut().filter(|used| used.ended == 0 && !runs(name, used)) {
                (one.ended, has_ended) = (now_ms, true);
            }
        }
        has_ended
    }

    /// The homes in this description that another description of the machine neither has, nor can have seen removed. The other description
    /// is from a backup then, or from a new disk under the same node id.
    pub(crate) fn homes_unknown_to<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = (&'a String, &'a Volume)> {
        let is_known = |name: &String| {
            other.volumes.get(name).is_some_and(|volume| !volume.uses.is_empty()) || other.removed.contains_key(name)
        };
        let volumes = self.is_forgotten_by(other).then_some(&self.volumes).into_iter().flatten();
        volumes.filter(move |(name, volume)| volume.uses.iter().any(|used| !used.is_pending) && !is_known(name))
    }

    /// The same for folders of the host.
    pub(crate) fn folders_unknown_to<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = (&'a String, &'a HostFolder)> {
        let is_known = |path: &String| other.folders.get(path).is_some_and(|folder| !folder.uses.is_empty());
        let folders = self.is_forgotten_by(other).then_some(&self.folders).into_iter().flatten();
        folders.filter(move |(path, folder)| {
            folder.is_kept() && folder.uses.iter().any(|used| !used.is_pending) && !is_known(path)
        })
    }

    const fn is_forgotten_by(&self, other: &Self) -> bool {
        self.folder != 0 && (other.version < self.version || other.folder != 0 && other.folder != self.folder)
    }

    /// Takes the homes that other nodes remember of this machine, as missing volumes. Returns whether there were any.
    pub(crate) fn recall(&mut self, remembered: &Self) -> bool {
        let missing = |(name, volume): (&String, &Volume)| {
            let folder = volume.missing.map_or(remembered.folder, |missing| missing.folder);
            let has_namesake = self.volumes.get(name).is_some_and(Volume::is_listed);
            let missing = Some(Missing::new(folder, has_namesake, None));
            (name.clone(), Volume { missing, is_empty: false, ..volume.clone() })
        };
        let mut homes: BTreeMap<_, _> = remembered.homes_unknown_to(self).map(missing).collect();
        let folders = remembered.folders_unknown_to(self).map(|(path, folder)| (path.clone(), folder.clone()));
        let mut folders: BTreeMap<_, _> = folders.collect();
        let has_any = !homes.is_empty() || !folders.is_empty();
        self.folders.append(&mut folders);
        self.volumes.append(&mut homes);
        has_any
    }

    /// The stored seals, by volume. Their moves may be decided by now.
    pub(crate) fn seals(&self) -> impl Iterator<Item = (&String, &MoveSeal)> {
        self.volumes.iter().filter_map(|(name, volume)| Some((name, volume.seal.as_ref()?)))
    }

    pub(crate) fn set_seal(&mut self, name: &str, seal: MoveSeal) {
        if let Some(volume) = self.volumes.get_mut(name) {
            volume.seal = Some(seal);
        }
    }

    pub(crate) fn remove_seals(&mut self, is_decided: impl Fn(&str, &MoveSeal) -> bool) {
        self.volumes.iter_mut().for_each(|(name, volume)| _ = volume.seal.take_if(|seal| is_decided(name, seal)));
    }

    /// The node of this machine has a new id.
    pub(crate) fn joined_again(&mut self, former: NodeId) {
        self.former.push(former);
        self.former.drain(..self.former.len().saturating_sub(FORMER_MAX));
    }

    /// This machine is in another cluster now. Its homes count there only for slots that have never run there.
    pub(crate) fn changed_cluster(&mut self) {
        self.former.clear();
        let uses = self.volumes.values_mut().map(|volume| &mut volume.uses).chain(self.removed.values_mut());
        uses.flatten().for_each(|used| used.line = Line::Foreign);
        self.folders.values_mut().flat_map(|folder| &mut folder.uses).for_each(|used| used.stamp = 1);
    }

    /// The disk of this machine is a copy of that of another member. The volumes of the other member are the homes.
    pub(crate) fn disown(&mut self) {
        self.former.clear();
        self.removed.clear();
        self.folders.values_mut().for_each(|folder| folder.uses.clear());
        self.volumes.values_mut().for_each(|volume| (volume.uses, volume.seal) = (Vec::new(), None));
    }
}

#[cfg(test)]
#[path = "machine_tests.rs"]
mod tests;
