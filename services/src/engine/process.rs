//! The process of the Docker Engine, as the kernel lists it.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use gossipd::api::boot_id;

use super::settings::Settings;
use crate::model::ids::fnv1a;

/// The name of its program.
pub(crate) const ENGINE: &str = "dockerd";
/// Interval of looking for the process while there is none.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// Whether a process runs this program. `process`: its folder in `/proc`.
fn runs(process: &Path, program: &str) -> bool {
    fs::read_to_string(process.join("comm")).is_ok_and(|name| name.trim_end() == program)
}

/// The folders of the processes that run a program.
pub(crate) fn all(program: &str) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(move |process| runs(process, program))
}

/// The engine of this machine. Those in containers have other network namespaces.
fn engine() -> Option<PathBuf> {
    let own = fs::read_link("/proc/self/ns/net").ok()?;
    all(ENGINE).find(|process| fs::read_link(process.join("ns/net")).is_ok_and(|namespace| namespace == own))
}

fn read_settings(process: &Path) -> Settings {
    let command_line = fs::read(process.join("cmdline")).unwrap_or_default();
    Settings::parse(&String::from_utf8_lossy(&command_line), |path| {
        // An engine from a snap has a file system of its own.
        let (start, rest) = path.strip_prefix('/').map_or(("cwd", path), |rest| ("root", rest));
        fs::read(process.join(start).join(rest)).unwrap_or_default()
    })
}

/// The settings of the engine that runs, or else of the last one. They are read once for each process, as the engine does.
pub(crate) fn settings() -> Settings {
    find().1
}

/// A number that is another one after each start of the engine. None: its process is not known.
pub(super) fn identity() -> Option<u64> {
    let process = find().0?;
    let status = fs::read_to_string(process.join("stat")).ok()?;
    // The 22nd field is the time of its start. The second one, the name, ends with the last parenthesis.
    let started = status.rsplit_once(')')?.1.split_whitespace().nth(19)?;
    Some(fnv1a(format!("{} {} {started}", boot_id()?, process.display()).bytes()))
}

/// The process of the engine, and its settings.
fn find() -> (Option<PathBuf>, Settings) {
    struct Known {
        process: Option<PathBuf>,
        searched: Instant,
        settings: Settings,
    }
    static KNOWN: Mutex<Option<Known>> = Mutex::new(None);
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    let holds = |known: &&Known| match &known.process {
        Some(process) => runs(process, ENGINE),
        None => known.searched.elapsed() < SEARCH_INTERVAL,
    };
    if let Some(known) = known.as_ref().filter(holds) {
        return (known.process.clone(), known.settings.clone());
    }
    let (process, last) = (engine(), known.take().map(|known| known.settings));
    let settings = process.as_deref().map(read_settings).or(last).unwrap_or_default();
    *known = Some(Known { process: process.clone(), searched: Instant::now(), settings: settings.clone() });
    (process, settings)
}
