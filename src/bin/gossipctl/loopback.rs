//! Finds a server that listens on loopback only. It passes a check of 127.0.0.1, and refuses the address that DNS gives to clients.
//!
//! The kernel says where servers listen. No server gets a connection: some take only one, as `nc -l` does.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;
use std::{fs, io};

use gossipd_core::listeners::Listeners;
use gossipd_core::reserved::{AGENT_LINKS, MONITOR_LABEL};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::api::{Endpoint, Finding, FindingCode, Severity};
use crate::record::network::{Protocol, PublishMode};

/// The own kernel answers at once, unless a firewall drops the packet.
const CONNECT_DEADLINE: Duration = Duration::from_millis(300);
const LOOPBACK: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// Where the server of an endpoint listens.
#[derive(Debug)]
pub(crate) enum Listens {
    /// No port is known to refuse clients.
    AsRegistered,
    /// A port has no server on loopback either. The server may still be starting.
    NotYet,
    OnLoopbackOnly(Finding),
}

/// Looks at the TCP ports of an endpoint of this node. It skips addresses of other machines, and endpoints that a label exempts.
pub(crate) async fn probe(endpoint: &Endpoint) -> Listens {
    probe_among(&Listeners::read(Protocol::Tcp).unwrap_or_default(), endpoint).await
}

/// The same with sockets that were read before.
pub(crate) async fn probe_among(listeners: &Listeners, endpoint: &Endpoint) -> Listens {
    let mut found = Listens::AsRegistered;
    let Some(service) = &endpoint.service else { return found };
    if endpoint.labels.get(MONITOR_LABEL).is_some_and(|value| value == "false") {
        return found;
    }

    let own = endpoint.cidrs().map(|cidr| cidr.addr).filter(|ip| UdpSocket::bind((*ip, 0)).is_ok());
    for ip in own.collect::<Vec<_>>() {
        for port in endpoint.ports.iter().filter(|port| port.protocol == Protocol::Tcp) {
            let number = if port.mode == PublishMode::Host { port.published } else { port.target };
            if listeners.accepts(ip, number) {
                continue;
            }
            let registered = SocketAddr::new(ip, number);
            let loopback = LOOPBACK.into_iter().find(|ip| listeners.addresses(number).any(|bound| bound == *ip));
            match loopback.map(|ip| SocketAddr::new(ip, number)) {
                // A rule of the firewall may lead the registered port to a server.
                Some(loopback) if !routes_to_loopback() && refuses(registered).await => {
                    return Listens::OnLoopbackOnly(finding(&service.name, loopback, registered));
                }
                Some(_) => {}
                None => found = Listens::NotYet,
            }
        }
    }
    found
}

/// Whether a rule may pass connections of other machines to loopback. A connection from this machine would not meet that rule.
///
/// The devices of the services agent do not count: it sets the option for its published ports, and leads nothing to loopback.
fn routes_to_loopback() -> bool {
    let interfaces = fs::read_dir("/proc/sys/net/ipv4/conf").into_iter().flatten().flatten();
    let others = interfaces.filter(|it| !AGENT_LINKS.iter().any(|link| it.file_name() == *link));
    others.filter_map(|it| fs::read_to_string(it.path().join("route_localnet")).ok()).any(|on| on.trim() == "1")
}

async fn refuses(addr: SocketAddr) -> bool {
    let connected = timeout(CONNECT_DEADLINE, TcpStream::connect(addr)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
}

fn finding(service: &str, loopback: SocketAddr, registered: SocketAddr) -> Finding {
    Finding {
        code: FindingCode::LoopbackOnly,
        severity: Severity::Warning,
        node: None,
        nodes: Vec::new(),
        services: vec![service.to_owned()],
        parts: Vec::new(),
        what: format!(
            "the service {service} accepts connections at {loopback}, and refuses them at {registered}, which clients get"
        ),
        remedy: format!("let its server listen on {}, too", registered.ip()),
    }
}
