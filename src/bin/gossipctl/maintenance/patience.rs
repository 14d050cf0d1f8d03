//! How long a command waits, and the lines that say for what.

use std::io::{self, Write as _};
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use gossipd::cli::table::printable;
use tokio::time::{Instant, sleep, timeout_at};

use crate::api::WAIT_MAX;
use crate::options::{reject_duration_as_name, wait};
use crate::output::Failure;

/// The default limit for a turn, a drain and `activate`: enough for the reboot of another machine.
pub(crate) const LONG: Duration = Duration::from_secs(600);
/// The default limit of the other waits.
pub(crate) const SHORT: Duration = Duration::from_secs(120);
/// A fleet can take this long to take turns.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3_600);
/// A shorter wait prints nothing, and a longer one at most one line in this time.
const QUIET: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The poll interval once a command has waited for [`SHORT`].
const SLOW_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Options of the commands that wait by default.
#[derive(Debug, Args)]
pub(crate) struct PatienceArgs {
    /// Fail after this time. A change that was made stays in effect [default: 10m for a turn, a drain and activate, otherwise 2m]
    #[arg(long, value_name = "DURATION", value_parser = timeout)]
    timeout: Option<Duration>,
    /// Return as soon as this node has the change
    #[arg(long, short)]
    pub(crate) detach: bool,
    /// With a duration, the same as --timeout. The command waits by default
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true, value_parser = wait, conflicts_with = "detach")]
    wait: Option<Option<Duration>>,
}

fn timeout(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(limit) if limit <= TIMEOUT_MAX => Ok(limit),
        Ok(_) => Err(format!("{text} is too long: the maximum is 24h")),
        Err(error) => Err(format!("{error} (examples: 30s, 15m)")),
    }
}

impl PatienceArgs {
    /// Starts the clock. `names` are the command's arguments, and `given` is a limit from one of its own options.
    pub(crate) fn start(&self, names: &[String], given: Option<Duration>) -> Result<Patience, Failure> {
        reject_duration_as_name(names, self.wait.map(Option::unwrap_or_default))?;
        let began = Instant::now();
        let given = self.timeout.or(given.max(self.wait.flatten()));
        let end = began + given.unwrap_or(LONG);
        Ok(Patience { given, began, end, told: String::new(), quiet_until: began + QUIET })
    }
}

/// The clock of one command.
#[derive(Debug)]
pub(crate) struct Patience {
    /// The limit of the whole command, if the user has given one.
    given: Option<Duration>,
    began: Instant,
    end: Instant,
    told: String,
    quiet_until: Instant,
}

impl Patience {
    /// Begins the wait after the change. A default limit starts anew, as a turn may have taken most of it.
    pub(crate) fn after_change(&mut self, default: Duration) {
        if self.given.is_none() {
            self.began = Instant::now();
            self.end = self.began + default;
        }
    }

    /// The limit, for messages.
    pub(crate) fn limit(&self) -> String {
        humantime::format_duration(self.end - self.began).to_string()
    }

    fn left(&self) -> Duration {
        self.end.saturating_duration_since(Instant::now())
    }

    /// How long one request to the daemon may wait. An earlier step may have used up the time, which makes no node late.
    pub(crate) fn for_request(&self) -> Duration {
        self.left().max(QUIET.min(self.end - self.began)).min(WAIT_MAX)
    }

    /// Pauses before the next look. Returns `false` if the time is over.
    pub(crate) async fn pause(&mut self, waiting_for: &str) -> bool {
        if self.left().is_zero() {
            return false;
        }
        self.tell(waiting_for);
        let interval = if self.began.elapsed() < SHORT { POLL_INTERVAL } else { SLOW_POLL_INTERVAL };
        sleep(interval.min(self.left())).await;
        true
    }

    /// Runs a request that waits in the daemon.
    pub(crate) async fn during<T>(&mut self, waiting_for: &str, request: impl Future<Output = T>) -> T {
        let mut request = pin!(request);
        if let Ok(answer) = timeout_at(Instant::now() + QUIET, request.as_mut()).await {
            return answer;
        }
        self.tell(waiting_for);
        request.await
    }

    fn tell(&mut self, waiting_for: &str) {
        if self.told == waiting_for || Instant::now() < self.quiet_until {
            return;
        }
        // A failed write to stderr cannot be reported.
        let _ = writeln!(io::stderr().lock(), "Waiting for {}", printable(waiting_for));
        waiting_for.clone_into(&mut self.told);
        self.quiet_until = Instant::now() + QUIET;
    }
}
