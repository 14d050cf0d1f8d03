//! systemd's watchdog: it restarts an agent whose main thread hangs.

use sd_notify::NotifyState;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// Notifications within the watchdog's time limit, so that one may be late or lost.
const NOTIFICATIONS_PER_LIMIT: u32 = 4;

/// Notifies the watchdog until the program ends. Returns at once if there is no watchdog.
pub(super) async fn notify() {
    let Some(limit) = sd_notify::watchdog_enabled() else { return };
    loop {
        // The call can block.
        if let Ok(Err(error)) = spawn_blocking(|| sd_notify::notify(&[NotifyState::Watchdog])).await {
            tracing::warn!("cannot notify systemd: {error}");
        }
        sleep(limit / NOTIFICATIONS_PER_LIMIT).await;
    }
}
