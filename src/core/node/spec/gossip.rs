//! Spec entries with their certificates, from a node that has not synced yet: it sends each new entry to a dozen random members, beside
//! node metadata.

use super::{SPECS_AT_ONCE, Spec, push};
use crate::node::context::Context;
use crate::node::counters::PacketKind;
use crate::node::members::member::Identity;
use crate::record::spec::Slot;
use crate::wire::packet::Writer;
use crate::wire::signed_spec::Batch;

/// Datagrams with spec entries to one node in one round of gossip.
const DATAGRAMS_AT_ONCE: usize = 4;

impl Spec {
    /// Number of entries that are being gossiped.
    pub(in crate::node) fn gossiped(&self) -> usize {
        self.gossip.len()
    }

    /// Gossips the entry in a slot, if there still is one.
    pub(super) fn gossip(&mut self, slot: u64, cluster_size: usize) {
        if let Some(held) = self.store.by_hash(slot) {
            self.gossip.add(held.spec.slot(), cluster_size, true);
        }
    }

    /// Adds queued entries to a datagram, as many as fit. Returns the others of this round.
    pub(in crate::node) fn piggyback(&mut self, writer: &mut Writer) -> Vec<Slot> {
        let mut slots: Vec<_> = self.gossip.next().take(SPECS_AT_ONCE).cloned().collect();
        let written = self.write(writer, &slots);
        slots.split_off(written)
    }

    fn write(&mut self, writer: &mut Writer, slots: &[Slot]) -> usize {
        let entries = slots.iter().map_while(|slot| self.store.in_slot(slot)).map(|held| &*held.signed);
        let written = writer.specs(entries);
        self.gossip.sent_of(slots.get(..written).unwrap_or_default());
        written
    }

    /// Sends the entry in a slot to a node.
    pub(in crate::node) fn send_entry(&self, core: &mut Context, to: Identity, slot: &Slot) {
        let mut writer = core.writer();
        writer.specs(self.store.in_slot(slot).map(|held| &*held.signed).into_iter());
        core.send(to, PacketKind::Specs, writer);
    }

    /// Sends entries that did not fit beside node metadata: in datagrams of their own, or over TLS if one is too large.
    pub(in crate::node) fn send(&mut self, core: &mut Context, to: Identity, mut slots: &[Slot]) {
        for _ in 1..DATAGRAMS_AT_ONCE {
            if slots.is_empty() {
                return;
            }
            let mut writer = core.writer();
            let written = self.write(&mut writer, slots);
            if written == 0 {
                let entries = slots.iter().filter_map(|slot| self.store.in_slot(slot)).map(|held| &*held.signed);
                push(core, to.addr, to.id, Batch::by_signer(entries));
                self.gossip.sent_of(slots);
                return;
            }
            core.send(to, PacketKind::Specs, writer);
            slots = slots.get(written..).unwrap_or_default();
        }
    }
}
