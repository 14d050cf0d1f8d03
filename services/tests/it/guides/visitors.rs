//! Clients outside the cluster that send GET and POST over HTTPS at a fixed rate, with and without keep-alive.
//!
//! Like a browser, a visitor tries the next address if it cannot connect, and opens a further connection while its others are busy. It repeats
//! a request only if the server has closed an idle connection in an orderly way, which HTTP allows at any time. A reset is a failure.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::internet::{ALL, Internet, NAME, PAGE, public_address};

/// The pause between two requests of all visitors together.
const PAUSE: Duration = Duration::from_millis(40);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// A visitor tries each address this many times.
const CONNECT_ROUNDS: usize = 3;
/// Longer than a proxy waits for a machine that has died with a request.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(40);

type Connection = StreamOwned<ClientConnection, TcpStream>;

#[derive(Debug)]
pub(super) struct Request {
    pub method: &'static str,
    pub start: Instant,
    pub took: Duration,
    /// The machine that has accepted the connection, if any has.
    pub through: Option<usize>,
    pub is_connection_reused: bool,
    pub error: Option<String>,
}

struct Visitor {
    method: &'static str,
    keeps_alive: bool,
    /// The machine whose address it tries first. It keeps connections to this machine only, so that each machine has some.
    first: usize,
    idle: Mutex<Vec<Connection>>,
    tls: Arc<ClientConfig>,
}

/// The visitors stop when this is dropped.
pub(super) struct Visitors {
    is_over: Arc<AtomicBool>,
    pacer: Option<JoinHandle<Vec<Request>>>,
}

impl Visitors {
    /// Returns when each visitor has sent a request, so that some connections are open.
    pub(super) fn start(internet: &Internet<'_>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(internet.dir.join("root.pem")).unwrap()).unwrap();
        #[allow(deprecated, reason = "its replacement needs the provider of ring, which is deprecated, too")]
        let tls = Arc::new(ClientConfig::builder().with_root_certificates(roots).with_no_client_auth());

        let mut visitors = Vec::new();
        for (method, keeps_alive) in [("GET", false), ("POST", true), ("POST", false), ("GET", true)] {
            for first in ALL {
                visitors.push(Visitor { method, keeps_alive, first, idle: Mutex::default(), tls: Arc::clone(&tls) });
            }
        }
        let round = PAUSE * u32::try_from(visitors.len()).unwrap();

        let is_over = Arc::<AtomicBool>::default();
        let flag = Arc::clone(&is_over);
        let pacer = internet.at_client(|| thread::spawn(move || pace(&visitors, &flag)));
        thread::sleep(round * 2);
        Self { is_over, pacer: Some(pacer) }
    }

    /// Waits for the open requests, and returns all requests.
    pub(super) fn finish(mut self) -> Vec<Request> {
        self.is_over.store(true, Ordering::Relaxed);
        self.pacer.take().unwrap().join().unwrap()
    }
}

impl Drop for Visitors {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
    }
}

/// Each request has a thread of its own, so that a stalled request hides no later failure.
fn pace(visitors: &[Visitor], is_over: &AtomicBool) -> Vec<Request> {
    let requests = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for visitor in visitors.iter().cycle().take_while(|_| !is_over.load(Ordering::Relaxed)) {
            scope.spawn(|| {
                let request = visitor.visit();
                requests.lock().unwrap().push(request);
            });
            thread::sleep(PAUSE);
        }
    });
    requests.into_inner().unwrap()
}

impl Visitor {
    fn visit(&self) -> Request {
        let mut request = Request {
            method: self.method,
            start: Instant::now(),
            took: Duration::ZERO,
            through: None,
            is_connection_reused: false,
            error: None,
        };
        request.error = self.send(&mut request).err().map(|error| error.to_string());
        request.took = request.start.elapsed();
        request
    }

    fn send(&self, request: &mut Request) -> io::Result<()> {
        let idle = self.idle.lock().unwrap().pop();
        if let Some(connection) = idle.filter(is_open) {
            request.through = Some(self.first);
            request.is_connection_reused = true;
            match self.exchange(connection, self.first) {
                Err(error) if error.kind() == ErrorKind::NotConnected => request.is_connection_reused = false,
                result => return result,
            }
        }

        let (machine, stream) = self.connect()?;
        request.through = Some(machine);
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        let session = ClientConnection::new(Arc::clone(&self.tls), NAME.try_into().unwrap()).unwrap();
        self.exchange(StreamOwned::new(session, stream), machine)
    }

    fn connect(&self) -> io::Result<(usize, TcpStream)> {
        let mut errors = Vec::new();
        for machine in ALL.into_iter().cycle().skip(self.first - 1).take(ALL.len() * CONNECT_ROUNDS) {
            let address = format!("{}:443", public_address(machine)).parse().unwrap();
            match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
                Ok(stream) => return Ok((machine, stream)),
                Err(error) => errors.push(error.kind()),
            }
        }
        Err(io::Error::other(format!("no address accepts a connection: {errors:?}")))
    }

    /// The error `NotConnected` says that the server has closed the connection in an orderly way, without an answer.
    fn exchange(&self, mut connection: Connection, machine: usize) -> io::Result<()> {
        let body = if self.method == "POST" { "item=1" } else { "" };
        let text =
            format!("{} / HTTP/1.1\r\nHost: {NAME}\r\nContent-Length: {}\r\n\r\n{body}", self.method, body.len());
        connection.write_all(text.as_bytes())?;

        let mut answer = String::new();
        let mut buffer = [0; 1024];
        while !answer.ends_with(&format!("{PAGE}\n")) {
            let length = connection.read(&mut buffer)?;
            if length == 0 && answer.is_empty() {
                return Err(ErrorKind::NotConnected.into());
            }
            answer += &String::from_utf8_lossy(&buffer[..length]);
            let status = answer.lines().next().unwrap_or_default();
            if length == 0 || status != "HTTP/1.1 200 OK" {
                return Err(io::Error::other(status));
            }
        }

        if self.keeps_alive && machine == self.first && !answer.contains("Connection: close") {
            self.idle.lock().unwrap().push(connection);
        }
        Ok(())
    }
}

/// A browser drops an idle connection as soon as the server closes it.
fn is_open(connection: &Connection) -> bool {
    connection.sock.set_nonblocking(true).unwrap();
    let is_quiet = connection.sock.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    connection.sock.set_nonblocking(false).unwrap();
    is_quiet
}
