//! TCP between nodes: TLS 1.3, one request and its reply at a time. `kept` has the connections that stay for further RPCs.
//!
//! A message is `topic u8 | length u32 | body`. Every read and write has a deadline. The length limit depends on
//! whether the other side has a member's certificate. A caller can set a shorter timeout for the whole request, see
//! [`Connection::open`]. The stage in which a request failed tells what is wrong with the other side, see
//! [`StreamError::outcome`].

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use gossipd_core::node::{Peer, RpcError};
use gossipd_core::wire::certificate::{SERVER_NAME, ca_digest, expires_at_s};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, ServerConfig};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, Interest};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use super::tls::{ALPN_KEPT, WrongCa, is_standby, peer_of};

/// Time limit of the TCP handshake.
const CONNECT_DEADLINE: Duration = Duration::from_secs(3);
/// Time limit of the TLS handshake.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(3);
/// Time limit of a request or a reply.
const MESSAGE_DEADLINE: Duration = Duration::from_secs(10);
/// Time limit of a request from a client without a certificate. Such a request is short.
const JOINER_DEADLINE: Duration = Duration::from_secs(3);
/// The sum of all time limits of a request: the timeout for callers that need no shorter one.
pub(crate) const TIMEOUT_MAX: Duration = Duration::from_secs(26);
/// Largest reply of a member: the state of 65,536 nodes, or of 10,000 with metadata of the largest size.
const REPLY_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Largest request of a member: one push of state.
const REQUEST_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Largest request of a client without a certificate: a join request, perhaps with a former certificate in it.
const JOINER_BYTES_MAX: usize = 1_536;

/// Bytes of a body that fit into a TLS record beside the header of their message.
const RECORD_BYTES: usize = 16_379;

/// The protocol of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Topic {
    /// `wire::rpc`, for the protocol core.
    Rpc,
    /// `wire::join_rpc`, for `security::join`.
    Join,
    /// `wire::program_call`, for `programs::calls`.
    Call,
    /// The same, for a call that carries data both ways.
    TwoWayCall,
    /// An empty message and its echo, before each further RPC on a connection. Since protocol 5.
    Ping,
}

impl Topic {
    const fn byte(self) -> u8 {
        match self {
            Self::Rpc => 1,
            Self::Join => 2,
            Self::Call => 3,
            Self::TwoWayCall => 4,
            Self::Ping => 5,
        }
    }

    const fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            1 => Some(Self::Rpc),
            2 => Some(Self::Join),
            3 => Some(Self::Call),
            4 => Some(Self::TwoWayCall),
            5 => Some(Self::Ping),
            _ => None,
        }
    }
}

/// The stage of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// TCP handshake: the other side's kernel has not answered yet.
    Connecting,
    /// TLS handshake: the other side's kernel has accepted the connection.
    Handshake,
    /// Sending: the other side is authenticated.
    Sending,
    /// Receiving: the other side has the whole request.
    Waiting,
}

impl Stage {
    const fn word(self) -> &'static str {
        match self {
            Self::Connecting => "connecting",
            Self::Handshake => "shaking hands",
            Self::Sending => "sending",
            Self::Waiting => "waiting for a message",
        }
    }
}

/// A connection failed. After [`StreamError::Message`] and [`StreamError::Deadline`] it is unknown whether the other
/// side has handled the request; after other errors it has not.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StreamError {
    /// The TCP connection failed.
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    /// The TLS handshake failed.
    #[error("TLS: {0}")]
    Tls(io::Error),
    /// The other side has another CA than the join token.
    #[error(
        "it belongs to another cluster than the join token, or its CA was changed since; 'gossipctl join-token' on a manager shows the present token"
    )]
    WrongCluster,
    /// This node does not trust the other side's CA.
    #[error("its certificate is of a CA that this node does not know")]
    UnknownCa,
    /// One side refuses the other's certificate: it has expired, or its CA is unknown there.
    #[error("certificate refused: {0}")]
    Certificate(rustls::Error),
    /// The other side's certificate does not name a node.
    #[error("its certificate names no node")]
    NoPeer,
    /// A time limit was exceeded.
    #[error("no answer within {:.3} s while {}", .after.as_secs_f32(), .stage.word())]
    Deadline {
        /// The stage.
        stage: Stage,
        /// Its time limit.
        after: Duration,
    },
    /// The connection was closed early, or sent an invalid message.
    #[error("broken off: {0}")]
    Message(io::Error),
}

/// Whether this machine has no descriptor, port or memory left. The failure detector does not count the time of such errors, so only
/// errors that are known to say nothing about the destination belong here.
fn lacks_resources(error: &io::Error) -> bool {
    use nix::errno::Errno::{self, EADDRINUSE, EADDRNOTAVAIL, EAGAIN, EMFILE, ENFILE, ENOBUFS, ENOMEM, ENOSPC};
    let errno = error.raw_os_error().map(Errno::from_raw);
    matches!(errno, Some(EMFILE | ENFILE | EADDRINUSE | EADDRNOTAVAIL | EAGAIN | ENOBUFS | ENOMEM | ENOSPC))
}

impl StreamError {
    /// The error as the protocol core classifies it.
    pub(crate) fn outcome(&self) -> RpcError {
        use io::ErrorKind as Kind;
        match self {
            Self::Connect(error) => match error.kind() {
                Kind::ConnectionRefused => RpcError::Refused,
                Kind::ConnectionReset | Kind::ConnectionAborted => RpcError::Broken,
                _ if lacks_resources(error) => RpcError::NotSent,
                // Also a route of this machine that ends the way: `blackhole` gives EINVAL, and `prohibit` EACCES.
                _ => RpcError::Unreachable,
            },
            Self::Deadline { stage: Stage::Connecting, .. } => RpcError::Unreachable,
            Self::Deadline { stage: Stage::Handshake | Stage::Sending | Stage::Waiting, .. } => RpcError::Unresponsive,
            // rustls reports protocol errors as invalid data. Other errors mean that the connection was closed.
            Self::Tls(error) if error.kind() != Kind::InvalidData => RpcError::Broken,
            Self::Tls(_) | Self::NoPeer | Self::WrongCluster => RpcError::WrongPeer,
            Self::UnknownCa | Self::Certificate(_) => RpcError::Untrusted,
            Self::Message(_) => RpcError::Broken,
        }
    }

    /// Recognises certificate errors; converts other errors with `otherwise`.
    fn of_tls(error: io::Error, otherwise: impl FnOnce(io::Error) -> Self) -> Self {
        use rustls::{AlertDescription as Alert, CertificateError as Fault, Error};
        match error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) {
            Some(Error::InvalidCertificate(Fault::UnknownIssuer)) => Self::UnknownCa,
            Some(Error::Other(cause)) if cause.0.is::<WrongCa>() => Self::WrongCluster,
            // With TLS 1.3 a client learns only after the handshake that its certificate was refused.
            Some(
                cause @ (Error::InvalidCertificate(
                    Fault::Expired
                    | Fault::ExpiredContext { .. }
                    | Fault::NotValidYet
                    | Fault::NotValidYetContext { .. },
                )
                | Error::AlertReceived(
                    Alert::BadCertificate
                    | Alert::UnsupportedCertificate
                    | Alert::CertificateExpired
                    | Alert::CertificateUnknown
                    | Alert::UnknownCA,
                )),
            ) => Self::Certificate(cause.clone()),
            _ => otherwise(error),
        }
    }
}

async fn within<T>(
    after: Duration,
    stage: Stage,
    stage_work: impl Future<Output = Result<T, StreamError>>,
) -> Result<T, StreamError> {
    timeout(after, stage_work).await.unwrap_or(Err(StreamError::Deadline { stage, after }))
}

/// The time limit of a stage that begins now: `deadline`, but not beyond `ends`.
fn at_most(deadline: Duration, ends: Instant) -> Duration {
    deadline.min(ends.saturating_duration_since(Instant::now()))
}

async fn write_message(
    stream: &mut (impl AsyncWrite + Unpin),
    topic: Topic,
    body: &[u8],
    deadline: Duration,
) -> Result<(), StreamError> {
    let length = u32::try_from(body.len()).map_err(|error| StreamError::Message(io::Error::other(error)))?;
    // A short message is one record and one packet.
    let (first, rest) = body.split_at(body.len().min(RECORD_BYTES));
    let write = async {
        stream.write_all(&[&[topic.byte()][..], &length.to_be_bytes(), first].concat()).await?;
        stream.write_all(rest).await?;
        stream.flush().await
    };
    let failed = |error| StreamError::of_tls(error, StreamError::Message);
    within(deadline, Stage::Sending, async { write.await.map_err(failed) }).await
}

async fn read_message(
    stream: &mut (impl AsyncRead + Unpin),
    cap: usize,
    deadline: Duration,
) -> Result<(Topic, Vec<u8>), StreamError> {
    let read = async {
        let topic = Topic::from_byte(stream.read_u8().await?)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "message of an unknown topic"))?;
        let length = usize::try_from(stream.read_u32().await?).unwrap_or(usize::MAX);
        if length > cap {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "message too long"));
        }
        // Allocate for what arrives, not for what the header announces.
        let mut body = Vec::with_capacity(length.min(64 * 1024));
        stream.take(length as u64).read_to_end(&mut body).await?;
        if body.len() < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok((topic, body))
    };
    let failed = |error| StreamError::of_tls(error, StreamError::Message);
    within(deadline, Stage::Waiting, async { read.await.map_err(failed) }).await
}

/// Whether the certificate of the other side has expired since the handshake.
fn is_expired(chain: Option<&[CertificateDer<'_>]>) -> bool {
    let expires_at_s = chain.and_then(<[_]>::first).and_then(|own| expires_at_s(own));
    expires_at_s.is_none_or(|at_s| UnixTime::now().as_secs() > at_s)
}

/// An outgoing connection to an authenticated node, before the request.
pub(crate) struct Connection {
    stream: client::TlsStream<TcpStream>,
    ends: Instant,
    /// The other node.
    pub peer: Peer,
    /// This node's address on this connection.
    pub local: IpAddr,
}

impl Connection {
    /// Connects to the member at `addr`. `timeout_after` limits the connection and the later request together; each
    /// stage has its own limit as well.
    ///
    /// # Errors
    /// [`StreamError`]; no request was sent.
    pub(crate) async fn open(
        addr: SocketAddr,
        config: Arc<ClientConfig>,
        timeout_after: Duration,
    ) -> Result<Self, StreamError> {
        let ends = Instant::now() + timeout_after.min(TIMEOUT_MAX);
        let tcp = within(at_most(CONNECT_DEADLINE, ends), Stage::Connecting, async {
            TcpStream::connect(addr).await.map_err(StreamError::Connect)
        })
        .await?;
        // A request is one write. Nagle's algorithm would only delay it.
        tcp.set_nodelay(true).map_err(StreamError::Connect)?;
        let local = tcp.local_addr().map_err(StreamError::Connect)?.ip();
        let name = ServerName::try_from(SERVER_NAME).map_err(|error| StreamError::Tls(io::Error::other(error)))?;
        let stream = within(at_most(HANDSHAKE_DEADLINE, ends), Stage::Handshake, async {
            TlsConnector::from(config)
                .connect(name, tcp)
                .await
                .map_err(|error| StreamError::of_tls(error, StreamError::Tls))
        })
        .await?;
        let peer = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).and_then(peer_of);
        Ok(Self { peer: peer.ok_or(StreamError::NoPeer)?, local, ends, stream })
    }

    /// Whether the other node is a locked manager.
    pub(crate) fn is_locked(&self) -> bool {
        is_standby(self.stream.get_ref().1.peer_certificates())
    }

    /// The certificate with this digest in the other side's chain.
    pub(crate) fn certificate(&self, digest: &[u8; 32]) -> Option<Vec<u8>> {
        let chain = self.stream.get_ref().1.peer_certificates()?;
        chain.iter().find(|certificate| ca_digest(certificate) == *digest).map(|certificate| certificate.to_vec())
    }

    /// The other side's certificate, and that of its CA.
    pub(crate) fn certificates(&self) -> Option<(Vec<u8>, Vec<u8>)> {
        let chain = self.stream.get_ref().1.peer_certificates()?;
        Some((chain.first()?.to_vec(), chain.get(1)?.to_vec()))
    }

    /// The digest of the other side's CA certificate.
    pub(crate) fn ca_digest(&self) -> Option<[u8; 32]> {
        self.stream.get_ref().1.peer_certificates()?.get(1).map(|certificate| ca_digest(certificate))
    }

    /// Sends a request. If the other side has refused this node's certificate, it may have closed the connection before the
    /// request arrived. Its reason is in the receive buffer then, and says more than the error of the write.
    async fn send(&mut self, topic: Topic, request: &[u8]) -> Result<(), StreamError> {
        let left = at_most(MESSAGE_DEADLINE, self.ends);
        let error = match write_message(&mut self.stream, topic, request, left).await {
            Err(StreamError::Message(error)) => error,
            sent => return sent,
        };
        match read_message(&mut self.stream, 0, at_most(MESSAGE_DEADLINE, self.ends)).await {
            Err(refusal @ (StreamError::UnknownCa | StreamError::Certificate(_))) => Err(refusal),
            _ => Err(StreamError::Message(error)),
        }
    }

    /// Sends a request, returns the reply, and closes the connection.
    ///
    /// # Errors
    /// [`StreamError`].
    pub(crate) async fn ask(mut self, topic: Topic, request: &[u8]) -> Result<Vec<u8>, StreamError> {
        let reply = self.exchange(topic, request).await?;
        // The reply has arrived, so an error here does not matter.
        let _ = timeout(Duration::from_secs(1), self.stream.shutdown()).await;
        Ok(reply)
    }

    /// Sends a request, and returns the reply.
    ///
    /// # Errors
    /// [`StreamError`]; the connection is of no further use.
    pub(crate) async fn exchange(&mut self, topic: Topic, request: &[u8]) -> Result<Vec<u8>, StreamError> {
        self.send(topic, request).await?;
        let left = at_most(MESSAGE_DEADLINE, self.ends);
        let (answered, reply) = read_message(&mut self.stream, REPLY_BYTES_MAX, left).await?;
        if answered == topic {
            Ok(reply)
        } else {
            Err(StreamError::Message(io::Error::new(io::ErrorKind::InvalidData, "reply of another topic")))
        }
    }

    /// Returns the connection if the other side takes a further RPC on it. `timeout_after` limits this question and the RPC together.
    pub(crate) async fn reuse(mut self, timeout_after: Duration) -> Option<Self> {
        self.ends = Instant::now() + timeout_after.min(TIMEOUT_MAX);
        let tls = self.stream.get_ref().1;
        let is_valid = tls.alpn_protocol() == Some(ALPN_KEPT) && !is_expired(tls.peer_certificates());
        (is_valid && self.exchange(Topic::Ping, &[]).await.is_ok()).then_some(self)
    }

    /// Sends a request whose reply is a stream. Returns the reply's first message, and the connection.
    ///
    /// # Errors
    /// [`StreamError`].
    pub(crate) async fn call(
        mut self,
        topic: Topic,
        request: &[u8],
    ) -> Result<(Vec<u8>, client::TlsStream<TcpStream>), StreamError> {
        self.send(topic, request).await?;
        let (_, reply) = read_message(&mut self.stream, REQUEST_BYTES_MAX, MESSAGE_DEADLINE).await?;
        Ok((reply, self.stream))
    }
}

/// An incoming request.
pub(crate) struct Request {
    stream: server::TlsStream<TcpStream>,
    /// The authenticated member; `None`: the client has no certificate.
    pub peer: Option<Peer>,
    /// That member is a locked manager.
    pub is_locked: bool,
    /// Its protocol.
    pub topic: Topic,
    /// The encoded request.
    pub body: Vec<u8>,
}

impl Request {
    /// Makes the TLS handshake on an accepted connection, and reads the request.
    ///
    /// # Errors
    /// [`StreamError`].
    pub(crate) async fn read(tcp: TcpStream, config: Arc<ServerConfig>) -> Result<Self, StreamError> {
        tcp.set_nodelay(true).map_err(StreamError::Connect)?;
        let mut stream = within(HANDSHAKE_DEADLINE, Stage::Handshake, async {
            // An overloaded node gets to a connection after its client has given up. Handshakes with such clients would keep the node overloaded.
            if tcp.ready(Interest::READABLE).await.map_err(StreamError::Tls)?.is_read_closed() {
                return Err(StreamError::Tls(io::ErrorKind::UnexpectedEof.into()));
            }
            TlsAcceptor::from(config).accept(tcp).await.map_err(StreamError::Tls)
        })
        .await?;
        let peer = match stream.get_ref().1.peer_certificates().and_then(<[_]>::first) {
            None => None,
            Some(certificate) => Some(peer_of(certificate).ok_or(StreamError::NoPeer)?),
        };
        let (cap, deadline) = match peer {
            Some(_) => (REQUEST_BYTES_MAX, MESSAGE_DEADLINE),
            None => (JOINER_BYTES_MAX, JOINER_DEADLINE),
        };
        let is_locked = is_standby(stream.get_ref().1.peer_certificates());
        let (topic, body) = read_message(&mut stream, cap, deadline).await?;
        Ok(Self { stream, peer, is_locked, topic, body })
    }

    /// Sends an empty reply. Returns the connection, for a stream that follows.
    ///
    /// # Errors
    /// [`StreamError`].
    pub(crate) async fn accept(mut self) -> Result<server::TlsStream<TcpStream>, StreamError> {
        write_message(&mut self.stream, self.topic, &[], MESSAGE_DEADLINE).await?;
        Ok(self.stream)
    }

    /// Sends the reply to an RPC, and leaves the connection open.
    ///
    /// # Errors
    /// [`StreamError`].
    pub(crate) async fn answer(&mut self, body: &[u8]) -> Result<(), StreamError> {
        write_message(&mut self.stream, self.topic, body, MESSAGE_DEADLINE).await
    }

    /// Whether the client wants the connection to stay.
    pub(crate) fn is_kept(&self) -> bool {
        self.stream.get_ref().1.alpn_protocol() == Some(ALPN_KEPT)
    }

    /// Waits until the client announces a further RPC. Returns whether it has done so in time, and may.
    pub(crate) async fn is_pinged(&mut self, within: Duration) -> bool {
        let ping = read_message(&mut self.stream, 0, within).await;
        matches!(ping, Ok((Topic::Ping, _))) && !is_expired(self.stream.get_ref().1.peer_certificates())
    }

    /// Echoes the ping, and reads the RPC that follows. `None`: the client has sent none.
    pub(crate) async fn read_next(&mut self) -> Option<Vec<u8>> {
        write_message(&mut self.stream, Topic::Ping, &[], MESSAGE_DEADLINE).await.ok()?;
        let (topic, body) = read_message(&mut self.stream, REQUEST_BYTES_MAX, MESSAGE_DEADLINE).await.ok()?;
        (topic == Topic::Rpc).then_some(body)
    }

    /// Closes the connection in order.
    pub(crate) async fn close(mut self) {
        let _ = timeout(Duration::from_secs(1), self.stream.shutdown()).await;
    }

    /// Sends the reply, and closes the connection.
    ///
    /// # Errors
    /// [`StreamError`].
    pub(crate) async fn reply(mut self, body: &[u8]) -> Result<(), StreamError> {
        self.answer(body).await?;
        self.close().await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;
    use std::time::SystemTime;

    use gossipd_core::ca::{Authority, NodeKey};
    use gossipd_core::record::spec::Hlc;
    use gossipd_core::record::{ClusterId, NodeId, Role};
    use socket2::{Domain, Socket, Type};
    use tokio::net::TcpListener;

    use super::*;
    use crate::agent::net::tls;

    /// For connections that fail before certificates are checked.
    fn config() -> Arc<ClientConfig> {
        tls::joiner([0; 32]).unwrap()
    }

    async fn listening() -> (TcpListener, SocketAddr) {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let addr = listener.local_addr().unwrap();
        (listener, addr)
    }

    async fn outcome(addr: SocketAddr, timeout_after: Duration) -> RpcError {
        match Connection::open(addr, config(), timeout_after).await {
            Ok(_) => panic!("the other side has no certificate"),
            Err(error) => error.outcome(),
        }
    }

    /// Longer than any test: only an answer ends the wait.
    const LONG: Duration = TIMEOUT_MAX;
    /// Short, but long enough for an answer of this machine's kernel.
    const SHORT: Duration = Duration::from_millis(300);

    #[tokio::test]
    async fn closed_port_is_refused() {
        let (listener, addr) = listening().await;
        drop(listener);
        assert_eq!(outcome(addr, LONG).await, RpcError::Refused);
    }

    #[tokio::test]
    async fn listener_that_never_accepts_is_unresponsive() {
        // The kernel accepts, but no process does: as while the process is stopped.
        let (_listener, addr) = listening().await;
        assert_eq!(outcome(addr, SHORT).await, RpcError::Unresponsive);
    }

    #[tokio::test]
    async fn full_backlog_is_unreachable() {
        // With a full backlog the kernel does not answer further connections.
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).unwrap();
        socket.listen(0).unwrap();
        let addr = socket.local_addr().unwrap().as_socket().unwrap();
        let mut accepted = Vec::new();
        while let Ok(Ok(connection)) = timeout(SHORT, TcpStream::connect(addr)).await {
            accepted.push(connection);
        }
        assert_eq!(outcome(addr, SHORT).await, RpcError::Unreachable);
    }

    #[tokio::test]
    async fn closed_connection_is_broken() {
        let (listener, addr) = listening().await;
        let (outcome, _) = tokio::join!(outcome(addr, LONG), async { drop(listener.accept().await.unwrap()) });
        assert_eq!(outcome, RpcError::Broken);
    }

    #[tokio::test]
    async fn server_without_tls_is_the_wrong_peer() {
        let (listener, addr) = listening().await;
        let speak = async {
            let (mut tcp, _) = listener.accept().await.unwrap();
            tcp.write_all(b"220 mail.example.com ESMTP\r\n").await.unwrap();
            tcp
        };
        assert_eq!(tokio::join!(outcome(addr, LONG), speak).0, RpcError::WrongPeer);
    }

    /// A member whose certificate is valid until 90 days after `from`.
    fn member(ca: &[u8], authority: &Authority, from: SystemTime) -> tls::Configs {
        let key = NodeKey::generate().unwrap();
        let (id, validity) = (NodeId::from_bytes([1; 16]), Duration::from_hours(90 * 24));
        let issued = authority.issue(id, Role::Worker, key.public(), validity, from, Hlc::default()).unwrap();
        tls::member([ca], ca, &issued.certificate, key.der()).unwrap()
    }

    #[tokio::test]
    async fn refused_certificate_is_seen_also_when_the_connection_is_closed_before_the_request() {
        let (now, cluster) = (SystemTime::now(), ClusterId::from_bytes([1; 16]));
        let (ca, _, authority) = Authority::create(cluster, NodeKey::generate().unwrap(), now).unwrap();
        let server = member(&ca, &authority, now).server;
        let client = member(&ca, &authority, SystemTime::UNIX_EPOCH).client;
        let (listener, addr) = listening().await;
        let serve = async { Request::read(listener.accept().await.unwrap().0, server).await.err().unwrap() };
        let (connection, refusal) = tokio::join!(Connection::open(addr, client, LONG), serve);
        assert!(refusal.to_string().contains("expired"), "{refusal}");
        // Larger than one write: the first one draws the reset that fails the next one.
        let error = connection.unwrap().ask(Topic::Rpc, &[0; 1 << 20]).await.unwrap_err();
        assert_eq!(error.outcome(), RpcError::Untrusted, "{error}");
    }

    #[tokio::test]
    async fn client_that_gave_up_while_its_connection_waited_gets_no_handshake() {
        let (now, cluster) = (SystemTime::now(), ClusterId::from_bytes([1; 16]));
        let (ca, _, authority) = Authority::create(cluster, NodeKey::generate().unwrap(), now).unwrap();
        let configs = member(&ca, &authority, now);
        let (listener, addr) = listening().await;
        let mut client = std::net::TcpStream::connect(addr).unwrap();
        let mut tls = rustls::ClientConnection::new(configs.client, SERVER_NAME.try_into().unwrap()).unwrap();
        tls.write_tls(&mut client).unwrap();
        // The server sees the same as after a close, and the test can still read an answer.
        client.shutdown(std::net::Shutdown::Write).unwrap();
        let (tcp, _) = listener.accept().await.unwrap();
        while !tcp.ready(Interest::READABLE).await.unwrap().is_read_closed() {
            tokio::task::yield_now().await;
        }
        assert!(Request::read(tcp, configs.server).await.is_err());
        assert_eq!(tls.read_tls(&mut client).unwrap_or(0), 0);
    }

    #[test]
    fn each_error_has_its_rpc_error() {
        use nix::errno::Errno;
        let after = Duration::from_secs(1);
        let late = |stage| StreamError::Deadline { stage, after };
        let connect = |kind: io::ErrorKind| StreamError::Connect(kind.into());
        let cases = [
            (late(Stage::Connecting), RpcError::Unreachable),
            (late(Stage::Handshake), RpcError::Unresponsive),
            (late(Stage::Sending), RpcError::Unresponsive),
            (late(Stage::Waiting), RpcError::Unresponsive),
            (connect(io::ErrorKind::ConnectionRefused), RpcError::Refused),
            (connect(io::ErrorKind::HostUnreachable), RpcError::Unreachable),
            (connect(io::ErrorKind::NetworkUnreachable), RpcError::Unreachable),
            (connect(io::ErrorKind::TimedOut), RpcError::Unreachable),
            (connect(io::ErrorKind::ConnectionReset), RpcError::Broken),
            (StreamError::Connect(Errno::EMFILE.into()), RpcError::NotSent),
            (StreamError::Connect(Errno::EADDRNOTAVAIL.into()), RpcError::NotSent),
            (StreamError::Connect(Errno::EINVAL.into()), RpcError::Unreachable),
            (StreamError::Connect(Errno::EACCES.into()), RpcError::Unreachable),
            (StreamError::Connect(Errno::EPERM.into()), RpcError::Unreachable),
            (StreamError::Tls(io::ErrorKind::UnexpectedEof.into()), RpcError::Broken),
            (StreamError::Tls(io::ErrorKind::InvalidData.into()), RpcError::WrongPeer),
            (StreamError::WrongCluster, RpcError::WrongPeer),
            (StreamError::UnknownCa, RpcError::Untrusted),
            (StreamError::NoPeer, RpcError::WrongPeer),
            (StreamError::Message(io::ErrorKind::ConnectionReset.into()), RpcError::Broken),
        ];
        for (error, expected) in cases {
            assert_eq!(error.outcome(), expected, "{error}");
        }
    }

    #[test]
    fn refused_certificate_is_untrusted_and_other_alerts_are_broken() {
        use rustls::{AlertDescription as Alert, CertificateError, Error};
        let outcome = |cause| {
            let error = io::Error::new(io::ErrorKind::InvalidData, cause);
            StreamError::of_tls(error, StreamError::Message).outcome()
        };
        let untrusted = [
            Error::InvalidCertificate(CertificateError::Expired),
            Error::InvalidCertificate(CertificateError::UnknownIssuer),
            Error::AlertReceived(Alert::CertificateExpired),
            Error::AlertReceived(Alert::UnknownCA),
        ];
        for cause in untrusted {
            assert_eq!(outcome(cause.clone()), RpcError::Untrusted, "{cause}");
        }
        assert_eq!(outcome(Error::AlertReceived(Alert::DecodeError)), RpcError::Broken);
    }
}
