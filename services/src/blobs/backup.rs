//! The blobs of a manager in a backup: a tar archive with the files that the agent's state directory has. gossipd adds it to its own
//! archive, and brings it back after a restore.
//!
//! ```text
//! key            a key for this archive only, so that it opens no later secret. It comes first. With autolock: sealed-key
//! secrets/HASH   the blob of a secret, encrypted with it
//! configs/HASH   the blob of a config
//! ```

use std::io::Read as _;

use anyhow::{Context as _, Result, ensure};
use zeroize::Zeroizing;

use super::exchange::BLOB_BYTES_MAX;
use super::key::{OPEN, SEALED};
use super::{Blobs, Inventory, Kind};
use crate::model::crypto;

/// The folders of the archive.
const CONFIGS: &str = "configs";
const SECRETS: &str = "secrets";
/// Longest archive, in bytes: the blobs of a cluster have 64 MiB, and each has a header.
pub(crate) const BYTES_MAX: u64 = 128 << 20;

/// The archive with those blobs of the cluster that this node has, and the others.
///
/// # Errors
/// The key cannot be read.
pub(crate) fn pack(blobs: &Blobs, all: Inventory) -> Result<(Zeroizing<Vec<u8>>, Inventory)> {
    let (mut archive, mut lacking) = (tar::Builder::new(Vec::new()), Inventory::new());
    let mut append = |path: &str, data: &[u8]| {
        let mut header = tar::Header::new_ustar();
        header.set_size(data.len() as u64);
        header.set_mode(0o600);
        archive.append_data(&mut header, path, data)
    };
    let mut key = None;
    for (hash, item) in all {
        match (blobs.intact(&hash), item.kind) {
            (None, _) => _ = lacking.insert(hash, item),
            (Some(blob), Kind::Config) => append(&format!("{CONFIGS}/{hash}"), &blob)?,
            (Some(blob), Kind::Secret) => {
                let key = match &key {
                    Some(key) => key,
                    None => {
                        let key = key.insert(super::key::generate()?);
                        let (name, stored) = blobs.key_file().stored_form(key)?;
                        append(name, &stored)?;
                        key
                    }
                };
                append(&format!("{SECRETS}/{hash}"), &crypto::encrypt(key, &hash, &blob)?)?;
            }
        }
    }
    Ok((Zeroizing::new(archive.into_inner()?), lacking))
}

/// Stores the blobs of an archive, with the key of this machine. No path of the archive is used: a blob is stored under its own hash.
///
/// # Errors
/// The archive is damaged, or a blob cannot be written. The other blobs are stored, as far as they can be read.
pub(crate) fn unpack(blobs: &Blobs, archive: &[u8]) -> Result<()> {
    let (mut key, mut done) = (Zeroizing::new(Vec::new()), Ok(()));
    for entry in tar::Archive::new(archive).entries()?.raw(true) {
        let entry = entry.context("the archive is damaged")?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let mut data = Zeroizing::new(Vec::new());
        entry.take(2 * BLOB_BYTES_MAX as u64).read_to_end(&mut data)?;
        let stored = match path.split_once('/') {
            Some((CONFIGS, hash)) => store(blobs, Kind::Config, hash, &data),
            Some((SECRETS, hash)) => {
                crypto::decrypt(&key, hash, &data).and_then(|blob| store(blobs, Kind::Secret, hash, &blob))
            }
            None if path == OPEN || path == SEALED => {
                key = if path == OPEN { data } else { blobs.key_file().open(&data)? };
                continue;
            }
            // A file of a later version.
            _ => continue,
        };
        done = done.and(stored);
    }
    done
}

fn store(blobs: &Blobs, kind: Kind, hash: &str, blob: &[u8]) -> Result<()> {
    ensure!(crypto::sha256(blob) == hash, "{hash:?} is damaged");
    if blobs.keeps(kind, hash) { Ok(()) } else { blobs.write(kind, true, blob) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use std::fs;

    use super::*;
    use crate::blobs::Item;

    const BLOBS: [(Kind, &[u8]); 3] =
        [(Kind::Secret, b"correct horse"), (Kind::Secret, b"battery staple"), (Kind::Config, b"a config")];

    #[test]
    fn archive_lacks_the_key_of_its_machine() {
        let (_dir, blobs) = machine();
        let (archive, key) = (pack(&blobs, fill(&blobs)).unwrap().0, blobs.key().unwrap());
        assert!(!archive.windows(key.len()).any(|bytes| bytes == key.as_slice()));
    }

    fn machine() -> (tempfile::TempDir, Blobs) {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::at(dir.path(), &dir.path().join("memory"));
        (dir, blobs)
    }

    fn fill(blobs: &Blobs) -> Inventory {
        let write = |(kind, blob): (Kind, &[u8])| {
            blobs.write(kind, true, blob).unwrap();
            (crypto::sha256(blob), Item { kind, name: String::new() })
        };
        BLOBS.map(write).into()
    }

    #[test]
    fn machine_with_another_key_gets_all_blobs_and_keeps_its_own() {
        let ((_first, original), (_second, other)) = (machine(), machine());
        let (archive, lacking) = pack(&original, fill(&original)).unwrap();
        assert!(lacking.is_empty());
        assert!(!archive.windows(5).any(|part| part == b"horse"));
        other.write(Kind::Secret, true, b"its own").unwrap();
        unpack(&other, &archive).unwrap();
        for (kind, blob) in BLOBS.into_iter().chain([(Kind::Secret, &b"its own"[..])]) {
            assert!(other.keeps(kind, &crypto::sha256(blob)));
        }
    }

    #[test]
    fn damaged_file_is_lacking_until_a_backup_replaces_it() {
        let (dir, blobs) = machine();
        let all = fill(&blobs);
        let (archive, _) = pack(&blobs, all.clone()).unwrap();
        let [secret, _, config] = BLOBS.map(|(_, blob)| crypto::sha256(blob));
        fs::write(dir.path().join("secrets").join(&secret), "damaged").unwrap();
        fs::write(dir.path().join("configs").join(&config), "damaged").unwrap();
        let (_, lacking) = pack(&blobs, all.clone()).unwrap();
        assert!(lacking.len() == 2 && lacking.contains_key(&secret) && lacking.contains_key(&config));
        assert!(!blobs.has(Kind::Secret, true, &secret), "so the node asks the other managers for it");
        unpack(&blobs, &archive).unwrap();
        assert!(pack(&blobs, all).unwrap().1.is_empty() && blobs.has(Kind::Secret, true, &secret));
    }

    #[test]
    fn archive_with_a_changed_byte_stores_nothing_wrong() {
        let (_dir, original) = machine();
        let all = fill(&original);
        let (archive, _) = pack(&original, all.clone()).unwrap();
        // The first byte of each header and file, and bytes all over them.
        for at in (0..archive.len()).filter(|at| at % 512 == 0 || at % 131 == 0) {
            let (dir, blobs) = machine();
            let mut changed = archive.to_vec();
            changed[at] ^= 0x55;
            let result = unpack(&blobs, &changed);
            let kept = all.iter().filter(|(hash, item)| blobs.keeps(item.kind, hash)).count();
            let files =
                ["secrets", "configs"].map(|name| fs::read_dir(dir.path().join(name)).map_or(0, Iterator::count));
            assert_eq!(files[0] + files[1], kept, "byte {at}");
            assert!(result.is_err() || kept == all.len(), "byte {at}");
        }
    }
}
