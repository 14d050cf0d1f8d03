//! The task that feeds the history: one more cursor in the event log. Entries are made and written on another thread.
//!
//! So the protocol never waits for the history. If the disk is too slow, the cursor lags, and that is a gap.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use gossipd_client::api::HistoryEntry;
use gossipd_client::api::watch::{Change, CloseReason, Topic};
use gossipd_core::node::Node;
use gossipd_core::record::Status;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::agent::convert::object;
use crate::agent::daemon::Daemon;
use crate::agent::findings;
use crate::agent::hiding::Sight;
use crate::agent::history::FOLDER;
use crate::agent::history::entries::{self, ended, gap, note};
use crate::agent::history::recorder::{NO_CLUSTER, NOT_RUNNING, Recorder};
use crate::agent::membership::Membership;
use crate::agent::mutex::lock;
use crate::agent::net::refused::difference;
use crate::agent::time::{rfc3339, unix_ms};
use crate::session::{Filter, ReadResult, snapshot};

const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Time between two looks at the findings, and between two tries after a failed write.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Smaller jumps of the clock, and shorter stops of the process, are not recorded.
const JUMP_MS_MIN: u64 = 3_000;
/// The endpoints of a node have arrived so long after its return.
const TABLES_MS: u64 = 10_000;

fn now() -> String {
    rfc3339(unix_ms(SystemTime::now()))
}

fn filter() -> Filter {
    Filter { topics: vec![Topic::Members, Topic::Specs, Topic::Endpoints], ..Filter::default() }
}

/// Records each membership. After `stop`, it returns when the last one has ended.
pub(in crate::agent) async fn run(daemon: Arc<Daemon>, mut stop: watch::Receiver<bool>) {
    let (mut memberships, settings) = (daemon.memberships(), &daemon.settings);
    if settings.history_bytes == 0 {
        return;
    }
    loop {
        if let Some(membership) = daemon.membership() {
            let recorder = Arc::new(Mutex::new(Recorder::new(settings.state_dir.join(FOLDER), settings.history_bytes)));
            Writer { daemon: &daemon, membership, recorder, cursor: None, is_whole: false, read_at: now() }.run().await;
        }
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            _ = memberships.changed() => {}
        }
    }
}

struct Writer<'a> {
    daemon: &'a Daemon,
    membership: Arc<Membership>,
    recorder: Arc<Mutex<Recorder>>,
    /// `None`: a snapshot is needed.
    cursor: Option<u64>,
    /// The last snapshot had all members.
    is_whole: bool,
    /// All changes up to this time are written.
    read_at: String,
}

impl Writer<'_> {
    async fn run(mut self) {
        let shared = &self.daemon.history;
        let (mut wanted, mut stopped) = (shared.wanted.subscribe(), self.membership.stop.subscribe());
        self.daemon.first_sync().await;
        let (mut checked, mut clocks) = (Instant::now(), (Instant::now(), unix_ms(SystemTime::now())));
        loop {
            let (count, is_last) = (*wanted.borrow_and_update(), *stopped.borrow());
            let is_check_due = !is_last && checked.elapsed() >= CHECK_INTERVAL;
            if is_check_due {
                checked = Instant::now();
            }
            let can_write = lock(&shared.unwritten).is_none();
            if (can_write || is_check_due)
                && let Err(error) = self.turn(is_check_due).await
            {
                self.cursor = None;
                lock(&shared.unwritten).get_or_insert_with(|| {
                    tracing::warn!(%error, "the history has a gap");
                    gap("history not written", Some(&error.to_string()), &self.read_at)
                });
            }
            shared.written.send_replace(count);
            if is_last {
                return;
            }
            let asleep = Instant::now();
            tokio::select! {
                () = sleep(WRITE_INTERVAL) => {}
                _ = wanted.changed() => {}
                _ = stopped.wait_for(|stop| *stop) => {}
            }
            clocks = self.compare_clocks(clocks, asleep);
        }
    }

    /// Records a jump of the wall clock since the last call, and a sleep that took too long. Returns both clocks.
    fn compare_clocks(&self, (before, before_ms): (Instant, u64), asleep: Instant) -> (Instant, u64) {
        let (present, now_ms) = (Instant::now(), unix_ms(SystemTime::now()));
        let ms_since = |then: Instant| u64::try_from((present - then).as_millis()).unwrap_or(u64::MAX);
        let jump_ms = now_ms.cast_signed().saturating_sub_unsigned(before_ms.saturating_add(ms_since(before)));
        let mut recorder = lock(&self.recorder);
        if self.cursor.is_some() && jump_ms.unsigned_abs() >= JUMP_MS_MIN {
            let direction = if jump_ms > 0 { "ahead" } else { "back" };
            recorder.add(note("clock-jump", &format!("the clock jumps {} {direction}", difference(jump_ms)), &now()));
        }
        if self.cursor.is_some() && ms_since(asleep) >= JUMP_MS_MIN {
            let begin = gap("gossipd stood still", None, &rfc3339(now_ms.saturating_sub(ms_since(asleep))));
            [begin.clone(), ended(begin, &now())].into_iter().for_each(|entry| recorder.add(entry));
        }
        (present, now_ms)
    }

    async fn blocking(&self, work: impl FnOnce(&mut Recorder) -> io::Result<()> + Send + 'static) -> io::Result<()> {
        let recorder = Arc::clone(&self.recorder);
        tokio::task::spawn_blocking(move || work(&mut lock(&recorder))).await?
    }

    async fn turn(&mut self, with_findings: bool) -> io::Result<()> {
        let time = now();
        if let Some(reason) = self.read().await? {
            let state = if reason == CloseReason::Shutdown { NOT_RUNNING } else { NO_CLUSTER };
            let why = match reason {
                CloseReason::Left => "it has left",
                CloseReason::Removed => "it was removed",
                _ => "stopped in order",
            };
            return self.blocking(move |recorder| recorder.close(gap(state, Some(why), &time))).await;
        }
        if self.cursor.is_none() || !self.is_whole || (with_findings && self.has_wait_ended().await) {
            self.resume().await?;
        }
        let gaps = [("not synced", !self.is_whole), ("isolated", self.membership.event_log.view().isolated)];
        let gaps = gaps.into_iter().filter(|(_, lasts)| *lasts).map(|(state, _)| gap(state, None, &time));
        lock(&self.recorder).set_conditions("gap", gaps.collect(), &time);
        if with_findings && let Ok(facts) = findings::gather(self.daemon).await {
            let found = facts.findings().iter().map(|finding| entries::finding(finding, &time)).collect();
            lock(&self.recorder).set_conditions("finding", found, &time);
        }
        if lock(&self.recorder).has_news(Instant::now()) {
            self.blocking(|recorder| recorder.write(Instant::now())).await?;
        }
        (*lock(&self.daemon.history.unwritten), self.read_at) = (None, time);
        Ok(())
    }

    /// Whether a node whose endpoints were unknown is back, or has been removed.
    async fn has_wait_ended(&self) -> bool {
        let awaited = lock(&self.recorder).awaited();
        if awaited.is_empty() {
            return false;
        }
        let now_ms = unix_ms(SystemTime::now());
        let has_ended = move |node: &Node| {
            let mut members = awaited.into_iter().map(|id| node.member(id));
            members.any(|member| {
                member
                    .is_none_or(|member| member.status != Status::Down && now_ms.abs_diff(member.since_ms) >= TABLES_MS)
            })
        };
        self.membership.core.query(has_ended).await.unwrap_or(false)
    }

    /// Passes the new changes to the recorder. Returns why the membership has ended, if it has.
    async fn read(&mut self) -> io::Result<Option<CloseReason>> {
        let Membership { event_log, core, stop, .. } = &*self.membership;
        // One read has a limited number of changes. Later changes wait for the next turn, so that this one ends.
        let latest = event_log.latest();
        while let Some(cursor) = self.cursor {
            let (lines, cursor) = match event_log.read(cursor, usize::MAX, &filter(), Sight::All) {
                ReadResult::Changes(lines, cursor) => (lines, cursor),
                ReadResult::UpToDate => break,
                ReadResult::Closed(reason) => return Ok(Some(reason)),
                ReadResult::Lagged(_) => return Err(io::Error::other("changes came faster than they were written")),
            };
            self.cursor = Some(cursor);
            // The request that has made the last change notes its user first.
            tokio::task::yield_now().await;
            let (callers, me) = (core.callers.clone(), self.membership.trust.me);
            self.blocking(move |recorder| {
                for change in lines.iter().filter_map(|line| serde_json::from_slice::<Change>(line).ok()) {
                    recorder
                        .change(&change, |version| change.by.filter(|by| *by == me).and_then(|_| callers.of(version)));
                }
                Ok(())
            })
            .await?;
            if cursor >= latest && !*stop.borrow() {
                break;
            }
        }
        Ok(None)
    }

    /// Takes a snapshot if there is no cursor, or if this node has heard of all members.
    async fn resume(&mut self) -> io::Result<()> {
        let (is_complete, has_cursor, me) =
            (self.membership.is_complete(), self.cursor.is_some(), self.membership.trust.me);
        let take = move |node: &Node| {
            let listed: BTreeSet<_> = node.members().iter().map(|member| member.swim.identity.id).collect();
            let is_whole =
                is_complete && node.known_members().iter().all(|known| listed.contains(&known.meta.head.owner));
            (is_whole || !has_cursor).then(|| (node.revision(), snapshot(node, &filter()), is_whole))
        };
        let Ok(Some((revision, items, is_whole))) = self.membership.core.query(take).await else { return Ok(()) };
        let missed: Option<HistoryEntry> = lock(&self.daemon.history.unwritten).clone();
        let time = now();
        self.blocking(move |recorder| {
            recorder.resume((items.iter().map(|item| object(item.clone(), me)), is_whole), missed, &time)
        })
        .await?;
        (self.cursor, self.is_whole) = (Some(revision), is_whole);
        Ok(())
    }
}
