//! What the simulator and benchmarks do with a node that callers of a daemon do not.

use super::Node;
use super::members::shared_cache::SharedCache;
use super::membership::preformed_cluster::PreformedCluster;
use super::mutants::Mutant;
use super::time::Now;
use crate::record::NodeId;

impl Node {
    /// Uses a shared cache. Call this before the first input.
    pub fn use_cache(&mut self, cache: &SharedCache) {
        self.core.channel.set_agreement(cache.agreement());
        self.core.signer.set_cache(cache.clone());
        self.members.set_cache(cache.clone());
    }

    /// Adds all members of a preformed cluster, as if this node had synced its state with one of them. Broadcasts
    /// nothing. Call this before the first input.
    ///
    /// foca searches its list for each member, so the time grows with the square of the number of members.
    pub fn join_preformed(&mut self, now: Now, cluster: &PreformedCluster) {
        let (members, mut parts) = self.split();
        members.join_preformed(&mut parts, now, cluster);
        parts.endpoints.skip_arrivals(parts.core);
        parts.spec.skip_handover(parts.core, members.list());
    }

    /// Seals any payload as a datagram of this node. The simulator's lying member sends such datagrams.
    pub fn seal(&mut self, to: NodeId, payload: &[u8]) -> Option<Vec<u8>> {
        self.core.channel.seal(to, payload).ok()
    }

    /// Whether spec entries of earlier messages wait. The next message with entries makes this node handle them.
    pub fn has_received_specs(&self) -> bool {
        self.spec.has_received()
    }

    /// Whether this node is that mutant.
    #[inline]
    pub const fn is_mutant(&self, mutant: Mutant) -> bool {
        self.core.config.has(mutant)
    }

    /// Makes this node a mutant: a lying member among honest ones.
    #[cfg(feature = "mutants")]
    pub const fn set_mutant(&mut self, mutant: Mutant) {
        self.core.config.mutant = Some(mutant);
    }
}
