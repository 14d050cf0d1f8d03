//! The finding for each test result.

use std::time::Duration;

use gossipd_client::api::{Finding, Member, Severity};
use gossipd_core::node::RpcError;
use gossipd_core::node::reachability::PathReport;
use gossipd_core::wire::reachability::{Callback, PeerView};
use gossipd_core::wire::sealed_packet::PACKET_VERSION;

use super::peers::{Own, check, findings_about};

const FULL: u16 = 1_200;

fn own() -> Own {
    Own { datagram_bytes: FULL, port: 7946, interface: Some("eth1".to_owned()) }
}

fn view() -> PeerView {
    PeerView {
        received_bytes_max: FULL,
        callback: Callback::Answered,
        unix_ms: 0,
        packet_version: PACKET_VERSION,
        rpc_version: PeerView::RPC_VERSION,
    }
}

fn well() -> PathReport {
    PathReport {
        bytes_out_max: FULL,
        bytes_in_max: FULL,
        is_heard: true,
        tcp_out: Some(Ok(())),
        clock_offset_ms: Some((3, 1)),
        rtt: Some(Duration::from_micros(400)),
        answered: None,
        peer_view: Some(view()),
    }
}

fn findings(found: &PathReport) -> Vec<Finding> {
    let json = serde_json::json!({
        "id": "2kg2t2k8m82luzxr3e76dnooo", "hostname": "swarm2", "address": "10.0.0.2:7946", "status": "ready",
        "since": "", "generation": 1, "incarnation": 0, "version": "0.0.9", "self": false, "labels": {},
        "spec": [], "daemon_labels": {}, "metadata": {}, "degraded": [],
        "availability": "active", "role": "worker",
    });
    let member: Member = serde_json::from_value(json).unwrap();
    findings_about(&check(&member, found), found.peer_view.as_ref(), &own())
}

fn codes(found: &PathReport) -> Vec<&'static str> {
    findings(found).iter().map(|finding| finding.code.word()).collect()
}

#[test]
fn each_failed_way_has_its_finding() {
    let seen = |change: &dyn Fn(&mut PathReport)| {
        let mut found = well();
        change(&mut found);
        codes(&found)
    };
    let said = |change: fn(&mut PeerView)| {
        let mut view = view();
        change(&mut view);
        codes(&PathReport { peer_view: Some(view), ..well() })
    };
    assert_eq!(codes(&well()), [""; 0]);
    assert_eq!(codes(&PathReport::default()), ["unreachable"]);
    assert_eq!(codes(&PathReport { tcp_out: Some(Err(RpcError::Refused)), ..PathReport::default() }), ["unreachable"]);
    assert_eq!(seen(&|found| found.bytes_out_max = 0), ["udp-blocked-out"]);
    assert_eq!(
        seen(&|found| {
            found.bytes_in_max = 0;
            found.is_heard = false;
        }),
        ["udp-blocked-in"]
    );
    // Its gossip arrives, and only the echoes of this test do not.
    assert_eq!(seen(&|found| found.bytes_in_max = 0), [""; 0]);
    assert_eq!(seen(&|found| found.tcp_out = None), ["tcp-blocked-out"]);
    assert_eq!(seen(&|found| found.tcp_out = Some(Err(RpcError::Unresponsive))), ["tcp-blocked-out"]);
    assert_eq!(said(|view| view.callback = Callback::Unreachable), ["tcp-blocked-in"]);
    // These are not firewall problems.
    assert_eq!(seen(&|found| found.tcp_out = Some(Err(RpcError::Untrusted))), ["cert-refused"]);
    assert_eq!(said(|view| view.callback = Callback::Untrusted), ["cert-refused"]);
    let one_side_hangs_up = PathReport {
        tcp_out: Some(Err(RpcError::Broken)),
        peer_view: Some(PeerView { callback: Callback::Untrusted, ..view() }),
        ..well()
    };
    assert_eq!(codes(&one_side_hangs_up), ["cert-refused"]);
    assert_eq!(said(|view| view.callback = Callback::Pending), [""; 0]);
    assert_eq!(seen(&|found| found.bytes_out_max = 900), ["mtu-small"]);
    assert_eq!(seen(&|found| found.bytes_in_max = 1_100), ["mtu-small"]);
    assert_eq!(seen(&|found| found.clock_offset_ms = Some((-9_999, 0))), [""; 0]);
    assert_eq!(seen(&|found| found.clock_offset_ms = Some((-10_000, 0))), ["clock-offset"]);
    assert_eq!(seen(&|found| found.clock_offset_ms = Some((12_000, 3_000))), [""; 0], "it may be less");
}

#[test]
fn connection_that_stalls_is_blamed_on_the_mtu_before_the_firewall() {
    let peer_view = Some(PeerView { callback: Callback::Stalled, ..view() });
    let stalled = PathReport { tcp_out: Some(Err(RpcError::Unresponsive)), peer_view, ..well() };
    assert_eq!(codes(&stalled), ["tcp-blocked-out", "tcp-blocked-in"]);
    assert!(findings(&stalled).iter().all(|finding| finding.remedy.starts_with("correct the MTU")));

    let small = PathReport { bytes_out_max: 900, ..stalled };
    assert_eq!(codes(&small), ["mtu-small"]);
    assert!(findings(&small)[0].what.ends_with("TCP connections stall"));
    // A small MTU does not explain a connection that is not accepted.
    assert_eq!(codes(&PathReport { tcp_out: None, ..small }), ["tcp-blocked-out", "mtu-small"]);
}

#[test]
fn severity_depends_on_the_difference() {
    let severity = |found: &PathReport| findings(found)[0].severity;
    assert_eq!(severity(&PathReport { clock_offset_ms: Some((20_000, 1)), ..well() }), Severity::Warning);
    assert_eq!(severity(&PathReport { clock_offset_ms: Some((3_600_001, 1)), ..well() }), Severity::Problem);
}

#[test]
fn every_finding_has_a_remedy() {
    let said = |found: &PathReport| {
        let lines = findings(found).into_iter().map(|f| format!("{}: {}", f.what, f.remedy));
        lines.collect::<Vec<_>>().join("\n")
    };
    let one_way = PathReport { peer_view: Some(PeerView { callback: Callback::Unreachable, ..view() }), ..well() };
    insta::assert_snapshot!(said(&one_way), @"swarm2 cannot reach this node over TCP (no answer): open 7946/udp and 7946/tcp on this machine, with ufw: ufw allow in on eth1 to any port 7946");
    insta::assert_snapshot!(said(&PathReport { bytes_out_max: 0, ..well() }), @"swarm2 does not get this node's datagrams: open 7946/udp and 7946/tcp on that machine, with ufw: ufw allow in on INTERFACE to any port 7946");
    insta::assert_snapshot!(said(&PathReport { bytes_out_max: 1_100, bytes_in_max: 900, ..well() }), @"to swarm2 datagrams of up to 1100 bytes get through, and of up to 900 back, this node sends up to 1200 (UDP payload, never fragmented): raise the MTU on the way to 1248 bytes");
    let untrusted = PathReport { tcp_out: Some(Err(RpcError::Untrusted)), ..well() };
    insta::assert_snapshot!(said(&untrusted), @"swarm2 or this node does not accept the other's certificate: run 'gossipctl status' on both nodes: it names a certificate that has expired, and a CA that the node does not know");
    insta::assert_snapshot!(said(&PathReport::default()), @"swarm2 (10.0.0.2:7946, listed as ready) is not reached: nothing comes back, neither over UDP nor over TCP: see whether the machine is up, and open 7946/udp and 7946/tcp on that machine, with ufw: ufw allow in on INTERFACE to any port 7946");
}
