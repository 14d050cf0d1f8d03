//! The user who has called `sudo`, and the output files, which belong to that user.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::lchown;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct User {
    pub(crate) name: String,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

impl User {
    /// None: root has started this process.
    pub(crate) fn calling() -> Option<Self> {
        let number = |name| std::env::var(name).ok()?.parse::<u32>().ok();
        let uid = number("SUDO_UID").filter(|uid| *uid != 0)?;
        let name = std::env::var("SUDO_USER").unwrap_or_else(|_| uid.to_string());
        Some(Self { name, uid, gid: number("SUDO_GID").unwrap_or(uid) })
    }

    pub(crate) fn run_as(&self, command: &mut Command) {
        let entry = Command::new("getent").args(["passwd", &self.uid.to_string()]).output();
        let entry = entry.map(|entry| String::from_utf8_lossy(&entry.stdout).into_owned()).unwrap_or_default();
        let home = entry.split(':').nth(5).unwrap_or("/");
        command.uid(self.uid).gid(self.gid).env("HOME", home).env("USER", &self.name).env("LOGNAME", &self.name);
    }
}

fn hand_over(path: &Path) -> io::Result<()> {
    User::calling().map_or(Ok(()), |user| lchown(path, Some(user.uid), Some(user.gid)))
}

/// Makes a folder, unless it exists. A link is refused, as root would write to the place that it names.
pub(crate) fn make_folder(path: &Path) -> anyhow::Result<()> {
    if path.symlink_metadata().is_ok_and(|found| found.is_dir()) {
        return Ok(());
    }
    let made = fs::create_dir(path).and_then(|()| hand_over(path));
    made.with_context(|| format!("cannot make the output folder {}", path.display()))
}

/// An empty file, in place of any file or link with its name.
pub(crate) fn make_file(path: &Path) -> anyhow::Result<File> {
    // If an old file stays, the next line fails.
    let _ = fs::remove_file(path);
    let file = File::options().append(true).create_new(true).open(path);
    file.and_then(|file| hand_over(path).map(|()| file)).with_context(|| format!("cannot write {}", path.display()))
}
