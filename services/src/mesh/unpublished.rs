//! The rules that close the ports that containers do not publish.
//!
//! Docker protects only the bridge of its own node, and [not with each backend](crate::engine::guard). It passes the packets of its containers
//! on to the tunnels, and the next node cannot tell them from packets of this node. So the node of the sender decides.

use super::config::{NetworkConfig, OWN_LINKS, TABLE};
use super::netlink;
use super::table::Table;

/// The chain on a node whose network Docker does not protect. The next process finds that out by the name.
const GUARDING: &str = "unpublished";
/// The chain on all other nodes.
const ORDINARY: &str = "strangers";

/// Whether the last process has guarded the network. That holds until the engine has said that it is not needed.
pub(super) fn is_in_kernel() -> bool {
    netlink::has_chain(TABLE, GUARDING)
}

/// Other machines, and containers of other networks, connect only to ports that the agent or Docker has published.
pub(super) fn add_rules(config: &NetworkConfig, table: &mut Table) {
    let rules = format!(
        "iifname {OWN_LINKS} accept
        oifname != {OWN_LINKS} accept
        ct state established,related accept
        ct status dnat accept
        drop"
    );

    // Before the counters, which would take the packets for those that another firewall drops.
    let chain = if config.guards_ports { GUARDING } else { ORDINARY };
    table.hook(chain, "filter hook forward priority -151", &rules);
}
