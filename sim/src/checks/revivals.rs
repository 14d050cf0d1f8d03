//! The rule about dead endpoints: what a subscriber has seen end, or has died with its machine, does not become usable again unless its
//! owner says so anew. It follows the events of each observer one by one, as a sample would miss a revival of a millisecond.

use gossipd::record::Version;

use super::{Checks, Rule};
use crate::world::host::HostId;
use crate::world::oracle::lives::Revival;

impl Checks {
    /// An endpoint is usable again at `host`. `written`: the last version in which its owner has written it so.
    pub(crate) fn revived(&mut self, host: HostId, revival: &Revival, written: Option<Version>) {
        let Revival { table, key, dead_at, .. } = revival;
        let table = self.name(*table);
        self.check(Rule::P5, written.is_some_and(|written| written > *dead_at), || {
            format!("{host} shows the record {key:?} of {table} as usable again: it was written at {written:?}, and dead at {dead_at:?}")
        });
    }
}
