//! `gossipctl doctor`: its findings for healthy, stopped and killed daemons, firewalls, and paths with a small MTU.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use gossipd::api::{Diagnosis, FindingCode, PathStatus};
use nix::sys::signal::Signal;

use crate::fleet::{Family, Fleet};
use crate::harness::{GOSSIPCTL, Node, Output, form_cluster, free_port, start_cluster, wait_for};
use crate::sandbox::{DROPLET, Sandbox, can_use_namespaces};

const SETUP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/ufw/setup.sh");
const HERE: Ipv4Addr = Ipv4Addr::new(10, 130, 27, 207);
const THERE: Ipv4Addr = Ipv4Addr::new(10, 130, 27, 1);
/// For tests in which all paths are open. `doctor` returns as soon as it has all replies.
const LONG_TIMEOUT: &str = "--timeout=60s";

/// The codes of all findings, without duplicates and without `slow`, which a busy host causes.
fn codes(output: &Output) -> Vec<String> {
    let findings = read(output).findings;
    let relevant = findings.iter().filter(|finding| finding.code != FindingCode::Slow);
    let mut codes: Vec<_> = relevant.map(|finding| finding.code.word().to_owned()).collect();
    codes.dedup();
    codes
}

#[track_caller]
fn read(output: &Output) -> Diagnosis {
    serde_json::from_str(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:#?}"))
}

#[test]
#[ignore = "slow"]
fn doctor_finds_nothing_in_a_healthy_cluster_and_reports_unreachable_members() {
    let mut nodes = start_cluster(&["a", "b", "c"]);
    for node in &nodes {
        let output = node.ctl(&["doctor", LONG_TIMEOUT, "--format", "json"]);
        assert_eq!(codes(&output), [""; 0], "{output:#?}");
        let ways = read(&output).peers.into_iter().map(|peer| [peer.udp_out, peer.udp_in, peer.tcp_out, peer.tcp_in]);
        assert_eq!(ways.collect::<Vec<_>>(), [[PathStatus::Open; 4]; 2], "{output:#?}");
    }
    let found = read(&nodes[0].ctl(&["doctor", "b", LONG_TIMEOUT, "--format", "json"]));
    let [peer] = &found.peers[..] else { panic!("{found:#?}") };
    assert_eq!((peer.datagram_out_bytes, peer.datagram_in_bytes), (1_200, 1_200));
    assert!(peer.rtt_us.is_some() && peer.clock_ahead_ms.is_some(), "{peer:#?}");
    nodes[0].ctl(&["doctor", "a"]).fails(1, &["this node"]);
    nodes[0].ctl(&["doctor", "--timeout", "2m"]).fails(1, &["expected a duration from 1s to 60s"]);

    nodes[1].signal(Signal::SIGSTOP);
    nodes[2].kill();
    let output = nodes[0].ctl(&["doctor", "--timeout", "3s"]);
    assert_eq!(output.code, 11, "{output:#?}");
    for text in ["gossipd does not answer", "refuses connections"] {
        assert!(output.stdout.contains(text), "{text}: {output:#?}");
    }
    let output = nodes[0].ctl(&["doctor", "--timeout", "3s", "--format", "json"]);
    // After a while, the node also reports that it is isolated. Only findings about other nodes count here.
    let found = read(&output).findings;
    let codes: Vec<_> = found.iter().filter(|f| f.node.is_some()).map(|finding| finding.code.word()).collect();
    assert_eq!((output.code, codes), (11, vec!["unreachable"; 2]), "{output:#?}");
    nodes[1].signal(Signal::SIGCONT);
}

#[test]
fn doctor_tests_hosts_before_the_node_joins() {
    let (manager, joiner) = (Node::started("manager"), Node::started("joiner"));
    // Outside a cluster, gossipd does not listen on its gossip port.
    let closed = SocketAddr::from((manager.ip, free_port(manager.ip))).to_string();
    let output = joiner.ctl(&["doctor", &closed]);
    assert!(output.code == 11 && output.stdout.contains("nothing listens"), "{output:#?}");
    manager.init();
    let open = manager.addr().to_string();
    let text = joiner.ctl(&["doctor", &open, LONG_TIMEOUT]).ok();
    let answered = format!("gossipd, manager {}\n", manager.id());
    for part in [answered.as_str(), "UDP to a host that is not a member cannot be tested", "\nNo findings.\n"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    let found = read(&joiner.ctl(&["doctor", &open, LONG_TIMEOUT, "--format", "json"]));
    let of = manager.get("/v1/self").json()["cluster"]["ca_digest"].clone();
    assert_eq!(found.hosts[0].ca_digest.as_deref(), of.as_str());
    // The node is still in no cluster. Without a host, `doctor` has nothing to test.
    let output = joiner.ctl(&["doctor", "--format", "json"]);
    assert_eq!((output.code, codes(&output)), (10, vec!["not-in-cluster".to_owned()]));

    // On a member, `doctor` tests addresses of members as members and all others as hosts.
    joiner.join(&manager, "worker");
    let output = joiner.ctl(&["doctor", &open, &closed, "no-such-host.invalid", "--format", "json"]);
    let found = read(&output);
    assert_eq!((found.peers.len(), found.hosts.len()), (1, 2), "{output:#?}");
    assert_eq!((output.code, codes(&output)), (11, vec!["unreachable".to_owned(), "name-unresolved".to_owned()]));
}

/// Two hosts on a private network, each with one daemon.
struct Pair {
    nodes: [Node; 2],
    sandbox: Sandbox,
}

impl Pair {
    fn new() -> Self {
        let sandbox = Sandbox::new(&["/etc"], DROPLET);
        let start = |name, ip, enter: &[&str]| {
            let entry = sandbox.entry();
            let words: Vec<_> = entry.iter().map(String::as_str).chain(enter.iter().copied()).collect();
            let mut node = Node::new(name).with_ip(ip).on_port(7946).wrapped_in(&words);
            node.start();
            node
        };
        let here = start("here", HERE, &[]);
        let there = start("there", THERE, &["nsenter", "--net=/run/netns/private", "--"]);
        let nodes = [here, there];
        form_cluster(&nodes);
        Self { nodes, sandbox }
    }

    fn doctor(&self, timeout: &str) -> Output {
        let socket = self.nodes[0].socket();
        let mut command = self.sandbox.command(GOSSIPCTL);
        Output::of(command.arg("--socket").arg(socket).args(["doctor", timeout, "--format", "json"]))
    }

    /// Waits until `doctor` has no findings.
    fn wait_no_findings(&self) {
        wait_for("doctor to have no findings", || {
            let output = self.doctor(LONG_TIMEOUT);
            if codes(&output).is_empty() { Ok(()) } else { Err(output.stdout) }
        });
    }
}

/// One run of `doctor` with eight members, each behind a different fault.
#[test]
#[ignore = "needs root and tools"]
fn doctor_names_each_blocked_direction_and_protocol() {
    if !can_use_namespaces(&["nft", "ip", "unshare", "nsenter"]) {
        return;
    }
    let fleet = Fleet::formed(9);
    let [here, there @ ..] = &fleet.hosts[..] else { panic!("a fleet has hosts") };
    // Rules on this host affect one member each.
    here.drops("in", &format!("ip saddr {} udp dport 7946", there[0].v4()));
    here.drops("in", &format!("ip saddr {} tcp dport 7946", there[1].v4()));
    there[2].drops("in", "udp dport 7946");
    there[3].drops("in", "tcp dport 7946");
    there[4].namespace.sh("nft 'add rule inet faults in tcp dport 7946 counter reject with tcp reset'");
    there[5].drops("in", "meta l4proto { udp, tcp } th dport 7946");
    // Drops large datagrams only.
    there[6].drops("in", "udp dport 7946 udp length 1051-65535");
    there[7].namespace.sh("ip link set eth1 mtu 1000");

    let output = here.node.ctl(&["doctor", "--timeout", "10s", "--format", "json"]);
    assert_eq!(output.code, 11, "{output:#?}");
    let found = read(&output);
    let mut codes: BTreeMap<_, Vec<_>> = found.peers.iter().map(|peer| (peer.id, Vec::new())).collect();
    for finding in &found.findings {
        if let Some(node) = finding.node {
            codes.get_mut(&node).unwrap().push(finding.code.word());
        }
    }
    let by_host = |at: usize| {
        let peer = found.peers.iter().find(|peer| peer.hostname.as_ref() == Some(&there[at].node.name)).unwrap();
        (peer, codes[&peer.id].as_slice())
    };
    let expected = [
        "udp-blocked-in",
        "tcp-blocked-in",
        "udp-blocked-out",
        "tcp-blocked-out",
        "tcp-blocked-out",
        "unreachable",
        "mtu-small",
        "mtu-small",
    ];
    for (at, code) in expected.into_iter().enumerate() {
        let (peer, codes) = by_host(at);
        assert_eq!(codes, [code], "{peer:#?}");
    }
    // Open paths are reported as open.
    let peer = by_host(0).0;
    assert_eq!(
        [peer.udp_out, peer.udp_in, peer.tcp_out, peer.tcp_in],
        [PathStatus::Open, PathStatus::Silent, PathStatus::Open, PathStatus::Open]
    );
    assert_eq!(peer.datagram_out_bytes, 1_200);
    let sizes = |at| (by_host(at).0.datagram_out_bytes, by_host(at).0.datagram_in_bytes);
    assert_eq!([sizes(6), sizes(7)], [(1_000, 1_200), (900, 900)]);
}

#[test]
#[ignore = "needs root and tools"]
fn switch_port_with_a_small_mtu_is_the_only_finding_until_the_mtu_is_raised() {
    if !can_use_namespaces(&["nft", "ip", "unshare", "nsenter"]) {
        return;
    }
    let fleet = Fleet::formed(2);
    fleet.set_link(1, "mtu 1000");
    let output = fleet.hosts[0].node.ctl(&["doctor", "--timeout", "10s", "--format", "json"]);
    assert_eq!(codes(&output), ["mtu-small"], "{output:#?}");
    assert!(output.stdout.contains("raise the MTU on the way to 1248 bytes"), "{output:#?}");

    fleet.set_link(1, "mtu 1248");
    assert_eq!(codes(&fleet.hosts[0].node.ctl(&["doctor", LONG_TIMEOUT, "--format", "json"])), [""; 0]);
}

#[test]
#[ignore = "needs root and tools"]
fn doctor_lists_the_ports_to_open_for_a_host_behind_a_dropping_firewall() {
    if !can_use_namespaces(&["nft", "ip", "unshare", "nsenter"]) {
        return;
    }
    let fleet = Fleet::of(2, Family::V4);
    let [manager, joiner] = &fleet.hosts[..] else { panic!("a fleet has hosts") };
    manager.node.init();
    manager.drops("in", "meta l4proto { udp, tcp } th dport 7946");
    let output = joiner.node.ctl(&["doctor", "--timeout", "2s", &manager.v4()]);
    assert_eq!(output.code, 11, "{output:#?}");
    for text in
        ["no answer from 10.130.0.1:7946", "7946/udp and 7946/tcp", "ufw allow in on INTERFACE to any port 7946"]
    {
        assert!(output.stdout.contains(text), "{text}: {output:#?}");
    }
    // TCP is open. UDP is rejected with ICMP.
    manager.heals();
    manager.namespace.sh("nft 'add rule inet faults in udp dport 7946 counter reject'");
    let output = joiner.node.ctl(&["doctor", LONG_TIMEOUT, "--format", "json", &manager.v4()]);
    assert_eq!((output.code, codes(&output)), (11, vec!["udp-blocked-out".to_owned()]), "{output:#?}");
}

#[test]
#[ignore = "needs root and tools"]
fn doctor_reports_a_local_ufw_that_blocks_gossip() {
    if !can_use_namespaces(&["ufw", "ip", "unshare", "nsenter"]) {
        return;
    }
    let pair = Pair::new();
    pair.sandbox.sh("rm -f /etc/ufw/gossipd.state; ufw --force reset; ufw --force enable").ok();
    // `doctor` reads the rules of ufw, so a short timeout is enough.
    let output = pair.doctor("--timeout=1s");
    let found = read(&output);
    let firewall = found.findings.iter().find(|finding| finding.code.word() == "firewall");
    let what = &firewall.unwrap_or_else(|| panic!("{output:#?}")).what;
    assert_eq!((output.code, what.as_str()), (11, "ufw blocks 7946/udp and 7946/tcp on eth1"));
    // A rule for another interface does not help.
    pair.sandbox.sh("ufw allow in on eth0 to any port 7946").ok();
    assert!(codes(&pair.doctor("--timeout=1s")).contains(&"firewall".to_owned()));
    pair.sandbox.sh("ufw --force delete allow in on eth0 to any port 7946").ok();
    Output::of(pair.sandbox.command("sh").args([SETUP, "--interface", "eth1"])).ok();
    pair.wait_no_findings();
}

#[test]
#[ignore = "needs root and tools"]
fn add_and_doctor_name_a_registered_port_that_ufw_blocks_until_their_advice_is_followed() {
    if !can_use_namespaces(&["ufw", "ip", "unshare", "nsenter"]) {
        return;
    }
    let pair = Pair::new();
    pair.sandbox.sh("rm -f /etc/ufw/gossipd.state; ufw --force reset").ok();
    Output::of(pair.sandbox.command("sh").args([SETUP, "--interface", "eth1"])).ok();
    pair.sandbox.sh("ufw --force enable").ok();
    let added = Output::of(
        pair.sandbox
            .command(GOSSIPCTL)
            .arg("--socket")
            .arg(pair.nodes[0].socket())
            .args(["endpoint", "add", "web", "--port", "8000"]),
    );
    assert!(added.code == 0 && added.stderr.contains("ufw blocks 8000/tcp on eth1"), "{added:?}");
    assert!(codes(&pair.doctor("--timeout=1s")).contains(&"firewall".to_owned()));

    pair.sandbox.sh(added.stderr.split('\'').nth(1).unwrap()).ok();
    pair.wait_no_findings();
}
