//! Finds a server that listens on loopback only. It passes a check of 127.0.0.1, and refuses the address that DNS gives to clients.
//!
//! Only addresses of this machine get a connection: an endpoint may name a server elsewhere.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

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
    /// A port refuses connections on loopback, too. The server may still be starting.
    NotYet,
    OnLoopbackOnly(Finding),
}

/// Tries the TCP ports of an endpoint of this node.
pub(crate) async fn probe(endpoint: &Endpoint) -> Listens {
    let mut found = Listens::AsRegistered;
    let Some(service) = &endpoint.service else { return found };
    let own = endpoint.cidrs().map(|cidr| cidr.addr).filter(|ip| UdpSocket::bind((*ip, 0)).is_ok());
    for ip in own.collect::<Vec<_>>() {
        for port in endpoint.ports.iter().filter(|port| port.protocol == Protocol::Tcp) {
            let number = if port.mode == PublishMode::Host { port.published } else { port.target };
            let registered = SocketAddr::new(ip, number);
            if !refuses(registered).await {
                continue;
            }
            match accepting_loopback(number).await {
                // The server may have begun to listen between the two tries.
                Some(loopback) if refuses(registered).await => {
                    return Listens::OnLoopbackOnly(finding(&service.name, loopback, registered));
                }
                Some(_) => {}
                None => found = Listens::NotYet,
            }
        }
    }
    found
}

async fn refuses(addr: SocketAddr) -> bool {
    let connected = timeout(CONNECT_DEADLINE, TcpStream::connect(addr)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
}

async fn accepting_loopback(port: u16) -> Option<SocketAddr> {
    for addr in LOOPBACK.map(|ip| SocketAddr::new(ip, port)) {
        if let Ok(Ok(_)) = timeout(CONNECT_DEADLINE, TcpStream::connect(addr)).await {
            return Some(addr);
        }
    }
    None
}

fn finding(service: &str, loopback: SocketAddr, registered: SocketAddr) -> Finding {
    Finding {
        code: FindingCode::LoopbackOnly,
        severity: Severity::Warning,
        node: None,
        what: format!(
            "the service {service} accepts connections at {loopback}, and refuses them at {registered}, which clients get"
        ),
        remedy: format!("let its server listen on {}, too", registered.ip()),
    }
}
