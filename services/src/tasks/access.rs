//! The ways of the runner and its steps to gossipd, to the Docker Engine and to the data of this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

use crate::blobs::Blobs;
use crate::cluster::SharedTables;
use crate::cluster::daemon::Daemon;
use crate::engine::api::Engine;
use crate::host::local::Local;

#[derive(Debug)]
pub(crate) struct Access {
    pub(super) daemon: Arc<dyn Daemon>,
    pub(super) engine: Arc<dyn Engine>,
    pub(super) tables: SharedTables,
    pub(super) local: Local,
    pub(super) blobs: Blobs,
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
        Self { daemon, engine, tables, local, blobs, is_engine_away: false.into(), engine_went: Notify::new() }
    }

    /// Whether the engine has not listed its containers for so long that this node takes no tasks.
    pub(super) fn is_engine_away(&self) -> bool {
        self.is_engine_away.load(Ordering::SeqCst)
    }

    pub(super) fn set_engine_away(&self, is_away: bool) {
        self.is_engine_away.store(is_away, Ordering::SeqCst);
        self.engine_went.notify_waiters();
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
