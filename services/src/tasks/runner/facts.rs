//! What only the runner knows, as an input of the planner.

use gossipd::api::Member;
use gossipd::record::NodeId;

use super::Runner;
use super::own_tasks::OwnTask;
use super::uses::depends_on_volumes;
use crate::cluster::Tables;
use crate::planner::plan::{EngineState, OwnNode, TaskFacts};
use crate::planner::service::runs_once;

impl Runner {
    pub(super) fn own_node(&self, tables: &Tables, me: NodeId) -> OwnNode {
        let facts = |(id, task): (&String, &OwnTask)| {
            let document = tables.services.with_id(&task.service.id);
            let facts = TaskFacts {
                state: task.record.state,
                is_busy: task.is_busy,
                has_data: task.has_data(tables),
                depends_on_volumes: document.is_some_and(|document| depends_on_volumes(document)),
                is_finite: document.is_some_and(|document| document.spec.is_job() || runs_once(&document.spec)),
                volumes: self.volume_access(tables, me, id, task),
                is_arriving: self.arrival(task).is_some(),
                is_held: task.record.is_held,
                is_suspended: task.is_suspended,
            };
            (id.clone(), facts)
        };
        let is_outdated =
            |task: &OwnTask| Some(task.record.version < tables.services.with_id(&task.service.id)?.version);
        let may_restart = |task: &OwnTask| task.document.is_some() && is_outdated(task) == Some(true);
        let has_seals = tables.volumes.machines.get(me).is_some_and(|machine| machine.seals().next().is_some());
        let tasks = self.own.iter().filter(|(_, task)| task.record.state.is_live() || may_restart(task));
        OwnNode {
            engine: match (self.containers.are_known(), self.containers.is_engine_away()) {
                (true, _) => EngineState::Answers,
                (false, false) => EngineState::Silent,
                (false, true) => EngineState::Away,
            },
            can_store: !tables.own().is_some_and(Member::cannot_store),
            has_announced: self.volumes.is_published(),
            is_view_current: self.volumes.is_heard(tables, me),
            has_strays: self.containers.has_strays,
            is_in_move: has_seals || !self.own.access.local.holds.all().is_empty(),
            tasks: tasks.map(facts).collect(),
        }
    }
}
