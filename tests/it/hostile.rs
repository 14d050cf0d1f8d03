//! Attacks from the network without a certificate: reading traffic, forged and replayed datagrams, garbage on TCP, idle
//! connections, floods.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use gossipd::record::{Status, base36_decode};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, ClientConnection, DigitallySignedStruct, SignatureScheme, StreamOwned};

use crate::harness::{Node, unique_ip, wait_all_ready, wait_for, wait_for_probes, wait_for_status};
use crate::recording_proxy::RecordingProxy;

/// The largest UDP payload that the default profiles send.
const DATAGRAM_BYTES_MAX: usize = 1_200;
/// Offsets of the sender, the pair tag, the counter and the ciphertext in a datagram (see `wire::sealed_packet`).
const SENDER_AT: usize = 4;
const TAG_AT: usize = 20;
const COUNTER_AT: usize = 28;
const BODY_AT: usize = 32;

fn contains(bytes: &[u8], needle: &[u8]) -> bool {
    bytes.windows(needle.len()).any(|window| window == needle)
}

/// The member list of `observer`, without fields that change by themselves.
pub(crate) fn stable_members(observer: &Node) -> Vec<String> {
    let members = observer.members().unwrap();
    let row = |m: &gossipd::api::Member| {
        format!("{} {:?} {} {:?} {:?} {}", m.id, m.hostname, m.address, m.role, m.availability, m.is_self)
    };
    members.iter().map(row).collect()
}

// ---- eavesdropping --------------------------------------------------------------------------------------------------

#[test]
fn captured_traffic_contains_no_plaintext_names_ids_or_secrets() {
    let (proxy_a, a) = RecordingProxy::with_node("plain-host-alpha");
    let (proxy_b, b) = RecordingProxy::with_node("plain-host-beta");
    a.ctl(&["init", "--advertise-addr", &proxy_a.addr.to_string()]).ok();
    let (token, manager_token) = (a.token("worker"), a.token("manager"));
    let (remote, advertised) = (proxy_a.addr.to_string(), proxy_b.addr.to_string());
    b.ctl(&["join", "--token", &token, "--advertise-addr", &advertised, "--availability", "drain", &remote]).ok();
    wait_all_ready(&[&a, &b]);
    assert_eq!((a.addr(), b.addr()), (proxy_a.addr, proxy_b.addr));
    let ids = [a.id(), b.id()];
    let cluster = a.self_info().cluster.unwrap().id.to_string();
    wait_for_probes(&a);
    wait_for_probes(&b);
    // It warns that the node was drained.
    assert_eq!(b.ctl(&["leave"]).code, 0);
    wait_for_status(&a, &ids[1], Status::Left);

    let secret = |token: &str| token.rsplit('-').next().unwrap().to_owned();
    let mut needles: Vec<Vec<u8>> = vec![a.name.clone().into(), b.name.clone().into(), b"drain".to_vec()];
    needles.extend([&ids[0], &ids[1], &cluster].map(|id| id.clone().into_bytes()));
    needles.push(base36_decode::<16>(&cluster).unwrap().to_vec());
    for token in [&token, &manager_token] {
        needles.push(token.clone().into_bytes());
        needles.push(secret(token).into_bytes());
        needles.push(base36_decode::<16>(&secret(token)).unwrap().to_vec());
    }
    let mut senders = 0;
    for proxy in [&proxy_a, &proxy_b] {
        let (datagrams, streams) = (proxy.datagrams(), proxy.streams());
        assert!(
            !datagrams.is_empty() && streams.iter().any(|stream| !stream.is_empty()),
            "the proxy has recorded no traffic"
        );
        for datagram in &datagrams {
            assert!(datagram.len() <= DATAGRAM_BYTES_MAX, "a datagram of {} bytes", datagram.len());
            // Check of the search: the sender's id is in the plaintext header, so it must be found.
            senders += ids.iter().filter(|id| contains(datagram, &base36_decode::<16>(id).unwrap())).count();
        }
        for bytes in datagrams.iter().chain(&streams) {
            for needle in &needles {
                assert!(!contains(bytes, needle), "{:?} was sent in plaintext", String::from_utf8_lossy(needle));
            }
        }
    }
    assert!(senders > 0);
}

// ---- datagrams ------------------------------------------------------------------------------------------------------

/// A copy with one byte changed.
fn with_byte(datagram: &[u8], at: usize, change: impl Fn(u8) -> u8) -> Vec<u8> {
    let mut bytes = datagram.to_vec();
    bytes[at] = change(bytes[at]);
    bytes
}

#[test]
#[ignore = "slow"]
fn forged_and_replayed_datagrams_are_dropped_and_counted() {
    let (proxy_a, a) = RecordingProxy::with_node("a");
    let (proxy_b, b) = RecordingProxy::with_node("b");
    a.ctl(&["init", "--advertise-addr", &proxy_a.addr.to_string()]).ok();
    let token = a.token("worker");
    let (remote, advertised) = (proxy_a.addr.to_string(), proxy_b.addr.to_string());
    b.ctl(&["join", "--token", &token, "--advertise-addr", &advertised, &remote]).ok();
    let c = Node::started("c");
    c.join(&a, "worker");
    wait_all_ready(&[&a, &b, &c]);
    wait_for_probes(&a);
    wait_for_probes(&b);
    let before: Vec<_> = [&a, &b, &c].map(stable_members).into();

    let (to_a, to_b) = (proxy_a.datagrams(), proxy_b.datagrams());
    let target = a.self_info().cluster.unwrap().listen_addr;
    assert_ne!(target, proxy_a.addr);
    let good = to_a.first().unwrap();
    // Drop cause, and datagrams that are dropped for it: recorded ones, unchanged or modified. Datagrams with a valid
    // header get a high counter, so that they are not dropped as replays.
    let ahead = |datagram: &[u8]| with_byte(datagram, COUNTER_AT, |counter| counter ^ 0x40);
    let attacks: [(&str, Vec<Vec<u8>>); 9] = [
        ("short", vec![vec![], b"hello".to_vec(), vec![0; 47], good[..BODY_AT + 15].to_vec()]),
        (
            "version",
            vec![with_byte(good, 0, |version| version + 1), vec![0xff; 300], b"GET / HTTP/1.1\r\n\r\n".repeat(5)],
        ),
        ("cluster", vec![with_byte(good, 1, |tag| tag ^ 1), with_byte(good, 2, |tag| tag ^ 0x80)]),
        ("unknown", vec![with_byte(good, SENDER_AT, |id| id ^ 1), with_byte(good, SENDER_AT + 15, |id| id ^ 1)]),
        ("key", vec![with_byte(good, TAG_AT, |tag| tag ^ 1), with_byte(good, TAG_AT + 7, |tag| tag ^ 1)]),
        ("reflected", to_b.iter().filter(|datagram| sent_by(datagram, &a)).take(20).cloned().collect()),
        (
            "forged",
            (to_a.iter().map(|datagram| ahead(datagram)))
                .chain(to_a.iter().map(|datagram| ahead(&datagram[..datagram.len() - 1])))
                .chain((BODY_AT..good.len()).map(|at| with_byte(&ahead(good), at, |byte| byte ^ 0x10)))
                .take(2_000)
                .collect(),
        ),
        ("replayed", to_a.clone()),
        ("oversized", vec![vec![1; DATAGRAM_BYTES_MAX + 1], vec![0; 9_000], vec![0xff; 60_000]]),
    ];
    let attacker = UdpSocket::bind((unique_ip(), 0)).unwrap();
    for (cause, datagrams) in attacks {
        assert!(!datagrams.is_empty(), "{cause}");
        let series = format!("gossipd_datagrams_dropped_total{{cause=\"{cause}\"}}");
        let count = || a.metric(&series).unwrap_or_default();
        let earlier = count();
        for datagram in &datagrams {
            attacker.send_to(datagram, target).unwrap();
        }
        wait_for(&format!("drops by {cause} to be counted"), || {
            let now = count();
            if now > earlier { Ok(()) } else { Err(format!("{now} as before")) }
        });
    }
    // Datagrams for one node are invalid for another.
    let target_c = c.self_info().cluster.unwrap().listen_addr;
    for datagram in to_a.iter().chain(&to_b) {
        attacker.send_to(datagram, target_c).unwrap();
    }
    wait_for("drops on the third node", || {
        let refused = c.metric("gossipd_datagrams_dropped_total{cause=\"key\"}").unwrap_or_default();
        if refused > 0.0 { Ok(()) } else { Err("none".to_owned()) }
    });
    for node in [&a, &b, &c] {
        wait_for_probes(node);
    }
    wait_all_ready(&[&a, &b, &c]);
    assert_eq!([&a, &b, &c].map(stable_members), before.as_slice());
    // No datagram was answered.
    attacker.set_nonblocking(true).unwrap();
    assert!(attacker.recv(&mut [0; 2_000]).is_err(), "the attacker got a reply");
    // Dropped datagrams are logged at TRACE only.
    assert!(!a.log().contains("ERROR"), "{}", a.log());
}

fn sent_by(datagram: &[u8], node: &Node) -> bool {
    contains(&datagram[..BODY_AT.min(datagram.len())], &base36_decode::<16>(&node.id()).unwrap())
}

#[test]
#[ignore = "slow"]
fn replayed_datagrams_do_not_revive_a_node_that_left() {
    let (proxy, mut a) = RecordingProxy::with_node("a");
    a.ctl(&["init", "--advertise-addr", &proxy.addr.to_string()]).ok();
    let (b, c) = (Node::started("b"), Node::started("c"));
    b.join(&a, "worker");
    c.join(&a, "worker");
    wait_all_ready(&[&a, &b, &c]);
    wait_for_probes(&c);
    let (id, b_id) = (c.id(), b.id());
    let of_c = || proxy.datagrams().iter().filter(|datagram| sent_by(datagram, &c)).count();
    assert!(of_c() > 0);
    c.ctl(&["leave"]).ok();
    for observer in [&a, &b] {
        wait_for_status(observer, &id, Status::Left);
    }
    // After a restart, the node has no replay counters of the old datagrams.
    a.kill_and_restart();
    wait_all_ready(&[&a, &b]);
    wait_for_status(&a, &id, Status::Left);
    let recording = proxy.datagrams();
    let target = a.self_info().cluster.unwrap().listen_addr;
    let attacker = UdpSocket::bind((unique_ip(), 0)).unwrap();
    for datagram in recording.iter().chain(recording.iter().rev()) {
        attacker.send_to(datagram, target).unwrap();
    }
    for observer in [&a, &b] {
        wait_for_probes(observer);
        let status = observer.member(&id).unwrap().status;
        assert_eq!(status, Status::Left, "{} accepted a replayed datagram", observer.name);
    }
    wait_for_status(&a, &b_id, Status::Ready);
    wait_all_ready(&[&a, &b]);
}

// ---- connections ----------------------------------------------------------------------------------------------------

/// Accepts any server certificate.
#[derive(Debug)]
struct AcceptAnyCertificate(Arc<CryptoProvider>);

impl ServerCertVerifier for AcceptAnyCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}

/// The certificates and the private key of a client.
pub(crate) type ClientKey = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// A TLS connection of a member, or of a client without a certificate.
fn connect(to: SocketAddr, key: Option<&ClientKey>) -> StreamOwned<ClientConnection, TcpStream> {
    #[allow(deprecated, reason = "it lacks only post-quantum algorithms, which nodes do not use")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAnyCertificate(provider)));
    let mut config = match key {
        Some((chain, key)) => config.with_client_auth_cert(chain.clone(), key.clone_key()).unwrap(),
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"gossipd/1".to_vec()];
    let connection = ClientConnection::new(Arc::new(config), ServerName::try_from("gossipd").unwrap()).unwrap();
    let stream = TcpStream::connect(to).unwrap();
    // Else the end of the handshake and the message wait for each other's acknowledgement.
    stream.set_nodelay(true).unwrap();
    StreamOwned::new(connection, stream)
}

/// Sends `message` over TLS and returns everything that comes back until the connection closes.
pub(crate) fn response_to(to: SocketAddr, key: Option<&ClientKey>, message: &[u8]) -> Vec<u8> {
    let mut stream = connect(to, key);
    stream.write_all(message).unwrap();
    let mut response = Vec::new();
    // The daemon may close the connection without a TLS close_notify.
    let _ = stream.read_to_end(&mut response);
    response
}

/// Topic of requests between members.
pub(crate) const RPC: u8 = 1;

pub(crate) fn framed(topic: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len()).unwrap().to_be_bytes();
    [&[topic][..], &length, body].concat()
}

#[test]
fn tcp_clients_without_a_certificate_get_only_a_refusal() {
    const JOIN: u8 = 2;
    let nodes = crate::harness::start_cluster(&["a", "b"]);
    let [a, b] = nodes.as_slice() else { panic!("two nodes") };
    let before = [stable_members(a), stable_members(b)];
    let target = a.addr();

    let failed = || a.metric("gossipd_connections_total{result=\"failed\"}").unwrap_or_default();
    let earlier = failed();
    for plain in [&b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..], b"\x16\x03\x01\xff\xff", &[0; 5_000], &[0xff; 5_000]] {
        let mut stream = TcpStream::connect(target).unwrap();
        // The daemon may close the connection before all is written.
        let _ = stream.write_all(plain);
        let _ = stream.shutdown(std::net::Shutdown::Write);
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response);
        assert!(!contains(&response, b"a") || response.len() < 64, "{response:?}");
    }
    wait_for("failed connections to be counted", || {
        let now = failed();
        if now >= earlier + 4.0 { Ok(()) } else { Err(format!("{now}, before {earlier}")) }
    });

    // The TLS handshake succeeds, but without a client certificate only a join request is allowed.
    for body in [&b""[..], b"\x01", &[0; 900]] {
        assert_eq!(response_to(target, None, &framed(RPC, body)), b"", "an RPC without a certificate");
    }
    assert_eq!(response_to(target, None, &framed(7, b"x")), b"", "an unknown topic");
    assert_eq!(response_to(target, None, &[JOIN, 0xff, 0xff, 0xff, 0xff, 1]), b"", "4 GiB announced");
    assert_eq!(response_to(target, None, &framed(JOIN, &[0; 2_000])), b"", "a join request above the size limit");
    let refusal = response_to(target, None, &framed(JOIN, &[0xee; 100]));
    assert!(contains(&refusal, b"compatible versions"), "{}", String::from_utf8_lossy(&refusal));
    for needle in [a.id(), b.id(), a.token("worker")] {
        assert!(!contains(&refusal, needle.as_bytes()));
    }

    wait_all_ready(&[a, b]);
    assert_eq!([stable_members(a), stable_members(b)], before);
    assert!(!a.log().contains("ERROR"), "{}", a.log());
}

/// Opens a connection from a given address, which `std::net::TcpStream` cannot do.
fn connect_from(
    runtime: &tokio::runtime::Runtime,
    from: std::net::Ipv4Addr,
    to: SocketAddr,
) -> std::io::Result<tokio::net::TcpStream> {
    runtime.block_on(async {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.bind(SocketAddr::from((from, 0)))?;
        socket.connect(to).await
    })
}

/// Waits until `manager` has refused a connection because of a limit.
fn wait_limit_reached(manager: &Node) {
    wait_for("the limit to be reached", || {
        let limited = manager.metric("gossipd_connections_total{result=\"limited\"}").unwrap_or_default();
        if limited >= 1.0 { Ok(()) } else { Err(format!("{limited} refused")) }
    });
}

#[test]
fn half_open_connections_from_one_address_do_not_block_joins() {
    let manager = Node::started("manager");
    manager.init();
    let target = manager.addr();
    let from = unique_ip();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let open = || connect_from(&runtime, from, target).unwrap();
    // Half of them send nothing, half begin a TLS handshake.
    let mut held_open: Vec<_> = (0..150).map(|_| open()).collect();
    for stream in held_open.iter().step_by(2) {
        let _ = stream.try_write(b"\x16\x03\x01\x02");
    }
    wait_limit_reached(&manager);
    let worker = Node::started("worker");
    worker.join(&manager, "worker");
    wait_all_ready(&[&manager, &worker]);
    // The daemon closes them after the handshake timeout.
    wait_for("the handshakes to time out", || {
        let failed = manager.metric("gossipd_connections_total{result=\"failed\"}").unwrap_or_default();
        if failed >= 64.0 { Ok(()) } else { Err(format!("{failed} of 64")) }
    });
    held_open.clear();
}

/// Keeps idle connections open until it is dropped: those that the other end closes are opened again.
struct IdleConnections {
    is_over: Arc<AtomicBool>,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl IdleConnections {
    /// Opens `each` connections from each address in `from`.
    fn open(from: Vec<std::net::Ipv4Addr>, each: usize, to: SocketAddr) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let (over, filled) = (Arc::clone(&is_over), std::sync::mpsc::channel());
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let open = |from| connect_from(&runtime, from, to).ok();
            let sources = || from.iter().flat_map(|from| std::iter::repeat_n(*from, each));
            let mut connections: Vec<_> = sources().map(|from| (from, open(from))).collect();
            filled.0.send(()).unwrap();
            while !over.load(Relaxed) {
                for (from, stream) in &mut connections {
                    let mut byte = [0];
                    let is_open = stream.as_ref().is_some_and(|stream| {
                        matches!(stream.try_read(&mut byte), Err(error) if error.kind() == std::io::ErrorKind::WouldBlock)
                    });
                    if !is_open {
                        *stream = open(*from);
                    }
                }
                // Lets the runtime process closed connections.
                runtime.block_on(async { tokio::time::sleep(std::time::Duration::from_millis(5)).await });
            }
        });
        filled.1.recv().unwrap();
        Self { is_over, thread: Some(thread) }
    }
}

impl Drop for IdleConnections {
    fn drop(&mut self) {
        self.is_over.store(true, Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

#[test]
#[ignore = "slow"]
fn idle_connections_from_nine_addresses_do_not_block_joins() {
    let manager = Node::started("manager");
    manager.init();
    let worker = Node::started("worker");
    let idle = IdleConnections::open((0..9).map(|_| unique_ip()).collect(), 64, manager.addr());
    wait_limit_reached(&manager);
    worker.join(&manager, "worker");
    wait_all_ready(&[&manager, &worker]);
    drop(idle);
}

#[test]
fn idle_metrics_connections_block_neither_joins_nor_the_api() {
    let ip = unique_ip();
    let metrics = SocketAddr::from((ip, crate::harness::free_port(ip)));
    // The daemon gets a low limit, so that this test needs few connections to reach it.
    let words = ["sh", "-c", "ulimit -n 256 && exec \"$0\" \"$@\""];
    let mut manager =
        Node::new("manager").with_config(&format!("[metrics]\nlisten = \"{metrics}\"\n")).wrapped_in(&words);
    manager.start();
    manager.init();
    let idle = IdleConnections::open(vec![unique_ip()], 400, metrics);
    let worker = Node::started("worker");
    worker.join(&manager, "worker");
    wait_all_ready(&[&manager, &worker]);
    drop(idle);
}

#[test]
fn daemon_out_of_file_descriptors_recovers_when_some_are_free() {
    let words = ["sh", "-c", "ulimit -n 48 && exec \"$0\" \"$@\""];
    let mut manager = Node::new("manager").wrapped_in(&words);
    manager.start();
    manager.init();
    let idle = IdleConnections::open(vec![unique_ip()], 64, manager.addr());
    drop(idle);
    let worker = Node::started("worker");
    worker.join(&manager, "worker");
    wait_all_ready(&[&manager, &worker]);
    assert!(manager.log().contains("the limit of open files is low"), "{}", manager.log());
}

#[test]
fn datagram_flood_does_not_block_the_api_or_sigterm() {
    let mut nodes = crate::harness::start_cluster(&["a", "b"]);
    let node = &nodes[0];
    let target = node.addr();
    // Cluster and sender are valid, so the daemon looks for a session key.
    let mut forged = vec![0x5a; 80];
    let flood_over = Arc::new(AtomicBool::new(false));
    forged[0] = 1;
    forged[1..SENDER_AT].copy_from_slice(&node.self_info().cluster.unwrap().id.as_bytes()[..3]);
    forged[SENDER_AT..TAG_AT].copy_from_slice(&base36_decode::<16>(&nodes[1].id()).unwrap());
    let flood = |_| {
        let (is_over, forged) = (Arc::clone(&flood_over), forged.clone());
        std::thread::spawn(move || {
            let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
            // Bounded, in case the test fails.
            for _ in 0..20_000_000_u32 {
                if is_over.load(Relaxed) {
                    return;
                }
                let _ = socket.send_to(&forged, target);
            }
        })
    };
    let floods: Vec<_> = (0..4).map(flood).collect();
    wait_for("the flood to arrive", || {
        let dropped = node.metric("gossipd_datagrams_dropped_total{cause=\"key\"}").unwrap_or_default();
        if dropped > 10_000.0 { Ok(()) } else { Err(format!("{dropped} dropped")) }
    });
    node.ctl(&["members"]).ok();
    node.ctl(&["join-token", "worker"]).ok();
    // SIGTERM works during the flood.
    assert_eq!(nodes[0].terminate(), 0);
    assert!(floods.iter().all(|flood| !flood.is_finished()), "the flood ended before the daemon did");
    flood_over.store(true, Relaxed);
    floods.into_iter().for_each(|flood| flood.join().unwrap());
}
