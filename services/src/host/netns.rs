//! Work in another network namespace. Sockets, threads and programs stay in the namespace in which they were created.

use std::fs::File;
use std::path::Path;
use std::thread;

use anyhow::{Context as _, Result, anyhow};
use nix::sched::{CloneFlags, setns};

/// Does some work in the namespace that is mounted at a path. The calling thread waits, and stays in its own namespace.
///
/// # Errors
/// The path is no network namespace, or the work fails.
pub(crate) fn inside<T: Send>(path: &Path, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    let refused = || format!("cannot enter the network namespace {}", path.display());
    let entered = || {
        setns(File::open(path).with_context(refused)?, CloneFlags::CLONE_NEWNET).with_context(refused)?;
        work()
    };
    thread::scope(|scope| {
        thread::Builder::new().spawn_scoped(scope, entered)?.join().map_err(|_| anyhow!(refused()))?
    })
}
