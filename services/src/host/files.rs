//! Files of the agent.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};

/// `None` if the file or folder does not exist. Other errors stay: an unreadable file is not a missing file.
pub(crate) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(None) } else { Err(error) })
}

/// Writes a file that is there whole, or not at all.
pub(crate) fn write_file(path: &Path, data: &[u8]) -> Result<()> {
    let shown = || format!("cannot write {}", path.display());
    if let Some(dir) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(dir).with_context(shown)?;
    }
    let new = path.with_extension("new");
    let write = || {
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&new)?;
        file.write_all(data)?;
        file.sync_all()?;
        fs::rename(&new, path)?;
        path.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
    };
    write().with_context(shown)
}

/// Whether files below a directory are in memory only.
fn is_in_memory(dir: &Path, mounts: &str) -> bool {
    let mounts = mounts.lines().filter_map(|line| {
        let mut words = line.split(' ').skip(1);
        Some((words.next()?, words.next()?))
    });
    // Of several at one place, the last covers the others.
    let under = mounts.filter(|(at, _)| dir.starts_with(at));
    let (_, kind) = under.max_by_key(|(at, _)| at.len()).unwrap_or_default();
    matches!(kind, "tmpfs" | "ramfs")
}

/// Refuses a place that is on a disk.
///
/// # Errors
/// It is.
pub(crate) fn check_in_memory(dir: &Path) -> Result<()> {
    let mounts = fs::read_to_string("/proc/self/mounts").context("/proc is not mounted")?;
    ensure!(is_in_memory(dir, &mounts), "{} is no tmpfs: secrets would be written to a disk", dir.display());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_file_is_none_and_unreadable_file_is_an_error() {
        assert!(matches!(if_found(fs::read("/proc/self/absent")), Ok(None)));
        assert!(if_found(fs::read("/proc/self")).is_err());
    }

    #[test]
    fn place_on_a_disk_is_told_from_one_in_memory() {
        let mounts = "/dev/sda1 / ext4 rw 0 0\ntmpfs /run tmpfs rw 0 0\n/dev/sda2 /run/disk ext4 rw 0 0\n";
        assert!(is_in_memory(Path::new("/run/gossipd-services"), mounts));
        assert!(!is_in_memory(Path::new("/run/disk/x"), mounts) && !is_in_memory(Path::new("/runner"), mounts));
    }
}
