//! Encoding of endpoint tables: records, deltas, and the messages that compare and repair them.
//!
//! Each node owns versioned tables: one of its network attachments, and one of its endpoints in each network.
//!
//! ```text
//! body   format u8 | fields                                                              (bincode)
//! delta  owner, scope, since, version history, proof, changes (key, and body or none if deleted)  (bincode)
//! ```
//! A [`Delta`] takes one table from one version to a later one (delta-state CRDT). The same form serves three purposes:
//! * broadcast: the delta of one write;
//! * repair: the delta from the requester's version to the present one;
//! * snapshot: the delta from [`Version::NONE`], with all records.
//!
//! The owner signs the content of each version ([`TableProof`]). So any member can forward any delta, and none can alter
//! a table.
//!
//! Nodes store and forward bodies unread. A later format appends fields, and every reader decodes the prefix that it
//! knows. So old and new versions of gossipd can exchange all tables.
//!
//! `node::endpoints` decides who may change what, and applies deltas.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use bincode::{Decode, Encode};

use super::claim::Claim;
use super::codec::{self, DecodeError};
use super::evidence::Signature;
use crate::record::format::{Format, Since};
use crate::record::network::{
    ATTACHMENT_BYTES_MAX, Attachment, ENDPOINT_BYTES_MAX, ENDPOINT_FORMAT, Endpoint, EndpointId, NetworkError,
    NetworkId,
};
use crate::record::{ClusterId, NodeId, Version};
use crate::reserved::{MARK_LABEL, NOTE_LABEL, is_bookkeeping};

/// Largest body, in bytes: an endpoint, and space for fields of later formats.
pub const BODY_BYTES_MAX: usize = ENDPOINT_BYTES_MAX + 4 * 1024;
/// Generations of an owner in a version history. A node whose version is from an older generation gets a snapshot.
pub const GENERATIONS_MAX: usize = 8;
/// Changes in one delta, at most. It equals the limit for all records of one owner.
pub const CHANGES_MAX: usize = crate::record::network::NODE_RECORDS_MAX;
/// Buckets of a scope in a digest comparison, at most.
pub const BUCKETS_MAX: usize = 256;
/// Scopes in one message, at most: all networks that a node may be attached to, and the attachments.
pub const SCOPES_MAX: usize = crate::record::network::ATTACHMENTS_MAX + 1;
/// Table versions, requests or deltas in one message, at most: one for each member, and a reserve.
pub const ITEMS_MAX: usize = 131_072;
/// Memory that decoding the deltas of one datagram may claim, in bytes. The worst case is a datagram full of deletions.
const DELTAS_LIMIT: usize = 64 * 1024;
/// Memory that decoding one body may claim, in bytes: twice its largest encoding, because empty strings and small
/// fields take more space in memory.
const BODY_LIMIT: usize = 2 * BODY_BYTES_MAX;

/// The format of attachments, and of endpoints without claims. So a record that is written again keeps its bytes.
pub(super) const PLAIN_FORMAT: u8 = 1;

const DELTA: &str = "endpoint delta";

/// Names one of an owner's tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub enum Scope {
    /// The networks that the owner is attached to. Every member stores this table.
    Attachments,
    /// The owner's endpoints in a network. Only nodes attached to the network store this table.
    Network(NetworkId),
}

/// The key of a record in its table: a network id among attachments, an endpoint id in a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Key([u8; 16]);

impl Key {
    /// The greatest key.
    pub const MAX: Self = Self([u8::MAX; 16]);

    /// Makes a key from the 16 bytes of an id.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// The 16 bytes of the id.
    pub const fn as_bytes(&self) -> &[u8; 16] {
        &self.0
    }

    /// The network id, if the table is [`Scope::Attachments`].
    pub const fn network(self) -> NetworkId {
        NetworkId::from_bytes(self.0)
    }

    /// The endpoint id, if the table is [`Scope::Network`].
    pub const fn endpoint(self) -> EndpointId {
        EndpointId::from_bytes(self.0)
    }
}

impl From<NetworkId> for Key {
    fn from(id: NetworkId) -> Self {
        Self(*id.as_bytes())
    }
}

impl From<EndpointId> for Key {
    fn from(id: EndpointId) -> Self {
        Self(*id.as_bytes())
    }
}

/// All fields of an encoded endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimedEndpoint {
    /// What programs write and read.
    pub endpoint: Endpoint,
    /// The claim to each address, in the order of the addresses. A missing claim is the default one.
    pub claims: Vec<Claim>,
}

impl ClaimedEndpoint {
    /// The claim to an address; `None`: the endpoint does not have the address.
    pub fn claim(&self, addr: IpAddr) -> Option<Claim> {
        let at = self.endpoint.addresses.iter().position(|cidr| cidr.addr == addr)?;
        Some(self.claims.get(at).copied().unwrap_or_default())
    }

    /// Encodes the endpoint. The claims do not count against its size.
    ///
    /// # Errors
    /// [`NetworkError`] if the endpoint breaks a limit.
    pub fn body(&self) -> Result<Body, NetworkError> {
        let plain = Body::of_endpoint(&self.endpoint)?;
        if self.claims.iter().all(|claim| *claim == Claim::default()) {
            return Ok(plain);
        }
        Ok(Body(codec::encode_body(ENDPOINT_FORMAT, &(&self.endpoint, &self.claims)).into()))
    }
}

/// An encoded endpoint or attachment. Clones share the bytes.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct Body(Arc<[u8]>);

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Body({} bytes)", self.0.len())
    }
}

impl Body {
    /// Encodes an endpoint without claims.
    ///
    /// # Errors
    /// [`NetworkError`] if the endpoint breaks a limit.
    pub fn of_endpoint(endpoint: &Endpoint) -> Result<Self, NetworkError> {
        endpoint.validate()?;
        Self::encode("an endpoint", endpoint, ENDPOINT_BYTES_MAX)
    }

    /// Encodes an attachment.
    ///
    /// # Errors
    /// [`NetworkError`] if the attachment breaks a limit.
    pub fn of_attachment(attachment: &Attachment) -> Result<Self, NetworkError> {
        attachment.validate()?;
        Self::encode("an attachment", attachment, ATTACHMENT_BYTES_MAX)
    }

    fn encode(what: &'static str, record: &impl Encode, max: usize) -> Result<Self, NetworkError> {
        let body = codec::encode_body(PLAIN_FORMAT, record);
        match body.len() {
            bytes if bytes > max => Err(NetworkError::TooLarge { what, bytes, max }),
            _ => Ok(Self(body.into())),
        }
    }

    /// Wraps bytes from the network or the disk, unchecked.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    /// The encoded bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether any text of the record may be `text`. That is much cheaper to tell than to decode the record.
    pub fn may_have(&self, text: &str) -> bool {
        let Some((first, rest)) = text.as_bytes().split_first() else { return true };
        self.0.windows(text.len()).any(|part| part.split_first() == Some((first, rest)))
    }

    /// Whether the record is an endpoint that only carries a note or a mark.
    pub fn is_bookkeeping(&self) -> bool {
        (self.may_have(NOTE_LABEL) || self.may_have(MARK_LABEL)) && self.endpoint().is_ok_and(|it| is_bookkeeping(&it))
    }

    /// Decodes an endpoint, also from a later format.
    ///
    /// # Errors
    /// [`DecodeError`] if the body is malformed or breaks a limit.
    pub fn endpoint(&self) -> Result<Endpoint, DecodeError> {
        self.claimed().map(|claimed| claimed.endpoint)
    }

    /// Decodes an endpoint with its claims.
    ///
    /// # Errors
    /// As [`Body::endpoint`].
    pub fn claimed(&self) -> Result<ClaimedEndpoint, DecodeError> {
        const WHAT: &str = "endpoint";
        let (endpoint, Since(mut claims)): (Endpoint, Since<2, Vec<Claim>>) = self.decode(WHAT)?;
        endpoint.validate().map_err(|_| DecodeError::Invalid(WHAT))?;
        claims.truncate(endpoint.addresses.len());
        Ok(ClaimedEndpoint { endpoint, claims })
    }

    /// Decodes an attachment, also from a later format.
    ///
    /// # Errors
    /// [`DecodeError`] if the body is malformed or breaks a limit.
    pub fn attachment(&self) -> Result<Attachment, DecodeError> {
        const WHAT: &str = "attachment";
        let attachment: Attachment = self.decode(WHAT)?;
        attachment.validate().map_err(|_| DecodeError::Invalid(WHAT))?;
        Ok(attachment)
    }

    fn decode<T: Decode<Format>>(&self, what: &'static str) -> Result<T, DecodeError> {
        codec::decode_body::<T, BODY_LIMIT>(what, &self.0, ENDPOINT_FORMAT, BODY_BYTES_MAX)
    }
}

/// The change of one record.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Change {
    /// The key of the record.
    pub key: Key,
    /// The new value; `None` if the record was deleted.
    pub body: Option<Body>,
}

/// The owner's signature for the content of a table at one version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct TableProof {
    /// The root of a Merkle tree over all records (`node::endpoints::store::owner_table`).
    pub content_hash: [u8; 32],
    /// The signature over [`VersionRef::signed_text`].
    pub signature: Signature,
}

impl TableProof {
    /// The proof of an own table that is not signed yet.
    pub const fn unsigned(content_hash: [u8; 32]) -> Self {
        Self { content_hash, signature: [0; _] }
    }
}

impl Default for TableProof {
    fn default() -> Self {
        Self::unsigned([0; _])
    }
}

/// The difference between two versions of one table.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Delta {
    /// The node that owns the table.
    pub owner: NodeId,
    /// Which of the owner's tables.
    pub scope: Scope,
    /// The version that the delta applies to. [`Version::NONE`]: the delta is a snapshot of the whole table.
    pub since: Version,
    /// The last version of each of the owner's generations, beginning with the generation of `since`, or with the
    /// oldest one known. The last item is the version that the delta leads to.
    pub history: Vec<Version>,
    /// What proves the content of the table after the delta.
    pub proof: TableProof,
    /// The present state of each record that changed after `since`, sorted by key.
    pub changes: Vec<Change>,
}

impl Delta {
    /// The version that the delta leads to.
    pub fn version(&self) -> Version {
        self.history.last().copied().unwrap_or_default()
    }

    /// The table, and the version that the delta leads to.
    pub fn version_ref(&self) -> VersionRef {
        VersionRef { scope: self.scope, owner: self.owner, version: self.version() }
    }

    /// Whether the delta contains the whole table.
    pub fn is_snapshot(&self) -> bool {
        self.since == Version::NONE
    }

    /// The approximate encoded size, in bytes.
    pub fn bytes(&self) -> usize {
        let bodies = self.changes.iter().map(|change| change.body.as_ref().map_or(0, |body| body.as_bytes().len()));
        160 + self.changes.len() * 24 + bodies.sum::<usize>()
    }

    /// Checks the invariants of a delta:
    /// * the generations in the history grow, and no version in it is zero;
    /// * `since` is in the first generation of the history and before the delta's version;
    /// * the keys of the changes are sorted and unique;
    /// * a snapshot has no deletions;
    /// * no limit is exceeded.
    ///
    /// # Errors
    /// [`DecodeError::Invalid`] if one does not hold.
    pub fn check(&self) -> Result<(), DecodeError> {
        let Self { owner: _, scope: _, since, history, proof: _, changes } = self;
        let generations_grow = history.windows(2).all(|pair| matches!(pair, [a, b] if a.generation < b.generation));
        let versions_are_set = history.iter().all(|last| last.seq > 0 && last.generation > 0);
        let since_precedes = match history.first() {
            None => false,
            Some(_) if self.is_snapshot() => true,
            Some(first) => since.generation == first.generation && since.seq <= first.seq && *since < self.version(),
        };
        let keys_are_sorted = changes.windows(2).all(|pair| matches!(pair, [a, b] if a.key < b.key));
        let bodies_are_valid = changes.iter().all(|change| match &change.body {
            Some(body) => body.as_bytes().len() <= BODY_BYTES_MAX,
            None => !self.is_snapshot(),
        });
        if generations_grow
            && versions_are_set
            && since_precedes
            && keys_are_sorted
            && bodies_are_valid
            && history.len() <= GENERATIONS_MAX
            && changes.len() <= CHANGES_MAX
        {
            Ok(())
        } else {
            Err(DecodeError::Invalid(DELTA))
        }
    }
}

/// The part of the id ring that a receiver of a tree broadcast forwards the message to.
///
/// The ring consists of the first eight bytes of the node ids, as big-endian numbers. The range begins behind the
/// receiver and ends before this number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct RingRange(pub u64);

impl RingRange {
    /// The range that ends before a node.
    pub fn up_to(id: NodeId) -> Self {
        Self(id.as_bytes().first_chunk().map_or(0, |first| u64::from_be_bytes(*first)))
    }

    /// The distance from the receiver to a node on the ring; `None` if the node is outside the range. A range that ends
    /// at the receiver itself covers the whole ring.
    pub fn distance(self, receiver: NodeId, id: NodeId) -> Option<u64> {
        let first = Self::up_to(receiver).0.wrapping_add(1);
        let distance = Self::up_to(id).0.wrapping_sub(first);
        (distance < self.0.wrapping_sub(first)).then_some(distance)
    }
}

/// A delta in a tree broadcast.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Broadcast {
    /// The nodes that the receiver forwards the delta to; `None` if it forwards it to no node.
    pub range: Option<RingRange>,
    /// The delta.
    pub delta: Delta,
}

impl Broadcast {
    /// Appends a broadcast to the body of a datagram's section. `delta` is the encoded delta.
    pub fn append(range: Option<RingRange>, delta: &[u8], body: &mut Vec<u8>) {
        codec::encode_into(&range, body);
        body.extend_from_slice(delta);
    }
}

/// Decodes the body of a datagram's section.
///
/// # Errors
/// [`DecodeError`] if one of the broadcasts is malformed.
pub fn decode_broadcasts(mut body: &[u8]) -> Result<Vec<Broadcast>, DecodeError> {
    let mut out = Vec::new();
    while !body.is_empty() {
        let (broadcast, used) = codec::decode_prefix::<Broadcast, DELTAS_LIMIT>(DELTA, body)?;
        broadcast.delta.check()?;
        out.push(broadcast);
        body = body.get(used..).unwrap_or_default();
    }
    Ok(out)
}

/// Announces that the sender has a version of a table (IHAVE of Plumtree, lazy push). Sent in datagrams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct IHave {
    /// The table's scope.
    pub scope: Scope,
    /// The table's owner.
    pub owner: NodeId,
    /// The version that the sender has.
    pub version: Version,
    /// The delta to this version is too large for a datagram. The receiver fetches it over TLS.
    pub is_large: bool,
    /// The nodes that the receiver forwards the announcement to; `None` if it forwards it to no node.
    pub range: Option<RingRange>,
}

/// The version of a table that a node has, for comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct TableVersion {
    /// The table's owner.
    pub owner: NodeId,
    /// The version that the node has.
    pub version: Version,
    /// A hash of the table's content.
    pub hash: u64,
}

/// Digests of all tables of a scope that a node has, for anti-entropy.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct BucketDigests {
    /// The scope of the tables.
    pub scope: Scope,
    /// The digest over all tables.
    pub digest: [u8; 16],
    /// Digests of the buckets. Bits of the owner's id select the bucket; their number is a power of two.
    pub buckets: Vec<u64>,
}

/// The differing buckets of a scope, and the table versions in them.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DifferingBuckets {
    /// The scope of the tables.
    pub scope: Scope,
    /// The number of buckets that the scope was compared in.
    pub bucket_count: u16,
    /// Indexes of the buckets that differ.
    pub buckets: Vec<u16>,
    /// All tables in these buckets.
    pub versions: Vec<TableVersion>,
}

/// Requests the delta from the sender's version of a table to the latest one (IWANT).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct IWant {
    /// The table's scope.
    pub scope: Scope,
    /// The table's owner.
    pub owner: NodeId,
    /// The version that the sender has.
    pub since: Version,
}

/// Names a version of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct VersionRef {
    /// The table's scope.
    pub scope: Scope,
    /// The table's owner.
    pub owner: NodeId,
    /// The version.
    pub version: Version,
}

impl VersionRef {
    /// What the owner signs to prove the content of its table at this version.
    pub fn signed_text(&self, cluster: ClusterId, content_hash: &[u8; 32]) -> Vec<u8> {
        let mut text = b"gossipd table 1\0".to_vec();
        codec::encode_into(&(cluster, self, content_hash), &mut text);
        text
    }
}

/// A request about endpoint tables, sent over TLS.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum EndpointRequest {
    /// Sends the requester's digests, and asks for the buckets that differ.
    Compare(Vec<BucketDigests>),
    /// Requests deltas, and pushes others.
    Fetch {
        /// The tables that the requester lacks or has in an older version.
        wants: Vec<IWant>,
        /// Deltas that the other node lacks.
        deltas: Vec<Delta>,
    },
    /// Asks whether the other node has this version or a later one. Replaces [`EndpointAck`] where datagrams do not get
    /// through.
    HasVersion(VersionRef),
}

/// The answer to an [`EndpointRequest`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum EndpointReply {
    /// The buckets that differ.
    Differences(Vec<DifferingBuckets>),
    /// The requested deltas.
    Deltas {
        /// As many deltas as fit into the message.
        deltas: Vec<Delta>,
        /// Deltas are missing. The requester asks again for them.
        more: bool,
        /// The pushed deltas contained a change that was new to the responder.
        was_new: bool,
        /// Owners of pushed deltas whose tables the responder leaves out of its digests, because they have been down
        /// for long or it has forgotten them.
        excluded_owners: Vec<NodeId>,
    },
    /// Whether the responder has the requested version.
    HasVersion(bool),
}

/// Checks the deltas of a message, and each `(count, max)` of its lists.
fn check(deltas: &[Delta], counts: &[(usize, usize)]) -> Result<(), DecodeError> {
    if deltas.len() > ITEMS_MAX || counts.iter().any(|(count, max)| count > max) {
        return Err(DecodeError::Invalid("endpoint message"));
    }
    deltas.iter().try_for_each(Delta::check)
}

impl EndpointRequest {
    /// Checks the limits after decoding.
    ///
    /// # Errors
    /// [`DecodeError::Invalid`] if a limit is exceeded or a delta is invalid.
    pub fn check(&self) -> Result<(), DecodeError> {
        match self {
            Self::Compare(digests) => {
                let invalid = digests.iter().filter(|scope| !is_valid_bucket_count(scope.buckets.len())).count();
                check(&[], &[(digests.len(), SCOPES_MAX), (invalid, 0)])
            }
            Self::Fetch { wants, deltas } => check(deltas, &[(wants.len(), ITEMS_MAX)]),
            Self::HasVersion(_) => Ok(()),
        }
    }

    /// Decodes and checks a request. Outside tests, it is part of an RPC message.
    ///
    /// # Errors
    /// [`DecodeError`] if it is malformed or exceeds a limit.
    #[cfg(test)]
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let message: Self = codec::decode::<_, { codec::STREAM_LIMIT }>("endpoint request", bytes)?;
        message.check()?;
        Ok(message)
    }
}

impl EndpointReply {
    /// Checks the limits after decoding.
    ///
    /// # Errors
    /// [`DecodeError::Invalid`] if a limit is exceeded or a delta is invalid.
    pub fn check(&self) -> Result<(), DecodeError> {
        match self {
            Self::Differences(scopes) => {
                let versions = scopes.iter().map(|scope| scope.versions.len()).sum();
                let invalid =
                    scopes.iter().filter(|scope| !is_valid_bucket_count(usize::from(scope.bucket_count))).count();
                check(&[], &[(scopes.len(), SCOPES_MAX), (versions, ITEMS_MAX), (invalid, 0)])
            }
            Self::Deltas { deltas, more: _, was_new: _, excluded_owners } => {
                check(deltas, &[(excluded_owners.len(), ITEMS_MAX)])
            }
            Self::HasVersion(_) => Ok(()),
        }
    }

    /// Decodes and checks a reply. Outside tests, it is part of an RPC message.
    ///
    /// # Errors
    /// [`DecodeError`] if it is malformed or exceeds a limit.
    #[cfg(test)]
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let message: Self = codec::decode::<_, { codec::STREAM_LIMIT }>("endpoint reply", bytes)?;
        message.check()?;
        Ok(message)
    }
}

fn is_valid_bucket_count(count: usize) -> bool {
    count.is_power_of_two() && count <= BUCKETS_MAX
}

/// Acknowledgement of a version of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum EndpointAck {
    /// Asks the receiver to answer when it has this version or a later one.
    Request {
        /// Returned in the answer.
        nonce: u32,
        /// The requested version.
        version: VersionRef,
    },
    /// The sender has it.
    Ack {
        /// The nonce of the request.
        nonce: u32,
    },
    /// The sender is not attached to the network, so it does not store its tables.
    NotAttached {
        /// The nonce of the request.
        nonce: u32,
    },
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::record::network::tests::{attachment, web};

    fn version(generation: u64, seq: u64) -> Version {
        Version { generation, seq }
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    fn sample_delta(n: u8) -> Delta {
        Delta {
            owner: NodeId::from_bytes([n; 16]),
            scope: Scope::Network(NetworkId::from_bytes([9; 16])),
            since: version(7, 1),
            history: vec![version(7, 2)],
            proof: TableProof { content_hash: [0xc0; 32], signature: [0x51; 64] },
            changes: vec![
                Change { key: EndpointId::from_bytes([1; 16]).into(), body: Some(Body::of_endpoint(&web(n)).unwrap()) },
                Change { key: EndpointId::from_bytes([2; 16]).into(), body: None },
            ],
        }
    }

    #[test]
    fn golden_delta() {
        let delta = Delta { scope: Scope::Attachments, ..sample_delta(3) };
        let delta = Delta { changes: delta.changes.into_iter().skip(1).collect(), ..delta };
        assert_eq!(
            hex(&codec::encode(&delta)),
            format!(
                "03030303030303030303030303030303000701010702{}{}010202020202020202020202020202020200",
                "c0".repeat(32),
                "51".repeat(64)
            )
        );
    }

    #[test]
    fn golden_comparison() {
        let scope = Scope::Network(NetworkId::from_bytes([9; 16]));
        let request =
            EndpointRequest::Compare(vec![BucketDigests { scope, digest: [0xd1; 16], buckets: vec![300, 5] }]);
        assert_eq!(
            hex(&codec::encode(&request)),
            "00010109090909090909090909090909090909d1d1d1d1d1d1d1d1d1d1d1d1d1d1d1d102fb2c0105"
        );
        let versions = vec![TableVersion { owner: NodeId::from_bytes([4; 16]), version: version(7, 2), hash: 5 }];
        let reply =
            EndpointReply::Differences(vec![DifferingBuckets { scope, bucket_count: 2, buckets: vec![1], versions }]);
        assert_eq!(
            hex(&codec::encode(&reply)),
            "0001010909090909090909090909090909090902010101\
             04040404040404040404040404040404070205"
        );
        assert_eq!(EndpointReply::from_bytes(&codec::encode(&reply)), Ok(reply));
        assert_eq!(EndpointRequest::from_bytes(&codec::encode(&request)), Ok(request));
    }

    #[test]
    fn fields_of_later_formats_are_ignored() {
        let later = |body: &Body| Body::from_bytes(&[&[9], &body.as_bytes()[1..], b"later fields"].concat());
        let claimed = ClaimedEndpoint { endpoint: web(5), claims: vec![Claim { takeovers: 1, since_ms: 7 }] };
        assert_eq!(later(&claimed.body().unwrap()).claimed(), Ok(claimed));
        assert_eq!(later(&Body::of_attachment(&attachment(3)).unwrap()).attachment(), Ok(attachment(3)));
    }

    #[test]
    fn invalid_bodies_are_refused() {
        let mut trailing = Body::of_endpoint(&web(5)).unwrap().as_bytes().to_vec();
        trailing.push(0);
        let trailing = Body::from_bytes(&trailing);
        assert_eq!(trailing.endpoint(), Err(DecodeError::Trailing { what: "endpoint", left: 1 }));
        assert_eq!(Body::from_bytes(&[]).endpoint(), Err(DecodeError::Malformed("endpoint")));
        assert_eq!(Body::from_bytes(&[0]).endpoint(), Err(DecodeError::Version { what: "endpoint", version: 0 }));
        let mut no_address = vec![PLAIN_FORMAT];
        codec::encode_into(&Endpoint { addresses: Vec::new(), ..web(5) }, &mut no_address);
        assert_eq!(Body::from_bytes(&no_address).endpoint(), Err(DecodeError::Invalid("endpoint")));
    }

    #[test]
    fn endpoint_larger_than_60_kib_is_refused_with_its_size() {
        let with = |bytes: usize| {
            let labels = [("a", bytes / 2), ("b", bytes - bytes / 2)];
            let labels = labels.into_iter().map(|(key, len)| (key.to_owned(), "v".repeat(len))).collect();
            Endpoint { labels, ..web(5) }
        };
        let large = with(ENDPOINT_BYTES_MAX - 200);
        assert_eq!(Body::of_endpoint(&large).unwrap().endpoint(), Ok(large));
        let message = Body::of_endpoint(&with(ENDPOINT_BYTES_MAX)).unwrap_err().to_string();
        assert!(
            message.starts_with("an endpoint of 615") && message.ends_with("at most 61440 are allowed"),
            "{message}"
        );
    }

    #[test]
    fn deltas_that_break_an_invariant_are_refused() {
        assert_eq!(sample_delta(1).check(), Ok(()));
        let changes: &[fn(&mut Delta)] = &[
            |delta| delta.history.clear(),
            |delta| delta.history = vec![version(7, 0)],
            |delta| delta.history = vec![version(7, 1)],
            |delta| delta.history = vec![version(8, 2)],
            |delta| delta.history = vec![version(7, 2), version(7, 3)],
            |delta| delta.history = vec![version(8, 2), version(7, 3)],
            |delta| delta.history = (7..16).map(|generation| version(generation, 2)).collect(),
            |delta| delta.changes.reverse(),
            |delta| delta.changes.extend(delta.changes.clone()),
            |delta| delta.since = Version::NONE,
            |delta| {
                delta.changes =
                    vec![Change { key: Key::MAX, body: Some(Body::from_bytes(&vec![1; BODY_BYTES_MAX + 1])) }];
            },
        ];
        for (number, change) in changes.iter().enumerate() {
            let mut delta = sample_delta(1);
            change(&mut delta);
            assert_eq!(delta.check(), Err(DecodeError::Invalid(DELTA)), "{number}");
        }
    }

    proptest! {
        #[test]
        fn decoding_any_bytes_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
            let _ = decode_broadcasts(&bytes);
            let _ = EndpointRequest::from_bytes(&bytes);
            let _ = EndpointReply::from_bytes(&bytes);
            let _ = codec::decode::<EndpointAck, DELTAS_LIMIT>("", &bytes);
            let _ = (Body::from_bytes(&bytes).endpoint(), Body::from_bytes(&bytes).attachment());
        }

        #[test]
        fn decoding_a_message_with_a_changed_byte_does_not_panic(at: usize, value: u8) {
            let request = EndpointRequest::Fetch { wants: Vec::new(), deltas: vec![sample_delta(1), sample_delta(2)] };
            let mut bytes = codec::encode(&request);
            let at = at % bytes.len();
            bytes[at] = value;
            if let Ok(EndpointRequest::Fetch { deltas, .. }) = EndpointRequest::from_bytes(&bytes) {
                for change in deltas.iter().flat_map(|delta| &delta.changes) {
                    let _ = change.body.as_ref().map(Body::endpoint);
                }
            }
        }

        #[test]
        fn broadcasts_round_trip(count in 0_u8..40, deletions in 0_u8..250, until: u64) {
            let mut deltas: Vec<_> = (1..=count).map(sample_delta).collect();
            if let Some(first) = deltas.first_mut() {
                first.changes = (0..deletions).map(|n| Change { key: Key([n; 16]), body: None }).collect();
            }
            let ranges = [None, Some(RingRange(until))].into_iter().cycle();
            let broadcasts: Vec<_> =
                deltas.into_iter().zip(ranges).map(|(delta, range)| Broadcast { range, delta }).collect();
            let mut body = Vec::new();
            for Broadcast { range, delta } in &broadcasts {
                Broadcast::append(*range, &codec::encode(delta), &mut body);
            }
            prop_assert_eq!(decode_broadcasts(&body), Ok(broadcasts));
        }

        #[test]
        fn split_ranges_cover_the_ring_without_overlap(receiver: [u8; 16], middle: [u8; 16], other: [u8; 16]) {
            let [receiver, middle, other] = [receiver, middle, other].map(NodeId::from_bytes);
            let positions = [receiver, middle, other].map(RingRange::up_to);
            let whole = RingRange::up_to(receiver);
            prop_assert_eq!(whole.distance(receiver, other).is_some(), positions[0] != positions[2]);
            let parts = [RingRange::up_to(middle).distance(receiver, other), whole.distance(middle, other)];
            let is_third_node = positions[2] != positions[0] && positions[2] != positions[1];
            let is_split = positions[0] != positions[1];
            prop_assert_eq!(parts.iter().flatten().count(), usize::from(is_third_node && is_split));
        }
    }
}
