//! HTTP/1.1 over the Unix socket, with a new connection for each request unless the client [keeps](super::kept) them.
//! The response is either read in full, up to a size limit, or is an endless stream that is read line by line.
//!
//! Deadlines are up to the caller.

use std::future::poll_fn;
use std::io;
use std::path::{Path, PathBuf};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Body, Frame, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::HeaderValue;
use hyper::upgrade::Upgraded;
use hyper::{HeaderMap, Method, Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tokio::io::ReadBuf;
use tokio::net::UnixStream;

use super::kept::Kept;
use super::{BODY_BYTES_MAX, CLUSTER_DEADLINE, ClientError, LINE_BYTES_MAX, REQUEST_DEADLINE, SILENCE_MARGIN};
use crate::api::{CALLER_HEADER, Problem, TWO_WAY_UPGRADE};

/// 10,000 members with 170,000 endpoints take some 100 MB.
const SNAPSHOT_BYTES_MAX: usize = 512 << 20;
/// Characters of an invalid response that an error message quotes.
const EXCERPT_CHARS: usize = 120;

/// Deadlines and size limits of a client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limits {
    /// Deadline of requests that the daemon answers from its own memory.
    pub(super) request: Duration,
    /// Deadline of requests for which the daemon contacts other nodes.
    pub(super) cluster: Duration,
    /// Largest response.
    pub(super) body_bytes: usize,
    /// Largest snapshot of an event stream.
    pub(super) snapshot_bytes: usize,
    /// Longest line of a stream.
    pub(super) line_bytes: usize,
    /// Added to two heartbeat intervals before a silent stream is dead.
    pub(super) silence_margin: Duration,
}

/// The daemon's socket, and the user whose rights the requests have.
#[derive(Debug, Clone)]
pub(super) struct Server {
    pub(super) path: PathBuf,
    /// The value of the header [`CALLER_HEADER`]; `None`: this process acts for itself.
    pub(super) caller: Option<String>,
    /// `None`: each connection ends with its request.
    pub(super) kept: Option<Kept>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            request: REQUEST_DEADLINE,
            cluster: CLUSTER_DEADLINE,
            body_bytes: BODY_BYTES_MAX,
            snapshot_bytes: SNAPSHOT_BYTES_MAX,
            line_bytes: LINE_BYTES_MAX,
            silence_margin: SILENCE_MARGIN,
        }
    }
}

/// A complete response.
#[derive(Debug)]
pub(super) struct RawResponse {
    pub(super) status: StatusCode,
    pub(super) body: Bytes,
}

impl RawResponse {
    /// Parses the body of a successful response.
    pub(super) fn json<T: DeserializeOwned>(self, target: &str) -> Result<T, ClientError> {
        let body = self.success(target)?;
        serde_json::from_slice(&body)
            .map_err(|error| ClientError::InvalidResponse(format!("invalid response to {target}: {error}")))
    }

    /// Returns the text of a successful response.
    pub(super) fn text(self, target: &str) -> Result<String, ClientError> {
        String::from_utf8(self.success(target)?.into())
            .map_err(|_| ClientError::InvalidResponse(format!("invalid response to {target}: not UTF-8 text")))
    }

    fn success(self, target: &str) -> Result<Bytes, ClientError> {
        if self.status.is_success() {
            return Ok(self.body);
        }
        match serde_json::from_slice::<Problem>(&self.body) {
            Ok(problem) => Err(problem.into()),
            Err(_) => {
                let status = self.status.as_u16();
                let body = excerpt(&self.body);
                Err(ClientError::InvalidResponse(format!("unexpected response to {target}: status {status}, {body}")))
            }
        }
    }
}

/// Connects to the daemon's socket.
pub(super) async fn connect(path: &Path) -> Result<UnixStream, ClientError> {
    UnixStream::connect(path).await.map_err(|error| ClientError::connect(path, error))
}

/// A connection that is ready for a request. The holder polls it, and no separate task, so that dropping it closes it.
pub(super) struct Open {
    pub(super) sender: SendRequest<Full<Bytes>>,
    pub(super) connection: Connection,
}

async fn open(path: &Path) -> Result<Open, ClientError> {
    let stream = TokioIo::new(connect(path).await?);
    let (sender, connection) = http1::handshake(stream).await.map_err(|error| connection_error(&error))?;
    Ok(Open { sender, connection: Box::pin(connection) })
}

/// Sends a request and reads the response, which may have at most `limit` bytes.
pub(super) async fn send_request(
    server: &Server,
    method: Method,
    target: &str,
    body: Option<Vec<u8>>,
    limit: usize,
) -> Result<RawResponse, ClientError> {
    let request = server.build_request(method, target, body)?;
    let mut open = match server.kept.as_ref().and_then(Kept::take) {
        Some(open) => open,
        None => open(&server.path).await?,
    };

    let head = open.sender.send_request(request);
    let mut response =
        pin!(async { read_response(head.await.map_err(|error| connection_error(&error))?, limit).await });
    let response = tokio::select! {
        biased;
        response = &mut response => response?,
        _ = &mut open.connection => {
            // A request that was not sent fails only when its connection is dropped.
            drop(open);
            return response.await;
        }
    };
    // A daemon with too many connections answers all requests on a further one with `busy`.
    if let Some(kept) = &server.kept
        && response.status.is_success()
    {
        kept.put(open);
    }
    Ok(response)
}

/// Sends a request that takes the connection over. An error response may have at most `limit` bytes.
pub(super) async fn upgrade(
    server: &Server,
    target: &str,
    body: Vec<u8>,
    limit: usize,
) -> Result<TokioIo<Upgraded>, ClientError> {
    let mut request = server.build_request(Method::POST, target, Some(body))?;
    request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
    request.headers_mut().insert(header::UPGRADE, HeaderValue::from_static(TWO_WAY_UPGRADE));
    let Open { mut sender, connection } = open(&server.path).await?;
    let mut upgraded = pin!(async {
        let response = sender.send_request(request).await.map_err(|error| connection_error(&error))?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return hyper::upgrade::on(response).await.map(TokioIo::new).map_err(|error| connection_error(&error));
        }
        read_response(response, limit).await?.success(target)?;
        Err(ClientError::InvalidResponse(format!("unexpected response to {target}: no upgrade")))
    });
    tokio::select! {
        biased;
        upgraded = &mut upgraded => upgraded,
        _ = Pin::into_inner(connection).with_upgrades() => upgraded.await,
    }
}

impl Server {
    fn build_request(
        &self,
        method: Method,
        target: &str,
        body: Option<Vec<u8>>,
    ) -> Result<Request<Full<Bytes>>, ClientError> {
        let mut request = Request::builder()
            .method(method)
            .uri(target)
            .header(header::HOST, "localhost")
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::USER_AGENT, concat!("gossipd-client/", env!("CARGO_PKG_VERSION")));
        if self.kept.is_none() {
            request = request.header(header::CONNECTION, "close");
        }
        if let Some(caller) = &self.caller {
            request = request.header(CALLER_HEADER, caller);
        }
        request
            .body(Full::new(Bytes::from(body.unwrap_or_default())))
            .map_err(|error| ClientError::InvalidRequest(format!("cannot write the request to {target}: {error}")))
    }
}

/// An endless response, read line by line. Reading it polls the connection; dropping it closes the connection.
pub(super) struct LineStream {
    /// `None` after the connection has ended. The buffered rest can still be read.
    connection: Option<Connection>,
    pub(super) headers: HeaderMap,
    body: Incoming,
    buffer: BytesMut,
    /// Length of the start of `buffer` that has no line end.
    searched: usize,
    line_bytes_max: usize,
    /// Dropping the sender would close the connection.
    _sender: SendRequest<Full<Bytes>>,
}

pub(super) type Connection = Pin<Box<http1::Connection<TokioIo<UnixStream>, Full<Bytes>>>>;

/// Sends a request whose response is an endless stream. An error response may have at most `limits.body_bytes`.
pub(super) async fn open_stream(
    server: &Server,
    method: Method,
    target: &str,
    body: Option<Vec<u8>>,
    limits: Limits,
) -> Result<LineStream, ClientError> {
    let request = server.build_request(method, target, body)?;
    let Open { mut sender, mut connection } = open(&server.path).await?;
    let mut pending = pin!(sender.send_request(request));
    let response = tokio::select! {
        biased;
        response = &mut pending => response,
        _ = &mut connection => pending.await,
    };
    let response = response.map_err(|error| connection_error(&error))?;
    if response.status() == StatusCode::OK {
        let line_bytes_max = limits.line_bytes;
        let (head, body) = response.into_parts();
        return Ok(LineStream {
            connection: Some(connection),
            headers: head.headers,
            body,
            buffer: BytesMut::new(),
            searched: 0,
            line_bytes_max,
            _sender: sender,
        });
    }
    let mut pending = pin!(read_response(response, limits.body_bytes));
    let response = tokio::select! {
        biased;
        response = &mut pending => response,
        _ = &mut connection => pending.await,
    };
    match response?.success(target) {
        Err(error) => Err(error),
        Ok(_) => Err(ClientError::InvalidResponse(format!("unexpected response to {target}: not a stream"))),
    }
}

impl LineStream {
    /// Returns the next line, with its line end. `None` at the end of the stream. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        loop {
            let found = self.buffer.iter().skip(self.searched).position(|byte| *byte == b'\n');
            if let Some(at) = found {
                let line = self.buffer.split_to(self.searched + at + 1);
                self.searched = 0;
                return Ok(Some(line.freeze()));
            }
            self.searched = self.buffer.len();
            if self.searched > self.line_bytes_max {
                let limit = self.line_bytes_max;
                return Err(ClientError::InvalidResponse(format!(
                    "a line from the daemon is longer than {limit} bytes"
                )));
            }
            match poll_fn(|context| self.poll_frame(context)).await {
                Some(Ok(frame)) => self.buffer.extend(frame.into_data().ok()),
                None if self.buffer.is_empty() => return Ok(None),
                None | Some(Err(_)) => {
                    return Err(ClientError::Disconnected("the connection to the daemon broke".to_owned()));
                }
            }
        }
    }

    /// Reads a stream without lines.
    pub(super) fn poll_read(&mut self, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.buffer.is_empty() {
            match ready!(self.poll_frame(context)) {
                Some(Ok(frame)) => self.buffer.extend(frame.into_data().ok()),
                Some(Err(error)) => return Poll::Ready(Err(io::Error::other(error))),
                None => return Poll::Ready(Ok(())),
            }
        }
        let length = self.buffer.len().min(out.remaining());
        out.put_slice(&self.buffer.split_to(length));
        Poll::Ready(Ok(()))
    }

    fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        if let Some(connection) = &mut self.connection
            && connection.as_mut().poll(context).is_ready()
        {
            self.connection = None;
        }
        Pin::new(&mut self.body).poll_frame(context)
    }
}

async fn read_response(response: Response<Incoming>, limit: usize) -> Result<RawResponse, ClientError> {
    let too_large = || ClientError::InvalidResponse(format!("the daemon's response is larger than {limit} bytes"));
    let (parts, body) = response.into_parts();
    if body.size_hint().lower() > u64::try_from(limit).unwrap_or(u64::MAX) {
        return Err(too_large());
    }
    match Limited::new(body, limit).collect().await {
        Ok(body) => Ok(RawResponse { status: parts.status, body: body.to_bytes() }),
        Err(error) if error.is::<LengthLimitError>() => Err(too_large()),
        Err(_) => Err(closed_early()),
    }
}

fn connection_error(error: &hyper::Error) -> ClientError {
    if error.is_parse() {
        ClientError::InvalidResponse(format!("the program behind the socket is not gossipd: {error}"))
    } else {
        closed_early()
    }
}

fn closed_early() -> ClientError {
    ClientError::Disconnected("the daemon closed the connection without a complete response".to_owned())
}

/// Start of a body, escaped for a terminal.
fn excerpt(body: &[u8]) -> String {
    if body.is_empty() {
        return "empty body".to_owned();
    }
    format!("body {:?}", String::from_utf8_lossy(body).chars().take(EXCERPT_CHARS).collect::<String>())
}
