//! The folders of the host that [singletons](crate::model::singleton) write, as one machine has them. Pure.
//!
//! They are apart from the named volumes, as few rules of volumes apply to them.

use std::ops::Not;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::disks::{Absence, Disks};
use super::root::Root;
use crate::model::json::{is_default, is_zero};

/// The only slot that stays with its folders.
pub(crate) const SLOT: u32 = 1;
/// Services that a folder remembers, at most.
const USES_MAX: usize = 64;

/// One spelling for `/srv/db` and `/srv//db/`.
pub(crate) fn normal_path(path: &str) -> String {
    Path::new(path).components().collect::<PathBuf>().to_string_lossy().into_owned()
}

/// What is at a path of the host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    /// A folder on a disk of the machine.
    Local,
    /// A file, a socket, or a folder in memory or of the kernel.
    NoFolder,
    Network,
    /// FUSE, or an unknown file system. Other machines may reach it.
    Foreign,
    /// The agent has found nothing there yet.
    #[default]
    #[serde(other)]
    Unknown,
}

/// Why the agent looks at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Interest {
    /// Tasks of this machine use the path. Only then is its disk identified, or mounted on demand.
    Used,
    /// A slot has its files on another machine, and the last look has found none here. They count only when their copy has ended.
    Awaited,
    /// A slot has moved away from the folder, which counts only when a file [has changed](FolderUse::is_changed).
    Former,
    Other,
}

/// What the kernel says about a path at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) kind: Kind,
    pub(crate) root: Root,
    /// For a [former](Interest::Former) home that is quiet: when a file was last written.
    pub(crate) written_ms: Option<u64>,
}

/// The first slot of a service has come to a folder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FolderUse {
    /// By name: the home outlives the service.
    pub(crate) service: String,
    pub(crate) stamp: u64,
    /// Its task has no container yet.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) is_pending: bool,
    /// No task has served here yet.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) is_unproven: bool,
    /// When the agent saw the end of its last container, by its clock; 0: it has not.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(crate) ended: u64,
    /// A file was written after that, so an operator may have copied the data back.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(crate) is_changed: bool,
}

impl FolderUse {
    /// Until when it has written, for comparisons.
    pub(crate) const fn until_ms(&self) -> u64 {
        if self.ended == 0 { u64::MAX } else { self.ended }
    }

    /// A task whose end is unknown may be serving on a node that is cut off.
    pub(super) const fn may_have_served(&self) -> bool {
        !self.is_unproven || self.ended == 0
    }
}

/// A path of one machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct HostFolder {
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) kind: Kind,
    /// One for each service.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) uses: Vec<FolderUse>,
    /// The folder is local, and not empty. With [`Kind::Network`], this machine lacks the drive, or is its server.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) has_files: bool,
    /// The disk on which tasks have written is not behind the path.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) is_missing: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) disks: Disks,
}

impl HostFolder {
    pub(crate) fn used_by(&self, service: &str) -> Option<&FolderUse> {
        self.uses.iter().find(|used| used.service == service)
    }

    /// The stamp of its last use.
    pub(crate) fn stamp(&self) -> u64 {
        self.uses.iter().map(|used| used.stamp).max().unwrap_or(0)
    }

    /// Whether a slot may have its data here.
    pub(crate) fn is_kept(&self) -> bool {
        self.kind == Kind::Local && !self.uses.is_empty()
    }

    /// Whether it is a local folder with files.
    pub(crate) fn is_filled(&self) -> bool {
        self.kind == Kind::Local && self.has_files
    }

    /// Whether a task would not find the disk on which the last task has written.
    pub(crate) fn lacks_disk(&self, Seen { kind, root, .. }: &Seen) -> bool {
        match self.disks.absence(None, root) {
            Some(Absence::NotMounted) => true,
            // An operator has moved the data to a file server, which the agent does not open.
            Some(_) => !matches!(kind, Kind::Network | Kind::Foreign),
            None => false,
        }
    }

    /// Takes a look at the path.
    pub(crate) fn see(&mut self, seen: &Seen) {
        // A file server that is not mounted leaves a local folder behind, which has none of the data.
        if self.kind == Kind::Network && !self.uses.is_empty() {
            self.has_files = seen.kind == Kind::Local && seen.root.has_files;
            return;
        }
        for used in &mut self.uses {
            used.is_changed |= seen.written_ms > Some(used.until_ms());
        }

        self.is_missing = self.lacks_disk(seen);
        self.has_files = !self.is_missing && seen.kind == Kind::Local && seen.root.has_files;
        match seen.kind {
            _ if self.is_missing => {}
            // A deleted folder stays the home. Its task fails there until the folder is back.
            Kind::Unknown => {}
            Kind::Local => {
                self.kind = Kind::Local;
                if !self.uses.is_empty() {
                    self.disks.see(None, &seen.root);
                }
            }
            kind => self.set_kind(kind),
        }
    }

    /// The same right before a task starts. The present disk becomes the disk of the folder.
    pub(crate) fn start_on(&mut self, seen: &Seen, now_ms: u64) {
        self.see(seen);
        if self.is_kept() && seen.kind == Kind::Local && !self.is_missing {
            self.disks.start_on(&seen.root, now_ms);
        }
    }

    /// The path is no local folder.
    pub(crate) fn set_kind(&mut self, kind: Kind) {
        *self = Self { kind, uses: std::mem::take(&mut self.uses), ..Self::default() };
    }

    /// No slot needs the recorded disk any more.
    pub(crate) fn forget_disk(&mut self) {
        self.disks = Disks::default();
        self.is_missing = false;
    }

    pub(crate) fn record(&mut self, service: &str, stamp: u64, is_pending: bool) {
        self.uses.retain(|used| used.service != service);
        let service = service.to_owned();
        self.uses.push(FolderUse { service, stamp, is_pending, is_unproven: true, ..FolderUse::default() });
        self.limit();
    }

    pub(super) fn limit(&mut self) {
        self.uses.drain(..self.uses.len().saturating_sub(USES_MAX));
        self.disks.limit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::volumes::root::Disk;

    fn seen(kind: Kind, point: &str, has_files: bool) -> Seen {
        let disk =
            Disk { point: point.to_owned(), id: Some(point.to_owned()), mount: point.len() as u64, ..Disk::default() };
        let root = Root { path: "/mnt/db".to_owned(), disk, has_files, ..Root::default() };
        Seen { kind, root, written_ms: None }
    }

    #[test]
    fn used_folder_is_kept_until_its_path_turns_out_to_be_something_else() {
        use Kind::{Foreign, Local, Network, NoFolder, Unknown};
        let on_disk = || seen(Local, "/mnt", true);
        // Whether it is kept, and whether its disk is missing.
        for (why, looks, expected) in [
            ("local", vec![on_disk()], (true, false)),
            ("emptied", vec![on_disk(), seen(Local, "/mnt", false)], (true, false)),
            ("deleted", vec![on_disk(), seen(Unknown, "/mnt", false)], (true, false)),
            ("not mounted", vec![on_disk(), seen(Unknown, "/", false)], (true, true)),
            ("not mounted, with stray files", vec![on_disk(), seen(Local, "/", true)], (true, true)),
            ("mounted again", vec![on_disk(), seen(Local, "/", false), on_disk()], (true, false)),
            ("covered by an empty disk", vec![on_disk(), seen(Local, "/mnt/db", false)], (true, true)),
            ("moved to a file server", vec![on_disk(), seen(Network, "/mnt/db", false)], (false, false)),
            ("once on a file server", vec![seen(Network, "/mnt", false), seen(Local, "/", true)], (false, false)),
            ("FUSE", vec![seen(Foreign, "/mnt", false)], (false, false)),
            ("a file", vec![seen(NoFolder, "/", false)], (false, false)),
            ("absent", vec![seen(Unknown, "/", false)], (false, false)),
        ] {
            let mut folder = HostFolder::default();
            folder.record("db", 1, false);
            for look in &looks {
                folder.see(look);
            }
            assert_eq!((folder.is_kept(), folder.is_missing), expected, "{why}");
        }
    }

    #[test]
    fn kind_of_a_later_version_is_unknown() {
        assert_eq!(serde_json::from_str::<HostFolder>(r#"{"kind":"later"}"#).unwrap(), HostFolder::default());
    }
}
