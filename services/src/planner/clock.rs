//! The planner's time. Each rule that waits asks this clock, and the clock notes when its answer will change. So a plan comes with its
//! deadline, and no rule has to compute one. Pure.

use std::cell::Cell;

use crate::model::mutants::Mutant;

#[derive(Debug, Default)]
pub(crate) struct Clock {
    now_ms: u64,
    deadline_ms: Cell<Option<u64>>,
}

impl Clock {
    pub(crate) const fn at(now_ms: u64) -> Self {
        Self { now_ms, deadline_ms: Cell::new(None) }
    }

    /// For noting when something has begun. A rule that compares with it would not be asked again.
    pub(crate) const fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Whether at least so much time has passed since a moment.
    pub(crate) fn has_lasted(&self, since_ms: u64, time_ms: u64) -> bool {
        let has_lasted = self.now_ms.saturating_sub(since_ms) >= time_ms;
        if !has_lasted && !Mutant::ForgetsDeadlines.is_active() {
            self.wake_at(since_ms.saturating_add(time_ms));
        }
        has_lasted
    }

    /// Whether more than so much time has passed since a moment.
    pub(crate) fn is_over(&self, since_ms: u64, time_ms: u64) -> bool {
        self.has_lasted(since_ms, time_ms.saturating_add(1))
    }

    pub(crate) fn wake_at(&self, at_ms: u64) {
        self.deadline_ms.set(Some(self.deadline_ms().min(at_ms)));
    }

    /// The first time at which an answer of this clock would be another. [`u64::MAX`]: never.
    pub(crate) fn deadline_ms(&self) -> u64 {
        self.deadline_ms.get().unwrap_or(u64::MAX)
    }
}
