//! The queue between the node and its disk. The node never waits: changes are collected here, and written one [`Batch`] at a time.
//!
//! - Spec entries of other nodes: only the newest one of each slot is written, after [`LINGER`] unless a member waits for it. This node
//!   acknowledges it after the write.
//! - Own spec entries and endpoints: they take effect only after the write. `node::endpoints::draft` has the exceptions.
//! - An own entry that is void must not replace a valid one on the disk. So a change of roles ends its batch, and later entries are
//!   judged again before theirs ([`WriteQueue::take_void_specs`]).
//! - After a failed write there is one attempt every second until the disk accepts a write, even if nothing else waits.
//!   So the finding `storage` ends by itself.
//! - The node tells the other nodes while its disk refuses writes ([`WriteQueue::take_news`]).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::actions::{Batch, InSlot, Requesters};
use super::leases::{Claim, OwnEndpoint};
use crate::node::Instant;
use crate::record::spec::SpecValue;
use crate::record::{Role, Version};
use crate::wire::endpoint_delta::{Delta, VersionRef};
use crate::wire::signed_spec::SignedSpec;

/// How long an entry of another node waits for further changes to share its sync. Entries come in groups, such as the parts of a service.
const LINGER: Duration = Duration::from_millis(30);
/// Time between two attempts to write to a disk that refuses.
const RETRY: Duration = Duration::from_secs(1);
/// How long after a refused write the disk counts as failing. A full disk takes some small writes between refusals.
const FAILING_FOR: Duration = Duration::from_secs(5);
/// Changes of own spec entries that may wait for the disk; more are refused.
const OWN_SPECS_MAX: usize = 256;
/// Deltas of own tables that may wait for the disk, and writers; more writes are refused.
const DELTAS_MAX: usize = 4_096;

/// A write into an own table whose requester waits for the disk.
pub(super) struct PendingWrite<R: Requesters> {
    pub writer: R::Writer,
    /// The version that this write has produced. `None`: it has changed nothing.
    pub version: Option<VersionRef>,
    pub claim: Option<Claim>,
}

/// Own spec entries whose requester waits for the disk.
pub(super) struct PendingSpecs<R: Requesters> {
    pub operator: R::Operator,
    pub specs: Vec<SignedSpec>,
}

impl<R: Requesters> PendingSpecs<R> {
    fn takes_rights(&self) -> bool {
        let mut entries = self.specs.iter().filter_map(|signed| signed.entry().ok());
        entries.any(|entry| matches!(entry.value, SpecValue::Role(Role::Worker) | SpecValue::Removed))
    }
}

/// The changes of one transaction, and who waits for them.
pub(super) struct Changes<R: Requesters> {
    pub specs: BTreeMap<u64, InSlot<Arc<SignedSpec>>>,
    pub own_specs: Vec<PendingSpecs<R>>,
    pub deltas: Vec<(Arc<Delta>, Vec<Version>)>,
    pub leases: BTreeMap<OwnEndpoint, Option<Duration>>,
    pub writes: Vec<PendingWrite<R>>,
}

impl<R: Requesters> Changes<R> {
    const fn new() -> Self {
        Self {
            specs: BTreeMap::new(),
            own_specs: Vec::new(),
            deltas: Vec::new(),
            leases: BTreeMap::new(),
            writes: Vec::new(),
        }
    }

    fn has_tables(&self) -> bool {
        !self.deltas.is_empty() || !self.leases.is_empty() || !self.writes.is_empty()
    }

    fn is_empty(&self) -> bool {
        self.specs.is_empty() && self.own_specs.is_empty() && !self.has_tables()
    }

    fn batch(&self) -> Batch {
        let own_specs = self.own_specs.iter().flat_map(|pending| &pending.specs).cloned().collect();
        Batch { specs: self.specs.clone(), own_specs, deltas: self.deltas.clone(), leases: self.leases.clone() }
    }
}

/// See the module.
pub(super) struct WriteQueue<R: Requesters> {
    waiting: Changes<R>,
    /// What the caller is storing.
    storing: Option<Changes<R>>,
    /// The own spec entries of the last batch, by slot, until the next batch begins.
    just_stored: BTreeMap<u64, SignedSpec>,
    /// Until when the waiting entries of other nodes may linger.
    linger_until: Instant,
    /// The time of the next attempt, if the last one has failed.
    retry: Option<Instant>,
    /// Until when the disk counts as failing.
    failing_until: Option<Instant>,
    /// The other nodes were told that the disk fails.
    is_announced: bool,
}

impl<R: Requesters> WriteQueue<R> {
    pub(super) const fn new() -> Self {
        Self {
            waiting: Changes::new(),
            storing: None,
            just_stored: BTreeMap::new(),
            linger_until: Instant::ZERO,
            retry: None,
            failing_until: None,
            is_announced: false,
        }
    }

    /// Stores another node's spec entry in `slot`, or deletes the one in it.
    pub(super) fn store_spec(&mut self, now: Instant, slot: u64, new: InSlot<Arc<SignedSpec>>) {
        if self.has_own_spec(slot) {
            // The disk may have an own entry that has become void during its write.
            self.linger_until = now;
        } else if self.waiting.specs.is_empty() {
            self.linger_until = now + LINGER;
        }
        self.waiting.specs.insert(slot, new);
    }

    /// The node wants `spec` in `slot`. Returns whether the last batch has put it there: then nothing else has to follow it.
    pub(super) fn keep_spec(&mut self, slot: u64, spec: &SignedSpec) -> bool {
        let is_stored = self.just_stored.get(&slot) == Some(spec);
        if is_stored {
            self.waiting.specs.remove(&slot);
        }
        is_stored
    }

    /// Whether the last batch has put an own entry in `slot`.
    pub(super) fn has_own_spec(&self, slot: u64) -> bool {
        self.just_stored.contains_key(&slot)
    }

    /// Stores own spec entries. Gives them back if too many wait.
    pub(super) fn store_own_specs(&mut self, specs: PendingSpecs<R>) -> Option<PendingSpecs<R>> {
        if self.waiting.own_specs.len() >= OWN_SPECS_MAX {
            return Some(specs);
        }
        self.waiting.own_specs.push(specs);
        None
    }

    /// Takes out the changes of operators that need no write any more.
    pub(super) fn take_void_specs(&mut self, is_void: impl Fn(&SignedSpec) -> bool) -> Vec<PendingSpecs<R>> {
        if self.storing.is_some() {
            return Vec::new();
        }
        self.waiting.own_specs.extract_if(.., |pending| pending.specs.iter().any(&is_void)).collect()
    }

    pub(super) fn store_delta(&mut self, delta: Arc<Delta>, history: Vec<Version>) {
        self.waiting.deltas.push((delta, history));
    }

    pub(super) fn store_leases(&mut self, rows: impl Iterator<Item = (OwnEndpoint, Option<Duration>)>) {
        self.waiting.leases.extend(rows);
    }

    /// Nothing waits, and the last write has succeeded.
    pub(super) fn is_idle(&self) -> bool {
        self.storing.is_none() && self.retry.is_none() && self.waiting.is_empty()
    }

    /// Whether another write into an own table is accepted.
    pub(super) fn has_room(&self) -> bool {
        let storing = self.storing.as_ref().map_or(0, |storing| storing.writes.len());
        self.waiting.deltas.len() < DELTAS_MAX && self.waiting.writes.len() + storing < DELTAS_MAX
    }

    /// Lets a write wait for its delta. A write that has changed nothing relies on the writes before it, and waits for them. If there
    /// are none, it is given back.
    pub(super) fn await_write(&mut self, write: PendingWrite<R>) -> Option<PendingWrite<R>> {
        self.store_leases(write.claim.iter().flat_map(Claim::rows));
        if write.version.is_some() || write.claim.is_some() || !self.waiting.writes.is_empty() {
            self.waiting.writes.push(write);
        } else if let Some(storing) = self.storing.as_mut().filter(|storing| !storing.writes.is_empty()) {
            storing.writes.push(write);
        } else {
            return Some(write);
        }
        None
    }

    /// When time alone changes something.
    pub(super) fn due(&self) -> Option<Instant> {
        let lingering = (!self.waiting.specs.is_empty()).then_some(self.linger_until);
        let batch = self.retry.or(lingering).filter(|_| self.storing.is_none());
        batch.into_iter().chain(self.failing_until).min()
    }

    /// Whether the disk fails, if that has changed since the last call.
    pub(super) fn take_news(&mut self, now: Instant) -> Option<bool> {
        self.failing_until.take_if(|until| *until <= now);
        let is_failing = self.failing_until.is_some();
        (std::mem::replace(&mut self.is_announced, is_failing) != is_failing).then_some(is_failing)
    }

    /// The batch that the caller has to store now. `is_awaited`: a member waits for entries to be stored.
    pub(super) fn next_batch(&mut self, now: Instant, is_awaited: bool) -> Option<Batch> {
        let has_own = !self.waiting.own_specs.is_empty() || self.waiting.has_tables();
        let has_others = !self.waiting.specs.is_empty() && (is_awaited || now >= self.linger_until);
        let is_due = self.retry.map_or(has_own || has_others, |at| now >= at);
        if self.storing.is_some() || !is_due {
            return None;
        }
        self.just_stored.clear();
        let mut changes = std::mem::replace(&mut self.waiting, Changes::new());
        if let [earlier @ .., _] = changes.own_specs.as_slice()
            && let Some(last) = earlier.iter().position(PendingSpecs::takes_rights)
        {
            self.waiting.own_specs = changes.own_specs.split_off(last + 1);
        }
        Some(self.storing.insert(changes).batch())
    }

    /// What is still worth storing when the process ends. No operator learns of own spec entries any more.
    pub(super) fn into_last_batch(mut self) -> Option<Batch> {
        self.waiting.own_specs.clear();
        (!self.waiting.is_empty()).then(|| self.waiting.batch())
    }

    /// The batch is on the disk.
    pub(super) fn succeeded(&mut self) -> Changes<R> {
        self.retry = None;
        let stored = self.storing.take().unwrap_or(Changes::new());
        let own = stored.own_specs.iter().flat_map(|pending| &pending.specs);
        self.just_stored = own.filter_map(|spec| Some((spec.slot()?, spec.clone()))).collect();
        stored
    }

    /// The disk has refused the batch. Returns what is lost. Spec entries of other nodes are written again.
    pub(super) fn failed(&mut self, now: Instant) -> Changes<R> {
        self.retry = Some(now + RETRY);
        self.failing_until = Some(now + FAILING_FOR);
        let mut lost = self.storing.take().unwrap_or(Changes::new());
        for (slot, new) in std::mem::take(&mut lost.specs) {
            self.waiting.specs.entry(slot).or_insert(new);
        }

        // Later writes continue those that were lost.
        if lost.has_tables() {
            lost.deltas.append(&mut self.waiting.deltas);
            lost.leases.append(&mut self.waiting.leases);
            lost.writes.append(&mut self.waiting.writes);
        }
        lost
    }
}
