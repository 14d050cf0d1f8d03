//! The finding `neighbour-table`: the kernel keeps an entry for each machine of its subnet that it talks to, and drops packets when its table is full.

use std::net::IpAddr;

use gossipd_core::node::Member;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;

use crate::agent::net::addresses::socket_ip;

/// No machine has a smaller table by default.
const DEFAULT_ENTRIES: usize = 1_024;

/// The members in the subnet of this node, and the size of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Neighbours {
    pub members: usize,
    pub entries_max: usize,
    pub is_ipv6: bool,
}

fn bits(ip: IpAddr) -> u128 {
    match ip {
        IpAddr::V4(ip) => ip.to_bits().into(),
        IpAddr::V6(ip) => ip.to_bits(),
    }
}

/// The mask of the subnet of an address of this machine. `None`: its interface has no neighbours, as a tunnel.
fn mask(own: IpAddr) -> Option<IpAddr> {
    let interface = getifaddrs().ok()?.find(|interface| interface.address.as_ref().and_then(socket_ip) == Some(own))?;
    let has_neighbours = !interface.flags.intersects(InterfaceFlags::IFF_LOOPBACK | InterfaceFlags::IFF_NOARP);
    interface.netmask.as_ref().and_then(socket_ip).filter(|_| has_neighbours)
}

fn count_in(own: IpAddr, mask: IpAddr, addresses: impl Iterator<Item = IpAddr>) -> usize {
    addresses.filter(|other| *other != own && (bits(*other) ^ bits(own)) & bits(mask) == 0).count()
}

const fn family(is_ipv6: bool) -> &'static str {
    if is_ipv6 { "ipv6" } else { "ipv4" }
}

impl Neighbours {
    /// `None`: the cluster is small, or this machine does not tell.
    pub(super) fn of(own: IpAddr, members: &[Member]) -> Option<Self> {
        if members.len() <= DEFAULT_ENTRIES {
            return None;
        }
        let addresses =
            members.iter().filter(|member| member.status.is_up()).map(|member| member.swim.identity.addr.ip());
        let is_ipv6 = own.is_ipv6();
        let limit = std::fs::read_to_string(format!("/proc/sys/net/{}/neigh/default/gc_thresh3", family(is_ipv6)));
        Some(Self {
            members: count_in(own, mask(own)?, addresses),
            entries_max: limit.ok()?.trim().parse().ok()?,
            is_ipv6,
        })
    }

    /// What is wrong, and the remedy; `None` if the table has room.
    pub(super) fn report(self) -> Option<(String, String)> {
        let Self { members, entries_max, is_ipv6 } = self;
        let what = format!(
            "{members} members are in the subnet of this node, and the kernel's table of neighbours holds {entries_max}: it can drop packets to healthy members"
        );
        let (family, size) = (family(is_ipv6), members.saturating_mul(2).next_power_of_two());
        let remedy = format!(
            "run 'sysctl -w net.{family}.neigh.default.gc_thresh3={size}' on each machine, and put that setting into /etc/sysctl.d"
        );
        (members > entries_max).then_some((what, remedy))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn only_other_members_in_the_subnet_count() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let members = ["10.1.0.1", "10.1.255.9", "10.1.0.2", "10.2.0.2"].map(ip);
        assert_eq!(count_in(members[0], ip("255.255.0.0"), members.into_iter()), 2);
        assert_eq!(count_in(ip("fd00::1"), ip("ffff::"), ["fd00::2", "fd01::2"].map(ip).into_iter()), 1);
        assert_eq!(mask(Ipv4Addr::LOCALHOST.into()), None);
    }

    #[test]
    fn table_of_the_advised_size_ends_the_finding() {
        let full = Neighbours { members: 1_500, entries_max: 1_024, is_ipv6: false };
        let (_, remedy) = full.report().unwrap();
        let size = remedy.split_once("net.ipv4.neigh.default.gc_thresh3=").unwrap().1.split_once('\'').unwrap().0;
        assert_eq!(Neighbours { entries_max: size.parse().unwrap(), ..full }.report(), None);
    }
}
