//! The server that tasks run, and the client outside. Both are processes of the test program itself, in other namespaces.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use super::cluster::{Running, wait_for};
use super::{names, pairs};
use crate::hosts::{self, Namespace};

/// Time limit of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which a UDP client sends its request again, as resolvers do.
const UDP_RETRY: Duration = Duration::from_millis(500);
/// A task had accepted the connection, and vanished before it could answer. That cannot be prevented.
pub const LOST: &str = "accepted and lost";
/// Port that the tasks publish, TCP and UDP.
pub const PORT: u16 = 8080;
/// The words with which a process of this program plays a role: the test `role` calls [`play_role`]. Benchmarks ignore them.
pub const ROLE_ARGUMENTS: [&str; 4] = ["--ignored", "--exact", "role", "--nocapture"];

/// The environment of a process that serves as a task: answers on this address with its name, and the address of the client.
pub fn server(name: &str, address: &str) -> [(&'static str, String); 3] {
    [("ROLE", "serve".to_owned()), ("NAME", name.to_owned()), ("ADDRESS", address.to_owned())]
}

/// Does what the environment says. Returns whether it says anything.
pub fn play_role() -> bool {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    match variable("ROLE").as_str() {
        "serve" => serve(&variable("ADDRESS"), &variable("NAME")),
        "names" => names::answer(&variable("ADDRESS")),
        "load" => {
            let addresses = variable("ADDRESSES").split(',').map(|address| address.parse().unwrap()).collect();
            let (count, rate) = (variable("COUNT").parse().unwrap(), variable("RATE").parse().unwrap());
            send_requests(addresses, count, rate, variable("END").as_ref());
        }
        "hold" => hold_connections(variable("ADDRESSES").parse().unwrap(), variable("END").as_ref()),
        "ask" => pairs::play_ask(&variable("ADDRESSES")),
        "send" => pairs::play_send(&variable("FROM"), &variable("TO"), &variable("FRAME")),
        _ => return false,
    }
    true
}

fn serve(address: &str, name: &str) {
    let udp = UdpSocket::bind(address).unwrap();
    let server = name.to_owned();
    let answer = |name: &str, client: SocketAddr| format!("{name} {}", client.ip()).into_bytes();
    thread::spawn(move || {
        let mut request = [0; 16];
        loop {
            let Ok((length, from)) = udp.recv_from(&mut request) else { continue };
            let attempt = if request.starts_with(b"#") { &request[..length] } else { &[] };
            let _ = udp.send_to(&[&answer(&server, from), attempt].concat(), from);
        }
    });
    let listener = TcpListener::bind(address).unwrap();
    loop {
        let _ = listener.accept().and_then(|(mut stream, from)| stream.write_all(&answer(name, from)));
    }
}

pub(super) fn ask_over_tcp(address: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    let mut name = String::new();
    let read = stream.read_to_string(&mut name);
    if read.is_err() || name.is_empty() {
        return Err(io::Error::other(format!("{LOST}: {read:?}")));
    }
    Ok(name)
}

pub(super) fn ask_over_udp(address: SocketAddr) -> io::Result<String> {
    ask_with_attempt(address).map(|answer| split_attempt(&answer).0.to_owned())
}

/// An answer, and how many datagrams of its request were lost or refused before.
fn split_attempt(answer: &str) -> (&str, u32) {
    answer.split_once('#').map_or((answer, 0), |(answer, attempt)| (answer, attempt.parse().unwrap()))
}

/// The datagrams have numbers, which the server repeats. So a late answer differs from a lost datagram.
fn ask_with_attempt(address: SocketAddr) -> io::Result<String> {
    let (socket, end) = (UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))?, Instant::now() + REQUEST_TIMEOUT);
    socket.connect(address)?;
    socket.set_read_timeout(Some(UDP_RETRY))?;
    let (mut name, mut attempt) = ([0; 64], 0);
    loop {
        // A refusal of an earlier datagram is reported here, too. The client sends again.
        let answer = socket.send(format!("#{attempt}").as_bytes()).and_then(|_| socket.recv(&mut name));
        attempt += 1;
        match answer {
            Ok(length) => return Ok(String::from_utf8_lossy(&name[..length]).into_owned()),
            Err(error) if Instant::now() > end => return Err(error),
            Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => thread::sleep(UDP_RETRY),
            Err(_) => {}
        }
    }
}

/// Whether a role goes on. The first call tells the test that the role has begun.
fn is_wanted(end: &Path) -> bool {
    if end.as_os_str().is_empty() {
        return false;
    }
    let begun = end.with_extension("begun");
    if !begun.exists() {
        fs::write(begun, "").unwrap();
    }
    !end.exists()
}

/// Sends requests to each address in turn, until there were `count` and the file `end` exists. `rate`: requests a second, over TCP
/// and as many over UDP. Prints how often each task has answered, and the longest time until an answer.
fn send_requests(addresses: Vec<SocketAddr>, count: u32, rate: u32, end: &Path) {
    let (sender, answers) = mpsc::channel();
    let begun = Instant::now();
    let requests = (0..).zip(addresses.iter().copied().cycle());
    for (n, address) in requests.take_while(|(n, _)| is_wanted(end) || *n < count) {
        thread::sleep((begun + Duration::from_secs(1) / rate * n).saturating_duration_since(Instant::now()));
        for (protocol, ask) in [("tcp", ask_over_tcp as fn(_) -> _), ("udp", ask_with_attempt)] {
            let sender = sender.clone();
            thread::spawn(move || {
                let asked = Instant::now();
                let answer = ask(address).unwrap_or_else(|error| format!("failed: {error}"));
                sender.send((protocol, answer, asked.elapsed())).unwrap();
            });
        }
    }
    drop(sender);
    let mut answered = BTreeMap::<_, (u32, Duration)>::new();
    for (protocol, answer, after) in &answers {
        let (count, slowest) = answered.entry((protocol, answer)).or_default();
        (*count, *slowest) = (*count + 1, after.max(*slowest));
    }
    for ((protocol, answer), (count, slowest)) in &answered {
        println!("answer {protocol} {count} {} {answer}", slowest.as_millis());
    }
}

/// Opens connections at a fixed rate until the file `end` exists. Then each of them has to lead to a server that sends back what it gets.
fn hold_connections(address: SocketAddr, end: &Path) {
    let mut open = Vec::new();
    while is_wanted(end) {
        open.push(TcpStream::connect_timeout(&address, REQUEST_TIMEOUT));
        thread::sleep(Duration::from_millis(10));
    }
    let use_again = |stream: io::Result<TcpStream>| {
        let mut stream = stream?;
        stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        stream.write_all(b"?")?;
        stream.read_exact(&mut [0])
    };
    // In turn: a thousand connections at once overflow the queues of `wireguard-go`, and then other clients lose packets.
    for stream in open {
        match use_again(stream) {
            Ok(()) => println!("connection held"),
            Err(error) => return println!("connection failed: {error}"),
        }
    }
}

/// Plays a role on a host while `meanwhile` runs. Returns what it has printed. `name`: that of its files.
#[track_caller]
fn play_beside(from: &Namespace, name: &Path, variables: &[(&str, String)], meanwhile: impl FnOnce()) -> String {
    let [log, end, begun] = ["log", "end", "begun"].map(|kind| format!("{}.{kind}", name.display()));
    let _ = [&log, &end, &begun].map(fs::remove_file);
    let variables = [variables, &[("END", end.clone())]].concat();
    let mut role = Running::this_program(from, log.as_ref(), &variables);
    wait_for("the first request", || fs::metadata(&begun).map_err(|error| error.to_string()));
    thread::sleep(Duration::from_millis(500));
    meanwhile();
    fs::write(&end, "").unwrap();
    let has_succeeded = role.0.wait().unwrap().success();
    let printed = fs::read_to_string(&log).unwrap();
    assert!(has_succeeded, "{printed}");
    printed
}

/// Holds connections from a host to an address, begun at all times while `meanwhile` runs. All of them have to outlast it.
#[track_caller]
pub fn assert_connections_last(from: &Namespace, dir: &Path, address: &str, meanwhile: impl FnOnce()) {
    let variables = [("ROLE", "hold".to_owned()), ("ADDRESSES", address.to_owned())];
    let printed = play_beside(from, &dir.join(format!("held-{address}")), &variables, meanwhile);
    let count = |answer: &str| printed.matches(&format!("connection {answer}")).count();
    assert!(count("held") > 0 && count("failed") == 0, "{address}: {printed}");
}

/// The answers over one protocol.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Answers {
    /// Answers of each task.
    pub tasks: BTreeMap<String, u32>,
    /// The addresses of the clients, as the tasks saw them.
    pub clients: BTreeSet<IpAddr>,
    /// Requests that failed, by error.
    pub failed: BTreeMap<String, u32>,
    /// The longest time until a task has answered.
    pub slowest: Duration,
    /// The most datagrams of one request that were lost or refused.
    pub lost_max: u32,
}

impl Answers {
    /// Requests that failed, but for those that a task had accepted before its machine vanished.
    pub fn refused(&self) -> impl Iterator<Item = (&String, &u32)> {
        self.failed.iter().filter(|(error, _)| !error.contains(LOST))
    }

    pub fn count(&self) -> u32 {
        self.tasks.values().chain(self.failed.values()).sum()
    }
}

/// Checks that there were answers over TCP and over UDP, and no errors.
#[track_caller]
pub fn assert_no_failure(event: &str, answers: &[Answers; 2]) {
    for answers in answers {
        assert!(answers.count() > 0 && answers.failed.is_empty(), "{event}: {answers:?}");
    }
}

/// Also checks that the retries of clients have hidden no outage. A datagram may be under way when its task ends, but its repetition
/// has to arrive.
#[track_caller]
pub fn assert_no_outage(event: &str, answers: &[Answers; 2]) {
    assert_no_failure(event, answers);
    assert!(answers[1].lost_max <= 1, "{event}: {answers:?}");
}

/// Requests from outside at a fixed rate, to a port of some hosts.
#[derive(Clone, Copy)]
pub struct Load<'a> {
    pub client: &'a Namespace,
    pub dir: &'a Path,
    /// Requests a second.
    pub rate: u32,
    pub seconds: u32,
}

impl Load<'_> {
    /// Sends requests through these hosts while `meanwhile` runs, and for `seconds` at least. Returns the answers over TCP, and those over UDP.
    #[track_caller]
    pub fn run(&self, through: &[usize], meanwhile: impl FnOnce()) -> [Answers; 2] {
        self.send(through, &[PORT], self.rate * self.seconds, meanwhile)
    }

    /// Sends requests to these ports of these hosts until `meanwhile` returns, however long that takes.
    #[track_caller]
    pub fn run_during(&self, through: &[usize], ports: &[u16], meanwhile: impl FnOnce()) -> [Answers; 2] {
        self.send(through, ports, 0, meanwhile)
    }

    /// `count`: the least number of requests.
    #[track_caller]
    fn send(&self, through: &[usize], ports: &[u16], count: u32, meanwhile: impl FnOnce()) -> [Answers; 2] {
        let Self { client, dir, rate, .. } = *self;
        let address = |port| through.iter().map(move |number| format!("{}:{port}", hosts::v4(*number)));
        let addresses: Vec<_> = ports.iter().flat_map(address).collect();
        let text = |value: &dyn Display| value.to_string();
        let variables = [
            ("ROLE", text(&"load")),
            ("ADDRESSES", addresses.join(",")),
            ("COUNT", text(&count)),
            ("RATE", text(&rate)),
        ];
        read_answers(&play_beside(client, &dir.join("load"), &variables, meanwhile))
    }
}

/// What a process with the role `load` has printed: the answers over TCP, and those over UDP.
pub fn read_answers(log: &str) -> [Answers; 2] {
    let mut answers = [Answers::default(), Answers::default()];
    for line in log.lines() {
        // The test library prints its own words in front of the first line.
        let Some((_, line)) = line.split_once("answer ") else { continue };
        let mut words = line.splitn(4, ' ');
        let mut word = || words.next().unwrap();
        let of_protocol = &mut answers[usize::from(word() == "udp")];
        let (count, slowest) = (word().parse::<u32>().unwrap(), word().parse().unwrap());
        match word() {
            error if error.starts_with("failed") => _ = of_protocol.failed.insert(error.to_owned(), count),
            answer => {
                let (answer, lost) = split_attempt(answer);
                of_protocol.lost_max = of_protocol.lost_max.max(lost);
                let (task, client) = answer.rsplit_once(' ').unwrap();
                *of_protocol.tasks.entry(task.to_owned()).or_default() += count;
                of_protocol.clients.insert(client.parse().unwrap());
                of_protocol.slowest = of_protocol.slowest.max(Duration::from_millis(slowest));
            }
        }
    }
    answers
}
