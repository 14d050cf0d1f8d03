//! The runner's part in a move of volumes.
//!
//! The target claims the slots first, and prepares their tasks, as in a drain.
//!
//! A volume is *closed* while a move [holds](crate::host::holds) it, or [waits for its decision](crate::model::volumes::move_seal). No task starts
//! on it then, and the containers that use it stop. Their tasks stay live, and keep their slots. So new tasks take their places if the
//! volume stays, on a drained node too, and no failure is counted.

use std::collections::BTreeMap;

use anyhow::Result;
use gossipd::record::NodeId;

use super::Runner;
use super::own_tasks::OwnTask;
use crate::cluster::Tables;
use crate::host::holds::{Held, Phase};
use crate::model::mutants::Mutant;
use crate::model::protocol::Rules;
use crate::model::record::TaskRecord;
use crate::model::task::State;
use crate::model::volumes::move_seal::Slot;
use crate::planner::plan::{MoveStep, VolumeAccess};

impl Runner {
    /// The volumes that a task writes or reads.
    fn volumes_of(&self, tables: &Tables, id: &str, task: &OwnTask) -> Vec<String> {
        let mut volumes = task.record.data.volumes.clone();
        if let Some(document) =
            tables.services.with_id(&task.service.id).filter(|document| !document.spec.mounts.is_empty())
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
        if volumes.iter().any(|volume| self.own.access.local.holds.closes(volume) || is_sealed(volume)) {
            VolumeAccess::Closed
        } else if task.record.is_held
            && volumes.iter().any(|volume| machines.is_left(me, volume) || machines.is_missing(me, volume))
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

    /// The hold that brings the slot of a claim to this node.
    pub(super) fn arrival(&self, task: &OwnTask) -> Option<Held> {
        let holds = (task.record.state == State::Claimed).then(|| self.own.access.local.holds.all())?;
        holds.into_iter().find(|held| held.arriving.iter().any(|slot| task.is_of(slot)))
    }

    /// This node lacks something that the claim of a move needs. No trace of the claim stays, as nothing is wrong with its service.
    pub(super) async fn refuse_arrival(&mut self, id: &str, reason: &str) {
        if let Some(task) = self.own.get(id)
            && let Some(held) = self.arrival(task)
        {
            let why = format!("{}.{} would not start there: {reason}", task.service.name, task.record.slot);
            self.own.access.local.holds.set_phase(&held.volumes, &Phase::Refused(why));
        }
        // Tried again with the next poll.
        let _ = self.own.remove(id).await;
    }

    /// With a claim, this node gets the secrets of the task, and other tasks leave its room and its volumes alone.
    async fn claim(&mut self, tables: &Tables, arriving: &[Slot]) -> Result<Phase> {
        for slot @ (service, number) in arriving {
            let has_task = self.own.iter().any(|(_, task)| task.is_of(slot) && task.record.state.is_live());
            let Some(document) = tables.services.find(service).filter(|_| !has_task) else { continue };
            if !self.has_room(document) {
                return Ok(Phase::Refused(format!("what {service}.{number} reserves is not free there")));
            }
            let record = TaskRecord::new(*number, (document.version, 0), State::Claimed);
            let id = self.own.create(document, TaskRecord { is_move: true, ..record }).await?;
            self.steps.prepare(&mut self.own, &id, document);
        }
        Ok(Phase::Preparing)
    }

    /// Takes each hold to its next phase. A hold may be newer than the plan, so the tasks count as they are after the actions.
    pub(super) async fn answer_holds(&mut self) -> Result<()> {
        for Held { volumes, arriving, phase } in self.own.access.local.holds.all() {
            let tables = self.own.access.tables.snapshot();
            let is_preparing = self.own.iter().any(|(_, task)| task.is_busy && self.arrival(task).is_some());
            let uses = |id, task| self.volumes_of(&tables, id, task).iter().any(|name| volumes.contains(name));
            let may_run = |task: &OwnTask| task.record.state.has_begun() && !task.is_suspended;
            let is_used =
                self.containers.has_strays || self.own.iter().any(|(id, task)| may_run(task) && uses(id, task));
            let next = match phase {
                Phase::Claiming => self.claim(&tables, &arriving).await?,
                Phase::Preparing if !is_preparing => Phase::Closing(BTreeMap::new()),
                Phase::Closing(seals) if !is_used && self.volumes.seal(&seals) => Phase::Closed,
                _ => continue,
            };
            self.own.access.local.holds.set_phase(&volumes, &next);
        }
        Ok(())
    }
}
