//! Which services a pass has to plan. A service *rests* if its last plan has asked nothing of any node. It is planned again when one of its
//! tasks changes, when something changes that concerns all services, or at the deadline of that plan.
//!
//! A change of a member, or of a service or task with data or reservations, plans all services, as a finer rule could miss a cause. The
//! simulation compares the result with full passes at random moments. There is no periodic pass, as its cost at rest would grow with the
//! cluster.
//!
//! A new input of the planner has to wake a resting service. `cluster/stamps` marks changes of the tables, and `Circumstances` holds the
//! other inputs.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::client::Standing;
use gossipd::record::NodeId;

use super::known_tasks::Changed;
use crate::cluster::Tables;
use crate::model::mutants::Mutant;
use crate::model::volumes::announcement::Ending;
use crate::planner::plan::Node;

/// What all plans depend on, beside the tables.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Circumstances {
    pub(super) standing: Standing,
    pub(super) informed_since_ms: u64,
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) growing_stacks: BTreeSet<String>,
    pub(super) ending: Vec<Ending>,
}

#[derive(Debug, Default)]
pub(super) struct Agenda {
    circumstances: Option<Circumstances>,
    /// The ids of the services that do not rest.
    busy: BTreeSet<String>,
    /// The deadlines of the last plans, as far as they have any.
    deadlines_ms: BTreeMap<String, u64>,
}

impl Agenda {
    /// Takes the circumstances of a pass. Returns whether they have changed.
    pub(super) fn set_circumstances(&mut self, present: Circumstances) -> bool {
        self.circumstances.replace(present) != self.circumstances
    }

    /// The ids of the services to plan now. They rest unless [`Self::note`] says otherwise.
    pub(super) fn take_due(&mut self, now_ms: u64, changed: &Changed, tables: &Tables) -> BTreeSet<String> {
        let mut due = std::mem::take(&mut self.busy);
        if changed.is_general {
            due.extend(tables.services.by_id().map(|document| document.id.clone()));
            self.deadlines_ms.clear();
        }
        if !Mutant::KeepsOldPlans.is_active() {
            due.extend(changed.services.iter().cloned());
        }
        due.extend(self.deadlines_ms.iter().filter(|(_, at_ms)| **at_ms <= now_ms).map(|(id, _)| id.clone()));
        self.deadlines_ms.retain(|id, _| !due.contains(id));
        due
    }

    /// Takes the result of a plan.
    pub(super) fn note(&mut self, service: &str, is_busy: bool, deadline_ms: u64) {
        if is_busy {
            self.busy.insert(service.to_owned());
        }
        if deadline_ms < u64::MAX {
            self.deadlines_ms.insert(service.to_owned(), deadline_ms);
        }
    }

    pub(super) fn deadline_ms(&self) -> u64 {
        self.deadlines_ms.values().copied().min().unwrap_or(u64::MAX)
    }
}
