//! The file of `gossipctl render`, and its command.
//!
//! The file is replaced atomically, and only if its text differs. If the command fails or takes too long, the file gets its former
//! text back, so that the program still starts with it, and both are tried again. A hidden file beside it ([`UNFINISHED`]) exists
//! until the command has succeeded, so that a later run of render tries again, too.
//!
//! A failed write, as on a full disk, is retried and reported in the same way.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use gossipd::cli::table::printable;
use tokio::time::{Instant, sleep};

use super::command::{Exec, USUAL};
use super::lost_reload::LostReload;
use crate::api::{ProgramReport, ReportKind};
use crate::client::Client;
use crate::files::{NewFile, beside, is_special};
use crate::output::{Exit, Failure, warn};

/// Pause before a failed write or command is retried; doubled each time, up to [`RETRY_MAX`].
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// End of the name of the file that exists while the command has not succeeded with the present text.
const UNFINISHED: &str = "unfinished";
/// How long the daemon lists a failed command after its last run, in seconds. More than [`RETRY_MAX`].
const REPORT_S: u32 = 180;
/// The daemon refuses a longer text.
const REPORT_BYTES_MAX: usize = 500;

/// Why the file is out of date.
enum Fault {
    Write(io::Error),
    Command {
        reason: String,
        /// The end of the message: what has become of the file.
        file: String,
    },
}

/// A failed attempt that will be retried.
struct Retry {
    at: Instant,
    /// The text of that attempt.
    text: String,
    fault: Fault,
}

/// The file and its command.
pub(super) struct Job {
    output: PathBuf,
    exec: Option<Exec>,
    /// The last text for a device or pipe, which cannot be read again.
    sent: Option<String>,
    retry: Option<Retry>,
    pause: Duration,
    /// `None`: the program drops no reload, or the command waits for it.
    lost_reload: Option<LostReload>,
    /// The text that the file has to get back if the command fails. It stays here if that write fails, too.
    former: Option<Vec<u8>>,
    /// Why the template fails with the present state of the cluster.
    template_error: Option<String>,
    /// The daemon may list a failure, also of an earlier run.
    is_reported: bool,
}

impl Job {
    pub(super) fn new(output: PathBuf, exec: Option<Exec>, may_lose_reloads: bool) -> Self {
        Self {
            output,
            exec,
            sent: None,
            retry: None,
            pause: RETRY_MIN,
            lost_reload: may_lose_reloads.then(LostReload::default),
            former: None,
            template_error: None,
            is_reported: true,
        }
    }

    pub(super) const fn has_command(&self) -> bool {
        self.exec.is_some()
    }

    /// Whether the output is a file that is not empty.
    pub(super) fn has_text(&self) -> bool {
        !is_special(&self.output) && fs::metadata(&self.output).is_ok_and(|file| file.len() > 0)
    }

    /// When the write or the command is retried, if one has failed.
    pub(super) fn retry(&self) -> Option<Instant> {
        self.retry.as_ref().map(|retry| retry.at)
    }

    /// When the command runs again although the text is the same.
    fn next_run(&self) -> Option<Instant> {
        self.retry().or_else(|| self.lost_reload.as_ref()?.repeat())
    }

    /// When the next try is due, if the template, the write or the command has failed, or a reload may be lost.
    pub(super) fn next_try(&self) -> Option<Instant> {
        // Only a change mends a template. The try renews the report.
        self.template_error.as_ref().map(|_| Instant::now() + RETRY_MAX).or_else(|| self.next_run())
    }

    /// Takes the result of the template. Returns its text; after a failure, the file stays as it is.
    pub(super) fn rendered(&mut self, result: Result<String, Failure>) -> Option<String> {
        let error = result.as_ref().err().map(|failure| printable(&failure.message));
        if let Some(error) = error.as_ref().filter(|_| error != self.template_error) {
            warn(&format!("{error}; the file stays as it is until the next change"));
        }
        self.template_error = error;
        result.ok()
    }

    /// Whether the command is to run again now.
    pub(super) fn is_due(&self) -> bool {
        self.next_run().is_some_and(|at| at <= Instant::now())
    }

    /// Writes the text and runs the command, without a retry.
    ///
    /// # Errors
    /// The write or the command has failed.
    pub(super) async fn apply_once(&mut self, text: &str, client: &Client) -> Result<(), Failure> {
        match self.attempt(text, client).await {
            Ok(()) => Ok(()),
            Err(fault) => Err(Failure::new(Exit::Failed, self.describe(&fault))),
        }
    }

    /// Writes the text and runs the command. If either fails, [`Self::retry`] says when to call this again.
    ///
    /// # Errors
    /// The output is a pipe whose reader has exited.
    pub(super) async fn apply(&mut self, text: &str, client: &Client) -> Result<(), Failure> {
        if !self.is_due() && self.retry.as_ref().is_some_and(|retry| retry.text == text) {
            return Ok(());
        }
        let Err(fault) = self.attempt(text, client).await else {
            self.retry = None;
            self.pause = RETRY_MIN;
            return Ok(());
        };

        let what = self.describe(&fault);
        match &fault {
            Fault::Write(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                return Err(Failure::new(Exit::Failed, what));
            }
            Fault::Write(_) => warn(&format!("{what}; retrying in {:?}", self.pause)),
            Fault::Command { .. } => warn(&format!("{what}; it runs again in {:?}", self.pause)),
        }
        self.retry = Some(Retry { at: Instant::now() + self.pause, text: text.to_owned(), fault });
        self.pause = (self.pause * 2).min(RETRY_MAX);
        Ok(())
    }

    fn describe(&self, fault: &Fault) -> String {
        match fault {
            Fault::Write(error) => format!("cannot write {}: {error}", self.output.display()),
            Fault::Command { reason, file } => format!("the command has failed ({reason}){file}"),
        }
    }

    /// Writes the text if it differs, and runs the command if it does or has not succeeded yet. If the command fails, the file gets its
    /// former text back.
    async fn attempt(&mut self, text: &str, client: &Client) -> Result<(), Fault> {
        let is_stream = is_special(&self.output);
        let before = if is_stream {
            self.sent.take().map(String::into_bytes)
        } else {
            present(&self.output).map_err(Fault::Write)?
        };
        let has_changed = before.as_deref() != Some(text.as_bytes());
        let unfinished = beside(&fs::canonicalize(&self.output).unwrap_or_else(|_| self.output.clone()), UNFINISHED);
        if has_changed && self.exec.is_some() && !is_stream {
            fs::write(&unfinished, "").map_err(Fault::Write)?;
        }
        if has_changed {
            write(&self.output, text.as_bytes()).map_err(Fault::Write)?;
        }
        if has_changed && !is_stream && self.former.is_none() {
            self.former = before;
        }

        let is_unfinished = !is_stream && unfinished.exists();
        let is_repeated = self.retry.is_none() && self.is_due();
        if self.exec.is_some() && (has_changed || is_unfinished || is_repeated) {
            if let Err(reason) = self.run_command(client).await {
                return Err(Fault::Command { reason: printable(&reason), file: self.restore() });
            }
            self.retry = None;
            self.report(client).await;
            let _ = fs::remove_file(&unfinished);
        }
        self.former = None;
        self.sent = is_stream.then(|| text.to_owned());
        Ok(())
    }

    async fn run_command(&mut self, client: &Client) -> Result<(), String> {
        let Some(exec) = &mut self.exec else { return Ok(()) };
        let path = self.output.display().to_string();
        let began = Instant::now();
        tokio::select! {
            biased;
            ended = exec.run() => ended?,
            never = report_slowness(client, &path, &mut self.is_reported) => never,
        }
        if let Some(lost) = &mut self.lost_reload {
            lost.ran(began, Instant::now());
        }
        Ok(())
    }

    /// Gives the file its former text back, and says so. Without a former text, the new one is better than no file.
    fn restore(&mut self) -> String {
        let Some(former) = &self.former else { return String::new() };
        if let Err(error) = write(&self.output, former) {
            return format!("; the file cannot get its former text back: {error}");
        }
        self.former = None;
        "; the file has its former text again".to_owned()
    }

    /// Tells the daemon that the template, the write or the command fails, or works again.
    pub(super) async fn report(&mut self, client: &Client) {
        let has_failed = self.retry.is_some() || self.template_error.is_some();
        if !has_failed && !self.is_reported {
            return;
        }
        let path = self.output.display().to_string();
        let render = format!("'gossipctl render --output {path}'");
        let (failure, remedy) = match (&self.template_error, self.retry.as_ref().map(|retry| &retry.fault)) {
            (Some(error), _) => (
                format!("the template of {render} fails ({error})"),
                "make the template work with the present services, such as a service without endpoints, and restart render; it also tries again at each change",
            ),
            (None, Some(Fault::Write(error))) => (
                format!("{render} cannot write its file ({error})"),
                "free some disk space, or make sure that the directory exists and is writable; render retries by itself",
            ),
            (None, Some(Fault::Command { reason, .. })) => (
                format!("the command of {render} fails ({reason})"),
                "run the command of --exec by hand to see why it refuses the new file; it runs again by itself",
            ),
            (None, None) => (String::new(), ""),
        };
        let what = shortened(format!("{failure}, so the file is out of date"));
        let report =
            ProgramReport::new(has_failed.then_some(what), remedy.to_owned(), REPORT_S).of_kind(ReportKind::Render);
        if client.report_problem(&report_name(&path), &report).await.is_ok() {
            self.is_reported = has_failed;
        }
    }
}

/// As much of a report's text as the daemon accepts.
pub(super) fn shortened(mut what: String) -> String {
    while what.len() > REPORT_BYTES_MAX {
        what.pop();
    }
    what
}

pub(super) fn report_name(path: &str) -> String {
    format!("render {path}")
}

/// Warns each minute that the command of a file still runs.
async fn report_slowness(client: &Client, path: &str, is_reported: &mut bool) -> ! {
    let mut time = Duration::ZERO;
    loop {
        sleep(USUAL).await;
        time += USUAL;
        let time = humantime::format_duration(time);
        let what =
            format!("the command of 'gossipctl render --output {path}' has run for {time}, and the file waits for it");
        warn(&what);
        let remedy =
            "run the command of --exec by hand to see why it is slow; --exec-timeout sets its limit".to_owned();
        *is_reported = true;
        // Without a daemon, the warning is in the log only.
        let report = ProgramReport::new(Some(what), remedy, REPORT_S).of_kind(ReportKind::Render);
        let _ = client.report_problem(&report_name(path), &report).await;
    }
}

/// The content of a file; `None` if there is none.
fn present(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Writes a file. A file that is replaced keeps its mode, and its owner and group as far as this user may give them.
fn write(path: &Path, text: &[u8]) -> io::Result<()> {
    let former = fs::metadata(path).ok().filter(|_| !is_special(path));
    let mut new = NewFile::create(path, former.as_ref().map_or(0o644, |former| former.mode() & 0o7777))?;
    if let Some(former) = former {
        let group = fchown(&*new.file(), None, Some(former.gid()));
        if let Err(error) = fchown(&*new.file(), Some(former.uid()), None).and(group) {
            warn(&format!("{} cannot keep its owner {}:{}: {error}", path.display(), former.uid(), former.gid()));
        }
    }
    new.file().write_all(text)?;
    new.finish()
}
