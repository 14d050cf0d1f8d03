//! Connections that wait for the next request. A new connection costs both programs more than most requests do.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Waker};
use std::time::{Duration, Instant};

use super::transport::Open;

/// The daemon closes a connection after 10 s without a request. A request must not cross that.
const IDLE_MAX: Duration = Duration::from_secs(2);
/// Connections that wait, at most. Each one takes one of the daemon's 512 places.
const KEPT_MAX: usize = 16;

/// Idle connections with the end of their last request, the oldest first. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Kept(Arc<Mutex<Vec<(Instant, Open)>>>);

impl fmt::Debug for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Kept")
    }
}

impl Kept {
    fn idle(&self) -> MutexGuard<'_, Vec<(Instant, Open)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The latest connection that the daemon has not closed.
    pub(super) fn take(&self) -> Option<Open> {
        let mut idle = self.idle();
        idle.retain(|(since, _)| since.elapsed() < IDLE_MAX);
        while let Some((_, mut open)) = idle.pop() {
            let is_open = open.connection.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending();
            if is_open && open.sender.is_ready() {
                return Some(open);
            }
        }
        None
    }

    /// Keeps a connection whose response has been read.
    pub(super) fn put(&self, open: Open) {
        let mut idle = self.idle();
        if idle.len() < KEPT_MAX {
            idle.push((Instant::now(), open));
        }
    }
}
