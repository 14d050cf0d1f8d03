//! Tells the daemon up to which revision the file and its command are done, so that `endpoint disable` and `node drain` wait for them.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{self, Path};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;

use crate::api::ProblemKind;
use crate::client::{Client, ClientError};
use crate::output::warn;

/// The daemon stops waiting for a program after 60 s without a report. A slow command must not count as done then.
const INTERVAL: Duration = Duration::from_secs(10);

/// The reports for one file.
pub(super) struct Confirmation<'a> {
    client: &'a Client,
    name: String,
    /// The services whose changes wait for the file, as the daemon takes them.
    services: String,
}

impl<'a> Confirmation<'a> {
    /// Reports that nothing is applied yet. `None`: this user has no right to write.
    ///
    /// # Errors
    /// The daemon refuses the report, and `is_required`.
    pub(super) async fn begin(
        client: &'a Client,
        output: &Path,
        services: String,
        is_required: bool,
    ) -> Result<Option<Self>, ClientError> {
        // The next run for this file has the same name, and replaces the report of a run that was killed.
        let mut hasher = DefaultHasher::new();
        path::absolute(output).as_deref().unwrap_or(output).hash(&mut hasher);
        let name = format!("render-{:016x}", hasher.finish());
        match client.report_applied_for(&name, &services, 0).await {
            Ok(_) => {}
            Err(error) if is_required => return Err(error),
            Err(ClientError::Problem(problem)) if problem.known_kind() == Some(ProblemKind::Forbidden) => {
                return Ok(None);
            }
            Err(error) => {
                warn(&format!("deploys do not wait for this file until the daemon takes its reports: {error}"))
            }
        }
        Ok(Some(Self { client, name, services }))
    }

    /// Reports each value of `applied`.
    pub(super) async fn follow(&self, applied: &watch::Sender<u64>) -> ! {
        let mut applied = applied.subscribe();
        loop {
            let revision = *applied.borrow_and_update();
            // The event stream warns of a daemon that is away.
            let _ = self.client.report_applied_for(&self.name, &self.services, revision).await;
            let _ = timeout(INTERVAL, applied.changed()).await;
        }
    }

    /// Ends the wait for this file. If the daemon is away, the report expires.
    pub(super) async fn end(&self) {
        let _ = self.client.report_applied(&self.name, None).await;
    }
}
