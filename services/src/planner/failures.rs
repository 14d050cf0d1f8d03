//! Members that have failed while most others were reachable. Such a member is no part of a partition that may run the same tasks, so a
//! group that shrinks one machine at a time goes on working. Pure.

use std::collections::BTreeSet;

use gossipd::record::NodeId;

use super::clock::Clock;

/// How long such a member is down until it no longer counts, in milliseconds.
const COUNTS_MS: u64 = 60_000;
/// Members that go down within this time may have been cut off together, in milliseconds.
pub(super) const TOGETHER_MS: u64 = 10_000;

/// A member that has not left. Times are those of one clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Member {
    pub(crate) id: NodeId,
    pub(crate) joined_ms: u64,
    pub(crate) down_since_ms: Option<u64>,
}

/// The members that no longer count. `alone`: those that an agent has found earlier.
pub(crate) fn failed_alone(members: &[Member], clock: &Clock, mut alone: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let mut down: Vec<_> = members.iter().filter_map(|member| Some((member.down_since_ms?, member.id))).collect();
    down.sort_unstable();
    for (since_ms, id) in down.into_iter().filter(|(since_ms, _)| clock.has_lasted(*since_ms, COUNTS_MS)) {
        let others = members
            .iter()
            .filter(|member| member.id != id && member.joined_ms <= since_ms && !alone.contains(&member.id));
        let stays = |member: &&Member| member.down_since_ms.is_none_or(|later_ms| later_ms > since_ms + TOGETHER_MS);
        if 2 * others.clone().filter(stays).count() > others.count() {
            alone.insert(id);
        }
    }
    alone
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many members no longer count. `down_s`: when the others went down.
    fn alone(up: usize, down_s: &[u64], now_s: u64) -> usize {
        let times = std::iter::repeat_n(None, up).chain(down_s.iter().map(|at| Some(at * 1_000)));
        let member = |(n, down_since_ms)| Member { id: NodeId::from_bytes([n; 16]), joined_ms: 0, down_since_ms };
        failed_alone(&(0..).zip(times).map(member).collect::<Vec<_>>(), &Clock::at(now_s * 1_000), BTreeSet::new())
            .len()
    }

    #[test]
    fn members_that_fail_one_by_one_no_longer_count_after_a_minute() {
        assert_eq!([64, 65, 70, 80].map(|now_s| alone(3, &[5, 10, 15, 20], now_s)), [0, 1, 2, 4]);
    }

    #[test]
    fn smaller_part_of_a_partition_counts_all_members() {
        for (up, down) in (1..10).flat_map(|up| (up + 1..20).map(move |down| (up, down))) {
            let times: Vec<_> = (0..down as u64).map(|n| n % 10).collect();
            assert_eq!(alone(up, &times, 1_000_000), 0, "{up} of {}", up + down);
        }
    }

    #[test]
    fn members_that_join_later_are_no_witnesses() {
        let member = |n, joined_ms, down_since_ms| Member { id: NodeId::from_bytes([n; 16]), joined_ms, down_since_ms };
        let first = [member(1, 0, None), member(2, 0, Some(5)), member(3, 0, Some(5))];
        let later = [member(4, 9, None), member(5, 9, None)];
        assert_eq!(failed_alone(&[&first[..], &later].concat(), &Clock::at(100_000), BTreeSet::new()), BTreeSet::new());
    }
}
