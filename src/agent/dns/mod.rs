//! DNS server for the names of nodes and services (`dns.listen`), over UDP and TCP. `zone` describes the names,
//! `udp` is the socket for datagrams.
//!
//! The zone is built at the first query after a change, at most once in [`REBUILD_INTERVAL`]. The server has no
//! authentication: it belongs on a loopback address.

mod udp;
mod zone;

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use gossipd_core::dns::Transport;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use self::udp::Udp;
use self::zone::Zone;
use super::daemon::Daemon;
use super::endpoints::listing;
use super::event_log::EventLog;
use super::mutex::lock;

/// Shortest time between two builds of the zone. Building takes about 1 µs for each node and endpoint.
const REBUILD_INTERVAL: Duration = Duration::from_millis(5);
/// TCP connections at the same time, at most. Clients use them for long answers only.
pub(super) const CONNECTIONS_MAX: usize = 64;
/// A TCP connection without a query is closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest query. A name has at most 255 bytes.
const QUERY_BYTES_MAX: usize = 4_096;

/// Answers any bytes, for fuzzing.
#[cfg(any(test, feature = "fuzzing"))]
pub(super) fn answer_any(query: &[u8]) {
    let _ = Zone::new("gossip.internal", 0, &[], []).answer(query, Transport::Datagram, 1);
}

/// The address for systemd-resolved, which `deploy/systemd/resolve-names` gives to a link. The server answers there in addition to
/// `dns.listen`.
pub(super) const LINK_ADDR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 86, 0, 53)), 8600);

/// The sockets of the server.
pub(super) struct Sockets {
    udp: Udp,
    tcp: TcpListener,
}

impl Sockets {
    /// Binds UDP and TCP at the same address.
    ///
    /// # Errors
    /// The system's error.
    pub(super) async fn bind(addr: SocketAddr) -> io::Result<Self> {
        let tcp = TcpListener::bind(addr).await?;
        Ok(Self { udp: Udp::bind(tcp.local_addr()?).await?, tcp })
    }
}

/// A zone, and the state of the event log from which it was built.
struct Built {
    zone: Arc<Zone>,
    log: Arc<EventLog>,
    changes: u64,
    at: Instant,
}

struct Server {
    daemon: Arc<Daemon>,
    built: Mutex<Option<Built>>,
}

/// Serves until `stop`.
pub(super) async fn serve(sockets: Sockets, daemon: Arc<Daemon>, mut stop: watch::Receiver<bool>) {
    let Sockets { udp, tcp } = sockets;
    let server = Arc::new(Server { daemon, built: Mutex::default() });
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => {}
        () = serve_udp(&server, &udp) => {}
        () = serve_tcp(&server, &tcp) => {}
    }
}

async fn serve_udp(server: &Server, socket: &Udp) {
    let mut buffer = [0; QUERY_BYTES_MAX];
    loop {
        // An error belongs to an earlier answer, whose client has gone.
        let Ok((length, client)) = socket.receive(&mut buffer).await else { continue };
        let query = buffer.get(..length).unwrap_or_default();
        let transport = if client.is_loopback() { Transport::Loopback } else { Transport::Datagram };
        if let Some(answer) = server.answer(query, transport).await {
            let _ = socket.reply(&answer, &client).await;
        }
    }
}

async fn serve_tcp(server: &Arc<Server>, listener: &TcpListener) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok(slot) = Arc::clone(&slots).acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let server = Arc::clone(server);
                tokio::spawn(async move {
                    let _slot = slot;
                    let _ = serve_connection(&server, stream).await;
                });
            }
            // No descriptors left: wait until some are free.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

/// Answers the queries of a connection. Each message follows its length.
async fn serve_connection(server: &Server, mut stream: TcpStream) -> io::Result<()> {
    loop {
        let read = async {
            let length = usize::from(stream.read_u16().await?);
            if length > QUERY_BYTES_MAX {
                return Err(io::Error::from(io::ErrorKind::InvalidData));
            }
            let mut query = vec![0; length];
            stream.read_exact(&mut query).await?;
            Ok(query)
        };
        let query = timeout(IDLE_TIMEOUT, read).await??;
        let Some(answer) = server.answer(&query, Transport::Stream).await else { return Ok(()) };
        let length = u16::try_from(answer.len()).map_err(io::Error::other)?;
        let message = [&length.to_be_bytes()[..], &answer].concat();
        timeout(IDLE_TIMEOUT, stream.write_all(&message)).await??;
    }
}

/// A random number for the order of the records. Each `RandomState` has other keys.
fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}

impl Server {
    async fn answer(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        match self.zone().await {
            Some(zone) => zone.answer(query, transport, random()),
            None => zone::server_failure(query),
        }
    }

    /// The current zone; `None` if this node is in no cluster.
    async fn zone(&self) -> Option<Arc<Zone>> {
        let membership = self.daemon.membership()?;
        let log = &membership.event_log;
        // Read before the lists, so that no change is missed.
        let changes = *log.changes().borrow();
        if let Some(built) = &*lock(&self.built)
            && Arc::ptr_eq(&built.log, log)
            && (built.changes == changes || built.at.elapsed() < REBUILD_INTERVAL)
        {
            return Some(Arc::clone(&built.zone));
        }
        let is_partial = !membership.is_joined();
        let members = membership.members().await.ok()?.members;
        let usable = listing::usable(&membership, Vec::new()).await.ok()?;
        let usable = usable.iter().map(|listed| (listed.name.owner, &listed.endpoint));
        let serial = u32::try_from(changes & u64::from(u32::MAX)).unwrap_or_default();
        let settings = &self.daemon.settings;
        let zone = Zone::new(&settings.dns_domain, serial, &members, usable);
        let zone = Arc::new(zone.with_address_limit(settings.dns_address_limit).partial(is_partial));
        let built = Built { zone: Arc::clone(&zone), log: Arc::clone(log), changes, at: Instant::now() };
        *lock(&self.built) = Some(built);
        Some(zone)
    }
}
