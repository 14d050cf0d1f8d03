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
//! No level contains keys, tokens or complete metadata.

use std::borrow::Cow;
use std::io::{self, IsTerminal as _, Write};
use std::str::FromStr;
use std::sync::Arc;

use gossipd_core::record::is_hidden;
use gossipd_core::telemetry::journal;
use tracing::{Level, Metadata};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Registry, fmt, reload};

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

/// Stderr for log lines of a level. Marks for the direction of writing are escaped as in JSON, because names and reasons come from other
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
        journal::write(self.0.as_str(), &escape_marks(&String::from_utf8_lossy(bytes)))?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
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

/// Starts logging. Must be called once in a process.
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
    Ok(Reload(Arc::new(handle)))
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
