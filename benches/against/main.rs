//! Compares gossipd with Serf on one machine:
//! `cargo bench --bench against -- [--nodes 3,25] [--rounds 10] [--idle 30] [--only gossipd|serf] [--programs DIR]`.
//!
//! `cargo bench` builds programs with unwinding, which are some megabytes larger than the packaged ones. To measure
//! those:
//!
//! ```sh
//! cargo build --profile dist --bins
//! cargo bench --bench against -- --programs target/dist
//! ```
//!
//! With `--restarts 20`, it measures only the traffic of gossipd's [`restarts`]. With `--late 50`, it measures only
//! dead and [`late`] machines, as root; `--released DIR` adds the programs of an earlier version to that comparison.
//!
//! # Setup
//! - Real daemons, release builds, each with its own address in 127.0.0.0/8, in a separate network namespace.
//! - Both use their default profile and encryption.
//! - Both clusters run during the latency measurements, which alternate between them.
//! - Idle usage is measured while the other cluster does not run.
//!
//! # What is measured
//! The time from a request until the *last* other node has reported the change. This process reads the reports of all
//! nodes as they are written, so there is only one clock.
//!
//! - gossipd reports through `/v1/watch`.
//! - Serf reports through its log. That is to Serf's advantage: its event stream and handlers delay member events by
//!   one to three seconds, to coalesce them.
//! - Requests use the local APIs (HTTP on the Unix socket, Serf's RPC) without starting a program. Only `members`, `ask`
//!   and `query` are measured as commands.
//!
//! | row | gossipd | Serf |
//! |---|---|---|
//! | join | `POST /v1/cluster/join` of a new node | `join` of a new agent |
//! | spec entry, tag | a label set on a manager: signed and written to disk before it is sent | a changed tag |
//! | endpoint, event | a new endpoint: written to disk before it is sent | a user event, not coalesced |
//! | burst | 200 simultaneous endpoints through one node | 200 simultaneous user events through one agent |
//! | kill -9, leave | a node that has joined before | the same |
//! | ask, query | `gossipctl ask`, with `echo` on each node | `serf query`, until it has printed the last response |
//!
//! Traffic is read from the loopback interface of the namespace, IP and UDP headers included. It needs root or user
//! namespaces. Without them, or without Serf, the benchmark measures the rest.
#![forbid(unsafe_code)]
#![allow(
    missing_docs,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a benchmark that cannot go on fails where it stands"
)]

mod cluster;
mod figures;
mod gossipd;
mod lab;
mod late;
mod machine;
mod restarts;
mod serf;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use self::cluster::{Cluster, Event, System};
use self::figures::Row;
use self::lab::Contender;
use self::machine::{Namespace, Usage};

/// Number of writes or events in a burst.
const BURST: usize = 200;
/// Maximum number of bursts: each takes Serf some seconds.
const BURSTS_MAX: usize = 5;
/// Number of runs of `members`.
const LISTINGS: usize = 50;
/// Pause between the formation of a cluster and the latency measurements.
const SETTLE: Duration = Duration::from_secs(5);
/// Pause before idle usage is measured.
const SETTLE_LONG: Duration = Duration::from_secs(15);

struct Options {
    nodes: Vec<usize>,
    rounds: usize,
    idle: Duration,
    systems: Vec<System>,
    programs: Option<PathBuf>,
    restarts: Option<usize>,
    late: Option<u32>,
    released: Option<PathBuf>,
}

impl Options {
    /// Parses the command line. cargo adds `--bench` to it.
    fn read() -> Result<Self, String> {
        let mut options = Self {
            nodes: vec![3, 25],
            rounds: 10,
            idle: Duration::from_secs(30),
            systems: vec![System::Gossipd, System::Serf],
            programs: None,
            restarts: None,
            late: None,
            released: None,
        };
        let mut words = std::env::args().skip(1).filter(|word| word != "--bench");
        while let Some(word) = words.next() {
            let value = words.next().ok_or(format!("{word}: a value is missing"))?;
            let number = |text: &str| text.parse::<usize>().map_err(|error| format!("{word} {text}: {error}"));
            // The machines of `--late` have another working directory.
            let folder = |text: &str| std::fs::canonicalize(text).map_err(|error| format!("{word} {text}: {error}"));
            match word.as_str() {
                "--nodes" => options.nodes = value.split(',').map(number).collect::<Result<_, _>>()?,
                "--rounds" => options.rounds = number(&value)?,
                "--idle" => options.idle = Duration::from_secs(number(&value)? as u64),
                "--only" => {
                    options.systems =
                        vec![System::named(&value).ok_or(format!("--only {value}: expected gossipd or serf"))?]
                }
                "--programs" => options.programs = Some(folder(&value)?),
                "--restarts" => options.restarts = Some(number(&value)?),
                "--late" => options.late = Some(value.parse().map_err(|error| format!("{word} {value}: {error}"))?),
                "--released" => options.released = Some(folder(&value)?),
                _ => {
                    return Err(format!(
                        "{word}: expected --nodes, --rounds, --idle, --only, --programs, --restarts, --late or --released"
                    ));
                }
            }
        }
        if options.nodes.iter().any(|nodes| !(2..=100).contains(nodes)) {
            return Err("--nodes: expected 2 to 100".to_owned());
        }
        if options.restarts.is_some_and(|count| options.nodes.iter().any(|nodes| !(1..*nodes).contains(&count))) {
            return Err("--restarts: expected at least 1, and fewer than --nodes".to_owned());
        }
        if options.late.is_some() && options.rounds > 100 {
            return Err("--rounds: expected up to 100 with --late".to_owned());
        }
        Ok(options)
    }

    /// The systems that `--late` compares.
    fn contenders(&self) -> Vec<Contender> {
        let programs = |system: &System| (*system == System::Gossipd).then(gossipd::programs);
        let systems = self.systems.iter().map(|system| (system.name(), programs(system)));
        let all = systems.chain(self.released.clone().map(|programs| ("released", Some(programs))));
        all.zip(0..).map(|((name, programs), number)| Contender::new(name, programs, number)).collect()
    }
}

fn main() {
    let mut options = match Options::read() {
        Ok(options) => options,
        Err(error) => {
            eprintln!("{error}");
            std::process::exit(2);
        }
    };
    let namespace = machine::enter_namespace();
    gossipd::use_programs(options.programs.as_deref());
    options.systems.retain(|system| {
        let version = system.version();
        match &version {
            Some(version) => println!("{}: {version}", system.name()),
            None => println!("{}: not installed, skipped", system.name()),
        }
        version.is_some()
    });
    println!("{}", machine::describe());
    if let Namespace::None(why) = &namespace {
        println!("no network namespace, traffic is not measured: {why}");
        if options.late.is_some() {
            eprintln!("--late needs a network namespace: run it as root");
            std::process::exit(2);
        }
    }
    for nodes in &options.nodes {
        if let Some(faults) = options.late {
            late::measure(options.contenders(), *nodes, options.rounds, faults);
            continue;
        }
        if let Some(count) = options.restarts {
            restarts::measure(*nodes, count, &namespace);
            continue;
        }
        let rows = measure(*nodes, &options, &namespace);
        println!("\n{}", figures::table(*nodes, &options.systems, &rows));
    }
}

/// All measurements with clusters of one size.
fn measure(nodes: usize, options: &Options, namespace: &Namespace) -> Vec<Row> {
    let mut rows = figures::rows();
    // Idle usage, one cluster at a time.
    for system in &options.systems {
        let cluster = Cluster::form(*system, nodes);
        std::thread::sleep(SETTLE_LONG);
        let usage = Usage::over(options.idle, &cluster.pids(), namespace);
        figures::put_usage(&mut rows, *system, &usage);
        eprintln!("{nodes} {}: idle done", system.name());
    }
    let mut clusters: Vec<_> = options.systems.iter().map(|system| Cluster::form(*system, nodes)).collect();
    clusters.iter().for_each(Cluster::attach);
    let _offers: Vec<_> = clusters.iter().flat_map(Cluster::offer).collect();
    std::thread::sleep(SETTLE);
    for round in 0..options.rounds {
        for cluster in &mut clusters {
            one_round(cluster, round, &mut rows);
        }
        eprintln!("{nodes} nodes: round {} of {}", round + 1, options.rounds);
    }
    for _ in 0..options.rounds.min(BURSTS_MAX) {
        for cluster in &mut clusters {
            let (took, lost) = burst(cluster);
            figures::put(&mut rows, "burst", cluster.system, Some(took));
            figures::lost(&mut rows, "burst", cluster.system, lost);
        }
    }
    for _ in 0..LISTINGS {
        for cluster in &clusters {
            let began = Instant::now();
            let listed = cluster.list();
            figures::put(&mut rows, "members", cluster.system, Some(began.elapsed()));
            assert!(listed >= nodes, "{} lists {listed} of {nodes}", cluster.system.name());
        }
    }
    rows
}

/// One measurement of each latency.
fn one_round(cluster: &mut Cluster, round: usize, rows: &mut [Row]) {
    let system = cluster.system;
    let origin = 1 + round % (cluster.len() - 1);
    let mut note = |row: &str, took: Option<Duration>| figures::put(rows, row, system, took);

    note("ask", cluster.ask());
    let token = format!("v{round}");
    note("change", cluster.timed(None, |cluster| Event::Changed(cluster.change(origin, &token))));
    let name = format!("m{round}");
    note(
        "message",
        cluster.timed(Some(origin), |cluster| {
            cluster.publish(origin, std::slice::from_ref(&name));
            Event::Published(name.clone())
        }),
    );

    let victim = cluster.start_another();
    note("join", cluster.timed(None, |cluster| Event::Joined(cluster.join(&victim))));
    std::thread::sleep(Duration::from_secs(1));
    note("kill", cluster.timed(None, |_| Event::Failed(victim.kill())));

    let leaver = cluster.start_another();
    note("join", cluster.timed(None, |cluster| Event::Joined(cluster.join(&leaver))));
    std::thread::sleep(Duration::from_secs(1));
    note("leave", cluster.timed(None, |_| Event::Left(leaver.leave())));
}

/// Time until the last report of a burst, and the number of missing reports on all nodes.
fn burst(cluster: &mut Cluster) -> (Duration, usize) {
    let names: Vec<_> = (0..BURST).map(|n| format!("b{}x{n}", cluster.next_number())).collect();
    cluster.discard_reports();
    let began = Instant::now();
    cluster.publish(0, &names);
    let wanted = names.into_iter().map(Event::Published).collect();
    let (last, lost) = cluster.await_all(&wanted, Some(0), Duration::from_secs(15));
    (last.saturating_duration_since(began), lost)
}
