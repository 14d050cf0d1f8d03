//! One real daemon in a large cluster that changes all the time: memory, CPU time, join, DNS.
//! `cargo bench --bench fleet -- [--members 10000] [--endpoints 170000] [--changes 100] [--queries 1000] [--seconds 20] [--programs FOLDER]`.
//!
//! The other members are a [`crowd`] in this process. They change so many endpoints a second, and a client asks for so many random services. One service
//! never changes: a reader of `watch/usable`, and a request to `gossipctl consul`, wait for it.
//!
//! All tasks of the daemon share one thread. So the slowest answer of its DNS server is longer than its longest step, less the time between two queries.
//!
//! It fails if a query has no answer, a change is lost, or the daemon suspects a member.
#![forbid(unsafe_code)]
#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a benchmark that cannot go on fails where it stands"
)]

mod crowd;

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use gossipd::api::InitRequest;
use gossipd::client::Client;
use simple_dns::{CLASS, Name, Packet, Question, TYPE};
use testkit::http::http;
use testkit::launch::{Launch, wait_for_api};
use tokio::task::{LocalSet, spawn_blocking};
use tokio::time::{sleep, sleep_until};

use self::crowd::{Crowd, OF_SERVICE, below};

const IP: Ipv4Addr = Ipv4Addr::new(127, 5, 0, 1);
const PORT: u16 = 7946;
const DNS_PORT: u16 = 8600;
const CONSUL_PORT: u16 = 8500;
/// The daemon agrees on a key with each member that it meets for the first time, and builds the answer for a service at the first query.
const WARM_UP: Duration = Duration::from_secs(15);
const JOIN_DEADLINE: Duration = Duration::from_secs(120);

fn option<T: FromStr>(name: &str, default: T) -> T {
    let value = std::env::args().skip_while(|argument| argument != name).nth(1);
    value.map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name} {text} is invalid")))
}

struct Process(Child);

impl Process {
    /// CPU time of all threads.
    fn cpu(&self) -> Duration {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.0.id())).unwrap();
        let times = threads.filter_map(|thread| std::fs::read_to_string(thread.ok()?.path().join("schedstat")).ok());
        Duration::from_nanos(times.map(|text| text.split(' ').next().unwrap().parse::<u64>().unwrap()).sum())
    }

    fn megabytes(&self, field: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0.id())).unwrap();
        let value = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
        value.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1_024 / 1_000_000
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The sum of the daemon's metrics that begin so.
async fn metric(socket: &Path, name: &'static str) -> usize {
    let socket = socket.to_owned();
    let text = spawn_blocking(move || http(&socket, "GET", "/metrics", "").unwrap().body).await.unwrap();
    text.lines()
        .filter(|line| line.starts_with(name))
        .map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap())
        .sum()
}

fn dns_client(timeout: Duration) -> UdpSocket {
    let socket = UdpSocket::bind((IP, 0)).unwrap();
    socket.connect((IP, DNS_PORT)).and_then(|()| socket.set_read_timeout(Some(timeout))).unwrap();
    socket
}

fn query(id: usize, name: &str) -> Vec<u8> {
    let (mut query, name) = (Packet::new_query(u16::try_from(id).unwrap()), format!("{name}.gossip.internal"));
    query.questions.push(Question::new(Name::new(&name).unwrap(), TYPE::A.into(), CLASS::IN.into(), false));
    query.build_bytes_vec().unwrap()
}

/// Asks for random services. Returns the sorted times from the sending of each query to its answer, without those that had none.
fn ask(services: usize, rate: usize, span: Duration) -> Vec<Duration> {
    let socket = dns_client(Duration::from_secs(2));
    let (count, begun) = (rate * usize::try_from(span.as_secs()).unwrap(), Instant::now());
    let receive = || {
        let mut buffer = [0; 4_096];
        let answers = (0..count).map_while(|_| {
            let length = socket.recv(&mut buffer).ok()?;
            let (at, answer) = (Instant::now(), Packet::parse(&buffer[..length]).unwrap());
            Some((!answer.answers.is_empty()).then_some((usize::from(answer.id()), at)))
        });
        answers.flatten().collect::<Vec<_>>()
    };
    let send = |n: usize| {
        let query = query(n, &format!("s{}.service", below(services)));
        thread::sleep((begun + span.mul_f64(n as f64 / count as f64)).saturating_duration_since(Instant::now()));
        let at = Instant::now();
        socket.send(&query).unwrap();
        at
    };
    let (sent, answers) = thread::scope(|scope| {
        let receiver = scope.spawn(receive);
        ((0..count).map(send).collect::<Vec<_>>(), receiver.join().unwrap())
    });
    let mut times: Vec<_> = answers.into_iter().map(|(n, at)| at - sent[n]).collect();
    times.sort();
    times
}

/// Asks for one name again and again until `is_done`. Returns the longest wait for an answer.
fn longest_silence(is_done: &AtomicBool) -> Duration {
    let (socket, mut longest) = (dns_client(JOIN_DEADLINE), Duration::ZERO);
    while !is_done.load(Ordering::Relaxed) {
        let at = Instant::now();
        socket.send(&query(0, "real.node")).and_then(|_| socket.recv(&mut [0; 512])).unwrap();
        longest = longest.max(at.elapsed());
        thread::sleep(Duration::from_millis(5));
    }
    longest
}

/// Starts `gossipctl consul`, and lets a request wait there.
fn wait_at_consul(programs: &Path, socket: &Path) -> (Process, TcpStream) {
    let (mut command, listen) = (Command::new(programs.join("gossipctl")), SocketAddr::from((IP, CONSUL_PORT)));
    command.arg("--socket").arg(socket).args(["consul", "--listen", &listen.to_string()]).stdout(Stdio::null());
    let (consul, begun) = (Process(command.spawn().unwrap()), Instant::now());
    let ask = |index: &str| {
        let mut stream = TcpStream::connect(listen).ok()?;
        write!(stream, "GET /v1/health/service/s0?index={index} HTTP/1.1\r\nHost: {IP}\r\nConnection: close\r\n\r\n")
            .ok()?;
        Some(stream)
    };
    loop {
        let lines = ask("0").into_iter().flat_map(|stream| BufReader::new(stream).lines()).map_while(Result::ok);
        if let Some(index) =
            lines.filter_map(|line| Some(line.to_lowercase().strip_prefix("x-consul-index: ")?.to_owned())).last()
        {
            return (consul, ask(&index).unwrap());
        }
        assert!(begun.elapsed() < JOIN_DEADLINE, "gossipctl consul does not answer");
        thread::sleep(Duration::from_millis(200));
    }
}

/// Lets the crowd make so many changes a second. Returns their number.
async fn change(crowd: &Crowd, rate: usize, span: Duration, first: usize) -> usize {
    let (count, begun) = (rate * usize::try_from(span.as_secs()).unwrap(), Instant::now());
    for turn in 0..count {
        sleep_until((begun + span.mul_f64(turn as f64 / count as f64)).into()).await;
        crowd.change(first + turn).await;
    }
    count
}

/// Starts the daemon, which founds a cluster. Returns it with its socket and with a crowd that it does not know yet.
async fn start(dir: &Path, programs: &Path, [members, endpoints]: [usize; 2]) -> (Process, PathBuf, Rc<Crowd>) {
    let (config, state_dir, socket) = (dir.join("toml"), dir.join("state"), dir.join("socket"));
    std::fs::write(&config, format!("dns.listen = '{IP}:{DNS_PORT}'")).unwrap();
    let listen_addr = &IP.to_string();
    let launch = Launch {
        hostname: "real",
        profile: "patient",
        config: &config,
        state_dir: &state_dir,
        socket: &socket,
        listen_addr,
        port: PORT,
    };
    let mut daemon = Process(launch.command(Command::new(programs.join("gossipd"))).spawn().unwrap());
    wait_for_api(&mut daemon.0, &socket).unwrap();
    let client = Client::connect(&socket).await.unwrap();
    client.init(&InitRequest::default()).await.unwrap();
    let id = client.self_info().await.unwrap().id;
    (daemon, socket, Crowd::new(&state_dir, (id, (IP, PORT).into()), members, endpoints).await)
}

async fn measure() {
    let (members, endpoints) = (option("--members", 10_000), option("--endpoints", 170_000));
    let (changes, queries, span) =
        (option("--changes", 100), option("--queries", 1_000), Duration::from_secs(option("--seconds", 20)));
    let programs = option("--programs", Path::new(env!("CARGO_BIN_EXE_gossipd")).with_file_name(""));
    let (dir, endpoints) = (tempfile::tempdir().unwrap(), endpoints / members * members);
    let (daemon, socket, crowd) = start(dir.path(), &programs, [members, endpoints]).await;
    let (begun, before) = (Instant::now(), daemon.cpu());
    let is_synced = Arc::new(AtomicBool::new(false));
    let silence = spawn_blocking({
        let is_synced = Arc::clone(&is_synced);
        move || longest_silence(&is_synced)
    });
    let client = Client::connect(&socket).await.unwrap();
    let revision = async || client.self_info().await.unwrap().cluster.unwrap().revision;
    let first_revision = revision().await;
    crowd.meet_daemon().await;
    // A scrape reads all members, so it would slow the sync. Each member, attachment and endpoint is a revision at least.
    while revision().await - first_revision < (endpoints + 2 * members) as u64 && begun.elapsed() < JOIN_DEADLINE {
        sleep(Duration::from_millis(200)).await;
    }
    while metric(&socket, "gossipd_endpoint_records").await < endpoints + members {
        assert!(begun.elapsed() < JOIN_DEADLINE, "the daemon has not got all endpoints");
        sleep(Duration::from_millis(200)).await;
    }
    println!("{members} members, {endpoints} endpoints; {changes} changes and {queries} queries a second");
    is_synced.store(true, Ordering::Relaxed);
    let (took, cpu, silence) = (begun.elapsed(), daemon.cpu() - before, silence.await.unwrap());
    println!("first sync: {took:.1?}, with {cpu:.1?} of CPU time; slowest answer {silence:.0?}");
    // The crowd stands still for seconds while it meets the daemon, which is right to suspect it then.
    let suspicions = async || metric(&socket, "gossipd_suspicions_total").await;
    let suspicions_before = suspicions().await;
    let (peak, path) = (daemon.megabytes("VmHWM:"), socket.clone());
    let (consul, _request) = spawn_blocking(move || wait_at_consul(&programs, &path)).await.unwrap();
    let mut reader = UnixStream::connect(&socket).unwrap();
    write!(reader, "GET /v1/watch/usable?service=s0 HTTP/1.1\r\nHost: gossipd\r\n\r\n").unwrap();
    let warm_up = spawn_blocking(move || ask(endpoints / OF_SERVICE, queries, WARM_UP));
    let first = change(&crowd, changes, WARM_UP, 1).await;
    warm_up.await.unwrap();
    let applied = || metric(&socket, r#"gossipd_endpoint_deltas_total{result="applied"}"#);
    let (applied_before, before) = (applied().await, [daemon.cpu(), consul.cpu()]);
    let times = spawn_blocking(move || ask(endpoints / OF_SERVICE, queries, span));
    let made = change(&crowd, changes, span, 1 + first).await;
    let times = times.await.unwrap();
    let [own, of_consul] =
        [daemon.cpu() - before[0], consul.cpu() - before[1]].map(|cpu| 100.0 * cpu.div_duration_f64(span));
    println!("daemon: {own:.1} % of a core, {} MB; {peak} MB at most in the first sync", daemon.megabytes("VmRSS:"));
    println!("gossipctl consul: {of_consul:.1} % of a core, {} MB", consul.megabytes("VmRSS:"));
    let [median, p99, slowest] = [500, 990, 1_000].map(|permille| times[(times.len() - 1) * permille / 1_000]);
    println!("DNS: median {median:.2?}, p99 {p99:.2?}, slowest {slowest:.2?}");
    assert_eq!(times.len(), queries * usize::try_from(span.as_secs()).unwrap(), "queries with an answer");
    assert!(applied().await - applied_before >= made, "changes were lost");
    assert_eq!(suspicions().await, suspicions_before, "suspicions");
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    // Each member has a socket.
    testkit::daemons::raise_limit_of_open_files();
    LocalSet::new().run_until(Box::pin(measure())).await;
}
