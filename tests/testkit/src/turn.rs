//! Tests that load the whole machine take turns: as many of them run at once as it has processors. `.cargo/config.toml` lets other tests run
//! beside them.
//!
//! The tests of a module `undisturbed` share the machine with each other only. A test waits for that when it makes its first daemon.

use std::sync::{Condvar, Mutex};
use std::thread::{self, available_parallelism};

static RUNNING: Mutex<usize> = Mutex::new(0);
static ENDED: Condvar = Condvar::new();

/// The turn of a test, which ends when this is dropped.
#[derive(Debug)]
pub struct Turn(());

impl Turn {
    /// Waits for a turn. A test takes one at most: with two, it could wait for ever.
    pub fn take() -> Self {
        let most = available_parallelism().map_or(1, usize::from);
        let running = RUNNING.lock().unwrap();
        *ENDED.wait_while(running, |running| *running >= most).unwrap() += 1;
        Self(())
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        *RUNNING.lock().unwrap() -= 1;
        ENDED.notify_one();
    }
}

/// How many tests with daemons run, and whether they are those of `undisturbed`.
static PRESENT: Mutex<(usize, bool)> = Mutex::new((0, false));
static LEFT: Condvar = Condvar::new();

/// A test with daemons, until its thread ends.
struct Presence;

impl Presence {
    fn begin() -> Option<Self> {
        // Threads that a test has started have no names.
        let is_undisturbed = thread::current().name()?.starts_with("undisturbed::");
        let is_other_kind = |(count, kind): &mut (usize, bool)| *count > 0 && *kind != is_undisturbed;
        let mut present = LEFT.wait_while(PRESENT.lock().unwrap(), is_other_kind).unwrap();
        *present = (present.0 + 1, is_undisturbed);
        Some(Self)
    }
}

impl Drop for Presence {
    fn drop(&mut self) {
        PRESENT.lock().unwrap().0 -= 1;
        LEFT.notify_all();
    }
}

/// Waits until the current test may run beside the others that run.
pub fn enter() {
    thread_local!(static PRESENCE: Option<Presence> = Presence::begin());
    PRESENCE.with(|_| ());
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use super::*;

    #[test]
    fn undisturbed_tests_never_run_beside_others() {
        let running = [AtomicUsize::new(0), AtomicUsize::new(0)];
        thread::scope(|scope| {
            for kind in (0..12).map(|n| n % 2) {
                let running = &running;
                let test = move || {
                    enter();
                    running[kind].fetch_add(1, Ordering::SeqCst);
                    thread::sleep(Duration::from_millis(20));
                    enter();
                    assert_eq!(running[1 - kind].load(Ordering::SeqCst), 0);
                    running[kind].fetch_sub(1, Ordering::SeqCst);
                };
                thread::Builder::new()
                    .name(["page::a", "undisturbed::b"][kind].to_owned())
                    .spawn_scoped(scope, test)
                    .unwrap();
            }
        });
    }
}
