//! Where the target of a move keeps data until all of it is there. No volume ever has a part of it.
//!
//! ```text
//! volumes/NAME/_data               the volume, which is empty until `tree` takes its place
//! volumes/NAME/gossipd-move/tree   what has arrived
//! volumes/NAME/gossipd-move/seal   the stamp of the seal. Without `tree`, it says that `_data` has all data of the sealed copy
//! ```
//! The engine ignores the folder, and removes it with the volume. The kernel renames a folder only onto an empty folder.
//!
//! No label marks an incomplete volume, as Docker cannot remove a label later. The archive is not a tar file, whose entries have paths.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use crate::engine::mounts::Mounts;
use crate::host::archive::pack::survey;
use crate::host::files::{if_found, write_file};
use crate::model::volumes::orders::Content;

const FOLDER: &str = "gossipd-move";
const TREE: &str = "tree";
const SEAL: &str = "seal";

/// What the volume with this folder has. `stamp`: that of the seal on the source.
pub(super) fn content(data: &Path, stamp: Option<u64>) -> Result<Content> {
    let (folder, shown) = (data.with_file_name(FOLDER), || format!("cannot read {}", data.display()));
    let committed = fs::read_to_string(folder.join(SEAL)).ok().and_then(|text| text.parse().ok());
    Ok(if stamp.is_some() && committed == stamp && !folder.join(TREE).try_exists().with_context(shown)? {
        Content::Copy
    } else if fs::read_dir(data).with_context(shown)?.next().is_some() {
        Content::Other
    } else {
        Content::Nothing
    })
}

/// The bytes that a user other than root can write to the disk with a folder.
pub(super) fn free_bytes(folder: &Path) -> Result<u64> {
    let disk = rustix::fs::statvfs(folder).with_context(|| folder.display().to_string())?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// The room for the data of the volume with this folder. What an earlier try has left is deleted first, so it counts as room.
///
/// # Errors
/// No tree can take the place of the folder.
pub(super) fn room(data: &Path) -> Result<u64> {
    ensure!(
        !data.is_symlink() && !Mounts::read().is_mount_point(&fs::canonicalize(data)?),
        "{} is a mount point or a link, which a move cannot replace: mount the disk one folder higher, with an empty folder _data on it",
        data.display()
    );
    Ok(free_bytes(data)?.saturating_add(survey(&data.with_file_name(FOLDER)).map_or(0, |left| left.bytes)))
}

/// Dropping it deletes an incomplete tree.
#[derive(Debug)]
pub(super) struct Staging {
    data: PathBuf,
    folder: PathBuf,
    /// All files have arrived. They stay if the move fails, as the source may have lost them meanwhile.
    pub(super) is_complete: bool,
}

impl Staging {
    /// Deletes what an earlier move has left beside the volume with this folder.
    pub(super) fn begin(data: PathBuf) -> Result<Self> {
        ensure!(content(&data, None)? == Content::Nothing, "it has data already");
        let staging = Self { folder: data.with_file_name(FOLDER), data, is_complete: false };
        let created = staging.clear().and_then(|()| DirBuilder::new().mode(0o700).create(&staging.folder));
        created.with_context(|| format!("cannot create {}", staging.folder.display()))?;
        Ok(staging)
    }

    /// The stamp goes first: without the tree, it would speak for the volume.
    fn clear(&self) -> io::Result<()> {
        if_found(fs::remove_file(self.folder.join(SEAL)).and_then(|()| File::open(&self.folder)?.sync_all()))?;
        if_found(fs::remove_dir_all(&self.folder)).map(drop)
    }

    pub(super) fn tree(&self) -> PathBuf {
        self.folder.join(TREE)
    }

    /// Returns when the tree is on the disk.
    pub(super) fn sync(&self) -> Result<()> {
        rustix::fs::syncfs(File::open(&self.folder)?).context("cannot sync the disk")
    }

    /// Makes the tree the content of the volume. `stamp`: that of the seal, if slots have their data there.
    pub(super) fn commit(self, stamp: Option<u64>) -> Result<()> {
        if let Some(stamp) = stamp {
            write_file(&self.folder.join(SEAL), stamp.to_string().as_bytes())?;
        }
        fs::rename(self.tree(), &self.data).with_context(|| format!("cannot replace {}", self.data.display()))?;
        self.sync()
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if self.tree().exists()
            && !self.is_complete
            && let Err(error) = self.clear()
        {
            tracing::warn!("cannot delete {}: {error}", self.folder.display());
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    fn with_row(data: &Path) -> Staging {
        let staging = Staging::begin(data.to_owned()).unwrap();
        fs::create_dir(staging.tree()).and_then(|()| fs::write(staging.tree().join("row"), "1")).unwrap();
        staging
    }

    #[test]
    fn volume_that_a_released_agent_has_received_is_the_copy_of_its_move() {
        for folder in crate::released::group::groups_with_moves().iter().map(|group| group.join("moved")) {
            let stamp = fs::read_to_string(folder.join("gossipd-move/seal")).unwrap().parse().ok();
            assert_eq!(content(&folder.join("_data"), stamp).unwrap(), Content::Copy);
        }
    }

    #[test]
    fn complete_tree_outlasts_a_failed_move_and_a_link_takes_no_tree() {
        let dir = tempfile::tempdir().unwrap();
        let [data, link] = ["_data", "link"].map(|name| dir.path().join(name));
        fs::create_dir(&data).and_then(|()| std::os::unix::fs::symlink(&data, &link)).unwrap();
        for is_complete in [true, false] {
            let mut staging = with_row(&data);
            staging.is_complete = is_complete;
            drop(staging);
            assert_eq!(dir.path().join("gossipd-move/tree/row").exists(), is_complete);
        }
        assert!(room(&data).is_ok() && room(&link).unwrap_err().to_string().contains("one folder higher"));
    }

    #[test]
    fn volume_has_all_data_of_its_seal_or_nothing_and_other_data_is_never_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("_data");
        fs::create_dir(&data).unwrap();
        let found = || [Some(7), Some(8), None].map(|stamp| content(&data, stamp).unwrap());

        // The agent is killed just before the rename.
        let killed = with_row(&data);
        fs::write(killed.folder.join(SEAL), "7").unwrap();
        let _killed = std::mem::ManuallyDrop::new(killed);
        assert_eq!(found(), [Content::Nothing; 3]);

        let staging = with_row(&data);
        fs::write(data.join("other"), "2").unwrap();
        assert!(staging.commit(Some(7)).is_err() && Staging::begin(data.clone()).is_err());
        assert_eq!((found(), dir.path().join(FOLDER).exists()), ([Content::Other; 3], false));

        fs::remove_file(data.join("other")).unwrap();
        with_row(&data).commit(Some(7)).unwrap();
        assert_eq!((found(), data.join("row").exists()), ([Content::Copy, Content::Other, Content::Other], true));
    }
}
