//! Time from `kill -9` of a daemon until other programs stop using its service: DNS, nginx, HAProxy.
//!
//! ```console
//! $ cargo bench --bench discovery -- [--programs DIR]
//! ```
//! `--programs target/dist` measures the programs as they are packaged.
//!
//! Three nodes on loopback addresses, each with a web server that goes on after the kill. So the last answer through a
//! proxy shows when the proxy has dropped the node. Programs that are not installed are left out.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::indexing_slicing, clippy::print_stdout)]

use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use gossipd::api::{Member, SelfInfo};
use nix::sys::signal::Signal;
use testkit::daemons::{
    self, Build, Output, command, form_cluster, free_port, unique_ip, wait_all_ready, wait_for, with_fixed_port,
};
use testkit::web::{Program, WebServer, get, proxy_commands};

/// gossipd as cargo has built it.
struct Built;

impl Build for Built {
    const GOSSIPD: &'static str = env!("CARGO_BIN_EXE_gossipd");
    type SelfInfo = SelfInfo;
    type Member = Member;
}

type Node = daemons::Node<Built>;

const ROUNDS: usize = 20;
const NAMES: [&str; 3] = ["one", "two", "three"];

/// The folder with `gossipd` and `gossipctl`.
fn programs() -> PathBuf {
    match std::env::args().skip_while(|argument| argument != "--programs").nth(1) {
        Some(folder) => Path::new(&folder).canonicalize().unwrap_or_else(|error| panic!("{folder}: {error}")),
        None => Path::new(Built::GOSSIPD).parent().unwrap().to_owned(),
    }
}

/// The body of a successful answer, or nothing.
fn body(addr: SocketAddr, path: &str) -> Option<String> {
    get(addr, path).ok().filter(|response| response.status == 200).map(|response| response.body)
}

/// A DNS query for the addresses of `web.service.gossip.internal`.
fn resolve(server: SocketAddr) -> Vec<u8> {
    let mut query = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in ["web", "service", "gossip", "internal", ""] {
        query.push(u8::try_from(label.len()).unwrap());
        query.extend(label.bytes());
    }
    query.extend([0, 1, 0, 1]);
    let socket = UdpSocket::bind((server.ip(), 0)).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    socket.send_to(&query, server).unwrap();
    let mut answer = vec![0; 512];
    let length = socket.recv(&mut answer).unwrap_or_default();
    answer.truncate(length);
    answer
}

/// Polls until `uses_node` has been false for `calm`. Returns the time of its last `true`.
fn last_use(start: Instant, calm: Duration, uses_node: impl Fn() -> bool) -> Duration {
    let mut last = Duration::ZERO;
    while start.elapsed() < last + calm {
        if uses_node() {
            last = start.elapsed();
        }
        thread::sleep(Duration::from_millis(1));
    }
    last
}

fn has(program: &str) -> bool {
    let found = Output::of(command("sh").args(["-c", "PATH=$PATH:/usr/sbin command -v \"$0\"", program])).code == 0;
    if !found {
        println!("{program} is not installed: left out");
    }
    found
}

/// Starts a proxy and the `gossipctl render` that keeps its file up to date.
fn proxy(node: &Node, dir: &Path, template: &str) -> (SocketAddr, [Program; 2]) {
    let addr = SocketAddr::from((node.ip, free_port(node.ip)));
    let rendered = dir.join(format!("{template}.out"));
    let (start, reload) = proxy_commands(template, dir, &rendered, addr);
    let output = rendered.to_str().unwrap();
    let render = ["render", "--template", template, "--service", "web", "--output", output];
    node.ctl(&[&render[..], &["--once"]].concat()).ok();
    let started = Program::start(&start);
    let socket = node.socket();
    let follow = format!("{}/gossipctl --socket {} {}", programs().display(), socket.display(), render.join(" "));
    let follow = Program::start(&format!("{follow} --exec '{reload}'"));
    wait_for(template, || body(addr, "/").map(drop).ok_or_else(|| "no answer".to_owned()));
    (addr, [started, follow])
}

fn main() {
    // `cargo test --benches` passes `--test`.
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }
    let (dns_ip, port) = (unique_ip(), free_port(unique_ip()));
    let dns = SocketAddr::from((dns_ip, free_port(dns_ip)));
    let mut nodes: Vec<_> =
        NAMES.map(|name| with_fixed_port(Node::new(name).with_programs(&programs()).with_profile("patient"))).into();
    let first = nodes.remove(0).with_flags(&["--dns-listen", &dns.to_string()]);
    nodes.insert(0, first);
    nodes.iter_mut().for_each(Node::start);
    form_cluster(&nodes);
    let mut servers = Vec::new();
    for (name, node) in NAMES.iter().zip(&nodes) {
        servers.push(WebServer::start((node.ip, port), 200, name));
        node.ctl(&["endpoint", "add", "web", "--port", &port.to_string()]).ok();
    }
    let dir = tempfile::tempdir().unwrap();
    let nginx = has("nginx").then(|| proxy(&nodes[0], dir.path(), "nginx"));
    let haproxy = has("haproxy").then(|| proxy(&nodes[0], dir.path(), "haproxy"));
    let ip = nodes[2].ip;
    let in_dns = || resolve(dns).windows(4).any(|bytes| bytes == ip.octets());
    let answers = |addr: SocketAddr| (0..3).any(|_| body(addr, "/").as_deref() == Some("three"));
    let mut times: Vec<(&str, Vec<Duration>)> = Vec::new();
    for _ in 0..ROUNDS {
        wait_for("the node to be used", || {
            let is_used = in_dns() && nginx.iter().chain(&haproxy).all(|(addr, _)| answers(*addr));
            if is_used { Ok(()) } else { Err("not yet".to_owned()) }
        });
        nodes[2].signal(Signal::SIGKILL);
        let start = Instant::now();
        let calm = Duration::from_millis(1_500);
        let measured = thread::scope(|scope| {
            let mut running = vec![("DNS", scope.spawn(move || last_use(start, calm, in_dns)))];
            for (name, proxy) in [("nginx", &nginx), ("HAProxy", &haproxy)] {
                if let Some((addr, _)) = proxy {
                    running.push((name, scope.spawn(move || last_use(start, calm, || answers(*addr)))));
                }
            }
            running.into_iter().map(|(name, thread)| (name, thread.join().unwrap())).collect::<Vec<_>>()
        });
        for (name, time) in measured {
            match times.iter_mut().find(|(known, _)| *known == name) {
                Some((_, times)) => times.push(time),
                None => times.push((name, vec![time])),
            }
        }
        nodes[2].kill_and_restart();
        wait_all_ready(&nodes.iter().collect::<Vec<_>>());
    }
    println!("kill -9 of one of three daemons, {ROUNDS} times: seconds until its service is not used any more");
    println!("{:12} {:>8} {:>8}", "", "median", "maximum");
    for (name, mut times) in times {
        times.sort();
        println!("{name:12} {:8.3} {:8.3}", times[times.len() / 2].as_secs_f64(), times[times.len() - 1].as_secs_f64());
    }
}
