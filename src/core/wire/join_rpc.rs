//! Requests and replies over TLS for joining the cluster, renewing certificates, and syncing secrets between managers.
//!
//! The daemon (`agent::security`) serves them itself; the protocol core in `node` does not see them. The first byte of
//! each message is its [protocol](super::protocol), the rest is bincode. Variants are only appended.

use std::net::SocketAddr;

use bincode::{Decode, Encode};

use super::certificate::SIGNATURE_BYTES;
use super::codec::{self, DecodeError};
use super::private_key::PrivateKey;
use super::protocol::Protocol;
use super::signed_spec::Batch;
use crate::record::spec::Timestamp;
use crate::record::{ClusterId, NodeId, Role};

/// A request of a joining node, or of a member.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub enum Request {
    /// Asks a worker for the managers, because only a manager can admit nodes. Needs no certificate.
    Managers,
    /// Joins the cluster. Needs no certificate, only the secret of a join token.
    Join(Joiner),
    /// Renews a certificate. Needs a valid certificate.
    Renew {
        /// The public key to certify.
        public_key: [u8; 32],
        /// A signature over [`key_proof_text`], made with the private key.
        proof: Vec<u8>,
        /// The CA that shall issue the certificate: SHA-256 of the CA's certificate.
        ca: [u8; 32],
    },
    /// Syncs join tokens and CA keys between managers.
    ManagerSync {
        /// The requester's join tokens.
        tokens: Vec<TokenRecord>,
    },
    /// Asks a manager to connect to the address that a joining node will advertise. Needs the secret of a join token. Since
    /// protocol 2.
    Reach {
        /// The secret of a join token.
        secret: [u8; 16],
        /// The address.
        addr: SocketAddr,
    },
    /// Asks why the certificate of this node may be refused: for the time, and whether the node was removed. Needs no certificate.
    /// Since protocol 3.
    Diagnose(NodeId),
    /// Asks a manager, which has just admitted the requester again under an earlier CA, for its own versions of these spec
    /// entries. Nothing proves the requester's. Since protocol 3.
    Settings {
        /// The certificate of the CA that proved them, DER.
        ca: Vec<u8>,
        /// The requester's entries.
        specs: Vec<Batch>,
    },
    /// Asks for the [`Standing`] of a node. Needs no certificate. Since protocol 4.
    Standing,
}

/// A node that asks to join.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct Joiner {
    /// The node's id.
    pub node_id: NodeId,
    /// The secret of a join token.
    pub secret: [u8; 16],
    /// The node's public key (Ed25519).
    pub public_key: [u8; 32],
    /// A signature over [`key_proof_text`], made with the private key.
    pub proof: Vec<u8>,
    /// Set by a former member that joins its cluster again under another CA.
    pub former_member: Option<FormerMember>,
}

/// Proves that the joining node was a member with the same id.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct FormerMember {
    /// The node's certificate of the old CA, DER.
    pub certificate: Vec<u8>,
    /// A signature over [`rejoin_text`], made with the key of that certificate.
    pub signature: [u8; SIGNATURE_BYTES],
}

/// The answer to a [`Request`].
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub enum Reply {
    /// The managers that the responder knows.
    Managers(Vec<(NodeId, SocketAddr)>),
    /// The node is now a member.
    Admitted(Box<Admission>),
    /// The certificate was renewed.
    Renewed {
        /// The new certificate, DER.
        certificate: Vec<u8>,
        /// End of its validity, in milliseconds since the Unix epoch.
        expires_at_ms: u64,
        /// The managers' secrets, if the requester is a manager.
        manager: Option<ManagerSecrets>,
    },
    /// Answers [`Request::ManagerSync`].
    Secrets {
        /// The responder's join tokens, merged with those of the requester.
        tokens: Vec<TokenRecord>,
        /// The cluster's CAs with their keys.
        cas: Vec<CaSecret>,
    },
    /// The request was refused. The text is the reason, for the operator. All protocols have this variant, in this place.
    Refused(String),
    /// Answers [`Request::Reach`]: why the address cannot be reached; `None` if it can.
    Reached(Option<String>),
    /// Answers [`Request::Diagnose`].
    Diagnosed {
        /// The time in milliseconds since the Unix epoch.
        now_ms: u64,
        /// The node was removed from the cluster.
        is_removed: bool,
    },
    /// Answers [`Request::Settings`]: the manager's entries.
    Settings(Vec<Batch>),
    /// Answers [`Request::Standing`].
    Standing(Standing),
}

/// How far a node can speak for its cluster.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Standing {
    /// Random for each start. It tells a node from a copy of its disk.
    pub process: [u8; 16],
    /// Its lists are complete.
    pub is_joined: bool,
    /// When its group was founded, in milliseconds since the Unix epoch, as long as the cluster may have another part.
    pub alone_since_ms: Option<u64>,
    /// A seed that claims a newer CA, if the node reaches too few managers to doubt that.
    pub newer_ca: Option<SocketAddr>,
    /// The tags of the CAs that it trusts.
    pub trusted: Vec<u32>,
    /// The addresses of its seeds. Only members get them.
    pub seeds: Vec<SocketAddr>,
}

/// Everything that a new member needs.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct Admission {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The role that the join token gives.
    pub role: Role,
    /// The new member's certificate, DER.
    pub certificate: Vec<u8>,
    /// End of its validity, in milliseconds since the Unix epoch.
    pub expires_at_ms: u64,
    /// Certificates of the trusted CAs, the oldest first, DER.
    pub trusted: Vec<Vec<u8>>,
    /// Addresses of members.
    pub contacts: Vec<SocketAddr>,
    /// The managers' secrets, if the new member is a manager.
    pub manager: Option<ManagerSecrets>,
}

/// A CA with its private key. There is more than one during a CA rotation.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct CaSecret {
    /// The CA's certificate, DER.
    pub certificate: Vec<u8>,
    /// The CA's private key.
    pub key: PrivateKey,
}

/// Data that only managers have.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct ManagerSecrets {
    /// The cluster's CAs with their keys.
    pub cas: Vec<CaSecret>,
    /// The join tokens.
    pub tokens: Vec<TokenRecord>,
    /// Validity of issued certificates, in seconds.
    pub cert_expiry_s: u64,
}

/// A join token, as managers store it. There is one for each role. If two conflict, the later one wins (LWW register).
#[derive(Clone, PartialEq, Eq, Encode, Decode, serde::Serialize, serde::Deserialize)]
pub struct TokenRecord {
    /// The role that the token gives.
    pub role: Role,
    /// The timestamp of the spec entry that set the token.
    pub decided: Timestamp,
    /// 128 random bits; `None` if the token was revoked.
    pub secret: Option<[u8; 16]>,
    /// End of the token's validity, in milliseconds since the Unix epoch.
    pub expires_at_ms: Option<u64>,
    /// Allowed number of joins.
    pub max_uses: Option<u32>,
    /// Number of joins that each manager has admitted (grow-only counter, merged by maximum).
    pub uses: Vec<(NodeId, u32)>,
}

/// The text that a node signs to prove that it has the private key. It is bound to the cluster (by the CA's digest) and
/// to the node.
pub fn key_proof_text(ca_digest: &[u8; 32], node_id: NodeId) -> Vec<u8> {
    let mut text = b"gossipd key possession 1\0".to_vec();
    text.extend_from_slice(ca_digest);
    text.extend_from_slice(node_id.as_bytes());
    text
}

/// The text that a former member signs with its old key when it joins again. It is bound to the new CA and to the new
/// key.
pub fn rejoin_text(ca_digest: &[u8; 32], public_key: &[u8; 32]) -> Vec<u8> {
    [b"gossipd rejoin 1\0".as_slice(), ca_digest, public_key].concat()
}

impl Request {
    /// Encodes the request, in the oldest protocol that has it.
    pub fn to_bytes(&self) -> Vec<u8> {
        let protocol = match self {
            Self::Managers | Self::Join(_) | Self::Renew { .. } | Self::ManagerSync { .. } => Protocol::OLDEST,
            Self::Reach { .. } => Protocol(2),
            Self::Diagnose(_) | Self::Settings { .. } => Protocol(3),
            Self::Standing => Protocol(4),
        };
        codec::encode_message(protocol, self)
    }

    /// Decodes a request.
    ///
    /// # Errors
    /// [`DecodeError`] if this version does not speak the protocol, or the bytes are malformed.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode_message("join request", bytes)
    }
}

impl Reply {
    /// Encodes the reply to a request of the oldest protocol.
    #[cfg(test)]
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        codec::encode_message(Protocol::OLDEST, self)
    }

    /// Encodes the reply to a request, also to one of a protocol that this version does not speak.
    pub fn answer_to(&self, request: &[u8]) -> Vec<u8> {
        codec::encode_reply(request, self)
    }

    /// Decodes a reply.
    ///
    /// # Errors
    /// [`DecodeError`] if this version does not speak the protocol, or the bytes are malformed.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode_message("join reply", bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn join() -> Request {
        Request::Join(Joiner {
            node_id: NodeId::from_bytes([3; 16]),
            secret: [0xAA; 16],
            public_key: [0xBB; 32],
            proof: vec![0xCC; 2],
            former_member: None,
        })
    }

    #[test]
    fn golden_join_request_and_key_proof_text() {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let fields = ["03".repeat(16), "aa".repeat(16), "bb".repeat(32), "02cccc00".to_owned()].concat();
        assert_eq!(hex(&join().to_bytes()), format!("0101{fields}"));
        let text = key_proof_text(&[0xDD; 32], NodeId::from_bytes([3; 16]));
        assert_eq!(text, [&b"gossipd key possession 1\0"[..], &[0xDD; 32], &[3; 16]].concat());
    }

    #[test]
    fn messages_round_trip_and_other_protocols_are_refused() {
        assert!(Request::from_bytes(&join().to_bytes()) == Ok(join()));
        let refused = Reply::Refused("no".to_owned());
        assert!(Reply::from_bytes(&refused.answer_to(&join().to_bytes())) == Ok(refused.clone()));
        let mut later = join().to_bytes();
        later[0] = 9;
        assert!(Request::from_bytes(&later) == Err(DecodeError::Protocol(Protocol(9))));
        assert_eq!(refused.answer_to(&later)[0], 9, "the protocol of the request");
    }

    proptest! {
        #[test]
        fn decoding_any_bytes_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
            let _ = Request::from_bytes(&bytes);
            let _ = Reply::from_bytes(&bytes);
        }
    }
}
