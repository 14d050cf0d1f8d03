//! The two ways to a configuration: from all tables, or from the last configuration and the tasks that have changed on other nodes. The
//! second way computes nothing for other services. A test compares both, and the agent takes the first way twice a minute.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use gossipd::client::Standing;
use gossipd::record::NodeId;
use gossipd_core::traffic::Machine;

use super::config::NetworkConfig;
use super::containers::{Containers, Subnets};
use super::port_owners::{Excluded, PortOwners};
use super::targets::Targets;
use super::wanted::{Inputs, Settings};
use crate::cluster::Tables;
use crate::cluster::index::Group;
use crate::cluster::stamps::Stamp;
use crate::host::addresses::OwnAddresses;
use crate::host::listeners::Listening;
use crate::model::net::{Pool, Subnet};

/// The [`Inputs`] that are not in the tables. The fields are described there.
#[derive(Debug, Clone)]
pub(super) struct Own<'a> {
    pub(super) me: NodeId,
    pub(super) pool: Pool,
    pub(super) is_encrypted: bool,
    pub(super) has_secure_link: bool,
    pub(super) listening: &'a Listening,
    pub(super) machines: BTreeMap<NodeId, Machine>,
}

impl<'a> Own<'a> {
    /// The inputs for all services.
    pub(super) fn inputs(self, tables: &'a Tables, excluded: Excluded) -> Inputs<'a> {
        let services = tables.virtual_services().map(|(address, service)| (address, service.id.clone()));
        self.inputs_for(tables, services.collect(), excluded)
    }

    fn inputs_for(self, tables: &'a Tables, services: BTreeMap<Ipv4Addr, String>, excluded: Excluded) -> Inputs<'a> {
        let Self { me, pool, is_encrypted, has_secure_link, listening, machines } = self;
        Inputs {
            me,
            pool,
            is_encrypted,
            has_secure_link,
            is_isolated: tables.standing() == Standing::Isolated,
            listening,
            table: &tables.network,
            index: &tables.index,
            all_traffic: tables.stamps.all_traffic,
            members: &tables.members,
            machines,
            services,
            withdrawn: tables.withdrawn_own_tasks().collect(),
            workers: tables.agents(),
            excluded,
        }
    }
}

/// What the last configuration was computed from.
#[derive(Debug, Default)]
pub(super) struct Computed {
    subnets: BTreeMap<NodeId, Subnet>,
    targets: Targets,
    containers: Containers,
}

impl Computed {
    fn subnets_in(&self, pool: Pool) -> Subnets {
        Subnets { pool, taken: self.subnets.values().copied().collect() }
    }

    /// The configuration that follows from all tables.
    pub(super) fn whole(
        &mut self,
        tables: &Tables,
        inputs: &Inputs<'_>,
        settings: Settings,
        addresses: &OwnAddresses,
    ) -> NetworkConfig {
        self.subnets = inputs.subnets();
        let separation = self.containers.separate(tables, addresses, inputs.me, &self.subnets_in(inputs.pool));
        NetworkConfig { separation, ..inputs.config(settings, &mut self.targets) }
    }

    /// The same, from the last configuration and the stamp of its tables. None: more has changed than tasks of other nodes, or they
    /// concern other services. [`Self::whole`] has to come next.
    pub(super) fn update(
        &mut self,
        tables: &Tables,
        own: Own<'_>,
        port_owners: &mut PortOwners,
        (before, read): (&NetworkConfig, Stamp),
    ) -> Option<NetworkConfig> {
        if tables.stamps.registers > read || tables.stamps.all_traffic > read {
            return None;
        }

        let (mut ports, mut services) = (BTreeSet::new(), BTreeMap::new());
        for group in tables.index.changed_since(read)? {
            match group {
                Group::Attached => return None,
                Group::Node(node) if *node == own.me => return None,
                Group::Node(_) | Group::Named(_) => {}
                Group::Port(port) => _ = ports.insert(*port),
                Group::Service(id) => {
                    let address = tables.services.with_id(id).and_then(|service| tables.virtual_address(service));
                    services.extend(address.map(|address| (address, id.clone())));
                }
            }
            // The configuration has the lost tasks of all targets in one set.
            if self.targets.take(group).is_some_and(|old| !old.lost.is_empty() || !old.silent.is_empty()) {
                return None;
            }
        }

        let excluded = port_owners.unchanged(tables, &ports, own.me)?;
        let mut config = before.clone();
        let subnets = self.subnets_in(own.pool);
        for service in tables.tasks().changed_since(read)? {
            self.containers.update(&mut config.separation, tables, service, &subnets)?;
        }
        let inputs = own.inputs_for(tables, services, excluded);
        inputs.update(&mut config, &ports, &mut self.targets, &self.subnets);
        Some(config)
    }
}

#[cfg(test)]
mod tests;
