//! Whether a task may begin to write, or to do work that is done once. The other nodes have to know of it first: this node may just have been
//! cut off, or be back with old news. Otherwise they start another task, perhaps with another volume.

use std::net::IpAddr;

use gossipd::api::Member;
use gossipd::record::{NodeId, Role, Status};

use super::container::{MESH_WAIT, TaskContainer};
use crate::cluster::ListedTask;
use crate::model::mutants::Mutant;

impl TaskContainer {
    /// Whether this task may begin to write, or to do work that is done once. The other nodes have to know of it: this node may just have been cut off, or back with old
    /// news. Otherwise they start another task, perhaps with another volume.
    pub(crate) async fn is_accepted(&self, me: NodeId, address: Option<IpAddr>) -> bool {
        let Ok(unconfirmed) = self.publish(address, false, Vec::new(), Some(MESH_WAIT)).await else { return false };
        let tables = self.access.tables.snapshot();
        let members = || tables.members.iter().filter(|member| member.status != Status::Left);
        let is_told = |node| !unconfirmed.contains(&node) || Mutant::StartsUnconfirmed.is_active();
        // The told members among some, and all of these.
        let count = |is_meant: fn(&Member) -> bool| {
            let meant = || members().filter(|member| is_meant(member));
            (meant().filter(|member| member.status == Status::Ready && is_told(member.id)).count(), meant().count())
        };
        let [(told, all), (told_managers, managers)] =
            [count(|_| true), count(|member| member.role == Some(Role::Manager))];
        // Of two halves, the planner lets only the half with most managers start such a task.
        let has_most = !self.is_only_run || 2 * told > all || 2 * told_managers > managers;
        let has_run = self.is_only_run && tables.tasks().iter().any(|task| self.is_earlier_run(task));
        let is_up = |node| tables.members.get(node).is_some_and(|member| member.status.is_up());
        let is_gone = |service: &str| tables.services.find(service).is_none();
        let is_rival = |task: &ListedTask| {
            if task.service_id == self.service.id {
                return task.record.slot == self.record.slot;
            }
            // Two managers may have created one service meanwhile, with two ids.
            is_gone(&task.service_id)
                && self.record.data.shares_folder(&task.record.data.folders)
                && !Mutant::IgnoresTwin.is_active()
        };
        let mut others = tables.tasks().iter().filter(|task| task.node != me && is_up(task.node));
        let has_rival = others.any(|task| task.record.state.has_begun() && is_rival(task));
        2 * told >= all && has_most && !has_rival && !has_run && !is_gone(&self.service.id)
    }

    /// Whether another task has been the run that this task would be.
    fn is_earlier_run(&self, task: &ListedTask) -> bool {
        let (own, other) = (&self.record, &task.record);
        let is_same = (other.slot, other.version) == (own.slot, own.version) && other.cut >= own.cut;
        task.service_id == self.service.id && task.name != self.name && is_same && other.container.is_some()
    }
}
