//! Disks: they take a write at once or after their latency, or refuse it because they are full, or let it wait because they are stalled. What waits is lost with
//! the process. The driver of the node decides what follows from that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use gossipd::driver::{Batch, InSlot};

use super::World;
use super::disk_messages::{Confirmation, DiskWrite};
use super::endpoint_writes::without_health;
use super::host::{HostId, Input};
use super::sim_event::SimEvent;
use crate::scenario::hunt::parts::Moment;
use crate::scenario::plan::DiskTrouble;

/// The disks that take no writes, and what waits because of them, by host.
#[derive(Default)]
pub(super) struct Disks {
    /// With the id of the fault.
    troubles: BTreeMap<HostId, (u64, DiskTrouble)>,
    waiting: BTreeMap<HostId, Vec<DiskWrite>>,
    /// The hosts whose last batch is under way, or has failed.
    behind: BTreeSet<HostId>,
    /// The time of each write. The data is safe after half of that time.
    latency_us: u64,
}

impl Disks {
    pub(super) const fn latency_us(&self) -> u64 {
        self.latency_us
    }

    pub(super) fn is_troubled(&self, host: HostId) -> bool {
        self.troubles.contains_key(&host)
    }

    /// Whether the disk has yet to take a batch that its node has given it.
    pub(super) fn is_behind(&self, host: HostId) -> bool {
        self.behind.contains(&host)
    }

    /// The process on `host` has ended.
    pub(super) fn forget_waiting(&mut self, host: HostId) {
        self.waiting.remove(&host);
        self.behind.remove(&host);
    }
}

impl World {
    /// From now on, each write takes this time.
    pub(crate) const fn set_disk_latency(&mut self, latency_us: u64) {
        self.disks.latency_us = latency_us;
    }

    /// The disk of `host` takes no writes, until [`World::mend_disk`] names the same fault.
    pub fn trouble_disk(&mut self, host: HostId, fault: u64, trouble: DiskTrouble) {
        self.log(host, || format!("has a disk that is {trouble:?}"));
        self.disks.troubles.insert(host, (fault, trouble));
        self.finish_writes(host);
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

    /// Passes on the writes that have waited, unless the disk or the process stands still.
    pub(super) fn finish_writes(&mut self, host: HostId) {
        let is_stalled = matches!(self.disks.troubles.get(&host), Some((_, DiskTrouble::Stalled)));
        if is_stalled || self.host(host).is_paused() {
            return;
        }
        let Some(waiting) = self.disks.waiting.remove(&host) else { return };
        for write in waiting {
            self.write_to_disk(host, write);
        }
        self.with_node(host, |_, _| ());
    }

    /// Passes a write to the disk of `host`, and its result to the driver.
    pub(super) fn write_to_disk(&mut self, host: HostId, write: DiskWrite) {
        self.note_moment(host, Moment::Storing);
        if matches!(write, DiskWrite::Batch(_)) {
            self.disks.behind.insert(host);
        }
        let process = self.host(host).process();
        match self.disks.latency_us / 2 {
            0 => self.reach_disk(host, process, write),
            half_us => {
                self.schedule(self.now_us() + half_us, SimEvent::Store { host, process, write: Box::new(write) })
            }
        }
    }

    /// A write reaches the disk, unless its process has ended.
    pub(super) fn reach_disk(&mut self, host: HostId, process: u64, write: DiskWrite) {
        if self.host(host).process() != process || !self.is_running(host) {
            return;
        }
        let trouble = self.disks.troubles.get(&host).copied();
        if let Some((fault, _)) = trouble {
            self.count_hit(fault);
        }
        let outcome = match trouble {
            Some((_, DiskTrouble::Stalled)) => return self.disks.waiting.entry(host).or_default().push(write),
            Some((_, DiskTrouble::Full)) => Err("the disk is full".to_owned()),
            None => {
                self.store(host, &write);
                Ok(())
            }
        };

        let confirmation = match write {
            DiskWrite::Batch(_) => Confirmation::Batch(outcome),
            DiskWrite::Generation(_) => Confirmation::Generation { is_stored: outcome.is_ok() },
            DiskWrite::Boot => return,
        };
        match self.disks.latency_us / 2 {
            0 => self.confirm_write(host, confirmation),
            half_us => {
                self.note_moment(host, Moment::Stored);
                self.schedule_input(host, half_us, Input::Stored(confirmation));
            }
        }
    }

    pub(super) fn confirm_write(&mut self, host: HostId, confirmation: Confirmation) {
        if matches!(confirmation, Confirmation::Batch(Ok(()))) {
            self.disks.behind.remove(&host);
        }
        let now = self.host(host).now(self.now_us());
        let Some(driver) = self.host_mut(host).driver_mut() else { return };
        match confirmation {
            Confirmation::Batch(outcome) => driver.stored(outcome),
            Confirmation::Generation { is_stored } => driver.generation_stored(now, is_stored),
        }
    }

    fn store(&mut self, host: HostId, write: &DiskWrite) {
        match write {
            DiskWrite::Batch(batch) => self.store_batch(host, batch),
            DiskWrite::Generation(generation) => {
                let grows = self.host_mut(host).persist_generation(*generation);
                self.checks.persisted(host, grows, *generation);
            }
            DiskWrite::Boot => self.host_mut(host).store_boot(),
        }
    }

    fn store_batch(&mut self, host: HostId, Batch { specs, own_specs, deltas, leases }: &Batch) {
        for (slot, new) in specs {
            match new {
                InSlot::Entry(spec) => {
                    self.host_mut(host).store_spec(*slot, Arc::clone(spec));
                    let holder = (host, self.node_id(host));
                    self.oracle.specs.note_stored(holder, spec);
                }
                InSlot::Deleted(at) => self.host_mut(host).delete_spec(*slot, Some(*at)),
                InSlot::Proven(at, proof) => self.host_mut(host).store_proof(*slot, *at, Arc::clone(proof)),
                InSlot::Nothing => self.host_mut(host).delete_spec(*slot, None),
            }
        }
        for signed in own_specs {
            self.store_own_spec(host, signed);
        }
        for (delta, history) in deltas {
            let target = self.host_mut(host);
            target.tables_mut().store(delta, history);
            target.own_writes.stored.extend(delta.changes.iter().map(|change| without_health(delta.scope, change)));
        }
        for (endpoint, grace) in leases {
            self.host_mut(host).store_lease(*endpoint, *grace);
        }
    }
}
