//! Disks that are full or stalled, and what the daemon does with the writes of its node meanwhile.
//!
//! | write | full | stalled |
//! |---|---|---|
//! | own endpoints | fails | waits |
//! | an operator's change | fails | fails |
//! | spec entries of other nodes | waits | waits |
//! | a generation | waits | waits |
//!
//! What waits is lost with the process. A generation that waits is sent when the clock has passed it. Until then, the node stands
//! still and sends nothing.

use std::collections::{BTreeMap, VecDeque};

use gossipd::node::{Command, Effect};

use super::World;
use super::host::HostId;
use super::sim_event::SimEvent;
use crate::scenario::plan::DiskTrouble;

/// The longest wait for the clock, as in the daemon, and the wait with a clock that is further behind.
const CLOCK_WAIT_MAX_MS: u64 = 10_000;
const DISK_DEADLINE_MS: u64 = 2_000;

/// The disks that take no writes, and what waits because of them, by host.
#[derive(Default)]
pub(super) struct Disks {
    /// With the id of the fault.
    troubles: BTreeMap<HostId, (u64, DiskTrouble)>,
    writes: BTreeMap<HostId, VecDeque<Effect>>,
    messages: BTreeMap<HostId, Vec<Effect>>,
}

impl Disks {
    pub(super) fn takes_writes(&self, host: HostId) -> bool {
        !self.troubles.contains_key(&host)
    }

    /// The process on `host` has ended.
    pub(super) fn forget_waiting(&mut self, host: HostId) {
        self.writes.remove(&host);
        self.messages.remove(&host);
    }
}

impl World {
    /// The disk of `host` takes no writes, until [`World::mend_disk`] names the same fault.
    pub fn trouble_disk(&mut self, host: HostId, fault: u64, trouble: DiskTrouble) {
        self.log(host, || format!("has a disk that is {trouble:?}"));
        self.disks.troubles.insert(host, (fault, trouble));
    }

    /// The disk takes the writes that have waited.
    pub fn mend_disk(&mut self, host: HostId, fault: u64) {
        if self.disks.troubles.get(&host).is_none_or(|(present, _)| *present != fault) {
            return;
        }
        self.disks.troubles.remove(&host);
        self.log(host, || "has a working disk".to_owned());
        self.finish_writes(host);
    }

    /// Carries out the writes that have waited, if both the disk and the process run.
    pub(super) fn finish_writes(&mut self, host: HostId) {
        if !self.disks.takes_writes(host) || self.host(host).is_paused() {
            return;
        }
        while let Some(mut waiting) = self.disks.writes.remove(&host)
            && let Some(write) = waiting.pop_front()
        {
            // Programs have asked for the endpoints earlier.
            self.oracle.endpoints.set_writer(Some(host));
            self.carry_out(host, write);
            self.oracle.endpoints.set_writer(None);

            // The checkers see the events of a write before the next write is on the disk. New writes come after the waiting writes.
            self.disks.writes.insert(host, waiting);
            self.with_node(host, |_, _| ());
        }
    }

    /// Returns the effect, unless it fails or has to wait.
    pub(super) fn pass_disk(&mut self, host: HostId, effect: Effect) -> Option<Effect> {
        match effect {
            Effect::Event(_) => return Some(effect),
            Effect::Send { .. } | Effect::Rpc { .. } if self.host(host).held_until_us() <= self.now_us() => {
                return Some(effect);
            }
            Effect::Send { .. } | Effect::Rpc { .. } => {
                self.disks.messages.entry(host).or_default().push(effect);
                return None;
            }
            Effect::PersistGeneration(_)
            | Effect::StoreSpec { .. }
            | Effect::DeleteSpec { .. }
            | Effect::StoreDelta { .. } => {}
        }

        let Some((fault, trouble)) = self.disks.troubles.get(&host).copied() else {
            // A process that goes on has its earlier writes to finish first.
            let Some(earlier) = self.disks.writes.get_mut(&host) else { return Some(effect) };
            earlier.push_back(effect);
            return None;
        };
        self.count_hit(fault);
        if let Effect::PersistGeneration(generation) = effect {
            self.await_clock(host, generation);
        }
        if trouble == DiskTrouble::Full && matches!(effect, Effect::StoreDelta { .. }) {
            self.acknowledge(host, Command::DeltaStoreFailed);
        } else {
            self.disks.writes.entry(host).or_default().push_back(effect);
        }
        None
    }

    fn await_clock(&mut self, host: HostId, generation: u64) {
        let now_us = self.now_us();
        let target = self.host_mut(host);
        let wait_ms = ((generation + 1) * 1_000).saturating_sub(target.now(now_us).unix_ms);
        let until_us = now_us + 1_000 * if wait_ms <= CLOCK_WAIT_MAX_MS { wait_ms } else { DISK_DEADLINE_MS };
        target.hold(until_us);
        self.schedule(until_us, SimEvent::Release { host });
    }

    /// Sends the messages that have waited for a generation. Those that still have to wait are held again.
    pub(super) fn release(&mut self, host: HostId) {
        for message in self.disks.messages.remove(&host).unwrap_or_default() {
            self.carry_out(host, message);
        }
    }
}
