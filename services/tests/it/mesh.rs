//! No connection to a published port fails when a task is stopped as planned, or when a host, a daemon or an agent ends.

use std::fs;
use std::thread;
use std::time::Duration;

use crate::cluster::{Cluster, Host, present_programs, unmet_requirement, wait_for};
use crate::hosts::{self, Namespace};
use crate::load::{Answers, Load, PORT, assert_no_outage};
use crate::near::register;
use crate::real_hosts::with_tools;
use crate::skip::skip;

#[test]
fn published_port_is_reached_through_every_node_whatever_ends() {
    if let Some(reason) = unmet_requirement(&["bash --version"]) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::with_tasks(dir.path(), present_programs());
    cluster.wait_for_agents();
    let Cluster { hosts, client, .. } = &mut cluster;
    let load = Load { client, dir: dir.path(), rate: 50, seconds: 4 };

    let quiet = load.run(&[1, 2, 3], || {});
    assert_no_outage("nothing has happened", &quiet);
    assert_eq!(quiet.each_ref().map(|answers| answers.tasks.len()), [3, 3], "{quiet:?}");
    assert_clients_are_seen(&quiet);

    for _ in 0..6 {
        let answer = ask(&hosts[0].namespace, "127.0.0.1");
        assert!(answer.as_ref().is_ok_and(|name| name.starts_with("task")), "localhost: {answer:?}");
    }

    restrict_port(&hosts[0], client);

    let stopped = load.run(&[1, 2, 3], || {
        hosts[1].stop_task();
        hosts[1].start_task();
    });
    assert_no_outage("a task was stopped as planned, and started", &stopped);

    let agent = load.run(&[1, 2, 3], || {
        hosts[0].agent = None;
        hosts[0].start_agent();
    });
    assert_no_outage("an agent was killed and restarted", &agent);

    let daemon = load.run(&[1, 2, 3], || {
        hosts[2].daemon = None;
        thread::sleep(Duration::from_secs(1));
        hosts[2].start_daemon();
    });
    assert_no_outage("gossipd was killed and restarted", &daemon);

    let silent = load.run(&[1, 3], || drop(hosts[1].namespace.sh("ip link set eth1 down").unwrap()));
    assert!(silent.iter().all(|answers| answers.refused().next().is_none()), "a host went silent: {silent:?}");
    hosts.remove(1);
    cluster.wait_for_targets(2);

    let host = &mut cluster.hosts[0];
    host.agent = None;
    host.namespace.sh("nft delete table inet gossipd_services; ip route flush proto 210").unwrap();
    host.start_agent();
    wait_for("what was deleted by hand", || host.namespace.sh("ip route show proto 210 | grep /24").map(drop));
    cluster.wait_for_targets(2);

    let host = &mut cluster.hosts[0];
    host.clean_up();
    let left = host.namespace.sh("nft list tables; ip -br link; ip route; iptables -S FORWARD").unwrap();
    assert!(!left.contains("gossipd"), "{left}");
}

/// Tasks on all nodes see the address of the client, whichever node it has asked.
fn assert_clients_are_seen(answers: &[Answers; 2]) {
    let outside = [hosts::v4(9).parse().unwrap()].into();
    assert!(answers.iter().all(|answers| answers.clients == outside), "{answers:?}");
}

/// The answer of a task at an address.
fn ask(from: &Namespace, address: &str) -> Result<String, String> {
    from.sh(&format!("bash -c 'exec 3<>/dev/tcp/{address}/{PORT} && cat <&3'"))
}

/// A port that one of its tasks restricts to a network has no other address of the node.
fn restrict_port(host: &Host, client: &Namespace) {
    let change = |action: &str| {
        for (namespace, number) in [(&host.namespace, 1), (client, 9)] {
            namespace.sh(&format!("ip addr {action} 10.131.0.{number}/24 dev eth1")).unwrap();
        }
    };
    change("add");
    let answers = || {
        [(client, "10.130.0.1"), (client, "10.131.0.1"), (&host.namespace, "127.0.0.1")]
            .map(|(from, address)| ask(from, address).is_ok())
    };
    assert_eq!(answers(), [true, true, true]);
    register(host, "--label gossipd.publish.address=10.130.0.0/16");
    assert_eq!(answers(), [true, false, false]);
    host.register(&format!("{}.2", host.subnet()));
    assert_eq!(answers(), [true, true, true]);
    change("del");
}

#[test]
fn encrypted_tunnels_lead_to_tasks_on_other_nodes() {
    if let Some(reason) = unmet_requirement(&["wg --version"]).or_else(no_wireguard) {
        return skip(&reason);
    }
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new(dir.path(), present_programs());
    for host in &mut cluster.hosts {
        host.agent_flags = &["--encrypted"];
        host.start_agent();
    }
    cluster.hosts[2].start_task();
    cluster.wait_for_targets(1);
    cluster.wait_for_agents();
    let Cluster { hosts, client, .. } = &mut cluster;
    let load = Load { client, dir: dir.path(), rate: 20, seconds: 2 };
    let answers = load.run(&[1, 2], || {});
    assert_no_outage("all requests use a tunnel", &answers);
    assert_clients_are_seen(&answers);
    let sent = hosts[2].namespace.sh("wg show gossipdtun0 transfer").unwrap();
    assert!(sent.lines().all(|peer| !peer.ends_with("\t0")), "{sent}");

    // A deleted device comes back, with its peers and routes.
    hosts[2].namespace.sh("ip link del gossipdtun0").unwrap();
    wait_for("the new device", || ask(&hosts[0].namespace, "127.0.0.1"));

    // A node without encryption gets no tunnel, and says so.
    hosts[0].agent = None;
    hosts[0].agent_flags = &[];
    hosts[0].start_agent();
    wait_for("the message", || {
        let log = fs::read_to_string(hosts[2].log("agent.log")).unwrap();
        if log.contains("only one of both nodes has --encrypted") { Ok(()) } else { Err(log) }
    });
}

/// Why there are no WireGuard devices here; none: there are.
pub(crate) fn no_wireguard() -> Option<String> {
    let namespace = Namespace::new().ok()?;
    let works = namespace
        .sh("mount -t tmpfs run /run; ip link add wg9 type wireguard || wireguard-go wg9; ip link del wg9")
        .is_ok();
    (!works).then(|| "neither the kernel nor wireguard-go provides WireGuard".to_owned())
}

#[test]
fn agents_that_start_together_keep_the_subnets_that_they_claim_first() {
    with_tools(&[], |dir| {
        let mut cluster = Cluster::of(dir, present_programs(), 4);
        // The routes leave four subnets, so nearly each node's search ends at 10.210.252.0/24.
        let parts = "0.0/17 128.0/18 192.0/19 224.0/20 240.0/21 248.0/22";
        for host in &cluster.hosts {
            host.namespace.sh(&format!("for part in {parts}; do ip route add 10.210.$part dev eth1; done")).unwrap();
            wait_for("all members", || {
                let listed = host.ctl("node ls");
                if listed.matches("Ready").count() == 4 { Ok(()) } else { Err(listed) }
            });
        }
        cluster.hosts.iter_mut().for_each(Host::start_agent);
        cluster.hosts.iter_mut().for_each(Host::start_task);
        for host in &cluster.hosts {
            // The bridge has a lost subnet only for a moment, which a poll can miss.
            let (log, subnet) = (fs::read_to_string(host.log("agent.log")).unwrap(), host.subnet());
            let first = log.lines().find(|line| line.contains(" subnet 10.210.25"));
            assert!(first.is_some_and(|line| line.contains(&subnet)), "{log}");
        }
        cluster.wait_for_targets(4);
    });
}
