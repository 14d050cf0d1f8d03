//! This node's own tables between memory and the disk.
//!
//! A write is applied to a *draft* of the own tables, and its delta goes to the caller to be stored. It takes effect when the disk has it.
//! Several writes may be *pending*, in order. If they cannot be stored, the draft starts again from the applied tables, so a full disk leaves no
//! partial write.
//!
//! What tells that a program has died, or is back, cannot wait for a disk, as the disk may be the cause: the withdrawals of a start, the result
//! of a check, the end of a lease. Such a change takes effect *at once*. The disk has *missed* it, and gets it with a later delta, a *repair*.
//!
//! # Versions
//! A change that takes effect at once overtakes the pending writes, and must not carry them along. So the applied table and the draft differ
//! for a while. The disk follows the draft, and other nodes follow the applied table. The two never use one version for different contents:
//!
//! | | the draft | the applied table |
//! |---|---|---|
//! | a write is pending | 8 | 7 |
//! | a check fails | 10 | 9 |
//! | the write is stored | 11 | 11 |
//!
//! If the process ends before the repair, the next start replaces the versions that the disk lacks, as a start from a restored disk does.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::store::{EndpointStore, Outcome, Outlook, WriteError, with_health};
use crate::node::context::Context;
use crate::node::{Effect, Identity, Write};
use crate::record::network::{Endpoint, EndpointId, EndpointName, EndpointState, NetworkId};
use crate::record::{NodeId, Version};
use crate::reserved::{CHECK_LABEL, Failure};
use crate::wire::endpoint_delta::{Change, ClaimedEndpoint, Delta, Key, Scope, TableProof, VersionRef};

/// What the disk has missed of one table.
#[derive(Debug)]
struct Missed {
    /// The version before the first of these changes.
    since: Version,
    keys: BTreeSet<Key>,
}

/// The own tables with the writes that are not stored yet.
#[derive(Debug)]
pub(in crate::node) struct Draft {
    tables: EndpointStore,
    /// The deltas of the pending writes, with the results of checks that have come since.
    pending: VecDeque<Arc<Delta>>,
    /// Changes that are in no repair yet. They add up here, so a disk that hangs makes no queue grow.
    missed: BTreeMap<Scope, Missed>,
    /// The repairs that the disk does not have yet.
    repairs: Vec<Arc<Delta>>,
    /// The caller has discarded them.
    are_repairs_lost: bool,
}

impl Draft {
    pub(super) fn new(me: NodeId) -> Self {
        let tables = EndpointStore::new(me);
        Self { tables, pending: VecDeque::new(), missed: BTreeMap::new(), repairs: Vec::new(), are_repairs_lost: false }
    }

    /// The own tables as they will be when the pending writes are stored.
    pub(in crate::node) const fn tables(&self) -> &EndpointStore {
        &self.tables
    }

    /// Whether a pending write changes this endpoint.
    pub(in crate::node) fn is_pending(&self, network: NetworkId, id: EndpointId) -> bool {
        self.pending.iter().any(|delta| delta.scope == Scope::Network(network) && position(delta, id.into()).is_some())
    }

    // ---- writes that wait for the disk ---------------------------------------------------------------------------

    /// Writes into the draft. Returns the version that the write leads to; none: it changes nothing.
    ///
    /// # Errors
    /// [`WriteError`] when a limit is exceeded; then nothing was changed.
    pub(super) fn write(
        &mut self,
        core: &mut Context,
        write: Write,
        outlook: Option<Outlook<'_>>,
    ) -> Result<Option<VersionRef>, WriteError> {
        // The new attachment needs an epoch above all versions of the old one, and checks may still add versions to that.
        if let Write::Attach { network, .. } = write
            && !self.tables.is_attached(network, core.me.id)
            && self
                .pending
                .iter()
                .any(|delta| delta.scope == Scope::Attachments && position(delta, network.into()).is_some())
        {
            return Err(WriteError::Detaching(network));
        }

        self.repair(core);
        let generation = core.me.generation;
        let draft = &mut self.tables;
        let outcome = match write {
            Write::Attach { network, name, vtep, mac } => draft.attach(generation, network, name, vtep, mac),
            Write::Detach(network) => draft.detach(generation, network),
            Write::Set { network, endpoints } => draft.claim_endpoints(generation, network, endpoints, outlook),
            Write::SetState { network, id, state } => draft.claim_state(generation, network, id, state, outlook),
            Write::SetHealth { network, id, failure } => draft.set_health(generation, network, id, failure),
            Write::Replace { network, endpoints } => draft.claim_instead(generation, network, endpoints, outlook),
        }?;
        Ok(self.store_deltas(core, outcome))
    }

    /// Writes a table again under a later version than `heard`, which this node never wrote.
    pub(super) fn reassert(&mut self, core: &mut Context, scope: Scope, heard: Version) {
        // Any member can make such a claim, so it must not draw a repair from a disk that hangs.
        if self.tables.is_outdated_by(core.me.generation, scope, heard) {
            self.repair(core);
            let outcome = self.tables.reassert(core.me.generation, scope, heard);
            self.store_deltas(core, outcome);
        }
    }

    /// Takes all own tables to new versions, which are signed with the present certificate.
    pub(super) fn renew(&mut self, core: &mut Context) {
        self.repair(core);
        let outcome = self.tables.renew(core.me.generation);
        self.store_deltas(core, outcome);
    }

    fn store_deltas(&mut self, core: &mut Context, outcome: Outcome) -> Option<VersionRef> {
        let mut last = None;
        for delta in outcome.deltas {
            last = Some(VersionRef { scope: delta.scope, owner: delta.owner, version: delta.version() });
            let history = self.tables.own(delta.scope).0.to_vec();
            self.pending.push_back(Arc::clone(&delta));
            core.effect(Effect::StoreDelta { delta, history });
        }
        last
    }

    /// A delta is on the disk: puts it in force, unless it is a repair.
    pub(super) fn stored(&mut self, core: &mut Context, applied: &mut EndpointStore, delta: Arc<Delta>) -> Outcome {
        let is_same = |other: &Delta| (other.scope, other.version()) == (delta.scope, delta.version());
        let outcome = if self.repairs.iter().any(|repair| is_same(repair)) {
            self.repairs.retain(|repair| !is_same(repair));
            Outcome::default()
        } else if let Some(pending) = self.take_pending(is_same)
            && pending.version() <= applied.version(pending.scope, pending.owner)
        {
            // It was overtaken. The draft has its changes already.
            self.overtake(core, applied, pending.scope, pending.changes.clone(), Vec::new())
        } else {
            applied.commit(delta)
        };

        self.missed.retain(|scope, _| applied.holds(*scope));
        self.repair_if_idle(core);
        outcome
    }

    fn take_pending(&mut self, is_meant: impl Fn(&Delta) -> bool) -> Option<Arc<Delta>> {
        let at = self.pending.iter().position(|pending| is_meant(pending))?;
        self.pending.remove(at)
    }

    /// Starts again from the applied tables. The caller has discarded all deltas that it has not stored.
    pub(super) fn reset(&mut self, applied: &EndpointStore) {
        self.tables = applied.draft();
        self.pending.clear();
        self.are_repairs_lost = !self.repairs.is_empty();
    }

    // ---- changes that take effect at once ------------------------------------------------------------------------

    /// Takes the restored tables in `applied` to their first versions of this start, with the new states of their endpoints.
    pub(super) fn start(
        &mut self,
        core: &mut Context,
        applied: &mut EndpointStore,
        new_state: impl Fn(EndpointName, &Endpoint) -> Option<EndpointState>,
    ) {
        for delta in applied.start(core.me.generation, new_state).deltas {
            self.note_missed(delta.scope, delta.since, &delta.changes);
        }
        self.reset(applied);
        self.repair(core);
    }

    /// Records the result of a check: in the applied table, in each pending write of the endpoint, and in the draft.
    ///
    /// # Errors
    /// [`WriteError::NoEndpoint`].
    pub(super) fn set_health(
        &mut self,
        core: &mut Context,
        applied: &mut EndpointStore,
        name: EndpointName,
        failure: Option<&Failure>,
    ) -> Result<Outcome, WriteError> {
        let present = applied.claimed(name).ok_or(WriteError::NoEndpoint(name.id))?;
        let has_room = applied.has_room_for_reason(failure) && self.tables.has_room_for_reason(failure);
        // A pending write may bring another check, of which this result says nothing.
        let change = |old: ClaimedEndpoint| {
            let is_same_check = old.endpoint.labels.get(CHECK_LABEL) == present.endpoint.labels.get(CHECK_LABEL);
            let body = with_health(old, failure, has_room).filter(|_| is_same_check)?;
            Some(Change { key: name.id.into(), body: Some(body) })
        };

        let (scope, mut is_amended) = (Scope::Network(name.network), false);
        for delta in self.pending.iter_mut().filter(|delta| delta.scope == scope) {
            let Some(at) = position(delta, name.id.into()) else { continue };
            let old = delta.changes.get(at).and_then(|old| old.body.as_ref()?.claimed().ok());
            if let Some(new) = old.and_then(change)
                && let Some(place) = Arc::make_mut(delta).changes.get_mut(at)
            {
                *place = new;
                is_amended = true;
            }
        }

        let in_force = Vec::from_iter(change(present.clone()));
        let in_draft = Vec::from_iter(self.tables.claimed(name).and_then(change));
        if in_force.is_empty() && in_draft.is_empty() && !is_amended {
            return Ok(Outcome::default());
        }
        Ok(self.overtake(core, applied, scope, in_force, in_draft))
    }

    /// Deletes endpoints. A pending write of such an endpoint counts as later, and brings it back.
    pub(super) fn withdraw(
        &mut self,
        core: &mut Context,
        applied: &mut EndpointStore,
        network: NetworkId,
        ids: &BTreeSet<EndpointId>,
    ) -> Outcome {
        let exists =
            |id: &&EndpointId| applied.endpoint(EndpointName { network, owner: core.me.id, id: **id }).is_some();
        let in_force: Vec<_> = ids.iter().filter(exists).map(|id| Change { key: (*id).into(), body: None }).collect();
        if in_force.is_empty() {
            return Outcome::default();
        }
        let in_draft = in_force.iter().filter(|change| !self.is_pending(network, change.key.endpoint()));
        let in_draft = in_draft.cloned().collect();
        self.overtake(core, applied, Scope::Network(network), in_force, in_draft)
    }

    /// Changes the applied table under a version that no pending write has, and the draft with it. See the table above.
    fn overtake(
        &mut self,
        core: &mut Context,
        applied: &mut EndpointStore,
        scope: Scope,
        in_force: Vec<Change>,
        in_draft: Vec<Change>,
    ) -> Outcome {
        let Identity { id: me, generation, .. } = core.me;
        self.note_missed(scope, applied.version(scope, me), &in_force);
        self.note_missed(scope, applied.version(scope, me), &in_draft);

        let last = self.tables.last_own_version(scope).max(applied.version(scope, me));
        let outcome = applied.write_after(generation, scope, last, in_force);
        let is_ahead = self.pending.iter().any(|delta| delta.scope == scope) || !self.tables.holds(scope);
        let last = if is_ahead { applied.version(scope, me) } else { last };
        self.tables.write_after(generation, scope, last, in_draft);
        self.repair_if_idle(core);
        outcome
    }

    // ---- repairs -------------------------------------------------------------------------------------------------

    fn note_missed(&mut self, scope: Scope, since: Version, changes: &[Change]) {
        let missed = self.missed.entry(scope).or_insert(Missed { since, keys: BTreeSet::new() });
        missed.since = missed.since.min(since);
        missed.keys.extend(changes.iter().map(|change| change.key));
    }

    /// Whether the disk lacks something that is in force.
    pub(in crate::node) fn is_disk_behind(&self) -> bool {
        !self.missed.is_empty() || !self.repairs.is_empty()
    }

    pub(in crate::node) fn repairs(&self) -> impl Iterator<Item = &Delta> {
        self.repairs.iter().map(|delta| &**delta)
    }

    fn repair_if_idle(&mut self, core: &mut Context) {
        if self.pending.is_empty() && self.repairs.is_empty() {
            self.repair(core);
        }
    }

    /// Passes all that the disk has missed to the caller. The disk needs that before any later delta.
    pub(super) fn repair(&mut self, core: &mut Context) {
        if std::mem::take(&mut self.are_repairs_lost) {
            for lost in std::mem::take(&mut self.repairs) {
                self.note_missed(lost.scope, lost.since, &lost.changes);
            }
        }

        // A table whose detach is pending needs its repair only if that fails.
        let (due, later) =
            std::mem::take(&mut self.missed).into_iter().partition(|(scope, _)| self.tables.holds(*scope));
        self.missed = later;
        for (scope, Missed { since, keys }) in BTreeMap::into_iter(due) {
            let change = |key| Change { key, body: self.tables.own_record(scope, key).cloned() };
            let changes = keys.into_iter().map(change).collect();
            let history = self.tables.own(scope).0.to_vec();
            let delta = Delta {
                owner: core.me.id,
                scope,
                since,
                history: history.clone(),
                proof: TableProof::default(),
                changes,
            };
            let delta = Arc::new(delta);
            self.repairs.push(Arc::clone(&delta));
            core.effect(Effect::StoreDelta { delta, history });
        }
    }
}

/// Where a delta has the change of a record.
fn position(delta: &Delta, key: Key) -> Option<usize> {
    delta.changes.binary_search_by_key(&key, |change| change.key).ok()
}
