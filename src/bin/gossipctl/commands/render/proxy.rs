//! `render --pid-file`: waits until nginx or HAProxy has finished a reload.
//!
//! The reload commands of both proxies only send a signal. HAProxy drops a signal that comes during a reload, and the former workers
//! of nginx accept connections for a while. `/proc` shows both: a master process does not take signals while it reloads, and its
//! workers are its children.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A master process that is idle for this long has not got the signal, or has refused the configuration.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// The title of a worker of nginx until it has closed its ports.
const ACCEPTING_WORKER: &str = "nginx: worker process";

/// The processes of a proxy that does not reload.
pub(super) struct Processes {
    master: u32,
    workers: BTreeSet<u32>,
}

enum State {
    /// The reason why no master process is known.
    Absent(String),
    Reloading,
    Idle(Processes),
}

/// Waits until the proxy would take a signal. `None`: it does not run, which the command may change.
pub(super) async fn idle(pid_file: &Path) -> Option<Processes> {
    loop {
        match state(pid_file) {
            State::Absent(_) => return None,
            State::Reloading => sleep(POLL_INTERVAL).await,
            State::Idle(processes) => return Some(processes),
        }
    }
}

/// Waits until new workers have taken the place of those in `before`.
///
/// # Errors
/// Why the proxy has not reloaded.
pub(super) async fn reloaded(pid_file: &Path, before: Option<&Processes>) -> Result<(), String> {
    let mut idle_since = Instant::now();
    loop {
        let reason = match state(pid_file) {
            State::Idle(now) if before.is_none_or(|before| now.replace(before)) => return Ok(()),
            State::Idle(now) => format!("process {} has not replaced its workers: see the proxy's log", now.master),
            State::Absent(reason) => format!("--pid-file {}: {reason}", pid_file.display()),
            State::Reloading => {
                idle_since = Instant::now();
                String::new()
            }
        };
        if idle_since.elapsed() >= IDLE_MAX {
            return Err(reason);
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl Processes {
    fn replace(&self, before: &Self) -> bool {
        let has_new_worker = self.master != before.master || !self.workers.is_subset(&before.workers);
        // HAProxy stops its former workers before it starts a new worker.
        let accepts = |worker: &u32| of_process(*worker, "cmdline").trim_end_matches(['\0', ' ']) == ACCEPTING_WORKER;
        has_new_worker && !before.workers.iter().any(accepts)
    }
}

fn state(pid_file: &Path) -> State {
    let master = match fs::read_to_string(pid_file).map(|text| text.trim().parse()) {
        Ok(Ok(master)) => master,
        Ok(Err(_)) => return State::Absent("expected the id of one master process".to_owned()),
        Err(error) => return State::Absent(error.to_string()),
    };
    match takes_signals(master) {
        None => return State::Absent(format!("process {master} does not run")),
        Some(false) => return State::Reloading,
        Some(true) => {}
    }

    let workers = children(master);
    // A reload may have begun during the search.
    if takes_signals(master) == Some(true) { State::Idle(Processes { master, workers }) } else { State::Reloading }
}

/// A file of a process in `/proc`; empty if the process has ended.
fn of_process(id: u32, file: &str) -> String {
    String::from_utf8_lossy(&fs::read(format!("/proc/{id}/{file}")).unwrap_or_default()).into_owned()
}

fn field<'a>(status: &'a str, name: &str) -> Option<&'a str> {
    status.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()))
}

/// Whether a process would handle SIGUSR2 now, as both proxies do between reloads. `None`: it does not run.
fn takes_signals(id: u32) -> Option<bool> {
    let status = of_process(id, "status");
    let has_signal = |set: &str| {
        let signals = u64::from_str_radix(field(&status, set)?, 16).ok()?;
        Some(signals & (1 << (Signal::SIGUSR2 as u32 - 1)) != 0)
    };
    if field(&status, "State")?.starts_with('Z') {
        return None;
    }
    Some(has_signal("SigCgt")? && !has_signal("SigBlk")?)
}

fn children(parent: u32) -> BTreeSet<u32> {
    let parent = parent.to_string();
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    ids.filter(|id| field(&of_process(*id, "status"), "PPid") == Some(&parent)).collect()
}
