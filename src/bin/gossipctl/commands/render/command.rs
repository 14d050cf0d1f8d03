//! The command of `gossipctl render`, and its time limit.
//!
//! A command that hangs must not stop all updates of the file, and a slow command must end some time. So the default limit doubles with
//! each kill.

use std::io::{self, IsTerminal as _};
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use super::proxy;

/// The first default limit. A command that runs for longer is a warning.
pub(super) const USUAL: Duration = Duration::from_secs(60);
/// The last default limit.
const LONGEST: Duration = Duration::from_secs(3_600);

/// How long the command may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Limit {
    /// Zero: no limit.
    Fixed(Duration),
    Doubling(Duration),
}

impl Limit {
    /// `given`: the value of `--exec-timeout`. With `is_once`, the command has no second run.
    pub(super) const fn new(given: Option<Duration>, is_once: bool) -> Self {
        match given {
            Some(time) => Self::Fixed(time),
            None if is_once => Self::Fixed(LONGEST),
            None => Self::Doubling(USUAL),
        }
    }

    const fn time(self) -> Duration {
        let (Self::Fixed(time) | Self::Doubling(time)) = self;
        if time.is_zero() { Duration::MAX } else { time }
    }

    fn after_kill(self) -> Self {
        match self {
            Self::Fixed(_) => self,
            Self::Doubling(time) => Self::Doubling((time * 2).min(LONGEST)),
        }
    }
}

/// The shell command of `--exec`.
pub(super) struct Exec {
    pub(super) command: String,
    /// The pid file of the proxy that the command reloads.
    pub(super) pid_file: Option<PathBuf>,
    pub(super) limit: Limit,
}

impl Exec {
    /// Runs the command, and waits for the proxy before and after it. Each wait has the command's time limit.
    ///
    /// # Errors
    /// Why it has failed.
    pub(super) async fn run(&mut self) -> Result<(), String> {
        let Self { command, pid_file, limit } = self;
        let Some(pid_file) = pid_file else { return execute(command, limit).await };

        let began = Instant::now();
        if let Ok(before) = timeout(limit.time(), proxy::idle(pid_file)).await {
            execute(command, limit).await?;
            if let Ok(reloaded) = timeout(limit.time(), proxy::reloaded(pid_file, before.as_ref())).await {
                return reloaded;
            }
        }
        *limit = limit.after_kill();
        Err(format!(
            "after {} s, the process in {} still reloads, or is no master process of nginx or HAProxy",
            began.elapsed().as_secs(),
            pid_file.display()
        ))
    }
}

/// Runs a shell command, and kills it with its children after `limit`.
async fn execute(command: &str, limit: &mut Limit) -> Result<(), String> {
    let mut process = Command::new("sh");
    process.args(["-c", command]).stdin(Stdio::null()).kill_on_drop(true);
    // At a terminal, the command stays in the foreground: it may ask for a password, and Ctrl-C reaches it.
    let has_group = !io::stdin().is_terminal();
    if has_group {
        process.process_group(0);
    }
    let mut child = process.spawn().map_err(|error| error.to_string())?;
    let time = limit.time();
    match timeout(time, child.wait()).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(status.to_string()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => {
            if let Some(group) = child.id().filter(|_| has_group).and_then(|id| i32::try_from(id).ok()) {
                let _ = killpg(Pid::from_raw(group), Signal::SIGKILL);
            }
            *limit = limit.after_kill();
            Err(format!("killed after {}, see --exec-timeout", humantime::format_duration(time)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_limit_doubles_up_to_an_hour_and_a_given_limit_stays() {
        let minutes = |first: Limit| {
            let limits = std::iter::successors(Some(first), |limit| Some(limit.after_kill())).take(8);
            limits.map(|(Limit::Fixed(time) | Limit::Doubling(time))| time.as_secs() / 60).collect::<Vec<_>>()
        };
        assert_eq!(minutes(Limit::new(None, false)), [1, 2, 4, 8, 16, 32, 60, 60]);
        assert_eq!(minutes(Limit::new(Some(USUAL), false)), [1; 8]);
        assert_eq!(minutes(Limit::new(None, true)), [60; 8]);
    }

    #[tokio::test]
    async fn slow_command_ends_after_some_kills_and_keeps_its_limit() {
        let mut limit = Limit::Doubling(Duration::from_millis(10));
        let mut kills = 0;
        while let Err(reason) = execute("sleep 0.1", &mut limit).await {
            assert!(reason.starts_with("killed after"), "{reason}");
            kills += 1;
        }
        assert!(kills > 0);
        assert_eq!(limit, Limit::Doubling(Duration::from_millis(10 << kills)));
    }
}
