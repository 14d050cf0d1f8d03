//! The rule that closes the ports that containers do not publish, for a network that [Docker does not protect](crate::engine::guard).

use super::config::{NetworkConfig, OWN_LINKS, TABLE};
use super::table::Table;
use crate::host::tools::run_line;

const CHAIN: &str = "unpublished";

/// Whether the last process has written the rule. It stays until the engine has said that it is not needed.
pub(super) fn is_in_kernel() -> bool {
    run_line(&format!("nft list chain inet {TABLE} {CHAIN}")).is_ok()
}

/// Other machines, and containers of other networks, connect only to ports that the agent or Docker has published. This node would pass
/// their packets on to the containers of other nodes, too.
pub(super) fn add_rules(config: &NetworkConfig, table: &mut Table) {
    if config.guards_ports {
        let rules = format!(
            "iifname {OWN_LINKS} accept
            oifname != {OWN_LINKS} accept
            ct state established,related accept
            ct status dnat accept
            drop"
        );
        // Before the counters, which would take the packets for those that another firewall drops.
        table.hook(CHAIN, "filter hook forward priority -151", &rules);
    }
}
