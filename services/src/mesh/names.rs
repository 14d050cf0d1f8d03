//! The rules that lead queries for the address of the bridge to the [namespace](crate::host::names_link) of the name server.

use super::config::{BRIDGE, NetworkConfig};
use super::table::Table;
use crate::host::names_link::{ADDRESS, LINK};

/// The names of the bridges that Docker makes by itself.
const DOCKER_BRIDGES: [&str; 2] = ["docker*", "br-*"];

/// Adds the rules for queries, and the chain `names` for forwarded packets to [`ADDRESS`].
pub(super) fn add_rules(config: &NetworkConfig, table: &mut Table) {
    table.chain("names", &format!("oifname \"{LINK}\" ct status dnat accept\nreject"));
    let Some(own) = config.subnet().filter(|_| config.has_containers) else { return };
    let gateway = own.gateway();
    let lead = format!("ip daddr {gateway} meta l4proto {{ tcp, udp }} th dport 53 dnat ip to {ADDRESS}");
    let others = DOCKER_BRIDGES.into_iter().filter(|_| config.has_names_for_host);
    let rules: Vec<_> =
        std::iter::once(BRIDGE).chain(others).map(|link| format!("iifname \"{link}\" {lead}")).collect();
    table.hook("names_query", "nat hook prerouting priority -111", &rules.join("\n"));
    table.hook("names_local", "nat hook output priority -111", if config.has_names_for_host { &lead } else { "" });
    // The answer depends on the container that asks, so no later rule may replace its address. Containers of other bridges ask as this
    // machine does: Docker drops packets for them that come from another link.
    let source =
        format!("oifname \"{LINK}\" ip saddr {own} snat ip to ip saddr\noifname \"{LINK}\" snat ip to {gateway}");
    table.hook("names_source", "nat hook postrouting priority 89", &source);
}
