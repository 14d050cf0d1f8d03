//! Whether event streams call this node isolated. Schedulers take over no work on such a node.

use std::time::{Duration, Instant};

/// A muted node looks from time to time whether its id is still in use. This long, it may be muted again.
const DOUBT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Isolation {
    /// No other member answers.
    pub hears_nobody: bool,
    /// Members list this node as down, and it cannot return yet.
    pub is_held_down: bool,
    last_muted: Option<Instant>,
    is_shown: bool,
}

impl Isolation {
    /// The new value for the streams, if it has changed.
    pub(super) fn change(&mut self, now: Instant, is_muted: bool) -> Option<bool> {
        self.last_muted = if is_muted { Some(now) } else { self.last_muted.filter(|at| now < *at + DOUBT) };
        let is_isolated = self.hears_nobody || self.is_held_down || self.last_muted.is_some();
        (std::mem::replace(&mut self.is_shown, is_isolated) != is_isolated).then_some(is_isolated)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn muted_node_stays_isolated_while_it_looks_for_the_other_machine() {
        let (mut isolation, start) = (Isolation::default(), Instant::now());
        let steps = [(0, false), (1, true), (300, true), (301, false), (303, true), (304, false), (333, false)];
        let changes = steps.map(|(s, is_muted)| isolation.change(start + Duration::from_secs(s), is_muted));
        assert_eq!(changes, [None, Some(true), None, None, None, None, Some(false)]);
    }
}
