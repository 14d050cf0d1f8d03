//! The cluster's certificate authority (CA): keys and certificates.
//!
//! All keys are Ed25519. A certificate identifies its node in the subject, like swarm's (CN node id, OU role, O cluster
//! id), and in two subject alternative names, which are the ones that are checked (`wire::certificate` reads them).
//!
//! Issuing is deterministic: serial numbers are derived from the public key. So a simulated cluster has real
//! certificates, too.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyUsagePurpose, PKCS_ED25519, PublicKeyData, SanType, SignatureAlgorithm,
};
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::signature::{ED25519, UnparsedPublicKey};
use zeroize::Zeroizing;

use crate::record::spec::Hlc;
use crate::record::{ClusterId, NodeId, Role};
use crate::wire::certificate::{Certified, SERVER_NAME, ca_tag};
use crate::wire::private_key::{PrivateKey, SigningKey};

/// Default validity of a certificate: 90 days, as in swarm.
pub const CERT_EXPIRY_DEFAULT: Duration = Duration::from_secs(2_160 * 3_600);
/// Shortest validity of a certificate: 1 hour, as in swarm. With less, certificates would expire during a short outage.
pub const CERT_EXPIRY_MIN: Duration = Duration::from_secs(3_600);
/// Longest validity of a certificate: 20 years, as long as the CA's own certificate.
pub const CERT_EXPIRY_MAX: Duration = Duration::from_secs(20 * 31_557_600);
/// Start of the validity of all certificates. It does not depend on the issuer's clock: a clock that is temporarily
/// ahead would otherwise issue certificates that other nodes refuse until that time. `wire::certificate` verifies signers
/// at this time.
const VALID_FROM: SystemTime = UNIX_EPOCH;

/// A key or a certificate could not be made. No state was changed.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// `rcgen` failed.
    #[error("certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// A private key is damaged.
    #[error("a private key is damaged")]
    Key,
    /// The operating system's random number generator failed.
    #[error("the operating system's random number generator failed")]
    Randomness,
}

/// Returns `N` random bytes from the operating system.
///
/// # Errors
/// [`CaError::Randomness`] if the random number generator fails.
pub fn random<const N: usize>() -> Result<[u8; N], CaError> {
    let mut bytes = [0_u8; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| CaError::Randomness)?;
    Ok(bytes)
}

/// The DER of a PKCS#8 Ed25519 key up to the 32 bytes of the key (RFC 8410 §7).
const PKCS8_PREFIX: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// The private key of a node or a CA. Its memory is overwritten when it is dropped.
pub struct NodeKey(SigningKey);

impl NodeKey {
    /// Makes a new random key.
    ///
    /// # Errors
    /// [`CaError`] if the random number generator fails.
    pub fn generate() -> Result<Self, CaError> {
        Self::from_seed(&Zeroizing::new(random()?))
    }

    /// Decodes a key from PKCS#8 DER.
    ///
    /// # Errors
    /// [`CaError`] if the key is damaged.
    pub fn from_der(der: &[u8]) -> Result<Self, CaError> {
        SigningKey::new(der.to_vec().into()).map(Self).ok_or(CaError::Key)
    }

    /// Derives a key from a seed (RFC 8032 §5.1.5). Simulated nodes use it, because their keys must be reproducible.
    ///
    /// # Errors
    /// [`CaError`] if the cryptographic library fails.
    pub fn from_seed(seed: &[u8; 32]) -> Result<Self, CaError> {
        Self::from_der(&Zeroizing::new([PKCS8_PREFIX.as_slice(), seed].concat()))
    }

    /// The key as PKCS#8 DER.
    pub const fn der(&self) -> &PrivateKey {
        self.0.der()
    }

    /// The public key.
    pub fn public(&self) -> [u8; 32] {
        *self.0.public()
    }

    /// Signs `text`, to prove the possession of the key.
    pub fn sign(&self, text: &[u8]) -> Vec<u8> {
        self.0.sign(text).to_vec()
    }
}

impl PublicKeyData for NodeKey {
    fn der_bytes(&self) -> &[u8] {
        self.0.public()
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}

impl rcgen::SigningKey for NodeKey {
    fn sign(&self, text: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        Ok(Self::sign(self, text))
    }
}

/// Whether `signature` over `text` was made with the private key of `public_key`.
pub fn verify(public_key: &[u8; 32], text: &[u8], signature: &[u8]) -> bool {
    UnparsedPublicKey::new(&ED25519, public_key).verify(text, signature).is_ok()
}

struct Ed25519Public([u8; 32]);

impl PublicKeyData for Ed25519Public {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ED25519
    }
}

/// A newly issued certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuedCertificate {
    /// The certificate, DER.
    pub certificate: Vec<u8>,
    /// End of validity, in milliseconds since the Unix epoch.
    pub expires_at_ms: u64,
}

/// The CA with its private key. Only managers have it.
pub struct Authority {
    issuer: Issuer<'static, NodeKey>,
    cluster: ClusterId,
}

fn unix_ms(time: SystemTime) -> u64 {
    u64::try_from(time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

/// The CA's own certificate. Its common name is derived from its key, so each CA of a cluster has a different name, and
/// certificates of an unknown CA are recognised as such.
fn ca_params(cluster: ClusterId, key: &NodeKey, now: SystemTime) -> CertificateParams {
    let mut params = CertificateParams::default();
    let mut name = DistinguishedName::new();
    let tag = ca_tag(&key.public());
    name.push(DnType::CommonName, format!("gossipd CA {tag:08x}"));
    name.push(DnType::OrganizationName, cluster.to_string());
    params.distinguished_name = name;
    params.not_before = VALID_FROM.into();
    params.not_after = (now + CERT_EXPIRY_MAX).into();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    params
}

impl Authority {
    /// Creates a cluster's CA with `key`. Returns its certificate (DER), its private key (PKCS#8 DER), and the CA.
    ///
    /// # Errors
    /// [`CaError`] if signing fails.
    pub fn create(cluster: ClusterId, key: NodeKey, now: SystemTime) -> Result<(Vec<u8>, PrivateKey, Self), CaError> {
        let params = ca_params(cluster, &key, now);
        let certificate = params.self_signed(&key)?.der().to_vec();
        let key_der = key.der().clone();
        Ok((certificate, key_der, Self { issuer: Issuer::new(params, key), cluster }))
    }

    /// Loads a CA from its stored private key.
    ///
    /// # Errors
    /// [`CaError`] if the key is damaged.
    pub fn load(cluster: ClusterId, key_der: &[u8], now: SystemTime) -> Result<Self, CaError> {
        let key = NodeKey::from_der(key_der)?;
        Ok(Self { issuer: Issuer::new(ca_params(cluster, &key, now), key), cluster })
    }

    /// Issues a certificate for `public_key` of the member `id` with `role` ([`Certified`]).
    ///
    /// # Errors
    /// [`CaError`] if signing fails.
    pub fn issue(
        &self,
        id: NodeId,
        role: Role,
        public_key: [u8; 32],
        validity: Duration,
        now: SystemTime,
        role_assigned_at: Hlc,
    ) -> Result<IssuedCertificate, CaError> {
        let mut params = CertificateParams::default();
        let mut name = DistinguishedName::new();
        name.push(DnType::CommonName, id.to_string());
        name.push(DnType::OrganizationalUnitName, format!("gossipd-{role}"));
        name.push(DnType::OrganizationName, self.cluster.to_string());
        params.distinguished_name = name;
        let names = [SERVER_NAME.to_owned(), Certified { id, role, role_assigned_at }.dns_name()];
        params.subject_alt_names =
            names.into_iter().map(|name| name.try_into().map(SanType::DnsName)).collect::<Result<_, _>>()?;
        let expires = now + validity;
        params.not_before = VALID_FROM.into();
        params.not_after = expires.into();
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&Ed25519Public(public_key), &self.issuer)?;
        Ok(IssuedCertificate { certificate: certificate.der().to_vec(), expires_at_ms: unix_ms(expires) })
    }
}

/// Certificates for the tests of other modules.
#[cfg(test)]
pub(crate) mod fixture {
    use super::*;
    use crate::wire::certificate::{Anchor, Credential};

    fn at(unix_ms: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(unix_ms)
    }

    /// The cluster's `n`th CA and its certificate. The first one is 1.
    pub(crate) fn authority(cluster: ClusterId, n: u8, unix_ms: u64) -> (Vec<u8>, Authority) {
        let key = NodeKey::from_seed(&[n; 32]).unwrap();
        let (certificate, _, authority) = Authority::create(cluster, key, at(unix_ms)).unwrap();
        (certificate, authority)
    }

    pub(crate) fn anchor(cluster: ClusterId, unix_ms: u64) -> Anchor {
        Anchor::new(&authority(cluster, 1, unix_ms).0).unwrap()
    }

    pub(crate) fn credential(cluster: ClusterId, id: NodeId, role: Role, unix_ms: u64) -> Credential {
        credential_of(1, cluster, id, role, unix_ms)
    }

    /// A credential with a certificate of the cluster's `n`th CA. The key depends on the node and the time.
    pub(crate) fn credential_of(n: u8, cluster: ClusterId, id: NodeId, role: Role, unix_ms: u64) -> Credential {
        let mut seed = [2; 32];
        seed[..16].copy_from_slice(id.as_bytes());
        seed[24..].copy_from_slice(&unix_ms.to_be_bytes());
        let key = NodeKey::from_seed(&seed).unwrap();
        let (_, authority) = authority(cluster, n, unix_ms);
        let issued =
            authority.issue(id, role, key.public(), CERT_EXPIRY_DEFAULT, at(unix_ms), Hlc::from_ms(unix_ms)).unwrap();
        Credential::new(&issued.certificate, key.der()).unwrap()
    }
}

#[cfg(test)]
mod tests {
    use pki_types::{CertificateDer, UnixTime};

    use super::*;
    use crate::wire::certificate::certified_member;

    #[test]
    fn certificate_identifies_its_node_and_role() {
        let cluster = ClusterId::from_bytes([3; 16]);
        let now = SystemTime::now();
        let (certificate, key, authority) = Authority::create(cluster, NodeKey::generate().unwrap(), now).unwrap();
        let loaded = Authority::load(cluster, &key, now).unwrap();
        let (id, role_assigned_at) = (NodeId::from_bytes([7; 16]), Hlc::from_bits(77));
        let public = NodeKey::generate().unwrap().public();
        for authority in [authority, loaded] {
            let issued =
                authority.issue(id, Role::Manager, public, CERT_EXPIRY_DEFAULT, now, role_assigned_at).unwrap();
            assert_eq!(
                certified_member(&issued.certificate),
                Some(Certified { id, role: Role::Manager, role_assigned_at })
            );
        }
        assert_eq!(certified_member(&certificate), None, "a CA is not a member");
        assert_eq!(certified_member(&[1, 2, 3]), None);
    }

    #[test]
    fn certificate_issued_by_a_clock_that_is_ahead_is_valid_at_once() {
        let cluster = ClusterId::from_bytes([3; 16]);
        let now = SystemTime::now();
        let (ca, key, _) = Authority::create(cluster, NodeKey::generate().unwrap(), now).unwrap();
        let a_year_ahead = now + Duration::from_secs(365 * 86_400);
        let authority = Authority::load(cluster, &key, a_year_ahead).unwrap();
        let public = NodeKey::generate().unwrap().public();
        let issued = authority
            .issue(
                NodeId::from_bytes([7; 16]),
                Role::Manager,
                public,
                CERT_EXPIRY_DEFAULT,
                a_year_ahead,
                Hlc::default(),
            )
            .unwrap();
        let (ca, certificate) = (CertificateDer::from(ca), CertificateDer::from(issued.certificate));
        let anchor = webpki::anchor_from_trusted_cert(&ca).unwrap();
        let valid_at = |at: SystemTime| {
            let at = UnixTime::since_unix_epoch(at.duration_since(UNIX_EPOCH).unwrap());
            let (usage, ed25519) = (webpki::KeyUsage::server_auth(), webpki::ring::ED25519);
            let certificate = webpki::EndEntityCert::try_from(&certificate).unwrap();
            certificate.verify_for_usage(&[ed25519], std::slice::from_ref(&anchor), &[], at, usage, None, None).is_ok()
        };
        assert!(valid_at(now) && valid_at(a_year_ahead));
        assert!(!valid_at(a_year_ahead + CERT_EXPIRY_DEFAULT + Duration::from_secs(1)));
    }

    #[test]
    fn signature_is_valid_only_for_its_key_and_text() {
        let key = NodeKey::generate().unwrap();
        let other = NodeKey::generate().unwrap();
        let signature = key.sign(b"text");
        assert!(verify(&key.public(), b"text", &signature));
        assert!(!verify(&other.public(), b"text", &signature));
        assert!(!verify(&key.public(), b"texT", &signature));
    }
}
