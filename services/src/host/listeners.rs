//! Sockets on which processes of this machine listen. The agent leaves them alone: a published port never takes the traffic of another
//! program.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context as _, Result};
use gossipd::record::network::Protocol;
use gossipd_core::listeners::{Listener, Listeners};

use crate::model::net::PublishedPort;

/// The sockets of processes that take IPv4.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Listening {
    /// Ports with a socket for all addresses.
    pub(crate) ports: BTreeSet<PublishedPort>,
    /// Sockets for one address. Loopback addresses count: packets from outside do not reach them, but those of this machine do.
    pub(crate) addresses: BTreeSet<(Ipv4Addr, PublishedPort)>,
}

/// A listener that takes IPv4.
struct Socket {
    address: Ipv4Addr,
    port: PublishedPort,
    inode: u32,
}

fn sockets(protocols: &[Protocol]) -> Result<Vec<Socket>> {
    let mut found = Vec::new();
    for &protocol in protocols {
        let missing = || format!("the kernel does not list its listeners (module {protocol}_diag)");
        for &Listener { port, ip, inode } in Listeners::read(protocol).with_context(missing)?.iter() {
            if let IpAddr::V4(address) = ip {
                found.push(Socket { address, port: (protocol, port), inode });
            }
        }
    }
    Ok(found)
}

/// The present sockets.
///
/// # Errors
/// The kernel does not tell.
pub(crate) fn read() -> Result<Listening> {
    let mut listening = Listening::default();
    for Socket { address, port, .. } in sockets(&[Protocol::Tcp, Protocol::Udp])? {
        if address.is_unspecified() {
            listening.ports.insert(port);
        } else {
            listening.addresses.insert((address, port));
        }
    }
    Ok(listening)
}

/// The ports among [`Listening::ports`] on which only these processes listen.
///
/// # Errors
/// As [`read`].
pub(crate) fn read_ports_of(pids: &BTreeSet<i32>) -> Result<BTreeSet<PublishedPort>> {
    let sockets = sockets(&[Protocol::Tcp, Protocol::Udp])?;
    let files = pids.iter().filter_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")).ok()).flatten().flatten();
    let links: BTreeSet<_> = files.filter_map(|file| fs::read_link(file.path()).ok()).collect();

    // One owner is enough: a server that forks shares its socket with children that are younger than the list of processes.
    let mut own = BTreeSet::new();
    let mut foreign = BTreeSet::new();
    for Socket { port, inode, .. } in sockets.into_iter().filter(|socket| socket.address.is_unspecified()) {
        if links.contains(std::path::Path::new(&format!("socket:[{inode}]"))) {
            own.insert(port);
        } else {
            foreign.insert(port);
        }
    }
    Ok(&own - &foreign)
}

/// The TCP ports of the calling thread's network namespace that take IPv4 from other machines.
///
/// # Errors
/// As [`read`].
pub(crate) fn read_tcp_ports() -> Result<BTreeSet<u16>> {
    let sockets = sockets(&[Protocol::Tcp])?;
    Ok(tcp(sockets.iter().filter(|socket| !socket.address.is_loopback()).map(|socket| &socket.port)))
}

/// The numbers of the TCP ports among these.
pub(crate) fn tcp<'a>(ports: impl IntoIterator<Item = &'a PublishedPort>) -> BTreeSet<u16> {
    ports.into_iter().filter(|(protocol, _)| *protocol == Protocol::Tcp).map(|(_, number)| *number).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::net::{TcpListener, UdpSocket};

    use super::*;

    #[test]
    fn only_a_socket_for_all_addresses_takes_a_port_and_other_machines_reach_none_on_loopback() {
        let servers = ["0.0.0.0:0", "127.0.0.8:0"].map(|addr| TcpListener::bind(addr).unwrap());
        let [all, local] = servers.each_ref().map(|server| (Protocol::Tcp, server.local_addr().unwrap().port()));
        let datagrams = UdpSocket::bind("0.0.0.0:0").unwrap();
        let udp = (Protocol::Udp, datagrams.local_addr().unwrap().port());

        let found = read().unwrap();
        assert_eq!([all, udp, local].map(|port| found.ports.contains(&port)), [true, true, false]);
        assert!(found.addresses.contains(&([127, 0, 0, 8].into(), local)));
        let reached = read_tcp_ports().unwrap();
        assert_eq!([all, local].map(|(_, port)| reached.contains(&port)), [true, false]);
    }

    #[test]
    fn port_belongs_to_processes_only_if_they_hold_each_of_its_sockets() {
        let server = TcpListener::bind("0.0.0.0:0").unwrap();
        let port = (Protocol::Tcp, server.local_addr().unwrap().port());
        let me = i32::try_from(std::process::id()).unwrap();
        assert!(read_ports_of(&[me].into()).unwrap().contains(&port));
        assert!(!read_ports_of(&[i32::MAX].into()).unwrap().contains(&port));
    }
}
