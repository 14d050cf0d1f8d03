//! Client of the local Docker Engine: HTTP over its Unix socket.
//!
//! [`images`] fetches images. [`process`] finds the [`settings`] that the API does not tell. [`activation`] keeps the agent from
//! starting an engine that was stopped.
//!
//! Requests use HTTP/1.0, so each answer ends with its connection, and paths without a version, which every engine accepts.

mod activation;
pub(crate) mod images;
pub(crate) mod process;
pub(crate) mod settings;
mod unix_sockets;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

use self::activation::Activation;
use self::images::Fetched;

/// Largest answer, in bytes.
const ANSWER_BYTES_MAX: u64 = 64 << 20;
/// Longest head of an answer, in bytes.
const HEAD_BYTES_MAX: u64 = 64 * 1024;
/// Time limit of questions.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit of changes. A busy disk can hold up the engine for minutes, and the engine completes a change also if the agent has stopped
/// waiting. Whether the engine still answers is known from questions.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// Time limit of opening the engine's event stream.
const EVENTS_TIMEOUT: Duration = Duration::from_secs(1);
/// The header line of a JSON body.
const JSON: &str = "Content-Type: application/json\r\n";

/// The engine's socket.
#[derive(Debug, Clone)]
pub(crate) struct Docker {
    pub(crate) socket: PathBuf,
    /// The agent's socket for tasks that mount the engine's.
    pub(crate) task_socket: Option<PathBuf>,
    /// Held while the network of the tasks is created.
    pub(crate) network_lock: Arc<Mutex<()>>,
    /// The engine has not listed its containers for a while.
    pub(crate) is_away: watch::Sender<bool>,
    fetched: Fetched,
    activation: Arc<std::sync::Mutex<Activation>>,
}

impl Docker {
    pub(crate) fn new(socket: PathBuf) -> Self {
        let is_away = watch::Sender::new(false);
        Self {
            socket,
            task_socket: None,
            network_lock: Arc::default(),
            is_away,
            fetched: Fetched::default(),
            activation: Arc::default(),
        }
    }

    /// Connects to the engine.
    ///
    /// # Errors
    /// It does not run.
    pub(crate) async fn connect(&self) -> io::Result<UnixStream> {
        if self.activation.lock().unwrap_or_else(PoisonError::into_inner).is_stopped(&self.socket) {
            return Err(io::Error::new(io::ErrorKind::ConnectionRefused, "it was stopped"));
        }
        UnixStream::connect(&self.socket).await
    }
}

/// An answer of the engine.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) body: Vec<u8>,
}

impl Answer {
    /// The body of a successful answer.
    ///
    /// # Errors
    /// The engine's message.
    pub(crate) fn json(self) -> Result<Value> {
        if self.status >= 400 {
            let parsed: Option<Value> = serde_json::from_slice(&self.body).ok();
            let message = parsed.as_ref().and_then(|body| body.get("message")?.as_str());
            bail!("{}", message.map_or_else(|| format!("Docker answers {}", self.status), str::to_owned));
        }
        if self.body.iter().all(u8::is_ascii_whitespace) {
            return Ok(Value::Null);
        }
        serde_json::from_slice(&self.body).context("invalid answer of Docker")
    }
}

impl Docker {
    /// Sends a request. Its answer follows.
    ///
    /// # Errors
    /// The engine does not answer.
    pub(crate) async fn open(
        &self,
        method: &str,
        path: &str,
        headers: &str,
        body: &[u8],
    ) -> Result<BufReader<UnixStream>> {
        let refused = || format!("the Docker Engine does not answer on {}", self.socket.display());
        let mut stream = self.connect().await.with_context(refused)?;
        let head =
            format!("{method} {path} HTTP/1.0\r\nHost: docker\r\n{headers}Content-Length: {}\r\n\r\n", body.len());
        stream.write_all(&[head.as_bytes(), body].concat()).await.with_context(refused)?;
        Ok(BufReader::new(stream))
    }

    async fn send_within(
        &self,
        limit: Duration,
        method: &str,
        path: &str,
        headers: &str,
        body: &[u8],
    ) -> Result<Answer> {
        let answered = timeout(limit, async {
            let mut stream = self.open(method, path, headers, body).await?;
            let status = read_status(&mut stream).await?;
            let mut body = Vec::new();
            stream.take(ANSWER_BYTES_MAX).read_to_end(&mut body).await?;
            Ok(Answer { status, body })
        });
        answered.await.with_context(|| format!("Docker has not answered within {} s", limit.as_secs()))?
    }

    /// Sends a request.
    ///
    /// # Errors
    /// The engine does not answer. Its refusals are answers.
    pub(crate) async fn send(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Answer> {
        let body = body.map(Value::to_string).unwrap_or_default();
        let limit = if method == "GET" { TIMEOUT } else { CHANGE_TIMEOUT };
        self.send_within(limit, method, path, JSON, body.as_bytes()).await
    }

    /// # Errors
    /// The engine does not answer, or refuses.
    pub(crate) async fn get(&self, path: &str) -> Result<Value> {
        self.send("GET", path, None).await?.json()
    }

    /// # Errors
    /// As [`Docker::get`].
    pub(crate) async fn post(&self, path: &str, body: &Value) -> Result<Value> {
        self.send("POST", path, Some(body)).await?.json()
    }

    /// Writes the files of a tar archive into a container.
    ///
    /// # Errors
    /// As [`Docker::get`].
    pub(crate) async fn copy_files(&self, container: &str, archive: &[u8]) -> Result<()> {
        let (path, headers) =
            (format!("/containers/{container}/archive?path=/"), "Content-Type: application/x-tar\r\n");
        self.send_within(CHANGE_TIMEOUT, "PUT", &path, headers, archive).await?.json().map(drop)
    }

    /// Removes a container, whatever its state is, with its anonymous volumes.
    ///
    /// # Errors
    /// As [`Docker::get`].
    pub(crate) async fn remove(&self, container: &str) -> Result<()> {
        let answer = self.send("DELETE", &format!("/containers/{container}?force=1&v=1"), None).await?;
        // 404: it is gone.
        if answer.status == 404 { Ok(()) } else { answer.json().map(drop) }
    }

    /// Whether a container has ended while the engine ran. The engine remembers its last 256 events, until it ends.
    ///
    /// # Errors
    /// As [`Docker::get`].
    pub(crate) async fn has_seen_end(&self, container: &str) -> Result<bool> {
        let filters = escape(&format!(r#"{{"container":["{container}"],"event":["die"]}}"#));
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        let path = format!("/events?since=0&until={}.{:09}&filters={filters}", now.as_secs(), now.subsec_nanos());
        let answer = self.send("GET", &path, None).await?;
        if answer.status >= 400 {
            return answer.json().map(|_| false);
        }
        Ok(!answer.body.iter().all(u8::is_ascii_whitespace))
    }

    /// Stops a container. It is killed after its own time limit. Returns whether it had ended before.
    ///
    /// # Errors
    /// As [`Docker::get`].
    pub(crate) async fn stop(&self, container: &str) -> Result<bool> {
        let answer =
            self.send_within(CHANGE_TIMEOUT, "POST", &format!("/containers/{container}/stop"), "", &[]).await?;
        // 304: it does not run. 404: it is gone.
        if matches!(answer.status, 304 | 404) { Ok(true) } else { answer.json().map(|_| false) }
    }

    /// The engine's events that match these filters, a line each.
    ///
    /// # Errors
    /// The engine does not answer.
    pub(crate) async fn events(&self, filters: &str) -> Result<Lines<BufReader<UnixStream>>> {
        let opened = timeout(EVENTS_TIMEOUT, async {
            let mut stream = self.open("GET", &format!("/events?filters={}", escape(filters)), "", &[]).await?;
            read_status(&mut stream).await?;
            Ok(stream.lines())
        });
        opened.await.context("Docker sends no events")?
    }
}

/// Reads the head of an answer. Returns its status.
///
/// # Errors
/// The connection breaks, or the answer is invalid.
pub(crate) async fn read_status(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<u16> {
    let mut stream = stream.take(HEAD_BYTES_MAX);
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    let status = line.split(' ').nth(1).and_then(|status| status.parse().ok()).context("invalid answer of Docker")?;
    while line != "\r\n" {
        line.clear();
        if stream.read_line(&mut line).await? == 0 {
            break;
        }
    }
    Ok(status)
}

/// Escapes text for a URL.
pub(crate) fn escape(text: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    text.bytes()
        .map(|byte| if is_plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") })
        .collect()
}
