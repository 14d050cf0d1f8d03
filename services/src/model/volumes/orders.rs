//! What `gossipctl service volume move` tells the agents of its source and its target, and their reports.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::move_seal::{MoveSeal, Slot};

/// A new field needs a default. Each order gets one report, but for [`Order::Receive`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Order {
    /// Source: describe these volumes. Report: [`Report::Measured`].
    Measure(Vec<String>),
    /// Target: say what is there of these volumes, each with the stamp of its seal. Report: [`Report::Checked`].
    Check(BTreeMap<String, Option<u64>>),
    /// Stop the tasks that use these volumes, and start none, until the connection ends. The target first prepares the tasks of the
    /// `arriving` slots.
    Hold {
        volumes: Vec<String>,
        limit_s: u64,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        arriving: Vec<Slot>,
    },
    /// Source: send the archive of a volume. Report: [`Report::Sent`], after the data.
    Send(String),
    /// Target: unpack the archive that follows, up to [`Order::End`].
    Receive { volume: String, labels: BTreeMap<String, String> },
    /// Target: compare the archive with this checksum, and sync it to the disk.
    End(String),
    /// Source: confirm that nothing has changed the volumes that were sent, and store these seals.
    Seal(BTreeMap<String, MoveSeal>),
    /// Target: put the data that was received into its volumes, each with the stamp of its seal.
    Commit(BTreeMap<String, Option<u64>>),
    /// Source: end the hold, and report when no container of a move uses these volumes.
    Release(Vec<String>),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Report {
    Done,
    /// Why not. The agent takes no further order.
    Refused(String),
    Measured {
        volumes: BTreeMap<String, Measure>,
        root: Root,
    },
    Checked {
        volumes: BTreeMap<String, Content>,
        free_bytes: u64,
        root: Root,
    },
    /// The checksum of the archive.
    Sent(String),
}

/// The user and the group of the host that are root in containers.
pub(crate) type Root = (u32, u32);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Measure {
    /// On the disk, without holes.
    pub(crate) bytes: u64,
    /// What travels.
    pub(crate) archive_bytes: Option<u64>,
    pub(crate) labels: BTreeMap<String, String>,
    /// What the operator has to know before the copy.
    pub(crate) warning: Option<String>,
}

/// What the target has in a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Content {
    Nothing,
    /// All data of the sealed copy, from an earlier run of the same move.
    Copy,
    Other,
}
