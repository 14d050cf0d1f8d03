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

/// The members that a node covers, in their order on the ring. It copies no ids, as a ring of thousands is split for each change.
struct Covered<'a> {
    /// The members between the node and the end of the sorted list.
    behind: &'a [NodeId],
    /// The members from the start of the list on, if the range goes past its end.
    wrapped: &'a [NodeId],
    /// The position of the owner in these two. It has the change already, and is skipped.
    owner_at: Option<usize>,
}

impl<'a> Covered<'a> {
    fn new(ring: &'a [NodeId], [me, owner]: [NodeId; 2], range: RingRange) -> Self {
        // The range begins behind this node, so the members within it come first on both sides.
        let in_range = |ids: &'a [NodeId]| ids.split_at(ids.partition_point(|id| range.distance(me, *id).is_some())).0;
        let first_behind = ring.partition_point(|id| RingRange::up_to(*id) <= RingRange::up_to(me));
        let (before, behind) = ring.split_at(first_behind);
        let behind = in_range(behind);
        let wrapped = in_range(before);

        let owner_at = match behind.binary_search(&owner) {
            Ok(at) => Some(at),
            Err(_) => wrapped.binary_search(&owner).ok().map(|at| behind.len() + at),
        };
        Self { behind, wrapped, owner_at }
    }

    fn len(&self) -> usize {
        self.behind.len() + self.wrapped.len() - usize::from(self.owner_at.is_some())
    }

    fn get(&self, index: usize) -> Option<NodeId> {
        let is_past_owner = self.owner_at.is_some_and(|owner_at| owner_at <= index);
        let at = index + usize::from(is_past_owner);
        self.behind.get(at).or_else(|| self.wrapped.get(at - self.behind.len())).copied()
    }
}

/// See [`branches`]. `relays`: whether a member can be trusted to pass the change on.
///
/// With the members `a` to `f` and two parts, `a` covers the ring up to `d`, and `d` the rest of the range. If `a` does not relay, it gets the
/// change for itself, and `b` covers the ring up to `d`.
fn split(
    ring: &[NodeId],
    [me, owner]: [NodeId; 2],
    range: RingRange,
    parts: usize,
    relays: impl Fn(NodeId) -> bool,
) -> Vec<(NodeId, Option<RingRange>)> {
    let covered = Covered::new(ring, [me, owner], range);
    let part_size = covered.len().div_ceil(parts).max(1);

    let mut receivers = Vec::new();
    for start in (0..covered.len()).step_by(part_size) {
        let end = covered.len().min(start + part_size);
        // A part reaches up to the next part, so that it includes the members that only its receiver knows.
        let rest = covered.get(end).map_or(range, RingRange::up_to);

        for index in start..end {
            let Some(id) = covered.get(index) else { break };
            let is_last = index + 1 == end;
            if !is_last && relays(id) {
                receivers.push((id, Some(rest)));
                break;
            }
            receivers.push((id, None));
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
