//! When the agent looks whether an empty home has got files. A home that has always been empty may start on an empty disk, so that has to be
//! known before its disk goes. The look is by path: the engine may have ended with the task.

use std::time::Duration;

use tokio::time::Instant;

use crate::model::volumes::machine::Machine;

/// Interval of looks while a task runs on an empty home.
const INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct EmptyHomes {
    looked: Option<Instant>,
    /// A look has not returned yet. Its disk may hang.
    pub(super) is_looking: bool,
    /// A task has ended since the last look.
    pub(super) has_ended: bool,
}

impl EmptyHomes {
    /// The names and the paths of the homes to look at now.
    pub(super) fn due(&mut self, machine: &Machine) -> Vec<(String, String)> {
        if self.is_looking || !self.has_ended && self.looked.is_some_and(|at| at.elapsed() < INTERVAL) {
            return Vec::new();
        }
        let has_ended = std::mem::take(&mut self.has_ended);
        let homes = machine.empty_homes(|volume| has_ended || volume.uses.iter().any(|used| used.ended_ms().is_none()));
        (self.looked, self.is_looking) = (Some(Instant::now()), !homes.is_empty());
        homes
    }
}
