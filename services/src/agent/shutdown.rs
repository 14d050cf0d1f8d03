//! The end of the agent. It leaves everything as it is, unless gossipd has announced that the machine shuts down.
//!
//! Then the runner disables the endpoints of this node's tasks. The announcement alone would not do: it ends when gossipd starts again, and that is
//! before Docker and the agent start. This is no drain: each task keeps its slot. To the next agent they are tasks that were about to stop.

use std::time::Duration;

use anyhow::Result;
use gossipd::api::EndpointsRequest;
use gossipd::client::Client;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{sleep, timeout};

use crate::cluster::SharedTables;
use crate::model::protocol::NETWORK;

/// How long the agent waits for other nodes. `gossipd-shutdown.service` has waited for 2 s before, and systemd stops Docker afterwards.
const MESH_WAIT: Duration = Duration::from_secs(3);
/// Interval of looking whether gossipd has the disabled endpoints.
const INTERVAL: Duration = Duration::from_millis(20);

/// Returns when the agent has to end.
///
/// # Errors
/// The program cannot receive signals.
pub(crate) async fn wait(client: &Client, tables: &SharedTables) -> Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => return Ok(()),
    }
    if tables.snapshot().is_shutting_down() {
        match timeout(MESH_WAIT, wait_for_other_nodes(client, tables)).await {
            Ok(Ok(())) => tracing::info!("the machine shuts down: its tasks have left the mesh"),
            Ok(Err(error)) => tracing::warn!("other nodes may still send requests here: {error:#}"),
            Err(_) => tracing::warn!("other nodes may still send requests here: not all have answered"),
        }
    }
    Ok(())
}

/// Returns when no node sends new connections to the tasks of this node.
async fn wait_for_other_nodes(client: &Client, tables: &SharedTables) -> Result<()> {
    while !tables.snapshot().serving_here().is_empty() {
        sleep(INTERVAL).await;
    }
    // The caller's limit ends the wait.
    client.set_endpoints(NETWORK, &EndpointsRequest::default(), Some(2 * MESH_WAIT)).await?;
    Ok(())
}
