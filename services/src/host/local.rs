//! What one part of the agent knows of this machine, and another part needs. gossipd knows none of it.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use gossipd::api::VolumeTrouble;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::addresses::OwnAddresses;
use super::holds::Holds;

/// Its clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Local {
    pub(crate) addresses: OwnAddresses,
    pub(crate) holds: Holds,
    /// Tells the runner that the Docker Engine is about to stop, and the tasks with it.
    pub(crate) engine_stops: Arc<Notify>,
    /// The virtual addresses to which containers can connect. None: those of the last process.
    in_force: watch::Sender<Option<BTreeSet<Ipv4Addr>>>,
    leaves_until: watch::Sender<Option<Instant>>,
    tunnel_mtu: watch::Sender<Option<u64>>,
    /// The names of the tasks that the fence has stopped.
    fenced: watch::Sender<BTreeSet<String>>,
    /// None: the runner has not looked yet.
    pub(crate) volume_troubles: watch::Sender<Option<Vec<VolumeTrouble>>>,
}

impl Local {
    /// The mesh has rules for these virtual addresses.
    pub(crate) fn set_in_force(&self, addresses: BTreeSet<Ipv4Addr>) {
        self.in_force.send_replace(Some(addresses));
    }

    /// Whether containers can connect to a virtual address.
    pub(crate) fn is_in_force(&self, address: Ipv4Addr) -> bool {
        self.in_force.borrow().as_ref().is_none_or(|known| known.contains(&address))
    }

    pub(crate) fn set_tunnel_mtu(&self, mtu: u64) {
        self.tunnel_mtu.send_replace(Some(mtu));
    }

    /// The largest packet that all tunnels of this node take. None: the mesh has not set them up yet.
    pub(crate) fn tunnel_mtu(&self) -> Option<u64> {
        *self.tunnel_mtu.borrow()
    }

    /// Waits until the tunnels have another MTU than this one, and returns it.
    pub(crate) async fn other_tunnel_mtu(&self, known: Option<u64>) -> u64 {
        let mut mtus = self.tunnel_mtu.subscribe();
        // The sender lives as long as `self`.
        mtus.wait_for(|mtu| mtu.is_some() && *mtu != known).await.ok().and_then(|mtu| *mtu).unwrap_or_default()
    }

    /// Returns when the mesh has set up the bridge and the tunnels.
    pub(crate) async fn wait_for_links(&self) {
        // The sender lives as long as `self`.
        let _ = self.tunnel_mtu.subscribe().wait_for(Option::is_some).await;
    }

    pub(crate) fn set_fenced(&self, tasks: BTreeSet<String>) {
        self.fenced.send_replace(tasks);
    }

    /// Whether a task has to end because this node has lost contact. That is no failure of the task.
    pub(crate) fn is_fenced(&self, task: &str) -> bool {
        self.fenced.borrow().contains(task)
    }

    /// Until this time, the node counts as one that is about to leave its cluster.
    pub(crate) fn set_leaving(&self, until: Instant) {
        self.leaves_until.send_replace(Some(until));
    }

    /// Whether this node is about to leave its cluster: its tasks end first.
    pub(crate) fn is_leaving(&self) -> bool {
        self.leaves_until.borrow().is_some_and(|until| until > Instant::now())
    }
}
