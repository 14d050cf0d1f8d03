//! Heads and bodies of HTTP/1, parsed by `httparse`. The agent passes connections on byte by byte, so it uses no library that owns them.

use std::fmt::Write as _;
use std::io;

use httparse::Status;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy_buf};

/// Longest head, in bytes, as in Docker. Some clients send the data of a secret in the query, too.
const HEAD_BYTES_MAX: u64 = 1 << 20;
/// Headers of one head, at most.
const HEADERS_MAX: usize = 256;
/// Longest line before a chunk of a body, in bytes.
const CHUNK_HEAD_BYTES_MAX: u64 = 4_096;

/// Why a message was not read.
#[derive(Debug)]
pub(crate) enum Error {
    /// The connection has failed or ended.
    Io(io::Error),
    HeadTooLong,
    BodyTooLong,
    Invalid(String),
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl From<httparse::Error> for Error {
    fn from(error: httparse::Error) -> Self {
        if error == httparse::Error::TooManyHeaders { Self::HeadTooLong } else { Self::Invalid(error.to_string()) }
    }
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Io(error) => error.fmt(f),
            Self::HeadTooLong => f.write_str("the path and the headers of the request are too long"),
            Self::BodyTooLong => f.write_str("the request is too long"),
            Self::Invalid(reason) => write!(f, "the message is no HTTP/1: {reason}"),
        }
    }
}

impl std::error::Error for Error {}

/// Names and values, in their order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Headers(Vec<(String, String)>);

impl Headers {
    fn new(parsed: &[httparse::Header<'_>]) -> Self {
        Self(
            parsed
                .iter()
                .map(|header| (header.name.to_owned(), String::from_utf8_lossy(header.value).into_owned()))
                .collect(),
        )
    }

    /// The first value with this name, in any case.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(own, _)| own.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.0.retain(|(own, _)| !own.eq_ignore_ascii_case(name));
    }

    pub(crate) fn set(&mut self, name: &str, value: &str) {
        self.remove(name);
        self.0.push((name.to_owned(), value.to_owned()));
    }

    /// Where the body ends. None: a request has no body, and that of an answer ends with its connection.
    ///
    /// # Errors
    /// The length is no number.
    pub(crate) fn framing(&self) -> Result<Option<Framing>, Error> {
        if self.has_word("transfer-encoding", "chunked") {
            return Ok(Some(Framing::Chunks));
        }
        let length = self.get("content-length").map(str::parse).transpose();
        Ok(length.map_err(|_| Error::Invalid("invalid Content-Length".to_owned()))?.map(Framing::Length))
    }

    fn has_word(&self, name: &str, word: &str) -> bool {
        self.get(name).is_some_and(|words| words.split(',').any(|own| own.trim().eq_ignore_ascii_case(word)))
    }

    /// A whole head with this first line.
    pub(crate) fn after(&self, first_line: &str) -> String {
        let mut text = format!("{first_line}\r\n");
        self.0.iter().for_each(|(name, value)| _ = write!(text, "{name}: {value}\r\n"));
        text + "\r\n"
    }
}

/// Where a body ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Framing {
    Length(u64),
    Chunks,
}

impl Framing {
    pub(crate) const EMPTY: Self = Self::Length(0);

    /// Passes a body on as it is, while it arrives, and reads nothing after it.
    ///
    /// # Errors
    /// See [`Error`].
    pub(crate) async fn copy(
        self,
        from: &mut (impl AsyncBufRead + Unpin),
        to: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), Error> {
        if let Self::Length(length) = self {
            return copy_exactly(from, to, length).await;
        }
        loop {
            let (line, length) = read_chunk_head(from).await?;
            to.write_all(&line).await?;
            copy_exactly(from, to, length).await?;
            to.write_all(&read_chunk_end(from, length).await?).await?;
            if length == 0 {
                return Ok(());
            }
        }
    }
}

/// The head of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) method: String,
    /// Path and query.
    pub(crate) target: String,
    /// The number after `HTTP/1.`
    version: u8,
    pub(crate) headers: Headers,
}

/// Reads lines up to an empty one, and nothing after it.
async fn read_lines(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<Vec<u8>, Error> {
    let (mut stream, mut text) = (stream.take(HEAD_BYTES_MAX), Vec::new());
    loop {
        let start = text.len();
        stream.read_until(b'\n', &mut text).await?;
        match text.get(start..).unwrap_or_default() {
            b"\r\n" | b"\n" => return Ok(text),
            [.., b'\n'] => {}
            _ if stream.limit() == 0 => return Err(Error::HeadTooLong),
            _ => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
        }
    }
}

/// The head of an answer.
#[derive(Debug)]
pub(crate) struct AnswerHead {
    pub(crate) status: u16,
    pub(crate) first_line: String,
    pub(crate) headers: Headers,
}

/// Reads the head of an answer.
///
/// # Errors
/// See [`Error`].
pub(crate) async fn read_answer(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<AnswerHead, Error> {
    let (text, mut headers) = (read_lines(stream).await?, vec![httparse::EMPTY_HEADER; HEADERS_MAX]);
    let mut answer = httparse::Response::new(&mut headers);
    match (answer.parse(&text)?, answer.code) {
        (Status::Complete(_), Some(status)) => {
            let first_line =
                format!("HTTP/1.{} {status} {}", answer.version.unwrap_or(1), answer.reason.unwrap_or_default());
            Ok(AnswerHead { status, first_line, headers: Headers::new(answer.headers) })
        }
        _ => Err(httparse::Error::Status.into()),
    }
}

impl Head {
    /// # Errors
    /// See [`Error`].
    pub(crate) async fn read(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<Self, Error> {
        let (text, mut headers) = (read_lines(stream).await?, vec![httparse::EMPTY_HEADER; HEADERS_MAX]);
        let mut request = httparse::Request::new(&mut headers);
        match (request.parse(&text)?, request.method, request.path, request.version) {
            (Status::Complete(_), Some(method), Some(target), Some(version)) => Ok(Self {
                method: method.to_owned(),
                target: target.to_owned(),
                version,
                headers: Headers::new(request.headers),
            }),
            _ => Err(httparse::Error::Token.into()),
        }
    }

    pub(crate) fn text(&self) -> String {
        self.headers.after(&format!("{} {} HTTP/1.{}", self.method, self.target, self.version))
    }

    /// Whether the client may send another request on its connection.
    pub(crate) fn keeps_connection(&self) -> bool {
        self.version > 0 && !self.headers.has_word("connection", "close")
    }

    /// The body follows in one piece.
    pub(crate) fn set_body_length(&mut self, bytes: usize) {
        self.headers.remove("transfer-encoding");
        self.headers.set("Content-Length", &bytes.to_string());
    }

    /// Reads the body, also one in chunks.
    ///
    /// # Errors
    /// See [`Error`].
    pub(crate) async fn read_body(
        &self,
        stream: &mut (impl AsyncBufRead + Unpin),
        bytes_max: u64,
    ) -> Result<Vec<u8>, Error> {
        let mut body = Vec::new();
        if let Framing::Length(length) = self.headers.framing()?.unwrap_or(Framing::EMPTY) {
            return append(stream, &mut body, length, bytes_max).await.map(|()| body);
        }
        loop {
            let (_, length) = read_chunk_head(stream).await?;
            append(stream, &mut body, length, bytes_max).await?;
            read_chunk_end(stream, length).await?;
            if length == 0 {
                return Ok(body);
            }
        }
    }
}

/// The line before a chunk, and the length that it tells.
async fn read_chunk_head(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<(Vec<u8>, u64), Error> {
    let mut line = Vec::new();
    stream.take(CHUNK_HEAD_BYTES_MAX).read_until(b'\n', &mut line).await?;
    let Ok(Status::Complete((_, length))) = httparse::parse_chunk_size(&line) else {
        return Err(Error::Invalid("invalid size of a chunk".to_owned()));
    };
    Ok((line, length))
}

/// The end of a chunk's line, or the trailers after the last chunk.
async fn read_chunk_end(stream: &mut (impl AsyncBufRead + Unpin), length: u64) -> Result<Vec<u8>, Error> {
    let end = read_lines(stream).await?;
    if length > 0 && end != b"\r\n" {
        return Err(Error::Invalid("a chunk is longer than its size".to_owned()));
    }
    Ok(end)
}

/// Adds so many bytes to a body.
async fn append(
    stream: &mut (impl AsyncBufRead + Unpin),
    body: &mut Vec<u8>,
    length: u64,
    bytes_max: u64,
) -> Result<(), Error> {
    if length.saturating_add(body.len() as u64) > bytes_max {
        return Err(Error::BodyTooLong);
    }
    copy_exactly(stream, body, length).await
}

async fn copy_exactly(
    from: &mut (impl AsyncBufRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    length: u64,
) -> Result<(), Error> {
    if copy_buf(&mut from.take(length), to).await? < length {
        Err(io::Error::from(io::ErrorKind::UnexpectedEof).into())
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

    use super::*;
    use crate::random::numbers;

    const CHUNKED: &str = "POST /a?b HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n2;name=value\r\nab\r\n1\r\nc\r\n0\r\nSum: 1\r\n\r\nrest";

    /// The head, the body, and what is left.
    async fn read(mut bytes: &[u8]) -> Result<(Head, Vec<u8>, &[u8]), Error> {
        let head = Head::read(&mut bytes).await?;
        let body = head.read_body(&mut bytes, 4).await?;
        Ok((head, body, bytes))
    }

    #[tokio::test]
    async fn body_is_read_by_its_length_or_in_chunks_and_nothing_after_it() {
        for text in [CHUNKED, "POST /a?b HTTP/1.0\ncontent-length: 3\n\nabcrest"] {
            let (head, body, rest) = read(text.as_bytes()).await.unwrap();
            assert_eq!((head.target.as_str(), &body[..], rest), ("/a?b", &b"abc"[..], &b"rest"[..]), "{text}");
        }
    }

    #[tokio::test]
    async fn invalid_or_long_request_is_refused_with_its_reason() {
        for (text, reason) in [
            ("GET / HTTP/1.1\r\nContent-Length: 5\r\n\r\n", "the request is too long"),
            (&CHUNKED.replace("1\r\nc", "3\r\nccc"), "the request is too long"),
            (&CHUNKED.replace("1\r\nc", "1\r\ncc\r\n"), "longer than its size"),
            ("GET / HTTP/1.1\r\nContent-Length: -1\r\n\r\n", "invalid Content-Length"),
            ("GET / HTTP/1.1\r\nA\rB: c\r\n\r\n", "invalid header name"),
            (&format!("GET /{} HTTP/1.1\r\n\r\n", "a".repeat(1 << 20)), "headers of the request are too long"),
        ] {
            let error = read(text.as_bytes()).await.unwrap_err().to_string();
            assert!(error.contains(reason), "{reason}: {error}");
        }
    }

    #[tokio::test]
    async fn damaged_request_is_refused_or_passed_on_as_it_was_read() {
        let (mut below, mut accepted) = (numbers(3), 0);
        for _ in 0..3_000 {
            let mut bytes = CHUNKED.as_bytes().to_vec();
            let at = below(u32::try_from(bytes.len()).unwrap()) as usize;
            bytes[at] = b"\r\n :;0fz\0"[below(9) as usize];
            if let Ok((head, body, rest)) = read(&bytes).await {
                let (mut from, mut copied) = (bytes.as_slice(), head.text().into_bytes());
                let framing = Head::read(&mut from).await.unwrap().headers.framing().unwrap();
                framing.unwrap_or(Framing::EMPTY).copy(&mut from, &mut copied).await.unwrap();
                assert_eq!((read(&copied).await.unwrap().1, from), (body, rest));
                assert_eq!(Head::read(&mut head.text().as_bytes()).await.unwrap(), head);
                accepted += 1;
            }
        }
        assert!((100..2_900).contains(&accepted), "{accepted}");
    }
}
