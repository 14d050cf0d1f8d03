//! Draws network agents that attach to one network, and compete for its few addresses.

use super::{Draft, MS, SECOND_US};
use crate::scenario::write_workload::{CONTESTED, WriteKind, WriteLoad};

/// The longest time of one load.
const LOAD_US_MAX: u64 = 8 * SECOND_US;

impl Draft {
    /// The agents write while other programs write, or while a fault lasts. So the run keeps its times of rest.
    pub(super) fn contest_addresses(&mut self) {
        let faults = self.plan.faults.iter().filter_map(|fault| Some(fault.at_us..fault.until_us?));
        let loads = self.plan.write_loads.iter().filter_map(|load| Some(load.at_us..load.until_us?));
        let times: Vec<_> = faults.chain(loads).collect();
        let slots = self.one_of(&[1, 2, 4]);

        for _ in 0..if self.chance(50) { self.within(2..7) } else { 0 } {
            let Some(time) = times.get(self.below(times.len())) else { return };
            let until_us = time.end.min(time.start + LOAD_US_MAX);
            // The first turn of each owner attaches it.
            let every_us = (until_us.saturating_sub(time.start) / self.within(4..40)).max(2 * MS);
            let load = WriteLoad {
                id: self.next_id(),
                at_us: time.start,
                until_us: Some(until_us),
                every_us,
                by: self.some_hosts(),
                network: CONTESTED,
                what: WriteKind::Mixed { slots, bytes: 0, waits: false },
            };
            self.plan.write_loads.push(load);
        }
    }
}
