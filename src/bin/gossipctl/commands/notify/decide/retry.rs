//! The backoff after a command that has failed.

use std::time::Duration;

/// The pause doubles up to this time.
const PAUSE_MAX: Duration = Duration::from_secs(5 * 60);

#[derive(Debug, Default)]
pub(super) struct Retry {
    /// Runs of the command that have failed in a row.
    failures: u32,
    not_before: Duration,
}

impl Retry {
    pub(super) const fn note_success(&mut self) {
        self.failures = 0;
    }

    pub(super) fn note_failure(&mut self, now: Duration) {
        self.failures = self.failures.saturating_add(1);
        self.not_before = now + Duration::from_secs(2_u64.saturating_pow(self.failures)).min(PAUSE_MAX);
    }

    pub(super) const fn is_failing(&self) -> bool {
        self.failures > 0
    }

    pub(super) fn must_wait(&self, now: Duration) -> bool {
        now < self.not_before
    }
}
