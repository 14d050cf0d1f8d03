#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, lchown, symlink};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rustix::fs::{CWD, FileType, Mode, XattrFlags, lgetxattr, lsetxattr, mknodat};

use super::entry::{Entry, Extent, Kind, Meta};
use super::pack::{pack, survey};
use super::unpack::unpack;
use crate::random::numbers;

/// A tree with each kind of file. Only root gets other owners and a device, and only some file systems have attributes.
fn create_tree(root: &Path) {
    fs::create_dir_all(root.join("a/b/empty")).unwrap();
    fs::write(root.join("a/file"), "row").unwrap();
    fs::write(root.join(OsStr::from_bytes(b"no \xff text\n")), "").unwrap();
    for name in ["a/b/second", "third"] {
        fs::hard_link(root.join("a/file"), root.join(name)).unwrap();
    }
    symlink("../../outside", root.join("a/link")).unwrap();
    mknodat(CWD, root.join("pipe"), FileType::Fifo, Mode::RUSR, 0).unwrap();
    UnixListener::bind(root.join("socket")).unwrap();
    let holes = File::create(root.join("holes")).unwrap();
    holes.write_all_at(b"middle", 3 << 20).and_then(|()| holes.set_len(8 << 20)).unwrap();
    holes.set_modified(UNIX_EPOCH + Duration::new(1_000_000_000, 123)).unwrap();
    let _ = mknodat(CWD, root.join("null"), FileType::CharacterDevice, Mode::RUSR, 0x103);
    for name in ["", "a/file", "a/link"] {
        let _ = lchown(root.join(name), Some(70), Some(71));
        let _ = lsetxattr(root.join(name), "user.note", b"\0value", XattrFlags::empty());
    }
    for (name, mode) in [("", 0o750), ("a/file", 0o6755), ("a/b/empty", 0o1777)] {
        fs::set_permissions(root.join(name), Permissions::from_mode(mode)).unwrap();
    }
}

/// All that a program can see of a tree, by path.
fn describe(root: &Path) -> BTreeMap<PathBuf, String> {
    let (mut found, mut open) = (BTreeMap::new(), vec![root.to_owned()]);
    while let Some(path) = open.pop() {
        let (meta, mut note) = (fs::symlink_metadata(&path).unwrap(), [0; 9]);
        let content = meta.is_file().then(|| crate::model::ids::fnv1a(fs::read(&path).unwrap().into_iter()));
        let (note, link) = (lgetxattr(&path, "user.note", &mut note[..]).map(|_| note).ok(), fs::read_link(&path).ok());
        let facts = (meta.mode(), meta.uid(), meta.gid(), meta.modified().unwrap(), meta.nlink(), meta.rdev());
        let is_large = meta.blocks() > 1_000;
        found.insert(
            path.strip_prefix(root).unwrap().to_owned(),
            format!("{facts:?} {content:?} {link:?} {note:?} {is_large}"),
        );
        open.extend(
            meta.is_dir()
                .then(|| fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()))
                .into_iter()
                .flatten(),
        );
    }
    found
}

#[test]
fn each_kind_of_file_arrives_as_it_was() {
    let dir = tempfile::tempdir().unwrap();
    let ([source, target], mut archive) = (["source", "target"].map(|name| dir.path().join(name)), Vec::new());
    create_tree(&source);
    let before = survey(&source).unwrap();
    pack(&source, &mut archive).unwrap();
    unpack(&mut archive.as_slice(), &target).unwrap();
    assert_eq!(describe(&target), describe(&source));
    assert!(describe(&target).len() >= 12);
    assert_eq!(survey(&source).unwrap(), before);
    fs::write(source.join("a/b/second"), "other row").unwrap();
    assert_ne!(survey(&source).unwrap().fingerprint, before.fingerprint);
}

#[test]
fn archive_that_leads_outside_is_refused_and_changes_nothing_there() {
    let dir = tempfile::tempdir().unwrap();
    let outside = dir.path().join("outside");
    fs::create_dir(&outside).and_then(|()| fs::write(outside.join("file"), "secret")).unwrap();
    let (before, own) = (describe(&outside), fs::metadata(&outside).unwrap());
    let meta = Meta { mode: 0o777, owner: (own.uid(), own.gid()), ..Meta::default() };
    let new = |name: &str, kind| Entry::New { name: name.into(), kind, meta: meta.clone() };
    let link = |path: &str| Entry::Link { name: "new".into(), path: path.into() };
    let way = |to: &Path| new("way", Kind::Symlink(to.into()));
    let file = |name| new(name, Kind::File { bytes: 0 });
    let cases = [
        vec![file("../outside/new")],
        vec![file(outside.join("new").to_str().unwrap())],
        vec![new("..", Kind::Folder), file("new")],
        vec![way(&outside), file("way/new")],
        vec![way(&outside), new("way", Kind::Folder), file("new")],
        vec![way(&outside.join("file")), file("way")],
        vec![way(&outside), link("way/file")],
        vec![link("../outside/file")],
        vec![link(outside.join("file").to_str().unwrap())],
    ];
    for (n, entries) in cases.into_iter().enumerate() {
        let mut archive = Vec::new();
        for entry in [new("", Kind::Folder)].iter().chain(&entries).chain(&[Entry::Leave, Entry::Leave]) {
            entry.write(&mut archive).unwrap();
            if matches!(entry, Entry::New { kind: Kind::File { .. }, .. }) {
                Extent::default().write(&mut archive).unwrap();
            }
        }
        assert!(unpack(&mut archive.as_slice(), &dir.path().join(n.to_string())).is_err(), "{entries:?}");
        assert_eq!(describe(&outside), before, "{entries:?}");
    }
}

#[test]
fn damaged_entry_is_refused_or_written_as_it_was_read() {
    let meta = Meta { attributes: vec![("user.a".into(), vec![1])], ..Meta::default() };
    let kinds = [Kind::Folder, Kind::File { bytes: 9 }, Kind::Symlink("a".into()), Kind::Node { device: 3 }];
    let (mut below, mut accepted) = (numbers(7), 0);
    for kind in kinds.into_iter().cycle().take(3_000) {
        let (mut bytes, mut again) = (Vec::new(), Vec::new());
        Entry::New { name: "name".into(), kind, meta: meta.clone() }.write(&mut bytes).unwrap();
        let at = below(u32::try_from(bytes.len()).unwrap()) as usize;
        bytes[at] = [0, 1, 5, 255][below(4) as usize];
        if let Ok(entry) = Entry::read(&mut bytes.as_slice()) {
            entry.write(&mut again).unwrap();
            assert!(bytes.starts_with(&again), "{entry:?}");
            accepted += 1;
        }
    }
    assert!((100..2_900).contains(&accepted), "{accepted}");
}
