//! `gossipctl watch`: prints the event stream to stdout, and warnings about its connection to stderr.
//!
//! `client` reconnects after a lost connection. `hook` runs the command of `--exec`, `known` finds the changes that it missed,
//! `text` has the readable lines.

mod hook;
mod known;
mod text;

use std::future::pending;
use std::io::{self, Write};
use std::path::Path;

use clap::builder::{NonEmptyStringValueParser, PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use gossipd::cli::table::printable;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::signal::unix::{SignalKind, signal};

use self::hook::Hook;
use self::known::ToldState;
use self::text::{colour, line_text};
use crate::api::watch::{Cause, Change, Item, Line, Topic, Values, matches_labels, matches_status};
use crate::api::{Member, MemberFilter, Network, Networks};
use crate::client::{Client, Feed, FeedEvent, Standing, WatchOptions};
use crate::filter;
use crate::names::Names;
use crate::output::{Exit, Failure, Outcome, use_colour, warn};
use crate::record::Status;

const EXAMPLES: &str = "\
Examples:
  Print changes as they happen:
    gossipctl watch

  Print failures and recoveries as JSON:
    gossipctl watch --filter status=down --format ndjson | jq -c 'select(.type == \"change\")'

  Run a command for each change, which it gets in GOSSIPD_* variables and as JSON on stdin:
    gossipctl watch --exec 'logger \"$GOSSIPD_NODE_NAME: $GOSSIPD_OLD_STATUS -> $GOSSIPD_NEW_STATUS\"'

  Resume after the last revision of an earlier run:
    gossipctl watch --since 1882194870272017";

/// Arguments of `watch`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct WatchArgs {
    /// Topics to watch [default: all]
    #[arg(long, value_name = "TOPIC", value_delimiter = ',', value_parser = topic())]
    topics: Vec<Topic>,

    /// Output format
    #[arg(long, short = 'o', value_name = "FORMAT", value_enum, default_value_t = StreamFormat::Text)]
    format: StreamFormat,

    /// Resume after this revision, with the missed changes instead of the current state
    #[arg(long, value_name = "REVISION")]
    since: Option<u64>,

    /// Only print changes, without the current state
    #[arg(long, conflicts_with = "since")]
    no_initial: bool,

    /// Filter nodes by status, before or after a change. Several values, repeated or comma-separated, are alternatives
    #[arg(short, long = "filter", value_name = "status=VALUE", value_parser = filter::watch_condition)]
    // One condition may have several statuses. `watch` flattens the list.
    filters: Vec<Vec<Status>>,

    /// Filter nodes by label, before or after a change. If repeated, nodes must have all labels
    #[arg(long = "label", value_name = "KEY[=VALUE]", value_parser = NonEmptyStringValueParser::new())]
    labels: Vec<String>,

    /// Filter attachments, endpoints and conflicts by network id or name. If repeated, the networks are alternatives
    #[arg(long = "network", value_name = "NETWORK", value_parser = NonEmptyStringValueParser::new())]
    networks: Vec<String>,

    /// Run this shell command for each change, one at a time and in order. After a restart of the daemon, it also runs for
    /// what has changed meanwhile. The change is on its stdin as JSON, and in
    /// the variables GOSSIPD_REVISION, GOSSIPD_TOPIC, GOSSIPD_CAUSE, GOSSIPD_TIME, GOSSIPD_NODE_ID, GOSSIPD_NODE_NAME,
    /// GOSSIPD_NODE_ADDRESS, GOSSIPD_OLD_STATUS, GOSSIPD_NEW_STATUS and GOSSIPD_SOCKET. If the command is too slow, up
    /// to 256 changes wait. Further ones are skipped with a warning
    #[arg(long, value_name = "COMMAND", value_parser = NonEmptyStringValueParser::new())]
    exec: Option<String>,

    /// Run the command also for each object of the current state, as if it were new
    #[arg(long, requires = "exec", conflicts_with_all = ["no_initial", "since"])]
    exec_initial: bool,
}

/// Output formats of `watch`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum StreamFormat {
    /// One readable line per change
    Text,
    /// Lines of the API, unmodified
    Ndjson,
}

fn topic() -> impl TypedValueParser<Value = Topic> {
    PossibleValuesParser::new(Topic::ALL.iter().map(|value| value.word())).try_map(|word| word.parse())
}

/// Runs `watch`: prints changes until a signal arrives or stdout is closed.
pub(crate) async fn run(socket: &Path, args: WatchArgs) -> Result<Outcome, Failure> {
    let WatchArgs { topics, format, since, no_initial, filters, exec, exec_initial, labels, networks } = args;
    let cannot_listen = |error| Failure::new(Exit::Failed, format!("cannot listen for signals: {error}"));
    let mut terminate = signal(SignalKind::terminate()).map_err(cannot_listen)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(cannot_listen)?;
    let client = Client::connect(socket).await?;
    // Resuming from the present revision leaves out the current state.
    let since = if no_initial { Some(client.members(&MemberFilter::default()).await?.revision) } else { since };
    let mut options =
        WatchOptions { topics, labels, networks, status: filters.concat(), since, ..WatchOptions::default() };
    let mut exec = match exec {
        Some(command) => Some(Exec::start(Hook::start(command, socket), exec_initial, &client, &mut options).await),
        None => None,
    };
    let mut names = Names::default();
    // If a request fails, the stream reports the error.
    if let Ok(Networks { networks, .. }) = client.networks().await {
        if let StreamFormat::Text = format
            && let Ok(listed) = client.members(&MemberFilter::default()).await
        {
            // The stream may not contain the names of nodes and networks, depending on its filters.
            names = Names::new(listed.members, &networks);
        }
        warn_if_unattached(&networks, &options.networks);
    }
    let feed = client.feed(options);
    let done = tokio::select! {
        done = print_stream(feed, (format, names), exec.as_mut(), io::stdout()) => done,
        _ = terminate.recv() => Ok(()),
        _ = interrupt.recv() => Ok(()),
        () = stdout_closed() => Ok(()),
    };
    let pending = exec.map_or(0, |exec| exec.hook.pending());
    if pending > 0 {
        warn(&format!("the command was not run for the last {pending} changes"));
    }
    done.map(|()| Outcome::default())
}

/// The command of `--exec`, and which changes it gets.
struct Exec {
    hook: Hook,
    known: ToldState,
    /// The command also gets the first state.
    has_initial: bool,
    /// The filters of nodes. The daemon does not apply them: without the former status of a node, a change that was missed
    /// could not be told.
    statuses: Vec<Status>,
    labels: Vec<String>,
}

impl Exec {
    /// Takes the filters of nodes from `options`.
    async fn start(hook: Hook, has_initial: bool, client: &Client, options: &mut WatchOptions) -> Self {
        let (statuses, labels) = (std::mem::take(&mut options.status), std::mem::take(&mut options.labels));
        let mut known = ToldState::default();
        known.expect_snapshot();
        if options.since.is_some() {
            // This stream begins without the current state.
            let mut feed = client.feed(WatchOptions { since: None, ..options.clone() });
            // If it fails, the stream reports the error.
            while let Some(Ok(event)) = feed.next().await {
                let FeedEvent::Line(line, _) = event else { continue };
                known.add(&line);
                if matches!(line, Line::Synced(_)) {
                    break;
                }
            }
        }
        Self { hook, known, has_initial, statuses, labels }
    }

    /// Whether a line passes the filters of nodes.
    fn wants(&self, line: &Line) -> bool {
        match line {
            Line::Item(item) => self.wants_values(&as_new(item).values),
            Line::Change(change) => self.wants_values(&change.values),
            _ => true,
        }
    }

    fn wants_values(&self, values: &Values) -> bool {
        let Values::Members { old, new } = values else { return true };
        let status = |member: &Option<Box<Member>>| member.as_ref().map(|member| member.status);
        matches_status(&self.statuses, status(old), status(new))
            && [old, new].into_iter().flatten().any(|member| matches_labels(&self.labels, &member.labels))
    }

    /// Runs the command for what the line tells.
    async fn tell(&mut self, line: &Line) {
        let mut changes = self.known.add(line);
        changes.retain(|change| self.wants_values(&change.values));
        for change in &changes {
            match line {
                Line::Change(_) => self.hook.enqueue(change),
                _ => self.hook.enqueue_and_wait(change).await,
            }
        }
        match line {
            Line::Item(item) if self.has_initial && self.wants(line) => self.hook.enqueue_and_wait(&as_new(item)).await,
            Line::Synced(_) => self.has_initial = false,
            _ => {}
        }
    }
}

/// Warns about requested networks that this node is not attached to: their endpoints are missing in the stream.
fn warn_if_unattached(networks: &[Network], wanted: &[String]) {
    for reference in wanted {
        let is_meant = |network: &&Network| network.name == *reference || network.id.to_string() == *reference;
        match networks.iter().find(is_meant) {
            Some(network) if network.attached => {}
            Some(_) => warn(&format!(
                "this node is not attached to network {}, so its endpoints are not shown; run 'gossipctl network attach {0}'",
                printable(reference)
            )),
            None => warn(&format!(
                "no node is attached to network {:?} yet; 'gossipctl network ls' lists the networks",
                reference
            )),
        }
    }
}

/// Waits until the reader of stdout has closed the pipe. The next write would also fail, but that may take long.
#[expect(
    deprecated,
    reason = "the replacement is unsafe; this process never closes its stdout, which is the only requirement"
)]
async fn stdout_closed() {
    // A regular file has no reader and cannot be polled.
    match AsyncFd::with_interest(io::stdout(), Interest::ERROR) {
        Ok(stdout) => drop(stdout.ready(Interest::ERROR).await),
        Err(_) => pending().await,
    }
}

/// Prints the stream until its end, or until stdout is closed.
async fn print_stream(
    mut feed: Feed,
    (format, mut names): (StreamFormat, Names),
    mut exec: Option<&mut Exec>,
    mut out: impl Write,
) -> Result<(), Failure> {
    let (mut has_begun, mut is_disconnected) = (false, false);
    let (has_colour, mut standing) = (use_colour(), Standing::Current);
    while let Some(event) = feed.next().await {
        let (line, raw) = match event {
            Ok(FeedEvent::Line(line, raw)) => (line, raw),
            Ok(FeedEvent::Resync(reason)) => {
                has_begun = true;
                exec.iter_mut().for_each(|exec| exec.known.expect_snapshot());
                warn(&format!("changes were missed ({reason}); the current state follows"));
                continue;
            }
            // A failure of the first connection ends the command: the user can fix it and try again.
            Err(error) if !has_begun || feed.is_over() => return Err(error.into()),
            Err(error) => {
                is_disconnected = true;
                warn(&format!("{error}; reconnecting"));
                continue;
            }
        };
        has_begun = true;
        if matches!(line, Line::Synced(_)) && std::mem::take(&mut is_disconnected) {
            warn("reconnected");
        }
        // JSON has it in the line itself.
        if let (StreamFormat::Text, Some(new)) = (format, Standing::of_line(&line).filter(|new| *new != standing)) {
            standing = new;
            warn(&standing.to_string());
        }
        if let Some(exec) = &mut exec {
            exec.tell(&line).await;
            if !exec.wants(&line) {
                continue;
            }
        }
        let written = match format {
            StreamFormat::Ndjson => out.write_all(&raw),
            StreamFormat::Text => line_text(&line, &mut names).map_or(Ok(()), |text| match colour(&line) {
                Some(colour) if has_colour => writeln!(out, "{colour}{text}\u{1b}[0m"),
                _ => writeln!(out, "{text}"),
            }),
        };
        match written.and_then(|()| out.flush()) {
            Ok(()) => {}
            // The reader has closed the pipe, like `| head`.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(()),
            Err(error) => return Err(Failure::new(Exit::Failed, format!("cannot write to stdout: {error}"))),
        }
    }
    Ok(())
}

/// The change that `--exec-initial` reports for an object of the current state.
fn as_new(Item { object }: &Item) -> Change {
    let values = known::values(None, Some(object.clone()));
    Change { revision: 0, time: String::new(), cause: Cause::Sync, by: None, values }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::ProblemKind;
    use crate::api::watch::{Object, Synced};
    use crate::fake::{FakeDaemon, fake_with_answers, refusal, stream};
    use crate::testing::members;

    fn change(revision: u64, old: Option<Member>, new: Option<Member>) -> Line {
        let values = Values::Members { old: old.map(Box::new), new: new.map(Box::new) };
        let time = "2026-03-12T14:11:28.000Z".to_owned();
        Line::Change(Box::new(Change { revision, time, cause: Cause::Gossip, by: None, values }))
    }

    fn lines(lines: &[Line]) -> String {
        lines.iter().map(|line| serde_json::to_string(line).unwrap() + "\n").collect()
    }

    fn hello() -> String {
        r#"{"type":"hello","node":"bj8muio9ov1wkkxg7ts1lqozc","version":"0","joined":true,"oldest":1,"revision":7}"#
            .to_owned()
            + "\n"
    }

    async fn print_from(fake: &FakeDaemon, format: StreamFormat, out: &mut Vec<u8>) -> Result<(), Failure> {
        let client = Client::connect(fake.path()).await.unwrap();
        print_stream(client.feed(WatchOptions::default()), (format, Names::default()), None, out).await
    }

    #[tokio::test]
    async fn ndjson_format_prints_the_lines_unmodified() {
        let new = members().pop();
        let sent = hello()
            + &lines(&[Line::Synced(Synced { revision: 7, ..Synced::default() }), change(8, None, new)])
            + "{\"type\":\"new\"}\n";
        // The second connection gets a final error, which ends the stream.
        let refused = refusal(&ProblemKind::Forbidden.problem("no"));
        let (fake, _) = fake_with_answers(vec![stream(&sent), refused]);
        let mut out = Vec::new();
        assert_eq!(print_from(&fake, StreamFormat::Ndjson, &mut out).await.unwrap_err().message, "no");
        assert_eq!(String::from_utf8(out).unwrap(), sent);
    }

    #[tokio::test]
    async fn error_of_the_first_connection_ends_the_command() {
        let refused = refusal(&ProblemKind::NotInCluster.problem("in no cluster"));
        let fake = FakeDaemon::serve(move |_| refused.clone());
        let failure = print_from(&fake, StreamFormat::Text, &mut Vec::new()).await.unwrap_err();
        assert_eq!((failure.exit, failure.message.as_str()), (Exit::Failed, "in no cluster"));
    }

    #[tokio::test]
    async fn closed_stdout_ends_the_command_without_an_error() {
        struct Closed;
        impl Write for Closed {
            fn write(&mut self, _: &[u8]) -> io::Result<usize> {
                Err(io::ErrorKind::BrokenPipe.into())
            }

            fn flush(&mut self) -> io::Result<()> {
                Ok(())
            }
        }
        let sent = hello();
        let fake = FakeDaemon::serve_and_keep_open(move |_| stream(&sent));
        let client = Client::connect(fake.path()).await.unwrap();
        let feed = client.feed(WatchOptions::default());
        assert_eq!(print_stream(feed, (StreamFormat::Ndjson, Names::default()), None, Closed).await, Ok(()));
    }

    #[tokio::test]
    async fn exec_initial_runs_the_command_for_the_current_state() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("out");
        let mut hook = Hook::start(format!("echo $GOSSIPD_NODE_NAME $GOSSIPD_NEW_STATUS >{}", path.display()), &path);
        let value = Box::new(members().swap_remove(0));
        let item = Item { object: Object::Members { value } };
        assert_eq!(colour(&Line::Item(item.clone())), None, "only changes have a colour");
        hook.enqueue_and_wait(&as_new(&item)).await;
        let read = async {
            while std::fs::read_to_string(&path).unwrap_or_default() != "swarm1 ready\n" {
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(std::time::Duration::from_secs(30), read).await.unwrap();
        hook.enqueue(&as_new(&item));
    }
}
