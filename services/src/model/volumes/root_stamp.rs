//! How gossipd 0.6.0 recognises a disk: by a stamp on the root folder of a home, and a record of that stamp. Pure.
//!
//! This version writes no stamp. After the upgrade, the rule of 0.6.0 holds for a home until its right folder is seen. From then on, the
//! record is kept for the way back: without a stamp, 0.6.0 still waits at an empty mount point.

use serde::{Deserialize, Serialize};

use super::root::Root;

/// The extended attribute with the id and the count, each with eight bytes, big-endian.
pub(crate) const ATTRIBUTE: &str = "trusted.gossipd.stamp";

/// The record of a stamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RootStamp {
    pub(crate) id: u64,
    /// Rises with each start.
    pub(crate) count: u64,
    /// See [`Disk::mount`](super::root::Disk::mount).
    pub(crate) mount: u64,
}

/// Why a folder lacks what the last task has written. gossipd 0.6.0 reads no other word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Doubt {
    Empty,
    Older,
}

impl RootStamp {
    pub(crate) fn doubt(self, root: &Root) -> Option<Doubt> {
        match root.stamp {
            // A later count is from a start whose record was lost. Only an operator empties the stamped folder.
            Some((id, count)) if id == self.id => (count < self.count).then_some(Doubt::Older),
            // Files without the stamp are a restore with `tar`, or a copy without attributes.
            _ => (!root.has_files).then_some(Doubt::Empty),
        }
    }

    /// The doubt for which tasks wait. On the recorded mount, no disk is to come: an operator has restored a snapshot, or made a new folder.
    pub(crate) fn obstacle(self, root: &Root) -> Option<Doubt> {
        self.doubt(root).filter(|_| root.disk.mount != self.mount && !root.is_in_memory)
    }

    /// Whether this is the folder of the record.
    pub(crate) fn is_of(self, root: &Root) -> bool {
        root.stamp.map_or(root.disk.mount == self.mount, |(id, count)| id == self.id && count >= self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::volumes::root::Disk;

    #[test]
    fn task_waits_only_for_an_empty_or_older_folder_on_another_mount() {
        let recorded = RootStamp { id: 7, count: 5, mount: 1 };
        for (stamp, has_files, doubt) in [
            (Some((7, 5)), true, None),
            (Some((7, 5)), false, None),
            (Some((7, 6)), true, None),
            (Some((7, 4)), true, Some(Doubt::Older)),
            (None, true, None),
            (None, false, Some(Doubt::Empty)),
            (Some((8, 4)), true, None),
            (Some((8, 6)), false, Some(Doubt::Empty)),
        ] {
            let [same, other] = [1, 2].map(|mount| Root {
                stamp,
                disk: Disk { mount, ..Disk::default() },
                has_files,
                ..Root::default()
            });
            let found = (recorded.doubt(&same), recorded.obstacle(&same), recorded.obstacle(&other));
            assert_eq!(found, (doubt, None, doubt), "{same:?}");
        }
    }
}
