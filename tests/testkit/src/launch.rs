//! Starts a real gossipd, for tests, benchmarks and the simulator's `--real`.

use std::io;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use crate::http::http;

/// Longest wait for the API. Generous, because the host may be busy.
const DEADLINE: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The arguments of `gossipd run`. All released versions know them.
#[derive(Debug, Clone, Copy)]
pub struct Launch<'a> {
    pub hostname: &'a str,
    /// Empty: the configuration decides.
    pub profile: &'a str,
    pub config: &'a Path,
    pub state_dir: &'a Path,
    pub socket: &'a Path,
    /// Empty: the daemon chooses.
    pub listen_addr: &'a str,
    pub port: u16,
}

impl Launch<'_> {
    /// Completes a command whose last word is the daemon. The daemon stops when this process ends, and its output is discarded.
    pub fn command(self, mut command: Command) -> Command {
        command.args(["run", "--stop-at-end-of-stdin", "--hostname", self.hostname]);
        if !self.profile.is_empty() {
            command.args(["--profile", self.profile]);
        }
        command
            .arg("--config")
            .arg(self.config)
            .arg("--state-dir")
            .arg(self.state_dir)
            .arg("--socket")
            .arg(self.socket);
        command.args(["--port", &self.port.to_string()]);
        if !self.listen_addr.is_empty() {
            command.args(["--listen-addr", self.listen_addr]);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }
}

/// Waits until the API of a daemon answers.
///
/// # Errors
/// The daemon has ended, or does not answer.
pub fn wait_for_api(daemon: &mut Child, socket: &Path) -> io::Result<()> {
    let end = Instant::now() + DEADLINE;
    while let Err(error) = http(socket, "GET", "/v1/self", "") {
        if let Some(status) = daemon.try_wait()? {
            return Err(io::Error::other(format!("the daemon has ended at its start: {status}")));
        }
        if Instant::now() > end {
            return Err(io::Error::other(format!("the daemon does not answer: {error}")));
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
