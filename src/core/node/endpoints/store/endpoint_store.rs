//! [`EndpointStore`]: decides which deltas are accepted and which tables are held. It passes each change to the parts that
//! own the state: `tables`, `epochs`, `addresses`, `quotas` and others.

use std::sync::Arc;

use super::addresses::Addresses;
use super::dropped_tables::DroppedTables;
use super::epochs::Epochs;
use super::outcome::{DeltaRefused, Outcome, RecordChange};
use super::owner_table::{BodyChange, Fit, OwnerTable, TableId, Usage};
use super::owners::Owners;
use super::pending::PendingDeltas;
use super::quotas::Quotas;
use super::tables::{ScopeTables, Tables};
use crate::node::mutants::Mutant;
use crate::record::network::{EndpointName, NetworkId};
use crate::record::{NodeId, Version};
use crate::wire::endpoint_delta::{Body, Change, Delta, Key, Scope, TableProof};

/// All tables that a node holds.
#[derive(Debug)]
pub struct EndpointStore {
    pub(super) me: NodeId,
    pub(super) tables: Tables,
    pub(super) dropped: DroppedTables,
    pub(super) epochs: Epochs,
    pub(super) addresses: Addresses,
    pub(super) quotas: Quotas,
    owners: Owners,
    pending: PendingDeltas,
    /// Set if the node is a mutant.
    pub(in crate::node) mutant: Option<Mutant>,
}

impl EndpointStore {
    /// An empty store.
    pub fn new(me: NodeId) -> Self {
        let mut store = Self {
            me,
            tables: Tables::default(),
            dropped: DroppedTables::default(),
            epochs: Epochs::default(),
            addresses: Addresses::default(),
            quotas: Quotas::default(),
            owners: Owners::default(),
            pending: PendingDeltas::default(),
            mutant: None,
        };
        store.add_owner(me);
        store
    }

    /// Loads an own table from the disk: the last version of each generation, and all records. Attachments come first.
    ///
    /// # Errors
    /// [`DeltaRefused`] if this node cannot have stored such a table.
    pub fn restore(
        &mut self,
        scope: Scope,
        history: Vec<Version>,
        records: Vec<(Key, Body)>,
    ) -> Result<(), DeltaRefused> {
        let mut changes: Vec<_> = records.into_iter().map(|(key, body)| Change { key, body: Some(body) }).collect();
        changes.sort_by_key(|change| change.key);
        let proof = TableProof::default();
        let snapshot = Delta { owner: self.me, scope, since: Version::NONE, history, proof, changes };
        let snapshot = OwnerTable::default().with_content_hash(snapshot);
        snapshot.check().map_err(|_| DeltaRefused::Malformed)?;
        if self.scope_tables(scope).is_none() {
            return Err(DeltaRefused::NotAttached);
        }
        if self.is_obsolete(scope, self.me, snapshot.version()) {
            return Err(DeltaRefused::Malformed);
        }
        self.check_quota(&snapshot)?;
        self.install(Arc::new(snapshot), &mut Outcome::default());
        Ok(())
    }

    // ---- owners ----------------------------------------------------------------------------------------------

    /// Reserves memory for exactly so many more owners.
    pub(in crate::node) fn reserve_owners(&mut self, more: usize) {
        self.owners.reserve_exact(more);
    }

    /// Adds a member to the owners whose tables are accepted and compared.
    pub fn add_owner(&mut self, owner: NodeId) {
        self.owners.insert(owner);
        self.set_compared(owner, true);
    }

    /// Whether tables of this owner are accepted.
    pub fn has_owner(&self, owner: NodeId) -> bool {
        self.owners.contains(owner)
    }

    /// Removes an owner that has left or was removed, and drops its tables. If it comes back, its older deltas are
    /// ignored.
    pub fn remove_owner(&mut self, owner: NodeId) -> Outcome {
        let mut outcome = Outcome::default();
        if owner == self.me {
            return outcome;
        }
        let scopes: Vec<_> = self.scopes().rev().collect();
        for scope in scopes {
            self.drop_table(scope, owner, &mut outcome);
        }
        self.pending.remove_where(|table| table.owner == owner);
        self.owners.remove(owner);
        outcome
    }

    /// Whether claims decide who gets an address. Only a mutant ignores them.
    pub fn do_claims_count(&self) -> bool {
        !self.has(Mutant::IgnoreClaims)
    }

    /// Whether the digests cover the tables of this owner.
    pub fn is_compared(&self, owner: NodeId) -> bool {
        self.owners.is_compared(owner)
    }

    /// Sets whether the digests cover the tables of this owner. They must not if other members may have dropped these
    /// tables already, because then the digests would differ for ever.
    pub fn set_compared(&mut self, owner: NodeId, is_compared: bool) {
        if !self.owners.set_compared(owner, is_compared) {
            return;
        }
        let scopes: Vec<_> = self.scopes().collect();
        scopes.into_iter().for_each(|scope| self.update_digest(scope, owner));
    }

    /// Drops endpoints whose owner is not attached to their network. To be called periodically.
    pub fn tidy(&mut self) {
        for network in self.networks().collect::<Vec<_>>() {
            let scope = Scope::Network(network);
            for owner in self.owners_of(scope) {
                if self.epoch(network, owner).is_none() {
                    self.drop_table(scope, owner, &mut Outcome::default());
                }
            }
        }
    }

    // ---- deltas of other owners ------------------------------------------------------------------------------

    /// Applies a delta, or keeps it until its predecessor arrives. Ignores an old one.
    ///
    /// # Errors
    /// [`DeltaRefused`] if the delta is not accepted.
    pub fn apply(&mut self, delta: Delta) -> Result<Outcome, DeltaRefused> {
        delta.check().map_err(|_| DeltaRefused::Malformed)?;
        let (owner, scope) = (delta.owner, delta.scope);
        let mut outcome = Outcome::default();
        if !self.has_owner(owner) {
            return Err(DeltaRefused::UnknownOwner);
        }
        if self.scope_tables(scope).is_none() {
            return Err(DeltaRefused::NotAttached);
        }
        if self.is_obsolete(scope, owner, delta.version()) {
            return Ok(outcome);
        }
        if owner == self.me {
            let is_known = self.owner_table(scope, owner).is_some_and(|own| own.includes(delta.version()));
            return if is_known { Ok(outcome) } else { Err(DeltaRefused::Foreign) };
        }
        let table = self.owner_table(scope, owner);
        let fit = table.map_or_else(|| OwnerTable::default().fit(&delta), |table| table.fit(&delta));
        match fit {
            Fit::Old if !self.has(Mutant::OlderDelta) => {}
            Fit::OutOfOrder if !self.has(Mutant::Gap) => {
                outcome.is_behind = true;
                self.pending.insert(delta);
            }
            Fit::Old | Fit::OutOfOrder | Fit::Extends | Fit::Replaces => {
                self.check_content(&delta)?;
                self.check_quota(&delta)?;
                self.install(Arc::new(delta), &mut outcome);
                self.apply_pending(TableId { scope, owner }, &mut outcome);
            }
        }
        Ok(outcome)
    }

    // ---- versions and sizes ----------------------------------------------------------------------------------

    /// Whether this node holds tables of this scope.
    pub fn holds(&self, scope: Scope) -> bool {
        self.scope_tables(scope).is_some()
    }

    /// The version that this node has of a table.
    pub fn version(&self, scope: Scope, owner: NodeId) -> Version {
        self.owner_table(scope, owner).map(OwnerTable::version).unwrap_or_default()
    }

    /// Whether this node has that version of a table, or a later one.
    pub fn has_version(&self, scope: Scope, owner: NodeId, version: Version) -> bool {
        self.version(scope, owner) >= version
    }

    /// Whether this node takes that version of a table from other nodes, if it is newer.
    fn accepts(&self, scope: Scope, owner: NodeId, version: Version) -> bool {
        owner != self.me && self.has_owner(owner) && self.holds(scope) && !self.is_obsolete(scope, owner, version)
    }

    /// Whether this node lacks that version of another owner's table, and would accept it.
    pub(in crate::node) fn lacks(&self, scope: Scope, owner: NodeId, version: Version) -> bool {
        let known =
            self.owner_table(scope, owner).map_or(Version::NONE, |table| table.version().max(table.refused_version));
        version > known && self.accepts(scope, owner, version)
    }

    /// Whether a delta may change another owner's table. If not, its signature need not be verified.
    pub(in crate::node) fn is_news(&self, delta: &Delta) -> bool {
        let (scope, owner) = (delta.scope, delta.owner);
        self.accepts(scope, owner, delta.version())
            && self.owner_table(scope, owner).is_none_or(|table| table.fit(delta) != Fit::Old)
    }

    /// The delta from a version of a table to the present one. None: that version is not older, or there is no such
    /// table.
    pub fn delta_since(&self, scope: Scope, owner: NodeId, since: Version) -> Option<Delta> {
        self.owner_table(scope, owner)?.delta(TableId { scope, owner }, since)
    }

    /// Number and size of all records.
    pub const fn usage(&self) -> Usage {
        self.quotas.all()
    }

    /// Number of pending deltas.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    // ---- tables ----------------------------------------------------------------------------------------------

    /// The scopes that this node holds, attachments first.
    pub(in crate::node) fn scopes(&self) -> impl DoubleEndedIterator<Item = Scope> {
        self.tables.scopes()
    }

    pub(super) fn scope_tables(&self, scope: Scope) -> Option<&ScopeTables> {
        self.tables.scope(scope)
    }

    pub(super) fn owner_table(&self, scope: Scope, owner: NodeId) -> Option<&OwnerTable> {
        self.tables.get(TableId { scope, owner })
    }

    /// The owners of the tables of one scope.
    fn owners_of(&self, scope: Scope) -> Vec<NodeId> {
        self.scope_tables(scope).into_iter().flat_map(|tables| tables.by_owner.keys()).copied().collect()
    }

    /// The epoch of an attachment; none: the owner is not attached.
    pub(super) fn epoch(&self, network: NetworkId, owner: NodeId) -> Option<Version> {
        self.epochs.get(network, owner)
    }

    /// The lowest accepted version of a table that was dropped.
    pub(super) fn lowest_accepted(&self, scope: Scope, owner: NodeId) -> Option<Version> {
        self.dropped.lowest_accepted(TableId { scope, owner })
    }

    /// Whether a version of a table belongs to an earlier epoch, or is older than the lowest accepted version.
    pub(super) fn is_obsolete(&self, scope: Scope, owner: NodeId, version: Version) -> bool {
        let is_of_earlier_epoch = match scope {
            Scope::Attachments => false,
            Scope::Network(network) => self.epoch(network, owner).is_some_and(|epoch| version <= epoch),
        };
        is_of_earlier_epoch || self.lowest_accepted(scope, owner).is_some_and(|lowest| version < lowest)
    }

    // ---- applying a delta ------------------------------------------------------------------------------------

    /// Checks that a delta leads to the content that its owner has signed. The caller has verified the signature.
    fn check_content(&self, delta: &Delta) -> Result<(), DeltaRefused> {
        let empty = OwnerTable::default();
        let table = self.owner_table(delta.scope, delta.owner).unwrap_or(&empty);
        let is_unchecked = [Mutant::TamperDeltas, Mutant::Gap, Mutant::OlderDelta].iter().any(|fault| self.has(*fault));
        if is_unchecked || table.content_hash_after(delta) == delta.proof.content_hash {
            Ok(())
        } else {
            Err(DeltaRefused::Forged)
        }
    }

    fn check_quota(&mut self, delta: &Delta) -> Result<(), DeltaRefused> {
        let id = TableId::of(delta);
        let empty = OwnerTable::default();
        let table = self.tables.get(id).unwrap_or(&empty);
        let checked = self.quotas.check(id, table.usage(), table.usage_after(delta));
        if checked == Err(DeltaRefused::Quota)
            && let Some(table) = self.tables.get_or_add(id)
        {
            table.refused_version = delta.version();
        }
        checked
    }

    /// Applies a delta that was checked and fits, and adds its changes to `outcome`.
    pub(super) fn install(&mut self, delta: Arc<Delta>, outcome: &mut Outcome) {
        let id = TableId::of(&delta);
        let Some(table) = self.tables.get_or_add(id) else { return };
        let before = table.usage();
        let changes = table.apply(&delta);
        self.quotas.update(id.owner, before, table.usage());
        self.dropped.remove(id);
        self.update_digest(id.scope, id.owner);
        for change in changes {
            self.record_changed(id.scope, id.owner, &change, outcome);
        }
        outcome.deltas.push(delta);
    }

    /// Applies the pending deltas of a table whose predecessors have arrived.
    fn apply_pending(&mut self, id: TableId, outcome: &mut Outcome) {
        while let Some(table) = self.tables.get(id)
            && let Some(delta) = self.pending.take_ready(id, table)
        {
            if self.check_content(&delta).and_then(|()| self.check_quota(&delta)).is_ok() {
                self.install(delta, outcome);
            }
        }
    }

    fn record_changed(&mut self, scope: Scope, owner: NodeId, change: &BodyChange, outcome: &mut Outcome) {
        match scope {
            Scope::Attachments => self.attachment_changed(owner, change, outcome),
            Scope::Network(network) if self.epoch(network, owner).is_some() => {
                self.endpoint_changed(network, owner, change, outcome);
            }
            Scope::Network(_) => {}
        }
    }

    /// A visible endpoint appeared, changed or was deleted.
    fn endpoint_changed(&mut self, network: NetworkId, owner: NodeId, change: &BodyChange, outcome: &mut Outcome) {
        let decode = |body: &Option<Body>| body.as_ref()?.endpoint().ok().map(Arc::new);
        let (old, new) = (decode(&change.old), decode(&change.new));
        let name = EndpointName { network, owner, id: change.key.endpoint() };
        let contested = self.addresses.update(name, old.as_deref(), new.as_deref());
        outcome.contested.extend(contested.into_iter().map(|addr| (network, addr)));
        if old != new {
            outcome.changes.push(RecordChange::Endpoint { name, old, new });
        }
    }

    /// An attachment appeared, changed or was deleted. This decides which endpoints of its owner are visible.
    fn attachment_changed(&mut self, owner: NodeId, change: &BodyChange, outcome: &mut Outcome) {
        let decode = |body: &Option<Body>| body.as_ref()?.attachment().ok().map(Arc::new);
        let (old, new) = (decode(&change.old), decode(&change.new));
        let network = change.key.network();
        let scope = Scope::Network(network);
        let epoch = new.as_ref().map_or(Version::NONE, |new| new.epoch);
        let visible_change = (old != new).then_some(RecordChange::Attachment { owner, network, old, new });
        if change.new.is_none() {
            self.drop_table(scope, owner, outcome);
            if owner == self.me {
                self.drop_network(network, outcome);
            }
            outcome.changes.extend(visible_change);
            self.epochs.remove(network, owner);
            return;
        }
        if self.owner_table(scope, owner).is_some_and(|table| table.version() <= epoch) {
            self.drop_table(scope, owner, outcome);
        }
        outcome.changes.extend(visible_change);
        if owner == self.me {
            self.tables.add_network(network);
        }
        let old_epoch = self.epochs.set(network, owner, epoch);
        if old_epoch.is_none() {
            // Endpoints that arrived before the attachment become visible.
            let held = self.owner_table(scope, owner).into_iter().flat_map(OwnerTable::iter);
            let held: Vec<_> = held.map(|(key, body)| (key, body.clone())).collect();
            for (key, body) in held {
                self.endpoint_changed(network, owner, &BodyChange { key, old: None, new: Some(body) }, outcome);
            }
        }
        self.update_digest(scope, owner);
    }

    // ---- dropping tables -------------------------------------------------------------------------------------

    /// This node was detached from a network: drops all tables of the network.
    fn drop_network(&mut self, network: NetworkId, outcome: &mut Outcome) {
        if self.has(Mutant::KeepNetwork) {
            return;
        }
        let scope = Scope::Network(network);
        for owner in self.owners_of(scope) {
            self.drop_table(scope, owner, outcome);
        }
        self.tables.remove_network(network);
        self.pending.remove_where(|table| table.scope == scope);
    }

    /// Drops a table. Its version remains as the lowest accepted one.
    fn drop_table(&mut self, scope: Scope, owner: NodeId, outcome: &mut Outcome) {
        let id = TableId { scope, owner };
        let Some(table) = self.tables.remove(id) else { return };
        self.quotas.update(owner, table.usage(), Usage::default());
        for (key, body) in table.iter() {
            self.record_changed(scope, owner, &BodyChange { key, old: Some(body.clone()), new: None }, outcome);
        }
        if owner == self.me {
            self.dropped.add_own(table.version());
        } else if table.version() != Version::NONE {
            self.dropped.add(id, table.version());
        }
    }

    /// Updates what a table adds to the digest of its scope: nothing if its owner is not compared or not attached.
    fn update_digest(&mut self, scope: Scope, owner: NodeId) {
        let is_visible = match scope {
            Scope::Attachments => true,
            Scope::Network(network) => self.epoch(network, owner).is_some(),
        };
        let is_compared = is_visible && self.owners.is_compared(owner);
        let is_blind = self.has(Mutant::OwnersOnlyDigest);
        let id = TableId { scope, owner };
        let Some(table) = self.tables.get(id) else { return };
        let share = if !is_compared || table.version() == Version::NONE {
            0
        } else if is_blind {
            u128::from_be_bytes(*owner.as_bytes())
        } else {
            table.digest(id)
        };
        self.tables.set_digest_share(id, share);
    }
}
