//! Connections that stay for further RPCs, as a handshake costs far more than most requests. A node keeps one connection to a member, for a minute.
//!
//! Each further request follows a ping and its echo. A machine that has booted or vanished, and a server that has closed the connection, fail
//! that ping. So the request itself is sent only once, on a connection that has just worked.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gossipd_core::record::NodeId;
use tokio::sync::{OwnedMutexGuard, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::tcp::{Connection, StreamError};
use super::tls::Configs;
use crate::agent::mutex::lock;

/// How long a connection stays, from its first request on. So an idle cluster has none.
pub(crate) const LIFETIME: Duration = Duration::from_secs(60);
/// Kept connections in each direction, at most. Further members get a connection for each request.
pub(crate) const KEPT_MAX: usize = 128;
/// A request waits for the request before it, and for the echo, until these have taken so long. Then it opens a connection.
const PATIENCE: Duration = Duration::from_millis(50);

/// What ends kept connections early, as their handshakes prove too much by then: other certificates of this node, and other rights of a member.
#[derive(Clone)]
pub(crate) struct Revocations {
    pub configs: watch::Receiver<Arc<Configs>>,
    /// Changes with each removal and each change of a role.
    pub rights: watch::Receiver<()>,
}

impl Revocations {
    /// Those that follow. Call it before the handshake.
    pub(crate) fn following(&self) -> Self {
        let mut following = self.clone();
        following.configs.mark_unchanged();
        following.rights.mark_unchanged();
        following
    }

    /// Waits for the next revocation, or until this node is no member any more.
    pub(crate) async fn next(&mut self) {
        tokio::select! {
            _ = self.configs.changed() => {}
            _ = self.rights.changed() => {}
        }
    }
}

/// The place of the connection to one member.
struct Place {
    /// Locked during a request.
    kept: Arc<tokio::sync::Mutex<Option<Idle>>>,
    /// When the last request has got its turn.
    taken_at: Instant,
}

struct Idle {
    connection: Connection,
    /// How long the connection took to open: two round trips.
    opening: Duration,
}

/// The outgoing connections.
pub(crate) struct Kept {
    places: Arc<Mutex<BTreeMap<(SocketAddr, NodeId), Place>>>,
    revocations: Revocations,
}

/// The right to use the connection to a member, until it is dropped.
pub(crate) struct Turn {
    kept: OwnedMutexGuard<Option<Idle>>,
    opening: Duration,
}

impl Kept {
    pub(crate) fn new(revocations: Revocations) -> Self {
        Self { places: Arc::default(), revocations }
    }

    /// The turn for a request to a member. `None`: the request needs a connection of its own.
    pub(crate) async fn turn(&self, to: (SocketAddr, NodeId)) -> Option<Turn> {
        let (kept, taken_at) = self.place(to)?;
        let kept = timeout_at(taken_at + PATIENCE, kept.lock_owned()).await.ok()?;
        lock(&self.places).entry(to).and_modify(|place| place.taken_at = Instant::now());
        Some(Turn { kept, opening: Duration::ZERO })
    }

    fn place(&self, to: (SocketAddr, NodeId)) -> Option<(Arc<tokio::sync::Mutex<Option<Idle>>>, Instant)> {
        let mut places = lock(&self.places);
        if !places.contains_key(&to) && places.len() < KEPT_MAX {
            places.insert(to, Place { kept: Arc::default(), taken_at: Instant::now() });
            let (places, mut revocations) = (Arc::clone(&self.places), self.revocations.following());
            tokio::spawn(async move {
                let _ = timeout(LIFETIME, revocations.next()).await;
                lock(&places).remove(&to);
            });
        }
        places.get(&to).map(|place| (Arc::clone(&place.kept), place.taken_at))
    }
}

impl Turn {
    /// The kept connection if it still works, or else a new connection. `open` gets the time that is left of `timeout_after`.
    ///
    /// # Errors
    /// That of `open`; no request was sent.
    pub(crate) async fn connect(
        &mut self,
        timeout_after: Duration,
        open: impl AsyncFnOnce(Duration) -> Result<Connection, StreamError>,
    ) -> Result<Connection, StreamError> {
        let begun = Instant::now();
        let open = async {
            let at = Instant::now();
            open(timeout_after.saturating_sub(at - begun)).await.map(|connection| (connection, at.elapsed()))
        };
        let (connection, opening) = match self.kept.take() {
            None => open.await?,
            Some(Idle { connection, opening }) => {
                let reuse = async { connection.reuse(timeout_after).await.map(|connection| (connection, opening)) };
                first_of(reuse, PATIENCE + opening, open).await?
            }
        };
        self.opening = opening;
        Ok(connection)
    }

    /// The request has succeeded.
    pub(crate) fn keep(mut self, connection: Connection) {
        *self.kept = Some(Idle { connection, opening: self.opening });
    }
}

/// The result of `reuse`, or that of `open`, which begins when `reuse` has failed or has had its `lead`. A busy member echoes late, but still
/// sooner than it shakes hands.
async fn first_of<T, E>(
    reuse: impl Future<Output = Option<T>>,
    lead: Duration,
    open: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let (mut reuse, mut open) = (pin!(reuse), pin!(open));
    let reused = tokio::select! {
        biased;
        reused = &mut reuse => reused,
        opened = async { sleep(lead).await; open.as_mut().await } => return opened,
    };
    match reused {
        Some(reused) => Ok(reused),
        None => open.await,
    }
}

#[cfg(test)]
mod tests;
