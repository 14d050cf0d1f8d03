//! The labels and registers that later entries have replaced most recently.
//!
//! A manager can change a register after its demotion or removal, before it has heard of it. Each node that got the
//! change first has to undo it. If all nodes did, anti-entropy can't bring back the earlier value.

use std::collections::VecDeque;
use std::sync::Arc;

use super::store::{Outcome, StoredSpec};
use super::{News, Spec};
use crate::node::context::Context;
use crate::node::time::Now;
use crate::wire::signed_spec::{SignedSpec, slot_hash};

/// Entries that are kept: the registers of some hundred services, in 1.5 MB.
const KEPT_MAX: usize = 1_024;

/// Replaced entries with the hashes of their slots, the oldest first. They are not on the disk.
#[derive(Debug, Default)]
pub(super) struct Replaced(VecDeque<(u64, Arc<SignedSpec>)>);

impl Replaced {
    /// A new entry takes a slot. `old`: the entry that is in it.
    pub(super) fn note(&mut self, slot: u64, old: Option<&StoredSpec>) {
        let Some(old) = old else {
            // A deletion was collected here, so the values before it must not return.
            return self.0.retain(|(other, _)| *other != slot);
        };
        self.keep(slot, Arc::clone(&old.signed));
    }

    /// A later entry has replaced this entry.
    pub(super) fn keep(&mut self, slot: u64, signed: Arc<SignedSpec>) {
        if self.0.len() == KEPT_MAX {
            self.0.pop_front();
        }
        self.0.push_back((slot, signed));
    }

    fn latest_first(&self, slot: u64) -> impl Iterator<Item = &SignedSpec> {
        self.0.iter().rev().filter(move |(other, _)| *other == slot).map(|(_, signed)| &**signed)
    }
}

impl Spec {
    /// Puts the latest valid entry back into each slot whose entry has become void. Listeners see a single change.
    pub(super) fn undo_void_entries(&mut self, core: &mut Context, now: Now, outcome: &mut Outcome) {
        for (slot, deleted_at) in std::mem::take(&mut outcome.removed) {
            let hash = slot_hash(&slot);
            let valid = |signed: &SignedSpec| self.check(&core.config, signed.clone(), News::Old).ok().flatten();
            let Some(earlier) = self.replaced.latest_first(hash).find_map(valid) else {
                outcome.removed.push((slot, deleted_at));
                continue;
            };
            let earlier = self.resign_if_older(earlier);
            if let Some(change) = outcome.changes.iter_mut().find(|change| change.key == slot.0) {
                change.new = Some(Arc::clone(&earlier.spec));
            }
            self.store_entry(core, hash, Arc::clone(&earlier.signed));
            let is_own = earlier.spec.timestamp.signer == core.me.id;
            self.store.insert(earlier);
            // It may have been replaced before it was sent.
            if is_own {
                self.spread(core, now, hash, News::Own);
            }
            // Another node may have an entry from between the two.
            self.compare_again(hash);
        }
    }
}
