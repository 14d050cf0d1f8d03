//! Where the servers of this network namespace listen. The kernel lists them through `sock_diag`, without a walk through all connections.
//!
//! No server gets a connection: MySQL blocks hosts that send empty ones, and `nc -l` takes only one.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use netlink_packet_core::{NLM_F_DUMP, NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::SockDiagMessage;
use netlink_packet_sock_diag::constants::{AF_INET, AF_INET6, IPPROTO_TCP, IPPROTO_UDP};
use netlink_packet_sock_diag::inet::nlas::Nla;
use netlink_packet_sock_diag::inet::{ExtensionFlags, InetRequest, InetResponse, SocketId, StateFlags};
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with};

use crate::record::network::Protocol;

/// The kernel sends no larger part of a list.
const PART_BYTES_MAX: usize = 32 * 1024;

/// A socket that waits for clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listener {
    /// Its port.
    pub port: u16,
    /// Its address. An unspecified one stands for all addresses of its family.
    pub ip: IpAddr,
    /// Its number in the links below `/proc/PID/fd`.
    pub inode: u32,
}

/// The listeners of one protocol. A socket that takes both IPv4 and IPv6 counts as one of each.
#[derive(Debug, Clone, Default)]
pub struct Listeners(BTreeSet<Listener>);

impl Listeners {
    /// Asks the kernel.
    ///
    /// # Errors
    /// It has no such list, or this process may not ask for it.
    pub fn read(protocol: Protocol) -> io::Result<Self> {
        let (protocol, states) = match protocol {
            Protocol::Tcp => (IPPROTO_TCP, StateFlags::LISTEN),
            // The state of a socket of UDP without a peer.
            Protocol::Udp => (IPPROTO_UDP, StateFlags::CLOSE),
            _ => return Ok(Self::default()),
        };
        let mut found = Self::default();
        for (family, socket_id) in [(AF_INET, SocketId::new_v4()), (AF_INET6, SocketId::new_v6())] {
            let request = InetRequest {
                family,
                protocol,
                extensions: ExtensionFlags::empty(),
                states: states.clone(),
                socket_id,
            };
            dump(request, |socket| found.add(socket))?;
        }
        Ok(found)
    }

    fn add(&mut self, InetResponse { header, nlas }: &InetResponse) {
        let SocketId { source_address, source_port: port, .. } = header.socket_id;
        // Java listens at IPv4 addresses with a socket of IPv6.
        let listener = Listener { port, ip: source_address.to_canonical(), inode: header.inode };
        self.0.insert(listener);
        if listener.ip == Ipv6Addr::UNSPECIFIED && !nlas.contains(&Nla::SkV6Only(true)) {
            self.0.insert(Listener { ip: Ipv4Addr::UNSPECIFIED.into(), ..listener });
        }
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = &Listener> {
        self.0.iter()
    }

    /// The addresses at which a server listens on a port.
    pub fn addresses(&self, port: u16) -> impl Iterator<Item = IpAddr> {
        let first = Listener { port, ip: Ipv4Addr::UNSPECIFIED.into(), inode: 0 };
        self.0.range(first..).take_while(move |listener| listener.port == port).map(|listener| listener.ip)
    }

    /// Whether a server accepts connections at an address of this machine.
    pub fn accepts(&self, ip: IpAddr, port: u16) -> bool {
        self.addresses(port).any(|bound| bound == ip || bound.is_unspecified() && bound.is_ipv4() == ip.is_ipv4())
    }
}

fn dump(request: InetRequest, mut take: impl FnMut(&InetResponse)) -> io::Result<()> {
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST | NLM_F_DUMP;
    let mut message = NetlinkMessage::new(header, SockDiagMessage::InetRequest(request).into());
    message.finalize();
    let mut buffer = vec![0; message.buffer_len()];
    message.serialize(&mut buffer);
    let socket = socket_with(AddressFamily::NETLINK, SocketType::RAW, SocketFlags::CLOEXEC, Some(netlink::SOCK_DIAG))?;
    send(&socket, &buffer, SendFlags::empty())?;

    buffer.resize(PART_BYTES_MAX, 0);
    loop {
        let (length, _) = rustix::io::retry_on_intr(|| recv(&socket, &mut buffer[..], RecvFlags::empty()))?;
        let mut rest = buffer.get(..length).unwrap_or_default();
        while !rest.is_empty() {
            let message = NetlinkMessage::<SockDiagMessage>::deserialize(rest).map_err(io::Error::other)?;
            match message.payload {
                NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(socket)) => take(&socket),
                NetlinkPayload::Done(done) if done.code == 0 => return Ok(()),
                // A kernel without the module for this protocol ends an empty list with an error.
                NetlinkPayload::Done(done) => return Err(io::Error::from_raw_os_error(done.code.saturating_abs())),
                NetlinkPayload::Error(error) => return Err(error.to_io()),
                _ => {}
            }
            rest = rest.get(message.header.length as usize..).unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};

    use rustix::net::{bind, listen, socket, sockopt};

    use super::*;

    /// `None`: this machine has no IPv6.
    fn listen_at(ip: &str, is_v6_only: bool) -> Option<TcpListener> {
        let addr = SocketAddr::new(ip.parse().unwrap(), 0);
        if addr.is_ipv4() {
            return Some(TcpListener::bind(addr).unwrap());
        }
        let server = socket(AddressFamily::INET6, SocketType::STREAM, None).ok()?;
        sockopt::set_ipv6_v6only(&server, is_v6_only).unwrap();
        bind(&server, &addr).unwrap();
        listen(&server, 1).unwrap();
        Some(server.into())
    }

    #[test]
    fn listener_counts_only_for_the_addresses_that_it_accepts() {
        for (bound, is_v6_only, expected) in [
            ("0.0.0.0", false, [true, true, false]),
            ("127.0.0.1", false, [true, false, false]),
            ("::ffff:127.0.0.1", false, [true, false, false]),
            ("::", false, [true, true, true]),
            ("::", true, [false, false, true]),
        ] {
            let Some(server) = listen_at(bound, is_v6_only) else { continue };
            let port = server.local_addr().unwrap().port();
            let inode = rustix::fs::fstat(&server).unwrap().st_ino;
            let mut found = Listeners::read(Protocol::Tcp).unwrap();
            // Another program may have this port at another address.
            found.0.retain(|listener| u64::from(listener.inode) == inode);
            let accepted = ["127.0.0.1", "127.0.0.2", "::1"].map(|ip| found.accepts(ip.parse().unwrap(), port));
            assert_eq!(accepted, expected, "{bound} {is_v6_only}");
        }
    }

    #[test]
    fn list_has_all_of_many_servers_and_no_client() {
        let servers = Vec::from_iter((0..400).map(|_| TcpListener::bind("127.0.0.9:0").unwrap()));
        let client = TcpStream::connect(servers[0].local_addr().unwrap()).unwrap();
        let has = |found: &Listeners, addr: SocketAddr| found.addresses(addr.port()).any(|ip| ip == addr.ip());
        let found = Listeners::read(Protocol::Tcp).unwrap();
        assert!(servers.iter().all(|server| has(&found, server.local_addr().unwrap())));
        assert!(!has(&found, client.local_addr().unwrap()));

        let [server, client] = [(); 2].map(|()| UdpSocket::bind("127.0.0.9:0").unwrap());
        client.connect(server.local_addr().unwrap()).unwrap();
        let found = Listeners::read(Protocol::Udp).unwrap();
        assert_eq!([server, client].map(|socket| has(&found, socket.local_addr().unwrap())), [true, false]);
    }
}
