//! CPU time of the store for spec entries, 50,000 by default:
//! `cargo bench -p gossipd-core --features bench --bench specs -- [ENTRIES]`.
//!
//! Two nodes in one process, without disk, sockets and TLS. It prints
//! - the start of a node that has all entries on its disk, verified by itself or not (a disk from elsewhere), and of one in a
//!   cluster that has removed 4,000 nodes;
//! - one new entry, without its signature;
//! - the first sync of a new node: its CPU time, that of its peer, and the longest single step.
#![forbid(unsafe_code)]
#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::cast_precision_loss,
    reason = "a benchmark that cannot go on fails where it stands"
)]

use std::net::SocketAddr;
use std::time::{Duration, Instant, UNIX_EPOCH};

use gossipd_core::ca::{Authority, CERT_EXPIRY_MAX, NodeKey};
use gossipd_core::node::{self, Command, Config, Effect, LoadedSpec, Node, Now, Peer, RpcId, SpecChange, Start};
use gossipd_core::record::format::Since;
use gossipd_core::record::spec::{Hlc, SpecEntry, SpecValue, Subject, Timestamp};
use gossipd_core::record::{Availability, ClusterId, Details, NodeId, NodeMeta, Role};
use gossipd_core::wire::certificate::{Anchor, Credential};
use gossipd_core::wire::protocol::Protocol;
use gossipd_core::wire::signed_spec::SignedSpec;

const CLUSTER: ClusterId = ClusterId::from_bytes([7; 16]);
const NOW: Now = Now { mono: node::Instant::from_micros(1_000_000), unix_ms: 1_780_000_000_000 };
/// Managers that have signed the entries.
const SIGNERS: u8 = 3;
/// Virtual time of the first sync, at most.
const SYNC_MAX: Duration = Duration::from_secs(3_600);

fn id(n: u8) -> NodeId {
    NodeId::from_bytes([n; 16])
}

fn addr(n: u8) -> SocketAddr {
    ([127, 0, 0, n], 7946).into()
}

fn meta(n: u8) -> NodeMeta {
    NodeMeta {
        hostname: format!("node{n}"),
        role: Role::Manager,
        availability: Availability::Active,
        data_path_addr: addr(n).ip(),
        agent_version: "0.2.0".to_owned(),
        os: "linux".to_owned(),
        arch: "x86_64".to_owned(),
        joined_at_ms: NOW.unix_ms,
        started_generation: 0,
        left: false,
        maintenance_s: 0,
        details: Details::default(),
        protocols: Since(Protocol::SPOKEN),
        services_agent: Since::default(),
        shuts_down: Since::default(),
        cannot_store: Since::default(),
    }
}

struct Cluster {
    authority: Authority,
    certificate: Vec<u8>,
}

impl Cluster {
    fn new() -> Self {
        let key = NodeKey::from_seed(&[7; 32]).unwrap();
        let (certificate, _, authority) = Authority::create(CLUSTER, key, UNIX_EPOCH).unwrap();
        Self { authority, certificate }
    }

    fn credential(&self, n: u8) -> Credential {
        let key = NodeKey::from_seed(&[n; 32]).unwrap();
        let now = UNIX_EPOCH + Duration::from_millis(NOW.unix_ms);
        let issued =
            self.authority.issue(id(n), Role::Manager, key.public(), CERT_EXPIRY_MAX, now, Hlc::default()).unwrap();
        Credential::new(&issued.certificate, key.der()).unwrap()
    }

    /// Registers of 400 bytes, as services and configs have.
    fn registers(&self, count: u64) -> Vec<SignedSpec> {
        self.entries(count, |n| (Subject::Cluster, SpecValue::Register(format!("config/{n}"), Some("x".repeat(400)))))
    }

    fn removals(&self, count: u64) -> Vec<SignedSpec> {
        let removed =
            |n: u64| NodeId::from_bytes(*[n + 1_000, n].map(u64::to_be_bytes).as_flattened().first_chunk().unwrap());
        self.entries(count, |n| (Subject::Node(removed(n)), SpecValue::Removed))
    }

    fn entries(&self, count: u64, value: impl Fn(u64) -> (Subject, SpecValue)) -> Vec<SignedSpec> {
        let signers: Vec<_> = (1..=SIGNERS).map(|n| (id(n), self.credential(n))).collect();
        let sign = |(n, (signer, credential)): (u64, &(NodeId, Credential))| {
            let (subject, value) = value(n);
            let timestamp = Timestamp { at: Hlc::from_ms(NOW.unix_ms - count + n), signer: *signer };
            let entry = SpecEntry { subject, value, reason: None, deadline_ms: None, timestamp };
            SignedSpec::sign(&entry, CLUSTER, credential)
        };
        (0..count).zip(signers.iter().cycle()).map(sign).collect()
    }

    fn start(&self, n: u8, specs: Vec<LoadedSpec>, contacts: Vec<SocketAddr>) -> Node {
        // A fresh anchor: it has not seen any certificate yet.
        let anchor = Anchor::new(&self.certificate).unwrap();
        let start = Start {
            cluster: CLUSTER,
            id: id(n),
            generation: NOW.unix_ms / 1_000,
            addr: addr(n),
            meta: meta(n),
            anchors: anchor.into(),
            credential: self.credential(n),
            specs,
            collected: Vec::new(),
            proofs: Vec::new(),
            tables: Vec::new(),
            seed: [n; 32],
            contacts,
            known_members: Vec::new(),
            config: Config::patient(),
        };
        Node::new(start, NOW)
    }
}

/// One of the two nodes, with the time that its inputs have taken.
struct Timed {
    node: Node,
    addr: SocketAddr,
    total: Duration,
    longest: (Duration, &'static str),
}

impl Timed {
    fn new(node: Node) -> Self {
        let addr = node.identity().addr;
        Self { node, addr, total: Duration::ZERO, longest: (Duration::ZERO, "") }
    }

    fn step<T>(&mut self, name: &'static str, input: impl FnOnce(&mut Node) -> T) -> T {
        let begin = Instant::now();
        let result = input(&mut self.node);
        let took = begin.elapsed();
        self.total += took;
        self.longest = self.longest.max((took, name));
        result
    }

    fn peer(&self) -> Peer {
        Peer { id: self.node.identity().id, role: Role::Manager }
    }
}

enum Message {
    Datagram(Vec<u8>),
    Request(RpcId, Vec<u8>),
}

/// What one node wants to send to the other. Everything is stored at once.
fn messages(from: &mut Timed, now: Now) -> Vec<Message> {
    let mut out = Vec::new();
    while let Some(effect) = from.node.poll_effect() {
        match effect {
            Effect::Send { bytes, .. } => out.push(Message::Datagram(bytes)),
            Effect::Rpc { id, request, .. } => out.push(Message::Request(id, request)),
            Effect::StoreSpec { slot, spec } => {
                from.step("command", |node| node.handle_command(now, Command::SpecStored { slot, spec }));
            }
            _ => {}
        }
    }
    out
}

/// Lets both nodes talk until the second one has all entries of the first.
fn sync(peer: &mut Timed, new: &mut Timed) -> u128 {
    let mut now = NOW;
    while new.node.spec_count() < peer.node.spec_count() {
        assert!(now.mono < NOW.mono + SYNC_MAX, "{} entries arrived", new.node.spec_count());
        for is_new in [true, false] {
            let (from, to) = if is_new { (&mut *new, &mut *peer) } else { (&mut *peer, &mut *new) };
            if from.node.next_timeout().is_some_and(|due| due <= now.mono) {
                from.step("timer", |node| node.handle_timeout(now));
            }
            for message in messages(from, now) {
                match message {
                    Message::Datagram(mut bytes) => {
                        to.step("datagram", |node| _ = node.handle_datagram(now, &mut bytes))
                    }
                    Message::Request(id, request) => {
                        let requester = from.peer();
                        let reply = to.step("request", |node| node.handle_request(now, requester, &request)).unwrap();
                        let peer = to.peer();
                        from.step("reply", |node| node.handle_reply(now, id, Ok((peer, &reply))));
                    }
                }
            }
        }
        now = Now { mono: now.mono + Duration::from_millis(1), unix_ms: now.unix_ms + 1 };
    }
    (now.mono - NOW.mono).as_millis()
}

fn main() {
    let count = std::env::args().skip(1).find_map(|arg| arg.parse().ok()).unwrap_or(50_000);
    let cluster = Cluster::new();
    let entries = cluster.registers(count);
    let ms = |time: Duration| time.as_secs_f64() * 1_000.0;

    let mut loaded = None;
    for (name, is_verified) in [("of another node", false), ("its own", true)] {
        let specs = entries.iter().map(|signed| LoadedSpec { signed: signed.clone(), is_verified }).collect();
        let begin = Instant::now();
        let node = cluster.start(1, specs, Vec::new());
        println!("start with {count} entries, {name}: {:.0} ms", ms(begin.elapsed()));
        assert_eq!(node.spec_count() as u64, count);
        loaded = Some(node);
    }
    let mut peer = Timed::new(loaded.unwrap());

    let removals = cluster.removals(4_000);
    let specs = removals.into_iter().map(|signed| LoadedSpec { signed, is_verified: true }).collect();
    let begin = Instant::now();
    let node = cluster.start(1, specs, Vec::new());
    println!("start with {} removed nodes: {:.0} ms", node.spec_count(), ms(begin.elapsed()));

    let mut new = Timed::new(cluster.start(4, Vec::new(), vec![peer.addr]));
    let virtual_ms = sync(&mut peer, &mut new);
    for (name, node) in [("new node", &new), ("its peer", &peer)] {
        println!(
            "first sync, {name}: {:.0} ms, longest step {:.1} ms, a {}",
            ms(node.total),
            ms(node.longest.0),
            node.longest.1
        );
    }
    println!("first sync, round trips of 1 ms: {virtual_ms} ms");

    let change = |n: u64| SpecChange {
        subject: Subject::Cluster,
        value: SpecValue::Register(format!("new/{n}"), Some("x".repeat(400))),
        reason: None,
        deadline_ms: None,
    };
    let mut spent = Duration::ZERO;
    for n in 0..1_000 {
        let signed = peer.node.handle_spec_changes(NOW, vec![change(n)]).unwrap();
        let begin = Instant::now();
        peer.node.handle_command(NOW, Command::OwnSpecsStored(signed));
        while peer.node.poll_effect().is_some() {}
        spent += begin.elapsed();
    }
    println!("new entry: {:.3} ms, one signature verified", ms(spent) / 1_000.0);
}
