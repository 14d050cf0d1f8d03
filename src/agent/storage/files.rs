//! What all files of the state directory share: how they are opened and locked, how long a write has waited, and the error.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Read as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::unistd::{Uid, User};

use crate::agent::mutex::lock;

/// A write that takes longer shows a disk that hangs.
const STALLED_AFTER: Duration = Duration::from_secs(10);

/// Since when a write is in progress. For one writer at a time.
#[derive(Debug, Default)]
pub(super) struct Busy(Mutex<Option<Instant>>);

impl Busy {
    pub(super) fn during<T>(&self, write: impl FnOnce() -> T) -> T {
        *lock(&self.0) = Some(Instant::now());
        let result = write();
        *lock(&self.0) = None;
        result
    }

    /// How long the present write has waited, if the disk hangs.
    pub(super) fn stalled_for(&self) -> Option<Duration> {
        lock(&self.0).map(|since| since.elapsed()).filter(|waited| *waited >= STALLED_AFTER)
    }
}

/// The state directory cannot be used. Its earlier content is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The directory or a file cannot be read or written.
    #[error("cannot {action} {}: {source}", .path.display())]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Another daemon uses the directory.
    #[error("state directory {} is in use by another gossipd; give each its own --state-dir", .0.display())]
    InUse(PathBuf),
    /// The directory belongs to another user.
    #[error(
        "state directory {} belongs to {}, and gossipd runs as {}: run it as the owner, or give it another --state-dir",
        .path.display(), user(*.owner), user(*.runs_as)
    )]
    Foreign {
        /// The directory.
        path: PathBuf,
        /// The user id of its owner.
        owner: u32,
        /// The user id that this daemon runs with.
        runs_as: u32,
    },
    /// A later version has written a file in a way that this one cannot read.
    #[error("{} was written by a later version of gossipd ({reason}): install that version", .path.display())]
    Later {
        /// The file.
        path: PathBuf,
        /// What this version does not know.
        reason: String,
    },
    /// A file is damaged or has another format.
    #[error("{} is damaged or of another version: {reason}; {remedy}", .path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
        /// What the operator can do.
        remedy: &'static str,
    },
}

impl StateError {
    /// The same error with another remedy, for a damaged file that the daemon can start without.
    pub(super) fn with_remedy(self, remedy: &'static str) -> Self {
        match self {
            Self::Damaged { path, reason, remedy: _ } => Self::Damaged { path, reason, remedy },
            other => other,
        }
    }

    /// Whether the disk has no room. Then everything can still be read.
    pub(crate) fn is_disk_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(self, Self::Io { source, .. } if matches!(source.kind(), StorageFull | QuotaExceeded))
    }
}

/// A user as `user NAME (uid N)`.
fn user(uid: u32) -> String {
    match User::from_uid(Uid::from_raw(uid)) {
        Ok(Some(user)) => format!("user {} (uid {uid})", user.name),
        _ => format!("uid {uid}"),
    }
}

/// Opens a file and refuses a symbolic link in its place: a link could lead out of the state directory.
pub(crate) fn open_no_link(path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    options.custom_flags(OFlag::O_NOFOLLOW.bits()).open(path).map_err(|error| match error.raw_os_error() {
        Some(code) if code == Errno::ELOOP as i32 => {
            io::Error::other("it is a symbolic link, and gossipd follows none there; put the file itself in its place")
        }
        _ => error,
    })
}

/// Overwrites the blocks of a file.
pub(super) fn fill_with_zeros(mut file: File) -> io::Result<()> {
    let bytes = file.metadata()?.len();
    io::copy(&mut io::repeat(0).take(bytes), &mut file)?;
    file.sync_all()
}

/// The same for a file with holes, which a full disk has no room to fill. It is open for reading, too.
pub(super) fn zero_used_pages(file: &File) -> io::Result<()> {
    const PAGE: u16 = 4096;
    let bytes = file.metadata()?.len();
    for at in (0..bytes).step_by(PAGE.into()) {
        let mut page = vec![0; u16::try_from(bytes - at).map_or(PAGE, |rest| rest.min(PAGE)).into()];
        file.read_exact_at(&mut page, at)?;
        if page.iter().any(|byte| *byte != 0) {
            page.fill(0);
            file.write_all_at(&page, at)?;
        }
    }
    file.sync_all()
}

/// Creates the file if it is missing, and locks it (`flock`) for as long as the returned value lives. Returns `None` if
/// another process holds the lock.
pub(crate) fn lock_file(path: &Path) -> io::Result<Option<File>> {
    let mut options = OpenOptions::new();
    let file = open_no_link(path, options.create(true).truncate(false).write(true).mode(0o600))?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}
