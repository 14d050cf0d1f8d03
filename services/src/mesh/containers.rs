//! The containers of all nodes, and their overlay networks: the data for the rules of [`separation`](super::separation).

use std::collections::{BTreeSet, HashSet};
use std::net::Ipv4Addr;

use gossipd::record::NodeId;

use super::config::{Group, Separation};
use crate::cluster::Tables;
use crate::host::addresses::OwnAddresses;
use crate::model::net::only_v4;
use crate::model::network::Membership;

/// A container of any node.
struct Container<'a> {
    address: Ipv4Addr,
    node: NodeId,
    membership: &'a Membership,
    is_separated: bool,
}

/// The containers of the tasks. Those that are leaving come first.
fn of_tasks(tables: &Tables, is_container: impl Fn(Ipv4Addr) -> bool) -> Vec<Container<'_>> {
    let mut leaving = Vec::new();
    let mut serving = Vec::new();
    for service in tables.services.by_id().chain(&tables.removed_services) {
        let Some(tasks) = tables.tasks().services().get(&service.id) else { continue };
        let is_separated = tables.is_separated(service);
        for task in tasks.addresses() {
            let Some(address) = only_v4(task.address).filter(|address| is_container(*address)) else { continue };
            let container = Container { address, node: task.node, membership: &service.spec.membership, is_separated };
            if !task.is_leaving {
                serving.push(container);
            } else if tables.subnet(task.node).is_some_and(|subnet| subnet.contains(address)) {
                leaving.push(container);
            }
        }
    }
    leaving.append(&mut serving);
    leaving
}

/// Finds out which containers reach each other. `is_container`: whether an address is in the subnet of a node.
pub(super) fn separate(
    tables: &Tables,
    own: &OwnAddresses,
    me: NodeId,
    is_container: impl Fn(Ipv4Addr) -> bool,
) -> Separation {
    let own = own.all();
    let mut all = of_tasks(tables, is_container);
    for one in tables.attached() {
        let membership = &one.overlays.membership;
        all.extend(only_v4(one.address).map(|address| Container {
            address,
            node: one.node,
            membership,
            is_separated: true,
        }));
    }
    // A task that ends has left the table, but may still have something to store in another service.
    for (address, membership) in &own {
        let is_separated = tables.is_separated_container(membership);
        all.extend(only_v4(*address).map(|address| Container { address, node: me, membership, is_separated }));
    }
    // The last container with an address counts: a task may have taken the place of a leaving task.
    let mut taken = HashSet::with_capacity(all.len());
    all.reverse();
    all.retain(|container| taken.insert(container.address));

    let mut separation = Separation::default();
    for container in all.iter().filter(|container| container.node == me) {
        let networks = tables.networks(container.membership);
        separation.networks.extend(networks.iter().map(|network| ((*network).to_owned(), BTreeSet::new())));
        let is_separated = container.is_separated && !networks.is_empty();
        let is_internal = is_separated && tables.are_internal(networks.iter().copied(), true);
        let is_encrypted = tables.are_encrypted(networks.iter().copied());
        let networks = networks.into_iter().map(str::to_owned).collect();
        separation.own.insert(container.address, Group { networks, is_separated, is_internal, is_encrypted });
    }

    let mut separated = Vec::new();
    // The containers of a service stand together, so its networks are looked up once.
    for containers in all.chunk_by(|one, next| std::ptr::eq(one.membership, next.membership)) {
        let networks = containers.first().map(|first| tables.networks(first.membership)).unwrap_or_default();
        if !networks.is_empty() {
            separated.extend(
                containers.iter().filter(|container| container.is_separated).map(|container| container.address),
            );
        }
        for network in networks {
            if let Some(members) = separation.networks.get_mut(network) {
                members.extend(containers.iter().map(|container| container.address));
            }
        }
    }
    separated.sort_unstable_by_key(|address| address.to_bits());
    Separation { separated: separated.into_iter().collect(), ..separation }
}
