//! gossipd beside Consul, on loopback in a network namespace of its own. Needs root, `nft`, `consul` and `traefik`.
//!
//! ```console
//! # cargo build --release --bins && cargo bench --bench consul -- [RUNS]
//! ```
//! 1. Three managers or servers and five other nodes start in random order. The time runs from the last start until each node lists all
//!    nodes, and Consul has a leader. Consul retries its join each second, too, and takes part in each twentieth run.
//! 2. One of four machines vanishes. Its web server goes on, so its last answer through Traefik shows when Traefik has dropped it.
#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "benchmark")]

use std::hash::{BuildHasher as _, RandomState};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, unshare};
use serde_json::json;
use tempfile::TempDir;
use testkit::consul::{ROUTE_ALL, agent, put, request, traefik};
use testkit::daemons::{Output, command, unique_ip, wait_closely_for, wait_for};
use testkit::http::http;
use testkit::web::{Program, WebServer, get};

const MANAGERS: usize = 3;
const FAILURES: usize = 3;

fn sh(line: &str) {
    Output::of(command("sh").args(["-ec", line])).ok();
}

fn programs() -> PathBuf {
    Path::new(env!("CARGO_BIN_EXE_gossipd")).parent().unwrap().with_file_name("release")
}

struct Group {
    is_consul: bool,
    ips: Vec<Ipv4Addr>,
    running: Vec<(usize, Program)>,
    dir: TempDir,
}

impl Group {
    /// Returns also the time from the last start.
    fn form(is_consul: bool, count: usize) -> (Self, Duration) {
        let ips = (0..count).map(|_| unique_ip()).collect();
        let mut group = Self { is_consul, ips, running: Vec::new(), dir: tempfile::tempdir().unwrap() };
        sh(&group.ctl(0, &format!("prepare {}", group.dir.path().display())));
        let (mut order, random) = (Vec::from_iter(0..count), RandomState::new());
        order.sort_by_key(|at| random.hash_one(at));
        for at in order {
            sleep(Duration::from_millis(random.hash_one(at) % 40));
            group.running.push((at, group.start(at)));
        }
        let begun = Instant::now();
        (0..count).for_each(|at| wait_closely_for("all members", || group.knows_all(at)));
        (group, begun.elapsed())
    }

    fn socket(&self, at: usize) -> PathBuf {
        self.dir.path().join(format!("{at}.sock"))
    }

    fn api(&self, at: usize) -> SocketAddr {
        (self.ips[at], 8500).into()
    }

    fn ctl(&self, at: usize, words: &str) -> String {
        format!("{}/gossipctl --socket {} {words}", programs().display(), self.socket(at).display())
    }

    fn start(&self, at: usize) -> Program {
        let seeds = |flag: &str| String::from_iter(self.ips[..MANAGERS].iter().map(|ip| format!(" {flag} {ip}")));
        let (ip, dir) = (self.ips[at], self.dir.path().display());
        if self.is_consul {
            let role = if at < MANAGERS { "-server -bootstrap-expect 3" } else { "" };
            let options = format!("{role} -retry-interval 1s {}", seeds("-retry-join"));
            return agent(ip, &format!("n{at}"), self.dir.path(), &options).1;
        }
        let token = if at < MANAGERS { "founder" } else { "worker" };
        let files = format!(
            "--config /dev/null --state-dir {dir}/{at} --socket {dir}/{at}.sock --token-file {dir}/{token}-token"
        );
        Program::start(&format!(
            "{}/gossipd run {files} --hostname n{at} --listen-addr {ip} {}",
            programs().display(),
            seeds("--seed")
        ))
    }

    fn knows_all(&self, at: usize) -> Result<(), String> {
        let (listed, alive) = if self.is_consul {
            let leader = request(self.api(at), "GET", "status/leader", "")?.body;
            leader.contains(":8300").then_some(()).ok_or(leader)?;
            (request(self.api(at), "GET", "agent/members", "")?, r#""Status":1"#)
        } else {
            (http(&self.socket(at), "GET", "/v1/members", "")?, r#""status":"ready""#)
        };
        if listed.body.matches(alive).count() == self.ips.len() { Ok(()) } else { Err(listed.body) }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.running.iter_mut().for_each(|(_, program)| program.kill());
    }
}

/// The time for which Traefik goes on using a worker that has vanished.
fn vanish(is_consul: bool) -> Duration {
    let (mut group, _) = Group::form(is_consul, MANAGERS + 1);
    let _servers = [(1, "stays"), (MANAGERS, "vanishes")].map(|(at, page)| {
        if is_consul {
            put(group.api(at), "agent/service/register", &json!({ "Name": "web", "Port": 80, "Tags": [ROUTE_ALL] }));
        } else {
            sh(&group.ctl(at, &format!("endpoint add web --port 80 --label '{ROUTE_ALL}'")));
        }
        WebServer::start((group.ips[at], 80), 200, page)
    });
    let _api = (!is_consul).then(|| Program::start(&group.ctl(0, &format!("consul --listen {}", group.api(0)))));
    wait_for("the API", || request(group.api(0), "GET", "catalog/services", ""));
    let (proxy, _traefik) = traefik(group.api(0));
    let shows = |page: &str| get(proxy, "/").is_ok_and(|answer| answer.body == page);
    ["stays", "vanishes"].iter().for_each(|page| wait_for(page, || shows(page).then_some(()).ok_or_else(String::new)));
    sleep(Duration::from_secs(2));
    sh(&format!("nft add rule ip bench input ip daddr {} th dport != 80 drop", group.ips[MANAGERS]));
    group.running.iter_mut().filter(|(at, _)| *at == MANAGERS).for_each(|(_, program)| program.kill());
    let (begun, mut last) = (Instant::now(), Duration::ZERO);
    while begun.elapsed() < (last + Duration::from_secs(1)).min(Duration::from_secs(60)) {
        last = if shows("vanishes") { begun.elapsed() } else { last };
        sleep(Duration::from_millis(5));
    }
    assert!(shows("stays"));
    last
}

fn print(what: &str, times: [Vec<Duration>; 2]) {
    for (system, mut times) in ["gossipd", "Consul"].into_iter().zip(times) {
        times.sort();
        let [median, most] = [times.len() / 2, times.len() - 1].map(|at| times[at].as_secs_f64());
        println!("| {what} | {system} | {} | {median:.2} s | {most:.2} s |", times.len());
    }
}

fn main() {
    let has_tools = Output::of(command("sh").args(["-c", "nft -v && consul version && traefik version"])).code == 0;
    if !has_tools || !programs().join("gossipd").exists() || unshare(CloneFlags::CLONE_NEWNET).is_err() {
        return println!("skipped: needs root, nft, consul, traefik, and 'cargo build --release --bins'");
    }
    sh("ip link set lo up; nft 'add table ip bench; add chain ip bench input { type filter hook input priority 0; }'");
    let mut times = [Vec::new(), Vec::new()];
    for run in 0..std::env::args().find_map(|word| word.parse().ok()).unwrap_or(200) {
        times[0].push(Group::form(false, 8).1);
        times[1].extend((run % 20 == 0).then(|| Group::form(true, 8).1));
    }
    println!("| | system | runs | median | maximum |\n|---|---|---|---|---|");
    print("eight nodes form a cluster", times);
    print(
        "Traefik drops a vanished machine",
        [false, true].map(|is_consul| (0..FAILURES).map(|_| vanish(is_consul)).collect()),
    );
}
