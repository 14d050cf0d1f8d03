//! The agent counts its node as isolated for a moment longer than gossipd does.
//!
//! An isolated node suspects no member, so it still lists dead machines as ready. When the first member answers again, gossipd needs
//! that member's help to find out which of the others are dead. Meanwhile, the mesh would send them new connections.

use std::pin::pin;
use std::time::Duration;

use gossipd::client::Standing;
use tokio::time::{Instant, sleep_until};

use super::SharedTables;

/// A silent machine is suspect after 0.4 s at most, once there is a prober.
const DELAY: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    /// When the tables become current. None: they are, or gossipd says that they are not.
    due: Option<Instant>,
}

impl Recovery {
    /// Takes the standing that gossipd reports.
    pub(super) fn follow(&mut self, tables: &SharedTables, standing: Standing) {
        if standing == Standing::Current && tables.snapshot().standing() == Standing::Isolated {
            self.due.get_or_insert(Instant::now() + DELAY);
        } else {
            self.due = None;
            tables.set_standing(standing);
        }
    }

    /// Waits for `next`, and ends the isolation if that is due meanwhile.
    pub(super) async fn finish_during<T>(&mut self, tables: &SharedTables, next: impl Future<Output = T>) -> T {
        let mut next = pin!(next);
        if let Some(due) = self.due {
            tokio::select! {
                biased;
                () = sleep_until(due) => self.due = None,
                value = &mut next => return value,
            }
            // The event stream may have been interrupted since.
            if tables.snapshot().standing() == Standing::Isolated {
                tables.set_standing(Standing::Current);
            }
        }
        next.await
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn isolation_lasts_a_second_after_the_first_answer_unless_another_standing_follows() {
        use Standing::{Current, Disconnected, Isolated};
        let rows: [(&[Standing], u64, Standing); 5] = [
            (&[Isolated, Current], 900, Isolated),
            (&[Isolated, Current], 1_100, Current),
            (&[Isolated, Current, Isolated], 1_100, Isolated),
            (&[Isolated, Current, Disconnected], 1_100, Disconnected),
            (&[Disconnected, Current], 0, Current),
        ];
        for (reported, after_ms, expected) in rows {
            let tables = SharedTables::new();
            let mut recovery = Recovery::default();
            for standing in reported {
                recovery.follow(&tables, *standing);
            }

            recovery.finish_during(&tables, sleep(Duration::from_millis(after_ms))).await;
            assert_eq!(tables.snapshot().standing(), expected, "{reported:?} {after_ms}");
        }
    }
}
