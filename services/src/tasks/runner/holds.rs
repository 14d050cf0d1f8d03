//! The runner's part in a move of volumes.
//!
//! A volume is *closed* while a move [holds](crate::host::holds) it, or [waits for its decision](crate::model::volumes::move_seal). No task starts
//! on it then, and the containers that use it stop. Their tasks stay live, and keep their slots. So new tasks take their places if the
//! volume stays, on a drained node too, and no failure is counted.

use anyhow::Result;
use gossipd::record::NodeId;

use super::Runner;
use super::own_tasks::OwnTask;
use super::uses::depends_on_volumes;
use crate::cluster::Tables;
use crate::model::mutants::Mutant;
use crate::model::protocol::Rules;
use crate::planner::plan::{MoveStep, VolumeAccess};

impl Runner {
    /// The volumes that a task writes, and those that it follows to read them.
    fn volumes_of(&self, tables: &Tables, id: &str, task: &OwnTask) -> Vec<String> {
        let mut volumes = task.record.data.volumes.clone();
        if let Some(document) =
            tables.services.with_id(&task.service.id).filter(|document| depends_on_volumes(document))
            && let Some(names) = self.own.names(tables, id, document)
        {
            // An update starts a task with the present spec.
            let sources = |is_written| document.spec.volumes_of_node(Rules::of(document.rules), is_written);
            volumes.extend(sources(false).chain(sources(true)).filter_map(|source| names.expand(source).ok()));
        }
        volumes
    }

    pub(super) fn volume_access(&self, tables: &Tables, me: NodeId, id: &str, task: &OwnTask) -> VolumeAccess {
        let (machines, volumes) = (&tables.volumes.machines, self.volumes_of(tables, id, task));
        let is_sealed = |volume: &str| machines.awaits_decision(me, volume) && !Mutant::IgnoresSeal.is_active();
        let is_missing = |name: &str| machines.volume(me, name).is_some_and(|volume| volume.on_disk().is_missing());
        if volumes.iter().any(|volume| self.own.access.local.holds.has(volume) || is_sealed(volume)) {
            VolumeAccess::Closed
        } else if task.record.is_held && volumes.iter().any(|volume| machines.is_left(me, volume) || is_missing(volume))
        {
            VolumeAccess::Gone
        } else {
            VolumeAccess::Open
        }
    }

    pub(super) async fn take_move_step(&mut self, id: &str, step: MoveStep) -> Result<()> {
        match step {
            // An action of the same pass stops the task.
            _ if self.own.get(id).is_none_or(|task| task.is_busy) => {}
            MoveStep::Suspend => {
                self.own.set_held(id);
                self.stop(id);
            }
            MoveStep::Resume => self.restart(id).await?,
            MoveStep::End => self.stop(id),
        }
        Ok(())
    }

    /// Tells the moves which volumes no container uses. A hold may be newer than the plan, so the tasks count as they are after the actions.
    pub(super) fn answer_holds(&mut self) {
        let (tables, holds) = (self.own.access.tables.snapshot(), self.own.access.local.holds.clone());
        for (volume, seal) in holds.open() {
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
