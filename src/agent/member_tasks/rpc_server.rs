//! The TCP server between nodes: accepts connections within limits, and passes requests on.
//!
//! RPCs of members go to the protocol task; join, renewal and manager requests go to `security::join`; calls to programs go to
//! `programs::calls`. A connection can stay for further RPCs, as `net::kept` describes.

use std::collections::{BTreeMap, HashMap};
use std::iter;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use gossipd_core::node::Node;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;

use crate::agent::metrics;
use crate::agent::mutex::lock;
use crate::agent::net::addresses::SharedAddresses;
use crate::agent::net::kept::{KEPT_MAX, LIFETIME, Revocations};
use crate::agent::net::tcp::{Request, StreamError, Topic};
use crate::agent::programs::calls;
use crate::agent::protocol_task::handle::CoreHandle;
use crate::agent::security::standing::Surroundings;
use crate::agent::security::{Trust, join};

/// Open connections, without those that are kept. Each needs about 30 KB during its handshake.
pub(in crate::agent) const CONNECTIONS_MAX: usize = 512;
/// Open connections from one host, so that a single host cannot use up [`CONNECTIONS_MAX`].
const CONNECTIONS_PER_HOST_MAX: usize = 64;
/// Connections accepted in one turn. Datagrams wait for their handshakes, because all tasks share one thread.
const ACCEPTED_AT_ONCE: usize = 8;
/// Pause after a failed accept (no descriptors left), so that the loop does not spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
const UDP_HEADER_BYTES: u32 = 8;
/// Without options: the kernel subtracts these from the segment size.
const TCP_HEADER_BYTES: u32 = 20;

/// What the server needs to answer requests.
pub(in crate::agent) struct Service {
    /// Certificates and tokens.
    pub trust: Arc<Trust>,
    /// The protocol task.
    pub core: CoreHandle,
    /// What this node knows of its seeds.
    pub surroundings: Arc<Surroundings>,
    /// This node's addresses.
    pub addresses: SharedAddresses,
    /// Limits calls to programs.
    pub calls: calls::Slots,
}

/// Serves until `stop` becomes true or its sender is dropped. A listener from `moved` replaces the current one.
/// Requests in progress are aborted at the end; each can be repeated.
pub(in crate::agent) async fn serve(
    mut listener: TcpListener,
    mut moved: mpsc::Receiver<TcpListener>,
    service: Arc<Service>,
    mut stop: watch::Receiver<bool>,
) {
    let Ok(datagram_bytes) = service.core.query(Node::datagram_bytes_max).await else { return };
    limit_segments(&listener, datagram_bytes);
    let (open, kept) = (Arc::default(), Arc::new(Semaphore::new(KEPT_MAX)));
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => return,
            Some(new) = moved.recv() => {
                limit_segments(&new, datagram_bytes);
                listener = new;
                continue;
            }
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            accepted = listener.accept() => accepted,
        };
        let batch = match accepted {
            Ok(first) => with_waiting(first, &listener),
            Err(error) => {
                tracing::debug!(%error, "accept");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        let hosts: Vec<_> = batch.iter().map(|(_, from)| host_of(from.ip())).collect();
        let members = service.core.query(move |node| {
            hosts.into_iter().filter(|host| node.is_any_at(|ip| host_of(ip) == *host)).collect::<Vec<_>>()
        });
        // The query fails only while the daemon stops.
        let members = members.await.unwrap_or_default();
        for (tcp, from) in batch {
            let host = host_of(from.ip());
            let Some(mut slot) = Slot::take(&open, host, members.contains(&host)) else {
                metrics::connection("limited");
                continue;
            };
            let (service, kept) = (Arc::clone(&service), Arc::clone(&kept));
            connections.spawn(async move {
                let (configs, rights) = (service.trust.watch_configs(), service.core.rights.clone());
                let revocations = Revocations { configs, rights }.following();
                let handled = tokio::select! {
                    biased;
                    _ = &mut slot.evicted => return metrics::connection("limited"),
                    handled = handle(tcp, from, &service) => handled,
                };
                metrics::connection(if matches!(handled, Handled::Failed) { "failed" } else { "served" });
                if let Handled::Open(mut request) = handled {
                    if request.is_kept()
                        && let Ok(_permit) = kept.try_acquire()
                    {
                        drop(slot);
                        serve_further(&mut request, from, &service.core, revocations).await;
                    }
                    request.close().await;
                }
            });
        }
    }
}

/// Keeps the packets of all connections, in both directions, as small as the largest datagram.
///
/// A tunnel with a wrong MTU drops larger packets silently. Probes would pass there, and tables would not.
fn limit_segments(listener: &TcpListener, datagram_bytes: u16) {
    let bytes = (u32::from(datagram_bytes) + UDP_HEADER_BYTES).saturating_sub(TCP_HEADER_BYTES);
    if let Err(error) = SockRef::from(listener).set_tcp_mss(bytes) {
        tracing::warn!(%error, "cannot limit the size of TCP segments");
    }
}

/// `first`, and the connections that wait behind it, up to [`ACCEPTED_AT_ONCE`].
///
/// A query waits for a turn of the protocol task. With a query for each connection, a busy daemon would accept more slowly than clients retry.
fn with_waiting(first: (TcpStream, SocketAddr), listener: &TcpListener) -> Vec<(TcpStream, SocketAddr)> {
    let waiting = iter::from_fn(|| match listener.poll_accept(&mut Context::from_waker(Waker::noop())) {
        // A lasting error comes again at the next accept.
        Poll::Ready(accepted) => accepted.ok(),
        Poll::Pending => None,
    });
    iter::once(first).chain(waiting).take(ACCEPTED_AT_ONCE).collect()
}

/// The host of an address: an IPv4 address, or the /64 network of an IPv6 address, because one host can use all of it.
const fn host_of(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(v6) => IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64)),
    }
}

/// The open connections, by host.
#[derive(Default)]
struct Open {
    hosts: HashMap<IpAddr, HostConnections>,
    total: usize,
    last_number: u64,
}

/// The open connections of one host.
#[derive(Default)]
struct HostConnections {
    is_member: bool,
    /// By number, so the oldest is first. Dropping a sender ends its connection.
    connections: BTreeMap<u64, oneshot::Sender<()>>,
}

impl Open {
    /// Registers a connection of `host`. Returns its number, and a receiver that ends if the connection is evicted.
    /// `None`: the connection is refused.
    ///
    /// When all slots are taken, the oldest connection of the non-member host with the most connections is evicted: for
    /// a member always, for another host only if that has fewer connections. So other hosts cannot lock members out,
    /// and a few hosts cannot lock joiners out.
    fn take(&mut self, host: IpAddr, is_member: bool) -> Option<(u64, oneshot::Receiver<()>)> {
        let own = self.hosts.get(&host).map_or(0, |host| host.connections.len());
        if own >= CONNECTIONS_PER_HOST_MAX {
            return None;
        }
        if self.total >= CONNECTIONS_MAX {
            let others = self.hosts.iter().filter(|(_, host)| !host.is_member);
            let (loser, most) = others.map(|(ip, host)| (*ip, host.connections.len())).max_by_key(|(_, n)| *n)?;
            if !is_member && most <= own + 1 {
                return None;
            }
            let oldest = self.hosts.get(&loser).and_then(|host| host.connections.keys().next().copied())?;
            self.release(loser, oldest);
        }
        self.last_number += 1;
        self.total += 1;
        let (keep, evicted) = oneshot::channel();
        let entry = self.hosts.entry(host).or_default();
        entry.is_member = is_member;
        entry.connections.insert(self.last_number, keep);
        Some((self.last_number, evicted))
    }

    fn release(&mut self, host: IpAddr, number: u64) {
        let Some(connections) = self.hosts.get_mut(&host).map(|host| &mut host.connections) else { return };
        if connections.remove(&number).is_some() {
            self.total -= 1;
        }
        if connections.is_empty() {
            self.hosts.remove(&host);
        }
    }
}

/// The slot of one connection; released when dropped.
struct Slot {
    open: Arc<Mutex<Open>>,
    host: IpAddr,
    number: u64,
    /// Ends when another connection needs the slot.
    evicted: oneshot::Receiver<()>,
}

impl Slot {
    fn take(open: &Arc<Mutex<Open>>, host: IpAddr, is_member: bool) -> Option<Self> {
        let (number, evicted) = lock(open).take(host, is_member)?;
        Some(Self { open: Arc::clone(open), host, number, evicted })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        lock(&self.open).release(self.host, self.number);
    }
}

/// What has become of the first request of a connection.
enum Handled {
    Failed,
    Closed,
    /// It was an RPC, and further RPCs may follow.
    Open(Box<Request>),
}

/// Answers the first request of a connection.
async fn handle(tcp: TcpStream, from: SocketAddr, service: &Service) -> Handled {
    let config = Arc::clone(&service.trust.configs().server);
    let mut request = match Request::read(tcp, config).await {
        Ok(request) => request,
        Err(error) => {
            tracing::debug!(%from, %error, "connection refused");
            return Handled::Failed;
        }
    };
    let is_served = match request.topic {
        Topic::Join => {
            let advertise = lock(&service.addresses).advertise;
            let (Service { trust, core, surroundings, .. }, client) = (service, (request.peer, request.is_locked));
            let reply = join::answer(trust, core, surroundings, advertise, client, &request.body).await;
            is_delivered(request.reply(&reply).await, from)
        }
        Topic::Rpc => {
            let body = std::mem::take(&mut request.body);
            let is_served = answer_rpc(&mut request, body, from, &service.core).await;
            return if is_served { Handled::Open(Box::new(request)) } else { Handled::Failed };
        }
        Topic::Call | Topic::TwoWayCall => calls::answer(&service.core, &service.calls, request).await,
        Topic::Ping => false,
    };
    if is_served { Handled::Closed } else { Handled::Failed }
}

/// Returns whether the RPC was answered.
async fn answer_rpc(request: &mut Request, body: Vec<u8>, from: SocketAddr, core: &CoreHandle) -> bool {
    let Some(peer) = request.peer else {
        tracing::debug!(%from, "RPC without a member's certificate refused");
        return false;
    };
    match core.request(peer, body).await {
        Ok(Ok(reply)) => is_delivered(request.answer(&reply).await, from),
        Ok(Err(error)) => {
            tracing::debug!(%from, peer = %peer.id, %error, "request refused");
            false
        }
        Err(_) => false,
    }
}

fn is_delivered(sent: Result<(), StreamError>, from: SocketAddr) -> bool {
    sent.inspect_err(|error| tracing::debug!(%from, %error, "reply not delivered")).is_ok()
}

/// Answers further RPCs of a listed member, until its connection is too old or is revoked.
async fn serve_further(request: &mut Request, from: SocketAddr, core: &CoreHandle, mut revocations: Revocations) {
    let (ends, peer) = (Instant::now() + LIFETIME, request.peer);
    if !core.query(move |node| peer.is_some_and(|peer| node.member(peer.id).is_some())).await.unwrap_or(false) {
        return;
    }
    while Instant::now() < ends {
        let is_pinged = tokio::select! {
            biased;
            () = revocations.next() => false,
            is_pinged = request.is_pinged(ends.saturating_duration_since(Instant::now())) => is_pinged,
        };
        if !is_pinged {
            return;
        }
        let Some(body) = request.read_next().await else { return };
        if !answer_rpc(request, body, from, core).await {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(n: usize) -> IpAddr {
        let [.., high, low] = n.to_be_bytes();
        [10, 0, high, low].into()
    }

    #[tokio::test]
    async fn waiting_connections_are_accepted_in_limited_batches() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let connect = |_| std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let _clients: Vec<_> = (0..ACCEPTED_AT_ONCE + 2).map(connect).collect();
        for expected in [ACCEPTED_AT_ONCE, 2] {
            assert_eq!(with_waiting(listener.accept().await.unwrap(), &listener).len(), expected);
        }
    }

    #[tokio::test]
    async fn segments_of_both_sides_fit_into_the_size_of_a_datagram() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        limit_segments(&listener, 1_200);
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (server, _) = listener.accept().await.unwrap();
        for side in [client, server] {
            let bytes = SockRef::from(&side).tcp_mss().unwrap();
            assert!((1_100..=1_188).contains(&bytes), "{bytes}");
        }
    }

    /// Opens `each` connections from each of `hosts` hosts that are no members.
    fn open_from(hosts: usize, each: usize) -> (Arc<Mutex<Open>>, Vec<Slot>) {
        let open = Arc::default();
        let take = |n| Slot::take(&open, ip(n), false);
        let slots = (0..each).flat_map(|_| 0..hosts).filter_map(take).collect();
        (open, slots)
    }

    #[test]
    fn few_hosts_with_many_connections_do_not_lock_out_a_joiner() {
        let (open, mut slots) = open_from(9, CONNECTIONS_PER_HOST_MAX);
        assert_eq!(slots.len(), CONNECTIONS_MAX);
        let joiner = Slot::take(&open, ip(100), false).expect("a slot for a host without connections");
        let closed = |slot: &mut Slot| slot.evicted.try_recv() == Err(oneshot::error::TryRecvError::Closed);
        let closed = slots.iter_mut().map(closed).filter(|closed| *closed).count();
        assert_eq!((closed, lock(&open).total), (1, CONNECTIONS_MAX));
        drop((joiner, slots));
        let open = lock(&open);
        assert_eq!((open.total, open.hosts.len()), (0, 0));
    }

    #[test]
    fn members_get_a_slot_however_many_other_hosts_connect() {
        let (open, others) = open_from(CONNECTIONS_MAX, 1);
        assert_eq!(others.len(), CONNECTIONS_MAX);
        assert!(
            Slot::take(&open, ip(1_000), false).is_none(),
            "hosts with one connection each do not evict each other"
        );
        let members: Vec<_> = (0..CONNECTIONS_MAX).filter_map(|n| Slot::take(&open, ip(2_000 + n), true)).collect();
        assert_eq!(members.len(), CONNECTIONS_MAX);
        assert!(Slot::take(&open, ip(1_000), false).is_none(), "connections of members are not evicted");
    }

    #[test]
    fn connections_from_one_host_are_limited() {
        let (_open, slots) = open_from(1, 2 * CONNECTIONS_PER_HOST_MAX);
        assert_eq!(slots.len(), CONNECTIONS_PER_HOST_MAX);
        let v6 = |text: &str| host_of(text.parse().unwrap());
        assert_eq!(v6("2001:db8::1"), v6("2001:db8::ffff:1"));
        assert_ne!(v6("2001:db8::1"), v6("2001:db8:0:1::1"));
    }
}
