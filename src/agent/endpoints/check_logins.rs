//! Removes `user:password@` from the check URLs of stored endpoints. No check sends it, and all nodes can read an endpoint's labels.
//!
//! The daemon refuses no such endpoint: the refused renewal of a lease would stop the server under `endpoint add --`.

use gossipd_core::driver::Terms;
use gossipd_core::node::{Node, Write};
use gossipd_core::record::network::{Endpoint, EndpointName};

use crate::agent::convert::strip_check_login;
use crate::agent::protocol_task::handle::CoreHandle;

/// This node's endpoints that contain a login, without it.
fn stripped(node: &Node) -> Vec<(EndpointName, Endpoint)> {
    let own = node.drafted().endpoints_of(node.identity().id);
    let without_login = |mut endpoint: Endpoint| strip_check_login(&mut endpoint.labels).then_some(endpoint);
    own.filter_map(|(name, body)| Some((name, without_login(body.endpoint().ok()?)?))).collect()
}

/// Writes the stored endpoints with a login again. They keep their states and their leases.
pub(super) async fn strip_stored(core: &CoreHandle) {
    if let Err(error) = write_stripped(core).await {
        tracing::warn!(error, "the URL of a check still contains its login; the next start tries again");
    }
}

async fn write_stripped(core: &CoreHandle) -> Result<(), String> {
    let found = core.query(stripped).await.map_err(|error| error.to_string())?;
    let mut networks: Vec<_> = found.iter().map(|(name, _)| name.network).collect();
    networks.dedup();
    for network in networks {
        let write = move |node: &Node| {
            let of_network = stripped(node).into_iter().filter(|(name, _)| name.network == network);
            Write::Set { network, endpoints: of_network.map(|(name, endpoint)| (name.id, Some(endpoint))).collect() }
        };
        core.write_with(Terms::Unchanged, write).await.map_err(|error| error.to_string())?;
    }
    Ok(())
}
