//! The volumes of this machine on which a move works. The move asks, and the runner prepares and stops tasks. A hold ends with its value.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::model::volumes::move_seal::{MoveSeal, Slot};

/// How long a move waits for the end of an earlier move. The command of that move may have lost its machine.
const EARLIER_WAIT: Duration = Duration::from_secs(20);
/// How long the runner may take to store a seal.
const SEAL_WAIT: Duration = Duration::from_secs(15);

/// What the runner does next for a hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    Claiming,
    /// The claims get all that their tasks need. No task has stopped yet.
    Preparing,
    /// The tasks that use the volumes stop, and these seals are stored.
    Closing(BTreeMap<String, MoveSeal>),
    Closed,
    /// Why a slot would not start here.
    Refused(String),
}

#[derive(Debug, Clone)]
pub(crate) struct Held {
    pub(crate) volumes: Vec<String>,
    /// The slots that the move brings to this machine.
    pub(crate) arriving: Vec<Slot>,
    pub(crate) phase: Phase,
}

/// Its clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Holds(watch::Sender<Vec<Held>>);

#[derive(Debug)]
pub(crate) struct Hold {
    holds: Holds,
    volumes: Vec<String>,
}

impl Holds {
    pub(crate) fn changes(&self) -> watch::Receiver<Vec<Held>> {
        self.0.subscribe()
    }

    pub(crate) fn all(&self) -> Vec<Held> {
        self.0.borrow().clone()
    }

    /// Whether no task may use a volume.
    pub(crate) fn closes(&self, volume: &String) -> bool {
        let is_closing = |held: &Held| matches!(held.phase, Phase::Closing(_) | Phase::Closed);
        self.0.borrow().iter().any(|held| is_closing(held) && held.volumes.contains(volume))
    }

    pub(crate) fn set_phase(&self, volumes: &[String], phase: &Phase) {
        self.0.send_modify(|all| {
            all.iter_mut().filter(|held| held.volumes == volumes).for_each(|held| held.phase = phase.clone())
        });
    }

    /// Returns when the arriving slots are ready to start, and no task uses these volumes.
    ///
    /// # Errors
    /// Another move has one of the volumes. A slot would not start here. The limit has passed.
    pub(crate) async fn take(&self, volumes: Vec<String>, arriving: Vec<Slot>, limit: Duration) -> Result<Hold> {
        let (names, mut changes) = (volumes.join(", "), self.changes());
        let new = Held { volumes: volumes.clone(), arriving, phase: Phase::Claiming };
        let insert = |all: &mut Vec<Held>| {
            let are_free = !all.iter().flat_map(|held| &held.volumes).any(|name| volumes.contains(name));
            all.extend(are_free.then(|| new.clone()));
            are_free
        };
        let taken = timeout(EARLIER_WAIT, async {
            while !self.0.send_if_modified(insert) && changes.changed().await.is_ok() {}
        });
        taken.await.ok().with_context(|| format!("another move works on volume {names}: wait for its end"))?;
        let hold = Hold { holds: self.clone(), volumes };
        match hold.outcome(limit).await {
            Some(Phase::Closed) => Ok(hold),
            Some(Phase::Refused(why)) => bail!(why),
            _ => bail!("a task with volume {names} does not stop, or gets no image: see 'gossipctl status' there"),
        }
    }
}

impl Hold {
    async fn outcome(&self, limit: Duration) -> Option<Phase> {
        let phase = |all: &[Held]| Some(all.iter().find(|held| held.volumes == self.volumes)?.phase.clone());
        let has_ended = |all: &Vec<Held>| matches!(phase(all), Some(Phase::Closed | Phase::Refused(_)));
        phase(&timeout(limit, self.holds.changes().wait_for(has_ended)).await.ok()?.ok()?)
    }

    /// Returns when these seals of its volumes are on the disk.
    ///
    /// # Errors
    /// They are not stored in time, but may be later.
    pub(crate) async fn seal(&self, seals: BTreeMap<String, MoveSeal>) -> Result<()> {
        let are_held = seals.keys().all(|name| self.volumes.contains(name));
        ensure!(are_held, "the move does not hold all volumes that it seals");
        self.holds.set_phase(&self.volumes, &Phase::Closing(seals));
        let is_stored = self.outcome(SEAL_WAIT).await == Some(Phase::Closed);
        ensure!(is_stored, "the agent cannot store the state of its volumes: see 'gossipctl status' there");
        Ok(())
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.holds.0.send_modify(|all| all.retain(|held| held.volumes != self.volumes));
    }
}
