//! What endpoint replication reads in the member list: who holds which tables, and which owners are down.

use std::collections::BTreeMap;

use rand::seq::SliceRandom as _;

use super::store::EndpointStore;
use crate::node::context::Context;
use crate::node::members::member_list::{MemberList, draw};
use crate::node::spread::tree;
use crate::node::suspects::{DRAWS, is_suspect};
use crate::node::{Identity, SwimState};
use crate::record::network::NetworkId;
use crate::record::{NodeId, Status};
use crate::wire::endpoint_delta::{RingRange, Scope};

/// Members that hold the tables of a scope.
pub(super) fn audience(store: &EndpointStore, members: &MemberList, scope: Scope) -> Vec<Identity> {
    match scope {
        Scope::Attachments => members.iter_active().map(|member| member.swim.identity).collect(),
        Scope::Network(network) => {
            let active = store.attached(network).filter_map(|id| members.swim(id)).filter(SwimState::is_active);
            active.map(|swim| swim.identity).collect()
        }
    }
}

/// The [`audience`] of each network that has had a delta, by id. So a delta costs the same in a cluster of any size.
#[derive(Debug, Default)]
pub(super) struct Rings(BTreeMap<NetworkId, Vec<NodeId>>);

/// What the senders of deltas and announcements read.
pub(super) struct Audience<'a> {
    pub(super) store: &'a EndpointStore,
    pub(super) members: &'a MemberList,
    pub(super) rings: &'a mut Rings,
}

impl Rings {
    /// A member has changed, or its attachments.
    pub(super) fn update(&mut self, store: &EndpointStore, members: &MemberList, id: NodeId) {
        let is_active = members.swim(id).is_some_and(|swim| swim.is_active());
        self.0.retain(|network, ring| {
            match (ring.binary_search(&id), is_active && store.is_attached(*network, id)) {
                (Err(at), true) => ring.insert(at, id),
                (Ok(at), false) => _ = ring.remove(at),
                _ => {}
            }
            !ring.is_empty()
        });
    }
}

impl Audience<'_> {
    fn ring(&mut self, scope: Scope) -> &[NodeId] {
        let Scope::Network(network) = scope else { return self.members.ring() };
        if !self.rings.0.contains_key(&network) {
            let mut ring: Vec<_> = audience(self.store, self.members, scope).iter().map(|peer| peer.id).collect();
            ring.sort_unstable();
            self.rings.0.extend((!ring.is_empty()).then_some((network, ring)));
        }
        self.rings.0.get(&network).map_or(&[], Vec::as_slice)
    }

    /// So many random members of a scope. Others take the place of suspects, as far as some further draws find them.
    pub(super) fn choose(&mut self, core: &mut Context, scope: Scope, count: usize) -> Vec<Identity> {
        let (members, ring) = (self.members, self.ring(scope));
        let mut drawn = draw(&mut core.rng, ring.len(), count);
        let is_last = |at: &usize| ring.get(*at).is_some_and(|id| is_suspect(members, *id));
        if drawn.iter().any(is_last) {
            drawn = draw(&mut core.rng, ring.len(), count * DRAWS);
            drawn.shuffle(&mut core.rng);
            drawn.sort_by_key(is_last);
        }
        drawn.into_iter().take(count).filter_map(|at| members.identity(*ring.get(at)?)).collect()
    }

    /// See [`tree::branches`].
    pub(super) fn branches(
        &mut self,
        scope: Scope,
        [me, owner]: [NodeId; 2],
        range: RingRange,
    ) -> Vec<(Identity, Option<RingRange>)> {
        tree::branches(self.members, self.ring(scope), [me, owner], range)
    }
}

/// Since when a member is down, in milliseconds since the Unix epoch; none: it is not down.
pub(super) fn down_since_ms(members: &MemberList, owner: NodeId) -> Option<u64> {
    members.get(owner).filter(|member| member.status == Status::Down).map(|member| member.since_ms)
}
