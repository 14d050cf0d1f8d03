//! Private keys in memory, overwritten when they are dropped, and signatures with them.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use ed25519_dalek::hazmat::{ExpandedSecretKey, raw_sign};
use ed25519_dalek::{SecretKey, Sha512, VerifyingKey};
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use zeroize::Zeroizing;

/// Size of a signature, in bytes.
pub const SIGNATURE_BYTES: usize = 64;
/// What precedes the seed in PKCS#8: the headers of two nested octet strings (RFC 8410 §7).
const SEED_HEADER: [u8; 4] = [4, 0x22, 4, 0x20];

/// A private key, PKCS#8 DER.
#[derive(Clone, PartialEq, Eq)]
pub struct PrivateKey(Zeroizing<Vec<u8>>);

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey")
    }
}

impl From<Vec<u8>> for PrivateKey {
    fn from(der: Vec<u8>) -> Self {
        Self(Zeroizing::new(der))
    }
}

impl Deref for PrivateKey {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl Encode for PrivateKey {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        self.0.as_slice().encode(encoder)
    }
}

impl<Context> Decode<Context> for PrivateKey {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Self, DecodeError> {
        Vec::decode(decoder).map(Self::from)
    }
}

bincode::impl_borrow_decode!(PrivateKey);

/// An Ed25519 private key that signs, and its public key.
#[derive(Debug, Clone)]
pub struct SigningKey {
    der: PrivateKey,
    /// Unlike a whole key, it leaves no copy of the seed behind when it is moved.
    expanded: Arc<ExpandedSecretKey>,
    public: VerifyingKey,
}

impl SigningKey {
    /// Decodes a key from PKCS#8 DER, with or without the public key; `None` if it is damaged.
    pub fn new(der: PrivateKey) -> Option<Self> {
        let checked = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&der).ok()?;
        let header = der.array_windows().position(|bytes| *bytes == SEED_HEADER)?;
        let seed: &SecretKey = der.get(header + SEED_HEADER.len()..)?.first_chunk()?;

        let expanded = Arc::new(ExpandedSecretKey::from(seed));
        let public = VerifyingKey::from(&*expanded);
        (public.as_bytes() == checked.public_key().as_ref()).then_some(Self { der, expanded, public })
    }

    /// The private key, PKCS#8 DER.
    pub const fn der(&self) -> &PrivateKey {
        &self.der
    }

    /// The public key.
    pub fn public(&self) -> &[u8; 32] {
        self.public.as_bytes()
    }

    /// Signs `text`.
    pub fn sign(&self, text: &[u8]) -> [u8; SIGNATURE_BYTES] {
        raw_sign::<Sha512>(&self.expanded, text, &self.public).to_bytes()
    }
}

#[cfg(test)]
mod tests {
    use ring::signature::{ED25519, UnparsedPublicKey};

    use super::*;

    fn bytes(hex: &str) -> Vec<u8> {
        hex.as_bytes()
            .chunks(2)
            .map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap())
            .collect()
    }

    /// The example of RFC 8410 §10.3, without and with its public key.
    #[test]
    fn both_versions_of_pkcs8_are_the_same_key() {
        let v1 =
            bytes("302e020100300506032b657004220420d4ee72dbf913584ad5b6d8f1f769f8ad3afe7c28cbf1d4fbe097a88f44755842");
        let public = bytes("19bf44096984cdfe8541bac167dc3b96c85086aa30b6b6cb0c5c38ad703166e1");
        let mut v2 = v1.clone();
        (v2[1], v2[4]) = (0x51, 1);
        v2.extend([0x81, 0x21, 0]);
        v2.extend(&public);
        for der in [v1, v2] {
            let key = SigningKey::new(der.into()).unwrap();
            assert_eq!(key.public(), &public[..]);
            assert!(UnparsedPublicKey::new(&ED25519, &public).verify(b"text", &key.sign(b"text")).is_ok());
        }
    }

    /// Stored entries have signatures that ring has made.
    #[test]
    fn signatures_are_those_of_ring() {
        for n in 0..=u8::MAX {
            // A seed may contain the bytes of its own header.
            let seed = [SEED_HEADER.as_slice(), &[n; 28]].concat();
            let der = [bytes("302e020100300506032b657004220420"), seed].concat();
            let text = vec![n; usize::from(n) * 5];
            let of_ring = Ed25519KeyPair::from_pkcs8_maybe_unchecked(&der).unwrap().sign(&text);
            assert_eq!(SigningKey::new(der.into()).unwrap().sign(&text), of_ring.as_ref());
        }
    }

    #[test]
    fn damaged_key_is_refused() {
        for damaged in [&[][..], &[0x30, 0], &[1; 48]] {
            assert!(SigningKey::new(damaged.to_vec().into()).is_none(), "{damaged:?}");
        }
    }
}
