//! What all nodes of a world share: protocol, constants, keys, certificate authority, random streams.

use gossipd::node::{Config, Now, SharedCache};
use gossipd::record::ClusterId;
use gossipd::wire::KeyAgreement;
use rand::Rng;

use super::host::{Host, HostId};
use super::node_under_test::NodeUnderTest;
use super::rng::{Purpose, RngStreams};
use super::test_ca::TestCa;
use crate::results::outcome::Protocol;

/// The cluster's identity, and what each of its nodes starts with.
pub(super) struct Cluster {
    protocol: Protocol,
    config: Config,
    id: ClusterId,
    ca: TestCa,
    /// Node metadata that all nodes keep in memory once.
    cache: SharedCache,
    rng: RngStreams,
}

impl Cluster {
    pub(super) fn new(seed: u64, protocol: Protocol, config: Config, agreement: KeyAgreement) -> Self {
        let rng = RngStreams::new(seed);
        let mut names = rng.stream(Purpose::Names);
        let mut id = [0; 16];
        names.fill_bytes(&mut id);
        let id = ClusterId::from_bytes(id);
        Self { protocol, config, id, ca: TestCa::new(id), cache: SharedCache::new(agreement), rng }
    }

    pub(super) const fn is_gossipd(&self) -> bool {
        matches!(self.protocol, Protocol::Gossipd)
    }

    pub(super) const fn config(&self) -> &Config {
        &self.config
    }

    pub(super) const fn id(&self) -> ClusterId {
        self.id
    }

    pub(super) const fn ca(&self) -> &TestCa {
        &self.ca
    }

    pub(super) const fn cache(&self) -> &SharedCache {
        &self.cache
    }

    pub(super) const fn rng(&self) -> RngStreams {
        self.rng
    }

    /// Creates the node of a new process on `host`, in a cluster of `size` hosts.
    pub(super) fn new_node(&self, id: HostId, host: &Host, now: Now, size: usize) -> NodeUnderTest {
        NodeUnderTest::new(self.protocol, host.start(id, now, self), host.machine(), size, &self.cache, now)
    }
}
