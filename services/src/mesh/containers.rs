//! The containers of all nodes, and their overlay networks: the data for the rules of [`separation`](super::separation).

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::{IpAddr, Ipv4Addr};

use gossipd::record::NodeId;

use super::addresses::Addresses;
use super::config::{Group, Separation};
use crate::cluster::{Tables, TaskAddress};
use crate::host::addresses::OwnAddresses;
use crate::model::document::Document;
use crate::model::net::{Pool, Subnet, only_v4};
use crate::model::network::{Membership, TaskNetworks};

/// A container of any node.
struct Container<'a> {
    address: Ipv4Addr,
    node: NodeId,
    membership: &'a Membership,
    /// Those of an old task, whose service has the membership.
    kept: Option<&'a TaskNetworks>,
    is_separated: bool,
}

/// The networks of the old tasks of a service, by address, if they are not those of its spec.
fn kept_networks<'a>(tables: &'a Tables, service: &Document) -> BTreeMap<IpAddr, &'a TaskNetworks> {
    let differs = |networks: &TaskNetworks| tables.ids_of(networks) != tables.networks(&service.spec.membership);
    let used = tables.networks_of_old_tasks(service).filter(|used| differs(&used.networks));
    used.flat_map(|used| used.tasks.iter().map(|task| (task.address, &used.networks))).collect()
}

/// The subnets of the nodes.
#[derive(Debug)]
pub(super) struct Subnets {
    pub(super) pool: Pool,
    pub(super) taken: BTreeSet<Subnet>,
}

impl Subnets {
    /// The addresses of a service's tasks that can be those of containers.
    fn containers(&self, tables: &Tables, service: &str) -> Vec<TaskAddress> {
        let is_container = |task: &&TaskAddress| {
            let subnet = only_v4(task.address).and_then(|address| self.pool.subnet_of(address));
            subnet.is_some_and(|subnet| self.taken.contains(&subnet))
                && (!task.is_leaving || tables.subnet(task.node).is_some_and(|own| own.has(task.address)))
        };
        let all = tables.tasks().services().get(service).map(|tasks| tasks.addresses()).unwrap_or_default();
        all.iter().filter(is_container).copied().collect()
    }
}

/// The containers of the last [`Separation`].
#[derive(Debug, Default)]
pub(super) struct Containers {
    /// The containers of tasks, by the ids of their services.
    of_services: BTreeMap<String, Vec<TaskAddress>>,
    /// The services with old tasks in other networks.
    with_kept_networks: BTreeSet<String>,
    /// The addresses of all containers.
    taken: Addresses,
    /// The addresses that several containers have.
    contested: BTreeSet<Ipv4Addr>,
}

impl Containers {
    /// The containers of the tasks. Those that are leaving come first.
    fn read_tasks<'a>(&mut self, tables: &'a Tables, subnets: &Subnets) -> Vec<Container<'a>> {
        let mut leaving = Vec::new();
        let mut serving = Vec::new();
        for service in tables.services.by_id().chain(&tables.removed_services) {
            let tasks = subnets.containers(tables, &service.id);
            let (membership, is_separated) = (&*service.spec.membership, tables.is_separated(service));
            let kept = kept_networks(tables, service);
            if !kept.is_empty() {
                self.with_kept_networks.insert(service.id.clone());
            }
            for &TaskAddress { node, address, is_leaving } in &tasks {
                let kept = kept.get(&address).copied();
                let container =
                    only_v4(address).map(|address| Container { address, node, membership, kept, is_separated });
                if is_leaving { &mut leaving } else { &mut serving }.extend(container);
            }
            self.of_services.insert(service.id.clone(), tasks);
        }
        leaving.append(&mut serving);
        leaving
    }

    /// Finds out which containers reach each other.
    pub(super) fn separate(
        &mut self,
        tables: &Tables,
        own: &OwnAddresses,
        me: NodeId,
        subnets: &Subnets,
    ) -> Separation {
        *self = Self::default();
        let own = own.all();
        let mut all = self.read_tasks(tables, subnets);
        for one in tables.attached() {
            let membership = &one.overlays.membership;
            all.extend(only_v4(one.address).map(|address| Container {
                address,
                node: one.node,
                membership,
                kept: None,
                is_separated: true,
            }));
        }
        // A task that ends has left the table, but may still have something to store in another service.
        for (address, membership) in &own {
            let is_separated = tables.is_separated_container(membership);
            all.extend(only_v4(*address).map(|address| Container {
                address,
                node: me,
                membership,
                kept: None,
                is_separated,
            }));
        }

        // The last container with an address counts: a task may have taken the place of a leaving task.
        let mut taken = HashSet::with_capacity(all.len());
        all.reverse();
        all.retain(|container| {
            let is_last = taken.insert(container.address);
            self.contested.extend((!is_last).then_some(container.address));
            is_last
        });
        self.taken = taken.into_iter().collect();
        separation(tables, &all, me)
    }

    /// Brings the last result up to date, after only tasks of a service on other nodes have changed. None: that needs [`Self::separate`],
    /// as two containers have or had the same address, or old tasks have other networks.
    pub(super) fn update(
        &mut self,
        separation: &mut Separation,
        tables: &Tables,
        id: &str,
        subnets: &Subnets,
    ) -> Option<()> {
        // Tasks of an unknown service are no containers.
        let Some(known) = self.of_services.get_mut(id) else { return Some(()) };
        let has_kept = tables.services.with_id(id).is_some_and(|service| !kept_networks(tables, service).is_empty());
        if has_kept || self.with_kept_networks.contains(id) {
            return None;
        }
        let before = std::mem::replace(known, subnets.containers(tables, id));
        let (old, new): (BTreeSet<_>, BTreeSet<_>) = (before.iter().collect(), known.iter().collect());
        if old.len() < before.len() || new.len() < known.len() {
            return None;
        }

        for address in old.difference(&new).filter_map(|task| only_v4(task.address)) {
            if self.contested.contains(&address) {
                return None;
            }
            let sets = separation.networks.values_mut().chain([&mut separation.separated, &mut self.taken]);
            sets.for_each(|set| set.remove(address));
        }

        for address in new.difference(&old).filter_map(|task| only_v4(task.address)) {
            let removed = || tables.removed_services.iter().find(|service| service.id == id);
            let service = tables.services.with_id(id).or_else(removed)?;
            if !self.taken.insert(address) {
                return None;
            }
            let networks = tables.networks(&service.spec.membership);
            if !networks.is_empty() && tables.is_separated(service) {
                separation.separated.insert(address);
            }
            for network in networks {
                if let Some(members) = separation.networks.get_mut(network) {
                    members.insert(address);
                }
            }
        }
        Some(())
    }
}

/// `all`: no two have the same address.
fn separation(tables: &Tables, all: &[Container<'_>], me: NodeId) -> Separation {
    let mut own = BTreeMap::new();
    let mut members = BTreeMap::new();
    for container in all.iter().filter(|container| container.node == me) {
        let networks = container.kept.map_or_else(|| tables.networks(container.membership), |kept| tables.ids_of(kept));
        members.extend(networks.iter().map(|network| (*network, Vec::new())));
        let is_separated = container.is_separated && !networks.is_empty();
        let is_internal = is_separated && tables.are_internal(networks.iter().copied(), true);
        let is_encrypted = tables.are_encrypted(networks.iter().copied());
        let networks = networks.into_iter().map(str::to_owned).collect();
        own.insert(container.address, Group { networks, is_separated, is_internal, is_encrypted });
    }

    let mut separated = Vec::new();
    // The containers of a service stand together, so its networks are looked up once.
    for containers in all.chunk_by(|one, next| std::ptr::eq(one.membership, next.membership) && one.kept == next.kept) {
        let Some(first) = containers.first() else { continue };
        let mut networks = tables.networks(first.membership);
        let kept = first.kept.map(|kept| tables.ids_of(kept));
        let has_network = !kept.as_ref().unwrap_or(&networks).is_empty();
        networks.extend(kept.into_iter().flatten());
        if has_network {
            separated.extend(
                containers.iter().filter(|container| container.is_separated).map(|container| container.address),
            );
        }
        for network in networks {
            if let Some(members) = members.get_mut(network) {
                members.extend(containers.iter().map(|container| container.address));
            }
        }
    }
    let networks = members.into_iter().map(|(network, members)| (network.to_owned(), members.into_iter().collect()));
    Separation { own, networks: networks.collect(), separated: separated.into_iter().collect() }
}
