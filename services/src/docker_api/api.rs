//! What all handlers need: the cluster's state, and the ways to change it.

use std::sync::Arc;

use gossipd::client::Client;
use gossipd::record::Role;

use super::deploys::Deploys;
use super::events::Events;
use super::http::Request;
use super::refusal::{Refusal, refuse};
use super::remote::manager::Execs;
use crate::attached::OwnAttached;
use crate::blobs::Blobs;
use crate::cluster::SharedTables;
use crate::engine::Docker;
use crate::host::local::Local;
use crate::model::document::Document;
use crate::model::net::{DATA_PATH_PORT, Pool};
use crate::status::outages::Judge;
use crate::writes::{Writes, check_index, unreadable};

/// What the handlers need.
#[derive(Debug, Clone)]
pub(crate) struct Api {
    pub(crate) client: Client,
    /// With the same gossipd and the same tables.
    pub(crate) writes: Writes,
    pub(crate) docker: Docker,
    pub(crate) tables: SharedTables,
    pub(crate) local: Local,
    pub(crate) blobs: Blobs,
    pub(crate) events: Events,
    pub(crate) attached: OwnAttached,
    pub(crate) execs: Execs,
    pub(crate) judge: Judge,
    pub(crate) deploys: Deploys,
    /// The options of this agent for the addresses of tasks, and for the tunnels.
    pub(crate) pool: Pool,
    pub(crate) data_path_port: u16,
    /// Only lists of nodes, services and tasks, for Prometheus and proxies.
    pub(crate) is_readonly: bool,
}

/// The index of the object that a request changes, as its client has read it.
pub(super) fn read_index(request: &Request) -> Option<u64> {
    request.parameter("version")?.parse().ok()
}

/// Refuses a change of something that has changed since the client has read it.
pub(super) fn check_version(request: &Request, index: u64) -> Result<(), Refusal> {
    Ok(check_index(read_index(request), index)?)
}

/// The role of a node in Docker's words, which are gossipd's.
pub(super) fn role(role: Option<Role>) -> &'static str {
    role.unwrap_or(Role::Worker).word()
}

impl Api {
    pub(crate) fn new(client: Client, docker: Docker, tables: SharedTables, blobs: Blobs) -> Self {
        let (writes, local) = (Writes::new(Arc::new(client.clone()), tables.clone()), Local::default());
        let attached = OwnAttached::new(client.clone(), docker.clone(), tables.clone(), local.clone());
        let (events, is_readonly) = (Events::default(), false);
        Self {
            client,
            writes,
            docker,
            tables,
            local,
            blobs,
            events,
            attached,
            execs: Execs::default(),
            judge: Judge::default(),
            deploys: Deploys::default(),
            pool: Pool::TASKS,
            data_path_port: DATA_PATH_PORT,
            is_readonly,
        }
    }

    /// Changes of the cluster need the caller's own right to write to gossipd.
    pub(super) fn acting_for(self, uid: u32, gid: u32) -> Self {
        let client = self.client.acting_for(uid, gid);
        Self { writes: Writes { daemon: Arc::new(client.clone()), ..self.writes }, client, ..self }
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
}
