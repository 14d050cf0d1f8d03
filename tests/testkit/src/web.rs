//! Web servers, real proxies and an HTTP client over TCP.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::thread;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::daemons::command;
use crate::http::Response;

/// Sends a request without a body over TCP. `head` is the request line and the headers.
pub fn http(addr: SocketAddr, head: &str) -> std::io::Result<Response> {
    let mut stream = TcpStream::connect(addr)?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    write!(stream, "{head}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Response::parse(&text).ok_or_else(|| std::io::Error::other(format!("incomplete response: {text:?}")))
}

/// A `GET`. With HTTP/1.0, the response is not chunked.
pub fn get(addr: SocketAddr, path: &str) -> std::io::Result<Response> {
    http(addr, &format!("GET {path} HTTP/1.0\r\nHost: web"))
}

/// A web server that answers each request with the same text. It ends when this value is dropped.
pub struct WebServer {
    pub addr: SocketAddr,
    /// The status of the next answers; 0: the server ends.
    status: Arc<AtomicU16>,
}

impl WebServer {
    pub fn start(addr: impl Into<SocketAddr>, status: u16, body: &'static str) -> Self {
        let listener = TcpListener::bind(addr.into()).unwrap();
        let server = Self { addr: listener.local_addr().unwrap(), status: Arc::new(AtomicU16::new(status)) };
        let status = Arc::clone(&server.status);
        thread::spawn(move || {
            for mut stream in listener.incoming().map_while(Result::ok) {
                let status = match status.load(Ordering::Relaxed) {
                    0 => return,
                    status => status,
                };
                let _ = stream.read(&mut [0; 4096]);
                let length = body.len();
                let head = format!("HTTP/1.1 {status} X\r\nContent-Length: {length}\r\nConnection: close");
                let _ = write!(stream, "{head}\r\n\r\n{body}");
            }
        });
        server
    }

    pub fn set_status(&self, status: u16) {
        self.status.store(status, Ordering::Relaxed);
    }
}

impl Drop for WebServer {
    fn drop(&mut self) {
        self.set_status(0);
        let _ = TcpStream::connect(self.addr);
    }
}

/// A program with worker processes. SIGTERM also ends the workers; after SIGKILL they would go on.
pub struct Program(Child);

impl Program {
    /// Runs a shell command. Its output is dropped: a worker that held the pipe would keep its reader waiting.
    pub fn start(line: &str) -> Self {
        let mut command = command("sh");
        command.args(["-c", &format!("exec {line}")]);
        Self(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.0.kill().unwrap();
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = kill(Pid::from_raw(i32::try_from(self.0.id()).unwrap()), Signal::SIGTERM);
        let _ = self.0.wait();
    }
}

/// Writes the configuration of nginx or HAProxy, which includes `rendered` and sends all requests at `addr` to the service
/// `web`. Returns the shell commands that start the proxy and that reload it.
pub fn proxy_commands(template: &str, dir: &Path, rendered: &Path, addr: SocketAddr) -> (String, String) {
    let (config, dir, rendered) = (dir.join(template), dir.display(), rendered.display());
    let (text, start, reload) = match template {
        "nginx" => (
            format!(
                "daemon off; pid {dir}/nginx.pid; error_log stderr crit; events {{}}
                 http {{ access_log off; client_body_temp_path {dir}; proxy_temp_path {dir}; fastcgi_temp_path {dir};
                 uwsgi_temp_path {dir}; scgi_temp_path {dir}; include {rendered};
                 server {{ listen {addr}; location / {{ proxy_pass http://web; }} }} }}"
            ),
            format!("nginx -p {dir} -c {}", config.display()),
            format!("nginx -p {dir} -c {} -s reload", config.display()),
        ),
        "haproxy" => (
            format!(
                "defaults\n  mode http\n  timeout connect 1s\n  timeout client 10s\n  timeout server 10s\nfrontend front\n  bind {addr}\n  default_backend web\n"
            ),
            format!("haproxy -W -p {dir}/haproxy.pid -f {} -f {rendered}", config.display()),
            format!("kill -USR2 $(cat {dir}/haproxy.pid)"),
        ),
        other => panic!("no configuration for {other}"),
    };
    std::fs::write(config, text).unwrap();
    (start, reload)
}
