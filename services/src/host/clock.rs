//! The wall clock, and new ids. A simulation has its own.

use std::time::UNIX_EPOCH;

use anyhow::Result;

use crate::model::{crypto, ids};

#[cfg(test)]
thread_local! {
    /// The start of the simulation in this thread, and the source of its ids.
    pub(crate) static SIMULATED: std::cell::Cell<Option<(tokio::time::Instant, u128)>> = const { std::cell::Cell::new(None) };
}

/// The wall clock, in milliseconds since the Unix epoch.
pub(crate) fn now_unix_ms() -> u64 {
    let time = UNIX_EPOCH.elapsed().unwrap_or_default();
    #[cfg(test)]
    let time = SIMULATED.get().map_or(time, |(start, _)| std::time::Duration::from_secs(1 << 30) + start.elapsed());
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// A new id of a service or task.
///
/// # Errors
/// The system has no random numbers.
pub(crate) fn new_id() -> Result<String> {
    #[cfg(test)]
    if let Some((start, last)) = SIMULATED.get() {
        let next = last.wrapping_mul(0x2360_ed05_1fc6_5da4_4385_df64_9fcc_f645).wrapping_add(1);
        SIMULATED.set(Some((start, next)));
        return Ok(ids::id(next));
    }
    Ok(ids::id(u128::from_be_bytes(crypto::random()?)))
}
