//! The key that unlocks managers, and encryption with it (AES-256-GCM).

use std::str::FromStr;

use gossipd_core::ca::{CaError, random};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use zeroize::Zeroizing;

const PREFIX: &str = "GDKEY-1-";
const KEY_BYTES: usize = 32;
/// What a key is derived for.
const FOR_SEAL: &str = "gossipd seal 1";
const FOR_WRAP: &str = "gossipd unlock key 1";
const FOR_ID: &str = "gossipd key id 1";

#[derive(Clone)]
pub(crate) struct UnlockKey(Zeroizing<[u8; KEY_BYTES]>);

fn derive(secret: &[u8], purpose: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), purpose.as_bytes())
}

fn cipher(secret: &[u8], purpose: &str) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, derive(secret, purpose).as_ref()).ok().map(LessSafeKey::new)
}

/// The nonce comes first. None: the system has no random numbers.
fn encrypt(secret: &[u8], purpose: &str, data: &[u8]) -> Option<Vec<u8>> {
    let (nonce, mut text) = (random::<NONCE_LEN>().ok()?, data.to_vec());
    let tag = cipher(secret, purpose)?.seal_in_place_separate_tag(
        Nonce::assume_unique_for_key(nonce),
        Aad::empty(),
        &mut text,
    );
    Some([&nonce, text.as_slice(), tag.ok()?.as_ref()].concat())
}

fn decrypt(secret: &[u8], purpose: &str, sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let (nonce, sealed) = sealed.split_first_chunk::<NONCE_LEN>()?;
    let mut data = Zeroizing::new(sealed.to_vec());
    let opened = cipher(secret, purpose)?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut data);
    let length = opened.ok()?.len();
    data.truncate(length);
    Some(data)
}

impl UnlockKey {
    pub(crate) fn generate() -> Result<Self, CaError> {
        Ok(Self(Zeroizing::new(random()?)))
    }

    /// A name for this key that all nodes may know.
    pub(crate) fn id(&self) -> String {
        hex::encode(derive(&*self.0, FOR_ID)).chars().take(16).collect()
    }

    /// What operators keep.
    pub(crate) fn text(&self) -> String {
        format!("{PREFIX}{}", hex::encode(*self.0))
    }

    pub(super) fn seal(&self, data: &[u8]) -> Option<Vec<u8>> {
        encrypt(&*self.0, FOR_SEAL, data)
    }

    /// None: another key has sealed the data, or it is damaged.
    pub(super) fn open(&self, sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        decrypt(&*self.0, FOR_SEAL, sealed)
    }

    /// This key, encrypted for those who have the private key of a CA.
    pub(super) fn wrap(&self, ca_key: &[u8]) -> Option<String> {
        encrypt(ca_key, FOR_WRAP, &*self.0).map(hex::encode)
    }

    pub(super) fn from_wrapped(wrapped: &str, ca_key: &[u8]) -> Option<Self> {
        let key = decrypt(ca_key, FOR_WRAP, &hex::decode(wrapped).ok()?)?;
        Some(Self(Zeroizing::new(key.as_slice().try_into().ok()?)))
    }
}

impl FromStr for UnlockKey {
    type Err = String;

    /// The error never has the text.
    fn from_str(text: &str) -> Result<Self, String> {
        let mut key = Zeroizing::new([0; KEY_BYTES]);
        let digits =
            text.trim_matches(|letter: char| letter.is_whitespace() || letter == '\u{feff}').strip_prefix(PREFIX);
        digits.and_then(|digits| hex::decode_to_slice(digits, &mut *key).ok()).map(|()| Self(key)).ok_or_else(|| {
            format!("this is no unlock key: expected {PREFIX} and 64 hexadecimal digits, as 'gossipctl unlock-key' prints it on an unlocked manager")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_key_opens_what_was_sealed_or_wrapped() {
        let [key, other] = [1, 2].map(|n| UnlockKey(Zeroizing::new([n; KEY_BYTES])));
        let sealed = key.seal(b"secret").unwrap();
        assert_eq!(key.open(&sealed).unwrap().as_slice(), b"secret");
        assert!(other.open(&sealed).is_none() && other.id() != key.id() && key.seal(b"secret").unwrap() != sealed);
        for at in 0..sealed.len() {
            let mut damaged = sealed.clone();
            damaged[at] ^= 1;
            assert!(key.open(&damaged).is_none() && key.open(&sealed[..at]).is_none());
        }
        let wrapped = key.wrap(b"ca").unwrap();
        assert_eq!(UnlockKey::from_wrapped(&wrapped, b"ca").unwrap().id(), key.id());
        assert!(UnlockKey::from_wrapped(&wrapped, b"other").is_none());
    }

    proptest::proptest! {
        #[test]
        fn key_is_read_as_people_save_it_and_no_other_text_is(bytes: [u8; KEY_BYTES], at in 0..72_usize) {
            let key = UnlockKey(Zeroizing::new(bytes));
            let read = |text: String| text.parse::<UnlockKey>().map(|key| key.id());
            assert_eq!(read(format!("\u{feff} {}\r\n", key.text())), Ok(key.id()));
            let mut shorter = key.text();
            shorter.remove(at);
            assert!(!read(shorter).unwrap_err().contains(&key.text()[20..40]));
        }
    }
}
