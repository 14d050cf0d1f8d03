//! The address from which the packets of the tunnel leave this machine, and their largest size.
//!
//! Behind a 1:1 NAT, as at AWS, GCE and Azure, no interface has the address under which other nodes know this node. The kernel sends no
//! packet from such an address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use anyhow::Result;

use crate::tools::rows;

/// The largest packet on the internet. An interface behind a NAT may take larger packets, for its private network.
const INTERNET_MTU: u64 = 1_500;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Underlay {
    pub(super) source: IpAddr,
    pub(super) mtu: u64,
}

impl Underlay {
    /// `known`: the address to which other nodes send. `listening`: the address on which gossipd listens.
    ///
    /// # Errors
    /// `ip` fails.
    pub(super) fn find(known: IpAddr, listening: Option<IpAddr>) -> Result<Self> {
        Self::choose(known, listening.into_iter().chain(source_towards(known)), |address| {
            let links = rows(&format!("ip -j addr show to {address}"))?;
            Ok(links.iter().filter_map(|link| link.get("mtu")?.as_u64()).min())
        })
    }

    /// `others`: what a NAT may translate to `known`. `mtu`: that of the interface with an address, if there is such an interface.
    fn choose(
        known: IpAddr,
        others: impl IntoIterator<Item = IpAddr>,
        mtu: impl Fn(IpAddr) -> Result<Option<u64>>,
    ) -> Result<Self> {
        if let Some(mtu) = mtu(known)? {
            return Ok(Self { source: known, mtu });
        }
        for source in others.into_iter().filter(|other| other.is_ipv4() == known.is_ipv4() && !other.is_unspecified()) {
            if let Some(mtu) = mtu(source)? {
                return Ok(Self { source, mtu: mtu.min(INTERNET_MTU) });
            }
        }
        // The address may come back.
        Ok(Self { source: known, mtu: INTERNET_MTU })
    }
}

/// The source address that the kernel chooses for a target. No packet is sent.
fn source_towards(target: IpAddr) -> Option<IpAddr> {
    let any = if target.is_ipv4() { IpAddr::from(Ipv4Addr::UNSPECIFIED) } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((target, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn address_that_no_interface_has_is_replaced_by_one_behind_the_nat() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let links = [("10.0.0.1", 9_001), ("10.0.1.1", 1_460), ("fd00::1", 1_500)];
        let mtu = |address| Ok(links.iter().find(|(own, _)| ip(own) == address).map(|(_, mtu)| *mtu));
        for (known, others, source, expected) in [
            ("10.0.0.1", ["10.0.1.1", "10.0.0.1"], "10.0.0.1", 9_001),
            ("203.0.113.7", ["10.0.1.1", "10.0.0.1"], "10.0.1.1", 1_460),
            ("203.0.113.7", ["0.0.0.0", "10.0.0.1"], "10.0.0.1", 1_500),
            ("203.0.113.7", ["fd00::1", "10.0.9.9"], "203.0.113.7", 1_500),
        ] {
            let found = Underlay::choose(ip(known), others.map(ip), mtu).unwrap();
            assert_eq!(found, Underlay { source: ip(source), mtu: expected }, "{known} {others:?}");
        }
    }
}
