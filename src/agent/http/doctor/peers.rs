//! Findings about the connections between this node and a member, from the results of a reachability test. Pure
//! functions.

use std::time::Duration;

use gossipd_client::api::{Finding, FindingCode, Member, PathStatus, PeerCheck, Severity};
use gossipd_core::node::reachability::PathReport;
use gossipd_core::node::{DATAGRAM_BYTES_FLOOR, RpcError, micros};
use gossipd_core::wire::reachability::{Callback, PeerView};

/// Difference of two wall clocks that is reported. Local health uses the same limit.
const CLOCK_OFFSET_MS: u64 = 10_000;
/// Difference of two wall clocks that is a problem: the shortest validity of a certificate. On a node whose clock is
/// that far ahead, a new certificate may have expired.
const CLOCK_PROBLEM_MS: u64 = 3_600_000;

/// Facts about this node that are compared with those of other nodes.
pub(super) struct Own {
    /// Largest datagram that it sends.
    pub datagram_bytes: u16,
    /// Its port.
    pub port: u16,
    /// The interface with its advertised address.
    pub interface: Option<String>,
}

/// The result of a TCP connection.
pub(super) fn way_of_rpc(outcome: Option<Result<(), RpcError>>) -> PathStatus {
    match outcome {
        Some(Ok(())) => PathStatus::Open,
        Some(Err(RpcError::Refused)) => PathStatus::Refused,
        Some(Err(RpcError::Unreachable)) | None => PathStatus::Silent,
        Some(Err(RpcError::Unresponsive)) => PathStatus::Stalled,
        Some(Err(RpcError::WrongPeer | RpcError::Broken)) => PathStatus::Broken,
        Some(Err(RpcError::Untrusted)) => PathStatus::Untrusted,
        Some(Err(RpcError::NotSent)) => PathStatus::Unknown,
    }
}

const fn way_of_callback(call: Callback) -> PathStatus {
    match call {
        Callback::NotTried | Callback::Pending => PathStatus::Unknown,
        Callback::Answered => PathStatus::Open,
        Callback::Refused => PathStatus::Refused,
        Callback::Unreachable => PathStatus::Silent,
        Callback::Stalled => PathStatus::Stalled,
        Callback::Broken => PathStatus::Broken,
        Callback::Untrusted => PathStatus::Untrusted,
    }
}

/// The results for one member, as the API reports them.
pub(super) fn check(member: &Member, found: &PathReport) -> PeerCheck {
    let PathReport {
        bytes_out_max: heard_there,
        bytes_in_max: heard_here,
        is_heard: speaks,
        tcp_out: call,
        clock_offset_ms: clock_ms,
        rtt,
        answered: _,
        peer_view: view,
    } = found;
    let udp = |came: bool| match (came, view) {
        (true, _) => PathStatus::Open,
        (false, Some(_)) => PathStatus::Silent,
        // Without its report this is unknown.
        (false, None) => PathStatus::Unknown,
    };
    PeerCheck {
        id: member.id,
        hostname: member.hostname.clone(),
        address: member.address,
        status: member.status,
        version: member.version.clone(),
        udp_out: udp(*heard_there > 0),
        udp_in: udp(*heard_here > 0 || *speaks),
        tcp_out: way_of_rpc(*call),
        tcp_in: view.as_ref().map_or(PathStatus::Unknown, |view| way_of_callback(view.callback)),
        datagram_out_bytes: (*heard_there).into(),
        datagram_in_bytes: (*heard_here).into(),
        rtt_us: rtt.map(micros),
        clock_ahead_ms: clock_ms.map(|(ahead_ms, _)| ahead_ms),
        clock_within_ms: clock_ms.map(|(_, within_ms)| within_ms),
    }
}

/// The findings about the connections to and from one node.
pub(super) fn findings_about(check: &PeerCheck, view: Option<&PeerView>, own: &Own) -> Vec<Finding> {
    let name = check.hostname.clone().unwrap_or_else(|| check.id.to_string());
    let mut out = Vec::new();
    let mut add = |code, severity, what: String, remedy: String| {
        out.push(Finding::new(code, severity, what, remedy).of_peer(check.id));
    };
    if view.is_none() {
        let (what, remedy) = unreached(check, &name, own);
        add(FindingCode::Unreachable, Severity::Problem, what, remedy);
        return out;
    }
    let small = small(check, &name, own);
    for (code, what, remedy) in blocked(check, &name, own, small.is_some()) {
        add(code, Severity::Problem, what, remedy);
    }
    if [check.tcp_out, check.tcp_in].contains(&PathStatus::Untrusted) {
        let what = format!("{name} or this node does not accept the other's certificate");
        add(FindingCode::CertRefused, Severity::Problem, what, untrusted(check));
    }
    if let Some((what, remedy)) = small {
        let stalls = [check.tcp_out, check.tcp_in].contains(&PathStatus::Stalled);
        let what = if stalls { format!("{what}, and TCP connections stall") } else { what };
        add(FindingCode::MtuSmall, Severity::Problem, what, remedy);
    }
    if let (Some(ahead_ms), Some(within_ms)) = (check.clock_ahead_ms, check.clock_within_ms) {
        let off_ms = ahead_ms.unsigned_abs().saturating_sub(within_ms);
        if off_ms >= CLOCK_OFFSET_MS {
            let severity = if off_ms >= CLOCK_PROBLEM_MS { Severity::Problem } else { Severity::Warning };
            let side = if ahead_ms > 0 { "ahead of" } else { "behind" };
            let seconds = Duration::from_millis(ahead_ms.unsigned_abs()).as_secs_f64();
            let what = format!("the clock of {name} is {seconds:.1} s {side} this node's");
            let remedy = "let both machines keep time: timedatectl set-ntp true".to_owned();
            add(FindingCode::ClockOffset, severity, what, remedy);
        }
    }
    out
}

/// What and remedy for a node that did not answer any test.
fn unreached(check: &PeerCheck, name: &str, own: &Own) -> (String, String) {
    let (address, status) = (check.address, check.status);
    let (seen, remedy) = match check.tcp_out {
        PathStatus::Refused => (
            "its machine refuses connections, and datagrams are not answered",
            "see whether gossipd runs there: systemctl status gossipd".to_owned(),
        ),
        PathStatus::Stalled => (
            "its machine accepts connections, but gossipd does not answer",
            "see whether it is stopped or overloaded: systemctl status gossipd".to_owned(),
        ),
        PathStatus::Untrusted => ("it or this node does not accept the other's certificate", untrusted(check)),
        PathStatus::Broken => (
            "another program answers there, or closes the connection",
            "see what listens there, and whether that machine is still in this cluster".to_owned(),
        ),
        _ => (
            "nothing comes back, neither over UDP nor over TCP",
            format!("see whether the machine is up, and {}", open(own, "there")),
        ),
    };
    (format!("{name} ({address}, listed as {}) is not reached: {seen}", status.word()), remedy)
}

/// The remedy for a refused certificate.
fn untrusted(check: &PeerCheck) -> String {
    if check.clock_ahead_ms.is_some_and(|ahead_ms| ahead_ms.unsigned_abs() >= CLOCK_PROBLEM_MS) {
        return "set the clocks, and let both machines keep time: timedatectl set-ntp true".to_owned();
    }
    "run 'gossipctl status' on both nodes: it names a certificate that has expired, and a CA that the node does not know"
        .to_owned()
}

/// The remedy for a blocked port; `place` is `here` or `there`.
fn open(own: &Own, place: &str) -> String {
    match &own.interface {
        Some(interface) if place == "here" => open_port(own.port, "this machine", interface),
        _ => open_port(own.port, "that machine", "INTERFACE"),
    }
}

/// How to open the port in the firewall.
pub(super) fn open_port(port: u16, machine: &str, interface: &str) -> String {
    format!("open {port}/udp and {port}/tcp on {machine}, with ufw: ufw allow in on {interface} to any port {port}")
}

/// `is_mtu_small`: the way drops large datagrams, which explains a connection that stalls.
fn blocked(check: &PeerCheck, name: &str, own: &Own, is_mtu_small: bool) -> Vec<(FindingCode, String, String)> {
    let mut out = Vec::new();
    if check.udp_out == PathStatus::Silent {
        let what = format!("{name} does not get this node's datagrams");
        out.push((FindingCode::UdpBlockedOut, what, open(own, "there")));
    }
    if check.udp_in == PathStatus::Silent {
        let what = format!("{name} cannot reach this node over UDP");
        out.push((FindingCode::UdpBlockedIn, what, open(own, "here")));
    }
    // A side that refuses a certificate closes the connection. The other side may see only that.
    let is_untrusted = [check.tcp_out, check.tcp_in].contains(&PathStatus::Untrusted);
    let tried = |way| match way {
        PathStatus::Broken if is_untrusted => None,
        PathStatus::Stalled if is_mtu_small => None,
        PathStatus::Refused => Some("refused"),
        PathStatus::Silent => Some("no answer"),
        PathStatus::Stalled => Some("accepted, but not answered"),
        PathStatus::Broken => Some("connection closed"),
        PathStatus::Open | PathStatus::Untrusted | PathStatus::Unknown | PathStatus::Other => None,
    };
    // A daemon that answers datagrams answers a handshake, too, unless the way drops its larger packets.
    let remedy = |way, place| match way {
        PathStatus::Stalled => format!("{}; or {}", super::transfer::remedy(), open(own, place)),
        _ => open(own, place),
    };
    if let Some(how) = tried(check.tcp_out) {
        let what = format!("this node cannot reach {name} over TCP ({how})");
        out.push((FindingCode::TcpBlockedOut, what, remedy(check.tcp_out, "there")));
    }
    if let Some(how) = tried(check.tcp_in) {
        let what = format!("{name} cannot reach this node over TCP ({how})");
        out.push((FindingCode::TcpBlockedIn, what, remedy(check.tcp_in, "here")));
    }
    out
}

/// What and remedy if only small datagrams arrive.
fn small(check: &PeerCheck, name: &str, own: &Own) -> Option<(String, String)> {
    let full = u32::from(own.datagram_bytes);
    let (there, back) = (check.datagram_out_bytes, check.datagram_in_bytes);
    let is_short = |bytes: u32| bytes > 0 && bytes < full;
    let what = match (is_short(there), is_short(back)) {
        (true, true) if there == back => format!("to {name} and back datagrams of up to {there} bytes get through"),
        (true, true) => format!("to {name} datagrams of up to {there} bytes get through, and of up to {back} back"),
        (true, false) => format!("to {name} datagrams of up to {there} bytes get through"),
        (false, true) => format!("from {name} datagrams of up to {back} bytes get through"),
        (false, false) => return None,
    };
    let least = [there, back].into_iter().filter(|bytes| is_short(*bytes)).min()?;
    let remedy = if usize::try_from(least).is_ok_and(|least| least >= DATAGRAM_BYTES_FLOOR) {
        format!(
            "raise the MTU on the way to {} bytes, or set protocol.datagram_bytes_max = {least} on all nodes",
            full + 48
        )
    } else {
        format!("raise the MTU on the way to {} bytes", full + 48)
    };
    Some((format!("{what}, this node sends up to {full} (UDP payload, never fragmented)"), remedy))
}
