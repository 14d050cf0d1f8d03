//! The mesh on hosts as people have them: old tools, systemd-networkd, firewalls, a NAT, and short gaps in the network.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::path::Path;

use serde_json::Value;

use crate::cluster::{Cluster, Host, Running, present_programs, unmet_requirement, wait_for};
use crate::docker::start_ufw;
use crate::hosts::{self, Namespace};
use crate::http::http;
use crate::load::{self, PORT};
use crate::mesh::no_wireguard;
use crate::near::register;
use crate::released_programs::released_programs;
use crate::skip::skip;

const NETWORKD: &str = "/lib/systemd/systemd-networkd";
/// The chains of Docker 28, as after its start.
const DOCKER_CHAINS: &str = "iptables -N DOCKER-USER
    iptables -N DOCKER-FORWARD
    iptables -A DOCKER-FORWARD -j DROP
    iptables -I FORWARD -j DOCKER-FORWARD
    iptables -I FORWARD -j DOCKER-USER";

/// Runs a test with a folder of its own. Skips it if a command does not work.
pub(crate) fn with_tools(tools: &[&str], test: impl FnOnce(&Path)) {
    match unmet_requirement(&[tools, &["bash --version"]].concat()) {
        Some(reason) => skip(&reason),
        None => test(tempfile::tempdir().unwrap().path()),
    }
}

/// Starts the agents, and a task on the last host.
pub(crate) fn start_mesh(cluster: &mut Cluster) {
    cluster.hosts.iter_mut().for_each(Host::start_agent);
    cluster.hosts.last_mut().unwrap().start_task();
    cluster.wait_for_targets(1);
    cluster.wait_for_agents();
}

/// The name of the task that answers at an address and port, and the address of the client as the task sees it.
fn ask_at(from: &Namespace, address: &str, port: u16) -> Result<String, String> {
    from.sh(&format!("timeout 1 bash -c 'cat </dev/tcp/{address}/{port}'"))
}

/// Waits until a task answers the client through a host.
#[track_caller]
pub(crate) fn answer(cluster: &Cluster, host: usize) -> String {
    wait_for("an answer", || ask_at(&cluster.client, &hosts::v4(host), PORT))
}

/// The remedy of the host's finding with this text. All problems that the agent reports are one finding, which has all of their remedies.
pub(crate) fn remedy(host: &Host, text: &str) -> Result<String, String> {
    let status = http(host.socket().as_ref(), "GET", "/v1/status", "")?.body;
    let parsed: Value = serde_json::from_str(&status).unwrap();
    let found =
        parsed["findings"].as_array().unwrap().iter().find(|finding| finding["what"].to_string().contains(text));
    found.map(|finding| finding["remedy"].as_str().unwrap().to_owned()).ok_or(status)
}

#[track_caller]
pub(crate) fn wait_for_end_of_finding(host: &Host, text: &str) {
    wait_for("the end of the finding", || remedy(host, text).map_or(Ok(()), Err));
}

/// Requests through the first host fail, until the command of the second host's finding has run.
#[track_caller]
pub(crate) fn follow_finding(cluster: &Cluster, text: &str) {
    let host = &cluster.hosts[1];
    let remedy = wait_for(text, || {
        // Several requests, as the agent counts packets.
        let request = format!("timeout 1 bash -c 'cat </dev/tcp/10.130.0.1/{PORT}' &");
        let answers = cluster.client.sh(&format!("{}\nwait", request.repeat(4)))?;
        assert_eq!(answers, "", "the firewall admits the packets");
        remedy(host, text)
    });
    host.namespace.sh(remedy.strip_prefix("run ").unwrap().split(", and add").next().unwrap()).unwrap();
    assert_eq!(answer(cluster, 1), "task2 10.130.0.9");
    wait_for_end_of_finding(host, text);
}

#[test]
fn port_of_a_new_task_sends_its_packets_back() {
    with_tools(&[], |dir| {
        let mut cluster = Cluster::of(dir, present_programs(), 1);
        cluster.hosts[0].start_agent();
        cluster.wait_for_agents();
        let host = &mut cluster.hosts[0];
        // It waits until the agent has applied the change.
        host.start_task();
        host.namespace.sh("bridge -d link show dev task0 | grep 'hairpin on'").unwrap();
    });
}

#[test]
fn routing_rules_outlast_networkd_and_are_repaired_from_any_part() {
    with_tools(&[&format!("test -x {NETWORKD}"), "id systemd-network"], |dir| {
        let mut cluster = Cluster::of(dir, present_programs(), 2);
        start_mesh(&mut cluster);
        let host = &mut cluster.hosts[1];
        let rules = |host: &Host| host.namespace.sh("ip -d -4 rule").unwrap();
        // Nothing repairs the rules.
        host.agent = None;
        let before = rules(host);
        // networkd waits until udev knows the interface.
        let files = r"ip rule add pref 100 fwmark 1 lookup 7
            mount -t sysfs sysfs /sys
            mkdir -p /run/systemd/network /run/udev/data
            install -d -o systemd-network -g systemd-network /run/systemd/netif
            echo I:1 >/run/udev/data/n$(cat /sys/class/net/eth0/ifindex)
            printf '[Match]\nName=eth0\n[Network]\nAddress=192.0.2.2/24\n' >/run/systemd/network/1.network";
        host.namespace.sh(files).unwrap();
        let networkd = Running::start(&host.namespace, &host.log("networkd.log"), &[NETWORKD], &[]);
        wait_for("networkd", || host.namespace.sh("ip addr | grep 192.0.2.2 && ! ip rule | grep 'lookup 7'"));
        drop(networkd);
        assert_eq!(rules(host), before);

        // The last rule is the target of two others.
        host.namespace
            .sh("ip rule del pref 4999; ip rule del pref 4210; ip rule add pref 4210 fwmark 1 lookup 7")
            .unwrap();
        host.start_agent();
        assert_eq!(answer(&cluster, 1), "task2 10.130.0.9");
        let host = &cluster.hosts[1];
        register(host, "--label applied=true");
        host.namespace.sh("ip rule del pref 4210 fwmark 1 lookup 7").expect("the rule of the operator is there");
        assert_eq!(rules(host), before);
    });
}

#[test]
fn rules_in_docker_user_count_for_clients_and_not_between_tasks() {
    with_tools(&[], |dir| {
        let mut cluster = Cluster::of(dir, present_programs(), 2);
        let [first, second] = &cluster.hosts[..] else { panic!() };
        // Saved rules are there before the agent starts.
        second.namespace.sh(&format!("{DOCKER_CHAINS}\niptables -A DOCKER-USER -j DROP")).unwrap();
        first.namespace.sh(DOCKER_CHAINS).unwrap();
        start_mesh(&mut cluster);
        cluster.hosts[0].start_task();
        let [first, second] = &cluster.hosts[..] else { panic!() };
        first.ctl("endpoint disable --force --timeout 2m task1");
        let between_tasks = || ask_at(&first.task.as_ref().unwrap().0, &format!("{}.2", second.subnet()), 80);
        assert_eq!(answer(&cluster, 1), "task2 10.130.0.9", "only the rules of the node that is asked count");
        assert!(ask_at(&cluster.client, "10.130.0.2", PORT).is_err());
        wait_for("the other task", between_tasks);

        let documented = format!("-i eth1 -p tcp -m conntrack --ctorigdstport {PORT} --ctdir ORIGINAL -j DROP");
        first.namespace.sh(&format!("iptables -I DOCKER-USER {documented}")).unwrap();
        assert!(ask_at(&cluster.client, "10.130.0.1", PORT).is_err());

        // Docker restarts, and puts its jumps first.
        let restart = "for chain in DOCKER-FORWARD DOCKER-USER; do iptables -I FORWARD -j $chain; done";
        let jumps = "iptables -D FORWARD -j DOCKER-USER; iptables -D FORWARD -j DOCKER-FORWARD";
        second.namespace.sh(&format!("{jumps}\n{restart}")).unwrap();
        wait_for("the other task", between_tasks);
        assert_eq!(second.namespace.sh("iptables -S DOCKER-USER").unwrap(), "-N DOCKER-USER\n-A DOCKER-USER -j DROP\n");
        second.namespace.sh("iptables -F DOCKER-USER").unwrap();
        answer(&cluster, 2);
    });
}

#[test]
fn released_agent_takes_over_what_this_one_leaves_and_the_other_way() {
    let Some(released) = released_programs() else { return };
    with_tools(&[], |dir| {
        let mut cluster = Cluster::of(dir, present_programs(), 2);
        cluster.hosts.iter().for_each(|host| _ = host.namespace.sh(DOCKER_CHAINS).unwrap());
        start_mesh(&mut cluster);
        let state = |host: &Host| host.namespace.sh("ip -d -4 rule; iptables -S").unwrap();
        // The last rule comes with the route to the other node.
        let before = wait_for("all routing rules", || {
            let state = state(&cluster.hosts[1]);
            if state.contains("\n4210:") { Ok(state) } else { Err(state) }
        });
        let mut change = |programs: &Path, by_hand: &str| {
            let host = &mut cluster.hosts[1];
            host.agent = None;
            host.namespace.sh(by_hand).unwrap();
            host.install(programs);
            host.start_agent();
            host.stop_task();
            host.start_task();
            assert_eq!([1, 2].map(|host| answer(&cluster, host)), ["task2 10.130.0.9"; 2]);
            state(&cluster.hosts[1])
        };
        change(&released, "true");
        // It writes these rules itself, as after a reboot.
        change(&released, "for priority in 4200 4201 4210 4999; do ip rule del pref $priority; done");
        assert_eq!(change(present_programs(), "true"), before);
    });
}

#[test]
fn encrypted_tunnels_work_beside_ufw_and_status_names_what_else_closes_them() {
    if let Some(reason) = unmet_requirement(&["wg --version"]).or_else(no_wireguard) {
        return skip(&reason);
    }
    with_tools(&["ufw version"], |dir| {
        let mut cluster = Cluster::of(dir, present_programs(), 2);
        start_ufw(&cluster.hosts[1]);
        cluster.hosts[1].agent_flags = &["--encrypted"];
        cluster.hosts.iter_mut().for_each(Host::start_agent);
        cluster.hosts.iter().for_each(|host| _ = wait_for("the finding", || remedy(host, "has --encrypted")));
        cluster.hosts.iter_mut().for_each(|host| (host.agent, host.agent_flags) = (None, &["--encrypted"]));
        // An agent has ended before the device had its key.
        let device = "ip link del gossipdtun0; ip link add gossipdtun0 type wireguard || wireguard-go gossipdtun0";
        cluster.hosts[0].namespace.sh(&format!("{{ {device}; }} >/dev/null 2>&1")).unwrap();
        start_mesh(&mut cluster);
        cluster.hosts.iter().for_each(|host| wait_for_end_of_finding(host, "has --encrypted"));
        assert_eq!(answer(&cluster, 1), "task2 10.130.0.9");

        let chain = "type filter hook input priority 0; policy drop; iifname { lo, eth1 } accept;";
        cluster.hosts[1].namespace.sh(&format!("nft 'table inet own {{ chain input {{ {chain} }}; }}'")).unwrap();
        follow_finding(&cluster, "'inet own input'");

        // Without its route, no packet of a task leaves by the default route.
        let target = format!("{}.2", cluster.hosts[0].subnet());
        let host = &mut cluster.hosts[1];
        host.agent = None;
        let count = format!("chain plain {{ type filter hook postrouting priority 0; ip daddr {target} counter; }}");
        let routes = "ip route flush proto 210; ip route add default via 10.130.0.9";
        host.namespace.sh(&format!("{routes}; nft 'table inet own {{ {count}; }}'")).unwrap();
        host.namespace.sh("iptables -I FORWARD -j ACCEPT").unwrap();
        assert!(ask_at(&host.task.as_ref().unwrap().0, &target, 80).is_err());
        host.namespace.sh("nft list chain inet own plain | grep 'packets 0 '").unwrap();
    });
}

/// Starts firewalld on a host, with the open ports of the manual. Its packages may be unpacked in a folder.
fn start_firewalld(host: &Host) -> [Running; 2] {
    let policy = r#"<allow user="*"/><allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/>"#;
    let script = format!(
        r#"root=$(dirname "$(command -v firewalld)")/../..
        [ "$root" -ef / ] || mount -t overlay -o "lowerdir=$root/usr/lib:/usr/lib" none /usr/lib
        mount -t tmpfs log /var/log
        mkdir /run/dbus /run/firewall
        echo '<busconfig><type>system</type><listen>unix:path=/run/dbus/system_bus_socket</listen>
          <policy context="default">{policy}</policy></busconfig>' >/run/bus.conf"#
    );
    host.namespace.sh(&script).unwrap();
    let start = |words: &[&str]| Running::start(&host.namespace, &host.log("firewalld.log"), words, &[]);
    let bus = start(&["dbus-daemon", "--config-file=/run/bus.conf", "--nofork"]);
    wait_for("the bus", || host.namespace.sh("test -S /run/dbus/system_bus_socket"));
    let firewalld = start(&["firewalld", "--nofork", "--nopid", "--system-config", "/run/firewall"]);
    wait_for("firewalld", || host.namespace.sh("firewall-cmd --state"));
    let ports = "firewall-cmd --permanent --zone=internal --change-interface=eth1
        firewall-cmd --permanent --zone=internal --add-port=7946/tcp --add-port=7946/udp --add-port=4789/udp
        firewall-cmd --reload";
    host.namespace.sh(ports).unwrap();
    [firewalld, bus]
}

#[test]
fn firewalld_is_a_finding_whose_command_opens_the_mesh() {
    with_tools(&["dbus-daemon --version", "which firewalld"], |dir| {
        let mut cluster = Cluster::of(dir, present_programs(), 2);
        let _running = start_firewalld(&cluster.hosts[1]);
        start_mesh(&mut cluster);
        answer(&cluster, 2);
        // After a change of the firewall, the agent does not wait for its next comparison.
        cluster.hosts[1].namespace.sh("nft add table other").unwrap();
        follow_finding(&cluster, "firewalld");
    });
}

#[test]
fn node_behind_a_nat_has_a_tunnel_with_the_packet_size_of_its_interface() {
    with_tools(&[], |dir| {
        let mut cluster = Cluster::apart(dir, present_programs());
        // The third host is the router, and has the address of the second host.
        let mut router = cluster.hosts.pop().unwrap();
        router.daemon = None;
        let [first, behind] = &cluster.hosts[..] else { panic!() };
        behind.namespace.sh("ip link del eth1").unwrap();
        let script = format!(
            "ip link add inside mtu 1460 type veth peer name eth1 mtu 1460 netns {}
            ip addr add 10.130.0.2/24 dev eth1; ip addr add 192.168.7.1/24 dev inside; ip link set inside up
            echo 1 >/proc/sys/net/ipv4/ip_forward
            iptables -t nat -A PREROUTING -d 10.130.0.2 -j DNAT --to 192.168.7.2
            iptables -t nat -A POSTROUTING -s 192.168.7.2 -j SNAT --to 10.130.0.2",
            behind.namespace.pid()
        );
        router.namespace.sh(&script).unwrap();
        let address = "ip addr add 192.168.7.2/24 dev eth1; ip link set eth1 up; ip route add default via 192.168.7.1";
        behind.namespace.sh(address).unwrap();
        first.ctl("init --advertise-addr eth1");
        let token = first.ctl("join-token -q worker");
        let addresses = "--advertise-addr 10.130.0.2 --listen-addr 192.168.7.2";
        behind.ctl(&format!("join --token {} {addresses} 10.130.0.1", token.trim()));
        start_mesh(&mut cluster);
        assert_eq!(answer(&cluster, 1), "task2 10.130.0.9");
        cluster.hosts[1].namespace.sh("ip link show gossipdtun0 | grep 'mtu 1410'").unwrap();
    });
}

/// Each client has one task, through all nodes and when the rules are written again.
fn ask_as_sticky_clients(cluster: &Cluster) {
    register(&cluster.hosts[0], "--label gossipd.publish.sticky=true");
    cluster.client.sh("for n in $(seq 101 112); do ip addr add 10.130.0.$n/24 dev eth1; done").unwrap();
    let tasks = |host: usize| -> Vec<String> {
        let of_client = |client| {
            cluster.client.sh(&format!("ip route replace 10.130.0.{host} dev eth1 src 10.130.0.{client}")).unwrap();
            answer(cluster, host).split(' ').next().unwrap().to_owned()
        };
        (101..=112).map(of_client).collect()
    };
    let first = tasks(1);
    assert!(first.iter().collect::<BTreeSet<_>>().len() > 1, "{first:?}");
    assert_eq!(tasks(2), first);
    cluster.hosts[0].namespace.sh("nft flush ruleset").unwrap();
    assert_eq!(tasks(1), first);
}

/// A process that listens on all addresses of IPv6 has the port of IPv4 only if its socket takes both.
fn listen_on_ipv6(cluster: &Cluster) {
    let host = &cluster.hosts[0];
    for is_ipv6_only in [true, false] {
        host.namespace.sh(&format!("echo {} >/proc/sys/net/ipv6/bindv6only", u8::from(is_ipv6_only))).unwrap();
        let role = load::server("relay", &format!("[::]:{PORT}"));
        let relay = Running::this_program(&host.namespace, &host.log("relay.log"), &role);
        wait_for("the relay", || ask_at(&host.namespace, "::1", PORT));
        // The agent looks at the sockets with each change.
        register(host, &format!("--label only={is_ipv6_only}"));
        assert_eq!(answer(cluster, 1).starts_with("task"), is_ipv6_only);
        if !is_ipv6_only {
            let remedy = wait_for("the finding", || remedy(host, "another process listens"));
            let shown = host.namespace.sh(remedy.split('\'').nth(1).unwrap()).unwrap();
            assert!(shown.contains(&format!("pid={},", relay.0.id())), "{shown}");
        }
    }
    register(host, "--label relay=none");
    wait_for_end_of_finding(host, "another process listens");
    assert!(answer(cluster, 1).starts_with("task"));
}

/// An open connection outlasts the verdict that the machine of its task is down, and ends if that machine stays away.
fn receive_through_a_gap(cluster: &mut Cluster, dir: &Path) {
    let [feed, received] = ["feed", "received"].map(|name| dir.join(name));
    let [first, second, _] = &mut cluster.hosts[..] else { panic!() };
    let file = fs::File::create(&feed).unwrap();
    let send = |text: &str| {
        writeln!(&file, "{text}").unwrap();
        wait_for(text, || cluster.client.sh(&format!("grep {text} {}", received.display())));
    };
    let words = ["busybox", "nc", "-l", "-p", "7", "-e", "tail", "-f", feed.to_str().unwrap()];
    let task = &second.task.as_ref().unwrap().0;
    let _server = Running::start(task, &second.log("feed.log"), &words, &[]);
    wait_for("the server", || task.sh("ss -Hltn | grep ':7 '"));
    register(second, "--publish 8090:7");
    let _client =
        Running::start(&cluster.client, &received, &["bash", "-c", "exec cat </dev/tcp/10.130.0.1/8090"], &[]);
    send("before");

    second.namespace.sh("ip link set eth1 down").unwrap();
    let address = format!("{}.2:80", second.subnet());
    wait_for("the verdict", || {
        let log = fs::read_to_string(first.log("agent.log")).unwrap();
        let last = log.lines().rfind(|line| line.contains("port 8080/tcp goes to")).unwrap();
        if last.contains(&address) { Err(last.to_owned()) } else { Ok(()) }
    });
    // The agent confirms a later change after it has deleted connections.
    register(first, "--label gap=true");
    // The gap may take any time now.
    first.agent = None;
    let connection = "conntrack -L -p tcp --orig-port-dst 8090 2>&1 | grep ESTABLISHED";
    assert!(first.namespace.sh(connection).is_ok(), "the connection is still known");
    second.namespace.sh("ip link set eth1 up").unwrap();
    send("after");

    second.namespace.sh("ip link set eth1 down").unwrap();
    first.start_agent();
    wait_for("the end of the connection", || first.namespace.sh(connection).map_or(Ok(()), Err));
}

#[test]
fn clients_keep_their_task_beside_other_programs_and_through_a_gap() {
    with_tools(&["busybox true"], |dir| {
        let mut cluster = Cluster::with_tasks(dir, present_programs());
        cluster.wait_for_agents();
        ask_as_sticky_clients(&cluster);
        listen_on_ipv6(&cluster);
        receive_through_a_gap(&mut cluster, dir);
    });
}
