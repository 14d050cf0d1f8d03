//! The rules that lead queries for the address of the bridge to the [namespace](crate::host::names_link) of the name server.

use std::net::Ipv4Addr;

use anyhow::Result;

use super::config::{BRIDGE, NetworkConfig, TABLE};
use super::netlink;
use super::table::Table;
use crate::host::names_link::{ADDRESS, LINK, SOCKETS};
use crate::host::tools::{LastError, read};

/// The chain that gives queries their destination.
const QUERIES: &str = "names_query";
/// The names of the bridges that Docker makes by itself.
const DOCKER_BRIDGES: [&str; 2] = ["docker*", "br-*"];

/// Whether the firewall of another program names [`SOCKETS`]. That is the former destination of queries, and an operator may admit
/// only that address. If a firewall cannot be read, queries keep the address that the last process has chosen.
/// `of_iptables`: see [`iptables::all_tables`](super::iptables::all_tables).
pub(super) fn is_former_address_named(of_iptables: Vec<Result<String>>) -> bool {
    let own = format!("inet {TABLE} {{");
    let ruleset = read("nft list ruleset", |text| text.is_empty() || text.ends_with("\n}\n"));
    std::iter::once(ruleset).chain(of_iptables).any(|listed| {
        let Some(listed) = LastError::default().take(listed) else {
            return netlink::names_address(TABLE, QUERIES, SOCKETS);
        };
        listed.split("table ").any(|table| !table.starts_with(&own) && table.contains(&SOCKETS.to_string()))
    })
}

/// The destination of forwarded queries.
pub(super) const fn address(config: &NetworkConfig) -> Ipv4Addr {
    if config.keeps_former_names_address { SOCKETS } else { ADDRESS }
}

/// Adds the rules for queries, and the chain `names` for forwarded packets to [`address`].
pub(super) fn add_rules(config: &NetworkConfig, table: &mut Table) {
    table.chain("names", &format!("oifname \"{LINK}\" ct status dnat accept\nreject"));
    let Some(own) = config.subnet().filter(|_| config.has_containers) else { return };
    let gateway = own.gateway();
    let lead = format!("ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport 53 dnat ip to {}", address(config));
    let others = DOCKER_BRIDGES.into_iter().filter(|_| config.has_names_for_host);
    let rules: Vec<_> =
        std::iter::once(BRIDGE).chain(others).map(|link| format!("iifname \"{link}\" {lead}")).collect();
    table.hook(QUERIES, "nat hook prerouting priority -111", &rules.join("\n"));
    table.hook("names_local", "nat hook output priority -111", if config.has_names_for_host { &lead } else { "" });
    // The answer depends on the container that asks, so no later rule may replace its address. Containers of other bridges ask as this
    // machine does: Docker drops packets for them that come from another link.
    let source =
        format!("oifname \"{LINK}\" ip saddr {own} snat ip to ip saddr\noifname \"{LINK}\" snat ip to {gateway}");
    table.hook("names_source", "nat hook postrouting priority 89", &source);
}
