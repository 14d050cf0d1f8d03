//! Writes of services: create, update, scale, remove, roll back and repair. The Docker API, the command line and the runner call them.
//! This room knows no HTTP and no Docker Engine.
//!
//! | module | part |
//! |---|---|
//! | [`checks`] | what a request makes of a spec, and why it is refused (pure) |
//! | [`attempts`] | whether a write tries a failed update again (pure) |
//! | [`twins`] | whether a service would be a second server on the same files (pure) |
//! | [`minority`] | whether this manager reaches enough nodes to write a service (pure) |
//! | [`services`] | the writes |
//! | [`files`] | configs, secrets and logins, with their data |
//! | [`new_group`] | the wait of a change on a new founder |
//! | [`repairs`] | the writes that follow after writes have met |

mod attempts;
pub(crate) mod checks;
pub(crate) mod files;
mod minority;
pub(crate) mod new_group;
mod refusal;
mod repairs;
pub(crate) mod services;
pub(crate) mod twins;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use gossipd::api::SelfInfo;
use gossipd::record::Role;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

pub(crate) use self::refusal::{Cause, Refused};
use crate::cluster::daemon::Daemon;
use crate::cluster::documents::Documents;
use crate::cluster::locks::Scope;
use crate::cluster::writer::Writer;
use crate::cluster::{SharedTables, Tables};
use crate::model::document::{Document, Spec, version_index};
use crate::model::net::Pool;

/// How long a request waits until the tables are up to date.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a write that gossipd has accepted may take to show in the tables, before gossipd is asked for its revision.
const LISTED_TIMEOUT: Duration = Duration::from_millis(100);
/// Writes that wait for the other nodes, at most. gossipd has room for 64 waits, and tasks need some.
const UNCONFIRMED_MAX: usize = 16;
/// Pause between two tries to open the event stream.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(50);
const LOCKED: &str = "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"docker swarm unlock\" to unlock it.";
pub(crate) const NOT_IN_SWARM: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again.";

/// What all writes need.
#[derive(Debug, Clone)]
pub(crate) struct Writes {
    pub(crate) daemon: Arc<dyn Daemon>,
    pub(crate) tables: SharedTables,
    /// Where the virtual addresses of new services come from.
    pub(crate) vip_pool: Pool,
    /// See [`UNCONFIRMED_MAX`].
    pub(crate) unconfirmed: Arc<Semaphore>,
}

/// What people see of a service, config or network whose register this version cannot read.
pub(crate) fn unreadable(kind: &str, name: &str) -> String {
    format!(
        "{kind} {name} cannot be read here: a part of it has not arrived yet, or a later version of gossipd-services has written it, which has to be installed here"
    )
}

/// A document, by name or id.
pub(crate) fn find<T: Spec>(
    documents: &Documents<T>,
    kind: &str,
    reference: &str,
) -> Result<Arc<Document<T>>, Refused> {
    documents.find(reference).cloned().ok_or_else(|| match documents.name(reference) {
        Some(name) => Cause::Unavailable.refuse(unreadable(kind, &name)),
        None => Cause::Missing.refuse(format!("{kind} {reference} not found")),
    })
}

/// Refuses a change of something that has changed since the client has read it. `read`: the index that the client has seen.
pub(crate) fn check_index(read: Option<u64>, index: u64) -> Result<(), Refused> {
    // Callers within this program pass the whole number.
    if read.is_some_and(|read| read == index || read == version_index(index)) {
        return Ok(());
    }
    Err(Cause::Failed.refuse("rpc error: code = Unknown desc = update out of sequence"))
}

impl Writes {
    pub(crate) fn new(daemon: Arc<dyn Daemon>, tables: SharedTables) -> Self {
        Self { daemon, tables, vip_pool: Pool::VIRTUAL, unconfirmed: Arc::new(Semaphore::new(UNCONFIRMED_MAX)) }
    }

    /// This node, which has to be in a cluster.
    pub(crate) async fn member(&self) -> Result<SelfInfo, Refused> {
        let daemon = self.daemon.self_info().await?;
        if daemon.cluster.is_none() { Err(Cause::Unavailable.refuse(NOT_IN_SWARM)) } else { Ok(daemon) }
    }

    /// This node, which has to be a manager, as in a Swarm. The tables have all that it knows.
    pub(crate) async fn manager(&self) -> Result<SelfInfo, Refused> {
        let daemon = self.member().await?;
        match &daemon.cluster {
            Some(cluster) if cluster.role == Role::Manager => {
                self.catch_up(cluster.revision).await?;
                Ok(daemon)
            }
            _ if self.daemon.is_locked().await => Err(Cause::Unavailable.refuse(LOCKED)),
            _ => Err(Cause::Unavailable.refuse("This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager.",
            )),
        }
    }

    /// The right to write on this node, which has to be a manager. The tables have all earlier writes through it.
    pub(crate) async fn writer(&self) -> Result<Writer<'_>, Refused> {
        self.writer_of(Scope::ALL).await
    }

    async fn writer_of(&self, scope: Scope<'_>) -> Result<Writer<'_>, Refused> {
        let held = self.daemon.lock_documents(scope).await?;
        let me = self.manager().await?.id;
        Ok(Writer::new(&*self.daemon, held, me, &self.tables.snapshot()))
    }

    /// Runs the last write of a writer, which also waits for the other nodes. The writer of another object begins as soon as `is_listed` holds, so a
    /// slow node delays each request once, and not once for each request before it. Returns when the tables have the write.
    async fn finish(
        &self,
        writer: &Writer<'_>,
        write: impl Future<Output = anyhow::Result<()>>,
        is_listed: impl Fn(&Tables) -> bool,
    ) -> Result<anyhow::Result<()>, Refused> {
        // The semaphore is never closed.
        let _place = self.unconfirmed.acquire().await;
        let mut changes = self.tables.changes();
        // The sender lives as long as the tables.
        let mut listed = pin!(async { drop(changes.wait_for(|tables| is_listed(tables)).await) });
        let mut write = pin!(write);
        let written = tokio::select! {
            biased;
            written = &mut write => written,
            () = &mut listed => {
                writer.release();
                let written = write.await;
                if written.is_err() {
                    self.catch_up_after_write().await?;
                }
                return Ok(written);
            }
        };
        // The write of another manager may have replaced it at once.
        if written.is_err() || timeout(LISTED_TIMEOUT, listed).await.is_err() {
            self.catch_up_after_write().await?;
        }
        Ok(written)
    }

    /// Waits until the tables show what has become of a write that was sent.
    async fn catch_up_after_write(&self) -> Result<(), Refused> {
        self.manager().await.map(drop).map_err(Refused::after_write)
    }

    /// Waits until the tables have all that gossipd knew at a revision: an answer from them would miss a change that was just accepted, or
    /// tell of the cluster that this node has left.
    pub(crate) async fn catch_up(&self, revision: u64) -> Result<(), Refused> {
        let mut changes = self.tables.changes();
        let caught_up = async {
            loop {
                let is_interrupted = {
                    let tables = self.tables.snapshot();
                    if tables.network.revision() >= revision {
                        return;
                    }
                    tables.is_interrupted()
                };
                if is_interrupted {
                    self.tables.reconnect();
                    sleep(RECONNECT_INTERVAL).await;
                } else {
                    // The sender lives as long as the tables.
                    let _ = changes.changed().await;
                }
            }
        };
        timeout(CATCH_UP_TIMEOUT, caught_up).await.map_err(|_| {
            Cause::Unavailable.refuse(
                "the services agent has not learnt the present state of the cluster from gossipd yet: try again",
            )
        })
    }
}
