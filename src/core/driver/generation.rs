//! A new generation of this node, until other nodes may see it. No later start of the daemon may repeat it.
//!
//! | the disk | the generation is sent |
//! |---|---|
//! | takes it | at once after the write |
//! | is full, or hangs | when the clock has passed it: a start takes the time in seconds, at least |
//! | the same, and the clock is far behind | after [`DISK_DEADLINE`]. A start that repeats it is like one from a restored disk: it learns of the generation from the members, and goes above it |
//!
//! Meanwhile the node gets no datagram and no timer, as if the process stood still, and what it wants to send waits here.
//! The attempts to store the generation go on until one succeeds.

use std::time::Duration;

use crate::node::{Instant, Now};

/// Time between two attempts to store a generation on a disk that refuses.
const RETRY: Duration = Duration::from_secs(1);
/// The longest wait for the clock. A generation is a second ahead of it, and one more for each that was taken just before.
const CLOCK_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long the disk has for a generation that the clock will not pass soon.
const DISK_DEADLINE: Duration = Duration::from_secs(2);
/// Messages that may wait: a new generation is announced to a few members, and then only local commands send anything.
const HELD_MAX: usize = 1_024;
/// A healthy disk has the generation sooner. After this time, programs are told that the node is cut off.
const USUAL_WAIT: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy)]
struct Wait {
    since: Instant,
    until: Instant,
    is_overdue: bool,
}

/// The gate has opened.
pub(super) struct Opened<M> {
    /// The messages that have waited.
    pub held: Vec<M>,
    /// The generation, if the disk does not have it.
    pub unstored: Option<u64>,
}

/// See the module.
pub(super) struct GenerationGate<M> {
    wanted: u64,
    stored: u64,
    /// The generation that the caller is storing.
    storing: Option<u64>,
    not_before: Instant,
    wait: Option<Wait>,
    held: Vec<M>,
}

impl<M> GenerationGate<M> {
    /// An open gate.
    pub(super) const fn new() -> Self {
        Self { wanted: 0, stored: 0, storing: None, not_before: Instant::ZERO, wait: None, held: Vec::new() }
    }

    /// The node has taken a generation.
    pub(super) fn close(&mut self, now: Now, generation: u64) {
        let until = now.mono + longest_wait(generation, now.unix_ms);
        let earlier = self.wait.unwrap_or(Wait { since: now.mono, until, is_overdue: false });
        self.wait = Some(Wait { until, ..earlier });
        self.wanted = generation;
    }

    /// The gate opens then at the latest; `None`: it is open.
    pub(super) fn closed_until(&self) -> Option<Instant> {
        self.wait.map(|wait| wait.until)
    }

    /// Whether the gate has been closed for longer than a healthy disk needs.
    pub(super) fn is_overdue(&self) -> bool {
        self.wait.is_some_and(|wait| wait.is_overdue)
    }

    /// Keeps a message until the gate opens. Gives it back if too many wait.
    pub(super) fn hold(&mut self, message: M) -> Option<M> {
        if self.held.len() >= HELD_MAX {
            return Some(message);
        }
        self.held.push(message);
        None
    }

    const fn has_work(&self) -> bool {
        self.storing.is_none() && self.stored < self.wanted
    }

    /// The generation that the caller has to store now.
    pub(super) fn next_write(&mut self, now: Instant) -> Option<u64> {
        if !self.has_work() || now < self.not_before {
            return None;
        }
        self.storing = Some(self.wanted);
        self.storing
    }

    /// The write of [`Self::next_write`] has ended.
    pub(super) fn written(&mut self, now: Instant, is_stored: bool) {
        match self.storing.take() {
            Some(generation) if is_stored => self.stored = generation,
            _ => self.not_before = now + RETRY,
        }
    }

    /// Opens the gate if its time has come.
    pub(super) fn open(&mut self, now: Instant) -> Option<Opened<M>> {
        let wait = self.wait.as_mut()?;
        wait.is_overdue = now >= wait.since + USUAL_WAIT;
        let unstored = (self.stored < self.wanted).then_some(self.wanted);
        if unstored.is_some() && now < wait.until {
            return None;
        }

        self.wait = None;
        Some(Opened { held: std::mem::take(&mut self.held), unstored })
    }

    /// When time alone changes something.
    pub(super) fn due(&self) -> Option<Instant> {
        let retry = self.has_work().then_some(self.not_before);
        let overdue = self.wait.filter(|wait| !wait.is_overdue).map(|wait| wait.since + USUAL_WAIT);
        [retry, overdue, self.closed_until()].into_iter().flatten().min()
    }
}

/// How long a generation waits for the disk, at most.
fn longest_wait(generation: u64, unix_ms: u64) -> Duration {
    let passed_ms = generation.saturating_add(1).saturating_mul(1_000);
    let wait = Duration::from_millis(passed_ms.saturating_sub(unix_ms));
    if wait <= CLOCK_WAIT_MAX { wait } else { DISK_DEADLINE }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_700_000_000_250;

    #[test]
    fn generation_waits_until_the_clock_has_passed_it_unless_the_clock_is_far_behind() {
        let rows = [
            (1_699_999_999, 0),
            (1_700_000_001, 1_750),
            (1_700_000_009, 9_750),
            (1_700_003_600, 2_000),
            (u64::MAX, 2_000),
        ];
        for (generation, wait_ms) in rows {
            assert_eq!(longest_wait(generation, NOW_MS), Duration::from_millis(wait_ms), "{generation}");
        }
    }

    #[test]
    fn next_start_is_above_each_generation_that_was_sent_whether_the_disk_takes_it_or_not() {
        let generation = NOW_MS / 1_000 + 1;
        for is_stored in [true, false] {
            let mut gate = GenerationGate::new();
            gate.close(Now { mono: Instant::ZERO, unix_ms: NOW_MS }, generation);
            assert!(gate.hold("a datagram").is_none());

            let mut attempts = 0;
            let sent_ms = (0..5_000).find(|ms| {
                let now = Instant::ZERO + Duration::from_millis(*ms);
                if gate.next_write(now).is_some() {
                    attempts += 1;
                    gate.written(now, is_stored);
                }
                gate.open(now).is_some_and(|opened| opened.held == ["a datagram"])
            });
            let on_disk = if is_stored { generation } else { 0 };
            let next_start = (on_disk + 1).max((NOW_MS + sent_ms.unwrap()) / 1_000);
            assert!(next_start > generation, "{is_stored}");
            assert_eq!((attempts, gate.due().is_some()), if is_stored { (1, false) } else { (2, true) });
        }
    }
}
