//! TLS 1.3 configurations for connections between nodes.
//!
//! Members authenticate each other with certificates of the cluster's CA. A joiner has no certificate yet, and pins the
//! CA by the digest in its join token. All cryptography comes from ring.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use gossipd_core::node::Peer;
use gossipd_core::wire::certificate::{self, Certified, ca_digest};
use gossipd_core::wire::private_key;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, GetRandomFailed, KeyProvider, SecureRandom, WebPkiSupportedAlgorithms};
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, UnixTime, alg_id,
};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::version::TLS13;
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, ServerConfig, SignatureAlgorithm, SignatureScheme,
};
use zeroize::Zeroize as _;

/// The ALPN protocol name, for the messages of `wire::rpc` and `wire::join_rpc`.
const ALPN: &[u8] = b"gossipd/1";

/// The same messages, on a connection that stays for further RPCs.
pub(super) const ALPN_KEPT: &[u8] = b"gossipd/1+kept";

/// The server presented a CA other than the token's.
#[derive(Debug, thiserror::Error)]
#[error("the CA's digest is not the token's")]
pub(super) struct WrongCa;

static ED25519: &[&dyn SignatureVerificationAlgorithm] = &[webpki::ring::ED25519];
static SIGNATURES: WebPkiSupportedAlgorithms =
    WebPkiSupportedAlgorithms { all: ED25519, mapping: &[(SignatureScheme::ED25519, ED25519)] };

/// Only the algorithms that nodes use. Others are neither negotiated nor linked. All certificates use Ed25519.
fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();
    let make = || CryptoProvider {
        cipher_suites: vec![
            rustls::crypto::ring::cipher_suite::TLS13_AES_256_GCM_SHA384,
            rustls::crypto::ring::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        ],
        kx_groups: vec![rustls::crypto::ring::kx_group::X25519],
        signature_verification_algorithms: SIGNATURES,
        secure_random: &Primitives,
        key_provider: &Primitives,
    };
    Arc::clone(PROVIDER.get_or_init(|| Arc::new(make())))
}

/// The system's randomness, and private keys that are overwritten when they are dropped, for [`provider`].
#[derive(Debug)]
struct Primitives;

impl SecureRandom for Primitives {
    fn fill(&self, buf: &mut [u8]) -> Result<(), GetRandomFailed> {
        ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), buf).map_err(|_| GetRandomFailed)
    }
}

impl KeyProvider for Primitives {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        // rustls does not overwrite its copy.
        let mut key = key;
        let loaded = match &key {
            PrivateKeyDer::Pkcs8(key) => private_key::SigningKey::new(key.secret_pkcs8_der().to_vec().into()),
            _ => None,
        };
        key.zeroize();
        let loaded = loaded.ok_or_else(|| Error::General("a key that is not PKCS#8 with Ed25519".to_owned()))?;
        Ok(Arc::new(TlsKey(Arc::new(loaded))))
    }
}

/// A private key for rustls. rustls' own type is not overwritten when it is dropped.
#[derive(Debug, Clone)]
struct TlsKey(Arc<private_key::SigningKey>);

impl SigningKey for TlsKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ED25519, self.0.public()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ED25519
    }
}

impl Signer for TlsKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        Ok(self.0.sign(message).to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ED25519
    }
}

/// The node that a certificate names; `None` if it names none. The caller has verified the chain.
pub(crate) fn peer_of(certificate: &CertificateDer<'_>) -> Option<Peer> {
    certificate::certified_member(certificate).map(|Certified { id, role, .. }| Peer { id, role })
}

/// Whether a verified chain is that of a locked manager.
pub(crate) fn is_standby(chain: Option<&[CertificateDer<'_>]>) -> bool {
    chain
        .and_then(<[_]>::first)
        .and_then(|own| certificate::certified_member(own))
        .is_some_and(|certified| certified.is_standby())
}

/// A private key in rustls' type.
fn private_key(der: &[u8]) -> PrivateKeyDer<'static> {
    PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(der.to_vec()))
}

fn roots<'a>(cas: impl IntoIterator<Item = &'a [u8]>) -> Result<Arc<RootCertStore>, Error> {
    let mut roots = RootCertStore::empty();
    for ca in cas {
        roots.add(CertificateDer::from(ca.to_vec()))?;
    }
    Ok(Arc::new(roots))
}

fn other(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::Other(rustls::OtherError(Arc::new(error)))
}

/// TLS configurations of a member.
pub(crate) struct Configs {
    /// For incoming connections. A client without a certificate passes the handshake, and may only send join requests.
    pub server: Arc<ServerConfig>,
    /// For outgoing connections.
    pub client: Arc<ClientConfig>,
    /// For outgoing connections that are to stay.
    pub keeping_client: Arc<ClientConfig>,
}

/// The configurations of a member with this certificate and key. It trusts the CAs in `cas`; `ca_certificate` has
/// issued its own certificate.
///
/// # Errors
/// rustls' error if a certificate or key is damaged, or they do not match.
pub(crate) fn member<'a>(
    cas: impl IntoIterator<Item = &'a [u8]>,
    ca_certificate: &[u8],
    certificate: &[u8],
    key: &[u8],
) -> Result<Configs, Error> {
    let roots = roots(cas)?;
    // With the CA certificate, so that a joiner can compare it with its token.
    let chain = vec![CertificateDer::from(certificate.to_vec()), CertificateDer::from(ca_certificate.to_vec())];
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider())
        .allow_unauthenticated()
        .build()
        .map_err(other)?;
    let mut server = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain.clone(), private_key(key))?;
    server.alpn_protocols = vec![ALPN_KEPT.to_vec(), ALPN.to_vec()];
    // A resumed session could outlive its certificate.
    server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    let mut client = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, private_key(key))?;
    client.alpn_protocols = vec![ALPN.to_vec()];
    client.resumption = rustls::client::Resumption::disabled();
    let mut keeping = client.clone();
    keeping.alpn_protocols.clone_from(&server.alpn_protocols);
    Ok(Configs { server: Arc::new(server), client: Arc::new(client), keeping_client: Arc::new(keeping) })
}

/// The configuration of a joiner: it has no certificate, and trusts only the CA with this digest.
///
/// # Errors
/// rustls' error if TLS 1.3 is not available.
pub(crate) fn joiner(ca_digest: [u8; 32]) -> Result<Arc<ClientConfig>, Error> {
    without_certificate(PinnedCa { ca_digest: Some(ca_digest), is_timeless: false })
}

/// A configuration to find out which node answers at an address: it has no certificate, and accepts any cluster's CA.
/// No secrets may be sent over such a connection.
///
/// # Errors
/// rustls' error if TLS 1.3 is not available.
pub(crate) fn diagnostics() -> Result<Arc<ClientConfig>, Error> {
    without_certificate(PinnedCa { ca_digest: None, is_timeless: false })
}

/// The same, also if the node's certificate looks expired here.
///
/// # Errors
/// rustls' error if TLS 1.3 is not available.
pub(crate) fn inspection() -> Result<Arc<ClientConfig>, Error> {
    without_certificate(PinnedCa { ca_digest: None, is_timeless: true })
}

fn without_certificate(verifier: PinnedCa) -> Result<Arc<ClientConfig>, Error> {
    let mut client = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    client.alpn_protocols = vec![ALPN.to_vec()];
    client.resumption = rustls::client::Resumption::disabled();
    Ok(Arc::new(client))
}

/// Trusts only the CA whose certificate has this digest; without a digest, the CA that the server presents. webpki does
/// the other checks.
#[derive(Debug)]
struct PinnedCa {
    ca_digest: Option<[u8; 32]>,
    /// The certificate's validity period does not matter.
    is_timeless: bool,
}

impl ServerCertVerifier for PinnedCa {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let ca = intermediates
            .iter()
            .find(|certificate| self.ca_digest.is_none_or(|pinned| ca_digest(certificate) == pinned))
            .ok_or_else(|| other(WrongCa))?;
        // All certificates are valid from the Unix epoch on.
        let now = if self.is_timeless { UnixTime::since_unix_epoch(Duration::ZERO) } else { now };
        WebPkiServerVerifier::builder_with_provider(roots([ca.as_ref()])?, provider())
            .build()
            .map_err(other)?
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("TLS 1.2 is not supported".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        rustls::crypto::verify_tls13_signature(
            message,
            certificate,
            signature,
            &provider().signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
