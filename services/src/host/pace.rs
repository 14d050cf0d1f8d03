//! When a loop may follow the next change. A single change waits for no timer, and a flood of changes is taken in batches.

use std::time::Duration;

use tokio::time::Instant;

/// In a flood, a loop works for this part of the time.
const SHARE: u32 = 5;
/// What a loop that has rested may spend without a pause.
const CREDIT: Duration = Duration::from_millis(100);
/// No change waits longer, however slow the machine is.
const PAUSE_MAX: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) struct Pace {
    /// The time between two passes in a flood, however little they cost.
    interval_min: Duration,
    /// When the loop has its whole [`CREDIT`] again.
    rested: Instant,
}

impl Pace {
    pub(crate) fn new(interval_min: Duration) -> Self {
        Self { interval_min, rested: Instant::now() }
    }

    /// A pass that has begun at this time has ended now.
    pub(crate) fn spend(&mut self, begun: Instant) {
        let cost = (begun.elapsed() * SHARE).max(self.interval_min);
        self.rested = (self.rested.max(begun) + cost).min(Instant::now() + CREDIT + PAUSE_MAX);
    }

    /// The end of the pause that is due. None: the next pass may begin now.
    pub(crate) fn pause(&self) -> Option<Instant> {
        self.rested.checked_sub(CREDIT).filter(|end| *end > Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, sleep_until};

    use super::*;

    /// The pauses in milliseconds after passes that follow each other as soon as they may.
    async fn pauses(pace: &mut Pace, cost_ms: u64, count: usize) -> Vec<u128> {
        let mut pauses = Vec::new();
        for _ in 0..count {
            let begun = Instant::now();
            sleep(Duration::from_millis(cost_ms)).await;
            pace.spend(begun);
            let end = pace.pause().unwrap_or_else(Instant::now);
            pauses.push((end - Instant::now()).as_millis());
            sleep_until(end).await;
        }
        pauses
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_flood_brings_pauses_and_they_follow_the_cost_up_to_a_limit() {
        let mut pace = Pace::new(Duration::from_millis(20));
        assert_eq!(pauses(&mut pace, 0, 7).await, [0, 0, 0, 0, 0, 20, 20]);
        assert_eq!(pauses(&mut pace, 10, 2).await, [40, 40]);
        assert_eq!(pauses(&mut pace, 1_000, 1).await, [200]);
        sleep(CREDIT).await;
        assert_eq!(pauses(&mut pace, 10, 2).await, [0, 0]);
    }
}
