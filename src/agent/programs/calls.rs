//! Calls to programs: a manager sends a request to a program on any node, and gets the answer as a stream.
//!
//! The program has an endpoint on its node. The label [`SOCKET_LABEL`] of the endpoint names the program's Unix socket. The
//! node's daemon connects there, writes the request, and passes the answer on until the program or the caller closes the
//! connection. Between nodes, a call uses the same mutual TLS as RPCs.
//!
//! A two-way call also passes on the caller's input, and its end. The program gets [`TWO_WAY_MARK`] before the request.
//!
//! Invariant: a node passes on calls of managers only, and only to sockets that a program of its own machine has named.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use gossipd_client::api::{ANSWER_TASK_PREFIX, LEAVE_LABEL, Problem, ProblemKind, SOCKET_LABEL, TWO_WAY_MARK};
use gossipd_core::node::Node;
use gossipd_core::record::NodeId;
use gossipd_core::record::network::Endpoint;
use gossipd_core::wire::program_call::ProgramCall;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy, sink, split};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::task::{JoinSet, yield_now};
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;

use crate::agent::net::tcp::{Connection, Request, TIMEOUT_MAX, Topic};
use crate::agent::protocol_task::callers;
use crate::agent::protocol_task::handle::CoreHandle;
use crate::agent::security::{Trust, join};

/// Calls from other nodes at the same time.
const CALLS_MAX: usize = 32;
/// Two-way calls among them. Terminals last for hours, and logs and secrets have to go on.
const TWO_WAY_MAX: usize = 16;
/// How long a two-way call waits for a slot. A client's next call can arrive before the end of its last call does.
const SLOT_WAIT: Duration = Duration::from_secs(3);
/// Bytes of a two-way call that are passed on before the protocol task gets its turn.
const CHUNK_BYTES: usize = 256 * 1024;
/// Time limit for a local program to accept the request.
const PROGRAM_DEADLINE: Duration = Duration::from_secs(5);
/// How long a node that leaves waits for its programs. Clients wait a minute for the whole leave.
const LEAVE_WAIT: Duration = Duration::from_secs(40);
/// An answer may pause for hours. So the kernel checks after this time whether the other host still exists.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// The answer of a program.
pub(in crate::agent) type Answer = Box<dyn AsyncRead + Send + Unpin>;

/// The connection of a two-way call.
pub(in crate::agent) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// Limits the calls from other nodes.
pub(in crate::agent) struct Slots {
    all: Semaphore,
    two_way: Semaphore,
}

impl Default for Slots {
    fn default() -> Self {
        Self { all: Semaphore::new(CALLS_MAX), two_way: Semaphore::new(TWO_WAY_MAX) }
    }
}

impl Slots {
    /// The limits of connections bound the calls that wait.
    async fn take(&self, is_two_way: bool) -> Result<(SemaphorePermit<'_>, Option<SemaphorePermit<'_>>), String> {
        let two_way = if is_two_way {
            let slot = timeout(SLOT_WAIT, self.two_way.acquire()).await.ok().and_then(Result::ok);
            Some(slot.ok_or_else(|| format!("the node has {TWO_WAY_MAX} terminals and transfers: end one of them"))?)
        } else {
            None
        };
        let slot = self.all.try_acquire().map_err(|_| "too many calls at once; try again in a moment".to_owned())?;
        Ok((slot, two_way))
    }
}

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
    Ok(Box::new(call_node(trust, (node, addr), Topic::Call, &call.to_bytes()).await?))
}

/// The same for a two-way call. The member has to speak [`ProgramCall::TWO_WAY`].
///
/// # Errors
/// As [`call`].
pub(in crate::agent) async fn call_two_way(
    trust: &Trust,
    core: &CoreHandle,
    (node, addr): (NodeId, SocketAddr),
    call: ProgramCall,
) -> Result<Box<dyn Duplex>, Problem> {
    if node == trust.me {
        let program = open_program(core, call, true).await;
        return Ok(Box::new(program.map_err(|text| ProblemKind::Refused.problem(text))?));
    }
    Ok(Box::new(call_node(trust, (node, addr), Topic::TwoWayCall, &call.to_two_way_bytes()).await?))
}

async fn call_node(
    trust: &Trust,
    (node, addr): (NodeId, SocketAddr),
    topic: Topic,
    request: &[u8],
) -> Result<TlsStream<TcpStream>, Problem> {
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
    let (refusal, stream) = connection.call(topic, request).await.map_err(|error| unreachable(error.to_string()))?;
    if !refusal.is_empty() {
        return Err(ProblemKind::Refused.problem(String::from_utf8_lossy(&refusal)));
    }
    keep_alive(stream.get_ref().0);
    Ok(stream)
}

/// Passes on all bytes in both directions, and the end of each direction. Returns when both have ended, or one side has failed.
///
/// # Errors
/// A connection has failed.
pub(in crate::agent) async fn relay(caller: impl Duplex, program: impl Duplex) -> io::Result<()> {
    let ((mut from_caller, mut to_caller), (mut from_program, mut to_program)) = (split(caller), split(program));
    let output = pass_on(&mut from_program, &mut to_caller);
    let input = async {
        match pass_on(&mut from_caller, &mut to_program).await {
            // The program takes no more input. The rest of its output still counts, and a reset of TCP would drop it.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                timeout(PROGRAM_DEADLINE, copy(&mut from_caller, &mut sink()))
                    .await
                    .map_or(Ok(()), |read| read.map(drop))
            }
            passed => passed,
        }
    };
    tokio::try_join!(output, input).map(drop)
}

async fn pass_on(from: &mut (impl AsyncRead + Unpin), to: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    while from.read_buf(&mut chunk).await? > 0 {
        // TLS gives one record of 16 KB at a time.
        while chunk.len() < CHUNK_BYTES && read_ready(from, &mut chunk).await? > 0 {}
        to.write_all(&chunk).await?;
        to.flush().await?;
        chunk.clear();
        yield_now().await;
    }
    to.shutdown().await
}

/// Reads what has arrived, without waiting.
async fn read_ready(from: &mut (impl AsyncRead + Unpin), chunk: &mut Vec<u8>) -> io::Result<usize> {
    tokio::select! {
        biased;
        read = from.read_buf(chunk) => read,
        () = std::future::ready(()) => Ok(0),
    }
}

/// Answers a call from another node. Returns whether that succeeded.
pub(in crate::agent) async fn answer(core: &CoreHandle, slots: &Slots, mut request: Request) -> bool {
    let (body, is_two_way) = (std::mem::take(&mut request.body), request.topic == Topic::TwoWayCall);
    let opened = match (request.peer, slots.take(is_two_way).await, ProgramCall::from_bytes(&body)) {
        (_, Err(refusal), _) => Err(refusal),
        (_, _, Err(error)) => Err(error.to_string()),
        (Some(peer), Ok(slot), Ok(call)) if !request.is_locked && join::is_manager(core, peer).await => {
            if call.task.starts_with(ANSWER_TASK_PREFIX) {
                tracing::info!(task = call.task, by = %peer.id, "a manager asks this node");
            }
            open_program(core, call, is_two_way).await.map(|program| (slot, program))
        }
        _ => Err("only managers can call programs on other nodes".to_owned()),
    };
    let (_slot, mut program) = match opened {
        Ok(opened) => opened,
        Err(refusal) => return request.reply(refusal.as_bytes()).await.is_ok(),
    };
    let Ok(stream) = request.accept().await else { return false };
    keep_alive(stream.get_ref().0);
    if is_two_way {
        return relay(stream, program).await.is_ok();
    }
    let (mut caller, mut output) = split(stream);
    tokio::select! {
        copied = copy(&mut program, &mut output) => copied.is_ok() && output.shutdown().await.is_ok(),
        // The caller sends nothing more: it has hung up.
        _ = caller.read_u8() => true,
    }
}

/// Tells the programs that have asked for it ([`LEAVE_LABEL`]) that this node is about to leave, and waits until they are done.
pub(in crate::agent) async fn before_leave(core: &CoreHandle) {
    let call = |endpoint: Endpoint| {
        Some(ProgramCall { request: format!("{}\n", endpoint.labels.get(LEAVE_LABEL)?), task: endpoint.task? })
    };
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
    node.endpoints().endpoints_of(node.identity().id).filter_map(|(_, body)| body.endpoint().ok())
}

/// Sends a request to a program of this machine. Its answer follows.
pub(in crate::agent) async fn call_program(core: &CoreHandle, call: ProgramCall) -> Result<UnixStream, String> {
    open_program(core, call, false).await
}

async fn open_program(core: &CoreHandle, call: ProgramCall, is_two_way: bool) -> Result<UnixStream, String> {
    let ProgramCall { task, request } = call;
    let request: Vec<_> = is_two_way.then_some(TWO_WAY_MARK).into_iter().chain(request.bytes()).collect();
    let wanted = task.clone();
    let find = move |node: &Node| {
        own_endpoints(node)
            .filter(|endpoint| endpoint.task.as_ref() == Some(&wanted))
            .find_map(|endpoint| endpoint.labels.get(SOCKET_LABEL).cloned())
    };
    let socket = core.query(find).await.map_err(|error| error.to_string())?;
    let socket = socket.ok_or_else(|| format!("no endpoint {task:?} of this node has the label {SOCKET_LABEL}"))?;
    let send = async {
        let mut stream = UnixStream::connect(&socket).await?;
        stream.write_all(&request).await?;
        Ok::<_, io::Error>(stream)
    };
    let sent = timeout(PROGRAM_DEADLINE, send).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    sent.map_err(|error| format!("program {task:?} does not answer on {socket}: {error}"))
}

fn keep_alive(tcp: &TcpStream) {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    // Without it, an answer ends later if the other host vanishes.
    let _ = SockRef::from(tcp).set_tcp_keepalive(&keepalive);
}
