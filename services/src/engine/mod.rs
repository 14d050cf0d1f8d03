//! The local Docker Engine: HTTP over its Unix socket. Its JSON ends here, but for what the Docker API passes on.
//!
//! | module | part |
//! |---|---|
//! | [`api`] | what the runner needs of an engine: a trait, so that a simulation can stand in |
//! | [`containers`] | the answers, typed |
//! | [`request`], [`name_servers`] | the request for the container of a task |
//! | [`images`], [`logins`], [`network`] | fetching images, and the logins for that; the one network of all containers |
//! | [`guard`] | whether that network needs the agent's protection |
//! | [`volumes`], [`exports`] | the named volumes, with what the disk says about them; which of them other machines reach |
//! | [`mounts`], [`block_devices`], [`roots`] | the mounts and the disks of this machine; the folder and the disk behind a volume |
//! | [`folders`] | what is at the paths of the host that tasks write |
//! | [`bare`] | containers without mounts, which tell the links of an image |
//! | [`pins`] | what keeps a volume from a prune |
//! | [`versions`] | the versions of the API that the engine takes |
//! | [`watcher`] | the one reader of the engine's events |
//! | [`process`], [`settings`] | the settings that the API does not tell |
//! | [`processes`] | the processes of a container, while the engine does not answer |
//! | [`activation`], [`unix_sockets`] | keeps the agent from starting an engine that was stopped |
//!
//! Requests use HTTP/1.0, so each answer ends with its connection, and paths without a version, which every engine accepts.

mod activation;
pub(crate) mod api;
pub(crate) mod bare;
pub(crate) mod block_devices;
pub(crate) mod containers;
mod exports;
mod folders;
pub(crate) mod guard;
pub(crate) mod images;
pub(crate) mod logins;
pub(crate) mod mounts;
pub(crate) mod name_servers;
pub(crate) mod namespace;
pub(crate) mod network;
pub(crate) mod pins;
pub(crate) mod process;
mod processes;
pub(crate) mod request;
pub(crate) mod roots;
pub(crate) mod settings;
pub(crate) mod unix_sockets;
pub(crate) mod versions;
pub(crate) mod volumes;
pub(crate) mod watcher;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::{AsyncBufRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::sync::Mutex;
use tokio::time::timeout;

use self::activation::Activation;
use self::guard::Guard;
use self::images::Fetched;
use self::watcher::Happened;
use crate::host::http::read_answer;
use crate::model::json::without_nulls;

/// Largest answer, in bytes.
const ANSWER_BYTES_MAX: u64 = 64 << 20;
/// Time limit of questions.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit of changes. A busy disk can hold up the engine for minutes, and the engine completes a change also if the agent has stopped
/// waiting. Whether the engine still answers is known from questions.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The header line of a JSON body.
const JSON: &str = "Content-Type: application/json\r\n";

/// The context of an error: the engine has taken a request, and has not answered within this time.
#[derive(Debug)]
pub(crate) struct Unanswered(pub(crate) Duration);

impl std::fmt::Display for Unanswered {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Docker has not answered within {} s", self.0.as_secs())
    }
}

/// The engine's socket.
#[derive(Debug, Clone)]
pub(crate) struct Docker {
    pub(crate) socket: PathBuf,
    /// The agent's socket for tasks that mount the engine's.
    pub(crate) task_socket: Option<PathBuf>,
    /// Held while the network of the tasks is created.
    network_lock: Arc<Mutex<()>>,
    pub(crate) guard: Arc<Guard>,
    happened: Arc<Happened>,
    fetched: Fetched,
    registries: logins::Registries,
    bare: bare::InUse,
    /// The folder of the volumes at the last list.
    last_folder: Arc<Mutex<Option<PathBuf>>>,
    activation: Arc<std::sync::Mutex<Activation>>,
}

impl Docker {
    pub(crate) fn new(socket: PathBuf) -> Self {
        Self {
            socket,
            task_socket: None,
            network_lock: Arc::default(),
            guard: Arc::default(),
            happened: Arc::default(),
            fetched: Fetched::default(),
            registries: logins::Registries::default(),
            bare: bare::InUse::default(),
            last_folder: Arc::default(),
            activation: Arc::default(),
        }
    }

    /// Connects to the engine.
    ///
    /// # Errors
    /// The engine does not run.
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
        answered.await.context(Unanswered(limit))?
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

    /// The same, typed.
    ///
    /// # Errors
    /// As [`Docker::get`].
    async fn read<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        typed(&self.get(path).await?)
    }

    /// # Errors
    /// As [`Docker::get`].
    pub(crate) async fn post(&self, path: &str, body: &Value) -> Result<Value> {
        self.send("POST", path, Some(body)).await?.json()
    }
}

/// Reads the head of an answer. Returns its status.
///
/// # Errors
/// The connection breaks, or the answer is invalid.
pub(crate) async fn read_status(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<u16> {
    Ok(read_answer(stream).await.context("invalid answer of Docker")?.status)
}

/// An answer as a type whose fields have defaults: the engine says `null` for empty lists.
fn typed<T: DeserializeOwned>(answer: &Value) -> Result<T> {
    serde_json::from_value(without_nulls(answer)).context("invalid answer of Docker")
}

/// Escapes text for a URL.
pub(crate) fn escape(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}
