//! The named services of a plan, as instances on its hosts.
//!
//! An instance is a program beside the daemon, with one endpoint. It outlives the daemon, but not the machine. `periods` says when it runs.

use std::collections::BTreeMap;
use std::time::Duration;

use gossipd::api::{CHECK_FALL_DEFAULT, CHECK_INTERVAL_DEFAULT, CHECK_RISE_DEFAULT};
use gossipd::node::micros;
use serde::{Deserialize, Serialize};

/// From the boot of a machine until a service answers, unless the file says otherwise, in milliseconds.
pub const START_MS: u32 = 3_000;

/// The service of all endpoints in a file without `[[service]]`.
pub const UNNAMED: &str = "endpoints";

/// The health check that a daemon runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Check {
    /// Time between two checks, in microseconds.
    pub interval_us: u64,
    /// Failures in a row that make the endpoint unhealthy.
    pub fall: u32,
    /// Passes in a row that enable it again.
    pub rise: u32,
    /// It is the watch of a port, which has its own times.
    #[serde(default)]
    pub is_port: bool,
}

impl Default for Check {
    fn default() -> Self {
        Self {
            interval_us: micros(CHECK_INTERVAL_DEFAULT),
            fall: CHECK_FALL_DEFAULT,
            rise: CHECK_RISE_DEFAULT,
            is_port: false,
        }
    }
}

impl Check {
    /// The interval that its endpoint names. With the default one, it names none, so a starting server is checked more often.
    pub fn own_interval(self) -> Option<Duration> {
        Some(Duration::from_micros(self.interval_us)).filter(|interval| *interval != CHECK_INTERVAL_DEFAULT)
    }
}

/// One endpoint of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Instance {
    /// The name of its service.
    pub service: String,
    /// Its host.
    pub host: usize,
    /// From the boot of the host until it answers, in microseconds.
    pub start_us: u64,
    /// The services agent runs it.
    #[serde(default)]
    pub is_container: bool,
    /// None: its daemon does not notice whether it runs.
    pub check: Option<Check>,
    /// The labels of its endpoint that decide about traffic: tags, weight, preference and the nodes that the service needs.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
}

impl Instance {
    /// A task in a file without `[[service]]`.
    pub fn unnamed(host: usize, labels: BTreeMap<String, String>) -> Self {
        Self { service: UNNAMED.to_owned(), host, start_us: 0, is_container: false, check: None, labels }
    }
}
