//! Writes a tree of files.
//!
//! No archive writes outside of its tree: each entry is created new, with a plain name, in a folder that this module has created. Nothing is
//! replaced, so no such folder becomes a symbolic link. The caller keeps other users out.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, OpenOptions, Permissions};
use std::io::{self, BufRead};
use std::num::NonZeroU64;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _, PermissionsExt as _, lchown, symlink};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use rustix::fs::{
    Advice, AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags, fadvise, lsetxattr, mknodat, utimensat,
};

use super::DEPTH_MAX;
use super::entry::{Entry, Extent, Kind, Meta, invalid};

/// Longer runs of data are passed to the disk at once.
const EARLY_WRITE_BYTES: u64 = 256 << 10;

/// Creates the folder `root` from an archive. Reads nothing after its end.
///
/// # Errors
/// The archive is invalid or ends early. The disk refuses.
pub(crate) fn unpack(from: &mut impl BufRead, root: &Path) -> Result<()> {
    let Entry::New { kind: Kind::Folder, meta, .. } = Entry::read(from)? else { bail!(invalid("no first folder")) };
    DirBuilder::new().mode(0o700).create(root).with_context(|| root.display().to_string())?;
    let mut open = vec![(root.to_owned(), meta)];
    while let Some((folder, of_folder)) = open.last() {
        let shown = |path: &Path| path.strip_prefix(root).unwrap_or(path).display().to_string();
        match Entry::read(from)? {
            // Only now: new entries would change its time, and inherit its access lists.
            Entry::Leave => {
                set_meta(folder, of_folder, &Kind::Folder).with_context(|| shown(folder))?;
                open.pop();
            }
            Entry::Link { name, path } => {
                let new = child(folder, &name)?;
                fs::hard_link(earlier(root, &path)?, &new).with_context(|| shown(&new))?;
            }
            Entry::New { name, kind, meta } => {
                let new = child(folder, &name)?;
                create(from, &new, &kind, &meta).with_context(|| shown(&new))?;
                open.extend((kind == Kind::Folder).then_some((new, meta)));
                ensure!(open.len() <= DEPTH_MAX, invalid("too many folders within each other"));
            }
        }
    }
    Ok(())
}

fn child(folder: &Path, name: &OsStr) -> io::Result<PathBuf> {
    let is_plain = !matches!(name.as_bytes(), b"" | b"." | b"..") && !name.as_bytes().contains(&b'/');
    if is_plain { Ok(folder.join(name)) } else { Err(invalid("a name that leads to another folder")) }
}

/// An earlier entry, on a path without symbolic links.
fn earlier(root: &Path, path: &OsStr) -> io::Result<PathBuf> {
    path.as_bytes().split(|byte| *byte == b'/').try_fold(root.to_owned(), |folder, name| {
        let is_folder = fs::symlink_metadata(&folder)?.is_dir();
        if is_folder { child(&folder, OsStr::from_bytes(name)) } else { Err(invalid("a link to another folder")) }
    })
}

fn create(from: &mut impl BufRead, path: &Path, kind: &Kind, meta: &Meta) -> io::Result<()> {
    match kind {
        Kind::Folder => return DirBuilder::new().mode(0o700).create(path),
        Kind::File { bytes } => write_file(from, path, *bytes)?,
        Kind::Symlink(target) => symlink(target, path)?,
        Kind::Node { device } => mknodat(CWD, path, FileType::from_raw_mode(meta.mode), Mode::RUSR, *device)?,
    }
    set_meta(path, meta, kind)
}

fn write_file(from: &mut impl BufRead, path: &Path, size: u64) -> io::Result<()> {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    loop {
        let Extent { mut start, bytes } = Extent::read(from)?;
        if bytes == 0 {
            return file.set_len(size);
        }
        let end = start.checked_add(bytes).filter(|end| *end <= size).ok_or_else(|| invalid("data beyond a file"))?;
        while start < end {
            let (arrived, wanted) = (from.fill_buf()?, usize::try_from(end - start).unwrap_or(usize::MAX));
            let data = arrived.get(..wanted).unwrap_or(arrived);
            if data.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            file.write_all_at(data, start)?;
            let written = data.len();
            from.consume(written);
            start += written as u64;
        }
        if bytes >= EARLY_WRITE_BYTES {
            // The disk then works while further data arrives. The sync at the end reports its errors.
            let _ = fadvise(&file, end - bytes, NonZeroU64::new(bytes), Advice::DontNeed);
        }
    }
}

/// The owner comes first: a change of it clears the set-id bits and the capabilities.
fn set_meta(path: &Path, meta: &Meta, kind: &Kind) -> io::Result<()> {
    lchown(path, Some(meta.owner.0), Some(meta.owner.1))?;
    for (name, value) in &meta.attributes {
        let set = lsetxattr(path, name, value, XattrFlags::empty());
        set.map_err(|error| io::Error::other(format!("attribute {}: {error}", name.display())))?;
    }
    // It would follow the link, which has no mode.
    if !matches!(kind, Kind::Symlink(_)) {
        fs::set_permissions(path, Permissions::from_mode(meta.mode))?;
    }
    let [last_access, last_modification] =
        [meta.accessed, meta.modified].map(|(tv_sec, tv_nsec)| Timespec { tv_sec, tv_nsec });
    Ok(utimensat(CWD, path, &Timestamps { last_access, last_modification }, AtFlags::SYMLINK_NOFOLLOW)?)
}
