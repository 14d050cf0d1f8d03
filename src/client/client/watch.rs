//! Client of the event stream (see [`crate::api::watch`]) that reconnects by itself.
//!
//! - [`Feed`] returns the daemon's lines. It detects a dead connection by missing heartbeats, reconnects with backoff
//!   and resumes after the last revision.
//! - [`Subscription`] turns the lines into [`Update`]s, or into [`Notice`]s, which also tell whether the lists can be trusted.
//! - [`MemberTable`] keeps an up-to-date member list from the updates.
//!
//! If the daemon cannot resume, the client reports [`Update::Resync`] and starts from a snapshot. Updates are not
//! buffered here: if the program does not read them, the daemon waits, and ends the stream with `lagged` if that takes
//! too long.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::future::poll_fn;
use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_core::Stream;
use hyper::Method;
use tokio::time::{sleep, timeout};

use super::transport::{self, Limits, LineStream, Server};
use super::{ClientError, Standing, query_of};
use crate::api::watch::{
    Change, CloseReason, Closed, HEARTBEAT_DEFAULT_S, Hello, Item, Lagged, Line, Object, Progress, Synced, Topic,
    Values, matches_labels, matches_status,
};
use crate::api::{Attachment, Conflict, Endpoint, Member, ProblemKind, SpecEntry};
use crate::record::{NodeId, Status};

/// Longest first pause before a reconnect.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// Longest pause before a reconnect. Bounds how late clients notice that a daemon is back.
const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// Options of [`Client::watch`](super::Client::watch).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchOptions {
    /// Topics. Empty for all.
    pub topics: Vec<Topic>,
    /// Only nodes with all of these labels, `KEY` or `KEY=VALUE`, before or after a change. Empty for all nodes.
    pub labels: Vec<String>,
    /// Only attachments, endpoints and conflicts of these networks, by id or name. Empty for all networks.
    pub networks: Vec<String>,
    /// Only nodes with one of these statuses, before or after a change. Empty for all nodes.
    pub status: Vec<Status>,
    /// Resume after this revision of the same daemon. Without it, the stream begins with a snapshot.
    pub since: Option<u64>,
    /// Heartbeat interval, 1 s to 5 min. The connection is dead after two intervals plus 5 s without a line.
    pub heartbeat: Duration,
}

impl Default for WatchOptions {
    fn default() -> Self {
        let heartbeat = Duration::from_secs(HEARTBEAT_DEFAULT_S);
        let (topics, labels, networks, status) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        Self { topics, labels, networks, status, since: None, heartbeat }
    }
}

/// Why changes are missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ResyncReason {
    /// The program was too slow: the changes after `told` up to `missed_up_to` are no longer stored.
    Lagged {
        /// Last received revision.
        told: u64,
        /// Last missed revision.
        missed_up_to: u64,
    },
    /// The daemon cannot resume: it was restarted, or the connection was lost for too long. With the daemon's message.
    Gone(String),
    /// The socket belongs to the daemon of another node.
    OtherNode {
        /// Previous node.
        was: NodeId,
        /// Current node.
        is: NodeId,
    },
}

impl fmt::Display for ResyncReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lagged { told, missed_up_to } => {
                write!(f, "too slow: the changes after revision {told} up to {missed_up_to} are no longer stored")
            }
            Self::Gone(detail) => f.write_str(detail),
            Self::OtherNode { was, is } => write!(f, "the daemon is of node {is}, not {was}"),
        }
    }
}

/// Item of a [`Subscription`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Update {
    /// All objects that match the options, at one revision. Replaces everything from earlier updates.
    Snapshot {
        /// Revision of the snapshot.
        revision: u64,
        /// The nodes.
        members: Vec<Member>,
        /// The spec entries.
        specs: Vec<SpecEntry>,
        /// The attachments.
        networks: Vec<Attachment>,
        /// The endpoints.
        endpoints: Vec<Endpoint>,
        /// The duplicate addresses.
        conflicts: Vec<Conflict>,
    },
    /// An object has changed.
    Change(Change),
    /// After a reconnect: all missed changes up to this revision have been returned.
    Resumed {
        /// The revision.
        revision: u64,
    },
    /// Changes are missing. An [`Update::Snapshot`] follows. Until then, the known state may be outdated.
    Resync {
        /// Why changes are missing.
        reason: ResyncReason,
    },
}

/// Item of [`Subscription::next_notice`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Notice {
    /// The same as [`Subscription::next`] returns.
    Update(Update),
    /// The standing of the lists has changed. It begins as [`Standing::Disconnected`].
    Standing(Standing),
}

/// Item of a [`Feed`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FeedEvent {
    /// A line, parsed and as text with its line end.
    Line(Line, Bytes),
    /// Changes are missing. A snapshot follows.
    Resync(ResyncReason),
}

/// The daemon's lines, from one connection after the other.
pub struct Feed {
    server: Server,
    limits: Limits,
    options: WatchOptions,
    /// Node that the revisions belong to.
    node: Option<NodeId>,
    since: Option<u64>,
    lines: Option<LineStream>,
    /// Received bytes of the snapshot.
    snapshot_bytes: usize,
    /// Whether the current connection began with a snapshot.
    is_snapshot: bool,
    /// Item to return before reading on.
    queued: Option<Result<FeedEvent, ClientError>>,
    /// Failed connections in a row.
    failures: u32,
    /// Whether an error was returned since the last successful sync.
    is_failure_reported: bool,
    is_over: bool,
}

impl Feed {
    pub(super) fn new(server: Server, limits: Limits, options: WatchOptions) -> Self {
        let since = options.since;
        Self {
            server,
            limits,
            options,
            node: None,
            since,
            lines: None,
            snapshot_bytes: 0,
            is_snapshot: since.is_none(),
            queued: None,
            failures: 0,
            is_failure_reported: false,
            is_over: false,
        }
    }

    /// Returns the next line, or an event of the connection. Of several failures in a row, only the first is returned.
    /// After a final error, returns `None`. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<FeedEvent, ClientError>> {
        loop {
            if let Some(next) = self.queued.take() {
                return Some(next);
            }
            if self.is_over {
                return None;
            }
            let outcome = match &mut self.lines {
                Some(lines) => {
                    let silence = 2 * self.options.heartbeat + self.limits.silence_margin;
                    match timeout(silence, lines.next()).await {
                        Ok(Ok(Some(line))) => self.handle_line(line).map(Some),
                        Ok(Ok(None)) => Err(ClientError::Disconnected("the daemon closed the stream".to_owned())),
                        Ok(Err(error)) => Err(error),
                        Err(_) => Err(ClientError::Disconnected(format!(
                            "no heartbeat from the daemon for {} s",
                            silence.as_secs_f32()
                        ))),
                    }
                }
                None => self.open().await,
            };
            match outcome {
                Ok(Some(event)) => return Some(Ok(event)),
                Ok(None) => {}
                Err(error) => self.record_failure(error),
            }
        }
    }

    /// Whether the last returned error was final.
    pub const fn is_over(&self) -> bool {
        self.is_over
    }

    fn record_failure(&mut self, error: ClientError) {
        self.lines = None;
        self.failures = self.failures.saturating_add(1);
        self.is_over = is_final(&error);
        if self.is_over || !self.is_failure_reported {
            self.is_failure_reported = true;
            self.queued = Some(Err(error));
        }
    }

    async fn open(&mut self) -> Result<Option<FeedEvent>, ClientError> {
        if self.failures > 0 {
            sleep(backoff(self.failures, RandomState::new().build_hasher().finish())).await;
        }
        let target = format!("/v1/watch{}", query(&self.options, self.since));
        let after = self.limits.request;
        let opened =
            timeout(after, transport::open_stream(&self.server, Method::GET, &target, None, self.limits)).await;
        match opened.unwrap_or_else(|_| Err(ClientError::Timeout { path: self.server.path.clone(), after })) {
            Ok(lines) => {
                self.lines = Some(lines);
                self.snapshot_bytes = 0;
                self.is_snapshot = self.since.is_none();
                Ok(None)
            }
            Err(ClientError::Problem(problem)) if problem.known_kind() == Some(ProblemKind::Gone) => {
                Ok(Some(self.resync(ResyncReason::Gone(problem.detail))))
            }
            Err(error) => Err(error),
        }
    }

    /// Drops the position, so that the next connection begins with a snapshot.
    fn resync(&mut self, reason: ResyncReason) -> FeedEvent {
        self.lines = None;
        self.since = None;
        FeedEvent::Resync(reason)
    }

    fn handle_line(&mut self, text: Bytes) -> Result<FeedEvent, ClientError> {
        let line: Line = serde_json::from_slice(&text)
            .map_err(|error| ClientError::InvalidResponse(format!("invalid line from the daemon: {error}")))?;
        match &line {
            Line::Hello(Hello { node, .. }) => match self.node.filter(|was| was != node && !self.is_snapshot) {
                Some(was) => {
                    let is = *node;
                    self.node = None;
                    return Ok(self.resync(ResyncReason::OtherNode { was, is }));
                }
                None => self.node = Some(*node),
            },
            Line::Item(_) => {
                self.snapshot_bytes += text.len();
                if self.snapshot_bytes > self.limits.snapshot_bytes {
                    let limit = self.limits.snapshot_bytes;
                    return Err(ClientError::InvalidResponse(format!(
                        "the daemon's snapshot is larger than {limit} bytes"
                    )));
                }
            }
            Line::Synced(Synced { revision, .. }) => {
                self.since = Some(*revision);
                self.failures = 0;
                self.is_failure_reported = false;
            }
            Line::Heartbeat(Progress { revision }) => self.since = Some(*revision),
            Line::Change(change) => self.since = Some(change.revision),
            Line::Lagged(Lagged { told, missed_up_to }) => {
                let reason = ResyncReason::Lagged { told: *told, missed_up_to: *missed_up_to };
                self.queued = Some(Ok(self.resync(reason)));
            }
            Line::Closed(Closed { reason }) => self.record_failure(ClientError::Disconnected(
                match reason {
                    CloseReason::Left => "the daemon closed the stream: its node has left the cluster",
                    CloseReason::Removed => "the daemon closed the stream: its node was removed from the cluster",
                    CloseReason::Shutdown => "the daemon closed the stream: it is shutting down",
                    CloseReason::Other => "the daemon closed the stream",
                }
                .to_owned(),
            )),
            Line::View(_) | Line::Other => {}
        }
        Ok(FeedEvent::Line(line, text))
    }
}

/// Whether a retry is pointless: the daemon rejects the options, or the user lacks the permission.
fn is_final(error: &ClientError) -> bool {
    let ClientError::Problem(problem) = error else { return false };
    matches!(problem.known_kind(), Some(ProblemKind::BadRequest | ProblemKind::Forbidden | ProblemKind::NotFound))
}

fn query(options: &WatchOptions, since: Option<u64>) -> String {
    // Destructured without `..`, so that a new option is not forgotten here.
    let WatchOptions { topics, labels, networks, status, since: _, heartbeat } = options;
    let list = |words: Vec<&str>| (!words.is_empty()).then(|| words.join(","));
    let heartbeat = Some(format!("{}ms", heartbeat.as_millis()));
    query_of([
        ("topics", &list(topics.iter().map(|topic| topic.word()).collect())),
        ("since", &since.map(|since| since.to_string())),
        ("status", &list(status.iter().map(|status| status.word()).collect())),
        ("label", &list(labels.iter().map(String::as_str).collect())),
        ("network", &list(networks.iter().map(String::as_str).collect())),
        ("heartbeat", &heartbeat),
    ])
}

/// Exponential backoff. Half of it is random, so that the programs of a machine do not reconnect at the same time.
fn backoff(failures: u32, random: u64) -> Duration {
    let doublings = failures.saturating_sub(1).min(16);
    let whole = BACKOFF_MIN.saturating_mul(1 << doublings).min(BACKOFF_MAX);
    let share = f64::from(u32::try_from(random >> 32).unwrap_or(u32::MAX)) / f64::from(u32::MAX);
    whole / 2 + (whole / 2).mul_f64(share)
}

/// Endless stream of [`Update`]s: see [`Client::watch`](super::Client::watch).
///
/// The first call of [`next`](Self::next) connects. After a lost connection, the subscription reconnects and resumes.
/// It returns one error for each interruption and keeps trying. It ends only if a retry is pointless: the daemon
/// rejects the options, has no event stream, or denies the permission.
///
/// It also implements [`Stream`].
///
/// ```no_run
/// use gossipd_client::api::DEFAULT_SOCKET;
/// use gossipd_client::client::{Client, ClientError, MemberTable, WatchOptions};
/// use gossipd_client::record::Status;
///
/// async fn follow() -> Result<(), ClientError> {
///     let mut updates = Client::connect(DEFAULT_SOCKET).await?.watch(WatchOptions::default());
///     let mut table = MemberTable::default();
///     while let Some(update) = updates.next().await {
///         match update {
///             Ok(update) => table.apply(&update),
///             Err(error) => eprintln!("{error}; the list may be outdated"),
///         }
///         println!("{} ready", table.iter().filter(|member| member.status == Status::Ready).count());
///     }
///     Ok(())
/// }
/// ```
#[must_use = "a subscription does nothing until `next` is called"]
pub struct Subscription {
    /// `None` after the end.
    next: Option<NextUpdate>,
    is_over: bool,
}

type Outcome = Option<Result<Notice, ClientError>>;
type NextUpdate = Pin<Box<dyn Future<Output = (UpdateBuilder, Outcome)> + Send>>;

impl Subscription {
    pub(super) fn new(server: Server, limits: Limits, options: WatchOptions) -> Self {
        let (feed, items) = (Feed::new(server, limits, options), SnapshotItems::default());
        let builder = UpdateBuilder { feed, items, standing: Standing::default(), queued: VecDeque::new() };
        Self { next: Some(builder.next()), is_over: false }
    }

    /// Returns the next update. `None` after the end. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<Update, ClientError>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// As [`next`](Self::next), and also tells whether the lists can be trusted. Cancel safe.
    pub async fn next_notice(&mut self) -> Option<Result<Notice, ClientError>> {
        poll_fn(|context| self.poll_notice(context)).await
    }

    /// Whether the last returned error was final.
    pub const fn is_over(&self) -> bool {
        self.is_over
    }

    fn poll_notice(&mut self, context: &mut Context<'_>) -> Poll<Outcome> {
        let Some(next) = &mut self.next else { return Poll::Ready(None) };
        let (builder, outcome) = ready!(next.as_mut().poll(context));
        self.is_over = builder.feed.is_over();
        self.next = outcome.is_some().then(|| builder.next());
        Poll::Ready(outcome)
    }
}

impl Stream for Subscription {
    type Item = Result<Update, ClientError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            return Poll::Ready(match ready!(self.poll_notice(context)) {
                Some(Ok(Notice::Standing(_))) => continue,
                Some(Ok(Notice::Update(update))) => Some(Ok(update)),
                Some(Err(error)) => Some(Err(error)),
                None => None,
            });
        }
    }
}

impl fmt::Debug for Subscription {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscription").field("is_over", &self.is_over).finish()
    }
}

/// Turns lines into updates.
struct UpdateBuilder {
    feed: Feed,
    /// Received objects of the snapshot.
    items: SnapshotItems,
    standing: Standing,
    /// What the last event of the feed has caused: two items at most.
    queued: VecDeque<Result<Notice, ClientError>>,
}

#[derive(Default)]
struct SnapshotItems {
    members: Vec<Member>,
    specs: Vec<SpecEntry>,
    networks: Vec<Attachment>,
    endpoints: Vec<Endpoint>,
    conflicts: Vec<Conflict>,
}

impl SnapshotItems {
    fn add(&mut self, object: Object) {
        match object {
            Object::Members { value } => self.members.push(*value),
            Object::Specs { value } => self.specs.push(*value),
            Object::Networks { value } => self.networks.push(*value),
            Object::Endpoints { value } => self.endpoints.push(*value),
            Object::Conflicts { value } => self.conflicts.push(*value),
            Object::Other => {}
        }
    }

    fn into_update(self, revision: u64) -> Update {
        let Self { members, specs, networks, endpoints, conflicts } = self;
        Update::Snapshot { revision, members, specs, networks, endpoints, conflicts }
    }
}

impl UpdateBuilder {
    fn next(mut self) -> NextUpdate {
        Box::pin(async move {
            while self.queued.is_empty() {
                let Some(event) = self.feed.next().await else { break };
                self.handle_event(event);
            }
            let outcome = self.queued.pop_front();
            (self, outcome)
        })
    }

    /// A list never counts as current while it is not: bad news comes first, and `synced` has its update before its standing.
    fn handle_event(&mut self, event: Result<FeedEvent, ClientError>) {
        let interruption = match event {
            Ok(FeedEvent::Line(line, _)) => {
                let standing = Standing::of_line(&line);
                let update = self.handle_line(line);
                self.queued.extend(update.map(Notice::Update).map(Ok));
                return self.set_standing(standing.unwrap_or(self.standing));
            }
            Ok(FeedEvent::Resync(reason)) => Ok(Notice::Update(Update::Resync { reason })),
            Err(error) => Err(error),
        };
        self.set_standing(Standing::Disconnected);
        self.queued.push_back(interruption);
    }

    fn set_standing(&mut self, standing: Standing) {
        if std::mem::replace(&mut self.standing, standing) != standing {
            self.queued.push_back(Ok(Notice::Standing(standing)));
        }
    }

    fn handle_line(&mut self, line: Line) -> Option<Update> {
        match line {
            Line::Hello(_) => self.items = SnapshotItems::default(),
            Line::Item(Item { object }) => self.items.add(object),
            Line::Synced(Synced { revision, .. }) if self.feed.is_snapshot => {
                return Some(std::mem::take(&mut self.items).into_update(revision));
            }
            Line::Synced(Synced { revision, .. }) => return Some(Update::Resumed { revision }),
            Line::Change(change) => return Some(Update::Change(*change)),
            Line::Heartbeat(_) | Line::Lagged(_) | Line::Closed(_) | Line::View(_) | Line::Other => {}
        }
        None
    }
}

/// Up-to-date member list, built from the updates of a [`Subscription`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberTable {
    members: BTreeMap<NodeId, Member>,
    statuses: Vec<Status>,
    labels: Vec<String>,
    revision: u64,
    standing: Standing,
}

impl MemberTable {
    /// Creates a list for a subscription with these options. Nodes that no longer match them are removed.
    pub fn of(options: &WatchOptions) -> Self {
        Self { statuses: options.status.clone(), labels: options.labels.clone(), ..Self::default() }
    }

    /// Applies a notice.
    pub fn follow(&mut self, notice: &Notice) {
        match notice {
            Notice::Update(update) => self.apply(update),
            Notice::Standing(standing) => self.standing = *standing,
        }
    }

    /// Whether the list can be trusted. Only [`follow`](Self::follow) changes it.
    pub const fn standing(&self) -> Standing {
        self.standing
    }

    /// Applies an update.
    pub fn apply(&mut self, update: &Update) {
        match update {
            Update::Snapshot { revision, members, .. } => {
                self.members = members.iter().map(|member| (member.id, member.clone())).collect();
                self.revision = *revision;
            }
            Update::Change(change) => {
                self.revision = change.revision;
                let Values::Members { old, new } = &change.values else { return };
                match new {
                    Some(new)
                        if matches_status(&self.statuses, None, Some(new.status))
                            && matches_labels(&self.labels, &new.labels) =>
                    {
                        self.members.insert(new.id, Member::clone(new));
                    }
                    _ => {
                        old.as_ref().and_then(|old| self.members.remove(&old.id));
                    }
                }
            }
            Update::Resumed { revision } => self.revision = *revision,
            // Keeps the old list until the snapshot arrives.
            Update::Resync { .. } => {}
        }
    }

    /// Returns a node by id.
    pub fn get(&self, id: NodeId) -> Option<&Member> {
        self.members.get(&id)
    }

    /// All nodes, sorted by id.
    pub fn iter(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// The lowest number of the services agents of all nodes that have not left, also of those that are down
    /// ([`Member::services_agent`]). All agents plan by the rules of this number, so that they agree. `None`: there is no agent.
    pub fn lowest_services_agent(&self) -> Option<u16> {
        self.iter().filter(|member| member.status != Status::Left).filter_map(|member| member.services_agent).min()
    }

    /// Revision of the list. Use it as [`WatchOptions::since`] to resume.
    pub const fn revision(&self) -> u64 {
        self.revision
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::Client;
    use crate::client::fake::{self, FakeDaemon, fake_with_answers, refusal, stream};

    const A: &str = "asqtfpeef1ur58dijnnykuwuk";
    const B: &str = "bj8muio9ov1wkkxg7ts1lqozc";

    fn member(id: &str, status: &str) -> String {
        format!(
            r#"{{"id":"{id}","hostname":"h","address":"10.0.0.1:7946","status":"{status}","since":"t","generation":1,"incarnation":0,"self":false}}"#
        )
    }

    fn hello(node: &str, revision: u64) -> String {
        format!(r#"{{"type":"hello","node":"{node}","version":"0","joined":true,"oldest":1,"revision":{revision}}}"#)
            + "\n"
    }

    fn item(id: &str, status: &str) -> String {
        format!(r#"{{"type":"item","topic":"members","value":{}}}"#, member(id, status)) + "\n"
    }

    fn change(revision: u64, id: &str, old: &str, new: Option<&str>) -> String {
        let new = new.map_or_else(|| "null".to_owned(), |status| member(id, status));
        let old = member(id, old);
        format!(
            r#"{{"type":"change","revision":{revision},"time":"t","cause":"gossip","topic":"members","old":{old},"new":{new}}}"#
        ) + "\n"
    }

    fn mark(kind: &str, revision: u64) -> String {
        format!(r#"{{"type":"{kind}","revision":{revision}}}"#) + "\n"
    }

    fn gone(detail: &str) -> Vec<u8> {
        refusal(&ProblemKind::Gone.problem(detail))
    }

    fn server(fake: &FakeDaemon) -> Server {
        Server { path: fake.path(), caller: None, kept: None }
    }

    async fn subscription(fake: &FakeDaemon, options: WatchOptions) -> Subscription {
        Client::connect(fake.path()).await.unwrap().watch(options)
    }

    /// Returns the next update or error as a short text.
    async fn next(updates: &mut Subscription) -> String {
        match updates.next().await {
            None => "end".to_owned(),
            Some(Err(error)) => format!("error: {error}"),
            Some(Ok(Update::Snapshot { revision, members, .. })) => {
                format!("snapshot {revision}: {} nodes", members.len())
            }
            Some(Ok(Update::Change(change))) => format!("change {}", change.revision),
            Some(Ok(Update::Resumed { revision })) => format!("resumed {revision}"),
            Some(Ok(Update::Resync { reason })) => format!("resync: {reason}"),
        }
    }

    #[tokio::test]
    async fn lost_connection_is_resumed_after_the_last_revision() {
        let first = hello(A, 7) + &item(A, "ready") + &mark("synced", 7) + &change(8, A, "ready", Some("down"));
        let second = hello(A, 10) + &change(10, A, "down", None) + &mark("synced", 10) + &mark("heartbeat", 12);
        let third = hello(A, 12) + &mark("synced", 12);
        let (fake, log) = fake_with_answers(vec![stream(&first), stream(&second), Vec::new(), stream(&third)]);
        let mut updates = subscription(&fake, WatchOptions::default()).await;
        let expected = [
            "snapshot 7: 1 nodes",
            "change 8",
            "error: the daemon closed the stream",
            "change 10",
            "resumed 10",
            "error: the daemon closed the stream",
            // The third connection failed as well, which is not reported again.
            "resumed 12",
        ];
        for expected in expected {
            assert_eq!(next(&mut updates).await, expected);
        }
        assert_eq!(*log.lock().unwrap(), ["", "since=8", "since=12", "since=12"]);
    }

    #[tokio::test]
    async fn table_is_current_only_while_the_connected_daemon_has_synced_and_is_not_isolated() {
        let view = |kind: &str, joined: bool, isolated: bool| {
            format!(r#"{{"type":"{kind}","revision":7,"joined":{joined},"isolated":{isolated}}}"#) + "\n"
        };
        let views = [view("synced", false, false), view("view", true, false), view("later", false, true)];
        let first = hello(A, 7) + &views.concat() + &view("view", true, true);
        let second = hello(A, 7) + &view("synced", true, false);
        let answers = || fake_with_answers(vec![stream(&first), stream(&second)]).0;
        let (fake, mut table) = (answers(), MemberTable::default());
        let mut updates = subscription(&fake, WatchOptions::default()).await;
        use Standing::{Current, Disconnected, Isolated, NotSynced};
        for expected in [Disconnected, NotSynced, Current, Isolated, Disconnected, Disconnected, Disconnected, Current]
        {
            updates.next_notice().await.unwrap().iter().for_each(|notice| table.follow(notice));
            assert_eq!(table.standing(), expected);
        }
        // Programs that ask for updates get nothing else.
        let fake = answers();
        let mut updates = subscription(&fake, WatchOptions::default()).await;
        for expected in ["snapshot 7: 0 nodes", "error: the daemon closed the stream", "resumed 7"] {
            assert_eq!(next(&mut updates).await, expected);
        }
    }

    #[tokio::test]
    async fn interrupted_snapshot_is_requested_again() {
        let cut = hello(A, 7) + &item(A, "ready");
        let whole = hello(A, 8) + &item(A, "ready") + &item(B, "ready") + &mark("synced", 8);
        let (fake, log) = fake_with_answers(vec![stream(&cut), stream(&whole)]);
        let mut updates = subscription(&fake, WatchOptions::default()).await;
        assert_eq!(next(&mut updates).await, "error: the daemon closed the stream");
        assert_eq!(next(&mut updates).await, "snapshot 8: 2 nodes");
        assert_eq!(*log.lock().unwrap(), ["", ""]);
    }

    #[tokio::test]
    async fn missing_changes_cause_a_resync_and_a_snapshot() {
        let begin = |revision| hello(A, revision) + &item(A, "ready") + &mark("synced", revision);
        let lagged = begin(7) + r#"{"type":"lagged","told":7,"missed_up_to":90}"# + "\n";
        let other = hello(B, 200) + &mark("synced", 200);
        let answers = vec![
            stream(&lagged),
            stream(&begin(100)),
            gone("the daemon was restarted"),
            stream(&begin(150)),
            stream(&other),
        ];
        let (fake, log) = fake_with_answers([answers, vec![stream(&begin(300))]].concat());
        let mut updates = subscription(&fake, WatchOptions::default()).await;
        let closed = "error: the daemon closed the stream";
        let expected = [
            "snapshot 7: 1 nodes",
            "resync: too slow: the changes after revision 7 up to 90 are no longer stored",
            "snapshot 100: 1 nodes",
            closed,
            "resync: the daemon was restarted",
            "snapshot 150: 1 nodes",
            closed,
            "resync: the daemon is of node bj8muio9ov1wkkxg7ts1lqozc, not asqtfpeef1ur58dijnnykuwuk",
            "snapshot 300: 1 nodes",
        ];
        for expected in expected {
            assert_eq!(next(&mut updates).await, expected);
        }
        assert_eq!(*log.lock().unwrap(), ["", "", "since=100", "", "since=150", ""]);
    }

    #[tokio::test]
    async fn options_are_sent_and_rejected_options_end_the_subscription() {
        let answers = [ProblemKind::Busy.problem("full"), ProblemKind::BadRequest.problem("no")];
        let (fake, log) = fake_with_answers(answers.iter().map(refusal).collect());
        let options = WatchOptions {
            labels: vec!["zone=fra1".to_owned()],
            networks: Vec::new(),
            topics: vec![Topic::Members],
            status: vec![Status::Ready, Status::Down],
            since: Some(5),
            heartbeat: Duration::from_millis(1_500),
        };
        let mut updates = subscription(&fake, options).await;
        assert_eq!(next(&mut updates).await, "error: full");
        assert!(!updates.is_over());
        assert_eq!(next(&mut updates).await, "error: no");
        assert!(updates.is_over());
        assert_eq!(next(&mut updates).await, "end");
        assert_eq!(next(&mut updates).await, "end");
        assert_eq!(
            log.lock().unwrap()[1],
            "topics=members&since=5&status=ready%2Cdown&label=zone%3Dfra1&heartbeat=1500ms"
        );
    }

    #[tokio::test]
    async fn connection_without_heartbeats_is_replaced() {
        let fake = FakeDaemon::serve_and_keep_open(|_| stream(&(hello(A, 7) + &mark("synced", 7))));
        let limits = Limits { silence_margin: Duration::from_millis(250), ..Limits::default() };
        let options = WatchOptions { heartbeat: Duration::from_millis(125), ..WatchOptions::default() };
        let mut updates = Subscription::new(server(&fake), limits, options);
        assert_eq!(next(&mut updates).await, "snapshot 7: 0 nodes");
        assert_eq!(next(&mut updates).await, "error: no heartbeat from the daemon for 0.5 s");
        assert_eq!(next(&mut updates).await, "resumed 7");
    }

    #[tokio::test]
    async fn lines_and_snapshots_above_the_limits_are_errors() {
        let limits = Limits { line_bytes: 1_000, snapshot_bytes: 2_000, ..Limits::default() };
        let endless = FakeDaemon::serve(|_| stream(&"x".repeat(5_000)));
        let mut updates = Subscription::new(server(&endless), limits, WatchOptions::default());
        assert_eq!(next(&mut updates).await, "error: a line from the daemon is longer than 1000 bytes");
        let large = FakeDaemon::serve(|_| stream(&(hello(A, 7) + &item(A, "ready").repeat(20))));
        let mut updates = Subscription::new(server(&large), limits, WatchOptions::default());
        assert_eq!(next(&mut updates).await, "error: the daemon's snapshot is larger than 2000 bytes");
    }

    #[tokio::test]
    async fn cancelled_next_loses_no_update() {
        let fake = FakeDaemon::serve_and_keep_open(|_| {
            stream(&(hello(A, 7) + &mark("synced", 7) + &change(8, A, "ready", None)))
        });
        let mut updates = subscription(&fake, WatchOptions::default()).await;
        let mut seen = Vec::new();
        while seen.len() < 2 {
            tokio::select! {
                biased;
                // Cancels the other branch at each of its await points.
                () = tokio::task::yield_now() => {}
                update = next(&mut updates) => seen.push(update),
            }
        }
        assert_eq!(seen, ["snapshot 7: 0 nodes", "change 8"]);
    }

    #[test]
    fn backoff_grows_to_its_limit_and_is_random() {
        let ms = |failures, random| backoff(failures, random).as_millis();
        assert_eq!((ms(1, 0), ms(1, u64::MAX)), (50, 100));
        assert_eq!((ms(3, 0), ms(3, u64::MAX)), (200, 400));
        assert_eq!((ms(u32::MAX, 0), ms(u32::MAX, u64::MAX)), (2_500, 5_000));
    }

    #[test]
    fn member_table_applies_updates_and_its_filter() {
        let update = |line: &str| match serde_json::from_str(line).unwrap() {
            Line::Change(change) => Update::Change(*change),
            other => panic!("{other:?}"),
        };
        let members = [A, B].map(|id| serde_json::from_str(&member(id, "ready")).unwrap()).to_vec();
        let snapshot = SnapshotItems { members, ..SnapshotItems::default() }.into_update(7);
        let down = update(&change(8, B, "ready", Some("down")));
        let options = WatchOptions { status: vec![Status::Ready], ..WatchOptions::default() };
        for (mut table, nodes) in [(MemberTable::default(), 2), (MemberTable::of(&options), 1)] {
            table.apply(&snapshot);
            assert_eq!((table.iter().count(), table.revision()), (2, 7));
            table.apply(&down);
            assert_eq!((table.iter().count(), table.revision()), (nodes, 8));
            let reason = ResyncReason::Gone(String::new());
            table.apply(&Update::Resync { reason });
            table.apply(&update(&change(9, B, "down", None)));
            table.apply(&Update::Resumed { revision: 11 });
            assert_eq!((table.iter().count(), table.revision()), (1, 11));
            assert!(table.get(A.parse().unwrap()).is_some() && table.get(B.parse().unwrap()).is_none());
        }
    }

    #[test]
    fn lowest_agent_is_that_of_a_node_that_has_not_left() {
        let lowest = |nodes: &[(Status, Option<u16>)]| {
            let member = |(n, &(status, services_agent)): (u8, &(Status, Option<u16>))| Member {
                id: NodeId::from_bytes([n; 16]),
                status,
                services_agent,
                ..fake::member()
            };
            let members = (0..).zip(nodes).map(member).collect();
            let mut table = MemberTable::default();
            table.apply(&SnapshotItems { members, ..SnapshotItems::default() }.into_update(1));
            table.lowest_services_agent()
        };
        let new = (Status::Ready, Some(9));
        assert_eq!(lowest(&[new, (Status::Down, None)]), Some(9));
        assert_eq!(lowest(&[new, (Status::Down, Some(8))]), Some(8));
        assert_eq!(lowest(&[new, (Status::Left, Some(8))]), Some(9));
        assert_eq!(lowest(&[(Status::Ready, None)]), None);
    }
}
