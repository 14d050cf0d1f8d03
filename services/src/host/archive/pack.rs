//! Reads a tree of files. No symbolic link is followed.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use rustix::fs::{Mode, OFlags, SeekFrom, lgetxattr, llistxattr, open, seek};
use rustix::io::Errno;

use super::DEPTH_MAX;
use super::entry::{Entry, Extent, Kind, Meta, TEXT_BYTES_MAX};
use crate::model::ids::fnv1a;
use crate::model::volumes::root_stamp;

/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;
/// About what an archive has for a file, beside its data.
const ENTRY_BYTES: u64 = 100;
/// The policy of the target gives files their labels, and a stamp of gossipd 0.6.0 speaks for the source only.
const LOCAL_ATTRIBUTES: [&[u8]; 2] = [b"security.selinux", root_stamp::ATTRIBUTE.as_bytes()];

/// What a walk through a tree has found.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Survey {
    /// On the disk.
    pub(crate) bytes: u64,
    /// About the length of its archive. A small file takes a whole block on the disk, and far less there.
    pub(crate) archive_bytes: u64,
    /// Changes with each change of the tree.
    pub(crate) fingerprint: u64,
}

/// Calls `visit` for each file and folder, and with `None` after the entries of a folder.
fn walk(path: &Path, depth: usize, visit: &mut impl FnMut(&Path, Option<&Metadata>) -> io::Result<()>) -> Result<()> {
    let shown = || path.display().to_string();
    // The first folder may be a link to another disk.
    let meta = if depth == 0 { fs::metadata(path) } else { fs::symlink_metadata(path) }.with_context(shown)?;
    visit(path, Some(&meta)).with_context(shown)?;
    if meta.is_dir() {
        ensure!(depth < DEPTH_MAX, "{}: more than {DEPTH_MAX} folders are within each other", shown());
        for entry in fs::read_dir(path).with_context(shown)? {
            walk(&entry.with_context(shown)?.path(), depth + 1, visit)?;
        }
        visit(path, None).with_context(shown)?;
    }
    Ok(())
}

/// # Errors
/// The tree cannot be read.
pub(crate) fn survey(root: &Path) -> Result<Survey> {
    let mut found = Survey::default();
    walk(root, 0, &mut |_, meta| {
        if let Some(meta) = meta {
            let facts = [meta.ino(), meta.size(), meta.ctime().cast_unsigned(), meta.ctime_nsec().cast_unsigned()];
            found.fingerprint = found.fingerprint.wrapping_add(fnv1a(facts.into_iter().flat_map(u64::to_be_bytes)));
            let names = if meta.is_dir() { 1 } else { meta.nlink().max(1) };
            let on_disk = meta.blocks().saturating_mul(BLOCK_BYTES);
            let data = if meta.is_file() { on_disk.min(meta.size()) / names } else { 0 };
            found.bytes = found.bytes.saturating_add(on_disk / names);
            found.archive_bytes = found.archive_bytes.saturating_add(data).saturating_add(ENTRY_BYTES);
        }
        Ok(())
    })?;
    Ok(found)
}

/// Writes the archive of a folder.
///
/// # Errors
/// The tree cannot be read, or the archive cannot be written.
pub(crate) fn pack(root: &Path, to: &mut impl Write) -> Result<()> {
    // The first path of each file with several names, and how many of them are still to come.
    let mut linked = HashMap::<(u64, u64), (PathBuf, u64)>::new();
    let mut buffer = vec![0; TEXT_BYTES_MAX];
    walk(&root.join("."), 0, &mut |path, meta| {
        let Some(meta) = meta else { return Entry::Leave.write(to) };
        let (name, inode) = (path.file_name().unwrap_or_default().to_owned(), (meta.dev(), meta.ino()));
        if let Some((first, left)) = linked.remove(&inode) {
            linked.extend((left > 1).then(|| (inode, (first.clone(), left - 1))));
            return Entry::Link { name, path: first.into() }.write(to);
        }
        if !meta.is_dir() && meta.nlink() > 1 {
            linked.insert(inode, (path.strip_prefix(root).map_err(io::Error::other)?.to_owned(), meta.nlink() - 1));
        }
        let kind = match meta.file_type() {
            kind if kind.is_dir() => Kind::Folder,
            kind if kind.is_file() => Kind::File { bytes: meta.size() },
            kind if kind.is_symlink() => Kind::Symlink(fs::read_link(path)?.into()),
            _ => Kind::Node { device: meta.rdev() },
        };
        let (accessed, modified) = ((meta.atime(), meta.atime_nsec()), (meta.mtime(), meta.mtime_nsec()));
        let (mode, owner, attributes) = (meta.mode(), (meta.uid(), meta.gid()), attributes(path, &mut buffer)?);
        Entry::New { name, kind, meta: Meta { mode, owner, accessed, modified, attributes } }.write(to)?;
        if meta.is_file() { write_extents(path, meta.size(), to) } else { Ok(()) }
    })
}

fn attributes(path: &Path, buffer: &mut [u8]) -> io::Result<Vec<(OsString, Vec<u8>)>> {
    let length = match llistxattr(path, &mut *buffer) {
        Err(Errno::NOTSUP) => 0,
        length => length?,
    };
    let names = buffer.get(..length).unwrap_or_default().to_vec();
    let names = names.split(|byte| *byte == 0).filter(|name| !name.is_empty() && !LOCAL_ATTRIBUTES.contains(name));
    let read = |name| {
        let length = lgetxattr(path, name, &mut *buffer)?;
        Ok((OsStr::from_bytes(name).to_owned(), buffer.get(..length).unwrap_or_default().to_vec()))
    };
    names.map(read).collect()
}

fn write_extents(path: &Path, size: u64, to: &mut impl Write) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let (file, mut end) = (File::from(open(path, flags, Mode::empty())?), 0);
    while end < size {
        let start = match seek(&file, SeekFrom::Data(end)) {
            Err(Errno::NXIO) => break,
            start => start?,
        };
        end = seek(&file, SeekFrom::Hole(start))?.min(size);
        let Some(bytes) = end.checked_sub(start).filter(|bytes| *bytes > 0) else { break };
        seek(&file, SeekFrom::Start(start))?;
        Extent { start, bytes }.write(to)?;
        if io::copy(&mut (&file).take(bytes), to)? < bytes {
            return Err(io::Error::other("the file has become shorter"));
        }
    }
    Extent::default().write(to)
}
