//! Carries out the writes of the driver on other threads, and logs their failures. What is written, and when, is the driver's decision.

use std::collections::BTreeMap;
use std::sync::Arc;

use gossipd_core::driver::{Batch, InSlot};
use tokio::sync::mpsc;

use crate::agent::storage::database::{Database, DatabaseWrite};
use crate::agent::storage::shared::SharedState;
use crate::agent::storage::state_dir::StateDir;

/// A write has ended, or why it has failed.
pub(super) enum Ended {
    Batch(Result<(), String>),
    Generation(Result<(), String>),
}

/// See the module.
pub(super) struct Disk {
    state: SharedState,
    database: Arc<Database>,
    done: mpsc::Sender<Ended>,
    ends: mpsc::Receiver<Ended>,
    has_batch: bool,
    /// The errors of the last batch and the last generation. An error that repeats is logged once.
    batch_error: Option<String>,
    generation_error: Option<String>,
}

impl Disk {
    pub(super) fn new(state: SharedState) -> Self {
        // One batch and one generation at a time.
        let (done, ends) = mpsc::channel(2);
        let database = state.read().database();
        Self { state, database, done, ends, has_batch: false, batch_error: None, generation_error: None }
    }

    /// Whether a batch is being written.
    pub(super) const fn has_batch(&self) -> bool {
        self.has_batch
    }

    pub(super) fn store(&mut self, batch: Batch) {
        self.has_batch = true;
        let (database, done) = (Arc::clone(&self.database), self.done.clone());
        tokio::task::spawn_blocking(move || {
            let outcome = database.write(&writes(batch)).map_err(|error| error.to_string());
            // The protocol task may have ended.
            let _ = done.blocking_send(Ended::Batch(outcome));
        });
    }

    pub(super) fn store_generation(&self, generation: u64) {
        let (state, done) = (self.state.clone(), self.done.clone());
        tokio::spawn(async move {
            let outcome = state.write(move |dir| dir.persist_generation(generation)).await;
            // The protocol task may have ended.
            let _ = done.send(Ended::Generation(outcome.map_err(|error| error.to_string()))).await;
        });
    }

    pub(super) fn store_boot(&self) {
        let state = self.state.clone();
        tokio::spawn(async move {
            if let Err(error) = state.write(StateDir::note_boot).await {
                tracing::warn!(%error, "the next start of gossipd will check the endpoints as after a boot");
            }
        });
    }

    /// Waits for the end of a write; for ever if there is none. Cancel safe.
    pub(super) async fn ended(&mut self) -> Ended {
        // `self` holds a sender.
        let Some(ended) = self.ends.recv().await else { return std::future::pending().await };
        match &ended {
            Ended::Batch(outcome) => {
                self.has_batch = false;
                match changed(&mut self.batch_error, outcome) {
                    Some(Ok(())) => tracing::info!("the store can be written again"),
                    Some(Err(error)) => tracing::error!(
                        %error,
                        "cannot write to the database: this node acknowledges no spec changes until a write succeeds"
                    ),
                    None => {}
                }
            }
            Ended::Generation(outcome) => {
                if let Some(Err(error)) = changed(&mut self.generation_error, outcome) {
                    tracing::error!(%error, "cannot store this node's generation");
                }
            }
        }
        ended
    }
}

/// The outcome, if it differs from the last one.
fn changed<'a>(last: &mut Option<String>, outcome: &'a Result<(), String>) -> Option<&'a Result<(), String>> {
    let before = std::mem::replace(last, outcome.clone().err());
    (before != *last).then_some(outcome)
}

fn writes(Batch { specs, own_specs, deltas, leases }: Batch) -> Vec<DatabaseWrite> {
    let mut slots = BTreeMap::new();
    for (slot, new) in specs {
        let bytes = match new {
            InSlot::Entry(spec) => InSlot::Entry(spec.to_bytes()),
            InSlot::Deleted(at) => InSlot::Deleted(at),
            InSlot::Proven(at, proof) => InSlot::Proven(at, proof.to_bytes()),
            InSlot::Nothing => InSlot::Nothing,
        };
        slots.insert(slot, bytes);
    }
    slots.extend(own_specs.iter().filter_map(|spec| Some((spec.slot()?, InSlot::Entry(spec.to_bytes())))));

    let slots = slots.into_iter().map(|(slot, new)| DatabaseWrite::Spec(slot, new));
    let tables = deltas.into_iter().map(|(delta, history)| DatabaseWrite::Table { delta, history });
    let leases = leases.into_iter().map(|(endpoint, grace)| DatabaseWrite::Lease(endpoint, grace));
    slots.chain(tables).chain(leases).collect()
}
