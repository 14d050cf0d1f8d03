//! Sends the protocol core's RPCs to other members over TLS.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use gossipd_core::node::{Peer, RpcError};
use gossipd_core::record::{ClusterId, NodeId};
use tokio::sync::watch;

use crate::agent::mutex::lock;
use crate::agent::net::kept::{Kept, Revocations};
use crate::agent::net::refused::Refused;
use crate::agent::net::tcp::{Connection, StreamError, Topic};
use crate::agent::net::tls::Configs;

/// Shortest time between two warnings about a certificate of an unknown CA.
const UNKNOWN_CA_WARNING_INTERVAL: Duration = Duration::from_secs(300);

/// Addresses in [`Untrusted`], at most.
const UNTRUSTED_MAX: usize = 1_024;
/// Time between two looks at such a node.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// Addresses at which a gossipd answers whose certificate this node refuses, or that refuses this node's.
#[derive(Clone, Default)]
pub(crate) struct Untrusted(Arc<Mutex<BTreeMap<SocketAddr, Look>>>);

/// What this node knows about such a node.
struct Look {
    at: Instant,
    found: Option<Arc<Refused>>,
}

impl Untrusted {
    /// The node at `addr`, if their certificates were refused and a look has shown that it belongs to this cluster.
    pub(crate) fn get(&self, addr: SocketAddr) -> Option<Arc<Refused>> {
        lock(&self.0).get(&addr)?.found.clone()
    }

    fn remove(&self, addr: SocketAddr) {
        lock(&self.0).remove(&addr);
    }

    /// Notes that the certificates were refused. Returns whether it is time to look at the node.
    fn insert(&self, addr: SocketAddr) -> bool {
        let mut addresses = lock(&self.0);
        let is_full = addresses.len() >= UNTRUSTED_MAX;
        match addresses.get_mut(&addr) {
            Some(look) if look.at.elapsed() < LOOK_INTERVAL => false,
            Some(look) => {
                look.at = Instant::now();
                true
            }
            None => {
                if !is_full {
                    addresses.insert(addr, Look { at: Instant::now(), found: None });
                }
                !is_full
            }
        }
    }

    fn found(&self, addr: SocketAddr, found: Option<Refused>) {
        if let Some(look) = lock(&self.0).get_mut(&addr) {
            look.found = found.map(Arc::new);
        }
    }
}

/// See the module.
pub(super) struct RpcClient {
    cluster: ClusterId,
    me: NodeId,
    configs: watch::Receiver<Arc<Configs>>,
    kept: Kept,
    untrusted: Untrusted,
    unknown_ca_warned_at: Mutex<Option<Instant>>,
}

impl RpcClient {
    pub(super) fn new(cluster: ClusterId, me: NodeId, revocations: Revocations, untrusted: Untrusted) -> Self {
        let (configs, kept) = (revocations.configs.clone(), Kept::new(revocations));
        Self { cluster, me, configs, kept, untrusted, unknown_ca_warned_at: Mutex::default() }
    }

    /// Sends `request` to the node at `to`. Fails with [`RpcError::WrongPeer`] if that node is not `peer`.
    pub(super) async fn call(
        &self,
        (to, peer): (SocketAddr, Option<NodeId>),
        may_reuse: bool,
        request: &[u8],
        timeout: Duration,
    ) -> Result<(Peer, Vec<u8>), RpcError> {
        let mut turn = match peer.filter(|_| may_reuse) {
            Some(peer) => self.kept.turn((to, peer)).await,
            None => None,
        };
        let configs = Arc::clone(&self.configs.borrow());
        let config = Arc::clone(if turn.is_some() { &configs.keeping_client } else { &configs.client });
        let failed = |error: StreamError| {
            tracing::debug!(%to, %error, "RPC failed");
            if error.outcome() != RpcError::Untrusted {
                self.untrusted.remove(to);
            } else if self.untrusted.insert(to) {
                self.look_at(to);
            }
            if matches!(error, StreamError::UnknownCa) {
                self.warn_of_unknown_ca();
            }
            error.outcome()
        };
        let open = async move |left| Connection::open(to, config, left).await;
        let connected = match &mut turn {
            Some(turn) => Box::pin(turn.connect(timeout, open)).await,
            None => open(timeout).await,
        };
        let mut connection = connected.map_err(failed)?;
        let answerer = connection.peer;
        // The address may belong to another node by now, or to this node itself.
        if answerer.id == self.me || peer.is_some_and(|expected| expected != answerer.id) {
            return Err(RpcError::WrongPeer);
        }
        let reply = match turn {
            Some(turn) => connection.exchange(Topic::Rpc, request).await.inspect(|_| turn.keep(connection)),
            None => connection.ask(Topic::Rpc, request).await,
        };
        let reply = reply.map_err(failed)?;
        self.untrusted.remove(to);
        Ok((answerer, reply))
    }

    /// Finds out why. The caller does not wait for that.
    fn look_at(&self, addr: SocketAddr) {
        let (cluster, me, untrusted) = (self.cluster, self.me, self.untrusted.clone());
        tokio::spawn(async move {
            untrusted.found(addr, Refused::at(addr, cluster, me).await);
        });
    }

    /// Warns that a machine at a member's address has a certificate of a CA that this node does not trust.
    fn warn_of_unknown_ca(&self) {
        let mut warned_at = lock(&self.unknown_ca_warned_at);
        if warned_at.is_none_or(|at| at.elapsed() >= UNKNOWN_CA_WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(
                "a machine at a member's address has a certificate of a CA that this node does not know: 'gossipctl status' says what to do"
            );
        }
    }
}
