//! Asks the kernel about the [folder behind a volume](Root). Nothing is written there: backups would copy it, and `initdb` refuses a folder
//! that has any file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use anyhow::Result;
use rustix::fs::{getxattr, removexattr, statvfs};

use super::block_devices;
use super::mounts::{Mount, Mounts};
use crate::model::volumes::root::{Attached, Disk, Root};
use crate::model::volumes::root_stamp::ATTRIBUTE;

/// Links to absent folders that are followed in one path, at most.
const LINKS_MAX: u8 = 4;

/// A path without links. Its end may be absent, as below the mount point of a missing disk.
fn resolve(path: &Path, links_left: u8) -> Option<PathBuf> {
    if let Ok(found) = fs::canonicalize(path) {
        return Some(found);
    }
    let parent = resolve(path.parent()?, links_left)?;
    let own = parent.join(path.file_name()?);
    match fs::read_link(&own) {
        Ok(target) => resolve(&parent.join(target), links_left.checked_sub(1)?),
        Err(_) => Some(own),
    }
}

/// Whether a folder has files, or cannot be read. Each ext4 has `lost+found`.
pub(crate) fn has_files(folder: &Path) -> bool {
    match fs::read_dir(folder) {
        Ok(mut files) => files.any(|file| !file.is_ok_and(|file| file.file_name() == "lost+found")),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// Removes the stamp of gossipd 0.6.0, if the folder is still on this mount.
pub(super) fn remove_stamp(folder: &Path, mount: u64) -> Result<()> {
    if Mounts::read().id_at(folder) == Some(mount) {
        removexattr(folder, ATTRIBUTE)?;
    }
    Ok(())
}

/// See [`Disk::id`].
fn id(mount: &Mount) -> Option<String> {
    if block_devices::has_number(&mount.kind) {
        // The halves are in the order of `stat -f`.
        let id = statvfs(&mount.at).ok()?.f_fsid.rotate_left(32);
        return (id != 0).then(|| format!("{id:x}"));
    }
    // The source may be a name that does not exist, such as /dev/root.
    let names = [format!("/dev/block/{}", mount.device), mount.source.clone()];
    let device = names.iter().find(|name| name.starts_with("/dev/") && Path::new(name).exists())?;
    // Not from its cache, which has the disk that had this name before.
    let exported = block_devices::blkid(["-p", "-s", "UUID", device]).ok()?;
    exported.lines().find_map(|line| line.strip_prefix("UUID=")).map(str::to_owned)
}

/// One look at some folders.
#[derive(Debug)]
pub(super) struct Roots {
    pub(super) mounts: Mounts,
    /// By the numbers of their devices.
    ids: BTreeMap<String, Option<String>>,
    /// None: no folder has needed them yet.
    attached: Option<Arc<Attached>>,
}

impl Roots {
    pub(super) fn new() -> Self {
        Self { mounts: Mounts::read(), ids: BTreeMap::new(), attached: None }
    }

    /// `engine`: the engine's folder `volumes`, for a volume. None: a file server has the folder, or its mount is unknown.
    pub(super) fn read(&mut self, folder: &Path, engine: Option<&Path>) -> Option<Root> {
        // A file server may hang.
        if self.mounts.export(folder.to_str()?) != 0 {
            return None;
        }
        let path = resolve(folder, LINKS_MAX)?;
        let has_files = has_files(&path);
        if self.mounts.is_idle_autofs(&path) {
            // The look has mounted the disk, if it is there.
            self.mounts = Mounts::read();
        }
        let text = path.to_str().filter(|path| self.mounts.export(path) == 0)?;

        let mount = self.mounts.disk_at(&path)?;
        let id = self.ids.entry(mount.device.clone()).or_insert_with(|| id(mount));
        let attached = Arc::clone(self.attached.get_or_insert_with(|| Arc::new(block_devices::attached())));
        let bound = if mount.root == Path::new("/") { String::new() } else { format!("[{}]", mount.root.display()) };
        let disk = Disk {
            point: mount.at.to_str()?.to_owned(),
            source: mount.source.clone(),
            id: id.as_ref().map(|id| format!("{id}{bound}")),
            uuid: id.as_ref().and_then(|id| attached.file_systems.get(id)).map(|system| system.uuid.clone()),
            mount: self.mounts.id_at(&path)?,
            has_engine: engine
                .and_then(|engine| resolve(engine, LINKS_MAX))
                .is_some_and(|engine| engine.starts_with(&mount.at)),
        };

        let mut value = [[0; 8]; 2];
        let stamp =
            getxattr(&path, ATTRIBUTE, value.as_flattened_mut()).ok().map(|_| value.map(u64::from_be_bytes).into());
        let is_in_memory = matches!(&*mount.kind, "tmpfs" | "ramfs");
        Some(Root { path: text.to_owned(), disk, is_in_memory, has_files, stamp, attached })
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn link_to_a_missing_disk_leads_below_its_mount_point_and_a_circle_of_links_nowhere() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| fs::canonicalize(dir.path()).unwrap().join(name);
        fs::create_dir(at("mnt")).unwrap();
        symlink("mnt/docker", at("docker")).unwrap();
        symlink("circle", at("circle")).unwrap();
        assert_eq!(resolve(&at("docker/volumes/data"), LINKS_MAX), Some(at("mnt/docker/volumes/data")));
        assert_eq!(resolve(&at("circle/data"), LINKS_MAX), None);
    }

    #[test]
    fn folder_has_files_unless_it_is_known_to_have_only_lost_and_found() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("lost+found")).unwrap();
        assert!(!has_files(dir.path()) && !has_files(&dir.path().join("absent")));
        fs::write(dir.path().join("row"), "").unwrap();
        assert!(has_files(dir.path()) && has_files(&dir.path().join("row")));
    }
}
