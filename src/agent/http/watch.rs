//! `GET /v1/watch`: the event stream of one reader.
//!
//! `session` decides what the reader gets and when; this module converts it to lines and adds heartbeats. Lines are
//! produced when the connection can take them. A slow reader costs the buffers of its connection and the rest of its
//! snapshot, and does not delay anything else.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::response::Response;
use gossipd_client::api::watch::{
    Closed, HEARTBEAT_DEFAULT_S, HEARTBEAT_MAX_S, HEARTBEAT_MIN_S, Hello, Item, Lagged, Line, Object, Progress, Synced,
    Topic, View, WatchQuery,
};
use gossipd_client::api::{Problem, ProblemKind};
use gossipd_core::record::spec::SpecEntry;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::extract::{App, Params, parse_list};
use super::routes::{Routes, routes};
use super::stream_body::{self, Source};
use crate::agent::convert::object;
use crate::agent::endpoints::references::network_id;
use crate::agent::event_log::{EventLog, ReaderSlot};
use crate::agent::hiding::{Replacements, Sight};
use crate::agent::membership::Membership;
use crate::agent::metrics;
use crate::agent::time::parse_duration;
use crate::session::{Filter, Session, Sink, Snapshot, SnapshotItem, StreamMessage};

#[cfg(test)]
use super::openapi;

/// Approximate size of one write. The connection of a reader that does not read buffers up to 16 of them.
const WRITE_BYTES: usize = 4_096;

pub(super) fn routes() -> Routes {
    Routes::new().routes(routes!("/v1/watch", get(watch_all)))
}

/// Stream changes as newline-delimited JSON.
///
/// The stream begins with `hello`. Then it has an `item` for each object, or with `since` the missed changes, followed
/// by `synced`. After that it has each `change` once, in order, and a `heartbeat` when nothing changes. Each change has
/// the next revision. To resume, set `since` to the highest revision received. Fields that change without a revision
/// are blank: `last_heard_ms`, `rtt_us`, `distance_us`, `incarnation`, `degraded`.
///
/// After a start or a join, the answer waits up to 5 s for the first full-state sync. `synced` tells whether the lists can be
/// trusted, and a line `view` follows whenever that changes.
#[cfg_attr(test, utoipa::path(get, path = "/v1/watch", params(WatchQuery),
    responses((status = 200, description = "One of these on each line.", body = Line, content_type = "application/x-ndjson"),
        openapi::OfWatch)))]
async fn watch_all(State(daemon): App, sight: Sight, Params(query): Params<WatchQuery>) -> Result<Response, Problem> {
    daemon.first_sync().await;
    open(&*daemon.member()?, sight, query).await
}

/// The parsed query.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Request {
    /// Without networks, until their names are resolved.
    filter: Filter,
    /// Networks by id or name.
    networks: Vec<String>,
    since: Option<u64>,
    heartbeat: Duration,
}

impl TryFrom<WatchQuery> for Request {
    type Error = Problem;

    fn try_from(query: WatchQuery) -> Result<Self, Problem> {
        let WatchQuery { topics, since, status, label, network, heartbeat } = query;
        let topics = match parse_list("topics", topics.as_ref())? {
            none if none.is_empty() => Topic::ALL.to_vec(),
            some => some,
        };
        let statuses = parse_list("status", status.as_ref())?;
        let labels = parse_list("label", label.as_ref())?;
        let networks = parse_list("network", network.as_ref())?;
        let heartbeat = parse_heartbeat(heartbeat.as_deref())?;
        let filter = Filter { topics, statuses, labels, networks: Default::default() };
        Ok(Self { filter, networks, since, heartbeat })
    }
}

/// The heartbeat interval of a query.
pub(super) fn parse_heartbeat(text: Option<&str>) -> Result<Duration, Problem> {
    let Some(text) = text else { return Ok(Duration::from_secs(HEARTBEAT_DEFAULT_S)) };
    let range = Duration::from_secs(HEARTBEAT_MIN_S)..=Duration::from_secs(HEARTBEAT_MAX_S);
    parse_duration("heartbeat", text, range, &format!("from {HEARTBEAT_MIN_S}s to {HEARTBEAT_MAX_S}s"))
}

/// Registers a reader.
///
/// # Errors
/// `busy`.
pub(super) fn enter(event_log: &Arc<EventLog>) -> Result<ReaderSlot, Problem> {
    let busy = |error| ProblemKind::Busy.problem(format!("{error}; end one of them, or share a stream among several"));
    event_log.enter().map_err(busy)
}

/// Opens a stream.
///
/// # Errors
/// `bad-request`, `gone`, `busy`, `internal`.
async fn open(membership: &Membership, sight: Sight, query: WatchQuery) -> Result<Response, Problem> {
    let Request { filter, networks, since, heartbeat } = Request::try_from(query)?;
    let event_log = &membership.event_log;
    let slot = enter(event_log)?;
    // One consistent snapshot. Later changes come from the event log, including those that are not in it yet.
    let cluster = membership.trust.stored().cluster_id;
    let log = Arc::clone(event_log);
    let standing = membership.core.query(move |node| {
        let ids: Result<_, Problem> = networks.iter().map(|name| network_id(node, cluster, name)).collect();
        let filter = Filter { networks: ids?, ..filter };
        let items = if since.is_some() { Default::default() } else { log.snapshot(node, &filter) };
        Ok::<_, Problem>((
            Snapshot { revision: node.revision(), first_revision: node.first_revision(), items },
            filter,
            log.view(),
        ))
    });
    let (standing, filter, view) = standing.await??;
    let revision = standing.revision;
    let specs = standing.items.iter().filter_map(spec_of);
    let registers = sight.registers(specs).await?;
    let session = event_log.open(standing, since).map_err(|gone| {
        let since = since.unwrap_or_default();
        let why = "watch without since to get the current state";
        ProblemKind::Gone.problem(format!("cannot resume from revision {since}: {gone}; {why}"))
    })?;
    let node = membership.trust.me;
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let hello = Hello { node, version, joined: view.joined, oldest: event_log.oldest(), revision };
    let reader = Reader::new(Arc::clone(event_log), slot, filter, heartbeat, (hello, view), session);
    Ok(Reader { sight, registers, ..reader }.into_answer())
}

const fn spec_of(item: &SnapshotItem) -> Option<&Arc<SpecEntry>> {
    if let SnapshotItem::Spec(entry) = item { Some(entry) } else { None }
}

/// A reader of the event stream.
struct Reader {
    session: Session<SnapshotItem>,
    filter: Filter,
    sight: Sight,
    /// For the registers of the snapshot.
    registers: Replacements,
    event_log: Arc<EventLog>,
    changes: watch::Receiver<u64>,
    heartbeat: Duration,
    heartbeat_due: Instant,
    hello: Hello,
    /// The view that the reader was told, or gets with `synced`.
    view: View,
    _slot: ReaderSlot,
}

impl Reader {
    fn new(
        event_log: Arc<EventLog>,
        slot: ReaderSlot,
        filter: Filter,
        heartbeat: Duration,
        (hello, view): (Hello, View),
        session: Session<SnapshotItem>,
    ) -> Self {
        let (changes, heartbeat_due) = (event_log.changes(), Instant::now() + heartbeat);
        Self {
            session,
            filter,
            sight: Sight::All,
            registers: Replacements::default(),
            changes,
            event_log,
            heartbeat,
            heartbeat_due,
            hello,
            view,
            _slot: slot,
        }
    }

    /// The lines that are available now.
    fn fill(&mut self) -> Batch {
        let mut lines = LineSink {
            batch: Batch::default(),
            hello: &self.hello,
            view: self.view,
            sight: self.sight,
            registers: &mut self.registers,
        };
        let (event_log, filter, view) = (&self.event_log, &self.filter, self.event_log.view());
        let (is_news, before) = (view != self.view && self.session.is_synced(), self.session.cursor());
        // Bad news comes before the changes that wait. Good news comes after them: they make it true.
        let is_bad = view != View::default();
        if !(is_news && is_bad) {
            self.session.fill(&mut lines, |cursor, room| event_log.read(cursor, room, filter, self.sight));
        }
        if is_news && lines.batch.is_empty() && self.session.cursor() == before {
            lines.batch.line(&Line::View(view));
            self.view = view;
        }
        lines.batch
    }

    /// Waits for a change, or until a heartbeat is due.
    async fn wait(&mut self, batch: &mut Batch) {
        tokio::select! {
            biased;
            () = sleep_until(self.heartbeat_due) => {
                batch.line(&Line::Heartbeat(Progress { revision: self.session.cursor() }));
            }
            // The event log lives as long as this reader.
            _ = self.changes.changed() => {}
        }
    }
}

/// Converts the output of a session to lines.
struct LineSink<'a> {
    batch: Batch,
    hello: &'a Hello,
    view: View,
    sight: Sight,
    registers: &'a mut Replacements,
}

impl Sink<SnapshotItem, Bytes> for LineSink<'_> {
    fn room(&self) -> usize {
        self.batch.room()
    }

    fn send(&mut self, message: StreamMessage<SnapshotItem, Bytes>) {
        let batch = &mut self.batch;
        match message {
            StreamMessage::Hello => batch.line(&Line::Hello(self.hello.clone())),
            StreamMessage::Item(item) => {
                let object = match object(item, self.hello.node) {
                    Object::Other => return,
                    Object::Specs { value } => Object::Specs { value: Box::new(self.registers.apply(*value)) },
                    Object::Endpoints { value } => Object::Endpoints { value: Box::new(self.sight.endpoint(*value)) },
                    object => object,
                };
                batch.line(&Line::Item(Item { object }));
            }
            StreamMessage::Change(line) => batch.extend([line]),
            StreamMessage::Synced(revision) => batch.line(&Line::Synced(Synced { revision, view: self.view })),
            StreamMessage::Lagged { last_sent: told, missed_up_to } => {
                metrics::watcher_lagged();
                batch.line(&Line::Lagged(Lagged { told, missed_up_to }));
            }
            StreamMessage::Closed(reason) => batch.line(&Line::Closed(Closed { reason })),
        }
    }
}

impl Source for Reader {
    async fn next(&mut self) -> Option<Bytes> {
        let mut batch = Batch::default();
        while batch.is_empty() && !self.session.is_finished() {
            // Before reading, so that a later change ends the wait.
            self.changes.mark_unchanged();
            let before = self.session.cursor();
            batch = self.fill();
            if !batch.is_empty() {
                break;
            }
            if self.session.cursor() == before {
                self.wait(&mut batch).await;
            } else {
                // The filter dropped all changes that were read, and there may be more.
                tokio::task::yield_now().await;
            }
        }
        if batch.is_empty() {
            return None;
        }
        self.heartbeat_due = Instant::now() + self.heartbeat;
        metrics::watch_lines(batch.lines);
        Some(batch.into_bytes())
    }
}

/// Lines for one write. A single line is not copied.
#[derive(Debug, Default)]
struct Batch {
    parts: Vec<Bytes>,
    bytes: usize,
    lines: u64,
}

impl Batch {
    const fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    const fn room(&self) -> usize {
        WRITE_BYTES.saturating_sub(self.bytes)
    }

    fn line(&mut self, line: &Line) {
        self.extend(stream_body::line(line));
    }

    fn extend(&mut self, lines: impl IntoIterator<Item = Bytes>) {
        for line in lines {
            self.bytes += line.len();
            self.lines += 1;
            self.parts.push(line);
        }
    }

    fn into_bytes(mut self) -> Bytes {
        if let [_] = self.parts.as_slice() {
            return self.parts.swap_remove(0);
        }
        self.parts.concat().into()
    }
}

#[cfg(test)]
mod tests {
    use gossipd_core::record::NodeId;
    use std::sync::atomic::{AtomicU64, Ordering};

    use axum::Router;
    use axum::routing::get;
    use gossipd_client::api::watch::{Cause, Change, Values};
    use gossipd_core::record::Status;
    use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio::net::{UnixListener, UnixStream};

    use super::*;
    use crate::session::Limits;

    /// About the size of a change of a node.
    const LINE_BYTES: usize = 1_000;

    fn change(revision: u64) -> Change {
        let what = Values::Members { old: None, new: None };
        Change { revision, time: "x".repeat(LINE_BYTES), cause: Cause::Gossip, by: None, values: what }
    }

    fn request(query: WatchQuery) -> Request {
        Request::try_from(query).unwrap()
    }

    /// A reader with an empty snapshot.
    fn reader(event_log: &Arc<EventLog>, query: WatchQuery, revision: u64) -> Reader {
        let hello = Hello { node: NodeId::from_bytes([1; 16]), version: "0".into(), joined: true, oldest: 0, revision };
        let Request { filter, since, heartbeat, .. } = request(query);
        let standing = Snapshot { revision, first_revision: 0, items: Default::default() };
        let session = event_log.open(standing, since).unwrap();
        Reader::new(
            Arc::clone(event_log),
            event_log.enter().unwrap(),
            filter,
            heartbeat,
            (hello, event_log.view()),
            session,
        )
    }

    /// The next lines in short form; `over` at the end of the stream.
    async fn lines(reader: &mut Reader) -> String {
        let Some(bytes) = reader.next().await else { return "over".to_owned() };
        let word = |line: &str| match serde_json::from_str(line).unwrap() {
            Line::Hello(hello) => format!("hello {}", hello.revision),
            Line::Synced(mark) => format!("synced {}", mark.revision),
            Line::Change(change) => format!("{}", change.revision),
            Line::Heartbeat(mark) => format!("heartbeat {}", mark.revision),
            Line::Lagged(Lagged { told, missed_up_to }) => format!("lagged {told} {missed_up_to}"),
            Line::Closed(closed) => format!("closed {:?}", closed.reason),
            Line::View(_) => line.to_owned(),
            other => panic!("{other:?}"),
        };
        String::from_utf8(bytes.to_vec()).unwrap().lines().map(word).collect::<Vec<_>>().join(", ")
    }

    #[tokio::test]
    async fn snapshot_newer_than_the_log_is_followed_by_later_changes() {
        let event_log = Arc::new(EventLog::new(10));
        // Revisions up to 12 are not published yet.
        let mut reader = reader(&event_log, WatchQuery::default(), 12);
        assert_eq!(lines(&mut reader).await, "hello 12, synced 12");
        (11..=13).for_each(|revision| event_log.publish(change(revision)));
        assert_eq!(lines(&mut reader).await, "13");
        event_log.publish(change(14));
        event_log.close(gossipd_client::api::watch::CloseReason::Left);
        assert_eq!([lines(&mut reader).await, lines(&mut reader).await], ["14", "closed Left"]);
        assert_eq!(lines(&mut reader).await, "over");
    }

    #[tokio::test]
    async fn bad_view_comes_before_waiting_changes_and_good_view_after_them() {
        let event_log = Arc::new(EventLog::new(10));
        let mut reader = reader(&event_log, WatchQuery::default(), 10);
        assert_eq!(lines(&mut reader).await, "hello 10, synced 10");
        let [bad, good] = [true, false].map(|is| format!(r#"{{"type":"view","joined":true,"isolated":{is}}}"#));
        for (revision, isolated, expected) in [(11, true, [bad.as_str(), "11"]), (12, false, ["12", good.as_str()])] {
            event_log.publish(change(revision));
            event_log.change_view(|view| view.isolated = isolated);
            assert_eq!([lines(&mut reader).await, lines(&mut reader).await], expected);
        }
    }

    #[tokio::test]
    async fn missed_changes_come_before_synced() {
        let event_log = Arc::new(EventLog::with_limits(10, Limits { changes: 4, bytes: 1 << 20 }, 9));
        (11..=13).for_each(|revision| event_log.publish(change(revision)));
        let since = |since| WatchQuery { since: Some(since), ..WatchQuery::default() };
        let mut late = reader(&event_log, since(11), 13);
        assert_eq!(lines(&mut late).await, "hello 13, 12, 13, synced 13");
        let mut up_to_date = reader(&event_log, since(13), 13);
        assert_eq!(lines(&mut up_to_date).await, "hello 13, synced 13");
        // This one resumes before its revision is published.
        let mut ahead = reader(&event_log, since(13), 14);
        assert_eq!(lines(&mut ahead).await, "hello 14");
        (14..=20).for_each(|revision| event_log.publish(change(revision)));
        for reader in [&mut late, &mut up_to_date, &mut ahead] {
            assert_eq!([lines(reader).await, lines(reader).await], ["lagged 13 16", "over"]);
        }
    }

    #[tokio::test]
    async fn filtered_changes_are_skipped_and_counted_in_heartbeats() {
        let event_log = Arc::new(EventLog::with_limits(0, Limits { changes: 10_000, bytes: 64 << 20 }, 9));
        let only_down = WatchQuery { status: Some("down".into()), heartbeat: Some("1s".into()), ..Default::default() };
        let mut reader = reader(&event_log, only_down, 0);
        assert_eq!(lines(&mut reader).await, "hello 0, synced 0");
        // More than one read of the log returns.
        (1..=3_000).for_each(|revision| event_log.publish(change(revision)));
        assert_eq!(lines(&mut reader).await, "heartbeat 3000");
    }

    #[test]
    fn invalid_queries_are_refused_with_the_reason() {
        let all = request(WatchQuery::default());
        assert_eq!((all.filter.topics.as_slice(), all.heartbeat.as_secs()), (Topic::ALL.as_slice(), 15));
        let query = |topics: &str, status: &str, heartbeat: &str| WatchQuery {
            topics: Some(topics.into()),
            status: Some(status.into()),
            heartbeat: Some(heartbeat.into()),
            since: None,
            label: None,
            network: None,
        };
        let some = request(query("members", "ready,down", "5m"));
        assert_eq!(
            (some.filter.statuses.as_slice(), some.heartbeat.as_secs()),
            ([Status::Ready, Status::Down].as_slice(), 300)
        );
        for (bad, text) in [
            (query("weather", "ready", "15s"), "topics: \"weather\" is not a topic: expected one of members"),
            (query("members", "dead", "15s"), "status: \"dead\" is not a status"),
            (query("", "ready", "15s"), "topics: a value is empty"),
            (query("members", "ready,", "15s"), "status: a value is empty"),
            (query("members", "ready", "999ms"), "heartbeat \"999ms\": expected a duration from 1s to 300s"),
            (query("members", "ready", "6m"), "heartbeat \"6m\""),
            (query("members", "ready", "often"), "heartbeat \"often\""),
        ] {
            let detail = Request::try_from(bad).unwrap_err().detail;
            assert!(detail.contains(text), "{detail}");
        }
    }

    /// A connection to the stream, as curl makes it.
    async fn connect(path: &std::path::Path) -> BufReader<UnixStream> {
        let mut stream = UnixStream::connect(path).await.unwrap();
        stream.write_all(b"GET /v1/watch HTTP/1.0\r\nhost: x\r\n\r\n").await.unwrap();
        BufReader::new(stream)
    }

    /// The next line of the stream; `None` at its end.
    async fn line(stream: &mut BufReader<UnixStream>) -> Option<Line> {
        let mut text = String::new();
        loop {
            text.clear();
            if stream.read_line(&mut text).await.unwrap() == 0 {
                return None;
            }
            // Skip the header of the response.
            if text.starts_with('{') {
                return Some(serde_json::from_str(&text).unwrap());
            }
        }
    }

    #[tokio::test]
    async fn stalled_reader_gets_lagged_and_does_not_delay_others() {
        const READERS: usize = 100;
        const STALLED: usize = 10;
        const KEPT: u64 = 1_000;
        const LAST: u64 = 4_000;
        let limits = Limits { changes: usize::try_from(KEPT).unwrap(), bytes: 64 << 20 };
        let event_log = Arc::new(EventLog::with_limits(0, limits, READERS));
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sock");
        let listener = UnixListener::bind(&path).unwrap();
        let served = Arc::clone(&event_log);
        let stream = move || async move { reader(&served, WatchQuery::default(), 0).into_answer() };
        tokio::spawn(axum::serve(listener, Router::new().route("/v1/watch", get(stream))).into_future());
        let mut streams = Vec::new();
        for _ in 0..READERS {
            let mut stream = connect(&path).await;
            assert!(matches!(line(&mut stream).await, Some(Line::Hello(_))));
            streams.push(stream);
        }
        assert!(event_log.enter().is_err());
        let stalled = streams.split_off(READERS - STALLED);
        let progress: Arc<Vec<AtomicU64>> = Arc::new(streams.iter().map(|_| AtomicU64::new(0)).collect());
        let text = |revision| serde_json::to_string(&Line::Change(Box::new(change(revision)))).unwrap() + "\n";
        let expected: Arc<[String]> = (1..=LAST).map(text).collect();
        let readers: Vec<_> = streams
            .into_iter()
            .enumerate()
            .map(|(at, mut stream)| {
                let (progress, expected) = (Arc::clone(&progress), Arc::clone(&expected));
                tokio::spawn(async move {
                    assert!(matches!(line(&mut stream).await, Some(Line::Synced(_))));
                    for (revision, expected) in (1..).zip(expected.iter()) {
                        let mut text = vec![0; expected.len()];
                        stream.read_exact(&mut text).await.unwrap();
                        assert_eq!(std::str::from_utf8(&text), Ok(expected.as_str()), "reader {at}");
                        progress[at].store(revision, Ordering::Relaxed);
                    }
                })
            })
            .collect();
        for revision in 1..=LAST {
            event_log.publish(change(revision));
            // Not faster than the readers that do read.
            while progress.iter().any(|at| revision - at.load(Ordering::Relaxed) > KEPT / 2) {
                tokio::task::yield_now().await;
            }
        }
        for reader in readers {
            reader.await.unwrap();
        }
        // Stalled readers got only what fits into the buffers of their connections.
        for mut stream in stalled {
            let (mut last, mut bytes) = (0, 0);
            let lagged = loop {
                match line(&mut stream).await {
                    Some(Line::Synced(_)) => {}
                    Some(Line::Change(change)) => {
                        (last, bytes) = (change.revision, bytes + LINE_BYTES);
                    }
                    Some(Line::Lagged(lagged)) => break lagged,
                    other => panic!("{other:?}"),
                }
            };
            assert_eq!(lagged, Lagged { told: last, missed_up_to: LAST - KEPT });
            assert!(bytes < 1 << 20, "{bytes} bytes were buffered");
            assert_eq!(line(&mut stream).await, None);
        }
    }
}
