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

/// What files say after their last entry.
#[derive(Debug, Default)]
pub(super) struct Known {
    pub objects: BTreeMap<String, Entry>,
    /// The number and the time of that entry.
    pub last: Option<(u64, String)>,
}

impl Known {
    fn read(&mut self, files: &[Option<File>]) {
        for entry in files.iter().flatten().flat_map(entries) {
            self.last = self.last.take().max(Some((entry.seq, entry.time.clone())));
            if exists(&entry) {
                self.objects.insert(entry.id.clone(), entry);
            } else {
                self.objects.remove(&entry.id);
            }
        }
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

    pub(super) fn known(&self) -> io::Result<Known> {
        let mut known = Known::default();
        for (part, _) in PARTS {
            known.read(&open_part(&self.path, part)?);
        }
        Ok(known)
    }

    pub(super) fn has_begun(&self) -> bool {
        PARTS.iter().all(|(part, _)| self.file(part, "base").exists())
    }

    /// Stores the objects that exist when the history begins.
    pub(super) fn begin(&self, objects: &[Entry], time: &str) -> io::Result<()> {
        let note = note("begins", time);
        PARTS
            .iter()
            .try_for_each(|(part, _)| self.write_base(part, &note, objects.iter().filter(|one| part_of(one) == *part)))
    }

    fn write_base<'a>(&self, part: &str, note: &'a Entry, objects: impl Iterator<Item = &'a Entry>) -> io::Result<()> {
        let temporary = self.file(part, "tmp");
        let file = open_no_link(&temporary, File::options().write(true).create(true).truncate(true).mode(0o600))?;
        write_lines(&file, &mut [note].into_iter().chain(objects), u64::MAX)?;
        fs::rename(temporary, self.file(part, "base"))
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
        if let [base, old @ Some(_), _] = open_part(&self.path, part)? {
            let mut known = Known::default();
            known.read(&[base, old]);
            let (seq, time) = known.last.unwrap_or_default();
            let mut note = note(&format!("earlier changes of {part} are deleted"), &time);
            note.seq = seq;
            self.write_base(part, &note, known.objects.values())?;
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
