//! The tasks of all nodes as the planner needs them. This node knows its own tasks better than the tables do. Only the services whose tasks
//! have changed are read again.

use std::collections::{BTreeMap, BTreeSet};

use gossipd::record::NodeId;

use super::own_tasks::OwnTasks;
use crate::cluster::stamps::Stamp;
use crate::cluster::{ListedTask, Tables};
use crate::host::clock::now_unix_ms;
use crate::model::record::TaskRecord;
use crate::model::task::State;
use crate::planner::arrivals::{Arrivals, Nodes};
use crate::planner::plan::Task;

/// What has changed since the last pass.
#[derive(Debug, Default)]
pub(super) struct Changed {
    /// The ids of the services whose tasks have changed.
    pub(super) services: BTreeSet<String>,
    /// The plan of any service may be another.
    pub(super) is_general: bool,
    /// Services may have been created or removed.
    pub(super) has_registers: bool,
}

#[derive(Debug, Default)]
pub(super) struct KnownTasks {
    pub(super) arrivals: Arrivals,
    /// The tables of the last pass.
    read: Stamp,
    /// This node at that time, and the nodes that were up.
    nodes: Option<(NodeId, BTreeSet<NodeId>)>,
    /// The tasks of this node at that time, each with the id of its service.
    own: BTreeMap<String, (String, TaskRecord)>,
}

impl KnownTasks {
    pub(super) fn update(
        &mut self,
        now_ms: u64,
        me: NodeId,
        own: &OwnTasks,
        tables: &Tables,
        nodes: &Nodes,
    ) -> Changed {
        let up = nodes.all.iter().filter(|(_, node)| node.down_since_ms.is_none());
        let up: BTreeSet<_> = up.map(|(id, _)| *id).collect();
        let has_other_nodes = self.nodes.as_ref().is_none_or(|(node, before)| *node != me || *before != up);

        let mut changed = self.compare_own(own);
        let specs = tables.changed_specs(self.read);
        changed.is_general |= has_other_nodes || specs.is_none();
        changed.has_registers = tables.stamps.registers > self.read;
        changed.services.extend(specs.into_iter().flatten().cloned());
        let listed = tables.tasks().services();
        if let Some(recent) = tables.tasks().changed_since(self.read).filter(|_| !has_other_nodes) {
            changed.services.extend(recent.into_iter().filter(|id| listed.contains_key(*id)).cloned());
        } else {
            let newer = listed.iter().filter(|(_, tasks)| has_other_nodes || tasks.changed > self.read);
            changed.services.extend(newer.map(|(id, _)| id.clone()));
        }
        if changed.is_general {
            changed.services.extend(self.arrivals.tasks.services().filter(|id| !listed.contains_key(*id)).cloned());
        }

        for service in &changed.services {
            let others = tables.tasks().of_service(service).filter(|task| task.node != me || own.is_unreadable(task));
            let others = others.map(|task| planned(task, up.contains(&task.node)));
            let of_node = own.iter().filter(|(_, task)| task.service.id == *service);
            let of_node = of_node.map(|(id, task)| Task {
                earlier_ms: ended_for_ms(&task.record),
                ..Task::of(me, id, service, &task.record)
            });
            self.arrivals.update(now_ms, service, others.chain(of_node));
        }
        self.read = tables.stamps.latest;
        self.nodes = Some((me, up));
        changed
    }

    /// Makes the next update read all tasks.
    #[cfg(test)]
    pub(super) fn forget(&mut self) {
        self.nodes = None;
        self.own.clear();
    }

    fn compare_own(&mut self, own: &OwnTasks) -> Changed {
        let mut changed = Changed::default();
        let mut note = |service: &String, record: &TaskRecord| {
            changed.services.insert(service.clone());
            changed.is_general |= record.concerns_others();
        };
        self.own.retain(|id, (service, record)| {
            let is_same = own.get(id).is_some_and(|task| task.record == *record);
            if !is_same {
                note(service, record);
            }
            is_same
        });
        for (id, task) in own.iter() {
            if !self.own.contains_key(id) {
                note(&task.service.id, &task.record);
                self.own.insert(id.clone(), (task.service.id.clone(), task.record.clone()));
            }
        }
        changed
    }
}

/// How long ago a task of this node has ended. An earlier process may have seen that.
fn ended_for_ms(record: &TaskRecord) -> u64 {
    if record.state.is_live() { 0 } else { now_unix_ms().saturating_sub(record.at_ms) }
}

/// A record says "running" while its node is down, while the task stops, and after a reboot until the node's engine answers. To the planner,
/// such a task starts: it holds its slot, no other task gives way to it, and its time as a running task begins again.
fn planned(listed: &ListedTask, is_node_up: bool) -> Task {
    let mut task = Task::of(listed.node, &listed.name, &listed.service_id, &listed.record);
    if task.state == State::Running && !(listed.is_enabled && is_node_up) {
        task.state = State::Starting;
    }
    task
}
