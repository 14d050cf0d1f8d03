//! Unpublished ports are closed with Docker's own rules, and without them, as with an engine that has `--firewall-backend=nftables`.

use crate::cluster::{present_programs, wait_for};
use crate::hosts;
use crate::machines::Machine;
use crate::three_hosts::{on_three_machines, wait_for_replicas};

const SERVER: &str = "small sh -c 'echo served >/index.html; exec /bin/busybox httpd -f -p 80 -h /'";

/// Gives the network `gossipd` the option that the agent sets for such an engine. The agent is stopped meanwhile.
fn make_unprotected(machine: &mut Machine<'_>) {
    let subnet = wait_for("the network", || {
        machine.engine.try_run("network inspect gossipd --format '{{(index .IPAM.Config 0).Subnet}}'")
    });
    machine.swarm.agent = None;
    machine.engine.run("network rm gossipd");
    let options =
        "-o com.docker.network.bridge.name=gossipd0 -o com.docker.network.bridge.gateway_mode_ipv4=nat-unprotected";
    machine.engine.run(&format!("network create {options} --subnet {} gossipd", subnet.trim()));
    machine.host.namespace.sh("iptables -F FORWARD; iptables -P FORWARD ACCEPT; iptables -t raw -F").unwrap();
    machine.swarm.restart();
}

fn get(address: &str) -> String {
    format!("/bin/busybox timeout 2 /bin/busybox wget -qO- http://{address}/")
}

/// `from`: `host`, or a container.
fn is_served(machine: &Machine<'_>, from: &str, address: &str) -> bool {
    match from {
        "host" => machine.host.namespace.sh(&get(address)).is_ok(),
        container => machine.engine.try_run(&format!("exec {container} {}", get(address))).is_ok(),
    }
}

/// Starts a service with one task on this node, counted from 1. Returns the address of the task.
fn serve(machines: &[Machine<'_>], name: &str, node: usize, options: &str) -> String {
    let swarm = &machines[0].swarm;
    let place = format!("--detach --stop-signal KILL --constraint node.hostname==swarm{node}");
    swarm.docker(&format!("service create --name {name} {place} {options} {SERVER}"));
    wait_for_replicas(swarm, name, "1/1");

    let machine = &machines[node - 1];
    let format = "{{.NetworkSettings.Networks.gossipd.IPAddress}}";
    machine.engine.run(&format!("inspect --format {format} {}", machine.containers(name)[0]))
}

#[test]
fn plain_containers_and_neighbours_reach_no_unpublished_port_of_another_node() {
    on_three_machines(present_programs(), |machines| {
        let [near, _, neighbour] = &*machines else { unreachable!() };
        near.swarm.docker("network create --driver overlay --attachable shop");
        near.swarm.docker("network create --driver overlay --internal inside");
        let bare = serve(machines, "bare", 2, "");
        let web = serve(machines, "web", 2, "--network shop --publish 8080:80");
        let db = serve(machines, "db", 2, "--network inside");
        near.swarm.docker(&format!("run --detach --name own --network shop --publish 8081:80 {SERVER}"));
        near.engine.run("network create project");
        near.engine.run("run --detach --name plain small sleep 1000");
        near.engine.run("run --detach --name composed --network project small sleep 1000");
        let node = hosts::v4(1);

        for container in ["plain", "composed"] {
            assert!(is_served(near, container, &format!("{node}:8080")), "{container} has lost the published port");
            for address in [&bare, &web, &db] {
                assert!(!is_served(near, container, address), "{container} reaches {address}");
            }
        }
        assert!(is_served(near, "own", "web") && is_served(near, "host", &bare));

        // The neighbour has the address of the node in the tunnel, as behind a router that masquerades.
        let router = "iptables -I FORWARD -j ACCEPT; iptables -t nat -A POSTROUTING -o gossipd+ -j MASQUERADE";
        near.host.namespace.sh(router).unwrap();
        for address in [&bare, &web, &db] {
            neighbour.host.namespace.sh(&format!("ip route add {address} via {node}")).unwrap();
            assert!(!is_served(neighbour, "host", address), "a neighbour reaches {address}");
        }
        assert!([8080, 8081].iter().all(|port| is_served(neighbour, "host", &format!("{node}:{port}"))));
    });
}

#[test]
fn unpublished_ports_stay_closed_without_the_rules_of_docker_also_while_the_agent_restarts() {
    on_three_machines(present_programs(), |machines| {
        make_unprotected(&mut machines[0]);
        let swarm = &machines[0].swarm;
        swarm.docker("network create --driver overlay --attachable shop");
        swarm.docker("network create --driver overlay --internal inside");
        let services = [
            ("bare", 1, ""),
            ("web", 1, "--network shop --publish 8080:80 --publish published=8081,target=80,mode=host"),
            ("db", 1, "--network inside"),
            ("far", 2, "--network shop --publish 8082:80"),
        ];
        let addresses = services.map(|(name, node, options)| serve(machines, name, node, options));
        swarm.docker(&format!("run --detach --name own --network shop --publish 8083:80 {SERVER}"));
        machines[0].engine.run("run --detach --name plain small sleep 1000");
        // The third machine is the neighbour. Its routes pass by the tunnel.
        let node = hosts::v4(1);
        for address in &addresses {
            machines[2].host.namespace.sh(&format!("ip route add {address} via {node}")).unwrap();
        }

        let assert_closed = |machines: &[Machine<'_>], when: &str| {
            for address in &addresses {
                assert!(!is_served(&machines[2], "host", address), "a neighbour reaches {address} {when}");
                assert!(!is_served(&machines[0], "plain", address), "a plain container reaches {address} {when}");
            }
        };
        assert_closed(machines, "at first");

        let [web, db] = ["web", "db"].map(|name| machines[0].containers(name).remove(0));
        let at = |port: u16| format!("{node}:{port}");
        for port in 8080..=8083 {
            assert!(
                is_served(&machines[2], "host", &at(port)) && is_served(&machines[0], "plain", &at(port)),
                "{port}"
            );
        }
        assert!(addresses[..3].iter().all(|address| is_served(&machines[0], "host", address)));
        assert!(is_served(&machines[0], "own", "web") && is_served(&machines[0], &web, "far"));
        assert!(is_served(&machines[0], &web, &format!("{}:8082", hosts::v4(2))));
        assert!(!is_served(&machines[0], &web, &addresses[2]) && !is_served(&machines[0], &db, &addresses[1]));
        assert!(!is_served(&machines[0], &db, &format!("{}:8082", hosts::v4(2))));

        // The next agent writes its rules before its engine answers.
        let table = |machine: &Machine<'_>| machine.sh("nft -a list table inet gossipd_services | head -n 1");
        let before = table(&machines[0]);
        machines[0].engine.signal("STOP");
        machines[0].swarm.restart();
        machines[0].wait_for_no_text("nft -a list table inet gossipd_services | head -n 1", before.trim());
        assert!(!is_served(&machines[2], "host", &addresses[0]), "while the engine hangs");
        machines[0].engine.signal("CONT");
        assert_closed(machines, "after the restart");
        assert!(!machines[1].sh("nft list table inet gossipd_services").contains("chain unpublished"));
    });
}

#[test]
fn containers_that_start_before_the_agent_reach_only_published_ports_and_other_machines() {
    on_three_machines(present_programs(), |machines| {
        make_unprotected(&mut machines[0]);
        for (name, network, ports) in [("wiki", "office", "--publish 8083:80"), ("guest", "guests", "")] {
            machines[0].swarm.docker(&format!("network create --driver overlay --attachable {network}"));
            let options = format!("--name {name} --restart always --stop-signal KILL --network {network} {ports}");
            machines[0].swarm.docker(&format!("run --detach {options} {SERVER}"));
        }
        machines[2].engine.run(&format!("run --detach --publish 8084:80 {SERVER}"));
        let close = format!("{} agent --close-networks", machines[0].host.program("gossipctl-service"));
        let tables = |machine: &Machine<'_>| machine.sh("nft -a list tables | grep gossipd; nft -a list chains bridge");
        let before = tables(&machines[0]);
        machines[0].sh(&close);
        assert_eq!(tables(&machines[0]), before, "the tables of the agent stay");

        machines[0].swarm.agent = None;
        machines[0].engine.stop();
        machines[0].sh(&format!("nft flush ruleset; ip link del gossipd0; ip link del gossipdtun0; {close}"));
        machines[0].engine.restart();
        let [booted, _, neighbour] = &*machines else { unreachable!() };
        let node = hosts::v4(1);
        wait_for("the published port", || neighbour.host.namespace.sh(&get(&format!("{node}:8083"))));
        let outside = get(&format!("{}:8084", hosts::v4(3)));
        wait_for("another machine", || booted.engine.try_run(&format!("exec guest {outside}")));
        booted.sh("iptables -F FORWARD; iptables -P FORWARD ACCEPT; iptables -t raw -F");
        let wiki = booted.engine.run("inspect --format {{.NetworkSettings.Networks.gossipd.IPAddress}} wiki");
        neighbour.sh(&format!("ip route add {wiki} via {node}"));
        assert!(is_served(booted, "host", &wiki));
        assert!(!is_served(booted, "guest", &wiki) && !is_served(neighbour, "host", &wiki));

        machines[0].swarm.restart();
        let ask = "run --rm --network office small timeout 2 /bin/busybox wget -qO- http://wiki/";
        let swarm = &machines[0].swarm;
        wait_for("the wiki's own network", || swarm.host.namespace.sh(&format!("{} {ask}", swarm.command())));
        assert!(!is_served(&machines[0], "guest", &wiki));
    });
}
