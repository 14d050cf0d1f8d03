//! The name server of the containers of this node.
//!
//! Docker's own name server asks the agent for names that it does not know, over UDP or TCP. The agent answers for services and containers that
//! share an overlay network with the container that asks. A container without overlay networks sees the services without any. If several have
//! the name, the one of the container's own stack answers, or else the oldest. All other queries go to the name servers that the service
//! wants (`--dns`), or else to those of the engine, or of the host.
//!
//! The sockets are in a [network namespace of their own](names_link). Queries for other servers leave from that of the host.
//!
//! | module | part |
//! |---|---|
//! | [`names`] | the names of services and tasks |
//! | [`mod@answer`] | the agent's own answers as bytes |
//! | [`mod@forward`] | queries for other name servers |
//! | [`inside`] | the server for a container that does not ask the agent by itself |

pub(crate) mod answer;
mod forward;
pub(crate) mod inside;
mod names;

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use anyhow::Result;
use gossipd::client::Client;
use gossipd_core::dns::{BRIDGE_BYTES_MAX, Code, Query};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{sleep, timeout};

use self::answer::answer;
use self::forward::{Forwarder, read_message, write_message};
use self::names::{Found, Known};
use crate::cluster::report::Reporter;
use crate::cluster::{ListedTask, SharedTables, Tables};
use crate::engine::process;
use crate::host::local::Local;
use crate::host::metrics::DNS_QUERIES;
use crate::host::resolv_conf::{self, ResolvConf};
use crate::host::socket_keeper::{self, Keeper};
use crate::host::tools::LastError;
use crate::host::{names_link, netns};
use crate::model::network::Membership;
use crate::model::problem::{Kind, Problem};

pub(crate) use self::names::{hidden_names, shared_names};

/// Queries that wait for other name servers, and connections, at most.
const FORWARDED_MAX: usize = 256;
static SLOTS: LazyLock<Arc<Semaphore>> = LazyLock::new(|| Arc::new(Semaphore::new(FORWARDED_MAX)));
/// How long a connection may be silent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval of looking whether containers still reach the server.
const RETRY: Duration = Duration::from_secs(1);

/// What to do with a query.
#[derive(Debug, PartialEq, Eq)]
enum Reply {
    Answer(Vec<u8>),
    /// These name servers know the answer.
    Forward(Vec<SocketAddr>),
    /// Docker's server in the container does.
    AskEngine,
}

/// The name server.
#[derive(Debug, Clone)]
struct Server {
    tables: SharedTables,
    local: Local,
    forwarder: Forwarder,
    /// The one inside which it runs. None: it serves those on the bridge.
    container: Option<watch::Receiver<inside::Container>>,
}

/// The sockets of a server.
#[derive(Debug)]
struct Sockets(std::net::UdpSocket, std::net::TcpListener);

impl Sockets {
    /// Opens them in the network namespace of this thread.
    fn bind(address: Ipv4Addr, port: u16) -> Result<Self> {
        let udp = std::net::UdpSocket::bind((address, port))?;
        let tcp = std::net::TcpListener::bind((address, port))?;
        udp.set_nonblocking(true)?;
        tcp.set_nonblocking(true)?;
        Ok(Self(udp, tcp))
    }

    /// Lets the sockets outlast this process. None: queries are refused while the agent restarts.
    fn keep(&self) -> Option<Keeper> {
        let start = || Keeper::start(names_link::keeper(), [self.0.try_clone()?.into(), self.1.try_clone()?.into()]);
        start().inspect_err(|error| tracing::warn!("names will fail while this agent restarts: {error:#}")).ok()
    }

    /// Opens those for the containers on the bridge, or takes those of the last process. Sets up the way to them, unless it is whole.
    fn for_bridge() -> Result<Self> {
        let bind = || netns::inside(&names_link::namespace(), || Self::bind(names_link::SOCKETS, 53));
        let kept = socket_keeper::take_over(names_link::keeper()).map(|[udp, tcp]| Self(udp.into(), tcp.into()));
        if names_link::exists()
            && let Some(sockets) = kept.or_else(|| bind().ok())
        {
            return Ok(sockets);
        }
        names_link::create()?;
        bind()
    }
}

/// Serves the containers of this node until the program ends.
pub(crate) async fn serve(client: Client, tables: SharedTables, local: Local) -> ! {
    let mut changes = tables.changes();
    // Until then, the names are not known. Queries wait in the sockets of the last process, or the other servers of the containers answer.
    while gateway(&tables.snapshot()).is_none() && changes.changed().await.is_ok() {}
    let server = Server::new(tables, local, None);
    let (mut report, mut last_error) = (Reporter::new(&[Kind::Names]), LastError::default());
    loop {
        let served = async {
            let sockets = Sockets::for_bridge()?;
            let while_linked = async {
                while names_link::exists() {
                    report.tell(&client, Vec::new()).await;
                    sleep(RETRY).await;
                }
            };
            let keeper = sockets.keep();
            let served = server.serve(sockets, while_linked).await;
            keeper.into_iter().for_each(Keeper::release);
            served
        };
        let served = served.await;
        last_error.record(&served);
        if let Err(error) = served {
            let what = format!("the containers of this node find no service by its name: {error:#}");
            let remedy = "correct the cause of this error; the services agent tries again every second";
            report.tell(&client, vec![Problem::new(Kind::Names, what, remedy)]).await;
        }
        sleep(RETRY).await;
    }
}

/// None: too many queries wait, so this one is dropped.
fn take_slot() -> Option<OwnedSemaphorePermit> {
    Arc::clone(&SLOTS).try_acquire_owned().inspect_err(|_| DNS_QUERIES.count("dropped")).ok()
}

/// The address of the bridge.
fn gateway(tables: &Tables) -> Option<Ipv4Addr> {
    Some(tables.subnet(tables.own()?.id)?.gateway())
}

impl Server {
    fn new(tables: SharedTables, local: Local, container: Option<watch::Receiver<inside::Container>>) -> Self {
        Self { tables, local, forwarder: Forwarder::default(), container }
    }

    /// Answers on these sockets until `end`.
    async fn serve(&self, Sockets(udp, tcp): Sockets, end: impl Future<Output = ()>) -> Result<()> {
        let (udp, tcp) = (UdpSocket::from_std(udp)?, TcpListener::from_std(tcp)?);
        tokio::select! {
            () = self.serve_udp(Arc::new(udp)) => {}
            () = self.serve_tcp(&tcp) => {}
            () = end => {}
        }
        Ok(())
    }

    async fn serve_udp(&self, socket: Arc<UdpSocket>) {
        let mut buffer = [0; BRIDGE_BYTES_MAX as usize];
        loop {
            // An error is that of an earlier answer, whose client has gone.
            let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
            let query = buffer.get(..length).unwrap_or_default().to_vec();
            let reply = self.reply(&query, client.ip(), true);
            if let Reply::Answer(answer) = reply {
                // The client asks again.
                let _ = socket.send_to(&answer, client).await;
                continue;
            }
            let Some(slot) = take_slot() else { continue };
            let (socket, server) = (Arc::clone(&socket), self.clone());
            tokio::spawn(async move {
                if let Some(answer) = server.answer(reply, &query, false, Arc::new(slot)).await {
                    let _ = socket.send_to(&answer, client).await;
                }
            });
        }
    }

    async fn serve_tcp(&self, listener: &TcpListener) {
        loop {
            let Ok((stream, client)) = listener.accept().await else {
                // Too many open files. Some close meanwhile.
                sleep(RETRY).await;
                continue;
            };
            let Some(slot) = take_slot() else { continue };
            let server = self.clone();
            tokio::spawn(async move {
                // A client that hangs up ends its queries.
                let _ = server.serve_connection(stream, client.ip(), Arc::new(slot)).await;
            });
        }
    }

    /// Answers the queries of one connection.
    async fn serve_connection(
        &self,
        mut stream: TcpStream,
        client: IpAddr,
        slot: Arc<OwnedSemaphorePermit>,
    ) -> Result<()> {
        loop {
            let query = timeout(IDLE_TIMEOUT, read_message(&mut stream)).await??;
            let answer = self.answer(self.reply(&query, client, false), &query, true, Arc::clone(&slot)).await;
            let Some(answer) = answer else { return Ok(()) };
            timeout(IDLE_TIMEOUT, write_message(&mut stream, &answer)).await??;
        }
    }

    fn reply(&self, query: &[u8], client: IpAddr, is_datagram: bool) -> Reply {
        let known = Known { tables: &self.tables.snapshot(), local: &self.local };
        let reply = match &self.container {
            Some(container) => container.borrow().reply(known, query, is_datagram),
            None => reply(known, query, client, is_datagram),
        };
        if matches!(reply, Reply::Answer(_)) {
            DNS_QUERIES.count("answered");
        }
        reply
    }

    /// Gets the answer. If no other server has one, Docker asks the next server of the container. None: that was no query.
    async fn answer(
        &self,
        reply: Reply,
        query: &[u8],
        is_tcp: bool,
        slot: Arc<OwnedSemaphorePermit>,
    ) -> Option<Vec<u8>> {
        let forwarded = match reply {
            Reply::Answer(answer) => return Some(answer),
            Reply::Forward(servers) => self.forwarder.ask(&servers, query, is_tcp, slot).await,
            Reply::AskEngine => inside::ask_engine(query, is_tcp).await.ok(),
        };
        DNS_QUERIES.count(if forwarded.is_some() { "forwarded" } else { "failed" });
        forwarded.or_else(|| Some(answer(&Query::parse(query)?, Code::ServerFailure, Vec::new(), !is_tcp)))
    }
}

/// The networks of the container that has an address.
fn membership(Known { tables, local }: Known<'_>, address: IpAddr) -> Option<Arc<Membership>> {
    local.addresses.membership(address).or_else(|| {
        let task = tables.tasks().iter().find(|task| task.addresses().any(|own| own == address));
        let of_service = |task: &ListedTask| Some(tables.membership_of(task, tables.services.find(&task.service_id)?));
        let attached = || {
            tables
                .attached()
                .iter()
                .find(|container| container.address == address)
                .map(|container| Arc::clone(&container.overlays.membership))
        };
        task.and_then(of_service).or_else(attached)
    })
}

/// Answers a query about a service, or names the servers that know the answer.
fn reply(known: Known<'_>, message: &[u8], client: IpAddr, is_datagram: bool) -> Reply {
    if let Some(answer) = own_answer(known, message, (client, false), is_datagram) {
        return Reply::Answer(answer);
    }
    let wanted: Vec<_> = membership(known, client)
        .iter()
        .flat_map(|asking| &asking.name_servers)
        .map(|server| SocketAddr::new(*server, 53))
        .collect();
    let mut servers = if wanted.is_empty() { servers_of_host(message) } else { wanted };
    // The machine may name this server, and would get its own query again.
    if gateway(known.tables).is_some_and(|own| client == own) {
        servers.retain(|server| server.ip() != client);
    }
    Reply::Forward(servers)
}

/// The answer of the agent itself. None: another server has to give it. `has_way_out`: the client is in a local network, too.
fn own_answer(
    known: Known<'_>,
    message: &[u8],
    (client, has_way_out): (IpAddr, bool),
    is_datagram: bool,
) -> Option<Vec<u8>> {
    let query = Query::parse(message)?;
    let answer = |code, records| Some(answer(&query, code, records, is_datagram));
    let (tables, asking) = (known.tables, membership(known, client));
    let is_internal =
        |membership: &Membership| tables.are_internal(membership.networks(), tables.is_separated_container(membership));
    match query.question().map_or(Found::Nothing, |question| names::look_up(known, &question.name, asking.as_deref())) {
        Found::Records(mut records) => {
            // Clients take the first one.
            let first = usize::from(query.id) % records.len().max(1);
            records.rotate_left(first);
            answer(Code::Ok, records)
        }
        Found::NoName => answer(Code::NoName, Vec::new()),
        // An internal container reaches no other name server, and could send data out by names.
        Found::Nothing if !has_way_out && asking.as_deref().is_some_and(is_internal) => {
            answer(Code::ServerFailure, Vec::new())
        }
        Found::Nothing => None,
    }
}

/// The name servers of the engine, or else of the host, in the order for this query.
fn servers_of_host(message: &[u8]) -> Vec<SocketAddr> {
    let of_engine = process::settings().servers;
    if !of_engine.is_empty() {
        return of_engine.into_iter().map(|server| SocketAddr::new(server, 53)).collect();
    }
    let host = ResolvConf::read("/etc/resolv.conf");
    let mut servers: Vec<_> = host.servers.iter().filter_map(resolv_conf::NameServer::socket).collect();
    if servers.is_empty() {
        // As all programs of the host do.
        return vec![(Ipv4Addr::LOCALHOST, 53).into()];
    }
    let first = message.get(1).map_or(0, |id| usize::from(*id)) % servers.len();
    if host.rotates() {
        servers.rotate_left(first);
    }
    servers
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "tests")]

    use simple_dns::rdata::RData;
    use simple_dns::{Packet, PacketFlag, RCODE};

    use super::names::tests::{service, tables, view_with};
    use super::*;
    use crate::model::task::State;

    /// A query with the sender's limit for datagrams, if it knows EDNS.
    fn query(name: &str, kind: u16, datagram_bytes: Option<u16>) -> Vec<u8> {
        let options = datagram_bytes.map(|size| [&[0, 0, 41][..], &size.to_be_bytes(), &[0; 6]].concat());
        let labels = name.split('.').map(|label| [&[u8::try_from(label.len()).unwrap()], label.as_bytes()].concat());
        let question = [labels.collect::<Vec<_>>().concat(), vec![0], kind.to_be_bytes().to_vec(), vec![0, 1]].concat();
        let head = [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, options.is_some().into()];
        [&head[..], &question, &options.unwrap_or_default()].concat()
    }

    /// The answer to a service. None: it is passed on.
    fn ask(tables: &Tables, client: [u8; 4], query: &[u8]) -> Option<Vec<u8>> {
        match reply(Known { tables, local: &Local::default() }, query, client.into(), true) {
            Reply::Answer(answer) => Some(answer),
            Reply::AskEngine => panic!("no container on the bridge has a server inside"),
            Reply::Forward(servers) => {
                assert_eq!(servers, [([10, 9, 9, 9], 53).into()], "those that the service wants");
                None
            }
        }
    }

    const CLIENT: [u8; 4] = [10, 210, 1, 2];

    fn cluster() -> SharedTables {
        let shop = |name, created| service(name, created, None, &[("back", "alias")]);
        let tasks = [("web.1.x", "web", State::Running, 2), ("db.1.y", "db", State::Running, 3)];
        view_with(&[shop("web", 1), shop("db", 2), service("other", 3, None, &[])], &tasks)
    }

    #[test]
    fn any_type_of_record_is_answered_for_a_service_and_only_addresses_exist() {
        let tables = cluster();
        let tables = tables.snapshot();
        // A, AAAA, ANY, MX, SSHFP, HTTPS, and one that does not exist.
        for (kind, records) in [(1, 1), (28, 0), (255, 1), (15, 0), (44, 0), (65, 0), (9_999, 0)] {
            let answer = ask(&tables, CLIENT, &query("DB", kind, None)).unwrap();
            assert_eq!((answer[3] & 0xf, answer[7], answer[11]), (0, records, 0), "type {kind}: {answer:?}");
            assert_eq!(ask(&tables, CLIENT, &query("example.com", kind, None)), None);
        }
        assert_eq!(ask(&tables, CLIENT, b"no query"), None);
    }

    #[test]
    fn server_inside_a_container_leaves_local_and_unknown_names_to_the_engine() {
        let tables = cluster();
        let container = inside::Container { address: CLIENT.into(), local_names: Some(["db".to_owned()].into()) };
        let is_answered = |name| {
            container.reply(Known { tables: &tables.snapshot(), local: &Local::default() }, &query(name, 1, None), true)
                != Reply::AskEngine
        };
        assert_eq!(
            ["web", "tasks.db", "DB", "other", "example.com"].map(is_answered),
            [true, true, false, false, false]
        );
    }

    #[test]
    fn address_of_a_task_has_its_name_for_those_who_find_the_service() {
        let tables = cluster();
        let tables = tables.snapshot();
        let name = |client, address: &str| {
            let query = query(&format!("{address}.in-addr.arpa"), 12, None);
            let answer = ask(&tables, client, &query)?;
            let answer = Packet::parse(&answer).unwrap();
            let names = answer.answers.iter().map(|record| match &record.rdata {
                RData::PTR(name) => name.to_string(),
                other => panic!("{other:?}"),
            });
            Some((answer.rcode(), names.collect::<String>()))
        };
        assert_eq!(name(CLIENT, "3.1.210.10"), Some((RCODE::NoError, "db.1.y.gossipd".to_owned())));
        assert_eq!(name(CLIENT, "9.1.210.10"), Some((RCODE::NameError, String::new())), "no task");
        assert_eq!(name(CLIENT, "9.2.210.10"), None, "an address of the private network");
        for full in ["db.1.y.gossipd", "db.1.y"] {
            let answer = ask(&tables, CLIENT, &query(full, 1, None)).unwrap();
            assert_eq!(answer.last_chunk(), Some(&[10, 210, 1, 3]), "{full}");
        }
        assert_eq!(ask(&tables, CLIENT, &query("db.1.yz", 1, None)), None);
    }

    #[test]
    fn names_exist_in_the_domain_of_containers_and_unknown_ones_end_there() {
        let tables = cluster();
        let tables = tables.snapshot();
        let code = |name: &str| ask(&tables, CLIENT, &query(name, 1, None)).map(|answer| (answer[3] & 0xf, answer[7]));
        assert_eq!(code("db.container.gossip.internal"), Some((0, 1)));
        assert_eq!(code("tasks.db.Container.gossip.internal"), Some((0, 1)));
        assert_eq!(code("example.com.container.gossip.internal"), Some((3, 0)));
        assert_eq!(code("container.gossip.internal"), Some((0, 0)));
        assert_eq!(code("mycontainer.gossip.internal"), None);
    }

    #[test]
    fn answer_has_as_many_addresses_as_the_client_takes() {
        let names: Vec<_> = (2..=101).map(|n| (format!("web.{n}.x"), n)).collect();
        let tasks: Vec<_> = names.iter().map(|(name, n)| (name.as_str(), "web", State::Running, *n)).collect();
        let tables = view_with(&[service("web", 1, None, &[])], &tasks);
        let tables = tables.snapshot();
        for (limit, expected, records) in
            [(None, 30, 0), (Some(100), 30, 1), (Some(1_232), 75, 1), (Some(9_999), 100, 1)]
        {
            let answer = ask(&tables, CLIENT, &query("web", 1, limit)).unwrap();
            let packet = Packet::parse(&answer).unwrap();
            assert!(answer.len() <= usize::from(limit.unwrap_or(0).max(512)), "{limit:?}");
            assert_eq!(packet.answers.len(), expected, "{limit:?}");
            assert_eq!(packet.has_flags(PacketFlag::TRUNCATION), expected < 100, "{limit:?}");
            assert_eq!(packet.opt().map(|opt| opt.udp_packet_size), (records > 0).then_some(BRIDGE_BYTES_MAX));
        }
    }

    #[tokio::test]
    async fn names_are_answered_over_tcp() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let tables = tables(&[service("web", 1, None, &[])]);
        let server = Server::new(tables, Local::default(), None);
        tokio::spawn(async move { server.serve_tcp(&listener).await });
        let mut stream = TcpStream::connect(address).await.unwrap();
        for _ in 0..2 {
            write_message(&mut stream, &query("web", 1, None)).await.unwrap();
            let answer = read_message(&mut stream).await.unwrap();
            let answer = Packet::parse(&answer).unwrap();
            assert!(answer.id() == 7 && answer.has_flags(PacketFlag::AUTHORITATIVE_ANSWER), "{answer:?}");
        }
    }
}
