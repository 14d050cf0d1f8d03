//! Dead machines and late machines: how soon a system acts on the former, and whether it takes the latter for dead.
//!
//! 1. In a fresh cluster, one further machine after the other joins and vanishes. Traffic has left it when the last node lists it as
//!    suspect. Serf shows no suspicion: there it is when the last node lists it as failed.
//! 2. One machine after the other stands still with its kernel, for up to 3 s.
//! 3. Each of these machines vanishes after a further pause, and a new machine takes its place.
//! 4. One machine after the other downloads for 3 s over eight connections, which fills the queue of its link.
//!
//! During pauses and downloads, this process asks the first machine's DNS for the service whose only endpoint is on the late machine.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::net::{TcpListener, UdpSocket};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::SETTLE;
use crate::cluster::{Event, Report};
use crate::figures::Series;
use crate::lab::{Contender, Lab, Machine, SERVER};

const PAUSE_MAX: Duration = Duration::from_secs(3);
const DOWNLOAD: Duration = Duration::from_secs(3);
/// From the end of a fault to the next one.
const CALM: Duration = Duration::from_secs(1);
const QUERY_INTERVAL: Duration = Duration::from_millis(20);
/// Longest wait for the reports of all nodes.
const DEADLINE: Duration = Duration::from_secs(60);

/// What one contender has made of a series of faults.
#[derive(Default)]
struct Harm {
    /// Faults in which any node was listed as down.
    false_downs: usize,
    /// Faults in which any node was listed as suspect or down, so that traffic has left its replicas.
    avoided: usize,
    /// How long a node has avoided a healthy machine, for each node and each false alarm.
    alarms: Series,
    out_of_dns: Duration,
}

/// Measures with `rounds` dead machines, and with `faults` pauses and as many downloads. Prints the table.
pub(crate) fn measure(contenders: Vec<Contender>, nodes: usize, rounds: usize, faults: u32) {
    let lab = Lab::new(contenders, 2 * nodes + rounds);
    let mut machines: Vec<_> = (1..=nodes).map(|number| lab.start(number)).collect();
    thread::sleep(SETTLE);

    // The new machine runs for a round before it vanishes.
    let mut numbers = nodes + 1..;
    let mut replace = |machines: &mut Vec<Machine>, at: usize, times: &mut [[Series; 2]], before: &dyn Fn(&Machine)| {
        let victim = machines.remove(at);
        let observers = machines.iter().map(|machine| machine.number).collect();
        machines.push(lab.start(numbers.next().unwrap()));
        before(&victim);
        thread::sleep(CALM);
        eprintln!("{nodes} nodes: {} vanishes", victim.name());
        vanish(&lab, victim, &observers, times);
    };
    let no_times = || lab.contenders.iter().map(|_| Default::default()).collect::<Vec<[Series; 2]>>();
    let (mut times, mut after_pauses) = (no_times(), no_times());
    (0..rounds).for_each(|_| replace(&mut machines, nodes - 1, &mut times, &|_| ()));

    let pauses = series(&lab, &machines[1..], faults, |machine, n| pause(&lab, machine, PAUSE_MAX * n / faults));
    (1..nodes).for_each(|_| replace(&mut machines, 1, &mut after_pauses, &|victim| pause(&lab, victim, CALM)));
    thread::sleep(SETTLE);
    let port = serve_downloads();
    let downloads = series(&lab, &machines[1..], faults, |machine, _| download(machine, port));

    let row = |title: &str, cells: Vec<String>| println!("| {title} | {} |", cells.join(" | "));
    println!();
    row(
        &format!("{nodes} nodes: median; 90 %; max (n)"),
        lab.contenders.iter().map(|one| one.name.to_owned()).collect(),
    );
    println!("|---|{}", "---|".repeat(lab.contenders.len()));
    row("a machine vanishes → traffic has left it", times.iter().map(|[left, _]| left.times()).collect());
    row("the same after its pauses", after_pauses.iter().map(|[left, _]| left.times()).collect());
    row("a machine vanishes → all list it as down", times.iter().map(|[_, down]| down.times()).collect());
    for (what, harms) in [("pauses of up to 3 s", pauses), ("downloads", downloads)] {
        row(
            &format!("{faults} {what}: with a false down"),
            harms.iter().map(|harm| harm.false_downs.to_string()).collect(),
        );
        row("the same: traffic has left a replica", harms.iter().map(|harm| harm.avoided.to_string()).collect());
        row("the same: length of a false alarm", harms.iter().map(|harm| harm.alarms.times()).collect());
        let seconds = |(harm, contender): (&Harm, &Contender)| {
            contender.dns().map_or("–".to_owned(), |_| format!("{:.1} s", harm.out_of_dns.as_secs_f64()))
        };
        row("the same: a single endpoint is out of DNS", harms.iter().zip(&lab.contenders).map(seconds).collect());
    }
}

/// Lets a machine vanish. Adds the times until the machines with the numbers `observers` avoid it, and list it as down.
fn vanish(lab: &Lab, victim: Machine, observers: &BTreeSet<usize>, times: &mut [[Series; 2]]) {
    let name = victim.name();
    let began = Instant::now();
    lab.connect(&victim, false);
    // Its kernel must not refuse a probe.
    thread::sleep(Duration::from_millis(100));
    drop(victim);

    for (contender, [left, down]) in lab.contenders.iter().zip(times) {
        let mut avoided = BTreeMap::new();
        let mut failed = BTreeMap::new();
        while failed.len() < observers.len()
            && let Ok((at, observer, event)) = contender.reports.recv_timeout(DEADLINE)
        {
            let is_failed = event == Event::Failed(name.clone());
            if at < began || !observers.contains(&observer) || !is_failed && event != Event::Suspected(name.clone()) {
                continue;
            }
            avoided.entry(observer).or_insert(at - began);
            if is_failed {
                failed.entry(observer).or_insert(at - began);
            }
        }

        for (series, reports) in [(left, avoided), (down, failed)] {
            series.put(reports.values().max().copied().filter(|_| reports.len() == observers.len()));
        }
    }
}

/// Runs `fault` so many times, with the machines in turn and its number from 1.
fn series(lab: &Lab, machines: &[Machine], count: u32, fault: impl Fn(&Machine, u32)) -> Vec<Harm> {
    let mut harms: Vec<Harm> = lab.contenders.iter().map(|_| Harm::default()).collect();
    for (n, machine) in (1..=count).zip(machines.iter().cycle()) {
        let began = Instant::now();
        let name = machine.name();
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            for (harm, server) in harms.iter_mut().zip(lab.contenders.iter().map(Contender::dns)) {
                let Some(server) = server else { continue };
                let name = &name;
                let is_over = &is_over;
                scope.spawn(move || harm.out_of_dns += time_out_of_dns(&server, name, is_over));
            }
            fault(machine, n);
            thread::sleep(CALM);
            is_over.store(true, Ordering::Relaxed);
        });

        for (harm, contender) in harms.iter_mut().zip(&lab.contenders) {
            let reports: Vec<_> = contender.reports.try_iter().filter(|(at, ..)| *at >= began).collect();
            let has_down = reports.iter().any(|(.., event)| matches!(event, Event::Failed(_)));
            let has_suspect = reports.iter().any(|(.., event)| matches!(event, Event::Suspected(_)));
            harm.false_downs += usize::from(has_down);
            harm.avoided += usize::from(has_down || has_suspect);
            add_alarms(&mut harm.alarms, &reports);
        }
        eprintln!("fault {n} of {count}");
    }
    harms
}

/// Adds the time from each report that takes traffic from a machine to the same node's report of its return. Serf reports a return as a join.
fn add_alarms(lengths: &mut Series, reports: &[Report]) {
    let mut open = BTreeMap::new();
    for (at, observer, event) in reports {
        match event {
            Event::Suspected(name) | Event::Failed(name) => {
                open.entry((observer, name)).or_insert(*at);
            }
            Event::Returned(name) | Event::Joined(name) => {
                if let Some(since) = open.remove(&(observer, name)) {
                    lengths.put(Some(*at - since));
                }
            }
            _ => {}
        }
    }
    open.values().for_each(|_| lengths.put(None));
}

fn pause(lab: &Lab, machine: &Machine, length: Duration) {
    lab.connect(machine, false);
    machine.signal(Signal::SIGSTOP);
    thread::sleep(length);
    lab.connect(machine, true);
    machine.signal(Signal::SIGCONT);
}

fn download(machine: &Machine, port: u16) {
    let seconds = DOWNLOAD.as_secs();
    let script = format!("for n in $(seq 8); do timeout {seconds} cat </dev/tcp/{SERVER}/{port} & done | wc -c");
    let output = machine.command("bash".as_ref()).args(["-c", &script]).stderr(Stdio::inherit()).output().unwrap();
    let bytes: u64 = String::from_utf8_lossy(&output.stdout).trim().parse().unwrap();
    assert!(bytes > 1_000_000, "the download has brought {bytes} bytes only");
}

/// Sends endless data to each client. Returns the port.
fn serve_downloads() -> u16 {
    let listener = TcpListener::bind((SERVER, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            thread::spawn(move || while stream.write_all(&[0; 16_384]).is_ok() {});
        }
    });
    port
}

/// Asks for the address of a service until `is_over`. Returns how long the answers had none, or did not come.
fn time_out_of_dns(server: &str, service: &str, is_over: &AtomicBool) -> Duration {
    // One question, for the type A.
    let mut query = vec![0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in [service, "service", "gossip", "internal", ""] {
        query.push(u8::try_from(label.len()).unwrap());
        query.extend(label.bytes());
    }
    query.extend([0, 1, 0, 1]);

    let socket = UdpSocket::bind((SERVER, 0)).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    let mut out = Duration::ZERO;
    while !is_over.load(Ordering::Relaxed) {
        let asked = Instant::now();
        let mut answer = [0; 512];
        socket.send_to(&query, server).unwrap();
        let has_address = socket.recv(&mut answer).is_ok() && answer[6..8] != [0, 0];
        thread::sleep(QUERY_INTERVAL);
        if !has_address {
            out += asked.elapsed();
        }
    }
    out
}
