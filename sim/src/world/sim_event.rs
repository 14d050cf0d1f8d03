//! The events of the simulated world, which `event_queue` keeps in order.

use std::net::SocketAddr;

use super::connections::Segment;
use super::disk_messages::DiskWrite;
use super::host::{HostId, Input};

/// A scheduled event. `process`: it is void if the host runs another process by then.
pub(super) enum SimEvent {
    /// A timer of the node on `host` is due.
    Timer { host: HostId },
    /// A slow process takes its next input.
    Turn { host: HostId, process: u64 },
    /// A datagram arrives.
    Datagram { from: HostId, to: SocketAddr, bytes: Vec<u8>, is_altered: bool },
    /// The kernel of `host` learns that a datagram was refused.
    Refused { host: HostId, process: u64, to: SocketAddr },
    /// A TCP segment arrives.
    Segment { connection: u64, segment: Segment, attempt: u32, sent_us: u64 },
    /// A TCP segment is sent again.
    Retransmit { connection: u64, segment: Segment, attempt: u32 },
    /// The time to connect is over.
    ConnectTimeout { connection: u64 },
    /// A process learns that it cannot open a connection.
    NotSent { connection: u64 },
    /// A write reaches the disk.
    Store { host: HostId, process: u64, write: Box<DiskWrite> },
    /// An input for one process.
    Input { host: HostId, process: u64, input: Box<Input> },
    /// An RPC times out.
    RpcTimeout { connection: u64 },
    /// The process of a node that announced maintenance is killed.
    EndMaintenance { host: HostId, process: u64 },
    /// The daemon requests a certificate for its new role.
    RenewCertificate { host: HostId, process: u64 },
}
