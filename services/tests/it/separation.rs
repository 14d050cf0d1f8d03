//! Containers reach those with which they share an overlay network, and no others, whatever source address they write.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::thread;

use crate::cluster::wait_for;
use crate::engine::{Engine, pack};
use crate::hosts;
use crate::load::ROLE_ARGUMENTS;
use crate::pairs::{Outcomes, ask, received, send_as, send_frame};
use crate::three_hosts::{on_three_hosts, wait_for_replicas};

/// Services with a task on each node, their networks, and a port that they publish. The network `inside` is internal.
const SERVICES: [(&str, &[&str], u16); 4] = [
    ("web", &["front"], 8080),
    ("api", &["front", "back"], 8081),
    ("job", &["back", "side"], 8082),
    ("db", &["inside"], 8083),
];

/// A task.
struct Task {
    service: usize,
    /// Its node, from 1 on.
    node: usize,
    pid: String,
    address: Ipv4Addr,
}

impl Task {
    /// As its server calls itself.
    fn name(&self) -> String {
        SERVICES[self.service].0.to_owned()
    }

    fn is_internal(&self) -> bool {
        SERVICES[self.service].1 == ["inside"]
    }

    fn shares_network(&self, service: usize) -> bool {
        SERVICES[self.service].1.iter().any(|network| SERVICES[service].1.contains(network))
    }
}

fn tasks(engines: &[Engine<'_>]) -> Vec<Task> {
    let of_engine = |(at, engine): (usize, &Engine<'_>)| {
        let format = "{{.State.Pid}} {{.NetworkSettings.Networks.gossipd.IPAddress}} {{.Name}}";
        let ids = engine.run("ps -q").replace('\n', " ");
        let listed = engine.run(&format!("inspect -f '{format}' {ids}"));
        let task = |line: &str| {
            let [pid, address, name] = line.split(' ').collect::<Vec<_>>().try_into().unwrap();
            let service = SERVICES.iter().position(|(service, ..)| name.starts_with(&format!("/{service}."))).unwrap();
            Task { service, node: at + 1, pid: pid.to_owned(), address: address.parse().unwrap() }
        };
        listed.lines().map(task).collect::<Vec<_>>()
    };
    engines.iter().enumerate().flat_map(of_engine).collect()
}

#[test]
fn only_containers_that_share_a_network_reach_each_other_whatever_source_address_they_write() {
    on_three_hosts(|cluster, engines, swarm| {
        let program = std::env::current_exe().unwrap();
        let archive = pack(&program, &cluster.hosts[0].dir.join("server"));
        engines.iter().for_each(|engine| _ = engine.run(&format!("import {archive} server")));
        for (network, option) in [("front", ""), ("back", ""), ("side", ""), ("inside", "--internal")] {
            swarm[0].docker(&format!("network create --driver overlay {option} {network}"));
        }
        let mut virtual_addresses = Vec::new();
        for (name, networks, port) in SERVICES {
            let networks: String = networks.iter().map(|network| format!("--network {network} ")).collect();
            swarm[0].docker(&format!(
                "service create --detach --name {name} --mode global {networks} --publish {port}:80 --publish {port}:80/udp \
                 --env ROLE=serve --env NAME={name} --env ADDRESS=0.0.0.0:80 server {} {}",
                program.display(),
                ROLE_ARGUMENTS.join(" ")
            ));
            wait_for_replicas(&swarm[0], name, "3/3");
            let shown = swarm[0]
                .docker(&format!("service inspect --format '{{{{(index .Endpoint.VirtualIPs 0).Addr}}}}' {name}"));
            virtual_addresses.push(shown.trim().trim_end_matches("/16").parse::<Ipv4Addr>().unwrap());
        }
        let tasks = tasks(engines);
        assert_eq!(tasks.len(), 12);
        // The rules are in force on a node before a task starts. Their interfaces are known a moment later.
        wait_for("the interfaces", || {
            let bound = |host: &crate::cluster::Host| host.namespace.sh("nft list set bridge gossipd_services ports");
            let all: Vec<_> = cluster.hosts.iter().map(bound).collect::<Result<_, _>>()?;
            if all.iter().all(|set| set.matches("veth").count() == 4) { Ok(()) } else { Err(all.concat()) }
        });
        let outside = ask_from_outside(&cluster.client.pid().to_string());
        for ((protocol, address), outcome) in &outside {
            let service = SERVICES.iter().find(|(_, _, port)| *port == address.port()).unwrap().0.to_owned();
            let client: Ipv4Addr = hosts::v4(9).parse().unwrap();
            assert_eq!(outcome, &Ok((service, client)), "outside to {address} over {protocol}");
        }
        // The kernel has another way for packets to neighbours that it knows.
        (0..2).for_each(|_| check_pairs(&tasks, &virtual_addresses));
        write_false_packets(&tasks);
    });
}

/// Asks the published ports of all nodes.
fn ask_from_outside(client: &str) -> Outcomes {
    let node = |node: usize| hosts::v4(node).parse::<Ipv4Addr>().unwrap();
    let ports = SERVICES.map(|(_, _, port)| port);
    let addresses: Vec<_> =
        (1..=3).flat_map(|number| ports.map(|port| SocketAddr::from((node(number), port)))).collect();
    ask(client, &addresses)
}

/// Each task asks all others, all virtual addresses, and the published ports of its node.
fn check_pairs(tasks: &[Task], virtual_addresses: &[Ipv4Addr]) {
    let wrong: Vec<String> = thread::scope(|scope| {
        let clients: Vec<_> =
            tasks.iter().map(|client| scope.spawn(|| wrong_outcomes(client, tasks, virtual_addresses))).collect();
        clients.into_iter().flat_map(|client| client.join().unwrap()).collect()
    });
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

fn wrong_outcomes(client: &Task, tasks: &[Task], virtual_addresses: &[Ipv4Addr]) -> Vec<String> {
    // The service that answers; none: the client does not reach it. Published ports are open to all, but for internal networks.
    let mut expected = BTreeMap::new();
    for task in tasks.iter().filter(|task| task.address != client.address) {
        expected.insert(SocketAddr::from((task.address, 80)), (task.service, client.shares_network(task.service)));
    }
    let own_node: Ipv4Addr = hosts::v4(client.node).parse().unwrap();
    for (service, address) in virtual_addresses.iter().enumerate() {
        let shares_network = client.shares_network(service);
        expected.insert(SocketAddr::from((*address, 80)), (service, shares_network));
        let is_open = shares_network || !client.is_internal();
        expected.insert(SocketAddr::from((own_node, SERVICES[service].2)), (service, is_open));
    }
    let outcomes = ask(&client.pid, &expected.keys().copied().collect::<Vec<_>>());
    assert_eq!(outcomes.len(), 2 * expected.len());
    let is_right = |address: &SocketAddr, outcome: &Result<(String, Ipv4Addr), String>| {
        let (service, is_reached) = expected[address];
        match outcome {
            // A task that reaches itself by the address of its service sees that of the bridge.
            Ok((name, seen)) => {
                let is_itself = service == client.service && seen.octets()[3] == 1;
                is_reached && *name == SERVICES[service].0 && (*seen == client.address || is_itself)
            }
            Err(_) => !is_reached,
        }
    };
    let wrong = outcomes.iter().filter(|((_, address), outcome)| !is_right(address, outcome));
    let own = format!("{} on {} ({})", client.name(), client.node, client.address);
    wrong.map(|((protocol, address), outcome)| format!("{own} to {address} over {protocol}: {outcome:?}")).collect()
}

/// Packets in the name of a container that may reach the target, and in that of another node.
fn write_false_packets(tasks: &[Task]) {
    let find =
        |service: &str, node: usize| tasks.iter().find(|task| task.name() == service && task.node == node).unwrap();
    let (attacker, friend) = (find("job", 1), find("api", 1));
    let victims = [find("web", 1), find("web", 2), find("db", 1)];
    let before = victims.map(|victim| received(&victim.pid));
    for victim in victims {
        let target = SocketAddr::from((victim.address, 80));
        let peers = tasks.iter().filter(|task| task.address != victim.address && task.shares_network(victim.service));
        let sources: BTreeSet<_> = peers.map(|task| task.address).chain([Ipv4Addr::new(10, 130, 0, 1)]).collect();
        for source in sources {
            send_as(&attacker.pid, source, target);
            let [a, b, c, _] = victim.address.octets();
            let node = SocketAddr::from((hosts::v4(victim.node).parse::<Ipv4Addr>().unwrap(), 4789));
            send_frame(&attacker.pid, node, [2, 0x67, 0x64, a, b, c], source, target);
        }
    }
    assert_eq!(victims.map(|victim| received(&victim.pid)), before, "a false packet has arrived");
    // The count would tell.
    send_as(&friend.pid, friend.address, SocketAddr::from((victims[0].address, 80)));
    assert!(received(&victims[0].pid) > before[0]);
}
