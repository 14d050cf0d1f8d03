//! The last look at the volumes of a task before its container starts. The planner has decided by a list that may be seconds old, and the
//! engine creates each volume that it lacks.

use anyhow::{Result, anyhow};

use super::access::Interrupted;
use crate::engine::api::Engine;
use crate::model::volumes::inventory::{Found, Mark};
use crate::model::volumes::machine::Volume;
use crate::model::volumes::root::Root;

/// A volume as the agent has announced it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Expected {
    pub(crate) name: String,
    /// Otherwise the task creates it.
    pub(crate) exists: bool,
    pub(crate) folder: Mark,
    pub(crate) export: Option<u64>,
    pub(crate) recorded: Option<Volume>,
    /// The volume exists, and is the home of the task.
    pub(crate) is_home: bool,
}

impl Expected {
    fn is(&self, found: &Found) -> bool {
        found.folder.is_none_or(|mark| mark == self.folder)
            && self.export.is_none_or(|export| export == found.export)
            && found.root.as_ref().and_then(|root| self.recorded.as_ref()?.absence(root)).is_none()
    }

    /// The folder on which the task is about to start, if the volume is its home.
    pub(crate) async fn home(&self, engine: &dyn Engine) -> Option<Root> {
        if !self.is_home {
            return None;
        }
        engine.find_volume(&self.name).await.ok()?.filter(|found| self.is(found))?.root
    }
}

/// # Errors
/// The engine does not have one of these volumes, or has another volume of that name.
pub(crate) async fn check_volumes(engine: &dyn Engine, volumes: impl Iterator<Item = &Expected>) -> Result<()> {
    for volume @ Expected { name, .. } in volumes {
        if !engine.find_volume(name).await?.is_some_and(|found| volume.is(&found)) {
            engine.happened().volumes.notify_one();
            return Err(anyhow!("the Docker Engine no longer has the same volume {name}").context(Interrupted));
        }
    }
    Ok(())
}
