//! An overlay network that wants encryption switches it on, also on nodes with `--plain-tunnels`, and no request fails meanwhile.

use std::thread;

use crate::admission::hardware;
use crate::cluster::{Cluster, Host, unmet_requirement, wait_for};
use crate::engine::{Engine, Swarm, pack};
use crate::load::{Load, PORT, ROLE_ARGUMENTS, assert_connections_last, assert_no_failure, read_answers};
use crate::mesh::no_wireguard;
use crate::pairs::{received, send_frame};
use crate::skip::skip;
use crate::three_hosts::{on_three_hosts_with, wait_for_replicas};

/// Whether packets for port 80 of a container pass a host in a tunnel without encryption.
fn has_plain_packets(host: &Host) -> bool {
    // Behind the headers of UDP, VXLAN, Ethernet and IP.
    let capture = "timeout 3 tcpdump -ni eth1 -c 1 'udp port 4789 and udp[52:2] = 80' 2>&1 || true";
    let printed = host.namespace.sh(capture).unwrap();
    assert!(printed.contains("listening on"), "{printed}");
    printed.contains("1 packet captured")
}

/// A node reaches a task of the encrypted network on another node, as a proxy of the host does. So do the containers of its engine.
fn ask_from_another_node(engine: &Engine<'_>, swarm: &Swarm<'_>) {
    let options = "--network secret --constraint node.hostname==swarm2 --publish 8091:7";
    swarm.docker(&format!("service create --detach --name far {options} small nc -ll -p 7 -e /bin/busybox echo yes"));
    let ask = "timeout 1 bash -c 'cat </dev/tcp/127.0.0.1/8091' | grep yes";
    wait_for("an answer on another node", || engine.host.namespace.sh(ask));
    engine.run("network create local");
    for network in ["bridge", "local"] {
        let ask = format!("run --rm --network {network} small nc -w 1 10.130.0.1 8091 -e /bin/busybox grep -q yes");
        wait_for("an answer in a container of Docker", || engine.try_run(&ask));
    }
}

/// Waits until the routes of a host to both other hosts lead into WireGuard.
fn wait_for_peers(host: &Host) {
    wait_for("the routes", || {
        let routes = host.namespace.sh("ip route show dev gossipdwg0")?;
        if routes.lines().count() == 2 { Ok(()) } else { Err(routes) }
    });
}

/// A member's plain packet in the name of a container does not reach a container of the encrypted network.
fn assert_plain_packets_are_refused(cluster: &Cluster, engine: &Engine<'_>) {
    let id = engine.run("ps -q --filter name=^db");
    let pid = engine.run(&format!("inspect --format '{{{{.State.Pid}}}}' {id}"));
    let address = engine.run(&format!("inspect --format '{{{{.NetworkSettings.Networks.gossipd.IPAddress}}}}' {id}"));
    let target = format!("{address}:80").parse().unwrap();
    let source = format!("{}.2", cluster.hosts[0].subnet()).parse().unwrap();
    let (from, before) = (cluster.hosts[0].namespace.pid().to_string(), received(&pid));
    send_frame(&from, "10.130.0.2:4789".parse().unwrap(), hardware(engine.host), source, target);
    thread::sleep(std::time::Duration::from_millis(500));
    assert_eq!(received(&pid), before);
}

#[test]
fn network_with_encryption_switches_it_on_without_a_failed_request() {
    if let Some(reason) = unmet_requirement(&["tcpdump --version"]).or_else(no_wireguard) {
        return skip(&reason);
    }
    on_three_hosts_with(&["--plain-tunnels"], |cluster, engines, swarm| {
        let program = std::env::current_exe().unwrap();
        let dir = cluster.hosts[0].dir.join("tools");
        pack(&program, &dir);
        let archive = pack("/bin/busybox".as_ref(), &dir);
        engines.iter().for_each(|engine| _ = engine.run(&format!("import {archive} tools")));
        let create = |name: &str, options: &str| {
            let role = ROLE_ARGUMENTS.join(" ");
            let line = format!("service create --detach --name {name} --mode global {options}");
            swarm[0].docker(&format!("{line} tools {} {role}", program.display()));
            wait_for_replicas(&swarm[0], name, "3/3");
        };
        let serve = |name: &str| format!("--env ROLE=serve --env NAME={name} --env ADDRESS=0.0.0.0:80");
        let ask = |address: &str| {
            format!(
                "--restart-condition none --env ROLE=load --env ADDRESSES={address}:80 --env COUNT=0 --env RATE=20 --env END=/end"
            )
        };
        let address = |name: &str| {
            let shown = swarm[0]
                .docker(&format!("service inspect --format '{{{{(index .Endpoint.VirtualIPs 0).Addr}}}}' {name}"));
            shown.trim().trim_end_matches("/16").to_owned()
        };
        swarm[0].docker("network create --driver overlay open");
        create("web", &format!("--network open --publish {PORT}:80 --publish {PORT}:80/udp {}", serve("web")));
        create("asking", &format!("--network open {}", ask(&address("web"))));
        assert!(has_plain_packets(&cluster.hosts[1]));

        // From outside, and from a host whose address is not that of a container.
        let echo = "-ll -p 7 -e /bin/busybox cat";
        swarm[0].docker(&format!(
            "service create --detach --name echo --replicas 3 --constraint node.hostname==swarm2 --publish 8090:7 small nc {echo}"
        ));
        wait_for_replicas(&swarm[0], "echo", "3/3");
        let (outside, host) = (&cluster.client, &cluster.hosts[0]);
        let hold = |from, address, meanwhile: &dyn Fn()| assert_connections_last(from, &host.dir, address, meanwhile);

        let load = Load { client: &cluster.client, dir: &cluster.hosts[0].dir, rate: 20, seconds: 0 };
        let switch = || {
            let created = swarm[0].docker("network create --driver overlay --opt encrypted secret 2>&1");
            assert!(!created.contains("WARNING"), "{created}");
            cluster.hosts.iter().for_each(wait_for_peers);
            thread::sleep(std::time::Duration::from_secs(2));
        };
        let answers = load.run_during(&[1, 2, 3], &[PORT], || {
            hold(outside, "10.130.0.1:8090", &|| hold(&host.namespace, "127.0.0.1:8090", &switch));
        });
        assert_no_failure("clients outside", &answers);
        for engine in engines {
            let id = engine.run("ps -q --filter name=asking");
            engine.run(&format!("exec {id} /bin/busybox touch /end"));
            engine.run(&format!("wait {id}"));
            assert_no_failure("containers", &read_answers(&engine.run(&format!("logs {id}"))));
        }

        // From now on, nothing between containers is plain.
        create("db", &format!("--network secret {}", serve("db")));
        assert_plain_packets_are_refused(cluster, &engines[1]);
        ask_from_another_node(&engines[0], &swarm[0]);
        create("reader", &format!("--network secret {}", ask(&address("db"))));
        assert!(!has_plain_packets(&cluster.hosts[1]));
        wait_for_peers(&cluster.hosts[1]);
        let id = engines[1].run("ps -q --filter name=reader");
        engines[1].run(&format!("exec {id} /bin/busybox touch /end"));
        engines[1].run(&format!("wait {id}"));
        assert_no_failure("the encrypted network", &read_answers(&engines[1].run(&format!("logs {id}"))));
    });
}
