//! Options that several commands have, and parsers for their values. The options of one command are in its file.

use std::io::{self, Read as _};
use std::path::Path;
use std::time::Duration;

use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::api::{NodeOptions, PREFER_MIN_MAX, Port, Preference, TrafficSettings, WAIT_MAX, WEIGHT_MAX};
use crate::output::{Exit, Failure, json, ndjson};
use crate::record::network::{Cidr, Protocol, PublishMode};
use crate::record::{Availability, Role, decode_text};

/// Longest pause between two actions.
const PAUSE_MAX: Duration = Duration::from_secs(3_600);

// ---- options --------------------------------------------------------------------------------------------------------

/// Options of `init` and `join` for this node.
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// Advertised address: the other nodes use it to reach this node (format: <IP|INTERFACE>[:PORT]) [default: for
    /// 'join' the local address of the connection to the manager, for 'init' the machine's only address]
    #[arg(long, value_name = "ADDR", value_parser = NonEmptyStringValueParser::new())]
    advertise_addr: Option<String>,

    /// Listen address (format: <IP|INTERFACE>[:PORT]). Needed if NAT translates the advertised address [default: the
    /// advertised address]
    #[arg(long, value_name = "ADDR", value_parser = NonEmptyStringValueParser::new())]
    listen_addr: Option<String>,

    /// Address or interface for data-path traffic (format: <IP|INTERFACE>) [default: the advertised address]
    #[arg(long, value_name = "ADDR", value_parser = NonEmptyStringValueParser::new())]
    data_path_addr: Option<String>,

    /// Availability of this node [default: active]
    #[arg(long, value_name = "AVAILABILITY", value_parser = availability())]
    availability: Option<Availability>,
}

impl From<NodeArgs> for NodeOptions {
    fn from(args: NodeArgs) -> Self {
        let NodeArgs { advertise_addr, listen_addr, data_path_addr, availability } = args;
        Self { listen_addr, advertise_addr, data_path_addr, availability }
    }
}

/// Options of an endpoint for its share of the traffic.
#[derive(Debug, Clone, Args)]
pub(crate) struct TrafficArgs {
    /// Serve clients that are near first: on the same node, in the same zone or in the same region. All endpoints of the service
    /// need it
    #[arg(long, value_name = "NEAR", value_parser = preference())]
    prefer: Option<String>,
    /// With --prefer: while fewer endpoints than this are near, those in the next zone or region take traffic, too [default: 1]
    #[arg(long, value_name = "COUNT", requires = "prefer", value_parser = clap::value_parser!(u16).range(1..=i64::from(PREFER_MIN_MAX)))]
    prefer_min: Option<u16>,
    /// Share of the traffic, beside the weights of the service's other endpoints [default: 1]
    #[arg(long, value_name = "WEIGHT", value_parser = clap::value_parser!(u16).range(1..=i64::from(WEIGHT_MAX)))]
    weight: Option<u16>,
    /// Name for this endpoint in DNS: primary.db.service.gossip.internal; can be repeated
    #[arg(long, value_name = "NAME")]
    tag: Vec<String>,
    /// Disable and drain wait until this many nodes of the service stay usable [default: half of them]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=i64::from(PREFER_MIN_MAX)))]
    min_usable: Option<u16>,
}

fn preference() -> PossibleValuesParser {
    PossibleValuesParser::new([Preference::Node, Preference::Zone, Preference::Region].map(Preference::word))
}

impl TrafficArgs {
    pub(crate) fn settings(self) -> TrafficSettings {
        let Self { prefer, prefer_min, weight, tag, min_usable } = self;
        TrafficSettings { prefer, prefer_min, weight, tags: tag, min_usable }
    }
}

/// Options of commands that list objects.
#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    /// Output format
    #[arg(long, short = 'o', value_name = "FORMAT", value_enum, default_value_t = ListFormat::Table)]
    format: ListFormat,

    /// Only display ids
    #[arg(short, long, conflicts_with = "format")]
    quiet: bool,
}

/// Output formats of lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ListFormat {
    /// Columns
    Table,
    /// One JSON array
    Json,
    /// One JSON document per line and item
    Ndjson,
}

impl ListArgs {
    /// The list as ids or JSON. `None`: the command prints its table.
    pub(crate) fn text<T: Serialize>(
        &self,
        items: &[T],
        ids: impl Fn(&[T]) -> String,
    ) -> Result<Option<String>, Failure> {
        Ok(match self.format {
            _ if self.quiet => Some(ids(items)),
            ListFormat::Table => None,
            ListFormat::Json => Some(json(&items)?),
            ListFormat::Ndjson => Some(ndjson(items)?),
        })
    }
}

/// Output formats of `history` and `ask`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum LineFormat {
    /// Columns
    Table,
    /// One JSON document per line
    Ndjson,
}

/// Output formats of `status` and `version`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum TextFormat {
    /// Readable text
    Text,
    /// One JSON document
    Json,
}

/// Option to wait for other nodes.
#[derive(Debug, Args)]
pub(crate) struct WaitArgs {
    /// Wait until all nodes concerned have the change, at most this long; for a suspect node, until it is down. Lists the nodes that do not
    #[arg(long, value_name = "DURATION", num_args = 0..=1, require_equals = true, default_missing_value = "30s", value_parser = wait)]
    pub(crate) wait: Option<Duration>,
}

/// Rejects `--wait 30s` before any change: without `=`, the duration would be parsed as a node name or a prefix of an id.
pub(crate) fn reject_duration_as_name(references: &[String], wait: Option<Duration>) -> Result<(), Failure> {
    // A later reference such as `5d` may be the prefix of an id, so its place on the command line decides.
    let words: Vec<_> = std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect();
    let pairs = words.iter().map(String::as_str).zip(words.iter().skip(1));
    let after_option = pairs.filter(|(option, _)| ["--wait", "--wait-empty", "--wait-applied"].contains(option));
    let first = references.first().filter(|_| wait.is_some()).map(|first| ("--wait", first));
    match after_option.chain(first).find(|(_, word)| humantime::parse_duration(word).is_ok()) {
        Some((option, word)) => {
            Err(Failure::new(Exit::Usage, format!("{word:?} is a duration, not a name: write {option}={word}")))
        }
        None => Ok(()),
    }
}

/// Reads a text file as editors save it, or stdin if the path is `-`.
pub(crate) fn read_file(path: &Path, what: &str, bytes_max: u64) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let read = if path == Path::new("-") {
        io::stdin().lock().take(bytes_max + 1).read_to_end(&mut bytes)
    } else {
        std::fs::File::open(path).and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes))
    };
    let failed =
        |reason: String| Failure::new(Exit::Failed, format!("cannot read {what} from {}: {reason}", path.display()));
    read.map_err(|error| failed(error.to_string()))?;
    if bytes.len() as u64 > bytes_max {
        return Err(failed(format!("larger than {bytes_max} bytes")));
    }
    decode_text(&bytes).map_err(failed)
}

// ---- values ---------------------------------------------------------------------------------------------------------

pub(crate) fn availability() -> impl TypedValueParser<Value = Availability> {
    PossibleValuesParser::new(Availability::ALL.iter().map(|value| value.word())).try_map(|word| word.parse())
}

pub(crate) fn role() -> impl TypedValueParser<Value = Role> {
    PossibleValuesParser::new(Role::ALL.iter().map(|value| value.word())).try_map(|word| word.parse())
}

/// Checks a duration. Returns it as text, as the API expects it.
pub(crate) fn duration(text: &str) -> Result<String, String> {
    match humantime::parse_duration(text) {
        Ok(duration) if duration.is_zero() => Err("it must not be zero".to_owned()),
        Ok(_) => Ok(text.to_owned()),
        Err(error) => Err(format!("{error} (examples: 24h, 90m, 30days)")),
    }
}

/// Parses a pause between two actions, which may be zero.
pub(crate) fn pause(text: &str) -> Result<Duration, String> {
    match humantime::parse_duration(text) {
        Ok(pause) if pause <= PAUSE_MAX => Ok(pause),
        Ok(_) => Err(format!("{text} is too long: the maximum is {}", humantime::format_duration(PAUSE_MAX))),
        Err(error) => Err(format!("{error} (examples: 0s, 5s, 1m)")),
    }
}

/// Parses the duration of `--wait` and `--timeout`.
pub(crate) fn wait(text: &str) -> Result<Duration, String> {
    let wait = humantime::parse_duration(text).map_err(|error| format!("{error} (examples: 30s, 2m)"))?;
    if wait > WAIT_MAX {
        return Err(format!("{text} is too long: the maximum is {}", humantime::format_duration(WAIT_MAX)));
    }
    Ok(wait)
}

/// Parses `KEY=VALUE`: a metadata entry, or a label of an endpoint. The value may be longer than that of a node label.
pub(crate) fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    crate::record::spec::validate_label(key, "").map_err(|error| error.to_string())?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Checks an address, such as `10.0.9.5` or `10.0.9.5/24`. Returns it with a prefix length.
pub(crate) fn address(text: &str) -> Result<String, String> {
    Cidr::with_prefix(text).parse::<Cidr>().map(|cidr| cidr.to_string()).map_err(|error| error.to_string())
}

/// Parses a published port, such as `8080:80/tcp,mode=host`.
pub(crate) fn published_port(text: &str) -> Result<Port, String> {
    let (ports, options) = text.split_once(',').map_or((text, None), |(ports, options)| (ports, Some(options)));
    let mode = match options.map(|options| options.strip_prefix("mode=")) {
        None => PublishMode::Ingress,
        Some(Some(mode)) => mode.parse().map_err(|error: crate::record::RecordError| error.to_string())?,
        Some(None) => return Err(format!("{text:?}: expected mode=ingress or mode=host after the comma")),
    };
    let (ports, protocol) = ports.split_once('/').map_or((ports, None), |(ports, protocol)| (ports, Some(protocol)));
    let protocol = protocol.map_or(Ok(Protocol::Tcp), str::parse);
    let (published, target) = ports.split_once(':').unwrap_or((ports, ports));
    let number = |text: &str| match text.parse::<u16>() {
        Ok(port) if port > 0 => Ok(port),
        _ => Err(format!("{text:?} is not a port; expected PUBLISHED:TARGET, such as 8080:80")),
    };
    let protocol = protocol.map_err(|error: crate::record::RecordError| error.to_string())?;
    Ok(Port { protocol, published: number(published)?, target: number(target)?, mode })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::FakeDaemon;
    use crate::testing::gossipctl;

    #[test]
    fn durations_in_docker_format_are_accepted() {
        for good in ["2160h", "2160h0m0s", "24h", "90days"] {
            assert_eq!(duration(good).as_deref(), Ok(good));
        }
    }

    #[tokio::test]
    async fn duration_in_place_of_a_name_is_refused_before_any_request() {
        let fake = FakeDaemon::serve(|asked| panic!("{asked:?}"));
        for command in ["node update --role worker", "node rm", "network detach", "endpoint rm"] {
            let outcome = gossipctl(&fake, &format!("{command} --wait 30s web")).await;
            assert_eq!(outcome.exit(), Exit::Usage, "{command}");
            assert!(outcome.err().contains("\"30s\" is a duration, not a name: write --wait=30s"), "{outcome:?}");
        }
    }
}
