//! What `/proc` tells of other processes.

use std::collections::BTreeSet;
use std::fs;

use nix::unistd::Pid;

/// A file of a process; empty if the process has ended.
pub(crate) fn read(id: Pid, file: &str) -> String {
    String::from_utf8_lossy(&fs::read(format!("/proc/{id}/{file}")).unwrap_or_default()).into_owned()
}

/// A field of the file `status`.
pub(crate) fn field<'a>(status: &'a str, name: &str) -> Option<&'a str> {
    status.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()))
}

pub(crate) fn all() -> impl Iterator<Item = Pid> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).map(Pid::from_raw)
}

pub(crate) fn children(parent: Pid) -> BTreeSet<Pid> {
    let parent = parent.to_string();
    all().filter(|id| field(&read(*id, "status"), "PPid") == Some(&parent)).collect()
}
