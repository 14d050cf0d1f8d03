//! Database for spec entries, this node's own tables, and leases: `store.redb` (redb) in the state directory.
//!
//! - An own table (attachments, or the endpoints of one network) is stored as its version history and its records.
//! - Every write is one transaction, and is synced before it returns.
//! - The database does not check what it stores: the protocol core verifies signatures and limits. It does so before a spec entry is
//!   stored. Each entry has an HMAC with a key of this node ([`SPEC_MACS`]), so that the next start need not verify the signature
//!   again. An entry that another version or another node has stored has none.
//!
//! # Other versions
//! The version before has to open what this one stores, and ignores tables and keys that it does not know. So a new kind of data gets
//! a new table ([`create_tables`]), the types of the others stay, and so does [`FORMAT`].

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use gossipd_core::driver::{InSlot, OwnEndpoint};
use gossipd_core::node::{LoadedSpec, StoredTable};
use gossipd_core::record::Version;
use gossipd_core::record::network::{EndpointId, NetworkId};
use gossipd_core::record::spec::Hlc;
use gossipd_core::wire::endpoint_delta::{Body, Delta, Key, Scope};
use gossipd_core::wire::private_key::PrivateKey;
use gossipd_core::wire::signed_spec::SignedSpec;
use redb::backends::FileBackend;
use redb::{ReadableDatabase as _, ReadableTable as _, Table, TableDefinition, TableHandle as _, WriteTransaction};
use ring::hmac;

use super::files::{Busy, StateError, open_no_link, zero_used_pages};
use crate::agent::metrics;
use crate::agent::mutex::lock;

pub(super) const FILE: &str = "store.redb";
/// The remedy for a damaged database, and what it costs.
const STORE_REMEDY: &str = "move it away and start gossipd again: this node's attachments and endpoints are lost with it and have to be made again, spec entries come back from the other members";
/// Page cache. Small, because the database is read only at the start.
const CACHE_BYTES: usize = 256 << 10;
/// How redb names a file of a format that only a later version of redb reads.
const LATER_FILE: &str = "Expected file format version";
/// Format of the database; another number is refused.
const FORMAT: u64 = 1;

const META: TableDefinition<'_, &str, u64> = TableDefinition::new("meta");
const SPECS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("specs");
/// HMAC-SHA-256 over slot and entry, of each spec entry.
const SPEC_MACS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("spec_macs");
/// Times of deletions that all members had ([`Hlc::bits`]), by slot. These slots have no entry.
const COLLECTED: TableDefinition<'_, u64, u64> = TableDefinition::new("collected_deletions");
/// The signed form of the latest of these deletions, by slot. 0.10.0 did not know this table, so a row may be outdated after a downgrade to it.
const PROOFS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("deletion_proofs");
/// The version history of each own table, by scope.
const HISTORIES: TableDefinition<'_, ScopeKey, &[u8]> = TableDefinition::new("histories");
/// The records of own tables.
const RECORDS: TableDefinition<'_, (ScopeKey, [u8; 16]), &[u8]> = TableDefinition::new("records");
/// Leased endpoints (network, endpoint), each with its grace time in milliseconds.
const LEASES: TableDefinition<'_, ([u8; 16], [u8; 16]), u64> = TableDefinition::new("leases");

/// `(0, 0)` for attachments, `(1, network id)` for the endpoints of a network.
type ScopeKey = (u8, [u8; 16]);

/// One change of the database.
#[derive(Debug, Clone)]
pub(crate) enum DatabaseWrite {
    /// Changes what is in the slot of a spec entry.
    Spec(u64, InSlot<Vec<u8>>),
    /// Applies a delta to an own table.
    Table {
        /// The changed records.
        delta: Arc<Delta>,
        /// The table's version history after the delta, oldest first.
        history: Vec<Version>,
    },
    /// Stores the grace time of a leased endpoint, or that the endpoint has no lease.
    Lease(OwnEndpoint, Option<Duration>),
}

/// The tables that a change of a slot writes. A transaction opens them once.
struct SpecTables<'a> {
    specs: Table<'a, u64, &'static [u8]>,
    macs: Table<'a, u64, &'static [u8]>,
    collected: Table<'a, u64, u64>,
    proofs: Table<'a, u64, &'static [u8]>,
}

impl<'a> SpecTables<'a> {
    fn open(transaction: &'a WriteTransaction) -> Result<Self, redb::Error> {
        Ok(Self {
            specs: transaction.open_table(SPECS)?,
            macs: transaction.open_table(SPEC_MACS)?,
            collected: transaction.open_table(COLLECTED)?,
            proofs: transaction.open_table(PROOFS)?,
        })
    }
}

/// The open database.
#[derive(Debug)]
pub(crate) struct Database {
    /// `None` after an error: redb does not recover from one, so the next use opens the file again.
    database: Mutex<Option<redb::Database>>,
    path: PathBuf,
    /// For [`SPEC_MACS`]; `None`: there is none, and no entry counts as verified.
    key: Option<hmac::Key>,
    /// The file was missing or empty when it was opened.
    pub is_new: bool,
    /// The error of the last write; `None` if it succeeded.
    write_error: Mutex<Option<String>>,
    busy: Busy,
}

impl Database {
    /// Opens the database in the state directory `dir`, which must be locked. Creates a missing one. `key` is this node's own.
    ///
    /// # Errors
    /// [`StateError`]; nothing was changed.
    pub(crate) fn open(dir: &Path, key: &PrivateKey) -> Result<Self, StateError> {
        let path = dir.join(FILE);
        let is_new = match fs::symlink_metadata(&path) {
            Ok(found) => found.is_file() && found.len() == 0,
            Err(error) => error.kind() == io::ErrorKind::NotFound,
        };
        let key = (!key.is_empty()).then(|| hmac::Key::new(hmac::HMAC_SHA256, key));
        let (database, write_error) = (Mutex::new(None), Mutex::default());
        let store = Self { database, path: path.clone(), key, is_new, write_error, busy: Busy::default() };
        let format = store.with("open", prepare)?;
        let reason = || format!("format {format}, this version reads format {FORMAT}");
        match format.cmp(&FORMAT) {
            Ordering::Less => Err(StateError::Damaged { path, reason: reason(), remedy: STORE_REMEDY }),
            Ordering::Equal => Ok(store),
            Ordering::Greater => Err(StateError::Later { path, reason: reason() }),
        }
    }

    /// Path of the database file.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The error of the last write; `None` if it succeeded or there was none.
    pub(crate) fn write_error(&self) -> Option<String> {
        lock(&self.write_error).clone()
    }

    /// How long the present write has waited, if the disk hangs.
    pub(super) fn stalled_for(&self) -> Option<Duration> {
        self.busy.stalled_for()
    }

    /// Reads the file as it is. All writes wait meanwhile: a copy that is made during one may not open.
    pub(super) fn read_file<T>(&self, read: impl FnOnce(File) -> io::Result<T>) -> io::Result<T> {
        let _held = lock(&self.database);
        read(open_no_link(&self.path, OpenOptions::new().read(true))?)
    }

    fn with<T>(
        &self,
        action: &'static str,
        work: impl FnOnce(&redb::Database) -> Result<T, redb::Error>,
    ) -> Result<T, StateError> {
        let mut slot = lock(&self.database);
        // Taken out, so that an error closes it. Put back after success.
        let opened = match slot.take() {
            Some(database) => Ok(database),
            // The file may be new.
            None => open_database(&self.path).and_then(|database| prepare(&database).map(|_| database)),
        };
        let done = opened.and_then(|database| work(&database).map(|value| (database, value)));
        match done {
            Ok((database, value)) => {
                *slot = Some(database);
                Ok(value)
            }
            Err(error) => Err(failed(action, &self.path, error)),
        }
    }

    /// All spec entries. Unreadable ones are skipped and logged.
    ///
    /// # Errors
    /// [`StateError`].
    pub(crate) fn specs(&self) -> Result<Vec<LoadedSpec>, StateError> {
        self.with("read", |database| {
            let read = database.begin_read()?;
            let (table, macs) = (read.open_table(SPECS)?, read.open_table(SPEC_MACS)?);
            // Both tables are in order of the slots. To look up each MAC would read every page many times.
            let mut macs = macs.iter()?.peekable();
            let mut out = Vec::new();
            for entry in table.iter()? {
                let (slot, bytes) = entry?;
                match SignedSpec::from_bytes(bytes.value()) {
                    Ok(signed) => {
                        let slot = slot.value();
                        while macs.next_if(|mac| mac.as_ref().is_ok_and(|(of, _)| of.value() < slot)).is_some() {}
                        let mac =
                            macs.next_if(|mac| mac.as_ref().is_ok_and(|(of, _)| of.value() == slot)).transpose()?;
                        let is_verified = mac.is_some_and(|(_, mac)| self.is_own(slot, bytes.value(), mac.value()));
                        out.push(LoadedSpec { signed, is_verified });
                    }
                    Err(error) => tracing::warn!(slot = slot.value(), %error, "skipping an unreadable spec entry"),
                }
            }
            Ok(out)
        })
    }

    /// The times of collected deletions, by slot.
    ///
    /// # Errors
    /// [`StateError`].
    pub(crate) fn collected(&self) -> Result<Vec<(u64, Hlc)>, StateError> {
        self.with("read", |database| {
            let mut out = Vec::new();
            for entry in database.begin_read()?.open_table(COLLECTED)?.iter()? {
                let (slot, at) = entry?;
                out.push((slot.value(), Hlc::from_bits(at.value())));
            }
            Ok(out)
        })
    }

    /// The signed form of collected deletions. Unreadable ones are skipped.
    ///
    /// # Errors
    /// [`StateError`].
    pub(crate) fn proofs(&self) -> Result<Vec<SignedSpec>, StateError> {
        self.with("read", |database| {
            let mut out = Vec::new();
            for entry in database.begin_read()?.open_table(PROOFS)?.iter()? {
                out.extend(SignedSpec::from_bytes(entry?.1.value()).ok());
            }
            Ok(out)
        })
    }

    /// Whether this node has stored the entry in the slot.
    fn is_own(&self, slot: u64, entry: &[u8], mac: &[u8]) -> bool {
        let text = [&slot.to_be_bytes(), entry].concat();
        self.key.as_ref().is_some_and(|key| hmac::verify(key, &text, mac).is_ok())
    }

    fn store_spec(&self, tables: &mut SpecTables<'_>, slot: u64, new: &InSlot<Vec<u8>>) -> Result<(), redb::Error> {
        let SpecTables { specs, macs, collected, proofs } = tables;
        if let InSlot::Entry(entry) = new {
            specs.insert(slot, entry.as_slice())?;
            if let Some(key) = &self.key {
                let mac = hmac::sign(key, &[&slot.to_be_bytes(), entry.as_slice()].concat());
                macs.insert(slot, mac.as_ref())?;
            }
        } else {
            specs.remove(slot)?;
            macs.remove(slot)?;
        }
        match new {
            InSlot::Deleted(at) | InSlot::Proven(at, _) => collected.insert(slot, at.bits())?,
            InSlot::Entry(_) | InSlot::Nothing => collected.remove(slot)?,
        };
        match new {
            InSlot::Proven(_, proof) => proofs.insert(slot, proof.as_slice())?,
            InSlot::Entry(_) | InSlot::Deleted(_) | InSlot::Nothing => proofs.remove(slot)?,
        };
        Ok(())
    }

    /// Runs `work` in one transaction, and remembers its error.
    fn commit(&self, work: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>) -> Result<(), StateError> {
        let outcome = self.with("write", |database| {
            self.busy.during(|| {
                let transaction = database.begin_write()?;
                work(&transaction)?;
                Ok(metrics::disk_sync(|| transaction.commit())?)
            })
        });
        *lock(&self.write_error) = outcome.as_ref().err().map(ToString::to_string);
        outcome
    }

    /// Does all writes in one transaction. Without writes it still commits, to test whether the disk accepts a write.
    ///
    /// # Errors
    /// [`StateError`]; nothing was changed.
    pub(crate) fn write(&self, writes: &[DatabaseWrite]) -> Result<(), StateError> {
        self.commit(|transaction| {
            if writes.is_empty() {
                transaction.open_table(META)?.insert("format", FORMAT)?;
            }
            let mut spec_tables = None;
            for write in writes {
                match write {
                    DatabaseWrite::Spec(slot, new) => {
                        let tables = match &mut spec_tables {
                            Some(tables) => tables,
                            None => spec_tables.insert(SpecTables::open(transaction)?),
                        };
                        self.store_spec(tables, *slot, new)?;
                    }
                    DatabaseWrite::Table { delta, history } => store_delta(transaction, delta, history)?,
                    DatabaseWrite::Lease(endpoint, grace) => store_lease(transaction, *endpoint, *grace)?,
                }
            }
            Ok(())
        })
    }

    /// Deletes all data. For a node that leaves its cluster. The database gets a new file, as free pages keep what they contained.
    ///
    /// # Errors
    /// [`StateError`]; the data may still be on the disk.
    pub(crate) fn clear(&self) -> Result<(), StateError> {
        let mut database = lock(&self.database);
        *database = None;
        let replace = || -> Result<(), redb::Error> {
            let former = open_no_link(&self.path, OpenOptions::new().read(true).write(true))?;
            // After a crash, a file of zeros or a half-made file would count as damaged. So neither has the name of the database.
            fs::remove_file(&self.path)?;
            self.path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())?;
            zero_used_pages(&former)?;
            // That frees its blocks for the new file.
            drop(former);

            let new = self.path.with_extension("new");
            // A crash may have left one.
            let _ = fs::remove_file(&new);
            prepare(&open_database(&new)?)?;
            Ok(fs::rename(&new, &self.path)?)
        };
        let outcome = replace().map_err(|error| failed("replace", &self.path, error));
        *lock(&self.write_error) = outcome.as_ref().err().map(ToString::to_string);
        outcome
    }

    /// This node's own tables, the attachments first.
    ///
    /// # Errors
    /// [`StateError`].
    pub(crate) fn tables(&self) -> Result<Vec<StoredTable>, StateError> {
        self.with("read", |database| {
            let read = database.begin_read()?;
            let (histories, all_records) = (read.open_table(HISTORIES)?, read.open_table(RECORDS)?);
            let mut out = Vec::new();
            for entry in histories.iter()? {
                let (key, versions) = entry?;
                let history = versions.value().as_chunks().0.iter().filter_map(read_version).collect();
                let mut records = Vec::new();
                for record in all_records.range((key.value(), [0; 16])..=(key.value(), [u8::MAX; 16]))? {
                    let (key, body) = record?;
                    records.push((Key::from_bytes(key.value().1), Body::from_bytes(body.value())));
                }
                out.push(StoredTable { scope: scope_of(key.value()), history, records });
            }
            Ok(out)
        })
    }

    /// All leased endpoints, with their grace times.
    ///
    /// # Errors
    /// [`StateError`].
    pub(crate) fn leases(&self) -> Result<BTreeMap<OwnEndpoint, Duration>, StateError> {
        self.with("read", |database| {
            let mut out = BTreeMap::new();
            for entry in database.begin_read()?.open_table(LEASES)?.iter()? {
                let (key, grace_ms) = entry?;
                let (network, id) = key.value();
                out.insert(
                    (NetworkId::from_bytes(network), EndpointId::from_bytes(id)),
                    Duration::from_millis(grace_ms.value()),
                );
            }
            Ok(out)
        })
    }
}

fn store_lease(
    transaction: &WriteTransaction,
    (network, id): OwnEndpoint,
    grace: Option<Duration>,
) -> Result<(), redb::Error> {
    let mut leases = transaction.open_table(LEASES)?;
    let key = (*network.as_bytes(), *id.as_bytes());
    match grace {
        Some(grace) => leases.insert(key, u64::try_from(grace.as_millis()).unwrap_or(u64::MAX))?,
        None => leases.remove(key)?,
    };
    Ok(())
}

/// Opens the database file; creates it if it is missing or empty. The integrity check reads all of it: without the
/// check redb may panic later on a damaged file.
fn open_database(path: &Path) -> Result<redb::Database, redb::Error> {
    let mut options = OpenOptions::new();
    let file = open_no_link(path, options.read(true).write(true).create(true).mode(0o600))?;
    // An existing file may have another mode.
    file.set_permissions(Permissions::from_mode(0o600))?;
    let mut builder = redb::Database::builder();
    builder.set_cache_size(CACHE_BYTES).set_check_integrity_on_open(true);
    Ok(builder.create_with_backend(FileBackend::new(file))?)
}

const fn scope_key(scope: Scope) -> ScopeKey {
    match scope {
        Scope::Attachments => (0, [0; 16]),
        Scope::Network(network) => (1, *network.as_bytes()),
    }
}

const fn scope_of(key: ScopeKey) -> Scope {
    match key {
        (0, _) => Scope::Attachments,
        (_, network) => Scope::Network(NetworkId::from_bytes(network)),
    }
}

fn read_version(bytes: &[u8; 16]) -> Option<Version> {
    let (generation, seq) = bytes.split_first_chunk()?;
    Some(Version { generation: u64::from_be_bytes(*generation), seq: u64::from_be_bytes(*seq.first_chunk()?) })
}

/// Applies a delta to an own table. A network that the delta removes from the attachments loses its table too.
fn store_delta(transaction: &WriteTransaction, delta: &Delta, history: &[Version]) -> Result<(), redb::Error> {
    let scope = scope_key(delta.scope);
    let versions: Vec<u8> = history
        .iter()
        .flat_map(|version| [version.generation.to_be_bytes(), version.seq.to_be_bytes()])
        .flatten()
        .collect();
    let mut histories = transaction.open_table(HISTORIES)?;
    let mut records = transaction.open_table(RECORDS)?;
    let all_of = |scope| (scope, [0; 16])..=(scope, [u8::MAX; 16]);
    let mut attached_before = Vec::new();
    if delta.scope == Scope::Attachments {
        for record in records.range(all_of(scope))? {
            attached_before.push(record?.0.value().1);
        }
    }
    if delta.is_snapshot() {
        records.retain_in(all_of(scope), |_, _| false)?;
    }
    histories.insert(scope, versions.as_slice())?;
    for change in &delta.changes {
        let key = (scope, *change.key.as_bytes());
        match &change.body {
            Some(body) => drop(records.insert(key, body.as_bytes())?),
            None => drop(records.remove(key)?),
        }
    }
    for network in attached_before {
        if records.get((scope, network))?.is_none() {
            let detached = (1, network);
            histories.remove(detached)?;
            records.retain_in(all_of(detached), |_, _| false)?;
        }
    }
    Ok(())
}

/// Creates the tables that are missing.
fn create_tables(transaction: &WriteTransaction) -> Result<(), redb::Error> {
    transaction.open_table(META)?.insert("format", FORMAT)?;
    transaction.open_table(SPECS)?;
    transaction.open_table(SPEC_MACS)?;
    transaction.open_table(COLLECTED)?;
    transaction.open_table(PROOFS)?;
    transaction.open_table(HISTORIES)?;
    transaction.open_table(RECORDS)?;
    transaction.open_table(LEASES)?;
    Ok(())
}

/// Returns the format of the database. Creates all tables of a new one, and those that the version before did not have.
fn prepare(database: &redb::Database) -> Result<u64, redb::Error> {
    let read = database.begin_read()?;
    let found: Vec<_> = read.list_tables()?.map(|table| table.name().to_owned()).collect();
    let has = |name: &str| found.iter().any(|table| table == name);
    let format = if has(META.name()) {
        read.open_table(META)?.get("format")?.map_or(0, |format| format.value())
    } else {
        FORMAT
    };
    drop(read);
    let (specs, tables) = ([SPECS.name(), SPEC_MACS.name(), COLLECTED.name()], [HISTORIES.name(), RECORDS.name()]);
    let mut tables = [META.name(), LEASES.name(), PROOFS.name()].into_iter().chain(specs).chain(tables);
    if format == FORMAT && !tables.all(has) {
        let write = database.begin_write()?;
        create_tables(&write)?;
        write.commit()?;
    }
    Ok(format)
}

fn failed(action: &'static str, path: &Path, error: redb::Error) -> StateError {
    let path = path.to_owned();
    match error {
        // The file is damaged, not the disk.
        redb::Error::Io(source)
            if matches!(source.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) =>
        {
            StateError::Damaged { path, reason: source.to_string(), remedy: STORE_REMEDY }
        }
        redb::Error::Io(source) => StateError::Io { action, path, source },
        redb::Error::DatabaseAlreadyOpen | redb::Error::LockProtocolMismatch => StateError::InUse(path),
        redb::Error::Corrupted(reason) if reason.starts_with(LATER_FILE) => StateError::Later { path, reason },
        // Only another version has tables of other types.
        error @ (redb::Error::TableTypeMismatch { .. }
        | redb::Error::TypeDefinitionChanged { .. }
        | redb::Error::TableIsMultimap(_)) => StateError::Later { path, reason: error.to_string() },
        other => StateError::Damaged { path, reason: other.to_string(), remedy: STORE_REMEDY },
    }
}

#[cfg(test)]
mod tests {
    use gossipd_core::ca::{Authority, CERT_EXPIRY_DEFAULT, NodeKey};
    use gossipd_core::record::spec::{SpecEntry, SpecValue, Subject, Timestamp};
    use gossipd_core::record::{ClusterId, NodeId, Role};
    use gossipd_core::wire::certificate::Credential;

    use super::*;

    fn signed(n: u8) -> SignedSpec {
        let id = NodeId::from_bytes([n; 16]);
        let cluster = ClusterId::from_bytes([1; 16]);
        let timestamp = Timestamp { at: Hlc::from_ms(1_700_000_000_000), signer: id };
        let value = SpecValue::Role(Role::Manager);
        let spec = SpecEntry { subject: Subject::Node(id), value, reason: None, deadline_ms: None, timestamp };
        let now = std::time::SystemTime::UNIX_EPOCH + Duration::from_millis(1_700_000_000_000);
        let (_, _, authority) = Authority::create(cluster, NodeKey::from_seed(&[1; 32]).unwrap(), now).unwrap();
        let key = NodeKey::from_seed(&[2; 32]).unwrap();
        let public = key.public();
        let issued = authority.issue(id, Role::Manager, public, CERT_EXPIRY_DEFAULT, now, timestamp.at).unwrap();
        let credential = Credential::new(&issued.certificate, key.der()).unwrap();
        SignedSpec::sign(&spec, cluster, &credential)
    }

    fn key() -> PrivateKey {
        vec![7; 32].into()
    }

    fn open(dir: &Path) -> Result<Database, StateError> {
        Database::open(dir, &key())
    }

    #[test]
    fn writes_survive_reopening() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path()).unwrap();
        assert!(store.specs().unwrap().is_empty());
        let write = |slot, n| DatabaseWrite::Spec(slot, InSlot::Entry(signed(n).to_bytes()));
        store.write(&[write(1, 1), write(2, 2), write(u64::MAX, 3)]).unwrap();
        store.write(&[DatabaseWrite::Spec(2, InSlot::Nothing), write(1, 4)]).unwrap();
        drop(store);
        let store = open(dir.path()).unwrap();
        let own = |n| LoadedSpec { signed: signed(n), is_verified: true };
        assert_eq!(store.specs().unwrap(), [own(4), own(3)]);
        let at = Hlc::from_ms(1);
        let proven = |slot, n| DatabaseWrite::Spec(slot, InSlot::Proven(at, signed(n).to_bytes()));
        store.write(&[proven(1, 5), proven(2, 6), proven(3, 7)]).unwrap();
        store.write(&[DatabaseWrite::Spec(2, InSlot::Deleted(at)), write(3, 8)]).unwrap();
        assert_eq!((store.proofs().unwrap(), store.collected().unwrap()), (vec![signed(5)], vec![(1, at), (2, at)]));
        store.clear().unwrap();
        assert!(store.specs().unwrap().is_empty());
    }

    #[test]
    fn entry_counts_as_verified_only_if_this_node_has_stored_it_there() {
        let dir = tempfile::tempdir().unwrap();
        let entry = |slot, n| DatabaseWrite::Spec(slot, InSlot::Entry(signed(n).to_bytes()));
        open(dir.path()).unwrap().write(&[entry(1, 1), entry(2, 2), entry(3, 3)]).unwrap();
        let verified = |key: &PrivateKey| {
            let specs = Database::open(dir.path(), key).unwrap().specs().unwrap();
            specs.iter().map(|spec| spec.is_verified).collect::<Vec<_>>()
        };
        assert_eq!(verified(&key()), [true; 3]);
        for other in [vec![8; 32], Vec::new()] {
            assert_eq!(verified(&other.into()), [false; 3], "the key of another node, or none");
        }
        // 0.1.0 writes only the first table.
        let old = open_database(&dir.path().join(FILE)).unwrap();
        let write = old.begin_write().unwrap();
        write.open_table(SPECS).unwrap().insert(1, signed(2).to_bytes().as_slice()).unwrap();
        write.open_table(SPECS).unwrap().insert(3, signed(4).to_bytes().as_slice()).unwrap();
        write.commit().unwrap();
        drop(old);
        assert_eq!(verified(&key()), [false, true, false]);
    }

    /// The content of a database file with some spec entries.
    fn filled(dir: &Path) -> Vec<u8> {
        let store = open(dir).unwrap();
        for n in 1..=60 {
            store.write(&[DatabaseWrite::Spec(u64::from(n), InSlot::Entry(signed(n).to_bytes()))]).unwrap();
        }
        drop(store);
        fs::read(dir.join(FILE)).unwrap()
    }

    /// Opens and reads a database; returns the error.
    fn read_all(dir: &Path) -> Option<StateError> {
        let read = || -> Result<(), StateError> {
            let store = open(dir)?;
            store.specs()?;
            store.tables()?;
            store.leases()?;
            store.write(&[])
        };
        read().err()
    }

    #[test]
    fn truncated_or_foreign_file_is_reported_as_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let good = filled(dir.path());
        let path = dir.path().join(FILE);
        let lengths = [1, 63, 64, 319, 320, 4_095, 4_096, 8_192, good.len() / 2, good.len() - 4_096, good.len() - 1];
        let cut = lengths.into_iter().map(|length| good[..length].to_vec());
        for bad in cut.chain([b"not a database".to_vec(), vec![0; 100_000], vec![0xff; 100_000]]) {
            fs::write(&path, &bad).unwrap();
            let error = read_all(dir.path()).unwrap_or_else(|| panic!("{} bytes were taken", bad.len()));
            assert!(matches!(error, StateError::Damaged { .. }), "{} bytes: {error:?}", bad.len());
            let text = error.to_string();
            assert!(text.contains("store.redb") && text.contains("move it away"), "{text}");
        }
        fs::write(&path, &good).unwrap();
        assert!(read_all(dir.path()).is_none());
    }

    #[test]
    fn overwritten_pages_never_cause_a_panic() {
        let dir = tempfile::tempdir().unwrap();
        let good = filled(dir.path());
        let mut damaged = 0;
        for at in (0..good.len()).step_by(4_096 / 4) {
            let mut bad = good.clone();
            bad[at..].iter_mut().take(64).for_each(|byte| *byte = !*byte);
            fs::write(dir.path().join(FILE), &bad).unwrap();
            match read_all(dir.path()) {
                None => {}
                Some(StateError::Damaged { .. }) => damaged += 1,
                Some(other) => panic!("at {at}: {other:?}"),
            }
        }
        assert!(damaged > 0);
    }

    #[test]
    fn table_that_the_version_before_did_not_have_is_created() {
        let dir = tempfile::tempdir().unwrap();
        filled(dir.path());
        let old = open_database(&dir.path().join(FILE)).unwrap();
        let write = old.begin_write().unwrap();
        assert!(write.delete_table(LEASES).unwrap());
        write.commit().unwrap();
        drop(old);
        assert!(read_all(dir.path()).is_none());
        assert_eq!(open(dir.path()).unwrap().specs().unwrap().len(), 60);
    }

    #[test]
    fn tables_of_a_later_version_stay_until_the_node_leaves() {
        const NEW: TableDefinition<'_, u64, u64> = TableDefinition::new("new");
        let dir = tempfile::tempdir().unwrap();
        filled(dir.path());
        let later = open_database(&dir.path().join(FILE)).unwrap();
        let write = later.begin_write().unwrap();
        write.open_table(NEW).unwrap().insert(1, 2).unwrap();
        write.open_table(META).unwrap().insert("new", 3).unwrap();
        write.commit().unwrap();
        drop(later);
        assert!(read_all(dir.path()).is_none());
        let new = |database: &redb::Database| {
            let read = database.begin_read().unwrap();
            read.open_table(NEW).ok().and_then(|table| table.get(1).unwrap().map(|value| value.value()))
        };
        let store = open(dir.path()).unwrap();
        assert_eq!(store.with("read", |database| Ok(new(database))).unwrap(), Some(2));
        store.clear().unwrap();
        assert_eq!(store.with("read", |database| Ok(new(database))).unwrap(), None);
        assert!(store.specs().unwrap().is_empty() && store.tables().unwrap().is_empty());
    }

    #[test]
    fn file_that_only_a_later_version_reads_is_not_called_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let good = filled(dir.path());
        let path = dir.path().join(FILE);
        let change = |change: &dyn Fn(&WriteTransaction)| {
            let database = open_database(&path).unwrap();
            let write = database.begin_write().unwrap();
            change(&write);
            write.commit().unwrap();
        };
        let check = |what: &str| {
            let error = read_all(dir.path()).unwrap();
            assert!(matches!(error, StateError::Later { .. }), "{what}: {error:?}");
            assert!(error.to_string().contains("install that version"), "{error}");
            fs::write(&path, &good).unwrap();
        };
        change(&|write| drop(write.open_table(META).unwrap().insert("format", FORMAT + 1).unwrap()));
        check("another format");
        change(&|write| {
            write.delete_table(SPECS).unwrap();
            write.open_table(TableDefinition::<'_, &str, u64>::new(SPECS.name())).unwrap();
        });
        check("a table of another type");
        // redb has its own number in front of each of the two transactions.
        let mut later = good.clone();
        (later[64], later[192]) = (4, 4);
        fs::write(&path, later).unwrap();
        check("a file of a later redb");
    }

    #[test]
    fn missing_or_empty_file_is_new() {
        let dir = tempfile::tempdir().unwrap();
        let is_new = || open(dir.path()).unwrap().is_new;
        assert_eq!([is_new(), is_new()], [true, false]);
        fs::write(dir.path().join(FILE), b"").unwrap();
        assert_eq!([is_new(), is_new()], [true, false]);
    }

    #[test]
    fn proof_of_a_deletion_of_a_released_version_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let recorded = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/0.11.0/third/manager");
        testkit::released::recorded::copy_folder(recorded.as_ref(), dir.path());
        let proofs = open(dir.path()).unwrap().proofs().unwrap();
        let entries = Vec::from_iter(proofs.iter().map(|proof| format!("{:?}", proof.entry().unwrap())));
        assert!(entries.iter().any(|entry| entry.contains("\"deleted\"")), "{entries:?}");
    }
}
