//! A plan: all inputs of a run. With the same build, equal plans give equal runs, bit for bit.
//!
//! `resolve` makes a plan from a scenario and a seed; `run` carries it out.

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::time::Duration;

use gossipd::node::Config;
use gossipd::record::near::{PREFER_LABEL, Preference};
use gossipd::record::spec::{SpecValue, TokenLimits};
use gossipd::record::{Availability, Role};
use serde::{Deserialize, Serialize};

use super::hunt::parts::{Call, Hunt};
use super::instances::Instance;
use super::nodes::Location;
use super::program::ProgramPlan;
use super::service_workload::ServicesPlan;
use super::watch_workload::WatcherPlan;
use super::write_workload::WriteLoad;
use crate::results::outcome::{FaultLane, Protocol, Region, names};

/// One million, the whole in parts per million.
pub const PPM: u32 = 1_000_000;

/// Ids reserved for the faults of one event of a file.
pub const IDS_PER_EVENT: u64 = 100_000;

/// So long after the announcement of a shutdown, systemd stops the services and the daemon (`gossipd-shutdown.service`).
pub const REBOOT_STOP_US: u64 = 2_000_000;
/// So long after that announcement, the machine is off.
pub const REBOOT_OFF_US: u64 = 3_000_000;

/// A set of constants for the nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Profile {
    /// The default of the daemon: up to 3 s of silence have no node declared down.
    Patient,
    /// A silent node is down within a second. Files without a profile were written for it.
    #[default]
    Lan,
    /// The same, with more patience.
    Wan,
    /// One machine.
    Local,
}

impl Profile {
    /// The constants.
    pub const fn config(self) -> Config {
        match self {
            Self::Patient => Config::patient(),
            Self::Lan => Config::lan(),
            Self::Wan => Config::wan(),
            Self::Local => Config::local(),
        }
    }

    /// Its name in files.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Patient => "patient",
            Self::Lan => "lan",
            Self::Wan => "wan",
            Self::Local => "local",
        }
    }
}

/// Paths without faults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Network {
    /// One-way delay in microseconds: a row for each sender's region, a column for each receiver's.
    pub latency_us: Vec<Vec<u64>>,
    /// Variation of the delay of each packet, in percent. So datagrams can overtake each other.
    pub jitter_percent: u64,
    /// Loss of datagrams and TCP segments, independent for each packet, in parts per million.
    pub loss_ppm: u32,
}

impl Network {
    /// A private network within one data centre: round trips of 0.5 ms ± 20 %, no loss.
    pub fn lan() -> Self {
        Self { latency_us: vec![vec![250]], jitter_percent: 20, loss_ppm: 0 }
    }
}

impl Default for Network {
    fn default() -> Self {
        Self::lan()
    }
}

/// Work and bytes take time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Costs {
    /// The uplink of each host.
    pub megabits_per_s: NonZeroU64,
}

impl Default for Costs {
    fn default() -> Self {
        Self { megabits_per_s: NonZeroU64::MIN.saturating_add(999) }
    }
}

/// One host. All fields are optional in a file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HostPlan {
    /// Its name, if the regions have names.
    #[serde(skip_serializing_if = "is_default")]
    pub name: String,
    /// When its node starts.
    pub start_us: u64,
    /// Hosts whose addresses it knows.
    pub contacts: Vec<usize>,
    /// Its region, from 0.
    #[serde(skip_serializing_if = "is_default")]
    pub region: usize,
    /// Its zone in that region, from 0.
    #[serde(skip_serializing_if = "is_default")]
    pub zone: usize,
    /// It starts with a copy of this host's disk: two nodes run with one id.
    #[serde(skip_serializing_if = "is_default")]
    pub clone_of: Option<usize>,
    /// It has the former address of this host.
    #[serde(skip_serializing_if = "is_default")]
    pub address_of: Option<usize>,
    /// It starts at time 0 together with all other warm hosts, which know each other already (a preformed cluster).
    #[serde(skip_serializing_if = "is_default")]
    pub warm: bool,
    /// It is a manager. The first host always is one.
    #[serde(skip_serializing_if = "is_default")]
    pub manager: bool,
    /// It is attached to the first network before the run.
    #[serde(skip_serializing_if = "is_default")]
    pub attached: bool,
    /// The labels of a `[[node]]`; none: they follow from `region` and `zone`.
    #[serde(skip_serializing_if = "is_default")]
    pub location: Option<Location>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// What a node finds on its disk when it starts again.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Disk {
    /// Everything: id, generation, peers.
    #[default]
    Intact,
    /// Id and generation, but no peers except the configured contacts.
    NoPeers,
    /// Id and an old generation.
    OldGeneration,
    /// Everything except its own endpoint tables.
    NoTables,
    /// Nothing: it becomes a new node.
    Wiped,
    /// Its last backup: that of a call in a hunt, or the state that it deleted when it learned that it was removed.
    Restored,
}

/// The packets that a fault affects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Path {
    /// Senders.
    #[serde(skip_serializing_if = "is_default")]
    pub from: Vec<usize>,
    /// Receivers.
    #[serde(skip_serializing_if = "is_default")]
    pub to: Vec<usize>,
    /// The other direction too.
    #[serde(skip_serializing_if = "is_default")]
    pub both: bool,
    /// Pairs of hosts, each in both directions, instead of `from` and `to`.
    #[serde(skip_serializing_if = "is_default")]
    pub pairs: Vec<(usize, usize)>,
    /// UDP only.
    #[serde(skip_serializing_if = "is_default")]
    pub udp_only: bool,
}

impl Path {
    /// Whether it affects packets from one host to another.
    pub fn affects(&self, from: usize, to: usize) -> bool {
        let way = |from, to| self.from.contains(&from) && self.to.contains(&to) || self.pairs.contains(&(from, to));
        way(from, to) || (self.both || !self.pairs.is_empty()) && way(to, from)
    }
}

/// The effect of a network fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Effect {
    /// All packets are dropped, also those under way.
    Cut,
    /// The same, and the sender's kernel refuses each connection at once, as with a `blackhole` route.
    NoRoute,
    /// Independent loss.
    Loss {
        /// Parts per million.
        ppm: u32,
    },
    /// Loss in bursts (Gilbert-Elliott model), with a state for each direction of each pair.
    Burst {
        /// Probability to enter the bad state, for each packet, in parts per million.
        enter_ppm: u32,
        /// Probability to leave the bad state, for each packet, in parts per million.
        leave_ppm: u32,
        /// Loss in the bad state, in parts per million.
        bad_ppm: u32,
    },
    /// Additional delay.
    Delay {
        /// Constant part, in microseconds.
        delay_us: u64,
        /// Upper limit of the random part, in microseconds.
        jitter_us: u64,
    },
    /// Some datagrams are delayed, and others overtake them.
    Reorder {
        /// Parts per million.
        ppm: u32,
        /// The delay, in microseconds.
        delay_us: u64,
    },
    /// Some datagrams arrive twice.
    Duplicate {
        /// Parts per million.
        ppm: u32,
    },
    /// One bit of some datagrams is flipped.
    Corrupt {
        /// Parts per million.
        ppm: u32,
    },
    /// Some datagrams are truncated.
    Truncate {
        /// Parts per million.
        ppm: u32,
    },
    /// An earlier datagram arrives again before some datagrams.
    Replay {
        /// Parts per million.
        ppm: u32,
    },
    /// Datagrams above a size are dropped.
    Mtu {
        /// Largest UDP payload that passes.
        bytes: usize,
    },
}

impl Effect {
    /// Whether no packet passes.
    pub const fn is_cut(self) -> bool {
        matches!(self, Self::Cut | Self::NoRoute)
    }
}

/// The link of a host, as `tc tbf` shapes it in each direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// Its rate.
    pub kilobits_per_s: NonZeroU64,
    /// The longest wait in its queue, in microseconds. Further packets are dropped.
    pub queue_us: u64,
    /// A download keeps the queue towards the host full.
    pub download: bool,
}

/// Why a disk takes no writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DiskTrouble {
    /// Writes fail.
    Full,
    /// Writes wait.
    Stalled,
}

/// The kind of a fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum What {
    /// The process is killed; its host refuses connections. It restarts when the fault ends.
    Kill {
        /// What it finds on its disk then.
        disk: Disk,
        /// It restarts at a new address.
        new_address: bool,
        /// Before, it announces a maintenance window of this many seconds.
        announce_s: Option<u16>,
    },
    /// The host loses power. It is back when the fault ends.
    Crash {
        /// What its node finds on its disk then.
        disk: Disk,
        /// It restarts at a new address.
        new_address: bool,
    },
    /// The machine announces its shutdown, stops its services and its daemon, and goes off. It boots when the fault ends.
    Reboot,
    /// The instances of a named service end. They answer again when the fault ends.
    CrashService {
        /// Its name.
        service: String,
    },
    /// The process is stopped (SIGSTOP); its kernel continues.
    Pause,
    /// The whole machine stands still, as in a live migration. Its kernel answers no packet.
    Freeze,
    /// The link of the host has a rate and a queue.
    Link(Link),
    /// The disk takes no writes.
    Disk {
        /// Why.
        trouble: DiskTrouble,
    },
    /// The process needs a minimum time for each input.
    Slow {
        /// Microseconds.
        service_us: u64,
    },
    /// The receive buffer is small.
    Starve {
        /// Bytes.
        buffer_bytes: usize,
    },
    /// The bandwidth of outgoing datagrams is limited.
    Throttle {
        /// Bytes a second.
        bytes_per_s: u64,
    },
    /// The process cannot open connections, as it has no file descriptor left.
    NoDescriptors,
    /// The wall clock steps and drifts until the fault ends.
    Clock {
        /// Step, in milliseconds.
        step_ms: i64,
        /// Drift, in parts per million.
        drift_ppm: i64,
    },
    /// The node leaves.
    Leave,
    /// The address of the host changes while its node runs.
    ChangeAddress,
    /// The network between hosts is disturbed.
    Net {
        /// The packets affected.
        path: Path,
        /// The effect.
        effect: Effect,
    },
    /// Packets arrive that no member sent: random bytes, datagrams of another cluster, replayed ones.
    HostilePackets {
        /// Time between two packets, in microseconds.
        every_us: u64,
    },
    /// A member sends specs that must be refused.
    ForgedSpecs {
        /// Time between two specs, in microseconds.
        every_us: u64,
    },
    /// A member makes false claims about others. Its `hosts` are the liars.
    Lies {
        /// Time between two claims, in microseconds.
        every_us: u64,
    },
}

impl What {
    /// Whether the process ends.
    pub const fn ends_process(&self) -> bool {
        matches!(self, Self::Kill { .. } | Self::Crash { .. } | Self::Reboot | Self::Leave)
    }

    /// Its name in reports.
    pub const fn word(&self) -> &'static str {
        match self {
            Self::Kill { announce_s: Some(_), .. } => "restart-announced",
            Self::Kill { .. } => "kill",
            Self::Crash { .. } => "crash",
            Self::Reboot => "reboot",
            Self::CrashService { .. } => "crash-service",
            Self::Pause => "pause",
            Self::Freeze => "freeze",
            Self::Link(_) => "link",
            Self::Disk { trouble: DiskTrouble::Full } => "full-disk",
            Self::Disk { trouble: DiskTrouble::Stalled } => "stalled-disk",
            Self::Slow { .. } => "slow",
            Self::Starve { .. } => "starve",
            Self::Throttle { .. } => "throttle",
            Self::NoDescriptors => "no-descriptors",
            Self::Clock { .. } => "clock",
            Self::Leave => "leave",
            Self::ChangeAddress => "change-address",
            Self::HostilePackets { .. } => "hostile-packets",
            Self::ForgedSpecs { .. } => "forged-specs",
            Self::Lies { .. } => "lies",
            Self::Net { effect, .. } => match effect {
                Effect::Cut => "cut",
                Effect::NoRoute => "no-route",
                Effect::Loss { .. } => "loss",
                Effect::Burst { .. } => "burst",
                Effect::Delay { .. } => "delay",
                Effect::Reorder { .. } => "reorder",
                Effect::Duplicate { .. } => "duplicate",
                Effect::Corrupt { .. } => "corrupt",
                Effect::Truncate { .. } => "truncate",
                Effect::Replay { .. } => "replay",
                Effect::Mtu { .. } => "mtu",
            },
        }
    }
}

/// A fault that is on and off in turn, beginning with on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flap {
    /// Microseconds.
    pub on_us: u64,
    /// Microseconds.
    pub off_us: u64,
}

/// One fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fault {
    /// Its id. It selects the random stream, and stays the same when other faults are removed.
    pub id: u64,
    /// When it begins.
    pub at_us: u64,
    /// When it ends; none: it lasts until recovery.
    pub until_us: Option<u64>,
    /// The hosts that it affects. With a network fault: the hosts that do not count as healthy; none for a link between regions.
    pub hosts: Vec<usize>,
    /// It is on and off in turn.
    pub flap: Option<Flap>,
    /// What it is.
    pub what: What,
}

/// A spec that an operator sets for a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum SpecSetting {
    /// Availability.
    Availability {
        /// The new value.
        to: Availability,
    },
    /// Role.
    Role {
        /// The new value.
        to: Role,
    },
    /// Label.
    Label {
        /// Its key.
        key: String,
        /// Its value; none: the label is deleted.
        value: Option<String>,
    },
    /// The node is removed from the cluster.
    Remove,
    /// A register of the cluster.
    Register {
        /// Its name.
        name: String,
        /// Its value; none: the register is deleted.
        value: Option<String>,
    },
    /// A join token of the cluster.
    Token {
        /// The role of the nodes that join with it.
        role: Role,
        /// How often it may be used.
        uses: u32,
    },
}

impl SpecSetting {
    /// The value of the spec entry.
    pub fn value(&self) -> SpecValue {
        match self {
            Self::Availability { to } => SpecValue::Availability(*to),
            Self::Role { to } => SpecValue::Role(*to),
            Self::Label { key, value } => SpecValue::Label(key.clone(), value.clone()),
            Self::Remove => SpecValue::Removed,
            Self::Register { name, value } => SpecValue::Register(name.clone(), value.clone()),
            Self::Token { role, uses } => SpecValue::Token(
                *role,
                TokenLimits { secret_digest: Some([0; 32]), expires_at_ms: None, max_uses: Some(*uses) },
            ),
        }
    }

    /// Whether it is a setting of the cluster, and not of nodes.
    pub const fn is_of_cluster(&self) -> bool {
        matches!(self, Self::Register { .. } | Self::Token { .. })
    }

    /// Its name in reports.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Availability { to } => to.word(),
            Self::Role { to: Role::Manager } => "promote",
            Self::Role { to: Role::Worker } => "demote",
            Self::Label { .. } => "label",
            Self::Remove => "remove",
            Self::Register { .. } => "register",
            Self::Token { .. } => "token",
        }
    }
}

/// An operator changes specs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperatorAction {
    /// When.
    pub at_us: u64,
    /// The hosts whose operators do this, each for itself. None: the first manager that runs.
    pub by: Vec<usize>,
    /// The nodes that it concerns.
    pub subjects: Vec<usize>,
    /// A reason, as free text.
    #[serde(default, skip_serializing_if = "is_default")]
    pub reason: Option<String>,
    /// The signer waits until all members have the specs.
    #[serde(default, skip_serializing_if = "is_default")]
    pub wait_for_acks: bool,
    /// The spec.
    pub setting: SpecSetting,
}

/// What must hold after recovery.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// All faults end, and all running nodes agree.
    #[default]
    Heal,
    /// Faults between healthy hosts end, the others stay. The healthy nodes agree about each other.
    Core,
}

/// The end of the faults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// When.
    pub at_us: u64,
    /// Time limit for agreement.
    pub within_us: u64,
    /// Which nodes must agree.
    pub mode: Mode,
    /// With [`Mode::Core`]: the healthy hosts.
    pub core: Vec<usize>,
}

/// A bound on a figure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bound {
    /// The name of the figure (table in `results::metrics`).
    pub name: String,
    /// Minimum.
    pub at_least: Option<u64>,
    /// Maximum.
    pub at_most: Option<u64>,
}

impl Bound {
    /// Whether it can be violated. Otherwise it only names a figure that sweeps summarise.
    pub const fn has_limit(&self) -> bool {
        self.at_least.is_some() || self.at_most.is_some()
    }
}

/// A complete plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// Number, variant and name of the scenario.
    pub scenario: String,
    /// One sentence about the purpose.
    pub about: String,
    /// Seeds all random streams.
    pub seed: u64,
    /// Length, in virtual microseconds.
    pub span_us: u64,
    /// Figures of traffic and status changes count from here, in virtual microseconds.
    pub measure_from_us: u64,
    /// What runs on every host.
    #[serde(default, skip_serializing_if = "is_default")]
    pub protocol: Protocol,
    /// The constants of all nodes.
    pub profile: Profile,
    /// The file of a user names no profile.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_profile_assumed: bool,
    /// `down_after_ms` of all nodes; none: that of the profile.
    #[serde(default, skip_serializing_if = "is_default")]
    pub down_after_ms: Option<u32>,
    /// `restart_grace` of all nodes; none: the default.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restart_grace_s: Option<u16>,
    /// `forget_after` of all nodes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub forget_after_us: Option<u64>,
    /// Faults without any effect are allowed: they were generated at random, or a user's file has them.
    #[serde(default)]
    pub idle_faults: bool,
    /// Optional checks that apply.
    pub checks: Vec<String>,
    /// When to record the status matrix.
    pub matrices_us: Vec<u64>,
    /// The names of the regions, if they have any.
    #[serde(default, skip_serializing_if = "is_default")]
    pub regions: Vec<String>,
    /// Clients use endpoints of their own region first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub prefers_region: bool,
    /// Clients use endpoints of their own zone first, then those of their region.
    #[serde(default, skip_serializing_if = "is_default")]
    pub prefers_zone: bool,
    /// Paths without faults.
    pub network: Network,
    /// None: work and bytes take no time.
    #[serde(default, skip_serializing_if = "is_default")]
    pub costs: Option<Costs>,
    /// The end of the faults.
    pub recovery: Recovery,
    /// Bounds on figures.
    pub bounds: Vec<Bound>,
    /// Faults.
    pub faults: Vec<Fault>,
    /// Spec changes by operators.
    #[serde(default, skip_serializing_if = "is_default")]
    pub operator_actions: Vec<OperatorAction>,
    /// Writes of endpoints.
    #[serde(default, skip_serializing_if = "is_default")]
    pub write_loads: Vec<WriteLoad>,
    /// The instances of the named services.
    #[serde(default, skip_serializing_if = "is_default")]
    pub instances: Vec<Instance>,
    /// Services with checks and leases on all hosts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub services: Option<ServicesPlan>,
    /// Local watchers of the event stream.
    #[serde(default, skip_serializing_if = "is_default")]
    pub watchers: Vec<WatcherPlan>,
    /// The number of changes that a node keeps for watchers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub history: usize,
    /// A program of the user on each host.
    #[serde(default, skip_serializing_if = "is_default")]
    pub program: Option<ProgramPlan>,
    /// What only a hunt has.
    #[serde(default, skip_serializing_if = "is_default")]
    pub hunt: Option<Hunt>,
    /// Hosts.
    pub hosts: Vec<HostPlan>,
}

impl Plan {
    /// The configuration of all nodes.
    pub fn config(&self) -> Config {
        let profile = self.profile.config();
        let late_answer = self.down_after_ms.map_or(profile.late_answer, |ms| Duration::from_millis(ms.into()));
        let restart_grace = self.restart_grace_s.map_or(profile.restart_grace, |s| Duration::from_secs(s.into()));
        let config = Config {
            late_answer,
            restart_grace,
            forget_after: self.forget_after_us.map(Duration::from_micros),
            ..profile
        };
        self.hunt.as_ref().map(|hunt| hunt.constants).unwrap_or_default().over(config)
    }

    /// The plan, for a run in virtual time.
    ///
    /// # Errors
    /// It has a program.
    pub fn simulated(self) -> Result<Self, String> {
        if self.program.is_none() {
            return Ok(self);
        }
        Err(format!(
            "{0} has a [program], which runs only beside real daemons: gossip-sim run {0} --real --allow-program",
            self.scenario
        ))
    }

    /// Which endpoints clients use first.
    pub fn preference(&self) -> Option<Preference> {
        self.prefers_zone.then_some(Preference::Zone).or(self.prefers_region.then_some(Preference::Region))
    }

    /// The same as labels of an endpoint.
    pub fn preference_labels(&self) -> BTreeMap<String, String> {
        self.preference().map(|wanted| (PREFER_LABEL.to_owned(), wanted.word().to_owned())).into_iter().collect()
    }

    /// The labels that say where a host is.
    pub fn location(&self, host: usize) -> Location {
        let Some(HostPlan { location, region, zone, .. }) = self.hosts.get(host) else { return Location::default() };
        location.clone().unwrap_or_else(|| {
            let region = self.regions.get(*region).cloned();
            let zone = region.as_ref().zip(('a'..='z').nth(*zone)).map(|(region, zone)| format!("{region}-{zone}"));
            Location { region, zone }
        })
    }

    /// Whether a fault hits the user's program instead of the daemon.
    pub fn hits_program(&self, fault: &Fault) -> bool {
        self.program.as_ref().is_some_and(|program| program.faults.contains(&fault.id))
    }

    /// The plan as TOML.
    ///
    /// # Errors
    /// A number is too large for TOML.
    pub fn to_toml(&self) -> Result<String, toml::ser::Error> {
        toml::to_string(self)
    }

    /// Reads a plan from TOML.
    ///
    /// # Errors
    /// The text is no valid plan.
    pub fn from_toml(text: &str) -> Result<Self, String> {
        let plan: Self = toml::from_str(text).map_err(|error| error.to_string())?;
        plan.check()?;
        Ok(plan)
    }

    /// The regions with their hosts, if they have names.
    pub fn named_regions(&self) -> Vec<Region> {
        let hosts = |region: usize| {
            let all = self.hosts.iter().enumerate().filter(move |(_, host)| host.region == region);
            all.map(|(n, host)| (n, host.name.clone())).collect()
        };
        self.regions.iter().enumerate().map(|(n, name)| Region { name: name.clone(), hosts: hosts(n) }).collect()
    }

    /// The calls of a hunt.
    pub fn calls(&self) -> impl Iterator<Item = &Call> {
        self.hunt.iter().flat_map(|hunt| &hunt.calls)
    }

    /// A lane for each fault, then for each operator action, then for each write and each call, without times and hits.
    pub fn lanes(&self) -> Vec<FaultLane> {
        let regions = self.named_regions();
        let lane = |kind: &str, hosts: &[usize], target| {
            let (kind, hosts) = (kind.to_owned(), hosts.to_vec());
            FaultLane { kind, hosts, target, from_us: 0, to_us: None, hits: 0, refused: 0 }
        };
        let of_hosts = |kind: &str, hosts: &[usize]| lane(kind, hosts, names(&regions, hosts));
        let faults = self.faults.iter();
        let faults = faults.map(|fault| lane(fault.what.word(), &fault.hosts, self.target(fault, &regions)));
        let actions = self.operator_actions.iter().map(|action| of_hosts(action.setting.word(), &action.subjects));
        let writes = self.write_loads.iter().map(|load| of_hosts(load.what.word(), &load.by));
        let calls = self.calls().map(|call| of_hosts(call.what.word(), &[call.host]));
        faults.chain(actions).chain(writes).chain(calls).collect()
    }

    /// The lanes of a report, made from [`Self::lanes`]. The first endpoints of nodes are no event. With named regions,
    /// the lanes are in the order of their times.
    pub fn shown(&self, lanes: impl Iterator<Item = FaultLane>) -> Vec<FaultLane> {
        let before_writes = self.faults.len() + self.operator_actions.len();
        let is_initial = |n: usize| {
            let write = n.checked_sub(before_writes).and_then(|n| self.write_loads.get(n));
            write.is_some_and(WriteLoad::is_initial)
        };
        let mut lanes: Vec<_> = lanes.enumerate().filter(|(n, _)| !is_initial(*n)).map(|(_, lane)| lane).collect();
        if !self.regions.is_empty() {
            lanes.sort_by_key(|lane| lane.from_us);
        }
        lanes
    }

    /// The hosts whose operators carry out an action.
    pub fn operators(&self, action: &OperatorAction, is_running: impl Fn(usize) -> bool) -> Vec<usize> {
        if !action.by.is_empty() {
            return action.by.clone();
        }
        let managers = self.hosts.iter().enumerate().filter(|(n, host)| *n == 0 || host.manager);
        managers.map(|(n, _)| n).find(|host| is_running(*host)).into_iter().collect()
    }

    /// What a fault affects, by name: hosts, or two groups between which packets are affected. Empty if hosts have no names.
    pub fn target(&self, fault: &Fault, regions: &[Region]) -> String {
        if regions.is_empty() {
            return String::new();
        }
        match &fault.what {
            // The hosts of a fault of the network are one of both sides, if the other side is everything else.
            What::Net { path, .. } if path.pairs.is_empty() && path.from.len() + path.to.len() < self.hosts.len() => {
                let arrow = if path.both { "–" } else { "→" };
                format!("{} {arrow} {}", names(regions, &path.from), names(regions, &path.to))
            }
            What::CrashService { service } => format!("{service} on {}", names(regions, &fault.hosts)),
            _ if self.hits_program(fault) => format!("the program on {}", names(regions, &fault.hosts)),
            _ => names(regions, &fault.hosts),
        }
    }

    /// Checks the plan for consistency.
    ///
    /// # Errors
    /// A description of the first error.
    pub fn check(&self) -> Result<(), String> {
        let count = self.hosts.len();
        let known =
            |what: &str, mut hosts: Box<dyn Iterator<Item = usize> + '_>| match hosts.find(|host| *host >= count) {
                Some(host) => Err(format!("{what} names host {host} of {count}")),
                None => Ok(()),
            };
        let regions = self.network.latency_us.len();
        if self.network.latency_us.iter().any(|row| row.len() != regions) || regions == 0 {
            return Err("latency_us is not square".to_owned());
        }
        for (number, host) in self.hosts.iter().enumerate() {
            let HostPlan { contacts, region, clone_of, address_of, .. } = host;
            known("a host", Box::new(contacts.iter().copied().chain(*clone_of).chain(*address_of)))?;
            if *region >= regions || [clone_of, address_of].into_iter().flatten().any(|other| *other >= number) {
                return Err(format!("host {number}: unknown region, or a clone or address of a later host"));
            }
        }
        for fault in &self.faults {
            known("a fault", Box::new(fault.hosts.iter().copied()))?;
            if let What::Net { path, .. } = &fault.what {
                let pairs = path.pairs.iter().flat_map(|(from, to)| [*from, *to]);
                known("a path", Box::new(path.from.iter().chain(&path.to).copied().chain(pairs)))?;
            }
            let flap_is_right = fault.flap.is_none_or(|flap| flap.on_us > 0 && flap.off_us > 0);
            if !flap_is_right || fault.until_us.is_some_and(|until_us| until_us < fault.at_us) {
                return Err(format!("fault {}: its times make no sense", fault.id));
            }
        }
        for OperatorAction { by, subjects, .. } in &self.operator_actions {
            known("an operator action", Box::new(by.iter().chain(subjects).copied()))?;
        }
        for WriteLoad { by, id, network, until_us, every_us, .. } in &self.write_loads {
            known("a write_load", Box::new(by.iter().copied()))?;
            if *network == 0 || until_us.is_some() && *every_us == 0 {
                return Err(format!("write_load {id}: networks count from 1, and time has to pass"));
            }
        }
        for WatcherPlan { on, every_us, .. } in &self.watchers {
            known("a watcher", Box::new(on.iter().copied()))?;
            if *every_us == 0 {
                return Err("a watcher: time has to pass between two polls".to_owned());
            }
        }
        known("an instance", Box::new(self.instances.iter().map(|instance| instance.host)))?;
        known("a call", Box::new(self.calls().map(|call| call.host)))?;
        known("recovery", Box::new(self.recovery.core.iter().copied()))
    }
}
