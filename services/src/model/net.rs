//! Overlay subnets: each node has one /24 of the address pool.
//!
//! A node claims a subnet with an endpoint in the network `ingress`: the task `gateway`, with the subnet's first address.
//! Two nodes that do not know each other yet may claim the same subnet. gossipd reports that as a conflict, and all nodes name the same
//! owner. The other node then claims the next free subnet.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use gossipd::record::NodeId;
use gossipd::record::network::{Cidr, Protocol};

/// Prefix length of a subnet.
const SUBNET_PREFIX: u8 = 24;
/// The default for the UDP port of the tunnels.
pub(crate) const DATA_PATH_PORT: u16 = 4789;

/// Protocol and number of a published port.
pub(crate) type PublishedPort = (Protocol, u16);

/// Ports that no task can take over: the way into the machine, and gossipd's own.
pub(crate) const RESERVED: [PublishedPort; 3] = [(Protocol::Tcp, 22), (Protocol::Tcp, 7946), (Protocol::Udp, 7946)];

/// An address, if it is one of IPv4: all that containers have.
pub(crate) const fn only_v4(address: IpAddr) -> Option<Ipv4Addr> {
    if let IpAddr::V4(address) = address { Some(address) } else { None }
}

/// The addresses for all overlay subnets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Pool {
    first: u32,
    prefix: u8,
}

impl FromStr for Pool {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split_once('/').and_then(|(addr, prefix)| Some((addr.parse().ok()?, prefix.parse().ok()?)));
        let (addr, prefix): (Ipv4Addr, u8) = parts.ok_or("expected an IPv4 subnet such as 10.210.0.0/16")?;
        if !(8..=23).contains(&prefix) {
            return Err("expected a prefix length of 8 to 23: each node gets a /24".to_owned());
        }
        let first = addr.to_bits();
        if first.trailing_zeros() < u32::from(32 - prefix) {
            let mask = u32::MAX << (32 - prefix);
            return Err(format!(
                "this is not the first address of the subnet: {}/{prefix}",
                Ipv4Addr::from_bits(first & mask)
            ));
        }
        Ok(Self { first, prefix })
    }
}

impl fmt::Display for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", Ipv4Addr::from_bits(self.first), self.prefix)
    }
}

impl Pool {
    /// For virtual addresses, unless the agent is told another one.
    pub(crate) const VIRTUAL: Self = Self { first: Ipv4Addr::new(10, 211, 0, 0).to_bits(), prefix: 16 };
    /// The default for the subnets of nodes.
    pub(crate) const TASKS: Self = Self { first: Ipv4Addr::new(10, 210, 0, 0).to_bits(), prefix: 16 };

    pub(crate) const fn first(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.first)
    }

    /// Number of subnets.
    const fn len(self) -> u32 {
        1 << (SUBNET_PREFIX - self.prefix)
    }

    /// All addresses but the first and the last one of each /24, from a place on that depends on `start`.
    pub(crate) fn addresses(self, start: u64) -> impl Iterator<Item = Ipv4Addr> {
        let count = self.len() << 8;
        let start = u32::try_from(start % u64::from(count)).unwrap_or(0);
        let all = (0..count).map(move |n| self.first + (start + n) % count);
        all.filter(|address| !matches!(address & 0xff, 0 | 0xff)).map(Ipv4Addr::from_bits)
    }

    /// The subnet with this address, if it is in the pool.
    pub(crate) fn subnet_of(self, addr: Ipv4Addr) -> Option<Subnet> {
        let is_inside = (addr.to_bits() ^ self.first) >> (32 - self.prefix) == 0;
        is_inside.then_some(Subnet(addr.to_bits() & !0xff))
    }

    /// A free subnet for a node. Subnets that are to be avoided come last. None: all are taken.
    ///
    /// `rivals`: the nodes that may claim a subnet at the same time. Each node lets the rivals with lower ids choose first, so nodes that
    /// know each other choose different subnets, without a message.
    pub(crate) fn free(
        self,
        node: NodeId,
        rivals: &BTreeSet<NodeId>,
        taken: &BTreeSet<Subnet>,
        avoids: impl Fn(Subnet) -> bool,
    ) -> Option<Subnet> {
        let untaken = (0..self.len()).map(|n| self.nth(n)).filter(|subnet| !taken.contains(subnet));
        let (avoided, good): (BTreeSet<_>, _) = untaken.partition(|subnet| avoids(*subnet));
        let mut free = if good.is_empty() { avoided } else { good };
        let without_rivals = self.choice(node, &free);
        for rival in rivals.range(..node) {
            let Some(subnet) = self.choice(*rival, &free) else { break };
            free.remove(&subnet);
        }
        // A rival may never run an agent, so it must not keep this node from a subnet.
        self.choice(node, &free).or(without_rivals)
    }

    /// The search starts at a place that depends on the node, so that nodes that do not know each other seldom choose the same subnet.
    fn choice(self, node: NodeId, free: &BTreeSet<Subnet>) -> Option<Subnet> {
        let hash = node.as_bytes().iter().fold(0_u32, |sum, byte| sum.wrapping_mul(31).wrapping_add(u32::from(*byte)));
        free.range(self.nth(hash % self.len())..).next().or(free.first()).copied()
    }

    fn nth(self, n: u32) -> Subnet {
        Subnet(self.first + (n << 8))
    }
}

/// That of the interfaces of containers.
pub(crate) const CONTAINER_MTU: u64 = 1_500;

/// The subnet of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subnet(u32);

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{SUBNET_PREFIX}", Ipv4Addr::from_bits(self.0))
    }
}

impl Subnet {
    #[cfg(test)]
    pub(crate) const EXAMPLE: Self = Self(Ipv4Addr::new(10, 210, 1, 0).to_bits());

    /// The subnet that a node claims with this address of its gateway.
    pub(crate) fn of_gateway(gateway: Cidr) -> Option<Self> {
        let subnet = Self(only_v4(gateway.addr)?.to_bits() & !0xff);
        (gateway.addr == subnet.gateway() && gateway.prefix == SUBNET_PREFIX).then_some(subnet)
    }

    /// The address with this last number.
    pub(crate) const fn address(self, number: u8) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.0 + number as u32)
    }

    /// Whether it has this address, of any family.
    pub(crate) fn has(self, address: IpAddr) -> bool {
        only_v4(address).is_some_and(|address| self.contains(address))
    }

    /// The address of the node's tunnel device. Other nodes use it as next hop.
    pub(crate) const fn tunnel(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.0)
    }

    /// The address of the node's bridge: the default gateway of its tasks.
    pub(crate) const fn gateway(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.0 + 1)
    }

    /// A number that no other subnet of the pool has.
    pub(crate) const fn number(self) -> u32 {
        self.0 >> 8 & 0xffff
    }

    /// The hardware address of the tunnel device. All nodes can compute it.
    pub(crate) fn mac(self) -> String {
        let [a, b, c, _] = self.0.to_be_bytes();
        format!("02:67:64:{a:02x}:{b:02x}:{c:02x}")
    }

    pub(crate) const fn contains(self, addr: Ipv4Addr) -> bool {
        addr.to_bits() & !0xff == self.0
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn pool_that_cannot_be_divided_is_refused_with_the_remedy() {
        for (text, error) in [
            ("10.210.0.0", "expected an IPv4 subnet such as 10.210.0.0/16"),
            ("10.210.0.0/24", "expected a prefix length of 8 to 23: each node gets a /24"),
            ("10.210.1.0/16", "this is not the first address of the subnet: 10.210.0.0/16"),
        ] {
            assert_eq!(text.parse::<Pool>().unwrap_err(), error);
        }
    }

    #[test]
    fn node_gets_a_free_subnet_until_all_are_taken_however_many_members_have_none() {
        let pool: Pool = "10.210.0.0/22".parse().unwrap();
        let mut taken = BTreeSet::new();
        let node = NodeId::from_bytes([7; 16]);
        let rivals = (0..20).map(|n| NodeId::from_bytes([n; 16])).collect();
        while let Some(subnet) = pool.free(node, &rivals, &taken, |_| false) {
            assert_eq!(pool.subnet_of(subnet.gateway()), Some(subnet));
            assert!(taken.insert(subnet));
        }
        let texts: Vec<_> = taken.iter().map(ToString::to_string).collect();
        assert_eq!(texts, ["10.210.0.0/24", "10.210.1.0/24", "10.210.2.0/24", "10.210.3.0/24"]);
        assert_eq!(pool.subnet_of([10, 210, 4, 1].into()), None);
    }

    #[test]
    fn nodes_that_know_each_other_choose_different_subnets_whichever_claims_have_arrived() {
        let pool: Pool = "10.210.0.0/20".parse().unwrap();
        for seed in 0..200 {
            let mut random = crate::random::numbers(seed);
            let nodes: Vec<_> = (0..12)
                .map(|_| NodeId::from_bytes(std::array::from_fn(|_| u8::try_from(random(256)).unwrap())))
                .collect();
            let avoids = |subnet| seed % 2 == 0 && subnet < pool.nth(4);
            let mut claims = Vec::<(NodeId, Subnet)>::new();
            for node in &nodes {
                let (heard, taken): (BTreeSet<_>, _) = claims.iter().copied().filter(|_| random(2) == 0).unzip();
                let rivals = nodes.iter().copied().filter(|rival| !heard.contains(rival)).collect();
                let subnet = pool.free(*node, &rivals, &taken, avoids).unwrap();
                assert!(!avoids(subnet) && claims.iter().all(|(_, other)| *other != subnet), "seed {seed}");
                claims.push((*node, subnet));
            }
        }
    }
}
