//! `[program]` and `[expect.service.NAME]`: a program of the user on each host, and what it has to achieve.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::plan::Profile;
use super::task_hosts::TaskHost;

/// The section `[program]`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Program {
    /// The program and its arguments.
    pub command: Vec<String>,
    /// A command that has to succeed on each host at the end.
    #[serde(default)]
    pub check: Vec<String>,
    /// A command that runs again and again on each host, and may fail only just after a fault has begun or ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub probe: Vec<String>,
    /// How long the probe may fail then, in milliseconds. [`Self::probe_ms`] has the default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe_ms: Option<u32>,
    /// The program starts again if it ends. Otherwise its end fails the run.
    #[serde(default)]
    pub restart: bool,
    /// All commands run as root, also under `sudo`.
    #[serde(default)]
    pub root: bool,
    /// Time limit for the first tasks, in milliseconds. The events wait for these tasks.
    #[serde(default = "milliseconds::<30_000>")]
    pub start_ms: u32,
}

impl Program {
    /// How long the probe may fail after the begin and after the end of a fault without a bound of its own, in milliseconds.
    pub fn probe_ms(&self) -> u32 {
        self.probe_ms.unwrap_or(8_000)
    }
}

/// A section `[expect.service.NAME]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceBounds {
    /// The right number of tasks.
    pub replicas: usize,
    /// Longest time with fewer tasks, in milliseconds. [`Self::missing_ms`] has the default.
    pub missing_ms: Option<u32>,
    /// Longest time with more tasks while no cut, loss or pause lasts, in milliseconds.
    #[serde(default = "milliseconds::<5_000>")]
    pub surplus_after_heal_ms: u32,
    /// Most tasks above `replicas` at any time.
    pub surplus_max: Option<usize>,
    /// Tasks may go missing at any time, not only within `missing_ms` after a fault or a drain.
    #[serde(default)]
    pub allow_missing_without_fault: bool,
    /// Whether a surplus may arise long after any fault or drain. None: such a run passes with a warning.
    pub allow_surplus_without_fault: Option<bool>,
    /// Tasks may start on paused and drained nodes.
    #[serde(default)]
    pub allow_start_on_paused: bool,
    /// A run in which no task starts or ends is a plain pass.
    #[serde(default)]
    pub allow_idle: bool,
}

impl ServiceBounds {
    /// Longest time with fewer tasks, in milliseconds. With the patient profile, a node is down some 3 s later.
    pub fn missing_ms(&self, profile: Profile) -> u32 {
        self.missing_ms.unwrap_or(if profile == Profile::Patient { 8_000 } else { 5_000 })
    }
}

const fn milliseconds<const DEFAULT: u32>() -> u32 {
    DEFAULT
}

/// The process that a `kill` or a `pause` hits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Target {
    /// gossipd.
    #[default]
    Daemon,
    /// The user's program, without its children.
    Program,
}

/// The part of a plan that concerns the program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramPlan {
    /// The scenario file. Commands run in its folder.
    pub file: PathBuf,
    /// The ids of the faults that hit the program instead of the daemon.
    pub faults: Vec<u64>,
    /// The ids of the crashes with `clear`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cleared: Vec<u64>,
    /// The ids of the faults with a bound of their own for the probe, each with that bound.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub probes_ms: Vec<(u64, u32)>,
    /// The events whose host the run chooses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub task_hosts: Vec<TaskHost>,
    /// What runs.
    pub run: Program,
    /// What it has to achieve, by the name of the service.
    pub services: BTreeMap<String, ServiceBounds>,
}
