//! What has changed when. A reader keeps the [`Stamp`] of its last look, and leaves out what is not newer. For example, after the
//! restart of a web server, the runner plans only the service of that task.

use std::collections::{BTreeSet, VecDeque};

use gossipd::api::Endpoint;
use gossipd::api::watch::Values;
use gossipd::client::Update;
use gossipd_core::reserved::{GATEWAY, TASK_LABEL, WORKER};

use crate::model::volumes::announcement::page_number;

/// Entries of a [`Recent`]. A reader that is further behind has so much work that a walk through all does not matter.
const RECENT_MAX: usize = 256;

/// The number of a change of the tables. It never decreases within a process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stamp(u64);

/// The last change of each kind. [Tasks](super::tasks) and [groups of endpoints](super::index) have their own stamps.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Stamps {
    /// Any change.
    pub(crate) latest: Stamp,
    /// A change that can concern a register.
    pub(crate) registers: Stamp,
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
            // `Tables::apply` knows which services it concerns.
            Values::Specs { .. } => *self = Self { latest, registers: latest, mesh: latest, ..*self },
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
        *self = Self {
            latest,
            registers: latest,
            beside_registers: latest,
            all_services: latest,
            all_traffic: latest,
            mesh: latest,
        };
    }
}

/// What the latest changes have concerned, so that a reader needs no walk through all services.
#[derive(Debug, Clone)]
pub(super) struct Recent<T> {
    /// The last change that may be missing.
    forgotten: Stamp,
    changes: VecDeque<(Stamp, T)>,
}

impl<T> Default for Recent<T> {
    fn default() -> Self {
        Self::after(Stamp::default())
    }
}

impl<T> Recent<T> {
    /// Knows the changes after this one.
    pub(super) const fn after(forgotten: Stamp) -> Self {
        Self { forgotten, changes: VecDeque::new() }
    }

    pub(super) fn note(&mut self, now: Stamp, subject: T) {
        if self.changes.len() == RECENT_MAX
            && let Some((oldest, _)) = self.changes.pop_front()
        {
            self.forgotten = oldest;
        }
        self.changes.push_back((now, subject));
    }

    /// What has changed after a look. None: that is no longer known.
    pub(super) fn since(&self, read: Stamp) -> Option<BTreeSet<&T>>
    where
        T: Ord,
    {
        let later = self.changes.iter().rev().take_while(|(stamp, _)| *stamp > read);
        (self.forgotten <= read).then(|| later.map(|(_, subject)| subject).collect())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reader_gets_all_changes_since_its_look_or_none_if_one_is_forgotten() {
        let (mut recent, last) = (Recent::after(Stamp(1)), RECENT_MAX as u64 + 1);
        (2..=last).for_each(|n| recent.note(Stamp(n), n));
        let count = |recent: &Recent<u64>, read| recent.since(Stamp(read)).map(|changed| changed.len());
        assert_eq!([0, 1, last - 1, last].map(|read| count(&recent, read)), [None, Some(RECENT_MAX), Some(1), Some(0)]);

        recent.note(Stamp(last + 1), 0);
        assert_eq!([1, 2].map(|read| count(&recent, read)), [None, Some(RECENT_MAX)]);
    }
}
