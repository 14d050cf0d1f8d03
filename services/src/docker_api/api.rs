//! What all handlers need: the cluster's state, the ways to change it, and how clients see a document's index.

use std::sync::Arc;
use std::time::Duration;

use gossipd::client::Client;
use gossipd::record::Role;
use tokio::time::{sleep, timeout};

use super::events::Events;
use super::http::Request;
use super::refusal::{Refusal, refuse};
use crate::attached::OwnAttached;
use crate::blobs::Blobs;
use crate::cluster::SharedTables;
use crate::cluster::daemon::Daemon;
use crate::cluster::documents::Documents;
use crate::engine::Docker;
use crate::host::local::Local;
use crate::model::document::{Document, Spec, version_index};
use crate::model::net::{DATA_PATH_PORT, Pool};

/// How long a request waits until the tables are up to date.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause between two tries to open the event stream.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(50);

/// What the handlers need.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    pub(crate) client: Client,
    /// The same gossipd, for the requests about services.
    pub(crate) daemon: Arc<dyn Daemon>,
    pub(crate) docker: Docker,
    pub(crate) tables: SharedTables,
    pub(crate) local: Local,
    pub(crate) blobs: Blobs,
    pub(crate) events: Events,
    pub(crate) attached: OwnAttached,
    /// Where the virtual addresses of new services come from.
    pub(crate) vip_pool: Pool,
    /// The options of this agent for the addresses of tasks, and for the tunnels.
    pub(crate) pool: Pool,
    pub(crate) data_path_port: u16,
    /// Only lists of nodes, services and tasks, for Prometheus and proxies.
    pub(crate) is_readonly: bool,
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
) -> Result<Arc<Document<T>>, Refusal> {
    documents.find(reference).cloned().ok_or_else(|| match documents.name(reference) {
        Some(name) => refuse(503, unreadable(kind, &name)),
        None => refuse(404, format!("{kind} {reference} not found")),
    })
}

/// Refuses a change of something that has changed since the client has read it.
pub(super) fn check_version(request: &Request, index: u64) -> Result<(), Refusal> {
    let sent = request.parameter("version").and_then(|text| text.parse::<u64>().ok());
    // gossipd 0.1.0 sends the whole number.
    if sent.is_some_and(|sent| sent == index || sent == version_index(index)) {
        return Ok(());
    }
    Err(refuse(500, "rpc error: code = Unknown desc = update out of sequence"))
}

/// The role of a node in Docker's words, which are gossipd's.
pub(super) fn role(role: Option<Role>) -> &'static str {
    role.unwrap_or(Role::Worker).word()
}

impl Api {
    pub(crate) fn new(client: Client, docker: Docker, tables: SharedTables, blobs: Blobs) -> Self {
        let (daemon, local) = (Arc::new(client.clone()), Local::default());
        let attached = OwnAttached::new(client.clone(), docker.clone(), tables.clone(), local.clone());
        let (events, vip_pool, is_readonly) = (Events::default(), Pool::VIRTUAL, false);
        Self {
            client,
            daemon,
            docker,
            tables,
            local,
            blobs,
            events,
            attached,
            vip_pool,
            pool: Pool::TASKS,
            data_path_port: DATA_PATH_PORT,
            is_readonly,
        }
    }

    /// Changes of the cluster need the caller's own right to write to gossipd.
    pub(super) fn acting_for(self, uid: u32, gid: u32) -> Self {
        let client = self.client.acting_for(uid, gid);
        Self { daemon: Arc::new(client.clone()), client, ..self }
    }

    /// Refuses to remove what a service uses. `what`: kind and name. A service that this version cannot read may use it.
    pub(super) fn check_unused(&self, what: &str, uses: impl Fn(&Document) -> bool) -> Result<(), Refusal> {
        let tables = self.tables.snapshot();
        if let Some(service) = tables.services.all().find(|service| uses(service)) {
            return Err(refuse(400, format!("{what} is in use by service {}", service.name)));
        }
        let unknown = tables.services.unreadable().next();
        unknown
            .map_or(Ok(()), |name| Err(refuse(503, format!("{what} may be in use: {}", unreadable("service", name)))))
    }

    /// Waits until the tables have all that gossipd knew at a revision: an answer from them would miss a change that was just accepted, or
    /// tell of the cluster that this node has left.
    pub(super) async fn catch_up(&self, revision: u64) -> Result<(), Refusal> {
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
            refuse(
                503,
                "the services agent has not learnt the present state of the cluster from gossipd yet: try again",
            )
        })
    }
}
