//! The data of secrets and of large configs: blobs that registers do not carry. A document names its blob by a [`Reference`], and the
//! agents pass the blob on ([`exchange`]).
//!
//! | blob of | who has it | where |
//! |---|---|---|
//! | a config | all agents: tasks move while no manager is there | a file |
//! | a secret | managers | a file, encrypted with a [`key`] of the machine |
//! | a secret | other nodes with a task that uses it | a file in memory, below `/run` |
//!
//! The blob of a secret begins with [`SALT_BYTES`] random bytes. All nodes see its hash, and could guess a short password from it.

pub(crate) mod backup;
pub(crate) mod exchange;
pub(crate) mod keepers;
mod key;
pub(crate) mod leaving;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result};
use gossipd::client::Client;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use zeroize::Zeroizing;

use self::key::KeyFile;
use crate::cluster::Tables;
use crate::cluster::report::Reporter;
use crate::host::files::{check_in_memory, if_found, write_file};
use crate::host::tools::LastError;
use crate::model::crypto;
use crate::model::document::{Document, FileSpec, is_login_name, login_name};
use crate::model::problem::{self, Problem};

/// Random bytes before the data of a secret.
pub(crate) const SALT_BYTES: usize = 32;
/// Where the blobs of secrets are in memory.
const MEMORY: &str = "/run/gossipd-services/secrets";
/// How long a blob is kept that no document names.
const KEPT_FOR: Duration = Duration::from_secs(3_600);

/// The text in the blob of a secret, such as a login at a registry.
pub(crate) fn secret_text(blob: &[u8]) -> Option<String> {
    Some(std::str::from_utf8(blob.get(SALT_BYTES..)?).ok()?.to_owned())
}

/// Whose blob it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Config,
    Secret,
}

/// What a document has in the place of its data: `sha256:HASH:BYTES`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reference {
    pub(crate) hash: String,
    pub(crate) bytes: usize,
}

/// Whether a text is a hash, and so a harmless name of a file.
fn is_hash(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}

impl Reference {
    pub(crate) fn of(blob: &[u8]) -> Self {
        Self { hash: crypto::sha256(blob), bytes: blob.len() }
    }

    /// The reference that a document has; none: it has the data itself.
    pub(crate) fn parse(data: &str) -> Option<Self> {
        let (hash, bytes) = data.strip_prefix("sha256:")?.split_once(':')?;
        is_hash(hash).then_some(Self { hash: hash.to_owned(), bytes: bytes.parse().ok()? })
    }
}

impl std::fmt::Display for Reference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "sha256:{}:{}", self.hash, self.bytes)
    }
}

/// A blob that a document names.
#[derive(Debug, Clone)]
pub(crate) struct Item {
    kind: Kind,
    /// For people: `secret db_pw`.
    name: String,
}

/// Blobs by their hashes.
pub(crate) type Inventory = BTreeMap<String, Item>;

pub(crate) fn reference(document: &Document<FileSpec>) -> Option<Reference> {
    Reference::parse(&document.spec.data)
}

/// All blobs of the cluster.
pub(crate) fn inventory(tables: &Tables) -> Inventory {
    let has_logins = tables.secrets.all().any(|secret| is_login_name(&secret.name));
    let services = tables.services.all().take_while(|_| has_logins);
    let logins: BTreeMap<_, _> = services.map(|service| (login_name(&service.id), &service.name)).collect();
    let configs = tables.configs.all().map(|config| (config, Kind::Config, format!("config {}", config.name)));
    let secrets = tables.secrets.all().map(|secret| {
        let login = logins.get(&secret.name).map(|service| format!("the login of service {service}"));
        (secret, Kind::Secret, login.unwrap_or_else(|| format!("secret {}", secret.name)))
    });
    configs
        .chain(secrets)
        .filter_map(|(document, kind, name)| Some((reference(document)?.hash, Item { kind, name })))
        .collect()
}

/// The names of blobs, as far as they have room in so many characters.
pub(crate) fn names(blobs: &Inventory, chars_max: usize) -> String {
    let all: BTreeSet<_> = blobs.values().map(|item| item.name.as_str()).collect();
    let mut chars = 0;
    let fits = |name: &&str| {
        chars += name.len() + 2;
        chars <= chars_max
    };
    let named: Vec<_> = all.iter().copied().take_while(fits).collect();
    match all.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// The error of a task whose blob has not arrived, with what people call the blob.
#[derive(Debug)]
pub(crate) struct NotArrived(String);

impl std::fmt::Display for NotArrived {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "waits for a manager that has the data of {}", self.0)
    }
}

impl std::error::Error for NotArrived {}

/// The blobs of this node.
#[derive(Debug, Clone)]
pub(crate) struct Blobs {
    /// The state directory of the agent.
    pub(crate) disk: PathBuf,
    memory: PathBuf,
    key: Arc<Mutex<KeyFile>>,
    /// Held while gossipd is asked about autolock.
    asking: Arc<tokio::sync::Mutex<()>>,
    /// Since when no document has named a blob.
    unnamed: Arc<Mutex<BTreeMap<String, Instant>>>,
    /// Blobs whose files were found to be damaged.
    damaged: Arc<Mutex<BTreeSet<String>>>,
    new_damage: Arc<tokio::sync::Notify>,
    /// While this node is [`leaving`]: its blobs that no manager has confirmed yet.
    unconfirmed: Arc<Mutex<BTreeSet<String>>>,
    /// Tells that a blob has arrived.
    arrivals: Arc<watch::Sender<()>>,
}

fn read_file(path: &Path) -> Result<Option<Zeroizing<Vec<u8>>>> {
    if_found(fs::read(path).map(Zeroizing::new)).with_context(|| format!("cannot read {}", path.display()))
}

impl Blobs {
    /// `dir`: the state directory of the agent.
    pub(crate) fn new(dir: &Path) -> Self {
        Self::at(dir, Path::new(MEMORY))
    }

    fn at(dir: &Path, memory: &Path) -> Self {
        let (disk, memory) = (dir.to_owned(), memory.to_owned());
        let arrivals = Arc::new(watch::Sender::new(()));
        Self {
            disk,
            memory,
            key: Arc::new(Mutex::new(KeyFile::new(dir))),
            asking: Arc::default(),
            unnamed: Arc::default(),
            damaged: Arc::default(),
            new_damage: Arc::default(),
            unconfirmed: Arc::default(),
            arrivals,
        }
    }

    fn damaged(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.damaged.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn unnamed(&self) -> MutexGuard<'_, BTreeMap<String, Instant>> {
        self.unnamed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn config(&self, hash: &str) -> PathBuf {
        self.disk.join("configs").join(hash)
    }

    fn secret_path(&self, hash: &str) -> PathBuf {
        self.disk.join("secrets").join(hash)
    }

    fn key_file(&self) -> MutexGuard<'_, KeyFile> {
        self.key.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn key(&self) -> Result<Zeroizing<Vec<u8>>> {
        self.key_file().get()
    }

    /// Whether this node is a manager that cannot read its secrets until it is unlocked.
    pub(crate) fn is_locked(&self) -> bool {
        self.key_file().is_locked
    }

    /// Asks gossipd whether autolock is on, and whether it is locked, and seals or opens the key accordingly. Nothing changes while gossipd
    /// does not tell.
    ///
    /// # Errors
    /// The key cannot be read or written.
    pub(crate) async fn follow_lock(&self, client: &Client) -> Result<()> {
        // An old answer must not follow a new one.
        let _held = self.asking.lock().await;
        let Ok(told) = client.data_key().await else { return Ok(()) };
        let was_locked = self.is_locked();
        let done =
            self.key_file().follow(&told).context("the autolock setting cannot be applied to the key of the secrets");
        if was_locked && !told.locked {
            self.arrivals.send_replace(());
        }
        done
    }

    /// Does that each second, until the future is dropped.
    pub(crate) async fn keep_sealed(&self, client: &Client) -> ! {
        let (mut last_error, mut report) = (LastError::default(), Reporter::new(&[problem::Kind::Autolock]));
        loop {
            let done = self.follow_lock(client).await;
            last_error.record(&done);
            let remedy = "correct the cause of this error; the services agent tries again every second";
            let problem = done.err().map(|error| Problem::new(problem::Kind::Autolock, format!("{error:#}"), remedy));
            report.tell(client, Vec::from_iter(problem)).await;
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Stores a blob. `is_manager`: this node keeps secrets for the cluster.
    ///
    /// # Errors
    /// The blob cannot be written.
    pub(crate) fn write(&self, kind: Kind, is_manager: bool, blob: &[u8]) -> Result<()> {
        // A restore runs on another thread, and may write the same file.
        static WRITING: Mutex<()> = Mutex::new(());
        let _held = WRITING.lock().unwrap_or_else(PoisonError::into_inner);
        let hash = crypto::sha256(blob);
        match (kind, is_manager) {
            (Kind::Config, _) => write_file(&self.config(&hash), blob)?,
            (Kind::Secret, true) => write_file(&self.secret_path(&hash), &crypto::encrypt(&self.key()?, &hash, blob)?)?,
            (Kind::Secret, false) => {
                check_in_memory(&self.memory)?;
                write_file(&self.memory.join(&hash), blob)?;
            }
        }
        self.unnamed().remove(&hash);
        self.damaged().remove(&hash);
        self.arrivals.send_replace(());
        Ok(())
    }

    /// A blob that this node has.
    ///
    /// # Errors
    /// The blob cannot be read, or decrypted.
    pub(crate) fn read(&self, hash: &str) -> Result<Option<Zeroizing<Vec<u8>>>> {
        for path in [self.config(hash), self.memory.join(hash)] {
            if let Some(blob) = read_file(&path)? {
                return Ok(Some(blob));
            }
        }
        let encrypted = read_file(&self.secret_path(hash))?.filter(|_| !self.is_locked());
        let Some(encrypted) = encrypted else { return Ok(None) };
        let with_former = |error| {
            self.key_file().former().iter().find_map(|key| crypto::decrypt(key, hash, &encrypted).ok()).ok_or(error)
        };
        crypto::decrypt(&self.key()?, hash, &encrypted).or_else(with_former).map(Some)
    }

    /// Whether this node has a blob. A manager has to have its own copy of a secret.
    pub(crate) fn has(&self, kind: Kind, is_manager: bool, hash: &str) -> bool {
        let exists = match kind {
            Kind::Config => self.config(hash).exists(),
            Kind::Secret => self.secret_path(hash).exists() || !is_manager && self.memory.join(hash).exists(),
        };
        exists && !self.damaged().contains(hash)
    }

    /// A blob that this node can read, and that has its hash. Otherwise the node does not [have](Self::has) it, and asks for it again.
    fn intact(&self, hash: &str) -> Option<Zeroizing<Vec<u8>>> {
        let blob = self.read(hash).transpose()?.ok().filter(|blob| crypto::sha256(blob) == hash);
        if blob.is_none() && self.damaged().insert(hash.to_owned()) {
            self.new_damage.notify_one();
        }
        blob
    }

    /// Whether a blob is intact on the disk of this node.
    fn keeps(&self, kind: Kind, hash: &str) -> bool {
        self.has(kind, true, hash) && self.intact(hash).is_some()
    }

    /// The data of a document, when it has arrived.
    ///
    /// # Errors
    /// The blob has not arrived within the time limit.
    pub(crate) async fn wait_for(
        &self,
        what: &str,
        reference: &Reference,
        limit: Duration,
    ) -> Result<Zeroizing<Vec<u8>>> {
        let mut arrivals = self.arrivals.subscribe();
        let arrived = timeout(limit, async {
            loop {
                if let Some(blob) = self.intact(&reference.hash) {
                    return blob;
                }
                // The sender lives as long as `self`.
                let _ = arrivals.changed().await;
            }
        });
        arrived.await.ok().ok_or_else(|| NotArrived(what.to_owned()).into())
    }

    /// The files of all blobs, with their hashes.
    fn files(&self) -> Vec<(String, PathBuf)> {
        let places = [self.disk.join("configs"), self.disk.join("secrets"), self.memory.clone()];
        let files = places.iter().filter_map(|dir| fs::read_dir(dir).ok()).flatten().flatten();
        files.filter_map(|file| Some((file.file_name().to_str()?.to_owned(), file.path()))).collect()
    }

    /// Deletes the blobs that no document has named for a while. `is_wanted`: whether this node has to have a blob.
    pub(crate) fn forget(&self, is_wanted: impl Fn(&str) -> bool) {
        let mut files = self.files();
        // A locked manager may not know yet that it is a manager.
        files.retain(|(hash, path)| !self.is_locked() || *path != self.secret_path(hash));
        self.damaged().retain(|hash| files.iter().any(|(name, _)| name == hash));
        let mut unnamed = self.unnamed();
        unnamed.retain(|hash, _| !is_wanted(hash) && files.iter().any(|(name, _)| name == hash));
        for (hash, path) in files.iter().filter(|(hash, _)| !is_wanted(hash)) {
            if unnamed.entry(hash.clone()).or_insert_with(Instant::now).elapsed() >= KEPT_FOR
                && let Err(error) = fs::remove_file(path)
            {
                tracing::warn!("cannot delete {}: {error}", path.display());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    fn follow(blobs: &Blobs, sealed: bool, key: Option<u8>) {
        let mut told = gossipd::api::DataKey::default();
        (told.sealed, told.key) = (sealed, key.map(|byte| format!("{byte:02x}").repeat(32)));
        blobs.key_file().follow(&told).unwrap();
    }

    #[test]
    fn secret_whose_sealed_key_is_out_of_use_is_asked_for_and_readable_when_gossipd_has_its_key_again() {
        let dir = tempfile::tempdir().unwrap();
        let (blobs, hash) = (Blobs::at(dir.path(), &dir.path().join("memory")), crypto::sha256(b"first"));
        follow(&blobs, true, Some(1));
        blobs.write(Kind::Secret, true, b"first").unwrap();
        // A demotion, and the restore of another backup.
        for key in [None, Some(2)] {
            follow(&blobs, key.is_some(), key);
            assert!(blobs.intact(&hash).is_none() && !blobs.has(Kind::Secret, false, &hash));
        }
        follow(&blobs, true, Some(1));
        assert_eq!(blobs.intact(&hash).unwrap().as_slice(), b"first");
    }

    #[test]
    fn new_data_key_seals_the_key_again_and_opens_an_earlier_backup() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::at(dir.path(), &dir.path().join("memory"));
        follow(&blobs, true, Some(1));
        blobs.write(Kind::Secret, true, b"first").unwrap();
        let (earlier, mut told) = (fs::read(dir.path().join(key::SEALED)).unwrap(), gossipd::api::DataKey::default());
        (told.sealed, told.key, told.former) = (true, Some("03".repeat(32)), vec!["02".repeat(32), "01".repeat(32)]);
        blobs.key_file().follow(&told).unwrap();
        let key = blobs.key().unwrap();
        assert_eq!(blobs.key_file().open(&earlier).unwrap(), key);
        let stored = fs::read(dir.path().join(key::SEALED)).unwrap();
        assert!(crypto::decrypt(&[1; 32], key::SEALED, &stored).is_err());
        follow(&blobs, true, Some(3));
        assert_eq!(blobs.intact(&crypto::sha256(b"first")).unwrap().as_slice(), b"first");
    }

    #[test]
    fn open_key_on_a_locked_manager_is_an_error_until_it_is_sealed() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::at(dir.path(), &dir.path().join("memory"));
        blobs.write(Kind::Secret, true, b"first").unwrap();
        let mut locked = gossipd::api::DataKey::default();
        locked.locked = true;
        assert!(blobs.key_file().follow(&locked).unwrap_err().to_string().contains("gossipctl unlock"));
        follow(&blobs, true, Some(1));
        blobs.key_file().follow(&locked).unwrap();
    }

    #[test]
    fn key_that_an_earlier_agent_has_made_destroys_no_sealed_key() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::at(dir.path(), &dir.path().join("memory"));
        follow(&blobs, true, Some(1));
        blobs.write(Kind::Secret, true, b"first").unwrap();
        fs::write(dir.path().join(key::OPEN), [7; crypto::KEY_BYTES]).unwrap();
        follow(&blobs, false, Some(1));
        assert_eq!(blobs.intact(&crypto::sha256(b"first")).unwrap().as_slice(), b"first");
    }

    #[test]
    fn secret_of_a_manager_is_encrypted_on_its_disk() {
        let dir = tempfile::tempdir().unwrap();
        let blobs = Blobs::at(dir.path(), &dir.path().join("memory"));
        let (secret, config) = (b"a secret blob", b"a config blob");
        blobs.write(Kind::Secret, true, secret).unwrap();
        blobs.write(Kind::Config, false, config).unwrap();
        for blob in [&secret[..], config] {
            assert_eq!(blobs.read(&crypto::sha256(blob)).unwrap().unwrap().as_slice(), blob);
        }
        let hash = crypto::sha256(secret);
        assert!(blobs.has(Kind::Secret, true, &hash) && !blobs.has(Kind::Config, true, &hash));
        let stored = fs::read(dir.path().join("secrets").join(&hash)).unwrap();
        assert!(!stored.windows(6).any(|part| part == b"secret"));
        assert_eq!(blobs.read(&crypto::sha256(b"x")).unwrap(), None);
        fs::write(dir.path().join("secrets").join(&hash), b"damaged").unwrap();
        assert!(blobs.read(&hash).is_err());
    }

    #[test]
    fn reference_is_no_base64_and_reads_back() {
        let reference = Reference::of(b"blob");
        let shown = reference.to_string();
        assert_eq!(Reference::parse(&shown), Some(reference));
        assert!(base64::Engine::decode(&base64::engine::general_purpose::STANDARD, &shown).is_err());
        for data in ["", "aGVsbG8=", "sha256:xyz:3", "sha256:../../etc/passwd:3"] {
            assert_eq!(Reference::parse(data), None, "{data}");
        }
    }
}
