//! Local programs that subscribe to the event stream of a node. As in the daemon, each node keeps a history of changes, and
//! each watcher has a session.
//!
//! The simulator also logs the complete stream, and compares it with what each watcher receives.

use gossipd::node::{Event, Node};
use gossipd::session::{
    Entry, Filter, History, Limits, ResumeError, Session, Snapshot, StreamMessage, marked_snapshot,
};

use super::World;
use super::event_streams::{Stream, Watcher, WatcherCounts};
use super::host::HostId;
use super::node_under_test::NodeUnderTest;
use crate::scenario::watch_workload::{Received, State, StreamChange, listed};

/// Bytes allowed for each change of a history: never the limit that applies.
const BYTES_PER_CHANGE: usize = 1 << 20;
/// Time between two comparisons of a watcher's whole state with the node's listing, in microseconds. They cost more than
/// the node's own work.
const AUDIT_US: u64 = 5_000_000;
/// Without a change it is compared after this time, in microseconds.
const IDLE_AUDIT_US: u64 = 20_000_000;

impl World {
    /// The node on `host` keeps so many changes for watchers, from its next start on.
    pub(crate) fn keep_history(&mut self, host: HostId, changes: usize) {
        let limits = Limits { changes, bytes: changes.saturating_mul(BYTES_PER_CHANGE) };
        self.watchers.limits.insert(host, limits);
    }

    /// What happened to watchers so far.
    pub const fn watcher_counts(&self) -> WatcherCounts {
        self.watchers.counts
    }

    /// A node has started: its history begins.
    pub(super) fn open_stream(&mut self, host: HostId) {
        let Some(limits) = self.watchers.limits.get(&host).copied() else { return };
        let process = self.host(host).process();
        let Some(first) = self.node(host).map(Node::first_revision) else { return };
        let history = History::new(first, limits);
        #[cfg(feature = "mutants")]
        let history = history.of_mutant(self.cluster.config().mutant);
        self.watchers.streams.insert(host, Stream { process, first, limits, history, log: Vec::new() });
    }

    /// Adds an event to the stream of `host`.
    pub(super) fn publish(&mut self, host: HostId, event: &Event) {
        let Some(stream) = self.watchers.streams.get_mut(&host) else { return };
        let Some(change) = StreamChange::of(event) else { return };
        stream.history.append(Entry { revision: change.revision, bytes: change.bytes(), change: change.clone() });
        stream.log.push(change);
        self.checks.history(host, stream.history.size().0, stream.limits.changes);
    }

    /// Watcher `n` on `host` reads up to `bytes`. With `drops` it loses its connection after so many polls.
    pub(crate) fn poll_watcher(&mut self, n: usize, host: HostId, bytes: usize, drops: Option<u64>) {
        // A stopped process sends nothing.
        if self.host(host).is_paused() || self.node(host).is_none() {
            return;
        }
        let mut all = std::mem::take(&mut self.watchers);
        let mut watcher = all.watchers.remove(&(n, host)).unwrap_or_default();
        if let Some(stream) = all.streams.get(&host) {
            self.connect_watcher(host, &mut watcher, stream, &mut all.counts);
            self.read_stream(host, &mut watcher, stream, bytes, &mut all.counts);
            if watcher.session.is_some() && bytes == usize::MAX {
                self.check_caught_up(host, &mut watcher, stream);
            }
            watcher.polls += 1;
            if drops.is_some_and(|every| watcher.polls.is_multiple_of(every)) {
                watcher.session = None;
            }
        }
        all.watchers.insert((n, host), watcher);
        self.watchers = all;
    }

    fn connect_watcher(&mut self, host: HostId, watcher: &mut Watcher, stream: &Stream, counts: &mut WatcherCounts) {
        let is_new_process = watcher.process != stream.process;
        if is_new_process {
            (watcher.session, watcher.process) = (None, stream.process);
        }
        let Some(node) = self.hosts.get(host).node().and_then(NodeUnderTest::gossipd) else { return };
        if watcher.session.is_some() {
            return;
        }
        // The client does the same: a new node on the machine may have the revisions of the former node.
        if watcher.node.replace(node.identity().id) != Some(node.identity().id) {
            watcher.since = None;
        }
        let (revision, first) = (node.revision(), node.first_revision());
        // A start that has lost its generation can repeat it, and no client can tell (`docs/limits.md`).
        if std::mem::replace(&mut watcher.first, first) == first && is_new_process {
            watcher.since = None;
        }
        let open = |since: Option<u64>| {
            let items = if since.is_some() { Default::default() } else { marked_snapshot(node, &Filter::all()) };
            Session::open(Snapshot { revision, first_revision: first, items }, since, &stream.history)
        };
        let opened = open(watcher.since);
        let answer = opened.as_ref().map(|_| ()).map_err(|gone| *gone);
        watcher.session = opened.or_else(|_| open(None)).ok();
        watcher.is_synced = false;
        if let Some(since) = watcher.since {
            let floor = stream.floor();
            let is_right = match answer {
                Ok(()) => (floor..=revision).contains(&since),
                Err(ResumeError::EarlierGeneration { .. }) => since < first,
                Err(ResumeError::Compacted { oldest }) => since < floor && oldest == floor,
                // An earlier process had a generation that was lost with the disk.
                Err(ResumeError::FutureRevision { .. }) => is_new_process && since > revision,
            };
            self.checks.resumed(host, is_right, since, (floor, revision), answer);
            let count = if answer.is_ok() { &mut counts.resumed } else { &mut counts.gone };
            *count += 1;
        }
        if watcher.since.is_none() || answer.is_err() {
            (watcher.last, watcher.has_snapshot) = (revision, false);
            counts.snapshots += 1;
            watcher.state.clear();
        }
    }

    fn read_stream(
        &mut self,
        host: HostId,
        watcher: &mut Watcher,
        stream: &Stream,
        bytes: usize,
        counts: &mut WatcherCounts,
    ) {
        let floor = stream.floor();
        let Some(session) = &mut watcher.session else { return };
        let mut received = Received::new(bytes);
        let mut must_lag = session.pending() == 0 && watcher.has_snapshot && watcher.last < floor;
        loop {
            let before = received.count();
            session.fill(&mut received, |cursor, room| {
                stream.history.read(cursor, room, |change| Some((change.clone(), change.bytes())))
            });
            if session.is_finished() || received.count() == before {
                break;
            }
        }
        for message in received.into_messages() {
            match message {
                StreamMessage::Hello => {}
                StreamMessage::Item(item) => {
                    let is_new = listed(&item).is_none_or(|(key, value)| watcher.state.insert(key, value).is_none());
                    self.checks.snapshot_item(host, is_new && !watcher.is_synced, || format!("{item:?}"));
                }
                StreamMessage::Change(change) => {
                    counts.changes += 1;
                    let revision = change.revision;
                    self.checks.next_change(host, (watcher.last, revision));
                    self.checks.same_change(host, stream.change(revision) == Some(&change), revision);
                    let StreamChange { key, old, new, .. } = change;
                    let before = watcher.state.get(&key).copied();
                    self.checks.value_before(host, before == old, || format!("{key:?} at {revision}"));
                    match new {
                        Some(new) => watcher.state.insert(key, new),
                        None => watcher.state.remove(&key),
                    };
                    watcher.last = revision;
                }
                StreamMessage::Synced(revision) => {
                    self.checks.synced(host, revision >= watcher.last && !watcher.is_synced, revision);
                    (watcher.is_synced, watcher.has_snapshot) = (true, true);
                }
                StreamMessage::Lagged { last_sent: told, missed_up_to } => {
                    let is_right = told == watcher.last && watcher.last < floor && missed_up_to == floor;
                    self.checks.lagged(host, is_right, (told, missed_up_to, floor));
                    (must_lag, watcher.session, counts.lagged) = (false, None, counts.lagged + 1);
                }
                StreamMessage::Closed(_) => watcher.session = None,
            }
        }
        self.checks.lag_reported(host, !must_lag, (watcher.last, floor));
        // After a lag it takes a snapshot; after a lost connection it resumes.
        let can_resume = watcher.session.is_some() && watcher.has_snapshot;
        watcher.since = can_resume.then_some(watcher.last);
    }

    /// A watcher that reads everything has the whole state of the node, however slow other watchers are.
    fn check_caught_up(&mut self, host: HostId, watcher: &mut Watcher, stream: &Stream) {
        let Some(node) = self.hosts.get(host).node().and_then(NodeUnderTest::gossipd) else { return };
        let newest = stream.log.last().map_or(node.first_revision(), |change| change.revision);
        let (revision, now_us) = (node.revision(), self.now_us());
        let (audited_us, audited_revision) = watcher.audited;
        let pause_us = if revision == audited_revision { IDLE_AUDIT_US } else { AUDIT_US };
        let is_due = now_us >= audited_us + pause_us && revision == newest;
        let listing: Option<State> =
            is_due.then(|| marked_snapshot(node, &Filter::all()).iter().filter_map(listed).collect());
        self.checks.caught_up(host, watcher.last >= newest, (watcher.last, newest));
        let Some(listing) = listing else { return };
        watcher.audited = (now_us, revision);
        let odd = listing.iter().find(|(key, value)| watcher.state.get(key) != Some(value)).map(|(key, _)| key);
        let odd = odd.or_else(|| watcher.state.keys().find(|key| !listing.contains_key(key)));
        let words = odd.map(|key| format!("{key:?} at {revision}"));
        self.checks.watcher_state(host, words.as_deref());
    }
}
