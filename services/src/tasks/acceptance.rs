//! Whether a task may begin to write, or to do work that is done once. The other nodes have to know of it first: this node may just have been
//! cut off, or be back with old news. Otherwise they start another task, perhaps with another volume.

use std::net::IpAddr;
use std::time::Duration;

use gossipd::api::Member;
use gossipd::record::{NodeId, Role, Status};
use tokio::time::sleep;

use super::container::{MESH_WAIT, TaskContainer};
use crate::cluster::{ListedTask, Tables};
use crate::model::mutants::Mutant;
use crate::model::past::Run;
use crate::planner::plan::Side;

/// Pause between two questions. After it, a node that was cut off has the news of the others.
const RETRY: Duration = Duration::from_secs(2);

impl TaskContainer {
    /// Publishes the task. Returns whether it may begin.
    pub(crate) async fn is_accepted(&self, me: NodeId) -> bool {
        self.is_confirmed(None).await && !self.has_rival(&self.access.tables.snapshot(), me)
    }

    /// The same for an only run whose record has its container. A node that has heard this record counts the run as begun, so to give up
    /// would cost the run. This waits for the confirmation, unless another task comes first.
    pub(super) async fn wait_until_accepted(&self, me: NodeId, address: IpAddr) -> bool {
        let mut was_confirmed = true;
        loop {
            let is_confirmed = self.is_confirmed(Some(address)).await;
            if self.has_rival(&self.access.tables.snapshot(), me) {
                return false;
            }
            if std::mem::replace(&mut was_confirmed, is_confirmed) && is_confirmed {
                return true;
            }
            tokio::select! {
                biased;
                () = self.cancelled.notified() => return false,
                () = sleep(RETRY) => {}
            }
        }
    }

    /// Publishes the task. Returns whether enough nodes have its record.
    async fn is_confirmed(&self, address: Option<IpAddr>) -> bool {
        let Ok(unconfirmed) = self.publish(address, false, Vec::new(), Some(MESH_WAIT)).await else { return false };
        let tables = self.access.tables.snapshot();
        let is_told = |member: &Member| {
            member.status == Status::Ready
                && (!unconfirmed.contains(&member.id) || Mutant::StartsUnconfirmed.is_active())
        };
        let members = tables.members.iter().filter(|member| member.status != Status::Left);
        let told = Side::of(members.map(|member| (is_told(member), member.role == Some(Role::Manager))));
        // Of two halves, the planner lets only the half with most managers start an only run.
        told.has_half() && (!self.is_only_run || told.has_majority())
    }

    /// Whether another task has the place of this task, or its service is gone.
    fn has_rival(&self, tables: &Tables, me: NodeId) -> bool {
        let is_up = |node| tables.members.get(node).is_some_and(|member| member.status.is_up());
        let is_gone = |service: &str| tables.services.find(service).is_none();
        let is_rival = |task: &ListedTask| {
            if task.service_id == self.service.id {
                return task.record.slot == self.record.slot && !Mutant::StartsBesideWriter.is_active();
            }
            // Two managers may have created one service meanwhile, with two ids.
            is_gone(&task.service_id)
                && self.record.data.shares_folder(&task.record.data.folders)
                && !Mutant::IgnoresTwin.is_active()
        };
        let mut others = tables.tasks().iter().filter(|task| task.node != me && is_up(task.node));
        others.any(|task| task.record.state.has_begun() && is_rival(task))
            || is_gone(&self.service.id)
            || self.is_only_run && self.has_earlier_run(tables)
    }

    /// Whether another task has been the run that this task would be.
    fn has_earlier_run(&self, tables: &Tables) -> bool {
        let own = &self.record;
        let is_run = |ListedTask { name, service_id, record: other, .. }: &ListedTask| {
            let is_same = (other.slot, other.version) == (own.slot, own.version) && other.cut >= own.cut;
            *service_id == self.service.id && *name != self.name && is_same && other.container.is_some()
        };
        let present = tables.services.with_id(&self.service.id).filter(|service| service.version == own.version);
        present.is_some_and(|service| tables.past(service).run(own.slot) > Some(Run::Begun))
            || tables.tasks().iter().any(is_run)
    }
}
