//! Sends deltas to all attached members, over the [tree](crate::node::spread::tree). `lazy_repair` and `anti_entropy` repair what is lost.
//!
//! The queue holds versions, not deltas: when an entry is sent, its delta leads to the newest version here. The first
//! delta is sent at once; the ones right after it wait for [`Config::coalesce`](crate::node::Config::coalesce)
//! and are sent together. Owners take turns, and all of them share a byte budget.
//!
//! A process that was stopped finds old deltas in its receive buffers, those of connections too. Their records may be
//! deleted by now. It applies none of them, and asks their senders for the present version.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::audience::Audience;
use super::store::TableId;
use crate::node::context::Context;
use crate::node::counters::PacketKind;
use crate::node::mutants::Mutant;
use crate::node::spread::tree::{ANSWERS_MAX, Budget, QUEUE_MAX};
use crate::node::timer_table::Alarm;
use crate::node::{Identity, Instant, Now};
use crate::record::network::NetworkId;
use crate::record::{NodeId, Version};
use crate::wire::codec;
use crate::wire::endpoint_delta::{Broadcast, Delta, IHave, RingRange, Scope};

/// Bytes of an encoded range, at most.
const RANGE_BYTES_MAX: usize = 1 + 9;

/// Deltas to be sent.
#[derive(Debug, Default)]
pub(super) struct SendQueue {
    /// The version from which each delta starts, by table and range.
    queue: BTreeMap<(NodeId, Scope, RingRange), Version>,
    /// The owner that was served last.
    served: Option<NodeId>,
    sent: Instant,
    budget: Budget,
}

impl SendQueue {
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    /// Queued entries, starting with the owner after the one that was served last.
    fn in_turn(&self) -> Vec<(NodeId, Scope, RingRange)> {
        let Some(served) = self.served else { return self.queue.keys().copied().collect() };
        let last = Scope::Network(NetworkId::from_bytes([u8::MAX; 16]));
        let after = (served, last, RingRange(u64::MAX));
        let later = self.queue.range((Bound::Excluded(after), Bound::Unbounded));
        let rest = self.queue.range(..=after);
        later.chain(rest).map(|(key, _)| *key).collect()
    }
}

/// Deltas and announcements for one member.
struct Batch {
    to: Identity,
    deltas: Vec<u8>,
    announcements: Vec<IHave>,
}

impl Batch {
    const fn new(to: Identity) -> Self {
        Self { to, deltas: Vec::new(), announcements: Vec::new() }
    }
}

impl SendQueue {
    /// Queues a delta for all members in a range.
    pub(super) fn push(&mut self, core: &mut Context, now: Now, table: TableId, range: RingRange, since: Version) {
        if core.config.has(Mutant::NoDeltaForwarding) {
            return;
        }
        let key = (table.owner, table.scope, range);
        let is_full = self.queue.len() >= QUEUE_MAX;
        match self.queue.get_mut(&key) {
            Some(queued) => *queued = since.min(*queued),
            None if !is_full => {
                self.queue.insert(key, since);
            }
            None => core.stats.deltas_unsent += 1,
        }
        let due = now.mono.max(self.sent + core.config.coalesce);
        core.timers.set_by(due, Alarm::Deltas);
    }

    /// Sends queued deltas, as far as the budget goes.
    pub(super) fn send_due(&mut self, core: &mut Context, audience: &mut Audience<'_>, now: Now) {
        self.sent = now.mono;
        self.budget.refill(now);
        let mut batches = BTreeMap::new();
        for (owner, scope, range) in self.in_turn() {
            if self.budget.is_spent() {
                break;
            }
            self.served = Some(owner);
            let Some(since) = self.queue.remove(&(owner, scope, range)) else { continue };
            if let Some(delta) = audience.store.delta_since(scope, owner, since) {
                self.add_to_batches(core, audience, &delta, range, &mut batches);
            }
        }
        for batch in batches.into_values() {
            self.send_batch(core, batch);
        }
        if !self.queue.is_empty() {
            core.timers.set(now.mono + core.config.coalesce, Alarm::Deltas);
        }
    }

    /// Forwards a delta unchanged.
    pub(super) fn forward(
        &mut self,
        core: &mut Context,
        audience: &mut Audience<'_>,
        now: Now,
        delta: &Delta,
        range: RingRange,
    ) {
        self.budget.refill(now);
        let mut batches = BTreeMap::new();
        if !self.budget.is_spent() {
            self.add_to_batches(core, audience, delta, range, &mut batches);
        }
        for batch in batches.into_values() {
            self.send_batch(core, batch);
        }
    }

    /// Adds a delta to the batches of the members that cover parts of the range.
    fn add_to_batches(
        &mut self,
        core: &mut Context,
        audience: &mut Audience<'_>,
        delta: &Delta,
        range: RingRange,
        batches: &mut BTreeMap<NodeId, Batch>,
    ) {
        let bytes = encode(core, delta);
        for (to, range) in audience.branches(delta.scope, [core.me.id, delta.owner], range) {
            let batch = batches.entry(to.id).or_insert_with(|| Batch::new(to));
            let Some(bytes) = &bytes else {
                batch.announcements.push(announce_large(delta, range));
                continue;
            };
            if batch.deltas.len() + RANGE_BYTES_MAX + bytes.len() > core.config.section_bytes_max() {
                let deltas = std::mem::take(&mut batch.deltas);
                self.send_batch(core, Batch { deltas, ..Batch::new(to) });
            }
            Broadcast::append(range, bytes, &mut batch.deltas);
        }
    }

    fn send_batch(&mut self, core: &mut Context, batch: Batch) {
        let Batch { to, deltas, announcements } = batch;
        let mut writer = core.writer();
        if !deltas.is_empty() {
            writer.deltas(&deltas);
            self.budget.spend(deltas.len());
        }
        let mut rest = announcements.as_slice();
        loop {
            let written = writer.ihave(rest);
            rest = rest.get(written..).unwrap_or_default();
            let is_stuck = writer.is_empty();
            let full = std::mem::replace(&mut writer, core.writer());
            core.send(to, PacketKind::Endpoints, full);
            if rest.is_empty() || is_stuck {
                return;
            }
        }
    }

    /// Sends requested deltas to one member, in a few datagrams at most. Large deltas are announced instead.
    pub(super) fn send_deltas(&mut self, core: &mut Context, to: Identity, deltas: &[Delta]) {
        let room = core.config.section_bytes_max();
        let mut batches = vec![Batch::new(to)];
        for delta in deltas {
            let Some(batch) = batches.last_mut() else { return };
            let Some(bytes) = encode(core, delta) else {
                batch.announcements.push(announce_large(delta, None));
                continue;
            };
            if batch.deltas.len() + RANGE_BYTES_MAX + bytes.len() <= room {
                Broadcast::append(None, &bytes, &mut batch.deltas);
            } else if batches.len() < ANSWERS_MAX {
                let mut next = Batch::new(to);
                Broadcast::append(None, &bytes, &mut next.deltas);
                batches.push(next);
            }
        }
        for batch in batches {
            self.send_batch(core, batch);
        }
    }
}

/// Encodes a delta; none: it does not fit into a datagram.
fn encode(core: &Context, delta: &Delta) -> Option<Vec<u8>> {
    let room = core.config.section_bytes_max().saturating_sub(RANGE_BYTES_MAX);
    let bytes = (delta.bytes() / 2 <= room).then(|| codec::encode(delta))?;
    (bytes.len() <= room).then_some(bytes)
}

/// Announces a delta that does not fit into a datagram. The receiver fetches it over TLS.
fn announce_large(delta: &Delta, range: Option<RingRange>) -> IHave {
    IHave { scope: delta.scope, owner: delta.owner, version: delta.version(), is_large: true, range }
}
