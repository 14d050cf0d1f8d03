//! An acknowledgement that travels through a third member, around a broken link. Since protocol 6.
//!
//! ```text
//! asker ──Ask──► relay ──Question──► target
//! asker ◄─Confirmed─ relay ◄─Answer── target
//! ```
//! The relay keeps no state. The target signs the [`Question`], so a relay can lose an acknowledgement, but not forge it.

use bincode::{Decode, Encode};

use super::codec;
use super::endpoint_delta::VersionRef;
use super::evidence::Signature;
use super::protocol::Protocol;
use super::signed_spec::SpecVersion;
use crate::record::{ClusterId, NodeId};

/// The protocol that has added these messages.
pub const PROTOCOL: Protocol = Protocol(6);
/// Spec entries in one question, at most. So many fit into the smallest datagram.
pub const SPECS_MAX: usize = 8;

/// What the target is asked for.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Subject {
    /// All of these spec entries, or later ones, on its disk.
    Specs(Vec<SpecVersion>),
    /// This version of an endpoint table, applied by its programs.
    Endpoints(VersionRef),
}

/// Names a question to its asker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Ticket {
    /// The nonce of the asker's wait.
    pub nonce: u32,
    /// Which part of its spec entries.
    pub part: u16,
}

/// What an acknowledgement answers.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Question {
    /// Returned in the answer.
    pub ticket: Ticket,
    /// A random number, so that the signature is of no use for a later question.
    pub challenge: u64,
    /// What is asked for.
    pub subject: Subject,
}

impl Question {
    /// What a target signs when it has the subject.
    pub fn signed_text(&self, cluster: ClusterId, target: NodeId) -> Vec<u8> {
        let mut text = b"gossipd relayed ack 1\0".to_vec();
        codec::encode_into(&(cluster, target, self), &mut text);
        text
    }
}

/// One step on the way.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum RelayedAck {
    /// From the asker to the relay.
    Ask {
        /// The member that has to acknowledge.
        target: NodeId,
        /// The question.
        question: Question,
    },
    /// From the relay to the target.
    Question {
        /// The member that waits.
        asker: NodeId,
        /// The question.
        question: Question,
    },
    /// From the target to the relay.
    Answer {
        /// The member that waits.
        asker: NodeId,
        /// That of the question.
        ticket: Ticket,
        /// Over [`Question::signed_text`].
        signature: Signature,
    },
    /// From the relay to the asker.
    Confirmed {
        /// The member that has acknowledged.
        target: NodeId,
        /// That of the question.
        ticket: Ticket,
        /// Over [`Question::signed_text`].
        signature: Signature,
    },
}
