//! Messages of the reachability test (`gossipctl doctor`): one member tests the path to another member and back.
//!
//! The tester sends UDP probes of several sizes. The tested node answers each with an echo of the same size at most,
//! and with a short one. So the test cannot be used for amplification. Each echo, and the reply over TLS, contains a
//! [`PeerView`]: what the tested node has received so far.

use bincode::{Decode, Encode};

/// The result of the TCP connection from the tested node back to the tester.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Callback {
    /// Not started yet, because too many connections are in progress.
    NotTried,
    /// In progress.
    Pending,
    /// The tester answered.
    Answered,
    /// The tester's host or a firewall refused the connection.
    Refused,
    /// There was no answer to the connection attempt.
    Unreachable,
    /// The tester's host accepted the connection, but the daemon did not answer.
    Stalled,
    /// Another node answered, or the connection was interrupted.
    Broken,
    /// One of the two nodes refused the other's certificate.
    Untrusted,
}

/// The state of the test on the tested node.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct PeerView {
    /// The largest datagram of this test that it has received, in bytes; 0 if it has received none.
    pub received_bytes_max: u16,
    /// The result of the TCP connection back to the tester.
    pub callback: Callback,
    /// Its wall clock, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// The version of its datagrams ([`super::sealed_packet::PACKET_VERSION`]).
    pub packet_version: u8,
    /// Always [`PeerView::RPC_VERSION`].
    pub rpc_version: u8,
}

impl PeerView {
    /// The number never changes: nodes announce their protocols in their metadata.
    pub const RPC_VERSION: u8 = 1;
}

/// A datagram of the reachability test. It is padded with zeros to the size under test.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum ReachabilityMessage {
    /// Asks the tested node for echoes.
    Probe {
        /// Returned in the echo: identifies the test.
        nonce: u32,
        /// Returned in the echo: identifies the probe within the test.
        round: u8,
        /// How long the tester waits for the result of the TCP connection back to it, in milliseconds.
        timeout_ms: u32,
    },
    /// Answers a probe. After a request over TLS, the tested node also sends echoes without a probe, to test the path
    /// back.
    Echo {
        /// The nonce of the test.
        nonce: u32,
        /// The round of the probe.
        round: u8,
        /// The state of the test on the sender.
        view: PeerView,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::codec;

    #[test]
    fn golden_bytes() {
        let hex = |message: &ReachabilityMessage| {
            codec::encode(message).iter().map(|byte| format!("{byte:02x}")).collect::<String>()
        };
        assert_eq!(hex(&ReachabilityMessage::Probe { nonce: 7, round: 2, timeout_ms: 9 }), "00070209");
        let view = PeerView {
            received_bytes_max: 1_200,
            callback: Callback::Refused,
            unix_ms: 1_520_863_886_000,
            packet_version: 1,
            rpc_version: 1,
        };
        assert_eq!(
            hex(&ReachabilityMessage::Echo { nonce: 7, round: 2, view }),
            "010702fbb00403fdb03a8d1a620100000101"
        );
    }
}
