//! The entries of an archive. Numbers are big-endian, and a text has its length as `u32` before it.
//!
//! An archive is a [`Kind::Folder`], whose name does not count. The entries of a folder end with [`Entry::Leave`]. After a
//! [`Kind::File`] come its [`Extent`]s, each with its data, up to an empty one.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};

/// Longest text in bytes: Linux's limit for the value of an attribute, and for the list of their names.
pub(super) const TEXT_BYTES_MAX: usize = 64 * 1024;
/// Bytes of all attributes of a file, at most.
const ATTRIBUTES_BYTES_MAX: usize = 4 << 20;

/// Seconds since the Unix epoch, and nanoseconds.
pub(super) type Time = (i64, i64);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Meta {
    /// With the type of the file.
    pub(super) mode: u32,
    pub(super) owner: (u32, u32),
    pub(super) accessed: Time,
    pub(super) modified: Time,
    pub(super) attributes: Vec<(OsString, Vec<u8>)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Kind {
    Folder,
    File {
        bytes: u64,
    },
    Symlink(OsString),
    /// A pipe, a socket or a device.
    Node {
        device: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Entry {
    Leave,
    New {
        name: OsString,
        kind: Kind,
        meta: Meta,
    },
    /// A further name of an earlier entry, which has this path below the first folder.
    Link {
        name: OsString,
        path: OsString,
    },
}

/// A part of a file that is no hole.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) start: u64,
    pub(super) bytes: u64,
}

pub(super) fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the archive has {what}"))
}

fn array<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes).map(|()| bytes)
}

fn read_text(from: &mut impl Read) -> io::Result<OsString> {
    let length = usize::try_from(u32::from_be_bytes(array(from)?)).ok().filter(|length| *length <= TEXT_BYTES_MAX);
    let mut text = vec![0; length.ok_or_else(|| invalid("a text that is too long"))?];
    from.read_exact(&mut text).map(|()| OsString::from_vec(text))
}

fn write_text(to: &mut impl Write, text: &[u8]) -> io::Result<()> {
    to.write_all(&u32::try_from(text.len()).map_err(io::Error::other)?.to_be_bytes())?;
    to.write_all(text)
}

impl Meta {
    fn read(from: &mut impl Read) -> io::Result<Self> {
        let mut number = || array(from).map(u32::from_be_bytes);
        let (mode, owner, count) = (number()?, (number()?, number()?), number()?);
        let mut part = || array(from).map(i64::from_be_bytes);
        let (accessed, modified) = ((part()?, part()?), (part()?, part()?));
        let (mut attributes, mut room) = (Vec::new(), ATTRIBUTES_BYTES_MAX);
        for _ in 0..count {
            let (name, value) = (read_text(from)?, read_text(from)?.into_vec());
            let bytes = size_of::<(OsString, Vec<u8>)>() + name.len() + value.len();
            room = room.checked_sub(bytes).ok_or_else(|| invalid("too many attributes of one file"))?;
            attributes.push((name, value));
        }
        Ok(Self { mode, owner, accessed, modified, attributes })
    }

    fn write(&self, to: &mut impl Write) -> io::Result<()> {
        let Self { mode, owner, accessed, modified, attributes } = self;
        let count = u32::try_from(attributes.len()).map_err(io::Error::other)?;
        to.write_all([*mode, owner.0, owner.1, count].map(u32::to_be_bytes).as_flattened())?;
        to.write_all([accessed.0, accessed.1, modified.0, modified.1].map(i64::to_be_bytes).as_flattened())?;
        attributes
            .iter()
            .try_for_each(|(name, value)| write_text(to, name.as_bytes()).and_then(|()| write_text(to, value)))
    }
}

impl Entry {
    pub(crate) fn read(from: &mut impl Read) -> io::Result<Self> {
        let kind = match array(from)? {
            [0] => return Ok(Self::Leave),
            [1] => Kind::Folder,
            [2] => Kind::File { bytes: u64::from_be_bytes(array(from)?) },
            [3] => Kind::Symlink(read_text(from)?),
            [4] => Kind::Node { device: u64::from_be_bytes(array(from)?) },
            [5] => return Ok(Self::Link { name: read_text(from)?, path: read_text(from)? }),
            _ => return Err(invalid("an entry of an unknown kind")),
        };
        Ok(Self::New { kind, name: read_text(from)?, meta: Meta::read(from)? })
    }

    pub(crate) fn write(&self, to: &mut impl Write) -> io::Result<()> {
        let (name, kind, meta) = match self {
            Self::Leave => return to.write_all(&[0]),
            Self::Link { name, path } => {
                to.write_all(&[5])?;
                return [name, path].into_iter().try_for_each(|text| write_text(to, text.as_bytes()));
            }
            Self::New { name, kind, meta } => (name, kind, meta),
        };
        match kind {
            Kind::Folder => to.write_all(&[1]),
            Kind::File { bytes } => to.write_all(&[2]).and_then(|()| to.write_all(&bytes.to_be_bytes())),
            Kind::Symlink(target) => to.write_all(&[3]).and_then(|()| write_text(to, target.as_bytes())),
            Kind::Node { device } => to.write_all(&[4]).and_then(|()| to.write_all(&device.to_be_bytes())),
        }?;
        write_text(to, name.as_bytes())?;
        meta.write(to)
    }
}

impl Extent {
    pub(super) fn read(from: &mut impl Read) -> io::Result<Self> {
        Ok(Self { start: u64::from_be_bytes(array(from)?), bytes: u64::from_be_bytes(array(from)?) })
    }

    pub(super) fn write(self, to: &mut impl Write) -> io::Result<()> {
        to.write_all([self.start, self.bytes].map(u64::to_be_bytes).as_flattened())
    }
}
