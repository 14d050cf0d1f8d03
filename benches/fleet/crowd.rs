//! Members that one process speaks for. Each of them is a real protocol core with a certificate of the daemon's CA, and has an address of its own on
//! loopback. It knows only the daemon, and its clock stands still, so it only answers. Only the first member, the hub, knows all members and endpoints.
//! It answers each sync, whichever member the daemon asks.

use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use gossipd::ca::{Authority, NodeKey, random};
use gossipd::node::{Command, Config, Effect, Instant, Node, Now, Peer, PreformedCluster, SharedCache, Start, Write};
use gossipd::record::format::Since;
use gossipd::record::network::{
    Endpoint, EndpointId, HOST_NETWORK, NetworkId, Protocol, PublishMode, PublishedPort, Service,
};
use gossipd::record::spec::Hlc;
use gossipd::record::{Availability, ClusterId, Details, NodeId, NodeMeta, Role};
use gossipd::wire::certificate::{Anchor, Credential, SERVER_NAME};
use gossipd::wire::endpoint_delta::{Broadcast, Delta, EndpointRequest, IHave, RingRange, Scope};
use gossipd::wire::packet::Writer;
use gossipd::wire::rpc::{Reply, Request};
use gossipd::wire::{KeyAgreement, codec};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use socket2::{Domain, Socket, Type};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::spawn_local;
use tokio_rustls::{TlsAcceptor, TlsConnector};

const FIRST_IP: Ipv4Addr = Ipv4Addr::new(127, 6, 0, 1);
const PORT: u16 = 17_946;
const ALPN: &[u8] = b"gossipd/1";
const HOST: Scope = Scope::Network(NetworkId::HOST);
/// Endpoints of each service.
pub(crate) const OF_SERVICE: usize = 20;
/// A member gets so many announcements of each change, and one member in `BRANCHES` passes a change on to so many.
const ANNOUNCEMENTS: usize = 9;
const BRANCHES: usize = 4;

struct Member {
    node: RefCell<Node>,
    socket: UdpSocket,
    certificate: Vec<u8>,
    key: Vec<u8>,
}

pub(crate) struct Crowd {
    members: Vec<Member>,
    daemon: (Peer, SocketAddr),
    ca: Vec<u8>,
    /// Of each member.
    endpoints: usize,
}

fn now() -> Now {
    let unix_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis().try_into().unwrap();
    Now { mono: Instant::ZERO, unix_ms }
}

pub(crate) fn below(limit: usize) -> usize {
    u32::from_be_bytes(random().unwrap()) as usize % limit
}

fn ip(n: usize) -> IpAddr {
    Ipv4Addr::from_bits(FIRST_IP.to_bits() + u32::try_from(n).unwrap()).into()
}

/// Endpoint `slot` of member `n`, of `members`. The endpoints of a service are on different members.
fn endpoint((n, members): (usize, usize), slot: usize, turn: usize) -> (EndpointId, Option<Endpoint>) {
    let (number, port) = (slot * members + n, 20_000 + u16::try_from(slot).unwrap());
    let name = format!("s{}", number / OF_SERVICE);
    let endpoint = Endpoint {
        service: Some(Service { id: name.clone(), name, vip_v4: None, vip_v6: None }),
        task: Some(format!("t{number}")),
        addresses: vec![format!("{}/32", ip(n)).parse().unwrap()],
        ports: vec![PublishedPort { protocol: Protocol::Tcp, published: port, target: 80, mode: PublishMode::Host }],
        labels: [("turn".to_owned(), turn.to_string())].into(),
        ..Endpoint::default()
    };
    let id = (number as u128 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
    (EndpointId::from_bytes(id.to_be_bytes()), Some(endpoint))
}

/// Writes into the own tables of a core. Returns the signed delta.
fn write(node: &mut Node, write: Write) -> Delta {
    let scope = if matches!(write, Write::Attach { .. }) { Scope::Attachments } else { HOST };
    let (me, since) = (node.identity().id, node.endpoints().version(scope, node.identity().id));
    node.handle_write(now(), write).unwrap();
    while let Some(effect) = node.poll_effect() {
        if let Effect::StoreDelta { delta, .. } = effect {
            node.handle_command(now(), Command::DeltaStored(delta));
        }
    }
    node.endpoints().delta_since(scope, me, since).unwrap()
}

fn attach(node: &mut Node) -> Delta {
    let vtep = node.identity().addr.ip();
    write(node, Write::Attach { network: NetworkId::HOST, name: HOST_NETWORK.to_owned(), vtep, mac: None })
}

/// Lets a core answer a request, and drops what else it wants to send.
fn serve(node: &mut Node, peer: Peer, request: &[u8]) -> Vec<u8> {
    let reply = node.handle_request(now(), peer, request).unwrap();
    while node.poll_effect().is_some() {}
    reply
}

async fn send_message(stream: &mut (impl AsyncWrite + Unpin), body: &[u8]) -> std::io::Result<()> {
    stream.write_all(&[&[1][..], &u32::try_from(body.len()).unwrap().to_be_bytes(), body].concat()).await?;
    stream.flush().await
}

async fn read_message(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<Vec<u8>> {
    let topic = stream.read_u8().await?;
    let mut body = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut body).await?;
    if topic == 1 { Ok(body) } else { Err(std::io::Error::other("the crowd answers requests of the core only")) }
}

impl Crowd {
    /// `state_dir`: that of the daemon, which has founded the cluster.
    pub(crate) async fn new(
        state_dir: &Path,
        daemon: (NodeId, SocketAddr),
        count: usize,
        endpoints: usize,
    ) -> Rc<Self> {
        let stored: serde_json::Value =
            serde_json::from_slice(&std::fs::read(state_dir.join("cluster.json")).unwrap()).unwrap();
        let cluster: ClusterId = stored["cluster_id"].as_str().unwrap().parse().unwrap();
        let [ca, key] = ["certificate", "key"]
            .map(|name| hex::decode(stored["manager"]["cas"][0][name].as_str().unwrap()).unwrap());
        let authority = Authority::load(cluster, &key, SystemTime::now()).unwrap();
        let mut members = Vec::new();
        for n in 0..count {
            let (id, key, addr) =
                (NodeId::from_bytes(random().unwrap()), NodeKey::generate().unwrap(), (ip(n), PORT).into());
            let issued = authority.issue(
                id,
                Role::Worker,
                key.public(),
                Duration::from_secs(86_400),
                SystemTime::now(),
                Hlc::default(),
            );
            let certificate = issued.unwrap().certificate;
            let start = Start {
                cluster,
                id,
                generation: now().unix_ms / 1_000,
                addr,
                meta: meta(n),
                anchors: Anchor::new(&ca).unwrap().into(),
                credential: Credential::new(&certificate, key.der()).unwrap(),
                specs: Vec::new(),
                collected: Vec::new(),
                proofs: Vec::new(),
                tables: Vec::new(),
                seed: random().unwrap(),
                contacts: Vec::new(),
                known_members: Vec::new(),
                config: Config::patient(),
            };
            let (node, socket) = (RefCell::new(Node::new(start, now())), UdpSocket::bind(addr).await.unwrap());
            members.push(Member { node, socket, certificate, key: key.der().to_vec() });
        }
        let entries = members.iter().map(|member| member.node.borrow().own_entry()).collect();
        let all = PreformedCluster::new(&SharedCache::new(KeyAgreement::X25519), entries).unwrap();
        members[0].node.borrow_mut().join_preformed(now(), &all);
        let daemon = (Peer { id: daemon.0, role: Role::Manager }, daemon.1);
        let crowd = Rc::new(Self { members, daemon, ca, endpoints: endpoints / count });
        for (n, member) in crowd.members.iter().enumerate() {
            let endpoints = (0..crowd.endpoints).map(|slot| endpoint((n, count), slot, 0)).collect();
            let attachment = attach(&mut member.node.borrow_mut());
            let table = write(&mut member.node.borrow_mut(), Write::Set { network: NetworkId::HOST, endpoints });
            [attachment, table].into_iter().for_each(|delta| crowd.tell_hub(delta));
        }
        crowd
    }

    fn tell_hub(&self, delta: Delta) {
        let peer = Peer { id: delta.owner, role: Role::Worker };
        let request = Request::Endpoints(EndpointRequest::Fetch { wants: Vec::new(), deltas: vec![delta] });
        serve(&mut self.members[0].node.borrow_mut(), peer, &request.to_bytes());
    }

    /// Begins to answer, and makes itself known to the daemon.
    pub(crate) async fn meet_daemon(self: &Rc<Self>) {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        // All addresses of the crowd, and none that another machine reaches.
        socket.bind_device(Some(b"lo")).unwrap();
        socket.set_reuse_address(true).unwrap();
        socket.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT)).into()).unwrap();
        socket.listen(128).and_then(|()| socket.set_nonblocking(true)).unwrap();
        let (listener, crowd) = (TcpListener::from_std(socket.into()).unwrap(), Rc::clone(self));
        spawn_local(async move {
            while let Ok((stream, _)) = listener.accept().await {
                spawn_local(Rc::clone(&crowd).answer_connection(stream));
            }
        });
        let sender = Box::new(self.members[0].node.borrow().own_entry());
        let reply = self.ask_daemon(&Request::Sync { sender, members: None, specs: [0; 16] }).await;
        let Reply::State { members: Some(mut members), .. } = reply else { panic!("the daemon answers {reply:?}") };
        members.retain(|entry| entry.id() == self.daemon.0.id);
        let push = Request::PushMembers { members }.to_bytes();
        for (n, member) in self.members.iter().enumerate() {
            serve(&mut member.node.borrow_mut(), self.daemon.0, &push);
            spawn_local(Rc::clone(self).answer_datagrams(n));
        }
    }

    fn identity(&self, n: usize) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
        let Member { certificate, key, .. } = &self.members[n];
        (vec![certificate.clone().into(), self.ca.clone().into()], PrivateKeyDer::Pkcs8(key.clone().into()))
    }

    async fn ask_daemon(&self, request: &Request) -> Reply {
        let (mut roots, (chain, key)) = (RootCertStore::empty(), self.identity(0));
        roots.add(self.ca.clone().into()).unwrap();
        #[allow(deprecated, reason = "its replacement needs the provider of ring, which is deprecated, too")]
        let mut config =
            ClientConfig::builder().with_root_certificates(roots).with_client_auth_cert(chain, key).unwrap();
        config.alpn_protocols = vec![ALPN.to_vec()];
        let stream = TcpStream::connect(self.daemon.1).await.unwrap();
        let mut stream =
            TlsConnector::from(Arc::new(config)).connect(SERVER_NAME.try_into().unwrap(), stream).await.unwrap();
        send_message(&mut stream, &request.to_bytes()).await.unwrap();
        Reply::from_bytes(&read_message(&mut stream).await.unwrap()).unwrap()
    }

    async fn answer_connection(self: Rc<Self>, stream: TcpStream) -> std::io::Result<()> {
        let IpAddr::V4(asked) = stream.local_addr()?.ip() else { return Ok(()) };
        let n = asked.to_bits().wrapping_sub(FIRST_IP.to_bits()) as usize;
        let Some(member) = self.members.get(n) else { return Ok(()) };
        let (chain, key) = self.identity(n);
        #[allow(deprecated, reason = "its replacement needs the provider of ring, which is deprecated, too")]
        let mut config = ServerConfig::builder().with_no_client_auth().with_single_cert(chain, key).unwrap();
        config.alpn_protocols = vec![ALPN.to_vec()];
        stream.set_nodelay(true)?;
        let mut stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await?;
        let request = read_message(&mut stream).await?;
        let is_probe = matches!(Request::from_bytes(&request), Ok(Request::Alive { .. }));
        let mut reply =
            serve(&mut self.members[if is_probe { n } else { 0 }].node.borrow_mut(), self.daemon.0, &request);
        if let Ok(Reply::MemberBuckets { buckets, specs, endpoints, .. }) = Reply::from_bytes(&reply) {
            let members = vec![member.node.borrow().own_entry()];
            reply = Reply::MemberBuckets { members, buckets, specs, endpoints }.answer_to(&request);
        }
        send_message(&mut stream, &reply).await?;
        stream.shutdown().await
    }

    async fn answer_datagrams(self: Rc<Self>, n: usize) {
        let (Member { node, socket, .. }, mut buffer) = (&self.members[n], vec![0; 1_500]);
        while let Ok(length) = socket.recv(&mut buffer).await {
            let node = &mut *node.borrow_mut();
            node.handle_datagram(now(), &mut buffer[..length]);
            while let Some(effect) = node.poll_effect() {
                match effect {
                    Effect::Send { to, bytes } if to == self.daemon.1 => _ = socket.try_send_to(&bytes, to),
                    _ => {}
                }
            }
        }
    }

    /// A random member sends a datagram to the daemon.
    async fn send(&self, fill: impl FnOnce(&mut Writer)) {
        let (member, mut writer) = (&self.members[below(self.members.len())], Writer::new(1_100));
        fill(&mut writer);
        let datagram = member.node.borrow_mut().seal(self.daemon.0.id, &writer.finish()).unwrap();
        member.socket.send_to(&datagram, self.daemon.1).await.unwrap();
    }

    /// A random member changes one of its endpoints, but none of the first service. The daemon gets what a member gets on average.
    pub(crate) async fn change(&self, turn: usize) {
        let count = self.members.len();
        let (n, slot) = std::iter::repeat_with(|| (below(count), below(self.endpoints)))
            .find(|(n, slot)| slot * count + n >= OF_SERVICE)
            .unwrap();
        let endpoints = vec![endpoint((n, count), slot, turn)];
        let delta = write(&mut self.members[n].node.borrow_mut(), Write::Set { network: NetworkId::HOST, endpoints });
        let (owner, version) = (delta.owner, delta.version());
        let some_members = u64::MAX / count as u64 * 20;
        let range = turn
            .is_multiple_of(BRANCHES)
            .then(|| RingRange(RingRange::up_to(self.daemon.0.id).0.wrapping_add(some_members)));
        let mut body = Vec::new();
        Broadcast::append(range, &codec::encode(&delta), &mut body);
        self.tell_hub(delta);
        self.send(|writer| _ = writer.deltas(&body)).await;
        for _ in 0..ANNOUNCEMENTS {
            self.send(|writer| {
                _ = writer.ihave(&[IHave { scope: HOST, owner, version, is_large: false, range: None }])
            })
            .await;
        }
    }
}

fn meta(n: usize) -> NodeMeta {
    NodeMeta {
        hostname: format!("crowd{n}"),
        role: Role::Worker,
        availability: Availability::Active,
        data_path_addr: ip(n),
        agent_version: env!("CARGO_PKG_VERSION").to_owned(),
        os: "linux".to_owned(),
        arch: "x86_64".to_owned(),
        joined_at_ms: now().unix_ms,
        started_generation: 0,
        left: false,
        maintenance_s: 0,
        details: Details::default(),
        protocols: Since::default(),
        services_agent: Since::default(),
        shuts_down: Since::default(),
        cannot_store: Since::default(),
    }
}
