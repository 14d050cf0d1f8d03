//! Members' certificates: who they identify, and the verification of signatures made with their keys.
//!
//! Certificates are X.509 (RFC 5280) with Ed25519 keys, issued by the cluster's CA. Two subject alternative names
//! matter:
//! * [`SERVER_NAME`], which every member has and every TLS client checks;
//! * `ID.ROLE.TIME.gossipd`, which contains the member's id, its role, and the time of the spec entry that assigned the
//!   role ([`Certified`]).
//!
//! `webpki` makes all checks. Signatures of spec entries are verified without the certificate's validity period: the
//! signer sets the time of the entry itself, so a forger would choose a time within the period, and an honest node with
//! a wrong clock would be refused. TLS does check the period, by the wall clock.
//!
//! `ca` issues certificates, and `node::spec` decides what a signer may change.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ed25519_dalek::{Signature, Verifier as _, VerifyingKey};
use pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use ring::digest;
use webpki::{EndEntityCert, KeyUsage};

pub use super::private_key::SIGNATURE_BYTES;
use super::private_key::SigningKey;
use crate::record::spec::Hlc;
use crate::record::{ClusterId, NodeId, Role};

/// A name in every member's certificate, which TLS clients check.
pub const SERVER_NAME: &str = "member.gossipd";
/// Certificates that a node remembers as issued by a CA. All are forgotten when there are more.
const ISSUED_MAX: usize = 16_384;
/// Number of them that are found by their bytes.
const ISSUED_LAST_MAX: usize = 8;
/// The last second that a certificate can name.
const YEAR_9999_S: u64 = 253_402_300_799;
/// Largest certificate, in bytes. Those that `ca` issues have about 500.
pub const CERTIFICATE_BYTES_MAX: usize = 900;

/// What precedes an Ed25519 key in the `SubjectPublicKeyInfo` of a certificate (RFC 8410 §4).
const PUBLIC_KEY_HEADER: [u8; 12] = [0x30, 0x2a, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 3, 0x21, 0];

static ED25519: &[&dyn SignatureVerificationAlgorithm] = &[webpki::ring::ED25519];

/// A certificate, a key or a signature is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    /// It is not a certificate, or no trusted CA has issued it.
    #[error("the certificate was not issued by a trusted CA")]
    Certificate,
    /// The certificate does not identify a member, or not the expected one.
    #[error("the certificate does not identify the member")]
    Name,
    /// The signature was not made with the certificate's key.
    #[error("the signature does not match the certificate's key")]
    Signature,
    /// The private key is damaged.
    #[error("the private key is damaged")]
    Key,
    /// A worker has re-signed a spec entry of another member.
    #[error("only a manager may re-sign a spec entry of another member")]
    ReSign,
}

/// The identity that a certificate proves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Certified {
    /// The member's id.
    pub id: NodeId,
    /// The member's role.
    pub role: Role,
    /// The time of the spec entry that assigned the role; zero if the role comes from a join token.
    pub role_assigned_at: Hlc,
}

impl Certified {
    /// [`Certified::role_assigned_at`] of a standby certificate: no promotion is later.
    pub const STANDBY: Hlc = Hlc::from_bits(u64::MAX);

    /// Whether a locked manager has this certificate on its disk. It proves a worker, whatever role the spec gives the member.
    pub fn is_standby(&self) -> bool {
        self.role_assigned_at == Self::STANDBY
    }

    /// The subject alternative name with this identity.
    pub fn dns_name(&self) -> String {
        let Self { id, role, role_assigned_at } = self;
        format!("{id}.{role}.{}.gossipd", role_assigned_at.bits())
    }
}

/// Reads the identity from a certificate; `None` if it is not a member's. Does not verify the certificate: the caller
/// must.
pub fn certified_member(certificate: &[u8]) -> Option<Certified> {
    let certificate = CertificateDer::from(certificate);
    let certificate = EndEntityCert::try_from(&certificate).ok()?;
    certificate.valid_dns_names().find_map(|name| {
        let mut labels = name.split('.');
        let (id, role, time, zone) = (labels.next()?, labels.next()?, labels.next()?, labels.next()?);
        if zone != "gossipd" || labels.next().is_some() {
            return None;
        }
        let role_assigned_at = Hlc::from_bits(time.parse().ok()?);
        Some(Certified { id: id.parse().ok()?, role: role.parse().ok()?, role_assigned_at })
    })
}

/// End of a certificate's validity, in seconds since the Unix epoch. Does not verify the certificate.
pub fn expires_at_s(certificate: &[u8]) -> Option<u64> {
    let certificate = CertificateDer::from(certificate);
    let certificate = EndEntityCert::try_from(&certificate).ok()?;
    // webpki tells the end only of an expired certificate, and looks at that first.
    let late = UnixTime::since_unix_epoch(Duration::from_secs(YEAR_9999_S));
    match certificate.verify_for_usage(ED25519, &[], &[], late, KeyUsage::client_auth(), None, None) {
        Err(webpki::Error::CertExpired { not_after, .. }) => Some(not_after.as_secs()),
        _ => None,
    }
}

/// Whether `signature` over `text` was made with the key of `certificate`. Does not verify the certificate.
pub fn verify_signature(certificate: &[u8], text: &[u8], signature: &[u8]) -> bool {
    let Ok(signature) = Signature::from_slice(signature) else { return false };
    public_key(certificate).is_some_and(|key| key.verify(text, &signature).is_ok())
}

/// `None`: the certificate is damaged, or has another kind of key than Ed25519.
fn public_key(certificate: &[u8]) -> Option<VerifyingKey> {
    let certificate = CertificateDer::from(certificate);
    let info = EndEntityCert::try_from(&certificate).ok()?.subject_public_key_info();
    VerifyingKey::try_from(info.strip_prefix(&PUBLIC_KEY_HEADER)?).ok()
}

/// SHA-256 of a certificate. A join token contains that of the CA, so that the joining node can verify the CA.
pub fn ca_digest(certificate: &[u8]) -> [u8; 32] {
    let mut out = [0_u8; 32];
    let hash = digest::digest(&digest::SHA256, certificate);
    out.iter_mut().zip(hash.as_ref()).for_each(|(slot, byte)| *slot = *byte);
    out
}

/// The first four bytes of a CA's digest: a short name for it. It has no meaning for security, because it can be
/// forged.
pub fn ca_tag(certificate: &[u8]) -> u32 {
    ca_digest(certificate).first_chunk().map_or(0, |first| u32::from_be_bytes(*first))
}

/// A trusted CA (X.509 trust anchor).
#[derive(Clone)]
pub struct Anchor {
    anchor: TrustAnchor<'static>,
    certificate: Arc<[u8]>,
    tag: u32,
    issued: Arc<Mutex<Issued>>,
}

/// The holders of certificates that a CA has issued: each certificate is verified and read only once.
#[derive(Default)]
struct Issued {
    by_digest: BTreeMap<[u8; 32], Certified>,
    /// The last ones. To compare their bytes takes less time than a digest, and a few managers sign almost all entries.
    last: VecDeque<(Box<[u8]>, Certified)>,
}

impl Issued {
    fn get(&mut self, certificate: &[u8]) -> Option<Certified> {
        if let Some((_, holder)) = self.last.iter().find(|(known, _)| **known == *certificate) {
            return Some(*holder);
        }
        let holder = *self.by_digest.get(&ca_digest(certificate))?;
        self.note(certificate, holder);
        Some(holder)
    }

    fn insert(&mut self, certificate: &[u8], holder: Certified) {
        if self.by_digest.len() >= ISSUED_MAX {
            self.by_digest.clear();
        }
        self.by_digest.insert(ca_digest(certificate), holder);
        self.note(certificate, holder);
    }

    fn note(&mut self, certificate: &[u8], holder: Certified) {
        self.last.truncate(ISSUED_LAST_MAX - 1);
        self.last.push_front((certificate.into(), holder));
    }
}

impl fmt::Debug for Anchor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Anchor({:08x})", self.tag)
    }
}

impl Anchor {
    /// Makes a trust anchor from the CA's certificate (DER).
    ///
    /// # Errors
    /// [`CredentialError::Certificate`] if the certificate is damaged.
    pub fn new(ca_certificate: &[u8]) -> Result<Self, CredentialError> {
        let certificate = CertificateDer::from(ca_certificate);
        let anchor = webpki::anchor_from_trusted_cert(&certificate).map_err(|_| CredentialError::Certificate)?;
        let (certificate, tag) = (ca_certificate.into(), ca_tag(ca_certificate));
        Ok(Self { anchor: anchor.to_owned(), certificate, tag, issued: Arc::default() })
    }

    /// Whether this is a CA of the cluster. The certificate's organisation is the cluster id.
    pub fn belongs_to(&self, cluster: ClusterId) -> bool {
        let name = cluster.to_string();
        self.anchor.subject.as_ref().windows(name.len()).any(|part| part == name.as_bytes())
    }

    /// The cluster that the CA names. Its id is the end of the subject.
    pub fn cluster(&self) -> Option<ClusterId> {
        let (subject, length) = (self.anchor.subject.as_ref(), ClusterId::from_bytes([0xff; 16]).to_string().len());
        std::str::from_utf8(subject.get(subject.len().checked_sub(length)?..)?).ok()?.parse().ok()
    }

    /// Whether `public` (Ed25519) is the CA's own key.
    pub fn has_key(&self, public: &[u8; 32]) -> bool {
        self.anchor.subject_public_key_info.as_ref().ends_with(public)
    }

    /// The holder of a certificate, if this CA has issued it.
    fn holder(&self, certificate: &[u8]) -> Option<Certified> {
        let issued = || self.issued.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(holder) = issued().get(certificate) {
            return Some(holder);
        }
        let holder = certified_member(certificate).filter(|_| self.has_issued(certificate))?;
        issued().insert(certificate, holder);
        Some(holder)
    }

    /// Whether this CA has issued the certificate.
    fn has_issued(&self, certificate: &[u8]) -> bool {
        let certificate = CertificateDer::from(certificate);
        let Ok(certificate) = EndEntityCert::try_from(&certificate) else { return false };
        // webpki needs a time, and the validity period must not matter. All certificates are valid from the Unix epoch on.
        let (anchors, epoch) = (std::slice::from_ref(&self.anchor), UnixTime::since_unix_epoch(Duration::ZERO));
        certificate.verify_for_usage(ED25519, anchors, &[], epoch, KeyUsage::client_auth(), None, None).is_ok()
    }
}

/// The trusted CAs, the oldest first. There is more than one only during a CA rotation.
#[derive(Debug, Clone)]
pub struct Anchors(Vec<Anchor>);

impl From<Anchor> for Anchors {
    fn from(anchor: Anchor) -> Self {
        Self(vec![anchor])
    }
}

impl Anchors {
    /// Makes trust anchors from the CAs' certificates (DER), the oldest first.
    ///
    /// # Errors
    /// [`CredentialError::Certificate`] if one is damaged.
    pub fn new<C: AsRef<[u8]>>(certificates: &[C]) -> Result<Self, CredentialError> {
        Ok(Self(certificates.iter().map(|certificate| Anchor::new(certificate.as_ref())).collect::<Result<_, _>>()?))
    }

    /// The holder of a certificate, and the tag ([`ca_tag`]) of the CA that has issued it. Costs a signature verification the first
    /// time.
    ///
    /// # Errors
    /// [`CredentialError`] if it is not a member's, or if no trusted CA has issued it.
    pub fn holder(&self, certificate: &[u8]) -> Result<(Certified, u32), CredentialError> {
        let holder = |anchor: &Anchor| Some((anchor.holder(certificate)?, anchor.tag));
        self.0.iter().rev().find_map(holder).ok_or_else(|| match certified_member(certificate) {
            Some(_) => CredentialError::Certificate,
            None => CredentialError::Name,
        })
    }

    /// [`Anchors::holder`], if `signature` over `text` was made with the key of `certificate`.
    ///
    /// # Errors
    /// [`CredentialError`].
    pub fn verify_signer(
        &self,
        certificate: &[u8],
        text: &[u8],
        signature: &[u8],
    ) -> Result<(Certified, u32), CredentialError> {
        let holder = self.holder(certificate)?;
        if verify_signature(certificate, text, signature) { Ok(holder) } else { Err(CredentialError::Signature) }
    }

    /// The tag of the CA that has issued `certificate`; `None` if no trusted CA has.
    pub fn issuer(&self, certificate: &[u8]) -> Option<u32> {
        self.holder(certificate).ok().map(|(_, tag)| tag)
    }

    /// The CAs' certificates (DER), the oldest first.
    pub fn certificates(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().map(|anchor| &*anchor.certificate)
    }

    /// Whether `tag` belongs to the newest CA.
    pub fn is_latest(&self, tag: u32) -> bool {
        self.0.last().is_some_and(|anchor| anchor.tag == tag)
    }

    /// The rank of a CA by age, from 0 for the oldest; `None` if it is not trusted.
    pub fn rank(&self, tag: u32) -> Option<usize> {
        self.0.iter().position(|anchor| anchor.tag == tag)
    }
}

/// A member's certificate and private key, to sign spec entries.
#[derive(Clone)]
pub struct Credential {
    certificate: Arc<[u8]>,
    certified: Certified,
    key: Arc<SigningKey>,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("certified", &self.certified).finish_non_exhaustive()
    }
}

impl Credential {
    /// Makes a credential from a certificate (DER) and its private key (PKCS#8 DER).
    ///
    /// # Errors
    /// [`CredentialError::Key`] if the key is damaged, or [`CredentialError::Name`] if the certificate is not a
    /// member's.
    pub fn new(certificate: &[u8], private_key: &[u8]) -> Result<Self, CredentialError> {
        let certified = certified_member(certificate).ok_or(CredentialError::Name)?;
        let key = SigningKey::new(private_key.to_vec().into()).ok_or(CredentialError::Key)?;
        Ok(Self { certificate: certificate.into(), certified, key: Arc::new(key) })
    }

    /// The certificate, DER.
    pub const fn certificate(&self) -> &Arc<[u8]> {
        &self.certificate
    }

    /// The identity in the certificate.
    pub const fn certified(&self) -> Certified {
        self.certified
    }

    /// Whether both have the same key.
    pub fn has_key_of(&self, other: &Self) -> bool {
        self.key.public() == other.key.public()
    }

    /// Signs `text`.
    pub fn sign(&self, text: &[u8]) -> [u8; SIGNATURE_BYTES] {
        self.key.sign(text)
    }
}
