//! The way from containers to the agent's [name server](crate::dns).
//!
//! Containers ask port 53 of the bridge's address. The server has a network namespace of its own, and a rule leads the queries there. So another
//! program may have port 53 of this machine, and no chain for incoming packets sees the queries. The machine itself may ask that address, too, unless such
//! a program listens there.
//!
//! The rule leads to [`ADDRESS`], which is not link-local: operators drop forwarded packets for 169.254.0.0/16, to guard the metadata service. A
//! second rule inside the namespace leads on to [`SOCKETS`]. The firewall of an operator may admit only that second address.
//!
//! The namespace stays when the agent ends. The sockets [stay for a moment](super::socket_keeper), so queries wait for the next agent.
//! Then the kernel refuses queries at once, and Docker asks the next server of the container.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::tools::{batch, run, run_line};
use super::{routes, socket_keeper};

/// The address of the name server in forwarded packets, from the block that RFC 6890 keeps for protocols. No container sees it.
pub(crate) const ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 0, 53);
/// The address of the server's sockets.
pub(crate) const SOCKETS: Ipv4Addr = Ipv4Addr::new(169, 254, 210, 53);
/// This machine's end of the link to the namespace.
pub(crate) const LINK: &str = "gossipddns0";
const NAMESPACE: &str = "gossipd-names";
/// Both ends have this hardware address. So they need no ARP, and this machine's end needs no IP address.
const HARDWARE: &str = "02:67:64:00:00:35";

/// Where the namespace is mounted.
pub(crate) fn namespace() -> PathBuf {
    Path::new("/run/netns").join(NAMESPACE)
}

/// The file with the id of the process that keeps the sockets.
pub(crate) fn keeper() -> &'static Path {
    Path::new("/run/gossipd-names.pid")
}

/// Whether the way to the namespace is whole. The route is the last step of [`create`], and goes with the link.
pub(crate) fn exists() -> bool {
    routes::destinations(LINK).contains(&ADDRESS)
}

/// Creates the namespace and its link, in the place of what is left of them.
///
/// # Errors
/// `ip` fails.
pub(crate) fn create() -> Result<()> {
    remove();
    run_line(&format!("ip netns add {NAMESPACE}"))?;
    let peer = format!("peer name eth0 address {HARDWARE} netns {NAMESPACE}");
    run_line(&format!("ip link add {LINK} address {HARDWARE} type veth {peer}"))?;
    let inner = format!("link set eth0 arp off up\naddress add {SOCKETS}/32 dev eth0\nroute add default dev eth0\n");
    run_inside(["ip", "-batch", "-"], &inner)?;
    batch("ip", &[format!("link set {LINK} arp off up"), format!("route replace {SOCKETS} dev {LINK}")])?;
    add_address()
}

fn run_inside([program, option, file]: [&str; 3], input: &str) -> Result<()> {
    run("nsenter", &[&format!("--net={}", namespace().display()), program, option, file], input).map(drop)
}

/// Makes [`ADDRESS`] lead to the sockets.
fn add_address() -> Result<()> {
    let chain =
        format!("chain query {{ type nat hook prerouting priority -100; ip daddr {ADDRESS} dnat to {SOCKETS}; }}");
    run_inside(["nft", "-f", "-"], &format!("flush ruleset\ntable ip names {{ {chain}; }}\n"))?;
    batch("ip", &[format!("route replace {ADDRESS} dev {LINK}")])
}

/// Removes the link and the namespace. Returns what was there.
pub(crate) fn remove() -> Vec<String> {
    socket_keeper::take_over(keeper());
    let parts = [("link", LINK), ("netns", NAMESPACE)].into_iter();
    let removed = parts.filter(|(kind, name)| run_line(&format!("ip {kind} del {name}")).is_ok());
    removed.map(|(kind, name)| format!("{kind} {name}")).collect()
}
