//! The ways of the runner and its steps to gossipd, to the Docker Engine and to the data of this node.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Error;
use gossipd::client::ClientError;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use crate::blobs::Blobs;
use crate::cluster::SharedTables;
use crate::cluster::daemon::Daemon;
use crate::engine::api::Engine;
use crate::host::local::Local;
use crate::model::mutants::Mutant;
use crate::model::resources::Offer;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The context of an error for which the spec is not to blame. A failed task would pause an update, and be a finding until this node
/// starts another task of the service.
#[derive(Debug)]
pub(super) struct Interrupted;

impl fmt::Display for Interrupted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the start was interrupted")
    }
}

/// The error of a task that the platform has kept from starting, with the reason. Another task tries again, if possible on another node.
#[derive(Debug)]
pub(super) struct Deferred(pub(super) String);

impl fmt::Display for Deferred {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Debug)]
pub(crate) struct Access {
    pub(super) daemon: Arc<dyn Daemon>,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) tables: SharedTables,
    pub(super) local: Local,
    pub(super) blobs: Blobs,
    /// The generic resources that this node has told the others.
    pub(super) offer: watch::Sender<Offer>,
    is_engine_away: AtomicBool,
    engine_went: Notify,
}

impl Access {
    pub(crate) fn new(
        daemon: Arc<dyn Daemon>,
        engine: Arc<dyn Engine>,
        tables: SharedTables,
        local: Local,
        blobs: Blobs,
    ) -> Self {
        Self {
            daemon,
            engine,
            tables,
            local,
            blobs,
            offer: watch::Sender::default(),
            is_engine_away: false.into(),
            engine_went: Notify::new(),
        }
    }

    /// Whether the engine has not listed its containers for so long that this node takes no tasks.
    pub(super) fn is_engine_away(&self) -> bool {
        self.is_engine_away.load(Ordering::SeqCst)
    }

    pub(super) fn set_engine_away(&self, is_away: bool) {
        self.is_engine_away.store(is_away, Ordering::SeqCst);
        self.engine_went.notify_waiters();
    }

    /// Whether the engine answers at this moment.
    async fn engine_answers(&self) -> bool {
        Mutant::BlamesSpecForEngine.is_active()
            || timeout(ANSWER_TIMEOUT, self.engine.version()).await.is_ok_and(|version| version.is_ok())
    }

    /// Marks an error as [`Interrupted`] if gossipd or the engine is away now.
    pub(super) async fn classify(&self, error: Error) -> Error {
        let is_daemon_away =
            error.downcast_ref::<ClientError>().is_some_and(|error| !matches!(error, ClientError::Problem(_)));
        if !error.is::<Interrupted>() && (is_daemon_away || !self.engine_answers().await) {
            return error.context(Interrupted);
        }
        error
    }

    /// Returns when the engine is away.
    pub(super) async fn wait_until_engine_is_away(&self) {
        loop {
            let changed = self.engine_went.notified();
            if self.is_engine_away() {
                return;
            }
            changed.await;
        }
    }
}
