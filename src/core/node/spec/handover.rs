//! How deletions outlive the machines that saw them.
//!
//! Digests and comparisons leave deletions out, so a node that joins gets none that way. Once all other machines were
//! replaced, no member would refuse the values on an old disk. So each node fetches the deletions of managers, in the
//! background, after it has joined:
//!
//! * A worker asks one manager after each start.
//! * A manager asks each other manager, as the first one may be new, too. It asks again when either of them has a new
//!   generation: they may have been apart.
//!
//! Deletions that are not collected yet come as signed entries, so they become void with the rights of their signer.
//! Collected ones have no signature. They count only from a manager, and remove no value: they are remembered for slots
//! without one.
//!
//! Inputs: syncs, replies of managers. Output: requests; deletions for the store and the disk.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::seq::IndexedRandom as _;

use super::store::Outcome;
use super::{SPECS_AT_ONCE, Spec, TIMEOUT};
use crate::node::context::{Context, RpcPurpose};
use crate::node::events::{Effect, Peer};
use crate::node::members::member::Identity;
use crate::node::members::member_list::{MemberList, MemberRef};
use crate::node::mutants::Mutant;
use crate::node::time::Now;
use crate::node::timer_table::Alarm;
use crate::record::spec::CLOCK_MS_MAX;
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
    /// The manager that is being asked, and the next slot.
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
        let (signed, collected) = (|| self.store.deletions_from(from), || self.store.collected_from(from));
        // Both lists end where the first of them is full.
        let first_left_out = signed().nth(SPECS_AT_ONCE).map(|held| held.version().slot);
        let next = first_left_out.into_iter().chain(collected().nth(COLLECTED_AT_ONCE).map(|(slot, _)| slot)).min();
        let is_sent = |slot: u64| next.is_none_or(|next| slot < next);
        Deletions {
            signed: Batch::by_signer(
                signed().take_while(|held| is_sent(held.version().slot)).map(|held| &*held.signed),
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
        let Handover { done, next } = &mut self.handover;
        let own = core.me.generation;
        let first = || {
            let is_due = |member: &MemberRef<'_>| {
                let Identity { id, generation, .. } = member.swim.identity;
                member.status == Status::Ready && is_manager(member) && done.get(&id) != Some(&(generation, own))
            };
            let due: Vec<_> = members.iter_active().filter(is_due).map(|member| (member.swim.identity, 0)).collect();
            due.choose(&mut core.rng).copied()
        };
        if let Some((manager, from)) = next.take().or_else(first) {
            let purpose = RpcPurpose::FetchDeletions(manager, from);
            core.rpc(manager.addr, Some(manager.id), purpose, &Request::FetchDeletions { from }, TIMEOUT);
        }
    }

    /// `peer` has answered the request for the deletions of `manager` from a slot on. The caller passes on what has changed.
    /// Signed deletions wait until [`Spec::next_received`] returns them.
    pub(in crate::node) fn deletions_fetched(
        &mut self,
        core: &mut Context,
        members: &MemberList,
        now: Now,
        peer: Peer,
        (manager, from): (Identity, u64),
        Deletions { signed, collected, next }: Deletions,
    ) -> Outcome {
        let mut outcome = Outcome::default();
        if peer.role != Role::Manager || !members.get(peer.id).is_some_and(|member| is_manager(&member)) {
            return outcome;
        }
        for (slot, at) in collected.into_iter().take(COLLECTED_AT_ONCE) {
            // No node collects a deletion with a later time, which no new value could follow.
            if at.ms() <= CLOCK_MS_MAX && self.store.remember(slot, at, &mut outcome) {
                core.effect(Effect::DeleteSpec { slot, deleted_at: Some(at) });
            }
        }
        let is_unknown = |signed: &SignedSpec| {
            let collected = |slot| self.store.collected(slot_hash(&slot));
            signed.entry().is_ok_and(|entry| entry.is_deletion() && collected(entry.slot()) < Some(entry.timestamp.at))
        };
        let unknown = signed.into_iter().flat_map(Batch::into_specs).take(SPECS_AT_ONCE).filter(is_unknown).collect();
        self.received.add_known_to_others(unknown);
        self.handover.next = next.filter(|next| *next > from).map(|next| (manager, next));
        if self.handover.next.is_none() {
            self.handover.done.retain(|id, _| members.get(*id).is_some());
            self.handover.done.insert(manager.id, (manager.generation, core.me.generation));
        }
        self.fetch_deletions_soon(core, now);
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
    }
}
