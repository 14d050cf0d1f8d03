//! What `endpoint disable`, `endpoint enable`, `node drain` and `node activate` share. The daemon does the work, and they print it.

use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use gossipd::cli::table::printable;
use tokio::time::{Instant, sleep, sleep_until};

use crate::api::{MAINTENANCE_TIMEOUT_MAX, MaintenanceLine, MaintenanceRequest, ProblemKind};
use crate::client::{Client, ClientError};
use crate::options::{reject_duration_as_name, wait};
use crate::output::{Exit, Failure, Outcome};

/// A shorter wait prints nothing, and a longer one at most one line in this time.
const QUIET: Duration = Duration::from_secs(1);
/// How long a command outlasts its daemon, as in a package upgrade.
const RESTART_WAIT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Options of the commands that wait by default.
#[derive(Debug, Args)]
pub(crate) struct PatienceArgs {
    /// Fail after this time. A change that was made stays in effect [default: 10m for a turn, a drain and activate, otherwise 2m]
    #[arg(long, value_name = "DURATION", value_parser = timeout)]
    timeout: Option<Duration>,
    /// Return as soon as this node has the change
    #[arg(long, short)]
    detach: bool,
    /// With a duration, the same as --timeout
    #[arg(long, hide = true, value_name = "DURATION", num_args = 0..=1, require_equals = true, value_parser = wait, conflicts_with = "detach")]
    wait: Option<Option<Duration>>,
    /// The same as --wait. With it, a proxy that is late is always an error
    #[arg(long, hide = true, value_name = "DURATION", num_args = 0..=1, require_equals = true, value_parser = wait, conflicts_with_all = ["wait", "detach"])]
    wait_applied: Option<Option<Duration>>,
}

fn timeout(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(limit) if limit <= MAINTENANCE_TIMEOUT_MAX => Ok(limit),
        Ok(_) => Err(format!("{text} is too long: the maximum is 24h")),
        Err(error) => Err(format!("{error} (examples: 30s, 15m)")),
    }
}

impl PatienceArgs {
    /// Runs a request. `given` is a limit from an option of the command itself.
    pub(crate) async fn run(
        self,
        socket: &Path,
        mut request: MaintenanceRequest,
        given: Option<Duration>,
    ) -> Result<Outcome, Failure> {
        let names = if request.nodes.is_empty() { &request.endpoints } else { &request.nodes };
        reject_duration_as_name(names, self.wait.map(Option::unwrap_or_default))?;
        let limit = self.timeout.or(given.max(self.wait.flatten()).max(self.wait_applied.flatten()));
        request.detach = self.detach;
        request.wait_applied = self.wait_applied.is_some();
        request.timeout = limit.map(|limit| humantime::format_duration(limit).to_string());

        let client = Client::connect(socket).await?;
        let began = Instant::now();
        let mut printer = Printer {
            outcome: Outcome::default(),
            waiting: None,
            printed: String::new(),
            quiet_until: began + QUIET,
            heard: began,
        };
        loop {
            let error = match printer.follow(&client, &request).await {
                Ok(()) => return Ok(printer.outcome),
                Err(error) => error,
            };
            // A forced command may be part of a shutdown, after which the daemon does not return.
            let is_passing =
                matches!(error, ClientError::Connect { .. } | ClientError::Disconnected(_)) && !request.force;
            let left = limit.map(|limit| Duration::from_secs(limit.saturating_sub(began.elapsed()).as_secs()));
            if !is_passing || printer.heard.elapsed() > RESTART_WAIT || left.is_some_and(|left| left.is_zero()) {
                printer.outcome.failures.push(failure(error));
                return Ok(printer.outcome);
            }

            request.timeout = left.map(|left| humantime::format_duration(left).to_string());
            printer.waiting = Some("gossipd to start again".to_owned());
            printer.print();
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Why a request has got no last line. Unknown names are in that line, so here only the route can be unknown.
fn failure(error: ClientError) -> Failure {
    match error {
        ClientError::Disconnected(why) => Failure::new(Exit::Unreachable, why),
        ClientError::Problem(problem) if problem.known_kind() == Some(ProblemKind::NotFound) => {
            Failure::new(Exit::Failed, "the running gossipd is older than this gossipctl; upgrade and restart it")
        }
        other => other.into(),
    }
}

/// What a command has heard, over all its connections.
struct Printer {
    outcome: Outcome,
    /// What the command waits for, if that is not printed yet.
    waiting: Option<String>,
    printed: String,
    quiet_until: Instant,
    heard: Instant,
}

impl Printer {
    async fn follow(&mut self, client: &Client, request: &MaintenanceRequest) -> Result<(), ClientError> {
        let mut lines = client.maintain(request).await?;
        self.waiting = None;
        loop {
            let line = tokio::select! {
                biased;
                line = lines.next() => line?,
                () = sleep_until(self.quiet_until), if self.waiting.is_some() => {
                    self.print();
                    continue;
                }
            };
            self.heard = Instant::now();
            match line {
                MaintenanceLine::Waiting { what } => {
                    // Most steps take milliseconds.
                    self.quiet_until = self.quiet_until.max(self.heard + QUIET / 2);
                    self.waiting = Some(what);
                }
                // A repeated request tells of the change again.
                MaintenanceLine::Changed { names, warnings } if self.outcome.out.is_empty() => {
                    self.outcome.out = names.iter().flat_map(|name| [name, "\n"]).collect();
                    self.outcome.warnings = warnings;
                    self.waiting = None;
                }
                MaintenanceLine::Done { warnings, problems } => {
                    self.outcome.warnings.extend(warnings);
                    self.outcome.failures.extend(problems.into_iter().map(Failure::from));
                    return Ok(());
                }
                MaintenanceLine::Changed { .. } | MaintenanceLine::Heartbeat | MaintenanceLine::Other => {}
            }
        }
    }

    fn print(&mut self) {
        if Instant::now() < self.quiet_until {
            return;
        }
        let Some(what) = self.waiting.take().filter(|what| *what != self.printed) else { return };
        // A failed write to stderr cannot be reported.
        let _ = writeln!(io::stderr().lock(), "Waiting for {}", printable(&what));
        self.printed = what;
        self.quiet_until = Instant::now() + QUIET;
    }
}
