//! The rehearsal of a real cluster: export, `what-if`, and then the same failures for real.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use gossip_sim::results::outcome::Outcome;
use gossip_sim::results::services::DOWN_US;
use serde_json::{Value, json};
use testkit::hosts::{self, Namespace};
use testkit::http::http;
use testkit::launch::{Launch, wait_for_api};
use testkit::turn::Turn;

use super::real;
use crate::files::File;
use crate::named_services::SHOP;
use crate::skip::skip;
use crate::what_if::down;

/// The name, the zone and the service of each machine.
type Fleet = [(&'static str, &'static str, &'static str)];

const MACHINES: [(&str, &str, &str); 4] =
    [("web1", "a", "web"), ("web2", "a", "web"), ("web3", "a", "web"), ("db1", "b", "db")];
const ETCD: [(&str, &str, &str); 3] = [("etcd1", "a", "etcd"), ("etcd2", "a", "etcd"), ("etcd3", "b", "etcd")];
const SERVICES: [&str; 2] = ["db", "web"];

struct Machine {
    fleet: &'static Fleet,
    number: usize,
    namespace: Namespace,
    /// The daemon and the service, while the machine is on.
    processes: Vec<Child>,
}

impl Machine {
    fn new(switch: &Namespace, fleet: &'static Fleet, number: usize) -> Self {
        let (name, zone, _) = fleet[number];
        let address = format!("ip addr add {}/16 dev eth1", hosts::v4(number + 1));
        let namespace = hosts::connected(switch, number + 1, name, &address).unwrap();
        namespace.sh(&format!("umask 022; printf '[labels]\\nzone = \"{zone}\"\\n' >/run/gossipd.toml")).unwrap();
        let mut machine = Self { fleet, number, namespace, processes: Vec::new() };
        machine.boot();
        machine
    }

    fn command(&self, program: &Path) -> Command {
        let [nsenter, arguments @ ..] = self.namespace.entry();
        let mut command = Command::new(nsenter);
        command.args(arguments).arg(program);
        command
    }

    fn socket(&self) -> PathBuf {
        format!("/proc/{}/root/run/gossipd.sock", self.namespace.pid()).into()
    }

    fn request(&self, method: &str, path: &str, body: &Value) -> Value {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = http(&self.socket(), method, path, &body).unwrap();
        assert_eq!(response.status, 200, "{}", response.body);
        serde_json::from_str(&response.body).unwrap()
    }

    fn boot(&mut self) {
        self.namespace.sh("ip link set eth1 up").unwrap();
        let launch = Launch {
            hostname: self.fleet[self.number].0,
            profile: "",
            config: "/run/gossipd.toml".as_ref(),
            state_dir: "/run/state".as_ref(),
            socket: "/run/gossipd.sock".as_ref(),
            listen_addr: &hosts::v4(self.number + 1),
            port: 7946,
        };
        let mut daemon = launch.command(self.command(&gossipd())).spawn().unwrap();
        wait_for_api(&mut daemon, &self.socket()).unwrap();
        self.processes = vec![daemon, self.server().stdin(Stdio::null()).spawn().unwrap()];
    }

    /// It listens on port 80.
    fn server(&self) -> Command {
        let (name, _, service) = self.fleet[self.number];
        if service != "etcd" {
            let script =
                "import socket; server = socket.create_server(('', 80))\nwhile True: server.accept()[0].close()";
            let mut python = self.command("python3".as_ref());
            python.args(["-c", script]);
            return python;
        }
        let peer = |number: usize| format!("http://{}:2380", hosts::v4(number + 1));
        let members =
            Vec::from_iter(self.fleet.iter().enumerate().map(|(n, (name, ..))| format!("{name}={}", peer(n))));
        let mut etcd = self.command("etcd".as_ref());
        etcd.args(["--name", name, "--data-dir", "/run/etcd", "--initial-cluster", &members.join(",")]);
        etcd.args(["--listen-peer-urls", &peer(self.number), "--initial-advertise-peer-urls", &peer(self.number)]);
        etcd.args(["--listen-client-urls", "http://0.0.0.0:80", "--advertise-client-urls", "http://127.0.0.1:80"]);
        etcd.stderr(Stdio::null());
        etcd
    }

    fn etcd_takes_write(&self) -> bool {
        self.namespace.sh("etcdctl --endpoints http://127.0.0.1:80 --command-timeout 2s put key value").is_ok()
    }

    fn lose_power(&mut self) {
        self.namespace.sh("ip link set eth1 down").unwrap();
        self.end_processes();
    }

    /// As systemd does it.
    fn shut_down(&mut self) {
        self.namespace.sh(&format!("kill -PWR {0}; sleep 2; kill -TERM {0}", self.processes[0].id())).unwrap();
        self.processes[0].wait().unwrap();
        self.lose_power();
    }

    fn end_processes(&mut self) {
        for mut process in self.processes.drain(..) {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    fn usable(&self, query: &str) -> Vec<Value> {
        self.request("GET", &format!("/v1/endpoints?usable=true{query}"), &Value::Null)["endpoints"]
            .as_array()
            .unwrap()
            .clone()
    }

    /// The services of which no endpoint that this node offers accepts a connection.
    fn unserved(&self) -> Vec<String> {
        let connects = |endpoint: &Value| {
            let ip = endpoint["addresses"][0].as_str().unwrap().split('/').next().unwrap();
            self.namespace.sh(&format!("timeout 1 bash -c '</dev/tcp/{ip}/80'")).is_ok()
        };
        let is_served =
            |service: &&str| self.usable(&format!("&last_resort=true&service={service}")).iter().any(connects);
        SERVICES.into_iter().filter(|service| !is_served(service)).map(str::to_owned).collect()
    }

    /// The services that stay unserved for as long as `what-if` needs to call them down.
    fn down(&self) -> Vec<String> {
        let end = Instant::now() + Duration::from_micros(2 * DOWN_US);
        let mut down = self.unserved();
        while Instant::now() < end {
            let unserved = self.unserved();
            down.retain(|service| unserved.contains(service));
            sleep(Duration::from_millis(200));
        }
        down
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.end_processes();
    }
}

fn gossipd() -> PathBuf {
    Path::new(env!("CARGO_BIN_EXE_gossip-sim")).with_file_name("gossipd")
}

fn wait_until_all_serve(machines: &[Machine]) {
    let end = Instant::now() + Duration::from_secs(180);
    let serves = |machine: &Machine| {
        let answers = if machine.fleet == ETCD { machine.etcd_takes_write() } else { machine.unserved().is_empty() };
        answers && machine.usable("").len() == machine.fleet.len()
    };
    while !machines.iter().all(serves) {
        assert!(Instant::now() < end, "not all endpoints are usable");
        sleep(Duration::from_millis(200));
    }
}

fn register(machine: &Machine, mut labels: Value) {
    let service = machine.fleet[machine.number].2;
    labels["gossipd.check"] = "tcp://127.0.0.1:80".into();
    let endpoint = json!({ "service": { "name": service }, "task": service, "labels": labels });
    machine.request("PUT", "/v1/networks/host/endpoints", &json!({ "endpoints": [endpoint] }));
}

/// The table or the JSON of `what-if` about the cluster of this machine.
fn what_if(machine: &Machine, flags: &[&str]) -> String {
    let file = File::new(&format!("rehearsal-{}", machine.fleet[0].0), "");
    let (code, _, stderr) = file.sim("export", &["--socket", machine.socket().to_str().unwrap()]);
    assert_eq!((code, stderr.as_str()), (0, ""));
    let (code, text, stderr) = file.sim("what-if", flags);
    assert_eq!(code, 0, "{text}{stderr}");
    text
}

/// None: this machine cannot run real daemons.
fn switch() -> Option<Namespace> {
    let switch = if gossipd().exists() { hosts::switch() } else { Err("needs the program gossipd".to_owned()) };
    switch.inspect_err(|why| skip(why)).ok()
}

fn form_cluster(switch: &Namespace, fleet: &'static Fleet) -> Vec<Machine> {
    let machines: Vec<_> = (0..fleet.len()).map(|number| Machine::new(switch, fleet, number)).collect();
    let token = machines[0].request("POST", "/v1/cluster/init", &json!({}))["worker_token"].clone();
    for machine in &machines[1..] {
        machine.request("POST", "/v1/cluster/join", &json!({ "token": token, "remotes": [hosts::v4(1)] }));
    }
    machines.iter().for_each(|machine| register(machine, json!({})));
    wait_until_all_serve(&machines);
    machines
}

#[test]
#[ignore = "needs root and tools"]
fn failures_of_a_real_cluster_take_down_the_services_that_what_if_names() {
    let _turn = Turn::take();
    let Some(switch) = switch() else { return };
    let mut machines = form_cluster(&switch, &MACHINES);
    let result = serde_json::from_str(&what_if(&machines[1], &["--json", "-"])).unwrap();

    let failures: [(&str, &str, &[usize], &[&str]); 3] =
        [("power-loss", "db1", &[3], &["db"]), ("reboot", "web2", &[1], &[]), ("zone-lost", "a", &[0, 1, 2], &["web"])];
    for (kind, target, hit, expected) in failures {
        for number in hit {
            if kind == "reboot" { machines[*number].shut_down() } else { machines[*number].lose_power() }
        }
        let survivor = machines.iter().find(|machine| !hit.contains(&machine.number)).unwrap();
        assert_eq!(survivor.down(), expected, "{kind} {target}, for real");
        assert_eq!(down(&result, kind, target), expected, "{kind} {target}, simulated");

        for number in hit {
            machines[*number].boot();
        }
        wait_until_all_serve(&machines);
    }
}

#[test]
#[ignore = "needs root and tools"]
fn table_names_the_failure_that_takes_the_quorum_of_a_real_etcd() {
    let _turn = Turn::take();
    let Some(switch) = switch() else { return };
    if switch.sh("command -v etcd && command -v etcdctl").is_err() {
        return skip("needs etcd");
    }
    let mut machines = form_cluster(&switch, &ETCD);
    let table = what_if(&machines[2], &["--fail-if-down"]);
    let first_row = table.lines().nth(3).unwrap();
    assert!(first_row.starts_with("zone lost: a") && first_row.contains("etcd: 1 of 3 left: down if it"), "{table}");

    register(&machines[2], json!({ "gossipd.min-usable": "2" }));
    wait_until_all_serve(&machines);
    let result = serde_json::from_str(&what_if(&machines[2], &["--json", "-"])).unwrap();
    assert_eq!([down(&result, "power-loss", "etcd1"), down(&result, "zone-lost", "a")], [vec![], vec!["etcd"]]);

    machines[0].lose_power();
    assert!((0..60).any(|_| machines[2].etcd_takes_write()), "two members have no leader");
    machines[1].lose_power();
    assert!((0..3).all(|_| !machines[2].etcd_takes_write()), "one member takes a write");
}

#[test]
#[ignore = "needs root and tools"]
fn file_with_services_runs_on_real_daemons() {
    let events = "tags = ['primary']
        [[event]]\nkind = 'reboot'\nhosts = 'db1'\nat_ms = 5_000\nfor_ms = 6_000
        [[event]]\nkind = 'crash-service'\nservice = 'web'\nhosts = 'web2'\nat_ms = 6_000
        [recovery]\nwithin_ms = 15_000";
    let file = File::new("real-services", &format!("restart_grace_s = 5\n{SHOP}{events}"));
    let Some(text) = real(file.dir(), &["mine.toml", "--json", "both.json"]) else { return };
    assert!(text.starts_with("db: down for") || text.starts_with("primary.db: down for"), "{text}");

    let both: Vec<Outcome> = serde_json::from_slice(&std::fs::read(file.dir().join("both.json")).unwrap()).unwrap();
    for outcome in both {
        let figure = |name: &str| outcome.figures[&format!("service.{name}")];
        assert!(figure("db.down_ms") >= 9_000 && figure("primary.db.down_ms") >= 9_000, "{text}");
        assert!(figure("web.down_ms") == 0 && figure("web.disturbed_ms") >= 1_500, "{text}");
        // The check has taken the crashed service out, and the database is back.
        assert!(
            outcome.services.iter().all(|service| service.requests.last().unwrap().ppm == [Some(1_000_000)]),
            "{text}"
        );
    }
}

#[test]
#[ignore = "needs root and tools"]
fn reboot_of_a_server_with_a_watched_port_fails_no_request_in_the_simulation_or_for_real() {
    let shop = SHOP.replace("name = 'web'\n", "name = 'web'\nwatch = true\n");
    let events =
        "[[event]]\nkind = 'reboot'\nhosts = 'web2'\nat_ms = 5_000\nfor_ms = 6_000\n[recovery]\nwithin_ms = 15_000";
    let file = File::new("real-watch", &format!("{shop}{events}"));
    let Some(text) = real(file.dir(), &["mine.toml", "--json", "both.json"]) else { return };
    let both: Vec<Outcome> = serde_json::from_slice(&std::fs::read(file.dir().join("both.json")).unwrap()).unwrap();
    let disturbed = Vec::from_iter(both.iter().map(|outcome| outcome.figures["service.web.disturbed_ms"]));
    assert_eq!(disturbed, [0, 0], "{text}");
}
