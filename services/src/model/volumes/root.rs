//! What the kernel says about the folder behind a volume. Pure.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Not;
use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// A mounted file system, or a folder of it that is bound to another place.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Disk {
    /// Where it is mounted.
    pub(crate) point: String,
    /// Its device. Devices can swap their names, so no advice has them.
    pub(crate) source: String,
    /// The UUID of the file system, or for ext4 the number that `stat -f` shows. A bound folder follows in brackets. None: it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<String>,
    /// The UUID as `blkid` shows it, for people. gossipd 0.7.0 does not write it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) uuid: Option<String>,
    /// A hash of the point, the device and the bound folder, as gossipd 0.6.0 makes it.
    pub(crate) mount: u64,
    /// The engine keeps its own files there, so it has to restart after a mount.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) has_engine: bool,
}

impl Disk {
    /// The parts of its id: the file system, and the bound folder.
    fn parts(&self) -> Option<(&str, Option<&str>)> {
        let id = self.id.as_ref()?;
        Some(id.split_once('[').map_or((id, None), |(system, folder)| (system, folder.strip_suffix(']'))))
    }

    /// Whether both are one disk, as far as is known.
    pub(crate) fn is(&self, other: &Self) -> bool {
        match (&self.id, &other.id) {
            (Some(id), Some(other)) => id == other,
            _ => self.mount == other.mount,
        }
    }
}

impl fmt::Display for Disk {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((system, folder)) = self.parts() else {
            // Such as a data set of ZFS.
            let has_name = !self.source.is_empty() && !self.source.starts_with("/dev/");
            return out.write_str(if has_name { &self.source } else { "the disk" });
        };
        if let Some(folder) = folder {
            write!(out, "the folder {folder} of ")?;
        }
        // The number of an ext4 has no hyphen.
        match self.uuid.as_deref().or(system.contains('-').then_some(system)) {
            Some(uuid) => write!(out, "the disk with UUID={uuid}"),
            None => write!(out, "the disk whose file system has the ID {system} in stat(1)"),
        }
    }
}

/// A file system on the disks of a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct FileSystem {
    pub(crate) uuid: String,
    /// Two disks have it, as a disk and its snapshot do.
    pub(crate) has_twin: bool,
}

/// What is on the disks of a machine, mounted or not.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Attached {
    /// By their [ids](Disk::id).
    pub(crate) file_systems: BTreeMap<String, FileSystem>,
    /// A disk does not answer, so any file system may be there.
    pub(crate) is_unknown: bool,
}

impl Attached {
    pub(crate) fn find(&self, disk: &Disk) -> Option<&FileSystem> {
        self.file_systems.get(disk.parts()?.0)
    }

    pub(crate) fn may_have(&self, disk: &Disk) -> bool {
        self.is_unknown || self.find(disk).is_some()
    }
}

/// The root folder of a volume at this moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Root {
    /// Without links.
    pub(crate) path: String,
    pub(crate) disk: Disk,
    /// The folder is empty after each boot.
    pub(crate) is_in_memory: bool,
    /// Also if the folder cannot be read.
    pub(crate) has_files: bool,
    /// The id and the count of a [stamp](super::root_stamp).
    pub(crate) stamp: Option<(u64, u64)>,
    /// All file systems of the machine.
    pub(crate) attached: Arc<Attached>,
}

impl Root {
    /// Whether the folder lies below this mount point, and nothing is mounted there.
    pub(crate) fn is_below_unused(&self, point: &str) -> bool {
        Path::new(&self.path).starts_with(point) && !Path::new(&self.disk.point).starts_with(point)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_read_the_uuid_of_a_disk_and_never_its_device() {
        for (source, id, uuid, shown) in [
            ("/dev/sda", Some("5a"), Some("a-b"), "the disk with UUID=a-b"),
            ("/dev/sda", Some("5a[/srv[1]]"), Some("a-b"), "the folder /srv[1] of the disk with UUID=a-b"),
            // Records of gossipd 0.7.0: XFS, and ext4.
            ("/dev/sda", Some("a-b"), None, "the disk with UUID=a-b"),
            ("/dev/sda", Some("5a"), None, "the disk whose file system has the ID 5a in stat(1)"),
            ("/dev/sda", None, None, "the disk"),
            ("tank/db", None, None, "tank/db"),
        ] {
            let [id, uuid] = [id, uuid].map(|text| text.map(str::to_owned));
            assert_eq!(Disk { source: source.to_owned(), id, uuid, ..Disk::default() }.to_string(), shown);
        }
    }
}
