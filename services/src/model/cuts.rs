//! Which slots of a service a scale has removed, and when. A slot that comes back has not run yet, although the version of its service is the
//! same. The agents may never see the spec in between, so the head of the spec has this.

use serde::{Deserialize, Serialize};

/// The slots that a scale has kept, and its stamp. Later scales come last, and have kept more slots.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cuts(Vec<(u32, u64)>);

impl Cuts {
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The stamp of the last scale. 0: there was none.
    pub(crate) fn last(&self) -> u64 {
        self.0.last().map_or(0, |(_, stamp)| *stamp)
    }

    /// Whether what has happened to a slot still counts. `cut`: the [last](Self::last) stamp at that time.
    pub(crate) fn spare(&self, slot: u32, cut: u64) -> bool {
        self.0.iter().all(|(kept, stamp)| slot <= *kept || *stamp <= cut)
    }

    /// Adds a scale. `stamp`: differs from that of a scale through another manager.
    pub(crate) fn add(&mut self, kept: u32, stamp: u64) {
        let stamp = stamp.max(self.last().saturating_add(1));
        self.0.retain(|(earlier, _)| *earlier < kept);
        self.0.push((kept, stamp));
    }

    /// Makes room. Returns whether there was a scale before the last one.
    pub(crate) fn forget_oldest(&mut self) -> bool {
        let has_older = self.0.len() > 1;
        self.0.drain(..usize::from(has_older));
        has_older
    }
}
