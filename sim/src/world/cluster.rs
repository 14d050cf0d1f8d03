//! What all nodes of a world share: protocol, constants, keys, certificate authority, random streams.

use gossipd::node::{Config, Now, SharedCache};
use gossipd::record::ClusterId;
use gossipd::wire::KeyAgreement;
use gossipd::wire::certificate::{Anchors, ca_tag};
use rand::Rng;

use super::host::{Host, HostId};
use super::node_under_test::NodeUnderTest;
use super::rng::{Purpose, RngStreams};
use super::test_ca::TestCa;
use super::trust::Trust;
use crate::results::outcome::Protocol;

/// The cluster's identity, and what each of its nodes starts with.
pub(super) struct Cluster {
    protocol: Protocol,
    config: Config,
    id: ClusterId,
    ca: TestCa,
    /// The CAs that rotations have made.
    later_cas: Vec<TestCa>,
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
        Self {
            protocol,
            config,
            id,
            ca: TestCa::new(id),
            later_cas: Vec::new(),
            cache: SharedCache::new(agreement),
            rng,
        }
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

    pub(super) fn ca_numbered(&self, number: usize) -> &TestCa {
        number.checked_sub(1).and_then(|later| self.later_cas.get(later)).unwrap_or(&self.ca)
    }

    /// Makes a CA. Returns its number.
    pub(super) fn add_ca(&mut self) -> usize {
        let number = self.later_cas.len() + 1;
        self.later_cas.push(TestCa::numbered(self.id, u8::try_from(number).unwrap_or(u8::MAX)));
        number
    }

    pub(super) const fn has_several_cas(&self) -> bool {
        !self.later_cas.is_empty()
    }

    /// The number of the CA that was created last.
    pub(super) const fn latest_ca(&self) -> usize {
        self.later_cas.len()
    }

    pub(super) fn number_of(&self, certificate: &[u8]) -> Option<usize> {
        (0..=self.later_cas.len()).find(|number| self.ca_numbered(*number).certificate() == certificate)
    }

    pub(super) fn anchors(&self, trust: &Trust) -> Anchors {
        let trusted: Vec<_> = trust.trusted.iter().map(|number| self.ca_numbered(*number).certificate()).collect();
        Anchors::new(&trusted).unwrap_or_else(|_| self.ca.anchor().into())
    }

    /// The tags of the CA in use and of the reserve, as node metadata has them. Before the first rotation, no node reads them.
    pub(super) fn tags(&self, trust: &Trust) -> (u32, u32) {
        let tag = |number| if self.has_several_cas() { ca_tag(self.ca_numbered(number).certificate()) } else { 0 };
        (tag(trust.in_use), trust.reserve.map_or(0, |reserve| tag(reserve.ca)))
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
