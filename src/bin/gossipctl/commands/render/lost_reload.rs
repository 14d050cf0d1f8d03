//! Makes up for a reload that HAProxy may have dropped.
//!
//! HAProxy drops the signal for a reload while it reloads, and would keep its former backends until the next change. Without
//! `--pid-file`, `render` cannot see that. So after two runs of the command in quick succession, it runs the command once more.

use std::time::Duration;

use tokio::time::Instant;

/// How long a reload is taken to last at most. Additions are as far apart by default, so they cause no further run.
const RELOAD_MAX: Duration = Duration::from_secs(5);

/// The last run of the command.
#[derive(Debug, Default)]
pub(super) struct LostReload {
    /// When the reload of that run is over.
    over: Option<Instant>,
    /// That run began while the reload before it may have been in progress.
    was_early: bool,
}

impl LostReload {
    /// Takes note of a run of the command.
    pub(super) fn ran(&mut self, began: Instant, ended: Instant) {
        self.was_early = self.over.is_some_and(|over| began < over);
        self.over = Some(ended + RELOAD_MAX);
    }

    /// When the command runs once more, if it has to.
    pub(super) fn repeat(&self) -> Option<Instant> {
        self.over.filter(|_| self.was_early)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_in_quick_succession_get_one_more_run_and_single_runs_get_none() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut lost = LostReload::default();
        for (second, repeat) in [(0, None), (5, None), (6, Some(11)), (8, Some(13)), (13, None), (60, None)] {
            lost.ran(at(second), at(second));
            assert_eq!(lost.repeat(), repeat.map(at), "after the run at {second} s");
        }
    }
}
