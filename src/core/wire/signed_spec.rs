//! Signed spec entries: encoding, signatures and verification.
//!
//! ```text
//! body       format u8 | subject, field number u8, field name, timestamp, reason, deadline, value     (bincode)
//! signature  Ed25519 (RFC 8032) over "gossipd spec 1\0" | cluster id | body
//! ```
//! A [`SignedSpec`] contains the body, the signature, and the signer's certificate.
//!
//! # Re-signing during a CA rotation
//! When the cluster gets a new CA, certificates of the old one stop being valid. So a member with a certificate of the
//! new CA signs the entry again. It includes the role that the original signer's certificate had:
//!
//! ```text
//! signature  Ed25519 over "gossipd re-signed spec 1\0" | cluster id | original signer's role | body
//! ```
//! A manager may re-sign any entry, a worker only its own ones.
//!
//! # Compatibility
//! A later format appends fields. A reader decodes the prefix that it knows, and verifies the signature over the whole
//! body. A node stores and forwards entries with an unknown field number.
//!
//! `node::spec` checks whether a signer may make a change, and whether a re-signature counts.

use std::sync::Arc;

use bincode::{Decode, Encode};

use super::certificate::{
    Anchor, Anchors, CERTIFICATE_BYTES_MAX, Certified, Credential, CredentialError, SIGNATURE_BYTES, verify_signature,
};
use super::codec::{self, DATAGRAM_LIMIT, DecodeError};
use crate::record::spec::{
    CaStep, Hlc, LABEL_VALUE_BYTES_MAX, Slot, SpecEntry, SpecField, SpecValue, Subject, Timestamp, TokenLimits,
};
use crate::record::{Availability, ClusterId, NodeId, Role};

/// The format of encoded bodies.
pub const SPEC_FORMAT: u8 = 1;
/// Largest body, in bytes. An entry that does not fit into a datagram is sent over TCP.
pub const BODY_BYTES_MAX: usize = 1_024;

/// Largest encoded [`OriginalSigner`], in bytes.
const ORIGINAL_SIGNER_BYTES_MAX: usize = 1 + 9;

const WHAT: &str = "spec entry";

const FIELD_AVAILABILITY: u8 = 1;
const FIELD_ROLE: u8 = 2;
const FIELD_LABEL: u8 = 3;
const FIELD_REMOVED: u8 = 4;
const FIELD_TOKEN: u8 = 5;
const FIELD_CA: u8 = 6;
const FIELD_REGISTER: u8 = 7;

/// The fields of a body after its format byte.
#[derive(Encode, Decode)]
struct Body {
    subject: Subject,
    field: u8,
    name: String,
    timestamp: Timestamp,
    reason: Option<String>,
    deadline_ms: Option<u64>,
    value: Vec<u8>,
}

/// The role in the certificate of an entry's original signer, as confirmed by the member that signed the entry again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
struct OriginalSigner {
    role: Role,
    role_assigned_at: Hlc,
}

/// The result of a verification: who has signed the entry, and which CA proves it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Proof {
    /// The signer's id and role. If the entry was re-signed, those of the original signer.
    pub certified: Certified,
    /// The tag ([`super::certificate::ca_tag`]) of the CA that has issued the entry's certificate.
    pub ca: u32,
    /// The member that re-signed the entry; `None` if the signature is the original one.
    pub re_signed_by: Option<Certified>,
}

/// An encoded spec entry with its signature and certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedSpec {
    body: Vec<u8>,
    original_signer: Option<OriginalSigner>,
    signature: [u8; SIGNATURE_BYTES],
    certificate: Arc<[u8]>,
}

/// A spec entry without its certificate.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Item {
    body: Vec<u8>,
    original_signer: Option<OriginalSigner>,
    signature: [u8; SIGNATURE_BYTES],
}

impl From<&SignedSpec> for Item {
    fn from(spec: &SignedSpec) -> Self {
        let SignedSpec { body, original_signer, signature, certificate: _ } = spec;
        Self { body: body.clone(), original_signer: *original_signer, signature: *signature }
    }
}

impl Item {
    pub(super) fn with_certificate(self, certificate: Arc<[u8]>) -> SignedSpec {
        let Self { body, original_signer, signature } = self;
        SignedSpec { body, original_signer, signature, certificate }
    }
}

/// Spec entries of one signer. The certificate is encoded only once.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Batch {
    certificate: Vec<u8>,
    items: Vec<Item>,
}

impl Batch {
    /// Takes spec entries from the front that have the first one's certificate, as many as fit into `room` bytes.
    /// Returns the batch and their number.
    pub fn fill<'a>(specs: impl Iterator<Item = &'a SignedSpec>, room: usize) -> Option<(Self, usize)> {
        let mut specs = specs.peekable();
        let certificate = Arc::clone(&specs.peek()?.certificate);
        let mut len = certificate.len() + 8;
        let mut items = Vec::new();
        for spec in specs {
            len +=
                spec.body.len() + SIGNATURE_BYTES + spec.original_signer.map_or(4, |_| ORIGINAL_SIGNER_BYTES_MAX + 4);
            if spec.certificate != certificate || len > room {
                break;
            }
            items.push(Item::from(spec));
        }
        let count = items.len();
        (count > 0).then(|| (Self { certificate: certificate.to_vec(), items }, count))
    }

    /// Groups all of `specs` by signer.
    pub fn by_signer<'a>(specs: impl Iterator<Item = &'a SignedSpec>) -> Vec<Self> {
        let mut out: Vec<Self> = Vec::new();
        for spec in specs {
            let item = Item::from(spec);
            match out.iter_mut().find(|batch| *batch.certificate == *spec.certificate) {
                Some(batch) => batch.items.push(item),
                None => out.push(Self { certificate: spec.certificate.to_vec(), items: vec![item] }),
            }
        }
        out
    }

    /// Returns the spec entries one by one.
    pub fn into_specs(self) -> impl Iterator<Item = SignedSpec> {
        let certificate: Arc<[u8]> = self.certificate.into();
        self.items.into_iter().map(move |item| item.with_certificate(Arc::clone(&certificate)))
    }

    /// The number of spec entries.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Whether the batch has no spec entry.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }
}

/// The version of a spec entry that a node has, for anti-entropy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct SpecVersion {
    /// The [`slot_hash`] of the entry's slot.
    pub slot: u64,
    /// The timestamp of the stored entry.
    pub timestamp: Timestamp,
    /// The tag ([`super::certificate::ca_tag`]) of the CA that proves it; 0 if the CA does not matter.
    pub ca: u32,
}

/// A 64-bit hash of a spec entry's slot. Nodes load and compare spec entries in the order of these hashes.
///
/// The steps of a CA rotation have the lowest hashes. So a node processes them first, which is necessary because
/// re-signatures count only after them.
pub fn slot_hash((key, timestamp): &Slot) -> u64 {
    let (number, name) = field_number(&key.field);
    let text = codec::encode(&(key.subject, number, name, timestamp));
    let hash = ring::digest::digest(&ring::digest::SHA256, &text);
    let hash = hash.as_ref().first_chunk().map_or(0, |first| u64::from_be_bytes(*first));
    let is_ca = key.field == SpecField::Ca;
    hash >> 1 | u64::from(!is_ca) << 63
}

/// Whether a [`slot_hash`] is that of a step of a CA rotation.
pub const fn is_ca_slot(hash: u64) -> bool {
    hash >> 63 == 0
}

/// The field's number and name in the encoded body.
fn field_number(field: &SpecField) -> (u8, String) {
    match field {
        SpecField::Availability => (FIELD_AVAILABILITY, String::new()),
        SpecField::Role => (FIELD_ROLE, String::new()),
        SpecField::Label(key) => (FIELD_LABEL, key.clone()),
        SpecField::Removed => (FIELD_REMOVED, String::new()),
        SpecField::Token(role) => (FIELD_TOKEN, role.word().to_owned()),
        SpecField::Ca => (FIELD_CA, String::new()),
        SpecField::Register(name) => (FIELD_REGISTER, name.clone()),
        SpecField::Other(number, name) => (*number, name.clone()),
    }
}

fn signed_text(cluster: ClusterId, body: &[u8]) -> Vec<u8> {
    [b"gossipd spec 1\0".as_slice(), cluster.as_bytes(), body].concat()
}

fn re_signed_text(cluster: ClusterId, original_signer: &OriginalSigner, body: &[u8]) -> Vec<u8> {
    [b"gossipd re-signed spec 1\0".as_slice(), cluster.as_bytes(), &codec::encode(original_signer), body].concat()
}

impl SignedSpec {
    /// Signs a spec entry.
    pub fn sign(spec: &SpecEntry, cluster: ClusterId, credential: &Credential) -> Self {
        let SpecEntry { subject, value, reason, deadline_ms, timestamp } = spec;
        let (field, name) = field_number(&value.field());
        let value = match value {
            SpecValue::Availability(availability) => codec::encode(availability),
            SpecValue::Role(role) => codec::encode(role),
            SpecValue::Label(_, value) | SpecValue::Register(_, value) => codec::encode(value),
            SpecValue::Token(_, limits) => codec::encode(limits),
            SpecValue::Ca(step) => codec::encode(step),
            SpecValue::Removed | SpecValue::Other(..) => Vec::new(),
        };
        let (subject, timestamp, deadline_ms) = (*subject, *timestamp, *deadline_ms);
        let fields = Body { subject, field, name, timestamp, reason: reason.clone(), deadline_ms, value };
        let body = codec::encode_body(SPEC_FORMAT, &fields);
        let signature = credential.sign(&signed_text(cluster, &body));
        Self { body, original_signer: None, signature, certificate: Arc::clone(credential.certificate()) }
    }

    /// Signs the entry again with `credential`. `signer` is what the original signer's certificate says.
    #[must_use]
    pub fn re_sign(&self, signer: Certified, cluster: ClusterId, credential: &Credential) -> Self {
        let Certified { role, role_assigned_at, .. } = signer;
        let original_signer = OriginalSigner { role, role_assigned_at };
        let signature = credential.sign(&re_signed_text(cluster, &original_signer, &self.body));
        let (body, certificate) = (self.body.clone(), Arc::clone(credential.certificate()));
        Self { body, original_signer: Some(original_signer), signature, certificate }
    }

    /// Decodes the body. Does not verify the signature.
    ///
    /// # Errors
    /// [`DecodeError`] if the body is malformed or breaks a limit.
    pub fn entry(&self) -> Result<SpecEntry, DecodeError> {
        if self.certificate.len() > CERTIFICATE_BYTES_MAX {
            return Err(DecodeError::Invalid(WHAT));
        }
        let Body { subject, field, name, timestamp, reason, deadline_ms, value } =
            codec::decode_body::<_, DATAGRAM_LIMIT>(WHAT, &self.body, SPEC_FORMAT, BODY_BYTES_MAX)?;
        let is_about_node = matches!(subject, Subject::Node(_));
        let value = match (field, is_about_node) {
            (FIELD_AVAILABILITY, true) => SpecValue::Availability(decode_value::<Availability>(&value)?),
            (FIELD_ROLE, true) => SpecValue::Role(decode_value::<Role>(&value)?),
            (FIELD_LABEL, true) => SpecValue::Label(name, decode_value::<Option<String>>(&value)?),
            (FIELD_REMOVED, true) => SpecValue::Removed,
            (FIELD_TOKEN, false) => SpecValue::Token(
                name.parse().map_err(|_| DecodeError::Invalid(WHAT))?,
                decode_value::<TokenLimits>(&value)?,
            ),
            (FIELD_CA, false) => {
                let step = decode_value::<CaStep>(&value)?;
                Anchor::new(&step.certificate).map_err(|_| DecodeError::Invalid(WHAT))?;
                SpecValue::Ca(step)
            }
            (FIELD_REGISTER, false) => SpecValue::Register(name, decode_value::<Option<String>>(&value)?),
            (FIELD_AVAILABILITY..=FIELD_REGISTER, _) => return Err(DecodeError::Invalid(WHAT)),
            (number, _) => SpecValue::Other(number, name),
        };
        let spec = SpecEntry { subject, value, reason, deadline_ms, timestamp };
        spec.validate().map_err(|_| DecodeError::Invalid(WHAT))?;
        Ok(spec)
    }

    /// Verifies certificate and signature. The body names `signer`: the signature must be from that node, or from a member
    /// that may re-sign the entry.
    ///
    /// # Errors
    /// [`CredentialError`].
    pub fn verify(&self, cluster: ClusterId, anchors: &Anchors, signer: NodeId) -> Result<Proof, CredentialError> {
        let proof = self.proof(anchors, signer)?;
        let text = match &self.original_signer {
            Some(original_signer) => re_signed_text(cluster, original_signer, &self.body),
            None => signed_text(cluster, &self.body),
        };
        let is_valid = verify_signature(&self.certificate, &text, &self.signature);
        if is_valid { Ok(proof) } else { Err(CredentialError::Signature) }
    }

    /// [`SignedSpec::verify`] for an entry whose signature was verified before: only the certificate has to count still.
    ///
    /// # Errors
    /// [`CredentialError`].
    pub fn proof(&self, anchors: &Anchors, signer: NodeId) -> Result<Proof, CredentialError> {
        let (holder, ca) = anchors.holder(&self.certificate)?;
        let Some(original_signer) = &self.original_signer else {
            let proof = Proof { certified: holder, ca, re_signed_by: None };
            return if holder.id == signer { Ok(proof) } else { Err(CredentialError::Name) };
        };
        // The roles are compared so that a worker cannot claim that it was a manager when it signed.
        let is_own_entry = holder.id == signer && original_signer.role == holder.role;
        if holder.role != Role::Manager && !is_own_entry {
            return Err(CredentialError::ReSign);
        }
        let OriginalSigner { role, role_assigned_at } = *original_signer;
        Ok(Proof { certified: Certified { id: signer, role, role_assigned_at }, ca, re_signed_by: Some(holder) })
    }

    /// The certificate of the member whose signature the entry has.
    pub const fn certificate(&self) -> &Arc<[u8]> {
        &self.certificate
    }

    /// The [`slot_hash`] of the entry; `None` if the body cannot be decoded.
    pub fn slot(&self) -> Option<u64> {
        self.entry().ok().map(|spec| slot_hash(&spec.slot()))
    }

    /// Encodes the entry for the disk, as a batch of one.
    pub fn to_bytes(&self) -> Vec<u8> {
        let batch = Batch::by_signer(std::iter::once(self));
        batch.first().map(codec::encode).unwrap_or_default()
    }

    /// Decodes the result of [`SignedSpec::to_bytes`].
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are malformed or contain more than one entry.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, DecodeError> {
        let batch = codec::decode::<Batch, DATAGRAM_LIMIT>(WHAT, bytes)?;
        let mut specs = batch.into_specs();
        match (specs.next(), specs.next()) {
            (Some(spec), None) => Ok(spec),
            _ => Err(DecodeError::Malformed(WHAT)),
        }
    }
}

#[cfg(test)]
impl SignedSpec {
    /// A forged entry.
    pub(crate) fn with_signature_of(&self, other: &Self) -> Self {
        Self { signature: other.signature, ..self.clone() }
    }
}

fn decode_value<T: Decode<()>>(bytes: &[u8]) -> Result<T, DecodeError> {
    Ok(codec::decode_prefix::<T, { 4 * LABEL_VALUE_BYTES_MAX }>(WHAT, bytes)?.0)
}

/// The hash of one stored version. The digest over all spec entries is the sum of these hashes.
pub fn version_hash(SpecVersion { slot, timestamp: Timestamp { at, signer }, ca }: SpecVersion) -> u128 {
    let (slot, at, ca) = (slot.to_be_bytes(), at.bits().to_be_bytes(), ca.to_be_bytes());
    let text = [slot.as_slice(), at.as_slice(), signer.as_bytes().as_slice(), ca.as_slice()].concat();
    let hash = ring::digest::digest(&ring::digest::SHA256, &text);
    hash.as_ref().first_chunk().map_or(0, |first| u128::from_be_bytes(*first))
}

/// Buckets: ranges of slot hashes, whose digests show where two nodes differ.
pub mod buckets {
    /// Number of buckets.
    pub const COUNT: usize = 64;

    const FIRST_BIT: u64 = 1 << 63;
    const WIDTH_BITS: u32 = 57;

    /// The bucket of a slot hash. The steps of a CA rotation, which have the lowest hashes, are all in the first one.
    pub const fn of(slot: u64) -> u32 {
        if slot < FIRST_BIT { 0 } else { ((slot ^ FIRST_BIT) >> WIDTH_BITS) as u32 }
    }

    const fn first_slot(bucket: u32) -> u64 {
        if bucket == 0 { 0 } else { FIRST_BIT | (bucket as u64) << WIDTH_BITS }
    }

    /// The first range of slot hashes from `from` on that is in consecutive buckets of `set`, with a bit for each bucket.
    pub fn next_range(set: u64, from: u64) -> Option<(u64, u64)> {
        let later = set >> of(from);
        if later == 0 {
            return None;
        }
        let first = of(from) + later.trailing_zeros();
        let after = first + (set >> first).trailing_ones();
        let last = if after == u64::BITS { u64::MAX } else { first_slot(after) - 1 };
        Some((from.max(first_slot(first)), last))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ca::fixture;
    use crate::record::spec::CaPhase;

    const NOW_MS: u64 = 1_780_000_000_000;

    fn cluster() -> ClusterId {
        ClusterId::from_bytes([9; 16])
    }

    fn id(n: u8) -> NodeId {
        NodeId::from_bytes([n; 16])
    }

    fn drain(signer: u8) -> SpecEntry {
        let value = SpecValue::Availability(Availability::Drain);
        SpecEntry {
            subject: Subject::Node(id(signer)),
            value,
            reason: None,
            deadline_ms: None,
            timestamp: Timestamp { at: Hlc::from_ms(NOW_MS), signer: id(signer) },
        }
    }

    fn anchors(cas: &[u8]) -> Anchors {
        let certificates: Vec<_> = cas.iter().map(|n| fixture::authority(cluster(), *n, NOW_MS).0).collect();
        Anchors::new(&certificates).unwrap()
    }

    #[test]
    fn re_signed_entry_keeps_the_original_signers_role() {
        // The members re-sign the entry a month later.
        let later_ms = NOW_MS + 30 * 24 * 3_600_000;
        let credential = |ca, n, role, at_ms| fixture::credential_of(ca, cluster(), id(n), role, at_ms);
        let signed = SignedSpec::sign(&drain(2), cluster(), &credential(1, 2, Role::Worker, NOW_MS - 5));
        let Proof { certified, ca: old_ca, re_signed_by } = signed.verify(cluster(), &anchors(&[1, 2]), id(2)).unwrap();
        assert_eq!(re_signed_by, None);
        assert_eq!(signed.verify(cluster(), &anchors(&[2]), id(2)), Err(CredentialError::Certificate));

        let re_signed = |n, role| signed.re_sign(certified, cluster(), &credential(2, n, role, later_ms));
        for spec in [re_signed(1, Role::Manager), re_signed(2, Role::Worker)] {
            let spec = SignedSpec::from_bytes(&spec.to_bytes()).unwrap();
            let proof = spec.verify(cluster(), &anchors(&[2]), id(2)).unwrap();
            assert_eq!((proof.certified, spec.entry().unwrap()), (certified, drain(2)));
            assert_ne!(proof.ca, old_ca);
            assert!(proof.re_signed_by.is_some());
            // Each change of a part makes the signature invalid.
            for (what, forged) in [
                (
                    "original signer",
                    SignedSpec {
                        original_signer: spec
                            .original_signer
                            .map(|signer| OriginalSigner { role_assigned_at: Hlc::default(), ..signer }),
                        ..spec.clone()
                    },
                ),
                ("no original signer", SignedSpec { original_signer: None, ..spec.clone() }),
                (
                    "body",
                    SignedSpec {
                        body: SignedSpec::sign(&drain(3), cluster(), &credential(2, 3, Role::Manager, NOW_MS)).body,
                        ..spec.clone()
                    },
                ),
            ] {
                assert!(forged.verify(cluster(), &anchors(&[2]), id(2)).is_err(), "{what}");
            }
        }
        // A worker re-signs only its own entries, and only with its own role.
        assert_eq!(re_signed(3, Role::Worker).verify(cluster(), &anchors(&[2]), id(2)), Err(CredentialError::ReSign));
        let manager = Certified { role: Role::Manager, ..certified };
        let forged = signed.re_sign(manager, cluster(), &credential(2, 2, Role::Worker, later_ms));
        assert_eq!(forged.verify(cluster(), &anchors(&[2]), id(2)), Err(CredentialError::ReSign));
    }

    #[test]
    fn fields_of_later_formats_are_ignored_and_signed() {
        let credential = fixture::credential(cluster(), id(1), Role::Manager, NOW_MS);
        let known_fields = SignedSpec::sign(&drain(1), cluster(), &credential).body.split_off(1);
        let body = [&[9], &known_fields[..], b"later fields"].concat();
        let signature = credential.sign(&signed_text(cluster(), &body));
        let certificate = Arc::clone(credential.certificate());
        let later = SignedSpec { body, original_signer: None, signature, certificate };
        let stored = SignedSpec::from_bytes(&later.to_bytes()).unwrap();
        assert_eq!((stored.entry(), &stored), (Ok(drain(1)), &later));
        assert!(stored.verify(cluster(), &anchors(&[1]), id(1)).is_ok());
    }

    #[test]
    fn ca_step_round_trips_and_is_refused_without_a_valid_certificate() {
        let credential = fixture::credential(cluster(), id(1), Role::Manager, NOW_MS);
        let step = |certificate: Vec<u8>| SpecEntry {
            subject: Subject::Cluster,
            value: SpecValue::Ca(CaStep { certificate, phase: CaPhase::Use }),
            ..drain(1)
        };
        let valid = step(fixture::authority(cluster(), 2, NOW_MS).0);
        assert_eq!(SignedSpec::sign(&valid, cluster(), &credential).entry(), Ok(valid));
        let damaged = SignedSpec::sign(&step(vec![0x30, 1, 2]), cluster(), &credential);
        assert_eq!(damaged.entry(), Err(DecodeError::Invalid(WHAT)));
    }

    proptest! {
        #[test]
        fn ranges_of_buckets_have_exactly_the_slots_of_the_set(set: u64, slots in proptest::collection::vec(any::<u64>(), 20)) {
            let mut ranges = Vec::new();
            let mut from = Some(0);
            while let Some((first, last)) = from.and_then(|from| buckets::next_range(set, from)) {
                prop_assert!(first <= last);
                ranges.push(first..=last);
                from = last.checked_add(1);
            }
            let edges = ranges.iter().flat_map(|range| [*range.start(), *range.end()]).collect::<Vec<_>>();
            for slot in slots.into_iter().chain(edges).chain([0, u64::MAX >> 1, (u64::MAX >> 1) + 1, u64::MAX]) {
                let is_in_set = set >> buckets::of(slot) & 1 == 1;
                prop_assert_eq!(ranges.iter().any(|range| range.contains(&slot)), is_in_set, "{}", slot);
                prop_assert_eq!(buckets::next_range(set, slot).is_some_and(|(first, _)| first == slot), is_in_set);
            }
        }
    }
}
