//! Leases: endpoints that exist only while a local program holds a connection, and for a grace time after it.
//!
//! - The lease of an endpoint is stored before the endpoint is written. After a restart the daemon treats all
//!   connections as just closed: a program that comes back within the grace time keeps its endpoints, others are
//!   removed.
//! - A later lease of the same endpoint takes it over. A write without a lease ends the lease.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gossipd_client::api::Problem;
use gossipd_core::node::Write;
use gossipd_core::record::network::{Endpoint, EndpointId, NetworkId};
use gossipd_core::wire::endpoint_delta::VersionRef;
use tokio::sync::watch;

use super::mutex::lock;
use super::protocol_task::errors::WriteRefused;
use super::protocol_task::handle::CoreHandle;
use super::storage::database::{Database, StoredLease};
use super::storage::files::StateError;

/// Time between two attempts to remove endpoints when the disk refuses.
const RETRY: Duration = Duration::from_secs(1);

/// A leased endpoint.
type Key = (NetworkId, EndpointId);

/// Identifies the lease of one connection.
pub(super) type LeaseId = u64;

/// The connection that holds an endpoint.
#[derive(Debug, Clone, Copy)]
struct Holder {
    lease: LeaseId,
    grace_ms: u64,
}

#[derive(Debug, Default)]
struct State {
    holders: BTreeMap<Key, Holder>,
    last_lease: LeaseId,
}

impl State {
    /// The leased endpoints that `fits` selects.
    fn select(&self, fits: impl Fn(&Key, LeaseId) -> bool) -> BTreeSet<Key> {
        self.holders.iter().filter(|(key, holder)| fits(key, holder.lease)).map(|(key, _)| *key).collect()
    }
}

/// All leases of this node.
pub(super) struct Leases {
    state: Mutex<State>,
    /// Held while leases change in memory and on the disk.
    update_lock: tokio::sync::Mutex<()>,
    /// Incremented with each change.
    changes: watch::Sender<u64>,
    core: CoreHandle,
    database: Arc<Database>,
}

impl Leases {
    /// Takes the stored leases, and starts their grace times.
    pub(super) fn resume(core: CoreHandle, database: Arc<Database>, stored: Vec<StoredLease>) -> Arc<Self> {
        let leases = Arc::new(Self {
            state: Mutex::default(),
            update_lock: tokio::sync::Mutex::default(),
            changes: watch::Sender::new(0),
            core,
            database,
        });
        let mut by_grace: BTreeMap<u64, Vec<Key>> = BTreeMap::new();
        for StoredLease { network, key, grace_ms } in stored {
            by_grace.entry(grace_ms).or_default().push((network, key.endpoint()));
        }
        for (grace_ms, keys) in by_grace {
            let lease = leases.assign(&keys, grace_ms);
            leases.expire_after(Duration::from_millis(grace_ms), lease);
        }
        leases
    }

    /// Gives endpoints to a new lease.
    fn assign(&self, keys: &[Key], grace_ms: u64) -> LeaseId {
        let mut state = lock(&self.state);
        state.last_lease += 1;
        let lease = state.last_lease;
        state.holders.extend(keys.iter().map(|key| (*key, Holder { lease, grace_ms })));
        drop(state);
        self.changes.send_modify(|count| *count += 1);
        lease
    }

    /// Writes endpoints under a new lease. They replace endpoints with the same ids, leased or not.
    ///
    /// # Errors
    /// A problem; nothing was changed.
    pub(super) async fn acquire(
        &self,
        network: NetworkId,
        endpoints: BTreeMap<EndpointId, Endpoint>,
        grace_ms: u64,
    ) -> Result<LeaseId, Problem> {
        let keys: Vec<Key> = endpoints.keys().map(|id| (network, *id)).collect();
        let _update = self.update_lock.lock().await;
        let before: BTreeMap<Key, Holder> = {
            let state = lock(&self.state);
            keys.iter().filter_map(|key| Some((*key, *state.holders.get(key)?))).collect()
        };
        // The lease first: after a crash, an endpoint without its lease would stay for ever.
        let added: Vec<_> = keys.iter().map(|key| (*key, grace_ms)).collect();
        self.store(&added, &BTreeSet::new()).await?;
        let endpoints = endpoints.into_iter().map(|(id, endpoint)| (id, Some(endpoint))).collect();
        if let Err(refused) = self.core.write(Write::Set { network, endpoints }).await {
            let restored: Vec<_> = before.iter().map(|(key, holder)| (*key, holder.grace_ms)).collect();
            let ended = keys.into_iter().filter(|key| !before.contains_key(key)).collect();
            self.store(&restored, &ended).await?;
            return Err(refused.into());
        }
        Ok(self.assign(&keys, grace_ms))
    }

    /// The endpoints that a lease still holds.
    pub(super) fn endpoints_of(&self, lease: LeaseId) -> BTreeSet<Key> {
        lock(&self.state).select(|_, of| of == lease)
    }

    /// Changes whenever a lease changes.
    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Sets or removes endpoints without a lease, and ends the leases that they had.
    ///
    /// # Errors
    /// A problem if the write is refused, or the disk refuses.
    pub(super) async fn write_without_lease(
        &self,
        network: NetworkId,
        endpoints: Vec<(EndpointId, Option<Endpoint>)>,
    ) -> Result<Option<VersionRef>, Problem> {
        let ids: BTreeSet<_> = endpoints.iter().map(|(id, _)| *id).collect();
        // A later lease may write its endpoint after this write. Without that lease, the endpoint would stay for ever.
        let latest = lock(&self.state).last_lease;
        let version = self.core.write(Write::Set { network, endpoints }).await?;
        self.end(|(of, id), lease| *of == network && ids.contains(id) && lease <= latest).await?;
        Ok(version)
    }

    /// Ends all leases in a network. The endpoints stay.
    ///
    /// # Errors
    /// A problem if the disk refuses.
    pub(super) async fn release_network(&self, network: NetworkId) -> Result<(), Problem> {
        self.end(|(of, _), _| *of == network).await
    }

    /// Ends the selected leases in memory and on the disk.
    async fn end(&self, fits: impl Fn(&Key, LeaseId) -> bool) -> Result<(), Problem> {
        if lock(&self.state).select(&fits).is_empty() {
            return Ok(());
        }
        let _update = self.update_lock.lock().await;
        // Another lease may have taken an endpoint over while this call waited.
        let keys = lock(&self.state).select(&fits);
        self.store(&[], &keys).await?;
        lock(&self.state).holders.retain(|key, _| !keys.contains(key));
        self.changes.send_modify(|count| *count += 1);
        Ok(())
    }

    /// Stores leases with their grace times, and deletes others.
    async fn store(&self, added: &[(Key, u64)], ended: &BTreeSet<Key>) -> Result<(), Problem> {
        let lease = |&((network, id), grace_ms): &(Key, u64)| StoredLease { network, key: id.into(), grace_ms };
        let added: Vec<_> = added.iter().map(lease).collect();
        let ended: Vec<_> = ended.iter().map(|(network, id)| (*network, (*id).into())).collect();
        let database = Arc::clone(&self.database);
        // On another thread: the disk may be slow, and the protocol task runs on this one.
        let write =
            tokio::task::spawn_blocking(move || -> Result<(), StateError> { database.update_leases(&added, &ended) });
        write.await.map_err(Problem::internal)?.map_err(Problem::internal)
    }

    /// Removes the endpoints of a lease after `grace`, unless another lease takes them over.
    pub(super) fn expire_after(self: &Arc<Self>, grace: Duration, lease: LeaseId) {
        let leases = Arc::clone(self);
        // Without a runtime the daemon is ending. Its next start begins the grace time again.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                tokio::time::sleep(grace).await;
                leases.expire(lease).await;
            });
        }
    }

    async fn expire(&self, lease: LeaseId) {
        let networks: BTreeSet<NetworkId> = self.endpoints_of(lease).into_iter().map(|(network, _)| network).collect();
        for network in networks {
            loop {
                // The lock keeps another lease from taking an endpoint over between the selection and the write.
                let update = self.update_lock.lock().await;
                let keys = lock(&self.state).select(|(of, _), holder| *of == network && holder == lease);
                let endpoints = keys.iter().map(|(_, id)| (*id, None)).collect();
                let outcome = self.core.write(Write::Set { network, endpoints }).await;
                drop(update);
                match outcome {
                    Ok(_) => {
                        tracing::info!(%network, endpoints = keys.len(), "removed leased endpoints: their program has gone")
                    }
                    Err(WriteRefused::Store(error)) => {
                        tracing::warn!(%error, "cannot remove leased endpoints yet");
                        tokio::time::sleep(RETRY).await;
                        continue;
                    }
                    // The daemon is ending. Its next start removes them.
                    Err(WriteRefused::Stopped(_)) => return,
                    // This node is not attached to the network any more.
                    Err(WriteRefused::Write(_)) => {}
                }
                // A lease that stays on the disk has no effect: its endpoint does not exist.
                let _ = self.end(|(of, _), holder| *of == network && holder == lease).await;
                break;
            }
        }
    }
}
