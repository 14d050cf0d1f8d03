//! The mounts of this machine, as the kernel lists them.

use std::path::{Path, PathBuf};

use crate::model::ids::fnv1a;

/// File systems whose data is on other machines, as `mount` and the option `type` of a volume name them.
pub(super) const NETWORK_FILE_SYSTEMS: [&str; 12] = [
    "nfs",
    "nfs4",
    "cifs",
    "smb3",
    "ceph",
    "fuse.ceph-fuse",
    "glusterfs",
    "fuse.glusterfs",
    "fuse.sshfs",
    "fuse.juicefs",
    "lustre",
    "beegfs",
];

/// A hash that is not 0.
pub(super) fn hash<'a>(parts: impl IntoIterator<Item = &'a str>) -> u64 {
    fnv1a(parts.into_iter().flat_map(|part| part.bytes().chain([0]))).max(1)
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Mount {
    /// `MAJOR:MINOR`. The next boot may give the disk other numbers.
    pub(super) device: String,
    /// The folder of the file system that is mounted.
    pub(super) root: PathBuf,
    pub(super) at: PathBuf,
    pub(super) kind: String,
    pub(super) source: String,
}

impl Mount {
    fn id(&self) -> u64 {
        // The engine binds its folder onto itself, so only `root` tells that mount from a bind of another folder of the disk.
        hash([&*self.at.to_string_lossy(), &self.source, &self.root.to_string_lossy()])
    }
}

/// The file systems of this machine.
#[derive(Debug, Default)]
pub(crate) struct Mounts(Vec<Mount>);

/// The kernel writes these four characters as octal numbers.
fn unescape(word: &str) -> String {
    word.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\")
}

fn holder<'a, 'b>(mounts: impl Iterator<Item = &'a Mount>, path: &'b Path) -> Option<(&'a Mount, &'b Path)> {
    // Of several mounts at one place, the last covers the others.
    let under = mounts.filter_map(|mount| Some((mount, path.strip_prefix(&mount.at).ok()?)));
    under.max_by_key(|(mount, _)| mount.at.components().count())
}

impl Mounts {
    pub(crate) fn read() -> Self {
        Self::parse(&String::from_utf8_lossy(&std::fs::read("/proc/self/mountinfo").unwrap_or_default()))
    }

    /// Reads the text of `/proc/self/mountinfo`. Lines of another form are left out.
    pub(crate) fn parse(text: &str) -> Self {
        let mount = |line: &str| {
            let (place, system) = line.split_once(" - ")?;
            let (mut place, mut system) = (place.split(' ').skip(2).map(unescape), system.split(' ').map(unescape));
            Some(Mount {
                device: place.next()?,
                root: place.next()?.into(),
                at: place.next()?.into(),
                kind: system.next()?,
                source: system.next()?,
            })
        };
        Self(text.lines().filter_map(mount).collect())
    }

    /// The mount that holds a path, and the rest of the path.
    fn holder<'a>(&self, path: &'a Path) -> Option<(&Mount, &'a Path)> {
        holder(self.0.iter(), path)
    }

    /// The mount of the disk that holds a path. An idle autofs is no disk, and neither is a folder that is bound onto itself, as the engine
    /// does with its own folder.
    pub(crate) fn disk_at(&self, path: &Path) -> Option<&Mount> {
        let mut disks: Vec<&Mount> = Vec::new();
        for mount in self.0.iter().filter(|mount| path.starts_with(&mount.at) && mount.kind != "autofs") {
            let shows_the_same =
                |(below, rest): (&Mount, &Path)| below.device == mount.device && below.root.join(rest) == mount.root;
            if !holder(disks.iter().copied(), &mount.at).is_some_and(shows_the_same) {
                disks.push(mount);
            }
        }
        holder(disks.into_iter(), path).map(|(mount, _)| mount)
    }

    /// The type of the file system that holds a path.
    pub(super) fn file_system_at(&self, path: &Path) -> Option<&str> {
        self.holder(path).map(|(mount, _)| mount.kind.as_str())
    }

    pub(super) fn is_idle_autofs(&self, path: &Path) -> bool {
        self.file_system_at(path) == Some("autofs")
    }

    /// See [`Disk::mount`](crate::model::volumes::root::Disk::mount).
    pub(super) fn id_at(&self, path: &Path) -> Option<u64> {
        self.holder(path).map(|(mount, _)| mount.id())
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = u64> {
        self.0.iter().map(Mount::id)
    }

    pub(crate) fn is_mount_point(&self, path: &Path) -> bool {
        self.0.iter().any(|mount| mount.at == path)
    }

    /// The export at a path; 0: the path is on no network file system. The path is not opened, as a file server may hang.
    pub(crate) fn export(&self, path: &str) -> u64 {
        let found = self.holder(Path::new(path));
        found.filter(|(mount, _)| NETWORK_FILE_SYSTEMS.contains(&mount.kind.as_str())).map_or(0, |(mount, rest)| {
            let folder = format!("{}/{}/{}", mount.source, mount.root.display(), rest.display());
            hash(folder.split('/').filter(|part| !part.is_empty()))
        })
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::random::numbers;

    pub(in crate::engine) const MOUNTS: &str = "\
21 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
40 21 0:40 / /mnt/filer rw shared:20 - autofs systemd-1 rw
41 40 0:41 / /mnt/filer rw shared:21 - nfs4 10.130.0.9:/srv rw,vers=4.2
42 21 0:41 /db /mnt/my\\040db rw - nfs4 10.130.0.9:/srv rw
43 41 8:2 / /mnt/filer/scratch rw - xfs /dev/sdb rw
44 21 0:42 / /mnt/other rw - nfs 10.130.0.8:/srv rw
";

    #[test]
    fn paths_have_one_export_if_they_lead_to_one_folder_of_a_file_server() {
        let mounts = Mounts::parse(MOUNTS);
        let db = mounts.export("/mnt/filer/db");
        assert!(db != 0 && db == mounts.export("/mnt/my db/"));
        assert!(["/mnt/filer/web", "/mnt/other/db"].iter().all(|path| ![0, db].contains(&mounts.export(path))));
        assert_eq!(["/mnt/filer2", "/mnt/filer/scratch/db", "/srv", ""].map(|path| mounts.export(path)), [0; 4]);
    }

    #[test]
    fn mount_is_another_mount_with_another_disk_or_folder() {
        let id = |line: &str| {
            Mounts::parse(&format!("{MOUNTS}50 21 8:1 {line} rw")).id_at(Path::new("/docker/volumes/data"))
        };
        let recorded = id("/large /docker rw - ext4 /dev/sda1");
        assert_eq!(id("/large /docker ro shared:9 - ext4 /dev/sda1"), recorded);
        for other in ["/docker /docker rw - ext4 /dev/sda1", "/large /docker rw - ext4 /dev/sdb", ""] {
            assert!(id(other).is_some() && id(other) != recorded, "{other}");
        }
    }

    #[test]
    fn folder_that_is_bound_onto_itself_and_an_idle_autofs_are_no_disks() {
        let (disk, autofs) = ("8:2 / /srv/docker rw - xfs /dev/sdb", "0:9 / /srv/docker rw - autofs systemd-1");
        for (lines, expected) in [
            (&["8:1 /srv/docker /srv/docker rw - ext4 /dev/sda1"][..], "/"),
            (&["8:1 /large /srv/docker rw - ext4 /dev/sda1"], "/srv/docker"),
            (&["8:2 /srv/docker /srv/docker rw - ext4 /dev/sdb"], "/srv/docker"),
            (&["8:2 / /srv rw - xfs /dev/sdb", "8:2 /docker /srv/docker rw - xfs /dev/sdb"], "/srv"),
            (&[disk, disk], "/srv/docker"),
            (&[autofs], "/"),
            (&[autofs, disk], "/srv/docker"),
        ] {
            let further = Vec::from_iter(lines.iter().map(|line| format!("50 21 {line} rw"))).join("\n");
            let mounts = Mounts::parse(&format!("{MOUNTS}{further}"));
            let found = mounts.disk_at(Path::new("/srv/docker/volumes/data")).map(|mount| &*mount.at);
            assert_eq!(found, Some(Path::new(expected)), "{lines:?}");
        }
    }

    #[test]
    fn damaged_line_changes_no_export_of_a_later_line() {
        let (mut random, expected) = (numbers(1), Mounts::parse(MOUNTS).export("/mnt/other/db"));
        for _ in 0..2_000 {
            let pieces = [" ", " - ", "/", "\\040", "\\", "nfs", "ü", "1", "/mnt/other"];
            let line: String = (0..random(16)).filter_map(|_| pieces.get(random(9) as usize).copied()).collect();
            assert_eq!(Mounts::parse(&format!("{line}\n{MOUNTS}")).export("/mnt/other/db"), expected, "{line}");
        }
    }
}
