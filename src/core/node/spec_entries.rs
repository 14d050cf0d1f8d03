//! Spec entries on their way through a node: from any source to the spec, and from there to all parts that depend on them.

use std::sync::Arc;
use std::time::Duration;

use super::Node;
use super::context::Phase;
use super::events::{Effect, Event, LoadedSpec};
use super::spec::ca_rotation::SIGN_TABLES_AFTER;
use super::spec::store::Outcome;
use super::spec::{self, Arrival, News, Received};
use super::time::Now;
use super::timer_table::Alarm;
use crate::record::NodeId;
use crate::record::spec::{Hlc, SpecEntry, SpecField};
use crate::wire::certificate::Credential;
use crate::wire::rpc::Reply;
use crate::wire::signed_spec::{SignedSpec, is_ca_slot};
use crate::wire::spec_broadcast::SpecBroadcast;

/// Received entries handled without a pause, some 1 ms.
const HANDLED_AT_ONCE: usize = 12;

impl Node {
    /// Loads the entries of the last process from the disk. Listeners are not told.
    pub(super) fn load_specs(&mut self, stored: Vec<LoadedSpec>, collected: Vec<(u64, Hlc)>, proofs: Vec<SignedSpec>) {
        for node in self.spec.load(&mut self.core, stored, collected, proofs) {
            self.members.set_spec(node, self.spec.node_spec(node));
        }
        self.members.set_admitted(self.spec.rolls().admitted().cloned());
        // The last process ended before it had deleted its membership, or an older disk was restored.
        if let Some(entry) = self.spec.removal(self.core.me.id).map(|held| Arc::clone(&held.spec)) {
            self.this_node_removed(entry);
        }
    }

    /// Handles an entry from any source. Returns whether it was new.
    pub(super) fn handle_spec(&mut self, now: Now, signed: SignedSpec, news: News) -> bool {
        match self.spec.accept(&mut self.core, now, signed, news) {
            Arrival::Ignored => false,
            Arrival::Deleted(deletion) => {
                self.handle_spec(now, deletion, News::Own);
                false
            }
            Arrival::Resigned => true,
            Arrival::New(slot, outcome) => {
                self.specs_changed(now, outcome);
                self.spec.spread(&mut self.core, now, slot, news);
                true
            }
        }
    }

    /// Handles entries that have come without their certificates.
    pub(super) fn handle_spec_broadcasts(&mut self, now: Now, sender: NodeId, broadcasts: Vec<SpecBroadcast>) {
        for broadcast in broadcasts {
            if let Some(signed) =
                self.spec.handle_broadcast(&mut self.core, self.members.list(), now, sender, broadcast)
            {
                self.handle_spec(now, signed, News::Heard);
            }
        }
    }

    /// A fetch of entries has ended, with or without a reply.
    pub(super) fn specs_fetched(&mut self, now: Now, from: NodeId, reply: Option<Reply>) {
        if let Some(Reply::Specs(specs)) = reply {
            self.spec.pushed(specs);
            self.handle_received_specs(now);
        }
        self.spec.fetch_ended(&mut self.core, now, from);
    }

    /// Sends new entries over the tree, or begins their gossip.
    pub(super) fn send_spec_broadcasts(&mut self, now: Now) {
        let Self { core, members, spec, .. } = self;
        spec.send_broadcasts(core, members.list(), now, members.awaits_first_sync(core));
        if spec.gossiped() > 0 {
            members.schedule_broadcast(core, now);
        }
    }

    /// Handles some of the entries that came over TLS. Datagrams wait meanwhile.
    pub(super) fn handle_received_specs(&mut self, now: Now) {
        let mut left = HANDLED_AT_ONCE;
        while let Some(received) = self.spec.next_received() {
            match received {
                Received::Entry { signed, is_news } => {
                    let news = if is_news && self.core.phase.has_synced() { News::Heard } else { News::Old };
                    self.handle_spec(now, signed, news);
                    left = left.saturating_sub(1);
                }
                Received::End(Some(piece)) => {
                    let Self { core, members, spec, endpoints, .. } = self;
                    if let Some(digest) = spec.piece_compared(core, &piece) {
                        endpoints.state_synced(core, members.list(), now, piece.peer, digest);
                    }
                }
                Received::End(None) => {}
            }
            if left == 0 && self.spec.may_received_wait() {
                // Not within this call: what has arrived meanwhile comes first.
                return self.core.timers.set(now.mono + Duration::from_micros(1), Alarm::ReceivedSpecs);
            }
        }
    }

    /// Entries that were made here are on the disk: applies them.
    pub(super) fn own_specs_stored(&mut self, now: Now, stored: Vec<SignedSpec>) {
        for signed in stored {
            let slot = signed.slot();
            if !self.handle_spec(now, signed.clone(), News::Own)
                && let Some(slot) = slot
            {
                self.spec.correct_disk(&mut self.core, slot);
                self.spec.keep_overtaken(slot, signed);
            }
        }
    }

    /// An entry is on the disk.
    pub(super) fn spec_stored(&mut self, now: Now, slot: u64, spec: &Arc<SignedSpec>) {
        self.spec.stored(slot, spec);
        self.acks.spec_stored(&mut self.core, self.members.list(), &self.spec, slot);
        if is_ca_slot(slot) {
            self.announce_cas(now, None);
        }
    }

    /// Collects deletions that all members have.
    pub(super) fn collect_deletions(&mut self, now: Now) {
        let Self { core, members, spec, .. } = self;
        // Until then, this node does not know all members.
        if members.awaits_first_sync(core) {
            return;
        }
        let others = members.possible_members(core, spec);
        let (outcome, forgotten) = spec.collect_deletions(core, &others);
        self.specs_changed(now, outcome);
        self.forget_deletions(forgotten);
    }

    /// A manager has sent deletions. `outcome`: what the collected ones have changed.
    pub(super) fn deletions_remembered(&mut self, now: Now, outcome: Outcome) {
        self.specs_changed(now, outcome);
        let forgotten = self.spec.forget_earliest_deletions();
        self.forget_deletions(forgotten);
        self.handle_received_specs(now);
    }

    /// Deletes the times of collected deletions from the disk.
    fn forget_deletions(&mut self, slots: Vec<u64>) {
        for slot in slots {
            self.core.effect(Effect::DeleteSpec { slot, deleted_at: None, proof: None });
        }
    }

    /// This node has joined a manager again that has an earlier CA. `theirs` are that manager's entries for the settings of
    /// [`Node::unproven_specs`]. They replace this node's own ones, and what the manager does not know is gone.
    pub(super) fn follow_restored_manager(&mut self, now: Now, theirs: Vec<SignedSpec>) {
        for signed in theirs {
            self.handle_spec(now, signed, News::Old);
        }
        let (outcome, forgotten) = self.spec.drop_unproven();
        self.specs_changed(now, outcome);
        self.forget_deletions(forgotten);
        self.spec.fetch_deletions_again(&mut self.core, now);
    }

    /// Other entries are in force. All that depends on them learns of it here: the disk, this node's certificate, listeners,
    /// the member list.
    fn specs_changed(&mut self, now: Now, outcome: Outcome) {
        let Outcome { removed, changes, are_cas_changed, are_rolls_changed } = outcome;
        self.spec.forget(&mut self.core, removed);
        if are_cas_changed || changes.iter().any(|change| change.key.field == SpecField::Ca) {
            self.spec.follow_cas();
            self.renew_signer(now);
            self.continue_rotation(now);
        }
        for change in changes {
            let cause = spec::publish(&mut self.core, &change);
            let Some(node) = spec::node_of(change.key.subject) else { continue };
            self.members.spec_changed(&mut self.core, cause, node, self.spec.node_spec(node));
            if let (SpecField::Removed, Some(entry)) = (&change.key.field, change.new) {
                if node == self.core.me.id {
                    self.this_node_removed(entry);
                } else {
                    let (members, mut parts) = self.split();
                    members.expel(&mut parts, now, node, &entry);
                }
            }
        }
        if are_rolls_changed {
            self.members.admitted_changed(&mut self.core, self.spec.rolls().admitted().cloned());
        }
    }

    /// If members are changing to a new CA, looks after the entries under the old CA until they are done.
    pub(super) fn continue_rotation(&mut self, now: Now) {
        if self.spec.is_changing_ca() {
            self.core.timers.set_by(now.mono, Alarm::Resign);
        }
    }

    /// Tells the members how far this node has come with its certificates.
    pub(super) fn announce_cas(&mut self, now: Now, expires_at_ms: Option<u64>) {
        let cas = self.spec.announced_cas(self.own_cas);
        self.members.update_details(&mut self.core, now, |details| {
            details.certificate_expires_at_ms = expires_at_ms.unwrap_or(details.certificate_expires_at_ms);
            (details.certificate_ca, details.reserve_ca) = cas;
        });
    }

    /// This node is no longer a member: it sends nothing any more.
    fn this_node_removed(&mut self, entry: Arc<SpecEntry>) {
        self.core.phase = Phase::Removed;
        self.detector.clear();
        self.core.effect(Event::Removed(entry));
    }

    /// This node has a new certificate, or the trusted CAs have changed: signs with another key from now on if necessary,
    /// and its metadata again. Nodes that join later may not trust the old CA any more.
    pub(super) fn renew_signer(&mut self, now: Now) {
        let Self { core, members, spec, endpoints, .. } = self;
        let is_other = |new: &Credential| new.certificate() != core.signer.credential().certificate();
        if let Some(credential) = spec.known_credential().filter(is_other) {
            let role = credential.certified().role;
            let has_other_key = !credential.has_key_of(core.signer.credential());
            core.signer.set_credential(credential);
            members.announce_certificate(core.me.id);
            members.update_own_meta(core, now, |meta| meta.role = role);
            if has_other_key {
                endpoints.sign_own(core);
                core.timers.set(now.mono + SIGN_TABLES_AFTER, Alarm::SignTables);
            }
        }
    }
}
