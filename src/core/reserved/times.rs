//! The grace period of a reboot. The daemon lists no service as gone during it, and `gossipctl notify` sends no alert.
//!
//! It lasts [`RebootTimes::reboot`] from the announcement of a shutdown, and at least [`RebootTimes::start`] from the return of the node.
//! A further shutdown begins it anew, as a machine may reboot twice to finish an upgrade.

use std::time::Duration;

/// The lengths of a grace period. Only tests shorten them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RebootTimes {
    /// From the announcement of the shutdown.
    pub reboot: Duration,
    /// From the return of the node: the time for its network, Docker and its services.
    pub start: Duration,
}

impl RebootTimes {
    /// The real lengths.
    pub const DEFAULT: Self = Self { reboot: Duration::from_secs(5 * 60), start: Duration::from_secs(60) };
}

/// The grace period of one node. Times are Unix times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grace {
    /// Its end, unless the node returns late.
    pub until: Duration,
    /// `None`: the node is away.
    pub returned: Option<Duration>,
}

impl Grace {
    /// A node has announced its shutdown.
    pub const fn begin(now: Duration, times: RebootTimes) -> Self {
        Self { until: now.saturating_add(times.reboot), returned: None }
    }

    /// Takes whether the node is away now.
    pub fn follow(&mut self, now: Duration, is_away: bool, times: RebootTimes) {
        match (self.returned, is_away) {
            (Some(_), true) => *self = Self::begin(now, times),
            (None, false) => self.returned = Some(now),
            _ => {}
        }
    }

    /// Whether the node was away at some time within `margin` before `now`.
    pub fn was_away(&self, now: Duration, margin: Duration) -> bool {
        self.returned.is_none_or(|returned| now < returned.saturating_add(margin))
    }

    /// Whether the node has had the time to start its services.
    pub fn has_started(&self, now: Duration, times: RebootTimes) -> bool {
        !self.was_away(now, times.start)
    }

    /// Whether what is still missing is an outage.
    pub fn is_over(&self, now: Duration, times: RebootTimes) -> bool {
        now >= self.until && (self.returned.is_none() || self.has_started(now, times))
    }
}
