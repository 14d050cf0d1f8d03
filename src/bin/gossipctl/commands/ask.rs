//! `gossipctl ask`: calls `gossipctl answer` on all nodes that offer a name, each at most once.

use std::collections::BTreeSet;
use std::fs::File;
use std::future::pending;
use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use gossipd::cli::table::printable;
use serde::Serialize;
use tokio::io::AsyncReadExt as _;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::api::watch::Topic;
use crate::api::{CallRequest, EndpointFilter, Member, ProblemKind};
use crate::client::{Client, ClientError, MemberTable, Standing, WatchOptions};
use crate::filter::{self, Condition, Key};
use crate::options::LineFormat;
use crate::output::{Exit, Failure, Outcome, ndjson, warn};
use crate::question::{self, INPUT_BYTES_MAX, LINE_BYTES_MAX, Question, Reply, Verdict};
use crate::record::network::HOST_NETWORK;
use crate::record::{NodeId, Role, Status};

/// How long after `--timeout` a node can still tell that it has stopped its command.
const MARGIN: Duration = Duration::from_secs(5);
/// How long the answer of a node that is down is waited for. A node that returns sooner may still have the connection.
const DOWN_MAX: Duration = Duration::from_secs(10);

/// Arguments of `ask`.
#[derive(Debug, Args)]
pub(crate) struct AskArgs {
    /// Ask only these nodes, as 'members' filters them. A node whose whole name or id is given has to offer the name
    #[arg(short, long = "filter", value_name = "KEY=VALUE", value_parser = filter::condition)]
    filters: Vec<Condition>,
    /// File for the stdin of the commands, up to 64 KiB; '-': stdin
    #[arg(long, value_name = "FILE")]
    input: Option<PathBuf>,
    /// Nodes that are asked at once
    #[arg(long, value_name = "COUNT", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=256))]
    parallel: u16,
    /// Ask no further node after a result other than ok
    #[arg(long)]
    stop_on_failure: bool,
    /// Time limit for the command of each node
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = time_limit)]
    timeout: Duration,
    /// Output format. ndjson prints each answer when it arrives
    #[arg(long, short = 'o', value_name = "FORMAT", value_enum, default_value_t = LineFormat::Table)]
    format: LineFormat,
    /// Name that 'gossipctl answer' offers
    #[arg(value_parser = question::name)]
    name: String,
}

fn time_limit(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(&crate::options::duration(text)?).map_err(|error| error.to_string())
}

#[derive(Debug, Serialize)]
struct Line {
    node: NodeId,
    hostname: String,
    #[serde(flatten)]
    reply: Reply,
}

impl Line {
    fn of(member: Member, reply: Reply) -> Self {
        Self { node: member.id, hostname: member.hostname.unwrap_or_else(|| member.id.to_string()), reply }
    }
}

/// Runs `ask`.
pub(crate) async fn run(socket: &Path, args: &AskArgs) -> Result<Outcome, Failure> {
    let input = args.input.as_deref().map_or(Ok(Vec::new()), read_input)?;
    let question = Question { input, timeout_ms: u64::try_from(args.timeout.as_millis()).unwrap_or(u64::MAX) };
    let request = CallRequest { task: question::task(&args.name), request: ndjson(&[question])? };
    let client = Client::connect(socket).await?;
    let (nodes, without) = nodes(&client, args, &request.task).await?;
    let up = watch::Sender::new(None);
    tokio::spawn(follow_members(client.clone(), up.clone()));
    let mut interrupt =
        signal(SignalKind::interrupt()).map_err(|error| Failure::new(Exit::Failed, error.to_string()))?;
    let (mut nodes, mut open, mut lines) = (nodes.into_iter(), JoinSet::new(), Vec::new());
    let (cancel, mut stopped) = (watch::Sender::new(()), None);
    loop {
        while open.len() < args.parallel.into()
            && let Some((node, obstacle)) = nodes.next()
        {
            let (client, request, limit, mut cancelled) =
                (client.clone(), request.clone(), args.timeout, cancel.subscribe());
            let vanished = stays_down(up.subscribe(), node.id, DOWN_MAX);
            open.spawn(async move {
                let reply = match obstacle.or(stopped) {
                    Some(reason) => Reply::without_output(Verdict::NotAsked, reason),
                    None => tokio::select! {
                        reply = call(&client, node.id, &request) => reply,
                        () = sleep(limit.saturating_add(MARGIN)) => Reply::without_output(Verdict::Unknown, "no answer in time"),
                        () = vanished => Reply::without_output(Verdict::Unknown, "the node has gone down"),
                        _ = cancelled.changed() => Reply::without_output(Verdict::Unknown, "interrupted"),
                    },
                };
                Line::of(node, reply)
            });
        }
        let line = tokio::select! {
            line = open.join_next() => line,
            _ = interrupt.recv() => {
                stopped = Some("interrupted");
                cancel.send_replace(());
                continue;
            }
        };
        let Some(line) = line else { break };
        let mut line = line.map_err(|error| Failure::new(Exit::Failed, error.to_string()))?;
        stopped = stopped.or((args.stop_on_failure && line.reply.result != Verdict::Ok).then_some("after a failure"));
        if args.format == LineFormat::Ndjson {
            // With `| head`, the other nodes are still asked.
            let _ = io::stdout().write_all(ndjson(&[&line])?.as_bytes());
            (line.reply.stdout, line.reply.stderr) = Default::default();
        }
        lines.push(line);
    }
    lines.sort_by(|left, right| left.hostname.cmp(&right.hostname));
    let out = if args.format == LineFormat::Table { table(&lines) + &summary(&lines, without) } else { String::new() };
    let findings_exit = lines.iter().any(|line| line.reply.result != Verdict::Ok).then_some(Exit::Failed);
    Ok(Outcome { findings_exit, ..Outcome::data(out) })
}

fn read_input(path: &Path) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let mut read = |from: &mut dyn Read| from.take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes);
    let read = if path == Path::new("-") {
        read(&mut io::stdin())
    } else {
        File::open(path).and_then(|mut file| read(&mut file))
    };
    let reason = match read {
        Ok(length) if length as u64 <= INPUT_BYTES_MAX => return Ok(bytes),
        Ok(_) => "it is larger than 64 KiB; send the place of the data instead".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Failure::new(Exit::Failed, format!("cannot take the input from {}: {reason}", path.display())))
}

/// A node that gets a line, and why it cannot be asked.
type Target = (Member, Option<&'static str>);

/// The nodes that match the filters, and offer the task or are named. At least one offers it. Also the number of the other nodes.
async fn nodes(client: &Client, args: &AskArgs, task: &str) -> Result<(Vec<Target>, usize), Failure> {
    let wanted = &args.filters;
    let members = filter::select(client, wanted).await?.members;
    let refuse = |message: &str| Err(Failure::new(Exit::Failed, message));
    match client.self_info().await?.cluster {
        Some(own) if own.role != Role::Manager => {
            return refuse(if client.settings().await.is_ok_and(|settings| settings.locked) {
                "this manager is locked: run 'gossipctl unlock' here"
            } else {
                "only managers can ask: run this on a manager"
            });
        }
        Some(own) if !own.joined => {
            return refuse("this node has not synced yet, so it does not know which nodes to ask");
        }
        _ => {}
    }
    let filter = EndpointFilter {
        network: Some(HOST_NETWORK.to_owned()),
        state: Some("disabled".to_owned()),
        ..EndpointFilter::default()
    };
    let endpoints = client.endpoints(&filter).await?.endpoints;
    let offering: BTreeSet<_> = endpoints
        .iter()
        .filter(|endpoint| endpoint.task.as_deref() == Some(task))
        .map(|endpoint| endpoint.node)
        .collect();
    if !members.iter().any(|member| member.status != Status::Left && offering.contains(&member.id)) {
        let (name, count) = (&args.name, members.iter().filter(|member| member.status != Status::Left).count());
        return refuse(&format!("none of {count} nodes offers {name}: run 'gossipctl answer {name} -- COMMAND' there"));
    }
    let names = filter::values(wanted, Key::Name)
        .filter(|name| !members.iter().filter_map(|member| member.hostname.as_ref()).any(|own| own.starts_with(name)));
    let ids = filter::values(wanted, Key::Id)
        .filter(|id| !members.iter().any(|member| member.id.to_string().starts_with(id)));
    names.chain(ids).for_each(|value| warn(&format!("the filters select no node for {value:?}")));
    Ok(targets(&members, &offering, wanted))
}

fn targets(members: &[Member], offering: &BTreeSet<NodeId>, wanted: &[Condition]) -> (Vec<Target>, usize) {
    // A machine that has joined again is listed twice. Its name means the member that runs.
    let is_replaced = |member: &Member| {
        let is_later =
            |other: &Member| other.status.is_up() || member.status == Status::Left && other.status != Status::Left;
        !member.status.is_up() && members.iter().any(|other| other.hostname == member.hostname && is_later(other))
    };
    let is_named = |member: &Member| {
        filter::values(wanted, Key::Id).any(|id| id == member.id.to_string())
            || filter::values(wanted, Key::Name).any(|name| member.hostname.as_deref() == Some(name))
                && !is_replaced(member)
    };
    let (mut targets, mut without) = (Vec::new(), 0);
    for member in members {
        let offers = member.status != Status::Left && offering.contains(&member.id);
        let obstacle = match member.status {
            Status::Left => Some("has left"),
            Status::Down => Some("down"),
            _ => (!offers).then_some("does not offer this command"),
        };
        if offers || is_named(member) {
            targets.push((member.clone(), obstacle));
        } else {
            without += usize::from(member.status != Status::Left);
        }
    }
    (targets, without)
}

/// The nodes that are up. `None`: the daemon does not tell.
type Up = Option<BTreeSet<NodeId>>;

async fn follow_members(client: Client, up: watch::Sender<Up>) {
    let mut updates = client.watch(WatchOptions { topics: vec![Topic::Members], ..WatchOptions::default() });
    let mut members = MemberTable::default();
    while let Some(notice) = updates.next_notice().await {
        // Without the stream, the time-out still ends each call.
        let Ok(notice) = notice else { continue };
        members.follow(&notice);
        let is_whole = matches!(members.standing(), Standing::Current | Standing::Isolated);
        up.send_replace(
            is_whole.then(|| members.iter().filter(|member| member.status.is_up()).map(|member| member.id).collect()),
        );
    }
}

/// Ends when the node has been down, or no member, for `limit` in a row.
async fn stays_down(mut up: watch::Receiver<Up>, node: NodeId, limit: Duration) {
    let is_down = |up: &Up| up.as_ref().is_some_and(|up| !up.contains(&node));
    while up.wait_for(is_down).await.is_ok() {
        if timeout(limit, up.wait_for(|up| !is_down(up))).await.is_err() {
            return;
        }
    }
    pending().await
}

async fn call(client: &Client, node: NodeId, request: &CallRequest) -> Reply {
    match client.call(&node.to_string(), request).await {
        Ok(answer) => {
            let mut line = Vec::new();
            let _ = answer.take(LINE_BYTES_MAX).read_to_end(&mut line).await;
            serde_json::from_slice(&line)
                .unwrap_or_else(|_| Reply::without_output(Verdict::Unknown, "the connection has ended"))
        }
        Err(ClientError::Problem(problem))
            if matches!(problem.known_kind(), Some(ProblemKind::Refused | ProblemKind::Forbidden)) =>
        {
            Reply::without_output(Verdict::NotAsked, problem.detail)
        }
        Err(error) => Reply::without_output(Verdict::Unknown, error),
    }
}

const WORDS: [(Verdict, &str); 4] =
    [(Verdict::Ok, "ok"), (Verdict::Failed, "failed"), (Verdict::NotAsked, "not asked"), (Verdict::Unknown, "unknown")];

/// Further lines of an output are indented, so that they cannot pass for another node.
fn table(lines: &[Line]) -> String {
    let width = lines.iter().map(|line| line.hostname.chars().count()).fold("NODE".len(), usize::max);
    let row = |node: &str, result: &str, text: &str| {
        format!("{node:width$}   {result:9}   {text}").trim_end().to_owned() + "\n"
    };
    let mut out = row("NODE", "RESULT", "OUTPUT");
    for Line { hostname, reply, .. } in lines {
        let word = WORDS.iter().find(|(verdict, _)| *verdict == reply.result).map_or("", |(_, word)| word);
        let result =
            reply.exit_code.filter(|code| *code != 0).map_or_else(|| word.to_owned(), |code| format!("exit {code}"));
        let texts = reply.reason.as_deref().into_iter().chain(reply.stdout.lines()).chain(reply.stderr.lines());
        let mut texts =
            texts.chain(reply.cut.then_some("(cut after 1 MiB)")).map(|text| printable(&text.replace('\t', " ")));
        out += &row(&printable(hostname), &result, &texts.next().unwrap_or_default());
        out.extend(texts.map(|text| row("", "", &text)));
    }
    out
}

fn summary(lines: &[Line], without: usize) -> String {
    let counts = WORDS.map(|(verdict, word)| (lines.iter().filter(|line| line.reply.result == verdict).count(), word));
    let counts = counts.into_iter().chain([(without, "without this command")]).filter(|(count, _)| *count > 0);
    Vec::from_iter(counts.map(|(count, word)| format!("{count} {word}"))).join(", ") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    #[test]
    fn node_without_the_command_has_a_line_only_if_its_whole_name_or_id_is_given() {
        use Status::{Down, Left, Ready};
        let nodes = [("web1", Ready), ("web1", Down), ("web10", Ready), ("web2", Left)];
        let member = |(number, (name, status)): (u8, (&str, _))| Member {
            id: id(number),
            hostname: Some(name.to_owned()),
            status,
            ..crate::fake::member()
        };
        let members: Vec<_> = (1..).zip(nodes).map(member).collect();
        let lines = |filter: &str| {
            let (targets, without) = targets(&members, &[id(1)].into(), &[filter::condition(filter).unwrap()]);
            (Vec::from_iter(targets.into_iter().map(|(_, obstacle)| obstacle.unwrap_or("asked"))).join(", "), without)
        };
        assert_eq!(lines("name=web1"), ("asked".to_owned(), 2));
        assert_eq!(lines("name=web,web10"), ("asked, does not offer this command".to_owned(), 1));
        assert_eq!(lines("name=web1,web2"), ("asked, has left".to_owned(), 2));
        assert_eq!(lines(&format!("id={},{}", id(1), id(2))), ("asked, down".to_owned(), 1));
    }

    #[tokio::test]
    async fn time_of_a_node_that_is_down_begins_again_after_its_return() {
        let (up, limit) = (watch::Sender::new(None), Duration::from_millis(20));
        let mut vanished = std::pin::pin!(stays_down(up.subscribe(), id(1), limit));
        for (nodes, pause) in [(vec![], Duration::ZERO), (vec![id(1)], 2 * limit), (vec![], Duration::ZERO)] {
            up.send_replace(Some(BTreeSet::from_iter(nodes)));
            let mut context = std::task::Context::from_waker(std::task::Waker::noop());
            assert!(vanished.as_mut().poll(&mut context).is_pending());
            sleep(pause).await;
        }
        vanished.await;
    }
}
