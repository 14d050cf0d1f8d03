//! Restarts after SIGTERM and `kill -9`, of one node or of the whole cluster, with the same or with new addresses.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use gossipd::record::Status;

use crate::harness::{
    Node, Output, command, form_cluster, http, start_cluster, start_cluster_on_fixed_ports, wait_all_ready,
    wait_contacts_stored, wait_for, wait_for_status, wait_for_token, with_fixed_port,
};
use crate::skip::skip;

#[test]
fn sigterm_without_restart_grace_stops_without_notice() {
    let mut nodes = [Node::new("a"), Node::new("b").with_flags(&["--restart-grace", "0s"])];
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    let (id, generation) = (nodes[1].id(), nodes[1].generation());
    assert!(nodes[1].socket().exists());
    assert_eq!(nodes[1].terminate(), 0);
    assert!(!nodes[1].socket().exists());
    // Without an announcement, the other node lists it as down.
    wait_for_status(&nodes[0], &id, Status::Down);
    nodes[1].start();
    assert!(nodes[1].id() == id && nodes[1].generation() > generation);
    wait_all_ready(&[&nodes[0], &nodes[1]]);
}

#[test]
fn sigterm_announces_the_restart() {
    let mut nodes = start_cluster(&["a", "b"]);
    let generation = nodes[1].generation();
    assert_eq!(nodes[1].terminate(), 0);
    assert!(nodes[1].log().contains("restart announced"), "{}", nodes[1].log());
    nodes[1].start();
    assert!(nodes[1].generation() > generation);
    wait_all_ready(&[&nodes[0], &nodes[1]]);
    let id = nodes[1].id();
    wait_for("b to be back", || match nodes[0].member(&id)?.maintenance_s {
        None => Ok(()),
        Some(rest_s) => Err(format!("in maintenance for {rest_s} s")),
    });
}

/// A program that watches endpoints, such as a load balancer, would take an incomplete list for the present state.
#[test]
fn restarted_node_answers_when_it_has_the_endpoints_of_the_others() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b"]);
    nodes[0].ctl(&["endpoint", "add", "--wait", "web", "--port", "80"]).ok();
    for _ in 0..3 {
        nodes[1].terminate_and_restart();
        assert!(nodes[1].ctl(&["endpoint", "ls"]).ok().contains("web"));
        assert!(nodes[1].self_info().cluster.unwrap().joined);
    }
}

#[test]
fn aborted_daemon_writes_no_core_dump() {
    let allow_dumps = ["sh", "-c", "ulimit -c unlimited && exec \"$0\" \"$@\""];
    let dir = tempfile::tempdir().unwrap();
    let abort_itself = ["sh", "-c", "kill -ABRT $$"];
    let other = command(allow_dumps[0]).args(&allow_dumps[1..]).args(abort_itself).current_dir(&dir).status().unwrap();
    if !other.core_dumped() {
        return skip("this machine writes no core dumps of any process");
    }
    let mut node = Node::new("a").wrapped_in(&allow_dumps);
    node.start();
    assert!(!node.abort());
}

#[test]
fn killed_node_restarts_with_the_same_id() {
    let mut nodes = start_cluster(&["a", "b", "c"]);
    for victim in [2, 0] {
        let before = nodes[victim].self_info();
        let (id, cluster) = (before.id.to_string(), before.cluster.unwrap());
        let others: Vec<_> = nodes.iter().filter(|node| node.id() != id).collect();
        wait_contacts_stored(&nodes[victim], &others);
        nodes[victim].kill_and_restart();
        let after = nodes[victim].self_info();
        let again = after.cluster.expect("it is in a cluster right after the start");
        assert_eq!((after.id, again.id, again.role), (before.id, cluster.id, cluster.role));
        assert!(again.generation > cluster.generation);
        assert!(again.revision > cluster.revision, "no revision is used again");
        wait_all_ready(&nodes.iter().collect::<Vec<_>>());
        for observer in &nodes {
            assert_eq!(observer.member(&id).unwrap().generation, again.generation);
        }
    }
}

#[test]
fn icmp_port_unreachable_of_a_killed_node_is_counted() {
    let mut nodes = start_cluster(&["a", "b"]);
    let refused = |node: &Node| node.metric("gossipd_datagrams_refused_total").unwrap();
    assert_eq!(refused(&nodes[0]), 0.0);
    nodes[1].kill();
    // The kernel of the killed node replies with ICMP port unreachable. Other datagrams must not be lost because of it.
    wait_for("a datagram to be refused", || match refused(&nodes[0]) {
        0.0 => Err("none".to_owned()),
        _ => Ok(()),
    });
    nodes[1].start();
    wait_all_ready(&[&nodes[0], &nodes[1]]);
}

#[test]
fn node_killed_right_after_join_rejoins() {
    let manager = Node::started("manager");
    manager.init();
    let mut worker = Node::started("worker");
    worker.join(&manager, "worker");
    // Before the first periodic write of contacts.
    worker.kill_and_restart();
    wait_all_ready(&[&manager, &worker]);
}

#[test]
fn founder_killed_right_after_the_first_join_is_found_again() {
    let mut manager = with_fixed_port(Node::new("manager"));
    manager.start();
    manager.init();
    let worker = Node::started("worker");
    worker.join(&manager, "worker");
    manager.kill_and_restart();
    wait_all_ready(&[&manager, &worker]);
}

#[test]
fn founder_killed_right_after_init_keeps_cluster_and_tokens() {
    let mut manager = Node::started("manager");
    manager.init();
    let (id, token) = (manager.self_info().cluster.unwrap().id, manager.token("worker"));
    manager.kill_and_restart();
    assert_eq!(manager.self_info().cluster.expect("it founded a cluster").id, id);
    assert_eq!(manager.token("worker"), token);
    let worker = Node::started("worker");
    worker.join(&manager, "worker");
    wait_all_ready(&[&manager, &worker]);
}

#[test]
fn cluster_reforms_after_all_nodes_were_killed() {
    // As after a reboot of all hosts: the addresses stay the same.
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b", "c"]);
    let before: Vec<_> = nodes.iter().map(|node| (node.id(), node.generation())).collect();
    // The addresses of the others are stored periodically.
    let all: Vec<_> = nodes.iter().collect();
    for (at, node) in nodes.iter().enumerate() {
        wait_contacts_stored(node, &[&all[..at], &all[at + 1..]].concat());
    }
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().for_each(Node::start);
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    for (node, (id, generation)) in nodes.iter().zip(before) {
        assert!(node.id() == id && node.generation() > generation);
    }
}

#[test]
fn node_rejoins_with_one_valid_contact_address() {
    let mut nodes = start_cluster(&["a", "b", "c", "away"]);
    wait_contacts_stored(&nodes[3], &nodes[..3].iter().collect::<Vec<_>>());
    nodes[3].kill();
    let before = nodes[0].addr();
    // Each restart changes the port.
    for moved in [0, 1] {
        wait_contacts_stored(&nodes[moved], &[&nodes[2]]);
        nodes[moved].kill_and_restart();
        wait_all_ready(&[&nodes[0], &nodes[1], &nodes[2]]);
    }
    assert_ne!(nodes[0].addr(), before);
    nodes[3].start();
    wait_all_ready(&nodes.iter().collect::<Vec<_>>());
}

#[test]
#[ignore = "needs root"]
fn node_follows_a_new_address_of_its_interface() {
    let in_namespace = "ip link set lo up && exec \"$@\"";
    let probe = Output::of(command("unshare").args(["-n", "sh", "-c", in_namespace, "sh", "true"]));
    if probe.code != 0 {
        return skip("needs root, unshare and ip, for a network namespace of its own");
    }
    let mut node = Node::new("mover").wrapped_in(&["unshare", "-n", "sh", "-c", in_namespace, "sh"]);
    node.start();
    node.ctl(&["init", "--listen-addr", "lo"]).ok();
    let before = node.addr();
    assert_eq!(before.ip().to_string(), "127.0.0.1");
    let inside = |program: &str, args: &[&str]| {
        let namespace = format!("--net=/proc/{}/ns/net", node.pid());
        Output::of(command("nsenter").args([&namespace, program]).args(args))
    };
    inside("ip", &["addr", "del", "127.0.0.1/8", "dev", "lo"]).ok();
    inside("ip", &["addr", "add", "127.7.0.2/8", "dev", "lo"]).ok();
    let after = SocketAddr::from(([127, 7, 0, 2], before.port()));
    wait_for("the node to use the new address", || match node.self_info().cluster.unwrap() {
        cluster if cluster.advertise_addr == after && cluster.listen_addr == after => Ok(()),
        cluster => Err(format!("{} at {}", cluster.advertise_addr, cluster.listen_addr)),
    });
    // Both sockets are bound to the new address.
    for table in ["/proc/net/udp", "/proc/net/tcp"] {
        // /proc/net has the address as a hexadecimal number in native byte order.
        let bound = format!("{:08X}:{:04X}", u32::from_ne_bytes([127, 7, 0, 2]), after.port());
        let text = inside("cat", &[table]).ok();
        assert!(text.contains(&bound), "{bound} in {table}: {text}");
    }
}

#[test]
fn cloned_state_directory_is_reported_by_both_nodes() {
    let nodes = start_cluster(&["a", "b", "original"]);
    let id = nodes[2].id();
    wait_contacts_stored(&nodes[2], &[&nodes[0]]);
    let mut clone = Node::new("clone");
    std::fs::create_dir(clone.state_dir()).unwrap();
    for file in ["node.json", "cluster.json", "contacts.json"] {
        std::fs::copy(nodes[2].state_dir().join(file), clone.state_dir().join(file)).unwrap();
    }
    clone.start();
    assert_eq!(clone.id(), id);
    for node in [&nodes[2], &clone] {
        wait_for(&format!("{} to report the other", node.name), || {
            let log = node.log();
            let is_told = |line: &str| line.contains("ERROR") && line.contains("another node uses this node's id");
            if log.lines().any(is_told) { Ok(()) } else { Err("nothing".to_owned()) }
        });
    }
    // When one of them stops, the other is the only node with the id.
    clone.kill();
    wait_all_ready(&[&nodes[0], &nodes[1], &nodes[2]]);
}

#[test]
fn acknowledged_token_rotations_survive_kill_during_writes() {
    let mut manager = Node::started("manager");
    manager.init();
    let (id, mut generation) = (manager.id(), manager.generation());
    // All acknowledged tokens, in order.
    let mut acknowledged = vec![manager.token("worker")];
    for round in 0..6 {
        let socket = manager.socket();
        let is_over = AtomicBool::new(false);
        let (started, starts) = std::sync::mpsc::sync_channel(1_000);
        let new = thread::scope(|scope| {
            let writer = scope.spawn(|| {
                let mut new = Vec::new();
                while !is_over.load(Ordering::Relaxed) {
                    let _ = started.try_send(());
                    let Ok(response) = http(&socket, "POST", "/v1/join-tokens/worker/rotate", "") else { break };
                    assert_eq!(response.status, 200, "{response:?}");
                    new.push(response.json()["token"].as_str().unwrap().to_owned());
                }
                new
            });
            // In each round, the kill comes some writes and some CPU cycles later, so it hits another point of a write.
            for _ in 0..3 + round {
                starts.recv().unwrap();
            }
            for _ in 0..round * 2_000 {
                std::hint::spin_loop();
            }
            manager.kill();
            is_over.store(true, Ordering::Relaxed);
            writer.join().unwrap()
        });
        assert!(!new.is_empty());
        acknowledged.extend(new);
        manager.start();
        assert_eq!(manager.id(), id);
        assert!(manager.generation() > generation, "round {round}");
        generation = manager.generation();
        // The token in force is the last acknowledged one, or the one whose write was interrupted.
        let token = wait_for_token(&manager);
        let earlier: BTreeSet<_> = acknowledged[..acknowledged.len() - 1].iter().collect();
        assert!(!earlier.contains(&token), "round {round}: a replaced token is valid again");
        if acknowledged.last() != Some(&token) {
            acknowledged.push(token);
        }
    }
    let worker = Node::started("worker");
    worker.join(&manager, "worker");
    wait_all_ready(&[&manager, &worker]);
    worker.ctl(&["leave"]).ok();
    let old = worker.try_join(&acknowledged[0], &[&manager.addr().to_string()]);
    old.fails(1, &["join token is not valid"]);
}
