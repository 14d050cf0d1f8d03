//! Slots without a task, and why they wait. The planner knows the reason; this module has the words.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;

use super::pending_ids::Place;
use super::{Listing, TaskStatus, desired};
use crate::cluster::ListedTask;
use crate::model::document::{Document, Spec as _};
use crate::model::past::Run;
use crate::model::service::{Mode, ServiceSpec};
use crate::model::task::{State, TaskName};
use crate::planner::clock::Clock;
use crate::planner::plan::{Refusal, Service, Unplaced, View, fallbacks, homes, refusal_of, unplaced};
use crate::planner::service::Version;

/// Why a slot has no task after an end without an error.
pub(super) const RESTS: &str = "the program has ended; waits for its restart";

/// Why a task waits whose spec earlier agents refuse.
fn needs_upgrade(service: &Service) -> String {
    format!("no suitable node: the spec needs a node with gossipd and gossipd-services 0.{}.0", service.agent_min)
}

fn counted(nodes: usize) -> String {
    format!("{nodes} node{}", if nodes == 1 { "" } else { "s" })
}

/// The slots that should have a task. `finished`: those that get no other one.
fn open_slots(service: &Service, replicas: u32, finished: &BTreeSet<u32>) -> Vec<u32> {
    let Some(job) = &service.job else { return (1..=replicas).filter(|slot| !finished.contains(slot)).collect() };
    job.open_slots(replicas, finished).collect()
}

impl Listing {
    pub(super) fn without_record(
        &self,
        document: &Document,
        (slot, node): Place,
        state: &'static str,
        reason: String,
    ) -> TaskStatus<'static> {
        let (id, since) = (self.pending_id(document, (slot, node)), document.updated_at.clone());
        TaskStatus {
            id,
            slot,
            node,
            state,
            desired: desired(document, true),
            since,
            reason,
            restarts_after: None,
            task: None,
        }
    }

    /// The host name of the other node, if this node is the survivor of two.
    pub(super) fn unheard_node(&self) -> Option<String> {
        let view = self.planner.view();
        let other = view.nodes.keys().find(|node| **node != view.me).filter(|_| view.is_survivor())?;
        Some(self.tables.host_name(*other))
    }

    /// Which other service has a host port of this service on a node.
    pub(super) fn taken_port(&self, service: &Service, node: NodeId) -> Option<String> {
        let ((protocol, port), task) = self.planner.view().taken_port(service, node)?;
        let other = TaskName::parse(&task.id).service;
        Some(format!("service {other} has port {port}/{protocol} on {}", self.tables.host_name(node)))
    }

    /// Why a task does not start on the only node that it may have, if a port is the reason.
    fn wait_for_port(&self, service: &Service, node: NodeId) -> Option<String> {
        Some(format!("host-mode port already in use: {}", self.taken_port(service, node)?))
    }

    /// Why no node starts a task of a replicated service. None: a node will.
    pub(super) fn why_unplaced(&self, document: &Document, service: &Service) -> Option<String> {
        let view = self.planner.view();
        let up = view.nodes.keys().filter(|id| self.is_up(**id)).count();
        Some(match unplaced(view, service)? {
            Unplaced::Minority => {
                let reached = view.nodes.values().filter(|node| node.is_reached()).count();
                format!("waits: {reached} of {} nodes are reachable, and the others may still run it", view.nodes.len())
            }
            Unplaced::Refused(Refusal::Excluded, _) => {
                let nodes = self
                    .tables
                    .members
                    .iter()
                    .filter(|member| member.status.is_up() && self.workers.contains(&member.id));
                let nodes: Vec<_> = nodes.collect();
                let unmet = document.spec.placement.unmet_constraints(Version::of(document).rules, &nodes);
                if unmet.is_empty() || nodes.is_empty() {
                    format!(
                        "no suitable node (a drain, a pause, a constraint or a missing agent excludes {})",
                        counted(up)
                    )
                } else {
                    format!("no suitable node: {} is not met on {}", unmet.join(" and "), counted(nodes.len()))
                }
            }
            Unplaced::Refused(Refusal::EarlierAgent, _) => needs_upgrade(service),
            Unplaced::Refused(Refusal::Unreached, nodes) => format!(
                "no suitable node (the shared volume is missing, has another driver or options, or is not mounted on {})",
                counted(nodes)
            ),
            Unplaced::Refused(Refusal::Full, nodes) if document.spec.has_host_port() => {
                let mut suitable = service.eligible.iter().filter(|node| self.is_up(**node));
                let taken = suitable.find_map(|node| self.taken_port(service, *node));
                let taken = taken.map(|taken| format!(": {taken}")).unwrap_or_default();
                format!("no suitable node (host-mode port already in use on {}){taken}", counted(nodes))
            }
            Unplaced::Refused(Refusal::Full, nodes) => {
                format!("no suitable node (max replicas per node reached on {})", counted(nodes))
            }
            Unplaced::Refused(Refusal::NoRoom, nodes) => {
                format!("no suitable node (insufficient resources on {})", counted(nodes))
            }
        })
    }

    /// The places that would go on with the previous spec if it could start, each with the reason.
    fn blocked_fallbacks(&self, document: &Document) -> BTreeMap<Place, String> {
        let mut blocked = BTreeMap::new();
        let previous = document.previous.as_ref().filter(|_| self.tables.may_fall_back(document));
        let Some(part) = previous.and_then(|previous| self.tables.removed_part(&ServiceSpec::parse(previous))) else {
            return blocked;
        };
        let reason = format!(
            "waits: {part} of its previous spec was removed, and its update does not go on; deploy a corrected spec"
        );

        // This view has no times, so each new task that does not serve counts as stuck.
        let clock = Clock::at(u64::MAX / 2);
        let view = View { clock: &clock, ..self.planner.view() };
        // A user with read access cannot tell which fingerprint is that of the previous spec.
        let old = self.recorded(document).filter(|task| task.record.version < document.version);
        for runs in BTreeSet::from_iter(old.filter_map(|task| task.record.runs)) {
            let Some(former) = self.tables.former_running(document, runs) else { continue };
            let former = Some(self.tables.planned_former(&former, runs, self.tables.members.iter()));
            let places = fallbacks(view, &Service { former, ..self.placed(document) });
            blocked.extend(places.into_iter().map(|place| (place, reason.clone())));
        }
        blocked
    }

    /// What keeps a slot from getting a task, apart from the delay of a restart. `unplaced`: see [`Listing::why_unplaced`].
    fn why_held_up(
        &self,
        document: &Document,
        service: &Service,
        slot: u32,
        unplaced: Option<&String>,
    ) -> Option<String> {
        if let Some(other) = self.unheard_node() {
            return Some(format!("waits for {other}, which has not answered since this node started"));
        }
        if let Some(reason) = self.obstacle(document, slot).or_else(|| unplaced.cloned()) {
            return Some(reason);
        }
        let own = || self.recorded(document).filter(|task| task.record.slot == slot);
        let view = self.planner.view();
        if service.volumes.is_some()
            && !service.host_ports.is_empty()
            && let Some(home) = homes(view, service, &[slot]).get(&slot).and_then(|home| home.node())
            && let Some(reason) = self.wait_for_port(service, home)
        {
            return Some(reason);
        }
        if let Some(task) = own().find(|task| task.record.state.is_live()).filter(|_| !service.has_homes()) {
            // The wait is over if another node has tried to replace the task.
            let later = own().map(|other| &other.record).filter(|other| other.created_ms > task.record.created_ms);
            let last = later.filter(|other| !other.is_move).max_by_key(|other| other.created_ms);
            if let Some(error) = last.filter(|last| last.state == State::Failed).and_then(|last| last.error.as_ref()) {
                return Some(format!("{error}; waits for its restart"));
            }
            if service.has_one_task_per_slot() {
                let what =
                    if service.shares_data && service.job.is_none() { "write to the same folder" } else { "run" };
                return Some(format!(
                    "waits {} s for its node, which may still {what}",
                    view.hold_ms(task.node, &task.record.data) / 1_000
                ));
            }
            if let Some(silence_ms) = view.silence_ms {
                return Some(format!(
                    "waits {} s for its node: three times --dispatcher-heartbeat",
                    silence_ms / 1_000
                ));
            }
        }
        None
    }

    /// Why a slot that is not held up has no task, and its [`TaskStatus::restarts_after`].
    fn why_ended(&self, document: &Document, service: &Service, slot: u32) -> (String, Option<State>) {
        let own = self.recorded(document).map(|task| &task.record).filter(|record| record.slot == slot);
        let Some(last) = own.filter(|record| !record.is_move).max_by_key(|record| record.at_ms) else {
            return (String::new(), None);
        };
        // Clients show the first 75 characters.
        match (last.state, &last.error) {
            (_, Some(reason)) if last.is_deferred => (reason.clone(), None),
            (State::Failed, Some(error)) => (format!("{error}; waits for its restart"), Some(State::Failed)),
            (State::Complete, _) if service.job.is_none() => (RESTS.to_owned(), Some(State::Complete)),
            _ => (String::new(), None),
        }
    }

    /// The nodes that should have a task of a global service, and have no record of its present version.
    pub(super) fn idle_nodes(&self, document: &Document) -> Vec<NodeId> {
        let service = self.planned(document);
        let is_present = |task: &&ListedTask| task.record.version == document.version || task.record.state.is_live();
        let busy: BTreeSet<_> = self.recorded(document).filter(is_present).map(|task| task.node).collect();
        let blocked = self.blocked_fallbacks(document);
        let takes_task = |node: &NodeId| {
            refusal_of(self.planner.view(), &service, *node).is_none() && !blocked.contains_key(&(0, Some(*node)))
        };
        service.eligible.iter().copied().filter(|node| !busy.contains(node)).filter(takes_task).collect()
    }

    /// Slots without a task, or nodes without one of a global service. Slots that have run, and whose records are gone.
    pub(super) fn unrecorded(&self, document: &Document) -> Vec<TaskStatus<'static>> {
        let (service, finished) = (self.planned(document), self.finished(document));
        let live = || self.recorded(document).filter(|task| task.record.state.is_live() && self.counts(task));
        let blocked = self.blocked_fallbacks(document);
        let Mode::Replicated(replicas) = service.mode else {
            let has_task = |node| live().chain(finished.iter().copied()).any(|task: &ListedTask| task.node == node);
            let reason = |node| match refusal_of(self.planner.view(), &service, node) {
                Some(Refusal::Excluded | Refusal::Unreached) => None,
                Some(Refusal::Full) => self.wait_for_port(&service, node),
                Some(Refusal::EarlierAgent) => Some(needs_upgrade(&service)),
                Some(Refusal::NoRoom) => Some("insufficient resources on its node".to_owned()),
                // Clients count the nodes of a job once.
                None => blocked.get(&(0, Some(node))).cloned().or_else(|| service.job.is_some().then(String::new)),
            };
            let free = service.eligible.iter().copied().filter(|node| !has_task(*node));
            return free
                .filter_map(|node| Some(self.without_record(document, (0, Some(node)), "pending", reason(node)?)))
                .collect();
        };
        let unplaced = self.why_unplaced(document, &service);
        let finished: BTreeSet<_> = finished.into_iter().map(|task| task.record.slot).collect();
        let runs = || service.past.runs.0.range(..=replicas);
        let live: BTreeSet<_> = live().map(|task| task.record.slot).collect();
        let is_live = |slot: u32| live.contains(&slot);
        let closed = runs().filter(|(slot, run)| **run == Run::Complete || !is_live(**slot)).map(|(slot, _)| *slot);
        let empty = open_slots(&service, replicas, &closed.chain(finished.iter().copied()).collect()).into_iter();
        let waiting = empty.filter(|slot| !is_live(*slot)).map(|slot| {
            let reason = blocked.get(&(slot, None)).cloned();
            let (reason, restarts_after) =
                match reason.or_else(|| self.why_held_up(document, &service, slot, unplaced.as_ref())) {
                    Some(reason) => (reason, None),
                    None => self.why_ended(document, &service, slot),
                };
            TaskStatus { restarts_after, ..self.without_record(document, (slot, None), "pending", reason) }
        });
        let is_run = |task: &&ListedTask| {
            task.record.version == document.version && document.cuts.spare(task.record.slot, task.record.cut)
        };
        let recorded: BTreeSet<_> = self.recorded(document).filter(is_run).map(|task| task.record.slot).collect();
        let gone = runs().filter(|(slot, run)| {
            !recorded.contains(slot) || **run == Run::Complete && !finished.contains(slot) && !is_live(**slot)
        });
        let gone = gone.map(|(slot, run)| {
            let (state, reason) = match run {
                Run::Complete => ("complete", ""),
                Run::Failed => ("failed", "its node is gone"),
                Run::Begun => ("shutdown", "its only run was lost with its node"),
            };
            let desired = desired(document, document.spec.is_job() && *run == Run::Complete);
            TaskStatus { desired, ..self.without_record(document, (*slot, None), state, reason.to_owned()) }
        });
        waiting.chain(gone).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::model::protocol::Rules;
    use crate::planner::service::planned_service;

    #[test]
    fn job_has_as_many_open_slots_as_may_run_at_once() {
        let spec = |mode: Value| json!({ "Mode": mode });
        let open = |mode: Value, finished: &[u32]| {
            let version = Version { number: 1, is_rollback: false, rules: Rules::V3 };
            let service = planned_service("s1", version, &ServiceSpec::parse(&spec(mode)), std::iter::empty());
            open_slots(&service, 5, &finished.iter().copied().collect())
        };
        let job = json!({ "ReplicatedJob": { "MaxConcurrent": 2, "TotalCompletions": 5 } });
        assert_eq!(open(job.clone(), &[]), [0, 1]);
        assert_eq!(open(job.clone(), &[0, 2]), [1, 3]);
        assert_eq!(open(job, &[0, 1, 2, 3]), [4]);
        assert_eq!(open(json!({ "Replicated": { "Replicas": 5 } }), &[2]), [1, 3, 4, 5]);
    }
}
