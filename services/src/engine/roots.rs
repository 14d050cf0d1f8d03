//! Reads and writes the [stamp](crate::model::volumes::root_stamp) on the root folder of a volume. No file goes into a volume: `initdb`
//! refuses a folder that has any, and the engine fills only empty volumes.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Mutex;

use anyhow::{Context as _, Result};
use rustix::fs::{XattrFlags, getxattr, setxattr};
use rustix::io::Errno;

use super::mounts::Mounts;
use crate::model::volumes::root_stamp::{ATTRIBUTE, Root, RootStamp};

/// None: the folder cannot be read, or is in memory.
pub(super) fn read(folder: &Path, mounts: &Mounts) -> Option<Root> {
    let mut value = [[0; 8]; 2];
    let stamp = match getxattr(folder, ATTRIBUTE, value.as_flattened_mut()) {
        Ok(_) => Some(value.map(u64::from_be_bytes).into()),
        Err(Errno::NODATA | Errno::NOTSUP) => None,
        Err(_) => return None,
    };
    let has_files = fs::read_dir(folder).ok()?.flatten().any(|file| file.file_name() != "lost+found");
    Some(Root { stamp, mount: mounts.id_at(&fs::canonicalize(folder).ok()?)?, has_files })
}

/// Returns when this stamp, or a later stamp, is on the disk.
pub(super) fn write(folder: &Path, mounts: &Mounts, RootStamp { id, count, mount }: RootStamp) -> Result<()> {
    // Two tasks may start on a volume at once. The count must not fall behind the record of either task.
    static WRITING: Mutex<()> = Mutex::new(());
    let writing = WRITING.lock();
    let root = read(folder, mounts).filter(|root| root.mount == mount).context("its disk has changed")?;
    let count = root.stamp.filter(|stamp| stamp.0 == id).map_or(count, |stamp| stamp.1.max(count));
    setxattr(folder, ATTRIBUTE, [id, count].map(u64::to_be_bytes).as_flattened(), XattrFlags::empty())?;
    drop(writing);
    Ok(File::open(folder)?.sync_all()?)
}
