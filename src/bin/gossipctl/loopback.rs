//! Finds a server that listens on loopback only. It passes a check of 127.0.0.1, and refuses the address that DNS gives to clients.
//!
//! The kernel's tables say where servers listen. No server gets a connection: some take only one, as `nc -l` does.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use gossipd_core::reserved::{AGENT_LINKS, MONITOR_LABEL};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::api::{Endpoint, Finding, FindingCode, Severity};
use crate::record::network::{Protocol, PublishMode};

/// The own kernel answers at once, unless a firewall drops the packet.
const CONNECT_DEADLINE: Duration = Duration::from_millis(300);
const LOOPBACK: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];
const WILDCARDS: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::UNSPECIFIED), IpAddr::V6(Ipv6Addr::UNSPECIFIED)];
/// The state of a listening socket in the kernel's tables.
const LISTENING: &str = "0A";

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
    let mut found = Listens::AsRegistered;
    let Some(service) = &endpoint.service else { return found };
    if endpoint.labels.get(MONITOR_LABEL).is_some_and(|value| value == "false") {
        return found;
    }

    let listeners = Listeners::read();
    let own = endpoint.cidrs().map(|cidr| cidr.addr).filter(|ip| UdpSocket::bind((*ip, 0)).is_ok());
    for ip in own.collect::<Vec<_>>() {
        for port in endpoint.ports.iter().filter(|port| port.protocol == Protocol::Tcp) {
            let number = if port.mode == PublishMode::Host { port.published } else { port.target };
            if listeners.find(&[ip], number).or_else(|| listeners.find(&WILDCARDS, number)).is_some() {
                continue;
            }
            let registered = SocketAddr::new(ip, number);
            match listeners.find(&LOOPBACK, number) {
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

/// The addresses of the listening TCP sockets, as the kernel prints them.
struct Listeners(Vec<String>);

impl Listeners {
    fn read() -> Self {
        let listening = |line: String| {
            let mut columns = line.split_whitespace();
            let (address, state) = (columns.nth(1)?, columns.nth(1)?);
            (state == LISTENING).then(|| address.to_owned())
        };
        let tables = ["/proc/net/tcp", "/proc/net/tcp6"].into_iter().filter_map(|path| File::open(path).ok());
        // They come first, before the many connections of a busy machine.
        let rows = |table: File| BufReader::new(table).lines().skip(1).map_while(Result::ok).map_while(listening);
        Self(tables.flat_map(rows).collect())
    }

    /// The first of these addresses at which a server listens.
    fn find(&self, ips: &[IpAddr], port: u16) -> Option<SocketAddr> {
        let has = |octets: &[u8]| self.0.contains(&kernel_form(octets, port));
        let found = ips.iter().find(|ip| match ip {
            // Java listens at IPv4 addresses with a socket of IPv6.
            IpAddr::V4(ip) => has(&ip.octets()) || has(&ip.to_ipv6_mapped().octets()),
            IpAddr::V6(ip) => has(&ip.octets()),
        });
        found.map(|ip| SocketAddr::new(*ip, port))
    }
}

/// Words of four bytes in the order of this processor, and the port: `0100007F:0050` for 127.0.0.1:80 on x86.
fn kernel_form(octets: &[u8], port: u16) -> String {
    let words = octets.chunks(4).filter_map(|word| word.try_into().ok()).map(u32::from_ne_bytes);
    format!("{}:{port:04X}", words.map(|word| format!("{word:08X}")).collect::<Vec<_>>().concat())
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
        what: format!(
            "the service {service} accepts connections at {loopback}, and refuses them at {registered}, which clients get"
        ),
        remedy: format!("let its server listen on {}, too", registered.ip()),
    }
}
