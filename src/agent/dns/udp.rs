//! The UDP socket of the DNS server. It answers from the address that was asked.
//!
//! On a wildcard address, the kernel would choose the source by the route to the client. Clients drop an answer from another address.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd as _;

use nix::libc::{in_pktinfo, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

/// A bound socket.
pub(super) struct Udp(UdpSocket);

/// The sender of a datagram.
pub(super) struct Client {
    addr: SockaddrStorage,
    asked: Option<Asked>,
}

/// The local address of a datagram. An IPv6 socket has IPv4 addresses in their mapped form.
enum Asked {
    V4(in_pktinfo),
    V6(in6_pktinfo),
}

impl Asked {
    /// Without the interface, so that the routes choose it. Only a link-local address needs its interface.
    fn of(message: ControlMessageOwned) -> Option<Self> {
        match message {
            ControlMessageOwned::Ipv4PacketInfo(info) => Some(Self::V4(in_pktinfo { ipi_ifindex: 0, ..info })),
            ControlMessageOwned::Ipv6PacketInfo(info) => {
                let is_link_local = Ipv6Addr::from(info.ipi6_addr.s6_addr).is_unicast_link_local();
                Some(Self::V6(if is_link_local { info } else { in6_pktinfo { ipi6_ifindex: 0, ..info } }))
            }
            _ => None,
        }
    }
}

impl Client {
    /// Whether it has a loopback address.
    pub(super) fn is_loopback(&self) -> bool {
        self.addr.as_sockaddr_in().is_some_and(|addr| addr.ip().is_loopback())
            || self.addr.as_sockaddr_in6().is_some_and(|addr| addr.ip().to_canonical().is_loopback())
    }
}

impl Udp {
    /// Binds the address.
    ///
    /// # Errors
    /// The system's error.
    pub(super) async fn bind(addr: SocketAddr) -> io::Result<Self> {
        let socket = UdpSocket::bind(addr).await?;
        match addr {
            SocketAddr::V4(_) => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?,
            SocketAddr::V6(_) => setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?,
        }
        Ok(Self(socket))
    }

    /// Waits for a datagram. Returns its length and its sender.
    ///
    /// # Errors
    /// The system's error.
    pub(super) async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Client)> {
        let mut control = nix::cmsg_space!(in6_pktinfo);
        let receive = || {
            let mut parts = [IoSliceMut::new(buffer)];
            let received = recvmsg(self.0.as_raw_fd(), &mut parts, Some(&mut control), MsgFlags::empty())?;
            let addr: SockaddrStorage = received.address.ok_or(io::ErrorKind::InvalidData)?;
            Ok((received.bytes, Client { addr, asked: received.cmsgs()?.find_map(Asked::of) }))
        };
        self.0.async_io(Interest::READABLE, receive).await
    }

    /// Sends an answer.
    ///
    /// # Errors
    /// The system's error.
    pub(super) async fn reply(&self, answer: &[u8], client: &Client) -> io::Result<()> {
        let send = || {
            let source = client.asked.as_ref().map(|asked| match asked {
                Asked::V4(info) => ControlMessage::Ipv4PacketInfo(info),
                Asked::V6(info) => ControlMessage::Ipv6PacketInfo(info),
            });
            let parts = [IoSlice::new(answer)];
            sendmsg(self.0.as_raw_fd(), &parts, source.as_slice(), MsgFlags::empty(), Some(&client.addr))?;
            Ok(())
        };
        self.0.async_io(Interest::WRITABLE, send).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn socket_on_a_wildcard_address_answers_from_the_address_that_was_asked() {
        for wildcard in ["0.0.0.0:0", "[::]:0"] {
            let server = match Udp::bind(wildcard.parse().unwrap()).await {
                // The machine has no IPv6.
                Err(_) if wildcard.starts_with('[') => continue,
                bound => bound.unwrap(),
            };
            let asked = SocketAddr::from(([127, 0, 0, 2], server.0.local_addr().unwrap().port()));
            let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            socket.send_to(b"query", asked).await.unwrap();
            let mut buffer = [0; 16];
            let (length, client) = server.receive(&mut buffer).await.unwrap();
            assert!(buffer[..length] == *b"query" && client.is_loopback(), "{wildcard}");
            server.reply(b"answer", &client).await.unwrap();
            assert_eq!(socket.recv_from(&mut buffer).await.unwrap(), (6, asked), "{wildcard}");
        }
    }
}
