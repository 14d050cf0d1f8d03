//! Tree broadcast over the ring of node ids.
//!
//! The writer covers the whole ring ([`RingRange`]). A node splits the range that it covers into [`BRANCHES`] parts and
//! sends the change to the first member of each part, which does the same with its part. So each member gets
//! the change once, after O(log n) hops, and no tree is stored anywhere. Changes of one writer take the same way and stay
//! in order; those of different writers take different ways. Nodes may know different members: the receiver of a part
//! splits it by its own list.

use crate::node::members::member::Identity;
use crate::node::members::member_list::MemberList;
use crate::node::suspects::is_suspect;
use crate::node::time::{Instant, Now, micros};
use crate::record::NodeId;
use crate::wire::endpoint_delta::RingRange;

/// Parts that a node splits its range into.
const BRANCHES: usize = 4;
/// Bytes that a node sends in a second, on average: some ten thousand changes.
const BYTES_PER_S: u64 = 16 * 1024 * 1024;
/// Bytes that a node may send at once after a pause.
const BURST_BYTES: u64 = 2 * 1024 * 1024;
/// Changes of one kind that wait to be sent, at most.
pub(in crate::node) const QUEUE_MAX: usize = 16_384;
/// Datagrams sent for one datagram full of IWANT, at most. The requester asks again for the rest.
pub(in crate::node) const ANSWERS_MAX: usize = 8;

/// A token bucket, so that membership traffic never waits for changes.
#[derive(Debug, Default)]
pub(in crate::node) struct Budget {
    bytes: u64,
    refilled: Instant,
}

impl Budget {
    pub(in crate::node) fn refill(&mut self, now: Now) {
        let earned = micros(now.mono - self.refilled).saturating_mul(BYTES_PER_S) / 1_000_000;
        self.bytes = self.bytes.saturating_add(earned).min(BURST_BYTES);
        self.refilled = now.mono;
    }

    pub(in crate::node) const fn spend(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes as u64);
    }

    pub(in crate::node) const fn is_spent(&self) -> bool {
        self.bytes == 0
    }
}

/// Splits the members of `ring` in a range behind `me`, but for `owner`. Returns the first member of each part, and the rest of the
/// part for it to cover. Suspects at the beginning of a part cover nothing: the member behind them does.
pub(in crate::node) fn branches(
    members: &MemberList,
    ring: &[NodeId],
    [me, owner]: [NodeId; 2],
    range: RingRange,
) -> Vec<(Identity, Option<RingRange>)> {
    let firsts = split(ring, [me, owner], range, BRANCHES, |id| !is_suspect(members, id)).into_iter();
    firsts.filter_map(|(first, rest)| Some((members.identity(first)?, rest))).collect()
}

/// See [`branches`].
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
