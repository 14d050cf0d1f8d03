//! The addresses of endpoints and services: who uses them, and who gets an address that several of them use (an address
//! conflict).
//!
//! Owners write independently, so two of them can use the same address. All nodes resolve a conflict in the same way,
//! from the records alone:
//! 1. a virtual address of a service comes before an address of an endpoint;
//! 2. of several services, the one with the lowest id gets the address;
//! 3. of several endpoints, one whose owner is not down comes first, then one that is enabled, then one that is
//!    unhealthy, then one that is disabled, then the one with the first claim, then the one with the lowest owner and id.
//!
//! `claims` decides the claim of an own endpoint. An endpoint that a version before 0.8.0 has written has none, and counts as the earliest.
//!
//! The network `host` has no conflicts: its endpoints share the address of their node, and differ in their ports.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

use crate::record::NodeId;
use crate::record::network::{Endpoint, EndpointId, EndpointName, EndpointState, NetworkId};
use crate::wire::claim::Claim;

/// An address with several owners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// The network.
    pub network: NetworkId,
    /// The address.
    pub addr: IpAddr,
    /// Services with this virtual address, by id. If there are any, the first one gets the address.
    pub services: Vec<String>,
    /// Endpoints with this address, in order of precedence. If there is no service, the first one gets the address.
    pub endpoints: Vec<(NodeId, EndpointId)>,
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let services = self.services.iter().map(|service| format!("service {service}"));
        let endpoints = self.endpoints.iter().map(|(owner, id)| format!("endpoint {id} of {owner}"));
        f.write_str(&services.chain(endpoints).collect::<Vec<_>>().join(", "))
    }
}

/// The owners of the addresses in all networks that this node holds. Its size is bounded by the quotas on records.
#[derive(Debug, Default)]
pub(super) struct Addresses(BTreeMap<NetworkId, AddressOwners>);

impl Addresses {
    /// An endpoint appeared, changed or was deleted. Returns those of its addresses that have several owners, or had
    /// them before.
    pub(super) fn update(
        &mut self,
        name: EndpointName,
        old: Option<&Endpoint>,
        new: Option<&Endpoint>,
    ) -> BTreeSet<IpAddr> {
        let EndpointName { network, owner, id } = name;
        if network == NetworkId::HOST {
            return BTreeSet::new();
        }
        let owners = self.0.entry(network).or_default();
        let mut contested = owners.update((owner, id), old, new);
        // The state and the claims of an endpoint decide who gets an address.
        let kept = new.iter().flat_map(|new| &new.addresses).map(|cidr| cidr.addr);
        contested.extend(kept.filter(|addr| owners.is_contested(*addr)));
        if owners.is_empty() {
            self.0.remove(&network);
        }
        contested
    }

    /// The endpoints with an address in a network, by owner and id.
    pub(super) fn claimants(&self, network: NetworkId, addr: IpAddr) -> impl Iterator<Item = (NodeId, EndpointId)> {
        self.0.get(&network).into_iter().flat_map(move |owners| owners.endpoints(addr))
    }

    /// The endpoints with an address in a network, in order of precedence. `standing` has the state and the claim of an endpoint.
    pub(super) fn endpoints(
        &self,
        network: NetworkId,
        addr: IpAddr,
        is_down: impl Fn(NodeId) -> bool,
        standing: impl Fn(NodeId, EndpointId) -> Option<(EndpointState, Claim)>,
    ) -> Vec<(NodeId, EndpointId)> {
        let mut endpoints: Vec<_> = self.claimants(network, addr).collect();
        if endpoints.len() > 1 {
            let rank = |owner, id| match standing(owner, id) {
                Some((EndpointState::Enabled, claim)) => (0, claim),
                Some((EndpointState::Unhealthy, claim)) => (1, claim),
                Some((EndpointState::Disabled, claim)) => (2, claim),
                None => (3, Claim::default()),
            };
            endpoints.sort_by_cached_key(|(owner, id)| (is_down(*owner), rank(*owner, *id), *owner, *id));
        }
        endpoints
    }

    /// The conflict about an address in a network; none: the address has one owner at most.
    pub(super) fn conflict(
        &self,
        network: NetworkId,
        addr: IpAddr,
        is_down: impl Fn(NodeId) -> bool,
        standing: impl Fn(NodeId, EndpointId) -> Option<(EndpointState, Claim)>,
    ) -> Option<Conflict> {
        let services: Vec<_> = self.0.get(&network)?.services(addr).cloned().collect();
        let endpoints = self.endpoints(network, addr, is_down, standing);
        (services.len() + endpoints.len() > 1).then_some(Conflict { network, addr, services, endpoints })
    }

    /// All addresses in a network with several owners.
    pub(super) fn contested(&self, network: NetworkId) -> BTreeSet<IpAddr> {
        self.0.get(&network).map(AddressOwners::contested).unwrap_or_default()
    }
}

/// The owners of all addresses in one network.
#[derive(Debug, Default)]
struct AddressOwners {
    endpoints: BTreeSet<(IpAddr, NodeId, EndpointId)>,
    /// For each virtual address, the number of endpoints of each service that has it.
    vips: BTreeMap<IpAddr, BTreeMap<String, usize>>,
}

impl AddressOwners {
    /// An endpoint appeared, changed or was deleted. Returns those of its addresses that have several owners, or had
    /// them before.
    fn update(
        &mut self,
        endpoint: (NodeId, EndpointId),
        old: Option<&Endpoint>,
        new: Option<&Endpoint>,
    ) -> BTreeSet<IpAddr> {
        let (owner, id) = endpoint;
        let of = |endpoint: Option<&Endpoint>| {
            let addresses: BTreeSet<_> = endpoint.iter().flat_map(|e| &e.addresses).map(|cidr| cidr.addr).collect();
            let service = endpoint.and_then(|e| e.service.as_ref());
            let vips: BTreeSet<_> =
                service.iter().flat_map(|service| service.vips().map(|vip| (vip, service.id.clone()))).collect();
            (addresses, vips)
        };
        let ((old_addresses, old_vips), (addresses, vips)) = (of(old), of(new));
        let changed = old_addresses.symmetric_difference(&addresses).copied();
        let changed: BTreeSet<_> = changed.chain(old_vips.symmetric_difference(&vips).map(|(vip, _)| *vip)).collect();
        let before: Vec<_> = changed.iter().map(|addr| self.is_contested(*addr)).collect();
        for addr in old_addresses.difference(&addresses) {
            self.endpoints.remove(&(*addr, owner, id));
        }
        self.endpoints.extend(addresses.difference(&old_addresses).map(|addr| (*addr, owner, id)));
        for (vip, service) in old_vips.difference(&vips) {
            self.remove_vip(*vip, service);
        }
        for (vip, service) in vips.difference(&old_vips) {
            *self.vips.entry(*vip).or_default().entry(service.clone()).or_default() += 1;
        }
        let after: Vec<_> = changed.iter().map(|addr| self.is_contested(*addr)).collect();
        let contested = before.into_iter().zip(after).map(|(before, after)| before || after);
        changed.into_iter().zip(contested).filter(|(_, contested)| *contested).map(|(addr, _)| addr).collect()
    }

    fn is_empty(&self) -> bool {
        self.endpoints.is_empty() && self.vips.is_empty()
    }

    fn remove_vip(&mut self, vip: IpAddr, service: &str) {
        let Some(services) = self.vips.get_mut(&vip) else { return };
        if let Some(count) = services.get_mut(service) {
            *count -= 1;
            if *count == 0 {
                services.remove(service);
            }
        }
        if services.is_empty() {
            self.vips.remove(&vip);
        }
    }

    fn is_contested(&self, addr: IpAddr) -> bool {
        self.endpoints(addr).take(2).count() + self.vips.get(&addr).map_or(0, BTreeMap::len) > 1
    }

    /// The endpoints with this address.
    fn endpoints(&self, addr: IpAddr) -> impl Iterator<Item = (NodeId, EndpointId)> {
        let first = (addr, NodeId::from_bytes([0; 16]), EndpointId::from_bytes([0; 16]));
        let all = self.endpoints.range(first..).take_while(move |(found, ..)| *found == addr);
        all.map(|(_, owner, id)| (*owner, *id))
    }

    /// The services with this virtual address, by id.
    fn services(&self, vip: IpAddr) -> impl Iterator<Item = &String> {
        self.vips.get(&vip).into_iter().flat_map(BTreeMap::keys)
    }

    /// All addresses with several owners.
    fn contested(&self) -> BTreeSet<IpAddr> {
        let mut last = None;
        let twice =
            self.endpoints.iter().filter_map(|(addr, ..)| (last.replace(*addr) == Some(*addr)).then_some(*addr));
        let shared = self.vips.keys().filter(|vip| self.is_contested(**vip)).copied();
        twice.collect::<Vec<_>>().into_iter().chain(shared).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::network::tests::web;

    fn name(n: u8) -> (NodeId, EndpointId) {
        (NodeId::from_bytes([n; 16]), EndpointId::from_bytes([n; 16]))
    }

    #[test]
    fn conflict_lasts_while_two_endpoints_have_the_address() {
        let mut owners = AddressOwners::default();
        let addr: IpAddr = [10, 0, 9, 5].into();
        assert!(owners.update(name(1), None, Some(&web(5))).is_empty());
        assert_eq!(owners.update(name(2), None, Some(&web(5))), BTreeSet::from([addr]));
        assert_eq!(owners.contested(), BTreeSet::from([addr]));
        assert_eq!(owners.endpoints(addr).collect::<Vec<_>>(), [name(1), name(2)]);
        assert_eq!(owners.update(name(1), Some(&web(5)), Some(&web(6))), BTreeSet::from([addr]));
        assert!(owners.contested().is_empty());
        owners.update(name(1), Some(&web(6)), None);
        owners.update(name(2), Some(&web(5)), None);
        assert!(owners.endpoints.is_empty() && owners.vips.is_empty());
    }

    #[test]
    fn two_services_with_one_virtual_address_are_a_conflict() {
        let mut owners = AddressOwners::default();
        let mut other = web(6);
        other.service.as_mut().unwrap().id = "a-first".to_owned();
        owners.update(name(1), None, Some(&web(5)));
        let vip: IpAddr = [10, 0, 9, 2].into();
        assert_eq!(owners.update(name(2), None, Some(&other)), BTreeSet::from([vip]));
        assert_eq!(owners.services(vip).collect::<Vec<_>>(), ["a-first", "b7aykqcj"]);
        assert_eq!(owners.update(name(2), Some(&other), None), BTreeSet::from([vip]));
        assert!(owners.contested().is_empty());
    }

    #[test]
    fn endpoint_with_a_virtual_address_is_a_conflict_in_any_order() {
        let vip = BTreeSet::from([[10, 0, 9, 2].into()]);
        // `web(2)` has the virtual address of the service of all `web` endpoints.
        let (service, lone) = (web(5), Endpoint { service: None, ..web(2) });
        for (first, second) in [(&service, &lone), (&lone, &service)] {
            let mut owners = AddressOwners::default();
            assert!(owners.update(name(1), None, Some(first)).is_empty());
            assert_eq!(owners.update(name(2), None, Some(second)), vip);
            assert_eq!(owners.contested(), vip);
            assert_eq!(owners.update(name(1), Some(first), None), vip);
            assert!(owners.contested().is_empty());
        }
    }
}
