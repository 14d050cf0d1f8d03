//! Test harness: a fleet of hosts, each with its own network, mount and UTS namespaces and a real daemon. `eth1` is on
//! a private bridge, `eth0` on a public one. Faults are packets dropped by nftables, links that are down, and new
//! addresses.
//!
//! The namespaces end with the test process. A test fails if one of its nftables rules has matched no packet.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::harness::{Node, Output, command, form_cluster, in_parallel, wait_for};
use crate::hosts;
use crate::sandbox::can_use_namespaces;

/// The gossip port.
pub(crate) const PORT: u16 = 7946;

/// Whether this machine can run a fleet. Else the test is skipped.
pub(crate) fn can_run_fleet() -> bool {
    can_use_namespaces(&["ip", "nft", "nsenter", "unshare", "hostname", "mount"])
}

/// The namespaces of one host.
pub(crate) struct Namespace(hosts::Namespace);

impl Namespace {
    /// New namespaces with a loopback interface only.
    #[track_caller]
    pub(crate) fn new() -> Self {
        Self(hosts::Namespace::new().unwrap())
    }

    /// The process inside, for `nsenter` and `ip link ... netns`.
    pub(crate) fn pid(&self) -> u32 {
        self.0.pid()
    }

    /// The `nsenter` command line that runs a program inside. It `exec`s the program.
    pub(crate) fn entry(&self) -> [String; 7] {
        self.0.entry()
    }

    /// Runs a program inside.
    pub(crate) fn try_run(&self, words: &str) -> Output {
        let entry = self.entry();
        Output::of(command(&entry[0]).args(&entry[1..]).args(words.split_whitespace()))
    }

    /// Runs a program inside and fails if it fails.
    #[track_caller]
    pub(crate) fn run(&self, words: &str) -> String {
        self.try_run(words).ok()
    }

    /// Runs a shell script inside and fails if it fails.
    #[track_caller]
    pub(crate) fn sh(&self, script: &str) -> String {
        self.0.sh(script).unwrap()
    }
}

/// A host of a fleet.
pub(crate) struct Host {
    pub(crate) node: Node,
    /// From 1.
    pub(crate) number: usize,
    pub(crate) namespace: Namespace,
}

/// Which addresses the private interfaces have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    V4,
    V6,
    Both,
}

impl Host {
    /// The private IPv4 address.
    pub(crate) fn v4(&self) -> String {
        hosts::v4(self.number)
    }

    /// The private IPv6 address.
    pub(crate) fn v6(&self) -> String {
        v6(self.number)
    }

    /// Drops the packets that match the nftables `rule`. `way` is the chain: `in` (incoming) or `out` (outgoing).
    #[track_caller]
    pub(crate) fn drops(&self, way: &str, rule: &str) {
        self.namespace.sh(&format!("nft 'add rule inet faults {way} {rule} counter drop'"));
    }

    /// Number of packets that each rule has matched.
    #[track_caller]
    pub(crate) fn hits(&self) -> Vec<u64> {
        let rules = self.namespace.run("nft list table inet faults");
        let words: Vec<_> = rules.split_whitespace().collect();
        words.windows(2).filter(|two| two[0] == "packets").map(|two| two[1].parse().unwrap()).collect()
    }

    /// Removes all drop rules. Fails if one of them has matched no packet.
    #[track_caller]
    pub(crate) fn heals(&self) {
        let hits = self.hits();
        assert!(!hits.is_empty() && hits.iter().all(|hits| *hits > 0), "{}: {hits:?}", self.node.name);
        self.namespace.sh("nft flush table inet faults");
    }

    /// Opens the daemon's event stream for `topics`.
    pub(crate) fn watch(&self, topics: &str) -> Stream {
        Stream::open(&self.node, topics)
    }
}

fn v6(number: usize) -> String {
    format!("fd00:130::{number:x}")
}

/// Hosts with their daemons.
pub(crate) struct Fleet {
    pub(crate) hosts: Vec<Host>,
    /// The namespace with the two bridges.
    pub(crate) switch: Namespace,
}

impl Fleet {
    /// `count` hosts with running daemons in no cluster.
    #[track_caller]
    pub(crate) fn of(count: usize, family: Family) -> Self {
        Self::with(count, family, |node| node)
    }

    /// The same. `configure` sets programs and flags of a daemon.
    #[track_caller]
    pub(crate) fn with(count: usize, family: Family, configure: impl Fn(Node) -> Node + Sync) -> Self {
        let switch = Namespace(hosts::switch().unwrap());
        let hosts = in_parallel(1..=count, |number| {
            let host = host(&switch, number, family);
            Host { node: configure(host.node), ..host }
        });
        let mut fleet = Self { hosts, switch };
        in_parallel(&fleet.hosts, |host| hosts::add_neighbours(&host.namespace.0, host.number, count).unwrap());
        in_parallel(&mut fleet.hosts, |host| host.node.start());
        fleet
    }

    /// `count` hosts in one cluster, with the profile `lan`.
    #[track_caller]
    pub(crate) fn formed(count: usize) -> Self {
        let mut fleet = Self::of(count, Family::V4);
        let hosts = std::mem::take(&mut fleet.hosts);
        let (nodes, rest): (Vec<_>, Vec<_>) =
            hosts.into_iter().map(|Host { node, number, namespace }| (node, (number, namespace))).unzip();
        form_cluster(&nodes);
        fleet.hosts =
            nodes.into_iter().zip(rest).map(|(node, (number, namespace))| Host { node, number, namespace }).collect();
        fleet
    }

    /// The daemons of all hosts.
    pub(crate) fn nodes(&self) -> Vec<&Node> {
        self.hosts.iter().map(|host| &host.node).collect()
    }

    /// Opens the member stream of each host.
    pub(crate) fn watch_members(&self) -> Vec<Stream> {
        self.hosts.iter().map(|host| host.watch("members")).collect()
    }

    /// Drops all packets from hosts `from` to hosts `to`.
    #[track_caller]
    pub(crate) fn cut(&self, from: &[usize], to: &[usize]) {
        let sources = from.iter().map(|at| self.hosts[*at].v4()).collect::<Vec<_>>().join(", ");
        to.iter().for_each(|at| self.hosts[*at].drops("in", &format!("ip saddr {{ {sources} }}")));
    }

    /// Sets the switch side of a host's private link: `down`, `up` or `mtu 1280`.
    #[track_caller]
    pub(crate) fn set_link(&self, at: usize, state: &str) {
        let number = self.hosts[at].number;
        self.switch.run(&format!("ip link set p1n{number} {state}"));
    }
}

fn host(switch: &Namespace, number: usize, family: Family) -> Host {
    let name = format!("swarm{number}");
    let (v4, v6) = (hosts::v4(number), v6(number));
    let private = match family {
        Family::V4 => format!("ip addr add {v4}/16 dev eth1"),
        Family::V6 => format!("ip addr add {v6}/64 dev eth1 nodad"),
        Family::Both => format!("ip addr add {v4}/16 dev eth1; ip addr add {v6}/64 dev eth1 nodad"),
    };
    let namespace = Namespace(hosts::connected(&switch.0, number, &name, &private).unwrap());
    namespace.sh("nft 'table inet faults {
           chain in { type filter hook input priority 0; }
           chain out { type filter hook output priority 0; }
         }'");
    let entry = namespace.entry();
    let entry: Vec<_> = entry.iter().map(String::as_str).collect();
    let at = if family == Family::V4 { v4 } else { v6 };
    let node = Node::new(&name).wrapped_in(&entry).with_profile("lan").with_listen_addr(&at).on_port(PORT);
    Host { node, number, namespace }
}

/// A `change` line of the event stream and the time of its arrival.
#[derive(Debug, Clone)]
pub(crate) struct Seen {
    pub(crate) at: Instant,
    pub(crate) host: String,
    /// The status after the change.
    pub(crate) new: Option<String>,
    pub(crate) line: Value,
}

/// The changes that a daemon's event stream reports after the snapshot.
pub(crate) struct Stream {
    name: String,
    seen: Arc<Mutex<Vec<Seen>>>,
}

impl Stream {
    fn open(node: &Node, topics: &str) -> Self {
        let mut socket = UnixStream::connect(node.socket()).unwrap();
        write!(socket, "GET /v1/watch?topics={topics} HTTP/1.0\r\nHost: gossipd\r\n\r\n").unwrap();
        let (seen, is_synced) = (Arc::<Mutex<Vec<Seen>>>::default(), Arc::new(Mutex::new(false)));
        let (changes, synced) = (Arc::clone(&seen), Arc::clone(&is_synced));
        // The thread ends with the stream.
        thread::spawn(move || {
            for line in BufReader::new(socket).lines().map_while(Result::ok) {
                let at = Instant::now();
                let Ok(line) = serde_json::from_str::<Value>(&line) else { continue };
                match line["type"].as_str() {
                    Some("synced") => *synced.lock().unwrap() = true,
                    Some("change") => changes.lock().unwrap().push(change(at, line)),
                    _ => {}
                }
            }
        });
        wait_for(&format!("the stream of {}", node.name), || {
            if *is_synced.lock().unwrap() { Ok(()) } else { Err("not synced".to_owned()) }
        });
        Self { name: node.name.clone(), seen }
    }

    /// All changes so far.
    pub(crate) fn all(&self) -> Vec<Seen> {
        self.seen.lock().unwrap().clone()
    }

    /// Waits for a change of `host` to `status` and returns its time.
    #[track_caller]
    pub(crate) fn sees(&self, host: &str, status: &str) -> Instant {
        let fits = |seen: &Seen| seen.host == host && seen.new.as_deref() == Some(status);
        wait_for(&format!("{} to report {host} as {status}", self.name), || {
            let all = self.all();
            all.iter().rev().find(|seen| fits(seen)).map(|seen| seen.at).ok_or_else(|| format!("{all:?}"))
        })
    }

    /// Fails if a host other than `hosts` was ever reported as down or with a new generation.
    #[track_caller]
    pub(crate) fn assert_affected_only(&self, hosts: &[&str]) {
        let is_failure = |seen: &&Seen| seen.new.as_deref() == Some("down") || seen.line["cause"] == "returned";
        let all = self.all();
        let affected: Vec<_> =
            all.iter().filter(is_failure).filter(|seen| !hosts.contains(&seen.host.as_str())).collect();
        assert!(affected.is_empty(), "{}: {affected:#?}", self.name);
    }
}

fn change(at: Instant, line: Value) -> Seen {
    let word = |side: &str, key: &str| line[side][key].as_str().map(str::to_owned);
    let host = word("new", "hostname").or_else(|| word("old", "hostname")).unwrap_or_default();
    Seen { at, host, new: word("new", "status"), line }
}

/// Prints count, median, 90th percentile and maximum.
pub(crate) fn print_times(what: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    let at = |percent: usize| times[(times.len() * percent).div_ceil(100).saturating_sub(1)].as_millis();
    println!("{what}: n {}, median {} ms, p90 {} ms, max {} ms", times.len(), at(50), at(90), at(100));
}
