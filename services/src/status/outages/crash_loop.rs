//! Whether every replica of a service fails soon after each start. Pure. Times are milliseconds on the clock of the judge.
//!
//! A task that crashes after 15 s serves its slot for a moment, so its service is `short` and never `down`. Only failures that the judge
//! has seen happen count: old records do not tell whether a task ran well in between.

use super::facts::TaskError;

/// How long a task has to be up until its service is stable.
pub(super) const STABLE_MS: u64 = 60_000;
/// So many early failures in a row are a loop.
const FAILURES_MIN: u32 = 3;

/// The early failures of a slot since it was last stable.
#[derive(Debug, Clone, Default)]
pub(super) struct Streak {
    failures: u32,
    pub(super) first_ms: u64,
    pub(super) last_ms: u64,
    pub(super) last_error: TaskError,
    /// One of these tasks ran for long enough to serve the slot.
    has_served: bool,
}

impl Streak {
    pub(super) fn add(&mut self, now_ms: u64, error: &TaskError, has_served: bool) {
        if self.failures == 0 {
            self.first_ms = now_ms;
        }
        self.failures = self.failures.saturating_add(1);
        self.last_ms = now_ms;
        self.last_error.clone_from(error);
        self.has_served |= has_served;
    }

    /// Tasks that fail at once get the minute of `down`. For example, a web server may crash until its database has started.
    pub(super) const fn is_loop(&self) -> bool {
        self.failures >= FAILURES_MIN && (self.has_served || self.last_ms.saturating_sub(self.first_ms) >= STABLE_MS)
    }
}
