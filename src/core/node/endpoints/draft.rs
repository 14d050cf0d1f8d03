//! This node's writes that are not on the disk yet.
//!
//! A write is applied to a *draft* of the own tables, and its delta goes to the caller to be stored. Several writes may be
//! under way, in order. If they cannot be stored, the draft starts again from the applied tables, so a full disk leaves no
//! partial write.
//!
//! The deltas of the start are the exception. They withdraw what has died with the machine, so they apply at once, and stay until they
//! are stored. If they never are, the next start replaces their version, as a start from a restored disk does.

use std::sync::Arc;

use super::store::{EndpointStore, Outcome, WriteError};
use crate::node::context::Context;
use crate::node::{Effect, Write};
use crate::record::network::{Endpoint, EndpointName, EndpointState};
use crate::record::{NodeId, Version};
use crate::wire::endpoint_delta::{Delta, Scope, VersionRef};

/// The own tables with the writes that are not stored yet.
#[derive(Debug)]
pub(super) struct Draft {
    tables: EndpointStore,
    /// The deltas of the start that are not stored yet, each with the version history after it.
    unstored: Vec<(Arc<Delta>, Vec<Version>)>,
    /// The caller does not have them. It needs them before any later delta.
    is_start_due: bool,
}

impl Draft {
    pub(super) fn new(me: NodeId) -> Self {
        Self { tables: EndpointStore::new(me), unstored: Vec::new(), is_start_due: false }
    }

    /// Takes the restored tables in `applied` to their first versions of this start, with the new states of their endpoints.
    pub(super) fn start(
        &mut self,
        core: &mut Context,
        applied: &mut EndpointStore,
        new_state: impl Fn(EndpointName, &Endpoint) -> Option<EndpointState>,
    ) {
        for delta in applied.start(core.me.generation, new_state).deltas {
            let history = applied.own(delta.scope).0.to_vec();
            self.unstored.push((delta, history));
        }
        self.reset(applied);
        self.store_start(core);
    }

    /// Starts again from the applied tables. The caller has discarded all deltas that it has not stored.
    pub(super) fn reset(&mut self, applied: &EndpointStore) {
        self.tables = applied.draft();
        self.is_start_due = true;
    }

    /// Passes the deltas of the start to the caller, unless it has them.
    pub(super) fn store_start(&mut self, core: &mut Context) {
        if std::mem::take(&mut self.is_start_due) {
            for (delta, history) in &self.unstored {
                core.effect(Effect::StoreDelta { delta: Arc::clone(delta), history: history.clone() });
            }
        }
    }

    pub(super) fn unstored(&self) -> impl Iterator<Item = &Delta> {
        self.unstored.iter().map(|(delta, _)| &**delta)
    }

    /// A delta is on the disk. Returns whether it is one of the start.
    pub(super) fn stored(&mut self, stored: &Delta) -> bool {
        let before = self.unstored.len();
        self.unstored.retain(|(delta, _)| (delta.scope, delta.version()) != (stored.scope, stored.version()));
        self.unstored.len() < before
    }

    /// Writes into the own tables. Returns the version that the write leads to; none: it changes nothing.
    ///
    /// # Errors
    /// [`WriteError`] when a limit is exceeded; then nothing was changed.
    pub(super) fn write(&mut self, core: &mut Context, write: Write) -> Result<Option<VersionRef>, WriteError> {
        let generation = core.me.generation;
        let draft = &mut self.tables;
        let outcome = match write {
            Write::Attach { network, name, vtep, mac } => draft.attach(generation, network, name, vtep, mac),
            Write::Detach(network) => draft.detach(generation, network),
            Write::Set { network, endpoints } => draft.set_endpoints(generation, network, endpoints),
            Write::SetState { network, id, state } => draft.set_endpoint_state(generation, network, id, state),
            Write::SetHealth { network, id, failure } => draft.set_health(generation, network, id, failure),
            Write::Replace { network, endpoints } => draft.replace_endpoints(generation, network, endpoints),
        }?;
        Ok(self.store_deltas(core, outcome))
    }

    /// Writes a table again under a later version than `heard`, which this node never wrote.
    pub(super) fn reassert(&mut self, core: &mut Context, scope: Scope, heard: Version) {
        let outcome = self.tables.reassert(core.me.generation, scope, heard);
        self.store_deltas(core, outcome);
    }

    /// Takes all own tables to new versions, which are signed with the present certificate.
    pub(super) fn renew(&mut self, core: &mut Context) {
        let outcome = self.tables.renew(core.me.generation);
        self.store_deltas(core, outcome);
    }

    fn store_deltas(&mut self, core: &mut Context, outcome: Outcome) -> Option<VersionRef> {
        let mut last = None;
        for delta in outcome.deltas {
            self.store_start(core);
            last = Some(VersionRef { scope: delta.scope, owner: delta.owner, version: delta.version() });
            let history = self.tables.own(delta.scope).0.to_vec();
            core.effect(Effect::StoreDelta { delta, history });
        }
        last
    }
}
