//! Disables, enables, drains and activates as `gossipctl` does: with a turn, and until it is safe to go on.

use std::time::Duration;

use hyper::Method;
use tokio::time::timeout;

use super::transport::LineStream;
use super::{Client, ClientError};
use crate::api::{AppliedReport, MaintenanceLine, MaintenanceRequest};

/// The daemon hangs after this time without a line: three heartbeats.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(15);

/// A running request. Dropping it before [`MaintenanceLine::Changed`] cancels the request.
pub struct Maintenance(LineStream);

impl Client {
    /// Begins a request.
    ///
    /// # Errors
    /// A problem `bad-request`, `not-in-cluster`, `forbidden`. Later problems are in [`MaintenanceLine::Done`].
    pub async fn maintain(&self, request: &MaintenanceRequest) -> Result<Maintenance, ClientError> {
        self.open_stream("/v1/maintenance", request, self.limits.request).await.map(Maintenance)
    }

    /// Reports that the clients of a program have read all changes up to a revision. It needs no write access.
    ///
    /// # Errors
    /// See [`ClientError`].
    pub async fn report_read(&self, report: &AppliedReport) -> Result<AppliedReport, ClientError> {
        self.send_json(Method::PUT, "/v1/self/read", report, self.limits.request).await
    }
}

impl Maintenance {
    /// The next line. Cancel safe.
    ///
    /// # Errors
    /// [`ClientError::Disconnected`] if the daemon has stopped. The same request goes on where this one has ended.
    pub async fn next(&mut self) -> Result<MaintenanceLine, ClientError> {
        let lost = |why: &str| ClientError::Disconnected(why.to_owned());
        let line =
            timeout(HEARTBEAT_TIMEOUT, self.0.next()).await.map_err(|_| lost("no heartbeat from the daemon"))??;
        serde_json::from_slice(&line.ok_or_else(|| lost("the daemon has stopped"))?)
            .map_err(|error| ClientError::InvalidResponse(format!("invalid line from the daemon: {error}")))
    }
}

impl std::fmt::Debug for Maintenance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Maintenance").finish_non_exhaustive()
    }
}
