//! The state directory: everything that must survive a restart.
//!
//! ```text
//! lock           locked (flock) by the daemon that uses the directory
//! node.json      node id, generation, and the key for checksums in the database
//! cluster.json   membership: CA, certificate, keys; on managers also the CA key and join tokens. A node with this file
//!                is a member
//! contacts.json  addresses of other members, and the members as they were last known
//! metadata.json  metadata that local programs attach to this node
//! outages.json   services that are down or gone (see `outages`); not in backups
//! listened.json  registered ports on which a server has listened (see `listened`); not in backups
//! store.redb     spec entries, and this node's own endpoints (see `database`)
//! history/       what this node has seen (see `history::files`); not in backups, and it stays after a leave
//! services.tar   only after a restore: the secrets and large configs of the backup, until the services agent has stored them
//! ```
//! Every file except `store.redb` is replaced as a whole: written under another name, synced, renamed, and the
//! directory synced. After a crash or with a full disk it has the old content or the new one. Files have mode 0600, the
//! directory has 0700 and belongs to the daemon's user. Symbolic links in it are refused.
//!
//! # Other versions
//! The version before has to start with what this one stores. So [`FORMAT`] stays, and a new field
//! - has a default (`serde(default)`), and no new word goes into an old field;
//! - is at the top level of its file, or in `manager`: there, the version before keeps it when it writes the file again
//!   ([`Unknown`]);
//! - is never in `options`, which 0.1.0 refuses to read. A new option of `init` or `join` gets a field of [`StoredCluster`].

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gossipd_client::api::{NodeOptions, boot_id};
use gossipd_core::ca::random;
use gossipd_core::node::KnownMember;
use gossipd_core::record::spec::{Hlc, SpecKey};
use gossipd_core::record::{ClusterId, NodeId, Role};
use gossipd_core::wire::codec::{self, RECORD_LIMIT};
use gossipd_core::wire::join_rpc::TokenRecord;
use gossipd_core::wire::private_key::PrivateKey;
use gossipd_core::wire::signed_meta::SignedMeta;
use nix::sys::statvfs::{FsFlags, statvfs};
use nix::unistd::geteuid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::backup;
use super::database::Database;
use super::files::{StateError, fill_with_zeros, lock_file, open_no_link};
use super::listened::Listened;
use super::outages::Outages;
use crate::agent::metrics;
use crate::agent::net::addresses::InterfaceAddr;

const NODE_FILE: &str = "node.json";
const CLUSTER_FILE: &str = "cluster.json";
const CONTACTS_FILE: &str = "contacts.json";
const APPLIER_FILE: &str = "applier";
const METADATA_FILE: &str = "metadata.json";
const OUTAGES_FILE: &str = "outages.json";
const LISTENED_FILE: &str = "listened.json";
const LOCK_FILE: &str = "lock";
/// The files of a backup, without the database.
const FILES: [&str; 5] = [NODE_FILE, CLUSTER_FILE, CONTACTS_FILE, METADATA_FILE, APPLIER_FILE];
/// Format of each file; another number is refused.
const FORMAT: u32 = 1;
/// Memory reserved for the content of a file. A file with private keys is smaller, so its buffer does not move and leaves no
/// copy behind.
pub(crate) const FILE_BYTES: usize = 64 * 1024;
/// The remedy for a damaged file that a start needs.
const FILE_REMEDY: &str = "restore it from a backup, or remove it and join again";

/// Fields that a later version has stored. They are written again as they are.
pub(crate) type Unknown = serde_json::Map<String, serde_json::Value>;

/// Private keys in hexadecimal. All copies of the text are overwritten, too.
mod hex_key {
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};
    use zeroize::Zeroizing;

    use super::PrivateKey;

    pub(super) fn serialize<S: Serializer>(key: &PrivateKey, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&Zeroizing::new(hex::encode(&**key)))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<PrivateKey, D::Error> {
        let text = Zeroizing::new(String::deserialize(deserializer)?);
        hex::decode(&*text).map(PrivateKey::from).map_err(D::Error::custom)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct NodeFile {
    format: u32,
    id: NodeId,
    generation: u64,
    /// See [`Database`]. A new one is stored with the next generation.
    #[serde(default = "new_key", with = "hex_key")]
    database_key: PrivateKey,
    /// With the id that it is about: the version before keeps the field when it takes a new id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    mark: Option<(NodeId, Mark)>,
    /// When the group that has admitted this node was founded, as long as that group is alone. With the id that it is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    alone_since_ms: Option<(NodeId, u64)>,
    /// The fingerprint of the token that this machine had when the node with this id was removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    removed_token: Option<(NodeId, String)>,
    /// The node with this id has left, and does not join by itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    stays_out: Option<NodeId>,
    /// The boot of the machine in which the stored endpoints got their health.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    boot: Option<String>,
    /// The names of the programs that report what they have applied, without the services agent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    appliers: Vec<String>,
    #[serde(flatten)]
    unknown: Unknown,
}

/// How the present or last membership has begun or ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Mark {
    /// This node has issued its own certificate with a founder's token, and its group is alone.
    LoneFounder,
    /// The same, after the group has met most of its seeds, or an older cluster.
    Founder,
    /// An operator has removed this node while the CA with this tag was in use.
    Removed(u32),
    /// A mark of a later version.
    #[serde(other)]
    Other,
}

/// Without random numbers, the key is empty, and no entry of the database counts as verified.
fn new_key() -> PrivateKey {
    random::<32>().map(Vec::from).unwrap_or_default().into()
}

pub(crate) fn no_key() -> PrivateKey {
    Vec::new().into()
}

/// A file that is about to be replaced.
pub(crate) struct Former(io::Result<File>);

impl Former {
    /// Overwrites its blocks, after it has been replaced.
    pub(crate) fn overwrite(self) {
        if let Err(error) = self.0.and_then(fill_with_zeros) {
            tracing::warn!(%error, "the former file with the private keys is not overwritten on the disk");
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct ContactsFile {
    format: u32,
    contacts: Vec<SocketAddr>,
    members: Vec<StoredMember>,
    /// The members were known. Otherwise an empty list only means that this node has not synced yet.
    #[serde(default)]
    is_complete: bool,
    #[serde(flatten)]
    unknown: Unknown,
}

/// A member as this node last knew it.
#[derive(Debug, Serialize, Deserialize)]
struct StoredMember {
    down_since_ms: Option<u64>,
    /// Until when this node knew it to be alive. Files of gossipd 0.9.0 and earlier lack it.
    #[serde(default)]
    alive_ms: Option<u64>,
    /// Its signed node metadata, as in messages between nodes.
    #[serde(with = "hex")]
    meta: Vec<u8>,
}

impl From<KnownMember> for StoredMember {
    fn from(KnownMember { meta, down_since_ms, alive_ms }: KnownMember) -> Self {
        Self { down_since_ms, alive_ms, meta: codec::encode(&meta) }
    }
}

impl StoredMember {
    /// `written_ms`: the date of the file, for the files of earlier versions.
    fn known(self, written_ms: Option<u64>) -> Option<KnownMember> {
        let Self { down_since_ms, alive_ms, meta } = self;
        let meta = codec::decode::<SignedMeta, RECORD_LIMIT>("stored member", &meta).ok()?;
        Some(KnownMember { meta, down_since_ms, alive_ms: alive_ms.or(down_since_ms).or(written_ms) })
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct MetadataFile {
    format: u32,
    metadata: BTreeMap<String, String>,
    #[serde(flatten)]
    unknown: Unknown,
}

#[derive(Debug, Serialize, Deserialize)]
struct OutagesFile {
    format: u32,
    /// The id of this node in the membership that the file is about.
    node: NodeId,
    #[serde(flatten)]
    outages: Outages,
}

#[derive(Debug, Serialize, Deserialize)]
struct ListenedFile {
    format: u32,
    listened: Vec<Listened>,
}

/// The options of `init` or `join`, as typed. Frozen: see the module's header.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StoredOptions {
    #[serde(skip_serializing_if = "Option::is_none")]
    listen_addr: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    advertise_addr: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data_path_addr: Option<String>,
    /// A text, so that a later version's word does no harm.
    #[serde(skip_serializing_if = "Option::is_none")]
    availability: Option<String>,
    #[serde(flatten)]
    unknown: Unknown,
}

impl From<NodeOptions> for StoredOptions {
    fn from(options: NodeOptions) -> Self {
        // Another option belongs into a field of `StoredCluster`, not here.
        let NodeOptions { listen_addr, advertise_addr, data_path_addr, availability } = options;
        let availability = availability.map(|word| word.to_string());
        Self { listen_addr, advertise_addr, data_path_addr, availability, unknown: Unknown::new() }
    }
}

impl StoredOptions {
    /// The options that this version knows.
    pub(crate) fn known(&self) -> NodeOptions {
        let Self { listen_addr, advertise_addr, data_path_addr, availability, unknown: _ } = self.clone();
        let availability = availability.and_then(|word| word.parse().ok());
        NodeOptions { listen_addr, advertise_addr, data_path_addr, availability }
    }
}

/// A trusted CA.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredAnchor {
    /// DER.
    #[serde(with = "hex")]
    pub certificate: Vec<u8>,
}

/// A CA with its private key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredCa {
    /// DER.
    #[serde(with = "hex")]
    pub certificate: Vec<u8>,
    /// Its private key.
    #[serde(with = "hex_key")]
    pub key: PrivateKey,
}

/// During a CA rotation: this node's certificate of the new CA, not in use yet.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredReserve {
    /// The CA's certificate, DER.
    #[serde(with = "hex")]
    pub ca_certificate: Vec<u8>,
    /// This node's certificate, DER.
    #[serde(with = "hex")]
    pub certificate: Vec<u8>,
    /// Its private key.
    #[serde(with = "hex_key")]
    pub private_key: PrivateKey,
    /// When it was issued, in milliseconds since the Unix epoch.
    pub issued_at_ms: u64,
    /// End of its validity, in milliseconds since the Unix epoch.
    pub expires_at_ms: u64,
}

/// What was lost when a manager was restored from a backup, for operators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredRestore {
    /// The tag of the CA that the backup has.
    pub ca: u32,
    /// The settings that were made after the backup.
    pub lost: Vec<LostSetting>,
}

/// A setting that was lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LostSetting {
    /// Its key.
    pub key: SpecKey,
    /// When it was made.
    pub at: Hlc,
    /// The setting in words.
    pub text: String,
}

/// Secrets that only managers store.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredManager {
    /// The CAs whose private keys this manager has.
    pub cas: Vec<StoredCa>,
    /// The join tokens.
    pub tokens: Vec<TokenRecord>,
    /// Validity of the certificates that it issues, in seconds.
    pub cert_expiry_s: u64,
    /// The tag of the CA that was in use when this manager was backed up last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_ca: Option<u32>,
    /// Set if this manager was restored from a backup that was older than the CA of the other nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<StoredRestore>,
    /// What programs of this manager seal their data with. Empty until autolock is on for the first time.
    #[serde(default = "no_key", with = "hex_key", skip_serializing_if = "<[u8]>::is_empty")]
    pub data_key: PrivateKey,
    /// The data keys before it, one after the other, the latest first.
    #[serde(default = "no_key", with = "hex_key", skip_serializing_if = "<[u8]>::is_empty")]
    pub former_data_keys: PrivateKey,
    /// See [`Unknown`].
    #[serde(flatten)]
    pub unknown: Unknown,
}

/// Membership of a cluster: everything that a restart needs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredCluster {
    /// Format of this file.
    pub format: u32,
    /// The cluster.
    pub cluster_id: ClusterId,
    /// This node's role.
    pub role: Role,
    /// When it joined, in milliseconds since the Unix epoch.
    pub joined_at_ms: u64,
    /// The options of `init` or `join`, as typed: an interface may have another address at the next start.
    pub options: StoredOptions,
    /// The advertised address that the daemon chose, if the operator named none.
    pub chosen_addr: Option<InterfaceAddr>,
    /// The trusted CAs, oldest first. One, except during a CA rotation.
    pub trusted: Vec<StoredAnchor>,
    /// During a CA rotation: this node's certificate of the new CA.
    pub reserve: Option<StoredReserve>,
    /// The certificate of the CA that issued this node's certificate, DER.
    #[serde(with = "hex")]
    pub ca_certificate: Vec<u8>,
    /// This node's certificate, DER.
    #[serde(with = "hex")]
    pub certificate: Vec<u8>,
    /// This node's private key.
    #[serde(with = "hex_key")]
    pub private_key: PrivateKey,
    /// When the certificate was issued, in milliseconds since the Unix epoch.
    pub certificate_issued_at_ms: u64,
    /// End of the certificate's validity, in milliseconds since the Unix epoch.
    pub certificate_expires_at_ms: u64,
    /// The data-path address with which this node's attachments were written.
    pub data_path: Option<IpAddr>,
    /// The addresses that this node's interfaces had last. Only the first address of an interface and family counts: gossipd 0.8.0
    /// appends one that the node has left.
    #[serde(default)]
    pub interfaces: Vec<InterfaceAddr>,
    /// The addresses that they had before: see [`former_addresses`](crate::agent::net::former_addresses).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_addresses: Vec<InterfaceAddr>,
    /// Only on managers.
    pub manager: Option<StoredManager>,
    /// On a locked manager: its membership as a manager, encrypted with the unlock key. Otherwise empty.
    #[serde(default, with = "hex", skip_serializing_if = "Vec::is_empty")]
    pub sealed: Vec<u8>,
    /// See [`Unknown`].
    #[serde(flatten)]
    pub unknown: Unknown,
}

impl StoredCluster {
    /// The format that this version writes.
    pub(crate) const FORMAT: u32 = FORMAT;
}

/// The state directory, locked by this process. Only methods with `&mut self` write, and those that read a file say so.
#[derive(Debug, Clone)]
pub(crate) struct StateDir {
    path: PathBuf,
    node: NodeFile,
    database: Arc<Database>,
    /// When the directory was opened it had a membership, and its database was missing or empty.
    is_database_lost: bool,
    /// The fields of `contacts.json` that this version does not know.
    unknown_contacts: Unknown,
    /// The content of the file of appliers, if it exists.
    applier: Option<String>,
    has_contacts: bool,
    has_services_data: bool,
    _lock: Arc<File>,
}

impl StateDir {
    /// Opens and locks the directory. Creates it if it is missing, with the node id `new_id`.
    ///
    /// # Errors
    /// [`StateError`]; nothing was changed.
    pub(crate) fn open(path: &Path, new_id: NodeId) -> Result<Self, StateError> {
        let io = |action, source| StateError::Io { action, path: path.to_owned(), source };
        DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|e| io("create state directory", e))?;
        let owner = fs::metadata(path).map_err(|e| io("look at state directory", e))?.uid();
        let runs_as = geteuid().as_raw();
        if owner != runs_as {
            return Err(StateError::Foreign { path: path.to_owned(), owner, runs_as });
        }
        fs::set_permissions(path, Permissions::from_mode(0o700)).map_err(|e| io("restrict state directory", e))?;
        let lock_path = path.join(LOCK_FILE);
        let lock = lock_file(&lock_path)
            .map_err(|source| StateError::Io { action: "lock", path: lock_path, source })?
            .ok_or_else(|| StateError::InUse(path.to_owned()))?;
        let node: NodeFile = match read(&path.join(NODE_FILE))? {
            Some(node) => node,
            None => {
                let node = NodeFile {
                    format: FORMAT,
                    id: new_id,
                    generation: 0,
                    database_key: new_key(),
                    mark: None,
                    alone_since_ms: None,
                    removed_token: None,
                    stays_out: None,
                    boot: None,
                    appliers: Vec::new(),
                    unknown: Unknown::new(),
                };
                write(path, NODE_FILE, &node)?;
                node
            }
        };
        let database = Arc::new(Database::open(path, &node.database_key)?);
        let is_database_lost = database.is_new && path.join(CLUSTER_FILE).exists();
        let applier = path.join(APPLIER_FILE);
        Ok(Self {
            path: path.to_owned(),
            node,
            database,
            is_database_lost,
            unknown_contacts: Unknown::new(),
            applier: applier.exists().then(|| fs::read_to_string(&applier).unwrap_or_default()),
            has_contacts: path.join(CONTACTS_FILE).exists(),
            has_services_data: fs::symlink_metadata(path.join(backup::SERVICES_FILE)).is_ok(),
            _lock: Arc::new(lock),
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Path of the database, if this node was a member at the start and the database was missing or empty.
    pub(crate) fn lost_database(&self) -> Option<PathBuf> {
        self.is_database_lost.then(|| self.database.path().to_owned())
    }

    /// Asks the file system whether it is full or read-only.
    pub(super) fn disk_error(&self) -> Option<String> {
        let path = self.path.display();
        // A failed `statvfs` says nothing about writes.
        let disk = statvfs(&self.path).ok()?;
        if disk.flags().contains(FsFlags::ST_RDONLY) {
            return Some(format!("the file system of {path} is read-only"));
        }
        // Some file systems report no blocks at all.
        (disk.blocks() > 0 && disk.blocks_available() == 0).then(|| format!("the disk of {path} is full"))
    }

    /// The database.
    pub(crate) fn database(&self) -> Arc<Database> {
        Arc::clone(&self.database)
    }

    /// Archives the directory. That takes time, so the caller does it beside other writes.
    pub(crate) fn archive(&self) -> impl FnOnce(u64) -> Result<File, StateError> + Send + use<> {
        let (path, database) = (self.path.clone(), self.database());
        move |now_s| backup::archive(&path, &FILES, &database, now_s)
    }

    /// Whether a restored backup has brought data for the services agent that is still there.
    pub(crate) const fn has_services_data(&self) -> bool {
        self.has_services_data
    }

    /// Opens that data, if it is still there.
    ///
    /// # Errors
    /// [`StateError`] if the file exists and cannot be opened.
    pub(crate) fn services_data(&mut self) -> Result<Option<File>, StateError> {
        let path = self.path.join(backup::SERVICES_FILE);
        match open_no_link(&path, OpenOptions::new().read(true)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.has_services_data = false;
                Ok(None)
            }
            opened => opened.map(Some).map_err(|source| StateError::Io { action: "read", path, source }),
        }
    }

    /// Deletes that data.
    ///
    /// # Errors
    /// [`StateError`]; the file stays.
    pub(crate) fn remove_services_data(&mut self) -> Result<(), StateError> {
        remove(&self.path.join(backup::SERVICES_FILE))?;
        self.has_services_data = false;
        Ok(())
    }

    /// Stores the node id of a new membership.
    ///
    /// # Errors
    /// [`StateError`]; the old id stays.
    pub(crate) fn take_id(&mut self, id: NodeId) -> Result<(), StateError> {
        self.save_node(NodeFile { id, boot: boot_id().map(str::to_owned), ..self.node.clone() })
    }

    /// Whether the stored endpoints are from an earlier boot. Without a stored boot, this start is taken for an upgrade.
    pub(crate) fn has_rebooted(&self) -> bool {
        self.node.boot.as_deref().zip(boot_id()).is_some_and(|(stored, present)| stored != present)
    }

    /// Stores that the endpoints have the health of this boot.
    ///
    /// # Errors
    /// [`StateError`]; nothing was changed.
    pub(crate) fn note_boot(&mut self) -> Result<(), StateError> {
        if self.node.boot.as_deref() == boot_id() {
            return Ok(());
        }
        self.save_node(NodeFile { boot: boot_id().map(str::to_owned), ..self.node.clone() })
    }

    pub(crate) fn mark(&self) -> Option<Mark> {
        self.node.mark.filter(|(id, _)| *id == self.node.id).map(|(_, mark)| mark)
    }

    /// Stores the mark of the membership with this node id.
    ///
    /// # Errors
    /// [`StateError`]; the old mark stays.
    pub(crate) fn set_mark(&mut self, id: NodeId, mark: Mark) -> Result<(), StateError> {
        self.save_node(NodeFile { mark: Some((id, mark)), ..self.node.clone() })
    }

    /// Stores that an operator has removed this node, with the tag of its CA and the fingerprint of its configured token.
    ///
    /// # Errors
    /// [`StateError`]; nothing was changed.
    pub(crate) fn set_removed(&mut self, ca: u32, token: Option<String>) -> Result<(), StateError> {
        let (mark, removed_token) = (Some((self.node.id, Mark::Removed(ca))), Some(self.node.id).zip(token));
        self.save_node(NodeFile { mark, removed_token, ..self.node.clone() })
    }

    /// The fingerprint of [`Self::set_removed`], if it is known.
    pub(crate) fn removed_token(&self) -> Option<&str> {
        self.node.removed_token.as_ref().filter(|(id, _)| *id == self.node.id).map(|(_, token)| token.as_str())
    }

    /// Whether this machine joins no cluster by itself.
    pub(crate) fn stays_out(&self) -> bool {
        self.node.stays_out == Some(self.node.id)
    }

    /// Stores [`Self::stays_out`].
    ///
    /// # Errors
    /// [`StateError`]; nothing was changed.
    pub(crate) fn set_stays_out(&mut self, stays_out: bool) -> Result<(), StateError> {
        if stays_out == self.stays_out() {
            return Ok(());
        }
        self.save_node(NodeFile { stays_out: stays_out.then_some(self.node.id), ..self.node.clone() })
    }

    /// When the group of this member was founded, if that group is alone. A founder has founded it when it joined.
    pub(crate) fn alone_since_ms(&self, joined_at_ms: u64) -> Option<u64> {
        let inherited = self.node.alone_since_ms.filter(|(id, _)| *id == self.node.id).map(|(_, since_ms)| since_ms);
        inherited.or((self.mark() == Some(Mark::LoneFounder)).then_some(joined_at_ms))
    }

    /// Stores that the membership with this node id begins in a group that is alone.
    ///
    /// # Errors
    /// [`StateError`]; nothing was changed.
    pub(crate) fn begin_solitude(&mut self, id: NodeId, since_ms: u64) -> Result<(), StateError> {
        self.save_node(NodeFile { alone_since_ms: Some((id, since_ms)), ..self.node.clone() })
    }

    /// Stores that the group of this member is not alone.
    ///
    /// # Errors
    /// [`StateError`]; nothing was changed.
    pub(crate) fn end_solitude(&mut self) -> Result<(), StateError> {
        if self.alone_since_ms(0).is_none() {
            return Ok(());
        }
        let mark = self.node.mark.map(|(id, mark)| (id, if mark == Mark::LoneFounder { Mark::Founder } else { mark }));
        self.save_node(NodeFile { mark, alone_since_ms: None, ..self.node.clone() })
    }

    fn save_node(&mut self, node: NodeFile) -> Result<(), StateError> {
        write(&self.path, NODE_FILE, &node)?;
        self.node = node;
        Ok(())
    }

    /// This node's id in its current or last membership.
    pub(crate) fn node_id(&self) -> NodeId {
        self.node.id
    }

    /// Returns and stores a new generation. It is higher than any earlier one, and at least `unix_s`: so a disk that
    /// was restored from a backup does not fall behind.
    ///
    /// # Errors
    /// [`StateError`]; the old generation stays.
    pub(crate) fn next_generation(&mut self, unix_s: u64) -> Result<u64, StateError> {
        let next = self.node.generation.checked_add(1).ok_or_else(|| StateError::Damaged {
            path: self.path.join(NODE_FILE),
            reason: "no generation is left".to_owned(),
            remedy: FILE_REMEDY,
        })?;
        let generation = next.max(unix_s);
        self.persist_generation(generation)?;
        Ok(generation)
    }

    /// A generation as [`Self::next_generation`] returns it, for a start with a full disk. It is not stored, so the next start
    /// has to be in a later second.
    pub(crate) fn unstored_generation(&self, unix_s: u64) -> u64 {
        self.node.generation.saturating_add(1).max(unix_s)
    }

    /// Makes sure that later starts use a generation above `generation`.
    ///
    /// # Errors
    /// [`StateError`]; the old generation stays.
    pub(crate) fn persist_generation(&mut self, generation: u64) -> Result<(), StateError> {
        if generation <= self.node.generation {
            return Ok(());
        }
        self.save_node(NodeFile { generation, ..self.node.clone() })
    }

    /// Path of the stored membership.
    pub(crate) fn cluster_path(&self) -> PathBuf {
        self.path.join(CLUSTER_FILE)
    }

    /// Opens the present file of the membership.
    pub(crate) fn cluster_file(&mut self) -> Former {
        Former(open_no_link(&self.cluster_path(), OpenOptions::new().write(true)))
    }

    /// Reads the membership, if this node is in a cluster.
    ///
    /// # Errors
    /// [`StateError`] if the file exists and cannot be used.
    pub(crate) fn cluster(&self) -> Result<Option<StoredCluster>, StateError> {
        read(&self.path.join(CLUSTER_FILE))
    }

    /// Stores the membership. With this write the node has joined.
    ///
    /// # Errors
    /// [`StateError`]; the old membership, or none, stays.
    pub(crate) fn save_cluster(&mut self, cluster: &StoredCluster) -> Result<(), StateError> {
        write(&self.path, CLUSTER_FILE, cluster)
    }

    /// Overwrites the private keys of the membership, and deletes it. The generation and the node id stay.
    ///
    /// # Errors
    /// [`StateError`]; the membership stays.
    pub(crate) fn remove_cluster(&mut self) -> Result<(), StateError> {
        let path = self.path.join(CLUSTER_FILE);
        if let Err(error) = overwrite(&path) {
            tracing::warn!(%error, path = %path.display(), "the private keys of this membership are not overwritten on the disk");
        }
        remove(&path)?;
        if let Err(error) = self.remove_services_data() {
            tracing::warn!(%error, "secrets of the former cluster are still on the disk");
        }
        self.is_database_lost = false;
        self.unknown_contacts.clear();
        remove(&self.path.join(CONTACTS_FILE))?;
        self.has_contacts = false;
        // A leftover has another node id than the next membership.
        let _ = remove(&self.path.join(OUTAGES_FILE));
        let _ = remove(&self.path.join(LISTENED_FILE));
        // In another cluster, the signatures of leftovers are not valid.
        if let Err(error) = self.database.clear() {
            tracing::warn!(%error, "spec entries of the former cluster are still on the disk");
        }
        sync_dir(&self.path)
    }

    /// Reads the metadata of this node from local programs. A damaged file is logged and counts as empty.
    pub(crate) fn metadata(&self) -> BTreeMap<String, String> {
        match read::<MetadataFile>(&self.path.join(METADATA_FILE)) {
            Ok(file) => file.map(|file| file.metadata).unwrap_or_default(),
            Err(error) => {
                let error = error.with_remedy("'gossipctl metadata KEY=VALUE' replaces the file");
                tracing::error!(%error, "this node's metadata is lost: set it again");
                BTreeMap::new()
            }
        }
    }

    /// Stores the metadata of this node from local programs.
    ///
    /// # Errors
    /// [`StateError`]; the old metadata stays.
    pub(crate) fn save_metadata(&mut self, metadata: BTreeMap<String, String>) -> Result<(), StateError> {
        let known: Option<MetadataFile> = read(&self.path.join(METADATA_FILE)).ok().flatten();
        let unknown = known.unwrap_or_default().unknown;
        write(&self.path, METADATA_FILE, &MetadataFile { format: FORMAT, metadata, unknown })
    }

    /// Reads the services that were down or gone. A damaged file is logged and counts as empty.
    pub(crate) fn outages(&self) -> Outages {
        match read::<OutagesFile>(&self.path.join(OUTAGES_FILE)) {
            Ok(Some(file)) if file.node == self.node.id => file.outages,
            Ok(_) => Outages::default(),
            Err(error) => {
                let error = error.with_remedy("no action is needed, as the next outage replaces the file");
                tracing::warn!(%error, "this node has forgotten which services were down or gone before its start");
                Outages::default()
            }
        }
    }

    /// Stores the services that are down or gone.
    ///
    /// # Errors
    /// [`StateError`]; the old content stays.
    pub(crate) fn save_outages(&mut self, outages: Outages) -> Result<(), StateError> {
        write(&self.path, OUTAGES_FILE, &OutagesFile { format: FORMAT, node: self.node.id, outages })
    }

    /// Reads the registered ports on which a server has listened. A damaged file is logged and counts as empty.
    pub(crate) fn listened(&self) -> Vec<Listened> {
        match read::<ListenedFile>(&self.path.join(LISTENED_FILE)) {
            Ok(file) => file.map(|file| file.listened).unwrap_or_default(),
            Err(error) => {
                let error = error.with_remedy("no action is needed, as the next server that listens replaces the file");
                tracing::warn!(%error, "a registered port is watched only once a server listens again");
                Vec::new()
            }
        }
    }

    /// Stores the registered ports on which a server has listened.
    ///
    /// # Errors
    /// [`StateError`]; the old content stays.
    pub(crate) fn save_listened(&mut self, listened: Vec<Listened>) -> Result<(), StateError> {
        write(&self.path, LISTENED_FILE, &ListenedFile { format: FORMAT, listened })
    }

    /// The names of the programs that report which changes they have applied, without the services agent. The empty name stands for programs without a name.
    pub(crate) fn appliers(&self) -> Vec<String> {
        match self.node.appliers.as_slice() {
            _ if self.applier.is_none() => Vec::new(),
            // gossipd 0.5.0 stores no names.
            [] if self.services_agent().is_none() => vec![String::new()],
            names => names.to_vec(),
        }
    }

    /// The number that the services agent has reported.
    pub(crate) fn services_agent(&self) -> Option<u16> {
        self.applier.as_ref()?.parse().ok()
    }

    /// Whether [`Self::set_appliers`] has nothing to write.
    pub(crate) fn has_appliers(&self, appliers: &[String], services_agent: Option<u16>) -> bool {
        self.node.appliers == appliers && self.applier == applier_text(appliers, services_agent)
    }

    /// Stores [`Self::appliers`] and [`Self::services_agent`].
    ///
    /// # Errors
    /// The file cannot be created or deleted.
    pub(crate) fn set_appliers(&mut self, appliers: Vec<String>, services_agent: Option<u16>) -> io::Result<()> {
        let text = applier_text(&appliers, services_agent);
        if appliers != self.node.appliers {
            self.save_node(NodeFile { appliers, ..self.node.clone() }).map_err(io::Error::other)?;
        }
        if text != self.applier {
            let path = self.path.join(APPLIER_FILE);
            match &text {
                Some(text) => fs::write(path, text)?,
                None => remove_file(&path)?,
            }
            self.applier = text;
        }
        Ok(())
    }

    /// Addresses of other members, and the members as they were last known. Without them, a node that is started takes itself
    /// for the whole cluster. So all addresses are taken from a file that this version cannot read. `None`: the members are unknown.
    pub(crate) fn contacts(&mut self) -> (Vec<SocketAddr>, Option<Vec<KnownMember>>) {
        let path = self.path.join(CONTACTS_FILE);
        let error = match read::<ContactsFile>(&path) {
            Ok(file) => {
                let ContactsFile { contacts, members, is_complete, unknown, format: _ } = file.unwrap_or_default();
                self.unknown_contacts = unknown;
                let is_only_member = is_complete && members.is_empty();
                let written_s = fs::metadata(&path).ok().and_then(|file| u64::try_from(file.mtime()).ok());
                let written_ms = written_s.map(|seconds| seconds.saturating_mul(1_000));
                let members: Vec<_> = members.into_iter().filter_map(|member| member.known(written_ms)).collect();
                return (contacts, Some(members).filter(|members| is_only_member || !members.is_empty()));
            }
            Err(error) => error.with_remedy("no action is needed once this node reaches a member"),
        };
        let contacts = read_bytes(&path).ok().flatten().map(|bytes| addresses_in(&bytes)).unwrap_or_default();
        tracing::warn!(%error, found = contacts.len(), "using the addresses of other members that were found in the file");
        (contacts, None)
    }

    /// Whether this node has known another member: contacts are stored from then on.
    pub(crate) const fn had_contacts(&self) -> bool {
        self.has_contacts
    }

    /// Stores addresses of other members, and the members if they are known.
    ///
    /// # Errors
    /// [`StateError`]; the old ones stay.
    pub(crate) fn save_contacts(
        &mut self,
        contacts: Vec<SocketAddr>,
        members: Option<Vec<KnownMember>>,
    ) -> Result<(), StateError> {
        let is_complete = members.is_some();
        let members = members.into_iter().flatten().map(StoredMember::from).collect();
        let unknown = self.unknown_contacts.clone();
        write(&self.path, CONTACTS_FILE, &ContactsFile { format: FORMAT, contacts, members, is_complete, unknown })?;
        self.has_contacts = true;
        Ok(())
    }
}

/// The content of the file of appliers; `None`: no program reports, so there is no file.
fn applier_text(appliers: &[String], services_agent: Option<u16>) -> Option<String> {
    services_agent.map(|number| number.to_string()).or_else(|| (!appliers.is_empty()).then(String::new))
}

/// The membership in a directory that a daemon may be using. Nothing is changed.
///
/// # Errors
/// [`StateError`] about a file that a start needs. The database is not opened.
pub(crate) fn peek(dir: &Path) -> Result<Option<StoredCluster>, StateError> {
    read::<NodeFile>(&dir.join(NODE_FILE))?;
    read(&dir.join(CLUSTER_FILE))
}

/// Whether a daemon uses the directory.
pub(crate) fn is_locked(dir: &Path) -> bool {
    let lock = open_no_link(&dir.join(LOCK_FILE), OpenOptions::new().read(true));
    lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(fs::TryLockError::WouldBlock)))
}

fn read_bytes(path: &Path) -> Result<Option<Zeroizing<Vec<u8>>>, StateError> {
    let mut bytes = Zeroizing::new(Vec::with_capacity(FILE_BYTES));
    let opened = open_no_link(path, OpenOptions::new().read(true));
    match opened.and_then(|mut file| file.read_to_end(&mut bytes)) {
        Ok(_) => Ok(Some(bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(StateError::Io { action: "read", path: path.to_owned(), source }),
    }
}

fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, StateError> {
    read_bytes(path)?.map(|bytes| parse(path, &bytes)).transpose()
}

/// The texts in quotation marks that are addresses with a port, whatever the format is.
fn addresses_in(bytes: &[u8]) -> Vec<SocketAddr> {
    String::from_utf8_lossy(bytes).split('"').filter_map(|text| text.parse().ok()).collect()
}

fn parse<T: DeserializeOwned>(path: &Path, bytes: &[u8]) -> Result<T, StateError> {
    #[derive(Deserialize)]
    struct Format {
        format: u32,
    }
    let damaged = |reason: String| StateError::Damaged { path: path.to_owned(), reason, remedy: FILE_REMEDY };
    // The file contains secrets: only the position of an error is reported.
    let position = |e: &serde_json::Error| format!("line {} column {}", e.line(), e.column());
    let Format { format } = serde_json::from_slice(bytes).map_err(|e| damaged(position(&e)))?;
    let reason = || format!("format {format}, this version reads format {FORMAT}");
    match format.cmp(&FORMAT) {
        Ordering::Less => return Err(damaged(reason())),
        Ordering::Greater => return Err(StateError::Later { path: path.to_owned(), reason: reason() }),
        Ordering::Equal => {}
    }
    serde_json::from_slice(bytes).map_err(|e| damaged(position(&e)))
}

/// Parses the content of any file in the directory.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn parse_any(bytes: &[u8]) {
    let path = Path::new(CLUSTER_FILE);
    let _ = (parse::<NodeFile>(path, bytes).is_ok(), parse::<StoredCluster>(path, bytes).is_ok());
    let contacts = parse::<ContactsFile>(path, bytes).map(|file| file.members).unwrap_or_default();
    contacts.into_iter().for_each(|member| drop(member.known(None)));
    let _ = (parse::<MetadataFile>(path, bytes).is_ok(), addresses_in(bytes));
    let _ = parse::<OutagesFile>(path, bytes);
}

fn write(dir: &Path, name: &str, value: &impl Serialize) -> Result<(), StateError> {
    let path = dir.join(name);
    let temporary = dir.join(format!("{name}.new"));
    let attempt = || -> io::Result<()> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(FILE_BYTES));
        serde_json::to_writer_pretty(&mut *bytes, value)?;
        bytes.push(b'\n');
        // A crash may have left one.
        remove_file(&temporary)?;
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
        file.write_all(&bytes)?;
        metrics::disk_sync(|| file.sync_all())?;
        fs::rename(&temporary, &path)
    };
    if let Err(source) = attempt() {
        // The next write tries again to remove it.
        let _ = remove_file(&temporary);
        return Err(StateError::Io { action: "write", path, source });
    }
    // The new content is in place. Without the sync, a power cut may bring the old content back. That is not reported
    // as a failed write: memory and disk would differ from then on.
    if let Err(error) = sync_dir(dir) {
        tracing::warn!(%error, "a write may not survive a power cut");
    }
    Ok(())
}

/// Replaces the content of a file by zeros, in place. File systems that copy on write, and SSDs, may keep the old content.
fn overwrite(path: &Path) -> io::Result<()> {
    let file = match open_no_link(path, OpenOptions::new().write(true)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    fill_with_zeros(file)
}

fn remove_file(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn remove(path: &Path) -> Result<(), StateError> {
    remove_file(path).map_err(|source| StateError::Io { action: "remove", path: path.to_owned(), source })
}

fn sync_dir(dir: &Path) -> Result<(), StateError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(|source| StateError::Io {
        action: "sync",
        path: dir.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: u8) -> NodeId {
        NodeId::from_bytes([n; 16])
    }

    #[test]
    fn stored_member_without_a_date_was_alive_until_it_went_down_or_the_file_was_written() {
        let file = include_bytes!("../../../tests/released/0.8.0/state/1/contacts.json");
        let alive_ms = |down_since_ms, alive_ms| {
            let member = serde_json::from_slice::<ContactsFile>(file).unwrap().members.remove(0);
            assert_eq!(member.alive_ms, None);
            StoredMember { down_since_ms, alive_ms, ..member }.known(Some(9)).unwrap().alive_ms
        };
        assert_eq!([alive_ms(None, None), alive_ms(Some(5), None), alive_ms(Some(5), Some(2))], [9, 5, 2].map(Some));
    }

    #[test]
    fn former_address_of_a_released_version_is_read() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/0.10.0/state/moved/cluster.json");
        let stored: StoredCluster = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
        let address = |last| [InterfaceAddr { name: "moving".to_owned(), ip: [10, 77, 0, last].into() }];
        assert_eq!(stored.interfaces, address(2));
        assert_eq!(stored.former_addresses, address(1));
    }

    #[test]
    fn node_id_is_stable_and_generations_only_grow() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        let mut state = StateDir::open(&path, id(1)).unwrap();
        assert_eq!(state.next_generation(1000).unwrap(), 1000);
        assert_eq!(state.next_generation(1000).unwrap(), 1001);
        assert_eq!(state.next_generation(5).unwrap(), 1002, "the clock was stepped back");
        state.persist_generation(2000).unwrap();
        state.persist_generation(3).unwrap();
        drop(state);
        let mut state = StateDir::open(&path, id(2)).unwrap();
        assert_eq!(state.node_id(), id(1));
        assert_eq!(state.next_generation(0).unwrap(), 2001);
    }

    #[test]
    fn directory_and_files_are_private() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        let mut state = StateDir::open(&path, id(1)).unwrap();
        state.save_contacts(vec![([127, 0, 0, 1], 1).into()], None).unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&path), 0o700);
        for entry in fs::read_dir(&path).unwrap() {
            assert_eq!(mode(&entry.unwrap().path()), 0o600);
        }
    }

    #[test]
    fn private_keys_are_overwritten_when_the_membership_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        let mut state = StateDir::open(&path, id(1)).unwrap();
        write(&path, CLUSTER_FILE, &"a private key").unwrap();
        // A hard link shows what remains on the disk.
        let link = dir.path().join("link");
        fs::hard_link(state.cluster_path(), &link).unwrap();
        state.remove_cluster().unwrap();
        let rest = fs::read(&link).unwrap();
        assert!(!state.cluster_path().exists() && !rest.is_empty() && rest.iter().all(|byte| *byte == 0), "{rest:?}");
    }

    #[test]
    fn symbolic_links_are_refused_and_their_targets_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        let outside = dir.path().join("outside");
        for name in [LOCK_FILE, NODE_FILE, CLUSTER_FILE, "store.redb"] {
            let _ = fs::remove_dir_all(&path);
            fs::create_dir(&path).unwrap();
            fs::write(&outside, b"").unwrap();
            fs::set_permissions(&outside, Permissions::from_mode(0o644)).unwrap();
            std::os::unix::fs::symlink(&outside, path.join(name)).unwrap();
            let opened = StateDir::open(&path, id(1)).and_then(|state| state.cluster());
            let error = opened.err().unwrap().to_string();
            assert!(error.contains(name) && error.contains("it is a symbolic link"), "{error}");
            assert_eq!(fs::read(&outside).unwrap(), b"", "{name}");
            assert_eq!(fs::metadata(&outside).unwrap().permissions().mode() & 0o777, 0o644, "{name}");
        }
        // A replaced file replaces the link, not its target.
        let _ = fs::remove_dir_all(&path);
        let mut state = StateDir::open(&path, id(1)).unwrap();
        for name in [CONTACTS_FILE, "contacts.json.new"] {
            std::os::unix::fs::symlink(&outside, path.join(name)).unwrap();
        }
        state.save_contacts(vec![([127, 0, 0, 1], 1).into()], None).unwrap();
        assert_eq!(fs::read(&outside).unwrap(), b"");
        assert_eq!(state.contacts().0.len(), 1);
    }

    #[test]
    fn stored_options_are_those_that_the_first_version_reads() {
        let text = |word: &str| Some(word.to_owned());
        let availability = Some(gossipd_core::record::Availability::Drain);
        let (listen_addr, advertise_addr, data_path_addr) = (text("eth0:7946"), text("10.0.0.1"), text("eth1"));
        let options = NodeOptions { listen_addr, advertise_addr, data_path_addr, availability };
        for options in [NodeOptions::default(), options] {
            let stored = StoredOptions::from(options.clone());
            assert_eq!(stored.known(), options);
            // It refuses any other field.
            let json = serde_json::to_value(stored).unwrap();
            assert_eq!(serde_json::from_value::<NodeOptions>(json).unwrap(), options);
        }
    }

    #[test]
    fn directory_in_use_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let first = StateDir::open(dir.path(), id(1)).unwrap();
        let error = StateDir::open(dir.path(), id(1)).unwrap_err();
        assert!(matches!(error, StateError::InUse(_)), "{error}");
        drop(first);
        assert!(StateDir::open(dir.path(), id(1)).is_ok());
    }

    #[test]
    fn torn_write_is_ignored_and_damage_is_reported_with_its_position() {
        let dir = tempfile::tempdir().unwrap();
        let mut state = StateDir::open(dir.path(), id(1)).unwrap();
        let generation = state.next_generation(7).unwrap();
        drop(state);
        // A crash during a write leaves half a temporary file.
        fs::write(dir.path().join("node.json.new"), b"{\"format\":1,\"id\":\"tor").unwrap();
        let mut state = StateDir::open(dir.path(), id(2)).unwrap();
        assert_eq!(state.node_id(), id(1));
        assert_eq!(state.next_generation(0).unwrap(), generation + 1);
        drop(state);
        fs::write(dir.path().join("node.json"), b"{\"format\":1,").unwrap();
        let error = StateDir::open(dir.path(), id(2)).unwrap_err().to_string();
        assert!(error.contains("node.json is damaged or of another version: line 1"), "{error}");
        fs::write(dir.path().join("node.json"), b"{\"format\":9}").unwrap();
        let error = StateDir::open(dir.path(), id(2)).unwrap_err().to_string();
        assert!(error.contains("format 9, this version reads format 1"), "{error}");
    }
}
