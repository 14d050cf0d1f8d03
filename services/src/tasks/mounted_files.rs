//! Files that are each mounted at their place in a container. They last as long as the container runs.
//!
//! Secrets, and configs for a read-only file system, are in memory. A config within a mount is on the disk: its container may change it, and
//! must not fill `/run`, where it could not execute a file either.

use std::fs::{self, DirBuilder, Permissions};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use crate::host::files::if_found;
use crate::model::tar::File;

/// Has a folder for each container.
const DIR: &str = "/run/gossipd-services/configs";
/// The same in the state directory of the agent.
const OWN_DIR: &str = "task-files";

/// Refuses to write secrets to a disk.
///
/// # Errors
/// The directory is on one.
pub(crate) fn check_in_memory() -> Result<()> {
    crate::host::files::check_in_memory(Path::new(DIR))
}

/// Writes the files of a container. Returns the path of each one, here and in the container.
///
/// # Errors
/// A file cannot be written.
pub(crate) fn write(container: &str, files: &[File]) -> Result<Vec<(PathBuf, String)>> {
    write_below(Path::new(DIR), container, files)
}

/// The same for the files that the container may change.
///
/// # Errors
/// A file cannot be written.
pub(crate) fn write_own(state_dir: &Path, container: &str, files: &[File]) -> Result<Vec<(PathBuf, String)>> {
    if files.is_empty() {
        return Ok(Vec::new());
    }
    write_below(&std::path::absolute(state_dir.join(OWN_DIR))?, container, files)
}

fn write_below(dir: &Path, container: &str, files: &[File]) -> Result<Vec<(PathBuf, String)>> {
    let dir = dir.join(container);
    // Only the engine has to get there.
    DirBuilder::new().recursive(true).mode(0o700).create(&dir).with_context(|| format!("cannot create {dir:?}"))?;
    let mount = |(n, file): (usize, &File)| {
        let path = dir.join(n.to_string());
        let written = fs::write(&path, &file.data)
            .and_then(|()| chown(&path, Some(file.owner.0), Some(file.owner.1)))
            .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(file.mode)));
        written.with_context(|| format!("cannot write {path:?}"))?;
        Ok((path, format!("/{}", file.path)))
    };
    files.iter().enumerate().map(mount).collect()
}

/// Removes the files of a container that has ended.
pub(crate) fn remove(state_dir: &Path, container: &str) {
    for dir in [Path::new(DIR), &state_dir.join(OWN_DIR)] {
        if let Err(error) = if_found(fs::remove_dir_all(dir.join(container))) {
            tracing::warn!("configs of {container}: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn each_file_has_a_mount_with_its_mode() {
        let dir = tempfile::tempdir().unwrap();
        let owner = fs::metadata(dir.path()).map(|found| (found.uid(), found.gid())).unwrap();
        let file = |path: &str, mode| File { path: path.to_owned(), mode, owner, data: path.into() };
        let mounts = write_below(dir.path(), "web.1.x", &[file("etc/a", 0o444), file("b", 0o400)]).unwrap();
        let found: Vec<_> = mounts
            .iter()
            .map(|(source, target)| {
                let mode = fs::metadata(source).unwrap().mode() & 0o7777;
                (target.clone(), fs::read_to_string(source).unwrap(), mode)
            })
            .collect();
        let expected = [("/etc/a", "etc/a", 0o444), ("/b", "b", 0o400)];
        assert_eq!(found, expected.map(|(target, text, mode)| (target.to_owned(), text.to_owned(), mode)));
    }
}
