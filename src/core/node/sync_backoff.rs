//! When a difference between this node and another one leads to a sync.
//!
//! Digests that differ are normal while an update is on its way. Two in a row lead to a sync. Syncs that repair nothing
//! come ever more rarely, up to a limit. A sync that repairs something resets the interval, and equal digests shorten it.

use std::time::Duration;

use super::time::{Instant, Now};

/// Time from a sync that repaired something to the next one.
pub(super) const SYNC_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Digests in a row that must differ before state is fetched.
const DIFFERENCES_MAX: u32 = 2;

/// State of one kind of sync: members, or endpoint tables.
#[derive(Debug)]
pub(super) struct SyncBackoff {
    /// When another node's digest last equalled this node's.
    equal: Instant,
    /// Digests since then that differed.
    differences: u32,
    /// When a difference last led to a sync, and how long the next one has to wait.
    synced: Instant,
    interval: Duration,
}

impl Default for SyncBackoff {
    fn default() -> Self {
        Self { equal: Instant::ZERO, differences: 0, synced: Instant::ZERO, interval: SYNC_INTERVAL_MIN }
    }
}

impl SyncBackoff {
    /// A digest was equal. Two in a row show that the difference behind futile syncs is over, and the next difference is a new one.
    pub(super) fn equal(&mut self, now: Now) {
        if self.differences == 0 {
            self.interval = (self.interval / 2).max(SYNC_INTERVAL_MIN);
        }
        self.equal = now.mono;
        self.differences = 0;
    }

    /// When a digest was last equal.
    pub(super) const fn last_equal(&self) -> Instant {
        self.equal
    }

    /// A digest differed, and the caller decides when to sync.
    pub(super) const fn count_difference(&mut self) {
        self.differences = self.differences.saturating_add(1);
    }

    /// A digest differed. Returns whether to sync now.
    pub(super) fn differs(&mut self, now: Now) -> bool {
        self.count_difference();
        let syncs = self.differences >= DIFFERENCES_MAX && self.take_turn(now);
        if syncs {
            self.differences = 0;
        }
        syncs
    }

    /// Returns whether a sync may start now, and counts it as started.
    pub(super) fn take_turn(&mut self, now: Now) -> bool {
        let is_due = now.mono >= self.synced + self.interval;
        if is_due {
            self.synced = now.mono;
        }
        is_due
    }

    /// A sync has repaired something, so there may be more.
    pub(super) const fn repaired(&mut self) {
        self.interval = SYNC_INTERVAL_MIN;
    }

    /// A sync has repaired nothing.
    pub(super) fn futile(&mut self, interval_max: Duration) {
        self.interval = self.interval.saturating_mul(2).min(interval_max);
    }
}
