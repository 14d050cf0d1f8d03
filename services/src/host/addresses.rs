//! The addresses of this node's containers. The agent chooses them, so it knows from the first moment of a container on whose it is, and until
//! its program has ended: the name server answers each service differently.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, Result};

use crate::model::net::Subnet;
use crate::model::network::Membership;

/// The networks of this node's containers, by address. gossipd tells of an address only while its task takes traffic.
#[derive(Debug, Clone, Default)]
pub(crate) struct OwnAddresses(Arc<Mutex<Assignments>>);

#[derive(Debug, Default)]
struct Assignments {
    /// As each was when its container started: the service may be gone before that has ended.
    members: BTreeMap<IpAddr, Arc<Membership>>,
    /// The last number of the address that was chosen last.
    last: u8,
}

/// The address of a container, until this value is dropped.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) address: IpAddr,
    own: OwnAddresses,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.own.lock().members.remove(&self.address);
    }
}

impl OwnAddresses {
    fn lock(&self) -> MutexGuard<'_, Assignments> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The networks of the container with this address.
    pub(crate) fn membership(&self, address: IpAddr) -> Option<Arc<Membership>> {
        self.lock().members.get(&address).cloned()
    }

    /// All addresses, with the networks of their containers.
    pub(crate) fn all(&self) -> BTreeMap<IpAddr, Arc<Membership>> {
        self.lock().members.clone()
    }

    /// Notes the address that a container has.
    pub(crate) fn hold(&self, address: IpAddr, membership: &Arc<Membership>) -> Held {
        self.insert(&mut self.lock(), address, membership)
    }

    fn insert(&self, assignments: &mut Assignments, address: IpAddr, membership: &Arc<Membership>) -> Held {
        assignments.members.insert(address, Arc::clone(membership));
        Held { address, own: self.clone() }
    }

    /// Takes this address, unless a container has it. `used`: the addresses that the engine and gossipd know.
    pub(crate) fn take(&self, address: IpAddr, used: &BTreeSet<IpAddr>, membership: &Arc<Membership>) -> Option<Held> {
        let mut assignments = self.lock();
        let is_free = !used.contains(&address) && !assignments.members.contains_key(&address);
        is_free.then(|| self.insert(&mut assignments, address, membership))
    }

    /// Chooses an address that no container has. The one that was free for the longest time comes first, as clients may still know it by the
    /// name of its last task. `used`: as for [`OwnAddresses::take`].
    ///
    /// # Errors
    /// The subnet is full.
    pub(crate) fn choose(&self, subnet: Subnet, used: &BTreeSet<IpAddr>, membership: &Arc<Membership>) -> Result<Held> {
        let mut assignments = self.lock();
        // The first one is that of the bridge.
        let numbers =
            (assignments.last.saturating_add(1)..=254).chain(2..=assignments.last).filter(|number| *number > 1);
        let all = numbers.map(|number| (number, IpAddr::from(subnet.address(number))));
        let mut free = all.filter(|(_, address)| !used.contains(address) && !assignments.members.contains_key(address));
        let (last, address) = free.next().with_context(|| format!("the subnet {subnet} of this node is full"))?;
        assignments.last = last;
        Ok(self.insert(&mut assignments, address, membership))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn address_belongs_to_one_container_and_is_used_again_as_late_as_possible() {
        let (own, membership, used) = (OwnAddresses::default(), Arc::default(), [[10, 210, 1, 3].into()].into());
        let choose = || own.choose(Subnet::EXAMPLE, &used, &membership);
        let first = choose().unwrap();
        assert_eq!(first.address, IpAddr::from([10, 210, 1, 2]));
        assert!(Arc::ptr_eq(&own.membership(first.address).unwrap(), &membership));
        let is_free = |number| own.take([10, 210, 1, number].into(), &used, &membership).is_some();
        assert_eq!([2, 3, 4].map(is_free), [false, false, true]);
        drop(first);
        let others: Vec<_> = (4..=254).map(|_| choose().unwrap()).collect();
        let expected = (4..=254).map(|number| IpAddr::from([10, 210, 1, number]));
        assert!(others.iter().map(|held| held.address).eq(expected));
        let again = choose().unwrap();
        assert_eq!(again.address, IpAddr::from([10, 210, 1, 2]));
        assert_eq!(choose().unwrap_err().to_string(), "the subnet 10.210.1.0/24 of this node is full");
        drop((others, again));
        assert!(own.all().is_empty());
    }
}
