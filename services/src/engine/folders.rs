//! Asks the kernel what is at the paths of the host that tasks write. Only local file systems are opened, as the others may hang.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Component, Path, PathBuf};

use super::mounts::{Mounts, NETWORK_FILE_SYSTEMS};
use super::roots::{Roots, has_files};
use super::volumes::{last_change, last_write};
use crate::host::clock::now_unix_ms;
use crate::model::volumes::folders::{Interest, Kind, Seen};
use crate::model::volumes::root::{Disk, Root};

/// File systems on the disks of one machine. An overlay is the root of a machine that is itself a container.
const LOCAL_FILE_SYSTEMS: [&str; 15] = [
    "ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "bcachefs", "f2fs", "jfs", "reiserfs", "nilfs2", "vfat", "exfat",
    "ntfs3", "overlay",
];
/// File systems that keep no data through a reboot.
const VOLATILE_FILE_SYSTEMS: [&str; 13] = [
    "tmpfs",
    "ramfs",
    "devtmpfs",
    "devpts",
    "proc",
    "sysfs",
    "cgroup",
    "cgroup2",
    "mqueue",
    "hugetlbfs",
    "debugfs",
    "tracefs",
    "bpf",
];
/// Links that are followed in one path, at most.
const LINKS_MAX: u8 = 16;
/// A copy has ended when no file has changed for so long, in milliseconds.
const QUIET_MS: u64 = 3_000;

/// What a folder would be on the file system that holds a path.
fn kind_at(mounts: &Mounts, path: &Path) -> Kind {
    match mounts.file_system_at(path) {
        Some(name) if LOCAL_FILE_SYSTEMS.contains(&name) => Kind::Local,
        Some(name) if VOLATILE_FILE_SYSTEMS.contains(&name) => Kind::NoFolder,
        Some(name) if NETWORK_FILE_SYSTEMS.contains(&name) => Kind::Network,
        _ => Kind::Foreign,
    }
}

/// A path without the links that can be read safely. Its end may be absent.
fn locate(mounts: &Mounts, path: &Path, links_left: &mut u8) -> PathBuf {
    let mut found = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            found.pop();
            continue;
        }
        found.push(part);
        if matches!(kind_at(mounts, &found), Kind::Local | Kind::NoFolder)
            && *links_left > 0
            && let Ok(target) = fs::read_link(&found)
        {
            *links_left -= 1;
            found.pop();
            found = locate(mounts, &found.join(target), links_left);
        }
    }
    found
}

/// Whether an operator may still be copying files into a folder.
fn is_changing(folder: &Path) -> bool {
    last_change(folder).is_some_and(|changed_ms| changed_ms.abs_diff(now_unix_ms()) < QUIET_MS)
}

fn look(roots: &mut Roots, path: &str, interest: Interest) -> Seen {
    let is_used = matches!(interest, Interest::Used | Interest::Former);
    let mut place = locate(&roots.mounts, Path::new(path), &mut { LINKS_MAX });
    if is_used && roots.mounts.is_idle_autofs(&place) {
        let _ = fs::read_dir(&place);
        roots.mounts = Mounts::read();
        place = locate(&roots.mounts, &place, &mut { LINKS_MAX });
    }

    let system = kind_at(&roots.mounts, &place);
    let kind = match system {
        Kind::Local => {
            fs::metadata(&place).map_or(Kind::Unknown, |found| if found.is_dir() { system } else { Kind::NoFolder })
        }
        _ => system,
    };
    let is_former = interest == Interest::Former && kind == Kind::Local && !is_changing(&place);
    let written_ms = is_former.then(|| last_write(&place)).flatten();
    if system == Kind::Local
        && is_used
        && let Some(root) = roots.read(&place, None)
    {
        return Seen { kind, root, written_ms };
    }

    let point = roots.mounts.disk_at(&place).map(|mount| mount.at.to_string_lossy().into_owned());
    let root = Root {
        path: place.to_string_lossy().into_owned(),
        disk: Disk { point: point.unwrap_or_default(), ..Disk::default() },
        is_in_memory: system == Kind::NoFolder,
        has_files: kind == Kind::Local && has_files(&place) && !(interest == Interest::Awaited && is_changing(&place)),
        ..Root::default()
    };
    Seen { kind, root, written_ms }
}

/// See [`Engine::folders`](super::api::Engine::folders).
pub(super) fn look_at(paths: &BTreeMap<String, Interest>) -> BTreeMap<String, Seen> {
    let mut roots = Roots::new();
    paths.iter().map(|(path, interest)| (path.clone(), look(&mut roots, path, *interest))).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt as _, symlink};
    use std::os::unix::net::UnixListener;
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn only_a_folder_of_a_known_disk_file_system_is_local() {
        let dir = tempfile::tempdir().unwrap();
        let top = fs::canonicalize(dir.path()).unwrap();
        for name in ["empty", "full", "nfs", "s3", "memory", "later", "auto"] {
            fs::create_dir(top.join(name)).unwrap();
        }
        fs::write(top.join("full/row"), "").unwrap();
        let _socket = UnixListener::bind(top.join("socket")).unwrap();
        for (link, target) in [("to-full", "empty/../full"), ("to-nfs", "nfs/db"), ("circle", "circle")] {
            symlink(target, top.join(link)).unwrap();
        }
        let mounted =
            [("nfs", "nfs4"), ("s3", "fuse.s3fs"), ("memory", "tmpfs"), ("later", "newfs"), ("auto", "autofs")];
        let lines = mounted.map(|(name, kind)| format!("2 1 0:2 / {} rw - {kind} x rw\n", top.join(name).display()));
        let mut roots = Roots::new();
        roots.mounts = Mounts::parse(&format!("1 1 8:1 / / rw - ext4 /dev/sda rw\n{}", lines.concat()));

        for (name, expected) in [
            ("empty", (Kind::Local, false)),
            ("full", (Kind::Local, true)),
            ("to-full", (Kind::Local, true)),
            ("full/row", (Kind::NoFolder, false)),
            ("socket", (Kind::NoFolder, false)),
            ("memory", (Kind::NoFolder, false)),
            ("nfs/db", (Kind::Network, false)),
            ("to-nfs", (Kind::Network, false)),
            ("s3", (Kind::Foreign, false)),
            ("later", (Kind::Foreign, false)),
            ("auto", (Kind::Foreign, false)),
            ("absent", (Kind::Unknown, false)),
            ("circle", (Kind::Unknown, false)),
        ] {
            let seen = look(&mut roots, top.join(name).to_str().unwrap(), Interest::Other);
            assert_eq!((seen.kind, seen.root.has_files), expected, "{name}");
        }

        // The copy into that folder may go on.
        fs::write(top.join("full/row"), "more").unwrap();
        assert!(!look(&mut roots, top.join("full").to_str().unwrap(), Interest::Awaited).root.has_files);
    }

    #[test]
    fn only_the_content_of_a_file_counts_as_written() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("base")).unwrap();
        let file = fs::File::create(dir.path().join("base/row")).unwrap();
        file.set_modified(UNIX_EPOCH + Duration::from_secs(7)).unwrap();
        file.set_permissions(fs::Permissions::from_mode(0o400)).unwrap();
        assert_eq!(last_write(dir.path()), Some(7_000));

        file.set_modified(UNIX_EPOCH + Duration::from_millis(2 * now_unix_ms())).unwrap();
        assert!(last_write(dir.path()) <= Some(now_unix_ms()));
    }
}
