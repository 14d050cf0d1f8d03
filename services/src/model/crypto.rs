//! Hashes, and encryption with a key of this machine.

use anyhow::{Result, anyhow};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};
use zeroize::Zeroizing;

/// Length of a key in bytes.
pub(crate) const KEY_BYTES: usize = 32;

/// SHA-256 as hexadecimal.
pub(crate) fn sha256(data: &[u8]) -> String {
    hex::encode(digest(&SHA256, data))
}

/// Random bytes of the system.
///
/// # Errors
/// The system has no random numbers.
pub(crate) fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| anyhow!("the system has no random numbers"))?;
    Ok(bytes)
}

fn key(key: &[u8]) -> Result<LessSafeKey> {
    let key = UnboundKey::new(&AES_256_GCM, key).map_err(|_| anyhow!("the key has not {KEY_BYTES} bytes"))?;
    Ok(LessSafeKey::new(key))
}

/// Encrypts data for a place that `name` names: elsewhere it cannot be decrypted. The nonce comes first.
///
/// # Errors
/// The key is invalid; there are no random numbers.
pub(crate) fn encrypt(with: &[u8], name: &str, data: &[u8]) -> Result<Vec<u8>> {
    let nonce = random::<NONCE_LEN>()?;
    let mut encrypted = data.to_vec();
    let done =
        key(with)?.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(name), &mut encrypted);
    done.map_err(|_| anyhow!("the data is too long"))?;
    Ok([&nonce[..], &encrypted].concat())
}

/// Decrypts what [`encrypt`] has encrypted for the same name.
///
/// # Errors
/// Key, name or data are others.
pub(crate) fn decrypt(with: &[u8], name: &str, encrypted: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
    let damaged = || anyhow!("{name} is damaged, or of another machine");
    let (nonce, encrypted) = encrypted.split_first_chunk::<NONCE_LEN>().ok_or_else(damaged)?;
    let mut data = Zeroizing::new(encrypted.to_vec());
    let opened = key(with)?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(name), &mut data);
    let length = opened.map_err(|_| damaged())?.len();
    data.truncate(length);
    Ok(data)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use super::*;

    #[test]
    fn only_the_same_key_and_name_open_a_text() {
        assert_eq!(sha256(b"abc"), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        let (key, other) = (random::<KEY_BYTES>().unwrap(), random::<KEY_BYTES>().unwrap());
        let encrypted = encrypt(&key, "a", b"hello").unwrap();
        assert_ne!(encrypted, encrypt(&key, "a", b"hello").unwrap());
        assert_eq!(**decrypt(&key, "a", &encrypted).unwrap(), *b"hello");
        let mut damaged = encrypted.clone();
        damaged[20] ^= 1;
        assert!(decrypt(&key, "b", &encrypted).is_err() && decrypt(&other, "a", &encrypted).is_err());
        assert!(decrypt(&key, "a", &damaged).is_err() && decrypt(&key, "a", &encrypted[..8]).is_err());
    }
}
