//! The runner's part in a move of volumes.
//!
//! A volume is *closed* while a move [holds](crate::host::holds) it, or [waits for its decision](crate::model::volumes::seal). No task starts
//! on it then, and the containers that use it stop. Their tasks stay live, and keep their slots. So the same containers start again if the
//! volume stays, on a drained node too, and no failure is counted.

use gossipd::record::NodeId;

use super::Runner;
use super::own_tasks::OwnTask;
use super::uses::depends_on_volumes;
use crate::cluster::Tables;
use crate::model::mutants::Mutant;
use crate::model::protocol::Rules;
use crate::model::task::State;
use crate::planner::service::runs_once;

impl Runner {
    /// The volumes that a task writes, and those that it follows to read them.
    fn volumes_of(&self, tables: &Tables, id: &str, task: &OwnTask) -> Vec<String> {
        let mut volumes = task.record.data.volumes.clone();
        if let Some(document) = tables.services.with_id(&task.service.id).filter(|one| depends_on_volumes(one))
            && let Some(names) = self.own.names(tables, id, document)
        {
            // An update starts a task with the present spec.
            let sources = |is_written| document.spec.volumes_of_node(Rules::of(document.rules), is_written);
            volumes.extend(sources(false).chain(sources(true)).filter_map(|source| names.expand(source).ok()));
        }
        volumes
    }

    fn is_closed(&self, tables: &Tables, me: NodeId, volume: &str) -> bool {
        self.own.access.local.holds.has(volume)
            || tables.volumes.machines.awaits_decision(me, volume) && !Mutant::IgnoresSeal.is_active()
    }

    /// Whether a task uses a closed volume.
    pub(super) fn is_held_back(&self, id: &str) -> bool {
        let (tables, Some(me), Some(task)) = (self.own.access.tables.snapshot(), self.own.me(), self.own.get(id))
        else {
            return false;
        };
        self.volumes_of(&tables, id, task).iter().any(|volume| self.is_closed(&tables, me, volume))
    }

    /// Stops the containers on closed volumes, starts them again, and tells the moves.
    pub(super) fn follow_holds(&mut self, me: NodeId) {
        let (tables, holds) = (self.own.access.tables.snapshot(), self.own.access.local.holds.clone());
        let (machines, open) = (&tables.volumes.machines, holds.open());
        // Otherwise the tables may lack a seal of this machine.
        if !self.volumes.is_published() || !self.volumes.is_heard(&tables, me) || !self.containers.are_known() {
            return;
        }
        let has_seals = machines.get(me).is_some_and(|own| own.seals().next().is_some());
        let may_be_closed = !open.is_empty() || has_seals;
        for id in self.own.idle(|own| own.record.is_held || may_be_closed && own.record.state == State::Running) {
            let Some(task) = self.own.get(&id) else { continue };
            let (is_held, is_closed) = (task.record.is_held, self.is_held_back(&id));
            let document = tables.services.with_id(&task.service.id);
            // A second start would be a second run.
            let is_finite = document.is_some_and(|one| one.spec.is_job() || runs_once(&one.spec));
            if !task.is_suspended && (is_held || is_closed && !is_finite) {
                self.steps.suspend(&mut self.own, &id);
            } else if is_held && !is_closed {
                match self.volumes_of(&tables, &id, task).iter().any(|volume| machines.is_left(me, volume)) {
                    true => self.stop(&id),
                    false => self.steps.start_again(&mut self.own, &id),
                }
            }
        }
        for (volume, seal) in open {
            let may_run = |(id, task): (&String, &OwnTask)| {
                let may_run = task.record.state.has_begun() && !task.is_suspended;
                may_run && self.volumes_of(&tables, id, task).contains(&volume)
            };
            let is_idle = !self.own.iter().any(may_run) && !self.containers.has_strays;
            if is_idle && seal.is_none_or(|seal| self.volumes.seal(&volume, seal)) {
                holds.set_done(&volume);
            }
        }
    }
}
