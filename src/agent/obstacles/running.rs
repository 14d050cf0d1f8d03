//! The daemon that runs with a configuration already, and its ports. `/proc` shows both.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use tokio::net::UnixStream;

use crate::agent::config::DEFAULT_CONFIG;

/// The tables of `/proc/net` with the sockets that a daemon listens on.
const SOCKET_TABLES: [&str; 4] = ["tcp", "tcp6", "udp", "udp6"];

pub(super) struct Running {
    /// `None`: this user may not see them. Only root may, as the daemon forbids core dumps.
    ports: Option<BTreeSet<u16>>,
}

impl Running {
    /// The daemon that answers on `socket`, or that was started with the file `config`: an edit may have changed the socket.
    pub(super) async fn find(socket: &Path, config: Option<&Path>) -> Option<Self> {
        match UnixStream::connect(socket).await.and_then(|stream| stream.peer_cred()).map(|peer| peer.pid()) {
            // It runs in another container, or the socket is closed to this user.
            Ok(None | Some(0)) => return Some(Self { ports: None }),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => return Some(Self { ports: None }),
            Ok(Some(id)) => {
                let process = PathBuf::from(format!("/proc/{id}"));
                if !process.exists() || config_of_daemon(&process).is_some() {
                    return Some(Self { ports: ports(&process) });
                }
            }
            Err(_) => {}
        }

        let config = fs::canonicalize(config.unwrap_or(Path::new(DEFAULT_CONFIG))).ok()?;
        let has_config = |process: &PathBuf| {
            let given = config_of_daemon(process).and_then(|given| process.join("cwd").join(given).canonicalize().ok());
            given.as_ref() == Some(&config)
        };
        let process = fs::read_dir("/proc").ok()?.flatten().map(|entry| entry.path()).find(has_config)?;
        Some(Self { ports: ports(&process) })
    }

    pub(super) fn may_hold(&self, port: u16) -> bool {
        self.ports.as_ref().is_none_or(|ports| ports.contains(&port))
    }
}

/// The configuration file on the command line of a process. `None`: it is no `gossipd run`.
fn config_of_daemon(process: &Path) -> Option<PathBuf> {
    let line = fs::read_to_string(process.join("cmdline")).ok()?;
    let mut words = line.split('\0');
    if !Path::new(words.next()?).file_name()?.to_str()?.starts_with("gossipd") || words.next()? != "run" {
        return None;
    }
    let given = match words.find_map(|word| word.strip_prefix("--config")) {
        Some(rest) => rest.strip_prefix('=').or_else(|| words.next())?,
        None => DEFAULT_CONFIG,
    };
    Some(given.into())
}

/// The local ports of the sockets of a process.
fn ports(process: &Path) -> Option<BTreeSet<u16>> {
    let files = fs::read_dir(process.join("fd")).ok()?.flatten();
    let files: BTreeSet<_> = files.filter_map(|file| fs::read_link(file.path()).ok()).collect();
    // Without the capability to trace processes, root can list the files, but not see what they are.
    if files.is_empty() {
        return None;
    }
    let own_port = |row: &str| {
        // The second column is ADDRESS:PORT in hexadecimal, and the tenth is the inode.
        let mut columns = row.split_whitespace();
        let port = u16::from_str_radix(columns.nth(1)?.rsplit_once(':')?.1, 16).ok()?;
        files.contains(Path::new(&format!("socket:[{}]", columns.nth(7)?))).then_some(port)
    };
    let tables = SOCKET_TABLES.map(|table| fs::read_to_string(process.join("net").join(table)).unwrap_or_default());
    Some(tables.iter().flat_map(|table| table.lines()).filter_map(own_port).collect())
}
