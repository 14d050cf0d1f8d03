//! The last look at the volumes of a task before its container starts. The planner has decided by a list that may be seconds old, and the
//! engine creates each volume that it lacks.

use anyhow::{Result, anyhow};

use super::access::Interrupted;
use crate::engine::api::Engine;
use crate::model::volumes::inventory::{Found, Mark};

/// A volume as the agent has announced it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Expected {
    pub(crate) name: String,
    /// Otherwise the task creates it.
    pub(crate) exists: bool,
    pub(crate) folder: Mark,
    pub(crate) export: Option<u64>,
}

/// # Errors
/// The engine does not have one of these volumes, or has another volume of that name.
pub(crate) async fn check_volumes(engine: &dyn Engine, volumes: impl Iterator<Item = &Expected>) -> Result<()> {
    for Expected { name, folder, export, .. } in volumes {
        let is_it = |found: Found| {
            found.folder.is_none_or(|mark| mark == *folder) && export.is_none_or(|export| export == found.export)
        };
        if !engine.find_volume(name).await?.is_some_and(is_it) {
            engine.happened().volumes.notify_one();
            return Err(anyhow!("the Docker Engine no longer has the same volume {name}").context(Interrupted));
        }
    }
    Ok(())
}
