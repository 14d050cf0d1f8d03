//! Follows the event stream, for commands that go on.

use crate::client::{Notice, Subscription};
use crate::output::{Exit, Failure, warn};

/// Waits for the next notice. A lost connection is a warning, and the result is `None`: the subscription reconnects.
/// Cancel safe.
///
/// # Errors
/// A retry is pointless.
pub(crate) async fn next_notice(updates: &mut Subscription) -> Result<Option<Notice>, Failure> {
    match updates.next_notice().await {
        Some(Ok(notice)) => Ok(Some(notice)),
        Some(Err(error)) if updates.is_over() => Err(error.into()),
        Some(Err(error)) => {
            warn(&format!("{error}; reconnecting"));
            Ok(None)
        }
        None => Err(Failure::new(Exit::Failed, "the event stream has ended")),
    }
}
