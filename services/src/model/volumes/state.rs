//! What a copy counts as. Pure.
//!
//! The flags and numbers of a [`Volume`] are a stored form, which only [`machine`](super::machine) writes. [`Machines::classify`] turns them,
//! the registers and the seal into a [`CopyState`]. Rules and commands match on that enum, and cannot read the flags.

use gossipd::record::NodeId;

use super::disks::Absence;
use super::inventory::Mark;
use super::known::Machines;
use super::machine::{Missing, Volume};
use super::move_seal::MoveSeal;

/// What the agent of a copy has last seen of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnDisk {
    /// The copy has files, or the agent cannot look into it.
    Data,
    Empty,
    /// A task is about to create the copy.
    Planned,
    /// The `device` of a [shared](Backing::Shared) copy leads to a folder of the machine at present.
    Unmounted,
    /// See [`Missing`]. `was_planned`: no list of the engine has had the copy.
    Missing {
        folder: Mark,
        has_namesake: bool,
        was_planned: bool,
        absence: Option<Absence>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopyState<'a> {
    /// The copy may have the data of a slot. With a `seal`, its move waits for a decision.
    Kept { disk: OnDisk, seal: Option<&'a MoveSeal> },
    /// The engine has created the copy for a task that only reads it, or keeps a cache there.
    Blank { disk: OnDisk },
    /// An operator has given the copy up, and it was neither written to nor chosen since.
    GivenUp { disk: OnDisk, was_blank: bool },
}

/// The storage behind a copy. The numbers are the hashes of [`Listed`](super::inventory::Listed).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Backing {
    /// A folder of the engine.
    Plain,
    /// A driver or options. The agent cannot tell whether other machines reach the data.
    Custom {
        setup: u64,
    },
    Shared {
        setup: u64,
        export: u64,
    },
}

impl Machines {
    /// The state of a volume of a node.
    pub(crate) fn classify<'a>(&self, node: NodeId, name: &str, volume: &'a Volume) -> CopyState<'a> {
        let disk = volume.on_disk();
        // The agent of the copy removes its seal only when it hears of the decision.
        let seal = volume.seal.as_ref().filter(|seal| self.undecided(node, name, seal).is_some());
        if self.is_given_up(node, name) {
            CopyState::GivenUp { disk, was_blank: volume.is_blank }
        } else if volume.is_blank && seal.is_none() {
            CopyState::Blank { disk }
        } else {
            CopyState::Kept { disk, seal }
        }
    }

    /// The same by name. None: the machine has no such volume.
    pub(crate) fn state(&self, node: NodeId, name: &str) -> Option<CopyState<'_>> {
        Some(self.classify(node, name, self.volume(node, name)?))
    }

    /// The seal of a copy, while it is in force.
    pub(crate) fn seal(&self, node: NodeId, name: &str) -> Option<&MoveSeal> {
        // Each pass asks this about all machines, and few copies have a seal.
        let volume = self.volume(node, name).filter(|volume| volume.seal.is_some())?;
        if let CopyState::Kept { seal, .. } = self.classify(node, name, volume) { seal } else { None }
    }

    pub(crate) fn is_missing(&self, node: NodeId, name: &str) -> bool {
        self.volume(node, name).is_some_and(|volume| volume.on_disk().is_missing())
    }

    /// Whether a copy has files that are neither from a slot, nor from the image of the reader that has created it.
    pub(crate) fn is_filled_by_hand(&self, node: NodeId, name: &str) -> bool {
        /// How long the engine may take to create a volume, and to fill it from an image.
        const CREATION_MS: u64 = 60_000;
        self.volume(node, name).is_some_and(|volume| match self.classify(node, name, volume) {
            CopyState::Kept { disk: OnDisk::Data, .. } => volume.uses.is_empty(),
            CopyState::Blank { disk: OnDisk::Data } => volume.changed > volume.stamp.saturating_add(CREATION_MS),
            _ => false,
        })
    }

    /// A volume of a machine, if it is [kept](CopyState::Kept).
    pub(crate) fn home(&self, node: NodeId, name: &str) -> Option<&Volume> {
        self.volume(node, name).filter(|volume| matches!(self.classify(node, name, volume), CopyState::Kept { .. }))
    }
}

impl Volume {
    /// The part of its state that needs no register.
    pub(crate) const fn on_disk(&self) -> OnDisk {
        match *self {
            Self { missing: Some(missing @ Missing { folder, has_namesake, .. }), is_planned, .. } => {
                OnDisk::Missing { folder, has_namesake, was_planned: is_planned, absence: missing.absence() }
            }
            Self { is_planned: true, .. } => OnDisk::Planned,
            Self { is_unmounted: true, .. } => OnDisk::Unmounted,
            Self { is_empty: true, .. } => OnDisk::Empty,
            _ => OnDisk::Data,
        }
    }

    pub(crate) const fn backing(&self) -> Backing {
        match (self.setup, self.export) {
            (0, 0) => Backing::Plain,
            (setup, 0) => Backing::Custom { setup },
            (setup, export) => Backing::Shared { setup, export },
        }
    }

    /// A task is about to create this volume, which other machines have with this backing.
    pub(crate) const fn expect(&mut self, backing: Backing) {
        if self.is_planned {
            (self.setup, self.export) = match backing {
                Backing::Plain => (0, 0),
                Backing::Custom { setup } => (setup, 0),
                Backing::Shared { setup, export } => (setup, export),
            };
        }
    }
}

impl CopyState<'_> {
    /// Whether only readers and caches have mounted the copy.
    pub(crate) const fn is_blank(self) -> bool {
        matches!(self, Self::Blank { .. } | Self::GivenUp { was_blank: true, .. })
    }
}

impl OnDisk {
    pub(crate) const fn is_missing(self) -> bool {
        matches!(self, Self::Missing { .. })
    }

    /// Whether a task that mounts the name on that machine may find files.
    pub(crate) const fn shows_files(self) -> bool {
        !matches!(self, Self::Empty | Self::Missing { has_namesake: false, .. })
    }
}

impl Backing {
    pub(crate) const fn export(self) -> Option<u64> {
        if let Self::Shared { export, .. } = self { Some(export) } else { None }
    }
}
