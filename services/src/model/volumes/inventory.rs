//! What the Docker Engine and the disk of a machine say about its volumes at one time. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::root::Root;

/// The number in the mark of a `volumes` folder. It stays with the folder, wherever that is mounted. 0: the agent cannot write a mark there.
pub(crate) type Mark = u64;

/// What the agent wants to know beside the list.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Questions {
    /// Volumes whose last change is wanted. That takes a walk through their files.
    pub(crate) changes: BTreeSet<String>,
    /// Volumes whose [`Root`] is wanted, each with its recorded path. The others may be on a file system that hangs.
    pub(crate) roots: BTreeMap<String, Option<String>>,
    /// Paths of the host that specs name as the `device` of a volume.
    pub(crate) devices: BTreeSet<String>,
}

/// The volumes that the agent knows, and whether it takes each for empty.
pub(crate) type Known = BTreeMap<String, bool>;

/// A volume in the engine's list.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Listed {
    /// A hash of its driver and its options; 0: it is a plain folder of the engine.
    pub(crate) setup: u64,
    /// A hash of the storage that other machines reach, too; 0: the agent knows of none.
    pub(crate) export: u64,
    pub(crate) is_of_plugin: bool,
    pub(crate) is_empty: bool,
    /// The last change of a file, in milliseconds since the Unix epoch, if it was asked for and is known.
    pub(crate) changed: Option<u64>,
}

/// Where the data of one volume is at this moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Found {
    /// None: a plugin has the volume.
    pub(crate) folder: Option<Mark>,
    /// See [`Listed::export`].
    pub(crate) export: u64,
    /// None: a plugin or the engine mounts its files, or a file server has them.
    pub(crate) root: Option<Root>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Inventory {
    pub(crate) folder: Mark,
    pub(crate) volumes: BTreeMap<String, Listed>,
    /// Volumes that the folder has, and the list lacks: the disk was mounted after the engine had started.
    pub(crate) unlisted: BTreeSet<String>,
    /// The [exports](Listed::export) that are mounted at the [devices](Questions::devices).
    pub(crate) devices: BTreeMap<String, u64>,
    /// The [wanted](Questions::roots) folders. For a volume that the list lacks: what is at its recorded path.
    pub(crate) roots: BTreeMap<String, Root>,
    /// All [mounts](super::root::Disk::mount) of the machine.
    pub(crate) mounts: BTreeSet<u64>,
}

impl Inventory {
    /// Plain volumes whose content is unknown.
    #[cfg(test)]
    pub(crate) fn of<S: ToString>(folder: Mark, names: impl IntoIterator<Item = S>) -> Self {
        let volumes = names.into_iter().map(|name| (name.to_string(), Listed::default())).collect();
        Self { folder, volumes, ..Self::default() }
    }
}
