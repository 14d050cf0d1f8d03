//! The links and routes of the overlay: a bridge for the tasks of this node, and one tunnel device.
//!
//! The tunnel device is a VXLAN ([`vxlan`](crate::mesh::vxlan)), or with `--encrypted` a WireGuard device ([`wireguard`]). WireGuard refuses packets
//! with the address of a client, so these have a VXLAN inside it. Without that option, both are inside the VXLAN ([`secure_link`](super::secure_link)).
//! Each other node has one route, and in a VXLAN also one forwarding entry and
//! one neighbour. They follow from its subnet and its address, so a task that starts or
//! stops changes nothing here.
//!
//! [`Entries::read`] returns what the kernel has, and [`difference`] the commands that make it what it should have.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use gossipd::record::network::Cidr;
use serde_json::Value;

use super::config::{BRIDGE, CLIENTS, NetworkConfig, Remote, SECURE, TUNNEL};
use super::device::Device;
use super::underlay::Underlay;
use super::vxlan::Vxlan;
use super::wireguard;
use crate::host::tools::{batch, field, rows, run_line};
use crate::model::net::{Pool, Subnet};

/// Addresses of this machine that other nodes are told, at most.
const ADDRESSES_MAX: usize = 100;
/// Bytes of the headers that VXLAN puts in front of a packet, over IPv4.
const VXLAN_OVERHEAD: u64 = 50;
/// QUIC sends packets of this size with don't-fragment, and fails on a path that takes only smaller ones.
const CLIENT_PACKET_BYTES: u64 = 1_280;
/// Marks the routes of this agent.
pub(super) const ROUTE_PROTOCOL: &str = "210";

/// Forwarding entries, neighbours and routes on a tunnel device: the key and the target of each. Without a VXLAN, routes
/// have no next hop.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Entries {
    forwarding: BTreeMap<String, String>,
    neighbours: BTreeMap<String, String>,
    routes: BTreeMap<String, String>,
}

impl Entries {
    /// What the configuration needs on a device.
    fn wanted(config: &NetworkConfig, link: &str) -> Self {
        let mut wanted = Self::default();
        let is_vxlan = config.clients_links().contains(&link);
        for (subnet, Remote { address, inner_key, .. }) in &config.remotes {
            let via = subnet.tunnel().to_string();
            let is_secured = config.secured.contains(subnet);
            if link == SECURE && is_secured {
                wanted.routes.insert(subnet.to_string(), String::new());
            }
            if is_vxlan {
                let to = match link {
                    CLIENTS if config.is_encrypted => via.clone(),
                    // The address of the tunnel is the end of the WireGuard device itself.
                    CLIENTS => subnet.gateway().to_string(),
                    _ => address.to_string(),
                };
                wanted.forwarding.insert(subnet.mac(), to);
                wanted.neighbours.insert(via.clone(), subnet.mac());
            }
            if link == TUNNEL && inner_key.is_some() {
                // The other end of the device inside.
                wanted.routes.insert(via.clone(), via.clone());
            }
            if link == TUNNEL && !is_secured {
                wanted.routes.insert(subnet.to_string(), if is_vxlan { via } else { String::new() });
            }
        }
        wanted
    }

    /// What the kernel has on a device.
    ///
    /// # Errors
    /// `ip` or `bridge` fails.
    fn read(link: &str) -> Result<Self> {
        let table =
            |line: &str, key: &str, value: &str, is_own: fn(&Value) -> bool| -> Result<BTreeMap<String, String>> {
                let rows = rows(line)?;
                let own = rows.iter().filter(|row| is_own(row));
                let text = |row, key| field(row, key).map(str::to_owned);
                Ok(own.filter_map(|row| Some((text(row, key)?, text(row, value).unwrap_or_default()))).collect())
            };
        let is_permanent = |row: &Value| field(row, "state") == Some("permanent");
        Ok(Self {
            forwarding: table(&format!("bridge -j fdb show dev {link}"), "mac", "dst", is_permanent)?,
            neighbours: table(&format!("ip -j neigh show dev {link} nud permanent"), "dst", "lladdr", |_| true)?,
            routes: table(&format!("ip -j route show dev {link} proto {ROUTE_PROTOCOL}"), "dst", "gateway", |_| true)?,
        })
    }
}

/// The lines that lead from some entries to others: `del` for what goes, then `set` for what is new or has another target.
pub(super) fn lines(
    have: &BTreeMap<String, String>,
    want: &BTreeMap<String, String>,
    del: &dyn Fn(&str, &str) -> String,
    set: &dyn Fn(&str, &str) -> String,
) -> Vec<String> {
    let gone = have.iter().filter(|(key, _)| !want.contains_key(*key)).map(|(key, to)| del(key, to));
    let new = want.iter().filter(|(key, to)| have.get(*key) != Some(to)).map(|(key, to)| set(key, to));
    gone.chain(new).collect()
}

/// The lines for `bridge -batch` and `ip -batch` that lead from one state of a device to the other.
fn difference(link: &str, have: &Entries, want: &Entries) -> [Vec<String>; 2] {
    let forwarding = lines(
        &have.forwarding,
        &want.forwarding,
        &|mac, to| format!("fdb del {mac} dev {link} dst {to} self"),
        &|mac, to| format!("fdb replace {mac} dev {link} dst {to} self permanent"),
    );
    // A route needs its neighbour.
    let neighbours =
        lines(&have.neighbours, &want.neighbours, &|addr, _| format!("neigh del {addr} dev {link}"), &|addr, mac| {
            format!("neigh replace {addr} lladdr {mac} dev {link} nud permanent")
        });
    let routes = lines(
        &have.routes,
        &want.routes,
        &|subnet, _| format!("route del {subnet} dev {link} proto {ROUTE_PROTOCOL}"),
        &|subnet, via| {
            let next_hop = if via.is_empty() { String::new() } else { format!(" via {via} onlink") };
            format!("route replace {subnet}{next_hop} dev {link} proto {ROUTE_PROTOCOL}")
        },
    );
    [forwarding, [neighbours, routes].concat()]
}

/// Gives a device the entries that the configuration needs.
///
/// # Errors
/// `ip` or `bridge` fails.
pub(crate) fn ensure_entries(config: &NetworkConfig, link: &str) -> Result<()> {
    let (mut have, want) = (Entries::read(link)?, Entries::wanted(config, link));
    // A route that moves is replaced by that of the other device, so no packet is lost.
    let routed: BTreeSet<_> = config.remotes.keys().map(ToString::to_string).collect();
    have.routes.retain(|to, _| want.routes.contains_key(to) || !routed.contains(to));
    let [bridge, ip] = difference(link, &have, &want);
    batch("bridge", &bridge).and(batch("ip", &ip))
}

/// Sets the only address of a link.
fn set_address(link: &str, address: &str) -> Result<()> {
    let links = rows(&format!("ip -j -4 addr show dev {link}"))?;
    let infos = links.first().and_then(|link| link.get("addr_info")).and_then(Value::as_array);
    let text = |info: &Value| Some(format!("{}/{}", field(info, "local")?, info.get("prefixlen")?));
    let found: Vec<_> = infos.into_iter().flatten().filter_map(text).collect();
    for old in found.iter().filter(|old| *old != address) {
        run_line(&format!("ip addr del {old} dev {link}"))?;
    }
    if !found.iter().any(|old| old == address) {
        run_line(&format!("ip addr add {address} dev {link}"))?;
    }
    Ok(())
}

/// All IPv4 addresses of this machine that a client elsewhere may have, with commas between them: not those of Docker's networks.
///
/// # Errors
/// `ip` fails.
pub(crate) fn host_addresses() -> Result<String> {
    let is_of_docker = |link: &str| link == "docker0" || link == "docker_gwbridge" || link.starts_with("br-");
    let links = rows("ip -j -4 addr show scope global")?;
    let links = links.iter().filter(|link| {
        let name = field(link, "ifname").unwrap_or_default();
        ![BRIDGE, CLIENTS, SECURE, TUNNEL].contains(&name) && !is_of_docker(name)
    });
    let infos = links.filter_map(|link| link.get("addr_info")?.as_array()).flatten();
    let addresses: BTreeSet<_> = infos.filter_map(|info| field(info, "local")).take(ADDRESSES_MAX).collect();
    Ok(addresses.into_iter().collect::<Vec<_>>().join(","))
}

/// The IPv4 routes of other programs, without default routes.
///
/// # Errors
/// `ip` fails.
pub(crate) fn foreign_routes() -> Result<Vec<Cidr>> {
    let is_foreign =
        |row: &&Value| !field(row, "dev").is_some_and(|link| [BRIDGE, CLIENTS, SECURE, TUNNEL].contains(&link));
    let subnet = |to: &str| to.parse().or_else(|_| format!("{to}/32").parse()).ok();
    Ok(rows("ip -j -4 route show")?.iter().filter(is_foreign).filter_map(|row| subnet(field(row, "dst")?)).collect())
}

/// The largest packet that fits into the tunnel: that of the interface below it, without the outer headers.
const fn tunnel_mtu(underlay: Underlay, is_encrypted: bool) -> u64 {
    let overhead = match (is_encrypted, underlay.source.is_ipv4()) {
        (true, is_v4) => wireguard::overhead(is_v4),
        (false, true) => VXLAN_OVERHEAD,
        (false, false) => 70,
    };
    underlay.mtu.saturating_sub(overhead)
}

/// Creates or updates the bridge. Returns its hardware address. `fixed`: the result of the last call.
///
/// # Errors
/// `ip` fails.
pub(crate) fn ensure_bridge(subnet: Subnet, fixed: &str) -> Result<String> {
    if Device::read(BRIDGE)?.is_none() {
        run_line(&format!("ip link add {BRIDGE} type bridge"))?;
    }
    let hardware = Device::read(BRIDGE)?.with_context(|| format!("{BRIDGE} was deleted"))?.hardware;
    set_address(BRIDGE, &format!("{}/24", subnet.gateway()))?;
    // Unless it was set, a bridge takes the lowest one of its interfaces, and changes it as they come and go. To set it again
    // would flush the neighbours.
    let address = if hardware == fixed { String::new() } else { format!(" address {hardware}") };
    run_line(&format!("ip link set {BRIDGE}{address} up"))?;
    set_option(BRIDGE, "route_localnet", "1")?;
    Ok(hardware)
}

/// The largest packets of the devices inside a VXLAN tunnel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Mtus {
    /// That of the tunnel itself.
    tunnel: u64,
}

impl Mtus {
    pub(super) fn of(config: &NetworkConfig, underlay: Underlay) -> Self {
        Self { tunnel: tunnel_mtu(underlay, config.is_encrypted).min(config.mtu_max.unwrap_or(u64::MAX)) }
    }

    pub(super) const fn containers(self) -> u64 {
        self.tunnel.saturating_sub(wireguard::overhead(true))
    }

    pub(super) const fn clients(self) -> u64 {
        self.containers().saturating_sub(VXLAN_OVERHEAD)
    }

    pub(super) const fn fit_clients(self) -> bool {
        self.clients() >= CLIENT_PACKET_BYTES
    }

    /// The largest packet that takes each path that this node uses or offers.
    pub(super) fn of_tasks(self, config: &NetworkConfig) -> u64 {
        match (config.is_encrypted, config.has_secure_link) {
            (true, _) => self.tunnel.saturating_sub(VXLAN_OVERHEAD),
            (_, true) if config.encryption.is_offered && self.fit_clients() => self.clients(),
            (_, true) if config.encryption.is_demanded || !config.secured.is_empty() => self.containers(),
            _ => self.tunnel,
        }
    }
}

/// Creates or updates the devices that lead to other nodes; [`Keys`](super::keys::Keys) has created that of WireGuard. A device that fails
/// does not hold back the others.
///
/// # Errors
/// `ip` fails, or a device of another program has the name.
pub(super) fn ensure_tunnels(config: &NetworkConfig, subnet: Subnet, underlay: Underlay) -> Result<()> {
    let mtus = Mtus::of(config, underlay);
    let vxlan = |name, port, local, through| Vxlan { name, id: config.vxlan_id, port, local, through }.ensure(subnet);
    let mut done = Ok(());
    if !config.is_encrypted {
        done = wireguard::remove(TUNNEL).and_then(|()| vxlan(TUNNEL, config.data_path_port, underlay.source, None));
    }
    done = done.and_then(|()| set_up(TUNNEL, subnet, mtus.tunnel));

    let (local, through, mtu) = if config.is_encrypted {
        (subnet.tunnel(), None, mtus.of_tasks(config))
    } else if config.has_secure_link {
        done = done.and(set_up(SECURE, subnet, mtus.containers()));
        (subnet.gateway(), Some(SECURE), mtus.clients())
    } else {
        return done;
    };
    let clients = vxlan(CLIENTS, config.clients_port(), local.into(), through);
    done = done.and(clients.and_then(|()| set_up(CLIENTS, subnet, mtu)));
    for link in config.tunnels() {
        // Packets may come through one, and the route to their source lead to another.
        done = done.and(set_option(link, "rp_filter", "2"));
    }
    done
}

/// Sets up a device through which packets of other nodes come.
fn set_up(link: &str, subnet: Subnet, mtu: u64) -> Result<()> {
    // Without `address`: that would flush the neighbours.
    run_line(&format!("ip link set {link} mtu {mtu} up"))?;
    set_address(link, &format!("{}/32", subnet.tunnel()))?;
    set_option(link, "route_localnet", "1")?;
    // The source of a packet may be the address of a client to which this node has another route, or none: the mark leads to it.
    set_option(link, "src_valid_mark", "1")
}

/// Sets a kernel option of a link. With `route_localnet`, `localhost:PORT` of this node leads to a task, as with Docker. The firewall drops
/// packets for loopback addresses that tasks and other nodes send.
fn set_option(link: &str, name: &str, value: &str) -> Result<()> {
    let path = format!("/proc/sys/net/ipv4/conf/{link}/{name}");
    std::fs::write(&path, value).with_context(|| format!("cannot write {path}"))
}

/// Lets the tasks of this node reach themselves through a published port: their packets come back on the port of the bridge on
/// which they came. Bridges drop such packets by default, if the kernel filters bridged packets, as it does for Docker.
///
/// # Errors
/// The kernel refuses a port. The other ports get the mode all the same.
pub(crate) fn allow_hairpin() -> Result<()> {
    let ports = Device::ports_of(BRIDGE)?.unwrap_or_default();
    ports.iter().filter(|port| !port.has_hairpin).map(Device::set_hairpin).fold(Ok(()), Result::and)
}

/// Removes all links, if they exist.
pub(crate) fn remove() -> Vec<String> {
    let removed =
        [BRIDGE, CLIENTS, SECURE, TUNNEL].into_iter().filter(|link| run_line(&format!("ip link del {link}")).is_ok());
    removed.map(|link| format!("link {link}")).collect()
}

/// The subnet that this machine's bridge has, from an earlier run.
///
/// # Errors
/// `ip` fails.
pub(crate) fn present_subnet(pool: Pool) -> Result<Option<Subnet>> {
    if Device::read(BRIDGE)?.is_none() {
        return Ok(None);
    }
    let links = rows(&format!("ip -j -4 addr show dev {BRIDGE}"))?;
    let address = |link: &Value| field(link.get("addr_info")?.get(0)?, "local")?.parse().ok();
    Ok(links.first().and_then(address).and_then(|address| pool.subnet_of(address)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn only_the_difference_is_changed() {
        let pool: Pool = "10.210.0.0/16".parse().unwrap();
        let subnet = |n| pool.subnet_of([10, 210, n, 0].into()).unwrap();
        let config = |remotes: &[(u8, u8)]| {
            let remotes = remotes
                .iter()
                .map(|(n, host)| {
                    (
                        subnet(*n),
                        Remote { address: [10, 130, 0, *host].into(), key: None, inner_key: None, keeps_clients: true },
                    )
                })
                .collect();
            Entries::wanted(&NetworkConfig { remotes, ..NetworkConfig::default() }, TUNNEL)
        };
        let [bridge, ip] = difference(TUNNEL, &config(&[(2, 2), (3, 3)]), &config(&[(2, 9), (4, 4)]));
        let expected = [
            "fdb del 02:67:64:0a:d2:03 dev gossipdtun0 dst 10.130.0.3 self",
            "fdb replace 02:67:64:0a:d2:02 dev gossipdtun0 dst 10.130.0.9 self permanent",
            "fdb replace 02:67:64:0a:d2:04 dev gossipdtun0 dst 10.130.0.4 self permanent",
        ];
        assert_eq!(bridge, expected);
        let expected = [
            "neigh del 10.210.3.0 dev gossipdtun0",
            "neigh replace 10.210.4.0 lladdr 02:67:64:0a:d2:04 dev gossipdtun0 nud permanent",
            "route del 10.210.3.0/24 dev gossipdtun0 proto 210",
            "route replace 10.210.4.0/24 via 10.210.4.0 onlink dev gossipdtun0 proto 210",
        ];
        assert_eq!(ip, expected);
        assert_eq!(difference(TUNNEL, &config(&[(2, 2)]), &config(&[(2, 2)])), [[""; 0], [""; 0]]);
    }
}
