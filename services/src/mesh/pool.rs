//! The address pool beside the other networks of this machine, and beside the pools of other agents.

use std::net::Ipv4Addr;

use gossipd::record::network::Cidr;

use crate::cluster::Tables;
use crate::model::net::{Pool, Subnet, only_v4};
use crate::model::problem::{Kind, Problem};

/// A route with a prefix up to this length stands for "all private addresses", as a default route stands for all addresses.
const WIDE_PREFIX: u8 = 8;

/// The routes of other programs that overlap the pool.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Overlaps(Vec<Cidr>);

impl Overlaps {
    pub(super) fn find(pool: Pool, routes: impl IntoIterator<Item = Cidr>) -> Self {
        let overlaps = |route: &Cidr| {
            let is_inside = only_v4(route.addr).and_then(|address| pool.subnet_of(address)).is_some();
            route.prefix > WIDE_PREFIX && (is_inside || route.contains(pool.first().into()))
        };
        Self(routes.into_iter().filter(overlaps).collect())
    }

    /// Whether a subnet has an address of these routes.
    pub(super) fn have(&self, subnet: Subnet) -> bool {
        self.0.iter().any(|route| subnet.has(route.addr) || route.contains(subnet.gateway().into()))
    }

    pub(super) fn finding(&self, pool: Pool) -> Option<Problem> {
        let route = self.0.first()?;
        Some(Problem::new(
            Kind::Mesh,
            format!(
                "the pool {pool} of the tasks overlaps this machine's route to {route}: addresses there can be unreachable"
            ),
            "start the services agents of all nodes with a --default-addr-pool that no network has (/etc/default/gossipd-services); their tasks restart",
        ))
    }
}

/// A running node whose subnet is outside of this node's pool. There is no tunnel to that node.
pub(super) fn of_other_pool(pool: Pool, tables: &Tables) -> Option<Problem> {
    let is_outside = |address: &Ipv4Addr| pool.subnet_of(*address).is_none();
    let others = tables.members.iter().filter(|member| member.status.is_up() && !member.is_self);
    let mut subnets = others.filter_map(|member| Some((member.id, tables.subnet(member.id)?)));
    let (node, subnet) = subnets.find(|(_, subnet)| is_outside(&subnet.gateway()))?;
    Some(Problem::new(
        Kind::Mesh,
        format!(
            "this node has no tunnel to node {}: its subnet {subnet} is not in this node's pool {pool}",
            tables.host_name(node)
        ),
        "start the services agents of all nodes with the same --default-addr-pool (/etc/default/gossipd-services)",
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::collections::BTreeSet;

    use gossipd::record::NodeId;

    use super::*;

    #[test]
    fn routes_inside_and_around_the_pool_overlap_it_unless_they_are_wide() {
        let pool = "10.210.0.0/16".parse().unwrap();
        let overlaps = |route: &str| Overlaps::find(pool, [route.parse().unwrap()]).finding(pool).is_some();
        assert_eq!(["10.210.0.0/16", "10.210.7.9/32", "10.208.0.0/12"].map(overlaps), [true; 3]);
        assert_eq!(["10.0.0.0/8", "8.0.0.0/6", "10.211.0.0/16", "10.130.0.0/24"].map(overlaps), [false; 4]);
    }

    #[test]
    fn new_claim_avoids_the_routes_of_the_machine_if_it_can() {
        let pool: Pool = "10.210.0.0/22".parse().unwrap();
        let claim = |n, routes: &[&str]| {
            let overlaps = Overlaps::find(pool, routes.iter().map(|route| route.parse().unwrap()));
            pool.free(NodeId::from_bytes([n; 16]), &BTreeSet::new(), &BTreeSet::new(), |subnet| overlaps.have(subnet))
                .unwrap()
                .to_string()
        };
        for n in 0..20 {
            assert_eq!(claim(n, &["10.210.0.0/23", "10.210.3.77/32"]), "10.210.2.0/24");
            assert_eq!(claim(n, &["10.210.0.0/16"]), claim(n, &[]));
        }
    }
}
