//! The format of a scenario file, after a variant and its parameters were applied. The names of times contain the unit.
//!
//! Selectors are evaluated in `select`.

use std::collections::BTreeMap;

use gossipd::record::{Availability, Role};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use toml::Value;

use super::nodes::NodeFile;
use super::plan::{Costs, Disk, Mode, Profile};
use super::program::{Program, ServiceBounds, Target};

/// Selects hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selector {
    /// `"all"`, or the name of a group, of a region, or of a host.
    Name(String),
    /// The number of a host.
    Number(usize),
    /// All hosts that one of these selects.
    List(Vec<Self>),
    /// A rule.
    Rule(Rule),
}

impl<'de> Deserialize<'de> for Selector {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match Value::deserialize(deserializer)? {
            Value::String(name) => Ok(Self::Name(name)),
            Value::Integer(number) => {
                let number = usize::try_from(number);
                number.map(Self::Number).map_err(|_| D::Error::custom("numbers of hosts begin with 0"))
            }
            list @ Value::Array(_) => list.try_into().map(Self::List).map_err(D::Error::custom),
            rule @ Value::Table(_) => rule.try_into().map(Self::Rule).map_err(D::Error::custom),
            other => Err(D::Error::custom(format!("{other} selects no hosts: expected a name, or a list of names"))),
        }
    }
}

/// A rule that selects hosts.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Rule {
    /// From the first number up to, but not including, the second.
    Range((usize, usize)),
    /// This many random hosts.
    Sample(usize),
    /// This percentage of all hosts, at random, and at least one.
    Percent(usize),
    /// `"first"` or `"second"`.
    Half(String),
    /// 0, 1 or 2.
    Third(usize),
    /// All hosts of a region, by its number.
    Region(usize),
    /// A group, by its name.
    Label(String),
    /// All other hosts.
    Not(Box<Selector>),
    /// One host that has a task of this service of the program when the event begins.
    #[serde(rename = "with_task")]
    WithTask(String),
}

/// How nodes start.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Start {
    /// Time between two starts, in microseconds.
    pub stagger_us: u64,
    /// The number of hosts whose addresses all nodes know: the first ones.
    pub contacts: usize,
    /// All hosts except the late ones start together as a preformed cluster.
    pub warm: bool,
    /// The number of managers: the first hosts.
    pub managers: usize,
    /// Hosts attached to the first network before the run.
    pub attached: Option<Selector>,
    /// Hosts that start later, one after another.
    pub late: Option<Selector>,
    /// When the first late host starts, in milliseconds.
    pub late_ms: u64,
}

impl Default for Start {
    fn default() -> Self {
        Self { stagger_us: 1_000, contacts: 1, warm: false, managers: 1, attached: None, late: None, late_ms: 0 }
    }
}

/// Paths without faults.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NetworkFile {
    /// One-way delay between regions, in microseconds. Without `[[region]]` only.
    pub latency_us: Option<Vec<Vec<u64>>>,
    /// Variation of the delay, in percent.
    pub jitter_percent: u64,
    /// Loss, in parts per million.
    pub loss_ppm: u32,
}

impl Default for NetworkFile {
    fn default() -> Self {
        Self { latency_us: None, jitter_percent: 20, loss_ppm: 1_000 }
    }
}

/// An event: a fault, a spec change or a write of endpoints. Other fields than `kind`, `at_ms` and `hosts` depend on
/// the kind.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ScenarioEvent {
    /// The kind of event (`resolve`).
    pub kind: String,
    /// When, in milliseconds.
    pub at_ms: u64,
    /// The seed delays the event by up to this time, in milliseconds.
    #[serde(default)]
    pub vary_ms: u32,
    /// The process that it hits.
    #[serde(default)]
    pub target: Target,
    /// The crash also takes the files in `/run`, and the devices, addresses and routes of the program.
    #[serde(default)]
    pub clear: bool,
    /// How long the probe of the program may fail after the begin and after the end of this fault, in milliseconds.
    pub probe_ms: Option<u32>,
    /// How long, in milliseconds; none: until recovery.
    pub for_ms: Option<u64>,
    /// The hosts that it concerns. For a network fault the default is the smaller side, or both sides if they are
    /// equal. A cut of the link between regions concerns no host, if there is a further region.
    pub hosts: Option<Selector>,
    /// Time between one host and the next, in milliseconds. Each host has its own event then.
    pub each_ms: Option<u64>,
    /// Senders.
    pub from: Option<Selector>,
    /// Receivers.
    pub to: Option<Selector>,
    /// The other direction too.
    #[serde(default)]
    pub both: bool,
    /// Pairs of hosts.
    #[serde(default)]
    pub pairs: Vec<(usize, usize)>,
    /// Each host reaches only this many neighbours on either side of a ring.
    pub ring_reach: Option<usize>,
    /// UDP only.
    #[serde(default)]
    pub udp_only: bool,
    /// Duration of the on phase of a flapping fault, in milliseconds.
    pub on_ms: Option<u64>,
    /// Duration of the off phase, in milliseconds.
    pub off_ms: Option<u64>,
    /// A probability, in parts per million.
    #[serde(default)]
    pub ppm: u32,
    /// Probability to enter the bad state of a burst, in parts per million.
    #[serde(default)]
    pub enter_ppm: u32,
    /// Probability to leave it, in parts per million.
    #[serde(default)]
    pub leave_ppm: u32,
    /// Additional delay, in microseconds.
    #[serde(default)]
    pub delay_us: u64,
    /// Random part of the delay, in microseconds.
    #[serde(default)]
    pub jitter_us: u64,
    /// Time for each input, in microseconds.
    #[serde(default)]
    pub service_us: u64,
    /// Time between two writes or packets, in microseconds.
    #[serde(default)]
    pub every_us: u64,
    /// Bytes, or bytes per second.
    #[serde(default)]
    pub bytes: u64,
    /// The rate of a link.
    #[serde(default)]
    pub kilobits_per_s: u64,
    /// The length of its queue, in milliseconds. Default: 300.
    pub queue_ms: Option<u64>,
    /// A download keeps that queue full.
    #[serde(default)]
    pub download: bool,
    /// Step of a clock, in milliseconds.
    #[serde(default)]
    pub step_ms: i64,
    /// Drift of a clock, in parts per million.
    #[serde(default)]
    pub drift_ppm: i64,
    /// What a restarted node finds on its disk.
    #[serde(default)]
    pub disk: Disk,
    /// It restarts at a new address.
    #[serde(default)]
    pub new_address: bool,
    /// The service that crashes.
    pub service: Option<String>,
    /// It announces a maintenance window of this many seconds.
    pub announce_s: Option<u16>,
    /// The hosts whose operators set a spec, each for itself; the first host by default.
    pub by: Option<Selector>,
    /// The spec: an availability,
    pub availability: Option<Availability>,
    /// a role,
    pub role: Option<Role>,
    /// a label as `key=value` (`key` alone deletes it),
    pub label: Option<String>,
    /// or the removal of the nodes.
    #[serde(default)]
    pub remove: bool,
    /// The reason for a spec change.
    pub reason: Option<String>,
    /// The signer waits until all members have the spec.
    #[serde(default)]
    pub wait_for_acks: bool,
    /// The network of a write, from 1.
    pub network: Option<u8>,
    /// The number of endpoints that one write changes.
    pub count: Option<u32>,
    /// The number of endpoints that an owner can have.
    pub slots: Option<u32>,
    /// The percentage of changes that are deletions.
    #[serde(default)]
    pub gone_percent: u32,
}

/// Which endpoints clients use first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Prefer {
    /// Those in their own region.
    Region,
    /// Those in their own zone, then those in their region.
    Zone,
}

/// A region with a name.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RegionFile {
    /// The name. The hosts are called `NAME-1`, `NAME-2`, ….
    pub name: String,
    /// The number of hosts, beside those of `[[node]]`.
    #[serde(default)]
    pub nodes: usize,
    /// The number of zones. They are called `NAME-a`, `NAME-b`, …, and hosts are assigned to them in turn.
    #[serde(default = "one")]
    pub zones: u32,
    /// The number of managers: the first hosts. Default: 1 in the first region, and 0 in all others.
    pub managers: Option<usize>,
    /// The number of endpoints without a name on each of these hosts. Default: 1, or 0 in a file with `[[service]]`.
    pub endpoints: Option<u32>,
    /// Round-trip times to other regions, in milliseconds. Default: 30.
    #[serde(default)]
    pub rtt_ms: BTreeMap<String, u64>,
}

const fn one() -> u32 {
    1
}

impl RegionFile {
    /// A region that only nodes name.
    pub(super) const fn implied(name: String) -> Self {
        Self { name, nodes: 0, zones: 1, managers: None, endpoints: None, rtt_ms: BTreeMap::new() }
    }
}

/// A `[[service]]`: endpoints of one service with the same settings. Several entries may have one name.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceFile {
    /// The name that clients ask for.
    pub name: String,
    /// The nodes on which it runs.
    pub hosts: Selector,
    /// The number of endpoints on each of them.
    #[serde(default = "one")]
    pub endpoints: u32,
    /// Further names of these endpoints: `TAG.NAME`.
    #[serde(default)]
    pub tags: Vec<String>,
    /// The share of the traffic of each endpoint. Default: 1.
    pub weight: Option<u16>,
    /// Which clients they serve first: `node`, `zone` or `region`. Default: as the file prefers.
    pub prefer: Option<String>,
    /// While fewer endpoints are near, the next nearest ones take traffic, too.
    pub prefer_min: Option<u16>,
    /// The service fails all requests while it has fewer nodes.
    pub min_usable: Option<u16>,
    /// From the boot of a machine until the service answers, in milliseconds.
    pub start_ms: Option<u32>,
    /// It has no check, and its daemon watches its port.
    #[serde(default)]
    pub watch: bool,
    /// Time between two health checks, in milliseconds. 0: it has no check.
    pub check_interval_ms: Option<u32>,
    /// Failed checks in a row that make an endpoint unhealthy.
    pub check_fall: Option<u32>,
    /// Passed checks in a row that enable it again.
    pub check_rise: Option<u32>,
    /// The services agent runs it, and could start it elsewhere.
    #[serde(default)]
    pub container: bool,
}

/// `[expect.service.NAME]` in a file with `[[service]]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OutageBounds {
    /// How long it is down, in milliseconds.
    pub down_ms: Option<Range>,
    /// How long any request fails, in milliseconds.
    pub disturbed_ms: Option<Range>,
    /// The lowest share of successful requests in a region, in parts per million.
    pub lowest_ppm: Option<Range>,
}

/// Local watchers of the event stream, one on each host.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WatcherFile {
    /// The hosts.
    pub on: Selector,
    /// When they start, in milliseconds.
    #[serde(default)]
    pub at_ms: u64,
    /// Time between two polls, in milliseconds.
    pub every_ms: u64,
    /// Bytes read per poll; none: unlimited.
    pub bytes: Option<u32>,
    /// They do not poll between these times, in milliseconds.
    pub stalls_ms: Option<(u64, u64)>,
    /// Each loses its connection after this many polls.
    pub drops_every: Option<u64>,
}

/// An additional host.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Extra {
    /// When its node starts, in milliseconds.
    pub at_ms: u64,
    /// It has a copy of the disk of this host.
    pub clone_of: Option<Selector>,
    /// It has the address of this host.
    pub address_of: Option<Selector>,
}

/// The end of the faults.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RecoveryFile {
    /// When, in milliseconds; none: when the last fault with a duration has ended.
    pub at_ms: Option<u64>,
    /// Time limit for agreement, in milliseconds. Default: 5,000, or more if the timeouts need it.
    pub within_ms: Option<u64>,
    /// Which nodes must agree.
    pub mode: Mode,
    /// With `mode = "core"`: the healthy hosts; none: all hosts without a fault.
    pub core: Option<Selector>,
}

impl Default for RecoveryFile {
    fn default() -> Self {
        Self { at_ms: None, within_ms: None, mode: Mode::Heal, core: None }
    }
}

/// A bound. A number alone is the maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Range {
    /// Minimum.
    pub at_least: Option<u64>,
    /// Maximum.
    pub at_most: Option<u64>,
}

impl<'de> Deserialize<'de> for Range {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Both {
            at_least: Option<u64>,
            at_most: Option<u64>,
        }
        match Value::deserialize(deserializer)? {
            both @ Value::Table(_) => {
                let Both { at_least, at_most } = both.try_into().map_err(D::Error::custom)?;
                Ok(Self { at_least, at_most })
            }
            Value::Integer(most) if most >= 0 => Ok(Self { at_least: None, at_most: u64::try_from(most).ok() }),
            other => {
                Err(D::Error::custom(format!("{other} is no bound: expected a whole number, or {{ at_least = … }}")))
            }
        }
    }
}

/// A bound over all runs of a sweep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SweepRange {
    /// Maximum of the median.
    pub median: Option<u64>,
    /// Maximum of any run.
    pub max: Option<u64>,
}

/// The history size of the daemon.
const fn history() -> usize {
    16_384
}

/// A scenario.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct File {
    /// The number, such as `S10`. Scenarios of the catalogue only.
    #[serde(default)]
    pub number: String,
    /// The name. Scenarios of the catalogue only.
    #[serde(default)]
    pub name: String,
    /// One sentence about the purpose.
    #[serde(default)]
    pub about: String,
    /// The generator: `hunt` or `exhaustive-partitions`. With several `nodes`, each seed of a hunt is a full run of that size.
    pub generate: Option<String>,
    /// Regions with names.
    #[serde(default)]
    pub region: Vec<RegionFile>,
    /// Nodes with names.
    #[serde(default)]
    pub node: Vec<NodeFile>,
    /// Services with names.
    #[serde(default)]
    pub service: Vec<ServiceFile>,
    /// The number of nodes. Without `[[region]]` only.
    #[serde(default)]
    pub nodes: usize,
    /// The length of the run, in seconds. Default: until the nodes must agree after the last event.
    pub seconds: Option<u64>,
    /// Figures of traffic and status changes count from here, in seconds.
    #[serde(default)]
    pub measure_from_s: u64,
    /// When to record the status matrix, in seconds.
    #[serde(default)]
    pub matrices_s: Vec<u64>,
    /// Clients use endpoints of their own `region` or `zone` first. With `[[region]]` only.
    pub prefer: Option<Prefer>,
    /// The constants of the nodes, as in the daemon's configuration. Default: `lan`.
    pub profile: Option<Profile>,
    /// How long a suspect may be silent, as `down_after_ms` in the daemon's configuration. Default: as in the profile.
    pub down_after_ms: Option<u32>,
    /// The window that a daemon announces before a reboot, as `restart_grace` in its configuration. Default: 10.
    pub restart_grace_s: Option<u16>,
    /// How nodes start.
    #[serde(default)]
    pub start: Start,
    /// Paths without faults.
    #[serde(default)]
    pub network: NetworkFile,
    /// Work and bytes take time.
    pub costs: Option<Costs>,
    /// Groups of hosts. The name of a group seeds its random choices.
    #[serde(default)]
    pub groups: BTreeMap<String, Selector>,
    /// Events.
    #[serde(default)]
    pub event: Vec<ScenarioEvent>,
    /// Local watchers.
    #[serde(default)]
    pub watcher: Vec<WatcherFile>,
    /// The number of changes that a node keeps for watchers.
    #[serde(default = "history")]
    pub history: usize,
    /// Additional hosts.
    #[serde(default)]
    pub extra: Vec<Extra>,
    /// The end of the faults.
    #[serde(default)]
    pub recovery: RecoveryFile,
    /// Optional checks that apply.
    #[serde(default)]
    pub checks: Vec<String>,
    /// A program of the user on each host.
    pub program: Option<Program>,
    /// `[expect.service]` for the tasks of a program, which is read apart from the figures.
    #[serde(skip)]
    pub services: BTreeMap<String, ServiceBounds>,
    /// The same section for the services of `[[service]]`.
    #[serde(skip)]
    pub outages: BTreeMap<String, OutageBounds>,
    /// Bounds on figures.
    #[serde(default)]
    pub expect: BTreeMap<String, Range>,
    /// Bounds on figures over all runs of a sweep.
    #[serde(default)]
    pub expect_sweep: BTreeMap<String, SweepRange>,
}
