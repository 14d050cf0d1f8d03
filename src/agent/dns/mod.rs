//! DNS server for the names of nodes and services (`dns.listen`), over UDP and TCP. `zone` describes the names,
//! `udp` is the socket for datagrams.
//!
//! Each name has a zone of its own, from the `part` of the cluster that concerns it. That zone is built at the first query after a change of
//! the part, at most once in [`REBUILD_INTERVAL`]. The server has no authentication: it belongs on a loopback address.
//!
//! To change what other programs see of services, look at `zone`, at `part` for what a name depends on, at `agent/http/discovery`, and at
//! `gossipctl/template` with its `templates/`. `Node::offer` decides which endpoints are usable; `gossipctl/template/context` and
//! `NetworkTable::usable` follow the same rule.

mod part;
mod udp;
mod zone;

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::Bound;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use gossipd_core::dns::{Query, Transport};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use self::part::Part;
use self::udp::Udp;
use self::zone::Zone;
use super::daemon::Daemon;
use super::directory::{SharedDirectory, Watched};
use super::metrics;
use super::mutex::lock;

/// Shortest time between two builds of the zone of a name. Building takes some µs for each of its endpoints.
const REBUILD_INTERVAL: Duration = Duration::from_millis(5);
/// Memory for the zones that are kept: some 10,000 services of 20 endpoints.
const KEPT_BYTES_MAX: usize = 20 << 20;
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

/// The zone of one name.
struct Built {
    zone: Arc<Zone>,
    /// See [`Part::stamp`].
    stamp: (u64, Watched),
    at: Instant,
    bytes: usize,
}

/// The zones of the names that clients have asked for.
struct Kept {
    /// That of the membership to which the zones belong.
    directory: SharedDirectory,
    is_partial: bool,
    zones: BTreeMap<String, Built>,
    bytes: usize,
}

impl Kept {
    fn is_of(&self, directory: &SharedDirectory, is_partial: bool) -> bool {
        Arc::ptr_eq(&self.directory, directory) && self.is_partial == is_partial
    }

    fn get(&self, name: &str) -> Option<Arc<Zone>> {
        let Built { zone, stamp: (stamp, names), at, .. } = self.zones.get(name)?;
        (lock(&self.directory).stamp(names) == *stamp || at.elapsed() < REBUILD_INTERVAL).then(|| Arc::clone(zone))
    }

    fn insert(&mut self, name: &str, built: Built) {
        self.bytes -= self.zones.remove(name).map_or(0, |old| old.bytes);
        // To free all zones at once would take a long step. The names that follow this one are as good as random ones.
        while self.bytes + built.bytes > KEPT_BYTES_MAX {
            let mut later = self.zones.range::<str, _>((Bound::Excluded(name), Bound::Unbounded)).chain(&self.zones);
            let Some(next) = later.next().map(|(next, _)| next.clone()) else { break };
            self.bytes -= self.zones.remove(&next).map_or(0, |old| old.bytes);
        }
        self.bytes += built.bytes;
        self.zones.insert(name.to_owned(), built);
    }
}

struct Server {
    daemon: Arc<Daemon>,
    kept: Mutex<Option<Kept>>,
}

/// Serves until `stop`.
pub(super) async fn serve(sockets: Sockets, daemon: Arc<Daemon>, mut stop: watch::Receiver<bool>) {
    let Sockets { udp, tcp } = sockets;
    let server = Arc::new(Server { daemon, kept: Mutex::default() });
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
        let answer = self.look_up(query, transport).await;
        metrics::dns_query(answer.as_deref());
        answer
    }

    async fn look_up(&self, query: &[u8], transport: Transport) -> Option<Vec<u8>> {
        let parsed = Query::parse(query)?;
        let settings = &self.daemon.settings;
        let asked = parsed.question().map_or("", |question| &question.name);
        let domains = settings.dns_alt_domains.iter().chain([&settings.dns_domain]);
        // One domain may lie within another: `dc1.consul` and `consul`.
        let domain = domains.filter(|domain| zone::relative(asked, domain).is_some()).max_by_key(|domain| domain.len());
        match self.zone(asked, domain.unwrap_or(&settings.dns_domain)).await {
            Some(zone) => zone.answer(query, transport, random()),
            None => zone::server_failure(query),
        }
    }

    /// The current zone for a name; `None` if this node is in no cluster.
    async fn zone(&self, name: &str, domain: &str) -> Option<Arc<Zone>> {
        let relative = zone::relative(name, domain).unwrap_or_default();
        // All names outside of the domains share one entry.
        let name = if relative.is_empty() { "" } else { name };
        let membership = self.daemon.membership()?;
        // Read before the lists, so that a part from before the first sync never counts as complete.
        let (directory, is_partial) = (&membership.core.directory, !membership.is_complete());
        let is_current = |kept: &Kept| kept.is_of(directory, is_partial);
        // The serial number of the zone follows each change.
        let kept = lock(&self.kept)
            .as_ref()
            .filter(|kept| is_current(kept) && !name.is_empty())
            .and_then(|kept| kept.get(name));
        if kept.is_some() {
            return kept;
        }
        let changes = *membership.event_log.changes().borrow();
        let (shared, asked) = (Arc::clone(directory), relative.to_owned());
        let part = membership.core.query(move |node| Part::of(node, &lock(&shared), &asked)).await.ok()?;
        let serial = u32::try_from(changes & u64::from(u32::MAX)).unwrap_or_default();
        let zone = Zone::new(
            domain,
            serial,
            &part.hosts(),
            part.endpoints.iter().map(|(name, endpoint)| (name.owner, endpoint)),
        );
        let zone = Arc::new(zone.with_address_limit(self.daemon.settings.dns_address_limit).partial(is_partial));
        let built =
            Built { zone: Arc::clone(&zone), stamp: part.stamp, at: Instant::now(), bytes: name.len() + zone.bytes() };
        let mut kept = lock(&self.kept);
        kept.take_if(|kept| !is_current(kept));
        let empty = || Kept { directory: Arc::clone(directory), is_partial, zones: BTreeMap::new(), bytes: 0 };
        kept.get_or_insert_with(empty).insert(name, built);
        Some(zone)
    }
}
