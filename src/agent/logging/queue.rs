//! The queue between the tasks that log and the thread that writes. A reader that stands still, or a disk that hangs, stops only that
//! thread. Lines that find no room, or that cannot be written, are dropped and counted.

use std::collections::VecDeque;
use std::io;
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;

use tracing::Level;

use crate::agent::mutex::lock;

/// Bytes that may wait: some 5,000 lines, such as those about all members of a large cluster after a partition.
const BYTES_MAX: usize = 1 << 20;

struct Waiting {
    lines: VecDeque<(Level, String)>,
    /// Of these lines, and of the line that is being written.
    bytes: usize,
    dropped: u64,
}

pub(super) struct Queue {
    waiting: Mutex<Waiting>,
    /// A line was added.
    added: Condvar,
    /// No line waits any more.
    emptied: Condvar,
}

impl Queue {
    pub(super) const fn new() -> Self {
        Self {
            waiting: Mutex::new(Waiting { lines: VecDeque::new(), bytes: 0, dropped: 0 }),
            added: Condvar::new(),
            emptied: Condvar::new(),
        }
    }

    /// Adds a line, or drops it. Does not wait for the output.
    pub(super) fn push(&self, level: Level, line: String) {
        let mut waiting = lock(&self.waiting);
        if waiting.bytes + line.len() > BYTES_MAX {
            waiting.dropped += 1;
            return;
        }
        waiting.bytes += line.len();
        waiting.lines.push_back((level, line));
        drop(waiting);
        self.added.notify_one();
    }

    /// The lines that were dropped since the start.
    pub(super) fn dropped(&self) -> u64 {
        lock(&self.waiting).dropped
    }

    /// Waits for a line, and passes it to `write`. Returns whether it was written and was the last one.
    pub(super) fn write_next(&self, write: impl FnOnce(Level, &str) -> io::Result<()>) -> bool {
        let waiting = self.added.wait_while(lock(&self.waiting), |waiting| waiting.lines.is_empty());
        let next = waiting.unwrap_or_else(PoisonError::into_inner).lines.pop_front();
        let Some((level, line)) = next else { return false };
        let is_written = write(level, &line).is_ok();

        let mut waiting = lock(&self.waiting);
        waiting.bytes -= line.len();
        waiting.dropped += u64::from(!is_written);
        if waiting.lines.is_empty() {
            self.emptied.notify_all();
        }
        is_written && waiting.lines.is_empty()
    }

    /// Waits until all lines are written, but no longer than `limit`.
    pub(super) fn flush(&self, limit: Duration) {
        drop(self.emptied.wait_timeout_while(lock(&self.waiting), limit, |waiting| waiting.bytes > 0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_line_is_written_in_order_or_counted_as_dropped() {
        let queue = Queue::new();
        let line = |number: usize| format!("{number:0width$}", width = BYTES_MAX / 32);
        for number in 0..40 {
            queue.push(Level::INFO, line(number));
        }
        assert_eq!(queue.dropped(), 8);
        // Nothing writes.
        queue.flush(Duration::from_millis(1));

        assert!(!queue.write_next(|_, _| Err(io::ErrorKind::StorageFull.into())));
        for number in 1..32 {
            let is_last = queue.write_next(|_, text| {
                assert!(text == line(number));
                Ok(())
            });
            assert_eq!(is_last, number == 31);
        }
        queue.push(Level::INFO, line(40));
        assert_eq!(queue.dropped(), 9);
    }

    #[test]
    fn flush_returns_after_the_last_line_is_written() {
        let (queue, written) = (Queue::new(), Mutex::new(String::new()));
        queue.push(Level::ERROR, "last".to_owned());
        let write = |_, line: &str| {
            lock(&written).push_str(line);
            Ok(())
        };
        std::thread::scope(|threads| {
            threads.spawn(|| queue.write_next(write));
            queue.flush(Duration::from_secs(60));
            assert_eq!(*lock(&written), "last");
        });
    }
}
