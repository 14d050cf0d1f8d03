//! The signed form of the latest collected deletions.
//!
//! A manager that is restored from a backup has values that were deleted since. If it is the only manager, only workers know that,
//! and their word does not count: a worker could otherwise delete any register. So each node keeps the signed entries of the
//! latest [`PROOFS_MAX`] collected deletions, in memory and on the disk. Listeners and digests do not see them.
//!
//! | a proof goes to | with |
//! |---|---|
//! | a node that has the deleted value | the comparison that shows the value, so before that node counts as joined (`anti_entropy`) |
//! | a node that has started | the other deletions (`handover`) |
//!
//! A proof is verified when it is used, so it costs a start and a join no signature verification. It is not signed again under a
//! new CA: a backup from before the rotation is outdated anyway, and a later one has the deletion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Spec;
use crate::node::context::Context;
use crate::node::events::Effect;
use crate::record::spec::{Hlc, SpecEntry, Timestamp};
use crate::wire::signed_spec::{SignedSpec, slot_hash};

/// Proofs that are kept: 3 MB on the disk, and 0.5 MB in a handover.
pub(in crate::node) const PROOFS_MAX: usize = 4_096;

/// A signed deletion.
#[derive(Debug)]
struct Proof {
    at: Hlc,
    /// The tag of the CA that has issued its certificate.
    ca: u32,
    signed: Arc<SignedSpec>,
}

/// Signed deletions. One counts only while the store has its time as that of a collected deletion.
#[derive(Debug, Default)]
pub(super) struct Proofs {
    by_slot: BTreeMap<u64, Proof>,
    by_time: BTreeSet<(Hlc, u64)>,
}

impl Proofs {
    /// Returns the time and the slot of the earliest proof if it has to make room.
    fn insert(&mut self, slot: u64, proof: Proof) -> Option<(Hlc, u64)> {
        let at = proof.at;
        if let Some(earlier) = self.by_slot.insert(slot, proof) {
            self.by_time.remove(&(earlier.at, slot));
        }
        self.by_time.insert((at, slot));
        if self.by_slot.len() <= PROOFS_MAX {
            return None;
        }

        let (at, dropped) = self.by_time.pop_first()?;
        self.by_slot.remove(&dropped);
        Some((at, dropped))
    }
}

impl Spec {
    /// Keeps a signed deletion if it is the collected deletion of its slot. Returns whether it is; the caller then stores the slot.
    pub(super) fn keep_proof(&mut self, core: &mut Context, deletion: &SpecEntry, signed: Arc<SignedSpec>) -> bool {
        let slot = slot_hash(&deletion.slot());
        let Timestamp { at, signer } = deletion.timestamp;
        if !deletion.is_deletion() || self.store.collected(slot) != Some(at) {
            return false;
        }
        let Ok(ca) = signed.proof(&self.anchors, signer).map(|proof| proof.ca) else { return false };

        if let Some((at, dropped)) = self.proofs.insert(slot, Proof { at, ca, signed })
            && self.store.collected(dropped) == Some(at)
        {
            self.store_empty_slot(core, dropped);
        }
        true
    }

    /// Takes the proofs from the disk, and deletes those of an earlier CA there.
    pub(super) fn load_proofs(&mut self, core: &mut Context, proofs: Vec<SignedSpec>) {
        for signed in proofs {
            let Ok(deletion) = signed.entry() else { continue };
            let slot = slot_hash(&deletion.slot());
            if !self.keep_proof(core, &deletion, Arc::new(signed)) && self.store.collected(slot).is_some() {
                self.store_empty_slot(core, slot);
            }
        }
    }

    /// Has the disk store what is known of a slot without an entry.
    pub(super) fn store_empty_slot(&self, core: &mut Context, slot: u64) {
        let proof = self.proof(slot).cloned();
        core.effect(Effect::DeleteSpec { slot, deleted_at: self.store.collected(slot), proof });
    }

    /// The signed form of the collected deletion in a slot, if its certificate is of a trusted CA.
    pub(super) fn proof(&self, slot: u64) -> Option<&Arc<SignedSpec>> {
        let Proof { at, ca, signed } = self.proofs.by_slot.get(&slot)?;
        (self.store.collected(slot) == Some(*at) && self.anchors.rank(*ca).is_some()).then_some(signed)
    }

    /// The same for the slots from `from` on, in their order.
    pub(super) fn proofs_from(&self, from: u64) -> impl Iterator<Item = (u64, &SignedSpec)> {
        self.proofs.by_slot.range(from..).filter_map(|(slot, _)| Some((*slot, &**self.proof(*slot)?)))
    }

    /// The proof that makes another node delete its entry with this timestamp.
    pub(super) fn proof_against(&self, slot: u64, theirs: Timestamp) -> Option<&SignedSpec> {
        let signed = self.proof(slot)?;
        let deletion = signed.entry().ok().filter(|deletion| theirs < deletion.timestamp)?;
        let (certified, _) = self.verify(signed, &deletion).ok()?;
        self.store.permits(certified, &deletion).then_some(signed)
    }
}
