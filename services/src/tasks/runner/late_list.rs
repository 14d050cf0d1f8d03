//! An engine that is late with the list of its volumes. It calls each volume plugin for that list, and tries a dead plugin for 15 s.
//!
//! Meanwhile its folder tells which volumes are new, and only the tasks that would write to such a volume wait.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::model::problem::{Kind, Problem};
use crate::model::volumes::announcement::{UNLISTED_MAX, UNLISTED_WAIT};
use crate::model::volumes::machine::Machine;
use crate::model::volumes::state::OnDisk;

/// After this time without a list, the node has a finding.
const OVERDUE: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(super) struct LateList {
    /// Since when this node waits for a list, also through errors.
    waits_since: Option<Instant>,
    /// The last list was overdue.
    was_overdue: bool,
    /// The volumes that have appeared or got files since the last list, each with the time of its discovery.
    unlisted: BTreeMap<String, Instant>,
}

/// Whether the other nodes take a machine for one without data of that name.
fn seems_empty(machine: &Machine, name: &str) -> bool {
    machine.volumes.get(name).is_none_or(|volume| volume.on_disk() == OnDisk::Empty)
}

impl LateList {
    pub(super) fn asked(&mut self) {
        self.waits_since.get_or_insert_with(Instant::now);
    }

    /// Takes what the folder has, and the last list lacks.
    pub(super) fn found(&mut self, names: BTreeSet<String>, machine: &Machine) {
        let since = |name: String| {
            let since = self.unlisted.get(&name).copied().unwrap_or_else(Instant::now);
            (name, since)
        };
        self.unlisted = names.into_iter().filter(|name| seems_empty(machine, name)).map(since).collect();
    }

    /// The machine has got a list. That may lack the volumes that are younger than its question.
    pub(super) fn listed(&mut self, asked: Instant, machine: &Machine) {
        self.was_overdue = self.waits_since.take().is_some_and(|since| since.elapsed() >= OVERDUE);
        self.unlisted.retain(|name, since| *since > asked && seems_empty(machine, name));
    }

    /// See [`Announcement::unlisted`](crate::model::volumes::announcement::Announcement::unlisted).
    pub(super) fn announced(&self) -> BTreeSet<String> {
        let recent = self.unlisted.iter().filter(|(_, since)| since.elapsed() < UNLISTED_WAIT);
        recent.map(|(name, _)| name.clone()).take(UNLISTED_MAX).collect()
    }

    /// `has_engine`: the engine lists containers. Otherwise that is the finding, and its time does not count here.
    pub(super) fn problem(&mut self, has_engine: bool) -> Option<Problem> {
        if !has_engine {
            (self.waits_since, self.was_overdue) = (self.waits_since.map(|_| Instant::now()), false);
        }
        let is_overdue = self.was_overdue || self.waits_since.is_some_and(|since| since.elapsed() >= OVERDUE);
        is_overdue.then(|| {
            Problem::new(
                Kind::Volumes,
                "the Docker Engine is late with the list of its volumes: a new database may miss its data on this node",
                "start or remove the volume plugin that does not answer; the log of the engine names it",
            )
        })
    }
}
