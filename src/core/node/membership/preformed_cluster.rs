//! A cluster that is already formed when a simulation starts.

use std::sync::Arc;

use super::Members;
use crate::node::context::Phase;
use crate::node::members::member::{FocaIdentity, Identity};
use crate::node::members::shared_cache::SharedCache;
use crate::node::members::stored_meta::StoredMeta;
use crate::node::parts::Parts;
use crate::node::time::Now;
use crate::wire::DecodeError;
use crate::wire::rpc::MemberEntry;

/// Members of a cluster that is already formed when the simulation starts
/// ([`Node::join_preformed`](crate::node::Node::join_preformed)).
#[derive(Debug)]
pub struct PreformedCluster(Vec<(Arc<Identity>, Arc<StoredMeta>)>);

impl PreformedCluster {
    /// Creates the cluster from the nodes' own entries ([`Node::member_entries`](crate::node::Node::member_entries)), which
    /// are not verified.
    ///
    /// # Errors
    /// The metadata of a node exceeds a limit.
    pub fn new(cache: &SharedCache, entries: Vec<MemberEntry>) -> Result<Self, DecodeError> {
        let members = entries.into_iter().map(|MemberEntry { meta, .. }| {
            let identity = cache.identity(Identity::from(&meta.head));
            let meta = Arc::new(StoredMeta::new(meta)?);
            cache.add_meta(&meta);
            Ok((identity, meta))
        });
        Ok(Self(members.collect::<Result<_, _>>()?))
    }
}

impl Members {
    /// Shares identities and metadata with other simulated nodes.
    pub(in crate::node) fn set_cache(&mut self, cache: SharedCache) {
        self.list.set_cache(cache);
    }

    /// Adds all members of a preformed cluster, as if this node had synced its state with one of them.
    pub(in crate::node) fn join_preformed(&mut self, parts: &mut Parts<'_>, now: Now, cluster: &PreformedCluster) {
        let me = parts.core.me.id;
        let others = || cluster.0.iter().filter(|(identity, _)| identity.id != me);
        let count = others().count();
        self.list.reserve_exact(count);
        parts.core.channel.reserve_exact(count);
        parts.endpoints.store_mut().reserve_owners(count);
        for (identity, meta) in others() {
            parts.core.channel.set_peer(Arc::clone(&meta.signed));
            self.list.insert_alive(now.unix_ms, Arc::clone(identity), Arc::clone(meta));
            parts.endpoints.store_mut().add_owner(identity.id);
        }
        let updates = others().map(|(identity, _)| foca::Member::alive(FocaIdentity::new(Arc::clone(identity))));
        self.drive_foca(parts, now, |foca, out| foca.apply_many(updates, false, out));
        parts.core.phase = Phase::Active;
        self.set_complete(parts.core);
        self.foca.adapt_to_size(parts.core, self.list.active_count() + 1);
    }
}
