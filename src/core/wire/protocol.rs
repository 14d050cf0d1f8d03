//! Protocol numbers: what nodes of different versions of gossipd can tell each other.
//!
//! | protocol | first release | added |
//! |---|---|---|
//! | 1 | 0.1.0 (commit 69ae928) | |
//! | 2 | 0.2.0 | node metadata of format 2: the node's protocols, and the number of its services agent; [`rpc::Reply::Refused`](super::rpc::Reply::Refused); [`rpc::Request::CompareSpecBuckets`](super::rpc::Request::CompareSpecBuckets); digests of spec entries leave deletions out; [`join_rpc::Request::Reach`](super::join_rpc::Request::Reach); [`packet::ProbeMessage::Heartbeat`](super::packet::ProbeMessage::Heartbeat) |
//! | 3 | 0.3.0 | [`join_rpc::Request::Diagnose`](super::join_rpc::Request::Diagnose); [`join_rpc::Request::Settings`](super::join_rpc::Request::Settings); [`packet::ProbeMessage::MeasuredHeartbeat`](super::packet::ProbeMessage::MeasuredHeartbeat) |
//! | 4 | 0.5.0 | [`join_rpc::Request::Standing`](super::join_rpc::Request::Standing); [`rpc::Request::FetchDeletions`](super::rpc::Request::FetchDeletions); [`rpc::Request::CompareMembers`](super::rpc::Request::CompareMembers); [`rpc::Reply::MemberBuckets`](super::rpc::Reply::MemberBuckets); [`packet::Section::MetaReminders`](super::packet::Section::MetaReminders); two-way [`program_call`](super::program_call) |
//! | 5 | 0.8.0 | the sections of [`spec_broadcast`](super::spec_broadcast); [`rpc::Request::FetchSpecs`](super::rpc::Request::FetchSpecs); further requests on a connection |
//! | 6 | 0.11.0 | [`relayed_ack`](super::relayed_ack) |
//!
//! Node metadata of format 3 (0.4.0) needs no protocol: earlier versions ignore its last field. Nor does the
//! [`readiness`](super::readiness) in the reply to a sync (0.8.0).
//!
//! A node announces the oldest and the latest protocol that it speaks in its signed metadata
//! ([`NodeMeta::protocols`](crate::record::NodeMeta::protocols)). The first byte of each message over TLS is its protocol.
//!
//! # Rules
//! * A node accepts requests of all protocols that it speaks, and answers in the protocol of the request. A request of any
//!   other protocol is refused with a sentence that names the version which is needed.
//!   A sync tells the requester's protocols, so its reply may be of a later protocol than its request.
//! * A request is sent in the oldest protocol that has it. So a node that has gone back to an earlier version understands it
//!   before its new metadata has arrived.
//! * A message that a later protocol has added goes only to members that speak this protocol. Data that all nodes store is
//!   written in a new way only when all members speak the protocol that has added it
//!   ([`Node::lowest_protocol`](crate::node::Node::lowest_protocol)).
//! * These rules restrict what a node sends and writes, never what it accepts.
//!
//! To add a protocol: raise [`Protocol::LATEST`], and add its line here and in [`RELEASES`].

use std::fmt;

use crate::record::Protocols;

/// The number of a protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Protocol(pub u8);

/// The first release that speaks each protocol, from protocol 1 on.
const RELEASES: [&str; Protocol::LATEST.0 as usize] = ["0.1.0", "0.2.0", "0.3.0", "0.5.0", "0.8.0", "0.11.0"];

impl Protocol {
    /// The oldest protocol that this version speaks.
    pub const OLDEST: Self = Self(1);
    /// The latest protocol that this version speaks.
    pub const LATEST: Self = Self(6);
    /// All protocols that this version speaks.
    pub const SPOKEN: Protocols = Protocols { oldest: Self::OLDEST.0, latest: Self::LATEST.0 };

    /// Whether this version speaks the protocol.
    pub fn is_spoken(self) -> bool {
        (Self::OLDEST..=Self::LATEST).contains(&self)
    }

    /// The first release that speaks the protocol; `None` if it is later than this version.
    pub fn release(self) -> Option<&'static str> {
        RELEASES.get(usize::from(self.0).checked_sub(1)?).copied()
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Why a node that speaks `spoken` refuses a message of another protocol, and which version is needed.
pub(super) fn refusal(asked: Protocol, spoken: Protocols) -> String {
    let release = |number| Protocol(number).release().unwrap_or_default();
    if asked.0 < spoken.oldest {
        let needed = release(spoken.oldest);
        format!("protocol {asked} is too old for the node that answers: use gossipd {needed} or later")
    } else {
        let known = release(spoken.latest);
        format!(
            "protocol {asked} is too new for the node that answers: use gossipd {known}, or upgrade that node first"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_names_the_version_that_is_needed() {
        let spoken = Protocols { oldest: 2, latest: 2 };
        let old = "protocol 1 is too old for the node that answers: use gossipd 0.2.0 or later";
        let new = "protocol 9 is too new for the node that answers: use gossipd 0.2.0, or upgrade that node first";
        assert_eq!([1, 9].map(|asked| refusal(Protocol(asked), spoken)), [old, new]);
    }

    #[test]
    fn each_spoken_protocol_has_its_first_release() {
        assert!((1..=Protocol::LATEST.0).all(|number| Protocol(number).release().is_some()));
        assert_eq!([Protocol(0), Protocol(Protocol::LATEST.0 + 1)].map(Protocol::release), [None; 2]);
    }
}
