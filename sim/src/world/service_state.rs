//! What the services of one host are doing, and what their daemon has confirmed. `services` changes it.

use std::collections::BTreeMap;

use gossipd::driver::LeaseId;

use super::deploy_state::Deploys;
use super::probes::Probe;
use crate::scenario::service_workload::ServiceKind;

/// What a host asks its daemon for, until that is confirmed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Registration {
    Network(u8),
    Service(ServiceKind),
}

pub(super) const LEASE: Registration = Registration::Service(ServiceKind::Leased);

/// Whether a service runs.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Life {
    pub(super) is_running: bool,
    pub(super) since_us: u64,
}

/// What ends with the process of the daemon.
#[derive(Debug, Default)]
pub(super) struct Session {
    /// The request that has no answer yet.
    pub(super) asked: Option<Registration>,
    /// The probe of the checked service, with the URL of its check.
    pub(super) probe: Option<(Option<String>, Probe)>,
    /// The lease that the service holds, or has asked for.
    pub(super) lease: Option<LeaseId>,
    pub(super) deploys: Deploys,
}

/// The services of one host.
#[derive(Debug, Default)]
pub(super) struct Services {
    pub(super) lives: BTreeMap<ServiceKind, Life>,
    /// When the daemon has confirmed each registration.
    pub(super) confirmed_us: BTreeMap<Registration, u64>,
    /// The number of the check with which the checked service was last written. `None`: with a watched port.
    pub(super) check: Option<usize>,
    /// Its port is watched, or was.
    pub(super) has_watched: bool,
    /// It has the service that deploys take turns with.
    pub(super) is_deployed: bool,
    /// No service starts before that.
    pub(super) booted_us: Option<u64>,
    /// When a lease was last closed.
    pub(super) leased_until_us: Option<u64>,
    pub(super) session: Session,
}

impl Services {
    pub(super) fn are_played(&self) -> bool {
        !self.lives.is_empty()
    }

    pub(super) fn life(&self, kind: ServiceKind) -> Life {
        self.lives.get(&kind).copied().unwrap_or_default()
    }

    pub(super) fn confirmed_us(&self, registration: Registration) -> Option<u64> {
        self.confirmed_us.get(&registration).copied()
    }

    /// Returns whether that is a change.
    pub(super) fn set_running(&mut self, kind: ServiceKind, is_running: bool, now_us: u64) -> bool {
        let is_change = self.life(kind).is_running != is_running;
        if is_change {
            self.lives.insert(kind, Life { is_running, since_us: now_us });
        }
        if kind == ServiceKind::Leased && !is_running {
            self.confirmed_us.remove(&LEASE);
        }
        is_change
    }

    pub(super) fn daemon_ended(&mut self) {
        self.session = Session::default();
    }

    pub(super) fn power_lost(&mut self, now_us: u64) {
        self.booted_us = None;
        for kind in ServiceKind::ALL {
            self.set_running(kind, false, now_us);
        }
    }

    /// The disk of the daemon no longer has what the daemon has confirmed.
    pub(super) fn tables_lost(&mut self) {
        self.confirmed_us.clear();
    }
}
