//! Who may send packets into the tunnel. VXLAN authenticates nobody, so the table admits only the addresses of nodes that have a route.
//!
//! A source address can be forged. Only encryption keeps out a machine that does so: the table refuses the plain traffic of each
//! [pair](super::pair) that has signed.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use gossipd::client::Client;
use gossipd::record::NodeId;
use tokio::time::{Instant, timeout};

use super::config::{NetworkConfig, TUNNEL};
use super::table::{SUBNETS, Table};
use crate::cluster::SharedTables;

/// Interval of asking gossipd for the sources of gossip. Its event stream does not have them.
const INTERVAL: Duration = Duration::from_secs(5);
/// A daemon that hangs delays the rules by so much.
const DEADLINE: Duration = Duration::from_secs(1);

/// Where the authenticated gossip of each node comes from. Behind NAT, its tunnel has the same source.
#[derive(Debug, Default)]
pub(super) struct Sources {
    pub(super) known: BTreeMap<NodeId, IpAddr>,
    due: Option<Instant>,
}

impl Sources {
    /// Asks gossipd, if that is due. Returns whether a node has an address that it does not advertise, or no longer has it.
    pub(super) async fn refresh(&mut self, client: &Client, tables: &SharedTables) -> bool {
        if self.due.is_some_and(|due| Instant::now() < due) || !tables.snapshot().is_synced() {
            return false;
        }
        self.due = Some(Instant::now() + INTERVAL);
        let Ok(Ok(answer)) = timeout(DEADLINE, client.gossip_sources()).await else { return false };

        // A daemon that has restarted has not heard each node yet, so the addresses of the others stay.
        let mut known = self.known.clone();
        known.extend(answer.sources.iter().map(|source| (source.node, source.address)));
        let tables = tables.snapshot();
        known.retain(|node, source| tables.members.get(*node).is_some_and(|member| member.address.ip() != *source));
        std::mem::replace(&mut self.known, known) != self.known
    }
}

/// Drops the tunnel's packets of all other machines. A Swarm or flannel may use the same port, with another network identifier.
pub(super) fn add_rules(config: &NetworkConfig, table: &mut Table) {
    if config.is_encrypted {
        return;
    }
    table.set("members", "ipv4_addr", config.members.iter().filter(|address| address.is_ipv4()));
    table.set("members6", "ipv6_addr", config.members.iter().filter(|address| address.is_ipv6()));
    // The identifier follows the header of UDP and four bytes of flags.
    let tunnel = format!("udp dport {} @th,96,24 {}", config.data_path_port, config.vxlan_id);
    let rules = format!("{tunnel} ip saddr != @members drop\n{tunnel} ip6 saddr != @members6 drop");
    table.hook("admission", "filter hook input priority -151", &rules);
    refuse_plain(config, table);
}

/// A forged packet can name any sender, so plain traffic passes only in the name of a node that may still send it.
fn refuse_plain(config: &NetworkConfig, table: &mut Table) {
    let Some(own) = config.subnet().filter(|_| config.has_secure_link) else { return };
    let refused = &config.encryption.refused;
    let plain = config.remotes.keys().filter(|subnet| !refused.contains(subnet));
    table.set("plain", "ether_addr", plain.map(|subnet| subnet.mac()));
    table.set("sealed", SUBNETS, refused);
    // Before it had the WireGuard device, this machine opened connections from the address of its tunnel. Their replies have no other way.
    let rules = format!(
        "iifname != \"{TUNNEL}\" accept
        ip daddr {0} udp dport {1} accept
        ip daddr {0} ct direction reply accept
        ip saddr @sealed drop
        ether saddr @plain accept
        drop",
        own.tunnel(),
        config.secure_port()
    );
    table.hook("plain_traffic", "filter hook prerouting priority -160", &rules);
}
