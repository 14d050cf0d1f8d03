//! What has changed when. A reader keeps the [`Stamp`] of its last look, and leaves out what is not newer. For example, after the
//! restart of a web server, the runner plans only the service of that task.

use gossipd::api::Endpoint;
use gossipd::api::watch::Values;
use gossipd::client::Update;
use gossipd_core::reserved::{GATEWAY, TASK_LABEL, WORKER};

use crate::model::volumes::announcement::page_number;

/// The number of a change of the tables. It never decreases within a process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stamp(u64);

/// The last change of each kind. [Tasks](super::tasks) and [groups of endpoints](super::index) have their own stamps.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Stamps {
    /// Any change.
    pub(crate) latest: Stamp,
    /// A change of something else than a register.
    pub(crate) beside_registers: Stamp,
    /// A change that can concern the plan or the status of any service.
    pub(crate) all_services: Stamp,
    /// A change that can concern the traffic to any endpoint.
    pub(crate) all_traffic: Stamp,
    /// A change that can concern the mesh.
    pub(crate) mesh: Stamp,
}

impl Stamps {
    /// Counts an update. Whatever is not known to be harmless concerns all readers.
    pub(super) fn apply(&mut self, update: &Update) {
        let Update::Change(change) = update else { return self.touch_all() };
        let latest = Stamp(self.latest.0 + 1);
        match &change.values {
            Values::Specs { .. } => *self = Self { latest, all_services: latest, mesh: latest, ..*self },
            Values::Endpoints { old, new } if !old.iter().chain(new).any(|endpoint| describes_node(endpoint)) => {
                self.latest = latest;
                self.beside_registers = latest;
                if old.iter().chain(new).any(|endpoint| page_number(endpoint).is_some()) {
                    self.all_services = latest;
                }
                if old.as_deref().and_then(seen_by_mesh) != new.as_deref().and_then(seen_by_mesh) {
                    self.mesh = latest;
                }
            }
            _ => self.touch_all(),
        }
    }

    /// Counts a change that concerns all readers.
    pub(super) const fn touch_all(&mut self) {
        let latest = Stamp(self.latest.0 + 1);
        *self = Self { latest, beside_registers: latest, all_services: latest, all_traffic: latest, mesh: latest };
    }
}

fn describes_node(endpoint: &Endpoint) -> bool {
    matches!(endpoint.task.as_deref(), Some(GATEWAY | WORKER))
}

/// An endpoint without the record of its task. None: no packet can reach the endpoint.
fn seen_by_mesh(endpoint: &Endpoint) -> Option<Endpoint> {
    if endpoint.addresses.is_empty() {
        return None;
    }
    let mut seen = endpoint.clone();
    if let Some(record) = seen.labels.get_mut(TASK_LABEL) {
        record.clear();
    }
    Some(seen)
}
