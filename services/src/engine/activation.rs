//! Whether a connection would start the Docker Engine.
//!
//! With `docker.socket`, systemd listens on the engine's socket, and starts the engine for each connection that waits there. That includes those
//! from the time in which the engine stops its containers. So the agent connects only while the engine's process has the socket open, too: closing
//! it is the first step of an engine that ends.
//!
//! Some machines start their engine through the socket only. So the agent may start an engine that it has not seen since the machine has booted.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::{process, unix_sockets};

/// The program that starts others for a connection.
const MANAGER: &str = "systemd";
/// Exists from the first time at which an agent has seen or started the engine, until the machine is switched off.
const SEEN: &str = "/run/gossipd-services.engine";
/// Interval of looking for an engine that does not listen.
const SEARCH_INTERVAL: Duration = Duration::from_millis(250);

/// An open file of a process: its link in `/proc`, and what the link says.
type Descriptor = (PathBuf, PathBuf);

/// Who listens on the socket.
#[derive(Debug)]
enum Listener {
    /// No program, at this time.
    None(Instant),
    /// The engine alone.
    Engine,
    /// systemd and the engine.
    Both(Descriptor),
    /// systemd alone, at this time.
    Manager(Instant),
}

/// The last look at a socket: the number of its file and the time of the last change, and who listened.
#[derive(Debug, Default)]
pub(crate) struct Activation(Option<((u64, i64, i64), Listener)>);

/// Where a process of a program has one of these sockets.
fn descriptor(program: &str, sockets: &[PathBuf]) -> Option<Descriptor> {
    let mut links =
        process::all(program).filter_map(|process| fs::read_dir(process.join("fd")).ok()).flatten().flatten();
    links.find_map(|link| {
        Some((link.path(), fs::read_link(link.path()).ok().filter(|target| sockets.contains(target))?))
    })
}

fn listener(socket: &Path) -> Listener {
    let table = fs::read("/proc/net/unix").unwrap_or_default();
    let (table, real) = (String::from_utf8_lossy(&table), fs::canonicalize(socket).unwrap_or_default());
    // `/var/run` is a link. Other folders may be on a file server that hangs.
    let is_same = |path: &Path| {
        path.file_name() == real.file_name() && fs::canonicalize(path).is_ok_and(|resolved| resolved == real)
    };
    let sockets = unix_sockets::listening(&table).filter(|(_, path)| is_same(Path::new(path)));
    let sockets: Vec<_> = sockets.map(|(number, _)| PathBuf::from(format!("socket:[{number}]"))).collect();
    if sockets.is_empty() {
        Listener::None(Instant::now())
    } else if descriptor(MANAGER, &sockets).is_none() {
        Listener::Engine
    } else {
        descriptor(process::ENGINE, &sockets).map_or_else(|| Listener::Manager(Instant::now()), Listener::Both)
    }
}

impl Activation {
    /// Whether the engine was stopped, and a connection would start it again.
    pub(crate) fn is_stopped(&mut self, socket: &Path) -> bool {
        let Ok(file) = fs::metadata(socket).map(|file| (file.ino(), file.ctime(), file.ctime_nsec())) else {
            return false;
        };
        match self.0.as_ref().filter(|(known, _)| *known == file).map(|(_, listener)| listener) {
            Some(Listener::Engine) => return false,
            Some(Listener::Both((link, open))) if fs::read_link(link).is_ok_and(|now| now == *open) => return false,
            Some(Listener::None(at)) if at.elapsed() < SEARCH_INTERVAL => return false,
            Some(Listener::Manager(at)) if at.elapsed() < SEARCH_INTERVAL => return true,
            _ => {}
        }
        let found = listener(socket);
        let is_first = matches!(found, Listener::Both(_) | Listener::Manager(_)) && File::create_new(SEEN).is_ok();
        let is_stopped = matches!(found, Listener::Manager(_)) && !is_first;
        self.0 = Some((file, found));
        is_stopped
    }
}
