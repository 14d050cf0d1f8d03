//! The rules for published ports: one nftables table of this agent's own.
//!
//! A map leads from a published port to a chain, which chooses one of its tasks for each new connection. Connection tracking
//! keeps open connections on their task. Only what differs is written ([`Table`]). [`task_changes`](super::task_changes) writes the rules
//! of these chains, too, and its test compares both.
//!
//! * A connection from another node goes to a local task if there is one. Otherwise two nodes whose tasks use the published
//!   port itself could pass a connection to and fro.
//! * Replies have to come back through this node. Tasks of this node see the client's address, and so do those of nodes that send replies
//!   back ([`return_path`]). For other nodes, the source address is replaced.
//! * A process that listens on one address keeps the port there (`@kept`): a published port 53 does not take the queries for the name
//!   server of this machine.
//! * Addresses outside the subnets that the tasks of a port name do not have the port ([`PUBLISH_ADDRESS_LABEL`](gossipd::api::PUBLISH_ADDRESS_LABEL)).
//! * Tasks reach the virtual address of a service in the same way. The packets of connections that no task takes are refused.
//! * Docker and ufw drop forwarded packets by default. Connections of this table have a mark ([`MARK`]), and a rule in front of
//!   theirs accepts it ([`iptables`](crate::mesh::iptables)).
//! * Containers of this node reach other machines with its address. Docker has the same rule, until another program deletes it.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter, Write as _};
use std::net::{Ipv4Addr, SocketAddr};

use gossipd::record::network::Protocol;

use super::config::{BRIDGE, Backends, NetworkConfig, OWN_LINKS, SECURE, TABLE, TUNNEL, TUNNELS};
use super::return_path;
use super::table::{SUBNETS, Table, list};
use super::{admission, names, other_firewalls, separation, unpublished};
use crate::model::net::PublishedPort;

/// Bits of a connection mark. Rules and arguments of programs have them in hexadecimal.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Mark(pub(super) u32);

impl Display for Mark {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{:#010x}", self.0)
    }
}

/// Bit of the connection mark for connections to published ports and virtual addresses.
pub(crate) const MARK: Mark = Mark(0x0800_0000);
/// Another one, for those to published ports only: they are open to all containers. And both bits.
const PUBLISHED: Mark = Mark(0x0400_0000);
pub(super) const BOTH_MARKS: Mark = Mark(MARK.0 | PUBLISHED.0);
/// The set in which the kernel notes the virtual addresses that have got UDP from this node: see [`flows`](super::flows).
pub(super) const WITH_UDP: &str = "with_udp";
/// All nodes and versions hash the address of a client alike. Without a seed, the kernel draws one whenever the rule is written.
const SEED: &str = " seed 0x676f7373";

/// Whether a connection with this mark goes to a virtual address: it has [`MARK`] without [`PUBLISHED`].
pub(super) const fn is_to_virtual_address(mark: u32) -> bool {
    mark & BOTH_MARKS.0 == MARK.0
}

pub(super) fn chain_of_port((protocol, port): PublishedPort) -> String {
    format!("{protocol}-{port}")
}

pub(super) fn chain_of_service(address: Ipv4Addr) -> String {
    format!("vip-{address}")
}

pub(super) fn have_equal_shares(tasks: &BTreeMap<SocketAddr, u16>) -> bool {
    tasks.values().all(|share| Some(share) == tasks.values().next())
}

/// The statement that sends a connection to one of these tasks, to each as often as its share says.
fn choose(among: &BTreeMap<SocketAddr, u16>, is_sticky: bool, condition: &str, out: &mut String) {
    if among.is_empty() {
        return;
    }
    let (number, seed) = if is_sticky { ("jhash ip saddr", SEED) } else { ("numgen random", "") };
    let are_equal = have_equal_shares(among);
    let mut count = 0;
    let numbers = |(task, share): (&SocketAddr, &u16)| {
        let share = if are_equal { 1 } else { u32::from(*share) };
        count += share;
        let first = if share > 1 { format!("{}-", count - share) } else { String::new() };
        let port = if task.port() == 0 { String::new() } else { format!(" . {}", task.port()) };
        format!("{first}{} : {}{port}", count - 1, task.ip())
    };
    let map = among.iter().map(numbers).collect::<Vec<_>>().join(", ");
    let _ = writeln!(out, "  {condition}dnat ip to {number} mod {count}{seed} map {{ {map} }}");
}

/// The rules that send a connection to a published port to one of its tasks.
fn publish(protocol: Protocol, backends: &Backends) -> String {
    let Backends { near, local, is_sticky, subnets, .. } = backends;
    let mut rules = String::new();
    for subnets in subnets {
        let is_elsewhere: String = subnets.iter().map(|subnet| format!("ip daddr != {subnet} ")).collect();
        let _ = writeln!(rules, "{is_elsewhere}return");
    }
    let _ = writeln!(rules, "ct mark set ct mark or {BOTH_MARKS}");
    let own: BTreeMap<_, _> = near.iter().filter(|(task, _)| local.contains(*task)).map(|(a, b)| (*a, *b)).collect();
    let of_protocol = format!("meta l4proto {protocol} ");
    if own.len() < near.len() {
        choose(&own, *is_sticky, &format!("ip saddr @nodes {of_protocol}"), &mut rules);
    }
    choose(near, *is_sticky, &of_protocol, &mut rules);
    rules
}

/// Adds the chains and maps for published ports, and for virtual addresses.
fn add_tasks(config: &NetworkConfig, table: &mut Table) {
    let mut published = Vec::new();
    for ((protocol, port), backends) in config.published.iter().filter(|(_, backends)| !backends.near.is_empty()) {
        let name = chain_of_port((*protocol, *port));
        table.chain(&name, &publish(*protocol, backends));
        published.push((format!("{protocol} . {port}"), format!("goto {name}")));
    }
    table.map("published", "inet_proto . inet_service : verdict", published);
    let (idle, used): (Vec<_>, Vec<_>) = config.services.iter().partition(|(_, backends)| backends.near.is_empty());
    table.set("idle", "ipv4_addr", idle.iter().map(|(address, _)| address));
    table.set(WITH_UDP, "ipv4_addr; size 65535; flags dynamic", [""; 0]);
    for (address, backends) in &used {
        let mut rules = format!("ct mark set ct mark or {MARK}\nmeta l4proto udp add @{WITH_UDP} {{ ip daddr }}\n");
        choose(&backends.near, backends.is_sticky, "", &mut rules);
        table.chain(&chain_of_service(**address), &rules);
    }
    let verdicts = used.iter().map(|(address, _)| (address, format!("goto {}", chain_of_service(**address))));
    table.map("services", "ipv4_addr : verdict", verdicts);
}

/// Adds the rules for the source address of a connection: the kernel reads them once, for its first packet.
fn add_sources(config: &NetworkConfig, table: &mut Table) {
    let Some(own) = config.subnet() else { return };
    // `masquerade` would end the connection when the route to its task moves to another tunnel. Replies to the address of the tunnel
    // never pass the device inside the tunnel, so with such a device this node uses the address of its bridge.
    let (tunnel, gateway) = (own.tunnel(), own.gateway());
    let source = if config.has_secure_link { gateway } else { tunnel };
    table.chain("own_address", &format!("oifname {TUNNELS} snat ip to {source}\nmasquerade"));
    // Replies do not come here, but the refusal of a connection does.
    let mut rules = format!(
        "ct direction reply return
        oifname \"{SECURE}\" ip saddr {tunnel} snat ip to {gateway}
        oifname {TUNNELS} ip saddr {own} ip daddr @subnets snat ip to ip saddr\n"
    );
    if config.has_containers {
        let _ = writeln!(rules, "ip saddr {own} oifname != {OWN_LINKS} masquerade");
    }
    let _ = write!(
        rules,
        "ct mark and {MARK} == 0 return
        oifname \"lo\" return
        ip saddr 127.0.0.0/8 goto own_address
        oifname \"{BRIDGE}\" ip saddr != {own} return
        ip saddr . ip daddr @itself masquerade
        oifname \"{BRIDGE}\" ip saddr @guarded return
        oifname \"{BRIDGE}\" ip daddr @guarded return
        ip saddr @hosts goto own_address
        fib saddr type local goto own_address
        oifname {} ip daddr @keeping return
        goto own_address",
        list(config.clients_links())
    );
    table.hook("postrouting", "nat hook postrouting priority 90", &rules);
}

/// Marks the packets of clients that keep their address, so that they take their own way to another node.
fn part_clients(config: &NetworkConfig, table: &mut Table) {
    let keeping = config.remotes.iter().filter(|(_, remote)| remote.keeps_clients);
    let marks = keeping.map(|(subnet, _)| (subnet, return_path::mark(*subnet)));
    table.map("by_address", "ipv4_addr : mark; flags interval", marks);
    // Docker would give its containers the address of the tunnel, which gets no replies from an encrypted network. So they ask as this
    // node does. A bridge of the operator may have such a name, too.
    let of_docker = "iifname \"docker*\" return
        iifname \"br-*\" ip saddr { 10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16 } return";
    let of_docker = if config.has_secure_link { of_docker } else { "" };
    // Among all these packets, only those that go to a task of another node match.
    let client = format!("iifname != {OWN_LINKS} ct mark and {MARK} != 0 ip saddr != @hosts");
    let rules = format!("{of_docker}\n{client} meta mark set ip daddr map @by_address");
    table.hook("clients", "filter hook prerouting priority -90", &rules);
}

/// See [`Table::change`]. The tasks that both configurations have are not even put into words.
pub(super) fn change(before: &NetworkConfig, after: &NetworkConfig) -> Option<String> {
    table(&after.without_tasks_of(before)).change(&table(&before.without_tasks_of(after)))
}

/// The table for published ports and virtual addresses.
pub(super) fn table(config: &NetworkConfig) -> Table {
    let mut table = Table::new("inet", TABLE, &other_firewalls::COUNTERS);
    table.set("nodes", "ipv4_addr", config.nodes.iter().filter(|node| node.is_ipv4()));
    table.set("hosts", "ipv4_addr", &config.hosts);
    table.set("subnets", SUBNETS, config.subnets());
    let keeping = config.remotes.iter().filter(|(_, remote)| remote.keeps_clients);
    table.set("keeping", SUBNETS, keeping.map(|(subnet, _)| subnet));
    let kept = config.kept.iter().map(|(address, (protocol, port))| format!("{address} . {protocol} . {port}"));
    table.set("kept", "ipv4_addr . inet_proto . inet_service", kept);
    add_tasks(config, &mut table);
    separation::add_rules(&config.separation, &mut table);
    names::add_rules(config, &mut table);
    unpublished::add_rules(config, &mut table);
    admission::add_rules(config, &mut table);
    let look_up = "ip daddr . meta l4proto . th dport @kept return
        meta nfproto ipv4 fib daddr type local meta l4proto . th dport vmap @published";
    let probe = format!("iifname {TUNNELS} ip daddr @subnets udp dport {}", config.probe_port());
    // A service may publish the same port as a device inside the tunnel.
    let inner = |(link, port)| format!("iifname \"{link}\" ip daddr @subnets udp dport {port} return\n");
    let inner: String = config.inner_ports().into_iter().map(inner).collect();
    table.hook(
        "prerouting",
        "nat hook prerouting priority -110",
        &format!("{probe} return\n{inner}iifname \"{BRIDGE}\" ip daddr vmap @services\n{look_up}"),
    );
    table.hook("output", "nat hook output priority -110", look_up);
    add_sources(config, &mut table);
    if config.separates_clients() {
        part_clients(config, &mut table);
    }
    // Packets for the loopback address of this node, as `links::set_option` allows them.
    let loopback = format!("iifname {OWN_LINKS} ip daddr 127.0.0.0/8 drop");
    table.hook("raw", "filter hook prerouting priority -300", &format!("{loopback}\n{}", separation::drop_false()));
    // Only nodes send packets for the tunnels of others: a container could write anything into them.
    let ports = [config.data_path_port, config.clients_port(), config.secure_port()].map(|port| port.to_string());
    let tunnel = format!("udp dport {{ {} }}", ports.join(", "));
    // Until the other node answers there, these packets wait: TCP sends them again. No node sends them in plain text, so
    // those that arrive that way are forged.
    let secret = format!(
        "oifname \"{TUNNEL}\" ip saddr @secret ip daddr @subnets drop
        iifname \"{TUNNEL}\" ip saddr @subnets ip daddr @secret drop"
    );
    let secret = if config.is_encrypted { "" } else { &secret };
    let names = names::address(config);
    // The tunnel takes smaller packets than the tasks and their clients send. Without its route, a packet for a container would leave in
    // plain text by the default route.
    let forward = format!(
        "ip daddr @idle meta l4proto tcp reject with tcp reset
        ip daddr @idle reject
        oifname {TUNNELS} tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu
        ip daddr @hosts {tunnel} drop
        iifname \"{BRIDGE}\" ip daddr @subnets {tunnel} drop
        {secret}
        iifname \"{BRIDGE}\" ip daddr @subnets oifname != {OWN_LINKS} drop
        ct state established,related accept
        ip daddr {names} goto names
        ct mark and {PUBLISHED} != 0 ip saddr != @internal accept
        iifname \"{BRIDGE}\" goto from_container"
    );
    table.hook("forward", "filter hook forward priority -150", &forward);
    let input = format!(
        "iifname \"{BRIDGE}\" {tunnel} drop
        ct state established,related accept
        {probe} reject
        ip saddr @internal goto refuse"
    );
    table.hook("input", "filter hook input priority -150", &input);
    other_firewalls::add_counters(config, &mut table);
    // A client on the bridge would send the next packet for a virtual address to its task itself.
    let redirect = format!("oifname \"{BRIDGE}\" icmp type redirect drop");
    table.hook("local", "filter hook output priority -150", &redirect);
    table
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::collections::BTreeSet;

    use gossipd::api::publish_subnets;

    use super::*;
    use crate::mesh::config::Place;
    use crate::model::net::Pool;
    use crate::random::numbers;

    const RULES: &str = "\
table inet gossipd_services {}
delete table inet gossipd_services
table inet gossipd_services {
 counter entered {}
 counter passed {}
 counter arrived {}
 counter admitted {}
 counter wrapped {}
 counter unwrapped {}
 counter rewrapped {}
 counter reopened {}
 counter asked {}
 counter delivered {}
 map groups { type ipv4_addr : verdict; }
 set guarded { type ipv4_addr; }
 set hosts { type ipv4_addr; }
 set idle { type ipv4_addr; elements = { 10.211.0.8 }; }
 set internal { type ipv4_addr; }
 set itself { type ipv4_addr . ipv4_addr; }
 set keeping { type ipv4_addr; flags interval; }
 set kept { type ipv4_addr . inet_proto . inet_service; elements = { 127.0.0.53 . udp . 53 }; }
 set members { type ipv4_addr; elements = { 10.130.0.2 }; }
 set members6 { type ipv6_addr; }
 set nodes { type ipv4_addr; elements = { 10.130.0.1, 10.130.0.2 }; }
 map published { type inet_proto . inet_service : verdict; elements = { tcp . 8080 : goto tcp-8080, udp . 53 : goto udp-53 }; }
 set secret { type ipv4_addr; }
 set separated { type ipv4_addr; }
 map services { type ipv4_addr : verdict; elements = { 10.211.0.7 : goto vip-10.211.0.7 }; }
 set subnets { type ipv4_addr; flags interval; elements = { 10.210.1.0/24 }; }
 set with_udp { type ipv4_addr; size 65535; flags dynamic; }
 chain admission {
  type filter hook input priority -151;
  udp dport 4789 @th,96,24 4210 ip saddr != @members drop
  udp dport 4789 @th,96,24 4210 ip6 saddr != @members6 drop
 }
 chain entering {
  type filter hook forward priority -149;
  oifname { \"gossipd0\", \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" } counter name \"entered\"
  ct state new iifname { \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" } counter name \"arrived\"
  oifname \"gossipddns0\" counter name \"asked\"
 }
 chain forward {
  type filter hook forward priority -150;
  ip daddr @idle meta l4proto tcp reject with tcp reset
  ip daddr @idle reject
  oifname { \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" } tcp flags & (syn | rst) == syn tcp option maxseg size set rt mtu
  ip daddr @hosts udp dport { 4789, 4788, 4791 } drop
  iifname \"gossipd0\" ip daddr @subnets udp dport { 4789, 4788, 4791 } drop
  oifname \"gossipdtun0\" ip saddr @secret ip daddr @subnets drop
  iifname \"gossipdtun0\" ip saddr @subnets ip daddr @secret drop
  iifname \"gossipd0\" ip daddr @subnets oifname != { \"gossipd0\", \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" } drop
  ct state established,related accept
  ip daddr 192.0.0.53 goto names
  ct mark and 0x04000000 != 0 ip saddr != @internal accept
  iifname \"gossipd0\" goto from_container
 }
 chain forwarded {
  type filter hook forward priority 300;
  oifname { \"gossipd0\", \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" } counter name \"passed\"
  ct state new iifname { \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" } counter name \"admitted\"
  oifname \"gossipddns0\" counter name \"delivered\"
 }
 chain from_container {
  ip saddr vmap @groups
  ip daddr @separated goto refuse
 }
 chain input {
  type filter hook input priority -150;
  iifname \"gossipd0\" udp dport { 4789, 4788, 4791 } drop
  ct state established,related accept
  iifname { \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" } ip daddr @subnets udp dport 4790 reject
  ip saddr @internal goto refuse
 }
 chain local {
  type filter hook output priority -150;
  oifname \"gossipd0\" icmp type redirect drop
 }
 chain names {
  oifname \"gossipddns0\" ct status dnat accept
  reject
 }
 chain names_local {
  type nat hook output priority -111;
 }
 chain names_query {
  type nat hook prerouting priority -111;
  iifname \"gossipd0\" ip daddr 10.210.1.1 meta l4proto { tcp, udp } th dport 53 dnat ip to 192.0.0.53
 }
 chain names_source {
  type nat hook postrouting priority 89;
  oifname \"gossipddns0\" ip saddr 10.210.1.0/24 snat ip to ip saddr
  oifname \"gossipddns0\" snat ip to 10.210.1.1
 }
 chain output {
  type nat hook output priority -110;
  ip daddr . meta l4proto . th dport @kept return
  meta nfproto ipv4 fib daddr type local meta l4proto . th dport vmap @published
 }
 chain own_address {
  oifname { \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" } snat ip to 10.210.1.0
  masquerade
 }
 chain postrouting {
  type nat hook postrouting priority 90;
  ct direction reply return
  oifname \"gossipdwg0\" ip saddr 10.210.1.0 snat ip to 10.210.1.1
  oifname { \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" } ip saddr 10.210.1.0/24 ip daddr @subnets snat ip to ip saddr
  ip saddr 10.210.1.0/24 oifname != { \"gossipd0\", \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" } masquerade
  ct mark and 0x08000000 == 0 return
  oifname \"lo\" return
  ip saddr 127.0.0.0/8 goto own_address
  oifname \"gossipd0\" ip saddr != 10.210.1.0/24 return
  ip saddr . ip daddr @itself masquerade
  oifname \"gossipd0\" ip saddr @guarded return
  oifname \"gossipd0\" ip daddr @guarded return
  ip saddr @hosts goto own_address
  fib saddr type local goto own_address
  oifname \"gossipdtun0\" ip daddr @keeping return
  goto own_address
 }
 chain prerouting {
  type nat hook prerouting priority -110;
  iifname { \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" } ip daddr @subnets udp dport 4790 return
  iifname \"gossipd0\" ip daddr vmap @services
  ip daddr . meta l4proto . th dport @kept return
  meta nfproto ipv4 fib daddr type local meta l4proto . th dport vmap @published
 }
 chain raw {
  type filter hook prerouting priority -300;
  iifname { \"gossipd0\", \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" } ip daddr 127.0.0.0/8 drop
  iifname \"gossipd0\" meta mark and 0x10000000 != 0 drop
 }
 chain refuse {
  ct status dnat reject with icmpx type port-unreachable
  meta l4proto tcp reject with tcp reset
  reject with icmpx type port-unreachable
 }
 chain strangers {
  type filter hook forward priority -151;
  iifname { \"gossipd0\", \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" } accept
  oifname != { \"gossipd0\", \"gossipdtun0\", \"gossipdvx0\", \"gossipdwg0\" } accept
  ct state established,related accept
  ct status dnat accept
  drop
 }
 chain tcp-8080 {
  ct mark set ct mark or 0x0c000000
  ip saddr @nodes meta l4proto tcp dnat ip to numgen random mod 1 map { 0 : 10.210.1.2 . 80 }
  meta l4proto tcp dnat ip to numgen random mod 2 map { 0 : 10.210.1.2 . 80, 1 : 10.210.2.2 . 80 }
 }
 chain udp-53 {
  ip daddr != 10.130.0.0/16 return
  ip daddr != 10.130.0.0/24 ip daddr != 127.0.0.1/32 return
  ct mark set ct mark or 0x0c000000
  meta l4proto udp dnat ip to jhash ip saddr mod 4 seed 0x676f7373 map { 0-2 : 10.130.0.2 . 53, 3 : 10.130.0.3 . 53 }
 }
 chain vip-10.211.0.7 {
  ct mark set ct mark or 0x08000000
  meta l4proto udp add @with_udp { ip daddr }
  dnat ip to numgen random mod 2 map { 0 : 10.210.1.2, 1 : 10.210.2.2 }
 }
}
";

    #[test]
    fn change_of_any_two_configurations_is_that_of_their_whole_tables() {
        let mut random = numbers(1);
        let mut config = || {
            let mut config = NetworkConfig::default();
            for n in 1..5 {
                let addresses = BTreeSet::from_iter((0..random(3)).map(|_| Ipv4Addr::from_bits(random(3))));
                let near = addresses.iter().map(|address| ((*address, 80).into(), 1)).collect();
                let backends = Backends { near, ..Backends::default() };
                config.published.extend((random(4) > 0).then(|| ((Protocol::Tcp, n.into()), backends.clone().into())));
                config.services.extend((random(4) > 0).then_some(([10, 211, 0, n].into(), backends.into())));
                let addresses = addresses.iter().copied();
                config.separation.separated = config.separation.separated.iter().chain(addresses.clone()).collect();
                config.separation.networks.extend((random(4) > 0).then(|| (n.to_string(), addresses.collect())));
            }
            config
        };
        for _ in 0..200 {
            let [before, after] = [config(), config()];
            assert_eq!(change(&before, &after), table(&after).change(&table(&before)));
        }
    }

    #[test]
    fn rules_of_a_published_port() {
        let pool: Pool = "10.210.0.0/16".parse().unwrap();
        let subnet = pool.subnet_of([10, 210, 1, 0].into()).unwrap();
        let task = |text: &str| text.parse().unwrap();
        let web = Backends {
            near: [(task("10.210.1.2:80"), 1), (task("10.210.2.2:80"), 1)].into(),
            local: [task("10.210.1.2:80")].into(),
            ..Backends::default()
        };
        let dns = Backends {
            near: [(task("10.130.0.2:53"), 3), (task("10.130.0.3:53"), 1)].into(),
            is_sticky: true,
            subnets: ["10.130.0.0/16", "10.130.0.0/24,127.0.0.1"].map(|value| publish_subnets(value).unwrap()).into(),
            ..Backends::default()
        };
        let tasks = [(task("10.210.1.2:0"), 1), (task("10.210.2.2:0"), 1)].into();
        let services = [
            ([10, 211, 0, 7].into(), Backends { near: tasks, ..Backends::default() }),
            ([10, 211, 0, 8].into(), Backends::default()),
        ];
        let config = NetworkConfig {
            services: services.map(|(address, backends)| (address, backends.into())).into(),
            own: Some(Place { subnet, address: [10, 130, 0, 1].into() }),
            nodes: [[10, 130, 0, 1].into(), [10, 130, 0, 2].into()].into(),
            published: [((Protocol::Tcp, 8080), web.into()), ((Protocol::Udp, 53), dns.into())].into(),
            kept: [([127, 0, 0, 53].into(), (Protocol::Udp, 53))].into(),
            has_containers: true,
            data_path_port: 4789,
            vxlan_id: 4210,
            members: [[10, 130, 0, 2].into()].into(),
            ..NetworkConfig::default()
        };
        assert_eq!(table(&config).whole(), RULES);
    }
}
