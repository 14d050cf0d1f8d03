//! Writes of this node into its own tables: attachments and endpoints.
//!
//! One write makes one [`Delta`], however many records it changes. The method applies the delta to this store and
//! returns it in [`Outcome::deltas`], for the disk and for other nodes. A write that changes nothing makes no delta.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use super::claims::{Outlook, Written};
use super::endpoint_store::EndpointStore;
use super::outcome::Outcome;
use super::owner_table::{Fit, OwnerTable, TableId, Usage};
use super::quotas::{OWNER_BYTES_MAX, OWNER_RECORDS_MAX};
use crate::record::Version;
use crate::record::network::{
    ATTACHMENTS_MAX, Attachment, Endpoint, EndpointId, EndpointName, EndpointState, Mac, NetworkError, NetworkId,
};
use crate::reserved::{Failure, SILENCE_LABEL};
use crate::wire::endpoint_delta::{Body, Change, ClaimedEndpoint, Delta, Key, Scope, VersionRef};
use crate::wire::evidence::Signature;

/// What a further label adds to a record beside its key and its value, at most.
const LENGTHS_BYTES_MAX: usize = 16;

/// Why a write of this node was refused. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// A record exceeds a limit.
    #[error(transparent)]
    Record(#[from] NetworkError),
    /// This node is not attached to the network.
    #[error("this node is not attached to network {0}; 'gossipctl network attach' attaches it")]
    NotAttached(NetworkId),
    /// This node has no such endpoint.
    #[error("this node has no endpoint {0} any more")]
    NoEndpoint(EndpointId),
    /// This node is being detached from the network.
    #[error("the detach of this node from network {0} still waits for the disk; try again")]
    Detaching(NetworkId),
    /// Too many attachments.
    #[error("this node is attached to {ATTACHMENTS_MAX} networks: no more are allowed")]
    TooManyNetworks,
    /// Too many records.
    #[error("this node would have {0} records: at most {OWNER_RECORDS_MAX} are allowed")]
    Records(usize),
    /// Too many bytes.
    #[error("this node's records would have {0} bytes: at most {OWNER_BYTES_MAX} are allowed")]
    Bytes(usize),
}

impl EndpointStore {
    const fn own_table(&self, scope: Scope) -> TableId {
        TableId { scope, owner: self.me }
    }

    // ---- attachments -----------------------------------------------------------------------------------------

    /// Attaches this node to a network, or changes the name or the addresses of its attachment. From then on this store
    /// accepts the endpoints of the network.
    ///
    /// # Errors
    /// [`WriteError`] if a limit is exceeded.
    pub fn attach(
        &mut self,
        generation: u64,
        network: NetworkId,
        name: String,
        vtep: IpAddr,
        mac: Option<Mac>,
    ) -> Result<Outcome, WriteError> {
        let present = self.epoch(network, self.me);
        let epoch = present.unwrap_or_else(|| self.dropped.own_version.max(Version { generation, seq: 0 }));
        let body = Body::of_attachment(&Attachment { name, vtep, mac, epoch })?;
        let attached = self.owner_table(Scope::Attachments, self.me).map_or(0, |own| own.usage().records);
        if present.is_none() && attached >= ATTACHMENTS_MAX {
            return Err(WriteError::TooManyNetworks);
        }
        let change = Change { key: network.into(), body: Some(body) };
        self.write(generation, Scope::Attachments, vec![change])
    }

    /// Detaches this node from a network. This deletes its endpoints there, and drops those of the other nodes.
    ///
    /// # Errors
    /// [`WriteError::NotAttached`].
    pub fn detach(&mut self, generation: u64, network: NetworkId) -> Result<Outcome, WriteError> {
        self.epoch(network, self.me).ok_or(WriteError::NotAttached(network))?;
        self.write(generation, Scope::Attachments, vec![Change { key: network.into(), body: None }])
    }

    // ---- endpoints -------------------------------------------------------------------------------------------

    /// Sets endpoints of this node, without new claims; `None` deletes one.
    ///
    /// # Errors
    /// [`WriteError`] if a limit is exceeded. Then nothing was changed.
    pub fn set_endpoints(
        &mut self,
        generation: u64,
        network: NetworkId,
        endpoints: impl IntoIterator<Item = (EndpointId, Option<Endpoint>)>,
    ) -> Result<Outcome, WriteError> {
        self.claim_endpoints(generation, network, endpoints, None)
    }

    /// The same. With an outlook, the endpoints claim the addresses that they take.
    pub(in crate::node) fn claim_endpoints(
        &mut self,
        generation: u64,
        network: NetworkId,
        endpoints: impl IntoIterator<Item = (EndpointId, Option<Endpoint>)>,
        outlook: Option<Outlook<'_>>,
    ) -> Result<Outcome, WriteError> {
        self.epoch(network, self.me).ok_or(WriteError::NotAttached(network))?;
        let written: Written = endpoints.into_iter().collect();
        let changes = written.iter().map(|(&id, endpoint)| {
            let name = EndpointName { network, owner: self.me, id };
            let body = endpoint.as_ref().map(|endpoint| self.with_claims(name, endpoint, &written, outlook).body());
            Ok(Change { key: id.into(), body: body.transpose()? })
        });
        let changes: Vec<_> = changes.collect::<Result<_, WriteError>>()?;
        self.write(generation, Scope::Network(network), changes)
    }

    /// Sets the state of an endpoint of this node.
    ///
    /// # Errors
    /// [`WriteError::NoEndpoint`].
    pub fn set_endpoint_state(
        &mut self,
        generation: u64,
        network: NetworkId,
        id: EndpointId,
        state: EndpointState,
    ) -> Result<Outcome, WriteError> {
        self.claim_state(generation, network, id, state, None)
    }

    /// The same. With an outlook, the endpoint claims the address that it takes.
    pub(in crate::node) fn claim_state(
        &mut self,
        generation: u64,
        network: NetworkId,
        id: EndpointId,
        state: EndpointState,
        outlook: Option<Outlook<'_>>,
    ) -> Result<Outcome, WriteError> {
        let name = EndpointName { network, owner: self.me, id };
        let mut endpoint = self.endpoint(name).ok_or(WriteError::NoEndpoint(id))?;
        // The label says why an endpoint is unhealthy, so it ends with that state.
        if state != EndpointState::Unhealthy {
            endpoint.labels.remove(SILENCE_LABEL);
        }
        self.claim_endpoints(generation, network, [(id, Some(Endpoint { state, ..endpoint }))], outlook)
    }

    /// Records the result of a health check: the state of the endpoint, and why the check fails.
    /// Changes nothing if the endpoint is disabled.
    ///
    /// # Errors
    /// [`WriteError::NoEndpoint`].
    pub fn set_health(
        &mut self,
        generation: u64,
        network: NetworkId,
        id: EndpointId,
        failure: Option<Failure>,
    ) -> Result<Outcome, WriteError> {
        let name = EndpointName { network, owner: self.me, id };
        let endpoint = self.claimed(name).ok_or(WriteError::NoEndpoint(id))?;
        let failure = failure.as_ref();
        let body = with_health(endpoint, failure, self.has_room_for_reason(failure));
        let changes = body.map(|body| Change { key: id.into(), body: Some(body) });
        self.write(generation, Scope::Network(network), Vec::from_iter(changes))
    }

    /// Whether the quota of this node has room for the labels of that failure.
    pub(in crate::node) fn has_room_for_reason(&self, failure: Option<&Failure>) -> bool {
        let labels = failure.into_iter().flat_map(Failure::labels);
        let label_bytes = labels.map(|(key, value)| key.len() + value.len() + LENGTHS_BYTES_MAX).sum();
        let label = Usage { records: 0, bytes: label_bytes };
        self.quotas.of_owner_after(self.me, Usage::default(), label).bytes <= OWNER_BYTES_MAX
    }

    /// Replaces all endpoints of this node in a network.
    ///
    /// # Errors
    /// [`WriteError`] if a limit is exceeded. Then nothing was changed.
    pub fn replace_endpoints(
        &mut self,
        generation: u64,
        network: NetworkId,
        endpoints: BTreeMap<EndpointId, Endpoint>,
    ) -> Result<Outcome, WriteError> {
        self.claim_instead(generation, network, endpoints, None)
    }

    /// The same. With an outlook, the endpoints claim the addresses that they take.
    pub(in crate::node) fn claim_instead(
        &mut self,
        generation: u64,
        network: NetworkId,
        endpoints: BTreeMap<EndpointId, Endpoint>,
        outlook: Option<Outlook<'_>>,
    ) -> Result<Outcome, WriteError> {
        let own = self.owner_table(Scope::Network(network), self.me);
        let present = own.into_iter().flat_map(OwnerTable::iter).map(|(key, _)| key.endpoint());
        let deleted: Vec<_> = present.filter(|id| !endpoints.contains_key(id)).map(|id| (id, None)).collect();
        let set = endpoints.into_iter().map(|(id, endpoint)| (id, Some(endpoint)));
        self.claim_endpoints(generation, network, deleted.into_iter().chain(set), outlook)
    }

    fn write(&mut self, generation: u64, scope: Scope, changes: Vec<Change>) -> Result<Outcome, WriteError> {
        let epoch = match scope {
            Scope::Attachments => Version::NONE,
            Scope::Network(network) => self.epoch(network, self.me).unwrap_or_default(),
        };
        let empty = OwnerTable::default();
        let own = self.owner_table(scope, self.me).unwrap_or(&empty);
        let mut outcome = Outcome::default();
        let Some(delta) = own.write(self.own_table(scope), generation, epoch, changes) else { return Ok(outcome) };
        check_own_quota(self.quotas.of_owner_after(self.me, own.usage(), own.usage_after(&delta)))?;
        self.install(Arc::new(delta), &mut outcome);
        Ok(outcome)
    }

    // ---- a new start -----------------------------------------------------------------------------------------

    /// Takes each own table that has endpoints to its next version, with the new states of its endpoints in that one delta. So a
    /// version of this generation has all of them.
    pub(in crate::node) fn start(
        &mut self,
        generation: u64,
        new_state: impl Fn(EndpointName, &Endpoint) -> Option<EndpointState>,
    ) -> Outcome {
        let mut by_network: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (name, body) in self.endpoints_of(self.me) {
            let changes = by_network.entry(name.network).or_default();
            if let Ok(mut claimed) = body.claimed()
                && let Some(state) = new_state(name, &claimed.endpoint)
            {
                claimed.endpoint.state = state;
                // A record that cannot be written in its new state must not stay in the old one.
                changes.push(Change { key: name.id.into(), body: claimed.body().ok() });
            }
        }

        let mut outcome = Outcome::default();
        for (network, changes) in by_network {
            let table = self.own_table(Scope::Network(network));
            let Some(own) = self.owner_table(table.scope, self.me) else { continue };
            if let Some(delta) =
                own.write(table, generation, Version::NONE, changes).or_else(|| own.renew(table, generation))
            {
                self.install(Arc::new(delta), &mut outcome);
            }
        }
        outcome
    }

    // ---- restored disks --------------------------------------------------------------------------------------

    /// Another node claims to have a version of an own table that this node did not write. Either an older disk was
    /// restored, or the disk was lost, or the claim is false. Writes the whole table again as the first version of this
    /// generation.
    ///
    /// Only this process writes in the present generation, so a claim about it is false and ignored. So false claims lead
    /// to one snapshot of each table in each generation, at most.
    pub fn reassert(&mut self, generation: u64, scope: Scope, heard: Version) -> Outcome {
        let mut outcome = Outcome::default();
        if self.is_outdated_by(generation, scope, heard) {
            let empty = OwnerTable::default();
            let delta = self.owner_table(scope, self.me).unwrap_or(&empty).reassert(self.own_table(scope), generation);
            self.install(Arc::new(delta), &mut outcome);
        }
        outcome
    }

    /// Whether [`EndpointStore::reassert`] would write the table.
    pub(in crate::node) fn is_outdated_by(&self, generation: u64, scope: Scope, heard: Version) -> bool {
        // An older version that is missing in this table's history needs nothing: the present version replaces it.
        self.holds(scope)
            && heard > self.version(scope, self.me)
            && heard.generation < generation
            && !self.is_obsolete(scope, self.me, heard)
    }

    // ---- signatures ------------------------------------------------------------------------------------------

    /// This node has a new key: takes each own table to its next version, so that it is signed again.
    pub(in crate::node) fn renew(&mut self, generation: u64) -> Outcome {
        let mut outcome = Outcome::default();
        let own = |scope| self.owner_table(scope, self.me)?.renew(self.own_table(scope), generation);
        let deltas: Vec<_> = self.scopes().filter_map(own).collect();
        deltas.into_iter().for_each(|delta| self.install(Arc::new(delta), &mut outcome));
        outcome
    }

    /// Signs the present version of an own table.
    pub(in crate::node) fn sign(&mut self, scope: Scope, sign: impl FnOnce(VersionRef, &[u8; 32]) -> Signature) {
        let table = self.own_table(scope);
        if let Some(own) = self.tables.get_mut(table) {
            own.sign(table, sign);
        }
    }

    // ---- uncommitted writes ----------------------------------------------------------------------------------

    /// A store with the own tables only. Writes are applied to it before they are on the disk.
    pub(in crate::node) fn draft(&self) -> Self {
        let mut draft = Self::new(self.me);
        draft.dropped.own_version = self.dropped.own_version;
        for scope in self.scopes() {
            let (history, records) = self.own(scope);
            if !history.is_empty() {
                let records = records.map(|(key, body)| (key, body.clone())).collect();
                let restored = draft.restore(scope, history.to_vec(), records);
                if crate::CHECKS_INVARIANTS {
                    assert_eq!(restored, Ok(()), "an own table was refused");
                }
            }
        }
        draft
    }

    /// Applies an own delta that is on the disk.
    pub(in crate::node) fn commit(&mut self, delta: Arc<Delta>) -> Outcome {
        let mut outcome = Outcome::default();
        let empty = OwnerTable::default();
        let fit = self.owner_table(delta.scope, self.me).unwrap_or(&empty).fit(&delta);
        let is_own = delta.owner == self.me && self.scope_tables(delta.scope).is_some();
        if is_own && matches!(fit, Fit::Extends | Fit::Replaces) {
            self.install(delta, &mut outcome);
        }
        outcome
    }

    /// The last version of an own table. If the table was dropped, a version that is not lower.
    pub(in crate::node) fn last_own_version(&self, scope: Scope) -> Version {
        self.owner_table(scope, self.me).map_or(self.dropped.own_version, OwnerTable::version)
    }

    /// Takes an own table to the first version after `last`, with changes that are sorted and within the quota. If the table
    /// was dropped, only its last version follows.
    pub(in crate::node) fn write_after(
        &mut self,
        generation: u64,
        scope: Scope,
        last: Version,
        changes: Vec<Change>,
    ) -> Outcome {
        let mut outcome = Outcome::default();
        match self.owner_table(scope, self.me) {
            Some(own) => {
                self.install(Arc::new(own.next(self.own_table(scope), generation, last, changes)), &mut outcome)
            }
            None => self.dropped.add_own(last),
        }
        outcome
    }

    pub(in crate::node) fn own_record(&self, scope: Scope, key: Key) -> Option<&Body> {
        self.owner_table(scope, self.me)?.get(key)
    }

    /// An own table as it has to be stored: the last version of each generation, and all records.
    /// [`EndpointStore::restore`] reads it after a restart.
    pub fn own(&self, scope: Scope) -> (&[Version], impl Iterator<Item = (Key, &Body)>) {
        let own = self.owner_table(scope, self.me);
        (own.map_or(&[][..], OwnerTable::history), own.into_iter().flat_map(OwnerTable::iter))
    }
}

/// The record of an endpoint after the result of its check; none: it stays as it is. `has_room`: the reason may make it larger.
pub(in crate::node) fn with_health(old: ClaimedEndpoint, failure: Option<&Failure>, has_room: bool) -> Option<Body> {
    let ClaimedEndpoint { endpoint: old, claims } = old;
    let state = if failure.is_none() { EndpointState::Enabled } else { EndpointState::Unhealthy };
    let is_same = old.state == state && Failure::of(&old.labels).as_ref() == failure;
    if is_same || old.state == EndpointState::Disabled {
        return None;
    }

    let mut plain = Endpoint { state, ..old.clone() };
    Failure::set(&mut plain.labels, None);
    let mut explained = plain.clone();
    Failure::set(&mut explained.labels, failure.filter(|_| has_room));
    // The reason must not keep an endpoint with many labels in traffic.
    let encode = |endpoint| ClaimedEndpoint { endpoint, claims: claims.clone() }.body().ok();
    let body = encode(explained).or_else(|| encode(plain))?;
    (encode(old).as_ref() != Some(&body)).then_some(body)
}

fn check_own_quota(after: Usage) -> Result<(), WriteError> {
    if after.records > OWNER_RECORDS_MAX {
        return Err(WriteError::Records(after.records));
    }
    if after.bytes > OWNER_BYTES_MAX { Err(WriteError::Bytes(after.bytes)) } else { Ok(()) }
}
