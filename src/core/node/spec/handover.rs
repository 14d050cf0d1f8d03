//! How deletions outlive the machines that saw them.
//!
//! Digests and comparisons leave deletions out, so a node that joins gets none that way. Once all other machines were
//! replaced, no member would refuse the values on an old disk. So each node fetches the deletions of managers, in the
//! background, after it has joined:
//!
//! * A worker asks one manager after each start.
//! * A manager asks each other manager, as the first one may be new, too. It asks again when either of them has a new
//!   generation: they may have been apart.
//! * After that, a manager asks one worker, once after each start: the disks of all managers may be new, or from a backup.
//!
//! Deletions that are not collected yet come as signed entries, so they become void with the rights of their signer.
//! Collected ones come as times, the latest of them with their `proofs`. A time counts only from a manager, and removes no value: it is
//! remembered for a slot without one. Of a worker's reply, only signed entries count.
//!
//! Inputs: syncs, replies of managers. Output: requests; deletions for the store and the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rand::seq::IndexedRandom as _;

use super::store::Outcome;
use super::{SPECS_AT_ONCE, Spec, TIMEOUT};
use crate::node::context::{Context, RpcPurpose};
use crate::node::events::Peer;
use crate::node::members::member::Identity;
use crate::node::members::member_list::{MemberList, MemberRef};
use crate::node::mutants::Mutant;
use crate::node::time::Now;
use crate::node::timer_table::Alarm;
use crate::record::spec::{CLOCK_MS_MAX, Hlc};
use crate::record::{NodeId, Role, Status};
use crate::wire::rpc::{Deletions, Request};
use crate::wire::signed_spec::{Batch, SignedSpec, slot_hash};

/// Collected deletions in one reply, at most.
const COLLECTED_AT_ONCE: usize = 2_048;
/// Time before each request.
const PAUSE: Duration = Duration::from_millis(100);

/// Whose deletions this node has.
#[derive(Debug, Default)]
pub(super) struct Handover {
    /// Managers that have sent all their deletions, with the generations of that manager and of this node at the time.
    done: BTreeMap<NodeId, (u64, u64)>,
    /// A worker has sent all its deletions.
    has_asked_worker: bool,
    /// The member that is being asked, and the next slot.
    next: Option<(Identity, u64)>,
}

/// Whether a member is a manager by its spec and by its certificate. A locked manager has the certificate of a worker.
pub(super) fn is_manager(member: &MemberRef<'_>) -> bool {
    member.role() == Some(Role::Manager) && member.meta.is_some_and(|meta| meta.role == Role::Manager)
}

impl Spec {
    // ---- responder -----------------------------------------------------------------------------------------------

    /// Serves [`Request::FetchDeletions`].
    pub(in crate::node) fn deletions_from(&self, from: u64) -> Deletions {
        let stored = self.store.deletions_from(from).map(|held| (held.version().slot, &*held.signed));
        let proofs = self.proofs_from(from).take(SPECS_AT_ONCE + 1);
        let signed: BTreeMap<_, _> = stored.take(SPECS_AT_ONCE + 1).chain(proofs).collect();
        let collected = || self.store.collected_from(from);
        // Both lists end where the first of them is full.
        let first_left_out = signed.keys().nth(SPECS_AT_ONCE).copied();
        let next = first_left_out.into_iter().chain(collected().nth(COLLECTED_AT_ONCE).map(|(slot, _)| slot)).min();
        let is_sent = |slot: u64| next.is_none_or(|next| slot < next);
        Deletions {
            signed: Batch::by_signer(
                signed.into_iter().take_while(|(slot, _)| is_sent(*slot)).map(|(_, signed)| signed),
            ),
            collected: collected().take_while(|(slot, _)| is_sent(*slot)).collect(),
            next,
        }
    }

    // ---- requester -----------------------------------------------------------------------------------------------

    /// A worker that has the deletions of one manager asks no further one.
    fn has_all_deletions(&self) -> bool {
        self.credential.certified().role != Role::Manager && !self.handover.done.is_empty()
    }

    /// There may be a manager that this node has not asked yet.
    pub(in crate::node) fn fetch_deletions_soon(&self, core: &mut Context, now: Now) {
        if !self.has_all_deletions() && !core.config.has(Mutant::NoDeletionHandover) {
            core.timers.set_by(now.mono + PAUSE, Alarm::FetchDeletions);
        }
    }

    /// Sends the next request, if one is needed.
    pub(in crate::node) fn fetch_deletions(&mut self, core: &mut Context, members: &MemberList, now: Now) {
        let is_asking = core.rpcs().any(|purpose| matches!(purpose, RpcPurpose::FetchDeletions(..)));
        if is_asking || self.has_all_deletions() || !core.phase.is_member() || members.active_count() == 0 {
            return;
        }
        // Other entries come first: they say who is a manager.
        if !core.phase.has_synced() || self.is_receiving(now) {
            return self.fetch_deletions_soon(core, now);
        }
        if let Some((member, from)) = self.next_to_ask(core, members) {
            let purpose = RpcPurpose::FetchDeletions(member, from);
            core.rpc(member.addr, Some(member.id), purpose, &Request::FetchDeletions { from }, TIMEOUT);
        }
    }

    /// The member to ask, and the first slot.
    fn next_to_ask(&mut self, core: &mut Context, members: &MemberList) -> Option<(Identity, u64)> {
        let next = self.handover.next.take();
        // Managers come first, so that a worker whose list never ends keeps no deletion from this node.
        if next.is_some_and(|(asked, _)| members.get(asked.id).is_some_and(|member| is_manager(&member))) {
            return next;
        }

        let own = core.me.generation;
        let mut choose = |is_due: &dyn Fn(&MemberRef<'_>) -> bool| {
            let due = members.iter_active().filter(|member| member.status == Status::Ready && is_due(member));
            let due: Vec<_> = due.map(|member| (member.swim.identity, 0)).collect();
            due.choose(&mut core.rng).copied()
        };
        let manager = choose(&|member| {
            let Identity { id, generation, .. } = member.swim.identity;
            is_manager(member) && self.handover.done.get(&id) != Some(&(generation, own))
        });
        // The latest entry is never collected, so a cluster without entries has had no deletion.
        let has_entries = self.store.len() > 0;
        if self.credential.certified().role != Role::Manager || !has_entries || self.handover.has_asked_worker {
            return manager;
        }
        manager.or(next).or_else(|| choose(&|member| member.role() == Some(Role::Worker)))
    }

    /// `peer` has answered the request for the deletions of `asked` from a slot on. The caller passes on what has changed.
    /// Signed deletions wait until [`Spec::next_received`] returns them.
    pub(in crate::node) fn deletions_fetched(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        peer: Peer,
        (asked, from): (Identity, u64),
        Deletions { signed, collected, next }: Deletions,
    ) -> Outcome {
        let is_listed_as_manager = members.get(peer.id).is_some_and(|member| is_manager(&member));
        let is_trusted = is_listed_as_manager && peer.role == Role::Manager;
        if !is_trusted && (is_listed_as_manager || self.credential.certified().role != Role::Manager) {
            return Outcome::default();
        }

        let signed: Vec<_> = signed.into_iter().flat_map(Batch::into_specs).take(SPECS_AT_ONCE).collect();
        let outcome = if is_trusted { self.remember(core, collected, &signed) } else { Outcome::default() };
        let is_unknown = |signed: &SignedSpec| {
            let collected = |slot| self.store.collected(slot_hash(&slot));
            signed.entry().is_ok_and(|entry| entry.is_deletion() && collected(entry.slot()) < Some(entry.timestamp.at))
        };
        let unknown = signed.into_iter().filter(is_unknown).collect();
        self.received.add_known_to_others(unknown);

        self.handover.next = next.filter(|next| *next > from).map(|next| (asked, next));
        if self.handover.next.is_none() && is_trusted {
            self.handover.done.retain(|id, _| members.get(*id).is_some());
            self.handover.done.insert(asked.id, (asked.generation, core.me.generation));
        }
        self.handover.has_asked_worker |= self.handover.next.is_none() && !is_trusted;
        self.fetch_deletions_soon(core, now);
        outcome
    }

    /// Takes the collected deletions of a manager, and their proofs among its `signed` deletions.
    fn remember(&mut self, core: &mut Context, collected: Vec<(u64, Hlc)>, signed: &[SignedSpec]) -> Outcome {
        let mut outcome = Outcome::default();
        let mut changed = BTreeSet::new();
        for (slot, at) in collected.into_iter().take(COLLECTED_AT_ONCE) {
            // No node collects a deletion with a later time, which no new value could follow.
            if at.ms() <= CLOCK_MS_MAX && self.store.remember(slot, at, &mut outcome) {
                changed.insert(slot);
            }
        }
        for signed in signed {
            let Ok(deletion) = signed.entry() else { continue };
            let slot = slot_hash(&deletion.slot());
            if self.proof(slot).is_none() && self.keep_proof(core, &deletion, Arc::new(signed.clone())) {
                changed.insert(slot);
            }
        }

        for slot in changed {
            self.store_empty_slot(core, slot);
        }
        outcome
    }

    /// This node has dropped the deletions that it knew: it asks for them again.
    pub(in crate::node) fn fetch_deletions_again(&mut self, core: &mut Context, now: Now) {
        self.handover = Handover::default();
        self.fetch_deletions_soon(core, now);
    }

    /// This node begins as a member of a preformed cluster, which has no deletions.
    pub(in crate::node) fn skip_handover(&mut self, core: &Context, members: &MemberList) {
        let managers = members.iter_active().filter(is_manager).map(|member| member.swim.identity);
        self.handover.done = managers.map(|manager| (manager.id, (manager.generation, core.me.generation))).collect();
        self.handover.has_asked_worker = true;
    }
}
