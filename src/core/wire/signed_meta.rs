//! Signed node metadata: what a node says about itself.
//!
//! The signature covers the node's id, the version (generation and number of the change), the address of that
//! generation, the date, and the encoded [`NodeMeta`]. A node is listed only under an identity that it has signed in this
//! way. So no member can invent another one, move it to another address, or say that it has left.
//!
//! Nodes forward signed metadata as it is, even if its format is newer than they can decode. It contains the owner's
//! certificate, so every member of the cluster can verify it. Datagrams leave the certificate out if it is not new.

use std::net::SocketAddr;
use std::sync::Arc;

use bincode::{Decode, Encode};

use super::certificate::{Anchors, CERTIFICATE_BYTES_MAX, Certified, Credential, CredentialError, SIGNATURE_BYTES};
use super::codec::{self, DecodeError, RECORD_LIMIT};
use super::endpoint_delta::Scope;
use crate::record::format::Since;
use crate::record::{ClusterId, META_FORMAT, NODE_META_BYTES_MAX, NodeId, NodeMeta, Version};

const WHAT: &str = "node metadata";

/// The format that has appended [`SignedMeta::tables`]. Metadata without tables keeps the format before.
pub(super) const TABLES_FORMAT: u8 = 5;
/// Tables in the metadata, at most. It should still fit into a datagram.
pub const TABLES_MAX: usize = 8;

/// Size of a public session key, in bytes.
pub const SESSION_KEY_BYTES: usize = 32;

/// The part of the metadata that the protocol itself needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Head {
    /// The node that wrote it and that it describes.
    pub owner: NodeId,
    /// The version of the metadata. Its generation is the one in which the node runs.
    pub version: Version,
    /// The address at which this generation listens, over UDP and TCP.
    pub addr: SocketAddr,
    /// The public key for datagrams (X25519); see [`super::sealed_packet`].
    pub session_key: [u8; SESSION_KEY_BYTES],
    /// When the owner signed it, in seconds since the Unix epoch. A running node signs again at least once a day.
    pub signed_at_s: u64,
}

/// Metadata of a node, with the node's signature and certificate.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SignedMeta {
    /// Who and where the node is.
    pub head: Head,
    /// `format u8 | fields`; see [`SignedMeta::meta`].
    pub body: Vec<u8>,
    /// The owner's signature over all of the above.
    pub signature: [u8; SIGNATURE_BYTES],
    /// The owner's certificate, DER. Empty in datagrams to nodes that probably have it.
    pub certificate: Arc<[u8]>,
}

fn signed_text(cluster: ClusterId, head: &Head, body: &[u8]) -> Vec<u8> {
    let mut text = b"gossipd node metadata 1\0".to_vec();
    codec::encode_into(&(cluster, head), &mut text);
    text.extend_from_slice(body);
    text
}

impl SignedMeta {
    /// Encodes and signs the metadata of a node. The credential has to be the one of the head's owner.
    pub fn sign(cluster: ClusterId, credential: &Credential, head: Head, meta: &NodeMeta) -> Self {
        Self::sign_body(cluster, credential, head, codec::encode_body(META_FORMAT, meta))
    }

    /// The same, with the versions of some own tables if there is room for them.
    pub fn sign_with_tables(
        cluster: ClusterId,
        credential: &Credential,
        head: Head,
        meta: &NodeMeta,
        tables: &[(Scope, Version)],
    ) -> Self {
        let body = codec::encode_body(TABLES_FORMAT, &(meta, tables));
        if tables.is_empty() || body.len() > NODE_META_BYTES_MAX {
            return Self::sign(cluster, credential, head, meta);
        }
        Self::sign_body(cluster, credential, head, body)
    }

    /// Signs metadata that is encoded already.
    pub fn sign_body(cluster: ClusterId, credential: &Credential, head: Head, body: Vec<u8>) -> Self {
        let signature = credential.sign(&signed_text(cluster, &head, &body));
        Self { head, body, signature, certificate: Arc::clone(credential.certificate()) }
    }

    /// Verifies that the owner has signed it, with a certificate of a trusted CA. Costs two signature verifications for a new
    /// certificate, one for a known one: up to 100 µs each.
    ///
    /// # Errors
    /// [`CredentialError`].
    pub fn verify(&self, cluster: ClusterId, anchors: &Anchors) -> Result<Certified, CredentialError> {
        if self.certificate.len() > CERTIFICATE_BYTES_MAX {
            return Err(CredentialError::Certificate);
        }
        let text = signed_text(cluster, &self.head, &self.body);
        let (certified, _) = anchors.verify_signer(&self.certificate, &text, &self.signature)?;
        if certified.id == self.head.owner { Ok(certified) } else { Err(CredentialError::Name) }
    }

    /// The same metadata with another certificate, or with none.
    #[must_use]
    pub fn with_certificate(&self, certificate: Arc<[u8]>) -> Self {
        Self { certificate, ..self.clone() }
    }

    /// Decodes the body, also if it has a later format.
    ///
    /// # Errors
    /// [`DecodeError`] if the body is malformed, larger than [`NODE_META_BYTES_MAX`], or breaks a limit of
    /// [`NodeMeta::validate`].
    pub fn meta(&self) -> Result<NodeMeta, DecodeError> {
        let meta: NodeMeta = codec::decode_body::<_, RECORD_LIMIT>(WHAT, &self.body, META_FORMAT, NODE_META_BYTES_MAX)?;
        meta.validate().map_err(|_| DecodeError::Invalid(WHAT))?;
        Ok(meta)
    }

    /// The versions of the tables that the owner has changed last. It tells them once it has taken a new generation without a new start.
    pub fn tables(&self) -> Vec<(Scope, Version)> {
        type Fields = (NodeMeta, Since<TABLES_FORMAT, Vec<(Scope, Version)>>);
        let fields = codec::decode_body::<Fields, RECORD_LIMIT>(WHAT, &self.body, TABLES_FORMAT, NODE_META_BYTES_MAX);
        fields.map(|(_, Since(tables))| tables.into_iter().take(TABLES_MAX).collect()).unwrap_or_default()
    }

    /// Whether the format is newer than this version can decode in full. `false` if the body is too large.
    pub fn has_later_format(&self) -> bool {
        self.body.len() <= NODE_META_BYTES_MAX && self.body.first().is_some_and(|format| *format > TABLES_FORMAT)
    }

    /// Largest size inside a section, in bytes.
    pub fn encoded_len_max(&self) -> usize {
        const WITHOUT_VECTORS: usize = 16 + 9 + 9 + 20 + SESSION_KEY_BYTES + 9 + 5 + SIGNATURE_BYTES + 5;
        WITHOUT_VECTORS + self.body.len() + self.certificate.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::fixture;
    use crate::record::format::Since;
    use crate::record::{Details, METADATA_BYTES_MAX, Protocols, Role};
    use crate::wire::packet::tests::{sample, signed};

    fn cluster() -> ClusterId {
        ClusterId::from_bytes([9; 16])
    }

    fn sign(head: Head, meta: &NodeMeta) -> SignedMeta {
        SignedMeta::sign(cluster(), &fixture::credential(cluster(), head.owner, Role::Manager, 0), head, meta)
    }

    #[test]
    fn signature_covers_each_field_and_the_cluster() {
        let anchors = Anchors::from(fixture::anchor(cluster(), 0));
        let genuine = signed(1);
        assert_eq!(genuine.verify(cluster(), &anchors).map(|certified| certified.role), Ok(Role::Manager));
        let head = genuine.head;
        let other = Version { seq: 2, ..head.version };
        let changed = [
            SignedMeta { head: Head { owner: signed(2).head.owner, ..head }, ..genuine.clone() },
            SignedMeta { head: Head { version: other, ..head }, ..genuine.clone() },
            SignedMeta { head: Head { addr: ([10, 0, 0, 9], 7946).into(), ..head }, ..genuine.clone() },
            SignedMeta { head: Head { session_key: [0; 32], ..head }, ..genuine.clone() },
            SignedMeta { head: Head { signed_at_s: 0, ..head }, ..genuine.clone() },
            SignedMeta { body: signed(1).body.into_iter().chain([0]).collect(), ..genuine.clone() },
            SignedMeta { certificate: signed(2).certificate, ..genuine.clone() },
        ];
        for meta in changed {
            assert!(meta.verify(cluster(), &anchors).is_err(), "{:?}", meta.head);
        }
        assert!(genuine.verify(ClusterId::from_bytes([8; 16]), &anchors).is_err());
    }

    #[test]
    fn fields_of_later_formats_are_ignored() {
        let known_fields = signed(1).body.split_off(1);
        let later = SignedMeta { body: [&[9], &known_fields[..], b"later fields"].concat(), ..signed(1) };
        assert_eq!(later.meta(), Ok(sample()));
    }

    #[test]
    fn metadata_that_breaks_a_limit_is_refused() {
        let with = |meta: NodeMeta| sign(signed(1).head, &meta);
        let bad_host = with(NodeMeta { hostname: "a\u{1b}[2J".to_owned(), ..sample() });
        assert_eq!(bad_host.meta(), Err(DecodeError::Invalid("node metadata")));
        let mut trailing = signed(1);
        trailing.body.push(0);
        assert_eq!(trailing.meta(), Err(DecodeError::Trailing { what: "node metadata", left: 1 }));
        let empty = SignedMeta { body: vec![], ..signed(1) };
        assert_eq!(empty.meta(), Err(DecodeError::Malformed("node metadata")));
        let zero = SignedMeta { body: vec![0], ..signed(1) };
        assert_eq!(zero.meta(), Err(DecodeError::Version { what: "node metadata", version: 0 }));
    }

    #[test]
    fn largest_valid_metadata_fits_the_limit() {
        let largest = NodeMeta {
            hostname: "h".repeat(crate::record::HOSTNAME_BYTES_MAX),
            data_path_addr: std::net::Ipv6Addr::LOCALHOST.into(),
            agent_version: "v".repeat(64),
            os: "o".repeat(64),
            arch: "a".repeat(64),
            joined_at_ms: u64::MAX,
            started_generation: u64::MAX,
            maintenance_s: crate::record::MAINTENANCE_S_MAX,
            details: Details {
                certificate_expires_at_ms: u64::MAX,
                certificate_ca: u32::MAX,
                reserve_ca: u32::MAX,
                leader_term: Some(u64::MAX),
                cpus: u32::MAX,
                memory_bytes: u64::MAX,
                labels: (0..128).map(|n| (format!("l{n}"), String::new())).collect(),
                metadata: (0..128)
                    .map(|n| (format!("m{n}"), "v".repeat(if n == 0 { METADATA_BYTES_MAX - 908 } else { 0 })))
                    .collect(),
            },
            protocols: Since(Protocols { oldest: u8::MAX, latest: u8::MAX }),
            services_agent: Since(Some(u16::MAX)),
            shuts_down: Since(true),
            cannot_store: Since(true),
            ..sample()
        };
        let encoded =
            sign(Head { version: Version { generation: u64::MAX, seq: u64::MAX }, ..signed(1).head }, &largest);
        assert!(encoded.body.len() <= NODE_META_BYTES_MAX);
        assert_eq!(encoded.meta(), Ok(largest));
    }
}
