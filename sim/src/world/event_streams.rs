//! The event streams of nodes, and the state of each watcher.

use std::collections::BTreeMap;

use gossipd::record::NodeId;
use gossipd::session::{History, Limits, Session, SnapshotItem};

use super::host::HostId;
use crate::scenario::watch_workload::{State, StreamChange};

/// The event stream of one process.
pub(super) struct Stream {
    pub(super) process: u64,
    /// The revision at which the process began.
    pub(super) first: u64,
    pub(super) limits: Limits,
    pub(super) history: History<StreamChange>,
    /// All changes since the start.
    pub(super) log: Vec<StreamChange>,
}

impl Stream {
    /// The expected revision of the last change that was dropped from the history.
    pub(super) fn floor(&self) -> u64 {
        let dropped = self.log.len().checked_sub(self.limits.changes + 1).and_then(|at| self.log.get(at));
        dropped.map_or(self.first, |change| change.revision)
    }

    pub(super) fn change(&self, revision: u64) -> Option<&StreamChange> {
        let at = self.log.binary_search_by_key(&revision, |change| change.revision).ok()?;
        self.log.get(at)
    }
}

/// One watcher.
#[derive(Default)]
pub(super) struct Watcher {
    /// The first revision of the process that it has last connected to.
    pub(super) first: u64,
    pub(super) session: Option<Session<SnapshotItem>>,
    /// The process that serves the session.
    pub(super) process: u64,
    /// The node that its revisions are from.
    pub(super) node: Option<NodeId>,
    /// The revision from which it would resume.
    pub(super) since: Option<u64>,
    /// The revision of the last change received, or of the snapshot.
    pub(super) last: u64,
    /// It has received `synced` in this session.
    pub(super) is_synced: bool,
    /// It has received a whole snapshot.
    pub(super) has_snapshot: bool,
    pub(super) state: State,
    pub(super) polls: u64,
    /// When its state was compared last, and at which revision.
    pub(super) audited: (u64, u64),
}

/// What happened to all watchers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WatcherCounts {
    /// Changes received.
    pub changes: u64,
    /// Sessions that began with a snapshot.
    pub snapshots: u64,
    /// Sessions that resumed an earlier one.
    pub resumed: u64,
    /// Sessions that could not be resumed.
    pub gone: u64,
    /// Sessions that ended because the watcher lagged.
    pub lagged: u64,
}

/// All event streams and their watchers.
#[derive(Default)]
pub(super) struct Watchers {
    pub(super) limits: BTreeMap<HostId, Limits>,
    pub(super) streams: BTreeMap<HostId, Stream>,
    pub(super) watchers: BTreeMap<(usize, HostId), Watcher>,
    pub(super) counts: WatcherCounts,
}
