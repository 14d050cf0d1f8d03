//! `DELETE /volumes/NAME`. The ended container of a task stays, so that `docker volume prune` does not take its data. It must not keep a user
//! from removing the volume by its name when the service no longer wants the task, or its data is in another copy.

use gossipd_core::reserved::TASK_LABEL;

use super::api::Api;
use crate::cluster::Tables;
use crate::engine::api::Engine as _;
use crate::engine::containers::Listed;
use crate::model::service::Mode;

/// Whether a container is that of an ended task whose slot gets no further task on this copy of a volume.
fn is_history(tables: &Tables, container: &Listed, volume: &str) -> bool {
    let task = container.labels.get(TASK_LABEL).and_then(|name| tables.tasks().iter().find(|task| task.name == *name));
    task.is_some_and(|task| {
        let is_wanted = tables.services.with_id(&task.service_id).is_some_and(|service| match service.spec.mode {
            Mode::Replicated(replicas) => task.record.slot <= replicas && !service.spec.is_job(),
            Mode::Global => !service.spec.is_job(),
        });
        let is_left = tables.volumes.machines.is_left(task.node, volume);
        (!is_wanted || is_left) && !task.record.state.is_live() && !container.state.lives()
    })
}

impl Api {
    /// Removes the containers that have a volume, if all are history. Otherwise the engine refuses the request, and names them.
    pub(super) async fn release_volume(&self, name: &str) {
        let Ok(containers) = self.docker.containers("volume", name, true).await else { return };
        if containers.iter().all(|container| is_history(&self.tables.snapshot(), container, name)) {
            for container in containers {
                if let Err(error) = self.docker.remove(&container.id).await {
                    tracing::warn!("volume {name}: {error:#}");
                }
            }
        }
    }
}
