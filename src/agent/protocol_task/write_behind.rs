//! The queue between the protocol core and the database: writes happen later, on another thread.
//!
//! The protocol core never waits for the disk. Changes are collected here and written one transaction at a time.
//!
//! - Spec entries of other nodes: only the newest one of each slot is written. This node acknowledges it after the
//!   write.
//! - Own spec entries and endpoints: they take effect only after the write.
//! - After a failed write there is one attempt every second until the disk accepts a write, even if nothing else waits.
//!   So the finding `storage` ends by itself.
//! - The node tells the other nodes while its disk refuses writes ([`WriteBehind::take_news`]).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use gossipd_core::record::Version;
use gossipd_core::wire::endpoint_delta::{Delta, VersionRef};
use gossipd_core::wire::signed_spec::SignedSpec;
use tokio::sync::{mpsc, oneshot};

use crate::agent::storage::database::{Database, DatabaseWrite, InSlot};
use crate::agent::storage::files::StateError;

/// Time between two attempts to write to a disk that refuses.
const RETRY: Duration = Duration::from_secs(1);
/// How long after a refused write the disk counts as failing. A full disk takes some small writes between refusals.
const FAILING_FOR: Duration = Duration::from_secs(5);
/// Changes of own spec entries that may wait for the disk; more are refused.
const OWN_SPECS_MAX: usize = 256;
/// Deltas of own tables that may wait for the disk; more writes are refused.
const DELTAS_MAX: usize = 4_096;

/// Own spec entries or endpoints were not stored. They are not in force anywhere.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum StoreError {
    /// The disk refused the write.
    #[error("it was not stored, and is not in force: {0}")]
    Disk(String),
    /// Too many changes wait for the disk.
    #[error("too many writes are waiting for the disk; try again")]
    Busy,
}

/// A delta of an own table, and the table's version history after it.
pub(super) type OwnDelta = (Arc<Delta>, Vec<Version>);

/// The reply to a write into an own table.
type WriteReply = oneshot::Sender<Result<Option<VersionRef>, StoreError>>;

/// A write into an own table whose requester waits for the disk.
pub(super) struct PendingWrite {
    /// The version that must be stored before the reply: the one that this write produced, or the one before it.
    pub after: VersionRef,
    /// The version that this write produced. `None`: it changed nothing.
    pub version: Option<VersionRef>,
    /// Receives `version`.
    pub reply: WriteReply,
}

/// Own spec entries whose requester waits for the disk.
pub(super) struct PendingSpecs {
    /// The signed entries.
    pub specs: Vec<SignedSpec>,
    /// Receives them.
    pub reply: oneshot::Sender<Result<Vec<SignedSpec>, StoreError>>,
}

/// The result of a write, as [`WriteBehind::finish`] hands it out.
#[derive(Default)]
pub(super) struct Finished {
    /// Own spec entries that are stored.
    pub own_specs: Vec<PendingSpecs>,
    /// Deltas of own tables that are stored, in order.
    pub deltas: Vec<Arc<Delta>>,
    /// Writes to confirm after the deltas have been applied.
    pub writes: Vec<PendingWrite>,
    /// Spec entries of other nodes that are stored, by slot.
    pub specs: Vec<(u64, Arc<SignedSpec>)>,
    /// Deltas were not stored: the protocol core has to discard its uncommitted writes.
    pub deltas_lost: bool,
}

/// A finished transaction with everything that was in it.
pub(super) struct WriteOutcome {
    outcome: Result<(), StateError>,
    specs: BTreeMap<u64, InSlot<Arc<SignedSpec>>>,
    own_specs: Vec<PendingSpecs>,
    deltas: Vec<OwnDelta>,
}

/// Changes that wait for the disk.
pub(super) struct WriteBehind {
    database: Arc<Database>,
    done: mpsc::Sender<WriteOutcome>,
    outcomes: mpsc::Receiver<WriteOutcome>,
    specs: BTreeMap<u64, InSlot<Arc<SignedSpec>>>,
    own_specs: Vec<PendingSpecs>,
    deltas: Vec<OwnDelta>,
    writes: VecDeque<PendingWrite>,
    is_writing: bool,
    not_before: Option<Instant>,
    /// The error of the last write, if it failed. An error that repeats is logged once.
    error: Option<String>,
    /// Until when the disk counts as failing.
    failing_until: Option<Instant>,
    /// The other nodes were told that the disk fails.
    is_announced: bool,
}

impl WriteBehind {
    pub(super) fn new(database: Arc<Database>) -> Self {
        // One write at a time.
        let (done, outcomes) = mpsc::channel(1);
        Self {
            database,
            done,
            outcomes,
            specs: BTreeMap::new(),
            own_specs: Vec::new(),
            deltas: Vec::new(),
            writes: VecDeque::new(),
            is_writing: false,
            not_before: None,
            error: None,
            failing_until: None,
            is_announced: false,
        }
    }

    /// Stores another node's spec entry in `slot`, or deletes the one in it.
    pub(super) fn store_spec(&mut self, slot: u64, new: InSlot<Arc<SignedSpec>>) {
        self.specs.insert(slot, new);
    }

    /// Stores own spec entries; [`WriteBehind::finish`] hands them back.
    pub(super) fn store_own_specs(&mut self, specs: PendingSpecs) {
        if self.own_specs.len() < OWN_SPECS_MAX {
            self.own_specs.push(specs);
        } else {
            // The requester may have gone.
            let _ = specs.reply.send(Err(StoreError::Busy));
        }
    }

    /// Stores a delta of an own table; [`WriteBehind::finish`] hands it back.
    pub(super) fn store_delta(&mut self, delta: OwnDelta) {
        self.deltas.push(delta);
    }

    /// Whether another write into an own table is accepted.
    pub(super) fn has_room(&self) -> bool {
        self.deltas.len() < DELTAS_MAX && self.writes.len() < DELTAS_MAX
    }

    /// Replies once `version` is stored. A write that changed nothing (`None`) waits for the writes before it.
    pub(super) fn await_write(&mut self, version: Option<VersionRef>, reply: WriteReply) {
        match version.or_else(|| self.writes.back().map(|write| write.after)) {
            Some(after) => self.writes.push_back(PendingWrite { after, version, reply }),
            // The requester may have gone.
            None => drop(reply.send(Ok(None))),
        }
    }

    /// When [`WriteBehind::start_write`] must be called even if nothing else happens.
    pub(super) fn due(&self) -> Option<Instant> {
        let retry = self.not_before.filter(|_| !self.is_writing && !self.is_idle());
        retry.into_iter().chain(self.failing_until).min()
    }

    /// Whether the disk fails, if that has changed since the last call.
    pub(super) fn take_news(&mut self) -> Option<bool> {
        self.failing_until.take_if(|until| *until <= Instant::now());
        let is_failing = self.failing_until.is_some();
        (std::mem::replace(&mut self.is_announced, is_failing) != is_failing).then_some(is_failing)
    }

    /// Whether a write is in progress.
    pub(super) const fn is_writing(&self) -> bool {
        self.is_writing
    }

    /// Nothing waits, and the last write succeeded.
    fn is_idle(&self) -> bool {
        let is_empty = self.specs.is_empty() && self.own_specs.is_empty() && self.deltas.is_empty();
        is_empty && self.database.write_error().is_none()
    }

    /// Starts a write if something waits and no other write is in progress.
    pub(super) fn start_write(&mut self) {
        if self.is_writing || self.is_idle() || self.not_before.is_some_and(|at| Instant::now() < at) {
            return;
        }
        self.is_writing = true;
        self.not_before = None;
        let (specs, own_specs) = (std::mem::take(&mut self.specs), std::mem::take(&mut self.own_specs));
        let deltas = std::mem::take(&mut self.deltas);
        let (database, done) = (Arc::clone(&self.database), self.done.clone());
        tokio::task::spawn_blocking(move || {
            let own = own_specs.iter().flat_map(|pending| &pending.specs).filter_map(|spec| Some((spec.slot()?, spec)));
            let to_bytes = |new: &InSlot<Arc<SignedSpec>>| match new {
                InSlot::Entry(spec) => InSlot::Entry(spec.to_bytes()),
                InSlot::Deleted(at) => InSlot::Deleted(*at),
                InSlot::Nothing => InSlot::Nothing,
            };
            let mut slots: BTreeMap<u64, _> = specs.iter().map(|(slot, new)| (*slot, to_bytes(new))).collect();
            slots.extend(own.map(|(slot, spec)| (slot, InSlot::Entry(spec.to_bytes()))));
            let slots = slots.into_iter().map(|(slot, new)| DatabaseWrite::Spec(slot, new));
            let tables = deltas
                .iter()
                .map(|(delta, history)| DatabaseWrite::Table { delta: Arc::clone(delta), history: history.clone() });
            let writes: Vec<DatabaseWrite> = slots.chain(tables).collect();
            let outcome = database.write(&writes);
            // The protocol task may have ended.
            let _ = done.blocking_send(WriteOutcome { outcome, specs, own_specs, deltas });
        });
    }

    /// Waits for the end of the write in progress; for ever if there is none.
    pub(super) async fn written(&mut self) -> WriteOutcome {
        match self.outcomes.recv().await {
            Some(outcome) => outcome,
            // Does not happen: `self` holds a sender.
            None => std::future::pending().await,
        }
    }

    /// Evaluates a finished write. After a failure, requesters get the error, deltas are lost, and spec entries of
    /// other nodes are written again.
    pub(super) fn finish(&mut self, outcome: WriteOutcome) -> Finished {
        let WriteOutcome { outcome, specs, own_specs, deltas } = outcome;
        self.is_writing = false;
        let Err(error) = outcome else {
            if self.error.take().is_some() {
                tracing::info!("the store can be written again");
            }
            let deltas: Vec<_> = deltas.into_iter().map(|(delta, _)| delta).collect();
            let is_stored = |version: &VersionRef| {
                deltas.iter().any(|delta| delta.scope == version.scope && delta.version() >= version.version)
            };
            let ready = self.writes.iter().take_while(|write| is_stored(&write.after)).count();
            let writes = self.writes.drain(..ready).collect();
            let entry = |(slot, new)| match new {
                InSlot::Entry(spec) => Some((slot, spec)),
                InSlot::Deleted(_) | InSlot::Nothing => None,
            };
            let specs = specs.into_iter().filter_map(entry).collect();
            return Finished { own_specs, deltas, writes, specs, deltas_lost: false };
        };
        let text = Some(error.to_string());
        if self.error != text {
            tracing::error!(%error, retry_in = ?RETRY, "cannot write to the database: this node acknowledges no spec changes until a write succeeds");
            self.error = text;
        }
        self.not_before = Some(Instant::now() + RETRY);
        self.failing_until = Some(Instant::now() + FAILING_FOR);
        for (slot, new) in specs {
            self.specs.entry(slot).or_insert(new);
        }
        // Requesters may have gone.
        for pending in own_specs {
            let _ = pending.reply.send(Err(StoreError::Disk(error.to_string())));
        }
        // Deltas that came later continue those that were lost.
        let deltas_lost = !deltas.is_empty();
        if deltas_lost {
            self.deltas.clear();
            for write in self.writes.drain(..) {
                let _ = write.reply.send(Err(StoreError::Disk(error.to_string())));
            }
        }
        Finished { deltas_lost, ..Finished::default() }
    }

    /// Writes what still waits, before the task ends.
    pub(super) async fn close(mut self) {
        if self.is_writing {
            let outcome = self.written().await;
            self.finish(outcome);
        }
        self.own_specs.clear();
        self.not_before = None;
        self.start_write();
        if self.is_writing {
            let outcome = self.written().await;
            self.finish(outcome);
        }
    }
}
