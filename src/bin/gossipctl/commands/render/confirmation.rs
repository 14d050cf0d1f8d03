//! `render --confirm`: tells the daemon up to which revision the file and its command are done.

use std::convert::Infallible;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{self, Path};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::client::{Client, ClientError};

/// The daemon stops waiting for a program after 60 s without a report. A slow command must not count as done then.
const INTERVAL: Duration = Duration::from_secs(10);

/// The reports for one file.
pub(super) struct Confirmation<'a> {
    client: &'a Client,
    name: String,
}

impl<'a> Confirmation<'a> {
    /// Reports that nothing is applied yet.
    ///
    /// # Errors
    /// The daemon refuses reports, for example of a user without the right to write.
    pub(super) async fn begin(client: &'a Client, output: &Path) -> Result<Self, ClientError> {
        // The next run for this file has the same name, and replaces the report of a run that was killed.
        let mut hasher = DefaultHasher::new();
        path::absolute(output).as_deref().unwrap_or(output).hash(&mut hasher);
        let name = format!("render-{:016x}", hasher.finish());
        client.report_applied(&name, Some(0)).await?;
        Ok(Self { client, name })
    }

    /// Reports each value of `applied`.
    pub(super) async fn follow(&self, applied: &watch::Sender<u64>) -> Infallible {
        let mut applied = applied.subscribe();
        loop {
            let revision = *applied.borrow_and_update();
            // The event stream warns of a daemon that is away.
            let _ = self.client.report_applied(&self.name, Some(revision)).await;
            let _ = timeout(INTERVAL, applied.changed()).await;
        }
    }

    /// Ends the wait for this file. If the daemon is away, the report expires.
    pub(super) async fn end(&self) {
        let _ = self.client.report_applied(&self.name, None).await;
    }
}
