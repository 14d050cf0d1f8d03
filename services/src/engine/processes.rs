//! The processes of a container, as the kernel lists them. While the Docker Engine does not answer, they tell whether a task may still write or serve.
//!
//! Each runtime has the id of a container in the path of its control groups.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

/// Interval of looking whether processes have ended.
const INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Process {
    container: String,
    pid: Pid,
    /// The process is the program of the container, which gets the stop signal.
    is_first: bool,
}

/// The processes of some containers, by their whole ids. It takes one walk through all processes.
fn walk(containers: &BTreeSet<String>) -> Result<Vec<Process>> {
    let process = |entry: fs::DirEntry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?);
        let read =
            |name: &str| fs::read(entry.path().join(name)).ok().map(|text| String::from_utf8_lossy(&text).into_owned());
        let groups = read("cgroup")?;
        let container = groups.split(|c: char| !c.is_ascii_hexdigit()).find_map(|word| containers.get(word))?.clone();
        let status = read("status")?;
        let words =
            |key: &str| status.lines().find_map(|line| line.strip_prefix(key)).unwrap_or_default().split_whitespace();
        // A process whose first thread has ended is shown as a zombie, too.
        let has_ended = words("State:").next() == Some("Z") && words("Threads:").next() == Some("1");
        (!has_ended).then(|| Process { container, pid, is_first: words("NSpid:").nth(1) == Some("1") })
    };
    Ok(fs::read_dir("/proc").context("cannot list the processes")?.flatten().filter_map(process).collect())
}

/// The same, on another thread.
async fn of(containers: BTreeSet<String>) -> Result<Vec<Process>> {
    // No path has a part of an id.
    if let Some(other) = containers.iter().find(|id| id.len() != 64) {
        bail!("{other:?} is no id of a container");
    }
    spawn_blocking(move || walk(&containers)).await?
}

/// The containers among these that are known to have no process.
pub(crate) async fn ended(mut containers: BTreeSet<String>) -> BTreeSet<String> {
    let Ok(processes) = of(containers.clone()).await else { return BTreeSet::new() };
    for process in processes {
        containers.remove(&process.container);
    }
    containers
}

/// The ids of the processes of some containers.
///
/// # Errors
/// The processes cannot be listed.
pub(crate) async fn pids(containers: BTreeSet<String>) -> Result<BTreeSet<i32>> {
    Ok(of(containers).await?.iter().map(|process| process.pid.as_raw()).collect())
}

/// A signal as Docker names it: `SIGINT`, `INT` or `2`.
fn signal(name: &str) -> Option<Signal> {
    let name = name.to_ascii_uppercase();
    let numbered = name.parse::<i32>().ok().and_then(|number| Signal::try_from(number).ok());
    numbered.or_else(|| format!("SIG{}", name.strip_prefix("SIG").unwrap_or(&name)).parse().ok())
}

/// Stops a container as the engine would. Returns when it has no process.
///
/// # Errors
/// The processes cannot be listed.
pub(crate) async fn stop(container: &str, stop_signal: Option<&str>, grace: Duration) -> Result<()> {
    let (begun, stop_signal) = (Instant::now(), stop_signal.and_then(signal).unwrap_or(Signal::SIGTERM));
    let processes = || of([container.to_owned()].into());
    // An error means that the process has ended meanwhile.
    processes().await?.iter().filter(|process| process.is_first).for_each(|process| _ = kill(process.pid, stop_signal));
    loop {
        let left = processes().await?;
        if left.is_empty() {
            return Ok(());
        }
        if begun.elapsed() >= grace {
            left.iter().for_each(|process| _ = kill(process.pid, Signal::SIGKILL));
        }
        sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_has_the_names_that_docker_takes() {
        assert_eq!(["SIGINT", "int", "2"].map(signal), [Some(Signal::SIGINT); 3]);
        assert_eq!(["", "SIG", "0", "RTMIN+3"].map(signal), [None; 4]);
    }

    #[tokio::test]
    async fn only_a_whole_id_can_be_known_to_have_no_process() {
        for (id, count) in [("5a".repeat(32).as_str(), 1), ("", 0), ("/", 0), ("5a", 0)] {
            assert_eq!(ended([id.to_owned()].into()).await.len(), count, "{id}");
        }
    }
}
