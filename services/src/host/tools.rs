//! Runs the system's network tools.

use std::io::Write as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

/// The last error of a loop, which is printed once, not with each attempt.
#[derive(Debug, Default)]
pub(crate) struct LastError(String);

impl LastError {
    /// Records the result of an attempt. Returns whether it failed.
    pub(crate) fn record(&mut self, done: &Result<()>) -> bool {
        let error = done.as_ref().map_or_else(|error| format!("{error:#}"), |()| String::new());
        if !error.is_empty() && error != self.0 {
            tracing::warn!("{error}");
        }
        self.0 = error;
        done.is_err()
    }
}

/// Runs a program with `input` on its stdin. Returns its stdout.
///
/// # Errors
/// The program does not exist, or it fails: with its command line and its stderr.
pub(crate) fn run(program: &str, arguments: &[&str], input: &str) -> Result<String> {
    let shown = || format!("{program} {}", arguments.join(" "));
    let mut command = Command::new(program);
    let command = command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().with_context(shown)?;
    let stdin = child.stdin.take();
    let done = std::thread::scope(|scope| {
        // Written in parallel with reading, as the program may fill stderr before it has read all input. A write error is
        // ignored: the exit status reports the failure.
        scope.spawn(move || stdin.map(|mut stdin| stdin.write_all(input.as_bytes())));
        child.wait_with_output().with_context(shown)
    })?;
    ensure!(done.status.success(), "{}: {}", shown(), String::from_utf8_lossy(&done.stderr).trim());
    Ok(String::from_utf8(done.stdout)?)
}

/// The same, with the arguments in one string.
///
/// # Errors
/// As [`run`].
pub(crate) fn run_line(line: &str) -> Result<String> {
    let mut words = line.split(' ');
    let program = words.next().unwrap_or_default();
    run(program, &words.collect::<Vec<_>>(), "")
}

/// Logs and runs many commands of `ip` or `bridge`. Continues after an error, so that one refused entry does not block the
/// others.
///
/// # Errors
/// As [`run`].
pub(crate) fn batch(program: &str, lines: &[String]) -> Result<()> {
    if lines.is_empty() {
        return Ok(());
    }
    lines.iter().for_each(|line| tracing::debug!("{program} {line}"));
    run(program, &["-force", "-batch", "-"], &format!("{}\n", lines.join("\n"))).map(drop)
}

/// The JSON rows that `ip -j` or `bridge -j` prints.
///
/// # Errors
/// As [`run`].
pub(crate) fn rows(line: &str) -> Result<Vec<Value>> {
    let text = run_line(line)?;
    let rows = if text.trim().is_empty() { Ok(Vec::new()) } else { serde_json::from_str(&text) };
    rows.with_context(|| format!("{line}: invalid output"))
}

/// A text field of a JSON row.
pub(crate) fn field<'a>(row: &'a Value, key: &str) -> Option<&'a str> {
    row.get(key)?.as_str()
}
