//! The address from which the packets of the tunnel leave this machine, and their largest size.
//!
//! Behind a 1:1 NAT, as at AWS, GCE and Azure, no interface has the address under which other nodes know this node. The kernel sends no
//! packet from such an address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

use anyhow::Result;

use crate::host::tools::rows;

/// The largest packet on the internet. An interface behind a NAT may take larger packets, for its private network.
const INTERNET_MTU: u64 = 1_500;

/// The addresses of gossipd.
#[derive(Debug, Clone, Copy)]
pub(super) struct Daemon {
    pub(super) advertised: IpAddr,
    pub(super) listening: IpAddr,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Underlay {
    /// Unspecified: the kernel chooses by the route of each packet.
    pub(super) source: IpAddr,
    pub(super) mtu: u64,
}

impl Underlay {
    /// `known`: the address to which other nodes send.
    ///
    /// # Errors
    /// `ip` fails.
    pub(super) fn find(known: IpAddr, daemon: Option<Daemon>) -> Result<Self> {
        Self::choose(known, daemon, source_towards(known), |address| {
            let links = rows(&format!("ip -j addr show to {address}"))?;
            Ok(links.iter().filter_map(|link| link.get("mtu")?.as_u64()).min())
        })
    }

    /// An address may also be missing for a moment only, so the result has to work when the address is back.
    ///
    /// `routed`: the source address of the route to `known`. `mtu`: that of the interface with an address, if there is such an interface.
    fn choose(
        known: IpAddr,
        daemon: Option<Daemon>,
        routed: Option<IpAddr>,
        mtu: impl Fn(IpAddr) -> Result<Option<u64>>,
    ) -> Result<Self> {
        if let Some(mtu) = mtu(known)? {
            return Ok(Self { source: known, mtu });
        }
        let behind = daemon.filter(|daemon| daemon.advertised == known).map(|daemon| daemon.listening);
        let behind = behind.filter(|address| address.is_ipv4() == known.is_ipv4() && !address.is_unspecified());
        let mtu = behind.or(routed).map(mtu).transpose()?.flatten().unwrap_or(INTERNET_MTU);
        Ok(Self { source: behind.unwrap_or_else(|| unspecified(known)), mtu: mtu.min(INTERNET_MTU) })
    }
}

fn unspecified(family: IpAddr) -> IpAddr {
    if family.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() }
}

/// The source address that the kernel chooses for a target. No packet is sent.
fn source_towards(target: IpAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((unspecified(target), 0)).ok()?;
    socket.connect((target, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn address_that_no_interface_has_is_replaced_by_the_address_behind_the_nat() {
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let links = [("10.0.0.1", 9_001), ("10.0.1.1", 1_460)];
        let mtu = |address| Ok(links.iter().find(|(own, _)| ip(own) == address).map(|(_, mtu)| *mtu));
        for (known, advertised, listening, source, expected) in [
            ("10.0.0.1", "10.0.1.1", "10.0.1.1", "10.0.0.1", 9_001),
            ("203.0.113.7", "203.0.113.7", "10.0.0.1", "10.0.0.1", 1_500),
            ("203.0.113.7", "203.0.113.7", "0.0.0.0", "0.0.0.0", 1_460),
            // Its interface has lost the address for a moment.
            ("10.0.9.9", "10.0.9.9", "10.0.9.9", "10.0.9.9", 1_500),
            ("10.0.9.9", "10.0.0.1", "10.0.0.1", "0.0.0.0", 1_460),
        ] {
            let daemon = Daemon { advertised: ip(advertised), listening: ip(listening) };
            let found = Underlay::choose(ip(known), Some(daemon), Some(ip("10.0.1.1")), mtu).unwrap();
            assert_eq!(found, Underlay { source: ip(source), mtu: expected }, "{known} {daemon:?}");
        }
    }
}
