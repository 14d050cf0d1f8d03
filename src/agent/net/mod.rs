//! Sockets between nodes: UDP for gossip and TCP for RPCs, on the same address and port (7946 by default).
//!
//! This module does not know what the messages mean, but for the question in `refused`.

pub(super) mod addresses;
pub(super) mod former_addresses;
pub(super) mod kept;
mod presence;
pub(super) mod refused;
pub(super) mod seeds;
pub(super) mod sockets;
pub(super) mod tcp;
pub(super) mod tls;
pub(super) mod udp;
pub(super) mod unverified_tls;
