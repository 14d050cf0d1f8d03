//! The command of `gossipctl render`, and its time limit.
//!
//! A command that hangs must not stop all updates of the file, and a slow command must end some time. So the default limit doubles with
//! each kill.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tokio::time::timeout;

use super::proxy::{self, Proxy};
use crate::output::warn;
use crate::shell;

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
    command: String,
    /// The pid file of the proxy that the command reloads.
    pid_file: Option<PathBuf>,
    limit: Limit,
    /// The last warning about the pid file.
    warned: Option<String>,
}

impl Exec {
    pub(super) const fn new(command: String, pid_file: Option<PathBuf>, limit: Limit) -> Self {
        Self { command, pid_file, limit, warned: None }
    }

    /// Runs the command, and waits for the proxy before and after it. Whatever the pid file leads to, the command runs.
    ///
    /// # Errors
    /// Why it has failed.
    pub(super) async fn run(&mut self) -> Result<(), String> {
        let Some(pid_file) = self.pid_file.clone() else { return execute(&self.command, &mut self.limit).await };

        let before = match proxy::settled(&pid_file, self.limit.time().min(USUAL)).await {
            Proxy::Idle(processes) => Some(processes),
            // The command may start the proxy.
            Proxy::Absent(_) => None,
            Proxy::Unknown(reason) => {
                self.warn_once(&pid_file, reason);
                return execute(&self.command, &mut self.limit).await;
            }
        };
        execute(&self.command, &mut self.limit).await?;

        let time = self.limit.time();
        let Ok(after) = timeout(time, proxy::reloaded(&pid_file, before.as_ref())).await else {
            self.limit = self.limit.after_kill();
            let time = humantime::format_duration(time);
            return Err(format!("after {time}, the process in {} still reloads", pid_file.display()));
        };
        match after? {
            Proxy::Unknown(reason) => self.warn_once(&pid_file, reason),
            Proxy::Idle(_) | Proxy::Absent(_) => self.warned = None,
        }
        Ok(())
    }

    fn warn_once(&mut self, pid_file: &Path, reason: String) {
        if self.warned.as_ref() != Some(&reason) {
            let path = pid_file.display();
            warn(&format!("--pid-file {path} has no effect, so render does not wait for reloads: {reason}"));
        }
        self.warned = Some(reason);
    }
}

/// Runs a shell command, and kills it with its children after `limit`.
async fn execute(command: &str, limit: &mut Limit) -> Result<(), String> {
    let time = limit.time();
    match shell::run(command, Stdio::inherit(), time).await.map_err(|error| error.to_string())? {
        Some(status) if status.success() => Ok(()),
        Some(status) => Err(status.to_string()),
        None => {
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
