//! The event log of a membership: recent changes for the readers of the event stream.
//!
//! Each change is serialised once. Readers keep a cursor and read when their connection can take more. `session`
//! decides which changes are kept and what a reader gets; `http::watch` sends it.
//!
//! The view (`joined` and `isolated`) is a state beside the changes, and has no revision: each reader is told its present value. A worse
//! state is sent before the pending changes, and a better state after them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};

use axum::body::Bytes;
use gossipd_client::api::Member;
use gossipd_client::api::watch::{Change, CloseReason, Line, Topic, Values, View, matches_labels, matches_status};
use gossipd_core::node::Node;
use gossipd_core::record::Status;
use gossipd_core::record::network::NetworkId;
use tokio::sync::watch;

use super::hiding::{Sight, hide_change, is_private};
use super::metrics;
use super::mutex::lock;
use crate::session::{
    Entry, Filter, History, Limits, ReadResult, ResumeError, Session, Snapshot, SnapshotItem, marked_snapshot,
};

/// Kept changes: more than one for each node of a large cluster and each endpoint of a large network. So readers can
/// resume after a restart, and while this node attaches to such a network.
const LIMITS: Limits = Limits { changes: 16_384, bytes: 8 << 20 };
/// Concurrent readers: a few for each program of a machine. Each needs some buffers for its connection.
const READERS_MAX: usize = 256;

/// A serialised change, with the values that filters need.
struct LoggedChange {
    line: Bytes,
    /// The line for readers without write access, once such a reader has asked. None: they get the same line.
    public: Option<OnceLock<Bytes>>,
    topic: Option<Topic>,
    network: Option<NetworkId>,
    /// A member's status before and after the change.
    statuses: [Option<Status>; 2],
    /// A member's labels before and after the change, if it has any.
    labels: Vec<BTreeMap<String, String>>,
}

impl LoggedChange {
    fn new(what: Values, line: Bytes) -> Self {
        let (topic, network) = (what.topic(), what.network());
        let public = is_private(&what).then(OnceLock::new);
        let members = match what {
            Values::Members { old, new } => [old, new],
            _ => [None, None],
        };
        let status = |member: &Option<Box<Member>>| member.as_ref().map(|member| member.status);
        let statuses = members.each_ref().map(status);
        let labels = members.into_iter().flatten().map(|member| member.labels);
        Self { line, public, topic, network, statuses, labels: labels.filter(|labels| !labels.is_empty()).collect() }
    }

    fn line_for(&self, sight: Sight) -> &Bytes {
        let hide = || {
            let Ok(Line::Change(mut change)) = serde_json::from_slice(&self.line) else { return Bytes::new() };
            hide_change(&mut change.values);
            serialised(&Line::Change(change)).unwrap_or_default()
        };
        match &self.public {
            Some(public) if sight == Sight::Public => public.get_or_init(hide),
            _ => &self.line,
        }
    }

    /// Approximate size in memory. A line for readers can double it, and is not counted: all callers can resume equally far.
    fn bytes(&self) -> usize {
        let labels = self.labels.iter().flatten().map(|(key, value)| key.len() + value.len() + 2 * size_of::<String>());
        size_of::<Entry<Self>>() + self.line.len() + labels.sum::<usize>()
    }

    /// Whether the filter selects this change.
    fn fits(&self, filter: &Filter) -> bool {
        let Self { line: _, public: _, topic, network, statuses: [old, new], labels } = self;
        topic.is_some_and(|topic| filter.wants_topic(topic))
            && network.is_none_or(|network| filter.wants_network(network))
            && (*topic != Some(Topic::Members)
                || matches_status(&filter.statuses, *old, *new)
                    && (filter.labels.is_empty() || labels.iter().any(|labels| matches_labels(&filter.labels, labels))))
    }
}

fn serialised(line: &Line) -> Option<Bytes> {
    let text = serde_json::to_string(line).ok()? + "\n";
    // A copy has no spare room, which the limit would not count.
    Some(Bytes::copy_from_slice(text.as_bytes()))
}

struct Log {
    history: History<LoggedChange>,
    /// How well this node knows its cluster after the last change.
    view: View,
    readers: usize,
    readers_max: usize,
}

/// The maximum number of readers is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the event stream has {max} readers, which is the maximum")]
pub(super) struct Full {
    max: usize,
}

/// A snapshot, as long as a reader has it.
struct SharedSnapshot {
    revision: u64,
    filter: Filter,
    /// A weak pointer to a slice would keep the memory of all items.
    items: Weak<Vec<SnapshotItem>>,
}

/// The event log of one membership.
pub(super) struct EventLog {
    log: Mutex<Log>,
    /// Incremented with each change, also of the view, and when the log is closed.
    signal: watch::Sender<u64>,
    /// The latest snapshot.
    latest: Mutex<Option<SharedSnapshot>>,
}

impl EventLog {
    /// An empty log. Its first change will have the revision after `revision`.
    pub(super) fn new(revision: u64) -> Self {
        Self::with_limits(revision, LIMITS, READERS_MAX)
    }

    /// The same, with other limits.
    pub(super) fn with_limits(revision: u64, limits: Limits, readers_max: usize) -> Self {
        let log = Log { history: History::new(revision, limits), view: View::default(), readers: 0, readers_max };
        Self { log: Mutex::new(log), signal: watch::Sender::new(0), latest: Mutex::new(None) }
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        lock(&self.log)
    }

    /// Appends a change, with a higher revision than all before, and wakes the readers.
    pub(super) fn publish(&self, change: Change) {
        let revision = change.revision;
        let line = Line::Change(Box::new(change));
        let Some(text) = serialised(&line) else { return };
        let Line::Change(change) = line else { return };
        let logged = LoggedChange::new(change.values, text);
        let bytes = logged.bytes();
        self.log().history.append(Entry { revision, bytes, change: logged });
        self.signal.send_modify(|count| *count += 1);
    }

    /// Wakes the readers for a change that has no revision.
    pub(super) fn wake(&self) {
        self.signal.send_modify(|count| *count += 1);
    }

    /// How well this node knows its cluster.
    pub(super) fn view(&self) -> View {
        self.log().view
    }

    /// Changes the view, and wakes the readers.
    pub(super) fn change_view(&self, change: impl FnOnce(&mut View)) {
        change(&mut self.log().view);
        self.signal.send_modify(|count| *count += 1);
    }

    /// Ends the log. Readers get the remaining changes and then `reason`. The first call counts.
    pub(super) fn close(&self, reason: CloseReason) {
        self.log().history.close(reason);
        self.signal.send_modify(|count| *count += 1);
    }

    /// The lowest revision from which a reader can resume.
    pub(super) fn oldest(&self) -> u64 {
        self.log().history.oldest()
    }

    /// The revision of the last change.
    pub(super) fn latest(&self) -> u64 {
        self.log().history.latest()
    }

    /// Starts a reader's session.
    ///
    /// # Errors
    /// [`ResumeError`]: it cannot resume from `since`.
    pub(super) fn open<I: Clone>(&self, snapshot: Snapshot<I>, since: Option<u64>) -> Result<Session<I>, ResumeError> {
        Session::open(snapshot, since, &self.log().history)
    }

    /// The snapshot of `node` for a reader. Readers that connect at the same revision share it: after a restart, all of them do.
    pub(super) fn snapshot(&self, node: &Node, filter: &Filter) -> Arc<Vec<SnapshotItem>> {
        let (mut latest, revision) = (lock(&self.latest), node.revision());
        let same = latest.as_ref().filter(|known| known.revision == revision && known.filter == *filter);
        if let Some(items) = same.and_then(|known| known.items.upgrade()) {
            return items;
        }
        let items = marked_snapshot(node, filter);
        *latest = Some(SharedSnapshot { revision, filter: filter.clone(), items: Arc::downgrade(&items) });
        items
    }

    /// Changes with each publication. Must be called before [`EventLog::read`], so that no change is missed.
    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.signal.subscribe()
    }

    /// The lines after `cursor` that `filter` selects, up to about `bytes_max`.
    pub(super) fn read(&self, cursor: u64, bytes_max: usize, filter: &Filter, sight: Sight) -> ReadResult<Bytes> {
        let line =
            |change: &LoggedChange| change.fits(filter).then(|| (change.line_for(sight).clone(), change.line.len()));
        self.log().history.read(cursor, bytes_max, line)
    }

    /// Registers a reader for as long as the returned value lives.
    ///
    /// # Errors
    /// [`Full`].
    pub(super) fn enter(self: &Arc<Self>) -> Result<ReaderSlot, Full> {
        let mut log = self.log();
        if log.readers >= log.readers_max {
            return Err(Full { max: log.readers_max });
        }
        log.readers += 1;
        drop(log);
        metrics::watcher(true);
        Ok(ReaderSlot(Arc::clone(self)))
    }
}

/// A registered reader.
pub(super) struct ReaderSlot(Arc<EventLog>);

impl Drop for ReaderSlot {
    fn drop(&mut self) {
        self.0.log().readers -= 1;
        metrics::watcher(false);
    }
}

#[cfg(test)]
mod tests {
    use gossipd_client::api::watch::Cause;

    use super::*;

    fn change(revision: u64, what: Values) -> Change {
        Change { revision, time: String::new(), cause: Cause::Gossip, by: None, values: what }
    }

    #[test]
    fn published_changes_are_read_as_lines() {
        let event_log = EventLog::new(10);
        let mut changes = event_log.changes();
        for revision in 11..=13 {
            let what = match revision {
                12 => Values::Specs { old: None, new: None },
                _ => Values::Members { old: None, new: None },
            };
            event_log.publish(change(revision, what));
        }
        assert!(changes.borrow_and_update().ge(&3));
        let members = Filter { topics: vec![Topic::Members], ..Filter::default() };
        let ReadResult::Changes(lines, 13) = event_log.read(10, 1 << 20, &members, Sight::All) else { panic!() };
        let revision = |line: &Bytes| match serde_json::from_slice(line).unwrap() {
            Line::Change(change) => change.revision,
            other => panic!("{other:?}"),
        };
        assert_eq!(lines.iter().map(revision).collect::<Vec<_>>(), [11, 13]);
        assert!(lines.iter().all(|line| line.ends_with(b"\n")));
        event_log.close(CloseReason::Left);
        assert!(changes.has_changed().unwrap());
        assert_eq!(event_log.read(13, 1, &members, Sight::All), ReadResult::Closed(CloseReason::Left));
    }

    #[test]
    fn number_of_readers_is_limited() {
        let event_log = Arc::new(EventLog::with_limits(10, LIMITS, 2));
        let (first, _second) = (event_log.enter().unwrap(), event_log.enter().unwrap());
        assert_eq!(event_log.enter().err(), Some(Full { max: 2 }));
        drop(first);
        assert!(event_log.enter().is_ok());
    }
}
