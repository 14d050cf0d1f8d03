//! Errors of the client, with messages for people.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::api::Problem;

/// Error of a request. The message is complete: there is no chain of sources to print.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No connection to the daemon: it does not run, it listens on another socket, or the user lacks the permission.
    /// Nothing has changed.
    #[error("cannot connect to the daemon at {}: {}; {hint}", path.display(), os_message(error))]
    Connect {
        /// Path of the socket.
        path: PathBuf,
        /// Error of the system.
        error: io::Error,
        /// How to fix it.
        hint: String,
    },
    /// The daemon answered with an error. [`Problem::known_kind`] has its type. Nothing has changed, unless the message
    /// says otherwise.
    #[error(transparent)]
    Problem(#[from] Problem),
    /// The connection broke or fell silent, or the daemon closed a stream: it was stopped, or its node has left the cluster. The daemon
    /// may have carried out the request. A new connection can help.
    #[error("{0}")]
    Disconnected(String),
    /// The response is not valid: the daemon has another version, or another program listens on the socket. The daemon may have
    /// carried out the request. The same request will probably fail again.
    #[error("{0}")]
    InvalidResponse(String),
    /// The request cannot be encoded, so it was not sent.
    #[error("{0}")]
    InvalidRequest(String),
    /// The daemon did not answer in time: it hangs, or it waits for other nodes. It may still carry out the request.
    #[error("the daemon at {} has not answered within {} s; the request may still be carried out", path.display(), after.as_secs_f32())]
    Timeout {
        /// Path of the socket.
        path: PathBuf,
        /// Deadline of the request.
        after: Duration,
    },
}

impl ClientError {
    pub(super) fn connect(path: &Path, error: io::Error) -> Self {
        let hint = match error.kind() {
            io::ErrorKind::PermissionDenied => permission_hint(path),
            // For example, the path is too long for a socket.
            io::ErrorKind::InvalidInput => "set GOSSIPD_SOCKET or --socket to another path".to_owned(),
            _ => "is gossipd running? (set GOSSIPD_SOCKET or --socket)".to_owned(),
        };
        Self::Connect { path: path.to_owned(), error, hint }
    }
}

/// The system's message without the error number that Rust appends.
fn os_message(error: &io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error") {
        Some((words, _)) => words.to_owned(),
        None => text,
    }
}

/// Names the users who may use the socket, as far as this user can see its permissions.
fn permission_hint(path: &Path) -> String {
    /// Permission of the group to connect: write access to the socket.
    const GROUP_WRITES: u32 = 0o020;
    /// Permission of the group to enter a directory.
    const GROUP_ENTERS: u32 = 0o010;
    match std::fs::metadata(path) {
        Ok(socket) => format!("you must be {}", root_or_group(&socket, GROUP_WRITES)),
        // A parent directory is closed. Report the deepest one that is visible.
        Err(_) => match path.ancestors().skip(1).find_map(|dir| Some((dir, std::fs::metadata(dir).ok()?))) {
            None => "you must be root".to_owned(),
            Some((dir, found)) => {
                let who = root_or_group(&found, GROUP_ENTERS);
                format!("no permission for the directory {}: you must be {who}", dir.display())
            }
        },
    }
}

fn root_or_group(found: &Metadata, right: u32) -> String {
    if found.mode() & right == 0 {
        return "root".to_owned();
    }
    let groups = std::fs::read_to_string("/etc/group").unwrap_or_default();
    let name = group_name(&groups, found.gid()).map_or_else(|| found.gid().to_string(), str::to_owned);
    format!("root or a member of group {name}")
}

/// Name of a group, from the text of `/etc/group`.
fn group_name(groups: &str, gid: u32) -> Option<&str> {
    groups.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(gid)).then_some(name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENOENT: i32 = 2;

    #[test]
    fn missing_socket_error_has_a_hint() {
        let error = ClientError::connect(Path::new("/run/gossipd/gossipd.sock"), io::Error::from_raw_os_error(ENOENT));
        assert_eq!(
            error.to_string(),
            "cannot connect to the daemon at /run/gossipd/gossipd.sock: No such file or directory; \
             is gossipd running? (set GOSSIPD_SOCKET or --socket)"
        );
    }

    #[test]
    fn permission_error_names_the_group() {
        use std::os::unix::fs::PermissionsExt as _;

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sock");
        let _listener = std::os::unix::net::UnixListener::bind(&path).unwrap();
        let gid = std::fs::metadata(&path).unwrap().gid();
        let groups = std::fs::read_to_string("/etc/group").unwrap_or_default();
        let group = group_name(&groups, gid).map_or_else(|| gid.to_string(), str::to_owned);
        for (mode, who) in [(0o660, format!("root or a member of group {group}")), (0o600, "root".to_owned())] {
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
            assert_eq!(permission_hint(&path), format!("you must be {who}"));
        }
        // A socket below a directory that this user cannot enter.
        std::fs::set_permissions(dir.path(), std::fs::Permissions::from_mode(0o700)).unwrap();
        let beyond = dir.path().join("closed").join("sock");
        let expected = format!("no permission for the directory {}: you must be root", dir.path().display());
        assert_eq!(permission_hint(&beyond), expected);
    }

    #[test]
    fn permission_error_for_a_root_socket_names_root() {
        let error = ClientError::connect(Path::new("/"), io::Error::from(io::ErrorKind::PermissionDenied));
        assert_eq!(error.to_string(), "cannot connect to the daemon at /: permission denied; you must be root");
    }

    #[test]
    fn group_name_is_found_by_gid() {
        let groups = "root:x:0:\n# nonsense\ngossipd:x:998:alice,bob\n";
        assert_eq!(group_name(groups, 998), Some("gossipd"));
        assert_eq!(group_name(groups, 7), None);
    }
}
