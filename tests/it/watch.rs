//! The event stream `/v1/watch`: a snapshot, then each change exactly once. It can be resumed with `since`, and errors
//! say why a revision is not available. Also the client library and `gossipctl watch`.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::time::Duration;

use gossipd::api::Member;
use gossipd::api::watch::{Cause, Change, CloseReason, Hello, Item, Line, Object, Values};
use gossipd::client::{Client, MemberTable, ResyncReason, Subscription, Update, WatchOptions};
use gossipd::record::{NodeId, Status};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

use crate::harness::{
    Node, form_cluster, http, present_programs, problem, start_cluster, start_cluster_on_fixed_ports, wait_all_ready,
    wait_contacts_stored, wait_for, wait_for_status,
};

/// Longest wait for the next line. Heartbeats come every second.
const LINE_DEADLINE: Duration = Duration::from_secs(30);

/// An open stream.
pub(crate) struct Stream(BufReader<UnixStream>);

impl Stream {
    /// Opens `/v1/watch` with these query parameters.
    pub(crate) fn open(node: &Node, query: &str) -> Self {
        let mut stream = UnixStream::connect(node.socket()).unwrap();
        stream.set_read_timeout(Some(LINE_DEADLINE)).unwrap();
        // With HTTP/1.0 the body is not chunked.
        write!(stream, "GET /v1/watch?heartbeat=1s&{query} HTTP/1.0\r\nHost: gossipd\r\n\r\n").unwrap();
        let mut stream = Self(BufReader::new(stream));
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(stream.0.read_line(&mut head).unwrap() > 0, "{head}");
        }
        assert!(head.contains(" 200 OK\r\n") && head.contains("content-type: application/x-ndjson\r\n"), "{head}");
        stream
    }

    /// The next line, or `None` at the end of the stream.
    fn next(&mut self) -> Option<Line> {
        let mut text = String::new();
        match self.0.read_line(&mut text).unwrap() {
            0 => None,
            _ => Some(serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}"))),
        }
    }

    fn hello(&mut self) -> Hello {
        match self.next() {
            Some(Line::Hello(hello)) => hello,
            other => panic!("{other:?}"),
        }
    }

    /// The next change.
    fn change(&mut self) -> Change {
        loop {
            match self.next() {
                Some(Line::Change(change)) => return *change,
                Some(Line::Heartbeat(_) | Line::Synced(_) | Line::View(_) | Line::Other) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    /// The lines about the view, up to the change that gives a member this metadata.
    pub(crate) fn views_until_metadata(&mut self, key: &str, value: &str) -> Vec<gossipd::api::watch::View> {
        let has_it = |member: &Member| member.metadata.get(key).is_some_and(|found| found == value);
        let mut views = Vec::new();
        loop {
            let mut text = String::new();
            self.0.read_line(&mut text).unwrap();
            match serde_json::from_str(&text).unwrap() {
                Line::Change(change) if values(&change).1.is_some_and(has_it) => return views,
                _ if text.contains(r#""type":"view""#) => views.push(serde_json::from_str(&text).unwrap()),
                _ => {}
            }
        }
    }

    /// The changes up to the first one for which `is_last` returns true.
    pub(crate) fn until(&mut self, mut is_last: impl FnMut(&Change) -> bool) -> Vec<Change> {
        let mut changes = Vec::new();
        loop {
            changes.push(self.change());
            if changes.last().is_some_and(&mut is_last) {
                return changes;
            }
        }
    }
}

/// The old and the new value of a member. `None` for other changes, such as the attachments to the network `host`.
pub(crate) fn values(change: &Change) -> (Option<&Member>, Option<&Member>) {
    match &change.values {
        Values::Members { old, new } => (old.as_deref(), new.as_deref()),
        _ => (None, None),
    }
}

/// Whether the status of `id` has changed to `status`.
fn becomes(change: &Change, id: &str, status: Status) -> bool {
    let (old, new) = values(change);
    new.is_some_and(|new| {
        new.id.to_string() == id && new.status == status && old.is_none_or(|old| old.status != status)
    })
}

/// A member list built from the stream. It checks that revisions have no gaps and that old values match.
#[derive(Default)]
pub(crate) struct Replica {
    members: BTreeMap<NodeId, Member>,
    revision: u64,
}

impl Replica {
    /// Reads the snapshot.
    pub(crate) fn from_snapshot(stream: &mut Stream) -> Self {
        let hello = stream.hello();
        let mut members = BTreeMap::new();
        loop {
            match stream.next() {
                Some(Line::Item(Item { object: Object::Members { value } })) => {
                    assert!(members.insert(value.id, *value).is_none());
                }
                Some(Line::Item(_)) => {}
                Some(Line::Synced(mark)) => {
                    assert_eq!(mark.revision, hello.revision);
                    return Self { members, revision: hello.revision };
                }
                other => panic!("{other:?}"),
            }
        }
    }

    fn apply(&mut self, change: &Change) {
        assert_eq!(change.revision, self.revision + 1, "{change:?}");
        self.revision = change.revision;
        let (old, new) = values(change);
        let Some(&Member { id, .. }) = old.or(new) else { return };
        assert_eq!(self.members.get(&id), old, "the old value differs from the last reported one: {change:?}");
        assert!(humantime::parse_rfc3339(&change.time).is_ok() && change.cause != Cause::Other, "{change:?}");
        match new {
            Some(new) => self.members.insert(id, new.clone()),
            None => self.members.remove(&id),
        };
    }
}

/// The member without the fields that the stream does not report.
fn as_streamed(member: &Member) -> Member {
    Member {
        last_heard_ms: None,
        rtt_us: None,
        distance_us: None,
        incarnation: 0,
        degraded: Vec::new(),
        ..member.clone()
    }
}

/// The member list of `node` and its revision.
fn listed(node: &Node) -> (BTreeMap<NodeId, Member>, u64) {
    let response: gossipd::api::Members = serde_json::from_str(&node.get("/v1/members").body).unwrap();
    (response.members.iter().map(|member| (member.id, as_streamed(member))).collect(), response.revision)
}

#[test]
fn snapshot_plus_changes_equal_the_member_list() {
    let mut nodes = start_cluster(&["a", "b", "c"]);
    let mut stream = Stream::open(&nodes[0], "");
    let mut replica = Replica::from_snapshot(&mut stream);
    assert_eq!(replica.members.len(), 3);
    let (b, c) = (nodes[1].id(), nodes[2].id());
    nodes[2].kill();
    let mut down = stream.until(|change| becomes(change, &c, Status::Down));
    nodes[2].start();
    let mut back = stream.until(|change| becomes(change, &c, Status::Ready));
    // Another node may have detected the failure first.
    assert!(matches!(down.pop().unwrap().cause, Cause::ProbeTimeout | Cause::Gossip));
    assert_eq!(back.pop().unwrap().cause, Cause::Returned);
    drop(stream);

    // A second stream resumes at the snapshot's revision, so it gets the past changes and then new ones.
    let mut stream = Stream::open(&nodes[0], &format!("since={}", replica.revision));
    let hello = stream.hello();
    assert!(hello.oldest <= replica.revision && hello.node.to_string() == nodes[0].id(), "{hello:?}");
    nodes[1].ctl(&["leave"]).ok();
    let changes = stream.until(|change| becomes(change, &b, Status::Left));
    changes.iter().for_each(|change| replica.apply(change));
    assert_eq!(changes.last().unwrap().cause, Cause::Left);
    // Read changes until the stream has the revision of the member list.
    wait_for("the listing and the stream to meet", || {
        let (members, revision) = listed(&nodes[0]);
        while replica.revision < revision {
            replica.apply(&stream.change());
        }
        if replica.revision > revision {
            return Err(format!("{revision} after {}", replica.revision));
        }
        assert_eq!(replica.members, members);
        Ok(())
    });
    assert!(nodes[0].metric("gossipd_watchers").is_some_and(|watchers| watchers >= 1.0));
    assert!(nodes[0].metric("gossipd_watch_lines_total").is_some_and(|lines| lines >= 4.0));
}

#[test]
fn reader_that_reconnects_with_since_misses_no_change() {
    let mut nodes = start_cluster(&["a", "b", "c"]);
    let c = nodes[2].id();
    let mut uninterrupted = Stream::open(&nodes[0], "");
    let mut replica = Replica::from_snapshot(&mut uninterrupted);
    let first = replica.revision;
    let (mut pieces, mut since) = (Vec::new(), first);
    for round in 0..4 {
        nodes[2].kill();
        // Reads one or two changes, then closes the connection.
        let mut piece = Stream::open(&nodes[0], &format!("since={since}"));
        piece.hello();
        for _ in 0..=round % 2 {
            let change = piece.change();
            since = change.revision;
            pieces.push(change);
        }
        drop(piece);
        wait_for_status(&nodes[0], &c, Status::Down);
        nodes[2].start();
        wait_for_status(&nodes[0], &c, Status::Ready);
    }
    nodes[1].ctl(&["leave"]).ok();
    let b = nodes[1].id();
    let is_last = |change: &Change| becomes(change, &b, Status::Left);
    let all = uninterrupted.until(is_last);
    all.iter().for_each(|change| replica.apply(change));
    pieces.extend(Stream::open(&nodes[0], &format!("since={since}")).changes_after_hello(is_last));
    assert_eq!(pieces, all);
    // A new reader that starts at the first revision gets the same changes.
    assert_eq!(Stream::open(&nodes[0], &format!("since={first}")).changes_after_hello(is_last), all);
}

impl Stream {
    /// Skips the `hello` line and returns the changes up to the last one.
    fn changes_after_hello(&mut self, is_last: impl FnMut(&Change) -> bool) -> Vec<Change> {
        self.hello();
        self.until(is_last)
    }
}

#[test]
fn invalid_revisions_and_parameters_are_refused() {
    let mut node = Node::started("a");
    let detail = problem(&node.get("/v1/watch"), 409, "not-in-cluster");
    assert!(detail.contains("gossipctl init"), "{detail}");
    node.init();
    let before = Stream::open(&node, "").hello();
    let future = before.revision + 1_000_000_000_000;
    let detail = problem(&node.get(&format!("/v1/watch?since={future}")), 410, "gone");
    assert!(detail.contains("in the future"), "{detail}");
    node.kill_and_restart();
    let detail = problem(&node.get(&format!("/v1/watch?since={}", before.revision)), 410, "gone");
    assert!(detail.contains("an earlier run"), "{detail}");
    let after = Stream::open(&node, "").hello();
    assert!(after.oldest > before.revision && after.revision < 1 << 53, "{before:?} {after:?}");
    for (query, text) in [
        ("topics=weather", "\"weather\" is not a topic: expected one of members"),
        ("status=dead", "\"dead\""),
        ("since=yesterday", "since"),
        ("since=-1", "since"),
        ("heartbeat=1h", "expected a duration from 1s to 300s"),
        ("colour=red", "unknown field `colour`"),
        ("since=1&since=2", "duplicate field `since`"),
    ] {
        let detail = problem(&node.get(&format!("/v1/watch?{query}")), 400, "bad-request");
        assert!(detail.contains(text), "{query}: {detail}");
    }
}

#[test]
fn filtered_stream_reports_members_that_start_and_stop_matching() {
    let mut nodes = start_cluster(&["a", "b"]);
    let b = nodes[1].id();
    let mut stream = Stream::open(&nodes[0], "status=down&topics=members");
    let replica = Replica::from_snapshot(&mut stream);
    assert!(replica.members.is_empty());
    nodes[1].kill();
    let fell = stream.change();
    assert!(becomes(&fell, &b, Status::Down), "{fell:?}");
    nodes[1].start();
    let back = stream.until(|change| becomes(change, &b, Status::Ready));
    assert!(back.iter().all(|change| values(change).0.is_some_and(|old| old.status == Status::Down)), "{back:?}");
    // Changes that the filter skips still advance the revision in heartbeats.
    let (_, revision) = listed(&nodes[0]);
    while !matches!(stream.next(), Some(Line::Heartbeat(mark)) if mark.revision >= revision) {}
}

/// Reads to the end of the stream. Returns the close reason and the last status of the node itself.
fn last_line(mut stream: Stream) -> (CloseReason, Status) {
    let mut replica = Replica::from_snapshot(&mut stream);
    loop {
        match stream.next() {
            Some(Line::Change(change)) => replica.apply(&change),
            Some(Line::Heartbeat(_)) => {}
            Some(Line::Closed(closed)) => {
                assert_eq!(stream.next(), None);
                let own = replica.members.values().find(|member| member.is_self).unwrap();
                return (closed.reason, own.status);
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn last_line_of_the_stream_gives_the_close_reason() {
    let mut nodes = [Node::new("a"), Node::new("b").with_flags(&["--restart-grace", "0s"])];
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    let stream = Stream::open(&nodes[1], "");
    assert_eq!(nodes[1].terminate(), 0);
    assert_eq!(last_line(stream), (CloseReason::Shutdown, Status::Ready));
    nodes[1].start();
    wait_all_ready(&[&nodes[0], &nodes[1]]);
    let stream = Stream::open(&nodes[1], "");
    nodes[1].ctl(&["leave"]).ok();
    assert_eq!(last_line(stream), (CloseReason::Left, Status::Left));
    problem(&nodes[1].get("/v1/watch"), 409, "not-in-cluster");
}

#[test]
fn ten_stalled_readers_do_not_delay_ninety_others() {
    let mut nodes = start_cluster(&["a", "b", "c"]);
    let c = nodes[2].id();
    let mut streams: Vec<_> = (0..100).map(|_| Stream::open(&nodes[0], "")).collect();
    let stalled = streams.split_off(90);
    let mut replicas: Vec<_> = streams.iter_mut().map(Replica::from_snapshot).collect();
    for _ in 0..2 {
        nodes[2].kill();
        wait_for_status(&nodes[0], &c, Status::Down);
        nodes[2].start();
        wait_for_status(&nodes[0], &c, Status::Ready);
    }
    // All active readers get the same complete changes.
    let mut downs = 0;
    let first = streams[0].until(|change| {
        downs += u32::from(becomes(change, &c, Status::Down));
        downs == 2 && becomes(change, &c, Status::Ready)
    });
    first.iter().for_each(|change| replicas[0].apply(change));
    let last = replicas[0].revision;
    for (stream, replica) in streams.iter_mut().zip(&mut replicas).skip(1) {
        let mut expected = first.iter();
        for change in stream.until(|change| change.revision == last) {
            assert_eq!(Some(&change), expected.next());
            replica.apply(&change);
        }
    }
    // The daemon closes the streams of readers that disconnect.
    assert_eq!(nodes[0].metric("gossipd_watchers"), Some(100.0));
    drop(stalled);
    wait_for("ten streams to be closed", || match nodes[0].metric("gossipd_watchers") {
        Some(90.0) => Ok(()),
        other => Err(format!("{other:?}")),
    });
    // At most 256 streams may be open.
    let more: Vec<_> = (90..256).map(|_| Stream::open(&nodes[0], "")).collect();
    let detail = problem(&http(&nodes[0].socket(), "GET", "/v1/watch", "").unwrap(), 503, "busy");
    assert!(detail.contains("the event stream has 256 readers"), "{detail}");
    drop(more);
}

/// The next update for which `is_expected` returns true. Skips all others.
async fn next_update(updates: &mut Subscription, mut is_expected: impl FnMut(&Update) -> bool) -> Update {
    let next = async {
        loop {
            match updates.next().await.expect("a subscription never ends") {
                Ok(update) if is_expected(&update) => return update,
                _ => {}
            }
        }
    };
    tokio::time::timeout(LINE_DEADLINE, next).await.expect("an update")
}

#[tokio::test]
async fn subscription_resyncs_after_a_daemon_restart() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b"]);
    let b = nodes[1].id();
    let mut updates = Client::connect(nodes[0].socket()).await.unwrap().watch(WatchOptions::default());
    let mut table = MemberTable::default();
    let snapshot = next_update(&mut updates, |_| true).await;
    table.apply(&snapshot);
    assert!(matches!(snapshot, Update::Snapshot { .. }) && table.iter().count() == 2, "{snapshot:?}");

    // After a restart of the daemon, earlier changes are not available. The client reports this and gets a new
    // snapshot.
    nodes[0].kill();
    nodes[1].kill();
    nodes[0].start();
    let resync = next_update(&mut updates, |update| !matches!(update, Update::Change(_))).await;
    let Update::Resync { reason: ResyncReason::Gone(why) } = &resync else { panic!("{resync:?}") };
    assert!(why.contains("an earlier run"), "{why}");
    table.apply(&resync);
    let snapshot = next_update(&mut updates, |_| true).await;
    assert!(matches!(snapshot, Update::Snapshot { .. }), "{snapshot:?}");
    table.apply(&snapshot);
    nodes[1].start();
    let id = b.parse().unwrap();
    while table.get(id).is_none_or(|member| member.status != Status::Ready || member.hostname.is_none()) {
        let update = next_update(&mut updates, |_| true).await;
        table.apply(&update);
    }
    wait_all_ready(&[&nodes[0], &nodes[1]]);

    // The node leaves and creates another cluster. The client gets a snapshot of the new cluster.
    nodes[1].ctl(&["leave"]).ok();
    nodes[0].ctl(&["leave", "--force"]).ok();
    nodes[0].init();
    let snapshot = next_update(&mut updates, |update| matches!(update, Update::Snapshot { .. })).await;
    table.apply(&snapshot);
    assert_eq!(table.iter().map(|member| member.id.to_string()).collect::<Vec<_>>(), [nodes[0].id()]);
}

#[test]
fn gossipctl_watch_survives_restarts_and_runs_a_command_per_change() {
    let mut nodes = start_cluster_on_fixed_ports(&["a", "b"]);
    wait_contacts_stored(&nodes[0], &[&nodes[1]]);
    let (b, out) = (nodes[1].id(), nodes[0].dir().join("hook"));
    let command = format!("echo $GOSSIPD_NODE_NAME $GOSSIPD_OLD_STATUS $GOSSIPD_NEW_STATUS >>{}", out.display());
    let mut child = nodes[0]
        .ctl_command(&["watch", "--exec", &command])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
    let listed: Vec<_> = lines.by_ref().take(2).collect();
    assert!(listed.iter().all(|line| line.ends_with("  ready (listed)")), "{listed:?}");
    nodes[1].kill();
    let fell = lines.by_ref().find(|line| line.contains("-> down")).unwrap();
    assert!(fell.contains(&format!("  b  {b}  ")) && fell.ends_with("(probe-timeout)"), "{fell}");
    wait_for("the command to have been run", || {
        let text = std::fs::read_to_string(&out).unwrap_or_default();
        if text.lines().any(|line| line.starts_with("b ") && line.ends_with(" down")) { Ok(()) } else { Err(text) }
    });
    // A restart of the daemon does not end the command. It is told of a node that fails meanwhile.
    nodes[1].start();
    assert!(lines.by_ref().any(|line| line.contains("  b  ") && line.contains("-> ready")));
    nodes[0].kill();
    std::fs::write(&out, "").unwrap();
    nodes[1].kill();
    nodes[0].start();
    assert!(lines.by_ref().any(|line| line.contains("  a  ") && line.ends_with("  ready (listed)")));
    wait_for("the command to be told of the failure", || {
        let text = std::fs::read_to_string(&out).unwrap_or_default();
        if text.lines().any(|line| line == "b ready down") { Ok(()) } else { Err(text) }
    });
    kill(Pid::from_raw(i32::try_from(child.id()).unwrap()), Signal::SIGTERM).unwrap();
    let ended = child.wait_with_output().unwrap();
    let output = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(0), "{output}");
    for text in ["; reconnecting", "changes were missed", "reconnected"] {
        assert!(output.contains(text), "{output}");
    }

    // `--no-initial` leaves out the current state.
    let mut child =
        nodes[0].ctl_command(&["watch", "--no-initial", "-o", "ndjson"]).stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
    let lines: Vec<Value> = lines.take(2).map(|line| serde_json::from_str(&line).unwrap()).collect();
    assert_eq!((&lines[0]["type"], &lines[1]["type"]), (&"hello".into(), &"synced".into()), "{lines:?}");
    child.kill().unwrap();
    child.wait().unwrap();

    // `--since` with `ndjson` prints the lines of the API. A reader that closes the pipe causes no error.
    let hello = Stream::open(&nodes[0], "").hello();
    let since =
        format!("gossipctl --socket {} watch --format ndjson --since {}", nodes[0].socket().display(), hello.oldest);
    let first = crate::harness::Output::of(
        crate::harness::command("sh")
            .args(["-c", &format!("PATH={}:$PATH; {since} | head -n 1", present_programs().display())]),
    );
    assert!(first.ok().starts_with("{\"type\":\"hello\""));
    let idle = Node::started("idle");
    idle.ctl(&["watch"]).fails(1, &["this node is in no cluster"]);
    idle.ctl(&["watch", "--filter", "role=worker"]).fails(2, &["expected status=VALUE"]);
}

/// Memory of the daemon that belongs to no file, in KiB.
fn private_kib(node: &Node) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

#[test]
fn clients_that_do_not_read_share_one_snapshot() {
    const CLIENTS: u64 = 100;
    let node = Node::started("one");
    node.init();
    let endpoint = |number: u32| serde_json::json!({ "task": number.to_string(), "ports": [] });
    let endpoints: Vec<_> = (0..5_000).map(endpoint).collect();
    let body = serde_json::json!({ "set": endpoints }).to_string();
    assert_eq!(node.post("/v1/networks/host/endpoints", &body).status, 200);
    let mut streams = vec![Stream::open(&node, "")];
    let before = private_kib(&node);
    streams.extend((0..CLIENTS).map(|_| Stream::open(&node, "")));
    let each = private_kib(&node).saturating_sub(before) / CLIENTS;
    // A snapshot of their own would need 700 KiB.
    assert!(each < 300, "{each} KiB for each client");
}
