//! Keeps two sockets open while this program restarts, so that requests wait in them and are not refused.
//!
//! A small child process has copies of the sockets as its standard output and standard error. It ends [`KEPT_S`] after this program. The
//! next process of this program copies the sockets from it. That works with any service manager, and without one.
//!
//! systemd cannot hold these sockets instead, as the agent creates their network namespace.

use std::fs;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result};
use rustix::process::{Pid, PidfdFlags, PidfdGetfdFlags, Signal, pidfd_getfd, pidfd_open, pidfd_send_signal};

/// How long the sockets outlast this program, in seconds.
const KEPT_S: u32 = 10;
/// The child's last argument. Another process may have got the id of a child that has ended.
const NAME: &str = "gossipd-socket-keeper";

/// The child. It ends at once when this value is [released](Keeper::release).
#[derive(Debug)]
pub(crate) struct Keeper {
    child: Child,
    file: PathBuf,
}

impl Keeper {
    /// `file`: where the next process finds the id of the child.
    ///
    /// # Errors
    /// The child cannot start, or the file cannot be written.
    pub(crate) fn start(file: &Path, [first, second]: [OwnedFd; 2]) -> Result<Self> {
        // Its input ends with this program. `sleep` gets no copies.
        let script = format!("read -r _; sleep {KEPT_S} >&- 2>&- & wait");
        let mut command = Command::new("sh");
        let child = command.args(["-c", &script, NAME]).stdin(Stdio::piped()).stdout(first).stderr(second).spawn()?;
        fs::write(file, child.id().to_string()).with_context(|| format!("cannot write {}", file.display()))?;
        Ok(Self { child, file: file.to_owned() })
    }

    /// Closes the copies of the sockets.
    pub(crate) fn release(mut self) {
        // The keeper may have ended.
        let _ = (self.child.kill(), self.child.wait(), fs::remove_file(&self.file));
    }
}

/// Takes the sockets from the child of the last process, and ends that child. None: there is no such child, or the kernel refuses.
pub(crate) fn take_over(file: &Path) -> Option<[OwnedFd; 2]> {
    let id = fs::read_to_string(file).ok()?.parse().ok()?;
    let child = pidfd_open(Pid::from_raw(id)?, PidfdFlags::empty()).ok()?;
    let arguments = fs::read(format!("/proc/{id}/cmdline")).ok()?;
    if !arguments.ends_with(format!("\0{NAME}\0").as_bytes()) {
        return None;
    }
    let [first, second] = [1, 2].map(|number| pidfd_getfd(&child, number, PidfdGetfdFlags::empty()).ok());
    // The keeper may have ended.
    let _ = pidfd_send_signal(&child, Signal::KILL);
    Some([first?, second?])
}
