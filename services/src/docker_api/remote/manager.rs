//! The agent that the client asks.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use gossipd::client::ProgramConnection;
use gossipd::record::{NodeId, Role};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, copy, split};
use tokio::net::UnixStream;

use super::owner::program;
use super::{PIECE_BYTES, PING, Subject};
use crate::cluster::{ListedTask, Tables};
use crate::docker_api::api::Api;
use crate::docker_api::http::{BODY_BYTES_MAX, Request, answer, discard_input};
use crate::docker_api::refusal::{Refusal, refuse};
use crate::engine::escape;
use crate::host::http::{Head, read_answer};
use crate::model::attached::SHORT_ID_CHARS;
use crate::model::json::{field, text};
use crate::model::protocol::TwoWayCall;
use crate::model::task::TaskName;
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

    fn add(&self, id: &str, remote: Remote) {
        let mut all = self.all();
        if all.len() == EXECS_MAX {
            all.pop_front();
        }
        all.push_back(Exec { id: id.to_owned(), remote, is_broken: false });
    }

    fn with<T>(&self, id: &str, work: impl FnOnce(&mut Exec) -> T) -> Option<T> {
        self.all().iter_mut().rev().find(|exec| exec.id == id).map(work)
    }
}

/// The running tasks that a client may mean: by the id of the container, by name, or as `SERVICE.SLOT`.
fn matching<'a>(tables: &'a Tables, reference: &str) -> Vec<&'a ListedTask> {
    let is_meant = |task: &&ListedTask| {
        let Some(container) = task.record.container.as_ref().filter(|_| task.record.state.has_begun()) else {
            return false;
        };
        let TaskName { service, slot, .. } = TaskName::parse(&task.name);
        task.name == reference
            || reference.rsplit_once('.') == Some((service, slot))
            || reference.len() >= SHORT_ID_CHARS && container.starts_with(reference)
    };
    let mut found = Vec::from_iter(tables.tasks().iter().filter(is_meant));
    // The record of a node that is down is old news if the slot has another task.
    if found.iter().any(|task| Presence::of(&tables.members, task.node) == Presence::Up) {
        found.retain(|task| Presence::of(&tables.members, task.node) == Presence::Up);
    }
    found
}

/// Whether `docker inspect` finds a service or a task by this reference. It asks for a container first.
fn names_object(tables: &Tables, reference: &str) -> bool {
    tables.services.find(reference).is_some()
        || tables.tasks().iter().any(|task| TaskName::parse(&task.name).id.starts_with(reference))
}

/// Passes on an answer in pieces. Returns when it is whole.
async fn copy_answer(from: &mut (impl AsyncRead + Unpin), to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    let mut buffer = vec![0; PIECE_BYTES];
    loop {
        let length = match from.read_u32().await? {
            0 => return Ok(()),
            PING => {
                // It fails if the client has hung up.
                let _none = to.write(&[]).await?;
                continue;
            }
            length => usize::try_from(length).unwrap_or(usize::MAX),
        };
        let piece = buffer.get_mut(..length).ok_or(io::ErrorKind::InvalidData)?;
        from.read_exact(piece).await?;
        to.write_all(piece).await?;
    }
}

impl Api {
    /// The container on another node that a request is about. None: the local engine answers.
    pub(in crate::docker_api) async fn find_remote(&self, request: &Request) -> Option<Result<Remote, Refusal>> {
        let (reference, verb) = match Subject::of(&request.method, &request.path)? {
            Subject::Exec(id, _) => return self.execs.with(id, |exec| Ok(exec.remote.clone())),
            Subject::Container(reference, verb) => (reference, verb),
        };
        let tables = self.tables.snapshot();
        let found = if tables.own()?.role == Some(Role::Manager) { matching(&tables, reference) } else { Vec::new() };
        if found.is_empty() || verb == "json" && names_object(&tables, reference) {
            return None;
        }
        // An engine that does not answer may have such a container.
        let here = self.docker.send("GET", &format!("/containers/{}/json", escape(reference)), None).await;
        here.ok().filter(|answer| answer.status == 404)?;
        Some(match found[..] {
            [ListedTask { node, name, record, .. }] => {
                Ok(Remote { node: *node, task: name.clone(), container: record.container.clone()? })
            }
            _ => {
                let names = found.iter().map(|task| format!("{} on {}", task.name, tables.host_name(task.node)));
                Err(refuse(
                    409,
                    format!(
                        "{reference} has several tasks at present: name one of {}",
                        Vec::from_iter(names).join(", ")
                    ),
                ))
            }
        })
    }

    /// Answers a request about that container. `uid`: the client's user.
    pub(in crate::docker_api) async fn serve_remote(
        &self,
        mut client: BufReader<UnixStream>,
        (head, request): (&Head, &Request),
        (remote, uid): (Remote, u32),
    ) -> io::Result<()> {
        let (subject, node) = (Subject::of(&request.method, &request.path), remote.node);
        let done = match subject {
            Some(Subject::Exec(id, "json")) if self.execs.with(id, |exec| exec.is_broken) == Some(true) => {
                let lost = json!({ "ID": id, "ContainerID": remote.container, "Running": false, "ExitCode": LOST });
                return answer(client, 200, &lost).await;
            }
            Some(Subject::Container(_, "exec")) => match self.create_exec(&mut client, head, remote, uid).await {
                Ok((status, created)) => return answer(client, status, &created).await,
                Err(refusal) => Err(refusal),
            },
            _ => self.call_owner(&remote, uid, head.text().as_bytes()).await,
        };
        let owner = match done {
            Ok(owner) => owner,
            Err(Refusal { status, message }) => return answer(client, status, &json!({ "message": message })).await,
        };
        let ((mut from_owner, mut to_owner), (mut from_client, mut to_client)) = (split(owner), split(client));
        let input = async {
            if copy(&mut from_client, &mut to_owner).await.is_ok() {
                let _ = to_owner.shutdown().await;
            }
            std::future::pending().await
        };
        let passed = tokio::select! {
            passed = copy_answer(&mut from_owner, &mut to_client) => passed,
            () = input => Ok(()),
            () = self.wait_until_down(node) => Err(io::ErrorKind::TimedOut.into()),
        };
        // Before the client sees the end, and asks for the exit code.
        if let (Err(_), Some(Subject::Exec(id, "start"))) = (&passed, subject) {
            self.execs.with(id, |exec| exec.is_broken = true);
        }
        // The call has a slot of the node.
        drop((from_owner, to_owner));
        to_client.shutdown().await?;
        discard_input(&mut from_client).await;
        passed
    }

    /// TCP notices a vanished machine only after minutes.
    async fn wait_until_down(&self, node: NodeId) {
        let _ = self.tables.changes().wait_for(|tables| Presence::of(&tables.members, node) != Presence::Up).await;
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
        owner.write_all(sent).await.map_err(|_| lost(&name))?;
        Ok(owner)
    }

    /// Returns the engine's answer.
    async fn create_exec(
        &self,
        client: &mut BufReader<UnixStream>,
        head: &Head,
        remote: Remote,
        uid: u32,
    ) -> Result<(u16, Value), Refusal> {
        let body = head.read_body(client, BODY_BYTES_MAX).await.map_err(|error| refuse(400, error.to_string()))?;
        let (mut head, name) = (head.clone(), self.tables.snapshot().host_name(remote.node));
        head.set_body_length(body.len());
        let mut owner = self.call_owner(&remote, uid, &[head.text().as_bytes(), &body].concat()).await?;
        let program = program(&serde_json::from_slice(&body).unwrap_or_default());
        tracing::info!("exec: uid {uid} runs {program:?} in task {} on {name}", remote.task);
        let (mut pieces, mut whole) = ((&mut owner).take(BODY_BYTES_MAX), Vec::new());
        let read = async {
            copy_answer(&mut pieces, &mut whole).await.ok()?;
            let mut rest = whole.as_slice();
            let (status, _) = read_answer(&mut rest).await.ok()?;
            Some((status, serde_json::from_slice::<Value>(rest).ok()?))
        };
        let read = tokio::select! {
            read = read => read,
            () = self.wait_until_down(remote.node) => None,
        };
        let (status, created) = read.ok_or_else(|| lost(&name))?;
        if status < 300 {
            self.execs.add(text(field(&created, "Id")), remote);
        }
        Ok((status, created))
    }
}

fn lost(node: &str) -> Refusal {
    refuse(503, format!("the connection to {node} is lost"))
}
