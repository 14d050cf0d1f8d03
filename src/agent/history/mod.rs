//! The history: what this node has seen, in files that outlive the daemon. `daemon_tasks::history` feeds it.
//!
//! | module | content |
//! |---|---|
//! | `entries` | objects and changes of the event stream as entries (pure) |
//! | `noise` | limits the entries about one object (pure) |
//! | `files` | the folder, and the budgets of its files |
//! | `recorder` | writes entries, and makes up for gaps |
//! | `reading` | selects the lines for a query |
//!
//! To record something new, begin in `entries`. `gossipctl/commands/history` puts entries together as rows.

pub(super) mod entries;
mod files;
mod noise;
pub(super) mod reading;
pub(super) mod recorder;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex};

use gossipd_client::api::HistoryEntry;
use tokio::sync::{Semaphore, watch};

/// The folder in the state directory.
pub(super) const FOLDER: &str = "history";
/// Answers at the same time. Each can have the whole history in memory.
const READERS_MAX: usize = 4;

/// What the task that writes shares with readers.
#[derive(Debug)]
pub(super) struct Shared {
    /// A reader counts this up to have all changes written.
    pub wanted: watch::Sender<u64>,
    /// The count up to which that is done.
    pub written: watch::Sender<u64>,
    /// The present gap, while nothing can be written.
    pub unwritten: Mutex<Option<HistoryEntry>>,
    pub readers: Arc<Semaphore>,
}

impl Default for Shared {
    fn default() -> Self {
        let (wanted, written, unwritten) = Default::default();
        Self { wanted, written, unwritten, readers: Arc::new(Semaphore::new(READERS_MAX)) }
    }
}
