//! Runs a user's command with a time limit, after which none of its processes is left.
//!
//! The command gets a process group of its own, and the group is killed. At a terminal that would put the command into the background,
//! where Ctrl-C does not reach it and a prompt for a password stops it. There it stays in the group of gossipctl, and its
//! descendants are killed one by one.

use std::fs::File;
use std::future::pending;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::{Pid, getpgrp, tcgetpgrp};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::processes;

/// Runs `command` in `sh`, without input. `None`: it was killed after `limit`.
///
/// A command that ends in time keeps what it has started in the background, such as a proxy.
pub(crate) async fn run(command: &str, stdout: Stdio, limit: Duration) -> io::Result<Option<ExitStatus>> {
    let mut process = Command::new("sh");
    process.args(["-c", command]).stdout(stdout);
    run_with_input(process, None, limit).await
}

/// The same for any program. It need not read its input.
pub(crate) async fn run_with_input(
    mut process: Command,
    input: Option<&[u8]>,
    limit: Duration,
) -> io::Result<Option<ExitStatus>> {
    process.stdin(if input.is_some() { Stdio::piped() } else { Stdio::null() }).kill_on_drop(true);
    let has_group = !is_at_terminal();
    if has_group {
        process.process_group(0);
    }

    let mut shell = Shell { child: process.spawn()?, has_group };
    let stdin = shell.child.stdin.take();
    let feed = async {
        if let Some((mut stdin, input)) = stdin.zip(input) {
            let _ = stdin.write_all(input).await;
        }
        pending::<!>().await
    };
    let ended = tokio::select! {
        ended = timeout(limit, shell.child.wait()) => ended.ok().transpose()?,
        never = feed => never,
    };
    if let Some(id) = shell.id()
        && !has_group
    {
        kill_with_descendants(id);
    }
    Ok(ended)
}

/// A prompt uses `/dev/tty`, so it does not matter where stdin comes from.
fn is_at_terminal() -> bool {
    File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()))
}

/// A running shell. If it is dropped before its end, its process group is killed.
struct Shell {
    child: Child,
    has_group: bool,
}

impl Shell {
    /// `None` after its end: another process may have the number then.
    fn id(&self) -> Option<Pid> {
        self.child.id().and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw)
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        if let Some(group) = self.id()
            && self.has_group
        {
            let _ = killpg(group, Signal::SIGKILL);
        }
    }
}

fn kill_with_descendants(first: Pid) {
    let mut left = vec![first];
    while let Some(id) = left.pop() {
        // A stopped process starts no further child. After its end, its children would have another parent.
        let _ = kill(id, Signal::SIGSTOP);
        left.extend(processes::children(id));
        let _ = kill(id, Signal::SIGKILL);
    }
}
