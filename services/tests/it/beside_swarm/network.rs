//! Which clients reach which tasks: published ports, names, and rules of the firewall that other programs change.

use std::collections::BTreeSet;
use std::fs;

use super::steps::{RESOLV_CONF, RUN, Side};
use crate::cluster::wait_for;

scenarios! {
    shared;
    ports_of_a_reverse_proxy_answer: host_ports;
    name_servers_in_any_resolv_conf_of_the_host_are_asked: names;
    container_finds_a_service_as_soon_as_it_starts: first_name;
    container_finds_a_service_while_it_ends: last_name;
    containers_reach_their_own_networks_only: separate_networks;
    container_in_a_network_that_is_not_attachable_is_refused: closed_network;
    names_of_an_attached_container_end_with_it: names_of_container;
    network_with_a_running_container_is_not_removed: used_network;
    join_command_names_the_port_of_gossip:
        |side| side.docker("swarm join-token worker").rsplit(':').next().unwrap().to_owned(),
        "7946", "Tokens begin with `GDTKN-1-`, and the port is 7946.";
}

// They change the firewall.
scenarios! {
    own;
    port_answers_though_docker_drops_packets_from_other_devices: foreign_packets;
    port_answers_after_all_rules_of_the_firewall_were_deleted: deleted_rules;
}

fn host_ports(side: &Side<'_>) -> String {
    let ports = [(80, 80), (443, 443), (18080, 8080)];
    let publish = ports.map(|(published, target)| format!("--publish mode=host,published={published},target={target}"));
    let serve = "small sh -c 'trap exit TERM; for port in 80 443 8080; do /bin/busybox httpd -p $port; done; /bin/busybox sleep 1000 & wait'";
    side.create("proxy", 1, &format!("{} {serve}", publish.join(" ")));
    let answers = ports.map(|(port, _)| format!("{port}: {}", side.ask(port)));
    side.docker("service rm proxy");
    answers.join(", ")
}

/// With these lines in the `resolv.conf` of the host, whether a container finds a name of the outside and one of another service.
fn names(side: &Side<'_>) -> String {
    side.docker("network create --driver overlay office");
    side.create("known", 1, &format!("--network office {RUN}"));
    let mut before = side.create("asking", 1, &format!("--network office {RUN}"));
    let texts = [
        ("tab", "nameserver\t10.130.0.9\n"),
        ("comment", "nameserver 10.130.0.9 # of the office\n"),
        ("ndots", "options ndots:2\nnameserver 10.130.0.9\n"),
        ("dead server", "nameserver 10.130.0.77\nnameserver 10.130.0.9\n"),
    ];
    let found = texts.map(|(name, text)| {
        side.write("resolv.conf", text);
        side.docker("service update --detach --force asking");
        before = side.wait_for_new("asking", &before, 1);
        // getaddrinfo, as programs call it.
        let find = |name: &str| side.exec("asking", &format!("/usr/bin/getent ahosts {name}"));
        let result = ["www.example.org", "known"].map(|name| find(name).err());
        format!("{name}: {}", if result == [None, None] { "found".to_owned() } else { format!("{result:?}") })
    });
    side.write("resolv.conf", RESOLV_CONF);
    side.docker("service rm asking known");
    found.join(", ")
}

/// How a program ends that looks for another service as soon as it starts.
fn first_name(side: &Side<'_>) -> String {
    side.docker("network create --driver overlay early");
    side.create("awaited", 1, &format!("--network early {RUN}"));
    let end = side.end_of("impatient", "--network early small sh -c 'exec /usr/bin/getent ahosts awaited'");
    side.docker("service rm awaited");
    end
}

/// Whether a program finds another service while it ends: it may have something to store there.
fn last_name(side: &Side<'_>) -> String {
    side.docker("network create --driver overlay late");
    side.create("store", 1, &format!("--network late {RUN}"));
    let ask = "/usr/bin/getent ahosts store && echo found >/run/answer || echo nothing >/run/answer; exit";
    let run = format!("small sh -c 'trap \"{ask}\" TERM; echo ready >/run/answer; /bin/busybox sleep 1000 & wait'");
    let file = side.write("answer", "");
    let answer = || fs::read_to_string(&file).unwrap().trim().to_owned();
    let mount = format!("--mount type=bind,source={},target=/run/answer", file.display());
    side.create("saving", 1, &format!("--network late {mount} {run}"));
    // The first process of a container ignores the signal until it has a handler.
    wait_for("the handler", || if answer() == "ready" { Ok(()) } else { Err(answer()) });
    side.docker("service rm saving");
    side.wait_for_new("saving", &BTreeSet::new(), 0);
    side.docker("service rm store");
    answer()
}

/// Whether a container reaches others by their addresses, and a machine outside.
fn separate_networks(side: &Side<'_>) -> String {
    for (network, option) in [("near", ""), ("far", ""), ("within", "--internal")] {
        side.docker(&format!("network create --driver overlay {option} {network}"));
    }
    for (name, network) in [("first", "near"), ("peer", "near"), ("stranger", "far"), ("secluded", "within")] {
        side.create(name, 1, &format!("--network {network} {RUN}"));
    }
    let reaches = |from: &str, address: &str| {
        let asked = || side.exec(from, &format!("/bin/busybox ping -c 1 -W 2 {address}"));
        if asked().is_ok() { "reached" } else { "not" }
    };
    let find = |name: &str| {
        let listed = side.exec(name, "/bin/busybox ip -4 -o addr show dev eth0").unwrap();
        listed.split_whitespace().nth(3).unwrap().split('/').next().unwrap().to_owned()
    };
    let result = format!(
        "same network: {}, another one: {}, outside: {}, outside of an internal one: {}",
        reaches("first", &find("peer")),
        reaches("first", &find("stranger")),
        reaches("first", "10.130.0.9"),
        reaches("secluded", "10.130.0.9"),
    );
    side.docker("service rm first peer stranger secluded");
    result
}

fn closed_network(side: &Side<'_>) -> String {
    side.docker("network create --driver overlay closed");
    let refused = side.try_docker("run --rm --network closed small true");
    let reason = "not manually attachable";
    if refused.code != 0 && refused.text.contains(reason) { reason.to_owned() } else { refused.text }
}

/// Whether a task and a container that a user has started find each other, and whether the names end with the container.
fn names_of_container(side: &Side<'_>) -> String {
    side.docker("network create --driver overlay --attachable open");
    side.docker("network create --driver overlay --attachable annex");
    side.create("beside", 1, &format!("--network open {RUN}"));
    let id = side.docker("create --name visitor --network open --network-alias guest small sleep 1000");
    side.attach("start visitor");
    side.attach("network connect --alias other annex visitor");
    let ask = |name: &str| side.exec("beside", &format!("/usr/bin/getent ahosts {name}"));
    let names = ["visitor", "guest", "visitor.open", &id[..12]];
    for name in names {
        wait_for(name, || ask(name));
    }
    let mut missing: Vec<_> = ask("other").is_ok().then_some("an alias of another network").into_iter().collect();
    let asked = side.try_docker("exec visitor /usr/bin/getent ahosts beside");
    missing.extend((asked.code != 0).then_some("the service"));
    side.docker("rm --force visitor");
    let later = wait_for("the end of the names", || ask("guest").err().map(|_| "none").ok_or("still found".to_owned()));
    side.docker("service rm beside");
    format!("{}; then: {later}", if missing.is_empty() { "all found".to_owned() } else { format!("{missing:?}") })
}

fn used_network(side: &Side<'_>) -> String {
    side.docker("network create --driver overlay --attachable used");
    side.docker("create --name user --network used small sleep 1000");
    side.attach("start user");
    let result = |line: &str, done: &'static str| if side.try_docker(line).code == 0 { done } else { "refused" };
    let running = result("network rm used", "removed");
    side.docker("stop -t 0 user");
    let stopped = wait_for("the removal", || match result("network rm used", "removed") {
        "refused" => Err("refused".to_owned()),
        done => Ok(done),
    });
    let start = result("start user", "started");
    side.docker("rm user");
    format!("running: {running}; stopped: {stopped}; start: {start}")
}

const SERVE: &str = "small sh -c 'trap exit TERM; /bin/busybox httpd -p 80; /bin/busybox sleep 1000 & wait'";

/// Docker 28.2 and later drop packets to a container that do not come from its bridge.
fn foreign_packets(side: &Side<'_>) -> String {
    let container = side.create("reached", 1, &format!("{} {SERVE}", side.publish(9002, 80)));
    let pid = side.engine.run(&format!("inspect --format {{{{.State.Pid}}}} {}", container.first().unwrap()));
    let listed = side.on_host(&format!("nsenter --target {pid} --net ip -4 -o addr show scope global"));
    let addresses = listed.lines().map(|line| line.split_whitespace().nth(3).unwrap().split('/').next().unwrap());
    let devices = addresses.map(|address| {
        let route = side.on_host(&format!("ip -o route get {address}"));
        let device = route.split(" dev ").nth(1).unwrap().split(' ').next().unwrap();
        side.on_host(&format!("iptables -t raw -A PREROUTING -d {address} ! -i {device} -j DROP"));
    });
    assert!(devices.count() > 0);
    let answer = side.ask_all(9002);
    side.docker("service rm reached");
    answer
}

/// Whether a published port answers after another program has deleted all rules.
fn deleted_rules(side: &Side<'_>) -> String {
    side.create("flushed", 1, &format!("{} {SERVE}", side.publish(9003, 80)));
    assert_eq!(side.ask_all(9003), "404");
    side.on_host("nft flush ruleset");
    let answer = side.ask_all(9003);
    side.docker("service rm flushed");
    answer
}
