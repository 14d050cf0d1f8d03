//! A node that calls its lists up to date has the services that run, and no others.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::unix::net::UnixStream;

use gossipd::api::FindingCode;
use gossipd::record::Status;

use crate::fleet::{Family, Fleet, can_run_fleet};
use crate::harness::{Node, form_cluster, free_port, wait_contacts_stored, wait_for, wait_for_status, with_fixed_port};
use crate::refusals::{fill, on_small_disk, state_dir_of};
use crate::returns::{finding, wait_ended};
use crate::watch::Stream;

/// The tasks of the usable endpoints.
fn usable(node: &Node) -> Vec<String> {
    let listed = node.get("/v1/endpoints?usable=true").json();
    let task = |endpoint: &serde_json::Value| endpoint["task"].as_str().unwrap().to_owned();
    let mut tasks: Vec<_> = listed["endpoints"].as_array().unwrap().iter().map(task).collect();
    tasks.sort();
    tasks
}

#[track_caller]
fn wait_for_usable(node: &Node, expected: &[&str]) {
    wait_for(&format!("{expected:?} on {}", node.name), || match usable(node) {
        found if found == expected => Ok(()),
        found => Err(format!("{found:?}")),
    });
}

#[test]
#[ignore = "needs root"]
fn checks_and_leases_reach_other_nodes_while_the_disk_is_full_and_a_refused_write_does_not() {
    let Some(full) = on_small_disk("full", 4_096) else { return };
    let other = Node::started("other");
    other.init();
    full.join(&other, "worker");
    let port = free_port(full.ip);
    let (listener, url) = (TcpListener::bind((full.ip, port)).unwrap(), format!("tcp://{}:{port}", full.ip));
    full.ctl(&["endpoint", "add", "checked", "--port", "80", "--check", &url, "--check-interval", "100ms"]).ok();
    full.ctl(&["endpoint", "add", "told", "--port", "81"]).ok();
    let body = r#"{"network":"host","endpoints":[{"task":"leased"}],"grace":"0s"}"#;
    let mut lease = UnixStream::connect(full.socket()).unwrap();
    write!(lease, "POST /v1/lease HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    assert!(BufReader::new(&lease).lines().any(|line| line.unwrap().contains("leased")));
    wait_for_usable(&other, &["checked", "leased", "told"]);

    // The database has free pages, which large writes use up.
    fill(&state_dir_of(&full), 0);
    let mut round = 0;
    wait_for("a refused write", || {
        round += 1;
        let labels = serde_json::json!({ "ballast": "x".repeat(30_000) });
        let ballast =
            |n| serde_json::json!({ "task": format!("ballast{round}-{n}"), "state": "disabled", "labels": labels });
        let set: Vec<_> = (0..4).map(ballast).collect();
        let answer = full.post("/v1/networks/host/endpoints", &serde_json::json!({ "set": set }).to_string());
        if answer.body.contains("not stored") { Ok(()) } else { Err(answer.body) }
    });
    wait_for("the finding", || finding(&full, FindingCode::Storage));

    drop((listener, lease));
    assert_eq!(full.post("/v1/endpoints/told/fail", "").status, 200);
    wait_for_usable(&other, &[]);
    let _listener = TcpListener::bind((full.ip, port)).unwrap();
    assert_eq!(full.post("/v1/endpoints/told/pass", "").status, 200);
    wait_for_usable(&other, &["checked", "told"]);
    assert!(!other.get("/v1/endpoints").body.contains(&format!("ballast{round}-")));

    fs::remove_file(state_dir_of(&full).join("fill")).unwrap();
    wait_ended(&full, FindingCode::Storage);
    full.ctl(&["endpoint", "add", "--wait", "new", "--port", "82"]).ok();
    wait_for_usable(&other, &["checked", "new", "told"]);
}

/// Whether a DNS server says that the service `db` does not exist.
fn denies_db(server: SocketAddr) -> bool {
    let socket = UdpSocket::bind((server.ip(), 0)).unwrap();
    socket.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
    let question = b"\0\x01\0\0\0\x01\0\0\0\0\0\0\x02db\x07service\x06gossip\x08internal\0\0\x01\0\x01";
    socket.send_to(question, server).unwrap();
    let mut answer = [0; 512];
    socket.recv(&mut answer).unwrap();
    answer[3] & 0xf == 3
}

#[test]
fn nodes_that_restart_together_deny_no_service_of_a_late_node_and_give_what_they_have() {
    let [first, second, third] = ["a", "b", "c"].map(|name| with_fixed_port(Node::new(name)));
    let dns = SocketAddr::from((first.ip, free_port(first.ip)));
    let mut nodes = [first.with_flags(&["--dns-listen", &dns.to_string()]), second, third];
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    assert!(denies_db(dns));
    for (at, service) in [(1, "web"), (2, "db")] {
        nodes[at].ctl(&["endpoint", "add", "--wait", service, "--port", "80"]).ok();
    }
    wait_contacts_stored(&nodes[0], &[&nodes[1], &nodes[2]]);
    wait_contacts_stored(&nodes[1], &[&nodes[0], &nodes[2]]);
    let late = nodes[2].id();
    nodes.iter_mut().for_each(Node::kill);
    nodes[..2].iter_mut().for_each(Node::start);

    // On a busy host, the time for the late node may be over at any moment.
    let has_given_up = |node: &Node| node.member(&late).is_ok_and(|member| member.status == Status::Down);
    wait_for_usable(&nodes[0], &["web"]);
    assert!(!denies_db(dns) || has_given_up(&nodes[0]));
    assert!(finding(&nodes[0], FindingCode::NotSynced).is_ok() || has_given_up(&nodes[0]));
    let (consul, _server) = crate::consul::serve(&nodes[0]);
    crate::consul::wait_for_instances(consul, "health/service/web", 1);
    for path in ["health/service/db", "catalog/services"] {
        assert!(crate::consul::get(consul, path).status == 503 || has_given_up(&nodes[0]), "{path}");
    }

    // After 10 s a node goes on without the late node, and takes it when it comes.
    wait_ended(&nodes[0], FindingCode::NotSynced);
    wait_for_status(&nodes[0], &late, Status::Down);
    nodes[2].start();
    wait_for_usable(&nodes[0], &["db", "web"]);
    crate::consul::wait_for_instances(consul, "health/service/db", 1);
}

#[test]
#[ignore = "needs root and tools"]
fn node_that_hears_and_cannot_send_stays_isolated_until_it_gets_an_answer() {
    if !can_run_fleet() {
        return;
    }
    let fleet = Fleet::formed(3);
    let (observer, mute) = (&fleet.hosts[0].node, &fleet.hosts[2]);
    mute.drops("out", "oifname eth1");
    wait_for("the finding", || finding(&mute.node, FindingCode::Isolated));
    wait_for_status(observer, &mute.node.id(), Status::Down);
    let mut stream = Stream::open(&mute.node, "topics=members");

    // A member that tests its connections sends datagrams to the node that is down.
    mute.namespace.sh("nft add rule inet faults in udp dport 7946 counter");
    assert_eq!(observer.ctl(&["doctor", "--timeout", "2s", &mute.node.name]).code, 11);
    assert!(mute.hits().iter().all(|hits| *hits > 0));
    mute.node.put("/v1/self/metadata", r#"{"metadata":{"heard":"yes"}}"#);
    let views = stream.views_until_metadata("heard", "yes");
    assert!(views.iter().all(|view| view.isolated), "{views:?}");

    mute.heals();
    wait_ended(&mute.node, FindingCode::Isolated);
    wait_for_status(observer, &mute.node.id(), Status::Ready);
}

/// Two hosts. The way to the second drops TCP packets above `bytes`, and the first has a table that needs several packets.
fn behind_black_hole(bytes: usize, config: &str) -> Fleet {
    let fleet = Fleet::with(2, Family::V4, |node| node.with_config(config));
    fleet.hosts[0].node.init();
    fleet.hosts[1].node.join(&fleet.hosts[0].node, "worker");
    for (host, service) in fleet.hosts.iter().zip(["first", "second"]) {
        host.node.ctl(&["endpoint", "add", "--wait", service, "--port", "80"]).ok();
    }
    wait_for_usable(&fleet.hosts[1].node, &["first", "second"]);
    for host in &fleet.hosts {
        host.namespace.run("ip link set eth1 gso_max_segs 1");
    }
    fleet.hosts[1].drops("in", &format!("meta l4proto tcp meta length > {bytes}"));
    let label = format!("note={}", "x".repeat(4_000));
    fleet.hosts[0].node.ctl(&["endpoint", "add", "large", "--port", "80", "--label", &label]).ok();
    fleet
}

#[test]
#[ignore = "needs root and tools"]
fn large_table_passes_a_way_that_drops_all_packets_above_the_size_of_a_datagram() {
    if !can_run_fleet() {
        return;
    }
    let fleet = behind_black_hole(1_228, "");
    wait_for_usable(&fleet.hosts[1].node, &["first", "large", "second"]);
    assert_eq!(fleet.hosts[1].hits(), [0]);
}

#[test]
#[ignore = "needs root and tools"]
fn table_that_cannot_be_fetched_is_a_finding_and_the_remedy_of_doctor_ends_it() {
    if !can_run_fleet() {
        return;
    }
    let mut fleet = behind_black_hole(1_400, "[protocol]\ndatagram_bytes_max = 1400");
    let behind = &fleet.hosts[1].node;
    let (what, remedy) = wait_for("the finding", || finding(behind, FindingCode::TablesBehind));
    assert!(what.contains("endpoint tables") && remedy.contains("gossipctl doctor"), "{what}: {remedy}");
    assert!(finding(behind, FindingCode::NotSynced).is_err() && usable(behind) == ["first", "second"]);
    let told = behind.ctl(&["doctor", "--timeout", "3s"]).stdout;
    assert!(told.contains("transfer-stalls") && told.contains("protocol.datagram_bytes_max"), "{told}");

    for host in &mut fleet.hosts {
        host.node.set_config("[protocol]\ndatagram_bytes_max = 1200");
        host.node.terminate_and_restart();
    }
    let behind = &fleet.hosts[1].node;
    wait_for_usable(behind, &["first", "large", "second"]);
    assert!(finding(behind, FindingCode::TablesBehind).is_err());
    assert!(!behind.ctl(&["doctor", "--timeout", "10s"]).stdout.contains("transfer-stalls"));
}
