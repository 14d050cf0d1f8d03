//! When deletions of labels and registers are collected, so that the store does not grow with everything that ever existed.
//!
//! A deletion has to stay until no member has the deleted value any more. Digests show that:
//! they leave deletions out. So a member with this node's digest has no value that was deleted here. Each node finds out
//! for itself, in rounds:
//! 1. The round begins with the deletions that are stored by then.
//! 2. It ends when all listed members have sent a digest that equals this node's. Members that are down or have left count
//!    until they leave the list.
//! 3. The deletions are collected: only slot and time remain, in memory and on the disk. The latest ones also keep their
//!    signatures (`proofs`).
//!
//! # Values that come back
//! A machine that was away for longer than it was listed, or that was restored from a backup, offers the deleted value
//! again. The others still know the time of the deletion, and refuse the value. They answer with the signed deletion if they
//! still have it. Otherwise a manager among them signs it again, with that time, so that the machine deletes the value, too.
//! The old time keeps later values safe: the signer of a later value knew of the deletion, or of a later entry (`store`, Clocks).
//! A worker passes the value on to a manager, as the machine rarely compares its entries with one in a large cluster.
//! Nodes that join later get the deletions, too (`handover`).
//!
//! Inputs: digests of members, values that were refused. Output: collected and repeated deletions.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::seq::IndexedRandom as _;

use super::handover::is_manager;
use super::store::{Outcome, SpecStore};
use super::{Refused, SPECS_AT_ONCE, Spec, push};
use crate::node::context::Context;
use crate::node::members::member::Identity;
use crate::node::members::member_list::MemberList;
use crate::node::time::Now;
use crate::node::timer_table::Alarm;
use crate::record::spec::{Hlc, SpecEntry, SpecValue, Timestamp};
use crate::record::{NodeId, Role};
use crate::wire::signed_spec::{Batch, SignedSpec, SpecVersion, slot_hash};

/// Deletions that are collected without a pause.
const COLLECTED_AT_ONCE: usize = 512;
/// How long a worker gathers values that have come back, before it shows them to a manager.
const GATHERING: Duration = Duration::from_millis(20);

/// The present round.
#[derive(Debug, Default)]
pub(super) struct Collection {
    /// The deletions that are to be collected.
    deletions: Vec<SpecVersion>,
    /// Members whose digests have been equal to this node's since the round began.
    confirmed: BTreeSet<NodeId>,
}

impl Collection {
    /// The digests of a member and of this node are equal.
    pub(super) fn confirm(&mut self, member: NodeId) {
        if !self.deletions.is_empty() {
            self.confirmed.insert(member);
        }
    }

    /// Returns deletions that all members have, some at a time. Begins the next round after the last one.
    fn next(&mut self, store: &SpecStore, members: &[NodeId]) -> Vec<SpecVersion> {
        if self.deletions.is_empty() {
            self.confirmed.clear();
            self.deletions = store.deletions().collect();
        } else if members.iter().all(|member| self.confirmed.contains(member)) {
            let rest = self.deletions.len().saturating_sub(COLLECTED_AT_ONCE);
            return self.deletions.split_off(rest);
        }
        Vec::new()
    }
}

/// A value that was refused because its deletion was collected: the deletion, as this manager signs it again.
fn repeated(refused: &SpecEntry, deleted_at: Hlc, signer: NodeId) -> Option<SpecEntry> {
    let value = match &refused.value {
        SpecValue::Label(key, _) => SpecValue::Label(key.clone(), None),
        SpecValue::Register(name, _) => SpecValue::Register(name.clone(), None),
        _ => return None,
    };
    let timestamp = Timestamp { at: deleted_at, signer };
    let deletion = SpecEntry { subject: refused.subject, value, reason: None, deadline_ms: None, timestamp };
    (refused.timestamp < timestamp).then_some(deletion)
}

impl Spec {
    /// Collects some deletions that all `members` have, if it is time to do so. The caller passes on what has changed.
    /// Also returns the slots of deletions that are forgotten.
    pub(in crate::node) fn collect_deletions(&mut self, core: &mut Context, members: &[NodeId]) -> (Outcome, Vec<u64>) {
        let mut deletions = self.collection.next(&self.store, members);
        // A collected deletion is acknowledged at once, so the disk has to have it.
        deletions.retain(|deletion| !self.unstored.contains_key(&deletion.slot));
        let held: Vec<_> = deletions.iter().filter_map(|deletion| self.store.by_hash(deletion.slot)).cloned().collect();
        let collected = self.store.collect(&deletions);
        for held in held {
            self.keep_proof(core, &held.spec, held.signed);
        }
        collected
    }

    /// Sends those of these entries that are deletions.
    pub(in crate::node) fn send_deletions(
        &mut self,
        core: &mut Context,
        to: Identity,
        tcp_only: bool,
        versions: &[SpecVersion],
    ) {
        let held = versions.iter().filter_map(|version| self.store.by_hash(version.slot));
        let deletions = held.filter(|held| held.is_deletion());
        if tcp_only {
            push(core, to.addr, to.id, Batch::by_signer(deletions.map(|held| &*held.signed)));
        } else {
            let slots: Vec<_> = deletions.map(|held| held.spec.slot()).collect();
            self.send(core, to, &slots);
        }
    }

    /// Forgets the earliest collected deletions if there are too many. Returns their slots.
    pub(in crate::node) fn forget_earliest_deletions(&mut self) -> Vec<u64> {
        self.store.forget_earliest()
    }

    /// Shows a manager the values that have come back.
    pub(in crate::node) fn report_returned_values(&mut self, core: &mut Context, members: &MemberList) {
        let returned = std::mem::take(&mut self.returned);
        let managers: Vec<_> = members.iter_active().filter(is_manager).map(|member| member.swim.identity).collect();
        if let Some(Identity { id, addr, .. }) = managers.choose(&mut core.rng).copied() {
            push(core, addr, id, Batch::by_signer(returned.values()));
        }
    }

    /// A manager deletes a value again whose deletion was collected: returns the entry. A worker keeps the value for
    /// [`Spec::report_returned_values`].
    pub(super) fn delete_again(&mut self, core: &mut Context, now: Now, refused: Refused) -> Option<SignedSpec> {
        let (certified, slot) = (self.credential.certified(), slot_hash(&refused.entry.slot()));
        let deleted_at = self.store.collected(slot).filter(|_| core.phase.has_synced())?;
        if certified.role != Role::Manager {
            // The next comparison brings further ones again.
            if self.returned.len() < SPECS_AT_ONCE {
                self.returned.insert(slot, refused.signed);
                core.timers.set_by(now.mono + GATHERING, Alarm::ReturnedValues);
            }
            return None;
        }
        let deletion = repeated(&refused.entry, deleted_at, core.me.id)?;
        let is_permitted = self.store.permits(certified, &deletion);
        is_permitted.then(|| SignedSpec::sign(&deletion, self.cluster, &self.credential))
    }
}
