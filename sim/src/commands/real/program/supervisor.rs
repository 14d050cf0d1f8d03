//! Runs the user's program on a host. `gossip-sim` starts itself for that, in a new PID namespace.
//!
//! Orders come on standard input, and reports go to standard output. When the input ends, the kernel ends all processes of the
//! namespace. So no child of the program outlives a crash of its host, or a `kill -9` of the simulator.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write};
use std::os::unix::fs::fchown;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use gossip_sim::scenario::program::Program;
use serde::{Deserialize, Serialize};
use testkit::hosts::Namespace;

use super::user::User;

/// The socket of the daemon, on each host.
pub(crate) const SOCKET: &str = "/run/gossipd.sock";
/// Shows a host its own boot id.
pub(crate) const MOUNT_BOOT_ID: &str = "mount --bind /run/boot_id /proc/sys/kernel/random/boot_id";
/// Also the longest wait before a restart.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A probe that takes longer has failed.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// A longer line of a program is passed on in parts.
const LINE_BYTES_MAX: u64 = 2_048;

/// What runs on each host, where, and as which user.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Job {
    pub(crate) program: Program,
    pub(crate) folder: PathBuf,
    /// None: root.
    pub(crate) user: Option<User>,
}

/// The wanted state of the program or of its children, or the start of the check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Order {
    Run,
    Pause,
    Kill,
    Check,
    /// All other processes of the host stand still, or go on. A pause or a kill of the program spares them, as they may be its tasks.
    Freeze,
    Thaw,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Report {
    Started,
    /// The words complete "the program …".
    Failed(String),
    /// The words complete "the check …".
    Checked(Result<(), String>),
    /// How long the probe has taken. The words complete "the probe …".
    Probed(Duration, Result<(), String>),
}

/// The simulator's handle. Dropping it ends the program and all its children.
pub(crate) struct Supervisor {
    process: Child,
    /// Passes on the output of the program.
    reader: Option<JoinHandle<()>>,
}

impl Supervisor {
    pub(crate) fn start(
        host: &Namespace,
        job: &Job,
        mut log: impl FnMut(&[u8]) + Send + 'static,
        tell: impl Fn(Report) + Send + 'static,
    ) -> anyhow::Result<Self> {
        let [nsenter, arguments @ ..] = host.entry();
        // The shell stays process 1, and collects orphans.
        let init = format!("{MOUNT_BOOT_ID} && \"$@\"; exit");
        let mut command = Command::new(nsenter);
        command.args(arguments).args(["unshare", "--pid", "--kill-child", "--mount-proc", "sh", "-c", &init, "init"]);
        command.arg(std::env::current_exe()?).arg("supervise").arg(serde_json::to_string(job)?);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .context("cannot run nsenter")?;
        let lines = BufReader::new(child.stdout.take().context("the supervisor has no output")?).lines();
        thread::spawn(move || {
            lines.map_while(Result::ok).filter_map(|line| serde_json::from_str(&line).ok()).for_each(tell)
        });

        let output = child.stderr.take().context("the supervisor has no log")?;
        if let Some(user) = &job.user {
            // Otherwise the program could not open /dev/stderr.
            fchown(&output, Some(user.uid), Some(user.gid)).context("cannot give the log to the calling user")?;
        }
        let reader = thread::spawn(move || {
            let mut output = BufReader::new(output);
            let mut line = Vec::new();
            while output.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line).is_ok_and(|bytes| bytes > 0) {
                log(&line);
                line.clear();
            }
        });
        Ok(Self { process: child, reader: Some(reader) })
    }

    pub(crate) fn order(&mut self, order: Order) -> anyhow::Result<()> {
        let input = self.process.stdin.as_mut().context("the supervisor has no input")?;
        // As the cause of an error, a broken pipe would end the simulator with success.
        send(input, &order).ok().context("the supervisor of a program has ended; the log of its host says why")
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        // `wait` closes the standard input first.
        let _ = self.process.wait();
        let _ = self.reader.take().map(JoinHandle::join);
    }
}

fn send(to: &mut impl Write, what: &impl Serialize) -> anyhow::Result<()> {
    Ok(writeln!(to, "{}", serde_json::to_string(what)?)?)
}

impl Job {
    fn spawn(&self, words: &[String]) -> Result<Child, String> {
        let (name, arguments) = words.split_first().ok_or("has no command")?;
        let mut command = Command::new(name);
        // In its own group, a script's `kill 0` does not reach the simulator.
        command.args(arguments).current_dir(&self.folder).env("GOSSIPD_SOCKET", SOCKET).process_group(0);
        // A crash of the host would lose the lines in Python's buffer.
        command.env("PYTHONUNBUFFERED", "1");
        if let Some(user) = &self.user {
            user.run_as(&mut command);
        }
        command
            .stdin(Stdio::null())
            .stdout(io::stderr())
            .spawn()
            .map_err(|error| format!("cannot start: {name}: {error}"))
    }
}

struct Processes {
    job: Job,
    wanted: Order,
    program: Option<Child>,
    check: Option<Child>,
    /// With its start.
    probe: Option<(Child, Instant)>,
    /// The processes that [`Order::Freeze`] has stopped.
    frozen: BTreeSet<u32>,
    is_frozen: bool,
}

impl Processes {
    fn obey(&mut self, order: Order) -> io::Result<Option<Report>> {
        if order == Order::Check {
            let started = self.job.spawn(&self.job.program.check).map(|check| self.check = Some(check));
            return Ok(started.is_err().then_some(Report::Checked(started)));
        }
        if order == Order::Freeze {
            self.is_frozen = true;
            return self.freeze().map(|()| None);
        }
        if order == Order::Thaw {
            self.is_frozen = false;
            return signal("CONT", &std::mem::take(&mut self.frozen)).map(|()| None);
        }
        if std::mem::replace(&mut self.wanted, order) == order {
            return Ok(None);
        }
        if let Some(mut program) = self.program.take_if(|_| order == Order::Kill) {
            program.kill()?;
            program.wait()?;
        }
        let Some(program) = &self.program else { return Ok((order == Order::Run).then(|| self.start())) };
        signal(if order == Order::Pause { "STOP" } else { "CONT" }, &[program.id()].into())?;
        Ok(None)
    }

    /// Stops the children of the program, also those in other process groups and those of its earlier starts.
    fn freeze(&mut self) -> io::Result<()> {
        // A process may start another one before it stops.
        loop {
            let mut running = other_processes()?;
            running.retain(|pid| !self.frozen.contains(pid) && self.program.as_ref().map(Child::id) != Some(*pid));
            if running.is_empty() {
                return Ok(());
            }
            signal("STOP", &running)?;
            self.frozen.append(&mut running);
        }
    }

    fn start(&mut self) -> Report {
        let started = self.job.spawn(&self.job.program.command).map(|program| self.program = Some(program));
        started.map_or_else(Report::Failed, |()| Report::Started)
    }

    /// Starts the probe, or looks whether it has ended.
    fn poll_probe(&mut self) -> io::Result<Option<Report>> {
        let Some((probe, started)) = &mut self.probe else {
            if self.job.program.probe.is_empty() || self.is_frozen {
                return Ok(None);
            }
            let started =
                self.job.spawn(&self.job.program.probe).map(|probe| self.probe = Some((probe, Instant::now())));
            return Ok(started.is_err().then_some(Report::Probed(Duration::ZERO, started)));
        };

        let took = started.elapsed();
        let result = match probe.try_wait()? {
            Some(status) if status.success() => Ok(()),
            Some(status) => Err(format!("failed ({status})")),
            None if took < PROBE_TIMEOUT || self.is_frozen => return Ok(None),
            None => {
                probe.kill()?;
                probe.wait()?;
                Err(format!("did not end within {} s", PROBE_TIMEOUT.as_secs()))
            }
        };
        self.probe = None;
        Ok(Some(Report::Probed(took, result)))
    }

    /// Looks for processes that have ended by themselves.
    fn poll(&mut self) -> io::Result<Option<Report>> {
        if let Some(status) = self.check.as_mut().map(Child::try_wait).transpose()?.flatten() {
            self.check = None;
            let result = if status.success() { Ok(()) } else { Err(format!("failed ({status})")) };
            return Ok(Some(Report::Checked(result)));
        }
        let Some(status) = self.program.as_mut().map(Child::try_wait).transpose()?.flatten() else { return Ok(None) };
        self.program = None;
        // With these codes, a shell says that it cannot run a command.
        if self.job.program.restart && !matches!(status.code(), Some(126 | 127)) {
            writeln!(io::stderr(), "gossip-sim: the program has ended ({status}), and starts again")?;
            return Ok((self.wanted == Order::Run).then(|| self.start()));
        }
        Ok(Some(Report::Failed(format!("ended by itself ({status})"))))
    }
}

/// The processes of the host, without its process 1 and the supervisor.
fn other_processes() -> io::Result<BTreeSet<u32>> {
    // Anywhere else, these would be the processes of the whole machine.
    if !fs::read_to_string("/proc/1/cmdline")?.contains(MOUNT_BOOT_ID) {
        return Err(io::Error::other("the supervisor does not run on a host of --real"));
    }
    let pids = fs::read_dir("/proc")?.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    Ok(pids.filter(|pid| ![1, std::process::id()].contains(pid)).collect())
}

/// Sends a signal to those of the processes that still exist.
fn signal(name: &str, pids: &BTreeSet<u32>) -> io::Result<()> {
    if pids.is_empty() {
        return Ok(());
    }
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("kill -{name} \"$@\""), "kill"]).args(pids.iter().map(u32::to_string));
    shell.stderr(Stdio::null()).status().map(drop)
}

/// The hidden command `supervise`.
pub(crate) fn supervise(job: &str, out: &mut impl Write) -> anyhow::Result<u8> {
    let job = serde_json::from_str(job)?;
    let mut processes = Processes {
        job,
        wanted: Order::Kill,
        program: None,
        check: None,
        probe: None,
        frozen: BTreeSet::new(),
        is_frozen: false,
    };
    let (sender, orders) = mpsc::sync_channel(0);
    thread::spawn(move || io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
    loop {
        let report = match orders.recv_timeout(POLL_INTERVAL) {
            Ok(line) => {
                // A kill must not hide that the program had ended.
                processes.poll()?.iter().try_for_each(|report| send(out, report))?;
                processes.obey(serde_json::from_str(&line)?)?
            }
            Err(RecvTimeoutError::Timeout) => processes.poll()?,
            Err(RecvTimeoutError::Disconnected) => return Ok(0),
        };
        report.iter().chain(&processes.poll_probe()?).try_for_each(|report| send(out, report))?;
    }
}
