//! The last look at the volumes of a task before its container starts. The planner has decided by a list that may be seconds old, and the
//! engine creates each volume that it lacks.

use anyhow::{Result, anyhow};

use super::access::Interrupted;
use crate::engine::api::Engine;
use crate::model::volumes::inventory::{Found, Mark};
use crate::model::volumes::root_stamp::{Doubt, RootStamp};

/// A volume as the agent has announced it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Expected {
    pub(crate) name: String,
    /// Otherwise the task creates it.
    pub(crate) exists: bool,
    pub(crate) folder: Mark,
    pub(crate) export: Option<u64>,
    pub(crate) recorded: Option<RootStamp>,
    /// The id and the count of its next stamp, if it is the home of the task.
    pub(crate) next_stamp: Option<(u64, u64)>,
}

impl Expected {
    fn is(&self, found: Found) -> bool {
        found.folder.is_none_or(|mark| mark == self.folder)
            && self.export.is_none_or(|export| export == found.export)
            && found.root.and_then(|root| self.recorded?.obstacle(root)).is_none()
    }

    /// Stamps the volume. Returns the record, and what was wrong with the folder before. A failure stops no task.
    pub(crate) async fn stamp(&self, engine: &dyn Engine) -> Option<(RootStamp, Option<Doubt>)> {
        let (id, count) = self.next_stamp?;
        let root = engine.find_volume(&self.name).await.ok()?.filter(|found| self.is(*found))?.root?;
        let stamp = RootStamp { id, count, mount: root.mount };
        let written = engine.stamp_volume(&self.name, stamp).await;
        written.inspect_err(|error| tracing::debug!("volume {} gets no stamp: {error:#}", self.name)).ok()?;
        Some((stamp, self.recorded.and_then(|recorded| recorded.doubt(root))))
    }
}

/// # Errors
/// The engine does not have one of these volumes, or has another volume of that name.
pub(crate) async fn check_volumes(engine: &dyn Engine, volumes: impl Iterator<Item = &Expected>) -> Result<()> {
    for volume @ Expected { name, .. } in volumes {
        if !engine.find_volume(name).await?.is_some_and(|found| volume.is(found)) {
            engine.happened().volumes.notify_one();
            return Err(anyhow!("the Docker Engine no longer has the same volume {name}").context(Interrupted));
        }
    }
    Ok(())
}
