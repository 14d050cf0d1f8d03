//! What would stop a start of the daemon on this machine, or its join. `gossipd validate` warns of it.
//!
//! No file is written. Ports and the lock are taken for a moment, to see whether they are free. What the running daemon holds is no
//! obstacle, as a restart frees it. What this user may not read is not judged.

mod running;

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::os::unix::net::{SocketAddr as UnixAddr, UnixStream};
use std::path::Path;

use gossipd_client::api::{DEFAULT_SOCKET, NodeOptions, ProblemKind};
use nix::unistd::{AccessFlags, Gid, Uid, User, access, getegid, geteuid, getgroups};
use tokio::net::TcpListener;

use self::running::Running;
use super::config::{DEFAULT_STATE_DIR, Settings, TokenSource};
use super::daemon::token_source::read_token;
use super::dns;
use super::http::unix_socket::{SocketError, gid_of};
use super::member_tasks::address_watch::AddressConfig;
use super::net::addresses::{AddrError, Addresses, interface_addrs};
use super::net::sockets::{BindError, Sockets};
use super::storage::files::StateError;
use super::storage::state_dir::{self, StoredCluster};

/// The user of the systemd unit.
const UNIT_USER: &str = "gossipd";

/// All obstacles, as messages. `config` is the file that the command line names.
pub(super) async fn find(settings: &Settings, config: Option<&Path>) -> Vec<String> {
    let machine = Machine { settings, running: Running::find(&settings.socket, config).await };
    let mut found = Vec::new();
    found.extend(machine.state_dir().err().map(|error| error.to_string()));
    found.extend(machine.socket().err().map(|error| error.to_string()));
    found.extend(machine.group().err());
    found.extend(machine.listeners().await);

    match state_dir::peek(&settings.state_dir) {
        Ok(Some(stored)) => found.extend(machine.addresses_of_member(&stored).err()),
        Ok(None) => {
            found.extend(machine.addresses_of_new_node());
            found.extend(machine.token().await.err());
        }
        // The node may be a member, with other addresses than the configuration has.
        Err(StateError::Io { source, .. }) if is_told_elsewhere(&source) => found.extend(machine.token().await.err()),
        Err(error) => found.push(error.to_string()),
    }
    found
}

/// The obstacles that the running daemon can find, as it takes no port for them: a group or an interface that this machine lacks. Blocks.
pub(super) fn find_unknown_name(settings: &Settings, stored: Option<&StoredCluster>) -> Option<String> {
    let of_group = gid_of(settings.socket_group.as_deref()).err().map(|error| error.to_string());
    of_group.or_else(|| {
        let error = addresses_at_start(settings, stored?).err()?;
        Some(format!("an address in gossipd.toml: {error}"))
    })
}

/// The steps of `Daemon::resume`.
fn addresses_at_start(settings: &Settings, stored: &StoredCluster) -> Result<Addresses, AddrError> {
    let mut config = AddressConfig::of_member(stored, settings)?;
    config.choose(None)?;
    config.resolve_at_start(&stored.interfaces)
}

/// The daemon's user may have more rights, and a file in the place of the directory has a message of its own.
fn is_told_elsewhere(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::NotADirectory)
}

struct Machine<'a> {
    settings: &'a Settings,
    running: Option<Running>,
}

impl Machine<'_> {
    /// Whether the daemon would have the rights of this process. systemd makes the default directory for the user of its unit.
    fn runs_as_this_user(&self) -> bool {
        let path = &self.settings.state_dir;
        path.metadata().map_or(path != Path::new(DEFAULT_STATE_DIR), |found| found.uid() == geteuid().as_raw())
    }

    /// Whether a directory is there or can be made, and takes new files.
    fn check_directory(&self, path: &Path) -> io::Result<()> {
        let nearest = path.ancestors().find(|part| part.symlink_metadata().is_ok()).unwrap_or(Path::new("."));
        if !nearest.is_dir() {
            return Err(io::Error::other(format!("{} is no directory", nearest.display())));
        }
        if self.runs_as_this_user() {
            access(nearest, AccessFlags::W_OK | AccessFlags::X_OK)?;
        }
        Ok(())
    }

    fn state_dir(&self) -> Result<(), StateError> {
        let path = &self.settings.state_dir;
        let unusable = |source| StateError::Io { action: "use state directory", path: path.clone(), source };
        self.check_directory(path).map_err(unusable)?;
        if self.running.is_some() {
            return Ok(());
        }

        let Ok(owner) = path.metadata().map(|found| found.uid()) else { return Ok(()) };
        let is_of_unit = User::from_uid(Uid::from_raw(owner)).ok().flatten().is_some_and(|user| user.name == UNIT_USER);
        if !self.runs_as_this_user() && !is_of_unit {
            return Err(StateError::Foreign { path: path.clone(), owner, runs_as: geteuid().as_raw() });
        }
        if state_dir::is_locked(path) { Err(StateError::InUse(path.clone())) } else { Ok(()) }
    }

    fn socket(&self) -> Result<(), SocketError> {
        let path = &self.settings.socket;
        let io = |action, source| SocketError::Io { action, path: path.clone(), source };
        UnixAddr::from_pathname(path).map_err(|error| io("bind", error))?;
        // systemd makes the default directory.
        if let Some(parent) = path.parent().filter(|_| path != Path::new(DEFAULT_SOCKET)) {
            self.check_directory(parent).map_err(|error| io("use the directory of", error))?;
        }

        match path.symlink_metadata() {
            Ok(found) if !found.file_type().is_socket() => Err(SocketError::NotASocket(path.clone())),
            Ok(_) if self.running.is_none() && UnixStream::connect(path).is_ok() => {
                Err(SocketError::InUse(path.clone()))
            }
            _ => Ok(()),
        }
    }

    fn group(&self) -> Result<(), String> {
        let Some(name) = self.settings.socket_group.as_deref() else { return Ok(()) };
        let gid = gid_of(Some(name)).map_err(|error| error.to_string())?.map(Gid::from_raw);
        let may_use = |gid| geteuid().is_root() || gid == getegid() || getgroups().is_ok_and(|all| all.contains(&gid));
        if self.running.is_none() && self.runs_as_this_user() && !gid.is_some_and(may_use) {
            return Err(format!(
                "api.group = {name:?}: this user is not in that group; add it, or choose another group"
            ));
        }
        Ok(())
    }

    fn is_own(&self, addr: SocketAddr) -> bool {
        self.running.as_ref().is_some_and(|daemon| daemon.may_hold(addr.port()))
    }

    /// The sockets stay bound until the end, so that two keys with one address are found.
    async fn listeners(&self) -> Vec<String> {
        let mut found = Vec::new();
        let mut note = |key: &str, addr: SocketAddr, error: &io::Error| {
            // The daemon may have the right to use a low port, which this process lacks.
            let may_be_own = matches!(error.kind(), io::ErrorKind::AddrInUse | io::ErrorKind::PermissionDenied);
            if !(may_be_own && self.is_own(addr)) {
                found.push(format!("{key}: cannot listen on {addr}: {error}; choose another address or port"));
            }
        };

        let mut _metrics = None;
        if let Some(addr) = self.settings.metrics_listen {
            _metrics = TcpListener::bind(addr).await.inspect_err(|error| note("metrics.listen", addr, error)).ok();
        }
        if let Some(addr) = self.settings.dns_listen
            && let Err(error) = dns::Sockets::bind(addr).await
        {
            note("dns.listen", addr, &error);
        }
        found
    }

    fn addresses_of_member(&self, stored: &StoredCluster) -> Result<(), String> {
        let addresses = addresses_at_start(self.settings, stored).map_err(|error| error.to_string())?;
        self.check_gossip_port(addresses.listen)
    }

    /// Such a daemon starts, but `init` and `join` would fail.
    fn addresses_of_new_node(&self) -> Vec<String> {
        let unusable = self.settings.unusable_addresses(&interface_addrs());
        let mut found: Vec<_> = unusable.iter().map(|(key, error)| format!("{key}: {error}")).collect();
        if let Ok(config) = AddressConfig::new(&NodeOptions::default(), self.settings)
            && config.names_an_address()
            && let Ok(addresses) = config.resolve()
        {
            found.extend(self.check_gossip_port(addresses.listen).err());
        }
        found
    }

    fn check_gossip_port(&self, addr: SocketAddr) -> Result<(), String> {
        match Sockets::bind_early(addr) {
            Err(BindError::InUse { .. }) if self.is_own(addr) => Ok(()),
            bound => bound.map(drop).map_err(|error| error.to_string()),
        }
    }

    /// A member needs no token, so this is for other nodes.
    async fn token(&self) -> Result<(), String> {
        let Some(source) = &self.settings.join_token else { return Ok(()) };
        let place = match source {
            TokenSource::Variable(_) => "GOSSIPD_JOIN_TOKEN".to_owned(),
            // A pipe would block until its writer comes, and then the daemon would miss the token.
            TokenSource::File(path) if path.metadata().is_ok_and(|file| !file.is_file()) => return Ok(()),
            TokenSource::File(path) => match access(path, AccessFlags::R_OK).map_err(io::Error::from) {
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied && !self.runs_as_this_user() => {
                    return Ok(());
                }
                _ => format!("join.token_file {}", path.display()),
            },
        };
        read_token(source).await.map(drop).map_err(|problem| match problem.known_kind() {
            Some(ProblemKind::BadRequest) => format!("{place}: {problem}"),
            // The error of a file that cannot be read names that file.
            _ => problem.detail,
        })
    }
}
