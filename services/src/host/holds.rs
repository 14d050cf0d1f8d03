//! The volumes of this machine on which a move works. The move asks, and the runner stops their tasks. A hold ends with its value.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::model::volumes::move_seal::MoveSeal;

/// How long a move waits for the end of an earlier move. The command of that move may have lost its machine.
const EARLIER_WAIT: Duration = Duration::from_secs(20);
/// How long the runner may take to store a seal.
const SEAL_WAIT: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Held {
    /// What the runner has to store.
    pub(crate) seal: Option<MoveSeal>,
    /// No task uses the volume, and the seal is on the disk.
    pub(crate) is_done: bool,
}

/// By the names of the volumes. Its clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Holds(watch::Sender<BTreeMap<String, Held>>);

#[derive(Debug)]
pub(crate) struct Hold {
    holds: Holds,
    volumes: Vec<String>,
}

impl Holds {
    pub(crate) fn changes(&self) -> watch::Receiver<BTreeMap<String, Held>> {
        self.0.subscribe()
    }

    pub(crate) fn has(&self, volume: &str) -> bool {
        self.0.borrow().contains_key(volume)
    }

    /// The holds that wait for the runner.
    pub(crate) fn open(&self) -> Vec<(String, Option<MoveSeal>)> {
        let all = self.0.borrow();
        all.iter().filter(|(_, held)| !held.is_done).map(|(name, held)| (name.clone(), held.seal.clone())).collect()
    }

    pub(crate) fn set_done(&self, volume: &str) {
        self.0.send_modify(|all| all.get_mut(volume).into_iter().for_each(|held| held.is_done = true));
    }

    /// Returns when no task uses these volumes.
    ///
    /// # Errors
    /// Another move has one of them. A task has not ended within the limit.
    pub(crate) async fn take(&self, volumes: Vec<String>, limit: Duration) -> Result<Hold> {
        let (names, mut changes) = (volumes.join(", "), self.changes());
        let insert = |all: &mut BTreeMap<String, Held>| {
            let are_free = !volumes.iter().any(|name| all.contains_key(name));
            all.extend(volumes.iter().filter(|_| are_free).map(|name| (name.clone(), Held::default())));
            are_free
        };
        let taken = timeout(EARLIER_WAIT, async {
            while !self.0.send_if_modified(insert) && changes.changed().await.is_ok() {}
        });
        taken.await.ok().with_context(|| format!("another move works on volume {names}: wait for its end"))?;
        let hold = Hold { holds: self.clone(), volumes };
        let stopped = hold.done(limit).await;
        stopped.with_context(|| format!("a task with volume {names} does not stop: see 'gossipctl status' there"))?;
        Ok(hold)
    }
}

impl Hold {
    async fn done(&self, limit: Duration) -> Option<()> {
        let is_done = |all: &BTreeMap<String, Held>| {
            self.volumes.iter().all(|name| all.get(name).is_some_and(|held| held.is_done))
        };
        timeout(limit, self.holds.changes().wait_for(is_done)).await.ok()?.ok().map(drop)
    }

    /// Returns when these seals of its volumes are on the disk.
    ///
    /// # Errors
    /// They are not stored in time, but may be later.
    pub(crate) async fn seal(&self, mut seals: BTreeMap<String, MoveSeal>) -> Result<()> {
        let sealed = self.volumes.iter().filter_map(|name| seals.remove_entry(name));
        let sealed: Vec<_> = sealed.map(|(name, seal)| (name, Held { seal: Some(seal), is_done: false })).collect();
        anyhow::ensure!(seals.is_empty(), "the move does not hold all volumes that it seals");
        self.holds.0.send_modify(|all| all.extend(sealed));
        self.done(SEAL_WAIT)
            .await
            .context("the agent cannot store the state of its volumes: see 'gossipctl status' there")
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.holds.0.send_modify(|all| all.retain(|name, _| !self.volumes.contains(name)));
    }
}
