//! What the kernel says about the folder behind a volume. Pure.

use std::fmt;
use std::ops::Not;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// A mounted file system, or a folder of it that is bound to another place.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Disk {
    /// Where it is mounted.
    pub(crate) point: String,
    /// Its device, for people. Devices can swap their names.
    pub(crate) source: String,
    /// The UUID of the file system, with the bound folder. None: it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<String>,
    /// A hash of the point, the device and the bound folder, as gossipd 0.6.0 makes it.
    pub(crate) mount: u64,
    /// The engine keeps its own files there, so it has to restart after a mount.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) has_engine: bool,
}

impl Disk {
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
        out.write_str(&self.source)?;
        self.id.iter().try_for_each(|id| write!(out, " ({id})"))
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
}

impl Root {
    /// Whether the folder lies below this mount point, and nothing is mounted there.
    pub(crate) fn is_below_unused(&self, point: &str) -> bool {
        Path::new(&self.path).starts_with(point) && !Path::new(&self.disk.point).starts_with(point)
    }
}
