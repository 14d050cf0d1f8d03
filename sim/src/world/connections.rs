//! The open TCP connections, and the segments that they exchange.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use gossipd::node::{Peer, RpcId};
use gossipd::record::NodeId;

use super::host::HostId;

/// Time to the first retransmission of a SYN or SYN-ACK, in microseconds; doubles.
const SYN_RETRY_US: u64 = 1_000_000;
/// Time to the first retransmission of any other segment, in microseconds; doubles.
const RETRY_US: u64 = 200_000;

/// A segment, by what it carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Segment {
    Syn,
    SynAck,
    Reset,
    ClientHello,
    ServerHello,
    Request,
    Reply,
}

impl Segment {
    pub(super) const fn is_from_client(self) -> bool {
        matches!(self, Self::Syn | Self::ClientHello | Self::Request)
    }

    pub(super) fn retry_us(self, attempt: u32) -> u64 {
        let first_us = if matches!(self, Self::Syn | Self::SynAck) { SYN_RETRY_US } else { RETRY_US };
        first_us << attempt.min(10)
    }
}

/// A connection with one RPC.
pub(super) struct Connection {
    pub(super) client: HostId,
    pub(super) client_process: u64,
    pub(super) id: RpcId,
    pub(super) to: SocketAddr,
    /// The node that the client expects; none: any.
    pub(super) peer: Option<NodeId>,
    pub(super) request: Vec<u8>,
    pub(super) opened_us: u64,
    pub(super) deadline_us: u64,
    /// The host that accepted the connection, and its process then.
    pub(super) server: Option<(HostId, u64)>,
    /// The client knows that the server has accepted it.
    pub(super) is_established: bool,
    pub(super) reply: Option<(Peer, Vec<u8>)>,
    /// What is left of the present segment, if a part of it has met a link with a limit.
    pub(super) uncrossed_bytes: Option<u64>,
}

/// All open connections, by number.
#[derive(Default)]
pub(super) struct Connections {
    pub(super) open: BTreeMap<u64, Connection>,
    pub(super) opened: u64,
}
