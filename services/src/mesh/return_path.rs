//! The way back for replies to clients. A client asks one node, and the task that answers runs on another. The task sees the address of the
//! client, so its replies would leave by the route of its own node. They have to come back through the node that was asked: only that one
//! knows the connection.
//!
//! * The first packet comes out of the tunnel with the hardware address of the node that was asked. Its number becomes the mark of the
//!   connection, and of all later packets ([`table`]).
//! * For each mark there is a rule, and a table with one route ([`ReturnPaths`]). Packets without a mark skip them.
//! * A client may use one port for connections through several nodes, and they may reach one task. To the kernel, they differ by their
//!   zone: the number of the node.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use serde_json::Value;

use super::config::{BRIDGE, NetworkConfig};
use super::links::ROUTE_PROTOCOL;
use super::links::lines;
use super::table::{SUBNETS, Table, list};
use crate::host::tools::{batch, field, rows};
use crate::model::net::Subnet;

/// The nftables table.
pub(super) const TABLE: &str = "gossipd_clients";
/// Bit of a mark. The low 16 bits are the number of a node.
const BACK: u32 = 0x2000_0000;
const NUMBER: u32 = 0xffff;
/// Priorities of the rules: packets without a mark, those for tasks of this node, those for other nodes, and where the first two go on.
const UNMARKED: u32 = 4200;
const OWN: u32 = 4201;
const MARKED: u32 = 4210;
const END: u32 = 4999;

/// The mark of packets that go to the node with a subnet, whatever their target is.
pub(super) fn mark(subnet: Subnet) -> String {
    format!("{:#x}", BACK | subnet.number())
}

/// The routing table for packets with this mark.
fn routing_table(subnet: Subnet) -> String {
    format!("4210{:05}", subnet.number())
}

/// Marks packets of clients that have asked another node.
pub(super) fn table(config: &NetworkConfig) -> Table {
    let mut table = Table::new("inet", TABLE, &[]);
    table.set("subnets", SUBNETS, config.subnets());
    let links = list(config.clients_links());
    // What a node says about packets of clients, by the node that has sent them.
    let of_nodes = |statement: &str, value: &dyn Fn(Subnet) -> String| {
        let nodes = config.remotes.keys().map(|subnet| format!("{} : {}", subnet.mac(), value(*subnet)));
        let nodes = nodes.collect::<Vec<_>>().join(", ");
        // nftables refuses an empty map.
        let map = format!("iifname {links} ip saddr != @subnets {statement} ether saddr map {{ {nodes} }}\n");
        if nodes.is_empty() { String::new() } else { map }
    };
    let zones = of_nodes("ct original zone set", &|subnet| subnet.number().to_string());
    let marks = of_nodes("ct mark set", &mark);
    let is_marked = |what: &str| format!("{what} mark and {BACK:#x} != 0");
    table.hook("arrive", "filter hook prerouting priority -300", &zones);
    let copy = format!(
        "iifname {} {} meta mark set ct mark",
        list(&[&[BRIDGE], config.clients_links()].concat()),
        is_marked("ct")
    );
    table.hook("reply", "filter hook prerouting priority -150", &(marks + &copy));
    // The packet in which the tunnel sends this one has another way.
    let forget = format!("oifname {links} {} meta mark set 0", is_marked("meta"));
    table.hook("leave", "filter hook postrouting priority -150", &forget);
    // Anybody could send packets in the name of a client.
    let refuse = config.inner_ports().pop().map(|(link, port)| format!("iifname != \"{link}\" udp dport {port} drop"));
    table.hook("closed", "filter hook input priority -150", &refuse.unwrap_or_default());
    table
}

/// The rule in a row of `ip -j rule`, as `ip rule` takes it. None: it belongs to another program, whatever its priority is.
fn rule(row: &Value) -> Option<String> {
    let priority = u32::try_from(row.get("priority")?.as_u64()?).ok()?;
    let has_mask = |mask: u32| field(row, "fwmask") == Some(&format!("{mask:#x}"));
    let skips = row.get("goto").and_then(Value::as_u64) == Some(END.into());
    Some(match priority {
        UNMARKED if skips && has_mask(BACK) => unmarked(),
        OWN if skips => own(&format!("{}/{}", field(row, "dst")?, row.get("dstlen")?.as_u64()?)),
        MARKED if has_mask(BACK | NUMBER) => marked(field(row, "fwmark")?, field(row, "table")?),
        END if row.get("nop").is_some() => end(),
        _ => return None,
    })
}

fn unmarked() -> String {
    format!("pref {UNMARKED} fwmark 0/{BACK:#x} goto {END}")
}

fn own(subnet: &str) -> String {
    format!("pref {OWN} to {subnet} goto {END}")
}

fn marked(mark: &str, table: &str) -> String {
    format!("pref {MARKED} fwmark {mark}/{:#x} lookup {table}", BACK | NUMBER)
}

fn end() -> String {
    format!("pref {END} nop")
}

fn next_hop(via: &str, link: &str) -> String {
    format!("via {via} onlink dev {link}")
}

/// Rules and routes for marked packets.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct ReturnPaths {
    rules: BTreeSet<String>,
    /// The next hop of each table, with its device.
    routes: BTreeMap<String, String>,
}

impl ReturnPaths {
    fn wanted(config: &NetworkConfig) -> Self {
        let Some(subnet) = config.subnet() else { return Self::default() };
        let of_nodes = config.remotes.keys().map(|subnet| marked(&mark(*subnet), &routing_table(*subnet)));
        let rules = [unmarked(), own(&subnet.to_string()), end()].into_iter().chain(of_nodes);
        let routes = config.remotes.keys().map(|subnet| {
            (routing_table(*subnet), next_hop(&subnet.tunnel().to_string(), config.clients_link(*subnet)))
        });
        Self { rules: rules.collect(), routes: routes.collect() }
    }

    /// The rules that the kernel has, without routes.
    fn read_rules() -> Result<Self> {
        Ok(Self { rules: rows("ip -j -4 rule show")?.iter().filter_map(rule).collect(), ..Self::default() })
    }

    /// What the kernel has.
    ///
    /// # Errors
    /// `ip` fails.
    pub(super) fn read() -> Result<Self> {
        let route = |row| Some((field(row, "table")?.to_owned(), next_hop(field(row, "gateway")?, field(row, "dev")?)));
        let routes = rows(&format!("ip -j -4 route show default table all proto {ROUTE_PROTOCOL}"))?;
        Ok(Self { routes: routes.iter().filter_map(route).collect(), ..Self::read_rules()? })
    }

    /// The lines for `ip -batch` that lead to what the configuration needs.
    pub(super) fn change(&self, config: &NetworkConfig) -> Vec<String> {
        let want = Self::wanted(config);
        // systemd-networkd deletes the rules with another protocol when it configures a link.
        let new = want.rules.difference(&self.rules).map(|rule| format!("rule add {rule} protocol kernel"));
        let gone = self.rules.difference(&want.rules).map(|rule| format!("rule del {rule}"));
        let on = format!("proto {ROUTE_PROTOCOL} table");
        let routes =
            lines(&self.routes, &want.routes, &|table, _| format!("route del default {on} {table}"), &|table, via| {
                format!("route replace default {via} {on} {table}")
            });
        routes.into_iter().chain(new).chain(gone).collect()
    }
}

/// Removes all rules. The routes end with their device.
///
/// # Errors
/// `ip` fails.
pub(super) fn remove() -> Result<()> {
    batch("ip", &ReturnPaths::read_rules()?.change(&NetworkConfig::default()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use serde_json::json;

    use super::*;
    use crate::mesh::config::Place;
    use crate::mesh::config::Remote;
    use crate::model::net::Pool;

    #[test]
    fn half_deleted_rules_are_completed_and_those_of_the_operator_stay() {
        let subnet = "10.210.0.0/16".parse::<Pool>().unwrap().subnet_of([10, 210, 1, 0].into()).unwrap();
        let config =
            NetworkConfig { own: Some(Place { subnet, address: [10, 130, 0, 1].into() }), ..NetworkConfig::default() };
        let listed = [
            json!({ "priority": 4200, "fwmark": "0", "fwmask": "0x20000000", "goto": 4999, "unresolved": null }),
            json!({ "priority": 4201, "dst": "10.210.1.0", "dstlen": 24, "goto": 4999, "unresolved": null }),
            json!({ "priority": 4210, "fwmark": "0x1", "table": "7" }),
            json!({ "priority": 4999, "table": "main", "protocol": "static" }),
        ];
        let present = ReturnPaths { rules: listed.iter().filter_map(rule).collect(), ..ReturnPaths::default() };
        assert_eq!(present.change(&config), ["rule add pref 4999 nop protocol kernel"]);
    }

    #[test]
    fn each_other_node_has_a_mark_and_a_route() {
        let pool: Pool = "10.210.0.0/16".parse().unwrap();
        let subnet = |n: u8| pool.subnet_of([10, 210, n, 0].into()).unwrap();
        let remote = |n| {
            (subnet(n), Remote { address: [10, 130, 0, n].into(), key: None, inner_key: None, keeps_clients: true })
        };
        let config = |remotes: &[u8]| NetworkConfig {
            own: Some(Place { subnet: subnet(1), address: [10, 130, 0, 1].into() }),
            remotes: remotes.iter().copied().map(remote).collect(),
            ..NetworkConfig::default()
        };
        let first = ReturnPaths::default().change(&config(&[2]));
        let expected = [
            "route replace default via 10.210.2.0 onlink dev gossipdtun0 proto 210 table 421053762",
            "rule add pref 4200 fwmark 0/0x20000000 goto 4999 protocol kernel",
            "rule add pref 4201 to 10.210.1.0/24 goto 4999 protocol kernel",
            "rule add pref 4210 fwmark 0x2000d202/0x2000ffff lookup 421053762 protocol kernel",
            "rule add pref 4999 nop protocol kernel",
        ];
        assert_eq!(first, expected);
        let before = ReturnPaths::wanted(&config(&[2]));
        assert_eq!(before.change(&config(&[2])), [""; 0]);
        let other = before.change(&config(&[3]));
        let expected = [
            "route del default proto 210 table 421053762",
            "route replace default via 10.210.3.0 onlink dev gossipdtun0 proto 210 table 421053763",
            "rule add pref 4210 fwmark 0x2000d203/0x2000ffff lookup 421053763 protocol kernel",
            "rule del pref 4210 fwmark 0x2000d202/0x2000ffff lookup 421053762",
        ];
        assert_eq!(other, expected);
        let marked = table(&config(&[2])).whole();
        assert!(marked.contains("ct mark set ether saddr map { 02:67:64:0a:d2:02 : 0x2000d202 }"), "{marked}");
    }
}
