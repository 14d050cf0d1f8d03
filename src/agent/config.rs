//! The configuration: reads the file and the command line (`File`, [`Overrides`]), and validates them ([`Settings`]).
//!
//! A flag overrides an environment variable, which overrides the file, which overrides the default. Unknown keys and
//! values out of range are errors. The daemon starts nothing before the whole configuration is valid.

pub(super) mod slips;

use std::collections::BTreeMap;
use std::io::Read as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;
use std::{fmt, fs, io};

use gossipd_client::api::{DEFAULT_PORT, DEFAULT_SOCKET, ProfileStatus};
use gossipd_core::node::{Config as Protocol, DATAGRAM_BYTES_CEILING, DATAGRAM_BYTES_FLOOR};
use gossipd_core::record::{
    Availability, Details, MAINTENANCE_S_MAX, RecordError, decode_text, mistyped_in_line, validate_hostname,
};
use serde::Deserialize;

use super::logging::LogFormat;
use super::net::addresses::{AddrError, AddrSpec, Addresses, InterfaceAddr, Remote, ip_of};
use super::net::seeds::{self, file_of};

/// The default state directory.
pub const DEFAULT_STATE_DIR: &str = "/var/lib/gossipd";
/// Default of `restart_grace`. An upgrade takes a second or two.
const RESTART_GRACE_S_DEFAULT: u16 = 10;
/// Default of `history.size`.
const HISTORY_MIB_DEFAULT: u64 = 16;
/// A client takes the whole history as one answer.
const HISTORY_MIB_MAX: u64 = 60;
/// Largest configuration file, and token file.
const FILE_BYTES_MAX: u64 = 1024 * 1024;
/// The default domain of the DNS server.
const DNS_DOMAIN: &str = "gossip.internal";
/// The default configuration file. It may be missing.
pub const DEFAULT_CONFIG: &str = "/etc/gossipd/gossipd.toml";

/// The configuration is not valid. Nothing was started.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read configuration {}: {source}", .path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The file is not valid TOML, or has an unknown key or a value of the wrong type.
    #[error("configuration {}: {message}", .path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The position and the error.
        message: String,
    },
    /// A value is not valid.
    #[error("{key}{} = {value:?}: {reason}", .flag.map(|flag| format!(" ({flag})")).unwrap_or_default())]
    Value {
        /// The key, as in the file.
        key: &'static str,
        /// The flag, if the value comes from the command line or the environment.
        flag: Option<&'static str>,
        /// The value.
        value: String,
        /// What is wrong with it, and what is expected.
        reason: String,
    },
    /// One of two keys that need each other is missing.
    #[error(
        "{missing} is missing: join.remotes and join.token_file go together (--seed, and --token-file or GOSSIPD_JOIN_TOKEN)"
    )]
    Missing {
        /// The missing key.
        missing: &'static str,
    },
}

fn value(key: &'static str, value: impl ToString, reason: impl ToString) -> ConfigError {
    ConfigError::Value { key, flag: None, value: value.to_string(), reason: reason.to_string() }
}

/// A set of protocol constants. The default set, `patient`, has no variant: it is [`Protocol::patient`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Profile {
    /// One data centre, or several regions.
    Lan,
    /// The same, with more patience.
    Wan,
    /// One machine.
    Local,
}

impl Profile {
    /// Its constants.
    pub const fn protocol(self) -> Protocol {
        match self {
            Self::Lan => Protocol::lan(),
            Self::Wan => Protocol::wan(),
            Self::Local => Protocol::local(),
        }
    }
}

impl FromStr for Profile {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        match text {
            "lan" => Ok(Self::Lan),
            "wan" => Ok(Self::Wan),
            "local" => Ok(Self::Local),
            _ => Err("expected lan, wan or local"),
        }
    }
}

/// The profile that a configuration leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChosenProfile {
    /// The default.
    Patient,
    /// The configuration names another profile.
    Named(Profile),
}

impl ChosenProfile {
    fn of(file: &File, overrides: &Overrides) -> Result<Self, ConfigError> {
        let given = Given::new("profile", "--profile", overrides.profile.clone(), file.profile.clone());
        let named = given.checked(|name| match name {
            "patient" => Ok(Self::Patient),
            _ => name.parse().map(Self::Named).map_err(|_| "expected patient, lan, wan or local"),
        })?;

        Ok(named.unwrap_or(Self::Patient))
    }

    /// What `status` says of it.
    pub(super) fn status(self) -> ProfileStatus {
        let name = match self {
            Self::Patient => "patient",
            Self::Named(Profile::Lan) => "lan",
            Self::Named(Profile::Wan) => "wan",
            Self::Named(Profile::Local) => "local",
        };
        ProfileStatus { name: name.to_owned(), selected_by: None }
    }

    const fn protocol(self) -> Protocol {
        match self {
            Self::Patient => Protocol::patient(),
            Self::Named(profile) => profile.protocol(),
        }
    }
}

/// What the daemon does after SIGTERM.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnTerminate {
    /// Stops, and expects to be started again. Other nodes may list this node as down meanwhile.
    Stop,
    /// Announces a leave first. The next start joins again by itself.
    Leave,
}

impl FromStr for OnTerminate {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        match text {
            "stop" => Ok(Self::Stop),
            "leave" => Ok(Self::Leave),
            _ => Err("expected stop or leave"),
        }
    }
}

/// The configuration file.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct File {
    state_dir: Option<PathBuf>,
    hostname: Option<String>,
    listen_addr: Option<String>,
    advertise_addr: Option<String>,
    data_path_addr: Option<String>,
    port: Option<u16>,
    profile: Option<String>,
    availability: Option<String>,
    on_terminate: Option<String>,
    restart_grace: Option<String>,
    forget_after: Option<String>,
    avoid_broken_links: Option<bool>,
    labels: BTreeMap<String, String>,
    instance_data: Option<PathBuf>,
    api: ApiTable,
    join: JoinTable,
    log: LogTable,
    services_dir: Option<PathBuf>,
    metrics: MetricsTable,
    dns: DnsTable,
    history: HistoryTable,
    protocol: ProtocolTable,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ApiTable {
    socket: Option<PathBuf>,
    group: Option<String>,
    mode: Option<String>,
    write_uids: Vec<u32>,
    write_gids: Vec<u32>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct JoinTable {
    remotes: Vec<String>,
    token_file: Option<PathBuf>,
}

impl JoinTable {
    /// The seeds and the token.
    fn with(self, overrides: &Overrides) -> Result<(Vec<String>, Option<TokenSource>), ConfigError> {
        let given = overrides.seeds.iter().flat_map(|given| seeds::given(given));
        let seeds = if overrides.seeds.is_empty() { self.remotes } else { given.collect() };
        let file = overrides.token_file.clone().or(self.token_file);
        let names = seeds.iter().map(String::as_str).chain(file.as_deref().and_then(Path::to_str));
        if names.into_iter().any(|name| name.starts_with("GDTKN-")) {
            return Err(value(
                "join",
                "GDTKN-…",
                "a token is neither a seed nor a path: put it into a file, or into GOSSIPD_JOIN_TOKEN",
            ));
        }
        for seed in seeds.iter().filter(|seed| file_of(seed).is_none()) {
            seed.parse::<Remote>().map_err(|error| value("join.remotes", seed, error))?;
        }
        // Without seeds, the variable is meant for `gossipctl join`.
        let variable = overrides.token.clone().filter(|_| !seeds.is_empty()).map(TokenSource::Variable);
        match (seeds.is_empty(), file.map(TokenSource::File).or(variable)) {
            (true, Some(_)) => Err(ConfigError::Missing { missing: "join.remotes" }),
            (false, None) => Err(ConfigError::Missing { missing: "join.token_file" }),
            (_, token) => Ok((seeds, token)),
        }
    }
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct LogTable {
    filter: Option<String>,
    format: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct MetricsTable {
    listen: Option<String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct DnsTable {
    listen: Option<String>,
    domain: Option<String>,
    alt_domains: Vec<String>,
    address_limit: Option<usize>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct HistoryTable {
    size: Option<toml::Value>,
}

impl HistoryTable {
    /// `0` needs no quotes.
    fn size(self) -> Option<String> {
        self.size.map(|size| match size {
            toml::Value::String(text) => text,
            toml::Value::Integer(number) => number.to_string(),
            other => other.type_str().to_owned(),
        })
    }
}

/// Each row: the key with its type in the file, the constant, the unit of a length of time, and the accepted range.
macro_rules! protocol_table {
    ($($key:ident: $type:ty = $field:ident $(in $unit:ident)?, $low:expr, $high:expr;)+) => {
        #[derive(Debug, Clone, Default, Deserialize)]
        #[serde(deny_unknown_fields, default)]
        struct ProtocolTable {
            $($key: Option<$type>,)+
        }

        /// Keys of `[protocol]`.
        #[cfg(test)]
        const PROTOCOL_KEYS: &[&str] = &[$(stringify!($key)),+];

        impl ProtocolTable {
            fn over(&self, profile: ChosenProfile) -> Result<Protocol, ConfigError> {
                let mut protocol = profile.protocol();
                $(
                    if let Some(given) = self.$key {
                        let (low, high): ($type, $type) = ($low, $high);
                        if !(low..=high).contains(&given) {
                            return Err(value(
                                concat!("protocol.", stringify!($key)),
                                given,
                                format!("expected {low} to {high}"),
                            ));
                        }
                        protocol.$field = $(Duration::$unit)?(given);
                    }
                )+
                if profile == ChosenProfile::Named(Profile::Wan) {
                    // A file may shorten the period of this profile without naming the round trips.
                    protocol.probe_rtt = protocol.probe_rtt.min(protocol.probe_period - Duration::from_millis(1));
                    protocol.probe_rtt_min = protocol.probe_rtt_min.min(protocol.probe_rtt);
                }
                if protocol.probe_rtt >= protocol.probe_period {
                    return Err(value(
                        "protocol.probe_rtt_ms",
                        protocol.probe_rtt.as_millis(),
                        format!("must be below probe_period_ms, which is {}", protocol.probe_period.as_millis()),
                    ));
                }
                if protocol.probe_rtt_min > protocol.probe_rtt {
                    return Err(value(
                        "protocol.probe_rtt_min_ms",
                        protocol.probe_rtt_min.as_millis(),
                        format!("must not be above probe_rtt_ms, which is {}", protocol.probe_rtt.as_millis()),
                    ));
                }
                Ok(protocol)
            }
        }
    };
}

protocol_table! {
    datagram_bytes_max: usize = datagram_bytes_max, DATAGRAM_BYTES_FLOOR, DATAGRAM_BYTES_CEILING;
    probe_period_ms: u64 = probe_period in from_millis, 20, 60_000;
    probe_rtt_min_ms: u64 = probe_rtt_min in from_millis, 1, 30_000;
    probe_rtt_ms: u64 = probe_rtt in from_millis, 1, 30_000;
    indirect_probe_timeout_ms: u64 = indirect_probe_timeout in from_millis, 20, 60_000;
    indirect_checks: usize = indirect_checks, 1, 16;
    suspect_timeout_ms: u64 = suspect_timeout in from_millis, 50, 600_000;
    down_after_ms: u64 = late_answer in from_millis, 0, 600_000;
    refused_timeout_ms: u64 = refused_timeout in from_millis, 10, 600_000;
    unresponsive_timeout_ms: u64 = unresponsive_timeout in from_millis, 100, 600_000;
    alone_timeout_ms: u64 = alone_timeout in from_millis, 100, 600_000;
    isolated_after_ms: u64 = isolated_after in from_millis, 100, 600_000;
    fanout: usize = fanout, 1, 16;
    gossip_interval_ms: u64 = gossip_interval in from_millis, 5, 60_000;
    coalesce_ms: u64 = coalesce in from_millis, 0, 1_000;
    sync_interval_ms: u64 = sync_interval in from_millis, 500, 3_600_000;
    rejoin_interval_ms: u64 = rejoin_interval in from_millis, 50, 600_000;
    left_retention_s: u64 = left_retention in from_secs, 1, 31_536_000;
    down_retention_s: u64 = down_retention in from_secs, 1, 31_536_000;
}

/// Values from the command line and the environment. Flags have overridden environment variables already.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overrides {
    /// The configuration file; `None`: the default file, if it exists.
    pub config: Option<PathBuf>,
    /// Overrides `state_dir`.
    pub state_dir: Option<PathBuf>,
    /// Overrides `api.socket`.
    pub socket: Option<PathBuf>,
    /// Overrides `hostname`.
    pub hostname: Option<String>,
    /// Overrides `listen_addr`.
    pub listen_addr: Option<String>,
    /// Overrides `advertise_addr`.
    pub advertise_addr: Option<String>,
    /// Overrides `data_path_addr`.
    pub data_path_addr: Option<String>,
    /// Overrides `port`.
    pub port: Option<u16>,
    /// Overrides `profile`.
    pub profile: Option<String>,
    /// Overrides `on_terminate`.
    pub on_terminate: Option<String>,
    /// Overrides `restart_grace`.
    pub restart_grace: Option<String>,
    /// Overrides `dns.listen`.
    pub dns_listen: Option<String>,
    /// Overrides `log.filter`.
    pub log_filter: Option<String>,
    /// Overrides `log.format`.
    pub log_format: Option<String>,
    /// Overrides `forget_after`.
    pub forget_after: Option<String>,
    /// Overrides `join.remotes`, unless it is empty.
    pub seeds: Vec<String>,
    /// Overrides `join.token_file`.
    pub token_file: Option<PathBuf>,
    /// The token, if there are seeds and no token file.
    pub token: Option<Secret>,
    /// Lists of `KEY=VALUE`, in addition to `labels`.
    pub labels: Vec<String>,
}

impl Overrides {
    /// The single labels. Commas, line ends and tabs separate them. A blank does not, as a value may have blanks.
    fn labels(&self) -> impl Iterator<Item = &str> {
        let items = self.labels.iter().flat_map(|list| list.split(','));
        let items = items.flat_map(|item| match item.split_once('=') {
            Some((_, value)) if !value.contains(char::is_control) => vec![item],
            _ => item.split(['\n', '\r', '\t']).collect(),
        });
        items.filter(|item| !item.trim().is_empty())
    }

    /// Warnings about labels that are valid, but probably not what their writer has meant.
    pub(super) fn doubts(&self) -> impl Iterator<Item = String> {
        self.labels().filter_map(|label| {
            let (key, value) = label.split_once('=')?;
            let remedy = if value.split(' ').skip(1).any(|word| word.contains('=')) {
                "separate labels with commas"
            } else {
                (value != value.trim()).then_some("remove the blanks around it")?
            };
            Some(format!(
                "the label {} (--label, GOSSIPD_LABELS) has the value {value:?}: if that is not meant, {remedy}",
                key.trim()
            ))
        })
    }
}

/// A text that no log shows.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// Where the token of the unattended join is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenSource {
    /// In a file, which is read at each try.
    File(PathBuf),
    /// In the environment.
    Variable(Secret),
}

/// Where cloud-init stores what the provider tells of a machine.
const INSTANCE_DATA: &str = "/run/cloud-init/instance-data.json";

/// The valid and complete configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The state directory.
    pub state_dir: PathBuf,
    /// This node's host name.
    pub hostname: String,
    /// The listen address, if named.
    pub listen_addr: Option<AddrSpec>,
    /// The advertised address, if named.
    pub advertise_addr: Option<AddrSpec>,
    /// The address for overlay traffic, if named.
    pub data_path_addr: Option<AddrSpec>,
    /// The port for addresses without one.
    pub port: u16,
    /// The default availability after a join.
    pub availability: Availability,
    /// What the daemon does after SIGTERM.
    pub on_terminate: OnTerminate,
    /// Seconds within which a daemon that stops expects to be started again; 0: it does not announce the restart.
    pub restart_grace_s: u16,
    /// Labels of this node, for schedulers.
    pub labels: BTreeMap<String, String>,
    /// What cloud-init has stored of this machine: its region and zone.
    pub instance_data: PathBuf,
    /// The API's socket.
    pub socket: PathBuf,
    /// The socket's group; `None`: `gossipd`, if that group exists.
    pub socket_group: Option<String>,
    /// The socket's mode.
    pub socket_mode: u32,
    /// Users that may write, beside root and the daemon's user.
    pub write_uids: Vec<u32>,
    /// Groups that may write.
    pub write_gids: Vec<u32>,
    /// Members for the unattended join.
    pub join_remotes: Vec<String>,
    /// Its token.
    pub join_token: Option<TokenSource>,
    /// The log filter.
    pub log_filter: String,
    /// The format of log lines.
    pub log_format: LogFormat,
    /// TCP address for metrics, beside the API's socket.
    pub metrics_listen: Option<SocketAddr>,
    /// The directory with files that register services.
    pub services_dir: PathBuf,
    /// Address of the DNS server.
    pub dns_listen: Option<SocketAddr>,
    /// Domain of the names that the DNS server answers, in lower case and without a dot at the end.
    pub dns_domain: String,
    /// Further domains with the same names, in the same form.
    pub dns_alt_domains: Vec<String>,
    /// IPv4 and IPv6 addresses in one answer of the DNS server, at most; `None`: all.
    pub dns_address_limit: Option<usize>,
    /// Size of the recorded changes; 0: there is no history.
    pub history_bytes: u64,
    /// The protocol's constants.
    pub protocol: Protocol,
}

impl Settings {
    /// The default port of other hosts: this node's own port. Port 0 only means that the system chooses a port to
    /// listen on.
    pub fn remote_port(&self) -> u16 {
        if self.port == 0 { DEFAULT_PORT } else { self.port }
    }

    /// Reads the file, and applies the overrides.
    ///
    /// # Errors
    /// The first [`ConfigError`].
    pub fn load(overrides: &Overrides) -> Result<Self, ConfigError> {
        Self::load_with_profile(overrides).map(|(settings, _)| settings)
    }

    /// The same, and the profile that the constants come from.
    pub(super) fn load_with_profile(overrides: &Overrides) -> Result<(Self, ChosenProfile), ConfigError> {
        let file = match &overrides.config {
            Some(path) => read(path)?,
            None => match read(Path::new(DEFAULT_CONFIG)) {
                Err(ConfigError::Read { source, .. }) if source.kind() == io::ErrorKind::NotFound => File::default(),
                other => other?,
            },
        };
        let profile = ChosenProfile::of(&file, overrides)?;
        Ok((Self::build(file, overrides.clone())?, profile))
    }

    /// The configuration with this text as its file.
    #[cfg(any(test, feature = "fuzzing"))]
    pub(super) fn parse(text: &str) -> Result<Self, ConfigError> {
        Self::build(parse(Path::new(DEFAULT_CONFIG), text)?, Overrides::default())
    }

    /// Warns about configured addresses that this machine does not have at the moment: `init` and `join` would refuse
    /// them.
    pub(super) fn warn_of_addresses(&self, system: &[InterfaceAddr]) {
        for (key, error) in self.unusable_addresses(system) {
            tracing::warn!(key, %error, "a configured address cannot be used now");
        }
    }

    /// The keys of those addresses, with the reasons.
    pub(super) fn unusable_addresses(&self, system: &[InterfaceAddr]) -> Vec<(&'static str, AddrError)> {
        let Self { listen_addr, advertise_addr, data_path_addr, port, .. } = self;
        let mut unusable = Vec::new();
        for (key, spec) in [("listen_addr", listen_addr), ("data_path_addr", data_path_addr)] {
            unusable.extend(spec.as_ref().and_then(|spec| ip_of(spec, system).err()).map(|error| (key, error)));
        }
        // Whether this machine must have it depends on the listen address.
        if let Some(advertise) = advertise_addr {
            let listen = listen_addr.as_ref().filter(|spec| ip_of(spec, system).is_ok());
            let resolved = Addresses::resolve(listen, Some(advertise), None, *port, system);
            unusable.extend(resolved.err().map(|error| ("advertise_addr", error)));
        }
        unusable
    }

    fn build(file: File, overrides: Overrides) -> Result<Self, ConfigError> {
        let profile = ChosenProfile::of(&file, &overrides)?;
        let (join_remotes, join_token) = file.join.with(&overrides)?;
        let labels = checked_labels(file.labels, overrides.labels())?;
        let filter = Given::new("log.filter", "--log", overrides.log_filter, file.log.filter);
        let filter = filter.checked(|text| super::logging::parse_filter(text).map(|_| text.to_owned()))?;
        let hostname = Given::new("hostname", "--hostname", overrides.hostname, file.hostname);
        let listen = Given::new("listen_addr", "--listen-addr", overrides.listen_addr, file.listen_addr);
        let advertise = Given::new("advertise_addr", "--advertise-addr", overrides.advertise_addr, file.advertise_addr);
        let data_path = Given::new("data_path_addr", "--data-path-addr", overrides.data_path_addr, file.data_path_addr);
        let on_terminate = Given::new("on_terminate", "--on-terminate", overrides.on_terminate, file.on_terminate);
        let restart_grace = Given::new("restart_grace", "--restart-grace", overrides.restart_grace, file.restart_grace);
        let restart_grace_s = restart_grace.checked(restart_grace_s)?.unwrap_or(RESTART_GRACE_S_DEFAULT);
        let dns_listen = Given::new("dns.listen", "--dns-listen", overrides.dns_listen, file.dns.listen);
        let log_format = Given::new("log.format", "--log-format", overrides.log_format, file.log.format);
        let forget_after = Given::new("forget_after", "--forget-after", overrides.forget_after, file.forget_after);
        Ok(Self {
            state_dir: overrides.state_dir.or(file.state_dir).unwrap_or_else(|| DEFAULT_STATE_DIR.into()),
            hostname: hostname.checked(checked_hostname)?.map_or_else(system_hostname, Ok)?,
            listen_addr: listen.parsed()?,
            advertise_addr: advertise.parsed()?,
            data_path_addr: data_path.checked(AddrSpec::without_port)?,
            port: overrides.port.or(file.port).unwrap_or(DEFAULT_PORT),
            availability: Given::in_file("availability", file.availability).parsed()?.unwrap_or_default(),
            on_terminate: on_terminate.parsed()?.unwrap_or(OnTerminate::Stop),
            restart_grace_s,
            labels,
            instance_data: file.instance_data.unwrap_or_else(|| INSTANCE_DATA.into()),
            socket: overrides.socket.or(file.api.socket).unwrap_or_else(|| DEFAULT_SOCKET.into()),
            socket_group: file.api.group,
            socket_mode: file.api.mode.map_or(Ok(0o660), |mode| socket_mode(&mode))?,
            write_uids: file.api.write_uids,
            write_gids: file.api.write_gids,
            join_remotes,
            join_token,
            log_filter: filter.unwrap_or_else(|| "info".to_owned()),
            log_format: log_format.parsed()?.unwrap_or(LogFormat::Text),
            metrics_listen: Given::in_file("metrics.listen", file.metrics.listen).parsed()?,
            services_dir: file.services_dir.unwrap_or_else(|| services_dir(overrides.config.as_deref())),
            dns_listen: dns_listen.checked(optional_address)?.flatten(),
            dns_domain: Given::in_file("dns.domain", file.dns.domain)
                .checked(dns_domain)?
                .unwrap_or_else(|| DNS_DOMAIN.to_owned()),
            dns_alt_domains: alt_domains(file.dns.alt_domains)?,
            dns_address_limit: file.dns.address_limit.filter(|limit| *limit > 0),
            history_bytes: Given::in_file("history.size", file.history.size())
                .checked(history_mib)?
                .unwrap_or(HISTORY_MIB_DEFAULT)
                << 20,
            protocol: Protocol {
                forget_after: forget_after.checked(retention)?.flatten(),
                restart_grace: Duration::from_secs(restart_grace_s.into()),
                avoid_broken_links: file.avoid_broken_links.unwrap_or(true),
                ..file.protocol.over(profile)?
            },
        })
    }
}

/// Reads a file or a pipe that the operator has named. A device such as `/dev/zero` has no end.
pub(super) fn read_limited(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {} MiB; check the path", FILE_BYTES_MAX >> 20)));
    }
    Ok(bytes)
}

fn read(path: &Path) -> Result<File, ConfigError> {
    let bytes = read_limited(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    let text = decode_text(&bytes).map_err(|message| ConfigError::Syntax { path: path.to_owned(), message })?;
    parse(path, &text)
}

fn parse(path: &Path, text: &str) -> Result<File, ConfigError> {
    toml::from_str(text).map_err(|error| ConfigError::Syntax {
        path: path.to_owned(),
        message: {
            let line = error.span().map_or(0, |span| text.get(..span.start).unwrap_or_default().matches('\n').count());
            let hint = slips::dotted_label(&error, text, line + 1);
            format!("{}{hint}{}", error.to_string().trim_end(), mistyped_in_line(text, line + 1))
        },
    })
}

/// The text of a value, and its source.
struct Given {
    key: &'static str,
    /// Set if the value comes from the command line or the environment.
    flag: Option<&'static str>,
    text: Option<String>,
}

impl Given {
    fn new(key: &'static str, flag: &'static str, over: Option<String>, file: Option<String>) -> Self {
        Self { key, flag: over.is_some().then_some(flag), text: over.or(file) }
    }

    fn in_file(key: &'static str, text: Option<String>) -> Self {
        Self { key, flag: None, text }
    }

    fn checked<T, E: ToString>(self, check: impl FnOnce(&str) -> Result<T, E>) -> Result<Option<T>, ConfigError> {
        let Self { key, flag, text } = self;
        text.map(|text| {
            check(&text).map_err(|error| ConfigError::Value { key, flag, reason: error.to_string(), value: text })
        })
        .transpose()
    }

    fn parsed<T: FromStr<Err: ToString>>(self) -> Result<Option<T>, ConfigError> {
        self.checked(str::parse)
    }
}

fn history_mib(text: &str) -> Result<u64, String> {
    let number =
        text.strip_suffix("MiB").or((text == "0").then_some(text)).and_then(|number| number.trim().parse().ok());
    number.filter(|mib| *mib <= HISTORY_MIB_MAX).ok_or_else(|| format!("expected 1MiB to {HISTORY_MIB_MAX}MiB, or 0"))
}

/// Parses `forget_after`. Zero turns it off.
fn retention(text: &str) -> Result<Option<Duration>, String> {
    let time = humantime::parse_duration(text).map_err(|error| format!("{error}; expected for example 10m, or 0s"))?;
    Ok(Some(time).filter(|time| !time.is_zero()))
}

fn checked_labels<'a>(
    mut labels: BTreeMap<String, String>,
    more: impl Iterator<Item = &'a str>,
) -> Result<BTreeMap<String, String>, ConfigError> {
    for label in more {
        let pair = |text: &str| text.split_once('=').map(|(key, value)| (key.trim().to_owned(), value.to_owned()));
        let given = Given::new("labels", "--label", Some(label.to_owned()), None);
        labels.extend(given.checked(|text| pair(text).ok_or("expected KEY=VALUE"))?);
    }
    let details = Details { labels, ..Details::default() };
    match details.validate() {
        Ok(()) => Ok(details.labels),
        Err(error) => Err(value("labels", "", error)),
    }
}

fn checked_hostname(name: &str) -> Result<String, RecordError> {
    validate_hostname(name).map(|()| name.to_owned())
}

fn system_hostname() -> Result<String, ConfigError> {
    let name = nix::unistd::gethostname()
        .map_err(|error| value("hostname", "", format!("cannot read the system's host name: {error}")))?;
    let name = name.to_string_lossy();
    checked_hostname(&name).map_err(|error| value("hostname", &name, error))
}

/// The default services directory: `services.d` beside the configuration file.
fn services_dir(config: Option<&Path>) -> PathBuf {
    config.unwrap_or(Path::new(DEFAULT_CONFIG)).with_file_name("services.d")
}

/// Parses an address with port. The empty text means none.
fn optional_address(text: &str) -> Result<Option<SocketAddr>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|_| "expected an address with its port, such as 127.0.0.1:8600".to_owned())
}

/// Checks a DNS domain.
fn dns_domain(text: &str) -> Result<String, String> {
    let domain = text.trim_matches('.').to_lowercase();
    let is_label = |label: &str| {
        (1..=63).contains(&label.len()) && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    if domain.len() <= 100 && domain.split('.').all(is_label) {
        return Ok(domain);
    }
    Err("expected a domain of letters, digits and '-', such as gossip.internal".to_owned())
}

fn alt_domains(texts: Vec<String>) -> Result<Vec<String>, ConfigError> {
    let checked = |text| Given::in_file("dns.alt_domains", Some(text)).checked(dns_domain).transpose();
    texts.into_iter().filter_map(checked).collect()
}

/// Parses a grace time, rounded up to whole seconds.
fn restart_grace_s(text: &str) -> Result<u16, String> {
    let grace = humantime::parse_duration(text).map_err(|error| format!("{error}; expected for example 10s, or 0s"))?;
    let seconds = grace.as_secs() + u64::from(grace.subsec_nanos() > 0);
    let within = u16::try_from(seconds).ok().filter(|seconds| *seconds <= MAINTENANCE_S_MAX);
    within.ok_or_else(|| format!("expected at most {MAINTENANCE_S_MAX}s"))
}

fn socket_mode(text: &str) -> Result<u32, ConfigError> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o777);
    let mode = mode.ok_or_else(|| value("api.mode", text, "expected an octal mode such as \"0660\""))?;
    if mode & 0o002 != 0 {
        return Err(value("api.mode", text, "every user of this machine could write; use a group instead"));
    }
    Ok(mode)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn build(text: &str) -> Result<Settings, String> {
        let file: File = toml::from_str(text).map_err(|error| error.to_string())?;
        Settings::build(file, Overrides::default()).map_err(|error| error.to_string())
    }

    #[test]
    fn shipped_example_has_the_defaults() {
        let example = include_str!("../../deploy/gossipd.toml");
        // The example has every key, commented out, with its default.
        let uncommented: String = example
            .lines()
            .filter_map(|line| match line.strip_prefix('#') {
                None => Some(line),
                Some(rest) => (!rest.starts_with(' ') && !rest.is_empty()).then_some(rest),
            })
            .collect::<Vec<_>>()
            .join("\n");
        // Only the DNS server is on in the package, and off by default.
        let defaults = build("[dns]\nlisten = \"127.0.0.1:8600\"").unwrap();
        assert_eq!(build(example).unwrap(), defaults);
        assert_eq!(build(&uncommented).unwrap(), defaults);
        assert!(!example.contains("patient"), "earlier versions refuse that profile");
        for key in PROTOCOL_KEYS {
            assert!(uncommented.contains(&format!("\n{key} = ")), "{key} is missing in the example");
        }
    }

    #[test]
    fn profile_is_patient_unless_the_configuration_names_another() {
        let (patient, lan) = (Protocol::patient(), Protocol::lan());
        let suspect_timeout = Duration::from_secs(1);
        for (text, expected) in [
            ("", patient.clone()),
            ("profile = 'patient'", patient.clone()),
            ("profile = 'lan'", lan.clone()),
            ("protocol.fanout = 4", Protocol { fanout: 4, ..patient.clone() }),
            ("protocol.down_after_ms = 1000", Protocol { late_answer: suspect_timeout, ..patient.clone() }),
            ("protocol.suspect_timeout_ms = 1000", Protocol { suspect_timeout, ..patient }),
            ("profile = 'lan'\nprotocol.suspect_timeout_ms = 1000", Protocol { suspect_timeout, ..lan }),
        ] {
            assert_eq!(build(text).unwrap().protocol, expected, "{text}");
        }
    }

    #[test]
    fn override_wins_over_file() {
        let file: File = toml::from_str("port = 1\nprofile = \"wan\"\n[log]\nfilter = \"debug\"").unwrap();
        let overrides = Overrides { port: Some(2), ..Overrides::default() };
        let settings = Settings::build(file, overrides).unwrap();
        assert_eq!((settings.port, settings.log_filter.as_str()), (2, "debug"));
        assert_eq!(settings.protocol, Protocol::wan());
    }

    #[test]
    fn invalid_values_are_reported_with_their_key() {
        let cases = [
            ("porto = 1", "unknown field `porto`"),
            ("port = 70000", "70000"),
            ("profile = \"fast\"", "profile = \"fast\": expected patient, lan, wan or local"),
            ("listen_addr = \"10.0.0\"", "listen_addr = \"10.0.0\": \"10.0.0\" is neither an IP address nor"),
            ("hostname = \"a b\"", "hostname = \"a b\": \"a b\" is not a host name"),
            ("[labels]\n\"a b\" = \"x\"", "label key \"a b\" is refused"),
            ("restart_grace = \"soon\"", "restart_grace = \"soon\": "),
            ("restart_grace = \"2h\"", "restart_grace = \"2h\": expected at most 3600s"),
            ("[api]\nmode = \"0666\"", "api.mode = \"0666\": every user"),
            ("[api]\nmode = \"rw\"", "api.mode = \"rw\": expected an octal mode"),
            ("[log]\nfilter = \"gossipd=loud\"", "log.filter = \"gossipd=loud\""),
            (
                "[log]\nfilter = \"inf\"",
                "log.filter = \"inf\": \"inf\" is no directive; expected LEVEL or MODULE=LEVEL",
            ),
            ("data_path_addr = \"127.0.0.1:80\"", "data_path_addr = \"127.0.0.1:80\": \"127.0.0.1:80\" has a port"),
            ("[join]\nremotes = [\"a\"]", "join.token_file is missing: join.remotes and join.token_file go together"),
            ("[join]\ntoken_file = \"a\"", "join.remotes is missing: join.remotes and join.token_file go together"),
            (
                "[join]\nremotes = [\"a:0\"]\ntoken_file = \"a\"",
                "join.remotes = \"a:0\": \"a:0\" is not where a member could be asked; expected HOST[:PORT]",
            ),
            ("[history]\nsize = 16", "history.size = \"16\": expected 1MiB to 60MiB, or 0"),
            ("[dns]\nlisten = \"8600\"", "dns.listen = \"8600\": expected an address with its port"),
            ("[dns]\ndomain = \"a b\"", "dns.domain = \"a b\": expected a domain"),
            ("[dns]\nalt_domains = [\"consul\", \"\"]", "dns.alt_domains = \"\": expected a domain"),
            ("[protocol]\nfanout = 99", "protocol.fanout = \"99\": expected 1 to 16"),
            ("[protocol]\nprobe_rtt_ms = 900", "must be below probe_period_ms, which is 210"),
            ("[protocol]\nprobe_rtt_min_ms = 151", "must not be above probe_rtt_ms, which is 150"),
            ("[protocol]\nprobe_perido_ms = 900", "unknown field `probe_perido_ms`"),
        ];
        for (text, expected) in cases {
            let error = build(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn constants_that_fitted_the_former_profile_wan_are_valid() {
        let text = "profile = \"wan\"\n[protocol]\nprobe_rtt_min_ms = 300\nprobe_rtt_ms = 1500";
        let protocol = build(text).unwrap().protocol;
        assert!(protocol.probe_rtt_min <= protocol.probe_rtt && protocol.probe_rtt < protocol.probe_period);
    }

    #[test]
    fn restart_grace_is_rounded_up_to_seconds() {
        for (text, expected) in [("0s", 0), ("1ms", 1), ("10s", 10), ("1500ms", 2), ("1h", 3_600)] {
            assert_eq!(build(&format!("restart_grace = {text:?}")).unwrap().restart_grace_s, expected, "{text}");
        }
    }

    #[test]
    fn invalid_value_from_a_flag_is_reported_with_the_flag() {
        let error =
            |file: &str, overrides| Settings::build(toml::from_str(file).unwrap(), overrides).unwrap_err().to_string();
        let xml = Overrides { log_format: Some("xml".to_owned()), ..Overrides::default() };
        assert_eq!(error("", xml), "log.format (--log-format) = \"xml\": expected text or json");
        let name = Overrides { hostname: Some("a b".to_owned()), ..Overrides::default() };
        assert!(error("", name).starts_with("hostname (--hostname) = \"a b\": "));
        let other = Overrides { hostname: Some("a".to_owned()), ..Overrides::default() };
        assert!(error("[log]\nformat = \"xml\"", other).starts_with("log.format = \"xml\": "));
    }

    #[test]
    fn history_is_off_with_a_size_of_zero_with_or_without_quotes() {
        for text in ["history.size = 0", "history.size = '0'"] {
            assert_eq!(build(text).unwrap().history_bytes, 0, "{text}");
        }
    }

    #[test]
    fn commas_and_white_space_separate_seeds() {
        let seeds = vec!["a\r\nb\tc, d e\n".to_owned()];
        let overrides = Overrides { seeds, token_file: Some("token".into()), ..Overrides::default() };
        assert_eq!(Settings::build(File::default(), overrides).unwrap().join_remotes, ["a", "b", "c", "d", "e"]);
    }

    #[test]
    fn path_of_a_seed_may_contain_blanks() {
        let dir = tempfile::tempdir().unwrap();
        let existing = format!("file:{}/my  seeds", dir.path().display());
        fs::write(file_of(&existing).unwrap(), "").unwrap();
        for expected in [
            &[existing.as_str()][..],
            &["a", &existing, "b", "10.0.0.1:7946"],
            &["file:/not yet/there", "b"],
            &["file:/absent", "b", "file:/a b/c", "file:7946"],
        ] {
            for separator in [" ", ", ", "\n"] {
                let seeds = vec![expected.join(separator)];
                let overrides = Overrides { seeds, token_file: Some("token".into()), ..Overrides::default() };
                assert_eq!(Settings::build(File::default(), overrides).unwrap().join_remotes, expected);
            }
        }
    }

    #[test]
    fn lines_separate_labels_and_a_blank_stays_in_its_value_with_a_warning_if_it_is_doubtful() {
        for (given, expected, doubt) in [
            ("a=1\r\nb=2\tc=3, d=4,\n", "a=1|b=2|c=3|d=4", None),
            ("a=two words,b=x=y", "a=two words|b=x=y", None),
            ("rack=r7 zone=a", "rack=r7 zone=a", Some("separate labels with commas")),
            ("zone = a", "zone= a", Some("remove the blanks")),
            ("zone=a , rack=r7", "rack=r7|zone=a ", Some("remove the blanks")),
        ] {
            let overrides = Overrides { labels: vec![given.to_owned()], ..Overrides::default() };
            let doubts: Vec<_> = overrides.doubts().collect();
            assert!(
                doubts.len() == doubt.iter().len() && doubt.is_none_or(|text| doubts[0].contains(text)),
                "{doubts:?}"
            );
            let labels = Settings::build(File::default(), overrides).unwrap().labels;
            assert_eq!(Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}"))).join("|"), expected);
        }
    }
}
