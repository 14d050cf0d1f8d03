//! Calls to programs: a manager sends a request to a program on any node, and gets the answer as a stream.
//!
//! The program has an endpoint on its node. The label [`SOCKET_LABEL`] of the endpoint names the program's Unix socket. The
//! node's daemon connects there, writes the request, and passes the answer on until the program or the caller closes the
//! connection. Between nodes, a call uses the same mutual TLS as RPCs.
//!
//! Invariant: a node passes on calls of managers only, and only to sockets that a program of its own machine has named.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use gossipd_client::api::{ANSWER_TASK_PREFIX, LEAVE_LABEL, Problem, ProblemKind, SOCKET_LABEL};
use gossipd_core::node::Node;
use gossipd_core::record::NodeId;
use gossipd_core::record::network::Endpoint;
use gossipd_core::wire::program_call::ProgramCall;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, copy, sink, split};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::agent::net::tcp::{Connection, Request, TIMEOUT_MAX};
use crate::agent::protocol_task::callers;
use crate::agent::protocol_task::handle::CoreHandle;
use crate::agent::security::{Trust, join};

/// Calls from other nodes at the same time.
pub(in crate::agent) const CALLS_MAX: usize = 32;
/// Time limit for a local program to accept the request.
const PROGRAM_DEADLINE: Duration = Duration::from_secs(5);
/// How long a node that leaves waits for its programs. Clients wait a minute for the whole leave.
const LEAVE_WAIT: Duration = Duration::from_secs(40);
/// An answer may pause for hours. So the kernel checks after this time whether the other host still exists.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// The answer of a program.
pub(in crate::agent) type Answer = Box<dyn AsyncRead + Send + Unpin>;

/// Calls a program of a member, which has this address.
///
/// # Errors
/// `unreachable`: the member does not answer. `refused`: the member or its program refuses, or there is no such program.
pub(in crate::agent) async fn call(
    trust: &Trust,
    core: &CoreHandle,
    node: NodeId,
    addr: SocketAddr,
    call: ProgramCall,
) -> Result<Answer, Problem> {
    if call.task.starts_with(ANSWER_TASK_PREFIX) {
        tracing::info!(task = call.task, %node, uid = callers::user(), "a user asks a node");
    }
    if node == trust.me {
        let program = call_program(core, call).await;
        return program.map(|stream| Box::new(stream) as Answer).map_err(|text| ProblemKind::Refused.problem(text));
    }
    let unreachable = |why: String| ProblemKind::Unreachable.problem(format!("node {node}: {why}"));
    let connection = Connection::open(addr, Arc::clone(&trust.configs().client), TIMEOUT_MAX);
    let connection = connection.await.map_err(|error| unreachable(error.to_string()))?;
    if connection.peer.id != node {
        return Err(unreachable("another node has its address".to_owned()));
    }
    // Requests may have secrets.
    if connection.is_locked() {
        return Err(
            ProblemKind::Refused.problem(format!("node {node} is a locked manager: run 'gossipctl unlock' there"))
        );
    }
    let (refusal, stream) = connection.call(&call.to_bytes()).await.map_err(|error| unreachable(error.to_string()))?;
    if !refusal.is_empty() {
        return Err(ProblemKind::Refused.problem(String::from_utf8_lossy(&refusal)));
    }
    keep_alive(stream.get_ref().0);
    Ok(Box::new(stream))
}

/// Answers a call from another node. Returns whether that succeeded.
pub(in crate::agent) async fn answer(core: &CoreHandle, slots: &Semaphore, mut request: Request) -> bool {
    let body = std::mem::take(&mut request.body);
    let opened = match (request.peer, slots.try_acquire(), ProgramCall::from_bytes(&body)) {
        (_, Err(_), _) => Err("too many calls at once; try again in a moment".to_owned()),
        (_, _, Err(error)) => Err(error.to_string()),
        (Some(peer), Ok(slot), Ok(call)) if !request.is_locked && join::is_manager(core, peer).await => {
            if call.task.starts_with(ANSWER_TASK_PREFIX) {
                tracing::info!(task = call.task, by = %peer.id, "a manager asks this node");
            }
            call_program(core, call).await.map(|program| (slot, program))
        }
        _ => Err("only managers can call programs on other nodes".to_owned()),
    };
    let (_slot, mut program) = match opened {
        Ok(opened) => opened,
        Err(refusal) => return request.reply(refusal.as_bytes()).await.is_ok(),
    };
    let Ok(stream) = request.accept().await else { return false };
    keep_alive(stream.get_ref().0);
    let (mut caller, mut output) = split(stream);
    tokio::select! {
        copied = copy(&mut program, &mut output) => copied.is_ok() && output.shutdown().await.is_ok(),
        // The caller sends nothing more: it has hung up.
        _ = caller.read_u8() => true,
    }
}

/// Tells the programs that have asked for it ([`LEAVE_LABEL`]) that this node is about to leave, and waits until they are done.
pub(in crate::agent) async fn before_leave(core: &CoreHandle) {
    let call =
        |one: Endpoint| Some(ProgramCall { request: format!("{}\n", one.labels.get(LEAVE_LABEL)?), task: one.task? });
    let calls = core.query(move |node| own_endpoints(node).filter_map(call).take(CALLS_MAX).collect::<Vec<_>>()).await;
    let mut waiting = JoinSet::new();
    for call in calls.unwrap_or_default() {
        match call_program(core, call).await {
            Ok(mut program) => _ = waiting.spawn(async move { copy(&mut program, &mut sink()).await }),
            Err(error) => tracing::warn!(error, "a program has not been told of the leave"),
        }
    }
    if timeout(LEAVE_WAIT, waiting.join_all()).await.is_err() {
        tracing::warn!("this node leaves although a program is not done yet");
    }
}

/// Whether a program takes a request, and does not close the connection in time. A socket that cannot be reached proves no hang.
pub(in crate::agent) async fn hangs(core: &CoreHandle, call: ProgramCall) -> bool {
    let Ok(mut program) = call_program(core, call).await else { return false };
    timeout(PROGRAM_DEADLINE, copy(&mut program, &mut sink())).await.is_err()
}

fn own_endpoints(node: &Node) -> impl Iterator<Item = Endpoint> {
    let (tables, me) = (node.endpoints(), node.identity().id);
    let own = tables.networks().flat_map(|network| tables.endpoints(network)).filter(move |(name, _)| name.owner == me);
    own.filter_map(|(_, body)| body.endpoint().ok())
}

/// Sends a request to a program of this machine. Its answer follows.
pub(in crate::agent) async fn call_program(core: &CoreHandle, call: ProgramCall) -> Result<UnixStream, String> {
    let ProgramCall { task, request } = call;
    let wanted = task.clone();
    let find = move |node: &Node| {
        own_endpoints(node)
            .filter(|one| one.task.as_ref() == Some(&wanted))
            .find_map(|one| one.labels.get(SOCKET_LABEL).cloned())
    };
    let socket = core.query(find).await.map_err(|error| error.to_string())?;
    let socket = socket.ok_or_else(|| format!("no endpoint {task:?} of this node has the label {SOCKET_LABEL}"))?;
    let send = async {
        let mut stream = UnixStream::connect(&socket).await?;
        stream.write_all(request.as_bytes()).await?;
        Ok::<_, std::io::Error>(stream)
    };
    let sent = timeout(PROGRAM_DEADLINE, send).await.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
    sent.map_err(|error| format!("program {task:?} does not answer on {socket}: {error}"))
}

fn keep_alive(tcp: &TcpStream) {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    // Without it, an answer ends later if the other host vanishes.
    let _ = SockRef::from(tcp).set_tcp_keepalive(&keepalive);
}
