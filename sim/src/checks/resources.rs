//! Limits on datagram sizes, queues and traffic.

use super::{Checks, Rule};
use crate::world::host::HostId;

/// Datagram bytes that a node may send per second for each node that ever existed.
const BYTES_PER_NODE_MAX: u64 = 20_000;
/// Datagram bytes that a node may send per second in addition.
const BYTES_BASE_MAX: u64 = 1_000_000;
/// Rounds of an open `--wait` in a second: a member that does not answer is asked each 320 ms, and gets a deletion again.
const WAIT_ROUNDS_MAX: usize = 4;
/// Rounds in the first second of a wait: the pause doubles from 5 ms.
const FIRST_WAIT_ROUNDS_MAX: u64 = 10;
/// Entries of a queue for each node that ever existed.
const QUEUE_PER_NODE_MAX: usize = 16;
/// Entries of a queue in addition.
const QUEUE_BASE_MAX: usize = 1_024;
/// Datagrams per second and node, on average over all nodes.
const DATAGRAMS_PER_NODE_MAX: u64 = 2_500;

/// The number of open waits among the queues of a node.
pub(crate) fn open_waits(depths: &[(&'static str, usize)]) -> usize {
    depths.iter().find(|(name, _)| *name == "ack-waits").map_or(0, |(_, depth)| *depth)
}

impl Checks {
    /// A node sends a datagram.
    pub(crate) fn datagram(&mut self, host: HostId, len: usize) {
        let cap = self.datagram_bytes_max;
        self.check(Rule::Q1, len <= cap, || format!("{host}: {len} bytes, limit {cap}"));
    }

    /// The queues of a node, and the datagram bytes it sent in the last second. `existing`: nodes that ever existed. `signed`: the
    /// spec entries that it has made in that second. Each of them may cost a datagram for each node, and so may each round of a wait.
    pub(crate) fn resources(
        &mut self,
        host: HostId,
        depths: &[(&'static str, usize)],
        existing: usize,
        bytes: u64,
        signed: usize,
    ) {
        let cap = QUEUE_BASE_MAX + QUEUE_PER_NODE_MAX * existing;
        for (name, depth) in depths {
            self.check(Rule::Q3, *depth <= cap, || format!("{host}: {depth} entries in {name}, limit {cap}"));
        }
        let asked_bytes = (signed + open_waits(depths) * WAIT_ROUNDS_MAX) * self.datagram_bytes_max;
        let budget = BYTES_BASE_MAX + (BYTES_PER_NODE_MAX + asked_bytes as u64) * existing as u64;
        self.check(Rule::Q2, bytes <= budget, || format!("{host}: {bytes} bytes, budget {budget}"));
    }

    /// A virtual second is over, in which up to `nodes` ran. `questions`: the open waits, times the members that each wait may ask.
    pub(crate) fn second(&mut self, datagrams: u64, nodes: u64, questions: u64) {
        let cap = DATAGRAMS_PER_NODE_MAX * nodes.max(1) + FIRST_WAIT_ROUNDS_MAX * questions;
        self.check(Rule::Q6, datagrams <= cap, || format!("{datagrams} datagrams of up to {nodes} nodes"));
    }
}
