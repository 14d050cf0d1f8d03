//! Tasks that run already follow the packet size of the tunnels, which encryption lowers. New tasks get it at their start, and
//! [attached containers](crate::attached) every few seconds.

use std::time::Duration;

use anyhow::Result;
use gossipd_core::reserved::TASK_LABEL;
use tokio::time::sleep;

use crate::engine::{Docker, namespace};
use crate::host::local::Local;
use crate::model::net::only_v4;
use crate::model::network::DOCKER_NETWORK;

const RETRY: Duration = Duration::from_secs(5);

/// Runs until the program ends.
pub(super) async fn follow(docker: Docker, local: Local) {
    let mut fitted = None;
    loop {
        let mtu = local.other_tunnel_mtu(fitted).await;
        // The engine may not answer yet, or lack the network.
        fitted = fit_all(&docker, mtu).await.is_ok().then_some(mtu);
        if fitted.is_none() {
            sleep(RETRY).await;
        }
    }
}

/// # Errors
/// The engine does not answer. A container that refuses the change is only logged, as at its start.
async fn fit_all(docker: &Docker, mtu: u64) -> Result<()> {
    let network = docker.network(DOCKER_NETWORK).await?;
    for (id, address) in network.addresses().filter_map(|(id, address)| Some((id, only_v4(address)?))) {
        let container = docker.container(id).await?;
        if !container.state.running || !container.config.labels.contains_key(TASK_LABEL) {
            continue;
        }
        let [a, b, c, _] = address.octets();
        let sandbox = container.network_settings.sandbox_key.clone();
        if let Err(error) = namespace::refit_packets(sandbox, [a, b, c, 1].into(), mtu).await {
            tracing::warn!("task {}: its packets may be too large for the tunnels: {error:#}", container.name());
        }
    }
    Ok(())
}
