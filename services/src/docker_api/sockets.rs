//! The sockets of the Docker API: for clients on this machine, for tasks, and one that only reads.
//!
//! # Rights
//! Users of the socket can do with the local engine what root can. So its mode is 0660, and it has a group of its own. gossipd
//! decides for each caller, by its rule for writers, whether it may change the cluster, or see logs and join tokens. That prevents
//! mistakes: a container that mounts gossipd's socket is root there.
//!
//! Tasks that mount the engine's socket get one of the agent ([`serve_tasks`]), with the rights of the engine's.
//!
//! The read-only socket has the group and the mode of gossipd's socket: it shows what a user with read access sees there.

use std::fs::{self, Permissions};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use tokio::io::copy_bidirectional;
use tokio::net::{UnixListener, UnixStream};
use tokio::time::sleep;

use super::api::Api;
use super::connection;
use super::places::Places;
use crate::engine::Docker;

/// The group of the socket if none is named. The package creates it.
const DEFAULT_GROUP: &str = "gossipd-docker";

/// Pause after a connection that could not be accepted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The id of a group of this machine, by its name or id. Without a name: [`DEFAULT_GROUP`], if it exists.
fn gid_of(name: Option<&str>) -> Result<Option<u32>> {
    let groups = fs::read_to_string("/etc/group").unwrap_or_default();
    let wanted = name.unwrap_or(DEFAULT_GROUP);
    let entry = |line: &str| {
        let mut fields = line.split(':');
        let is_wanted = fields.next() == Some(wanted);
        is_wanted.then(|| fields.nth(1)?.parse().ok()).flatten()
    };
    let found = groups.lines().find_map(entry).or_else(|| wanted.parse().ok());
    if found.is_none() && name.is_some() {
        bail!("/etc/group has no group {wanted:?}");
    }
    Ok(found)
}

/// Creates a socket. Replaces that of an earlier process.
pub(super) fn bind(path: &Path, (uid, gid): (Option<u32>, Option<u32>), mode: u32) -> io::Result<UnixListener> {
    let _ = fs::remove_file(path);
    let listener = UnixListener::bind(path)?;
    chown(path, uid, gid)?;
    fs::set_permissions(path, Permissions::from_mode(mode))?;
    Ok(listener)
}

/// The next connection.
pub(super) async fn accept(listener: &UnixListener) -> UnixStream {
    loop {
        if let Ok((stream, _)) = listener.accept().await {
            return stream;
        }
        // Too many open files. Some close meanwhile.
        sleep(ACCEPT_PAUSE).await;
    }
}

/// Serves the socket until the program ends.
///
/// # Errors
/// The socket cannot be created.
pub(crate) async fn serve(path: &Path, group: Option<&str>, api: Api) -> Result<()> {
    let refused = || format!("cannot create the socket {}", path.display());
    // A socket that is in use belongs to another agent.
    if std::os::unix::net::UnixStream::connect(path).is_ok() {
        bail!("{}: another program listens there", refused());
    }
    let (gid, mode) = if api.is_readonly {
        let of_gossipd = fs::metadata(api.client.path()).with_context(refused)?;
        (Some(of_gossipd.gid()), of_gossipd.mode())
    } else {
        (gid_of(group).with_context(refused)?, 0o660)
    };
    let listener = bind(path, (None, gid), mode).with_context(refused)?;
    if !api.is_readonly {
        tracing::info!("Docker API: docker context create gossipd --docker host=unix://{}", path.display());
    }
    serve_all(&listener, &api).await
}

async fn serve_all(listener: &UnixListener, api: &Api) -> Result<()> {
    let places = Arc::new(Places::of_socket());
    loop {
        let place = places.connection().await.context("the socket takes no connections")?;
        let (stream, api, places) = (accept(listener).await, api.clone(), Arc::clone(&places));
        tokio::spawn(async move {
            // A client that hangs up ends its request.
            let _ = connection::serve(stream, api, &places, place).await;
        });
    }
}

/// The socket for tasks that mount the engine's. Containers keep it, so it has to outlive this program: systemd holds it, and passes it
/// as standard input.
#[derive(Debug)]
pub(crate) struct TaskSocket {
    listener: UnixListener,
    pub(crate) path: PathBuf,
}

impl TaskSocket {
    /// The socket that this program has inherited, with the rights of the engine's. None: standard input is something else.
    pub(crate) fn inherited(engine: &Path) -> Option<Self> {
        let input = io::stdin().as_fd().try_clone_to_owned().ok()?;
        let listener = std::os::unix::net::UnixListener::from(input);
        let path = listener.local_addr().ok()?.as_pathname()?.to_owned();
        listener.set_nonblocking(true).ok()?;
        // Without an engine there are no tasks. The next start finds it.
        if let Ok(of_engine) = fs::metadata(engine) {
            let _ = chown(&path, Some(of_engine.uid()), Some(of_engine.gid()));
            let _ = fs::set_permissions(&path, of_engine.permissions());
        }
        Some(Self { listener: UnixListener::from_std(listener).ok()?, path })
    }
}

impl TaskSocket {
    /// Passes all connections on to the engine.
    pub(crate) async fn forward_all(&self, docker: &Docker) -> ! {
        let places = Places::of_socket();
        loop {
            let mut place = places.connection().await;
            let (mut stream, docker) = (accept(&self.listener).await, docker.clone());
            // Its requests are not read, so each one may be a stream.
            if let Some(place) = &mut place {
                places.share(place);
            }
            tokio::spawn(async move {
                // Either side may hang up.
                if let Ok(mut engine) = docker.connect().await {
                    let _ = copy_bidirectional(&mut stream, &mut engine).await;
                }
                drop(place);
            });
        }
    }
}

/// Serves tasks until the program ends.
///
/// # Errors
/// None: connections that fail end by themselves.
pub(crate) async fn serve_tasks(socket: Option<TaskSocket>, api: Api) -> Result<()> {
    match socket {
        Some(socket) => serve_all(&socket.listener, &api).await,
        None => std::future::pending().await,
    }
}
