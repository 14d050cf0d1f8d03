//! The event stream of `GET /v1/watch`: which messages a reader gets, and in which order. Without clock, socket or
//! JSON.
//!
//! * [`History`] stores the latest changes, once for all readers;
//! * [`Session`] is the state of one reader. It sends the snapshot or the missed changes, then `synced`, then each new
//!   change once, and at the end `lagged` or `closed`. [`gossipd_client::api::watch`] defines the order;
//! * [`snapshot()`] lists all objects that match a [`Filter`]. [`marked_snapshot`] also tells which networks of this node have all their tables.
//!
//! Sessions are pulled: [`Session::fill`] sends only as much as the reader can take. So a slow reader costs the memory
//! of its snapshot, which readers can share, and delays no one else. The daemon pulls for HTTP connections (`agent::http::watch`), the
//! simulator for readers that stall, crash and resume.
//!
//! `agent` adds JSON, heartbeats and access control.

#![deny(clippy::disallowed_types, clippy::disallowed_methods)]

mod history;
mod snapshot;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use gossipd_client::api::watch::CloseReason;
use gossipd_core::node::Mutant;

pub use self::history::{Entry, History, Limits, ReadResult};
pub use self::snapshot::{DownNodes, Filter, SnapshotItem, marked_snapshot, snapshot};

/// The state of the protocol core when a reader connects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Snapshot<I> {
    /// The revision of the latest change.
    pub revision: u64,
    /// The revision at which this process began.
    pub first_revision: u64,
    /// All objects that match the reader's filter, at `revision`; empty if the reader resumes. Readers can share them.
    pub items: Arc<Vec<I>>,
}

/// Why a reader cannot resume from a revision. It has to start with a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ResumeError {
    /// The revision is higher than the latest one. It comes from another daemon, or from an earlier process of this one
    /// whose state was lost.
    #[error(
        "it is in the future: this daemon is at revision {revision}; another daemon has sent it, or this one before its state was restored"
    )]
    FutureRevision {
        /// The latest revision of this daemon.
        revision: u64,
    },
    /// The revision is from an earlier process of this daemon.
    #[error("it is from an earlier run of this daemon; the present run began at revision {first}")]
    EarlierGeneration {
        /// The revision at which this process began.
        first: u64,
    },
    /// Changes after the revision were dropped from the history.
    #[error("later changes were dropped: the history begins at revision {oldest}")]
    Compacted {
        /// The lowest revision that a reader can resume from.
        oldest: u64,
    },
}

/// A message to a reader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StreamMessage<I, C> {
    /// The first message: describes the daemon.
    Hello,
    /// An object of the snapshot.
    Item(I),
    /// A change.
    Change(C),
    /// The reader has received everything up to this revision.
    Synced(u64),
    /// The last message: the changes after `last_sent` up to `missed_up_to` were dropped from the history.
    Lagged {
        /// The last revision that was sent or filtered out.
        last_sent: u64,
        /// The last missed revision.
        missed_up_to: u64,
    },
    /// The last message: there will be no more changes.
    Closed(CloseReason),
}

/// Receives the messages of a session.
pub trait Sink<I, C> {
    /// The free space in the buffer, in bytes (approximate).
    fn room(&self) -> usize;

    /// Adds a message to the buffer. Must accept it even if there is no free space.
    fn send(&mut self, message: StreamMessage<I, C>);
}

/// The state of one reader.
#[derive(Debug, Clone)]
pub struct Session<I> {
    /// The last revision that was sent or filtered out.
    cursor: u64,
    hello_pending: bool,
    /// The objects of the snapshot; empty when all were sent.
    items: Arc<Vec<I>>,
    /// The number of them that were sent.
    sent: usize,
    /// `synced` is sent when the cursor reaches this revision.
    synced_at: Option<u64>,
    is_finished: bool,
}

impl<I: Clone> Session<I> {
    /// Starts with the snapshot, or resumes after the revision `since`. `history` must not be ahead of `snapshot`, but
    /// may be behind it.
    ///
    /// # Errors
    /// [`ResumeError`] if the changes after `since` are not available.
    pub fn open<C>(snapshot: Snapshot<I>, since: Option<u64>, history: &History<C>) -> Result<Self, ResumeError> {
        let Snapshot { revision, first_revision: first, items } = snapshot;
        let oldest = history.oldest();
        match since {
            Some(since) if since > revision => return Err(ResumeError::FutureRevision { revision }),
            Some(since) if since < first => return Err(ResumeError::EarlierGeneration { first }),
            Some(since) if since < oldest => return Err(ResumeError::Compacted { oldest }),
            _ => {}
        }
        let repeated = u64::from(history.is_mutant(Mutant::RepeatChange));
        let cursor = since.map_or(revision, |since| since - repeated);
        Ok(Self { cursor, hello_pending: true, items, sent: 0, synced_at: Some(revision), is_finished: false })
    }

    /// The last revision that was sent or filtered out. A reader can resume from it.
    pub const fn cursor(&self) -> u64 {
        self.cursor
    }

    /// Whether `synced` was sent.
    pub const fn is_synced(&self) -> bool {
        self.synced_at.is_none()
    }

    /// Whether the last message was sent.
    pub const fn is_finished(&self) -> bool {
        self.is_finished
    }

    /// The number of snapshot objects that were not sent yet.
    pub fn pending(&self) -> usize {
        self.items.len() - self.sent
    }

    /// Sends all available messages, as long as `sink` has space. `read` must call [`History::read`] with the given
    /// cursor and number of bytes.
    pub fn fill<C>(&mut self, sink: &mut impl Sink<I, C>, read: impl FnOnce(u64, usize) -> ReadResult<C>) {
        if std::mem::take(&mut self.hello_pending) {
            sink.send(StreamMessage::Hello);
        }
        while sink.room() > 0 {
            let Some(item) = self.items.get(self.sent) else { break };
            sink.send(StreamMessage::Item(item.clone()));
            self.sent += 1;
        }
        if self.pending() == 0 && self.sent > 0 {
            (self.items, self.sent) = (Arc::default(), 0);
        }
        if self.synced_at.is_none_or(|at| self.cursor < at) && sink.room() > 0 {
            self.apply(read(self.cursor, sink.room()), sink);
        }
        let is_synced = self.pending() == 0 && !self.is_finished;
        if is_synced && self.synced_at.take_if(|at| self.cursor >= *at).is_some() {
            sink.send(StreamMessage::Synced(self.cursor));
        }
    }

    fn apply<C>(&mut self, read: ReadResult<C>, sink: &mut impl Sink<I, C>) {
        match read {
            ReadResult::Changes(changes, cursor) => {
                changes.into_iter().for_each(|change| sink.send(StreamMessage::Change(change)));
                self.cursor = cursor;
            }
            ReadResult::UpToDate => {}
            ReadResult::Lagged(missed_up_to) => {
                sink.send(StreamMessage::Lagged { last_sent: self.cursor, missed_up_to });
                self.is_finished = true;
            }
            ReadResult::Closed(reason) => {
                sink.send(StreamMessage::Closed(reason));
                self.is_finished = true;
            }
        }
    }
}
