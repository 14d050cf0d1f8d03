//! Real daemons on real interfaces with network faults: packet loss, blocked UDP, one-way links, partitions, new
//! addresses, small MTU. Detection and recovery times are printed, but no test depends on them.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use gossipd::record::Status;
use nix::sys::signal::Signal;
use testkit::daemons::wait_closely_for;

use crate::fleet::{Family, Fleet, Host, PORT, Stream, can_run_fleet, print_times};
use crate::harness::{Node, wait_all_ready, wait_for, wait_for_output, wait_for_probes, wait_for_status};
use crate::sandbox;

/// Duration of a fault that must have no effect. In 5 s each node sends about 20 probes. With `GOSSIPD_TEST_LONG` it is
/// five minutes.
fn fault_duration() -> Duration {
    let is_long = std::env::var_os("GOSSIPD_TEST_LONG").is_some();
    Duration::from_secs(if is_long { 300 } else { 5 })
}

/// The streams of all hosts but `excluded`.
fn others<'a>(streams: &'a [Stream], excluded: &'a [usize]) -> impl Iterator<Item = &'a Stream> {
    streams.iter().enumerate().filter(|(at, _)| !excluded.contains(at)).map(|(_, stream)| stream)
}

/// Waits until all hosts are ready again. Fails if a host other than `faulty` was ever reported as down by the others.
#[track_caller]
fn assert_recovers(fleet: &Fleet, streams: &[Stream], faulty: &[usize]) {
    wait_all_ready(&fleet.nodes());
    let names: Vec<_> = faulty.iter().map(|at| fleet.hosts[*at].node.name.as_str()).collect();
    others(streams, faulty).for_each(|stream| stream.assert_affected_only(&names));
}

fn is_degraded(node: &Node, reason: &str) -> Result<(), String> {
    let degraded = node.self_info().cluster.unwrap().degraded;
    let words = serde_json::to_string(&degraded).unwrap();
    if words.contains(reason) { Ok(()) } else { Err(words) }
}

/// Prints the time from `kill -9` to the event in each other host's stream. `gossip-sim run S2@25 --real` does the same with 25 hosts.
#[test]
#[ignore = "needs root and tools"]
fn killed_daemon_is_down_at_all_others_and_no_other_node_is() {
    if !can_run_fleet() {
        return;
    }
    let mut fleet = Fleet::formed(3);
    let streams = fleet.watch_members();
    let killed_at = Instant::now();
    fleet.hosts[1].node.kill();
    let name = fleet.hosts[1].node.name.clone();
    let times = others(&streams, &[1]).map(|stream| stream.sees(&name, "down") - killed_at).collect();
    print_times("kill -9 of one of 3 hosts: down at all others", times);
    others(&streams, &[1]).for_each(|stream| stream.assert_affected_only(&[&name]));
}

#[test]
#[ignore = "needs root and tools"]
fn daemon_stopped_for_three_seconds_is_not_down() {
    if !can_run_fleet() {
        return;
    }
    let fleet = Fleet::formed(3);
    let streams = fleet.watch_members();
    fleet.hosts[1].node.signal(Signal::SIGSTOP);
    thread::sleep(Duration::from_secs(3));
    fleet.hosts[1].node.signal(Signal::SIGCONT);
    fleet.nodes().into_iter().for_each(wait_for_probes);
    assert_recovers(&fleet, &streams, &[]);
}

#[test]
#[ignore = "needs root and tools"]
fn daemon_with_a_new_address_keeps_its_node_id() {
    if !can_run_fleet() {
        return;
    }
    let mut fleet = Fleet::formed(3);
    let streams = fleet.watch_members();
    let id = fleet.hosts[1].node.id();
    let is_at = |fleet: &Fleet, addr: &str| {
        for host in [0, 2] {
            wait_for(&format!("the address {addr} of {id}"), || {
                let member = fleet.hosts[host].node.member(&id)?;
                let is_there = member.status == Status::Ready && member.address.to_string() == format!("{addr}:{PORT}");
                if is_there { Ok(()) } else { Err(format!("{member:?}")) }
            });
        }
    };
    // The VXLAN endpoint of a network is the node's address, unless `--data-path-addr` sets another one.
    fleet.hosts[1].node.ctl(&["network", "attach", "front"]).ok();
    fleet.hosts[1].node.ctl(&["network", "attach", "--data-path-addr", "192.0.2.7", "fixed"]).ok();
    let ends_at = |fleet: &Fleet, network: &str, addr: &str| {
        wait_for(&format!("the data path address {addr} of network {network}"), || {
            let shown = fleet.hosts[0].node.get(&format!("/v1/networks/{network}")).json();
            let vtep = shown["nodes"][0]["data_path_addr"].clone();
            if vtep == addr { Ok(()) } else { Err(shown.to_string()) }
        });
    };
    ends_at(&fleet, "fixed", "192.0.2.7");
    // A new address after a restart.
    fleet.hosts[1].node.terminate();
    fleet.hosts[1].namespace.sh("ip addr flush dev eth1; ip addr add 10.130.7.7/16 dev eth1");
    fleet.hosts[1].node.set_listen_addr("eth1");
    fleet.hosts[1].node.start();
    is_at(&fleet, "10.130.7.7");
    ends_at(&fleet, "front", "10.130.7.7");
    // A new address while the daemon runs: it listens on an interface, so it uses the new address.
    fleet.hosts[1].namespace.sh("ip addr flush dev eth1; ip addr add 10.130.8.8/16 dev eth1");
    is_at(&fleet, "10.130.8.8");
    ends_at(&fleet, "front", "10.130.8.8");
    ends_at(&fleet, "fixed", "192.0.2.7");
    assert_eq!(fleet.hosts[0].node.member(&id).unwrap().data_path_addr.unwrap().to_string(), "10.130.8.8");
    assert_eq!(fleet.hosts[1].node.id(), id);
    assert_recovers(&fleet, &streams, &[1]);
}

#[test]
#[ignore = "needs root and tools"]
fn no_node_is_down_at_20_percent_packet_loss() {
    if !can_run_fleet() {
        return;
    }
    let fleet = Fleet::formed(5);
    let streams = fleet.watch_members();
    fleet.hosts.iter().for_each(|host| host.drops("in", "iifname eth1 numgen random mod 100 < 20"));
    thread::sleep(fault_duration());
    fleet.hosts.iter().for_each(Host::heals);
    assert_recovers(&fleet, &streams, &[]);
}

#[test]
#[ignore = "needs root and tools"]
fn host_with_blocked_udp_is_ready_and_reports_udp_blocked() {
    if !can_run_fleet() {
        return;
    }
    let fleet = Fleet::formed(4);
    let streams = fleet.watch_members();
    for way in ["in", "out"] {
        fleet.hosts[2].drops(way, "meta l4proto udp");
    }
    wait_for("the host to report udp-blocked", || is_degraded(&fleet.hosts[2].node, "udp-blocked"));
    let id = fleet.hosts[2].node.id();
    // The others reach it over TCP and list it as ready and degraded.
    for host in [0, 1, 3] {
        wait_for("the others to list udp-blocked", || {
            let member = fleet.hosts[host].node.member(&id)?;
            let words = serde_json::to_string(&member.degraded).unwrap();
            if member.status == Status::Ready && words.contains("udp-blocked") { Ok(()) } else { Err(words) }
        });
    }
    let line = format!("TCP only: {} (udp-blocked; ", fleet.hosts[2].node.name);
    wait_for_output(&fleet.hosts[0].node, &["status"], &line);
    fleet.hosts[2].heals();
    assert_recovers(&fleet, &streams, &[]);
}

/// One host receives nothing (`in`) or sends nothing (`out`).
fn test_one_way_fault(way: &str, interface: &str) {
    let fleet = Fleet::formed(5);
    let streams = fleet.watch_members();
    let name = &fleet.hosts[3].node.name;
    fleet.hosts[3].drops(way, interface);
    others(&streams, &[3]).for_each(|stream| _ = stream.sees(name, "down"));
    wait_for("the host to report isolated", || is_degraded(&fleet.hosts[3].node, "isolated"));
    fleet.hosts[3].heals();
    assert_recovers(&fleet, &streams, &[3]);
    // The faulty host has declared no other node down.
    streams[3].assert_affected_only(&[name]);
}

#[test]
#[ignore = "needs root and tools"]
fn host_that_receives_nothing_is_down_and_declares_no_other_node_down() {
    if can_run_fleet() {
        test_one_way_fault("in", "iifname eth1");
    }
}

#[test]
#[ignore = "needs root and tools"]
fn host_that_sends_nothing_is_down_and_declares_no_other_node_down() {
    if can_run_fleet() {
        test_one_way_fault("out", "oifname eth1");
    }
}

#[test]
#[ignore = "needs root and tools"]
fn host_without_link_is_down_and_declares_no_other_node_down() {
    if !can_run_fleet() {
        return;
    }
    let fleet = Fleet::formed(4);
    let streams = fleet.watch_members();
    fleet.set_link(2, "down");
    others(&streams, &[2]).for_each(|stream| _ = stream.sees(&fleet.hosts[2].node.name, "down"));
    fleet.set_link(2, "up");
    assert_recovers(&fleet, &streams, &[2]);
}

/// The spec entries and endpoints that a daemon lists.
fn specs_and_endpoints(node: &Node) -> Result<String, String> {
    let specs = node.get("/v1/specs").json();
    let endpoints = node.get("/v1/endpoints").json();
    let text = format!("{} {}", specs["specs"], endpoints["endpoints"]);
    // While the owner of an endpoint is down, each node reports since when, by its own clock.
    if text.contains("owner_down_since\":\"") { Err(text) } else { Ok(text) }
}

#[test]
#[ignore = "needs root and tools"]
fn writes_on_both_sides_of_a_partition_converge_after_it() {
    if !can_run_fleet() {
        return;
    }
    let fleet = Fleet::formed(5);
    // Each side has a manager.
    fleet.hosts[0].node.ctl(&["node", "promote", "swarm4"]).ok();
    wait_for("a second manager", || {
        let role = fleet.hosts[3].node.self_info().cluster.unwrap().role;
        if role.to_string() == "manager" { Ok(()) } else { Err(role.to_string()) }
    });
    fleet.hosts.iter().for_each(|host| drop(host.node.ctl(&["network", "attach", "--wait", "web"]).ok()));
    let set = |at: usize, task: &str, last: u8| {
        let address = format!("10.0.9.{last}/24");
        let flags = ["endpoint", "set", "--network", "web", "--service", "shop", "--task", task, "--address", &address];
        fleet.hosts[at].node.ctl(&flags).ok()
    };
    for at in 0..5 {
        set(at, &format!("before.{at}"), 10 + u8::try_from(at).unwrap());
    }
    let streams = fleet.watch_members();
    fleet.cut(&[0, 1, 2], &[3, 4]);
    fleet.cut(&[3, 4], &[0, 1, 2]);
    let sides: [&[usize]; 2] = [&[0, 1, 2], &[3, 4]];
    for (side, other) in [(sides[0], sides[1]), (sides[1], sides[0])] {
        for (at, gone) in side.iter().flat_map(|at| other.iter().map(move |gone| (*at, *gone))) {
            let id = fleet.hosts[gone].node.id();
            wait_for_status(&fleet.hosts[at].node, &id, Status::Down);
        }
    }
    fleet.hosts[0].node.ctl(&["node", "update", "--availability", "drain", "swarm2"]).ok();
    fleet.hosts[3].node.ctl(&["node", "update", "--availability", "pause", "swarm5"]).ok();
    fleet.hosts[3].node.ctl(&["node", "update", "--label-add", "side=right", "swarm1"]).ok();
    fleet.hosts[1].node.ctl(&["endpoint", "rm", "before.1"]).ok();
    fleet.hosts[4].node.ctl(&["endpoint", "rm", "before.4"]).ok();
    set(2, "during.2", 32);
    set(4, "during.4", 34);
    let healed_at = Instant::now();
    [3, 4, 0, 1, 2].into_iter().for_each(|at| fleet.hosts[at].heals());
    wait_all_ready(&fleet.nodes());
    wait_closely_for("the same spec entries and endpoints on all nodes", || {
        let all: Vec<_> = fleet.nodes().into_iter().map(specs_and_endpoints).collect::<Result<_, _>>()?;
        let has = |word: &&str| all[0].contains(*word);
        let words = ["during.2", "during.4", "before.0", "drain", "pause", "right"];
        let is_complete = words.iter().all(has) && !has(&"before.1") && !has(&"before.4");
        if is_complete && all.iter().all(|view| *view == all[0]) { Ok(()) } else { Err(all.join("\n")) }
    });
    print_times("partition 3|2 with writes on both sides: all nodes equal", vec![healed_at.elapsed()]);
    drop(streams);
}

#[test]
#[ignore = "needs root and tools"]
fn restarted_seeds_without_contacts_are_found_by_the_others() {
    if !can_run_fleet() {
        return;
    }
    let mut fleet = Fleet::formed(5);
    // All nodes joined through the first host. The second one is restarted in the same way.
    for seed in [0, 1] {
        fleet.hosts[seed].node.kill();
        let contacts = fleet.hosts[seed].node.state_dir().join("contacts.json");
        let _ = fs::remove_file(contacts);
    }
    for seed in [0, 1] {
        fleet.hosts[seed].node.start();
    }
    wait_all_ready(&fleet.nodes());
    // A host that has lost its disk joins again as a new node.
    fleet.hosts[1].node.kill();
    fs::remove_dir_all(fleet.hosts[1].node.state_dir()).unwrap();
    fleet.hosts[1].node.start();
    fleet.hosts[1].node.join(&fleet.hosts[0].node, "worker");
    wait_all_ready(&fleet.nodes());
}

#[test]
#[ignore = "needs root and tools"]
fn no_datagram_is_fragmented_at_an_mtu_of_1280_bytes() {
    if !can_run_fleet() || !sandbox::has_programs(&["ping"]) {
        return;
    }
    let fleet = Fleet::formed(4);
    let streams = fleet.watch_members();
    for (at, host) in fleet.hosts.iter().enumerate() {
        fleet.set_link(at, "mtu 1280");
        // Counts packets before the kernel reassembles fragments.
        host.namespace.sh("ip link set eth1 mtu 1280
             nft 'table inet capture {
               counter fragments { }
               counter datagrams { }
               chain seen {
                 type filter hook prerouting priority -450;
                 ip frag-off & 0x3fff != 0 counter name fragments
                 exthdr frag exists counter name fragments
                 udp dport 7946 counter name datagrams
               }
             }'");
    }
    // Many large endpoints fill datagrams up to their maximum size.
    fleet.hosts.iter().for_each(|host| drop(host.node.ctl(&["network", "attach", "--wait", "web"]).ok()));
    let long = "x".repeat(200);
    for (at, host) in fleet.hosts.iter().enumerate() {
        for n in 0..20 {
            let (task, address) = (format!("t{at}.{n}"), format!("10.0.{at}.{n}/16"));
            let label = format!("note={long}");
            let flags = ["--network", "web", "--task", &task, "--address", &address, "--label", &label];
            host.node.ctl(&[&["endpoint", "set"], &flags[..]].concat()).ok();
        }
    }
    wait_for("80 endpoints on each node", || {
        let counts = fleet
            .nodes()
            .into_iter()
            .map(|node| node.get("/v1/endpoints").json()["endpoints"].as_array().map(Vec::len));
        let counts: Vec<_> = counts.collect();
        if counts.iter().all(|count| *count == Some(80)) { Ok(()) } else { Err(format!("{counts:?}")) }
    });
    let packets = |host: &Host, counter: &str| -> u64 {
        let text = host.namespace.run(&format!("nft list counter inet capture {counter}"));
        let words: Vec<_> = text.split_whitespace().collect();
        words.windows(2).find(|two| two[0] == "packets").unwrap()[1].parse().unwrap()
    };
    for host in &fleet.hosts {
        assert_eq!(packets(host, "fragments"), 0, "{}", host.node.name);
        assert!(packets(host, "datagrams") > 50, "{}", host.node.name);
    }
    // Check of the counter: a ping above the MTU is fragmented and counted.
    let too_large = format!("ping -c 1 -s 2000 {}", fleet.hosts[1].v4());
    fleet.hosts[0].namespace.run(&too_large);
    assert!(packets(&fleet.hosts[1], "fragments") > 1);
    assert_recovers(&fleet, &streams, &[]);
}

/// Forms a cluster in which each host uses the listen and advertise addresses that `addresses` returns. Then kills and
/// restarts a node.
fn test_cluster_on(family: Family, addresses: impl Fn(&Host) -> (String, String)) {
    let fleet = Fleet::of(3, family);
    let at = |host: &Host| {
        let (listen, advertise) = addresses(host);
        (format!("{listen}:{PORT}"), format!("{advertise}:{PORT}"))
    };
    let (listen, advertise) = at(&fleet.hosts[0]);
    fleet.hosts[0].node.ctl(&["init", "--listen-addr", &listen, "--advertise-addr", &advertise]).ok();
    let token = fleet.hosts[0].node.token("worker");
    for host in &fleet.hosts[1..] {
        let (listen, own) = at(host);
        let flags = ["join", "--token", &token, "--listen-addr", &listen, "--advertise-addr", &own, &advertise];
        host.node.ctl(&flags).ok();
    }
    wait_all_ready(&fleet.nodes());
    for host in &fleet.hosts {
        assert_eq!(host.node.addr().to_string(), at(host).1);
    }
    let (streams, name) = (fleet.watch_members(), fleet.hosts[2].node.name.clone());
    let Fleet { mut hosts, .. } = fleet;
    hosts[2].node.kill();
    streams[..2].iter().for_each(|stream| _ = stream.sees(&name, "down"));
    hosts[2].node.start();
    wait_all_ready(&hosts.iter().map(|host| &host.node).collect::<Vec<_>>());
}

#[test]
#[ignore = "needs root and tools"]
fn cluster_forms_on_ipv6_only_hosts() {
    if can_run_fleet() {
        test_cluster_on(Family::V6, |host| (format!("[{}]", host.v6()), format!("[{}]", host.v6())));
    }
}

#[test]
#[ignore = "needs root and tools"]
fn cluster_forms_on_dual_stack_hosts() {
    if can_run_fleet() {
        test_cluster_on(Family::Both, |host| ("0.0.0.0".to_owned(), host.v4()));
        test_cluster_on(Family::Both, |host| ("[::]".to_owned(), format!("[{}]", host.v6())));
        // The listen and the advertise address must be of the same family.
        let fleet = Fleet::of(1, Family::Both);
        let host = &fleet.hosts[0];
        let mixed = host.node.ctl(&["init", "--listen-addr", "[::]", "--advertise-addr", &host.v4()]);
        mixed.fails(1, &["cannot listen on :: and advertise 10.130.0.1: one is IPv4, the other IPv6"]);
    }
}
