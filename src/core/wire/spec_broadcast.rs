//! Spec entries in a tree broadcast, and their announcements. Since protocol 5.
//!
//! An entry travels without its certificate, which is larger than most entries. Members have the certificate from the metadata of its holder.

use std::sync::Arc;

use bincode::{Decode, Encode};

use super::codec::{self, DecodeError};
use super::endpoint_delta::RingRange;
use super::protocol::Protocol;
use super::signed_spec::{Item, SignedSpec};
use crate::record::spec::{SpecEntry, Timestamp};

/// The first protocol that has these messages.
pub const PROTOCOL: Protocol = Protocol(5);

/// Names a certificate: its last bytes, which are a part of the CA's signature. A wrong name only fails the verification.
fn tag(certificate: &[u8]) -> [u8; 8] {
    certificate.last_chunk().copied().unwrap_or_default()
}

/// A spec entry without its certificate.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SpecBroadcast {
    /// The nodes that the receiver forwards the entry to; `None` if it forwards it to no node.
    pub range: Option<RingRange>,
    certificate: [u8; 8],
    item: Item,
}

impl SpecBroadcast {
    /// The entry for a receiver that covers `range`.
    pub fn new(spec: &SignedSpec, range: Option<RingRange>) -> Self {
        Self { range, certificate: tag(spec.certificate()), item: spec.into() }
    }

    /// Decodes the entry. Does not verify the signature.
    ///
    /// # Errors
    /// As [`SignedSpec::entry`].
    pub fn entry(&self) -> Result<SpecEntry, DecodeError> {
        self.item.clone().with_certificate(Arc::default()).entry()
    }

    /// The whole entry; `None`: its certificate is not among these.
    pub fn complete<'a>(self, mut certificates: impl Iterator<Item = &'a Arc<[u8]>>) -> Option<SignedSpec> {
        let certificate = certificates.find(|certificate| tag(certificate) == self.certificate)?;
        Some(self.item.with_certificate(Arc::clone(certificate)))
    }

    /// Its size in a section, in bytes.
    pub fn encoded_len(&self) -> usize {
        codec::encode(self).len()
    }
}

/// Announces that the sender has a spec entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct SpecHave {
    /// The [hash](super::signed_spec::slot_hash) of the entry's slot.
    pub slot: u64,
    /// The timestamp of the entry.
    pub timestamp: Timestamp,
    /// The entry does not fit into a datagram: the receiver fetches it over TLS.
    pub is_large: bool,
    /// The nodes that the receiver then forwards it to.
    pub range: Option<RingRange>,
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::ca::fixture;
    use crate::record::spec::{Hlc, LABEL_KEY_BYTES_MAX, REASON_BYTES_MAX, REGISTER_BYTES_MAX, SpecValue, Subject};
    use crate::record::{ClusterId, NodeId, Role};
    use crate::wire::packet::{Section, Writer, sections};
    use crate::wire::sealed_packet::OVERHEAD_BYTES;

    fn register(signer: u8, [name, value, reason]: [usize; 3]) -> SignedSpec {
        let (cluster, signer) = (ClusterId::from_bytes([9; 16]), NodeId::from_bytes([signer; 16]));
        let entry = SpecEntry {
            subject: Subject::Cluster,
            value: SpecValue::Register("n".repeat(name), Some("v".repeat(value))),
            reason: Some("r".repeat(reason)),
            deadline_ms: Some(u64::MAX),
            timestamp: Timestamp { at: Hlc::from_ms(1_780_000_000_000), signer },
        };
        SignedSpec::sign(&entry, cluster, &fixture::credential(cluster, signer, Role::Manager, 0))
    }

    #[test]
    fn largest_register_fits_into_a_datagram_of_the_default_size() {
        let largest = register(1, [LABEL_KEY_BYTES_MAX, REGISTER_BYTES_MAX, REASON_BYTES_MAX]);
        assert!(largest.entry().is_ok());
        let broadcast = SpecBroadcast::new(&largest, Some(RingRange(u64::MAX)));
        assert_eq!(Writer::new(1_200 - OVERHEAD_BYTES).spec_broadcasts(&[broadcast]), 1);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 32, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default()
        })]
        #[test]
        fn entry_is_whole_again_with_its_own_certificate_only(name in 1_usize..100, value in 0_usize..512, range: Option<u64>) {
            let (spec, other) = (register(1, [name, value, 1]), register(2, [1; 3]));
            let mut writer = Writer::new(1_100);
            writer.spec_broadcasts(&[SpecBroadcast::new(&spec, range.map(RingRange))]);
            let payload = writer.finish();
            let Some(Section::SpecBroadcasts(mut read)) = sections(&payload).unwrap().pop() else { panic!("no entry") };
            let read = read.remove(0);
            prop_assert_eq!((read.range, read.entry()), (range.map(RingRange), spec.entry()));
            prop_assert_eq!(read.clone().complete([other.certificate()].into_iter()), None);
            prop_assert_eq!(read.complete([other.certificate(), spec.certificate()].into_iter()), Some(spec));
        }
    }
}
