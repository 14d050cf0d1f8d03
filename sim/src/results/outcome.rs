//! The outcome of a run, as plain data: input of reports, comparisons and sweeps.
//!
//! Times are virtual microseconds from the start of the run. Hosts are numbers from 0.

use std::collections::BTreeMap;

use gossipd::record::Status;
use serde::{Deserialize, Serialize};

/// The protocol that ran.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// gossipd.
    #[default]
    Gossipd,
    /// Plain foca with its default settings.
    Foca,
}

/// The result of a run, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// All checks passed, and all figures are within their bounds.
    Passed,
    /// All checks passed, but a figure is out of its bounds.
    OutOfBounds,
    /// The nodes did not agree in time after the faults.
    NotConverged,
    /// A check was violated.
    Violated,
}

/// A bound of the scenario, and the measured value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expectation {
    /// The figure's name.
    pub name: String,
    /// Its unit: `us`, `count`, `bytes/s`, ….
    pub unit: String,
    /// Minimum allowed.
    pub at_least: Option<u64>,
    /// Maximum allowed.
    pub at_most: Option<u64>,
    /// The measured value; none: it was not measured, which violates the bound.
    pub actual: Option<u64>,
    /// The bound holds.
    pub holds: bool,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckResult {
    /// The name of the rule: `M1`, `D1`, `Q1`, ….
    pub name: String,
    /// The rule.
    pub what: String,
    /// How often it was checked.
    pub checked: u64,
    /// How often it was violated.
    pub failed: u64,
    /// The first violations.
    pub examples: Vec<String>,
    /// The time of each of them; empty: they have none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub examples_us: Vec<u64>,
}

impl CheckResult {
    /// Whether it measures. Its failure then proves no error of the protocol.
    pub fn is_measure(&self) -> bool {
        self.name.starts_with('D') || self.name == "Recovery"
    }
}

/// One fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultLane {
    /// Its kind: `crash`, `cut`, ….
    pub kind: String,
    /// The hosts that it affected.
    pub hosts: Vec<usize>,
    /// These hosts by their names, or by the name of their region; empty: they have no names.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub target: String,
    /// When it began.
    pub from_us: u64,
    /// When it ended; none: it lasted until the end of the run.
    pub to_us: Option<u64>,
    /// Packets, timers and calls that it affected.
    pub hits: u64,
    /// Writes of endpoints that a daemon refused, or that found no daemon.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub refused: u64,
}

const fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// One node lists another one with a new status, generation or address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusChange {
    /// When.
    pub at_us: u64,
    /// The host of the node that lists.
    pub observer: usize,
    /// The host of the listed node.
    pub subject: usize,
    /// The previous status; none: it was not listed.
    pub old: Option<Status>,
    /// The new status; none: it is no longer listed.
    pub new: Option<Status>,
    /// The generation of the subject.
    pub generation: u64,
    /// The subject was running.
    pub subject_runs: bool,
    /// No fault affected the subject.
    pub subject_is_healthy: bool,
    /// No fault affected the observer.
    pub observer_is_healthy: bool,
}

/// The detection of one crash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Detection {
    /// The host that crashed.
    pub subject: usize,
    /// When.
    pub at_us: u64,
    /// Times from the crash to status `down` at each connected observer, in ascending order.
    pub latencies_us: Vec<u64>,
    /// Observers that did not detect it before the end of the run or the return of the subject.
    pub missed: usize,
}

/// Traffic of all nodes in one virtual second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Second {
    /// Datagrams.
    pub datagrams: u64,
    /// Their bytes on the wire: UDP payload, and 28 bytes of IPv4 and UDP headers each.
    pub datagram_bytes: u64,
    /// RPCs started.
    pub rpcs: u64,
    /// Bytes of requests and replies.
    pub rpc_bytes: u64,
    /// Inputs handled.
    pub events: u64,
    /// Running nodes at the end of the second.
    pub running: u64,
}

/// The status that each node lists for each other one, at one time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Matrix {
    /// When.
    pub at_us: u64,
    /// The phase of the run, such as `during the faults`.
    pub label: String,
    /// The hosts of rows and columns. Of many hosts only a sample is shown.
    pub hosts: Vec<usize>,
    /// A row for each observer, a character for each subject: `r`eady, `s`uspect, `d`own, `l`eft, `.` not listed, `o`
    /// the observer itself, `x` no node runs on the observer's host.
    pub rows: Vec<String>,
}

/// What share of requests would have reached a healthy endpoint (`world::requests`), at one time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requests {
    /// When.
    pub at_us: u64,
    /// By the region of the clients, in parts per million; none: no node ran there.
    pub ppm: Vec<Option<u32>>,
}

/// The requests for one named service, or for one of its tags.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceRequests {
    /// What clients ask for: `db`, or `primary.db`.
    pub name: String,
    /// The services agent runs it. The run does not show its rescheduling.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_container: bool,
    /// Each sample holds until the next one.
    pub requests: Vec<Requests>,
}

/// A region with its hosts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Region {
    /// The name.
    pub name: String,
    /// The numbers and names of its hosts.
    pub hosts: Vec<(usize, String)>,
}

/// The names of hosts, with complete regions named as such; empty: hosts have no names.
pub fn names(regions: &[Region], hosts: &[usize]) -> String {
    if regions.is_empty() || hosts.is_empty() {
        return String::new();
    }
    if regions.iter().flat_map(|region| &region.hosts).all(|(host, _)| hosts.contains(host)) {
        return "all nodes".to_owned();
    }
    let of_region = |Region { name, hosts: all }: &Region| {
        let hit: Vec<_> = all.iter().filter(|(host, _)| hosts.contains(host)).map(|(_, name)| name.clone()).collect();
        match hit.len() {
            0 => None,
            count if count == all.len() && count > 1 => Some(name.clone()),
            1..=NAMED_MAX => Some(hit.join(", ")),
            count => Some(format!("{count} nodes of {name}")),
        }
    };
    regions.iter().filter_map(of_region).collect::<Vec<_>>().join(", ")
}

/// The outcome of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// Number, variant and name of the scenario.
    pub scenario: String,
    /// One sentence about the purpose.
    pub about: String,
    /// The run's seed.
    pub seed: u64,
    /// The protocol that ran.
    pub protocol: Protocol,
    /// The name of the profile. Results of earlier versions have none.
    #[serde(default)]
    pub profile: String,
    /// The file of a user names no profile.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_profile_assumed: bool,
    /// Real daemons ran in real time. Otherwise the run was simulated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_real: bool,
    /// The number of hosts.
    pub nodes: usize,
    /// Length of the run.
    pub span_us: u64,
    /// The hash of the run, as hexadecimal digits.
    pub trace: String,
    /// The result.
    pub verdict: Verdict,
    /// Bounds and measured values.
    pub expectations: Vec<Expectation>,
    /// The bounds that a run on real daemons has not measured, by their keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_judged: Vec<String>,
    /// All figures, by name.
    pub figures: BTreeMap<String, u64>,
    /// Checks.
    pub checks: Vec<CheckResult>,
    /// Faults.
    pub faults: Vec<FaultLane>,
    /// Status changes, in order; at most [`CHANGES_MAX`].
    pub changes: Vec<StatusChange>,
    /// Crashes and their detection.
    pub detections: Vec<Detection>,
    /// Share of ordered pairs of running nodes in which the first lists the second correctly, in parts per million,
    /// with the time.
    pub convergence: Vec<(u64, u32)>,
    /// Traffic, by virtual second.
    pub seconds: Vec<Second>,
    /// Wire bytes sent by each host over the whole run.
    pub bytes_by_host: Vec<u64>,
    /// Status matrices.
    pub matrices: Vec<Matrix>,
    /// The regions, if they have names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<Region>,
    /// Requests over time, if the regions have names. Each sample holds until the next one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<Requests>,
    /// The same for each named service and each tag. `requests` is then the mean over the services.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<ServiceRequests>,
}

/// Hosts of one region that are named one by one.
const NAMED_MAX: usize = 3;

/// Changes kept in an [`Outcome`].
pub const CHANGES_MAX: usize = 200_000;
