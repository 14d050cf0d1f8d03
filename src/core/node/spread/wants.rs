//! When a node asks for a change that it lacks (IWANT): shortly after a member has announced it, unless the tree brings it meanwhile.
//!
//! A change that does not fit into a datagram is fetched over TLS, and then forwarded to the range that came with its announcement.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::node::context::Context;
use crate::node::time::{Instant, Now};
use crate::node::timer_table::Alarm;
use crate::record::NodeId;
use crate::wire::endpoint_delta::RingRange;

/// Time before an announced version is asked for. The change may be on its way.
const WANT_DELAY: Duration = Duration::from_millis(4);
/// Time before a version is asked for again.
const RETRY: Duration = Duration::from_millis(25);
/// Requests for one announced version.
const TRIES: u32 = 4;
/// Missing changes, at most.
const MISSING_MAX: usize = 4_096;
/// Ranges that wait for one change, at most.
const RANGES_MAX: usize = 8;
/// Time-out of a fetch over TLS.
pub(in crate::node) const FETCH_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
struct Missing<V> {
    version: V,
    /// A member that has it.
    from: NodeId,
    is_large: bool,
    /// The member that is being asked for it over TLS.
    asked: Option<NodeId>,
    due: Instant,
    tries: u32,
    /// No member has announced it.
    is_expected: bool,
    /// Ranges that this node has to cover when the change is here.
    ranges: Vec<RingRange>,
}

impl<V> Missing<V> {
    const fn new(version: V, from: NodeId, due: Instant) -> Self {
        Self { version, from, is_large: false, asked: None, due, tries: 0, is_expected: false, ranges: Vec::new() }
    }
}

/// The keys that one member is asked for.
#[derive(Debug)]
pub(in crate::node) struct Wanted<K> {
    pub(in crate::node) by_datagram: Vec<K>,
    /// [`Wants::fetch_ended`] has to follow.
    pub(in crate::node) over_tls: Vec<K>,
}

/// The missing versions by key.
#[derive(Debug)]
pub(in crate::node) struct Wants<K, V> {
    alarm: Alarm,
    missing: BTreeMap<K, Missing<V>>,
}

impl<K: Ord + Copy, V: Ord + Copy> Wants<K, V> {
    pub(in crate::node) const fn new(alarm: Alarm) -> Self {
        Self { alarm, missing: BTreeMap::new() }
    }

    pub(in crate::node) fn len(&self) -> usize {
        self.missing.len()
    }

    /// A version was applied: nothing up to it is missing any more. Returns the ranges that this node has to cover now.
    pub(in crate::node) fn found(&mut self, key: K, version: V) -> Vec<RingRange> {
        if self.missing.get(&key).is_none_or(|missing| missing.version > version) {
            return Vec::new();
        }
        self.missing.remove(&key).map(|missing| missing.ranges).unwrap_or_default()
    }

    /// Whether this node has asked for a change that should have come in a datagram.
    pub(in crate::node) fn is_lost(&self, key: K) -> bool {
        self.missing.get(&key).is_some_and(|missing| missing.tries > 0 && !missing.is_large)
    }

    /// `from` has a version that this node lacks and accepts: schedules a request for it.
    pub(in crate::node) fn add(
        &mut self,
        core: &mut Context,
        now: Now,
        from: NodeId,
        (key, version): (K, V),
        is_large: bool,
    ) {
        let is_full = self.missing.len() >= MISSING_MAX;
        let due = now.mono + if is_large { Duration::ZERO } else { WANT_DELAY };
        let due = match self.missing.get_mut(&key) {
            // A fetch is under way. Its end schedules the request for the rest.
            Some(missing) if missing.asked.is_some() => {
                if version > missing.version {
                    (missing.version, missing.from, missing.tries) = (version, from, 0);
                }
                return;
            }
            Some(missing) => {
                let is_late = missing.due > due && (is_large || missing.tries == 0);
                *missing = Missing {
                    version: missing.version.max(version),
                    from,
                    is_large,
                    asked: None,
                    due: if is_late { due } else { missing.due },
                    tries: if is_large { 0 } else { missing.tries.min(TRIES - 1) },
                    is_expected: false,
                    ranges: std::mem::take(&mut missing.ranges),
                };
                missing.due
            }
            None if !is_full => {
                self.missing.insert(key, Missing { is_large, ..Missing::new(version, from, due) });
                due
            }
            None => return,
        };
        core.timers.set_by(due, self.alarm);
    }

    /// The first request for a missing change is due now.
    pub(in crate::node) fn hurry(&mut self, core: &mut Context, now: Now, key: K) {
        if let Some(missing) =
            self.missing.get_mut(&key).filter(|missing| missing.tries == 0 && missing.asked.is_none())
        {
            missing.due = now.mono;
            core.timers.set_by(now.mono, self.alarm);
        }
    }

    /// `from` must have this version, although no member has announced it. It is asked once, at `due`.
    pub(in crate::node) fn expect(&mut self, core: &mut Context, due: Instant, from: NodeId, (key, version): (K, V)) {
        if self.missing.len() < MISSING_MAX && self.missing.get(&key).is_none_or(|known| known.version < version) {
            self.missing.insert(key, Missing { is_expected: true, ..Missing::new(version, from, due) });
            core.timers.set_by(due, self.alarm);
        }
    }

    /// This node has to cover a range when the missing change is here.
    pub(in crate::node) fn cover(&mut self, key: K, range: RingRange) {
        if let Some(missing) = self.missing.get_mut(&key)
            && missing.ranges.len() < RANGES_MAX
        {
            missing.ranges.push(range);
        }
    }

    /// The requests that are due, by member. They count as sent.
    pub(in crate::node) fn take_due(
        &mut self,
        core: &mut Context,
        now: Now,
        lacks: impl Fn(K, V) -> bool,
    ) -> BTreeMap<NodeId, Wanted<K>> {
        self.missing.retain(|key, missing| missing.tries < TRIES && lacks(*key, missing.version));
        let mut due = BTreeMap::new();
        for (key, missing) in self.missing.iter_mut().filter(|(_, missing)| missing.due <= now.mono) {
            missing.tries = if missing.is_expected { TRIES } else { missing.tries + 1 };
            missing.asked = missing.is_large.then_some(missing.from);
            missing.due = now.mono + if missing.is_large { FETCH_TIMEOUT } else { RETRY };
            let wanted = due.entry(missing.from).or_insert(Wanted { by_datagram: Vec::new(), over_tls: Vec::new() });
            if missing.is_large { &mut wanted.over_tls } else { &mut wanted.by_datagram }.push(*key);
        }
        if let Some(next) = self.missing.values().map(|missing| missing.due).min() {
            core.timers.set_by(next, self.alarm);
        }
        due
    }

    /// A fetch from `peer` has ended, with or without a result. What is still missing is asked for again: at once if
    /// another member has it, else after a pause.
    pub(in crate::node) fn fetch_ended(&mut self, core: &mut Context, now: Now, peer: NodeId) {
        for missing in self.missing.values_mut().filter(|missing| missing.asked == Some(peer)) {
            missing.asked = None;
            missing.due = now.mono + if missing.from == peer { RETRY } else { Duration::ZERO };
            core.timers.set_by(missing.due, self.alarm);
        }
    }
}
