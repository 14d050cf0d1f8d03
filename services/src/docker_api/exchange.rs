//! One request and its answer, on a connection that may carry further requests.
//!
//! A server behind the agent gets a connection of its own for each request, and no byte after that request, unless its answer takes the
//! connection over. So no request passes the agent unread.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader, copy_buf, join,
};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::frames::{frame, read_frame};
use super::http::BODY_BYTES_MAX;
use super::refusal::Refusal;
use crate::host::http::{AnswerHead, Error, Framing, Head, Headers, read_answer};

/// Interval of looking whether a client that has ended its input is still there.
const HANG_UP_INTERVAL: Duration = Duration::from_secs(2);
/// Longest frame of a program's output, in bytes. The engine sends 32 KiB.
const FRAME_BYTES_MAX: usize = 1 << 20;

/// What a client has of its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Sent {
    Nothing,
    /// A head, after which the client sees whether the body is whole.
    Head,
    /// A stream that ends with the connection.
    Stream,
    All,
}

/// The units in which a stream is passed on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Units {
    Bytes,
    /// Whole [frames](super::frames), so that the agent can add a frame wherever the stream breaks off.
    Frames,
}

pub(super) struct Exchange<'a> {
    input: &'a mut BufReader<OwnedReadHalf>,
    output: &'a mut OwnedWriteHalf,
    head: Head,
    /// The body, if the agent has read it.
    body: Vec<u8>,
    /// The body that has not been read.
    unread: Framing,
    may_go_on: bool,
    sent: Sent,
}

impl<'a> Exchange<'a> {
    /// Reads the head of a request. `may_go_on`: the connection may stay open afterwards.
    pub(super) async fn begin(
        input: &'a mut BufReader<OwnedReadHalf>,
        output: &'a mut OwnedWriteHalf,
        may_go_on: bool,
    ) -> Result<Self, Error> {
        let head = Head::read(input).await?;
        let (unread, may_go_on) =
            (head.headers.framing()?.unwrap_or(Framing::EMPTY), may_go_on && head.keeps_connection());
        Ok(Self { input, output, head, body: Vec::new(), unread, may_go_on, sent: Sent::Nothing })
    }

    pub(super) const fn head(&self) -> &Head {
        &self.head
    }

    pub(super) const fn sent(&self) -> Sent {
        self.sent
    }

    /// Whether the next byte of the client begins a request.
    pub(super) fn is_reusable(&self) -> bool {
        self.may_go_on && self.sent == Sent::All
    }

    pub(super) async fn read_body(&mut self) -> Result<&[u8], Error> {
        if self.unread != Framing::EMPTY {
            let body = self.head.read_body(self.input, BODY_BYTES_MAX).await?;
            self.unread = Framing::EMPTY;
            self.replace_body(body);
        }
        Ok(&self.body)
    }

    /// Replaces the body that has been read.
    pub(super) fn replace_body(&mut self, body: Vec<u8>) {
        self.head.set_body_length(body.len());
        self.body = body;
    }

    /// What has been read of the request, for another server.
    pub(super) fn request_bytes(&self) -> Vec<u8> {
        let mut head = self.head.clone();
        head.headers.set("Connection", if head.headers.get("upgrade").is_some() { "Upgrade" } else { "close" });
        [head.text().as_bytes(), &self.body].concat()
    }

    /// Returns when the client has ended its input.
    pub(super) async fn input_ended(&mut self) {
        if matches!(self.input.fill_buf().await, Ok([_, ..])) {
            std::future::pending::<()>().await;
        }
    }

    pub(super) async fn answer_with(&mut self, status: &str, mut headers: Headers, body: &str) -> io::Result<()> {
        self.may_go_on &= self.unread == Framing::EMPTY;
        headers.remove("transfer-encoding");
        headers.set("Content-Length", &body.len().to_string());
        tell_reuse(&mut headers, self.may_go_on);
        let text = headers.after(&format!("HTTP/1.1 {status}")) + if self.head.method == "HEAD" { "" } else { body };
        self.output.write_all(text.as_bytes()).await?;
        self.sent = Sent::All;
        Ok(())
    }

    pub(super) async fn answer(&mut self, status: u16, body: &Value) -> io::Result<()> {
        let (mut headers, body) = (Headers::default(), if body.is_null() { String::new() } else { body.to_string() });
        headers.set("Content-Type", "application/json");
        self.answer_with(&format!("{status} -"), headers, &body).await
    }

    pub(super) async fn refuse(&mut self, Refusal { status, message }: Refusal) -> io::Result<()> {
        self.answer(status, &json!({ "message": message })).await
    }

    /// The connection, for an answer with which it ends.
    pub(super) fn take_over(&mut self) -> impl AsyncRead + AsyncWrite + Unpin {
        self.sent = Sent::Stream;
        join(&mut *self.input, &mut *self.output)
    }

    /// Gives a server the rest of the request after [`Exchange::request_bytes`], and the client its answer.
    pub(super) async fn relay(
        &mut self,
        from_server: &mut (impl AsyncBufRead + Unpin),
        to_server: &mut (impl AsyncWrite + Unpin),
        units: Units,
    ) -> Result<(), Error> {
        let Self { input, output, head, unread, may_go_on, sent, .. } = self;
        let (is_read, taken_over) = (AtomicBool::new(*unread == Framing::EMPTY), Notify::new());
        let request = async {
            if unread.copy(input, to_server).await.is_ok() {
                is_read.store(true, Ordering::Relaxed);
                if matches!(input.fill_buf().await, Ok([_, ..])) {
                    taken_over.notified().await;
                    // A program may end without reading its input.
                    let _ = copy_buf(input, to_server).await;
                }
            }
            let _ = to_server.shutdown().await;
            hung_up(input.get_ref().as_ref()).await
        };
        let answer = async {
            let AnswerHead { status, first_line, mut headers } = read_final_head(from_server, output).await?;
            let framing = match status {
                101 => None,
                204 | 304 => Some(Framing::EMPTY),
                _ if head.method == "HEAD" => Some(Framing::EMPTY),
                _ => headers.framing()?,
            };
            let Some(framing) = framing else {
                *sent = Sent::Stream;
                output.write_all(headers.after(&first_line).as_bytes()).await?;
                // Older clients attach with a POST without an upgrade. An answer in HTTP/1.0 has no length either, and takes no input.
                if status == 101 || head.method == "POST" {
                    taken_over.notify_one();
                }
                return Ok(copy_stream(from_server, output, if status < 300 { units } else { Units::Bytes }).await?);
            };
            (*sent, *may_go_on) = (Sent::Head, *may_go_on && is_read.load(Ordering::Relaxed));
            tell_reuse(&mut headers, *may_go_on);
            output.write_all(headers.after(&first_line).as_bytes()).await?;
            framing.copy(from_server, output).await?;
            *sent = Sent::All;
            Ok(())
        };
        tokio::select! {
            error = request => Err(error.into()),
            passed = answer => passed,
        }
    }
}

fn tell_reuse(headers: &mut Headers, may_go_on: bool) {
    if may_go_on { headers.remove("connection") } else { headers.set("Connection", "close") }
}

/// Passes on `100 Continue`, for which a client may wait with its body.
async fn read_final_head(from: &mut (impl AsyncBufRead + Unpin), to: &mut OwnedWriteHalf) -> Result<AnswerHead, Error> {
    loop {
        let head = read_answer(from).await?;
        if head.status == 101 || head.status >= 200 {
            return Ok(head);
        }
        to.write_all(head.headers.after(&head.first_line).as_bytes()).await?;
    }
}

async fn copy_stream(from: &mut (impl AsyncBufRead + Unpin), to: &mut OwnedWriteHalf, units: Units) -> io::Result<()> {
    if units == Units::Bytes {
        return copy_buf(from, to).await.map(drop);
    }
    while let Some((kind, output)) = read_frame(from, FRAME_BYTES_MAX).await.map_err(io::Error::other)? {
        to.write_all(&frame(kind, &output)).await?;
    }
    Ok(())
}

/// Returns when a client is gone. The end of its input does not tell: it may still wait for output.
async fn hung_up(client: &UnixStream) -> io::Error {
    loop {
        sleep(HANG_UP_INTERVAL).await;
        if let Some(error) = client.try_write(&[]).err().filter(|error| error.kind() != io::ErrorKind::WouldBlock) {
            return error;
        }
    }
}
