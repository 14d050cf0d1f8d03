//! The addresses of this node's containers. The agent chooses them, so it knows from the first moment of a container on whose it is, and until
//! its program has ended: the name server answers each service differently.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::json_fields::{field, path, text};
use crate::tables::SharedTables;

/// The specs of this node's containers, by address. gossipd tells of an address only while its task takes traffic.
#[derive(Debug, Clone, Default)]
pub(crate) struct OwnAddresses(Arc<Mutex<Assignments>>);

#[derive(Debug, Default)]
struct Assignments {
    /// As each was when its container started: the service may be gone before that has ended.
    specs: BTreeMap<IpAddr, Arc<Value>>,
    /// The last number of the address that was chosen last.
    last: u8,
}

impl OwnAddresses {
    fn lock(&self) -> MutexGuard<'_, Assignments> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The spec of the container with this address.
    pub(crate) fn spec(&self, address: IpAddr) -> Option<Arc<Value>> {
        self.lock().specs.get(&address).cloned()
    }

    /// All addresses, with the specs of their containers.
    pub(crate) fn all(&self) -> Vec<(IpAddr, Arc<Value>)> {
        self.lock().specs.iter().map(|(address, spec)| (*address, spec.clone())).collect()
    }

    /// A container with this spec has the address until the value is dropped.
    pub(crate) fn hold(&self, address: IpAddr, spec: &Value) -> Held {
        self.hold_locked(self.lock(), address, spec)
    }

    fn hold_locked(&self, mut assignments: MutexGuard<'_, Assignments>, address: IpAddr, spec: &Value) -> Held {
        assignments.specs.insert(address, Arc::new(spec.clone()));
        Held { address, own: self.clone() }
    }
}

/// The address of a container.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) address: IpAddr,
    own: OwnAddresses,
}

impl Drop for Held {
    fn drop(&mut self) {
        self.own.lock().specs.remove(&self.address);
    }
}

/// The addresses that the engine and gossipd know, and those that only this agent knows.
fn used(tables: &SharedTables, network: &Value) -> (BTreeSet<IpAddr>, OwnAddresses) {
    let containers = field(network, "Containers").as_object().into_iter().flatten();
    let address = |(_, container): (_, &Value)| text(path(container, "IPv4Address")).split('/').next()?.parse().ok();
    let mut used: BTreeSet<IpAddr> = containers.filter_map(address).collect();
    let tables = tables.lock();
    used.extend(tables.tasks().iter().flat_map(|task| task.addresses().collect::<Vec<_>>()));
    (used, tables.own_addresses.clone())
}

/// Takes this address, unless a container has it. `network`: as for [`choose`].
pub(crate) fn take(tables: &SharedTables, address: IpAddr, network: &Value, spec: &Value) -> Option<Held> {
    let (used, own) = used(tables, network);
    let assignments = own.lock();
    let is_free = !used.contains(&address) && !assignments.specs.contains_key(&address);
    is_free.then(|| own.hold_locked(assignments, address, spec))
}

/// Chooses an address that no container has. The one that was free for the longest time comes first, as clients may still know it by the
/// name of its last task. `network`: what the Docker Engine says of the network of all tasks.
///
/// # Errors
/// The subnet is full.
pub(crate) fn choose(tables: &SharedTables, subnet: &str, network: &Value, spec: &Value) -> Result<Held> {
    let (used, own) = used(tables, network);
    let mut assignments = own.lock();
    // The first one is that of the bridge.
    let numbers = (assignments.last.saturating_add(1)..=254).chain(2..=assignments.last).filter(|number| *number > 1);
    let all = numbers.filter_map(|number| Some((number, format!("{subnet}.{number}").parse::<IpAddr>().ok()?)));
    let mut free = all.filter(|(_, address)| !used.contains(address) && !assignments.specs.contains_key(address));
    let (last, address) = free.next().with_context(|| format!("the subnet {subnet}.0/24 of this node is full"))?;
    assignments.last = last;
    Ok(own.hold_locked(assignments, address, spec))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use serde_json::json;

    use super::*;

    #[test]
    fn address_belongs_to_one_container_and_is_used_again_as_late_as_possible() {
        let tables = SharedTables::new();
        let network =
            json!({ "Containers": { "c1": { "IPv4Address": "10.210.1.3/24" }, "c2": { "IPv4Address": "" } } });
        let spec = json!({ "Name": "web" });
        let choose = || choose(&tables, "10.210.1", &network, &spec);
        let first = choose().unwrap();
        assert_eq!(first.address, IpAddr::from([10, 210, 1, 2]));
        assert_eq!(tables.lock().own_addresses.spec(first.address).as_deref(), Some(&spec));
        let is_free = |number| take(&tables, [10, 210, 1, number].into(), &network, &spec).is_some();
        assert_eq!([2, 3, 4].map(is_free), [false, false, true]);
        drop(first);
        let others: Vec<_> = (4..=254).map(|_| choose().unwrap()).collect();
        let expected = (4..=254).map(|number| IpAddr::from([10, 210, 1, number]));
        assert!(others.iter().map(|one| one.address).eq(expected));
        let again = choose().unwrap();
        assert_eq!(again.address, IpAddr::from([10, 210, 1, 2]));
        assert_eq!(choose().unwrap_err().to_string(), "the subnet 10.210.1.0/24 of this node is full");
        drop((others, again));
        assert!(tables.lock().own_addresses.lock().specs.is_empty());
    }
}
