//! The web page of `gossipctl ui` and `gossipd dev`: plain files, and a proxy to the local API.
//!
//! `page.html` loads `page.css` and the module `page.js`, whose header lists the other modules.
//!
//! Any web page that the user visits can send requests to a loopback address. So every request needs
//! - the token from the printed address, in the query of the page, in the paths of its files, and as `Authorization: Bearer` elsewhere;
//! - this address or loopback in the `Host` header: a foreign name that resolves to this address (DNS rebinding) is refused.
//!
//! The proxy forwards only the requests that the page makes ([`is_allowed`], [`is_change_of_page`]). The daemon applies its own rules
//! to them, as to any request of the user who runs the program. If the browser hangs up, so does the proxy, which cancels a waiting drain.
//!
//! To see a change of the page, run `tests/browser/night.test.js`, which leaves screenshots.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Either, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderValue};
use hyper::{Method, Request, Response, StatusCode, client};
use hyper_util::rt::TokioIo;
use serde::Serialize;
use tokio::net::{TcpListener, UnixStream};
use tokio::sync::{mpsc, oneshot};

const PAGE: &str = include_str!("page.html");
/// The files of this folder, each with its name.
macro_rules! files {
    ($($name:literal),+ $(,)?) => { &[$(($name, include_str!($name))),+] };
}
/// What [`PAGE`] loads.
const FILES: &[(&str, &str)] = files![
    "actions.js",
    "address.js",
    "api.js",
    "changes.js",
    "dom.js",
    "endpoints.js",
    "events.js",
    "folding.js",
    "frames.js",
    "log.js",
    "model.js",
    "networks.js",
    "nodes.js",
    "outages.js",
    "page.js",
    "parts.js",
    "polls.js",
    "services.js",
    "stream.js",
    "strip.js",
    "timeline.js",
    "troubles.js",
    "words.js",
    "page.css"
];
/// Longest body of a request of the page, in bytes.
const BODY_BYTES_MAX: usize = 4_096;
/// Connections at the same time, at most. A browser opens six, for all its tabs.
const CONNECTIONS_MAX: usize = 64;
/// Names the node of `gossipd dev` that has to answer. Without it, a page would mix the views and histories of several nodes.
const NODE_HEADER: &str = "gossipd-node";
const MAINTENANCE_PATH: &str = "/v1/maintenance";

type Body = Either<Full<Bytes>, Incoming>;

/// What the buttons of `gossipd dev` do to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeAction {
    /// `kill -9`.
    Kill,
    /// SIGSTOP: the process hangs.
    Pause,
    /// SIGCONT.
    Resume,
    /// Starts a killed node again.
    Start,
}

impl NodeAction {
    fn parse(word: &str) -> Option<Self> {
        match word {
            "kill" => Some(Self::Kill),
            "pause" => Some(Self::Pause),
            "resume" => Some(Self::Resume),
            "start" => Some(Self::Start),
            _ => None,
        }
    }
}

/// What `gossipd dev` knows of the process of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProcessState {
    /// It runs.
    Running,
    /// It hangs, as its page has asked for.
    Paused,
    /// It has ended.
    Ended,
}

/// What the page asks of `gossipd dev`.
#[derive(Debug)]
pub enum DevRequest {
    /// A click on a button: the node's name, the action, and whether it was carried out.
    Act(String, NodeAction, oneshot::Sender<Result<(), String>>),
    /// All nodes, by name. The page offers their buttons also while no daemon answers.
    List(oneshot::Sender<BTreeMap<String, ProcessState>>),
    /// The socket of the node with this name. `None`: the node has ended, or hangs.
    Socket(String, oneshot::Sender<Option<PathBuf>>),
}

/// The server of the page.
pub struct Ui {
    listener: TcpListener,
    addr: SocketAddr,
    token: String,
    /// The socket of a daemon that answers, for requests that name no node.
    socket: Box<dyn Fn() -> PathBuf + Send + Sync>,
    /// Leads to `gossipd dev`.
    dev: Option<mpsc::Sender<DevRequest>>,
}

impl Ui {
    /// Binds the address, and makes a token.
    ///
    /// # Errors
    /// The system's error.
    pub async fn bind(
        addr: SocketAddr,
        socket: impl Fn() -> PathBuf + Send + Sync + 'static,
        dev: Option<mpsc::Sender<DevRequest>>,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind(addr).await?;
        let mut random = [0; 16];
        std::fs::File::open("/dev/urandom")?.read_exact(&mut random)?;
        let token = hex::encode(random);
        Ok(Self { addr: listener.local_addr()?, listener, token, socket: Box::new(socket), dev })
    }

    /// The address of the page, with the token.
    pub fn url(&self) -> String {
        format!("http://{}/?token={}", self.addr, self.token)
    }

    /// Serves for ever.
    pub async fn serve(self) {
        let ui = Arc::new(self);
        let shared = Arc::clone(&ui);
        let answer = move |request| {
            let ui = Arc::clone(&shared);
            async move { ui.answer(request).await.unwrap_or_else(|refusal| refusal) }
        };
        // With a lower limit, fewer pages can be open.
        let _ = gossipd_core::open_files::raise_limit();
        super::http::serve(&ui.listener, CONNECTIONS_MAX, super::http::FIRST_BYTE_DEADLINE, answer).await;
    }

    async fn answer(&self, request: Request<Incoming>) -> Result<Response<Body>, Response<Body>> {
        let path = request.uri().path().to_owned();
        if !self.is_known_host(request.headers().get(HOST)) {
            return Err(text(StatusCode::FORBIDDEN, "this server is not known by that name"));
        }
        if let Some(file) = self.file(&path) {
            return Ok(file);
        }
        let query = request.uri().query().unwrap_or_default();
        let in_query = query.split('&').find_map(|pair| pair.strip_prefix("token=")).unwrap_or_default();
        let header = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let token = header.and_then(|value| value.strip_prefix("Bearer ")).unwrap_or_default();
        if !self.is_token(if path == "/" { in_query } else { token }) {
            return Err(text(
                StatusCode::FORBIDDEN,
                "the token is missing or wrong: open the address that was printed",
            ));
        }
        if path == "/" {
            return Ok(self.page());
        }
        if let Some(path) = path.strip_prefix("/dev/") {
            return self.ask_dev(request.method(), path).await;
        }
        if !is_allowed(request.method(), &path) {
            return Err(text(StatusCode::NOT_FOUND, "the page does not use this path"));
        }
        let (head, body) = request.into_parts();
        // Also for `GET`, which has none.
        let body = Limited::new(body, BODY_BYTES_MAX).collect().await.map(|body| body.to_bytes());
        let body = body.map_err(|error| text(StatusCode::BAD_REQUEST, &error.to_string()))?;
        if head.method == Method::POST && !is_change_of_page(&path, &body) {
            return Err(text(
                StatusCode::FORBIDDEN,
                "the page only pauses and activates nodes, and drains them in turn",
            ));
        }
        let socket = self.socket_of(head.headers.get(NODE_HEADER)).await;
        let socket = socket.ok_or_else(|| text(StatusCode::GONE, "the node of this page does not run"))?;
        let request = Request::from_parts(head, Full::new(body));
        Self::forward(&socket, request).await.map_err(|error| text(StatusCode::BAD_GATEWAY, in_words(&error)))
    }

    /// The socket for a request with this [`NODE_HEADER`]. `None`: that node does not run.
    async fn socket_of(&self, node: Option<&HeaderValue>) -> Option<PathBuf> {
        let (Some(dev), Some(node)) = (&self.dev, node) else { return Some((self.socket)()) };
        let (reply, socket) = oneshot::channel();
        dev.send(DevRequest::Socket(node.to_str().ok()?.to_owned(), reply)).await.ok()?;
        socket.await.ok()?
    }

    fn is_known_host(&self, host: Option<&HeaderValue>) -> bool {
        let host = host.and_then(|host| host.to_str().ok()).unwrap_or_default();
        host == self.addr.to_string() || is_loopback(host)
    }

    /// Compares in constant time.
    fn is_token(&self, given: &str) -> bool {
        let differences = given.bytes().zip(self.token.bytes()).fold(0, |all, (a, b)| all | (a ^ b));
        given.len() == self.token.len() && differences == 0
    }

    /// `/TOKEN/NAME`. A module cannot add a header to its imports, but their relative paths keep the token.
    fn file(&self, path: &str) -> Option<Response<Body>> {
        let (token, wanted) = path.strip_prefix('/')?.split_once('/')?;
        let (name, content) = FILES.iter().find(|(name, _)| *name == wanted)?;
        if !self.is_token(token) {
            return None;
        }
        let kind = if name.ends_with(".css") { "text/css; charset=utf-8" } else { "text/javascript; charset=utf-8" };
        let mut response = text(StatusCode::OK, content);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        Some(response)
    }

    fn page(&self) -> Response<Body> {
        let page = PAGE.replace("{{TOKEN}}", &self.token);
        let page = page.replace("{{DEV}}", if self.dev.is_some() { "true" } else { "false" });
        let mut response = text(StatusCode::OK, &page);
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
        let policy =
            "default-src 'none'; style-src 'self'; script-src 'self'; connect-src 'self'; frame-ancestors 'none'";
        headers.insert("content-security-policy", HeaderValue::from_static(policy));
        headers.insert("referrer-policy", HeaderValue::from_static("no-referrer"));
        response
    }

    /// `GET /dev/nodes` and `POST /dev/NODE/ACTION`.
    async fn ask_dev(&self, method: &Method, path: &str) -> Result<Response<Body>, Response<Body>> {
        let unknown = || text(StatusCode::NOT_FOUND, "there is no such node or action");
        let dev = self.dev.as_ref().ok_or_else(unknown)?;
        if (method, path) == (&Method::GET, "nodes") {
            let (reply, nodes) = oneshot::channel();
            dev.send(DevRequest::List(reply)).await.map_err(|_| unknown())?;
            let nodes = nodes.await.map_err(|_| unknown())?;
            return Ok(text(StatusCode::OK, &serde_json::to_string(&nodes).map_err(|_| unknown())?));
        }
        let (node, action) = path.split_once('/').ok_or_else(unknown)?;
        let action = NodeAction::parse(action).filter(|_| method == Method::POST).ok_or_else(unknown)?;
        let (reply, done) = oneshot::channel();
        dev.send(DevRequest::Act(node.to_owned(), action, reply)).await.map_err(|_| unknown())?;
        match done.await {
            Ok(Ok(())) => Ok(text(StatusCode::OK, "done")),
            Ok(Err(error)) => Err(text(StatusCode::CONFLICT, &error)),
            Err(_) => Err(unknown()),
        }
    }

    /// Forwards a request to the daemon, and its answer to the browser.
    async fn forward(socket: &Path, request: Request<Full<Bytes>>) -> io::Result<Response<Body>> {
        let stream = UnixStream::connect(socket).await?;
        let (mut sender, connection) =
            client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        // Ends with the answer, or when the browser hangs up.
        tokio::spawn(connection);
        let (head, body) = request.into_parts();
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        let mut forwarded = Request::builder().method(head.method).uri(path).header(HOST, "gossipd");
        if let Some(kind) = head.headers.get(CONTENT_TYPE) {
            forwarded = forwarded.header(CONTENT_TYPE, kind);
        }
        let forwarded = forwarded.body(body).map_err(io::Error::other)?;
        let answer = sender.send_request(forwarded).await.map_err(io::Error::other)?;
        Ok(answer.map(Either::Right))
    }
}

/// Why the daemon has not answered, for the reader of the page.
fn in_words(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused => "gossipd is not running",
        io::ErrorKind::PermissionDenied => "this user may not open the socket of gossipd",
        _ => "the connection to gossipd is broken",
    }
}

/// Whether a `Host` header names loopback, with any port: a tunnel of SSH can begin at another port than it ends at.
fn is_loopback(host: &str) -> bool {
    let name = host.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok()).map_or(host, |(name, _)| name);
    ["localhost", "127.0.0.1", "[::1]"].contains(&name)
}

/// Whether the page makes this request: it reads the state, and changes the availability of nodes.
fn is_allowed(method: &Method, path: &str) -> bool {
    match *method {
        Method::GET => {
            ["/v1/members", "/v1/endpoints", "/v1/status", "/v1/status/services", "/v1/watch", "/v1/history"]
                .contains(&path)
        }
        Method::POST => {
            let node = path.strip_prefix("/v1/members/").and_then(|path| path.strip_suffix("/update"));
            path == MAINTENANCE_PATH || node.is_some_and(|node| !node.contains('/'))
        }
        _ => false,
    }
}

/// Whether the page posts this body to this path. An update takes no turn, so it must not drain.
fn is_change_of_page(path: &str, body: &[u8]) -> bool {
    let (verb, words, others): (_, &[_], &[_]) = match path {
        MAINTENANCE_PATH => ("action", &["drain"], &["nodes", "reason", "force", "dry_run"]),
        _ => ("availability", &["active", "pause"], &["reason"]),
    };
    let Ok(mut fields) = serde_json::from_slice::<BTreeMap<String, serde_json::Value>>(body) else { return false };
    let is_known_word = fields.remove(verb).is_some_and(|given| words.iter().any(|word| given == *word));
    is_known_word && fields.keys().all(|field| others.contains(&field.as_str()))
}

fn text(status: StatusCode, text: &str) -> Response<Body> {
    let mut response = Response::new(Either::Left(Full::new(Bytes::copy_from_slice(text.as_bytes()))));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert("cache-control", HeaderValue::from_static("no-store"));
    headers.insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_module_that_is_imported_is_served_and_no_file_names_another_host() {
        for (name, content) in FILES {
            assert!(!content.contains("://"), "{name}");
            for import in content.lines().filter(|line| line.starts_with("import ")) {
                assert!(
                    FILES.iter().any(|(other, _)| import.ends_with(&format!(" from \"./{other}\";"))),
                    "{name}: {import}"
                );
            }
        }
    }

    #[test]
    fn loopback_is_known_with_any_port_and_a_foreign_name_is_not() {
        for host in ["localhost:8000", "127.0.0.1:17947", "[::1]:1", "localhost", "[::1]"] {
            assert!(is_loopback(host), "{host}");
        }
        for host in ["", "example.org:7947", "localhost.example.org:7947", "127.0.0.1.example.org", "localhost:x"] {
            assert!(!is_loopback(host), "{host}");
        }
    }

    #[test]
    fn only_requests_of_the_page_are_forwarded() {
        for (method, path, expected) in [
            (Method::GET, "/v1/members", true),
            (Method::GET, "/v1/join-tokens/worker", false),
            (Method::POST, "/v1/members/swarm2/update", true),
            (Method::POST, "/v1/maintenance", true),
            (Method::POST, "/v1/members/a/remove", false),
            (Method::POST, "/v1/members/a/b/update", false),
            (Method::DELETE, "/v1/members", false),
        ] {
            assert_eq!(is_allowed(&method, path), expected, "{method} {path}");
        }
        let update = "/v1/members/a/update";
        for (path, body, expected) in [
            (update, r#"{"availability":"active"}"#, true),
            (update, r#"{"availability":"pause","reason":"new disk"}"#, true),
            (update, r#"{"availability":"drain"}"#, false),
            (update, r#"{"reason":"new disk"}"#, false),
            (update, r#"{"role":"manager"}"#, false),
            (update, r#"{"availability":"pause","role":"manager"}"#, false),
            (update, "", false),
            (MAINTENANCE_PATH, r#"{"action":"drain","nodes":["a"],"reason":"new disk","force":true}"#, true),
            (MAINTENANCE_PATH, r#"{"action":"drain","nodes":["a"],"dry_run":true}"#, true),
            (MAINTENANCE_PATH, r#"{"action":"drain","nodes":["a"],"deadline":"1s"}"#, false),
            (MAINTENANCE_PATH, r#"{"action":"activate","nodes":["a"]}"#, false),
            (MAINTENANCE_PATH, r#"{"action":"disable","all":true}"#, false),
        ] {
            assert_eq!(is_change_of_page(path, body.as_bytes()), expected, "{path} {body}");
        }
    }
}
