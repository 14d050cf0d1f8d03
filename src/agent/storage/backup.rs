//! A backup of the state directory while the daemon uses it: a tar archive (POSIX ustar).
//!
//! redb changes `store.redb` in place, so a copy that is made meanwhile may not open. Here, writes wait until the file is copied. All
//! other files are replaced as a whole.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use super::database::{self, Database};
use super::files::{StateError, open_no_link};

/// The archive while it is written.
const ARCHIVE_FILE: &str = "backup.new";
/// The file with the data of the services agent.
pub(super) const SERVICES_FILE: &str = "services.tar";
/// A tar archive consists of such blocks, and ends with two empty ones.
const BLOCK_BYTES: u64 = 512;
pub(crate) const END_BYTES: u64 = 2 * BLOCK_BYTES;

/// Archives these files of the state directory `dir`, and the database. The returned file has no name, and its space is free when it is closed. `now_s`: the
/// time, since the Unix epoch.
///
/// # Errors
/// [`StateError::Io`], for example if the disk is full.
pub(super) fn archive(dir: &Path, files: &[&str], database: &Database, now_s: u64) -> Result<File, StateError> {
    let write = || -> io::Result<File> {
        let path = dir.join(ARCHIVE_FILE);
        // A crash may have left one.
        let _ = fs::remove_file(&path);
        let archive = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        fs::remove_file(&path)?;
        let mut archive = tar::Builder::new(archive);
        for name in files {
            match open_no_link(&dir.join(name), OpenOptions::new().read(true)) {
                Ok(file) => append(&mut archive, name, now_s, file)?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        database.read_file(|file| append(&mut archive, database::FILE, now_s, file))?;
        let mut archive = archive.into_inner()?;
        archive.rewind()?;
        Ok(archive)
    };
    write().map_err(|source| StateError::Io { action: "back up", path: dir.to_owned(), source })
}

/// What comes before so many bytes of the services agent in the place of an archive's end, and the number of zeros that follow them.
///
/// # Errors
/// None that can happen: the name is short.
pub(crate) fn around_services_data(length: u64, time_s: u64) -> io::Result<(Vec<u8>, u64)> {
    let mut header = header(length, time_s);
    header.set_path(SERVICES_FILE)?;
    header.set_cksum();
    Ok((header.as_bytes().to_vec(), (BLOCK_BYTES - length % BLOCK_BYTES) % BLOCK_BYTES + END_BYTES))
}

/// The header of a file, which belongs to root: users have other numbers on other machines.
fn header(length: u64, time_s: u64) -> tar::Header {
    let mut header = tar::Header::new_ustar();
    header.set_size(length);
    header.set_mode(0o600);
    header.set_mtime(time_s);
    header
}

fn append(archive: &mut tar::Builder<File>, name: &str, time_s: u64, mut file: File) -> io::Result<()> {
    let length = file.metadata()?.len();
    archive.append_data(&mut header(length, time_s), name, (&file).take(length))?;
    if file.stream_position()? < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(())
}
