//! Listen and advertise addresses on hosts with several interfaces and Docker's bridges.

use gossipd::api::{Finding, FindingCode, StatusReport};
use gossipd_core::reserved::AGENT_LINKS;

use crate::fleet::{Namespace, PORT};
use crate::harness::{
    GOSSIPCTL, Node, Output, free_port, present_programs, unique_ip, wait_all_ready, wait_for, wait_for_output,
};
use crate::released_programs::released_programs;
use crate::sandbox;

/// Bridges that Docker adds to a host: the default bridge, the swarm's gateway bridge, and one of a user-defined
/// network.
const DOCKER_BRIDGES: [(&str, &str); 3] =
    [("docker0", "172.17.0.1/16"), ("docker_gwbridge", "172.18.0.1/16"), ("br-0a1b2c3d4e5f", "172.19.0.1/16")];

/// A host with Docker, and a daemon without configured addresses.
struct Machine {
    node: Node,
    namespace: Namespace,
}

impl Machine {
    fn new(name: &str) -> Self {
        let namespace = Namespace::new();
        for (bridge, address) in DOCKER_BRIDGES {
            namespace.sh(&format!(
                "ip link add {bridge} type bridge; ip addr add {address} dev {bridge}; ip link set {bridge} up"
            ));
        }
        let entry = namespace.entry();
        let entry: Vec<_> = entry.iter().map(String::as_str).collect();
        Self { node: Node::new(name).wrapped_in(&entry).on_port(PORT).without_listen_addr(), namespace }
    }

    fn add_address(&self, interface: &str, address: &str) {
        self.namespace.run(&format!("ip addr add {address} dev {interface}"));
    }

    /// The listen address and the advertised address.
    fn addresses(&self) -> (String, String) {
        let cluster = self.node.self_info().cluster.unwrap();
        (cluster.listen_addr.to_string(), cluster.advertise_addr.to_string())
    }
}

/// Two cloud hosts: `eth0` is public, `eth1` is private.
fn two_machines() -> Option<[Machine; 2]> {
    if !sandbox::can_use_namespaces(&["ip", "nsenter", "hostname"]) {
        return None;
    }
    let machines = ["swarm1", "swarm2"].map(Machine::new);
    let peer = machines[1].namespace.pid();
    for interface in ["eth0", "eth1"] {
        machines[0].namespace.run(&format!("ip link add {interface} type veth peer name {interface} netns {peer}"));
    }
    for (number, machine) in (1..).zip(&machines) {
        machine.add_address("eth0", &format!("198.51.100.{number}/24"));
        machine.add_address("eth1", &format!("10.130.0.{number}/16"));
        machine.namespace.sh("ip link set eth0 up; ip link set eth1 up");
    }
    Some(machines.map(|mut machine| {
        machine.node.start();
        machine
    }))
}

fn both(addr: &str) -> (String, String) {
    (addr.to_owned(), addr.to_owned())
}

#[test]
#[ignore = "needs root and tools"]
fn join_command_printed_by_init_works_on_a_host_with_several_addresses() {
    let Some([manager, mut worker]) = two_machines() else { return };
    let texts = ["could not choose an address", "(198.51.100.1 on eth0, 10.130.0.1 on eth1)", "--advertise-addr"];
    manager.node.ctl(&["init"]).fails(1, &texts);
    let output = manager.node.ctl(&["init", "--advertise-addr", "eth1"]).ok();
    assert_eq!(manager.addresses(), both("10.130.0.1:7946"));

    let line = output.lines().find_map(|line| line.trim().strip_prefix("gossipctl ")).unwrap();
    worker.node.ctl(&line.split(' ').collect::<Vec<_>>()).ok();
    assert_eq!(worker.addresses(), both("10.130.0.2:7946"));
    wait_all_ready(&[&manager.node, &worker.node]);

    // After a restart, the node keeps its address, though the interface has a second one.
    worker.node.terminate();
    worker.namespace.sh("ip addr flush dev eth1");
    worker.add_address("eth1", "10.130.0.77/16");
    worker.add_address("eth1", "10.130.0.2/16");
    worker.node.start();
    assert_eq!(worker.addresses(), both("10.130.0.2:7946"));
    wait_all_ready(&[&manager.node, &worker.node]);

    // If the interface gets a new address, the node uses it, also after a restart.
    worker.namespace.sh("ip addr flush dev eth1; ip addr add 10.130.0.3/16 dev eth1");
    wait_for("the worker to use the new address", || match worker.addresses() {
        addresses if addresses == both("10.130.0.3:7946") => Ok(()),
        addresses => Err(format!("{addresses:?}")),
    });
    worker.node.terminate();
    worker.namespace.sh("ip addr flush dev eth1; ip addr add 10.130.0.4/16 dev eth1");
    worker.node.start();
    assert_eq!(worker.addresses(), both("10.130.0.4:7946"));
    wait_all_ready(&[&manager.node, &worker.node]);
}

#[test]
#[ignore = "needs root and tools"]
fn node_returns_from_a_floating_address_to_its_own_but_not_after_a_restart() {
    let Some([manager, mut worker]) = two_machines() else { return };
    manager.node.ctl(&["init", "--advertise-addr", "eth1"]).ok();
    let token = manager.node.token("worker");
    worker.node.ctl(&["join", "--advertise-addr", "eth1", "--token", &token, "10.130.0.1"]).ok();
    worker.node.ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    let wait_until_served_at = |address: &str| {
        wait_for_output(&manager.node, &["endpoint", "ls", "--usable"], &format!(" {address}/32 "));
    };

    worker.namespace.sh("echo 1 >/proc/sys/net/ipv4/conf/eth1/promote_secondaries");
    worker.add_address("eth1", "10.130.0.100/16");
    worker.namespace.run("ip addr del 10.130.0.2/16 dev eth1");
    wait_until_served_at("10.130.0.100");
    worker.add_address("eth1", "10.130.0.2/16");
    wait_until_served_at("10.130.0.2");
    assert_eq!(worker.addresses(), both("10.130.0.2:7946"));
    wait_for_output(&worker.node, &["status"], "Findings: none");

    // The same at a boot, if the lease comes after the floating address.
    worker.node.terminate();
    worker.namespace.run("ip addr del 10.130.0.2/16 dev eth1");
    worker.node.start();
    wait_until_served_at("10.130.0.100");
    worker.add_address("eth1", "10.130.0.2/16");
    wait_until_served_at("10.130.0.2");

    // Now the machine is renumbered, and its former address floats.
    worker.namespace.run("ip addr del 10.130.0.2/16 dev eth1");
    wait_until_served_at("10.130.0.100");
    worker.node.terminate_and_restart();
    worker.add_address("eth1", "10.130.0.2/16");
    // Nothing tells of a check that has changed nothing. The daemon checks every 2 s.
    std::thread::sleep(std::time::Duration::from_secs(5));
    assert_eq!(worker.addresses(), both("10.130.0.100:7946"));
    assert!(finding(&worker.node, FindingCode::FormerAddress).is_some());
}

fn finding(node: &Node, code: FindingCode) -> Option<Finding> {
    let report: StatusReport = serde_json::from_str(&node.get("/v1/status").body).unwrap();
    report.findings.into_iter().find(|finding| finding.code == code)
}

#[test]
#[ignore = "needs root, tools and the released programs"]
fn released_version_starts_with_a_stored_former_address_and_the_warning_returns_after_the_upgrade() {
    let Some(released) = released_programs() else { return };
    let Some([mut machine, _peer]) = two_machines() else { return };
    machine.node.ctl(&["init", "--advertise-addr", "eth1"]).ok();
    machine.node.terminate();
    machine.namespace.sh("ip addr flush dev eth1; ip addr add 10.130.0.101/16 dev eth1");
    machine.node.start();
    machine.add_address("eth1", "10.130.0.1/16");
    assert!(finding(&machine.node, FindingCode::FormerAddress).is_some());

    machine.node.set_programs(&released);
    machine.node.terminate_and_restart();
    assert_eq!(machine.addresses(), both("10.130.0.101:7946"));

    machine.node.set_programs(present_programs());
    machine.node.terminate_and_restart();
    assert!(finding(&machine.node, FindingCode::FormerAddress).is_some());
}

#[test]
#[ignore = "needs root and tools"]
fn former_address_is_a_warning_while_the_interface_has_it_and_each_remedy_clears_it() {
    let Some(mut machines) = two_machines() else { return };
    machines[0].node.ctl(&["init", "--advertise-addr", "eth1", "--data-path-addr", "eth1"]).ok();
    let token = machines[0].node.token("worker");
    // The worker's daemon chooses its address.
    machines[1].node.ctl(&["join", "--token", &token, "10.130.0.1"]).ok();

    // The manager returns to its former address, and the worker stays at the new one.
    for (place, remedy, chosen) in [(0, 0, "10.130.0.1"), (1, 1, "10.130.0.102")] {
        let machine = &mut machines[place];
        let former = format!("10.130.0.{}/16", place + 1);
        let name = format!("web{place}");
        machine.node.ctl(&["endpoint", "add", &name, "--port", "80", "--wait"]).ok();
        machine.namespace.sh(&format!("ip addr flush dev eth1; ip addr add 10.130.0.10{}/16 dev eth1", place + 1));
        let list = ["endpoint", "ls", "--usable", "--service", &name];
        wait_for_output(&machine.node, &list, &format!(" 10.130.0.10{}/32 ", place + 1));
        machine.node.terminate_and_restart();
        assert_eq!(finding(&machine.node, FindingCode::FormerAddress), None);

        machine.add_address("eth1", &former);
        let found = finding(&machine.node, FindingCode::FormerAddress).unwrap();
        wait_for("a node that is not degraded", || {
            let health = machine.node.get("/v1/health?strict=true");
            if health.status == 200 { Ok(()) } else { Err(health.body) }
        });

        let advice = found.remedy.split(" '").nth(remedy + 1).unwrap().split('\'').next().unwrap();
        machine.node.ctl(&Vec::from_iter(advice.split(' ').skip(1))).ok();
        assert_eq!(finding(&machine.node, FindingCode::FormerAddress), None, "{advice}");
        machine.node.terminate_and_restart();
        assert_eq!(machine.addresses(), both(&format!("{chosen}:7946")));
        wait_for_output(&machine.node, &["status"], "Findings: none");
        wait_for_output(&machines[1 - place].node, &list, &format!(" {chosen}/32 "));
    }
}

#[test]
#[ignore = "needs root and tools"]
fn init_ignores_docker_bridges_and_advertises_the_only_other_address() {
    if !sandbox::can_use_namespaces(&["ip", "nsenter", "hostname"]) {
        return;
    }
    let mut machine = Machine::new("swarm1");
    machine.namespace.sh("ip link add eth0 type bridge; ip link set eth0 up");
    machine.add_address("eth0", "192.0.2.1/24");
    machine.node.start();
    machine.node.init();
    assert_eq!(machine.addresses(), both("192.0.2.1:7946"));
    // An interface that is added later changes nothing.
    machine.namespace.sh("ip link add wg0 type bridge; ip link set wg0 up");
    machine.add_address("wg0", "10.8.0.1/24");
    machine.node.terminate();
    machine.node.start();
    assert_eq!(machine.addresses(), both("192.0.2.1:7946"));
}

#[test]
#[ignore = "needs root and tools"]
fn advertising_a_nonlocal_address_without_listen_addr_is_refused() {
    let Some([mut machine, _peer]) = two_machines() else { return };
    let texts =
        ["10.130.0.99 cannot be advertised", "198.51.100.1 on eth0, 10.130.0.1 on eth1", "NAT", "--listen-addr"];
    let refused = |output: Output| {
        let output = output.fails(1, &texts);
        assert!(!output.contains("docker"), "{output}");
    };
    refused(machine.node.ctl(&["init", "--advertise-addr", "10.130.0.99"]));
    // The configuration file and the daemon's flags are checked in the same way.
    machine.node.terminate();
    machine.node.set_config("advertise_addr = \"10.130.0.99\"\n");
    machine.node.start();
    machine.node.wait_for_log(&["key=\"advertise_addr\"", texts[0]]);
    refused(machine.node.ctl(&["init"]));
    machine.node.set_config("");
    machine.node.terminate();
    machine.node = machine.node.with_flags(&["--advertise-addr", "10.130.0.99"]);
    machine.node.start();
    refused(machine.node.ctl(&["init"]));
    machine.node.ctl(&["init", "--listen-addr", "eth1"]).ok();
    assert_eq!(machine.addresses(), ("10.130.0.1:7946".to_owned(), "10.130.0.99:7946".to_owned()));
}

#[test]
#[ignore = "needs root and tools"]
fn join_behind_a_dropping_firewall_names_the_port_and_the_fix() {
    let Some([manager, worker]) = two_machines() else { return };
    manager.node.ctl(&["init", "--advertise-addr", "eth1"]).ok();
    // Replies of the manager's host are lost, as behind a firewall that drops packets.
    manager.namespace.run("ip route add blackhole 10.130.0.2/32");
    let token = manager.node.token("worker");
    worker.node.try_join(&token, &["10.130.0.1"]).fails(
        1,
        &[
            "10.130.0.1:7946 (no answer within 3.000 s",
            "If 10.130.0.1 is up, its firewall drops 7946/tcp",
            "deploy/ufw/setup.sh --interface",
            "ufw allow in on INTERFACE to any port 7946",
            "'gossipctl doctor 10.130.0.1'",
        ],
    );
    manager.namespace.run("ip route del blackhole 10.130.0.2/32");
    worker.node.try_join(&token, &["10.130.0.1"]).ok();
}

#[test]
fn join_is_refused_if_the_manager_cannot_connect_back() {
    let manager = Node::started("manager");
    manager.init();
    // As behind NAT: the address that the node would advertise is not its own, and nothing answers there.
    let (own, ip) = (unique_ip(), unique_ip());
    let seen = format!("{ip}:{}", free_port(ip));
    let worker = Node::started("worker");
    let token = manager.token("worker");
    let join = |options: &[&str]| {
        let listen = format!("{own}:{}", free_port(own));
        let remote = manager.addr().to_string();
        worker.ctl(&[&["join", "--token", &token, "--listen-addr", &listen], options, &[&remote]].concat())
    };
    let cause = format!("{} cannot reach this node at {seen}: ", manager.addr());
    join(&["--advertise-addr", &seen]).fails(1, &[&cause, "NAT", "--advertise-addr", "--listen-addr", "open port"]);
    assert!(!worker.is_member_on_disk());
    assert_eq!(manager.members().unwrap().len(), 1);
    join(&[]).ok();
    wait_all_ready(&[&manager, &worker]);
}

#[test]
#[ignore = "needs root and tools"]
fn ipv6_address_in_an_ipv4_cluster_is_refused() {
    let Some([manager, worker]) = two_machines() else { return };
    manager.node.ctl(&["init", "--advertise-addr", "eth1"]).ok();
    worker.namespace.run("ip addr add 2001:db8::2/64 dev eth1 nodad");
    let token = manager.node.token("worker");
    let join = ["join", "--token", &token, "--advertise-addr", "2001:db8::2", "10.130.0.1"];
    let texts = ["this node at [2001:db8::2]:7946", "the cluster uses IPv4, and that is an IPv6 address"];
    worker.node.ctl(&join).fails(1, &texts);
}

#[test]
fn member_changes_its_address_with_join() {
    let nodes = ["manager", "worker"].map(Node::started);
    let [manager, worker] = &nodes;
    manager.init();
    worker.join(manager, "worker");
    worker.ctl(&["endpoint", "add", "web", "--port", "80"]).ok();
    let (id, ip) = (worker.id(), unique_ip());
    let addr = format!("{ip}:{}", free_port(ip));
    let remote = manager.addr().to_string();
    worker.ctl(&["join", "--listen-addr", &addr, "--advertise-addr", &addr, &remote]).ok();
    wait_for("the new address", || match manager.member(&id)?.address.to_string() {
        found if found == addr => Ok(()),
        found => Err(found),
    });
    wait_all_ready(&[manager, worker]);
    // An address that this machine does not have changes nothing.
    let bad = worker.ctl(&["join", "--listen-addr", "192.0.2.1", "--advertise-addr", "192.0.2.1", &remote]);
    bad.fails(1, &["192.0.2.1", "this node keeps its addresses"]);
    wait_all_ready(&[manager, worker]);
    // Nor does one at which the node does not listen.
    let deaf = worker.ctl(&["join", "--advertise-addr", &unique_ip().to_string(), &remote]);
    deaf.fails(1, &[&format!("listens on {ip} only"), "--listen-addr", "this node keeps its addresses"]);
    assert_eq!(manager.member(&id).unwrap().address.to_string(), addr);
    assert!(manager.ctl(&["endpoint", "ls"]).ok().contains("web"));
    // The test's configuration names the former address.
    let status = worker.ctl(&["status"]).stdout;
    assert!(
        status.contains("listen-failed") && status.contains(&format!("was given --listen-addr {addr}")),
        "{status}"
    );
}

#[test]
fn only_node_of_a_cluster_changes_its_address_and_joins_no_other_cluster() {
    let nodes = ["one", "other"].map(Node::started);
    nodes.iter().for_each(Node::init);
    let [one, other] = &nodes;
    let (before, ip) = (one.addr(), unique_ip());
    let addr = format!("{ip}:{}", free_port(ip));
    let join = |more: &[&str]| one.ctl(&[&["join", "--listen-addr", &addr, "--advertise-addr", &addr], more].concat());
    let remote = other.addr().to_string();
    join(&["--token", &other.token("worker"), &remote]).fails(1, &["already in cluster"]);
    assert_eq!(join(&[&remote]).code, 1);
    assert_eq!(one.addr(), before);
    join(&[&before.to_string()]).ok();
    assert_eq!(one.addr().to_string(), addr);
}

#[test]
#[ignore = "needs root and tools"]
fn link_that_is_down_is_reported() {
    let Some([machine, peer]) = two_machines() else { return };
    machine.node.ctl(&["init", "--advertise-addr", "eth1", "--data-path-addr", "eth0"]).ok();
    let problem = |expected: &str| {
        wait_for(expected, || {
            let status = machine.node.ctl(&["status"]);
            if status.code == 11 && status.stdout.contains(expected) { Ok(()) } else { Err(format!("{status:#?}")) }
        });
    };
    peer.namespace.run("ip link set eth0 down");
    problem("interface eth0 with the address 198.51.100.1 has no link");
    machine.namespace.run("ip link set eth1 down");
    problem("interface eth1 with the address 10.130.0.1 is switched off ('ip link set eth1 up')");
}

/// Whether the node reports that no interface has its address.
fn has_no_address(node: &Node) -> bool {
    finding(node, FindingCode::AddressMissing).is_some()
}

#[test]
#[ignore = "needs root and tools"]
fn members_that_start_before_their_interfaces_have_addresses_wait_for_them() {
    let Some([mut manager, mut worker]) = two_machines() else { return };
    // The manager names its interface, and the worker its address.
    manager.node.ctl(&["init", "--advertise-addr", "eth1"]).ok();
    let token = manager.node.token("worker");
    worker.node.ctl(&["join", "--advertise-addr", "10.130.0.2", "--token", &token, "10.130.0.1"]).ok();
    wait_all_ready(&[&manager.node, &worker.node]);
    for machine in [&mut manager, &mut worker] {
        let before = machine.addresses();
        machine.node.terminate();
        machine.namespace.sh("ip addr flush dev eth1; ip link set eth1 down");
        machine.node.start();
        assert_eq!(machine.addresses(), before);
        assert!(has_no_address(&machine.node));
    }
    // The manager's interface gets another address than before.
    for (machine, address) in [(&manager, "10.130.0.77/16"), (&worker, "10.130.0.2/16")] {
        machine.namespace.sh("ip link set eth1 up");
        machine.add_address("eth1", address);
    }
    wait_for("the manager to use its new address", || match manager.addresses() {
        addresses if addresses == both("10.130.0.77:7946") => Ok(()),
        addresses => Err(format!("{addresses:?}")),
    });
    wait_all_ready(&[&manager.node, &worker.node]);
    assert!(!has_no_address(&manager.node) && !has_no_address(&worker.node));
}

#[test]
#[ignore = "needs root and tools"]
fn manager_at_a_new_address_returns_with_the_advised_command() {
    let Some([mut manager, worker]) = two_machines() else { return };
    manager.node.ctl(&["init", "--advertise-addr", "10.130.0.1"]).ok();
    worker.node.ctl(&["join", "--token", &manager.node.token("worker"), "10.130.0.1"]).ok();
    wait_all_ready(&[&manager.node, &worker.node]);
    manager.node.terminate();
    manager.namespace.sh("ip addr flush dev eth1; ip addr add 10.130.0.11/16 dev eth1");
    manager.node.start();

    let remedy = finding(&manager.node, FindingCode::AddressMissing).unwrap().remedy;
    let advice = remedy.split('\'').find(|part| part.starts_with("gossipctl join")).unwrap();
    let advice = advice.replace("NEW-ADDRESS", "10.130.0.11");
    manager.node.ctl(&Vec::from_iter(advice.split(' ').skip(1))).ok();
    wait_for_output(&worker.node, &["members"], "10.130.0.11:7946 Ready");
    wait_for_output(&manager.node, &["status"], "Findings: none");
}

#[test]
#[ignore = "needs root and tools"]
fn server_on_loopback_is_reported_beside_the_agent_but_not_if_the_operator_routes_to_loopback() {
    let Some([mut machine, _peer]) = two_machines() else { return };
    // The daemon's own metrics are the server.
    machine.node.terminate();
    machine.node.set_config("[metrics]\nlisten = \"127.0.0.1:8000\"\n");
    machine.node.start();
    machine.node.ctl(&["init", "--advertise-addr", "eth1"]).ok();
    let route_to_loopback = |link: &str, value: u8| {
        machine.namespace.sh(&format!("echo {value} >/proc/sys/net/ipv4/conf/{link}/route_localnet"));
    };
    let add = format!("{GOSSIPCTL} --socket {} endpoint add cache --port 8000", machine.node.socket().display());
    let warns = || {
        let added = machine.namespace.try_run(&add);
        assert_eq!(added.code, 0, "{added:?}");
        added.stderr.contains("accepts connections at 127.0.0.1:8000")
    };

    for link in AGENT_LINKS {
        machine.namespace.run(&format!("ip link add {link} type bridge"));
        route_to_loopback(link, 1);
    }
    assert!(warns());
    for link in ["eth1", "all"] {
        route_to_loopback(link, 1);
        assert!(!warns(), "{link}");
        route_to_loopback(link, 0);
    }
}
