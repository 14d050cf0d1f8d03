//! `docker service logs`: the output of a service's tasks on all nodes.
//!
//! The agent that the client asks calls the agent of each node with such tasks, through gossipd: it encrypts the connections, and lets
//! only managers call. An agent answers with the output of its own tasks, nothing else.
//!
//! Output travels in Docker's [frames](super::frames), a line in each. Before each line, the client wants
//! to know from which task it is. Between agents, an empty frame is the end: without it, the connection was lost.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use gossipd::api::CallRequest;
use gossipd::client::Client;
use gossipd_core::reserved::WORKER;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::api::Api;
use super::frames::{Frame, HEAD_BYTES, STDERR, STDOUT, frame, read_frame};
use super::http::{Request, is_true};
use super::refusal::{Refusal, refuse};
use crate::cluster::{ListedTask, SharedTables};
use crate::engine::{Docker, escape, read_status};
use crate::host::clock::now_unix_ms;
use crate::model::task::TaskName;
use crate::status::Listing;

/// Lines that wait for a slow reader, at most.
const LINES_MAX: usize = 64;
/// Longest line of a task, in bytes. Most log drivers cut lines after 16 KiB, and some after 256.
const LINE_BYTES_MAX: usize = 300 * 1024;
/// What the ids in front of a line add to its length, in bytes, at most.
const DETAILS_BYTES_MAX: usize = 1_024;
/// Bytes of a terminal's output that are passed on at once.
const CHUNK_BYTES: usize = 16 * 1024;
/// Longest message of the engine, in bytes.
const MESSAGE_BYTES_MAX: u64 = 64 * 1024;
/// Interval of looking for new tasks, while the client follows the logs.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);
/// Time limit for the engine to open a log.
const TIMEOUT: Duration = Duration::from_secs(5);
/// How long the agent of another node may be silent. It waits for its engine for a shorter time.
const AGENT_TIMEOUT: Duration = Duration::from_secs(10);
/// The kind of the last frame between agents.
const END: u8 = 0;
/// Parameters that the engine gets.
const PARAMETERS: [&str; 7] = ["stdout", "stderr", "follow", "since", "until", "timestamps", "tail"];

/// Whose logs the client wants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Subject {
    /// The service's id.
    Service(String),
    /// The task's name.
    Task(String),
}

impl Subject {
    fn includes(&self, task: &ListedTask) -> bool {
        match self {
            Self::Service(id) => task.service_id == *id,
            Self::Task(name) => task.name == *name,
        }
    }
}

/// What agents ask each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct LogRequest {
    subject: Subject,
    /// See [`PARAMETERS`].
    parameters: BTreeMap<String, String>,
    /// Lines begin with the ids of node, service and task.
    has_details: bool,
    /// The service has a terminal, so the client expects a stream without frames.
    has_terminal: bool,
}

impl LogRequest {
    fn is_set(&self, name: &str) -> bool {
        is_true(self.parameters.get(name))
    }

    /// The next request is for lines after this time, in milliseconds since the Unix epoch. None: no line was read, so all are missing.
    fn continue_after(&mut self, read_at_ms: Option<u64>) {
        let Some(unix_ms) = read_at_ms else { return };
        self.parameters.remove("tail");
        let since = format!("{}.{:03}", unix_ms / 1_000, unix_ms % 1_000);
        self.parameters.insert("since".to_owned(), since);
    }

    /// A line with what the client needs to name its task. The details come after the time, where the engine has put the attributes of
    /// `--log-opt` and a space.
    fn frame(&self, task: &ListedTask, kind: u8, line: &[u8]) -> Frame {
        if !self.has_details {
            return frame(kind, line);
        }
        let after_time = line.iter().position(|byte| *byte == b' ').map_or(0, |space| space + 1);
        let (time, text) = line.split_at(if self.is_set("timestamps") { after_time } else { 0 });
        let ListedTask { node, service_id, name, .. } = task;
        let id = TaskName::parse(name).id;
        let details = format!(
            "com.docker.swarm.node.id={node},com.docker.swarm.service.id={service_id},com.docker.swarm.task.id={id}"
        );
        let comma = if text.starts_with(b" ") { "" } else { "," };
        frame(kind, &[time, details.as_bytes(), comma.as_bytes(), text].concat())
    }

    /// A message in the place of a line.
    fn error_frame(&self, task: &ListedTask, error: &anyhow::Error) -> Frame {
        let time = if self.is_set("timestamps") { "- " } else { "" };
        let attributes = if self.has_details { " " } else { "" };
        self.frame(task, STDERR, format!("{time}{attributes}no log: {error:#}\n").as_bytes())
    }
}

/// Writes the frames of all sources until they have ended, or the reader hangs up. `start` starts the sources that are new; it is called
/// again and again if the logs are followed. Returns whether the sources have ended.
async fn gather(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    is_followed: bool,
    mut start: impl FnMut(&mut JoinSet<()>, &mpsc::Sender<Frame>),
) -> io::Result<bool> {
    let (frames, mut received) = mpsc::channel(LINES_MAX);
    let (mut frames, mut timer) = (Some(frames), interval(FOLLOW_INTERVAL));
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Dropping it ends all sources.
    let mut sources = JoinSet::new();
    loop {
        tokio::select! {
            _ = timer.tick(), if frames.is_some() => {
                if let Some(frames) = &frames {
                    start(&mut sources, frames);
                }
                if !is_followed {
                    // The channel ends with the last source.
                    frames = None;
                }
            }
            _ = sources.join_next(), if !sources.is_empty() => {}
            frame = received.recv() => match frame {
                Some(frame) => stream.write_all(&frame).await?,
                None => return Ok(true),
            },
            _ = stream.read_u8() => return Ok(false),
        }
    }
}

// ---- the agent of the tasks' node ------------------------------------------------------------------------------------

/// Answers the agent that a client has asked.
pub(super) async fn answer(
    mut stream: BufReader<UnixStream>,
    request: &str,
    docker: Docker,
    tables: SharedTables,
) -> Result<()> {
    let request: LogRequest = serde_json::from_str(request)?;
    let mut known = BTreeSet::new();
    let start = |sources: &mut JoinSet<()>, frames: &mpsc::Sender<Frame>| {
        let locked = tables.snapshot();
        let own = locked.own().map(|member| member.id);
        let wanted = locked.tasks().iter().filter(|task| Some(task.node) == own && request.subject.includes(task));
        for task in wanted.filter(|task| known.insert(task.name.clone())) {
            let (docker, tables, task, request) = (docker.clone(), tables.clone(), task.clone(), request.clone());
            sources.spawn(TaskLog { docker, tables, task, request, read_at_ms: None }.send(frames.clone()));
        }
    };
    if gather(&mut stream, request.is_set("follow"), start).await? {
        stream.write_all(&frame(END, &[])).await?;
    }
    Ok(())
}

/// The log of a task of this node.
struct TaskLog {
    docker: Docker,
    tables: SharedTables,
    task: ListedTask,
    request: LogRequest,
    /// When the last line was read.
    read_at_ms: Option<u64>,
}

impl TaskLog {
    /// Sends the log until it ends. If it is followed, the task may have no container yet, or its engine may be restarted.
    async fn send(mut self, frames: mpsc::Sender<Frame>) {
        let mut has_failed = false;
        loop {
            if let Err(error) = self.copy(&frames).await
                && !std::mem::replace(&mut has_failed, true)
            {
                // The reader may have gone.
                let _ = frames.send(self.request.error_frame(&self.task, &error)).await;
            }
            let is_live = |task: &ListedTask| task.name == self.task.name && task.record.state.is_live();
            if !self.request.is_set("follow") || !self.tables.snapshot().tasks().iter().any(is_live) {
                return;
            }
            sleep(FOLLOW_INTERVAL).await;
            self.request.continue_after(self.read_at_ms);
        }
    }

    async fn copy(&mut self, frames: &mpsc::Sender<Frame>) -> Result<()> {
        let parameters = self.request.parameters.iter().filter(|(name, _)| PARAMETERS.contains(&name.as_str()));
        let query: Vec<_> = parameters.map(|(name, value)| format!("{name}={}", escape(value))).collect();
        let path =
            format!("/containers/{}/logs?details={}&{}", self.task.name, self.request.has_details, query.join("&"));
        let open = async {
            let container = self.docker.send("GET", &format!("/containers/{}/json", self.task.name), None).await?;
            let mut log = self.docker.open("GET", &path, "", &[]).await?;
            Ok::<_, anyhow::Error>((container, read_status(&mut log).await?, log))
        };
        let opened = timeout(TIMEOUT, open).await.context("the Docker Engine does not answer")?;
        let (container, status, mut log) = opened?;
        match status {
            // The task was created a moment ago.
            200 if container.status == 404 => return Ok(()),
            200 => {}
            // The task has no container, or none any more.
            404 => return Ok(()),
            _ => {
                let mut text = String::new();
                log.take(MESSAGE_BYTES_MAX).read_to_string(&mut text).await?;
                bail!("{}", text.trim());
            }
        }
        // Not by the service's spec, which may be newer.
        let has_frames = container.json()?.pointer("/Config/Tty") != Some(&true.into());
        loop {
            let (kind, line) = if has_frames {
                let Some(read) = read_frame(&mut log, LINE_BYTES_MAX).await? else { return Ok(()) };
                read
            } else if self.request.has_details {
                let mut line = Vec::new();
                if (&mut log).take(LINE_BYTES_MAX as u64).read_until(b'\n', &mut line).await? == 0 {
                    return Ok(());
                }
                (STDOUT, line)
            } else {
                let mut bytes = vec![0; CHUNK_BYTES];
                let length = log.read(&mut bytes).await?;
                bytes.truncate(length);
                if length == 0 {
                    return Ok(());
                }
                (STDOUT, bytes)
            };
            self.read_at_ms = Some(now_unix_ms());
            if frames.send(self.request.frame(&self.task, kind, &line)).await.is_err() {
                return Ok(());
            }
        }
    }
}

// ---- the agent that the client asks ----------------------------------------------------------------------------------

/// The logs of one node.
struct NodeLogs {
    client: Client,
    /// One of its tasks, for messages about the node.
    task: ListedTask,
    request: LogRequest,
    /// When the last line was read.
    read_at_ms: Option<u64>,
}

impl NodeLogs {
    /// Sends the logs until they end. If they are followed, a lost connection is opened again.
    async fn send(mut self, frames: mpsc::Sender<Frame>) {
        let mut has_failed = false;
        loop {
            let last_ms = self.read_at_ms;
            let Err(error) = self.copy(&frames).await else { return };
            // Once for each time that the node is away.
            if !has_failed || self.read_at_ms != last_ms {
                has_failed = true;
                let message = self.request.error_frame(&self.task, &error);
                // The reader may have gone.
                let _ = frames.send(self.for_client(message)).await;
            }
            if !self.request.is_set("follow") {
                return;
            }
            sleep(TIMEOUT).await;
            self.request.continue_after(self.read_at_ms);
        }
    }

    /// A client that expects the output of a terminal gets no heads of frames.
    fn for_client(&self, frame: Frame) -> Frame {
        if self.request.has_terminal { frame.into_iter().skip(HEAD_BYTES).collect() } else { frame }
    }

    async fn copy(&mut self, frames: &mpsc::Sender<Frame>) -> Result<()> {
        let request = serde_json::to_string(&self.request)? + "\n";
        let call = CallRequest { task: WORKER.to_owned(), request };
        let silent = "the agent of the node does not answer";
        let node = self.task.node.to_string();
        let mut answer = timeout(AGENT_TIMEOUT, self.client.call(&node, &call)).await.context(silent)??;
        loop {
            let next = read_frame(&mut answer, LINE_BYTES_MAX + DETAILS_BYTES_MAX);
            // A task whose log is followed may be silent for days.
            let next = if self.request.is_set("follow") {
                next.await?
            } else {
                timeout(AGENT_TIMEOUT, next).await.context(silent)??
            };
            let Some((kind, body)) = next else { break };
            if kind == END {
                return Ok(());
            }
            self.read_at_ms = Some(now_unix_ms());
            if frames.send(self.for_client(frame(kind, &body))).await.is_err() {
                return Ok(());
            }
        }
        bail!("the connection to the node was lost")
    }
}

/// Whether a request is for logs: the kind of its subject, and the reference.
pub(super) fn subject(request: &Request) -> Option<(&str, &str)> {
    let mut parts = request.path.trim_matches('/').split('/');
    let subject = (parts.next()?, parts.next()?);
    let is_logs = parts.next() == Some("logs") && parts.next().is_none();
    (is_logs && matches!(subject.0, "services" | "tasks")).then_some(subject)
}

impl Api {
    /// The service or task, and whether its tasks have a terminal.
    pub(super) async fn find_logs(&self, (kind, reference): (&str, &str)) -> Result<(Subject, bool), Refusal> {
        self.writes.manager().await?;
        let tables = self.tables.snapshot();
        let has_terminal = |service: &str| {
            let document = tables.services.find(service);
            document.is_some_and(|service| service.spec.has_terminal)
        };
        let found = if kind == "services" {
            tables
                .services
                .find(reference)
                .map(|service| (Subject::Service(service.id.clone()), has_terminal(&service.id)))
        } else {
            let listing = Listing::new(Arc::clone(&tables));
            listing.find_task(reference).map(|task| (Subject::Task(task.name.clone()), has_terminal(&task.service_id)))
        };
        found.ok_or_else(|| refuse(404, format!("{} {reference} not found", kind.trim_end_matches('s'))))
    }

    /// Sends the logs until they end or the client hangs up.
    pub(super) async fn send_logs(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        request: &Request,
        (subject, has_terminal): (Subject, bool),
    ) -> io::Result<()> {
        let kind = if has_terminal { "raw" } else { "multiplexed" };
        let head = format!(
            "HTTP/1.1 200 OK\r\nContent-Type: application/vnd.docker.{kind}-stream\r\nConnection: close\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await?;
        let parameter = |name: &&str| Some(((*name).to_owned(), request.parameter(name)?.to_owned()));
        let parameters = PARAMETERS.iter().filter_map(parameter).collect();
        let request = LogRequest { subject, parameters, has_details: request.is_set("details"), has_terminal };
        let mut known = BTreeSet::new();
        let start = |sources: &mut JoinSet<()>, frames: &mpsc::Sender<Frame>| {
            let tables = self.tables.snapshot();
            let tasks = tables.tasks().iter().filter(|task| request.subject.includes(task));
            // One task of each node.
            for task in tasks.filter(|task| known.insert(task.node)) {
                let (client, task, request) = (self.client.clone(), task.clone(), request.clone());
                sources.spawn(NodeLogs { client, task, request, read_at_ms: None }.send(frames.clone()));
            }
        };
        gather(&mut stream, request.is_set("follow"), start).await.map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_has_the_released_bytes() -> Result<()> {
        let line = testkit::contract::line("request logs");
        assert_eq!(serde_json::to_string(&serde_json::from_str::<LogRequest>(line)?)?, line);
        Ok(())
    }
}
