//! `render --pid-file`: waits until nginx or HAProxy has finished a reload.
//!
//! The reload commands of both proxies only send a signal. HAProxy drops a signal that comes during a reload, and the former workers
//! of nginx accept connections for a while. `/proc` shows both: a master process blocks signals while it reloads, and its
//! workers are its children.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;
use std::time::Duration;

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use tokio::time::{Instant, sleep};

use crate::processes::{self, field};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A master process that is idle for this long has not got the signal, or has refused the configuration.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// The title of a worker of nginx until it has closed its ports.
const ACCEPTING_WORKER: &str = "nginx: worker process";
/// Largest pid file. It has one number.
const PID_FILE_BYTES_MAX: u64 = 4 * 1024;
const NO_MASTER: &str = "its process is no master process with workers, such as that of 'haproxy -W'";

/// The processes of a proxy that does not reload.
pub(super) struct Processes {
    master: Pid,
    workers: BTreeSet<Pid>,
}

/// What a pid file leads to.
pub(super) enum Proxy {
    /// There is no such file, as before the start of the proxy.
    Absent(io::Error),
    /// Why no reload can be seen.
    Unknown(String),
    Idle(Processes),
}

enum State {
    Reloading(Pid),
    Settled(Proxy),
}

/// Waits for the end of a reload, at most for `limit`.
pub(super) async fn settled(pid_file: &Path, limit: Duration) -> Proxy {
    if let State::Reloading(master) = state(pid_file)
        && workers(master).is_empty()
    {
        // Other programs block the signal for as long as they run.
        return Proxy::Unknown(NO_MASTER.to_owned());
    }

    let began = Instant::now();
    loop {
        match state(pid_file) {
            State::Settled(proxy) => return proxy,
            State::Reloading(_) if began.elapsed() < limit => sleep(POLL_INTERVAL).await,
            State::Reloading(_) => {
                return Proxy::Unknown(format!(
                    "its process takes no signal for {}",
                    humantime::format_duration(limit)
                ));
            }
        }
    }
}

/// Waits until new workers have taken the place of those in `before`. Returns [`Proxy::Unknown`] only if there were none.
///
/// # Errors
/// Why the proxy has not reloaded.
pub(super) async fn reloaded(pid_file: &Path, before: Option<&Processes>) -> Result<Proxy, String> {
    let mut idle_since = Instant::now();
    loop {
        let path = pid_file.display();
        match state(pid_file) {
            State::Reloading(_) => idle_since = Instant::now(),
            State::Settled(Proxy::Idle(now)) if before.is_none_or(|before| now.replace(before)) => {
                return Ok(Proxy::Idle(now));
            }
            State::Settled(_) if idle_since.elapsed() < IDLE_MAX => {}
            State::Settled(Proxy::Idle(now)) => {
                return Err(format!("process {} has not replaced its workers: see the proxy's log", now.master));
            }
            State::Settled(Proxy::Absent(error)) => return Err(format!("--pid-file {path}: {error}")),
            State::Settled(Proxy::Unknown(reason)) if before.is_some() => {
                return Err(format!("--pid-file {path}: {reason}"));
            }
            State::Settled(unknown) => return Ok(unknown),
        }
        sleep(POLL_INTERVAL).await;
    }
}

impl Processes {
    fn replace(&self, before: &Self) -> bool {
        let has_new_worker = self.master != before.master || !self.workers.is_subset(&before.workers);
        // HAProxy stops its former workers before it starts a new worker.
        let accepts =
            |worker: &Pid| processes::read(*worker, "cmdline").trim_end_matches(['\0', ' ']) == ACCEPTING_WORKER;
        has_new_worker && !before.workers.iter().any(accepts)
    }
}

fn state(pid_file: &Path) -> State {
    let unknown = |reason: &str| State::Settled(Proxy::Unknown(reason.to_owned()));
    let master = match read_id(pid_file) {
        Ok(master) => master,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return State::Settled(Proxy::Absent(error)),
        Err(error) => return unknown(&error.to_string()),
    };
    match reload_signal(master) {
        None => return unknown("its process does not run, or is hidden from this user or container"),
        Some(Handling::Blocked) => return State::Reloading(master),
        Some(Handling::Other) => return unknown(NO_MASTER),
        Some(Handling::Caught) => {}
    }

    let workers = workers(master);
    // A reload may have begun during the search.
    if reload_signal(master) != Some(Handling::Caught) {
        return State::Reloading(master);
    }
    if workers.is_empty() { unknown(NO_MASTER) } else { State::Settled(Proxy::Idle(Processes { master, workers })) }
}

fn read_id(pid_file: &Path) -> io::Result<Pid> {
    // The file is read many times, and the opening of a pipe waits for a writer.
    if !fs::metadata(pid_file)?.is_file() {
        return Err(io::Error::other("it is no regular file"));
    }
    let mut text = String::new();
    File::open(pid_file)?.take(PID_FILE_BYTES_MAX + 1).read_to_string(&mut text)?;
    if text.len() as u64 > PID_FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {PID_FILE_BYTES_MAX} bytes")));
    }
    text.trim().parse().map(Pid::from_raw).map_err(|_| io::Error::other("expected the id of one master process"))
}

/// What a process does with a signal at the moment.
#[derive(PartialEq, Eq)]
enum Handling {
    Blocked,
    Caught,
    Other,
}

/// The master processes of both proxies catch SIGUSR2 between reloads, and block it during a reload. `None`: the process does not run.
fn reload_signal(id: Pid) -> Option<Handling> {
    let status = processes::read(id, "status");
    let has_signal = |set: &str| {
        let signals = u64::from_str_radix(field(&status, set)?, 16).ok()?;
        Some(signals & (1 << (Signal::SIGUSR2 as u32 - 1)) != 0)
    };
    if field(&status, "State")?.starts_with('Z') {
        return None;
    }
    Some(match (has_signal("SigBlk")?, has_signal("SigCgt")?) {
        (true, _) => Handling::Blocked,
        (false, true) => Handling::Caught,
        (false, false) => Handling::Other,
    })
}

/// The children that run the same program. Others are helpers, such as the external checks of HAProxy.
fn workers(master: Pid) -> BTreeSet<Pid> {
    let program = processes::read(master, "comm");
    let mut children = processes::children(master);
    children.retain(|child| processes::read(*child, "comm") == program);
    children
}
