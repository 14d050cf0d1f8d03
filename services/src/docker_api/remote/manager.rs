//! The agent that the client asks.
//!
//! It answers only for execs that it has passed on, as it alone knows whether the connection was lost. So the id of an exec does not name
//! its node: a restarted agent would then give the exit code 0 for a program that still runs.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gossipd::client::ProgramConnection;
use gossipd::record::{NodeId, Role};
use serde_json::{Value, json};
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, duplex, split,
};
use tokio::time::{sleep, timeout};

use super::owner::program;
use super::{PIECE_BYTES, PING, Subject, names};
use crate::cluster::ListedTask;
use crate::docker_api::api::Api;
use crate::docker_api::exchange::{Exchange, Sent, Units};
use crate::docker_api::frames::{STDERR, frame};
use crate::docker_api::http::{BODY_BYTES_MAX, Request};
use crate::docker_api::refusal::{Refusal, refuse};
use crate::engine::escape;
use crate::host::http::read_answer;
use crate::host::link::SILENCE_MAX;
use crate::model::json::{field, text};
use crate::model::protocol::TwoWayCall;
use crate::model::volumes::known::Presence;

/// Execs that the agent remembers, at most.
const EXECS_MAX: usize = 4_096;
/// The exit code of an exec whose connection was lost, as that of `ssh`.
const LOST: u8 = 255;

/// The container of a task.
#[derive(Debug, Clone)]
pub(in crate::docker_api) struct Remote {
    node: NodeId,
    task: String,
    container: String,
}

#[derive(Debug)]
struct Exec {
    id: String,
    remote: Remote,
    /// Its client takes standard error apart from the other output.
    has_stderr: bool,
    /// A part of its input or output may be lost.
    is_broken: bool,
}

/// The execs that clients have created through this process, the latest last. Any other exec is unknown to the local engine, so no client
/// gets an exit code that this process cannot vouch for.
#[derive(Debug, Clone, Default)]
pub(crate) struct Execs(Arc<Mutex<VecDeque<Exec>>>);

impl Execs {
    fn all(&self) -> MutexGuard<'_, VecDeque<Exec>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, id: &str, remote: Remote, has_stderr: bool) {
        let mut all = self.all();
        if all.len() == EXECS_MAX {
            all.pop_front();
        }
        all.push_back(Exec { id: id.to_owned(), remote, has_stderr, is_broken: false });
    }

    fn with<T>(&self, id: &str, work: impl FnOnce(&mut Exec) -> T) -> Option<T> {
        self.all().iter_mut().rev().find(|exec| exec.id == id).map(work)
    }
}

/// Passes on an answer in pieces. Returns when it is whole.
async fn copy_answer(from: &mut (impl AsyncRead + Unpin), to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    let mut buffer = vec![0; PIECE_BYTES];
    loop {
        let mut rest = match timeout(SILENCE_MAX, from.read_u32()).await?? {
            0 => return Ok(()),
            PING => continue,
            length => usize::try_from(length).unwrap_or(usize::MAX),
        };
        while rest > 0 {
            let piece = buffer.get_mut(..rest).ok_or(io::ErrorKind::InvalidData)?;
            let length = timeout(SILENCE_MAX, from.read(piece)).await??;
            to.write_all(piece.get(..length).filter(|_| length > 0).ok_or(io::ErrorKind::UnexpectedEof)?).await?;
            rest -= length;
        }
    }
}

impl Api {
    /// The container on another node that a request is about. None: the local engine answers.
    pub(in crate::docker_api) async fn find_remote(&self, request: &Request) -> Option<Result<Remote, Refusal>> {
        let (reference, verb) = match Subject::of(&request.method, &request.path) {
            Some(Subject::Exec(id, _)) => return self.execs.with(id, |exec| Ok(exec.remote.clone())),
            Some(Subject::Container(reference, verb)) => (reference, verb),
            None => names::local_command(&request.path)?,
        };
        let tables = self.tables.snapshot();
        tables.own().filter(|own| own.role == Some(Role::Manager))?;
        let found = names::find(&tables, reference, verb)?;
        // An engine that does not answer may have such a container.
        let here = self.docker.send("GET", &format!("/containers/{}/json", escape(reference)), None).await;
        here.ok().filter(|answer| answer.status == 404)?;
        Some(found.map(|ListedTask { node, name, record, .. }| Remote {
            node: *node,
            task: name.clone(),
            container: record.container.clone().unwrap_or_default(),
        }))
    }

    /// Answers a request about that container. `uid`: the client's user.
    pub(in crate::docker_api) async fn serve_remote(
        &self,
        client: &mut Exchange<'_>,
        request: &Request,
        remote: Remote,
        uid: u32,
    ) -> io::Result<()> {
        let done = match Subject::of(&request.method, &request.path) {
            Some(Subject::Container(_, "exec")) => match self.create_exec(client, remote, uid).await {
                Ok((status, created)) => return client.answer(status, &created).await,
                Err(refusal) => Err(refusal),
            },
            Some(Subject::Exec(id, "start")) => self.start_exec(client, id, &remote, uid).await,
            Some(Subject::Exec(id, "json")) if self.execs.with(id, |exec| exec.is_broken) == Some(true) => {
                let lost = json!({ "ID": id, "ContainerID": remote.container, "Running": false, "ExitCode": LOST });
                return client.answer(200, &lost).await;
            }
            Some(Subject::Exec(_, "json")) => {
                // After a silence, the output may be here before the news that the node is back.
                let _ = timeout(SILENCE_MAX, self.wait_for_node(remote.node, true)).await;
                self.relay(client, &remote, uid, Units::Bytes).await
            }
            _ => self.relay(client, &remote, uid, Units::Bytes).await,
        };
        match done {
            Err(refusal) if client.sent() == Sent::Nothing => client.refuse(refusal).await,
            done => done.map_err(io::Error::other),
        }
    }

    async fn start_exec(&self, client: &mut Exchange<'_>, id: &str, remote: &Remote, uid: u32) -> Result<(), Refusal> {
        let start = serde_json::from_slice(client.read_body().await?).unwrap_or_default();
        let has_stderr = *field(&start, "Tty") != true && self.execs.with(id, |exec| exec.has_stderr) == Some(true);
        let done = self.relay(client, remote, uid, if has_stderr { Units::Frames } else { Units::Bytes }).await;
        // Before the client sees the end, and asks for the exit code.
        if let Err(refusal) = &done {
            self.execs.with(id, |exec| exec.is_broken = true);
            if has_stderr && client.sent() == Sent::Stream {
                let line = format!("gossipd: {refusal}: the output may be incomplete, and the program may run on\n");
                // The client may have hung up.
                let _ = client.take_over().write_all(&frame(STDERR, line.as_bytes())).await;
            }
        }
        done
    }

    /// Lets the engine of a container answer.
    async fn relay(&self, client: &mut Exchange<'_>, remote: &Remote, uid: u32, units: Units) -> Result<(), Refusal> {
        let (from_owner, mut to_owner) = split(self.call_owner(remote, uid, &client.request_bytes()).await?);
        let ((answer, unpacked), mut received) = (duplex(PIECE_BYTES), Ok(()));
        let mut answer = BufReader::with_capacity(PIECE_BYTES, answer);
        let receive = async {
            received = self.receive(remote, from_owner, unpacked).await;
            std::future::pending().await
        };
        let relayed = tokio::select! {
            relayed = client.relay(&mut answer, &mut to_owner, units) => relayed,
            () = receive => Ok(()),
        };
        received.and(
            relayed
                .map_err(|error| refuse(503, format!("the answer for task {} has broken off: {error}", remote.task))),
        )
    }

    /// Passes on the answer of a container's agent. Its node may count as down meanwhile: TCP bears a short silence.
    async fn receive(
        &self,
        remote: &Remote,
        from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> Result<(), Refusal> {
        let mut from = BufReader::new(from);
        // No ping comes while a slow engine creates an exec.
        let vanished = async {
            sleep(SILENCE_MAX).await;
            self.wait_for_node(remote.node, false).await;
        };
        let copied = tokio::select! {
            _ = from.fill_buf() => copy_answer(&mut from, &mut to).await,
            () = vanished => Err(io::ErrorKind::TimedOut.into()),
        };
        let copied = copied.map_err(|error| lost(&self.tables.snapshot().host_name(remote.node), &error));
        copied.inspect_err(|refusal| tracing::warn!("command for task {}: {refusal}", remote.task))
    }

    async fn wait_for_node(&self, node: NodeId, is_up: bool) {
        let mut changes = self.tables.changes();
        let _ = changes.wait_for(|tables| (Presence::of(&tables.members, node) == Presence::Up) == is_up).await;
    }

    /// Calls the agent of a container with the rights of the client, and sends these bytes.
    async fn call_owner(&self, remote: &Remote, uid: u32, sent: &[u8]) -> Result<ProgramConnection, Refusal> {
        let (tables, Remote { node, task, container }) = (self.tables.snapshot(), remote);
        let name = tables.host_name(*node);
        if Presence::of(&tables.members, *node) != Presence::Up {
            return Err(refuse(503, format!("task {task} is on {name}, which is down")));
        }
        let user = format!("uid {uid} on {}", tables.own().map(|own| tables.host_name(own.id)).unwrap_or_default());
        let call = TwoWayCall::Container { id: container.clone(), user }.request();
        let mut owner = self.client.call_two_way(&node.to_string(), &call).await?;
        owner.write_all(sent).await.map_err(|error| lost(&name, &error))?;
        Ok(owner)
    }

    /// Returns the engine's answer.
    async fn create_exec(&self, client: &mut Exchange<'_>, remote: Remote, uid: u32) -> Result<(u16, Value), Refusal> {
        let exec = serde_json::from_slice(client.read_body().await?).unwrap_or_default();
        let owner = self.call_owner(&remote, uid, &client.request_bytes()).await?;
        let (name, mut whole) = (self.tables.snapshot().host_name(remote.node), Vec::new());
        tracing::info!("exec: uid {uid} runs {:?} in task {} on {name}", program(&exec), remote.task);
        self.receive(&remote, owner.take(BODY_BYTES_MAX), &mut whole).await?;
        let mut rest = whole.as_slice();
        let status = read_answer(&mut rest).await?.status;
        let created = serde_json::from_slice(rest).unwrap_or_default();
        if status < 300 {
            let has_stderr = *field(&exec, "AttachStderr") == true && *field(&exec, "Tty") != true;
            self.execs.add(text(field(&created, "Id")), remote, has_stderr);
        }
        Ok((status, created))
    }
}

fn lost(node: &str, error: &io::Error) -> Refusal {
    let silence =
        (error.kind() == io::ErrorKind::TimedOut).then(|| format!(" after {} s of silence", SILENCE_MAX.as_secs()));
    refuse(503, format!("the connection to {node} is lost{}", silence.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn answer_outlasts_short_silences_and_a_slow_client_but_not_a_long_silence() {
        for (silence, expected) in [(SILENCE_MAX * 9 / 10, Ok(())), (SILENCE_MAX * 2, Err(io::ErrorKind::TimedOut))] {
            let ((mut owner, mut from), (mut to, mut client)) = (duplex(100), duplex(1));
            let send = async {
                for bytes in [&PING.to_be_bytes()[..], b"\0\0\0\x03a", b"b", b"c", &[0; 4]] {
                    owner.write_all(bytes).await.unwrap();
                    sleep(silence).await;
                }
            };
            let (copy, mut output) =
                (async { copy_answer(&mut from, &mut to).await.map_err(|error| error.kind()) }, [0; 3]);
            let read = async {
                sleep(SILENCE_MAX * 10).await;
                timeout(SILENCE_MAX, client.read_exact(&mut output)).await
            };
            assert_eq!((tokio::join!(copy, send, read).0, &output == b"abc"), (expected, expected.is_ok()));
        }
    }
}
