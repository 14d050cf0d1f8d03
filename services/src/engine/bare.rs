//! Containers without mounts, which tell the links of an image. They never start.
//!
//! The engine mounts all volumes of a container for each question about a path, and a plugin may attach a disk for that. A bare container
//! has none of a task's labels, and no volume.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Result;
use serde_json::{Map, json};

use super::Docker;
use super::api::Engine as _;
use crate::model::crypto::random;
use crate::model::ids::id;
use crate::model::json::path;

/// A random id follows.
const NAME_PREFIX: &str = "gossipd-links-";

/// The names of the bare containers that this process uses.
#[derive(Debug, Clone, Default)]
pub(super) struct InUse(Arc<Mutex<BTreeSet<String>>>);

impl InUse {
    fn names(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The container ends with this value, also if its task is stopped in the middle of a start.
#[derive(Debug)]
pub(crate) struct BareContainer {
    pub(crate) name: String,
    /// None: the engine is simulated.
    docker: Option<Docker>,
}

impl BareContainer {
    #[cfg(test)]
    pub(crate) const fn simulated() -> Self {
        Self { name: String::new(), docker: None }
    }
}

impl Drop for BareContainer {
    fn drop(&mut self) {
        let Some(docker) = self.docker.take() else { return };
        let name = std::mem::take(&mut self.name);
        docker.bare.names().remove(&name);
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { docker.remove_bare(&name).await });
        }
    }
}

impl Docker {
    /// See [`Engine::create_bare`](super::api::Engine::create_bare).
    pub(super) async fn bare_container(&self, image: &str) -> Result<BareContainer> {
        // A tmpfs in their place keeps the engine from creating and filling the volumes of the image. It is mounted only at a start.
        let found = self.get(&format!("/images/{image}/json")).await?;
        let volumes = path(&found, "Config.Volumes").as_object().into_iter().flat_map(Map::keys);
        let tmpfs: Map<_, _> =
            volumes.map(|target| (format!("/{}", target.trim_start_matches('/')), "".into())).collect();
        let request = json!({ "Image": image, "Entrypoint": ["never-started"], "NetworkDisabled": true,
            "HostConfig": { "NetworkMode": "none", "Tmpfs": tmpfs } });

        let name = format!("{NAME_PREFIX}{}", id(u128::from_be_bytes(random()?)));
        self.bare.names().insert(name.clone());
        let container = BareContainer { name, docker: Some(self.clone()) };
        self.post(&format!("/containers/create?name={}", container.name), &request).await?;
        Ok(container)
    }

    /// Removes the bare containers that a crash of the agent or of the engine has left.
    pub(super) async fn remove_left_bare_containers(self) {
        for container in self.containers("name", NAME_PREFIX, true).await.unwrap_or_default() {
            let name = container.names().find(|name| name.starts_with(NAME_PREFIX));
            if let Some(name) = name.filter(|name| !self.bare.names().contains(*name)) {
                self.remove_bare(name).await;
            }
        }
    }

    async fn remove_bare(&self, name: &str) {
        if let Err(error) = self.remove(name).await {
            tracing::warn!("container {name} stays until the agent or the engine restarts: {error:#}");
        }
    }
}
