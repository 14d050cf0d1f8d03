//! Whether the agent has to protect the ports that tasks do not publish. Docker does that itself, unless its network has the gateway mode
//! `nat-unprotected`. The engine knows the mode, and the mesh writes the rule.

use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a container waits for the rule.
const WAIT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Guard {
    /// None: the engine has not told this process yet.
    pub(crate) is_needed: watch::Sender<Option<bool>>,
    pub(crate) is_in_force: watch::Sender<bool>,
}

impl Guard {
    pub(super) fn set_needed(&self, is_needed: bool) {
        self.is_needed.send_if_modified(|known| known.replace(is_needed) != Some(is_needed));
    }

    /// Returns when a container may get an address in the network.
    ///
    /// # Errors
    /// The network needs the rule, and the mesh has not written it.
    pub(super) async fn require(&self, is_needed: bool) -> Result<()> {
        self.set_needed(is_needed);
        let mut in_force = self.is_in_force.subscribe();
        let waited = timeout(WAIT, in_force.wait_for(|is_in_force| *is_in_force || !is_needed)).await.map(drop);
        waited.context("the rule that closes unpublished ports is not in force: see 'gossipctl status' on this node")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn container_of_an_unprotected_network_gets_no_address_without_the_rule() {
        let guard = Guard::default();
        assert!(guard.require(false).await.is_ok() && guard.require(true).await.is_err());
        guard.is_in_force.send_replace(true);
        assert!(guard.require(true).await.is_ok());
    }
}
