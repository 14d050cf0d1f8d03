//! Counters of a run: traffic, inputs handled, packets and timers that faults affected.

use std::collections::BTreeMap;

/// Bytes of IPv4 and UDP headers of each datagram.
pub const HEADER_BYTES: u64 = 28;

/// What nodes sent since the start of the world.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Sent {
    /// Datagrams.
    pub datagrams: u64,
    /// Their bytes on the wire, headers included.
    pub datagram_bytes: u64,
    /// RPCs started.
    pub rpcs: u64,
    /// Bytes of requests and replies.
    pub rpc_bytes: u64,
    /// Running time, summed over all nodes, in microseconds.
    pub node_us: u64,
}

/// All counters of a world.
#[derive(Debug, Default)]
pub struct Counters {
    sent: Sent,
    inputs: u64,
    /// How often each fault of a host had an effect, by the fault's id.
    fault_hits: BTreeMap<u64, u64>,
    /// The writes that were refused, by the id of their load.
    refusals: BTreeMap<u64, u64>,
    buffer_drops: u64,
    rpc_failures: u64,
    queue_max: usize,
    writes: u64,
}

impl Counters {
    /// The number of the next write of a program.
    pub(super) const fn next_write(&mut self) -> u64 {
        self.writes += 1;
        self.writes
    }

    /// Traffic so far.
    pub const fn sent(&self) -> Sent {
        self.sent
    }

    /// Inputs that nodes handled: datagrams, timers, requests, replies, commands.
    pub const fn inputs(&self) -> u64 {
        self.inputs
    }

    /// Datagrams dropped because a receive buffer was full.
    pub const fn buffer_drops(&self) -> u64 {
        self.buffer_drops
    }

    /// RPCs that failed.
    pub const fn rpc_failures(&self) -> u64 {
        self.rpc_failures
    }

    /// The longest queue seen in any node.
    pub const fn queue_max(&self) -> usize {
        self.queue_max
    }

    /// The writes of a load that a daemon has refused, or that have found no daemon.
    pub fn refusals(&self, load: u64) -> u64 {
        self.refusals.get(&load).copied().unwrap_or_default()
    }

    pub(super) fn count_refusal(&mut self, load: u64) {
        *self.refusals.entry(load).or_default() += 1;
    }

    pub(super) fn fault_hits(&self, fault: u64) -> u64 {
        self.fault_hits.get(&fault).copied().unwrap_or_default()
    }

    pub(super) const fn count_node_time(&mut self, us: u64) {
        self.sent.node_us += us;
    }

    pub(super) const fn count_datagram(&mut self, wire_bytes: u64) {
        self.sent.datagrams += 1;
        self.sent.datagram_bytes += wire_bytes;
    }

    pub(super) const fn count_rpc(&mut self) {
        self.sent.rpcs += 1;
    }

    pub(super) const fn count_rpc_bytes(&mut self, bytes: usize) {
        self.sent.rpc_bytes += bytes as u64;
    }

    pub(super) const fn count_input(&mut self) {
        self.inputs += 1;
    }

    pub(super) const fn count_buffer_drop(&mut self) {
        self.buffer_drops += 1;
    }

    pub(super) const fn count_rpc_failure(&mut self) {
        self.rpc_failures += 1;
    }

    pub(super) fn count_fault_hit(&mut self, fault: u64) {
        *self.fault_hits.entry(fault).or_default() += 1;
    }

    pub(super) fn note_queue(&mut self, depth: usize) {
        self.queue_max = self.queue_max.max(depth);
    }
}
