//! The rules that lead the queries of containers to the [namespace](crate::host::names_link) of the name server.

use super::config::{BRIDGE, NetworkConfig};
use super::table::Table;
use crate::host::names_link::{ADDRESS, LINK};

/// Adds the rules for queries, and the chain `names` for forwarded packets to [`ADDRESS`].
pub(super) fn add_rules(config: &NetworkConfig, table: &mut Table) {
    table.chain("names", &format!("iifname \"{BRIDGE}\" oifname \"{LINK}\" accept\nreject"));
    let Some(own) = config.subnet().filter(|_| config.has_containers) else { return };
    let query = format!("iifname \"{BRIDGE}\" ip daddr {} meta l4proto {{ tcp, udp }} th dport 53", own.gateway());
    table.hook("names_query", "nat hook prerouting priority -111", &format!("{query} dnat ip to {ADDRESS}"));
    // The answer depends on the container that asks, so no later rule may replace its address.
    let keep = format!("oifname \"{LINK}\" snat ip to ip saddr");
    table.hook("names_source", "nat hook postrouting priority 89", &keep);
}
