//! The containers of tasks, as they are. The engine's list alone does not tell that: on a full disk, the engine cannot store the end of a
//! container, and lists it as running until its next start. Its event and its answer about that container are right.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use gossipd_core::reserved::TASK_LABEL;
use tokio::time::{Instant, timeout, timeout_at};

use super::steps::ENGINE_GRACE;
use crate::engine::api::Engine;
use crate::engine::containers::Listed;

/// How long a list waits for all answers about single containers.
const QUESTIONS_TIMEOUT: Duration = Duration::from_secs(1);

/// What one list passes on to the next list.
#[derive(Debug, Clone, Default)]
pub(super) struct Doubts {
    /// The ids of the containers that the list has wrongly, and of those that the next list may have wrongly.
    containers: BTreeSet<String>,
    /// The list may have any container wrongly.
    is_general: bool,
    /// The engine's folder, from a wrong list until its disk has room.
    pub(super) full_disk: Option<PathBuf>,
}

impl Doubts {
    /// Adds what the events of the engine have told since the last call.
    pub(super) fn hear(&mut self, engine: &dyn Engine) {
        match engine.happened().take_ended() {
            Some(mut ended) => self.containers.append(&mut ended),
            None => self.is_general = true,
        }
    }

    /// Lists the containers, and asks about each doubtful container that the list has as running.
    pub(super) async fn list(self, engine: &dyn Engine) -> Result<(Vec<Listed>, Self)> {
        let listed = timeout(ENGINE_GRACE, engine.list(TASK_LABEL, true)).await;
        let mut listed = listed.context("the Docker Engine does not answer")??;
        let (end, mut wrong) = (Instant::now() + QUESTIONS_TIMEOUT, BTreeSet::new());
        let is_doubtful = |container: &&mut Listed| {
            container.state.lives() && (self.is_general || self.containers.contains(&container.id))
        };
        for one in listed.iter_mut().filter(is_doubtful) {
            // The engine may be busy with the container, or have removed it. The next list asks again.
            match timeout_at(end, engine.inspect(&one.id)).await {
                Ok(Ok(found)) if found.state.running => continue,
                Ok(Ok(found)) => one.state = found.state.status,
                _ => {}
            }
            wrong.insert(one.id.clone());
        }
        let may_be_full = self.full_disk.is_some() || !wrong.is_empty();
        let asked =
            if may_be_full { timeout_at(end, engine.full_disk()).await.ok().and_then(Result::ok) } else { None };
        let full_disk = asked.unwrap_or(self.full_disk);
        Ok((listed, Self { containers: wrong, is_general: false, full_disk }))
    }
}
