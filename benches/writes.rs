//! Load test with real daemons: a high rate of endpoint writes, and a check that each event stream has all of them.
//! `cargo bench --bench writes -- [--nodes 5] [--rate 1000] [--seconds 60] [--history-mib 16]`.
//!
//! The daemons listen on 127.0.0.0/8 and are attached to one network. Two clients per daemon update endpoints with a
//! new label, `rate` times per second in total. One more client per daemon counts the changes on its event stream.
//! The label has the time of the request, so each change tells how long it has taken.
//!
//! It fails if
//! - a write is refused,
//! - a stream has a gap,
//! - a change is not on all streams within ten seconds after the last write, or
//! - the status of a member changes.
//!
//! The clients share the machine with the daemons. If the machine is too slow for the rate, the output has the real
//! rate.
#![forbid(unsafe_code)]
#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a benchmark that cannot go on fails where it stands"
)]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

use gossipd::api::watch::{Topic, Values};
use gossipd::api::{AttachRequest, EndpointSpec, EndpointsRequest, InitRequest, JoinRequest, NodeOptions};
use gossipd::client::{Client, Update, WatchOptions};
use gossipd::record::Role;
use testkit::launch::{Launch, wait_for_api};

const NETWORK: &str = "bench";
const PORT: u16 = 7946;
/// Endpoints that each writer updates in turn.
const ENDPOINTS: usize = 10;
/// Writers per daemon.
const WRITERS: usize = 2;
/// Deadline for the last change on all streams, after the last write.
const DELIVERY_DEADLINE: Duration = Duration::from_secs(10);
/// The label with the time of a write, in microseconds since [`EPOCH`].
const TIME_LABEL: &str = "at";

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

struct Daemon {
    child: Child,
    socket: PathBuf,
    ip: String,
}

impl Daemon {
    fn start(dir: &Path, n: usize) -> Self {
        let (name, ip) = (format!("node{n}"), format!("127.3.{}.{}", n / 200, 1 + n % 200));
        let socket = dir.join(format!("{name}.sock"));
        let config = dir.join(format!("{name}.toml"));
        std::fs::write(&config, format!("history.size = '{}MiB'", option("--history-mib", 16))).unwrap();
        let state_dir = &dir.join(&name);
        let launch = Launch {
            hostname: &name,
            profile: "patient",
            config: &config,
            state_dir,
            socket: &socket,
            listen_addr: &ip,
            port: PORT,
        };
        let mut child = launch.command(Command::new(env!("CARGO_BIN_EXE_gossipd"))).spawn().unwrap();
        wait_for_api(&mut child, &socket).unwrap();
        Self { child, socket, ip }
    }

    /// CPU time in seconds since the start, and resident memory in megabytes.
    fn usage(&self) -> (f64, f64) {
        let read = |file: &str| std::fs::read_to_string(format!("/proc/{}/{file}", self.child.id())).unwrap();
        let stat = read("stat");
        let ticks = stat.rsplit_once(") ").unwrap().1.split(' ').skip(11).take(2).map(|t| t.parse::<f64>().unwrap());
        let status = read("status");
        let rss = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        (ticks.sum::<f64>() / 100.0, rss.trim().trim_end_matches(" kB").parse::<f64>().unwrap() / 1_000.0)
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Counts of changes on a stream.
#[derive(Default)]
struct Counters {
    writes: AtomicU64,
    statuses: AtomicU64,
    gaps: AtomicU64,
    /// From each request until its change.
    delays: Mutex<Vec<Duration>>,
}

/// Counts the changes on a daemon's event stream.
async fn count(client: Client, counted: Arc<Counters>) {
    let topics = vec![Topic::Members, Topic::Endpoints];
    let mut changes = client.watch(WatchOptions { topics, ..WatchOptions::default() });
    while let Some(update) = changes.next().await {
        let counter = match &update {
            Ok(Update::Change(change)) => match &change.values {
                Values::Endpoints { new, .. } => {
                    let at = Duration::from_micros(new.as_ref().unwrap().labels[TIME_LABEL].parse().unwrap());
                    counted.delays.lock().unwrap().push(EPOCH.elapsed() - at);
                    &counted.writes
                }
                Values::Members { old: Some(old), new: Some(new) } if old.status == new.status => continue,
                Values::Members { .. } => &counted.statuses,
                _ => continue,
            },
            Ok(Update::Snapshot { .. }) => continue,
            Ok(Update::Resumed { .. } | Update::Resync { .. }) | Err(_) => &counted.gaps,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

/// Writes an endpoint every `pause` until `end`, or until an error. Returns the number of writes, and the error.
async fn write(socket: PathBuf, writer: usize, pause: Duration, end: Instant) -> (u64, Option<String>) {
    let client = Client::connect(&socket).await.unwrap();
    let begun = Instant::now();
    let mut done = 0;
    while Instant::now() < end {
        let due = begun + pause * u32::try_from(done).unwrap();
        tokio::time::sleep_until(due.into()).await;
        let task = writer * ENDPOINTS + usize::try_from(done).unwrap() % ENDPOINTS;
        let spec = EndpointSpec {
            task: Some(format!("t{task}")),
            addresses: vec![format!("10.{}.{}.{}/8", task / 60_000, task / 250 % 250, 1 + task % 250)],
            labels: BTreeMap::from([(TIME_LABEL.to_owned(), EPOCH.elapsed().as_micros().to_string())]),
            ..EndpointSpec::default()
        };
        let request = EndpointsRequest { set: vec![spec], ..EndpointsRequest::default() };
        if let Err(error) = client.set_endpoints(NETWORK, &request, None).await {
            return (done, Some(error.to_string()));
        }
        done += 1;
    }
    (done, None)
}

fn option(name: &str, default: u64) -> u64 {
    let arguments: Vec<String> = std::env::args().collect();
    let at = arguments.iter().position(|argument| argument == name);
    at.map_or(default, |at| arguments.get(at + 1).and_then(|text| text.parse().ok()).expect("a number"))
}

/// Starts the daemons, joins them to a cluster and attaches them to the network.
async fn form(dir: &Path, nodes: usize) -> (Vec<Daemon>, Vec<Client>) {
    let daemons: Vec<_> = (0..nodes).map(|n| Daemon::start(dir, n)).collect();
    let mut clients = Vec::new();
    for daemon in &daemons {
        clients.push(Client::connect(&daemon.socket).await.unwrap());
    }
    clients[0].init(&InitRequest::default()).await.unwrap();
    let token = clients[0].join_token(Role::Worker).await.unwrap().token.unwrap();
    for client in &clients[1..] {
        let remotes = vec![format!("{}:{PORT}", daemons[0].ip)];
        client.join(&JoinRequest { token: token.clone(), remotes, node: NodeOptions::default() }).await.unwrap();
    }
    for client in &clients {
        client.attach(NETWORK, &AttachRequest::default(), Some(Duration::from_secs(20))).await.unwrap();
    }
    (daemons, clients)
}

fn print_delays(counted: &[Arc<Counters>]) {
    let mut delays: Vec<_> = counted.iter().flat_map(|counts| counts.delays.lock().unwrap().clone()).collect();
    delays.sort();
    let [median, p99] = [50, 99].map(|percent| delays[delays.len() * percent / 100]);
    println!("from a request to a stream: median {median:.1?}, p99 {p99:.1?}");
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let nodes = usize::try_from(option("--nodes", 5)).unwrap();
    let (rate, span) = (option("--rate", 1_000), Duration::from_secs(option("--seconds", 60)));
    let dir = tempfile::tempdir().unwrap();
    let (daemons, clients) = form(dir.path(), nodes).await;
    let counted: Vec<_> = clients.iter().map(|_| Arc::new(Counters::default())).collect();
    for (client, counted) in clients.into_iter().zip(&counted) {
        tokio::spawn(count(client, Arc::clone(counted)));
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let before: Vec<_> = daemons.iter().map(Daemon::usage).collect();
    let settled: Vec<_> = counted.iter().map(|counts| counts.statuses.load(Ordering::Relaxed)).collect();

    let begun = Instant::now();
    let pause = Duration::from_secs_f64((nodes * WRITERS) as f64 / rate as f64);
    let writers =
        (0..nodes * WRITERS).map(|n| tokio::spawn(write(daemons[n % nodes].socket.clone(), n, pause, begun + span)));
    let (mut writes, mut refused) = (0, Vec::new());
    for writer in writers.collect::<Vec<_>>() {
        let (done, error) = writer.await.unwrap();
        writes += done;
        refused.extend(error);
    }
    let took = begun.elapsed();
    let seen = || counted.iter().map(|counts| counts.writes.load(Ordering::Relaxed)).collect::<Vec<_>>();
    while seen().iter().any(|seen| *seen < writes) && begun.elapsed() < took + DELIVERY_DEADLINE {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let late = begun.elapsed() - took;
    let used: Vec<_> = daemons.iter().map(Daemon::usage).zip(before).map(|(now, was)| (now.0 - was.0, now.1)).collect();
    let gaps: u64 = counted.iter().map(|counts| counts.gaps.load(Ordering::Relaxed)).sum();
    let statuses: u64 =
        counted.iter().zip(settled).map(|(counts, before)| counts.statuses.load(Ordering::Relaxed) - before).sum();

    let (cpu, rss) = used.iter().fold((0.0, 0.0_f64), |sum, usage| (sum.0 + usage.0, sum.1.max(usage.1)));
    println!(
        "{nodes} nodes: {writes} writes in {:.1} s, {:.0}/s of {rate}/s",
        took.as_secs_f64(),
        writes as f64 / took.as_secs_f64()
    );
    println!(
        "changes on each stream: at least {}, complete {:.0} ms after the last write",
        seen().iter().min().unwrap(),
        late.as_secs_f64() * 1e3
    );
    print_delays(&counted);
    println!("per daemon: {:.1} % of one CPU, at most {rss:.1} MB", 100.0 * cpu / took.as_secs_f64() / nodes as f64);
    println!("{} refused writes, {gaps} gaps, {statuses} status changes", refused.len());
    assert!(refused.is_empty(), "{refused:?}");
    assert!(
        gaps == 0 && statuses == 0 && seen().iter().all(|seen| *seen == writes),
        "changes on each stream: {:?}",
        seen()
    );
}
