//! Runs calls that may wait for a disk on another thread. The protocol, DNS and the API share one thread, and go on meanwhile.

use std::future::pending;
use std::panic::resume_unwind;

use tokio::task::{JoinError, spawn_blocking};

/// The result of `work`. Once begun, it goes on to its end even if the caller is dropped.
pub(super) async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match spawn_blocking(work).await.map_err(JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => resume_unwind(panic),
        // The runtime shuts down, and drops the caller next.
        Err(Err(_)) => pending().await,
    }
}
