//! A node that leaves for good deletes its blobs, unless they may be the last copies.
//!
//! 1. The node asks with a label of its endpoint [`LEAVING`], because a worker cannot call other nodes.
//! 2. Each manager that is not leaving itself calls the node, and names the blobs that it keeps. So two managers never rely on each other.
//! 3. The node deletes these blobs. If none is left, it also deletes its key, and the blobs that no document names.

use std::collections::BTreeSet;
use std::fs;
use std::sync::{MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use gossipd::api::{CallRequest, EndpointSpec, EndpointsRequest};
use gossipd::client::{Client, Standing};
use gossipd::record::NodeId;
use gossipd::record::network::EndpointState;
use gossipd_core::reserved::{AgentRequest, HASHES_LABEL, LEAVING, SOCKET_LABEL};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use super::keepers::{ASK_TIMEOUT, ASKED_MAX, NAMES_CHARS_MAX, kept};
use super::{Blobs, inventory, names};
use crate::cluster::daemon::Daemon as _;
use crate::cluster::index::Group;
use crate::cluster::{SharedTables, Tables};
use crate::host::files::if_found;
use crate::host::local::Local;
use crate::model::placement::acts_as_manager;
use crate::model::protocol::{NETWORK, line, socket_path};

/// How long a node that leaves waits for the managers.
pub(crate) const WAIT: Duration = Duration::from_secs(5);
const WAIT_INTERVAL: Duration = Duration::from_millis(20);
/// Pause of a manager before it calls a node again.
const CALL_INTERVAL: Duration = Duration::from_secs(1);

impl Blobs {
    fn unconfirmed(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.unconfirmed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A manager that stays keeps these blobs.
    pub(crate) fn note_held(&self, hashes: &[String]) {
        let mut unconfirmed = self.unconfirmed();
        for hash in hashes {
            unconfirmed.remove(hash);
        }
    }

    fn delete(&self, is_deleted: impl Fn(&str) -> bool) -> Result<()> {
        for (_, path) in self.files().iter().filter(|(hash, _)| is_deleted(hash)) {
            if_found(fs::remove_file(path)).with_context(|| format!("cannot delete {}", path.display()))?;
        }
        Ok(())
    }
}

/// Publishes the endpoint through which gossipd calls an agent that takes no tasks any more. `awaited`: a blob that needs a confirmation.
///
/// # Errors
/// gossipd has not stored the endpoint.
pub(crate) async fn publish(client: &Client, awaited: Option<&str>) -> Result<()> {
    let socket = (SOCKET_LABEL.to_owned(), socket_path(client.socket()).display().to_string());
    let labels = awaited.map(|hash| (HASHES_LABEL.to_owned(), hash.to_owned())).into_iter().chain([socket]).collect();
    let leaving = EndpointSpec {
        task: Some(LEAVING.to_owned()),
        state: EndpointState::Disabled,
        labels,
        ..EndpointSpec::default()
    };
    client
        .set_endpoints(NETWORK, &EndpointsRequest { set: vec![leaving], ..EndpointsRequest::default() }, None)
        .await?;
    Ok(())
}

/// Deletes the blobs of this node that a manager holds, and then the key.
///
/// # Errors
/// Some stay. The text names them.
pub(crate) async fn erase(client: &Client, tables: &Tables, blobs: &Blobs) -> Result<()> {
    let here: BTreeSet<_> = blobs.files().into_iter().map(|(hash, _)| hash).collect();
    // Without all documents, a last copy would look like a blob that is out of use.
    let knows_documents = tables.standing() == Standing::Current && !blobs.is_locked();
    ensure!(here.is_empty() || knows_documents, "this node is cut off, or has just started");

    let mut named = inventory(tables);
    named.retain(|hash, _| here.contains(hash));
    *blobs.unconfirmed() = named.keys().cloned().collect();
    if let Some(hash) = named.keys().next() {
        publish(client, Some(hash)).await?;
    }
    let end = Instant::now() + WAIT;
    while !blobs.unconfirmed().is_empty() && Instant::now() < end {
        sleep(WAIT_INTERVAL).await;
    }

    let unconfirmed = std::mem::take(&mut *blobs.unconfirmed());
    blobs.delete(|hash| !unconfirmed.contains(hash) && (named.contains_key(hash) || unconfirmed.is_empty()))?;
    named.retain(|hash, _| unconfirmed.contains(hash));
    ensure!(named.is_empty(), "no manager that stays has confirmed that it has {}", names(&named, NAMES_CHARS_MAX));
    blobs.key_file().delete().context("cannot delete the key of the secrets")
}

/// The nodes that wait for this node, if it is a manager.
fn waiting(tables: &Tables) -> Vec<NodeId> {
    let is_waiting =
        |node: &NodeId| tables.members.get(*node).is_some_and(|member| !member.is_self && member.status.is_up());
    let leaving = tables
        .endpoints(&Group::Named(LEAVING))
        .filter(|endpoint| endpoint.labels.contains_key(HASHES_LABEL))
        .map(|endpoint| endpoint.node)
        .filter(is_waiting);
    if tables.own().is_some_and(acts_as_manager) { leaving.collect() } else { Vec::new() }
}

/// On a manager, tells the nodes that leave which blobs it keeps, until the program ends.
pub(crate) async fn confirm(client: &Client, tables: &SharedTables, blobs: &Blobs, local: &Local) -> ! {
    let mut changes = tables.changes();
    loop {
        // The sender lives as long as the tables.
        let _ = changes.wait_for(|tables| !waiting(tables).is_empty()).await;
        let nodes = waiting(&tables.snapshot());
        let (all, blobs) = (inventory(&tables.snapshot()), blobs.clone());
        let held = spawn_blocking(move || kept(&blobs, all.into_keys().collect())).await.unwrap_or_default();

        for node in nodes {
            for hashes in held.chunks(ASKED_MAX).take_while(|_| !local.is_leaving()) {
                let request = line(&AgentRequest::Held(hashes.to_vec())) + "\n";
                let call = CallRequest { task: LEAVING.to_owned(), request };
                // The node may have left already.
                let _ = timeout(ASK_TIMEOUT, client.call(&node.to_string(), &call)).await;
            }
        }
        sleep(CALL_INTERVAL).await;
    }
}
