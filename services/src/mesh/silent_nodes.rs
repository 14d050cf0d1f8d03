//! Tells a node that has lost only its gossipd from a machine that is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use gossipd::client::MemberTable;
use gossipd::record::{NodeId, Status};
use gossipd_core::traffic::Machine;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// How long the tasks of a host stay that has lost only its gossipd.
const RESTART_GRACE: Duration = Duration::from_secs(10);
/// Time in which a running host refuses a connection.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(super) struct SilentNodes {
    /// Nodes that were suspect or down at the last pass.
    silent: BTreeSet<NodeId>,
    /// Nodes whose gossipd has ended, but not their host, and until when their tasks get new connections.
    restarting: BTreeMap<NodeId, Instant>,
}

impl SilentNodes {
    /// Finds nodes whose gossipd has ended, but not their host. Asks while a node is suspect, so that no time is lost when it
    /// is declared down.
    pub(super) async fn ask(&mut self, members: &MemberTable) {
        let now = Instant::now();
        let silent = members.iter().filter(|member| matches!(member.status, Status::Suspect | Status::Down));
        let silent: BTreeMap<_, _> = silent.map(|member| (member.id, member.address)).collect();
        self.restarting.retain(|node, _| silent.contains_key(node));
        let mut probes = JoinSet::new();
        for (node, address) in silent.iter().filter(|(node, _)| !self.silent.contains(*node)) {
            let (node, address) = (*node, *address);
            probes.spawn(async move { refuses_connections(address).await.then_some(node) });
        }
        for node in probes.join_all().await.into_iter().flatten() {
            tracing::info!("node {node} has lost its gossipd: its tasks stay for {} s", RESTART_GRACE.as_secs());
            self.restarting.insert(node, now + RESTART_GRACE);
        }
        self.silent = silent.into_keys().collect();
    }

    /// What is known of the machines of silent nodes.
    pub(super) fn machines(&self) -> BTreeMap<NodeId, Machine> {
        let now = Instant::now();
        let machine = |until: &Instant| if *until > now { Machine::LostDaemon } else { Machine::WithoutDaemon };
        self.restarting.iter().map(|(node, until)| (*node, machine(until))).collect()
    }

    /// The times at which [`Self::machines`] changes.
    pub(super) fn changes(&self) -> impl Iterator<Item = &Instant> {
        self.restarting.values()
    }
}

/// Whether a host runs, but no process listens at this address.
async fn refuses_connections(address: SocketAddr) -> bool {
    let connected = timeout(REFUSAL_TIMEOUT, TcpStream::connect(address)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
}
