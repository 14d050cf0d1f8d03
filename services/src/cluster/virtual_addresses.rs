//! Virtual addresses: a service keeps one while its tasks change. The node of a client leads each connection to a task.
//!
//! ```text
//! vips/10.211.0.7   the id of the service
//! ```
//! A register has one value, so no address belongs to two services. If a partition has given one twice, the names of the service that has
//! lost it lead to its tasks.
//!
//! Users may have registers of the same form, such as the id of the node that has an address. Those of the agents have the reason [`REASON`].

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use gossipd::api::{RegisterChange, RegisterRequest};
use gossipd::client::{ClientError, Update};
use gossipd_core::reserved::VIRTUAL_ADDRESSES;

use super::daemon::Daemon;
use crate::model::ids::fnv1a;
use crate::model::net::Pool;
use crate::model::registers::{each_entry, is_snapshot};

/// The reason of the agents' registers. Later versions know them by this text.
const REASON: &str = "gossipd-services";

/// The virtual addresses of all services, built from the updates of a subscription.
#[derive(Debug, Clone, Default)]
pub(crate) struct VirtualAddresses {
    services: BTreeMap<Ipv4Addr, String>,
    /// The same, by service.
    addresses: BTreeMap<String, BTreeSet<Ipv4Addr>>,
    /// The addresses whose registers lack [`REASON`].
    unmarked: BTreeSet<Ipv4Addr>,
}

impl VirtualAddresses {
    pub(crate) fn apply(&mut self, update: &Update) {
        if is_snapshot(update) {
            *self = Self::default();
        }
        each_entry(update, |name, value, entry| {
            let Some(address) = name.strip_prefix(VIRTUAL_ADDRESSES).and_then(|text| text.parse().ok()) else { return };
            if value.is_some() && entry.reason.as_deref() != Some(REASON) {
                self.unmarked.insert(address);
            } else {
                self.unmarked.remove(&address);
            }
            if let Some(Entry::Occupied(mut own)) =
                self.services.remove(&address).map(|service| self.addresses.entry(service))
            {
                own.get_mut().remove(&address);
                if own.get().is_empty() {
                    own.remove();
                }
            }
            if let Some(service) = value {
                self.services.insert(address, service.to_owned());
                self.addresses.entry(service.to_owned()).or_default().insert(address);
            }
        });
    }

    /// All addresses, with the ids of their services.
    pub(crate) fn all(&self) -> impl Iterator<Item = (Ipv4Addr, &str)> {
        self.services.iter().map(|(address, service)| (*address, service.as_str()))
    }

    /// Of two addresses, the first counts.
    pub(crate) fn of(&self, service: &str) -> Option<Ipv4Addr> {
        self.addresses.get(service)?.first().copied()
    }

    /// The id of the service that has an address.
    pub(crate) fn service_at(&self, address: Ipv4Addr) -> Option<&str> {
        self.services.get(&address).map(String::as_str)
    }

    /// The registers that agents have written for services that are gone, by service.
    pub(crate) fn orphans(&self, exists: impl Fn(&str) -> bool) -> BTreeMap<String, Vec<String>> {
        let mut orphans = BTreeMap::<_, Vec<_>>::new();
        let own = self.all().filter(|(address, _)| !self.unmarked.contains(address));
        for (address, service) in own.filter(|(_, service)| !exists(service)) {
            orphans.entry(service.to_owned()).or_default().push(format!("{VIRTUAL_ADDRESSES}{address}"));
        }
        orphans
    }

    /// Addresses that no service has. Managers begin to search at different places, so that they seldom choose the same one.
    pub(crate) fn free(&self, pool: Pool, service: &str) -> impl Iterator<Item = Ipv4Addr> {
        pool.addresses(fnv1a(service.bytes())).filter(|address| !self.services.contains_key(address))
    }
}

/// The write that gives an address to a service, unless another service has the address.
pub(crate) fn claim(address: Ipv4Addr, service: &str) -> RegisterChange {
    let (value, reason) = (Some(service.to_owned()), Some(REASON.to_owned()));
    RegisterChange { name: format!("{VIRTUAL_ADDRESSES}{address}"), value, reason, if_version: Some(0) }
}

/// Gives a service the first of some addresses that no other manager has given away meanwhile.
///
/// # Errors
/// This node is no manager, or does not reach gossipd.
pub(crate) async fn assign(daemon: &dyn Daemon, service: &str, free: Vec<Ipv4Addr>) -> Result<(), ClientError> {
    let mut done = Ok(());
    for address in free {
        let RegisterChange { name, value, if_version, reason } = claim(address, service);
        done = daemon.write_register(&name, RegisterRequest { value, if_version, reason, wait: None }).await.map(drop);
        if !matches!(&done, Err(ClientError::Problem(problem)) if problem.status == 409) {
            break;
        }
    }
    done
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use gossipd::record::NodeId;
    use serde_json::json;

    use super::*;

    #[test]
    fn register_is_an_orphan_only_with_the_reason_of_the_agents() {
        let node = NodeId::from_bytes([1; 16]).to_string();
        let registers = [
            ("10.211.0.1", "gone", Some(REASON)),
            ("10.211.0.2", "runs", Some(REASON)),
            ("10.130.0.100", "swarm2", None),
            ("10.211.0.4", &node, Some("failover")),
        ];
        let entry = |(address, value, reason): (&str, &str, Option<&str>)| {
            serde_json::from_value(
                json!({ "node": null, "field": "register", "key": format!("{VIRTUAL_ADDRESSES}{address}"), "value": value,
                "by": node, "at": "2026-03-12T15:00:00.000Z", "version": 1, "reason": reason, "deadline": null }),
            )
            .unwrap()
        };
        let mut addresses = VirtualAddresses::default();
        addresses.apply(&Update::Snapshot {
            revision: 1,
            specs: registers.map(entry).into(),
            members: Vec::new(),
            networks: Vec::new(),
            endpoints: Vec::new(),
            conflicts: Vec::new(),
        });
        let orphans = addresses.orphans(|service| service == "runs");
        assert_eq!(orphans.into_values().flatten().collect::<Vec<_>>(), ["vips/10.211.0.1"]);
    }
}
