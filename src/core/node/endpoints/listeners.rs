//! Tells listeners which records have changed, which owners are down, and which addresses have several owners.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::audience;
use super::store::{Conflict, EndpointStore, RecordChange};
use crate::node::context::Context;
use crate::node::members::member_list::MemberList;
use crate::node::mutants::Mutant;
use crate::node::{Cause, Event};
use crate::record::NodeId;
use crate::record::network::NetworkId;

/// What listeners know.
#[derive(Debug, Default)]
pub(super) struct Listeners {
    conflicts: BTreeMap<(NetworkId, IpAddr), Conflict>,
}

impl Listeners {
    /// Reports changes of records, and then the address conflicts that follow. `contested` are addresses that have several
    /// owners, or had them before.
    pub(super) fn records_changed(
        &mut self,
        core: &mut Context,
        store: &EndpointStore,
        members: &MemberList,
        cause: Cause,
        changes: Vec<RecordChange>,
        contested: BTreeSet<(NetworkId, IpAddr)>,
    ) {
        for change in changes {
            let since = down_since_ms(core, members, change.owner());
            publish(core, cause, change, (since, since));
        }
        self.update_conflicts(core, store, members, contested);
    }

    /// An owner went down or came back. Who holds a contested address depends on that.
    pub(super) fn update_conflicts_of(
        &mut self,
        core: &mut Context,
        store: &EndpointStore,
        members: &MemberList,
        owner: NodeId,
    ) {
        let claims = |conflict: &Conflict| conflict.endpoints.iter().any(|(claimant, _)| *claimant == owner);
        let contested = self.conflicts.iter().filter(|(_, conflict)| claims(conflict)).map(|(at, _)| *at).collect();
        self.update_conflicts(core, store, members, contested);
    }

    /// Claims have begun or ceased to count.
    pub(super) fn update_all_conflicts(&mut self, core: &mut Context, store: &EndpointStore, members: &MemberList) {
        self.update_conflicts(core, store, members, self.conflicts.keys().copied().collect());
    }

    /// Reports address conflicts that began, changed or ended.
    fn update_conflicts(
        &mut self,
        core: &mut Context,
        store: &EndpointStore,
        members: &MemberList,
        contested: BTreeSet<(NetworkId, IpAddr)>,
    ) {
        for (network, addr) in contested {
            let is_down = |owner| down_since_ms(core, members, owner).is_some();
            let new = store.conflict(network, addr, is_down);
            let old = match &new {
                Some(conflict) => self.conflicts.insert((network, addr), conflict.clone()),
                None => self.conflicts.remove(&(network, addr)),
            };
            if old != new {
                core.revision += 1;
                core.effect(Event::AddressConflict { revision: core.revision, network, addr, old, new });
            }
        }
    }
}

/// The mark of an owner's records: since when it is down, in milliseconds since the Unix epoch.
pub(super) fn down_since_ms(core: &Context, members: &MemberList, owner: NodeId) -> Option<u64> {
    core.shown_down_since_ms(owner, audience::down_since_ms(members, owner))
}

/// Reports the records of an owner that went down or came back again, with that mark changed.
pub(super) fn mark_down(
    core: &mut Context,
    store: &EndpointStore,
    cause: Cause,
    owner: NodeId,
    down_since_ms: (Option<u64>, Option<u64>),
) {
    if down_since_ms.0 == down_since_ms.1 || core.config.has(Mutant::Unmarked) {
        return;
    }
    for (network, attachment) in store.attachments_of(owner) {
        let attachment = Some(Arc::new(attachment));
        let change = RecordChange::Attachment { owner, network, old: attachment.clone(), new: attachment };
        publish(core, cause, change, down_since_ms);
    }
    for (name, body) in store.endpoints_of(owner) {
        if let Ok(endpoint) = body.endpoint() {
            let endpoint = Some(Arc::new(endpoint));
            let change = RecordChange::Endpoint { name, old: endpoint.clone(), new: endpoint };
            publish(core, cause, change, down_since_ms);
        }
    }
}

/// Reports one change. `down_since_ms` is when the owner went down, before and after the change.
pub(super) fn publish(
    core: &mut Context,
    cause: Cause,
    change: RecordChange,
    down_since_ms: (Option<u64>, Option<u64>),
) {
    let has_tables = match &change {
        RecordChange::Attachment { owner, network, .. } => core.has_tables(*owner, *network),
        RecordChange::Endpoint { .. } => None,
    };
    core.revision += 1;
    if core.config.has(Mutant::HideEndpointEvents) && core.revision.is_multiple_of(16) {
        return;
    }
    let has_tables = (has_tables, has_tables);
    core.effect(Event::Endpoints { revision: core.revision, cause, change, down_since_ms, has_tables });
}

/// Reports the attachment of this node again, as the tables of its network have come.
pub(super) fn tables_arrived(core: &mut Context, store: &EndpointStore, network: NetworkId) {
    let owner = core.me.id;
    let Some(attachment) = store.attachment(network, owner).map(Arc::new) else { return };
    core.revision += 1;
    core.effect(Event::Endpoints {
        revision: core.revision,
        cause: Cause::Sync,
        change: RecordChange::Attachment { owner, network, old: Some(Arc::clone(&attachment)), new: Some(attachment) },
        down_since_ms: (None, None),
        has_tables: (Some(false), Some(true)),
    });
}
