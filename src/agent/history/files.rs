//! The folder of the history. Each of three parts has a budget of its own, so that endpoints cannot push out a drain.
//!
//! ```text
//! PART.new    the latest entries. It is only appended to, up to half of the budget or for 30 days
//! PART.old    the file before it
//! PART.base   a note on how far back both reach, then the last entry of each object that existed at that time
//! ```
//! All three in their order give the last known state of each object. A line that cannot be read is skipped.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead as _, BufReader, BufWriter, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use gossipd_client::api::HistoryEntry as Entry;
use nix::sys::statvfs::statvfs;

use super::entries::{FORMAT, exists, note};
use crate::agent::mutex::lock;
use crate::agent::storage::files::open_no_link;

/// The parts, with their quarters of the whole size.
pub(super) const PARTS: [(&str, u64); 3] = [("settings", 1), ("nodes", 1), ("endpoints", 2)];
const AGE_MAX: Duration = Duration::from_secs(30 * 86_400);
/// With less free space, nothing is written.
const FREE_BYTES_MIN: u64 = 100_000_000;

/// Held while the files of a part are renamed, or opened together.
static NAMES: Mutex<()> = Mutex::new(());

fn part_of(entry: &Entry) -> &'static str {
    match entry.kind.as_str() {
        "setting" => "settings",
        "endpoint" | "register" => "endpoints",
        _ => "nodes",
    }
}

/// The files `base`, `old` and `new` of a part, as far as they exist.
pub(super) fn open_part(folder: &Path, part: &str) -> io::Result<[Option<File>; 3]> {
    let _held = lock(&NAMES);
    let open = |ending| match open_no_link(&folder.join(part).with_extension(ending), File::options().read(true)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    };
    Ok([open("base")?, open("old")?, open("new")?])
}

fn entries(file: &File) -> impl Iterator<Item = Entry> {
    let lines = BufReader::new(file).split(b'\n').map_while(Result::ok);
    lines.filter_map(|line| serde_json::from_slice::<Entry>(&line).ok()).filter(|entry| entry.format == FORMAT)
}

/// The number and the time of the last entry.
pub(super) type Last = Option<(u64, String)>;

/// The last entry of each object that exists. A base has all objects of the cluster, so only the later files are kept in memory.
fn known_in<'a>(base: Option<&'a File>, later: &[Option<File>]) -> (Last, impl Iterator<Item = Entry> + use<'a>) {
    // A base begins with a note, which has the number and the time of the last entry before it.
    let mut base = base.into_iter().flat_map(entries).peekable();
    let (mut last, mut changed) = (base.peek().map(|note| (note.seq, note.time.clone())), BTreeMap::new());
    for entry in later.iter().flatten().flat_map(entries) {
        last = last.max(Some((entry.seq, entry.time.clone())));
        changed.insert(entry.id.clone(), exists(&entry).then(|| Box::new(entry)));
    }
    let next = move || match base.find(|entry| exists(entry) && !changed.contains_key(&entry.id)) {
        Some(unchanged) => Some(unchanged),
        None => std::iter::from_fn(|| changed.pop_first()).find_map(|(_, entry)| entry.map(|entry| *entry)),
    };
    (last, std::iter::from_fn(next))
}

/// A new base, which replaces the present base when it is complete.
struct Base {
    out: BufWriter<File>,
    path: PathBuf,
}

impl Base {
    fn create(path: PathBuf, note: &Entry) -> io::Result<Self> {
        let file = open_no_link(
            &path.with_extension("tmp"),
            File::options().write(true).create(true).truncate(true).mode(0o600),
        )?;
        let mut base = Self { out: BufWriter::new(file), path };
        base.add(note)?;
        Ok(base)
    }

    fn add(&mut self, entry: &Entry) -> io::Result<()> {
        serde_json::to_writer(&mut self.out, entry)?;
        self.out.write_all(b"\n")
    }

    fn finish(self) -> io::Result<()> {
        self.out.into_inner()?.sync_data()?;
        fs::rename(self.path.with_extension("tmp"), self.path)
    }
}

#[derive(Debug)]
pub(super) struct Folder {
    pub path: PathBuf,
    pub bytes_max: u64,
}

impl Folder {
    fn file(&self, part: &str, ending: &str) -> PathBuf {
        self.path.join(part).with_extension(ending)
    }

    /// Creates the folder, if the disk has room.
    pub(super) fn prepare(&self) -> io::Result<()> {
        let disk = statvfs(self.path.parent().unwrap_or(&self.path))?;
        if disk.blocks() > 0 && disk.blocks_available().saturating_mul(disk.fragment_size()) < FREE_BYTES_MIN {
            return Err(io::Error::other("less than 100 MB of the disk are free"));
        }
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)
    }

    /// Passes the last entry of each object that exists to `visit`.
    pub(super) fn known(&self, mut visit: impl FnMut(Entry)) -> io::Result<Last> {
        PARTS.iter().try_fold(None, |last, (part, _)| {
            let [base, later @ ..] = open_part(&self.path, part)?;
            let (last_of_part, known) = known_in(base.as_ref(), &later);
            known.for_each(&mut visit);
            Ok(last.max(last_of_part))
        })
    }

    pub(super) fn has_begun(&self) -> bool {
        PARTS.iter().all(|(part, _)| self.file(part, "base").exists())
    }

    /// Stores the objects that exist when the history begins.
    pub(super) fn begin(&self, objects: impl Iterator<Item = Entry>, time: &str) -> io::Result<()> {
        let create = |(part, _): (&'static str, u64)| {
            Ok((part, Base::create(self.file(part, "base"), &note("begin", "begins", time))?))
        };
        let mut bases = PARTS.into_iter().map(create).collect::<io::Result<BTreeMap<_, _>>>()?;
        for object in objects {
            bases.get_mut(part_of(&object)).map(|base| base.add(&object)).transpose()?;
        }
        bases.into_values().try_for_each(Base::finish)
    }

    pub(super) fn append(&self, all: &[Entry]) -> io::Result<()> {
        for (part, quarters) in PARTS {
            let mut left = all.iter().filter(|entry| part_of(entry) == part).peekable();
            while left.peek().is_some() {
                self.prepare()?;
                let mut options = File::options();
                let file =
                    open_no_link(&self.file(part, "new"), options.read(true).append(true).create(true).mode(0o600))?;
                let (length, mut last) = (file.metadata()?.len(), *b"\n");
                let room = (self.bytes_max / 8 * quarters).saturating_sub(length);
                let begun = entries(&file).next().and_then(|first| humantime::parse_rfc3339(&first.time).ok());
                if room == 0 || begun.is_some_and(|at| at + AGE_MAX < SystemTime::now()) {
                    self.rotate(part)?;
                    continue;
                }
                // A power cut may have torn the last line.
                if length > 0 && file.read_at(&mut last, length - 1).is_ok() && last != *b"\n" {
                    (&file).write_all(b"\n")?;
                }
                write_lines(&file, &mut left, room)?;
            }
        }
        Ok(())
    }

    fn rotate(&self, part: &str) -> io::Result<()> {
        if let [base, Some(old), _] = open_part(&self.path, part)? {
            let (last, mut known) = known_in(base.as_ref(), &[Some(old)]);
            let (seq, time) = last.unwrap_or_default();
            let mut note = note(&format!("{part}-deleted"), &format!("earlier changes of {part} are deleted"), &time);
            note.seq = seq;
            let mut next = Base::create(self.file(part, "base"), &note)?;
            known.try_for_each(|entry| next.add(&entry))?;
            next.finish()?;
        }
        let _held = lock(&NAMES);
        fs::rename(self.file(part, "new"), self.file(part, "old"))
    }
}

/// Writes entries until they have filled `room` bytes, and syncs them.
fn write_lines<'a>(file: &File, entries: &mut impl Iterator<Item = &'a Entry>, mut room: u64) -> io::Result<()> {
    let mut out = BufWriter::new(file);
    while room > 0
        && let Some(entry) = entries.next()
    {
        let line = serde_json::to_string(entry)?;
        writeln!(out, "{line}")?;
        room = room.saturating_sub(line.len() as u64 + 1);
    }
    out.flush()?;
    file.sync_data()
}
