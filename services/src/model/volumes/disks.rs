//! Whether the folder behind a volume has the data of its last task: the section "How a disk is recognised" of `docs/volumes.md`. Pure.
//!
//! The engine's list cannot tell, as a name stays listed while its disk is not mounted. So the agent records on which disk each home is,
//! and compares that with what the kernel says. `listing.txt` has a row for each rule.
//!
//! The volume has no marker file, as `initdb` refuses such a folder. It has no extended attribute either: backups fail on it, and a folder
//! without it may be a restore or stray data.

use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::root::{Disk, Root};
use super::root_stamp::{Doubt, RootStamp};
use crate::model::mutants::Mutant;

/// Other disks that a home remembers, at most. Some machines get a new file system with each boot.
const OTHERS_MAX: usize = 8;

/// Why tasks wait, although the engine lists the name of their home.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Absence {
    /// The folder lies below the mount point of its disk, where nothing is mounted.
    NotMounted,
    /// The folder is on a disk that the home has left at this time.
    Left { since_ms: u64 },
    /// The folder is on another disk, and is empty or has an earlier stamp.
    Doubtful(Doubt),
}

/// The folder of a home, as the agent has last seen it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Folder {
    pub(crate) path: String,
    pub(crate) disk: Disk,
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) had_files: bool,
    /// See [`FileSystem::has_twin`](super::root::FileSystem::has_twin). Nothing tells which of the two disks has the later data.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) has_twin: bool,
}

/// A further disk that has been behind the name of a home.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Other {
    /// See [`Disk::id`].
    id: String,
    /// When a task has first started on another disk. None: no task has started since this disk was seen, so it may be an exact copy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    left_ms: Option<u64>,
}

/// The disks of one home.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Disks {
    /// None: the agent has not seen the right folder yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) folder: Option<Folder>,
    /// The oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    others: Vec<Other>,
    /// The disk that the home had until the last task started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) replaced: Option<Disk>,
}

impl Disks {
    /// Why no task may start on this folder. `stamp`: the record of gossipd 0.6.0.
    pub(crate) fn absence(&self, stamp: Option<RootStamp>, root: &Root) -> Option<Absence> {
        let Some(Folder { disk, had_files, .. }) = &self.folder else {
            return stamp?.obstacle(root).map(Absence::Doubtful);
        };
        let left_ms = self.others.iter().find(|other| Some(&other.id) == root.disk.id.as_ref());
        // Otherwise the disk was formatted anew, as the scratch disk of a cloud is at each boot. The device alone does not tell that.
        let is_elsewhere = root.disk.mount != disk.mount || root.attached.may_have(disk);
        match left_ms.and_then(|other| other.left_ms) {
            _ if Mutant::IgnoresMounts.is_active() => None,
            // Files prove nothing here: a cron job has made them, or they are from before the disk.
            _ if root.is_below_unused(&disk.point) => Some(Absence::NotMounted),
            // Only an operator empties the folder on its disk, or mounts a tmpfs there.
            _ if disk.is(&root.disk) || root.is_in_memory => None,
            _ if is_elsewhere && *had_files && !root.has_files => Some(Absence::Doubtful(Doubt::Empty)),
            // The task would lose what it has written since.
            Some(since_ms) => Some(Absence::Left { since_ms }),
            // The home has left this disk before the upgrade.
            None if stamp.is_some_and(|stamp| stamp.doubt(root) == Some(Doubt::Older)) => {
                Some(Absence::Doubtful(Doubt::Older))
            }
            // An operator has copied or restored the data.
            None => None,
        }
    }

    /// Whether the disk of the home is there. `root`: what is at the recorded path.
    pub(super) fn is_present(&self, root: Option<&Root>) -> Option<bool> {
        let Folder { disk, .. } = self.folder.as_ref()?;
        Some(root.is_some_and(|root| disk.is(&root.disk) && !root.is_below_unused(&disk.point)))
    }

    /// Takes a look at a folder without an [absence](Self::absence). The home changes its disk only when a task starts.
    pub(super) fn see(&mut self, stamp: Option<RootStamp>, root: &Root) {
        let is_right = match &self.folder {
            Some(folder) => folder.disk.is(&root.disk),
            None => stamp.is_none_or(|stamp| stamp.is_of(root)),
        };
        match is_right {
            _ if root.is_in_memory => {}
            true => self.record(root),
            false => self.note_other(&root.disk),
        }
    }

    /// Completes a record of gossipd 0.7.0 whose disk is attached, but not mounted.
    pub(super) fn find_uuid(&mut self, root: &Root) {
        if let Some(Folder { disk, .. }) = &mut self.folder
            && let Some(system) = root.attached.find(disk)
        {
            disk.uuid = Some(system.uuid.clone());
        }
    }

    /// A task starts on a folder without an [absence](Self::absence).
    pub(super) fn start_on(&mut self, root: &Root, now_ms: u64) {
        if root.is_in_memory {
            return;
        }
        if let Some(Folder { disk, had_files, .. }) = self.folder.take_if(|folder| !folder.disk.is(&root.disk)) {
            self.note_other(&disk);
            // A volume that has always been empty has nothing to lose.
            if disk.id.is_some() && root.disk.id.is_some() && (had_files || root.has_files) {
                self.replaced = Some(disk);
            }
        }
        self.record(root);
        self.others.iter_mut().for_each(|other| _ = other.left_ms.get_or_insert(now_ms));
    }

    /// An operator has accepted the folder that is there, or has given the home up. Returns the record for that folder.
    pub(super) fn leave(&self, now_ms: u64) -> Self {
        let mut next = Self { others: self.others.clone(), ..Self::default() };
        self.folder.iter().for_each(|folder| next.note_other(&folder.disk));
        next.others.iter_mut().for_each(|other| _ = other.left_ms.get_or_insert(now_ms));
        next
    }

    /// The record for the way back, with this id and count. An empty home has none: 0.6.0 would take it for a new folder.
    pub(super) fn stamp(&self, id: u64, count: u64) -> Option<RootStamp> {
        self.folder.as_ref().filter(|folder| folder.had_files).map(|folder| RootStamp {
            id,
            count,
            mount: folder.disk.mount,
        })
    }

    fn record(&mut self, root: &Root) {
        // The UUID may be unknown for a moment, and so may the other disks.
        let before = self.folder.take().unwrap_or_default();
        let id = root.disk.id.clone().or(before.disk.id);
        self.others.retain(|other| Some(&other.id) != id.as_ref());
        let disk = Disk { id, uuid: root.disk.uuid.clone().or(before.disk.uuid), ..root.disk.clone() };
        let has_twin =
            root.attached.find(&disk).map_or(root.attached.is_unknown && before.has_twin, |own| own.has_twin);
        self.folder = Some(Folder { path: root.path.clone(), disk, had_files: root.has_files, has_twin });
    }

    fn note_other(&mut self, disk: &Disk) {
        if let Some(id) = disk.id.clone().filter(|id| self.others.iter().all(|other| other.id != *id)) {
            self.others.push(Other { id, left_ms: None });
            self.limit();
        }
    }

    pub(super) fn limit(&mut self) {
        self.others.drain(..self.others.len().saturating_sub(OTHERS_MAX));
    }
}
