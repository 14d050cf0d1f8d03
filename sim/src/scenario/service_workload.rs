//! Services on all hosts: their part of a plan. They run beside the daemons, and outlive a restart of these.
//!
//! `world::services` plays them, and `world::oracle::answers` judges what nodes say about them.

use serde::{Deserialize, Serialize};

/// Time between two turns of the services: a check, or an attempt to register.
pub(crate) const TURN_US: u64 = 500_000;

/// The networks of the services, above those of other write loads. All hosts are in the first, and every second host in the other.
pub(crate) const NETWORKS: [u8; 2] = [3, 4];

/// The network of the services on a host.
pub(crate) const fn network_of(host: usize) -> u8 {
    let [all, some] = NETWORKS;
    if host.is_multiple_of(2) { some } else { all }
}

/// How the daemon learns that a service has ended. Each host has one service of each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ServiceKind {
    /// Its health check fails, or its port is silent.
    Checked,
    /// Its lease ends.
    Leased,
}

impl ServiceKind {
    /// All kinds.
    pub const ALL: [Self; 2] = [Self::Checked, Self::Leased];
}

/// A service does not run for a while, although its machine does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// Its host.
    pub host: usize,
    /// Which service of that host.
    pub kind: ServiceKind,
    /// When it ends.
    pub at_us: u64,
    /// When it starts again.
    pub until_us: u64,
}

/// The services of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServicesPlan {
    /// When they do not run.
    pub outages: Vec<Outage>,
    /// The hosts whose checked service begins with a watched port instead of a check.
    #[serde(default)]
    pub watched: Vec<usize>,
    /// When the checked service of a host gets a new check.
    #[serde(default)]
    pub new_checks: Vec<NewCheck>,
}

/// An operator gives the checked service of a host another check, or its first one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCheck {
    /// Its host.
    pub host: usize,
    /// When.
    pub at_us: u64,
}

impl ServicesPlan {
    /// The number of the check that the checked service of a host should have at that time. `None`: its port is watched.
    pub(crate) fn check(&self, host: usize, now_us: u64) -> Option<usize> {
        let number = self.new_checks.iter().filter(|new| new.host == host && new.at_us <= now_us).count();
        (number > 0 || !self.watched.contains(&host)).then_some(number)
    }

    /// Whether a service runs at that time, if its machine does.
    pub(crate) fn runs(&self, host: usize, kind: ServiceKind, now_us: u64) -> bool {
        let covers = |outage: &Outage| (outage.at_us..outage.until_us).contains(&now_us);
        !self.outages.iter().any(|outage| (outage.host, outage.kind) == (host, kind) && covers(outage))
    }
}
