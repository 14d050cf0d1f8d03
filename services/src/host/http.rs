//! Heads and bodies of HTTP/1, parsed by `httparse`. The agent passes connections on byte by byte, so it uses no library that owns them.

use std::fmt::Write as _;
use std::io;

use httparse::Status;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _};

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

    /// A whole head with this first line.
    pub(crate) fn after(&self, first_line: &str) -> String {
        let mut text = format!("{first_line}\r\n");
        self.0.iter().for_each(|(name, value)| _ = write!(text, "{name}: {value}\r\n"));
        text + "\r\n"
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

/// Reads the head of an answer: its status and its headers.
///
/// # Errors
/// See [`Error`].
pub(crate) async fn read_answer(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<(u16, Headers), Error> {
    let (text, mut headers) = (read_lines(stream).await?, vec![httparse::EMPTY_HEADER; HEADERS_MAX]);
    let mut answer = httparse::Response::new(&mut headers);
    match (answer.parse(&text)?, answer.code) {
        (Status::Complete(_), Some(status)) => Ok((status, Headers::new(answer.headers))),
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
        if !self.headers.get("transfer-encoding").is_some_and(|coding| coding.to_ascii_lowercase().contains("chunked"))
        {
            let length = self.headers.get("content-length").map_or(Ok(0), str::parse);
            let length = length.map_err(|_| Error::Invalid("invalid Content-Length".to_owned()))?;
            return append(stream, &mut body, length, bytes_max).await.map(|()| body);
        }
        loop {
            let mut line = Vec::new();
            stream.take(CHUNK_HEAD_BYTES_MAX).read_until(b'\n', &mut line).await?;
            let Ok(Status::Complete((_, length))) = httparse::parse_chunk_size(&line) else {
                return Err(Error::Invalid("invalid size of a chunk".to_owned()));
            };
            append(stream, &mut body, length, bytes_max).await?;
            // The end of the chunk's line, or the trailers after the last chunk.
            let rest = read_lines(stream).await?;
            if length == 0 {
                return Ok(body);
            }
            if rest != b"\r\n" {
                return Err(Error::Invalid("a chunk is longer than its size".to_owned()));
            }
        }
    }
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
    let read = stream.take(length).read_to_end(body).await?;
    if (read as u64) < length { Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()) } else { Ok(()) }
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
            if let Ok((head, ..)) = read(&bytes).await {
                assert_eq!(Head::read(&mut head.text().as_bytes()).await.unwrap(), head);
                accepted += 1;
            }
        }
        assert!((100..2_900).contains(&accepted), "{accepted}");
    }
}
