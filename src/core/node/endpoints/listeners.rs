//! Tells listeners which records have changed, which owners are down, and which addresses have several owners.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::audience;
use super::store::{Conflict, EndpointStore, RecordChange};
use crate::node::context::Context;
use crate::node::members::member_list::MemberList;
use crate::node::mutants::Mutant;
use crate::node::{Cause, Event, Instant, Now};
use crate::record::NodeId;
use crate::record::network::{Endpoint, EndpointState, NetworkId};
use crate::reserved::is_bookkeeping;

/// How long a conflict may last before it is a finding. A network agent resolves it within a few round trips.
const CONFLICT_PATIENCE: Duration = Duration::from_secs(10);

/// What listeners know.
#[derive(Debug, Default)]
pub(super) struct Listeners {
    conflicts: BTreeMap<(NetworkId, IpAddr), Conflict>,
    /// Since when more than one claimant of a conflict has been in use.
    acute_since: BTreeMap<(NetworkId, IpAddr), Instant>,
}

impl Listeners {
    /// Reports changes of records, and then the address conflicts that follow. `contested` are addresses that have several
    /// owners, or had them before.
    pub(super) fn records_changed(
        &mut self,
        core: &mut Context,
        store: &EndpointStore,
        members: &MemberList,
        now: Now,
        cause: Cause,
        (changes, contested): (Vec<RecordChange>, BTreeSet<(NetworkId, IpAddr)>),
    ) {
        for change in changes {
            let since = down_since_ms(core, members, change.owner());
            publish(core, cause, change, (since, since));
        }
        self.update_conflicts(core, store, members, now, contested);
    }

    /// An owner went down or came back. Who holds a contested address depends on that.
    pub(super) fn update_conflicts_of(
        &mut self,
        core: &mut Context,
        store: &EndpointStore,
        members: &MemberList,
        now: Now,
        owner: NodeId,
    ) {
        let claims = |conflict: &Conflict| conflict.endpoints.iter().any(|(claimant, _)| *claimant == owner);
        let contested = self.conflicts.iter().filter(|(_, conflict)| claims(conflict)).map(|(at, _)| *at).collect();
        self.update_conflicts(core, store, members, now, contested);
    }

    /// The conflicts that have been acute for [`CONFLICT_PATIENCE`].
    pub(super) fn lasting_conflicts(&self, now: Now) -> Vec<Conflict> {
        let lasting = self.acute_since.iter().filter(|(_, since)| now.mono >= **since + CONFLICT_PATIENCE);
        lasting.filter_map(|(place, _)| self.conflicts.get(place)).cloned().collect()
    }

    /// Reports address conflicts that began, changed or ended.
    fn update_conflicts(
        &mut self,
        core: &mut Context,
        store: &EndpointStore,
        members: &MemberList,
        now: Now,
        contested: BTreeSet<(NetworkId, IpAddr)>,
    ) {
        for (network, addr) in contested {
            let is_down = |owner| down_since_ms(core, members, owner).is_some();
            let new = store.conflict(network, addr, is_down);
            if new.as_ref().is_some_and(|conflict| is_acute(store, conflict, is_down)) {
                self.acute_since.entry((network, addr)).or_insert(now.mono);
            } else {
                self.acute_since.remove(&(network, addr));
            }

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

/// Whether more than one claimant is in use. An endpoint that is disabled, or whose node is down, is what a move leaves behind.
fn is_acute(store: &EndpointStore, conflict: &Conflict, is_down: impl Fn(NodeId) -> bool) -> bool {
    let is_in_use = |owner, endpoint: &Endpoint| !is_down(owner) && endpoint.state != EndpointState::Disabled;
    conflict.services.len() + store.one_per_interface(conflict, is_in_use).len() > 1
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
    mut change: RecordChange,
    down_since_ms: (Option<u64>, Option<u64>),
) {
    if let RecordChange::Endpoint { old, new, .. } = &mut change {
        if old.iter().chain(new.iter()).all(|endpoint| is_bookkeeping(endpoint)) {
            return core.effect(Event::Bookkeeping { change, down_since_ms });
        }
        old.take_if(|old| is_bookkeeping(old));
        new.take_if(|new| is_bookkeeping(new));
    }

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
