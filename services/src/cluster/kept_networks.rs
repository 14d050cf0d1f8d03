//! A task keeps the networks that it was started with. So a failed update that removes a network cuts no old task off.
//!
//! Containers in a network that the update adds reach the old tasks on other nodes, too, as the virtual address leads to all tasks.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{ListedTask, NetworksInUse, Tables};
use crate::model::document::Document;
use crate::model::network::{Membership, TaskNetworks};

impl Tables {
    /// The networks of the tasks that run another version of a service, also of those that are stopping.
    pub(crate) fn networks_of_old_tasks<'a>(
        &'a self,
        service: &Document,
    ) -> impl Iterator<Item = &'a NetworksInUse> + use<'a> {
        let all = self.tasks.services().get(&service.id).map(|tasks| tasks.networks()).unwrap_or_default();
        let present = service.version;
        all.iter().filter(move |used| used.version != present)
    }

    /// Those among them in which a task still answers. A task on a dead node keeps no network after its update.
    pub(crate) fn kept_networks<'a>(&'a self, service: &Document) -> impl Iterator<Item = &'a TaskNetworks> + use<'a> {
        let is_up = |node| self.members.get(node).is_some_and(|member| member.status.is_up());
        let answers = move |used: &&NetworksInUse| used.tasks.iter().any(|task| !task.is_leaving && is_up(task.node));
        self.networks_of_old_tasks(service).filter(answers).map(|used| &used.networks)
    }

    /// The ids of the networks of a task.
    pub(crate) fn ids_of<'a>(&'a self, networks: &'a TaskNetworks) -> BTreeSet<&'a str> {
        networks.networks().map(|network| self.overlay_id(network)).collect()
    }

    /// The membership with which a task of a service has started.
    pub(crate) fn membership_of(&self, task: &ListedTask, service: &Document) -> Arc<Membership> {
        match task.record.networks.as_ref().filter(|_| task.record.version != service.version) {
            Some(networks) => Arc::new(service.spec.membership.within(networks)),
            None => Arc::clone(&service.spec.membership),
        }
    }
}
