//! The progress of a copy, on standard error: a bar on a terminal, and otherwise a line from time to time.

use std::io::{IsTerminal as _, stderr};
use std::time::{Duration, Instant};

const CELLS: u64 = 20;
const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);
const LOG_INTERVAL: Duration = Duration::from_secs(30);
/// Returns to the beginning of the line, and erases it.
const ERASE: &str = "\r\x1b[K";

/// A number of bytes for people.
pub(super) fn size(bytes: u64) -> String {
    let units = [("TB", 1_000_000_000_000), ("GB", 1_000_000_000), ("MB", 1_000_000)];
    let (unit, one) = units.into_iter().find(|(_, size)| bytes >= *size).unwrap_or(("kB", 1_000));
    format!("{}.{} {unit}", bytes / one, bytes % one / (one / 10))
}

pub(super) struct Bar<'a> {
    volume: &'a str,
    bytes: u64,
    done: u64,
    begun: Instant,
    shown: Instant,
    is_terminal: bool,
}

impl<'a> Bar<'a> {
    /// `bytes`: an estimate.
    pub(super) fn new(volume: &'a str, bytes: u64) -> Self {
        let now = Instant::now();
        Self { volume, bytes, done: 0, begun: now, shown: now, is_terminal: stderr().is_terminal() }
    }

    pub(super) fn add(&mut self, bytes: usize) {
        self.done += bytes as u64;
        if self.shown.elapsed() >= if self.is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL } {
            self.shown = Instant::now();
            let line = self.line(self.begun.elapsed());
            if self.is_terminal { eprint!("{ERASE}{line}") } else { eprintln!("{line}") }
        }
    }

    fn line(&self, elapsed: Duration) -> String {
        let (done, all) = (self.done.max(1), self.bytes.max(self.done).max(1));
        let cells: String =
            (0..CELLS).map(|cell| if cell < done.saturating_mul(CELLS) / all { '█' } else { '░' }).collect();
        let left_s = elapsed.as_millis() * u128::from(all - done) / u128::from(done) / 1_000;
        format!("copying {} {cells} {} of {}, {left_s} s left", self.volume, size(self.done), size(all))
    }

    pub(super) fn finish(self) {
        let erase = if self.is_terminal { ERASE } else { "" };
        eprintln!("{erase}copied {}: {} in {:.1} s", self.volume, size(self.done), self.begun.elapsed().as_secs_f32());
    }
}

impl Drop for Bar<'_> {
    fn drop(&mut self) {
        if self.is_terminal {
            eprint!("{ERASE}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bar_shows_the_share_and_the_time_that_is_left_also_beyond_its_estimate() {
        let mut bar = Bar::new("data", 10_000_000_000);
        let mut line = |done| {
            bar.done = done;
            bar.line(Duration::from_secs(75))
        };
        assert_eq!(line(7_500_000_000), "copying data ███████████████░░░░░ 7.5 GB of 10.0 GB, 25 s left");
        assert_eq!(line(12_000_000_000), "copying data ████████████████████ 12.0 GB of 12.0 GB, 0 s left");
    }
}
