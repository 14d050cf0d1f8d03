//! The rules from a boot until the agent has written its own. Docker starts containers with `--restart always` earlier, and knows nothing
//! of overlay networks.
//!
//! The tables have the names of the agent's tables. So the agent of any version replaces them in one transaction, and `--cleanup` removes them.

use anyhow::Result;

use super::config::{BRIDGE, NetworkConfig, TABLE};
use super::table::Table;
use super::{admission, netlink, unpublished};
use crate::args::AgentArgs;
use crate::host::tools::run;

/// Containers reach other machines and published ports, and nothing else reaches them.
fn tables(args: &AgentArgs) -> [Table; 2] {
    let config = NetworkConfig {
        is_encrypted: args.encrypted,
        data_path_port: args.data_path_port,
        vxlan_id: args.vxlan_id,
        ..NetworkConfig::default()
    };
    let mut routed = Table::new("inet", TABLE, &[]);
    unpublished::add_rules(&config, &mut routed);
    admission::add_rules(&config, &mut routed);
    // A container can send the packets for its neighbour to the gateway.
    let through_gateway = format!(
        "iifname \"{BRIDGE}\" oifname \"{BRIDGE}\" ct status dnat accept
        iifname \"{BRIDGE}\" oifname \"{BRIDGE}\" drop"
    );
    routed.hook("forward", "filter hook forward priority -150", &through_gateway);

    // Not each kernel can match the name of a bridge.
    let pool = args.default_addr_pool;
    let mut bridged = Table::new("bridge", TABLE, &[]);
    bridged.hook("pass", "filter hook forward priority -300", &format!("ip saddr {pool} drop\nip daddr {pool} drop"));
    [routed, bridged]
}

/// Creates the tables that are missing. Those of an agent stay as they are.
///
/// # Errors
/// `nft` fails.
pub(crate) fn close_networks(args: &AgentArgs) -> Result<()> {
    let missing = tables(args).into_iter().filter(|table| netlink::table_number(table.name()).is_none());
    let input: String = missing.map(|table| table.creation()).collect();
    if input.is_empty() { Ok(()) } else { run("nft", &["-f", "-"], &input).map(drop) }
}
