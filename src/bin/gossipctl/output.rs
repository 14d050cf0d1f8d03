//! Output and exit codes of `gossipctl`.
//!
//! A command returns an [`Outcome`], which is written once at the end: data to stdout, warnings and errors to stderr.
//! Only commands that go on, such as `watch`, write while they run.

use std::io::{self, IsTerminal as _, Write};
use std::process::ExitCode;
use std::time::Duration;

use gossipd::cli::table::printable;
use serde::Serialize;

use crate::api::{Problem, ProblemKind, shorten};
use crate::client::ClientError;
use crate::sentences::on_lines;

/// Exit codes of `gossipctl`. `--help` lists them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Exit {
    /// Success. Also if the reader of stdout has closed the pipe.
    Ok = 0,
    /// The daemon or the cluster refused the request, or it failed.
    Failed = 1,
    /// Usage error. No request was sent.
    Usage = 2,
    /// The daemon does not run, does not answer in time, or the user lacks the permission.
    Unreachable = 3,
    /// No node, or more than one, matches the id or name.
    NoSuchNode = 4,
    /// `status` or `doctor` has found warnings, but no problems.
    Warnings = 10,
    /// `status` or `doctor` has found problems.
    Problems = 11,
}

impl Exit {
    const ALL: [Self; 7] =
        [Self::Ok, Self::Failed, Self::Usage, Self::Unreachable, Self::NoSuchNode, Self::Warnings, Self::Problems];

    /// Numeric exit code.
    pub(crate) const fn code(self) -> u8 {
        self as u8
    }

    const fn meaning(self) -> &'static str {
        match self {
            Self::Ok => "done",
            Self::Failed => "refused or failed",
            Self::Usage => "wrong usage, nothing was done",
            Self::Unreachable => "the daemon cannot be reached or does not answer",
            Self::NoSuchNode => "no such node, or an ambiguous name",
            Self::Warnings => "status, doctor: warnings",
            Self::Problems => "status, doctor: problems",
        }
    }

    /// List of all exit codes, for `--help`.
    pub(crate) fn help() -> String {
        let lines = Self::ALL.map(|exit| format!("  {:2}  {}", exit.code(), exit.meaning()));
        format!("Exit codes:\n{}", lines.join("\n"))
    }
}

/// An error of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) exit: Exit,
    pub(crate) message: String,
    /// Possible matches, printed one per line.
    pub(crate) candidates: Vec<String>,
}

impl Failure {
    pub(crate) fn new(exit: Exit, message: impl Into<String>) -> Self {
        Self { exit, message: message.into(), candidates: Vec::new() }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Problem(problem) => problem.into(),
            ClientError::Connect { .. } | ClientError::Timeout { .. } => {
                Self::new(Exit::Unreachable, error.to_string())
            }
            ClientError::Disconnected(_) | ClientError::InvalidResponse(_) | ClientError::InvalidRequest(_) => {
                Self::new(Exit::Failed, error.to_string())
            }
        }
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        let exit = match problem.known_kind() {
            Some(ProblemKind::NotFound | ProblemKind::Ambiguous) => Exit::NoSuchNode,
            _ => Exit::Failed,
        };
        Self { exit, message: problem.detail, candidates: problem.candidates }
    }
}

impl From<serde_json::Error> for Failure {
    fn from(error: serde_json::Error) -> Self {
        Self::new(Exit::Failed, format!("cannot write JSON: {error}"))
    }
}

/// Result of a command.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    /// Text for stdout.
    pub(crate) out: String,
    /// Hints of a successful command, for a terminal at stderr: scripts take what stdout has, and an empty stderr as success.
    pub(crate) hints: Vec<String>,
    /// What a successful command has done, if stdout does not tell. For stderr, where tools such as Ansible read it.
    pub(crate) notes: Vec<String>,
    /// Warnings of a successful command, for stderr.
    pub(crate) warnings: Vec<String>,
    /// Errors, for stderr. A command on several nodes can have both data and errors.
    pub(crate) failures: Vec<Failure>,
    /// Exit code of a successful command that reports findings.
    pub(crate) findings_exit: Option<Exit>,
    /// Exit code of the command that `endpoint add` has run.
    pub(crate) command_exit: Option<u8>,
}

impl Outcome {
    pub(crate) fn data(out: impl Into<String>) -> Self {
        Self { out: out.into(), ..Self::default() }
    }

    /// Adds an error for one of several objects. If the daemon itself fails, ends the command, unless there is output to
    /// print.
    pub(crate) fn record(&mut self, error: ClientError) -> Result<(), Failure> {
        match error {
            ClientError::Problem(_) => self.failures.push(error.into()),
            // Nothing was printed for earlier objects, so the error alone is the result.
            other if self.out.is_empty() => return Err(other.into()),
            other => self.failures.push(other.into()),
        }
        Ok(())
    }

    /// Exit code of the first failure, else that of the findings.
    pub(crate) fn exit(&self) -> Exit {
        self.failures.first().map(|failure| failure.exit).or(self.findings_exit).unwrap_or(Exit::Ok)
    }

    /// Text for stderr, with one line for each message, as scripts and logs expect.
    pub(crate) fn err(&self) -> String {
        self.messages(|label, text| format!("{label}{text}\n"))
    }

    /// Text for stderr at a terminal: the remedies follow on lines of their own.
    fn err_at_terminal(&self) -> String {
        self.messages(|label, text| format!("{label}{}\n", on_lines(text, label.len())))
    }

    fn messages(&self, layout: fn(&str, &str) -> String) -> String {
        let mut text: String = self.notes.iter().map(|note| format!("{}\n", printable(note))).collect();
        for warning in &self.warnings {
            text.push_str(&layout("Warning: ", &message(warning)));
        }
        for Failure { exit: _, message, candidates } in &self.failures {
            text.push_str(&layout("Error: ", &self::message(message)));
            for candidate in candidates {
                text.push_str(&format!("    {}\n", printable(candidate)));
            }
        }
        text
    }

    /// Writes the output and returns the exit code.
    pub(crate) fn finish(&self) -> ExitCode {
        let mut exit = self.exit();
        // A closed pipe, as with `| head`, is not an error.
        if let Err(error) = write_all(io::stdout().lock(), &self.out)
            && error.kind() != io::ErrorKind::BrokenPipe
        {
            let lost = Self {
                failures: vec![Failure::new(Exit::Failed, format!("cannot write to stdout: {error}"))],
                ..Self::default()
            };
            exit = lost.exit();
            let _ = write_all(io::stderr().lock(), &lost.err());
        }
        let text = if io::stderr().is_terminal() {
            self.hints.iter().map(|hint| format!("{hint}\n")).chain([self.err_at_terminal()]).collect()
        } else {
            self.err()
        };
        // A failed write to stderr cannot be reported.
        let _ = write_all(io::stderr().lock(), &text);
        match (exit, self.command_exit) {
            (Exit::Ok, Some(code)) => ExitCode::from(code),
            _ => ExitCode::from(exit.code()),
        }
    }
}

impl From<Failure> for Outcome {
    fn from(failure: Failure) -> Self {
        Self { failures: vec![failure], ..Self::default() }
    }
}

fn write_all(mut to: impl Write, text: &str) -> io::Result<()> {
    if text.is_empty() {
        return Ok(());
    }
    to.write_all(text.as_bytes())?;
    to.flush()
}

/// Prints a warning to stderr immediately. For commands that keep running.
pub(crate) fn warn(text: &str) {
    let line = format!("Warning: {}", message(text));
    if cfg!(test) {
        // The test library keeps the output of this macro, and shows it only if a test fails.
        eprintln!("{line}");
    } else {
        // A failed write to stderr cannot be reported.
        let _ = writeln!(io::stderr().lock(), "{line}");
    }
}

/// Indented JSON document.
pub(crate) fn json(value: &impl Serialize) -> Result<String, serde_json::Error> {
    Ok(serde_json::to_string_pretty(value)? + "\n")
}

/// Newline-delimited JSON: one document per value.
pub(crate) fn ndjson<T: Serialize>(values: &[T]) -> Result<String, serde_json::Error> {
    values.iter().map(|value| Ok(serde_json::to_string(value)? + "\n")).collect()
}

/// Warning for a list from an isolated node.
pub(crate) fn isolation_warning(for_ms: u64) -> String {
    let time = humantime::format_duration(Duration::from_secs(for_ms / 1000));
    format!("this node has heard no other node for {time}: this list may be outdated")
}

/// Use colour on a terminal that supports it, unless `NO_COLOR` is set (<https://no-color.org>).
pub(crate) fn use_colour() -> bool {
    let refused = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let dumb = std::env::var_os("TERM").is_some_and(|value| value == "dumb");
    io::stdout().is_terminal() && !refused && !dumb
}

/// Shortens a message and escapes it for a terminal.
fn message(text: &str) -> String {
    shorten(printable(text))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::testing::members;

    #[test]
    fn remedy_of_an_error_has_its_own_line_at_a_terminal_only() {
        let failures = vec![Failure::new(Exit::Failed, "there is no node a; 'gossipctl members' lists the nodes")];
        let outcome = Outcome { failures, ..Outcome::default() };
        assert_eq!(outcome.err(), "Error: there is no node a; 'gossipctl members' lists the nodes\n");
        assert_eq!(
            outcome.err_at_terminal(),
            "Error: there is no node a\n       'gossipctl members' lists the nodes\n"
        );
    }

    #[test]
    fn errors_map_to_exit_codes() {
        let problem = |kind: ProblemKind| Failure::from(ClientError::Problem(kind.problem("x"))).exit;
        for kind in ProblemKind::ALL {
            let expected = match kind {
                ProblemKind::NotFound | ProblemKind::Ambiguous => Exit::NoSuchNode,
                _ => Exit::Failed,
            };
            assert_eq!(problem(kind), expected, "{kind:?}");
        }
        let path = PathBuf::from("/x");
        let connect =
            ClientError::Connect { path: path.clone(), error: io::ErrorKind::NotFound.into(), hint: "h".into() };
        assert_eq!(Failure::from(connect).exit, Exit::Unreachable);
        assert_eq!(Failure::from(ClientError::Timeout { path, after: Duration::ZERO }).exit, Exit::Unreachable);
        assert_eq!(Failure::from(ClientError::Disconnected("x".into())).exit, Exit::Failed);
    }

    #[test]
    fn error_is_printed_with_its_candidates() {
        let problem = ProblemKind::Ambiguous
            .problem("\"web\" fits 2 nodes")
            .with_candidates(vec!["id1 web1".into(), "id2 \u{1b}[31mweb2".into()]);
        let outcome = Outcome::from(Failure::from(problem));
        insta::assert_snapshot!(outcome.err(), @r#"
        Error: "web" fits 2 nodes
            id1 web1
            id2 \u{1b}[31mweb2
        "#);
        assert_eq!(outcome.exit(), Exit::NoSuchNode);
    }

    #[test]
    fn lines_of_json() {
        insta::assert_snapshot!(ndjson(&members()).unwrap(), @r#"
        {"id":"bj8muio9ov1wkkxg7ts1lqozc","hostname":"swarm1","address":"10.130.27.207:7946","status":"ready","since":"2026-03-12T14:11:27Z","availability":"active","role":"manager","manager_status":"reachable","leader_term":null,"labels":{"zone":"fra1"},"spec":[{"node":"bj8muio9ov1wkkxg7ts1lqozc","field":"availability","key":null,"value":"active","by":"cywjboq8e8pk1buntrulod9fu","at":"2026-03-12T15:00:00.000Z","version":1,"reason":"kernel update","deadline":"2026-03-12T15:10:00.000Z","version_string":"1"}],"data_path_addr":"10.130.27.207","version":"0.1.0","protocol":{"oldest":1,"latest":2},"services_agent":2,"platform":{"os":"linux","arch":"x86_64"},"joined_at":"2026-03-12T14:11:26.074Z","certificate_expires_at":"2026-06-10T14:11:26.074Z","capacity":{"cpus":2,"memory_bytes":4294967296},"daemon_labels":{"disk":"ssd"},"metadata":{"slots":"7"},"generation":1,"incarnation":0,"last_heard_ms":null,"rtt_us":null,"distance_us":null,"degraded":["isolated","slow"],"maintenance_s":null,"self":true}
        {"id":"cywjboq8e8pk1buntrulod9fu","hostname":"a-very-long-host-name.with.a.domain.example.com","address":"[2001:db8::7]:7946","status":"down","since":"2026-03-12T14:11:27Z","availability":"drain","role":"worker","manager_status":null,"leader_term":null,"labels":{},"spec":[],"data_path_addr":"2001:db8::7","version":"0.1.0-nightly.20260312+0123abcd","protocol":{"oldest":1,"latest":2},"services_agent":2,"platform":{"os":"linux","arch":"x86_64"},"joined_at":"2026-03-12T14:11:26.074Z","certificate_expires_at":"2026-06-10T14:11:26.074Z","capacity":{"cpus":2,"memory_bytes":4294967296},"daemon_labels":{"disk":"ssd"},"metadata":{"slots":"7"},"generation":3,"incarnation":2,"last_heard_ms":125300,"rtt_us":1042,"distance_us":1042,"degraded":["udp-blocked"],"maintenance_s":10,"self":false}
        {"id":"955jic8bg1giuljuv9901lic1","hostname":null,"address":"10.130.27.9:7946","status":"suspect","since":"2026-03-12T14:11:27Z","availability":null,"role":null,"manager_status":null,"leader_term":null,"labels":{},"spec":[],"data_path_addr":null,"version":null,"protocol":null,"services_agent":null,"platform":null,"joined_at":null,"certificate_expires_at":"2026-06-10T14:11:26.074Z","capacity":{"cpus":2,"memory_bytes":4294967296},"daemon_labels":{"disk":"ssd"},"metadata":{"slots":"7"},"generation":1,"incarnation":0,"last_heard_ms":120,"rtt_us":null,"distance_us":null,"degraded":[],"maintenance_s":null,"self":false}
        "#);
    }
}
