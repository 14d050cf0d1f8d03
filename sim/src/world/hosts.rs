//! All hosts of a world: which exist, which run a node, and which address belongs to which host.

use std::net::SocketAddr;

use super::host::{self, Host, HostId};
use super::node_under_test::NodeUnderTest;

/// The hosts, by their ids. Hosts are never removed.
#[derive(Default)]
pub(super) struct Hosts {
    all: Vec<Host>,
    /// The host at each address, by the address's number.
    by_address: Vec<Option<HostId>>,
    running: u64,
    /// The highest number of running nodes since it was asked for last.
    running_peak: u64,
}

impl Hosts {
    /// Adds a host with an address of its own.
    pub(super) fn add(&mut self, host: Host) -> HostId {
        let id = HostId::new(self.all.len());
        self.all.push(host);
        self.assign_new_address(id);
        id
    }

    pub(super) const fn count(&self) -> usize {
        self.all.len()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = HostId> + use<> {
        (0..self.all.len()).map(HostId::new)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (HostId, &Host)> {
        self.ids().zip(&self.all)
    }

    #[expect(clippy::indexing_slicing, reason = "ids are handed out by `add`, and hosts are never removed")]
    pub(super) fn get(&self, id: HostId) -> &Host {
        &self.all[id.index()]
    }

    #[expect(clippy::indexing_slicing, reason = "ids are handed out by `add`, and hosts are never removed")]
    pub(super) fn get_mut(&mut self, id: HostId) -> &mut Host {
        &mut self.all[id.index()]
    }

    /// Two different hosts.
    #[expect(clippy::expect_used, reason = "ids are handed out by `add`, and callers name two different hosts")]
    pub(super) fn get_both(&mut self, one: HostId, other: HostId) -> [&mut Host; 2] {
        self.all.get_disjoint_mut([one.index(), other.index()]).expect("two different hosts")
    }

    // ---- running nodes -------------------------------------------------------------------------------------------

    pub(super) const fn running_count(&self) -> u64 {
        self.running
    }

    pub(super) const fn take_running_peak(&mut self) -> u64 {
        std::mem::replace(&mut self.running_peak, self.running)
    }

    pub(super) fn run_node(&mut self, id: HostId, node: NodeUnderTest) {
        self.get_mut(id).run_node(node);
        self.running += 1;
        self.running_peak = self.running_peak.max(self.running);
    }

    /// Ends the process on a host that runs one.
    pub(super) fn stop(&mut self, id: HostId, now_us: u64) {
        self.get_mut(id).stop(now_us);
        self.running -= 1;
    }

    // ---- addresses -----------------------------------------------------------------------------------------------

    /// The host at this address.
    pub(super) fn at(&self, addr: SocketAddr) -> Option<HostId> {
        self.by_address.get(host::address_number(addr)?).copied().flatten()
    }

    /// Gives a host an address that no host had before.
    pub(super) fn assign_new_address(&mut self, id: HostId) -> SocketAddr {
        let addr = host::address(u32::try_from(self.by_address.len()).unwrap_or(u32::MAX));
        self.by_address.push(None);
        self.assign_address(id, addr);
        addr
    }

    pub(super) fn assign_address(&mut self, id: HostId, addr: SocketAddr) {
        if let Some(place) = host::address_number(self.get(id).addr()).and_then(|at| self.by_address.get_mut(at)) {
            place.take_if(|host| *host == id);
        }
        if let Some(place) = host::address_number(addr).and_then(|at| self.by_address.get_mut(at)) {
            *place = Some(id);
        }
        self.get_mut(id).set_addr(addr);
    }
}
