//! Tries the encrypted paths to other nodes before any route leads into them. A trial is a [probe](super::probes) that names its device.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, IoSlice};
use std::net::{Ipv4Addr, SocketAddrV4, UdpSocket};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use gossipd::record::NodeId;
use nix::libc::{in_addr, in_pktinfo};
use nix::sys::socket::{ControlMessage, MsgFlags, sendmsg};
use tokio::time::Instant;

use super::pair::Path;
use super::probes::HEADERS;

/// The pause after a probe doubles, as the kernel of the other node sends one refusal a second.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// The packet that tries a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Packet {
    pub(super) link: &'static str,
    pub(super) from: Ipv4Addr,
    pub(super) to: SocketAddrV4,
    /// With its headers.
    pub(super) bytes: usize,
}

struct Trial {
    packet: Packet,
    /// It stays open, so the answer to an earlier probe counts, too.
    socket: Option<UdpSocket>,
    due: Instant,
    pause: Duration,
}

impl Trial {
    fn has_passed(&self) -> bool {
        let error = self.socket.as_ref().and_then(|socket| socket.take_error().ok()?);
        error.is_some_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    }

    fn send(&mut self) -> io::Result<()> {
        let Packet { link, from, to, bytes } = self.packet;
        let socket = match &self.socket {
            Some(socket) => socket,
            None => {
                let socket = UdpSocket::bind((from, 0))?;
                socket.connect(to)?;
                self.socket.insert(socket)
            }
        };
        // A socket that is bound to the device would miss the answer, which may come through another one.
        let way = in_pktinfo {
            ipi_ifindex: rustix::net::netdevice::name_to_index(socket, link)?.cast_signed(),
            ipi_spec_dst: in_addr { s_addr: from.to_bits().to_be() },
            ipi_addr: in_addr { s_addr: 0 },
        };
        let payload = vec![0; bytes.saturating_sub(HEADERS)];
        let way = [ControlMessage::Ipv4PacketInfo(&way)];
        sendmsg::<()>(socket.as_raw_fd(), &[IoSlice::new(&payload)], &way, MsgFlags::MSG_DONTWAIT, None)?;
        Ok(())
    }
}

#[derive(Default)]
pub(super) struct Trials(BTreeMap<(NodeId, Path), Trial>);

impl Trials {
    /// Begins the trials that are new, and ends all others.
    pub(super) fn set(&mut self, wanted: BTreeMap<(NodeId, Path), Packet>) {
        self.0.retain(|path, trial| wanted.get(path) == Some(&trial.packet));
        for (path, packet) in wanted {
            self.0.entry(path).or_insert(Trial { packet, socket: None, due: Instant::now(), pause: PAUSE_MIN });
        }
    }

    /// Ends the trials that have passed, and returns their paths.
    pub(super) fn take_passed(&mut self) -> Vec<(NodeId, Path)> {
        self.0.extract_if(.., |_, trial| trial.has_passed()).map(|(path, _)| path).collect()
    }

    /// Sends the probes that are due.
    pub(super) fn send(&mut self) {
        for trial in self.0.values_mut().filter(|trial| trial.due <= Instant::now()) {
            trial.due = Instant::now() + trial.pause;
            trial.pause = PAUSE_MAX.min(2 * trial.pause);
            if let Err(error) = trial.send() {
                tracing::debug!("cannot send a probe through {}: {error}", trial.packet.link);
            }
        }
    }
}
