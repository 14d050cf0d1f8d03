//! WireGuard, with one peer for each other node: the tunnel device with `--encrypted`, or else a device inside the tunnel.
//!
//! On a kernel without WireGuard the program `wireguard-go` provides the device, if it is installed. [`keys`](super::keys) has the keys.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use anyhow::{Context as _, Result};
use wireguard_uapi::{DeviceInterface, WgSocket, get, set, xplatform};

use super::config::{NetworkConfig, SECURE};
use super::device::{Device, Kind};
use super::keys::{self, Key};
use crate::host::tools::run_line;

/// A device that exists for a moment only.
const TRIAL: &str = "gossipdwg9";
/// A peer ignores the handshakes of a node whose clock has gone back. With keepalives, that peer begins a handshake itself within four
/// minutes, also without traffic and without its agent.
const KEEPALIVE_S: u16 = 25;

#[derive(Debug, Clone, PartialEq, Eq)]
struct Peer {
    endpoint: Option<SocketAddr>,
    /// Subnets, each as its first address and its prefix length.
    allowed: Vec<(IpAddr, u8)>,
    keepalive_s: u16,
}

/// What to change of a device. Peers that it does not name keep their sessions.
#[derive(Default)]
struct Change {
    private_key: Option<Key>,
    port: Option<u16>,
    /// None: the peer goes.
    peers: BTreeMap<Key, Option<Peer>>,
}

/// Whether this machine could have such a device.
pub(super) fn is_possible() -> bool {
    let add = || {
        // An earlier agent may have left the device.
        let _ = run_line(&format!("ip link add {TRIAL} type wireguard"));
        run_line(&format!("ip link del {TRIAL}"))
    };
    exists(SECURE).unwrap_or(true) || run_line("wireguard-go --version").is_ok() || add().is_ok()
}

/// Whether a device of this module has the name.
pub(super) fn exists(link: &str) -> Result<bool> {
    Ok(Device::read(link)?.is_some_and(|device| matches!(device.kind, Kind::WireGuard | Kind::Tun)))
}

/// Whether `wireguard-go` provides a device.
pub(super) fn is_in_userspace(link: &str) -> Result<bool> {
    Ok(Device::read(link)?.is_some_and(|device| device.kind == Kind::Tun))
}

/// Creates a device without a key.
///
/// # Errors
/// Neither the kernel nor `wireguard-go` provides one.
pub(super) fn create(link: &str) -> Result<()> {
    // A VXLAN device, or none.
    let _ = run_line(&format!("ip link del {link}"));
    run_line(&format!("ip link add {link} type wireguard"))
        .or_else(|error| run_line(&format!("wireguard-go {link}")).map_err(|_| error))
        .context("encryption needs a kernel with WireGuard, or the package wireguard-go")
        .map(drop)
}

/// Deletes a device, if it is one of this module.
///
/// # Errors
/// `ip` fails.
pub(super) fn remove(link: &str) -> Result<()> {
    if exists(link)? { run_line(&format!("ip link del {link}")).map(drop) } else { Ok(()) }
}

/// None: the device has no key yet.
///
/// # Errors
/// The device does not answer.
pub(super) fn private_key(link: &str) -> Result<Option<Key>> {
    Ok(read(link)?.private_key)
}

/// # Errors
/// The device refuses it.
pub(super) fn set_private_key(link: &str, key: &Key) -> Result<()> {
    write(link, &Change { private_key: Some(*key), ..Change::default() })
}

/// Makes the other nodes of the configuration the peers of a device.
///
/// # Errors
/// The device does not answer, or refuses the change.
pub(super) fn set_peers(config: &NetworkConfig, link: &str) -> Result<()> {
    let device = read(link)?;
    let present = device.peers.iter().map(|peer| {
        let allowed = peer.allowed_ips.iter().map(|subnet| (subnet.ipaddr, subnet.cidr_mask)).collect();
        (peer.public_key, Peer { endpoint: peer.endpoint, allowed, keepalive_s: peer.persistent_keepalive_interval })
    });
    let peers = difference(&present.collect(), peers(config, link));
    // `wireguard-go` closes its sockets whenever it is told a port.
    let port = Some(port(config, link)).filter(|port| *port != device.listen_port);
    if port.is_none() && peers.is_empty() { Ok(()) } else { write(link, &Change { private_key: None, port, peers }) }
}

/// The overhead of the tunnel in bytes, which the MTU has to leave.
pub(super) const fn overhead(is_v4: bool) -> u64 {
    if is_v4 { 60 } else { 80 }
}

fn port(config: &NetworkConfig, link: &str) -> u16 {
    if link == SECURE { config.secure_port() } else { config.data_path_port }
}

/// The peers that a device should have.
fn peers(config: &NetworkConfig, link: &str) -> BTreeMap<Key, Peer> {
    let mut peers = BTreeMap::new();
    for (subnet, remote) in &config.remotes {
        let (key, address) =
            if link == SECURE { (&remote.inner_key, subnet.tunnel().into()) } else { (&remote.key, remote.address) };
        let Some(key) = key.as_deref().and_then(keys::parse) else { continue };
        let endpoint = Some(SocketAddr::new(address, port(config, link)));
        let allowed = vec![(subnet.tunnel().into(), 24)];
        // Of two nodes that claim one key, the second gets no tunnel.
        peers.entry(key).or_insert(Peer { endpoint, allowed, keepalive_s: KEEPALIVE_S });
    }
    peers
}

fn difference(present: &BTreeMap<Key, Peer>, wanted: BTreeMap<Key, Peer>) -> BTreeMap<Key, Option<Peer>> {
    let gone = Vec::from_iter(present.keys().filter(|key| !wanted.contains_key(*key)).map(|key| (*key, None)));
    let new = wanted.into_iter().filter(|(key, peer)| present.get(key) != Some(peer));
    new.map(|(key, peer)| (key, Some(peer))).chain(gone).collect()
}

fn userspace(link: &str) -> xplatform::Client<String> {
    xplatform::Client::create(format!("/var/run/wireguard/{link}.sock"))
}

fn read(link: &str) -> Result<get::Device> {
    let read = || -> Result<_> {
        if is_in_userspace(link)? {
            return Ok(userspace(link).get()?);
        }
        Ok(WgSocket::connect()?.get_device(DeviceInterface::from_name(link))?)
    };
    read().with_context(|| format!("cannot read the WireGuard device {link}"))
}

fn write(link: &str, change: &Change) -> Result<()> {
    let written = if is_in_userspace(link)? { write_to_userspace(link, change) } else { write_to_kernel(link, change) };
    written.with_context(|| format!("cannot configure the WireGuard device {link}"))
}

fn write_to_kernel(link: &str, Change { private_key, port, peers }: &Change) -> Result<()> {
    let mut device = set::Device::from_ifname(link);
    device.private_key = private_key.as_ref();
    device.listen_port = *port;
    for (key, peer) in peers {
        let named = set::Peer::from_public_key(key);
        device.peers.push(match peer {
            None => named.flags(vec![set::WgPeerF::RemoveMe]),
            Some(Peer { endpoint, allowed, keepalive_s }) => {
                let allowed =
                    allowed.iter().map(|(ipaddr, prefix)| set::AllowedIp { ipaddr, cidr_mask: Some(*prefix) });
                set::Peer { endpoint: endpoint.as_ref(), ..named }
                    .flags(vec![set::WgPeerF::ReplaceAllowedIps])
                    .allowed_ips(allowed.collect())
                    .persistent_keepalive_interval(*keepalive_s)
            }
        });
    }
    Ok(WgSocket::connect()?.set_device(device)?)
}

fn write_to_userspace(link: &str, Change { private_key, port, peers }: &Change) -> Result<()> {
    use xplatform::set::{AllowedIp, Device, Peer as Entry};
    let mut device = Device { private_key: *private_key, listen_port: *port, ..Device::default() };
    for (key, peer) in peers {
        let named = Entry::from_public_key(*key);
        device.peers.push(match peer {
            None => named.remove(true),
            Some(Peer { endpoint, allowed, keepalive_s }) => {
                let allowed = allowed.iter().map(|&(ipaddr, cidr_mask)| AllowedIp { ipaddr, cidr_mask });
                Entry { endpoint: *endpoint, ..named }
                    .replace_allowed_ips(true)
                    .allowed_ips(allowed.collect())
                    .persistent_keepalive_interval(*keepalive_s)
            }
        });
    }
    Ok(userspace(link).set(device)?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;
    use crate::mesh::config::{Remote, TUNNEL};
    use crate::model::net::Pool;

    /// Each node has a number, and a key of one repeated byte.
    fn config(nodes: &[(u8, u8)]) -> NetworkConfig {
        let pool: Pool = "10.210.0.0/16".parse().unwrap();
        let remote = |&(n, key): &(u8, u8)| {
            let key = Some(keys::text(&[key; 32]));
            let remote = Remote { address: [10, 130, 0, n].into(), inner_key: key.clone(), key, keeps_clients: true };
            (pool.subnet_of([10, 210, n, 0].into()).unwrap(), remote)
        };
        NetworkConfig { remotes: nodes.iter().map(remote).collect(), data_path_port: 4789, ..NetworkConfig::default() }
    }

    #[test]
    fn each_other_node_with_its_own_key_is_a_peer_with_its_subnet() {
        for (link, endpoint) in [(TUNNEL, "10.130.0.2:4789"), (SECURE, "10.210.2.0:4791")] {
            let allowed = vec![([10, 210, 2, 0].into(), 24)];
            let peer = Peer { endpoint: endpoint.parse().ok(), allowed, keepalive_s: KEEPALIVE_S };
            assert_eq!(peers(&config(&[(2, 7), (3, 7)]), link), [([7; 32], peer)].into());
        }
    }

    #[test]
    fn only_peers_that_differ_are_written() {
        let [before, after] =
            [[(2, 2), (3, 3), (4, 4)], [(2, 2), (9, 3), (4, 5)]].map(|nodes| peers(&config(&nodes), SECURE));
        let changed = difference(&before, after).into_iter().map(|([key, ..], peer)| (key, peer.is_some()));
        assert_eq!(Vec::from_iter(changed), [(3, true), (4, false), (5, true)]);
    }
}
