//! The limit of open files, for all programs that serve connections.

use std::io;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The number of files that this process may have open.
pub fn limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Raises the [`limit`] as far as this process may. Shells and systemd give each program 1,024, until it asks for more.
///
/// # Errors
/// The kernel refuses.
pub fn raise_limit() -> io::Result<()> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    Ok(setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}
