//! The key with which a manager encrypts secrets on its disk. It is made with the first secret.
//!
//! With autolock, the file [`SEALED`] takes the place of [`OPEN`]: it is encrypted with a key that gossipd tells only while it is unlocked.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use gossipd::api::DataKey;
use zeroize::Zeroizing;

use super::read_file;
use crate::host::files::{if_found, write_file};
use crate::model::crypto;

/// The names of the files, also in a backup.
pub(super) const OPEN: &str = "key";
pub(super) const SEALED: &str = "sealed-key";
/// The folder with sealed keys that are out of use. The secrets on the disk may need them again.
const FORMER: &str = "former-keys";
const LOCKED: &str = "this manager is locked: run 'gossipctl unlock' here";

type Key = Zeroizing<Vec<u8>>;

pub(super) struct KeyFile {
    dir: PathBuf,
    /// The key that gossipd tells.
    data_key: Option<Key>,
    /// The keys that gossipd has told before. They seal nothing new.
    former_data_keys: Vec<Key>,
    /// Autolock is on.
    is_sealed: bool,
    /// gossipd is locked, or has not answered yet while the key is sealed.
    pub(super) is_locked: bool,
}

impl std::fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeyFile").finish_non_exhaustive()
    }
}

pub(super) fn generate() -> Result<Key> {
    Ok(Zeroizing::new(crypto::random::<{ crypto::KEY_BYTES }>()?.to_vec()))
}

fn from_hex(text: &str) -> Option<Key> {
    hex::decode(text).ok().map(Zeroizing::new)
}

impl KeyFile {
    pub(super) fn new(dir: &Path) -> Self {
        let is_sealed = dir.join(SEALED).exists();
        Self { dir: dir.to_owned(), data_key: None, former_data_keys: Vec::new(), is_sealed, is_locked: is_sealed }
    }

    /// Decrypts a sealed key.
    pub(super) fn open(&self, sealed: &[u8]) -> Result<Key> {
        let with_former =
            |error| self.former_data_keys.iter().find_map(|key| crypto::decrypt(key, SEALED, sealed).ok()).ok_or(error);
        self.open_with_present_key(sealed).or_else(with_former)
    }

    fn open_with_present_key(&self, sealed: &[u8]) -> Result<Key> {
        crypto::decrypt(self.data_key.as_ref().context(LOCKED)?, SEALED, sealed)
    }

    /// The name and the content of the file for a key.
    pub(super) fn stored_form(&self, key: &[u8]) -> Result<(&'static str, Key)> {
        if !self.is_sealed {
            return Ok((OPEN, key.to_vec().into()));
        }
        Ok((SEALED, crypto::encrypt(self.data_key.as_ref().context(LOCKED)?, SEALED, key)?.into()))
    }

    fn read(&self) -> Result<Option<Key>> {
        let sealed = || read_file(&self.dir.join(SEALED))?.map(|sealed| self.open(&sealed)).transpose();
        read_file(&self.dir.join(OPEN))?.map_or_else(sealed, |key| Ok(Some(key)))
    }

    /// Stores a key, and then overwrites and deletes its other form.
    fn write(&self, key: &[u8]) -> Result<()> {
        let (name, content) = self.stored_form(key)?;
        write_file(&self.dir.join(name), &content)?;
        self.shred(if name == OPEN { SEALED } else { OPEN })
    }

    /// Deletes the key in all its forms.
    pub(super) fn delete(&self) -> Result<()> {
        if_found(fs::remove_dir_all(self.dir.join(FORMER)))?;
        self.shred(SEALED)?;
        self.shred(OPEN)
    }

    fn shred(&self, name: &str) -> Result<()> {
        let path = self.dir.join(name);
        let Some(mut file) = if_found(OpenOptions::new().write(true).open(&path))? else { return Ok(()) };
        // In this order: after a crash, a file of zeros would count as the key.
        fs::remove_file(&path)?;
        fs::File::open(&self.dir)?.sync_all()?;
        file.write_all(&[0; crypto::KEY_BYTES])?;
        Ok(file.sync_all()?)
    }

    pub(super) fn get(&self) -> Result<Key> {
        ensure!(!self.is_locked, LOCKED);
        if let Some(key) = self.read()? {
            return Ok(key);
        }
        let key = generate()?;
        self.write(&key).map(|()| key)
    }

    /// Seals or opens the key, as gossipd has done with its own secrets.
    pub(super) fn follow(&mut self, told: &DataKey) -> Result<()> {
        (self.is_locked, self.is_sealed) = (told.locked, told.sealed || told.locked);
        self.data_key = told.key.as_deref().and_then(from_hex);
        self.former_data_keys = told.former.iter().filter_map(|key| from_hex(key)).collect();
        if self.is_locked {
            ensure!(!self.dir.join(OPEN).exists(), "it is not sealed yet, and {LOCKED}");
            return Ok(());
        }
        // gossipd no longer has the key for this file, or an agent of 0.3.0 has made another key beside it.
        let (open, sealed) = (read_file(&self.dir.join(OPEN))?, read_file(&self.dir.join(SEALED))?);
        let is_in_use =
            |sealed: &[u8]| self.open(sealed).is_ok_and(|key| open.as_ref().is_none_or(|open| *open == key));
        let has_former_seal = sealed.as_ref().is_some_and(|sealed| self.open_with_present_key(sealed).is_err());
        if let Some(sealed) = sealed.filter(|sealed| !is_in_use(sealed)) {
            tracing::warn!("the sealed key of the secrets on this node's disk is out of use");
            write_file(&self.dir.join(FORMER).join(crypto::sha256(&sealed)), &sealed)?;
            fs::remove_file(self.dir.join(SEALED))?;
        }
        let has_other_form = self.dir.join(if self.is_sealed { OPEN } else { SEALED }).exists();
        self.read()?.filter(|_| has_other_form || has_former_seal).map_or(Ok(()), |key| self.write(&key))
    }

    /// The keys that are out of use, as far as gossipd has the key for them.
    pub(super) fn former(&self) -> Vec<Key> {
        let files = fs::read_dir(self.dir.join(FORMER)).into_iter().flatten().flatten();
        files.filter_map(|file| self.open(&fs::read(file.path()).ok()?).ok()).collect()
    }
}
