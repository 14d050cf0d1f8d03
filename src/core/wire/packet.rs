//! The decrypted payload of a datagram: a sequence of sections.
//!
//! ```text
//! section  kind u8 | length u16 (big-endian) | body
//! ```
//! One section holds a packet of `foca` (SWIM), the others hold messages of gossipd. They share datagrams, so neither
//! kind of traffic waits for the other.
//!
//! Rules for the reader:
//! * A section of an unknown kind is skipped, because later versions may add kinds.
//! * Each known kind appears at most once in a datagram.
//! * If one section is malformed, the whole payload is refused. Exceptions are probes, acknowledgements and reachability
//!   messages: they are skipped, because later versions may add variants.
//!
//! [`Writer`] encodes a payload of bounded size, [`sections`] decodes it.

use bincode::{Decode, Encode};

use super::codec::{self, DecodeError, SECTION_LIMIT};
use super::endpoint_delta::{Broadcast, EndpointAck, IHave, IWant, decode_broadcasts};
use super::evidence::{Evidence, Signature};
use super::reachability::ReachabilityMessage;
use super::relayed_ack::RelayedAck;
use super::signed_meta::SignedMeta;
use super::signed_spec::{Batch, SignedSpec, SpecVersion};
use super::spec_broadcast::{SpecBroadcast, SpecHave};
use crate::record::{NodeId, Version};

/// Size of a section's header, in bytes.
pub const SECTION_HEADER_BYTES: usize = 3;
/// Items in one section, at most.
const SECTION_ITEMS_MAX: usize = 64;
/// Largest encoded metadata notice ([`Section::MetaNotices`]), in bytes: a node id and a version.
pub const META_NOTICE_BYTES_MAX: usize = 16 + 9 + 9;

const KIND_SWIM: u8 = 1;
const KIND_META: u8 = 2;
const KIND_META_WANTED: u8 = 3;
const KIND_PROBE: u8 = 4;
const KIND_DIGEST: u8 = 5;
const KIND_SPECS: u8 = 6;
const KIND_SPEC_ACK: u8 = 7;
const KIND_META_NOTICES: u8 = 8;
const KIND_DELTAS: u8 = 9;
const KIND_IHAVE: u8 = 10;
const KIND_IWANT: u8 = 11;
const KIND_ENDPOINT_ACK: u8 = 12;
const KIND_ENDPOINTS_DIGEST: u8 = 13;
const KIND_REACHABILITY: u8 = 14;
const KIND_MAINTENANCE: u8 = 15;
const KIND_META_REMINDERS: u8 = 16;
const KIND_SPEC_BROADCASTS: u8 = 17;
const KIND_SPEC_HAVE: u8 = 18;
const KIND_SPEC_WANT: u8 = 19;
const KIND_RELAYED_ACK: u8 = 20;
const KIND_LAST: u8 = KIND_RELAYED_ACK;

/// A suspicion about a node. The node gets it with a probe, so that it can refute it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Suspicion {
    /// The suspected generation.
    pub generation: u64,
    /// The SWIM incarnation that the suspicion refers to.
    pub incarnation: u16,
}

/// The result of an indirect probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum ProbeResult {
    /// The target answered.
    Ack {
        /// The generation that answered: the requested one, or a later one.
        generation: u64,
        /// Its SWIM incarnation.
        incarnation: u16,
    },
    /// The target did not answer in time.
    Timeout,
    /// The target's host refused a TCP connection: no process listens on the port.
    Refused,
    /// The target's host accepted a TCP connection, but the daemon did not answer.
    Unresponsive,
    /// No answer over UDP, and the indirect prober could not open a TCP connection itself. The result is ignored.
    Inconclusive,
}

/// Messages of the failure detector: direct and indirect probes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum ProbeMessage {
    /// Asks the receiver for an [`ProbeMessage::Ack`].
    Ping {
        /// Returned in the answer.
        nonce: u32,
        /// The suspicion about the receiver, if there is one.
        suspicion: Option<Suspicion>,
        /// The challenge of the member for which the sender probes.
        challenge: Option<u64>,
    },
    /// Answers a [`ProbeMessage::Ping`].
    Ack {
        /// The nonce of the request.
        nonce: u32,
        /// The sender's generation.
        generation: u64,
        /// Its SWIM incarnation.
        incarnation: u16,
        /// Proves to others that the sender is alive. It signs the refutation of a suspicion, else the challenge.
        signature: Option<Signature>,
    },
    /// Asks the receiver to probe a third node (SWIM `ping-req`).
    IndirectRequest {
        /// Returned in the answer.
        nonce: u32,
        /// The node to probe.
        target: NodeId,
        /// The generation to probe.
        generation: u64,
        /// The suspicion about the target, if there is one.
        suspicion: Option<Suspicion>,
        /// Time for the answer, in milliseconds.
        window_ms: u16,
        /// A random number, which the target signs if there is no suspicion to refute.
        challenge: u64,
    },
    /// Answers a [`ProbeMessage::IndirectRequest`].
    IndirectResult {
        /// The nonce of the request.
        nonce: u32,
        /// The result of the probe.
        result: ProbeResult,
        /// Of the target, if it has answered. Else the sender's failure report, if the target is suspect.
        signature: Option<Signature>,
    },
    /// Tells the receiver that another member lists it as down, so that it takes a new generation. This happens when a
    /// network partition heals.
    DeclaredDown {
        /// The generation that is listed as down.
        generation: u64,
        /// The incarnation that is listed as down.
        incarnation: u16,
        /// The failure reports that prove it.
        evidence: Evidence,
    },
    /// A ping that announces the next one. If that does not come, the receiver probes the sender. Since protocol 2.
    Heartbeat {
        /// Returned in the answer.
        nonce: u32,
        /// Time until the sender's next heartbeat to the receiver, in milliseconds.
        next_ms: u32,
    },
    /// A heartbeat in a cluster with far members: it also tells how far away the receiver is. Since protocol 3.
    MeasuredHeartbeat {
        /// Returned in the answer.
        nonce: u32,
        /// Time until the sender's next heartbeat to the receiver, in milliseconds.
        next_ms: u32,
        /// Round-trip time between both, in milliseconds.
        rtt_ms: u16,
    },
}

/// A digest of the sender's member list, for anti-entropy, and its clock, for the detection of clock skew.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct StateDigest {
    /// The first 8 bytes of the digest over generations and metadata versions (see [`super::rpc::Digest`]).
    pub digest: [u8; 8],
    /// The sender's wall clock, in seconds since the Unix epoch.
    pub unix_s: u64,
}

/// Acknowledgement of spec entries.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum SpecAck {
    /// Asks the receiver to answer when it has these versions or later ones.
    Request {
        /// Returned in the answer.
        nonce: u32,
        /// The requested versions.
        versions: Vec<SpecVersion>,
    },
    /// The sender has them.
    Ack {
        /// The nonce of the request.
        nonce: u32,
    },
}

/// One section of a datagram.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Section<'a> {
    /// A packet of `foca`.
    Swim(&'a [u8]),
    /// Metadata of nodes, those that are newest to the sender first.
    Meta(Vec<SignedMeta>),
    /// Nodes whose metadata the sender requests.
    MetaWanted(Vec<NodeId>),
    /// A message of the failure detector.
    Probe(ProbeMessage),
    /// The sender's digest and clock.
    Digest(StateDigest),
    /// Spec entries of one signer.
    Specs(Batch),
    /// A request or an acknowledgement for spec entries.
    SpecAck(SpecAck),
    /// Owner and version of metadata that is too large for a datagram. The receiver can fetch it from the sender by
    /// TCP.
    MetaNotices(Vec<(NodeId, Version)>),
    /// Owner and version of metadata that most members have by now. A receiver that lacks it asks the sender with [`Section::MetaWanted`]. Since
    /// protocol 4.
    MetaReminders(Vec<(NodeId, Version)>),
    /// Deltas of endpoint tables.
    Deltas(Vec<Broadcast>),
    /// Versions of endpoint tables that the sender has.
    IHave(Vec<IHave>),
    /// Deltas that the sender requests.
    IWant(Vec<IWant>),
    /// A request or an acknowledgement for a version of an endpoint table.
    EndpointAck(EndpointAck),
    /// The first 8 bytes of the digest over the endpoint tables that both nodes may have. Sent with
    /// [`Section::Digest`]; left out if the sender has no such table.
    EndpointsDigest([u8; 8]),
    /// A message of the reachability test.
    Reachability(ReachabilityMessage),
    /// Metadata versions that announce a maintenance window, and its remaining time in milliseconds.
    Maintenance(Vec<(NodeId, Version, u32)>),
    /// A kind that this version does not know.
    Unknown(u8),
    /// Spec entries without their certificates. Since protocol 5, as the next two kinds.
    SpecBroadcasts(Vec<SpecBroadcast>),
    /// Spec entries that the sender has.
    SpecHave(Vec<SpecHave>),
    /// The slot hashes of spec entries that the sender requests.
    SpecWant(Vec<u64>),
    /// A question or an acknowledgement on its way through a third member. Since protocol 6.
    RelayedAck(RelayedAck),
}

impl Section<'_> {
    const fn kind(&self) -> u8 {
        match self {
            Self::Swim(_) => KIND_SWIM,
            Self::Meta(_) => KIND_META,
            Self::MetaWanted(_) => KIND_META_WANTED,
            Self::Probe(_) => KIND_PROBE,
            Self::Digest(_) => KIND_DIGEST,
            Self::Specs(_) => KIND_SPECS,
            Self::SpecAck(_) => KIND_SPEC_ACK,
            Self::MetaNotices(_) => KIND_META_NOTICES,
            Self::MetaReminders(_) => KIND_META_REMINDERS,
            Self::Deltas(_) => KIND_DELTAS,
            Self::IHave(_) => KIND_IHAVE,
            Self::IWant(_) => KIND_IWANT,
            Self::EndpointAck(_) => KIND_ENDPOINT_ACK,
            Self::EndpointsDigest(_) => KIND_ENDPOINTS_DIGEST,
            Self::Reachability(_) => KIND_REACHABILITY,
            Self::Maintenance(_) => KIND_MAINTENANCE,
            Self::SpecBroadcasts(_) => KIND_SPEC_BROADCASTS,
            Self::SpecHave(_) => KIND_SPEC_HAVE,
            Self::SpecWant(_) => KIND_SPEC_WANT,
            Self::RelayedAck(_) => KIND_RELAYED_ACK,
            Self::Unknown(kind) => *kind,
        }
    }
}

/// Encodes sections into a payload of bounded size.
#[derive(Debug)]
pub struct Writer {
    out: Vec<u8>,
    cap: usize,
}

impl Writer {
    /// Starts a payload of at most `cap` bytes.
    pub fn new(cap: usize) -> Self {
        Self { out: Vec::with_capacity(cap), cap }
    }

    /// Space for the body of one more section, in bytes.
    pub fn room(&self) -> usize {
        self.cap.saturating_sub(self.out.len() + SECTION_HEADER_BYTES)
    }

    /// Adds a packet of `foca`. Returns `false` and writes nothing if it does not fit.
    pub fn swim(&mut self, packet: &[u8]) -> bool {
        self.write_section(KIND_SWIM, packet)
    }

    /// Adds as many items as fit, and returns their number.
    pub fn meta<'a>(&mut self, metas: impl Iterator<Item = &'a SignedMeta>) -> usize {
        let mut body = Vec::new();
        let mut count = 0;
        for meta in metas.take(SECTION_ITEMS_MAX) {
            if body.len() + meta.encoded_len_max() > self.room() {
                break;
            }
            codec::encode_into(meta, &mut body);
            count += 1;
        }
        if count > 0 {
            self.write_section(KIND_META, &body);
        }
        count
    }

    /// Adds as many ids as fit.
    pub fn meta_wanted(&mut self, ids: impl Iterator<Item = NodeId>) {
        let mut body = Vec::new();
        for id in ids {
            if body.len() + 16 > self.room() {
                break;
            }
            body.extend_from_slice(id.as_bytes());
        }
        if !body.is_empty() {
            self.write_section(KIND_META_WANTED, &body);
        }
    }

    /// Adds as many notices as fit, and returns their number.
    pub fn meta_notices(&mut self, notices: &[(NodeId, Version)]) -> usize {
        self.write_list(KIND_META_NOTICES, notices)
    }

    /// Adds as many reminders as fit, and returns their number.
    pub fn meta_reminders(&mut self, reminders: &[(NodeId, Version)]) -> usize {
        self.write_list(KIND_META_REMINDERS, reminders)
    }

    /// Adds deltas that [`Broadcast::append`] has encoded. Returns `false` if they do not fit.
    pub fn deltas(&mut self, body: &[u8]) -> bool {
        self.write_section(KIND_DELTAS, body)
    }

    /// Adds as many maintenance windows as fit, and returns their number.
    pub fn maintenance(&mut self, windows: &[(NodeId, Version, u32)]) -> usize {
        self.write_list(KIND_MAINTENANCE, windows)
    }

    /// Adds as many items as fit, and returns their number.
    pub fn ihave(&mut self, versions: &[IHave]) -> usize {
        self.write_list(KIND_IHAVE, versions)
    }

    /// Adds as many requests as fit, and returns their number.
    pub fn iwant(&mut self, requests: &[IWant]) -> usize {
        self.write_list(KIND_IWANT, requests)
    }

    /// Adds a request or an acknowledgement. Returns `false` if it does not fit.
    pub fn endpoint_ack(&mut self, ack: &EndpointAck) -> bool {
        self.write_section(KIND_ENDPOINT_ACK, &codec::encode(ack))
    }

    /// Adds the digest over endpoint tables. Returns `false` if it does not fit.
    pub fn endpoints_digest(&mut self, digest: [u8; 8]) -> bool {
        self.write_section(KIND_ENDPOINTS_DIGEST, &digest)
    }

    /// Adds a message of the reachability test, and pads it with zeros until the payload has `fill` bytes. Returns
    /// `false` if it does not fit.
    pub fn reachability(&mut self, message: &ReachabilityMessage, fill: usize) -> bool {
        let mut body = codec::encode(message);
        let padded_len = fill.saturating_sub(self.out.len() + SECTION_HEADER_BYTES).min(self.room());
        body.resize(body.len().max(padded_len), 0);
        self.write_section(KIND_REACHABILITY, &body)
    }

    fn write_list(&mut self, kind: u8, items: &[impl Encode]) -> usize {
        let room = self.room();
        let mut body = Vec::new();
        let mut count = 0;
        for item in items.iter().take(SECTION_ITEMS_MAX) {
            let before = body.len();
            codec::encode_into(item, &mut body);
            if body.len() > room {
                body.truncate(before);
                break;
            }
            count += 1;
        }
        if count > 0 {
            self.write_section(kind, &body);
        }
        count
    }

    /// Adds as many spec entries of the first one's signer as fit, and returns their number.
    pub fn specs<'a>(&mut self, specs: impl Iterator<Item = &'a SignedSpec>) -> usize {
        match Batch::fill(specs, self.room()) {
            Some((batch, count)) if self.write_section(KIND_SPECS, &codec::encode(&batch)) => count,
            _ => 0,
        }
    }

    /// Adds as many entries as fit, and returns their number.
    pub fn spec_broadcasts(&mut self, broadcasts: &[SpecBroadcast]) -> usize {
        self.write_list(KIND_SPEC_BROADCASTS, broadcasts)
    }

    /// Adds as many announcements as fit, and returns their number.
    pub fn spec_have(&mut self, announced: &[SpecHave]) -> usize {
        self.write_list(KIND_SPEC_HAVE, announced)
    }

    /// Adds as many requests as fit, and returns their number.
    pub fn spec_want(&mut self, slots: &[u64]) -> usize {
        self.write_list(KIND_SPEC_WANT, slots)
    }

    /// Adds a request or an acknowledgement. Returns `false` if it does not fit.
    pub fn spec_ack(&mut self, ack: &SpecAck) -> bool {
        self.write_section(KIND_SPEC_ACK, &codec::encode(ack))
    }

    /// Adds a relayed question or acknowledgement. Returns `false` if it does not fit.
    pub fn relayed_ack(&mut self, message: &RelayedAck) -> bool {
        self.write_section(KIND_RELAYED_ACK, &codec::encode(message))
    }

    /// Adds a message of the failure detector. Returns `false` if it does not fit.
    pub fn probe(&mut self, message: &ProbeMessage) -> bool {
        self.write_section(KIND_PROBE, &codec::encode(message))
    }

    /// Adds a digest. Returns `false` if it does not fit.
    pub fn digest(&mut self, digest: &StateDigest) -> bool {
        self.write_section(KIND_DIGEST, &codec::encode(digest))
    }

    fn write_section(&mut self, kind: u8, body: &[u8]) -> bool {
        let Ok(len) = u16::try_from(body.len()) else { return false };
        if self.out.len() + SECTION_HEADER_BYTES + body.len() > self.cap {
            return false;
        }
        self.out.push(kind);
        self.out.extend_from_slice(&len.to_be_bytes());
        self.out.extend_from_slice(body);
        true
    }

    /// Whether the payload has no section.
    pub fn is_empty(&self) -> bool {
        self.out.is_empty()
    }

    /// Returns the payload.
    pub fn finish(self) -> Vec<u8> {
        self.out
    }
}

/// Decodes all sections of a payload.
///
/// # Errors
/// [`DecodeError`] if a section is truncated or repeated, or malformed in a way that no later version explains.
pub fn sections(mut payload: &[u8]) -> Result<Vec<Section<'_>>, DecodeError> {
    let mut out = Vec::with_capacity(2);
    while let Some((header, rest)) = payload.split_first_chunk::<SECTION_HEADER_BYTES>() {
        let [kind, high, low] = *header;
        let len = usize::from(u16::from_be_bytes([high, low]));
        let (body, rest) = rest.split_at_checked(len).ok_or(DecodeError::Malformed("section"))?;
        // Prevents amplification: many small requests in one datagram would cause many large answers.
        let is_repeated = kind <= KIND_LAST && out.iter().any(|section: &Section<'_>| section.kind() == kind);
        if is_repeated {
            return Err(DecodeError::Invalid("repeated section"));
        }
        out.push(match kind {
            KIND_SWIM => Section::Swim(body),
            KIND_META => Section::Meta(decode_list("node metadata", body)?),
            KIND_META_WANTED => Section::MetaWanted(decode_ids(body)?),
            // A later version may append fields or variants. An unknown variant is skipped like an unknown section.
            KIND_PROBE => codec::decode_prefix::<ProbeMessage, SECTION_LIMIT>("probe message", body)
                .map_or(Section::Unknown(KIND_PROBE), |(message, _)| Section::Probe(message)),
            // A later version may append fields.
            KIND_DIGEST => Section::Digest(codec::decode_prefix::<StateDigest, SECTION_LIMIT>("state digest", body)?.0),
            KIND_SPECS => Section::Specs(codec::decode_prefix::<Batch, SECTION_LIMIT>("spec entries", body)?.0),
            KIND_SPEC_ACK => codec::decode_prefix::<SpecAck, SECTION_LIMIT>("spec ack", body)
                .map_or(Section::Unknown(KIND_SPEC_ACK), |(ack, _)| Section::SpecAck(ack)),
            KIND_META_NOTICES => Section::MetaNotices(decode_list("metadata notice", body)?),
            KIND_META_REMINDERS => Section::MetaReminders(decode_list("metadata reminder", body)?),
            KIND_DELTAS => Section::Deltas(decode_broadcasts(body)?),
            KIND_IHAVE => Section::IHave(decode_list("IHAVE", body)?),
            KIND_IWANT => Section::IWant(decode_list("IWANT", body)?),
            KIND_ENDPOINT_ACK => codec::decode_prefix::<EndpointAck, SECTION_LIMIT>("endpoint ack", body)
                .map_or(Section::Unknown(KIND_ENDPOINT_ACK), |(ack, _)| Section::EndpointAck(ack)),
            KIND_ENDPOINTS_DIGEST => {
                Section::EndpointsDigest(body.first_chunk().copied().ok_or(DecodeError::Malformed("endpoints digest"))?)
            }
            KIND_REACHABILITY => {
                codec::decode_prefix::<ReachabilityMessage, SECTION_LIMIT>("reachability message", body)
                    .map_or(Section::Unknown(KIND_REACHABILITY), |(message, _)| Section::Reachability(message))
            }
            KIND_MAINTENANCE => Section::Maintenance(decode_list("maintenance window", body)?),
            KIND_SPEC_BROADCASTS => Section::SpecBroadcasts(decode_list("spec broadcast", body)?),
            KIND_SPEC_HAVE => Section::SpecHave(decode_list("spec announcement", body)?),
            KIND_SPEC_WANT => Section::SpecWant(decode_list("spec request", body)?),
            KIND_RELAYED_ACK => codec::decode_prefix::<RelayedAck, SECTION_LIMIT>("relayed ack", body)
                .map_or(Section::Unknown(KIND_RELAYED_ACK), |(message, _)| Section::RelayedAck(message)),
            other => Section::Unknown(other),
        });
        payload = rest;
    }
    if payload.is_empty() { Ok(out) } else { Err(DecodeError::Trailing { what: "sections", left: payload.len() }) }
}

fn decode_list<T: Decode<()>>(what: &'static str, mut body: &[u8]) -> Result<Vec<T>, DecodeError> {
    let mut out = Vec::new();
    while !body.is_empty() && out.len() < SECTION_ITEMS_MAX {
        let (item, used) = codec::decode_prefix::<T, SECTION_LIMIT>(what, body)?;
        out.push(item);
        body = body.get(used..).unwrap_or_default();
    }
    Ok(out)
}

fn decode_ids(body: &[u8]) -> Result<Vec<NodeId>, DecodeError> {
    let (chunks, rest) = body.as_chunks::<16>();
    if !rest.is_empty() {
        return Err(DecodeError::Malformed("metadata request"));
    }
    Ok(chunks.iter().map(|bytes| NodeId::from_bytes(*bytes)).collect())
}

#[cfg(test)]
pub(crate) mod tests;
