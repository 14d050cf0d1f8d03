//! The updates that this node may have to roll back. One manager does that at once. If it does not, the others follow one by one.

use std::collections::BTreeMap;

use crate::model::document::Document;
use crate::model::service::OnFailure;
use crate::planner::plan::{Service, View, has_failed, is_updating};

/// How long a manager waits for each manager before it, in milliseconds. The write of a spec waits up to 5 s for a slow node.
const TURN_MS: u64 = 8_000;

#[derive(Debug, Default)]
pub(super) struct Rollbacks {
    /// The services whose update is under way, each with the time since when it has failed.
    updating: BTreeMap<String, Option<u64>>,
    /// The services whose earlier spec this node brings back, with the index of the spec that has failed.
    begun: BTreeMap<String, u64>,
}

impl Rollbacks {
    /// Whether this node rolls the update of a service back now. `turn`: see [`Tables::turn`](crate::cluster::Tables::turn).
    pub(super) fn is_due(
        &mut self,
        view: View<'_>,
        service: &Service,
        document: &Document,
        turn: Option<usize>,
    ) -> bool {
        let (id, index, before) = (&document.id, document.index, self.updating.remove(&document.id));
        let is_open =
            service.on_failure == OnFailure::Rollback && !document.is_rollback && service.past.updated_ms.is_none();
        let Some(turn) = turn.filter(|_| is_open && is_updating(view, service, before.is_some())) else { return false };
        let may_act = (turn == 0 || view.is_complete) && has_failed(view, service);
        let failed_ms = may_act.then(|| before.flatten().unwrap_or(view.clock.now_ms()));
        self.updating.insert(id.clone(), failed_ms);
        failed_ms.is_some_and(|since_ms| view.clock.has_lasted(since_ms, TURN_MS.saturating_mul(turn as u64)))
            && self.begun.insert(id.clone(), index) != Some(index)
    }

    /// Whether the update of a service has failed, and its spec is still there.
    pub(super) fn is_open(&self, service: &str) -> bool {
        self.updating.get(service).is_some_and(Option::is_some)
    }

    /// The rollback of a service was not written, so it is due again.
    pub(super) fn repeat(&mut self, service: &str) {
        self.begun.remove(service);
    }

    /// Forgets the services that are gone.
    pub(super) fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.updating.retain(|id, _| exists(id));
        self.begun.retain(|id, _| exists(id));
    }
}
