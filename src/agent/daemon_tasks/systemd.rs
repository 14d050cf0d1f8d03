//! Notifications to systemd (`sd_notify(3)`): ready, stopping, and the watchdog.
//!
//! The watchdog is notified only while the protocol task answers. If it hangs, systemd restarts the daemon. Without
//! systemd nothing happens.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use sd_notify::NotifyState;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::agent::daemon::Daemon;
use crate::agent::protocol_task::errors::Stopped;

/// Notifications within the watchdog's time limit, so that one may be late or lost.
const NOTIFICATIONS_PER_LIMIT: u32 = 3;

/// The daemon stops.
pub(in crate::agent) fn stopping() {
    notify(NotifyState::Stopping);
}

/// Reports that the daemon is ready. Then notifies the watchdog, if it is enabled, until the daemon stops.
pub(in crate::agent) async fn run(daemon: Arc<Daemon>, mut stop: watch::Receiver<bool>) {
    notify(NotifyState::Ready);
    let Some(limit) = sd_notify::watchdog_enabled() else { return };
    let period = limit / NOTIFICATIONS_PER_LIMIT;
    tracing::debug!(?limit, "systemd watchdog enabled");
    loop {
        // Without a membership there is no protocol task to check.
        let is_alive = match daemon.membership() {
            Some(membership) => answers(membership.core.query(|_| ()), period).await,
            None => true,
        };
        if is_alive {
            // On another thread: this call can block, and the protocol task runs on this one.
            let _ = tokio::task::spawn_blocking(|| notify(NotifyState::Watchdog)).await;
        } else {
            tracing::warn!(?period, "the protocol task does not answer: systemd watchdog not notified");
        }
        tokio::select! {
            _ = stop.wait_for(|stop| *stop) => return,
            () = sleep(period) => {}
        }
    }
}

async fn answers(query: impl Future<Output = Result<(), Stopped>>, limit: Duration) -> bool {
    matches!(timeout(limit, query).await, Ok(Ok(())))
}

fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::debug!(%error, "cannot notify systemd");
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn hanging_or_stopped_task_does_not_answer() {
        let limit = Duration::from_millis(1);
        assert!(answers(ready(Ok(())), limit).await);
        assert!(!answers(ready(Err(Stopped)), limit).await);
        assert!(!answers(pending(), limit).await);
    }
}
