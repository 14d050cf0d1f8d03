//! Runs the system's network tools.
//!
//! Output that cannot be read is an error, and never an empty list: the caller keeps its last state, and warns.

use std::io::{self, Write as _};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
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

    /// The same for an attempt to read something. None: it has failed.
    pub(crate) fn take<T>(&mut self, read: Result<T>) -> Option<T> {
        let mut found = None;
        self.record(&read.map(|value| found = Some(value)));
        found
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
    if !done.status.success() {
        let said = String::from_utf8_lossy(&done.stderr);
        bail!("{}: {}", shown(), if said.trim().is_empty() { done.status.to_string() } else { said.trim().to_owned() });
    }
    // The comment of a rule, or the name of a device, may have any bytes.
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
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

/// What a command prints, if that ends with a whole line, and `is_valid`.
///
/// # Errors
/// As [`run`], or the output is cut off or invalid.
pub(crate) fn read(line: &str, is_valid: impl FnOnce(&str) -> bool) -> Result<String> {
    let text = run_line(line)?;
    ensure!((text.is_empty() || text.ends_with('\n')) && is_valid(&text), "{line}: invalid output");
    Ok(text)
}

/// The result of a program that a machine may lack. None: it is not installed.
///
/// # Errors
/// Any other error.
pub(crate) fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    let is_absent = |error: &io::Error| error.kind() == io::ErrorKind::NotFound;
    match result {
        Err(error) if error.downcast_ref().is_some_and(is_absent) => Ok(None),
        result => result.map(Some),
    }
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn only_an_absent_program_means_none() {
        let read = |line| optional(read(line, |text| !text.contains("fan-map"))).map_err(|error| error.to_string());
        assert_eq!((read("gossipd-absent-tool"), read("echo a")), (Ok(None), Ok(Some("a\n".to_owned()))));
        assert_eq!(read("false").unwrap_err(), "false : exit status: 1");
        for line in ["printf a", "echo fan-map"] {
            assert_eq!(read(line).unwrap_err(), format!("{line}: invalid output"));
        }
    }
}
