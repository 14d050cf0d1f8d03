//! What endpoint replication reads in the member list: who holds which tables, and which owners are down.

use std::collections::BTreeMap;

use rand::seq::SliceRandom as _;

use super::store::EndpointStore;
use crate::node::context::Context;
use crate::node::members::member_list::{MemberList, draw};
use crate::node::suspects::{DRAWS, is_suspect};
use crate::node::{Identity, SwimState};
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

/// The [`audience`] of each scope that has had a delta, by id. So a delta costs the same in a cluster of any size.
#[derive(Debug, Default)]
pub(super) struct Rings(BTreeMap<Scope, Vec<NodeId>>);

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
        self.0.retain(|scope, ring| {
            let holds = match scope {
                Scope::Attachments => true,
                Scope::Network(network) => store.is_attached(*network, id),
            };
            match (ring.binary_search(&id), is_active && holds) {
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
        if !self.rings.0.contains_key(&scope) {
            let mut ring: Vec<_> = audience(self.store, self.members, scope).iter().map(|peer| peer.id).collect();
            ring.sort_unstable();
            self.rings.0.extend((!ring.is_empty()).then_some((scope, ring)));
        }
        self.rings.0.get(&scope).map_or(&[], Vec::as_slice)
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

    /// Splits the members in a range behind `me`, but for `owner`, into so many parts. Returns the first member of each part, and the rest of the
    /// part for it to cover. Suspects at the beginning of a part cover nothing: the member behind them does.
    pub(super) fn split(
        &mut self,
        scope: Scope,
        [me, owner]: [NodeId; 2],
        range: RingRange,
        parts: usize,
    ) -> Vec<(Identity, Option<RingRange>)> {
        let members = self.members;
        let relays = |id| !is_suspect(members, id);
        let firsts = split(self.ring(scope), [me, owner], range, parts, relays).into_iter();
        firsts.filter_map(|(first, rest)| Some((members.identity(first)?, rest))).collect()
    }
}

/// See [`Audience::split`].
fn split(
    ring: &[NodeId],
    [me, owner]: [NodeId; 2],
    range: RingRange,
    parts: usize,
    relays: impl Fn(NodeId) -> bool,
) -> Vec<(NodeId, Option<RingRange>)> {
    let (before, behind) = ring.split_at(ring.partition_point(|id| RingRange::up_to(*id) <= RingRange::up_to(me)));
    let [behind, before] =
        [behind, before].map(|ids| ids.split_at(ids.partition_point(|id| range.distance(me, *id).is_some())).0);
    let of_owner = behind.binary_search(&owner).or_else(|_| before.binary_search(&owner).map(|at| behind.len() + at));
    let count = behind.len() + before.len() - usize::from(of_owner.is_ok());
    let nth = |n: usize| {
        let at = n + usize::from(of_owner.is_ok_and(|of_owner| of_owner <= n));
        behind.get(at).or_else(|| before.get(at - behind.len())).copied()
    };
    let size = count.div_ceil(parts).max(1);

    let mut receivers = Vec::new();
    for first in (0..count).step_by(size) {
        let end = count.min(first + size);
        let until = nth(first + size).map_or(range, RingRange::up_to);
        for (n, id) in (first..end).filter_map(|n| Some((n, nth(n)?))) {
            let covers_rest = n + 1 < end && relays(id);
            receivers.push((id, covers_rest.then_some(until)));
            if covers_rest {
                break;
            }
        }
    }
    receivers
}

/// Since when a member is down, in milliseconds since the Unix epoch; none: it is not down.
pub(super) fn down_since_ms(members: &MemberList, owner: NodeId) -> Option<u64> {
    members.get(owner).filter(|member| member.status == Status::Down).map(|member| member.since_ms)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]
        #[test]
        fn tree_reaches_each_member_in_the_range_once(
            all in prop::collection::btree_set(0_u8..60, 0..60), me in 0_u8..60, owner in 0_u8..60, end in 0_u8..60,
            suspects in prop::collection::btree_set(0_u8..60, 0..30),
        ) {
            let id = |n: u8| NodeId::from_bytes([n; 16]);
            let (ring, range) = (Vec::from_iter(all.into_iter().map(id)), RingRange::up_to(id(end)));
            let (mut reached, mut next) = (Vec::new(), vec![(id(me), range)]);
            while let Some((sender, range)) = next.pop() {
                let relays = |node| !suspects.iter().any(|suspect| id(*suspect) == node);
                let parts = split(&ring, [sender, id(owner)], range, 4, relays);
                prop_assert!(parts.iter().filter(|(first, _)| relays(*first)).count() <= 4 && reached.len() <= ring.len());
                prop_assert!(parts.iter().all(|(first, rest)| relays(*first) || rest.is_none()));
                reached.extend(parts.iter().map(|(first, _)| *first));
                next.extend(parts.into_iter().filter_map(|(first, rest)| Some((first, rest?))));
            }
            reached.sort();
            let expected = ring.iter().copied().filter(|node| *node != id(owner) && range.distance(id(me), *node).is_some());
            prop_assert_eq!(reached, Vec::from_iter(expected));
        }
    }
}
