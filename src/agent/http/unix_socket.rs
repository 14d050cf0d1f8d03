//! The API's Unix socket: binds it with the configured mode and group, and never takes over the socket of a running
//! daemon.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, FileTypeExt as _, PermissionsExt as _, chown};
use std::os::unix::net::{UnixListener as StdListener, UnixStream as StdStream};
use std::path::{Path, PathBuf};

use nix::unistd::Group;
use tokio::net::UnixListener;

use crate::agent::storage::files::lock_file;

/// The group of the socket if none is configured. Ignored if this machine has no such group.
const DEFAULT_GROUP: &str = "gossipd";

/// The socket cannot be created. An existing file at its path is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    /// Another daemon uses the path.
    #[error("another daemon serves {}; stop it or choose another --socket", .0.display())]
    InUse(PathBuf),
    /// The path is a file of another kind.
    #[error("{} exists and is not a socket; remove it or choose another --socket", .0.display())]
    NotASocket(PathBuf),
    /// The configured group does not exist.
    #[error("api.group = {0:?}: there is no such group on this machine")]
    Group(String),
    /// A system call failed.
    #[error("cannot {action} {}: {source}", .path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// Its path.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
}

/// A bound socket. Its file is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct ApiSocket {
    path: PathBuf,
    _lock: File,
}

impl ApiSocket {
    /// Binds `path`. Replaces the socket file of a daemon that has died. A lock file beside it keeps two daemons from
    /// replacing each other's socket.
    ///
    /// # Errors
    /// [`SocketError`].
    pub(crate) fn bind(path: &Path, group: Option<&str>, mode: u32) -> Result<(Self, UnixListener), SocketError> {
        let io = |action, source| SocketError::Io { action, path: path.to_owned(), source };
        let gid = gid_of(group)?;
        if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            DirBuilder::new()
                .recursive(true)
                .mode(0o755)
                .create(parent)
                .map_err(|e| io("create the directory of", e))?;
        }
        let lock = lock_beside(path)?;
        match fs::symlink_metadata(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(io("look at", error)),
            Ok(found) if !found.file_type().is_socket() => return Err(SocketError::NotASocket(path.to_owned())),
            Ok(_) if StdStream::connect(path).is_ok() => return Err(SocketError::InUse(path.to_owned())),
            Ok(_) => fs::remove_file(path).map_err(|e| io("remove the stale", e))?,
        }
        let listener = StdListener::bind(path).map_err(|e| io("bind", e))?;
        let socket = Self { path: path.to_owned(), _lock: lock };
        let mode = match gid.map(|gid| chown(path, None, Some(gid))) {
            None | Some(Ok(())) => mode,
            // A user runs a daemon beside the package. The rights that were meant for the default group go to no other group.
            Some(Err(error)) if group.is_none() && error.kind() == io::ErrorKind::PermissionDenied => {
                tracing::warn!(
                    "this user is not in the group {DEFAULT_GROUP}, so no group can use the socket; set api.group to share it"
                );
                mode & !0o070
            }
            Some(Err(error)) => return Err(io("set the group (api.group) of", error)),
        };
        fs::set_permissions(path, Permissions::from_mode(mode)).map_err(|e| io("set the mode of", e))?;
        listener.set_nonblocking(true).map_err(|e| io("prepare", e))?;
        let listener = UnixListener::from_std(listener).map_err(|e| io("prepare", e))?;
        Ok((socket, listener))
    }
}

impl Drop for ApiSocket {
    fn drop(&mut self) {
        // A file that is left behind is replaced at the next start.
        let _ = fs::remove_file(&self.path);
    }
}

fn lock_beside(path: &Path) -> Result<File, SocketError> {
    let mut name = path.as_os_str().to_owned();
    name.push(".lock");
    let lock_path = PathBuf::from(name);
    lock_file(&lock_path)
        .map_err(|source| SocketError::Io { action: "lock", path: lock_path, source })?
        .ok_or_else(|| SocketError::InUse(path.to_owned()))
}

/// The id of the configured group, or of the default group if that exists.
pub(crate) fn gid_of(group: Option<&str>) -> Result<Option<u32>, SocketError> {
    let found = Group::from_name(group.unwrap_or(DEFAULT_GROUP)).ok().flatten();
    match (found, group) {
        (Some(found), _) => Ok(Some(found.gid.as_raw())),
        (None, None) => Ok(None),
        (None, Some(name)) => Err(SocketError::Group(name.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn stale_socket_is_replaced_and_socket_in_use_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("run/gossipd.sock");
        let (first, listener) = ApiSocket::bind(&path, None, 0o660).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o660);
        assert!(matches!(ApiSocket::bind(&path, None, 0o660), Err(SocketError::InUse(_))));
        drop((first, listener));
        assert!(!path.exists());
        // As after a daemon was killed.
        drop(StdListener::bind(&path).unwrap());
        let (second, _listener) = ApiSocket::bind(&path, None, 0o600).unwrap();
        drop(second);
        // Another program's socket, without a lock file.
        let other = StdListener::bind(&path).unwrap();
        assert!(matches!(ApiSocket::bind(&path, None, 0o660), Err(SocketError::InUse(_))));
        drop(other);
        fs::remove_file(&path).unwrap();
        fs::write(&path, "data").unwrap();
        assert!(matches!(ApiSocket::bind(&path, None, 0o660), Err(SocketError::NotASocket(_))));
        assert_eq!(fs::read_to_string(&path).unwrap(), "data");
        assert!(matches!(ApiSocket::bind(&path, Some("no-such-group"), 0o660), Err(SocketError::Group(_))));
    }
}
