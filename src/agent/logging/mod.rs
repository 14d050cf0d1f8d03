//! Log output on stderr, as text or JSON.
//!
//! | level | meaning |
//! |---|---|
//! | ERROR | the daemon cannot do its work, or an operator must act |
//! | WARN | the daemon continues, but something is lost or will be lost |
//! | INFO | a change that users notice: a member's status, a join, a token, an address |
//! | DEBUG | one line for each RPC, connection or suspicion |
//! | TRACE | one line for each packet |
//!
//! No level contains keys, tokens or complete metadata. A thread of its own writes the lines ([`queue`]).

mod queue;

use std::borrow::Cow;
use std::io::{self, IsTerminal as _, Write};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use gossipd_core::record::is_hidden;
use gossipd_core::telemetry::journal;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Registry, fmt, reload};

use self::queue::Queue;

/// How long the end of the process waits for its last lines.
const FLUSH_DEADLINE: Duration = Duration::from_secs(2);

static QUEUE: Queue = Queue::new();

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Readable text.
    Text,
    /// One JSON object on each line.
    Json,
}

impl FromStr for LogFormat {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err("expected text or json"),
        }
    }
}

/// The levels, from least to most output.
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// Parses a filter such as `info` or `gossipd=debug,warn`.
///
/// # Errors
/// A text with the reason.
pub fn parse_filter(text: &str) -> Result<Targets, String> {
    let expected = format!(
        "expected LEVEL or MODULE=LEVEL, several separated by commas, such as info or gossipd=debug,warn; levels are {}",
        LEVELS.join(", ")
    );
    for directive in text.split(',').map(str::trim) {
        // `Targets` would accept any word as a module, and disable the output of all others.
        let (module, level) = directive.rsplit_once('=').unwrap_or(("gossipd", directive));
        let is_module = !module.is_empty() && module.bytes().all(|b| b.is_ascii_alphanumeric() || b"_:-".contains(&b));
        if !is_module || !LEVELS.iter().any(|known| known.eq_ignore_ascii_case(level)) {
            return Err(format!("{directive:?} is no directive; {expected}"));
        }
    }
    let compact: String = text.chars().filter(|character| !character.is_whitespace()).collect();
    compact.parse().map_err(|error| format!("{error}; {expected}"))
}

/// Replaces the filter of the running process.
#[derive(Clone)]
pub struct Reload(Arc<reload::Handle<Targets, Registry>>);

impl Reload {
    /// Replaces the filter.
    ///
    /// # Errors
    /// A text with the reason; the old filter stays.
    pub fn set(&self, text: &str) -> Result<(), String> {
        self.0.reload(parse_filter(text)?).map_err(|error| error.to_string())
    }
}

/// The queue for log lines of a level. Marks for the direction of writing are escaped as in JSON, because names and reasons come from other
/// nodes. The formatter escapes control characters.
struct LogOutput(Level);

impl MakeWriter<'_> for LogOutput {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        Self(self.0)
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        Self(*event.level())
    }
}

impl Write for LogOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        QUEUE.push(self.0, escape_marks(&String::from_utf8_lossy(bytes)).into_owned());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn escape_marks(line: &str) -> Cow<'_, str> {
    let is_mark = |character: char| !character.is_control() && is_hidden(character);
    if line.is_ascii() || !line.contains(is_mark) {
        return line.into();
    }
    let escaped = line.chars().map(|character| {
        if is_mark(character) { format!("\\u{:04x}", u32::from(character)) } else { character.to_string() }
    });
    escaped.collect::<String>().into()
}

/// Starts logging. Must be called once in a process. Lines are written a moment later, so call [`flush`] before the process ends.
///
/// # Errors
/// A text if the filter is not valid, or logging has started already.
pub fn start(filter: &str, format: LogFormat) -> Result<Reload, String> {
    let (filter, handle) = reload::Layer::new(parse_filter(filter)?);
    let registry = tracing_subscriber::registry().with(filter);
    let started = match format {
        LogFormat::Text => registry
            .with(
                fmt::layer()
                    .with_writer(LogOutput(Level::INFO))
                    .with_ansi(io::stderr().is_terminal())
                    .with_target(false),
            )
            .try_init(),
        LogFormat::Json => {
            registry.with(fmt::layer().json().flatten_event(true).with_writer(LogOutput(Level::INFO))).try_init()
        }
    };
    started.map_err(|error| error.to_string())?;
    let writer = std::thread::Builder::new().name("log".to_owned()).spawn(write_lines);
    writer.map_err(|error| format!("cannot start the thread that writes the log: {error}"))?;

    // The lines before a panic explain it.
    let report_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        flush();
        report_panic(panic);
    }));
    Ok(Reload(Arc::new(handle)))
}

/// Waits until all log lines are written, for two seconds at most.
pub fn flush() {
    QUEUE.flush(FLUSH_DEADLINE);
}

/// The log lines that were dropped since the start.
pub(super) fn dropped_lines() -> u64 {
    QUEUE.dropped()
}

/// Writes the lines to stderr, for ever. After a gap, it logs how many are missing.
fn write_lines() {
    let mut reported = 0;
    loop {
        let has_caught_up = QUEUE.write_next(|level, line| journal::write(level.as_str(), line));
        let dropped = QUEUE.dropped();
        if has_caught_up && dropped > reported {
            tracing::warn!(lines = dropped - reported, "log lines were dropped: the log was full or did not take them");
            reported = dropped;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_for_the_direction_of_writing_are_escaped() {
        assert_eq!(escape_marks("caf\u{e9} \u{202e}txt\n"), "caf\u{e9} \\u202etxt\n");
        assert_eq!(escape_marks("plain\n"), "plain\n");
    }

    #[test]
    fn filter_syntax() {
        for good in ["info", "off", "INFO", "gossipd=debug,warn", "gossipd=debug, info", "gossipd::agent::http=trace"] {
            assert!(parse_filter(good).is_ok(), "{good}");
        }
        for bad in
            ["", "inf", "!!", "gossipd", "gossipd=", "gossipd=loud", "=info", "!!=info", "info,", "info,wran", "3"]
        {
            let error = parse_filter(bad).unwrap_err();
            assert!(error.contains("expected LEVEL or MODULE=LEVEL"), "{bad}: {error}");
            let wrong = bad.rsplit(',').next().unwrap();
            assert!(error.starts_with(&format!("{wrong:?} is no directive; ")), "{bad}: {error}");
        }
    }
}
