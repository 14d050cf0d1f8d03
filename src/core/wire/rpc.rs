//! Requests and replies between members over TLS: full-state sync (push-pull), anti-entropy, and probes where datagrams
//! do not get through.
//!
//! The first byte of each request and reply is its [protocol](super::protocol), the rest is
//! bincode. Variants are only appended.

use std::net::SocketAddr;

use bincode::{Decode, Encode};

use super::certificate::SIGNATURE_BYTES;
use super::codec::{self, DecodeError};
use super::endpoint_delta::{EndpointReply, EndpointRequest};
use super::evidence::{Evidence, Signature};
use super::packet::Suspicion;
use super::protocol::Protocol;
use super::reachability::PeerView;
use super::signed_meta::SignedMeta;
use super::signed_spec::{Batch, SpecVersion};
use crate::record::spec::Hlc;
use crate::record::{NodeId, Version};

/// Members in one message, at most.
pub const MEMBERS_MAX: usize = 65_536;

/// Buckets of a member list, at most.
pub const MEMBER_BUCKETS_MAX: usize = 1_024;

/// A digest over members, spec entries or endpoint tables.
pub type Digest = [u8; 16];

/// The state of a member in SWIM.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Liveness {
    /// It answers probes.
    Alive,
    /// It is suspected of having failed.
    Suspect,
    /// It has failed or left.
    Down,
}

/// One member in the sender's member list.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct MemberEntry {
    /// The member's newest metadata. It names the member's id, generation and address.
    pub meta: SignedMeta,
    /// Its SWIM incarnation within the generation.
    pub incarnation: u16,
    /// Its state in the sender's list.
    pub liveness: Liveness,
    /// What proves incarnation and state.
    pub evidence: Evidence,
    /// Remaining time of its maintenance window, in milliseconds; 0 if there is none.
    pub maintenance_ms: u32,
}

impl MemberEntry {
    /// The member's id.
    pub const fn id(&self) -> NodeId {
        self.meta.head.owner
    }

    /// Largest size in a message, in bytes.
    pub fn encoded_len_max(&self) -> usize {
        self.meta.encoded_len_max() + 3 + 1 + 2 + 2 * 16 + 3 * SIGNATURE_BYTES + 5
    }
}

/// What tells whether two nodes have the same [`MemberEntry`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct MemberVersion {
    /// The member's id.
    pub id: NodeId,
    /// The version of its metadata, with its generation.
    pub version: Version,
    /// Its address.
    pub addr: SocketAddr,
    /// See [`MemberEntry::incarnation`].
    pub incarnation: u16,
    /// See [`MemberEntry::liveness`].
    pub liveness: Liveness,
}

impl From<&MemberEntry> for MemberVersion {
    fn from(MemberEntry { meta, incarnation, liveness, .. }: &MemberEntry) -> Self {
        let (id, version, addr) = (meta.head.owner, meta.head.version, meta.head.addr);
        Self { id, version, addr, incarnation: *incarnation, liveness: *liveness }
    }
}

/// A member list in brief. The first two bytes of an id, modulo the number of digests, select its bucket.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct MemberBuckets {
    /// The members in the list.
    pub count: u32,
    /// A random number in each digest, so that no difference stays hidden in the next comparison.
    pub salt: u64,
    /// The digest of each bucket.
    pub digests: Vec<[u8; 4]>,
}

/// How the responder's members in some buckets differ from the requester's.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct MemberDifferences {
    /// Those that the requester lacks, or has in an earlier state.
    pub members: Vec<MemberEntry>,
    /// Those that the responder has in an earlier state.
    pub outdated: Vec<NodeId>,
    /// Those that the responder lacks.
    pub unlisted: Vec<NodeId>,
}

/// The deletions of labels and registers that a node knows, in one range of slot hashes.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Deletions {
    /// Those that are still spec entries, grouped by signer.
    pub signed: Vec<Batch>,
    /// Those that were collected: the hash of the slot, and the time. Nothing proves them.
    pub collected: Vec<(u64, Hlc)>,
    /// The slot hash with which the requester continues; `None`: there are no more.
    pub next: Option<u64>,
}

/// A request to a member.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Request {
    /// Full-state sync: sends the requester's own entry and digests. If the digests differ, the responder returns its members,
    /// or [`Reply::MemberBuckets`].
    Sync {
        /// The requester's own entry.
        sender: Box<MemberEntry>,
        /// The digest over the requester's member list; `None` requests all members.
        members: Option<Digest>,
        /// The digest over its spec entries.
        specs: Digest,
    },
    /// Sends members that the receiver may not have.
    PushMembers {
        /// The members.
        members: Vec<MemberEntry>,
    },
    /// Probes the receiver over TLS, after probes over UDP were not answered.
    Alive {
        /// The suspicion about the receiver, if there is one.
        suspicion: Option<Suspicion>,
        /// The challenge of the member for which the sender probes.
        challenge: Option<u64>,
    },
    /// Anti-entropy of spec entries, for a range of slot hashes: sends the requester's versions, and requests what it
    /// lacks.
    CompareSpecs {
        /// The first slot hash of the range.
        from: u64,
        /// The last slot hash of the range.
        to: u64,
        /// All versions that the requester has in the range.
        versions: Vec<SpecVersion>,
    },
    /// Sends spec entries that the receiver may not have.
    PushSpecs {
        /// The spec entries, grouped by signer.
        specs: Vec<Batch>,
    },
    /// Requests metadata that is too large for a datagram.
    FetchMeta {
        /// The nodes whose metadata is requested.
        owners: Vec<NodeId>,
    },
    /// Asks whether the receiver has these spec entries or later ones. Replaces [`super::packet::SpecAck`] where
    /// datagrams do not get through.
    HasSpecs {
        /// The versions in question.
        have: Vec<SpecVersion>,
    },
    /// A request about endpoint tables.
    Endpoints(EndpointRequest),
    /// Reachability test: asks the receiver to test the path back to the requester, and to return its view.
    TestReachability {
        /// The nonce of the test.
        nonce: u32,
        /// How long the requester waits for the result of the TCP connection back to it, in milliseconds.
        timeout_ms: u32,
    },
    /// Anti-entropy of many spec entries: asks which buckets differ. Since protocol 2.
    CompareSpecBuckets {
        /// The digest of each bucket ([`super::signed_spec::buckets`]), without deletions.
        digests: Vec<u64>,
    },
    /// Requests the deletions that the receiver knows. Since protocol 4.
    FetchDeletions {
        /// The first slot hash.
        from: u64,
    },
    /// Requests the differences in some buckets of [`Reply::MemberBuckets`]. Since protocol 4.
    CompareMembers {
        /// The number of all buckets.
        bucket_count: u16,
        /// The buckets in question.
        buckets: Vec<u16>,
        /// All members that the requester has in them.
        versions: Vec<MemberVersion>,
    },
    /// Requests spec entries with their certificates. Since protocol 5.
    FetchSpecs {
        /// The hashes of their slots.
        slots: Vec<u64>,
    },
}

/// The answer to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Reply {
    /// Answers [`Request::Sync`].
    State {
        /// All members including the responder; `None` if the digests are equal.
        members: Option<Vec<MemberEntry>>,
        /// The digest over the responder's spec entries.
        specs: Digest,
        /// The digest over the endpoint tables that both nodes may have, with the responder's [`readiness`](super::readiness).
        endpoints: Digest,
    },
    /// The data was merged.
    Done,
    /// The request was refused, because the responder is leaving, has lost a conflict of node ids, or has only a part of
    /// the member list yet. The requester should ask another member.
    Leaving,
    /// Answers [`Request::Alive`].
    Alive {
        /// The responder's generation.
        generation: u64,
        /// Its SWIM incarnation.
        incarnation: u16,
        /// As in [`super::packet::ProbeMessage::Ack`].
        signature: Option<Signature>,
    },
    /// Answers [`Request::CompareSpecs`].
    SpecDifferences {
        /// The spec entries that the requester lacks, grouped by signer.
        specs: Vec<Batch>,
        /// The slot hashes of the spec entries that the responder lacks.
        wanted: Vec<u64>,
        /// The last slot hash that was compared. The requester continues after it.
        until: u64,
    },
    /// The requested metadata that the responder has.
    Meta(Vec<SignedMeta>),
    /// Whether the responder has all requested spec entries.
    HasSpecs(bool),
    /// The requester was removed from the cluster, by this spec entry.
    Removed(Batch),
    /// The answer to a request about endpoint tables.
    Endpoints(EndpointReply),
    /// The responder's view of the path from and to the requester.
    Reachability(PeerView),
    /// The responder does not speak the protocol of the request. The text names the version that is needed. All protocols
    /// from 2 on have this variant, in this place.
    Refused(String),
    /// Answers [`Request::CompareSpecBuckets`].
    SpecBuckets {
        /// The buckets that differ: the lowest bit is the first one.
        differing: u64,
    },
    /// Answers [`Request::FetchDeletions`].
    Deletions(Deletions),
    /// Answers [`Request::Sync`] in the place of a long list.
    MemberBuckets {
        /// The responder, and the requester if the responder has other metadata of it.
        members: Vec<MemberEntry>,
        /// The whole list.
        buckets: MemberBuckets,
        /// As in [`Reply::State`].
        specs: Digest,
        /// As in [`Reply::State`].
        endpoints: Digest,
    },
    /// Answers [`Request::CompareMembers`].
    MemberDifferences(MemberDifferences),
    /// Answers [`Request::FetchSpecs`], grouped by signer.
    Specs(Vec<Batch>),
}

impl Request {
    /// Encodes the request.
    pub fn to_bytes(&self) -> Vec<u8> {
        let protocol = match self {
            Self::FetchDeletions { .. } | Self::CompareMembers { .. } => Protocol(4),
            Self::FetchSpecs { .. } => super::spec_broadcast::PROTOCOL,
            _ => Protocol::OLDEST,
        };
        codec::encode_message(protocol, self)
    }

    /// Decodes a request.
    ///
    /// # Errors
    /// [`DecodeError`] if this version does not speak the protocol, the bytes are malformed, or a limit is exceeded.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        const WHAT: &str = "RPC request";
        let message: Self = codec::decode_message(WHAT, bytes)?;
        if let Self::Endpoints(message) = &message {
            message.check()?;
        }
        if message.member_count() > MEMBERS_MAX { Err(DecodeError::Invalid(WHAT)) } else { Ok(message) }
    }
}

impl Reply {
    /// Encodes the reply to a request.
    pub fn answer_to(&self, request: &[u8]) -> Vec<u8> {
        codec::encode_reply(request, self)
    }

    /// Encodes the reply to a request of the oldest protocol.
    #[cfg(test)]
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        codec::encode_message(Protocol::OLDEST, self)
    }

    /// Decodes a reply.
    ///
    /// # Errors
    /// [`DecodeError`] if this version does not speak the protocol, the bytes are malformed, or a limit is exceeded.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        const WHAT: &str = "RPC reply";
        let message: Self = codec::decode_message(WHAT, bytes)?;
        if let Self::Endpoints(message) = &message {
            message.check()?;
        }
        if message.member_count() > MEMBERS_MAX { Err(DecodeError::Invalid(WHAT)) } else { Ok(message) }
    }
}

impl Request {
    fn member_count(&self) -> usize {
        match self {
            Self::Sync { .. } => 1,
            Self::Alive { .. }
            | Self::CompareSpecs { .. }
            | Self::CompareSpecBuckets { .. }
            | Self::FetchDeletions { .. }
            | Self::PushSpecs { .. }
            | Self::FetchSpecs { .. }
            | Self::HasSpecs { .. }
            | Self::Endpoints(_)
            | Self::TestReachability { .. }
            | Self::FetchMeta { .. } => 0,
            Self::PushMembers { members } => members.len(),
            Self::CompareMembers { versions, buckets, .. } => versions.len().max(buckets.len()),
        }
    }
}

impl Reply {
    fn member_count(&self) -> usize {
        match self {
            Self::State { members, .. } => members.as_ref().map_or(0, Vec::len),
            Self::MemberBuckets { members, .. } => members.len(),
            Self::MemberDifferences(MemberDifferences { members, outdated, unlisted }) => {
                members.len().max(outdated.len() + unlisted.len())
            }
            Self::Done
            | Self::Leaving
            | Self::Alive { .. }
            | Self::SpecDifferences { .. }
            | Self::SpecBuckets { .. }
            | Self::Deletions(_)
            | Self::Specs(_)
            | Self::HasSpecs(_)
            | Self::Meta(_)
            | Self::Endpoints(_)
            | Self::Reachability(_)
            | Self::Removed(_)
            | Self::Refused(_) => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn entry(n: u8) -> MemberEntry {
        let meta = crate::wire::packet::tests::signed(n);
        MemberEntry {
            meta,
            incarnation: 2,
            liveness: Liveness::Suspect,
            evidence: Evidence::Metadata,
            maintenance_ms: 0,
        }
    }

    #[test]
    fn golden_request() {
        let (signature, certificate) = ([0xA1; 64], [0xC1; 2].as_slice().into());
        let meta = SignedMeta { body: vec![0xB1; 3], signature, certificate, ..entry(3).meta };
        let sender = Box::new(MemberEntry { meta, ..entry(3) });
        let request = Request::Sync { sender, members: Some([0xD1; 16]), specs: [0xD2; 16] };
        let hex: String = request.to_bytes().iter().map(|byte| format!("{byte:02x}")).collect();
        let expected = [
            "0100",
            &"03".repeat(16),
            "0701000a000003fb0a1f",
            &"03".repeat(32),
            "fc00f1536503b1b1b1",
            &"a1".repeat(64),
            "02c1c1",
            "0201000001",
            &"d1".repeat(16),
            &"d2".repeat(16),
        ];
        assert_eq!(hex, expected.concat());
    }

    #[test]
    fn golden_endpoint_messages() {
        use crate::record::Version;
        use crate::wire::endpoint_delta::{IWant, Scope, VersionRef};
        let (scope, owner, version) =
            (Scope::Attachments, NodeId::from_bytes([4; 16]), Version { generation: 7, seq: 2 });
        let hex = |bytes: Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let owner_hex = "04".repeat(16);
        let wants = vec![IWant { scope, owner, since: version }];
        let fetch = Request::Endpoints(EndpointRequest::Fetch { wants, deltas: Vec::new() });
        assert_eq!(hex(fetch.to_bytes()), format!("0107010100{owner_hex}070200"));
        let has_version = Request::Endpoints(EndpointRequest::HasVersion(VersionRef { scope, owner, version }));
        assert_eq!(hex(has_version.to_bytes()), format!("01070200{owner_hex}0702"));
        assert_eq!(hex(Reply::Endpoints(EndpointReply::HasVersion(true)).to_bytes()), "01080201");
        let deltas =
            EndpointReply::Deltas { deltas: Vec::new(), more: true, was_new: false, excluded_owners: vec![owner] };
        assert_eq!(hex(Reply::Endpoints(deltas).to_bytes()), format!("01080100010001{owner_hex}"));
        assert_eq!(Request::from_bytes(&fetch.to_bytes()), Ok(fetch));
        assert_eq!(hex(Request::TestReachability { nonce: 7, timeout_ms: 9 }.to_bytes()), "01080709");
        let state = Reply::State { members: None, specs: [2; 16], endpoints: [3; 16] };
        assert_eq!(hex(state.to_bytes()), format!("010000{}{}", "02".repeat(16), "03".repeat(16)));
    }

    #[test]
    fn messages_round_trip_in_each_protocol() {
        let request = Request::PushMembers { members: vec![entry(1); 40] };
        let state = |members| Reply::State { members, specs: [7; 16], endpoints: [8; 16] };
        for protocol in Protocol::OLDEST.0..=Protocol::LATEST.0 {
            let mut asked = request.to_bytes();
            asked[0] = protocol;
            assert_eq!(Request::from_bytes(&asked), Ok(request.clone()));
            for reply in [state(None), Reply::Done, Reply::Leaving, state(Some(vec![entry(1)]))] {
                let answer = reply.answer_to(&asked);
                assert_eq!((answer[0], Reply::from_bytes(&answer)), (protocol, Ok(reply)));
            }
        }
        let mut later = request.to_bytes();
        later[0] = 9;
        assert_eq!(Request::from_bytes(&later), Err(DecodeError::Protocol(Protocol(9))));
    }

    proptest! {
        #[test]
        fn decoding_any_bytes_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
            let _ = Request::from_bytes(&bytes);
            let _ = Reply::from_bytes(&bytes);
        }

        #[test]
        fn decoding_a_message_with_a_changed_byte_does_not_panic(at in 0_usize..200, value: u8) {
            let mut bytes = Request::PushMembers { members: vec![entry(1), entry(2)] }.to_bytes();
            let at = at % bytes.len();
            bytes[at] = value;
            let _ = Request::from_bytes(&bytes);
        }
    }
}
