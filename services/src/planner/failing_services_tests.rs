//! Services that fail for a month, on three nodes that know all of each other at once.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

use std::collections::BTreeMap;

use gossipd::record::{Availability, NodeId};

use super::arrivals::{Arrivals, Nodes};
use super::clock::Clock;
use super::homes::Storage;
use super::plan::{Action, Node, Service, Task, View, plan};
use crate::model::protocol::AGENT_NUMBER;
use crate::model::record::{STABLE_RUN_MS, TaskRecord, outdated};
use crate::model::resources::Resources;
use crate::model::service::{Mode, Restart};
use crate::model::task::State;

const DAY_MS: u64 = 24 * 3_600_000;
/// Time between two looks at the nodes while something happens, and while nothing does.
const TICKS_MS: [u64; 2] = [200, 300_000];

fn node(n: u8) -> NodeId {
    NodeId::from_bytes([n; 16])
}

struct Month {
    now_ms: u64,
    /// The tasks of each node.
    tasks: BTreeMap<NodeId, BTreeMap<String, TaskRecord>>,
    seen: BTreeMap<NodeId, (Arrivals, Nodes)>,
    /// Where tasks run.
    healthy: Vec<NodeId>,
    started: u32,
    last_start_ms: u64,
    /// The most ended tasks that a node had.
    ended_max: usize,
}

impl Month {
    fn new(healthy: &[NodeId]) -> Self {
        let nodes = [1, 2, 3].map(node);
        let (tasks, seen) = (nodes.map(|id| (id, BTreeMap::new())), nodes.map(|id| (id, Default::default())));
        let (healthy, tasks, seen) = (healthy.to_vec(), tasks.into(), seen.into());
        Self { now_ms: 0, tasks, seen, healthy, started: 0, last_start_ms: 0, ended_max: 0 }
    }

    fn set(&mut self, node: NodeId, id: &str, state: State) {
        let record = self.tasks.get_mut(&node).unwrap().get_mut(id).unwrap();
        *record = record.clone().with_state(state, None, self.now_ms, STABLE_RUN_MS);
    }

    /// What the agent of a node does. Returns whether it did something.
    fn look(&mut self, me: NodeId, service: &Service) -> bool {
        let starting = self.tasks[&me].iter().filter(|(_, record)| record.state == State::Starting);
        let starting: Vec<_> = starting.map(|(id, _)| id.clone()).collect();
        let ends = if self.healthy.contains(&me) { State::Running } else { State::Failed };
        starting.iter().for_each(|id| self.set(me, id, ends));
        let all = self.tasks.iter().flat_map(|(owner, tasks)| tasks.iter().map(|(id, record)| (*owner, id, record)));
        let all = all.map(|(owner, id, record)| Task::of(owner, id, "web", record));
        let (arrivals, nodes) = self.seen.get_mut(&me).unwrap();
        arrivals.update(self.now_ms, "web", all);
        let present = Node {
            down_since_ms: None,
            is_suspect: false,
            availability: Availability::Active,
            is_manager: true,
            is_worker: true,
            has_announced: true,
            has_failed_alone: false,
            can_store: true,
            missed_turns: [].into(),
            is_shutting_down: false,
            awaited_since_ms: None,
            restarting_since_ms: None,
            capacity: Resources::default(),
            agent: AGENT_NUMBER,
        };
        nodes.update(self.now_ms, [1, 2, 3].map(|n| (node(n), present.clone())));
        let view = View {
            me,
            clock: &Clock::at(self.now_ms),
            nodes: &nodes.all,
            membership_changed_ms: nodes.changed_ms,
            suspects_changed_ms: nodes.suspects_changed_ms,
            is_complete: true,
            has_never_synced: false,
            tasks: &arrivals.tasks,
            storage: &Storage::default(),
            silence_ms: None,
        };
        let actions = plan(view, service);
        let is_idle = actions.is_empty() && starting.is_empty();
        for action in actions {
            match action {
                Action::Claim { slot, rank, is_move } => {
                    let mut record = TaskRecord::new(slot, (service.version, rank), State::Claimed);
                    (record.is_move, record.at_ms) = (is_move, self.now_ms);
                    let earlier =
                        self.tasks.iter().flat_map(|(of, tasks)| tasks.values().map(move |record| (*of == me, record)));
                    record.count_failures(earlier);
                    self.started += 1;
                    self.last_start_ms = self.now_ms;
                    let id = format!("{:08x}", self.started.wrapping_mul(0x9e37_79b1));
                    self.tasks.get_mut(&me).unwrap().insert(id, record);
                }
                Action::Start { task } => self.set(me, &task, State::Starting),
                Action::Stop { task, .. } => self.set(me, &task, State::Shutdown),
                Action::ClaimFallback { .. }
                | Action::Update { .. }
                | Action::Prepare { .. }
                | Action::Restart { .. }
                | Action::Keep { .. } => {}
            }
        }
        let own = self.tasks.get_mut(&me).unwrap();
        let old = outdated(own.iter().map(|(id, record)| ("web", record, id.as_str())), |_| true, 5);
        old.iter().for_each(|id| _ = own.remove(id));
        self.ended_max = self.ended_max.max(own.values().filter(|record| !record.state.is_live()).count());
        !is_idle
    }

    fn run(&mut self, service: &Service) {
        while self.now_ms < 30 * DAY_MS {
            let acted = [1, 2, 3].map(|n| self.look(node(n), service));
            self.now_ms += TICKS_MS[usize::from(!acted.contains(&true))];
        }
    }
}

#[test]
#[ignore = "long"]
fn service_that_fails_for_a_month_leaves_ten_ended_tasks_on_a_node_at_most() {
    let service = Service::sample("web", 1, Mode::Replicated(3), [1, 2, 3].map(node).into());
    let service =
        Service { update_pause_ms: 5_000, restart: Restart { delay_ms: 30_000, ..service.restart }, ..service };
    for (healthy, starts_max) in [(&[][..], 3 * 30 * 24 * 4), (&[node(2), node(3)], 200)] {
        let mut month = Month::new(healthy);
        month.run(&service);
        assert!((5..=10).contains(&month.ended_max), "{} ended tasks on a node", month.ended_max);
        // Each slot is tried again after 16 minutes; a node that serves no slot, after 4 hours.
        assert!(month.started <= starts_max, "{} starts", month.started);
        assert!(month.last_start_ms > 29 * DAY_MS, "it has not given up");
    }
}
