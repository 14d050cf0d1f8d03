//! Transmit-limited broadcast queue, as in memberlist (`TransmitLimitedQueue`).
//!
//! A new item is sent to a few random members at once, and added to every datagram that has room. After a number of
//! sends that grows with the logarithm of the cluster's size it is dropped. Full-state syncs find what broadcasts have
//! missed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Queued items by key. The one that was sent least is next.
#[derive(Debug)]
pub(in crate::node) struct BroadcastQueue<K> {
    /// Sends left, and sends so far.
    left: BTreeMap<K, (u32, u32)>,
    order: BTreeSet<(Reverse<u32>, K)>,
}

impl<K> Default for BroadcastQueue<K> {
    fn default() -> Self {
        Self { left: BTreeMap::new(), order: BTreeSet::new() }
    }
}

impl<K: Ord + Clone> BroadcastQueue<K> {
    /// Adds an item, or starts it again. An urgent one is sent twice as often: a node that misses a leave suspects a
    /// failure. Of 32 nodes, one misses an item in 8 % of all cases, and an urgent one in 0.02 %.
    pub(in crate::node) fn add(&mut self, key: K, cluster_size: usize, is_urgent: bool) {
        let sends = (cluster_size.max(1).ilog2() / 2 + 4) * if is_urgent { 2 } else { 1 };
        self.remove(&key);
        self.left.insert(key.clone(), (sends, 0));
        self.order.insert((Reverse(sends), key));
    }

    /// Items in the order in which they are to be sent.
    pub(in crate::node) fn next(&self) -> impl Iterator<Item = &K> {
        self.order.iter().map(|(_, key)| key)
    }

    /// These items were sent.
    pub(in crate::node) fn sent_of(&mut self, keys: &[K]) {
        for key in keys {
            let Some((left, sent)) = self.left.get(key).copied() else { continue };
            self.remove(key);
            if left > 1 {
                self.left.insert(key.clone(), (left - 1, sent + 1));
                self.order.insert((Reverse(left - 1), key.clone()));
            }
        }
    }

    pub(in crate::node) fn remove(&mut self, key: &K) {
        if let Some((key, (left, _))) = self.left.remove_entry(key) {
            self.order.remove(&(Reverse(left), key));
        }
    }

    /// How often an item was sent.
    pub(in crate::node) fn sends(&self, key: &K) -> u32 {
        self.left.get(key).map_or(0, |(_, sent)| *sent)
    }

    pub(in crate::node) fn contains(&self, key: &K) -> bool {
        self.left.contains_key(key)
    }

    pub(in crate::node) fn len(&self) -> usize {
        self.left.len()
    }

    pub(in crate::node) fn is_empty(&self) -> bool {
        self.left.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::NodeId;

    #[test]
    fn least_sent_item_is_next_and_items_are_dropped_after_their_sends() {
        let (a, b) = (NodeId::from_bytes([1; 16]), NodeId::from_bytes([2; 16]));
        let mut queue = BroadcastQueue::default();
        queue.add(a, 1, false);
        queue.sent_of(&[a]);
        queue.add(b, 1, false);
        assert_eq!(queue.next().collect::<Vec<_>>(), [&b, &a]);
        for _ in 0..4 {
            queue.sent_of(&[a, b]);
        }
        assert!(queue.is_empty());
        assert_eq!(queue.next().count(), 0);
    }

    #[test]
    fn adding_an_item_again_restarts_its_sends() {
        let a = NodeId::from_bytes([1; 16]);
        let mut queue = BroadcastQueue::default();
        queue.add(a, 1000, false);
        queue.sent_of(&[a]);
        queue.add(a, 1000, false);
        assert_eq!((queue.len(), queue.next().count()), (1, 1));
        queue.remove(&a);
        assert!(queue.is_empty());
    }
}
