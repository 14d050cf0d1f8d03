//! Which containers reach each other: those that share an overlay network.
//!
//! The node of the sender decides, as only it knows from which interface a packet comes:
//! * Packets between containers of one node would stay on the bridge. A table for the bridge ([`bridge`]) sends them up to the node, and marks
//!   those whose source address is not that of their container.
//! * The node drops what is marked, and refuses connections to containers of other networks ([`add_rules`]). Published ports are open to all.
//!
//! Services from before version 0.3.0 are [open](crate::cluster::Tables::is_separated). They reach each other, whatever their networks are, and their packets stay on the
//! bridge: so multicast goes on to work for them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use super::config::{BRIDGE, Group, Separation, TABLE};
use super::table::Table;
use crate::model::ids::fnv1a;

/// Mark of packets with a false source address.
const FALSE: &str = "0x10000000";

/// Ids are texts of other nodes. Names in nftables have letters and digits only.
fn name(kind: &str, ids: &BTreeSet<String>) -> String {
    let text: Vec<_> = ids.iter().map(String::as_str).collect();
    format!("{kind}-{:016x}", fnv1a(text.join(" ").bytes()))
}

/// The name of the set with the containers of a network.
pub(super) fn set_of_network(id: &str) -> String {
    name("network", &[id.to_owned()].into())
}

/// What containers of a group reach.
fn allow(group: &Group) -> String {
    let mut rules = String::new();
    for network in &group.networks {
        let _ = writeln!(rules, "ip daddr @{} accept", set_of_network(network));
    }
    rules
        + match group {
            Group { is_internal: true, .. } => "goto refuse",
            Group { is_separated: true, .. } => "ip daddr @subnets goto refuse",
            _ => "ip daddr @separated goto refuse",
        }
}

/// Adds the rules for connections of this node's containers: the chain `from_container`, and what it refers to.
pub(super) fn add_rules(separation: &Separation, table: &mut Table) {
    for (network, members) in &separation.networks {
        table.set(&set_of_network(network), "ipv4_addr", members.iter());
    }
    table.set("separated", "ipv4_addr", separation.separated.iter());
    table.set("guarded", "ipv4_addr", separation.guarded().map(|(address, _)| address));
    table.set(
        "itself",
        "ipv4_addr . ipv4_addr",
        separation.guarded().map(|(address, _)| format!("{address} . {address}")),
    );
    let internal = separation.own.iter().filter(|(_, group)| group.is_internal);
    table.set("internal", "ipv4_addr", internal.map(|(address, _)| address));
    let secret = separation.own.iter().filter(|(_, group)| group.is_encrypted);
    table.set("secret", "ipv4_addr", secret.map(|(address, _)| address));
    let group_name = |group: &Group| {
        let kind = if group.is_internal {
            "internal"
        } else if group.is_separated {
            "separated"
        } else {
            "open"
        };
        name(kind, &group.networks)
    };
    for group in separation.own.values().collect::<BTreeSet<_>>() {
        table.chain(&group_name(group), &allow(group));
    }
    let groups = separation.own.iter().map(|(address, group)| (address, format!("goto {}", group_name(group))));
    table.map("groups", "ipv4_addr : verdict", groups);
    // After a translated address, the kernel would send the reset from the wrong one.
    table.chain(
        "refuse",
        "ct status dnat reject with icmpx type port-unreachable
        meta l4proto tcp reject with tcp reset
        reject with icmpx type port-unreachable",
    );
    table.chain("from_container", "ip saddr vmap @groups\nip daddr @separated goto refuse");
}

/// The table for the bridge. `ports`: the interfaces of this node's containers there, each with its address. `hardware`: the address of the
/// bridge.
pub(super) fn bridge(separation: &Separation, ports: &BTreeMap<String, Ipv4Addr>, hardware: &str) -> Table {
    let mut table = Table::new("bridge", TABLE, &[]);
    let is_guarded = |address| separation.own.get(address).is_some_and(|group| group.is_separated);
    let bound = || ports.iter().filter(|(_, address)| is_guarded(address));
    table.set("bound", "ifname . ipv4_addr", bound().map(|(port, address)| format!("\"{port}\" . {address}")));
    table.set("ports", "ifname", bound().map(|(port, _)| format!("\"{port}\"")));
    table.set("taken", "ipv4_addr", bound().map(|(_, address)| address));
    table.set("guarded", "ipv4_addr", separation.guarded().map(|(address, _)| address));
    table.chain("up", &format!("meta pkttype != host ether daddr set {hardware} meta pkttype set host"));
    // The interface of a container that has just started is not known yet. Its address is.
    let rules = format!(
        "ether type ip iifname . ip saddr @bound goto up
        ether type arp iifname . arp saddr ip @bound accept
        ether type ip iifname @ports meta mark set {FALSE} goto up
        iifname @ports drop
        ether type ip ip saddr @taken meta mark set {FALSE} goto up
        ether type arp arp saddr ip @taken drop
        ether type ip ip saddr @guarded goto up
        ether type ip ip daddr @guarded goto up"
    );
    table.hook("arrive", "filter hook prerouting priority -300", &rules);
    // Frames for all, and IPv6. With `br_netfilter`, packets from a virtual address come here after the node has checked them.
    table.hook(
        "pass",
        "filter hook forward priority -300",
        "oifname @ports ether type != { arp, ip } drop
        oifname @ports ether type ip meta pkttype { broadcast, multicast } drop",
    );
    table
}

/// The rule that drops what [`bridge`] has marked.
pub(super) fn drop_false() -> String {
    format!("iifname \"{BRIDGE}\" meta mark and {FALSE} != 0 drop")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    fn group(networks: &[&str], is_separated: bool, is_internal: bool) -> Group {
        Group {
            networks: networks.iter().map(|network| (*network).to_owned()).collect(),
            is_separated,
            is_internal,
            is_encrypted: false,
        }
    }

    #[test]
    fn group_reaches_its_networks_and_what_is_open_to_it() {
        let last = |group: &Group| allow(group).lines().last().unwrap().to_owned();
        assert_eq!(last(&group(&["a"], true, false)), "ip daddr @subnets goto refuse");
        assert_eq!(last(&group(&["a"], true, true)), "goto refuse");
        assert_eq!(last(&group(&["a"], false, false)), "ip daddr @separated goto refuse", "a service of gossipd 0.2.0");
        let both = allow(&group(&["a", "b"], true, false));
        assert_eq!((both.matches(" accept").count(), both.lines().count()), (2, 3), "{both}");
    }

    #[test]
    fn bridge_guards_separated_containers_only() {
        let [guarded, open] = [2, 3].map(|n| Ipv4Addr::new(10, 210, 1, n));
        let own = [(guarded, group(&["a"], true, false)), (open, group(&["a"], false, false))].into();
        let ports = [("veth1".to_owned(), guarded), ("veth2".to_owned(), open)].into();
        let rules = bridge(&Separation { own, ..Separation::default() }, &ports, "02:00:00:00:00:01").whole();
        assert!(rules.contains("{ \"veth1\" . 10.210.1.2 }") && !rules.contains("10.210.1.3"), "{rules}");
    }
}
