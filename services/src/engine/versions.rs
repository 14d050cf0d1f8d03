//! The versions of the API that the engine takes.

use std::time::Duration;

use tokio::time::timeout;

use super::Docker;
use crate::host::http::{Headers, read_answer};

/// How long the first request of a command waits for the engine.
const PING_TIMEOUT: Duration = Duration::from_secs(2);

impl Docker {
    /// The headers of `/_ping`. None: the engine does not answer.
    pub(crate) async fn ping(&self) -> Option<Headers> {
        let answer = async { read_answer(&mut self.open("HEAD", "/_ping", "", &[]).await.ok()?).await.ok() };
        Some(timeout(PING_TIMEOUT, answer).await.ok()??.headers)
    }
}
