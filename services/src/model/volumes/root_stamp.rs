//! Whether the folder behind a volume has the data of its last task. The engine's list cannot tell: a name stays listed while its disk is
//! not mounted. Pure.
//!
//! Before each start, the agent stamps the root folder of a home, and then records that stamp. Later, it compares the two.

use serde::{Deserialize, Serialize};

use crate::model::mutants::Mutant;

/// The extended attribute with the id and the count, each with eight bytes, big-endian. Containers cannot see or change it.
pub(crate) const ATTRIBUTE: &str = "trusted.gossipd.stamp";

/// The record of a stamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RootStamp {
    pub(crate) id: u64,
    /// Rises with each start.
    pub(crate) count: u64,
    /// See [`Root::mount`].
    pub(crate) mount: u64,
}

/// The root folder of a volume at this moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Root {
    /// The id and the count.
    pub(crate) stamp: Option<(u64, u64)>,
    /// A hash of the point and the source of the mount that holds the folder.
    pub(crate) mount: u64,
    pub(crate) has_files: bool,
}

/// Why a folder lacks what the last task has written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Doubt {
    Empty,
    Older,
}

impl RootStamp {
    pub(crate) fn doubt(self, root: Root) -> Option<Doubt> {
        match root.stamp {
            // A later count is from a start whose record was lost. Only an operator empties the stamped folder.
            Some((id, count)) if id == self.id => (count < self.count).then_some(Doubt::Older),
            // Files without the stamp are a restore with `tar`, or a copy without attributes.
            _ => (!root.has_files).then_some(Doubt::Empty),
        }
    }

    /// The doubt for which tasks wait. On the recorded mount, no disk is to come: an operator has restored a snapshot, or made a new folder.
    pub(crate) fn obstacle(self, root: Root) -> Option<Doubt> {
        self.doubt(root).filter(|_| root.mount != self.mount && !Mutant::IgnoresRootStamp.is_active())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            let [same, other] = [1, 2].map(|mount| Root { stamp, mount, has_files });
            let found = (recorded.doubt(same), recorded.obstacle(same), recorded.obstacle(other));
            assert_eq!(found, (doubt, None, doubt), "{same:?}");
        }
    }
}
