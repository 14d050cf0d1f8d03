//! Whether the folder behind a volume has the data of its last task: the section "How a disk is recognised" of `docs/volume-rules.md`. Pure.
//!
//! The engine's list cannot tell, as a name stays listed while its disk is not mounted. So the agent records on which disk each home is,
//! and compares that with what the kernel says. `listing.txt` has a row for each rule.
//!
//! | when | step |
//! |---|---|
//! | before a task starts | [`Disks::absence`] decides whether it has to wait |
//! | at each look at a folder that is not absent | [`Disks::see`] keeps the record up to date, and changes no disk |
//! | a task starts | [`Disks::start_on`] makes the present disk the disk of the home |
//! | an operator chooses or gives up the copy | [`Disks::leave`] forgets the disk, but not that the home has left it |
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

impl Folder {
    /// Whether the recorded disk may still exist, although `root` is on another disk. Otherwise the disk was formatted anew, as the scratch
    /// disk of a cloud is at each boot. The same mount alone does not tell that, as devices can swap their names.
    fn may_be_elsewhere(&self, root: &Root) -> bool {
        root.disk.mount != self.disk.mount || root.attached.may_have(&self.disk)
    }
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
    /// Why no task may start on this folder. The first rule that fits decides. `stamp`: the record of gossipd 0.6.0.
    pub(crate) fn absence(&self, stamp: Option<RootStamp>, root: &Root) -> Option<Absence> {
        // Until the agent has seen the right folder, only the stamp can tell.
        let Some(folder) = &self.folder else {
            return stamp?.obstacle(root).map(Absence::Doubtful);
        };
        if Mutant::IgnoresMounts.is_active() {
            return None;
        }

        // Files prove nothing here: a cron job has made them, or they are from before the disk.
        if root.is_below_unused(&folder.disk.point) {
            return Some(Absence::NotMounted);
        }
        // Only an operator empties the folder on its disk, or mounts a tmpfs there.
        if folder.disk.is(&root.disk) || root.is_in_memory {
            return None;
        }

        // From here on, the folder is on another disk. The task would start empty while its data still exists.
        if folder.had_files && !root.has_files && folder.may_be_elsewhere(root) {
            return Some(Absence::Doubtful(Doubt::Empty));
        }
        // A former disk is back: the task would lose what it has written since.
        if let Some(since_ms) = self.left_ms(&root.disk) {
            return Some(Absence::Left { since_ms });
        }
        // The same, if the home has left this disk before the upgrade.
        if stamp.is_some_and(|stamp| stamp.doubt(root) == Some(Doubt::Older)) {
            return Some(Absence::Doubtful(Doubt::Older));
        }

        // An operator has copied or restored the data.
        None
    }

    /// When the home has left a disk. None: no task has started elsewhere since that disk was seen.
    fn left_ms(&self, disk: &Disk) -> Option<u64> {
        let id = disk.id.as_ref()?;
        self.others.iter().find(|other| other.id == *id)?.left_ms
    }

    /// Whether the disk of the home is there. `root`: what is at the recorded path.
    pub(super) fn is_present(&self, root: Option<&Root>) -> Option<bool> {
        let Folder { disk, .. } = self.folder.as_ref()?;
        Some(root.is_some_and(|root| disk.is(&root.disk) && !root.is_below_unused(&disk.point)))
    }

    /// Takes a look at a folder without an [absence](Self::absence). The home changes its disk only when a task starts.
    pub(super) fn see(&mut self, stamp: Option<RootStamp>, root: &Root) {
        // A tmpfs is a new file system after each boot, so its record would fit no later folder.
        if root.is_in_memory {
            return;
        }

        let is_own_disk = match &self.folder {
            Some(folder) => folder.disk.is(&root.disk),
            None => stamp.is_none_or(|stamp| stamp.is_of(root)),
        };
        if is_own_disk {
            self.record(root);
        } else {
            self.note_other(&root.disk);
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

        if let Some(former) = self.folder.take_if(|folder| !folder.disk.is(&root.disk)) {
            self.note_other(&former.disk);
            // The operator is told of the change, unless it is uncertain, or the volume has always been empty and has nothing to lose.
            let are_both_known = former.disk.id.is_some() && root.disk.id.is_some();
            if are_both_known && (former.had_files || root.has_files) {
                self.replaced = Some(former.disk);
            }
        }

        self.record(root);
        self.outdate_others(now_ms);
    }

    /// An operator has accepted the folder that is there, or has given the home up. Returns the record for that folder.
    pub(super) fn leave(&self, now_ms: u64) -> Self {
        let mut next = Self { others: self.others.clone(), ..Self::default() };
        if let Some(folder) = &self.folder {
            next.note_other(&folder.disk);
        }
        next.outdate_others(now_ms);
        next
    }

    /// From now on, the other disks lack what tasks write. A disk that was left earlier keeps its time.
    fn outdate_others(&mut self, now_ms: u64) {
        for other in &mut self.others {
            other.left_ms.get_or_insert(now_ms);
        }
    }

    /// The record for the way back, with this id and count. An empty home has none: 0.6.0 would take it for a new folder.
    pub(super) fn stamp(&self, id: u64, count: u64) -> Option<RootStamp> {
        let folder = self.folder.as_ref().filter(|folder| folder.had_files)?;
        Some(RootStamp { id, count, mount: folder.disk.mount })
    }

    /// Makes `root` the folder of the home.
    fn record(&mut self, root: &Root) {
        // The disks may not answer for a moment. What is unknown now keeps its last value.
        let before = self.folder.take().unwrap_or_default();
        let disk = Disk {
            id: root.disk.id.clone().or(before.disk.id),
            uuid: root.disk.uuid.clone().or(before.disk.uuid),
            ..root.disk.clone()
        };
        let has_twin = match root.attached.find(&disk) {
            Some(system) => system.has_twin,
            None => root.attached.is_unknown && before.has_twin,
        };

        // The home may be back on a disk that it had left.
        self.others.retain(|other| Some(&other.id) != disk.id.as_ref());
        self.folder = Some(Folder { path: root.path.clone(), disk, had_files: root.has_files, has_twin });
    }

    /// Remembers a further disk. Without an id, it could not be recognised later.
    fn note_other(&mut self, disk: &Disk) {
        let Some(id) = &disk.id else { return };
        if self.others.iter().all(|other| other.id != *id) {
            self.others.push(Other { id: id.clone(), left_ms: None });
            self.limit();
        }
    }

    /// Forgets the oldest disks above [`OTHERS_MAX`].
    pub(super) fn limit(&mut self) {
        self.others.drain(..self.others.len().saturating_sub(OTHERS_MAX));
    }
}
